// SPDX-License-Identifier: Apache-2.0
/* Transactions and idempotent retries. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lib/audit.h"
#include "wire/record/api_key.h"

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

static const struct tfsm_branch none = {NULL, 0};

#define BRANCH(ops) ((struct tfsm_branch){ops, sizeof(ops) / sizeof((ops)[0])})

static int do_txn(struct tfsm_branch compares, struct tfsm_branch thens,
    struct tfsm_branch elses)
{
	struct cmd op = tfsm_op_txn(&f, compares, thens, elses);

	return tfsm_run(&f, &op);
}

static struct cmd value_is(const char *key, const char *value)
{
	struct cmd op = tfsm_op(CMD_COMPARE, key);

	op.flags = CMD_F_OLD_VALUE;
	op.old = tally_bytes_str(value);
	return op;
}

static struct cmd with_flags(struct cmd op, uint32_t flags)
{
	op.flags |= flags;
	return op;
}

static struct cmd with_idem(struct cmd op, const char *key)
{
	op.idem = tally_bytes_str(key);
	return op;
}

/* The nth result inside a transaction's. */
static void nth_result(uint32_t n, struct cmd_result *out)
{
	struct tally_reader in = tally_reader(f.r.data.p, f.r.data.len);

	cmd_result_init(out);
	for (uint32_t i = 0; i <= n; i++)
		ck_assert_int_eq(cmd_result_decode(&in, out), 0);
}

START_TEST(then_or_else_by_the_compares)
{
	struct cmd compares[] = {value_is("a", "1"), value_is("b", "2")};
	struct cmd thens[] = {tfsm_op_value(CMD_SET, "t", "then")};
	struct cmd elses[] = {tfsm_op_value(CMD_SET, "e", "else")};

	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_int_eq(
	    do_txn(BRANCH(compares), BRANCH(thens), none), TALLY_ECOMPARE);
	ck_assert(!f.r.changed);
	ck_assert_int_eq(
	    do_txn(BRANCH(compares), BRANCH(thens), BRANCH(elses)), 0);
	ck_assert(f.r.changed && !f.r.succeeded);
	ck_assert(tfsm_has(&f, "e", "else") && !tfsm_has(&f, "t", "then"));
	ck_assert_int_eq(tfsm_set(&f, "b", "2"), 0);
	ck_assert_int_eq(
	    do_txn(BRANCH(compares), BRANCH(thens), BRANCH(elses)), 0);
	ck_assert(f.r.succeeded);
	ck_assert(tfsm_has(&f, "t", "then"));
}
END_TEST

START_TEST(an_empty_branch_does_nothing)
{
	struct cmd compares[] = {value_is("a", "1")};
	struct cmd unused = {0};

	ck_assert_int_eq(do_txn(none, none, none), 0);
	ck_assert(f.r.succeeded && !f.r.changed);
	ck_assert_int_eq(
	    do_txn(BRANCH(compares), none, (struct tfsm_branch){&unused, 0}),
	    0);
	ck_assert(!f.r.succeeded && !f.r.changed);
	ck_assert_uint_eq(tfsm_state(&f).revision, 0);
}
END_TEST

START_TEST(compares_check_existence_revision_and_version)
{
	struct cmd op = tfsm_op(CMD_COMPARE, "k");
	struct tfsm_branch one = {&op, 1};

	op.compare.must_be_missing = true;
	ck_assert_int_eq(do_txn(one, none, none), 0);
	op.compare.must_be_missing = false;
	op.flags = CMD_F_MUST_EXIST;
	ck_assert_int_eq(do_txn(one, none, none), TALLY_ECOMPARE);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(do_txn(one, none, none), 0);
	op.compare.must_be_missing = true;
	ck_assert_int_eq(do_txn(one, none, none), TALLY_ECOMPARE);
	op.compare.must_be_missing = false;
	op.flags = CMD_F_OLD_REVISION;
	op.revision = 1;
	ck_assert_int_eq(do_txn(one, none, none), 0);
	op.revision = 2;
	ck_assert_int_eq(do_txn(one, none, none), TALLY_ECOMPARE);
	op.flags = CMD_F_OLD_VERSION;
	op.version = 1;
	ck_assert_int_eq(do_txn(one, none, none), 0);
	op.version = 0;
	ck_assert_int_eq(do_txn(one, none, none), TALLY_ECOMPARE);
	op.key = tally_bytes_str("missing");
	ck_assert_int_eq(do_txn(one, none, none), TALLY_ECOMPARE);
	op.key = tally_bytes_str("mal//formed");
	ck_assert_int_eq(do_txn(one, none, none), TALLY_EINVAL);
}
END_TEST

