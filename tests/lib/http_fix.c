// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/http_fix.h"

#include <check.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"
#include "lib/run.h"
#include "lib/test_clock.h"

static const char text_type[] = "text/plain";

static bool fix_is(struct tally_bytes b, const char *s)
{
	return tally_bytes_eq(b, tally_bytes_str(s));
}

static void fix_reply(struct http_req *req, const char *text)
{
	http_reply(req, 200, text_type, NULL, tally_bytes_str(text));
}

/* --- handlers */

/* The head and the body are read only after other requests have arrived. */
static void reply_to_put(struct http_req *req)
{
	const struct tally_bytes body = http_req_body(req);
	unsigned sum = 0;
	char text[32];

	ck_assert(fix_is(http_req_path(req), "/put"));
	for (size_t i = 0; i < body.len; i++)
		sum = sum * 31 + body.p[i];
	(void)snprintf(text, sizeof(text), "%zu %u", body.len, sum);
	fix_reply(req, text);
}

static void on_later(uv_timer_t *t)
{
	struct fix *f = t->data;
	unsigned n = f->n_due;

	f->n_due = 0;
	for (unsigned i = 0; i < n; i++) {
		reply_to_put(f->due[i]);
		http_req_unref(f->due[i]);
	}
}

static void fix_put(struct fix *f, struct http_req *req)
{
	ck_assert_uint_lt(f->n_due, FIX_HELD_MAX);
	f->due[f->n_due++] = http_req_ref(req);
	(void)uv_timer_start(&f->later, on_later, 0, 0);
}

static void on_gone(struct http_req *req, void *arg)
{
	struct fix *f = arg;
	unsigned i = 0;

	f->n_gone++;
	while (i < f->n_held && f->held[i] != req)
		i++;
	if (i == f->n_held)
		return;
	f->held[i] = f->held[--f->n_held];
	fix_reply(req, "ignored"); /* must be harmless */
	http_stream_end(req);
	http_stream_abort(req);
	ck_assert_uint_eq(http_stream_queued(req), 0);
	http_req_unref(req);
}

static void fix_hold(struct fix *f, struct http_req *req)
{
	ck_assert_uint_lt(f->n_held, FIX_HELD_MAX);
	f->held[f->n_held++] = http_req_ref(req);
	http_req_on_gone(req, on_gone, f);
}

static unsigned long fix_number(struct http_req *req, const char *name)
{
	struct tally_bytes query = http_req_query(req);
	unsigned long n = 0;

	while (query.len) {
		struct tally_bytes value = tally_bytes_cut(&query, '&');

		if (!tally_bytes_eq(
			tally_bytes_cut(&value, '='), tally_bytes_str(name)))
			continue;
		for (size_t i = 0; i < value.len; i++)
			n = 10 * n + (unsigned long)(value.p[i] - '0');
		break;
	}
	return n;
}

static void fix_big(struct http_req *req)
{
	size_t size = fix_number(req, "size");
	uint8_t *p = tally_alloc(size);

	memset(p, 'b', size);
	http_reply(req, 200, text_type, NULL, tally_bytes(p, size));
	free(p);
}

static void on_writable(struct http_req *req, void *arg)
{
	struct fix *f = arg;
	uint8_t part[FIX_PART];

	ck_assert_uint_eq(http_stream_queued(req), 0);
	f->n_writable++;
	memset(part, 's', sizeof(part));
	if (f->parts == 0) {
		http_stream_end(req);
		return;
	}
	f->parts--;
	http_stream_send(req, tally_bytes(part, sizeof(part)));
	if (http_stream_queued(req) > f->most_queued)
		f->most_queued = http_stream_queued(req);
}

static void fix_stream(struct fix *f, struct http_req *req, bool has_length)
{
	int64_t length;

	f->parts = (unsigned)fix_number(req, "n");
	length = has_length ? (int64_t)f->parts * FIX_PART : -1;
	http_req_on_gone(req, on_gone, f);
	http_stream_begin(req, 200, text_type, "X-Extra: 1\r\n", length);
	http_stream_on_writable(req, on_writable, f);
}

