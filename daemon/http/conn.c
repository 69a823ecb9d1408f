// SPDX-License-Identifier: Apache-2.0
/* The connection state machine: input, deadlines and shutdown. */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/test_hooks.h"

#define TO(state) (1u << HTTP_CONN_##state)
static const struct {
	const char *name;
	unsigned moves;
} conn_states[] = {
    [HTTP_CONN_IDLE] = {"idle",
	TO(HEAD) | TO(BODY) | TO(WAIT) | TO(LAST) | TO(CLOSED)},
    [HTTP_CONN_HEAD] = {"head",
	TO(IDLE) | TO(BODY) | TO(WAIT) | TO(LAST) | TO(CLOSED)},
    [HTTP_CONN_BODY] = {"body", TO(WAIT) | TO(LAST) | TO(CLOSED)},
    [HTTP_CONN_WAIT] = {"wait", TO(IDLE) | TO(LAST) | TO(CLOSED)},
    [HTTP_CONN_LAST] = {"last", TO(LINGER) | TO(CLOSED)},
    [HTTP_CONN_LINGER] = {"linger", TO(CLOSED)},
    [HTTP_CONN_CLOSED] = {"closed", 0},
};

/* --- Lifecycle */

static void conn_arm(struct http_conn *c, unsigned ms)
{
	c->due_ms = ms ? uv_now(c->server->opts.loop) + ms : 0;
	if (ms)
		http_server_tick_by(c->server, c->due_ms);
}

static void http_conn_move(struct http_conn *c, enum http_conn_state to)
{
	const struct http_opts *opts = &c->server->opts;

	tally_assert(conn_states[c->state].moves & 1u << to);
	tally_log(TALLY_LOG_DEBUG, "http connection", F_U64("conn", c->id),
	    F_STR("from", conn_states[c->state].name),
	    F_STR("to", conn_states[to].name), F_END);
	c->state = to;
	c->is_paused = false;
	switch (to) {
	case HTTP_CONN_IDLE:
		conn_arm(c,
		    list_empty(&c->anonymous) || opts->idle_ms < opts->header_ms
			? opts->idle_ms
			: opts->header_ms);
		break;
	case HTTP_CONN_HEAD:
		conn_arm(c, opts->header_ms);
		break;
	case HTTP_CONN_BODY:
		conn_arm(c, opts->io_ms);
		break;
	case HTTP_CONN_LINGER:
		conn_arm(c, HTTP_LINGER_MS);
		break;
	case HTTP_CONN_LAST: /* writes have their own deadline */
		conn_arm(
		    c, c->tls && !tls_is_ready(c->tls) ? opts->header_ms : 0);
		break;
	case HTTP_CONN_WAIT: /* the handler sets its own deadlines */
	case HTTP_CONN_CLOSED:
		conn_arm(c, 0);
		break;
	}
}

struct http_conn *http_conn_new(struct http_server *s, bool is_tcp)
{
	struct http_conn *c = tally_new(struct http_conn);

	c->server = s;
	c->id = ++s->last_id;
	c->opened_ms = uv_now(s->opts.loop);
	list_add_tail(&s->conns, &c->node);
	list_init(&c->dirty);
	list_init(&c->anonymous);
	list_init(&c->handshake);
	tally_buf_init(&c->input, SIZE_MAX);
	tally_buf_init(&c->out, SIZE_MAX);
	tally_buf_init(&c->wire, SIZE_MAX);
	tally_buf_init(&c->writing, SIZE_MAX);
	llhttp_init(&c->parser, HTTP_REQUEST, &s->parser_settings);
	c->parser.data = c;
	c->is_tcp = is_tcp;
	if (is_tcp)
		(void)uv_tcp_init(s->opts.loop, &c->h.tcp);
	else
		(void)uv_pipe_init(s->opts.loop, &c->h.pipe, 0);
	c->h.handle.data = c;
	s->stats.conns++;
	return c;
}

