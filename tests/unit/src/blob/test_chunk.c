// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "blob/cache.h"
#include "blob/chunk.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "lib/run.h"
#include "lib/test_clock.h"

/* Tests of writing, verifying and collecting chunk files. */

static char *dir;
static struct chunks *c;
static uint8_t *buf;
static uint8_t one[BLOB_HASH_LEN], two[BLOB_HASH_LEN];

static struct chunks *open_chunks(uint64_t min_free)
{
	struct tally_errmsg msg;
	struct chunks *out;

	ck_assert_int_eq(chunks_open(dir, min_free, &out, &msg), 0);
	return out;
}

static void on_open(void)
{
	dir = run_tmpdir();
	c = open_chunks(0);
	buf = malloc(BLOB_CHUNK);
	chunk_hash(tally_bytes_str("one"), one);
	chunk_hash(tally_bytes_str("two"), two);
}

static void on_close(void)
{
	chunks_close(c);
	free(buf);
	run_rmtree(dir);
	free(dir);
}

static int put(const uint8_t *hash, const char *text)
{
	return chunk_put(c, hash, tally_bytes_str(text));
}

static int get(const uint8_t *hash, const char *text)
{
	uint32_t len = 0;
	int err = chunk_get(c, hash, buf, &len);

	if (!err)
		ck_assert(tally_bytes_eq(
		    tally_bytes(buf, len), tally_bytes_str(text)));
	return err;
}

static void path_of(const uint8_t *hash, char out[256])
{
	char hex[BLOB_HEX_LEN + 1];

	blob_hex(hash, hex);
	(void)snprintf(out, 256, "%s/%.2s/%s", dir, hex, hex + 2);
}

