// SPDX-License-Identifier: Apache-2.0
/* Tests of exponential backoff. */
#include <config.h>

#include "base/backoff.h"

#include "lib/run.h"

START_TEST(backoff_doubles_up_to_its_cap_and_resets)
{
	struct tally_backoff b = {.first_ms = 100, .max_ms = 500};

	for (unsigned ms = 100; ms < 500; ms *= 2)
		ck_assert_uint_eq(tally_backoff_next(&b, 0), ms);
	for (int i = 0; i < 100; i++)
		ck_assert_uint_eq(tally_backoff_next(&b, 0), 500);
	tally_backoff_reset(&b);
	ck_assert_uint_eq(tally_backoff_next(&b, 0), 100);
}
END_TEST

START_TEST(jitter_covers_the_upper_half_even_with_a_coarse_clock)
{
	struct tally_backoff b = {.first_ms = 8, .max_ms = 8};
	unsigned seen = 0;

	for (int64_t ms = 1; ms < 100; ms++)
		seen |= 1u << tally_backoff_next(&b, ms * 1000000);
	ck_assert_uint_eq(seen, 0x1f0);
}
END_TEST

START_TEST(the_ceiling_grows_with_an_outage)
{
	struct tally_backoff b = {.first_ms = 100, .max_ms = 100};

	ck_assert_uint_eq(tally_backoff_outage(&b, 1000, 0), 100);
	ck_assert_uint_eq(tally_backoff_outage(&b, 16000, 0), 1000);
	ck_assert_uint_eq(tally_backoff_outage(&b, INT64_MAX, 0), 2000);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    backoff_doubles_up_to_its_cap_and_resets,
	    jitter_covers_the_upper_half_even_with_a_coarse_clock,
	    the_ceiling_grows_with_an_outage,
	};

	return RUN_TESTS("backoff", tests);
}