static void on_closed(uv_handle_t *h)
{
	struct http_conn *c = h->data;
	struct http_server *s = c->server;

	list_del(&c->node);
	list_del(&c->dirty);
	tally_buf_fini(&c->input);
	tally_buf_fini(&c->out);
	tally_buf_fini(&c->wire);
	tally_buf_fini(&c->writing);
	tls_free(c->tls);
	free(c);
	s->stats.conns--;
	s->n_closing--;
	http_server_conn_closed(s);
}

void http_conn_close(struct http_conn *c)
{
	if (c->state == HTTP_CONN_CLOSED)
		return;
	http_conn_move(c, HTTP_CONN_CLOSED);
	c->write_due_ms = 0;
	list_del(&c->handshake);
	c->server->n_closing++;
	uv_close(&c->h.handle, on_closed);
	http_req_detach(c);
	http_limits_release(c);
}

void http_conn_dirty(struct http_conn *c)
{
	if (c->in_settle || !list_empty(&c->dirty))
		return;
	list_add_tail(&c->server->dirty, &c->dirty);
	http_server_wake(c->server);
}

/* --- Requests */

/* Stop reading requests; close once the queued output is written. */
static void conn_end(struct http_conn *c)
{
	tally_buf_fini(&c->input);
	c->input_at = 0;
	http_conn_move(c, HTTP_CONN_LAST);
}

static void conn_report_refusal(
    struct http_conn *c, struct http_req *req, int status)
{
	const struct http_opts *opts = &c->server->opts;

	if (opts->on_refused &&
	    !(c->req && (http_req_taker(c->req) || c->req->owner)))
		opts->on_refused(&c->peer, req, status, opts->arg);
}

/* Like http_conn_fail, with further header lines or NULL. */
static void conn_fail_with(
    struct http_conn *c, int err, const char *text, const char *extra)
{
	enum http_response_state response =
	    c->req ? c->req->response : HTTP_RESPONSE_NONE;

	if (response == HTTP_RESPONSE_STREAM) {
		http_conn_close(c);
		return;
	}
	c->close = true;
	if (c->state != HTTP_CONN_BODY)
		c->is_head = false; /* stale from the previous request */
	if (response == HTTP_RESPONSE_NONE) {
		http_out_error(c, err, text, extra);
		conn_report_refusal(c, NULL, tally_err_http(err));
	}
	conn_end(c);
	http_req_detach(c);
}

void http_conn_fail(struct http_conn *c, int err, const char *text)
{
	conn_fail_with(
	    c, err, text, err == TALLY_EINVAL ? HTTP_MALFORMED : NULL);
}

/* Reject an oversized Content-Length and notify a handler awaiting the body. */
static void conn_refuse_body(struct http_conn *c, struct http_req *req)
{
	void (*on_gone)(struct http_req *, void *) = req->on_gone;

	c->body_max = 0;
	req->on_gone = NULL;
	http_reply_err(req, TALLY_ETOOBIG, NULL, NULL);
	if (on_gone)
		on_gone(req, req->gone_arg);
	else
		conn_report_refusal(c, req, req->status);
}

/* The handler may respond or close the connection. */
static void conn_call_head(struct http_conn *c)
{
	struct http_req *req = http_req_ref(c->req);
	struct http_server *s = c->server;

	s->stats.requests++;
	req->number = ++s->last_number;
	if (!s->filter || s->filter(req, s->filter_arg)) {
		c->body_max = s->opts.on_head(req, s->opts.arg);
	} else {
		c->body_max = 0;
		conn_report_refusal(c, req, req->status);
	}
	if (req->response == HTTP_RESPONSE_NONE && c->length > c->body_max)
		conn_refuse_body(c, req);
	http_req_unref(req);
}

static void conn_call_request(struct http_conn *c)
{
	struct http_req *req = http_req_ref(c->req);

	c->server->opts.on_request(req, c->server->opts.arg);
	http_req_unref(req);
}

