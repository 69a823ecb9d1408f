// SPDX-License-Identifier: Apache-2.0
/* Multi-node Raft tests: elections, replication and log compaction. */
#include <config.h>

#include "lib/nodes.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"
#include "lib/run.h"
#include "daemon/metrics/metrics.h"
#include "daemon/consensus/node_priv.h"
#include "lib/test_clock.h"

#ifdef NODES_TCP
#define NODES_NAME "node_tcp"
#else
#define NODES_NAME "node"
#endif

START_TEST(one_node_leads_and_executes)
{
	struct node_view v;
	uint64_t term = 0;

	nodes_start(0, false);
	ck_assert_uint_eq(nodes_leader(NODES_MAX), 0);
	ck_assert_int_eq(nodes_set(0, "a", "1"), 0);
	v = node_view(nodes.n[0].node);
	ck_assert(v.is_leader && v.ready && v.is_voter);
	ck_assert_uint_eq(v.voters, 1);
	ck_assert_uint_eq(v.members, 1);
	ck_assert_uint_eq(v.leader_id, 1);
	ck_assert(node_leads(nodes.n[0].node, &term));
	ck_assert_uint_eq(term, node_term(nodes.n[0].node));
}
END_TEST

START_TEST(three_nodes_hold_the_same_state)
{
	nodes_start_all(3);
	for (unsigned i = 0; i < 3; i++)
		nodes_must_set_many(i, 50);
	nodes_same(150);
	ck_assert_uint_gt(nodes.n[1].forwarded + nodes.n[0].forwarded, 0);
	for (unsigned i = 0; i < 3; i++) {
		const struct node_view v = node_view(nodes.n[i].node);

		ck_assert_uint_eq(v.voters, 3);
		ck_assert(v.is_voter);
		for (uint64_t id = 1; id <= 3; id++)
			ck_assert_int_eq(nodes_role(i, id), MSG_ROLE_VOTER);
	}
}
END_TEST

/* An empty store is not built from the log, see fsm.c. */
START_TEST(joiner_starts_from_snapshot)
{
	nodes_start_all(2);
	ck_assert_uint_ge(atomic_load(&nodes.n[1].copies), 1);
	ck_assert_uint_eq(atomic_load(&nodes.n[0].copies), 0);
}
END_TEST

static _Atomic unsigned election_ms; /* of the follower */

static void on_timeout(struct node *n, struct node_task *t)
{
	atomic_store(
	    &election_ms, n->raft.follower_state.randomized_election_timeout);
	free(t);
}

static bool is_short(void *node)
{
	struct node_task *t = tally_new(struct node_task);
	unsigned ms = atomic_exchange(&election_ms, 0);

	t->run = on_timeout;
	node_post(node, t);
	return ms > nodes.election_ms &&
	       ms <= nodes.election_ms * 3 / 2 + nodes.heartbeat_ms;
}

/* libraft's own timeout is longer in two of five cases and is not redrawn. */
START_TEST(followers_draw_short_timeouts_for_each_term)
{
	unsigned leader, follower;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	for (unsigned k = 0; k < 6; k++) {
		follower = nodes_follower_of(leader);
		nodes_wait(is_short, nodes.n[follower].node, "short timeout");
		ck_assert_int_eq(
		    nodes_must_change(nodes_verb(MSG_TRANSFER, follower + 1)),
		    0);
		ck_assert_uint_eq(nodes_leader(leader), follower);
		leader = follower;
	}
}
END_TEST

static void on_drawn_long(struct node *n, struct node_task *t)
{
	n->raft.follower_state.randomized_election_timeout =
	    2 * nodes.election_ms;
	free(t);
}

/* libraft redraws within a term when a node times out but cannot campaign,
 * because it is not a voter or its disk lags. */
START_TEST(a_timeout_that_libraft_draws_later_is_not_kept)
{
	struct node_task *t = tally_new(struct node_task);
	struct node *n;

	nodes_start_all(2);
	n = nodes.n[nodes_follower_of(nodes_leader(NODES_MAX))].node;
	atomic_store(&election_ms, 0);
	t->run = on_drawn_long;
	node_post(n, t);
	nodes_wait(is_short, n, "short timeout");
}
END_TEST

