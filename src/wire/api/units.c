// SPDX-License-Identifier: Apache-2.0
/* Quantities formatted for people. */
#include <config.h>

#include "wire/api/units.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/duration.h"

#define FORMAT(u, ...) ((void)snprintf((u).text, sizeof((u).text), __VA_ARGS__))

static double clamp(double n)
{
	if (n > 1e18)
		return 1e18;
	return n > 0 ? n : 0;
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

struct units units_ms(double ms)
{
	const double n = clamp(ms);
	struct units u;

	if (n >= 60000)
		FORMAT(u, "%s", tally_duration_format(n / 1000).text);
	else if (n >= 999.5)
		FORMAT(u, "%.1f s", n / 1000);
	else if (n >= 9.95 || n == (double)(int)n)
		FORMAT(u, "%.0f ms", n);
	else
		FORMAT(u, "%.*f ms", n < 1 ? 2 : 1, n);
	return u;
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
