// SPDX-License-Identifier: Apache-2.0
/* The rules of file modes and API keys, for commands and for queries. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include "base/clock.h"
#include "wire/record/api_key.h"

enum { USER = 1000, OTHER = 1001, GROUP = 100, FOREIGN_GROUP = 7 };

static struct tfsm f;
static struct cmd_caller caller;

static void on_open(void)
{
	trial_open(&f);
	caller = (struct cmd_caller){
	    .flags = CMD_CALLER_UNPRIVILEGED | CMD_CALLER_CHECK_MODES,
	    .uid = USER,
	    .gid = GROUP};
}

static void on_close(void)
{
	tfsm_audit(&f);
	tfsm_close(&f);
}

static void as_root(struct cmd op)
{
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}

/* Create an entry of FOREIGN_GROUP, and return its inode number. */
static uint64_t make(
    enum cmd_type type, const char *path, uint32_t uid, uint32_t mode)
{
	struct cmd op = tfsm_op_value(type, path, "1");

	op.uid = uid;
	op.gid = FOREIGN_GROUP;
	op.mode = mode;
	as_root(op);
	return f.r.attr.ino;
}

static int run(struct cmd op)
{
	op.caller = caller;
	return tfsm_run(&f, &op);
}

static struct cmd link_op(const char *from, const char *to)
{
	struct cmd op = tfsm_op_rename(from, to);

	op.type = CMD_LINK;
	return op;
}

static struct cmd exchange_op(const char *a, const char *b)
{
	struct cmd op = tfsm_op_rename(a, b);

	op.to.is_exchange = true;
	return op;
}

/* Describe setting one attribute. */
static struct cmd attr_op(const char *path, enum cmd_mask which, int64_t value)
{
	struct cmd op = tfsm_op(CMD_SETATTR, path);

	op.setattr.mask = which;
	op.mode = op.uid = op.gid = (uint32_t)value;
	op.setattr.mtime_ns = value;
	op.setattr.size = which == CMD_M_SIZE ? (uint64_t)value : 0;
	op.ttl_ms = which == CMD_M_TTL ? (uint64_t)value : 0;
	return op;
}

/* --- attributes */

START_TEST(an_owner_cannot_give_a_file_away)
{
	make(CMD_SET, "f", USER, 0644);
	ck_assert_int_eq(run(attr_op("f", CMD_M_UID, OTHER)), TALLY_EPERM);
	ck_assert_int_eq(run(attr_op("f", CMD_M_UID, USER)), 0);
	ck_assert_int_eq(run(attr_op("f", CMD_M_GID, 8)), TALLY_EPERM);
	ck_assert_int_eq(run(attr_op("f", CMD_M_GID, FOREIGN_GROUP)), 0);
	ck_assert_int_eq(run(attr_op("f", CMD_M_GID, GROUP)), 0);
	ck_assert_uint_eq(f.r.attr.gid, GROUP);
}
END_TEST

START_TEST(set_group_id_needs_membership)
{
	struct cmd both = attr_op("d", CMD_M_MODE, 02755);

	make(CMD_MKDIR, "d", USER, 0755);
	ck_assert_int_eq(run(both), TALLY_EPERM);
	both.setattr.mask |= CMD_M_GID;
	both.gid = FOREIGN_GROUP;
	ck_assert_int_eq(run(both), TALLY_EPERM);
	both.gid = GROUP;
	ck_assert_int_eq(run(both), 0);
	ck_assert_int_eq(run(attr_op("d", CMD_M_MODE, 0755)), 0);
	ck_assert_int_eq(run(attr_op("d", CMD_M_MODE, 02755)), 0);
	ck_assert_uint_eq(f.r.attr.mode, 02755);
}
END_TEST

