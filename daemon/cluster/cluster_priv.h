/* SPDX-License-Identifier: Apache-2.0
 *
 * The design of daemon/cluster, and the state that its files share.
 *
 * Raft orders the writes. This directory does what a node needs besides, by
 * requests over the transport:
 *
 *     status.c      polls every known node four times a second. The facts that
 *                   it gathers drive the next seven.
 *     contact.c     finds members that have moved
 *     identity.c    refuses clones, and notices a mistaken bootstrap
 *     clock.c       agrees on the time
 *     health.c      measures lag, and finds partial partitions
 *     divergence.c  compares logs and state hashes
 *     step_down.c   moves leadership away from an unfit node
 *     join.c        takes a new node from spare to voter
 *     admission.c   is the leader's side of a join
 *     member.c      routes and checks membership changes
 *     forward.c     sends a follower's writes to the leader
 *     read_index.c  confirms leadership for linearizable reads
 *
 * state.h names the states that result. Files that end in _policy, clock_vote.c
 * and coverage.c are pure decisions, which the tests enumerate. discovery.c and
 * rotation.c have their own state.
 *
 * Invariants:
 *
 * 1. Raft's safety does not depend on a status, which may be late or lost. A
 *    status can take this node out of service or prompt a request to the
 *    leader, but only the log changes the membership or the data.
 * 2. Periodic work derives its next step from the present facts, and every
 *    request may be repeated. No step therefore needs recovery after a crash.
 * 3. Only the peer thread writes this state, so it reads without the lock.
 *    Other threads read under the lock. The exceptions are noted below.
 * 4. The peer thread never waits for the disk (see peer_file.h), so a node
 *    whose disk hangs can still report that.
 * 5. Once is_stopped is set, no state changes, and node, apply and snapshot are
 *    not used. Calls may still complete, so their callbacks check it.
 * 6. Alarms report the states, and no decision reads one.
 *
 * An entry is another known node, not necessarily a member. A round is one
 * leadership confirmation, shared by all readers that arrived before it.
 */
#ifndef TALLY_DAEMON_CLUSTER_CLUSTER_PRIV_H
#define TALLY_DAEMON_CLUSTER_CLUSTER_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/list.h"
#include "daemon/cluster/clock_vote.h"
#include "daemon/cluster/divergence_policy.h"
#include "base/completion.h"
#include "daemon/cluster/cluster.h"
#include "daemon/cluster/state.h"

enum {
	CLUSTER_HASHES = 64, /* local state hashes retained for comparison */
	PEER_FRESH = 16,     /* confirmed read indexes not yet visible here */
};

struct peer_entry {
	struct list node;
	uint64_t id;
	bool is_member;
	enum msg_role role;
	char address[MSG_ADDRESS_MAX + 1]; /* "" = unknown */
	uint64_t stamp;   /* its start stamp; 0 = address not confirmed */
	bool is_polling;  /* a MSG_STATUS is outstanding */
	bool has_status;  /* status is valid */
	int64_t since_ms; /* when the entry was created */
	int64_t seen_ms;  /* 0 = never */
	int64_t rtt_us;   /* -1 = unknown */
	bool has_clock;   /* clock_ms is valid */
	int64_t clock_ms; /* its clock minus ours */
	struct clock_reading clock;
	int64_t clock_read_ms; /* when clock was sampled */
	int64_t confirmed_ms;  /* when the last successful poll was sent */
	bool is_disconnected;  /* the last poll could not be sent */
	int64_t
	    cut_off_ms; /* since when it is alive but not reachable from here */
	_Atomic uint64_t errors; /* failed polls */
	bool is_ours_refuted;    /* its last response reported a conflict */
	enum cluster_hash hash;
	uint64_t hash_index; /* newest that was compared */
	struct msg_status status;
};

/* The rounds of one thread, which runs one at a time. */
struct cluster_rounds {
	struct cluster *cluster;
	struct transport *transport; /* that thread's */
	struct list readers;         /* for the next round */
	struct list terms;           /* outstanding MSG_TERM requests */
	struct cluster_round *round;
	int64_t round_ms; /* when the last round began */
	bool is_stopped;
};

struct cluster_reader {
	struct list node;
	void (*cb)(int err, uint64_t index, void *arg);
	void *arg;
	struct cluster_rounds *rounds;
	struct transport_req *req; /* set instead of cb for a remote reader */
	uint64_t visible;          /* the remote reader's visible index */
	int64_t since_ms;
};

struct cluster_round {
	struct cluster_rounds *rounds;
	struct list readers;
	uint64_t term;
	uint64_t index;
	int64_t since_ms;
	unsigned calls; /* outstanding */
	unsigned voters;
	unsigned yes;
	bool is_over; /* the readers have been notified */
};

/* The state is as new as since_ms once index is visible. */
struct cluster_fresh {
	uint64_t index;
	int64_t since_ms;
};

