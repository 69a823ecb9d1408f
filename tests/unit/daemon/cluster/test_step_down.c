// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/cluster/cluster.h"

#include "base/clock.h"
#include "lib/peers.h"
#include "lib/run.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/cluster_priv.h"

/* A leader with a full disk transfers leadership to a voter with free space. */

enum { SIDES = 4, LONG_MS = 1500 };

static void on_open(void)
{
	metrics_init(0);
	peers_open(SIDES, -1);
	peers_meet(SIDES);
}

/* A side's state, sampled on its peer thread. */
struct look {
	_Atomic bool is_done;
	struct cluster *cluster;
	uint64_t of;
	struct msg_status status;
	int64_t full_ms;
};

static void on_look(void *arg)
{
	struct look *l = arg;
	const struct peer_entry *e = cluster_find_peer(l->cluster, l->of);

	if (e)
		l->status = e->status;
	l->full_ms = l->cluster->full_ms;
	atomic_store(&l->is_done, true);
}

static const struct look *look(int at, int of)
{
	static struct look l;

	l = (struct look){.cluster = peers[at].cluster, .of = (uint64_t)of + 1};
	RUN_MUST(cluster_post(l.cluster, on_look, &l));
	PEERS_UNTIL(atomic_load(&l.is_done));
	return &l;
}

/* Return true once the disk has been full long enough to trigger a
 * step-down. */
static bool is_full_for_long(int i)
{
	int64_t since = look(i, 0)->full_ms;

	return since && tally_clock_mono_ms() - since > LONG_MS;
}

static bool is_given_to(int i)
{
	struct msg_member m = peers_change(0);

	return m.verb == MSG_TRANSFER && m.id == (uint64_t)i + 1;
}

START_TEST(most_current_voter_is_chosen)
{
	static const uint64_t index[SIDES] = {0, 20, 40, 30};

	for (int i = 1; i < SIDES; i++) {
		PEERS_SET(i, view.last_index, index[i]);
		PEERS_UNTIL(look(0, i)->status.last_index == index[i]);
		PEERS_UNTIL(look(0, i)->status.is_ready);
	}
	PEERS_SET(0, view.disk_full, true);
	PEERS_UNTIL(is_given_to(2));
	/* The target fails before taking over. */
	peers_cut(2);
	PEERS_UNTIL(is_given_to(3));
}
END_TEST

START_TEST(target_must_be_able_to_serve)
{
	for (int i = 0; i < SIDES; i++)
		PEERS_SET(i, members[1].role, MSG_ROLE_STANDBY);
	PEERS_SET(2, view.disk_full, true);
	PEERS_UNTIL(look(0, 2)->status.is_full);
	/* The third node has not applied the committed index. */
	peers_commit(0, 11);
	peers_apply(0, 11);
	peers_apply(1, 11);
	peers_apply(2, 11);
	PEERS_UNTIL(look(3, 0)->status.commit_index == 11);
	PEERS_UNTIL(!look(0, 3)->status.is_ready);
	PEERS_SET(0, view.disk_full, true);
	PEERS_UNTIL(is_full_for_long(0));
	ck_assert_uint_eq(peers[0].node.nchanges, 0);
	peers_apply(3, 11);
	PEERS_UNTIL(is_given_to(3));
}
END_TEST

/* A leader elected with a full disk never becomes ready and must step down. */
START_TEST(unready_leader_steps_down)
{
	PEERS_SET(0, view.ready, false);
	peers_commit(0, 11);
	for (int i = 1; i < SIDES; i++)
		PEERS_UNTIL(!look(0, i)->status.is_ready);
	PEERS_SET(0, view.disk_full, true);
	PEERS_UNTIL(peers[0].node.nchanges > 0);
}
END_TEST

START_TEST(draining_leader_avoids_draining_voters)
{
	PEERS_SET(1, view.last_index, 40);
	cluster_set_draining(peers[1].cluster, true);
	cluster_set_draining(peers[2].cluster, true);
	PEERS_UNTIL(look(0, 1)->status.is_draining);
	PEERS_UNTIL(look(0, 2)->status.is_draining);
	ck_assert_uint_eq(peers[0].node.nchanges, 0);
	cluster_set_draining(peers[0].cluster, true);
	PEERS_UNTIL(peers[0].node.nchanges > 0);
	ck_assert(is_given_to(3));
}
END_TEST

START_TEST(only_leader_steps_down)
{
	PEERS_SET(1, view.disk_full, true);
	PEERS_UNTIL(look(0, 1)->status.is_full);
	ck_assert_int_eq(look(1, 0)->full_ms, 0);
	peers_lead(1, 2, SIDES);
	PEERS_UNTIL(peers[1].node.nchanges > 0);
	ck_assert_uint_eq(peers[0].node.nchanges, 0);
}
END_TEST

START_TEST(freed_space_is_noticed)
{
	PEERS_SET(0, view.disk_full, true);
	PEERS_UNTIL(look(0, 1)->full_ms);
	PEERS_SET(0, view.disk_full, false);
	PEERS_UNTIL(look(0, 1)->full_ms == 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    most_current_voter_is_chosen,
	    target_must_be_able_to_serve,
	    unready_leader_steps_down,
	    draining_leader_avoids_draining_voters,
	    only_leader_steps_down,
	    freed_space_is_noticed,
	};

	return RUN_TESTS_WITHIN("peer_yield", on_open, peers_close, tests);
}
