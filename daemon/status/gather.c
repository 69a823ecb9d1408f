// SPDX-License-Identifier: Apache-2.0
/* Gathers the status document from the other subsystems. */
#include <config.h>

#include "daemon/status/status.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "daemon/metrics/metrics.h"
#include "daemon/recovery/scheduler.h"
#include "daemon/service/key_store.h"
#include "daemon/status/history_alarm.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "daemon/util/fd_limit.h"
#include "daemon/util/disk_watch.h"

enum {
	REASON_MAX = 320,
	KEYS_MAX = 10000, /* bounds the time to count API keys */
};

/* --- Members */

static void describe_member(const struct status *s, const struct peer_info *m,
    struct status_member *out)
{
	const bool is_lost = m->state == PEER_UNREACHABLE;

	out->info = *m;
	if (*m->name)
		memcpy(out->label, m->name, sizeof(out->label));
	else
		(void)snprintf(
		    out->label, sizeof(out->label), "%" PRIu64, m->id);
	out->role = msg_role_name(m->role);
	if (is_lost)
		out->state = "unknown";
	else
		out->state = m->id == s->node.leader_id ? "leader" : "follower";
	out->status = peer_state_name(m->state);
	if (m->is_self && m->state == PEER_HEALTHY && !s->has_leader)
		out->status = s->node.is_leader ? "starting" : "no_leader";
	out->lag_verdict =
	    !s->has_leader || is_lost || m->role == MSG_ROLE_SPARE
		? "unknown"
		: verdict_rate_lag(m->lag_ms);
}

/* Raft forgets a leader only in an election, which a standby never starts. */
static bool is_leader_lost(const struct status *s, const struct peer_info *all)
{
	const struct peer_info *leader =
	    peer_info_find(all, s->n_members, s->node.leader_id);

	return s->cluster.is_cut_off && leader &&
	       leader->state == PEER_UNREACHABLE;
}

static void gather_members(
    struct host *h, struct status *s, struct arena *arena)
{
	static const struct status_member none;
	struct peer_info all[MSG_MEMBERS_MAX];
	struct peer_info self = {
	    .id = s->node.id, .role = MSG_ROLE_SPARE, .is_self = true};

	s->n_members = host_members(h, all);
	if (is_leader_lost(s, all))
		s->node.leader_id = 0;
	s->has_leader =
	    s->node.is_leader ? s->node.ready : s->node.leader_id != 0;
	s->members =
	    arena_alloc(arena, (s->n_members + 1) * sizeof(*s->members));
	s->leader = &none;
	for (size_t i = 0; i < s->n_members; i++) {
		describe_member(s, &all[i], &s->members[i]);
		if (all[i].is_self)
			s->self = &s->members[i];
		if (all[i].id == s->node.leader_id)
			s->leader = &s->members[i];
	}
	s->is_member = s->self != NULL;
	if (s->is_member)
		return;
	(void)snprintf(self.name, sizeof(self.name), "%s",
	    s->is_started ? node_name(h->parts.node) : s->conf->name);
	describe_member(s, &self, &s->members[s->n_members]);
	s->self = &s->members[s->n_members];
}

static void derive_redundancy(struct status *s)
{
	struct coverage_voter voters[MSG_MEMBERS_MAX];
	unsigned up_to_date = 0;

	for (size_t i = 0; i < s->n_members; i++) {
		const struct peer_info *m = &s->members[i].info;
		const bool is_healthy = m->state == PEER_HEALTHY;

		if (m->role == MSG_ROLE_SPARE)
			continue;
		s->max_lag_ms = MAX(s->max_lag_ms, m->lag_ms);
		if (!m->is_lag_unknown)
			s->max_lag_entries =
			    MAX(s->max_lag_entries, m->lag_entries);
		s->standbys += m->role == MSG_ROLE_STANDBY;
		if (m->role != MSG_ROLE_VOTER)
			continue;
		voters[s->voters++] =
		    (struct coverage_voter){is_healthy, m->chunks};
		up_to_date += is_healthy;
		s->healthy_voters += is_healthy && !m->chunks.missing;
	}
	s->complete_voters = coverage_healthy(voters, s->voters);
	s->failures_tolerated = coverage_tolerated(voters, s->voters);
	s->awaits_chunks =
	    up_to_date == s->voters && s->complete_voters < s->voters;
}

/* --- Readiness */

/* Return the reason why a node that is not the leader is out of date. */
static const char *follower_unready(
    struct host *h, const struct status *s, char reason[REASON_MAX])
{
	const struct peer_info *me = &s->self->info;

