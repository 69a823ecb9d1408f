// SPDX-License-Identifier: Apache-2.0
/* Tests of snapshot transfer under faults. SNAPSHOT_TCP selects the real
 * transport and omits the tests that need the fake one. */
#include <config.h>

#include "lib/snapshots.h"

#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#ifndef SNAPSHOT_TCP
#include "lib/fake_transport.h"
#endif
#include "lib/run.h"
#include "daemon/metrics/metrics.h"

static _Atomic bool is_full;
static _Atomic bool is_held;    /* block the writing of received ranges */
static _Atomic bool is_blocked; /* such a write has begun */

/* Overrides the libc function for the whole process. */
ssize_t pwrite(int fd, const void *p, size_t len, off_t at)
{
	const struct iovec v = {
	    .iov_base = (void *)(uintptr_t)p, .iov_len = len};

	if (len == SNAPSHOT_READ_MAX && atomic_load(&is_full)) {
		errno = ENOSPC;
		return -1;
	}
	while (len == SNAPSHOT_READ_MAX && is_held &&
	       metrics_get(METRIC_SNAPSHOT_SENT_BYTES)) {
		is_blocked = true;
		copies_nap();
	}
	return pwritev(fd, &v, 1, at);
}

/* Request the snapshot repeatedly, as the Raft thread does. */
static void fetch(uint64_t from, uint64_t index)
{
	int64_t end = tally_clock_mono_ms() + COPIES_WAIT_MS;

	while (atomic_load(&copies_follower->node.applied) < index &&
	       tally_clock_mono_ms() < end) {
		snapshot_fetch(copies_follower->copy, from, index);
		copies_nap();
	}
	ck_assert_uint_ge(atomic_load(&copies_follower->node.applied), index);
}

static void expect_equal(const struct member *with)
{
	struct store_state l =
	    applier_state(&copies_members[with - copies_members].f);
	struct store_state f = applier_state(&copies_follower->f);

	ck_assert_uint_eq(l.applied_index, f.applied_index);
	ck_assert(state_hash_eq(&l.hash, &f.hash));
}

static uint64_t part_size(void)
{
	char path[4096];
	struct stat st;

	(void)snprintf(path, sizeof(path), "%s/state/%s/part",
	    copies_follower->f.dir, STORE_NEW_DIR);
	return stat(path, &st) < 0 ? 0 : (uint64_t)st.st_size;
}

START_TEST(fetch_brings_the_state)
{
	copies_fill(copies_leader, 1, 300);
	copies_fill(copies_follower, 1, 10);
	fetch(COPIES_LEADER, 300);
	expect_equal(copies_leader);
	COPIES_UNTIL(copies_is_idle());
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_MADE), 1);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_FETCHED), 1);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_FAILED), 0);
	ck_assert_uint_gt(metrics_get(METRIC_SNAPSHOT_SENT_BYTES), 300 * 20000);
	ck_assert_uint_eq(metrics_get(METRIC_SNAPSHOT_SENT_BYTES),
	    metrics_get(METRIC_SNAPSHOT_RECEIVED_BYTES));
	ck_assert_uint_gt(atomic_load(&copies_leader->node.pins), 0);
	/* The follower has closed the snapshot. */
	COPIES_UNTIL(copies_files(copies_leader, "copies") == 0);
	ck_assert_uint_eq(
	    copies_files(copies_follower, "state/" STORE_NEW_DIR), 0);
	copies_fill(copies_leader, 301, 320);
	copies_fill(copies_follower, 301, 320);
	expect_equal(copies_leader);
	/* Raft repeats its request until it is notified. */
	atomic_store(&copies_follower->node.applied, 0);
	fetch(COPIES_LEADER, 300);
	ck_assert_uint_eq(atomic_load(&copies_follower->node.applied), 320);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_FETCHED), 1);
}
END_TEST

#ifndef SNAPSHOT_TCP
/* --- network faults */

static _Atomic unsigned ranges;    /* replies seen */
static _Atomic unsigned cut_at;    /* disconnect after this many; 0 = never */
static _Atomic unsigned lose_each; /* every nth; 0 = none */
static _Atomic unsigned flip_at;

static void on_answer(uint16_t type, int *err, struct tally_buf *body)
{
	unsigned n = atomic_load(&ranges) + 1;

	if (type != MSG_SNAPSHOT_READ || *err)
		return;
	if (atomic_load(&lose_each) && n % atomic_load(&lose_each) == 0)
		*err = TALLY_EUNKNOWN;
	if (n == atomic_load(&flip_at))
		body->p[body->len / 2] ^= 1;
	if (atomic_load(&cut_at) && n >= atomic_load(&cut_at)) {
		fake_transport_cut(COPIES_LEADER, true);
		*err = TALLY_EUNKNOWN;
	}
	atomic_store(&ranges, n);
}

