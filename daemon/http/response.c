// SPDX-License-Identifier: Apache-2.0
/* Response formatting and output. A flush writes conn->out directly and
 * passes any remainder to a single uv_write(). */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "base/json_writer.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/text.h"
#include "daemon/metrics/usage.h"

static const char json_type[] = "application/json";

size_t http_out_queued(const struct http_conn *c)
{
	if (c->state == HTTP_CONN_CLOSED)
		return 0;
	return c->out.len + uv_stream_get_write_queue_size(&c->h.stream);
}

/* --- Response heads */

static uint8_t *out_put(uint8_t *q, const char *s, size_t len)
{
	memcpy(q, s, len);
	return q + len;
}
#define OUT_LIT(q, s) out_put((q), (s), sizeof(s) - 1)

static uint8_t *out_number(uint8_t *q, uint64_t v)
{
	char digits[20];
	size_t at = sizeof(digits);

	do
		digits[--at] = (char)('0' + v % 10);
	while (v /= 10);
	return out_put(q, digits + at, sizeof(digits) - at);
}

static void out_count(struct http_conn *c, int status)
{
	struct http_stats *stats = &c->server->stats;

	if (c->req)
		c->req->status = status;
	if (status >= 500)
		stats->errors_5xx++;
	else if (status >= 400)
		stats->errors_4xx++;
	else if (status >= 300)
		stats->responses_3xx++;
	else if (status >= 200)
		stats->responses_2xx++;
	else
		stats->responses_1xx++;
}

/* Close rather than skip an unwanted body that is large, has an unknown length,
 * or may never be sent. */
static void out_decide_close(struct http_conn *c)
{
	if (!c->is_complete &&
	    (c->is_chunked || c->expects || c->length > HTTP_SKIP_MAX))
		c->close = true;
	if (c->server->is_draining)
		c->close = true;
}

static bool out_has_length(int status)
{
	return status >= 200 && status != 204 && status != 304;
}

/* length -1 means chunked, or close-delimited in HTTP/1.0. */
static void out_head(struct http_conn *c, int status, const char *type,
    const char *extra, int64_t length)
{
	static const size_t limit = 256; /* status line and standard headers */
	const char *line = http_status_line(status);
	const char *date = http_server_date(c->server);
	size_t n_type = type ? strlen(type) : 0;
	size_t n_extra = extra ? strlen(extra) : 0;
	size_t n_headers = c->req ? strlen(c->req->headers) : 0;
	size_t n_common = strlen(c->server->headers);
	uint8_t *q = tally_buf_reserve(
	    &c->out, limit + n_type + n_extra + n_headers + n_common);

	if (length < 0 && c->is_http10)
		c->close = true;
	out_decide_close(c);
	out_count(c, status);
	if (!q)
		return;
	q = out_put(q, line, strlen(line));
	q = out_put(q, date, strlen(date));
	/* A proxy's cache would serve outdated data, and nginx's would serve it
	 * even to a client without an API key. */
	q = OUT_LIT(q, "Cache-Control: no-store\r\n");
	if (type) {
		q = OUT_LIT(q, "Content-Type: ");
		q = out_put(q, type, n_type);
		q = OUT_LIT(q, "\r\n");
	}
	if (length >= 0 && out_has_length(status)) {
		q = OUT_LIT(q, "Content-Length: ");
		q = out_number(q, (uint64_t)length);
		q = OUT_LIT(q, "\r\n");
	} else if (length < 0 && !c->is_http10) {
		q = OUT_LIT(q, "Transfer-Encoding: chunked\r\n");
	}
	/* Or nginx would hold back the events of a stream. */
	if (length < 0)
		q = OUT_LIT(q, "X-Accel-Buffering: no\r\n");
	if (c->close)
		q = OUT_LIT(q, "Connection: close\r\n");
	else if (c->is_http10)
		q = OUT_LIT(q, "Connection: keep-alive\r\n");
	q = out_put(q, c->server->headers, n_common);
	if (n_extra)
		q = out_put(q, extra, n_extra);
	if (n_headers)
		q = out_put(q, c->req->headers, n_headers);
	q = OUT_LIT(q, "\r\n");
	c->out.len = (size_t)(q - c->out.p);
}

/* --- Complete responses */

static void out_response(struct http_conn *c, int status, const char *type,
    const char *extra, struct tally_bytes body)
{
	out_head(c, status, type, extra, (int64_t)body.len);
	if (!c->is_head && out_has_length(status))
		tally_buf_put(&c->out, body.p, body.len);
}