START_TEST(a_writer_may_only_truncate_and_touch)
{
	const int64_t hour_ns = (int64_t)3600 * NS_PER_S;
	struct cmd atime = attr_op("f", 0, 0);

	tfsm_sleep_ms(&f, 2 * 3600 * MS_PER_S);
	make(CMD_SET, "f", OTHER, 0666);
	ck_assert_int_eq(run(attr_op("f", CMD_M_SIZE, 0)), 0);
	ck_assert_int_eq(run(attr_op("f", CMD_M_MTIME, f.now_ns)), 0);
	ck_assert_int_eq(
	    run(attr_op("f", CMD_M_MTIME, f.now_ns - hour_ns)), TALLY_EPERM);
	ck_assert_int_eq(
	    run(attr_op("f", CMD_M_MTIME, f.now_ns + hour_ns)), TALLY_EPERM);
	ck_assert_int_eq(run(attr_op("f", CMD_M_MODE, 0600)), TALLY_EPERM);
	ck_assert_int_eq(run(attr_op("f", CMD_M_GID, GROUP)), TALLY_EPERM);
	atime.setattr.mask = CMD_M_ATIME;
	atime.setattr.atime_ns = 1;
	ck_assert_int_eq(run(atime), TALLY_EPERM);
	atime.setattr.atime_ns = f.now_ns;
	ck_assert_int_eq(run(atime), 0);
}
END_TEST

START_TEST(a_writer_of_an_open_file_may_clear_its_set_id_bits)
{
	make(CMD_SET, "f", OTHER, 04666);
	make(CMD_MKDIR, "d", OTHER, 02777);
	ck_assert_int_eq(run(attr_op("f", CMD_M_MODE, 0666)), TALLY_EPERM);
	caller.flags |= CMD_CALLER_HAS_OPEN;
	ck_assert_int_eq(run(attr_op("d", CMD_M_MODE, 0777)), TALLY_EPERM);
	ck_assert_int_eq(run(attr_op("f", CMD_M_MODE, 0600)), TALLY_EPERM);
	ck_assert_int_eq(run(attr_op("f", CMD_M_MODE, 0666)), 0);
	ck_assert_int_eq(run(attr_op("f", CMD_M_MODE, 0666)), TALLY_EPERM);
}
END_TEST

START_TEST(an_owner_writes_a_read_only_file_only_while_it_is_open)
{
	make(CMD_SET, "f", USER, 0444);
	ck_assert_int_eq(run(attr_op("f", CMD_M_SIZE, 0)), TALLY_EACCES);
	caller.flags |= CMD_CALLER_HAS_OPEN;
	ck_assert_int_eq(run(attr_op("f", CMD_M_SIZE, 0)), 0);
	ck_assert(tfsm_has(&f, "f", ""));
}
END_TEST

START_TEST(an_expiry_needs_the_right_to_remove_every_name)
{
	struct cmd bump = tfsm_op(CMD_BUMP, "closed/f");

	make(CMD_MKDIR, "open", OTHER, 0777);
	make(CMD_SET, "open/f", USER, 0644);
	ck_assert_int_eq(run(attr_op("open/f", CMD_M_TTL, 60000)), 0);
	as_root(link_op("open/f", "closed/f"));
	ck_assert_int_eq(run(attr_op("open/f", CMD_M_TTL, 9)), TALLY_EACCES);
	bump.ttl_ms = 9;
	ck_assert_int_eq(run(bump), TALLY_EACCES);
	caller = (struct cmd_caller){.prefix = tally_bytes_str("open/")};
	ck_assert_int_eq(run(attr_op("open/f", CMD_M_TTL, 9)), TALLY_EPERM);
	as_root(tfsm_op_rename("closed/f", "open/g"));
	ck_assert_int_eq(run(attr_op("open/f", CMD_M_TTL, 9)), 0);
}
END_TEST

static int set_xattr(const char *path)
{
	struct cmd op = tfsm_op_value(CMD_SETXATTR, path, "v");

	op.xattr.name = tally_bytes_str("user.a");
	return run(op);
}

START_TEST(extended_attributes_need_a_file_or_an_unprotected_directory)
{
	make(CMD_SET, "file", OTHER, 0666);
	make(CMD_MKDIR, "open", OTHER, 0777);
	make(CMD_MKDIR, "sticky", OTHER, 01777);
	make(CMD_MKDIR, "own", USER, 01777);
	make(CMD_SYMLINK, "link", USER, 0777);
	ck_assert_int_eq(set_xattr("file"), 0);
	ck_assert_int_eq(set_xattr("open"), 0);
	ck_assert_int_eq(set_xattr("own"), 0);
	ck_assert_int_eq(set_xattr("sticky"), TALLY_EPERM);
	ck_assert_int_eq(set_xattr("link"), TALLY_EPERM);
}
END_TEST

