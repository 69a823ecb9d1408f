// SPDX-License-Identifier: Apache-2.0
/* This node's health, configuration and metrics. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/breaker.h"
#include "daemon/api/read_barrier.h"
#include "daemon/handlers/tenant/account.h"
#include "daemon/metrics/metrics.h"
#include "daemon/metrics/usage.h"
#include "daemon/status/space.h"
#include "daemon/status/status.h"

/* --- Health */

static const struct status *readiness(struct request *r)
{
	return status_gather(r->host, STATUS_READINESS, NULL, false, &r->arena);
}

/* A diverged node stays alive, so that it can be inspected. */
static int reply_health(struct request *r, const struct status *s)
{
	json_str(reply_begin(r), "status",
	    s->cluster.is_diverged ? "diverged" : "ok");
	return reply_json_line(r);
}

int handle_health(struct request *r)
{
	return reply_health(r, readiness(r));
}

int handle_ready(struct request *r)
{
	const struct status *s = readiness(r);

	return s->unready ? request_fail(r, TALLY_EAGAIN, "%s", s->unready)
			  : reply_health(r, s);
}

int handle_ping(struct request *r)
{
	const struct http_peer *peer = http_req_peer(r->http);
	const struct status *s = readiness(r);

	json_str(reply_begin(r), "status", "ok");
	json_str(&r->json, "entity", conf_role_name(r->client.role));
	json_u64_str(&r->json, "node-badge-id", s->node.id);
	json_u64_str(&r->json, "leader", s->node.leader_id);
	json_strf(&r->json, "uptime", "%" PRId64 "s", s->uptime_s);
	json_bytes(&r->json, "tenant", r->client.tenant);
	json_bytes(&r->json, "prefix", r->client.caller.prefix);
	json_bool(&r->json, "confined", r->client.is_confined);
	json_bool(&r->json, "private", peer->is_unix || peer->is_private);
	return reply_json_line(r);
}

/* The status for a confined API key has only what a mount needs. */
static void put_tenant_status(struct request *r)
{
	const struct status *s = readiness(r);

	json_bytes(&r->json, "tenant", r->client.tenant);
	json_str(&r->json, "version", PACKAGE_VERSION);
	json_bool(&r->json, "ready", !s->unready);
	json_u64(&r->json, "max_value_size", s->conf->max_value_size);
	json_u64(&r->json, "max_blob_size", s->conf->max_blob_size);
	json_u64(&r->json, "max_inline_blob_size", BLOB_INLINE_MAX);
	json_u64(&r->json, "blobs_grace_s", s->blob_grace_s);
}

static int reply_status(struct request *r, bool is_current)
{
	struct space_client client = {.is_confined = r->client.is_confined,
	    .has_other_nodes = http_req_header(r->http, "x-tally-failover").p};
	struct store_txn *t = NULL; /* while the node starts */
	int err = r->host->parts.node ? host_snapshot(r->host, 0, 0, &t) : 0;
	struct json_writer *w;

	if (!err && t)
		err =
		    account_get_limits(r, t, r->client.tenant, &client.limits);
	if (err)
		return err;
	w = reply_begin(r);
	if (r->client.is_confined) {
		put_tenant_status(r);
	} else {
		struct status *s = status_gather(r->host, STATUS_VERDICT, t,
		    request_may_administer(r), &r->arena);

		s->is_current = is_current;
		status_put_node(s, w);
	}
	if (t)
		space_put(r->host, &client, w);
	return reply_json_line(r);
}

int handle_status(struct request *r)
{
	/* A tenant's status has no revision. */
	return r->client.is_confined ? reply_status(r, false)
				     : read_barrier_try(r, reply_status);
}

/* --- Configuration */

int handle_config(struct request *r)
{
	if (!request_sees_tenants(r))
		return request_fail(r, TALLY_EPERM,
		    "the configuration is shown only to an API key with the role admin");
	conf_render_json(r->host->opts.conf, &r->out);
	tally_buf_str(&r->out, "\n");
	return reply_json(r);
}

