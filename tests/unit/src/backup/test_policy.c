// SPDX-License-Identifier: Apache-2.0
/* Tests of backup schedules, retention and requests between members. */
#include <config.h>

#include "lib/run.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "backup/inventory.h"
#include "daemon/recovery/remote.h"
#include "repo/schedule.h"
#include "base/mem.h"

#define ID "20261121T113200Z-000001"

static int64_t parse_time(const char *text)
{
	struct tm tm = {.tm_sec = 0};

	ck_assert_ptr_nonnull(strptime(text, "%Y-%m-%d %H:%M", &tm));
	return timegm(&tm);
}

START_TEST(schedules_give_the_next_time)
{
	/* 2026-12-25 is a Friday. */
	static const char *const cases[][3] = {
	    {"6h", "2026-12-25 06:00", "2026-12-25 12:00"},
	    {"0 2 * * *", "2026-12-25 01:59", "2026-12-25 02:00"},
	    {"0 2 * * *", "2026-12-31 02:00", "2027-01-01 02:00"},
	    {"*/20 9-17/4,23 * * *", "2026-12-25 13:40", "2026-12-25 17:00"},
	    {"@weekly", "2026-12-25 00:00", "2026-12-27 00:00"},
	    {"0 0 * * 7", "2026-12-25 00:00", "2026-12-27 00:00"},
	    {"0 0 1 * 1", "2026-12-25 00:00", "2026-12-28 00:00"},
	    {"0 0 1 * 1", "2026-12-28 00:00", "2027-01-01 00:00"},
	    {"0 0 29 2 *", "2096-03-01 00:00", "2104-02-29 00:00"},
	};
	struct schedule s;

	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
		ck_assert_int_eq(schedule_parse(cases[i][0], &s, NULL), 0);
		ck_assert_msg(schedule_next(&s, parse_time(cases[i][1])) ==
				  parse_time(cases[i][2]),
		    "case %zu", i);
	}
}
END_TEST

START_TEST(invalid_schedules_are_refused)
{
	static const char *const cases[] = {"", "6", "0s", "6 h", "1w",
	    "* * * *", "* * * * * *", "60 * * * *", "5-1 * * * *",
	    "*/0 * * * *", "1/2 * * * *", "1, * * * *", "0 0 0 * *",
	    "0 0 31 4 *", "99999999999s"};
	struct schedule s;

	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
		ck_assert_msg(
		    schedule_parse(cases[i], &s, NULL) == TALLY_EINVAL, "%s",
		    cases[i]);
}
END_TEST

/* Backups are one second apart, and each is a letter: f(ull), i(ncremental on
 * the preceding one), r(unning incremental), t(enant), o(ther cluster),
 * s(afety). Capitals are corrupt. In expected, '-' replaces those that expire.
 */
static void check_retention(
    const char *backups, size_t keep, int64_t max_age_s, const char *expected)
{
	const struct backup_retention rules = {
	    "ours", keep, max_age_s, (int64_t)strlen(backups)};
	struct backup_inventory inv = {.count = 0};
	char *got = tally_strdup(backups);

	for (int i = (int)strlen(backups); i-- > 0;) {
		int kind = tolower(backups[i]);
		char *doc = tally_format(
		    "{\"id\":\"20261121T113200Z-%06d\",\"%s\":"
		    "\"20261121T113200Z-%06d\","
		    "\"state\":\"%s\",\"tenant\":\"%s\",\"cluster_id\":\"%s\","
		    "\"label\":\"%s\",\"created\":\"1970-01-01T00:00:%02dZ\"}",
		    i + 1, strchr("ir", kind) ? "parent" : "unused", i,
		    kind == 'r'          ? "running"
		    : kind == backups[i] ? "complete"
					 : "corrupt",
		    kind == 't' ? "shop" : "", kind == 'o' ? "other" : "ours",
		    kind == 's' ? "before restore" : "", i);

		ck_assert_ptr_nonnull(
		    backup_inventory_add(&inv, cJSON_Parse(doc), 0));
		free(doc);
	}
	backup_inventory_sort(&inv);
	backup_inventory_expire(&inv, &rules);
	for (size_t i = 0; i < inv.count; i++)
		if (inv.items[i].is_expired)
			got[i] = '-';
	ck_assert_str_eq(got, expected);
	backup_inventory_fini(&inv);
	free(got);
}

START_TEST(retention_applies_both_limits)
{
	check_retention("fffff", 0, 0, "fffff");
	check_retention("fffff", 2, 0, "---ff");
	check_retention("fss", 1, 0, "f-s");
	check_retention("fsf", 1, 0, "--f");
	check_retention("fsss", 0, 1, "f--s");
	check_retention("fffff", 0, 3, "--fff");
	check_retention("fffff", 4, 2, "---ff");
	check_retention("ftoftot", 1, 0, "--of-ot");
}
END_TEST

START_TEST(retention_never_breaks_a_chain)
{
	check_retention("fiifi", 3, 0, "fiifi");
	check_retention("fiifi", 2, 0, "---fi");
	check_retention("fifii", 0, 1, "--fii");
	check_retention("firf", 1, 0, "firf");
}
END_TEST

START_TEST(retention_spares_the_last_usable_backup)
{
	check_retention("ffFF", 1, 1, "-fFF");
	check_retention("fFii", 1, 1, "fFii");
	check_retention("ftt", 1, 1, "f-t");
	check_retention("fFif", 1, 0, "---f");
}
END_TEST

static int round_trip(
    enum backup_remote_op op, const char *name, const char *golden)
{
	struct backup_remote r = {.op = op, .offset = 5, .length = 7}, again;
	struct tally_buf b;
	int rc;

	memcpy(r.name, name, strlen(name) + 1);
	tally_buf_init(&b, 1000);
	backup_remote_encode(&r, &b);
	if (golden)
		run_golden(golden, b.p, b.len);
	rc = backup_remote_decode(tally_buf_bytes(&b), &again);
	ck_assert(rc || (again.offset == 5 && again.length == 7 &&
			    strcmp(again.name, name) == 0));
	tally_buf_fini(&b);
	return rc;
}

START_TEST(members_can_name_only_backup_files)
{
	ck_assert_int_eq(
	    round_trip(BACKUP_REMOTE_READ, ID "/data", "backup-request-1.bin"),
	    0);
	ck_assert_int_eq(round_trip(BACKUP_REMOTE_LIST, "", NULL), 0);
	ck_assert_int_eq(
	    round_trip(BACKUP_REMOTE_READ, ID "/../../secret", NULL),
	    TALLY_ECORRUPT);
	ck_assert_int_eq(
	    round_trip(BACKUP_REMOTE_MARK, ID "/data", NULL), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    round_trip(BACKUP_REMOTE_DELETE, "latest", NULL), TALLY_ECORRUPT);
	ck_assert_int_eq(round_trip(0, ID, NULL), TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {schedules_give_the_next_time,
	    invalid_schedules_are_refused, retention_applies_both_limits,
	    retention_never_breaks_a_chain,
	    retention_spares_the_last_usable_backup,
	    members_can_name_only_backup_files};

	return RUN_TESTS("backup_policy", tests);
}
