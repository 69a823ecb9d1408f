/* SPDX-License-Identifier: Apache-2.0
 *
 * Schedules the steps of the journal writer and the passes of the retention
 * workers.
 *
 * Each has a worker of its own, so a destination that hangs stops nothing else.
 * The API thread does everything else in one function, tick: it collects the
 * results of finished jobs, updates heads and health, and starts the jobs that
 * are due, with fresh facts. Other threads leave requests, and wait for a tick.
 *
 *   NEW -> RUNNING -> FLUSHING -> CANCELLED -> STOPPED
 *
 * At a shutdown, FLUSHING archives the last writes, and CANCELLED records the
 * heads; both have time limits. A worker that never returns is left to the
 * host's deadline for draining.
 *
 * A retention pass is two jobs. Its state is in worker.is_busy and is_checked:
 *
 *          due               succeeds           same or later tick
 *   IDLE ------> CHECKING -----------> CHECKED -------------------> ACTING
 *     ^              | fails                                          |
 *     +--------------+------------------------------------------------+
 *
 * Invariants:
 *
 * 1. A worker has one job at a time, which owns its repository and its facts.
 *    The tick changes the facts and copies the results only between jobs.
 * 2. A pass acts only after its own check has succeeded, and on the same facts.
 *    No other pass begins while is_checked is set.
 * 3. No job starts unless the node has a valid copy of its cluster's state, and
 *    each checks first that its volume is mounted. An empty store or mount
 *    point is therefore not mistaken for the real one.
 * 4. The journal is released only up to a revision that a successful step found
 *    in both the archive and this store. The exception is a failing archive on
 *    a node whose disk is full: writes then take precedence.
 * 5. Chunks are not collected under a base that is being written. The tick
 *    calls archiver_retain before it starts ACTING, which waits for a running
 *    collection. This yields only to a shutdown, to the loss of the node's
 *    state, or to a failing archive when the disk is low.
 *
 * scheduler_head.c has the rules for heads, and restore_job.c for restores.
 */
#include <config.h>

#include "daemon/recovery/scheduler_priv.h"

#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/cluster_clock.h"

enum {
	STOP_FLUSH_MS = 3000,
	STOP_HEADS_MS = 1000,
};

struct repo_scheduler *scheduler_lock(struct host *h)
{
	struct repo_scheduler *sched = host_state(h, &scheduler_service);

	pthread_mutex_lock(&sched->lock);
	return sched;
}

void scheduler_unlock(struct repo_scheduler *sched)
{
	pthread_mutex_unlock(&sched->lock);
}

struct scheduled_location *scheduler_place(
    struct repo_scheduler *sched, enum location_kind kind)
{
	return kind == LOCATION_ARCHIVE ? sched->archiver.place : sched->places;
}

/* --- Workers */

/* Runs on the worker. */
static void on_job_done(struct job *j)
{
	struct worker *w = list_of(j, struct worker, job);

	w->is_finished = true;
	(void)uv_async_send(&w->scheduler->wake);
}

static void worker_init(struct worker *w, struct repo_scheduler *sched,
    struct scheduled_location *p, const char *name)
{
	w->scheduler = sched;
	w->place = p;
	w->job.done = on_job_done;
	w->pool = job_pool_new(
	    &(struct job_pool_opts){.name = name, .threads_max = 1});
}

void worker_start(struct worker *w, int (*run)(struct job *j))
{
	tally_assert(!w->is_busy); /* invariant 1 */
	w->job.run = run;
	w->is_busy = true;
	w->branch = w->scheduler->heads.cluster.stored.branch;
	w->started_ms = w->scheduler->now_ms;
	if (job_submit(w->pool, &w->job))
		w->is_finished = true;
}

/* Note the job's progress, and return true once when it has finished. */
static bool worker_poll(struct worker *w)
{
	const uint64_t progress =
	    w->job.progress.done + w->job.progress.bytes_done;

	if (progress != w->progress)
		w->counted_ms = w->scheduler->now_ms;
	w->progress = progress;
	if (!atomic_exchange(&w->is_finished, false))
		return false;
	w->is_busy = false;
	return w->scheduler->phase < SCHEDULER_CANCELLED;
}

