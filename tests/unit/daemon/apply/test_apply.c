// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/apply/apply.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "lib/applier.h"
#include "lib/run.h"
#include "daemon/metrics/metrics.h"
#include "daemon/apply/change_buffer.h"
#include "wire/record/entry.h"

/* Tests of the apply thread: hashes, flushes and snapshot installation. */

enum { SLOW_US = 60000000 }; /* commit only on request */

static struct applier leader, a;

static void on_open(void)
{
	metrics_init(0);
	memset(&leader, 0, sizeof(leader));
	memset(&a, 0, sizeof(a));
	a.commit_delay_us = leader.commit_delay_us = SLOW_US;
	applier_open(&leader, NULL);
	applier_open(&a, store_cluster_id(leader.store));
}

static void on_close(void)
{
	applier_close(&a);
	applier_close(&leader);
}

struct swapped {
	struct applier *a;
	unsigned count;
	int err;
	uint64_t index;
};

static void on_swapped(int err, uint64_t index, void *arg)
{
	struct swapped *s = arg;

	pthread_mutex_lock(&s->a->lock);
	s->count++;
	s->err = err;
	s->index = index;
	pthread_cond_broadcast(&s->a->moved);
	pthread_mutex_unlock(&s->a->lock);
}

static struct swapped swap(void)
{
	struct swapped s = {.a = &a};

	apply_swap(a.apply, on_swapped, &s);
	applier_wait(&a, &s.count, 1);
	return s;
}

static void expect_equal(void)
{
	struct store_state l = applier_state(&leader);
	struct store_state f = applier_state(&a);

	ck_assert(state_hash_eq(&l.hash, &f.hash));
	ck_assert_uint_eq(l.applied_index, f.applied_index);
	ck_assert_uint_eq(l.revision, f.revision);
	ck_assert_int_eq(l.clock_ns, f.clock_ns);
}

/* --- hashes */

START_TEST(equal_states_have_equal_hashes)
{
	struct apply_hash l[APPLY_HASHES + 1], f[APPLY_HASHES + 1];
	uint64_t last = APPLY_HASH_EVERY * (APPLY_HASHES + 2) + 3;
	size_t n;

	applier_push(&leader, 1, last, false);
	applier_push(&a, 1, last, true);
	/* Raft's internal entries do not displace the last command's hash. */
	applier_flush(&leader, last + 1);
	applier_flush(&a, last);
	n = apply_hashes(leader.apply, l, APPLY_HASHES + 1);
	ck_assert_uint_eq(n, APPLY_HASHES);
	ck_assert_uint_eq(apply_hashes(a.apply, f, APPLY_HASHES + 1), n);
	for (size_t i = 0; i < n; i++) {
		ck_assert_uint_eq(
		    l[i].index, i + 1 == n ? last : APPLY_HASH_EVERY * (i + 4));
		ck_assert_uint_eq(l[i].index, f[i].index);
		ck_assert(state_hash_eq(&l[i].hash, &f[i].hash));
	}
	ck_assert_uint_eq(apply_hashes(a.apply, f, 2), 2);
	ck_assert_uint_eq(f[0].index, l[n - 2].index);
	ck_assert_uint_eq(f[1].index, last);
}
END_TEST

START_TEST(hashes_reveal_divergence)
{
	struct apply_hash l[APPLY_HASHES], f[APPLY_HASHES];

	a.value_bytes = 1;
	applier_push(&leader, 1, APPLY_HASH_EVERY, false);
	applier_push(&a, 1, APPLY_HASH_EVERY, false);
	applier_flush(&leader, APPLY_HASH_EVERY);
	applier_flush(&a, APPLY_HASH_EVERY);
	ck_assert_uint_eq(apply_hashes(leader.apply, l, APPLY_HASHES), 1);
	ck_assert_uint_eq(apply_hashes(a.apply, f, APPLY_HASHES), 1);
	ck_assert_uint_eq(l[0].index, f[0].index);
	ck_assert(!state_hash_eq(&l[0].hash, &f[0].hash));
}
END_TEST

/* --- flush and backlog */

START_TEST(flush_has_a_deadline)
{
	applier_hold(&a, 1);
	applier_push(&a, 2, 3, false);
	ck_assert_int_eq(apply_flush(a.apply, 3, 20), TALLY_EAGAIN);
	ck_assert_int_eq(apply_flush(a.apply, 3, 0), TALLY_EAGAIN);
	applier_go(&a);
	applier_flush(&a, 3);
	ck_assert_uint_eq(apply_visible(a.apply), 3);
}
END_TEST

