// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "wire/path.h"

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

static struct tally_attr attr_of(const char *key)
{
	struct tally_attr a;

	ck_assert_int_eq(tfsm_stat(&f, key, &a), 0);
	return a;
}

static bool is_missing(const char *key)
{
	struct tally_attr a;

	return tfsm_stat(&f, key, &a) == TALLY_ENOTFOUND;
}

enum { NOREPLACE = 1, EXCHANGE = 2 };

static int do_rename(const char *from, const char *to, uint32_t flags)
{
	struct cmd op = tfsm_op_rename(from, to);

	op.to.no_replace = flags & NOREPLACE;
	op.to.is_exchange = flags & EXCHANGE;
	return tfsm_run(&f, &op);
}

START_TEST(rename_preserves_inode_number)
{
	struct tally_attr was, is;

	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	was = f.r.attr;
	ck_assert_int_eq(tfsm_rename(&f, "a", "d/b"), 0);
	is = attr_of("d/b");
	ck_assert_uint_eq(is.ino, was.ino);
	ck_assert_uint_eq(is.create_revision, was.create_revision);
	ck_assert_int_eq(is.mtime_ns, was.mtime_ns);
	ck_assert_uint_eq(is.version, was.version + 1);
	ck_assert_uint_eq(is.revision, 2);
	ck_assert_int_gt(is.ctime_ns, was.ctime_ns);
	ck_assert_uint_eq(f.r.attr.ino, is.ino);
	ck_assert(is_missing("a"));
	ck_assert_str_eq(tfsm_changes(&f, 1), "rename d/b<a;");
}
END_TEST

START_TEST(a_file_replaces_a_value_in_one_revision)
{
	ck_assert_int_eq(tfsm_set(&f, "a", "new"), 0);
	ck_assert_int_eq(tfsm_set(&f, "b", "old"), 0);
	ck_assert_int_eq(do_rename("a", "b", NOREPLACE), TALLY_EEXIST);
	ck_assert_int_eq(tfsm_rename(&f, "a", "b"), 0);
	ck_assert_uint_eq(f.r.revision, 3);
	ck_assert(tfsm_has(&f, "b", "new"));
	ck_assert_str_eq(tfsm_changes(&f, 2), "delete b;rename b<a;");
	ck_assert_uint_eq(tfsm_state(&f).entries, 1);
	ck_assert_int_eq(do_rename("b", "c", NOREPLACE), 0);
}
END_TEST

START_TEST(noreplace_sees_implicit_directories)
{
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/x", "1"), 0);
	ck_assert_int_eq(do_rename("a", "d", NOREPLACE), TALLY_EEXIST);
	ck_assert_int_eq(tfsm_set(&f, "e/x", "1"), 0);
	ck_assert_int_eq(do_rename("e", "d", NOREPLACE), TALLY_EEXIST);
	ck_assert_int_eq(do_rename("e", "d", 0), TALLY_ENOTEMPTY);
}
END_TEST

