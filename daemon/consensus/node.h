/* SPDX-License-Identifier: Apache-2.0
 *
 * The raft node: the R thread with its libuv loop and libraft, which takes
 * proposals from H, packs what is queued into log entries, and hands committed
 * entries to F. Who leads serves; who does not passes proposals on. Only user
 * of <raft.h>, with node_*.c and adapter*.c.
 */
#ifndef TALLY_DAEMON_CONSENSUS_NODE_H
#define TALLY_DAEMON_CONSENSUS_NODE_H

#include <stdbool.h>
#include <stdint.h>

#include "daemon/apply/apply.h"
#include "base/err.h"
#include "wire/msg.h"

enum {
	NODE_QUEUE_OPS_MAX = 65536, /* waiting proposals; more: TALLY_EBUSY */
	NODE_QUEUE_BYTES_MAX = 64 << 20,
	NODE_INFLIGHT_MAX = 2,            /* log entries on their way */
	NODE_BACKLOG_BYTES_MAX = 8 << 20, /* waiting for F: stop submitting */
	/* For a leader, before TALLY_ENOQUORUM: a client that waits for ten
	 * seconds hears it twice. */
	NODE_WAIT_MS = 4500,
	NODE_PINNED_LOG_FACTOR = 4, /* of log bytes while a copy is fetched */
	NODE_PIN_MORE_MS = 5000,    /* for a follower that comes nearer */
	NODE_TELL_MS = 1,     /* followers know that late what is committed */
	NODE_HOLD_MS = 500,   /* of an entry, for a voter to be */
	NODE_STUCK_MS = 2000, /* when that one gets nothing */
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
	uint64_t max_store_bytes;
	uint64_t max_cache_bytes;
	const uint8_t *cluster_id;
	uint64_t applied_index; /* of the store, at start */
	struct apply *apply;
	struct reserve *reserve;
	/* Called on R: this proposal will not be executed, or nobody knows
	 * (p->err says which). */
	void (*on_failed)(struct proposal *p, void *arg);
	/* Called on R when readiness or leadership has changed. */
	void (*on_state)(void *arg);
	void *arg;
	/* Peers; NULL: none, this node is alone. */
	struct transport *link;
	const char *address; /* advertised, for the first configuration */
	bool is_joining;     /* no first configuration: others take it in */
	/* R: the leader's log does not reach back to what the store has, or
	 * this node has no state yet: a copy of at least index is needed.
	 * Called again and again until node_set_applied. */
	void (*on_behind)(uint64_t leader_id, uint64_t index, void *arg);
	/* R: another node leads; takes all the proposals, the list is empty
	 * when it returns. Never those that are direct: they came from another
	 * node and end with TALLY_ENOQUORUM at once. */
	void (*on_forward)(
	    uint64_t leader_id, struct list *proposals, void *arg);
	void *peer_arg; /* of these two */
};

/* Opens the raft log and starts the thread; returns when raft runs. */
int node_start(
    const struct node_opts *opts, struct node **out, struct tally_errmsg *msg);
/* Stop proposing and end the thread. Raft's own state needs no shutdown. */
void node_stop(struct node *n);

/* Any thread: queue an operation. TALLY_EBUSY when too much waits, TALLY_EFULL
 * when it grows and the disk or store is full; then p is still the caller's.
 * since_ms stays if it is set: it has waited before. */
int node_propose(struct node *n, struct proposal *p) TALLY_MUST_CHECK;

/* Any thread: a moment's view. */
struct node_view {
	uint64_t id;
	uint64_t leader_id; /* 0 = none known */
	uint64_t term;
	uint64_t commit_index;
	uint64_t last_index;
	uint64_t log_bytes; /* since the last snapshot */
	uint64_t disk_free;
	bool is_leader;
	bool ready; /* leader whose first entry is applied and visible */
	bool disk_full;
	bool store_full;
	bool is_voter;
	unsigned voters;
	unsigned members;
};
void node_view(struct node *n, struct node_view *out);
bool node_ready(struct node *n);

/* --- with peers */

/* P: a peer opened a stream for raft (link's on_raft); fd is taken. */
void node_on_raft_stream(uint64_t peer_id, int fd, void *node);

/* The rest on any thread. */

/* The term as last adopted; it changes here before the node acts in the new
 * one. So who reads T here knows that no vote was given in a later term. */
uint64_t node_term(struct node *n);
/* Is this the leader, and its barrier of *out_term executed? */
bool node_leads(struct node *n, uint64_t *out_term);
/* The store was replaced by one that has executed everything up to index. */
void node_set_applied(struct node *n, uint64_t index);
/* No snapshot for so long: a copy is being fetched, and the log behind it will
 * be needed. Unless the log grows past NODE_PINNED_LOG_FACTOR times its limit:
 * then that copy is of no use; the next limit is twice as much, and so on up to
 * pinned_log_bytes, so that one comes in time however much is written. */
void node_pin(struct node *n, unsigned ms);
/* Tell the followers now what is committed, not with the next heartbeat. */
void node_hurry(struct node *n);

struct node_member {
	uint64_t id;
	enum msg_role role;
	char address[MSG_ADDRESS_MAX + 1];
	uint64_t match_index; /* on the leader; else 0 */
	int64_t lag_ms; /* on the leader: age of its first missing entry */
	int64_t last_recv_ms; /* monotonic time of raft's last message; 0 */
};
/* Of the newest configuration; returns how many of at most max. The address is
 * the one with which it was added, a hint only; "" = none. */
size_t node_members(struct node *n, struct node_member *out, size_t max);

/* The member whose removal is not committed, and may never be: it is not among
 * node_members any more. 0 = none. Ask for it after them. */
uint64_t node_leaving(struct node *n);

/* Membership and leadership, on the leader only, one change at a time. cb runs
 * once, on R, and text says what was done, or why not: TALLY_ENOQUORUM = this
 * is not the leader (any more), nothing was done; TALLY_EBUSY = another change
 * is under way, ask again; TALLY_EMEMBER = refused; TALLY_ENOTFOUND = no such
 * member; TALLY_EUNKNOWN = leadership was lost meanwhile. */
struct node_change {
	struct msg_member m;
	void (*cb)(int err, const char *text, void *arg);
	void *arg;
};
void node_change(struct node *n, const struct node_change *c);
/* Hand leadership over before a stop; cb once on R, when it is done or
 * hopeless.
 */
void node_leave(struct node *n, void (*cb)(void *arg), void *arg);

#endif
