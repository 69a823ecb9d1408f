/* SPDX-License-Identifier: Apache-2.0
 *
 * The apply thread, the only writer of the store.
 *
 * It executes committed log entries in order and groups many of them into one
 * store transaction. Results are delivered on execution, since the entry is
 * already durable in the Raft log. The effects become visible in snapshots when
 * the group commits; until then a short read can borrow the open transaction.
 *
 *   Raft thread --apply_push--> apply thread --on_results--> API thread
 *   API thread  --apply_want--> apply thread --on_visible--> API thread
 *
 * If the disk is full, the group is executed again until it can be committed,
 * and can be borrowed between attempts; the deterministic state machine
 * reproduces the delivered results. Any other storage error restarts
 * (restart.h) or terminates the process.
 */
#ifndef TALLY_DAEMON_APPLY_APPLY_H
#define TALLY_DAEMON_APPLY_APPLY_H

#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"
#include "base/list.h"
#include "store/store.h"
#include "wire/replication/cmd.h"
#include "wire/record/history.h"

enum {
	APPLY_HASH_EVERY = 256, /* entries between retained state hashes */
	APPLY_HASHES = 8,       /* hashes retained, including the newest */
};

struct apply;
struct change_buffer;
struct reserve;

/* When a proposal reached each stage, on this node's monotonic clock; 0 if it
 * has not. For tracing. */
struct proposal_times {
	uint64_t leader_id;
	int64_t forward_ns, return_ns; /* the round trip to another node */
	int64_t submit_ns, commit_ns;  /* its log entry */
	int64_t apply_ns, applied_ns;
};

/* The limit that a proposal has reached. The values are sent to peers. */
enum write_limit {
	WRITE_LIMIT_NONE,
	WRITE_LIMIT_STORE,     /* max_store_bytes */
	WRITE_LIMIT_DISK,      /* min_free_bytes */
	WRITE_LIMIT_COMMAND,   /* EFFECT_COMMAND_MAX */
	WRITE_LIMIT_BACKLOG,   /* BUDGET_BACKLOG_BYTES */
	WRITE_LIMIT_LEADER,    /* min_free_bytes, and the leader is full */
	WRITE_LIMIT_EXHAUSTED, /* disk_space.missing */
	WRITE_LIMIT_PACE,      /* see service/pace.h; never sent */
};

/* An operation in flight, created and completed on the API thread. */
struct proposal {
	struct list node;
	struct tally_buf op; /* encoded; freed when it has been packed */
	int err;             /* nonzero: not executed, or outcome unknown */
	struct cmd_result result; /* valid if err is 0 */
	int64_t since_ms;         /* monotonic, when it was queued */
	struct proposal_times times;
	int64_t cost_ns; /* to the leader, in all attempts; also with err */
	struct cmd_effect effect; /* estimated by node_propose */
	enum write_limit limit;   /* the cause of err, or of a delay */
	uint64_t limit_bytes;     /* with err: that limit on the leader */
	bool grows;               /* refused while the disk is full */
	bool rewrites; /* see budget_decide_rewrite; set by node_propose */
	bool direct;   /* on_done may run on any thread */
	/* The response waits until the client's node has executed p. */
	bool is_awaited;
	uint64_t from_id; /* the node that forwarded p; 0 = none */
	void (*on_done)(struct proposal *p); /* frees p */
	void *arg;
};

/* The proposals of one log entry, on the node that submitted it. */
struct proposal_batch {
	struct list proposals; /* in the order of the entry's operations */
	uint32_t count;
	uint64_t seq;
	struct list node;
};

struct apply_opts {
	struct store *store;
	const char *store_path;   /* of its directory */
	unsigned commit_delay_us; /* see apply_want_soon */
	/* Called on the apply thread. on_results takes ownership of b. */
	void (*on_results)(struct proposal_batch *b, void *arg);
	void (*on_visible)(void *arg);
	void *arg;
	struct reserve *reserve; /* released when the disk is full */
};

/* Start the apply thread at the store's applied index. */
int apply_new(const struct apply_opts *opts, struct apply **out);
/* Execute the queued entries, commit, sync, join the thread and free a. */
void apply_stop(struct apply *a);
/* Register the flow control callback: fn(arg) runs on the apply thread whenever
 * the queue falls below low bytes after having reached high bytes. */
void apply_on_drained(struct apply *a, uint64_t high, uint64_t low,
    void (*fn)(void *arg), void *arg);
/* Also run that callback once, after the next entry. Any thread. */
void apply_notify_next(struct apply *a);
/* Register the receiver of deferred proposals (fsm/effect.h), before the first
 * apply_push. fn runs on the apply thread and takes ownership of p, whose op is
 * restored. Without it, they are delivered with the result TALLY_EBUSY. */
void apply_on_deferred(
    struct apply *a, void (*fn)(struct proposal *p, void *arg), void *arg);

/* Queue a committed entry; term is the current term. Raft thread only. Copies
 * data and takes ownership of batch, which is NULL for another node's entry. If
 * a snapshot already covers the entry, the batch fails with TALLY_EUNKNOWN. */
void apply_push(struct apply *a, uint64_t index, uint64_t term,
    struct tally_bytes data, struct proposal_batch *batch);
/* Run fn(arg) on the apply thread once index is visible. Raft thread only. */
void apply_mark(
    struct apply *a, uint64_t index, void (*fn)(void *arg), void *arg);
/* Make the store durable up to index. Raft thread only. Fails with TALLY_EFULL,
 * or with TALLY_EAGAIN after timeout_ms; the flush then continues and satisfies
 * a later call. */
int apply_flush(
    struct apply *a, uint64_t index, unsigned timeout_ms) TALLY_MUST_CHECK;
