/* SPDX-License-Identifier: Apache-2.0
 *
 * State of snapshot transfers. The peer thread owns every field that is neither
 * atomic nor protected by a lock.
 */
#ifndef TALLY_DAEMON_SNAPSHOT_SNAPSHOT_PRIV_H
#define TALLY_DAEMON_SNAPSHOT_SNAPSHOT_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/job.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/util/data_dir.h"

/* Pools for file I/O. Each has one thread, so its jobs run in order. */
enum snapshot_pool { SNAPSHOT_SHORT, SNAPSHOT_LONG, SNAPSHOT_POOLS };

/* --- serving */

/* A snapshot offered to peers. */
struct snapshot_file {
	struct list node;
	uint64_t number; /* random identifier */
	uint64_t index;  /* until it is ready, a lower bound */
	uint64_t size;   /* 0 until it is offered, which may be before that */
	/* Set by the worker that creates it. The second is its final size, or 0
	 * if it must not be read yet. */
	_Atomic uint64_t written, announced;
	char *path;
	int fd;
	bool is_ready;
	bool has_failed;
	bool is_verified; /* or will be, before it is ready */
	int64_t since_ms;
	int64_t used_ms;
	uint64_t users[MSG_MEMBERS_MAX]; /* ids of the peers that opened it */
	unsigned nusers;
	unsigned njobs;
	struct list waiting; /* of struct snapshot_wait */
	struct job removal;
};

struct snapshot_server {
	struct list files;
	unsigned nfiles;
	unsigned nreads;
};

/* --- fetching */

enum snapshot_state {
	SNAPSHOT_IDLE,
	SNAPSHOT_OPENING,   /* the source is creating the snapshot */
	SNAPSHOT_PREPARING, /* finding the resume offset */
	SNAPSHOT_READING,
	SNAPSHOT_CHECKING,
	SNAPSHOT_SWAPPING,
};

/* The partial file, shared by the jobs that use it. */
struct snapshot_part {
	int fd;
	unsigned refs;
};

struct snapshot_slot {
	uint64_t offset;
	uint32_t len;
	enum { SLOT_FREE, SLOT_RETRY, SLOT_REQUESTED, SLOT_RECEIVED } state;
	uint8_t *bytes;
};

struct snapshot_client {
	enum snapshot_state state;
	uint64_t epoch; /* replies from earlier epochs are ignored */
	uint64_t source;
	uint64_t want;
	struct msg_snapshot offer; /* current or last interrupted transfer */
	struct snapshot_part *part;
	uint64_t requested; /* offset requested so far */
	uint64_t received;  /* offset queued for writing so far */
	uint64_t written;
	unsigned nwrites;
	struct snapshot_slot slots[SNAPSHOT_READS];
	int64_t since_ms;
	int64_t progress_ms;
	int64_t retry_ms;    /* earliest retry after a failure */
	bool has_part;       /* a partial file may exist */
	bool wants_verified; /* see client_fail */
	struct snapshot_swap *swap;
};

/* Shared by the peer and apply threads during installation. */
struct snapshot_swap {
	_Atomic unsigned refs;
	pthread_mutex_t lock;
	struct snapshot *owner; /* NULL after shutdown */
	int err;
	uint64_t index;
};

struct snapshot {
	struct snapshot_opts opts;
	char *copies_dir;
	char *new_dir;
	struct job_pool *pools[SNAPSHOT_POOLS];

	pthread_mutex_t lock; /* protects the next four fields */
	struct list done;     /* finished jobs */
	bool is_requested;
	uint64_t request_leader;
	uint64_t request_index;

	_Atomic bool cancel; /* aborts long jobs */
	_Atomic bool is_diverged;
	_Atomic bool fetching;
	_Atomic unsigned percent;

	struct snapshot_server server;
	struct snapshot_client client;
};

/* Queue j, and set j->arg to c. done is always called, later, on the peer
 * thread or in snapshot_free; a refusal by the pool is in j->err. */
void snapshot_submit(
    struct snapshot *c, enum snapshot_pool pool, struct job *j);
/* Fail with TALLY_EFULL if writing more bytes would violate min_free_bytes. */
int snapshot_check_space(struct snapshot *c, const char *dir, uint64_t more);

void snapshot_server_tick(struct snapshot *c, int64_t now_ms);
void snapshot_server_close(struct snapshot *c);

void snapshot_client_open(struct snapshot *c);
void snapshot_client_fetch(
    struct snapshot *c, uint64_t leader_id, uint64_t index);
void snapshot_client_tick(struct snapshot *c, int64_t now_ms);
void snapshot_client_close(struct snapshot *c);

#endif
