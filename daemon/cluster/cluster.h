/* SPDX-License-Identifier: Apache-2.0
 *
 * Cluster services outside Raft: forwarding to the leader, ReadIndex,
 * membership requests, joining and the periodic status exchange. The peer
 * thread (transport.h) owns the state; functions that other threads may call
 * say so. cluster_priv.h describes the design.
 */
#ifndef TALLY_DAEMON_CLUSTER_CLUSTER_H
#define TALLY_DAEMON_CLUSTER_CLUSTER_H

#include <stdint.h>

#include "daemon/apply/apply.h"
#include "base/buf.h"
#include "base/err.h"
#include "daemon/cluster/coverage.h"
#include "daemon/transport/transport.h"
#include "daemon/consensus/node.h"
#include "daemon/util/restart.h"
#include "wire/replication/msg.h"

enum {
	CLUSTER_TICK_MS = 50,
	CLUSTER_STATUS_MS = 250,     /* between exchanges */
	PEER_LOST_MS = 2000,         /* silence that marks a peer unreachable */
	PEER_CALL_MS = 1000,         /* timeout of small requests */
	CLUSTER_FORWARD_MS = 10000,  /* timeout of forwarded operations */
	CLUSTER_OLD_LEADER_MS = 200, /* extra wait for a deposed leader */
	CLUSTER_MEMBER_MS = 60000,   /* timeout of a membership change */
	PEER_CONTACT_MS = 2000,      /* between polls of the join addresses */
	CLUSTER_JOIN_MS = 500,       /* between join attempts */
	CLUSTER_JOIN_CALL_MS = 5000,
	CLUSTER_JOIN_STUCK_MS = 30000, /* without progress, before the alarm */
	CLUSTER_JOIN_NEAR = 1000, /* largest lag in entries for promotion */
	PEER_LAG_MS = 1000,       /* lag that marks a member as lagging */
	PEER_TABLE_MAX = 2 * MSG_MEMBERS_MAX,
	PEER_FORGET_MS = 60000,    /* silence before a non-member is dropped */
	CLUSTER_TERMS_MAX = 16,    /* outstanding MSG_TERM per peer */
	PEER_FILE_INDEX_MS = 5000, /* between index updates in DIR/peers */
};

struct snapshot;
struct cluster;

/* A request to find out which members have which of the referenced chunks. The
 * callbacks run on any thread. */
struct chunk_inventory {
	uint64_t ids[MSG_MEMBERS_MAX]; /* in the order of a coverage_set */
	size_t n;
	coverage_set voters;
	/* Until on_result returns true, the same chunks are scanned again for
	 * this long. */
	unsigned retry_ms;
	bool (*on_result)(
	    struct chunk_inventory *s, const struct coverage_inventory *result);
	/* Called last. err is nonzero if the chunks could not be listed. */
	void (*on_done)(struct chunk_inventory *s, int err);
};

struct cluster_opts {
	struct transport *transport;
	struct node *node;
	struct apply *apply;
	struct snapshot *snapshot; /* may be NULL */
	uint64_t id;
	const uint8_t *cluster_id;
	const char *advertise; /* HOST:PORT, or ":PORT" if not known */
	const char *data_dir;  /* DIR/peers: last known addresses and indexes */
	/* NULL-terminated addresses to poll when a member is unreachable, or
	 * NULL. Borrowed. */
	const char *const *contacts;
	/* Request promotion once this node has caught up. */
	bool is_joining;
	bool is_standby;  /* join as a standby and stay one */
	const char *name; /* may be NULL */
	unsigned bootstrap_expect;
	unsigned max_lag_ms; /* 0 = PEER_LAG_MS */
	/* The newest ancestor of this cluster, or zeros. */
	uint8_t predecessor[MSG_CLUSTER_LEN];
	/* Peer thread: another node has taken over from this one, which must
	 * exit. May be NULL. */
	void (*on_taken_over)(void);
	/* Peer thread: another process is running with this node's id, so this
	 * one must exit. May be NULL. */
	void (*on_clone)(const char *reason);
	/* Peer thread: this node must leave Raft, to be repaired or held. Need
	 * not return. May be NULL. */
	void (*restart)(enum restart_cause cause, const char *reason);
	/* This node has requested a new id, and resumed when its files
	 * returned. If it has been removed, the request had already taken
	 * effect. */
	bool is_replacing;
	/* Peer thread, called periodically: return true if the store has been
	 * verified since is_wanted last became true. NULL skips that step. */
	bool (*rehash)(bool is_wanted, void *arg);
	void *rehash_arg;
	/* Peer thread: start an inventory, or return false if that is not
	 * possible now. NULL if there are no blobs. */
	bool (*inventory)(struct chunk_inventory *s);
	/* Peer thread: state that affects readiness or reads has changed. */
	void (*on_state)(void *arg);
	void *arg;
	/* Completion of forwarded proposals, as in node_opts and apply_opts.
	 * Called on the peer or Raft thread. */
	void (*on_failed)(struct proposal *p, void *arg);
	void (*on_results)(struct proposal_batch *b, void *arg);
	void *proposal_arg;
};