void worker_take_result(struct worker *w)
{
	w->err = w->job.err;
	w->msg = w->job.msg;
	if (w->err && !*w->msg.text)
		(void)tally_fail(&w->msg, 0, "%s", tally_err_text(w->err));
	if (w->err && w->place == w->scheduler->archiver.place)
		metrics_add(METRIC_ARCHIVE_ERRORS, 1);
}

int worker_open(struct worker *w, bool is_patient)
{
	struct host *h = w->scheduler->host;
	struct timeline_id timeline;
	int err = 0;

	if (!w->repo)
		err = location_open(h, w->place->kind, is_patient,
		    &w->job.progress, &w->repo, &w->job.msg);
	if (err)
		return err;
	w->repo->opts.branch = 0; /* so that the ID is only that of the key */
	err = repo_own_timeline(
	    w->repo, store_cluster_id(h->opts.store), &timeline, &w->job.msg);
	w->repo->opts.branch = w->branch;
	if (err)
		return err;
	memcpy(scheduler_lock(h)->key_id, timeline.key, CRYPT_ID_LEN);
	w->scheduler->has_key_id = true;
	scheduler_unlock(w->scheduler);
	return 0;
}

/* --- Retention workers. A pass is two jobs, so that the findings of its check
 * are reported while a base is being written. */

static int run_check(struct job *j)
{
	struct scheduled_location *p =
	    list_of(j, struct scheduled_location, worker.job);
	struct host *h = p->worker.scheduler->host;
	int err = scheduler_check_volume(h, p->kind, &j->msg);

	if (!err)
		err = worker_open(&p->worker, true);
	if (!err && !p->retention) {
		const struct repo_origin origin = location_origin(h);

		p->retention = retention_new(p->worker.repo, &origin);
	}
	return err ? err : retention_check(p->retention, &p->facts, &j->msg);
}

static int run_act(struct job *j)
{
	struct scheduled_location *p =
	    list_of(j, struct scheduled_location, worker.job);
	struct host *h = p->worker.scheduler->host;
	int err = scheduler_check_volume(h, p->kind, &j->msg);

	if (p->facts.has_archive) /* see archiver_retain */
		blob_wait_for_collection(h->parts.blob);
	return err ? err
		   : retention_act(
			 p->retention, &p->facts, &p->wait_ms, &j->msg);
}

static struct repo_limits limits_of(const struct conf *c)
{
	return (struct repo_limits){.keep = c->backup.keep,
	    .backup_max_age_ns = (tally_nsec)c->backup.max_age_s * NS_PER_S,
	    .archive_max_age_ns = (tally_nsec)c->archive.max_age_s * NS_PER_S,
	    .archive_max_bytes = c->archive.max_bytes,
	    .base_every_ns = (tally_nsec)c->archive.base_every_s * NS_PER_S};
}

/* Report whether an event, or f, has outdated the last pass. */
static bool retention_is_outdated(const struct repo_scheduler *sched,
    const struct scheduled_location *p, const struct retention_facts *f)
{
	const struct retention_facts *last = &p->facts;

	if (p->is_woken)
		return true;
	/* The last pass may have examined another timeline or journal. */
	if (p->worker.branch != sched->heads.cluster.stored.branch ||
	    f->is_diverged != last->is_diverged ||
	    f->writer.generation != last->writer.generation)
		return true;
	/* These decide what must exist, and what may be deleted. */
	return f->time.is_confirmed != last->time.is_confirmed ||
	       strcmp(f->head, last->head) != 0 ||
	       memcmp(&f->limits, &last->limits, sizeof(f->limits)) != 0;
}

