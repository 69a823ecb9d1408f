// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"

#include <stdlib.h>
#include <string.h>

#include "lib/audit.h"
#include "lib/fail.h"

/* Running out of memory or space is a local failure, never an operation's
 * result. The store retains its state and the entry can be executed again. */

enum { FAULT_OPS = 24, FAULT_MAP_STEP = 4096, FAULT_BIG = 3000 };

static struct tfsm f;
static char big[FAULT_BIG + 1];
static struct tally_buf entry; /* the entry under test */

/* Every command type, large and small, failing and succeeding, and retried with
 * the same idempotency key. */
static uint32_t fault_ops(struct cmd ops[FAULT_OPS])
{
	static const struct tfsm_branch none = {NULL, 0};
	static struct cmd inner[4];
	uint32_t n = 0;

	inner[0] = tfsm_op(CMD_GET, "big");
	inner[1] = tfsm_op_value(CMD_SET, "txn/new", big);
	inner[2] = tfsm_op(CMD_GET, "big");
	inner[3] = tfsm_op(CMD_GET, "missing");
	ops[n++] = tfsm_op_value(CMD_SET, "set", "value");
	ops[n++] = tfsm_op_value(CMD_SET, "set-big", big);
	ops[n++] = tfsm_op(CMD_DELETE, "gone");
	ops[n++] = tfsm_op(CMD_BUMP, "number");
	ops[n++] = tfsm_op_value(CMD_APPEND, "big", big);
	ops[n++] = tfsm_op_value(CMD_WRITE_AT, "big", "at");
	ops[n - 1].write_at.offset = 3 * FAULT_BIG;
	ops[n++] = tfsm_op(CMD_TRUNCATE, "big");
	ops[n - 1].truncate.size = 5 * FAULT_BIG;
	ops[n++] = tfsm_op(CMD_MKDIR, "dir");
	ops[n++] = tfsm_op(CMD_RMDIR, "dir");
	ops[n++] = tfsm_op_rename("tree", "moved/tree");
	ops[n++] = tfsm_op_rename("missing", "x");
	ops[n++] = tfsm_op_value(CMD_SYMLINK, "link", "target");
	ops[n++] = tfsm_op(CMD_SETATTR, "set");
	ops[n - 1].setattr.mask = CMD_M_SIZE | CMD_M_TTL | CMD_M_MODE;
	ops[n - 1].setattr.size = 7 * FAULT_BIG;
	ops[n - 1].ttl_ms = 60000;
	ops[n++] = tfsm_op_value(CMD_SETXATTR, "set", big);
	ops[n - 1].xattr.name = tally_bytes_str("user.big");
	ops[n++] = tfsm_op(CMD_LIMITS, "");
	ops[n - 1].limits.max[QUOTA_BYTES] = 1 << 30;
	ops[n++] = tfsm_op(CMD_EXPIRE, "");
	ops[n - 1].expire.max_entries = 10;
	ops[n++] = tfsm_op_txn(&f, none, (struct tfsm_branch){inner, 4}, none);
	ops[n - 1].idem = tally_bytes_str("once");
	ops[n] = ops[n - 1];
	n++;
	ck_assert_uint_le(n, FAULT_OPS);
	return n;
}

static void on_open(void)
{
	struct cmd ttl, ops[FAULT_OPS];
	struct tally_bytes packed;

	memset(big, 'b', FAULT_BIG);
	tfsm_open(&f);
	ttl = tfsm_op_value(CMD_SET, "due", "v");
	ttl.ttl_ms = 1;
	ck_assert_int_eq(tfsm_run(&f, &ttl), 0);
	ck_assert_int_eq(tfsm_set(&f, "gone", "v"), 0);
	ck_assert_int_eq(tfsm_set(&f, "big", big), 0);
	ck_assert_int_eq(tfsm_set(&f, "number", "41"), 0);
	ck_assert_int_eq(tfsm_set(&f, "tree/a", "v"), 0);
	ck_assert_int_eq(tfsm_set(&f, "tree/b/c", big), 0);
	tfsm_sleep_ms(&f, 1000);
	packed = tfsm_pack(&f, ops, fault_ops(ops));
	tally_buf_init(&entry, 1 << 20);
	tally_buf_put(&entry, packed.p, packed.len);
	ck_assert_int_eq(entry.err, 0);
}

