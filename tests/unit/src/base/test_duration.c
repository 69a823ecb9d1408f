// SPDX-License-Identifier: Apache-2.0
/* Tests of parsing and formatting durations. */
#include <config.h>

#include "base/duration.h"

#include "lib/run.h"

static uint64_t parse(const char *text, enum tally_duration_unit unit)
{
	uint64_t n = 0;

	ck_assert_msg(
	    tally_duration_parse(tally_bytes_str(text), unit, &n), "%s", text);
	return n;
}

START_TEST(duration_counts_the_unit_of_the_caller)
{
	ck_assert_uint_eq(parse("0", TALLY_DURATION_S), 0);
	ck_assert_uint_eq(parse("90", TALLY_DURATION_S), 90);
	ck_assert_uint_eq(parse("90", TALLY_DURATION_MS), 90);
	ck_assert_uint_eq(parse("90s", TALLY_DURATION_MS), 90000);
	ck_assert_uint_eq(parse("1h30m", TALLY_DURATION_S), 5400);
	ck_assert_uint_eq(parse("2000ms", TALLY_DURATION_S), 2);
	ck_assert_uint_eq(parse("1d1h1m1s1ms", TALLY_DURATION_MS), 90061001);
	ck_assert_uint_eq(
	    parse("18446744073709551615s", TALLY_DURATION_S), UINT64_MAX);
}
END_TEST

START_TEST(malformed_inexact_and_overflowing_durations_are_refused)
{
	static const char *const texts[] = {"", "s", "-1", "+1", " 1", "1 ",
	    "1.5s", "1h30", "1m1h", "1s1s", "1ms1s", "1x", "1sec", "1H",
	    "500ms", "18446744073709551616", "213503982334602d",
	    "1m18446744073709551615s"};
	uint64_t n = 7;

	for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
		ck_assert_msg(!tally_duration_parse(tally_bytes_str(texts[i]),
				  TALLY_DURATION_S, &n),
		    "%s", texts[i]);
	ck_assert_uint_eq(n, 7);
}
END_TEST

START_TEST(duration_shows_at_most_three_units)
{
	run_assert_text(tally_duration_format(-1).text, "0s");
	run_assert_text(tally_duration_format(61).text, "1m 1s");
	run_assert_text(tally_duration_format(3600).text, "1h 0m 0s");
	run_assert_text(tally_duration_format(90061).text, "1d 1h 1m");
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    duration_counts_the_unit_of_the_caller,
	    malformed_inexact_and_overflowing_durations_are_refused,
	    duration_shows_at_most_three_units,
	};

	return RUN_TESTS("duration", tests);
}
