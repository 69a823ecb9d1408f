// SPDX-License-Identifier: Apache-2.0
/* The permitted transitions between the states of state.h. */
#include <config.h>

#include "daemon/cluster/state.h"

#include <string.h>

#include "daemon/cluster/cluster_priv.h"

#define TO(state) (1U << (state))

/* clang-format off */
static const unsigned origin_next[] = {
    [CLUSTER_ESTABLISHED] = 0,
    [CLUSTER_FORMING] = TO(CLUSTER_ESTABLISHED) | TO(CLUSTER_SUPERSEDED),
    [CLUSTER_FOUNDING] = TO(CLUSTER_ESTABLISHED) | TO(CLUSTER_SUPERSEDED),
    [CLUSTER_SUPERSEDED] = 0,
};

static const unsigned join_next[] = {
    [CLUSTER_JOIN_ALONE] = TO(CLUSTER_JOIN_DONE),
    [CLUSTER_JOIN_SPARE] = TO(CLUSTER_JOIN_STANDBY) | TO(CLUSTER_JOIN_DONE),
    [CLUSTER_JOIN_STANDBY] = TO(CLUSTER_JOIN_SPARE) | TO(CLUSTER_JOIN_DONE),
    [CLUSTER_JOIN_DONE] = 0,
};

static const unsigned hashes_next[] = {
    [CLUSTER_HASHES_MATCH] =
        TO(CLUSTER_HASHES_VERIFYING) | TO(CLUSTER_HASHES_VERIFIED),
    [CLUSTER_HASHES_VERIFYING] =
        TO(CLUSTER_HASHES_MATCH) | TO(CLUSTER_HASHES_VERIFIED),
    [CLUSTER_HASHES_VERIFIED] = TO(CLUSTER_HASHES_MATCH),
};

static const unsigned lineage_next[] = {
    [CLUSTER_INCLUDED] = TO(CLUSTER_DOUBTED),
    [CLUSTER_DOUBTED] = TO(CLUSTER_INCLUDED) | TO(CLUSTER_AHEAD),
    [CLUSTER_AHEAD] = 0,
};
/* clang-format on */

static bool may_follow(const unsigned *next, unsigned from, unsigned to)
{
	return from == to || next[from] & TO(to);
}

static bool enter(struct cluster *cl, const struct cluster_state *to)
{
	const struct cluster_state *from = &cl->state;

	if (memcmp(from, to, sizeof(*to)) == 0)
		return false;
	/* on_state may use the parts that have stopped. */
	tally_assert(!cl->is_stopped);
	tally_assert(may_follow(origin_next, from->origin, to->origin));
	tally_assert(may_follow(join_next, from->join, to->join));
	tally_assert(may_follow(hashes_next, from->hashes, to->hashes));
	tally_assert(may_follow(lineage_next, from->lineage, to->lineage));
	pthread_mutex_lock(&cl->lock);
	cl->state = *to;
	pthread_mutex_unlock(&cl->lock);
	cluster_on_state(cl);
	return true;
}

bool cluster_set_origin(struct cluster *cl, enum cluster_origin to)
{
	struct cluster_state s = cl->state;

	s.origin = to;
	return enter(cl, &s);
}

bool cluster_set_join(struct cluster *cl, enum cluster_join to)
{
	struct cluster_state s = cl->state;

	s.join = to;
	return enter(cl, &s);
}

bool cluster_set_listing(struct cluster *cl, enum cluster_listing to)
{
	struct cluster_state s = cl->state;

	s.listing = to;
	return enter(cl, &s);
}

bool cluster_set_freshness(struct cluster *cl, enum cluster_freshness to)
{
	struct cluster_state s = cl->state;

	s.freshness = to;
	return enter(cl, &s);
}

bool cluster_set_hashes(struct cluster *cl, enum cluster_hashes to)
{
	struct cluster_state s = cl->state;

	s.hashes = to;
	return enter(cl, &s);
}

bool cluster_set_lineage(struct cluster *cl, enum cluster_lineage to)
{
	struct cluster_state s = cl->state;

	s.lineage = to;
	return enter(cl, &s);
}

bool cluster_set_verdict(struct cluster *cl, enum divergence_verdict to)
{
	struct cluster_state s = cl->state;

	s.verdict = to;
	return enter(cl, &s);
}
