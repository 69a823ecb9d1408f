// SPDX-License-Identifier: Apache-2.0
/* The grouping of revisions into edits, with an exact clock. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "fsm/history/history_edit.h"
#include "wire/record/stage.h"

static struct tfsm f;
static struct store_txn *t;
static uint32_t user;

static void on_open(void)
{
	tfsm_open(&f);
	user = 0;
}

static void on_close(void)
{
	store_abort(t);
	t = NULL;
	tfsm_close(&f);
}

static void run(struct cmd op)
{
	op.caller.uid = user;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
}

static void set(const char *path, const char *value)
{
	run(tfsm_op_value(CMD_SET, path, value));
}

static void write_at(const char *path)
{
	struct cmd op = tfsm_op_value(CMD_WRITE_AT, path, "more");

	op.write_at.offset = 1;
	run(op);
}

static struct edit_scope scope_of(const char *path)
{
	struct query_scope s;

	store_abort(t);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(query_scope(
		     t, TALLY_SPACE_KEYS, tally_bytes_str("default"), &s) == 0);
	return (struct edit_scope){
	    .tenant = s.tenant, .path = tally_bytes_str(path)};
}

/* Return the edits at a path as "1-3 4 ". Also check that each is found by its
 * range, and that the latest is found from the end. */
static const char *edits(const char *path)
{
	static char text[4096];
	const struct edit_scope scope = scope_of(path);
	struct history_edit latest = {0};
	struct edit_reader r, found;
	size_t len = 0;
	int err;

	edit_reader_init(&r, t, &scope, 0, UINT64_MAX);
	while (!(err = edit_reader_next(&r))) {
		if (!r.edit.first)
			continue;
		RUN_MUST(len < sizeof(text) - sizeof(struct edit_name));
		len += (size_t)snprintf(text + len, sizeof(text) - len, "%s ",
		    edit_name(&r.edit).text);
		ck_assert(!edit_find_range(t,
		    &(struct edit_scope){.tenant = scope.tenant}, r.edit.first,
		    r.edit.last, &found));
		edit_reader_fini(&found);
		latest = r.edit.last > latest.last ? r.edit : latest;
	}
	edit_reader_fini(&r);
	ck_assert_int_eq(err, TALLY_ENOTFOUND);
	ck_assert(!edit_find_latest(t, &scope, &found));
	run_assert_text(edit_name(&found.edit).text, edit_name(&latest).text);
	edit_reader_fini(&found);
	return text;
}

START_TEST(an_edit_ends_with_a_pause_or_a_second_version)
{
	set("a", "1");
	set("b", "1");
	set("a", "2");
	set("b", "2");
	run(tfsm_op(CMD_DELETE, "a"));
	tfsm_sleep_ms(&f, 1000);
	set("c", "1");
	ck_assert_str_eq(edits(""), "1-2 3-4 5 6 ");
	ck_assert_str_eq(edits("a"), "1 3 5 ");
}
END_TEST

/* The shell's `echo 2 >d/b; rm -r d`, with each file in the place of d/b. */
START_TEST(a_run_of_deletes_is_not_cut_at_a_fresh_file)
{
	static const char *const files[] = {"d/a", "d/b", "d/c"};
	char expected[256] = "";

	for (int fresh = 0, n = 1; fresh < 3; fresh++, n += 7) {
		for (int i = 0; i < 3; i++)
			set(files[i], "1");
		tfsm_sleep_ms(&f, 1000);
		set(files[fresh], "2");
		for (int i = 0; i < 3; i++)
			run(tfsm_op(CMD_DELETE, files[i]));
		tfsm_sleep_ms(&f, 1000);
		(void)snprintf(strchr(expected, '\0'), 64, "%d-%d %d %d-%d ", n,
		    n + 2, n + 3, n + 4, n + 6);
		ck_assert_str_eq(edits("d"), expected);
	}
}
END_TEST

