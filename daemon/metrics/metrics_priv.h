/* SPDX-License-Identifier: Apache-2.0
 *
 * Internals shared by metric storage and rendering.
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

/* Inclusive upper bounds, followed by an implicit +Inf bucket. */
struct metrics_bounds {
	const uint64_t *upto;
	size_t n;
	bool is_ns;
};

extern const struct metrics_bounds metrics_hist_bounds[METRICS_H_N];

/* A once-per-second sample of the operation counters. */
struct metrics_sample {
	tally_msec mono_ms;
	tally_nsec real_ns;
	uint64_t ops[METRICS_CATEGORIES];
};

/* Return the number of samples taken, which is the next sequence number. */
uint64_t metrics_samples(void);
/* Return a sample, valid until the next tick, or NULL if it is not in the
 * ring. */
const struct metrics_sample *metrics_sample_at(uint64_t seq);

#endif
