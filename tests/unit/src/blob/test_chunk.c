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
	    chunk_collect(c,
		&(struct chunk_collection){
		    .current = tally_bytes(used, n * BLOB_HASH_LEN),
		    .expired_ms = tally_clock_mono_ms() - grace_ms + 1,
		    .may_rewrite = true},
		&s),
	    0);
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

/* --- patches; each version is a change of the previous one */

enum { BASE = 200000, LINE = 100, BLOCK = 4096, VERSIONS = 300 };

static struct version {
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t len;
	bool is_patch;
} versions[VERSIONS];
static size_t nversions;
static uint8_t content[BLOB_CHUNK];
static uint64_t seed;

static void scramble(size_t at, size_t len)
{
	while (len--)
		content[at++] = (uint8_t)(run_rand(&seed) >> 32);
}

static const char *version_path(size_t i)
{
	static char path[300];

	path_of(versions[i].hash, path);
	(void)snprintf(path + strlen(path), 10, "%s",
	    versions[i].is_patch ? ".patch" : "");
	return path;
}

/* Store the first len bytes of the content as the next version. */
static bool version_put(uint32_t len)
{
	const struct tally_bytes data = tally_bytes(content, len);
	struct tally_buf patch = tally_buf(PATCH_FILE_MAX);
	struct version *v = &versions[nversions++];

	chunk_hash(data, v->hash);
	v->len = len;
	if (nversions > 1)
		chunk_make_patch(c, v->hash, data, v[-1].hash, NULL, &patch);
	v->is_patch = patch.len;
	ck_assert_int_eq(patch.len ? chunk_put_patch(c, v->hash, data,
					 tally_buf_bytes(&patch))
				   : chunk_put(c, v->hash, data),
	    0);
	tally_buf_fini(&patch);
	return v->is_patch;
}

/* Read a version in each way. */
static int version_get(size_t i)
{
	static uint8_t part[BLOB_CHUNK];
	const struct version *v = &versions[i];
	uint32_t len = 0;
	const int err = chunk_get_fast(c, v->hash, buf, &len);

	ck_assert_int_eq(chunk_get(c, v->hash, buf, &len), err);
	if (err)
		return err;
	ck_assert(chunk_has_hash(tally_bytes(buf, len), v->hash));
	ck_assert_uint_eq(chunk_length(c, v->hash), v->len);
	for (int k = 0; k < 3; k++) {
		const uint32_t at = (uint32_t)(run_rand(&seed) >> 32) % len;

		memset(part, 1, len);
		ck_assert_int_eq(
		    chunk_get_range(c, v->hash,
			(struct chunk_range){at, at + BLOCK}, part, &len),
		    0);
		ck_assert_mem_eq(
		    part + at, buf + at, len - at < BLOCK ? len - at : BLOCK);
	}
	return 0;
}

/* Store a base and two patches. */
static void versions_start(void)
{
	nversions = 0;
	seed = 1;
	memset(content, 0, sizeof(content));
	for (uint32_t lines = 0; lines < 3; lines++) {
		scramble(
		    lines ? BASE + (lines - 1) * LINE : 0, lines ? LINE : BASE);
		ck_assert_int_eq(version_put(BASE + lines * LINE), lines > 0);
	}
}

START_TEST(random_changes_cost_at_most_twice_their_patches)
{
	uint64_t patch_bytes = 0, whole_bytes = 0;
	uint32_t len = BASE + 2 * LINE;
	struct stat st;

	versions_start();
	while (nversions < VERSIONS) {
		const uint32_t n = (uint32_t)(run_rand(&seed) >> 32);
		const uint32_t size = 1 + n / 4 % 600;

		if (n % 8 == 0) /* a hole */
			len += size * 10;
		else if (n % 8 == 4)
			memset(content + (len -= size), 0, size);
		else if (n % 4 == 1)
			scramble((len += size) - size, size);
		else
			scramble(n % (len - size - 8), size + 8);
		(void)version_put(len);
		ck_assert_int_eq(stat(version_path(nversions - 1), &st), 0);
		if (versions[nversions - 1].is_patch)
			patch_bytes += patch_file_cost((size_t)st.st_size);
		else
			whole_bytes += len;
	}
	ck_assert_uint_gt(whole_bytes, 0);
	ck_assert_uint_lt(whole_bytes, patch_bytes * 11 / 10);
	ck_assert_uint_lt(patch_bytes, whole_bytes + len);
	for (size_t i = 0; i < VERSIONS; i++)
		ck_assert_int_eq(version_get(i), 0);
}
END_TEST

START_TEST(a_short_or_much_changed_chunk_is_whole)
{
	versions_start();
	ck_assert(version_put(BASE - 1));
	ck_assert(!version_put(BASE * 7 / 8));
	scramble(0, BASE / 2);
	ck_assert(!version_put(BASE));
	ck_assert(!version_put(LINE));
	ck_assert(!version_put(2 * LINE));
}
END_TEST

