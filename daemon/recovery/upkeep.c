/* SPDX-License-Identifier: Apache-2.0
 *
 * Schedules the steps of the journal writer and the passes of the keepers.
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
 */
#include <config.h>

#include "daemon/recovery/upkeep_priv.h"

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

struct upkeep *upkeep_lock(struct host *h)
{
	struct upkeep *u = host_state(h, &upkeep_service);

	pthread_mutex_lock(&u->lock);
	return u;
}

void upkeep_unlock(struct upkeep *u)
{
	pthread_mutex_unlock(&u->lock);
}

struct place *upkeep_place(struct upkeep *u, enum location_kind kind)
{
	return kind == LOCATION_ARCHIVE ? u->archiver.place : u->places;
}

/* --- Workers */

/* Runs on the worker. */
static void on_job_done(struct job *j)
{
	struct worker *w = list_of(j, struct worker, job);

	w->is_finished = true;
	(void)uv_async_send(&w->upkeep->wake);
}

static void worker_init(
    struct worker *w, struct upkeep *u, struct place *p, const char *name)
{
	w->upkeep = u;
	w->place = p;
	w->job.done = on_job_done;
	w->pool = job_pool_new(
	    &(struct job_pool_opts){.name = name, .threads_max = 1});
}

void worker_start(struct worker *w, int (*run)(struct job *j))
{
	w->job.run = run;
	w->is_busy = true;
	w->branch = w->upkeep->heads.cluster.stored.branch;
	w->started_ms = w->upkeep->now_ms;
	if (job_submit(w->pool, &w->job))
		w->is_finished = true;
}

/* Note the job's progress, and return true once when it has finished. */
static bool worker_poll(struct worker *w)
{
	const uint64_t progress =
	    w->job.progress.done + w->job.progress.bytes_done;

	if (progress != w->progress)
		w->counted_ms = w->upkeep->now_ms;
	w->progress = progress;
	if (!atomic_exchange(&w->is_finished, false))
		return false;
	w->is_busy = false;
	return w->upkeep->phase < UPKEEP_CANCELLED;
}

void worker_take_result(struct worker *w)
{
	w->err = w->job.err;
	w->msg = w->job.msg;
	if (w->err && !*w->msg.text)
		(void)tally_fail(&w->msg, 0, "%s", tally_err_text(w->err));
	if (w->err && w->place == w->upkeep->archiver.place)
		metrics_add(METRIC_ARCHIVE_ERRORS, 1);
}

int worker_open(struct worker *w, bool is_patient)
{
	struct host *h = w->upkeep->host;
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
	memcpy(upkeep_lock(h)->key_id, timeline.key, CRYPT_ID_LEN);
	w->upkeep->has_key_id = true;
	upkeep_unlock(w->upkeep);
	return 0;
}

/* --- Keepers. A pass is two jobs, so that the findings of its check are
 * reported while a base is being written. */

static int run_check(struct job *j)
{
	struct place *p = list_of(j, struct place, worker.job);
	struct host *h = p->worker.upkeep->host;
	int err = upkeep_check_volume(h, p->kind, &j->msg);

	if (!err)
		err = worker_open(&p->worker, true);
	if (!err && !p->keeper) {
		const struct repo_origin origin = location_origin(h);

		p->keeper = keeper_new(p->worker.repo, &origin);
	}
	return err ? err : keeper_check(p->keeper, &p->facts, &j->msg);
}

static int run_act(struct job *j)
{
	struct place *p = list_of(j, struct place, worker.job);
	struct host *h = p->worker.upkeep->host;
	int err = upkeep_check_volume(h, p->kind, &j->msg);

	if (p->facts.has_archive) /* see archiver_retain */
		blob_wait_for_collection(h->parts.blob);
	return err ? err
		   : keeper_act(p->keeper, &p->facts, &p->wait_ms, &j->msg);
}

static struct repo_limits limits_of(const struct conf *c)
{
	return (struct repo_limits){.keep = c->backup.keep,
	    .backup_max_age_ns = (tally_nsec)c->backup.max_age_s * NS_PER_S,
	    .archive_max_age_ns = (tally_nsec)c->archive.max_age_s * NS_PER_S,
	    .archive_max_bytes = c->archive.max_bytes,
	    .base_every_ns = (tally_nsec)c->archive.base_every_s * NS_PER_S};
}