START_TEST(leadership_can_be_handed_over)
{
	unsigned leader, heir;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	heir = nodes_follower_of(leader);
	ck_assert_msg(
	    nodes_must_change(nodes_verb(MSG_TRANSFER, heir + 1)) == 0, "%s",
	    nodes_text());
	ck_assert_uint_eq(nodes_leader(leader), heir);
	nodes_must_set(leader, "after", "1");
	ck_assert_msg(nodes_must_change(nodes_verb(MSG_TRANSFER, 0)) == 0, "%s",
	    nodes_text());
	nodes_same(1);
}
END_TEST

static void on_left(void *arg)
{
	atomic_store((_Atomic bool *)arg, true);
}

static bool is_set(void *arg)
{
	return atomic_load((_Atomic bool *)arg);
}

START_TEST(stopping_leader_transfers_first)
{
	static _Atomic bool left;
	unsigned leader;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	atomic_store(&left, false);
	node_leave(nodes.n[leader].node, on_left, &left);
	nodes_wait(is_set, &left, "answer to a leave");
	nodes_wait(nodes_is_follower, &nodes.n[leader], "follower");
	(void)nodes_leader(leader);
	/* A follower has no leadership to transfer. */
	atomic_store(&left, false);
	node_leave(nodes.n[leader].node, on_left, &left);
	nodes_wait(is_set, &left, "answer to a leave");
}
END_TEST

START_TEST(a_dead_leader_is_followed_by_another)
{
	unsigned leader;

	nodes.election_ms = NODES_ELECTION_MS;
	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	nodes_must_set_many(leader, 20);
	nodes_stop(leader);
	nodes_must_set_many(nodes_leader(leader), 20);
	for (unsigned i = 0; i < 3; i++)
		if (i != leader)
			nodes_must_set(i, "last", "1");
	nodes_same(42);
	/* The data survives a restart. */
	nodes_start(leader, false);
	nodes_must_set(leader, "back", "1");
	nodes_same(43);
}
END_TEST

START_TEST(partitioned_leader_steps_down)
{
	unsigned leader, other;
	struct tset *lost;
	uint64_t term;
	int err;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	nodes_must_set(leader, "a", "1");
	nodes_cut(leader, true);
	lost = nodes_begin(leader, "lost", "1");
	test_clock_hurry(true);
	other = nodes_leader(leader);
	nodes_wait(nodes_is_follower, &nodes.n[leader], "follower");
	test_clock_hurry(false);
	ck_assert(!node_leads(nodes.n[leader].node, &term));
	nodes_must_set(other, "b", "1");
	err = nodes_finish(lost);
	ck_assert_msg(
	    err == TALLY_EUNKNOWN || err == TALLY_ENOQUORUM, "%d", err);
	nodes_cut(leader, false);
	nodes_must_set(leader, "c", "1");
	nodes_same(3);
}
END_TEST

static void on_fill(struct node *n, struct node_task *t)
{
	n->opts.min_free_bytes = UINT64_MAX / 2;
	free(t);
}

static bool is_disk_full(void *node)
{
	const struct node_view v = node_view(node);

	return v.disk_full;
}

/* Also with a full disk: the next leader may have free space. */
START_TEST(without_a_quorum_writes_end_in_time)
{
	struct node_task *fill = tally_new(struct node_task);
	struct tset *s;
	unsigned leader;
	int64_t begin;

	nodes.election_ms = NODES_ELECTION_MS;
	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	for (unsigned i = 0; i < 3; i++)
		if (i != leader)
			nodes_stop(i);
	nodes_wait(nodes_is_follower, &nodes.n[leader], "follower");
	begin = tally_clock_mono_ms();
	s = nodes_begin(leader, "a", "1");
	fill->run = on_fill;
	node_post(nodes.n[leader].node, fill);
	nodes_wait(is_disk_full, nodes.n[leader].node, "full disk");
	test_clock_hurry(true);
	ck_assert_int_eq(nodes_set(leader, "b", "1"), TALLY_ENOQUORUM);
	ck_assert_int_eq(nodes_finish(s), TALLY_ENOQUORUM);
	ck_assert_int_ge(tally_clock_mono_ms() - begin, NODE_WAIT_MS - 100);
}
END_TEST

