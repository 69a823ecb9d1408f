// SPDX-License-Identifier: Apache-2.0
/* Quantities formatted for people. */
#include <config.h>

#include "wire/units.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define FORMAT(u, ...) ((void)snprintf((u).text, sizeof((u).text), __VA_ARGS__))

static double clamp(double n)
{
	return n > 1e18 ? 1e18 : n > 0 ? n : 0;
}

struct units units_count(double n)
{
	struct units digits, u = {""};
	const int len = snprintf(digits.text, sizeof(digits.text), "%" PRIu64,
	    (uint64_t)(clamp(n) + 0.5));

	for (int i = 0, at = 0; i < len; i++) {
		if (i && (len - i) % 3 == 0)
			u.text[at++] = ',';
		u.text[at++] = digits.text[i];
	}
	return u;
}

struct units units_bytes(double bytes)
{
	static const char *const names[] = {
	    "B", "KiB", "MiB", "GiB", "TiB", "PiB"};
	double n = clamp(bytes);
	struct units u;
	int i = 0;

	for (; n >= 1023.5 && i < 5; i++)
		n /= 1024;
	FORMAT(u, "%.*f %s", i && n < 99.95, n, names[i]);
	return u;
}

struct units units_duration(double seconds)
{
	const uint64_t s = (uint64_t)clamp(seconds);
	const unsigned hours = (unsigned)(s / 3600 % 24);
	const unsigned minutes = (unsigned)(s / 60 % 60);
	struct units u;

	if (s >= 86400)
		FORMAT(u, "%" PRIu64 "d %uh %um", s / 86400, hours, minutes);
	else if (hours)
		FORMAT(u, "%uh %um %us", hours, minutes, (unsigned)(s % 60));
	else if (minutes)
		FORMAT(u, "%um %us", minutes, (unsigned)(s % 60));
	else
		FORMAT(u, "%us", (unsigned)s);
	return u;
}

struct units units_ms(double ms)
{
	const double n = clamp(ms);
	struct units u;

	if (n >= 60000)
		return units_duration(n / 1000);
	if (n >= 999.5)
		FORMAT(u, "%.1f s", n / 1000);
	else if (n >= 9.95 || n == (double)(int)n)
		FORMAT(u, "%.0f ms", n);
	else
		FORMAT(u, "%.*f ms", n < 1 ? 2 : 1, n);
	return u;
}

bool units_parse_seconds(struct tally_bytes text, uint64_t *out)
{
	static const char units[] = "dhms";
	static const uint64_t seconds[] = {86400, 3600, 60, 1};
	const char *unit = units;
	uint64_t sum = 0;
	size_t i = 0;

	do {
		const size_t start = i;
		uint64_t n = 0;

		for (; i < text.len && text.p[i] >= '0' && text.p[i] <= '9';
		     i++)
			if (__builtin_mul_overflow(n, 10, &n) ||
			    __builtin_add_overflow(n, text.p[i] - '0', &n))
				return false;
		if (i == start || (start && i == text.len))
			return false;
		if (i < text.len) {
			unit = memchr(unit, text.p[i++], strlen(unit));
			if (!unit || __builtin_mul_overflow(
					 n, seconds[unit++ - units], &n))
				return false;
		}
		if (__builtin_add_overflow(sum, n, &sum))
			return false;
	} while (i < text.len);
	*out = sum;
	return true;
}

bool units_parse_bytes(const char *text, uint64_t *out)
{
	static const char suffixes[] = "KMGTkmgt";
	const char *at;
	unsigned shift;
	char *end;

	if (*text < '0' || *text > '9')
		return false;
	errno = 0;
	*out = strtoull(text, &end, 10);
	at = *end ? strchr(suffixes, *end) : NULL;
	shift = at ? 10 * (unsigned)((at - suffixes) % 4 + 1) : 0;
	if (errno || end[at != NULL] || *out > UINT64_MAX >> shift)
		return false;
	*out <<= shift;
	return true;
}
