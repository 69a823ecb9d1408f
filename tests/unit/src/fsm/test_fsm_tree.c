// SPDX-License-Identifier: Apache-2.0
/* The commands of `tally apply`; see also integ/apply.sh. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include "fsm/undo/undo.h"
#include "wire/record/stage.h"

enum { ID = 7, USER = 1000, GROUP = 100, EXPIRY_MS = 15 * 60 * 1000 };

static struct tfsm f;
static struct tally_buf items;
static struct cmd_caller caller;
static uint8_t digest[STAGE_DIGEST_LEN]; /* zeros: the tree is absent */

static void on_open(void)
{
	trial_open(&f);
	tally_buf_init(&items, CMD_ENTRY_MAX);
	caller = (struct cmd_caller){0};
	memset(digest, 0, sizeof(digest));
}

static void on_close(void)
{
	tfsm_audit(&f);
	tally_buf_fini(&items);
	tfsm_close(&f);
}

static void add_file(const char *path)
{
	struct tally_buf record;

	tally_buf_init(&record, CMD_ENTRY_MAX);
	entry_encode(&(struct entry){.kind = TALLY_KIND_FILE,
			 .mode = 0666,
			 .uid = STAGE_NO_OWNER,
			 .value = tally_bytes_str("new")},
	    &record);
	stage_item_put(&items, tally_bytes_str(path), tally_buf_bytes(&record));
	tally_buf_fini(&record);
}

/* Send the items for the tree "t". Returns 0, an error, or the enum
 * undo_problem of a refusal. */
static int run(enum cmd_type type, uint64_t id, uint64_t parts)
{
	struct cmd op = tfsm_op(type, "t");
	struct undo_summary s;
	int err;

	op.caller = caller;
	op.uid = caller.uid;
	op.undo.tree.id = id;
	op.undo.tree.parts = parts;
	op.undo.tree.digest = tally_bytes(digest, sizeof(digest));
	op.undo.tree.items = tally_buf_bytes(&items);
	err = tfsm_run(&f, &op);
	tally_buf_reset(&items);
	if (err != TALLY_ECOMPARE)
		return err;
	ck_assert_int_eq(
	    undo_summary_decode(tally_buf_bytes(&f.r.data), &s), 0);
	return (int)s.n[UNDO_F_PROBLEM];
}

static bool has_staged(void)
{
	struct tally_bytes key;
	struct store_iter *it;
	struct store_txn *t;
	int err;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(store_iter_open(t, STORE_STAGE, &it), 0);
	err = store_iter_first(it, &key, NULL);
	store_iter_close(it);
	store_abort(t);
	return !err;
}

START_TEST(a_commit_needs_all_its_parts)
{
	add_file("t/a");
	ck_assert_int_eq(run(CMD_TREE_STAGE, ID, 0), 0);
	ck_assert_int_eq(run(CMD_TREE_STAGE, ID, 2), UNDO_UNSTAGED);
	ck_assert_int_eq(run(CMD_TREE_COMMIT, ID, 2), UNDO_UNSTAGED);
	ck_assert_int_eq(run(CMD_TREE_COMMIT, ID + 2, 1), UNDO_UNSTAGED);
	ck_assert_uint_eq(tfsm_state(&f).revision, 0);
	tfsm_reopen(&f);
	add_file("t/b");
	ck_assert_int_eq(run(CMD_TREE_COMMIT, ID, 1), 0);
	ck_assert(tfsm_has(&f, "t/a", "new") && tfsm_has(&f, "t/b", "new"));
	ck_assert_uint_eq(tfsm_state(&f).revision, 1);
	ck_assert(!has_staged());
	ck_assert_int_eq(run(CMD_TREE_COMMIT, ID, 0), UNDO_OUTDATED);
}
END_TEST

START_TEST(abandoned_parts_expire_and_are_bounded)
{
	uint64_t id = ID;
	int err;

	while (!(err = run(CMD_TREE_STAGE, id, 0)))
		ck_assert_uint_lt(id++, 100);
	ck_assert_int_eq(err, UNDO_STAGING_FULL);
	ck_assert_int_eq(run(CMD_TREE_DISCARD, id - 1, 0), 0);
	ck_assert_int_eq(run(CMD_TREE_STAGE, id, 0), 0);
	tfsm_sleep_ms(&f, EXPIRY_MS + 1);
	ck_assert_int_eq(run(CMD_TREE_STAGE, ID, 1), UNDO_UNSTAGED);
	while (id--)
		ck_assert_int_eq(tfsm_set(&f, "other", "1"), 0);
	ck_assert(!has_staged());
}
END_TEST

