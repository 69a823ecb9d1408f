// SPDX-License-Identifier: Apache-2.0
/* Directories, links, attributes and the shape of the tree. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/history/history.h"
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

static int do_mkdir(const char *key)
{
	return tfsm_do(&f, CMD_MKDIR, key);
}

static int do_symlink(const char *key, const char *target)
{
	struct cmd op = tfsm_op_value(CMD_SYMLINK, key, target);

	return tfsm_run(&f, &op);
}

enum xattr_mode { SET_ANY, CREATE_ONLY, REPLACE_ONLY, REMOVE };

static int do_setxattr(
    const char *key, const char *name, const char *value, enum xattr_mode how)
{
	struct cmd op = tfsm_op_value(CMD_SETXATTR, key, value);

	op.xattr.name = tally_bytes_str(name);
	op.xattr.create_only = how == CREATE_ONLY;
	op.xattr.replace_only = how == REPLACE_ONLY;
	op.xattr.removes = how == REMOVE;
	return tfsm_run(&f, &op);
}

static bool has_xattr(const char *key, const char *name, const char *value)
{
	struct query_scope scope;
	struct tally_bytes v;
	struct store_txn *t;
	struct entry e;
	bool has;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_scope(t, TALLY_SPACE_KEYS,
			     tally_bytes_str("default"), &scope),
	    0);
	ck_assert_int_eq(query_entry(t, &scope, tally_bytes_str(key), &e), 0);
	has = entry_xattr_get(e.xattrs, tally_bytes_str(name), &v) == 0 &&
	      tally_bytes_eq(v, tally_bytes_str(value));
	store_abort(t);
	return has;
}

START_TEST(nothing_lies_below_a_value)
{
	static const enum cmd_type types[] = {CMD_SET, CMD_BUMP, CMD_APPEND,
	    CMD_WRITE_AT, CMD_TRUNCATE, CMD_MKDIR, CMD_SYMLINK};

	ck_assert_int_eq(tfsm_set(&f, "v", "1"), 0);
	ck_assert_int_eq(do_symlink("l", "v"), 0);
	for (size_t i = 0; i < sizeof(types) / sizeof(types[0]); i++) {
		struct cmd op = tfsm_op_value(types[i], "v/x", "1");

		ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTDIR);
		op.key = tally_bytes_str("v/x/y/z");
		ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTDIR);
		op.key = tally_bytes_str("l/x");
		ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTDIR);
	}
	ck_assert_int_eq(tfsm_set(&f, "w", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "w", "v/x"), TALLY_ENOTDIR);
	ck_assert_uint_eq(tfsm_state(&f).revision, 3);
}
END_TEST

START_TEST(nothing_replaces_a_directory)
{
	static const enum cmd_type types[] = {CMD_SET, CMD_BUMP, CMD_APPEND,
	    CMD_WRITE_AT, CMD_TRUNCATE, CMD_DELETE};

	ck_assert_int_eq(do_mkdir("explicit"), 0);
	ck_assert_int_eq(tfsm_set(&f, "implicit/x", "1"), 0);
	for (size_t i = 0; i < sizeof(types) / sizeof(types[0]); i++) {
		struct cmd op = tfsm_op_value(types[i], "explicit", "1");

		ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EISDIR);
		op.key = tally_bytes_str("implicit");
		ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EISDIR);
	}
	ck_assert_int_eq(tfsm_set(&f, "w", "1"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "w", "explicit"), TALLY_EISDIR);
	ck_assert_int_eq(tfsm_rename(&f, "w", "implicit"), TALLY_EISDIR);
	ck_assert_int_eq(do_symlink("explicit", "t"), TALLY_EEXIST);
	ck_assert_int_eq(do_symlink("implicit", "t"), TALLY_EEXIST);
	ck_assert_uint_eq(tfsm_state(&f).revision, 3);
}
END_TEST

/* "a-b" and "a0" sort before and after "a/"; neither is below "a". */
START_TEST(neighbours_are_not_children)
{
	ck_assert_int_eq(tfsm_set(&f, "a-b", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a0", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a/b", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), TALLY_EISDIR);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a/b"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
}
END_TEST

