// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "daemon/metrics/metrics.h"
#include "wire/text.h"

/* What the node tells of itself; cluster.c has what it tells of its
 * cluster. */

enum { NODE_NS_PER_S = 1000000000 };

/* The process works; a diverged node stays up for who looks at it. */
void api_health(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct peer_self self = {0};

	(void)in;
	if (a->peer)
		peer_self(a->peer, &self);
	api_reply_json(a, req, 200,
	    tally_bytes_str(self.is_diverged ? "{\"status\":\"diverged\"}\n"
					     : "{\"status\":\"ok\"}\n"));
}

void api_ping(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct node_view v = {0};
	struct tally_buf out;
	char body[256];
	int n;

	if (a->node)
		node_view(a->node, &v);
	n = snprintf(body, sizeof(body),
	    "{\"status\":\"ok\",\"entity\":\"%s\",\"node-badge-id\":\"%" PRIu64
	    "\",\"leader\":\"%" PRIu64 "\",\"uptime\":\"%" PRId64 "s\"}\n",
	    conf_role_name(in->role), a->opts.node_id, v.leader_id,
	    (tally_clock_real_ns() - a->start_ns) / NODE_NS_PER_S);
	tally_buf_init(&out, sizeof(body));
	tally_buf_put(&out, body, (size_t)n);
	api_reply_json(a, req, 200, tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

/* Gauges that are read, not counted. */
void api_publish_metrics(struct api *a)
{
	const struct http_stats *h = http_server_stats(a->http);

	metrics_set(METRIC_HTTP_CONNECTIONS, h->conns);
	metrics_set(METRIC_HTTP_BYTES_RECEIVED, h->bytes_in);
	metrics_set(METRIC_HTTP_BYTES_SENT, h->bytes_out);
	metrics_set(METRIC_HTTP_TIMEOUTS, h->timeouts);
	metrics_set(
	    METRIC_HTTP_2XX, h->requests - h->errors_4xx - h->errors_5xx);
	metrics_set(METRIC_HTTP_4XX, h->errors_4xx);
	metrics_set(METRIC_HTTP_5XX, h->errors_5xx);
	metrics_set(METRIC_WATCH_STREAMS, a->nwatches);
	metrics_set(METRIC_STORE_USED_BYTES, store_used_bytes(a->opts.store));
	metrics_set(METRIC_STORE_MAP_BYTES, store_map_bytes(a->opts.store));
	metrics_set(METRIC_STORE_MAX_BYTES, a->opts.conf->max_store_bytes);
	metrics_set(METRIC_DISK_RESERVE_BYTES, a->opts.conf->min_free_bytes);
}

static void node_reply(struct api *a, struct http_req *req, const char *type,
    struct tally_buf *out)
{
	struct api_headers h;

	if (out->err)
		api_reply_err(a, req, out->err, NULL);
	else
		http_reply(req, 200, type,
		    api_headers(&h,
			a->apply ? apply_visible_revision(a->apply) : 0, NULL),
		    tally_buf_bytes(out));
	tally_buf_fini(out);
}

void api_metrics(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_buf out;

	(void)in;
	tally_buf_init(&out, API_ANSWER_MAX);
	api_publish_metrics(a);
	metrics_refresh_process();
	metrics_render_prometheus(&out);
	status_put_metrics(a->status, &out);
	node_reply(a, req, "text/plain; version=0.0.4; charset=utf-8", &out);
}

void api_stats(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_buf out;

	(void)in;
	tally_buf_init(&out, API_ANSWER_MAX);
	api_publish_metrics(a);
	metrics_refresh_process();
	metrics_render_json(&out);
	node_reply(a, req, "application/json", &out);
}

void api_rates(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_buf out;

	(void)in;
	tally_buf_init(&out, API_ANSWER_MAX);
	metrics_render_rates(&out);
	node_reply(a, req, "application/json", &out);
}

void api_admin_ops(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_buf out;

	(void)in;
	tally_buf_init(&out, API_ANSWER_MAX);
	metrics_render_admin(&out);
	node_reply(a, req, "application/json", &out);
}

void api_reload(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct tally_buf out;
	int err;

	(void)in;
	tally_buf_init(&out, API_ANSWER_MAX);
	err = a->opts.on_reload(a->opts.arg, &out, &msg);
	if (!err) {
		node_reply(a, req, "application/json", &out);
		return;
	}
	api_reply_err(a, req, err, msg.text);
	tally_buf_fini(&out);
}

/* {"name":"log.level","value":"debug"}: until it is read again. */
void api_config_set(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	cJSON *json = NULL;
	int err = api_json(http_req_body(req), &json, &msg);
	const char *name =
	    cJSON_GetStringValue(cJSON_GetObjectItem(json, "name"));
	const char *value =
	    cJSON_GetStringValue(cJSON_GetObjectItem(json, "value"));

	(void)in;
	if (!err && (!name || !value))
		err = tally_fail(&msg, TALLY_EINVAL,
		    "\"name\" and \"value\" must be there, both as strings");
	if (!err)
		err = a->opts.on_change(a->opts.arg, name, value, &msg);
	cJSON_Delete(json);
	if (err)
		api_reply_err(a, req, err, msg.text);
	else
		api_reply_json(
		    a, req, 200, tally_bytes_str("{\"status\":\"ok\"}"));
}

void api_history(struct api *a, struct http_req *req, const struct api_in *in)
{
	enum metrics_window w = METRICS_1M;
	struct tally_buf out;

	if (in->name.len && metrics_window_parse(api_bytes(&in->name), &w)) {
		api_reply_err(
		    a, req, TALLY_EINVAL, "window must be 1m, 5m or 1h");
		return;
	}
	tally_buf_init(&out, API_ANSWER_MAX);
	metrics_render_history(&out, w);
	node_reply(a, req, "text/csv", &out);
}

void api_ops(struct api *a, struct http_req *req, const struct api_in *in)
{
	enum metrics_category c;
	struct tally_buf out;

	if (metrics_category_parse(api_bytes(&in->name), &c)) {
		api_reply_err(a, req, TALLY_EINVAL,
		    "category must be values, cache, events, subscriptions, "
		    "blobs or system");
		return;
	}
	tally_buf_init(&out, API_ANSWER_MAX);
	metrics_render_ops(&out, c);
	node_reply(a, req, "text/plain", &out);
}

void api_config(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_buf out;

	(void)in;
	tally_buf_init(&out, API_ANSWER_MAX);
	conf_render_json(a->opts.conf, &out);
	tally_buf_str(&out, "\n");
	node_reply(a, req, "application/json", &out);
}
