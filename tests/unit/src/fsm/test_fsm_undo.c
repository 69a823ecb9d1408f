// SPDX-License-Identifier: Apache-2.0
/* Reverts, and restores from the history. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <string.h>

#include "fsm/undo/undo.h"

enum { USER = 1000, ROUNDS = 60 };

static const char *const paths[] = {
    "a", "a/b", "a/b/c", "a/b.x", "a/d", "a/d/e", "ab", "f", "f/g", "f/g/h"};
enum { PATHS = sizeof(paths) / sizeof(*paths) };

static struct tfsm f;
static struct undo_summary summary;
static struct cmd_caller caller;
static unsigned seed;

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

static uint64_t revision(void)
{
	return tfsm_state(&f).revision;
}

/* Run op, whose preview must agree, and return its problem. */
static uint64_t undo(struct cmd op)
{
	const uint64_t before = revision();
	struct undo_plan plan;
	struct store_txn *t;
	int err;

	op.caller = caller;
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(
	    undo_plan_make(t, &op, f.now_ns / 1000000, UINT64_MAX, &plan), 0);
	undo_plan_fini(&plan);
	store_abort(t);
	err = tfsm_run(&f, &op);
	ck_assert_int_eq(
	    undo_summary_decode(tally_buf_bytes(&f.r.data), &summary), 0);
	ck_assert_mem_eq(summary.n, plan.summary.n, sizeof(summary.n));
	ck_assert_int_eq(err, summary.n[UNDO_F_PROBLEM] ? TALLY_ECOMPARE : 0);
	ck_assert_uint_eq(
	    revision(), before + (!err && undo_changes(&summary)));
	return summary.n[UNDO_F_PROBLEM];
}

/* Revert one or two revisions; second may be 0. */
static uint64_t revert(
    const char *path, uint64_t first, uint64_t second, enum undo_policy policy)
{
	struct cmd op = tfsm_op(CMD_REVERT, path);
	uint8_t ranges[2 * UNDO_RANGE_LEN];

	for (size_t i = 0; i < 4; i++)
		put_le64(ranges + 8 * i, i < 2 ? first : second);
	op.undo.ranges =
	    tally_bytes(ranges, second ? sizeof(ranges) : UNDO_RANGE_LEN);
	op.undo.last = UINT64_MAX;
	op.undo.policy = policy;
	return undo(op);
}

static uint64_t restore(const char *path, uint64_t to)
{
	struct cmd op = tfsm_op(CMD_RESTORE, path);

	op.undo.revision = to;
	return undo(op);
}

/* These return the revision of their change. */

static uint64_t run(struct cmd op)
{
	op.caller = caller;
	op.uid = op.gid = caller.uid;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	return revision();
}

static uint64_t set(const char *path, const char *value)
{
	return run(tfsm_op_value(CMD_SET, path, value));
}

static uint64_t with_mode(enum cmd_type type, const char *path, uint32_t mode)
{
	struct cmd op = tfsm_op(type, path);

	if (type == CMD_SETATTR)
		op.setattr.mask = CMD_M_MODE;
	op.mode = mode;
	return run(op);
}

static uint32_t mode_of(const char *path)
{
	struct tally_attr a;

	return tfsm_stat(&f, path, &a) ? 0 : a.mode & 07777;
}

static void must_conflict(uint64_t problem, enum undo_conflict conflict)
{
	ck_assert_uint_eq(problem, UNDO_HAS_CONFLICTS);
	ck_assert_uint_eq(summary.n[UNDO_F_CONFLICT], conflict);
}

/* --- random histories */

struct state {
	char text[1024];
};

/* Return the index of the first path within top that has this inode. */
static int first_name(const char *top, uint64_t ino)
{
	struct tally_attr a;
	int i = 0;

	while (!tally_path_within(
		   tally_bytes_str(paths[i]), tally_bytes_str(top)) ||
	       tfsm_stat(&f, paths[i], &a) || a.ino != ino)
		i++;
	return i;
}

static struct state describe(const char *top)
{
	struct state s = {""};

	for (size_t i = 0, len = 0; i < PATHS; i++) {
		struct tally_attr a;

		if (tally_path_within(
			tally_bytes_str(paths[i]), tally_bytes_str(top)) &&
		    !tfsm_stat(&f, paths[i], &a))
			len += (size_t)snprintf(s.text + len,
			    sizeof(s.text) - len, "%s=%d:%d,%o,%x,%d ",
			    paths[i], first_name(top, a.ino), (int)a.kind,
			    a.mode, a.flags,
			    a.kind == TALLY_KIND_DIR ? 0 : (int)a.size);
	}
	return s;
}

