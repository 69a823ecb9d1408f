// SPDX-License-Identifier: Apache-2.0
/* Callers, permissions, ownership and inode addressing. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"
#include "wire/record/lock.h"

static struct tfsm f;
static const struct cmd_caller user = {.flags = CMD_CALLER_UNPRIVILEGED |
						CMD_CALLER_CHECK_MODES |
						CMD_CALLER_OWNS_PARENTS,
    .uid = 1000,
    .gid = 100,
    .groups = {(const uint8_t *)"\7\0\0", 4}};
static const struct cmd_caller api_key = {.flags = CMD_CALLER_UNPRIVILEGED,
    .uid = 65534,
    .gid = 65534,
    .prefix = {(const uint8_t *)"app/", 4}};

static void on_open(void)
{
	trial_open(&f);
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

/* Create an entry owned by root and group 7, and return its inode number. */
static uint64_t make(enum cmd_type type, const char *path, uint32_t mode)
{
	struct cmd op = tfsm_op_value(type, path, "1");

	op.mode = mode;
	op.gid = 7;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	return f.r.attr.ino;
}

static int run_as(struct cmd_caller caller, struct cmd op)
{
	op.caller = caller;
	op.uid = caller.uid;
	op.gid = caller.gid;
	return tfsm_run(&f, &op);
}

START_TEST(inode_numbers_are_unique_across_tenants)
{
	struct cmd op = tfsm_op(CMD_SET, "a");

	op.new_ino = tally_ino_from_seed(1);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	op.tenant = tfsm_tenant(&f, "other");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EEXIST);
}
END_TEST

START_TEST(inode_addressing_respects_scope)
{
	struct cmd op = tfsm_op_value(CMD_APPEND, "", "2");

	op.at = make(CMD_SET, "app/d/f", 0644);
	ck_assert_int_eq(tfsm_rename(&f, "app/d", "app/e"), 0);
	ck_assert_int_eq(run_as(api_key, op), 0);
	ck_assert_int_eq(tfsm_rename(&f, "app/e", "db"), 0);
	ck_assert_int_eq(run_as(api_key, op), TALLY_EPERM);
	op.space = TALLY_SPACE_CACHE;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	op.space = TALLY_SPACE_KEYS;
	op.tenant = tfsm_tenant(&f, "other");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	ck_assert(tfsm_has(&f, "db/f", "12"));
}
END_TEST

START_TEST(denied_command_undoes_its_transaction)
{
	struct cmd ops[] = {
	    tfsm_op(CMD_SET, "shared"), tfsm_op(CMD_SET, "private")};
	struct tfsm_branch none = {0}, both = {ops, 2};

	make(CMD_SET, "shared", 0660);
	make(CMD_SET, "private", 0606);
	ck_assert_int_eq(
	    run_as(user, tfsm_op_txn(&f, none, both, none)), TALLY_EACCES);
	ck_assert(tfsm_has(&f, "shared", "1"));
	ck_assert_int_eq(run_as(user, ops[0]), 0);
	ck_assert_int_eq(
	    run_as(user, tfsm_op(CMD_GET, "private")), TALLY_EACCES);
}
END_TEST

START_TEST(sticky_directory_protects_other_owners)
{
	make(CMD_MKDIR, "tmp", 01777);
	make(CMD_SET, "tmp/root", 0666);
	make(CMD_SET, "tmp/implicit/f", 0666);
	ck_assert_int_eq(run_as(user, tfsm_op(CMD_SET, "tmp/own")), 0);
	ck_assert_int_eq(
	    run_as(user, tfsm_op(CMD_DELETE, "tmp/root")), TALLY_EPERM);
	ck_assert_int_eq(
	    run_as(user, tfsm_op_rename("tmp/own", "tmp/root")), TALLY_EPERM);
	ck_assert_int_eq(
	    run_as(user, tfsm_op_rename("tmp/own", "top")), TALLY_EACCES);
	ck_assert_int_eq(
	    run_as(user, tfsm_op(CMD_MKDIR, "tmp/implicit")), TALLY_EEXIST);
	ck_assert_int_eq(run_as(user, tfsm_op(CMD_DELETE, "tmp/own")), 0);
}
END_TEST

START_TEST(parents_belong_to_their_creator_and_are_pruned)
{
	struct tally_attr a;

	make(CMD_MKDIR, "d", 02770);
	ck_assert_int_eq(run_as(user, tfsm_op(CMD_SET, "d/a/b/f")), 0);
	ck_assert_int_eq(tfsm_stat(&f, "d/a", &a), 0);
	ck_assert(a.uid == 1000 && a.gid == 7 && a.mode == 02755);
	ck_assert_int_eq(run_as(user, tfsm_op(CMD_DELETE, "d/a/b/f")), 0);
	ck_assert_int_eq(tfsm_stat(&f, "d/a", &a), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_stat(&f, "d", &a), 0);
}
END_TEST

