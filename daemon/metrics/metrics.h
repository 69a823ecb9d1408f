/* SPDX-License-Identifier: Apache-2.0
 *
 * Daemon metrics, declared in metrics_table.h. Values are relaxed atomics that
 * any thread may update. The sample ring belongs to the API thread, which must
 * make all calls that involve ticks, rates or history.
 */
#ifndef TALLY_DAEMON_METRICS_METRICS_H
#define TALLY_DAEMON_METRICS_METRICS_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"

enum metric {
#define X(id, type, family, label, value, help) METRIC_##id,
#include "daemon/metrics/metrics_table.h"
	METRICS_N
};

enum metric_hist {
#define H(id, buckets, family, label, value, help) METRIC_H_##id,
#include "daemon/metrics/metrics_table.h"
	METRICS_H_N
};

/* Operation categories, in the same order as METRIC_OPS_*. */
enum metrics_category {
	METRICS_VALUES,
	METRICS_CACHE,
	METRICS_EVENTS,
	METRICS_SUBSCRIPTIONS,
	METRICS_BLOBS,
	METRICS_SYSTEM,
	METRICS_CATEGORIES
};

enum metrics_window { METRICS_1M, METRICS_5M, METRICS_1H };

enum { METRICS_BUCKETS_MAX = 18 }; /* including +Inf */

/* A snapshot of a histogram. */
struct metrics_hist_view {
	uint64_t counts[METRICS_BUCKETS_MAX]; /* not cumulative */
	uint64_t count;
	uint64_t sum; /* in the observed unit */
};

/* Reset all metrics and record the start time. Call before starting threads. */
void metrics_init(tally_nsec real_ns);

void metrics_add(enum metric m, uint64_t n);
void metrics_sub(enum metric m, uint64_t n); /* gauges only */
/* Set a gauge, or mirror a counter that another module maintains. */
void metrics_set(enum metric m, uint64_t v);
uint64_t metrics_get(enum metric m);
/* Record an observation; durations are in nanoseconds. */
void metrics_observe(enum metric_hist h, uint64_t v);
void metrics_hist_get(enum metric_hist h, struct metrics_hist_view *out_view);
/* Estimate a quantile (0 to 1) of a view of h, in the observed unit. */
double metrics_hist_quantile(
    enum metric_hist h, const struct metrics_hist_view *v, double part);

static inline void metrics_ops(enum metrics_category c, uint64_t n)
{
	metrics_add((enum metric)(METRIC_OPS_VALUES + (int)c), n);
}

/* Update the process_* metrics. */
void metrics_refresh_process(void);

/* Sample the operation counters. Call at startup and then once per second. */
void metrics_tick(tally_msec mono_ms, tally_nsec real_ns);
/* Return operations per second, averaged over at most `seconds`. */
double metrics_rate(enum metrics_category c, unsigned seconds);

const char *metrics_category_name(enum metrics_category c);

/* The renderers append to out and report errors in out->err. */

/* Prometheus text 0.0.4. */
void metrics_render_prometheus(struct tally_buf *out);
/* A flat JSON object keyed by family, or family_value for labelled metrics.
 * Histograms are {"count","sum","p50","p90","p99"}. */
void metrics_render_json(struct tally_buf *out);
/* {"values":{"1s":n,"10s":n,"60s":n},...} */
void metrics_render_rates(struct tally_buf *out);
/* {"op_vs":n,...}: the rates of the last 10 s. */
void metrics_render_admin(struct tally_buf *out);
/* CSV with a header, oldest row first; at most 60 rows. */
void metrics_render_history(struct tally_buf *out, enum metrics_window w);
/* The total operation count of one category, followed by a newline. */
void metrics_render_ops(struct tally_buf *out, enum metrics_category c);

/* Update METRIC_MEMORY_BYTES, which excludes mapped files, and
 * METRIC_PROCESS_RESIDENT_MEMORY. */
void metrics_refresh_memory(void);

#endif
