// SPDX-License-Identifier: Apache-2.0
/* The table of heads. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"
#include "wire/record/head.h"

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

static struct head row(uint64_t node, uint64_t revision)
{
	return (struct head){
	    .node = node, .location = {7}, .revision = revision};
}

static void replace(struct head old, struct head new)
{
	struct cmd op = tfsm_op(CMD_HEADS, "");
	struct tally_buf b;

	tally_buf_init(&b, 2 * HEAD_LEN);
	head_encode(&old, &b);
	head_encode(&new, &b);
	op.heads.expected = tally_bytes(b.p, HEAD_LEN);
	op.heads.rows = tally_bytes(b.p + HEAD_LEN, HEAD_LEN);
	ck_assert(!cmd_grows(&op)); /* so a full store admits it */
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	tally_buf_fini(&b);
}

static uint64_t revision_of(uint64_t node)
{
	struct head h = row(node, 0);
	struct tally_bytes rows;
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_heads(t, &rows), 0);
	(void)heads_find(rows, &h);
	store_abort(t);
	return h.revision;
}

START_TEST(a_head_takes_no_revision)
{
	struct store_state before, after;

	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	before = tfsm_state(&f);
	replace(row(1, 0), row(1, 5));
	tfsm_reopen(&f);
	after = tfsm_state(&f);
	ck_assert_uint_eq(revision_of(1), 5);
	ck_assert_uint_eq(after.revision, before.revision);
	ck_assert_int_eq(after.clock_ns, before.clock_ns);
	ck_assert_mem_eq(&after.hash, &before.hash, sizeof(after.hash));
}
END_TEST

START_TEST(an_outdated_proposal_is_skipped)
{
	replace(row(0, 0), row(0, 5));
	replace(row(0, 0), row(0, 3));
	ck_assert_uint_eq(revision_of(0), 5);
	replace(row(0, 5), row(0, 3));
	ck_assert_uint_eq(revision_of(0), 3);
}
END_TEST

START_TEST(a_removed_node_loses_its_rows)
{
	struct cmd op = tfsm_op(CMD_HEADS, "");

	for (uint64_t node = 0; node < 3; node++)
		replace(row(node, 0), row(node, 5));
	op.heads.removed_node = 1;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(revision_of(0), 5);
	ck_assert_uint_eq(revision_of(1), 0);
	ck_assert_uint_eq(revision_of(2), 5);
}
END_TEST

START_TEST(a_full_table_drops_the_oldest_row)
{
	for (uint64_t node = 0; node < HEADS_MAX; node++)
		replace(row(node, 0), row(node, 5));
	replace(row(0, 5), row(0, 6));
	replace(row(HEADS_MAX, 0), row(HEADS_MAX, 5));
	ck_assert_uint_eq(revision_of(0), 6);
	ck_assert_uint_eq(revision_of(1), 0);
	ck_assert_uint_eq(revision_of(2), 5);
	ck_assert_uint_eq(revision_of(HEADS_MAX), 5);
}
END_TEST

START_TEST(a_partial_row_is_refused)
{
	struct cmd op = tfsm_op(CMD_HEADS, "");

	op.heads.expected = op.heads.rows = tally_bytes_str("x");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EINVAL);
}
END_TEST

START_TEST(the_encoding_is_stable)
{
	struct tally_bytes record;
	struct store_txn *t;

	replace(
	    row(9, 0), (struct head){9, {7}, 1234, {1, 2, 3, 4, 5, 6, 7, 8},
			   "20261121T113200Z-000001", true, 9, false, false});
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(
	    store_get(t, STORE_USAGE, tally_bytes_str("h"), &record), 0);
	run_golden("heads-1.bin", record.p, record.len);
	store_abort(t);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {a_head_takes_no_revision,
	    an_outdated_proposal_is_skipped, a_removed_node_loses_its_rows,
	    a_full_table_drops_the_oldest_row, a_partial_row_is_refused,
	    the_encoding_is_stable};

	return RUN_TESTS_WITHIN("fsm_head", on_open, on_close, tests);
}
