// SPDX-License-Identifier: Apache-2.0
/* The syntax of a point in time. */
#include <config.h>

#include "wire/api/point.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/duration.h"

static bool parse_ago(struct tally_bytes text, uint64_t *out_s)
{
	const size_t suffix = strlen("-ago");

	if (tally_bytes_eq(text, tally_bytes_str("now")))
		return true;
	if (text.len > suffix &&
	    memcmp(text.p + text.len - suffix, "-ago", suffix) == 0)
		text.len -= suffix;
	/* The unit is required. */
	return text.p[text.len - 1] > '9' &&
	       tally_duration_parse(text, TALLY_DURATION_S, out_s);
}

/* Parse "yesterday" or "5 minutes ago", as date(1) does. The unit may be
 * abbreviated. */
static bool parse_words(const char *text, uint64_t *out_s)
{
	static const struct {
		const char *name;
		uint64_t s;
	} units[] = {{"seconds", 1}, {"minutes", 60}, {"hours", 3600},
	    {"days", 86400}, {"weeks", 604800}};
	char count[10], unit[8];
	int len = 0;

	if (strcmp(text, "yesterday") == 0)
		text = "1 day ago";
	(void)sscanf(text, "%9[0-9] %7[a-z] ago%n", count, unit, &len);
	if (!len || text[len])
		return false;
	for (size_t i = 0; i < sizeof(units) / sizeof(*units); i++) {
		if (strncmp(units[i].name, unit, strlen(unit)) != 0)
			continue;
		*out_s = strtoull(count, NULL, 10) * units[i].s;
		return true;
	}
	return false;
}

/* Return LAST if text is a range as the history prints it, or else 0. A month
 * such as 2026-01 is none. */
static uint64_t parse_range(const char *text)
{
	char first[20], last[20];
	uint64_t revision;
	int len = 0;

	(void)sscanf(text, "%19[0-9]-%19[0-9]%n", first, last, &len);
	if (!len || text[len] || *first == '0' || *last == '0')
		return 0;
	revision = strtoull(last, NULL, 10);
	return strtoull(first, NULL, 10) < revision ? revision : 0;
}

bool point_parse(const char *text, struct point_spec *out)
{
	const struct tally_bytes all = tally_bytes_str(text);
	const bool is_marked =
	    tally_bytes_starts(all, tally_bytes_str(POINT_REVISION_PREFIX));
	const char *number =
	    is_marked ? text + strlen(POINT_REVISION_PREFIX) : text;

	*out = (struct point_spec){0};
	if (!all.len || all.len > POINT_TEXT_MAX)
		return false;
	if (*number && !number[strspn(number, "0123456789")])
		return tally_duration_parse(
		    tally_bytes_str(number), TALLY_DURATION_S, &out->revision);
	out->revision = parse_range(text);
	if (out->revision)
		return true;
	if (tally_clock_parse(text, &out->time_ns)) {
		out->kind = POINT_TIME;
	} else if (parse_ago(all, &out->ago_s) ||
		   parse_words(text, &out->ago_s)) {
		out->kind = POINT_AGO;
	} else {
		*out = (struct point_spec){POINT_BACKUP, .backup = text};
		if (tally_bytes_starts(
			all, tally_bytes_str(POINT_BACKUP_PREFIX)))
			out->backup += strlen(POINT_BACKUP_PREFIX);
		return *out->backup;
	}
	return true;
}