int handle_reload(struct request *r)
{
	const struct host_opts *opts = &r->host->opts;
	int err = opts->on_reload(opts->arg, &r->out, &r->msg);

	return err ? err : reply_json(r);
}

static int change(struct request *r, const char *name, const char *value)
{
	const struct host_opts *opts = &r->host->opts;

	return opts->on_change(opts->arg, name, value, &r->msg);
}

int handle_config_set(struct request *r, const struct config_set_args *a)
{
	int err = change(r, a->name, a->value);

	return err ? err : reply_ok(r);
}

int handle_log_level(struct request *r, const struct log_level_args *a)
{
	int err = change(r, "log.level", a->level);

	return err ? err : reply_ok(r);
}

int handle_rate_limit(struct request *r, const struct rate_limit_args *a)
{
	/* In the order of the choices; the first four concern data. */
	static const char *const settings[] = {"rate_limiters.values",
	    "rate_limiters.cache", "rate_limiters.events",
	    "rate_limiters.blobs", "rate_limiters.system",
	    "rate_limiters.default"};
	const unsigned last = a->has_category ? a->category : 3;
	char value[48];
	int err = 0;

	(void)snprintf(value, sizeof(value), "%" PRIu64 "/%" PRIu64,
	    a->ops_per_sec, a->burst);
	if (!a->has_burst)
		value[strcspn(value, "/")] = '\0';
	for (unsigned i = a->category; !err && i <= last; i++)
		err = change(r, settings[i], value);
	return err ? err : reply_ok(r);
}

/* --- Metrics */

static void put_breaker_metrics(struct tally_buf *out)
{
	struct breaker_view v[BREAKER_SERVICES];

	tally_buf_str(out,
	    "# HELP tally_breaker_open 1 unless the circuit breaker of an external service is closed.\n"
	    "# TYPE tally_breaker_open gauge\n");
	for (enum breaker_service s = 0; s < BREAKER_SERVICES; s++) {
		breaker_view(s, &v[s]);
		tally_buf_printf(out, "tally_breaker_open{service=\"%s\"} %d\n",
		    breaker_service_name(s), v[s].state != BREAKER_CLOSED);
	}
	tally_buf_str(out,
	    "# HELP tally_breaker_requests_total Requests to an external service, by result.\n"
	    "# TYPE tally_breaker_requests_total counter\n");
	for (enum breaker_service s = 0; s < BREAKER_SERVICES; s++) {
		static const char *const results[] = {
		    "ok", "failed", "refused"};
		const uint64_t counts[] = {
		    v[s].successes, v[s].failures, v[s].refusals};

		for (size_t i = 0; i < sizeof(counts) / sizeof(*counts); i++)
			tally_buf_printf(out,
			    "tally_breaker_requests_total{service=\"%s\","
			    "result=\"%s\"} %" PRIu64 "\n",
			    breaker_service_name(s), results[i], counts[i]);
	}
}

int handle_metrics(struct request *r)
{
	const struct status *s =
	    status_gather(r->host, STATUS_VERDICT, NULL, false, &r->arena);

	metrics_render_prometheus(&r->out);
	usage_render_prometheus(&r->out);
	put_breaker_metrics(&r->out);
	account_put_metrics(r);
	status_put_metrics(s, &r->out);
	return reply_send(r, 200, "text/plain; version=0.0.4; charset=utf-8");
}

int handle_stats(struct request *r)
{
	status_update_metrics(r->host);
	metrics_render_json(&r->out);
	return reply_json(r);
}

int handle_metrics_rates(struct request *r)
{
	metrics_render_rates(&r->out);
	return reply_json(r);
}

int handle_metrics_admin(struct request *r)
{
	metrics_render_admin(&r->out);
	return reply_json(r);
}

/* The choices are in the order of their enum. */
int handle_metrics_ops(struct request *r, const struct metrics_ops_args *a)
{
	metrics_render_ops(&r->out, (enum metrics_category)a->category);
	return reply_send(r, 200, "text/plain");
}
