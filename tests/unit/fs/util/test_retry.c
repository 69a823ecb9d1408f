// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "fs/util/retry.h"
#include "lib/test_clock.h"

static bool is_trusted(struct retry_table *t, int32_t pid, uint64_t id)
{
	struct caller c = {.pid = pid};

	retry_describe(t, &c, id);
	return c.is_retry;
}

START_TEST(inodes_are_trusted_only_during_a_retry_of_that_thread)
{
	struct retry_table *t = retry_table_new();

	ck_assert(!retry_trust(t, 7, 100));
	retry_begin(t, 7, 1);
	ck_assert(!is_trusted(t, 7, 100));
	ck_assert(retry_trust(t, 7, 100));
	retry_begin(t, 7, 1);
	ck_assert(is_trusted(t, 7, 100));
	ck_assert(!is_trusted(t, 8, 100));
	retry_end(t, 7);
	ck_assert(!is_trusted(t, 7, 100));
	retry_begin(t, 7, 1);
	ck_assert(!is_trusted(t, 7, 100));
	retry_table_free(t);
}
END_TEST

START_TEST(the_newest_threads_and_inodes_are_retained)
{
	struct retry_table *t = retry_table_new();

	for (int32_t pid = 1; pid <= RETRY_THREADS + 1; pid++)
		retry_begin(t, pid, 1);
	for (uint64_t id = 1; id <= RETRY_INODES + 1; id++)
		ck_assert(retry_trust(t, RETRY_THREADS + 1, id));
	ck_assert(!is_trusted(t, RETRY_THREADS + 1, 1));
	ck_assert(is_trusted(t, RETRY_THREADS + 1, RETRY_INODES + 1));
	ck_assert(!retry_trust(t, 1, 1));
	retry_table_free(t);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    inodes_are_trusted_only_during_a_retry_of_that_thread,
	    the_newest_threads_and_inodes_are_retained};

	return RUN_TESTS_WITHIN("fs_retry", test_clock_freeze, NULL, tests);
}