START_TEST(writes_wait_while_there_is_no_leader)
{
	struct tset *set;
	unsigned leader, other;

	nodes.election_ms = NODES_ELECTION_MS;
	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	other = nodes_follower_of(leader);
	nodes_stop(leader);
	set = nodes_begin(other, "a", "1");
	ck_assert_int_eq(nodes_finish(set), 0);
}
END_TEST

static void on_direct_done(struct proposal *p)
{
	tally_buf_fini(&p->op);
	atomic_store((_Atomic bool *)p->arg, true);
}

/* The forwarding node has newer information about the leader. */
START_TEST(proposals_are_forwarded_once)
{
	static _Atomic bool done;
	struct proposal p = {
	    .direct = true, .on_done = on_direct_done, .arg = &done};
	unsigned other, before;
	int64_t begin;

	nodes_start_all(3);
	other = nodes_follower_of(nodes_leader(NODES_MAX));
	nodes_must_set(other, "a", "1");
	before = atomic_load(&nodes.n[other].forwarded);
	tally_buf_init(&p.op, 100);
	tally_buf_put(&p.op, "operation", 9);
	begin = tally_clock_mono_ms();
	atomic_store(&done, false);
	ck_assert_int_eq(node_propose(nodes.n[other].node, &p), 0);
	nodes_wait(is_set, &done, "end of a direct proposal");
	ck_assert_int_eq(p.err, TALLY_ENOQUORUM);
	ck_assert_int_lt(tally_clock_mono_ms() - begin, NODE_WAIT_MS);
	ck_assert_uint_eq(atomic_load(&nodes.n[other].forwarded), before);
}
END_TEST

/* --- catching up */

static _Atomic uint64_t compacted_index;

static void read_compacted(struct node *n)
{
	compacted_index = node_first_index(n) - 1;
}

/* Return true if the leader no longer has the entries that this node needs. */
static bool needs_snapshot(void *node)
{
	const struct node_view v = node_view(node);

	nodes_call(nodes_leader(NODES_MAX), read_compacted);
	return compacted_index > v.last_index + 1;
}

START_TEST(lagging_node_gets_snapshot)
{
	unsigned leader, away, copies;

	nodes.snapshot_entries = 64;
	nodes.pin_ms = 1; /* the joins must not pin the log */
	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	away = nodes_follower_of(leader);
	nodes_must_set_many(leader, 10);
	nodes_same(10);
	copies = atomic_load(&nodes.n[away].copies);
	nodes_cut(away, true);
	nodes_must_set_many(nodes_leader(away), 300);
	nodes_wait(needs_snapshot, nodes.n[away].node, "compacted log");
	nodes_cut(away, false);
	nodes_same(300);
	ck_assert_uint_gt(atomic_load(&nodes.n[away].copies), copies);
	nodes_must_set(away, "after", "1");
	nodes_same(301);
}
END_TEST

/* Without the adapter, libraft loses a configuration received among other
 * entries once a snapshot covers them (adapter_peer.c). */
START_TEST(a_configuration_among_other_entries_is_kept)
{
	unsigned leader, away;

	nodes.snapshot_entries = 64;
	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	away = nodes_follower_of(leader);
	nodes_cut(away, true);
	nodes_must_set_many(nodes_leader(away), 10);
	nodes_refused(nodes_verb(MSG_ADD, 5), 0, "added as spare");
	nodes_must_set_many(nodes_leader(away), 10);
	nodes_cut(away, false);
	nodes_must_set_many(away, 500);
	nodes_same(510);
	nodes_stop(away);
	nodes_cut(away, true);
	nodes_start(away, false);
	ck_assert_int_eq(nodes_role(away, 5), MSG_ROLE_SPARE);
}
END_TEST

