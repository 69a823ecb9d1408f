/* SPDX-License-Identifier: Apache-2.0
 *
 * What the files of the peer links share. Everything belongs to P but what is
 * under the lock.
 *
 * What happens is noted, not done: a connection with something to send, to
 * read on or to wait for is put on the dirty list, one that has ended on the
 * doomed list, a call that failed on the failed list. link_leave, at the end of
 * each callback of the loop, works them off: so several messages go out with
 * one system call, and no callback runs inside the function that asked for it.
 *
 * Glossary. stranger: who has not finished the handshake. dest: where our
 * requests of one channel go. pump: socketpair to TCP and back. out: sealed
 * bytes to send. back: plain bytes for a socketpair that is full.
 */
#ifndef TALLY_DAEMON_TRANSPORT_TRANSPORT_PRIV_H
#define TALLY_DAEMON_TRANSPORT_TRANSPORT_PRIV_H

#include "daemon/transport/transport.h"

#include <netinet/in.h>
#include <pthread.h>
#include <stdatomic.h>
#include <uv.h>

#include "base/buf.h"
#include "base/clock.h"
#include "base/list.h"
#include "wire/handshake.h"

enum {
	LINK_TICK_MS = 20,
	LINK_ADDRS_MAX = 4, /* of those that a name has */
	LINK_FROM_MAX = 64,
	LINK_TOLD_MAX = 32,   /* things said not long ago */
	LINK_TOLD_MS = 10000, /* before the same is said again; twice that for
				 the next time, and so on */
	LINK_TOLD_MAX_MS = 640000,
	LINK_READS = 8, /* of one connection, before others are served */
	LINK_REST_CAP = 256 << 10, /* a larger idle buffer is freed */
};

enum link_state {
	LINK_RESOLVE,
	LINK_CONNECT,
	LINK_SHAKE,
	LINK_OPEN,
	LINK_DRAIN, /* raft has closed: send what is queued */
	LINK_CLOSED,
};

/* Something for P to do. */
struct link_work {
	struct list node;
	void (*fn)(struct link *l, struct link_work *w);
};

/* A descriptor in the loop. */
struct link_sock {
	uv_poll_t poll;
	int fd;
	int events;
	bool is_on;
};

/* A connection that we make. */
struct link_dial {
	char address[LINK_ADDRESS_MAX];
	uint64_t id;
	uv_getaddrinfo_t lookup;
	struct sockaddr_storage addrs[LINK_ADDRS_MAX];
	unsigned n, at;
	struct link_dest *dest;               /* of requests; or */
	void (*cb)(int fd_or_err, void *arg); /* of a stream, not yet told */
	void *arg;
};

/* The far side of a socketpair. */
struct link_raft {
	struct link_sock sock;
	struct tally_buf back;
};

/* Requests and answers on one connection. */
struct link_rpc {
	struct list calls; /* of ours, sent */
	unsigned ncalls;
	uint64_t last_id;
	struct list reqs; /* of the peer's, not yet answered */
	unsigned nreqs;
	size_t req_bytes;
	/* the message that is coming */
	struct frame_head head;
	bool has_head;
	size_t got;                /* bytes of its body */
	struct link_req_full *req; /* NULL: an answer */
	uint8_t *body;             /* of an answer in several frames; NULL: it
				      is not wanted, or in one */
};

struct link_conn {
	struct link *link;
	struct list node;     /* link->conns, in the order of their begin */
	struct list dirty;    /* link->dirty, link->doomed or alone */
	struct list stranger; /* link->strangers, oldest first, or alone */
	enum link_state state;
	enum shake_channel channel;
	bool is_initiator;
	bool is_guest; /* one of both knows no cluster */
	bool has_more; /* frames in `in` that could not be used when read */
	uint64_t peer_id;
	char from[LINK_FROM_MAX]; /* the peer's numeric address */
	int err;                  /* why it ended */
	const char *why;
	unsigned pending;  /* handles and lookups that are not yet closed */
	tally_msec due_ms; /* 0 = none */
	struct link_sock tcp;
	struct shake shake;
	uint8_t message[SHAKE_MESSAGE_MAX];
	size_t message_len;
	struct tally_buf in;
	struct tally_buf out;
	size_t out_at;          /* bytes of out that are sent */
	uint64_t queued;        /* bytes ever put into out */
	uint64_t sent;          /* of these, given to the kernel */
	struct link_dial *dial; /* NULL: accepted */
	struct link_raft *raft; /* each one from LINK_OPEN on, or NULL */
	struct link_rpc *rpc;
};

/* A request that we make. */
struct link_call_full {
	struct link_work work;
	struct list node;
	struct link *link;
	uint64_t dest_id;
	char *address; /* NULL = as set; owned */
	bool is_bulk;
	uint16_t type;
	struct tally_bytes body; /* until it is sent */
	uint8_t *copy;           /* of it, owned; NULL: it is the caller's */
	uint64_t id;             /* when sent: on its connection */
	uint64_t end;            /* value of conn->queued behind it */
	tally_msec due_ms;
	link_answer_fn cb;
	void *arg;
	int err; /* on the failed list */
	const char *why;
};

