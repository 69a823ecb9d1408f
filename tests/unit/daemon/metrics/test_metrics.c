// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"
#include "daemon/metrics/metrics.h"
#include "wire/api/op.h"

#include <cjson/cJSON.h>

#include <ctype.h>
#include <math.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { THREADS = 4, PER_THREAD = 20000, OUT_MAX = 1 << 20 };

static const tally_nsec when = 1700000000000000000; /* 2023-11-14T22:13:20Z */

/* Return the rendered text. The caller frees it. */
static char *take(struct tally_buf *b)
{
	size_t len;

	tally_buf_u8(b, 0);
	ck_assert_int_eq(b->err, 0);
	return (char *)tally_buf_take(b, &len);
}

static char *text_of(void (*render)(struct tally_buf *))
{
	struct tally_buf b;

	tally_buf_init(&b, OUT_MAX);
	render(&b);
	return take(&b);
}

static char *history_of(enum metrics_window w)
{
	struct tally_buf b;

	tally_buf_init(&b, OUT_MAX);
	metrics_render_history(&b, w);
	return take(&b);
}

static cJSON *json_of(void (*render)(struct tally_buf *))
{
	char *text = text_of(render);
	cJSON *doc = cJSON_Parse(text);

	ck_assert_ptr_nonnull(doc);
	free(text);
	return doc;
}

static double number_in(const cJSON *o, const char *name)
{
	const cJSON *n = cJSON_GetObjectItemCaseSensitive(o, name);

	ck_assert_msg(cJSON_IsNumber(n), "%s is missing", name);
	return n->valuedouble;
}

static size_t lines_in(const char *text)
{
	size_t n = 0;

	for (; *text; text++)
		n += *text == '\n';
	return n;
}

/* Simulate n seconds starting at `from`, with ops operations in each. */
static void tick(int from, int n, uint64_t ops)
{
	for (int i = from; i < from + n; i++) {
		if (i > 0)
			metrics_ops(METRICS_VALUES, ops);
		metrics_tick(
		    (tally_msec)i * 1000, when + (tally_nsec)i * 1000000000);
	}
}

/* --- A Prometheus text parser, as strict as promtool */

struct prom {
	char family[128]; /* of the last TYPE */
	char type[16];
	char seen[256][128]; /* families */
	size_t families;
	size_t samples;
	double upto; /* previous bucket of this series */
};

static const char *prom_name(const char *p, char out[128])
{
	size_t n = 0;

	ck_assert(isalpha((unsigned char)*p) || *p == '_' || *p == ':');
	while (isalnum((unsigned char)*p) || *p == '_' || *p == ':') {
		ck_assert_uint_lt(n, 127);
		out[n++] = *p++;
	}
	out[n] = 0;
	return p;
}

/* Parse {name="value",...} and return the position after it. */
static const char *prom_labels(const char *p, bool *out_le)
{
	char name[128];

	*out_le = false;
	if (*p != '{')
		return p;
	do {
		p = prom_name(p + 1, name);
		*out_le = *out_le || strcmp(name, "le") == 0;
		ck_assert_int_eq(*p++, '=');
		ck_assert_int_eq(*p++, '"');
		for (; *p != '"'; p++) {
			ck_assert_int_ne(*p, 0);
			ck_assert_int_ne(*p, '\n');
			if (*p == '\\') {
				p++;
				ck_assert(strchr("\\\"n", *p) && *p);
			}
		}
		p++;
	} while (*p == ',');
	ck_assert_int_eq(*p++, '}');
	return p;
}