/* Advance to the next request once the response is complete. */
static void conn_next(struct http_conn *c)
{
	bool over = c->state == HTTP_CONN_BODY && c->close;

	if (!c->req || c->req->response != HTTP_RESPONSE_DONE)
		return;
	if (c->state != HTTP_CONN_WAIT && !over)
		return; /* the rest of the body must be skipped first */
	if (c->req->refs > 1)
		http_req_detach(c);
	else
		http_req_reset(c->req);
	if (c->close)
		conn_end(c);
	else
		http_conn_move(c, HTTP_CONN_IDLE);
}

/* A request remains readable after its client has reset the connection. If this
 * node was paused meanwhile, it could replace a later write. */
static bool conn_has_abandoned_write(const struct http_conn *c)
{
	if (c->req->method == HTTP_M_GET || c->req->method == HTTP_M_HEAD)
		return false;
	return http_conn_poll(c, 0) & (POLLHUP | POLLERR);
}

/* Pass a complete request to the handler. */
static void conn_deliver(struct http_conn *c)
{
	http_conn_move(c, HTTP_CONN_WAIT);
	if (conn_has_abandoned_write(c))
		http_conn_close(c);
	else if (c->req->response == HTTP_RESPONSE_NONE)
		conn_call_request(c);
	if (c->state == HTTP_CONN_WAIT)
		conn_next(c);
}

/* --- Input */

static bool conn_is_upgraded(const struct http_conn *c)
{
	return c->req && c->req->is_upgraded &&
	       c->req->response == HTTP_RESPONSE_STREAM;
}

static size_t conn_buffered(const struct http_conn *c)
{
	return c->input.len - c->input_at;
}

/* Parse a request head. Returns the bytes consumed, or 0 if it is
 * incomplete. */
static size_t conn_parse_head(struct http_conn *c, const uint8_t *p, size_t len)
{
	ssize_t n = http_parse_scan(p, len, &c->scanned);
	const char *text = NULL;
	int rc;

	if (n > HTTP_HEAD_MAX || (n == 0 && len >= HTTP_HEAD_MAX)) {
		http_conn_fail(c, TALLY_EHEADERS, NULL);
		return len;
	}
	if (n == 0) {
		if (c->state == HTTP_CONN_IDLE)
			http_conn_move(c, HTTP_CONN_HEAD);
		c->is_stuck = true;
		return 0;
	}
	c->scanned = 0;
	if (n == 2) { /* RFC 9112 2.2: skip empty lines before a request */
		if (c->state == HTTP_CONN_HEAD)
			http_conn_move(c, HTTP_CONN_IDLE);
		return 2;
	}
	if (!c->req)
		c->req = http_req_new(c);
	rc = n < 0 ? TALLY_EINVAL : http_parse_head(c, p, (size_t)n, &text);
	if (rc) {
		http_conn_fail(c, rc, text);
		return len;
	}
	http_server_active(c->server);
	if (!c->is_complete)
		http_conn_move(c, HTTP_CONN_BODY);
	conn_call_head(c);
	if (c->state == HTTP_CONN_CLOSED)
		return len;
	if (c->is_complete)
		conn_deliver(c);
	else if (c->req->response == HTTP_RESPONSE_NONE && c->expects &&
		 len == (size_t)n)
		http_out_continue(c);
	else
		conn_next(c);
	return (size_t)n;
}

static size_t conn_parse_body(struct http_conn *c, const uint8_t *p, size_t len)
{
	const char *text = NULL;
	size_t used = 0;
	int rc = http_parse_body(c, p, len, &used, &text);

	if (rc) {
		http_conn_fail(c, rc, text);
		return len;
	}
	if (c->step >= HTTP_BODY_STEP && !c->is_paused) {
		c->step = 0;
		conn_arm(c, c->server->opts.io_ms);
	}
	if (c->is_complete)
		conn_deliver(c);
	return used;
}