START_TEST(a_restart_keeps_the_configuration)
{
	nodes.snapshot_entries = 64;
	nodes.election_ms = NODES_ELECTION_MS;
	nodes_start_all(3);
	nodes_must_set_many(0, 200);
	nodes_same(200);
	for (unsigned i = 0; i < 3; i++)
		nodes_stop(i);
	for (unsigned i = 0; i < 3; i++)
		nodes_start(i, false);
	for (unsigned i = 0; i < 3; i++)
		for (uint64_t id = 1; id <= 3; id++)
			ck_assert_int_eq(nodes_role(i, id), MSG_ROLE_VOTER);
	nodes_must_set(0, "after", "1");
	nodes_same(201);
}
END_TEST

static bool has_snapshot(void *arg)
{
	(void)arg;
	return metrics_get(METRIC_RAFT_SNAPSHOTS) > 0;
}

/* A node serving a snapshot retains the log after it. */
START_TEST(pinned_log_is_not_compacted)
{
	nodes.snapshot_entries = 64;
	nodes_start(0, false);
	(void)nodes_leader(NODES_MAX);
	node_pin(nodes.n[0].node, 2 * NODES_DEADLINE_MS);
	nodes_must_set_many(0, 200);
	ck_assert_uint_eq(metrics_get(METRIC_RAFT_SNAPSHOTS), 0);
	nodes_start(1, false); /* a cluster of its own */
	nodes_must_set_many(1, 200);
	nodes_wait(has_snapshot, NULL, "snapshot");
}
END_TEST

/* Write until the log is compacted, with commits delayed by commit_ms. */
static void write_slowly(unsigned commit_ms)
{
	static char value[8192];
	tally_msec due = tally_clock_mono_ms() + NODES_DEADLINE_MS;

	memset(value, 'v', sizeof(value) - 1);
	nodes.snapshot_log_bytes = sizeof(value);
	nodes.election_ms = NODES_ELECTION_MS;
	nodes_start(0, false);
	(void)nodes_leader(NODES_MAX);
	atomic_store(&nodes.commit_ms, commit_ms);
	while (!has_snapshot(NULL)) {
		ck_assert_msg(tally_clock_mono_ms() < due, "no snapshot");
		nodes_must_set(0, "key", value);
	}
}

START_TEST(a_slow_disk_gets_more_time_for_a_snapshot)
{
	write_slowly(60);
}
END_TEST

/* The Raft thread exceeds its usual wait once. */
START_TEST(a_very_slow_disk_does_not_let_the_log_grow)
{
	write_slowly(NODES_ELECTION_MS);
}
END_TEST

START_TEST(an_idle_node_takes_its_snapshot_however_slow_the_disk_is)
{
	nodes.snapshot_entries = 64;
	nodes.election_ms = NODES_ELECTION_MS;
	nodes_start(0, false);
	(void)nodes_leader(NODES_MAX);
	node_pin(nodes.n[0].node, 2 * NODES_DEADLINE_MS);
	nodes_must_set_many(0, 64);
	atomic_store(&nodes.commit_ms, 5 * NODES_ELECTION_MS);
	atomic_store(&nodes.n[0].node->pinned_until_ms, 0);
	nodes_wait(has_snapshot, NULL, "snapshot");
}
END_TEST

static uint64_t pinned_limit(void)
{
	return metrics_get(METRIC_RAFT_PINNED_LOG_LIMIT);
}

static bool is_limit(void *arg)
{
	return pinned_limit() == *(const uint64_t *)arg;
}

static void wait_limit(uint64_t bytes)
{
	nodes_wait(is_limit, &bytes, "the limit of a pinned log");
}

/* Return the number of 1000-byte writes until the log is compacted. */
static unsigned write_until_cut(void)
{
	uint64_t before = metrics_get(METRIC_RAFT_SNAPSHOTS);
	char value[1001];
	unsigned n = 0;

	memset(value, 'v', 1000);
	value[1000] = '\0';
	while (metrics_get(METRIC_RAFT_SNAPSHOTS) == before) {
		nodes_must_set(0, "key", value);
		n++;
	}
	return n;
}

