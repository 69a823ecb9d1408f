/* SPDX-License-Identifier: Apache-2.0
 *
 * Clocks, time units and date formatting. The state machine must not read a
 * clock; it takes the time from the log entry.
 */
#ifndef TALLY_BASE_CLOCK_H
#define TALLY_BASE_CLOCK_H

#include <stdint.h>

typedef int64_t tally_nsec;
typedef int64_t tally_msec;

enum {
	MS_PER_S = 1000,
	US_PER_MS = 1000,
	US_PER_S = 1000000,
	NS_PER_US = 1000,
	NS_PER_MS = 1000000,
	NS_PER_S = 1000000000,
};

/* Time since the Unix epoch (CLOCK_REALTIME). */
tally_nsec tally_clock_real_ns(void);
/* Monotonic time (CLOCK_MONOTONIC). */
tally_nsec tally_clock_mono_ns(void);
tally_msec tally_clock_mono_ms(void);
/* Monotonic time including suspend (CLOCK_BOOTTIME), for leases. */
tally_msec tally_clock_boot_ms(void);
/* Processor time of the calling thread (CLOCK_THREAD_CPUTIME_ID). */
tally_nsec tally_clock_thread_ns(void);
/* Format as "2026-11-21T11:32:00.123Z" (RFC 3339). */
void tally_clock_rfc3339(tally_nsec real_ns, char out[32]);
/* Parse a time between 1970 and 2261: as in RFC 3339, such as
 * "2026-11-21 12:32:00.5+01:00", or as ls(1) prints it, with " +0100". The
 * seconds, the time of day and the zone may be omitted. The default zone is
 * UTC, so that a text means the same on every host. Returns false if text is
 * anything else. */
bool tally_clock_parse(const char *text, tally_nsec *out_ns);
/* Format as "Sat, 21 Nov 2026 11:32:00 GMT" (RFC 9110, section 5.6.7). */
void tally_clock_http_date(tally_nsec real_ns, char out[32]);

#endif