/* Start a pass if it is time, or if the facts of the last one are outdated. */
static void keeper_start_if_due(struct upkeep *u, struct place *p)
{
	const struct archiver *a = &u->archiver;
	const struct cluster_time time = cluster_clock_read();
	const tally_nsec aged_ns = age_clock_read(
	    &p->clock, MAX(apply_history(u->host->parts.apply).aged_ns,
			   p->report.is_valid && !p->report.oldest_ns
			       ? time.earliest_ns /* there is nothing to lose */
			       : p->report.oldest_ns));
	struct keeper_facts f = {.now_ms = u->now_ms,
	    .time = {time.earliest_ns, time.is_confirmed,
		MAX(time.earliest_ns - aged_ns, 0)},
	    .limits = limits_of(u->host->opts.conf),
	    .log_format =
		MAX(u->expected_format, apply_log_format(u->host->parts.apply)),
	    .is_leader = u->node.is_leader,
	    .has_archive = p == a->place};

	if (p->worker.is_busy)
		return;
	if (p->kind == LOCATION_BACKUPS)
		strcpy(f.head, p->head.known.backup);
	if (f.has_archive) {
		f.writer = a->view;
		f.is_diverged = a->worker.err == TALLY_ESTALE;
	}
	if (!p->is_woken && u->now_ms < p->worker.due_ms &&
	    p->worker.branch == u->heads.cluster.stored.branch &&
	    f.is_diverged == p->facts.is_diverged &&
	    f.writer.generation == p->facts.writer.generation &&
	    f.time.is_confirmed == p->facts.time.is_confirmed &&
	    strcmp(f.head, p->facts.head) == 0 &&
	    memcmp(&f.limits, &p->facts.limits, sizeof(f.limits)) == 0)
		return;
	p->facts = f;
	p->is_woken = false;
	p->wait_ms = KEEPER_RETRY_MS;
	p->passes_begun++;
	worker_start(&p->worker, run_check);
}

static void keeper_finish_job(struct upkeep *u, struct place *p)
{
	struct worker *w = &p->worker;

	p->is_checked = w->job.run == run_check && !w->job.err;
	if (p->keeper)
		p->report = *keeper_report(p->keeper);
	if (p->is_checked) {
		strcpy(p->report_head, p->facts.head);
		return;
	}
	worker_take_result(w);
	w->due_ms = u->now_ms + p->wait_ms;
	p->passes_ended++;
}

/* --- The tick */

static void cancel_workers(struct upkeep *u)
{
	for (size_t i = 0; i < u->place_count; i++)
		job_pool_cancel(u->places[i].worker.pool);
	if (u->archiver.place)
		job_pool_cancel(u->archiver.worker.pool);
	u->phase = UPKEEP_CANCELLED;
	u->phase_end_ms = u->now_ms + STOP_HEADS_MS;
	u->heads.is_urgent = true;
}

static void finish_flushing(struct upkeep *u)
{
	const struct archiver *a = &u->archiver;
	const bool is_done =
	    !a->place || !u->is_active ||
	    archiver_is_flushed(u, a->flush_revision, a->flush_ns);

	if (!is_done && u->now_ms < u->phase_end_ms)
		return;
	if (!is_done)
		tally_log(TALLY_LOG_WARN,
		    "the next start completes the archive",
		    F_STR("reason", *u->health.failure.text
					? u->health.failure.text
					: "the archive is behind"),
		    F_END);
	cancel_workers(u);
}

static void finish_stopping(struct upkeep *u)
{
	bool is_busy = u->archiver.worker.is_busy;

	for (size_t i = 0; i < u->place_count; i++)
		is_busy |= u->places[i].worker.is_busy;
	if (is_busy || (!heads_are_settled(u) && u->now_ms < u->phase_end_ms))
		return;
	u->phase = UPKEEP_STOPPED;
	(void)uv_timer_stop(&u->timer);
	host_job_end(u->host);
}

static void start_jobs(struct upkeep *u)
{
	for (struct place *p = u->places; p < u->places + u->place_count; p++)
		if (p->is_checked && !p->worker.is_busy)
			worker_start(&p->worker, run_act);
		else if (u->phase == UPKEEP_RUNNING || p == u->archiver.place)
			keeper_start_if_due(u, p);
	if (u->archiver.place)
		archiver_start_if_due(u);
}

static void tick(struct host *h, void *state)
{
	struct upkeep *u = state;

	if (u->phase == UPKEEP_NEW || u->phase == UPKEEP_STOPPED)
		return;
	pthread_mutex_lock(&u->lock);
	u->now_ms = tally_clock_mono_ms();
	u->node = node_view(h->parts.node);
	/* A joining node has no configuration until it has the state. */
	u->is_active = u->node.members && !host_check_readable(h, NULL);
	for (size_t i = 0; i < u->place_count; i++)
		if (worker_poll(&u->places[i].worker))
			keeper_finish_job(u, &u->places[i]);
	if (u->archiver.place && worker_poll(&u->archiver.worker))
		archiver_finish_job(u);
	if (u->phase == UPKEEP_FLUSHING)
		finish_flushing(u);
	heads_update(u);
	health_update(u);
	if (u->archiver.place)
		archiver_retain(u);
	if (u->phase == UPKEEP_CANCELLED)
		finish_stopping(u);
	else if (u->is_active)
		start_jobs(u);
	pthread_cond_broadcast(&u->changed);
	pthread_mutex_unlock(&u->lock);
}

/* --- Requests */

uint64_t upkeep_request_pass(struct upkeep *u, struct place *p)
{
	p->is_woken = true;
	(void)uv_async_send(&u->wake);
	return p->passes_begun + 1;
}

void upkeep_expect_format(struct host *h, uint32_t log_format)
{
	struct upkeep *u = upkeep_lock(h);

	u->expected_format = log_format;
	upkeep_unlock(u);
}

