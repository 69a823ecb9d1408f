/* SPDX-License-Identifier: Apache-2.0
 *
 * State shared by the apply thread (thread.c) and its callers (apply.c).
 * thread.c describes the design.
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

enum group_state {
	GROUP_NONE,    /* everything executed is committed */
	GROUP_OPEN,    /* txn holds the effects of the executed entries */
	GROUP_LOST,    /* a full disk has ended txn; the entries remain */
	GROUP_REDOING, /* a new txn holds the effects of some of them */
};

/* The entries that the next commit will store. Apply thread only, except that a
 * borrower reads txn. */
struct apply_group {
	enum group_state state;
	struct store_txn *txn; /* NULL in GROUP_NONE and GROUP_LOST */
	struct list entries;
	int64_t since_ns;   /* monotonic time at which txn began */
	int64_t changed_ns; /* that of its last new revision, or since_ns */
	uint64_t bytes_max; /* that it may modify */
	uint64_t ops;       /* proposed by this node */
	uint64_t keys;      /* modifications of entries */
	bool has_auth;      /* one of them may be an API key */

	uint64_t lease_starts; /* fsm_lease_starts when txn began */
};

/* Which thread may use the group's transaction. */
enum loan_state {
	LOAN_WORKING,   /* the apply thread */
	LOAN_AVAILABLE, /* none; the apply thread waits for work */
	LOAN_LENT,      /* the API thread; the apply thread waits for work */
	LOAN_RECALLED,  /* the API thread; the apply thread waits for it */
};

/* How far the thread has come. Only that thread writes these, and requests read
 * them without a lock. Each is stored after everything that it announces. */
struct apply_progress {
	_Atomic uint64_t executed_index;
	_Atomic uint64_t executed_revision;
	_Atomic uint64_t visible_index;
	_Atomic uint64_t visible_revision;
	_Atomic uint64_t effective_index; /* see apply_effective */
	_Atomic uint64_t access_index;    /* see apply_access_index */
	_Atomic uint32_t log_format;
	_Atomic unsigned voters;
	_Atomic bool stalled; /* from TALLY_EFULL until the next commit */
};

/* Flow control: the entries from apply_push until their commit, and the marks
 * of apply_on_drained. */
struct apply_backlog {
	_Atomic uint64_t bytes;
	_Atomic uint64_t entries;
	_Atomic uint64_t high_bytes;
	_Atomic uint64_t low_bytes;
	_Atomic bool must_notify; /* see apply_notify_next */
	bool was_high; /* since the last callback; apply thread only */
};

struct apply {
	struct apply_opts opts;
	struct fsm *fsm;
	pthread_t thread;

	/* Work and requests from other threads. */
	pthread_mutex_t lock; /* protects this group of fields */
	pthread_cond_t wake;
	pthread_cond_t flushed; /* a flush or a job has ended */
	struct list queue;
	struct list marks;
	struct list swaps;
	struct list jobs;
	struct apply_job later; /* of apply_call_later, unless fn is NULL */
	uint64_t want_index;
	uint64_t flush_index;
	uint64_t flush_requested; /* a flush is pending while these differ */
	uint64_t flush_done;
	uint64_t synced_index; /* durable up to this index */
	int flush_err;
	bool has_lock_waiters;
	bool stop;
	enum loan_state loan;
	bool has_refused; /* a borrower waits for on_visible */
	void (*on_drained)(void *arg);
	void *drained_arg;
	void (*on_deferred)(struct proposal *p, void *arg);
	void *deferred_arg;

	/* What the thread publishes. It alone writes these, so it reads them
	 * without the lock. No other lock is taken while this one is held. */
	pthread_mutex_t view_lock; /* protects this group of fields */
	struct apply_view view;    /* except what progress and backlog hold */
	struct history_state history, executed_history;
	struct lineage lineage; /* of the executed entries */

	/* These synchronize themselves. */
	struct apply_progress progress;
	struct apply_backlog backlog;
	_Atomic bool is_loan_wanted; /* see apply_want_loan */
	_Atomic bool is_in_large_entry;
	_Atomic bool is_awaited; /* see apply_want_soon */
	struct hash_history hashes;
	struct modified_index touched;
	struct change_buffer *recent;

	/* Apply thread only. */
	struct apply_group group;
	uint64_t running_index; /* of the entry in the state machine */
	uint64_t last_index;    /* executed, or covered by a snapshot */
	uint64_t last_entry; /* last_index, ignoring Raft's internal entries */
	uint64_t jump_after; /* store_revision_jump_due */
	int64_t commit_ns;   /* monotonic time of the last commit */
	int64_t oldest_ms;   /* monotonic time of the last history_oldest */
};

/* Load the state of the store and start the thread. */
int apply_thread_start(struct apply *a) TALLY_MUST_CHECK;
/* Change a->loan, and assert that the transition is allowed. The caller holds
 * a->lock. */
void apply_move_loan(struct apply *a, enum loan_state to);

#endif
