// SPDX-License-Identifier: Apache-2.0
/* Estimates of effects, and the budget of a log entry. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <string.h>

#include "fsm/effect.h"

enum { LARGE = 100000, SMALL_BUDGET = 10000, FILES = 8 };

static const uint64_t ANY = UINT64_MAX / 2;
static const uint8_t zeros[LARGE];
static struct tfsm f;

static void on_open(void)
{
	trial_open(&f);
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static void apply_within(const struct cmd *ops, uint32_t n, uint64_t writes,
    uint64_t max_store_bytes, struct cmd_result *out)
{
	(void)tfsm_pack(&f, ops, n);
	cmd_entry_put_budget(
	    &f.buf, &(struct cmd_budget){writes, max_store_bytes, 0});
	ck_assert_int_eq(tfsm_apply(&f, tally_buf_bytes(&f.buf), n, out), 0);
}

static int run_within(
    const struct cmd *op, uint64_t writes, uint64_t max_store_bytes)
{
	cmd_result_fini(&f.r);
	apply_within(op, 1, writes, max_store_bytes, &f.r);
	return f.r.err;
}

static struct cmd large(enum cmd_type type, const char *key)
{
	struct cmd op = tfsm_op(type, key);

	if (type == CMD_TRUNCATE)
		op.truncate.size = LARGE;
	else if (type == CMD_SETATTR)
		op.setattr =
		    (struct cmd_setattr){.mask = CMD_M_SIZE, .size = LARGE};
	else if (type == CMD_WRITE_AT)
		op.write_at.offset = LARGE;
	else
		op.value = tally_bytes(zeros, LARGE);
	return op;
}

static void make_files(uint64_t ttl_ms)
{
	for (int i = 0; i < FILES; i++) {
		char name[16];
		struct cmd op;

		(void)snprintf(name, sizeof(name), "d/%d", i);
		op = large(CMD_SET, name);
		op.ttl_ms = ttl_ms;
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
	}
}

/* Require that op is deferred without an effect, and that it succeeds once the
 * budget has followed its need. */
static void must_defer_writes(struct cmd op)
{
	const struct store_state before = tfsm_state(&f);
	uint64_t writes = SMALL_BUDGET;

	while (run_within(&op, writes, ANY) == TALLY_EBUSY) {
		const struct store_state after = tfsm_state(&f);

		ck_assert_mem_eq(&after.hash, &before.hash, sizeof(after.hash));
		ck_assert_uint_eq(after.revision, before.revision);
		ck_assert_uint_eq(after.idem_count, before.idem_count);
		ck_assert_uint_gt(f.r.need.writes, writes);
		writes = f.r.need.writes;
	}
	ck_assert_int_eq(f.r.err, 0);
	ck_assert_msg(writes > LARGE, "%s was not deferred", cmd_name(op.type));
}

/* Require that op runs in a store that can grow by exactly its effect. */
static void must_fit_exactly(struct cmd op)
{
	const uint64_t bytes = tfsm_state(&f).bytes;
	uint64_t grows;

	ck_assert_int_eq(run_within(&op, ANY, bytes), TALLY_EBUSY);
	grows = f.r.need.grows;
	ck_assert_int_eq(run_within(&op, ANY, bytes + grows - 1), TALLY_EBUSY);
	ck_assert_uint_eq(tfsm_state(&f).bytes, bytes);
	ck_assert_int_eq(run_within(&op, ANY, bytes + grows), 0);
	ck_assert_uint_eq(tfsm_state(&f).bytes, bytes + grows);
}

START_TEST(the_estimate_covers_a_new_value)
{
	static const enum cmd_type types[] = {
	    CMD_SET, CMD_APPEND, CMD_WRITE_AT, CMD_TRUNCATE, CMD_SETATTR};

	for (size_t i = 0; i < sizeof(types) / sizeof(*types); i++) {
		const struct cmd op = large(types[i], "k");
		const struct cmd_effect e = effect_estimate(&op);

		ck_assert_int_eq(tfsm_set(&f, "k", ""), 0);
		ck_assert_int_eq(
		    run_within(&op, e.writes, tfsm_state(&f).bytes + e.grows),
		    0);
		ck_assert_uint_lt(e.writes, LARGE + SMALL_BUDGET);
	}
}
END_TEST

