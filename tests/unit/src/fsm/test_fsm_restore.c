// SPDX-License-Identifier: Apache-2.0
/* The online restore: its plan, staging area and commit. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <string.h>

#include "repo/restore/plan.h"

enum { ID = 7, ROUNDS = 40 };

static struct tfsm live, point;
static struct tally_buf items;
static unsigned seed, differences;
static bool has_writer; /* random writes accompany every step */

static void on_open(void)
{
	trial_open(&live);
	tfsm_open(&point);
	tally_buf_init(&items, CMD_ENTRY_MAX);
	has_writer = false;
}

static void on_close(void)
{
	tfsm_audit(&live);
	tally_buf_fini(&items);
	tfsm_close(&live);
	tfsm_close(&point);
}

static unsigned pick(unsigned n)
{
	seed = seed * 1103515245 + 12345;
	return (seed >> 16) % n;
}

static const char *random_path(void)
{
	static const char *const paths[] = {"a", "a/b", "a/b/c", "a/b.x", "a/d",
	    "a/d/e", "ab", "f", "f/g", "f/g/h"};

	return paths[pick(sizeof(paths) / sizeof(*paths))];
}

static void random_write(struct tfsm *f)
{
	static const enum cmd_type types[] = {CMD_SET, CMD_SET, CMD_SET,
	    CMD_DELETE, CMD_DELETE, CMD_MKDIR, CMD_RMDIR, CMD_RENAME,
	    CMD_SYMLINK};
	struct cmd op = tfsm_op(types[pick(9)], random_path());

	if (op.type == CMD_SET || op.type == CMD_SYMLINK)
		op.value = tally_bytes(&"xyz"[pick(3)], 1);
	if (op.type == CMD_RENAME)
		if (cmd_has(op.type, CMD_T_TARGET))
			op.to.key = tally_bytes_str(random_path());
	op.caller.flags = pick(2) ? CMD_CALLER_OWNS_PARENTS : 0;
	(void)tfsm_run(f, &op);
}

static int run(enum cmd_type type, uint64_t id, const char *prefix)
{
	struct cmd op = tfsm_op(type, prefix);

	op.session = id;
	if (type == CMD_RESTORE_STAGE)
		op.value = tally_buf_bytes(&items);
	return tfsm_run(&live, &op);
}

static int stage_item(const struct plan_item *item, void *arg)
{
	(void)arg;
	differences += item->action != UNDO_KEEP;
	tally_buf_reset(&items);
	stage_item_put(&items, item->path, item->record);
	ck_assert_int_eq(run(CMD_RESTORE_STAGE, ID, ""), 0);
	if (has_writer)
		random_write(&live);
	return 0;
}

static void stage(const char *prefix)
{
	struct plan p = {
	    .tenant = "default", .prefix = prefix, .on_item = stage_item};

	ck_assert_int_eq(run(CMD_RESTORE_BEGIN, ID, prefix), 0);
	for (int i = 0; has_writer && i < 4; i++)
		random_write(&live);
	ck_assert_int_eq(store_begin_read(live.store, &p.live), 0);
	ck_assert_int_eq(store_begin_read(point.store, &p.point), 0);
	differences = 0;
	ck_assert_int_eq(plan_walk(&p), 0);
	store_abort(p.live);
	store_abort(p.point);
	for (int i = 0; has_writer && i < 4; i++)
		random_write(&live);
}

static void discard(void)
{
	struct stage_header h;
	struct store_txn *t;

	ck_assert_int_eq(run(CMD_RESTORE_DISCARD, ID, ""), 0);
	ck_assert_int_eq(store_begin_read(live.store, &t), 0);
	ck_assert_int_eq(fsm_restore_status(t, &h), TALLY_ENOTFOUND);
	store_abort(t);
}

struct listing {
	const char *prefix;
	bool is_inside;
	char text[1024];
};

static int list_entry(struct tally_bytes path, const struct entry *e, void *arg)
{
	struct listing *l = arg;
	size_t len = strlen(l->text);

	if (tally_path_within(path, tally_bytes_str(l->prefix)) == l->is_inside)
		(void)snprintf(l->text + len, sizeof(l->text) - len,
		    "%.*s:%d=%.*s ", (int)path.len, (const char *)path.p,
		    (int)e->kind, (int)e->value.len, (const char *)e->value.p);
	return 0;
}

/* List the files inside or outside the prefix. */
static struct listing list(struct tfsm *f, const char *prefix, bool is_inside)
{
	const struct tally_bytes all = {0};
	struct listing l = {prefix, is_inside, ""};
	struct query_scope s;
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(f->store, &t), 0);
	ck_assert_int_eq(
	    query_scope(t, TALLY_SPACE_KEYS, tally_bytes_str("default"), &s),
	    0);
	ck_assert_int_eq(query_prefix(t, &s, all, all, list_entry, &l), 0);
	store_abort(t);
	return l;
}