/* Otherwise, under heavy load, every transfer would finish too late. */
START_TEST(a_pinned_log_may_grow_more_each_time)
{
	const uint64_t first = NODE_PINNED_LOG_FACTOR * 8192;
	struct node *n;

	nodes.snapshot_entries = 64;
	nodes.snapshot_log_bytes = 8192;
	nodes.pinned_log_bytes = 3 * first; /* not a power of two */
	nodes_start(0, false);
	(void)nodes_leader(NODES_MAX);
	n = nodes.n[0].node;
	ck_assert_uint_eq(pinned_limit(), 0);
	node_pin(n, 10 * NODES_DEADLINE_MS);
	wait_limit(first);
	ck_assert_uint_ge(write_until_cut(), first / 1200);
	ck_assert_uint_eq(metrics_get(METRIC_RAFT_PINS_BROKEN), 1);
	wait_limit(2 * first);
	ck_assert_uint_ge(write_until_cut(), 2 * first / 1200);
	wait_limit(3 * first);
	ck_assert_uint_ge(write_until_cut(), 3 * first / 1200);
	/* The limit is capped. */
	(void)write_until_cut();
	ck_assert_uint_eq(pinned_limit(), 3 * first);
	ck_assert_uint_eq(metrics_get(METRIC_RAFT_PINS_BROKEN), 4);
	/* The limit resets when no transfer is active. */
	atomic_store(&n->pinned_until_ms, 0);
	wait_limit(0);
	node_pin(n, NODES_DEADLINE_MS);
	wait_limit(first);
}
END_TEST

struct tick_task {
	struct node_task task;
	uint64_t id; /* follower that advanced since the last tick */
	_Atomic int64_t until_ms;
};

static void run_tick(struct node *n, struct node_task *t)
{
	struct tick_task *tt = list_of(&t->node, struct tick_task, task.node);

	atomic_store(&n->pinned_until_ms, tally_clock_mono_ms() + 100);
	for (unsigned i = 0; i < MSG_MEMBERS_MAX; i++)
		if (n->lags[i].id == tt->id)
			n->lags[i].match--;
	node_plan_snapshot(n);
	atomic_store(&tt->until_ms, atomic_load(&n->pinned_until_ms));
}

static bool has_run(void *arg)
{
	return atomic_load(&((struct tick_task *)arg)->until_ms) != 0;
}

/* How long the log is pinned after a tick, in ms from now. */
static int64_t pinned_for(struct node *n, uint64_t id)
{
	struct tick_task t = {.task.run = run_tick, .id = id};

	node_post(n, &t.task);
	nodes_wait(has_run, &t, "a tick");
	return atomic_load(&t.until_ms) - tally_clock_mono_ms();
}

static bool is_behind(void *arg)
{
	const unsigned *where = arg; /* the leader and the lagging node */
	struct node_member m[MSG_MEMBERS_MAX];
	size_t count = node_members(nodes.n[where[0]].node, m, MSG_MEMBERS_MAX);
	uint64_t most = 0, its = 0;
	int64_t lag_ms = 0;

	for (size_t i = 0; i < count; i++) {
		if (m[i].match_index > most)
			most = m[i].match_index;
		if (m[i].id != where[1] + 1)
			continue;
		its = m[i].match_index;
		lag_ms = m[i].lag_ms;
	}
	return its && its < most && lag_ms > NODES_ELECTION_MS;
}