START_TEST(implicit_directories_live_with_their_content)
{
	struct tally_attr a;

	ck_assert_int_eq(tfsm_set(&f, "a/b/c", "1"), 0);
	a = attr_of("a/b");
	ck_assert_int_eq(a.kind, TALLY_KIND_DIR);
	ck_assert_uint_eq(a.flags, TALLY_ATTR_IMPLICIT);
	ck_assert_uint_ge(a.ino, 1ULL << 62);
	ck_assert_uint_lt(a.ino, 1ULL << 63);
	ck_assert_uint_ne(a.ino, attr_of("a").ino);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a/b/c"), 0);
	ck_assert(is_missing("a/b") && is_missing("a"));
	ck_assert_uint_eq(tfsm_state(&f).entries, 0);
}
END_TEST

START_TEST(explicit_directories_stay)
{
	ck_assert_int_eq(tfsm_set(&f, "a/b", "1"), 0);
	ck_assert_int_eq(do_mkdir("a"), 0);
	ck_assert_uint_eq(attr_of("a").flags, 0);
	ck_assert_int_eq(do_mkdir("a"), TALLY_EEXIST);
	ck_assert_int_eq(do_mkdir("a/b"), TALLY_EEXIST);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a/b"), 0);
	ck_assert_int_eq(attr_of("a").kind, TALLY_KIND_DIR);
	ck_assert_str_eq(tfsm_changes(&f, 0), "set a/b;mkdir a;delete a/b;");
}
END_TEST

START_TEST(rmdir_removes_empty_directories_only)
{
	struct cmd op = tfsm_op(CMD_RMDIR, "a");

	ck_assert_int_eq(tfsm_do(&f, CMD_RMDIR, "a"), TALLY_ENOTFOUND);
	ck_assert_int_eq(do_mkdir("a"), 0);
	ck_assert_int_eq(tfsm_set(&f, "a/b", "1"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_RMDIR, "a"), TALLY_ENOTEMPTY);
	ck_assert_int_eq(tfsm_do(&f, CMD_RMDIR, "a/b"), TALLY_ENOTDIR);
	ck_assert_int_eq(tfsm_set(&f, "i/b", "1"), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_RMDIR, "i"), TALLY_ENOTEMPTY);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a/b"), 0);
	op.ino = attr_of("a").ino + 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	ck_assert_int_eq(tfsm_do(&f, CMD_RMDIR, "a"), 0);
	ck_assert(is_missing("a"));
	ck_assert_int_eq(tfsm_do(&f, CMD_RMDIR, ""), TALLY_EINVAL);
}
END_TEST

START_TEST(parent_times_are_updated)
{
	struct tally_attr before, after;

	ck_assert_int_eq(do_mkdir("d"), 0);
	before = attr_of("d");
	ck_assert_int_eq(tfsm_set(&f, "d/a", "1"), 0);
	after = attr_of("d");
	ck_assert_int_gt(after.mtime_ns, before.mtime_ns);
	ck_assert_int_gt(after.ctime_ns, before.ctime_ns);
	ck_assert_uint_eq(after.version, before.version);
	ck_assert_uint_eq(after.ino, before.ino);
	before = after;
	ck_assert_int_eq(tfsm_set(&f, "d/a", "2"), 0);
	ck_assert_int_eq(attr_of("d").mtime_ns, before.mtime_ns);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "d/a"), 0);
	ck_assert_int_gt(attr_of("d").mtime_ns, before.mtime_ns);
}
END_TEST

START_TEST(a_revision_touches_a_directory_once)
{
	const struct cmd steps[] = {tfsm_op_value(CMD_SET, "d/a", "1"),
	    tfsm_op_value(CMD_SET, "e/a", "1"),
	    tfsm_op_value(CMD_SET, "d/b", "1"), tfsm_op(CMD_DELETE, "e/a")};
	const struct tfsm_branch none = {NULL, 0};
	struct history_id id = {0, 0};
	struct history_change c;
	struct store_txn *t;
	struct cmd op;
	int touches = 0;

	ck_assert_int_eq(do_mkdir("d"), 0);
	ck_assert_int_eq(do_mkdir("e"), 0);
	op = tfsm_op_txn(&f, none, (struct tfsm_branch){steps, 4}, none);
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(attr_of("d").mtime_ns, attr_of("d/b").ctime_ns);
	ck_assert_int_eq(attr_of("e").mtime_ns, attr_of("d/b").ctime_ns);
	id.revision = tfsm_state(&f).revision;
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	for (; !history_change_get(t, 1, id, &c); id.number++)
		touches += c.kind == HISTORY_TOUCH;
	store_abort(t);
	ck_assert_int_eq(touches, 2);
}
END_TEST