/* Messages may quote client input; reduce invalid UTF-8 to ASCII. */
static void out_error_text(struct json_writer *w, const char *text)
{
	const bool is_utf8 = tally_utf8_valid(tally_bytes_str(text));
	char *copy = tally_strdup(text);

	for (char *p = copy; !is_utf8 && *p; p++)
		if ((uint8_t)*p >= 0x80)
			*p = '?';
	json_str(w, "error", copy);
	free(copy);
}

void http_out_error(
    struct http_conn *c, int err, const char *text, const char *extra)
{
	struct tally_buf body = tally_buf(SIZE_MAX);
	struct json_writer w;

	usage_count_error(err);
	json_begin(&w, &body);
	out_error_text(&w, text ? text : tally_err_text(err));
	json_str(&w, "code", tally_err_name(err));
	if (json_finish_line(&w))
		tally_buf_fini(&body);
	out_response(
	    c, tally_err_http(err), json_type, extra, tally_buf_bytes(&body));
	tally_buf_fini(&body);
}

void http_out_continue(struct http_conn *c)
{
	tally_buf_str(&c->out, "HTTP/1.1 100 Continue\r\n\r\n");
}

/* Return the connection if the response is in the expected state, else NULL. */
static struct http_conn *out_open(
    struct http_req *req, enum http_response_state expected)
{
	return req->response == expected ? req->conn : NULL;
}

static void out_done(struct http_req *req)
{
	req->response = HTTP_RESPONSE_DONE;
	http_req_pause(req, false); /* skip the rest of the body */
	http_conn_dirty(req->conn);
}

static bool out_exceeds_limit(struct http_server *s, size_t len)
{
	if (len < HTTP_LARGE)
		return false;
	list_each(p, &s->conns)
	{
		len += http_out_queued(list_of(p, struct http_conn, node));
	}
	return len > s->opts.queued_max;
}

void http_reply(struct http_req *req, int status, const char *type,
    const char *extra, struct tally_bytes body)
{
	struct http_conn *c = out_open(req, HTTP_RESPONSE_NONE);

	if (!c)
		return;
	if (req->method == HTTP_M_GET && /* never hide a write's result */
	    (out_exceeds_limit(c->server, body.len) ||
		!http_limits_fit(c, body.len))) {
		http_reply_err(req, TALLY_EBUSY,
		    "too many large responses are pending: try again", NULL);
		return;
	}
	out_response(c, status, type, extra, body);
	out_done(req);
}

void http_reply_err(
    struct http_req *req, int err, const char *text, const char *extra)
{
	struct http_conn *c = out_open(req, HTTP_RESPONSE_NONE);

	if (!c)
		return;
	http_out_error(c, err, text, extra);
	out_done(req);
}

/* --- Streams */

void http_stream_begin(struct http_req *req, int status, const char *type,
    const char *extra, int64_t length)
{
	struct http_conn *c = out_open(req, HTTP_RESPONSE_NONE);

	if (!c)
		return;
	out_head(c, status, type, extra, length);
	req->response = HTTP_RESPONSE_STREAM;
	req->is_chunked = length < 0 && !c->is_http10;
	req->response_left = length;
	req->was_streamed = true;
	http_conn_dirty(c);
}

void http_upgrade(struct http_req *req, const char *extra,
    void (*on_bytes)(struct http_req *req, struct tally_bytes part, void *arg),
    void *arg)
{
	struct http_conn *c = out_open(req, HTTP_RESPONSE_NONE);

	if (!c)
		return;
	out_head(c, 101, NULL, extra, 0);
	c->close = true;
	req->response = HTTP_RESPONSE_STREAM;
	req->response_left = -1;
	req->is_chunked = false;
	req->is_upgraded = true;
	req->on_body = on_bytes;
	req->body_arg = arg;
	http_conn_dirty(c);
}

static void out_part(
    struct http_conn *c, struct tally_bytes part, bool is_chunked)
{
	if (is_chunked)
		tally_buf_printf(&c->out, "%zx\r\n", part.len);
	tally_buf_put(&c->out, part.p, part.len);
	if (is_chunked)
		tally_buf_str(&c->out, "\r\n");
}

