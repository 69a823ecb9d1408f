/* SPDX-License-Identifier: Apache-2.0
 *
 * Backup verification: reads the whole file and checks the index, part hashes,
 * tar headers, record order and counts, and the state hash.
 */
#ifndef TALLY_BACKUP_VERIFY_H
#define TALLY_BACKUP_VERIFY_H

#include "backup/chain.h"
#include "base/buf.h"

struct backup_verify_result {
	char id[BACKUP_ID_LEN + 1];
	uint64_t revision;
	uint64_t parts; /* including the manifest */
	uint64_t entries;
	uint64_t bytes; /* of keys and values */
	uint64_t size;  /* of the file */
	uint8_t data_hash[BACKUP_HASH_LEN];
};

/* Verify the last backup of a chain, the state that the chain yields and,
 * unless outer is NULL, that the backup matches this external manifest. The
 * chunks of its ancestors are read only if is_deep. Call once per chain. */
int backup_verify_chain(struct backup_chain *c,
    const struct backup_manifest *outer, bool is_deep,
    struct backup_verify_result *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Evict a file's clean pages, so that verification reads the disk. */
void backup_verify_uncache(const char *path);
/* Verify the unencrypted file at path and, unless outer is NULL, that it
 * matches this external manifest. Blocks. TALLY_ECORRUPT names the affected
 * part in msg. */
int backup_verify(const char *path, const struct backup_manifest *outer,
    struct backup_progress *progress, struct backup_verify_result *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append the result as one line of JSON: {"ok":true,...}. */
void backup_verify_json(
    const struct backup_verify_result *v, struct tally_buf *out);

#endif