static void retention_start_if_due(
    struct repo_scheduler *sched, struct scheduled_location *p)
{
	const struct archiver *a = &sched->archiver;
	const struct cluster_time time = cluster_clock_read();
	const tally_nsec aged_ns = age_clock_read(
	    &p->clock, MAX(apply_history(sched->host->parts.apply).aged_ns,
			   p->report.is_valid && !p->report.oldest_ns
			       ? time.earliest_ns /* there is nothing to lose */
			       : p->report.oldest_ns));
	struct retention_facts f = {.now_ms = sched->now_ms,
	    .time = {time.earliest_ns, time.is_confirmed,
		MAX(time.earliest_ns - aged_ns, 0)},
	    .limits = limits_of(sched->host->opts.conf),
	    .log_format = apply_log_format(sched->host->parts.apply),
	    .is_leader = sched->node.is_leader,
	    .is_bucket = object_store_is_s3(p->path),
	    .revision = apply_visible_revision(sched->host->parts.apply),
	    .has_archive = p == a->place};

	if (p->worker.is_busy)
		return;
	if (p->kind == LOCATION_BACKUPS)
		strcpy(f.head, p->head.known.backup);
	if (f.has_archive) {
		f.writer = a->view;
		f.is_diverged = a->worker.err == TALLY_ESTALE;
	}
	if (p->is_requested)
		f.reason = PASS_REQUESTED;
	else if (retention_is_outdated(sched, p, &f))
		f.reason = PASS_CHANGED;
	else if (sched->now_ms >= p->worker.due_ms)
		f.reason = PASS_ROUTINE;
	else
		return;
	tally_assert(!p->is_checked); /* invariant 2 */
	p->facts = f;
	p->is_woken = p->is_requested = false;
	p->wait_ms = RETENTION_RETRY_MS;
	p->passes_begun++;
	worker_start(&p->worker, run_check);
}

static void retention_finish_job(
    struct repo_scheduler *sched, struct scheduled_location *p)
{
	struct worker *w = &p->worker;

	p->is_checked = w->job.run == run_check && !w->job.err;
	if (p->retention)
		p->report = *retention_report(p->retention);
	if (p->is_checked) {
		strcpy(p->report_head, p->facts.head);
		return;
	}
	worker_take_result(w);
	w->due_ms = sched->now_ms + p->wait_ms;
	p->passes_ended++;
}

/* --- The tick */

static void cancel_workers(struct repo_scheduler *sched)
{
	for (size_t i = 0; i < sched->place_count; i++)
		job_pool_cancel(sched->places[i].worker.pool);
	if (sched->archiver.place)
		job_pool_cancel(sched->archiver.worker.pool);
	sched->phase = SCHEDULER_CANCELLED;
	sched->phase_end_ms = sched->now_ms + STOP_HEADS_MS;
	sched->heads.is_urgent = true;
}

static void finish_flushing(struct repo_scheduler *sched)
{
	const struct archiver *a = &sched->archiver;
	const bool is_done =
	    !a->place || !sched->is_active ||
	    archiver_is_flushed(sched, a->flush_revision, a->flush_ns);

	if (!is_done && sched->now_ms < sched->phase_end_ms)
		return;
	if (!is_done)
		tally_log(TALLY_LOG_WARN,
		    "the next start completes the archive",
		    F_STR("reason", *sched->health.failure.text
					? sched->health.failure.text
					: "the archive is behind"),
		    F_END);
	cancel_workers(sched);
}

static void finish_stopping(struct repo_scheduler *sched)
{
	bool is_busy = sched->archiver.worker.is_busy;

	for (size_t i = 0; i < sched->place_count; i++)
		is_busy |= sched->places[i].worker.is_busy;
	if (is_busy ||
	    (!heads_are_settled(sched) && sched->now_ms < sched->phase_end_ms))
		return;
	sched->phase = SCHEDULER_STOPPED;
	(void)uv_timer_stop(&sched->timer);
	host_job_end(sched->host);
}

