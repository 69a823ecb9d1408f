// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "store/store.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "lib/run.h"

/* Tests of creating snapshots and installing them under concurrent readers. */

static char *top;      /* temporary directory */
static char dir[4096]; /* directory of the lagging store s */
static char file[4096];
static struct store *s;
static struct store *leader;

static const struct tally_bytes none = {NULL, 0};

static char *path(char out[4096], const char *a, const char *b)
{
	ck_assert_int_lt(snprintf(out, 4096, "%.2000s/%s", a, b), 4096);
	return out;
}

static struct store *open_at(const char *where)
{
	struct store_opts opts = {.map_bytes = 1 << 30, .create = true};
	struct tally_errmsg msg;
	struct store *out = NULL;

	ck_assert_msg(
	    store_open(where, &opts, &out, &msg) == 0, "%s", msg.text);
	return out;
}

static void put(struct store *to, uint64_t index, const char *key)
{
	struct tally_bytes k = tally_bytes_str(key), old = none;
	struct store_txn *t;
	int err;

	RUN_MUST(store_begin_write(to, &t) == 0);
	err = store_get(t, STORE_ENTRY, k, &old);
	RUN_MUST(err == 0 || err == TALLY_ENOTFOUND);
	RUN_MUST(store_put(t, STORE_ENTRY, k, k, old) == 0);
	store_state(t)->applied_index = index;
	store_state(t)->revision = index;
	RUN_MUST(store_commit(t) == 0);
}

static bool has(struct store_txn *t, const char *key)
{
	struct tally_bytes v;

	return store_get(t, STORE_ENTRY, tally_bytes_str(key), &v) == 0;
}

static bool store_has(struct store *in, const char *key)
{
	struct store_txn *t;
	bool yes;

	RUN_MUST(store_begin_read(in, &t) == 0);
	yes = has(t, key);
	store_abort(t);
	return yes;
}

static void on_open(void)
{
	char other[4096];

	top = run_tmpdir();
	s = open_at(path(dir, top, "state"));
	leader = open_at(path(other, top, "leader"));
	ck_assert_int_eq(store_set_cluster_id(s, store_cluster_id(leader)), 0);
	(void)path(file, dir, STORE_NEW_DIR "/data.mdb");
	put(s, 1, "old");
	put(leader, 1, "old");
	put(leader, 7, "new");
}

static void on_close(void)
{
	store_close(s);
	store_close(leader);
	run_rmtree(top);
	free(top);
}

static void reopen(void)
{
	store_close(s);
	s = open_at(dir);
}

static int on_bytes(const void *p, size_t len, void *arg)
{
	int *fd = arg;

	return write(*fd, p, len) == (ssize_t)len ? 0 : TALLY_EIO;
}

/* Stage a complete snapshot for store_swap. */
static void fetch_as(struct store *from, bool is_compact, const char *to)
{
	int fd = open(to, O_CREAT | O_TRUNC | O_WRONLY, 0600);

	ck_assert_int_ge(fd, 0);
	ck_assert_int_eq(store_copy(from, is_compact, on_bytes, &fd), 0);
	ck_assert_int_eq(close(fd), 0);
}

static void fetch(struct store *from)
{
	char new[4096];

	(void)mkdir(path(new, dir, STORE_NEW_DIR), 0700);
	fetch_as(from, true, file);
}

static void swap(void)
{
	struct tally_errmsg msg;

	ck_assert_msg(store_swap(s, 0, &msg) == 0, "%s", msg.text);
}

static void expect_swapped(uint64_t index)
{
	struct tally_errmsg msg;

	ck_assert_msg(store_swap(s, index, &msg) == 0, "%s", msg.text);
	ck_assert(store_has(s, "new"));
}

static bool is_there(const char *p)
{
	return access(p, F_OK) == 0;
}

/* Mappings of files below top that have been removed. */
static int count_old_maps(void)
{
	char line[8192];
	FILE *f = fopen("/proc/self/maps", "r");
	int n = 0;

	ck_assert_ptr_nonnull(f);
	while (fgets(line, sizeof(line), f))
		if (strstr(line, top) && strstr(line, "data.mdb (deleted)"))
			n++;
	(void)fclose(f);
	return n;
}

static void expect_old_maps(int n)
{
	int64_t end = tally_clock_mono_ms() + 120000;
	struct timespec t = {.tv_nsec = 1000000};

	while (count_old_maps() != n && tally_clock_mono_ms() < end)
		(void)nanosleep(&t, NULL);
	ck_assert_int_eq(count_old_maps(), n);
}

