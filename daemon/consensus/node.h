/* SPDX-License-Identifier: Apache-2.0
 *
 * The Raft thread: runs libraft on its own event loop, batches proposals into
 * log entries and passes committed entries to the apply thread. Followers
 * forward proposals to the leader.
 */
#ifndef TALLY_DAEMON_CONSENSUS_NODE_H
#define TALLY_DAEMON_CONSENSUS_NODE_H

#include <stdint.h>

#include "daemon/apply/apply.h"
#include "base/err.h"
#include "wire/replication/msg.h"

enum {
	NODE_QUEUE_OPS_MAX = 65536, /* waiting proposals; more: TALLY_EBUSY */
	NODE_QUEUE_BYTES_MAX = 64 << 20,
	NODE_BACKLOG_BYTES_MAX =
	    8 << 20, /* apply backlog that pauses submission */
	/* Wait for a leader before failing with TALLY_ENOQUORUM. Two attempts
	 * fit in a client's default deadline of ten seconds. */
	NODE_WAIT_MS = 4500,
	NODE_PINNED_LOG_FACTOR = 4, /* log limit multiplier while pinned */
	NODE_PIN_MORE_MS = 5000, /* pin extension for a follower catching up */
	NODE_ANNOUNCE_MS = 1,    /* delay before announcing a commit */
	NODE_HOLD_MS = 500,      /* longest write delay during a promotion */
	NODE_STUCK_MS = 2000,    /* stop delaying for a stalled promotee */
	/* Minimum entries retained before a snapshot, unless the disk is
	 * nearly full. raft_uv interprets 0 as a
	 * snapshot received from the leader. */
	NODE_TRAILING_MIN = 64,
};

struct transport;
struct node;
struct reserve;

struct node_opts {
	const char *raft_dir;
	const char *data_dir;
	uint64_t id;
	unsigned election_timeout_ms;
	unsigned heartbeat_ms;
	unsigned snapshot_entries;
	uint64_t snapshot_log_bytes;
	uint64_t pinned_log_bytes;
	uint64_t min_free_bytes;
	uint64_t map_bytes; /* of the store; 0 = unlimited */
	uint64_t max_store_bytes;
	uint64_t max_cache_bytes;
	const uint8_t *cluster_id;
	uint64_t applied_index; /* of the store, at start */
	struct apply *apply;
	struct reserve *reserve;
	/* Raft thread: the proposal failed or its outcome is unknown; see
	 * p->err. */
	void (*on_failed)(struct proposal *p, void *arg);
	/* Raft thread: readiness or leadership has changed. */
	void (*on_state)(void *arg);
	void *arg;
	/* NULL for a node without peers. */
	struct transport *transport;
	const char *address; /* advertised, for the first configuration */
	const char *name;    /* likewise; may be NULL */
	/* Stay out of elections until the log reaches this index, the point of
	 * admission. Earlier configurations may list a former member with the
	 * same id. */
	uint64_t join_index;
	bool is_joining; /* do not bootstrap a configuration */
	/* Raft thread: the store is empty or older than the leader's log and
	 * needs a snapshot at index or later. Repeats until
	 * node_set_applied. */
	void (*on_need_snapshot)(uint64_t leader_id, uint64_t index, void *arg);
	/* Raft thread: forward proposals to the leader, leaving the list empty.
	 * Direct proposals are never forwarded; they fail with
	 * TALLY_ENOQUORUM. */
	void (*on_forward)(
	    uint64_t leader_id, struct list *proposals, void *arg);
	void *peer_arg; /* passed to the two callbacks above */
};

/* Open the Raft log, bootstrapping it if necessary, and start the thread. opts
 * is copied, but its pointers must outlive the node. */
int node_start(
    const struct node_opts *opts, struct node **out, struct tally_errmsg *msg);
/* Return TALLY_EMEMBER if data_dir belongs to a node whose join
 * is unfinished. */
int node_check_not_joining(const char *data_dir, struct tally_errmsg *msg);
/* Stop and join the thread, and fail the proposals that are not committed. The
 * log is durable and needs no shutdown. */
void node_stop(struct node *n);

/* Queue an operation and take ownership of p. Any thread. Fails with
 * TALLY_EBUSY if the queue is full, or TALLY_EFULL if p grows a full disk or
 * store; p->limit then names the limit, as after a later refusal. A nonzero
 * p->since_ms marks a retry, which keeps its original deadline and waits for
 * node_retry_now, a tick or a change of the leader. */
int node_propose(struct node *n, struct proposal *p) TALLY_MUST_CHECK;
/* Dispatch the queued retries. Any thread. */
void node_retry_now(struct node *n);

/* The disk of a member, as it has reported it. */
struct node_disk {
	uint64_t allowance; /* bytes; see struct disk_space */
	uint64_t index;     /* of the last entry that it accounts for */
};
/* Report the disks of the other voters that are reachable; count is at most
 * MSG_MEMBERS_MAX. As leader, the node admits only what a majority can take
 * (budget.h). disks is copied. Any thread. */
