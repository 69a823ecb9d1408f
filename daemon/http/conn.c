// SPDX-License-Identifier: Apache-2.0
//
// One connection: its states, what comes in, deadlines, and how it ends.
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

/* --- life */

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
		conn_arm(c, opts->idle_ms);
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
	case HTTP_CONN_LAST: /* the write has one, if there can be any */
		conn_arm(
		    c, c->tls && !tls_is_ready(c->tls) ? opts->header_ms : 0);
		break;
	case HTTP_CONN_WAIT: /* the handler has deadlines of its own */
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
	list_add_tail(&s->conns, &c->node);
	list_init(&c->dirty);
	tally_buf_init(&c->kept, SIZE_MAX);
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
	tally_buf_fini(&c->kept);
	tally_buf_fini(&c->out);
	tally_buf_fini(&c->wire);
	tally_buf_fini(&c->writing);
	tls_free(c->tls);
	free(c);
	s->stats.conns--;
	http_server_conn_gone(s);
}

void http_conn_close(struct http_conn *c)
{
	if (c->state == HTTP_CONN_CLOSED)
		return;
	http_conn_move(c, HTTP_CONN_CLOSED);
	c->write_due_ms = 0;
	uv_close(&c->h.handle, on_closed);
	http_req_lose(c);
}

void http_conn_dirty(struct http_conn *c)
{
	if (c->in_settle || !list_empty(&c->dirty))
		return;
	list_add_tail(&c->server->dirty, &c->dirty);
	http_server_wake(c->server);
}

/* --- requests */

/* No more requests: what is queued goes out, then the end. */
static void conn_end(struct http_conn *c)
{
	tally_buf_fini(&c->kept);
	c->kept_at = 0;
	http_conn_move(c, HTTP_CONN_LAST);
}

void http_conn_fail(struct http_conn *c, int err, const char *text)
{
	enum http_answer answer = c->req ? c->req->answer : HTTP_ANSWER_NONE;

	if (answer == HTTP_ANSWER_STREAM) {
		http_conn_close(c);
		return;
	}
	c->close = true;
	if (c->state != HTTP_CONN_BODY)
		c->is_head = false; /* of the request before */
	if (answer == HTTP_ANSWER_NONE)
		http_out_error(c, err, text, NULL);
	conn_end(c);
	http_req_lose(c);
}

/* Too much is announced: whoever waits for the body has nothing to wait for. */
static void conn_refuse_body(struct http_conn *c, struct http_req *req)
{
	void (*on_gone)(struct http_req *, void *) = req->on_gone;

	c->body_max = 0;
	req->on_gone = NULL;
	http_reply_err(req, TALLY_ETOOBIG, NULL, NULL);
	if (on_gone)
		on_gone(req, req->gone_arg);
}

/* Call the handler; it may do anything to the connection. */
static void conn_call_head(struct http_conn *c)
{
	struct http_req *req = http_req_ref(c->req);
	struct http_server *s = c->server;

	s->stats.requests++;
	req->number = ++s->last_number;
	c->body_max = s->opts.on_head(req, s->opts.arg);
	if (req->answer == HTTP_ANSWER_NONE && c->length > c->body_max)
		conn_refuse_body(c, req);
	http_req_unref(req);
}

static void conn_call_request(struct http_conn *c)
{
	struct http_req *req = http_req_ref(c->req);

	c->server->opts.on_request(req, c->server->opts.arg);
	http_req_forget(req);
	http_req_unref(req);
}

/* Go on behind a complete answer. */
static void conn_next(struct http_conn *c)
{
	bool over = c->state == HTTP_CONN_BODY && c->close;

	if (!c->req || c->req->answer != HTTP_ANSWER_DONE)
		return;
	if (c->state != HTTP_CONN_WAIT && !over)
		return; /* the rest of its body is still to be skipped */
	if (c->req->refs > 1)
		http_req_lose(c);
	else
		http_req_reset(c->req);
	if (c->close)
		conn_end(c);
	else
		http_conn_move(c, HTTP_CONN_IDLE);
}

/* The request is whole. */
static void conn_deliver(struct http_conn *c)
{
	http_conn_move(c, HTTP_CONN_WAIT);
	if (c->req->answer == HTTP_ANSWER_NONE)
		conn_call_request(c);
	if (c->state == HTTP_CONN_WAIT)
		conn_next(c);
}

/* --- input */

static bool conn_is_upgraded(const struct http_conn *c)
{
	return c->req && c->req->is_upgraded &&
	       c->req->answer == HTTP_ANSWER_STREAM;
}

static size_t conn_kept(const struct http_conn *c)
{
	return c->kept.len - c->kept_at;
}

