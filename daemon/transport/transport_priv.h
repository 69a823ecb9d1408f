/* SPDX-License-Identifier: Apache-2.0
 *
 * What the files of the peer links share. Everything belongs to P but what is
 * under the lock.
 *
 * What happens is noted, not done: a connection with something to send, to
 * read on or to wait for is put on the dirty list, one that has ended on the
 * doomed list, a call that failed on the failed list. transport_leave, at the
 * end of each callback of the loop, works them off: so several messages go out
 * with one system call, and no callback runs inside the function that asked for
 * it.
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
	TRANSPORT_TICK_MS = 20,
	TRANSPORT_ADDRS_MAX = 4, /* of those that a name has */
	TRANSPORT_FROM_MAX = 64,
	TRANSPORT_TOLD_MAX = 32,   /* things said not long ago */
	TRANSPORT_TOLD_MS = 10000, /* before the same is said again; twice that
				 for the next time, and so on */
	TRANSPORT_TOLD_MAX_MS = 640000,
	TRANSPORT_READS = 8, /* of one connection, before others are served */
	TRANSPORT_REST_CAP = 256 << 10, /* a larger idle buffer is freed */
};

enum transport_state {
	TRANSPORT_RESOLVE,
	TRANSPORT_CONNECT,
	TRANSPORT_SHAKE,
	TRANSPORT_OPEN,
	TRANSPORT_DRAIN, /* raft has closed: send what is queued */
	TRANSPORT_CLOSED,
};

/* Something for P to do. */
struct transport_work {
	struct list node;
	void (*fn)(struct transport *l, struct transport_work *w);
};

/* A descriptor in the loop. */
struct transport_sock {
	uv_poll_t poll;
	int fd;
	int events;
	bool is_on;
};

/* A connection that we make. */
struct transport_dial {
	char address[TRANSPORT_ADDRESS_MAX];
	uint64_t id;
	uv_getaddrinfo_t lookup;
	struct sockaddr_storage addrs[TRANSPORT_ADDRS_MAX];
	unsigned n, at;
	struct transport_dest *dest;          /* of requests; or */
	void (*cb)(int fd_or_err, void *arg); /* of a stream, not yet told */
	void *arg;
};

/* The far side of a socketpair. */
struct transport_raft {
	struct transport_sock sock;
	struct tally_buf back;
};

/* Requests and answers on one connection. */
struct transport_rpc {
	struct list calls; /* of ours, sent */
	unsigned ncalls;
	uint64_t last_id;
	struct list reqs; /* of the peer's, not yet answered */
	unsigned nreqs;
	size_t req_bytes;
	/* the message that is coming */
	struct frame_head head;
	bool has_head;
	size_t got;                     /* bytes of its body */
	struct transport_req_full *req; /* NULL: an answer */
	uint8_t *body; /* of an answer in several frames; NULL: it
			  is not wanted, or in one */
};

struct transport_conn {
	struct transport *link;
	struct list node;     /* link->conns, in the order of their begin */
	struct list dirty;    /* link->dirty, link->doomed or alone */
	struct list stranger; /* link->strangers, oldest first, or alone */
	enum transport_state state;
	enum handshake_channel channel;
	bool is_initiator;
	bool is_guest; /* one of both knows no cluster */
	bool has_more; /* frames in `in` that could not be used when read */
	uint64_t peer_id;
	char from[TRANSPORT_FROM_MAX]; /* the peer's numeric address */
	int err;                       /* why it ended */
	const char *why;
	unsigned pending;  /* handles and lookups that are not yet closed */
	tally_msec due_ms; /* 0 = none */
	struct transport_sock tcp;
	struct handshake shake;
	uint8_t message[HANDSHAKE_MESSAGE_MAX];
	size_t message_len;
	struct tally_buf in;
	struct tally_buf out;
	size_t out_at;               /* bytes of out that are sent */
	uint64_t queued;             /* bytes ever put into out */
	uint64_t sent;               /* of these, given to the kernel */
	struct transport_dial *dial; /* NULL: accepted */
	struct transport_raft
	    *raft; /* each one from TRANSPORT_OPEN on, or NULL */
	struct transport_rpc *rpc;
};

/* A request that we make. */
struct transport_call_full {
	struct transport_work work;
	struct list node;
	struct transport *link;
	uint64_t dest_id;
	char *address; /* NULL = as set; owned */
	bool is_bulk;
	uint16_t type;
	struct tally_bytes body; /* until it is sent */
	uint8_t *copy;           /* of it, owned; NULL: it is the caller's */
	uint64_t id;             /* when sent: on its connection */
	uint64_t end;            /* value of conn->queued behind it */
	tally_msec due_ms;
	transport_reply_fn cb;
	void *arg;
	int err; /* on the failed list */
	const char *why;
};

/* A request of a peer. */
struct transport_req_full {
	struct transport_req r;
	struct transport_work work;
	struct list node; /* conn->rpc->reqs */
	struct transport *link;
	struct transport_conn *conn; /* NULL: gone */
	uint64_t id;
	int err;
	uint8_t *answer; /* owned */
	size_t answer_len;
	uint8_t body[];
};

