// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <string.h>

#include "wire/path.h"

static int check(const char *s)
{
	return tally_path_check(tally_bytes_str(s));
}

START_TEST(accepts_ordinary_and_odd_names)
{
	ck_assert_int_eq(check("a"), 0);
	ck_assert_int_eq(check("a/b/c"), 0);
	ck_assert_int_eq(check("user:12345:profile"), 0);
	ck_assert_int_eq(check("..a/b.."), 0);
	ck_assert_int_eq(check("...\n\xff\x01"), 0);
}
END_TEST

START_TEST(refuses_malformed_paths)
{
	const char *bad[] = {"", "/", "/a", "a/", "a//b", ".", "..", "a/.",
	    "./a", "a/../b", "a/.."};

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
		ck_assert_msg(check(bad[i]) == TALLY_EINVAL, "'%s'", bad[i]);
	ck_assert_int_eq(
	    tally_path_check(tally_bytes("a\0b", 3)), TALLY_EINVAL);
}
END_TEST

START_TEST(reaches_both_length_limits)
{
	char s[TALLY_PATH_MAX + 2];

	memset(s, 'x', sizeof(s));
	s[TALLY_NAME_MAX] = '\0';
	ck_assert_int_eq(check(s), 0);
	s[TALLY_NAME_MAX] = 'x';
	s[TALLY_NAME_MAX + 1] = '\0';
	ck_assert_int_eq(check(s), TALLY_ENAMETOOLONG);
	memset(s, 'x', sizeof(s));
	s[240] = '/';
	ck_assert_int_eq(tally_path_check(tally_bytes(s, TALLY_PATH_MAX)), 0);
	ck_assert_int_eq(tally_path_check(tally_bytes(s, TALLY_PATH_MAX + 1)),
	    TALLY_ENAMETOOLONG);
}
END_TEST

START_TEST(finds_parents_and_descendants)
{
	ck_assert_uint_eq(tally_path_parent(tally_bytes_str("a/b/c")), 3);
	ck_assert_uint_eq(tally_path_parent(tally_bytes_str("a")), 0);
	ck_assert(
	    tally_path_under(tally_bytes_str("a/b"), tally_bytes_str("a")));
	ck_assert(
	    !tally_path_under(tally_bytes_str("a-b"), tally_bytes_str("a")));
	ck_assert(
	    !tally_path_under(tally_bytes_str("a"), tally_bytes_str("a")));
	ck_assert(tally_path_under(tally_bytes_str("a"), tally_bytes("", 0)));
}
END_TEST

START_TEST(tenants_are_plain_names)
{
	ck_assert_int_eq(
	    tally_path_check_tenant(tally_bytes_str("default")), 0);
	ck_assert_int_eq(
	    tally_path_check_tenant(tally_bytes_str(".x")), TALLY_EINVAL);
	ck_assert_int_eq(
	    tally_path_check_tenant(tally_bytes_str("a/b")), TALLY_EINVAL);
	ck_assert_int_eq(
	    tally_path_check_tenant(tally_bytes("", 0)), TALLY_EINVAL);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {accepts_ordinary_and_odd_names,
	    refuses_malformed_paths, reaches_both_length_limits,
	    finds_parents_and_descendants, tenants_are_plain_names};

	return RUN_TESTS("path", tests);
}
