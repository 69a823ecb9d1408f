// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fail.h"
#include "lib/run.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <signal.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/file.h"
#include "base/list.h"
#include "base/mem.h"
#include "base/hash.h"
#include "base/thread.h"

START_TEST(err_maps_to_errno_and_status)
{
	ck_assert_int_eq(tally_err_errno(TALLY_ECOMPARE), ECANCELED);
	ck_assert_int_eq(tally_err_http(TALLY_ECOMPARE), 409);
	ck_assert_int_eq(tally_err_errno(TALLY_EFULL), ENOSPC);
	ck_assert_int_eq(tally_err_http(TALLY_EFULL), 507);
	ck_assert_int_eq(tally_err_http(12345), 500);
	ck_assert_int_eq(tally_err_errno(12345), EIO);
}
END_TEST

START_TEST(err_names_read_back)
{
#define X(name, code, sys, http, text)                                         \
	ck_assert_int_eq(tally_err_by_name(#name), name);
#include "base/err_table.h"
#undef X
	ck_assert_int_eq(tally_err_by_name("TALLY_ENOSUCH"), 0);
}
END_TEST

START_TEST(errmsg_prefix_keeps_text)
{
	struct tally_errmsg m;

	ck_assert_int_eq(
	    tally_fail(&m, TALLY_EIO, "cannot read %s", "x"), TALLY_EIO);
	tally_fail_prefix(&m, "line %d", 3);
	ck_assert_str_eq(m.text, "line 3: cannot read x");
	ck_assert_int_eq(tally_fail(NULL, TALLY_EIO, "no message"), TALLY_EIO);
}
END_TEST

START_TEST(buf_refuses_over_limit_and_sticks)
{
	struct tally_buf b;

	tally_buf_init(&b, 10);
	tally_buf_str(&b, "12345");
	tally_buf_str(&b, "67890");
	ck_assert_int_eq(b.err, 0);
	tally_buf_u8(&b, 1);
	ck_assert_int_eq(b.err, TALLY_ETOOBIG);
	ck_assert_uint_eq(b.len, 10);
	tally_buf_reset(&b);
	tally_buf_str(&b, "x");
	ck_assert_int_eq(b.err, 0);
	tally_buf_fini(&b);
}
END_TEST

START_TEST(buf_survives_a_failed_allocation)
{
	struct tally_buf b;

	tally_buf_init(&b, 1 << 20);
	(void)fail_nth(FAIL_ALLOC, 1, 0);
	tally_buf_str(&b, "x");
	ck_assert_int_eq(b.err, TALLY_ENOMEM);
	(void)fail_nth(0, 0, 0);
	tally_buf_reset(&b);
	tally_buf_printf(&b, "%0300d", 7);
	ck_assert_int_eq(b.err, 0);
	ck_assert_uint_eq(b.len, 300);
	tally_buf_drop(&b, 299);
	ck_assert_int_eq(b.p[0], '7');
	tally_buf_fini(&b);
}
END_TEST

START_TEST(buf_takes_lines_in_parts)
{
	struct tally_bytes rest = tally_bytes_str("a\n\nbc");
	struct tally_buf b;

	tally_buf_init(&b, 10);
	ck_assert(tally_buf_line(&b, &rest));
	ck_assert_uint_eq(b.len, 1);
	ck_assert(tally_buf_line(&b, &rest));
	ck_assert_uint_eq(b.len, 1);
	ck_assert(!tally_buf_line(&b, &rest));
	ck_assert_uint_eq(rest.len, 0);
	ck_assert(!tally_buf_line(&b, &rest));
	rest = tally_bytes_str("d\n");
	ck_assert(tally_buf_line(&b, &rest));
	ck_assert_uint_eq(b.len, 4);
	ck_assert_mem_eq(b.p, "abcd", 4);
	tally_buf_fini(&b);
}
END_TEST

START_TEST(reader_stops_at_the_end)
{
	uint8_t p[7] = {1, 0, 0, 0, 0, 0, 0};
	struct tally_reader r = tally_reader(p, sizeof(p));

	ck_assert_uint_eq(rd_le32(&r), 1);
	ck_assert(!r.bad);
	ck_assert_uint_eq(rd_le32(&r), 0);
	ck_assert(r.bad);
	ck_assert_uint_eq(rd_u8(&r), 0);
}
END_TEST

START_TEST(integers_read_back)
{
	uint8_t p[8];

	put_le64(p, 0x1122334455667788);
	ck_assert_uint_eq(p[0], 0x88);
	ck_assert_uint_eq(get_le64(p), 0x1122334455667788);
	put_be64(p, 0x1122334455667788);
	ck_assert_uint_eq(p[0], 0x11);
	ck_assert_uint_eq(get_be64(p), 0x1122334455667788);
}
END_TEST

START_TEST(bytes_compare_like_strings)
{
	static const char *const order[] = {"", "a", "a-", "a0", "b", "\xff"};

	for (size_t i = 0; i < 6; i++)
		for (size_t j = 0; j < 6; j++) {
			int c = tally_bytes_cmp(tally_bytes_str(order[i]),
			    tally_bytes_str(order[j]));

			ck_assert_int_eq((c > 0) - (c < 0), (i > j) - (i < j));
		}
}
END_TEST

struct item {
	int v;
	struct list node;
};

START_TEST(list_keeps_order_and_splices)
{
	struct list a, b;
	struct item x[4];
	int sum = 0;

	list_init(&a);
	list_init(&b);
	for (int i = 0; i < 4; i++) {
		x[i].v = i;
		list_add_tail(i < 2 ? &a : &b, &x[i].node);
	}
	list_splice_tail(&a, &b);
	ck_assert(list_empty(&b));
	list_each_safe(p, tmp, &a)
	{
		sum = sum * 10 + list_of(p, struct item, node)->v;
		list_del(p);
	}
	ck_assert_int_eq(sum, 123);
	ck_assert_ptr_null(list_pop(&a));
}
END_TEST

START_TEST(clock_prints_dates)
{
	char s[32];

	tally_clock_rfc3339(1700000000123000000, s);
	ck_assert_str_eq(s, "2023-11-14T22:13:20.123Z");
	tally_clock_http_date(1700000000123000000, s);
	ck_assert_str_eq(s, "Tue, 14 Nov 2023 22:13:20 GMT");
}
END_TEST

START_TEST(clock_parses_rfc3339)
{
	static const char *const invalid[] = {"", "2026-12", "2026-12-25T",
	    "2026-12-25 14", "2026-12-25-nightly", "2026-12-25_14:30",
	    "2026-12-25 14:30:", "2026-12-25 14:30 CET", "2026-02-30T00:00:00Z",
	    "2026-12-25T24:00:00Z", "2026-12-25T14:30:00.Z",
	    "2026-12-25T14:30:00Zx", "2026-12-25T14:30:00+1",
	    "1970-01-01T00:00:00+01:00", "9999-01-01T00:00:00Z"};
	static const char *const brief[] = {"2026-12-25 14:30",
	    "2026-12-25T14:30", "2026-12-25 14:30:00", "2026-12-25T14:30Z",
	    "2026-12-25 14:30:00 UTC", "2026-12-25 15:30+01:00",
	    "2026-12-25 15:30:00.000000000 +0100"};
	const tally_nsec expected = INT64_C(1798209000) * NS_PER_S;
	tally_nsec ns;

	ck_assert(tally_clock_parse("2026-12-25T14:30:00Z", &ns));
	ck_assert_int_eq(ns, expected);
	ck_assert(
	    tally_clock_parse("2026-12-25 09:00:00.0000000129-05:30", &ns));
	ck_assert_int_eq(ns, expected + 12);
	for (size_t i = 0; i < sizeof(brief) / sizeof(brief[0]); i++)
		ck_assert_msg(
		    tally_clock_parse(brief[i], &ns) && ns == expected, "%s",
		    brief[i]);
	ck_assert(tally_clock_parse("2026-12-25", &ns));
	ck_assert_int_eq(ns, expected - INT64_C(52200) * NS_PER_S);
	for (size_t i = 0; i < sizeof(invalid) / sizeof(invalid[0]); i++)
		ck_assert_msg(
		    !tally_clock_parse(invalid[i], &ns), "%s", invalid[i]);
}
END_TEST

START_TEST(file_put_is_atomic)
{
	char *dir = run_tmpdir();
	char path[512], got[8] = "";
	struct stat st;
	FILE *f;

	(void)snprintf(path, sizeof(path), "%s/name", dir);
	ck_assert_int_eq(
	    tally_file_put(dir, "name", tally_bytes_str("older")), 0);
	ck_assert_int_eq(
	    tally_file_put(dir, "name", tally_bytes_str("new")), 0);
	f = fopen(path, "re");
	ck_assert_ptr_nonnull(f);
	ck_assert_uint_eq(fread(got, 1, sizeof(got), f), 3);
	(void)fclose(f);
	ck_assert_str_eq(got, "new");
	ck_assert_int_eq(stat(path, &st), 0);
	ck_assert_uint_eq(st.st_mode & 0777, 0600);
	/* Make the temporary file impossible to create. */
	(void)snprintf(path, sizeof(path), "%s/name.tmp", dir);
	ck_assert_int_eq(mkdir(path, 0700), 0);
	ck_assert_int_eq(
	    tally_file_put(dir, "name", tally_bytes_str("x")), TALLY_EISDIR);
	ck_assert_int_eq(tally_file_put(path, "no/name", tally_bytes_str("x")),
	    TALLY_ENOTFOUND);
	run_rmtree(dir);
	free(dir);
}
END_TEST

START_TEST(hash_matches_fnv1a_vector)
{
	uint64_t foo = tally_hash(tally_bytes_str("foo"));

	ck_assert_uint_eq(
	    tally_hash_add(foo, tally_bytes_str("bar")), 0x85944171f73967e8);
}
END_TEST

START_TEST(cond_wait_lasts_until_timeout)
{
	pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	tally_msec start = tally_clock_mono_ms();
	pthread_cond_t cond;

	tally_cond_init(&cond);
	(void)pthread_mutex_lock(&lock);
	while (tally_cond_wait_ms(&cond, &lock, 20))
		continue;
	(void)pthread_mutex_unlock(&lock);
	ck_assert_int_ge(tally_clock_mono_ms() - start, 20);
}
END_TEST

static void *get_signal_mask(void *mask)
{
	(void)pthread_sigmask(SIG_BLOCK, NULL, mask);
	return NULL;
}

START_TEST(only_the_new_thread_blocks_signals)
{
	pthread_t thread;
	sigset_t mask;

	ck_assert_int_eq(
	    tally_thread_start(&thread, "test", get_signal_mask, &mask), 0);
	(void)pthread_join(thread, NULL);
	ck_assert(sigismember(&mask, SIGTERM));
	(void)get_signal_mask(&mask);
	ck_assert(!sigismember(&mask, SIGTERM));
}
END_TEST

union variant {
	char first;
	uint64_t words[3];
};

[[gnu::noinline]] static void soil_stack(void)
{
	volatile uint8_t bytes[1024];

	for (size_t i = 0; i < sizeof(bytes); i++)
		bytes[i] = 0x55;
}

[[gnu::noinline]] static uint64_t read_other_member(char first)
{
	union variant v = {.first = first};
	const union variant *volatile opaque = &v;

	return opaque->words[2];
}

/* C does not promise this; see TALLY_C23 in contrib/m4/tally_build.m4. */
START_TEST(an_initializer_clears_all_of_a_union)
{
	soil_stack();
	ck_assert_uint_eq(read_other_member('x'), 0);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {err_maps_to_errno_and_status,
	    err_names_read_back, errmsg_prefix_keeps_text,
	    buf_refuses_over_limit_and_sticks, buf_survives_a_failed_allocation,
	    buf_takes_lines_in_parts, reader_stops_at_the_end,
	    integers_read_back, bytes_compare_like_strings,
	    list_keeps_order_and_splices, clock_prints_dates,
	    clock_parses_rfc3339, file_put_is_atomic, hash_matches_fnv1a_vector,
	    cond_wait_lasts_until_timeout, only_the_new_thread_blocks_signals,
	    an_initializer_clears_all_of_a_union};

	return RUN_TESTS("base", tests);
}