START_TEST(a_run_of_deletes_is_not_cut_by_another_writer)
{
	set("a", "1");
	set("b", "1");
	set("c", "1");
	tfsm_sleep_ms(&f, 1000);
	run(tfsm_op(CMD_DELETE, "a"));
	run(tfsm_op(CMD_DELETE, "b"));
	for (int i = 0; i < 2; i++) {
		user = 1;
		set("c", "2");
		user = 0;
		run(tfsm_op(CMD_DELETE, "c"));
	}
	ck_assert_str_eq(edits(""), "1-3 4-7 6-8 9 ");
}
END_TEST

START_TEST(deletes_of_older_files_stay_with_their_edit)
{
	set("a", "1");
	set("b", "1");
	tfsm_sleep_ms(&f, 1000);
	set("c", "1");
	run(tfsm_op(CMD_DELETE, "a"));
	set("d", "1");
	run(tfsm_op(CMD_DELETE, "b"));
	set("c", "2");
	ck_assert_str_eq(edits(""), "1-2 3-6 7 ");
}
END_TEST

START_TEST(a_save_survives_other_work_of_its_author)
{
	set("conf", "good");
	set("beat", "1");
	run(tfsm_op_rename("conf", "conf~"));
	set("beat", "2");
	set("conf", "");
	set("beat", "3");
	tfsm_sleep_ms(&f, 3000);
	write_at("conf");
	run(tfsm_op(CMD_DELETE, "conf~"));
	ck_assert_str_eq(edits("conf"), "1 3-8 ");
	ck_assert_str_eq(edits(""), "1-2 3-8 6 ");
}
END_TEST

START_TEST(an_empty_file_waits_for_a_slow_program)
{
	set("report", "old");
	set("report", "");
	tfsm_sleep_ms(&f, 600000);
	write_at("report");
	ck_assert_str_eq(edits(""), "1 2-3 ");
}
END_TEST

START_TEST(another_author_neither_splits_nor_joins)
{
	for (int i = 0; i < 6; i++) {
		user = (uint32_t)i % 2;
		set((char[]){(char)('a' + i), 0}, "v");
	}
	ck_assert_str_eq(edits(""), "1-5 2-6 ");
}
END_TEST

START_TEST(a_writer_without_pauses_is_cut)
{
	char path[16];

	for (int i = 0; i < 1000; i++) {
		(void)snprintf(path, sizeof(path), "log/%d", i);
		set(path, "v");
		tfsm_sleep_ms(&f, 899);
	}
	ck_assert_str_eq(
	    edits("log"), "1-199 200-399 400-599 600-799 800-999 1000 ");
}
END_TEST

START_TEST(the_lines_of_a_log_are_separate)
{
	for (int i = 0; i < 4; i++) {
		run(tfsm_op_value(CMD_APPEND, "log", "line"));
		tfsm_sleep_ms(&f, i ? 600 : 0);
	}
	ck_assert_str_eq(edits(""), "1-2 3 4 ");
}
END_TEST

enum { KEYS = 2100, PER_TXN = 100 };

/* Delete the keys from first up to end, as `tally delete -r` does. */
static void delete_batch(int first, int end, uint64_t first_batch)
{
	struct cmd op = tfsm_op(CMD_TREE_COMMIT, "big");
	struct tally_buf items;
	char path[16];

	tally_buf_init(&items, SIZE_MAX);
	for (int i = first; i < end; i++) {
		(void)snprintf(path, sizeof(path), "big/%04d", i);
		stage_item_put(
		    &items, tally_bytes_str(path), tally_bytes(NULL, 0));
	}
	op.undo.tree.items = tally_buf_bytes(&items);
	op.undo.tree.only_removes = true;
	op.undo.batch.first = first_batch;
	run(op);
	tally_buf_fini(&items);
}

