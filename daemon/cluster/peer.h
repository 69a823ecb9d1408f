/* SPDX-License-Identifier: Apache-2.0
 *
 * What nodes say to each other beside raft: operations forwarded to the
 * leader, confirmed read indexes, membership changes, joining, and the
 * exchange of what each knows of itself. Its state belongs to the P thread
 * (daemon/transport/transport.h); what other threads may call says so.
 *
 * ReadIndex (Ongaro, Raft thesis, 6.4): the leader notes what is committed,
 * then a majority confirms that it is still in the leader's term; nobody can
 * have been elected before the read came. The node that asks counts as one of
 * them. No log entry, no disk. read_index.c says why that is enough.
 */
#ifndef TALLY_DAEMON_CLUSTER_PEER_H
#define TALLY_DAEMON_CLUSTER_PEER_H

#include <stdbool.h>
#include <stdint.h>

#include "daemon/apply/apply.h"
#include "base/buf.h"
#include "base/err.h"
#include "daemon/transport/transport.h"
#include "daemon/consensus/node.h"
#include "wire/msg.h"

enum {
	PEER_TICK_MS = 50,
	PEER_STATUS_MS = 250,     /* between exchanges */
	PEER_LOST_MS = 2000,      /* no answer for so long: unreachable */
	PEER_CALL_MS = 1000,      /* of a read index, a term, a status */
	PEER_FORWARD_MS = 10000,  /* of operations at the leader */
	PEER_OLD_LEADER_MS = 200, /* more for one that leads no more */
	PEER_MEMBER_MS = 60000,   /* of a change of membership */
	PEER_CONTACT_MS = 2000,   /* between questions to all contacts */
	PEER_JOIN_MS = 500,       /* between tries to be taken in */
	PEER_JOIN_CALL_MS = 5000,
	PEER_JOIN_NEAR = 1000,   /* entries behind, to become a voter */
	PEER_LAG_MS = 1000,      /* more, or */
	PEER_LAG_ENTRIES = 4096, /* more: lagging */
	PEER_TABLE_MAX = 2 * MSG_MEMBERS_MAX, /* peers that are known */
	PEER_FORGET_MS = 60000,    /* silence of one that is no member */
	PEER_TERMS_MAX = 16,       /* unanswered MSG_TERM, of one peer */
	PEER_FILE_MS = 1000,       /* between writes of DIR/peers, or */
	PEER_FILE_INDEX_MS = 5000, /* if only terms and indexes have changed */
};

struct snapshot;
struct peer;

struct peer_opts {
	struct transport *link;
	struct node *node;
	struct apply *apply;
	struct snapshot *copy; /* may be NULL */
	uint64_t id;
	const uint8_t *cluster_id;
	const char *advertise; /* HOST:PORT, or ":PORT" if not known */
	const char *data_dir;  /* DIR/peers: last known addresses and indexes */
	/* Asked where a member is that is not heard: addresses, NULL at the
	 * end; NULL = none. They stay the caller's. */
	const char *const *contacts;
	/* Has asked peer_join_first: make it a voter when it is near enough. */
	bool is_joining;
	/* P: something that readiness or reads depend on has changed. */
	void (*on_state)(void *arg);
	void *arg;
	/* How forwarded proposals of this node end, if not by node_propose: as
	 * those of node_opts and apply_opts. On P or R. */
	void (*on_failed)(struct proposal *p, void *arg);
	void (*on_results)(struct proposal_batch *b, void *arg);
	void *proposal_arg;
};

/* --- joining, before raft is started */

struct peer_join_opts {
	struct transport *link;
	uint64_t id;
	bool is_empty;         /* there is no raft log */
	const char *advertise; /* as above */
	const char *data_dir;
	const char *const *addresses; /* to ask, NULL at the end */
};

/* Has this node been a voter among others at some time (DIR/peers)? Then it
 * need not ask again; its role is what the operators made of it. */
