// SPDX-License-Identifier: Apache-2.0
/* Derives the verdict from the status document. */
#include <config.h>

#include "daemon/status/verdict.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "daemon/status/status.h"
#include "daemon/util/alarm.h"
#include "wire/api/units.h"

enum {
	HIGH_PERCENT = 80, /* of disk, store and memory */
	/* One tenant's share of the TCP connections ends well below that. */
	CONNECTIONS_PERCENT = 50,
	CPU_PERCENT = 70,
	P95_MS = 500,
	P99_MS = 50,
	TIMED_MIN = 100, /* requests per minute that make a quantile reliable */
	BACKLOG_ENTRIES = 10000,
	ACTIVE_WRITES = 100,
	SESSIONS_PER_KEY = 10,
};

void verdict_add(struct verdict *v, enum verdict_severity severity,
    const char *kind, const char *name, const char *action, const char *fmt,
    ...)
{
	struct verdict_reason *r;
	size_t at = 0;
	va_list ap;

	while (at < v->n && v->reasons[at].severity >= severity)
		at++;
	if (at == VERDICT_REASONS_MAX)
		return;
	v->n += v->n < VERDICT_REASONS_MAX;
	r = &v->reasons[at];
	memmove(r + 1, r, (v->n - 1 - at) * sizeof(*r));
	r->severity = severity;
	r->action = action;
	(void)snprintf(r->kind, sizeof(r->kind), "%s", kind);
	(void)snprintf(r->name, sizeof(r->name), "%s", name);
	va_start(ap, fmt);
	(void)vsnprintf(r->message, sizeof(r->message), fmt, ap);
	va_end(ap);
}

static void check_capacity(struct verdict *v, const struct verdict_load *l)
{
	if (l->connections * 100 > l->max_connections * CONNECTIONS_PERCENT)
		verdict_add(v, VERDICT_WARNING, "connections_high", l->name,
		    "close idle clients, or raise max_conns and the limit on open files",
		    "%s of %s client connections are in use%s",
		    units_count((double)l->connections).text,
		    units_count((double)l->max_connections).text,
		    l->connections >= l->max_connections
			? "; new clients are refused"
			: "");
	if (l->disk_percent > HIGH_PERCENT && !l->is_disk_full)
		verdict_add(v, VERDICT_WARNING, "disk_high", l->name,
		    "enlarge the file system, or delete data and run `tally compact`",
		    "the file system of the data directory is %.0f%% full",
		    l->disk_percent);
	if (l->store_percent > HIGH_PERCENT && !l->is_store_full)
		verdict_add(v, VERDICT_WARNING, "store_high", l->name,
		    "delete data or raise max_store_bytes",
		    "the store has reached %.0f%% of max_store_bytes",
		    l->store_percent);
	if (l->memory_percent > HIGH_PERCENT)
		verdict_add(v, VERDICT_WARNING, "memory_high", l->name,
		    "add memory, or lower max_conns",
		    "tallyd uses %.0f%% of the available memory",
		    l->memory_percent);
	if (l->minute.cpu_percent > CPU_PERCENT)
		verdict_add(v, VERDICT_NOTICE, "cpu_high", l->name,
		    "add processors, or spread the clients over the members",
		    "tallyd has used %.0f%% of the processors in the last minute",
		    l->minute.cpu_percent);
}

void verdict_check_load(struct verdict *v, const struct verdict_load *l)
{
	const bool is_slow = l->minute.p95_ms > P95_MS;

	check_capacity(v, l);
	if (l->minute.timed >= TIMED_MIN &&
	    (is_slow || l->minute.p99_ms > P99_MS))
		verdict_add(v, is_slow ? VERDICT_WARNING : VERDICT_NOTICE,
		    "latency_high", l->name,
		    "check the disks, the network between the members, and the busiest tenants in `tally top`",
		    "%s latency was %s in the last minute (threshold %d ms)",
		    is_slow ? "p95" : "p99",
		    units_ms(is_slow ? l->minute.p95_ms : l->minute.p99_ms)
			.text,
		    is_slow ? P95_MS : P99_MS);
	if (l->active_writes > ACTIVE_WRITES)
		verdict_add(v, VERDICT_NOTICE, "writes_waiting", l->name,
		    "if this persists, check the disks and the members' lag",
		    "%s writes are waiting to be committed",
		    units_count((double)l->active_writes).text);
	if (l->sessions > VERDICT_SESSIONS_MIN &&
	    l->sessions > SESSIONS_PER_KEY * l->api_keys)
		verdict_add(v, VERDICT_NOTICE, "sessions_high", l->name,
		    "find the client that opens sessions without closing them",
		    "%s lock sessions are open for %s API keys, which suggests a leak",
		    units_count((double)l->sessions).text,
		    units_count((double)l->api_keys).text);
}

