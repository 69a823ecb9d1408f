// SPDX-License-Identifier: Apache-2.0
/* Member status for the API. Any thread. */
#include <config.h>

#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/clock.h"
#include "daemon/cluster/cluster_priv.h"
#include "daemon/util/disk_watch.h"

/* The current leader and its commit index. */
struct info_leader {
	struct node_view view;
	uint64_t id;
	uint64_t commit;
};

const char *peer_state_name(enum peer_state s)
{
	static const char *const names[] = {
	    [PEER_HEALTHY] = "alive",
	    [PEER_LAGGING] = "lagging",
	    [PEER_FETCHING] = "copying",
	    [PEER_UNREACHABLE] = "unreachable",
	    [PEER_TOO_OLD] = "too_old",
	    [PEER_DIVERGED] = "diverged",
	    [PEER_STALLED] = "disk_stalled",
	};

	return names[s];
}

struct cluster_self cluster_self(struct cluster *cl)
{
	struct cluster_self self = {0};
	bool is_leader, has_leader;
	int64_t fresh;
	uint64_t term;

	if (!cl)
		return self;
	fresh = cluster_current_since(cl);
	is_leader = node_leads(cl->opts.node, &term);

	pthread_mutex_lock(&cl->lock);
	has_leader = cl->leader.id && cl->leader.is_ready &&
		     tally_clock_mono_ms() - cl->leader_ms < PEER_LOST_MS;
	self = (struct cluster_self){
	    .is_joining = cluster_is_joining(&cl->state),
	    .is_forming = cl->state.origin == CLUSTER_FORMING,
	    .is_superseded = cl->state.origin == CLUSTER_SUPERSEDED,
	    .is_stale = cl->state.freshness != CLUSTER_CURRENT,
	    .is_cut_off = cl->state.freshness != CLUSTER_CURRENT &&
			  !is_leader && !has_leader,
	    .is_lagging = cl->state.freshness == CLUSTER_LAGGING,
	    .is_leader_full = !is_leader && has_leader && cl->leader.is_full,
	    .has_held_member = cl->held_ms != 0,
	    .awaits_standby = cl->awaits_standby,
	    .is_spare = cl->leader.id && cl->leader.has_you &&
			cl->leader.your_role == MSG_ROLE_SPARE,
	    .is_removed = cl->state.listing == CLUSTER_REMOVED,
	    .is_diverged = cluster_is_diverged(&cl->state),
	    .hash_mismatch = cl->state.hashes != CLUSTER_HASHES_MATCH,
	    .staleness_ms = fresh ? tally_clock_mono_ms() - fresh : -1,
	    .format = cl->format,
	};
	pthread_mutex_unlock(&cl->lock);
	return self;
}

void cluster_set_draining(struct cluster *cl, bool is_draining)
{
	cl->is_draining = is_draining;
}

void cluster_set_blob_free(struct cluster *cl, uint64_t bytes)
{
	cl->blob_free_bytes = bytes;
}

void cluster_set_chunks(
    struct cluster *cl, const struct coverage_report *r, int64_t until_ms)
{
	pthread_mutex_lock(&cl->lock);
	cl->chunks = *r;
	cl->chunks_until_ms = until_ms;
	pthread_mutex_unlock(&cl->lock);
}

struct coverage_report cluster_own_chunks(const struct cluster *cl)
{
	struct coverage_report r = cl->chunks;

	r.is_current =
	    r.is_current && tally_clock_mono_ms() < cl->chunks_until_ms;
	return r;
}

/* --- members */

/* A new leader knows nothing of a member's log until the member responds, which
 * a dead one never does. Its last status says what it had, and since when it
 * has received nothing. */
static void info_last_known(const struct peer_entry *e, struct peer_info *out)
{
	const bool is_lost = out->state == PEER_UNREACHABLE;

	if (!e || !e->has_status) {
		out->is_lag_unknown = is_lost;
		return;
	}
	out->match_index = e->status.commit_index;
	if (is_lost && out->lag_ms)
		out->lag_ms = MAX(out->lag_ms, out->last_contact_ms);
}

static void info_progress(struct cluster *cl, const struct info_leader *l,
    const struct node_member *m, struct peer_info *out)
{
	out->match_index = m->match_index;
	out->lag_ms = m->lag_ms;
	for (uint32_t i = 0; !l->view.is_leader && i < cl->leader.nlags; i++) {
		if (cl->leader.lags[i].id != m->id)
			continue;
		out->match_index = cl->leader.lags[i].match_index;
		out->lag_ms = cl->leader.lags[i].lag_ms;
	}
	if (out->lag_ms < 0)
		out->lag_ms = 0;
	if (!out->match_index && !out->is_self && m->role != MSG_ROLE_SPARE)
		info_last_known(cluster_find_peer(cl, m->id), out);
	out->lag_entries =
	    l->commit > out->match_index ? l->commit - out->match_index : 0;
}

