// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "client/settings.h"
#include "lib/run.h"

#include <fcntl.h>
#include <pwd.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"
#include "lib/fail.h"
#include "lib/client_fix.h"
#include "lib/test_clock.h"

/* --- requests */

enum { BIG = 3 << 20 };

static int do_big(void)
{
	char *p = tally_alloc(BIG);
	int err;

	memset(p, 'b', BIG);
	err = tally_do(client,
	    &(struct tally_request){
		.method = "POST", .target = "/w", .body = tally_bytes(p, BIG)},
	    &ans);
	free(p);
	return err;
}

static void on_big(struct fake *f)
{
	const char *body;

	ck_assert_int_eq(do_big(), 0);
	body = strstr(fake_request(f, 0), "\r\n\r\n") + 4;
	ck_assert_uint_eq(strspn(body, "b"), BIG);
}

START_TEST(big_body_is_sent_whole)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY}, {FAKE_END, NULL}},
	    on_big);
}
END_TEST

static void on_refused_big(struct fake *f)
{
	ck_assert_int_eq(do_big(), TALLY_ETOOBIG);
	ck_assert_int_eq(fix_read(0), 0);
	(void)f;
}

START_TEST(big_body_may_be_refused_early)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_PEEK, NULL}, {FAKE_RESPOND, "413 "},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
		{FAKE_SEND, OK_EMPTY}, {FAKE_END, NULL}},
	    on_refused_big);
}
END_TEST