START_TEST(the_root_takes_attributes)
{
	struct cmd op = tfsm_op(CMD_SETATTR, "");

	ck_assert_int_eq(attr_of("").kind, TALLY_KIND_DIR);
	ck_assert_uint_eq(attr_of("").mode, 0755);
	op.setattr.mask = CMD_M_MODE;
	op.mode = 0700;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(attr_of("").mode, 0700);
	ck_assert_uint_eq(attr_of("").flags, 0);
	ck_assert_int_eq(do_setxattr("", "user.x", "1", SET_ANY), 0);
	ck_assert(has_xattr("", "user.x", "1"));
	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_int_eq(attr_of("").mtime_ns, attr_of("a").mtime_ns);
	ck_assert_int_eq(do_mkdir(""), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, ""), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_rename(&f, "", "x"), TALLY_EINVAL);
	ck_assert_int_eq(tfsm_rename(&f, "a", ""), TALLY_EINVAL);
}
END_TEST

START_TEST(symlinks_hold_any_target)
{
	static char target[4097];
	struct cmd op = tfsm_op(CMD_SYMLINK, "nul");

	ck_assert_int_eq(do_symlink("l", "../no where"), 0);
	ck_assert_int_eq(attr_of("l").kind, TALLY_KIND_SYMLINK);
	ck_assert_uint_eq(attr_of("l").mode, 0777);
	ck_assert(tfsm_has(&f, "l", "../no where"));
	ck_assert_int_eq(do_symlink("l", "x"), TALLY_EEXIST);
	ck_assert_int_eq(do_symlink("m", ""), TALLY_EINVAL);
	op.value = tally_bytes("a\0b", 3);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EINVAL);
	memset(target, 'x', 4096);
	ck_assert_int_eq(do_symlink("m", target), TALLY_ENAMETOOLONG);
	target[4095] = '\0';
	ck_assert_int_eq(do_symlink("m", target), 0);
	ck_assert_int_eq(tfsm_set(&f, "l", "v"), TALLY_ENOTREG);
	ck_assert_int_eq(tfsm_do(&f, CMD_BUMP, "l"), TALLY_ENOTREG);
	ck_assert_int_eq(tfsm_do(&f, CMD_RMDIR, "l"), TALLY_ENOTDIR);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "l"), 0);
	ck_assert(is_missing("l"));
}
END_TEST

START_TEST(setattr_honors_the_mask)
{
	struct cmd op = tfsm_op(CMD_SETATTR, "k");
	struct tally_attr a;

	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_set(&f, "k", "value"), 0);
	op.mode = 0177755;
	op.uid = 5;
	op.gid = 6;
	op.setattr.mtime_ns = -77;
	op.setattr.size = 2;
	op.ttl_ms = 1000;
	op.setattr.mask = CMD_M_UID;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	a = attr_of("k");
	ck_assert_uint_eq(a.uid, 5);
	ck_assert_uint_eq(a.gid, 0);
	ck_assert_uint_eq(a.mode, 0644);
	ck_assert_uint_eq(a.size, 5);
	ck_assert_int_eq(a.expires_at_ms, 0);
	ck_assert_uint_eq(a.version, 2);
	op.setattr.mask =
	    CMD_M_MODE | CMD_M_GID | CMD_M_MTIME | CMD_M_SIZE | CMD_M_TTL;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	a = attr_of("k");
	ck_assert_uint_eq(a.gid, 6);
	ck_assert_uint_eq(a.mode, 07755);
	ck_assert_int_eq(a.mtime_ns, -77);
	ck_assert_int_ne(a.expires_at_ms, 0);
	ck_assert(tfsm_has(&f, "k", "va"));
	op.setattr.mask = CMD_M_TTL;
	op.ttl_ms = 0;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(attr_of("k").expires_at_ms, 0);
	ck_assert_str_eq(tfsm_changes(&f, 1), "attr k;set k;attr k;");
}
END_TEST

START_TEST(atime_changes_only_when_set)
{
	struct cmd op = tfsm_op(CMD_SETATTR, "k");

	ck_assert_int_eq(tfsm_set(&f, "k", "value"), 0);
	ck_assert(!attr_of("k").has_atime);
	for (int64_t ns = 0; ns < 2; ns++) {
		op.setattr =
		    (struct cmd_setattr){.mask = CMD_M_ATIME, .atime_ns = ns};
		ck_assert_int_eq(tfsm_run(&f, &op), 0);
		ck_assert_int_eq(tfsm_set(&f, "k", "other"), 0);
		ck_assert(attr_of("k").has_atime);
		ck_assert_int_eq(attr_of("k").atime_ns, ns);
		ck_assert_uint_eq(attr_of("k").xattr_bytes, 0);
	}
}
END_TEST

