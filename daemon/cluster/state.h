/* SPDX-License-Identifier: Apache-2.0
 *
 * The states of this node within its cluster.
 *
 * Each enum below is one state machine, which one file drives. They are
 * independent: a node can be joining, lagging and removed at once. The peer
 * thread changes them only through the functions at the end, which assert that
 * the transition is one of those drawn here. Messages and files can choose
 * among these transitions, but cannot cause any other.
 *
 * The node serves clients unless it is FORMING or SUPERSEDED, is REMOVED, or
 * has a verdict other than DIVERGENCE_SERVE (service/host_node.c).
 */
#ifndef TALLY_DAEMON_CLUSTER_STATE_H
#define TALLY_DAEMON_CLUSTER_STATE_H

#include "daemon/cluster/divergence_policy.h"

/* Whether the cluster may have been bootstrapped by mistake (identity.c).
 * Persisted in DIR/peers.
 *
 *     FORMING or FOUNDING -> ESTABLISHED    enough voters have joined
 *     FORMING or FOUNDING -> SUPERSEDED     an older cluster lists our address
 */
enum cluster_origin {
	CLUSTER_ESTABLISHED,
	CLUSTER_FORMING,  /* waits for a majority of bootstrap_expect */
	CLUSTER_FOUNDING, /* serves as the only voter of a new cluster */
	CLUSTER_SUPERSEDED,
};

/* The way to this node's final role (join.c). DIR/peers records the last state,
 * so that a member that an operator has demoted does not promote itself again.
 *
 *     SPARE <-> STANDBY         as the leader reports it
 *     any other -> DONE
 */
enum cluster_join {
	CLUSTER_JOIN_ALONE, /* not joining, and has never seen a second voter */
	CLUSTER_JOIN_SPARE, /* admitted; or its role is not known yet */
	CLUSTER_JOIN_STANDBY, /* catching up */
	CLUSTER_JOIN_DONE,
};

/* Whether the leader lists this node (status.c). Persisted in DIR/peers. Either
 * follows the other, since a later leader's report takes precedence. */
enum cluster_listing { CLUSTER_LISTED, CLUSTER_REMOVED };

/* How old this node's state may be (health.c). Any follows any other. */
enum cluster_freshness {
	CLUSTER_CURRENT,
	CLUSTER_LAGGING,     /* a serving leader is in contact, and far ahead */
	CLUSTER_UNCONFIRMED, /* no read index has become visible for too long */
};

/* The comparison of state hashes (divergence.c). A mismatch is held against a
 * node only when both sides have verified their stores.
 *
 *     MATCH -> VERIFYING -> VERIFIED      VERIFYING may be skipped
 *     VERIFYING or VERIFIED -> MATCH
 */
enum cluster_hashes {
	CLUSTER_HASHES_MATCH, /* or none could be compared */
	CLUSTER_HASHES_VERIFYING,
	CLUSTER_HASHES_VERIFIED,
};

/* Whether the majority has every entry that this node knows to be committed
 * (divergence.c). AHEAD is final: the node stops, to preserve those entries.
 *
 *     INCLUDED <-> DOUBTED -> AHEAD
 */
enum cluster_lineage {
	CLUSTER_INCLUDED,
	CLUSTER_DOUBTED, /* a read index has been requested to settle it */
	CLUSTER_AHEAD,
};

/* Written under cluster.lock. */
struct cluster_state {
	enum cluster_origin origin;
	enum cluster_join join;
	enum cluster_listing listing;
	enum cluster_freshness freshness;
	enum cluster_hashes hashes;
	enum cluster_lineage lineage;
	/* The last result of divergence_decide, which has its own rules. */
	enum divergence_verdict verdict;
};

static inline bool cluster_is_new(const struct cluster_state *s)
{
	return s->origin == CLUSTER_FORMING || s->origin == CLUSTER_FOUNDING;
}

static inline bool cluster_is_joining(const struct cluster_state *s)
{
	return s->join == CLUSTER_JOIN_SPARE || s->join == CLUSTER_JOIN_STANDBY;
}

static inline bool cluster_is_diverged(const struct cluster_state *s)
{
	return s->verdict != DIVERGENCE_SERVE;
}

struct cluster;

/* Enter a state. Peer thread, without cluster.lock. If that is a change, these
 * call opts.on_state and return true. */
bool cluster_set_origin(struct cluster *cl, enum cluster_origin to);
bool cluster_set_join(struct cluster *cl, enum cluster_join to);
bool cluster_set_listing(struct cluster *cl, enum cluster_listing to);
bool cluster_set_freshness(struct cluster *cl, enum cluster_freshness to);
bool cluster_set_hashes(struct cluster *cl, enum cluster_hashes to);
bool cluster_set_lineage(struct cluster *cl, enum cluster_lineage to);
bool cluster_set_verdict(struct cluster *cl, enum divergence_verdict to);

#endif
