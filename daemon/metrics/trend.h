/* SPDX-License-Identifier: Apache-2.0
 *
 * Thirty days of hourly totals, derived from the metrics. The CSV rendering is
 * also the format in which they are saved (doc/dev/FORMAT.md).
 * API thread only. */
#ifndef TALLY_DAEMON_METRICS_TREND_H
#define TALLY_DAEMON_METRICS_TREND_H

#include "daemon/metrics/metrics.h"

enum { TREND_HOURS = 30 * 24, TREND_TEXT_MAX = 256 << 10 };

struct trend;

/* Create an empty history. Release it with free(). */
struct trend *trend_new(void);
/* Add what the metrics have counted since the last call to the hour that
 * contains real_ns. Call once per second. */
void trend_tick(struct trend *t, tally_nsec real_ns);
/* Append a header and a row for each of the TREND_HOURS up to real_ns in which
 * the node ran, oldest first. */
void trend_render(
    const struct trend *t, tally_nsec real_ns, struct tally_buf *out);
/* Load the output of trend_render. Returns TALLY_ECORRUPT at the first line
 * that is malformed, and retains the rows before it. */
int trend_parse(struct trend *t, struct tally_bytes text) TALLY_MUST_CHECK;

#endif