START_TEST(an_oversized_value_reserves_nothing)
{
	struct cmd op = tfsm_op(CMD_TRUNCATE, "k");

	op.truncate.size = UINT64_MAX;
	ck_assert_uint_lt(effect_estimate(&op).writes, SMALL_BUDGET);
	ck_assert_int_eq(run_within(&op, SMALL_BUDGET, ANY), TALLY_ETOOBIG);
}
END_TEST

START_TEST(small_commands_on_large_entries_are_deferred)
{
	const struct cmd steps[] = {tfsm_op_value(CMD_APPEND, "e/0", "x"),
	    tfsm_op_value(CMD_APPEND, "e/1", "x")};
	const struct tfsm_branch none = {0};
	struct cmd op = tfsm_op_value(CMD_APPEND, "d/0", "x");

	make_files(0);
	op.idem = tally_bytes_str("once");
	must_defer_writes(op);
	must_defer_writes(tfsm_op_value(CMD_WRITE_AT, "d/0", "x"));
	must_defer_writes(tfsm_op(CMD_SETATTR, "d/0"));
	op = tfsm_op_value(CMD_SETXATTR, "d/0", "x");
	op.xattr.name = tally_bytes_str("user.a");
	must_defer_writes(op);
	must_defer_writes(tfsm_op_rename("d/7", "file"));
	must_defer_writes(tfsm_op_rename("d", "e"));
	op = tfsm_op_rename("e", "file");
	op.to.is_exchange = true;
	must_defer_writes(op);
	must_defer_writes(op);
	must_defer_writes(
	    tfsm_op_txn(&f, none, (struct tfsm_branch){steps, 2}, none));
}
END_TEST

START_TEST(no_command_exceeds_max_store_bytes)
{
	struct cmd op = tfsm_op_value(CMD_SET, "a/b/c", "x");

	make_files(0);
	op.caller.flags = CMD_CALLER_OWNS_PARENTS;
	must_fit_exactly(op);
	must_fit_exactly(large(CMD_TRUNCATE, "a/b/c"));
	must_fit_exactly(large(CMD_APPEND, "a/b/c"));
	must_fit_exactly(tfsm_op(CMD_MKDIR, "dir"));
	must_fit_exactly(tfsm_op_value(CMD_SYMLINK, "link", "dir"));
	must_fit_exactly(tfsm_op_rename("d", "a-longer-name"));
	op = tfsm_op_value(CMD_PUBLISH, "topic", "event\n");
	op.space = TALLY_SPACE_EVENTS;
	must_fit_exactly(op);
	op = tfsm_op(CMD_DELETE, "a/b/c");
	ck_assert_int_eq(run_within(&op, 1, 1), 0);
}
END_TEST

START_TEST(a_lock_is_granted_without_a_file_that_does_not_fit)
{
	struct cmd op = tfsm_op(CMD_LOCK, "new");

	make_files(0);
	op.lock.session.lease_ms = 1000;
	ck_assert_int_eq(run_within(&op, ANY, tfsm_state(&f).bytes + 1), 0);
	ck_assert(f.r.succeeded && !tfsm_has(&f, "new", ""));
	ck_assert_int_eq(run_within(&op, ANY, ANY), TALLY_ELOCKED);
}
END_TEST

START_TEST(results_use_the_budget)
{
	const struct cmd get = tfsm_op(CMD_GET, "d/0");
	const struct tfsm_branch none = {0};
	struct cmd_result r[2];
	struct cmd ops[2];

	make_files(0);
	ops[0] = ops[1] =
	    tfsm_op_txn(&f, none, (struct tfsm_branch){&get, 1}, none);
	apply_within(ops, 2, SMALL_BUDGET, ANY, r);
	ck_assert_int_eq(r[0].err, 0);
	ck_assert_int_eq(r[1].err, TALLY_EBUSY);
	cmd_result_fini(&r[0]);
	cmd_result_fini(&r[1]);
}
END_TEST

