// SPDX-License-Identifier: Apache-2.0
/* The syntax of a point in time. */
#include <config.h>

#include "wire/point.h"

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

bool point_parse(const char *text, struct point_spec *out)
{
	const struct tally_bytes all = tally_bytes_str(text);

	*out = (struct point_spec){0};
	if (!all.len || all.len > POINT_TEXT_MAX)
		return false;
	if (strspn(text, "0123456789") == all.len)
		return tally_duration_parse(
		    all, TALLY_DURATION_S, &out->revision);
	if (tally_clock_parse(text, &out->time_ns)) {
		out->kind = POINT_TIME;
	} else if (parse_ago(all, &out->ago_s)) {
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