static void prom_comment(struct prom *s, const char *line)
{
	char kind[8], name[128], rest[256];

	ck_assert_int_eq(
	    sscanf(line, "# %7s %127s %255[^\n]", kind, name, rest), 3);
	if (strcmp(kind, "HELP") == 0) {
		for (size_t i = 0; i < s->families; i++)
			ck_assert_str_ne(s->seen[i], name);
		ck_assert_uint_lt(
		    s->families, sizeof(s->seen) / sizeof(*s->seen));
		(void)snprintf(s->seen[s->families++], 128, "%s", name);
		return;
	}
	ck_assert_str_eq(kind, "TYPE");
	ck_assert_str_eq(s->seen[s->families - 1], name);
	ck_assert_str_ne(s->family, name);
	(void)snprintf(s->family, sizeof(s->family), "%s", name);
	ck_assert_uint_lt(strlen(rest), sizeof(s->type));
	memcpy(s->type, rest, strlen(rest) + 1);
}

static void prom_sample(struct prom *s, const char *line)
{
	char name[128];
	const char *p = prom_name(line, name);
	const char *suffix = name + strlen(s->family);
	bool has_le;
	double v;
	char *end;

	ck_assert_int_eq(strncmp(name, s->family, strlen(s->family)), 0);
	p = prom_labels(p, &has_le);
	ck_assert_int_eq(*p, ' ');
	v = strtod(p + 1, &end);
	ck_assert(end > p + 1 && *end == '\n' && isfinite(v) && v >= 0);
	if (strcmp(s->type, "histogram") == 0) {
		ck_assert(strcmp(suffix, "_bucket") == 0 ||
			  strcmp(suffix, "_sum") == 0 ||
			  strcmp(suffix, "_count") == 0);
		ck_assert_int_eq(has_le, strcmp(suffix, "_bucket") == 0);
		if (has_le)
			ck_assert(v >= s->upto);
		s->upto = has_le ? v : 0;
	} else {
		ck_assert_str_eq(suffix, "");
		ck_assert(!has_le);
		if (strcmp(s->type, "counter") == 0)
			ck_assert_str_eq(name + strlen(name) - 6, "_total");
		else
			ck_assert_str_eq(s->type, "gauge");
	}
	s->samples++;
}

START_TEST(prometheus_text_parses_line_by_line)
{
	struct prom s = {0};
	char *text;

	metrics_init(when);
	metrics_observe(METRIC_H_REQUEST_READ, 70000);
	metrics_observe(METRIC_H_REQUEST_READ, UINT64_C(20000000000));
	text = text_of(metrics_render_prometheus);
	for (const char *p = text; *p; p = strchr(p, '\n') + 1) {
		ck_assert_ptr_nonnull(strchr(p, '\n'));
		if (*p == '#')
			prom_comment(&s, p);
		else
			prom_sample(&s, p);
	}
	ck_assert_uint_gt(s.families, 40);
	ck_assert_uint_gt(s.samples, METRICS_N);
	ck_assert_ptr_nonnull(
	    strstr(text, "\n# TYPE tally_ops_total counter\n"
			 "tally_ops_total{category=\"values\"} 0\n"
			 "tally_ops_total{category=\"cache\"} 0\n"));
	ck_assert_ptr_nonnull(strstr(text,
	    "\ntally_request_duration_seconds_bucket{op=\"read\",le=\"5e-05\"} "
	    "0\n"
	    "tally_request_duration_seconds_bucket{op=\"read\",le=\"0.0001\"} "
	    "1\n"));
	ck_assert_ptr_nonnull(strstr(text,
	    "\ntally_request_duration_seconds_bucket{op=\"read\",le=\"10\"} 1\n"
	    "tally_request_duration_seconds_bucket{op=\"read\",le=\"+Inf\"} 2\n"
	    "tally_request_duration_seconds_sum{op=\"read\"} 20.000070000\n"
	    "tally_request_duration_seconds_count{op=\"read\"} 2\n"));
	ck_assert_ptr_nonnull(strstr(
	    text, "\ntally_build_info{version=\"" PACKAGE_VERSION "\"} 1\n"));
	ck_assert_ptr_nonnull(strstr(
	    text, "\nprocess_start_time_seconds 1700000000.000000000\n"));
	free(text);
}
END_TEST

