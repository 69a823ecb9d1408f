// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "lib/client_fix.h"

/* --- responses */

static void on_responses(struct fake *f)
{
	ck_assert_int_eq(fix_read(0), 0);
	ck_assert_int_eq(ans.status, 200);
	ck_assert_uint_eq(ans.revision, 77);
	ck_assert_uint_eq(ans.etag, 12);
	ck_assert(ans.more);
	fix_body("hello");
	ck_assert_int_eq(fix_read(0), 0);
	ck_assert_uint_eq(ans.revision, 0);
	ck_assert(!ans.more);
	fix_body("abcde");
	ck_assert_int_eq(fix_read(0), 0);
	ck_assert_int_eq(ans.status, 304);
	ck_assert_uint_eq(tally_seen_revision(client), 77);
	(void)f;
}

START_TEST(responses_are_read_whole_on_one_connection)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, "HTTP/1.1 2"},
		{FAKE_SEND, "00 OK\r\n" FAKE_ID "X-Tally-Rev"},
		{FAKE_SEND, "ision: 77\r\nETag: \"1"},
		{FAKE_SEND,
		    "2\"\r\n"
		    "X-Other: long long long long long long long long long long long long long long\r\n"
		    "x-tally-more: 1\r\nContent-Length: 5\r\n\r\nhe"},
		{FAKE_SEND, "llo"}, {FAKE_READ, NULL},
		{FAKE_SEND, "HTTP/1.1 100 Continue\r\n\r\n" FAKE_OK
			    "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n"},
		{FAKE_SEND, "2\r\nde\r\n0\r\n\r\n"}, {FAKE_READ, NULL},
		{FAKE_SEND, "HTTP/1.1 304 Not Modified\r\n" FAKE_ID
			    "ETag: \"12\"\r\n\r\n"},
		{FAKE_END, NULL}},
	    on_responses);
}
END_TEST

static void on_closing(struct fake *f)
{
	ck_assert_int_eq(fix_write(0, NULL), 0);
	ck_assert_int_eq(fix_write(0, NULL), 0);
	ck_assert_int_eq(fix_write(0, NULL), 0);
	(void)f;
}

START_TEST(connection_close_and_stray_bytes_end_a_connection)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL},
		{FAKE_SEND, FAKE_OK "Content-Length: 0\r\n"
				    "Connection: close\r\n\r\n"},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
		{FAKE_SEND, OK_EMPTY FAKE_OK}, {FAKE_WAIT_CLOSE, NULL},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_END, NULL}},
	    on_closing);
}
END_TEST

static void on_errors(struct fake *f)
{
	ck_assert_int_eq(fix_write(0, NULL), TALLY_ECOMPARE);
	ck_assert_int_eq(ans.status, 409);
	ck_assert_str_eq(ans.error.text, "it is \"7\" now");
	ck_assert_int_eq(fix_write(0, NULL), TALLY_EQUOTA);
	ck_assert_str_eq(ans.error.text, "quota exceeded (status 400)");
	ck_assert_int_eq(fix_write(0, NULL), TALLY_ENOTFOUND);
	ck_assert_int_eq(fix_write(0, NULL), TALLY_EFULL);
	ck_assert_int_eq(fix_write(0, NULL), TALLY_EINTERNAL);
	ck_assert_int_eq(fix_write(0, NULL), TALLY_ECONN);
	(void)f;
}

START_TEST(errors_come_from_the_body_else_from_the_status)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL},
		{FAKE_RESPOND,
		    "409 {\"error\":\"it is \\\"7\\\" now\",\"code\":\"TALLY_ECOMPARE\"}"},
		{FAKE_READ, NULL},
		{FAKE_RESPOND, "400 {\"code\":\"TALLY_EQUOTA\"}"},
		{FAKE_READ, NULL},
		{FAKE_RESPOND, "404 {\"code\":\"TALLY_EOTHER\"}"},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "507 <b>?"},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "302 "}, {FAKE_READ, NULL},
		{FAKE_RESPOND, "503 "}, {FAKE_END, NULL}},
	    on_errors);
}
END_TEST

/* Check how a read and a write report a malformed response. */
static void on_garbage(struct fake *f)
{
	ck_assert_int_eq(fix_read(0), TALLY_EIO);
	ck_assert_int_eq(fix_write(0, NULL), TALLY_EUNKNOWN);
	(void)f;
}