START_TEST(a_restore_leaves_the_parts_alone)
{
	struct cmd restore = tfsm_op(CMD_TREE_STAGE, "");

	add_file("t/a");
	ck_assert_int_eq(run(CMD_TREE_STAGE, ID, 0), 0);
	restore.undo.tree.is_for_restore = true;
	restore.undo.tree.id = ID + 2;
	ck_assert_int_eq(tfsm_run(&f, &restore), 0);
	ck_assert_int_eq(run(CMD_TREE_COMMIT, ID + 2, 1), UNDO_UNSTAGED);
	ck_assert_int_eq(run(CMD_TREE_COMMIT, ID, 1), 0);
	ck_assert(tfsm_has(&f, "t/a", "new"));
}
END_TEST

START_TEST(items_stay_within_the_tree_and_the_prefix)
{
	add_file("t2");
	ck_assert_int_eq(run(CMD_TREE_COMMIT, 0, 0), TALLY_EINVAL);
	add_file("t/a");
	add_file("t/a");
	ck_assert_int_eq(run(CMD_TREE_COMMIT, 0, 0), UNDO_INVALID);
	add_file("t/a");
	add_file("t/a/b");
	ck_assert_int_eq(run(CMD_TREE_COMMIT, 0, 0), UNDO_HAS_CONFLICTS);
	caller.prefix = tally_bytes_str("t/");
	add_file("t");
	ck_assert_int_eq(run(CMD_TREE_COMMIT, 0, 0), TALLY_EPERM);
	caller.prefix = tally_bytes_str("t/a/");
	ck_assert_int_eq(run(CMD_TREE_COMMIT, 0, 0), TALLY_EPERM);
	ck_assert_uint_eq(tfsm_state(&f).revision, 0);
}
END_TEST

START_TEST(the_header_has_a_fixed_encoding)
{
	static const uint8_t golden[48] = {1, [4] = 2, [8] = 3, [16] = 1,
	    [20] = 4, [24] = 5, [32] = 6, [40] = 7};
	const struct tally_bytes bytes = {golden, sizeof(golden)};
	struct stage_tree t;

	ck_assert_int_eq(stage_tree_decode(bytes, &t), 0);
	ck_assert(t.tenant == 2 && t.id == 3 && t.space == TALLY_SPACE_KEYS &&
		  t.parts == 4 && t.bytes == 5 && t.charge == 6 &&
		  t.expires_at_ms == 7);
	stage_tree_encode(&t, &items);
	ck_assert(tally_bytes_eq(tally_buf_bytes(&items), bytes));
}
END_TEST

static void make(enum cmd_type type, const char *path, uint32_t mode)
{
	struct cmd op = tfsm_op_value(type, path, "old");

	op.mode = mode;
	op.gid = GROUP;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}

static int on_entry(struct tally_bytes path, const struct entry *e, void *arg)
{
	(void)arg;
	stage_digest_add(digest, path, e);
	return 0;
}

/* Compute the digest of "t", which must have a record, and of its files. */
static void read_tree(void)
{
	const struct query_scope s = {.space = TALLY_SPACE_KEYS, .tenant = 1};
	const struct tally_bytes top = tally_bytes_str("t");
	struct store_txn *t;
	struct entry e;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_entry(t, &s, top, &e), 0);
	stage_digest_add(digest, top, &e);
	ck_assert_int_eq(query_prefix(t, &s, tally_bytes_str("t/"),
			     tally_bytes_str(""), on_entry, NULL),
	    0);
	store_abort(t);
}

static struct tally_attr attr_of(const char *path)
{
	struct tally_attr a;

	ck_assert_int_eq(tfsm_stat(&f, path, &a), 0);
	return a;
}