START_TEST(request_has_the_given_headers)
{
	const struct fake_step steps[] = {{FAKE_LISTEN, NULL},
	    {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
	    {FAKE_SEND, FAKE_OK "Content-Length: 0\r\n"
				"X-Tally-Revision: 41\r\n\r\n"},
	    {FAKE_READ, NULL}, {FAKE_RESPOND, "206 ab"}, {FAKE_READ, NULL},
	    {FAKE_SEND, OK_EMPTY}, {FAKE_END, NULL}};
	char key_file[160], head[512];
	const struct passwd *user;
	struct fake *f;
	int fd;

	fix_mkdir();
	(void)snprintf(key_file, sizeof(key_file), "%s/key", fix_dir);
	fd = open(key_file, O_WRONLY | O_CREAT, 0600);
	ck_assert_int_eq(write(fd, "tally_abc\n", 10), 10);
	ck_assert_int_eq(close(fd), 0);
	fix_open((struct tally_opts){.tenant = "shop", .key_file = key_file});
	f = fake_start(fix_path, steps);
	ck_assert_int_eq(tally_do(client,
			     &(struct tally_request){.method = "POST",
				 .target = "/w?a=1",
				 .type = "text/plain",
				 .if_match = "\"4\"",
				 .body = tally_bytes("\0\xff", 2)},
			     &ans),
	    0);
	user = getpwuid(geteuid());
	(void)snprintf(head, sizeof(head),
	    "POST /w?a=1 HTTP/1.1\r\nHost: tally\r\n"
	    "X-Tally-Tenant: shop\r\nContent-Type: text/plain\r\n"
	    "If-Match: \"4\"\r\nAuthorization: Bearer tally_abc\r\n"
	    "X-Tally-User: %u:%s\r\nContent-Length: 2\r\n\r\n",
	    (unsigned)geteuid(), user ? user->pw_name : "");
	ck_assert_str_eq(fake_request(f, 0), head);
	ck_assert_int_eq(tally_do(client,
			     &(struct tally_request){.method = "GET",
				 .target = "/r?a=1",
				 .is_read = true,
				 .raw = true,
				 .if_none_match = "\"5\"",
				 .range = "bytes=0-1"},
			     &ans),
	    0);
	ck_assert_str_eq(fake_request(f, 1),
	    "GET /r?a=1&consistency=local&min_revision=41 HTTP/1.1\r\n"
	    "Host: tally\r\nX-Tally-Tenant: shop\r\n"
	    "Accept: application/octet-stream\r\nIf-None-Match: \"5\"\r\n"
	    "Range: bytes=0-1\r\nAuthorization: Bearer tally_abc\r\n" FAKE_ID
	    "\r\n");
	tally_observe_revision(client, 40);
	tally_observe_revision(client, 50);
	ck_assert_int_eq(fix_read(0), 0);
	ck_assert_ptr_nonnull(strstr(fake_request(f, 2),
	    "GET /x?consistency=local&min_revision=50 HTTP"));
	fake_finish(f);
	fix_close();
}
END_TEST

START_TEST(linearizable_reads_name_no_revision)
{
	const struct fake_step steps[] = {{FAKE_LISTEN, NULL},
	    {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
	    {FAKE_END, NULL}};
	struct fake *f;

	fix_open((struct tally_opts){.linearizable = true});
	tally_observe_revision(client, 9);
	f = fake_start(fix_path, steps);
	ck_assert_int_eq(fix_read(0), 0);
	ck_assert_str_eq(
	    fake_request(f, 0), "GET /x HTTP/1.1\r\nHost: tally\r\n\r\n");
	fake_finish(f);
	fix_close();
}
END_TEST

START_TEST(request_that_could_break_out_is_refused)
{
	static const struct tally_request bad[] = {
	    {.method = "GET", .target = "x"},
	    {.method = "GET", .target = "/x HTTP/1.1"},
	    {.method = "GET", .target = "/x\r\nHost: y"},
	    {.method = "GET /y", .target = "/x"},
	    {.method = "", .target = "/x"},
	    {.method = "HEAD", .target = "/x"},
	    {.method = "GET", .target = "/x", .idempotency = "a\nb"},
	    {.method = "GET", .target = "/x", .if_match = "a\rb"},
	    {.method = "GET", .target = "/x", .range = "a\x7f"},
	};

	fix_open((struct tally_opts){.deadline_ms = 1});
	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
		ck_assert_int_eq(tally_do(client, &bad[i], &ans), TALLY_EINVAL);
	fix_close();
}
END_TEST

START_TEST(target_is_encoded)
{
	struct tally_buf b;

	tally_buf_init(&b, 1024);
	tally_buf_str(&b, "/get");
	tally_target_add(&b, "key", tally_bytes("a/b c&\0\xff", 8));
	tally_target_add(&b, "ttl", tally_bytes_str("1"));
	tally_buf_u8(&b, 0);
	ck_assert_str_eq((char *)b.p, "/get?key=a/b%20c%26%00%FF&ttl=1");
	tally_buf_fini(&b);
}
END_TEST

/* --- streams */

struct parts {
	char text[256];
	size_t len;
	int n;
	int stop_at;
};

static int on_part(struct tally_bytes part, void *arg)
{
	struct parts *p = arg;

	ck_assert_uint_lt(p->len + part.len, sizeof(p->text));
	memcpy(p->text + p->len, part.p, part.len);
	p->len += part.len;
	return ++p->n == p->stop_at ? TALLY_EXDEV : 0;
}

static int do_stream(struct parts *p, unsigned deadline_ms)
{
	return tally_stream(client,
	    &(struct tally_request){.method = "GET",
		.target = "/s",
		.is_read = true,
		.deadline_ms = deadline_ms},
	    on_part, p, &ans);
}

#define CHUNKED FAKE_OK "Transfer-Encoding: chunked\r\n\r\n"

static void on_stream(struct fake *f)
{
	struct parts p = {0}, stopped = {.stop_at = 1}, cut = {0}, quiet = {0};

	ck_assert_int_eq(do_stream(&p, 0), 0);
	ck_assert_str_eq(p.text, "one two ");
	ck_assert_uint_eq(ans.body.len, 0);
	ck_assert_int_eq(do_stream(&p, 0), TALLY_ERANGE);
	ck_assert_uint_eq(p.len, 8);
	ck_assert_uint_eq(ans.body.len, 23);
	ck_assert_int_eq(do_stream(&stopped, 0), TALLY_EXDEV);
	ck_assert_int_eq(do_stream(&cut, 0), TALLY_ECONN);
	ck_assert_str_eq(cut.text, "one ");
	ck_assert_int_eq(do_stream(&quiet, 2000), TALLY_ECONN);
	ck_assert_str_eq(quiet.text, "one ");
	(void)f;
}

START_TEST(stream_gives_parts_once)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, CHUNKED "4\r\none \r\n"},
		{FAKE_SEND, "4\r\ntwo \r\n0\r\n\r\n"}, {FAKE_READ, NULL},
		{FAKE_RESPOND, "416 {\"code\":\"TALLY_ERANGE\"}"},
		{FAKE_READ, NULL}, {FAKE_SEND, CHUNKED "4\r\none \r\n"},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
		{FAKE_SEND, CHUNKED "4\r\none \r\n"}, {FAKE_CLOSE, NULL},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
		{FAKE_SEND, CHUNKED "4\r\none \r\n"}, {FAKE_WAIT_CLOSE, NULL},
		{FAKE_END, NULL}},
	    on_stream);
}
END_TEST

