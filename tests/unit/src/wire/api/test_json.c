// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <string.h>

#include "wire/api/json.h"

static struct tally_buf out;

static void on_open(void)
{
	tally_buf_init(&out, 1 << 20);
}

static void on_close(void)
{
	tally_buf_fini(&out);
}

/* Check the compacted form of text; NULL expects a syntax error. */
static bool takes(const char *text, const char *want)
{
	struct tally_bytes in = tally_bytes_str(text);
	bool ok;

	tally_buf_reset(&out);
	ok = tally_json_take(&in, &out) && in.len == 0;
	return want ? ok && tally_bytes_eq(
				tally_buf_bytes(&out), tally_bytes_str(want))
		    : !ok;
}

START_TEST(values_stay_as_they_are)
{
	static const char *const same[] = {"0", "-0", "12345678901234567890",
	    "1.50e+09", "true", "false", "null", "\"\"", "[]", "{}",
	    "{\"path\":\"C:\\\\\",\"url\":\"http://x  y\",\"n\":1}",
	    "[\"a\\\\\",\"b c  d\",\"\\u00e4\\\"/*\"]"};

	for (size_t i = 0; i < sizeof(same) / sizeof(*same); i++)
		ck_assert_msg(takes(same[i], same[i]), "%s", same[i]);
	ck_assert(takes(
	    " { \"a b\" :\n[ 1 , { } ,\t2.0 ] }", "{\"a b\":[1,{},2.0]}"));
}
END_TEST

START_TEST(invalid_json_is_rejected)
{
	static const char *const bad[] = {"", " ", "0042", "01", "1.", ".5",
	    "+1", "1e", "-", "tru", "nul", "truex", "'a'", "\"a", "\"\n\"",
	    "\"\\x\"", "\"\\u12g4\"", "\"\\", "[1,]", "[1 2]", "[", "{\"a\"}",
	    "{\"a\":}", "{a:1}", "{\"a\":1,}", "{", "1 2",
	    "\357\273\2771", /* a byte order mark */
	    "/**/1", "[1]]", "NaN"};

	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
		ck_assert_msg(takes(bad[i], NULL), "%s", bad[i]);
}
END_TEST

START_TEST(depth_has_a_limit)
{
	char text[2 * TALLY_JSON_DEPTH_MAX + 3];

	memset(text, '[', sizeof(text));
	memset(text + TALLY_JSON_DEPTH_MAX, ']', TALLY_JSON_DEPTH_MAX);
	text[2 * TALLY_JSON_DEPTH_MAX] = '\0';
	ck_assert(takes(text, text));
	memset(text, '[', sizeof(text));
	memset(text + TALLY_JSON_DEPTH_MAX + 1, ']', TALLY_JSON_DEPTH_MAX + 1);
	text[2 * TALLY_JSON_DEPTH_MAX + 2] = '\0';
	ck_assert(takes(text, NULL));
}
END_TEST

static int find(const char *text, const char *name)
{
	tally_buf_reset(&out);
	return tally_json_find(tally_bytes_str(text), name, &out);
}

START_TEST(a_member_is_found)
{
	const char *text = " {\"x\":{\"data\":0}, \"data\" : [ 1, \"}\" ] ,"
			   "\"data\":2 } ";

	ck_assert_int_eq(find(text, "data"), 0);
	ck_assert(tally_bytes_eq(
	    tally_buf_bytes(&out), tally_bytes_str("[1,\"}\"]")));
	ck_assert_int_eq(find(text, "dat"), TALLY_ENOTFOUND);
	ck_assert_int_eq(find("{}", "data"), TALLY_ENOTFOUND);
	ck_assert_int_eq(find("[1]", "data"), TALLY_EINVAL);
	ck_assert_int_eq(find("{\"data\":0042}", "data"), TALLY_EINVAL);
	ck_assert_int_eq(find("{\"data\":1", "data"), TALLY_EINVAL);
	ck_assert_int_eq(find("{\"data\":1 \"a\":2}", "data"), TALLY_EINVAL);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {values_stay_as_they_are,
	    invalid_json_is_rejected, depth_has_a_limit, a_member_is_found};

	return RUN_TESTS_WITHIN("json", on_open, on_close, tests);
}
