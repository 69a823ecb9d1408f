/* SPDX-License-Identifier: Apache-2.0
 *
 * Representation of arbitrary bytes in JSON: as a string if they are UTF-8, and
 * as base64 otherwise.
 */
#ifndef TALLY_BASE_TEXT_H
#define TALLY_BASE_TEXT_H

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

/* Return the length of the UTF-8 character at p, or 0 if it is invalid. left,
 * the number of bytes available, must not be 0. */
size_t tally_utf8_len(const uint8_t *p, size_t left);
/* Return true if s is valid UTF-8 (RFC 3629). */
bool tally_utf8_valid(struct tally_bytes s);
/* Return true if s can be sent as a JSON string: it is UTF-8 and has no NUL, at
 * which many parsers truncate. */
bool tally_json_can(struct tally_bytes s);

/* Append in as padded base64 (RFC 4648, section 4). */
void tally_base64_encode(struct tally_bytes in, struct tally_buf *out);
/* Decode padded base64 without white space and append it. Returns 0,
 * TALLY_EINVAL or out->err. On failure out is unchanged. */
int tally_base64_decode(
    struct tally_bytes in, struct tally_buf *out) TALLY_MUST_CHECK;

/* Append a word so that a shell reads it unchanged, quoted if necessary. */
void tally_shell_word(struct tally_buf *out, struct tally_bytes word);

#endif
