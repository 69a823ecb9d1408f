// SPDX-License-Identifier: Apache-2.0
/* Tests of checksums, the scrub, offline verification and compaction. */
#undef _FORTIFY_SOURCE /* it defines pread inline */
#include <config.h>

#include "store/store.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <lmdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/file.h"
#include "lib/run.h"
#include "store/store_priv.h"

enum { RECORDS = 300, STEP_BYTES = 500, PAGE = 4096, HEADER = 24 };

static char *dir, path[PATH_MAX];
static struct store *s;
static int last_fault;

static off_t unreadable_page = -1;

ssize_t pread(int fd, void *buf, size_t len, off_t offset)
{
	if (offset / PAGE != unreadable_page)
		return preadv(fd, &(struct iovec){buf, len}, 1, offset);
	errno = EIO;
	return -1;
}

static void on_fault(enum store_fault fault, const char *reason)
{
	(void)reason;
	last_fault = (int)fault;
}

static void reopen(void)
{
	const struct store_opts opts = {.create = true, .nosync = true};

	store_close(s);
	ck_assert_int_eq(store_open(dir, &opts, &s, NULL), 0);
}

static struct tally_bytes key_of(unsigned i)
{
	static char key[32];

	(void)snprintf(key, sizeof(key), "key%05u", i);
	return tally_bytes_str(key);
}

/* Store a value of len bytes that begins with "value-I.", or delete it. */
static void put(unsigned i, size_t len)
{
	struct tally_bytes old = {NULL, 0};
	char value[10000] = "";
	struct store_txn *t;
	int err;

	(void)snprintf(value, sizeof(value), "value-%u.", i);
	ck_assert_int_eq(store_begin_write(s, &t), 0);
	err = store_get(t, STORE_ENTRY, key_of(i), &old);
	if (len)
		err = store_put(
		    t, STORE_ENTRY, key_of(i), tally_bytes(value, len), old);
	else
		err = err ? 0 : store_del(t, STORE_ENTRY, key_of(i), old);
	ck_assert_int_eq(err, 0);
	ck_assert_int_eq(store_commit(t), 0);
}

static int get(unsigned i)
{
	struct tally_bytes value;
	struct store_txn *t;
	int err;

	ck_assert_int_eq(store_begin_read(s, &t), 0);
	err = store_get(t, STORE_ENTRY, key_of(i), &value);
	store_abort(t);
	return err;
}

static void on_open(void)
{
	dir = run_tmpdir();
	(void)snprintf(path, sizeof(path), "%s/data.mdb", dir);
	s = NULL;
	last_fault = -1;
	store_on_corruption(on_fault);
	reopen();
	for (unsigned i = 0; i < RECORDS; i++)
		put(i, i % 50 ? 40 : 9000);
}

static void on_close(void)
{
	store_close(s);
	run_rmtree(dir);
	free(dir);
}

static int step(uint64_t max_bytes, struct store_scrub_result *out)
{
	struct store_txn *t;
	int err;

	ck_assert_int_eq(store_begin_write(s, &t), 0);
	err = store_scrub_step(t, max_bytes, out);
	if (!err)
		return store_commit(t);
	store_abort(t);
	return err;
}

static struct tally_buf read_file(void)
{
	struct tally_buf file;

	tally_buf_init(&file, SIZE_MAX);
	ck_assert_int_eq(tally_file_get(path, &file, NULL), 0);
	return file;
}

static void write_byte(size_t at, uint8_t byte)
{
	int fd = open(path, O_WRONLY | O_CLOEXEC);

	ck_assert_int_eq(pwrite(fd, &byte, 1, (off_t)at), 1);
	(void)close(fd);
}

/* Change the last byte of every occurrence of text. */
static void flip(const char *text)
{
	struct tally_buf file = read_file();
	size_t len = strlen(text);

	for (size_t at = 0; at + len <= file.len; at++)
		if (memcmp(file.p + at, text, len) == 0)
			write_byte(at + len - 1, file.p[at + len - 1] ^ 0x40);
	tally_buf_fini(&file);
}

