// SPDX-License-Identifier: Apache-2.0
/* Parsing and formatting durations. */
#include <config.h>

#include "base/duration.h"

#include <inttypes.h>
#include <stdckdint.h>
#include <stdio.h>

static const struct {
	const char *name;
	uint64_t ms;
} units[] = {
    {"d", 86400000}, {"h", 3600000}, {"m", 60000}, {"s", 1000}, {"ms", 1}};

enum { UNITS = sizeof(units) / sizeof(*units) };

/* Remove the leading digits, or the leading other characters, from text. */
static struct tally_bytes take_run(struct tally_bytes *text, bool of_digits)
{
	struct tally_bytes run = {text->p, 0};

	while (text->len && (*text->p >= '0' && *text->p <= '9') == of_digits) {
		text->p++;
		text->len--;
		run.len++;
	}
	return run;
}

static bool take_number(struct tally_bytes *text, uint64_t *out)
{
	const struct tally_bytes digits = take_run(text, true);

	*out = 0;
	for (size_t i = 0; i < digits.len; i++)
		if (ckd_mul(out, *out, 10) ||
		    ckd_add(out, *out, digits.p[i] - '0'))
			return false;
	return digits.len > 0;
}

/* Convert *n between units, unless that would overflow or round. */
static bool convert(uint64_t *n, uint64_t from_ms, uint64_t to_ms)
{
	if (from_ms >= to_ms)
		return !ckd_mul(n, *n, from_ms / to_ms);
	if (*n % (to_ms / from_ms))
		return false;
	*n /= to_ms / from_ms;
	return true;
}

bool tally_duration_parse(
    struct tally_bytes text, enum tally_duration_unit unit, uint64_t *out)
{
	uint64_t sum = 0, n;
	size_t next = 0; /* the largest unit that may still follow */

	do {
		struct tally_bytes name;

		if (!take_number(&text, &n))
			return false;
		if (next == 0 && !text.len) {
			sum = n;
			break;
		}
		name = take_run(&text, false);
		while (next < UNITS &&
		       !tally_bytes_eq(name, tally_bytes_str(units[next].name)))
			next++;
		if (next == UNITS || !convert(&n, units[next++].ms, unit) ||
		    ckd_add(&sum, sum, n))
			return false;
	} while (text.len);
	*out = sum;
	return true;
}

struct tally_duration_text tally_duration_format(double seconds)
{
	const double capped = seconds > 1e18 ? 1e18 : seconds;
	const uint64_t s = capped > 0 ? (uint64_t)capped : 0;
	const unsigned hours = (unsigned)(s / 3600 % 24);
	const unsigned minutes = (unsigned)(s / 60 % 60);
	const unsigned rest = (unsigned)(s % 60);
	struct tally_duration_text t;

	if (s >= 86400)
		(void)snprintf(t.text, sizeof(t.text), "%" PRIu64 "d %uh %um",
		    s / 86400, hours, minutes);
	else if (hours)
		(void)snprintf(t.text, sizeof(t.text), "%uh %um %us", hours,
		    minutes, rest);
	else if (minutes)
		(void)snprintf(
		    t.text, sizeof(t.text), "%um %us", minutes, rest);
	else
		(void)snprintf(t.text, sizeof(t.text), "%us", rest);
	return t;
}
