// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fail.h"
#include "lib/run.h"
#include "fs/util/line.h"

#include <string.h>

static struct line l;

static void line_open(size_t max)
{
	line_init(&l, max);
}

/* Feed text; *rest is what was not taken yet. */
static enum line_what feed(struct tally_bytes *rest, char *out)
{
	struct tally_bytes line;
	enum line_what what = line_next(&l, rest, &line);

	out[0] = '\0';
	if (what == LINE_READY) {
		memcpy(out, line.p, line.len);
		out[line.len] = '\0';
	}
	return what;
}

START_TEST(split_lines_are_reassembled)
{
	static const char text[] = "one\ntwo words\n\nlast\n";
	static const char *const want[] = {"one", "two words", "", "last"};
	char out[32];

	for (size_t step = 1; step <= sizeof(text); step++) {
		size_t got = 0;

		line_open(100);
		for (size_t at = 0; at < strlen(text); at += step) {
			size_t n = strlen(text) - at;
			struct tally_bytes rest =
			    tally_bytes(text + at, n < step ? n : step);

			while (feed(&rest, out) == LINE_READY) {
				ck_assert_uint_lt(got, 4);
				ck_assert_str_eq(out, want[got++]);
			}
		}
		ck_assert_uint_eq(got, 4);
		ck_assert(!line_began(&l));
		line_fini(&l);
	}
}
END_TEST

static size_t command_len(const char *text)
{
	return line_command_len(tally_bytes_str(text));
}

START_TEST(command_ends_with_its_line_or_its_json_object)
{
	ck_assert_uint_eq(command_len(""), 0);
	ck_assert_uint_eq(command_len("a 1"), 0);
	ck_assert_uint_eq(command_len("a {\nb }\n"), 4);
	ck_assert_uint_eq(command_len("\n{\n"), 1);
	ck_assert_uint_eq(command_len(" {\n{\n}\n}\n{}"), 9);
	ck_assert_uint_eq(command_len("{}"), 2);
	ck_assert_uint_eq(command_len("{\n{}\n"), 0);
	ck_assert_uint_eq(command_len("{\"\\\"}\"\n"), 0);
	ck_assert_uint_eq(command_len("{\"{\\\\\"}\nx"), 8);
}
END_TEST

START_TEST(line_is_not_returned_twice)
{
	struct tally_bytes rest = tally_bytes_str("on");
	char out[32];

	line_open(100);
	ck_assert_int_eq(feed(&rest, out), LINE_NONE);
	rest = tally_bytes_str("e\n");
	ck_assert_int_eq(feed(&rest, out), LINE_READY);
	ck_assert_str_eq(out, "one");
	ck_assert(!line_began(&l));
	ck_assert_int_eq(feed(&rest, out), LINE_NONE);
	line_fini(&l);
}
END_TEST

START_TEST(limit_excludes_the_newline)
{
	struct tally_bytes rest = tally_bytes_str("12345\n123456\n1\n");
	char out[32];

	line_open(5);
	ck_assert_int_eq(feed(&rest, out), LINE_READY);
	ck_assert_str_eq(out, "12345");
	ck_assert_int_eq(feed(&rest, out), LINE_TOO_LONG);
	ck_assert_int_eq(feed(&rest, out), LINE_READY);
	ck_assert_str_eq(out, "1");
	ck_assert_int_eq(feed(&rest, out), LINE_NONE);
	rest = tally_bytes_str("1234");
	ck_assert_int_eq(feed(&rest, out), LINE_NONE);
	rest = tally_bytes_str("5\n");
	ck_assert_int_eq(feed(&rest, out), LINE_READY);
	ck_assert_str_eq(out, "12345");
	rest = tally_bytes_str("1234");
	ck_assert_int_eq(feed(&rest, out), LINE_NONE);
	rest = tally_bytes_str("56\nx\n");
	ck_assert_int_eq(feed(&rest, out), LINE_TOO_LONG);
	ck_assert_int_eq(feed(&rest, out), LINE_READY);
	ck_assert_str_eq(out, "x");
	rest = tally_bytes_str("123456");
	ck_assert_int_eq(feed(&rest, out), LINE_TOO_LONG);
	ck_assert_uint_eq(rest.len, 0);
	ck_assert(!line_began(&l));
	line_fini(&l);
}
END_TEST

START_TEST(allocation_failure_is_reported)
{
	struct tally_bytes rest = tally_bytes_str("abc");
	char out[32];

	line_open(100);
	(void)fail_nth(FAIL_ALLOC, 1, 0);
	ck_assert_int_eq(feed(&rest, out), LINE_NOMEM);
	(void)fail_nth(0, 0, 0);
	rest = tally_bytes_str("x\n");
	ck_assert_int_eq(feed(&rest, out), LINE_READY);
	ck_assert_str_eq(out, "x");
	line_fini(&l);
}
END_TEST

static void check_words(const char *text, const char *want)
{
	struct tally_bytes rest = tally_bytes_str(text);
	struct tally_buf all, word;
	int err;

	tally_buf_init(&all, 1000);
	tally_buf_init(&word, 1000);
	while ((err = line_word(&rest, &word)) == 0) {
		tally_buf_put(&all, word.p, word.len);
		tally_buf_str(&all, "|");
		tally_buf_reset(&word);
	}
	if (err != TALLY_ENOTFOUND)
		tally_buf_str(&all, "!");
	tally_buf_u8(&all, 0);
	ck_assert_str_eq((const char *)all.p, want);
	tally_buf_fini(&all);
	tally_buf_fini(&word);
}

START_TEST(words_use_shell_quoting)
{
	check_words("", "");
	check_words("  \t ", "");
	check_words("a b", "a|b|");
	check_words("  a\t b  ", "a|b|");
	check_words("'a b' c", "a b|c|");
	check_words("\"a b\" c", "a b|c|");
	check_words("a\\ b c", "a b|c|");
	check_words("'a\\b'", "a\\b|");
	check_words("\"a\\\"b\\\\c\\d\"", "a\"b\\c\\d|");
	check_words("a'b'\"c\"d", "abcd|");
	check_words("''", "|");
	check_words("'a", "!");
	check_words("a \"b", "a|!");
	check_words("a\\", "a\\|");
}
END_TEST

START_TEST(trim_takes_blanks_off)
{
	struct tally_bytes s = line_trim(tally_bytes_str(" \ta b\r "));

	ck_assert_uint_eq(s.len, 3);
	ck_assert_int_eq(memcmp(s.p, "a b", 3), 0);
	ck_assert_uint_eq(line_trim(tally_bytes_str("  ")).len, 0);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {split_lines_are_reassembled,
	    command_ends_with_its_line_or_its_json_object,
	    line_is_not_returned_twice, limit_excludes_the_newline,
	    allocation_failure_is_reported, words_use_shell_quoting,
	    trim_takes_blanks_off};

	return RUN_TESTS("fs_line", tests);
}