	if (s->is_copying)
		(void)snprintf(reason, REASON_MAX,
		    "%s: fetching a snapshot, %u %%",
		    s->is_joining ? "joining" : "catching up", s->copy_percent);
	else if (s->is_joining)
		(void)snprintf(reason, REASON_MAX,
		    "joining: %s, %" PRIu64 " entries behind",
		    s->is_member ? s->self->role : "no member yet",
		    me->lag_entries);
	else if (!s->is_member)
		return node_leaving(h->parts.node) == me->id
			   ? "this node is being removed from its cluster"
			   : host_removed;
	else if (me->role == MSG_ROLE_SPARE)
		return host_spare;
	else if (me->state != PEER_HEALTHY || s->cluster.is_stale)
		(void)snprintf(reason, REASON_MAX,
		    "this node is %s, %" PRIu64 " entries behind",
		    peer_state_name(
			me->state == PEER_HEALTHY ? PEER_LAGGING : me->state),
		    me->lag_entries);
	else if (s->cluster.staleness_ms < 0) /* it would refuse API keys */
		return "this node has not caught up with the leader since it started";
	else
		return NULL;
	return reason;
}

/* Return the reason why a node that serves is not ready. */
static const char *serving_unready(
    struct host *h, const struct status *s, char reason[REASON_MAX])
{
	char alarm[ALARM_MESSAGE_MAX + 1] = "";

	if (h->is_draining)
		return "the node is draining; `tally undrain` returns it to rotation";
	if (disk_watch_is_stalled()) {
		(void)alarm_get(ALARM_DISK_STALLED, alarm);
		(void)snprintf(reason, REASON_MAX,
		    "the disk is not responding: %s", alarm);
		return reason;
	}
	if (s->has_leader && host_doubt(h))
		return host_doubt(h);
	if (s->has_leader)
		return s->node.is_leader ? NULL
					 : follower_unready(h, s, reason);
	/* On a slow link, Raft forgets a leader that is still in contact. */
	return s->cluster.is_lagging && alarm_get(ALARM_LAGGING, reason)
		   ? reason
		   : "the node has no leader: it is starting, or there is no quorum";
}

static const char *node_role(const struct status *s)
{
	if (!s->is_started)
		return s->is_joining ? "joining" : "starting";
	if (s->node.is_leader)
		return "leader";
	return s->is_member && s->self->info.role != MSG_ROLE_VOTER
		   ? s->self->role
		   : "follower";
}

static void gather_readiness(
    struct host *h, struct status *s, struct arena *arena)
{
	const struct host_parts *p = &h->parts;

	s->conf = h->opts.conf;
	s->blob_grace_s =
	    p->blob ? blob_grace_s(p->blob) : s->conf->blobs.grace_s;
	s->uptime_s = (tally_clock_mono_ns() - h->start_ns) / NS_PER_S;
	s->node.id = h->opts.node_id;
	s->is_started = p->node != NULL;
	s->is_held = h->opts.wait == HOST_WAITS_FOR_OPERATOR;
	s->is_standalone = !p->cluster;
	if (p->node)
		s->node = node_view(p->node);
	s->cluster = cluster_self(p->cluster);
	s->is_joining =
	    p->node ? s->cluster.is_joining : *s->conf->join != '\0';
	s->is_copying =
	    p->snapshot && snapshot_is_fetching(p->snapshot, &s->copy_percent);
	gather_members(h, s, arena);
	s->role = node_role(s);
	s->unready = h->is_stopping || http_server_draining(h->http)
			 ? "the node is stopping"
			 : host_refusal(h);
	s->is_serving = !s->unready;
	if (s->is_serving)
		s->unready =
		    serving_unready(h, s, arena_alloc(arena, REASON_MAX));
}

/* --- Alarms */

/* Add an alarm, unless the member already has one of this kind. */
static void add_alarm(struct status *s, const struct status_member *m,
    const char *kind, const char *message)
{
	struct msg_alarm *a = &s->alarms[s->n_alarms].alarm;

	for (size_t i = s->n_alarms; i-- && s->alarms[i].member == m;)
		if (!strcmp(s->alarms[i].alarm.kind, kind))
			return;
	s->alarms[s->n_alarms].action = alarm_action(kind);
	s->alarms[s->n_alarms++].member = m;
	(void)snprintf(a->kind, sizeof(a->kind), "%s", kind);
	(void)snprintf(a->message, sizeof(a->message), "%s", message);
}

static void add_state_alarm(
    struct status *s, const struct status_member *m, enum peer_state state)
{
	static const char *const messages[] = {
	    [PEER_LAGGING] = "the node lags the leader by more than max_lag_ms",
	    [PEER_FETCHING] = "the node is fetching a snapshot",
	    [PEER_UNREACHABLE] = "the node is not responding",
	    [PEER_TOO_OLD] = "the node cannot read the cluster's log format",
	    [PEER_DIVERGED] = "the node's state differs from the majority's",
	    [PEER_STALLED] = "the node's disk is not responding",
	};