START_TEST(a_missing_source_is_not_found)
{
	ck_assert_int_eq(tfsm_rename(&f, "a", "b"), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_rename(&f, "a", "a"), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_set(&f, "ab/c", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "a", "b"), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(to_its_own_name_changes_nothing)
{
	ck_assert_int_eq(tfsm_set(&f, "a/b", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "a/b", "a/b"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "a", "a"), 0);
	ck_assert(!f.r.changed);
	ck_assert_uint_eq(tfsm_state(&f).revision, 1);
}
END_TEST

START_TEST(rename_into_itself_is_refused)
{
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "a"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "a", "a/b"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_set(&f, "i/x", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "i", "i/y/z"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_set(&f, "v", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "v", "v/x"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_rename(&f, "i/x", "i"), TALLY_EISDIR);
	ck_assert_int_eq(tfsm_rename(&f, "i", "ii"), 0);
	ck_assert(tfsm_has(&f, "ii/x", "1"));
}
END_TEST

START_TEST(an_explicit_tree_moves_whole)
{
	struct tally_attr was = {0};
	uint64_t dir;

	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "d"), 0);
	dir = f.r.attr.ino;
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "d/empty"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/x", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/deep/er/y", "2"), 0);
	was = f.r.attr;
	ck_assert_int_eq(tfsm_set(&f, "d-not", "3"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "d", "new/name"), 0);
	ck_assert(is_missing("d"));
	ck_assert_uint_eq(attr_of("new/name").ino, dir);
	ck_assert_int_eq(attr_of("new/name/empty").kind, TALLY_KIND_DIR);
	ck_assert(tfsm_has(&f, "new/name/x", "1"));
	ck_assert(tfsm_has(&f, "new/name/deep/er/y", "2"));
	ck_assert_uint_eq(attr_of("new/name/deep/er/y").ino, was.ino);
	ck_assert_uint_eq(attr_of("new/name/deep/er/y").revision, was.revision);
	ck_assert(tfsm_has(&f, "d-not", "3"));
	ck_assert_str_eq(tfsm_changes(&f, 5), "rename new/name<d;");
}
END_TEST

START_TEST(an_implicit_tree_moves_whole)
{
	ck_assert_int_eq(tfsm_set(&f, "d/x", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/e/y", "2"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "d", "n"), 0);
	ck_assert(f.r.changed);
	ck_assert_uint_eq(f.r.revision, 3);
	ck_assert(tfsm_has(&f, "n/x", "1") && tfsm_has(&f, "n/e/y", "2"));
	ck_assert(is_missing("d"));
	ck_assert_str_eq(tfsm_changes(&f, 2), "rename n<d;");
}
END_TEST

START_TEST(a_directory_replaces_an_empty_one_only)
{
	ck_assert_int_eq(tfsm_set(&f, "d/x", "1"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "e"), 0);
	ck_assert_int_eq(tfsm_set(&f, "v", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "d", "v"), TALLY_ENOTDIR);
	ck_assert_int_eq(tfsm_rename(&f, "v", "e"), TALLY_EISDIR);
	ck_assert_int_eq(tfsm_set(&f, "e/y", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "d", "e"), TALLY_ENOTEMPTY);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "e/y"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "d", "e"), 0);
	ck_assert(tfsm_has(&f, "e/x", "1"));
	ck_assert_str_eq(tfsm_changes(&f, 5), "rmdir e;rename e<d;");
}
END_TEST

START_TEST(an_implicit_directory_is_checked_by_number)
{
	struct cmd op = tfsm_op_rename("d", "e");

	ck_assert_int_eq(tfsm_set(&f, "d/x", "1"), 0);
	op.ino = 17;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	op.ino = attr_of("d").ino;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}
END_TEST

START_TEST(both_parent_times_are_updated)
{
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "a"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "b"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a/x", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "a/x", "b/x"), 0);
	ck_assert_int_eq(attr_of("a").mtime_ns, attr_of("b/x").ctime_ns);
	ck_assert_int_eq(attr_of("b").mtime_ns, attr_of("b/x").ctime_ns);
}
END_TEST

START_TEST(rename_preserves_expiry)
{
	struct cmd op = tfsm_op_value(CMD_SET, "d/t", "1");
	struct cmd expire = tfsm_op(CMD_EXPIRE, "");

	op.ttl_ms = 1000;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	op.key = tally_bytes_str("t");
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_rename(&f, "d", "e"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "t", "u"), 0);
	ck_assert_int_ne(attr_of("e/t").expires_at_ms, 0);
	tfsm_audit(&f);
	tfsm_sleep_ms(&f, 2000);
	expire.expire.max_entries = 10;
	ck_assert_int_eq(tfsm_run(&f, &expire), 0);
	ck_assert_int_eq(f.r.number, 2);
	ck_assert_str_eq(tfsm_changes(&f, 4), "expire e/t;expire u;");
}
END_TEST