static void must_be(const char *top, struct state want)
{
	const struct state got = describe(top);

	ck_assert_str_eq(got.text, want.text);
}

static unsigned pick(unsigned n)
{
	seed = seed * 1103515245 + 12345;
	return (seed >> 16) % n;
}

static void random_change(void)
{
	struct tally_bytes to;
	static const enum cmd_type types[] = {CMD_SET, CMD_SET, CMD_DELETE,
	    CMD_DELETE, CMD_MKDIR, CMD_RMDIR, CMD_RENAME, CMD_SYMLINK,
	    CMD_SETATTR, CMD_LINK, CMD_LINK};

	for (const uint64_t before = revision(); revision() == before;) {
		const enum cmd_type type = types[pick(11)];
		struct cmd op = tfsm_op(type, paths[pick(PATHS)]);

		if (op.type == CMD_SET || op.type == CMD_SYMLINK)
			op.value = tally_bytes("xyz", 1 + pick(3));
		if (cmd_has(op.type, CMD_T_TARGET))
			to = tally_bytes_str(paths[pick(PATHS)]);
		if (cmd_has(op.type, CMD_T_TARGET))
			op.to.key = to;
		if (op.type == CMD_SETATTR)
			op.setattr.mask = CMD_M_MODE;
		op.mode = 0700 + pick(8);
		op.caller.flags = pick(2) ? CMD_CALLER_OWNS_PARENTS : 0;
		(void)tfsm_run(&f, &op);
	}
}

START_RANDOM_TEST(reverting_newest_to_oldest_retraces_every_state, 1)
{
	static struct state states[ROUNDS + 1];

	seed = (unsigned)trial_seed(&f);
	for (int i = 1; i <= ROUNDS; i++) {
		random_change();
		states[i] = describe("");
	}
	for (uint64_t i = ROUNDS; i > 0; i--) {
		ck_assert_uint_eq(revert("", i, 0, UNDO_REFUSE), UNDO_OK);
		must_be("", states[i - 1]);
	}
}
END_TEST

START_RANDOM_TEST(a_restore_reaches_its_point_and_can_be_reverted, 1798508795)
{
	seed = (unsigned)trial_seed(&f);
	for (int round = 0; round < ROUNDS; round++) {
		const char *top = round % 2 ? paths[pick(PATHS)] : "";
		const struct state then = describe(top);
		const uint64_t point = revision();
		struct state before;

		for (int i = 0; i < 4; i++)
			random_change();
		before = describe("");
		if (restore(top, point)) {
			ck_assert(summary.n[UNDO_F_PROBLEM] == UNDO_NO_MATCH ||
				  summary.n[UNDO_F_CONFLICT] == UNDO_BLOCKED);
			continue;
		}
		must_be(top, then);
		tfsm_audit(&f);
		if (undo_changes(&summary))
			ck_assert(!revert("", revision(), 0, UNDO_REFUSE));
		must_be("", before);
	}
}
END_TEST

START_RANDOM_TEST(any_selection_leaves_a_valid_tree, 1798508579)
{
	seed = (unsigned)trial_seed(&f);
	for (int round = 0; round < 3 * ROUNDS; round++) {
		random_change();
		(void)revert(pick(2) ? paths[pick(PATHS)] : "",
		    1 + pick((unsigned)revision()), pick((unsigned)revision()),
		    (enum undo_policy)pick(3));
		tfsm_audit(&f);
	}
}
END_TEST

/* --- hard links */

static uint64_t link_to(const char *from, const char *to)
{
	struct cmd op = tfsm_op(CMD_LINK, from);

	op.to.key = tally_bytes_str(to);
	return run(op);
}

static struct tally_attr attr_of(const char *path)
{
	struct tally_attr a;

	ck_assert_int_eq(tfsm_stat(&f, path, &a), 0);
	return a;
}