	if (state != PEER_HEALTHY)
		add_alarm(s, m, peer_state_name(state), messages[state]);
}

static void gather_own_alarms(struct status *s)
{
	char message[ALARM_MESSAGE_MAX + 1];

	for (enum alarm_kind kind = 0; kind < ALARM_KINDS; kind++)
		if (alarm_get(kind, message))
			add_alarm(s, s->self, alarm_name(kind), message);
	/* A node reports lag only while a leader is in contact. One that has
	 * left the cluster, or is a spare, needs another remedy. */
	if (!s->has_leader && !s->cluster.is_lagging && !s->is_held &&
	    !s->cluster.is_removed &&
	    (!s->cluster.is_spare || s->cluster.is_cut_off))
		add_alarm(s, s->self, alarm_name(ALARM_NO_LEADER),
		    "the node has no leader");
	if (s->node.disk_full || s->apply.stalled)
		add_alarm(s, s->self, alarm_name(ALARM_DISK_FULL),
		    "the disk is full");
	if (s->cluster.hash_mismatch)
		add_alarm(s, s->self, alarm_name(ALARM_HASH_MISMATCH),
		    "another member has a different state hash");
	if (s->cluster.is_removed)
		add_alarm(s, s->self, alarm_name(ALARM_REMOVED),
		    "the node is no longer a member");
	if (s->is_copying)
		add_state_alarm(s, s->self, PEER_FETCHING);
	add_state_alarm(s, s->self, s->self->info.state);
}

static void gather_alarms(
    struct host *h, struct status *s, bool shows_paths, struct arena *arena)
{
	const char *history = alarm_name(ALARM_HISTORY_WINDOW);
	const bool knows_history = history_alarm_update(h);
	struct msg_alarm reported[MSG_ALARMS_MAX];

	s->alarms = arena_alloc(
	    arena, (ALARM_KINDS + s->n_members * (MSG_ALARMS_MAX + 1)) *
		       sizeof(*s->alarms));
	gather_own_alarms(s);
	for (size_t i = 0; i < s->n_alarms; i++)
		if (!strcmp(s->alarms[i].alarm.kind, history))
			s->alarms[i].action =
			    history_alarm_action(h, shows_paths, arena);
	for (size_t i = 0; i < s->n_members; i++) {
		const struct status_member *m = &s->members[i];
		size_t n;

		if (m == s->self)
			continue;
		n = cluster_alarms(h->parts.cluster, m->info.id, reported);
		/* All have the same history, and reports arrive late. */
		for (size_t k = 0; k < n; k++)
			if (!knows_history ||
			    strcmp(reported[k].kind, history) != 0)
				add_alarm(s, m, reported[k].kind,
				    reported[k].message);
		add_state_alarm(s, m, m->info.state);
	}
}

/* --- Figures */

static int count_key(const struct stored_key *key, void *arg)
{
	struct status_keys *n = arg;

	if (n->total == KEYS_MAX)
		return TALLY_ETOOBIG;
	n->total++;
	n->admin += key->record.role == APIKEY_ADMIN;
	n->readwrite += key->record.role == APIKEY_READWRITE;
	n->readonly += key->record.role == APIKEY_READONLY;
	return 0;
}

static void gather_keys(struct status *s, struct store_txn *t)
{
	const int err = key_list(t, count_key, &s->keys);

	s->keys.is_partial = err && err != TALLY_ENOTFOUND;
	s->load.api_keys = s->keys.total;
}

static void gather_last_backup(struct host *h, struct status *s)
{
	tally_nsec age_ns;

	s->last_backup.is_known = scheduler_last_backup(h, s->last_backup.id);
	age_ns = cluster_clock_ns() - backup_id_time(s->last_backup.id);
	s->last_backup.age_s = MAX(age_ns, 0) / NS_PER_S;
}

static void gather_figures(
    struct host *h, struct status *s, struct store_txn *t)
{
	const struct activity *a = status_activity(h);
	const double used = (double)metrics_get(METRIC_DISK_USED_BYTES);

