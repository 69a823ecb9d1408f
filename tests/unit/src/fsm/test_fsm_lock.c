// SPDX-License-Identifier: Apache-2.0
/* Sessions, locks and fences. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "wire/record/lock.h"

enum { SHARED = 1 }; /* a flag of the helpers; 0 = exclusive */

static struct tfsm f;
static uint64_t ino; /* of the file "f" */

static void on_open(void)
{
	trial_open(&f);
	ck_assert_int_eq(tfsm_set(&f, "f", "v"), 0);
	ino = f.r.attr.ino;
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static uint64_t session(void)
{
	struct cmd op = tfsm_op(CMD_SESSION_OPEN, "");

	op.session.lease_ms = 15000;
	op.session.holder = tally_bytes_str("test");
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	return (uint64_t)f.r.number;
}

static int end(enum cmd_type type, uint64_t id)
{
	struct cmd op = tfsm_op(type, "");

	op.session.id = id;
	return tfsm_run(&f, &op);
}

static int run_lock(const struct cmd *op)
{
	int err = tfsm_run(&f, op);

	tfsm_audit(&f);
	return err;
}

/* flock(2): WAIT is the number of the request, 0 = does not wait. */
static int do_flock(uint64_t s, uint64_t owner, uint32_t flags, uint64_t wait)
{
	struct cmd op = tfsm_op(CMD_LOCK, "");

	op.lock.session.id = s;
	op.lock.owner = owner;
	op.ino = ino;
	op.lock.is_shared = flags & SHARED;
	op.lock.wait = wait;
	return run_lock(&op);
}

static int unflock(uint64_t s, uint64_t owner)
{
	struct cmd op = tfsm_op(CMD_UNLOCK, "");

	op.lock.session.id = s;
	op.lock.owner = owner;
	op.ino = ino;
	return run_lock(&op);
}

static int do_cancel(uint64_t s, uint64_t wait, bool is_posix)
{
	struct cmd op = tfsm_op(CMD_UNLOCK, "");

	op.lock.session.id = s;
	op.ino = ino;
	op.lock.wait = wait;
	op.lock.is_posix = is_posix;
	return run_lock(&op);
}

static struct cmd range(
    enum cmd_type type, uint64_t s, uint32_t flags, uint64_t from, uint64_t to)
{
	struct cmd op = tfsm_op(type, "");

	op.lock.session.id = s;
	op.lock.owner = 1;
	op.ino = ino;
	op.lock.is_posix = true;
	op.lock.is_shared = flags & SHARED;
	op.lock.start = from;
	op.lock.end = to;
	return op;
}

static int do_range(uint64_t s, uint32_t flags, uint64_t from, uint64_t to)
{
	struct cmd op = range(CMD_LOCK, s, flags, from, to);

	return run_lock(&op);
}

static int unrange(uint64_t s, uint64_t from, uint64_t to)
{
	struct cmd op = range(CMD_UNLOCK, s, 0, from, to);

	return run_lock(&op);
}

static char shown[4096];
static uint64_t shown_of; /* a session; all others are '?' */

static int on_lock(
    enum lock_kind kind, uint64_t of, const struct lock_entry *e, void *arg)
{
	size_t n = strlen(shown);
	char end_text[24] = "";

	(void)kind;
	(void)of;
	(void)arg;
	if (e->end != LOCK_END)
		(void)snprintf(end_text, sizeof(end_text), "%d", (int)e->end);
	(void)snprintf(shown + n, sizeof(shown) - n, "%s%s%c%d-%s ",
	    e->fence ? "" : "wait:", e->session == shown_of ? "" : "?",
	    e->type == LOCK_SHARED ? 's' : 'x', (int)e->start, end_text);
	return 0;
}

/* Grants and waits as text: "s0-9 x10- wait:?x0-". */
static const char *show(enum lock_kind kind, uint64_t of)
{
	struct store_txn *t;

	shown[0] = '\0';
	shown_of = of;
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_locks(t, kind, ino, on_lock, NULL), 0);
	store_abort(t);
	return shown;
}

static struct lock_counts counts(void)
{
	struct lock_counts n;
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_lock_counts(t, &n), 0);
	store_abort(t);
	return n;
}

static uint64_t fence(void)
{
	struct store_txn *t;
	uint64_t n = 0;
	int err;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	err = query_fence(t, ino, &n);
	ck_assert(err == 0 || err == TALLY_ENODATA);
	store_abort(t);
	return n;
}

START_TEST(exclusive_lock_has_one_holder)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert(f.r.succeeded && f.r.has_number);
	ck_assert_int_eq(do_flock(b, 1, 0, 0), TALLY_ELOCKED);
	ck_assert_int_eq(do_flock(a, 2, 0, 0), TALLY_ELOCKED);
	ck_assert_int_eq(do_flock(b, 1, SHARED, 0), TALLY_ELOCKED);
	ck_assert_int_eq(unflock(a, 2), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, a), "x0- ");
	ck_assert_int_eq(unflock(a, 1), 0);
	ck_assert_int_eq(unflock(a, 1), 0);
	ck_assert_int_eq(do_flock(b, 1, 0, 0), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, b), "x0- ");
}
END_TEST

START_TEST(shared_lock_has_many_holders)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_flock(a, 1, SHARED, 0), 0);
	ck_assert_int_eq(do_flock(a, 2, SHARED, 0), 0);
	ck_assert_int_eq(do_flock(b, 1, SHARED, 0), 0);
	ck_assert_int_eq(do_flock(b, 2, 0, 0), TALLY_ELOCKED);
	ck_assert_uint_eq(counts().locks, 3);
}
END_TEST

static int fenced_set(struct cmd_fence by, const char *value)
{
	struct cmd op = tfsm_op_value(CMD_SET, "data", value);

	op.fence = by;
	op.idem = op.value;
	return tfsm_run(&f, &op);
}