/* A head, if it is there. Returns the bytes used; 0: more are needed. */
static size_t conn_take_head(struct http_conn *c, const uint8_t *p, size_t len)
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
	if (!c->is_whole)
		http_conn_move(c, HTTP_CONN_BODY);
	conn_call_head(c);
	if (c->state == HTTP_CONN_CLOSED)
		return len;
	if (c->is_whole)
		conn_deliver(c);
	else if (c->req->answer == HTTP_ANSWER_NONE && c->expects &&
		 len == (size_t)n)
		http_out_continue(c);
	else
		conn_next(c);
	return (size_t)n;
}

static size_t conn_take_body(struct http_conn *c, const uint8_t *p, size_t len)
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
	if (c->is_whole)
		conn_deliver(c);
	return used;
}

/* Behind a request: the next one, or another protocol. */
static size_t conn_take_other(struct http_conn *c, const uint8_t *p, size_t len)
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
static size_t conn_take(struct http_conn *c, const uint8_t *p, size_t len)
{
	size_t at = 0, n = 1;

	c->is_stuck = false;
	while (at < len && n) {
		switch (c->state) {
		case HTTP_CONN_IDLE:
		case HTTP_CONN_HEAD:
			n = http_out_queued(c) < HTTP_QUEUE_MAX
				? conn_take_head(c, p + at, len - at)
				: 0;
			break;
		case HTTP_CONN_BODY:
			n = conn_take_body(c, p + at, len - at);
			break;
		case HTTP_CONN_WAIT:
			n = conn_take_other(c, p + at, len - at);
			break;
		case HTTP_CONN_LAST:
		case HTTP_CONN_LINGER:
		case HTTP_CONN_CLOSED:
			return len;
		}
		at += n;
	}
	if (c->state == HTTP_CONN_BODY && c->req->answer == HTTP_ANSWER_NONE &&
	    http_req_keep(c->req))
		http_conn_fail(c, TALLY_ENOMEM, NULL);
	return at;
}

/* Keep what could not be used yet. */
static void conn_keep(struct http_conn *c, const uint8_t *p, size_t len)
{
	if (len == 0 || c->state >= HTTP_CONN_LAST)
		return;
	if (c->kept_at)
		tally_buf_drop(&c->kept, c->kept_at);
	c->kept_at = 0;
	tally_buf_put(&c->kept, p, len);
	if (c->kept.err)
		http_conn_fail(c, TALLY_ENOMEM, NULL);
}

static void conn_take_kept(struct http_conn *c)
{
	size_t n;

	if (conn_kept(c) == 0 || c->is_stuck)
		return;
	n = conn_take(c, c->kept.p + c->kept_at, conn_kept(c));
	if (c->state == HTTP_CONN_CLOSED || c->state == HTTP_CONN_LAST)
		return;
	c->kept_at += n;
	if (conn_kept(c))
		return;
	c->kept_at = 0;
	tally_buf_reset(&c->kept);
	if (c->kept.cap > HTTP_REST_CAP)
		tally_buf_fini(&c->kept);
}

/* Take what came in; p is overwritten by the next read. */
static void conn_input(struct http_conn *c, const uint8_t *p, size_t len)
{
	size_t n = 0;

	c->in_settle = true;
	if (conn_kept(c))
		c->is_stuck = false; /* now there is more of it */
	else
		n = conn_take(c, p, len);
	conn_keep(c, p + n, len - n);
	c->in_settle = false;
}

/* Who speaks HTTP to a port that speaks TLS is told so: a handshake begins with
 * another byte than any method. */
static bool conn_is_plain(const struct http_conn *c, const uint8_t *p)
{
	return c->state == HTTP_CONN_IDLE && tls_is_new(c->tls) && *p >= 'A' &&
	       *p <= 'Z';
}

static void conn_open_input(struct http_conn *c, const uint8_t *p, size_t len)
{
	uint8_t *buf = c->server->open_buf;
	size_t n = 1;
	int err;

	if (conn_is_plain(c, p)) {
		tls_free(c->tls);
		c->tls = NULL;
		http_conn_fail(c, TALLY_EINVAL,
		    "this port speaks TLS: say https:// in place of http://");
		return;
	}
	err = tls_feed(c->tls, tally_bytes(p, len));
	while (!err && n && c->state != HTTP_CONN_CLOSED) {
		err = tls_open(c->tls, buf, HTTP_READ_BUF, &n);
		if (n)
			conn_input(c, buf, n);
	}
	if (err) {
		c->server->stats.tls_failures++;
		http_conn_close(c);
	}
}

