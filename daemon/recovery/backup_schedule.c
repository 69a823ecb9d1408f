/* SPDX-License-Identifier: Apache-2.0
 *
 * Runs backup.schedule. The locations themselves record what has been done:
 * every voter checks whether its own has a backup for the current period. The
 * leader takes a missing one at once. The others wait a moment, check again and
 * yield to any writer. A shared location therefore gets one backup per period,
 * and local directories get one each. The leader does not defer to another
 * writer, because that writer may have crashed and left its lock behind. If the
 * leader is so late that another node has begun,
 * the period gets two backups. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <string.h>
#include <sys/param.h>

#include "daemon/recovery/scheduler.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "repo/retention/schedule.h"

#define SCHEDULE_LABEL "scheduled"

enum {
	FOLLOWER_DELAY_S = 3,
	RECHECK_MS = 60000, /* also the delay after a failure */
	RECHECK_BUCKET_MS =
	    6 * 3600000, /* while the newest backup is the same */
	RECHECK_EMPTY_MS =
	    5000, /* while the retention worker knows of no backup */
	/* A node that lags by more would store an old state as the newest. */
	LAG_MAX_MS = 5000,
	FUTURE_S = 2, /* a later backup is due to a wrong clock */
};

struct scheduler {
	struct backups *backups;
	struct schedule schedule;
	struct job check;
	struct backup_order order;
	bool is_busy;  /* a worker owns the members below */
	bool has_data; /* the store is past revision 0 */
	bool has_failed;
	struct timeline_name superseded; /* whose deletion ends the delay */
	bool is_leader;
	char newest[BACKUP_ID_LEN + 1]; /* in the retention worker's report */
	struct timeline_id timeline;    /* each begins with a backup */
	tally_msec checked_ms;
	int64_t
	    empty_since_s; /* when the location was first seen empty, or 0 */
	int64_t due_s;     /* when this node is to take a backup */
};

static int64_t now_s(void)
{
	return cluster_clock_ns() / NS_PER_S;
}

static bool is_full_backup(const struct manifest *m)
{
	return !m->is_base && !*m->tenant && m->status == BACKUP_COMPLETE;
}

/* Return the time of the last scheduled backup among the newest `keep`, which
 * is 0 for all. Without one, the schedule begins at the oldest of those, since
 * the run before it may have expired. Returns 0 if there is no backup. */
static int64_t find_last_run(const struct catalog *c,
    const struct timeline_id *t, size_t keep, int64_t now)
{
	int64_t last_s = 0, oldest_s = 0;
	size_t count = 0;

	for (size_t i = c->count; i-- > 0;) {
		const struct manifest *m = &c->items[i];
		const int64_t time_s = m->created_ns / NS_PER_S;

		if (!timeline_id_eq(&m->timeline, t) || !is_full_backup(m))
			continue;
		/* A wrong clock must not postpone the schedule. */
		if (time_s > now + FUTURE_S)
			continue;
		if (strcmp(m->label, SCHEDULE_LABEL) == 0)
			last_s = MAX(last_s, time_s);
		oldest_s = oldest_s ? MIN(oldest_s, time_s) : time_s;
		if (++count == keep)
			break;
	}
	return last_s ? last_s : oldest_s;
}

/* Update due_s, and report whether that time has come. */
static bool is_needed(const struct catalog *c, void *arg)
{
	struct scheduler *s = list_of(arg, struct scheduler, order);
	const int64_t now = now_s();
	const int64_t last_s =
	    find_last_run(c, &s->timeline, s->backups->conf->backup.keep, now);

	if (last_s || !s->empty_since_s || s->empty_since_s > now)
		s->empty_since_s = last_s ? 0 : now;
	if (last_s)
		s->due_s = schedule_next(&s->schedule, last_s);
	else if (s->has_data) /* its first backup is due at once */
		s->due_s = s->empty_since_s;
	else
		s->due_s = schedule_next(&s->schedule, s->empty_since_s);
	if (!s->is_leader && s->due_s < INT64_MAX - FOLLOWER_DELAY_S)
		s->due_s += MIN(FOLLOWER_DELAY_S,
		    (schedule_next(&s->schedule, s->due_s) - s->due_s + 1) / 2);
	return now >= s->due_s;
}

