// SPDX-License-Identifier: Apache-2.0
/* The interface of the apply thread: queueing work and reading its progress. */
#include <config.h>

#include "daemon/apply/apply_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/apply/change_buffer.h"
#include "daemon/metrics/metrics.h"
#include "fsm/fsm.h"

int apply_new(const struct apply_opts *opts, struct apply **out)
{
	struct apply *a = tally_new(struct apply);
	int err;

	a->opts = *opts;
	a->fsm = fsm_new();
	a->recent = change_buffer_new();
	list_init(&a->queue);
	list_init(&a->marks);
	list_init(&a->swaps);
	list_init(&a->jobs);
	list_init(&a->group.entries);
	atomic_store(&a->backlog.high_bytes, UINT64_MAX);
	(void)pthread_mutex_init(&a->lock, NULL);
	(void)pthread_mutex_init(&a->view_lock, NULL);
	hash_history_init(&a->hashes);
	tally_cond_init(&a->wake);
	tally_cond_init(&a->flushed);
	err = apply_thread_start(a);
	if (err) {
		fsm_free(a->fsm);
		change_buffer_free(a->recent);
		free(a);
		return err;
	}
	*out = a;
	return 0;
}

void apply_stop(struct apply *a)
{
	if (!a)
		return;
	pthread_mutex_lock(&a->lock);
	a->stop = true;
	pthread_cond_signal(&a->wake);
	pthread_mutex_unlock(&a->lock);
	(void)pthread_join(a->thread, NULL);
	tally_assert(a->group.state == GROUP_NONE);
	tally_assert(a->loan == LOAN_WORKING);
	tally_assert(list_empty(&a->queue));
	if (store_sync(a->opts.store))
		tally_log(TALLY_LOG_ERROR, "cannot sync the store at shutdown",
		    F_STR("file", a->opts.store_path), F_END);
	for (struct list *n = list_pop(&a->marks); n; n = list_pop(&a->marks))
		free(list_of(n, struct apply_mark, node));
	for (struct list *n = list_pop(&a->swaps); n; n = list_pop(&a->swaps)) {
		struct apply_swap *s = list_of(n, struct apply_swap, node);

		s->cb(TALLY_EAGAIN, a->last_index, s->arg);
		free(s);
	}
	(void)pthread_mutex_destroy(&a->lock);
	(void)pthread_mutex_destroy(&a->view_lock);
	hash_history_fini(&a->hashes);
	(void)pthread_cond_destroy(&a->wake);
	(void)pthread_cond_destroy(&a->flushed);
	fsm_free(a->fsm);
	change_buffer_free(a->recent);
	free(a);
}

void apply_on_drained(struct apply *a, uint64_t high, uint64_t low,
    void (*fn)(void *arg), void *arg)
{
	tally_assert(low <= high);
	pthread_mutex_lock(&a->lock);
	atomic_store(&a->backlog.low_bytes, low);
	atomic_store(&a->backlog.high_bytes, high);
	a->on_drained = fn;
	a->drained_arg = arg;
	pthread_mutex_unlock(&a->lock);
}

void apply_notify_next(struct apply *a)
{
	atomic_store(&a->backlog.must_notify, true);
}

void apply_on_deferred(
    struct apply *a, void (*fn)(struct proposal *p, void *arg), void *arg)
{
	pthread_mutex_lock(&a->lock);
	a->on_deferred = fn;
	a->deferred_arg = arg;
	pthread_mutex_unlock(&a->lock);
}

void apply_push(struct apply *a, uint64_t index, uint64_t term,
    struct tally_bytes data, struct proposal_batch *batch)
{
	struct apply_entry *e = tally_alloc(sizeof(*e) + data.len);
	bool was_empty;

	e->index = index;
	e->term = term;
	e->batch = batch;
	e->len = data.len;
	memcpy(e->data, data.p, data.len);
	/* Before the thread can see the entry, and subtract it again. */
	atomic_fetch_add(&a->backlog.bytes, data.len);
	metrics_set(METRIC_FSM_QUEUE_ENTRIES,
	    atomic_fetch_add(&a->backlog.entries, 1) + 1);
	pthread_mutex_lock(&a->lock);
	was_empty = list_empty(&a->queue);
	list_add_tail(&a->queue, &e->node);
	pthread_mutex_unlock(&a->lock);
	if (was_empty) /* after unlocking, to avoid contention */
		pthread_cond_signal(&a->wake);
}

void apply_mark(
    struct apply *a, uint64_t index, void (*fn)(void *arg), void *arg)
{
	struct apply_mark *m = tally_new(struct apply_mark);