START_TEST(copy_holds_the_state)
{
	struct store_state st;
	struct store_txn *t;
	struct stat whole;
	char hex[2][STATE_HASH_HEX_LEN];

	fetch(leader);
	ck_assert_int_eq(store_copy_state(s, file, true, &st), 0);
	ck_assert_uint_eq(st.applied_index, 7);
	ck_assert_int_eq(store_begin_read(leader, &t), 0);
	state_hash_hex(&store_state(t)->hash, hex[0]);
	state_hash_hex(&st.hash, hex[1]);
	ck_assert_str_eq(hex[0], hex[1]);
	store_abort(t);
	/* Its first two pages tell its size. */
	ck_assert_int_eq(stat(file, &whole), 0);
	ck_assert_int_eq(truncate(file, 2 * sysconf(_SC_PAGESIZE)), 0);
	ck_assert_uint_eq(store_copy_size(file), (uint64_t)whole.st_size);
}
END_TEST

START_TEST(swap_shows_the_copy)
{
	fetch(leader);
	swap();
	ck_assert(store_has(s, "new"));
	ck_assert(!is_there(file));
	put(s, 8, "later");
	reopen();
	ck_assert(store_has(s, "new"));
	ck_assert(store_has(s, "later"));
	ck_assert(!store_has(leader, "later"));
}
END_TEST

START_TEST(open_reader_keeps_the_old_state)
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(s, &t), 0);
	fetch(leader);
	swap();
	ck_assert(has(t, "old"));
	ck_assert(!has(t, "new"));
	expect_old_maps(1);
	store_reset(t);
	expect_old_maps(0);
	ck_assert_int_eq(store_renew(t), 0);
	ck_assert(has(t, "new"));
	ck_assert_uint_eq(store_state(t)->applied_index, 7);
	store_abort(t);
}
END_TEST

START_TEST(reset_reader_holds_nothing)
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(s, &t), 0);
	store_reset(t);
	store_reset(t);
	fetch(leader);
	swap();
	expect_old_maps(0);
	store_reset(t);
	ck_assert_int_eq(store_renew(t), 0);
	ck_assert(has(t, "new"));
	store_reset(t);
	put(leader, 9, "newer");
	fetch(leader);
	swap();
	store_abort(t); /* of a reader without an environment */
	expect_old_maps(0);
}
END_TEST

START_TEST(open_writer_is_aborted_afterwards)
{
	struct store_txn *t;

	ck_assert_int_eq(store_begin_write(s, &t), 0);
	ck_assert_int_eq(store_put(t, STORE_ENTRY, tally_bytes_str("half"),
			     tally_bytes_str("x"), none),
	    0);
	fetch(leader);
	swap();
	store_abort(t);
	expect_old_maps(0);
	ck_assert(store_has(s, "new"));
	ck_assert(!store_has(s, "half"));
	put(s, 8, "later");
	ck_assert(store_has(s, "later"));
}
END_TEST

START_TEST(counters_follow_the_swap)
{
	uint64_t before = store_used_bytes(s);

	for (uint64_t i = 0; i < 500; i++) {
		char key[401];

		(void)snprintf(key, sizeof(key), "%0400u", (unsigned)i);
		put(leader, 10 + i, key);
	}
	fetch(leader);
	swap();
	ck_assert_uint_gt(store_used_bytes(s), before);
	ck_assert_uint_eq(store_map_bytes(s), 1 << 30);
	ck_assert_int_eq(store_sync(s), 0);
}
END_TEST

static void expect_refused(int err)
{
	struct tally_errmsg msg;

	ck_assert_int_eq(store_swap(s, 6, &msg), err);
	ck_assert(*msg.text);
	ck_assert(!is_there(file));
	ck_assert(store_has(s, "old"));
	ck_assert(!store_has(s, "new"));
	put(s, 2, "goes on");
	reopen();
	ck_assert(store_has(s, "goes on"));
}

START_TEST(other_cluster_is_refused)
{
	char other[4096];
	struct store *stranger = open_at(path(other, top, "stranger"));

	put(stranger, 7, "new");
	fetch(stranger);
	store_close(stranger);
	expect_refused(TALLY_ECORRUPT);
}
END_TEST

START_TEST(copy_that_is_not_newer_is_refused)
{
	struct tally_errmsg msg;

	fetch(leader);
	ck_assert_int_eq(store_swap(s, 7, &msg), TALLY_ESTALE);
	fetch(leader);
	expect_swapped(6);
}
END_TEST

START_TEST(missing_copy_is_refused)
{
	expect_refused(TALLY_ENOTFOUND);
}
END_TEST

