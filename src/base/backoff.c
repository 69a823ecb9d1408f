// SPDX-License-Identifier: Apache-2.0
/* Exponential backoff. */
#include <config.h>

#include "base/backoff.h"

#include <limits.h>
#include <sys/param.h>

unsigned tally_backoff_next(struct tally_backoff *b, int64_t seed)
{
	const uint64_t doubled = (uint64_t)b->first_ms << MIN(b->failures, 32u);
	const unsigned ceiling = (unsigned)MIN(doubled, b->max_ms);
	/* Fibonacci hashing, because a coarse clock has constant low bits. */
	const uint64_t hash = (uint64_t)seed * UINT64_C(0x9e3779b97f4a7c15);

	if (b->failures < UINT_MAX)
		b->failures++;
	return ceiling - (unsigned)(hash >> 32) % (ceiling / 2 + 1);
}
