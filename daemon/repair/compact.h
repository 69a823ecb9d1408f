/* SPDX-License-Identifier: Apache-2.0
 *
 * Online compaction of the stores and Raft logs of all members, one after
 * another.
 *
 * A node goes on applying entries while it copies its store (store_compact).
 * Any thread may call these functions.
 */
#ifndef TALLY_DAEMON_REPAIR_COMPACT_H
#define TALLY_DAEMON_REPAIR_COMPACT_H

#include "daemon/apply/apply.h"
#include "daemon/cluster/cluster.h"

struct compact;

struct compact_opts {
	struct store *store;
	struct apply *apply;
	struct node *node;
	struct reserve *reserve;
	struct transport *transport; /* NULL on a node without peers */
	struct cluster *cluster;     /* likewise */
	const char *name;            /* of this node */
	const char *data_dir;
};

struct compact_member {
	uint64_t id;
	char name[MSG_NAME_MAX + 1];
	int err;
	uint64_t bytes_before, bytes_after;         /* size of the store file */
	uint64_t log_bytes_before, log_bytes_after; /* disk usage of raft/ */
};

/* Progress of the last compaction that was requested on this node. */
struct compact_status {
	bool is_running;
	size_t done, total; /* members */
	struct compact_member members[MSG_MEMBERS_MAX];
};

struct compact *compact_start(const struct compact_opts *opts);
/* Join the thread, cancelling a local copy in progress. Call before
 * cluster_stop and apply_stop, and compact_free after transport_stop. */
void compact_stop(struct compact *c);
void compact_free(struct compact *c);

/* Begin to compact all members. Fails with TALLY_EBUSY if this node is already
 * taking part in a compaction. */
int compact_request(struct compact *c) TALLY_MUST_CHECK;
void compact_status(struct compact *c, struct compact_status *out);
/* Handle MSG_COMPACT, which compacts this node only. Peer thread. */
void compact_on_request(struct compact *c, struct transport_req *r);

#endif