START_TEST(all_operations_share_one_revision)
{
	struct cmd ops[] = {tfsm_op_value(CMD_SET, "a", "1"),
	    tfsm_op_value(CMD_SET, "b", "2"), tfsm_op_value(CMD_SET, "a", "3"),
	    tfsm_op(CMD_GET, "a"), tfsm_op(CMD_GET, "missing"),
	    tfsm_op(CMD_DELETE, "b"), tfsm_op(CMD_BUMP, "n"),
	    tfsm_op(CMD_MKDIR, "d"), tfsm_op(CMD_GET, "d"),
	    tfsm_op_value(CMD_SYMLINK, "l", "a"), tfsm_op(CMD_GET, "l")};
	struct cmd_result r;

	ck_assert_int_eq(do_txn(none, BRANCH(ops), none), 0);
	ck_assert_uint_eq(f.r.revision, 1);
	ck_assert_uint_eq(tfsm_state(&f).revision, 1);
	ck_assert_str_eq(tfsm_changes(&f, 0),
	    "set a;set b;set a;delete b;set n;mkdir d;symlink l;");
	nth_result(2, &r);
	ck_assert_uint_eq(r.attr.version, 2);
	ck_assert_uint_eq(r.attr.revision, 1);
	cmd_result_fini(&r);
	nth_result(3, &r);
	ck_assert_mem_eq(r.data.p, "3", 1);
	ck_assert(!r.changed);
	cmd_result_fini(&r);
	nth_result(4, &r);
	ck_assert_int_eq(r.err, TALLY_ENOTFOUND);
	cmd_result_fini(&r);
	nth_result(6, &r);
	ck_assert(r.has_number && r.changed);
	cmd_result_fini(&r);
	nth_result(8, &r);
	ck_assert_int_eq(r.err, TALLY_EISDIR);
	cmd_result_fini(&r);
	nth_result(10, &r);
	ck_assert_int_eq(r.err, TALLY_ENOTREG);
	cmd_result_fini(&r);
}
END_TEST

START_TEST(a_refusal_undoes_everything)
{
	struct cmd ops[] = {tfsm_op_value(CMD_SET, "new", "1"),
	    tfsm_op_value(CMD_SET, "old", "2"), tfsm_op(CMD_DELETE, "gone"),
	    tfsm_op(CMD_MKDIR, "dir"), tfsm_op_value(CMD_SYMLINK, "link", "x"),
	    tfsm_op_rename("from", "to"),
	    with_flags(tfsm_op_value(CMD_SET, "old", "3"), CMD_F_CREATE_ONLY)};
	uint8_t before[AUDIT_DIGEST_LEN], after[AUDIT_DIGEST_LEN];

	ck_assert_int_eq(tfsm_set(&f, "old", "0"), 0);
	ck_assert_int_eq(tfsm_set(&f, "gone", "0"), 0);
	ck_assert_int_eq(tfsm_set(&f, "from", "0"), 0);
	audit_digest(f.store, before);
	ck_assert_int_eq(do_txn(none, BRANCH(ops), none), TALLY_EEXIST);
	ck_assert(!f.r.changed);
	ck_assert_uint_eq(f.r.data.len, 0);
	ck_assert_uint_eq(f.r.revision, 3);
	ck_assert_int_eq(tfsm_set(&f, "x", "0"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "x"), 0);
	ck_assert_str_eq(tfsm_changes(&f, 3), "set x;delete x;");
	ck_assert(tfsm_has(&f, "old", "0") && tfsm_has(&f, "from", "0"));
	/* The store is identical except for the applied index. */
	tfsm_close(&f);
	tfsm_open(&f);
	ck_assert_int_eq(tfsm_set(&f, "old", "0"), 0);
	ck_assert_int_eq(tfsm_set(&f, "gone", "0"), 0);
	ck_assert_int_eq(tfsm_set(&f, "from", "0"), 0);
	audit_digest(f.store, after);
	ck_assert_mem_eq(before, after, sizeof(before));
	f.index--; /* A refused transaction must not advance the clock. */
	ck_assert_int_eq(do_txn(none, BRANCH(ops), none), TALLY_EEXIST);
	audit_digest(f.store, after);
	ck_assert_mem_eq(before, after, sizeof(before));
}
END_TEST

