// SPDX-License-Identifier: Apache-2.0
/* Readiness of the node, and lookup of members. */
#include <config.h>

#include "daemon/service/status_priv.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/service/routing.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/util/alarm.h"
#include "daemon/util/disk_watch.h"

enum { STATUS_TICK_MS = 200 };

static const char status_removed[] =
    "this node is no longer a member of its cluster; to add it again, start it "
    "with a new data directory and --join";

static const char status_spare[] =
    "this node is a spare and has no copy of the data";

const char *status_role_name(enum msg_role role)
{
	return role == MSG_ROLE_VOTER     ? "voter"
	       : role == MSG_ROLE_STANDBY ? "standby"
					  : "spare";
}

/* --- members */

/* Describe a node without peers as the only member. */
static void status_single(struct status *s, struct peer_info *out)
{
	uint64_t executed = apply_executed(s->parts.apply);
	struct node_view n;

	node_view(s->parts.node, &n);
	*out = (struct peer_info){.id = n.id,
	    .address = "local",
	    .role = MSG_ROLE_VOTER,
	    .state = alarm_get(ALARM_DISK_STALLED, NULL) ? PEER_STALLED
							 : PEER_HEALTHY,
	    .is_self = true,
	    .has_clock = true,
	    .is_leader = n.is_leader,
	    .match_index = n.last_index,
	    .lag_entries =
		n.commit_index > executed ? n.commit_index - executed : 0,
	    .format_max = cmd_version_max(),
	    .version = PACKAGE_VERSION};
	(void)snprintf(
	    out->name, sizeof(out->name), "%s", node_name(s->parts.node));
}

size_t status_members(struct status *s, struct peer_info out[MSG_MEMBERS_MAX])
{
	if (!s->parts.node)
		return 0;
	if (s->parts.peer)
		return peer_members(s->parts.peer, out, MSG_MEMBERS_MAX);
	status_single(s, out);
	return 1;
}

int status_find_member(struct status *s, const char *name, uint64_t *out_id,
    struct tally_errmsg *msg)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t n = status_members(s, members), matches = 0;

	if (!name[strspn(name, "0123456789")]) {
		errno = 0;
		*out_id = strtoull(name, NULL, 10);
		return *name && !errno
			   ? 0
			   : tally_fail(msg, TALLY_EINVAL,
				 "\"%s\" is not a node id or name", name);
	}
	for (size_t i = 0; i < n; i++) {
		if (strcmp(members[i].name, name) != 0)
			continue;
		*out_id = members[i].id;
		matches++;
	}
	if (matches > 1)
		return tally_fail(msg, TALLY_EINVAL,
		    "%zu members are named \"%s\"; use the id", matches, name);
	return matches ? 0
		       : tally_fail(msg, TALLY_ENOTFOUND,
			     "there is no member named \"%s\"; see `tally "
			     "member list`",
			     name);
}

void status_view(struct status *s, struct status_view *v)
{
	struct coverage_voter voters[MSG_MEMBERS_MAX];

	memset(v, 0, sizeof(*v));
	node_view(s->parts.node, &v->node);
	apply_view(s->parts.apply, &v->apply);
	if (s->parts.peer)
		peer_self(s->parts.peer, &v->self);
	v->has_leader =
	    v->node.is_leader ? v->node.ready : v->node.leader_id != 0;
	v->is_copying =
	    s->parts.snapshot &&
	    snapshot_is_fetching(s->parts.snapshot, &v->copy_percent);
	v->n = status_members(s, v->members);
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

const char *status_refusal(struct status *s)
{
	struct peer_self self;

	if (!s->parts.node && alarm_get(ALARM_LOST_WRITES, NULL))
		return "this node has acknowledged writes that its cluster has "
		       "lost, so it has stopped serving; see `tally doctor`";
	if (!s->parts.node && alarm_get(ALARM_CORRUPT, NULL))
		return "this node's files are corrupt or missing, and it is "
		       "waiting for its repair; see `tally doctor`";
	if (!s->parts.node)
		return *s->opts.conf->join ? "joining: the cluster has not "
					     "admitted this node yet"
					   : "the node is starting";
	if (!s->parts.peer)
		return NULL;
	peer_self(s->parts.peer, &self);
	if (self.is_diverged)
		return "this node's state differs from that of the other "
		       "members, so it has stopped serving; see `tally doctor`";
	if (self.is_superseded)
		return "this node bootstrapped in place of a member of an "
		       "older "
		       "cluster, so it has stopped serving; see `tally doctor`";
	if (self.is_forming)
		return "the new cluster is waiting for a majority of "
		       "bootstrap_expect to join";
	return self.is_removed ? status_removed : NULL;
}

static struct peer_self status_self(struct status *s)
{
	struct peer_self self = {0};

	if (s->parts.peer)
		peer_self(s->parts.peer, &self);
	return self;
}

int status_check_readable(struct status *s, struct tally_errmsg *msg)
{
	const char *reason = status_refusal(s);

	if (!reason && status_self(s).is_spare)
		reason = status_spare;
	return reason ? tally_fail(msg, TALLY_EAGAIN, "%s", reason) : 0;
}

int status_check_following(struct status *s, struct tally_errmsg *msg)
{
	const struct peer_self self = status_self(s);
	const int err = status_check_readable(s, msg);

	if (err)
		return self.is_removed || self.is_superseded ? TALLY_EMEMBER
							     : err;
	if (http_server_draining(s->opts.http))
		return tally_fail(msg, TALLY_EAGAIN, "the daemon is stopping");
	if (self.is_cut_off)
		return tally_fail(msg, TALLY_EAGAIN,
		    "this node has lost contact with the leader, so it cannot "
		    "report changes; try again, or use another node");
	return 0;
}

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
		return node_leaving(s->parts.node) == v->node.id
			   ? "this node is being removed from its cluster"
			   : status_removed;
	else if (v->me->role == MSG_ROLE_SPARE)
		return status_spare;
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
	const char *refusal = status_refusal(s);
	char alarm[ALARM_MESSAGE_MAX + 1];
	struct status_view v;

	if (s->is_stopping || http_server_draining(s->opts.http))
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

static void on_tick(uv_timer_t *timer)
{
	struct status *s = timer->data;

	disk_watch_check();
	routing_tick(s->routing);
}

struct status *status_new(const struct status_opts *opts)
{
	struct status *s = tally_new(struct status);

	s->opts = *opts;
	s->start_ms = tally_clock_mono_ms();
	s->activity = activity_new();
	s->tick.data = s;
	(void)uv_timer_init(opts->loop, &s->tick);
	uv_unref((uv_handle_t *)&s->tick);
	return s;
}

void status_connect(struct status *s, const struct status_parts *parts)
{
	s->parts = *parts;
	s->routing = routing_new(s->opts.http, parts->node, parts->apply,
	    parts->peer, store_cluster_id(s->opts.store));
	(void)uv_timer_start(&s->tick, on_tick, 0, STATUS_TICK_MS);
}

void status_second(struct status *s)
{
	activity_sample(s->activity, http_server_stats(s->opts.http));
	if (s->parts.node && !s->is_stopping)
		status_announce(s);
}

void status_stopping(struct status *s)
{
	s->is_stopping = true;
}

void status_free(struct status *s)
{
	if (!s)
		return;
	routing_free(s->routing);
	activity_free(s->activity);
	free(s);
}