START_TEST(a_base_has_the_use_of_its_patches)
{
	struct chunk_collection what = {
	    .retained = tally_bytes(versions[2].hash, BLOB_HASH_LEN),
	    .expired_ms = INT64_MAX};
	struct chunk_stats s;

	versions_start();
	for (int i = 0; i < 2; i++)
		ck_assert_int_eq(chunk_collect(c, &what, &s), 0);
	ck_assert_uint_eq(s.removed, 1);
	ck_assert_uint_eq(s.bytes_by_use[CHUNK_RETAINED], BASE + BLOCK);
	ck_assert_int_eq(version_get(1), TALLY_ENOTFOUND);
	ck_assert_int_eq(version_get(2), 0);
	what = (struct chunk_collection){
	    .expired_ms = INT64_MAX, .only_counts = true};
	ck_assert_int_eq(chunk_collect(c, &what, &s), 0);
	ck_assert_uint_eq(s.bytes_by_use[CHUNK_UNUSED], BASE + BLOCK);
	ck_assert_uint_eq(collect(NULL, 0, 0).removed, 2);
}
END_TEST

START_TEST(an_expired_base_is_replaced_by_the_chunks_in_use)
{
	test_clock_freeze();
	versions_start();
	(void)collect(versions[2].hash, 1, 100);
	test_clock_advance(60);
	ck_assert(chunk_touch(c, versions[1].hash)); /* and its base */
	test_clock_advance(60);
	ck_assert_uint_eq(collect(versions[2].hash, 1, 100).removed, 0);
	ck_assert_int_eq(access(version_path(2), F_OK), 0);
	test_clock_advance(60);
	ck_assert_uint_eq(collect(versions[2].hash, 1, 100).removed, 2);
	ck_assert_uint_eq(chunk_usage(c).bytes, versions[2].len);
	ck_assert_int_eq(version_get(2), 0);
}
END_TEST

START_TEST(a_patch_does_not_retain_a_whole_copy)
{
	const struct tally_bytes data = tally_bytes(content, BASE + 2 * LINE);
	struct tally_buf patch = tally_buf(PATCH_FILE_MAX);
	const uint8_t *hash = versions[2].hash;
	uint32_t len;

	test_clock_freeze();
	versions_start();
	ck_assert_int_eq(chunk_get_patch(c, hash, buf, &len, &patch), 0);
	ck_assert_int_eq(chunk_put(c, hash, data), 0);
	(void)collect(NULL, 0, 100);
	test_clock_advance(100);
	ck_assert_int_eq(
	    chunk_put_patch(c, hash, data, tally_buf_bytes(&patch)), 0);
	ck_assert(chunk_touch(c, hash));
	(void)collect(NULL, 0, 100);
	ck_assert_uint_eq(chunk_usage(c).bytes, BASE + BLOCK);
	ck_assert_int_eq(version_get(2), 0);
	tally_buf_fini(&patch);
}
END_TEST

START_TEST(an_unreadable_patch_keeps_its_base)
{
	const struct chunk_collection what = {
	    .current = tally_bytes(versions[2].hash, BLOB_HASH_LEN),
	    .expired_ms = INT64_MAX};
	struct chunk_stats s;

	versions_start();
	ck_assert_int_eq(chunk_collect(c, &what, &s), 0);
	ck_assert_int_eq(unlink(version_path(2)), 0);
	ck_assert_int_eq(mkdir(version_path(2), 0700), 0);
	ck_assert_int_eq(chunk_collect(c, &what, &s), TALLY_EIO);
	ck_assert_int_eq(version_get(0), 0);
}
END_TEST

START_TEST(each_fault_of_a_patch_or_its_base_is_detected)
{
	for (size_t fault = 0; fault < 8; fault++) {
		const char *path;
		struct stat st;
		FILE *f;

		versions_start();
		path = version_path(fault % 2 ? 2 : 0);
		ck_assert_int_eq(stat(path, &st), 0);
		ck_assert_ptr_nonnull(f = fopen(path, "r+"));
		if (fault / 2 == 0)
			ck_assert_int_eq(unlink(path), 0);
		else if (fault / 2 == 1)
			ck_assert_int_eq(truncate(path, st.st_size / 2), 0);
		else if (!fseek(
			     f, fault / 2 == 2 ? 0 : st.st_size - 4, SEEK_SET))
			(void)fputs("rot!", f);
		ck_assert_int_eq(fclose(f), 0);
		ck_assert_int_ne(version_get(2), 0);
		ck_assert(fault / 2 || !chunk_exists(c, versions[2].hash));
	}
	/* Storing them again is the repair. */
	versions_start();
	ck_assert_int_eq(version_get(2), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    random_changes_cost_at_most_twice_their_patches,
	    a_short_or_much_changed_chunk_is_whole,
	    a_base_has_the_use_of_its_patches,
	    an_expired_base_is_replaced_by_the_chunks_in_use,
	    a_patch_does_not_retain_a_whole_copy,
	    an_unreadable_patch_keeps_its_base,
	    each_fault_of_a_patch_or_its_base_is_detected,
	    stored_chunk_reads_back, a_full_chunk_fits_and_no_more,
	    corruption_is_detected_and_repaired,
	    fast_reads_detect_corrupt_and_misplaced_files,
	    cache_evicts_the_least_recently_used, full_disk_refuses_chunks,
	    unused_chunk_is_collected_after_grace, touch_restarts_grace,
	    hashes_are_sorted_once};

	return RUN_TESTS_WITHIN("chunk", on_open, on_close, tests);
}
