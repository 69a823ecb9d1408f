/* SPDX-License-Identifier: Apache-2.0
 *
 * The names of entries in commands, control files and text output. /keys/a,
 * /blobs/a and /cache/a are full names, as in the mount, and a is short for
 * /keys/a. JSON and HTTP carry the namespace and the path separately.
 */
#ifndef TALLY_WIRE_API_NAME_H
#define TALLY_WIRE_API_NAME_H

#include "base/err.h"
#include "wire/record/entry.h"

/* Return "keys", "cache", "blobs" or "events". 0 stands for keys. */
const char *tally_space_name(enum tally_space space);
/* Return the namespace that word names (keys, cache or blobs), or 0. */
enum tally_space tally_space_find(struct tally_bytes word);

/* Split a name, or a prefix of names, into its namespace and its path, which is
 * the end of word and is not validated. A relative name is in the namespace
 * relative, or in keys if that is 0. "" and "/" give relative and an empty
 * path. Fails with TALLY_EINVAL and the right spellings in msg if the name is
 * ambiguous, like cache/host, or absolute but outside the namespaces. */
int tally_name_parse(struct tally_bytes word, enum tally_space relative,
    enum tally_space *out_space, struct tally_bytes *out_path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Return what must be printed before path, such as "" or "/blobs/", for the
 * result to be read back as the same entry. */
const char *tally_name_prefix(enum tally_space space, struct tally_bytes path);

/* Append the name of a path and all below it as one word of a shell command,
 * for use between backquotes in a message. The result is valid UTF-8, and has
 * no control characters or backquotes. */
void tally_name_quote(
    enum tally_space space, struct tally_bytes path, struct tally_buf *out);

#endif