static void on_alloc(uv_handle_t *h, size_t size, uv_buf_t *out)
{
	struct http_conn *c = h->data;

	(void)size;
	*out = uv_buf_init((char *)c->server->read_buf, HTTP_READ_BUF);
	if (c->state == HTTP_CONN_WAIT)
		out->len = HTTP_PIPELINE_MAX - conn_kept(c);
}

/* Which of these events the socket has now (POLLHUP, POLLERR always). */
static int conn_poll(const struct http_conn *c, short events)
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
		/* it may still read, unless that side is closed too */
		if (conn_is_upgraded(c) ||
		    (conn_poll(c, 0) & (POLLHUP | POLLERR)))
			http_conn_close(c);
		break;
	case HTTP_CONN_IDLE: /* what is queued goes out */
	case HTTP_CONN_HEAD:
		break;
	case HTTP_CONN_BODY:
		conn_end(c);
		http_req_lose(c);
		break;
	case HTTP_CONN_LINGER:
	case HTTP_CONN_CLOSED:
		http_conn_close(c);
		break;
	}
}

/* --- after anything has happened */

static bool conn_wants_input(const struct http_conn *c)
{
	if (c->is_eof)
		return false;
	switch (c->state) {
	case HTTP_CONN_IDLE:
	case HTTP_CONN_HEAD:
		return http_out_queued(c) < HTTP_QUEUE_MAX;
	case HTTP_CONN_BODY:
		return !c->is_paused;
	case HTTP_CONN_WAIT: /* what it says may have an answer at once */
		return conn_kept(c) < HTTP_PIPELINE_MAX &&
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
		(c->tls ? conn_open_input : conn_input)(
		    c, (const uint8_t *)buf->base, (size_t)n);
	}
	if (c->state == HTTP_CONN_CLOSED)
		return;
	conn_read(c);
	/* not at once: many peers that wrote get their answers in a row, for
	 * fewer changes between us and them */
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

/* The steps of ending, once all is written. */
static void conn_finish(struct http_conn *c)
{
	if (c->is_eof &&
	    (c->state == HTTP_CONN_IDLE || c->state == HTTP_CONN_HEAD) &&
	    (conn_kept(c) == 0 || c->is_stuck))
		conn_end(c);
	if (c->state != HTTP_CONN_LAST || http_out_queued(c))
		return;
	if (c->tls && tls_end(c->tls)) { /* one word more */
		http_out_flush(c);
		if (c->state == HTTP_CONN_CLOSED || http_out_queued(c))
			return;
	}
	if (c->is_eof || shutdown(c->fd, SHUT_WR) != 0)
		http_conn_close(c);
	else
		http_conn_move(c, HTTP_CONN_LINGER);
}

/* A stream whose queue is empty may send more. */
static void conn_tell_writable(struct http_conn *c)
{
	struct http_req *req = c->req;

	if (!req || req->answer != HTTP_ANSWER_STREAM || !req->on_writable ||
	    !req->wants_writable || http_out_queued(c))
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
		conn_take_kept(c);
		conn_next(c); /* that may have ended a stream */
		c->in_settle = false;
		if (c->state != HTTP_CONN_CLOSED)
			http_out_flush(c);
		if (c->state == HTTP_CONN_CLOSED)
			return;
		/* again if only the full queue was in the way */
	} while (c->state == HTTP_CONN_IDLE && conn_kept(c) && !c->is_stuck &&
		 http_out_queued(c) < HTTP_QUEUE_MAX);
	conn_finish(c);
	conn_read(c);
	conn_tell_writable(c);
}

/* --- deadlines, drain, start */

/* The peer takes no bytes: give up, unless it has taken some. */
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
	bool was_spared = c->due_ms == c->spared_ms;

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
		/* what has come is read in this turn of the loop; once, for it
		 * may be no request */
		if (!was_spared && (conn_poll(c, POLLIN) & POLLIN))
			c->due_ms = c->spared_ms = now + 1;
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
		/* unless a request is on its way already */
		if (conn_kept(c) == 0 && http_out_queued(c) == 0 &&
		    !(conn_poll(c, POLLIN) & POLLIN))
			http_conn_close(c);
		break;
	case HTTP_CONN_WAIT:
		if (c->req->answer != HTTP_ANSWER_STREAM ||
		    !(c->req->is_chunked || c->req->is_upgraded))
			break;
		http_out_end_chunks(c);
		conn_end(c);
		http_req_lose(c);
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

/* False: it has gone already. */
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

/* Linux answers SO_PEERCRED on any socket, so it is asked on Unix ones only. */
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
		/* also while something is on its way, which is never read */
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
