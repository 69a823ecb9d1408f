// SPDX-License-Identifier: Apache-2.0
/* Clock access and date formatting. */
#include <config.h>

#include "base/clock.h"

#include <stdio.h>
#include <string.h>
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

tally_msec tally_clock_mono_ms(void)
{
	return tally_clock_mono_ns() / NS_PER_MS;
}

tally_msec tally_clock_boot_ms(void)
{
	return clock_get(CLOCK_BOOTTIME) / NS_PER_MS;
}

void tally_clock_rfc3339(tally_nsec real_ns, char out[32])
{
	time_t s = (time_t)(real_ns / NS_PER_S);
	char day[24];
	struct tm tm;

	(void)gmtime_r(&s, &tm);
	(void)strftime(day, sizeof(day), "%Y-%m-%dT%H:%M:%S", &tm);
	(void)snprintf(
	    out, 32, "%s.%03dZ", day, (int)(real_ns % NS_PER_S / NS_PER_MS));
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
	const char sign = *p++;
	int hours, minutes;

	*out_s = 0;
	if (sign != '+' && sign != '-')
		return (sign == 'Z' || sign == 'z') && !*p;
	hours = clock_field(&p, 2, 23, ":");
	minutes = clock_field(&p, 2, 59, "");
	*out_s = (sign == '+' ? 60 : -60) * (hours * 60 + minutes);
	return hours >= 0 && minutes >= 0 && !*p;
}

bool tally_clock_parse(const char *text, tally_nsec *out_ns)
{
	const int year = clock_field(&text, 4, 2261, "-");
	const int month = clock_field(&text, 2, 12, "-");
	const int day = clock_field(&text, 2, 31, "Tt ");
	const int hour = clock_field(&text, 2, 23, ":");
	const int minute = clock_field(&text, 2, 59, ":");
	const int second = clock_field(&text, 2, 60, "");
	struct tm tm = {
	    .tm_year = year - 1900, .tm_mon = month - 1, .tm_mday = day};
	tally_nsec seconds, fraction = 0;
	int zone_s;

	if (year < 1970 || month < 1 || day < 1 || hour < 0 || minute < 0 ||
	    second < 0)
		return false;
	/* date(1) writes a comma. */
	if ((*text == '.' || *text == ',') && text[1] >= '0' && text[1] <= '9')
		for (tally_nsec unit = NS_PER_S;
		     *++text >= '0' && *text <= '9';)
			fraction += (unit /= 10) * (*text - '0');
	if (!clock_zone(text, &zone_s))
		return false;
	seconds = timegm(&tm) + (hour * 60 + minute) * 60 + second - zone_s;
	*out_ns = seconds * NS_PER_S + fraction;
	return tm.tm_mday == day && seconds >= 0;
}

static char *clock_digits(char *out, int v, int width)
{
	for (int i = width - 1; i >= 0; i--, v /= 10)
		out[i] = (char)('0' + v % 10);
	return out + width;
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
