/* SPDX-License-Identifier: Apache-2.0
 *
 * Content-addressed storage of blob chunks.
 *
 * A chunk is the file DIR/ab/cdef..., named by the BLAKE2b-256 of its content.
 * It is written in DIR/tmp and renamed once durable. Unreferenced chunks are
 * removed only after a grace period, because an upload stores its chunks before
 * the record that refers to them.
 *
 * Instead of being whole, a chunk may be the patch file of that name with the
 * suffix ".patch" (blob/patch_file.h). Its base is always whole, and is not
 * removed before the patch is. A chunk without its base does not exist. No file
 * is ever modified, and a whole one takes precedence.
 *
 * All functions are thread-safe and may block on the disk.
 */
#ifndef TALLY_BLOB_CHUNK_H
#define TALLY_BLOB_CHUNK_H

#include <stdint.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "blob/patch_file.h"

struct chunks;

/* Open dir, creating it if necessary. chunk_put leaves min_free_bytes free. */
int chunks_open(const char *dir, uint64_t min_free_bytes, struct chunks **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void chunks_close(struct chunks *c);
/* Return true if dir holds a chunk, or cannot be read. Changes nothing. */
bool chunks_exist(const char *dir);

/* Return whether chunk_put has space for len bytes. */
bool chunk_has_space(const struct chunks *c, size_t len);
/* Durably store data (1 to BLOB_CHUNK bytes) whole under its hash, replacing a
 * patch or a corrupt file. Fails with TALLY_EFULL or TALLY_EIO. */
int chunk_put(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data) TALLY_MUST_CHECK;
/* Like chunk_put, but store the valid patch file that yields data, and its
 * base whole. Fails with TALLY_ENOTFOUND if that is missing. */
int chunk_put_patch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, struct tally_bytes patch) TALLY_MUST_CHECK;
/* Write a patch file for data, which resembles the stored chunk "like", to the
 * empty buffer out. That stays empty if data should be stored whole. Unless a
 * base is given, it depends on how "like" is stored, so the size of the patch
 * may reveal what other tenants have. */
void chunk_make_patch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, const uint8_t like[BLOB_HASH_LEN],
    const struct chunk_base *given, struct tally_buf *out);
/* Like chunk_put, but a power failure may lose or corrupt the file. */
int chunk_put_unsynced(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data) TALLY_MUST_CHECK;
/* Remove a chunk at once, if it exists. It must not be a base. */
void chunk_remove(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Read and verify a chunk into buf (BLOB_CHUNK bytes). Fails with
 * TALLY_ENOTFOUND, TALLY_ECORRUPT or TALLY_EIO. */
int chunk_get(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;
/* Like chunk_get, and copy the patch file, if any, to the empty buffer. */
int chunk_get_patch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len,
    struct tally_buf *out_patch) TALLY_MUST_CHECK;
/* Like chunk_get, but accept the content if it matches the XXH3 checksum in the
 * patch or in the file's extended attribute. If that attribute is absent or
 * differs, BLAKE2b decides and the attribute is rewritten. */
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
/* Return the length of a chunk in bytes without verifying it, or 0 if it cannot
 * be opened. */
uint64_t chunk_length(
    const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);
/* Return whether the chunk exists, and restart its grace period and that of its
 * base. */
bool chunk_touch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);

/* Why a chunk is stored. A base has the lowest reason of its own and those of
 * its patches. */
enum chunk_use {
	CHUNK_CURRENT,
	CHUNK_RETAINED,
	CHUNK_UNARCHIVED,
	CHUNK_UNUSED,
	CHUNK_USES
};

struct chunk_stats {
	uint64_t chunks;
	uint64_t bytes;
	uint64_t unused;
	uint64_t removed;
	uint64_t removed_bytes;
	uint64_t bytes_by_use[CHUNK_USES]; /* that have not been removed */
};
/* Call fn for each chunk, with the bytes of its own file. A nonzero result ends
 * the walk and is returned. */
typedef int (*chunk_fn)(
    const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg);
int chunk_walk(struct chunks *c, chunk_fn fn, void *arg) TALLY_MUST_CHECK;
/* Write the sorted hashes of the bases of all patches to the empty buffer. */
int chunk_list_bases(struct chunks *c, struct tally_buf *out) TALLY_MUST_CHECK;
/* Return the number and size of the chunks, as of the last chunk_recount or
 * chunk_collect and the changes made through c since, and the totals of what
 * chunk_collect has removed. Does not block. */
struct chunk_stats chunk_usage(struct chunks *c);
void chunk_recount(struct chunks *c);

struct chunk_collection {
	struct tally_bytes current;    /* sorted hashes */
	struct tally_bytes retained;   /* likewise; their grace periods run */
	struct tally_bytes unarchived; /* likewise, but they count as unused */
	/* A grace period has ended if it began before this monotonic time. It
	 * begins at the first call that finds the chunk not current, and again
	 * when the chunk is touched. */
	tally_msec expired_ms;
	bool only_counts; /* change nothing */
	/* To remove a base, and with it the bytes that have been overwritten,
	 * store whole the current and retained chunks that depend on it. */
	bool may_rewrite;
};
/* Remove the unused chunks whose grace periods have ended. Calls must not
 * overlap, unless they only count. */
int chunk_collect(struct chunks *c, const struct chunk_collection *what,
    struct chunk_stats *out) TALLY_MUST_CHECK;
/* Search n sorted hashes for hash. */
bool chunk_among(
    const uint8_t *hashes, size_t n, const uint8_t hash[BLOB_HASH_LEN]);
/* Sort n hashes and remove duplicates. Returns the new count. */
size_t chunk_sort(uint8_t *hashes, size_t n);

#endif