START_TEST(fenced_write_needs_both_sessions)
{
	enum { NONE, ALIVE, ENDED, STATES };
	const uint64_t ids[STATES] = {0, session(), session()};

	ck_assert_int_eq(end(CMD_SESSION_EXPIRE, ids[ENDED]), 0);
	for (int i = 0; i < STATES * STATES; i++) {
		const int own = i / STATES, job = i % STATES;
		const int expected =
		    own == ENDED || job == ENDED ? TALLY_ESESSION : 0;
		const char value[] = {(char)('a' + i), '\0'};
		struct cmd_fence by = {.session = ids[own], .job = ids[job]};

		ck_assert_int_eq(fenced_set(by, value), expected);
		by.job = 0; /* a retry through a node that omits it */
		ck_assert_int_eq(fenced_set(by, value), expected);
	}
}
END_TEST

START_TEST(a_lock_request_cancels_abandoned_writes)
{
	const struct cmd_fence before = {.session = session()};
	struct cmd_fence after = before;
	struct cmd op = tfsm_op(CMD_LOCK, "");

	after.abandoned = op.fence.abandoned = 1;
	op.lock.session.id = before.session;
	op.ino = ino;
	/* Any client can name the session in a write. */
	ck_assert_int_eq(fenced_set(after, "a"), 0);
	ck_assert_int_eq(fenced_set(before, "b"), 0);
	ck_assert_int_eq(run_lock(&op), 0);
	ck_assert_int_eq(fenced_set(before, "b"), 0); /* its saved result */
	ck_assert_int_eq(fenced_set(before, "c"), TALLY_EAGAIN);
	ck_assert_int_eq(fenced_set(after, "c"), 0);
}
END_TEST

START_TEST(fenced_write_needs_its_lock)
{
	uint64_t a = session(), b = session();
	struct cmd_fence grant = {.session = a, .ino = ino}, any = grant;
	struct cmd_fence alive = {.session = a};

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	grant.number = fence();
	ck_assert_int_eq(fenced_set(grant, "held"), 0);
	ck_assert_int_eq(unflock(a, 1), 0);
	ck_assert_int_eq(fenced_set(grant, "held"), 0); /* a retry */
	ck_assert_int_eq(do_flock(b, 1, 0, 0), 0);
	ck_assert_int_eq(do_flock(a, 1, 0, 1), 0);
	ck_assert_int_eq(fenced_set(any, "waiting"), TALLY_ESESSION);
	ck_assert_int_eq(unflock(b, 1), 0);
	ck_assert_int_eq(fenced_set(grant, "old grant"), TALLY_ESESSION);
	ck_assert_int_eq(fenced_set(any, "new grant"), 0);
	ck_assert_int_eq(fenced_set(alive, "session"), 0);
	ck_assert_int_eq(end(CMD_SESSION_EXPIRE, a), 0);
	ck_assert_int_eq(fenced_set(alive, "late"), TALLY_ESESSION);
	ck_assert(tfsm_has(&f, "data", "session"));
}
END_TEST

START_TEST(a_fencing_number_is_greater_than_all_before)
{
	uint64_t a = session(), b = session(), first;

	ck_assert_uint_gt(b, a);
	ck_assert_uint_eq(fence(), 0);
	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	first = (uint64_t)f.r.number;
	ck_assert_uint_gt(first, b);
	ck_assert_uint_eq(fence(), first);
	/* Repeating the request returns the same grant. */
	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_uint_eq((uint64_t)f.r.number, first);
	ck_assert_int_eq(do_flock(b, 1, 0, 7), 0);
	ck_assert(!f.r.succeeded && !f.r.has_number);
	f.now_ns = TFSM_START_NS; /* a new leader with a slow clock */
	ck_assert_int_eq(unflock(a, 1), 0);
	ck_assert_uint_gt(fence(), first);
}
END_TEST

/* A leader with a slow clock writes in between. */
START_TEST(a_fencing_number_is_not_used_twice)
{
	uint64_t a = session(), first;

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	first = (uint64_t)f.r.number;
	f.now_ns = TFSM_START_NS;
	ck_assert_int_eq(tfsm_set(&f, "g", "v"), 0);
	ck_assert_int_eq(unflock(a, 1), 0);
	f.now_ns = TFSM_START_NS;
	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_uint_gt((uint64_t)f.r.number, first);
}
END_TEST

START_TEST(waiters_are_served_in_order)
{
	uint64_t a = session(), b = session(), c = session();

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_int_eq(do_flock(b, 1, 0, 1), 0);
	ck_assert_int_eq(do_flock(c, 1, SHARED, 1), 0);
	ck_assert(!f.r.succeeded);
	ck_assert_str_eq(show(LOCK_FLOCK, a), "x0- wait:?x0- wait:?s0- ");
	ck_assert_uint_eq(counts().waits, 2);
	ck_assert_int_eq(unflock(a, 1), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, b), "x0- wait:?s0- ");
	ck_assert_int_eq(unflock(b, 1), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, c), "s0- ");
}
END_TEST

START_TEST(waiting_writer_does_not_block_readers)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_flock(a, 1, SHARED, 0), 0);
	ck_assert_int_eq(do_flock(b, 1, 0, 1), 0);
	ck_assert_int_eq(do_flock(a, 2, SHARED, 1), 0);
	ck_assert_int_eq(do_flock(a, 3, SHARED, 0), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, a), "s0- s0- s0- wait:?x0- ");
}
END_TEST

