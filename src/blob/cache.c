// SPDX-License-Identifier: Apache-2.0
/* The index and the eviction order of the chunk cache. */
#include <config.h>

#include "blob/cache.h"

#include <pthread.h>
#include <search.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/list.h"
#include "base/mem.h"

enum { CACHE_BLOCK = 4096 }; /* the unit in which files are accounted */

struct cached {
	uint8_t hash[BLOB_HASH_LEN]; /* first, as the key of the index */
	uint64_t bytes;
	struct list node;
};

struct chunk_cache {
	struct chunks *files;
	uint64_t max_bytes;
	pthread_mutex_t lock; /* protects the members below */
	void *index;          /* tsearch(3) */
	struct list order;    /* least recently used first */
	uint64_t bytes;       /* including files that are being written */
};

static int cache_cmp(const void *a, const void *b)
{
	return memcmp(a, b, BLOB_HASH_LEN);
}

/* --- with the lock held */

static struct cached *cache_find(struct chunk_cache *c, const uint8_t *hash)
{
	struct cached **found = tfind(hash, &c->index, cache_cmp);

	return found ? *found : NULL;
}

static void cache_add(struct chunk_cache *c, const uint8_t *hash, uint64_t len)
{
	struct cached *e;

	if (cache_find(c, hash))
		return;
	e = tally_new(struct cached);
	memcpy(e->hash, hash, BLOB_HASH_LEN);
	e->bytes = roundup(len, (size_t)CACHE_BLOCK);
	if (!tsearch(e, &c->index, cache_cmp)) {
		chunk_remove(c->files, hash);
		free(e);
		return;
	}
	list_add_tail(&c->order, &e->node);
	c->bytes += e->bytes;
}

static void cache_evict(struct chunk_cache *c, struct cached *e)
{
	chunk_remove(c->files, e->hash);
	(void)tdelete(e, &c->index, cache_cmp);
	list_del(&e->node);
	c->bytes -= e->bytes;
	free(e);
}

/* Evict chunks until there is space for bytes. Returns false on failure. */
static bool cache_make_space(struct chunk_cache *c, size_t bytes)
{
	while (c->bytes + bytes > c->max_bytes ||
	       !chunk_has_space(c->files, bytes)) {
		if (list_empty(&c->order))
			return false;
		cache_evict(c, list_of(c->order.next, struct cached, node));
	}
	return true;
}

/* --- the interface */

static int on_file(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	cache_add(arg, hash, len);
	return 0;
}

int chunk_cache_open(const char *dir, uint64_t max_bytes,
    uint64_t min_free_bytes, struct chunk_cache **out, struct tally_errmsg *msg)
{
	struct chunk_cache *c = tally_new(struct chunk_cache);
	int err = chunks_open(dir, min_free_bytes, &c->files, msg);

	c->max_bytes = max_bytes;
	(void)pthread_mutex_init(&c->lock, NULL);
	list_init(&c->order);
	if (!err && chunk_walk(c->files, on_file, c))
		err = tally_fail(msg, TALLY_EIO, "cannot read %s", dir);
	if (err) {
		chunk_cache_close(c);
		return err;
	}
	(void)cache_make_space(c, 0);
	*out = c;
	return 0;
}

void chunk_cache_close(struct chunk_cache *c)
{
	if (!c)
		return;
	tdestroy(c->index, free);
	chunks_close(c->files);
	(void)pthread_mutex_destroy(&c->lock);
	free(c);
}

bool chunk_cache_touch(struct chunk_cache *c, const uint8_t hash[BLOB_HASH_LEN])
{
	struct cached *e;
	bool is_cached;

	pthread_mutex_lock(&c->lock);
	e = cache_find(c, hash);
	is_cached = e != NULL;
	if (e) {
		list_del(&e->node);
		list_add_tail(&c->order, &e->node);
	}
	pthread_mutex_unlock(&c->lock);
	return is_cached;
}

void chunk_cache_put(struct chunk_cache *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data)
{
	const size_t bytes = roundup(data.len, (size_t)CACHE_BLOCK);
	bool has_space;
	int err;

	if (chunk_cache_touch(c, hash))
		return;
	pthread_mutex_lock(&c->lock);
	has_space = cache_make_space(c, bytes);
	c->bytes += has_space ? bytes : 0;
	pthread_mutex_unlock(&c->lock);
	if (!has_space)
		return;
	err = chunk_put_unsynced(c->files, hash, data);
	pthread_mutex_lock(&c->lock);
	c->bytes -= bytes;
	if (!err)
		cache_add(c, hash, data.len);
	pthread_mutex_unlock(&c->lock);
}

bool chunk_cache_get(struct chunk_cache *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len)
{
	return chunk_cache_get_range(c, hash, CHUNK_WHOLE, buf, out_len);
}

bool chunk_cache_get_range(struct chunk_cache *c,
    const uint8_t hash[BLOB_HASH_LEN], struct chunk_range range, uint8_t *buf,
    uint32_t *out_len)
{
	struct cached *e;

	if (!chunk_cache_touch(c, hash))
		return false;
	if (chunk_get_range(c->files, hash, range, buf, out_len) == 0)
		return true;
	pthread_mutex_lock(&c->lock);
	e = cache_find(c, hash);
	if (e)
		cache_evict(c, e);
	pthread_mutex_unlock(&c->lock);
	return false;
}

uint64_t chunk_cache_trim(struct chunk_cache *c)
{
	uint64_t bytes;

	pthread_mutex_lock(&c->lock);
	(void)cache_make_space(c, 0);
	bytes = c->bytes;
	pthread_mutex_unlock(&c->lock);
	return bytes;
}
