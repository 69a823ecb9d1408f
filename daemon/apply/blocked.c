// SPDX-License-Identifier: Apache-2.0
/* The apply thread while a log entry waits for a bad record. */
#include <config.h>

#include "daemon/apply/apply_priv.h"

#include <unistd.h>

#include "base/log.h"
#include "base/log_output.h"
#include "fsm/fsm_lost.h"
#include "store/bad_record.h"

void apply_set_log_end(struct apply *a, uint64_t index)
{
	atomic_store(&a->first_new_index, index + 1);
}

struct apply_blocked apply_blocked(struct apply *a)
{
	struct apply_blocked blocked;

	pthread_mutex_lock(&a->lock);
	blocked = a->blocked;
	pthread_mutex_unlock(&a->lock);
	return blocked;
}

void apply_recheck(struct apply *a)
{
	pthread_mutex_lock(&a->lock);
	if (a->blocked.index)
		pthread_cond_signal(&a->wake);
	pthread_mutex_unlock(&a->lock);
}

void apply_release(struct apply *a, uint64_t index, uint64_t additions)
{
	pthread_mutex_lock(&a->lock);
	if (a->blocked.index == index) {
		a->is_released = true;
		a->released_additions = additions;
		pthread_cond_signal(&a->wake);
	}
	pthread_mutex_unlock(&a->lock);
}

static void blocked_publish(struct apply *a, struct apply_blocked blocked)
{
	pthread_mutex_lock(&a->lock);
	a->blocked = blocked;
	a->is_released = false;
	pthread_mutex_unlock(&a->lock);
	a->opts.on_blocked();
}

static void blocked_abort(struct apply *a)
{
	store_abort(a->txn);
	a->txn = NULL;
}

static struct store_blockage blocked_read(struct apply *a)
{
	struct store_blockage b;
	int err;

	apply_begin(a);
	err = store_blockage_get(a->txn, &b);
	if (err)
		tally_die("cannot read the store", a->opts.store_path, err);
	blocked_abort(a);
	return b;
}

/* Durably record which entry is unexecuted, or 0 before it is executed. On a
 * full disk the record stays as it is. */
static void blocked_mark(struct apply *a, uint64_t index)
{
	struct store_blockage b = blocked_read(a);
	int err;

	if (b.unexecuted_index == index)
		return;
	b.unexecuted_index = index;
	err = store_blockage_write(a->opts.store, &b);
	if (err && err != TALLY_EFULL)
		tally_die("cannot update the store", a->opts.store_path, err);
}

/* Execute e, and commit it unless it meets a bad record. */
static int blocked_retry(struct apply *a, struct apply_entry *e)
{
	int err;

	list_add_tail(&a->group, &e->node);
	while ((err = apply_run(a, e)) == TALLY_EFULL)
		apply_redo(a);
	if (err)
		list_del(&e->node);
	else
		apply_commit(a);
	return err;
}

static void on_trial_result(uint32_t op, struct cmd_result *r, void *arg)
{
	(void)op;
	(void)arg;
	cmd_result_fini(r);
}

/* Plan the execution of e without the bad records. Fails if that finds a bad
 * record that the members have not agreed on. */
static int blocked_plan(
    struct apply *a, const struct apply_entry *e, uint64_t additions)
{
	struct store_bad_summary bad;
	int err;

	do {
		apply_begin(a);
		err = fsm_apply(a->fsm, a->txn, tally_bytes(e->data, e->len),
		    on_trial_result, NULL);
		blocked_abort(a);
		store_bad_summarize(a->opts.store, &bad);
		if (bad.additions != additions)
			return TALLY_EAGAIN;
	} while (fsm_lost_has_replanned(a->fsm));
	if (err == TALLY_ECORRUPT)
		tally_die("no write can be applied without a corrupt record; "
			  "run `tally recover`",
		    a->opts.store_path, err);
	return err;
}

/* Serve jobs and snapshots until there is a reason to look at e again. Returns
 * true if e has been released. */
static bool blocked_wait(struct apply *a, const struct apply_entry *e,
    const struct store_bad *needed, uint64_t *out_additions)
{
	bool is_released = false;

	while (!is_released && e->index > a->last_index &&
	       store_bad_is_listed(a->opts.store, needed)) {
		bool has_job, is_stopping;
		struct list swaps;

		pthread_mutex_lock(&a->lock);
		if (list_empty(&a->jobs) && list_empty(&a->swaps) && !a->stop &&
		    !a->is_released &&
		    store_bad_is_listed(a->opts.store, needed))
			apply_idle(a, 0);
		list_init(&swaps);
		list_splice_tail(&swaps, &a->swaps);
		has_job = !list_empty(&a->jobs);
		is_stopping = a->stop;
		is_released = a->is_released;
		*out_additions = a->released_additions;
		pthread_mutex_unlock(&a->lock);
		if (is_stopping) {
			tally_log(TALLY_LOG_WARN,
			    "stopped while a write waits for a corrupt record; "
			    "the next start replays the log",
			    F_END);
			(void)log_output_flush();
			_exit(0);
		}
		apply_run_swaps(a, &swaps);
		if (has_job)
			apply_run_job(a);
	}
	return is_released;
}

void apply_block(struct apply *a, struct apply_entry *e)
{
	const uint64_t first_new = atomic_load(&a->first_new_index);
	struct store_bad needed = *store_bad_last(a->txn);
	struct apply_blocked blocked = {.index = e->index};
	int err;

	/* The indexes between the group and e are Raft's own entries. */
	list_del(&e->node);
	a->last_index = e->index - 1;
	if (apply_rebuild(a))
		apply_redo(a);
	apply_commit(a);
	blocked.is_unexecuted = (first_new && e->index >= first_new) ||
				blocked_read(a).unexecuted_index == e->index;
	tally_log(TALLY_LOG_WARN,
	    "a committed write waits for a corrupt record",
	    F_U64("index", e->index), F_END);
	do {
		uint64_t additions = 0;
		bool is_released;

		if (blocked.is_unexecuted)
			blocked_mark(a, e->index);
		blocked_publish(a, blocked);
		is_released = blocked_wait(a, e, &needed, &additions);
		if (e->index <= a->last_index) {
			apply_drop(a, e);
			break;
		}
		blocked_mark(a, 0);
		if (is_released)
			fsm_lost_begin(a->fsm);
		err = is_released ? blocked_plan(a, e, additions) : 0;
		if (!err)
			err = blocked_retry(a, e);
		if (err && a->txn)
			needed = *store_bad_last(a->txn);
		blocked_abort(a);
		fsm_lost_end(a->fsm);
	} while (err);
	blocked_publish(a, (struct apply_blocked){0});
}
