// SPDX-License-Identifier: Apache-2.0
/* Stores and samples metrics. */
#include <config.h>

#include "daemon/metrics/metrics.h"
#include "base/log_output.h"
#include "daemon/metrics/metrics_priv.h"

#include <dirent.h>
#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
	METRICS_LINE = 64,   /* cache line size; avoids false sharing */
	METRICS_RING = 3661, /* one hour before any minute boundary */
	METRICS_JITTER_MS = 500,
};

struct metrics_cell {
	alignas(METRICS_LINE) _Atomic uint64_t v;
};

struct metrics_hist {
	alignas(METRICS_LINE) _Atomic uint64_t counts[METRICS_BUCKETS_MAX];
	_Atomic uint64_t sum;
};

static struct metrics_cell metrics_cells[METRICS_N];
static struct metrics_hist metrics_hists[METRICS_H_N];

/* API thread only. */
static struct metrics_sample metrics_ring[METRICS_RING];
static uint64_t metrics_ring_seq;

static const uint64_t metrics_bounds_latency[] = {50000, 100000, 250000, 500000,
    1000000, 2500000, 5000000, 10000000, 25000000, 50000000, 100000000,
    250000000, 500000000, 1000000000, 2500000000, 5000000000, 10000000000};
static const uint64_t metrics_bounds_group[] = {
    1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024};

#define METRICS_BOUNDS_N(a) (sizeof(a) / sizeof((a)[0]))
#define METRICS_BOUNDS_LATENCY                                                 \
	{                                                                      \
		metrics_bounds_latency,                                        \
		    METRICS_BOUNDS_N(metrics_bounds_latency), true             \
	}
#define METRICS_BOUNDS_GROUP                                                   \
	{                                                                      \
		metrics_bounds_group, METRICS_BOUNDS_N(metrics_bounds_group),  \
		    false                                                      \
	}

const struct metrics_bounds metrics_hist_bounds[METRICS_H_N] = {
#define H(id, buckets, family, label, value, help) METRICS_BOUNDS_##buckets,
#include "daemon/metrics/metrics_table.h"
};

static const char *const metrics_categories[METRICS_CATEGORIES] = {
    "values", "cache", "events", "subscriptions", "blobs", "system"};

static_assert(METRICS_BOUNDS_N(metrics_bounds_latency) < METRICS_BUCKETS_MAX &&
		  METRICS_BOUNDS_N(metrics_bounds_group) < METRICS_BUCKETS_MAX,
    "the +Inf bucket must fit");
static_assert((int)METRIC_OPS_SYSTEM - (int)METRIC_OPS_VALUES ==
		  (int)METRICS_SYSTEM - (int)METRICS_VALUES,
    "operation counters must be in category order");
static_assert((int)METRIC_RATE_SYSTEM - (int)METRIC_RATE_VALUES ==
		  (int)METRICS_SYSTEM - (int)METRICS_VALUES,
    "rate limit counters must be in category order");

void metrics_init(tally_nsec real_ns)
{
	for (int i = 0; i < METRICS_N; i++)
		metrics_set((enum metric)i, 0);
	for (int i = 0; i < METRICS_H_N; i++) {
		for (int k = 0; k < METRICS_BUCKETS_MAX; k++)
			atomic_store_explicit(&metrics_hists[i].counts[k], 0,
			    memory_order_relaxed);
		atomic_store_explicit(
		    &metrics_hists[i].sum, 0, memory_order_relaxed);
	}
	metrics_ring_seq = 0;
	metrics_set(METRIC_BUILD_INFO, 1);
	metrics_set(METRIC_PROCESS_START_TIME, (uint64_t)real_ns);
}

void metrics_add(enum metric m, uint64_t n)
{
	atomic_fetch_add_explicit(&metrics_cells[m].v, n, memory_order_relaxed);
}

void metrics_sub(enum metric m, uint64_t n)
{
	atomic_fetch_sub_explicit(&metrics_cells[m].v, n, memory_order_relaxed);
}

void metrics_set(enum metric m, uint64_t v)
{
	atomic_store_explicit(&metrics_cells[m].v, v, memory_order_relaxed);
}

uint64_t metrics_get(enum metric m)
{
	return atomic_load_explicit(&metrics_cells[m].v, memory_order_relaxed);
}

void metrics_observe(enum metric_hist h, uint64_t v)
{
	const struct metrics_bounds *b = &metrics_hist_bounds[h];
	size_t i = 0;

	while (i < b->n && v > b->upto[i])
		i++;
	atomic_fetch_add_explicit(
	    &metrics_hists[h].counts[i], 1, memory_order_relaxed);
	atomic_fetch_add_explicit(
	    &metrics_hists[h].sum, v, memory_order_relaxed);
}

