/* SPDX-License-Identifier: Apache-2.0
 *
 * Content-addressed storage of blob chunks.
 *
 * A chunk is the file DIR/ab/cdef..., named by the BLAKE2b-256 of its content.
 * It is written in DIR/tmp and renamed once durable. Unreferenced chunks are
 * removed only after a grace period, because an upload stores its chunks before
 * the record that refers to them.
 *
 * A split chunk is a directory of that name instead. Its content is that of the
 * file "base", a hard link to a chunk that it extends, followed by the file
 * "tail". No file is ever modified, and each chunk can be removed on its own.
 *
 * All functions are thread-safe and may block on the disk.
 */
#ifndef TALLY_BLOB_CHUNK_H
#define TALLY_BLOB_CHUNK_H

#include <stdint.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "wire/record/blob.h"

struct chunks;

/* Open dir, creating it if necessary. chunk_put leaves min_free_bytes free. */
int chunks_open(const char *dir, uint64_t min_free_bytes, struct chunks **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void chunks_close(struct chunks *c);
/* Return true if dir holds a chunk, or cannot be read. Changes nothing. */
bool chunks_exist(const char *dir);

/* Return whether chunk_put has space for len bytes. */
bool chunk_has_space(const struct chunks *c, size_t len);
/* Durably store data (1 to BLOB_CHUNK bytes) under its hash, replacing a
 * corrupt file of that name. Fails with TALLY_EFULL or TALLY_EIO. */
int chunk_put(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data) TALLY_MUST_CHECK;
/* Like chunk_put, but store a split chunk if data extends a chunk that was
 * recently passed to this function, and that saves writes. */
int chunk_put_shared(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data) TALLY_MUST_CHECK;
/* Like chunk_put, but a power failure may lose or corrupt the file. */
int chunk_put_unsynced(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data) TALLY_MUST_CHECK;
/* Remove a chunk at once, if it exists. */
void chunk_remove(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Read and verify a chunk into buf (BLOB_CHUNK bytes). Fails with
 * TALLY_ENOTFOUND, TALLY_ECORRUPT or TALLY_EIO. */
int chunk_get(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;
/* Like chunk_get, but accept the content if it matches the XXH3 checksum in the
 * file's extended attribute. If that is absent or differs, BLAKE2b decides and
 * the attribute is rewritten. */
int chunk_get_fast(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;
/* The bytes of a chunk from start up to end, or up to the end of the chunk. */
struct chunk_range {
	uint32_t start, end;
};
#define CHUNK_WHOLE ((struct chunk_range){0, BLOB_CHUNK})

/* Return whether range omits some of a chunk of len bytes. */
static inline bool chunk_is_part(struct chunk_range range, uint32_t len)
{
	return range.start > 0 || range.end < len;
}

/* Like chunk_get_fast, but only that range of buf need be filled. *out_len is
 * still the length of the chunk. The first call verifies all of it; later ones
 * read only the blocks that they need, and verify those. A range beyond the end
 * always verifies all of it. */
int chunk_get_range(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct chunk_range range, uint8_t *buf, uint32_t *out_len) TALLY_MUST_CHECK;
/* Start reading a chunk into the page cache. Returns false if it is missing. */
bool chunk_prefetch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);
bool chunk_exists(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Return the length of a chunk's files in bytes without verifying them, or 0 if
 * they cannot be opened. */
uint64_t chunk_length(
    const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Return whether the chunk exists, and restart its grace period. */
bool chunk_touch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);

struct chunk_stats {
	uint64_t chunks;
	uint64_t bytes;
	uint64_t unused;
	uint64_t removed;
	uint64_t removed_bytes;
};
/* Call fn for each chunk. For a split chunk, len includes only its share of the
 * base. A nonzero result ends the walk and is returned. */
typedef int (*chunk_fn)(
    const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg);
int chunk_walk(struct chunks *c, chunk_fn fn, void *arg) TALLY_MUST_CHECK;
/* Return the number and size of the chunks, as of the last chunk_recount or
 * chunk_collect and the changes made through c since. Does not block. */
struct chunk_stats chunk_usage(struct chunks *c);
void chunk_recount(struct chunks *c);
/* Remove chunks that have been neither touched nor listed in used (n sorted
 * hashes) by any call during the last grace_ms. Those among the sorted hashes
 * in spared remain, but their grace period runs. Calls must not overlap. */
int chunk_collect(struct chunks *c, const uint8_t *used, size_t n,
    struct tally_bytes spared, tally_msec grace_ms,
    struct chunk_stats *out) TALLY_MUST_CHECK;
/* Search n sorted hashes for hash. */
bool chunk_among(
    const uint8_t *hashes, size_t n, const uint8_t hash[BLOB_HASH_LEN]);
/* Sort n hashes and remove duplicates. Returns the new count. */
size_t chunk_sort(uint8_t *hashes, size_t n);

#endif