/* Otherwise retrying a slow flush could never succeed. */
START_TEST(durable_index_is_not_flushed_again)
{
	applier_push(&a, 1, 3, false);
	applier_flush(&a, 3);
	applier_hold(&a, 4); /* visible, not durable */
	ck_assert_int_eq(apply_flush(a.apply, 3, 0), 0);
	ck_assert_int_eq(apply_flush(a.apply, 4, 0), TALLY_EAGAIN);
	applier_go(&a);
	applier_flush(&a, 4);
}
END_TEST

static unsigned drained;

static void on_drained(void *arg)
{
	struct applier *f = arg;

	pthread_mutex_lock(&f->lock);
	drained++;
	pthread_cond_broadcast(&f->moved);
	pthread_mutex_unlock(&f->lock);
}

START_TEST(drained_queue_is_reported_once)
{
	apply_on_drained(a.apply, 2000, 1000, on_drained, &a);
	applier_push(&a, 1, 3, false);
	applier_flush(&a, 3);
	ck_assert_uint_eq(drained, 0);
	a.value_bytes = 500;
	applier_hold(&a, 4);
	applier_push(&a, 5, 20, false);
	ck_assert_uint_gt(apply_queue_bytes(a.apply), 2000);
	applier_go(&a);
	apply_want(a.apply, 20);
	applier_wait(&a, &drained, 1);
	applier_push(&a, 21, 21, false);
	applier_flush(&a, 21);
	ck_assert_uint_eq(drained, 1);
}
END_TEST

START_TEST(a_full_backlog_is_committed_at_once)
{
	drained = 0;
	apply_on_drained(a.apply, 2000, 1000, on_drained, &a);
	a.value_bytes = 2000;
	applier_push(&a, 1, 1, false);
	applier_wait(&a, &drained, 1);
}
END_TEST

/* --- readers */

START_TEST(entry_marks_only_its_paths)
{
	struct tally_bytes other = tally_bytes_str("other");
	uint8_t buf[ENTRY_KEY_MAX];
	struct tally_bytes key =
	    entry_key(buf, TALLY_SPACE_KEYS, 1, tally_bytes_str("k7"));

	ck_assert_uint_eq(apply_touched(a.apply, key), 0);
	applier_push(&a, 1, 7, true);
	applier_wait(&a, &a.answered, 7);
	ck_assert_uint_eq(apply_touched(a.apply, key), 7);
	ck_assert_uint_eq(apply_touched(a.apply, other), 0);
	ck_assert_uint_eq(apply_executed_revision(a.apply), 7);
	ck_assert_uint_eq(apply_visible(a.apply), 0);
}
END_TEST

START_TEST(a_stream_hastens_one_commit)
{
	applier_push(&a, 1, 1, false);
	apply_want_soon(a.apply);
	applier_wait(&a, &a.visible, 1);
	applier_push(&a, 2, 2, true);
	applier_wait(&a, &a.answered, 1);
	ck_assert_uint_eq(apply_visible(a.apply), 1);
}
END_TEST

/* Borrow the transaction, waiting for on_visible after each refusal. */
static struct store_txn *borrow(uint64_t index)
{
	for (;;) {
		struct store_txn *t;
		unsigned seen;

		pthread_mutex_lock(&a.lock);
		seen = a.visible;
		pthread_mutex_unlock(&a.lock);
		t = apply_borrow(a.apply, index, index);
		if (t)
			return t;
		applier_wait(&a, &a.visible, seen + 1);
	}
}

START_TEST(a_borrower_reads_uncommitted_entries)
{
	struct query_scope scope;
	struct store_txn *t;
	struct entry e;

	ck_assert_ptr_null(apply_borrow(a.apply, 7, 7));
	applier_push(&a, 1, 7, true);
	t = borrow(7);
	ck_assert_int_eq(query_scope(t, TALLY_SPACE_KEYS,
			     tally_bytes_str("default"), &scope),
	    0);
	ck_assert_int_eq(query_entry(t, &scope, tally_bytes_str("k7"), &e), 0);
	ck_assert(tally_bytes_eq(e.value, tally_bytes_str("7 ")));
	apply_return(a.apply);
	ck_assert_ptr_null(apply_borrow(a.apply, 8, 7));
	ck_assert_ptr_null(apply_borrow(a.apply, 7, 8));
	ck_assert_uint_eq(apply_visible(a.apply), 0);
}
END_TEST

