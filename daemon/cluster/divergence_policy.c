// SPDX-License-Identifier: Apache-2.0
/* The decision on differences between members. */
#include <config.h>

#include "daemon/cluster/divergence_policy.h"

/* Counts include this node. */
struct count {
	unsigned all;
	unsigned agree;
	unsigned differ; /* after both sides have recomputed their hashes */
	unsigned mismatches;
	unsigned voters;
	unsigned conflicts;
	unsigned conflicting_voters;
	const struct divergence_member *leader; /* if it is another node */
};

static struct count count_members(const struct divergence_facts *f)
{
	struct count n = {.all = 1, .agree = 1, .voters = f->is_voter};

	for (size_t i = 0; i < f->nothers; i++) {
		const struct divergence_member *m = &f->others[i];
		bool differs = m->hash == PEER_HASH_DIFFERS && !m->has_conflict;

		n.all++;
		n.agree += m->hash == PEER_HASH_AGREES;
		n.differ += differs && f->is_rehashed && m->is_rehashed;
		n.mismatches += differs;
		n.voters += m->is_voter;
		n.conflicts += m->has_conflict;
		n.conflicting_voters += m->has_conflict && m->is_voter;
		if (m->is_leader)
			n.leader = m;
	}
	return n;
}

/* Break a tie: return true if this node is on the losing side. */
static bool is_overruled(
    const struct divergence_facts *f, const struct divergence_member *leader)
{
	if (!leader || leader->hash == PEER_HASH_UNKNOWN)
		return f->was_diverged;
	return (leader->hash == PEER_HASH_DIFFERS) != leader->is_diverged;
}

static enum divergence_verdict judge(
    const struct divergence_facts *f, const struct count *n)
{
	bool is_diverged = f->was_diverged; /* with too few comparisons */

	if (f->is_ahead_of_majority || 2 * n->conflicting_voters > n->voters ||
	    (n->leader && n->leader->has_conflict))
		return DIVERGENCE_HOLD;
	if (2 * n->differ > n->all)
		return n->leader && n->leader->is_ready && !n->conflicts
			   ? DIVERGENCE_REPAIR
			   : DIVERGENCE_STOP;
	if (2 * n->differ == n->all)
		is_diverged = is_overruled(f, n->leader);
	else if (2 * n->agree > n->all)
		is_diverged = false;
	return is_diverged ? DIVERGENCE_STOP : DIVERGENCE_SERVE;
}

struct divergence_decision divergence_decide(const struct divergence_facts *f)
{
	const struct count n = count_members(f);

	return (struct divergence_decision){judge(f, &n), n.mismatches > 0};
}