START_TEST(corrupt_value_affects_only_its_record)
{
	struct store_scrub_result result;
	struct store_info info;

	flip("value-7.");
	ck_assert_int_eq(get(7), TALLY_ECORRUPT);
	ck_assert_int_eq(last_fault, STORE_FAULT_FILE);
	ck_assert_int_eq(get(8), 0);
	ck_assert_int_eq(step(UINT64_MAX, &result), TALLY_ECORRUPT);
	ck_assert_int_eq(store_verify(path, true, &info, NULL), TALLY_ECORRUPT);
}
END_TEST

START_TEST(corrupt_key_is_not_reported_as_absent)
{
	struct store_info info;

	flip("key00007");
	ck_assert_int_eq(get(7), TALLY_ECORRUPT);
	ck_assert_int_eq(store_verify(path, true, &info, NULL), TALLY_ECORRUPT);
}
END_TEST

START_TEST(scrub_survives_writes_and_restarts)
{
	struct store_scrub_result result = {0};
	unsigned steps;

	for (steps = 0; !result.is_complete; steps++) {
		ck_assert_uint_lt(steps, RECORDS);
		ck_assert_int_eq(step(STEP_BYTES, &result), 0);
		put(steps * 37 % RECORDS, steps % 3 * 30);
		put(RECORDS + steps, 20);
		reopen();
	}
	ck_assert_uint_gt(steps, 10);
	ck_assert_int_eq(last_fault, -1);
}
END_TEST

START_TEST(scrub_finds_a_missing_record)
{
	char key[] = "key00007";
	MDB_val k = {strlen(key), key};
	struct store_scrub_result result;
	MDB_env *env;
	MDB_txn *txn;
	MDB_dbi dbi;

	store_close(s);
	s = NULL;
	ck_assert(!mdb_env_create(&env) && !mdb_env_set_maxdbs(env, 1) &&
		  !mdb_env_open(env, dir, MDB_NOSYNC, 0600) &&
		  !mdb_txn_begin(env, NULL, 0, &txn) &&
		  !mdb_dbi_open(txn, "node.0", 0, &dbi) &&
		  !mdb_del(txn, dbi, &k, NULL) && !mdb_txn_commit(txn));
	mdb_env_close(env);
	reopen();
	ck_assert_int_eq(step(UINT64_MAX, &result), TALLY_ECORRUPT);
	ck_assert_int_eq(last_fault, STORE_FAULT_FILE);
}
END_TEST

START_TEST(zeroed_catalog_is_corruption)
{
	struct tally_buf file = read_file();
	struct store_txn *t;

	for (size_t page = 0; page < file.len; page += PAGE)
		if (memmem(file.p + page, PAGE, "node.0", strlen("node.0")))
			for (size_t at = page; at < page + HEADER; at++)
				write_byte(at, 0);
	ck_assert_int_eq(store_begin_read(s, &t), TALLY_ECORRUPT);
	ck_assert_int_eq(last_fault, STORE_FAULT_FILE);
	tally_buf_fini(&file);
}
END_TEST

/* Flip bits in the page headers and slot arrays, which LMDB trusts. */
START_TEST(verified_file_is_safe_to_read)
{
	struct store_scrub_result result;
	struct store_info info;
	struct tally_buf file;
	unsigned rejected = 0;

	ck_assert_int_eq(store_compact(s, NULL), 0);
	file = read_file();
	for (size_t page = 0; page < file.len; page += PAGE)
		for (size_t at = page; at < page + HEADER; at++) {
			struct store_txn *t;

			write_byte(
			    at, file.p[at] ^
				    (uint8_t)(1 << (at + page / PAGE) % 8));
			if (store_verify(path, true, &info, NULL)) {
				rejected++;
			} else {
				ck_assert_int_eq(store_begin_write(s, &t), 0);
				ck_assert_int_eq(
				    store_scrub_step(t, UINT64_MAX, &result),
				    0);
				store_abort(t);
			}
			write_byte(at, file.p[at]);
		}
	ck_assert_uint_gt(rejected, 100);
	tally_buf_fini(&file);
}
END_TEST

