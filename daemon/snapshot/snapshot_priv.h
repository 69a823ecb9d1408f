/* SPDX-License-Identifier: Apache-2.0
 *
 * What the two halves of copy share. All of it belongs to P but what is under
 * the lock, and the atomics.
 */
#ifndef TALLY_DAEMON_SNAPSHOT_SNAPSHOT_PRIV_H
#define TALLY_DAEMON_SNAPSHOT_SNAPSHOT_PRIV_H

#include <pthread.h>
#include <sodium.h>
#include <stdatomic.h>

#include "base/list.h"
#include "daemon/snapshot/snapshot.h"

/* Work with files. run is called on a worker, done then on P (or in
 * snapshot_free, with TALLY_EINTR if run was not called) and frees j. */
struct snapshot_job {
	struct list node;
	struct snapshot *copy;
	int (*run)(struct snapshot_job *j);
	void (*done)(struct snapshot_job *j, int err);
	int err;
};

enum snapshot_worker_id { SNAPSHOT_SHORT, SNAPSHOT_LONG, SNAPSHOT_WORKERS };

struct snapshot_worker {
	struct snapshot *copy;
	pthread_t thread;
	pthread_cond_t wake;
	struct list jobs;
};

/* --- serving */

/* A copy that others fetch. */
struct snapshot_file {
	struct list node;
	uint64_t number; /* random: never that of another copy */
	uint64_t index;
	uint64_t size;
	uint8_t hash[MSG_HASH_LEN];
	char *path;
	int fd;
	bool is_ready;
	int64_t since_ms;
	int64_t used_ms;
	uint64_t users[MSG_MEMBERS_MAX]; /* who have opened it */
	unsigned nusers;
	unsigned njobs;
	struct list waiting; /* struct snapshot_wait: until it is ready */
	struct snapshot_job removal;
};

struct snapshot_server {
	struct list files;
	unsigned nfiles;
	unsigned nreads;
};

/* --- fetching */

enum snapshot_state {
	SNAPSHOT_IDLE,
	SNAPSHOT_OPENING,   /* asked for a copy, it is being made */
	SNAPSHOT_PREPARING, /* what of it is here already? */
	SNAPSHOT_READING,
	SNAPSHOT_CHECKING,
	SNAPSHOT_SWAPPING,
};

/* The open file, until the last job with it is done. */
struct snapshot_part {
	int fd;
	unsigned refs;
	/* Workers, one after the other: of the first bytes, if they came in
	 * this fetch. */
	uint64_t hashed;
	crypto_generichash_state hash;
};

struct snapshot_slot {
	uint64_t offset;
	uint32_t len;
	enum { SLOT_FREE, SLOT_AGAIN, SLOT_ASKED, SLOT_HERE } state;
	uint8_t *bytes;
};

struct snapshot_client {
	enum snapshot_state state;
	uint64_t epoch; /* answers to an earlier one come too late */
	uint64_t source;
	uint64_t want;
	struct msg_copy copy; /* also of an earlier fetch that did not end */
	struct snapshot_part *part;
	uint64_t resumed;
	uint64_t asked;    /* everything before it has been asked for */
	uint64_t received; /* everything before it was given to be written */
	uint64_t written;
	unsigned nwrites;
	struct snapshot_slot slots[SNAPSHOT_READS];
	int64_t since_ms;
	int64_t progress_ms;
	int64_t again_ms; /* not before, after a failure */
	bool has_part;    /* there may be one on disk */
	struct snapshot_swap *swap;
};

/* Between P and F, which both hold it. */
struct snapshot_swap {
	_Atomic unsigned refs;
	pthread_mutex_t lock;
	struct snapshot *copy; /* NULL: gone */
	int err;
	uint64_t index;
};

struct snapshot {
	struct snapshot_opts opts;
	char *copies_dir;
	char *new_dir;
	struct snapshot_worker workers[SNAPSHOT_WORKERS];

	pthread_mutex_t lock; /* the workers' jobs, and the next five */
	struct list done;
	bool stop;
	bool is_asked;
	uint64_t ask_leader;
	uint64_t ask_index;

	_Atomic bool cancel;   /* long jobs end soon */
	_Atomic bool is_wrong; /* the state of this node */
	_Atomic bool fetching;
	_Atomic unsigned percent;

	struct snapshot_server server;
	struct snapshot_client client;
};

char *snapshot_path(const char *dir, const char *name);
void snapshot_submit(
    struct snapshot *c, enum snapshot_worker_id w, struct snapshot_job *j);
/* Fails with TALLY_EFULL if less than min_free_bytes were left after more. */
int snapshot_check_space(struct snapshot *c, const char *dir, uint64_t more);
/* Hash all of an open file; TALLY_EINTR if it is time to end. */
int snapshot_hash_file(
    struct snapshot *c, int fd, uint64_t size, uint8_t out[MSG_HASH_LEN]);
int snapshot_write_all(int fd, const void *p, size_t len, uint64_t offset);

void snapshot_server_open(struct snapshot *c);
void snapshot_server_on_request(struct snapshot *c, struct transport_req *r);
void snapshot_server_tick(struct snapshot *c, int64_t now_ms);
void snapshot_server_close(struct snapshot *c);

void snapshot_client_open(struct snapshot *c);
void snapshot_client_fetch(
    struct snapshot *c, uint64_t leader_id, uint64_t index);
void snapshot_client_tick(struct snapshot *c, int64_t now_ms);
void snapshot_client_close(struct snapshot *c);

#endif