START_TEST(restoring_some_names_separates_them)
{
	uint64_t point, ino;

	set("in/a", "old");
	link_to("in/a", "in/b");
	point = link_to("in/a", "out");
	ino = attr_of("out").ino;
	set("out", "new");
	ck_assert(!restore("", point));
	ck_assert(tfsm_has(&f, "in/b", "old"));
	ck_assert(attr_of("in/b").ino == ino && attr_of("out").nlink == 3);
	set("out", "new");
	ck_assert(!restore("in", point));
	ck_assert(tfsm_has(&f, "in/b", "old") && tfsm_has(&f, "out", "new"));
	ck_assert(attr_of("out").ino == ino && attr_of("out").nlink == 1);
	ck_assert_uint_eq(attr_of("in/a").nlink, 2);
}
END_TEST

START_TEST(undoing_a_removal_or_rename_retains_the_link)
{
	set("a", "value");
	link_to("a", "d/b");
	ck_assert(!revert("", run(tfsm_op(CMD_DELETE, "d/b")), 0, UNDO_REFUSE));
	ck_assert_uint_eq(attr_of("d/b").ino, attr_of("a").ino);
	ck_assert(!revert("", run(tfsm_op_rename("d", "e")), 0, UNDO_REFUSE));
	ck_assert_uint_eq(attr_of("d/b").ino, attr_of("a").ino);
	ck_assert_uint_eq(attr_of("a").nlink, 2);
}
END_TEST

START_TEST(undoing_renames_retains_a_link_that_was_brought_back)
{
	uint64_t first, second, removed;

	set("a", "value");
	link_to("a", "d/b");
	first = run(tfsm_op_rename("d", "e"));
	second = run(tfsm_op_rename("e", "f"));
	removed = run(tfsm_op(CMD_DELETE, "a"));
	run(tfsm_op(CMD_DELETE, "f/b"));
	ck_assert(!revert("", removed, removed + 1, UNDO_REFUSE));
	ck_assert(!revert("", first, second, UNDO_REFUSE));
	ck_assert_uint_eq(attr_of("d/b").ino, attr_of("a").ino);
	ck_assert_uint_eq(attr_of("a").nlink, 2);
}
END_TEST

START_TEST(a_locked_name_is_not_separated)
{
	struct cmd lock = tfsm_op(CMD_LOCK, "a");
	uint64_t point;

	set("a", "old");
	point = link_to("a", "b");
	set("a", "new");
	lock.lock.session.lease_ms = 60000;
	run(lock);
	must_conflict(restore("b", point), UNDO_LOCKED);
	ck_assert(!restore("", point));
}
END_TEST

START_TEST(a_directory_that_replaces_a_link_gets_its_own_inode)
{
	uint64_t moved;

	with_mode(CMD_MKDIR, "a", 0755);
	with_mode(CMD_MKDIR, "b", 0755);
	set("f", "value");
	moved = run(tfsm_op_rename("a", "b"));
	ck_assert(!revert("", moved, link_to("f", "a"), UNDO_REFUSE));
	ck_assert_int_eq(attr_of("a").kind, TALLY_KIND_DIR);
	ck_assert_uint_ne(attr_of("a").ino, attr_of("b").ino);
	ck_assert_uint_eq(attr_of("f").nlink, 1);
}
END_TEST

/* Create a file with a fixed content and time, as "cp -p" would. */
static uint64_t copy_to(const char *path)
{
	struct cmd touch = tfsm_op(CMD_SETATTR, path);

	set(path, "value");
	touch.setattr.mask = CMD_M_MTIME;
	return run(touch);
}

START_TEST(a_file_is_not_linked_to_a_copy_that_it_replaced)
{
	uint64_t point;

	copy_to("a");
	link_to("a", "link");
	point = copy_to("copy");
	run(tfsm_op_rename("a", "copy"));
	run(tfsm_op(CMD_DELETE, "link"));
	ck_assert(!restore("", point));
	ck_assert_uint_eq(attr_of("copy").nlink, 1);
	ck_assert_uint_eq(attr_of("a").ino, attr_of("link").ino);
}
END_TEST

START_TEST(a_restore_rejoins_an_unchanged_name_in_its_scope)
{
	uint64_t point;

	set("in/a", "value");
	point = link_to("in/a", "in/d/b");
	run(tfsm_op_rename("in/d", "out"));
	ck_assert(!restore("in", point));
	ck_assert_uint_eq(attr_of("in/d/b").ino, attr_of("in/a").ino);
}
END_TEST

/* --- targets that depend on what the plan overwrites */

enum { SMALL_HISTORY = 20000 };

