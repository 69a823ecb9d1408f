// SPDX-License-Identifier: Apache-2.0
/* libraft's state machine interface: committed entries and snapshots.
 *
 * Committed entries go to the apply thread, in order. n->applied is the last
 * index that the store has or will have. libraft's own position is lower after
 * a restart, which replays the log from its snapshot, and after a snapshot
 * transfer. Entries up to n->applied are skipped, so each is executed once.
 *
 * A Raft snapshot is only a descriptor with an index; the store is its data,
 * and daemon/snapshot transfers that. Invariant: the store is durable at least
 * up to the index of this node's snapshot, because the log before it is
 * discarded. on_snapshot waits for a sync first, and node_can_accept withholds
 * the leader's snapshot until the store has been fetched. on_restore thus has
 * nothing to load, and only checks.
 *
 * A snapshot is due by the number or size of the entries, or on request
 * (truncate.c). It is postponed while the log is pinned for a node that is
 * fetching the store (node_pin), and after a sync that took too long: this
 * thread sends no heartbeat while it waits. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/restart.h"

enum {
	NODE_TRAILING_BYTES = 4 << 20, /* log retained before a snapshot */
	NODE_LOG_LOW_BYTES = 1 << 20,
	NODE_FLUSH_MS = 50,        /* initial wait for the apply thread */
	NODE_FLUSH_MAX_MS = 1000,  /* longest regular wait */
	NODE_FLUSH_REST = 10,      /* pause after a timeout, as a multiple */
	NODE_FLUSH_LONG_MS = 4000, /* last resort; below NODE_WAIT_MS */
	NODE_FLUSH_LONG_GAP_MS = 60000,
	NODE_LOG_FAR = 4, /* multiple of the log limit that forces a flush */
	NODE_APPLY_QUEUE_BYTES = 64
				 << 20, /* apply backlog that refuses entries */
};

static int on_apply(
    struct raft_fsm *fsm, const struct raft_buffer *buf, void **result)
{
	struct node *n = fsm->data;
	uint64_t index = raft_last_applied(&n->raft) + 1;
	struct proposal_batch *b = NULL;
	struct cmd_entry e;
	int err;

	*result = NULL;
	if (index <= n->applied)
		return 0; /* already in the store */
	err = cmd_entry_decode(tally_bytes(buf->base, buf->len), &e);
	if (err)
		tally_die("cannot decode a log entry", n->opts.raft_dir, err);
	tally_assert(index <= raft_commit_index(&n->raft));
	if (e.origin == n->opts.id)
		b = node_take_batch(n, index, e.seq);
	n->applied = index;
	apply_push(n->opts.apply, index, raft_current_term(&n->raft),
	    tally_bytes(buf->base, buf->len), b);
	node_mark_commit(n, lineage_position(index, e.seq));
	return 0;
}

static void on_skipped(void *arg)
{
	(void)arg;
}

/* Barriers and configurations bypass on_apply, but readers may wait for their
 * indexes. */
void node_skip_applied(struct node *n)
{
	uint64_t index = raft_last_applied(&n->raft);

	if (index <= n->applied)
		return;
	n->applied = index;
	apply_mark(n->opts.apply, index, on_skipped, NULL);
}

/* --- snapshots */

/* However small min_free_bytes is, the log must be compacted while its next
 * segments still fit. */
static bool node_is_disk_low(const struct node *n)
{
	return atomic_load(&n->disk_free) <
	       n->opts.min_free_bytes + DISK_SPACE_LOG_BYTES;
}

/* Report whether the log holds space that admission counts as available. */
static bool node_is_log_oversized(const struct node *n)
{
	return node_is_disk_low(n) && n->log_disk_bytes > DISK_SPACE_LOG_BYTES;
}

/* Return how many entries up to index an oversized log retains: those that
 * followers lack, unless that endangers the next segment. */
static uint64_t node_trailing_max(struct node *n, uint64_t index)
{
	if (atomic_load(&n->disk_free) < DISK_SPACE_SEGMENT_BYTES)
		return 1;
	return index - node_lowest_match(n, index) + 1;
}

/* Set how many entries up to index remain after its snapshot. */
static void node_set_trailing(struct node *n, uint64_t index)
{
	uint64_t mean =
	    n->adapter.append_entries
		? n->adapter.append_bytes / n->adapter.append_entries + 1
		: 1;
	uint64_t keep = NODE_TRAILING_BYTES / mean;

	/* Retained entries spare a follower that lags a little the transfer of
	 * the whole store. libraft holds them in memory,
	 * so limit their size. */
	if (keep > n->opts.snapshot_entries)
		keep = n->opts.snapshot_entries;
	if (n->truncation)
		keep = index - MIN(index, n->truncation->retain_after);
	keep = MAX(keep,
	    n->truncation ? node_retain_min(n, index) : NODE_TRAILING_MIN);
	if (node_is_log_oversized(n))
		keep = MIN(keep, node_trailing_max(n, index));
	/* raft_uv takes 0 for a snapshot that replaces the whole log. */
	tally_assert(keep > 0);
	raft_set_snapshot_trailing(
	    &n->raft, (unsigned)MIN(keep, (uint64_t)INT_MAX));
}

