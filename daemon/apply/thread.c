// SPDX-License-Identifier: Apache-2.0
/* The apply thread: execution, group commit, jobs and snapshot installation.
 *
 * A committed log entry is already durable, so its results are delivered as
 * soon as it is *executed*. A commit of the store costs a sync and matters only
 * to readers, so many entries share one, and become *visible* together. Until
 * then they are the *group*, which is in one of these states:
 *
 *            an entry, mark or flush           TALLY_EFULL
 *    NONE <--------------------------> OPEN --------------> LOST
 *           a commit, or a snapshot      ^                  |  ^
 *                                        |                  v  | TALLY_EFULL
 *                                        +--------------- REDOING
 *
 * While the thread waits, the API thread may read the open transaction. The
 * *loan* says which of them may use it:
 *
 *            waits              borrow           wakes
 *   WORKING <-----> AVAILABLE <--------> LENT ---------> RECALLED
 *      ^     wakes              return                      |
 *      +----------------------------------------------------+ return
 *
 * Invariants:
 *
 * 1. Entries take effect once, in the order of the log. last_index never
 *    decreases, an entry at or below it is dropped, and a snapshot is installed
 *    only if it lies beyond. The index is committed with the records, so after
 *    a crash the log is replayed from exactly that point.
 * 2. A delivered result is never revoked. The group retains its entries until
 *    they are committed or a snapshot covers them, and the state machine is
 *    deterministic, so executing them again has the same effects. A redo
 *    therefore delivers and publishes nothing.
 * 3. No entry is skipped or refused for a local reason, since this node would
 *    diverge. A full disk delays it, and any other error ends the process.
 * 4. visible_index <= executed_index <= last_index, and a thread that reads one
 *    of them finds everything that describes its entry, because the index is
 *    stored last.
 * 5. A borrower sees all executed entries, and no part of another one. The
 *    thread never waits within an entry or in REDOING, and LOST has no
 *    transaction to lend.
 * 6. Jobs and revision jumps run in NONE, because LMDB has a single writer.
 */
#include <config.h>

#include "daemon/apply/apply_priv.h"

#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/log.h"
#include "base/log_output.h"
#include "base/thread.h"
#include "daemon/apply/change_buffer.h"
#include "daemon/apply/failure.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/disk_watch.h"
#include "daemon/util/reserve.h"
#include "daemon/util/restart.h"
#include "fsm/fsm.h"
#include "fsm/query.h"
#include "fsm/history/history.h"

enum {
	APPLY_FEW_TENANTS = 16,
	APPLY_STALL_MS = 100, /* retry interval on a full disk */
	/* The age of a group bounds the replay after a crash, and the delay of
	 * statistics and of the archive, whose lag must stay below five
	 * seconds. It must also be well below the chunk tracker's CURRENT_MS
	 * and the archive's WATCH_MS. */
	APPLY_AGE_MS = 3000,
	/* The leader times a lease from the first snapshot that shows it. */
	APPLY_LEASE_AGE_MS = 500,
	APPLY_OFFER_MS = 10,  /* the longest pause for apply_want_loan */
	APPLY_QUIET_MS = 100, /* without a change; the writers have paused */
	/* Scattered writes modify a page each, however small they are. A group
	 * is committed when those pages may have reached this size. */
	APPLY_PAGES_BYTES = 192 << 20,
	APPLY_PAGE_BYTES = 4096,
	/* The pages that a group frees are reusable only two commits later, so
	 * even deletes, which the history copies, need space for a few groups.
	 * A group may modify this fraction of the disk's free bytes. */
	APPLY_DISK_DIVISOR = 8,
	APPLY_BYTES_MIN = 256 << 10,
	/* An entry with a larger budget begins a new group. */
	APPLY_LARGE_BYTES = 32 << 20,
};

/* End the process (invariant 3). The next one replays the log, after it has
 * verified the files if they are suspect. */
[[noreturn]] static void apply_die(struct apply *a, int err)
{
	if (err == TALLY_ECORRUPT)
		restart_now(
		    RESTART_SUSPECT, "a committed write cannot be applied");
	tally_die("store failed; exiting to protect the data",
	    a->opts.store_path, err);
}

/* --- the states of the group */

static void group_move(struct apply_group *g, enum group_state to)
{
	static const unsigned allowed[] = {
	    [GROUP_NONE] = 1 << GROUP_OPEN,
	    [GROUP_OPEN] = 1 << GROUP_NONE | 1 << GROUP_LOST,
	    [GROUP_LOST] = 1 << GROUP_REDOING,
	    [GROUP_REDOING] = 1 << GROUP_OPEN | 1 << GROUP_LOST,
	};

	tally_assert(allowed[g->state] & 1U << to);
	tally_assert((to == GROUP_OPEN || to == GROUP_REDOING) == !!g->txn);
	tally_assert(to != GROUP_NONE || list_empty(&g->entries));
	g->state = to;
}