START_TEST(garbage_is_refused)
{
	int fd;

	fetch(leader);
	fd = open(file, O_WRONLY);
	ck_assert_int_ge(fd, 0);
	ck_assert_int_eq(pwrite(fd, "garbage", 7, 16), 7);
	ck_assert_int_eq(pwrite(fd, "garbage", 7, 4096 + 16), 7);
	ck_assert_int_eq(close(fd), 0);
	expect_refused(TALLY_ECORRUPT);
}
END_TEST

START_TEST(truncated_snapshot_is_refused)
{
	struct stat st;

	fetch(leader);
	ck_assert_int_eq(stat(file, &st), 0);
	ck_assert_int_eq(truncate(file, st.st_size - 4096), 0);
	expect_refused(TALLY_ECORRUPT);
}
END_TEST

START_TEST(empty_file_is_refused)
{
	fetch(leader);
	ck_assert_int_eq(truncate(file, 0), 0);
	expect_refused(TALLY_ECORRUPT);
}
END_TEST

/* Crashes at each step of a swap. */

START_TEST(crash_before_the_swap)
{
	char part[4096];
	int fd;

	fetch(leader);
	fd = open(
	    path(part, dir, STORE_NEW_DIR "/part"), O_CREAT | O_RDWR, 0600);
	ck_assert_int_eq(close(fd), 0);
	reopen();
	ck_assert(store_has(s, "old"));
	ck_assert(!store_has(s, "new"));
	ck_assert(!is_there(file));
	ck_assert(
	    is_there(part)); /* A partial download is retained for resuming. */
}
END_TEST

START_TEST(crash_between_the_renames)
{
	char lock[4096], data[4096];
	int fd;

	put(s, 2, "more");
	fetch(leader);
	store_close(s);
	fd = open(
	    path(lock, dir, STORE_NEW_DIR "/lock.mdb"), O_CREAT | O_RDWR, 0600);
	ck_assert_int_eq(close(fd), 0);
	ck_assert_int_eq(rename(file, path(data, dir, "data.mdb")), 0);
	s = open_at(dir);
	ck_assert(store_has(s, "new"));
	ck_assert(!store_has(s, "more"));
	ck_assert(!is_there(lock));
	put(s, 8, "later");
	ck_assert(store_has(s, "later"));
}
END_TEST

static int on_cancel(const void *p, size_t len, void *arg)
{
	size_t *left = arg;

	(void)p;
	if (*left < len)
		return TALLY_EINTR;
	*left -= len;
	return 0;
}

START_TEST(copy_can_be_cancelled)
{
	char *value = malloc(1 << 20);
	struct store_txn *t;
	size_t left = 64 << 10;

	memset(value, 'x', 1 << 20);
	ck_assert_int_eq(store_begin_write(leader, &t), 0);
	for (int i = 0; i < 16; i++) {
		char key[16];

		(void)snprintf(key, sizeof(key), "big/%d", i);
		ck_assert_int_eq(store_put(t, STORE_ENTRY, tally_bytes_str(key),
				     tally_bytes(value, 1 << 20), none),
		    0);
	}
	ck_assert_int_eq(store_commit(t), 0);
	free(value);
	for (int i = 0; i < 2; i++) {
		left = 64 << 10;
		ck_assert_int_eq(
		    store_copy(leader, i == 0, on_cancel, &left), TALLY_EINTR);
	}
	put(leader, 9, "goes on");
	fetch(leader);
	swap();
	ck_assert(store_has(s, "goes on"));
}
END_TEST

/* Leak a page by raising the last page number in both meta pages. */
static void lose_page(const char *data)
{
	enum { PAGE = 4096, LAST_PG = 16 + 24 + 96 };
	int fd = open(data, O_RDWR);
	struct stat st;

	ck_assert_int_ge(fd, 0);
	for (off_t at = LAST_PG; at < 2 * PAGE; at += PAGE) {
		uint64_t pg;

		ck_assert_int_eq(pread(fd, &pg, 8, at), 8);
		pg++;
		ck_assert_int_eq(pwrite(fd, &pg, 8, at), 8);
	}
	ck_assert_int_eq(fstat(fd, &st), 0);
	ck_assert_int_eq(ftruncate(fd, st.st_size + PAGE), 0);
	ck_assert_int_eq(close(fd), 0);
}

START_TEST(lost_pages_are_copied_too)
{
	size_t left = SIZE_MAX;
	char where[4096], data[4096];

	store_close(leader);
	lose_page(path(data, path(where, top, "leader"), "data.mdb"));
	leader = open_at(where);
	ck_assert_int_eq(
	    store_copy(leader, true, on_cancel, &left), TALLY_ENOTSUP);
	(void)mkdir(path(data, dir, STORE_NEW_DIR), 0700);
	fetch_as(leader, false, file);
	swap();
	ck_assert(store_has(s, "new"));
}
END_TEST

