// SPDX-License-Identifier: Apache-2.0
/* Listing and closing connections on behalf of an operator or a supervisor. */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <linux/sockios.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

void http_req_label(
    struct http_req *req, const char *operation, const uint8_t *key_id)
{
	struct http_label *label = req->conn ? &req->conn->label : NULL;

	if (!label)
		return;
	label->requests++;
	label->operation = operation;
	label->has_key = key_id;
	if (key_id)
		memcpy(label->key_id, key_id, sizeof(label->key_id));
}

uint64_t http_req_connection(const struct http_req *req)
{
	return req->conn ? req->conn->id : 0;
}

static const char *inspect_state(const struct http_conn *c)
{
	if (c->state == HTTP_CONN_IDLE)
		return "idle";
	if (c->state == HTTP_CONN_HEAD || c->state == HTTP_CONN_BODY)
		return "receiving";
	if (c->state != HTTP_CONN_WAIT)
		return "closing";
	return c->req && c->req->response == HTTP_RESPONSE_STREAM ? "streaming"
								  : "active";
}

static unsigned inspect_port(const struct http_conn *c)
{
	union {
		struct sockaddr any;
		struct sockaddr_in four;
		struct sockaddr_in6 six;
	} at = {.six = {0}};
	socklen_t len = sizeof(at);

	if (!c->is_tcp || getpeername(c->fd, &at.any, &len) != 0)
		return 0;
	return ntohs(
	    at.any.sa_family == AF_INET ? at.four.sin_port : at.six.sin6_port);
}

void http_server_each(struct http_server *s, uint64_t after,
    bool (*fn)(const struct http_conn_info *info, void *arg), void *arg)
{
	list_each(i, &s->conns)
	{
		const struct http_conn *c = list_of(i, struct http_conn, node);

		if (c->id <= after || c->state == HTTP_CONN_CLOSED)
			continue;
		if (!fn(&(struct http_conn_info){.id = c->id,
			    .peer = c->peer,
			    .port = inspect_port(c),
			    .state = inspect_state(c),
			    .age_ms = uv_now(s->opts.loop) - c->opened_ms,
			    .queued_bytes = http_out_queued(c),
			    .label = c->label},
			arg))
			return;
	}
}

int http_server_disconnect(struct http_server *s, uint64_t id)
{
	list_each(i, &s->conns)
	{
		struct http_conn *c = list_of(i, struct http_conn, node);

		if (c->id == id && c->state != HTTP_CONN_CLOSED) {
			http_conn_close(c);
			return 0;
		}
	}
	return TALLY_ENOTFOUND;
}

void http_req_set_owner(
    struct http_req *req, void *owner, const void *context, size_t size)
{
	tally_assert(size <= HTTP_CONTEXT_MAX);
	req->owner = owner;
	if (req->conn && size)
		memcpy(req->conn->context, context, size);
}

void http_server_visit(struct http_server *s,
    void (*fn)(struct http_conn *c, void *context, void *owner, void *arg),
    void *arg)
{
	list_each(i, &s->conns)
	{
		struct http_conn *c = list_of(i, struct http_conn, node);
		const bool is_served =
		    c->req && c->req->response != HTTP_RESPONSE_DONE;

		if (c->state != HTTP_CONN_CLOSED)
			fn(c, c->context, is_served ? c->req->owner : NULL,
			    arg);
	}
}

bool http_conn_is_backlogged(struct http_conn *c)
{
	int unsent = 0;

	http_out_flush(c);
	if (c->state == HTTP_CONN_CLOSED || http_out_queued(c))
		return true;
	/* The kernel has a queue of its own. */
	return c->is_tcp && ioctl(c->fd, SIOCOUTQNSD, &unsent) == 0 && unsent;
}

void http_conn_cut(struct http_conn *c)
{
	static const struct linger reset = {.l_onoff = 1};

	if (c->is_tcp && c->state != HTTP_CONN_CLOSED)
		(void)setsockopt(
		    c->fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
	http_conn_close(c);
}

void http_conn_refuse(struct http_conn *c, int err, const char *text)
{
	http_conn_fail(c, err, text);
	http_conn_dirty(c);
}
