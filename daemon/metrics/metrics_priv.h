/* SPDX-License-Identifier: Apache-2.0
 *
 * Between metrics.c, which keeps the numbers, and render.c.
 */
#ifndef TALLY_DAEMON_METRICS_METRICS_PRIV_H
#define TALLY_DAEMON_METRICS_METRICS_PRIV_H

#include "daemon/metrics/metrics.h"

enum metrics_type {
	METRICS_COUNTER,
	METRICS_COUNTER_NS,
	METRICS_GAUGE,
	METRICS_GAUGE_NS,
};

/* Upper bounds, inclusive; the bucket behind the last is +Inf. */
struct metrics_bounds {
	const uint64_t *upto;
	size_t n;
	bool is_ns;
};

extern const struct metrics_bounds metrics_hist_bounds[METRICS_H_N];

/* One second of the past. */
struct metrics_sample {
	tally_msec mono_ms;
	tally_nsec real_ns;
	uint64_t ops[METRICS_CATEGORIES];
};

/* How many samples were ever taken; the newest is this less one. */
uint64_t metrics_samples(void);
/* NULL if it is too old or not there yet. Valid until the next tick. */
const struct metrics_sample *metrics_sample_at(uint64_t seq);

#endif
