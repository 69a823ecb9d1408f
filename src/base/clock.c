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
