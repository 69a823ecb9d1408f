/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal definitions of the chunk files.
 */
#ifndef TALLY_BLOB_CHUNK_PRIV_H
#define TALLY_BLOB_CHUNK_PRIV_H

#include <pthread.h>

#include "blob/chunk.h"

#define CHUNK_PATCH_SUFFIX ".patch"

enum {
	CHUNK_DIR_LEN = 2, /* hex digits in a subdirectory name */
	CHUNK_PATH_MAX = 1100,
	CHUNK_SUMS = 8192, /* for 32 GiB of chunks, in 4.3 MiB */
};

enum chunk_form { CHUNK_IS_WHOLE, CHUNK_IS_PATCH };

/* A file of an unreferenced chunk, and the start of its grace period. */
struct chunk_mark {
	uint8_t hash[BLOB_HASH_LEN];
	enum chunk_form form;
	tally_msec since_ms;
};

/* The checksums of the blocks of a chunk, computed from verified content. They
 * depend only on the hash, so they never become outdated. */
struct chunk_sums {
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t len;
	uint64_t blocks[BLOB_CHUNK / BLOB_BLOCK];
};

struct chunks {
	char *dir;
	uint64_t min_free_bytes;
	pthread_mutex_t lock;     /* protects marks; orders unlink and touch */
	struct chunk_mark *marks; /* sorted */
	size_t nmarks;
	_Atomic uint64_t last_tmp;
	_Atomic int64_t count, bytes;            /* see chunk_usage */
	_Atomic uint64_t removed, removed_bytes; /* likewise */
	pthread_mutex_t sums_lock;
	struct chunk_sums *sums[CHUNK_SUMS]; /* indexed by hash; may be NULL */
};

/* Translate errno, and log it unless the disk is full. */
int chunk_err(const char *what, const char *path);
void chunk_path(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    enum chunk_form form, char out[CHUNK_PATH_MAX]);
/* Get the base that a chunk's patch file names. Fails with TALLY_ENOTFOUND if
 * there is none, or with TALLY_EIO if that is unknown. */
int chunk_find_base(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t out[BLOB_HASH_LEN]) TALLY_MUST_CHECK;
/* Restart the file's grace period. The caller holds c->lock. */
void chunk_restart_grace(
    struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], enum chunk_form form);

/* Store a chunk whole. Fails like chunk_put, or with TALLY_ENOTFOUND. */
int chunk_make_whole(
    struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;

#endif
