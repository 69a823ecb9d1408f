// SPDX-License-Identifier: Apache-2.0
/* Tests of schedules, IDs and the retention policy. */
#include <config.h>

#include "lib/run.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "repo/retention/policy.h"
#include "repo/retention/schedule.h"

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

START_TEST(ids_increase_and_differ_between_members)
{
	static const struct {
		const char *after;
		unsigned rank, members;
		const char *next;
	} cases[] = {
	    {"", 0, 0, "20261121T113200Z-000001"},
	    {"20250101T000000Z-000041", 0, 0, "20261121T113200Z-000042"},
	    {"20300101T000000Z-000041", 0, 0, "20300101T000000Z-000042"},
	    {"20261121T113200Z-999999", 0, 0, "20261121T113201Z-000001"},
	    {"20261121T113200Z-000003", 0, 3, "20261121T113200Z-000006"},
	    {"20261121T113200Z-000003", 2, 3, "20261121T113200Z-000005"},
	};
	char id[BACKUP_ID_LEN + 1];

	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
		backup_id_next(cases[i].after, 1795260720000000000,
		    cases[i].rank, cases[i].members, id);
		ck_assert_str_eq(id, cases[i].next);
		ck_assert(backup_id_valid(id));
	}
	ck_assert(!backup_id_valid(""));
	ck_assert(!backup_id_valid("20261121T113200Z-00001"));
	ck_assert(!backup_id_valid("20261121T113200Z-000001/"));
	ck_assert(!backup_id_valid("20261121t113200Z-000001"));
}
END_TEST

enum { ITEMS_MAX = 8 };

static const tally_nsec day_ns = (tally_nsec)86400 * NS_PER_S;

static const uint8_t ours[STORE_CLUSTER_ID_LEN];
static struct manifest items[ITEMS_MAX];

/* Manifests are 1 ns apart, and each is a letter: f(ull), t(enant), o(ther
 * cluster), l(egacy), u(nreadable), b(ase). Capitals are corrupt. Each adds 10
 * bytes to the archive. */
static struct catalog catalog_of(const char *letters)
{
	const size_t count = strlen(letters);

	for (size_t i = 0; i < count; i++) {
		const int kind = tolower(letters[i]);

		items[i] = (struct manifest){.is_base = kind == 'b',
		    .is_file = kind == 'l',
		    .is_trusted = kind != 'u',
		    .timeline.cluster = {kind == 'o'},
		    .tenant = {kind == 't' ? 't' : '\0'},
		    .status =
			kind == letters[i] ? BACKUP_COMPLETE : BACKUP_CORRUPT,
		    .created_ns = (tally_nsec)i,
		    .archive_bytes = 10 * (count - i)};
	}
	return (struct catalog){items, count};
}

/* Return the letters, with '-' for each backup that expires. days has a digit
 * for the date of each, and max_age is in days too. */
static const char *retain_dated(const char *letters, const char *days,
    size_t keep, int max_age, bool is_confirmed)
{
	const struct catalog c = catalog_of(letters);
	const struct repo_limits limits = {
	    .keep = keep, .backup_max_age_ns = max_age * day_ns};
	const struct repo_time now = {
	    (tally_nsec)c.count * day_ns, is_confirmed, 0};
	static char out[ITEMS_MAX + 1];

	for (size_t i = 0; i < c.count; i++)
		items[i].created_ns = (days[i] - '0') * day_ns;
	(void)snprintf(out, sizeof(out), "%s", letters);
	for (size_t i = 0; i < c.count; i++)
		if (policy_backup_is_expired(&c, i, ours, &limits, now))
			out[i] = '-';
	return out;
}

/* Likewise with one backup a day. */
static const char *retain(
    const char *letters, size_t keep, int max_age, bool is_confirmed)
{
	return retain_dated(letters, "01234567", keep, max_age, is_confirmed);
}

START_TEST(retention_spares_the_first_backup_of_a_day)
{
	static const struct {
		const char *letters, *days;
		size_t keep;
		int max_age;
		const char *left;
	} cases[] = {
	    {"ffff", "1111", 1, 0, "f--f"},
	    {"ffffffff", "11227777", 2, 0, "--f-f-ff"},
	    {"ffffffff", "11227777", 2, 3, "----f-ff"},
	    /* Only a complete backup of the same scope stands for a day. */
	    {"tobfff", "111111", 1, 0, "tobf-f"},
	    {"fffFtob", "1112345", 1, 0, "f-fFtob"},
	    {"FfFff", "11111", 1, 0, "Ff--f"},
	    /* A wrong date takes one place, and not for ever. */
	    {"ffffffff", "12929292", 3, 0, "fff--fff"},
	    {"ffffffff", "12020202", 3, 0, "fff--fff"},
	    {"ffffffff", "89112222", 2, 0, "--f-f-ff"},
	};

	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
		ck_assert_str_eq(retain_dated(cases[i].letters, cases[i].days,
				     cases[i].keep, cases[i].max_age, true),
		    cases[i].left);
}
END_TEST