/* A request of a peer. */
struct link_req_full {
	struct link_req r;
	struct link_work work;
	struct list node; /* conn->rpc->reqs */
	struct link *link;
	struct link_conn *conn; /* NULL: gone */
	uint64_t id;
	int err;
	uint8_t *answer; /* owned */
	size_t answer_len;
	uint8_t body[];
};

struct link_dest {
	struct list node;
	uint64_t id;
	bool is_bulk;
	char address[LINK_ADDRESS_MAX];
	struct link_conn *conn;
	struct list waiting;
	unsigned nwaiting;
	size_t waiting_bytes;
	tally_msec tried_ms;
};

/* What link_set_address has said. */
struct link_addr {
	struct list node;
	uint64_t id;
	char address[LINK_ADDRESS_MAX];
};

struct link_told {
	uint64_t what;
	tally_msec until_ms; /* it is not said again */
	tally_msec gap_ms;   /* between it and the last time */
};

struct link {
	struct link_opts opts;
	struct shake_keys keys;
	struct shake_keys old;
	bool uses_old; /* to call others */
	struct shake_party self;
	pthread_t thread;
	uv_loop_t loop;
	uv_async_t wake;
	uv_timer_t tick;
	bool is_ticking;
	unsigned port;
	struct link_sock listener; /* fd -1: none */
	bool is_deaf; /* out of descriptors, listen again with the next tick */

	pthread_mutex_t lock;
	struct list inbox;
	bool is_stopped; /* nobody looks into the inbox any more */

	_Atomic unsigned refs; /* link_free and each request */
	bool is_stopping;
	unsigned depth; /* of link_enter */
	unsigned nstrangers;
	unsigned nopen;
	unsigned ncalls; /* of ours, not yet finished */
	struct list conns;
	struct list strangers;
	struct list dirty;
	struct list doomed;
	struct list failed;
	struct list dests;
	struct list addrs;
	struct list timers;
	struct link_told told[LINK_TOLD_MAX];
	uint8_t plain[FRAME_MAX];
};

/* --- transport.c */

/* Around everything that the loop calls. */
void link_enter(struct link *l);
void link_leave(struct link *l);
/* Is this its P thread? */
bool link_is_here(const struct link *l);
/* Any thread; false: stopped, w is still the caller's. */
bool link_push(struct link *l, struct link_work *w);
void link_unref(struct link *l);
/* Something has a deadline. */
void link_need_tick(struct link *l);
/* Was this not said a short time ago? What goes on for ever is said ever less
 * often. */
bool link_tell(struct link *l, const char *who, const char *what);
bool link_told_is_due(
    struct link_told told[LINK_TOLD_MAX], uint64_t what, tally_msec now);

/* --- socket.c: addresses, listening, connecting */

int link_listen(struct link *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void link_listen_again(struct link *l);
void link_listen_end(struct link *l);
void link_sock_watch(struct link_sock *s, int events, uv_poll_cb cb);
/* A connection under way; it may be closed already, but not yet buried. */
struct link_conn *link_dial_begin(struct link *l, enum shake_channel channel,
    uint64_t id, const char *address);
void link_dial_next(struct link_conn *c);
void link_dial_failed(struct link_conn *c, int sys);
void link_dial_on_writable(struct link_conn *c);

/* --- conn.c: life, handshake, frames */

struct link_conn *link_conn_new(struct link *l, bool is_initiator);
/* Take a socket; it is closed with c. */
void link_conn_take(struct link_conn *c, int fd);
void link_conn_drop_sock(struct link_sock *s);
void link_conn_move(struct link_conn *c, enum link_state to);
/* Begin the handshake. */
void link_conn_shake(struct link_conn *c);
void link_conn_dirty(struct link_conn *c);
void link_conn_settle(struct link_conn *c);
void link_conn_on_due(struct link_conn *c);
/* At once for the network; what it owes to others is put on lists. */
void link_conn_kill(struct link_conn *c, int err, const char *why);
void link_conn_bury(struct link_conn *c);
/* Where sealed bytes are to be appended, and that so many were. */
struct tally_buf *link_conn_out(struct link_conn *c);
void link_conn_added(struct link_conn *c, size_t len);
size_t link_conn_queued(const struct link_conn *c);
void on_link_poll(uv_poll_t *poll, int status, int events);

/* --- raft_stream.c: streams */

void link_raft_begin(struct link_conn *c);
void link_raft_deliver(struct link_conn *c, struct tally_bytes plain);
void link_raft_settle(struct link_conn *c);
void link_raft_end(struct link_conn *c);

/* --- call.c: requests that we make */

/* As set, or NULL. Valid until it is set again. */
const char *link_address(const struct link *l, uint64_t id);
void link_call_opened(struct link_conn *c);
int link_call_deliver(
    struct link_conn *c, struct tally_bytes plain) TALLY_MUST_CHECK;
/* c has ended: so have its calls. */
void link_call_detach(struct link_conn *c);
void link_call_finish(struct link_call_full *call);
void link_call_tick(struct link *l, tally_msec now);
/* Stop: what waits for a connection does not get one. */
void link_call_stop(struct link *l);
void link_call_free_all(struct link *l);

/* --- request.c: requests of others */

int link_req_deliver(
    struct link_conn *c, struct tally_bytes plain) TALLY_MUST_CHECK;
void link_req_detach(struct link_conn *c);
/* Are there so many that no more may be read? */
bool link_req_is_full(const struct link_conn *c);

#endif