START_TEST(json_names_every_metric)
{
	cJSON *doc, *h;

	metrics_init(when);
	metrics_ops(METRICS_CACHE, 3);
	metrics_set(METRIC_HTTP_4XX, 1);
	metrics_set(METRIC_BACKUP_LAST_DURATION, 1500000000);
	doc = json_of(metrics_render_json);
	ck_assert_int_eq(cJSON_GetArraySize(doc), (int)METRICS_N + METRICS_H_N);
	ck_assert_str_eq(
	    cJSON_GetObjectItem(doc, "version")->valuestring, PACKAGE_VERSION);
	ck_assert(number_in(doc, "tally_ops_total_cache") == 3);
	ck_assert(number_in(doc, "tally_http_requests_total_4xx") == 1);
	ck_assert(number_in(doc, "tally_http_requests_total_2xx") == 0);
	ck_assert(number_in(doc, "tally_backup_last_duration_seconds") == 1.5);
	ck_assert(number_in(doc, "process_resident_memory_bytes") > 100000);
	ck_assert(number_in(doc, "process_open_fds") >= 3);
	ck_assert(number_in(doc, "process_cpu_seconds_total") > 0);
	h = cJSON_GetObjectItem(doc, "tally_request_duration_seconds_list");
	ck_assert(number_in(h, "count") == 0 && number_in(h, "p99") == 0);
	cJSON_Delete(doc);
}
END_TEST

START_TEST(open_fds_counts_descriptors)
{
	FILE *f[8];
	uint64_t before;

	metrics_refresh_process();
	before = metrics_get(METRIC_PROCESS_OPEN_FDS);
	for (int i = 0; i < 8; i++)
		ck_assert_ptr_nonnull(f[i] = fopen("/dev/null", "r"));
	metrics_refresh_process();
	ck_assert_uint_eq(metrics_get(METRIC_PROCESS_OPEN_FDS), before + 8);
	for (int i = 0; i < 8; i++)
		ck_assert_int_eq(fclose(f[i]), 0);
}
END_TEST

START_TEST(quantiles_lie_in_their_bucket)
{
	cJSON *doc, *h;
	double p50, p90, p99;

	metrics_init(when);
	for (int i = 0; i < 90; i++)
		metrics_observe(METRIC_H_FSM_COMMIT, 300000); /* 250..500 us */
	for (int i = 0; i < 9; i++)
		metrics_observe(METRIC_H_FSM_COMMIT, 30000000); /* 25..50 ms */
	metrics_observe(METRIC_H_FSM_COMMIT, UINT64_C(60000000000));
	for (int i = 0; i < 3; i++)
		metrics_observe(METRIC_H_FSM_COMMIT_OPS, i < 2 ? 1 : 5);
	doc = json_of(metrics_render_json);
	h = cJSON_GetObjectItem(doc, "tally_fsm_commit_duration_seconds");
	p50 = number_in(h, "p50");
	p90 = number_in(h, "p90");
	p99 = number_in(h, "p99");
	ck_assert(number_in(h, "count") == 100);
	ck_assert(fabs(number_in(h, "sum") - 60.297) < 1e-6);
	ck_assert(p50 > 0.00025 && p50 < 0.0005 && p50 < p90);
	ck_assert(fabs(p90 - 0.0005) < 1e-9);
	ck_assert(fabs(p99 - 0.05) < 1e-9);
	h = cJSON_GetObjectItem(doc, "tally_fsm_commit_ops");
	ck_assert(number_in(h, "p50") == 1 && number_in(h, "p99") == 8);
	cJSON_Delete(doc);
}
END_TEST

