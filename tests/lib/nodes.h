/* SPDX-License-Identifier: Apache-2.0
 *
 * Several complete Raft nodes in one process, for testing
 * daemon/consensus/node.h. They are connected by TCP (nodes_tcp.c) or socket
 * pairs (nodes_pipe.c), which tests can cut. Forwarding and snapshot transfer
 * bypass the network. Every wait fails the test after NODES_DEADLINE_MS.
 */
#ifndef TALLY_TESTS_NODES_H
#define TALLY_TESTS_NODES_H

#include <stdatomic.h>
#include <stdint.h>

#include "daemon/apply/apply.h"
#include "daemon/consensus/node.h"
#include "store/store.h"

enum {
	NODES_MAX = 5,
	NODES_DEADLINE_MS = 60000,
	NODES_NEVER_MS = 3600 * 1000,
	NODES_HEARTBEAT_MS = 30,
	/* election timeouts: */
	NODES_CALM_MS = 2000,    /* avoids elections under load */
	NODES_ELECTION_MS = 300, /* for tests that wait for an election */
};

struct transport;

struct tnode {
	uint64_t id; /* 0 = never started */
	char *dir;
	char raft_dir[256];
	char state_dir[256];
	struct transport *link;
	struct reserve *reserve;
	struct store *store;
	struct apply *apply;
	_Atomic(struct node *) node;
	_Atomic bool is_up;
	_Atomic bool is_cut;
	_Atomic bool is_copying;
	_Atomic unsigned copies;
	_Atomic unsigned forwarded;
};

struct nodes {
	struct tnode n[NODES_MAX];
	unsigned election_ms; /* for nodes started later */
	unsigned heartbeat_ms;
	unsigned snapshot_entries;
	uint64_t snapshot_log_bytes;
	uint64_t pinned_log_bytes;
	unsigned pin_ms;            /* when serving a snapshot */
	_Atomic unsigned commit_ms; /* extra delay per store commit */
	bool is_awaited;            /* of later proposals */
};

extern struct nodes nodes;

void nodes_open(void);
void nodes_close(void);
/* Start node i (id i + 1), bootstrapping a cluster unless is_joining. */
void nodes_start(unsigned i, bool is_joining);
/* Return the result of node_start(). The process must exit after a failure. */
int nodes_try_start(unsigned i, bool is_joining, struct tally_errmsg *msg);
/* Stop node i; it can be restarted. */
void nodes_stop(unsigned i);
/* Block or unblock all messages to and from node i. */
void nodes_cut(unsigned i, bool is_cut);
/* Start nodes 0 to count-1 as a cluster of voters. */
void nodes_start_all(unsigned count);
/* A ready leader other than `but` (an index, or NODES_MAX). */
unsigned nodes_leader(unsigned but);
/* Node 0, or 1 if that leads. */
unsigned nodes_follower_of(unsigned leader);
/* A nodes_wait() condition on a struct tnode. */
bool nodes_is_follower(void *arg);

/* Set a key through node i and return the proposal's error or result. */
int nodes_set(unsigned i, const char *key, const char *value);
/* Asynchronous variant; nodes_finish() returns the result. */
struct tset;
struct tset *nodes_begin(unsigned i, const char *key, const char *value);
int nodes_finish(struct tset *s);
/* Set a key, retrying across leader changes. */
void nodes_must_set(unsigned i, const char *key, const char *value);
/* Set count keys specific to node i. */
void nodes_must_set_many(unsigned i, unsigned count);
/* Request a membership change at node i. Its message is valid until the
 * next. */
int nodes_change(unsigned i, struct msg_member m);
const char *nodes_text(void);
/* Likewise at the current leader, retrying on TALLY_EBUSY. */
int nodes_must_change(struct msg_member m);
/* Assert that the change returns err and a message containing the text. */
void nodes_refused(struct msg_member m, int err, const char *text);
/* Build membership requests. Their addresses have no listener. */
struct msg_member nodes_verb(enum msg_verb v, uint64_t id);
struct msg_member nodes_assign(uint64_t id, enum msg_role role);
/* Wait until all running nodes have the same state, at revision or later. */
void nodes_same(uint64_t revision);
enum msg_role nodes_role(unsigned at, uint64_t id);
/* Wait until cond(arg). */
void nodes_wait(bool (*cond)(void *arg), void *arg, const char *what);
/* Return true if the two nodes are connected. */
bool nodes_is_open(uint64_t a, uint64_t b);

/* Run fn on the Raft thread of node i, and wait for it. */
void nodes_call(unsigned i, void (*fn)(struct node *n));
/* Stop the heartbeats and election timeouts of all running nodes. */
void nodes_stop_ticks(void);
/* Tick once after that. Raft thread only. */
void nodes_tick(struct node *n);

/* --- nodes_tcp.c or nodes_pipe.c */

/* Before the node starts, and when it has stopped. */
void nodes_net_up(struct tnode *t);
void nodes_net_down(struct tnode *t);
/* is_cut has changed. */
void nodes_net_cut(struct tnode *t);

#endif
