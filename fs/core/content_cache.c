// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/content_cache.h"

#include <stdlib.h>

#include "base/mem.h"

struct content_cache {
	struct inode_table *inodes;
	size_t max_bytes;
	pthread_mutex_t lock; /* taken before the inode table's */
	struct list lru;      /* least recently used first */
	size_t bytes;
};

struct content_cache *content_cache_new(struct inode_table *t, size_t max_bytes)
{
	struct content_cache *k = tally_new(struct content_cache);

	k->inodes = t;
	k->max_bytes = max_bytes;
	(void)pthread_mutex_init(&k->lock, NULL);
	list_init(&k->lru);
	return k;
}

static size_t charge(const struct shared_buf *buf)
{
	return CONTENT_CACHE_OVERHEAD + (buf ? buf->len + buf->spare : 0);
}

static void evict(struct content_cache *k, struct inode *n)
{
	if (list_empty(&n->content.link))
		return;
	list_del(&n->content.link);
	k->bytes -= charge(n->content.buf);
	shared_buf_unref(n->content.buf);
	n->content.buf = NULL;
	inode_put(k->inodes, n);
}

static void shrink(struct content_cache *k, size_t max_bytes)
{
	while (k->bytes > max_bytes)
		evict(k, list_of(k->lru.next, struct inode, content.link));
}

void content_cache_free(struct content_cache *k)
{
	shrink(k, 0);
	(void)pthread_mutex_destroy(&k->lock);
	free(k);
}

struct shared_buf *content_cache_get(struct content_cache *k, struct inode *n)
{
	struct shared_buf *buf;

	(void)pthread_mutex_lock(&k->lock);
	buf = shared_buf_ref(n->content.buf);
	if (buf) {
		list_del(&n->content.link);
		list_add_tail(&k->lru, &n->content.link);
	}
	(void)pthread_mutex_unlock(&k->lock);
	return buf;
}

void content_cache_put(
    struct content_cache *k, struct inode *n, struct shared_buf *buf)
{
	if (buf && buf->len > k->max_bytes / 4)
		buf = NULL;
	(void)pthread_mutex_lock(&k->lock);
	evict(k, n);
	inode_ref(k->inodes, n)->content.buf = shared_buf_ref(buf);
	list_add_tail(&k->lru, &n->content.link);
	k->bytes += charge(buf);
	shrink(k, k->max_bytes);
	(void)pthread_mutex_unlock(&k->lock);
}

void content_cache_drop(struct content_cache *k, struct inode *n)
{
	(void)pthread_mutex_lock(&k->lock);
	evict(k, n);
	(void)pthread_mutex_unlock(&k->lock);
}

void content_cache_clear(struct content_cache *k)
{
	(void)pthread_mutex_lock(&k->lock);
	list_each_safe(p, next, &k->lru)
	{
		struct inode *n = list_of(p, struct inode, content.link);

		if (!inode_is_reserved(n))
			evict(k, n);
	}
	(void)pthread_mutex_unlock(&k->lock);
}
