// SPDX-License-Identifier: Apache-2.0
/* The path of a request from the HTTP server to its handler. */
#include <config.h>

#include "daemon/api/api.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/test_hooks.h"
#include "daemon/api/audit.h"
#include "daemon/api/auth.h"
#include "daemon/api/certificate.h"
#include "daemon/api/cors.h"
#include "daemon/api/headers.h"
#include "daemon/api/past_read.h"
#include "daemon/api/point.h"
#include "daemon/api/propose.h"
#include "daemon/api/rate_limit.h"
#include "daemon/api/read_barrier.h"
#include "daemon/api/reply.h"
#include "daemon/api/request_log.h"
#include "daemon/api/request_trace.h"
#include "daemon/api/revocation.h"
#include "daemon/metrics/usage.h"
#include "daemon/service/audit_node.h"
#include "daemon/service/feed.h"
#include "daemon/service/pace.h"
#include "daemon/status/status.h"
#include "daemon/util/fd_limit.h"

enum {
	JSON_OVERHEAD = 64 << 10, /* bytes of a body besides its values */
	SMALL_BODY_DIGITS = 4,    /* of its Content-Length */
	LOG_INTERVAL_MS = 1000,   /* between reports of refused connections */
};

struct api {
	struct host *host;
	const struct api_features *features;
	tally_msec refusal_logged_ms;
};

/* --- Routing */

static const unsigned op_methods[] = {[HTTP_M_GET] = OP_GET,
    [HTTP_M_HEAD] = OP_GET,
    [HTTP_M_POST] = OP_POST,
    [HTTP_M_PUT] = OP_PUT,
    [HTTP_M_DELETE] = OP_DELETE,
    [HTTP_M_OTHER] = 0};

/* Find the operation, or respond with status 404 or 405 and return NULL. */
static const struct op *route(struct http_req *req, struct op_capture *capture)
{
	const struct tally_bytes path = http_req_path(req);
	const struct op *op =
	    op_route(path, op_methods[http_req_method(req)], capture);
	char allow[64] = "";
	size_t len = 0;

	if (op)
		return op;
	http_req_add_headers(req, HTTP_MALFORMED);
	for (enum http_method m = HTTP_M_GET; m < HTTP_M_OTHER; m++)
		if (op_route(path, op_methods[m], capture))
			len += (size_t)snprintf(allow + len,
			    sizeof(allow) - len, "%s %s",
			    len ? "," : "Allow:", http_method_name(m));
	if (!len) {
		http_reply_err(req, TALLY_ENOTFOUND,
		    "no such route; see doc/API-REFERENCE.md", NULL);
		return NULL;
	}
	(void)snprintf(allow + len, sizeof(allow) - len, "\r\n");
	http_reply_err(req, TALLY_EMETHOD,
	    "this route does not support that method", allow);
	return NULL;
}

/* --- Admission */

/* Echo the client's X-Request-Id, or assign one to a TCP request. */
static void assign_id(struct request *r)
{
	const struct tally_bytes id = http_req_header(r->http, "x-request-id");
	bool is_valid = id.len && id.len <= REQUEST_ID_MAX;
	char line[REQUEST_ID_MAX + 32];

	if (!id.p && http_req_peer(r->http)->is_unix)
		return;
	for (size_t i = 0; is_valid && i < id.len; i++)
		is_valid = id.p[i] > ' ' && id.p[i] < 0x7f;
	if (is_valid)
		memcpy(r->id, id.p, id.len);
	else
		(void)snprintf(r->id, sizeof(r->id), "%016" PRIx64,
		    http_req_number(r->http));
	(void)snprintf(line, sizeof(line), "X-Request-Id: %s\r\n", r->id);
	http_req_add_headers(r->http, line);
}

static int audited(struct request *r, int err)
{
	if (err == TALLY_EAUTH)
		request_log_security(r, TALLY_LOG_WARN, "authentication_failed",
		    "authentication failed");
	if (err == TALLY_EPERM)
		request_log_security(
		    r, TALLY_LOG_WARN, "access_denied", "access denied");
	return err;
}

