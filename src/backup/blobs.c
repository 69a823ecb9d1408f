// SPDX-License-Identifier: Apache-2.0
/* Matches a backup's chunks against its blob entries. */
#include <config.h>

#include "backup/blobs.h"

#include <string.h>

#include "blob/chunk.h"
#include "wire/entry.h"

void backup_blobs_init(struct backup_blobs *b)
{
	*b = (struct backup_blobs){.count = 0};
	tally_buf_init(&b->hashes, SIZE_MAX);
}

void backup_blobs_fini(struct backup_blobs *b)
{
	tally_buf_fini(&b->hashes);
}

int backup_blobs_record(
    struct backup_blobs *b, struct tally_bytes key, struct tally_bytes value)
{
	struct blob_list l;
	struct entry e;

	if (key.len == 0 || key.p[0] != TALLY_SPACE_BLOBS)
		return 0;
	/* Corrupt records are detected by the state hash and the store. */
	if (entry_decode(value, &e) || !e.is_blob ||
	    blob_list_decode(e.value, &l))
		return 0;
	tally_buf_put(&b->hashes, l.hashes, (size_t)l.n * BLOB_HASH_LEN);
	return b->hashes.err;
}

void backup_blobs_begin(struct backup_blobs *b)
{
	if (b->has_begun)
		return;
	b->has_begun = true;
	b->count = chunk_sort(b->hashes.p, b->hashes.len / BLOB_HASH_LEN);
}

int backup_blobs_chunk(
    struct backup_blobs *b, struct tally_bytes key, struct tally_bytes value)
{
	uint8_t is[BLOB_HASH_LEN];

	backup_blobs_begin(b);
	if (key.len != BLOB_HASH_LEN || b->seen == b->count || value.len == 0 ||
	    value.len > BLOB_CHUNK ||
	    memcmp(key.p, b->hashes.p + b->seen * BLOB_HASH_LEN, key.len) != 0)
		return TALLY_ECORRUPT;
	chunk_hash(value, is);
	if (memcmp(is, key.p, sizeof(is)) != 0)
		return TALLY_ECORRUPT;
	b->seen++;
	return 0;
}

bool backup_blobs_complete(struct backup_blobs *b)
{
	backup_blobs_begin(b);
	return b->seen == b->count;
}
