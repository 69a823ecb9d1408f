// SPDX-License-Identifier: Apache-2.0
/* The status service, which samples the load and announces the verdict. */
#include <config.h>

#include "daemon/status/status.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/log.h"
#include "base/notify.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"

struct monitor {
	struct activity *activity;
	struct verdict logged; /* warnings that are in the log */
	char announced[160];   /* the last STATUS= line */
};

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
static void log_warnings(struct monitor *monitor, const struct status *s)
{
	struct verdict now = {.n = 0};

	verdict_check_thresholds(&now, s);
	for (size_t i = 0; s->node.is_leader && i < s->n_members; i++) {
		const struct peer_info *m = &s->members[i].info;

		if (m->role == MSG_ROLE_VOTER && m->state == PEER_LAGGING &&
		    m->lag_ms > s->conf->max_lag_ms)
			verdict_add(&now, VERDICT_WARNING, "lagging",
			    s->members[i].label, alarm_action("lagging"),
			    "the node lags by %" PRId64
			    " ms (max_lag_ms is %u)",
			    m->lag_ms, s->conf->max_lag_ms);
	}
	for (size_t i = 0; i < now.n; i++) {
		const struct verdict_reason *r = &now.reasons[i];

		if (r->severity == VERDICT_WARNING &&
		    !has_reason(&monitor->logged, r))
			tally_log(TALLY_LOG_WARN, "threshold exceeded",
			    F_STR("kind", r->kind), F_STR("node", r->name),
			    F_STR("reason", r->message),
			    F_STR("action", r->action), F_END);
	}
	monitor->logged = now;
}

static void notify_manager(struct monitor *monitor, const struct status *s)
{
	const struct verdict_reason *r = s->verdict.reasons;
	const bool has_cause = s->verdict.n && r->severity > VERDICT_NOTICE;
	char line[sizeof(monitor->announced)];

	(void)snprintf(line, sizeof(line), "STATUS=%s, %s%s%s%s%s",
	    verdict_name(&s->verdict), s->role, has_cause ? ": " : "",
	    has_cause ? r->kind : "", has_cause && *r->name ? " on " : "",
	    has_cause ? r->name : "");
	if (strcmp(line, monitor->announced) != 0 && notify_send(line) == 0)
		memcpy(monitor->announced, line, sizeof(line));
}

void status_update_metrics(struct host *h)
{
	const struct http_stats *http = http_server_stats(h->http);

	metrics_set(METRIC_HTTP_CONNECTIONS, http->conns);
	metrics_set(METRIC_HTTP_BYTES_RECEIVED, http->bytes_in);
	metrics_set(METRIC_HTTP_BYTES_SENT, http->bytes_out);
	metrics_set(METRIC_HTTP_TIMEOUTS, http->timeouts);
	metrics_set(METRIC_HTTP_REFUSED, http->refused);
	metrics_set(METRIC_HTTP_1XX, http->responses_1xx);
	metrics_set(METRIC_HTTP_2XX, http->responses_2xx);
	metrics_set(METRIC_HTTP_3XX, http->responses_3xx);
	metrics_set(METRIC_HTTP_4XX, http->errors_4xx);
	metrics_set(METRIC_HTTP_5XX, http->errors_5xx);
	metrics_set(METRIC_STORE_USED_BYTES, store_used_bytes(h->opts.store));
	metrics_set(METRIC_STORE_MAP_BYTES, store_map_bytes(h->opts.store));
	metrics_set(METRIC_STORE_READERS, store_readers(h->opts.store));
	metrics_set(METRIC_STORE_READERS_MAX, STORE_READERS_MAX);
	metrics_set(METRIC_STORE_MAX_BYTES, h->opts.conf->max_store_bytes);
	metrics_set(
	    METRIC_WATCH_STREAMS_MAX, h->opts.conf->sessions.max_connections);
	metrics_set(METRIC_DISK_RESERVE_BYTES, h->opts.conf->min_free_bytes);
}

static void on_second(struct host *h, void *state)
{
	struct monitor *monitor = state;
	struct arena arena = {0};
	const struct status *s;

	status_update_metrics(h);
	activity_sample(monitor->activity, http_server_stats(h->http));
	if (h->is_stopping)
		return;
	s = status_gather(h, STATUS_VERDICT, NULL, false, &arena);
	log_warnings(monitor, s);
	notify_manager(monitor, s);
	arena_fini(&arena);
}

static void on_init(struct host *h, void *state)
{
	(void)h;
	((struct monitor *)state)->activity = activity_new();
}

static void on_close(struct host *h, void *state)
{
	(void)h;
	activity_free(((struct monitor *)state)->activity);
}

const struct service status_service = {
    .size = sizeof(struct monitor),
    .init = on_init,
    .on = {[SERVICE_SECOND] = on_second, [SERVICE_CLOSE] = on_close},
};

struct activity *status_activity(struct host *h)
{
	return ((struct monitor *)host_state(h, &status_service))->activity;
}
