/* SPDX-License-Identifier: Apache-2.0
 *
 * The watchdog: the health of backups and the archive, as alarms, metrics and
 * status. It uses only this node's revision, the clocks and what the workers
 * last reported, so a worker that hangs cannot silence it.
 */
#include <config.h>

#include "daemon/recovery/scheduler_priv.h"

#include <inttypes.h>
#include <string.h>
#include <sys/param.h>

#include "base/duration.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "repo/retention/schedule.h"
#include "store/journal.h"

enum {
	LAG_SAMPLE_MS = 250,
	/* Without any progress. A retention worker's listings may take long. */
	WRITER_STALL_MS = 15000,
	RETENTION_STALL_MS = 120000,
	HOLE_ALARM_MS = 30000,    /* at least, so that monitoring sees it */
	OVERDUE_GRACE_MS = 10000, /* for a backup that has just become due */
	OVERDUE_AGE_MIN_S = 3600, /* a shorter max_age is only for retention */
};

static void set_alarm(enum alarm_kind kind, const char *text)
{
	if (*text)
		alarm_raise(kind, "%s", text);
	else
		alarm_clear(kind);
}

static struct tally_duration_text ms_text(tally_msec ms)
{
	return tally_duration_format((double)ms / MS_PER_S);
}

static tally_msec stalled_ms(const struct worker *w)
{
	return w->is_busy
		   ? w->scheduler->now_ms - MAX(w->started_ms, w->counted_ms)
		   : 0;
}

int health_check_retention(
    const struct scheduled_location *p, struct tally_errmsg *msg)
{
	const struct worker *w = &p->worker;

	if (stalled_ms(w) >= RETENTION_STALL_MS)
		return tally_fail(msg, TALLY_EAGAIN,
		    "the location has not responded for %s",
		    ms_text(stalled_ms(w)).text);
	return w->err ? tally_fail(msg, w->err, "%s", w->msg.text) : 0;
}

/* If the location is full, name what the operator can drop. */
static void add_remedy(
    const struct scheduled_location *p, int err, struct tally_errmsg *msg)
{
	if (err == TALLY_EFULL && *p->report.superseded.s)
		(void)tally_fail(msg, 0,
		    "no space is left; "
		    "`tally backup prune --from %s --timeline %s` drops a superseded timeline",
		    p->path, p->report.superseded.s);
}

void scheduler_explain_full(struct host *h, int err, struct tally_errmsg *msg)
{
	struct repo_scheduler *sched = scheduler_lock(h);

	add_remedy(sched->places, err, msg);
	scheduler_unlock(sched);
}

/* --- The archive */

static void sample_lag(struct repo_scheduler *sched)
{
	const uint64_t revision =
	    apply_executed_revision(sched->host->parts.apply);
	struct health *s = &sched->health;
	size_t n = 0;

	if (sched->archiver.released != s->archived)
		s->advanced_ms = sched->now_ms;
	s->archived = sched->archiver.released;
	/* The archiver reads only what is committed to the store. While the
	 * node's own disk prevents that, the destination is not to blame. */
	if (apply_visible_revision(sched->host->parts.apply) <= s->archived)
		s->advanced_ms = sched->now_ms;
	for (size_t i = 0; sched->is_active && i < s->sample_count; i++)
		if (s->samples[i].revision > s->archived)
			s->samples[n++] = s->samples[i];
	if (sched->is_active &&
	    revision > (n ? s->samples[n - 1].revision : s->archived)) {
		if (!n || (n < LAG_SAMPLES &&
			      sched->now_ms - s->samples[n - 1].since_ms >=
				  LAG_SAMPLE_MS))
			s->samples[n++].since_ms = sched->now_ms;
		s->samples[n - 1].revision = revision;
	}
	s->sample_count = n;
}

tally_msec health_lag_ms(const struct repo_scheduler *sched)
{
	const struct health *s = &sched->health;

	return s->sample_count ? sched->now_ms - s->samples[0].since_ms : 0;
}

/* Describe why the archive is failing, or leave msg empty. */
static void judge_archive(
    const struct repo_scheduler *sched, struct tally_errmsg *msg)
{
	const struct archiver *a = &sched->archiver;
	const struct health *s = &sched->health;
	const struct worker *w = &a->worker;
	const tally_msec idle_ms =
	    sched->now_ms - MAX(s->advanced_ms, w->counted_ms);
	const tally_msec stall_ms =
	    MAX(stalled_ms(w), MIN(health_lag_ms(sched), idle_ms));

	if (w->err)
		*msg = w->msg;
	else if (stall_ms >= WRITER_STALL_MS)
		(void)tally_fail(msg, 0,
		    "no progress for %s; the destination may be hung",
		    ms_text(stall_ms).text);
	else if (!health_check_retention(a->place, msg) && s->unvouched_ms &&
		 sched->now_ms -
			 MAX(s->unvouched_ms, a->place->worker.counted_ms) >=
		     RETENTION_STALL_MS)
		(void)tally_fail(msg, 0,
		    "no base has made the latest revision restorable for %s",
		    ms_text(sched->now_ms - s->unvouched_ms).text);
}

