/* SPDX-License-Identifier: Apache-2.0
 *
 * Cluster-wide counts of each tenant's subscribers.
 *
 * Every node replicates its own count whenever it changes, and periodically.
 * The records expire, so the subscribers of a failed node are forgotten. They
 * hold totals rather than increments, so a lost update does no lasting harm.
 * API thread only.
 */
#ifndef TALLY_DAEMON_SERVICE_SUBSCRIBERS_H
#define TALLY_DAEMON_SERVICE_SUBSCRIBERS_H

#include "daemon/service/host.h"

extern const struct service subscribers_service;

/* Adjust this node's count for tenant by delta. */
void subscribers_add(struct host *h, struct tally_bytes tenant, int delta);
/* Build a command that replicates this node's nonzero count now, and fails with
 * TALLY_EQUOTA if the total would exceed limit. Propose it immediately. */
void subscribers_claim(
    struct host *h, struct tally_bytes tenant, uint64_t limit, struct cmd *out);
/* Read the total over all nodes. Returns 0 or a store error. */
int subscribers_total(struct store_txn *t, struct tally_bytes tenant,
    uint64_t *out) TALLY_MUST_CHECK;

#endif