START_TEST(batches_of_removals_end_with_the_budget)
{
	struct cmd op = tfsm_op(CMD_EXPIRE, "");

	make_files(100);
	tfsm_sleep_ms(&f, 1000);
	op.expire.max_entries = FILES;
	ck_assert_int_eq(run_within(&op, 1, 1), 0);
	ck_assert_int_eq(f.r.number, 1);
	op = tfsm_op(CMD_CLEAR, "");
	op.clear.max_entries = FILES;
	ck_assert_int_eq(run_within(&op, 1, 1), 0);
	ck_assert_int_eq(f.r.number, 1);
	op = tfsm_op(CMD_RMDIR, "d");
	for (uint64_t left = FILES - 3; left; left--) {
		ck_assert_int_eq(run_within(&op, 1, 1), TALLY_EBUSY);
		ck_assert_uint_eq(tfsm_state(&f).entries, left);
	}
	ck_assert_int_eq(run_within(&op, 1, 1), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(a_restore_is_measured)
{
	struct cmd clear = tfsm_op(CMD_CLEAR, "");
	struct cmd commit = tfsm_op(CMD_RESTORE, "");

	clear.clear.max_entries = FILES;
	make_files(0);
	commit.undo.revision = tfsm_state(&f).revision;
	ck_assert_int_eq(tfsm_run(&f, &clear), 0);
	ck_assert_int_eq(run_within(&commit, FILES * LARGE, ANY), TALLY_EBUSY);
	must_fit_exactly(commit);
	ck_assert_uint_eq(tfsm_state(&f).entries, FILES);
}
END_TEST

START_TEST(the_budget_has_a_fixed_encoding)
{
	static const uint8_t want[CMD_BUDGET_MIN] = {2, 1, [8] = 4, 3};
	const struct cmd op = tfsm_op(CMD_DELETE, "k");
	const size_t len = tfsm_pack(&f, &op, 1).len;
	struct cmd_entry e;

	cmd_entry_put_budget(&f.buf, &(struct cmd_budget){0x102, 0x304, 0});
	ck_assert_mem_eq(f.buf.p + len, want, sizeof(want));
	ck_assert_int_eq(cmd_entry_decode(tally_buf_bytes(&f.buf), &e), 0);
	ck_assert_uint_eq(e.budget.writes, 0x102);
	ck_assert_uint_eq(e.budget.max_store_bytes, 0x304);
}
END_TEST

START_TEST(every_command_that_writes_reserves_something)
{
	static const enum cmd_type types[] = {
#define X(type, number, name, function, traits) type,
#include "wire/replication/cmd_table.h"
#undef X
	};

	for (size_t i = 0; i < sizeof(types) / sizeof(*types); i++) {
		struct cmd op = tfsm_op_value(types[i], "k", "v");
		const bool only_reads = op.type == CMD_GET ||
					op.type == CMD_COMPARE ||
					op.type == CMD_TXN; /* an empty one */
		const uint64_t writes = effect_estimate(&op).writes;

		ck_assert_msg(!writes == only_reads, "%s", cmd_name(op.type));
		op.idem = tally_bytes_str("saved");
		ck_assert_uint_gt(effect_estimate(&op).writes, writes);
	}
}
END_TEST

START_TEST(a_transaction_reserves_its_larger_branch)
{
	const struct cmd ops[] = {
	    tfsm_op_value(CMD_SET, "a", "1"), tfsm_op_value(CMD_SET, "b", "2")};
	const struct tfsm_branch none = {0}, one = {ops, 1}, two = {ops, 2};
	const uint64_t both = 2 * effect_estimate(ops).grows;
	struct cmd txn = tfsm_op_txn(&f, none, one, two);

	ck_assert_uint_eq(effect_estimate(&txn).grows, both);
	txn = tfsm_op_txn(&f, none, two, one);
	ck_assert_uint_eq(effect_estimate(&txn).grows, both);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {the_estimate_covers_a_new_value,
	    an_oversized_value_reserves_nothing,
	    small_commands_on_large_entries_are_deferred,
	    no_command_exceeds_max_store_bytes,
	    a_lock_is_granted_without_a_file_that_does_not_fit,
	    results_use_the_budget, batches_of_removals_end_with_the_budget,
	    a_restore_is_measured, the_budget_has_a_fixed_encoding,
	    every_command_that_writes_reserves_something,
	    a_transaction_reserves_its_larger_branch};

	return RUN_TESTS_WITHIN("fsm_effect", on_open, on_close, tests);
}