	memcpy(s->cluster_id, store_cluster_id(h->opts.store),
	    sizeof(s->cluster_id));
	s->apply = apply_view(h->parts.apply);
	if (t)
		s->store = *store_state(t);
	s->revision = apply_executed_revision(h->parts.apply);
	s->history = apply_executed_history(h->parts.apply);
	s->history_oldest_s = metrics_get(METRIC_HISTORY_OLDEST);
	s->file_bytes = metrics_get(METRIC_STORE_USED_BYTES);
	s->blob_bytes = metrics_get(METRIC_BLOB_BYTES);
	s->blob_total_bytes = metrics_get(METRIC_BLOB_TOTAL_BYTES);
	s->load = (struct verdict_load){.name = s->self->info.name,
	    .minute = activity_window(a, ACTIVITY_WINDOW_MAX_S),
	    .memory_percent = activity_memory_percent(a),
	    .disk_percent = /* as df(1) computes it */
	    used > 0 ? used * 100 / (used + (double)s->node.disk_free) : 0,
	    .store_percent = (double)s->apply.store_bytes * 100 /
			     (double)s->conf->max_store_bytes,
	    .is_disk_full = s->node.disk_full,
	    .is_store_full = s->node.store_full,
	    .connections = metrics_get(METRIC_HTTP_CONNECTIONS),
	    .max_connections = fd_limit_clients(s->conf->max_conns),
	    .active_writes = metrics_get(METRIC_TXN_ACTIVE),
	    .sessions = t ? metrics_get(METRIC_LOCK_SESSIONS) : 0};
	gather_last_backup(h, s);
	s->has_bucket = *s->conf->blobs.s3 != '\0';
	s->expected_voters = apply_expected_voters(h->parts.apply);
	derive_redundancy(s);
}

static const char *limiting_factor(const struct status *s)
{
	if (!s->is_started)
		return "no leader";
	if (s->apply.stalled)
		return "disk full, committed writes wait for space";
	if (s->node.disk_full)
		return "disk full, growing writes are refused";
	if (s->node.store_full)
		return "store full, growing writes are refused";
	if (s->cluster.is_diverged)
		return "diverged, nothing is served";
	if (s->cluster.is_superseded)
		return "superseded, nothing is served";
	if (s->cluster.is_removed)
		return "removed, nothing is served";
	if (disk_watch_is_stalled())
		return "the disk is not responding";
	if (!s->has_leader)
		return "no leader";
	if (s->voters > 2 && s->failures_tolerated == 0)
		return s->awaits_chunks
			   ? "a voter may lack blob chunks"
			   : "one more failure of a voter stops writes";
	return "none";
}

static void gather_backups(struct host *h, struct status *s)
{
	const uint64_t now_ns = (uint64_t)s->real_ns;
	uint64_t last_ns = metrics_get(METRIC_BACKUP_LAST_SUCCESS);

	s->backups.last_bytes = metrics_get(METRIC_BACKUP_LAST_SIZE);
	for (size_t i = 0; i < s->n_members; i++) {
		if (s->members[i].info.backup_ns <= last_ns)
			continue;
		last_ns = s->members[i].info.backup_ns;
		s->backups.last_bytes = s->members[i].info.backup_bytes;
	}
	s->backups.has_last = last_ns != 0;
	s->backups.last_age_s = (now_ns - MIN(last_ns, now_ns)) / NS_PER_S;
	s->backups.failed = metrics_get(METRIC_BACKUP_FAILED);
	s->backups.archive = scheduler_archive_state(h);
}

static void gather_dashboard(
    struct host *h, struct status *s, struct arena *arena)
{
	const uint64_t open = s->load.connections;

	s->connections.active = MIN(open, metrics_get(METRIC_HTTP_ACTIVE));
	s->connections.idle = open - s->connections.active;
	s->connections.watches = metrics_get(METRIC_WATCH_STREAMS);
	s->connections.store_readers = metrics_get(METRIC_STORE_READERS);
	s->connections.rating =
	    verdict_rate_connections(open, s->load.max_connections);
	s->auth_failures = metrics_get(METRIC_AUTH_FAILURES);
	s->writes.committed = metrics_get(METRIC_TXN_COMMITTED);
	s->writes.aborted = metrics_get(METRIC_TXN_ABORTED);
	s->writes.unknown = metrics_get(METRIC_TXN_UNKNOWN);
	s->writes.locks = metrics_get(METRIC_LOCKS_HELD);
	s->writes.rating = verdict_rate_writes(s->load.active_writes);
	gather_backups(h, s);
	s->recent = arena_alloc(arena, sizeof(*s->recent));
	activity_recent(status_activity(h), s->recent);
}

struct status *status_gather(struct host *h, enum status_depth depth,
    struct store_txn *t, bool shows_paths, struct arena *arena)
{
	struct status *s = arena_alloc(arena, sizeof(*s));

	gather_readiness(h, s, arena);
	if (depth == STATUS_READINESS)
		return s;
	s->real_ns = tally_clock_real_ns();
	status_update_metrics(h);
	if (s->is_started)
		gather_figures(h, s, t);
	if (t && (depth == STATUS_DASHBOARD ||
		     s->load.sessions > VERDICT_SESSIONS_MIN))
		gather_keys(s, t);
	gather_alarms(h, s, shows_paths, arena);
	s->certificate_omits_node = h->certificate_omits_node;
	s->limiting_factor = limiting_factor(s);
	verdict_judge(&s->verdict, s);
	if (depth == STATUS_DASHBOARD)
		gather_dashboard(h, s, arena);
	return s;
}