static void fix_echo(struct http_req *req)
{
	struct tally_bytes x = http_req_header(req, "x-test");
	struct tally_bytes path = http_req_path(req);
	struct tally_bytes query = http_req_query(req);
	struct tally_bytes body = http_req_body(req);
	struct tally_buf b;

	tally_buf_init(&b, SIZE_MAX);
	tally_buf_printf(&b, "%d ", (int)http_req_method(req));
	tally_buf_put(&b, path.p, path.len);
	tally_buf_str(&b, " ");
	tally_buf_put(&b, query.p, query.len);
	tally_buf_str(&b, x.p ? " [" : " none");
	tally_buf_put(&b, x.p, x.len);
	tally_buf_str(&b, x.p ? "] " : " ");
	tally_buf_put(&b, body.p, body.len);
	http_reply(req, 200, text_type, NULL, tally_buf_bytes(&b));
	tally_buf_fini(&b);
}

static void on_resume(uv_timer_t *t)
{
	struct fix *f = t->data;

	http_req_pause(f->paused, false);
	http_req_unref(f->paused);
	f->paused = NULL;
}

static void on_body(struct http_req *req, struct tally_bytes part, void *arg)
{
	struct fix *f = arg;

	if (f->paused)
		f->taken_paused += part.len;
	if (f->taken == 0 && !f->paused) {
		f->paused = http_req_ref(req);
		http_req_pause(req, true);
		(void)uv_timer_start(&f->resume, on_resume, FIX_PAUSE_MS, 0);
	}
	f->taken += part.len;
}

static void fix_take(struct fix *f, struct http_req *req)
{
	char text[32];

	ck_assert_ptr_eq(http_req_taker(req), f);
	ck_assert_uint_eq(http_req_body(req).len, 0);
	(void)snprintf(text, sizeof(text), "%zu", f->taken);
	fix_reply(req, text);
}

static size_t on_head(struct http_req *req, void *arg)
{
	struct fix *f = arg;

	f->last_peer = *http_req_peer(req);
	if (fix_is(http_req_path(req), "/refuse")) {
		http_reply_err(req, TALLY_ENOTFOUND, NULL, NULL);
		return 0;
	}
	if (fix_is(http_req_path(req), "/take")) {
		f->taken = 0;
		http_req_take_body(req, on_body, f);
		http_req_on_gone(req, on_gone, f);
		return FIX_TAKE_MAX;
	}
	return FIX_BODY_MAX;
}

static void on_request(struct http_req *req, void *arg)
{
	struct fix *f = arg;
	struct tally_bytes path = http_req_path(req);

	if (fix_is(path, "/key"))
		fix_reply(req, "value");
	else if (fix_is(path, "/take"))
		fix_take(f, req);
	else if (fix_is(path, "/put"))
		fix_put(f, req);
	else if (fix_is(path, "/hold"))
		fix_hold(f, req);
	else if (fix_is(path, "/big"))
		fix_big(req);
	else if (fix_is(path, "/stream") || fix_is(path, "/length"))
		fix_stream(f, req, fix_is(path, "/length"));
	else if (fix_is(path, "/echo") || fix_is(path, "/"))
		fix_echo(req);
	else if (fix_is(path, "/fail"))
		http_reply_err(req, TALLY_EMETHOD,
		    fix_number(req, "bad") ? "\xc3\xa9\xff\"" : "\xc3\xa9\"\n",
		    "Allow: GET\r\n");
	else if (fix_is(path, "/feed")) {
		fix_hold(f, req);
		http_stream_begin(req, 200, text_type, NULL, -1);
	} else
		http_reply_err(req, TALLY_ENOTFOUND, NULL, NULL);
}

/* --- the server */

void fix_open(struct fix *f, const struct http_opts *limits)
{
	struct http_opts opts = {0};
	struct tally_errmsg msg;

	test_clock_freeze();
	memset(f, 0, sizeof(*f));
	if (limits)
		opts = *limits;
	ck_assert_int_eq(uv_loop_init(&f->loop), 0);
	f->dir = run_tmpdir();
	(void)snprintf(f->path, sizeof(f->path), "%s/s", f->dir);
	opts.loop = &f->loop;
	opts.on_head = on_head;
	opts.on_request = on_request;
	opts.arg = f;
	ck_assert_int_eq(uv_timer_init(&f->loop, &f->later), 0);
	f->later.data = f;
	ck_assert_int_eq(uv_timer_init(&f->loop, &f->resume), 0);
	f->resume.data = f;
	f->server = http_server_new(&opts);
	ck_assert_msg(http_server_listen_unix(
			  f->server, f->path, 0600, (gid_t)-1, &msg) == 0,
	    "%s", msg.text);
}

