// SPDX-License-Identifier: Apache-2.0
/* Connection lifecycle: streams, disconnects, deadlines, limits and drain. */
#include <config.h>

#include "lib/http_fix.h"
#include "lib/run.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"
#include "lib/test_clock.h"

#define GET "GET /key HTTP/1.1\r\nHost: x\r\n"
#define PUT "PUT /put HTTP/1.1\r\nHost: x\r\n"
#define HOLD "GET /hold HTTP/1.1\r\nHost: x\r\n\r\n"
#define FEED "GET /feed HTTP/1.1\r\nHost: x\r\n\r\n"

/* Run the loop until *n reaches the given value. */
static void until(struct fix *f, const unsigned *n, unsigned least)
{
	tally_msec end = tally_clock_mono_ms() + FIX_DEADLINE_MS;

	while (*n < least) {
		fix_turn(f);
		ck_assert_msg(tally_clock_mono_ms() < end, "it never comes");
	}
}

static void turns(struct fix *f, int n)
{
	while (n--)
		fix_turn(f);
}

/* --- streams */

static void expect_stream(
    struct peer *p, const char *coding, const char *length)
{
	struct response a;
	const char *v;
	size_t other = 0;

	ck_assert(cluster_reply(p, false, &a));
	ck_assert_int_eq(a.status, 200);
	v = response_header(&a, "Transfer-Encoding");
	ck_assert_str_eq(v ? v : "", coding);
	v = response_header(&a, "Content-Length");
	ck_assert_str_eq(v ? v : "", length);
	ck_assert_str_eq(response_header(&a, "X-Extra"), "1");
	ck_assert_uint_eq(a.body.len, 40 * FIX_PART);
	for (size_t i = 0; i < a.body.len; i++)
		other += a.body.p[i] != 's';
	ck_assert_uint_eq(other, 0);
	response_fini(&a);
}

START_TEST(streams_apply_backpressure)
{
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(
	    &p, "GET /stream?n=40 HTTP/1.1\r\nHost: x\r\n\r\n" GET "\r\n");
	expect_stream(&p, "chunked", "");
	peer_expect(&p, 200, "value");
	peer_send_str(
	    &p, "GET /length?n=40 HTTP/1.1\r\nHost: x\r\n\r\n" GET "\r\n");
	expect_stream(&p, "", "400000");
	peer_expect(&p, 200, "value");
	ck_assert_uint_eq(f.n_writable, 2 * 41);
	/* At most one part and its framing are queued. */
	ck_assert_uint_le(f.most_queued, FIX_PART + 20);
	peer_send_str(&p, "GET /stream?n=40 HTTP/1.0\r\n\r\n");
	expect_stream(&p, "", "");
	peer_close(&p);
	ck_assert_uint_eq(f.n_gone, 0);
	fix_close(&f);
}
END_TEST

START_TEST(stream_that_is_not_read_waits)
{
	struct fix f;
	struct peer p;
	unsigned before;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(&p, "GET /length?n=2000 HTTP/1.1\r\nHost: x\r\n\r\n");
	do {
		before = f.n_writable;
		turns(&f, 20);
	} while (f.n_writable != before);
	ck_assert_uint_lt(f.n_writable, 200); /* socket buffer */
	peer_close(&p);
	until(&f, &f.n_gone, 1);
	fix_close(&f);
	ck_assert_uint_eq(f.n_gone, 1);
}
END_TEST

START_TEST(broken_stream_is_seen_as_broken)
{
	struct fix f;
	struct peer p;
	struct response a;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(&p, FEED);
	until(&f, &f.n_held, 1);
	http_stream_send(f.held[0], tally_bytes_str("part"));
	turns(&f, 5);
	http_stream_abort(f.held[0]);
	http_stream_send(f.held[0], tally_bytes_str("ignored"));
	http_stream_end(f.held[0]);
	peer_expect_eof(&p);
	ck_assert_ptr_nonnull(memmem(p.in.p, p.in.len, "4\r\npart\r\n", 9));
	ck_assert(
	    !cluster_reply(&p, false, &a)); /* the last chunk is missing */
	response_fini(&a);
	peer_close(&p);
	ck_assert_uint_eq(f.n_gone, 0);
	http_req_unref(f.held[--f.n_held]);
	fix_close(&f);
}
END_TEST

