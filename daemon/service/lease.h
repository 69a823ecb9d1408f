/* SPDX-License-Identifier: Apache-2.0
 *
 * When does the lease of a session run out? The leader measures, with its own
 * monotonic clock, from the moment at which it saw the session renewed. It
 * starts from nothing with each term, so that a new leader grants every session
 * a whole lease first, whatever the old one's clock said; and time in which the
 * leader itself did not run (stopped, swapped out) is nobody's fault and not
 * counted. What is due is proposed as an operation that names the last renewal
 * seen: a renewal that comes first in the log wins.
 *
 * No I/O, no clock of its own, one thread.
 */
#ifndef TALLY_DAEMON_SERVICE_LEASE_H
#define TALLY_DAEMON_SERVICE_LEASE_H

#include "base/clock.h"
#include "wire/lock.h"

enum {
	LEASE_TICK_MS = 1000, /* between looks */
	LEASE_LATE_MS = 2500, /* a look that comes later: time stood still */
};

struct lease_keeper;

struct lease_keeper *lease_new(void);
void lease_free(struct lease_keeper *k);

/* This node does not lead. */
void lease_forget(struct lease_keeper *k);
/* A look: begin, then each session in ascending order, then end. */
void lease_begin(struct lease_keeper *k, uint64_t term, tally_msec now);
/* Is its lease over? */
bool lease_is_due(struct lease_keeper *k, const struct lock_session *s);
void lease_end(struct lease_keeper *k);

#endif