/* Only another member without a name is identified by its id. */
static const char *subject(const struct status_member *m)
{
	return m->info.is_self ? m->info.name : m->label;
}

static void check_backlog(struct verdict *v, const struct status_member *member)
{
	const struct peer_info *m = &member->info;

	/* Only a voter is expected to have caught up. */
	if (m->lag_entries > BACKLOG_ENTRIES && !m->is_lag_unknown &&
	    m->role != MSG_ROLE_SPARE)
		verdict_add(v,
		    m->role == MSG_ROLE_VOTER ? VERDICT_WARNING
					      : VERDICT_NOTICE,
		    "backlog", subject(member),
		    "check the node's disk, load and network",
		    "the replication log is growing: the node lacks %s entries",
		    units_count((double)m->lag_entries).text);
}

void verdict_check_thresholds(struct verdict *v, const struct status *s)
{
	verdict_check_load(v, &s->load);
	for (size_t i = 0; i < s->n_members; i++)
		check_backlog(v, &s->members[i]);
}

/* Return true if too few voters remain that can play this part. */
static bool lacks_majority(const struct status *s, enum alarm_part part)
{
	const struct status_member *last = NULL;
	unsigned blocked = 0;

	/* The alarms of a member are adjacent. */
	for (size_t i = 0; i < s->n_alarms; i++) {
		const struct status_alarm *a = &s->alarms[i];

		if (a->member != last &&
		    a->member->info.role == MSG_ROLE_VOTER &&
		    alarm_blocks(a->alarm.kind) & part) {
			last = a->member;
			blocked++;
		}
	}
	return 2 * blocked >= s->voters;
}

/* Return true if a blocks a part for which a write through this node needs a's
 * member. */
static bool stops_writes(const struct status *s, const struct status_alarm *a)
{
	const struct status_member *m = a->member;
	const bool is_voter = m->info.role == MSG_ROLE_VOTER;
	unsigned parts = m->info.is_self ? ALARM_RECEIVER : 0;

	/* Uploads to a bucket need no directory. */
	if (s->has_bucket && !strcmp(a->alarm.kind, alarm_name(ALARM_BLOB_DIR)))
		return false;
	if (m == s->leader)
		parts |= ALARM_LEADER;
	if (is_voter && lacks_majority(s, ALARM_LOG_VOTER))
		parts |= ALARM_LOG_VOTER;
	if (is_voter && lacks_majority(s, ALARM_CHUNK_VOTER))
		parts |= ALARM_CHUNK_VOTER;
	return alarm_blocks(a->alarm.kind) & parts;
}

static void check_alarm(
    struct verdict *v, const struct status *s, const struct status_alarm *a)
{
	const struct peer_info *m = &a->member->info;
	const char *kind = a->alarm.kind, *message = a->alarm.message;
	const char *action = a->action;
	const enum alarm_impact impact = alarm_impact(kind);
	enum verdict_severity severity = VERDICT_WARNING;

	if (stops_writes(s, a))
		severity = VERDICT_CRITICAL;
	else if (impact == ALARM_HARMLESS ||
		 (impact == ALARM_DEGRADES_VOTER && m->role != MSG_ROLE_VOTER))
		severity = VERDICT_NOTICE;
	if (!s->has_leader && !strcmp(kind, alarm_name(ALARM_UNREACHABLE)))
		action =
		    "start the node or fix the network; if it is permanently lost, it can be removed once there is a leader";
	if (m->is_self && !strcmp(kind, alarm_name(ALARM_NO_LEADER))) {
		/* Without Raft, a node cannot tell whether there is one. */
		if (!s->is_started)
			return;
		message = "there is no leader, so nothing can be written";
	}
	verdict_add(
	    v, severity, kind, subject(a->member), action, "%s", message);
}

static void check_size(struct verdict *v, const struct status *s)
{
	/* A second voter tolerates no failure, so a standby is as good. */
	const bool is_pair = s->expected_voters == 2;
	const unsigned count = s->voters + (is_pair ? s->standbys : 0);

	if (count < s->expected_voters)
		verdict_add(v, VERDICT_WARNING, "under_replicated", "",
		    s->n_members > s->voters
			? "run `tally member promote`, join more nodes, or run `tally member expect` if the cluster is to remain this small"
			: "join more nodes, or run `tally member expect` if the cluster is to remain this small",
		    "the cluster has %u of the %u %s that it should have",
		    count, s->expected_voters, is_pair ? "nodes" : "voters");
}