static void on_drained(void *arg)
{
	((struct fix *)arg)->n_drained++;
}

void fix_drain(struct fix *f, unsigned hard_ms)
{
	http_server_drain(f->server, hard_ms, on_drained, f);
}

void fix_close(struct fix *f)
{
	if (!http_server_draining(f->server))
		fix_drain(f, 0);
	while (f->n_drained == 0)
		fix_turn(f);
	http_server_free(f->server);
	uv_close((uv_handle_t *)&f->later, NULL);
	uv_close((uv_handle_t *)&f->resume, NULL);
	while (uv_run(&f->loop, UV_RUN_NOWAIT))
		test_clock_advance(1);
	ck_assert_uint_eq(f->n_drained, 1);
	ck_assert_uint_eq(f->n_due, 0);
	ck_assert_uint_eq(f->n_held, 0);
	ck_assert_int_eq(uv_loop_close(&f->loop), 0);
	run_rmtree(f->dir);
	free(f->dir);
}

void fix_turn(struct fix *f)
{
	test_clock_advance(1);
	(void)uv_run(&f->loop, UV_RUN_NOWAIT);
}

void fix_release(struct fix *f)
{
	for (unsigned i = 0; i < f->n_held; i++) {
		fix_reply(f->held[i], "held");
		http_req_unref(f->held[i]);
	}
	f->n_held = 0;
}

/* --- clients */

