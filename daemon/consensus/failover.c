// SPDX-License-Identifier: Apache-2.0
/* An early election after the leader's process has ended.
 *
 * A follower that has lost the leader's stream, and whose reconnection was
 * refused, need not wait for the election timeout. It grants votes at once, and
 * the voters take turns to start a pre-vote (Ongaro's dissertation, section
 * 9.6). A mistaken follower disturbs nothing: the leader and the voters that
 * still hear from it reject the pre-vote, and no term is incremented.
 *
 * The early election lasts while adapter.is_leader_gone is set, and the timer
 * runs exactly then. It ends with a new term, a new stream from the leader, or
 * the ordinary election timeout. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <stdlib.h>

#include "base/log.h"
#include "base/mem.h"

enum { FAILOVER_FIRST_MS = 5 }; /* for the other voters to notice too */

struct gone_task {
	struct node_task task;
	uint64_t peer_id;
};

static uint64_t newest_stream(struct node *n, uint64_t id)
{
	const struct adapter_peer *p = adapter_peer(&n->adapter, id);

	return p ? p->stream : 0;
}

void node_failover_check(struct node *n)
{
	struct failover *f = &n->failover;

	if (!n->adapter.is_leader_gone ||
	    (raft_current_term(&n->raft) == f->term &&
		newest_stream(n, f->leader_id) == f->stream &&
		uv_now(&n->loop) < f->until_ms))
		return;
	n->adapter.is_leader_gone = false;
	(void)uv_timer_stop(&f->timer);
}

static void on_turn(uv_timer_t *h)
{
	struct node *n = h->data;

	tally_assert(n->adapter.is_leader_gone);
	node_failover_check(n);
	if (n->adapter.is_leader_gone && raft_state(&n->raft) != RAFT_LEADER)
		adapter_campaign(&n->adapter);
}

/* Count the voters other than the leader, and those that precede this node. */
static unsigned count_voters(
    const struct node *n, uint64_t leader_id, unsigned *out_rank)
{
	const struct raft_configuration *c = &n->raft.configuration;
	unsigned count = 0;

	*out_rank = 0;
	for (unsigned i = 0; i < c->n; i++) {
		const struct raft_server *s = &c->servers[i];

		if (s->role != RAFT_VOTER || s->id == leader_id)
			continue;
		count++;
		*out_rank += s->id < n->opts.id;
	}
	return count;
}

static void run_gone(struct node *n, struct node_task *t)
{
	const uint64_t id = list_of(t, struct gone_task, task)->peer_id;
	const uint64_t turn_ms = n->raft.heartbeat_timeout / 2 + 1;
	struct failover *f = &n->failover;
	unsigned rank, voters = count_voters(n, id, &rank);

	free(t);
	/* Without two other voters, no majority remains. */
	if (raft_state(&n->raft) != RAFT_FOLLOWER || n->seen_leader != id ||
	    !atomic_load(&n->is_voter) || voters < 2)
		return;
	tally_log(TALLY_LOG_INFO,
	    "the leader refuses connections; starting a pre-vote",
	    F_U64("leader_id", id), F_END);
	n->adapter.is_leader_gone = true;
	f->leader_id = id;
	f->term = raft_current_term(&n->raft);
	f->stream = newest_stream(n, id);
	f->until_ms = uv_now(&n->loop) + n->raft.election_timeout;
	f->timer.data = n;
	(void)uv_timer_start(&f->timer, on_turn,
	    FAILOVER_FIRST_MS + rank * turn_ms, voters * turn_ms);
}

void node_on_peer_gone(uint64_t peer_id, void *node)
{
	struct gone_task *t = tally_new(struct gone_task);

	*t = (struct gone_task){.task.run = run_gone, .peer_id = peer_id};
	node_post(node, &t->task);
}
