// SPDX-License-Identifier: Apache-2.0
/* libtally_api VERSION: call each function of the installed libtally against
 * the empty daemon at TALLY_URL. Built and run by libtally_install.sh. */
#define _POSIX_C_SOURCE 200809L /* for unsetenv */
#include <tally.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CHECK(condition) check(condition, #condition, __LINE__)

static struct tally_client *client;

static void check(int ok, const char *what, int line)
{
	if (ok)
		return;
	(void)fprintf(stderr, "FAIL: line %d: %s (last error: %s)\n", line,
	    what, tally_last_error());
	exit(1);
}

static int equals(const char *text, const char *expected)
{
	return text && strcmp(text, expected) == 0;
}

static void test_values(void)
{
	uint64_t first, second;
	int64_t sum;
	size_t len;
	char *value;

	CHECK(!tally_client_setnx(client, "a b", "x\0y", 3, 0, &first));
	CHECK(
	    tally_client_setnx(client, "a b", "", 0, 0, NULL) == TALLY_EEXIST);
	CHECK(!tally_client_get(client, "a b", &value, &len, &second));
	CHECK(len == 3 && memcmp(value, "x\0y", 4) == 0 && first == second);
	free(value);
	value = NULL;
	CHECK(!tally_client_cas(client, "a b", first, NULL, 0, &second));
	CHECK(!tally_client_get(client, "a b", &value, &len, NULL));
	CHECK(len == 0 && equals(value, "") && second > first);
	free(value);
	CHECK(tally_client_cad(client, "a b", first) == TALLY_ECOMPARE);
	CHECK(!tally_client_cad(client, "a b", second));
	CHECK(!tally_client_set(client, "n", "40", 2, 0, NULL));
	CHECK(!tally_client_bump(client, "n", 2, &sum) && sum == 42);
	CHECK(!tally_client_delete(client, "n"));
	CHECK(
	    tally_client_get(client, "n", NULL, NULL, NULL) == TALLY_ENOTFOUND);
	CHECK(tally_err_errno(TALLY_ENOTFOUND) == ENOENT);
	CHECK(equals(tally_err_name(TALLY_ENOTFOUND), "TALLY_ENOTFOUND"));
	CHECK(equals(tally_err_text(TALLY_ENOTFOUND), "no such entry"));
}

static void test_options(void)
{
	static const char *const invalid[] = {"tenant", "colour=red",
	    "timeout_ms=0", "timeout_ms=5s", "space=blobs"};
	const char *options[] = {"space=cache", "tenant=t", "timeout_ms=60000",
	    "consistency=local", NULL};
	struct tally_client *other;

	CHECK(!tally_client_open(NULL, options, &other));
	CHECK(!tally_client_set(other, "c", "1", 1, 0, NULL));
	CHECK(!tally_client_get(other, "c", NULL, NULL, NULL));
	CHECK(
	    tally_client_get(client, "c", NULL, NULL, NULL) == TALLY_ENOTFOUND);
	CHECK(equals(tally_client_source(other), getenv("TALLY_URL")));
	CHECK(tally_client_rollbacks(other) == 0);
	tally_client_close(other);
	for (size_t i = 0; i < sizeof(invalid) / sizeof(*invalid); i++) {
		options[0] = invalid[i];
		CHECK(tally_client_open(NULL, options, &other) == TALLY_EINVAL);
		CHECK(strstr(tally_last_error(), invalid[i]) != NULL);
	}
}

/* Stop at the first line that has the text "two", and save its position. */
static int on_line(
    const char *line, const char *op, uint64_t position, void *arg)
{
	*(uint64_t *)arg = position;
	return !strstr(line, "\"two\"") ? 0 : op ? 1 : 2;
}

static void test_streams(void)
{
	uint64_t last, position;

	CHECK(!tally_client_publish(client, "topic", "one\ntwo", &last));
	CHECK(tally_client_subscribe(client, "topic", 0, on_line, &position) ==
	      2);
	CHECK(position == last);
	CHECK(!tally_client_set(client, "two", "", 0, 0, &last));
	CHECK(tally_client_watch(client, "tw", last - 1, on_line, &position) ==
	      1);
}

static void end_only_session(void)
{
	struct tally_call *list =
	    tally_call_new(client, "GET", "/db/api/v1/locks");
	struct tally_call *end =
	    tally_call_new(client, "POST", "/db/api/v1/lock/release");
	const char *member;
	char session[21];

	CHECK(!tally_call_run(list));
	member = strstr(tally_call_field(list, "locks"), "session");
	CHECK(member && sscanf(member, "session\":\"%20[0-9]", session) == 1);
	tally_call_arg(end, "session", session);
	CHECK(!tally_call_run(end));
	tally_call_free(end);
	tally_call_free(list);
}

static void test_leases(void)
{
	struct tally_lease *lease, *contender;
	uint64_t number;

	CHECK(tally_lease_acquire(client, "l", 0, 0, &lease) == TALLY_EINVAL);
	CHECK(!tally_lease_acquire(client, "l", 300, 0, &lease));
	CHECK(tally_lease_acquire(client, "l", 300, 0, &contender) ==
	      TALLY_ELOCKED);
	CHECK(!tally_lease_renew(lease));
	CHECK(!tally_client_bump(tally_lease_client(lease), "m", 1, NULL));
	number = tally_lease_number(lease);
	CHECK(!tally_lease_release(lease));
	CHECK(!tally_lease_acquire(client, "l", 300, 0, &contender));
	CHECK(tally_lease_number(contender) > number);
	end_only_session();
	CHECK(tally_lease_release(contender) == TALLY_ESESSION);
}

static int on_data(const void *data, size_t len, void *arg)
{
	(void)strncat(arg, data, len < 8 ? len : 8);
	return 0;
}

static void test_calls(void)
{
	struct tally_call *call =
	    tally_call_new(client, "POST", "/db/api/v1/bump");
	char text[64] = "";
	size_t len;

	tally_call_arg(call, "key", "a&b");
	tally_call_body(call, NULL, "{\"value\":7}", 11);
	tally_call_header(call, "Idempotency-Key", "once");
	CHECK(!tally_call_run(call));
	CHECK(!tally_call_run(call));
	CHECK(tally_call_status(call) == 200 && tally_call_revision(call) > 0);
	CHECK(equals(tally_call_field(call, "data"), "7"));
	CHECK(equals(tally_call_field(call, "version"), "1"));
	CHECK(!tally_call_field(call, "missing"));
	tally_call_header(call, "X-Request-Id", "a\r\nb: c");
	CHECK(tally_call_run(call) == TALLY_EINVAL);
	tally_call_free(call);

	call = tally_call_new(client, "GET", "/db/api/v1/get");
	tally_call_arg(call, "key", "a&b");
	tally_call_header(call, "Accept", "application/octet-stream");
	CHECK(!tally_call_run(call));
	CHECK(equals(tally_call_response(call, &len), "7") && len == 1);
	CHECK(!tally_call_stream(call, on_data, text) && equals(text, "7"));
	tally_call_arg(call, "colour", "red");
	CHECK(tally_call_run(call) == TALLY_EINVAL);
	CHECK(strstr(tally_last_error(), "colour") != NULL);
	tally_call_free(call);
}

int main(int argc, char **argv)
{
	CHECK(argc == 2 && equals(tally_version(), argv[1]));
	CHECK(!tally_client_open(NULL, NULL, &client));
	test_values();
	test_options();
	test_streams();
	test_leases();
	test_calls();
	tally_client_close(client);
	return 0;
}