START_TEST(a_refusal_undoes_a_new_tenant)
{
	struct cmd ops[] = {tfsm_op_value(CMD_SET, "a", "1"),
	    with_flags(tfsm_op_value(CMD_SET, "a", "2"), CMD_F_CREATE_ONLY)};

	ck_assert_int_eq(do_txn(none, BRANCH(ops), none), TALLY_EEXIST);
	ck_assert_uint_eq(tfsm_state(&f).next_tenant, 1);
	ck_assert_uint_eq(tfsm_state(&f).next_ino, 16);
	tfsm_audit(&f);
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_uint_eq(tfsm_state(&f).next_tenant, 2);
}
END_TEST

START_TEST(the_quota_holds_inside)
{
	struct cmd limits = tfsm_op(CMD_LIMITS, "");
	struct cmd ops[] = {tfsm_op(CMD_DELETE, "a"),
	    tfsm_op_value(CMD_SET, "b", "12345"),
	    tfsm_op_value(CMD_SET, "c", "12345")};

	ck_assert_int_eq(tfsm_set(&f, "a", "12345"), 0);
	limits.limits.max[QUOTA_BYTES] = 11;
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	ck_assert_int_eq(do_txn(none, BRANCH(ops), none), TALLY_EQUOTA);
	ck_assert_uint_eq(f.r.usage, 6);
	ck_assert_uint_eq(f.r.limit, 11);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 6);
	limits.limits.max[QUOTA_BYTES] = 12;
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	ck_assert_int_eq(do_txn(none, BRANCH(ops), none), 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 12);
}
END_TEST

START_TEST(oversized_result_is_refused)
{
	struct cmd big = tfsm_op(CMD_TRUNCATE, "big");
	struct cmd gets[] = {tfsm_op(CMD_GET, "big"), tfsm_op(CMD_GET, "big"),
	    tfsm_op(CMD_GET, "big"), tfsm_op(CMD_GET, "big"),
	    tfsm_op(CMD_GET, "big")};

	big.truncate.size = TALLY_VALUE_MAX;
	ck_assert_int_eq(tfsm_run(&f, &big), 0);
	ck_assert_int_eq(do_txn(none, BRANCH(gets), none), TALLY_ETOOBIG);
	ck_assert_int_eq(do_txn(none, (struct tfsm_branch){gets, 4}, none), 0);
	ck_assert_uint_gt(f.r.data.len, 4U * TALLY_VALUE_MAX);
}
END_TEST

/* The API never produces these, so they indicate corruption. */
START_TEST(a_malformed_transaction_is_a_local_failure)
{
	struct cmd set = tfsm_op_value(CMD_SET, "k", "v");
	struct cmd nested[] = {set, tfsm_op(CMD_EXPIRE, "")};
	struct tfsm_branch one = {&set, 1};
	struct cmd op;

	op = tfsm_op_txn(&f, one, none, none);
	ck_assert_int_eq(
	    tfsm_apply(&f, tfsm_pack(&f, &op, 1), 1, NULL), TALLY_ECORRUPT);
	op = tfsm_op_txn(&f, none, BRANCH(nested), none);
	ck_assert_int_eq(
	    tfsm_apply(&f, tfsm_pack(&f, &op, 1), 1, NULL), TALLY_ECORRUPT);
	op = tfsm_op_txn(&f, none, one, none);
	op.txn.steps.len--;
	ck_assert_int_eq(
	    tfsm_apply(&f, tfsm_pack(&f, &op, 1), 1, NULL), TALLY_ECORRUPT);
	op.txn.steps.len = 5;
	ck_assert_int_eq(
	    tfsm_apply(&f, tfsm_pack(&f, &op, 1), 1, NULL), TALLY_ECORRUPT);
	ck_assert_uint_eq(tfsm_state(&f).revision, 0);
}
END_TEST

START_TEST(a_retry_gets_the_first_result)
{
	struct cmd op = with_idem(tfsm_op(CMD_BUMP, "n"), "retry me");
	struct cmd_result first;

	op.bump.increment = 2;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	first = f.r;
	ck_assert_int_eq(tfsm_set(&f, "x", "1"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(f.r.number, 2);
	ck_assert_uint_eq(f.r.revision, first.revision);
	ck_assert_uint_eq(f.r.attr.ino, first.attr.ino);
	ck_assert_uint_eq(f.r.attr.version, 1);
	ck_assert(tfsm_has(&f, "n", "2"));
	ck_assert_uint_eq(tfsm_state(&f).revision, 2);
	ck_assert_uint_eq(tfsm_state(&f).idem_count, 1);
}
END_TEST

START_TEST(a_retry_gets_the_first_refusal)
{
	struct cmd op = with_idem(
	    with_flags(tfsm_op_value(CMD_SET, "k", "2"), CMD_F_CREATE_ONLY),
	    "id");

	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EEXIST);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "k"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EEXIST);
	ck_assert(!tfsm_has(&f, "k", "2"));
}
END_TEST

