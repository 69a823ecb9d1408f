/* SPDX-License-Identifier: Apache-2.0
 *
 * Several nodes in one process, for tests of daemon/consensus/node.h: each with
 * a store, a state machine thread and raft of its own, and between them links
 * that the test can cut: real ones (nodes_tcp.c), or socketpairs in their
 * place, which are gone at once when they are cut (nodes_pipe.c). Operations
 * that a node does not lead, and copies, do without a network. Whatever waits
 * here does so for NODES_DEADLINE_MS, then the test has failed.
 */
#ifndef TALLY_TESTS_NODES_H
#define TALLY_TESTS_NODES_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "daemon/apply/apply.h"
#include "daemon/consensus/node.h"
#include "store/store.h"

enum {
	NODES_MAX = 5,
	NODES_DEADLINE_MS = 30000,
	NODES_HEARTBEAT_MS = 30,
	/* election timeouts: */
	NODES_CALM_MS = 2000,    /* a busy machine deposes nobody */
	NODES_ELECTION_MS = 300, /* of tests that wait for it, whoever leads */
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
	unsigned election_ms; /* of what is started from now on */
	unsigned heartbeat_ms;
	unsigned snapshot_entries;
	uint64_t snapshot_log_bytes;
	uint64_t pinned_log_bytes;
	unsigned pin_ms;            /* of who serves a copy */
	_Atomic unsigned commit_ms; /* that a commit to a store takes longer */
};

extern struct nodes nodes;

void nodes_open(void);
void nodes_close(void);
/* Node i (its id is i + 1): the first cluster of one, or one to be taken in. */
void nodes_start(unsigned i, bool is_joining);
/* What node_start says; the process is to end if it fails. */
int nodes_try_start(unsigned i, bool is_joining, struct tally_errmsg *msg);
/* As if its process had ended; may be started again. */
void nodes_stop(unsigned i);
/* No messages from or to it. */
void nodes_cut(unsigned i, bool is_cut);
/* Start nodes 0 to count-1 as a cluster of voters. */
void nodes_start_all(unsigned count);
/* A ready leader other than `but` (an index, or NODES_MAX). */
unsigned nodes_leader(unsigned but);
/* Node 0, or 1 if that leads. */
unsigned nodes_follower_of(unsigned leader);
/* For nodes_wait, of a struct tnode: does it not lead? */
bool nodes_is_follower(void *arg);

/* Set key to value at node i; what the proposal ended with, or the result. */
int nodes_set(unsigned i, const char *key, const char *value);
/* Without waiting; nodes_finish gives what it ended with. */
struct tset;
struct tset *nodes_begin(unsigned i, const char *key, const char *value);
int nodes_finish(struct tset *s);
/* Until it is set: a leadership that comes and goes is tried again. */
void nodes_must_set(unsigned i, const char *key, const char *value);
/* So many keys of node i's own. */
void nodes_must_set_many(unsigned i, unsigned count);
/* A change at node i; text stays until the next one. */
int nodes_change(unsigned i, struct msg_member m);
const char *nodes_text(void);
/* The same, asked again while it is TALLY_EBUSY, at whoever leads. */
int nodes_must_change(struct msg_member m);
/* It ends with err, and this is in what it says. */
void nodes_refused(struct msg_member m, int err, const char *text);
/* Changes to ask for; what has an address has one where nobody is. */
struct msg_member nodes_verb(enum msg_verb v, uint64_t id);
struct msg_member nodes_assign(uint64_t id, enum msg_role role);
/* All that are up have the same state, of this revision or a later one. */
void nodes_same(uint64_t revision);
enum msg_role nodes_role(unsigned at, uint64_t id);
/* Wait until cond(arg). */
void nodes_wait(bool (*cond)(void *arg), void *arg, const char *what);
/* Can messages pass between them? */
bool nodes_is_open(uint64_t a, uint64_t b);

/* --- nodes_tcp.c or nodes_pipe.c */

/* Before the node starts, and when it has stopped. */
void nodes_net_up(struct tnode *t);
void nodes_net_down(struct tnode *t);
/* is_cut has changed. */
void nodes_net_cut(struct tnode *t);

#endif