START_TEST(cluster_id_is_set_once)
{
	uint8_t id[STORE_CLUSTER_ID_LEN] = {1, 2, 3};
	char where[4096];
	struct store *e = open_at(path(where, top, "empty"));

	ck_assert_int_eq(store_set_cluster_id(s, id), TALLY_EEXIST);
	ck_assert_mem_eq(
	    store_cluster_id(s), store_cluster_id(leader), sizeof(id));
	ck_assert_int_eq(store_set_cluster_id(s, store_cluster_id(leader)), 0);
	ck_assert_int_eq(store_set_cluster_id(e, id), 0);
	ck_assert_mem_eq(store_cluster_id(e), id, sizeof(id));
	store_close(e);
	e = open_at(where);
	ck_assert_mem_eq(store_cluster_id(e), id, sizeof(id));
	store_close(e);
}
END_TEST

/* --- with threads */

static _Atomic bool stop;

/* A reader that is reset and renewed never sees an older state. */
static void *read_main(void *arg)
{
	uint64_t seen = 0;
	struct store_txn *t, *once;

	(void)arg;
	RUN_MUST(store_begin_read(s, &t) == 0);
	while (!atomic_load(&stop)) {
		RUN_MUST(has(t, "old"));
		RUN_MUST(store_state(t)->applied_index >= seen);
		seen = store_state(t)->applied_index;
		RUN_MUST(store_used_bytes(s) > 0);
		RUN_MUST(store_begin_read(s, &once) == 0);
		RUN_MUST(store_state(once)->applied_index >= seen);
		store_reset(t);
		RUN_MUST(has(once, "old"));
		store_abort(once);
		RUN_MUST(store_renew(t) == 0);
	}
	store_abort(t);
	return NULL;
}

START_TEST(readers_and_swaps)
{
	enum { READERS = 3, ROUNDS = 60 };
	pthread_t threads[READERS];

	for (int i = 0; i < READERS; i++)
		ck_assert_int_eq(
		    pthread_create(&threads[i], NULL, read_main, NULL), 0);
	for (uint64_t i = 0; i < ROUNDS; i++) {
		put(leader, 100 + 2 * i, "new");
		fetch(leader);
		swap();
		put(s, 101 + 2 * i, "own");
	}
	atomic_store(&stop, true);
	for (int i = 0; i < READERS; i++)
		ck_assert_int_eq(pthread_join(threads[i], NULL), 0);
	atomic_store(&stop, false);
	expect_old_maps(0);
}
END_TEST

static _Atomic int commits;

/* Block the copy until the writer has committed. */
static int on_slow(const void *p, size_t len, void *arg)
{
	struct timespec t = {.tv_nsec = 1000000};
	int64_t end = tally_clock_mono_ms() + 120000;
	size_t *sum = arg;

	(void)p;
	*sum += len;
	while (atomic_load(&commits) < 100 && tally_clock_mono_ms() < end)
		(void)nanosleep(&t, NULL);
	return atomic_load(&commits) < 100 ? TALLY_ETIMEDOUT : 0;
}

static void *slow_main(void *arg)
{
	RUN_MUST(store_copy(leader, true, on_slow, arg) == 0);
	return NULL;
}

START_TEST(copy_does_not_hold_up_the_writer)
{
	pthread_t thread;
	size_t sum = 0;

	atomic_store(&commits, 0);
	ck_assert_int_eq(pthread_create(&thread, NULL, slow_main, &sum), 0);
	for (uint64_t i = 0; i < 100; i++) {
		put(leader, 10 + i, "busy");
		atomic_fetch_add(&commits, 1);
	}
	ck_assert_int_eq(pthread_join(thread, NULL), 0);
	ck_assert_uint_gt(sum, 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    copy_holds_the_state,
	    swap_shows_the_copy,
	    open_reader_keeps_the_old_state,
	    reset_reader_holds_nothing,
	    open_writer_is_aborted_afterwards,
	    counters_follow_the_swap,
	    other_cluster_is_refused,
	    copy_that_is_not_newer_is_refused,
	    missing_copy_is_refused,
	    garbage_is_refused,
	    truncated_snapshot_is_refused,
	    empty_file_is_refused,
	    crash_before_the_swap,
	    crash_between_the_renames,
	    copy_can_be_cancelled,
	    lost_pages_are_copied_too,
	    cluster_id_is_set_once,
	    readers_and_swaps,
	    copy_does_not_hold_up_the_writer,
	};

	return RUN_TESTS_WITHIN("store_swap", on_open, on_close, tests);
}
