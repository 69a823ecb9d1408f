/* SPDX-License-Identifier: Apache-2.0
 *
 * The cache of values, link targets, directory listings and rendered virtual
 * files, with LRU eviction. It holds one buffer per inode and a reference to
 * that inode. Users check a buffer's validity themselves. Thread-safe.
 */
#ifndef TALLY_FS_CORE_CONTENT_CACHE_H
#define TALLY_FS_CORE_CONTENT_CACHE_H

#include "fs/core/inode.h"

enum {
	CONTENT_CACHE_BYTES = 64 << 20,
	CONTENT_CACHE_ITEM_MAX = CONTENT_CACHE_BYTES / 4,
	/* Bytes charged for an inode, with its name, its recovery record and
	 * the header of its buffer. */
	CONTENT_CACHE_OVERHEAD = 1536,
};

struct content_cache;

struct content_cache *content_cache_new(
    struct inode_table *t, size_t max_bytes);
void content_cache_free(struct content_cache *k);

/* Return a reference to n's buffer, or NULL. */
struct shared_buf *content_cache_get(struct content_cache *k, struct inode *n);
/* Cache n with a new reference to buf. With NULL, or a buffer larger than a
 * quarter of the cache, only the inode and its attributes are retained. */
void content_cache_put(
    struct content_cache *k, struct inode *n, struct shared_buf *buf);
/* Evict n, to which the caller must hold a reference. */
void content_cache_drop(struct content_cache *k, struct inode *n);
/* Evict every inode that is not reserved (inode_is_reserved()). */
void content_cache_clear(struct content_cache *k);

#endif
