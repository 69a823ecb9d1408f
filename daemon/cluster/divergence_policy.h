/* SPDX-License-Identifier: Apache-2.0
 *
 * What a node does when its data differs from that of other members, as a pure
 * function. There are two causes.
 *
 * If the nodes have applied different entries (wire/record/lineage.h), a
 * majority has lost data, and each side may have the only copy of some writes.
 * The node is held if the other side is a majority or is the leader that it
 * follows.
 *
 * If they have applied the same entries but have different state hashes, one of
 * them is corrupt. Each first recomputes its hash from its records, which finds
 * most corruption without a vote. Between nodes that pass, the majority
 * decides. In a tie, the half that agrees with the leader continues, because
 * clients have seen the leader's results. A diverged node that is elected steps
 * down (step_down.c), so the halves never swap. If no half agrees, no node
 * serves.
 *
 * Invariants:
 *  - A node whose entries conflict with another member's is never repaired.
 *  - A minority cannot hold a node that does not follow it.
 *  - A node is repaired only if a majority with a serving leader contradicts
 * it.
 */
#ifndef TALLY_DAEMON_CLUSTER_DIVERGENCE_POLICY_H
#define TALLY_DAEMON_CLUSTER_DIVERGENCE_POLICY_H

#include <stddef.h>

enum cluster_hash { PEER_HASH_UNKNOWN, PEER_HASH_AGREES, PEER_HASH_DIFFERS };

/* Another voter or standby. */
struct divergence_member {
	bool is_voter;
	bool is_leader; /* this node follows it */
	bool is_ready;
	bool has_conflict; /* it has committed other entries than this node */
	enum cluster_hash
	    hash;         /* compared with this node's, at the same index */
	bool is_rehashed; /* has verified its store since a mismatch */
	bool is_diverged; /* has taken itself out of service */
};

struct divergence_facts {
	const struct divergence_member *others;
	size_t nothers;
	bool is_voter;
	bool is_rehashed;
	bool was_diverged; /* the previous decision */
	/* A majority has confirmed a commit index that precedes an entry which
	 * this node already knew to be committed. */
	bool is_ahead_of_majority;
};

enum divergence_verdict {
	DIVERGENCE_SERVE,
	DIVERGENCE_STOP,   /* stop serving, and decide again */
	DIVERGENCE_REPAIR, /* likewise, and rejoin if this verdict persists */
	DIVERGENCE_HOLD,   /* leave Raft and wait for the operator */
};

struct divergence_decision {
	enum divergence_verdict verdict;
	bool has_mismatch; /* some hash differs, so the store needs a rehash */
};

struct divergence_decision divergence_decide(const struct divergence_facts *f);

#endif