START_RANDOM_TEST(concurrent_writes_do_not_survive_the_commit, 1, 987913345)
{
	static const char *const prefixes[] = {"", "a", "f", "a/b", "f/g"};
	unsigned commits = 0;

	seed = (unsigned)run_seed();
	for (int round = 0; round < ROUNDS; round++) {
		const char *prefix = prefixes[round % 5];
		struct listing outside, got, want;
		uint64_t revision;
		int err;

		for (int i = 0; i < 5; i++) {
			random_write(&point);
			random_write(&live);
		}
		has_writer = true;
		stage(prefix);
		outside = list(&live, prefix, false);
		want = list(&live, prefix, true);
		revision = tfsm_state(&live).revision;
		err = run(CMD_RESTORE_COMMIT, ID, "");
		ck_assert(!err || err == TALLY_ECOMPARE);
		ck_assert_uint_le(tfsm_state(&live).revision, revision + !err);
		if (!err)
			want = list(&point, prefix, true);
		got = list(&live, prefix, true);
		ck_assert_str_eq(got.text, want.text);
		got = list(&live, prefix, false);
		ck_assert_str_eq(got.text, outside.text);
		tfsm_audit(&live);
		discard();
		commits += !err;
		has_writer = false;
		stage(prefix);
		ck_assert(err || differences == 0);
		discard();
	}
	ck_assert_uint_gt(commits, ROUNDS / 2);
}
END_TEST

START_TEST(staged_records_are_invisible_until_the_commit)
{
	struct tally_attr before, after;
	uint64_t revision;

	ck_assert_int_eq(tfsm_set(&point, "changed", "old"), 0);
	ck_assert_int_eq(tfsm_set(&point, "lost", "found"), 0);
	ck_assert_int_eq(tfsm_set(&live, "changed", "new"), 0);
	ck_assert_int_eq(tfsm_set(&live, "extra", "1"), 0);
	ck_assert_int_eq(tfsm_stat(&live, "changed", &before), 0);
	revision = tfsm_state(&live).revision;
	stage("");
	tfsm_reopen(&live);
	ck_assert_uint_eq(tfsm_state(&live).revision, revision);
	ck_assert(tfsm_has(&live, "changed", "new"));
	ck_assert_int_eq(run(CMD_RESTORE_COMMIT, ID, ""), 0);
	ck_assert_uint_eq(tfsm_state(&live).revision, revision + 1);
	ck_assert_str_eq(tfsm_changes(&live, revision),
	    "delete extra;set changed;set lost;");
	ck_assert(tfsm_has(&live, "changed", "old"));
	ck_assert_int_eq(tfsm_stat(&live, "changed", &after), 0);
	ck_assert_uint_eq(after.ino, before.ino);
	ck_assert_uint_eq(after.version, before.version + 1);
	ck_assert_int_eq(run(CMD_RESTORE_COMMIT, ID, ""), TALLY_ESTALE);
}
END_TEST

START_TEST(without_history_a_commit_overwrites_only_saved_writes)
{
	static const char *const keys[] = {"a/changed", "a/same", "a/new"};
	struct cmd commit = tfsm_op(CMD_RESTORE_COMMIT, "");
	struct cmd off = tfsm_op(CMD_HISTORY_LIMITS, "");

	off.history_limits.sets_age = true;
	commit.session = ID;
	ck_assert_int_eq(tfsm_set(&point, "a/changed", "old"), 0);
	ck_assert_int_eq(tfsm_set(&point, "a/same", "old"), 0);
	ck_assert_int_eq(tfsm_set(&live, "a/changed", "new"), 0);
	stage("a");
	ck_assert_int_eq(tfsm_run(&live, &off), 0);
	for (size_t i = 0; i < sizeof(keys) / sizeof(*keys); i++) {
		commit.version = tfsm_state(&live).revision;
		ck_assert_int_eq(tfsm_set(&live, keys[i], "late"), 0);
		ck_assert_int_eq(tfsm_run(&live, &commit), TALLY_ECOMPARE);
		ck_assert_uint_eq(
		    tfsm_state(&live).revision, commit.version + 1);
		ck_assert(tfsm_has(&live, keys[i], "late"));
	}
	commit.version++;
	ck_assert_int_eq(tfsm_set(&live, "outside", "late"), 0);
	ck_assert_int_eq(tfsm_run(&live, &commit), 0);
	ck_assert(tfsm_has(&live, "a/changed", "old"));
	ck_assert(tfsm_has(&live, "outside", "late"));
}
END_TEST

