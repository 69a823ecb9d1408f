// SPDX-License-Identifier: Apache-2.0
/* Scheduling of scrub steps, which run on the apply thread. */
#include <config.h>

#include "daemon/repair/scrub.h"

#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>
#include <string.h>
#include <poll.h>
#include <inttypes.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"
#include "daemon/repair/quarantine.h"
#include "daemon/util/alarm.h"
#include "daemon/util/data_dir.h"
#include "daemon/util/restart.h"
#include "offline/raftdir.h"

enum {
	SCRUB_TICK_MS = 1000,
	SCRUB_RESCAN_MS = 250,
	SCRUB_SCANS_MAX = 12,    /* of a log that changes during each */
	SCRUB_SIGHTINGS = 3,     /* in a row, which confirm a defect */
	SCRUB_REWRITE_MS = 5000, /* between attempts to rewrite the store */
	SCRUB_STEP_BYTES = 256 << 10, /* bounds the delay of writes */
};

struct scrub {
	struct scrub_opts opts;
	struct blob *blob;
	bool is_search_failing; /* see quarantine_tick */
	bool is_holding_chunks; /* see scrub_check_quarantine */
	pthread_t thread;
	double credit_bytes; /* that the background scrub may verify */
	int64_t rewrite_ms;  /* monotonic time of the next attempt */

	pthread_mutex_t lock; /* protects the rest */
	pthread_cond_t wake;
	bool is_stopping;
	struct scrub_status status;
	bool wants_rehash;
	uint64_t rehashes_wanted, rehashes_done;
};

struct step {
	bool is_first; /* start a new pass */
	uint64_t total;
	struct store_scrub_result result;
};

static int on_step(struct store *store, void *arg)
{
	struct step *step = arg;
	struct store_txn *t;
	int err = store_begin_write(store, &t);

	if (err)
		return err;
	if (step->is_first)
		store_scrub_rewind(t);
	step->total = store_record_count(t);
	err = store_scrub_step(t, SCRUB_STEP_BYTES, &step->result);
	if (err) {
		store_abort(t);
		return err;
	}
	metrics_add(METRIC_STORE_SCRUBBED, step->result.records);
	metrics_add(METRIC_STORE_SCRUBS, step->result.is_complete);
	return store_commit(t);
}

/* Run a whole pass, reporting to s->status if is_requested. */
static int scrub_store(struct scrub *s, bool is_requested)
{
	struct step step = {.is_first = true};
	int err = 0;

	while (!err && !step.result.is_complete) {
		err = apply_call(s->opts.apply, on_step, &step);
		step.is_first = false;
		pthread_mutex_lock(&s->lock);
		if (is_requested) {
			s->status.records += step.result.records;
			s->status.records_total = step.total;
		}
		if (s->is_stopping)
			err = TALLY_EINTR;
		pthread_mutex_unlock(&s->lock);
	}
	return err;
}

/* Scan the log once. Fails with TALLY_ECORRUPT if it looks corrupt, and with
 * TALLY_ENOTFOUND if libraft has renamed or deleted a file meanwhile.
 *
 * The log must reach the lowest mark of all scans, which is *marked. With later
 * marks, the same loss would have another description each time. */
static int scrub_scan_log(
    struct scrub *s, uint64_t *marked, struct tally_errmsg *out)
{
	const struct tally_path dir = data_dir_path(s->opts.data_dir, "raft");
	const uint8_t *cluster = store_cluster_id(s->opts.store);
	struct raftdir *log = tally_new(struct raftdir);
	struct raftdir_mark mark;
	const bool has_mark = raftdir_mark_read(s->opts.data_dir, &mark);
	int err = raftdir_scan(dir.s, NULL, NULL, log, out);

	if (has_mark)
		mark.last_index = *marked = MIN(*marked, mark.last_index);
	if (!err)
		(void)raftdir_compare_mark(has_mark ? &mark : nullptr,
		    node_view(s->opts.node).id, cluster, log);
	/* The scan ends with the files that change. Whatever has happened
	 * there, its findings in the snapshot and the earlier files stand. */
	if (log->snapshot.index &&
	    !raftdir_snapshot_matches(&log->snapshot, cluster))
		err = tally_fail(out, TALLY_ECORRUPT,
		    "raft log %s: snapshot %" PRIu64 " is corrupt", dir.s,
		    log->snapshot.index);
	else if (log->state == RAFTDIR_CORRUPT)
		err = tally_fail(out, TALLY_ECORRUPT,
		    "raft log %s: %s, byte %" PRIu64 ": %s", dir.s, log->file,
		    log->offset, log->why);
	free(log);
	return err;
}

