// SPDX-License-Identifier: Apache-2.0
/* Parses and evaluates backup schedules. */
#include <config.h>

#include "repo/retention/schedule.h"

#include <string.h>
#include <time.h>

#include "base/duration.h"

enum field { MINUTE, HOUR, DAY, MONTH, WEEKDAY };

enum {
	MINUTE_S = 60,
	HOUR_S = 3600,
	DAY_S = 86400,
	HORIZON_S = 9 * 366 * DAY_S, /* leap days can be 8 years apart */
	NUMBER_MAX = 100000000,
};

static bool parse_number(const char **p, unsigned *out)
{
	const char *start = *p;

	for (*out = 0; **p >= '0' && **p <= '9' && *out < NUMBER_MAX; ++*p)
		*out = *out * 10 + (unsigned)(**p - '0');
	return *p != start;
}

static bool skip(const char **p, char c)
{
	if (**p != c)
		return false;
	++*p;
	return true;
}

/* Add a number to the set, or else a range or "*" with an optional step. */
static bool parse_item(const char **p, enum field field, uint64_t *out)
{
	static const unsigned min[] = {0, 0, 1, 1, 0};
	static const unsigned max[] = {59, 23, 31, 12, 7};
	unsigned first = min[field], last = max[field], step = 1;
	bool is_range = skip(p, '*');

	if (!is_range) {
		if (!parse_number(p, &first))
			return false;
		last = first;
		is_range = skip(p, '-');
		if (is_range && !parse_number(p, &last))
			return false;
	}
	if (is_range && skip(p, '/') && !parse_number(p, &step))
		return false;
	if (first < min[field] || first > last || last > max[field] ||
	    step == 0)
		return false;
	for (unsigned i = first; i <= last; i += step)
		*out |= UINT64_C(1) << (field == WEEKDAY ? i % 7 : i);
	return true;
}

static bool parse_field(const char **p, enum field field, uint64_t *out)
{
	do {
		if (!parse_item(p, field, out))
			return false;
	} while (skip(p, ','));
	return **p == ' ' || **p == '\0';
}

static bool parse_crontab(const char *p, struct schedule *out)
{
	out->is_either_day = true;
	for (enum field f = MINUTE; f <= WEEKDAY; f++) {
		if ((f == DAY || f == WEEKDAY) && *p == '*')
			out->is_either_day = false;
		if (!parse_field(&p, f, &out->fields[f]))
			return false;
		p += strspn(p, " ");
	}
	return *p == '\0';
}

static bool parse_interval(const char *p, struct schedule *out)
{
	uint64_t s;

	/* The unit is required. */
	if (!p[strspn(p, "0123456789")] ||
	    !tally_duration_parse(tally_bytes_str(p), TALLY_DURATION_S, &s) ||
	    s == 0 || s > INT32_MAX)
		return false;
	out->interval_s = (int64_t)s;
	return true;
}

int schedule_parse(
    const char *text, struct schedule *out, struct tally_errmsg *msg)
{
	static const char *const aliases[][2] = {{"@hourly", "0 * * * *"},
	    {"@daily", "0 0 * * *"}, {"@weekly", "0 0 * * 0"},
	    {"@monthly", "0 0 1 * *"}};

	*out = (struct schedule){.interval_s = 0};
	for (size_t i = 0; i < sizeof(aliases) / sizeof(*aliases); i++)
		if (strcmp(text, aliases[i][0]) == 0)
			text = aliases[i][1];
	if (!parse_interval(text, out) && !parse_crontab(text, out))
		return tally_fail(msg, TALLY_EINVAL,
		    "must be an interval such as 6h or a crontab expression such as '0 2 * * *', not '%s'",
		    text);
	if (schedule_next(out, 0) == INT64_MAX)
		return tally_fail(
		    msg, TALLY_EINVAL, "'%s' matches no date", text);
	return 0;
}

static bool has(const struct schedule *s, enum field field, int value)
{
	return s->fields[field] >> value & 1;
}

static bool matches_date(const struct schedule *s, const struct tm *tm)
{
	bool day = has(s, DAY, tm->tm_mday),
	     weekday = has(s, WEEKDAY, tm->tm_wday);

	return has(s, MONTH, tm->tm_mon + 1) &&
	       (s->is_either_day ? day || weekday : day && weekday);
}

static int64_t next_multiple(int64_t t, int64_t unit)
{
	return (t / unit + 1) * unit;
}

int64_t schedule_next(const struct schedule *s, int64_t after_s)
{
	time_t t = next_multiple(after_s, MINUTE_S);
	struct tm tm;

	if (s->interval_s)
		return next_multiple(after_s, s->interval_s);
	while (t - after_s < HORIZON_S && gmtime_r(&t, &tm)) {
		if (!matches_date(s, &tm))
			t = next_multiple(t, DAY_S);
		else if (!has(s, HOUR, tm.tm_hour))
			t = next_multiple(t, HOUR_S);
		else if (!has(s, MINUTE, tm.tm_min))
			t += MINUTE_S;
		else
			return t;
	}
	return INT64_MAX;
}
