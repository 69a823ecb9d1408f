/* SPDX-License-Identifier: Apache-2.0
 *
 * State shared by the apply thread (thread.c) and its callers (apply.c).
 */
#ifndef TALLY_DAEMON_APPLY_APPLY_PRIV_H
#define TALLY_DAEMON_APPLY_APPLY_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "daemon/apply/apply.h"
#include "daemon/apply/hash_history.h"
#include "daemon/apply/modified_index.h"

/* A committed log entry, retained until its group is committed to the store. */
struct apply_entry {
	struct list node;
	uint64_t index;
	uint64_t term;
	struct proposal_batch *batch; /* NULL once results are delivered */
	size_t len;
	uint8_t data[];
};

struct apply_mark {
	struct list node;
	uint64_t index;
	void (*fn)(void *arg);
	void *arg;
};

struct apply_swap {
	struct list node;
	apply_swap_fn cb;
	void *arg;
};

/* A pending apply_call, on the caller's stack. */
struct apply_job {
	struct list node;
	int (*fn)(struct store *store, void *arg);
	void *arg;
	int err;
	bool is_done;
};

struct apply {
	struct apply_opts opts;
	struct fsm *fsm;
	pthread_t thread;

	pthread_mutex_t lock; /* protects this group of fields */
	pthread_cond_t wake;
	pthread_cond_t flushed; /* a flush or a job has ended */
	struct list queue;
	struct list marks;
	struct list swaps;
	struct list jobs;
	uint64_t want_index;
	uint64_t flush_index;
	uint64_t flush_requested;
	uint64_t flush_done;
	uint64_t synced_index; /* durable up to this index */
	int flush_err;
	bool watched;
	bool stop;
	bool is_idle;     /* the thread is waiting, so txn may be lent */
	bool is_lent;     /* see apply_borrow */
	bool has_refused; /* a borrower waits for on_visible */
	void (*on_drained)(void *arg);
	void *drained_arg;
	void (*on_deferred)(struct proposal *p, void *arg);
	void *deferred_arg;

	pthread_mutex_t lineage_lock;
	struct lineage lineage; /* of the executed entries */

	uint64_t jump_after; /* store_revision_jump_due */
	struct hash_history hashes;
	struct modified_index touched;
	struct change_buffer *recent;

	/* Apply thread only, except that a borrower reads txn. */
	struct store_txn *txn;
	struct list group; /* executed in txn, not yet committed */
	int64_t txn_since_ns;
	int64_t commit_ns; /* time of the last commit */
	uint64_t group_ops;
	uint64_t group_keys; /* modifications of entries */
	bool group_has_auth; /* one of them may be an API key */
	int64_t bulk_ns;     /* the age at which a bulk group is committed */
	uint64_t running_index;
	uint64_t last_index;
	uint64_t last_entry; /* last_index, ignoring Raft's internal entries */
	bool was_high;       /* see apply_on_drained */

	pthread_mutex_t history_lock;
	struct history_state history; /* written only by the apply thread */
	int64_t oldest_ms; /* monotonic time of the last history_oldest */

	_Atomic uint64_t executed_index;
	_Atomic uint64_t executed_revision;
	_Atomic uint64_t access_index;
	_Atomic uint32_t log_format;
	_Atomic uint64_t visible_index;
	_Atomic uint64_t visible_revision;
	_Atomic uint64_t store_bytes;
	_Atomic uint64_t executed_store_bytes;
	_Atomic uint64_t written_bytes;
	_Atomic uint64_t committed_bytes;
	_Atomic bool must_notify; /* see apply_notify_next */
	_Atomic uint64_t live_bytes;
	_Atomic uint64_t reusable_bytes;
	_Atomic uint64_t entries;
	_Atomic int64_t next_expiry_ms;
	_Atomic uint64_t cache_bytes;
	_Atomic uint64_t queue_bytes;
	_Atomic uint64_t queue_entries;
	_Atomic uint64_t drained_high;
	_Atomic uint64_t drained_low;
	_Atomic int64_t read_ms; /* monotonic time of the last read */
	_Atomic uint64_t lock_events;
	_Atomic uint64_t sessions;
	_Atomic bool stalled;
};

/* Load the state of the store and start the thread. */
int apply_thread_start(struct apply *a) TALLY_MUST_CHECK;
/* Return true if no reader has been active recently. Any thread. */
bool apply_is_unread(struct apply *a);

#endif