static void start_jobs(struct repo_scheduler *sched)
{
	for (struct scheduled_location *p = sched->places;
	     p < sched->places + sched->place_count; p++)
		if (p->is_checked && !p->worker.is_busy)
			worker_start(&p->worker, run_act);
		else if (sched->phase == SCHEDULER_RUNNING ||
			 p == sched->archiver.place)
			retention_start_if_due(sched, p);
	if (sched->archiver.place)
		archiver_start_if_due(sched);
}

static void tick(struct host *h, void *state)
{
	struct repo_scheduler *sched = state;

	if (sched->phase == SCHEDULER_NEW || sched->phase == SCHEDULER_STOPPED)
		return;
	pthread_mutex_lock(&sched->lock);
	sched->now_ms = tally_clock_mono_ms();
	sched->node = node_view(h->parts.node);
	/* A joining node has no configuration until it has the state. */
	sched->is_active = sched->node.members && !host_check_readable(h, NULL);
	for (size_t i = 0; i < sched->place_count; i++)
		if (worker_poll(&sched->places[i].worker))
			retention_finish_job(sched, &sched->places[i]);
	if (sched->archiver.place && worker_poll(&sched->archiver.worker))
		archiver_finish_job(sched);
	if (sched->phase == SCHEDULER_FLUSHING)
		finish_flushing(sched);
	heads_update(sched);
	health_update(sched);
	archiver_judge_lineage(sched);
	if (sched->archiver.place)
		archiver_retain(sched);
	if (sched->phase == SCHEDULER_CANCELLED)
		finish_stopping(sched);
	else if (sched->is_active)
		start_jobs(sched);
	pthread_cond_broadcast(&sched->changed);
	pthread_mutex_unlock(&sched->lock);
}

/* --- Requests */

uint64_t scheduler_request_pass(struct repo_scheduler *sched,
    struct scheduled_location *p, enum pass_reason reason)
{
	p->is_woken = true;
	p->is_requested |= reason == PASS_REQUESTED;
	(void)uv_async_send(&sched->wake);
	return p->passes_begun + 1;
}

void scheduler_wake(struct host *h)
{
	struct repo_scheduler *sched = scheduler_lock(h);

	for (size_t i = 0; i < sched->place_count; i++)
		(void)scheduler_request_pass(
		    sched, &sched->places[i], PASS_REQUESTED);
	scheduler_unlock(sched);
}

int scheduler_run(struct host *h, enum location_kind kind,
    enum pass_reason reason, struct job_progress *progress,
    struct tally_errmsg *msg)
{
	struct repo_scheduler *sched = scheduler_lock(h);
	struct scheduled_location *p = scheduler_place(sched, kind);
	const uint64_t pass = p ? scheduler_request_pass(sched, p, reason) : 0;
	int err =
	    p ? 0 : tally_fail(msg, TALLY_ENOTSUP, "this node has no archive");

	while (!err && p->passes_ended < pass) {
		(void)tally_cond_wait_ms(
		    &sched->changed, &sched->lock, TICK_MS);
		if (job_is_cancelled(progress) ||
		    sched->phase > SCHEDULER_RUNNING)
			err = tally_fail(msg, TALLY_EINTR, "cancelled");
		else if (!sched->is_active)
			err = tally_fail(msg, TALLY_EAGAIN,
			    "this node has no current copy of the data");
		else if (!p->worker.err) /* otherwise, that of an older pass */
			err = health_check_retention(p, msg);
	}
	if (!err)
		err = health_check_retention(p, msg);
	scheduler_unlock(sched);
	return err;
}

void scheduler_report(
    struct host *h, enum location_kind kind, struct retention_report *out)
{
	struct repo_scheduler *sched = scheduler_lock(h);
	const struct scheduled_location *p = scheduler_place(sched, kind);

	*out = p ? p->report : (struct retention_report){0};
	scheduler_unlock(sched);
}

/* --- The service */

static void on_timer(uv_timer_t *timer)
{
	tick(((struct repo_scheduler *)timer->data)->host, timer->data);
}

