/* SPDX-License-Identifier: Apache-2.0
 *
 * This node's view of itself and of its cluster: readiness, alarms, the
 * verdict, and the /status and /cluster documents. A node without peers is a
 * cluster of one. API thread only.
 */
#ifndef TALLY_DAEMON_STATUS_STATUS_H
#define TALLY_DAEMON_STATUS_STATUS_H

#include "daemon/service/host.h"

extern const struct service status_service;
struct status *status_of(struct host *h);

/* Return the reason why /readyz fails, or NULL if the node is ready. The string
 * is valid until the next call. */
const char *status_unready(struct status *s);

/* Append the /status document (doc/API.md). t is a read transaction, which may
 * be NULL before host_connect. */
void status_put_node(
    struct status *s, struct store_txn *t, struct tally_buf *out);
/* Append the /cluster document. Call only after host_connect. */
void status_put_cluster(struct status *s, struct tally_buf *out);
/* What the dashboard document includes. */
struct status_dashboard {
	struct store_txn *txn;     /* as for status_put_node */
	struct archiver *archiver; /* may be NULL */
	bool has_activity;
	bool shows_tenants; /* in the activity */
	uint64_t history_s;
};
/* Append the dashboard document (doc/API.md). */
void status_put_dashboard(
    struct status *s, const struct status_dashboard *d, struct tally_buf *out);
/* Count a data request towards the busiest tenants. */
void status_count_request(struct status *s, struct tally_bytes tenant);
/* Append the alarm and member metrics in Prometheus text format. */
void status_put_metrics(struct status *s, struct tally_buf *out);

#endif