/* --- names */

START_TEST(a_directory_must_be_writable_to_change_its_parent)
{
	make(CMD_MKDIR, "a", USER, 0755);
	make(CMD_MKDIR, "b", USER, 0755);
	make(CMD_MKDIR, "a/closed", OTHER, 0755);
	make(CMD_MKDIR, "b/own", USER, 0755);
	make(CMD_SET, "b/file", OTHER, 0600);
	ck_assert_int_eq(run(tfsm_op_rename("a/closed", "b/x")), TALLY_EACCES);
	ck_assert_int_eq(run(tfsm_op_rename("a/closed", "a/x")), 0);
	ck_assert_int_eq(run(exchange_op("b/own", "a/x")), TALLY_EACCES);
	ck_assert_int_eq(run(tfsm_op_rename("b/own", "a/own")), 0);
	ck_assert_int_eq(run(exchange_op("a/own", "b/file")), 0);
	ck_assert(tfsm_has(&f, "a/own", "1"));
	ck_assert_int_eq(run(tfsm_op_rename("a/own", "b/../c")), TALLY_EINVAL);
}
END_TEST

START_TEST(a_link_needs_an_unused_name_and_an_ordinary_file)
{
	make(CMD_MKDIR, "d", USER, 0755);
	make(CMD_SET, "d/file", OTHER, 0666);
	make(CMD_SET, "d/setgid", OTHER, 02676);
	make(CMD_SYMLINK, "d/symlink", OTHER, 0777);
	ck_assert_int_eq(run(link_op("d/setgid", "d/new")), TALLY_EPERM);
	ck_assert_int_eq(run(link_op("d/symlink", "d/new")), TALLY_EPERM);
	ck_assert_int_eq(run(link_op("d/file", "d/setgid")), TALLY_EEXIST);
	ck_assert_int_eq(run(link_op("d/file", "d/..")), TALLY_EINVAL);
	ck_assert_int_eq(run(link_op("d/file", "d/new")), 0);
	ck_assert(tfsm_has(&f, "d/new", "1"));
}
END_TEST

START_TEST(a_prefix_admits_the_creation_of_its_own_directory)
{
	caller = (struct cmd_caller){.prefix = tally_bytes_str("app/")};
	ck_assert_int_eq(run(tfsm_op(CMD_MKDIR, "apt")), TALLY_EPERM);
	ck_assert_int_eq(run(tfsm_op(CMD_MKDIR, "ap")), TALLY_EPERM);
	ck_assert_int_eq(run(tfsm_op(CMD_MKDIR, "app")), 0);
	ck_assert_int_eq(run(tfsm_op(CMD_RMDIR, "app")), TALLY_EPERM);
	ck_assert_uint_eq(tfsm_state(&f).entries, 1);
}
END_TEST

/* --- locks */

enum { POSIX = 1, SHARED = 2 };

static int lock(const char *path, uint64_t ino, uint32_t flags)
{
	struct cmd op = tfsm_op(CMD_LOCK, path);

	op.ino = ino;
	op.lock.is_posix = flags & POSIX;
	op.lock.is_shared = flags & SHARED;
	op.lock.session.lease_ms = 60000;
	return run(op);
}

START_TEST(a_lock_needs_the_right_to_open_the_file)
{
	const uint64_t secret = make(CMD_SET, "secret", OTHER, 0600);
	const uint64_t readable = make(CMD_SET, "readable", OTHER, 0644);

	ck_assert_int_eq(lock("secret", 0, 0), TALLY_EACCES);
	ck_assert_int_eq(lock("", secret, 0), TALLY_EACCES);
	ck_assert_int_eq(lock("readable", 0, POSIX), TALLY_EACCES);
	ck_assert_int_eq(lock("", readable, POSIX | SHARED), 0);
	ck_assert_int_eq(lock("readable", 0, 0), 0);
	as_root(tfsm_op(CMD_DELETE, "secret"));
	ck_assert_int_eq(lock("", secret, 0), TALLY_EACCES);
	as_root(tfsm_op(CMD_DELETE, "readable"));
	ck_assert_int_eq(lock("", readable, POSIX), TALLY_EACCES);
	ck_assert_int_eq(lock("", readable, POSIX | SHARED), 0);
	ck_assert(f.r.succeeded);
}
END_TEST