START_TEST(a_retry_of_a_transaction_gets_its_results)
{
	struct cmd ops[] = {tfsm_op_value(CMD_SET, "a", "1"),
	    tfsm_op(CMD_GET, "a"), tfsm_op(CMD_BUMP, "n")};
	struct cmd op =
	    with_idem(tfsm_op_txn(&f, none, BRANCH(ops), none), "txn");
	struct cmd_result r;

	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(f.r.succeeded);
	nth_result(1, &r);
	ck_assert_mem_eq(r.data.p, "1", 1);
	cmd_result_fini(&r);
	ck_assert_uint_eq(tfsm_state(&f).revision, 1);
}
END_TEST

START_TEST(a_retry_gets_a_large_result)
{
	struct cmd big = tfsm_op(CMD_TRUNCATE, "big");
	struct cmd gets[] = {tfsm_op(CMD_GET, "big"), tfsm_op(CMD_GET, "big"),
	    tfsm_op(CMD_GET, "big")};
	struct cmd op =
	    with_idem(tfsm_op_txn(&f, none, BRANCH(gets), none), "large");
	size_t len;

	big.truncate.size = TALLY_VALUE_MAX;
	ck_assert_int_eq(tfsm_run(&f, &big), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	len = f.r.data.len;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(f.r.data.len, len);
}
END_TEST

START_TEST(another_request_under_the_same_key_is_refused)
{
	struct cmd op = with_idem(tfsm_op_value(CMD_SET, "k", "1"), "id");
	struct cmd other = with_idem(tfsm_op_value(CMD_SET, "k", "2"), "id");

	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_run(&f, &other), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_run(&f, &other), TALLY_EINVAL);
	ck_assert(tfsm_has(&f, "k", "1"));
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	other.tenant = tfsm_tenant(&f, "other");
	ck_assert_int_eq(tfsm_run(&f, &other), 0);
	ck_assert(tfsm_has(&f, "k", "1"));
	ck_assert_uint_eq(tfsm_state(&f).idem_count, 2);
}
END_TEST

/* A command with an invalid namespace leaves no idempotency record. */
START_TEST(a_malformed_request_is_not_remembered)
{
	struct cmd op = with_idem(tfsm_op_value(CMD_SET, "k", "1"), "id");
	struct cmd bad = op;

	bad.space = 77;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_run(&f, &bad), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_run(&f, &bad), TALLY_EINVAL);
	tfsm_audit(&f);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(tfsm_state(&f).idem_count, 1);
}
END_TEST

START_TEST(idempotency_records_expire)
{
	struct cmd op = with_idem(tfsm_op(CMD_BUMP, "n"), "id");
	struct cmd other = with_idem(tfsm_op(CMD_BUMP, "m"), "id");

	op.bump.increment = 1;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	tfsm_sleep_ms(&f, FSM_IDEM_AGE_MAX_S * 1000LL - 1000);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(tfsm_has(&f, "n", "1"));
	tfsm_sleep_ms(&f, 2000);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(tfsm_has(&f, "n", "2"));
	tfsm_audit(&f);
	tfsm_sleep_ms(&f, FSM_IDEM_AGE_MAX_S * 1000LL + 1000);
	ck_assert_int_eq(tfsm_run(&f, &other), 0);
	ck_assert_uint_eq(tfsm_state(&f).idem_count, 1);
}
END_TEST

static void add_api_key(const char *hex_id)
{
	struct cmd op = tfsm_op_value(CMD_SET, hex_id, "record");

	op.space = TALLY_SPACE_AUTH;
	op.tenant = tally_bytes_str(KEY_STORE_TENANT);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}

START_TEST(idempotency_records_belong_to_their_caller)
{
	struct cmd op = with_idem(tfsm_op(CMD_BUMP, "n"), "id");

	op.bump.increment = 1;
	add_api_key("6f6e65206b657920");
	add_api_key("616e6f7468657220");
	for (int round = 0; round < 2; round++) {
		op.caller = (struct cmd_caller){0};
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
		ck_assert_int_eq(f.r.number, 1);
		op.caller.uid = 7;
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
		ck_assert_int_eq(f.r.number, 2);
		op.caller.key_id = tally_bytes_str("one key ");
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
		ck_assert_int_eq(f.r.number, 3);
		op.caller.key_id = tally_bytes_str("another ");
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
		ck_assert_int_eq(f.r.number, 4);
	}
}
END_TEST

