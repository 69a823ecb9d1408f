/* SPDX-License-Identifier: Apache-2.0
 *
 * This node's recent load: rates, latency and resource use, derived once per
 * second from the cumulative metrics. API thread only.
 */
#ifndef TALLY_DAEMON_STATUS_ACTIVITY_H
#define TALLY_DAEMON_STATUS_ACTIVITY_H

#include "base/clock.h"
#include "daemon/http/http.h"
#include "wire/path.h"

enum {
	ACTIVITY_RECENT_S = 5, /* the window of current figures */
	ACTIVITY_WINDOW_MAX_S = 60,
	ACTIVITY_HISTORY_S = 300,
	ACTIVITY_BUSIEST_MAX = 5,
};

/* Averages over a window. Latency covers reads and writes of single entries,
 * because listings and streams take as long as their size demands. */
struct activity_window {
	double reads_per_s; /* including listings */
	double writes_per_s;
	double client_errors_per_s; /* see usage_client_errors */
	double server_errors_per_s; /* status 5xx */
	double timed;               /* requests that the latency covers */
	double p50_ms, p95_ms, p99_ms;
	double cpu_percent; /* of all processors that the process may use */
};

/* One second of history. */
struct activity_point {
	tally_msec real_ms;
	uint64_t bytes;
	double reads, writes, client_errors, server_errors;
	double p50_ms, p99_ms; /* NaN if there was no request */
};

struct activity_tenant {
	double requests_per_s;
	size_t len;
	uint8_t name[TALLY_TENANT_MAX];
};

/* The last ACTIVITY_RECENT_S seconds, and the history, oldest first. */
struct activity_recent {
	struct activity_window window;
	struct activity_tenant busiest[ACTIVITY_BUSIEST_MAX];
	struct activity_point points[ACTIVITY_HISTORY_S];
	size_t n_busiest, n_points;
};

struct activity;

struct activity *activity_new(void);
void activity_free(struct activity *a);
/* Take a sample. Call once per second. */
void activity_sample(struct activity *a, const struct http_stats *http);
/* Average the last `seconds` samples, or all if there are fewer. */
struct activity_window activity_window(
    const struct activity *a, unsigned seconds);
/* Return the process's anonymous memory, in percent of its cgroup's limit or of
 * the machine's memory. The store's mapping is page cache and does
 * not count. */
double activity_memory_percent(const struct activity *a);
void activity_recent(const struct activity *a, struct activity_recent *out);

/* Count a request. Up to 64 tenants are counted exactly. Beyond that, a new one
 * replaces the least active (Metwally et al., "Efficient Computation of
 * Frequent and Top-k Elements in Data Streams", 2005), and rates are lower
 * bounds. */
void activity_count_tenant(struct activity *a, struct tally_bytes tenant);

#endif
