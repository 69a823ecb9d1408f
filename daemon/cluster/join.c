// SPDX-License-Identifier: Apache-2.0
/* The joining node's side of a join. The leader first admits it as a spare. It
 * then requests the standby role, which starts replication, and the voter role
 * once it has caught up, which the leader refuses until the node has the blob
 * chunks too (member.c). The leader's status reports the current role, so every
 * step can be repeated or performed by an operator. */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/cluster/peer_file.h"
#include "daemon/cluster/peer_priv.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"

enum {
	JOIN_LOG_MS = 5000,
	JOIN_PROGRESS_MS = 2000,
};

/* --- from spare to voter */

static void join_move(struct peer *p, enum peer_join to)
{
	static const char *const names[PEER_JOIN_STATES] = {
	    "member", "spare", "standby"};

	if (p->join == to)
		return;

	tally_log(TALLY_LOG_INFO, "joining", F_STR("from", names[p->join]),
	    F_STR("to", names[to]), F_END);
	pthread_mutex_lock(&p->lock);
	p->join = to;
	p->has_joined = p->has_joined || to == PEER_JOIN_OFF;
	pthread_mutex_unlock(&p->lock);
	p->role_request_ms = 0;
	peer_on_state(p);
}

static void on_role(int err, const char *text, void *arg)
{
	int64_t now = tally_clock_mono_ms();
	struct peer *p = arg;

	p->is_role_pending = false;
	if (!err || (p->role_log_ms && now - p->role_log_ms < JOIN_LOG_MS))
		return;
	p->role_log_ms = now;
	tally_log(TALLY_LOG_INFO, "role change deferred",
	    F_STR("reason", *text ? text : tally_err_text(err)), F_END);
}

static void join_request_role(
    struct peer *p, enum msg_role role, int64_t now_ms)
{
	const struct msg_member m = {
	    .verb = MSG_ASSIGN, .role = role, .id = p->opts.id};

	if (p->is_role_pending || now_ms - p->role_request_ms < PEER_JOIN_MS)
		return;
	p->is_role_pending = true;
	p->role_request_ms = now_ms;
	peer_member(p, &m, on_role, p);
}

/* --- promotion */

/* Log progress periodically and record whether the lag is shrinking. */
static void join_progress(
    struct peer *p, uint64_t executed, uint64_t commit, int64_t now_ms)
{
	unsigned percent = 0;
	bool is_copying = p->opts.snapshot &&
			  snapshot_is_fetching(p->opts.snapshot, &percent);

	if (now_ms - p->progress_ms < JOIN_PROGRESS_MS)
		return;
	/* Promoting a node that makes no progress would only delay writes. */
	p->falls_behind = !is_copying && p->lag && executed > p->had &&
			  commit - executed >= p->lag;
	p->had = executed;
	p->lag = is_copying ? 0 : commit - executed;
	p->progress_ms = now_ms;
	if (!is_copying)
		percent = (unsigned)(executed / (commit / 100 + 1));
	tally_log(TALLY_LOG_INFO,
	    is_copying ? "fetching a snapshot" : "catching up",
	    F_U64("percent", percent), F_U64("index", executed),
	    F_U64("commit_index", commit), F_END);
}

static void join_done(struct peer *p, uint64_t leader_id)
{
	join_move(p, PEER_JOIN_OFF);
	alarm_clear(ALARM_JOIN_STUCK);
	tally_log(TALLY_LOG_INFO, "joined the cluster",
	    F_U64("node_id", p->opts.id), F_U64("leader_id", leader_id), F_END);
}

static void join_catch_up(struct peer *p, int64_t now_ms)
{
	uint64_t executed = apply_executed(p->opts.apply);
	uint64_t commit = p->leader.commit_index;
	bool is_near = executed + PEER_JOIN_NEAR >= commit;

	if (!is_near)
		join_progress(p, executed, commit, now_ms);
	if (p->opts.is_standby) {
		struct node_view v;

		node_view(p->opts.node, &v);
		if (executed && is_near && v.last_index > p->join_index)
			join_done(p, p->leader.id);
		return;
	}
	/* The leader throttles writes during a promotion, so a node that cannot
	 * catch up unaided requests it early. */
	if (executed && (is_near || p->falls_behind))
		join_request_role(p, MSG_ROLE_VOTER, now_ms);
}

/* The first node counts as joined once the cluster has a second voter. */
static void join_track_founder(struct peer *p, const struct node_view *v)
{
	if (p->has_joined || !v->is_voter || v->voters < 2)
		return;
	pthread_mutex_lock(&p->lock);
	p->has_joined = true; /* for DIR/peers */
	pthread_mutex_unlock(&p->lock);
}

/* Raise an alarm if the role, snapshot, log and chunks all stand still. */
static void join_check_stuck(struct peer *p, int64_t now_ms)
{
	uint64_t mark = p->join + apply_executed(p->opts.apply) +
			metrics_get(METRIC_BLOB_FETCHED);
	unsigned percent = 0;

	if (p->opts.snapshot &&
	    snapshot_is_fetching(p->opts.snapshot, &percent))
		mark += 1 + percent;
	if (mark != p->join_mark) {
		p->join_mark = mark;
		p->join_mark_ms = now_ms;
		alarm_clear(ALARM_JOIN_STUCK);
	} else if (now_ms - p->join_mark_ms >= PEER_JOIN_STUCK_MS) {
		alarm_raise(ALARM_JOIN_STUCK, "the node was admitted, but its "
					      "join is making no progress");
	}
}

void peer_join_tick(struct peer *p, int64_t now_ms)
{
	struct node_view v;

	node_view(p->opts.node, &v);
	if (p->join == PEER_JOIN_OFF) {
		join_track_founder(p, &v);
		if (p->opts.is_standby && v.is_voter && !p->has_logged_role) {
			p->has_logged_role = true;
			tally_log(TALLY_LOG_WARN,
			    "role is standby, but this node is a voter; the "
			    "setting applies only when joining, so use `tally "
			    "member demote`",
			    F_END);
		}
		return;
	}
	if (v.is_leader) {
		join_done(p, v.id);
		return;
	}
	join_check_stuck(p, now_ms);
	if (!p->leader.id || now_ms - p->leader_ms >= PEER_LOST_MS ||
	    !p->leader.has_you)
		return;
	switch (p->leader.your_role) {
	case MSG_ROLE_SPARE:
		join_move(p, PEER_JOIN_SPARE);
		join_request_role(p, MSG_ROLE_STANDBY, now_ms);
		break;
	case MSG_ROLE_STANDBY:
		join_move(p, PEER_JOIN_STANDBY);
		join_catch_up(p, now_ms);
		break;
	case MSG_ROLE_VOTER:
		join_done(p, p->leader.id);
		break;
	}
}
