/* SPDX-License-Identifier: Apache-2.0
 *
 * Quantities formatted for people, independently of the locale. The results are
 * returned by value, so that units_bytes(n).text can be passed to printf.
 */
#ifndef TALLY_WIRE_API_UNITS_H
#define TALLY_WIRE_API_UNITS_H

#include "base/bytes.h"

struct units {
	char text[32];
};

/* Negative values and NaN count as 0. */

/* "12,450" */
struct units units_count(double n);
/* "512 B", "1.5 KiB", "120 MiB" */
struct units units_bytes(double bytes);
/* "0.25 ms", "12 ms", "1.5 s" */
struct units units_ms(double ms);

/* Parse a number of bytes, which K, M, G or T may follow. Returns false for
 * anything else. */
bool units_parse_bytes(const char *text, uint64_t *out);

#endif
