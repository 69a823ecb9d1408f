// SPDX-License-Identifier: Apache-2.0
/* Tests of serving snapshots. SNAPSHOT_TCP selects the real transport and omits
 * the tests that need the fake one. */
#include <config.h>

#include "lib/snapshots.h"

#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#ifndef SNAPSHOT_TCP
#include "lib/fake_transport.h"
#endif
#include "base/job.h"
#include "lib/run.h"
#include "daemon/metrics/metrics.h"

static unsigned asker; /* the requester */

static pthread_mutex_t watch = PTHREAD_MUTEX_INITIALIZER;
static pthread_t removed_by; /* thread that unlinked the last snapshot */
static unsigned removed;

/* Overrides the libc function. */
int unlink(const char *path)
{
	if (strstr(path, "/copies/")) {
		pthread_mutex_lock(&watch);
		removed_by = pthread_self();
		removed++;
		pthread_mutex_unlock(&watch);
	}
	return unlinkat(AT_FDCWD, path, 0);
}

static bool is_removed(void)
{
	bool is;

	pthread_mutex_lock(&watch);
	is = removed > 0;
	pthread_mutex_unlock(&watch);
	return is;
}

static unsigned opened;
static struct msg_snapshot last_open;
static int last_err;
static size_t last_len;
static pthread_mutex_t result_lock = PTHREAD_MUTEX_INITIALIZER;

static void on_told(int err, struct tally_bytes body, void *arg)
{
	(void)arg;
	pthread_mutex_lock(&result_lock);
	last_err = err;
	last_len = body.len;
	if (!err)
		(void)msg_snapshot_decode(body, &last_open);
	opened++;
	pthread_mutex_unlock(&result_lock);
}

static unsigned count_told(void)
{
	unsigned n;

	pthread_mutex_lock(&result_lock);
	n = opened;
	pthread_mutex_unlock(&result_lock);
	return n;
}

/* Switch to another requester, which has only a transport. */
static void ask_as(unsigned id)
{
	if (!copies_members[id].link)
		copies_link(id);
	asker = id;
}

static int send_request(uint16_t type, struct tally_buf *body)
{
	struct transport_call lc = {.id = COPIES_LEADER,
	    .type = type,
	    .body = tally_buf_bytes(body),
	    .timeout_ms = COPIES_WAIT_MS,
	    .cb = on_told};
	unsigned before = count_told();

	transport_call(copies_members[asker].link, &lc);
	tally_buf_fini(body);
	COPIES_UNTIL(count_told() > before);
	return last_err;
}

static int ask_open(uint64_t index)
{
	struct msg_snapshot m = {.index = index};
	struct tally_buf body;

	tally_buf_init(&body, 256);
	msg_snapshot_encode(&m, &body);
	return send_request(MSG_SNAPSHOT_OPEN, &body);
}

static int ask_range(
    uint16_t type, uint64_t copy, uint64_t offset, uint32_t len)
{
	struct msg_range m = {.id = copy, .offset = offset, .len = len};
	struct tally_buf body;

	tally_buf_init(&body, 256);
	msg_range_encode(&m, &body);
	return send_request(type, &body);
}

static void expect_range(uint64_t copy, uint64_t offset, uint32_t len, int err)
{
	ck_assert_int_eq(ask_range(MSG_SNAPSHOT_READ, copy, offset, len), err);
}

START_TEST(concurrent_requests_share_a_snapshot)
{
	struct msg_snapshot first;

	copies_fill(copies_leader, 1, 100);
	ck_assert_int_eq(ask_open(100), 0);
	first = last_open;
	ck_assert_uint_eq(first.index, 100);
	copies_fill(copies_leader, 101, 110);
	ask_as(4);
	ck_assert_int_eq(ask_open(90), 0);
	ck_assert_uint_eq(last_open.id, first.id);
	ask_as(5);
	ck_assert_int_eq(ask_open(101), 0);
	ck_assert_uint_ne(last_open.id, first.id);
	ck_assert_uint_eq(last_open.index, 110);
	/* A snapshot is announced while it is still being written. */
	COPIES_UNTIL(metrics_get(METRIC_COPIES_MADE) >= 2);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_MADE), 2);
	ck_assert_int_eq(ask_range(MSG_SNAPSHOT_CLOSE, last_open.id, 0, 0), 0);
	/* Two peers use the first snapshot. */
	ask_as(COPIES_FOLLOWER);
	ck_assert_int_eq(ask_range(MSG_SNAPSHOT_CLOSE, first.id, 0, 0), 0);
	COPIES_UNTIL(copies_files(copies_leader, "copies") == 1);
	expect_range(first.id, 0, 1, 0);
	/* Opening a snapshot releases the previous one. */
	ask_as(4);
	copies_fill(copies_leader, 111, 111);
	ck_assert_int_eq(ask_open(111), 0);
	COPIES_UNTIL(copies_files(copies_leader, "copies") == 1);
	expect_range(first.id, 0, 1, TALLY_ENOTFOUND);
	expect_range(last_open.id, 0, 1, 0);
}
END_TEST

