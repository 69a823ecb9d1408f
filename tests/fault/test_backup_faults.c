// SPDX-License-Identifier: Apache-2.0
/* Fails each write, fsync, rename and allocation of a backup or restore in
 * turn. A partial result must never appear complete. */
#include <config.h>

#include "lib/bak.h"
#include "lib/bakstore.h"
#include "lib/run.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/catalog.h"
#include "repo/restore.h"
#include "backup/create.h"
#include "base/mem.h"

enum { ROUNDS_MAX = 200 };

/* Assert that no backup is complete and that each remnant records a failure. */
static void expect_none(const char *dir)
{
	struct backup_entry *list;
	struct backup_status st;
	struct tally_errmsg msg;
	size_t n;

	ck_assert_int_eq(backup_catalog_list(dir, &list, &n, &msg), 0);
	ck_assert_uint_le(n, 1);
	for (size_t i = 0; i < n; i++) {
		ck_assert_int_eq(list[i].state, BACKUP_FAILED);
		ck_assert_int_eq(
		    backup_catalog_status(dir, &list[i], &st, &msg), 0);
		ck_assert(*st.error);
		ck_assert_int_eq(backup_catalog_delete(dir, &list[i], &msg), 0);
	}
	free(list);
}

static void expect_one(const char *dir)
{
	struct backup_entry e;
	struct tally_errmsg msg;

	ck_assert_int_eq(backup_catalog_find(dir, "latest", &e, &msg), 0);
	ck_assert_int_eq(backup_catalog_delete(dir, &e, &msg), 0);
}

/* The contents must be durable before the rename, and the rename after it. */
#define TMP "/.tmp-" BAK_ID
static const char *const synced[] = {
    (TMP "/data"), (TMP "/manifest.json"), (TMP "/status"), TMP, ""};
enum { SYNCED = sizeof(synced) / sizeof(*synced) };

static unsigned synced_in(const char *dir, const char *text)
{
	char want[PATH_MAX];

	for (unsigned i = 0; i < SYNCED; i++) {
		(void)snprintf(
		    want, sizeof(want), "fsync %s%s:", dir, synced[i]);
		if (strstr(text, want))
			return 1u << i;
	}
	return 0;
}

/* Returns the number of failed rounds before the first success. */
static unsigned take_with(struct store *s, const char *dir, int sys, int want)
{
	unsigned seen = 0;
	struct backup_take how = {.dir = dir, .id = BAK_ID, .label = "x"};
	struct backup_manifest m;
	struct tally_errmsg msg;
	unsigned n = 1;
	int rc;

	for (;; n++) {
		ck_assert_uint_lt(n, ROUNDS_MAX);
		msg.text[0] = '\0';
		(void)tally_file_fail_nth(n, sys);
		rc = backup_take(s, &how, &m, &msg);
		(void)tally_file_fail_nth(0, 0);
		if (rc == 0)
			break;
		ck_assert_int_eq(rc, want);
		ck_assert_ptr_nonnull(strstr(msg.text, dir));
		ck_assert_ptr_nonnull(strstr(msg.text, strerror(sys)));
		seen |= synced_in(dir, msg.text);
		expect_none(dir);
	}
	ck_assert_uint_eq(seen, (1u << SYNCED) - 1);
	backup_manifest_fini(&m);
	expect_one(dir);
	return n - 1;
}