START_TEST(wait_can_be_cancelled)
{
	uint64_t a = session(), b = session(), events;

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_int_eq(do_flock(b, 1, 0, 5), 0);
	ck_assert_int_eq(do_flock(b, 1, 0, 5), 0); /* a retry */
	ck_assert_uint_eq(counts().waits, 1);
	ck_assert_int_eq(do_cancel(b, 6, false), 0);
	ck_assert_uint_eq(counts().waits, 1);
	ck_assert_int_eq(do_cancel(b, 5, false), 0);
	ck_assert(!f.r.succeeded);
	ck_assert_uint_eq(counts().waits, 0);
	/* Cancelling a granted wait releases the grant. */
	ck_assert_int_eq(do_flock(b, 1, 0, 6), 0);
	events = fsm_lock_events(f.fsm);
	ck_assert_int_eq(unflock(a, 1), 0);
	ck_assert_uint_gt(fsm_lock_events(f.fsm), events);
	ck_assert_uint_ne(fence(), 0);
	ck_assert_int_eq(do_cancel(b, 6, false), 0);
	ck_assert_uint_eq(fence(), 0);
}
END_TEST

START_TEST(owners_wait_independently)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_int_eq(do_flock(b, 1, 0, 5), 0);
	ck_assert_int_eq(do_flock(b, 2, 0, 5), 0);
	ck_assert_uint_eq(counts().waits, 2);
}
END_TEST

START_TEST(waits_are_counted_per_file)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_int_eq(do_flock(b, 1, 0, 1), 0);
	ck_assert_int_eq(tfsm_set(&f, "g", ""), 0);
	ino = f.r.attr.ino;
	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_uint_eq(counts().locks, 2);
	ck_assert_uint_eq(counts().waits, 1);
}
END_TEST

START_TEST(flock_changes_its_type)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_int_eq(do_flock(a, 1, SHARED, 0), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, a), "s0- ");
	ck_assert_int_eq(do_flock(b, 1, SHARED, 0), 0);
	/* A failed non-blocking conversion retains the old lock. */
	ck_assert_int_eq(do_flock(a, 1, 0, 0), TALLY_ELOCKED);
	ck_assert_str_eq(show(LOCK_FLOCK, a), "s0- ?s0- ");
	/* Both upgrade. The first releases its shared lock to wait, so the
	 * second succeeds at once. */
	ck_assert_int_eq(do_flock(a, 1, 0, 1), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, a), "?s0- wait:x0- ");
	ck_assert_int_eq(do_flock(b, 1, 0, 1), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, a), "?x0- wait:x0- ");
}
END_TEST

START_TEST(flock_and_fcntl_do_not_see_each_other)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_int_eq(do_range(b, 0, 0, 0), 0);
	ck_assert_str_eq(show(LOCK_POSIX, b), "x0- ");
}
END_TEST

START_TEST(ranges_are_split_and_joined)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_range(a, 0, 0, 99), 0);
	ck_assert_int_eq(do_range(a, SHARED, 10, 19), 0);
	ck_assert_str_eq(show(LOCK_POSIX, a), "x0-9 x20-99 s10-19 ");
	ck_assert_int_eq(unrange(a, 50, 59), 0);
	ck_assert_str_eq(show(LOCK_POSIX, a), "x0-9 x20-49 x60-99 s10-19 ");
	ck_assert_int_eq(do_range(b, 0, 45, 50), TALLY_ELOCKED);
	ck_assert_int_eq(do_range(b, 0, 50, 59), 0);
	ck_assert_int_eq(do_range(b, SHARED, 5, 15), TALLY_ELOCKED);
	ck_assert_int_eq(do_range(b, SHARED, 11, 15), 0);
	ck_assert_int_eq(do_range(a, 0, 10, 19), TALLY_ELOCKED);
	ck_assert_int_eq(unrange(b, 0, LOCK_END), 0);
	ck_assert_int_eq(do_range(a, 0, 10, 59), 0);
	ck_assert_str_eq(show(LOCK_POSIX, a), "x0-99 ");
	ck_assert_int_eq(do_range(a, 0, 100, 100), 0);
	ck_assert_str_eq(show(LOCK_POSIX, a), "x0-100 ");
	ck_assert_int_eq(do_range(b, 0, 101, LOCK_END), 0);
	ck_assert_int_eq(unrange(a, 0, LOCK_END), 0);
	ck_assert_str_eq(show(LOCK_POSIX, b), "x101- ");
	ck_assert_int_eq(do_range(a, 0, 5, 4), TALLY_EINVAL);
	ck_assert_int_eq(do_range(a, 0, 5, 1ULL << 63), TALLY_EINVAL);
}
END_TEST

START_TEST(late_cancellation_keeps_earlier_ranges)
{
	uint64_t a = session(), b = session();
	struct cmd op = range(CMD_LOCK, a, 0, 10, 19);

	ck_assert_int_eq(do_range(a, 0, 0, 9), 0);
	ck_assert_int_eq(do_range(b, 0, 10, 19), 0);
	op.lock.wait = 1;
	ck_assert_int_eq(run_lock(&op), 0);
	ck_assert_int_eq(unrange(b, 10, 19), 0);
	ck_assert_int_eq(do_cancel(a, 1, true), 0);
	ck_assert_str_eq(show(LOCK_POSIX, a), "x0-19 ");
}
END_TEST

