/* SPDX-License-Identifier: Apache-2.0
 *
 * What the files peer_*.c share. All of it belongs to P; other threads read
 * what is under the lock.
 *
 * Glossary. entry: another node that we know, a member or not. reader: who
 * waits for a confirmed read index. round: the question whether the leader
 * still leads, for all readers that came before it. message: forwarded
 * operations on their way. taken: the same at the leader. change: of membership
 * or leadership. hub: what we know of the node that leads.
 */
#ifndef TALLY_DAEMON_CLUSTER_PEER_PRIV_H
#define TALLY_DAEMON_CLUSTER_PEER_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/list.h"
#include "daemon/cluster/peer.h"

enum {
	PEER_FORMAT_MIN = 1,
	PEER_HASHES = 64, /* own ones that are kept to compare with */
	PEER_FRESH = 16,  /* confirmed read indexes not yet visible here */
};

enum peer_hash { PEER_HASH_UNKNOWN, PEER_HASH_AGREES, PEER_HASH_DIFFERS };

struct peer_entry {
	struct list node;
	uint64_t id;
	bool is_member;
	enum msg_role role;
	char address[MSG_ADDRESS_MAX + 1]; /* as given to link; "" = none */
	uint64_t stamp;   /* of address; 0 = it was not said by itself */
	bool is_asking;   /* our MSG_STATUS is unanswered */
	bool has_status;  /* status is valid */
	unsigned terms;   /* unanswered MSG_TERM */
	int64_t since_ms; /* when it came into the table */
	int64_t heard_ms; /* 0 = never */
	int64_t rtt_us;   /* -1 = unknown */
	bool has_clock;   /* clock_ms is valid */
	int64_t clock_ms; /* its clock is so much ahead of ours */
	enum peer_hash hash;
	uint64_t hash_index; /* newest that was compared */
	struct msg_status status;
};

struct peer_reader {
	struct list node;
	void (*cb)(int err, uint64_t index, void *arg);
	void *arg;
	struct peer *peer;
	struct transport_req *req; /* not NULL: another node asks, no cb */
	uint64_t visible;          /* there */
	int64_t since_ms;
};

struct peer_round {
	struct peer *peer;
	struct list readers;
	uint64_t term;
	uint64_t index;
	int64_t since_ms;
	unsigned calls; /* unanswered */
	unsigned voters;
	unsigned yes;
	bool is_over; /* readers have been told */
};

/* The state is as new as since_ms once index is visible. */
struct peer_fresh {
	uint64_t index;
	int64_t since_ms;
};

enum peer_join {           /* of this node; see join.c */
	PEER_JOIN_OFF,     /* does not want to, or has */
	PEER_JOIN_SPARE,   /* is a spare, or does not know what it is */
	PEER_JOIN_STANDBY, /* catches up */
	PEER_JOIN_STATES
};

struct peer_file;

struct peer {
	struct peer_opts opts;
	uint8_t cluster[MSG_CLUSTER_LEN];
	char advertise[MSG_ADDRESS_MAX + 1];
	uint64_t stamp;     /* of it */
	bool is_stopped;    /* node, apply and copy are not used any more */
	int64_t status_ms;  /* of the last exchange */
	int64_t contact_ms; /* when the contacts were last asked */

	pthread_mutex_t lock;
	pthread_cond_t stopped;
	bool has_stopped; /* for who waits */
	struct list entries;
	unsigned nentries;
	struct msg_status hub; /* of who leads; id 0 = never heard of */
	int64_t hub_ms;        /* when that was heard */
	uint32_t format;
	bool is_removed;
	bool is_diverged;
	bool hash_mismatch;
	enum peer_join join;
	bool has_joined;
	bool was_taken_in; /* a member since this start, not only a spare */
	int64_t fresh_ms;
	struct peer_fresh fresh[PEER_FRESH];
	unsigned nfresh;