void peer_open(struct peer *p, struct fix *f)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};

	memset(p, 0, sizeof(*p));
	p->f = f;
	p->what = "";
	tally_buf_init(&p->in, SIZE_MAX);
	p->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	ck_assert_int_ge(p->fd, 0);
	memcpy(addr.sun_path, f->path, strlen(f->path) + 1);
	ck_assert_int_eq(
	    connect(p->fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
}

void peer_close(struct peer *p)
{
	(void)close(p->fd);
	tally_buf_fini(&p->in);
}

void peer_read(struct peer *p)
{
	ssize_t n = 1;

	while (n > 0) {
		uint8_t *q = tally_buf_reserve(&p->in, 65536);

		RUN_MUST(q != NULL);
		n = recv(p->fd, q, 65536, 0);
		if (n > 0)
			p->in.len += (size_t)n;
		else if (n == 0 || errno != EAGAIN)
			p->is_eof = true;
	}
}

void peer_send(struct peer *p, const void *data, size_t len)
{
	tally_msec end = tally_clock_mono_ms() + FIX_DEADLINE_MS;
	const uint8_t *at = data;
	ssize_t n;

	while (len) {
		n = send(p->fd, at, len, MSG_NOSIGNAL);
		if (n < 0 && errno != EAGAIN)
			return;
		if (n > 0) {
			at += n;
			len -= (size_t)n;
		}
		/* Time passes only while the sender is blocked. */
		test_clock_advance(n > 0 ? 0 : 1);
		(void)uv_run(&p->f->loop, UV_RUN_NOWAIT);
		peer_read(p);
		if (p->is_eof)
			return;
		RUN_MUST_MSG(
		    tally_clock_mono_ms() < end, "cannot send: %s", p->what);
	}
}

void peer_send_str(struct peer *p, const char *s)
{
	peer_send(p, s, strlen(s));
}

void peer_send_slowly(
    struct peer *p, const void *data, size_t len, size_t piece)
{
	const uint8_t *at = data;

	for (size_t i = 0; i < len && !p->is_eof; i += piece) {
		peer_send(p, at + i, len - i < piece ? len - i : piece);
		(void)uv_run(&p->f->loop, UV_RUN_NOWAIT);
	}
}

void peer_expect_eof(struct peer *p)
{
	tally_msec end = tally_clock_mono_ms() + FIX_DEADLINE_MS;

	for (peer_read(p); !p->is_eof; peer_read(p)) {
		fix_turn(p->f);
		RUN_MUST_MSG(
		    tally_clock_mono_ms() < end, "still open: %s", p->what);
	}
}

/* --- responses */

const char *response_header(const struct response *a, const char *name)
{
	static char value[200];
	const char *at = (const char *)a->head.p;
	size_t len = strlen(name);

	while ((at = strstr(at, "\r\n"))) {
		at += 2;
		if (strncasecmp(at, name, len) != 0 || at[len] != ':')
			continue;
		(void)snprintf(value, sizeof(value), "%.*s",
		    (int)strcspn(at + len + 2, "\r"), at + len + 2);
		return value;
	}
	return NULL;
}

/* Decode complete chunks and advance *at; returns true after the last one. */
static bool response_chunks(
    struct response *a, const struct tally_buf *in, size_t *at)
{
	for (;;) {
		const char *p = (const char *)in->p + *at;
		char *end = NULL;
		size_t left = in->len - *at, n;

		if (!memchr(p, '\n', left))
			return false;
		n = strtoul(p, &end, 16);
		ck_assert_int_eq(memcmp(end, "\r\n", 2), 0);
		if (left < (size_t)(end + 2 - p) + n + 2)
			return false;
		end += 2;
		tally_buf_put(&a->body, end, n);
		ck_assert_int_eq(memcmp(end + n, "\r\n", 2), 0);
		*at += (size_t)(end + n + 2 - p);
		if (n == 0)
			return true;
	}
}

/* Consume one complete response from the input. */
static bool response_parse(struct response *a, struct peer *p, bool no_body)
{
	const uint8_t *end;
	const char *length, *coding;
	size_t at, n;

	end = p->in.len ? memmem(p->in.p, p->in.len, "\r\n\r\n", 4) : NULL;
	if (!end)
		return false;
	tally_buf_reset(&a->head);
	tally_buf_reset(&a->body);
	at = (size_t)(end - p->in.p) + 4;
	tally_buf_put(&a->head, p->in.p, at);
	tally_buf_u8(&a->head, 0);
	ck_assert_int_eq(
	    sscanf((char *)a->head.p, "HTTP/1.1 %d ", &a->status), 1);
	length = response_header(a, "Content-Length");
	n = length ? strtoul(length, NULL, 10) : 0;
	coding = response_header(a, "Transfer-Encoding");
	if (no_body || a->status < 200 || a->status == 204 ||
	    a->status == 304) {
		n = 0;
	} else if (coding) {
		if (!response_chunks(a, &p->in, &at))
			return false;
	} else if (length) {
		if (p->in.len - at < n)
			return false;
		tally_buf_put(&a->body, p->in.p + at, n);
	} else { /* close-delimited */
		if (!p->is_eof)
			return false;
		n = p->in.len - at;
		tally_buf_put(&a->body, p->in.p + at, n);
	}
	tally_buf_drop(&p->in, at + n);
	return true;
}

bool cluster_reply(struct peer *p, bool of_head_request, struct response *out)
{
	tally_msec end = tally_clock_mono_ms() + FIX_DEADLINE_MS;

	tally_buf_init(&out->head, SIZE_MAX);
	tally_buf_init(&out->body, SIZE_MAX);
	for (;;) {
		peer_read(p);
		if (response_parse(out, p, of_head_request))
			return true;
		if (p->is_eof)
			return false;
		RUN_MUST_MSG(
		    tally_clock_mono_ms() < end, "no answer: %s", p->what);
		fix_turn(p->f);
	}
}

void response_fini(struct response *a)
{
	tally_buf_fini(&a->head);
	tally_buf_fini(&a->body);
}

void peer_expect(struct peer *p, int status, const char *body)
{
	struct response a;

	ck_assert_msg(cluster_reply(p, false, &a), "closed without an answer");
	ck_assert_int_eq(a.status, status);
	tally_buf_u8(&a.body, 0);
	if (body)
		ck_assert_str_eq((char *)a.body.p, body);
	response_fini(&a);
}