/* Add a backup to c, and remove those that expire. */
static void take_backup(struct catalog *c, size_t keep, tally_nsec now_ns)
{
	const struct repo_limits limits = {.keep = keep};
	const struct repo_time now = {now_ns, true, 0};

	c->items[c->count++] =
	    (struct manifest){.is_trusted = true, .created_ns = now_ns};
	for (size_t i = c->count; i-- > 0;)
		if (policy_backup_is_expired(c, i, ours, &limits, now))
			memmove(&c->items[i], &c->items[i + 1],
			    (--c->count - i) * sizeof(*c->items));
}

/* Each of five days gets from one to four backups, in every combination. */
START_TEST(more_backups_never_shorten_the_reach)
{
	enum { KEEP = 3, DAYS = 5 };

	for (unsigned n = 0; n < 1 << 2 * DAYS; n++) {
		struct catalog c = {items, 0};

		for (int day = 0; day < DAYS; day++) {
			const int oldest = day < KEEP ? 0 : day - KEEP + 1;

			for (unsigned i = 0; i <= (n >> 2 * day & 3); i++) {
				take_backup(
				    &c, KEEP, day * day_ns + i * day_ns / 4);
				RUN_MUST(
				    items[0].created_ns == oldest * day_ns);
				RUN_MUST(c.count <= 2 * KEEP);
			}
		}
	}
}
END_TEST

START_TEST(retention_applies_both_limits)
{
	ck_assert_str_eq(retain("fffff", 0, 0, true), "fffff");
	ck_assert_str_eq(retain("fffff", 2, 0, true), "---ff");
	ck_assert_str_eq(retain("fffff", 0, 3, true), "---ff");
	ck_assert_str_eq(retain("fffff", 0, 3, false), "fffff");
	ck_assert_str_eq(retain("fffff", 4, 2, true), "----f");
	ck_assert_str_eq(retain("ftoftot", 1, 0, true), "--of-ot");
	ck_assert_str_eq(retain("ffFF", 1, 1, true), "-fFF");
	ck_assert_str_eq(retain("fFff", 2, 0, true), "--ff");
}
END_TEST

static size_t count_letter(const char *text, char letter)
{
	size_t n = 0;

	for (; *text; text++)
		n += *text == letter;
	return n;
}

static void check_retention(const char *letters, size_t keep, int max_age)
{
	const char *left = retain(letters, keep, max_age, true);

	for (const char *kind = "olub"; *kind; kind++)
		RUN_MUST(
		    count_letter(left, *kind) == count_letter(letters, *kind));
	for (const char *scope = "ft"; *scope; scope++) {
		const char *newest = strrchr(letters, *scope);
		const size_t before = count_letter(letters, *scope);

		RUN_MUST(!newest || left[newest - letters] == *scope);
		if (!max_age)
			RUN_MUST(count_letter(left, *scope) ==
				 (keep && keep < before ? keep : before));
	}
}

START_TEST(retention_spares_the_newest_backups_and_those_of_others)
{
	static const char kinds[] = "fFtTolub";
	char letters[6] = "";

	for (unsigned n = 0; n < 1 << 15; n++) {
		for (unsigned i = 0; i < 5; i++)
			letters[i] = kinds[n >> 3 * i & 7];
		for (size_t keep = 0; keep <= 2; keep++) {
			check_retention(letters, keep, 0);
			check_retention(letters, keep, 1);
		}
	}
}
END_TEST

START_TEST(the_archive_retains_a_base_before_its_window)
{
	static const struct {
		const char *letters;
		tally_nsec max_age_ns;
		uint64_t max_bytes;
		int oldest; /* -1 if nothing expires */
		bool is_confirmed, is_cut;
	} cases[] = {
	    {"bbbb", 0, 0, -1, true, false},
	    {"bbbb", 5, 0, -1, true, false},
	    {"bbbb", 3, 0, 1, true, false},
	    {"bbbb", 3, 0, -1, false, false},
	    {"bBbb", 3, 0, 0, true, false},
	    {"bbBB", 1, 0, 1, true, false},
	    {"bbbb", 3, 30, 1, true, false},
	    {"bbbb", 3, 29, 2, true, true},
	    {"bbbb", 0, 1, 3, false, true},
	    {"bbBB", 0, 1, 1, true, true},
	    {"BBff", 1, 1, -1, true, false},
	};
	const struct timeline_inventory s = {.range_count = 0};

	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
		const struct catalog c = catalog_of(cases[i].letters);
		const struct repo_limits limits = {
		    .archive_max_age_ns = cases[i].max_age_ns,
		    .archive_max_bytes = cases[i].max_bytes};
		bool is_cut;
		const struct manifest *m = policy_oldest_base(&c, &s, &limits,
		    (struct repo_time){4, cases[i].is_confirmed, 0}, &is_cut);

		ck_assert_msg((m ? m - items : -1) == cases[i].oldest &&
				  is_cut == cases[i].is_cut,
		    "case %zu", i);
	}
}
END_TEST

int main(void)
{
	const TTest *tests[] = {schedules_give_the_next_time,
	    invalid_schedules_are_refused,
	    ids_increase_and_differ_between_members,
	    retention_applies_both_limits,
	    retention_spares_the_first_backup_of_a_day,
	    more_backups_never_shorten_the_reach,
	    retention_spares_the_newest_backups_and_those_of_others,
	    the_archive_retains_a_base_before_its_window};

	return RUN_TESTS("repo_policy", tests);
}