/* A single node continues, since it needs its log only at the next start. */
static void scrub_report_log(struct scrub *s, const char *reason)
{
	if (node_has_other_voters(s->opts.node))
		restart_now(RESTART_SUSPECT, reason);
	alarm_raise(ALARM_CORRUPT, "%s", reason);
}

/* The log is read only at startup, so corruption could accumulate on a majority
 * unnoticed. A scan races with libraft's writes; only a defect that stays the
 * same is reported. */
static int scrub_log(struct scrub *s)
{
	struct tally_errmsg found, previous = {""};
	uint64_t marked = UINT64_MAX;
	int sightings = 0;

	for (int i = 0; i < SCRUB_SCANS_MAX; i++) {
		const int err = scrub_scan_log(s, &marked, &found);

		if (err != TALLY_ECORRUPT && err != TALLY_ENOTFOUND)
			return err;
		if (strcmp(found.text, previous.text) != 0)
			sightings = 0;
		if (err == TALLY_ECORRUPT && ++sightings == SCRUB_SIGHTINGS) {
			scrub_report_log(s, found.text);
			return err;
		}
		previous = found;
		(void)poll(NULL, 0, SCRUB_RESCAN_MS);
	}
	return 0;
}

static int on_chunk(const struct blob_check *done, uint64_t total, void *arg)
{
	struct scrub *s = arg;
	bool is_stopping;

	pthread_mutex_lock(&s->lock);
	s->status.chunks = *done;
	s->status.chunks_total = total;
	is_stopping = s->is_stopping;
	pthread_mutex_unlock(&s->lock);
	return is_stopping ? TALLY_EINTR : 0;
}

static void scrub_everything(struct scrub *s)
{
	int err = scrub_store(s, true);

	if (!err)
		err = scrub_log(s);
	if (!err)
		err = blob_scrub_all(s->blob, on_chunk, s);
	tally_log(err ? TALLY_LOG_WARN : TALLY_LOG_INFO, "scrub finished",
	    F_STR("result",
		err ? tally_err_text(err) : "the store and the log are intact"),
	    F_END);
	pthread_mutex_lock(&s->lock);
	s->status.err = err;
	s->status.is_running = false;
	pthread_mutex_unlock(&s->lock);
}

/* Spend one tick's share of the period. */
static void scrub_background(struct scrub *s)
{
	struct apply_view v;
	struct step step = {0};
	double cost;

	if (!s->opts.period_s)
		return;
	v = apply_view(s->opts.apply);
	cost = v.live_bytes < SCRUB_STEP_BYTES ? (double)v.live_bytes
					       : SCRUB_STEP_BYTES;
	s->credit_bytes += (double)v.live_bytes / s->opts.period_s;
	while (s->credit_bytes >= cost) {
		s->credit_bytes -= cost;
		if (apply_call(s->opts.apply, on_step, &step) ||
		    step.result.is_complete)
			s->credit_bytes = 0;
	}
	if (step.result.is_complete)
		(void)scrub_log(s);
}

static int on_rewrite(struct store *store, void *arg)
{
	(void)arg;
	return store_compact(store, NULL);
}

/* Write a deleted store file back. The open file is the only copy, so the
 * process must survive a failure. */
static void scrub_rewrite(struct scrub *s, const char *path)
{
	int err;

	if (tally_clock_mono_ms() < s->rewrite_ms)
		return;
	err = apply_call(s->opts.apply, on_rewrite, NULL);
	if (err) {
		s->rewrite_ms = tally_clock_mono_ms() + SCRUB_REWRITE_MS;
		alarm_raise(ALARM_STORE_DELETED,
		    "the store file was deleted and cannot be written again: %s",
		    tally_err_text(err));
	} else {
		tally_log(TALLY_LOG_WARN,
		    "the store file was deleted; wrote it again",
		    F_STR("file", path), F_END);
	}
}

