/* SPDX-License-Identifier: Apache-2.0
 *
 * What the daemon counts. Any thread may add, set and observe: values are
 * relaxed atomics, one a cache line, and nothing is ordered by them. The ring
 * of samples behind rates and history belongs to H: metrics_tick and every
 * metrics_render_* that shows rates are called there only.
 *
 * metrics_table.h lists all metrics.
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

/* What operations are counted by; in the order of METRIC_OPS_VALUES... */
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

enum { METRICS_BUCKETS_MAX = 18 }; /* with the last one, +Inf */

/* A histogram as it was at one moment. */
struct metrics_hist_view {
	uint64_t counts[METRICS_BUCKETS_MAX]; /* not cumulative */
	uint64_t count;
	uint64_t sum; /* ns, or what was observed */
};

/* Everything to zero. Before other threads run; real_ns is when the process
 * was started. */
void metrics_init(tally_nsec real_ns);

void metrics_add(enum metric m, uint64_t n);
void metrics_sub(enum metric m, uint64_t n); /* gauges only */
/* Also for counters that somebody else keeps (HTTP, raft). */
void metrics_set(enum metric m, uint64_t v);
uint64_t metrics_get(enum metric m);
/* ns for histograms of seconds, else a number. */
void metrics_observe(enum metric_hist h, uint64_t v);
void metrics_hist_get(enum metric_hist h, struct metrics_hist_view *out_view);

static inline void metrics_ops(enum metrics_category c, uint64_t n)
{
	metrics_add((enum metric)(METRIC_OPS_VALUES + (int)c), n);
}

/* Read memory, processor time and descriptors of this process. */
void metrics_refresh_process(void);

/* Once a second, and once at start. */
void metrics_tick(tally_msec mono_ms, tally_nsec real_ns);
/* Operations per second over the last so many seconds, or over what there is
 * if that is less. */
double metrics_rate(enum metrics_category c, unsigned seconds);

/* "values", "cache", ...; TALLY_EINVAL for another name. */
int metrics_category_parse(struct tally_bytes name,
    enum metrics_category *out_category) TALLY_MUST_CHECK;
const char *metrics_category_name(enum metrics_category c);
/* "1m", "5m", "1h"; TALLY_EINVAL for another name. */
int metrics_window_parse(
    struct tally_bytes name, enum metrics_window *out_window) TALLY_MUST_CHECK;

/* --- render.c; all append, and leave their failure in out->err */

/* Prometheus text 0.0.4. */
void metrics_render_prometheus(struct tally_buf *out);
/* One flat JSON object: a name (family, or family_value where there is a
 * label) to its number, histograms to {"count","sum","p50","p90","p99"}. */
void metrics_render_json(struct tally_buf *out);
/* {"values":{"1s":n,"10s":n,"60s":n},...} */
void metrics_render_rates(struct tally_buf *out);
/* {"op_vs":n,...}: the rates of the last 10 s. */
void metrics_render_admin(struct tally_buf *out);
/* CSV with a header, oldest row first; at most 60 rows. */
void metrics_render_history(struct tally_buf *out, enum metrics_window w);
/* How many there were so far, and a line end. */
void metrics_render_ops(struct tally_buf *out, enum metrics_category c);

#endif
