/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal state of the status service. API thread only.
 */
#ifndef TALLY_DAEMON_SERVICE_STATUS_PRIV_H
#define TALLY_DAEMON_SERVICE_STATUS_PRIV_H

#include "daemon/service/status.h"

enum { STATUS_REASON_MAX = 320 };

struct status {
	struct status_opts opts;
	struct status_parts parts; /* zero until status_connect */
	struct routing *routing;
	uv_timer_t tick;
	int64_t start_ms; /* monotonic */
	bool is_stopping;
	char reason[STATUS_REASON_MAX]; /* result of status_unready */
};

/* The state of the node and its members at one moment. */
struct status_view {
	struct node_view node;
	struct apply_view apply;
	struct peer_self self;
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t n;
	const struct peer_info *me; /* NULL if this node is not a member */
	unsigned voters;
	unsigned healthy_voters;
	bool has_leader;
	bool is_copying;
	unsigned copy_percent;
};

/* Fill v. Call only after status_connect. */
void status_view(struct status *s, struct status_view *v);
const char *status_role_name(enum msg_role role);

#endif