START_TEST(bad_requests_are_refused)
{
	struct msg_snapshot m;
	struct tally_buf junk;

	tally_buf_init(&junk, 64);
	copies_fill(copies_leader, 1, 50);
	ck_assert_int_eq(ask_open(51), TALLY_EAGAIN); /* not executed */
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_MADE), 0);
	ck_assert_int_eq(ask_open(50), 0);
	m = last_open;
	expect_range(m.id + 1, 0, 1, TALLY_ENOTFOUND);
	expect_range(m.id, 0, 0, TALLY_EINVAL);
	expect_range(m.id, 0, SNAPSHOT_READ_MAX + 1, TALLY_EINVAL);
	expect_range(m.id, m.size, 1, TALLY_ERANGE);
	expect_range(m.id, UINT64_MAX, 1, TALLY_ERANGE);
	expect_range(m.id, m.size - 4, 5, TALLY_ERANGE);
	expect_range(m.id, m.size - 5, 5, 0);
	ck_assert_uint_eq(last_len, 5);
	tally_buf_u8(&junk, 1);
	ck_assert_int_eq(
	    send_request(MSG_SNAPSHOT_OPEN, &junk), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    send_request(MSG_SNAPSHOT_READ, &junk), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    send_request(MSG_SNAPSHOT_CLOSE, &junk), TALLY_ECORRUPT);
	ck_assert_int_eq(send_request(MSG_STATUS, &junk), TALLY_ENOTSUP);
	snapshot_refuse(copies_leader->copy, true);
	ck_assert_int_eq(ask_open(50), TALLY_EMEMBER);
	expect_range(m.id, 0, 1, TALLY_EMEMBER);
	snapshot_refuse(copies_leader->copy, false);
#ifndef SNAPSHOT_TCP
	fake_transport_set_guest(copies_follower->link);
	ck_assert_int_eq(ask_open(50), TALLY_EAUTH);
#endif
}
END_TEST

START_TEST(snapshot_count_is_limited)
{
	const unsigned first = COPIES_FOLLOWER + 1;

	copies_fill(copies_leader, 1, 10);
	for (unsigned i = 0; i < SNAPSHOT_SERVED_MAX; i++) {
		ask_as(first + i);
		ck_assert_int_eq(ask_open(10 + i), 0);
		copies_fill(copies_leader, 11 + i, 11 + i);
	}
	ask_as(first + SNAPSHOT_SERVED_MAX);
	ck_assert_int_eq(ask_open(10 + SNAPSHOT_SERVED_MAX), TALLY_EBUSY);
	ck_assert_uint_eq(
	    copies_files(copies_leader, "copies"), SNAPSHOT_SERVED_MAX);
	ask_as(first + SNAPSHOT_SERVED_MAX - 1);
	ck_assert_int_eq(ask_range(MSG_SNAPSHOT_CLOSE, last_open.id, 0, 0), 0);
	COPIES_UNTIL(
	    copies_files(copies_leader, "copies") < SNAPSHOT_SERVED_MAX);
	ask_as(first + SNAPSHOT_SERVED_MAX);
	ck_assert_int_eq(ask_open(10 + SNAPSHOT_SERVED_MAX), 0);
}
END_TEST