START_TEST(a_range_waits_for_what_it_overlaps)
{
	uint64_t a = session(), b = session(), c = session();
	struct cmd op;

	ck_assert_int_eq(do_range(a, 0, 0, 9), 0);
	op = range(CMD_LOCK, b, 0, 5, 20);
	op.lock.wait = 1;
	ck_assert_int_eq(run_lock(&op), 0);
	ck_assert(!f.r.succeeded);
	/* Only a conflicting grant blocks a range. */
	op = range(CMD_LOCK, c, 0, 30, 40);
	op.lock.wait = 1;
	ck_assert_int_eq(run_lock(&op), 0);
	ck_assert(f.r.succeeded);
	/* A holder does not queue after its own waiter. */
	op = range(CMD_LOCK, a, 0, 10, 15);
	op.lock.wait = 1;
	ck_assert_int_eq(run_lock(&op), 0);
	ck_assert(f.r.succeeded);
	ck_assert_str_eq(show(LOCK_POSIX, a), "?x30-40 x0-15 wait:?x5-20 ");
	ck_assert_int_eq(unrange(a, 0, 9), 0);
	ck_assert_str_eq(show(LOCK_POSIX, a), "?x30-40 x10-15 wait:?x5-20 ");
	ck_assert_int_eq(do_range(a, SHARED, 10, 15), 0);
	ck_assert_int_eq(unrange(a, 10, 15), 0);
	ck_assert_str_eq(show(LOCK_POSIX, b), "?x30-40 x5-20 ");
}
END_TEST

START_TEST(the_end_of_a_session_frees_all)
{
	uint64_t a = session(), b = session();

	ck_assert_int_eq(do_flock(a, 1, 0, 0), 0);
	ck_assert_int_eq(do_range(a, 0, 0, 9), 0);
	ck_assert_int_eq(do_range(a, 0, 20, 29), 0);
	ck_assert_int_eq(do_flock(b, 1, 0, 1), 0);
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, a), 0);
	ck_assert_int_eq(f.r.number, 3);
	tfsm_audit(&f);
	ck_assert_str_eq(show(LOCK_FLOCK, b), "x0- ");
	ck_assert_str_eq(show(LOCK_POSIX, b), "");
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, a), TALLY_ESESSION);
	ck_assert_int_eq(end(CMD_SESSION_RENEW, a), TALLY_ESESSION);
	ck_assert_int_eq(do_flock(a, 1, 0, 0), TALLY_ESESSION);
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, b), 0);
	ck_assert_uint_eq(counts().sessions, 0);
	ck_assert_uint_eq(counts().locks, 0);
	tfsm_reopen(&f);
}
END_TEST

static int reclaim(uint64_t s, uint64_t from, uint64_t first, uint64_t last)
{
	struct cmd op = range(CMD_LOCK, s, 0, first, last);

	op.lock.reclaim = from;
	return run_lock(&op);
}

/* Lock a range in a new session, end that, and return its ID. */
static uint64_t held_until(enum cmd_type type, uint64_t first, uint64_t last)
{
	uint64_t s = session();

	ck_assert_int_eq(do_range(s, 0, first, last), 0);
	ck_assert_int_eq(end(type, s), 0);
	return s;
}

START_TEST(only_an_expired_grant_can_be_reclaimed)
{
	uint64_t s = session(), old = held_until(CMD_SESSION_CLOSE, 1, 9);

	ck_assert_int_eq(reclaim(s, old, 1, 9), TALLY_ELOCKED);
	old = held_until(CMD_SESSION_EXPIRE, 1, 9);
	ck_assert_int_eq(reclaim(s, old, 1, 10), TALLY_ELOCKED);
	ck_assert_int_eq(reclaim(s, old, 1, 4), 0);
	ck_assert_int_eq(reclaim(s, old, 5, 9), 0);
}
END_TEST

START_TEST(a_revoked_grant_lasts_its_lease_and_cannot_be_reclaimed)
{
	struct cmd lock = tfsm_op(CMD_LOCK, "job");
	struct cmd revoke = tfsm_op(CMD_LOCK_REVOKE, "job");
	const uint64_t old = session(), next = session();

	lock.lock.session.id = revoke.lock.session.id = old;
	ck_assert_int_eq(tfsm_run(&f, &lock), 0);
	ck_assert_int_eq(do_range(old, 0, 1, 9), 0);
	ck_assert_int_eq(tfsm_run(&f, &revoke), 0);
	ck_assert_int_eq(end(CMD_SESSION_RENEW, old), TALLY_ESESSION);
	ck_assert_int_eq(do_range(old, 0, 21, 29), TALLY_ESESSION);
	ck_assert_int_eq(do_range(next, 0, 1, 9), TALLY_ELOCKED);
	ck_assert_int_eq(end(CMD_SESSION_EXPIRE, old), 0);
	ck_assert_int_eq(reclaim(next, old, 1, 9), TALLY_ELOCKED);
	ck_assert_int_eq(do_range(next, 0, 1, 9), 0);
}
END_TEST

START_TEST(every_waiter_that_is_served_prevents_a_reclaim)
{
	const uint64_t old = session(), waiter = session();

	for (uint64_t byte = 1; byte <= 7; byte += 2) {
		struct cmd wait = range(CMD_LOCK, waiter, 0, byte, byte);

		wait.lock.wait = byte;
		ck_assert_int_eq(do_range(old, 0, byte, byte), 0);
		if (byte != 3)
			ck_assert_int_eq(run_lock(&wait), 0);
	}
	ck_assert_int_eq(end(CMD_SESSION_EXPIRE, old), 0);
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, waiter), 0);
	for (uint64_t byte = 1; byte <= 7; byte += 2)
		ck_assert_int_eq(reclaim(session(), old, byte, byte),
		    byte == 3 ? 0 : TALLY_ELOCKED);
}
END_TEST

START_TEST(a_renewal_that_came_first_wins)
{
	uint64_t a = session();
	struct cmd op = tfsm_op(CMD_SESSION_EXPIRE, "");

	op.session.id = a;
	op.tenant.len = 0;
	ck_assert_int_eq(end(CMD_SESSION_RENEW, a), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ECOMPARE);
	op.session.renewals = 1;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESESSION);
}
END_TEST

