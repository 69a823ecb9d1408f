/* SPDX-License-Identifier: Apache-2.0
 *
 * The set of blob chunks that a sequence of entry records references. It takes
 * 33 bytes per chunk.
 */
#ifndef TALLY_BACKUP_BLOBS_H
#define TALLY_BACKUP_BLOBS_H

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

#define BACKUP_CHUNK_DB "chunk"

struct backup_blobs {
	struct tally_buf hashes; /* sorted once has_begun */
	size_t count;
	bool *is_seen;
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
/* Mark a chunk as seen. Returns false if it is unreferenced or already seen. */
bool backup_blobs_mark(struct backup_blobs *b, const uint8_t *hash);
/* Return true if every referenced chunk was seen. */
bool backup_blobs_complete(struct backup_blobs *b);

#endif