static void garbage(const char *text)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, text}, {FAKE_WAIT_CLOSE, NULL},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_SEND, text},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_END, NULL}},
	    on_garbage);
}

START_TEST(garbage_is_refused)
{
	garbage(FAKE_OK "Content-Length: 1\r\n"
			"Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n");
	garbage(FAKE_OK "Transfer-Encoding: chunked\r\n\r\nxyz\r\n");
	garbage("HTTP/1.1 101 Up\r\n" FAKE_ID "Connection: upgrade\r\n"
		"Upgrade: websocket\r\n\r\n");
}
END_TEST

START_TEST(response_without_a_length_is_refused)
{
	garbage(FAKE_OK "\r\nmay be cut");
}
END_TEST

static void on_endless_head(struct fake *f)
{
	ck_assert_int_eq(fix_read(0), TALLY_EIO);
	(void)f;
}

START_TEST(endless_head_is_refused)
{
	struct fake_step steps[8] = {{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
	    {FAKE_READ, NULL}, {FAKE_SEND, FAKE_OK "X: "}};
	size_t len = 150000;
	char *text = tally_alloc(len + 1);

	memset(text, 'x', len);
	steps[4] = (struct fake_step){FAKE_SEND, text};
	steps[5] = (struct fake_step){FAKE_WAIT_CLOSE, NULL};
	fix_script(steps, on_endless_head);
	free(text);
}
END_TEST

static void on_too_long(struct fake *f)
{
	tally_buf_init(&ans.body, 9);
	ck_assert_int_eq(fix_read(0), TALLY_ETOOBIG);
	(void)f;
}

START_TEST(response_over_the_limit_is_refused)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, "200 0123456789"},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_END, NULL}},
	    on_too_long);
}
END_TEST

/* --- retries */

static void on_idle(struct fake *f)
{
	ck_assert_int_eq(fix_read(0), 0);
	fake_wait(f, 5);
	ck_assert_int_eq(fix_write(0, NULL), 0);
	ck_assert_str_eq(strstr(fake_request(f, 1), "\r\n\r\n"), "\r\n\r\n{}");
}

START_TEST(write_finds_its_idle_connection_closed)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY}, {FAKE_CLOSE, NULL},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_END, NULL}},
	    on_idle);
}
END_TEST

/* The 408 sent on an idle connection is not a response to the next request. */
START_TEST(write_finds_a_timeout_on_its_idle_connection)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_SEND, "HTTP/1.1 408 T\r\n" FAKE_ID "Content-Length: 0\r\n"
			    "Connection: close\r\n\r\n"},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_END, NULL}},
	    on_idle);
}
END_TEST

static void on_stale(struct fake *f)
{
	ck_assert_int_eq(fix_read(0), 0);
	fake_wait(f, 6);
	ck_assert_int_eq(fix_write(0, NULL), 0);
}

START_TEST(stale_data_is_not_a_response)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_RESPOND, "500 stale"}, {FAKE_CLOSE, NULL},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_END, NULL}},
	    on_stale);
}
END_TEST

static void on_lost(struct fake *f)
{
	ck_assert_int_eq(fix_read(0), 0);
	ck_assert_int_eq(fix_write(0, NULL), TALLY_EUNKNOWN);
	ck_assert_int_eq(fix_write(0, "id-1"), 0);
	ck_assert_str_eq(fake_request(f, 3), fake_request(f, 4));
	ck_assert_ptr_nonnull(
	    strstr(fake_request(f, 4), "\r\nIdempotency-Key: id-1\r\n"));
}

/* Drop the connection after receiving a read, a write and an idempotent
 * write. */
static void lost(const char *half)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, half}, {FAKE_CLOSE, NULL},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_READ, NULL}, {FAKE_SEND, half}, {FAKE_CLOSE, NULL},
		{FAKE_ACCEPT, NULL}, {FAKE_READ, NULL}, {FAKE_SEND, half},
		{FAKE_CLOSE, NULL}, {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
		{FAKE_SEND, OK_EMPTY}, {FAKE_END, NULL}},
	    on_lost);
}

START_TEST(lost_before_the_response)
{
	lost("");
}
END_TEST

START_TEST(lost_in_the_head)
{
	lost("HTTP/1.1 200 O");
}
END_TEST

START_TEST(lost_in_the_body)
{
	lost(FAKE_OK "Content-Length: 9\r\n\r\nabc");
}
END_TEST

