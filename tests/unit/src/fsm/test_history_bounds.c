// SPDX-License-Identifier: Apache-2.0
/* Tests of the history's limits and gaps. */
#include <config.h>

#include "fsm/history/history_usage.h"
#include "fsm/history/history.h"

#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

enum { VALUE_LEN = 10000, DAY_MS = 24 * 3600 * MS_PER_S, MANY = 6000 };

static struct tfsm f;
static struct store_txn *t; /* a read transaction; see window_of */
static uint64_t retains;    /* of the budget of the next entries */

static void on_open(void)
{
	trial_open(&f);
	retains = 0;
}

static void on_close(void)
{
	store_abort(t);
	t = NULL;
	tfsm_audit(&f);
	tfsm_close(&f);
}

static uint64_t run(struct cmd op)
{
	(void)tfsm_pack(&f, &op, 1);
	cmd_entry_put_budget(
	    &f.buf, &(struct cmd_budget){UINT64_MAX, UINT64_MAX, retains});
	cmd_result_fini(&f.r);
	RUN_MUST(tfsm_apply(&f, tally_buf_bytes(&f.buf), 1, &f.r) == 0);
	RUN_MUST(f.r.err == 0);
	return f.r.revision;
}

static uint64_t set(const char *path, const char *value)
{
	return run(tfsm_op_value(CMD_SET, path, value));
}

/* Overwrite a tenant's key with values that share no bytes. */
static void churn(const char *tenant, int count)
{
	static uint8_t value[VALUE_LEN];
	struct cmd op = tfsm_op(CMD_SET, "k");

	op.tenant = tfsm_tenant(&f, tenant);
	op.value = tally_bytes(value, sizeof(value));
	while (count--) {
		memset(value, value[0] + 1, sizeof(value));
		(void)run(op);
	}
}

static struct query_scope scope_of(const char *tenant)
{
	struct query_scope s;

	store_abort(t);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(
	    query_scope(t, TALLY_SPACE_KEYS, tally_bytes_str(tenant), &s) == 0);
	return s;
}

static struct history_window window_of(const char *tenant)
{
	const uint32_t id = scope_of(tenant).tenant;
	struct history_window w;

	RUN_MUST(history_window(t, id, &w) == 0);
	return w;
}

static int key_at(const char *path, uint64_t revision)
{
	struct query_scope s = scope_of("default");
	struct history_view view;
	struct entry e;
	int err = history_view_open(t, s.tenant, revision, &view);

	s.past = &view;
	if (!err)
		err = query_entry(t, &s, tally_bytes_str(path), &e);
	history_view_close(&view);
	return err;
}

static bool history_contains(const char *text)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	bool contains = false;

	(void)scope_of("default");
	RUN_MUST(store_iter_open(t, STORE_HISTORY, &it) == 0);
	for (int err = store_iter_first(it, &key, &value); !err;
	     err = store_iter_next(it, &key, &value))
		contains |= !!memmem(value.p, value.len, text, strlen(text));
	store_iter_close(it);
	return contains;
}

/* Trim as the leader does. Returns the number of commands. */
static int catch_up(void)
{
	struct cmd op = tfsm_op(CMD_HISTORY_TRIM, "");
	struct history_window w;
	int count = 0;

	while (w = window_of("default"), history_is_due(&w.state, f.now_ns)) {
		op.history_trim.now_ns = f.now_ns;
		RUN_MUST(run(op) == w.last && ++count < 10);
	}
	return count;
}

static struct cmd gap(enum history_action action, const char *path)
{
	struct cmd op = tfsm_op(CMD_HISTORY_GAP, path);

	op.history_gap.action = action;
	return op;
}

static void set_many(const char *path)
{
	static struct cmd ops[MANY / 2];

	for (size_t i = 0; i < MANY / 2; i++)
		ops[i] = tfsm_op_value(CMD_SET, path, "many");
	for (int i = 0; i < 2; i++)
		RUN_MUST(!tfsm_apply(
		    &f, tfsm_pack(&f, ops, MANY / 2), MANY / 2, NULL));
}

START_TEST(the_whole_age_remains_readable)
{
	uint64_t old, revision;

	set_many("k");
	old = set("k", "old");
	tfsm_sleep_ms(&f, 6 * (int64_t)DAY_MS);
	(void)set("k", "new");
	ck_assert_int_eq(catch_up(), 0);
	tfsm_sleep_ms(&f, 2 * (int64_t)DAY_MS);
	ck_assert_int_eq(catch_up(), 2);
	ck_assert_int_eq(key_at("k", old - 1), TALLY_ERANGE);
	ck_assert_int_eq(key_at("k", old), 0);
	ck_assert_int_eq(history_revision_at(t, 1,
			     f.now_ns - 7 * (int64_t)DAY_MS * NS_PER_MS,
			     f.now_ns, &revision),
	    0);
	ck_assert_uint_eq(revision, old);
}
END_TEST

