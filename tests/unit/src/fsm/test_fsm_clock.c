// SPDX-License-Identifier: Apache-2.0
/* Log entries whose time is only known to lie in an interval. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

enum { MINUTE_MS = 60000, HOUR_MS = 60 * MINUTE_MS, MARGIN_MS = 48 * HOUR_MS };

static struct tfsm f;

static void on_open(void)
{
	trial_open(&f);
	f.margin_ms = MARGIN_MS;
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

/* The later clock turns out to be the right one. */
static void correct_time(void)
{
	tfsm_sleep_ms(&f, f.margin_ms);
	f.margin_ms = 0;
}

static int64_t count_expired(void)
{
	struct cmd op = tfsm_op(CMD_EXPIRE, "");

	op.expire.max_entries = 100;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	return f.r.number;
}

static struct cmd set_op(uint64_t ttl_ms)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "v");

	op.ttl_ms = ttl_ms;
	return op;
}

START_TEST(deadlines_start_at_the_latest_time)
{
	struct cmd key = set_op(MARGIN_MS + HOUR_MS), cached = set_op(0);
	struct cmd event = tfsm_op_value(CMD_PUBLISH, "topic", "1\n");

	cached.space = TALLY_SPACE_CACHE;
	cached.default_ttl_ms = MINUTE_MS;
	event.space = TALLY_SPACE_EVENTS;
	event.ttl_ms = MINUTE_MS;
	ck_assert_int_eq(tfsm_run(&f, &key), 0);
	ck_assert_int_eq(tfsm_run(&f, &cached), 0);
	ck_assert_int_eq(tfsm_run(&f, &event), 0);
	correct_time();
	ck_assert_int_eq(count_expired(), 0);
	tfsm_sleep_ms(&f, MARGIN_MS);
	ck_assert_int_eq(count_expired(), 2);
	tfsm_sleep_ms(&f, 2 * HOUR_MS);
	ck_assert_int_eq(count_expired(), 1);
}
END_TEST

START_TEST(the_latest_time_expires_nothing_and_is_not_stored)
{
	struct cmd op = set_op(MINUTE_MS);

	f.margin_ms = 0;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	f.margin_ms = MARGIN_MS;
	ck_assert_int_eq(count_expired(), 0);
	op = set_op(0);
	op.flags = CMD_F_CREATE_ONLY;
	op.idem = tally_bytes_str("id");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EEXIST);
	ck_assert_int_le(tfsm_state(&f).clock_ns, f.now_ns);
}
END_TEST

START_TEST(results_and_changes_survive_a_correction)
{
	struct cmd op = tfsm_op(CMD_BUMP, "n");

	op.bump.increment = 1;
	op.idem = tally_bytes_str("id");
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	correct_time();
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(tfsm_has(&f, "n", "1"));
	ck_assert_str_eq(tfsm_changes(&f, 0), "set n;set k;");
}
END_TEST

START_TEST(a_ttl_below_the_margin_is_refused_until_the_clocks_agree)
{
	const struct tfsm_branch none = {NULL, 0};
	struct cmd op = set_op(HOUR_MS);
	struct cmd txn =
	    tfsm_op_txn(&f, none, (struct tfsm_branch){&op, 1}, none);

	ck_assert_int_eq(tfsm_run(&f, &txn), TALLY_ECLOCK);
	op.idem = tally_bytes_str("id");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ECLOCK);
	ck_assert(!tfsm_has(&f, "k", "v"));
	correct_time();
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	f.margin_ms = MARGIN_MS;
	ck_assert_int_eq(tfsm_run(&f, &op), 0); /* the saved result */
}
END_TEST

START_TEST(a_small_margin_refuses_nothing)
{
	const struct cmd op = set_op(1000);

	f.margin_ms = FSM_MARGIN_HARMLESS_MS;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}
END_TEST

START_TEST(an_api_key_can_be_revoked_but_not_issued_briefly)
{
	struct cmd key = set_op(HOUR_MS), revoke = tfsm_op(CMD_SETATTR, "k");

	key.space = revoke.space = TALLY_SPACE_AUTH;
	ck_assert_int_eq(tfsm_run(&f, &key), TALLY_ECLOCK);
	key.ttl_ms = 0;
	ck_assert_int_eq(tfsm_run(&f, &key), 0);
	revoke.setattr.mask = CMD_M_TTL;
	revoke.ttl_ms = HOUR_MS;
	ck_assert_int_eq(tfsm_run(&f, &revoke), 0);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {deadlines_start_at_the_latest_time,
	    the_latest_time_expires_nothing_and_is_not_stored,
	    results_and_changes_survive_a_correction,
	    a_ttl_below_the_margin_is_refused_until_the_clocks_agree,
	    a_small_margin_refuses_nothing,
	    an_api_key_can_be_revoked_but_not_issued_briefly};

	return RUN_TESTS_WITHIN("fsm_clock", on_open, on_close, tests);
}