static void scrub_check_file(struct scrub *s)
{
	const struct tally_path path =
	    data_dir_path(s->opts.data_dir, "state/data.mdb");
	struct store_txn *t;

	if (store_begin_read(s->opts.store, &t) == 0) /* reports any defect */
		store_abort(t);
	if (store_is_unlinked(s->opts.store)) {
		if (access(path.s, F_OK) == 0)
			restart_now(RESTART_INVALID,
			    "the store file was replaced while it was in use");
		if (node_has_other_voters(s->opts.node))
			restart_now(
			    RESTART_SUSPECT, "the store file was deleted");
		scrub_rewrite(s, path.s);
	} else {
		alarm_clear(ALARM_STORE_DELETED);
	}
}

/* Files that may hold the only copy of a blob record also need its chunks. */
static void scrub_check_quarantine(struct scrub *s)
{
	bool must_hold = quarantine_tick(s->opts.data_dir,
	    apply_visible(s->opts.apply) > 0, &s->is_search_failing);

	if (must_hold != s->is_holding_chunks)
		blob_hold(s->blob, must_hold);
	s->is_holding_chunks = must_hold;
}

static void scrub_tick(struct scrub *s)
{

	scrub_check_file(s);
	/* A joining node has no log files yet. */
	if (node_view(s->opts.node).last_index &&
	    !raftdir_has_files(data_dir_path(s->opts.data_dir, "raft").s))
		scrub_report_log(s, "the Raft log was deleted");
	if (node_view(s->opts.node).disk_full && apply_visible(s->opts.apply))
		quarantine_shrink(s->opts.data_dir);
	scrub_check_quarantine(s);
	scrub_background(s);
}

static void *scrub_main(void *arg)
{
	struct scrub *s = arg;

	pthread_mutex_lock(&s->lock);
	while (!s->is_stopping) {
		uint64_t wanted = s->rehashes_wanted;
		bool is_rehash = s->wants_rehash && wanted != s->rehashes_done;
		bool is_requested = s->status.is_running;

		pthread_mutex_unlock(&s->lock);
		is_rehash = is_rehash && scrub_store(s, false) == 0;
		if (is_requested)
			scrub_everything(s);
		else
			scrub_tick(s);
		pthread_mutex_lock(&s->lock);
		if (is_rehash)
			s->rehashes_done = wanted;
		if (!s->is_stopping && !s->status.is_running)
			(void)tally_cond_wait_ms(
			    &s->wake, &s->lock, SCRUB_TICK_MS);
	}
	pthread_mutex_unlock(&s->lock);
	return NULL;
}

struct scrub *scrub_new(const struct scrub_opts *opts)
{
	struct scrub *s = tally_new(struct scrub);

	s->opts = *opts;
	(void)pthread_mutex_init(&s->lock, NULL);
	tally_cond_init(&s->wake);
	return s;
}

void scrub_run(struct scrub *s, struct blob *blob)
{
	s->blob = blob;
	scrub_check_quarantine(s);
	if (tally_thread_start(&s->thread, "scrub", scrub_main, s))
		tally_die("cannot start a thread", "scrub", TALLY_ENOMEM);
}

void scrub_stop(struct scrub *s)
{
	pthread_mutex_lock(&s->lock);
	s->is_stopping = true;
	pthread_cond_signal(&s->wake);
	pthread_mutex_unlock(&s->lock);
	(void)pthread_join(s->thread, NULL);
}

void scrub_free(struct scrub *s)
{
	(void)pthread_cond_destroy(&s->wake);
	(void)pthread_mutex_destroy(&s->lock);
	free(s);
}

void scrub_request(struct scrub *s)
{
	pthread_mutex_lock(&s->lock);
	if (!s->status.is_running)
		s->status = (struct scrub_status){
		    .number = s->status.number + 1, .is_running = true};
	pthread_cond_signal(&s->wake);
	pthread_mutex_unlock(&s->lock);
}

void scrub_status(struct scrub *s, struct scrub_status *out)
{
	pthread_mutex_lock(&s->lock);
	*out = s->status;
	pthread_mutex_unlock(&s->lock);
}

bool scrub_rehash(bool is_wanted, void *scrub)
{
	struct scrub *s = scrub;
	bool is_done;

	pthread_mutex_lock(&s->lock);
	if (is_wanted && !s->wants_rehash) {
		s->rehashes_wanted++;
		pthread_cond_signal(&s->wake);
	}
	s->wants_rehash = is_wanted;
	is_done = is_wanted && s->rehashes_done == s->rehashes_wanted;
	pthread_mutex_unlock(&s->lock);
	return is_done;
}
