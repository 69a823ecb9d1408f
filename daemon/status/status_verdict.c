// SPDX-License-Identifier: Apache-2.0
/* Derives the verdict from readiness, alarms and thresholds, and announces its
 * changes in the log and to the service manager. */
#include <config.h>

#include "daemon/status/status_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/log.h"
#include "base/notify.h"
#include "daemon/metrics/metrics.h"
#include "daemon/service/key_store.h"
#include "daemon/util/alarm.h"
#include "daemon/util/fd_limit.h"

/* --- measurements */

static int count_key(const struct stored_key *key, void *arg)
{
	struct status_keys *n = arg;

	if (n->total == STATUS_KEYS_MAX)
		return TALLY_ETOOBIG;
	n->total++;
	n->admin += key->record.role == APIKEY_ADMIN;
	n->readwrite += key->record.role == APIKEY_READWRITE;
	n->readonly += key->record.role == APIKEY_READONLY;
	return 0;
}

struct status_keys status_count_keys(struct store_txn *t)
{
	struct status_keys n = {0};
	const int err = key_list(t, count_key, &n);

	n.is_partial = err && err != TALLY_ENOTFOUND;
	return n;
}

double status_disk_percent(const struct status_view *v)
{
	const double used = (double)metrics_get(METRIC_DISK_USED_BYTES);

	return used > 0 ? used * 100 / (used + (double)v->node.disk_free) : 0;
}

/* A member without a name is identified by its id. */
static struct peer_info named(const struct peer_info *m)
{
	struct peer_info copy = *m;

	if (!*copy.name && !copy.is_self)
		(void)snprintf(copy.name, sizeof(copy.name), "%" PRIu64, m->id);
	return copy;
}

static void check_thresholds(struct status *s, const struct status_view *v,
    struct store_txn *t, struct verdict *out)
{
	const struct conf *conf = s->host->opts.conf;
	struct verdict_load load = {.name = node_name(s->host->parts.node),
	    .minute = activity_window(s->activity, ACTIVITY_WINDOW_MAX_S),
	    .memory_percent = activity_memory_percent(s->activity),
	    .disk_percent = v->node.disk_full ? 0 : status_disk_percent(v),
	    .store_percent = v->node.store_full
				 ? 0
				 : (double)v->apply.store_bytes * 100 /
				       (double)conf->max_store_bytes,
	    .connections = http_server_stats(s->host->http)->conns,
	    .max_connections = fd_limit_clients(conf->max_conns),
	    .active_writes = metrics_get(METRIC_TXN_ACTIVE),
	    .sessions = t ? metrics_get(METRIC_LOCK_SESSIONS) : 0};

	if (load.sessions > VERDICT_SESSIONS_MIN)
		load.api_keys = status_count_keys(t).total;
	verdict_check_load(out, &load);
	for (size_t i = 0; i < v->n; i++) {
		const struct peer_info m = named(&v->members[i]);

		verdict_check_member(out, &m);
	}
}

/* --- the verdict */

static void add_alarm(
    const struct peer_info *node, const struct msg_alarm *alarm, void *arg)
{
	const char *kind = alarm->kind;
	enum verdict_severity severity = VERDICT_WARNING;

	/* Standbys fetch their chunks after the upload. */
	if (!strcmp(kind, alarm_name(ALARM_COMPACTING)) ||
	    (!strcmp(kind, alarm_name(ALARM_CHUNK_MISSING)) &&
		node->role != MSG_ROLE_VOTER))
		severity = VERDICT_NOTICE;
	else if (node->is_self &&
		 (!strcmp(kind, alarm_name(ALARM_NO_LEADER)) ||
		     !strcmp(kind, alarm_name(ALARM_DISK_STALLED))))
		severity = VERDICT_CRITICAL;
	verdict_add(arg, severity, kind, named(node).name, alarm_action(kind),
	    "%s",
	    severity == VERDICT_CRITICAL &&
		    !strcmp(kind, alarm_name(ALARM_NO_LEADER))
		? "there is no leader, so nothing can be written"
		: alarm->message);
}

/* A node that has not started Raft cannot tell whether there is a leader. */
static void add_startup_alarm(
    const struct peer_info *node, const struct msg_alarm *alarm, void *arg)
{
	if (strcmp(alarm->kind, alarm_name(ALARM_NO_LEADER)) != 0)
		add_alarm(node, alarm, arg);
}