/* Begin the group's transaction, and enter the state to. */
static void apply_begin(struct apply *a, enum group_state to)
{
	const int err = store_begin_write(a->opts.store, &a->group.txn);
	const uint64_t share =
	    tally_file_free_bytes(a->opts.store_path) / APPLY_DISK_DIVISOR;

	if (err)
		apply_die(a, err);
	a->group.bytes_max =
	    MIN(MAX(share, APPLY_BYTES_MIN), STORE_TXN_SOFT_MAX);
	a->group.since_ns = a->group.changed_ns = tally_clock_mono_ns();
	a->group.keys = 0;
	a->group.has_auth = false;
	a->group.lease_starts = fsm_lease_starts(a->fsm);
	group_move(&a->group, to);
}

/* Open a group, unless one is open. */
static void apply_open(struct apply *a)
{
	if (a->group.state != GROUP_OPEN)
		apply_begin(a, GROUP_OPEN);
}

/* Give up the transaction after TALLY_EFULL. LMDB cannot continue it. */
static void group_lose(struct apply_group *g)
{
	store_abort(g->txn);
	g->txn = NULL;
	group_move(g, GROUP_LOST);
}

/* --- execution */

/* The progress through the batch of the running entry. */
struct batch_cursor {
	const struct fsm *fsm;
	struct list *next; /* proposal; NULL without a batch */
	int64_t since_ns;  /* when its execution began */
	uint64_t written;  /* fsm_written_bytes at that time */
};

/* Return the cost of the command that has just ended. Its bytes are committed
 * later, together with those of others, so their time can only be estimated. */
static int64_t take_cost_ns(struct batch_cursor *at)
{
	enum { NS_PER_BYTE = 4 };
	const int64_t now_ns = tally_clock_mono_ns();
	const uint64_t written = fsm_written_bytes(at->fsm);
	const int64_t cost_ns = MAX(now_ns - at->since_ns,
	    (int64_t)(written - at->written) * NS_PER_BYTE);

	at->since_ns = now_ns;
	at->written = written;
	return cost_ns;
}

static void on_result(uint32_t op, struct cmd_result *r, void *arg)
{
	struct batch_cursor *at = arg;
	struct proposal *p;

	(void)op;
	if (!at->next) { /* proposed by another node, or delivered before */
		cmd_result_fini(r);
		return;
	}
	p = list_of(at->next, struct proposal, node);
	p->cost_ns += take_cost_ns(at);
	p->err = 0;
	cmd_result_fini(&p->result); /* from an attempt that met a full disk */
	p->result = *r;
	at->next = at->next->next;
}

/* Record what the running entry modifies, for the read barrier. */
static void on_touch(struct tally_bytes key, void *arg)
{
	struct apply *a = arg;

	if (key.p[0] == FSM_ACCESS_TAG) {
		a->group.has_auth = true;
		/* A redo executes older entries again. */
		if (a->running_index > atomic_load(&a->progress.access_index))
			atomic_store(
			    &a->progress.access_index, a->running_index);
		return;
	}
	a->group.keys += key.p[0] != FSM_MOVED_TAG;
	a->group.has_auth |= key.p[0] == TALLY_SPACE_AUTH;
	modified_index_add(&a->touched, a->running_index, key);
}

static void apply_stamp(struct proposal_batch *b, int64_t start_ns)
{
	const int64_t end_ns = tally_clock_mono_ns();

	list_each(i, &b->proposals)
	{
		struct proposal *p = list_of(i, struct proposal, node);

		p->times.apply_ns = start_ns;
		p->times.applied_ns = end_ns;
	}
}

static int apply_extend_lineage(struct apply *a, const struct apply_entry *e)
{
	struct cmd_entry head = {0};
	int err = cmd_entry_decode(tally_bytes(e->data, e->len), &head);
	const struct log_position at = lineage_position(e->index, head.seq);

	if (!err)
		err = store_lineage_add(a->group.txn, at);
	if (err)
		return err;
	pthread_mutex_lock(&a->view_lock);
	lineage_add(&a->lineage, at);
	pthread_mutex_unlock(&a->view_lock);
	return 0;
}

/* Remove the deferred proposals from e's batch, and pass them on. */
static void apply_defer(struct apply *a, struct apply_entry *e)
{
	const uint8_t *op = e->data + CMD_ENTRY_HEAD_LEN;

	list_each_safe(i, next, &e->batch->proposals)
	{
		struct proposal *p = list_of(i, struct proposal, node);
		const uint32_t len = get_le32(op);

		if (p->result.err == TALLY_EBUSY && a->on_deferred) {
			list_del(i);
			e->batch->count--;
			tally_buf_put(&p->op, op, len);
			tally_assert(!p->op.err);
			a->on_deferred(p, a->deferred_arg);
		}
		op += len;
	}
}

static void apply_notify(struct apply *a)
{
	void (*fn)(void *arg);
	void *arg;

	pthread_mutex_lock(&a->lock);
	fn = a->on_drained;
	arg = a->drained_arg;
	pthread_mutex_unlock(&a->lock);
	if (fn)
		fn(arg);
}

/* Run the state machine on e in the group's transaction, and store the results
 * in its batch. Returns 0 or TALLY_EFULL. */