START_TEST(bucket_bounds_are_inclusive)
{
	struct metrics_hist_view v;

	metrics_init(when);
	metrics_observe(METRIC_H_FSM_COMMIT_OPS, 1);
	metrics_observe(METRIC_H_FSM_COMMIT_OPS, 2);
	metrics_observe(METRIC_H_FSM_COMMIT_OPS, 3);
	metrics_observe(METRIC_H_FSM_COMMIT_OPS, 1024);
	metrics_observe(METRIC_H_FSM_COMMIT_OPS, 1025);
	metrics_hist_get(METRIC_H_FSM_COMMIT_OPS, &v);
	ck_assert_uint_eq(v.counts[0], 1);
	ck_assert_uint_eq(v.counts[1], 1);
	ck_assert_uint_eq(v.counts[2], 1);
	ck_assert_uint_eq(v.counts[10], 1);
	ck_assert_uint_eq(v.counts[11], 1);
	ck_assert_uint_eq(v.count, 5);
	ck_assert_uint_eq(v.sum, 2055);
}
END_TEST

static void *on_thread(void *arg)
{
	(void)arg;
	for (int i = 0; i < PER_THREAD; i++) {
		metrics_add(METRIC_FSM_COMMITS, 1);
		metrics_add(METRIC_WATCH_STREAMS, 2);
		metrics_sub(METRIC_WATCH_STREAMS, 1);
		metrics_observe(METRIC_H_RAFT_APPEND, (uint64_t)i * 1000);
	}
	return NULL;
}

START_TEST(threads_lose_no_count)
{
	struct metrics_hist_view v;
	pthread_t t[THREADS];

	metrics_init(when);
	for (int i = 0; i < THREADS; i++)
		ck_assert_int_eq(
		    pthread_create(&t[i], NULL, on_thread, NULL), 0);
	for (int i = 0; i < THREADS; i++)
		ck_assert_int_eq(pthread_join(t[i], NULL), 0);
	metrics_hist_get(METRIC_H_RAFT_APPEND, &v);
	ck_assert_uint_eq(v.count, THREADS * PER_THREAD);
	ck_assert_uint_eq(
	    metrics_get(METRIC_FSM_COMMITS), THREADS * PER_THREAD);
	ck_assert_uint_eq(
	    metrics_get(METRIC_WATCH_STREAMS), THREADS * PER_THREAD);
}
END_TEST

START_TEST(rates_follow_the_load)
{
	cJSON *doc, *values;

	metrics_init(when);
	ck_assert(metrics_rate(METRICS_VALUES, 1) == 0);
	tick(0, 1, 0);
	ck_assert(metrics_rate(METRICS_VALUES, 60) == 0);
	tick(1, 50, 10);
	tick(51, 9, 100);
	tick(60, 1, 1000);
	ck_assert(metrics_rate(METRICS_VALUES, 1) == 1000);
	ck_assert(metrics_rate(METRICS_VALUES, 10) == 190);
	ck_assert(fabs(metrics_rate(METRICS_VALUES, 60) - 40) < 1e-9);
	ck_assert(metrics_rate(METRICS_BLOBS, 60) == 0);
	doc = json_of(metrics_render_rates);
	ck_assert_int_eq(cJSON_GetArraySize(doc), METRICS_CATEGORIES);
	values = cJSON_GetObjectItem(doc, "values");
	ck_assert(number_in(values, "1s") == 1000);
	ck_assert(number_in(values, "10s") == 190);
	ck_assert(number_in(values, "60s") == 40);
	cJSON_Delete(doc);
	doc = json_of(metrics_render_admin);
	ck_assert_int_eq(cJSON_GetArraySize(doc), METRICS_CATEGORIES);
	ck_assert(number_in(doc, "op_vs") == 190);
	ck_assert(number_in(doc, "op_system") == 0);
	cJSON_Delete(doc);
}
END_TEST

START_TEST(rates_survive_uneven_ticks)
{
	metrics_init(when);
	metrics_tick(0, when);
	metrics_ops(METRICS_VALUES, 50);
	metrics_tick(
	    990, when); /* A slightly early tick still counts as one second. */
	metrics_ops(METRICS_VALUES, 500);
	metrics_tick(10990, when);
	ck_assert(metrics_rate(METRICS_VALUES, 1) == 50);
	metrics_tick(10990, when);
	ck_assert(metrics_rate(METRICS_EVENTS, 1) == 0);
}
END_TEST