/* How current one of this node's log indexes is. */
struct cluster_staleness {
	int64_t since_ms; /* of the newest read index that it has reached */
	struct cluster_fresh pending[PEER_FRESH];
	unsigned count;
};

struct peer_file;

struct cluster {
	struct cluster_opts opts;
	uint8_t cluster_id[MSG_CLUSTER_LEN];
	char advertise[MSG_ADDRESS_MAX + 1];
	uint64_t stamp;     /* process start, in ms since the epoch */
	bool is_stopped;    /* node, apply and snapshot must not be used */
	int64_t status_ms;  /* of the last exchange */
	int64_t contact_ms; /* last poll of the contacts */

	pthread_mutex_t lock;
	struct completion stopped; /* signalled under the lock */
	struct list entries;
	unsigned nentries;
	struct msg_status leader; /* the leader's last status; id 0 = none */
	int64_t leader_ms;        /* when it arrived */
	uint32_t format;
	struct cluster_state state;
	int64_t held_ms; /* last response from a held member; 0 = none lately */
	/* Any thread writes the rest of this group, under the lock. */
	struct cluster_staleness visible;   /* cluster_fresh_since */
	struct cluster_staleness effective; /* cluster_current_since */
	struct coverage_report chunks;      /* see cluster_set_chunks */
	int64_t chunks_until_ms;

	atomic_bool is_draining;          /* any thread */
	_Atomic uint64_t blob_free_bytes; /* likewise */
	struct cluster_rounds direct;     /* only the thread of the branch */

	/* Peer thread only, grouped by the file that owns them. */
	int64_t start_ms;
	struct cluster_rounds rounds;
	struct clock_decision clock;

	/* forward.c */
	struct list messages;    /* forwarded batches in flight */
	struct list held;        /* proposals awaiting a retry */
	struct list queued_txns; /* waiting for the forwarding window */
	unsigned txns;           /* forwarded transactions in flight */
	uint64_t txn_leader_id;

	/* status.c */
	bool was_ready;          /* as last reported through on_state */
	int64_t leader_since_ms; /* first status from the current leader */

	/* divergence.c */
	struct msg_hash hashes[CLUSTER_HASHES];
	unsigned nhashes;
	int64_t outvoted_ms; /* since when a majority contradicts this node */
	uint64_t doubted_index;          /* in CLUSTER_DOUBTED */
	struct log_position unconfirmed; /* see cluster_lineage_receive */

	/* admission.c */
	uint64_t cancelled_id; /* a spare that is being removed; 0 = none */

	/* join.c */
	bool has_logged_role;
	bool is_role_pending; /* our role request is outstanding */
	int64_t role_request_ms;
	int64_t role_log_ms; /* last log line about a refused role */
	int64_t progress_ms; /* last progress report */
	uint64_t had;        /* applied index at that report */
	uint64_t lag;        /* missing entries at that report */
	bool falls_behind;   /* the lag is not shrinking */
	uint64_t join_index; /* see node_opts */
	uint64_t join_mark;  /* changes whenever the join makes progress */
	int64_t join_mark_ms;

	/* step_down.c */
	int64_t step_down_ms; /* last attempt to step down */
	int64_t full_ms;      /* start of leading with a bad disk; 0 = none */

	/* identity.c */
	int64_t clone_ms;    /* last refusal of a clone; 0 = none */
	int64_t invited_ms;  /* last sign of another cluster; 0 = none */
	int64_t stranger_ms; /* last claim of a member with another secret */
	atomic_bool awaits_standby; /* any thread may read it */

	/* peer_file.c */
	struct peer_file *file;
	int64_t file_ms;       /* when it was last written */
	uint64_t file_hash;    /* hash of members and addresses */
	uint64_t file_indexes; /* the same, including log positions */
};

/* --- cluster.c */

void cluster_on_state(struct cluster *cl);
struct peer_entry *cluster_find_peer(struct cluster *cl, uint64_t id);
/* Find or add an entry. Returns NULL for this node or if the table is full. */
struct peer_entry *cluster_get_peer(struct cluster *cl, uint64_t id);
void peer_set_address(struct cluster *cl, struct peer_entry *e,
    const char *address, uint64_t stamp);
/* Return the leader according to Raft or the status exchange, or 0. */
uint64_t cluster_leader(struct cluster *cl);
/* Run fn on the peer thread. Any thread. Returns false after cluster_stop. */
bool cluster_post(struct cluster *cl, void (*fn)(void *arg), void *arg);
/* A request for cluster_call, which frees the body. */
struct cluster_request {
	uint64_t id;
	uint16_t type;
	bool is_bulk; /* the response may be large */
	unsigned timeout_ms;
	transport_reply_fn cb;
	void *arg;
};
void cluster_call(struct cluster *cl, const struct cluster_request *request,
    struct tally_buf *body);