static void meddle(unsigned cut, unsigned lose, unsigned flip)
{
	atomic_store(&ranges, 0);
	atomic_store(&cut_at, cut);
	atomic_store(&lose_each, lose);
	atomic_store(&flip_at, flip);
	fake_transport_on_answer(on_answer);
}

static void heal(void)
{
	fake_transport_on_answer(NULL); /* no further disconnects */
	fake_transport_cut(COPIES_LEADER, false);
}

/* Disconnect the leader after a few megabytes of a 1000-entry snapshot. */
static void fetch_half(void)
{
	copies_fill(copies_leader, 1, 1000);
	meddle(8, 0, 0);
	snapshot_fetch(copies_follower->copy, COPIES_LEADER, 1000);
	COPIES_UNTIL(atomic_load(&ranges) >= 8);
	COPIES_UNTIL(part_size() >= 3 << 20);
	/* The transfer begins before the source has finished its copy. */
	COPIES_UNTIL(metrics_get(METRIC_COPIES_MADE) >= 1);
}

START_TEST(lost_replies_are_retried)
{
	copies_fill(copies_leader, 1, 1000);
	meddle(0, 3, 0);
	fetch(COPIES_LEADER, 1000);
	expect_equal(copies_leader);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_FAILED), 0);
	/* Each range is received once despite the losses. */
	ck_assert_uint_ge(metrics_get(METRIC_SNAPSHOT_SENT_BYTES),
	    metrics_get(METRIC_SNAPSHOT_RECEIVED_BYTES) + (2 << 20));
}
END_TEST

START_TEST(transfer_resumes_after_disconnect)
{
	unsigned percent;

	fetch_half();
	ck_assert(snapshot_is_fetching(copies_follower->copy, &percent));
	ck_assert_uint_gt(percent, 0);
	ck_assert_uint_lt(percent, 100);
	heal();
	fetch(COPIES_LEADER, 1000);
	expect_equal(copies_leader);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_MADE), 1);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_FAILED), 0);
	/* 20 MB and a few pages: nothing was received twice */
	ck_assert_uint_lt(
	    metrics_get(METRIC_SNAPSHOT_RECEIVED_BYTES), 25 << 20);
}
END_TEST

START_TEST(transfer_resumes_after_restart)
{
	uint64_t part;

	fetch_half();
	copies_stop(COPIES_FOLLOWER);
	part = part_size();
	applier_stop(&copies_follower->f);
	store_close(copies_follower->f.store);
	applier_reopen(&copies_follower->f);
	ck_assert_uint_eq(part_size(), part);
	heal();
	metrics_init(0);
	copies_start(COPIES_FOLLOWER);
	fetch(COPIES_LEADER, 1000);
	expect_equal(copies_leader);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_MADE), 0);
	ck_assert_uint_lt(
	    metrics_get(METRIC_SNAPSHOT_RECEIVED_BYTES) + part, 25 << 20);
}
END_TEST

START_TEST(restarted_server_has_a_new_snapshot)
{
	fetch_half();
	copies_stop(COPIES_LEADER);
	ck_assert_uint_eq(copies_files(copies_leader, "copies"), 0);
	copies_fill(copies_leader, 1001, 1010);
	copies_start(COPIES_LEADER);
	heal();
	fetch(COPIES_LEADER, 1000);
	expect_equal(copies_leader);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_MADE), 2);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_FAILED), 1);
}
END_TEST

START_TEST(abandoned_part_is_removed)
{
	copies_stop(COPIES_FOLLOWER);
	copies_follower->keep_ms = 300;
	copies_start(COPIES_FOLLOWER);
	fetch_half();
	copies_stop(COPIES_FOLLOWER);
	copies_start(COPIES_FOLLOWER);
	COPIES_UNTIL(
	    copies_files(copies_follower, "state/" STORE_NEW_DIR) == 0);
	heal();
	fetch(COPIES_LEADER, 1000);
	expect_equal(copies_leader);
}
END_TEST