START_TEST(path_limit_applies_to_descendants)
{
	char to[TALLY_PATH_MAX + 1];

	memset(to, 'x', sizeof(to));
	to[TALLY_NAME_MAX] = '/';
	ck_assert_int_eq(tfsm_set(&f, "d/1234567", "1"), 0);
	to[TALLY_PATH_MAX - 7] = '\0';
	ck_assert_int_eq(tfsm_rename(&f, "d", to), TALLY_ENAMETOOLONG);
	to[TALLY_PATH_MAX - 8] = '\0';
	ck_assert_int_eq(tfsm_rename(&f, "d", to), 0);
	ck_assert_uint_eq(tfsm_state(&f).entries, 1);
}
END_TEST

/* A longer path costs more; the quota holds for renames too. */
START_TEST(a_rename_cannot_overrun_the_quota)
{
	struct cmd op = tfsm_op(CMD_LIMITS, "");

	ck_assert_int_eq(tfsm_set(&f, "d/x", "1234"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/y", "1234"), 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 14);
	op.limits.max[QUOTA_BYTES] = 17;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_rename(&f, "d", "ddd"), TALLY_EQUOTA);
	ck_assert_uint_eq(f.r.usage, 14);
	ck_assert_uint_eq(f.r.limit, 17);
	ck_assert(tfsm_has(&f, "d/x", "1234"));
	ck_assert_int_eq(tfsm_rename(&f, "d", "dd"), 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 16);
	ck_assert_int_eq(tfsm_rename(&f, "dd/x", "dd/xx"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "dd/xx", "dd/xxx"), TALLY_EQUOTA);
	/* A replaced target is credited. */
	ck_assert_int_eq(tfsm_rename(&f, "dd/y", "dd/xx"), 0);
	ck_assert_uint_eq(tfsm_usage(&f).used[QUOTA_BYTES], 9);
	op.limits.max[QUOTA_BYTES] = 1;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(tfsm_rename(&f, "dd/xx", "dd/yy"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "dd", "d"), 0);
}
END_TEST

/* Create n entries, starting with d/000000, in batches. */
static void make_many(uint32_t n)
{
	enum { BATCH = 2000 };
	struct cmd *ops = calloc(BATCH, sizeof(*ops));
	char(*names)[16] = calloc(BATCH, sizeof(*names));

	ck_assert(ops && names);
	for (uint32_t i = 0; i < n; i += BATCH) {
		uint32_t count = n - i < BATCH ? n - i : BATCH;

		for (uint32_t j = 0; j < count; j++) {
			(void)snprintf(
			    names[j], sizeof(names[j]), "d/%06u", i + j);
			ops[j] = tfsm_op_value(CMD_SET, names[j], "");
		}
		ck_assert_int_eq(
		    tfsm_apply(&f, tfsm_pack(&f, ops, count), count, NULL), 0);
	}
	free(ops);
	free(names);
}

START_TEST(a_tree_of_100000_moves_and_not_one_more)
{
	make_many(FSM_RENAME_ENTRIES_MAX);
	ck_assert_int_eq(tfsm_rename(&f, "d", "e"), 0);
	ck_assert_uint_eq(tfsm_state(&f).entries, FSM_RENAME_ENTRIES_MAX);
	ck_assert(tfsm_has(&f, "e/099999", "") && is_missing("d"));
	ck_assert_int_eq(tfsm_set(&f, "e/more", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "e", "d"), TALLY_EXDEV);
	ck_assert(tfsm_has(&f, "e/more", "1") && is_missing("d"));
}
END_TEST

START_TEST(a_tree_of_64_mebibytes_is_too_much)
{
	static uint8_t big[TALLY_VALUE_MAX];
	char name[16];

	for (int i = 0; i < 65; i++) {
		struct cmd op;

		(void)snprintf(name, sizeof(name), "d/%02d", i);
		op = tfsm_op(CMD_SET, name);
		op.value = tally_bytes(big, sizeof(big));
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
	}
	ck_assert_int_eq(tfsm_rename(&f, "d", "e"), TALLY_EXDEV);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "d/00"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "d", "e"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "e/01", "f"), 0);
}
END_TEST