static void shrink_history(void)
{
	struct cmd op = tfsm_op(CMD_HISTORY_LIMITS, "");

	op.history_limits.sets_bytes = true;
	op.history_limits.max_bytes = SMALL_HISTORY;
	run(op);
}

static void restore_after_backup(const char *path, uint64_t to)
{
	struct cmd op = tfsm_op(CMD_RESTORE, path);

	op.undo.revision = to;
	op.undo.saved_revision = revision();
	ck_assert_uint_eq(undo(op), UNDO_OK);
}

START_TEST(a_delta_is_restored_although_its_base_is_not_retained)
{
	static char large[2 * SMALL_HISTORY];
	uint64_t point;

	shrink_history();
	set("a", memset(large, 'x', sizeof(large) - 1));
	point = link_to("a", "b");
	run(tfsm_op_value(CMD_APPEND, "a", "more"));
	restore_after_backup("a", point);
	ck_assert(tfsm_has(&f, "a", large) && !tfsm_has(&f, "b", large));
}
END_TEST

/* Make a command for the blobs. A CMD_SET gets one whole chunk. */
static struct cmd on_blob(struct cmd op)
{
	static const uint8_t hash[BLOB_HASH_LEN] = {1};

	tally_buf_reset(&f.txn);
	if (op.type == CMD_SET)
		blob_list_encode(
		    &(struct blob_list){BLOB_CHUNK, 1, hash}, &f.txn);
	op.value = tally_buf_bytes(&f.txn);
	op.space = TALLY_SPACE_BLOBS;
	return op;
}

START_TEST(a_blob_is_moved_back_although_its_chunks_are_not_retained)
{
	static char large[2 * SMALL_HISTORY];
	struct cmd exclude = tfsm_op(CMD_HISTORY_GAP, "unrelated");
	uint64_t point, moved;

	shrink_history();
	point = run(on_blob(tfsm_op(CMD_SET, "a")));
	exclude.history_gap.action = HISTORY_EXCLUDE;
	run(exclude);
	set("large", memset(large, 'x', sizeof(large) - 1));
	moved = run(on_blob(tfsm_op_rename("a", "b")));
	restore_after_backup("", point);
	ck_assert_str_eq(
	    tfsm_changes(&f, moved), "delete b;delete large;set a;");
}
END_TEST

/* A client chooses the inode number of a file, and can use it again once the
 * change feed has forgotten its removal. */
START_TEST(a_key_is_not_linked_to_a_blob_with_its_old_number)
{
	struct cmd blob = on_blob(tfsm_op(CMD_SET, "a")), key;
	struct cmd touch = tfsm_op(CMD_SETATTR, "a");
	uint64_t removed, created;

	blob.new_ino = tally_ino_from_seed(1);
	touch.setattr.mask = CMD_M_MTIME;
	key = blob;
	key.space = TALLY_SPACE_KEYS;
	run(key);
	run(touch);
	link_to("a", "b");
	removed = run(tfsm_op(CMD_DELETE, "a"));
	run(tfsm_op(CMD_DELETE, "b"));
	ck_assert_int_eq(tfsm_run(&f, &blob), TALLY_EEXIST);
	f.now_ns += (int64_t)(FSM_CHANGE_AGE_MAX_S + 2) * NS_PER_S;
	for (int i = 0; i < 4; i++) /* each trims a few changes */
		set("other", "");
	created = run(blob);
	run(on_blob(touch));
	ck_assert(!revert("", removed, created, UNDO_SKIP));
	ck_assert_uint_ne(attr_of("a").ino, blob.new_ino);
}
END_TEST

/* --- conflicts */

START_TEST(a_write_between_selected_changes_is_a_conflict)
{
	uint64_t first, second;

	set("k", "original");
	first = set("k", "bad");
	set("k", "good");
	second = set("k", "worse");
	must_conflict(
	    revert("", first, second, UNDO_REFUSE), UNDO_CHANGED_LATER);
	ck_assert(!revert("", first, second, UNDO_SKIP));
	ck_assert(tfsm_has(&f, "k", "worse"));
	ck_assert(!revert("", first, second, UNDO_FORCE));
	ck_assert(tfsm_has(&f, "k", "original"));
}
END_TEST

