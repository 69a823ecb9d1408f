/* SPDX-License-Identifier: Apache-2.0
 *
 * This node's view of itself and of its cluster: readiness, alarms, the
 * verdict, and the /status and /cluster documents. A node without peers is a
 * cluster of one. API thread only.
 */
#ifndef TALLY_DAEMON_SERVICE_STATUS_H
#define TALLY_DAEMON_SERVICE_STATUS_H

#include "daemon/cluster/peer.h"
#include "daemon/conf/conf.h"
#include "daemon/http/http.h"
#include "store/store.h"

struct archiver;
struct status;

/* The pointers must outlive the status service. */
struct status_opts {
	uv_loop_t *loop;
	const struct conf *conf;
	struct store *store;
	struct http_server *http; /* receives the filter of routing.c */
	uint64_t node_id;
};

/* The subsystems that start after HTTP. peer and snapshot may be NULL. */
struct status_parts {
	struct node *node;
	struct apply *apply;
	struct peer *peer;
	struct snapshot *snapshot;
};

/* Start the service. Free it only after the event loop has stopped. */
struct status *status_new(const struct status_opts *opts);
void status_free(struct status *s);
void status_connect(struct status *s, const struct status_parts *parts);
/* Sample the load and announce changes of the verdict. Call once per second. */
void status_second(struct status *s);
/* Fail readiness from now on, because the node is shutting down. */
void status_stopping(struct status *s);

/* Return the reason why the node serves no data at all (it is starting, or has
 * been taken out of service), or NULL. The string is static. */
const char *status_refusal(struct status *s);
/* Check that the node follows the cluster, so that the absence of changes here
 * means that there are none. A node that only lags does follow. Otherwise fail
 * with TALLY_EMEMBER if only an operator can change that, or with TALLY_EAGAIN.
 * msg may be NULL. */
int status_check_following(
    struct status *s, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_EAGAIN if the node has no current copy of the data to read,
 * because of status_refusal or because it is a spare. */
int status_check_readable(
    struct status *s, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the reason why /readyz fails, or NULL if the node is ready. The string
 * is valid until the next call. */
const char *status_unready(struct status *s);

/* Copy the members to out and return their number, 0 before status_connect. */
size_t status_members(struct status *s, struct peer_info out[MSG_MEMBERS_MAX]);
/* Resolve a member's name or decimal id. An id is returned even if it is not a
 * member. Fails with TALLY_ENOTFOUND for an unknown name, and with TALLY_EINVAL
 * for an ambiguous one. */
int status_find_member(struct status *s, const char *name, uint64_t *out_id,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Append the /status document (doc/API.md). t is a read transaction, which may
 * be NULL before status_connect. */
void status_put_node(
    struct status *s, struct store_txn *t, struct tally_buf *out);
/* Append the /cluster document. Call only after status_connect. */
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
