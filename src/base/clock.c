// SPDX-License-Identifier: Apache-2.0
/* Clock access and date formatting. */
#include <config.h>

#include "base/clock.h"

#include <string.h>
#include <strings.h>
#include <time.h>

static tally_nsec clock_get(clockid_t id)
{
	struct timespec t;

	(void)clock_gettime(id, &t);
	return (tally_nsec)t.tv_sec * NS_PER_S + t.tv_nsec;
}

tally_nsec tally_clock_real_ns(void)
{
	return clock_get(CLOCK_REALTIME);
}

tally_nsec tally_clock_mono_ns(void)
{
	return clock_get(CLOCK_MONOTONIC);
}

tally_nsec tally_clock_thread_ns(void)
{
	return clock_get(CLOCK_THREAD_CPUTIME_ID);
}

tally_msec tally_clock_mono_ms(void)
{
	return tally_clock_mono_ns() / NS_PER_MS;
}

tally_msec tally_clock_boot_ms(void)
{
	return clock_get(CLOCK_BOOTTIME) / NS_PER_MS;
}

static char *clock_digits(char *out, int v, int width)
{
	for (int i = width - 1; i >= 0; i--, v /= 10)
		out[i] = (char)('0' + v % 10);
	return out + width;
}

static int clock_month_days(int year, int month)
{
	static const int days[] = {
	    31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
	const bool is_leap = year % 4 == 0 && (year % 100 || year % 400 == 0);

	return days[month] + (month == 1 && is_leap);
}

/* Avoids gmtime_r(3), which takes a lock: a signal handler may be logging. */
void tally_clock_rfc3339(tally_nsec real_ns, char out[32])
{
	const tally_msec ms = real_ns > 0 ? real_ns / NS_PER_MS : 0;
	const int second = (int)(ms / MS_PER_S % 86400);
	int day = (int)(ms / MS_PER_S / 86400), month = 0, year = 1970;

	for (int n; day >= (n = 337 + clock_month_days(year, 1)); year++)
		day -= n;
	for (int n; day >= (n = clock_month_days(year, month)); month++)
		day -= n;
	memcpy(out, "YYYY-MM-DDThh:mm:ss.fffZ", 25);
	(void)clock_digits(out, year, 4);
	(void)clock_digits(out + 5, month + 1, 2);
	(void)clock_digits(out + 8, day + 1, 2);
	(void)clock_digits(out + 11, second / 3600, 2);
	(void)clock_digits(out + 14, second / 60 % 60, 2);
	(void)clock_digits(out + 17, second % 60, 2);
	(void)clock_digits(out + 20, (int)(ms % MS_PER_S), 3);
}

/* Consume width digits, and then one of separators unless that is empty. Return
 * the number, or -1 if the text differs or the number exceeds max. */
static int clock_field(
    const char **p, int width, int max, const char *separators)
{
	int value = 0;

	for (; width; width--, ++*p) {
		if (**p < '0' || **p > '9')
			return -1;
		value = value * 10 + (**p - '0');
	}
	if (*separators && (!**p || !strchr(separators, *(*p)++)))
		return -1;
	return value <= max ? value : -1;
}

/* Parse the rest of the text as a zone, in seconds east of UTC. */
static bool clock_zone(const char *p, int *out_s)
{
	int hours, minutes;
	char sign;

	*out_s = 0;
	p += *p == ' ' && p[1];
	if (*p != '+' && *p != '-')
		return !*p || !strcasecmp(p, "Z") || !strcmp(p, "UTC");
	sign = *p++;
	hours = clock_field(&p, 2, 23, "");
	p += *p == ':';
	minutes = clock_field(&p, 2, 59, "");
	*out_s = (sign == '+' ? 60 : -60) * (hours * 60 + minutes);
	return hours >= 0 && minutes >= 0 && !*p;
}

/* Consume "Thh:mm[:ss[.fraction]]". Return the time since midnight, or -1. */
static tally_nsec clock_time_of_day(const char **p)
{
	const bool has_separator = strchr("Tt ", *(*p)++);
	const int hour = clock_field(p, 2, 23, ":");
	const int minute = hour < 0 ? -1 : clock_field(p, 2, 59, "");
	int second = 0;
	tally_nsec fraction = 0;

	if (**p == ':') {
		++*p;
		second = clock_field(p, 2, 60, "");
		/* date(1) writes a comma. */
		if ((**p == '.' || **p == ',') && (*p)[1] >= '0' &&
		    (*p)[1] <= '9')
			for (tally_nsec unit = NS_PER_S;
			     *++*p >= '0' && **p <= '9';)
				fraction += (unit /= 10) * (**p - '0');
	}
	if (!has_separator || minute < 0 || second < 0)
		return -1;
	return (tally_nsec)((hour * 60 + minute) * 60 + second) * NS_PER_S +
	       fraction;
}

bool tally_clock_parse(const char *text, tally_nsec *out_ns)
{
	const int year = clock_field(&text, 4, 2261, "-");
	const int month = clock_field(&text, 2, 12, "-");
	const int day = clock_field(&text, 2, 31, "");
	const tally_nsec of_day = *text ? clock_time_of_day(&text) : 0;
	struct tm tm = {
	    .tm_year = year - 1900, .tm_mon = month - 1, .tm_mday = day};
	int zone_s;

	if (year < 1970 || month < 1 || day < 1 || of_day < 0 ||
	    !clock_zone(text, &zone_s))
		return false;
	*out_ns = (tally_nsec)(timegm(&tm) - zone_s) * NS_PER_S + of_day;
	return tm.tm_mday == day && *out_ns >= 0;
}

/* Avoids strftime(3), which cost a tenth of a small read: every response
 * carries two dates. */
void tally_clock_http_date(tally_nsec real_ns, char out[32])
{
	static const char days[] = "SunMonTueWedThuFriSat";
	static const char months[] = "JanFebMarAprMayJunJulAugSepOctNovDec";
	time_t s = (time_t)(real_ns / NS_PER_S);
	struct tm tm;
	char *p = out;

	(void)gmtime_r(&s, &tm);
	memcpy(p, days + 3 * tm.tm_wday, 3);
	memcpy(p + 3, ", ", 2);
	p = clock_digits(p + 5, tm.tm_mday, 2);
	*p++ = ' ';
	memcpy(p, months + 3 * tm.tm_mon, 3);
	p[3] = ' ';
	p = clock_digits(p + 4, tm.tm_year + 1900, 4);
	*p++ = ' ';
	p = clock_digits(p, tm.tm_hour, 2);
	*p++ = ':';
	p = clock_digits(p, tm.tm_min, 2);
	*p++ = ':';
	p = clock_digits(p, tm.tm_sec, 2);
	memcpy(p, " GMT", sizeof(" GMT"));
}