START_TEST(idle_snapshot_is_removed)
{
	copies_fill(copies_leader, 1, 10);
	copies_stop(COPIES_LEADER);
	copies_leader->keep_ms = 300;
	copies_start(COPIES_LEADER);
	meddle(1, 0, 0);
	COPIES_UNTIL((snapshot_fetch(copies_follower->copy, COPIES_LEADER, 10),
	    atomic_load(&ranges) >= 1));
	COPIES_UNTIL(copies_files(copies_leader, "copies") == 0);
	heal();
	COPIES_UNTIL(copies_is_idle());
	fetch(COPIES_LEADER, 10);
	expect_equal(copies_leader);
}
END_TEST

START_TEST(corrupt_snapshot_is_not_used)
{
	const char *data = "state/" STORE_NEW_DIR "/data.mdb";
	int dir = open(copies_follower->f.dir, O_RDONLY | O_DIRECTORY);

	copies_fill(copies_leader, 1, 300);
	copies_fill(copies_follower, 1, 10);
	meddle(0, 0, 2);
	snapshot_fetch(copies_follower->copy, COPIES_LEADER, 300);
	COPIES_UNTIL(metrics_get(METRIC_COPIES_FAILED) == 1);
	COPIES_UNTIL(copies_is_idle());
	ck_assert_uint_eq(apply_visible(copies_follower->f.apply), 10);
	ck_assert_uint_eq(part_size(), 0);
	/* A snapshot that cannot be renamed is not used either. */
	RUN_MUST(mkdirat(dir, data, 0700) == 0);
	COPIES_UNTIL((snapshot_fetch(copies_follower->copy, COPIES_LEADER, 300),
	    metrics_get(METRIC_COPIES_FAILED) == 2));
	ck_assert_uint_eq(part_size(), 0);
	RUN_MUST(unlinkat(dir, data, AT_REMOVEDIR) == 0 && close(dir) == 0);
	fetch(COPIES_LEADER, 300);
	expect_equal(copies_leader);
	/* The source has verified the second, and offered it twice. */
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_MADE), 2);
}
END_TEST

START_TEST(another_leader_takes_over)
{
	struct member *m = &copies_members[COPIES_SPARE_LEADER];

	applier_open(&m->f, store_cluster_id(copies_leader->f.store));
	m->f.value_bytes = 20000;
	copies_start(COPIES_SPARE_LEADER);
	copies_fill(copies_leader, 1, 300);
	copies_fill(m, 1, 305);
	meddle(2, 0, 0);
	snapshot_fetch(copies_follower->copy, COPIES_LEADER, 300);
	COPIES_UNTIL(atomic_load(&ranges) >= 2);
	fake_transport_on_answer(NULL); /* still disconnected */
	fetch(COPIES_SPARE_LEADER, 305);
	expect_equal(m);
}
END_TEST

#endif
/* --- without space */

START_TEST(no_space_at_the_client)
{
	copies_stop(COPIES_FOLLOWER);
	copies_follower->min_free_bytes = 1ULL << 60;
	copies_start(COPIES_FOLLOWER);
	copies_fill(copies_leader, 1, 300);
	copies_fill(copies_follower, 1, 10);
	snapshot_fetch(copies_follower->copy, COPIES_LEADER, 300);
	COPIES_UNTIL(metrics_get(METRIC_COPIES_FAILED) == 1);
	COPIES_UNTIL(copies_is_idle());
	ck_assert_uint_eq(part_size(), 0);
	ck_assert_uint_eq(metrics_get(METRIC_SNAPSHOT_RECEIVED_BYTES), 0);
	/* Retries are delayed. */
	for (int i = 0; i < 100; i++) {
		snapshot_fetch(copies_follower->copy, COPIES_LEADER, 300);
		copies_nap();
	}
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_FAILED), 1);
	copies_fill(copies_follower, 11, 300);
	expect_equal(copies_leader);
}
END_TEST

static _Atomic uint64_t made_when_full;

static void on_full(const void *arg)
{
	(void)arg;
	if (!made_when_full)
		made_when_full = metrics_get(METRIC_COPIES_MADE);
}

START_TEST(only_a_verified_snapshot_justifies_deleting_files)
{
	copies_stop(COPIES_FOLLOWER);
	copies_follower->min_free_bytes = 1ULL << 60;
	copies_follower->full_ms = 1;
	copies_follower->on_full = on_full;
	copies_start(COPIES_FOLLOWER);
	copies_fill(copies_leader, 1, 10);
	COPIES_UNTIL((snapshot_fetch(copies_follower->copy, COPIES_LEADER, 10),
	    made_when_full != 0));
	ck_assert_uint_eq(made_when_full, 2); /* the first is not verified */
}
END_TEST