/* A wrong Content-Length must not look like a complete response. */
START_TEST(wrong_length_breaks_the_connection)
{
	struct fix f;
	struct peer p;
	struct response a;

	fix_open(&f, NULL);
	for (int i = 0; i < 2; i++) {
		peer_open(&p, &f);
		peer_send_str(&p, HOLD);
		until(&f, &f.n_held, 1);
		http_stream_begin(f.held[0], 200, NULL, NULL, 6);
		http_stream_send(f.held[0], tally_bytes_str("12345"));
		if (i)
			http_stream_send(f.held[0], tally_bytes_str("67"));
		http_stream_end(f.held[0]);
		ck_assert(!cluster_reply(&p, false, &a));
		response_fini(&a);
		peer_close(&p);
		http_req_unref(f.held[--f.n_held]);
	}
	fix_close(&f);
}
END_TEST

/* --- disconnects */

START_TEST(disconnect_is_reported_once)
{
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(&p, HOLD);
	until(&f, &f.n_held, 1);
	peer_close(&p);
	until(&f, &f.n_gone, 1);
	ck_assert_uint_eq(f.n_held, 0);
	peer_open(&p, &f);
	peer_send_str(&p, FEED);
	until(&f, &f.n_held, 1);
	peer_close(&p);
	until(&f, &f.n_gone, 2);
	/* on_gone is not called after a complete response. */
	peer_open(&p, &f);
	peer_send_str(&p, HOLD);
	until(&f, &f.n_held, 1);
	fix_release(&f);
	peer_expect(&p, 200, "held");
	peer_close(&p);
	fix_close(&f);
	ck_assert_uint_eq(f.n_gone, 2);
}
END_TEST