static void watch_holes(struct repo_scheduler *sched)
{
	const struct archiver *a = &sched->archiver;
	const struct retention_report *r = &a->place->report;
	struct health *s = &sched->health;

	if (a->view.holes != s->writer_holes ||
	    r->holes != s->retention_holes) {
		s->hole =
		    r->holes != s->retention_holes ? r->hole : a->view.hole;
		tally_fail_prefix(&s->hole, "the archive has a hole");
		s->writer_holes = a->view.holes;
		s->retention_holes = r->holes;
		s->hole_ms = sched->now_ms;
		metrics_add(METRIC_ARCHIVE_GAPS, 1);
	} else if (archiver_is_vouched_for(a) &&
		   sched->now_ms - s->hole_ms >= HOLE_ALARM_MS) {
		s->hole.text[0] = '\0';
	}
	set_alarm(ALARM_ARCHIVE_HOLE, s->hole.text);
}

static uint64_t spool_bytes(struct host *h)
{
	struct store_txn *txn;
	uint64_t bytes = 0;

	if (h->parts.apply && host_snapshot_latest(h, &txn) == 0)
		(void)!store_journal_bytes(txn, &bytes);
	return bytes;
}

static void watch_archive(struct repo_scheduler *sched)
{
	const struct archiver *a = &sched->archiver;
	struct health *s = &sched->health;

	sample_lag(sched);
	if (!sched->is_active || archiver_is_vouched_for(a))
		s->unvouched_ms = 0;
	else if (!s->unvouched_ms)
		s->unvouched_ms = sched->now_ms;
	s->failure.text[0] = '\0';
	judge_archive(sched, &s->failure);
	add_remedy(a->place,
	    a->worker.err ? a->worker.err : a->place->worker.err, &s->failure);
	if (*s->failure.text)
		alarm_raise(ALARM_ARCHIVE, "cannot archive to %s: %s",
		    a->place->path, s->failure.text);
	else
		alarm_clear(ALARM_ARCHIVE);
	watch_holes(sched);
	set_alarm(ALARM_ARCHIVE_WINDOW, a->place->report.short_window.text);
	metrics_set(METRIC_ARCHIVE_REVISION, a->view.archived);
	metrics_set(METRIC_ARCHIVE_SPOOL, spool_bytes(sched->host));
	metrics_set(
	    METRIC_ARCHIVE_LAG, (uint64_t)health_lag_ms(sched) * NS_PER_MS);
}

const char *scheduler_archive_state(struct host *h)
{
	const struct repo_scheduler *sched = host_state(h, &scheduler_service);

	if (!sched->archiver.place)
		return "disabled";
	if (*sched->health.failure.text)
		return "failing";
	return sched->is_active && archiver_is_vouched_for(&sched->archiver)
		   ? "ok"
		   : "starting";
}

static void put_text(struct json_writer *w, const char *key, const char *text)
{
	if (*text)
		json_str(w, key, text);
}

void scheduler_put_archive_status(struct host *h, struct json_writer *w)
{
	const struct repo_scheduler *sched = host_state(h, &scheduler_service);
	const struct archiver *a = &sched->archiver;
	const struct conf *conf = h->opts.conf;

	json_str(w, "state", scheduler_archive_state(h));
	if (!a->place)
		return;
	json_str(w, "location", a->place->path);
	put_text(w, "endpoint", conf->s3.endpoint);
	put_text(w, "region", conf->s3.region);
	json_str(
	    w, "timeline", repo_cluster_hex(store_cluster_id(h->opts.store)).s);
	json_bool(w, "encrypted",
	    *conf->backup.key_file || *conf->backup.passphrase_file);
	json_u64(w, "revision",
	    h->parts.apply ? apply_executed_revision(h->parts.apply) : 0);
	json_u64(w, "archived_revision", a->view.archived);
	json_i64(w, "lag_ms", health_lag_ms(sched));
	json_u64(w, "spool_bytes", spool_bytes(h));
	if (a->view.covered_ns)
		json_time(w, "covered", a->view.covered_ns);
	if (a->place->report.base_ns) {
		json_u64(w, "base_revision", a->place->report.base_revision);
		json_time(w, "base_time", a->place->report.base_ns);
	}
	put_text(w, "hole", sched->health.hole.text);
	put_text(w, "error", sched->health.failure.text);
}

