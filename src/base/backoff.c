// SPDX-License-Identifier: Apache-2.0
/* Exponential backoff. */
#include <config.h>

#include "base/backoff.h"

#include <limits.h>
#include <sys/param.h>

enum { OUTAGE_DIVISOR = 16, OUTAGE_MAX_MS = 2000 };

unsigned tally_backoff_outage(
    struct tally_backoff *b, int64_t elapsed_ms, int64_t seed)
{
	const uint64_t doubled = (uint64_t)b->first_ms << MIN(b->failures, 32u);
	const int64_t least = MIN(elapsed_ms / OUTAGE_DIVISOR, OUTAGE_MAX_MS);
	/* Fibonacci hashing, because a coarse clock has constant low bits. */
	const uint64_t hash = (uint64_t)seed * UINT64_C(0x9e3779b97f4a7c15);
	unsigned ceiling = (unsigned)MIN(doubled, b->max_ms);

	if (ceiling < least)
		ceiling = (unsigned)least;
	if (b->failures < UINT_MAX)
		b->failures++;
	return ceiling - (unsigned)(hash >> 32) % (ceiling / 2 + 1);
}

unsigned tally_backoff_next(struct tally_backoff *b, int64_t seed)
{
	return tally_backoff_outage(b, 0, seed);
}