/* Return the log size in bytes that triggers a snapshot; smaller on a full
 * disk. */
static uint64_t node_log_max(const struct node *n)
{
	return node_is_disk_low(n) &&
		       n->opts.snapshot_log_bytes > NODE_LOG_LOW_BYTES
		   ? NODE_LOG_LOW_BYTES
		   : n->opts.snapshot_log_bytes;
}

static bool node_is_pinned(const struct node *n)
{
	return atomic_load(&n->pinned_until_ms) > tally_clock_mono_ms();
}

/* Return the log size in bytes at which a pin breaks; see node_pin. */
static uint64_t node_pinned_log_max(const struct node *n)
{
	uint64_t max = NODE_PINNED_LOG_FACTOR * node_log_max(n);

	if (node_is_disk_low(n))
		return max;
	for (unsigned i = 0;
	     i < n->pins_broken && max < n->opts.pinned_log_bytes; i++)
		max *= 2;
	return max < n->opts.pinned_log_bytes ? max : n->opts.pinned_log_bytes;
}

static bool node_may_snapshot(const struct node *n)
{
	bool is_forced =
	    n->truncation && n->truncation->retain_after == NODE_RETAIN_NONE;

	if (!is_forced && node_is_pinned(n) &&
	    n->adapter.append_bytes <= node_pinned_log_max(n))
		return false;
	return workarounds_may_snapshot(&n->adapter) &&
	       tally_clock_mono_ms() >= n->snapshot_not_before_ms;
}

/* Extend the pin while a follower is still catching up. */
static void node_check_pin(struct node *n)
{
	bool is_pinned = node_is_pinned(n);

	if (is_pinned && node_is_followed(n))
		node_pin(n, NODE_PIN_MORE_MS);
	if (!is_pinned)
		n->pins_broken = 0;
	metrics_set(METRIC_RAFT_PINNED_LOG_LIMIT,
	    is_pinned ? node_pinned_log_max(n) : 0);
}

/* Record that a snapshot was taken despite the pin. */
static void node_break_pin(struct node *n)
{
	uint64_t max = node_pinned_log_max(n);
	bool is_last = max >= n->opts.pinned_log_bytes;

	n->pins_broken++;
	metrics_add(METRIC_RAFT_PINS_BROKEN, 1);
	tally_log(is_last ? TALLY_LOG_WARN : TALLY_LOG_INFO,
	    is_last
		? "log compacted during a snapshot transfer; "
		  "if transfers keep restarting, raise raft.pinned_log_bytes"
		: "log compacted during a snapshot transfer; doubling the log limit for the next attempt",
	    F_U64("bytes", n->adapter.append_bytes), F_U64("limit", max),
	    F_END);
}

/* Above the threshold libraft tries a snapshot after every step. Allow one
 * attempt per tick. */
void node_plan_snapshot(struct node *n)
{
	unsigned threshold = n->opts.snapshot_entries;

	node_check_pin(n);
	if (n->adapter.append_bytes > node_log_max(n) || n->truncation ||
	    node_is_log_oversized(n))
		threshold = 1;
	if (!node_may_snapshot(n))
		threshold = UINT_MAX;
	raft_set_snapshot_threshold(&n->raft, threshold);
}

static bool node_is_log_far(const struct node *n)
{
	return n->adapter.append_bytes > NODE_LOG_FAR * node_log_max(n) ||
	       n->adapter.append_entries >
		   (uint64_t)NODE_LOG_FAR * n->opts.snapshot_entries;
}

/* When the disk is too slow for regular flushes, block the Raft thread for
 * longer. Losing leadership is better than unbounded log growth. */
static bool node_may_flush_long(struct node *n)
{
	int64_t now = tally_clock_mono_ms();

	if (now < n->long_flush_at_ms || !node_is_log_far(n))
		return false;
	n->long_flush_at_ms = now + NODE_FLUSH_LONG_GAP_MS;
	tally_log(TALLY_LOG_WARN,
	    "the disk is too slow for snapshots and the log is growing; pausing Raft to take one",
	    F_STR("file", n->opts.data_dir),
	    F_U64("bytes", n->adapter.append_bytes),
	    F_U64("entries", n->adapter.append_entries), F_END);
	return true;
}

/* Return how many milliseconds this thread can block without causing an
 * election. */
static unsigned node_flush_max(const struct node *n)
{
	unsigned ms = n->opts.election_timeout_ms / 2;

	ms = ms < NODE_FLUSH_MAX_MS ? ms : NODE_FLUSH_MAX_MS;
	return ms > NODE_FLUSH_MS ? ms : NODE_FLUSH_MS;
}

/* Wait until the store is durable up to index. Each timeout doubles the next
 * wait. */
