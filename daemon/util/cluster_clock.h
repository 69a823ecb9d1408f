/* SPDX-License-Identifier: Apache-2.0
 *
 * The time of day used for log entries and expiry. It is the system clock while
 * that agrees with the other voters, and otherwise their agreed time
 * (daemon/cluster/clock.c), advanced by the monotonic clock. Any thread.
 */
#ifndef TALLY_DAEMON_UTIL_CLUSTER_CLOCK_H
#define TALLY_DAEMON_UTIL_CLUSTER_CLOCK_H

#include <stdbool.h>
#include <stdint.h>

/* Return nanoseconds since the epoch. */
int64_t cluster_clock_ns(void);

/* Mark the clock as unconfirmed until cluster_clock_set. A node with peers
 * calls this at startup, and stamps no log entry in the meantime. */
void cluster_clock_reset(void);
bool cluster_clock_is_confirmed(void);
/* Set the agreed time, as an offset from the monotonic clock. */
void cluster_clock_set(int64_t offset_ms);

#endif
