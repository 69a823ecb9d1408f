/* SPDX-License-Identifier: Apache-2.0
 *
 * Derives the cluster's time from the clocks of the voters.
 *
 * Two clocks that disagree do not reveal which one is wrong, so the result is
 * an interval, as in Marzullo's algorithm and Spanner's TrueTime. A deadline is
 * computed from its end, and has passed only when its start has reached it.
 *
 * Invariants, provided that the clocks of at most one machine are wrong:
 *
 * 1. The interval contains the correct time, to within CLOCK_TOLERANCE_MS.
 *    Nothing therefore expires early, whichever node leads later.
 * 2. There is an interval as soon as a majority of the voters is in contact,
 *    which Raft needs anyway. Elections do not affect it.
 * 3. With three or more clocks in contact, the interval is a single time.
 * 4. It remains a single time if one of two clocks is set while both nodes
 *    run. Each node advances the last agreed time by its monotonic clock, and
 *    this is used only while both results match: a suspended machine loses
 *    monotonic time too. A time that only one clock supports is never agreed.
 *
 * A sole voter has no second clock, and trusts its own. A machine that resumes
 * from a suspension is wrong until its readings are replaced or too old.
 *
 * This module does no I/O and reads no clock. All times are in milliseconds, as
 * offsets from the monotonic clock of the deciding node.
 */
#ifndef TALLY_DAEMON_CLUSTER_CLOCK_VOTE_H
#define TALLY_DAEMON_CLUSTER_CLOCK_VOTE_H

#include <stddef.h>

#include "daemon/util/cluster_clock.h"

/* An older reading would only repeat the deciding node's own monotonic time. */
enum { CLOCK_READING_AGE_MAX_MS = 2000 };

/* What is known about the clock of one voter. */
struct clock_reading {
	bool is_known;
	bool has_agreed;
	int64_t age_ms;
	int64_t system_ms; /* its system clock */
	int64_t agreed_ms; /* its last agreed time; valid if has_agreed */
};

struct clock_decision {
	bool is_known;  /* otherwise the other members are 0 */
	bool is_agreed; /* two machines support it; earliest equals latest */
	int64_t earliest_ms;
	int64_t latest_ms;
};

/* Return the decision that replaces prior, given one reading for each of the n
 * voters (at most MSG_MEMBERS_MAX). Any thread. */
struct clock_decision clock_vote(const struct clock_decision *prior,
    const struct clock_reading *voters, size_t n);

#endif
