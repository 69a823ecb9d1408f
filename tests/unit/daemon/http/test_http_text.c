// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <string.h>

#include "daemon/http/http.h"

static struct tally_bytes B(const char *s) {
	return tally_bytes_str(s);
}

START_TEST(escapes_are_decoded)
{
	static const struct {
		const char *in;
		int rc;
		const char *out;
	} cases[] = {
	    {"a%2Fb%2fc", 0, "a/b/c"},
	    {"a+b", 0, "a+b"},
	    {"a+b%2B", 0, "a+b+"},
	    {"", 0, ""},
	    {"%", TALLY_EINVAL, ""},
	    {"%4", TALLY_EINVAL, ""},
	    {"ok%g1", TALLY_EINVAL, ""},
	    {"%1g", TALLY_EINVAL, ""},
	    {"%+1", TALLY_EINVAL, ""},
	};
	struct tally_buf b;

	tally_buf_init(&b, 100);
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
		tally_buf_reset(&b);
		tally_buf_str(&b, "x");
		ck_assert_int_eq(
		    http_unescape(B(cases[i].in), &b), cases[i].rc);
		tally_buf_u8(&b, 0);
		ck_assert_str_eq((char *)b.p + 1, cases[i].out);
	}
	tally_buf_reset(&b);
	ck_assert_int_eq(http_unescape(B("%00"), &b), 0);
	ck_assert_uint_eq(b.len, 1);
	ck_assert_uint_eq(b.p[0], 0);
	tally_buf_fini(&b);
	tally_buf_init(&b, 2);
	ck_assert_int_eq(http_unescape(B("abc"), &b), TALLY_ETOOBIG);
	tally_buf_reset(&b); /* applies to the decoded size */
	ck_assert_int_eq(http_unescape(B("%01%02"), &b), 0);
	tally_buf_fini(&b);
}
END_TEST

START_TEST(ranges_are_resolved)
{
	static const struct {
		const char *header;
		uint64_t size;
		int rc;
		uint64_t first;
		uint64_t count;
	} cases[] = {
	    {"bytes=0-0", 10, 0, 0, 1},
	    {"bytes=3-", 10, 0, 3, 7},
	    {"BYTES=3-99", 10, 0, 3, 7},
	    {"bytes=-3", 10, 0, 7, 3},
	    {"bytes=-99", 10, 0, 0, 10},
	    {"bytes=9-99999999999999999999999", 10, 0, 9, 1},
	    {"bytes=10-", 10, TALLY_ERANGE, 0, 0},
	    {"bytes=99999999999999999999999-", 10, TALLY_ERANGE, 0, 0},
	    {"bytes=0-", 0, TALLY_ERANGE, 0, 0},
	    {"bytes=-1", 0, TALLY_ERANGE, 0, 0},
	    {"bytes=-0", 10, TALLY_ERANGE, 0, 0},
	    {"bytes=5-4", 10, TALLY_ENOTFOUND, 0, 0},
	    {"bytes=-", 10, TALLY_ENOTFOUND, 0, 0},
	    {"bytes=", 10, TALLY_ENOTFOUND, 0, 0},
	    {"bytes=1", 10, TALLY_ENOTFOUND, 0, 0},
	    {"bytes=0-1,3-4", 10, TALLY_ENOTFOUND, 0, 0},
	    {"bytes=a-b", 10, TALLY_ENOTFOUND, 0, 0},
	    {"lines=0-1", 10, TALLY_ENOTFOUND, 0, 0},
	};
	uint64_t first, count;

	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
		first = count = 0;
		ck_assert_int_eq(http_range(B(cases[i].header), cases[i].size,
				     &first, &count),
		    cases[i].rc);
		ck_assert_uint_eq(first, cases[i].first);
		ck_assert_uint_eq(count, cases[i].count);
	}
	ck_assert_int_eq(
	    http_range((struct tally_bytes){NULL, 0}, 10, &first, &count),
	    TALLY_ENOTFOUND);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {escapes_are_decoded, ranges_are_resolved};

	return RUN_TESTS("http_text", tests);
}
