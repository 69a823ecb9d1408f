/* SPDX-License-Identifier: Apache-2.0
 *
 * Gives the journal writer its steps, and lets other threads wait for it.
 *
 * The journal is released only up to a revision that a successful step has
 * reported, and blob chunks are retained while the archive may need them. Both
 * yield to writes that need the disk space.
 */
#include <config.h>

#include "daemon/recovery/scheduler_priv.h"

#include <sys/param.h>

#include "base/thread.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/cluster_clock.h"
#include "store/journal.h"

enum {
	WRITER_RETRY_MS = 1000,
	BRANCH_WAIT_MS = 15000,
	/* How long a node that starts refuses writes if its archive does not
	 * respond, and if that has revisions which the store lacks. */
	COMPARE_SILENT_MS = 5000,
	COMPARE_BEHIND_MS = 30000,
	HOLD_LAG_MS = 2000, /* after which chunks are retained */
	/* Free space, in multiples of min_free_bytes, below which collection
	 * does not wait for the archive. Blobs are refused below 4. */
	DISK_FREE_FACTOR = 6,
};

static bool disk_is_low(const struct repo_scheduler *sched)
{
	const uint64_t low =
	    DISK_FREE_FACTOR * sched->host->opts.conf->min_free_bytes;

	return sched->node.disk_full ||
	       (sched->node.disk_free && sched->node.disk_free < low);
}

static int run_step(struct job *j)
{
	struct archiver *a = list_of(j, struct archiver, worker.job);
	struct host *h = a->worker.scheduler->host;
	const tally_nsec start_ns = tally_clock_mono_ns();
	int err = scheduler_check_volume(h, a->place->kind, &j->msg);
	const struct writer_view *view;
	uint64_t before;

	if (!err)
		err = worker_open(&a->worker, false);
	if (err && !a->writer)
		return err;
	/* This depends on the ID of the key, which worker_open has derived. */
	a->facts.head = heads_revision(scheduler_lock(h));
	scheduler_unlock(a->worker.scheduler);
	if (!a->writer) {
		const struct repo_origin origin = location_origin(h);

		a->writer = journal_writer_new(a->worker.repo, &origin);
	}
	view = journal_writer_view(a->writer);
	before = view->archived;
	if (err || a->must_close)
		journal_writer_close(a->writer);
	if (!err)
		err = journal_writer_step(
		    a->writer, &a->facts, &a->has_more, &j->msg);
	view = journal_writer_view(a->writer);
	if (!err && view->role == WRITER_WRITING && view->archived > before)
		metrics_observe(METRIC_H_ARCHIVE_WRITE,
		    (uint64_t)(tally_clock_mono_ns() - start_ns));
	return err;
}

bool archiver_is_flushed(
    const struct repo_scheduler *sched, uint64_t revision, tally_nsec ns)
{
	const struct archiver *a = &sched->archiver;

	if (a->worker.err || !archiver_is_vouched_for(a))
		return false;
	if (a->view.archived < revision)
		return false;
	/* Without a leader, no node can tell until when a revision
	 * was current. */
	return a->view.covered_ns >= ns || !sched->node.leader_id;
}

static bool follows_leader(const struct repo_scheduler *sched)
{
	const struct cluster_self self =
	    cluster_self(sched->host->parts.cluster);

	return sched->node.is_leader ? sched->node.ready
				     : sched->node.leader_id && !self.is_stale;
}

void archiver_start_if_due(struct repo_scheduler *sched)
{
	struct archiver *a = &sched->archiver;
	struct apply *apply = sched->host->parts.apply;
	const tally_nsec time_ns = cluster_clock_ns();
	const uint64_t executed = apply_executed_revision(apply);
	const uint64_t visible = apply_visible_revision(apply);
	const tally_nsec divergence_ns = a->place->report.divergence_ns;
	/* A mark after the start of a divergent timeline shows that this
	 * timeline lives. */
	const bool is_urgent =
	    (a->view.covered_ns < divergence_ns && divergence_ns <= time_ns) ||
	    (a->flushes &&
		!archiver_is_flushed(sched, a->flush_revision, a->flush_ns));

	if (is_urgent && visible < executed)
		apply_want(apply, apply_executed(apply));
	if (a->worker.is_busy || sched->now_ms < a->worker.due_ms)
		return;
	a->facts = (struct writer_facts){.now_ms = sched->now_ms,
	    .time_ns = time_ns,
	    .revision = visible,
	    .is_current = visible >= executed && follows_leader(sched),
	    .is_leader = sched->node.is_leader,
	    .is_alone = sched->node.members == 1,
	    .is_urgent = is_urgent,
	    .barrier_ms = sched->node.is_leader && visible >= executed
			      ? sched->heads.barrier_ms
			      : 0};
	a->must_close = a->retention_holes != a->place->report.holes;
	a->retention_holes = a->place->report.holes;
	a->has_more = false;
	worker_start(&a->worker, run_step);
}

void archiver_finish_job(struct repo_scheduler *sched)
{
	struct archiver *a = &sched->archiver;
	struct worker *w = &a->worker, *retention = &a->place->worker;

	if (w->err && !w->job.err) /* the destination is back */
		a->place->is_woken = true;
	worker_take_result(w);
	if (a->writer)
		a->view = *journal_writer_view(a->writer);
	if (!w->err && a->view.role != WRITER_CLOSED)
		a->released = MIN(a->view.archived, a->facts.revision);
	if (w->err == TALLY_EFULL) /* retention may help */
		retention->due_ms =
		    MIN(retention->due_ms, sched->now_ms + RETENTION_RETRY_MS);
	w->due_ms = sched->now_ms;
	if (w->err)
		w->due_ms += WRITER_RETRY_MS;
	else if (!a->has_more)
		w->due_ms += TICK_MS / 2;
}