	m->index = index;
	m->fn = fn;
	m->arg = arg;
	pthread_mutex_lock(&a->lock);
	list_add_tail(&a->marks, &m->node);
	pthread_cond_signal(&a->wake);
	pthread_mutex_unlock(&a->lock);
}

void apply_swap(struct apply *a, apply_swap_fn cb, void *arg)
{
	struct apply_swap *s = tally_new(struct apply_swap);

	s->cb = cb;
	s->arg = arg;
	pthread_mutex_lock(&a->lock);
	list_add_tail(&a->swaps, &s->node);
	pthread_cond_signal(&a->wake);
	pthread_mutex_unlock(&a->lock);
}

int apply_call(
    struct apply *a, int (*fn)(struct store *store, void *arg), void *arg)
{
	struct apply_job job = {.fn = fn, .arg = arg};

	/* The apply thread would wait for itself. */
	tally_assert(!pthread_equal(pthread_self(), a->thread));
	pthread_mutex_lock(&a->lock);
	list_add_tail(&a->jobs, &job.node);
	pthread_cond_signal(&a->wake);
	while (!job.is_done)
		pthread_cond_wait(&a->flushed, &a->lock);
	pthread_mutex_unlock(&a->lock);
	return job.err;
}

void apply_call_later(
    struct apply *a, int (*fn)(struct store *store, void *arg), void *arg)
{
	pthread_mutex_lock(&a->lock);
	a->later = (struct apply_job){.fn = fn, .arg = arg};
	pthread_cond_signal(&a->wake);
	pthread_mutex_unlock(&a->lock);
}

/* The caller holds a->lock. */
static int apply_await_flush(struct apply *a, uint64_t index, int64_t until_ns)
{
	uint64_t mine = ++a->flush_requested;

	a->flush_index = index;
	a->flush_err = 0;
	pthread_cond_signal(&a->wake);
	while (a->flush_done < mine &&
	       tally_cond_wait_until(&a->flushed, &a->lock, until_ns))
		;
	return a->flush_done < mine ? TALLY_EAGAIN : a->flush_err;
}

int apply_flush(struct apply *a, uint64_t index, unsigned timeout_ms)
{
	int64_t until_ns =
	    tally_clock_mono_ns() + (int64_t)timeout_ms * NS_PER_MS;
	int err = 0;

	pthread_mutex_lock(&a->lock);
	/* An earlier flush may have completed after its timeout. */
	if (index > a->synced_index)
		err = apply_await_flush(a, index, until_ns);
	pthread_mutex_unlock(&a->lock);
	return err;
}

void apply_want(struct apply *a, uint64_t index)
{
	pthread_mutex_lock(&a->lock);
	if (index > a->want_index) {
		a->want_index = index;
		pthread_cond_signal(&a->wake);
	}
	pthread_mutex_unlock(&a->lock);
}

bool apply_is_in_large_entry(struct apply *a)
{
	return atomic_load(&a->is_in_large_entry);
}

void apply_want_soon(struct apply *a)
{
	if (atomic_exchange(&a->is_awaited, true))
		return;
	pthread_mutex_lock(&a->lock);
	pthread_cond_signal(&a->wake);
	pthread_mutex_unlock(&a->lock);
}

void apply_want_locks(struct apply *a, bool has_waiters)
{
	pthread_mutex_lock(&a->lock);
	a->has_lock_waiters = has_waiters;
	pthread_cond_signal(&a->wake);
	pthread_mutex_unlock(&a->lock);
}

void apply_move_loan(struct apply *a, enum loan_state to)
{
	static const unsigned allowed[] = {
	    [LOAN_WORKING] = 1 << LOAN_AVAILABLE,
	    [LOAN_AVAILABLE] = 1 << LOAN_WORKING | 1 << LOAN_LENT,
	    [LOAN_LENT] = 1 << LOAN_AVAILABLE | 1 << LOAN_RECALLED,
	    [LOAN_RECALLED] = 1 << LOAN_WORKING,
	};

	tally_assert(allowed[a->loan] & 1U << to);
	tally_assert(to != LOAN_LENT || a->group.state == GROUP_OPEN);
	a->loan = to;
}

/* LMDB binds a write transaction to a thread only through the writer's mutex,
 * which reads do not touch. */
struct store_txn *apply_borrow(
    struct apply *a, uint64_t index, uint64_t revision)
{
	struct store_txn *t;