	/* only P */
	struct list readers; /* for the next round */
	struct peer_round *round;
	int64_t round_ms;     /* when the last round began */
	struct list messages; /* of proposals, on their way */
	struct list held;     /* proposals that nobody has taken */
	struct msg_hash hashes[PEER_HASHES];
	unsigned nhashes;
	bool was_ready;
	bool is_told_old;    /* has been logged */
	bool is_asking_role; /* a change of our own role is under way */
	int64_t asked_role_ms;
	int64_t told_role_ms; /* when it was last logged that it was refused */
	bool is_asking_in;    /* our MSG_JOIN is unanswered */
	int64_t asked_in_ms;
	int64_t progress_ms; /* when it was last told how far this node is */
	uint64_t had;        /* entries that it had then */
	uint64_t lag;        /* entries that it lacked then */
	bool falls_behind;   /* and had lacked no more before */
	int64_t yield_ms;    /* when leadership was last given up */
	int64_t full_ms;     /* since when it leads with a full disk; 0 = no */
	struct peer_file *file;
	int64_t file_ms;       /* when it was last written */
	uint64_t file_hash;    /* of the members and where they are */
	uint64_t file_indexes; /* of how far they are, too */
};

/* --- peer.c */

void peer_on_state(struct peer *p);
struct peer_entry *peer_find(struct peer *p, uint64_t id);
/* Found or added; NULL if the table is full. */
struct peer_entry *peer_get(struct peer *p, uint64_t id);
void peer_set_address(
    struct peer *p, struct peer_entry *e, const char *address, uint64_t stamp);
/* The node that leads, as far as anybody says; 0 = unknown. */
uint64_t peer_leader(struct peer *p);
/* Any thread: run fn on P. False after peer_stop: it will not run. */
bool peer_post(struct peer *p, void (*fn)(void *arg), void *arg);
/* Ask a peer; body is empty after. */
struct peer_ask {
	uint64_t id;
	uint16_t type;
	unsigned timeout_ms;
	transport_reply_fn cb;
	void *arg;
};
void peer_call(
    struct peer *p, const struct peer_ask *ask, struct tally_buf *body);
/* Frees body. A body that could not be made is TALLY_ENOMEM. */
void peer_answer(struct transport_req *r, struct tally_buf *body);
void peer_answer_text(struct transport_req *r, int err, const char *text);
/* The host where a request comes from and the port of ":PORT"; another address
 * as it is. */
void peer_full_address(
    const char *from, const char *address, char out[MSG_ADDRESS_MAX + 1]);

/* --- read_index.c */

void peer_on_read_index(struct peer *p, struct transport_req *r);
void peer_on_term(struct peer *p, struct transport_req *r);
void peer_read_tick(struct peer *p, int64_t now_ms);
void peer_read_stop(struct peer *p);

/* --- forward.c */

void peer_on_forward(struct peer *p, struct transport_req *r);
void peer_forward_tick(struct peer *p, int64_t now_ms);
void peer_forward_stop(struct peer *p);

/* --- member.c */

void peer_on_member(struct peer *p, struct transport_req *r);
void peer_on_join(struct peer *p, struct transport_req *r);

/* --- join.c */

void peer_join_tick(struct peer *p, int64_t now_ms);
/* If the leader does not know this node: is that because it was never taken in
 * for good, and not because it was removed? */
bool peer_join_may_ask(const struct peer *p);

/* --- status.c */

void peer_on_status(struct peer *p, struct transport_req *r);
void peer_status_tick(struct peer *p, int64_t now_ms);
/* Our own, for the node to, 0 = whoever it is. */
void peer_status_encode(struct peer *p, uint64_t to, struct tally_buf *out);
/* id has said this; rtt_us < 0: unasked. */
void peer_status_heard(
    struct peer *p, uint64_t id, const struct msg_status *m, int64_t rtt_us);

/* --- contact.c */

void peer_contact_tick(struct peer *p, int64_t now_ms);
/* Where other members are, for the node to. */
void peer_contact_tell(
    struct peer *p, const struct peer_entry *to, struct msg_status *m);
/* Where somebody says that others are. */
void peer_contact_heard(
    struct peer *p, const struct msg_status *m, int64_t now_ms);

/* --- divergence.c */

/* Compare what e has told with what was here at the same indexes. */
void peer_hash_compare(struct peer *p, struct peer_entry *e);
/* Take in own hashes, and draw the conclusion. */
void peer_hash_tick(struct peer *p);
/* The last ones, for a status. */
void peer_hash_tell(struct peer *p, struct msg_status *m);

/* --- step_down.c */

void peer_yield_tick(struct peer *p, int64_t now_ms);

#endif