START_TEST(setattr_resizes_values_only)
{
	struct cmd op = tfsm_op(CMD_SETATTR, "k");
	struct cmd ttl = tfsm_op(CMD_SETATTR, "k");

	op.setattr.mask = CMD_M_SIZE;
	ttl.setattr.mask = CMD_M_TTL;
	ttl.ttl_ms = 5;
	ck_assert_int_eq(do_mkdir("k"), 0);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_EISDIR);
	ck_assert_int_eq(tfsm_run(&f, &ttl), TALLY_EISDIR);
	ck_assert_int_eq(do_symlink("l", "k"), 0);
	op.key = ttl.key = tally_bytes_str("l");
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ENOTREG);
	ck_assert_int_eq(tfsm_run(&f, &ttl), TALLY_ENOTREG);
	ck_assert_int_eq(tfsm_set(&f, "v", "1"), 0);
	op.key = tally_bytes_str("v");
	op.setattr.size = 3;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(attr_of("v").size, 3);
	op.setattr.size = TALLY_VALUE_MAX + 1;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ETOOBIG);
}
END_TEST

START_TEST(attributes_make_a_directory_explicit)
{
	struct cmd op = tfsm_op(CMD_SETATTR, "a/b");

	ck_assert_int_eq(tfsm_set(&f, "a/b/c", "1"), 0);
	op.setattr.mask = CMD_M_MODE;
	op.mode = 0700;
	op.ino = attr_of("a").ino;
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ESTALE);
	op.ino = attr_of("a/b").ino;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_int_eq(do_setxattr("a", "user.x", "1", SET_ANY), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "a/b/c"), 0);
	ck_assert_uint_eq(attr_of("a/b").mode, 0700);
	ck_assert_uint_eq(attr_of("a/b").flags, 0);
	ck_assert_uint_eq(attr_of("a").mode, 0755);
	ck_assert(has_xattr("a", "user.x", "1"));
}
END_TEST

START_TEST(xattrs_are_set_replaced_and_removed)
{
	ck_assert_int_eq(
	    do_setxattr("k", "user.a", "1", SET_ANY), TALLY_ENOTFOUND);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_int_eq(
	    do_setxattr("k", "user.b", "1", REPLACE_ONLY), TALLY_ENODATA);
	ck_assert_int_eq(do_setxattr("k", "user.b", "", REMOVE), TALLY_ENODATA);
	ck_assert_int_eq(do_setxattr("k", "user.b", "1", CREATE_ONLY), 0);
	ck_assert_int_eq(
	    do_setxattr("k", "user.b", "2", CREATE_ONLY), TALLY_EEXIST);
	ck_assert_int_eq(do_setxattr("k", "user.b", "2", REPLACE_ONLY), 0);
	ck_assert_int_eq(do_setxattr("k", "user.a", "", SET_ANY), 0);
	ck_assert_int_eq(do_setxattr("k", "user.c", "3", SET_ANY), 0);
	ck_assert(has_xattr("k", "user.a", ""));
	ck_assert(has_xattr("k", "user.b", "2"));
	ck_assert_int_eq(do_setxattr("k", "user.b", "", REMOVE), 0);
	ck_assert(!has_xattr("k", "user.b", "2"));
	ck_assert(has_xattr("k", "user.c", "3"));
	ck_assert(tfsm_has(&f, "k", "v"));
	ck_assert_int_eq(tfsm_set(&f, "k", "w"), 0);
	ck_assert(has_xattr("k", "user.c", "3"));
	ck_assert_int_eq(do_setxattr("k", "", "3", SET_ANY), TALLY_EINVAL);
}
END_TEST