/* Create the keys from first up to end, in one revision for each PER_TXN. */
static void create_keys(int first, int end)
{
	char paths[PER_TXN][16];
	struct cmd ops[PER_TXN];

	for (int i = first; i < end; i++) {
		char *path = paths[i % PER_TXN];

		(void)snprintf(path, sizeof(*paths), "big/%04d", i);
		ops[i % PER_TXN] = tfsm_op(CMD_SET, path);
		if (i % PER_TXN == PER_TXN - 1)
			run(tfsm_op_txn(&f, (struct tfsm_branch){0},
			    (struct tfsm_branch){ops, PER_TXN},
			    (struct tfsm_branch){0}));
	}
}

START_TEST(the_batches_of_a_large_delete_are_one_edit)
{
	create_keys(0, KEYS);
	delete_batch(1100, KEYS, 0);
	set("beat", "1");
	set("beat", "2");
	tfsm_sleep_ms(&f, 8000);
	delete_batch(1099, 1100, 22);
	delete_batch(50, 1099, 22);
	delete_batch(0, 50, 0);
	ck_assert_str_eq(edits(""), "1-21 22-26 23 24 27 ");
}
END_TEST

START_TEST(no_other_client_can_add_a_batch_to_a_delete)
{
	struct edit_scope scope;
	struct edit_reader found;
	size_t count;

	create_keys(0, 100);
	delete_batch(60, 100, 0);
	user = 1;
	delete_batch(30, 60, 2);
	user = 0;
	delete_batch(0, 30, 2);
	ck_assert_str_eq(edits(""), "1 2-4 3 ");
	scope = scope_of("");
	ck_assert_int_eq(edit_find_batches(t, scope.tenant, 2, 4, &found), 0);
	ck_assert_uint_eq(edit_revisions(&found.edit, &count)[1], 4);
	ck_assert_uint_eq(count, 2);
	edit_reader_fini(&found);
}
END_TEST

START_TEST(a_revision_leads_to_its_save)
{
	struct edit_scope scope;
	struct edit_reader found;

	set("k", "good");
	set("sed123", "");
	write_at("sed123");
	run(tfsm_op_rename("sed123", "k"));
	scope = scope_of("");
	for (uint64_t revision = 2; revision <= 4; revision++) {
		ck_assert(!edit_find_save(t, scope.tenant, revision, &found));
		run_assert_text(edit_name(&found.edit).text, "2-4");
		edit_reader_fini(&found);
	}
	ck_assert_int_eq(
	    edit_find_save(t, scope.tenant, 1, &found), TALLY_ENOTFOUND);
	edit_reader_fini(&found);
}
END_TEST

START_TEST(a_save_that_trimming_has_cut_is_refused)
{
	struct cmd limits = tfsm_op(CMD_HISTORY_LIMITS, "");
	struct edit_scope scope;
	struct edit_reader found;

	set("k", "");
	tfsm_sleep_ms(&f, 3000);
	write_at("k");
	limits.history_limits.sets_age = true;
	limits.history_limits.max_age_s = 2;
	run(limits);
	scope = scope_of("k");
	ck_assert_int_eq(edit_find_latest(t, &scope, &found), TALLY_ERANGE);
	edit_reader_fini(&found);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    an_edit_ends_with_a_pause_or_a_second_version,
	    a_run_of_deletes_is_not_cut_at_a_fresh_file,
	    a_run_of_deletes_is_not_cut_by_another_writer,
	    deletes_of_older_files_stay_with_their_edit,
	    a_save_survives_other_work_of_its_author,
	    an_empty_file_waits_for_a_slow_program,
	    another_author_neither_splits_nor_joins,
	    a_writer_without_pauses_is_cut, the_lines_of_a_log_are_separate,
	    the_batches_of_a_large_delete_are_one_edit,
	    no_other_client_can_add_a_batch_to_a_delete,
	    a_revision_leads_to_its_save,
	    a_save_that_trimming_has_cut_is_refused};

	return RUN_TESTS_WITHIN("history_edit", on_open, on_close, tests);
}