static int node_flush(struct node *n, uint64_t index)
{
	unsigned max = node_flush_max(n);
	unsigned ms = n->flush_late_ms ? 2 * n->flush_late_ms : NODE_FLUSH_MS;
	bool is_long = n->flush_late_ms == max && node_may_flush_long(n);
	int err;

	ms = ms < max ? ms : max;
	err = apply_flush(
	    n->opts.apply, index, is_long ? NODE_FLUSH_LONG_MS : ms);
	n->flush_late_ms = err == TALLY_EAGAIN ? ms : 0;
	if (err)
		n->snapshot_not_before_ms =
		    tally_clock_mono_ms() + NODE_FLUSH_REST * (int64_t)ms;
	return err;
}

/* Make the store durable before libraft discards the log, and return a
 * descriptor. */
static int on_snapshot(
    struct raft_fsm *fsm, struct raft_buffer **bufs, unsigned *n_bufs)
{
	struct node *n = fsm->data;
	uint64_t index = raft_last_applied(&n->raft);
	uint8_t *d;

	/* After a refusal, try again on the next tick, not after each step. */
	raft_set_snapshot_threshold(&n->raft, UINT_MAX);
	if (!node_may_snapshot(n))
		return RAFT_BUSY;
	if (node_flush(n, index))
		return RAFT_BUSY;
	/* The flush has advanced the store past any final barriers. */
	n->applied = MAX(n->applied, index);
	if (node_is_pinned(n) && !n->truncation)
		node_break_pin(n);
	*bufs = raft_malloc(sizeof(**bufs));
	d = raft_malloc(RAFTDIR_DESC_LEN);
	tally_assert(*bufs && d && "out of memory");
	memset(d, 0, RAFTDIR_DESC_LEN);
	put_le32(d, RAFTDIR_DESC_MAGIC);
	put_le32(d + 4, 1);
	put_le64(d + 8, index);
	put_le64(d + 16, n->opts.id);
	memcpy(d + 24, n->opts.cluster_id, STORE_CLUSTER_ID_LEN);
	(*bufs)[0] = (struct raft_buffer){d, RAFTDIR_DESC_LEN};
	*n_bufs = 1;
	node_set_trailing(n, index);
	raft_set_snapshot_threshold(&n->raft, n->opts.snapshot_entries);
	n->adapter.append_bytes = n->adapter.append_entries = 0;
	metrics_add(METRIC_RAFT_SNAPSHOTS, 1);
	return 0;
}

/* libraft crashes if the snapshot is missing, and a corrupt descriptor would
 * make its healthy receiver start a repair. */
static void on_snapshot_get(void *arg)
{
	const struct node *n = arg;
	struct raftdir_snapshot s;

	if (raftdir_read_snapshot(n->opts.raft_dir, &s) == 0 &&
	    !raftdir_snapshot_matches(&s, n->opts.cluster_id))
		restart_now(
		    RESTART_SUSPECT, "the Raft snapshot is corrupt or missing");
}

static int on_restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
	struct node *n = fsm->data;
	const uint8_t *d = buf->base;

	if (buf->len != RAFTDIR_DESC_LEN || get_le32(d) != RAFTDIR_DESC_MAGIC ||
	    memcmp(d + 24, n->opts.cluster_id, STORE_CLUSTER_ID_LEN) != 0 ||
	    get_le64(d + 8) > n->applied)
		restart_now(RESTART_INVALID,
		    "the Raft snapshot does not belong to the store");
	n->adapter.append_bytes = n->adapter.append_entries = 0;
	raft_free(buf->base);
	return 0;
}

/* --- snapshot transfer */

/* An empty store cannot be built from the log alone, because a restored cluster
 * has state that predates its first entry. libraft also must not install a
 * descriptor that is ahead of the store. Drop such messages until a snapshot
 * has been fetched, and drop entries while the apply queue is full. The leader
 * resends them. */
bool node_can_accept(uint64_t from_id, uint64_t need, void *arg)
{
	struct node *n = arg;

	if (n->applied >= need || !n->opts.on_need_snapshot)
		return apply_queue_bytes(n->opts.apply) <
		       NODE_APPLY_QUEUE_BYTES;
	n->opts.on_need_snapshot(from_id, need, n->opts.peer_arg);
	return false;
}

struct node_applied_task {
	struct node_task task;
	uint64_t index;
};

static void node_run_applied(struct node *n, struct node_task *t)
{
	struct node_applied_task *a =
	    list_of(&t->node, struct node_applied_task, task.node);

	if (a->index > n->applied)
		n->applied = a->index;
	free(a);
}

void node_set_applied(struct node *n, uint64_t index)
{
	struct node_applied_task *a = tally_new(struct node_applied_task);

	a->task.run = node_run_applied;
	a->index = index;
	node_post(n, &a->task);
}

void node_pin(struct node *n, unsigned ms)
{
	int64_t until = tally_clock_mono_ms() + ms;
	int64_t now = atomic_load(&n->pinned_until_ms);

	while (now < until &&
	       !atomic_compare_exchange_weak(&n->pinned_until_ms, &now, until))
		;
}

void node_fsm_init(struct node *n)
{
	n->applied = n->opts.applied_index;
	n->adapter.on_snapshot_get = on_snapshot_get;
	n->fsm = (struct raft_fsm){.version = 2,
	    .data = n,
	    .apply = on_apply,
	    .snapshot = on_snapshot,
	    .restore = on_restore};
}