static void on_close(void)
{
	tally_buf_fini(&entry);
	tfsm_close(&f);
}

static void on_result(uint32_t op, struct cmd_result *r, void *arg)
{
	(void)op;
	(void)arg;
	/* Local resource errors must not appear in results. */
	ck_assert(r->err != TALLY_ENOMEM && r->err != TALLY_EFULL &&
		  r->err != TALLY_EINTERNAL);
	cmd_result_fini(r);
}

/* Execute the entry with fresh buffers; the transaction stays open. */
static int execute(struct store_txn **out_txn)
{
	fsm_free(f.fsm);
	f.fsm = fsm_new();
	ck_assert_int_eq(store_begin_write(f.store, out_txn), 0);
	return fsm_apply(
	    f.fsm, *out_txn, tally_buf_bytes(&entry), on_result, NULL);
}

static void execute_clean(uint8_t out_digest[AUDIT_DIGEST_LEN])
{
	struct store_txn *t;
	const char *wrong;

	ck_assert_int_eq(execute(&t), 0);
	wrong = audit_txn(t);
	ck_assert_msg(!wrong, "%s", wrong);
	audit_digest_txn(t, out_digest);
	store_abort(t);
}

START_TEST(each_allocation_may_fail)
{
	uint8_t old[AUDIT_DIGEST_LEN], want[AUDIT_DIGEST_LEN];
	uint8_t got[AUDIT_DIGEST_LEN];
	struct store_txn *t;
	unsigned long nth = 0;
	int err = TALLY_ENOMEM;

	audit_digest(f.store, old);
	execute_clean(want);
	while (err) {
		ck_assert_uint_lt(++nth, 1000);
		(void)fail_nth(FAIL_ALLOC, nth, 0);
		err = execute(&t);
		(void)fail_nth(0, 0, 0);
		store_abort(t);
		ck_assert(err == 0 || err == TALLY_ENOMEM);
		tfsm_reopen(&f);
		audit_digest(f.store, got);
		ck_assert_mem_eq(got, old, sizeof(got));
		execute_clean(got);
		ck_assert_mem_eq(got, want, sizeof(got));
	}
	ck_assert_uint_gt(nth, 10);
}
END_TEST

static void reopen_with(uint64_t map_bytes)
{
	struct store_opts opts = {.map_bytes = map_bytes, .nosync = true};

	store_close(f.store);
	f.store = NULL;
	ck_assert_int_eq(store_open(f.dir, &opts, &f.store, NULL), 0);
}

START_TEST(each_page_may_be_the_last)
{
	uint8_t old[AUDIT_DIGEST_LEN], got[AUDIT_DIGEST_LEN];
	uint64_t map = store_used_bytes(f.store);
	struct store_txn *t;
	int failed = -1;
	int err = TALLY_EFULL;

	audit_digest(f.store, old);
	while (err) {
		ck_assert_int_lt(++failed, 200);
		reopen_with(map);
		err = execute(&t);
		ck_assert(err == 0 || err == TALLY_EFULL);
		if (err)
			ck_assert_int_eq(store_commit(t), TALLY_EFULL);
		else
			err = store_commit(t);
		ck_assert(err == 0 || err == TALLY_EFULL);
		reopen_with(64 << 20);
		audit_digest(f.store, got);
		if (err)
			ck_assert_mem_eq(got, old, sizeof(got));
		map += FAULT_MAP_STEP;
	}
	ck_assert_int_gt(failed, 5);
	ck_assert_ptr_null(audit_store(f.store));
	ck_assert_mem_ne(got, old, sizeof(got));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    each_allocation_may_fail, each_page_may_be_the_last};

	return RUN_TESTS_WITHIN("fault", on_open, on_close, tests);
}