START_TEST(a_change_from_the_future_does_not_stop_aging)
{
	tfsm_sleep_ms(&f, 400 * (int64_t)DAY_MS);
	(void)set("k", "wrong clock");
	tfsm_sleep_ms(&f, -399 * (int64_t)DAY_MS);
	(void)set("k", "right clock");
	tfsm_sleep_ms(&f, 8 * (int64_t)DAY_MS);
	(void)catch_up();
	ck_assert_uint_eq(window_of("default").account.changes, 0);
}
END_TEST

START_TEST(the_budget_trims_the_largest_tenant)
{
	struct cmd op = tfsm_op(CMD_HISTORY_LIMITS, "");

	op.history_limits.sets_bytes = true;
	op.history_limits.max_bytes = 30 * VALUE_LEN;
	(void)run(op);
	churn("quiet", 5);
	churn("default", 100);
	ck_assert_uint_le(
	    window_of("default").state.bytes, op.history_limits.max_bytes);
	ck_assert_uint_eq(window_of("default").account.cause, HISTORY_BY_BYTES);
	ck_assert_uint_eq(window_of("quiet").account.changes, 5);
}
END_TEST

START_TEST(a_removal_frees_a_full_disk)
{
	static char big[200 << 10];
	uint64_t before;

	churn("default", 200);
	(void)set("big", memset(big, 'x', sizeof(big) - 1));
	before = window_of("default").state.bytes;
	retains = 64 << 10;
	(void)run(tfsm_op(CMD_DELETE, "big"));
	ck_assert_uint_le(window_of("default").state.bytes, before + 1000);
	ck_assert_uint_eq(window_of("default").account.changes, 202);
}
END_TEST

START_TEST(a_purge_follows_only_that_file_through_renames)
{
	uint64_t other, sibling;

	other = set("tmp", "other");
	(void)run(tfsm_op_rename("tmp", "b"));
	(void)set("tmp0", "SECRET");
	(void)run(tfsm_op_value(CMD_APPEND, "tmp0", "1"));
	(void)run(tfsm_op_rename("tmp0", "tmp"));
	(void)run(tfsm_op_rename("tmp", "d/a"));
	(void)run(tfsm_op_rename("d/a", "old"));
	(void)run(tfsm_op_rename("old", "older"));
	(void)run(tfsm_op(CMD_DELETE, "older"));
	sibling = set("d/ab", "sibling");
	(void)set("d/ab", "x");
	(void)run(gap(HISTORY_PURGE, "d/a"));
	ck_assert(!history_contains("SECRET"));
	ck_assert_int_eq(key_at("tmp0", other + 2), TALLY_ERANGE);
	ck_assert_int_eq(key_at("tmp", other), 0);
	ck_assert_int_eq(key_at("d/ab", sibling), 0);
}
END_TEST

START_TEST(the_leader_finishes_a_purge_and_spares_later_changes)
{
	uint64_t later;

	set_many("d/k");
	later = set("d/k", "later");
	(void)run(gap(HISTORY_PURGE, "d"));
	ck_assert_int_eq(f.r.number, 1);
	ck_assert_int_eq(key_at("d/k", later - 1), TALLY_ERANGE);
	(void)set("d/k", "latest");
	ck_assert_int_eq(catch_up(), 1);
	ck_assert(!history_contains("many"));
	ck_assert_int_eq(key_at("d/k", later), 0);
}
END_TEST

START_TEST(gaps_are_bounded_and_pruned)
{
	struct cmd op;
	char path[16];
	int i = 0;

	(void)set("k", "1");
	do {
		(void)snprintf(path, sizeof(path), "p%d", i++);
		op = gap(HISTORY_PURGE, path);
	} while (!tfsm_run(&f, &op));
	ck_assert_int_eq(f.r.err, TALLY_ETOOBIG);
	ck_assert_int_eq(i, HISTORY_GAPS_MAX + 1);
	tfsm_sleep_ms(&f, 8 * (int64_t)DAY_MS);
	(void)catch_up();
	(void)run(op);
	ck_assert_uint_eq(window_of("default").gaps.len, 0);
}
END_TEST

/* --- the budget */

static struct history_state history_now(void)
{
	return window_of("default").state;
}

static void set_max_bytes(uint64_t bytes)
{
	struct cmd op = tfsm_op(CMD_HISTORY_LIMITS, "");

	op.history_limits.sets_bytes = true;
	op.history_limits.max_bytes = bytes;
	(void)run(op);
}

START_TEST(the_window_begins_anew_when_the_history_is_enabled)
{
	churn("default", 3);
	set_max_bytes(0);
	ck_assert_uint_eq(history_now().bytes, 0);
	churn("default", 2);
	set_max_bytes(1 << 20);
	churn("default", 2);
	ck_assert_uint_eq(window_of("default").first, 5);
}
END_TEST

/* --- exclusions */

static int edit_gap(uint32_t action, const char *path)
{
	struct cmd op = tfsm_op(CMD_HISTORY_GAP, path);

	op.history_gap.action = action;
	return tfsm_run(&f, &op);
}

