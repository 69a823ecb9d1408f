/* SPDX-License-Identifier: Apache-2.0
 *
 * Copies of the whole state between nodes, outside raft. A
 * member whose log no longer reaches back to what it has fetches a compact copy
 * of the leader's LMDB environment, then swaps it in: until the swap its
 * readers go on with the old state, and raft goes on with its old log.
 *
 * Server: MSG_COPY_OPEN makes DIR/copies/<n>.mdb once for all who ask, pins the
 * log (node_pin) while one is being fetched and SNAPSHOT_PIN_MS after, and
 * MSG_COPY_READ reads ranges of it, so that a cut connection goes on where it
 * was, a restarted client too. A peer uses one copy at a time: it lets go of
 * the last one with MSG_COPY_CLOSE, or when it opens another. A copy that
 * nobody uses is removed, and one that was not read for SNAPSHOT_KEEP_MS; by
 * then a client that does not go on removes its part of it.
 *
 * State belongs to P; files are written, read and hashed by two threads of its
 * own, one for what is short and one for what is long, so that neither P nor
 * raft's writes in libuv's pool wait for gigabytes.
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
	SNAPSHOT_READS = 4,          /* ranges under way */
	SNAPSHOT_PIN_MS = 30000,
	SNAPSHOT_KEEP_MS = 60000,
	SNAPSHOT_SERVED_MAX = 4, /* copies at a time; more: TALLY_EBUSY */
	/* Ranges that wait for the disk, of all peers; more: TALLY_EBUSY. */
	SNAPSHOT_READS_MAX = SNAPSHOT_SERVED_MAX * SNAPSHOT_READS,
	SNAPSHOT_TICK_MS = 100,
	SNAPSHOT_OPEN_MS = 120000, /* for a copy to be made */
	SNAPSHOT_RANGE_MS = 15000, /* for a range to come */
	SNAPSHOT_RETRY_MS = 1000,  /* after a failed fetch */
	SNAPSHOT_FULL_MS = 5000,   /* after one for which there was no space */
	SNAPSHOT_MOVE_MS = 3000,   /* without progress, if another leads now */
	SNAPSHOT_STALL_MS = 30000, /* without progress: failed */
};

struct snapshot;

struct snapshot_opts {
	struct transport *link;
	struct node *node;
	struct apply *apply;
	struct store *store;
	const char *data_dir;
	uint64_t min_free_bytes; /* left on disk, here and there */
	unsigned keep_ms;        /* 0 = SNAPSHOT_KEEP_MS */
	unsigned full_ms;        /* 0 = SNAPSHOT_FULL_MS */
};

int snapshot_start(const struct snapshot_opts *opts, struct snapshot **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void snapshot_free(struct snapshot *c); /* after transport_stop */
/* P: MSG_COPY_*. */
void snapshot_on_request(struct snapshot *c, struct transport_req *r);
/* Any thread: the state of this node is wrong (or not any more): nobody gets
 * it. */
void snapshot_refuse(struct snapshot *c, bool is_wrong);
/* Any thread: raft wants to install a snapshot of at least index, from leader.
 * Starts one fetch if none is under way; when it has been swapped in,
 * node_set_applied is called. Failed ones are tried again when this is called
 * again. */
void snapshot_fetch(struct snapshot *c, uint64_t leader_id, uint64_t index);
/* Any thread: is one under way, and how far (0 to 100). */
bool snapshot_is_fetching(struct snapshot *c, unsigned *out_percent);

#endif
