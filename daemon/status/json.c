// SPDX-License-Identifier: Apache-2.0
/* The JSON views of the status document: /status, /cluster and /dashboard. */
#include <config.h>

#include "daemon/status/status.h"

#include <inttypes.h>
#include <sys/param.h>

#include "base/json_writer.h"
#include "daemon/status/copies.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/history/history_usage.h"
#include "wire/record/blob.h"

/* --- Fields of both /status and /cluster */

static void put_cluster_id(struct json_writer *w, const struct status *s)
{
	json_hex(
	    w, "cluster_id", tally_bytes(s->cluster_id, sizeof(s->cluster_id)));
}

static void put_leader(struct json_writer *w, const struct status *s)
{
	json_u64_str(w, "leader", s->node.leader_id);
	if (!s->is_started)
		return;
	json_str(w, "leader_name", s->leader->info.name);
	json_u64(w, "term", s->node.term);
}

static void put_max_lag(struct json_writer *w, const struct status *s)
{
	json_i64(w, "max_lag_ms", s->max_lag_ms);
	json_u64(w, "max_lag_entries", s->max_lag_entries);
}

static void put_alarms(struct json_writer *w, const struct status *s)
{
	const struct status_alarm *a, *end = s->alarms + s->n_alarms;

	json_array(w, "alarms");
	for (a = s->alarms; a < end; a++)
		if (a->member == s->self)
			json_str(w, NULL, a->alarm.kind);
		else
			json_strf(w, NULL, "%s:%" PRIu64, a->alarm.kind,
			    a->member->info.id);
	json_end(w);
	json_array(w, "alarm_details");
	for (a = s->alarms; a < end; a++) {
		json_object(w, NULL);
		json_str(w, "kind", a->alarm.kind);
		json_u64_str(w, "node_id", a->member->info.id);
		json_str(w, "name", a->member->info.name);
		json_str(w, "message", a->alarm.message);
		json_str(w, "action", a->action);
		json_end(w);
	}
	json_end(w);
}

/* --- /status */

static void put_progress(struct json_writer *w, const struct status *s)
{
	char hash[STATE_HASH_HEX_LEN];

	state_hash_hex(&s->store.hash, hash);
	json_u64(w, "members", s->n_members);
	json_u64(w, "voters", s->voters);
	json_u64(w, "healthy_voters", s->healthy_voters);
	put_cluster_id(w, s);
	/* A restore to an outdated one would undo acknowledged writes. */
	if (s->is_current)
		json_u64(w, "revision", s->revision);
	json_u64(w, "visible_revision", s->store.revision);
	json_u64(w, "applied_index", s->apply.executed_index);
	json_u64(w, "visible_index", s->store.applied_index);
	json_u64(w, "commit_index", s->node.commit_index);
	json_u64(w, "last_index", s->node.last_index);
	json_str(w, "state_hash", hash);
	json_i64(w, "staleness_ms", s->cluster.staleness_ms);
	json_bool(w, "copying", s->is_copying);
	json_u64(w, "copy_percent", s->copy_percent);
}

static void put_storage(struct json_writer *w, const struct status *s)
{
	json_object(w, "store");
	json_u64(w, "entries", s->store.entries);
	json_u64(w, "bytes", s->store.bytes);
	json_u64(w, "max_bytes", s->conf->max_store_bytes);
	json_u64(w, "file_bytes", s->file_bytes);
	json_u64(w, "reusable_bytes", s->apply.reusable_bytes);
	json_u64(w, "log_bytes", s->node.log_bytes);
	json_u64(w, "changes_kept", s->store.change_count);
	json_end(w);
	json_object(w, "history");
	json_u64(w, "changes", s->history.changes);
	json_u64(w, "bytes", s->history.bytes);
	json_u64(w, "max_bytes", history_max_bytes(&s->history));
	json_u64(w, "max_age_s", s->history.max_age_s);
	json_u64(w, "oldest_s", s->history_oldest_s);
	if (history_is_young(
		&s->history, s->history.cut_ns, cluster_clock_ns()))
		json_time(
		    w, "changes_since", history_reach_ns(s->history.cut_ns));
	if (history_is_young(
		&s->history, s->history.shed_ns, cluster_clock_ns()))
		json_time(
		    w, "blobs_since", history_reach_ns(s->history.shed_ns));
	json_end(w);
	json_object(w, "disk");
	json_u64(w, "free_bytes", s->node.disk_free);
	json_u64(w, "min_free_bytes", s->conf->min_free_bytes);
	json_double(w, "used_percent", s->load.disk_percent, 1);
	json_end(w);
	json_object(w, "blobs");
	json_u64(w, "bytes", s->blob_bytes);
	json_u64(w, "total_bytes", s->blob_total_bytes);
	json_str(w, "backend", *s->conf->blobs.s3 ? "s3" : "local");
	json_end(w);
	json_u64(w, "max_value_size", s->conf->max_value_size);
	json_u64(w, "max_blob_size", s->conf->max_blob_size);
	json_u64(w, "max_inline_blob_size", BLOB_INLINE_MAX);
	json_u64(w, "blobs_grace_s", s->blob_grace_s);
}