START_TEST(the_thread_pauses_for_a_borrower)
{
	applier_push(&a, 1, 1, true);
	(void)borrow(1);
	applier_push(&a, 2, 3, true);
	ck_assert_int_eq(apply_flush(a.apply, 3, 50), TALLY_EAGAIN);
	ck_assert_uint_eq(apply_executed(a.apply), 1);
	ck_assert_uint_eq(apply_visible(a.apply), 0);
	apply_return(a.apply);
	applier_wait(&a, &a.answered, 3);
}
END_TEST

/* --- change buffer */

static int on_change(const struct fsm_change *c, void *arg)
{
	uint64_t *last = arg;

	ck_assert_uint_eq(c->revision, *last + 1);
	ck_assert_int_eq(c->path.p[0], 'k');
	*last = c->revision;
	return 0;
}

static int read_changes(uint64_t from, uint64_t to)
{
	uint64_t last = from, now;
	int err = change_buffer_read(
	    apply_recent(a.apply), from, &now, on_change, &last);

	ck_assert_uint_eq(now, to);
	ck_assert(err || last == to);
	return err;
}

START_TEST(changes_are_buffered_before_commit)
{
	change_buffer_want(apply_recent(a.apply), true);
	applier_push(&a, 1, 3, true);
	applier_wait(&a, &a.answered, 3);
	applier_wait(&a, &a.visible, 1); /* subscribers are notified */
	ck_assert_uint_eq(apply_visible(a.apply), 0);
	ck_assert_int_eq(read_changes(0, 3), 0);
	ck_assert_int_eq(read_changes(2, 3), 0);
	ck_assert_int_eq(read_changes(3, 3), 0);
}
END_TEST

START_TEST(old_changes_are_dropped)
{
	enum { MANY = CHANGE_BUFFER_BYTES_MAX / 50 };

	applier_push(&a, 1, 9, true); /* no subscribers */
	applier_wait(&a, &a.answered, 9);
	change_buffer_want(apply_recent(a.apply), true);
	ck_assert_int_eq(read_changes(9, 9), 0);
	ck_assert_int_eq(read_changes(8, 9), TALLY_ERANGE);
	applier_push(&a, 10, MANY, true);
	applier_wait(&a, &a.answered, MANY);
	ck_assert_int_eq(read_changes(9, MANY), TALLY_ERANGE);
	ck_assert_int_eq(read_changes(MANY - 100, MANY), 0);
	change_buffer_want(apply_recent(a.apply), false);
	applier_push(&a, MANY + 1, MANY + 1, true);
	applier_wait(&a, &a.answered, MANY + 1);
	ck_assert_int_eq(read_changes(MANY, MANY + 1), TALLY_ERANGE);
}
END_TEST

/* --- snapshot installation */

START_TEST(swap_takes_the_leaders_state)
{
	struct apply_hash h[APPLY_HASHES];
	struct swapped s;

	change_buffer_want(apply_recent(a.apply), true);
	applier_push(&leader, 1, 600, false);
	applier_flush(&leader, 600);
	applier_fetch(&a, &leader);
	s = swap();
	ck_assert_int_eq(s.err, 0);
	ck_assert_uint_eq(s.index, 600);
	ck_assert_uint_eq(apply_executed(a.apply), 600);
	ck_assert_uint_eq(apply_visible(a.apply), 600);
	ck_assert_uint_eq(apply_touched(a.apply, tally_bytes_str("any")), 600);
	ck_assert_uint_ge(a.visible, 1);
	ck_assert_int_eq(read_changes(599, 600), TALLY_ERANGE);
	ck_assert_int_eq(read_changes(600, 600), 0);
	ck_assert_uint_eq(apply_hashes(a.apply, h, APPLY_HASHES), 1);
	ck_assert_uint_eq(h[0].index, 600);
	expect_equal();
	applier_push(&leader, 601, 1100, false);
	applier_push(&a, 601, 1100, false);
	applier_flush(&leader, 1100);
	applier_flush(&a, 1100);
	expect_equal();
}
END_TEST