#ifndef SNAPSHOT_TCP
/* If the disk fills midway, only the partial file is deleted before a retry. */
START_TEST(disk_fills_midway)
{
	copies_stop(COPIES_FOLLOWER);
	copies_follower->full_ms = 500;
	copies_start(COPIES_FOLLOWER);
	copies_fill(copies_follower, 1, 10);
	fetch_half();
	atomic_store(&is_full, true);
	heal();
	COPIES_UNTIL(metrics_get(METRIC_COPIES_FAILED) == 1);
	COPIES_UNTIL(copies_is_idle());
	ck_assert_uint_eq(part_size(), 0);
	ck_assert_uint_eq(apply_visible(copies_follower->f.apply), 10);
	copies_fill(copies_follower, 11, 12);
	COPIES_UNTIL(
	    (snapshot_fetch(copies_follower->copy, COPIES_LEADER, 1000),
		metrics_get(METRIC_COPIES_FAILED) == 2));
	ck_assert_uint_eq(part_size(), 0);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_MADE), 1);
	atomic_store(&is_full, false);
	fetch(COPIES_LEADER, 1000);
	expect_equal(copies_leader);
	ck_assert_uint_eq(metrics_get(METRIC_COPIES_FAILED), 2);
}
END_TEST

#endif
/* --- concurrency */

START_TEST(transfer_blocks_neither_node)
{
	uint64_t next = 1001;
	unsigned percent, during = 0, blocked = 0;

	copies_leader->f.value_bytes = copies_follower->f.value_bytes = 200000;
	for (uint64_t i = 1; i <= 1000; i += 50)
		copies_fill(copies_leader, i, i + 49);
	copies_fill(copies_follower, 1, 1);
	copies_leader->f.value_bytes = copies_follower->f.value_bytes = 100;
	is_held = true;
	snapshot_fetch(copies_follower->copy, COPIES_LEADER, 1000);
	COPIES_UNTIL(snapshot_is_fetching(copies_follower->copy, &percent));
	while (snapshot_is_fetching(copies_follower->copy, &percent)) {
		copies_fill(copies_leader, next, next);
		/* Keep applying entries that the snapshot covers. */
		ck_assert_int_eq(apply_flush(copies_follower->f.apply,
				     2 + during % 900, COPIES_WAIT_MS),
		    0);
		next++;
		during++;
		if (is_blocked && ++blocked > 10)
			is_held = false;
	}
	ck_assert_uint_gt(blocked, 10);
	ck_assert_uint_ge(atomic_load(&copies_follower->node.applied), 1000);
	applier_push(&copies_follower->f,
	    atomic_load(&copies_follower->node.applied) + 1, next - 1, false);
	applier_flush(&copies_follower->f, next - 1);
	expect_equal(copies_leader);
}
END_TEST

START_RANDOM_TEST(either_may_stop_at_any_time, 1)
{
	uint64_t seed = run_seed();

	copies_fill(copies_leader, 1, 300);
	for (int i = 0; i < 40; i++) {
		struct timespec t = {
		    .tv_nsec = (long)(run_rand(&seed) % 60) * 1000000};

		snapshot_fetch(
		    copies_follower->copy, COPIES_LEADER, 300 + (uint64_t)i);
		(void)nanosleep(&t, NULL);
		copies_stop(i % 2 ? COPIES_FOLLOWER : COPIES_LEADER);
		if (i % 4 == 1) {
			applier_stop(&copies_follower->f);
			store_close(copies_follower->f.store);
			applier_reopen(&copies_follower->f);
		}
		copies_fill(
		    copies_leader, 301 + (uint64_t)i, 301 + (uint64_t)i);
		copies_start(i % 2 ? COPIES_FOLLOWER : COPIES_LEADER);
	}
	fetch(COPIES_LEADER, 340);
	expect_equal(copies_leader);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {fetch_brings_the_state,
#ifndef SNAPSHOT_TCP
	    lost_replies_are_retried, transfer_resumes_after_disconnect,
	    transfer_resumes_after_restart, restarted_server_has_a_new_snapshot,
	    abandoned_part_is_removed, idle_snapshot_is_removed,
	    corrupt_snapshot_is_not_used, another_leader_takes_over,
	    disk_fills_midway,
#endif
	    no_space_at_the_client,
	    only_a_verified_snapshot_justifies_deleting_files,
	    transfer_blocks_neither_node, either_may_stop_at_any_time};

	if (sodium_init() < 0)
		return 1;
	return RUN_TESTS_WITHIN("copy", copies_open, copies_close, tests);
}
