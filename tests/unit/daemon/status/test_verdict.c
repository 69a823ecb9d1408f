// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "base/duration.h"
#include "daemon/status/status.h"
#include "daemon/util/alarm.h"
#include "wire/api/units.h"

/* Every figure is at its threshold, but not above. */
static const struct verdict_load limit = {.name = "n1",
    .minute = {.timed = 100, .p95_ms = 50, .p99_ms = 50, .cpu_percent = 70},
    .memory_percent = 80,
    .disk_percent = 80,
    .store_percent = 80,
    .connections = 50,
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

/* Two members of a healthy cluster of three, as n1 sees them. */
static struct status cluster(struct status_member members[2])
{
	members[0] = (struct status_member){.info = {.id = 1,
						.name = "n1",
						.role = MSG_ROLE_VOTER,
						.is_self = true},
	    .label = "n1"};
	members[1] = (struct status_member){
	    .info = {.id = 2, .name = "n2", .role = MSG_ROLE_VOTER},
	    .label = "n2"};
	return (struct status){.is_started = true,
	    .is_serving = true,
	    .members = members,
	    .n_members = 2,
	    .voters = 3,
	    .self = members,
	    .load = limit};
}

START_TEST(backlog_names_the_slow_member)
{
	struct status_member m[2];
	struct status s = cluster(m);
	struct verdict v = {.n = 0};

	m[1].info.lag_entries = 10000;
	verdict_judge(&v, &s);
	ck_assert_uint_eq(v.n, 0);
	m[1].info.lag_entries++;
	verdict_judge(&v, &s);
	ck_assert_str_eq(verdict_name(&v), "degraded");
	ck_assert_str_eq(v.reasons[0].name, "n2");
	ck_assert_ptr_nonnull(strstr(v.reasons[0].message, "10,001"));
}
END_TEST

START_TEST(a_cluster_is_degraded_until_it_has_its_voters)
{
	struct status_member m[2];
	struct status s = cluster(m);
	struct verdict complete = {.n = 0}, lacking = {.n = 0};

	s.has_leader = s.is_member = true;
	s.voters = s.healthy_voters = s.expected_voters = 2;
	verdict_judge(&complete, &s);
	ck_assert_str_eq(verdict_name(&complete), "healthy");
	s.expected_voters = 3;
	verdict_judge(&lacking, &s);
	ck_assert_str_eq(verdict_name(&lacking), "degraded");
	ck_assert_str_eq(lacking.reasons[0].kind, "under_replicated");
}
END_TEST

static void expect_alarm(
    const char *kind, int member, enum msg_role role, const char *name)
{
	struct status_member m[2];
	struct status s = cluster(m);
	struct status_alarm a = {.member = &m[member]};

	(void)snprintf(a.alarm.kind, sizeof(a.alarm.kind), "%s", kind);
	m[member].info.role = role;
	s.alarms = &a;
	s.n_alarms = 1;
	verdict_judge(&s.verdict, &s);
	ck_assert_uint_eq(s.verdict.n, 1);
	ck_assert_str_eq(s.verdict.reasons[0].kind, kind);
	ck_assert_str_eq(s.verdict.reasons[0].name, m[member].label);
	ck_assert_str_eq(verdict_name(&s.verdict), name);
}

START_TEST(alarms_of_any_member_reach_the_verdict)
{
	for (enum alarm_kind k = 0; k < ALARM_KINDS; k++) {
		const char *kind = alarm_name(k);
		const char *name = alarm_impact(kind) == ALARM_HARMLESS
				       ? "healthy"
				       : "degraded";
		const bool stops = alarm_blocks(kind) & ALARM_RECEIVER;

		expect_alarm(
		    kind, 0, MSG_ROLE_VOTER, stops ? "unavailable" : name);
		expect_alarm(kind, 1, MSG_ROLE_VOTER, name);
		expect_alarm(kind, 1, MSG_ROLE_STANDBY,
		    k == ALARM_CHUNK_MISSING ? "healthy" : name);
	}
	expect_alarm("of_a_newer_release", 1, MSG_ROLE_VOTER, "degraded");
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
	SAME(tally_duration_format(8130), "2h 15m 30s");
	SAME(tally_duration_format(90061), "1d 1h 1m");
	SAME(units_ms(0.25), "0.25 ms");
	SAME(units_ms(250), "250 ms");
	SAME(units_ms(1500), "1.5 s");
}
END_TEST

int main(void)
{
	const TTest *tests[] = {each_threshold_has_its_reason,
	    backlog_names_the_slow_member,
	    a_cluster_is_degraded_until_it_has_its_voters,
	    alarms_of_any_member_reach_the_verdict,
	    a_full_list_retains_the_most_severe, ratings_change_at_their_bounds,
	    figures_have_units};

	return RUN_TESTS("verdict", tests);
}
