// SPDX-License-Identifier: Apache-2.0
/* Finds the predecessor of a blob chunk, and compares the two. */
#include <config.h>

#include "repo/journal/difference.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "blob/chunk.h"
#include "wire/record/chunk_patch.h"
#include "wire/replication/cmd.h"

enum {
	/* A frame ends after this many bytes of differences, or of chunks read
	 * for them, so that a backlog is archived in short steps. */
	FULL_DATA_BYTES = 4 << 20,
	FULL_READ_BYTES = 512 << 20,
	/* Beyond this, the rest of a revision's chunks are stored whole. */
	DATA_BYTES_MAX = 16 << 20,
};

/* An effect on a chunk. The address of hash is its position in the records. */
struct mention {
	const uint8_t *hash, *predecessor;
};

struct differ {
	const struct repo_origin *origin;
	/* Arrays of struct mention, sorted by hash and then by position. */
	struct tally_buf introduced, renamed;
	uint8_t *chunk, *predecessor; /* BLOB_CHUNK bytes, once needed */
	struct tally_buf extents;
	uint64_t data_bytes, read_bytes;
};

/* --- replacement by a rename */

static int compare_mentions(const void *a, const void *b)
{
	const struct mention *x = a, *y = b;
	const int order = memcmp(x->hash, y->hash, BLOB_HASH_LEN);

	return order ? order : (x->hash > y->hash) - (x->hash < y->hash);
}

static int sort_mentions(struct tally_buf *list)
{
	if (list->len)
		qsort(list->p, list->len / sizeof(struct mention),
		    sizeof(struct mention), compare_mentions);
	return list->err;
}

static int list_mentions(struct differ *d, struct tally_reader in)
{
	struct journal_revision r;
	struct journal_effect e;
	int err;

	while (in.left) {
		if ((err = journal_next_revision(&in, &r)))
			return err;
		while (r.effects.left) {
			if ((err = journal_next_effect(&r.effects, &e)))
				return err;
			if (!journal_is_about_chunk(&e))
				continue;
			tally_buf_put(e.kind == JOURNAL_RENAMED
					  ? &d->renamed
					  : &d->introduced,
			    &(struct mention){e.key.p, e.head.p},
			    sizeof(struct mention));
		}
	}
	err = sort_mentions(&d->introduced);
	return err ? err : sort_mentions(&d->renamed);
}

/* Return the first mention of hash at or after position, or NULL. */
static const struct mention *next_mention(
    const struct tally_buf *list, const uint8_t *hash, const uint8_t *position)
{
	const struct mention *m = (const void *)list->p;
	const size_t count = list->len / sizeof(*m);
	size_t low = 0, high = count;

	while (low < high) {
		const size_t middle = low + (high - low) / 2;
		const int order = memcmp(m[middle].hash, hash, BLOB_HASH_LEN);

		if (order < 0 || (!order && m[middle].hash < position))
			low = middle + 1;
		else
			high = middle;
	}
	if (low == count || memcmp(m[low].hash, hash, BLOB_HASH_LEN) != 0)
		return NULL;
	return &m[low];
}

/* Return the hash of the predecessor of e's chunk, or NULL. */
static const uint8_t *find_predecessor(
    const struct differ *d, const struct journal_effect *e)
{
	const struct mention *renamed, *introduced;

	if (e->kind != JOURNAL_CHUNK)
		return e->head.p;
	/* A temporary file is compared with the blob that it will replace. */
	renamed = next_mention(&d->renamed, e->key.p, e->key.p);
	if (!renamed)
		return NULL;
	/* That blob may have got its chunk only after e. */
	introduced =
	    next_mention(&d->introduced, renamed->predecessor, e->key.p);
	if (introduced && introduced->hash < renamed->hash)
		return NULL;
	return renamed->predecessor;
}

/* --- comparing */

/* After a failure the new chunk is stored whole, which reports the error if it
 * concerns that chunk. A predecessor may have been collected. */
static bool read_chunk(struct differ *d, const uint8_t *hash, uint8_t **buf,
    struct tally_bytes *out)
{
	uint32_t len;

	if (!*buf)
		*buf = tally_alloc(BLOB_CHUNK);
	if (d->origin->get_chunk(hash, *buf, &len, d->origin->arg))
		return false;
	d->read_bytes += len;
	*out = tally_bytes(*buf, len);
	return true;
}

/* An append is recognized without reading the predecessor. */
static bool make_extension(struct journal_effect *e, struct tally_bytes chunk)
{
	uint8_t hash[BLOB_HASH_LEN];

	if (e->kind != JOURNAL_EXTEND || chunk.len <= e->prefix)
		return false;
	chunk_hash(tally_bytes(chunk.p, e->prefix), hash);
	if (memcmp(hash, e->head.p, sizeof(hash)) != 0)
		return false;
	e->data = tally_bytes(chunk.p + e->prefix, chunk.len - e->prefix);
	return true;
}

static bool make_difference(struct differ *d, struct journal_effect *e)
{
	const uint8_t *predecessor = find_predecessor(d, e);
	struct tally_bytes chunk, old;

	if (!predecessor || d->data_bytes >= DATA_BYTES_MAX)
		return false;
	if (!read_chunk(d, e->key.p, &d->chunk, &chunk))
		return false;
	if (make_extension(e, chunk))
		return true;
	if (!read_chunk(d, predecessor, &d->predecessor, &old))
		return false;
	/* An object can be shared with bases and backups, so it is preferred
	 * unless half of the overlap is unchanged. */
	tally_buf_reset(&d->extents);
	if (!chunk_patch_make(chunk, old,
		chunk.len - MIN(chunk.len, old.len) / 2, &d->extents) ||
	    d->extents.err)
		return false;
	e->kind = JOURNAL_OVERWRITE;
	e->head = tally_bytes(predecessor, BLOB_HASH_LEN);
	e->length = (uint32_t)chunk.len;
	e->data = tally_buf_bytes(&d->extents);
	return true;
}

void differ_convert(struct differ *d, struct journal_effect *e)
{
	tally_assert(journal_is_about_chunk(e) && e->kind != JOURNAL_RENAMED);
	if (make_difference(d, e))
		d->data_bytes += e->data.len;
	else
		e->kind = JOURNAL_CHUNK;
}

bool differ_is_full(const struct differ *d)
{
	return d->data_bytes >= FULL_DATA_BYTES ||
	       d->read_bytes >= FULL_READ_BYTES;
}

int differ_new(const struct repo_origin *origin, struct tally_bytes records,
    struct differ **out)
{
	struct differ *d = tally_new(struct differ);
	int err;

	*d = (struct differ){.origin = origin,
	    .introduced = tally_buf(SIZE_MAX),
	    .renamed = tally_buf(SIZE_MAX),
	    .extents = tally_buf(BLOB_CHUNK)};
	err = list_mentions(d, tally_reader(records.p, records.len));
	if (err)
		differ_free(d);
	else
		*out = d;
	return err;
}

void differ_free(struct differ *d)
{
	if (!d)
		return;
	tally_buf_fini(&d->introduced);
	tally_buf_fini(&d->renamed);
	tally_buf_fini(&d->extents);
	free(d->chunk);
	free(d->predecessor);
	free(d);
}
