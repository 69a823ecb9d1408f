// SPDX-License-Identifier: Apache-2.0
/* The rules that relate membership to the placement of blob chunks. */
#include <config.h>

#include "daemon/cluster/coverage.h"

static unsigned set_size(coverage_set set)
{
	return (unsigned)__builtin_popcountll(set);
}

static struct coverage_decision refuse_if(
    uint64_t chunks, enum coverage_result result)
{
	return (struct coverage_decision){
	    chunks ? result : COVERAGE_OK, chunks};
}

struct coverage_decision coverage_may_vote(
    const struct coverage_inventory *s, unsigned member)
{
	const coverage_set candidate = (coverage_set)1 << member;
	uint64_t missing = 0;

	if (!(s->responded & candidate))
		return refuse_if(s->nchunks, COVERAGE_UNKNOWN);
	for (size_t i = 0; i < s->nchunks; i++) {
		const coverage_set holders = s->holders[i] & s->responded;

		missing += holders && !(holders & candidate);
	}
	return refuse_if(missing, COVERAGE_MISSING);
}

struct coverage_decision coverage_may_leave(
    const struct coverage_inventory *s, unsigned member, bool has_heir)
{
	const coverage_set leaver = (coverage_set)1 << member;
	const bool is_voter = s->voters & leaver;
	/* The members that count, and how many of them must have a chunk. */
	const coverage_set others = is_voter ? s->voters & ~leaver : ~leaver;
	const unsigned need = is_voter ? set_size(others) / 2 + 1 : 1;
	uint64_t missing = 0, nowhere = 0;

	for (size_t i = 0; i < s->nchunks; i++) {
		const coverage_set holders = s->holders[i] & s->responded;

		if (!holders)
			nowhere++;
		else if (set_size(holders & others) < need)
			missing++;
	}
	if (nowhere && !has_heir && !(s->responded & leaver))
		return refuse_if(nowhere, COVERAGE_LAST_COPY);
	return refuse_if(missing, COVERAGE_MISSING);
}

bool coverage_is_complete(const struct coverage_report *r)
{
	return r->is_current && r->missing == 0;
}

unsigned coverage_healthy(const struct coverage_voter *voters, size_t n)
{
	unsigned healthy = 0;

	for (size_t i = 0; i < n; i++)
		healthy += voters[i].is_healthy &&
			   coverage_is_complete(&voters[i].chunks);
	return healthy;
}

unsigned coverage_tolerated(const struct coverage_voter *voters, size_t n)
{
	const unsigned healthy = coverage_healthy(voters, n);
	const unsigned quorum = (unsigned)n / 2 + 1;

	return healthy > quorum ? healthy - quorum : 0;
}
