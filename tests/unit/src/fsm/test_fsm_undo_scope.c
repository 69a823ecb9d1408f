// SPDX-License-Identifier: Apache-2.0
/* What a revert or restore may select and change: rights, gaps and tenants. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include "base/clock.h"
#include "fsm/undo/undo.h"

enum { USER = 1000, OTHER = 1001, GROUP = 100, FOREIGN_GROUP = 7 };

static const struct cmd_caller user = {
    .flags = CMD_CALLER_UNPRIVILEGED | CMD_CALLER_CHECK_MODES,
    .uid = USER,
    .gid = GROUP};
static const struct cmd_caller api_key = {
    .flags = CMD_CALLER_FOREIGN | CMD_CALLER_OWNS_PARENTS,
    .prefix = {(const uint8_t *)"app/", 4}};

static struct tfsm f;
static struct cmd_caller caller; /* of the reverts */
static struct cmd planned;
static struct undo_summary summary;
static const char *gaps; /* that the preview has shown */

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

/* These return the revision of their change. */

static uint64_t run(struct cmd op)
{
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	return f.r.revision;
}

static uint64_t set(const char *path, const char *value)
{
	return run(tfsm_op_value(CMD_SET, path, value));
}

static uint64_t make(enum cmd_type type, const char *path, uint32_t uid,
    uint32_t gid, uint32_t mode)
{
	struct cmd op = tfsm_op_value(type, path, "old");

	op.uid = uid;
	op.gid = gid;
	op.mode = mode;
	return run(op);
}

static uint64_t set_attr(const char *path, enum cmd_mask which, uint32_t value)
{
	struct cmd op = tfsm_op(CMD_SETATTR, path);

	op.setattr.mask = which;
	op.mode = op.uid = op.gid = value;
	op.ttl_ms = which == CMD_M_TTL ? value : 0;
	return run(op);
}

static void gap(enum history_action action, const char *path)
{
	struct cmd op = tfsm_op(CMD_HISTORY_GAP, path);

	op.history_gap.action = action;
	(void)run(op);
}

static int preview(struct store_txn *t, struct tally_buf *out)
{
	struct undo_plan plan;
	const int err = undo_plan_make(
	    t, &planned, f.now_ns / NS_PER_MS, UINT64_MAX, &plan);
	struct tally_reader in = tally_reader(plan.gaps.p, plan.gaps.len);
	struct history_gap g;

	while (rd_le32(&in) && history_gap_take(&in, &g))
		tally_buf_printf(out, "%.*s;", (int)g.path.len, g.path.p);
	undo_plan_fini(&plan);
	return err;
}

/* These return the problem. */

static uint64_t undo(struct cmd op)
{
	op.caller = caller;
	planned = op;
	gaps = trial_query(&f, preview);
	(void)tfsm_run(&f, &op);
	ck_assert_int_eq(
	    undo_summary_decode(tally_buf_bytes(&f.r.data), &summary), 0);
	return summary.n[UNDO_F_PROBLEM];
}

static struct cmd revert_op(const char *path, uint64_t first, uint64_t last)
{
	static uint8_t range[UNDO_RANGE_LEN];
	struct cmd op = tfsm_op(CMD_REVERT, path);

	put_le64(range, first);
	put_le64(range + 8, last);
	op.undo.ranges = tally_bytes(range, sizeof(range));
	op.undo.last = UINT64_MAX;
	return op;
}

static uint64_t revert(uint64_t revision)
{
	return undo(revert_op("", revision, revision));
}

static uint64_t revert_since(const char *path, uint64_t first)
{
	struct cmd op = tfsm_op(CMD_REVERT, path);

	op.undo.first = first;
	op.undo.last = UINT64_MAX;
	return undo(op);
}

static struct cmd restore_op(const char *path, uint64_t revision)
{
	struct cmd op = tfsm_op(CMD_RESTORE, path);

	op.undo.revision = revision;
	return op;
}

static bool has_conflict(uint64_t problem, enum undo_conflict conflict)
{
	return problem == UNDO_HAS_CONFLICTS &&
	       summary.n[UNDO_F_CONFLICT] == conflict;
}

static bool is_denied(uint64_t revision)
{
	return has_conflict(revert(revision), UNDO_DENIED);
}

/* --- arguments */