START_TEST(compaction_preserves_state_and_open_readers)
{
	struct store_info before, after;
	struct tally_bytes value;
	struct store_txn *reader;
	uint64_t bytes;

	for (unsigned i = 1; i < RECORDS; i++)
		put(i, 0);
	bytes = store_used_bytes(s);
	ck_assert_int_eq(store_verify(path, true, &before, NULL), 0);
	ck_assert_int_eq(store_begin_read(s, &reader), 0);
	ck_assert_int_eq(store_compact(s, NULL), 0);
	ck_assert_int_eq(store_get(reader, STORE_ENTRY, key_of(0), &value), 0);
	store_abort(reader);
	ck_assert_uint_lt(store_used_bytes(s), bytes / 2);
	ck_assert_int_eq(store_verify(path, true, &after, NULL), 0);
	ck_assert(state_hash_eq(&before.state.hash, &after.state.hash));
	ck_assert(!store_is_unlinked(s));
}
END_TEST

START_TEST(oversized_page_count_is_corruption)
{
	enum { LAST_PAGE_HIGH_BYTE = 141 }; /* of MDB_meta.mm_last_pg */
	struct store_txn *t;

	write_byte(LAST_PAGE_HIGH_BYTE, 1);
	write_byte(PAGE + LAST_PAGE_HIGH_BYTE, 1);
	ck_assert_int_eq(store_begin_write(s, &t), TALLY_ECORRUPT);
}
END_TEST

START_TEST(unreadable_page_is_corruption)
{
	struct store_info info;
	unsigned rejected = 0;

	ck_assert_int_eq(store_compact(s, NULL), 0);
	for (off_t page = 0; page < (off_t)store_used_bytes(s) / PAGE; page++) {
		int err;

		unreadable_page = page;
		err = store_verify(path, true, &info, NULL);
		unreadable_page = -1;
		RUN_MUST(!err || err == TALLY_ECORRUPT);
		rejected += err != 0;
	}
	ck_assert_uint_gt(rejected, 10);
}
END_TEST

START_TEST(corrupt_store_is_not_compacted)
{
	flip("value-7.");
	ck_assert_int_eq(store_compact(s, NULL), TALLY_ECORRUPT);
	ck_assert_int_eq(get(8), 0);
}
END_TEST

/* --- compaction beside a writer */

static unsigned writer_calls;
static void (*before_job)(void); /* what the writer has done meanwhile */
static int cancellation;
static uint64_t pause_bytes; /* the work that the last job found */

static int on_call(store_job_fn job, void *job_arg, void *arg)
{
	(void)arg;
	/* The first job precedes the snapshot. */
	if (writer_calls++)
		before_job();
	pause_bytes = s->key_log.work_bytes;
	return job(s, job_arg);
}

static int on_check(void *arg)
{
	(void)arg;
	return cancellation;
}

static int compact_beside(void (*writes)(void))
{
	const struct store_writer writer = {on_call, on_check, NULL};

	writer_calls = 0;
	cancellation = 0;
	before_job = writes;
	return store_compact(s, &writer);
}

static ino_t file_number(void)
{
	struct stat st;

	ck_assert_int_eq(stat(path, &st), 0);
	return st.st_ino;
}

/* Write half as much in each round as in the one before. */
static void write_less(void)
{
	for (unsigned i = 0; i < 1024U >> writer_calls; i++)
		put(RECORDS + i, 9000 + writer_calls);
	put(writer_calls, 0);
}

START_TEST(the_writer_pauses_only_for_its_last_writes)
{
	struct store_info info;

	ck_assert_int_eq(compact_beside(write_less), 0);
	ck_assert_uint_gt(writer_calls, 2);
	ck_assert_uint_le(pause_bytes, 2 << 20);
	ck_assert_int_eq(store_verify(path, true, &info, NULL), 0);
	ck_assert_int_eq(get(RECORDS + 255), 0);
	ck_assert_int_eq(get(writer_calls), TALLY_ENOTFOUND);
}
END_TEST

static void overwrite_unnoticed(void)
{
	put(7, 41);
	tally_buf_reset(&s->key_log.keys);
}