static void put_last_backup(struct json_writer *w, const struct status *s)
{
	if (!s->last_backup.is_known)
		return;
	json_str(w, "last_backup", s->last_backup.id);
	if (*s->last_backup.id)
		json_i64(w, "last_backup_age_s", s->last_backup.age_s);
}

static void put_verdict(struct json_writer *w, const struct verdict *v)
{
	json_str(w, "verdict", verdict_name(v));
	json_array(w, "reasons");
	for (size_t i = 0; i < v->n; i++) {
		const struct verdict_reason *r = &v->reasons[i];

		json_object(w, NULL);
		json_str(w, "severity", verdict_severity_name(r->severity));
		json_str(w, "kind", r->kind);
		json_str(w, "name", r->name);
		json_str(w, "message", r->message);
		json_str(w, "action", r->action);
		json_end(w);
	}
	json_end(w);
}

void status_put_node(const struct status *s, struct json_writer *w)
{
	json_u64_str(w, "node_id", s->node.id);
	json_str(w, "name", s->self->info.name);
	json_str(w, "version", PACKAGE_VERSION);
	json_str(w, "role", s->role);
	put_leader(w, s);
	json_bool(w, "ready", !s->unready);
	json_str(w, "reason", s->unready ? s->unready : "");
	json_bool(w, "joining", s->is_joining);
	json_i64(w, "uptime_s", s->uptime_s);
	if (s->is_started) {
		put_progress(w, s);
		put_storage(w, s);
		put_last_backup(w, s);
	}
	if (s->certificate_omits_node)
		json_bool(w, "certificate_omits_node", true);
	json_str(w, "limiting_factor", s->limiting_factor);
	json_u64(w, "failures_tolerated", s->failures_tolerated);
	if (s->is_started)
		put_max_lag(w, s);
	json_time(w, "timestamp", s->real_ns);
	put_verdict(w, &s->verdict);
	put_alarms(w, s);
}

/* --- /cluster */

static void put_member(
    struct json_writer *w, const struct status_member *member)
{
	const struct peer_info *m = &member->info;

	json_object(w, NULL);
	json_u64_str(w, "id", m->id);
	json_str(w, "name", m->name);
	json_str(w, "address", m->address);
	json_str(w, "role", member->role);
	json_str(w, "state", member->state);
	json_str(w, "status", member->status);
	json_u64(w, "match_index", m->match_index);
	json_i64(
	    w, "lag_entries", m->is_lag_unknown ? -1 : (int64_t)m->lag_entries);
	json_i64(w, "lag_ms", m->is_lag_unknown ? -1 : m->lag_ms);
	json_i64(w, "last_contact_ms", m->last_contact_ms);
	json_i64(w, "rtt_us", m->rtt_us);
	json_u64(w, "copy_percent", m->copy_percent);
	if (m->has_clock)
		json_i64(w, "clock_ms", m->clock_ms);
	else
		json_null(w, "clock_ms");
	if (m->chunks.is_current)
		json_u64(w, "chunks_missing", m->chunks.missing);
	else
		json_null(w, "chunks_missing");
	json_str(w, "lag_verdict", member->lag_verdict);
	json_str(w, "version", m->version);
	json_end(w);
}

static void put_cluster(
    struct json_writer *w, const char *key, const struct status *s)
{
	json_object(w, key);
	put_cluster_id(w, s);
	put_leader(w, s);
	json_u64_str(w, "self", s->node.id);
	put_max_lag(w, s);
	json_u64(w, "failures_tolerated", s->failures_tolerated);
	json_u64(w, "expected_voters", s->expected_voters);
	json_array(w, "members");
	for (size_t i = 0; i < s->n_members; i++)
		put_member(w, &s->members[i]);
	json_end(w);
	put_alarms(w, s);
	json_end(w);
}

void status_put_cluster(const struct status *s, struct tally_buf *out)
{
	struct json_writer w;

	json_init(&w, out);
	put_cluster(&w, NULL, s);
	(void)json_finish_line(&w);
}

/* --- /dashboard */