/* Install the staged snapshot (see store_swap) if it is newer than the store,
 * and drop the queued entries that it covers. Any thread. A snapshot that lacks
 * executed entries restarts the process with RESTART_CONFLICT instead.
 * cb runs on the apply thread with the resulting applied index, or within
 * apply_stop with TALLY_EAGAIN. */
typedef void (*apply_swap_fn)(int err, uint64_t index, void *arg);
void apply_swap(struct apply *a, apply_swap_fn cb, void *arg);
/* Run fn on the apply thread, between transactions, and return its result. fn
 * may write the store but must preserve the replicated state; entries wait
 * meanwhile. Its TALLY_EIO is fatal. Fails with TALLY_EFULL while committed
 * entries wait for disk space. Blocks, and must return before apply_stop. */
int apply_call(struct apply *a, int (*fn)(struct store *store, void *arg),
    void *arg) TALLY_MUST_CHECK;
/* Like apply_call, but return at once, and let fn wait until the open group is
 * committed for another reason. Replaces a call that has not begun. Errors
 * other than TALLY_EIO are ignored. arg must be valid until apply_stop. */
void apply_call_later(
    struct apply *a, int (*fn)(struct store *store, void *arg), void *arg);

/* Copy up to max recent state hashes to out, oldest first, and return their
 * number. They are taken at multiples of APPLY_HASH_EVERY and at the last
 * visible command entry. Any thread. */
struct apply_hash {
	uint64_t index;
	struct state_hash hash;
};
size_t apply_hashes(struct apply *a, struct apply_hash *out, size_t max);
/* Return the position of the last executed command entry. Any thread. */
struct log_position apply_position(struct apply *a);
/* Compare the executed entries with at. Any thread. */
enum lineage_relation apply_relate(struct apply *a, struct log_position at);
/* Return true while an entry is executed that may take seconds, such as a large
 * revert. Any thread. */
bool apply_is_in_large_entry(struct apply *a);
/* Request a prompt commit for a reader that waits for index. Any thread. */
void apply_want(struct apply *a, uint64_t index);
/* Request a commit of what has been executed, commit_delay_us after the last
 * one. For streams, which may need one after every entry. Any thread. */
void apply_want_soon(struct apply *a);
/* While has_waiters, commit that soon whenever a waiting lock is granted or a
 * session ends. Any thread. */
void apply_want_locks(struct apply *a, bool has_waiters);
/* Borrow the open write transaction for a short read, which need not wait for a
 * commit and its sync. The apply thread pauses until apply_return, and pointers
 * into the store are valid until then. Returns NULL if the thread is busy, has
 * no transaction, or has not executed index and revision; on_visible then
 * announces the next opportunity. API thread only. */
struct store_txn *apply_borrow(
    struct apply *a, uint64_t index, uint64_t revision);
void apply_return(struct apply *a);
/* With true, make a busy thread pause after its current entry, so that
 * apply_borrow succeeds. The pause ends with a call with false, or after a few
 * milliseconds. API thread only. */
void apply_want_loan(struct apply *a, bool is_wanted);
/* Return the buffer of executed changes that may not be visible yet. While it
 * is enabled, on_visible also announces additions to it. API thread only. */
struct change_buffer *apply_recent(struct apply *a);

/* Current statistics. Any thread. The sizes and counts belong to one moment,
 * and are at least as new as the indexes. */
struct apply_view {
	uint64_t executed_index;
	uint64_t visible_index;
	uint64_t visible_revision;
	uint64_t store_bytes;          /* of keys and records */
	uint64_t executed_store_bytes; /* the same, including the open group */
	/* Running totals of store_dirty_bytes, with and without that group. */
	uint64_t written_bytes;
	uint64_t committed_bytes;
	uint64_t live_bytes;     /* pages that hold data */
	uint64_t reusable_bytes; /* free pages that occupy the disk */
	uint64_t entries;
	uint64_t cache_bytes;
	int64_t next_expiry_ms; /* 0 = nothing expires */
	uint64_t lock_events;   /* fsm_lock_events at the last commit */
	uint64_t sessions;      /* lock sessions */
	bool stalled;           /* a commit is waiting for disk space */
};
struct apply_view apply_view(struct apply *a);
/* Return the history's state at the last commit. Any thread. */
struct history_state apply_history(struct apply *a);
/* Likewise, but with the executed entries that are not visible yet. */
struct history_state apply_executed_history(struct apply *a);
uint64_t apply_executed(struct apply *a);
uint64_t apply_executed_revision(struct apply *a);
/* Return the log format as of the last executed entry. Any thread. */
uint32_t apply_log_format(struct apply *a);
/* Likewise for the number of voters that the cluster should have, or 0. */
unsigned apply_expected_voters(struct apply *a);
/* Report whether an entry has stored the log format. Any thread. */
bool apply_has_log_format(struct apply *a);
/* Return an upper bound on the last log index that modified key (see entry_key)
 * or its descendants. A snapshot at or after that index is current for key. Any
 * thread. */
uint64_t apply_touched(struct apply *a, struct tally_bytes key);
/* Return the last log index that may have ended the authorization of requests.
 * It is updated before that entry counts as executed. Any thread. */
uint64_t apply_access_index(struct apply *a);
/* Return the last log index that is in effect for new requests. Reads reach
 * executed entries by a loan or a commit, so this is the executed index, unless
 * a change of access rights awaits its commit or the disk is full.
 * Any thread. */
uint64_t apply_effective(struct apply *a);
uint64_t apply_visible(struct apply *a);
uint64_t apply_visible_revision(struct apply *a);
uint64_t apply_queue_bytes(struct apply *a);
bool apply_stalled(struct apply *a);

#endif