/* --- Backups */

/* Describe why the newest backup is too old, or leave msg empty. */
static void judge_age(
    const struct repo_scheduler *sched, struct tally_errmsg *msg)
{
	const struct conf *conf = sched->host->opts.conf;
	const struct retention_report *r = &sched->places->report;
	const int64_t now_s = cluster_clock_ns() / NS_PER_S;
	const int64_t created_s = r->backup.created_ns / NS_PER_S;
	int64_t limit_s;
	struct schedule schedule;

	if (*conf->backup.schedule) {
		if (!sched->node.is_voter || !host_revision(sched->host) ||
		    schedule_parse(conf->backup.schedule, &schedule, NULL))
			return;
		if ((limit_s = schedule_next(&schedule, created_s)) < now_s)
			limit_s = schedule_next(&schedule, limit_s);
	} else if (conf->backup.max_age_s >= OVERDUE_AGE_MIN_S &&
		   host_revision(sched->host)) {
		limit_s = created_s + conf->backup.max_age_s;
	} else {
		return;
	}
	if (!r->has_backup)
		(void)tally_fail(msg, 0,
		    "%s holds no restorable backup of all tenants",
		    sched->places->path);
	else if (now_s > limit_s)
		(void)tally_fail(msg, 0,
		    "the newest restorable backup of all tenants in %s, %s, is %s old",
		    sched->places->path, r->backup.id,
		    tally_duration_format((double)(now_s - created_s)).text);
}

/* With directories, the backup of any member satisfies backup.max_age. */
static bool has_newer_elsewhere(const struct repo_scheduler *sched)
{
	return !*sched->host->opts.conf->backup.schedule &&
	       strcmp(sched->heads.newest, sched->places->report.backup.id) > 0;
}

static void watch_age(struct repo_scheduler *sched)
{
	struct health *s = &sched->health;
	struct tally_errmsg msg = {""};

	if (sched->is_active && sched->places->report.is_valid &&
	    cluster_clock_is_confirmed() && !has_newer_elsewhere(sched))
		judge_age(sched, &msg);
	if (!*msg.text) {
		s->overdue_ms = 0;
	} else if (!s->overdue_ms) {
		s->overdue_ms = sched->now_ms;
		sched->places->is_woken = true; /* the report may be old */
	}
	set_alarm(ALARM_BACKUP_OVERDUE,
	    sched->now_ms - s->overdue_ms >= OVERDUE_GRACE_MS ? msg.text : "");
}

static void watch_keys(const struct repo_scheduler *sched)
{
	const uint64_t other = sched->is_active ? heads_other_key(sched) : 0;

	if (other)
		alarm_raise(ALARM_BACKUP_KEY,
		    "this node and node %" PRIu64
		    " do not have the same key for backups and the archive",
		    other);
	else
		alarm_clear(ALARM_BACKUP_KEY);
}

static void watch_plaintext(const struct repo_scheduler *sched)
{
	size_t backups = 0, bases = 0;
	bool has_remains = false;

	for (size_t i = 0; i < sched->place_count; i++) {
		const struct retention_report *r = &sched->places[i].report;

		backups += r->plain_backups;
		bases += r->plain_bases;
		has_remains |= r->has_plain_remains;
	}
	if (backups || bases)
		alarm_raise(ALARM_BACKUP_PLAINTEXT,
		    "unencrypted copies remain from before the key was set: %zu backups and %zu archive bases",
		    backups, bases);
	else if (has_remains)
		alarm_raise(ALARM_BACKUP_PLAINTEXT,
		    "the chunks of deleted unencrypted backups remain");
	else
		alarm_clear(ALARM_BACKUP_PLAINTEXT);
}

