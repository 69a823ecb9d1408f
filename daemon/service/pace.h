/* SPDX-License-Identifier: Apache-2.0
 *
 * Pacing of the requests of tenants that have a rate limit.
 *
 * All writes wait while the state machine executes one. The rate does not bound
 * that time, since a short request can rename a tree, or rewrite a large value
 * under each of its names. A tenant is therefore charged for the time that the
 * leader has measured, and its further writes on this node wait while it is in
 * debt (the virtual scheduling algorithm of ITU-T I.371, charged in arrears).
 * Commands on trees and on locks have debts of their own, so that neither kind
 * delays the tenant's other work, or is delayed by it.
 *
 * A burst would precede its charge, so few writes are in flight at once, and
 * only one that may visit a tree. Renewals and API keys never wait.
 *
 * Likewise, all of a node's clients wait while its API thread runs a read. That
 * time is a fourth debt, during which reads are refused.
 */
#ifndef TALLY_DAEMON_SERVICE_PACE_H
#define TALLY_DAEMON_SERVICE_PACE_H

#include "daemon/service/host.h"

extern const struct service pace_service;

enum pace_debt { PACE_ENTRIES, PACE_TREES, PACE_LOCKS, PACE_READS, PACE_DEBTS };

/* The state of one paced proposal. All but waited_ns is private to pace.c. */
struct pace_ticket {
	int64_t waited_ns; /* for its turn; valid in p->on_done */
	struct task task;  /* its node also links the tenant's queue */
	struct host *host;
	struct proposal *proposal;
	void (*on_done)(struct proposal *p);
	const struct http_req *http;
	int64_t since_ns;
	uint64_t window; /* how many writes may be in flight with it */
	enum pace_debt debt;
	bool may_visit_tree;
	uint8_t tenant_len;
	uint8_t tenant[TALLY_TENANT_MAX];
};

/* Like host_propose, but pace cmd's tenant, which may make rate requests per
 * second. t must live until p->on_done, and p->arg is overwritten. If its turn
 * does not come within NODE_WAIT_MS, or while the client of http is there, p
 * completes unexecuted with TALLY_EBUSY or TALLY_ENOQUORUM. May renew the
 * snapshot of host_snapshot. API thread only. */
int pace_propose(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t, uint64_t rate,
    const struct http_req *http) TALLY_MUST_CHECK;
/* The same for a command on a tree, on any thread. Instead of waiting, p
 * completes unexecuted with TALLY_ERATE. */
int pace_post(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t) TALLY_MUST_CHECK;

/* Return how long the tenant must wait until it may read, or 0. API thread
 * only. */
int64_t pace_read_delay_ns(struct host *h, struct tally_bytes tenant);
/* Charge it for a read that has occupied the API thread for cost_ns. */
void pace_charge_read(
    struct host *h, struct tally_bytes tenant, int64_t cost_ns);

#endif
