// SPDX-License-Identifier: Apache-2.0
/* Tests of the counters by API key and of the 30-day history. */
#include <config.h>

#include "daemon/metrics/trend.h"
#include "daemon/metrics/usage.h"
#include "lib/run.h"

#include <stdlib.h>
#include <string.h>

#define HOUR (INT64_C(3600) * NS_PER_S)
#define HEADER                                                                 \
	"time,requests,client_errors,server_errors,values,cache,events,"       \
	"subscriptions,blobs,system,max_requests_per_s,max_read_p99_us,"       \
	"max_write_p99_us,max_store_bytes,uptime_s\n"
#define ROW "2023-11-14T22:00:00.000Z,12,0,2,7,0,0,0,0,0,12,1000,0,4096,60\n"

static const tally_nsec when = 1700000000000000000; /* 2023-11-14T22:13:20Z */

/* Keys with the same first byte compete for the same slots. */
static struct usage_key *get(uint8_t first, uint8_t second)
{
	const uint8_t id[APIKEY_ID_LEN] = {first, second};

	return usage_key_get(id, tally_bytes_str("acme"));
}

static uint64_t use(uint8_t first, uint8_t second)
{
	struct usage_key *k = get(first, second);

	ck_assert_ptr_nonnull(k);
	usage_key_put(k);
	return ++k->requests;
}

START_TEST(the_least_recently_used_key_is_evicted)
{
	for (uint8_t i = 0; i < USAGE_KEY_WAYS; i++)
		ck_assert_uint_eq(use(1, i), 1);
	ck_assert_uint_eq(use(1, 0), 2);
	ck_assert_uint_eq(use(1, USAGE_KEY_WAYS), 1);
	ck_assert_uint_eq(use(1, 0), 3);
	ck_assert_uint_eq(use(1, 1), 1);
}
END_TEST

START_TEST(a_referenced_key_is_not_evicted)
{
	struct usage_key *first = get(2, 0);

	for (uint8_t i = 1; i < USAGE_KEY_WAYS; i++)
		ck_assert_ptr_nonnull(get(2, i));
	ck_assert_ptr_null(get(2, USAGE_KEY_WAYS));
	usage_key_put(first);
	ck_assert_ptr_eq(get(2, USAGE_KEY_WAYS), first);
}
END_TEST

/* The caller frees the result. */
static char *render(const struct trend *t, tally_nsec now)
{
	struct tally_buf b;
	size_t len;

	tally_buf_init(&b, TREND_TEXT_MAX);
	trend_render(t, now, &b);
	tally_buf_u8(&b, 0);
	ck_assert_int_eq(b.err, 0);
	return (char *)tally_buf_take(&b, &len);
}

static void assert_renders(
    const struct trend *t, tally_nsec now, const char *expected)
{
	char *text = render(t, now);

	ck_assert_str_eq(text, expected);
	free(text);
}

START_TEST(a_row_sums_its_hour)
{
	struct trend *t = trend_new();

	metrics_init(when);
	metrics_set(METRIC_HTTP_2XX, 10);
	metrics_set(METRIC_HTTP_5XX, 2);
	metrics_set(METRIC_STORE_USED_BYTES, 4096);
	metrics_ops(METRICS_VALUES, 7);
	for (int i = 0; i < 199; i++)
		metrics_observe(METRIC_H_REQUEST_READ, NS_PER_MS);
	metrics_observe(METRIC_H_REQUEST_READ, NS_PER_S);
	for (tally_nsec i = 0; i < 60; i++)
		trend_tick(t, when + i * NS_PER_S);
	assert_renders(t, when, HEADER ROW);
	free(t);
}
END_TEST

START_TEST(the_history_spans_thirty_days)
{
	const tally_nsec hours = 2 * TREND_HOURS;
	struct trend *t = trend_new();
	size_t lines = 0;
	char *text;

	metrics_init(when);
	metrics_set(METRIC_STORE_USED_BYTES, UINT64_MAX);
	for (tally_nsec i = 0; i <= hours; i++)
		trend_tick(t, when + i * HOUR);
	text = render(t, when + hours * HOUR);
	for (const char *p = text; (p = strchr(p, '\n')); p++)
		lines++;
	ck_assert_uint_eq(lines, 1 + TREND_HOURS);
	assert_renders(t, when + (hours + TREND_HOURS) * HOUR, HEADER);
	free(text);
	free(t);
}
END_TEST

START_TEST(parsing_stops_at_a_malformed_line)
{
	static const char *const texts[] = {HEADER ROW "x",
	    HEADER ROW "2023-11-14T21:00:00.000Z,1,2\n",
	    HEADER ROW "2023-11-14T21:00:00Z,1,1,1,1,1,1,1,1,1,1,1,1,1,-1\n",
	    HEADER ROW "2023-11-14T21:00:00Z,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1\n"};
	struct trend *t = trend_new();

	ck_assert_int_eq(
	    trend_parse(t, tally_bytes_str("time\n" ROW)), TALLY_ECORRUPT);
	assert_renders(t, when, HEADER);
	for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
		ck_assert_int_eq(
		    trend_parse(t, tally_bytes_str(texts[i])), TALLY_ECORRUPT);
		assert_renders(t, when, HEADER ROW);
	}
	ck_assert_int_eq(trend_parse(t, tally_bytes_str(HEADER ROW)), 0);
	free(t);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {the_least_recently_used_key_is_evicted,
	    a_referenced_key_is_not_evicted, a_row_sums_its_hour,
	    the_history_spans_thirty_days, parsing_stops_at_a_malformed_line};

	return RUN_TESTS("usage", tests);
}
