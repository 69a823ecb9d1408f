// SPDX-License-Identifier: Apache-2.0
/* The request object. It owns its head and body from the moment that they are
 * parsed, because all connections share the read buffer. A connection reuses
 * the object unless a handler holds a reference. */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/mem.h"

struct http_req *http_req_new(struct http_conn *c)
{
	struct http_req *req = tally_new(struct http_req);

	req->refs = 1;
	req->conn = c;
	req->peer = c->peer;
	tally_buf_init(&req->head, HTTP_HEAD_MAX);
	tally_buf_init(&req->body, SIZE_MAX);
	return req;
}

void http_buf_recycle(struct tally_buf *b)
{
	tally_buf_reset(b);
	if (b->cap > HTTP_RECYCLE_MAX)
		tally_buf_fini(b);
}

void http_req_reset(struct http_req *req)
{
	req->n_fields = 0;
	req->path = req->query = (struct http_span){0, 0};
	http_buf_recycle(&req->head);
	http_buf_recycle(&req->body);
	http_limits_release_body(req);
	req->response = HTTP_RESPONSE_NONE;
	req->is_chunked = false;
	req->is_evictable = false;
	req->ends_on_eof = false;
	req->was_streamed = false;
	req->status = 0;
	req->wants_writable = false;
	req->on_gone = NULL;
	req->on_writable = NULL;
	req->on_body = NULL;
	req->body_arg = NULL;
	req->taken = 0;
	req->headers[0] = '\0';
}

void http_req_add_headers(struct http_req *req, const char *lines)
{
	size_t has = strlen(req->headers);

	if (!strstr(req->headers, lines) &&
	    has + strlen(lines) < sizeof(req->headers))
		(void)snprintf(req->headers + has, sizeof(req->headers) - has,
		    "%s", lines);
}

void http_req_set_evictable(struct http_req *req)
{
	req->is_evictable = true;
}

void http_req_end_on_eof(struct http_req *req)
{
	req->ends_on_eof = true;
}

struct http_req *http_req_ref(struct http_req *req)
{
	req->refs++;
	return req;
}

void http_req_unref(struct http_req *req)
{
	tally_assert(req->refs > 0);
	if (--req->refs)
		return;
	tally_buf_fini(&req->head);
	tally_buf_fini(&req->body);
	http_limits_release_body(req);
	free(req);
}

void http_req_detach(struct http_conn *c)
{
	struct http_req *req = c->req;

	if (!req)
		return;
	c->req = NULL;
	req->conn = NULL;
	if (req->on_gone && req->response != HTTP_RESPONSE_DONE)
		req->on_gone(req, req->gone_arg);
	http_req_unref(req);
}

bool http_req_is_over(const struct http_req *req)
{
	return !req->conn;
}

bool http_req_has_eof(const struct http_req *req)
{
	return !req->conn || req->conn->is_eof;
}

int http_req_status(const struct http_req *req)
{
	return req->status;
}

bool http_req_was_streamed(const struct http_req *req)
{
	return req->was_streamed;
}

void http_req_on_gone(struct http_req *req,
    void (*on_gone)(struct http_req *req, void *arg), void *arg)
{
	req->on_gone = on_gone;
	req->gone_arg = arg;
}

void http_req_take_body(struct http_req *req,
    void (*on_body)(struct http_req *req, struct tally_bytes part, void *arg),
    void *arg)
{
	req->on_body = on_body;
	req->body_arg = arg;
}

void *http_req_taker(const struct http_req *req)
{
	return req->body_arg;
}

int http_req_add_body(
    struct http_req *req, const uint8_t *p, size_t len, size_t max)
{
	if (len > max || req->taken > max - len)
		return TALLY_ETOOBIG;
	req->taken += len;
	if (req->on_body) {
		req->on_body(req, tally_bytes(p, len), req->body_arg);
		return 0;
	}
	tally_buf_put(&req->body, p, len);
	return req->body.err ? req->body.err : http_limits_charge_body(req);
}

static struct tally_bytes req_span(
    const struct http_req *req, struct http_span s)
{
	return tally_bytes(req->head.p + s.at, s.len);
}

enum http_method http_req_method(const struct http_req *req)
{
	return req->method;
}

struct tally_bytes http_req_path(const struct http_req *req)
{
	/* "http://host?query" names the root */
	if (req->path.len == 0)
		return tally_bytes_str("/");
	return req_span(req, req->path);
}

struct tally_bytes http_req_query(const struct http_req *req)
{
	return req_span(req, req->query);
}

static bool req_is_named(
    const struct http_req *req, const struct http_field *f, const char *name)
{
	return f->name.len == strlen(name) &&
	       strncasecmp((const char *)req->head.p + f->name.at, name,
		   f->name.len) == 0;
}

struct tally_bytes http_req_header(const struct http_req *req, const char *name)
{
	for (unsigned i = 0; i < req->n_fields; i++)
		if (req_is_named(req, &req->fields[i], name))
			return req_span(req, req->fields[i].value);
	return (struct tally_bytes){NULL, 0};
}

struct tally_bytes http_req_header_last(
    const struct http_req *req, const char *name)
{
	for (unsigned i = req->n_fields; i > 0; i--)
		if (req_is_named(req, &req->fields[i - 1], name))
			return req_span(req, req->fields[i - 1].value);
	return (struct tally_bytes){NULL, 0};
}

bool http_req_field(const struct http_req *req, unsigned nth,
    struct tally_bytes *out_name, struct tally_bytes *out_value)
{
	if (nth >= req->n_fields)
		return false;
	*out_name = req_span(req, req->fields[nth].name);
	*out_value = req_span(req, req->fields[nth].value);
	return true;
}

ssize_t http_req_peer_groups(const struct http_req *req, gid_t *out, size_t max)
{
	socklen_t len = (socklen_t)(max * sizeof(*out));

	if (!req->conn || !req->peer.is_unix ||
	    getsockopt(req->conn->fd, SOL_SOCKET, SO_PEERGROUPS, out, &len))
		return -1;
	return (ssize_t)(len / sizeof(*out));
}

uint64_t http_req_number(const struct http_req *req)
{
	return req->number;
}

struct tally_bytes http_req_body(const struct http_req *req)
{
	return tally_buf_bytes(&req->body);
}

const struct http_peer *http_req_peer(const struct http_req *req)
{
	return &req->peer;
}
