// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "base/buf.h"
#include "base/text.h"

static bool is_utf8(const char *s)
{
	return tally_utf8_valid(tally_bytes_str(s));
}

START_TEST(utf8_takes_every_length)
{
	ck_assert(tally_utf8_valid(tally_bytes(NULL, 0)));
	ck_assert(is_utf8("plain"));
	ck_assert(is_utf8("gr\xc3\xbc\xc3\x9f \xe2\x82\xac \xf0\x9f\x98\x80"));
	ck_assert(is_utf8("\xed\x9f\xbf \xee\x80\x80 \xf4\x8f\xbf\xbf"));
	ck_assert(tally_utf8_valid(tally_bytes("a\0b", 3)));
}
END_TEST

START_TEST(utf8_refuses_what_rfc_3629_refuses)
{
	static const char *const bad[] = {"\x80", "\xff", "\xc0\xaf",
	    "\xc1\xbf", "\xe0\x80\xaf", "\xe0\x9f\xbf", "\xed\xa0\x80",
	    "\xf0\x8f\xbf\xbf", "\xf4\x90\x80\x80", "\xf5\x80\x80\x80", "\xc3",
	    "\xe2\x82", "\xf0\x9f\x98", "\xc3(", "\xe2(\xac", "\xe2\x82(",
	    "\xf0\x9f\x98("};

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
		ck_assert_msg(!is_utf8(bad[i]), "case %zu", i);
}
END_TEST

START_TEST(base64_gives_known_answers)
{
	/* RFC 4648 section 10 */
	static const char *const rows[][2] = {{"", ""}, {"f", "Zg=="},
	    {"fo", "Zm8="}, {"foo", "Zm9v"}, {"foob", "Zm9vYg=="},
	    {"fooba", "Zm9vYmE="}, {"foobar", "Zm9vYmFy"}};
	struct tally_buf b;

	tally_buf_init(&b, 1024);
	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
		tally_buf_reset(&b);
		tally_base64_encode(tally_bytes_str(rows[i][0]), &b);
		ck_assert(tally_bytes_eq(
		    tally_buf_bytes(&b), tally_bytes_str(rows[i][1])));
		tally_buf_reset(&b);
		ck_assert_int_eq(
		    tally_base64_decode(tally_bytes_str(rows[i][1]), &b), 0);
		ck_assert(tally_bytes_eq(
		    tally_buf_bytes(&b), tally_bytes_str(rows[i][0])));
	}
	tally_buf_fini(&b);
}
END_TEST

START_TEST(base64_refuses_and_leaves_the_buffer)
{
	static const char *const bad[] = {"Z", "Zg", "Zg=", "Zg===", "Zm9v\n",
	    "Zm 9", "Zm9*", "Zm-_", "Zh==", "=Zg=", "Zg==Zg=="};
	struct tally_buf b;

	tally_buf_init(&b, 9);
	tally_buf_str(&b, "keep");
	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		ck_assert_msg(tally_base64_decode(
				  tally_bytes_str(bad[i]), &b) == TALLY_EINVAL,
		    "case %zu", i);
		ck_assert_uint_eq(b.len, 4);
	}
	ck_assert_int_eq(
	    tally_base64_decode(tally_bytes_str("Zm9vYmE="), &b), 0);
	ck_assert_uint_eq(b.len, 9);
	ck_assert_int_eq(
	    tally_base64_decode(tally_bytes_str("Zg=="), &b), TALLY_ETOOBIG);
	tally_buf_fini(&b);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {utf8_takes_every_length,
	    utf8_refuses_what_rfc_3629_refuses, base64_gives_known_answers,
	    base64_refuses_and_leaves_the_buffer};

	return RUN_TESTS("text", tests);
}
