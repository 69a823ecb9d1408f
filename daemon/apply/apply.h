/* SPDX-License-Identifier: Apache-2.0
 *
 * The F thread: the one writer of the store. Executes committed log entries in
 * order, groups many of them into one store transaction, and answers each
 * operation as soon as it is executed: it is durable on a majority by then, in
 * the raft log. Readers see it when its group is committed (`visible`).
 *
 *	R --apply_push--> F --on_results--> H
 *	H --apply_want--> F --on_visible--> H
 *
 * A group that cannot be committed because the disk is full is kept and
 * executed again when there is space: the state machine is a function, so it
 * gives the results that were already answered. Any other failure of the store
 * ends the process.
 */
#ifndef TALLY_DAEMON_APPLY_APPLY_H
#define TALLY_DAEMON_APPLY_APPLY_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"
#include "base/list.h"
#include "store/store.h"
#include "wire/cmd.h"

enum {
	APPLY_HASH_EVERY = 256, /* entries between remembered state hashes */
	APPLY_HASHES = 8,       /* that are remembered, with the last one */
};

struct apply;
struct change_buffer;
struct reserve;

/* An operation on its way: made by H, filled by F, given back to H. */
struct proposal {
	struct list node;
	struct tally_buf op;      /* encoded; freed when it has been packed */
	int err;                  /* not 0: was not executed, or unknown */
	struct cmd_result result; /* valid if err is 0 */
	int64_t since_ms;         /* monotonic, when it was queued */
	bool grows;               /* refused while the disk is full */
	bool direct;              /* on_done runs on F, R or P, not on H */
	void (*on_done)(struct proposal *p); /* on H, or see direct; frees p */
	void *arg;
};

/* What one log entry was made of, for the node that proposed it. */
struct proposal_batch {
	struct list proposals; /* in the order of the entry's operations */
	uint32_t count;
	uint64_t seq;
	struct list node;
};

struct apply_opts {
	struct store *store;
	const char *store_path;   /* for messages */
	unsigned commit_delay_us; /* between commits while somebody reads */
	/* Called on the F thread. on_results takes the batch. */
	void (*on_results)(struct proposal_batch *b, void *arg);
	void (*on_visible)(void *arg);
	void *arg;
	struct reserve *reserve; /* given up when a commit met a full disk */
};

/* Reads what is in the store and starts the thread. */
int apply_new(const struct apply_opts *opts, struct apply **out);
/* Execute what is queued, commit, sync, end the thread, free. */
void apply_stop(struct apply *a);
/* Once: fn(arg) is called on F when less than low bytes wait after it was high
 * bytes or more, so that who stopped pushing there can go on. */
void apply_on_drained(struct apply *a, uint64_t high, uint64_t low,
    void (*fn)(void *arg), void *arg);

/* R: a committed entry, and the term in which it was handed over. Copies data;
 * takes batch (NULL: somebody else's). One that the store has by now is not
 * executed, its batch ends with TALLY_EUNKNOWN. */
void apply_push(struct apply *a, uint64_t index, uint64_t term,
    struct tally_bytes data, struct proposal_batch *batch);
/* R: run fn(arg) on the F thread when everything up to index is visible. */
void apply_mark(
    struct apply *a, uint64_t index, void (*fn)(void *arg), void *arg);
/* R: commit and sync everything up to index, waiting for at most timeout_ms.
 * TALLY_EFULL if the disk is full, TALLY_EAGAIN if it takes longer: it goes on,
 * and who asks for the same index later need not wait again. */
int apply_flush(
    struct apply *a, uint64_t index, unsigned timeout_ms) TALLY_MUST_CHECK;
/* Any thread: on F, go on with the copy of a leader's store that lies ready
 * (store_swap), if it is newer. Entries that it covers are dropped, queued ones
 * behind it executed on top. Then cb(err, index, arg) on F: what the store has
 * executed now; err is not 0 if the copy was refused, or (TALLY_EAGAIN, on the
 * thread that stops) if the end came before. */
typedef void (*apply_swap_fn)(int err, uint64_t index, void *arg);
void apply_swap(struct apply *a, apply_swap_fn cb, void *arg);
/* Any thread: state hashes after the entries whose index is a multiple of
 * APPLY_HASH_EVERY, and after the newest visible one, newest last. Entries that
 * are raft's own have none. Returns how many of at most max. */
struct apply_hash {
	uint64_t index;
	struct state_hash hash;
};
size_t apply_hashes(struct apply *a, struct apply_hash *out, size_t max);
/* Any thread: commit soon, somebody waits to read index. */
void apply_want(struct apply *a, uint64_t index);
/* H: somebody watches: commit as if there were readers all the time. */
void apply_set_watched(struct apply *a, bool watched);
/* H: what was executed last, for those who want to hear of it before it is
 * visible. When they do, on_visible is called for that, too. */
struct change_buffer *apply_recent(struct apply *a);
/* H: somebody reads, others may follow, so commits come every commit_delay_us
 * for a while. Returns the index that should be visible for it even if any
 * state would do: commits are rare while nobody reads. */
uint64_t apply_read(struct apply *a);

/* Any thread; each is a moment's view. */
struct apply_view {
	uint64_t executed_index;
	uint64_t visible_index;
	uint64_t visible_revision;
	uint64_t store_bytes;    /* of keys and records */
	uint64_t live_bytes;     /* of the store's file, in use */
	uint64_t reusable_bytes; /* the rest of it, free for records */
	uint64_t entries;
	uint64_t cache_bytes;
	int64_t next_expiry_ms; /* 0 = nothing expires */
	uint64_t queue_bytes;
	uint64_t lock_events; /* fsm_lock_events, of what is visible */
	uint64_t sessions;    /* that hold locks, or may */
	bool stalled;         /* the disk is full, a group waits */
};
void apply_view(struct apply *a, struct apply_view *out);
uint64_t apply_executed(struct apply *a);
uint64_t apply_executed_revision(struct apply *a);
/* Up to which index the entry of this key (entry_key), or what exists below it,
 * may have changed, of all that is executed: what a snapshot of that index or a
 * later one shows of it is still true. */
uint64_t apply_touched(struct apply *a, struct tally_bytes key);
/* Likewise up to which revision. */
uint64_t apply_changed(struct apply *a, struct tally_bytes key);
uint64_t apply_visible(struct apply *a);
uint64_t apply_visible_revision(struct apply *a);
uint64_t apply_queue_bytes(struct apply *a);
bool apply_stalled(struct apply *a);

#endif
