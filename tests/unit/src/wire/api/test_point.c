// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "wire/api/point.h"

static struct point_spec parse(const char *text, enum point_kind kind)
{
	struct point_spec p;

	ck_assert_msg(point_parse(text, &p) && p.kind == kind, "%s", text);
	return p;
}

START_TEST(numbers_and_times_are_recognized)
{
	ck_assert_uint_eq(parse("4710", POINT_REVISION).revision, 4710);
	ck_assert_uint_eq(parse("revision:7", POINT_REVISION).revision, 7);
	ck_assert_str_eq(
	    parse("revision:1a", POINT_BACKUP).backup, "revision:1a");
	ck_assert_uint_eq(parse("2-15", POINT_REVISION).revision, 15);
	ck_assert_int_eq(
	    parse("1970-01-01T01:00:02+01:00", POINT_TIME).time_ns, 2000000000);
	ck_assert_uint_eq(parse("now", POINT_AGO).ago_s, 0);
	ck_assert_uint_eq(parse("2h", POINT_AGO).ago_s, 7200);
	ck_assert_uint_eq(parse("1d1h30m5s-ago", POINT_AGO).ago_s, 91805);
	ck_assert_uint_eq(parse("5 minutes ago", POINT_AGO).ago_s, 300);
	ck_assert_uint_eq(parse("1 hour ago", POINT_AGO).ago_s, 3600);
	ck_assert_uint_eq(parse("yesterday", POINT_AGO).ago_s, 86400);
}
END_TEST

START_TEST(any_other_text_names_a_backup)
{
	static const char *const names[] = {"latest", "-ago", "10-ago", "1h30",
	    "2026-12", "01-31", "2-5x", "2-", "1m1h-ago", "1h1h", "1 month ago",
	    "1 day ago x", "99999999999999999d", "2026-13-01T00:00:00Z"};

	for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
		ck_assert_str_eq(
		    parse(names[i], POINT_BACKUP).backup, names[i]);
	ck_assert_str_eq(parse("backup:12", POINT_BACKUP).backup, "12");
}
END_TEST

START_TEST(empty_names_and_overflows_are_invalid)
{
	struct point_spec p;

	ck_assert(!point_parse("", &p));
	ck_assert(!point_parse("backup:", &p));
	ck_assert(!point_parse("18446744073709551616", &p));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {numbers_and_times_are_recognized,
	    any_other_text_names_a_backup,
	    empty_names_and_overflows_are_invalid};

	return RUN_TESTS("point", tests);
}