START_TEST(a_file_that_a_user_cannot_change_is_replaced)
{
	make(CMD_MKDIR, "t", 02777);
	make(CMD_SET, "t/closed", 0644);
	make(CMD_SET, "t/obsolete", 0644);
	make(CMD_SET, "t/writable", 0666);
	read_tree();
	caller = (struct cmd_caller){
	    .flags = CMD_CALLER_CHECK_MODES | CMD_CALLER_OWNS_PARENTS,
	    .uid = USER};
	add_file("t/closed");
	add_file("t/new/f");
	stage_item_put(
	    &items, tally_bytes_str("t/obsolete"), tally_bytes_str(""));
	add_file("t/writable");
	ck_assert_int_eq(run(CMD_TREE_COMMIT, 0, 0), 0);
	ck_assert_uint_eq(attr_of("t/closed").uid, USER);
	ck_assert_uint_eq(attr_of("t/writable").uid, 0);
	ck_assert_uint_eq(attr_of("t/new").mode, 02755);
	ck_assert_uint_eq(attr_of("t/new/f").gid, GROUP);
	ck_assert(!tfsm_has(&f, "t/obsolete", "old"));
}
END_TEST

START_TEST(an_excluded_path_is_applied_but_not_recorded)
{
	struct cmd exclude = tfsm_op(CMD_HISTORY_GAP, "t/tmp");

	exclude.history_gap.action = HISTORY_EXCLUDE;
	ck_assert_int_eq(tfsm_run(&f, &exclude), 0);
	add_file("t/tmp/a");
	ck_assert_int_eq(run(CMD_TREE_COMMIT, 0, 0), 0);
	ck_assert(tfsm_has(&f, "t/tmp/a", "new"));
	ck_assert_uint_eq(get_le64(f.r.data.p + 1 + 8 * UNDO_F_IS_RECORDED), 0);
}
END_TEST

START_TEST(staged_parts_count_against_the_quota)
{
	struct cmd limits = tfsm_op(CMD_LIMITS, "");

	limits.limits.max[QUOTA_BYTES] = 10;
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	add_file("t/a");
	ck_assert_int_eq(run(CMD_TREE_STAGE, ID, 0), 0);
	add_file("t/b");
	ck_assert_int_eq(run(CMD_TREE_STAGE, ID, 1), UNDO_OVER_QUOTA);
	tally_buf_str(&items, "no item");
	ck_assert_int_eq(run(CMD_TREE_STAGE, ID, 1), TALLY_EINVAL);
	ck_assert_int_eq(run(CMD_TREE_COMMIT, ID, 1), 0);
	ck_assert_uint_eq(tfsm_state(&f).entries, 1);
}
END_TEST

static int stage_removals(uint64_t id, uint64_t parts)
{
	while (items.len < 1 << 20)
		stage_item_put(
		    &items, tally_bytes_str("t/absent"), tally_bytes(NULL, 0));
	return run(CMD_TREE_STAGE, id, parts);
}

START_TEST(staged_removals_are_bounded_by_the_quota)
{
	struct cmd limits = tfsm_op(CMD_LIMITS, "");
	uint64_t parts = 0;
	int err;

	limits.limits.mask = 1 << QUOTA_BYTES;
	limits.limits.max[QUOTA_BYTES] = 1 << 20;
	ck_assert_int_eq(tfsm_run(&f, &limits), 0);
	while (!(err = stage_removals(ID, parts)))
		ck_assert_uint_le(++parts, 20);
	ck_assert_int_eq(err, UNDO_STAGING_FULL);
}
END_TEST

START_TEST(users_leave_room_to_stage)
{
	uint64_t id = ID;

	caller.flags = CMD_CALLER_CHECK_MODES;
	while (!run(CMD_TREE_STAGE, id, 0))
		ck_assert_uint_lt(id++, 100);
	caller.flags = 0;
	ck_assert_int_eq(run(CMD_TREE_STAGE, id, 0), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {a_commit_needs_all_its_parts,
	    abandoned_parts_expire_and_are_bounded,
	    a_restore_leaves_the_parts_alone,
	    items_stay_within_the_tree_and_the_prefix,
	    the_header_has_a_fixed_encoding,
	    a_file_that_a_user_cannot_change_is_replaced,
	    an_excluded_path_is_applied_but_not_recorded,
	    staged_parts_count_against_the_quota,
	    staged_removals_are_bounded_by_the_quota,
	    users_leave_room_to_stage};

	return RUN_TESTS_WITHIN("fsm_tree", on_open, on_close, tests);
}