static int apply_run(struct apply *a, struct apply_entry *e)
{
	const struct tally_bytes data = tally_bytes(e->data, e->len);
	struct batch_cursor at = {.fsm = a->fsm,
	    .next = e->batch ? e->batch->proposals.next : NULL,
	    .since_ns = tally_clock_mono_ns()};
	struct store_txn *t = a->group.txn;
	int err;

	a->running_index = e->index;
	/* `tally recover` may refuse a command that is reported as failed. That
	 * must not happen to one that has been acknowledged. */
	if (a->group.state != GROUP_REDOING)
		failure_begin(e->index, data);
	err = fsm_apply(a->fsm, t, data, on_result, &at);
	failure_end(err);
	if (!err)
		err = apply_extend_lineage(a, e);
	if (err && err != TALLY_EFULL)
		apply_die(a, err);
	store_state(t)->applied_term = e->term;
	return err;
}

/* Tell the other threads that e, the last entry, has been executed. */
static void apply_announce(struct apply *a, const struct apply_entry *e)
{
	struct store_txn *t = a->group.txn;
	const struct store_state *st = store_state(t);
	struct history_state history;
	/* The commit reads it again, and handles any error. */
	const bool has_history = !history_state_get(t, &history);
	bool has_changes;

	tally_assert(e->index == a->last_index);
	tally_assert(st->applied_index == e->index);
	hash_history_add(&a->hashes, e->index, &st->hash);
	atomic_store(&a->progress.log_format, st->log_format);
	atomic_store(&a->progress.voters, st->voters);
	/* A reader of executed_revision must find its changes in the buffer. */
	has_changes = change_buffer_append(a->recent, t);
	if (st->revision != apply_executed_revision(a))
		a->group.changed_ns = tally_clock_mono_ns();
	atomic_store(&a->progress.executed_revision, st->revision);
	pthread_mutex_lock(&a->view_lock);
	if (has_history)
		a->executed_history = history;
	a->view.executed_store_bytes = st->bytes;
	a->view.written_bytes = a->view.committed_bytes + store_dirty_bytes(t);
	pthread_mutex_unlock(&a->view_lock);
	/* The leader releases reservations by the index, so it comes last. */
	atomic_store(&a->progress.executed_index, a->last_index);
	/* Requests are authorized with snapshots. */
	if (!a->group.has_auth)
		atomic_store(&a->progress.effective_index, a->last_index);
	if (atomic_exchange(&a->backlog.must_notify, false))
		apply_notify(a);
	if (has_changes)
		a->opts.on_visible(a->opts.arg);
}

/* Pass on the results of an entry that this node has proposed. */
static void apply_deliver(
    struct apply *a, struct apply_entry *e, int64_t start_ns)
{
	/* A client that has its result must be able to read its write. */
	tally_assert(apply_executed(a) >= e->index);
	apply_defer(a, e);
	a->group.ops += e->batch->count;
	apply_stamp(e->batch, start_ns);
	a->opts.on_results(e->batch, a->opts.arg);
	e->batch = NULL;
}

/* --- waiting, and a full disk */

/* The caller holds a->lock. */
static void apply_finish_job(struct apply *a, struct list *node, int err)
{
	struct apply_job *job = list_of(node, struct apply_job, node);

	tally_assert(!job->is_done);
	job->err = err;
	job->is_done = true;
	pthread_cond_broadcast(&a->flushed);
}

/* Wait for a signal, or until until_ns unless it is 0, and lend the open
 * transaction meanwhile. The caller holds a->lock. */
static void apply_idle(struct apply *a, int64_t until_ns)
{
	tally_assert(a->group.state != GROUP_REDOING);
	apply_move_loan(a, LOAN_AVAILABLE);
	/* A reader that found this thread busy can try again now. */
	if (a->has_refused)
		a->opts.on_visible(a->opts.arg);
	a->has_refused = false;
	if (until_ns)
		(void)tally_cond_wait_until(&a->wake, &a->lock, until_ns);
	else
		pthread_cond_wait(&a->wake, &a->lock);
	/* Loans are short. Recalling this one also prevents the next, so
	 * readers cannot starve the writes. */
	apply_move_loan(a, a->loan == LOAN_LENT ? LOAN_RECALLED : LOAN_WORKING);
	while (a->loan == LOAN_RECALLED)
		pthread_cond_wait(&a->wake, &a->lock);
	tally_assert(a->loan == LOAN_WORKING);
}

/* Pause between two entries for readers that keep finding this thread busy. */
static void apply_offer_loan(struct apply *a)
{
	const int64_t until_ns =
	    tally_clock_mono_ns() + (int64_t)APPLY_OFFER_MS * NS_PER_MS;

	pthread_mutex_lock(&a->lock);
	a->has_refused = true;
	while (
	    atomic_load(&a->is_loan_wanted) && tally_clock_mono_ns() < until_ns)
		apply_idle(a, until_ns);
	atomic_store(&a->is_loan_wanted, false);
	pthread_mutex_unlock(&a->lock);
}

