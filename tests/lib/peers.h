/* SPDX-License-Identifier: Apache-2.0
 *
 * Cluster services on real loopback transports, with scripted replacements for
 * the node_*, apply_* and snapshot_* functions. Side i has id i + 1.
 */
#ifndef TALLY_TESTS_PEERS_H
#define TALLY_TESTS_PEERS_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/list.h"
#include "daemon/cluster/cluster.h"

enum { PEERS_MAX = 4, PEERS_WAIT_MS = 60000 };

struct node {
	pthread_mutex_t lock;
	pthread_cond_t changed;
	struct node_view view;
	bool leads;
	bool is_flickering; /* reports leadership on alternate calls */
	unsigned nasked;
	struct node_member members[MSG_MEMBERS_MAX];
	size_t nmembers;
	uint64_t leaving;
	/* While set, node_term() blocks and counts its waiters. */
	bool is_gated;
	unsigned at_gate;
	_Atomic unsigned hurried;
	/* Behaviour of node_propose(). */
	int refuse;            /* returned for each */
	unsigned refuse_every; /* TALLY_EFULL for each nth; 0 = none */
	bool is_keeping;       /* leave proposals pending */
	bool is_deposed;       /* fail them with TALLY_ENOQUORUM */
	size_t data_len;       /* of their results */
	struct list kept;      /* pending direct proposals */
	_Atomic unsigned nkept;
	struct list again; /* local proposals returned for retry */
	_Atomic unsigned nagain;
	_Atomic unsigned retried; /* calls of node_retry_now() */
	_Atomic unsigned nproposed;
	_Atomic uint64_t awaited_by; /* the last awaited proposal's sender */
	/* The last membership change and its scripted result. */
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
	_Atomic bool is_refused; /* last snapshot_refuse() argument */
};

struct side {
	char *dir;
	struct transport *link;
	struct node node;
	struct apply apply;
	struct snapshot copy;
	struct cluster *_Atomic cluster;
	_Atomic unsigned states;  /* calls of on_state */
	_Atomic unsigned failed;  /* failed proposals */
	_Atomic int failed_err;   /* of the last one */
	_Atomic unsigned results; /* completed proposals */
	_Atomic uint64_t results_sum;
};

extern struct side peers[PEERS_MAX];
extern const uint8_t peers_cluster[16];
extern const uint8_t peers_secret[32];

/* Start n voters with index 10 committed; the first leads in term 1. joining is
 * the side that is not yet a voter, or -1. */
void peers_open(int n, int joining);
/* Likewise without a leader or member addresses. Only the contacts are known,
 * and one of them is unreachable. */
void peers_open_lost(int n);
/* Likewise without contacts; each side knows its predecessor's address. */
void peers_open_chain(int n);
/* The last side is a removed spare that knows only its contacts. */
void peers_open_removed(int n);
/* Wait until every side has contact with the first n. */
void peers_meet(int n);
/* Close all remaining sides. */
void peers_close(void);
/* Disconnect side i and end its pending requests. */
void peers_cut(int i);

void peers_lead(int i, uint64_t term, int n);
void peers_set_term(int i, uint64_t term);
void peers_commit(int i, uint64_t index);
void peers_apply(int i, uint64_t index);
void peers_hash(int i, uint64_t index, uint64_t hash);
void peers_gate(int i, bool is_closed);
/* Set a field of side i's fake node. */
#define PEERS_SET(i, field, value)                                             \
	do {                                                                   \
		struct node *peers_node_ = &peers[i].node;                     \
		pthread_mutex_lock(&peers_node_->lock);                        \
		peers_node_->field = (value);                                  \
		pthread_mutex_unlock(&peers_node_->lock);                      \
	} while (0)
struct msg_member peers_change(int i); /* the last one */
/* Wait until n callers are blocked in node_term(). */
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

/* Request a read index and wait for it. */
int peers_read(int i, uint64_t *out_index);
/* Send a raw request and free body. id 0 addresses the first side without
 * checking its id. */
struct peers_answer {
	_Atomic bool is_done;
	int err;
	char text[MSG_TEXT_MAX + 1];
	uint8_t bytes[MSG_STATUS_MAX]; /* raw response, possibly truncated */
	size_t len;
};
struct peers_answer peers_ask(struct transport *l, uint64_t id,
    enum msg_type type, struct tally_buf *body);
/* Start time given to new proposals; 0 means now. */
extern int64_t peers_since_ms;
/* Forward n proposals from side i to side `to`. */
void peers_send(int i, int to, unsigned n, enum cmd_type type);
/* Complete side i's pending proposals with err. */
void peers_end_kept(int i, int err);

#endif
