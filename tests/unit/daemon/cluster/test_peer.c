// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/cluster/cluster.h"

#include "base/clock.h"
#include "lib/peers.h"
#include "lib/run.h"
#include "daemon/metrics/metrics.h"

/* ReadIndex and forwarding, with real transports and scripted nodes. */

enum { MANY = 100 };

static void on_open(void)
{
	metrics_init(0);
}

/* --- read indexes */

START_TEST(each_node_gives_a_read_index)
{
	uint64_t index;

	peers_open(3, -1);
	peers_meet(3);
	for (int i = 0; i < 3; i++) {
		ck_assert_int_eq(peers_read(i, &index), 0);
		ck_assert_uint_eq(index, 10);
	}
	ck_assert_uint_gt(metrics_get(METRIC_READ_INDEX_SERVED), 0);
}
END_TEST

/* A follower's state may be ahead of the leader's, up to what is committed. */
START_TEST(read_index_covers_commit_index)
{
	uint64_t index;

	peers_open(3, -1);
	peers_meet(3);
	peers_commit(0, 12);
	ck_assert_int_eq(peers_read(1, &index), 0);
	ck_assert_uint_eq(index, 12);
	ck_assert_int_eq(peers_read(0, &index), 0);
	ck_assert_uint_eq(index, 12);
	/* The Raft thread publishes the index slightly after it is applied. */
	peers_apply(0, 13);
	ck_assert_int_eq(peers_read(0, &index), 0);
	ck_assert_uint_eq(index, 13);
	PEERS_UNTIL(peers[0].node.hurried > 0);
}
END_TEST

START_TEST(one_voter_is_a_majority_of_one)
{
	uint64_t index;

	peers_open(2, -1);
	for (int i = 0; i < 2; i++)
		PEERS_SET(i, members[1].role, MSG_ROLE_STANDBY);
	peers_meet(2);
	peers_gate(1, true);
	ck_assert_int_eq(peers_read(0, &index), 0);
	peers_gate(1, false);
	ck_assert_int_eq(peers_read(1, &index), 0);
}
END_TEST

START_TEST(minority_has_no_read_index)
{
	uint64_t index;

	peers_open(3, -1);
	peers_meet(3);
	peers_cut(1);
	ck_assert_int_eq(peers_read(0, &index), 0);
	peers_cut(2);
	ck_assert_int_eq(peers_read(0, &index), TALLY_EAGAIN);
	ck_assert_uint_gt(metrics_get(METRIC_READ_INDEX_FAILED), 0);
}
END_TEST

START_TEST(five_voters_need_three)
{
	uint64_t index;

	peers_open(3, -1);
	peers_meet(3);
	for (int i = 0; i < 3; i++)
		for (uint64_t id = 4; id <= 5; id++) {
			struct node *n = &peers[i].node;

			pthread_mutex_lock(&n->lock);
			n->members[n->nmembers++] =
			    (struct node_member){.id = id,
				.role = MSG_ROLE_VOTER,
				.address = "127.0.0.1:1"};
			pthread_mutex_unlock(&n->lock);
		}
	ck_assert_int_eq(peers_read(0, &index), 0);
	ck_assert_int_eq(peers_read(1, &index), 0);
	peers_cut(2);
	ck_assert_int_eq(peers_read(0, &index), TALLY_EAGAIN);
	ck_assert_int_eq(peers_read(1, &index), TALLY_EAGAIN);
}
END_TEST

START_TEST(half_is_no_majority)
{
	uint64_t index;

	peers_open(4, -1);
	peers_meet(4);
	peers_cut(3);
	ck_assert_int_eq(peers_read(0, &index), 0);
	peers_cut(2);
	ck_assert_int_eq(peers_read(0, &index), TALLY_EAGAIN);
	ck_assert_int_eq(peers_read(1, &index), TALLY_EAGAIN);
}
END_TEST

START_TEST(deposed_leader_has_no_read_index)
{
	uint64_t index;

	peers_open(3, -1);
	peers_meet(3);
	peers_set_term(1, 2);
	peers_set_term(2, 2);
	ck_assert_int_eq(peers_read(0, &index), TALLY_EAGAIN);
	/* Neither the requester nor the third node can confirm it. */
	ck_assert_int_eq(peers_read(1, &index), TALLY_EAGAIN);
	peers_set_term(2, 1);
	ck_assert_int_eq(peers_read(0, &index), 0);
}
END_TEST