/* Report a full disk, and fail the work that cannot wait for space. A shutdown
 * exits at once, because the next start replays the log. */
static void apply_stall(struct apply *a)
{
	bool is_stopping;

	if (!atomic_exchange(&a->progress.stalled, true)) {
		metrics_add(METRIC_FSM_APPLY_ERRORS, 1);
		tally_log(TALLY_LOG_ERROR,
		    "disk full, committed writes wait for space",
		    F_STR("file", a->opts.store_path), F_END);
	}
	/* The reserve exists for this moment: it may let the group commit. */
	reserve_release(a->opts.reserve);
	pthread_mutex_lock(&a->lock);
	is_stopping = a->stop;
	while (!list_empty(&a->jobs))
		apply_finish_job(a, list_pop(&a->jobs), TALLY_EFULL);
	a->flush_err = TALLY_EFULL;
	a->flush_done = a->flush_requested;
	pthread_cond_broadcast(&a->flushed);
	pthread_mutex_unlock(&a->lock);
	if (is_stopping) {
		tally_log(TALLY_LOG_WARN,
		    "stopped with a full disk; the next start replays the log",
		    F_STR("file", a->opts.store_path), F_END);
		(void)log_output_flush();
		_exit(0);
	}
}

/* Pause before retrying on a full disk. */
static void apply_pause(struct apply *a)
{
	const int64_t until_ns =
	    tally_clock_mono_ns() + (int64_t)APPLY_STALL_MS * NS_PER_MS;

	pthread_mutex_lock(&a->lock);
	while (tally_clock_mono_ns() < until_ns)
		apply_idle(a, until_ns);
	pthread_mutex_unlock(&a->lock);
}

/* Execute the entries of a lost group again, in a new transaction. The group is
 * then open, or lost again. */
static void apply_rebuild(struct apply *a)
{
	struct apply_group *g = &a->group;

	metrics_add(METRIC_FSM_REDO, 1);
	apply_begin(a, GROUP_REDOING);
	list_each(n, &g->entries)
	{
		struct apply_entry *e = list_of(n, struct apply_entry, node);

		tally_assert(e->index <= a->last_index && !e->batch);
		if (apply_run(a, e) == TALLY_EFULL) {
			group_lose(g);
			return;
		}
	}
	/* Invariant 2. This also depends on the file, so it is not asserted. */
	if (!list_empty(&g->entries) &&
	    store_state(g->txn)->revision != apply_executed_revision(a))
		apply_die(a, TALLY_ECORRUPT);
	store_state(g->txn)->applied_index = a->last_index;
	group_move(g, GROUP_OPEN);
}

/* Restore the open transaction after TALLY_EFULL, then pause. This order lets
 * readers borrow the acknowledged writes while the disk is full. */
static void apply_redo(struct apply *a)
{
	group_lose(&a->group);
	while (a->group.state == GROUP_LOST) {
		apply_stall(a);
		apply_rebuild(a);
		apply_pause(a);
	}
}

/* Execute a new entry, however long the disk is full,
 * and add it to the group. */
static void apply_execute(struct apply *a, struct apply_entry *e)
{
	const int64_t start_ns = e->batch ? tally_clock_mono_ns() : 0;

	tally_assert(e->index > a->last_index);
	apply_open(a);
	/* A failed attempt leaves a part of e in the transaction. The redo
	 * removes it, because e is not in the group yet. */
	while (apply_run(a, e) == TALLY_EFULL)
		apply_redo(a);
	list_add_tail(&a->group.entries, &e->node);
	a->last_index = a->last_entry = e->index;
	store_state(a->group.txn)->applied_index = e->index;
	failure_clear(e->index);
	apply_announce(a, e);
	if (e->batch)
		apply_deliver(a, e, start_ns);
}

/* --- committing */

/* Statistics published with each commit. */
struct apply_stats {
	struct store_state st;
	struct lock_counts locks;
	uint64_t live; /* store_live_bytes */
	int64_t next_expiry_ms;
	uint64_t cache_bytes;
	struct history_state history;
};

/* Trimming by size leaves history_state.oldest_ns too low. The exact time costs
 * a lookup per tenant, so with many it is refreshed at most once per second. */
static int apply_read_history(
    struct apply *a, struct store_txn *t, struct history_state *out)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	struct history_window w;
	int64_t oldest_ns;
	int err = history_window(t, 0, &w);

	if (err)
		return err;
	*out = w.state;
	if (out->removed == a->history.removed &&
	    !out->changes == !a->history.changes)
		return 0;
	if (store_state(t)->next_tenant > APPLY_FEW_TENANTS &&
	    now_ms - a->oldest_ms < MS_PER_S)
		return 0;
	a->oldest_ms = now_ms;
	err = history_oldest(t, &oldest_ns);
	if (!err)
		metrics_set(
		    METRIC_HISTORY_OLDEST, (uint64_t)(oldest_ns / NS_PER_S));
	return err;
}

static int apply_read_stats(
    struct apply *a, struct store_txn *t, struct apply_stats *out)
{
	int err;

