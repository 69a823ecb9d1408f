// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "daemon/status/verdict.h"
#include "wire/units.h"

/* Every figure is at its threshold, but not above. */
static const struct verdict_load limit = {.name = "n1",
    .minute = {.timed = 100, .p95_ms = 50, .p99_ms = 50, .cpu_percent = 70},
    .memory_percent = 80,
    .disk_percent = 80,
    .store_percent = 80,
    .connections = 80,
    .max_connections = 100,
    .active_writes = 100,
    .sessions = 200,
    .api_keys = 20};

static void expect(
    const struct verdict_load *load, const char *name, const char *kind)
{
	struct verdict v = {.n = 0};

	verdict_check_load(&v, load);
	ck_assert_str_eq(verdict_name(&v), name);
	ck_assert_uint_eq(v.n, kind != NULL);
	if (kind)
		ck_assert_str_eq(v.reasons[0].kind, kind);
}

#define EXPECT(change, name, kind)                                             \
	do {                                                                   \
		struct verdict_load l = limit;                                 \
		change;                                                        \
		expect(&l, name, kind);                                        \
	} while (0)

START_TEST(each_threshold_has_its_reason)
{
	expect(&limit, "healthy", NULL);
	EXPECT(l.connections++, "degraded", "connections_high");
	EXPECT(l.disk_percent++, "degraded", "disk_high");
	EXPECT(l.store_percent++, "degraded", "store_high");
	EXPECT(l.memory_percent++, "degraded", "memory_high");
	EXPECT(l.minute.p95_ms = 501, "degraded", "latency_high");
	EXPECT(l.minute.p99_ms++, "healthy", "latency_high");
	EXPECT((l.minute.p95_ms = 501, l.minute.timed--), "healthy", NULL);
	EXPECT(l.minute.cpu_percent++, "healthy", "cpu_high");
	EXPECT(l.active_writes++, "healthy", "writes_waiting");
	EXPECT(l.sessions++, "healthy", "sessions_high");
	EXPECT((l.sessions = 100, l.api_keys = 0), "healthy", NULL);
}
END_TEST

START_TEST(backlog_names_the_slow_member)
{
	struct peer_info m = {
	    .name = "n2", .role = MSG_ROLE_VOTER, .lag_entries = 10000};
	struct verdict v = {.n = 0};

	verdict_check_member(&v, &m);
	ck_assert_uint_eq(v.n, 0);
	m.lag_entries++;
	verdict_check_member(&v, &m);
	ck_assert_str_eq(verdict_name(&v), "degraded");
	ck_assert_str_eq(v.reasons[0].name, "n2");
	ck_assert_ptr_nonnull(strstr(v.reasons[0].message, "10,001"));
}
END_TEST

START_TEST(a_full_list_retains_the_most_severe)
{
	struct verdict v = {.n = 0};

	for (int i = 0; i < 2 * VERDICT_REASONS_MAX; i++)
		verdict_add(&v, VERDICT_WARNING, "k", "", "a", "%d", i);
	verdict_add(&v, VERDICT_CRITICAL, "last", "", "a", "m");
	ck_assert_uint_eq(v.n, VERDICT_REASONS_MAX);
	ck_assert_str_eq(verdict_name(&v), "unavailable");
	ck_assert_str_eq(v.reasons[1].message, "0");
}
END_TEST

START_TEST(ratings_change_at_their_bounds)
{
	ck_assert_str_eq(verdict_rate_lag(99), "excellent");
	ck_assert_str_eq(verdict_rate_lag(100), "good");
	ck_assert_str_eq(verdict_rate_lag(1000), "acceptable");
	ck_assert_str_eq(verdict_rate_lag(1001), "high");
	ck_assert_str_eq(verdict_rate_connections(49, 100), "healthy");
	ck_assert_str_eq(verdict_rate_connections(80, 100), "moderate");
	ck_assert_str_eq(verdict_rate_connections(81, 100), "high");
	ck_assert_str_eq(verdict_rate_connections(100, 100), "at capacity");
	ck_assert_str_eq(verdict_rate_writes(9), "normal");
	ck_assert_str_eq(verdict_rate_writes(101), "high");
}
END_TEST

#define SAME(units, expected) ck_assert(strcmp((units).text, expected) == 0)

START_TEST(figures_have_units)
{
	SAME(units_count(-1), "0");
	SAME(units_count(999), "999");
	SAME(units_count(1234567), "1,234,567");
	SAME(units_bytes(1023), "1023 B");
	SAME(units_bytes(1536), "1.5 KiB");
	SAME(units_bytes(1048575), "1.0 MiB");
	SAME(units_duration(8130), "2h 15m 30s");
	SAME(units_duration(90061), "1d 1h 1m");
	SAME(units_ms(0.25), "0.25 ms");
	SAME(units_ms(250), "250 ms");
	SAME(units_ms(1500), "1.5 s");
}
END_TEST

int main(void)
{
	const TTest *tests[] = {each_threshold_has_its_reason,
	    backlog_names_the_slow_member, a_full_list_retains_the_most_severe,
	    ratings_change_at_their_bounds, figures_have_units};

	return RUN_TESTS("verdict", tests);
}