void http_stream_send(struct http_req *req, struct tally_bytes part)
{
	struct http_conn *c = out_open(req, HTTP_RESPONSE_STREAM);
	int64_t len = (int64_t)part.len;

	if (!c || part.len == 0)
		return;
	if (req->response_left >= 0) {
		if (len > req->response_left) {
			tally_log(TALLY_LOG_ERROR,
			    "response exceeds its Content-Length",
			    F_U64("conn", c->id), F_END);
			http_stream_abort(req);
			return;
		}
		req->response_left -= len;
	}
	if (!c->is_head)
		out_part(c, part, req->is_chunked);
	req->wants_writable = true;
	http_conn_dirty(c);
}

size_t http_stream_queued(const struct http_req *req)
{
	return req->conn ? http_out_queued(req->conn) : 0;
}

void http_stream_on_writable(struct http_req *req,
    void (*on_writable)(struct http_req *req, void *arg), void *arg)
{
	if (!req->conn)
		return;
	req->on_writable = on_writable;
	req->writable_arg = arg;
	req->wants_writable = true;
	http_conn_dirty(req->conn);
}

void http_out_end_chunks(struct http_conn *c)
{
	if (c->req->is_chunked && !c->is_head)
		tally_buf_str(&c->out, "0\r\n\r\n");
}

void http_stream_end(struct http_req *req)
{
	struct http_conn *c = out_open(req, HTTP_RESPONSE_STREAM);

	if (!c)
		return;
	if (req->response_left > 0 && !c->is_head) {
		tally_log(TALLY_LOG_ERROR,
		    "response is shorter than its Content-Length",
		    F_U64("conn", c->id), F_I64("missing", req->response_left),
		    F_END);
		http_stream_abort(req);
		return;
	}
	http_out_end_chunks(c);
	out_done(req);
}

void http_stream_abort(struct http_req *req)
{
	if (!req->conn || req->response == HTTP_RESPONSE_DONE)
		return;
	req->response = HTTP_RESPONSE_DONE; /* suppresses on_gone */
	http_conn_close(req->conn);
}

/* --- Socket output */

static void on_write(uv_write_t *w, int status)
{
	struct http_conn *c = w->data;

	c->write_due_ms = 0;
	http_buf_recycle(&c->writing);
	if (c->state == HTTP_CONN_CLOSED)
		return;
	if (status < 0)
		http_conn_close(c);
	else
		http_conn_settle(c);
}

/* Write the rest of `from`, starting at offset at, asynchronously. */
static void out_start_write(
    struct http_conn *c, struct tally_buf *from, size_t at)
{
	struct tally_buf swap = c->writing;
	uv_buf_t buf;

	c->writing = *from;
	*from = swap;
	buf.base = (char *)c->writing.p + at;
	buf.len = c->writing.len - at;
	c->write.data = c;
	if (uv_write(&c->write, &c->h.stream, &buf, 1, on_write)) {
		http_buf_recycle(&c->writing);
		http_conn_close(c);
		return;
	}
	c->write_left = uv_stream_get_write_queue_size(&c->h.stream);
	c->write_due_ms = uv_now(c->server->opts.loop) + c->server->opts.io_ms;
	http_server_tick_by(c->server, c->write_due_ms);
}

/* Try a nonblocking write. uv_try_write() cannot pass send(2) flags. */
static ssize_t out_try(const struct http_conn *c, const struct tally_buf *from)
{
	ssize_t n =
	    send(c->fd, from->p, from->len, MSG_DONTWAIT | MSG_NOSIGNAL);

	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return 0;
	return n;
}

void http_out_flush(struct http_conn *c)
{
	struct tally_buf *from = c->tls ? &c->wire : &c->out;
	ssize_t n;

	if (c->writing.len)
		return;
	if (c->tls && !c->out.err && tls_seal(c->tls, &c->out, &c->wire))
		c->out.err = TALLY_ENOMEM;
	if (c->tls && !c->out.err && !c->out.len)
		http_buf_recycle(&c->out);
	if (c->out.err || from->err) {
		tally_log(TALLY_LOG_ERROR, "cannot allocate a response",
		    F_U64("conn", c->id), F_END);
		http_conn_close(c);
		return;
	}
	if (from->len == 0)
		return;
	n = out_try(c, from);
	if (n < 0) {
		http_conn_close(c);
		return;
	}
	c->server->stats.bytes_out += from->len;
	if ((size_t)n == from->len)
		http_buf_recycle(from);
	else
		out_start_write(c, from, (size_t)n);
}