	*out = (struct apply_stats){0};
	err = fsm_next_expiry(t, &out->next_expiry_ms);
	if (!err)
		err = fsm_cache_bytes(t, &out->cache_bytes);
	if (!err)
		err = apply_read_history(a, t, &out->history);
	out->st = *store_state(t);
	out->live = store_live_bytes(t);
	return err ? err : query_lock_counts(t, &out->locks);
}

static void apply_set_metrics(struct apply *a, const struct apply_stats *n)
{
	const struct store_state *st = &n->st;

	metrics_set(METRIC_CACHE_BYTES, n->cache_bytes);
	metrics_set(METRIC_STORE_ENTRIES, st->entries);
	metrics_set(METRIC_STORE_DATA_BYTES, st->bytes);
	metrics_set(METRIC_STORE_REUSABLE_BYTES, a->view.reusable_bytes);
	metrics_set(METRIC_STORE_REVISION, st->revision);
	metrics_set(METRIC_CHANGES_KEPT, st->change_count);
	metrics_set(METRIC_HISTORY_BYTES, n->history.bytes);
	metrics_set(METRIC_HISTORY_MAX_BYTES, history_max_bytes(&n->history));
	metrics_set(METRIC_HISTORY_CHANGES, n->history.changes);
	metrics_set(METRIC_HISTORY_TRIMMED, n->history.removed);
	metrics_set(METRIC_FSM_APPLIED_INDEX, st->applied_index);
	metrics_set(METRIC_FSM_VISIBLE_INDEX, st->applied_index);
	metrics_set(METRIC_LOCK_SESSIONS, n->locks.sessions);
	metrics_set(METRIC_LOCKS_HELD, n->locks.locks);
	metrics_set(METRIC_LOCK_WAITS, n->locks.waits);
}

/* Tell the other threads about the state that new snapshots see. */
static void apply_publish(struct apply *a, const struct apply_stats *n)
{
	const struct store_state *st = &n->st;
	const uint64_t used = store_used_bytes(a->opts.store);
	struct apply_view *v = &a->view;

	tally_assert(a->group.state == GROUP_NONE);
	pthread_mutex_lock(&a->view_lock);
	v->live_bytes = n->live;
	v->reusable_bytes = used > n->live ? used - n->live : 0;
	v->store_bytes = v->executed_store_bytes = st->bytes;
	v->committed_bytes = v->written_bytes;
	v->entries = st->entries;
	v->next_expiry_ms = n->next_expiry_ms;
	v->cache_bytes = n->cache_bytes;
	v->sessions = n->locks.sessions;
	v->lock_events = fsm_lock_events(a->fsm);
	a->history = a->executed_history = n->history;
	pthread_mutex_unlock(&a->view_lock);
	hash_history_newest(&a->hashes, a->last_entry, &st->hash);
	atomic_store(&a->progress.visible_revision, st->revision);
	atomic_store(&a->progress.visible_index, st->applied_index);
	apply_set_metrics(a, n);
}

static void apply_check_drained(struct apply *a)
{
	if (!a->backlog.was_high || atomic_load(&a->backlog.bytes) >=
					atomic_load(&a->backlog.low_bytes))
		return;
	a->backlog.was_high = false;
	apply_notify(a);
}

static void apply_free_entry(struct apply *a, struct apply_entry *e)
{
	uint64_t waiting = atomic_fetch_sub(&a->backlog.bytes, e->len);

	tally_assert(waiting >= e->len);
	if (waiting >= atomic_load(&a->backlog.high_bytes))
		a->backlog.was_high = true;
	metrics_set(METRIC_FSM_QUEUE_ENTRIES,
	    atomic_fetch_sub(&a->backlog.entries, 1) - 1);
	free(e);
}

/* End the group, whose transaction has ended. The store has its entries now. */
static void apply_close(struct apply *a)
{
	struct apply_group *g = &a->group;

	for (struct list *n = list_pop(&g->entries); n;
	     n = list_pop(&g->entries))
		apply_free_entry(a, list_of(n, struct apply_entry, node));
	g->ops = 0;
	group_move(g, GROUP_NONE);
	apply_check_drained(a);
}

/* Run the job of apply_call_later, if there is one. */
static void apply_run_later(struct apply *a)
{
	struct apply_job job;

	tally_assert(a->group.state == GROUP_NONE);
	pthread_mutex_lock(&a->lock);
	job = a->later;
	a->later.fn = NULL;
	pthread_mutex_unlock(&a->lock);
	if (job.fn && job.fn(a->opts.store, job.arg) == TALLY_EIO)
		apply_die(a, TALLY_EIO);
}

