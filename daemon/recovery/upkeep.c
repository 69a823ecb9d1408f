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
 *
 * The journal is released only up to a revision that a successful step has
 * reported, and blob chunks are retained while the archive may need them. Both
 * yield to writes that need the disk space.
 */
#include <config.h>

#include "daemon/recovery/upkeep_priv.h"

#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "base/log.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/cluster_clock.h"

enum {
	TICK_MS = 100,
	WRITER_RETRY_MS = 1000,
	KEEPER_RETRY_MS = 5000,
	WANT_LAG_MS = 300,  /* after which executed writes are committed */
	HOLD_LAG_MS = 2000, /* after which chunks are retained */
	STOP_FLUSH_MS = 3000,
	STOP_HEADS_MS = 1000,
	/* Free space, in multiples of min_free_bytes, below which the archive
	 * yields to writes. Blobs are refused below 4. */
	DISK_FREE_FACTOR = 6,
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

static bool disk_is_low(const struct upkeep *u)
{
	const uint64_t low =
	    DISK_FREE_FACTOR * u->host->opts.conf->min_free_bytes;

	return u->node.disk_full ||
	       (u->node.disk_free && u->node.disk_free < low);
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

static void worker_start(struct worker *w, int (*run)(struct job *j))
{
	w->job.run = run;
	w->is_busy = true;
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

static void worker_take_result(struct worker *w)
{
	w->err = w->job.err;
	w->msg = w->job.msg;
	if (w->err && !*w->msg.text)
		(void)tally_fail(&w->msg, 0, "%s", tally_err_text(w->err));
	if (w->err && w->place == w->upkeep->archiver.place)
		metrics_add(METRIC_ARCHIVE_ERRORS, 1);
}

/* Open the repository, and learn the ID of the key. Runs on the worker. */
static int worker_open(struct worker *w, bool is_patient)
{
	struct host *h = w->upkeep->host;
	struct timeline_id timeline;
	int err = 0;

	if (!w->repo)
		err = location_open(h, w->place->kind, is_patient,
		    &w->job.progress, &w->repo, &w->job.msg);
	if (!err)
		err = repo_own_timeline(w->repo,
		    store_cluster_id(h->opts.store), &timeline, &w->job.msg);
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
	int err = p->keeper ? 0 : worker_open(&p->worker, true);

	if (!err && !p->keeper) {
		const struct repo_origin origin = location_origin(h);

		p->keeper = keeper_new(p->worker.repo, &origin);
	}
	if (!err)
		err = upkeep_check_volume(h, p->kind, &j->msg);
	return err ? err : keeper_check(p->keeper, &p->facts, &j->msg);
}

static int run_act(struct job *j)
{
	struct place *p = list_of(j, struct place, worker.job);
	struct host *h = p->worker.upkeep->host;
	int err = upkeep_check_volume(h, p->kind, &j->msg);

	if (p->facts.has_archive) /* see retain */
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
	struct keeper_facts f = {.now_ms = u->now_ms,
	    .time = {time.earliest_ns, time.is_confirmed},
	    .limits = limits_of(u->host->opts.conf),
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
	const bool is_checked = w->job.run == run_check && !w->job.err;

	if (p->keeper)
		p->report = *keeper_report(p->keeper);
	if (is_checked) {
		strcpy(p->report_head, p->facts.head);
		return;
	}
	worker_take_result(w);
	w->due_ms = u->now_ms + p->wait_ms;
	p->passes_ended++;
}

/* Report whether the pass has finished its check, and has yet to act. */
static bool keeper_is_checked(const struct place *p)
{
	return !p->worker.is_busy && p->passes_ended < p->passes_begun;
}

/* --- The journal writer */

/* An archive on the data disk must leave its last space to the store. */
static int check_shared_disk(const struct archiver *a, struct tally_errmsg *msg)
{
	const struct conf *conf = a->worker.upkeep->host->opts.conf;
	struct stat data, archive;

	if (a->is_disk_low && stat(a->place->path, &archive) == 0 &&
	    stat(conf->data_dir, &data) == 0 && data.st_dev == archive.st_dev)
		return tally_fail(msg, TALLY_EFULL,
		    "the disk that it shares with the data is almost full");
	return 0;
}

static int run_step(struct job *j)
{
	struct archiver *a = list_of(j, struct archiver, worker.job);
	struct host *h = a->worker.upkeep->host;
	const tally_nsec start_ns = tally_clock_mono_ns();
	int err = a->writer ? 0 : worker_open(&a->worker, false);
	const struct writer_view *view;
	uint64_t before;

	if (err)
		return err;
	if (!a->writer) {
		const struct repo_origin origin = location_origin(h);

		a->writer = journal_writer_new(a->worker.repo, &origin);
	}
	view = journal_writer_view(a->writer);
	before = view->archived;
	err = upkeep_check_volume(h, a->place->kind, &j->msg);
	if (!err && (!view->is_open || a->facts.revision > before))
		err = check_shared_disk(a, &j->msg);
	if (err || a->must_close)
		journal_writer_close(a->writer);
	if (!err)
		err = journal_writer_step(
		    a->writer, &a->facts, &a->has_more, &j->msg);
	view = journal_writer_view(a->writer);
	if (!err && view->is_writer && view->archived > before)
		metrics_observe(METRIC_H_ARCHIVE_WRITE,
		    (uint64_t)(tally_clock_mono_ns() - start_ns));
	return err;
}

/* Without a leader, no node can tell until when a revision was current. */
static bool is_flushed(const struct upkeep *u, uint64_t revision, tally_nsec ns)
{
	const struct archiver *a = &u->archiver;

	return !a->worker.err && archiver_is_vouched_for(a) &&
	       a->view.archived >= revision &&
	       (a->view.covered_ns >= ns || !u->node.leader_id);
}

static bool follows_leader(const struct upkeep *u)
{
	struct peer_self self = {0};

	if (u->host->parts.peer)
		peer_self(u->host->parts.peer, &self);
	return u->node.is_leader ? u->node.ready
				 : u->node.leader_id && !self.is_stale;
}

static void writer_start_if_due(struct upkeep *u)
{
	struct archiver *a = &u->archiver;
	struct apply *apply = u->host->parts.apply;
	const tally_nsec time_ns = cluster_clock_ns();
	const uint64_t executed = apply_executed_revision(apply);
	const uint64_t visible = apply_visible_revision(apply);
	const bool is_urgent =
	    a->flushes && !is_flushed(u, a->flush_revision, a->flush_ns);

	if (visible < executed &&
	    (is_urgent || health_lag_ms(u) >= WANT_LAG_MS))
		apply_want(apply, apply_executed(apply));
	if (a->worker.is_busy || u->now_ms < a->worker.due_ms)
		return;
	a->facts = (struct writer_facts){.now_ms = u->now_ms,
	    .time_ns = time_ns,
	    .revision = visible,
	    .is_current = visible >= executed && follows_leader(u),
	    .is_leader = u->node.is_leader,
	    .is_alone = u->node.members == 1,
	    .is_urgent = is_urgent,
	    .head = heads_revision(u)};
	a->must_close = a->keeper_holes != a->place->report.holes;
	a->keeper_holes = a->place->report.holes;
	a->is_disk_low = disk_is_low(u);
	a->has_more = false;
	worker_start(&a->worker, run_step);
}

static void writer_finish_job(struct upkeep *u)
{
	struct archiver *a = &u->archiver;
	struct worker *w = &a->worker, *keeper = &a->place->worker;

	if (w->err && !w->job.err) /* the destination is back */
		a->place->is_woken = true;
	worker_take_result(w);
	if (a->writer)
		a->view = *journal_writer_view(a->writer);
	if (!w->err && a->view.is_open)
		a->released = MIN(a->view.archived, a->facts.revision);
	if (w->err == TALLY_EFULL) /* retention may help */
		keeper->due_ms =
		    MIN(keeper->due_ms, u->now_ms + KEEPER_RETRY_MS);
	w->due_ms = u->now_ms + (w->err           ? WRITER_RETRY_MS
				    : a->has_more ? 0
						  : TICK_MS / 2);
}

/* Retain the journal and the chunks that the writer or a base may need. */
static void retain(struct upkeep *u)
{
	struct archiver *a = &u->archiver;
	const struct place *p = a->place;
	const bool is_acting =
	    keeper_is_checked(p) ||
	    (p->worker.is_busy && p->worker.job.run == run_act);
	const bool is_behind = a->worker.err || health_lag_ms(u) >= HOLD_LAG_MS;
	const bool is_failing = *u->health.failure.text;
	const bool holds_chunks = u->phase < UPKEEP_CANCELLED && u->is_active &&
				  (disk_is_low(u) ? is_acting && !is_failing
						  : is_acting || is_behind);

	if (holds_chunks != a->holds_chunks)
		blob_hold_later(u->host->parts.blob, holds_chunks);
	a->holds_chunks = holds_chunks;
	store_journal_release(u->host->opts.store,
	    is_failing && u->node.disk_full ? host_revision(u->host)
					    : a->released);
}

/* --- The tick */

static void request_flush(struct upkeep *u)
{
	struct archiver *a = &u->archiver;

	a->flushes++;
	a->flush_ns = cluster_clock_ns();
	a->flush_revision = apply_executed_revision(u->host->parts.apply);
	if (!a->worker.err)
		a->worker.due_ms = 0;
}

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
	const bool is_done = !a->place || !u->is_active ||
			     is_flushed(u, a->flush_revision, a->flush_ns);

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
		if (keeper_is_checked(p))
			worker_start(&p->worker, run_act);
		else if (u->phase == UPKEEP_RUNNING || p == u->archiver.place)
			keeper_start_if_due(u, p);
	if (u->archiver.place)
		writer_start_if_due(u);
}

static void tick(struct host *h, void *state)
{
	struct upkeep *u = state;

	if (u->phase == UPKEEP_NEW || u->phase == UPKEEP_STOPPED)
		return;
	pthread_mutex_lock(&u->lock);
	u->now_ms = tally_clock_mono_ms();
	node_view(h->parts.node, &u->node);
	/* A joining node has no configuration until it has the state. */
	u->is_active = u->node.members && !host_check_readable(h, NULL);
	for (size_t i = 0; i < u->place_count; i++)
		if (worker_poll(&u->places[i].worker))
			keeper_finish_job(u, &u->places[i]);
	if (u->archiver.place && worker_poll(&u->archiver.worker))
		writer_finish_job(u);
	if (u->phase == UPKEEP_FLUSHING)
		finish_flushing(u);
	heads_update(u);
	health_update(u);
	if (u->archiver.place)
		retain(u);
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

void upkeep_wake(struct host *h)
{
	struct upkeep *u = upkeep_lock(h);

	for (size_t i = 0; i < u->place_count; i++)
		(void)upkeep_request_pass(u, &u->places[i]);
	upkeep_unlock(u);
}

static int fail_disabled(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ENOTSUP,
	    "this node has no archive; set archive.enabled, archive.dir or "
	    "archive.s3");
}

int upkeep_run(struct host *h, enum location_kind kind,
    struct job_progress *progress, struct tally_errmsg *msg)
{
	struct upkeep *u = upkeep_lock(h);
	struct place *p = upkeep_place(u, kind);
	const uint64_t pass = p ? upkeep_request_pass(u, p) : 0;
	int err = p ? 0 : fail_disabled(msg);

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

static int wait_for_flush(
    struct upkeep *u, tally_nsec until_ns, struct tally_errmsg *msg)
{
	const struct archiver *a = &u->archiver;
	const uint64_t revision = a->flush_revision;
	const tally_nsec ns = a->flush_ns;

	while (!is_flushed(u, revision, ns)) {
		if (a->worker.err == TALLY_ESTALE)
			return tally_fail(
			    msg, TALLY_ESTALE, "%s", a->worker.msg.text);
		if (u->phase >= UPKEEP_CANCELLED ||
		    !tally_cond_wait_until(&u->changed, &u->lock, until_ns))
			return tally_fail(msg, TALLY_EAGAIN,
			    "the archive in %s is behind%s%s", a->place->path,
			    *u->health.failure.text ? ": " : "",
			    u->health.failure.text);
	}
	return 0;
}

int upkeep_flush_archive(
    struct host *h, unsigned timeout_ms, struct tally_errmsg *msg)
{
	struct upkeep *u;
	int err;

	if (!location_path(h, LOCATION_ARCHIVE))
		return fail_disabled(msg);
	u = upkeep_lock(h);
	request_flush(u);
	(void)uv_async_send(&u->wake);
	err = wait_for_flush(
	    u, tally_clock_mono_ns() + (tally_nsec)timeout_ms * NS_PER_MS, msg);
	u->archiver.flushes--;
	upkeep_unlock(u);
	return err;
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
	request_flush(u);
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