START_TEST(read_index_requires_barrier)
{
	uint64_t index;

	peers_open(3, -1);
	peers_meet(3);
	PEERS_SET(0, leads, false);
	for (int i = 0; i < 3; i++)
		ck_assert_int_eq(peers_read(i, &index), TALLY_EAGAIN);
}
END_TEST

/* Confirmations are void if the leader has stepped down. */
START_TEST(the_leader_must_lead_at_the_end)
{
	uint64_t index;

	peers_open(3, -1);
	peers_meet(3);
	for (int i = 1; i < 3; i++) {
		PEERS_SET(i, view.leader_id, 0);
	}
	/* Only the leader checks its term, twice per round. */
	ck_assert_int_eq(peers_read(1, &index), TALLY_EAGAIN);
	ck_assert_int_eq(peers_read(2, &index), TALLY_EAGAIN);
	ck_assert_int_eq(peers_read(0, &index), 0);
	PEERS_SET(0, is_flickering, true);
	for (int i = 0; i < 5; i++)
		ck_assert_int_eq(peers_read(0, &index), TALLY_EAGAIN);
}
END_TEST

static _Atomic unsigned many_done;
static _Atomic uint64_t many_least;

static void on_one_of_many(int err, uint64_t index, void *arg)
{
	(void)arg;
	if (err || index < atomic_load(&many_least))
		atomic_store(&many_least, 0);
	atomic_fetch_add(&many_done, 1);
}

START_TEST(round_serves_earlier_requests)
{
	uint64_t rounds;

	peers_open(3, -1);
	peers_meet(3);
	peers_gate(1, true);
	peers_gate(2, true);
	peers_at_gate(1, 1);
	peers_at_gate(2, 1);
	rounds = metrics_get(METRIC_READ_INDEX_ROUNDS);
	PEERS_UNTIL(metrics_get(METRIC_READ_INDEX_ROUNDS) > rounds);
	/* A request that arrives during a round must not use that round's
	 * index. */
	rounds = metrics_get(METRIC_READ_INDEX_ROUNDS);
	peers_commit(0, 20);
	atomic_store(&many_least, 20);
	for (int i = 0; i < MANY; i++)
		cluster_read_index(peers[0].cluster, on_one_of_many, NULL);
	peers_gate(1, false);
	peers_gate(2, false);
	PEERS_UNTIL(atomic_load(&many_done) == MANY);
	ck_assert_uint_eq(atomic_load(&many_least), 20);
	ck_assert_uint_lt(
	    metrics_get(METRIC_READ_INDEX_ROUNDS) - rounds, MANY / 2);
}
END_TEST

START_TEST(freshness_counts_from_request)
{
	struct cluster_self self;
	int64_t start = tally_clock_mono_ms(), was;

	peers_open(3, -1);
	for (int i = 0; i < 3; i++)
		PEERS_UNTIL(cluster_fresh_since(peers[i].cluster) >= start);
	self = cluster_self(peers[1].cluster);
	ck_assert_int_ge(self.staleness_ms, 0);
	/* Freshness advances only when the committed index is visible. */
	peers_commit(0, 30);
	PEERS_UNTIL(peers[0].node.hurried > 1);
	was = cluster_fresh_since(peers[1].cluster);
	PEERS_UNTIL(tally_clock_mono_ms() - was > 3 * CLUSTER_STATUS_MS);
	ck_assert_int_eq(cluster_fresh_since(peers[1].cluster), was);
	peers_apply(1, 30);
	ck_assert_int_gt(cluster_fresh_since(peers[1].cluster), was);
}
END_TEST

/* --- forwarding */

START_TEST(forwarded_operations_complete)
{
	uint64_t messages;

	peers_open(2, -1);
	peers_meet(2);
	peers_send(1, 0, 2500, CMD_SET);
	PEERS_UNTIL(atomic_load(&peers[1].results) == 2500);
	messages = metrics_get(METRIC_FORWARD_MESSAGES);
	ck_assert_uint_eq(messages, 3);
	ck_assert_uint_eq(metrics_get(METRIC_FORWARD_DONE), 2500);
	ck_assert_uint_eq(metrics_get(METRIC_FORWARD_TAKEN), 2500);
	ck_assert_uint_eq(peers[0].node.nproposed, 2500);
	ck_assert_uint_eq(peers[0].node.awaited_by, peers[1].node.view.id);
	ck_assert_uint_gt(atomic_load(&peers[1].results_sum), 0);
}
END_TEST