/* --- typed calls */

static void on_typed(struct fake *f)
{
	struct tally_bytes key = tally_bytes_str("a/b");
	struct tally_bytes odd = tally_bytes("\xff", 1);
	struct tally_errmsg msg;
	struct tally_buf out;
	uint64_t rev = 0;
	int64_t n = 0;

	tally_buf_init(&out, 100);
	ck_assert_int_eq(tally_set(client, key, odd, 60, &rev, &msg), 0);
	ck_assert_uint_eq(rev, 41);
	ck_assert_ptr_nonnull(strstr(
	    fake_request(f, 0), "POST /db/api/v1/set?key=a/b&ttl=60 HTTP"));
	ck_assert_int_eq(tally_get(client, key, &out, &rev, &msg), 0);
	ck_assert_uint_eq(rev, 40);
	ck_assert(tally_bytes_eq(tally_buf_bytes(&out), odd));
	ck_assert_int_eq(tally_cas(client, key, 40, odd, &rev, &msg), 0);
	ck_assert_str_eq(strstr(fake_request(f, 2), "\r\n\r\n"),
	    "\r\n\r\n{\"key\":\"a/b\",\"revision\":40,"
	    "\"new_value_base64\":\"/w==\"}");
	ck_assert_int_eq(tally_cad(client, odd, 7, &msg), 0);
	ck_assert_str_eq(strstr(fake_request(f, 3), "\r\n\r\n"),
	    "\r\n\r\n{\"key_base64\":\"/w==\",\"revision\":7}");
	ck_assert_int_eq(tally_bump(client, key, -3, &n, &msg), 0);
	ck_assert_int_eq(n, 39);
	ck_assert_str_eq(strstr(fake_request(f, 4), "\r\n\r\n"),
	    "\r\n\r\n{\"key\":\"a/b\",\"value\":\"-3\"}");
	ck_assert_int_eq(tally_bump(client, key, 1, &n, &msg), TALLY_EUNKNOWN);
	ck_assert_int_eq(tally_delete(client, key, &rev, &msg), TALLY_EISDIR);
	ck_assert_str_eq(msg.text, "it has entries");
	ck_assert_int_eq(
	    tally_setnx(client, key, odd, 0, &rev, &msg), TALLY_EEXIST);
	ck_assert_ptr_nonnull(
	    strstr(fake_request(f, 7), "POST /db/api/v1/setnx?key=a/b HTTP"));
	tally_buf_fini(&out);
}

START_TEST(typed_calls_take_any_bytes)
{
	static const char ok[] =
	    FAKE_OK "X-Tally-Revision: 41\r\n"
		    "ETag: \"40\"\r\nContent-Length: 1\r\n\r\n\xff";

	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, ok}, {FAKE_READ, NULL},
		{FAKE_SEND, ok}, {FAKE_READ, NULL}, {FAKE_SEND, ok},
		{FAKE_READ, NULL}, {FAKE_SEND, ok}, {FAKE_READ, NULL},
		{FAKE_RESPOND, "200 {\"data\":\"39\"}"}, {FAKE_READ, NULL},
		{FAKE_SEND, ok}, {FAKE_READ, NULL},
		{FAKE_RESPOND,
		    "409 {\"error\":\"it has entries\",\"code\":\"TALLY_EISDIR\"}"},
		{FAKE_READ, NULL},
		{FAKE_RESPOND, "409 {\"code\":\"TALLY_EEXIST\"}"},
		{FAKE_END, NULL}},
	    on_typed);
}
END_TEST

/* --- opening */

START_TEST(open_refuses_what_it_cannot_do)
{
	struct tally_errmsg msg;
	struct tally *t;
	char long_path[200];

	memset(long_path, 'p', sizeof(long_path));
	long_path[sizeof(long_path) - 1] = 0;
	ck_assert_int_eq(
	    tally_open(&(struct tally_opts){.source = "https://h:1",
			   .ca_file = "/dev/null"},
		&t, &msg),
	    TALLY_EINVAL);
	ck_assert_ptr_nonnull(strstr(msg.text, "/dev/null"));
	ck_assert_int_eq(
	    tally_open(&(struct tally_opts){.source = long_path}, &t, &msg),
	    TALLY_ENAMETOOLONG);
	ck_assert_int_eq(
	    tally_open(&(struct tally_opts){.tenant = "a/b"}, &t, &msg),
	    TALLY_EINVAL);
	ck_assert_int_eq(
	    tally_open(&(struct tally_opts){.key_file = "/dev/null"}, &t, &msg),
	    TALLY_EINVAL);
	ck_assert_int_eq(
	    tally_open(&(struct tally_opts){.key_file = "/dev/zero"}, &t, &msg),
	    TALLY_ETOOBIG);
	ck_assert_int_eq(
	    tally_open(&(struct tally_opts){.key_file = "/no/such"}, &t, &msg),
	    TALLY_ENOTFOUND);
	tally_close(NULL);
}
END_TEST