START_TEST(exchange_swaps_files)
{
	struct tally_attr a, b;

	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/b", "2"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/.0", "3"), 0);
	a = attr_of("a");
	b = attr_of("d/b");
	ck_assert_int_eq(do_rename("a", "d/b", EXCHANGE), 0);
	ck_assert_uint_eq(f.r.revision, 4);
	ck_assert_uint_eq(f.r.attr.ino, a.ino);
	ck_assert_uint_eq(attr_of("d/b").ino, a.ino);
	ck_assert_uint_eq(attr_of("a").ino, b.ino);
	ck_assert(tfsm_has(&f, "a", "2") && tfsm_has(&f, "d/b", "1"));
	ck_assert(tfsm_has(&f, "d/.0", "3"));
	ck_assert_str_eq(
	    tfsm_changes(&f, 3), "rename d/.1<a;rename a<d/b;rename d/b<d/.1;");
}
END_TEST

START_TEST(exchange_swaps_trees_and_files)
{
	ck_assert_int_eq(tfsm_set(&f, "a/x/1", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a/2", "2"), 0);
	ck_assert_int_eq(tfsm_set(&f, "b", "3"), 0);
	ck_assert_int_eq(do_rename("b", "a", EXCHANGE), 0);
	ck_assert(tfsm_has(&f, "a", "3"));
	ck_assert(tfsm_has(&f, "b/x/1", "1") && tfsm_has(&f, "b/2", "2"));
	ck_assert_int_eq(do_rename("b", "a", EXCHANGE), 0);
	ck_assert(tfsm_has(&f, "a/x/1", "1") && tfsm_has(&f, "b", "3"));
	ck_assert_uint_eq(tfsm_state(&f).entries, 3);
}
END_TEST

START_TEST(refused_exchange_changes_nothing)
{
	ck_assert_int_eq(tfsm_set(&f, "a/b", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "c", "2"), 0);
	ck_assert_int_eq(do_rename("c", "none", EXCHANGE), TALLY_ENOTFOUND);
	ck_assert_int_eq(do_rename("none", "c", EXCHANGE), TALLY_ENOTFOUND);
	ck_assert_int_eq(do_rename("a", "a/b", EXCHANGE), TALLY_EINVAL);
	ck_assert_int_eq(do_rename("a/b", "a", EXCHANGE), TALLY_EINVAL);
	ck_assert_int_eq(do_rename("a", "a", EXCHANGE), 0);
	ck_assert(!f.r.has_attr);
	ck_assert_uint_eq(tfsm_state(&f).revision, 2);
	ck_assert_str_eq(tfsm_changes(&f, 2), "");
	ck_assert(tfsm_has(&f, "a/b", "1") && tfsm_has(&f, "c", "2"));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {rename_preserves_inode_number,
	    a_file_replaces_a_value_in_one_revision,
	    noreplace_sees_implicit_directories, a_missing_source_is_not_found,
	    to_its_own_name_changes_nothing, rename_into_itself_is_refused,
	    an_explicit_tree_moves_whole, an_implicit_tree_moves_whole,
	    a_directory_replaces_an_empty_one_only,
	    an_implicit_directory_is_checked_by_number,
	    both_parent_times_are_updated, rename_preserves_expiry,
	    path_limit_applies_to_descendants,
	    a_rename_cannot_overrun_the_quota,
	    a_tree_of_100000_moves_and_not_one_more,
	    a_tree_of_64_mebibytes_is_too_much, exchange_swaps_files,
	    exchange_swaps_trees_and_files, refused_exchange_changes_nothing};

	return RUN_TESTS_WITHIN("fsm_rename", on_open, on_close, tests);
}
