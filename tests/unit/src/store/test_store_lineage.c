// SPDX-License-Identifier: Apache-2.0
/* Tests of the lineage in a store and in a staged snapshot. */
#include <config.h>

#include "store/store.h"

#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"
#include "lib/run.h"

static char *dir, *staged;
static struct store *s;
static struct lineage lineage;

static void open_store(void)
{
	const struct store_opts opts = {.map_bytes = 1 << 28, .create = true};

	ck_assert_int_eq(store_open(dir, &opts, &s, NULL), 0);
}

static void on_open(void)
{
	dir = run_tmpdir();
	staged = tally_format("%s/" STORE_NEW_DIR "/data.mdb", dir);
	open_store();
}

static void on_close(void)
{
	store_close(s);
	run_rmtree(dir);
	free(dir);
	free(staged);
}

/* Execute the entries from first to last, each step epochs after the last. */
static struct store_txn *execute(
    uint64_t first, uint64_t last, uint32_t epoch, uint32_t step)
{
	struct store_txn *t;

	RUN_MUST(store_begin_write(s, &t) == 0);
	for (uint64_t i = first; i <= last; i++, epoch += step)
		RUN_MUST(
		    store_lineage_add(t, (struct log_position){i, epoch}) == 0);
	store_state(t)->applied_index = last;
	return t;
}

static void reopen_and_read(void)
{
	struct store_txn *t;

	store_close(s);
	open_store();
	RUN_MUST(store_begin_read(s, &t) == 0);
	RUN_MUST(store_lineage_get(t, &lineage) == 0);
	store_abort(t);
}

static int on_bytes(const void *p, size_t len, void *arg)
{
	return write(*(int *)arg, p, len) == (ssize_t)len ? 0 : TALLY_EIO;
}

static void stage_snapshot(void)
{
	char *new_dir = tally_format("%s/" STORE_NEW_DIR, dir);
	int fd;

	(void)mkdir(new_dir, 0700);
	fd = open(staged, O_CREAT | O_TRUNC | O_WRONLY, 0600);
	ck_assert_int_eq(store_copy(s, true, on_bytes, &fd), 0);
	ck_assert_int_eq(close(fd), 0);
	free(new_dir);
}

static enum lineage_relation relate_staged(uint64_t index, uint32_t epoch)
{
	enum lineage_relation relation;

	RUN_MUST(store_relate_staged(
		     s, (struct log_position){index, epoch}, &relation) == 0);
	return relation;
}

START_TEST(committed_epochs_persist)
{
	reopen_and_read();
	ck_assert_uint_eq(lineage.n, 0);
	ck_assert_int_eq(store_commit(execute(3, 5, 70, 0)), 0);
	ck_assert_int_eq(store_commit(execute(7, 8, 20, 0)), 0);
	store_abort(execute(9, 9, 30, 0));
	reopen_and_read();
	ck_assert_uint_eq(lineage.n, 2);
	ck_assert_uint_eq(lineage.epochs[0].epoch, 70);
	ck_assert_uint_eq(lineage.epochs[0].first, 3);
	ck_assert_uint_eq(lineage.epochs[0].last, 5);
	ck_assert_uint_eq(lineage.epochs[1].epoch, 20);
	ck_assert_uint_eq(lineage.epochs[1].first, 7);
	ck_assert_uint_eq(lineage.epochs[1].last, 8);
}
END_TEST

START_TEST(store_retains_the_newest_epochs)
{
	enum { LAST = LINEAGE_EPOCHS_MAX + 10 };

	ck_assert_int_eq(store_commit(execute(1, LAST, 1, 1)), 0);
	reopen_and_read();
	ck_assert_uint_eq(lineage.n, LINEAGE_EPOCHS_MAX);
	for (uint32_t i = 0; i < lineage.n; i++)
		RUN_MUST(lineage.epochs[i].epoch == 11 + i);
	stage_snapshot();
	ck_assert_int_ne(relate_staged(10, 10), LINEAGE_INCLUDES);
	ck_assert_int_eq(relate_staged(11, 11), LINEAGE_INCLUDES);
	ck_assert_int_eq(relate_staged(LAST, LAST), LINEAGE_INCLUDES);
}
END_TEST

START_TEST(staged_snapshot_is_compared_instead_of_the_store)
{
	ck_assert_int_eq(store_commit(execute(3, 5, 70, 0)), 0);
	ck_assert_int_eq(store_commit(execute(7, 8, 20, 0)), 0);
	stage_snapshot();
	ck_assert_int_eq(store_commit(execute(9, 9, 20, 0)), 0);
	ck_assert_int_eq(relate_staged(4, 70), LINEAGE_INCLUDES);
	ck_assert_int_eq(relate_staged(8, 20), LINEAGE_INCLUDES);
	ck_assert_int_eq(relate_staged(8, 70), LINEAGE_CONFLICTS);
	ck_assert_int_eq(relate_staged(9, 20), LINEAGE_BEHIND);
}
END_TEST

START_TEST(missing_or_truncated_snapshot_proves_nothing)
{
	const struct log_position at = {4, 70};
	enum lineage_relation relation;

	ck_assert_int_eq(store_commit(execute(3, 5, 70, 0)), 0);
	ck_assert_int_ne(store_relate_staged(s, at, &relation), 0);
	stage_snapshot();
	ck_assert_int_eq(truncate(staged, 2 * sysconf(_SC_PAGESIZE)), 0);
	ck_assert_int_eq(store_relate_staged(s, at, &relation), TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    committed_epochs_persist,
	    store_retains_the_newest_epochs,
	    staged_snapshot_is_compared_instead_of_the_store,
	    missing_or_truncated_snapshot_proves_nothing,
	};

	return RUN_TESTS_WITHIN("store_lineage", on_open, on_close, tests);
}