START_TEST(swap_drops_what_it_covers)
{
	struct swapped s = {.a = &a};

	applier_push(&leader, 1, 50, false);
	applier_flush(&leader, 50);
	applier_fetch(&a, &leader);
	applier_hold(&a, 1);
	/* Queue ten entries that the snapshot covers and ten after it. */
	applier_push(&a, 41, 60, true);
	apply_swap(a.apply, on_swapped, &s);
	applier_go(&a);
	applier_wait(&a, &s.count, 1);
	applier_wait(&a, &a.answered, 20);
	applier_push(
	    &a, 45, 50, true); /* the Raft thread is not notified yet */
	applier_flush(&a, 60);
	ck_assert_uint_eq(a.answered, 26);
	ck_assert_uint_eq(a.unknown, 16);
	ck_assert_uint_eq(apply_queue_bytes(a.apply), 0);
	applier_push(&leader, 51, 60, false);
	applier_flush(&leader, 60);
	expect_equal();
}
END_TEST

START_TEST(swap_ends_the_open_group)
{
	struct swapped s;

	applier_push(&leader, 1, 50, false);
	applier_flush(&leader, 50);
	applier_fetch(&a, &leader);
	applier_push(&a, 1, 20, true);
	applier_wait(&a, &a.answered, 20); /* executed, not committed */
	ck_assert_uint_eq(apply_visible(a.apply), 0);
	s = swap();
	ck_assert_int_eq(s.err, 0);
	ck_assert_uint_eq(s.index, 50);
	ck_assert_uint_eq(a.unknown, 0);
	ck_assert_uint_eq(apply_queue_bytes(a.apply), 0);
	expect_equal();
}
END_TEST

START_TEST(swap_does_not_go_back)
{
	char path[4096];
	struct swapped s;

	applier_push(&leader, 1, 50, false);
	applier_flush(&leader, 50);
	applier_fetch(&a, &leader);
	applier_push(&a, 1, 50, true);
	applier_wait(&a, &a.answered, 50);
	s = swap();
	ck_assert_int_eq(s.err, 0);
	ck_assert_uint_eq(s.index, 50);
	(void)snprintf(
	    path, sizeof(path), "%s/%s/data.mdb", a.state, STORE_NEW_DIR);
	ck_assert_int_ne(access(path, F_OK), 0);
	applier_flush(&a, 50);
	expect_equal();
}
END_TEST

START_TEST(refused_snapshot_changes_nothing)
{
	char path[4096];
	struct swapped s;

	applier_push(&leader, 1, 50, false);
	applier_flush(&leader, 50);
	applier_fetch(&a, &leader);
	(void)snprintf(
	    path, sizeof(path), "%s/%s/data.mdb", a.state, STORE_NEW_DIR);
	ck_assert_int_eq(truncate(path, 4096), 0);
	applier_push(&a, 1, 20, true);
	applier_wait(&a, &a.answered, 20);
	s = swap();
	ck_assert_int_eq(s.err, TALLY_ECORRUPT);
	ck_assert_uint_eq(s.index, 20);
	applier_push(&a, 21, 50, true);
	applier_flush(&a, 50);
	expect_equal();
}
END_TEST

static void *stop_main(void *arg)
{
	applier_stop(arg);
	return NULL;
}

START_TEST(swap_during_shutdown_fails)
{
	struct swapped s = {.a = &a};
	pthread_t thread;

	/* Stop the thread during a commit. */
	applier_hold(&a, 1);
	ck_assert_int_eq(pthread_create(&thread, NULL, stop_main, &a), 0);
	apply_swap(a.apply, on_swapped, &s);
	applier_go(&a);
	applier_wait(&a, &s.count, 1);
	ck_assert(s.err == TALLY_EAGAIN || s.err == TALLY_ENOTFOUND);
	ck_assert_uint_eq(s.index, 1);
	ck_assert_int_eq(pthread_join(thread, NULL), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    equal_states_have_equal_hashes,
	    hashes_reveal_divergence,
	    flush_has_a_deadline,
	    durable_index_is_not_flushed_again,
	    drained_queue_is_reported_once,
	    a_full_backlog_is_committed_at_once,
	    swap_takes_the_leaders_state,
	    swap_drops_what_it_covers,
	    swap_ends_the_open_group,
	    swap_does_not_go_back,
	    refused_snapshot_changes_nothing,
	    swap_during_shutdown_fails,
	    entry_marks_only_its_paths,
	    a_stream_hastens_one_commit,
	    a_borrower_reads_uncommitted_entries,
	    the_thread_pauses_for_a_borrower,
	    changes_are_buffered_before_commit,
	    old_changes_are_dropped,
	};

	return RUN_TESTS_WITHIN("apply", on_open, on_close, tests);
}
