/* SPDX-License-Identifier: Apache-2.0
 *
 * Snapshot transfer between nodes, outside libraft.
 *
 * A member that cannot catch up from the leader's log downloads a compacted
 * copy of the leader's store and installs it. Until then its readers and its
 * Raft instance continue with the old state.
 *
 * MSG_SNAPSHOT_OPEN creates DIR/copies/<n>.mdb and pins the log (node_pin).
 * MSG_SNAPSHOT_READ reads a range, so interrupted transfers can resume. A
 * snapshot is removed when its last user closes it or opens another, or after
 * SNAPSHOT_KEEP_MS without a read.
 *
 * The transfer begins while the copy is being written, and the receiver
 * verifies it. On request, the source finishes and verifies it first: for a
 * repair, and after a snapshot was corrupt or did not fit.
 *
 * The peer thread owns all state. Two workers do the file I/O, one for short
 * and one for long jobs.
 */
#ifndef TALLY_DAEMON_SNAPSHOT_SNAPSHOT_H
#define TALLY_DAEMON_SNAPSHOT_SNAPSHOT_H

#include "daemon/apply/apply.h"
#include "base/err.h"
#include "daemon/transport/transport.h"
#include "daemon/consensus/node.h"
#include "store/store.h"

enum {
	SNAPSHOT_READ_MAX = 1 << 20, /* bytes of one range */
	SNAPSHOT_READS = 4,          /* ranges in flight */
	SNAPSHOT_PIN_MS = 30000,
	SNAPSHOT_KEEP_MS = 60000,
	SNAPSHOT_SERVED_MAX = 4, /* concurrent snapshots */
	/* Limit on queued range reads of all peers. */
	SNAPSHOT_READS_MAX = SNAPSHOT_SERVED_MAX * SNAPSHOT_READS,
	SNAPSHOT_TICK_MS = 100,
	SNAPSHOT_OPEN_MS = 120000, /* timeout for creating a snapshot */
	SNAPSHOT_RANGE_MS = 15000, /* timeout for one range */
	SNAPSHOT_RETRY_MS = 1000,  /* after a failed fetch */
	SNAPSHOT_FULL_MS = 5000,   /* retry delay on a full disk */
	SNAPSHOT_MOVE_MS = 3000,   /* stall timeout after a leader change */
	SNAPSHOT_STALL_MS = 30000, /* stall timeout otherwise */
};

struct snapshot;

struct snapshot_opts {
	struct transport *transport;
	struct node *node; /* NULL if snapshots are only fetched */
	struct apply *apply;
	struct store *store;
	const char *data_dir;
	uint64_t min_free_bytes; /* disk space to leave free */
	unsigned keep_ms;        /* 0 = SNAPSHOT_KEEP_MS */
	unsigned full_ms;        /* 0 = SNAPSHOT_FULL_MS */
	bool is_repair; /* the source may be corrupt too, so it must verify */
	/* Called on a worker if a verified snapshot is on offer but does not
	 * fit; may delete files that it makes obsolete. May be NULL. */
	void (*on_full)(const void *arg);
	const void *arg;
};

int snapshot_start(const struct snapshot_opts *opts, struct snapshot **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void snapshot_free(struct snapshot *c); /* after transport_stop */
/* Handle a MSG_SNAPSHOT_* request. Peer thread only. */
void snapshot_on_request(struct snapshot *c, struct transport_req *r);
/* Refuse to serve snapshots while this node is diverged. Any thread. */
void snapshot_refuse(struct snapshot *c, bool is_diverged);
/* Fetch a snapshot of at least index from the leader, unless a transfer is
 * running, and call node_set_applied once it is installed. Call again to retry
 * after a failure. Any thread. */
void snapshot_fetch(struct snapshot *c, uint64_t leader_id, uint64_t index);
/* Return whether a transfer is running, and its progress. Any thread. */
bool snapshot_is_fetching(struct snapshot *c, unsigned *out_percent);

#endif
