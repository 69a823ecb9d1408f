// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fs/util/caller.h"

START_TEST(a_file_is_open_until_its_last_descriptor_is_closed)
{
	FILE *f = tmpfile();
	int copy = dup(fileno(f));
	struct stat st;

	ck_assert_int_eq(fstat(copy, &st), 0);
	ck_assert_int_eq(fclose(f), 0);
	ck_assert(caller_has_open(getpid(), st.st_dev, st.st_ino));
	ck_assert(!caller_has_open(getpid(), st.st_dev + 1, st.st_ino));
	ck_assert_int_eq(close(copy), 0);
	ck_assert(!caller_has_open(getpid(), st.st_dev, st.st_ino));
}
END_TEST

START_TEST(an_unknown_process_may_have_any_file_open)
{
	ck_assert(caller_has_open(INT32_MAX, 1, 1));
	ck_assert(caller_has_open(0, 1, 1));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    a_file_is_open_until_its_last_descriptor_is_closed,
	    an_unknown_process_may_have_any_file_open};

	return RUN_TESTS("fs_caller", tests);
}