bool peer_has_joined(const char *data_dir);
/* Any thread but P, blocking: ask one after the other, until one has taken us
 * in as a spare (or knows us). *out has the cluster: store_set_cluster_id and
 * transport_set_cluster are the caller's. Tries for ever, with a line in the
 * log each 5 s; fails only if the cluster refuses, with its text. */
int peer_join_first(const struct peer_join_opts *opts, struct msg_joined *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- life */

/* After node_start. Until then answer requests with TALLY_EAGAIN. */
int peer_start(const struct peer_opts *opts, struct peer **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Before transport_stop and node_stop, any thread but P, blocking: P uses node,
 * apply and copy no longer. What waits ends with an error, what peers send is
 * refused. Of the functions below only peer_forward may be called after. */
void peer_stop(struct peer *p);
void peer_free(struct peer *p); /* after transport_stop and node_stop */
/* P: link's on_request for all types but MSG_COPY_*. */
void peer_on_request(struct transport_req *r, void *peer);

/* R: these operations, to the leader. Takes the list's elements. Each proposal
 * ends by node_propose again (nothing was done there; since_ms is kept), or by
 * opts.on_failed or opts.on_results. */
void peer_forward(struct peer *p, uint64_t leader_id, struct list *proposals);

/* Any thread: a confirmed read index; cb runs once, on P. err 0: a read that
 * came before this call may be served when index is visible here.
 * TALLY_EAGAIN: no leader that a majority confirms, as it seems: within
 * 2 * PEER_CALL_MS, and at once if no leader is known. */
void peer_read_index(
    struct peer *p, void (*cb)(int err, uint64_t index, void *arg), void *arg);

/* Any thread: change membership or leadership, at whichever node leads. cb
 * runs once, on P; text says what was done, or why not. */
void peer_member(struct peer *p, const struct msg_member *m,
    void (*cb)(int err, const char *text, void *arg), void *arg);

/* Any thread: this node as seen by itself. */
struct peer_self {
	bool is_joining;      /* not yet a voter, and wants to be one */
	bool is_removed;      /* the cluster says that this is no member */
	bool is_diverged;     /* state hash differs from the majority's */
	bool hash_mismatch;   /* two nodes differ, whoever is right */
	int64_t staleness_ms; /* state is at least as new as so long ago; -1 =
				 unknown */
	uint32_t format; /* newest that every member can read; never falls */
};
void peer_self(struct peer *p, struct peer_self *out);

enum peer_state {
	PEER_HEALTHY,
	PEER_LAGGING, /* answers, but is behind */
	PEER_COPYING, /* fetches a copy of the state */
	PEER_UNREACHABLE,
	PEER_TOO_OLD, /* cannot read what the cluster writes */
	PEER_DIVERGED,
};
const char *peer_state_name(enum peer_state s);

struct peer_info {
	uint64_t id;
	char address[MSG_ADDRESS_MAX + 1];
	enum msg_role role;
	enum peer_state state;
	bool is_self, is_leader;
	uint64_t match_index;
	uint64_t lag_entries;
	int64_t lag_ms;
	int64_t last_contact_ms; /* 0 for self, -1 = never */
	int64_t rtt_us;          /* -1 = unknown */
	bool has_clock;          /* clock_ms is known */
	int64_t clock_ms;        /* its clock is so much ahead of this node's */
	uint8_t copy_percent;
	char version[32];
};
/* Any thread: all configured members; returns how many of at most max. */
size_t peer_members(struct peer *p, struct peer_info *out, size_t max);
/* Any thread: the visible state is at least as new as everything that was
 * answered before this moment (monotonic ms); 0 = nothing is known. By
 * confirmed read indexes only, of which there is one each PEER_STATUS_MS. */
int64_t peer_fresh_since(struct peer *p);
/* Any thread: the lines of each member, Prometheus text. */
void peer_metrics(struct peer *p, struct tally_buf *out);

#endif