static void on_doubt(struct fake *f)
{
	ck_assert_int_eq(fix_write(0, "id"), TALLY_EUNKNOWN);
	(void)f;
}

START_TEST(invalid_repetition_leaves_the_outcome_unknown)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_CLOSE, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL},
		{FAKE_RESPOND,
		    "400 {\"error\":\"x\",\"code\":\"TALLY_EINVAL\"}"},
		{FAKE_END, NULL}},
	    on_doubt);
}
END_TEST

static void on_write_once(struct fake *f)
{
	ck_assert_int_eq(fix_write(0, NULL), 0);
	(void)f;
}

/* A peer that closed with unread data cannot have executed the request. */
START_TEST(unread_write_is_retried)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_PEEK, NULL}, {FAKE_CLOSE, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ_SOME, NULL}, {FAKE_CLOSE, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY}, {FAKE_END, NULL}},
	    on_write_once);
}
END_TEST

static void on_busy(struct fake *f)
{
	ck_assert_int_eq(fix_write(0, NULL), 0);
	ck_assert_int_eq(fix_write(0, NULL), TALLY_ENOMEM);
	(void)f;
}

START_TEST(busy_is_retried_and_other_refusals_are_not)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, BUSY}, {FAKE_READ, NULL},
		{FAKE_RESPOND, BUSY}, {FAKE_READ, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_READ, NULL},
		{FAKE_RESPOND, "503 {\"code\":\"TALLY_ENOMEM\"}"},
		{FAKE_END, NULL}},
	    on_busy);
}
END_TEST

static void on_retry(int err, const char *why, void *arg)
{
	ck_assert_int_eq(err, TALLY_EBUSY);
	ck_assert_str_eq(why, "too many");
	*(int *)arg += 1;
}

static void on_retry_report(struct fake *f)
{
	int n = 0;

	ck_assert_int_eq(tally_do(client,
			     &(struct tally_request){.method = "POST",
				 .target = "/w",
				 .on_retry = on_retry,
				 .arg = &n},
			     &ans),
	    TALLY_ENOTFOUND);
	ck_assert_int_eq(n, 2);
	(void)f;
}

START_TEST(retries_report_their_reason)
{
	static const char busy[] =
	    "503 {\"error\":\"too many\",\"code\":\"TALLY_EBUSY\"}";

	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, busy}, {FAKE_READ, NULL},
		{FAKE_RESPOND, busy}, {FAKE_READ, NULL},
		{FAKE_RESPOND, "404 {\"code\":\"TALLY_ENOTFOUND\"}"},
		{FAKE_END, NULL}},
	    on_retry_report);
}
END_TEST

static void on_once(struct fake *f)
{
	ck_assert_int_eq(
	    tally_do(client,
		&(struct tally_request){
		    .method = "GET", .target = "/readyz", .once = true},
		&ans),
	    TALLY_EBUSY);
	(void)f;
}

START_TEST(once_disables_retries)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, BUSY}, {FAKE_END, NULL}},
	    on_once);
}
END_TEST

/* The second poll of interrupted() starts the server. */
struct starter {
	struct fake *f;
	int requested;
};

static bool on_poll_start(void *arg)
{
	struct starter *s = arg;

	if (++s->requested == 2)
		fake_open_gate(s->f);
	return false;
}

START_TEST(write_waits_for_the_daemon_to_start)
{
	const struct fake_step steps[] = {{FAKE_GATE, NULL},
	    {FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL}, {FAKE_READ, NULL},
	    {FAKE_SEND, OK_EMPTY}, {FAKE_END, NULL}};
	struct starter s = {0};
	struct tally_request call = {.method = "POST",
	    .target = "/w",
	    .interrupted = on_poll_start,
	    .arg = &s};

	fix_open((struct tally_opts){0});
	s.f = fake_start(fix_path, steps);
	ck_assert_int_eq(tally_do(client, &call, &ans), 0);
	ck_assert_int_ge(s.requested, 2);
	fake_finish(s.f);
	fix_close();
}
END_TEST

/* --- deadlines */

/* A deadline beyond the test's own time limit. */
enum { NEVER_MS = 3600 * 1000 };

#define NO_QUORUM                                                              \
	"503 {\"error\":\"one of three is there\",\"code\":\"TALLY_ENOQUORUM\"}"