START_TEST(session_is_bound_to_tenant_and_user)
{
	struct cmd op = tfsm_op(CMD_SESSION_OPEN, "");
	uint64_t id;

	op.session.lease_ms = 15000;
	op.session.uid = 1000;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	id = (uint64_t)f.r.number;
	op = tfsm_op(CMD_SESSION_RENEW, "");
	op.session.id = id;
	op.session.uid = 1001;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EPERM);
	op.session.uid = 1000;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	op.session.uid = 0;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	op.tenant = tfsm_tenant(&f, "other");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESESSION);
	op.session.id = 0;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESESSION);
}
END_TEST

START_TEST(lock_by_path_locks_the_name_and_the_file)
{
	struct cmd op = tfsm_op(CMD_LOCK, "cron/nightly");
	struct tally_attr attr;
	uint64_t s;

	op.lock.session.lease_ms = 5000;
	op.lock.pid = 42;
	ck_assert_int_eq(tfsm_run(&f, &op), 0); /* A session was opened. */
	ck_assert_uint_eq(f.r.data.len, 16);
	s = get_le64(f.r.data.p);
	ino = get_le64(f.r.data.p + 8);
	ck_assert(tfsm_has(&f, "cron/nightly", ""));
	ck_assert_int_eq(tfsm_stat(&f, "cron/nightly", &attr), 0);
	ck_assert_uint_eq(attr.ino, ino);
	ck_assert_str_eq(show(LOCK_FLOCK, s), "x0- ");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ELOCKED);
	ck_assert_uint_eq(counts().sessions, 1); /* no session leaks */
	ck_assert_int_eq(tfsm_rename(&f, "cron/nightly", "n"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ELOCKED);
	op.key = tally_bytes_str("n");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ELOCKED);
	op.key = tally_bytes_str("cron/nightly");
	op.type = CMD_UNLOCK;
	op.lock.session.id = s;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, s), "");
}
END_TEST

/* The lock owner must not be used as an inode number. */
START_TEST(new_lock_files_have_distinct_inodes)
{
	struct cmd op = tfsm_op(CMD_LOCK, "a");

	op.lock.session.id = session();
	op.lock.owner = 2305843009213693999;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	op.key = tally_bytes_str("b");
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(counts().locks, 2);
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, op.lock.session.id), 0);
	ck_assert_uint_eq(counts().locks, 0);
}
END_TEST

START_TEST(only_values_are_locked)
{
	struct cmd op = tfsm_op(CMD_LOCK, "d");

	op.lock.session.lease_ms = 5000;
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "d"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EISDIR);
	op.key = tally_bytes_str("f/under");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTDIR);
	op.key = tally_bytes_str("new");
	op.flags = CMD_F_MUST_EXIST;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTFOUND);
	op.key = tally_bytes_str("f");
	op.ino = ino + 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	op.key.len = 0;
	op.ino = 1000;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTFOUND);
	op.ino = ino;
	op.flags = 0;
	op.lock.session.lease_ms = FSM_LEASE_MIN_MS - 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EINVAL);
	op.lock.session.lease_ms = FSM_LEASE_MAX_MS + 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EINVAL);
	ck_assert_uint_eq(counts().sessions, 0);
}
END_TEST

START_TEST(locks_per_file_are_limited)
{
	uint64_t a = session(), b = session();
	struct cmd *ops = calloc(FSM_LOCKS_FILE_MAX, sizeof(*ops));
	int err = 0;

	for (uint32_t i = 0; i < FSM_LOCKS_FILE_MAX; i++)
		ops[i] = range(CMD_LOCK, a, 0, 10 * i, 10 * i + 5);
	ck_assert_int_eq(tfsm_apply(&f, tfsm_pack(&f, ops, FSM_LOCKS_FILE_MAX),
			     FSM_LOCKS_FILE_MAX, NULL),
	    0);
	ck_assert_uint_eq(counts().locks, FSM_LOCKS_FILE_MAX);
	ck_assert_int_eq(do_range(b, 0, 8, 8), TALLY_ENOLOCK);
	ck_assert_int_eq(do_flock(b, 1, 0, 0), 0);
	/* Splitting may exceed the limit, up to a hard cap. */
	for (uint32_t i = 0; i < FSM_LOCKS_FILE_MAX; i++)
		ops[i] = range(CMD_UNLOCK, a, 0, 10 * i + 2, 10 * i + 2);
	ck_assert_int_eq(tfsm_apply(&f, tfsm_pack(&f, ops, FSM_LOCKS_FILE_MAX),
			     FSM_LOCKS_FILE_MAX, NULL),
	    0);
	for (uint32_t i = 0; !err && i < 3; i++)
		err = unrange(a, 10 * i + 4, 10 * i + 4);
	ck_assert_int_eq(err, TALLY_ENOLOCK);
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, a), 0);
	free(ops);
}
END_TEST

START_TEST(locks_per_session_are_limited)
{
	uint64_t a = session();
	enum { STEP = 1024 };
	struct cmd *ops = calloc(STEP, sizeof(*ops));

	for (int file = 0; file < FSM_LOCKS_SESSION_MAX / STEP; file++) {
		char name[16];

		(void)snprintf(name, sizeof(name), "%d", file);
		ck_assert_int_eq(tfsm_set(&f, name, ""), 0);
		for (uint32_t i = 0; i < STEP; i++) {
			ops[i] = range(CMD_LOCK, a, 0, 3 * i, 3 * i);
			ops[i].ino = f.r.attr.ino;
		}
		ops[0].lock.end = 1; /* 0-0 means the whole file */
		ck_assert_int_eq(
		    tfsm_apply(&f, tfsm_pack(&f, ops, STEP), STEP, NULL), 0);
	}
	ck_assert_uint_eq(counts().locks, FSM_LOCKS_SESSION_MAX);
	ck_assert_int_eq(do_flock(a, 1, 0, 0), TALLY_ENOLOCK);
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, a), 0);
	ck_assert_uint_eq(counts().locks, 0);
	free(ops);
}
END_TEST

