// SPDX-License-Identifier: Apache-2.0
/* Tests of positions and their comparison with a lineage. */
#include <config.h>

#include "wire/record/lineage.h"

#include "lib/run.h"

static struct lineage l;

static void add(uint64_t index, uint32_t epoch)
{
	lineage_add(&l, (struct log_position){index, epoch});
}

static enum lineage_relation relate(
    uint64_t applied_index, uint64_t index, uint32_t epoch)
{
	return lineage_relate(
	    &l, applied_index, (struct log_position){index, epoch});
}

START_TEST(position_is_included_only_under_its_own_epoch)
{
	static const struct {
		struct log_position at;
		enum lineage_relation expected;
	} rows[] = {
	    {{0, 0}, LINEAGE_INCLUDES},
	    {{3, 70}, LINEAGE_INCLUDES},
	    {{5, 70}, LINEAGE_INCLUDES},
	    {{8, 20}, LINEAGE_INCLUDES},
	    {{2, 70}, LINEAGE_CONFLICTS}, /* precedes the first command */
	    {{6, 70}, LINEAGE_CONFLICTS}, /* that leader was deposed earlier */
	    {{5, 20}, LINEAGE_CONFLICTS},
	    {{8, 99}, LINEAGE_CONFLICTS},
	    {{10, 20}, LINEAGE_CONFLICTS}, /* executed, but not a command */
	    {{11, 20}, LINEAGE_BEHIND},
	    {{11, 99}, LINEAGE_BEHIND},
	};

	l.n = 0;
	add(3, 70);
	add(5, 70);
	add(8, 20);
	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
		ck_assert_msg(
		    lineage_relate(&l, 10, rows[i].at) == rows[i].expected,
		    "row %zu", i);
	/* The applied index may be read before the lineage advances. */
	ck_assert_int_eq(relate(7, 8, 20), LINEAGE_INCLUDES);
}
END_TEST

START_TEST(empty_lineage_is_behind_every_entry)
{
	l.n = 0;
	ck_assert_uint_eq(lineage_end(&l).index, 0);
	ck_assert_int_eq(relate(0, 0, 0), LINEAGE_INCLUDES);
	ck_assert_int_eq(relate(0, 1, 5), LINEAGE_BEHIND);
}
END_TEST

START_TEST(replayed_entries_change_nothing)
{
	l.n = 0;
	add(3, 70);
	add(8, 20);
	add(3, 70);
	add(8, 99);
	ck_assert_uint_eq(l.n, 2);
	ck_assert_uint_eq(lineage_end(&l).index, 8);
	ck_assert_uint_eq(lineage_end(&l).epoch, 20);
}
END_TEST

/* A forgotten position must never pass for a proof. */
START_TEST(oldest_epoch_is_forgotten_at_the_limit)
{
	enum { LAST = LINEAGE_EPOCHS_MAX + 1 };

	l.n = 0;
	for (uint32_t i = 1; i < LAST; i++)
		add(i, i);
	ck_assert_int_eq(relate(LAST - 1, 1, 1), LINEAGE_INCLUDES);
	add(LAST, LAST);
	ck_assert_uint_eq(l.n, LINEAGE_EPOCHS_MAX);
	ck_assert_int_ne(relate(LAST, 1, 1), LINEAGE_INCLUDES);
	ck_assert_int_eq(relate(LAST, 2, 2), LINEAGE_INCLUDES);
	ck_assert_int_eq(relate(LAST, LAST, LAST), LINEAGE_INCLUDES);
}
END_TEST

START_TEST(epoch_cannot_be_entered_in_its_middle)
{
	const uint64_t own = lineage_seq_base(7), other = lineage_seq_base(8);
	const struct log_position prev = lineage_position(40, own + 3);

	ck_assert_uint_eq(prev.epoch, 7);
	ck_assert(lineage_may_follow(prev, own + 4));
	ck_assert(lineage_may_follow(prev, other + 1));
	ck_assert(!lineage_may_follow(prev, other + 4));
	/* The counter overflows into the next epoch. */
	ck_assert(lineage_may_follow(prev, own + UINT32_MAX + 1));
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    position_is_included_only_under_its_own_epoch,
	    empty_lineage_is_behind_every_entry,
	    replayed_entries_change_nothing,
	    oldest_epoch_is_forgotten_at_the_limit,
	    epoch_cannot_be_entered_in_its_middle,
	};

	return RUN_TESTS("lineage", tests);
}