START_TEST(a_discarded_restore_cannot_commit)
{
	ck_assert_int_eq(tfsm_set(&live, "key", "value"), 0);
	stage("");
	ck_assert_int_eq(run(CMD_RESTORE_BEGIN, ID, ""), 0);
	ck_assert_int_eq(run(CMD_RESTORE_BEGIN, ID + 2, ""), TALLY_EEXIST);
	ck_assert_int_eq(run(CMD_RESTORE_DISCARD, ID + 2, ""), TALLY_ESTALE);
	discard();
	ck_assert_int_eq(run(CMD_RESTORE_BEGIN, ID + 2, ""), 0);
	ck_assert_int_eq(run(CMD_RESTORE_STAGE, ID, ""), TALLY_ESTALE);
	ck_assert_int_eq(run(CMD_RESTORE_COMMIT, ID, ""), TALLY_ESTALE);
	ck_assert_int_eq(run(CMD_RESTORE_COMMIT, ID + 2, ""), 0);
	ck_assert(tfsm_has(&live, "key", "value"));
}
END_TEST

START_TEST(an_invalid_item_refuses_its_whole_command)
{
	static const char *const bad[][2] = {
	    {"other", ""}, {"a//b", ""}, {"a/b", "not an entry"}};
	const struct tally_bytes none = {0};

	ck_assert_int_eq(tfsm_set(&live, "a/key", "value"), 0);
	ck_assert_int_eq(run(CMD_RESTORE_BEGIN, ID, "a"), 0);
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
		tally_buf_reset(&items);
		stage_item_put(&items, tally_bytes_str("a/key"), none);
		stage_item_put(&items, tally_bytes_str(bad[i][0]),
		    tally_bytes_str(bad[i][1]));
		ck_assert_int_eq(run(CMD_RESTORE_STAGE, ID, ""), TALLY_EINVAL);
		items.len--;
		ck_assert_int_eq(run(CMD_RESTORE_STAGE, ID, ""), TALLY_EINVAL);
	}
	ck_assert_int_eq(run(CMD_RESTORE_COMMIT, ID, ""), 0);
	ck_assert(tfsm_has(&live, "a/key", "value"));
}
END_TEST

START_TEST(a_file_above_the_prefix_refuses_the_commit)
{
	ck_assert_int_eq(tfsm_set(&point, "a/key", "value"), 0);
	ck_assert_int_eq(tfsm_set(&live, "a", "file"), 0);
	stage("a/key");
	ck_assert_int_eq(run(CMD_RESTORE_COMMIT, ID, ""), TALLY_ECOMPARE);
	ck_assert(tfsm_has(&live, "a", "file"));
}
END_TEST

START_TEST(an_implicit_directory_above_the_prefix_is_no_difference)
{
	ck_assert_int_eq(tfsm_do(&point, CMD_MKDIR, "a"), 0);
	ck_assert_int_eq(tfsm_set(&point, "a/key", "old"), 0);
	ck_assert_int_eq(tfsm_set(&live, "a/key", "new"), 0);
	stage("a/key");
	ck_assert_int_eq(run(CMD_RESTORE_COMMIT, ID, ""), 0);
	ck_assert_str_eq(tfsm_changes(&live, 1), "set a/key;");
	ck_assert_uint_eq(differences, 1);
}
END_TEST

START_TEST(the_header_has_a_fixed_encoding)
{
	static const char golden[] = "\1\0\0\0\2\0\0\0\3\0\0\0\0\0\0\0"
				     "\4\0\0\0\0\0\0\0\5\0\0\0\0\0\0\0a/";
	const struct tally_bytes bytes =
	    tally_bytes(golden, sizeof(golden) - 1);
	struct stage_header h;

	ck_assert_int_eq(stage_header_decode(bytes, &h), 0);
	ck_assert(h.tenant == 2 && h.id == 3 && h.node_id == 4 &&
		  h.begun_ns == 5 && h.prefix_len == 2);
	stage_header_encode(&h, &items);
	ck_assert(tally_bytes_eq(tally_buf_bytes(&items), bytes));
	ck_assert_int_eq(
	    stage_header_decode(tally_bytes(golden, 31), &h), TALLY_ECORRUPT);
	items.p[0]++;
	ck_assert_int_eq(
	    stage_header_decode(tally_buf_bytes(&items), &h), TALLY_EVERSION);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    concurrent_writes_do_not_survive_the_commit,
	    staged_records_are_invisible_until_the_commit,
	    without_history_a_commit_overwrites_only_saved_writes,
	    a_discarded_restore_cannot_commit,
	    an_invalid_item_refuses_its_whole_command,
	    a_file_above_the_prefix_refuses_the_commit,
	    an_implicit_directory_above_the_prefix_is_no_difference,
	    the_header_has_a_fixed_encoding};

	return RUN_TESTS_WITHIN("fsm_restore", on_open, on_close, tests);
}