/* After installing a snapshot, a follower still needs the subsequent log. */
START_TEST(a_log_that_is_being_read_stays_pinned)
{
	unsigned where[3];
	struct node *n;

	nodes_start_all(3);
	where[0] = nodes_leader(NODES_MAX);
	where[1] = (where[0] + 1) % 3;
	where[2] = (where[0] + 2) % 3;
	n = nodes.n[where[0]].node;
	nodes_cut(where[1], true);
	nodes_must_set_many(where[0], 2 * NODE_TRAILING_MIN);
	nodes_wait(is_behind, where, "a follower that is behind");
	ck_assert_int_lt(pinned_for(n, 0), 1000);
	ck_assert_int_lt(pinned_for(n, where[2] + 1), 1000); /* near enough */
	ck_assert_int_gt(pinned_for(n, where[1] + 1), 1000);
}
END_TEST

static bool is_level(void *arg)
{
	const unsigned *where = arg;
	struct node_member m[MSG_MEMBERS_MAX];
	size_t count = node_members(nodes.n[where[0]].node, m, MSG_MEMBERS_MAX);
	bool is = true;

	for (size_t i = 0; i < count; i++) {
		is &= m[i].match_index == m[0].match_index && !m[i].lag_ms;
		ck_assert_str_eq(m[i].address, "127.0.0.1:1");
		ck_assert(m[i].id == where[0] + 1 || m[i].last_recv_ms);
	}
	return is;
}

static int64_t lag_of(const unsigned *where)
{
	struct node_member m[MSG_MEMBERS_MAX];
	size_t count = node_members(nodes.n[where[0]].node, m, MSG_MEMBERS_MAX);

	while (count--)
		if (m[count].id == where[1] + 1)
			return m[count].lag_ms;
	return 0;
}

static bool has_lag(void *arg)
{
	return lag_of(arg) > 0;
}

START_TEST(a_lost_leader_lags_only_since_it_was_lost)
{
	unsigned where[2];
	tally_msec cut_ms;
	int64_t lag_ms;

	nodes_start_all(3);
	where[1] = nodes_leader(NODES_MAX);
	nodes_must_set_many(where[1], 2 * NODE_TRAILING_MIN);
	cut_ms = tally_clock_mono_ms();
	nodes_cut(where[1], true);
	test_clock_hurry(true);
	where[0] = nodes_leader(where[1]);
	test_clock_hurry(false);
	nodes_wait(has_lag, where, "the lag of the old leader");
	lag_ms = lag_of(where);
	ck_assert_int_le(lag_ms, tally_clock_mono_ms() - cut_ms);
}
END_TEST

START_TEST(leader_tracks_follower_lag)
{
	unsigned where[2];

	nodes_start_all(3);
	where[0] = nodes_leader(NODES_MAX);
	where[1] = nodes_follower_of(where[0]);
	nodes_must_set_many(where[0], 5);
	nodes_wait(is_level, where, "members on the same level");
	nodes_cut(where[1], true);
	nodes_must_set_many(where[0], 5);
	where[0] = nodes_leader(where[1]);
	nodes_wait(is_behind, where, "member that is behind");
	nodes_cut(where[1], false);
	nodes_must_set(where[0], "again", "1");
	where[0] = nodes_leader(NODES_MAX);
	nodes_wait(is_level, where, "members on the same level");
}
END_TEST

/* Runs on the Raft thread after earlier proposals. */
struct space_task {
	struct node_task task;
	unsigned short kib;    /* log space that libraft should require */
	_Atomic int *out_full; /* optional: disk state after a retry */
};

static void on_room(struct node *n, struct node_task *t)
{
	struct space_task *r = list_of(&t->node, struct space_task, task.node);

	if (r->out_full) {
		node_pump(n);
		atomic_store(r->out_full, atomic_load(&n->disk_full));
	}
	raft_set_capacity_threshold(&n->raft, r->kib);
	free(r);
}

static void want_room(unsigned short kib, _Atomic int *out_full)
{
	struct space_task *r = tally_new(struct space_task);

	r->task.run = on_room;
	r->kib = kib;
	r->out_full = out_full;
	node_post(nodes.n[0].node, &r->task);
}

static bool is_told(void *arg)
{
	return atomic_load((_Atomic int *)arg) >= 0;
}

static bool is_not_full(void *node)
{
	return !is_disk_full(node);
}

