/* SPDX-License-Identifier: Apache-2.0
 *
 * A bounded cache of chunk files with least-recently-used eviction. The files
 * survive a restart, but their order does not. All functions are thread-safe
 * and may block on the disk.
 */
#ifndef TALLY_BLOB_CACHE_H
#define TALLY_BLOB_CACHE_H

#include "blob/chunk.h"

struct chunk_cache;

/* Open dir, creating it if necessary. The cache occupies at most max_bytes, and
 * less if the file system would have fewer than min_free_bytes free. */
int chunk_cache_open(const char *dir, uint64_t max_bytes,
    uint64_t min_free_bytes, struct chunk_cache **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void chunk_cache_close(struct chunk_cache *c); /* accepts NULL */

/* Cache data, whose hash the caller has verified, if there is space. */
void chunk_cache_put(struct chunk_cache *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data);
/* Read a chunk into buf (BLOB_CHUNK bytes) and return true on a hit. A corrupt
 * file is evicted and counts as a miss. */
bool chunk_cache_get(struct chunk_cache *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len);
/* The same for part of a chunk; see chunk_get_range. */
bool chunk_cache_get_range(struct chunk_cache *c,
    const uint8_t hash[BLOB_HASH_LEN], struct chunk_range range, uint8_t *buf,
    uint32_t *out_len);
/* Return whether the chunk is cached, and make it the most recently used. */
bool chunk_cache_touch(
    struct chunk_cache *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Evict chunks until both limits hold again. Returns the size in bytes. */
uint64_t chunk_cache_trim(struct chunk_cache *c);

#endif