static int run_check(struct job *j)
{
	struct scheduler *s = list_of(j, struct scheduler, check);
	struct host *h = s->backups->host;
	struct catalog c = {.count = 0};
	struct repo *r = NULL;
	int err =
	    location_open(h, LOCATION_BACKUPS, true, &j->progress, &r, &j->msg);

	if (!err)
		err = repo_own_timeline(
		    r, store_cluster_id(h->opts.store), &s->timeline, &j->msg);
	if (!err)
		err = location_catalog(h, r, &c, &j->msg);
	if (!err)
		(void)is_needed(&c, &s->order);
	catalog_fini(&c);
	repo_close(r);
	return err;
}

static void on_backup_done(struct backup_order *o, int err,
    const struct manifest *m, const char *reason)
{
	struct scheduler *s = list_of(o, struct scheduler, order);

	(void)m;
	s->is_busy = false;
	s->checked_ms = tally_clock_mono_ms();
	if (err == TALLY_EBUSY || err == TALLY_EINTR)
		return; /* the next second checks again */
	s->has_failed = err != 0;
	s->due_s = err ? schedule_next(&s->schedule, now_s()) : 0;
	if (err)
		alarm_raise(ALARM_BACKUP_FAILED,
		    "the scheduled backup failed: %s", reason);
	else
		alarm_clear(ALARM_BACKUP_FAILED);
}

/* If the check has failed, so will a backup that is due, and it reports why. */
static void on_checked(struct job *j)
{
	struct scheduler *s = list_of(j, struct scheduler, check);

	s->checked_ms = tally_clock_mono_ms();
	s->order.yields = !s->is_leader;
	if (!j->err && !s->empty_since_s && now_s() < s->due_s) {
		s->has_failed = false;
		alarm_clear(ALARM_BACKUP_FAILED);
	}
	/* From here on, the backup's job owns due_s and empty_since_s. */
	s->is_busy = now_s() >= s->due_s &&
		     backups_create(s->backups, &s->order, NULL) == 0;
}

static bool is_current(struct host *h, const struct node_view *view)
{
	if (!view->is_voter || !view->leader_id ||
	    !cluster_clock_is_confirmed())
		return false;
	if (view->is_leader)
		return view->ready;
	return h->parts.cluster &&
	       tally_clock_mono_ms() - cluster_current_since(h->parts.cluster) <
		   LAG_MAX_MS;
}

static bool should_check(struct scheduler *s, bool has_data, bool is_leader)
{
	const tally_msec age_ms = tally_clock_mono_ms() - s->checked_ms;
	struct retention_report report;
	const bool is_bucket = object_store_is_s3(
	    location_path(s->backups->host, LOCATION_BACKUPS));
	bool has_space, has_other_newest;

	scheduler_report(s->backups->host, LOCATION_BACKUPS, &report);
	has_space = *s->superseded.s &&
		    strcmp(s->superseded.s, report.superseded.s) != 0;
	s->superseded = report.superseded;
	has_other_newest = strcmp(s->newest, report.backup.id) != 0;
	strcpy(s->newest, report.backup.id);
	if (has_space || now_s() >= s->due_s)
		return true;
	if (s->has_failed)
		return age_ms >= RECHECK_MS;
	if (is_bucket && has_other_newest)
		return true;
	if (age_ms >=
	    (is_bucket && !s->check.err ? RECHECK_BUCKET_MS : RECHECK_MS))
		return true;
	if (has_data != s->has_data || is_leader != s->is_leader)
		return true;
	/* Data without any backup is checked more often. */
	return has_data && !report.has_backup && age_ms >= RECHECK_EMPTY_MS;
}

static void on_second(struct host *h, void *state)
{
	struct scheduler *s = state;
	struct node_view view;

	if (!*h->opts.conf->backup.schedule || s->is_busy || host_refusal(h))
		return;
	view = node_view(h->parts.node);
	if (!is_current(h, &view) ||
	    !should_check(s, host_revision(h) > 0, view.is_leader))
		return;
	s->has_data = host_revision(h) > 0;
	s->is_leader = view.is_leader;
	s->is_busy = backups_submit_scheduled(s->backups, &s->check) == 0;
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	const char *text = h->opts.conf->backup.schedule;
	struct scheduler *s = state;

	s->backups = backups_of(h);
	s->check.run = run_check;
	s->check.done = on_checked;
	s->order = (struct backup_order){.label = SCHEDULE_LABEL,
	    .requester = BACKUP_BY_SCHEDULE,
	    .layers_max = h->opts.conf->backup.full_every,
	    .is_needed = is_needed,
	    .on_done = on_backup_done};
	return *text ? schedule_parse(text, &s->schedule, msg) : 0;
}

const struct service backup_schedule_service = {
    .size = sizeof(struct scheduler),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second},
};