void upkeep_wake(struct host *h)
{
	struct upkeep *u = upkeep_lock(h);

	for (size_t i = 0; i < u->place_count; i++)
		(void)upkeep_request_pass(u, &u->places[i]);
	upkeep_unlock(u);
}

int upkeep_run(struct host *h, enum location_kind kind,
    struct job_progress *progress, struct tally_errmsg *msg)
{
	struct upkeep *u = upkeep_lock(h);
	struct place *p = upkeep_place(u, kind);
	const uint64_t pass = p ? upkeep_request_pass(u, p) : 0;
	int err =
	    p ? 0 : tally_fail(msg, TALLY_ENOTSUP, "this node has no archive");

	while (!err && p->passes_ended < pass) {
		(void)tally_cond_wait_ms(&u->changed, &u->lock, TICK_MS);
		if (job_is_cancelled(progress) || u->phase > UPKEEP_RUNNING)
			err = tally_fail(msg, TALLY_EINTR, "cancelled");
		else if (!u->is_active)
			err = tally_fail(msg, TALLY_EAGAIN,
			    "this node has no current copy of the data");
		else if (!p->worker.err) /* otherwise, that of an older pass */
			err = health_check_keeper(p, msg);
	}
	if (!err)
		err = health_check_keeper(p, msg);
	upkeep_unlock(u);
	return err;
}

void upkeep_report(
    struct host *h, enum location_kind kind, struct keeper_report *out)
{
	struct upkeep *u = upkeep_lock(h);
	const struct place *p = upkeep_place(u, kind);

	*out = p ? p->report : (struct keeper_report){0};
	upkeep_unlock(u);
}

/* --- The service */

static void on_timer(uv_timer_t *timer)
{
	tick(((struct upkeep *)timer->data)->host, timer->data);
}

static void on_wake(uv_async_t *async)
{
	tick(((struct upkeep *)async->data)->host, async->data);
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	struct upkeep *u = state;

	u->host = h;
	u->timer.data = u->wake.data = u;
	(void)pthread_mutex_init(&u->lock, NULL);
	tally_cond_init(&u->changed);
	tally_buf_init(&u->heads.rows, HEADS_MAX * HEAD_LEN);
	for (enum location_kind kind = 0; kind < LOCATION_KINDS; kind++) {
		const char *path = location_path(h, kind);
		struct place *p = u->places;

		if (path && path != p->path) {
			p += u->place_count++;
			p->kind = kind;
			p->path = path;
			worker_init(&p->worker, u, p, "keeper");
		}
		if (path && kind == LOCATION_ARCHIVE) {
			u->archiver.place = p;
			worker_init(&u->archiver.worker, u, p, "archive");
		}
	}
	(void)uv_timer_init(h->opts.loop, &u->timer);
	return uv_async_init(h->opts.loop, &u->wake, on_wake)
		   ? tally_fail(
			 msg, TALLY_ENOMEM, "cannot set up the API event loop")
		   : 0;
}

/* Begin as early as possible, so that the first base precedes all writes. */
static void on_visible(struct host *h, void *state)
{
	struct upkeep *u = state;

	if (u->phase == UPKEEP_NEW) {
		pthread_mutex_lock(&u->lock);
		heads_init(u);
		u->phase = UPKEEP_RUNNING;
		pthread_mutex_unlock(&u->lock);
		if (u->archiver.place)
			(void)uv_timer_start(
			    &u->timer, on_timer, TICK_MS, TICK_MS);
	}
	if (!u->is_active || u->heads.is_urgent)
		tick(h, u);
}

static void on_cancel(struct host *h, void *state)
{
	struct upkeep *u = state;

	if (u->phase != UPKEEP_RUNNING)
		return;
	host_job_begin(h);
	pthread_mutex_lock(&u->lock);
	u->phase = UPKEEP_FLUSHING;
	u->phase_end_ms = tally_clock_mono_ms() + STOP_FLUSH_MS;
	archiver_request_flush(u);
	pthread_mutex_unlock(&u->lock);
	(void)uv_timer_start(&u->timer, on_timer, 0, TICK_MS / 5);
}

static void on_close(struct host *h, void *state)
{
	struct upkeep *u = state;

	(void)h;
	job_pool_free(u->archiver.worker.pool);
	journal_writer_free(u->archiver.writer);
	repo_close(u->archiver.worker.repo);
	for (size_t i = 0; i < u->place_count; i++) {
		job_pool_free(u->places[i].worker.pool);
		keeper_free(u->places[i].keeper);
		repo_close(u->places[i].worker.repo);
	}
	tally_buf_fini(&u->heads.rows);
	(void)pthread_cond_destroy(&u->changed);
	(void)pthread_mutex_destroy(&u->lock);
}

const struct service upkeep_service = {
    .size = sizeof(struct upkeep),
    .open = on_open,
    .on = {[SERVICE_VISIBLE] = on_visible,
	[SERVICE_SECOND] = tick,
	[SERVICE_CANCEL] = on_cancel,
	[SERVICE_CLOSE] = on_close},
};