START_TEST(unreachable_server_is_a_definite_failure)
{
	fix_open((struct tally_opts){.deadline_ms = 60});
	ck_assert_int_eq(fix_write(0, NULL), TALLY_ECONN);
	ck_assert_ptr_nonnull(strstr(ans.error.text, "No such file"));
	ck_assert_int_eq(fix_read(20), TALLY_ECONN);
	ck_assert_int_eq(ans.status, 0);
	fix_close();
}
END_TEST

START_TEST(connect_ms_ends_a_call_early)
{
	fix_open((struct tally_opts){.connect_ms = 30});
	ck_assert_int_eq(fix_write(NEVER_MS, NULL), TALLY_ECONN);
	fix_close();
}
END_TEST

static void on_silence(struct fake *f)
{
	ck_assert_int_eq(fix_read(40), TALLY_ECONN);
	ck_assert_int_eq(fix_write(40, NULL), TALLY_EUNKNOWN);
	ck_assert_str_eq(ans.error.text,
	    "the write may have been applied: request timed out");
	ck_assert_int_eq(fix_write(40, "id"), TALLY_EUNKNOWN);
	(void)f;
}

START_TEST(silence_ends_at_the_deadline)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_WAIT_CLOSE, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_WAIT_CLOSE, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_WAIT_CLOSE, NULL}, {FAKE_END, NULL}},
	    on_silence);
}
END_TEST

static void on_lost_for_good(struct fake *f)
{
	ck_assert_int_eq(fix_write(200, "id"), TALLY_EUNKNOWN);
	(void)f;
}

/* An idempotent write is lost, and the server is unreachable for the retry. */
START_TEST(lost_write_stays_unknown)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_UNLISTEN, NULL}, {FAKE_CLOSE, NULL},
		{FAKE_END, NULL}},
	    on_lost_for_good);
}
END_TEST

/* The following tests have a distant deadline, and approach it by advancing the
 * client's clock from the callbacks of the request. */
static thread_local tally_msec skipped_ms;
static unsigned refusals;

tally_nsec __real_tally_clock_mono_ns(void);
tally_nsec __wrap_tally_clock_mono_ns(void);

tally_nsec __wrap_tally_clock_mono_ns(void)
{
	return __real_tally_clock_mono_ns() + skipped_ms * NS_PER_MS;
}

/* Send a write with the given callbacks, and close the client. */
static int write_and_close(struct fake *f, struct tally_request call)
{
	int err;

	call.method = "POST";
	call.target = "/w";
	call.deadline_ms = NEVER_MS;
	call.arg = f;
	skipped_ms = refusals = 0;
	err = tally_do(client, &call, &ans);
	tally_close(client);
	client = NULL;
	return err;
}

static void expect_no_quorum(struct fake *f, struct tally_request call)
{
	ck_assert_int_eq(write_and_close(f, call), TALLY_ENOQUORUM);
	ck_assert_str_eq(ans.error.text, "one of three is there");
}

static void expire_at_third_refusal(int err, const char *why, void *arg)
{
	(void)err;
	(void)why;
	(void)arg;
	if (++refusals == 3)
		skipped_ms = NEVER_MS;
}

static void on_no_quorum(struct fake *f)
{
	expect_no_quorum(
	    f, (struct tally_request){.on_retry = expire_at_third_refusal});
	ck_assert_uint_eq(refusals, 3);
}

START_TEST(no_quorum_is_reported_at_the_deadline)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_SERVE, NO_QUORUM}, {FAKE_END, NULL}},
	    on_no_quorum);
}
END_TEST

/* The server takes more than half of the time to refuse. */
static bool delay_the_refusal(void *fake)
{
	if (!skipped_ms) {
		skipped_ms = NEVER_MS / 2 + 1;
		fake_open_gate(fake);
	}
	return false;
}

static void on_slow_refusal(struct fake *f)
{
	expect_no_quorum(f, (struct tally_request){.idempotency = "k",
				.interrupted = delay_the_refusal});
}

START_TEST(no_attempt_that_would_be_cut_off)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_GATE, NULL}, {FAKE_RESPOND, NO_QUORUM},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_END, NULL}},
	    on_slow_refusal);
}
END_TEST

static void leave_half_a_second(int err, const char *why, void *arg)
{
	(void)err;
	(void)why;
	(void)arg;
	skipped_ms = NEVER_MS - 500;
}