START_TEST(session_count_is_limited)
{
	struct cmd *ops = calloc(FSM_SESSIONS_MAX, sizeof(*ops));
	struct cmd op = tfsm_op(CMD_SESSION_OPEN, "");

	op.session.lease_ms = 1000;
	for (uint32_t i = 0; i < FSM_SESSIONS_MAX; i++)
		ops[i] = op;
	for (uint32_t i = 0; i < FSM_SESSIONS_MAX; i += FSM_SESSIONS_MAX / 4)
		ck_assert_int_eq(
		    tfsm_apply(&f, tfsm_pack(&f, ops, FSM_SESSIONS_MAX / 4),
			FSM_SESSIONS_MAX / 4, NULL),
		    0);
	ck_assert_uint_eq(counts().sessions, FSM_SESSIONS_MAX);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOLOCK);
	op = tfsm_op(CMD_LOCK, "new");
	op.lock.session.lease_ms = 1000;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOLOCK);
	ck_assert(!tfsm_has(&f, "new", ""));
	free(ops);
}
END_TEST

/* Apply n copies of op, with consecutive inode numbers if it has one. */
static void repeat(struct cmd op, uint32_t n)
{
	struct cmd *ops = calloc(n, sizeof(*ops));

	for (uint32_t i = 0; i<n; i++, op.ino += op.ino> 0)
		ops[i] = op;
	ck_assert_int_eq(tfsm_apply(&f, tfsm_pack(&f, ops, n), n, NULL), 0);
	free(ops);
}

static struct cmd session_of(const char *tenant)
{
	struct cmd op = tfsm_op(CMD_SESSION_OPEN, "");

	op.tenant = tfsm_tenant(&f, tenant);
	op.session.lease_ms = 1000;
	return op;
}

START_TEST(a_tenant_leaves_sessions_for_others)
{
	const struct cmd greedy = session_of("greedy");
	const struct cmd other = session_of("other");

	for (int i = 0; i < 4; i++)
		repeat(greedy, FSM_SESSIONS_MAX / 4);
	ck_assert_uint_eq(counts().sessions, FSM_SESSIONS_MAX / 4 * 3);
	ck_assert_int_eq(tfsm_run(&f, &greedy), TALLY_ENOLOCK);
	ck_assert_int_eq(tfsm_run(&f, &other), 0);
}
END_TEST

/* Its ordinary users get the first half. */
START_TEST(locks_of_a_tenant_are_limited)
{
	enum { HALF = FSM_LOCKS_TENANT_MAX / 2 / FSM_LOCKS_SESSION_MAX };
	enum { FULL = 2 * HALF + 1 };
	struct cmd lock = tfsm_op(CMD_LOCK, "");

	lock.ino = UINT64_C(1) << 61;
	for (int i = 0; i < FULL + 2; i++) {
		struct cmd open = session_of(i <= FULL ? "greedy" : "other");

		open.caller.flags = i <= HALF ? CMD_CALLER_CHECK_MODES : 0;
		ck_assert_int_eq(tfsm_run(&f, &open), 0);
		lock.tenant = open.tenant;
		lock.caller = open.caller;
		lock.lock.session.id = (uint64_t)f.r.number;
		if (i == HALF || i == FULL)
			ck_assert_int_eq(tfsm_run(&f, &lock), TALLY_ENOLOCK);
		else
			repeat(lock, i < FULL ? FSM_LOCKS_SESSION_MAX : 1);
		lock.ino += FSM_LOCKS_SESSION_MAX;
	}
	ck_assert_uint_eq(counts().locks, FSM_LOCKS_TENANT_MAX + 1);
}
END_TEST

/* Owners that compete for ranges of the same files. */
enum { JAM_OWNERS = 4, JAM_FILES = 2 };

struct jam {
	uint64_t session[2];
	uint64_t file[JAM_FILES];
	uint64_t waits[JAM_OWNERS]; /* number of the request, 0 = none */
};

static struct cmd jam_op(
    const struct jam *j, enum cmd_type type, unsigned owner, unsigned file)
{
	struct cmd op = range(type, j->session[owner % 2], 0, 0, 0);

	op.lock.owner = owner;
	op.ino = j->file[file];
	return op;
}

static int on_waits(
    enum lock_kind kind, uint64_t of, const struct lock_entry *e, void *arg)
{
	struct jam *j = arg;

	(void)kind;
	(void)of;
	if (!e->fence)
		j->waits[e->owner] = e->wait;
	return 0;
}

/* Update j->waits and return the number of waiters. */
static unsigned jam_waits(struct jam *j)
{
	struct store_txn *t;
	unsigned n = 0;

	memset(j->waits, 0, sizeof(j->waits));
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	for (int i = 0; i < JAM_FILES; i++)
		ck_assert_int_eq(
		    query_locks(t, LOCK_POSIX, j->file[i], on_waits, j), 0);
	store_abort(t);
	for (int i = 0; i < JAM_OWNERS; i++)
		n += j->waits[i] != 0;
	return n;
}

/* Repeatedly release the locks of every owner that is not waiting, except
 * those of "blocked". Return true if no waiters remain. */
static bool jam_drains(struct jam *j, unsigned blocked)
{
	unsigned was = JAM_OWNERS + 1, now = jam_waits(j);

	for (; now < was; was = now, now = jam_waits(j)) {
		for (unsigned i = 0; i < JAM_OWNERS * JAM_FILES; i++) {
			struct cmd op = jam_op(j, CMD_UNLOCK, i / 2, i % 2);

			if (i / 2 == blocked)
				continue;
			if (!j->waits[i / 2])
				ck_assert_int_eq(tfsm_run(&f, &op), 0);
		}
	}
	return now == 0;
}