/* Charge the connection and the request to the client's share. A TCP client
 * without an API key could name any number of tenants, so they all have one. */
static int join_share(struct request *r)
{
	const struct client *c = &r->client;
	struct tally_bytes name = c->tenant;

	if (!c->has_key && !http_req_peer(r->http)->is_unix)
		name = tally_bytes_str(SHARE_PUBLIC);
	else if (request_is_operator(r))
		name = tally_bytes_str(SHARE_LOCAL);
	if (c->role != CONF_ROLE_NONE &&
	    http_req_identify(r->http, name, c->has_credential))
		return request_fail(r, TALLY_EBUSY,
		    "too many connections: this tenant has used up its share of max_conns; "
		    "use another node, or raise that setting and the open file limit");
	r->share = share_ref(http_req_share(r->http));
	return 0;
}

/* Check everything that does not depend on the arguments. */
static int admit_client(struct request *r)
{
	const int header_err = headers_decode(r);
	int err;

	assign_id(r);
	err = auth_client(r);
	if (cors_check(r))
		err = TALLY_EPERM;
	err = audited(r, err);
	if (!err)
		err = join_share(r);
	return err ? err : header_err;
}

/* Our own clients name the root with an empty prefix or path, as every release
 * of the daemon accepts. Unlike curl, a browser or an HTTP library, they send
 * no User-Agent. If a proxy adds one, they still name their cluster. */
static bool is_own_client(const struct request *r)
{
	return !http_req_header(r->http, "user-agent").p ||
	       http_req_header(r->http, "x-tally-cluster").p;
}

static int decode_arguments(struct request *r, const struct op_capture *capture)
{
	static const enum tally_space spaces[] = {TALLY_SPACE_KEYS,
	    TALLY_SPACE_CACHE, TALLY_SPACE_BLOBS, TALLY_SPACE_EVENTS};
	const struct common_args *common = &r->args.common;
	const struct args_input in = {.op = r->op,
	    .capture = *capture,
	    .query = http_req_query(r->http),
	    .body = http_req_body(r->http),
	    .is_raw = r->headers.sends_raw,
	    .has_empty_root = is_own_client(r),
	    .value_max = r->host->opts.conf->max_value_size};
	int err = args_decode(&in, &r->arena, &r->args, &r->msg);

	if (err == TALLY_EINVAL && !r->args.has_bad_value)
		http_req_add_headers(r->http, HTTP_MALFORMED);
	if (r->args.has_traversal)
		request_log_security(r, TALLY_LOG_WARN, "path_traversal",
		    "refused a path that contains \"..\"");
	if (err || !common->has_space)
		return err;
	if (r->op->space && r->op->space != spaces[common->space])
		return request_fail(r, TALLY_EINVAL,
		    "argument \"space\" names a namespace that %s does not support",
		    r->op->name);
	r->space = spaces[common->space];
	return 0;
}

static enum metrics_category category(const struct request *r)
{
	if (r->op->kind == OP_SYSTEM)
		return METRICS_SYSTEM;
	if (r->space == TALLY_SPACE_EVENTS)
		return r->op->kind == OP_WATCH ? METRICS_SUBSCRIPTIONS
					       : METRICS_EVENTS;
	if (r->space == TALLY_SPACE_BLOBS)
		return METRICS_BLOBS;
	return r->space == TALLY_SPACE_CACHE ? METRICS_CACHE : METRICS_VALUES;
}

static bool needs_tenant(const struct op *op)
{
	return op->kind != OP_WRITE && op->role != OP_ANYONE &&
	       !op->may_lack_tenant;
}

/* A read is checked in its view, and a write when it is applied. */
static bool lacks_tenant(struct request *r)
{
	struct fsm_tenant unused;
	struct store_txn *t;

	if (tally_tenant_is_default(r->client.tenant) || !needs_tenant(r->op))
		return false;
	if (!r->host->parts.node)
		return false;
	if (tally_wait_is_forced())
		return true;
	return host_snapshot_latest(r->host, &t) ||
	       tenant_get_active(t, r->client.tenant, &unused);
}