/* The peer thread carries heartbeats and must never block. */
START_TEST(peer_thread_does_not_unlink)
{
	copies_fill(copies_leader, 1, 10);
	ask_as(4);
	ck_assert_int_eq(ask_open(10), 0);
	ck_assert_int_eq(ask_range(MSG_SNAPSHOT_CLOSE, last_open.id, 0, 0), 0);
	COPIES_UNTIL(is_removed());
	ck_assert(!pthread_equal(removed_by, copies_served_by()));
	COPIES_UNTIL(copies_files(copies_leader, "copies") == 0);
}
END_TEST

START_TEST(peer_holds_one_snapshot)
{
	copies_fill(copies_leader, 1, 10);
	for (unsigned i = 0; i < 2 * SNAPSHOT_SERVED_MAX; i++) {
		ck_assert_int_eq(ask_open(10 + i), 0);
		COPIES_UNTIL(copies_files(copies_leader, "copies") == 1);
		copies_fill(copies_leader, 11 + i, 11 + i);
	}
}
END_TEST

static void on_wait(void *completion)
{
	completion_wait(completion);
}

static void on_signal(void *completion)
{
	completion_signal(completion);
}

START_TEST(too_many_ranges_are_refused)
{
	static struct completion queued, sent;
	struct msg_range m = {.len = SNAPSHOT_READ_MAX};
	struct transport_call lc = {.id = COPIES_LEADER,
	    .type = MSG_SNAPSHOT_READ,
	    .timeout_ms = COPIES_WAIT_MS,
	    .cb = on_told};
	struct tally_buf body;
	unsigned before, requested = 40 * SNAPSHOT_READS_MAX;

	copies_fill(copies_leader, 1, 300);
	ck_assert_int_eq(ask_open(300), 0);
	m.id = last_open.id;
	tally_buf_init(&body, 256);
	msg_range_encode(&m, &body);
	lc.body = tally_buf_bytes(&body);
	before = count_told();
	/* The leader finds all requests at once, and so cannot keep up. */
	transport_post(copies_leader->link, on_wait, &sent);
	for (unsigned i = 0; i < requested; i++)
		transport_call(copies_follower->link, &lc);
	transport_post(copies_follower->link, on_signal, &queued);
	completion_wait(&queued);
	transport_post(copies_follower->link, on_signal, &sent);
	COPIES_UNTIL(count_told() == before + requested);
	ck_assert_uint_lt(metrics_get(METRIC_SNAPSHOT_SENT_BYTES),
	    (uint64_t)requested * SNAPSHOT_READ_MAX);
	expect_range(m.id, 0, 1, 0);
	tally_buf_fini(&body);
}
END_TEST

START_TEST(leftovers_are_removed_at_start)
{
	char path[4096];

	copies_stop(COPIES_LEADER);
	(void)snprintf(
	    path, sizeof(path), "%s/copies/1234.mdb", copies_leader->f.dir);
	ck_assert_int_eq(mkfifo(path, 0600), 0);
	copies_start(COPIES_LEADER);
	ck_assert_uint_eq(copies_files(copies_leader, "copies"), 0);
}
END_TEST

START_TEST(no_space_at_the_server)
{
	copies_stop(COPIES_LEADER);
	copies_leader->min_free_bytes = 1ULL << 60;
	copies_start(COPIES_LEADER);
	copies_fill(copies_leader, 1, 300);
	snapshot_fetch(copies_follower->copy, COPIES_LEADER, 300);
	COPIES_UNTIL(
	    metrics_get(METRIC_COPIES_FAILED) == 2); /* on either side */
	COPIES_UNTIL(copies_is_idle());
	COPIES_UNTIL(copies_files(copies_leader, "copies") == 0);
	ck_assert_int_eq(ask_open(300), TALLY_EFULL);
	copies_fill(copies_leader, 301, 310);
}
END_TEST

static void on_open(void)
{
	copies_open();
	asker = COPIES_FOLLOWER;
}

int main(void)
{
	const TTest *const tests[] = {concurrent_requests_share_a_snapshot,
	    bad_requests_are_refused, snapshot_count_is_limited,
	    peer_thread_does_not_unlink, peer_holds_one_snapshot,
	    too_many_ranges_are_refused, leftovers_are_removed_at_start,
	    no_space_at_the_server};

	if (sodium_init() < 0)
		return 1;
	return RUN_TESTS_WITHIN("copy_serve", on_open, copies_close, tests);
}