START_TEST(an_inode_of_another_tenant_cannot_be_locked)
{
	struct cmd op = tfsm_op(CMD_SET, "f");

	op.tenant = tfsm_tenant(&f, "other");
	as_root(op);
	ck_assert_int_eq(lock("", f.r.attr.ino, 0), TALLY_EACCES);
}
END_TEST

/* --- API keys */

static const char key_name[] = "3131313131313131";
static const char alias_name[] = "3232323232323232";

static struct cmd key_op(enum cmd_type type, const char *name)
{
	struct cmd op = tfsm_op(type, name);

	op.space = TALLY_SPACE_AUTH;
	op.tenant = tally_bytes_str(KEY_STORE_TENANT);
	return op;
}

static int write_with_key(void)
{
	return run(tfsm_op(CMD_SET, "f"));
}

START_TEST(a_command_needs_a_key_that_is_valid_when_it_is_applied)
{
	struct cmd create = key_op(CMD_SET, key_name);
	struct cmd disable = key_op(CMD_SETXATTR, key_name);

	caller = (struct cmd_caller){.key_id = tally_bytes_str("11111111")};
	ck_assert_int_eq(write_with_key(), TALLY_EAUTH);
	create.ttl_ms = 1000;
	as_root(create);
	ck_assert_int_eq(write_with_key(), 0);
	disable.xattr.name = tally_bytes_str(KEY_XATTR_DISABLED);
	as_root(disable);
	ck_assert_int_eq(write_with_key(), TALLY_EAUTH);
	disable.xattr.removes = true;
	as_root(disable);
	ck_assert_int_eq(write_with_key(), 0);
	tfsm_sleep_ms(&f, 1000);
	ck_assert_int_eq(write_with_key(), TALLY_EAUTH);
}
END_TEST

START_TEST(an_alias_does_not_outlive_its_record_or_its_key)
{
	struct cmd revoke_all = key_op(CMD_LIMITS, "");
	as_root(key_op(CMD_SET, key_name));
	as_root(key_op(CMD_SET, alias_name));
	caller = (struct cmd_caller){.key_id = tally_bytes_str("11111111"),
	    .alias_id = tally_bytes_str("22222222"),
	    .alias_revision = f.r.revision};
	ck_assert_int_eq(write_with_key(), 0);
	as_root(key_op(CMD_DELETE, alias_name));
	as_root(key_op(CMD_SET, alias_name));
	ck_assert_int_eq(write_with_key(), TALLY_EAUTH);
	caller.alias_revision = f.r.revision;
	ck_assert_int_eq(write_with_key(), 0);
	revoke_all.limits.revokes = true;
	as_root(revoke_all);
	ck_assert_int_eq(write_with_key(), TALLY_EAUTH);
}
END_TEST

/* --- queries */

static struct {
	enum tally_space space;
	const char *path;
	uint64_t revision; /* 0 for the current state */
	size_t named;      /* unless 0, check that the path can be listed */
} wanted;

static int query_right(struct store_txn *t, struct tally_buf *out)
{
	const struct tally_bytes path = tally_bytes_str(wanted.path);
	struct history_view view = {0};
	struct query_scope s;
	int err = query_scope(t, wanted.space, tally_bytes_str("default"), &s);

	if (!err && wanted.revision) {
		s.past = &view;
		err = history_view_open(t, s.tenant, wanted.revision, &view);
	}
	if (!err)
		err = wanted.named
			  ? query_access_listed(
				t, &s, &caller, path, wanted.named)
			  : query_access(t, &s, &caller, path, QUERY_READ);
	history_view_close(&view);
	tally_buf_str(out, err ? "no" : "yes");
	return err == TALLY_EACCES ? 0 : err;
}