/* The sum of checksums does not cover this record. */
static void add_metadata_unnoticed(void)
{
	ck_assert_int_eq(
	    store_set_anchor(s, (uint8_t[STORE_ANCHOR_LEN]){1}), 0);
	tally_buf_reset(&s->key_log.keys);
}

static void write_too_fast(void)
{
	put(7, 41);
	s->key_log.work_bytes += STORE_TXN_SOFT_MAX;
}

static void fill_the_key_log(void)
{
	s->key_log.keys.limit = 20;
	put(7, 41);
}

static void cancel(void)
{
	put(7, 41);
	cancellation = TALLY_EINTR;
}

static void compact_twice(void)
{
	ck_assert_int_eq(store_compact(s, NULL), TALLY_EBUSY);
	cancel();
}

START_TEST(a_failed_compaction_discards_only_its_copy)
{
	static const struct {
		void (*writes)(void);
		int err;
	} cases[] = {{overwrite_unnoticed, TALLY_ESTALE},
	    {add_metadata_unnoticed, TALLY_ESTALE},
	    {write_too_fast, TALLY_ETOOBIG}, {fill_the_key_log, TALLY_ETOOBIG},
	    {cancel, TALLY_EINTR}, {compact_twice, TALLY_EINTR}};
	char copy[PATH_MAX];
	struct store_info info;

	(void)snprintf(copy, sizeof(copy), "%s/compact/data.mdb", dir);
	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
		const ino_t before = file_number();

		ck_assert_int_eq(compact_beside(cases[i].writes), cases[i].err);
		ck_assert_uint_eq(file_number(), before);
		ck_assert_int_lt(access(copy, F_OK), 0);
		put(7, 40);
		ck_assert_ptr_null(s->key_log.keys.p);
		ck_assert_int_eq(compact_beside(write_less), 0);
		ck_assert_int_eq(store_verify(path, true, &info, NULL), 0);
	}
	ck_assert_int_eq(last_fault, -1);
}
END_TEST

static int on_bytes(const void *p, size_t len, void *file)
{
	return fwrite(p, 1, len, file) == len ? 0 : TALLY_EIO;
}

/* The snapshot has the same records, so only its index tells it apart. */
static void install_a_snapshot(void)
{
	char name[PATH_MAX];
	struct store_txn *t;
	FILE *file;

	ck_assert_int_eq(store_begin_write(s, &t), 0);
	store_state(t)->applied_index = 9;
	ck_assert_int_eq(store_commit(t), 0);
	(void)snprintf(name, sizeof(name), "%s/" STORE_NEW_DIR, dir);
	ck_assert_int_eq(mkdir(name, 0700), 0);
	(void)snprintf(
	    name, sizeof(name), "%s/" STORE_NEW_DIR "/data.mdb", dir);
	file = fopen(name, "w");
	ck_assert_int_eq(store_copy(s, true, on_bytes, file), 0);
	ck_assert_int_eq(fclose(file), 0);
	ck_assert_int_eq(store_swap(s, 0, NULL), 0);
	tally_buf_reset(&s->key_log.keys);
}

START_TEST(a_compaction_does_not_replace_a_new_snapshot)
{
	struct store_info info;

	ck_assert_int_eq(compact_beside(install_a_snapshot), TALLY_EBUSY);
	ck_assert_int_eq(store_verify(path, true, &info, NULL), 0);
	ck_assert_uint_eq(info.state.applied_index, 9);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {corrupt_value_affects_only_its_record,
	    corrupt_key_is_not_reported_as_absent,
	    scrub_survives_writes_and_restarts, scrub_finds_a_missing_record,
	    zeroed_catalog_is_corruption, verified_file_is_safe_to_read,
	    compaction_preserves_state_and_open_readers,
	    oversized_page_count_is_corruption, unreadable_page_is_corruption,
	    corrupt_store_is_not_compacted,
	    the_writer_pauses_only_for_its_last_writes,
	    a_failed_compaction_discards_only_its_copy,
	    a_compaction_does_not_replace_a_new_snapshot};

	return RUN_TESTS_WITHIN("store_integrity", on_open, on_close, tests);
}