/* Deliver input to an upgraded protocol. Pipelined requests have to wait. */
static size_t conn_parse_upgraded(
    struct http_conn *c, const uint8_t *p, size_t len)
{
	struct http_req *req = c->req;

	if (!conn_is_upgraded(c))
		return 0;
	(void)http_req_ref(req);
	req->on_body(req, tally_bytes(p, len), req->body_arg);
	http_req_unref(req);
	return len;
}

/* Parse as far as the state allows. Returns the bytes used. */
static size_t conn_parse(struct http_conn *c, const uint8_t *p, size_t len)
{
	size_t at = 0, n = 1;

	c->is_stuck = false;
	while (at < len && n) {
		switch (c->state) {
		case HTTP_CONN_IDLE:
		case HTTP_CONN_HEAD:
			n = http_out_queued(c) < HTTP_QUEUE_MAX
				? conn_parse_head(c, p + at, len - at)
				: 0;
			break;
		case HTTP_CONN_BODY:
			n = conn_parse_body(c, p + at, len - at);
			break;
		case HTTP_CONN_WAIT:
			n = conn_parse_upgraded(c, p + at, len - at);
			break;
		case HTTP_CONN_LAST:
		case HTTP_CONN_LINGER:
		case HTTP_CONN_CLOSED:
			return len;
		}
		at += n;
	}
	return at;
}

/* Buffer unconsumed input. */
static void conn_buffer(struct http_conn *c, const uint8_t *p, size_t len)
{
	if (len == 0 || c->state >= HTTP_CONN_LAST)
		return;
	if (c->input_at)
		tally_buf_drop(&c->input, c->input_at);
	c->input_at = 0;
	tally_buf_put(&c->input, p, len);
	if (c->input.err)
		http_conn_fail(c, TALLY_ENOMEM, NULL);
}

static void conn_parse_buffered(struct http_conn *c)
{
	size_t n;

	if (conn_buffered(c) == 0 || c->is_stuck)
		return;
	n = conn_parse(c, c->input.p + c->input_at, conn_buffered(c));
	if (c->state == HTTP_CONN_CLOSED || c->state == HTTP_CONN_LAST)
		return;
	tally_poison(c->input.p + c->input_at, n);
	c->input_at += n;
	if (conn_buffered(c))
		return;
	c->input_at = 0;
	http_buf_recycle(&c->input);
}

/* Process received bytes. The next read overwrites p. */
static void conn_input(struct http_conn *c, const uint8_t *p, size_t len)
{
	size_t n = 0;

	c->in_settle = true;
	if (conn_buffered(c))
		c->is_stuck = false; /* the partial head has grown */
	else
		n = conn_parse(c, p, len);
	conn_buffer(c, p + n, len - n);
	c->in_settle = false;
}

/* Detect plain HTTP on a TLS port: a handshake never starts with a letter. */
static bool conn_is_plain(const struct http_conn *c, const uint8_t *p)
{
	return c->state == HTTP_CONN_IDLE && tls_is_new(c->tls) && *p >= 'A' &&
	       *p <= 'Z';
}

void http_conn_decrypt(struct http_conn *c)
{
	uint8_t *buf = c->server->plain_buf;
	size_t n = 1;
	int err = 0;

	while (!err && n && c->state != HTTP_CONN_CLOSED) {
		err = tls_open(c->tls, buf, HTTP_READ_BUF, &n);
		if (n)
			conn_input(c, buf, n);
		tally_poison(buf, n);
	}
	if (err)
		http_conn_close(c);
}