static bool has_right(
    enum tally_space space, const char *path, uint64_t revision, size_t named)
{
	wanted.space = space;
	wanted.path = path;
	wanted.revision = revision;
	wanted.named = named;
	return *trial_query(&f, query_right) == 'y';
}

static bool may_read_at(const char *path, uint64_t revision)
{
	return has_right(TALLY_SPACE_KEYS, path, revision, 0);
}

START_TEST(a_name_that_was_not_supplied_needs_a_listing)
{
	make(CMD_MKDIR, "a", OTHER, 0711);
	make(CMD_MKDIR, "a/b", OTHER, 0755);
	ck_assert(!has_right(TALLY_SPACE_KEYS, "a/b/c/d", 0, 1));
	ck_assert(has_right(TALLY_SPACE_KEYS, "a/b/c/d", 0, 3));
	ck_assert(has_right(TALLY_SPACE_KEYS, "missing/x", 0, 1));
	caller.flags = 0;
	ck_assert(has_right(TALLY_SPACE_KEYS, "a/b/c/d", 0, 1));
}
END_TEST

START_TEST(the_mode_of_a_topic_protects_its_events)
{
	struct cmd op = tfsm_op_value(CMD_PUBLISH, "public", "e\n");

	op.space = TALLY_SPACE_EVENTS;
	as_root(op);
	op.key = tally_bytes_str("private");
	op.mode = 0600;
	as_root(op);
	ck_assert(has_right(TALLY_SPACE_EVENTS, "public/block", 0, 0));
	ck_assert(!has_right(TALLY_SPACE_EVENTS, "private/block", 0, 0));
}
END_TEST

START_TEST(the_past_needs_the_present_modes_of_the_same_path)
{
	make(CMD_SET, "d/f", OTHER, 0644);
	as_root(attr_op("d/f", CMD_M_MODE, 0600));
	ck_assert(!may_read_at("d/f", 1));
	as_root(tfsm_op_rename("d/f", "d/g"));
	ck_assert(!may_read_at("d/f", 1));
	make(CMD_SET, "d/public", OTHER, 0644);
	as_root(tfsm_op_rename("d/public", "d/h"));
	ck_assert(may_read_at("d/public", 4));
	as_root(attr_op("d", CMD_M_MODE, 0700));
	ck_assert(!may_read_at("d/public", 4));
}
END_TEST

START_TEST(the_past_needs_the_modes_of_that_time)
{
	make(CMD_SET, "f", OTHER, 0600);
	as_root(attr_op("f", CMD_M_MODE, 0644));
	ck_assert(!may_read_at("f", 1));
	ck_assert(may_read_at("f", 2));
	as_root(tfsm_op(CMD_DELETE, "f"));
	ck_assert(!may_read_at("f", 1));
	ck_assert(may_read_at("f", 2));
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {an_owner_cannot_give_a_file_away,
	    set_group_id_needs_membership, a_writer_may_only_truncate_and_touch,
	    a_writer_of_an_open_file_may_clear_its_set_id_bits,
	    an_owner_writes_a_read_only_file_only_while_it_is_open,
	    an_expiry_needs_the_right_to_remove_every_name,
	    extended_attributes_need_a_file_or_an_unprotected_directory,
	    a_directory_must_be_writable_to_change_its_parent,
	    a_link_needs_an_unused_name_and_an_ordinary_file,
	    a_prefix_admits_the_creation_of_its_own_directory,
	    a_lock_needs_the_right_to_open_the_file,
	    an_inode_of_another_tenant_cannot_be_locked,
	    a_command_needs_a_key_that_is_valid_when_it_is_applied,
	    an_alias_does_not_outlive_its_record_or_its_key,
	    a_name_that_was_not_supplied_needs_a_listing,
	    the_mode_of_a_topic_protects_its_events,
	    the_past_needs_the_present_modes_of_the_same_path,
	    the_past_needs_the_modes_of_that_time};

	return RUN_TESTS_WITHIN("fsm_modes", on_open, on_close, tests);
}
