// SPDX-License-Identifier: Apache-2.0
// A client with several sources: which one a call goes to, and when to the
// next.
#include <config.h>

#include "lib/run.h"

#include <dlfcn.h>
#include <netdb.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/clock.h"
#include "client/client_priv.h"
#include "lib/client_fix.h"
#include "lib/test_clock.h"

enum { SOON_MS = 4000, HUNG_MS = 600, HUNG_MAX_MS = 8000 };

#define LATER(code) "503 {\"code\":\"" code "\"}"
#define SEEN(text)                                                             \
	FAKE_OK "X-Tally-Revision: " text "\r\nContent-Length: 0\r\n\r\n"

static char first_path[100];
static char second_path[100];

static void sources_open(struct tally_opts opts)
{
	struct tally_errmsg msg;
	char list[256];

	fix_mkdir();
	(void)snprintf(first_path, sizeof(first_path), "%s/first", fix_dir);
	(void)snprintf(second_path, sizeof(second_path), "%s/second", fix_dir);
	(void)snprintf(
	    list, sizeof(list), "%s,unix:%s", first_path, second_path);
	opts.source = list;
	ck_assert_int_eq(tally_open(&opts, &client, &msg), 0);
}

static bool sources_at_second(void)
{
	return strncmp(tally_source(client), "unix:", 5) == 0;
}

/* Listen on path without ever responding. */
static int sources_listen_mute(const char *path)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

	ck_assert_uint_lt(strlen(path), sizeof(addr.sun_path));
	memcpy(addr.sun_path, path, strlen(path));
	ck_assert_int_eq(bind(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
	ck_assert_int_eq(listen(fd, 16), 0);
	return fd;
}

START_TEST(unreachable_source_is_skipped)
{
	tally_msec began = tally_clock_mono_ms();
	struct fake *f;

	sources_open((struct tally_opts){0});
	ck_assert(!sources_at_second());
	f = fake_start(second_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 a"}, {FAKE_READ, NULL},
		{FAKE_RESPOND, "200 b"}, {FAKE_END, NULL}});
	ck_assert_int_eq(fix_write(0, NULL), 0);
	fix_body("a");
	ck_assert(sources_at_second());
	ck_assert_ptr_eq(ans.source, tally_source(client));
	ck_assert_int_lt(tally_clock_mono_ms() - began, SOON_MS);
	/* The client does not fail back. */
	ck_assert_int_eq(fix_write(0, NULL), 0);
	fix_body("b");
	fake_finish(f);
	fix_close();
}
END_TEST

START_TEST(reads_stay_monotonic_after_failover)
{
	struct fake *f, *g;

	sources_open((struct tally_opts){0});
	f = fake_start(first_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, SEEN("41")}, {FAKE_GATE, NULL},
		{FAKE_UNLISTEN, NULL}, {FAKE_CLOSE, NULL}, {FAKE_END, NULL}});
	g = fake_start(second_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 x"}, {FAKE_END, NULL}});
	ck_assert_int_eq(fix_write(0, NULL), 0);
	fake_open_gate(f);
	fake_finish(f);
	ck_assert_int_eq(fix_read(0), 0);
	fix_body("x");
	ck_assert_ptr_nonnull(strstr(fake_request(g, 0), "min_revision=41"));
	fake_finish(g);
	fix_close();
}
END_TEST

