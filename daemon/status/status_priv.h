/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal state of the status service. API thread only.
 */
#ifndef TALLY_DAEMON_STATUS_STATUS_PRIV_H
#define TALLY_DAEMON_STATUS_STATUS_PRIV_H

#include "daemon/status/status.h"
#include "daemon/status/verdict.h"

enum {
	STATUS_REASON_MAX = 320,
	STATUS_KEYS_MAX = 10000, /* bounds the time to count API keys */
};

struct status {
	struct host *host;
	char reason[STATUS_REASON_MAX]; /* result of status_unready */
	struct activity *activity;
	struct verdict logged; /* warnings that are in the log */
	char announced[160];   /* the last STATUS= line */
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
	unsigned healthy_voters;  /* up to date, and not known to lack chunks */
	unsigned complete_voters; /* up to date, and known to have all chunks */
	unsigned failures_tolerated;
	bool has_leader;
	bool is_copying;
	unsigned copy_percent;
};

/* Fill v. Call only after host_connect. */
void status_view(struct status *s, struct status_view *v);
const char *status_role_name(enum msg_role role);
/* Return leader, follower, standby or spare. */
const char *status_node_role(const struct status_view *v);
/* Return true if all voters are up to date, but not known to have all chunks.
 */
bool status_awaits_chunks(const struct status_view *v);
/* Return the use of the data directory's file system, as df(1) computes it. */
double status_disk_percent(const struct status_view *v);

typedef void (*status_alarm_fn)(
    const struct peer_info *node, const struct msg_alarm *alarm, void *arg);
/* Call fn for each alarm of this node, and then of the other members. v is NULL
 * before host_connect. */
void status_alarms_each(struct status *s, const struct status_view *v,
    status_alarm_fn fn, void *arg);

/* The numbers of active and disabled API keys, without aliases. */
struct status_keys {
	unsigned total, admin, readwrite, readonly;
	bool is_partial; /* there may be more */
};
struct status_keys status_count_keys(struct store_txn *t);

/* Compute the verdict. v is NULL before host_connect. Without the read
 * transaction t, lock sessions are not checked. */
void status_verdict(struct status *s, const struct status_view *v,
    struct store_txn *t, struct verdict *out);
/* Log new warnings, and send a changed verdict to the service manager. */
void status_announce(struct status *s);

#endif
