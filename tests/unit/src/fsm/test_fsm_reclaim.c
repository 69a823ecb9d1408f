// SPDX-License-Identifier: Apache-2.0
/* Who gets a place among the expired grants. test_fsm_lock.c has the rules for
 * reclaiming one. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"

#include <stdlib.h>

enum { PLACES = 16384, EACH = FSM_LOCKS_SESSION_MAX, DAY_MS = 86400 * 1000 };

struct holder {
	const char *tenant;
	uint32_t flags; /* of the caller */
};

static const struct holder a_mount = {"a", 0};
static const struct holder a_user = {"a", CMD_CALLER_CHECK_MODES};
static const struct holder b_mount = {"b", 0};
static const struct holder b_user = {"b", CMD_CALLER_CHECK_MODES};

static struct tfsm f;
static uint64_t next_ino;

static void on_open(void)
{
	tfsm_open(&f);
	next_ino = UINT64_C(1) << 61;
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static struct cmd op_of(struct holder h, enum cmd_type type)
{
	struct cmd op = tfsm_op(type, "");

	op.tenant = tfsm_tenant(&f, h.tenant);
	op.caller.flags = h.flags;
	return op;
}

static uint64_t session(struct holder h)
{
	struct cmd op = op_of(h, CMD_SESSION_OPEN);

	op.session.lease_ms = 1000;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	return (uint64_t)f.r.number;
}

static void end(struct holder h, enum cmd_type type, uint64_t id)
{
	struct cmd op =
	    type == CMD_SESSION_EXPIRE ? tfsm_op(type, "") : op_of(h, type);

	op.session.id = id;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}

/* The grants of one session, on files with consecutive numbers. */
struct grants {
	uint64_t session;
	uint64_t first_ino;
	uint32_t n;
};

/* Request g in its session, and return how many were granted. */
static uint32_t request(struct holder h, struct grants g, uint64_t reclaim)
{
	struct cmd *ops = calloc(g.n, sizeof(*ops));
	struct cmd_result *results = calloc(g.n, sizeof(*results));
	struct cmd op = op_of(h, CMD_LOCK);
	uint32_t granted = 0;

	op.lock.session.id = g.session;
	op.lock.reclaim = reclaim;
	for (uint32_t i = 0; i < g.n; i++) {
		ops[i] = op;
		ops[i].ino = g.first_ino + i;
	}
	ck_assert_int_eq(
	    tfsm_apply(&f, tfsm_pack(&f, ops, g.n), g.n, results), 0);
	for (uint32_t i = 0; i < g.n; i++) {
		granted += !results[i].err;
		cmd_result_fini(&results[i]);
	}
	free(results);
	free(ops);
	return granted;
}

static struct grants let_expire(struct holder h, uint32_t n)
{
	const struct grants g = {session(h), next_ino, n};

	next_ino += n;
	ck_assert_uint_eq(request(h, g, 0), n);
	end(h, CMD_SESSION_EXPIRE, g.session);
	return g;
}

/* Return how many could be reclaimed. That frees their places. */
static uint32_t reclaim(struct holder h, struct grants old)
{
	const struct grants g = {session(h), old.first_ino, old.n};
	const uint32_t n = request(h, g, old.session);

	end(h, CMD_SESSION_CLOSE, g.session);
	return n;
}

enum { FLOOD = PLACES / EACH };

static void flood(struct holder h, struct grants out[FLOOD])
{
	for (int i = 0; i < FLOOD; i++)
		out[i] = let_expire(h, EACH);
}

START_TEST(nobody_takes_all_places)
{
	const struct {
		struct holder greedy, other;
		uint32_t taken, left;
	} rows[] = {
	    {a_mount, b_mount, 12288, 3072},
	    {a_mount, b_user, 12288, 1536},
	    {a_user, a_mount, 6144, EACH},
	};

	for (size_t row = 0; row < sizeof(rows) / sizeof(*rows); row++) {
		const struct holder other = rows[row].other;
		struct grants old[FLOOD];
		uint32_t taken = 0;

		flood(rows[row].greedy, old);
		ck_assert_uint_eq(
		    reclaim(other, let_expire(other, EACH)), rows[row].left);
		for (int i = 0; i < FLOOD; i++)
			taken += reclaim(rows[row].greedy, old[i]);
		ck_assert_uint_eq(taken, rows[row].taken);
	}
}
END_TEST

START_TEST(places_are_free_again_after_a_week)
{
	struct grants old[FLOOD];

	flood(a_mount, old);
	tfsm_sleep_ms(&f, 6 * DAY_MS);
	ck_assert_uint_eq(reclaim(a_mount, let_expire(a_mount, 1)), 0);
	tfsm_sleep_ms(&f, 2 * DAY_MS);
	ck_assert_uint_eq(reclaim(a_mount, let_expire(a_mount, 1)), 1);
	ck_assert_uint_eq(reclaim(a_mount, old[0]), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    nobody_takes_all_places,
	    places_are_free_again_after_a_week,
	};

	return RUN_TESTS_WITHIN("fsm_reclaim", on_open, on_close, tests);
}
