// SPDX-License-Identifier: Apache-2.0
/* The window of uncommitted entries, for given commit times. */
#include <config.h>

#include "daemon/consensus/pipeline.h"

#include "base/clock.h"
#include "lib/run.h"

static struct pipeline with_round_trip(int64_t us)
{
	struct pipeline p = {0};

	for (unsigned i = 0; i < PIPELINE_SAMPLES; i++)
		pipeline_sample(&p, us * NS_PER_US);
	return p;
}

/* Submit entries as early as possible, without any commit. Returns the time of
 * the last one. */
static int64_t fill(struct pipeline *p, size_t bytes)
{
	int64_t now_ms = 0, pause_ms;

	while ((pause_ms = pipeline_pause_ms(p, 0)) != PIPELINE_FULL) {
		ck_assert_int_eq(pipeline_pause_ms(p, pause_ms), 0);
		now_ms += pause_ms;
		pipeline_add(p, bytes);
	}
	return now_ms;
}

START_TEST(a_short_or_unknown_round_trip_allows_two_entries)
{
	struct pipeline all[] = {
	    {0}, with_round_trip(300), with_round_trip(2900)};

	for (unsigned i = 0; i < sizeof(all) / sizeof(*all); i++) {
		ck_assert_int_eq(fill(&all[i], 100), 0);
		ck_assert_uint_eq(all[i].entries, 2);
		ck_assert_int_eq(
		    pipeline_pause_ms(&all[i], 60000), PIPELINE_FULL);
	}
}
END_TEST

START_TEST(entries_are_spread_over_a_long_round_trip)
{
	struct pipeline near = with_round_trip(50000);
	struct pipeline far = with_round_trip(300000);

	ck_assert_int_eq(fill(&near, 100), 48);
	ck_assert_uint_eq(near.entries, 50);
	pipeline_remove(&near, 100);
	ck_assert_int_eq(pipeline_pause_ms(&near, 7), 0);
	ck_assert_int_ge(fill(&far, 100), 300);
	ck_assert_uint_eq(far.entries, PIPELINE_ENTRIES_MAX);
}
END_TEST

START_TEST(one_fast_commit_closes_the_window)
{
	struct pipeline p = with_round_trip(50000);

	pipeline_sample(&p, NS_PER_MS);
	for (unsigned i = 1; i < PIPELINE_SAMPLES; i++)
		pipeline_sample(&p, 50 * NS_PER_MS);
	fill(&p, 100);
	ck_assert_uint_eq(p.entries, 2);
	pipeline_sample(&p, 50 * NS_PER_MS);
	fill(&p, 100);
	ck_assert_uint_eq(p.entries, 50);
}
END_TEST

START_TEST(large_entries_are_limited_by_their_size)
{
	struct pipeline p = with_round_trip(50000), q = p;

	fill(&p, PIPELINE_BYTES_MAX / 8);
	ck_assert_uint_eq(p.entries, 8);
	fill(&q, PIPELINE_BYTES_MAX);
	ck_assert_uint_eq(q.entries, 2);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    a_short_or_unknown_round_trip_allows_two_entries,
	    entries_are_spread_over_a_long_round_trip,
	    one_fast_commit_closes_the_window,
	    large_entries_are_limited_by_their_size};

	return RUN_TESTS("pipeline", tests);
}
