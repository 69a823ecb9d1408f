// SPDX-License-Identifier: Apache-2.0
/* Enumerates the roles, responses and chunks of five members. The rules see the
 * responses; the assertions see what is really on the disks. */
#include <config.h>

#include "lib/run.h"

#include "daemon/cluster/coverage.h"

enum { MEMBERS = 5, SETS = 1 << MEMBERS };

struct world {
	coverage_set voters, responded;
	coverage_set disks; /* the members that really have the chunk */
	unsigned member;
	coverage_set bit; /* of member */
	struct coverage_inventory inventory;
};

static int size(coverage_set set)
{
	return __builtin_popcountll(set);
}

static void each_world(bool (*holds)(const struct world *w))
{
	for (unsigned i = 0; i < SETS * SETS * SETS * MEMBERS; i++) {
		struct world w = {.voters = i % SETS,
		    .responded = i / SETS % SETS,
		    .disks = i / SETS / SETS % SETS,
		    .member = i / SETS / SETS / SETS};
		const coverage_set reported = w.disks & w.responded;

		w.bit = (coverage_set)1 << w.member;
		w.inventory = (struct coverage_inventory){
		    w.voters, w.responded, 1, &reported};
		if (!holds(&w))
			ck_abort_msg("member %u: voters %#x, responded %#x, "
				     "disks %#x",
			    w.member, (unsigned)w.voters, (unsigned)w.responded,
			    (unsigned)w.disks);
	}
}

static bool may_leave(const struct world *w)
{
	return coverage_may_leave(&w->inventory, w->member, false).result ==
	       COVERAGE_OK;
}

static bool retains_last_copy(const struct world *w)
{
	return w->disks != w->bit || !may_leave(w);
}

START_TEST(the_last_copy_never_leaves)
{
	each_world(retains_last_copy);
}
END_TEST

static bool leaves_with_majority(const struct world *w)
{
	const coverage_set rest = w->voters & ~w->bit;
	const coverage_set seen = w->disks & w->responded;

	return !(w->voters & w->bit) || !seen ||
	       may_leave(w) == (2 * size(seen & rest) > size(rest));
}

START_TEST(a_voter_leaves_when_a_majority_of_the_others_has_the_chunk)
{
	each_world(leaves_with_majority);
}
END_TEST

static bool lost_chunk_permits_changes(const struct world *w)
{
	return w->disks || !(w->responded & w->bit) ||
	       (may_leave(w) &&
		   coverage_may_vote(&w->inventory, w->member).result ==
		       COVERAGE_OK);
}

START_TEST(a_lost_chunk_does_not_block_a_running_member)
{
	each_world(lost_chunk_permits_changes);
}
END_TEST

static bool votes_with_chunk(const struct world *w)
{
	const coverage_set seen = w->disks & w->responded;
	const bool may =
	    coverage_may_vote(&w->inventory, w->member).result == COVERAGE_OK;

	if (!(w->responded & w->bit))
		return !may;
	return !seen || may == !!(w->disks & w->bit);
}

START_TEST(a_candidate_needs_every_available_chunk)
{
	each_world(votes_with_chunk);
}
END_TEST

START_TEST(refusals_count_their_chunks)
{
	const coverage_set holders[] = {3, 1, 0, 2, 0, 0};
	struct coverage_inventory s = {7, 3, 6, holders};
	struct coverage_decision d = coverage_may_leave(&s, 2, false);

	ck_assert(d.result == COVERAGE_LAST_COPY && d.chunks == 3);
	s.responded = 7;
	d = coverage_may_leave(&s, 2, false);
	ck_assert(d.result == COVERAGE_MISSING && d.chunks == 2);
	s = (struct coverage_inventory){.voters = 3};
	ck_assert(coverage_may_leave(&s, 1, false).result == COVERAGE_OK);
	ck_assert(coverage_may_vote(&s, 2).result == COVERAGE_OK);
}
END_TEST

START_TEST(only_complete_voters_count)
{
	const struct coverage_voter good = {true, {.is_current = true}};
	const struct coverage_voter bad[] = {{false, {.is_current = true}},
	    {true, {.is_current = false}},
	    {true, {.is_current = true, .missing = 1}},
	    {true, {.is_current = true, .missing = 1, .lost = 1}}};
	static const unsigned tolerated[] = {0, 0, 0, 1, 1, 2};
	struct coverage_voter v[MEMBERS] = {good, good, good, good, good};

	for (size_t n = 0; n <= MEMBERS; n++)
		ck_assert_uint_eq(coverage_tolerated(v, n), tolerated[n]);
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
		v[0] = bad[i];
		ck_assert_uint_eq(coverage_healthy(v, 3), 2);
		ck_assert_uint_eq(coverage_tolerated(v, 3), 0);
		ck_assert_uint_eq(coverage_tolerated(v, 5), 1);
	}
}
END_TEST

int main(void)
{
	const TTest *tests[] = {the_last_copy_never_leaves,
	    a_voter_leaves_when_a_majority_of_the_others_has_the_chunk,
	    a_lost_chunk_does_not_block_a_running_member,
	    a_candidate_needs_every_available_chunk,
	    refusals_count_their_chunks, only_complete_voters_count};

	return RUN_TESTS("coverage", tests);
}
