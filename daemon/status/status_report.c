// SPDX-License-Identifier: Apache-2.0
/* The /status and /cluster documents, and the alarms of all members. */
#include <config.h>

#include "daemon/status/status_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/text.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"

static const char *json_bool(bool value)
{
	return value ? "true" : "false";
}

/* Append "name":"value" and a comma. */
static void put_string(
    struct tally_buf *out, const char *name, const char *value)
{
	tally_json_member(out, name, tally_bytes_str(value));
	tally_buf_str(out, ",");
}

/* Node ids are strings, because they may exceed the precision of a double. */
static void put_id(struct tally_buf *out, const char *name, uint64_t id)
{
	tally_buf_printf(out, "\"%s\":\"%" PRIu64 "\",", name, id);
}

/* Close an array or object whose last element is followed by a comma. */
static void put_end(struct tally_buf *out, const char *end)
{
	if (!out->err && out->len && out->p[out->len - 1] == ',')
		out->len--;
	tally_buf_str(out, end);
}

/* --- alarms */

/* The alarms of one member. */
struct alarms {
	struct msg_alarm all[ALARM_KINDS + MSG_ALARMS_MAX];
	size_t n;
};

/* Add an alarm if is_active, unless the list already has one of this kind. */
static void alarms_add(
    struct alarms *list, bool is_active, const char *kind, const char *message)
{
	struct msg_alarm *a = &list->all[list->n];

	for (size_t i = 0; i < list->n; i++)
		is_active = is_active && strcmp(list->all[i].kind, kind) != 0;
	if (!is_active)
		return;
	(void)snprintf(a->kind, sizeof(a->kind), "%s", kind);
	(void)snprintf(a->message, sizeof(a->message), "%s", message);
	list->n++;
}

static void alarms_add_state(struct alarms *list, enum peer_state state)
{
	static const char *const messages[] = {
	    [PEER_LAGGING] = "the node lags the leader by more than max_lag_ms",
	    [PEER_COPYING] = "the node is fetching a snapshot",
	    [PEER_UNREACHABLE] = "the node is not responding",
	    [PEER_TOO_OLD] = "the node cannot read the cluster's log format",
	    [PEER_DIVERGED] = "the node's state differs from the majority's",
	    [PEER_STALLED] = "the node's disk is not responding",
	};

	alarms_add(list, state != PEER_HEALTHY, peer_state_name(state),
	    messages[state]);
}

/* v is NULL before host_connect. */
static void alarms_of_self(const struct status_view *v, struct alarms *list)
{
	char message[ALARM_MESSAGE_MAX + 1];

	list->n = 0;
	for (enum alarm_kind kind = 0; kind < ALARM_KINDS; kind++)
		if (alarm_get(kind, message))
			alarms_add(list, true, alarm_name(kind), message);
	/* A node reports lag only while a leader is in contact. */
	alarms_add(list,
	    v ? !v->has_leader && !alarm_get(ALARM_LAGGING, NULL)
	      : !alarm_get(ALARM_LOST_WRITES, NULL),
	    alarm_name(ALARM_NO_LEADER), "the node has no leader");
	if (!v)
		return;
	alarms_add(list, v->node.disk_full || v->apply.stalled,
	    alarm_name(ALARM_DISK_FULL), "the disk is full");
	alarms_add(list, v->self.hash_mismatch, alarm_name(ALARM_HASH_MISMATCH),
	    "another member has a different state hash");
	alarms_add(list, v->self.is_removed, alarm_name(ALARM_REMOVED),
	    "the node is no longer a member");
	if (v->is_copying)
		alarms_add_state(list, PEER_COPYING);
	if (v->me)
		alarms_add_state(list, v->me->state);
}

void status_alarms_each(struct status *s, const struct status_view *v,
    status_alarm_fn fn, void *arg)
{
	struct peer_info self = {.id = v ? v->node.id : s->host->opts.node_id,
	    .role = v && v->me ? v->me->role : MSG_ROLE_SPARE,
	    .is_self = true};
	struct alarms list;

	(void)snprintf(self.name, sizeof(self.name), "%s",
	    v ? node_name(s->host->parts.node) : s->host->opts.conf->name);
	alarms_of_self(v, &list);
	for (size_t k = 0; k < list.n; k++)
		fn(&self, &list.all[k], arg);
	for (size_t i = 0; v && i < v->n; i++) {
		const struct peer_info *m = &v->members[i];

		if (m->is_self)
			continue;
		list.n = peer_alarms(s->host->parts.peer, m->id, list.all);
		alarms_add_state(&list, m->state);
		for (size_t k = 0; k < list.n; k++)
			fn(m, &list.all[k], arg);
	}
}

