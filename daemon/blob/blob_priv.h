/* SPDX-License-Identifier: Apache-2.0
 *
 * For the blob*.c files only.
 */
#ifndef TALLY_DAEMON_BLOB_BLOB_PRIV_H
#define TALLY_DAEMON_BLOB_BLOB_PRIV_H

#include "daemon/blob/blob.h"

#include <pthread.h>

#include "wire/msg.h"

struct blob_worker {
	struct blob *blob;
	enum blob_kind kind;
	pthread_t thread;
};

struct blob {
	struct blob_opts opts;
	struct chunks *chunks;
	pthread_mutex_t lock;
	pthread_cond_t wake[BLOB_KINDS]; /* workers of that kind */
	pthread_cond_t wake_keeper;
	pthread_cond_t answered; /* whoever waits for other nodes */
	struct list jobs[BLOB_KINDS];
	bool is_stopping;
	unsigned holds;
	bool is_started; /* the threads are */
	struct blob_worker workers[BLOB_KINDS][BLOB_WORKERS];
	pthread_t keeper;
	pthread_mutex_t collecting;
	pthread_mutex_t fetching; /* one chunk at a time: a link's queue */
	uint64_t fetched_from;    /* with that: the member that had the last */
};

bool blob_is_stopping(struct blob *b);

/* --- replication.c */

/* From whoever has it, into buf and onto the disk; any error if it is not
 * there afterwards. */
int blob_fetch(struct blob *b, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;
enum { BLOB_USED_MAX = 1 << 30 }; /* bytes of hashes: 128 TiB of blobs */

/* All that was acknowledged before this call is visible in the store.
 * TALLY_EAGAIN: nobody can say. */
int blob_catch_up(struct blob *b) TALLY_MUST_CHECK;
/* The hashes of all chunks of all blobs, some perhaps more than once, as of
 * now. */
int blob_used(struct blob *b, struct tally_buf *out) TALLY_MUST_CHECK;

/* --- maintenance.c */

void *blob_keep(void *blob);

#endif