/* Commit the group, if there is one, however long the disk is full. */
static void apply_commit(struct apply *a)
{
	int64_t start = tally_clock_mono_ns();
	struct apply_stats stats;
	int err;

	if (a->group.state == GROUP_NONE)
		return;
	atomic_store(&a->is_awaited, false);
	for (;;) {
		tally_assert(a->group.state == GROUP_OPEN);
		store_state(a->group.txn)->applied_index = a->last_index;
		/* Reading these now saves a transaction after the commit. */
		err = apply_read_stats(a, a->group.txn, &stats);
		if (err)
			apply_die(a, err);
		disk_watch_begin(DISK_OP_STORE);
		err = store_commit(a->group.txn);
		disk_watch_end(DISK_OP_STORE);
		a->group.txn = NULL; /* freed in every case */
		if (err == 0)
			break;
		if (err != TALLY_EFULL)
			apply_die(a, err);
		apply_redo(a);
	}
	if (atomic_exchange(&a->progress.stalled, false))
		tally_log(TALLY_LOG_INFO, "disk has space again",
		    F_STR("file", a->opts.store_path), F_END);
	metrics_add(METRIC_FSM_COMMITS, 1);
	a->commit_ns = tally_clock_mono_ns();
	metrics_observe(METRIC_H_FSM_COMMIT, (uint64_t)(a->commit_ns - start));
	metrics_observe(METRIC_H_FSM_COMMIT_OPS, a->group.ops);
	apply_close(a);
	apply_publish(a, &stats);
	a->opts.on_visible(a->opts.arg);
	apply_run_later(a);
}

/* An installed snapshot covers this entry, so its result is unknown. */
static void apply_drop(struct apply *a, struct apply_entry *e)
{
	if (e->batch) {
		list_each(n, &e->batch->proposals)
		    list_of(n, struct proposal, node)
			->err = TALLY_EUNKNOWN;
		a->opts.on_results(e->batch, a->opts.arg);
	}
	apply_free_entry(a, e);
}

/* --- deciding when to commit
 *
 * A commit rewrites every page that the group has touched, and nothing is
 * executed meanwhile. The group therefore stays open until it is too large or
 * too old, the writers pause, or something needs a snapshot of it. */

/* Return the monotonic time from which the open group is too large or too old,
 * even if more entries wait. */
static int64_t apply_limit_ns(struct apply *a)
{
	const struct apply_group *g = &a->group;
	const bool has_lease = fsm_lease_starts(a->fsm) != g->lease_starts;
	const int64_t age_ms = has_lease ? APPLY_LEASE_AGE_MS : APPLY_AGE_MS;

	if (store_dirty_bytes(g->txn) >= g->bytes_max ||
	    MIN(g->keys * APPLY_PAGE_BYTES, a->view.live_bytes) >=
		APPLY_PAGES_BYTES)
		return g->since_ns;
	return g->since_ns + MAX((int64_t)a->opts.commit_delay_us * NS_PER_US,
				 age_ms * NS_PER_MS);
}

/* Return the monotonic time at which to commit the open group. The caller holds
 * a->lock. */
static int64_t apply_due_ns(struct apply *a)
{
	const int64_t delay_ns = (int64_t)a->opts.commit_delay_us * NS_PER_US;
	const struct apply_group *g = &a->group;

	/* A reader waits, or writers wait for the group's entries
	 * to be freed. */
	if (a->want_index > apply_visible(a) ||
	    apply_queue_bytes(a) >= atomic_load(&a->backlog.high_bytes))
		return g->since_ns;
	/* These can recur with every entry, so their commits are spaced. */
	if (atomic_load(&a->is_awaited) || g->has_auth ||
	    (a->has_lock_waiters &&
		fsm_lock_events(a->fsm) != a->view.lock_events))
		return MIN(apply_limit_ns(a), a->commit_ns + delay_ns);
	return MIN(apply_limit_ns(a),
	    g->changed_ns + MAX(delay_ns, (int64_t)APPLY_QUIET_MS * NS_PER_MS));
}

/* The caller holds a->lock. */
static bool apply_is_due(struct apply *a)
{
	return a->group.state == GROUP_OPEN &&
	       tally_clock_mono_ns() >= apply_due_ns(a);
}

/* --- the kinds of work */

/* Work dequeued for one iteration of the apply thread. */
struct apply_todo {
	struct list entries;
	struct list swaps;
	struct list marks;
	bool has_job;
	bool sync;
	uint64_t flush_index;
	uint64_t flush_requested;
};

/* Return true if a job can run now. The caller holds a->lock. */
static bool apply_has_job(const struct apply *a)
{
	return !list_empty(&a->jobs) ||
	       (a->later.fn && a->group.state == GROUP_NONE);
}

/* a->lock is held. */
static bool apply_has_work(struct apply *a)
{
	if (!list_empty(&a->queue) || a->flush_requested != a->flush_done)
		return true;
	return !list_empty(&a->marks) || !list_empty(&a->swaps) ||
	       apply_has_job(a);
}

/* Wait for work or for the commit to be due, and take the work. All of it is
 * taken under one lock, so todo includes every entry that was pushed before one
 * of its marks or before its flush. */
