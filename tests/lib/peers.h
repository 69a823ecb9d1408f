/* SPDX-License-Identifier: Apache-2.0
 *
 * Peers over real links on 127.0.0.1, each with a node, a state machine and a
 * fetcher of copies that do what the test says: this file's node_*, apply_* and
 * copy_* take the place of the real ones. Side i has id i + 1.
 */
#ifndef TALLY_TESTS_PEERS_H
#define TALLY_TESTS_PEERS_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>

#include "base/list.h"
#include "daemon/cluster/peer.h"

enum { PEERS_MAX = 4, PEERS_WAIT_MS = 10000 };

struct node {
	pthread_mutex_t lock;
	pthread_cond_t changed;
	struct node_view view;
	bool leads;
	bool is_flickering; /* leads each other time it is asked */
	unsigned nasked;
	struct node_member members[MSG_MEMBERS_MAX];
	size_t nmembers;
	uint64_t leaving;
	/* node_term waits while it is set, and counts who waits */
	bool is_gated;
	unsigned at_gate;
	_Atomic unsigned hurried;
	/* proposals: what node_propose does with them */
	int refuse;            /* returned for each */
	unsigned refuse_every; /* TALLY_EFULL for each nth; 0 = none */
	bool is_keeping;       /* do not end them yet */
	bool is_deposed;       /* end them with TALLY_ENOQUORUM */
	size_t data_len;       /* of their results */
	struct list kept;      /* direct ones, if is_keeping */
	_Atomic unsigned nkept;
	struct list again; /* those of this node, handed back */
	_Atomic unsigned nagain;
	_Atomic unsigned nproposed;
	/* changes: the last one, and how it ends */
	struct msg_member change;
	_Atomic unsigned nchanges;
	int change_err;
	const char *change_text;
};

struct apply {
	_Atomic uint64_t executed;
	_Atomic uint64_t visible;
	pthread_mutex_t lock;
	struct apply_hash hashes[APPLY_HASHES];
	size_t nhashes;
};

struct snapshot {
	_Atomic bool is_refused; /* what snapshot_refuse has said last */
};

struct side {
	char *dir;
	struct transport *link;
	struct node node;
	struct apply apply;
	struct snapshot copy;
	struct peer *_Atomic peer;
	_Atomic unsigned states;  /* calls of on_state */
	_Atomic unsigned failed;  /* proposals that ended so */
	_Atomic int failed_err;   /* of the last one */
	_Atomic unsigned results; /* proposals with one */
	_Atomic uint64_t results_sum;
};

extern struct side peers[PEERS_MAX];
extern const uint8_t peers_cluster[16];
extern const uint8_t peers_secret[32];

/* Links and nodes of n sides: all voters, the first leads in term 1, index 10
 * is committed everywhere. joining: that side has yet to become a voter; -1 =
 * none. */
void peers_open(int n, int joining);
/* The same, without a leader, and nobody knows where the others are, but for
 * contacts, of which one is of no use. */
void peers_open_lost(int n);
/* The same without contacts, but each knows where the one before it is. */
void peers_open_chain(int n);
/* The last one is a spare that the others have removed, and knows nobody but
 * contacts. */
void peers_open_removed(int n);
/* Until each hears each of the first n. */
void peers_meet(int n);
/* What is still open. */
void peers_close(void);
/* Its end of all connections; what it holds ends. */
void peers_cut(int i);

void peers_lead(int i, uint64_t term, int n);
void peers_set_term(int i, uint64_t term);
void peers_commit(int i, uint64_t index);
void peers_apply(int i, uint64_t index);
void peers_hash(int i, uint64_t index, uint64_t hash);
void peers_gate(int i, bool is_closed);
/* Something else that the node of side i does or says. */
#define PEERS_SET(i, field, value)                                             \
	do {                                                                   \
		struct node *peers_node_ = &peers[i].node;                     \
		pthread_mutex_lock(&peers_node_->lock);                        \
		peers_node_->field = (value);                                  \
		pthread_mutex_unlock(&peers_node_->lock);                      \
	} while (0)
struct msg_member peers_change(int i); /* the last one */
/* Until so many wait at the gate. */
void peers_at_gate(int i, unsigned n);

/* Wait for a condition, at most PEERS_WAIT_MS. */
#define PEERS_UNTIL(cond)                                                      \
	do {                                                                   \
		int64_t peers_end_ = peers_end();                              \
		while (!(cond))                                                \
			peers_nap(peers_end_, #cond);                          \
	} while (0)
int64_t peers_end(void);
void peers_nap(int64_t end_ms, const char *what);

/* A read index, waited for. */
int peers_read(int i, uint64_t *out_index);
/* Any request, from any link; frees body. id 0: the first side, whoever it is.
 */
struct peers_answer {
	_Atomic bool is_done;
	int err;
	char text[MSG_TEXT_MAX + 1];
	uint8_t bytes[MSG_STATUS_MAX]; /* as they came, at most so many */
	size_t len;
};
struct peers_answer peers_ask(struct transport *l, uint64_t id,
    enum msg_type type, struct tally_buf *body);
/* Since when what is sent has waited; 0: it begins now. */
extern int64_t peers_since_ms;
/* A proposal of side i on its way to side to: n of them. */
void peers_send(int i, int to, unsigned n, enum cmd_type type);
/* End what side i has kept; err or 0. */
void peers_end_kept(int i, int err);

#endif