static void put_panels(struct json_writer *w, const struct status *s)
{
	json_object(w, "connections");
	json_u64(w, "open", s->load.connections);
	json_u64(w, "max", s->load.max_connections);
	json_u64(w, "active", s->connections.active);
	json_u64(w, "idle", s->connections.idle);
	json_u64(w, "watches", s->connections.watches);
	json_u64(w, "store_readers", s->connections.store_readers);
	json_str(w, "rating", s->connections.rating);
	json_end(w);
	json_object(w, "authentication");
	json_u64(w, "api_keys", s->keys.total);
	json_u64(w, "admin", s->keys.admin);
	json_u64(w, "readwrite", s->keys.readwrite);
	json_u64(w, "readonly", s->keys.readonly);
	json_bool(w, "partial", s->keys.is_partial);
	json_u64(w, "sessions", s->load.sessions);
	json_u64(w, "failures", s->auth_failures);
	json_end(w);
	json_object(w, "transactions");
	json_u64(w, "active", s->load.active_writes);
	json_u64(w, "committed", s->writes.committed);
	json_u64(w, "aborted", s->writes.aborted);
	json_u64(w, "unknown", s->writes.unknown);
	json_u64(w, "locks", s->writes.locks);
	json_str(w, "rating", s->writes.rating);
	json_end(w);
	json_object(w, "backups");
	json_str(w, "schedule", s->conf->backup.schedule);
	if (s->backups.has_last) {
		json_u64(w, "last_age_s", s->backups.last_age_s);
		json_u64(w, "last_bytes", s->backups.last_bytes);
	}
	json_u64(w, "failed", s->backups.failed);
	json_str(w, "archive", s->backups.archive);
	json_end(w);
}

static void put_activity(
    struct json_writer *w, const struct status *s, bool has_tenants)
{
	const struct activity_window *a = &s->recent->window;

	json_object(w, "activity");
	json_u64(w, "window_s", ACTIVITY_RECENT_S);
	json_double(w, "reads_per_s", a->reads_per_s, 1);
	json_double(w, "writes_per_s", a->writes_per_s, 1);
	json_double(w, "client_errors_per_s", a->client_errors_per_s, 1);
	json_double(w, "server_errors_per_s", a->server_errors_per_s, 1);
	json_double(w, "cpu_percent", a->cpu_percent, 1);
	json_double(w, "memory_percent", s->load.memory_percent, 1);
	if (a->timed > 0) {
		json_double(w, "p50_ms", a->p50_ms, 3);
		json_double(w, "p95_ms", a->p95_ms, 3);
		json_double(w, "p99_ms", a->p99_ms, 3);
	}
	if (has_tenants) {
		json_array(w, "tenants");
		for (size_t i = 0; i < s->recent->n_busiest; i++) {
			const struct activity_tenant *t =
			    &s->recent->busiest[i];

			json_object(w, NULL);
			json_bytes(w, "tenant", tally_bytes(t->name, t->len));
			json_double(w, "requests_per_s", t->requests_per_s, 1);
			json_end(w);
		}
		json_end(w);
	}
	json_end(w);
}

static void put_history(
    struct json_writer *w, const struct activity_recent *r, uint64_t seconds)
{
	json_array(w, "history");
	for (size_t i = r->n_points - MIN(seconds, r->n_points);
	     i < r->n_points; i++) {
		const struct activity_point *p = &r->points[i];

		json_object(w, NULL);
		json_i64(w, "time_ms", p->real_ms);
		json_double(w, "reads", p->reads, 1);
		json_double(w, "writes", p->writes, 1);
		json_double(w, "client_errors", p->client_errors, 1);
		json_double(w, "server_errors", p->server_errors, 1);
		json_u64(w, "bytes", p->bytes);
		json_double(w, "p50_ms", p->p50_ms, 3);
		json_double(w, "p99_ms", p->p99_ms, 3);
		json_end(w);
	}
	json_end(w);
}

void status_put_dashboard(const struct status *s,
    const struct status_extras *extras, struct tally_buf *out)
{
	struct json_writer w;

	json_begin(&w, out);
	json_object(&w, "node");
	status_put_node(s, &w);
	json_end(&w);
	if (s->is_started) {
		json_bool(&w, "standalone", s->is_standalone);
		put_cluster(&w, "cluster", s);
		put_panels(&w, s);
	}
	if (extras->has_activity)
		put_activity(&w, s, extras->has_tenants);
	if (extras->history_s)
		put_history(&w, s->recent, extras->history_s);
	if (extras->history_s && extras->copies_of)
		copies_put_samples(extras->copies_of, extras->history_s, &w);
	(void)json_finish_line(&w);
}
