// SPDX-License-Identifier: Apache-2.0
/* The online restore: its plan, staging area and commit. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <string.h>

#include "fsm/undo/undo.h"
#include "repo/restore/diff.h"

enum { ID = 7, ROUNDS = 40 };

static struct tfsm live, point;
static struct tally_buf items;
static unsigned seed;
static struct cmd commit; /* of what was staged last */
static uint8_t digest[STAGE_DIGEST_LEN];

static void on_open(void)
{
	trial_open(&live);
	tfsm_open(&point);
	tally_buf_init(&items, CMD_ENTRY_MAX);
	commit.undo.tree.id = ID;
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
		op.to.key = tally_bytes_str(random_path());
	op.caller.flags = pick(2) ? CMD_CALLER_OWNS_PARENTS : 0;
	(void)tfsm_run(f, &op);
}

static int send_part(const char *tenant)
{
	struct cmd op = tfsm_op(CMD_TREE_STAGE, "");

	op.tenant = tally_bytes_str(tenant);
	op.undo.tree.is_for_restore = true;
	op.undo.tree.id = commit.undo.tree.id;
	op.undo.tree.parts = commit.undo.tree.parts++;
	op.undo.tree.items = tally_buf_bytes(&items);
	return tfsm_run(&live, &op);
}

/* Begin a restore of all tenants, and stage each difference as a part. */
static void stage(const char *prefix)
{
	struct diff d = {.prefix = tally_bytes_str(prefix)};
	const uint64_t id = commit.undo.tree.id + 1;
	struct tally_bytes key, record;
	struct tally_buf targets;

	commit = tfsm_op(CMD_RESTORE_COMMIT, prefix);
	commit.tenant.len = 0;
	commit.undo.tree.id = id;
	commit.undo.tree.digest = tally_bytes(digest, sizeof(digest));
	tally_buf_init(&targets, SIZE_MAX);
	ck_assert_int_eq(store_begin_read(live.store, &d.live), 0);
	ck_assert_int_eq(store_begin_read(point.store, &d.point), 0);
	ck_assert_int_eq(diff_collect(&d, &targets), 0);
	ck_assert_int_eq(undo_scope_digest(d.live, &commit, 0, digest), 0);
	store_abort(d.live);
	store_abort(d.point);
	for (struct tally_reader in = tally_reader(targets.p, targets.len);
	     in.left && stage_keyed_take(&in, &key, &record);) {
		tally_buf_reset(&items);
		stage_item_put(&items, entry_key_path(key), record);
		ck_assert_int_eq(send_part("default"), 0);
	}
	tally_buf_fini(&targets);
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

START_RANDOM_TEST(
    a_commit_never_mixes_in_a_concurrent_write, 1, 987913345, 221889259)
{
	static const char *const prefixes[] = {"", "a", "f", "a/b", "f/g"};
	unsigned commits = 0, refusals = 0;

	seed = (unsigned)run_seed();
	/* Continue until both outcomes have been tested. */
	for (int round = 0;
	     round < ROUNDS || commits <= ROUNDS / 4 || !refusals; round++) {
		const char *prefix = prefixes[round % 5];
		struct listing outside, got, want;
		uint64_t revision;
		int err;

		ck_assert_int_lt(round, 20 * ROUNDS);
		for (int i = 0; i < 5; i++) {
			random_write(&point);
			random_write(&live);
		}
		stage(prefix);
		for (int i = 0; i < round % 4; i++)
			random_write(&live);
		outside = list(&live, prefix, false);
		want = list(&live, prefix, true);
		revision = tfsm_state(&live).revision;
		err = tfsm_run(&live, &commit);
		ck_assert(!err || err == TALLY_ECOMPARE ||
			  (err == TALLY_ESTALE && round % 4));
		ck_assert_uint_le(tfsm_state(&live).revision, revision + !err);
		if (!err)
			want = list(&point, prefix, true);
		got = list(&live, prefix, true);
		ck_assert_str_eq(got.text, want.text);
		got = list(&live, prefix, false);
		ck_assert_str_eq(got.text, outside.text);
		tfsm_audit(&live);
		commits += !err;
		refusals += err == TALLY_ESTALE;
		stage(prefix);
		ck_assert(err || commit.undo.tree.parts <=
				     (strchr(prefix, '/') != NULL));
	}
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
	ck_assert_int_eq(tfsm_run(&live, &commit), 0);
	ck_assert_uint_eq(tfsm_state(&live).revision, revision + 1);
	ck_assert_str_eq(tfsm_changes(&live, revision),
	    "delete extra;set changed;set lost;");
	ck_assert(tfsm_has(&live, "changed", "old"));
	ck_assert_int_eq(tfsm_stat(&live, "changed", &after), 0);
	ck_assert_uint_eq(after.ino, before.ino);
	ck_assert_uint_eq(after.version, before.version + 1);
	ck_assert_int_eq(tfsm_run(&live, &commit), TALLY_ECOMPARE);
}
END_TEST

START_TEST(only_a_write_in_the_scope_refuses_the_commit)
{
	static const char *const keys[] = {"a/changed", "a/same", "a/new"};

	ck_assert_int_eq(tfsm_set(&point, "a/changed", "old"), 0);
	ck_assert_int_eq(tfsm_set(&point, "a/same", "old"), 0);
	ck_assert_int_eq(tfsm_set(&live, "a/changed", "new"), 0);
	for (size_t i = 0; i < sizeof(keys) / sizeof(*keys); i++) {
		stage("a");
		commit.idem = tally_bytes_str("one request");
		ck_assert_int_eq(tfsm_set(&live, keys[i], "late"), 0);
		ck_assert_int_eq(tfsm_run(&live, &commit), TALLY_ESTALE);
		ck_assert(tfsm_has(&live, keys[i], "late"));
	}
	stage("a");
	commit.idem = tally_bytes_str("one request");
	ck_assert_int_eq(tfsm_set(&live, "a.b", "late"), 0);
	ck_assert_int_eq(tfsm_run(&live, &commit), 0);
	ck_assert(tfsm_has(&live, "a/changed", "old"));
	ck_assert(tfsm_has(&live, "a.b", "late"));
}
END_TEST

START_TEST(without_history_a_commit_overwrites_only_saved_writes)
{
	struct cmd off = tfsm_op(CMD_HISTORY_LIMITS, "");

	off.history_limits.sets_age = true;
	ck_assert_int_eq(tfsm_set(&point, "key", "old"), 0);
	ck_assert_int_eq(tfsm_run(&live, &off), 0);
	ck_assert_int_eq(tfsm_set(&live, "key", "saved"), 0);
	ck_assert_int_eq(tfsm_set(&live, "key", "late"), 0);
	stage("");
	commit.undo.saved_revision = tfsm_state(&live).revision - 1;
	ck_assert_int_eq(tfsm_run(&live, &commit), TALLY_ECOMPARE);
	ck_assert(tfsm_has(&live, "key", "late"));
	commit.undo.saved_revision++;
	ck_assert_int_eq(tfsm_run(&live, &commit), 0);
	ck_assert(tfsm_has(&live, "key", "old"));
}
END_TEST

START_TEST(a_restore_replaces_the_parts_of_another)
{
	struct cmd first;

	ck_assert_int_eq(tfsm_set(&point, "key", "old"), 0);
	stage("");
	first = commit;
	stage("");
	ck_assert_int_eq(tfsm_run(&live, &first), TALLY_ECOMPARE);
	ck_assert_uint_eq(tfsm_state(&live).entries, 0);
	ck_assert_int_eq(tfsm_run(&live, &commit), 0);
	ck_assert(tfsm_has(&live, "key", "old"));
}
END_TEST

START_TEST(an_item_outside_the_scope_refuses_the_commit)
{
	ck_assert_int_eq(tfsm_set(&live, "a/key", "value"), 0);
	ck_assert_int_eq(tfsm_set(&live, "other", "value"), 0);
	stage("a");
	tally_buf_reset(&items);
	stage_item_put(&items, tally_bytes_str("other"), tally_bytes(NULL, 0));
	ck_assert_int_eq(send_part("default"), 0);
	ck_assert_int_eq(tfsm_run(&live, &commit), TALLY_EINVAL);
	ck_assert(tfsm_has(&live, "a/key", "value"));
}
END_TEST

START_TEST(a_tenant_that_was_deleted_refuses_the_commit)
{
	struct cmd delete = tfsm_op(CMD_TENANT_DELETE, "");

	delete.tenant = tfsm_tenant(&live, "shop");
	delete.tenant_delete.created = tfsm_state(&live).revision;
	delete.tenant_delete.max_records = 1000;
	ck_assert_int_eq(tfsm_set(&point, "key", "old"), 0);
	stage("");
	ck_assert_int_eq(send_part("shop"), 0);
	ck_assert_int_eq(tfsm_run(&live, &delete), 0);
	ck_assert_int_eq(tfsm_run(&live, &commit), TALLY_ESTALE);
	ck_assert_uint_eq(tfsm_state(&live).entries, 0);
}
END_TEST

START_TEST(a_directory_that_was_implicit_only_loses_its_record)
{
	ck_assert_int_eq(tfsm_do(&live, CMD_MKDIR, "used"), 0);
	ck_assert_int_eq(tfsm_set(&point, "used/a", "1"), 0);
	stage("");
	ck_assert_int_eq(tfsm_run(&live, &commit), 0);
	ck_assert(tfsm_has(&live, "used/a", "1"));
	ck_assert_uint_eq(tfsm_state(&live).entries, 1);
}
END_TEST

START_TEST(a_file_above_the_prefix_refuses_the_commit)
{
	ck_assert_int_eq(tfsm_set(&point, "a/key", "value"), 0);
	ck_assert_int_eq(tfsm_set(&live, "a", "file"), 0);
	stage("a/key");
	ck_assert_int_eq(tfsm_run(&live, &commit), TALLY_ECOMPARE);
	ck_assert(tfsm_has(&live, "a", "file"));
}
END_TEST

START_TEST(an_implicit_directory_above_the_prefix_is_no_difference)
{
	ck_assert_int_eq(tfsm_do(&point, CMD_MKDIR, "a"), 0);
	ck_assert_int_eq(tfsm_set(&point, "a/key", "old"), 0);
	ck_assert_int_eq(tfsm_set(&live, "a/key", "new"), 0);
	stage("a/key");
	ck_assert_int_eq(tfsm_run(&live, &commit), 0);
	ck_assert_str_eq(tfsm_changes(&live, 1), "set a/key;");
}
END_TEST

START_TEST(the_key_of_a_part_has_a_fixed_encoding)
{
	static const uint8_t golden[] = {0x81, [8] = 2, [12] = 3, 1, 't'};
	const struct tally_bytes bytes = {golden, sizeof(golden)};
	uint8_t key[STAGE_KEY_MAX];
	struct stage_part p;

	ck_assert_int_eq(stage_part_decode(bytes, &p), 0);
	ck_assert(p.id == 2 && p.number == 3 && p.space == TALLY_SPACE_KEYS);
	ck_assert(tally_bytes_eq(stage_part_key(key, &p), bytes));
	ck_assert_int_eq(
	    stage_part_decode(tally_bytes(golden, 14), &p), TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    a_commit_never_mixes_in_a_concurrent_write,
	    staged_records_are_invisible_until_the_commit,
	    without_history_a_commit_overwrites_only_saved_writes,
	    only_a_write_in_the_scope_refuses_the_commit,
	    a_restore_replaces_the_parts_of_another,
	    an_item_outside_the_scope_refuses_the_commit,
	    a_tenant_that_was_deleted_refuses_the_commit,
	    a_directory_that_was_implicit_only_loses_its_record,
	    a_file_above_the_prefix_refuses_the_commit,
	    an_implicit_directory_above_the_prefix_is_no_difference,
	    the_key_of_a_part_has_a_fixed_encoding};

	return RUN_TESTS_WITHIN("fsm_restore", on_open, on_close, tests);
}
