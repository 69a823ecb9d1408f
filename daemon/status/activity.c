// SPDX-License-Identifier: Apache-2.0
/* Rings of samples, and the rates and quantiles between two of them. */
#include <config.h>

#include "daemon/status/activity.h"

#include <math.h>
#include <stdlib.h>
#include <sys/param.h>
#include <time.h>

#include "base/mem.h"
#include "base/memory_limit.h"
#include "daemon/metrics/metrics.h"
#include "daemon/metrics/usage.h"

enum {
	SAMPLES = ACTIVITY_WINDOW_MAX_S + 1,
	TENANTS_MAX = 64,
};

struct tenant {
	uint64_t requests;
	uint64_t inherited; /* from the tenant that it replaced */
	struct activity_tenant id;
};

/* Cumulative counters. */
struct sample {
	tally_nsec mono_ns, cpu_ns;
	uint64_t reads, writes, client_errors, server_errors;
	struct metrics_hist_view latency;
};

struct activity {
	uint64_t count; /* of samples; all but the first have a point */
	struct sample samples[SAMPLES];
	struct activity_point points[ACTIVITY_HISTORY_S];
	unsigned processors;
	uint64_t memory_limit, memory;
	struct tenant tenants[TENANTS_MAX];
	struct activity_tenant busiest[ACTIVITY_BUSIEST_MAX];
	size_t n_tenants, n_busiest;
	tally_nsec tenants_since_ns; /* monotonic */
};

static_assert(sizeof(struct activity) <= 100 << 10,
    "doc/APPENDIX.md states the memory of the dashboard");

struct activity *activity_new(void)
{
	struct activity *a = tally_new(struct activity);

	a->tenants_since_ns = tally_clock_mono_ns();
	a->processors = uv_available_parallelism();
	a->memory_limit = tally_memory_limit();
	metrics_set(METRIC_PROCESSORS, a->processors);
	metrics_set(METRIC_MEMORY_LIMIT, a->memory_limit);
	return a;
}

void activity_free(struct activity *a)
{
	free(a);
}

/* --- tenants */

void activity_count_tenant(struct activity *a, struct tally_bytes tenant)
{
	struct tenant *t, *least = a->tenants;

	tenant.len = MIN(tenant.len, TALLY_TENANT_MAX);
	for (t = a->tenants; t < a->tenants + a->n_tenants; t++) {
		if (tally_bytes_eq(
			tally_bytes(t->id.name, t->id.len), tenant)) {
			t->requests++;
			return;
		}
		if (t->requests + t->inherited <
		    least->requests + least->inherited)
			least = t;
	}
	if (a->n_tenants < TENANTS_MAX) {
		a->n_tenants++;
		t->inherited = 0;
	} else {
		t = least;
		t->inherited += t->requests;
	}
	t->requests = 1;
	t->id.len = tenant.len;
	memcpy(t->id.name, tenant.p, tenant.len);
}

static int compare_tenants(const void *a, const void *b)
{
	const struct tenant *x = a, *y = b;

	return (x->requests < y->requests) - (x->requests > y->requests);
}

static void rank_tenants(struct activity *a)
{
	const tally_nsec now = tally_clock_mono_ns();
	const double s = (double)MAX(now - a->tenants_since_ns, 1) / NS_PER_S;

	qsort(a->tenants, a->n_tenants, sizeof(*a->tenants), compare_tenants);
	a->n_busiest = MIN(a->n_tenants, ACTIVITY_BUSIEST_MAX);
	for (size_t i = 0; i < a->n_busiest; i++) {
		a->busiest[i] = a->tenants[i].id;
		a->busiest[i].requests_per_s =
		    (double)a->tenants[i].requests / s;
	}
	a->n_tenants = 0;
	a->tenants_since_ns = now;
}

/* --- samples */