static void check_redundancy(struct verdict *v, const struct status *s)
{
	const bool is_whole = s->healthy_voters == s->voters;

	if (s->awaits_chunks)
		verdict_add(v, VERDICT_WARNING, "under_replicated", "",
		    "wait; if this persists without an alarm, check the voters' volumes for blobs",
		    "%u of %u voters are known to have every blob chunk",
		    s->complete_voters, s->voters);
	else if (!s->failures_tolerated)
		verdict_add(v, is_whole ? VERDICT_NOTICE : VERDICT_WARNING,
		    "no_redundancy", "",
		    is_whole
			? "add a third voter if writes must continue when one fails"
			: "repair or replace the voters that are not healthy",
		    "%u of %u voters are healthy; one more failure stops writes",
		    s->healthy_voters, s->voters);
}

/* A rolling upgrade waits for a healthy cluster, so this is only a notice. */
static void check_format(struct verdict *v, const struct status *s)
{
	uint32_t newest = 0;

	for (size_t i = 0; i < s->n_members; i++)
		newest = MAX(newest, s->members[i].info.format_max);
	if (s->store.log_format && s->store.log_format < newest)
		verdict_add(v, VERDICT_NOTICE, "unfinalized", "",
		    "once all nodes are upgraded and you no longer want to roll back, run `tally upgrade finalize`",
		    "the cluster still writes format %" PRIu32
		    ", so the features of format %" PRIu32 " are off",
		    s->store.log_format, newest);
}

static bool explains_unready(const struct verdict *v, const char *name)
{
	for (size_t i = 0; i < v->n; i++)
		if (v->reasons[i].severity > VERDICT_NOTICE &&
		    !strcmp(v->reasons[i].name, name))
			return true;
	return false;
}

static void check_readiness(struct verdict *v, const struct status *s)
{
	const char *name = subject(s->self);
	/* A node accepts no API key until it has caught up once. */
	const bool is_new = s->has_leader && s->cluster.staleness_ms < 0;

	if (s->cluster.is_spare && !s->is_joining)
		verdict_add(v, VERDICT_CRITICAL, "not_ready", name,
		    "use another member, or run `tally member promote`", "%s",
		    host_spare);
	else if (s->unready && (is_new || !explains_unready(v, name)))
		verdict_add(v, is_new ? VERDICT_CRITICAL : VERDICT_WARNING,
		    "not_ready", name,
		    "use another member until `tally health` succeeds", "%s",
		    s->unready);
}

void verdict_judge(struct verdict *v, const struct status *s)
{
	if (!s->is_serving)
		verdict_add(v, VERDICT_CRITICAL, "not_serving",
		    subject(s->self),
		    "use another member; if this persists, see the node's log",
		    "%s", s->unready);
	for (size_t i = 0; i < s->n_alarms; i++)
		check_alarm(v, s, &s->alarms[i]);
	if (!s->is_started)
		return;
	check_readiness(v, s);
	if (s->has_leader && s->is_member)
		check_size(v, s);
	if (s->has_leader && s->voters > 1)
		check_redundancy(v, s);
	check_format(v, s);
	verdict_check_thresholds(v, s);
}

const char *verdict_name(const struct verdict *v)
{
	static const char *const names[] = {
	    "healthy", "degraded", "unavailable"};

	return names[v->n ? v->reasons[0].severity : VERDICT_NOTICE];
}

const char *verdict_severity_name(enum verdict_severity severity)
{
	static const char *const names[] = {"notice", "warning", "critical"};

	return names[severity];
}

const char *verdict_rate_lag(int64_t lag_ms)
{
	if (lag_ms < 100)
		return "excellent";
	if (lag_ms <= 500)
		return "good";
	return lag_ms <= 1000 ? "acceptable" : "high";
}

const char *verdict_rate_connections(uint64_t open, uint64_t max)
{
	if (open >= max)
		return "at capacity";
	if (open * 100 > max * HIGH_PERCENT)
		return "high";
	return open * 2 >= max ? "moderate" : "healthy";
}

const char *verdict_rate_writes(uint64_t active)
{
	if (active < 10)
		return "normal";
	return active <= ACTIVE_WRITES ? "busy" : "high";
}
