/* SPDX-License-Identifier: Apache-2.0
 *
 * The number of voters that the cluster should have.
 *
 * The leader raises it as the cluster grows, and only an operator lowers it:
 * the removal of a member does not say whether a replacement is due. It is a
 * counter of the store, so it outlives the Raft configuration in a backup, the
 * archive and `tally recover`.
 */
#ifndef TALLY_DAEMON_SERVICE_VOTERS_H
#define TALLY_DAEMON_SERVICE_VOTERS_H

#include "daemon/service/host.h"

extern const struct service voters_service;

/* Return how many of a cluster's voters are likely to remain. */
unsigned voters_lasting(unsigned voters);

#endif
