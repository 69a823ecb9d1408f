/* SPDX-License-Identifier: Apache-2.0
 *
 * Reading the members of JSON objects with cJSON. An object may be NULL, and a
 * member of another type counts as absent. Any thread.
 */
#ifndef TALLY_BASE_JSON_READER_H
#define TALLY_BASE_JSON_READER_H

#include <cjson/cJSON.h>

#include "base/buf.h"

/* Return NULL if text is invalid. The caller deletes the result. */
cJSON *json_parse(const struct tally_buf *text);
/* Return a string, which lives as long as object, or NULL. */
const char *json_get_str(const cJSON *object, const char *name);
/* Return an unsigned integer, or 0. It may also be a decimal string, as
 * json_u64_str writes it. */
uint64_t json_get_u64(const cJSON *object, const char *name);

#endif