static bool explains_unready(const struct verdict *v, const char *name)
{
	for (size_t i = 0; i < v->n; i++)
		if (v->reasons[i].severity > VERDICT_NOTICE &&
		    !strcmp(v->reasons[i].name, name))
			return true;
	return false;
}

void status_verdict(struct status *s, const struct status_view *v,
    struct store_txn *t, struct verdict *out)
{
	const char *name =
	    v ? node_name(s->host->parts.node) : s->host->opts.conf->name;
	const char *unready = status_unready(s);

	out->n = 0;
	if (host_refusal(s->host) || s->host->is_stopping)
		verdict_add(out, VERDICT_CRITICAL, "not_serving", name,
		    "use another member; if this persists, see the node's log",
		    "%s", unready);
	status_alarms_each(s, v, v ? add_alarm : add_startup_alarm, out);
	if (!v)
		return;
	if (unready && !explains_unready(out, name))
		verdict_add(out, VERDICT_WARNING, "not_ready", name,
		    "use another member until `tally health` succeeds", "%s",
		    unready);
	if (v->has_leader && v->voters > 1 && status_awaits_chunks(v))
		verdict_add(out, VERDICT_WARNING, "under_replicated", "",
		    "wait; if this persists without an alarm, check the "
		    "voters' volumes for blobs",
		    "%u of %u voters are known to have every blob chunk",
		    v->complete_voters, v->voters);
	else if (v->has_leader && v->voters > 1 && !v->failures_tolerated)
		verdict_add(out,
		    v->healthy_voters < v->voters ? VERDICT_WARNING
						  : VERDICT_NOTICE,
		    "no_redundancy", "",
		    "bring the cluster to three or more healthy voters",
		    "%u of %u voters are healthy; one more failure stops "
		    "writes",
		    v->healthy_voters, v->voters);
	check_thresholds(s, v, t, out);
}

/* --- announcements */

static bool has_reason(const struct verdict *v, const struct verdict_reason *r)
{
	for (size_t i = 0; i < v->n; i++)
		if (v->reasons[i].severity == r->severity &&
		    !strcmp(v->reasons[i].kind, r->kind) &&
		    !strcmp(v->reasons[i].name, r->name))
			return true;
	return false;
}

/* Alarms are logged by the node that raises them. This logs the other warnings,
 * and on the leader the voters that lag. */
static void log_warnings(struct status *s, const struct status_view *v)
{
	struct verdict now = {.n = 0};

	check_thresholds(s, v, NULL, &now);
	for (size_t i = 0; v->node.is_leader && i < v->n; i++) {
		const struct peer_info *m = &v->members[i];

		if (m->role == MSG_ROLE_VOTER && m->state == PEER_LAGGING &&
		    m->lag_ms > s->host->opts.conf->max_lag_ms)
			verdict_add(&now, VERDICT_WARNING, "lagging",
			    named(m).name, alarm_action("lagging"),
			    "the node lags by %" PRId64
			    " ms (max_lag_ms is %u)",
			    m->lag_ms, s->host->opts.conf->max_lag_ms);
	}
	for (size_t i = 0; i < now.n; i++) {
		const struct verdict_reason *r = &now.reasons[i];

		if (r->severity == VERDICT_WARNING &&
		    !has_reason(&s->logged, r))
			tally_log(TALLY_LOG_WARN, "threshold exceeded",
			    F_STR("kind", r->kind), F_STR("node", r->name),
			    F_STR("reason", r->message),
			    F_STR("action", r->action), F_END);
	}
	s->logged = now;
}

void status_announce(struct status *s)
{
	char line[sizeof(s->announced)];
	struct status_view v;
	struct verdict now;
	bool has_cause;

	status_view(s, &v);
	log_warnings(s, &v);
	status_verdict(s, &v, NULL, &now);
	has_cause = now.n && now.reasons[0].severity > VERDICT_NOTICE;
	(void)snprintf(line, sizeof(line), "STATUS=%s, %s%s%s%s%s",
	    verdict_name(&now), status_node_role(&v), has_cause ? ": " : "",
	    has_cause ? now.reasons[0].kind : "",
	    has_cause && *now.reasons[0].name ? " on " : "",
	    has_cause ? now.reasons[0].name : "");
	if (strcmp(line, s->announced) != 0 && notify_send(line) == 0)
		memcpy(s->announced, line, sizeof(line));
}