static void jam_begin(struct jam *j)
{
	for (int i = 0; i < 2; i++)
		j->session[i] = session();
}

static void jam_end(struct jam *j)
{
	for (int i = 0; i < 2; i++)
		ck_assert_int_eq(end(CMD_SESSION_CLOSE, j->session[i]), 0);
	ck_assert_uint_eq(jam_waits(j), 0);
}

/* Random requests are refused exactly when they would deadlock. */
START_RANDOM_TEST(deadlock_is_refused, 1)
{
	uint64_t seed = trial_seed(&f);
	struct jam j = {.file = {ino}};
	unsigned refused = 0;

	ck_assert_int_eq(tfsm_set(&f, "g", "v"), 0);
	j.file[1] = f.r.attr.ino;
	jam_begin(&j);
	for (uint64_t i = 1; i <= 4000; i++) {
		uint64_t r = run_rand(&seed);
		unsigned owner = r & 3;
		struct cmd op = jam_op(&j, CMD_LOCK, owner, r >> 2 & 1);
		int err;

		(void)jam_waits(&j);
		if (j.waits[owner])
			continue;
		op.lock.is_shared = r >> 3 & 1;
		op.lock.start = r >> 4 & 3;
		op.lock.end = op.lock.start + (r >> 6 & 3);
		op.lock.wait = i;
		err = run_lock(&op);
		ck_assert(err == 0 || err == TALLY_EDEADLOCK);
		if (!err && r >> 20 & 7)
			continue;
		if (err) {
			/* It stays blocked after all other owners have done
			 * what they can. */
			refused++;
			(void)jam_drains(&j, owner);
			op.lock.wait = 0;
			ck_assert_int_eq(run_lock(&op), TALLY_ELOCKED);
		} else {
			ck_assert(jam_drains(&j, JAM_OWNERS));
		}
		jam_end(&j);
		jam_begin(&j);
	}
	ck_assert_uint_gt(refused, 10);
	jam_end(&j);
}
END_TEST

/* Build a cycle: each owner holds one byte and waits for the next. */
static int close_cycle(uint64_t s, uint64_t n)
{
	struct cmd op;

	for (uint64_t i = 1; i <= 2 * n; i++) {
		bool waits = i > n;

		op = range(CMD_LOCK, s, 0, 0, 0);
		op.lock.owner = waits ? i - n : i;
		op.lock.start = op.lock.end = waits ? op.lock.owner % n + 1 : i;
		op.lock.wait = waits ? i : 0;
		if (i == 2 * n)
			break;
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
	}
	return run_lock(&op);
}

START_TEST(deadlock_search_is_bounded)
{
	uint64_t s = session();

	ck_assert_int_eq(close_cycle(s, 65), TALLY_EDEADLOCK);
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, s), 0);
	s = session();
	ck_assert_int_eq(close_cycle(s, 66), 0);
	ck_assert_uint_eq(counts().waits, 66);
}
END_TEST

/* Grants never conflict, and closing the sessions removes all locks. */
START_RANDOM_TEST(random_requests_preserve_invariants, 1)
{
	uint64_t seed = trial_seed(&f), s[4];

	for (int i = 0; i < 4; i++)
		s[i] = session();
	for (uint64_t i = 1; i <= 3000; i++) {
		uint64_t r = run_rand(&seed);
		struct cmd op = range(r % 3 ? CMD_LOCK : CMD_UNLOCK,
		    s[r >> 8 & 3], 0, r >> 16 & 31, 0);

		op.lock.owner = r >> 24 & 1;
		op.lock.end = op.lock.start + (r >> 32 & 15);
		op.lock.is_posix = r >> 40 & 1;
		op.lock.is_shared = r >> 41 & 1;
		op.lock.wait = r >> 42 & 1 ? i - (r >> 44 & 3) : 0;
		if (op.type == CMD_LOCK && op.lock.wait)
			op.lock.wait = i;
		(void)tfsm_run(&f, &op);
		if (i % 16 == 0)
			tfsm_audit(&f);
		if ((r >> 50) % 200 == 0) {
			ck_assert_int_eq(end(CMD_SESSION_CLOSE, s[0]), 0);
			s[0] = session();
		}
	}
	for (int i = 0; i < 4; i++) {
		ck_assert_int_eq(end(CMD_SESSION_CLOSE, s[i]), 0);
		tfsm_audit(&f);
	}
	ck_assert_uint_eq(counts().locks + counts().waits, 0);
}
END_TEST

/* Any client can flush a removal out of the change feed. */
START_TEST(the_number_of_a_locked_file_is_not_reused)
{
	struct cmd create = tfsm_op(CMD_SET, "a");
	const struct cmd remove = tfsm_op(CMD_DELETE, "a");

	ino = create.new_ino = tally_ino_from_seed(1);
	for (int is_posix = 0; is_posix < 2; is_posix++) {
		const uint64_t s = session();

		ck_assert_int_eq(tfsm_run(&f, &create), 0);
		ck_assert_int_eq(
		    is_posix ? do_range(s, 0, 0, 9) : do_flock(s, 1, 0, 0), 0);
		ck_assert_int_eq(tfsm_run(&f, &remove), 0);
		f.now_ns += (int64_t)(FSM_CHANGE_AGE_MAX_S + 2) * NS_PER_S;
		for (int i = 0; i < 4; i++) /* each trims a few changes */
			ck_assert_int_eq(tfsm_set(&f, "other", ""), 0);
		ck_assert_int_eq(tfsm_run(&f, &create), TALLY_EEXIST);
		ck_assert_int_eq(end(CMD_SESSION_CLOSE, s), 0);
	}
}
END_TEST