/* Each result may be megabytes long. */
START_TEST(transactions_are_not_batched)
{
	enum { LEN = 3 << 20 };

	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, data_len, LEN);
	peers_send(1, 0, 4, CMD_TXN);
	PEERS_UNTIL(atomic_load(&peers[1].results) == 4);
	ck_assert_uint_ge(atomic_load(&peers[1].results_sum), 4 * LEN);
	ck_assert_uint_eq(metrics_get(METRIC_FORWARD_MESSAGES), 4);
}
END_TEST

START_TEST(undeliverable_result_is_unknown)
{
	enum { LEN = 1 << 20 };

	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, data_len, LEN);
	peers_send(1, 0, 8, CMD_SET);
	PEERS_UNTIL(
	    atomic_load(&peers[1].results) + atomic_load(&peers[1].failed) ==
	    8);
	ck_assert_uint_eq(atomic_load(&peers[1].results), 4);
	ck_assert_int_eq(atomic_load(&peers[1].failed_err), TALLY_EUNKNOWN);
}
END_TEST

START_TEST(rejection_is_per_operation)
{
	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, refuse_every, 10);
	peers_send(1, 0, 100, CMD_SET);
	PEERS_UNTIL(atomic_load(&peers[1].results) == 90);
	PEERS_UNTIL(atomic_load(&peers[1].failed) == 10);
	ck_assert_int_eq(atomic_load(&peers[1].failed_err), TALLY_EFULL);
}
END_TEST

/* Check that n proposals were returned for retry with their start times. */
static void check_again(int i, unsigned n)
{
	PEERS_UNTIL(peers[i].node.nagain == n);
	PEERS_UNTIL(peers[i].node.retried > 0);
	list_each(k, &peers[i].node.again)
	{
		const struct proposal *p = list_of(k, struct proposal, node);

		RUN_MUST(p->err == 0 && p->since_ms == peers_since_ms &&
			 p->op.len > 0);
	}
	ck_assert_uint_eq(atomic_load(&peers[i].results), 0);
	ck_assert_uint_eq(atomic_load(&peers[i].failed), 0);
}

START_TEST(follower_rejects_forwards)
{
	peers_open(3, -1);
	peers_meet(3);
	peers_send(1, 2, 10, CMD_SET);
	check_again(1, 10);
	ck_assert_uint_eq(peers[2].node.nproposed, 0);
}
END_TEST

START_TEST(new_leader_queues_forwards_until_it_is_ready)
{
	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, leads, false);
	peers_send(1, 0, 10, CMD_SET);
	PEERS_UNTIL(atomic_load(&peers[1].results) == 10);
	ck_assert_uint_eq(peers[1].node.nagain, 0);
}
END_TEST

START_TEST(deposed_leader_returns_forwards)
{
	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, is_deposed, true);
	peers_send(1, 0, 10, CMD_SET);
	check_again(1, 10);
}
END_TEST

START_TEST(unreachable_leader_allows_retry)
{
	peers_open(2, -1);
	peers_meet(2);
	peers_cut(0);
	PEERS_UNTIL(metrics_get(METRIC_LINK_CONNECTIONS) == 0);
	peers_send(1, 0, 10, CMD_SET);
	check_again(1, 10);
}
END_TEST

START_TEST(expired_forward_is_not_applied)
{
	peers_open(2, -1);
	peers_meet(2);
	peers_cut(0);
	PEERS_UNTIL(metrics_get(METRIC_LINK_CONNECTIONS) == 0);
	peers_since_ms = tally_clock_mono_ms() - NODE_WAIT_MS;
	peers_send(1, 0, 10, CMD_SET);
	PEERS_UNTIL(atomic_load(&peers[1].failed) == 10);
	ck_assert_int_eq(atomic_load(&peers[1].failed_err), TALLY_ENOQUORUM);
	ck_assert_uint_eq(peers[1].node.nagain, 0);
}
END_TEST

