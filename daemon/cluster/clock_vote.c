// SPDX-License-Identifier: Apache-2.0
/* Derives the cluster's time from the clocks of the voters. */
#include <config.h>

#include "daemon/cluster/clock_vote.h"

#include <stdlib.h>
#include <sys/param.h>

#include "wire/replication/msg.h"

static int reading_compare(const void *a, const void *b)
{
	const int64_t x = ((const struct clock_reading *)a)->system_ms;
	const int64_t y = ((const struct clock_reading *)b)->system_ms;

	return (x > y) - (x < y);
}

static bool is_close(int64_t a_ms, int64_t b_ms)
{
	return llabs(a_ms - b_ms) < CLOCK_TOLERANCE_MS;
}

static struct clock_decision single_time(int64_t time_ms, bool is_agreed)
{
	return (struct clock_decision){.is_known = true,
	    .is_agreed = is_agreed,
	    .earliest_ms = time_ms,
	    .latest_ms = time_ms};
}

struct clock_decision clock_vote(const struct clock_decision *prior,
    const struct clock_reading *voters, size_t n)
{
	struct clock_reading recent[MSG_MEMBERS_MAX];
	const struct clock_reading *low, *high;
	size_t count = 0;
	int64_t time_ms;

	tally_assert(n <= MSG_MEMBERS_MAX);
	for (size_t i = 0; i < n; i++)
		if (voters[i].is_known &&
		    voters[i].age_ms <= CLOCK_READING_AGE_MAX_MS)
			recent[count++] = voters[i];
	if (2 * count <= n)
		return *prior;
	qsort(recent, count, sizeof(*recent), reading_compare);
	low = &recent[(count - 1) / 2];
	high = &recent[count / 2];
	if (count > 2 || is_close(low->system_ms, high->system_ms))
		return single_time(low->system_ms, count > 1);
	if (!low->has_agreed || !high->has_agreed ||
	    !is_close(low->agreed_ms, high->agreed_ms))
		return (struct clock_decision){.is_known = true,
		    .earliest_ms = low->system_ms,
		    .latest_ms = high->system_ms};
	/* Adopting another node's value repeatedly would accumulate the errors
	 * of measurement. */
	time_ms =
	    prior->is_agreed && is_close(prior->earliest_ms, low->agreed_ms)
		? prior->earliest_ms
		: low->agreed_ms;
	return single_time(
	    MIN(MAX(time_ms, low->system_ms), high->system_ms), true);
}