/* Reply with body, or with TALLY_ENOMEM if encoding failed. Frees body. */
void cluster_reply(struct transport_req *r, struct tally_buf *body);
void cluster_reply_text(struct transport_req *r, int err, const char *text);
/* Copy address to out, completing ":PORT" with the numeric host from. */
void peer_full_address(
    const char *from, const char *address, char out[MSG_ADDRESS_MAX + 1]);

/* --- read_index.c */

void cluster_on_read_index(struct cluster *cl, struct transport_req *r);
void cluster_on_term(struct cluster *cl, struct transport_req *r);
void cluster_read_start(struct cluster *cl);
void cluster_read_stop(struct cluster *cl);

/* --- forward.c */

void cluster_on_forward(struct cluster *cl, struct transport_req *r);
void cluster_forward_tick(struct cluster *cl, int64_t now_ms);
void cluster_forward_stop(struct cluster *cl);

/* --- member.c */

void cluster_on_member(struct cluster *cl, struct transport_req *r);

/* --- admission.c */
void cluster_on_join(struct cluster *cl, struct transport_req *r);
/* Remove a spare whose predecessor has returned with its files. */
void cluster_admission_tick(struct cluster *cl);
/* Describe this cluster and its members in the zeroed *j. */
void peer_describe(struct cluster *cl, struct msg_joined *j);

/* --- identity.c */
/* Return true if e has responded to a poll sent within the last uptime_ms, and
 * so is running alongside a process of that age. */
bool cluster_is_concurrent(const struct peer_entry *e, uint64_t uptime_ms);
/* Check that status request r comes from the known process with its id. If not,
 * reply to r and return false. */
bool cluster_identity_check(struct cluster *cl, struct transport_req *r,
    const struct msg_status *m, const char *address);
/* Decide whether this node must wait for its standbys. */
void cluster_identity_start(struct cluster *cl);
/* Announce this cluster to any node at the address of unreachable member e. */
void cluster_invite(struct cluster *cl, const struct peer_entry *e);
/* Decode an invitation, completing the sender's address. */
int cluster_invite_decode(
    const struct transport_req *r, struct msg_joined *out);
void cluster_on_invite(struct cluster *cl, struct transport_req *r);
void cluster_identity_tick(struct cluster *cl, int64_t now_ms);

/* --- clock.c */
/* Record the clocks in the response that has just become e->status. */
void cluster_sample_clock(
    struct cluster *cl, struct peer_entry *e, int64_t rtt_us);
/* Recompute the cluster's time and the skew alarm. */
void cluster_update_clock(struct cluster *cl);

/* --- health.c */
void cluster_health_tick(struct cluster *cl, int64_t now_ms);

/* --- join.c */

void cluster_join_tick(struct cluster *cl, int64_t now_ms);

/* --- status.c */

void cluster_on_status(struct cluster *cl, struct transport_req *r);
void cluster_status_tick(struct cluster *cl, int64_t now_ms);
/* Initialize out with this node's status for node to (0 = unknown). */
void cluster_status_encode(
    struct cluster *cl, uint64_t to, struct tally_buf *out);
/* Record a status from id. rtt_us is negative if it was not measured. */
void cluster_status_receive(struct cluster *cl, uint64_t id,
    const struct msg_status *m, int64_t rtt_us);

/* --- contact.c */

void cluster_contact_tick(struct cluster *cl, int64_t now_ms);
/* Add the other members' addresses to a status. */
void cluster_contact_report(
    struct cluster *cl, const struct peer_entry *to, struct msg_status *m);
/* Learn addresses of unreachable members from a received status. */
void cluster_contact_receive(
    struct cluster *cl, const struct msg_status *m, int64_t now_ms);

/* --- divergence.c */

/* Compare e's state hashes with the local ones at the same indexes. */
void cluster_hash_compare(struct cluster *cl, struct peer_entry *e);
/* Return true if e and this node have committed different entries. */
bool cluster_has_conflict(struct cluster *cl, const struct peer_entry *e);
/* Process the comparison in the response that has just become e->status. */
void cluster_lineage_receive(struct cluster *cl, struct peer_entry *e);
void cluster_on_lineage(struct cluster *cl, struct transport_req *r);
/* Report that member e is held. */
void cluster_on_held(struct cluster *cl, struct peer_entry *e);
/* Refresh the local hashes and decide whether this node has diverged. */
void cluster_hash_tick(struct cluster *cl);
/* Add the latest local hashes to a status. */
void cluster_hash_report(struct cluster *cl, struct msg_status *m);

/* --- step_down.c */

void cluster_step_down_tick(struct cluster *cl, int64_t now_ms);

/* --- info.c */

/* Return this node's report of its chunks. The caller holds cl->lock. */
struct coverage_report cluster_own_chunks(const struct cluster *cl);

#endif