START_TEST(rejected_client_may_disconnect)
{
	static const char garbage[] = "\0garbage\r\n\r\n";
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	ck_assert_int_eq(
	    send(p.fd, garbage, sizeof(garbage) - 1, 0), sizeof(garbage) - 1);
	peer_close(&p);
	peer_open(&p, &f);
	peer_send_str(&p, HOLD);
	until(&f, &f.n_held, 1);
	fix_release(&f);
	peer_expect(&p, 200, "held");
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(response_after_disconnect_is_dropped)
{
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(&p, PUT "\r\n" GET "\r\n");
	peer_close(&p);
	turns(&f, 10);
	while (http_server_stats(f.server)->conns)
		fix_turn(&f);
	fix_close(&f);
}
END_TEST

/* --- deadlines */

/* Send text, then expect the status (0 for none) and a close. */
static void expect_end(struct fix *f, const char *bytes, int status)
{
	struct peer p;
	struct response a;

	peer_open(&p, f);
	peer_send_str(&p, bytes);
	ck_assert_int_eq(cluster_reply(&p, false, &a), status != 0);
	if (status)
		ck_assert_int_eq(a.status, status);
	response_fini(&a);
	peer_expect_eof(&p);
	peer_close(&p);
}

START_TEST(slow_peers_are_cut_off)
{
	const struct http_opts opts = {.header_ms = 30, .io_ms = 40};
	struct fix f;

	fix_open(&f, &opts);
	expect_end(&f, "", 0);
	expect_end(&f, "GET /", 408);
	expect_end(&f, GET "X: ", 408);
	expect_end(&f, PUT "Content-Length: 500\r\n\r\na", 408);
	expect_end(&f, PUT "Transfer-Encoding: chunked\r\n\r\n1\r\na", 408);
	ck_assert_uint_eq(http_server_stats(f.server)->timeouts, 4);
	fix_close(&f);
}
END_TEST

START_TEST(trickled_input_times_out)
{
	const struct http_opts opts = {.header_ms = 50, .io_ms = 50};
	static const char *const starts[] = {
	    "GET /", PUT "Content-Length: 3000\r\n\r\n"};
	struct fix f;

	fix_open(&f, &opts);
	for (int i = 0; i < 2; i++) {
		tally_msec end = tally_clock_mono_ms() + FIX_DEADLINE_MS;
		struct peer p;

		peer_open(&p, &f);
		peer_send_str(&p, starts[i]);
		while (!p.is_eof && p.in.len == 0) {
			peer_send(&p, "a", 1);
			turns(&f, 5);
			ck_assert_msg(tally_clock_mono_ms() < end, "not cut");
		}
		peer_expect(&p, 408, NULL);
		peer_expect_eof(&p);
		peer_close(&p);
	}
	fix_close(&f);
}
END_TEST

START_TEST(idle_connections_time_out)
{
	const struct http_opts opts = {.idle_ms = 60};
	struct fix f;
	struct peer p;
	tally_msec start;

	fix_open(&f, &opts);
	peer_open(&p, &f);
	start = tally_clock_mono_ms(); /* The connection is idle afterwards. */
	peer_send_str(&p, GET "\r\n");
	peer_expect(&p, 200, "value");
	peer_expect_eof(&p);
	ck_assert_int_ge(tally_clock_mono_ms() - start, 50);
	ck_assert_uint_eq(p.in.len, 0);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

/* libuv runs timers before reads. */
START_TEST(pending_input_defers_idle_timeout)
{
	const struct http_opts opts = {.header_ms = 10};
	struct fix f;
	struct peer p;

	fix_open(&f, &opts);
	peer_open(&p, &f);
	peer_send_str(&p, GET "\r\n"); /* accept the connection */
	test_clock_advance(200);       /* stall the server */
	peer_expect(&p, 200, "value");
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(empty_lines_do_not_defer_timeout)
{
	const struct http_opts opts = {.header_ms = 10};
	tally_msec end = tally_clock_mono_ms() + FIX_DEADLINE_MS;
	struct fix f;
	struct peer p;

	fix_open(&f, &opts);
	peer_open(&p, &f);
	while (send(p.fd, "\r\n", 2, MSG_NOSIGNAL) == 2) {
		fix_turn(&f);
		RUN_MUST_MSG(tally_clock_mono_ms() < end, "not cut");
	}
	peer_expect_eof(&p);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(pending_responses_do_not_time_out)
{
	const struct http_opts opts = {
	    .header_ms = 10, .idle_ms = 10, .io_ms = 10};
	tally_msec end;
	struct fix f;
	struct peer p;

	fix_open(&f, &opts);
	peer_open(&p, &f);
	peer_send_str(&p, HOLD);
	until(&f, &f.n_held, 1);
	end = tally_clock_mono_ms() + 60;
	while (tally_clock_mono_ms() < end)
		fix_turn(&f);
	fix_release(&f);
	peer_expect(&p, 200, "held");
	peer_close(&p);
	fix_close(&f);
}
END_TEST

/* A large body streams at the handler's pace; while paused, only data that was
 * already read arrives. */
START_TEST(request_body_is_streamed)
{
	const size_t len = 1 << 20;
	uint8_t *body = tally_alloc(len);
	struct fix f;
	struct peer p;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	peer_send_str(&p, "PUT /take HTTP/1.1\r\nHost: x\r\n"
			  "Content-Length: 1048576\r\n\r\n");
	peer_send(&p, body, len);
	peer_expect(&p, 200, "1048576");
	ck_assert_uint_le(f.taken_paused, HTTP_PIPELINE_MAX);
	/* A chunked body, followed by an ordinary request. */
	peer_send_str(&p, "PUT /take HTTP/1.1\r\nHost: x\r\n"
			  "Transfer-Encoding: chunked\r\n\r\n"
			  "3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n" GET "\r\n");
	peer_expect(&p, 200, "5");
	peer_expect(&p, 200, "value");
	/* An oversized body is rejected before it is sent. */
	peer_send_str(&p, "PUT /take HTTP/1.1\r\nHost: x\r\n"
			  "Content-Length: 4194305\r\n\r\n");
	peer_expect(&p, 413, NULL);
	ck_assert_uint_eq(f.n_gone, 1);
	peer_close(&p);
	/* So is an oversized chunk after accepted ones. */
	peer_open(&p, &f);
	peer_send_str(&p, "PUT /take HTTP/1.1\r\nHost: x\r\n"
			  "Transfer-Encoding: chunked\r\n\r\n");
	for (int i = 0; i < 4; i++) {
		peer_send_str(&p, "100000\r\n");
		peer_send(&p, body, len);
		peer_send_str(&p, "\r\n");
	}
	peer_send_str(&p, "1\r\n");
	peer_expect(&p, 413, NULL);
	ck_assert_uint_eq(f.taken, FIX_TAKE_MAX);
	ck_assert_uint_eq(f.n_gone, 2);
	peer_close(&p);
	while (f.paused)
		fix_turn(&f);
	fix_close(&f);
	free(body);
}
END_TEST

#define BIG "GET /big?size=3000000 HTTP/1.1\r\nHost: x\r\n\r\n"

START_TEST(peer_that_does_not_read_is_cut_off)
{
	const struct http_opts opts = {.io_ms = 40};
	struct fix f;
	struct peer p;

	fix_open(&f, &opts);
	peer_open(&p, &f);
	ck_assert_int_gt(send(p.fd, BIG, strlen(BIG), MSG_NOSIGNAL), 0);
	do
		fix_turn(&f);
	while (http_server_stats(f.server)->conns);
	peer_expect_eof(&p);
	ck_assert_uint_lt(p.in.len, 3000000);
	ck_assert_uint_eq(http_server_stats(f.server)->timeouts, 1);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(peer_that_reads_slowly_gets_everything)
{
	/* The transfer takes longer than io_ms, but no single pause does. */
	const struct http_opts opts = {.io_ms = 1500};
	tally_msec start = tally_clock_mono_ms();
	struct fix f;
	struct peer p;

	fix_open(&f, &opts);
	peer_open(&p, &f);
	ck_assert_int_gt(send(p.fd, BIG, strlen(BIG), MSG_NOSIGNAL), 0);
	while (p.in.len < 3000000) {
		uint8_t *q = tally_buf_reserve(&p.in, 4000);
		ssize_t n = recv(p.fd, q, 4000, 0);

		ck_assert_int_ne(n, 0);
		if (n > 0)
			p.in.len += (size_t)n;
		do
			fix_turn(&f);
		while (tally_clock_mono_ms() - start <
		       (tally_msec)(p.in.len * 1600 / 3000000));
	}
	ck_assert_int_gt(tally_clock_mono_ms() - start, opts.io_ms);
	peer_expect(&p, 200, NULL);
	ck_assert_uint_eq(http_server_stats(f.server)->timeouts, 0);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

/* --- limits */

START_TEST(connections_over_the_limit_get_503)
{
	const struct http_opts opts = {.max_conns = 2};
	struct fix f;
	struct peer p[3];

	fix_open(&f, &opts);
	for (int i = 0; i < 3; i++) {
		peer_open(&p[i], &f);
		turns(&f, 3);
	}
	peer_send_str(&p[2], GET "\r\n");
	peer_expect(&p[2], 503, NULL);
	peer_expect_eof(&p[2]);
	peer_close(&p[2]);
	ck_assert_uint_eq(http_server_stats(f.server)->refused, 1);
	for (int i = 0; i < 2; i++) {
		peer_send_str(&p[i], GET "\r\n");
		peer_expect(&p[i], 200, "value");
	}
	peer_close(&p[0]);
	while (http_server_stats(f.server)->conns > 1)
		fix_turn(&f);
	peer_open(&p[0], &f);
	peer_send_str(&p[0], GET "\r\n");
	peer_expect(&p[0], 200, "value");
	peer_close(&p[0]);
	peer_close(&p[1]);
	fix_close(&f);
}
END_TEST

START_TEST(queued_responses_are_bounded)
{
	const struct http_opts opts = {.queued_max = 5000000};
	struct fix f;
	struct peer slow, p;

	fix_open(&f, &opts);
	peer_open(&slow, &f);
	peer_open(&p, &f);
	ck_assert_int_gt(send(slow.fd, BIG, strlen(BIG), MSG_NOSIGNAL), 0);
	while (http_server_stats(f.server)->requests == 0)
		fix_turn(&f);
	peer_send_str(&p, BIG);
	peer_expect(&p, 503, NULL);
	peer_send_str(&p, GET "\r\n");
	peer_expect(&p, 200, "value");
	peer_expect(&slow, 200, NULL);
	peer_send_str(&p, BIG);
	peer_expect(&p, 200, NULL);
	peer_close(&slow);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(unread_responses_pause_parsing)
{
	static const char big[] =
	    "GET /big?size=50000 HTTP/1.1\r\nHost: x\r\n\r\n";
	struct fix f;
	struct peer p;
	struct tally_buf all;
	uint64_t before;

	fix_open(&f, NULL);
	peer_open(&p, &f);
	tally_buf_init(&all, SIZE_MAX);
	for (int i = 0; i < 400; i++)
		tally_buf_str(&all, big);
	ck_assert_int_eq(
	    send(p.fd, all.p, all.len, MSG_NOSIGNAL), (int)all.len);
	tally_buf_fini(&all);
	do {
		before = http_server_stats(f.server)->requests;
		turns(&f, 20);
	} while (http_server_stats(f.server)->requests != before);
	ck_assert_uint_lt(before, 40);
	for (int i = 0; i < 400; i++)
		peer_expect(&p, 200, NULL);
	peer_close(&p);
	fix_close(&f);
}
END_TEST

START_TEST(loop_spins_and_then_sleeps)
{
	const struct http_opts opts = {.spin_us = 20000};
	struct fix f;
	struct peer p;
	tally_msec end = tally_clock_mono_ms() + FIX_DEADLINE_MS;

	fix_open(&f, &opts);
	peer_open(&p, &f);
	turns(&f, 3);
	ck_assert_int_ne(uv_backend_timeout(&f.loop), 0);
	peer_send_str(&p, GET "\r\n");
	ck_assert_int_eq(uv_backend_timeout(&f.loop), 0);
	peer_expect(&p, 200, "value");
	while (uv_backend_timeout(&f.loop) == 0) {
		fix_turn(&f);
		ck_assert_msg(tally_clock_mono_ms() < end, "never sleeps");
	}
	peer_close(&p);
	fix_close(&f);
}
END_TEST

/* --- drain */

START_TEST(drain_handles_each_state)
{
	struct fix f;
	struct peer idle, half, due, held, feed, late;
	struct response a;

	fix_open(&f, NULL);
	peer_open(&idle, &f);
	peer_send_str(&idle, GET "\r\n");
	peer_expect(&idle, 200, "value");
	peer_open(&half, &f);
	peer_send_str(&half, PUT "Content-Length: 6\r\n\r\nabc");
	peer_open(&held, &f);
	peer_send_str(&held, HOLD HOLD);
	until(&f, &f.n_held, 1);
	peer_open(&feed, &f);
	peer_send_str(&feed, FEED);
	until(&f, &f.n_held, 2);
	http_stream_send(f.held[1], tally_bytes_str("line\n"));
	peer_open(&due, &f);
	peer_send_str(&due, PUT "\r\n");
	fix_drain(&f, 60000);
	ck_assert(http_server_draining(f.server));
	peer_expect_eof(&idle);
	peer_expect(&feed, 200, "line\n"); /* with the last chunk */
	ck_assert_uint_eq(f.n_gone, 1);
	ck_assert_uint_eq(f.n_held, 1);
	peer_expect_eof(&feed);
	peer_expect(&due, 200, "0 0");
	peer_expect_eof(&due);
	peer_send_str(&half, "def");
	ck_assert(cluster_reply(&half, false, &a));
	ck_assert_str_eq(response_header(&a, "Connection"), "close");
	response_fini(&a);
	peer_expect_eof(&half);
	late.fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	ck_assert_int_ne(access(f.path, F_OK), 0);
	(void)close(late.fd);
	ck_assert_uint_eq(f.n_drained, 0);
	fix_release(&f);
	peer_expect(&held, 200, "held");
	peer_expect_eof(&held); /* the pipelined request is dropped */
	peer_close(&idle);
	peer_close(&half);
	peer_close(&due);
	peer_close(&held);
	peer_close(&feed);
	until(&f, &f.n_drained, 1);
	fix_close(&f);
}
END_TEST

START_TEST(drain_timeout_closes_connections)
{
	struct fix f;
	struct peer held, half;
	uint64_t began;

	fix_open(&f, NULL);
	peer_open(&held, &f);
	peer_send_str(&held, HOLD);
	until(&f, &f.n_held, 1);
	peer_open(&half, &f);
	peer_send_str(&half, "GET /");
	began = uv_now(&f.loop);
	fix_drain(&f, 50);
	until(&f, &f.n_gone, 1);
	ck_assert_uint_ge(uv_now(&f.loop) - began, 50);
	until(&f, &f.n_drained, 1);
	ck_assert_uint_eq(f.n_gone, 1);
	peer_expect_eof(&held);
	peer_expect_eof(&half);
	ck_assert_uint_eq(held.in.len, 0);
	peer_close(&held);
	peer_close(&half);
	fix_close(&f);
}
END_TEST

/* --- the socket file */

START_TEST(socket_file_is_taken_over_only_if_stale)
{
	struct fix f;
	struct tally_errmsg msg;
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	char path[120], longest[300];
	struct stat st;
	int fd;

	fix_open(&f, NULL);
	ck_assert_int_eq(stat(f.path, &st), 0);
	ck_assert_uint_eq(st.st_mode & 07777, 0600);
	/* live */
	ck_assert_int_eq(
	    http_server_listen_unix(f.server, f.path, 0660, (gid_t)-1, &msg),
	    TALLY_EEXIST);
	ck_assert_ptr_nonnull(strstr(msg.text, f.path));
	/* stale */
	(void)snprintf(path, sizeof(path), "%s/stale", f.dir);
	fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	memcpy(addr.sun_path, path, strlen(path) + 1);
	ck_assert_int_eq(bind(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
	(void)close(fd);
	ck_assert_int_eq(
	    http_server_listen_unix(f.server, path, 0660, getgid(), &msg), 0);
	ck_assert_int_eq(stat(path, &st), 0);
	ck_assert_uint_eq(st.st_mode & 07777, 0660);
	/* not a socket */
	(void)snprintf(path, sizeof(path), "%s/file", f.dir);
	fd = open(path, O_CREAT | O_WRONLY | O_CLOEXEC, 0600);
	(void)close(fd);
	ck_assert_int_eq(
	    http_server_listen_unix(f.server, path, 0660, (gid_t)-1, &msg),
	    TALLY_EEXIST);
	ck_assert_int_eq(stat(path, &st), 0);
	/* Overlong paths and missing directories. */
	memset(longest, 'a', sizeof(longest) - 1);
	longest[sizeof(longest) - 1] = '\0';
	ck_assert_int_eq(
	    http_server_listen_unix(f.server, longest, 0660, (gid_t)-1, &msg),
	    TALLY_ENAMETOOLONG);
	(void)snprintf(path, sizeof(path), "%s/no/such", f.dir);
	ck_assert_int_eq(
	    http_server_listen_unix(f.server, path, 0660, (gid_t)-1, &msg),
	    TALLY_ENOTFOUND);
	fix_close(&f);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {streams_apply_backpressure,
	    stream_that_is_not_read_waits, broken_stream_is_seen_as_broken,
	    wrong_length_breaks_the_connection, disconnect_is_reported_once,
	    rejected_client_may_disconnect,
	    response_after_disconnect_is_dropped, slow_peers_are_cut_off,
	    trickled_input_times_out, idle_connections_time_out,
	    pending_input_defers_idle_timeout, empty_lines_do_not_defer_timeout,
	    pending_responses_do_not_time_out, request_body_is_streamed,
	    peer_that_does_not_read_is_cut_off,
	    peer_that_reads_slowly_gets_everything,
	    queued_responses_are_bounded, connections_over_the_limit_get_503,
	    unread_responses_pause_parsing, loop_spins_and_then_sleeps,
	    drain_handles_each_state, drain_timeout_closes_connections,
	    socket_file_is_taken_over_only_if_stale};

	return RUN_TESTS("http_life", tests);
}