static bool must_hold_chunks(
    const struct repo_scheduler *sched, bool is_failing)
{
	const struct archiver *a = &sched->archiver;
	const bool is_acting = a->place->is_checked;
	const bool is_behind =
	    a->worker.err || health_lag_ms(sched) >= HOLD_LAG_MS;

	/* No job will start that could read them. */
	if (sched->phase >= SCHEDULER_CANCELLED || !sched->is_active)
		return false;
	/* Scarce space is spent only on a base that is likely to succeed. */
	if (disk_is_low(sched) || !blob_free_bytes(sched->host->parts.blob))
		return is_acting && !is_failing;
	return is_acting || is_behind;
}

void archiver_retain(struct repo_scheduler *sched)
{
	struct archiver *a = &sched->archiver;
	const bool is_failing = *sched->health.failure.text;
	const bool holds_chunks = must_hold_chunks(sched, is_failing);

	if (holds_chunks != a->holds_chunks)
		blob_hold_later(sched->host->parts.blob, holds_chunks);
	a->holds_chunks = holds_chunks;
	store_journal_release(sched->host->opts.store,
	    is_failing && sched->node.disk_full ? host_revision(sched->host)
						: a->released);
}

/* --- Branches */

static bool may_change_branch(const struct repo_scheduler *sched)
{
	const struct archiver *a = &sched->archiver;

	if (!a->place || !sched->is_active || !sched->node.leader_id ||
	    a->view.lineage == WRITER_COPY)
		return false;
	return a->worker.err ? a->worker.err == TALLY_ESTALE
			     : a->view.is_behind || !a->view.generation;
}

bool archiver_finds_rollback(const struct repo_scheduler *sched)
{
	const struct writer_view *v = &sched->archiver.view;

	return v->lineage == WRITER_DIVERGED &&
	       v->branch == sched->heads.cluster.stored.branch;
}

/* Report whether a node that has just started must still suspect a rollback. */
static bool is_uncompared(const struct repo_scheduler *sched)
{
	const struct archiver *a = &sched->archiver;

	if (sched->host->lineage != HOST_UNCOMPARED)
		return false;
	if (!a->led_ms)
		return true;
	return may_change_branch(sched) &&
	       sched->now_ms - a->led_ms <
		   (a->view.is_behind ? COMPARE_BEHIND_MS : COMPARE_SILENT_MS);
}

void archiver_judge_lineage(struct repo_scheduler *sched)
{
	struct archiver *a = &sched->archiver;

	if (!a->led_ms && sched->is_active && follows_leader(sched))
		a->led_ms = sched->now_ms;
	if (heads_show_rollback(sched) || archiver_finds_rollback(sched))
		sched->host->lineage = HOST_ROLLED_BACK;
	else if (!is_uncompared(sched))
		sched->host->lineage = HOST_CURRENT;
}

int scheduler_wait_for_branch(
    struct host *h, struct job_progress *progress, struct tally_errmsg *msg)
{
	const tally_msec until_ms = tally_clock_mono_ms() + BRANCH_WAIT_MS;
	struct repo_scheduler *sched = scheduler_lock(h);
	int err = 0;

	while (may_change_branch(sched) && !job_is_cancelled(progress) &&
	       tally_clock_mono_ms() < until_ms)
		(void)tally_cond_wait_ms(
		    &sched->changed, &sched->lock, TICK_MS);
	if (sched->archiver.view.lineage == WRITER_COPY)
		err = tally_fail(msg, TALLY_EIO,
		    "another copy of this cluster writes to %s; see `tally status`",
		    sched->archiver.place->path);
	scheduler_unlock(sched);
	return err;
}

/* --- Flushing */

void archiver_request_flush(struct repo_scheduler *sched)
{
	struct archiver *a = &sched->archiver;

	a->flushes++;
	a->flush_ns = cluster_clock_ns();
	a->flush_revision = apply_executed_revision(sched->host->parts.apply);
	if (!a->worker.err)
		a->worker.due_ms = 0;
}

static int wait_for_flush(
    struct repo_scheduler *sched, tally_nsec until_ns, struct tally_errmsg *msg)
{
	const struct archiver *a = &sched->archiver;
	const uint64_t revision = a->flush_revision;
	const tally_nsec ns = a->flush_ns;

	while (!archiver_is_flushed(sched, revision, ns)) {
		if (a->worker.err == TALLY_ESTALE)
			return tally_fail(
			    msg, TALLY_ESTALE, "%s", a->worker.msg.text);
		if (sched->phase >= SCHEDULER_CANCELLED ||
		    !tally_cond_wait_until(
			&sched->changed, &sched->lock, until_ns))
			return tally_fail(msg, TALLY_EAGAIN,
			    "the archive in %s is behind%s%s", a->place->path,
			    *sched->health.failure.text ? ": " : "",
			    sched->health.failure.text);
	}
	return 0;
}

int scheduler_flush_archive(
    struct host *h, unsigned timeout_ms, struct tally_errmsg *msg)
{
	struct repo_scheduler *sched;
	int err;

	if (!location_path(h, LOCATION_ARCHIVE))
		return location_no_archive(msg);
	sched = scheduler_lock(h);
	archiver_request_flush(sched);
	(void)uv_async_send(&sched->wake);
	err = wait_for_flush(sched,
	    tally_clock_mono_ns() + (tally_nsec)timeout_ms * NS_PER_MS, msg);
	sched->archiver.flushes--;
	scheduler_unlock(sched);
	return err;
}
