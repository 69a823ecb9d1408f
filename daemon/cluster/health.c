// SPDX-License-Identifier: Apache-2.0
/*
 * Detection of gray failures: replication lag and partial network partitions.
 *
 * A node measures its own lag (enum cluster_freshness), as the age of the
 * newest read index that it has made visible. That needs no agreement between
 * clocks, and also grows if the node cannot reach a leader at all.
 */
#include <config.h>

#include <inttypes.h>

#include "daemon/cluster/cluster_priv.h"
#include "daemon/util/alarm.h"

enum {
	/* Staleness of a healthy node, which measures it only periodically. */
	HEALTH_SLACK_MS = 2 * CLUSTER_STATUS_MS,
	HEALTH_CUT_OFF_MS = 3000,
};

/* Report whether a serving leader replicates to this node. A spare receives no
 * entries. */
static bool health_expects_entries(const struct cluster *cl)
{
	return cl->leader.id && cl->leader.is_ready && cl->leader.has_you &&
	       cl->leader.your_role != MSG_ROLE_SPARE;
}

/* Lag counts only while a serving leader is in contact, so that an election
 * raises no alarm. A node without such contact becomes stale a little later. */
static void health_check_lag(struct cluster *cl, int64_t now_ms)
{
	int64_t fresh_ms = cluster_current_since(cl);
	int64_t limit_ms = cl->opts.max_lag_ms;
	int64_t lag_ms =
	    cl->leader_ms -
	    (fresh_ms > cl->leader_since_ms ? fresh_ms : cl->leader_since_ms);
	bool is_lagging, is_unconfirmed;

	if (cluster_is_joining(&cl->state))
		return;
	is_lagging =
	    health_expects_entries(cl) && lag_ms > limit_ms + HEALTH_SLACK_MS;
	is_unconfirmed = now_ms - (fresh_ms ? fresh_ms : cl->start_ms) >
			 limit_ms + PEER_LOST_MS;
	if (is_lagging)
		alarm_raise(ALARM_LAGGING,
		    "the node lags the leader by %" PRId64
		    " ms (max_lag_ms is %u)",
		    lag_ms, cl->opts.max_lag_ms);
	else
		alarm_clear(ALARM_LAGGING);
	if (is_lagging)
		(void)cluster_set_freshness(cl, CLUSTER_LAGGING);
	else if (is_unconfirmed)
		(void)cluster_set_freshness(cl, CLUSTER_UNCONFIRMED);
	else
		(void)cluster_set_freshness(cl, CLUSTER_CURRENT);
}

/* Return true if e reaches this node, or the leader reaches e. */
static bool health_is_alive(
    const struct cluster *cl, const struct peer_entry *e, int64_t now_ms)
{
	if (e->seen_ms && now_ms - e->seen_ms < PEER_LOST_MS)
		return true;
	for (uint32_t i = 0; i < cl->leader.nlags; i++)
		if (cl->leader.lags[i].id == e->id)
			return cl->leader.lags[i].is_reachable &&
			       now_ms - cl->leader_ms < PEER_LOST_MS;
	return false;
}

static void health_check_peers(struct cluster *cl, int64_t now_ms)
{
	const struct peer_entry *cut_off = NULL;

	list_each(i, &cl->entries)
	{
		struct peer_entry *e = list_of(i, struct peer_entry, node);

		if (!e->is_member || cluster_is_concurrent(e, PEER_LOST_MS) ||
		    !health_is_alive(cl, e, now_ms))
			e->cut_off_ms = 0;
		else if (!e->cut_off_ms)
			e->cut_off_ms = now_ms;
		else if (now_ms - e->cut_off_ms >= HEALTH_CUT_OFF_MS)
			cut_off = e;
	}
	if (cut_off)
		alarm_raise(ALARM_PEER_UNREACHABLE,
		    "cannot connect to node %" PRIu64
		    " (%s) at %s, although it is running",
		    cut_off->id, cut_off->status.name, cut_off->address);
	else
		alarm_clear(ALARM_PEER_UNREACHABLE);
}

void cluster_health_tick(struct cluster *cl, int64_t now_ms)
{
	health_check_lag(cl, now_ms);
	health_check_peers(cl, now_ms);
}