static void on_late_refusal(struct fake *f)
{
	expect_no_quorum(
	    f, (struct tally_request){.on_retry = leave_half_a_second});
}

/* A quick refusal is no evidence that the next response will be as quick. */
START_TEST(no_write_is_repeated_just_before_the_deadline)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, NO_QUORUM},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_END, NULL}},
	    on_late_refusal);
}
END_TEST

static bool expire_during_the_retry(void *arg)
{
	(void)arg;
	if (refusals && !ans.status)
		skipped_ms = NEVER_MS;
	return false;
}

static void on_unanswered_retry(struct fake *f)
{
	const struct tally_request call = {.is_preparatory = true,
	    .on_retry = expire_at_third_refusal,
	    .interrupted = expire_during_the_retry};

	ck_assert_int_eq(write_and_close(f, call), TALLY_ECONN);
	ck_assert_str_eq(ans.error.text,
	    "request timed out after this response: one of three is there");
}

START_TEST(a_preparatory_write_fails_definitely_and_names_the_cause)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_RESPOND, NO_QUORUM}, {FAKE_READ, NULL},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_END, NULL}},
	    on_unanswered_retry);
}
END_TEST

static bool stall_until_after_the_response(void *fake)
{
	fake_open_gate(fake);
	fake_wait(fake, 5);
	skipped_ms = NEVER_MS;
	return false;
}

static void on_stalled_client(struct fake *f)
{
	const struct tally_request call = {
	    .interrupted = stall_until_after_the_response};

	ck_assert_int_eq(write_and_close(f, call), 0);
}

START_TEST(a_response_that_has_arrived_counts_after_the_deadline)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_GATE, NULL}, {FAKE_SEND, OK_EMPTY},
		{FAKE_WAIT_CLOSE, NULL}, {FAKE_END, NULL}},
	    on_stalled_client);
}
END_TEST

static bool on_poll_stop(void *arg)
{
	return ++*(int *)arg == 2;
}

static void on_interrupt(struct fake *f)
{
	int requested = 0;

	ck_assert_int_eq(tally_do(client,
			     &(struct tally_request){.method = "POST",
				 .target = "/w",
				 .deadline_ms = NEVER_MS,
				 .interrupted = on_poll_stop,
				 .arg = &requested},
			     &ans),
	    TALLY_EINTR);
	ck_assert_int_eq(requested, 2);
	(void)f;
}

START_TEST(interruption_ends_a_wait)
{
	fix_script(
	    (const struct fake_step[]){{FAKE_LISTEN, NULL}, {FAKE_ACCEPT, NULL},
		{FAKE_READ, NULL}, {FAKE_WAIT_CLOSE, NULL}, {FAKE_END, NULL}},
	    on_interrupt);
}
END_TEST

START_TEST(interruption_ends_a_wait_for_the_daemon)
{
	fix_open((struct tally_opts){0});
	on_interrupt(NULL);
	fix_close();
}
END_TEST

int main(void)
{
	const TTest *tests[] = {responses_are_read_whole_on_one_connection,
	    connection_close_and_stray_bytes_end_a_connection,
	    errors_come_from_the_body_else_from_the_status, garbage_is_refused,
	    response_without_a_length_is_refused, endless_head_is_refused,
	    response_over_the_limit_is_refused,
	    write_finds_its_idle_connection_closed,
	    write_finds_a_timeout_on_its_idle_connection,
	    stale_data_is_not_a_response, lost_before_the_response,
	    lost_in_the_head, lost_in_the_body, unread_write_is_retried,
	    busy_is_retried_and_other_refusals_are_not,
	    retries_report_their_reason, once_disables_retries,
	    write_waits_for_the_daemon_to_start,
	    unreachable_server_is_a_definite_failure,
	    connect_ms_ends_a_call_early, silence_ends_at_the_deadline,
	    lost_write_stays_unknown, no_quorum_is_reported_at_the_deadline,
	    no_attempt_that_would_be_cut_off,
	    invalid_repetition_leaves_the_outcome_unknown,
	    no_write_is_repeated_just_before_the_deadline,
	    a_preparatory_write_fails_definitely_and_names_the_cause,
	    a_response_that_has_arrived_counts_after_the_deadline,
	    interruption_ends_a_wait, interruption_ends_a_wait_for_the_daemon};

	return RUN_TESTS("client", tests);
}