START_TEST(stored_chunk_reads_back)
{
	ck_assert_int_eq(get(one, "one"), TALLY_ENOTFOUND);
	ck_assert(!chunk_touch(c, one));
	ck_assert_int_eq(put(one, "one"), 0);
	ck_assert_int_eq(put(one, "one"), 0); /* Writing is idempotent. */
	ck_assert(chunk_touch(c, one));
	chunks_close(c);
	c = open_chunks(0);
	ck_assert_int_eq(get(one, "one"), 0);
	ck_assert_int_eq(get(two, "two"), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(a_full_chunk_fits_and_no_more)
{
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t len = 0;
	char path[256];
	FILE *f;

	memset(buf, 'x', BLOB_CHUNK);
	chunk_hash(tally_bytes(buf, BLOB_CHUNK), hash);
	ck_assert_int_eq(chunk_put(c, hash, tally_bytes(buf, BLOB_CHUNK)), 0);
	ck_assert_int_eq(chunk_get(c, hash, buf, &len), 0);
	ck_assert_uint_eq(len, BLOB_CHUNK);
	path_of(hash, path);
	f = fopen(path, "ae");
	ck_assert_ptr_nonnull(f);
	ck_assert_int_eq(fputc('x', f), 'x');
	(void)fclose(f);
	ck_assert_int_eq(chunk_get(c, hash, buf, &len), TALLY_ECORRUPT);
}
END_TEST

START_TEST(corruption_is_detected_and_repaired)
{
	char path[256];
	FILE *f;

	ck_assert_int_eq(put(one, "one"), 0);
	path_of(one, path);
	f = fopen(path, "r+e");
	ck_assert_ptr_nonnull(f);
	ck_assert_int_eq(fputc('O', f), 'O');
	(void)fclose(f);
	ck_assert_int_eq(get(one, "one"), TALLY_ECORRUPT);
	ck_assert_int_eq(put(one, "one"), 0);
	ck_assert_int_eq(get(one, "one"), 0);
	ck_assert_int_eq(truncate(path, 0), 0); /* as after a power cut */
	ck_assert_int_eq(get(one, "one"), TALLY_ECORRUPT);
}
END_TEST

START_TEST(fast_reads_detect_corrupt_and_misplaced_files)
{
	char path[256], other[256];
	uint32_t len;
	FILE *f;

	ck_assert_int_eq(put(one, "one"), 0);
	ck_assert_int_eq(chunk_get_fast(c, one, buf, &len), 0);
	ck_assert_mem_eq(buf, "one", 3);
	path_of(one, path);
	f = fopen(path, "r+e");
	ck_assert_ptr_nonnull(f);
	ck_assert_int_eq(fputc('O', f), 'O');
	(void)fclose(f);
	ck_assert_int_eq(chunk_get_fast(c, one, buf, &len), TALLY_ECORRUPT);
	ck_assert_int_eq(put(two, "two"), 0);
	path_of(two, other);
	ck_assert_int_eq(rename(other, path), 0);
	ck_assert_int_eq(chunk_get_fast(c, one, buf, &len), TALLY_ECORRUPT);

	/* A copy of the directory may have lost the checksum. */
	ck_assert_int_eq(put(one, "one"), 0);
	(void)removexattr(path, "user.tally.xxh3");
	ck_assert_int_eq(chunk_get_fast(c, one, buf, &len), 0);
}
END_TEST

START_TEST(cache_evicts_the_least_recently_used)
{
	enum { TWO_BLOCKS = 8192 };
	uint8_t third[BLOB_HASH_LEN];
	struct chunk_cache *cache;
	struct tally_errmsg msg;
	uint32_t len;

	chunk_hash(tally_bytes_str("third"), third);
	ck_assert_int_eq(chunk_cache_open(dir, TWO_BLOCKS, 0, &cache, &msg), 0);
	chunk_cache_put(cache, one, tally_bytes_str("one"));
	chunk_cache_put(cache, two, tally_bytes_str("two"));
	ck_assert(chunk_cache_get(cache, one, buf, &len));
	chunk_cache_put(cache, third, tally_bytes_str("third"));
	ck_assert_int_eq(get(two, "two"), TALLY_ENOTFOUND);
	chunk_cache_close(cache);

	ck_assert_int_eq(chunk_cache_open(dir, TWO_BLOCKS, 0, &cache, &msg), 0);
	ck_assert(chunk_cache_get(cache, one, buf, &len));
	ck_assert(chunk_cache_get(cache, third, buf, &len));
	chunk_cache_close(cache);

	/* The cache gives way when the disk is full. */
	ck_assert_int_eq(
	    chunk_cache_open(dir, TWO_BLOCKS, UINT64_C(1) << 62, &cache, &msg),
	    0);
	ck_assert_uint_eq(chunk_cache_trim(cache), 0);
	chunk_cache_close(cache);
}
END_TEST

START_TEST(full_disk_refuses_chunks)
{
	chunks_close(c);
	c = open_chunks(UINT64_MAX / 2);
	ck_assert_int_eq(put(one, "one"), TALLY_EFULL);
	ck_assert(!chunk_touch(c, one));
}
END_TEST

static struct chunk_stats collect(
    const uint8_t *used, size_t n, tally_msec grace_ms)
{
	struct chunk_stats s;

	ck_assert_int_eq(
	    chunk_collect(c, used, n, tally_bytes(NULL, 0), grace_ms, &s), 0);
	return s;
}

START_TEST(unused_chunk_is_collected_after_grace)
{
	struct chunk_stats s;
	tally_msec began;

	test_clock_freeze();
	ck_assert_int_eq(put(one, "one"), 0);
	ck_assert_int_eq(put(two, "two"), 0);
	began = tally_clock_mono_ms();
	s = collect(two, 1, 50);
	ck_assert_uint_eq(s.chunks, 2);
	ck_assert_uint_eq(s.bytes, 6);
	ck_assert_uint_eq(s.unused, 1);
	ck_assert_uint_eq(s.removed, 0); /* the grace period has just started */
	while (collect(two, 1, 50).removed == 0)
		test_clock_advance(1);
	ck_assert_int_ge(tally_clock_mono_ms() - began, 49);
	ck_assert_int_eq(get(one, "one"), TALLY_ENOTFOUND);
	ck_assert_int_eq(get(two, "two"), 0);
}
END_TEST

START_TEST(touch_restarts_grace)
{
	tally_msec touched = 0;

	test_clock_freeze();
	ck_assert_int_eq(put(one, "one"), 0);
	(void)collect(NULL, 0, 100);
	for (int i = 0; i < 3; i++) {
		test_clock_advance(20);
		(void)collect(NULL, 0, 1000000);
		touched = tally_clock_mono_ms();
		ck_assert(chunk_touch(c, one));
	}
	while (collect(NULL, 0, 100).removed == 0)
		test_clock_advance(1);
	ck_assert_int_ge(tally_clock_mono_ms() - touched, 99);
}
END_TEST

START_TEST(hashes_are_sorted_once)
{
	uint8_t h[4][BLOB_HASH_LEN];

	memcpy(h[0], two, sizeof(two));
	memcpy(h[1], one, sizeof(one));
	memcpy(h[2], two, sizeof(two));
	memcpy(h[3], one, sizeof(one));
	ck_assert_uint_eq(chunk_sort(h[0], 4), 2);
	ck_assert_int_lt(memcmp(h[0], h[1], sizeof(one)), 0);
	ck_assert(chunk_among(h[0], 2, one) && chunk_among(h[0], 2, two));
	ck_assert(!chunk_among(h[0], 0, one));
	ck_assert_uint_eq(chunk_sort(NULL, 0), 0);
}
END_TEST

/* --- split chunks; each is a prefix of log_data */

enum { BASE = 200000, LINE = 100 };
static uint8_t log_data[2 * BASE];

static void log_hash(size_t len, uint8_t out[BLOB_HASH_LEN])
{
	chunk_hash(tally_bytes(log_data, len), out);
}

/* Get the path of a chunk, with a suffix. */
static const char *log_path(size_t len, const char *suffix)
{
	static char path[300];
	uint8_t hash[BLOB_HASH_LEN];

	log_hash(len, hash);
	path_of(hash, path);
	(void)snprintf(path + strlen(path), 10, "%s", suffix);
	return path;
}

static bool log_is_split(size_t len)
{
	struct stat st;

	ck_assert_int_eq(stat(log_path(len, ""), &st), 0);
	return S_ISDIR(st.st_mode);
}

static void log_put(size_t len)
{
	uint8_t hash[BLOB_HASH_LEN];

	log_hash(len, hash);
	ck_assert_int_eq(
	    chunk_put_shared(c, hash, tally_bytes(log_data, len)), 0);
}

static int log_get(size_t len)
{
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t got = 0;
	int err;

	log_hash(len, hash);
	err = chunk_get_fast(c, hash, buf, &got);
	ck_assert_int_eq(chunk_get(c, hash, buf, &got), err);
	ck_assert(err || (got == len && memcmp(buf, log_data, len) == 0));
	return err;
}

/* Store a base and two split chunks. */
static void log_start(void)
{
	uint64_t seed = 1;

	for (size_t i = 0; i < sizeof(log_data); i++)
		log_data[i] = (uint8_t)(run_rand(&seed) >> 32);
	for (size_t lines = 0; lines < 3; lines++) {
		log_put(BASE + lines * LINE);
		ck_assert_int_eq(log_is_split(BASE + lines * LINE), lines > 0);
	}
}

static void assert_no_temporary_files(void)
{
	char path[256];

	(void)snprintf(path, sizeof(path), "%s/tmp", dir);
	ck_assert_int_eq(rmdir(path), 0);
}

START_TEST(split_chunk_outlives_its_predecessors)
{
	uint8_t last[BLOB_HASH_LEN];
	struct chunk_stats stats;
	struct stat st;

	log_start();
	ck_assert_int_eq(stat(log_path(BASE + 2 * LINE, "/tail"), &st), 0);
	ck_assert_int_eq(st.st_size, 2 * LINE);
	for (size_t lines = 0; lines < 3; lines++)
		ck_assert_int_eq(log_get(BASE + lines * LINE), 0);
	log_hash(BASE + 2 * LINE, last);
	ck_assert_int_eq(
	    chunk_collect(c, last, 1, tally_bytes(NULL, 0), 60000, &stats), 0);
	ck_assert_uint_eq(stats.bytes, BASE + 2 * (BASE / 3) + 3 * LINE);
	ck_assert_int_eq(
	    chunk_collect(c, last, 1, tally_bytes(NULL, 0), 0, &stats), 0);
	ck_assert_uint_eq(stats.removed, 2);
	ck_assert_int_eq(
	    chunk_collect(c, last, 1, tally_bytes(NULL, 0), 0, &stats), 0);
	ck_assert_uint_eq(stats.bytes, BASE + 2 * LINE);
	ck_assert_int_eq(log_get(BASE + LINE), TALLY_ENOTFOUND);
	log_put(BASE + 3 * LINE);
	ck_assert(log_is_split(BASE + 3 * LINE));
	chunks_close(c);
	c = open_chunks(0);
	ck_assert(chunk_touch(c, last) && chunk_prefetch(c, last));
	chunk_remove(c, last);
	ck_assert(!chunk_touch(c, last));
	ck_assert_int_eq(log_get(BASE + 3 * LINE), 0);
	assert_no_temporary_files();
}
END_TEST

START_TEST(tails_cost_no_more_than_a_new_base)
{
	unsigned whole = 0;

	log_start();
	for (size_t lines = 3; lines < 60; lines++) {
		log_put(BASE + lines * LINE);
		whole += !log_is_split(BASE + lines * LINE);
		ck_assert_int_eq(log_get(BASE + lines * LINE), 0);
	}
	ck_assert_uint_eq(whole, 2);
	assert_no_temporary_files();
}
END_TEST

START_TEST(only_an_extension_is_split)
{
	log_start();
	log_data[BASE - 1] ^= 1;
	log_put(BASE + 3 * LINE);
	log_put(BASE - LINE);
	ck_assert(!log_is_split(BASE + 3 * LINE) && !log_is_split(BASE - LINE));
	ck_assert_int_eq(log_get(BASE + 3 * LINE), 0);
	ck_assert_int_eq(log_get(BASE - LINE), 0);
	assert_no_temporary_files();
}
END_TEST

START_TEST(corrupt_split_chunk_is_replaced_and_not_extended)
{
	log_start();
	log_put(BASE + 2 * LINE); /* an intact one is retained */
	ck_assert(log_is_split(BASE + 2 * LINE));
	ck_assert_int_eq(unlink(log_path(BASE + LINE, "/tail")), 0);
	ck_assert_int_eq(log_get(BASE + LINE), TALLY_ECORRUPT);
	ck_assert_int_eq(truncate(log_path(BASE, ""), 0), 0);
	ck_assert_int_eq(truncate(log_path(BASE, ""), BASE), 0);
	ck_assert_int_eq(log_get(BASE + 2 * LINE), TALLY_ECORRUPT);
	for (size_t lines = 3; lines > 0; lines--) {
		log_put(BASE + lines * LINE);
		ck_assert_int_eq(log_get(BASE + lines * LINE), 0);
	}
	assert_no_temporary_files();
}
END_TEST

START_TEST(interrupted_split_chunk_is_removed_at_startup)
{
	char tmp[256];

	log_start();
	(void)snprintf(tmp, sizeof(tmp), "%s/tmp/1", dir);
	ck_assert_int_eq(rename(log_path(BASE + LINE, ""), tmp), 0);
	chunks_close(c);
	c = open_chunks(0);
	assert_no_temporary_files();
	ck_assert_int_eq(log_get(BASE), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {split_chunk_outlives_its_predecessors,
	    tails_cost_no_more_than_a_new_base, only_an_extension_is_split,
	    corrupt_split_chunk_is_replaced_and_not_extended,
	    interrupted_split_chunk_is_removed_at_startup,
	    stored_chunk_reads_back, a_full_chunk_fits_and_no_more,
	    corruption_is_detected_and_repaired,
	    fast_reads_detect_corrupt_and_misplaced_files,
	    cache_evicts_the_least_recently_used, full_disk_refuses_chunks,
	    unused_chunk_is_collected_after_grace, touch_restarts_grace,
	    hashes_are_sorted_once};

	return RUN_TESTS_WITHIN("chunk", on_open, on_close, tests);
}