static void conn_tls_input(struct http_conn *c, const uint8_t *p, size_t len)
{
	if (conn_is_plain(c, p)) {
		tls_free(c->tls);
		c->tls = NULL;
		/* The address is wrong, not the form of the request. */
		conn_fail_with(c, TALLY_EINVAL,
		    "this port requires TLS: use https:// instead of http://",
		    NULL);
		return;
	}
	if (tls_feed(c->tls, tally_bytes(p, len)))
		http_conn_close(c);
	else if (tls_is_ready(c->tls))
		http_conn_decrypt(c);
	else
		http_handshake_queue(c);
}

static void on_alloc(uv_handle_t *h, size_t size, uv_buf_t *out)
{
	struct http_conn *c = h->data;

	(void)size;
	*out = uv_buf_init((char *)c->server->read_buf, HTTP_READ_BUF);
	if (c->state == HTTP_CONN_WAIT)
		out->len = HTTP_PIPELINE_MAX - conn_buffered(c);
}

int http_conn_poll(const struct http_conn *c, short events)
{
	struct pollfd p = {.fd = c->fd, .events = events};

	return poll(&p, 1, 0) > 0 ? p.revents : 0;
}

static void conn_eof(struct http_conn *c)
{
	c->is_eof = true;
	switch (c->state) {
	case HTTP_CONN_WAIT:
	case HTTP_CONN_LAST:
		/* A half-closed client can still read the response. */
		if (conn_is_upgraded(c) ||
		    (http_conn_poll(c, 0) & (POLLHUP | POLLERR)))
			http_conn_close(c);
		break;
	case HTTP_CONN_IDLE: /* flush queued output first */
	case HTTP_CONN_HEAD:
		break;
	case HTTP_CONN_BODY:
		conn_end(c);
		http_req_detach(c);
		break;
	case HTTP_CONN_LINGER:
	case HTTP_CONN_CLOSED:
		http_conn_close(c);
		break;
	}
}

/* --- Event processing */

static bool conn_wants_input(const struct http_conn *c)
{
	if (c->is_eof || !list_empty(&c->handshake))
		return false;
	switch (c->state) {
	case HTTP_CONN_IDLE:
	case HTTP_CONN_HEAD:
		return http_out_queued(c) < HTTP_QUEUE_MAX;
	case HTTP_CONN_BODY:
		return !c->is_paused;
	case HTTP_CONN_WAIT: /* upgraded input can generate output */
		return conn_buffered(c) < HTTP_PIPELINE_MAX &&
		       (!conn_is_upgraded(c) ||
			   http_out_queued(c) < HTTP_QUEUE_MAX);
	case HTTP_CONN_LAST: /* discard: the peer may write before it reads */
	case HTTP_CONN_LINGER:
		return true;
	case HTTP_CONN_CLOSED:
		return false;
	}
	return false;
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf);

static void conn_read(struct http_conn *c)
{
	bool wants = conn_wants_input(c);

	if (wants == c->is_reading || c->state == HTTP_CONN_CLOSED)
		return;
	c->is_reading = wants;
	if (!wants)
		(void)uv_read_stop(&c->h.stream);
	else if (uv_read_start(&c->h.stream, on_alloc, on_read))
		http_conn_close(c);
}

static void on_read(uv_stream_t *stream, ssize_t n, const uv_buf_t *buf)
{
	struct http_conn *c = stream->data;

	if (n == 0)
		return;
	if (n == UV_EOF) {
		conn_eof(c);
	} else if (n < 0) {
		http_conn_close(c);
	} else {
		c->server->stats.bytes_in += (uint64_t)n;
		(c->tls ? conn_tls_input : conn_input)(
		    c, (const uint8_t *)buf->base, (size_t)n);
		tally_poison(buf->base, (size_t)n);
	}
	if (c->state == HTTP_CONN_CLOSED)
		return;
	conn_read(c);
	/* Defer the flush: batching responses across connections saves context
	 * switches. */
	http_conn_dirty(c);
}

