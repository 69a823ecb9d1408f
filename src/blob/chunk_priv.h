/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal definitions of the chunk files.
 */
#ifndef TALLY_BLOB_CHUNK_PRIV_H
#define TALLY_BLOB_CHUNK_PRIV_H

#include <pthread.h>

#include "blob/chunk.h"

#define CHUNK_BASE "base"
#define CHUNK_TAIL "tail"

enum {
	CHUNK_DIR_LEN = 2, /* hex digits in a subdirectory name */
	CHUNK_PATH_MAX = 1100,
	CHUNK_PART_PATH_MAX = CHUNK_PATH_MAX + 8,
	CHUNK_BASE_MIN = 32 << 10,  /* a shorter chunk is cheap to rewrite */
	CHUNK_SPLIT_COST = 8 << 10, /* a directory block and a partial block */
	CHUNK_RECENT = 256,
	CHUNK_SUMS = 8192, /* for 32 GiB of chunks, in 4.3 MiB */
};

/* A chunk that a later one may extend. */
struct chunk_recent {
	uint64_t start; /* XXH3 of the first CHUNK_BASE_MIN bytes */
	uint64_t spent; /* bytes written for tails since the base */
	uint64_t age;   /* chunks.last_recent when stored; 0 = unused */
	uint8_t hash[BLOB_HASH_LEN];
};

/* An unreferenced chunk and the start of its grace period. */
struct chunk_mark {
	uint8_t hash[BLOB_HASH_LEN];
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
	_Atomic int64_t count, bytes;             /* see chunk_usage */
	struct chunk_recent recent[CHUNK_RECENT]; /* protected by lock */
	uint64_t last_recent;
	pthread_mutex_t sums_lock;
	struct chunk_sums *sums[CHUNK_SUMS]; /* indexed by hash; may be NULL */
};

/* Translate errno, and log it unless the disk is full. */
int chunk_err(const char *what, const char *path);
void chunk_path(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    char out[CHUNK_PATH_MAX]);
/* Get the path of a file in the split chunk at path. */
void chunk_part_path(
    const char *path, const char *name, char out[CHUNK_PART_PATH_MAX]);
/* Remove the chunk at path atomically, and return whether it existed. */
bool chunk_unlink(struct chunks *c, const char *path);
/* Restart the chunk's grace period. The caller holds c->lock. */
void chunk_restart_grace(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN]);

#endif
