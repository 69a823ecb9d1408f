/* SPDX-License-Identifier: Apache-2.0
 *
 * Runs backup.schedule on the leader. The time of the last run is a replicated
 * entry, so a new leader neither repeats a run nor drops one that was missed.
 */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <sys/param.h>

#include "repo/schedule.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/query.h"

#define SCHEDULE_TENANT "_backup"
#define SCHEDULE_KEY "last-run" /* le64 seconds since 1970 */
#define SCHEDULE_LABEL "scheduled"

enum {
	RETRY_S = 60,
	/* A run is cancelled after this long without a leader, because the
	 * majority will repeat it. */
	ISOLATED_S = 5,
	/* A last run this far in the future is due to a wrong clock. */
	FUTURE_S = 3600,
};

struct scheduler {
	struct backups *backups;
	struct schedule schedule;
	struct backup_order order;
	bool is_running;
	int64_t started_s;
	int64_t done_s; /* this node's last run, which may not be stored yet */
	int64_t failed_s; /* the start of a failed run, or 0 */
	int64_t retry_s;
	unsigned leaderless_s;
	struct proposal proposal;
	bool is_proposing;
};

static int64_t now_s(void)
{
	return cluster_clock_ns() / NS_PER_S;
}

/* Set *out to the stored time of the last run, or to 0. */
static int load_last_run(struct host *h, int64_t *out)
{
	struct query_scope scope;
	struct store_txn *txn;
	struct entry e;
	int err = host_snapshot_latest(h, &txn);

	if (!err)
		err = query_scope(txn, TALLY_SPACE_AUTH,
		    tally_bytes_str(SCHEDULE_TENANT), &scope);
	if (!err)
		err =
		    query_entry(txn, &scope, tally_bytes_str(SCHEDULE_KEY), &e);
	*out = !err && e.value.len == sizeof(*out)
		   ? (int64_t)get_le64(e.value.p)
		   : 0;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static void on_stored(struct proposal *p)
{
	struct scheduler *s = list_of(p, struct scheduler, proposal);

	s->is_proposing = false;
	host_proposal_fini(p);
	host_job_end(s->backups->host);
}

/* After a failure, the next tick tries again. */
static void store_last_run(struct scheduler *s)
{
	uint8_t value[sizeof(int64_t)];
	const struct cmd cmd = {.type = CMD_SET,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = tally_bytes_str(SCHEDULE_TENANT),
	    .key = tally_bytes_str(SCHEDULE_KEY),
	    .value = tally_bytes(value, sizeof(value)),
	    .max_size = sizeof(value)};

	if (s->is_proposing || s->backups->is_stopping)
		return;
	put_le64(value, (uint64_t)s->done_s);
	s->proposal = (struct proposal){.on_done = on_stored};
	s->is_proposing =
	    host_propose(s->backups->host, &cmd, &s->proposal) == 0;
	if (s->is_proposing) /* a shutdown waits for the outcome */
		host_job_begin(s->backups->host);
}

static void on_backup_done(struct backup_order *o, int err,
    const struct backup_manifest *m, const char *reason)
{
	struct scheduler *s = list_of(o, struct scheduler, order);

	(void)m;
	s->is_running = false;
	if (!err || err == TALLY_EEXIST) {
		s->done_s = s->started_s;
		store_last_run(s);
	} else if (err != TALLY_EBUSY && !s->backups->cancel_creation) {
		s->failed_s = s->started_s;
		s->retry_s = MIN(
		    now_s() + RETRY_S, schedule_next(&s->schedule, now_s()));
		alarm_raise(ALARM_BACKUP_FAILED,
		    "the scheduled backup failed: %s", reason);
	}
}

static void start_if_due(struct scheduler *s, int64_t last_s, int64_t now)
{
	int64_t due_s = schedule_next(&s->schedule, last_s);

	if (s->is_running || now < due_s || now < s->retry_s)
		return;
	s->order = (struct backup_order){.label = SCHEDULE_LABEL,
	    .chain_max = s->backups->conf->backup.full_every,
	    .unless_since_s = due_s,
	    .on_done = on_backup_done};
	s->started_s = now;
	s->is_running = backups_create(s->backups, &s->order, NULL) == 0;
}

static void on_second(struct host *h, void *state)
{
	struct scheduler *s = state;
	const int64_t now = now_s();
	struct node_view view;
	int64_t last_s;

	if (!*h->opts.conf->backup.schedule || host_refusal(h) ||
	    load_last_run(h, &last_s))
		return;
	node_view(h->parts.node, &view);
	s->leaderless_s = view.leader_id ? 0 : s->leaderless_s + 1;
	if (s->is_running && s->leaderless_s >= ISOLATED_S)
		s->backups->cancel_creation = true;
	last_s = last_s > now + FUTURE_S ? 0 : last_s;
	s->done_s = s->done_s > now + FUTURE_S ? 0 : s->done_s;
	if (s->failed_s && MAX(last_s, s->done_s) >= s->failed_s) {
		s->failed_s = 0;
		alarm_clear(ALARM_BACKUP_FAILED);
	}
	if (!view.is_leader || !view.ready)
		return;
	if (last_s <= 0 && !s->done_s)
		s->done_s = now; /* the schedule begins here */
	if (s->done_s > last_s)
		store_last_run(s);
	start_if_due(s, MAX(last_s, s->done_s), now);
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	const char *text = h->opts.conf->backup.schedule;
	struct scheduler *s = state;

	s->backups = backups_of(h);
	return *text ? schedule_parse(text, &s->schedule, msg) : 0;
}

const struct service backup_schedule_service = {
    .size = sizeof(struct scheduler),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second},
};