START_TEST(unavailable_node_causes_failover)
{
	static const char *const codes[] = {LATER("TALLY_ENOQUORUM"),
	    LATER("TALLY_EAGAIN"), LATER("TALLY_EBUSY")};
	struct fake *f, *g;

	for (size_t i = 0; i < sizeof(codes) / sizeof(codes[0]); i++) {
		sources_open((struct tally_opts){0});
		f = fake_start(first_path,
		    (const struct fake_step[]){{FAKE_LISTEN, NULL},
			{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
			{FAKE_RESPOND, codes[i]}, {FAKE_END, NULL}});
		g = fake_start(second_path,
		    (const struct fake_step[]){{FAKE_LISTEN, NULL},
			{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
			{FAKE_RESPOND, "200 x"}, {FAKE_END, NULL}});
		ck_assert_int_eq(fix_write(0, NULL), 0);
		ck_assert(sources_at_second());
		fake_finish(f);
		fake_finish(g);
		fix_close();
	}
}
END_TEST

START_TEST(a_refusing_node_keeps_its_connection)
{
	const struct fake_step steps[] = {{FAKE_LISTEN, NULL},
	    {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_RESPOND, BUSY},
	    {FAKE_SERVE, "200 x"}, {FAKE_END, NULL}};
	struct fake *f;

	sources_open((struct tally_opts){0});
	f = fake_start(first_path, steps);
	ck_assert_int_eq(fix_write(0, NULL), 0);
	fix_close();
	fake_finish(f);
}
END_TEST

START_TEST(a_foreign_response_is_a_failed_connection)
{
	static const struct {
		const char *response, *message;
	} rows[] = {
	    {"SSH-2.0-OpenSSH_9.2\r\n", "is not HTTP"},
	    {"HTTP/1.0 200 OK\r\n\r\nno length", "200 from another server"},
	    {"HTTP/1.1 304 Same\r\nETag: 9\r\n\r\n", "status 304"},
	    {"HTTP/1.1 404 No\r\nServer: web\x9b\r\nContent-Length: 26\r\n\r\n"
	     "{\"code\":\"TALLY_ENOTFOUND\"}",
		"404 from web, not from tallyd"},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		const struct fake_step steps[] = {{FAKE_LISTEN, NULL},
		    {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
		    {FAKE_SEND, rows[i].response}, {FAKE_WAIT_CLOSE, NULL},
		    {FAKE_END, NULL}};
		struct fake *f;

		sources_open((struct tally_opts){0});
		f = fake_start(first_path, steps);
		/* A proxy may have forwarded it. */
		ck_assert_int_eq(fix_write(0, NULL), TALLY_EUNKNOWN);
		ck_assert_msg(strstr(ans.error.text, rows[i].message), "%s",
		    ans.error.text);
		ck_assert_int_eq(ans.status, 0);
		ck_assert_uint_eq(ans.etag, 0);
		ck_assert(sources_at_second());
		fake_finish(f);
		fix_close();
	}
}
END_TEST

static void hung(bool is_read, const char *idempotency, int want)
{
	tally_msec began = tally_clock_mono_ms(), took;
	struct fake *g;
	int mute, err;

	sources_open((struct tally_opts){0});
	mute = sources_listen_mute(first_path);
	g = fake_start(second_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 x"}, {FAKE_END, NULL}});
	err = is_read ? fix_read(0) : fix_write(0, idempotency);
	took = tally_clock_mono_ms() - began;
	ck_assert_int_eq(err, want);
	ck_assert_int_ge(took, HUNG_MS);
	ck_assert_int_lt(took, HUNG_MAX_MS);
	if (want) /* The next request uses the healthy node. */
		ck_assert_int_eq(fix_read(0), 0);
	fake_finish(g);
	ck_assert_int_eq(close(mute), 0);
	fix_close();
}

START_TEST(a_read_is_retried_when_a_node_hangs)
{
	hung(true, NULL, 0);
}
END_TEST

START_TEST(a_write_with_a_key_is_retried_when_a_node_hangs)
{
	hung(false, "k1", 0);
}
END_TEST

START_TEST(a_write_without_is_unknown_when_a_node_hangs)
{
	hung(false, NULL, TALLY_EUNKNOWN);
}
END_TEST

/* The response takes longer than the health probe timeout. */
START_TEST(a_slow_node_that_is_alive_is_waited_for)
{
	struct fake *f;

	sources_open((struct tally_opts){0});
	client->health_ms = SOON_MS; /* the peer may be slow, too */
	f = fake_start(first_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_ASIDE, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 "}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 "}, {FAKE_BACK, NULL},
		{FAKE_RESPOND, "200 slow"}, {FAKE_END, NULL}});
	ck_assert_int_eq(fix_write(0, NULL), 0);
	fix_body("slow");
	ck_assert_ptr_nonnull(strstr(fake_request(f, 1), "GET /healthz "));
	ck_assert(!sources_at_second());
	fake_finish(f);
	fix_close();
}
END_TEST

START_TEST(a_hung_node_is_left_by_a_call_that_had_no_time)
{
	struct fake *g;
	int mute;

	sources_open((struct tally_opts){0});
	mute = sources_listen_mute(first_path);
	g = fake_start(second_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 x"}, {FAKE_END, NULL}});
	ck_assert_int_eq(fix_read(300), TALLY_ECONN);
	ck_assert(sources_at_second());
	ck_assert_int_eq(fix_read(0), 0);
	fake_finish(g);
	ck_assert_int_eq(close(mute), 0);
	fix_close();
}
END_TEST

START_TEST(failure_is_reported_after_trying_all_sources)
{
	sources_open((struct tally_opts){.connect_ms = 1});
	ck_assert_int_eq(fix_read(0), TALLY_ECONN);
	ck_assert_ptr_nonnull(strstr(ans.error.text, "cannot connect to"));
	fix_close();
}
END_TEST

/* Skipping dead sources does not count against connect_ms. */
START_TEST(all_are_tried_however_short_the_time_to_reach_one)
{
	struct fake *g;
	int mute;

	sources_open((struct tally_opts){.connect_ms = 1});
	mute = sources_listen_mute(first_path);
	g = fake_start(second_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 x"}, {FAKE_END, NULL}});
	ck_assert_int_eq(fix_read(0), 0);
	fake_finish(g);
	ck_assert_int_eq(close(mute), 0);
	fix_close();
}
END_TEST

START_TEST(an_unknown_outcome_is_retried_with_a_key)
{
	struct fake *f;

	fix_open((struct tally_opts){0});
	f = fake_start(fix_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL},
		{FAKE_RESPOND, "504 {\"code\":\"TALLY_EUNKNOWN\"}"},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 x"}, {FAKE_READ, NULL},
		{FAKE_RESPOND, "504 {\"code\":\"TALLY_EUNKNOWN\"}"},
		{FAKE_END, NULL}});
	ck_assert_int_eq(fix_write(0, "k"), 0);
	ck_assert_int_eq(fix_write(0, NULL), TALLY_EUNKNOWN);
	for (unsigned i = 0; i < 2; i++)
		ck_assert_ptr_nonnull(
		    strstr(fake_request(f, i), "Idempotency-Key: k\r\n"));
	fake_finish(f);
	fix_close();
}
END_TEST

/* A later refusal does not resolve an earlier unknown outcome. */
START_TEST(an_unknown_outcome_stays_one)
{
	struct fake *f;

	fix_open((struct tally_opts){0});
	f = fake_start(fix_path,
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL},
		{FAKE_RESPOND, "504 {\"code\":\"TALLY_EUNKNOWN\"}"},
		{FAKE_SERVE, LATER("TALLY_ENOQUORUM")}, {FAKE_END, NULL}});
	ck_assert_int_eq(fix_write(1000, "k"), TALLY_EUNKNOWN);
	tally_close(client);
	client = NULL;
	fake_finish(f);
	fix_close();
}
END_TEST

