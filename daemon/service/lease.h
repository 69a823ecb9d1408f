/* SPDX-License-Identifier: Apache-2.0
 *
 * Tracks when the leases of lock sessions expire.
 *
 * The leader measures each lease on its own monotonic clock, starting when it
 * observes a renewal. A new term restarts every lease, so the clocks of
 * different leaders are never compared. Time during which the leader was
 * suspended is not counted. An expiry command names the last observed renewal,
 * so a renewal that precedes it in the log wins.
 *
 * This module does no I/O, reads no clock and is not thread-safe.
 */
#ifndef TALLY_DAEMON_SERVICE_LEASE_H
#define TALLY_DAEMON_SERVICE_LEASE_H

#include "base/clock.h"
#include "wire/record/lock.h"

enum {
	LEASE_TICK_MS = 1000, /* expected interval between scans */
	LEASE_LATE_MS = 2500, /* a longer interval counts as a suspension */
};

struct lease_timers;

struct lease_timers *lease_new(void);
void lease_free(struct lease_timers *k);

/* Discard all deadlines, because this node is not the leader. */
void lease_forget(struct lease_timers *k);
/* A scan is lease_begin, then lease_is_due for every session in ascending order
 * of ID, then lease_end. lease_is_due returns true if the lease has expired. */
void lease_begin(struct lease_timers *k, uint64_t term, tally_msec now);
bool lease_is_due(struct lease_timers *k, const struct lock_session *s);
void lease_end(struct lease_timers *k);

#endif