static void put_alarm_name(
    const struct peer_info *node, const struct msg_alarm *alarm, void *arg)
{
	struct tally_buf *out = arg;

	if (node->is_self)
		tally_buf_printf(out, "\"%s\",", alarm->kind);
	else
		tally_buf_printf(
		    out, "\"%s:%" PRIu64 "\",", alarm->kind, node->id);
}

static void put_alarm_detail(
    const struct peer_info *node, const struct msg_alarm *alarm, void *arg)
{
	struct tally_buf *out = arg;

	tally_buf_str(out, "{");
	put_string(out, "kind", alarm->kind);
	put_id(out, "node_id", node->id);
	put_string(out, "name", node->name);
	put_string(out, "message", alarm->message);
	put_string(out, "action", alarm_action(alarm->kind));
	put_end(out, "},");
}

static void put_alarm_metric(
    const struct peer_info *node, const struct msg_alarm *alarm, void *arg)
{
	struct tally_buf *out = arg;

	tally_buf_printf(out,
	    "tally_alarm{kind=\"%s\",id=\"%" PRIu64 "\",name=\"%s\"} 1\n",
	    alarm->kind, node->id, node->name);
}

/* Append the alarms, which end both documents. */
static void put_alarms(
    struct status *s, const struct status_view *v, struct tally_buf *out)
{
	tally_buf_str(out, "\"alarms\":[");
	status_alarms_each(s, v, put_alarm_name, out);
	put_end(out, "],\"alarm_details\":[");
	status_alarms_each(s, v, put_alarm_detail, out);
	put_end(out, "]}\n");
}

void status_put_metrics(struct status *s, struct tally_buf *out)
{
	struct status_view v;

	if (s->host->parts.node)
		status_view(s, &v);
	tally_buf_str(out, "# HELP tally_alarm An active alarm of a member.\n"
			   "# TYPE tally_alarm gauge\n");
	status_alarms_each(
	    s, s->host->parts.node ? &v : NULL, put_alarm_metric, out);
	if (s->host->parts.peer)
		peer_metrics(s->host->parts.peer, out);
}

/* --- fields of both documents */

bool status_awaits_chunks(const struct status_view *v)
{
	unsigned up_to_date = 0;

	for (size_t i = 0; i < v->n; i++)
		up_to_date += v->members[i].role == MSG_ROLE_VOTER &&
			      v->members[i].state == PEER_HEALTHY;
	return up_to_date == v->voters && v->complete_voters < v->voters;
}

static void put_leader(const struct status_view *v, struct tally_buf *out)
{
	const char *name = "";

	for (size_t i = 0; i < v->n; i++)
		if (v->members[i].id == v->node.leader_id)
			name = v->members[i].name;
	put_id(out, "leader", v->node.leader_id);
	put_string(out, "leader_name", name);
	tally_buf_printf(out, "\"term\":%" PRIu64 ",", v->node.term);
}

/* Append the largest lag among the members that replicate. */
static void put_max_lag(const struct status_view *v, struct tally_buf *out)
{
	uint64_t entries = 0;
	int64_t ms = 0;

	for (size_t i = 0; i < v->n; i++) {
		if (v->members[i].role == MSG_ROLE_SPARE)
			continue;
		ms = MAX(ms, v->members[i].lag_ms);
		entries = MAX(entries, v->members[i].lag_entries);
	}
	tally_buf_printf(out,
	    "\"max_lag_ms\":%" PRId64 ",\"max_lag_entries\":%" PRIu64 ",", ms,
	    entries);
}

static void put_cluster_id(struct status *s, struct tally_buf *out)
{
	const uint8_t *id = store_cluster_id(s->host->opts.store);

	tally_buf_str(out, "\"cluster_id\":\"");
	for (int i = 0; i < STORE_CLUSTER_ID_LEN; i++)
		tally_buf_printf(out, "%02x", id[i]);
	tally_buf_str(out, "\",");
}

/* --- /status */

const char *status_node_role(const struct status_view *v)
{
	if (v->node.is_leader)
		return "leader";
	if (v->me && v->me->role != MSG_ROLE_VOTER)
		return status_role_name(v->me->role);
	return "follower";
}

static const char *limiting_factor(const struct status_view *v)
{
	if (v->apply.stalled)
		return "disk full, committed writes wait for space";
	if (v->node.disk_full)
		return "disk full, growing writes are refused";
	if (v->node.store_full)
		return "store full, growing writes are refused";
	if (v->self.is_diverged)
		return "diverged, nothing is served";
	if (v->self.is_superseded)
		return "superseded, nothing is served";
	if (v->self.is_removed)
		return "removed, nothing is served";
	if (alarm_get(ALARM_DISK_STALLED, NULL))
		return "the disk is not responding";
	if (!v->has_leader)
		return "no leader";
	if (v->voters > 2 && v->failures_tolerated == 0)
		return status_awaits_chunks(v)
			   ? "a voter may lack blob chunks"
			   : "one more failure of a voter stops writes";
	return "none";
}