/* libraft also rejects entries briefly while it allocates segments. */
START_TEST(persistent_nospace_means_full_disk)
{
	static _Atomic int full;
	struct proposal more = {.grows = true};
	struct tset *s;

	nodes_start(0, false);
	ck_assert_uint_eq(nodes_leader(NODES_MAX), 0);
	atomic_store(&full, -1);
	want_room(UINT16_MAX, NULL);
	s = nodes_begin(0, "a", "1");
	want_room(0, &full);
	nodes_wait(is_told, &full, "a try");
	ck_assert_int_eq(atomic_load(&full), 0);
	ck_assert_int_eq(nodes_finish(s), 0);
	want_room(UINT16_MAX, NULL);
	s = nodes_begin(0, "b", "1");
	nodes_wait(is_disk_full, nodes.n[0].node, "full disk");
	ck_assert_int_eq(node_propose(nodes.n[0].node, &more), TALLY_EFULL);
	want_room(0, NULL);
	ck_assert_int_eq(nodes_finish(s), 0);
	nodes_wait(is_not_full, nodes.n[0].node, "disk with space");
	ck_assert_int_eq(nodes_set(0, "c", "1"), 0);
}
END_TEST

START_TEST(unfinished_joiner_does_not_bootstrap)
{
	struct tally_errmsg msg = {""};
	int status = -1;
	pid_t pid;

	nodes_start(0, false);
	(void)nodes_leader(NODES_MAX);
	nodes_start(1, true);
	nodes_stop(1);
	pid = fork(); /* A failed start requires the process to exit. */
	if (pid == 0)
		_exit(nodes_try_start(1, false, &msg) == TALLY_EMEMBER &&
			      strstr(msg.text, "--join")
			  ? 0
			  : 1);
	ck_assert_int_eq(waitpid(pid, &status, 0), pid);
	ck_assert_int_eq(status, 0);
	nodes_start(1, true);
}
END_TEST

static bool knows_commit(void *arg)
{
	const uint64_t *index = arg;
	bool knows = true;

	for (unsigned i = 0; i < 3; i++)
		knows &= apply_executed(nodes.n[i].apply) >= *index;
	return knows;
}

/* Followers must not have to wait for the next heartbeat. */
START_TEST(commit_index_is_announced)
{
	enum { ROUNDS = 20 };
	unsigned leader;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	nodes_must_set(leader, "key", "first");
	nodes_same(1);
	nodes_stop_ticks();
	for (unsigned k = 0; k < ROUNDS; k++) {
		uint64_t index;

		nodes_must_set(leader, "key", "value");
		index = apply_executed(nodes.n[leader].apply);
		nodes_wait(knows_commit, &index, "commit index");
	}
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {one_node_leads_and_executes,
	    three_nodes_hold_the_same_state, joiner_starts_from_snapshot,
	    followers_draw_short_timeouts_for_each_term,
	    a_timeout_that_libraft_draws_later_is_not_kept,
	    leadership_can_be_handed_over, stopping_leader_transfers_first,
	    a_dead_leader_is_followed_by_another, partitioned_leader_steps_down,
	    without_a_quorum_writes_end_in_time,
	    writes_wait_while_there_is_no_leader, proposals_are_forwarded_once,
	    lagging_node_gets_snapshot, pinned_log_is_not_compacted,
	    a_slow_disk_gets_more_time_for_a_snapshot,
	    a_very_slow_disk_does_not_let_the_log_grow,
	    an_idle_node_takes_its_snapshot_however_slow_the_disk_is,
	    a_pinned_log_may_grow_more_each_time,
	    a_log_that_is_being_read_stays_pinned, leader_tracks_follower_lag,
	    a_lost_leader_lags_only_since_it_was_lost,
	    persistent_nospace_means_full_disk,
	    unfinished_joiner_does_not_bootstrap,
	    a_configuration_among_other_entries_is_kept,
	    a_restart_keeps_the_configuration, commit_index_is_announced};

	return RUN_TESTS_WITHIN(NODES_NAME, nodes_open, nodes_close, tests);
}