static void on_wake(uv_async_t *async)
{
	tick(((struct repo_scheduler *)async->data)->host, async->data);
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	struct repo_scheduler *sched = state;

	sched->host = h;
	sched->timer.data = sched->wake.data = sched;
	(void)pthread_mutex_init(&sched->lock, NULL);
	tally_cond_init(&sched->changed);
	tally_buf_init(&sched->heads.rows, HEADS_MAX * HEAD_LEN);
	for (enum location_kind kind = 0; kind < LOCATION_KINDS; kind++) {
		const char *path = location_path(h, kind);
		struct scheduled_location *p = sched->places;

		if (path && path != p->path) {
			p += sched->place_count++;
			p->kind = kind;
			p->path = path;
			worker_init(&p->worker, sched, p, "retention");
		}
		if (path && kind == LOCATION_ARCHIVE) {
			sched->archiver.place = p;
			h->lineage = HOST_UNCOMPARED;
			worker_init(
			    &sched->archiver.worker, sched, p, "archive");
		}
	}
	(void)uv_timer_init(h->opts.loop, &sched->timer);
	return uv_async_init(h->opts.loop, &sched->wake, on_wake)
		   ? tally_fail(
			 msg, TALLY_ENOMEM, "cannot set up the API event loop")
		   : 0;
}

/* Begin as early as possible, so that the first base precedes all writes. */
static void on_visible(struct host *h, void *state)
{
	struct repo_scheduler *sched = state;

	if (sched->phase == SCHEDULER_NEW) {
		pthread_mutex_lock(&sched->lock);
		heads_init(sched);
		sched->phase = SCHEDULER_RUNNING;
		pthread_mutex_unlock(&sched->lock);
		if (sched->archiver.place)
			(void)uv_timer_start(
			    &sched->timer, on_timer, TICK_MS, TICK_MS);
	}
	if (!sched->is_active || sched->heads.is_urgent ||
	    h->lineage == HOST_ROLLED_BACK)
		tick(h, sched);
}

/* Another node may have accepted the rollback. The heads show that only after a
 * commit, which would otherwise take seconds. */
static void on_executed(struct host *h, void *)
{
	if (h->lineage == HOST_ROLLED_BACK)
		apply_want(h->parts.apply, apply_executed(h->parts.apply));
}

static void on_cancel(struct host *h, void *state)
{
	struct repo_scheduler *sched = state;

	if (sched->phase != SCHEDULER_RUNNING)
		return;
	host_job_begin(h);
	pthread_mutex_lock(&sched->lock);
	sched->phase = SCHEDULER_FLUSHING;
	sched->phase_end_ms = tally_clock_mono_ms() + STOP_FLUSH_MS;
	archiver_request_flush(sched);
	pthread_mutex_unlock(&sched->lock);
	(void)uv_timer_start(&sched->timer, on_timer, 0, TICK_MS / 5);
}

static void on_close(struct host *h, void *state)
{
	struct repo_scheduler *sched = state;

	(void)h;
	job_pool_free(sched->archiver.worker.pool);
	journal_writer_free(sched->archiver.writer);
	repo_close(sched->archiver.worker.repo);
	for (size_t i = 0; i < sched->place_count; i++) {
		job_pool_free(sched->places[i].worker.pool);
		retention_free(sched->places[i].retention);
		repo_close(sched->places[i].worker.repo);
		if (sched->phase != SCHEDULER_NEW)
			marker_fini(&sched->places[i].marker);
	}
	tally_buf_fini(&sched->heads.rows);
	(void)pthread_cond_destroy(&sched->changed);
	(void)pthread_mutex_destroy(&sched->lock);
}

const struct service scheduler_service = {
    .size = sizeof(struct repo_scheduler),
    .open = on_open,
    .on = {[SERVICE_EXECUTED] = on_executed,
	[SERVICE_VISIBLE] = on_visible,
	[SERVICE_SECOND] = tick,
	[SERVICE_CANCEL] = on_cancel,
	[SERVICE_CLOSE] = on_close},
};