static void put_readiness(
    struct status *s, bool is_joining, struct tally_buf *out)
{
	const char *unready = status_unready(s);

	tally_buf_printf(out, "\"ready\":%s,", json_bool(!unready));
	put_string(out, "reason", unready ? unready : "");
	tally_buf_printf(out, "\"joining\":%s,\"uptime_s\":%" PRId64 ",",
	    json_bool(is_joining),
	    (tally_clock_mono_ns() - s->host->start_ns) / NS_PER_S);
}

static void put_verdict(struct status *s, const struct status_view *v,
    struct store_txn *t, struct tally_buf *out)
{
	struct verdict verdict;
	char now[32];

	status_verdict(s, v, t, &verdict);
	tally_clock_rfc3339(tally_clock_real_ns(), now);
	put_string(out, "timestamp", now);
	put_string(out, "verdict", verdict_name(&verdict));
	tally_buf_str(out, "\"reasons\":[");
	for (size_t i = 0; i < verdict.n; i++) {
		const struct verdict_reason *r = &verdict.reasons[i];

		tally_buf_str(out, "{");
		put_string(out, "severity", verdict_severity_name(r->severity));
		put_string(out, "kind", r->kind);
		put_string(out, "name", r->name);
		put_string(out, "message", r->message);
		put_string(out, "action", r->action);
		put_end(out, "},");
	}
	put_end(out, "],");
}

static void put_progress(const struct status_view *v,
    const struct store_state *st, struct tally_buf *out)
{
	char hash[STATE_HASH_HEX_LEN];

	state_hash_hex(&st->hash, hash);
	tally_buf_printf(out,
	    "\"revision\":%" PRIu64 ",\"applied_index\":%" PRIu64
	    ",\"visible_index\":%" PRIu64 ",\"commit_index\":%" PRIu64
	    ",\"last_index\":%" PRIu64 ",\"state_hash\":\"%s\",",
	    st->revision, v->apply.executed_index, st->applied_index,
	    v->node.commit_index, v->node.last_index, hash);
	tally_buf_printf(out,
	    "\"staleness_ms\":%" PRId64 ",\"copying\":%s,\"copy_percent\":%u,",
	    v->self.staleness_ms, json_bool(v->is_copying), v->copy_percent);
}

static void put_history(struct status *s, struct tally_buf *out)
{
	const struct history_state h = apply_history(s->host->parts.apply);

	tally_buf_printf(out,
	    "\"history\":{\"changes\":%" PRIu64 ",\"bytes\":%" PRIu64
	    ",\"max_bytes\":%" PRIu64 ",\"max_age_s\":%" PRIu64
	    ",\"oldest_s\":%" PRIu64 ",\"limited_by_disk\":%s},",
	    h.changes, h.bytes, history_max_bytes(&h), h.max_age_s,
	    metrics_get(METRIC_HISTORY_OLDEST), json_bool(h.disk_bytes != 0));
}

static void put_storage(struct status *s, const struct status_view *v,
    const struct store_state *st, struct tally_buf *out)
{
	const struct conf *conf = s->host->opts.conf;

	tally_buf_printf(out,
	    "\"store\":{\"entries\":%" PRIu64 ",\"bytes\":%" PRIu64
	    ",\"max_bytes\":%" PRIu64 ",\"file_bytes\":%" PRIu64
	    ",\"reusable_bytes\":%" PRIu64 ",\"log_bytes\":%" PRIu64
	    ",\"changes_kept\":%" PRIu64 "},",
	    st->entries, st->bytes, conf->max_store_bytes,
	    store_used_bytes(s->host->opts.store), v->apply.reusable_bytes,
	    v->node.log_bytes, st->change_count);
	put_history(s, out);
	tally_buf_printf(out,
	    "\"disk\":{\"free_bytes\":%" PRIu64 ",\"min_free_bytes\":%" PRIu64
	    ",\"used_percent\":%.1f},\"blobs\":{\"bytes\":%" PRIu64
	    ",\"total_bytes\":%" PRIu64 ",\"backend\":\"%s\""
	    "},\"max_value_size\":%" PRIu64 ",\"max_blob_size\":%" PRIu64
	    ",\"blobs_grace_s\":%u,",
	    v->node.disk_free, conf->min_free_bytes, status_disk_percent(v),
	    metrics_get(METRIC_BLOB_BYTES),
	    metrics_get(METRIC_BLOB_TOTAL_BYTES),
	    *conf->blobs.s3 ? "s3" : "local", conf->max_value_size,
	    conf->max_blob_size, conf->blobs.grace_s);
}

