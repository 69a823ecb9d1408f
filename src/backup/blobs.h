/* SPDX-License-Identifier: Apache-2.0
 *
 * Tracks the blob chunks that a backup must contain. Chunks form the last
 * database, keyed by hash; every referenced chunk appears exactly once.
 */
#ifndef TALLY_BACKUP_BLOBS_H
#define TALLY_BACKUP_BLOBS_H

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

#define BACKUP_CHUNK_DB "chunk"

struct backup_blobs {
	struct tally_buf hashes; /* referenced chunks */
	size_t count;
	size_t seen;
	bool has_begun;
};

void backup_blobs_init(struct backup_blobs *b);
void backup_blobs_fini(struct backup_blobs *b);
/* Collect the chunk hashes that an entry record references. */
int backup_blobs_record(struct backup_blobs *b, struct tally_bytes key,
    struct tally_bytes value) TALLY_MUST_CHECK;
/* Sort and deduplicate the hashes after the last entry. Idempotent. */
void backup_blobs_begin(struct backup_blobs *b);
/* Check that this is the next expected chunk and matches its hash. Returns 0 or
 * TALLY_ECORRUPT. */
int backup_blobs_chunk(struct backup_blobs *b, struct tally_bytes key,
    struct tally_bytes value) TALLY_MUST_CHECK;
/* Return true if every referenced chunk was seen. */
bool backup_blobs_complete(struct backup_blobs *b);

#endif
