/* SPDX-License-Identifier: Apache-2.0
 *
 * Exponential backoff with a cap and jitter. It neither sleeps nor reads a
 * clock, so it serves blocking loops, timers and simulations alike:
 *
 *	struct tally_backoff b = {.first_ms = 100, .max_ms = 5000};
 *
 *	while (attempt() != 0)
 *		pause_ms(tally_backoff_next(&b, tally_clock_mono_ns()));
 */
#ifndef TALLY_BASE_BACKOFF_H
#define TALLY_BASE_BACKOFF_H

#include <stdint.h>

struct tally_backoff {
	unsigned first_ms, max_ms;
	unsigned failures; /* since the last reset */
};

/* Count a failure and return the milliseconds to wait before the next attempt.
 *
 * The ceiling starts at first_ms and doubles with each failure up to max_ms.
 * The result lies between half the ceiling and the ceiling. seed selects it:
 * any value that differs between competing callers, such as a time in
 * nanoseconds. A seed of 0 selects the ceiling itself. */
unsigned tally_backoff_next(struct tally_backoff *b, int64_t seed);

/* Like tally_backoff_next, during an outage that has lasted elapsed_ms. The
 * ceiling is at least a sixteenth of that time, up to two seconds. A fleet thus
 * adds little to an election, and spares a cluster that returns after hours. */
unsigned tally_backoff_outage(
    struct tally_backoff *b, int64_t elapsed_ms, int64_t seed);

/* Start again from first_ms, after a success. */
static inline void tally_backoff_reset(struct tally_backoff *b)
{
	b->failures = 0;
}

#endif