static int dispatch(struct request *r)
{
	int err;

	if (r->args.common.point || r->args.common.rebuild)
		return past_read_run(r);
	if (r->op->barrier)
		return read_barrier_run(r, r->op->barrier);
	if (lacks_tenant(r)) /* another node may just have created it */
		return read_barrier_run(r, OP_BARRIER_ALL);
	err = read_barrier_check(r);
	if (!err)
		err = r->handler(r);
	if (r->op->kind != OP_WRITE) /* those are timed until their result */
		request_observe(r, r->start_ns);
	return err;
}

static int serve(struct request *r, const struct op_capture *capture)
{
	/* The category may depend on an argument, but a throttled client must
	 * not be able to have megabytes of JSON parsed. */
	const bool is_costly = http_req_body(r->http).len > JSON_OVERHEAD &&
			       !(r->op->flags & OP_RAW_BODY);
	int err = admit_client(r);

	if (err)
		return err;
	request_count(r);
	if (is_costly && rate_limit_charge(r, category(r)))
		return TALLY_ERATE;
	err = decode_arguments(r, capture);
	/* Invalid requests count against the rate limits, too. */
	if (!is_costly && rate_limit_charge(r, category(r)))
		return TALLY_ERATE;
	if (!err)
		err = revocation_admit(r);
	if (!err)
		err = audited(r, auth_arguments(r));
	if (err)
		return err;
	audit_request(r);
	metrics_ops(category(r), 1);
	if (r->op->kind == OP_WATCH)
		http_req_end_on_eof(r->http);
	if (r->op->kind != OP_SYSTEM)
		activity_count_tenant(
		    status_activity(r->host), r->client.tenant);
	return request_find_backups(r, dispatch);
}

/* --- Callbacks of the HTTP server */

static struct request *begin(
    struct api *a, struct http_req *req, const struct op *op)
{
	struct request *r = request_new(a->host, req, op);

	r->handler = a->features->handlers[op - op_table];
	return r;
}

static size_t body_max(const struct api *a, const struct op *op)
{
	const struct op_schema *schema = op->schema();

	for (size_t i = 0; i < schema->count; i++)
		if (schema->args[i].flags & ARG_BODY && schema->args[i].max)
			return schema->args[i].max;
	if (op->methods == OP_GET)
		return JSON_OVERHEAD;
	/* Escapes and base64 expand a value, and a request may have two. */
	return 4 * a->host->opts.conf->max_value_size + JSON_OVERHEAD;
}

static bool has_large_body(const struct http_req *req)
{
	return http_req_header(req, "transfer-encoding").p ||
	       http_req_header(req, "content-length").len > SMALL_BODY_DIGITS;
}

static void on_body_part(
    struct http_req *req, struct tally_bytes part, void *arg)
{
	struct request *r = arg;

	(void)req;
	if (r->usage)
		r->usage->received_bytes += part.len;
	r->body.on_part(r, part);
}

static size_t on_head(struct http_req *req, void *arg)
{
	const struct api *a = arg;
	struct op_capture capture;
	const struct op *op;
	struct request *r;
	size_t max;
	int err;

	op =
	    cors_on_head(a->host->opts.conf, req) ? NULL : route(req, &capture);
	if (!op) {
		request_log_unrouted(a->host, req);
		return 0;
	}
	if (op->flags & OP_STREAMED) {
		r = begin(arg, req, op);
		err = serve(r, &capture);
		max = r->body.max;
		if (!err)
			http_req_take_body(req, on_body_part, r);
	} else if (!http_req_peer(req)->is_unix && has_large_body(req)) {
		/* Authenticate TCP clients before buffering a large body. */
		r = begin(arg, req, op);
		err = admit_client(r);
		max = body_max(arg, op);
	} else {
		return body_max(arg, op);
	}
	request_finish(r, err);
	return err ? 0 : max;
}

static void on_request(struct http_req *req, void *arg)
{
	struct request *r = http_req_taker(req);
	struct op_capture capture;
	const struct op *op;

	if (r) {
		r->body.on_end(r);
		return;
	}
	op = route(req, &capture);
	if (!op)
		return;
	r = begin(arg, req, op);
	request_finish(r, serve(r, &capture));
}