START_TEST(a_key_that_existed_only_within_a_transaction_is_not_selected)
{
	const struct cmd steps[] = {tfsm_op_value(CMD_SET, "k", "bad"),
	    tfsm_op_value(CMD_SET, "d/scratch", "temporary"),
	    tfsm_op(CMD_DELETE, "d/scratch"), tfsm_op(CMD_DELETE, "old")};
	const struct tfsm_branch none = {NULL, 0}, then = {steps, 4};
	uint64_t txn;

	set("old", "original");
	txn = run(tfsm_op_txn(&f, none, then, none));
	set("d/scratch", "unrelated");
	ck_assert_uint_eq(revert("d", txn, 0, UNDO_FORCE), UNDO_NO_MATCH);
	ck_assert(!revert("", txn, 0, UNDO_REFUSE));
	ck_assert_uint_eq(undo_changes(&summary), 2);
	ck_assert(tfsm_has(&f, "d/scratch", "unrelated"));
	ck_assert(tfsm_has(&f, "old", "original"));
}
END_TEST

START_TEST(a_rename_is_undone_whole_or_not_at_all)
{
	uint64_t moved, later;

	with_mode(CMD_MKDIR, "a", 0700);
	set("a/x", "1");
	set("a/y", "2");
	moved = run(tfsm_op_rename("a", "b"));
	later = run(tfsm_op(CMD_DELETE, "b/y"));
	must_conflict(revert("a/x", moved, 0, UNDO_REFUSE), UNDO_CHANGED_LATER);
	ck_assert(!revert("", moved, 0, UNDO_SKIP) && !undo_changes(&summary));
	ck_assert(!revert("", later, 0, UNDO_REFUSE));
	set("b/z", "3");
	must_conflict(revert("", moved, 0, UNDO_REFUSE), UNDO_NOT_EMPTY);
	ck_assert(!revert("", moved, 0, UNDO_SKIP) && !undo_changes(&summary));
	ck_assert(!revert("b/x", moved, 0, UNDO_FORCE));
	ck_assert(tfsm_has(&f, "a/y", "2") && tfsm_has(&f, "b/z", "3"));
	ck_assert(mode_of("a") == 0700 && !mode_of("b/x"));
}
END_TEST

static uint64_t revert_since(const char *path, uint64_t since)
{
	struct cmd op = tfsm_op(CMD_REVERT, path);

	op.undo.first = since + 1;
	op.undo.last = UINT64_MAX;
	return undo(op);
}

START_TEST(an_editors_temporary_file_does_not_return)
{
	uint64_t since = set("d/k", "good");

	set("d/tmp", "bad");
	run(tfsm_op_rename("d/tmp", "d/k"));
	run(tfsm_op_rename("d/k", "d/k~"));
	set("d/k", "worse");
	run(tfsm_op(CMD_DELETE, "d/k~"));
	ck_assert(!revert_since("d/k", since) && undo_changes(&summary) == 1);
	ck_assert(tfsm_has(&f, "d/k", "good"));

	/* These precede the selection, are old, or are in another place. */
	since = set("d/earlier", "1");
	run(tfsm_op_rename("d/earlier", "d/k"));
	set("d/old", "2");
	f.now_ns += INT64_C(61000000000);
	run(tfsm_op_rename("d/old", "d/k"));
	set("e/tmp", "3");
	run(tfsm_op_rename("e/tmp", "d/k"));
	ck_assert(!revert_since("d/k", since));
	ck_assert(tfsm_has(&f, "d/earlier", "1") && tfsm_has(&f, "d/old", "2"));
	ck_assert(tfsm_has(&f, "e/tmp", "3") && tfsm_has(&f, "d/k", "good"));

	since = revision();
	run(tfsm_op_rename("d/k", "d/k~"));
	caller.uid = USER;
	run(tfsm_op(CMD_DELETE, "d/k~"));
	must_conflict(revert_since("d/k", since), UNDO_CHANGED_LATER);
}
END_TEST

START_TEST(missing_parents_return_with_their_modes)
{
	uint64_t deleted;

	with_mode(CMD_MKDIR, "a", 0700);
	set("a/b/x", "1");
	deleted = run(tfsm_op(CMD_DELETE, "a/b/x"));
	run(tfsm_op(CMD_RMDIR, "a"));
	set("a", "file");
	must_conflict(revert("", deleted, 0, UNDO_FORCE), UNDO_BLOCKED);
	run(tfsm_op(CMD_DELETE, "a"));
	ck_assert(!revert("", deleted, 0, UNDO_REFUSE));
	ck_assert(tfsm_has(&f, "a/b/x", "1") && mode_of("a") == 0700);
}
END_TEST