static void watch_backups(struct repo_scheduler *sched)
{
	const struct scheduled_location *p = sched->places,
					*last = p + sched->place_count - 1;
	const struct retention_report *r = &p->report;
	struct tally_errmsg msg = {""};

	if (health_check_retention(p, &msg))
		tally_fail_prefix(&msg, "cannot maintain %s", p->path);
	/* A shared location needs only one alarm. */
	set_alarm(
	    ALARM_BACKUP_LOCATION, p == sched->archiver.place ? "" : msg.text);
	set_alarm(ALARM_BACKUP_CORRUPT, r->corrupt.text);
	set_alarm(ALARM_BACKUP_LOST, r->lost.text);
	/* After a rollback, a later timeline looks like that of a copy. */
	if (sched->archiver.view.lineage != WRITER_CONTINUES)
		alarm_clear(ALARM_BACKUP_COLLECTION);
	else
		set_alarm(ALARM_BACKUP_COLLECTION,
		    *r->blocked.text ? r->blocked.text
				     : last->report.blocked.text);
	watch_age(sched);
	watch_keys(sched);
	watch_plaintext(sched);
	metrics_set(METRIC_BACKUP_RESTORABLE,
	    r->has_backup ? (uint64_t)r->backup.created_ns : 0);
	metrics_set(METRIC_BACKUP_STORED,
	    r->bytes + (last != p ? last->report.bytes : 0));
}

static void watch_rollback(const struct repo_scheduler *sched)
{
	const struct head *row = &sched->heads.cluster.stored;
	const uint8_t *descendant = heads_descendant(sched);
	struct timeline_id lost;

	memcpy(lost.cluster, store_cluster_id(sched->host->opts.store),
	    sizeof(lost.cluster));
	memcpy(lost.key, row->key_id, sizeof(lost.key));
	if (descendant)
		alarm_raise(ALARM_ROLLED_BACK,
		    "another cluster has continued from this one, so writes are refused; "
		    "if that was only a rehearsal, run `tally backup accept`; "
		    "otherwise `tallyd-setup restore --force --cluster %.8s` restores its writes",
		    repo_cluster_hex(descendant).s);
	else if (row->is_rolled_back && row->is_ambiguous)
		alarm_raise(ALARM_ROLLED_BACK,
		    "the data was rolled back several times, so writes are refused; "
		    "choose the timeline to restore in `tally backup status`, "
		    "for `tallyd-setup restore --force --cluster %.8s --timeline ID`",
		    repo_cluster_hex(lost.cluster).s);
	else if (row->is_rolled_back)
		alarm_raise(ALARM_ROLLED_BACK,
		    "the data is older than the archive, so writes are refused; "
		    "`tallyd-setup restore --force --cluster %.8s --timeline %s` restores the lost writes",
		    repo_cluster_hex(lost.cluster).s, timeline_name(&lost).s);
	else
		alarm_clear(ALARM_ROLLED_BACK);
}

/* --- Scrubbing */

static void find_defect(const struct repo_scheduler *sched,
    const struct scheduled_location *p, struct tally_errmsg *msg)
{
	const struct retention_report *r = &p->report;
	const struct health *s = &sched->health;

	if (health_check_retention(p, msg))
		tally_fail_prefix(msg, "cannot check %s", p->path);
	else if (*r->corrupt.text)
		*msg = r->corrupt;
	else if (*r->lost.text)
		*msg = r->lost;
	else if (p == sched->archiver.place && s->hole_ms >= s->scrub_ms)
		*msg = s->hole;
	else if (*r->short_window.text && !p->facts.limits.archive_max_bytes)
		*msg =
		    r->short_window; /* the oldest objects have disappeared */
	else
		*msg = r->blocked;
}

static void watch_scrub(struct repo_scheduler *sched)
{
	struct health *s = &sched->health;

	for (size_t i = 0; sched->is_active && i < sched->place_count; i++)
		if (sched->places[i].passes_ended < s->scrub_passes[i] &&
		    stalled_ms(&sched->places[i].worker) < RETENTION_STALL_MS)
			return;
	for (size_t i = 0; i < sched->place_count && !*s->scrub_finding.text;
	     i++)
		find_defect(sched, &sched->places[i], &s->scrub_finding);
	s->scrub_ms = 0;
}

void scheduler_scrub(struct host *h)
{
	struct repo_scheduler *sched = scheduler_lock(h);
	struct health *s = &sched->health;

	for (size_t i = 0; i < sched->place_count; i++)
		s->scrub_passes[i] = scheduler_request_pass(
		    sched, &sched->places[i], PASS_REQUESTED);
	s->scrub_finding.text[0] = '\0';
	if (!s->scrub_ms)
		s->scrub_ms = tally_clock_mono_ms();
	scheduler_unlock(sched);
}

const char *scheduler_scrub_finding(struct host *h)
{
	const struct repo_scheduler *sched = host_state(h, &scheduler_service);

	return sched->health.scrub_ms ? NULL : sched->health.scrub_finding.text;
}

void health_update(struct repo_scheduler *sched)
{
	if (sched->archiver.place)
		watch_archive(sched);
	watch_backups(sched);
	watch_rollback(sched);
	if (sched->health.scrub_ms)
		watch_scrub(sched);
}
