/* SPDX-License-Identifier: Apache-2.0
 *
 * Legacy backup files with valid hashes and arbitrary contents, as an attacker
 * could write them.
 */
#ifndef TALLY_TESTS_FORGE_H
#define TALLY_TESTS_FORGE_H

#include "repo/legacy.h"

/* Return a manifest for one part with two entries. It names that part's hash as
 * "HASH". */
const char *forge_manifest(void);
/* Append a tar member that is a record part. */
void forge_part(struct tally_bytes records, struct tally_buf *out);
/* Append a file with one record part, whose hash replaces "HASH". */
void forge_file(
    struct tally_bytes part, const char *manifest, struct tally_buf *out);
/* Recompute the hash of a file's index, if it has one. */
void forge_sign(struct tally_buf *file);
/* Read all records and chunks of a file. key may be NULL. */
int forge_read(
    struct tally_bytes file, struct crypt_key *key, struct tally_errmsg *msg);

#endif
