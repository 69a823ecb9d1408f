// SPDX-License-Identifier: Apache-2.0
/* Requests on a quiet cluster must not wait for a timer. These tests stop the
 * ticks of every node, so a request that needs one never completes. */
#include <config.h>

#include "lib/nodes.h"

#include "base/clock.h"
#include "daemon/consensus/node_priv.h"
#include "lib/run.h"

enum { COUNT = 3, NEVER_MS = 3600 * 1000 };

struct quiet_call {
	struct node_task task;
	void (*fn)(struct node *n);
	_Atomic bool is_done;
};

static raft_io_tick_cb tick;
static unsigned leader, follower, other;

static void run_call(struct node *n, struct node_task *t)
{
	struct quiet_call *c = list_of(t, struct quiet_call, task);

	c->fn(n);
	c->is_done = true;
}

static bool call_is_done(void *arg)
{
	return ((struct quiet_call *)arg)->is_done;
}

/* Run fn on the Raft thread of node i, and wait for it. */
static void call(unsigned i, void (*fn)(struct node *n))
{
	struct quiet_call c = {.task.run = run_call, .fn = fn};

	node_post(nodes.n[i].node, &c.task);
	nodes_wait(call_is_done, &c, "a task of the Raft thread");
}

static void skip_tick(struct raft_io *io)
{
	(void)io;
}

static void stop_ticks(struct node *n)
{
	tick = n->adapter.tick;
	n->adapter.tick = skip_tick;
	raft_set_heartbeat_timeout(&n->raft, NEVER_MS);
	n->opts.election_timeout_ms = NEVER_MS; /* node_is_reachable */
}

static void tick_once(struct node *n)
{
	tick(&n->adapter.io);
}

/* Tick twice without reading the network, as if all followers were late. */
static void miss_responses(struct node *n)
{
	const uint64_t start_ms = uv_now(&n->loop);

	while (uv_now(&n->loop) == start_ms)
		uv_update_time(&n->loop);
	tick_once(n);
	tick_once(n);
}

static void on_never(uv_timer_t *h)
{
	(void)h;
}

static void stop_announcements(struct node *n)
{
	(void)uv_timer_start(&n->announce_timer, on_never, NEVER_MS, 0);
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
	for (unsigned i = 0; i < COUNT; i++)
		call(i, stop_ticks);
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
		call(leader, miss_responses);
		ck_assert_int_eq(nodes_set(i, "key", "value"), 0);
		wait_for_execution(follower);
		wait_for_execution(other);
	}
}
END_TEST

START_TEST(write_with_a_follower_down_needs_no_heartbeat)
{
	nodes_stop(other);
	call(leader, miss_responses);
	ck_assert_int_eq(nodes_set(leader, "key", "value"), 0);
	call(leader, miss_responses);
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
	call(follower, check_contact);
	return has_contact;
}

START_TEST(every_tick_sends_a_heartbeat)
{
	for (unsigned k = 0; k < 3; k++) {
		call(follower, forget_contact);
		call(leader, tick_once);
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
	call(leader, stop_announcements);
	nodes.is_awaited = true;
	ck_assert_int_eq(nodes_set(follower, "key", "value"), 0);
	wait_for_execution(follower);
}
END_TEST

/* The request may arrive before the follower has acknowledged the entry. */
START_TEST(read_index_is_announced_without_delay)
{
	struct node_view v;

	call(leader, stop_announcements);
	node_view(nodes.n[leader].node, &v);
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