/* --- TCP */

static struct fake *tcp_start(const struct fake_step *steps)
{
	struct fake *f = fake_start(NULL, steps);
	struct tally_errmsg msg;
	char source[64];

	(void)snprintf(
	    source, sizeof(source), "http://127.0.0.1:%u", fake_port(f));
	ck_assert_int_eq(
	    tally_open(&(struct tally_opts){.source = source}, &client, &msg),
	    0);
	return f;
}

static void tcp_finish(struct fake *f)
{
	tally_close(client);
	client = NULL;
	fake_finish(f);
	tally_response_fini(&ans);
}

START_TEST(tcp_connection_is_reused)
{
	struct fake *f =
	    tcp_start((const struct fake_step[]){{FAKE_LISTEN, NULL},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_RESPOND, "200 a"},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 b"}, {FAKE_END, NULL}});

	ck_assert_int_eq(fix_write(0, NULL), 0);
	ck_assert_int_eq(fix_read(0), 0);
	fix_body("b");
	tcp_finish(f);
}
END_TEST

/* On TCP a send to a peer that has closed succeeds. */
START_TEST(tcp_connection_that_was_closed_meanwhile_is_not_used)
{
	struct fake *f = tcp_start((const struct fake_step[]){
	    {FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
	    {FAKE_RESPOND, "200 a"}, {FAKE_CLOSE, NULL}, {FAKE_ACCEPT, NULL},
	    {FAKE_READ, NULL}, {FAKE_RESPOND, "200 b"}, {FAKE_END, NULL}});

	ck_assert_int_eq(fix_write(0, NULL), 0);
	fake_wait(f, 5);
	ck_assert_int_eq(fix_write(0, NULL), 0);
	fix_body("b");
	tcp_finish(f);
}
END_TEST

/* A rebooted host also resets, possibly after applying the write. */
START_TEST(tcp_reset_says_nothing_about_a_write)
{
	struct fake *f = tcp_start(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_PEEK, NULL}, {FAKE_CLOSE, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_PEEK, NULL}, {FAKE_CLOSE, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 x"}, {FAKE_END, NULL}});

	ck_assert_int_eq(fix_write(0, NULL), TALLY_EUNKNOWN);
	ck_assert_int_eq(fix_write(0, "k"), 0);
	tcp_finish(f);
}
END_TEST

/* --- lists */

/* --- names */

static int name_gate[2]; /* closed to complete the lookup */
static _Atomic unsigned name_lookups;

/* Interpose on libc to simulate a slow name server. */
int getaddrinfo(const char *host, const char *port,
    const struct addrinfo *hints, struct addrinfo **out)
{
	union {
		void *symbol;
		int (*call)(const char *, const char *, const struct addrinfo *,
		    struct addrinfo **);
	} next = {dlsym(RTLD_NEXT, "getaddrinfo")};
	char c;

	if (strcmp(host, "slow.test") != 0)
		return next.call(host, port, hints, out);
	if (hints->ai_flags & AI_NUMERICHOST)
		return EAI_NONAME;
	atomic_fetch_add(&name_lookups, 1);
	ck_assert_int_eq(read(name_gate[0], &c, 1), 0);
	return next.call("127.0.0.1", port, hints, out);
}

static bool on_interrupted(void *arg)
{
	(void)arg;
	return true;
}

static int name_call(unsigned ms, bool (*interrupted)(void *arg), char *why)
{
	struct tally_request call = {.method = "GET",
	    .target = "/x",
	    .is_read = true,
	    .deadline_ms = ms,
	    .interrupted = interrupted};
	struct tally_response a = {.body.limit = 100};
	int err = tally_do(client, &call, &a);

	memcpy(why, a.error.text, sizeof(a.error.text));
	tally_response_fini(&a);
	return err;
}

START_TEST(slow_name_server_respects_the_deadline)
{
	struct tally_opts opts = {
	    .source = "http://slow.test:1", .deadline_ms = 200};
	char why[sizeof(struct tally_errmsg)];
	tally_msec began = tally_clock_mono_ms();

	ck_assert_int_eq(pipe(name_gate), 0);
	ck_assert_int_eq(tally_open(&opts, &client, NULL), 0);
	ck_assert_int_eq(name_call(200, NULL, why), TALLY_ECONN);
	ck_assert_ptr_nonnull(strstr(why, "cannot resolve http://slow.test:1"));
	ck_assert_int_eq(name_call(60000, on_interrupted, why), TALLY_EINTR);
	ck_assert_int_lt(tally_clock_mono_ms() - began, SOON_MS);
	/* All requests shared one lookup. */
	ck_assert_uint_eq(atomic_load(&name_lookups), 1);
	ck_assert_int_eq(close(name_gate[1]), 0);
	do
		ck_assert_int_eq(name_call(200, NULL, why), TALLY_ECONN);
	while (!strstr(why, "cannot connect"));
	tally_close(client);
}
END_TEST

START_TEST(lists_are_read_as_they_are_documented)
{
	static const struct {
		const char *list;
		unsigned n;
		const char *path;
		const char *host;
		const char *port;
	} rows[] = {
	    {"/a/b", 1, "/a/b", NULL, NULL},
	    {"unix:/a", 1, "/a", NULL, NULL},
	    {"x,./y:1", 2, "./y:1", NULL, NULL},
	    {"http://h", 1, NULL, "h", "8080"},
	    {"http://h:1/", 1, NULL, "h", "1"},
	    {"http://[::1]:65535", 1, NULL, "::1", "65535"},
	    {"http://[fe80::1]", 1, NULL, "fe80::1", "8080"},
	    {"/a,http://h:1,10.0.0.1:2", 3, NULL, "10.0.0.1", "2"},
	    {"http://h:1,b,unix:/c", 3, "/c", NULL, NULL},
	    {"http://h:1,/c:1", 2, "/c:1", NULL, NULL},
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		struct tally_source *s = NULL;
		unsigned n = 0;

		ck_assert_int_eq(
		    tally_sources_parse(rows[i].list, &s, &n, NULL), 0);
		ck_assert_uint_eq(n, rows[i].n);
		ck_assert_pstr_eq(s[n - 1].path, rows[i].path);
		ck_assert_pstr_eq(s[n - 1].host, rows[i].host);
		ck_assert_pstr_eq(s[n - 1].port, rows[i].port);
		tally_sources_free(s, n);
	}
}
END_TEST

START_TEST(host_header_is_that_of_the_url)
{
	static const char *const rows[][2] = {{"/a", "tally"},
	    {"http://h", "h:8080"}, {"http://h:80", "h"},
	    {"https://h:443", "h"}, {"http://h:443", "h:443"},
	    {"http://[fe80::1%eth0]:1", "[fe80::1]:1"}};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		struct tally_source *s = NULL;
		unsigned n = 0;

		ck_assert_int_eq(
		    tally_sources_parse(rows[i][0], &s, &n, NULL), 0);
		ck_assert_str_eq(s->authority, rows[i][1]);
		tally_sources_free(s, n);
	}
}
END_TEST

START_TEST(invalid_lists_are_refused)
{
	static const char *const bad[] = {"/a,", ",/a", "/a,,/b",
	    "unix:", "http://", "http://:1", "http://h:", "http://h:0",
	    "http://h:65536", "http://h:1x", "http://h:-1", "http://h/x",
	    "http://a:b:1", "http://[::1", "http://[]", "http://::1",
	    "http:h:1", "http://h:000001", "http://h\r\nx",
	    "/a,/b,/c,/d,/e,/f,/g,/h,/i,/j,/k,/l,/m,/n,/o,/p,/q"};

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		struct tally_errmsg msg = {""};
		struct tally_source *s;
		unsigned n;

		ck_assert_msg(
		    tally_sources_parse(bad[i], &s, &n, &msg) == TALLY_EINVAL,
		    "%s", bad[i]);
		ck_assert_str_ne(msg.text, "");
	}
}
END_TEST

#define OK_WITH(headers) FAKE_OK headers "Content-Length: 0\r\n\r\n"

static void write_across_a_restart(struct fake *f)
{
	fake_wait(f, 1);
	for (int i = 0; i < 3; i++)
		ck_assert_int_eq(fix_write(0, NULL), 0);
	ck_assert_ptr_nonnull(
	    strstr(fake_request(f, 2), "X-Tally-Seen: 1.1 5\r\n"));
	ck_assert_uint_eq(tally_seen_revision(client), 9);
	ck_assert_int_eq(fix_write(0, NULL), TALLY_ESTALE);
	ck_assert_ptr_nonnull(
	    strstr(fake_request(f, 3), "X-Tally-Seen: 1.2 9\r\n"));
	ck_assert_uint_eq(tally_rollbacks(client), 1);
	ck_assert_uint_eq(tally_seen_revision(client), 0);
}

/* A follower forwards writes before it has caught up. Their revisions are not
 * evidence of a rollback. */
START_TEST(revisions_belong_to_the_process_that_reported_them)
{
	static const struct fake_step steps[] = {{FAKE_LISTEN, NULL},
	    {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
	    {FAKE_SEND,
		OK_WITH("X-Tally-Instance: 1.1\r\nX-Tally-Revision: 5\r\n")},
	    {FAKE_READ, NULL}, {FAKE_SEND, OK_WITH("X-Tally-Revision: 8\r\n")},
	    {FAKE_READ, NULL},
	    {FAKE_SEND,
		OK_WITH("X-Tally-Instance: 1.2\r\nX-Tally-Revision: 9\r\n")},
	    {FAKE_READ, NULL},
	    {FAKE_SEND, "HTTP/1.1 503 No\r\nX-Tally-Cluster: aa\r\n"
			"X-Tally-Rollback: 1\r\nContent-Length: 23\r\n\r\n"
			"{\"code\":\"TALLY_EAGAIN\"}"},
	    {FAKE_END, NULL}};

	fix_script(steps, write_across_a_restart);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {unreachable_source_is_skipped,
	    reads_stay_monotonic_after_failover,
	    unavailable_node_causes_failover,
	    a_refusing_node_keeps_its_connection,
	    a_foreign_response_is_a_failed_connection,
	    host_header_is_that_of_the_url, a_read_is_retried_when_a_node_hangs,
	    a_write_with_a_key_is_retried_when_a_node_hangs,
	    a_write_without_is_unknown_when_a_node_hangs,
	    a_slow_node_that_is_alive_is_waited_for,
	    a_hung_node_is_left_by_a_call_that_had_no_time,
	    failure_is_reported_after_trying_all_sources,
	    all_are_tried_however_short_the_time_to_reach_one,
	    an_unknown_outcome_is_retried_with_a_key,
	    an_unknown_outcome_stays_one, tcp_connection_is_reused,
	    tcp_connection_that_was_closed_meanwhile_is_not_used,
	    tcp_reset_says_nothing_about_a_write,
	    slow_name_server_respects_the_deadline,
	    revisions_belong_to_the_process_that_reported_them,
	    lists_are_read_as_they_are_documented, invalid_lists_are_refused};

	return RUN_TESTS_WITHIN(
	    "client sources", test_clock_start, NULL, tests);
}