void http_req_pause(struct http_req *req, bool is_paused)
{
	struct http_conn *c = req->conn;

	if (!c || c->state != HTTP_CONN_BODY || c->is_paused == is_paused)
		return;
	c->is_paused = is_paused;
	c->step = 0;
	conn_arm(c, is_paused ? 0 : c->server->opts.io_ms);
	http_conn_dirty(c);
}

/* Report whether no request can begin without more input. */
static bool conn_awaits_request(struct http_conn *c)
{
	if (c->state != HTTP_CONN_IDLE && c->state != HTTP_CONN_HEAD)
		return false;
	return conn_buffered(c) == 0 || c->is_stuck;
}

/* TCP does not distinguish a client that has left from one that has only
 * finished sending, so the request decides. */
static bool conn_ends_on_eof(const struct http_conn *c)
{
	return c->is_tcp && c->state == HTTP_CONN_WAIT && c->req &&
	       c->req->ends_on_eof;
}

/* Advance the shutdown sequence once all output is written. */
static void conn_finish(struct http_conn *c)
{
	if (c->is_eof && conn_awaits_request(c))
		conn_end(c);
	if (c->is_eof && conn_ends_on_eof(c))
		http_conn_close(c);
	if (c->state != HTTP_CONN_LAST || http_out_queued(c))
		return;
	if (c->tls && tls_end(c->tls)) { /* send close_notify */
		http_out_flush(c);
		if (c->state == HTTP_CONN_CLOSED || http_out_queued(c))
			return;
	}
	if (c->is_eof || shutdown(c->fd, SHUT_WR) != 0)
		http_conn_close(c);
	else
		http_conn_move(c, HTTP_CONN_LINGER);
}

/* Notify a stream that its output queue is empty. */
static void conn_notify_writable(struct http_conn *c)
{
	struct http_req *req = c->req;

	if (!req || req->response != HTTP_RESPONSE_STREAM)
		return;
	if (!req->on_writable || !req->wants_writable || http_out_queued(c))
		return;
	req->wants_writable = false;
	(void)http_req_ref(req);
	req->on_writable(req, req->writable_arg);
	http_req_unref(req);
}

void http_conn_settle(struct http_conn *c)
{
	if (c->state == HTTP_CONN_CLOSED)
		return;
	list_del(&c->dirty);
	do {
		c->in_settle = true;
		conn_next(c);
		conn_parse_buffered(c);
		conn_next(c); /* the input may have ended a stream */
		c->in_settle = false;
		if (c->state != HTTP_CONN_CLOSED)
			http_out_flush(c);
		if (c->state == HTTP_CONN_CLOSED)
			return;
		/* Repeat if parsing stopped only because the queue was full. */
	} while (c->state == HTTP_CONN_IDLE && conn_buffered(c) &&
		 !c->is_stuck && http_out_queued(c) < HTTP_QUEUE_MAX);
	http_limits_enforce(c);
	conn_finish(c);
	conn_read(c);
	conn_notify_writable(c);
}

/* --- Deadlines, drain and startup */

/* Close the connection if a pending write has made no progress. */
static void conn_check_write(struct http_conn *c)
{
	size_t left = uv_stream_get_write_queue_size(&c->h.stream);

	if (left >= c->write_left) {
		c->server->stats.timeouts++;
		http_conn_close(c);
		return;
	}
	c->write_left = left;
	c->write_due_ms = uv_now(c->server->opts.loop) + c->server->opts.io_ms;
}

