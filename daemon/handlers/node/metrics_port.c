// SPDX-License-Identifier: Apache-2.0
/* The listener of listen.metrics, which serves health checks and metrics
 * without an API key. It is an HTTP server of its own, so it responds when the
 * API has reached max_conns or is shutting down, and its clients can reach no
 * other handler. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <string.h>
#include <sys/param.h>

#include "daemon/api/auth.h"
#include "daemon/util/fd_limit.h"

enum {
	PORT_CONNS_MAX = 128,
	PORT_HEADER_MS = 5000,
	PORT_IDLE_MS = 120000, /* longer than usual scrape intervals */
};

struct metrics_port {
	struct http_server *http; /* NULL if not configured */
};

static const struct {
	const char *op;
	int (*handler)(struct request *r);
} port_handlers[] = {
    {"health", handle_health},
    {"ready", handle_ready},
    {"metrics", handle_metrics},
};

static bool may_connect(const struct http_peer *peer, void *arg)
{
	const struct host *h = arg;

	return auth_allows_address(h->opts.conf, peer->address);
}

/* No route accepts a body. */
static size_t on_head(struct http_req *req, void *arg)
{
	(void)req, (void)arg;
	return 0;
}

static void on_request(struct http_req *req, void *arg)
{
	const enum http_method method = http_req_method(req);
	struct op_capture capture;
	const struct op *op = op_route(http_req_path(req), OP_GET, &capture);
	const size_t count = sizeof(port_handlers) / sizeof(*port_handlers);
	struct request *r;
	size_t i = 0;

	while (op && i < count && strcmp(op->name, port_handlers[i].op) != 0)
		i++;
	if (!op || i == count) {
		http_reply_err(req, TALLY_ENOTFOUND,
		    "listen.metrics serves only /metrics, /healthz and /readyz",
		    NULL);
	} else if (method != HTTP_M_GET && method != HTTP_M_HEAD) {
		http_reply_err(
		    req, TALLY_EMETHOD, NULL, "Allow: GET, HEAD\r\n");
	} else if (http_req_query(req).len) {
		http_reply_err(req, TALLY_EINVAL,
		    "routes of listen.metrics accept no arguments", NULL);
	} else {
		r = request_new(arg, req, op);
		r->client.is_on_metrics_port = true;
		request_count(r);
		request_finish(r, port_handlers[i].handler(r));
	}
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	const char *address = h->opts.conf->listen.metrics;
	const struct http_opts opts = {.loop = h->opts.loop,
	    .name = "metrics",
	    .header_ms = PORT_HEADER_MS,
	    .idle_ms = PORT_IDLE_MS,
	    .max_conns = MIN(fd_limit_handshakes(), (unsigned)PORT_CONNS_MAX),
	    .has_shares = true, /* so idle clients cannot lock out a probe */
	    .may_connect = may_connect,
	    .on_head = on_head,
	    .on_request = on_request,
	    .arg = h};
	struct metrics_port *p = state;

	if (!*address)
		return 0;
	p->http = http_server_new(&opts);
	return http_server_listen_tcp(p->http, address, false, msg);
}

static void on_drained(void *arg)
{
	host_job_end(arg);
}

static void on_cancel(struct host *h, void *state)
{
	struct metrics_port *p = state;

	if (!p->http)
		return;
	host_job_begin(h);
	http_server_drain(p->http, 0, on_drained, h);
}

static void on_close(struct host *h, void *state)
{
	(void)h;
	http_server_free(((struct metrics_port *)state)->http);
}

const struct service metrics_port_service = {
    .size = sizeof(struct metrics_port),
    .open = on_open,
    .on = {[SERVICE_CANCEL] = on_cancel, [SERVICE_CLOSE] = on_close},
};
