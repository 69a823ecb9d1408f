// SPDX-License-Identifier: Apache-2.0
/* The chunks of layers, as bitmaps over one table. */
#include <config.h>

#include "repo/retention/layer_cache.h"

#include <stdlib.h>

#include "base/mem.h"
#include "repo/snapshot/layer.h"

enum { WORD_BITS = 64, SLOTS_MIN = 64 };

struct cached_chunk {
	struct chunk_ref ref;
	bool is_blob, is_settled;
};

struct cached_layer {
	struct chunk_ref index;
	uint64_t *bits;
	size_t words;
	bool is_needed, is_settled;
};

/* Layers may expect different sizes of one chunk, so the size counts too. */
static bool is_same(const struct chunk_ref *a, const struct chunk_ref *b)
{
	return a->size == b->size && chunk_ref_compare(a, b) == 0;
}

static uint32_t *find_slot(struct layer_cache *c, const struct chunk_ref *ref)
{
	size_t i = get_le64(ref->tag) % c->slot_count;

	while (c->slots[i] && !is_same(&c->chunks[c->slots[i] - 1].ref, ref))
		i = (i + 1) % c->slot_count;
	return &c->slots[i];
}

static void grow(struct layer_cache *c)
{
	c->slot_count = c->slot_count ? 2 * c->slot_count : SLOTS_MIN;
	c->chunks =
	    tally_realloc(c->chunks, c->slot_count / 2 * sizeof(*c->chunks));
	free(c->slots);
	c->slots = tally_alloc(c->slot_count * sizeof(*c->slots));
	for (size_t i = 0; i < c->chunk_count; i++)
		*find_slot(c, &c->chunks[i].ref) = (uint32_t)i + 1;
}

static void add_chunks(struct layer_cache *c, struct cached_layer *l,
    const struct tally_buf *refs, bool is_blob)
{
	for (size_t i = 0; i < chunk_refs_count(refs); i++) {
		const struct chunk_ref *ref = chunk_refs_at(refs, i);
		uint32_t *slot, n;

		if (c->chunk_count == c->slot_count / 2)
			grow(c);
		slot = find_slot(c, ref);
		if (!*slot) {
			c->chunks[c->chunk_count++] =
			    (struct cached_chunk){*ref, is_blob, false};
			*slot = (uint32_t)c->chunk_count;
		}
		n = *slot - 1;
		l->bits[n / WORD_BITS] |= UINT64_C(1) << n % WORD_BITS;
	}
}

/* Return l's first chunk from number *n on, or NULL, and move *n past it. */
static struct cached_chunk *next_chunk(
    struct layer_cache *c, const struct cached_layer *l, size_t *n)
{
	while (*n / WORD_BITS < l->words) {
		const uint64_t rest = l->bits[*n / WORD_BITS] >> *n % WORD_BITS;

		if (rest & 1)
			return &c->chunks[(*n)++];
		*n += rest ? 1 : WORD_BITS - *n % WORD_BITS;
	}
	return NULL;
}

static struct cached_layer *find_layer(
    struct layer_cache *c, const struct chunk_ref *index)
{
	for (size_t i = 0; i < c->layer_count; i++)
		if (is_same(&c->layers[i].index, index))
			return &c->layers[i];
	return NULL;
}

/* Append a layer to c->layers. */
static int load_layer(struct layer_cache *c, struct repo *r,
    const struct timeline_id *t, const struct chunk_ref *index,
    struct tally_errmsg *msg)
{
	struct tally_buf records = tally_buf(SIZE_MAX);
	struct tally_buf blobs = tally_buf(SIZE_MAX);
	const int err = layer_list_chunks(r, t, index, &records, &blobs, msg);
	const size_t bound = c->chunk_count + chunk_refs_count(&records) +
			     chunk_refs_count(&blobs);
	struct cached_layer l = {
	    .index = *index, .words = bound / WORD_BITS + 1};

	if (!err) {
		l.bits = tally_alloc(l.words * sizeof(*l.bits));
		add_chunks(c, &l, &records, false);
		add_chunks(c, &l, &blobs, true);
		c->layers =
		    tally_realloc(c->layers, (c->layer_count + 1) * sizeof(l));
		c->layers[c->layer_count++] = l;
		c->index_bytes += index->size;
	}
	tally_buf_fini(&records);
	tally_buf_fini(&blobs);
	return err;
}

int layer_cache_list(struct layer_cache *c, struct repo *r,
    const struct manifest *m, struct tally_buf *records,
    struct tally_buf *blobs, struct tally_errmsg *msg)
{
	for (size_t i = 0; i < m->layer_count; i++) {
		const struct cached_layer *l = find_layer(c, &m->layers[i]);
		const struct cached_chunk *k;
		size_t n = 0;

		if (!l) {
			const int err =
			    load_layer(c, r, &m->timeline, &m->layers[i], msg);

			if (err)
				return err;
			l = &c->layers[c->layer_count - 1];
		}
		while (!l->is_settled && (k = next_chunk(c, l, &n)))
			if (!k->is_settled)
				tally_buf_put(k->is_blob ? blobs : records,
				    &k->ref, sizeof(k->ref));
	}
	return repo_buf_error(records->err ? records : blobs, msg);
}

void layer_cache_settle(struct layer_cache *c, const struct manifest *m)
{
	for (size_t i = 0; i < m->layer_count; i++) {
		struct cached_layer *l = find_layer(c, &m->layers[i]);
		struct cached_chunk *k;
		size_t n = 0;

		tally_assert(l);
		while (!l->is_settled && (k = next_chunk(c, l, &n)))
			k->is_settled = true;
		l->is_settled = true;
	}
}

static size_t count_used(const struct layer_cache *c)
{
	size_t count = 0;

	for (size_t w = 0; w <= c->chunk_count / WORD_BITS; w++) {
		uint64_t word = 0;

		for (size_t i = 0; i < c->layer_count; i++)
			if (w < c->layers[i].words)
				word |= c->layers[i].bits[w];
		count += (size_t)__builtin_popcountll(word);
	}
	return count;
}

static void mark_needed(struct layer_cache *c, const struct manifest *m)
{
	for (size_t i = 0; i < m->layer_count; i++) {
		struct cached_layer *l = find_layer(c, &m->layers[i]);

		if (l)
			l->is_needed = true;
	}
}

void layer_cache_begin(struct layer_cache *c, const struct catalog *catalog)
{
	for (size_t i = 0; i < c->chunk_count; i++)
		c->chunks[i].is_settled = false;
	for (size_t i = 0; i < c->layer_count; i++)
		c->layers[i].is_needed = c->layers[i].is_settled = false;
	for (size_t i = 0; i < catalog->count; i++)
		mark_needed(c, &catalog->items[i]);
	for (size_t i = c->layer_count; i-- > 0;) {
		if (c->layers[i].is_needed)
			continue;
		c->index_bytes -= c->layers[i].index.size;
		free(c->layers[i].bits);
		c->layers[i] = c->layers[--c->layer_count];
	}
	/* Numbers are never reused, so only starting again frees them. */
	if (count_used(c) < c->chunk_count / 2)
		layer_cache_fini(c);
}

void layer_cache_fini(struct layer_cache *c)
{
	for (size_t i = 0; i < c->layer_count; i++)
		free(c->layers[i].bits);
	free(c->layers);
	free(c->slots);
	free(c->chunks);
	*c = (struct layer_cache){.index_bytes = 0};
}
