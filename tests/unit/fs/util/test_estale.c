// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "fs/util/estale.h"

enum { PID = 7, FILE_ID = 10, DIR_ID = 11 };

START_TEST(second_is_who_looked_up_again)
{
	struct retry r = {0};

	retry_found(&r, PID, FILE_ID);
	ck_assert(!retry_is_second(&r, PID, FILE_ID));
	ck_assert(!retry_is_on(&r, PID));
	retry_begin(&r, PID, RETRY_OTHER, DIR_ID);
	ck_assert(retry_is_on(&r, PID));
	ck_assert(!retry_is_second(&r, PID, FILE_ID));
	retry_found(&r, PID, DIR_ID);
	retry_found(&r, PID, FILE_ID);
	ck_assert(retry_is_second(&r, PID, DIR_ID));
	ck_assert(retry_is_second(&r, PID, FILE_ID));
	ck_assert(!retry_is_second(&r, PID, DIR_ID + 1));
	ck_assert(!retry_is_second(&r, PID, 0));
	ck_assert(!retry_is_second(&r, PID + 1, FILE_ID));
	retry_end(&r, PID);
	ck_assert(!retry_is_second(&r, PID, FILE_ID));
}
END_TEST

START_TEST(open_is_told_from_others)
{
	struct retry r = {0};

	retry_begin(&r, PID, RETRY_OTHER, DIR_ID);
	retry_found(&r, PID, FILE_ID);
	ck_assert(!retry_is_second_open(&r, PID, FILE_ID));
	retry_begin(&r, PID, RETRY_STAT, FILE_ID); /* of its rights */
	ck_assert(!retry_is_second_open(&r, PID, FILE_ID));
	retry_found(&r, PID, FILE_ID);
	retry_end_stat(&r, PID);
	ck_assert(retry_is_second_open(&r, PID, FILE_ID));
	retry_begin(&r, PID, RETRY_OPEN, DIR_ID);
	ck_assert(!retry_is_second_open(&r, PID, FILE_ID));
	retry_found(&r, PID, FILE_ID);
	ck_assert(retry_is_second_open(&r, PID, FILE_ID));
}
END_TEST

START_TEST(not_after_a_while)
{
	struct retry r = {0};

	retry_begin(&r, PID, RETRY_OTHER, DIR_ID);
	retry_found(&r, PID, FILE_ID);
	r.slots[0].found_ms -= RETRY_MS;
	ck_assert(!retry_is_second(&r, PID, FILE_ID));
}
END_TEST

START_TEST(the_last_ones_have_a_slot)
{
	struct retry r = {0};

	for (int32_t pid = PID; pid < PID + RETRY_SLOTS; pid++) {
		retry_begin(&r, pid * RETRY_SLOTS, RETRY_OTHER, DIR_ID);
		r.slots[pid - PID].begun_ms -= RETRY_SLOTS - pid;
	}
	for (int32_t pid = PID; pid < PID + RETRY_SLOTS; pid++)
		ck_assert(retry_is_on(&r, pid * RETRY_SLOTS));
	retry_begin(&r, 1, RETRY_OTHER, DIR_ID);
	ck_assert(retry_is_on(&r, 1));
	ck_assert(!retry_is_on(&r, PID * RETRY_SLOTS));
	ck_assert(retry_is_on(&r, (PID + 1) * RETRY_SLOTS));
	retry_end(&r, (PID + 1) * RETRY_SLOTS);
	retry_begin(&r, 2, RETRY_OTHER, DIR_ID);
	ck_assert(retry_is_on(&r, (PID + 2) * RETRY_SLOTS));
}
END_TEST

START_TEST(long_path_keeps_its_end)
{
	struct retry r = {0};

	retry_begin(&r, PID, RETRY_OTHER, DIR_ID);
	for (uint64_t id = 1; id <= RETRY_FOUND + 1; id++)
		retry_found(&r, PID, id);
	ck_assert(!retry_is_second(&r, PID, 1));
	ck_assert(retry_is_second(&r, PID, 2));
	ck_assert(retry_is_second(&r, PID, RETRY_FOUND + 1));
}
END_TEST

START_TEST(a_stat_ends_with_the_lookup)
{
	struct retry r = {0};

	retry_begin(&r, PID, RETRY_OPEN, DIR_ID);
	retry_end_stat(&r, PID);
	ck_assert(retry_is_on(&r, PID));
	retry_begin(&r, PID, RETRY_STAT, DIR_ID);
	retry_found(&r, PID, FILE_ID);
	retry_end_stat(&r, PID);
	ck_assert(!retry_is_on(&r, PID));
	ck_assert(!retry_is_second(&r, PID, FILE_ID));
	/* unless it was the beginning of an open */
	ck_assert(retry_may_be_open(&r, PID, FILE_ID));
	ck_assert(!retry_may_be_open(&r, PID, DIR_ID));
	retry_begin(&r, PID, RETRY_OPEN, FILE_ID);
	ck_assert(retry_may_be_open(&r, PID, FILE_ID));
	ck_assert(!retry_may_be_open(&r, PID, DIR_ID));
	retry_found(&r, PID, DIR_ID);
	ck_assert(!retry_may_be_open(&r, PID, FILE_ID));
}
END_TEST

/* The kernel may ask twice before it begins at the top. */
START_TEST(the_same_look_is_known_until_there_is_another)
{
	static struct retry r;

	retry_begin(&r, PID, RETRY_OTHER, DIR_ID);
	ck_assert(!retry_is_same(&r, PID, DIR_ID));
	retry_begin(&r, PID, RETRY_NAME, DIR_ID);
	ck_assert(retry_is_same(&r, PID, DIR_ID));
	ck_assert(!retry_is_same(&r, PID, FILE_ID));
	retry_found(&r, PID, FILE_ID);
	ck_assert(!retry_is_same(&r, PID, DIR_ID));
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