	pthread_mutex_lock(&a->lock);
	tally_assert(a->loan != LOAN_LENT && a->loan != LOAN_RECALLED);
	t = a->loan == LOAN_AVAILABLE ? a->group.txn : NULL;
	if (t && (store_state(t)->applied_index < index ||
		     store_state(t)->revision < revision))
		t = NULL;
	if (t) {
		apply_move_loan(a, LOAN_LENT);
		store_set_lent(t, true);
	}
	a->has_refused |= t == NULL;
	pthread_mutex_unlock(&a->lock);
	return t;
}

void apply_return(struct apply *a)
{
	pthread_mutex_lock(&a->lock);
	store_set_lent(a->group.txn, false);
	if (a->loan == LOAN_RECALLED) {
		apply_move_loan(a, LOAN_WORKING);
		pthread_cond_signal(&a->wake);
	} else {
		tally_assert(a->loan == LOAN_LENT);
		apply_move_loan(a, LOAN_AVAILABLE);
	}
	pthread_mutex_unlock(&a->lock);
}

void apply_want_loan(struct apply *a, bool is_wanted)
{
	const bool was_wanted = atomic_exchange(&a->is_loan_wanted, is_wanted);

	if (is_wanted || !was_wanted)
		return;
	pthread_mutex_lock(&a->lock);
	pthread_cond_signal(&a->wake);
	pthread_mutex_unlock(&a->lock);
}

struct apply_view apply_view(struct apply *a)
{
	/* The thread stores the indexes last, so read them first. */
	const uint64_t visible_index = apply_visible(a);
	const uint64_t visible_revision = apply_visible_revision(a);
	const uint64_t executed_index = apply_executed(a);
	struct apply_view v;

	pthread_mutex_lock(&a->view_lock);
	v = a->view;
	pthread_mutex_unlock(&a->view_lock);
	v.executed_index = executed_index;
	v.visible_index = visible_index;
	v.visible_revision = visible_revision;
	v.stalled = apply_stalled(a);
	return v;
}

struct history_state apply_history(struct apply *a)
{
	struct history_state s;

	pthread_mutex_lock(&a->view_lock);
	s = a->history;
	pthread_mutex_unlock(&a->view_lock);
	return s;
}

struct history_state apply_executed_history(struct apply *a)
{
	struct history_state s;

	pthread_mutex_lock(&a->view_lock);
	s = a->executed_history;
	pthread_mutex_unlock(&a->view_lock);
	return s;
}

size_t apply_hashes(struct apply *a, struct apply_hash *out, size_t max)
{
	return hash_history_get(&a->hashes, out, max);
}

struct log_position apply_position(struct apply *a)
{
	struct log_position at;

	pthread_mutex_lock(&a->view_lock);
	at = lineage_end(&a->lineage);
	pthread_mutex_unlock(&a->view_lock);
	return at;
}

/* The lineage advances before the index, so read the index first. */
enum lineage_relation apply_relate(struct apply *a, struct log_position at)
{
	const uint64_t executed = apply_executed(a);
	enum lineage_relation relation;

	pthread_mutex_lock(&a->view_lock);
	relation = lineage_relate(&a->lineage, executed, at);
	pthread_mutex_unlock(&a->view_lock);
	return relation;
}

uint64_t apply_executed(struct apply *a)
{
	return atomic_load(&a->progress.executed_index);
}

unsigned apply_expected_voters(struct apply *a)
{
	return atomic_load(&a->progress.voters);
}

uint32_t apply_log_format(struct apply *a)
{
	const struct store_state st = {
	    .log_format = atomic_load(&a->progress.log_format)};

	return store_log_format(&st);
}

bool apply_has_log_format(struct apply *a)
{
	return atomic_load(&a->progress.log_format) != 0;
}

uint64_t apply_executed_revision(struct apply *a)
{
	return atomic_load(&a->progress.executed_revision);
}

struct change_buffer *apply_recent(struct apply *a)
{
	return a->recent;
}

uint64_t apply_access_index(struct apply *a)
{
	return atomic_load(&a->progress.access_index);
}

uint64_t apply_touched(struct apply *a, struct tally_bytes key)
{
	return modified_index_last(&a->touched, key);
}

uint64_t apply_effective(struct apply *a)
{
	const uint64_t effective = atomic_load(&a->progress.effective_index);
	const uint64_t visible = apply_visible(a);

	return apply_stalled(a) || visible > effective ? visible : effective;
}

uint64_t apply_visible(struct apply *a)
{
	return atomic_load(&a->progress.visible_index);
}

uint64_t apply_visible_revision(struct apply *a)
{
	return atomic_load(&a->progress.visible_revision);
}

uint64_t apply_queue_bytes(struct apply *a)
{
	return atomic_load(&a->backlog.bytes);
}

bool apply_stalled(struct apply *a)
{
	return atomic_load(&a->progress.stalled);
}
