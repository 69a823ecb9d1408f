// SPDX-License-Identifier: Apache-2.0
/* Requests on a quiet cluster must not wait for a timer. These tests stop the
 * ticks of every node, so a request that needs one never completes. */
#include <config.h>

#include "lib/nodes.h"

#include "base/clock.h"
#include "daemon/consensus/node_priv.h"
#include "lib/run.h"

enum { COUNT = 3 };

static unsigned leader, follower, other;

/* Tick twice without reading the network, as if all followers were late. */
static void miss_responses(struct node *n)
{
	const uint64_t start_ms = uv_now(&n->loop);

	while (uv_now(&n->loop) == start_ms)
		uv_update_time(&n->loop);
	nodes_tick(n);
	nodes_tick(n);
}

static void on_never(uv_timer_t *h)
{
	(void)h;
}

static void stop_announcements(struct node *n)
{
	(void)uv_timer_start(&n->announce_timer, on_never, NODES_NEVER_MS, 0);
}

static void open_quiet(void)
{
	nodes_open();
	nodes.election_ms = 10 * NODES_CALM_MS;
	nodes_start_all(COUNT);
	leader = nodes_leader(NODES_MAX);
	follower = (leader + 1) % COUNT;
	other = (leader + 2) % COUNT;
	nodes_must_set(leader, "key", "first");
	nodes_same(1);
	nodes_stop_ticks();
}

static bool has_caught_up(void *arg)
{
	const struct tnode *t = arg;

	return apply_executed(t->apply) >=
	       apply_executed(nodes.n[leader].apply);
}

static void wait_for_execution(unsigned i)
{
	nodes_wait(has_caught_up, &nodes.n[i], "execution on a follower");
}

START_TEST(write_after_silence_needs_no_heartbeat)
{
	for (unsigned i = 0; i < COUNT; i++) {
		nodes_call(leader, miss_responses);
		ck_assert_int_eq(nodes_set(i, "key", "value"), 0);
		wait_for_execution(follower);
		wait_for_execution(other);
	}
}
END_TEST

START_TEST(write_with_a_follower_down_needs_no_heartbeat)
{
	nodes_stop(other);
	nodes_call(leader, miss_responses);
	ck_assert_int_eq(nodes_set(leader, "key", "value"), 0);
	nodes_call(leader, miss_responses);
	ck_assert_int_eq(nodes_set(follower, "key", "value"), 0);
}
END_TEST

static void forget_contact(struct node *n)
{
	n->adapter.leader_seen = 0;
}

static _Atomic bool has_contact;

static void check_contact(struct node *n)
{
	has_contact = n->adapter.leader_seen != 0;
}

static bool follower_has_contact(void *arg)
{
	(void)arg;
	nodes_call(follower, check_contact);
	return has_contact;
}

START_TEST(every_tick_sends_a_heartbeat)
{
	for (unsigned k = 0; k < 3; k++) {
		nodes_call(follower, forget_contact);
		nodes_call(leader, nodes_tick);
		nodes_wait(follower_has_contact, NULL, "a heartbeat");
	}
}
END_TEST

START_TEST(write_after_an_election_needs_no_heartbeat)
{
	const unsigned previous = leader;

	ck_assert_int_eq(
	    nodes_must_change(nodes_verb(MSG_TRANSFER, follower + 1)), 0);
	leader = nodes_leader(previous);
	/* A linearizable read there waits for the new leader's barrier. */
	wait_for_execution(previous);
	wait_for_execution(other);
	for (unsigned i = 0; i < COUNT; i++)
		ck_assert_int_eq(nodes_set(i, "key", "value"), 0);
}
END_TEST

START_TEST(awaited_write_is_announced_without_delay)
{
	nodes_call(leader, stop_announcements);
	nodes.is_awaited = true;
	ck_assert_int_eq(nodes_set(follower, "key", "value"), 0);
	wait_for_execution(follower);
}
END_TEST

/* The request may arrive before the follower has acknowledged the entry. */
START_TEST(read_index_is_announced_without_delay)
{
	struct node_view v;

	nodes_call(leader, stop_announcements);
	v = node_view(nodes.n[leader].node);
	node_announce_now(nodes.n[leader].node, follower + 1, v.last_index + 1);
	ck_assert_int_eq(nodes_set(leader, "key", "value"), 0);
	wait_for_execution(follower);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {write_after_silence_needs_no_heartbeat,
	    write_with_a_follower_down_needs_no_heartbeat,
	    every_tick_sends_a_heartbeat,
	    write_after_an_election_needs_no_heartbeat,
	    awaited_write_is_announced_without_delay,
	    read_index_is_announced_without_delay};

	return RUN_TESTS_WITHIN("node_quiet", open_quiet, nodes_close, tests);
}
