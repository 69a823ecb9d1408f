// SPDX-License-Identifier: Apache-2.0
/*
 * Enumerates every short history of a cluster in which machine 0 has the wrong
 * clock. Any running node may lead or serve reads, so each is checked after
 * every event. The correct time is 0; the order of the machines
 * is immaterial. */
#include <config.h>

#include "lib/run.h"

#include <stdlib.h>

#include "daemon/cluster/clock_vote.h"

enum {
	NODES_MAX = 5,
	HOUR_MS = 3600 * 1000,
	SUSPEND_MS = 2 * HOUR_MS,
	OLD_MS = CLOCK_READING_AGE_MAX_MS + 1,
};

static const int64_t errors_ms[] = {
    0, -2 * HOUR_MS, 2 * HOUR_MS, -72 * HOUR_MS, 72 * HOUR_MS, -400};
enum { ERRORS = sizeof(errors_ms) / sizeof(*errors_ms) };

struct machine {
	bool is_up;
	bool has_resumed; /* and has not heard from a majority since */
	int64_t system_ms;
	int64_t monotonic_ms;
	struct clock_decision decision;
	struct clock_reading readings[NODES_MAX];
};

struct world {
	size_t n;
	struct machine m[NODES_MAX];
};

/* ck_assert records every success, which is too slow here. */
#define REQUIRE(condition)                                                     \
	do {                                                                   \
		if (!(condition))                                              \
			ck_abort_msg("%s", #condition);                        \
	} while (0)

static struct clock_reading read_clock(
    const struct machine *reader, const struct machine *m)
{
	return (struct clock_reading){.is_known = true,
	    .has_agreed = m->decision.is_agreed,
	    .system_ms = m->system_ms - reader->monotonic_ms,
	    .agreed_ms = m->decision.earliest_ms + m->monotonic_ms -
			 reader->monotonic_ms};
}

static void vote(struct world *w, size_t i)
{
	struct machine *m = &w->m[i];

	m->readings[i] = read_clock(m, m);
	m->decision = clock_vote(&m->decision, m->readings, w->n);
}

static int64_t margin_ms(const struct machine *m)
{
	return m->decision.latest_ms - m->decision.earliest_ms;
}

/* Nothing expires early, and no deadline is early. */
static void check_interval(const struct machine *m)
{
	if (!m->is_up || !m->decision.is_known || m->has_resumed)
		return;
	REQUIRE(m->decision.earliest_ms + m->monotonic_ms < CLOCK_TOLERANCE_MS);
	REQUIRE(m->decision.latest_ms + m->monotonic_ms > -CLOCK_TOLERANCE_MS);
	REQUIRE(margin_ms(m) >= 0);
}

/* Node i receives the status of each running node in turn. */
static void poll_all(struct world *w, size_t i)
{
	struct machine *m = &w->m[i];
	size_t up = 0;

	for (size_t k = 0; k < w->n; k++) {
		if (!w->m[k].is_up)
			continue;
		up++;
		m->readings[k] = read_clock(m, &w->m[k]);
		vote(w, i);
		check_interval(m);
	}
	m->has_resumed &= 2 * up <= w->n;
	REQUIRE(2 * up <= w->n || m->decision.is_known);
	REQUIRE(up < 3 || margin_ms(m) == 0);
}

static void age_readings(struct machine *m)
{
	for (size_t k = 0; k < NODES_MAX; k++)
		m->readings[k].age_ms = OLD_MS;
}

static size_t count_events(const struct world *w)
{
	return 2 * w->n + ERRORS + 2;
}

/* Returns false if the event is impossible or has no effect. */
static bool apply_event(struct world *w, size_t event)
{
	struct machine *wrong = &w->m[0], *m = &w->m[event % w->n];
	const size_t other = event - 2 * w->n;

	if (event < w->n) { /* start or stop */
		*m = (struct machine){.is_up = !m->is_up,
		    .system_ms = m->system_ms,
		    .monotonic_ms = m->monotonic_ms};
	} else if (event < 2 * w->n) {
		if (!m->is_up)
			return false;
		poll_all(w, event % w->n);
	} else if (other < ERRORS) { /* the clock is set */
		if (wrong->system_ms == errors_ms[other])
			return false;
		wrong->system_ms = errors_ms[other];
		if (wrong->is_up)
			vote(w, 0);
	} else if (other == ERRORS) { /* the machine is suspended */
		if (!wrong->is_up)
			return false;
		wrong->system_ms -= SUSPEND_MS;
		wrong->monotonic_ms -= SUSPEND_MS;
		wrong->has_resumed = true;
		/* Its readings survive, but age before its next poll. */
		age_readings(wrong);
	} else { /* time passes without an exchange */
		for (size_t i = 0; i < w->n; i++)
			age_readings(&w->m[i]);
	}
	return true;
}

static void explore(const struct world *w, unsigned depth)
{
	for (size_t i = 0; i < w->n; i++)
		check_interval(&w->m[i]);
	for (size_t event = 0; depth && event < count_events(w); event++) {
		struct world next = *w;

		if (apply_event(&next, event))
			explore(&next, depth - 1);
	}
}

/* Start the nodes in the bit mask, and let them exchange their status. */
static struct world settled(size_t n, unsigned up, int64_t error_ms)
{
	struct world w = {.n = n, .m[0].system_ms = error_ms};

	for (size_t i = 0; i < n; i++)
		w.m[i].is_up = up >> i & 1;
	for (size_t i = 0; i < 2 * n; i++)
		if (w.m[i % n].is_up)
			poll_all(&w, i % n);
	return w;
}

static void explore_all(size_t n, unsigned depth)
{
	for (unsigned up = 0; up < 1u << n; up++) {
		for (size_t e = 0; e < ERRORS; e++) {
			const struct world w = settled(n, up, errors_ms[e]);

			explore(&w, depth + (run_is_full() ? 1 : 0));
		}
	}
}

START_TEST(two_voters_never_expire_early)
{
	explore_all(2, 5);
}
END_TEST

START_TEST(three_voters_never_expire_early)
{
	explore_all(3, 4);
}
END_TEST

START_TEST(five_voters_never_expire_early)
{
	explore_all(5, 3);
}
END_TEST

START_TEST(setting_one_of_two_clocks_leaves_the_time_exact)
{
	for (size_t e = 0; e < ERRORS; e++) {
		struct world w = settled(3, 3, 0);

		w.m[0].system_ms = errors_ms[e];
		for (size_t i = 0; i < 4; i++) {
			poll_all(&w, i % 2);
			ck_assert_int_eq(margin_ms(&w.m[i % 2]), 0);
			ck_assert_int_eq(w.m[i % 2].decision.earliest_ms, 0);
		}
	}
}
END_TEST

START_TEST(a_founder_cannot_impose_its_time)
{
	struct world w = {
	    .n = 1, .m[0] = {.is_up = true, .system_ms = -HOUR_MS}};

	vote(&w, 0);
	ck_assert_int_eq(w.m[0].decision.earliest_ms, -HOUR_MS);
	/* The second node follows the sole voter until it is promoted. */
	w.m[1].is_up = true;
	w.m[1].decision = w.m[0].decision;
	w.m[0].readings[1] = read_clock(&w.m[0], &w.m[1]);
	w.n = 2;
	vote(&w, 0);
	ck_assert_int_eq(w.m[0].decision.latest_ms, 0);
}
END_TEST

START_TEST(a_remembered_time_stays_between_the_clocks)
{
	const struct clock_decision prior = {true, true, -900, -900};
	const struct clock_reading voters[] = {
	    {true, true, 0, 0, -900}, {true, true, 0, HOUR_MS, -900}};
	const struct clock_reading slower[] = {
	    {true, true, 0, -HOUR_MS, -900}, {true, true, 0, -2000, -900}};

	ck_assert_int_eq(clock_vote(&prior, voters, 2).earliest_ms, 0);
	ck_assert_int_eq(clock_vote(&prior, slower, 2).earliest_ms, -2000);
}
END_TEST

START_TEST(only_a_time_that_both_voters_remember_counts)
{
	const struct clock_decision prior = {true, true, 9000, 9000};
	struct clock_reading voters[] = {
	    {true, true, 0, -HOUR_MS, 0}, {true, true, 0, HOUR_MS, 0}};

	/* The deciding node is a standby that remembers another time. */
	ck_assert_int_eq(clock_vote(&prior, voters, 2).earliest_ms, 0);
	voters[0].has_agreed = false;
	ck_assert_int_eq(clock_vote(&prior, voters, 2).latest_ms, HOUR_MS);
}
END_TEST

START_TEST(four_scattered_clocks_give_a_single_time)
{
	const struct clock_reading voters[] = {{true, false, 0, -900, 0},
	    {true, false, 0, 0, 0}, {true, false, 0, 900, 0},
	    {true, false, 0, HOUR_MS, 0}};

	ck_assert(clock_vote(&(struct clock_decision){0}, voters, 4).is_agreed);
}
END_TEST

START_TEST(errors_of_measurement_do_not_accumulate)
{
	const struct clock_decision prior = {true, true, 0, 0};
	const struct clock_reading voters[] = {
	    {true, true, 0, -HOUR_MS, -3}, {true, true, 0, 0, 0}};

	ck_assert_int_eq(clock_vote(&prior, voters, 2).earliest_ms, 0);
}
END_TEST

START_TEST(an_unconfirmed_clock_is_limited_by_the_store)
{
	const int64_t stored_ns = INT64_C(5000000000);

	ck_assert_int_gt(cluster_clock_passed_ms(stored_ns), 5000);
	cluster_clock_reset();
	ck_assert_int_eq(cluster_clock_passed_ms(stored_ns), 5000);
	cluster_clock_set(HOUR_MS, 3 * HOUR_MS);
	ck_assert_int_gt(cluster_clock_passed_ms(stored_ns), 5000);
	ck_assert_int_eq(cluster_clock_read().margin_ms, 2 * HOUR_MS);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {two_voters_never_expire_early,
	    three_voters_never_expire_early, five_voters_never_expire_early,
	    setting_one_of_two_clocks_leaves_the_time_exact,
	    a_founder_cannot_impose_its_time,
	    a_remembered_time_stays_between_the_clocks,
	    only_a_time_that_both_voters_remember_counts,
	    four_scattered_clocks_give_a_single_time,
	    errors_of_measurement_do_not_accumulate,
	    an_unconfirmed_clock_is_limited_by_the_store};

	return RUN_TESTS("clock_vote", tests);
}