static void on_refused(
    const struct http_peer *peer, struct http_req *req, int status, void *arg)
{
	const struct api *a = arg;

	if (req)
		request_log_unrouted(a->host, req);
	else
		request_log_unparsed(a->host, peer, status);
}

static bool may_connect(const struct http_peer *peer, void *arg)
{
	const tally_msec now = tally_clock_mono_ms();
	char address[NET_TEXT_MAX];
	struct api *a = arg;

	if (auth_allows_address(a->host->opts.conf, peer->address))
		return true;
	if (now - a->refusal_logged_ms >= LOG_INTERVAL_MS) {
		a->refusal_logged_ms = now;
		net_text(peer->address, address);
		tally_log_security(TALLY_LOG_WARN, "address_refused",
		    "connection refused: the address is not in listen.allow",
		    F_STR("ip_address", address), F_END);
	}
	return false;
}

/* --- Life cycle */

int api_new(const struct host_opts *opts, const struct api_features *features,
    struct api **out, struct tally_errmsg *msg)
{
	struct api *a = tally_new(struct api);
	const struct http_opts http_opts = {.loop = opts->loop,
	    .spin_us = opts->conf->spin_us,
	    .has_shares = true,
	    .may_connect = may_connect,
	    .on_head = on_head,
	    .on_request = on_request,
	    .on_refused = on_refused,
	    .arg = a};
	int err;

	*out = a;
	a->features = features;
	err = host_new(opts, http_server_new(&http_opts), &a->host, msg);
	api_load_limits(a);
	/* This one acts on a revocation before it is acknowledged. */
	if (!err)
		err = host_add(a->host, &revocation_service, msg);
	/* Pending requests end first, while the other services are open. */
	if (!err)
		err = host_add(a->host, &read_barrier_service, msg);
	if (!err)
		err = host_add(a->host, &pace_service, msg);
	if (!err)
		err = host_add(a->host, &propose_service, msg);
	if (!err)
		err = host_add(a->host, &feed_service, msg);
	for (size_t i = 0; !err && features->services[i]; i++)
		err = host_add(a->host, features->services[i], msg);
	if (!err)
		err = host_add(a->host, &rate_limit_service, msg);
	if (!err)
		err = host_add(a->host, &certificate_service, msg);
	if (!err)
		err = host_add(a->host, &trace_service, msg);
	if (!err)
		err = host_add(a->host, &audit_service, msg);
	if (!err)
		err = host_add(a->host, &audit_overrun_service, msg);
	return err ? err : host_add(a->host, &audit_node_service, msg);
}

struct host *api_host(struct api *a)
{
	return a->host;
}

void api_load_limits(struct api *a)
{
	const struct conf *c = a->host->opts.conf;
	const struct http_opts limits = {
	    .header_ms = c->timeouts.header_s * MS_PER_S,
	    .io_ms = c->timeouts.body_s * MS_PER_S,
	    .idle_ms = c->timeouts.idle_s * MS_PER_S,
	    .max_conns = fd_limit_clients(c->max_conns)};

	http_server_set_limits(a->host->http, &limits);
	metrics_set(METRIC_HTTP_CONNECTIONS_MAX, limits.max_conns);
	metrics_set(METRIC_CACHE_MAX_BYTES, c->cache.max_bytes);
	if (a->host->parts.node)
		node_set_max_cache_bytes(
		    a->host->parts.node, c->cache.max_bytes);
}

int api_listen(struct api *a, struct tally_errmsg *msg)
{
	const struct conf *c = a->host->opts.conf;
	struct http_server *http = a->host->http;
	int err = http_server_listen_unix(
	    http, c->socket, c->socket_mode, c->socket_gid, msg);

	if (!err)
		err = certificate_load(a->host, c, msg);
	if (!err && *c->listen.public)
		err =
		    http_server_listen_tcp(http, c->listen.public, false, msg);
	if (!err && *c->listen.private)
		err =
		    http_server_listen_tcp(http, c->listen.private, true, msg);
	return err;
}

void api_free(struct api *a)
{
	if (!a)
		return;
	host_free(a->host);
	free(a);
}