static void apply_wait(struct apply *a, struct apply_todo *todo)
{
	pthread_mutex_lock(&a->lock);
	while (!apply_has_work(a) && !a->stop && !apply_is_due(a))
		apply_idle(
		    a, a->group.state == GROUP_OPEN ? apply_due_ns(a) : 0);
	list_init(&todo->entries);
	list_splice_tail(&todo->entries, &a->queue);
	list_init(&todo->marks);
	list_splice_tail(&todo->marks, &a->marks);
	list_init(&todo->swaps);
	list_splice_tail(&todo->swaps, &a->swaps);
	todo->has_job = !list_empty(&a->jobs);
	tally_assert(a->flush_done <= a->flush_requested);
	todo->sync = a->flush_requested != a->flush_done;
	todo->flush_index = a->flush_index;
	todo->flush_requested = a->flush_requested;
	pthread_mutex_unlock(&a->lock);
}

/* Move past Raft's own entries, such as barriers and configurations, which are
 * never pushed. The next commit records the index. */
static void apply_skip_to(struct apply *a, uint64_t index)
{
	apply_open(a);
	a->last_index = MAX(a->last_index, index);
	atomic_store(&a->progress.executed_index, a->last_index);
}

/* Make everything up to flush_index durable, so that Raft may delete those
 * entries. A commit alone can be undone by a power failure (store.h). */
static void apply_sync(struct apply *a, const struct apply_todo *todo)
{
	int err;

	apply_skip_to(a, todo->flush_index);
	apply_commit(a);
	err = store_sync(a->opts.store);
	if (err)
		apply_die(a, err);
	pthread_mutex_lock(&a->lock);
	a->synced_index = a->last_index;
	a->flush_err = 0;
	a->flush_done = todo->flush_requested;
	pthread_cond_broadcast(&a->flushed);
	pthread_mutex_unlock(&a->lock);
}

/* Adopt the state of the store: at the start, and after it has changed by other
 * means than entries. */
static int apply_load(struct apply *a)
{
	struct apply_stats stats;
	struct store_txn *t;
	int err = store_begin_read(a->opts.store, &t);

	if (err)
		return err;
	pthread_mutex_lock(&a->view_lock);
	err = store_lineage_get(t, &a->lineage);
	pthread_mutex_unlock(&a->view_lock);
	if (!err)
		err = apply_read_stats(a, t, &stats);
	if (err) {
		store_abort(t);
		return err;
	}
	a->last_index = a->last_entry = store_state(t)->applied_index;
	failure_clear(a->last_index);
	/* Any key and any permission may have changed, and the changes that led
	 * here are unknown. */
	modified_index_add_all(&a->touched, a->last_index);
	atomic_store(&a->progress.access_index, a->last_index);
	change_buffer_reset(a->recent, store_state(t)->revision);
	atomic_store(&a->progress.log_format, store_state(t)->log_format);
	atomic_store(&a->progress.voters, store_state(t)->voters);
	atomic_store(&a->progress.executed_revision, store_state(t)->revision);
	atomic_store(&a->progress.executed_index, a->last_index);
	apply_publish(a, &stats);
	store_abort(t);
	return 0;
}

/* Perform the revision jump that `tally recover` scheduled. The old cluster's
 * log has been applied, and no client has been served since. */
static void apply_revision_jump(struct apply *a)
{
	int err;

	tally_assert(a->group.state == GROUP_NONE);
	err = store_revision_jump_now(a->opts.store);
	while (err == TALLY_EFULL) {
		apply_stall(a);
		apply_pause(a);
		err = store_revision_jump_now(a->opts.store);
	}
	if (!err) /* before any reply carries a new revision */
		err = store_sync(a->opts.store);
	a->jump_after = 0;
	atomic_store(&a->progress.stalled, false);
	hash_history_clear(&a->hashes);
	if (!err)
		err = apply_load(a);
	if (err)
		apply_die(a, err);
	a->opts.on_visible(a->opts.arg);
}

/* Commit and run the marks. All entries pushed before them have been
 * executed. */
static void apply_run_marks(struct apply *a, struct apply_todo *todo)
{
	if (list_empty(&todo->marks))
		return;
	list_each(n, &todo->marks)
	{
		apply_skip_to(a, list_of(n, struct apply_mark, node)->index);
	}
	apply_commit(a);
	/* A leader serves once its barrier's mark has run, so the jump precedes
	 * the first request. */
	if (a->jump_after && a->last_index > a->jump_after)
		apply_revision_jump(a);
	for (struct list *n = list_pop(&todo->marks); n;
	     n = list_pop(&todo->marks)) {
		struct apply_mark *m = list_of(n, struct apply_mark, node);

		tally_assert(m->index <= a->last_index);
		m->fn(m->arg);
		free(m);
	}
}

/* Replace the store, unless that would discard an executed entry. */
static int apply_swap_store(struct apply *a, struct tally_errmsg *msg)
{
	enum lineage_relation relation;
	int err =
	    store_relate_staged(a->opts.store, apply_position(a), &relation);

	if (err == TALLY_EIO || err == TALLY_ENOMEM)
		return tally_fail(msg, TALLY_EAGAIN, "cannot read it: %s",
		    tally_err_text(err));
	if (!err && relation == LINEAGE_CONFLICTS)
		restart_now(RESTART_CONFLICT,
		    "the leader's snapshot lacks writes that this node has applied");
	/* This reports a missing or invalid file. */
	return store_swap(a->opts.store, a->last_index, msg);
}

