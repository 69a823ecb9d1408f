// SPDX-License-Identifier: Apache-2.0
/* The joining node's side of a join. The leader first admits it as a spare. It
 * then requests the standby role, which starts replication, and the voter role
 * once it has caught up, which the leader refuses until the node has the blob
 * chunks too (member.c). The leader's status reports the current role, so every
 * step can be repeated or performed by an operator.
 *
 * The states are those of enum cluster_join. The order matters because a voter
 * counts toward the quorum at once: an empty one could halt all writes while it
 * copies the store. A node requests roles only until it has joined, so it never
 * undoes an operator's later change. */
#include <config.h>

#include <time.h>

#include "base/clock.h"
#include "base/log.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/cluster/cluster_priv.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"

enum {
	JOIN_LOG_MS = 5000,
	JOIN_PROGRESS_MS = 2000,
};

/* --- from spare to voter */

static void join_move(struct cluster *cl, enum cluster_join to)
{
	static const char *const names[] = {[CLUSTER_JOIN_SPARE] = "spare",
	    [CLUSTER_JOIN_STANDBY] = "standby",
	    [CLUSTER_JOIN_DONE] = "member"};
	const enum cluster_join from = cl->state.join;

	tally_assert(cluster_is_joining(&cl->state));
	if (!cluster_set_join(cl, to))
		return;
	tally_log(TALLY_LOG_INFO, "joining", F_STR("from", names[from]),
	    F_STR("to", names[to]), F_END);
	cl->role_request_ms = 0; /* the next role need not wait */
}

static void on_role(int err, const char *text, void *arg)
{
	int64_t now = tally_clock_mono_ms();
	struct cluster *cl = arg;

	tally_assert(cl->is_role_pending);
	cl->is_role_pending = false;
	if (!err || (cl->role_log_ms && now - cl->role_log_ms < JOIN_LOG_MS))
		return;
	cl->role_log_ms = now;
	tally_log(TALLY_LOG_INFO, "role change deferred",
	    F_STR("reason", *text ? text : tally_err_text(err)), F_END);
}

static void join_request_role(
    struct cluster *cl, enum msg_role role, int64_t now_ms)
{
	const struct msg_member m = {
	    .verb = MSG_ASSIGN, .role = role, .id = cl->opts.id};

	tally_assert(cluster_is_joining(&cl->state));
	if (cl->is_role_pending ||
	    now_ms - cl->role_request_ms < CLUSTER_JOIN_MS)
		return;
	cl->is_role_pending = true;
	cl->role_request_ms = now_ms;
	cluster_change_member(cl, &m, on_role, cl);
}

/* --- promotion */

/* Log progress periodically and record whether the lag is shrinking. */
static void join_progress(
    struct cluster *cl, uint64_t executed, uint64_t commit, int64_t now_ms)
{
	unsigned percent = 0;
	bool is_copying = cl->opts.snapshot &&
			  snapshot_is_fetching(cl->opts.snapshot, &percent);

	if (now_ms - cl->progress_ms < JOIN_PROGRESS_MS)
		return;
	/* Promoting a node that makes no progress would only delay writes. */
	cl->falls_behind = !is_copying && cl->lag && executed > cl->had &&
			   commit - executed >= cl->lag;
	cl->had = executed;
	cl->lag = is_copying ? 0 : commit - executed;
	cl->progress_ms = now_ms;
	if (!is_copying)
		percent = (unsigned)(executed / (commit / 100 + 1));
	tally_log(TALLY_LOG_INFO,
	    is_copying ? "fetching a snapshot" : "catching up",
	    F_U64("percent", percent), F_U64("index", executed),
	    F_U64("commit_index", commit), F_END);
}

static void join_done(struct cluster *cl, uint64_t leader_id)
{
	join_move(cl, CLUSTER_JOIN_DONE);
	alarm_clear(ALARM_JOIN_STUCK);
	tally_log(TALLY_LOG_INFO, "joined the cluster",
	    F_U64("node_id", cl->opts.id), F_U64("leader_id", leader_id),
	    F_END);
}

static void join_catch_up(struct cluster *cl, int64_t now_ms)
{
	uint64_t executed = apply_executed(cl->opts.apply);
	uint64_t commit = cl->leader.commit_index;
	bool is_near = executed + CLUSTER_JOIN_NEAR >= commit;

	if (!is_near)
		join_progress(cl, executed, commit, now_ms);
	if (cl->opts.is_standby) {
		const struct node_view v = node_view(cl->opts.node);

		/* Until its log has the entry that admitted it, the node
		 * could not restart as a member. */
		if (executed && is_near && v.last_index > cl->join_index)
			join_done(cl, cl->leader.id);
		return;
	}
	/* The leader throttles writes during a promotion, so a node that cannot
	 * catch up unaided requests it early. */
	if (executed && (is_near || cl->falls_behind))
		join_request_role(cl, MSG_ROLE_VOTER, now_ms);
}

/* The first node counts as joined once the cluster has a second voter. */
static void join_track_founder(struct cluster *cl, const struct node_view *v)
{
	if (v->is_voter && v->voters >= 2)
		(void)cluster_set_join(cl, CLUSTER_JOIN_DONE);
}

/* Raise an alarm if the role, snapshot, log and chunks all stand still. */
static void join_check_stuck(struct cluster *cl, int64_t now_ms)
{
	uint64_t mark = cl->state.join + apply_executed(cl->opts.apply) +
			metrics_get(METRIC_BLOB_FETCHED);
	unsigned percent = 0;

	if (cl->opts.snapshot &&
	    snapshot_is_fetching(cl->opts.snapshot, &percent))
		mark += 1 + percent;
	if (mark != cl->join_mark) {
		cl->join_mark = mark;
		cl->join_mark_ms = now_ms;
		alarm_clear(ALARM_JOIN_STUCK);
	} else if (now_ms - cl->join_mark_ms >= CLUSTER_JOIN_STUCK_MS) {
		alarm_raise(ALARM_JOIN_STUCK,
		    "the node was admitted, but its join is making no progress");
	}
}

void cluster_join_tick(struct cluster *cl, int64_t now_ms)
{
	const struct node_view v = node_view(cl->opts.node);

	if (!cluster_is_joining(&cl->state)) {
		join_track_founder(cl, &v);
		if (cl->opts.is_standby && v.is_voter && !cl->has_logged_role) {
			cl->has_logged_role = true;
			tally_log(TALLY_LOG_WARN,
			    "role is standby, but this node is a voter; "
			    "the setting applies only when joining, so use `tally member demote`",
			    F_END);
		}
		return;
	}
	if (v.is_leader) {
		join_done(cl, v.id);
		return;
	}
	join_check_stuck(cl, now_ms);
	/* A spare receives no log, so only a recent status of the leader shows
	 * its role. */
	if (!cl->leader.id || now_ms - cl->leader_ms >= PEER_LOST_MS ||
	    !cl->leader.has_you)
		return;
	switch (cl->leader.your_role) {
	case MSG_ROLE_SPARE:
		join_move(cl, CLUSTER_JOIN_SPARE);
		join_request_role(cl, MSG_ROLE_STANDBY, now_ms);
		break;
	case MSG_ROLE_STANDBY:
		join_move(cl, CLUSTER_JOIN_STANDBY);
		join_catch_up(cl, now_ms);
		break;
	case MSG_ROLE_VOTER:
		join_done(cl, cl->leader.id);
		break;
	}
}
