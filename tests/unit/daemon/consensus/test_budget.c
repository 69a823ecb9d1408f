// SPDX-License-Identifier: Apache-2.0
/* The invariants of admission, over all combinations of typical sizes. */
#include <config.h>

#include <sys/param.h>

#include "lib/run.h"

#include "daemon/consensus/budget.h"
#include "fsm/effect.h"

static const uint64_t sizes[] = {0, 300, 1 << 20, 40 << 20, 1 << 30};
enum { SIZES = sizeof(sizes) / sizeof(*sizes), FACTS = 8 };

static uint64_t next_size(unsigned *digits)
{
	const uint64_t size = sizes[*digits % SIZES];

	*digits /= SIZES;
	return size;
}

static bool holds(const struct budget *b, struct cmd_effect e)
{
	const struct budget idle = {.store_bytes = b->store_bytes,
	    .max_store_bytes = b->max_store_bytes,
	    .disk_allowance = b->disk_allowance};
	const uint64_t writes = b->unmeasured + b->reserved.writes + e.writes;
	enum write_limit limit, unused;
	const enum budget_verdict v = budget_decide(b, e, true, &limit);

	if (e.writes > EFFECT_COMMAND_MAX)
		return v == BUDGET_REFUSE && limit == WRITE_LIMIT_COMMAND;
	if (budget_decide(b, e, false, &unused) != BUDGET_ADMIT)
		return false;
	if (v != BUDGET_ADMIT)
		return limit && (v == BUDGET_WAIT) ==
				    (budget_decide(&idle, e, true, &unused) ==
					BUDGET_ADMIT);
	return (!e.grows || b->store_bytes + b->reserved.grows + e.grows <=
				b->max_store_bytes) &&
	       b->disk_allowance &&
	       writes <=
		   b->disk_allowance / BUDGET_DISK_FACTOR + CMD_ENTRY_MAX &&
	       (e.writes <= BUDGET_SMALL_BYTES ||
		   b->reserved.writes < BUDGET_BACKLOG_BYTES);
}

START_TEST(every_decision_keeps_the_invariants)
{
	unsigned count = 1;

	for (int i = 0; i < FACTS; i++)
		count *= SIZES;
	for (unsigned i = 0; i < count; i++) {
		unsigned digits = i;
		struct budget b = {0};
		struct cmd_effect e;

		b.store_bytes = next_size(&digits);
		b.max_store_bytes = next_size(&digits);
		b.disk_allowance = next_size(&digits);
		b.unmeasured = next_size(&digits);
		b.reserved.writes = next_size(&digits);
		b.reserved.grows = next_size(&digits);
		e.writes = next_size(&digits);
		e.grows = next_size(&digits);
		if (!holds(&b, e))
			ck_abort_msg("combination %u", i);
	}
}
END_TEST

/* Return the verdict of one disk on a small write. */
static enum budget_verdict verdict_of(const struct budget_disk *d,
    const struct budget_quorum *q, uint64_t written)
{
	struct budget b = {.max_store_bytes = UINT64_MAX,
	    .disk_allowance = d->allowance,
	    .unmeasured = written - d->measured,
	    .reserved.writes = 200};
	enum write_limit limit;

	if (q)
		budget_narrow(&b, *q, written);
	return budget_decide(&b, (struct cmd_effect){300, 300}, true, &limit);
}

/* The first disk is the leader's. The verdicts are ordered by severity. */
static bool majority_decides(const struct budget_disk *disks, size_t others,
    unsigned voters, uint64_t written)
{
	const struct budget_quorum q = budget_quorum(disks + 1, others, voters);
	const size_t needed = MIN(others, voters / 2);
	enum budget_verdict expected = verdict_of(disks, NULL, written);

	for (;; expected++) {
		size_t agree = 0;

		for (size_t i = 1; i <= others; i++)
			agree +=
			    verdict_of(&disks[i], NULL, written) <= expected;
		if (agree >= needed)
			return verdict_of(disks, &q, written) == expected;
	}
}

START_TEST(the_leader_and_a_majority_must_have_space)
{
	enum { VOTERS = 5, WRITTEN = 1 << 30 };

	for (unsigned voters = 1; voters <= VOTERS; voters++)
		for (unsigned known = 1, count = SIZES * 3; known <= voters;
		     known++, count *= SIZES * 3)
			for (unsigned i = 0; i < count; i++) {
				struct budget_disk disks[VOTERS] = {{0}};
				unsigned digits = i;

				for (unsigned k = 0; k < known; k++) {
					disks[k].allowance = next_size(&digits);
					disks[k].measured =
					    WRITTEN - sizes[digits % 3 * 2];
					digits /= 3;
				}
				if (!majority_decides(
					disks, known - 1, voters, WRITTEN))
					ck_abort_msg(
					    "%u of %u: %u", known, voters, i);
			}
}
END_TEST

START_TEST(a_rewrite_needs_only_disk_space)
{
	const struct cmd_effect small = {300, 300}, large = {1 << 20, 300};
	struct budget b = {.store_bytes = 2, .max_store_bytes = 1};
	enum write_limit limit;

	ck_assert_int_eq(
	    budget_decide_rewrite(&b, small, &limit), BUDGET_ADMIT);
	ck_assert_int_eq(
	    budget_decide_rewrite(&b, large, &limit), BUDGET_REFUSE);
	b.disk_allowance = 1 << 30;
	ck_assert_int_eq(
	    budget_decide_rewrite(&b, large, &limit), BUDGET_ADMIT);
	b.reserved.writes = BUDGET_BACKLOG_BYTES;
	ck_assert_int_eq(budget_decide_rewrite(&b, large, &limit), BUDGET_WAIT);
}
END_TEST

START_TEST(a_refusal_names_its_limit)
{
	const struct cmd_effect e = {40 << 20, 300};
	struct budget b = {.max_store_bytes = 299, .disk_allowance = 1 << 30};
	enum write_limit limit;

	ck_assert_int_eq(budget_decide(&b, e, true, &limit), BUDGET_REFUSE);
	ck_assert_int_eq(limit, WRITE_LIMIT_STORE);
	b.max_store_bytes++;
	ck_assert_int_eq(budget_decide(&b, e, true, &limit), BUDGET_ADMIT);
	b.disk_allowance = e.writes;
	ck_assert_int_eq(budget_decide(&b, e, true, &limit), BUDGET_REFUSE);
	ck_assert_int_eq(limit, WRITE_LIMIT_DISK);
}
END_TEST

START_TEST(corrections_reach_the_largest_command_quickly)
{
	struct cmd_effect e = {1, 0};
	unsigned rounds = 0;

	for (; e.writes < EFFECT_COMMAND_MAX; rounds++)
		e = budget_correct(e, (struct cmd_effect){e.writes + 1, 0});
	ck_assert_uint_eq(e.writes, EFFECT_COMMAND_MAX);
	ck_assert_uint_lt(rounds, 32);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {every_decision_keeps_the_invariants,
	    the_leader_and_a_majority_must_have_space,
	    a_rewrite_needs_only_disk_space, a_refusal_names_its_limit,
	    corrections_reach_the_largest_command_quickly};

	return RUN_TESTS("budget", tests);
}