START_TEST(refused_creation_leaves_no_parents)
{
	struct cmd limits = tfsm_op(CMD_LIMITS, "");

	make(CMD_MKDIR, "d", 0777);
	limits.limits.max[QUOTA_ENTRIES] = 3;
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	ck_assert_int_eq(
	    run_as(user, tfsm_op(CMD_SET, "d/a/b/f")), TALLY_EQUOTA);
	ck_assert_uint_eq(tfsm_state(&f).entries, 1);
}
END_TEST

START_TEST(unprivileged_caller_cannot_forge_setid_files)
{
	struct cmd op = tfsm_op(CMD_SETATTR, "app/f");

	make(CMD_SET, "app/f", 06755);
	ck_assert_int_eq(
	    run_as(api_key, tfsm_op_value(CMD_APPEND, "app/f", "x")), 0);
	ck_assert_uint_eq(f.r.attr.mode, 0755);
	op.setattr.mask = CMD_M_MODE;
	op.mode = 04755;
	ck_assert_int_eq(run_as(api_key, op), TALLY_EPERM);
	op.mode = 02755;
	ck_assert_int_eq(run_as(api_key, op), TALLY_EPERM);
}
END_TEST

START_TEST(only_root_creates_devices)
{
	struct cmd op = tfsm_op(CMD_MKNOD, "app/null");

	op.mknod.kind = TALLY_KIND_CHAR;
	op.mknod.rdev = 0x103;
	ck_assert_int_eq(run_as(api_key, op), TALLY_EPERM);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert(f.r.attr.rdev == 0x103 && f.r.attr.size == 0);
}
END_TEST

START_TEST(retry_ignores_node_configuration)
{
	struct cmd bump = tfsm_op(CMD_BUMP, "n");
	struct tfsm_branch none = {0}, then = {&bump, 1};

	bump.bump.increment = 1;
	for (unsigned i = 1; i <= 2; i++) {
		struct cmd op;

		bump.max_size = bump.default_ttl_ms = 1000 * i;
		op = tfsm_op_txn(&f, none, then, none);
		op.max_size = bump.max_size;
		op.idem = tally_bytes_str("once");
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
	}
	ck_assert(tfsm_has(&f, "n", "1"));
}
END_TEST

/* Lock a file as the user, by its number. */
static int lock_bare(uint64_t ino)
{
	struct cmd op = tfsm_op(CMD_LOCK, "");

	op.ino = ino;
	op.lock.session.lease_ms = 15000;
	op.lock.is_shared = true;
	return run_as(user, op);
}

/* The audit finds an item of the index that outlives its change. */
START_TEST(recovery_forgets_removed_files)
{
	for (int i = 0; i < 3; i++) {
		(void)make(CMD_SET, "a", 0600);
		ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a"), 0);
	}
	ck_assert_int_eq(store_revision_jump_now(f.store), 0);
}
END_TEST

START_TEST(too_many_distinct_directories_deny_a_removed_file)
{
	char path[32] = "d";

	for (int depth = 0; depth < 9; depth++) {
		uint64_t ino;

		/* The first two are equal, and count once. */
		(void)make(CMD_MKDIR, path, !depth || depth % 2 ? 0750 : 0710);
		strcat(path, "/d");
		ino = make(CMD_SET, path, 0644);
		ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, path), 0);
		ck_assert_int_eq(lock_bare(ino), depth < 8 ? 0 : TALLY_EACCES);
	}
}
END_TEST

START_TEST(only_the_newest_removal_ends_the_record)
{
	struct cmd link = tfsm_op_rename("a", "b");
	const uint64_t ino = make(CMD_SET, "a", 0600);
	const int64_t half_ms = FSM_CHANGE_AGE_MAX_S * 500LL + 1000;

	link.type = CMD_LINK;
	ck_assert_int_eq(tfsm_run(&f, &link), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a"), 0);
	tfsm_sleep_ms(&f, half_ms);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "b"), 0);
	for (int half = 0; half < 2; half++) {
		tfsm_sleep_ms(&f, half_ms);
		for (int i = 0; i < 3; i++)
			ck_assert_int_eq(tfsm_set(&f, "other", "v"), 0);
		/* The daemon refuses a file that has no record. */
		ck_assert_int_eq(lock_bare(ino), half ? 0 : TALLY_EACCES);
	}
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    inode_numbers_are_unique_across_tenants,
	    inode_addressing_respects_scope,
	    denied_command_undoes_its_transaction,
	    sticky_directory_protects_other_owners,
	    parents_belong_to_their_creator_and_are_pruned,
	    refused_creation_leaves_no_parents,
	    unprivileged_caller_cannot_forge_setid_files,
	    only_root_creates_devices,
	    retry_ignores_node_configuration,
	    recovery_forgets_removed_files,
	    too_many_distinct_directories_deny_a_removed_file,
	    only_the_newest_removal_ends_the_record,
	};

	return RUN_TESTS_WITHIN("fsm_access", on_open, on_close, tests);
}
