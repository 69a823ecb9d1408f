// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/bak.h"
#include "lib/run.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "backup/catalog.h"

static const tally_nsec now = 1795260720123000000; /* 2026-11-21T11:32:00Z */

static void make(const char *dir, const char *id)
{
	struct bak_set none = {.n = 0};
	struct tally_errmsg msg;

	ck_assert_int_eq(bak_make(dir, &none, id, NULL, &msg), 0);
}

/* Create a failed backup. */
static void make_failed(const char *dir, const char *id)
{
	struct bak_set none = {.n = 0};
	struct backup_writer *w;
	struct tally_errmsg msg;

	ck_assert_int_eq(bak_fill(dir, &none, id, NULL, &w, &msg), 0);
	backup_writer_abort(w, "test failure");
}

static size_t count(const char *dir, enum backup_state state)
{
	struct backup_entry *list;
	struct tally_errmsg msg;
	size_t n, have = 0;

	ck_assert_int_eq(backup_catalog_list(dir, &list, &n, &msg), 0);
	for (size_t i = 0; i < n; i++)
		have += list[i].state == state;
	free(list);
	return have;
}

START_TEST(id_syntax_is_validated)
{
	const char *bad[] = {"", "latest", "20261121T113200Z-00001",
	    "20261121T113200Z-0000012", "20261121T113200Z_000001",
	    "20261321T113200Z-000001", "20261121T253200Z-000001",
	    "../../etc/passwd0000000", "2026112xT113200Z-000001"};

	ck_assert(backup_id_valid("20261121T113200Z-000001"));
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
		ck_assert_msg(!backup_id_valid(bad[i]), "%s", bad[i]);
}
END_TEST