START_TEST(an_excluded_path_is_recorded_again_after_its_inclusion)
{
	ck_assert_int_eq(edit_gap(HISTORY_EXCLUDE, "tmp"), 0);
	ck_assert_int_eq(edit_gap(HISTORY_EXCLUDE, "tmp"), 0);
	(void)set("tmp/a", "1");
	ck_assert_uint_eq(history_now().changes, 0);
	ck_assert_int_eq(edit_gap(HISTORY_INCLUDE, "tmp/a"), TALLY_ENOTFOUND);
	ck_assert_int_eq(edit_gap(HISTORY_INCLUDE, "tmp"), 0);
	(void)set("tmp/a", "2");
	ck_assert_uint_eq(history_now().changes, 1);
	ck_assert_int_eq(edit_gap(HISTORY_INCLUDE, "tmp"), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(a_purge_of_everything_replaces_other_purges_but_no_exclusion)
{
	struct history_window w;

	(void)set("a", "1");
	ck_assert_int_eq(edit_gap(HISTORY_EXCLUDE, "tmp"), 0);
	ck_assert_int_eq(edit_gap(HISTORY_PURGE, "a"), 0);
	(void)set("b", "1");
	ck_assert_int_eq(edit_gap(HISTORY_PURGE, ""), 0);
	w = window_of("default");
	ck_assert_uint_eq(w.state.changes, 0);
	ck_assert_uint_eq(history_gaps_until(w.gaps, tally_bytes_str("a")), 2);
	ck_assert_uint_eq(history_gaps_until(w.gaps, tally_bytes_str("tmp/x")),
	    HISTORY_EXCLUDED);
}
END_TEST

START_TEST(an_invalid_gap_or_age_is_refused)
{
	struct cmd age = tfsm_op(CMD_HISTORY_LIMITS, "");

	ck_assert_int_eq(edit_gap(HISTORY_PURGE, "a/.."), TALLY_EINVAL);
	ck_assert_int_eq(edit_gap(HISTORY_INCLUDE + 1, "a"), TALLY_EINVAL);
	ck_assert_int_eq(edit_gap(UINT32_MAX, "a"), TALLY_EINVAL);
	ck_assert_int_eq(edit_gap(HISTORY_INCLUDE, "a"), TALLY_ENOTFOUND);
	ck_assert_int_eq(edit_gap(HISTORY_PURGE, "a"), 0);
	age.history_limits.max_age_s = (uint64_t)HISTORY_AGE_MAX_S + 1;
	ck_assert_int_eq(tfsm_run(&f, &age), TALLY_EINVAL);
	ck_assert_uint_eq(tfsm_state(&f).revision, 0);
}
END_TEST

START_TEST(only_a_full_budget_with_a_recent_loss_is_short)
{
	/* The budget is 1000 bytes, and the time is 1000 s. */
	static const struct {
		uint64_t age_s, bytes, chunk_bytes, changes;
		int64_t begin_s, cut_s, shed_s;
		bool is_short;
	} rows[] = {
	    {100, 990, 0, 99, 990, 0, 0, false},   /* young */
	    {100, 990, 0, 99, 1, 950, 0, true},    /* half the period */
	    {100, 990, 0, 99, 1, 905, 0, false},   /* nearly all of it */
	    {50, 990, 0, 99, 1, 950, 0, false},    /* the loss was accepted */
	    {100, 600, 0, 99, 1, 950, 0, false},   /* the budget was raised */
	    {100, 600, 0, 1, 1, 950, 0, true},     /* one large value */
	    {100, 600, 590, 9, 1, 0, 950, true},   /* one large blob */
	    {100, 500, 490, 9, 1, 0, 950, false},  /* another would fit */
	    {0, 990, 0, 99, 1, 950, 0, false},     /* off */
	    {100, 990, 0, 99, 960, 950, 0, false}, /* and on again */
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		const struct history_state s = {.max_age_s = rows[i].age_s,
		    .max_bytes = 1000,
		    .bytes = rows[i].bytes,
		    .chunk_bytes = rows[i].chunk_bytes,
		    .changes = rows[i].changes,
		    .begin_ns = rows[i].begin_s * NS_PER_S,
		    .cut_ns = rows[i].cut_s * NS_PER_S,
		    .shed_ns = rows[i].shed_s * NS_PER_S};
		struct history_shortfall unused;

		ck_assert_msg(history_is_short(&s, INT64_C(1000) * NS_PER_S,
				  &unused) == rows[i].is_short,
		    "row %zu", i);
	}
}
END_TEST

int main(void)
{
	const TTest *tests[] = {the_whole_age_remains_readable,
	    a_change_from_the_future_does_not_stop_aging,
	    the_budget_trims_the_largest_tenant, a_removal_frees_a_full_disk,
	    a_purge_follows_only_that_file_through_renames,
	    the_leader_finishes_a_purge_and_spares_later_changes,
	    gaps_are_bounded_and_pruned,

	    the_window_begins_anew_when_the_history_is_enabled,
	    an_excluded_path_is_recorded_again_after_its_inclusion,
	    a_purge_of_everything_replaces_other_purges_but_no_exclusion,
	    only_a_full_budget_with_a_recent_loss_is_short,
	    an_invalid_gap_or_age_is_refused};

	return RUN_TESTS_WITHIN("history_bounds", on_open, on_close, tests);
}