START_TEST(a_backup_survives_each_failing_call)
{
	struct tally_path store_dir, backups;
	char *dir = run_tmpdir();
	struct tally_errmsg msg;
	struct store *s;

	ck_assert_int_eq(tally_file_join(dir, "store", &store_dir, &msg), 0);
	ck_assert_int_eq(tally_file_join(dir, "backups", &backups, &msg), 0);
	ck_assert_int_eq(backup_catalog_prepare(backups.s, &msg), 0);
	s = bakstore_new(store_dir.s);
	bakstore_set(s, 0, 50, "value");
	ck_assert_uint_gt(take_with(s, backups.s, ENOSPC, TALLY_EFULL), 15);
	ck_assert_uint_gt(take_with(s, backups.s, EIO, TALLY_EIO), 15);
	store_close(s);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(a_backup_survives_each_failing_allocation)
{
	struct bak_set set;
	char *dir = run_tmpdir();
	struct tally_errmsg msg;
	unsigned n = 1;
	int rc;

	bak_set_init(&set, 3, 1, 50, 100);
	for (;; n++) {
		ck_assert_uint_lt(n, ROUNDS_MAX);
		(void)tally_mem_fail_nth(n);
		rc = bak_make(dir, &set, BAK_ID, NULL, &msg);
		(void)tally_mem_fail_nth(0);
		if (rc == 0)
			break;
		ck_assert_int_eq(rc, TALLY_ENOMEM);
		expect_none(dir);
	}
	ck_assert_uint_gt(n, 5);
	expect_one(dir);
	bak_set_fini(&set);
	run_rmtree(dir);
	free(dir);
}
END_TEST

/* Make the kernel fail a write in the middle of the data. */
START_TEST(file_size_limit_aborts_backup)
{
	struct rlimit old, small;
	struct bak_set set;
	char *dir = run_tmpdir();
	struct tally_errmsg msg;

	ck_assert_int_eq(getrlimit(RLIMIT_FSIZE, &old), 0);
	small = old;
	small.rlim_cur = 100000;
	(void)signal(SIGXFSZ, SIG_IGN);
	bak_set_init(&set, 3, 1, 1000, 1000);
	ck_assert_int_eq(setrlimit(RLIMIT_FSIZE, &small), 0);
	ck_assert_int_eq(bak_make(dir, &set, BAK_ID, NULL, &msg), TALLY_EIO);
	ck_assert_int_eq(setrlimit(RLIMIT_FSIZE, &old), 0);
	ck_assert_ptr_nonnull(strstr(msg.text, "cannot write"));
	ck_assert_ptr_nonnull(strstr(msg.text, "/data: File too large"));
	expect_none(dir);
	/* Without space for a status file, no directory is left. */
	small.rlim_cur = 0;
	ck_assert_int_eq(setrlimit(RLIMIT_FSIZE, &small), 0);
	ck_assert_int_eq(bak_make(dir, &set, BAK_ID, NULL, &msg), TALLY_EIO);
	ck_assert_int_eq(setrlimit(RLIMIT_FSIZE, &old), 0);
	ck_assert_int_eq(rmdir(dir), 0);
	ck_assert_int_eq(mkdir(dir, 0700), 0);
	ck_assert_int_eq(bak_make(dir, &set, BAK_ID, NULL, &msg), 0);
	bak_set_fini(&set);
	run_rmtree(dir);
	free(dir);
}
END_TEST

/* Assert that the data directory is still missing or empty. */
static void expect_no_state(const char *path)
{
	ck_assert(rmdir(path) == 0 || errno == ENOENT);
}

START_TEST(a_restore_survives_each_failing_call)
{
	struct tally_path store_dir, data, target;
	struct backup_take how = {.id = BAK_ID, .label = "x"};
	char *dir = run_tmpdir();
	struct restore_result res;
	struct backup_manifest m;
	struct tally_errmsg msg;
	struct store *s;
	unsigned n = 1;
	int rc;

	how.dir = dir;
	ck_assert_int_eq(tally_file_join(dir, "store", &store_dir, &msg), 0);
	ck_assert_int_eq(tally_file_join(dir, BAK_ID "/data", &data, &msg), 0);
	ck_assert_int_eq(tally_file_join(dir, "target", &target, &msg), 0);
	s = bakstore_new(store_dir.s);
	bakstore_set(s, 0, 50, "value");
	ck_assert_int_eq(backup_take(s, &how, &m, &msg), 0);
	backup_manifest_fini(&m);
	store_close(s);
	for (;; n++) {
		ck_assert_uint_lt(n, ROUNDS_MAX);
		(void)tally_file_fail_nth(n, ENOSPC);
		rc = restore_run(data.s, target.s, NULL, &res, &msg);
		(void)tally_file_fail_nth(0, 0);
		if (rc == 0)
			break;
		ck_assert_int_eq(rc, TALLY_EFULL);
		ck_assert_ptr_nonnull(strstr(msg.text, target.s));
		expect_no_state(target.s);
	}
	ck_assert_uint_gt(n, 4);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(a_restore_onto_a_full_disk_leaves_nothing)
{
	struct tally_path store_dir, data, target;
	struct backup_take how = {.id = BAK_ID, .label = "x"};
	char *dir = run_tmpdir();
	struct restore_result res;
	struct rlimit old, small;
	struct backup_manifest m;
	struct tally_errmsg msg;
	struct store *s;

	how.dir = dir;
	ck_assert_int_eq(tally_file_join(dir, "store", &store_dir, &msg), 0);
	ck_assert_int_eq(tally_file_join(dir, BAK_ID "/data", &data, &msg), 0);
	ck_assert_int_eq(tally_file_join(dir, "target", &target, &msg), 0);
	s = bakstore_new(store_dir.s);
	bakstore_set(s, 0, 3000, "value");
	ck_assert_int_eq(backup_take(s, &how, &m, &msg), 0);
	backup_manifest_fini(&m);
	store_close(s);
	ck_assert_int_eq(getrlimit(RLIMIT_FSIZE, &old), 0);
	small = old;
	small.rlim_cur = 100000;
	(void)signal(SIGXFSZ, SIG_IGN);
	ck_assert_int_eq(setrlimit(RLIMIT_FSIZE, &small), 0);
	ck_assert_int_ne(restore_run(data.s, target.s, NULL, &res, &msg), 0);
	ck_assert_int_eq(setrlimit(RLIMIT_FSIZE, &old), 0);
	expect_no_state(target.s);
	ck_assert_int_eq(restore_run(data.s, target.s, NULL, &res, &msg), 0);
	run_rmtree(dir);
	free(dir);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_backup_survives_each_failing_call,
	    a_backup_survives_each_failing_allocation,
	    file_size_limit_aborts_backup, a_restore_survives_each_failing_call,
	    a_restore_onto_a_full_disk_leaves_nothing};

	return RUN_TESTS("backup_faults", tests);
}