void http_conn_on_deadline(struct http_conn *c)
{
	uint64_t now = uv_now(c->server->opts.loop);
	bool is_late = c->due_ms && c->due_ms <= now;
	bool was_extended = c->due_ms == c->extended_ms;

	if (c->write_due_ms && c->write_due_ms <= now)
		conn_check_write(c);
	if (c->state == HTTP_CONN_CLOSED || !is_late)
		return;
	c->due_ms = 0;
	switch (c->state) {
	case HTTP_CONN_HEAD:
	case HTTP_CONN_BODY:
		c->server->stats.timeouts++;
		http_conn_fail(c, TALLY_ETIMEDOUT, NULL);
		http_conn_settle(c);
		break;
	case HTTP_CONN_IDLE:
		/* Let this loop iteration read pending input, but only once,
		 * since it may not be a request. */
		if (!was_extended && (http_conn_poll(c, POLLIN) & POLLIN))
			c->due_ms = c->extended_ms = now + 1;
		else
			http_conn_close(c);
		break;
	case HTTP_CONN_WAIT:
	case HTTP_CONN_LAST:
	case HTTP_CONN_LINGER:
	case HTTP_CONN_CLOSED:
		http_conn_close(c);
		break;
	}
}

void http_conn_on_drain(struct http_conn *c)
{
	c->close = true;
	switch (c->state) {
	case HTTP_CONN_IDLE:
		/* Close unless a request is already arriving. */
		if (!list_empty(&c->handshake))
			break;
		if (conn_buffered(c) == 0 && http_out_queued(c) == 0 &&
		    !(http_conn_poll(c, POLLIN) & POLLIN))
			http_conn_close(c);
		break;
	case HTTP_CONN_WAIT:
		if (c->req->response != HTTP_RESPONSE_STREAM ||
		    !(c->req->is_chunked || c->req->is_upgraded))
			break;
		http_out_end_chunks(c);
		conn_end(c);
		http_req_detach(c);
		break;
	case HTTP_CONN_HEAD:
	case HTTP_CONN_BODY:
	case HTTP_CONN_LAST:
	case HTTP_CONN_LINGER:
	case HTTP_CONN_CLOSED:
		break;
	}
	http_conn_settle(c);
}

/* Record the client's address; returns false if it has disconnected. */
static bool conn_locate(struct http_conn *c)
{
	struct sockaddr_storage at;
	const struct sockaddr_in6 *six = (const void *)&at;
	const struct sockaddr_in *four = (const void *)&at;
	socklen_t len = sizeof(at);

	if (getpeername(c->fd, (struct sockaddr *)&at, &len) != 0)
		return false;
	if (at.ss_family == AF_INET6) {
		memcpy(c->peer.address, &six->sin6_addr, 16);
	} else if (at.ss_family == AF_INET) {
		memset(c->peer.address + 10, 0xff, 2);
		memcpy(c->peer.address + 12, &four->sin_addr, 4);
	}
	return true;
}

/* SO_PEERCRED succeeds on any Linux socket but is valid only on Unix ones. */
static void conn_identify(struct http_conn *c)
{
	struct ucred cred;
	socklen_t len = sizeof(cred);

	c->peer = (struct http_peer){.is_private = c->is_private,
	    .uid = HTTP_NOBODY,
	    .gid = HTTP_NOBODY};
	if (c->is_tcp) {
		(void)uv_tcp_nodelay(&c->h.tcp, 1);
		(void)uv_tcp_keepalive(&c->h.tcp, 1, HTTP_KEEPALIVE_S);
		/* Keepalive does not cover unacknowledged data. */
		(void)setsockopt(c->fd, IPPROTO_TCP, TCP_USER_TIMEOUT,
		    &c->server->opts.io_ms, sizeof(c->server->opts.io_ms));
	} else if (getsockopt(c->fd, SOL_SOCKET, SO_PEERCRED, &cred, &len) ==
		   0) {
		c->peer = (struct http_peer){.is_unix = true,
		    .uid = cred.uid,
		    .gid = cred.gid,
		    .pid = cred.pid};
	}
}

void http_conn_start(struct http_conn *c)
{
	uv_os_fd_t fd = -1;

	tally_assert(uv_fileno(&c->h.handle, &fd) == 0);
	c->fd = fd;
	conn_identify(c);
	if (c->is_tcp && !conn_locate(c)) {
		http_conn_close(c);
		return;
	}
	conn_arm(c, c->server->opts.header_ms);
	conn_read(c);
}