START_TEST(an_automatic_directory_is_no_conflict)
{
	uint64_t deleted;

	caller.flags = CMD_CALLER_OWNS_PARENTS;
	set("a/b", "1");
	deleted = run(tfsm_op(CMD_DELETE, "a/b"));
	caller.uid = USER;
	set("a/d", "2");
	caller.uid = 0;
	ck_assert_uint_eq(revert("", deleted, 0, UNDO_REFUSE), UNDO_OK);
	ck_assert(
	    undo_changes(&summary) == 1 && mode_of("a/b") && mode_of("a/d"));
}
END_TEST

START_TEST(an_automatic_directory_is_skipped_with_its_entry)
{
	uint64_t written, deleted;

	caller.flags = CMD_CALLER_OWNS_PARENTS;
	set("a/b/c", "1");
	written = set("a/b/c", "2");
	set("a/b/c", "3");
	deleted = run(tfsm_op(CMD_DELETE, "a/b/c"));
	ck_assert_uint_eq(revert("", written, deleted, UNDO_SKIP), UNDO_OK);
	ck_assert(!undo_changes(&summary) && !mode_of("a"));
	ck_assert_uint_eq(revert("", deleted, 0, UNDO_SKIP), UNDO_OK);
	ck_assert(undo_changes(&summary) == 3 && tfsm_has(&f, "a/b/c", "3"));
}
END_TEST

START_TEST(only_a_named_expiry_is_undone)
{
	struct cmd op = tfsm_op_value(CMD_SET, "k", "v");
	struct cmd expire = tfsm_op(CMD_EXPIRE, "");
	struct tally_attr a;
	uint64_t written, expired;

	op.ttl_ms = 1000;
	written = run(op);
	tfsm_sleep_ms(&f, 2000);
	expire.expire.max_entries = 1;
	expired = run(expire);
	ck_assert(!restore("", written) && summary.n[UNDO_F_EXPIRED] == 1);
	ck_assert_int_eq(tfsm_stat(&f, "k", &a), TALLY_ENOTFOUND);
	ck_assert(!revert("", expired, 0, UNDO_REFUSE));
	ck_assert(!tfsm_stat(&f, "k", &a) && !a.expires_at_ms);
}
END_TEST

START_TEST(a_user_reverts_only_what_the_modes_allow)
{
	const struct cmd_caller user = {.uid = USER,
	    .gid = USER,
	    .flags = CMD_CALLER_UNPRIVILEGED | CMD_CALLER_CHECK_MODES |
		     CMD_CALLER_OWNS_PARENTS};
	uint64_t hidden, foreign, deleted, own_deletion, locked_out, moved;

	with_mode(CMD_MKDIR, "d", 0777);
	hidden = set("d/secret", "1");
	with_mode(CMD_SETATTR, "d/secret", 0600);
	set("d/root", "1");
	foreign = set("d/root", "2");
	set("d/gone", "1");
	deleted = run(tfsm_op(CMD_DELETE, "d/gone"));
	set("d/back", "1");
	set("d/from", "1");
	caller = user;
	own_deletion = run(tfsm_op(CMD_DELETE, "d/back"));
	moved = run(tfsm_op_rename("d/from", "d/to"));
	set("d/own", "1");
	locked_out = with_mode(CMD_SETATTR, "d/own", 0200);
	ck_assert_uint_eq(revert("", hidden, 0, UNDO_FORCE), UNDO_HIDDEN);
	ck_assert_uint_eq(summary.path_len, 0);
	ck_assert_uint_eq(revert("d", hidden, 0, UNDO_FORCE), UNDO_NO_MATCH);
	must_conflict(revert("", foreign, 0, UNDO_FORCE), UNDO_DENIED);
	must_conflict(revert("", deleted, 0, UNDO_FORCE), UNDO_DENIED);
	ck_assert(!revert("", own_deletion, 0, UNDO_REFUSE));
	ck_assert_uint_eq(restore("d", moved), UNDO_INVALID);
	ck_assert(!revert("", moved, locked_out, UNDO_REFUSE));
	ck_assert(tfsm_has(&f, "d/from", "1") && mode_of("d/own") == 0644);
}
END_TEST