START_TEST(an_invalid_selection_is_refused)
{
	struct cmd cut = revert_op("", 1, 1), policy = cut;

	(void)set("f", "1");
	cut.undo.ranges.len--;
	policy.undo.policy = UNDO_SKIP + 1;
	ck_assert_uint_eq(undo(cut), UNDO_INVALID);
	ck_assert_uint_eq(undo(policy), UNDO_INVALID);
	ck_assert_uint_eq(undo(revert_op("a/../b", 1, 1)), UNDO_INVALID);
	ck_assert_uint_eq(undo(revert_op("", 0, 1)), UNDO_INVALID);
	ck_assert_uint_eq(undo(revert_op("", 2, 1)), UNDO_INVALID);
	ck_assert_uint_eq(undo(revert_op("", 1, 2)), UNDO_OUT_OF_RANGE);
	caller = api_key;
	ck_assert_uint_eq(undo(restore_op("app/f", 0)), UNDO_INVALID);
	ck_assert(tfsm_has(&f, "f", "1"));
}
END_TEST

START_TEST(a_revert_can_select_one_author)
{
	struct cmd write = tfsm_op_value(CMD_SET, "a", "1");
	struct cmd op = revert_op("", 1, 2);

	write.caller.node = tally_bytes_str("n1");
	write.caller.name = tally_bytes_str("alice");
	(void)run(write);
	write.key = tally_bytes_str("b");
	write.caller.name = tally_bytes_str("bob");
	(void)run(write);
	op.undo.author = tally_bytes_str("bob");
	ck_assert_uint_eq(undo(op), UNDO_OK);
	ck_assert(tfsm_has(&f, "a", "1") && !tfsm_has(&f, "b", "1"));
}
END_TEST

/* --- rights */

START_TEST(a_user_moves_a_directory_back_with_files_of_others)
{
	(void)make(CMD_MKDIR, "home", USER, GROUP, 0755);
	(void)make(CMD_MKDIR, "home/d", OTHER, GROUP, 0755);
	(void)make(CMD_MKDIR, "home/d/sub", OTHER, GROUP, 0755);
	(void)make(CMD_SET, "home/d/sub/f", OTHER, GROUP, 0644);
	caller = user;
	ck_assert_uint_eq(
	    revert(run(tfsm_op_rename("home/d", "home/e"))), UNDO_OK);
	ck_assert(tfsm_has(&f, "home/d/sub/f", "old"));
}
END_TEST

START_TEST(a_directory_returns_to_another_parent_only_if_it_is_writable)
{
	(void)make(CMD_MKDIR, "a", USER, GROUP, 0755);
	(void)make(CMD_MKDIR, "b", USER, GROUP, 0755);
	(void)make(CMD_MKDIR, "a/closed", OTHER, GROUP, 0755);
	(void)make(CMD_MKDIR, "a/open", OTHER, GROUP, 0775);
	(void)make(CMD_MKDIR, "a/own", USER, GROUP, 0555);
	(void)make(CMD_SET, "a/file", OTHER, GROUP, 0644);
	caller = user;
	ck_assert(is_denied(run(tfsm_op_rename("a/closed", "b/1"))));
	ck_assert_uint_eq(revert(run(tfsm_op_rename("a/open", "b/2"))), 0);
	ck_assert_uint_eq(revert(run(tfsm_op_rename("a/own", "b/3"))), 0);
	ck_assert_uint_eq(revert(run(tfsm_op_rename("a/file", "b/4"))), 0);
}
END_TEST

static uint64_t make_and_delete(const char *path, uint32_t uid, uint32_t gid)
{
	(void)make(CMD_SET, path, uid, gid, 0644);
	return run(tfsm_op(CMD_DELETE, path));
}

START_TEST(a_file_returns_only_with_an_owner_that_the_user_could_give_it)
{
	(void)make(CMD_MKDIR, "d", USER, GROUP, 0755);
	(void)make(CMD_MKDIR, "setgid", USER, FOREIGN_GROUP, 02755);
	caller = user;
	ck_assert(is_denied(make_and_delete("d/a", OTHER, GROUP)));
	ck_assert(is_denied(make_and_delete("d/b", USER, FOREIGN_GROUP)));
	ck_assert_uint_eq(revert(make_and_delete("d/c", USER, GROUP)), 0);
	ck_assert_uint_eq(
	    revert(make_and_delete("setgid/x/c", USER, FOREIGN_GROUP)), 0);
	ck_assert(tfsm_has(&f, "setgid/x/c", "old"));
}
END_TEST