void node_set_disks(
    struct node *n, const struct node_disk *disks, size_t count);

/* Current Raft state. node_view may be called on any thread. */
struct node_view {
	uint64_t id;
	uint64_t leader_id; /* 0 = none known */
	uint64_t term;
	uint64_t commit_index;
	uint64_t announced_index; /* highest commit index sent to any node */
	uint64_t last_index;
	uint64_t log_bytes; /* since the last snapshot */
	uint64_t disk_free;
	struct node_disk disk;
	bool is_leader;
	bool ready; /* leader whose first entry is applied and visible */
	bool disk_full;
	bool is_quorum_full; /* leader: too many other voters lack space */
	bool store_full;
	bool is_voter;
	unsigned voters;
	unsigned members;
};
struct node_view node_view(struct node *n);
bool node_ready(struct node *n);
/* Return true if the cluster has a voter besides this node. Any thread. */
bool node_has_other_voters(struct node *n);
/* Return opts.name, or "" if there is none. */
const char *node_name(const struct node *n);

/* Change opts.max_cache_bytes. Any thread. */
void node_set_max_cache_bytes(struct node *n, uint64_t bytes);
/* Take a snapshot now, and discard the log entries up to retain_after, except
 * for the last NODE_TRAILING_MIN. Any thread. cb runs once on the Raft thread
 * with the remaining range and 0, or with TALLY_EBUSY if another truncation is
 * pending or no snapshot was possible for ten seconds. NODE_RETAIN_NONE also
 * overrides node_pin. */
#define NODE_RETAIN_NONE UINT64_MAX
typedef void (*node_truncate_fn)(
    int err, uint64_t first_index, uint64_t last_index, void *arg);
void node_truncate(
    struct node *n, uint64_t retain_after, node_truncate_fn cb, void *arg);
/* Like node_truncate with NODE_RETAIN_NONE, but retain only the newest entry
 * and, on the leader, those that a reachable member lacks. */
void node_compact_log(struct node *n, node_truncate_fn cb, void *arg);

/* --- with peers */

/* Transport callback: take ownership of an inbound Raft stream. Peer thread. */
void node_on_raft_stream(uint64_t peer_id, int fd, void *node);
/* Transport callback: if the peer is the leader, elect another one without
 * waiting for the election timeout. Peer thread. */
void node_on_peer_gone(uint64_t peer_id, void *node);

/* The remaining functions may be called on any thread. */

/* Return the current term. It is published before the node acts in it, so a
 * caller that reads T knows that no vote was cast in a later term. */
uint64_t node_term(struct node *n);
/* Return true and set *out_term if this node is the leader and has applied its
 * barrier for that term. */
bool node_leads(struct node *n, uint64_t *out_term);
/* Return the newest command entry that this node knows to be committed. */
struct log_position node_position(struct node *n);
/* Report that an installed snapshot has advanced the store to index. */
void node_set_applied(struct node *n, uint64_t index);
/* Suspend log compaction for ms, because a node fetching a snapshot will need
 * the entries after it. The pin breaks when the log exceeds
 * NODE_PINNED_LOG_FACTOR times its limit. Each break doubles the allowance, up
 * to pinned_log_bytes, so that a transfer can finish under sustained writes. */
void node_pin(struct node *n, unsigned ms);
/* Notify follower id as soon as it has index and that is committed, because one
 * of its clients is waiting. Any thread. */
void node_announce_now(struct node *n, uint64_t id, uint64_t index);

struct node_member {
	uint64_t id;
	uint64_t replaces; /* as in msg_member */
	enum msg_role role;
	char address[MSG_ADDRESS_MAX + 1];
	char name[MSG_NAME_MAX + 1];
	uint64_t match_index; /* on the leader; else 0 */
	int64_t lag_ms; /* on the leader: age of its first missing entry */
	int64_t last_recv_ms; /* monotonic time of raft's last message; 0 */
};
/* Copy up to max members of the latest configuration to out and return the
 * count. Each address is the one recorded when the member was added; it may be
 * outdated or empty. */
size_t node_members(struct node *n, struct node_member *out, size_t max);

/* Return the member whose removal is appended but not committed, or 0.
 * node_members omits it; call that function first. */
uint64_t node_leaving(struct node *n);

/* A membership change or leadership transfer. Leader only, one at a time. cb
 * runs once on the Raft thread, with a message and 0 or:
 *   TALLY_ENOQUORUM  not the leader; nothing changed
 *   TALLY_EBUSY      another change is in progress; retry
 *   TALLY_EMEMBER    refused
 *   TALLY_ENOTFOUND  no such member
 *   TALLY_EUNKNOWN   leadership was lost during the change */
struct node_change {
	struct msg_member m;
	void (*cb)(int err, const char *text, void *arg);
	void *arg;
};
void node_change(struct node *n, const struct node_change *c);
/* Transfer leadership before shutdown. cb runs once on the Raft thread, within
 * two election timeouts, whether or not the transfer succeeded. */
void node_leave(struct node *n, void (*cb)(void *arg), void *arg);

#endif
