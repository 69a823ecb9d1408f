// SPDX-License-Identifier: Apache-2.0
/* Tests of the record that names the cluster of a directory. */
#include <config.h>

#include "base/dir_owner.h"

#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "lib/run.h"

#define OURS "01ab0000000000000000000000000000"
#define THEIRS "ff000000000000000000000000000000"

static const uint8_t ours[DIR_OWNER_ID_LEN] = {0x01, 0xab};
static const uint8_t theirs[DIR_OWNER_ID_LEN] = {0xff};
static char *dir;

static void on_open(void)
{
	dir = run_tmpdir();
}

static void on_close(void)
{
	run_rmtree(dir);
	free(dir);
}

static void create(const char *name)
{
	ck_assert_int_eq(tally_file_put(dir, name, tally_bytes_str("")), 0);
}

START_TEST(new_or_missing_directory_has_no_owner)
{
	ck_assert_int_eq(dir_owner_check(dir, ours, NULL), TALLY_ENOTFOUND);
	run_rmtree(dir);
	ck_assert_int_eq(dir_owner_check(dir, ours, NULL), TALLY_ENOTFOUND);
	ck_assert_int_ne(dir_owner_set(dir, ours, NULL), 0);
}
END_TEST

START_TEST(other_cluster_is_refused_and_named)
{
	struct tally_errmsg msg;

	ck_assert_int_eq(dir_owner_set(dir, theirs, NULL), 0);
	ck_assert_int_eq(dir_owner_check(dir, theirs, NULL), 0);
	ck_assert_int_eq(dir_owner_check(dir, ours, &msg), TALLY_EEXIST);
	ck_assert_ptr_nonnull(strstr(msg.text, OURS));
	ck_assert_ptr_nonnull(strstr(msg.text, THEIRS));
}
END_TEST

START_TEST(new_owner_replaces_the_previous_one)
{
	uint8_t owner[DIR_OWNER_ID_LEN];

	ck_assert_int_eq(dir_owner_set(dir, theirs, NULL), 0);
	ck_assert_int_eq(dir_owner_set(dir, ours, NULL), 0);
	ck_assert_int_eq(dir_owner_set(dir, ours, NULL), 0);
	ck_assert_int_eq(dir_owner_get(dir, owner, NULL), 0);
	ck_assert_mem_eq(owner, ours, sizeof(owner));
}
END_TEST

START_TEST(directory_with_two_records_belongs_to_neither)
{
	create(".cluster-" OURS);
	create(".cluster-" THEIRS);
	ck_assert_int_eq(dir_owner_check(dir, ours, NULL), TALLY_EEXIST);
	ck_assert_int_eq(dir_owner_check(dir, theirs, NULL), TALLY_EEXIST);
	ck_assert_int_eq(dir_owner_set(dir, ours, NULL), TALLY_EEXIST);
}
END_TEST

START_TEST(similar_names_are_not_records)
{
	create(".cluster-" OURS);
	create(".cluster-" THEIRS "~");
	create(".cluster-" THEIRS "0");
	create(".cluster-ff");
	create("cluster-" THEIRS);
	ck_assert_int_eq(dir_owner_check(dir, ours, NULL), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    new_or_missing_directory_has_no_owner,
	    other_cluster_is_refused_and_named,
	    new_owner_replaces_the_previous_one,
	    directory_with_two_records_belongs_to_neither,
	    similar_names_are_not_records,
	};

	return RUN_TESTS_WITHIN("dir_owner", on_open, on_close, tests);
}