START_TEST(ids_increase)
{
	char *dir = run_tmpdir();
	struct tally_errmsg msg;
	struct tally_path p;
	char a[BACKUP_ID_LEN + 1], b[BACKUP_ID_LEN + 1];

	ck_assert_int_eq(backup_catalog_new_id(dir, now, a, &msg), 0);
	ck_assert_str_eq(a, "20261121T113200Z-000001");
	ck_assert_int_eq(backup_catalog_new_id(dir, now, b, &msg), 0);
	ck_assert_str_eq(b, "20261121T113200Z-000002");
	/* the clock was set back a day */
	ck_assert_int_eq(
	    backup_catalog_new_id(dir, now - 86400000000000, b, &msg), 0);
	ck_assert_str_eq(b, "20261121T113200Z-000003");
	ck_assert_int_eq(
	    backup_catalog_new_id(dir, now + 1000000000, b, &msg), 0);
	ck_assert_str_eq(b, "20261121T113201Z-000004");
	/* A newer backup was copied in, and .last-id is missing or torn. */
	make(dir, "20261122T000000Z-000100");
	ck_assert_int_eq(tally_file_join(dir, ".last-id", &p, &msg), 0);
	bak_spill(p.s, "2026", 4);
	ck_assert_int_eq(backup_catalog_new_id(dir, now, b, &msg), 0);
	ck_assert_str_eq(b, "20261122T000000Z-000101");
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(ids_increase_after_wraparound)
{
	char *dir = run_tmpdir();
	char id[BACKUP_ID_LEN + 1];
	struct tally_errmsg msg;

	make(dir, "20261121T113200Z-999999");
	ck_assert_int_eq(backup_catalog_new_id(dir, now, id, &msg), 0);
	ck_assert_str_eq(id, "20261121T113201Z-000000");
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(ids_are_not_reused)
{
	char *dir = run_tmpdir();
	char id[BACKUP_ID_LEN + 1], next[BACKUP_ID_LEN + 1];
	struct tally_errmsg msg;
	struct backup_entry e;

	ck_assert_int_eq(backup_catalog_new_id(dir, now, id, &msg), 0);
	make(dir, id);
	ck_assert_int_eq(backup_catalog_find(dir, id, &e, &msg), 0);
	ck_assert_int_eq(backup_catalog_delete(dir, &e, &msg), 0);
	ck_assert_int_eq(backup_catalog_new_id(dir, now, next, &msg), 0);
	ck_assert_str_eq(next, "20261121T113200Z-000002");
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(list_is_oldest_first_and_latest_is_complete)
{
	const char *ids[] = {"20261121T113200Z-000003",
	    "20261120T113200Z-000001", "20261121T113200Z-000002"};
	char *dir = run_tmpdir();
	struct backup_entry *list, e;
	struct tally_errmsg msg;
	struct tally_path p;
	size_t n;

	ck_assert_int_eq(
	    backup_catalog_find(dir, "latest", &e, &msg), TALLY_ENOTFOUND);
	for (int i = 0; i < 3; i++)
		make(dir, ids[i]);
	make_failed(dir, "20261122T000000Z-000004");
	ck_assert_int_eq(tally_file_join(dir, "notes.txt", &p, &msg), 0);
	bak_spill(p.s, "x", 1);
	ck_assert_int_eq(backup_catalog_list(dir, &list, &n, &msg), 0);
	ck_assert_uint_eq(n, 4);
	ck_assert_str_eq(list[0].id, ids[1]);
	ck_assert_str_eq(list[1].id, ids[2]);
	ck_assert_str_eq(list[2].id, ids[0]);
	ck_assert_int_eq(list[3].state, BACKUP_FAILED);
	free(list);
	ck_assert_int_eq(backup_catalog_find(dir, "latest", &e, &msg), 0);
	ck_assert_str_eq(e.id, ids[0]);
	ck_assert_int_eq(
	    backup_catalog_find(dir, "../x", &e, &msg), TALLY_ENOTFOUND);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(a_running_backup_is_not_deleted)
{
	struct bak_set none = {.n = 0};
	char *dir = run_tmpdir();
	struct backup_writer *w;
	struct tally_errmsg msg;
	struct backup_entry e;

	ck_assert_int_eq(bak_fill(dir, &none, BAK_ID, NULL, &w, &msg), 0);
	ck_assert_int_eq(backup_catalog_find(dir, BAK_ID, &e, &msg), 0);
	ck_assert_int_eq(backup_catalog_delete(dir, &e, &msg), TALLY_EBUSY);
	backup_writer_abort(w, "test failure");
	ck_assert_int_eq(backup_catalog_find(dir, BAK_ID, &e, &msg), 0);
	ck_assert_int_eq(backup_catalog_delete(dir, &e, &msg), 0);
	ck_assert_uint_eq(count(dir, BACKUP_FAILED), 0);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(start_removes_what_a_crash_left)
{
	struct bak_set none = {.n = 0};
	char *dir = run_tmpdir();
	struct tally_path sub, trash, home;
	struct backup_writer *w;
	struct tally_errmsg msg;

	ck_assert_int_eq(tally_file_join(dir, "backups", &sub, &msg), 0);
	ck_assert_int_eq(backup_catalog_prepare(sub.s, &msg), 0);
	make(sub.s, "20261121T113200Z-000001");
	make(sub.s, "20261121T113200Z-000002");
	ck_assert_int_eq(
	    tally_file_join(sub.s, "20261121T113200Z-000002", &home, &msg), 0);
	ck_assert_int_eq(tally_file_join(sub.s,
			     ".trash-20261121T113200Z-000002", &trash, &msg),
	    0);
	ck_assert_int_eq(tally_file_rename(NULL, home.s, trash.s, &msg), 0);
	/* finished but not published: not a backup */
	ck_assert_int_eq(
	    bak_fill(sub.s, &none, "20261121T113200Z-000003", NULL, &w, &msg),
	    0);
	ck_assert_int_eq(backup_writer_finish(w, NULL, &msg), 0);
	ck_assert_uint_eq(count(sub.s, BACKUP_COMPLETE), 1);
	ck_assert_int_eq(backup_catalog_prepare(sub.s, &msg), 0);
	ck_assert_uint_eq(count(sub.s, BACKUP_COMPLETE), 1);
	ck_assert_uint_eq(count(sub.s, BACKUP_RUNNING), 0);
	ck_assert_int_ne(access(trash.s, F_OK), 0);
	backup_writer_abort(w, "directory removed");
	ck_assert_uint_eq(count(sub.s, BACKUP_FAILED), 0);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(members_get_distinct_ids_after_all_known_ones)
{
	struct backup_id_rules rules = {"20261122T000000Z-000100", 3, 1};
	char *dir = run_tmpdir();
	char id[BACKUP_ID_LEN + 1];

	ck_assert_int_eq(
	    backup_catalog_new_id_with(dir, now, &rules, id, NULL), 0);
	ck_assert_str_eq(id, "20261122T000000Z-000103");
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(failed_backups_are_pruned)
{
	char *dir = run_tmpdir();
	struct tally_errmsg msg;
	char id[BACKUP_ID_LEN + 1];

	for (int i = 0; i < BACKUP_FAILED_MAX + 5; i++) {
		ck_assert_int_eq(backup_catalog_new_id(dir, now, id, &msg), 0);
		make_failed(dir, id);
	}
	ck_assert_int_eq(backup_catalog_new_id(dir, now, id, &msg), 0);
	ck_assert_uint_eq(count(dir, BACKUP_FAILED), BACKUP_FAILED_MAX);
	run_rmtree(dir);
	free(dir);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {id_syntax_is_validated, ids_increase,
	    ids_increase_after_wraparound, ids_are_not_reused,
	    list_is_oldest_first_and_latest_is_complete,
	    a_running_backup_is_not_deleted, start_removes_what_a_crash_left,
	    members_get_distinct_ids_after_all_known_ones,
	    failed_backups_are_pruned};

	return RUN_TESTS("catalog", tests);
}
