/* SPDX-License-Identifier: Apache-2.0
 *
 * Pacing of the writes of tenants that have a rate limit.
 *
 * All writes wait while the state machine executes one. The rate does not bound
 * that time, since a short request can rename a tree, or rewrite a large value
 * under each of its names. A tenant is therefore charged for the time that the
 * leader has measured, and its further writes on this node wait while it is in
 * debt (the virtual scheduling algorithm of ITU-T I.371, charged in arrears).
 *
 * A burst would precede its charge, so commands that may visit a whole tree are
 * submitted one at a time. The leader's budget bounds a burst of the others
 * (consensus/budget.h). Locks, sessions and API keys never wait.
 */
#ifndef TALLY_DAEMON_SERVICE_PACE_H
#define TALLY_DAEMON_SERVICE_PACE_H

#include "daemon/service/host.h"

extern const struct service pace_service;

/* The state of one paced proposal. Private to pace.c. */
struct pace_ticket {
	struct task task; /* its node also links the tenant's queue */
	struct host *host;
	struct proposal *proposal;
	void (*on_done)(struct proposal *p);
	const struct http_req *http;
	tally_msec since_ms;
	bool visits_tree;
	uint8_t tenant_len;
	uint8_t tenant[TALLY_TENANT_MAX];
};

/* Like host_propose, but pace cmd's tenant. t must live until p->on_done, and
 * p->arg is overwritten. If its turn does not come, p completes unexecuted:
 * with TALLY_EBUSY after NODE_WAIT_MS, with TALLY_EINTR if the client of http
 * has left, or with TALLY_ENOQUORUM if the node has stopped serving. API thread
 * only. */
int pace_propose(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t, const struct http_req *http) TALLY_MUST_CHECK;
/* The same for the revert or restore of a job, on any thread. */
int pace_post(struct host *h, const struct cmd *cmd, struct proposal *p,
    struct pace_ticket *t) TALLY_MUST_CHECK;

#endif
