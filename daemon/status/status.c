// SPDX-License-Identifier: Apache-2.0
/* Readiness of the node. */
#include <config.h>

#include "daemon/status/status_priv.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/util/alarm.h"

const char *status_role_name(enum msg_role role)
{
	return role == MSG_ROLE_VOTER     ? "voter"
	       : role == MSG_ROLE_STANDBY ? "standby"
					  : "spare";
}

/* --- members */

void status_view(struct status *s, struct status_view *v)
{
	struct coverage_voter voters[MSG_MEMBERS_MAX];

	memset(v, 0, sizeof(*v));
	node_view(s->host->parts.node, &v->node);
	apply_view(s->host->parts.apply, &v->apply);
	if (s->host->parts.peer)
		peer_self(s->host->parts.peer, &v->self);
	v->has_leader =
	    v->node.is_leader ? v->node.ready : v->node.leader_id != 0;
	v->is_copying =
	    s->host->parts.snapshot &&
	    snapshot_is_fetching(s->host->parts.snapshot, &v->copy_percent);
	v->n = host_members(s->host, v->members);
	for (size_t i = 0; i < v->n; i++) {
		const struct peer_info *m = &v->members[i];

		if (m->is_self)
			v->me = m;
		if (m->role != MSG_ROLE_VOTER)
			continue;
		voters[v->voters++] = (struct coverage_voter){
		    m->state == PEER_HEALTHY, m->chunks};
		v->healthy_voters +=
		    m->state == PEER_HEALTHY && !m->chunks.missing;
	}
	v->complete_voters = coverage_healthy(voters, v->voters);
	v->failures_tolerated = coverage_tolerated(voters, v->voters);
}

/* --- readiness */

/* Return the reason why a node that is not the leader is out of date. */
static const char *status_follower_unready(
    struct status *s, const struct status_view *v)
{
	uint64_t lag = v->me ? v->me->lag_entries : 0;

	if (v->is_copying)
		(void)snprintf(s->reason, sizeof(s->reason),
		    "%s: fetching a snapshot, %u %%",
		    v->self.is_joining ? "joining" : "catching up",
		    v->copy_percent);
	else if (v->self.is_joining)
		(void)snprintf(s->reason, sizeof(s->reason),
		    "joining: %s, %" PRIu64 " entries behind",
		    v->me ? status_role_name(v->me->role) : "no member yet",
		    lag);
	else if (!v->me)
		return node_leaving(s->host->parts.node) == v->node.id
			   ? "this node is being removed from its cluster"
			   : host_removed;
	else if (v->me->role == MSG_ROLE_SPARE)
		return host_spare;
	else if (v->me->state != PEER_HEALTHY || v->self.is_stale)
		(void)snprintf(s->reason, sizeof(s->reason),
		    "this node is %s, %" PRIu64 " entries behind",
		    peer_state_name(v->me->state == PEER_HEALTHY
					? PEER_LAGGING
					: v->me->state),
		    lag);
	else if (v->self.staleness_ms < 0) /* it would refuse API keys */
		return "this node has not caught up with the leader since it "
		       "started";
	else
		return NULL;
	return s->reason;
}

const char *status_unready(struct status *s)
{
	const char *refusal = host_refusal(s->host);
	char alarm[ALARM_MESSAGE_MAX + 1];
	struct status_view v;

	if (s->host->is_stopping || http_server_draining(s->host->http))
		return "the node is stopping";
	if (refusal)
		return refusal;
	if (alarm_get(ALARM_DRAINING, NULL))
		return "the node is draining; `tally undrain` returns it to "
		       "rotation";
	if (alarm_get(ALARM_DISK_STALLED, alarm)) {
		(void)snprintf(s->reason, sizeof(s->reason),
		    "the disk is not responding: %s", alarm);
		return s->reason;
	}
	status_view(s, &v);
	/* Behind a slow link, Raft forgets a leader that is still in contact.
	 */
	if (!v.has_leader && alarm_get(ALARM_LAGGING, alarm)) {
		(void)snprintf(s->reason, sizeof(s->reason), "%s", alarm);
		return s->reason;
	}
	if (!v.has_leader)
		return "the node has no leader: it is starting, or there is no "
		       "quorum";
	return v.node.is_leader ? NULL : status_follower_unready(s, &v);
}

/* --- lifecycle */

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	struct status *s = state;

	(void)msg;
	s->host = h;
	s->activity = activity_new();
	return 0;
}

static void on_second(struct host *h, void *state)
{
	struct status *s = state;

	activity_sample(s->activity, http_server_stats(h->http));
	if (!h->is_stopping)
		status_announce(s);
}

static void on_close(struct host *h, void *state)
{
	(void)h;
	activity_free(((struct status *)state)->activity);
}

const struct service status_service = {
    .size = sizeof(struct status),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second, [SERVICE_CLOSE] = on_close},
};

struct status *status_of(struct host *h)
{
	return host_state(h, &status_service);
}
