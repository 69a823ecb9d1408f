// SPDX-License-Identifier: Apache-2.0
/* The cache namespace and eviction. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <string.h>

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

static int cache(const char *tenant, const char *key, uint64_t ttl_ms)
{
	struct cmd op = tfsm_op_value(CMD_SET, key, "12345678");

	op.space = TALLY_SPACE_CACHE;
	op.tenant = tfsm_tenant(&f, tenant);
	op.ttl_ms = ttl_ms;
	return tfsm_run(&f, &op);
}

static bool is_cached(const char *tenant, const char *key)
{
	struct query_scope scope;
	struct store_txn *t;
	struct entry e;
	int err;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(
	    query_scope(t, TALLY_SPACE_CACHE, tally_bytes_str(tenant), &scope),
	    0);
	err = query_entry(t, &scope, tally_bytes_str(key), &e);
	store_abort(t);
	return err == 0;
}

static int64_t evict(uint64_t keep)
{
	struct cmd op = {.type = CMD_EXPIRE,
	    .space = TALLY_SPACE_CACHE,
	    .expire.max_entries = 100,
	    .expire.cache_bytes = keep};

	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	return f.r.number;
}

START_TEST(eviction_follows_expiry_order)
{
	struct cmd brief = tfsm_op_value(CMD_SET, "brief", "1");

	brief.ttl_ms = 1;
	ck_assert_int_eq(tfsm_run(&f, &brief), 0);
	ck_assert_int_eq(cache("a", "1", 3000), 0);
	ck_assert_int_eq(cache("a", "2", 1000), 0);
	ck_assert_int_eq(cache("a", "3", 2000), 0);
	ck_assert_int_eq(evict(27), 0);
	ck_assert_int_eq(evict(26), 1);
	ck_assert(is_cached("a", "1") && !is_cached("a", "2"));
	ck_assert_int_eq(evict(9), 1);
	ck_assert(is_cached("a", "1") && !is_cached("a", "3"));
	ck_assert_int_eq(evict(0), 1);
	ck_assert_int_eq(evict(0), 0);
	ck_assert(tfsm_has(&f, "brief", "1")); /* keys are never evicted */
}
END_TEST

START_TEST(eviction_spares_tenants_within_their_share)
{
	ck_assert_int_eq(cache("small", "1", 1000), 0);
	for (char key[] = "1"; key[0] <= '5'; key[0]++)
		ck_assert_int_eq(cache("large", key, 9000), 0);
	ck_assert_int_eq(evict(18), 4);
	ck_assert(is_cached("small", "1") && is_cached("large", "5"));
}
END_TEST

static int in_cache(struct cmd op)
{
	op.space = TALLY_SPACE_CACHE;
	op.default_ttl_ms = 100;
	return tfsm_run(&f, &op);
}

/* Return the number of entries that remain after a sweep ms from now. */
static uint64_t sweep_after(int64_t ms)
{
	const struct cmd op = {.type = CMD_EXPIRE,
	    .space = TALLY_SPACE_KEYS,
	    .expire.max_entries = 99};

	tfsm_sleep_ms(&f, ms);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	tfsm_audit(&f);
	return tfsm_state(&f).entries;
}

START_TEST(directories_and_links_expire_and_are_evicted)
{
	struct cmd fifo = tfsm_op(CMD_MKNOD, "d/fifo");

	fifo.mknod.kind = TALLY_KIND_FIFO;
	for (int by_eviction = 0; by_eviction < 2; by_eviction++) {
		ck_assert_int_eq(in_cache(tfsm_op(CMD_MKDIR, "d")), 0);
		ck_assert_int_eq(in_cache(tfsm_op(CMD_MKDIR, "d/empty")), 0);
		ck_assert_int_eq(
		    in_cache(tfsm_op_value(CMD_SYMLINK, "d/link", "x")), 0);
		ck_assert_int_eq(in_cache(fifo), 0);
		ck_assert_uint_eq(sweep_after(0), 4);
		if (by_eviction)
			ck_assert_int_gt(evict(0), 0);
		ck_assert_uint_eq(sweep_after(by_eviction ? 0 : 200), 0);
	}
}
END_TEST

/* However the last entry leaves an expired directory, the directory follows. */
static void check_emptying(bool by_unlink)
{
	struct cmd unlink = tfsm_op(CMD_DELETE, "d/implicit/f");

	ck_assert_int_eq(in_cache(tfsm_op(CMD_MKDIR, "d")), 0);
	ck_assert_int_eq(cache("default", "d/implicit/f", 1000000), 0);
	tfsm_sleep_ms(&f, 200);
	ck_assert_uint_eq(sweep_after(0), 2);
	unlink.unlink.keeps_parents = true;
	ck_assert_int_eq(
	    in_cache(by_unlink ? unlink : tfsm_op_rename("d/implicit/f", "f")),
	    0);
	ck_assert(is_cached("default", "d"));
	ck_assert_uint_eq(sweep_after(FSM_CACHE_EMPTIED_MS), by_unlink ? 0 : 1);
}

START_TEST(a_directory_lasts_as_long_as_its_entries)
{
	check_emptying(true);
	check_emptying(false);
}
END_TEST

START_TEST(everything_expires)
{
	ck_assert_int_eq(cache("a", "1", 0), 0);
	ck_assert_int_gt(f.r.attr.expires_at_ms, 0);
	ck_assert_int_eq(cache("a", "dir/2", 5), 0);
	tfsm_sleep_ms(&f, 10);
	ck_assert_int_eq(tfsm_run(&f, &(struct cmd){.type = CMD_EXPIRE,
					  .space = TALLY_SPACE_KEYS,
					  .expire.max_entries = 9}),
	    0);
	ck_assert_int_eq(f.r.number, 1);
	ck_assert(is_cached("a", "1") && !is_cached("a", "dir/2"));
}
END_TEST

/* A rollback is not charged, and a rename is charged for the new name. */
START_TEST(bytes_are_counted_once)
{
	struct cmd set = tfsm_op_value(CMD_SET, "x", "12345678");
	struct cmd bad = tfsm_op(CMD_RMDIR, "none");
	struct cmd ops[] = {set, bad};
	struct cmd txn = tfsm_op_txn(&f, (struct tfsm_branch){NULL, 0},
	    (struct tfsm_branch){ops, 2}, (struct tfsm_branch){NULL, 0});
	struct cmd move = tfsm_op_rename("d", "directory");

	txn.space = move.space = TALLY_SPACE_CACHE;
	ck_assert_int_eq(tfsm_run(&f, &txn), TALLY_ENOTFOUND);
	ck_assert_int_eq(cache("default", "d/x", 1000), 0);
	ck_assert_int_eq(tfsm_run(&f, &move), 0);
	ck_assert_int_eq(evict(19), 0);
	ck_assert_int_eq(evict(18), 1);
}
END_TEST

START_TEST(a_first_write_is_not_charged_for_the_cache_of_others)
{
	struct cmd op = tfsm_op_value(CMD_SET, "a/b", "1");

	ck_assert_int_eq(cache("other", "key", 1000), 0);
	op.caller.flags = CMD_CALLER_OWNS_PARENTS;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 5);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {eviction_follows_expiry_order,
	    eviction_spares_tenants_within_their_share,
	    directories_and_links_expire_and_are_evicted,
	    a_directory_lasts_as_long_as_its_entries, everything_expires,
	    bytes_are_counted_once,
	    a_first_write_is_not_charged_for_the_cache_of_others};

	return RUN_TESTS_WITHIN("fsm_cache", on_open, on_close, tests);
}
