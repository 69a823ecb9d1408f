/* SPDX-License-Identifier: Apache-2.0
 *
 * The time of day used for log entries and expiry. It is the system clock while
 * that agrees with the other voters, and otherwise the interval that they have
 * decided on (daemon/cluster/clock_vote.h), advanced by the monotonic clock.
 * Any thread.
 */
#ifndef TALLY_DAEMON_UTIL_CLUSTER_CLOCK_H
#define TALLY_DAEMON_UTIL_CLUSTER_CLOCK_H

#include <stdint.h>

/* Clocks that differ by less count as equal. It exceeds the error of
 * measurement. */
enum { CLOCK_TOLERANCE_MS = 250 };

struct cluster_time {
	bool is_confirmed;   /* otherwise this is merely the system clock */
	int64_t earliest_ns; /* since the epoch */
	int64_t margin_ms;   /* the time may be later by this much */
};

struct cluster_time cluster_clock_read(void);
/* Return the earliest possible time, in nanoseconds since the epoch. */
int64_t cluster_clock_ns(void);
/* Return a time, in milliseconds since the epoch, that has certainly passed.
 * stored_ns is the store's state clock, which limits an unconfirmed time. */
int64_t cluster_clock_passed_ms(int64_t stored_ns);

/* The time from which the history and the backups measure ages. It follows the
 * cluster's, but advances at most ten times as fast as time passes. A clock
 * that is days ahead for a minute thus costs ten minutes, also across a
 * restart. Zeroed before its first use, and owned by one thread. */
struct age_clock {
	int64_t now_ns;  /* 0 until it has had a floor */
	int64_t boot_ms; /* when that was advanced */
};

/* Advance c and return its time. floor_ns is a time that the stored data itself
 * vouches for, or 0. */
int64_t age_clock_read(struct age_clock *c, int64_t floor_ns);

/* Mark the clock as unconfirmed until cluster_clock_set. A node with peers
 * calls this at startup, and stamps no log entry in the meantime. */
void cluster_clock_reset(void);
bool cluster_clock_is_confirmed(void);
/* Set the interval, as offsets from the monotonic clock. */
void cluster_clock_set(int64_t earliest_ms, int64_t latest_ms);

#endif