static void read_counters(const struct http_stats *http, struct sample *s)
{
	struct metrics_hist_view writes, lists;
	struct timespec cpu = {0, 0};

	(void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpu);
	s->mono_ns = tally_clock_mono_ns();
	s->cpu_ns = (tally_nsec)cpu.tv_sec * NS_PER_S + cpu.tv_nsec;
	s->client_errors = usage_client_errors();
	s->server_errors = http->errors_5xx;
	metrics_hist_get(METRIC_H_REQUEST_READ, &s->latency);
	metrics_hist_get(METRIC_H_REQUEST_WRITE, &writes);
	metrics_hist_get(METRIC_H_REQUEST_LIST, &lists);
	s->reads = s->latency.count + lists.count;
	s->writes = writes.count;
	s->latency.count += writes.count;
	for (size_t i = 0; i < METRICS_BUCKETS_MAX; i++)
		s->latency.counts[i] += writes.counts[i];
}

void activity_sample(struct activity *a, const struct http_stats *http)
{
	struct activity_point *p = &a->points[a->count % ACTIVITY_HISTORY_S];
	struct activity_window w;

	read_counters(http, &a->samples[a->count++ % SAMPLES]);
	metrics_refresh_memory();
	a->memory = metrics_get(METRIC_MEMORY_BYTES);
	if (a->count % ACTIVITY_RECENT_S == 0)
		rank_tenants(a);
	w = activity_window(a, 1);
	*p = (struct activity_point){
	    .real_ms = tally_clock_real_ns() / NS_PER_MS,
	    .bytes = metrics_get(METRIC_STORE_USED_BYTES) +
		     metrics_get(METRIC_BLOB_BYTES),
	    .reads = w.reads_per_s,
	    .writes = w.writes_per_s,
	    .client_errors = w.client_errors_per_s,
	    .server_errors = w.server_errors_per_s,
	    .p50_ms = w.timed > 0 ? w.p50_ms : NAN,
	    .p99_ms = w.timed > 0 ? w.p99_ms : NAN};
}

static double quantile_ms(const struct metrics_hist_view *v, double part)
{
	return metrics_hist_quantile(METRIC_H_REQUEST_READ, v, part) /
	       NS_PER_MS;
}

struct activity_window activity_window(
    const struct activity *a, unsigned seconds)
{
	const struct sample *now, *then;
	struct metrics_hist_view v = {0};
	double s;

	if (a->count < 2)
		return (struct activity_window){0};
	seconds = (unsigned)MIN(MIN(seconds, SAMPLES - 1U), a->count - 1);
	now = &a->samples[(a->count - 1) % SAMPLES];
	then = &a->samples[(a->count - 1 - seconds) % SAMPLES];
	s = (double)MAX(now->mono_ns - then->mono_ns, 1) / NS_PER_S;
	v.count = now->latency.count - then->latency.count;
	for (size_t i = 0; i < METRICS_BUCKETS_MAX; i++)
		v.counts[i] = now->latency.counts[i] - then->latency.counts[i];
	return (struct activity_window){
	    .reads_per_s = (double)(now->reads - then->reads) / s,
	    .writes_per_s = (double)(now->writes - then->writes) / s,
	    .client_errors_per_s =
		(double)(now->client_errors - then->client_errors) / s,
	    .server_errors_per_s =
		(double)(now->server_errors - then->server_errors) / s,
	    .timed = (double)v.count,
	    .p50_ms = quantile_ms(&v, 0.5),
	    .p95_ms = quantile_ms(&v, 0.95),
	    .p99_ms = quantile_ms(&v, 0.99),
	    .cpu_percent = (double)(now->cpu_ns - then->cpu_ns) / NS_PER_S / s /
			   a->processors * 100};
}

double activity_memory_percent(const struct activity *a)
{
	return a->memory_limit
		   ? (double)a->memory * 100 / (double)a->memory_limit
		   : 0;
}

void activity_recent(const struct activity *a, struct activity_recent *out)
{
	out->window = activity_window(a, ACTIVITY_RECENT_S);
	memcpy(out->busiest, a->busiest, sizeof(a->busiest));
	out->n_busiest = a->n_busiest;
	out->n_points = MIN(ACTIVITY_HISTORY_S, a->count ? a->count - 1 : 0);
	for (size_t i = 0; i < out->n_points; i++)
		out->points[i] = a->points[(a->count - out->n_points + i) %
					   ACTIVITY_HISTORY_S];
}
