/* SPDX-License-Identifier: Apache-2.0
 *
 * The syntax of durations in settings, options and requests. Any thread.
 */
#ifndef TALLY_BASE_DURATION_H
#define TALLY_BASE_DURATION_H

#include <stdint.h>

#include "base/bytes.h"

/* The values are milliseconds. */
enum tally_duration_unit {
	TALLY_DURATION_MS = 1,
	TALLY_DURATION_S = 1000,
};

struct tally_duration_text {
	char text[32];
};

/* Parse a bare number, such as "90", or numbers with the units d, h, m, s and
 * ms in that order, such as "7d", "1h30m" or "500ms". The bare number and *out
 * both count the given unit.
 *
 * Returns false and leaves *out unchanged for any other text, on overflow, and
 * if the result would have to be rounded ("500ms" in seconds). */
bool tally_duration_parse(
    struct tally_bytes text, enum tally_duration_unit unit, uint64_t *out);

/* Format for people: "30s", "2h 15m 30s", "3d 2h 15m". Negative values and NaN
 * count as 0. The result's text can be passed directly to printf. */
struct tally_duration_text tally_duration_format(double seconds);

#endif
