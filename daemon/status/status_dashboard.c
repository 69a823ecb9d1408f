// SPDX-License-Identifier: Apache-2.0
/* The dashboard document, from which all views of the status are drawn. It
 * reads counters, and never visits the entries of the store. */
#include <config.h>

#include "daemon/status/status_priv.h"

#include <inttypes.h>
#include <sys/param.h>

#include "base/text.h"
#include "daemon/metrics/metrics.h"
#include "daemon/recovery/archiver.h"
#include "daemon/util/fd_limit.h"
#include "wire/json.h"

enum { ARCHIVE_STATUS_MAX = 16 << 10 };

static void put_connections(struct status *s, struct tally_buf *out)
{
	const uint64_t open = http_server_stats(s->host->http)->conns;
	const uint64_t max = fd_limit_clients(s->host->opts.conf->max_conns);
	const uint64_t active = MIN(open, metrics_get(METRIC_HTTP_ACTIVE));

	tally_buf_printf(out,
	    ",\"connections\":{\"open\":%" PRIu64 ",\"max\":%" PRIu64
	    ",\"active\":%" PRIu64 ",\"idle\":%" PRIu64 ",\"watches\":%" PRIu64
	    ",\"store_readers\":%" PRIu64 ",\"rating\":\"%s\"}",
	    open, max, active, open - active, metrics_get(METRIC_WATCH_STREAMS),
	    metrics_get(METRIC_STORE_READERS),
	    verdict_rate_connections(open, max));
}

static void put_authentication(struct store_txn *t, struct tally_buf *out)
{
	const struct status_keys n = status_count_keys(t);

	tally_buf_printf(out,
	    ",\"authentication\":{\"api_keys\":%u,\"admin\":%u,\"readwrite\":%"
	    "u,"
	    "\"readonly\":%u,\"partial\":%s,\"sessions\":%" PRIu64
	    ",\"failures\":%" PRIu64 "}",
	    n.total, n.admin, n.readwrite, n.readonly,
	    n.is_partial ? "true" : "false", metrics_get(METRIC_LOCK_SESSIONS),
	    metrics_get(METRIC_AUTH_FAILURES));
}

static void put_transactions(struct tally_buf *out)
{
	const uint64_t active = metrics_get(METRIC_TXN_ACTIVE);

	tally_buf_printf(out,
	    ",\"transactions\":{\"active\":%" PRIu64 ",\"committed\":%" PRIu64
	    ",\"aborted\":%" PRIu64 ",\"unknown\":%" PRIu64
	    ",\"locks\":%" PRIu64 ",\"rating\":\"%s\"}",
	    active, metrics_get(METRIC_TXN_COMMITTED),
	    metrics_get(METRIC_TXN_ABORTED), metrics_get(METRIC_TXN_UNKNOWN),
	    metrics_get(METRIC_LOCKS_HELD), verdict_rate_writes(active));
}

/* The rest of the archive's status is for administrators. */
static void put_archive_state(struct archiver *archiver, struct tally_buf *out)
{
	struct tally_buf all;

	tally_buf_init(&all, ARCHIVE_STATUS_MAX);
	tally_buf_u8(&all, '{');
	archiver_put_status(archiver, &all);
	tally_buf_u8(&all, '}');
	if (tally_json_find(tally_buf_bytes(&all), "state", out))
		tally_buf_str(out, "\"unknown\"");
	tally_buf_fini(&all);
}

static void put_backups(
    struct status *s, struct archiver *archiver, struct tally_buf *out)
{
	const uint64_t now_ns = (uint64_t)tally_clock_real_ns();
	uint64_t last_ns = metrics_get(METRIC_BACKUP_LAST_SUCCESS);
	uint64_t bytes = metrics_get(METRIC_BACKUP_LAST_SIZE);
	struct peer_info members[MSG_MEMBERS_MAX];

	for (size_t n = host_members(s->host, members); n--;) {
		if (members[n].backup_ns <= last_ns)
			continue;
		last_ns = members[n].backup_ns;
		bytes = members[n].backup_bytes;
	}
	tally_buf_str(out, ",\"backups\":{");
	tally_json_member(out, "schedule",
	    tally_bytes_str(s->host->opts.conf->backup.schedule));
	if (last_ns)
		tally_buf_printf(out,
		    ",\"last_age_s\":%" PRIu64 ",\"last_bytes\":%" PRIu64,
		    (now_ns - MIN(last_ns, now_ns)) / NS_PER_S, bytes);
	tally_buf_printf(out, ",\"failed\":%" PRIu64 ",\"archive\":",
	    metrics_get(METRIC_BACKUP_FAILED));
	put_archive_state(archiver, out);
	tally_buf_u8(out, '}');
}

static void put_activity(
    struct status *s, bool shows_tenants, struct tally_buf *out)
{
	const struct activity_window w =
	    activity_window(s->activity, ACTIVITY_RECENT_S);

	tally_buf_printf(out,
	    ",\"activity\":{\"window_s\":%d,\"reads_per_s\":%.1f,"
	    "\"writes_per_s\":%.1f,\"client_errors_per_s\":%.1f,"
	    "\"server_errors_per_s\":%.1f,\"cpu_percent\":%.1f,"
	    "\"memory_percent\":%.1f",
	    ACTIVITY_RECENT_S, w.reads_per_s, w.writes_per_s,
	    w.client_errors_per_s, w.server_errors_per_s, w.cpu_percent,
	    activity_memory_percent(s->activity));
	if (w.timed > 0)
		tally_buf_printf(out,
		    ",\"p50_ms\":%.3f,\"p95_ms\":%.3f,\"p99_ms\":%.3f",
		    w.p50_ms, w.p95_ms, w.p99_ms);
	if (shows_tenants) {
		tally_buf_str(out, ",\"tenants\":");
		activity_put_tenants(s->activity, out);
	}
	tally_buf_u8(out, '}');
}

void status_put_dashboard(
    struct status *s, const struct status_dashboard *d, struct tally_buf *out)
{
	tally_buf_str(out, "{\"node\":");
	status_put_node(s, d->txn, out);
	if (s->host->parts.node) {
		tally_buf_printf(out, ",\"standalone\":%s,\"cluster\":",
		    s->host->parts.peer ? "false" : "true");
		status_put_cluster(s, out);
		put_connections(s, out);
		put_authentication(d->txn, out);
		put_transactions(out);
		put_backups(s, d->archiver, out);
	}
	if (d->has_activity)
		put_activity(s, d->shows_tenants, out);
	if (d->history_s) {
		tally_buf_str(out, ",\"history\":");
		activity_put_history(s->activity, d->history_s, out);
	}
	tally_buf_str(out, "}\n");
}

void status_count_request(struct status *s, struct tally_bytes tenant)
{
	activity_count_tenant(s->activity, tenant);
}