START_TEST(open_finds_the_socket_of_the_environment)
{
	struct tally_opts opts = {.deadline_ms = 1};
	struct tally_settings settings;
	char source[160];

	fix_open(opts);
	(void)snprintf(source, sizeof(source), "unix:%s", fix_path);
	ck_assert_int_eq(setenv("TALLY_SOCKET", source, 1), 0);
	tally_close(client);
	ck_assert_int_eq(unsetenv("TALLY_URL"), 0);
	ck_assert_int_eq(tally_settings_init(&settings, &opts, 0, NULL), 0);
	opts.source = settings.source;
	ck_assert_int_eq(tally_open(&opts, &client, NULL), 0);
	tally_settings_fini(&settings);
	ck_assert_int_eq(fix_read(0), TALLY_ECONN);
	ck_assert_ptr_nonnull(strstr(ans.error.text, fix_path));
	ck_assert_int_eq(unsetenv("TALLY_SOCKET"), 0);
	fix_close();
}
END_TEST

START_TEST(allocation_failure_is_reported)
{
	const struct fake_step steps[] = {
	    {FAKE_LISTEN, NULL}, {FAKE_END, NULL}};
	struct fake *f;

	fix_open((struct tally_opts){0});
	f = fake_start(fix_path, steps);
	(void)fail_nth(FAIL_ALLOC, 1, 0);
	ck_assert_int_ne(fix_write(1000, NULL), 0);
	(void)fail_nth(0, 0, 0);
	fake_finish(f);
	fix_close();
}
END_TEST

/* --- threads */

enum { THREADS = 4, ROUNDS = 3 };

static void *threads_main(void *arg)
{
	struct tally_response a = {0};
	long bad = 0;

	for (int i = 0; i < ROUNDS; i++)
		bad +=
		    tally_do(client,
			&(struct tally_request){
			    .method = "GET", .target = "/x", .is_read = true},
			&a) != 0;
	tally_response_fini(&a);
	*(long *)arg = bad;
	return NULL;
}

/* The server handles one request per connection, one connection at a time, so
 * threads use the pool concurrently. */
START_TEST(threads_share_one_client)
{
	struct fake_step steps[2 + THREADS * ROUNDS * 4] = {
	    {FAKE_LISTEN, NULL}};
	pthread_t threads[THREADS];
	long bad[THREADS];
	struct fake *f;
	size_t n = 1;

	for (int i = 0; i < THREADS * ROUNDS; i++) {
		steps[n++] = (struct fake_step){FAKE_ACCEPT, NULL};
		steps[n++] = (struct fake_step){FAKE_READ, NULL};
		steps[n++] = (struct fake_step){FAKE_SEND, OK_EMPTY};
		steps[n++] = (struct fake_step){FAKE_CLOSE, NULL};
	}
	fix_open((struct tally_opts){0});
	f = fake_start(fix_path, steps);
	for (int i = 0; i < THREADS; i++)
		ck_assert_int_eq(
		    pthread_create(&threads[i], NULL, threads_main, &bad[i]),
		    0);
	for (int i = 0; i < THREADS; i++) {
		ck_assert_int_eq(pthread_join(threads[i], NULL), 0);
		ck_assert_int_eq(bad[i], 0);
	}
	fake_finish(f);
	fix_close();
}
END_TEST

int main(void)
{
	const TTest *tests[] = {big_body_is_sent_whole,
	    big_body_may_be_refused_early, request_has_the_given_headers,
	    linearizable_reads_name_no_revision,
	    request_that_could_break_out_is_refused, target_is_encoded,
	    stream_gives_parts_once, typed_calls_take_any_bytes,
	    open_refuses_what_it_cannot_do,
	    open_finds_the_socket_of_the_environment,
	    allocation_failure_is_reported, threads_share_one_client};

	return RUN_TESTS_WITHIN("client calls", test_clock_start, NULL, tests);
}