/* Request the name "f", and return whether it is granted. */
static bool request_name(uint64_t s, uint32_t flags)
{
	struct cmd op = tfsm_op(CMD_LOCK, "f");

	op.lock.session.id = s;
	op.lock.is_shared = flags & SHARED;
	op.lock.wait = 1;
	ck_assert_int_eq(run_lock(&op), 0);
	return f.r.succeeded;
}

START_TEST(waiters_for_a_name_are_served_in_order)
{
	const uint64_t s[] = {session(), session(), session(), session()};
	const uint64_t by_file = session();

	ck_assert(request_name(s[0], SHARED));
	ck_assert_int_eq(do_flock(by_file, 0, 0, 1), 0);
	ck_assert(!request_name(s[1], 0) && !request_name(s[2], 0));
	ck_assert_int_eq(end(CMD_SESSION_CLOSE, s[0]), 0);
	ck_assert_str_eq(show(LOCK_FLOCK, by_file), "x0- wait:?x0- wait:?x0- ");
	ck_assert_int_eq(unflock(by_file, 0), 0);
	/* The last one queues for another file than its predecessors. */
	ck_assert_int_eq(tfsm_set(&f, "new", ""), 0);
	ck_assert_int_eq(tfsm_rename(&f, "new", "f"), 0);
	for (int holder = 1; holder <= 3; holder++) {
		for (int i = 3; i >= holder; i--)
			ck_assert(request_name(s[i], 0) == (i == holder));
		ck_assert_int_eq(end(CMD_SESSION_CLOSE, s[holder]), 0);
	}
}
END_TEST

START_TEST(a_waiter_for_the_file_does_not_hold_the_name)
{
	ck_assert_int_eq(do_flock(session(), 0, SHARED, 0), 0);
	ck_assert(!request_name(session(), 0));
	ck_assert(request_name(session(), SHARED));
}
END_TEST

/* Draw a lock or an unlock, by name or by file, or a change of the names. */
static struct cmd draw_on_names(uint64_t r, uint64_t s)
{
	static const char *const names[] = {"f", "g", "d/f", "d"};
	static const enum cmd_type types[] = {CMD_LOCK, CMD_LOCK, CMD_LOCK,
	    CMD_UNLOCK, CMD_UNLOCK, CMD_DELETE, CMD_RENAME, CMD_LINK};
	const char *name = names[r >> 8 & 3];
	struct cmd op = tfsm_op(types[r & 7], name);
	struct tally_attr attr;

	if (cmd_has(op.type, CMD_T_TARGET))
		op.to.key = tally_bytes_str(names[r >> 10 & 3]);
	if (op.type != CMD_LOCK && op.type != CMD_UNLOCK)
		return op;
	op.lock.session.id = s;
	op.lock.owner = r >> 12 & 1;
	op.lock.is_shared = r >> 13 & 1;
	op.lock.wait = r >> 14 & 1;
	if (!(r >> 16 & 3) && !tfsm_stat(&f, name, &attr)) {
		op.key.len = 0;
		op.ino = attr.ino;
	}
	return op;
}

/* The audit checks that pairs are complete, and that no wait is overlooked. */
START_RANDOM_TEST(random_names_preserve_invariants, 1)
{
	uint64_t seed = trial_seed(&f), s[4];

	for (int i = 0; i < 4; i++)
		s[i] = session();
	for (int i = 0; i < 2000; i++) {
		const uint64_t r = run_rand(&seed);
		uint64_t *own = &s[r >> 32 & 3];
		const struct cmd op = draw_on_names(r, *own);

		if (run_lock(&op) == TALLY_ESESSION || (r >> 40) % 16 == 0) {
			(void)end(r >> 50 & 1 ? CMD_SESSION_CLOSE
					      : CMD_SESSION_EXPIRE,
			    *own);
			*own = session();
		}
	}
	for (int i = 0; i < 4; i++)
		(void)end(CMD_SESSION_CLOSE, s[i]);
	ck_assert_uint_eq(counts().locks + counts().waits, 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    exclusive_lock_has_one_holder,
	    shared_lock_has_many_holders,
	    fenced_write_needs_both_sessions,
	    a_lock_request_cancels_abandoned_writes,
	    fenced_write_needs_its_lock,
	    a_fencing_number_is_greater_than_all_before,
	    a_fencing_number_is_not_used_twice,
	    waiters_are_served_in_order,
	    waiting_writer_does_not_block_readers,
	    wait_can_be_cancelled,
	    owners_wait_independently,
	    waits_are_counted_per_file,
	    flock_changes_its_type,
	    flock_and_fcntl_do_not_see_each_other,
	    ranges_are_split_and_joined,
	    a_range_waits_for_what_it_overlaps,
	    late_cancellation_keeps_earlier_ranges,
	    the_end_of_a_session_frees_all,
	    only_an_expired_grant_can_be_reclaimed,
	    a_revoked_grant_lasts_its_lease_and_cannot_be_reclaimed,
	    every_waiter_that_is_served_prevents_a_reclaim,
	    a_renewal_that_came_first_wins,
	    session_is_bound_to_tenant_and_user,
	    lock_by_path_locks_the_name_and_the_file,
	    new_lock_files_have_distinct_inodes,
	    only_values_are_locked,
	    locks_per_file_are_limited,
	    locks_per_session_are_limited,
	    session_count_is_limited,
	    a_tenant_leaves_sessions_for_others,
	    locks_of_a_tenant_are_limited,
	    deadlock_is_refused,
	    deadlock_search_is_bounded,
	    random_requests_preserve_invariants,
	    the_number_of_a_locked_file_is_not_reused,
	    waiters_for_a_name_are_served_in_order,
	    a_waiter_for_the_file_does_not_hold_the_name,
	    random_names_preserve_invariants,
	};

	return RUN_TESTS_WITHIN("fsm_lock", on_open, on_close, tests);
}
