// SPDX-License-Identifier: Apache-2.0
/* Matches a backup's chunks against its blob entries. */
#include <config.h>

#include "backup/blobs.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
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
	free(b->is_seen);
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
	b->is_seen = tally_alloc(b->count + 1);
}

static int compare_hashes(const void *a, const void *b)
{
	return memcmp(a, b, BLOB_HASH_LEN);
}

bool backup_blobs_mark(struct backup_blobs *b, const uint8_t *hash)
{
	const uint8_t *found = NULL;
	bool *is_seen;

	backup_blobs_begin(b);
	if (b->count)
		found = bsearch(
		    hash, b->hashes.p, b->count, BLOB_HASH_LEN, compare_hashes);
	if (!found)
		return false;
	is_seen = &b->is_seen[(found - b->hashes.p) / BLOB_HASH_LEN];
	if (*is_seen)
		return false;
	*is_seen = true;
	b->seen++;
	return true;
}

bool backup_blobs_complete(struct backup_blobs *b)
{
	backup_blobs_begin(b);
	return b->seen == b->count;
}
