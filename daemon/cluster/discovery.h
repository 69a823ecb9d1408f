/* SPDX-License-Identifier: Apache-2.0
 *
 * The start of a node without a log: join a cluster or decide to bootstrap one.
 * bootstrap_policy.h has the rules for the latter.
 */
#ifndef TALLY_DAEMON_CLUSTER_DISCOVERY_H
#define TALLY_DAEMON_CLUSTER_DISCOVERY_H

#include "daemon/transport/transport.h"
#include "wire/replication/msg.h"

struct discovery;
struct peer_saved;

struct discovery_opts {
	struct transport *transport;
	const char *data_dir;
	struct msg_join self; /* id, name, address and flags */
	const char *const
	    *addresses;            /* the join list, NULL-terminated; or NULL */
	unsigned bootstrap_expect; /* 0, or the length of the join list */
	/* For a node with a corrupt log: its membership, which takes the place
	 * of DIR/peers. self.id must be new. */
	const struct peer_saved *corrupt_member;
	bool had_log; /* according to the log mark */
	/* Optional. Called on the thread of discovery_run between attempts. */
	void (*on_wait)(void *arg);
	void *arg;
};

struct discovery_result {
	uint64_t id;     /* differs from self.id if the node needed a new one */
	bool is_founder; /* bootstrap a new cluster */
	struct msg_joined joined; /* otherwise, the cluster that admitted it */
};

/* opts is copied, but its pointers must outlive the result. */
struct discovery *discovery_new(const struct discovery_opts *opts);
void discovery_free(struct discovery *d);

/* Handle a peer request that arrives before cluster_start. Peer thread. */
void discovery_on_request(struct discovery *d, struct transport_req *r);

/* Record a sign of a cluster; see transport_opts.on_member_seen.
 * Peer thread. */
void discovery_on_member_seen(
    struct discovery *d, const char *from, bool has_secret);

/* Block until this node is admitted as a spare or may bootstrap. Any thread
 * except the peer thread. Retries indefinitely, and fails only if the cluster
 * refuses the node: with TALLY_EPRECOND if it lacks self.committed, and with
 * TALLY_ECORRUPT if too many voters are corrupt to admit a corrupt_member. */
int discovery_run(struct discovery *d, struct discovery_result *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Record an admission in DIR/peers. Blocks. */
int discovery_save(const char *data_dir, const struct discovery_result *result,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
