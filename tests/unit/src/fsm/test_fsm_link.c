// SPDX-License-Identifier: Apache-2.0
/* Limits and permissions of hard links. test_fsm_random covers
 * their effects. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>

enum { USER = 1000 };

static struct tfsm f;
static struct cmd_caller caller;

static void on_open(void)
{
	trial_open(&f);
	caller = (struct cmd_caller){0};
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static int run(struct cmd op)
{
	op.caller = caller;
	op.uid = op.gid = caller.uid;
	return tfsm_run(&f, &op);
}

static int link_to(const char *from, const char *to)
{
	struct cmd op = tfsm_op(CMD_LINK, from);

	op.to.key = tally_bytes_str(to);
	return run(op);
}

static void make(enum cmd_type type, const char *path, uint32_t mode)
{
	struct cmd op = tfsm_op(type, path);

	op.mode = mode;
	ck_assert_int_eq(run(op), 0);
}

static void become_user(void)
{
	caller = (struct cmd_caller){
	    .flags = CMD_CALLER_UNPRIVILEGED | CMD_CALLER_CHECK_MODES,
	    .uid = USER,
	    .gid = USER};
}

START_TEST(the_names_of_a_file_are_limited)
{
	char name[16];

	make(CMD_SET, "f", 0644);
	for (int i = 1; i < ENTRY_NAMES_MAX; i++) {
		(void)snprintf(name, sizeof(name), "%d", i);
		ck_assert_int_eq(link_to("f", name), 0);
	}
	ck_assert_uint_eq(f.r.attr.nlink, ENTRY_NAMES_MAX);
	ck_assert_int_eq(link_to("f", "more"), TALLY_EMLINK);
}
END_TEST

START_TEST(a_user_links_only_what_is_safe)
{
	make(CMD_MKDIR, "tmp", 01777);
	make(CMD_SET, "readable", 0644);
	make(CMD_SET, "setuid", 04666);
	make(CMD_SET, "shared", 0666);
	become_user();
	make(CMD_SET, "tmp/own", 0);
	ck_assert_int_eq(link_to("readable", "tmp/l"), TALLY_EPERM);
	ck_assert_int_eq(link_to("setuid", "tmp/l"), TALLY_EPERM);
	ck_assert_int_eq(link_to("tmp/own", "l"), TALLY_EACCES);
	ck_assert_int_eq(link_to("tmp/own", "tmp/l"), 0);
	ck_assert_int_eq(link_to("shared", "tmp/m"), 0);
}
END_TEST

START_TEST(a_prefix_covers_both_names)
{
	make(CMD_SET, "app/f", 0666);
	make(CMD_SET, "secret", 0666);
	caller.prefix = tally_bytes_str("app/");
	ck_assert_int_eq(link_to("secret", "app/l"), TALLY_EPERM);
	ck_assert_int_eq(link_to("app/f", "l"), TALLY_EPERM);
	ck_assert_int_eq(link_to("app/f", "app/l"), 0);
}
END_TEST

START_TEST(a_ttl_needs_the_right_to_every_name)
{
	struct cmd op = tfsm_op(CMD_SET, "tmp/l");

	make(CMD_MKDIR, "tmp", 0777);
	make(CMD_SET, "shared", 0666);
	become_user();
	ck_assert_int_eq(link_to("shared", "tmp/l"), 0);
	op.ttl_ms = 1000;
	ck_assert_int_eq(run(op), TALLY_EACCES);
	caller = (struct cmd_caller){.prefix = tally_bytes_str("tmp/")};
	ck_assert_int_eq(run(op), TALLY_EPERM);
}
END_TEST

START_TEST(an_inode_is_reached_through_a_permitted_name)
{
	struct cmd op = tfsm_op_value(CMD_APPEND, "", "x");

	make(CMD_MKDIR, "a", 0700);
	make(CMD_MKDIR, "z", 0700);
	make(CMD_SET, "a/f", 0666);
	ck_assert(!link_to("a/f", "m/f") && !link_to("a/f", "z/f"));
	op.at = f.r.attr.ino;
	become_user();
	ck_assert_int_eq(run(op), 0);
	caller = (struct cmd_caller){.prefix = tally_bytes_str("m/")};
	ck_assert_int_eq(run(op), 0);
	ck_assert(tfsm_has(&f, "a/f", "xx"));
	op.type = CMD_DELETE;
	ck_assert_int_eq(run(op), TALLY_EINVAL);
}
END_TEST

START_TEST(a_write_needs_the_budget_for_every_name)
{
	const struct cmd op = tfsm_op_value(CMD_APPEND, "a", "0123456789");
	struct cmd_budget budget = {.writes = UINT64_MAX};
	struct cmd_result r;

	make(CMD_SET, "a", 0644);
	ck_assert_int_eq(link_to("a", "b"), 0);
	budget.max_store_bytes = tfsm_state(&f).bytes + 19;
	(void)tfsm_pack(&f, &op, 1);
	cmd_entry_put_budget(&f.buf, &budget);
	ck_assert_int_eq(tfsm_apply(&f, tally_buf_bytes(&f.buf), 1, &r), 0);
	ck_assert_int_eq(r.err, TALLY_EBUSY);
	ck_assert_uint_eq(r.need.grows, 20);
	cmd_result_fini(&r);
}
END_TEST

START_TEST(the_names_of_a_file_expire_together)
{
	enum { NAMES = 20 };
	struct cmd op = tfsm_op(CMD_SET, "a");
	uint64_t changes;
	char name[16];

	op.ttl_ms = 1000;
	ck_assert_int_eq(run(op), 0);
	for (int i = 1; i < NAMES; i++) {
		(void)snprintf(name, sizeof(name), "%d", i);
		ck_assert_int_eq(link_to("a", name), 0);
	}
	changes = tfsm_state(&f).change_count;
	f.now_ns += 2000 * NS_PER_MS;
	op = tfsm_op(CMD_EXPIRE, "");
	op.expire.max_entries = NAMES;
	ck_assert_int_eq(run(op), 0);
	ck_assert_uint_eq(tfsm_state(&f).entries, 0);
	ck_assert_uint_eq(tfsm_state(&f).change_count - changes, NAMES);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {the_names_of_a_file_are_limited,
	    a_user_links_only_what_is_safe, a_prefix_covers_both_names,
	    a_ttl_needs_the_right_to_every_name,
	    an_inode_is_reached_through_a_permitted_name,
	    a_write_needs_the_budget_for_every_name,
	    the_names_of_a_file_expire_together};

	return RUN_TESTS_WITHIN("fsm_link", on_open, on_close, tests);
}