/* --- lifecycle */

/* Start the services. Call after node_start; until then, reply to peer requests
 * with TALLY_EAGAIN. */
int cluster_start(const struct cluster_opts *opts, struct cluster **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail pending work and refuse further requests. Blocks; call before
 * transport_stop and node_stop, not on the peer thread. Only cluster_forward
 * and cluster_free may be called afterwards. */
void cluster_stop(struct cluster *cl);
void cluster_free(struct cluster *cl); /* after transport_stop and node_stop */
/* Handle a request other than a snapshot or blob transfer. Peer thread. */
void cluster_on_request(struct transport_req *r, void *peer);
/* Note an unauthenticated connection from a member of a cluster with another
 * secret. This never affects service. Peer thread. */
void cluster_on_foreign_member(struct cluster *cl, const char *from);

/* Send proposals to the leader, emptying the list. Raft thread. Each one ends
 * in opts.on_results or opts.on_failed, or returns to node_propose if the
 * leader did not execute it. */
void cluster_forward(
    struct cluster *cl, uint64_t leader_id, struct list *proposals);

/* Obtain a read index (Ongaro 2014, section 6.4). Any thread; cb runs once on
 * the peer thread. A read that arrived before this call is linearizable once
 * index is visible locally. Fails with TALLY_EAGAIN within 2 * PEER_CALL_MS if
 * no majority confirms a leader. */
void cluster_read_index(struct cluster *cl,
    void (*cb)(int err, uint64_t index, void *arg), void *arg);
/* The same without the peer thread. Only on the thread of the transport's
 * branch, where cb runs, possibly within this call. */
void cluster_read_index_direct(struct cluster *cl,
    void (*cb)(int err, uint64_t index, void *arg), void *arg);
/* Fail present and future direct reads, and call transport_branch_stop. */
void cluster_stop_direct(struct cluster *cl, void (*cb)(void *arg), void *arg);

/* Request a membership or leadership change from the leader. Any thread; cb
 * runs once on the peer thread, with the results listed at node_change. Unless
 * m->force is set, a change that coverage.h forbids fails
 * with TALLY_EMEMBER. */
void cluster_change_member(struct cluster *cl, const struct msg_member *m,
    void (*cb)(int err, const char *text, void *arg), void *arg);

/* Set the report that this node sends with its status. It is current until the
 * monotonic time until_ms. Any thread. */
void cluster_set_chunks(
    struct cluster *cl, const struct coverage_report *r, int64_t until_ms);

/* Have this node hand over its leadership, and not be chosen by a leader that
 * does so. Any thread. */
void cluster_set_draining(struct cluster *cl, bool is_draining);
/* Report blob_free_bytes to the other members. Any thread. */
void cluster_set_blob_free(struct cluster *cl, uint64_t bytes);

/* This node's own state. cluster_self may be called on any thread. */
struct cluster_self {
	bool is_joining;    /* has not reached its final role */
	bool is_forming;    /* waiting for a majority of bootstrap_expect */
	bool is_superseded; /* bootstrapped in place of an older cluster's
			       member */
	bool is_stale;      /* lags beyond max_lag_ms,
			     * or is cut off from the leader */
	bool is_cut_off;    /* stale, and no serving leader is in contact */
	bool is_lagging;    /* stale, although a serving leader is in contact */
	bool
	    is_leader_full; /* another node leads, and lacks disks with space */
	bool has_held_member; /* which has writes that this node lacks */
	bool awaits_standby;  /* which may have taken over; see identity.c */
	bool is_spare;        /* the leader sends this member no entries */
	bool is_removed;      /* the leader does not list this node */
	bool is_diverged;     /* state hash differs from the majority's */
	bool hash_mismatch;   /* some member's hash differs from ours */
	int64_t staleness_ms; /* upper bound on the state's age; -1 = unknown */
	uint32_t format;      /* log format in use; never decreases */
};
/* If cl is NULL, as on a node without peers, all fields are 0. */
struct cluster_self cluster_self(struct cluster *cl);

enum peer_state {
	PEER_HEALTHY,
	PEER_LAGGING,  /* reachable, but not caught up */
	PEER_FETCHING, /* fetching a snapshot */
	PEER_UNREACHABLE,
	PEER_TOO_OLD, /* cannot read the cluster's log format */
	PEER_DIVERGED,
	PEER_STALLED, /* its disk hangs */
};
const char *peer_state_name(enum peer_state s);

struct peer_info {
	uint64_t id;
	uint64_t replaces;           /* as in msg_member */
	char name[MSG_NAME_MAX + 1]; /* "" = unknown */
	char address[MSG_ADDRESS_MAX + 1];
	enum msg_role role;
	enum peer_state state;
	bool is_self, is_leader;
	uint64_t started; /* changes when it restarts; 0 = unknown or self */
	uint64_t match_index;
	uint64_t revision; /* visible there when it last reported; 0 for self */
	uint64_t lag_entries;
	int64_t lag_ms;
	/* Neither the leader nor this node has had contact with it, so
	 * lag_entries is the whole log. */
	bool is_lag_unknown;
	int64_t last_contact_ms; /* 0 for self, -1 = never */
	int64_t rtt_us;          /* -1 = unknown */
	bool has_clock;          /* clock_ms is known */
	int64_t clock_ms;        /* its clock minus this node's */
	uint64_t errors;         /* failed status requests to it */
	uint8_t copy_percent;
	char version[32];
	uint32_t format_max; /* newest supported log format; 0 = unknown */
	uint64_t backup_ns, backup_bytes; /* as in msg_status; 0 for self */
	uint64_t disk_allowance, blob_free_bytes; /* likewise */
	struct coverage_report chunks; /* unknown if it is unreachable */
	bool is_candidate; /* another node that is waiting to become a voter */
};
/* Copy the configured members to out and return the count, which is 0 if cl is
 * NULL. Any thread. */
size_t cluster_members(
    struct cluster *cl, struct peer_info out[MSG_MEMBERS_MAX]);
/* Return the member of list that has this id, or NULL. */
const struct peer_info *peer_info_find(
    const struct peer_info *list, size_t n, uint64_t id);
/* Return a monotonic time in ms such that all writes acknowledged before it are
 * visible locally, or 0 if unknown. A read index refreshes it every
 * CLUSTER_STATUS_MS. Any thread. */
int64_t cluster_fresh_since(struct cluster *cl);
/* Likewise for writes that are in effect (apply_effective), but perhaps not in
 * snapshots yet. This measures the node's lag, however rarely it commits. */
int64_t cluster_current_since(struct cluster *cl);
/* Copy the alarms that another member last reported to out, and return their
 * number, which is 0 if it is unreachable. Any thread. */
size_t cluster_alarms(
    struct cluster *cl, uint64_t id, struct msg_alarm out[MSG_ALARMS_MAX]);

#endif