/* Large results evict the oldest small ones, but only of the same tenant. */
START_TEST(idempotency_records_are_trimmed_by_size)
{
	enum { KEYS = 4000, LARGE = FSM_IDEM_BYTES_MIN / TALLY_VALUE_MAX };
	static struct cmd ops[KEYS];
	static char ids[KEYS][16];
	struct cmd get = tfsm_op(CMD_GET, "big");
	struct cmd big = tfsm_op(CMD_TRUNCATE, "big");
	struct cmd limits = tfsm_op(CMD_LIMITS, "");
	struct cmd victim = with_idem(tfsm_op(CMD_BUMP, "n"), "id");
	struct cmd op;

	victim.tenant = tfsm_tenant(&f, "other");
	victim.bump.increment = 1;
	ck_assert_int_eq(tfsm_run(&f, &victim), 0);
	limits.limits.max[QUOTA_BYTES] = 2 * TALLY_VALUE_MAX;
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	for (int i = 0; i < KEYS; i++) {
		(void)snprintf(ids[i], sizeof(ids[i]), "%d", i);
		ops[i] = with_idem(tfsm_op(CMD_DELETE, "none"), ids[i]);
	}
	ck_assert_int_eq(
	    tfsm_apply(&f, tfsm_pack(&f, ops, KEYS), KEYS, NULL), 0);
	ck_assert_uint_eq(tfsm_state(&f).idem_count, KEYS + 1);
	big.truncate.size = TALLY_VALUE_MAX - 32768; /* leaves space for some */
	ck_assert_int_eq(tfsm_run(&f, &big), 0);
	for (char id[] = "a"; id[0] < 'a' + LARGE; id[0]++) {
		op = with_idem(
		    tfsm_op_txn(&f, none, (struct tfsm_branch){&get, 1}, none),
		    id);
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
	}
	ck_assert_uint_le(tfsm_state(&f).idem_bytes, FSM_IDEM_BYTES_MIN + 256);
	tfsm_audit(&f);
	op = with_idem(tfsm_op_value(CMD_SET, "k", "v"), "3999");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EINVAL); /* retained */
	op = with_idem(op, "0");
	ck_assert_int_eq(tfsm_run(&f, &op), 0); /* evicted */
	ck_assert_int_eq(tfsm_run(&f, &victim), 0);
	ck_assert_int_eq(f.r.number, 1);
}
END_TEST

START_TEST(idempotency_records_of_an_idle_tenant_expire)
{
	struct cmd idle = with_idem(tfsm_op(CMD_BUMP, "n"), "id");
	uint64_t own = 0;

	idle.tenant = tfsm_tenant(&f, "other");
	ck_assert_int_eq(tfsm_run(&f, &idle), 0);
	tfsm_sleep_ms(&f, FSM_IDEM_AGE_MAX_S * 1000LL + 1000);
	for (char id[] = "0"; id[0] <= 'z'; id[0]++, own++) {
		struct cmd op = with_idem(tfsm_op(CMD_BUMP, "n"), id);

		ck_assert_int_eq(tfsm_run(&f, &op), 0);
	}
	ck_assert_uint_eq(tfsm_state(&f).idem_count, own);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {then_or_else_by_the_compares,
	    an_empty_branch_does_nothing,
	    compares_check_existence_revision_and_version,
	    all_operations_share_one_revision, a_refusal_undoes_everything,
	    a_refusal_undoes_a_new_tenant, the_quota_holds_inside,
	    oversized_result_is_refused,
	    a_malformed_transaction_is_a_local_failure,
	    a_retry_gets_the_first_result, a_retry_gets_the_first_refusal,
	    a_retry_of_a_transaction_gets_its_results,
	    a_retry_gets_a_large_result,
	    another_request_under_the_same_key_is_refused,
	    a_malformed_request_is_not_remembered, idempotency_records_expire,
	    idempotency_records_belong_to_their_caller,
	    idempotency_records_of_an_idle_tenant_expire,
	    idempotency_records_are_trimmed_by_size};

	return RUN_TESTS_WITHIN("fsm_txn", on_open, on_close, tests);
}