static void info_self(struct cluster *cl, struct peer_info *out)
{
	const char *port = strrchr(out->address, ':');

	/* If only a port is advertised, the configuration may have the host. */
	if (!port || strcmp(port, cl->advertise) != 0)
		memcpy(out->address, cl->advertise, sizeof(out->address));
	(void)snprintf(
	    out->version, sizeof(out->version), "%s", PACKAGE_VERSION);
	(void)snprintf(out->name, sizeof(out->name), "%s", cl->opts.name);
	out->format_max = cmd_version_max();
	out->is_self = true;
	out->rtt_us = 0;
	out->has_clock = true;
	out->last_contact_ms = 0;
	out->chunks = cluster_own_chunks(cl);
	if (cluster_is_diverged(&cl->state))
		out->state = PEER_DIVERGED;
	else if (cl->format > cmd_version_max())
		out->state = PEER_TOO_OLD;
	else if (disk_watch_is_stalled())
		out->state = PEER_STALLED;
}

static void info_other(
    struct cluster *cl, const struct peer_entry *e, struct peer_info *out)
{
	out->state = PEER_UNREACHABLE;
	if (!e)
		return;
	if (*e->address)
		memcpy(out->address, e->address, sizeof(out->address));
	out->rtt_us = e->rtt_us;
	out->errors = e->errors;
	out->has_clock = e->has_clock;
	out->clock_ms = e->clock_ms;
	if (!e->has_status)
		return;
	out->last_contact_ms = tally_clock_mono_ms() - e->seen_ms;
	memcpy(out->name, e->status.name, sizeof(out->name));
	out->started = e->status.stamp;
	out->revision = e->status.revision;
	out->copy_percent = e->status.copy_percent;
	out->format_max = e->status.format_max;
	out->backup_ns = e->status.backup_ns;
	out->backup_bytes = e->status.backup_bytes;
	out->disk_allowance = e->status.disk_allowance;
	out->blob_free_bytes = e->status.blob_free_bytes;
	memcpy(out->version, e->status.version, sizeof(out->version));
	if (out->last_contact_ms < PEER_LOST_MS) {
		out->chunks =
		    (struct coverage_report){e->status.has_chunk_counts,
			e->status.chunks_missing, e->status.chunks_lost};
		out->is_candidate = e->status.is_candidate;
	}
	if (e->status.is_diverged)
		out->state = PEER_DIVERGED;
	else if (e->status.format_max < cl->format)
		out->state = PEER_TOO_OLD;
	else if (out->last_contact_ms >= PEER_LOST_MS)
		return;
	else if (e->status.is_stalled)
		out->state = PEER_STALLED;
	else if (e->status.is_copying)
		out->state = PEER_FETCHING;
	else if (e->status.is_lagging)
		out->state = PEER_LAGGING;
	else
		out->state = PEER_HEALTHY;
}

static void info_member(struct cluster *cl, const struct info_leader *l,
    const struct node_member *m, struct peer_info *out)
{
	*out = (struct peer_info){
	    .id = m->id,
	    .replaces = m->replaces,
	    .role = m->role,
	    .is_leader = m->id == l->id,
	    .last_contact_ms = -1,
	    .rtt_us = -1,
	};
	memcpy(out->address, m->address, sizeof(out->address));
	memcpy(out->name, m->name, sizeof(out->name));
	if (m->id == cl->opts.id)
		info_self(cl, out);
	else
		info_other(cl, cluster_find_peer(cl, m->id), out);
	info_progress(cl, l, m, out);
	if (out->is_leader) { /* lag is relative to the leader */
		out->lag_entries = 0;
		out->lag_ms = 0;
	}
	if (out->state == PEER_HEALTHY && m->role != MSG_ROLE_SPARE &&
	    out->lag_ms > cl->opts.max_lag_ms)
		out->state = PEER_LAGGING;
}

size_t cluster_members(
    struct cluster *cl, struct peer_info out[MSG_MEMBERS_MAX])
{
	struct node_member members[MSG_MEMBERS_MAX];
	struct info_leader l;
	size_t n;

	if (!cl)
		return 0;
	n = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);
	l.view = node_view(cl->opts.node);
	pthread_mutex_lock(&cl->lock);
	l.id = l.view.leader_id;
	if (!l.id && tally_clock_mono_ms() - cl->leader_ms < PEER_LOST_MS)
		l.id = cl->leader.id;
	l.commit =
	    l.view.commit_index > cl->leader.commit_index || l.view.is_leader
		? l.view.commit_index
		: cl->leader.commit_index;
	for (size_t i = 0; i < n; i++)
		info_member(cl, &l, &members[i], &out[i]);
	pthread_mutex_unlock(&cl->lock);
	return n;
}

const struct peer_info *peer_info_find(
    const struct peer_info *list, size_t n, uint64_t id)
{
	for (size_t i = 0; i < n; i++)
		if (list[i].id == id)
			return &list[i];
	return NULL;
}

size_t cluster_alarms(
    struct cluster *cl, uint64_t id, struct msg_alarm out[MSG_ALARMS_MAX])
{
	const struct peer_entry *e;
	size_t n = 0;

	pthread_mutex_lock(&cl->lock);
	e = cluster_find_peer(cl, id);
	if (e && tally_clock_mono_ms() - e->seen_ms < PEER_LOST_MS) {
		n = e->status.nalarms;
		memcpy(out, e->status.alarms, n * sizeof(*out));
	}
	pthread_mutex_unlock(&cl->lock);
	return n;
}