START_TEST(attributes_return_only_if_the_user_could_set_them)
{
	(void)make(CMD_SET, "foreign", OTHER, GROUP, 0666);
	(void)make(CMD_SET, "given", OTHER, GROUP, 0666);
	(void)make(CMD_SET, "own", USER, FOREIGN_GROUP, 0644);
	caller = user;
	ck_assert(is_denied(set_attr("foreign", CMD_M_MODE, 0667)));
	ck_assert(is_denied(set_attr("foreign", CMD_M_GID, FOREIGN_GROUP)));
	ck_assert(is_denied(set_attr("given", CMD_M_UID, USER)));
	ck_assert(is_denied(set_attr("own", CMD_M_GID, GROUP)));
	ck_assert_uint_eq(revert(set_attr("own", CMD_M_GID, 8)), UNDO_OK);
	ck_assert_uint_eq(revert(set_attr("own", CMD_M_MODE, 0444)), UNDO_OK);
	ck_assert_uint_eq(revert(set("own", "new")), UNDO_OK);
	ck_assert(tfsm_has(&f, "own", "old"));
}
END_TEST

START_TEST(an_expiry_time_returns_only_with_the_right_to_remove)
{
	(void)make(CMD_SET, "f", USER, GROUP, 0644);
	caller = user;
	ck_assert_uint_eq(revert(set_attr("f", CMD_M_TTL, 60000)), UNDO_OK);
	(void)set_attr("f", CMD_M_TTL, 60000);
	ck_assert(is_denied(set_attr("f", CMD_M_TTL, 0)));
}
END_TEST

START_TEST(an_api_key_reverts_only_within_its_prefix)
{
	struct cmd create = tfsm_op_value(CMD_SET, "app/f", "1");

	create.caller = caller = api_key;
	ck_assert_uint_eq(revert(set("apple", "1")), UNDO_HIDDEN);
	ck_assert_uint_eq(revert(set("ap", "1")), UNDO_HIDDEN);
	ck_assert_uint_eq(revert(run(create)), UNDO_OK);
	ck_assert_uint_eq(tfsm_state(&f).entries, 2);
	ck_assert_uint_eq(
	    revert(run(tfsm_op_rename("ap", "app/g"))), UNDO_HIDDEN);
	ck_assert_uint_eq(revert_since("app/g", f.r.revision), UNDO_HIDDEN);
	(void)set_attr("app", CMD_M_MODE, 0750);
	ck_assert_uint_eq(
	    revert(set_attr("app", CMD_M_MODE, 0700)), UNDO_HIDDEN);
}
END_TEST

START_TEST(a_key_does_not_see_what_was_cleared_before_its_creation)
{
	struct cmd clear = tfsm_op(CMD_CLEAR, ""), op;
	uint64_t cleared;

	(void)set("f", "previous owner");
	clear.clear.max_entries = 10;
	cleared = run(clear);
	op = revert_op("", cleared, cleared);
	op.undo.key_revision = set("other", "1"); /* the key's revision */
	ck_assert_uint_eq(undo(op), UNDO_HIDDEN);
	op.undo.key_revision = 0;
	ck_assert_uint_eq(undo(op), UNDO_OK);
	ck_assert(tfsm_has(&f, "f", "previous owner"));
}
END_TEST

/* --- gaps */

START_TEST(a_purged_path_cannot_be_restored)
{
	(void)set("d/secret", "1");
	(void)set("d/public", "1");
	(void)set("d/secret", "2");
	(void)set("d/public", "2");
	gap(HISTORY_PURGE, "d/secret");
	gap(HISTORY_PURGE, "elsewhere");
	ck_assert_uint_eq(undo(restore_op("d/secret", 2)), UNDO_IN_GAP);
	ck_assert_uint_eq(revert_since("d/secret", 2), UNDO_IN_GAP);
	ck_assert_uint_eq(undo(restore_op("d", 2)), UNDO_OK);
	ck_assert_str_eq(gaps, "d/secret;");
	ck_assert(
	    tfsm_has(&f, "d/secret", "2") && tfsm_has(&f, "d/public", "1"));
	ck_assert_uint_eq(revert(set("d/secret", "3")), UNDO_OK);
	ck_assert_str_eq(gaps, "");
}
END_TEST

START_TEST(a_gap_is_named_only_to_a_caller_who_can_find_it)
{
	(void)make(CMD_MKDIR, "closed", OTHER, GROUP, 0700);
	(void)make(CMD_MKDIR, "app", OTHER, GROUP, 0755);
	gap(HISTORY_EXCLUDE, "closed/a");
	gap(HISTORY_EXCLUDE, "app/b");
	gap(HISTORY_EXCLUDE, "missing/c");
	caller = user;
	(void)revert_since("", 1);
	ck_assert_str_eq(gaps, "closed/(hidden);app/(hidden);(hidden);");
	(void)revert_since("app/b", 1);
	ck_assert_str_eq(gaps, "app/b;");
	(void)revert_since("app/other", 1);
	ck_assert_str_eq(gaps, "");
	caller = (struct cmd_caller){0};
	(void)set("app/b", "1");
	(void)set("closed/a", "1");
	caller = user;
	(void)revert_since("", 1);
	ck_assert_str_eq(gaps, "closed/(hidden);app/b;(hidden);");
	caller = api_key;
	gap(HISTORY_EXCLUDE, "app");
	(void)revert_since("", 1);
	ck_assert_str_eq(gaps, "app/b;app;");
}
END_TEST

