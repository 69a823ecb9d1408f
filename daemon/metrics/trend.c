// SPDX-License-Identifier: Apache-2.0
/* A ring of hourly totals. */
#include <config.h>

#include "daemon/metrics/trend.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "daemon/metrics/metrics_priv.h"
#include "daemon/metrics/usage.h"

#define NS_PER_HOUR (INT64_C(3600) * NS_PER_S)

enum { TREND_LATENCY_TICKS = 60, TREND_FIELD_MAX = 32, TREND_LINE_MAX = 512 };

enum trend_column {
	/* Sums of counters. */
	TREND_REQUESTS,
	TREND_CLIENT_ERRORS,
	TREND_SERVER_ERRORS,
	TREND_OPS,
	TREND_COUNTERS = TREND_OPS + METRICS_CATEGORIES,
	/* Maxima. */
	TREND_PEAK_RATE = TREND_COUNTERS,
	TREND_READ_P99,
	TREND_WRITE_P99,
	TREND_STORE_BYTES,
	TREND_UPTIME,
	TREND_COLUMNS
};

static const char trend_header[] =
    "time,requests,client_errors,server_errors,values,cache,events,"
    "subscriptions,blobs,system,max_requests_per_s,max_read_p99_us,"
    "max_write_p99_us,max_store_bytes,uptime_s";

struct trend_row {
	int64_t hour; /* since the Unix epoch; 0 = unused */
	uint64_t v[TREND_COLUMNS];
};

struct trend {
	struct trend_row rows[TREND_HOURS];
	uint64_t ticks;
	/* The metrics when they were last sampled. */
	uint64_t counters[TREND_COUNTERS];
	struct metrics_hist_view reads, writes;
};

struct trend *trend_new(void)
{
	return tally_new(struct trend);
}

static struct trend_row *trend_row(struct trend *t, tally_nsec real_ns)
{
	const int64_t hour = MAX(real_ns, 0) / NS_PER_HOUR;
	struct trend_row *row = &t->rows[hour % TREND_HOURS];

	if (row->hour != hour)
		*row = (struct trend_row){.hour = hour};
	return row;
}

static void trend_raise(
    struct trend_row *row, enum trend_column column, uint64_t value)
{
	row->v[column] = MAX(row->v[column], value);
}

/* Return the upper bound of the bucket that holds the 99th percentile of the
 * observations since *before, in microseconds, and update *before. */
static uint64_t trend_p99_us(
    enum metric_hist h, struct metrics_hist_view *before)
{
	const struct metrics_bounds *b = &metrics_hist_bounds[h];
	struct metrics_hist_view now;
	uint64_t count, rank, below = 0, bound_ns = 0;

	metrics_hist_get(h, &now);
	count = now.count - before->count;
	rank = count - count / 100;
	for (size_t i = 0; i < b->n && below < rank; i++) {
		below += now.counts[i] - before->counts[i];
		bound_ns = b->upto[i];
	}
	*before = now;
	return bound_ns / NS_PER_US;
}

void trend_tick(struct trend *t, tally_nsec real_ns)
{
	struct trend_row *row = trend_row(t, real_ns);
	uint64_t now[TREND_COUNTERS] = {
	    [TREND_CLIENT_ERRORS] = usage_client_errors(),
	    [TREND_SERVER_ERRORS] = metrics_get(METRIC_HTTP_5XX)};

	for (enum metric m = METRIC_HTTP_1XX; m <= METRIC_HTTP_5XX; m++)
		now[TREND_REQUESTS] += metrics_get(m);
	for (int i = 0; i < METRICS_CATEGORIES; i++)
		now[TREND_OPS + i] =
		    metrics_get((enum metric)(METRIC_OPS_VALUES + i));
	trend_raise(row, TREND_PEAK_RATE,
	    now[TREND_REQUESTS] - t->counters[TREND_REQUESTS]);
	for (int i = 0; i < TREND_COUNTERS; i++) {
		row->v[i] += now[i] - t->counters[i];
		t->counters[i] = now[i];
	}
	trend_raise(
	    row, TREND_STORE_BYTES, metrics_get(METRIC_STORE_USED_BYTES));
	row->v[TREND_UPTIME]++;
	if (++t->ticks % TREND_LATENCY_TICKS)
		return;
	trend_raise(row, TREND_READ_P99,
	    trend_p99_us(METRIC_H_REQUEST_READ, &t->reads));
	trend_raise(row, TREND_WRITE_P99,
	    trend_p99_us(METRIC_H_REQUEST_WRITE, &t->writes));
}

void trend_render(
    const struct trend *t, tally_nsec real_ns, struct tally_buf *out)
{
	const int64_t last = real_ns / NS_PER_HOUR;
	char when[32];

	tally_buf_printf(out, "%s\n", trend_header);
	for (int64_t hour = MAX(last - TREND_HOURS + 1, 1); hour <= last;
	     hour++) {
		const struct trend_row *row = &t->rows[hour % TREND_HOURS];

		if (row->hour != hour)
			continue;
		tally_clock_rfc3339(hour * NS_PER_HOUR, when);
		tally_buf_str(out, when);
		for (int i = 0; i < TREND_COLUMNS; i++)
			tally_buf_printf(out, ",%" PRIu64, row->v[i]);
		tally_buf_u8(out, '\n');
	}
}

/* Remove the next field from line. Returns false if it is empty or too long. */
static bool trend_field(struct tally_bytes *line, char out[TREND_FIELD_MAX])
{
	const struct tally_bytes field = tally_bytes_cut(line, ',');

	if (!field.len || field.len >= TREND_FIELD_MAX)
		return false;
	memcpy(out, field.p, field.len);
	out[field.len] = '\0';
	return true;
}

static bool trend_parse_row(struct trend *t, struct tally_bytes line)
{
	uint64_t values[TREND_COLUMNS];
	char field[TREND_FIELD_MAX];
	tally_nsec real_ns;

	if (line.len > TREND_LINE_MAX || !trend_field(&line, field) ||
	    !tally_clock_parse(field, &real_ns))
		return false;
	for (int i = 0; i < TREND_COLUMNS; i++) {
		if (!trend_field(&line, field) ||
		    field[strspn(field, "0123456789")])
			return false;
		values[i] = strtoull(field, NULL, 10);
	}
	if (line.len)
		return false;
	memcpy(trend_row(t, real_ns)->v, values, sizeof(values));
	return true;
}

int trend_parse(struct trend *t, struct tally_bytes text)
{
	bool is_valid = tally_bytes_eq(
	    tally_bytes_cut(&text, '\n'), tally_bytes_str(trend_header));

	while (is_valid && text.len)
		is_valid = trend_parse_row(t, tally_bytes_cut(&text, '\n'));
	return is_valid ? 0 : TALLY_ECORRUPT;
}