START_TEST(a_lost_connection_leaves_it_unknown)
{
	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, is_keeping, true);
	peers_send(1, 0, 10, CMD_SET);
	PEERS_UNTIL(peers[0].node.nkept == 10);
	peers_cut(0);
	PEERS_UNTIL(atomic_load(&peers[1].failed) == 10);
	ck_assert_int_eq(atomic_load(&peers[1].failed_err), TALLY_EUNKNOWN);
	ck_assert_uint_eq(peers[1].node.nagain, 0);
	ck_assert_uint_eq(metrics_get(METRIC_FORWARD_UNKNOWN), 10);
}
END_TEST

/* The leader is partitioned, and another has been elected. */
START_TEST(leader_change_ends_forwards)
{
	peers_open(3, -1);
	peers_meet(3);
	PEERS_SET(0, is_keeping, true);
	peers_send(1, 0, 10, CMD_SET);
	PEERS_UNTIL(peers[0].node.nkept == 10);
	peers_lead(2, 2, 3);
	PEERS_UNTIL(atomic_load(&peers[1].failed) == 10);
	ck_assert_int_eq(atomic_load(&peers[1].failed_err), TALLY_EUNKNOWN);
	peers_end_kept(0, 0); /* too late */
	peers_send(1, 2, 10, CMD_SET);
	PEERS_UNTIL(atomic_load(&peers[1].results) == 10);
	ck_assert_uint_eq(atomic_load(&peers[1].failed), 10);
}
END_TEST

START_TEST(nothing_is_lost_at_a_stop)
{
	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, is_keeping, true);
	peers_send(1, 0, 10, CMD_SET);
	PEERS_UNTIL(peers[0].node.nkept == 10);
	peers_send(1, 2, 10, CMD_SET); /* no listener */
	cluster_stop(peers[1].cluster);
	/* The transport may report the failed call just after the stop. */
	PEERS_UNTIL(atomic_load(&peers[1].failed) + peers[1].node.nagain == 10);
	peers_send(1, 0, 10, CMD_SET);
	ck_assert_int_eq(atomic_load(&peers[1].failed_err), TALLY_ENOQUORUM);
	peers_cut(1);
	ck_assert_uint_eq(
	    atomic_load(&peers[1].failed) + peers[1].node.nagain, 30);
	/* Completing accepted proposals after the stop sends no response. */
	peers_end_kept(0, 0);
}
END_TEST

START_TEST(operations_of_peers_are_checked)
{
	struct tally_buf b;

	peers_open(2, -1);
	peers_meet(2);
	tally_buf_init(&b, 1024);
	msg_list_begin(&b);
	tally_buf_put(&b, "\0\4\0\0\0junk", 9);
	msg_list_end(&b, 0, 1);
	ck_assert_int_eq(
	    peers_ask(peers[1].link, 1, MSG_FORWARD, &b).err, TALLY_ECORRUPT);
	ck_assert_uint_eq(peers[0].node.nproposed, 0);
	tally_buf_init(&b, 1024);
	tally_buf_u8(&b, MSG_VERSION + 1);
	ck_assert_int_eq(
	    peers_ask(peers[1].link, 1, MSG_FORWARD, &b).err, TALLY_EVERSION);
	tally_buf_init(&b, 1024);
	ck_assert_int_eq(
	    peers_ask(peers[1].link, 1, 77, &b).err, TALLY_EVERSION);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    each_node_gives_a_read_index,
	    read_index_covers_commit_index,
	    one_voter_is_a_majority_of_one,
	    minority_has_no_read_index,
	    five_voters_need_three,
	    half_is_no_majority,
	    deposed_leader_has_no_read_index,
	    read_index_requires_barrier,
	    the_leader_must_lead_at_the_end,
	    round_serves_earlier_requests,
	    freshness_counts_from_request,
	    forwarded_operations_complete,
	    transactions_are_not_batched,
	    undeliverable_result_is_unknown,
	    rejection_is_per_operation,
	    follower_rejects_forwards,
	    new_leader_queues_forwards_until_it_is_ready,
	    deposed_leader_returns_forwards,
	    unreachable_leader_allows_retry,
	    expired_forward_is_not_applied,
	    a_lost_connection_leaves_it_unknown,
	    leader_change_ends_forwards,
	    nothing_is_lost_at_a_stop,
	    operations_of_peers_are_checked,
	};

	return RUN_TESTS_WITHIN("peer", on_open, peers_close, tests);
}
