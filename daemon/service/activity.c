// SPDX-License-Identifier: Apache-2.0
/* Rings of samples, and the rates and quantiles between two of them. */
#include <config.h>

#include "daemon/service/activity.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <time.h>
#include <unistd.h>

#include "base/mem.h"
#include "daemon/metrics/metrics.h"

enum { SAMPLES = ACTIVITY_WINDOW_MAX_S + 1 };

/* Cumulative counters. */
struct sample {
	tally_nsec mono_ns, cpu_ns;
	uint64_t reads, writes, client_errors, server_errors;
	struct metrics_hist_view latency;
};

/* One second of history. */
struct point {
	tally_msec real_ms;
	uint64_t bytes;
	float reads, writes, client_errors, server_errors;
	float p50_ms, p99_ms; /* negative if there was no request */
};

struct activity {
	uint64_t count; /* of samples; all but the first have a point */
	struct sample samples[SAMPLES];
	struct point points[ACTIVITY_HISTORY_S];
	unsigned processors;
	uint64_t memory_limit, memory;
};

struct activity *activity_new(void)
{
	struct activity *a = tally_new(struct activity);
	const uint64_t cgroup = uv_get_constrained_memory();

	a->processors = uv_available_parallelism();
	a->memory_limit = uv_get_total_memory();
	if (cgroup && cgroup < a->memory_limit)
		a->memory_limit = cgroup;
	metrics_set(METRIC_PROCESSORS, a->processors);
	metrics_set(METRIC_MEMORY_LIMIT, a->memory_limit);
	return a;
}

void activity_free(struct activity *a)
{
	free(a);
}

/* Resident pages that no file backs; see statm in proc(5). */
static uint64_t anonymous_bytes(void)
{
	FILE *f = fopen("/proc/self/statm", "re");
	uint64_t resident = 0, shared = 0;

	if (!f)
		return 0;
	if (fscanf(f, "%*u %" SCNu64 " %" SCNu64, &resident, &shared) != 2)
		resident = shared;
	(void)fclose(f);
	return (resident - shared) * (uint64_t)sysconf(_SC_PAGESIZE);
}

static void read_counters(const struct http_stats *http, struct sample *s)
{
	struct metrics_hist_view writes, lists;
	struct timespec cpu = {0, 0};

	(void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpu);
	s->mono_ns = tally_clock_mono_ns();
	s->cpu_ns = (tally_nsec)cpu.tv_sec * NS_PER_S + cpu.tv_nsec;
	s->client_errors = http->errors_4xx;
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
	struct point *p = &a->points[a->count % ACTIVITY_HISTORY_S];
	struct activity_window w;

	read_counters(http, &a->samples[a->count++ % SAMPLES]);
	a->memory = anonymous_bytes();
	w = activity_window(a, 1);
	*p = (struct point){.real_ms = tally_clock_real_ns() / NS_PER_MS,
	    .bytes = metrics_get(METRIC_STORE_USED_BYTES) +
		     metrics_get(METRIC_BLOB_BYTES),
	    .reads = (float)w.reads_per_s,
	    .writes = (float)w.writes_per_s,
	    .client_errors = (float)w.client_errors_per_s,
	    .server_errors = (float)w.server_errors_per_s,
	    .p50_ms = w.timed > 0 ? (float)w.p50_ms : -1,
	    .p99_ms = w.timed > 0 ? (float)w.p99_ms : -1};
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

void activity_put_history(
    const struct activity *a, uint64_t seconds, struct tally_buf *out)
{
	const uint64_t n =
	    MIN(MIN(seconds, ACTIVITY_HISTORY_S), a->count ? a->count - 1 : 0);

	tally_buf_u8(out, '[');
	for (uint64_t i = a->count - n; i < a->count; i++) {
		const struct point *p = &a->points[i % ACTIVITY_HISTORY_S];

		tally_buf_printf(out,
		    "%s{\"time_ms\":%" PRId64 ",\"reads\":%.1f,\"writes\":%.1f,"
		    "\"client_errors\":%.1f,\"server_errors\":%.1f,"
		    "\"bytes\":%" PRIu64,
		    i > a->count - n ? "," : "", p->real_ms, (double)p->reads,
		    (double)p->writes, (double)p->client_errors,
		    (double)p->server_errors, p->bytes);
		if (p->p50_ms < 0)
			tally_buf_str(out, ",\"p50_ms\":null,\"p99_ms\":null}");
		else
			tally_buf_printf(out,
			    ",\"p50_ms\":%.3f,\"p99_ms\":%.3f}",
			    (double)p->p50_ms, (double)p->p99_ms);
	}
	tally_buf_u8(out, ']');
}