START_TEST(a_revert_observes_the_quota)
{
	struct cmd limits = tfsm_op(CMD_LIMITS, "");
	uint64_t deleted;

	set("a", "1");
	deleted = run(tfsm_op(CMD_DELETE, "a"));
	set("b", "1");
	limits.limits.max[QUOTA_ENTRIES] = 1;
	run(limits);
	ck_assert_uint_eq(revert("", deleted, 0, UNDO_REFUSE), UNDO_OVER_QUOTA);
	ck_assert(!revert("", deleted, deleted + 1, UNDO_REFUSE));
}
END_TEST

START_TEST(what_is_overwritten_must_fit_the_tenants_share)
{
	static char large[30001];
	struct cmd limits = tfsm_op(CMD_HISTORY_LIMITS, "");
	struct cmd other = tfsm_op_value(CMD_SET, "k", large);
	uint64_t point = set("small", "1");

	limits.history_limits.sets_bytes = true;
	limits.history_limits.max_bytes = 100000;
	run(limits);
	memset(large, 'x', sizeof(large) - 1);
	set("one", large);
	set("two", large);
	ck_assert(
	    !restore("", point) && !revert("", revision(), 0, UNDO_REFUSE));
	point = set("small", "2");
	set("three", large);
	set("four", large);
	other.value = tally_bytes_str(large);
	other.tenant = tfsm_tenant(&f, "other");
	for (int i = 0; i < 3; i++) {
		memset(large, 'a' + i, sizeof(large) - 1);
		run(other);
	}
	ck_assert_uint_eq(restore("", point), UNDO_UNRECOVERABLE);
	ck_assert_uint_eq(restore("", 1), UNDO_OUT_OF_RANGE);
	ck_assert_uint_eq(revert("", 1, 0, UNDO_FORCE), UNDO_OUT_OF_RANGE);
	ck_assert(!restore("four", point));
	ck_assert(!revert("", revision(), 0, UNDO_REFUSE));
}
END_TEST

START_TEST(the_summary_has_a_fixed_encoding)
{
	static const uint8_t golden[2 + 8 * 15] = {15, 7, [9] = 2, [121] = 'k'};
	const struct tally_bytes bytes = tally_bytes(golden, sizeof(golden));

	ck_assert_int_eq(undo_summary_decode(bytes, &summary), 0);
	ck_assert(summary.n[UNDO_F_PROBLEM] == UNDO_HAS_CONFLICTS &&
		  summary.n[UNDO_F_ADDED] == 2 && summary.path_len == 1);
	tally_buf_reset(&f.txn);
	undo_summary_encode(&summary, &f.txn);
	ck_assert(tally_bytes_eq(tally_buf_bytes(&f.txn), bytes));
	ck_assert_int_eq(
	    undo_summary_decode(tally_bytes(golden, 120), &summary),
	    TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    reverting_newest_to_oldest_retraces_every_state,
	    a_restore_reaches_its_point_and_can_be_reverted,
	    any_selection_leaves_a_valid_tree,
	    restoring_some_names_separates_them,
	    undoing_a_removal_or_rename_retains_the_link,
	    undoing_renames_retains_a_link_that_was_brought_back,
	    a_locked_name_is_not_separated,
	    a_directory_that_replaces_a_link_gets_its_own_inode,
	    a_file_is_not_linked_to_a_copy_that_it_replaced,
	    a_restore_rejoins_an_unchanged_name_in_its_scope,
	    a_delta_is_restored_although_its_base_is_not_retained,
	    a_blob_is_moved_back_although_its_chunks_are_not_retained,
	    a_key_is_not_linked_to_a_blob_with_its_old_number,
	    a_write_between_selected_changes_is_a_conflict,
	    a_key_that_existed_only_within_a_transaction_is_not_selected,
	    a_rename_is_undone_whole_or_not_at_all,
	    an_editors_temporary_file_does_not_return,
	    missing_parents_return_with_their_modes,
	    an_automatic_directory_is_no_conflict,
	    an_automatic_directory_is_skipped_with_its_entry,
	    only_a_named_expiry_is_undone,
	    a_user_reverts_only_what_the_modes_allow,
	    a_revert_observes_the_quota,
	    what_is_overwritten_must_fit_the_tenants_share,
	    the_summary_has_a_fixed_encoding};

	return RUN_TESTS_WITHIN("fsm_undo", on_open, on_close, tests);
}
