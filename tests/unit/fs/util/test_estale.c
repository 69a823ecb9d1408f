// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "fs/util/estale.h"

enum { PID = 7, FILE_ID = 10, DIR_ID = 11 };

START_TEST(second_is_who_looked_up_again)
{
	struct estale r = {0};

	estale_found(&r, PID, FILE_ID);
	ck_assert(!estale_is_second(&r, PID, FILE_ID));
	ck_assert(!estale_is_on(&r, PID));
	estale_begin(&r, PID, ESTALE_OTHER, DIR_ID);
	ck_assert(estale_is_on(&r, PID));
	ck_assert(!estale_is_second(&r, PID, FILE_ID));
	estale_found(&r, PID, DIR_ID);
	estale_found(&r, PID, FILE_ID);
	ck_assert(estale_is_second(&r, PID, DIR_ID));
	ck_assert(estale_is_second(&r, PID, FILE_ID));
	ck_assert(!estale_is_second(&r, PID, DIR_ID + 1));
	ck_assert(!estale_is_second(&r, PID, 0));
	ck_assert(!estale_is_second(&r, PID + 1, FILE_ID));
	estale_end(&r, PID);
	ck_assert(!estale_is_second(&r, PID, FILE_ID));
}
END_TEST

START_TEST(open_is_told_from_others)
{
	struct estale r = {0};

	estale_begin(&r, PID, ESTALE_OTHER, DIR_ID);
	estale_found(&r, PID, FILE_ID);
	ck_assert(!estale_is_second_open(&r, PID, FILE_ID));
	estale_begin(&r, PID, ESTALE_STAT, FILE_ID); /* of its rights */
	ck_assert(!estale_is_second_open(&r, PID, FILE_ID));
	estale_found(&r, PID, FILE_ID);
	estale_end_stat(&r, PID);
	ck_assert(estale_is_second_open(&r, PID, FILE_ID));
	estale_begin(&r, PID, ESTALE_OPEN, DIR_ID);
	ck_assert(!estale_is_second_open(&r, PID, FILE_ID));
	estale_found(&r, PID, FILE_ID);
	ck_assert(estale_is_second_open(&r, PID, FILE_ID));
}
END_TEST

START_TEST(not_after_a_while)
{
	struct estale r = {0};

	estale_begin(&r, PID, ESTALE_OTHER, DIR_ID);
	estale_found(&r, PID, FILE_ID);
	r.slots[0].found_ms -= ESTALE_MS;
	ck_assert(!estale_is_second(&r, PID, FILE_ID));
}
END_TEST

START_TEST(the_last_ones_have_a_slot)
{
	struct estale r = {0};

	for (int32_t pid = PID; pid < PID + ESTALE_SLOTS; pid++) {
		estale_begin(&r, pid * ESTALE_SLOTS, ESTALE_OTHER, DIR_ID);
		r.slots[pid - PID].begun_ms -= ESTALE_SLOTS - pid;
	}
	for (int32_t pid = PID; pid < PID + ESTALE_SLOTS; pid++)
		ck_assert(estale_is_on(&r, pid * ESTALE_SLOTS));
	estale_begin(&r, 1, ESTALE_OTHER, DIR_ID);
	ck_assert(estale_is_on(&r, 1));
	ck_assert(!estale_is_on(&r, PID * ESTALE_SLOTS));
	ck_assert(estale_is_on(&r, (PID + 1) * ESTALE_SLOTS));
	estale_end(&r, (PID + 1) * ESTALE_SLOTS);
	estale_begin(&r, 2, ESTALE_OTHER, DIR_ID);
	ck_assert(estale_is_on(&r, (PID + 2) * ESTALE_SLOTS));
}
END_TEST

START_TEST(long_path_keeps_its_end)
{
	struct estale r = {0};

	estale_begin(&r, PID, ESTALE_OTHER, DIR_ID);
	for (uint64_t id = 1; id <= ESTALE_FOUND + 1; id++)
		estale_found(&r, PID, id);
	ck_assert(!estale_is_second(&r, PID, 1));
	ck_assert(estale_is_second(&r, PID, 2));
	ck_assert(estale_is_second(&r, PID, ESTALE_FOUND + 1));
}
END_TEST

START_TEST(a_stat_ends_with_the_lookup)
{
	struct estale r = {0};

	estale_begin(&r, PID, ESTALE_OPEN, DIR_ID);
	estale_end_stat(&r, PID);
	ck_assert(estale_is_on(&r, PID));
	estale_begin(&r, PID, ESTALE_STAT, DIR_ID);
	estale_found(&r, PID, FILE_ID);
	estale_end_stat(&r, PID);
	ck_assert(!estale_is_on(&r, PID));
	ck_assert(!estale_is_second(&r, PID, FILE_ID));
	/* unless it was the beginning of an open */
	ck_assert(estale_may_be_open(&r, PID, FILE_ID));
	ck_assert(!estale_may_be_open(&r, PID, DIR_ID));
	estale_begin(&r, PID, ESTALE_OPEN, FILE_ID);
	ck_assert(estale_may_be_open(&r, PID, FILE_ID));
	ck_assert(!estale_may_be_open(&r, PID, DIR_ID));
	estale_found(&r, PID, DIR_ID);
	ck_assert(!estale_may_be_open(&r, PID, FILE_ID));
}
END_TEST

/* The kernel may ask twice before it begins at the top. */
START_TEST(the_same_look_is_known_until_there_is_another)
{
	static struct estale r;

	estale_begin(&r, PID, ESTALE_OTHER, DIR_ID);
	ck_assert(!estale_is_same(&r, PID, DIR_ID));
	estale_begin(&r, PID, ESTALE_NAME, DIR_ID);
	ck_assert(estale_is_same(&r, PID, DIR_ID));
	ck_assert(!estale_is_same(&r, PID, FILE_ID));
	estale_found(&r, PID, FILE_ID);
	ck_assert(!estale_is_same(&r, PID, DIR_ID));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {second_is_who_looked_up_again,
	    open_is_told_from_others, not_after_a_while,
	    the_last_ones_have_a_slot, a_stat_ends_with_the_lookup,
	    long_path_keeps_its_end,
	    the_same_look_is_known_until_there_is_another};

	return RUN_TESTS("fs_retry", tests);
}