struct transport_dest {
	struct list node;
	uint64_t id;
	bool is_bulk;
	char address[TRANSPORT_ADDRESS_MAX];
	struct transport_conn *conn;
	struct list waiting;
	unsigned nwaiting;
	size_t waiting_bytes;
	tally_msec tried_ms;
};

/* What transport_set_address has said. */
struct transport_addr {
	struct list node;
	uint64_t id;
	char address[TRANSPORT_ADDRESS_MAX];
};

struct transport_told {
	uint64_t what;
	tally_msec until_ms; /* it is not said again */
	tally_msec gap_ms;   /* between it and the last time */
};

struct transport {
	struct transport_opts opts;
	struct handshake_keys keys;
	struct handshake_keys old;
	bool uses_old; /* to call others */
	struct handshake_party self;
	pthread_t thread;
	uv_loop_t loop;
	uv_async_t wake;
	uv_timer_t tick;
	bool is_ticking;
	unsigned port;
	struct transport_sock listener; /* fd -1: none */
	bool is_deaf; /* out of descriptors, listen again with the next tick */

	pthread_mutex_t lock;
	struct list inbox;
	bool is_stopped; /* nobody looks into the inbox any more */

	_Atomic unsigned refs; /* transport_free and each request */
	bool is_stopping;
	unsigned depth; /* of transport_enter */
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
	struct transport_told told[TRANSPORT_TOLD_MAX];
	uint8_t plain[FRAME_MAX];
};

/* --- transport.c */

/* Around everything that the loop calls. */
void transport_enter(struct transport *l);
void transport_leave(struct transport *l);
/* Is this its P thread? */
bool transport_is_here(const struct transport *l);
/* Any thread; false: stopped, w is still the caller's. */
bool transport_push(struct transport *l, struct transport_work *w);
void transport_unref(struct transport *l);
/* Something has a deadline. */
void transport_need_tick(struct transport *l);
/* Was this not said a short time ago? What goes on for ever is said ever less
 * often. */
bool transport_tell(struct transport *l, const char *who, const char *what);
bool transport_told_is_due(struct transport_told told[TRANSPORT_TOLD_MAX],
    uint64_t what, tally_msec now);

/* --- socket.c: addresses, listening, connecting */

int transport_listen(
    struct transport *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void transport_listen_again(struct transport *l);
void transport_listen_end(struct transport *l);
void transport_sock_watch(struct transport_sock *s, int events, uv_poll_cb cb);
/* A connection under way; it may be closed already, but not yet buried. */
struct transport_conn *transport_dial_begin(struct transport *l,
    enum handshake_channel channel, uint64_t id, const char *address);
void transport_dial_next(struct transport_conn *c);
void transport_dial_failed(struct transport_conn *c, int sys);
void transport_dial_on_writable(struct transport_conn *c);

/* --- conn.c: life, handshake, frames */

struct transport_conn *transport_conn_new(
    struct transport *l, bool is_initiator);
/* Take a socket; it is closed with c. */
void transport_conn_take(struct transport_conn *c, int fd);
void transport_conn_drop_sock(struct transport_sock *s);
void transport_conn_move(struct transport_conn *c, enum transport_state to);
/* Begin the handshake. */
void transport_conn_shake(struct transport_conn *c);
void transport_conn_dirty(struct transport_conn *c);
void transport_conn_settle(struct transport_conn *c);
void transport_conn_on_due(struct transport_conn *c);
/* At once for the network; what it owes to others is put on lists. */
void transport_conn_kill(struct transport_conn *c, int err, const char *why);
void transport_conn_bury(struct transport_conn *c);
/* Where sealed bytes are to be appended, and that so many were. */
struct tally_buf *transport_conn_out(struct transport_conn *c);
void transport_conn_added(struct transport_conn *c, size_t len);
size_t transport_conn_queued(const struct transport_conn *c);
void on_link_poll(uv_poll_t *poll, int status, int events);

/* --- raft_stream.c: streams */

void transport_raft_begin(struct transport_conn *c);
void transport_raft_deliver(struct transport_conn *c, struct tally_bytes plain);
void transport_raft_settle(struct transport_conn *c);
void transport_raft_end(struct transport_conn *c);

/* --- call.c: requests that we make */

/* As set, or NULL. Valid until it is set again. */
const char *transport_address(const struct transport *l, uint64_t id);
void transport_call_opened(struct transport_conn *c);
int transport_call_deliver(
    struct transport_conn *c, struct tally_bytes plain) TALLY_MUST_CHECK;
/* c has ended: so have its calls. */
void transport_call_detach(struct transport_conn *c);
void transport_call_finish(struct transport_call_full *call);
void transport_call_tick(struct transport *l, tally_msec now);
/* Stop: what waits for a connection does not get one. */
void transport_call_stop(struct transport *l);
void transport_call_free_all(struct transport *l);

/* --- request.c: requests of others */

int transport_req_deliver(
    struct transport_conn *c, struct tally_bytes plain) TALLY_MUST_CHECK;
void transport_req_detach(struct transport_conn *c);
/* Are there so many that no more may be read? */
bool transport_req_is_full(const struct transport_conn *c);

#endif