START_TEST(a_rename_into_a_gap_is_not_undone)
{
	(void)set("f", "1");
	gap(HISTORY_EXCLUDE, "tmp");
	ck_assert(has_conflict(
	    revert(run(tfsm_op_rename("f", "tmp/f"))), UNDO_UNRETAINED));
	ck_assert(tfsm_has(&f, "tmp/f", "1"));
}
END_TEST

/* --- tenants */

static struct cmd of_tenant(const char *tenant, struct cmd op)
{
	op.tenant = *tenant ? tfsm_tenant(&f, tenant) : tally_bytes_str("");
	return op;
}

static uint64_t set_blob(const char *tenant, uint8_t chunk)
{
	const uint8_t hashes[2 * BLOB_HASH_LEN] = {
	    chunk, [BLOB_HASH_LEN] = chunk};
	struct cmd op = of_tenant(tenant, tfsm_op(CMD_SET, "blob"));
	struct tally_buf list;
	uint64_t revision;

	tally_buf_init(&list, 1024);
	blob_list_encode(&(struct blob_list){2 * BLOB_CHUNK, 2, hashes}, &list);
	op.space = TALLY_SPACE_BLOBS;
	op.value = tally_buf_bytes(&list);
	revision = run(op);
	tally_buf_fini(&list);
	return revision;
}

START_TEST(a_restore_without_a_tenant_covers_all)
{
	uint64_t point;

	ck_assert_uint_eq(undo(of_tenant("", restore_op("", 0))), UNDO_OK);
	ck_assert_uint_eq(
	    undo(of_tenant("", restore_op("", 1))), UNDO_OUT_OF_RANGE);
	(void)set("f", "1");
	(void)set_blob("default", 1);
	point = set_blob("shop", 1);
	(void)set("f", "2");
	(void)set_blob("default", 2);
	(void)set_blob("shop", 2);
	ck_assert_uint_eq(undo(of_tenant("", restore_op("", point))), UNDO_OK);
	ck_assert_uint_eq(summary.n[UNDO_F_CHANGED], 3);
	ck_assert_uint_eq(summary.n[UNDO_F_OTHER_TENANTS], 1);
	ck_assert(tfsm_has(&f, "f", "1"));
}
END_TEST

START_TEST(a_restore_finds_a_change_after_very_many_others)
{
	static struct cmd ops[CMD_ENTRY_OPS_MAX];
	uint64_t point;

	(void)set("d/early", "1");
	(void)set("d/late", "1");
	point = set("d/busy", "1");
	for (size_t i = 0; i < CMD_ENTRY_OPS_MAX; i++)
		ops[i] = tfsm_op_value(CMD_SET, "d/busy", "2");
	for (int i = 0; i < 65536 / CMD_ENTRY_OPS_MAX; i++)
		RUN_MUST(!tfsm_apply(&f, tfsm_pack(&f, ops, CMD_ENTRY_OPS_MAX),
		    CMD_ENTRY_OPS_MAX, NULL));
	(void)set("d/late", "2");
	(void)set("d2", "2");
	(void)run(restore_op("d", point));
	ck_assert(tfsm_has(&f, "d/busy", "1") && tfsm_has(&f, "d/late", "1"));
	ck_assert(tfsm_has(&f, "d/early", "1") && tfsm_has(&f, "d2", "2"));
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {an_invalid_selection_is_refused,
	    a_revert_can_select_one_author,
	    a_user_moves_a_directory_back_with_files_of_others,
	    a_directory_returns_to_another_parent_only_if_it_is_writable,
	    a_file_returns_only_with_an_owner_that_the_user_could_give_it,
	    attributes_return_only_if_the_user_could_set_them,
	    an_expiry_time_returns_only_with_the_right_to_remove,
	    an_api_key_reverts_only_within_its_prefix,
	    a_key_does_not_see_what_was_cleared_before_its_creation,
	    a_purged_path_cannot_be_restored,
	    a_gap_is_named_only_to_a_caller_who_can_find_it,
	    a_rename_into_a_gap_is_not_undone,
	    a_restore_without_a_tenant_covers_all,
	    a_restore_finds_a_change_after_very_many_others};

	return RUN_TESTS_WITHIN("fsm_undo_scope", on_open, on_close, tests);
}