START_TEST(xattrs_have_limits)
{
	static uint8_t fill[TALLY_XATTRS_MAX + 1];
	static char name[TALLY_XATTR_NAME_MAX + 2];
	struct cmd op = tfsm_op(CMD_SETXATTR, "k");

	memset(fill, 'x', sizeof(fill));
	memset(name, 'n', sizeof(name) - 1);
	ck_assert_int_eq(tfsm_set(&f, "k", "v"), 0);
	ck_assert_int_eq(do_setxattr("k", name, "1", SET_ANY), TALLY_ETOOBIG);
	name[TALLY_XATTR_NAME_MAX] = '\0';
	ck_assert_int_eq(do_setxattr("k", name, "1", SET_ANY), 0);
	ck_assert_int_eq(do_setxattr("k", name, "", REMOVE), 0);
	op.xattr.name = tally_bytes_str("user.x");
	op.xattr.value = tally_bytes(fill, TALLY_XATTRS_MAX - 3 - 6 + 1);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ETOOBIG);
	op.xattr.value.len = sizeof(fill);
	ck_assert_int_eq(tfsm_run(&f, &op), TALLY_ETOOBIG);
	op.xattr.value.len = TALLY_XATTRS_MAX - 3 - 6;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(attr_of("k").xattr_bytes, TALLY_XATTRS_MAX);
	ck_assert_int_eq(do_setxattr("k", "y", "", SET_ANY), TALLY_ETOOBIG);
	op.xattr.value.len--;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	ck_assert_uint_eq(attr_of("k").xattr_bytes, TALLY_XATTRS_MAX - 1);
}
END_TEST

START_TEST(creation_checks_parent_inode)
{
	struct cmd ops[] = {tfsm_op_value(CMD_SET, "d/new", "1"),
	    tfsm_op(CMD_MKDIR, "d/new"),
	    tfsm_op_value(CMD_SYMLINK, "d/new", "x"),
	    tfsm_op_value(CMD_APPEND, "d/new", "1"),
	    tfsm_op_rename("k", "d/new")};
	uint64_t ino;

	ck_assert_int_eq(do_mkdir("d"), 0);
	ck_assert_int_eq(do_mkdir("e"), 0);
	ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
	ino = attr_of("d").ino;
	for (size_t i = 0; i < sizeof(ops) / sizeof(ops[0]); i++) {
		uint64_t *parent = ops[i].type == CMD_RENAME ? &ops[i].to.parent
							     : &ops[i].parent;

		*parent = attr_of("e").ino;
		ck_assert_int_eq(tfsm_run(&f, &ops[i]), TALLY_ESTALE);
		ck_assert(is_missing("d/new"));
		*parent = ino;
		ck_assert_int_eq(tfsm_run(&f, &ops[i]), 0);
		ck_assert_int_eq(tfsm_rename(&f, "d/new", "was"), 0);
		ck_assert_int_eq(tfsm_rename(&f, "d", "moved"), 0);
		ck_assert_int_eq(tfsm_set(&f, "k", "1"), 0);
		ck_assert_int_eq(tfsm_run(&f, &ops[i]), TALLY_ESTALE);
		ck_assert(is_missing("d"));
		ck_assert_int_eq(tfsm_rename(&f, "moved", "d"), 0);
		if (i == 1)
			ck_assert_int_eq(tfsm_do(&f, CMD_RMDIR, "was"), 0);
		else
			ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "was"), 0);
	}
}
END_TEST

START_TEST(removal_checks_parent_inode)
{
	struct cmd ops[] = {tfsm_op_rename("d/k", "d/sub/k"),
	    tfsm_op_rename("d/sub/k", "d/k"), tfsm_op(CMD_DELETE, "d/k"),
	    tfsm_op(CMD_RMDIR, "d/sub")};
	uint64_t d, sub;

	ck_assert_int_eq(do_mkdir("d"), 0);
	ck_assert_int_eq(do_mkdir("d/sub"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/k", "1"), 0);
	d = attr_of("d").ino;
	sub = attr_of("d/sub").ino;
	for (size_t i = 0; i < sizeof(ops) / sizeof(ops[0]); i++) {
		uint64_t right = i == 1 ? sub : d, wrong = i == 1 ? d : sub;

		ops[i].parent = wrong;
		ck_assert_int_eq(tfsm_run(&f, &ops[i]), TALLY_ESTALE);
		ops[i].parent = right;
		ck_assert_int_eq(tfsm_run(&f, &ops[i]), 0);
	}
}
END_TEST

int main(void)
{
	const TTest *tests[] = {nothing_lies_below_a_value,
	    creation_checks_parent_inode, removal_checks_parent_inode,
	    nothing_replaces_a_directory, neighbours_are_not_children,
	    implicit_directories_live_with_their_content,
	    explicit_directories_stay, rmdir_removes_empty_directories_only,
	    parent_times_are_updated, a_revision_touches_a_directory_once,
	    the_root_takes_attributes, symlinks_hold_any_target,
	    setattr_honors_the_mask, atime_changes_only_when_set,
	    setattr_resizes_values_only, attributes_make_a_directory_explicit,
	    xattrs_are_set_replaced_and_removed, xattrs_have_limits};

	return RUN_TESTS_WITHIN("fsm_dir", on_open, on_close, tests);
}