/* The shorter document of a node that does not belong to a cluster yet. */
static void put_starting(struct status *s, struct tally_buf *out)
{
	bool is_joining = *s->host->opts.conf->join;

	put_id(out, "node_id", s->host->opts.node_id);
	put_string(out, "name", s->host->opts.conf->name);
	put_string(out, "version", PACKAGE_VERSION);
	put_string(out, "role", is_joining ? "joining" : "starting");
	put_id(out, "leader", 0);
	put_readiness(s, is_joining, out);
	put_string(out, "limiting_factor", "no leader");
	tally_buf_str(out, "\"failures_tolerated\":0,");
	put_verdict(s, NULL, NULL, out);
	put_alarms(s, NULL, out);
}

void status_put_node(
    struct status *s, struct store_txn *t, struct tally_buf *out)
{
	struct status_view v;

	tally_buf_str(out, "{");
	if (!s->host->parts.node) {
		put_starting(s, out);
		return;
	}
	status_view(s, &v);
	put_id(out, "node_id", v.node.id);
	put_string(out, "name", node_name(s->host->parts.node));
	put_string(out, "version", PACKAGE_VERSION);
	put_string(out, "role", status_node_role(&v));
	put_leader(&v, out);
	put_readiness(s, v.self.is_joining, out);
	tally_buf_printf(out,
	    "\"members\":%zu,\"voters\":%u,\"healthy_voters\":%u,", v.n,
	    v.voters, v.healthy_voters);
	put_cluster_id(s, out);
	put_progress(&v, store_state(t), out);
	put_storage(s, &v, store_state(t), out);
	put_string(out, "limiting_factor", limiting_factor(&v));
	tally_buf_printf(
	    out, "\"failures_tolerated\":%u,", v.failures_tolerated);
	put_max_lag(&v, out);
	put_verdict(s, &v, t, out);
	put_alarms(s, &v, out);
}

/* --- /cluster */

static const char *member_state(
    const struct status_view *v, const struct peer_info *m)
{
	if (m->state == PEER_UNREACHABLE)
		return "unknown";
	return m->id == v->node.leader_id ? "leader" : "follower";
}

static const char *member_status(
    const struct status_view *v, const struct peer_info *m)
{
	if (!m->is_self || m->state != PEER_HEALTHY || v->has_leader)
		return peer_state_name(m->state);
	return v->node.is_leader ? "starting" : "no_leader";
}

static void put_member(const struct status_view *v, const struct peer_info *m,
    struct tally_buf *out)
{
	tally_buf_str(out, "{");
	put_id(out, "id", m->id);
	put_string(out, "name", m->name);
	put_string(out, "address", m->address);
	put_string(out, "role", status_role_name(m->role));
	put_string(out, "state", member_state(v, m));
	put_string(out, "status", member_status(v, m));
	tally_buf_printf(out,
	    "\"match_index\":%" PRIu64 ",\"lag_entries\":%" PRIu64
	    ",\"lag_ms\":%" PRId64 ",\"last_contact_ms\":%" PRId64
	    ",\"rtt_us\":%" PRId64 ",\"copy_percent\":%u,",
	    m->match_index, m->lag_entries, m->lag_ms, m->last_contact_ms,
	    m->rtt_us, m->copy_percent);
	if (m->has_clock)
		tally_buf_printf(out, "\"clock_ms\":%" PRId64 ",", m->clock_ms);
	else
		tally_buf_str(out, "\"clock_ms\":null,");
	if (m->chunks.is_current)
		tally_buf_printf(
		    out, "\"chunks_missing\":%" PRIu64 ",", m->chunks.missing);
	else
		tally_buf_str(out, "\"chunks_missing\":null,");
	put_string(out, "lag_verdict",
	    !v->has_leader || m->state == PEER_UNREACHABLE ||
		    m->role == MSG_ROLE_SPARE
		? "unknown"
		: verdict_rate_lag(m->lag_ms));
	put_string(out, "version", m->version);
	put_end(out, "},");
}

void status_put_cluster(struct status *s, struct tally_buf *out)
{
	struct status_view v;

	status_view(s, &v);
	tally_buf_str(out, "{");
	put_cluster_id(s, out);
	put_leader(&v, out);
	put_id(out, "self", v.node.id);
	put_max_lag(&v, out);
	tally_buf_printf(out, "\"failures_tolerated\":%u,\"members\":[",
	    v.failures_tolerated);
	for (size_t i = 0; i < v.n; i++)
		put_member(&v, &v.members[i], out);
	put_end(out, "],");
	put_alarms(s, &v, out);
}