START_TEST(history_has_one_row_per_step)
{
	char *text;

	metrics_init(when);
	text = history_of(METRICS_1M);
	ck_assert_str_eq(
	    text, "time,values,cache,events,subscriptions,blobs,system\n");
	free(text);
	tick(0, 3, 7);
	text = history_of(METRICS_1M);
	ck_assert_str_eq(text,
	    "time,values,cache,events,subscriptions,blobs,system\n"
	    "2023-11-14T22:13:21.000Z,7.0,0.0,0.0,0.0,0.0,0.0\n"
	    "2023-11-14T22:13:22.000Z,7.0,0.0,0.0,0.0,0.0,0.0\n");
	free(text);
	text = history_of(METRICS_5M);
	ck_assert_uint_eq(lines_in(text), 1);
	free(text);
	tick(3, 5, 17);
	text = history_of(METRICS_5M);
	ck_assert_str_eq(strchr(text, '\n') + 1,
	    "2023-11-14T22:13:25.000Z,13.0,0.0,0.0,0.0,0.0,0.0\n");
	free(text);
}
END_TEST

START_TEST(history_keeps_one_hour)
{
	static const char *const newest[] = {"\n2023-11-14T23:23:19.000Z,3.0,",
	    "\n2023-11-14T23:23:15.000Z,3.0,",
	    "\n2023-11-14T23:22:20.000Z,3.0,"};
	char *text;

	metrics_init(when);
	tick(0, 4200, 3); /* 70 minutes: the ring has wrapped. */
	for (int w = METRICS_1M; w <= METRICS_1H; w++) {
		text = history_of((enum metrics_window)w);
		ck_assert_uint_eq(lines_in(text), 61);
		ck_assert_ptr_nonnull(strstr(text, newest[w]));
		free(text);
	}
	text = history_of(METRICS_1H);
	ck_assert_ptr_nonnull(
	    strstr(text, "system\n2023-11-14T22:23:20.000Z,3.0,"));
	free(text);
}
END_TEST

START_TEST(ops_renders_one_line)
{
	struct tally_buf b;
	char *text;

	metrics_init(when);
	metrics_ops(METRICS_SYSTEM, 42);
	tally_buf_init(&b, OUT_MAX);
	metrics_render_ops(&b, METRICS_SYSTEM);
	text = take(&b);
	ck_assert_str_eq(text, "42\n");
	free(text);
}
END_TEST

/* The handlers cast the index of a choice to the enum. */
START_TEST(enums_match_the_operation_table)
{
	const char *categories =
	    op_find("metrics_ops")->schema()->args->choices;
	const char *windows =
	    op_find("metrics_history")->schema()->args->choices;

	for (enum metrics_category c = 0; c < METRICS_CATEGORIES; c++)
		ck_assert_int_eq(op_choice(categories,
				     tally_bytes_str(metrics_category_name(c))),
		    c);
	ck_assert_int_eq(op_choice(windows, tally_bytes_str("1m")), METRICS_1M);
	ck_assert_int_eq(op_choice(windows, tally_bytes_str("5m")), METRICS_5M);
	ck_assert_int_eq(op_choice(windows, tally_bytes_str("1h")), METRICS_1H);
}
END_TEST

START_TEST(full_buffer_is_an_error)
{
	struct tally_buf b;

	metrics_init(when);
	tally_buf_init(&b, 1000);
	metrics_render_prometheus(&b);
	ck_assert_int_eq(b.err, TALLY_ETOOBIG);
	tally_buf_fini(&b);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {prometheus_text_parses_line_by_line,
	    json_names_every_metric, open_fds_counts_descriptors,
	    quantiles_lie_in_their_bucket, bucket_bounds_are_inclusive,
	    threads_lose_no_count, rates_follow_the_load,
	    rates_survive_uneven_ticks, history_has_one_row_per_step,
	    history_keeps_one_hour, ops_renders_one_line,
	    enums_match_the_operation_table, full_buffer_is_an_error};

	return RUN_TESTS("metrics", tests);
}