/* Install the staged snapshot. It covers the open group, which is discarded. */
static int apply_install_snapshot(struct apply *a)
{
	struct tally_errmsg msg;
	int err = apply_swap_store(a, &msg);

	if (err == TALLY_ESTALE) /* the log has caught up meanwhile */
		return 0;
	if (err == TALLY_EIO) /* it is unknown which file a crash would leave */
		apply_die(a, err);
	if (err) {
		tally_log(TALLY_LOG_ERROR, "cannot install the snapshot",
		    F_STR("reason", msg.text), F_END);
		return err;
	}
	pthread_mutex_lock(&a->lock);
	a->synced_index = 0;
	pthread_mutex_unlock(&a->lock);
	if (a->group.state == GROUP_OPEN) { /* in the replaced file */
		store_abort(a->group.txn);
		a->group.txn = NULL;
		apply_close(a);
	}
	hash_history_clear(&a->hashes);
	err = apply_load(a);
	if (err)
		apply_die(a, err);
	a->opts.on_visible(a->opts.arg);
	return 0;
}

static void apply_run_swaps(struct apply *a, struct list *swaps)
{
	for (struct list *n = list_pop(swaps); n; n = list_pop(swaps)) {
		struct apply_swap *s = list_of(n, struct apply_swap, node);
		const int err = apply_install_snapshot(a);

		s->cb(err, a->last_index, s->arg);
		free(s);
	}
}

/* Return true if e may write so much that the group before it should be
 * committed first, to bound the memory of one transaction. */
static bool apply_begins_group(const struct apply_entry *e)
{
	struct cmd_entry head;

	return !cmd_entry_decode(tally_bytes(e->data, e->len), &head) &&
	       head.budget.writes > APPLY_LARGE_BYTES &&
	       head.budget.writes != UINT64_MAX;
}

static void apply_run_entries(struct apply *a, struct list *entries)
{
	for (struct list *n = list_pop(entries); n; n = list_pop(entries)) {
		struct apply_entry *e = list_of(n, struct apply_entry, node);

		if (e->index <= a->last_index) {
			apply_drop(a, e);
			continue;
		}
		if (apply_begins_group(e)) {
			apply_commit(a);
			atomic_store(&a->is_in_large_entry, true);
		}
		apply_execute(a, e);
		if (tally_clock_mono_ns() >= apply_limit_ns(a))
			apply_commit(a);
		atomic_store(&a->is_in_large_entry, false);
		if (atomic_load(&a->is_loan_wanted))
			apply_offer_loan(a);
	}
	apply_check_drained(a);
}

/* Run one job between transactions, so that entries take turns with jobs. */
static void apply_run_job(struct apply *a)
{
	struct apply_stats stats;
	struct apply_job *job;
	struct store_txn *t;
	struct list *node;
	int err;

	apply_commit(a);
	pthread_mutex_lock(&a->lock);
	node = list_pop(&a->jobs);
	pthread_mutex_unlock(&a->lock);
	if (!node) /* failed by apply_stall */
		return;
	job = list_of(node, struct apply_job, node);
	tally_assert(a->group.state == GROUP_NONE);
	err = job->fn(a->opts.store, job->arg);
	if (err == TALLY_EIO)
		apply_die(a, err);
	/* A compaction changes the sizes. */
	if (store_begin_read(a->opts.store, &t) == 0) {
		if (apply_read_stats(a, t, &stats) == 0)
			apply_publish(a, &stats);
		store_abort(t);
	}
	pthread_mutex_lock(&a->lock);
	apply_finish_job(a, node, err);
	pthread_mutex_unlock(&a->lock);
}

static void *apply_main(void *arg)
{
	struct apply *a = arg;
	struct apply_todo todo;
	bool is_due, stop = false;

	while (!stop) {
		apply_wait(a, &todo);
		/* A snapshot comes first, because the entries may continue it.
		 * Flushes and marks refer to the entries, so they follow. */
		apply_run_swaps(a, &todo.swaps);
		apply_run_entries(a, &todo.entries);
		if (todo.sync)
			apply_sync(a, &todo);
		apply_run_marks(a, &todo);
		if (todo.has_job)
			apply_run_job(a);
		if (a->group.state == GROUP_NONE)
			apply_run_later(a);
		pthread_mutex_lock(&a->lock);
		is_due = apply_is_due(a);
		stop = a->stop && list_empty(&a->queue);
		pthread_mutex_unlock(&a->lock);
		if (is_due || stop)
			apply_commit(a);
	}
	return NULL;
}

int apply_thread_start(struct apply *a)
{
	int err = apply_load(a);

	fsm_on_touch(a->fsm, on_touch, a);
	if (!err)
		err = store_revision_jump_due(a->opts.store, &a->jump_after);
	return err ? err
		   : tally_thread_start(&a->thread, "apply", apply_main, a);
}