void metrics_hist_get(enum metric_hist h, struct metrics_hist_view *out_view)
{
	*out_view = (struct metrics_hist_view){0};
	for (size_t i = 0; i <= metrics_hist_bounds[h].n; i++) {
		out_view->counts[i] = atomic_load_explicit(
		    &metrics_hists[h].counts[i], memory_order_relaxed);
		out_view->count += out_view->counts[i];
	}
	out_view->sum =
	    atomic_load_explicit(&metrics_hists[h].sum, memory_order_relaxed);
}

/* /proc/self/statm counts all pages, the resident ones, and those of them that
 * belong to files. */
void metrics_refresh_memory(void)
{
	const uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
	FILE *f = fopen("/proc/self/statm", "re");
	uint64_t resident, shared;

	if (!f)
		return;
	if (fscanf(f, "%*u %" SCNu64 " %" SCNu64, &resident, &shared) == 2) {
		metrics_set(METRIC_PROCESS_RESIDENT_MEMORY, resident * page);
		metrics_set(METRIC_MEMORY_BYTES, (resident - shared) * page);
	}
	(void)fclose(f);
}

/* Since Linux 6.2, the size of /proc/self/fd is the descriptor count. Older
 * kernels require a scan, which does no disk I/O. */
static uint64_t metrics_open_fds(void)
{
	const char *path = "/proc/self/fd";
	struct stat st;
	uint64_t n = 0;
	DIR *d;

	if (stat(path, &st) == 0 && st.st_size > 0)
		return (uint64_t)st.st_size;
	d = opendir(path);
	if (!d)
		return 0;
	for (const struct dirent *e = readdir(d); e; e = readdir(d))
		n += e->d_name[0] != '.';
	(void)closedir(d);
	return n - 1; /* exclude opendir's descriptor */
}

/* Uses getrusage(2), in 512-byte blocks, because a non-dumpable process cannot
 * read /proc/self/io. */
static void metrics_disk_io(void)
{
	struct rusage u;

	if (getrusage(RUSAGE_SELF, &u) != 0)
		return;
	metrics_set(METRIC_PROCESS_READ_BYTES, (uint64_t)u.ru_inblock * 512);
	metrics_set(METRIC_PROCESS_WRITTEN_BYTES, (uint64_t)u.ru_oublock * 512);
}

void metrics_refresh_process(void)
{
	struct timespec t = {0, 0};
	struct rlimit fds;

	if (getrlimit(RLIMIT_NOFILE, &fds) == 0)
		metrics_set(METRIC_PROCESS_MAX_FDS, fds.rlim_cur);
	metrics_refresh_memory();
	metrics_set(METRIC_PROCESS_OPEN_FDS, metrics_open_fds());
	metrics_disk_io();
	for (int level = 0; level < TALLY_LOG_LEVELS; level++)
		metrics_set((enum metric)(METRIC_LOG_DEBUG + level),
		    tally_log_count((enum tally_log_level)level));
	metrics_set(METRIC_LOG_DROPPED, log_output_dropped());
	(void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
	metrics_set(METRIC_PROCESS_CPU,
	    (uint64_t)t.tv_sec * 1000000000U + (uint64_t)t.tv_nsec);
}

void metrics_tick(tally_msec mono_ms, tally_nsec real_ns)
{
	struct metrics_sample *s =
	    &metrics_ring[metrics_ring_seq % METRICS_RING];

	s->mono_ms = mono_ms;
	s->real_ns = real_ns;
	for (int i = 0; i < METRICS_CATEGORIES; i++)
		s->ops[i] = metrics_get((enum metric)(METRIC_OPS_VALUES + i));
	metrics_ring_seq++;
}

uint64_t metrics_samples(void)
{
	return metrics_ring_seq;
}

const struct metrics_sample *metrics_sample_at(uint64_t seq)
{
	if (seq >= metrics_ring_seq || metrics_ring_seq - seq > METRICS_RING)
		return NULL;
	return &metrics_ring[seq % METRICS_RING];
}

double metrics_rate(enum metrics_category c, unsigned seconds)
{
	tally_msec span_ms = (tally_msec)seconds * 1000 - METRICS_JITTER_MS;
	const struct metrics_sample *now =
	    metrics_sample_at(metrics_ring_seq - 1);
	const struct metrics_sample *then = now;

	for (uint64_t back = 2; now; back++) {
		const struct metrics_sample *s =
		    back <= metrics_ring_seq
			? metrics_sample_at(metrics_ring_seq - back)
			: NULL;

		if (!s)
			break;
		then = s;
		if (now->mono_ms - then->mono_ms >= span_ms)
			break;
	}
	if (!now || now->mono_ms <= then->mono_ms)
		return 0;
	return (double)(now->ops[c] - then->ops[c]) * 1000 /
	       (double)(now->mono_ms - then->mono_ms);
}

const char *metrics_category_name(enum metrics_category c)
{
	return metrics_categories[c];
}
