/* SPDX-License-Identifier: Apache-2.0
 *
 * State shared by the files of daemon/transport. The peer thread owns
 * everything except the inbox.
 *
 * Work is deferred: connections that need attention go on the dirty list,
 * closed ones on the doomed list and failed calls on the failed list.
 * transport_leave drains these after each event, which batches writes and
 * avoids reentrant callbacks.
 */
#ifndef TALLY_DAEMON_TRANSPORT_TRANSPORT_PRIV_H
#define TALLY_DAEMON_TRANSPORT_TRANSPORT_PRIV_H

#include "daemon/transport/transport.h"

#include <netinet/in.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <uv.h>

#include "base/buf.h"
#include "base/clock.h"
#include "base/list.h"

enum {
	TRANSPORT_TICK_MS = 20,
	TRANSPORT_ADDRS_MAX = 4, /* addresses tried per host name */
	TRANSPORT_FROM_MAX = 64,
	TRANSPORT_LOG_LIMIT_MAX = 32,   /* rate-limited log messages tracked */
	TRANSPORT_LOG_LIMIT_MS = 10000, /* first repeat interval; doubles */
	TRANSPORT_LOG_LIMIT_MAX_MS = 640000,
	TRANSPORT_IDENTITY_LEN = 32, /* characters that name a key in TLS */
	TRANSPORT_READ_LEN = 64 << 10,
	TRANSPORT_RECORD_LEN = SSL3_RT_MAX_PLAIN_LENGTH,
	TRANSPORT_READS = 8,            /* reads per connection and event */
	TRANSPORT_REST_CAP = 256 << 10, /* a larger idle buffer is freed */
};

enum transport_state {
	TRANSPORT_RESOLVE,
	TRANSPORT_CONNECT,
	TRANSPORT_HANDSHAKE,
	TRANSPORT_OPEN,
	TRANSPORT_DRAIN, /* raft has closed: send what is queued */
	TRANSPORT_CLOSED,
};

/* The pre-shared keys, in the order of struct transport_secrets. */
struct transport_psks {
	struct transport_psk {
		uint8_t key[TRANSPORT_SECRET_LEN];
		char identity[TRANSPORT_IDENTITY_LEN + 1];
	} psk[TRANSPORT_SECRETS_MAX];
	unsigned n;
};

/* Work queued for the peer thread. */
struct transport_work {
	struct list node;
	void (*fn)(struct transport *l, struct transport_work *w);
};

/* A polled descriptor. */
struct transport_sock {
	uv_poll_t poll;
	int fd;
	int events;
	bool is_on;
};

/* State of an outbound connection. */
struct transport_dial {
	char address[TRANSPORT_ADDRESS_MAX];
	uint64_t id;
	uv_getaddrinfo_t lookup;
	struct sockaddr_storage addrs[TRANSPORT_ADDRS_MAX];
	unsigned n, at;
	unsigned probes; /* nonzero: only test for a listener (raft_stream.c) */
	bool is_refused; /* by the last address that was tried */
	unsigned psk;    /* index of the key to offer */
	struct transport_dest *dest; /* set for request channels */
	void (*cb)(
	    int fd_or_err, void *arg); /* set until a Raft stream opens */
	void *arg;
};

/* Our end of a Raft socket pair, and plaintext that it has not accepted yet. */
struct transport_raft {
	struct transport_sock sock;
	struct tally_buf back;
};

/* Requests and responses on one connection. */
struct transport_rpc {
	struct list calls; /* outbound, awaiting a response */
	unsigned ncalls;
	uint64_t last_id;
	struct list reqs;    /* inbound, awaiting a reply */
	struct list replies; /* inbound, awaiting space in the output buffer */
	unsigned nreqs;
	size_t req_bytes;
	/* The message being received. */
	struct message_head head;
	bool has_head;
	struct transport_req_full *req; /* NULL for a response */
	uint8_t *response;              /* owned; NULL if it is not wanted */
};

struct transport_conn {
	struct transport *transport;
	struct list node;           /* in conns, oldest first */
	struct list dirty;          /* in dirty or doomed, or unlinked */
	struct list handshake_node; /* linked during an inbound handshake */
	enum transport_state state;
	enum channel channel;
	bool is_initiator;
	bool is_guest; /* the initiator is a guest */
	bool has_more; /* OpenSSL may hold input that was not delivered */
	uint64_t peer_id;
	char from[TRANSPORT_FROM_MAX]; /* the peer's numeric address */
	int err;                       /* why it ended */
	const char *why;
	unsigned pending;  /* handles and lookups that are not yet closed */
	tally_msec due_ms; /* 0 = none */
	struct transport_sock tcp;
	SSL *ssl;
	char identity[TRANSPORT_IDENTITY_LEN +
		      1];      /* of the key in use, or ""; see psk.c */
	unsigned reads_left;   /* calls of recv until the next event */
	const char *ended;     /* why the socket has no more input, or NULL */
	bool is_authenticated; /* the TLS handshake is complete */
	struct hello hello;    /* ours */
	uint8_t
	    head[HELLO_LEN];    /* the hello or message header being received */
	size_t got;             /* bytes received of that, or of the body */
	struct tally_buf batch; /* small messages that will share a record */
	uint64_t rekeyed;       /* queued at the last key update */
	struct tally_buf out;   /* TLS records */
	size_t out_at;          /* bytes of out that are sent */
	uint64_t queued;        /* bytes ever put into out */
	uint64_t sent;          /* of these, given to the kernel */
	struct transport_dial *dial; /* NULL: accepted */
	struct transport_raft *raft; /* raft or rpc is set once open */
	struct transport_rpc *rpc;
};

/* An outbound request. */
struct transport_call_full {
	struct transport_work work;
	struct list node;
	struct transport *transport;
	uint64_t dest_id;
	char *address; /* owned; NULL = the stored address */
	bool is_bulk;
	bool is_anonymous;
	uint16_t type;
	struct tally_bytes body; /* until it is sent */
	uint8_t *copy;           /* owned copy of body, or NULL */
	uint64_t id;             /* assigned when sent */
	uint64_t end;            /* at most conn->queued after this request */
	tally_msec due_ms;
	transport_reply_fn cb;
	void *arg;
	int err; /* on the failed list */
	const char *why;
};

/* An inbound request. */
struct transport_req_full {
	struct transport_req r;
	struct transport_work work;
	struct list node; /* conn->rpc->reqs */
	struct transport *transport;
	struct transport_conn *conn; /* NULL once disconnected */
	uint64_t id;
	int err;
	uint8_t *response; /* owned */
	size_t response_len;
	uint8_t body[];
};

struct transport_dest {
	struct list node;
	uint64_t id;
	bool is_bulk;
	bool is_anonymous;
	char address[TRANSPORT_ADDRESS_MAX];
	struct transport_conn *conn;
	struct list waiting;
	unsigned nwaiting;
	size_t waiting_bytes;
	tally_msec tried_ms;
};

/* An address stored by transport_set_address. */
struct transport_addr {
	struct list node;
	uint64_t id;
	char address[TRANSPORT_ADDRESS_MAX];
};

struct transport_log_limit {
	uint64_t what;
	tally_msec until_ms; /* suppressed until then */
	tally_msec gap_ms;   /* current repeat interval */
};

struct transport {
	struct transport_opts opts;
	struct transport_psks psks;
	SSL_CTX *tls;
	BIO_METHOD *bio;
	struct hello self; /* version, cluster and id */
	pthread_t thread;
	uv_loop_t *loop; /* &own_loop, except in a branch */
	uv_loop_t own_loop;
	struct transport *branch;      /* owned, or NULL */
	void (*on_stopped)(void *arg); /* see transport_branch_stop */
	void *stopped_arg;
	uv_async_t wake;
	uv_timer_t tick;
	bool is_ticking;
	unsigned port;
	struct transport_sock listener; /* fd -1: none */
	bool is_accept_paused; /* accept failed; retry on the next tick */

	pthread_mutex_t lock;
	struct list inbox;
	bool is_stopped; /* the inbox is closed */

	_Atomic unsigned refs; /* transport_free and each request */
	bool is_stopping;
	unsigned depth; /* of transport_enter */
	unsigned nhandshakes;
	unsigned nopen;
	unsigned ncalls; /* outbound calls in progress */
	struct list conns;
	struct list handshakes;
	struct list dirty;
	struct list doomed;
	struct list failed;
	struct list dests;
	struct list addrs;
	struct list timers;
	struct transport_log_limit log_limits[TRANSPORT_LOG_LIMIT_MAX];
	uint8_t plain[TRANSPORT_READ_LEN];
};

/* --- transport.c */

/* Bracket every event loop callback. */
void transport_enter(struct transport *l);
void transport_leave(struct transport *l);
/* Return true on this transport's peer thread. */
bool transport_is_here(const struct transport *l);
/* Queue w from any thread. Returns false, without taking w, once stopped. */
bool transport_push(struct transport *l, struct transport_work *w);
void transport_unref(struct transport *l);
/* Start the deadline timer. */
void transport_need_tick(struct transport *l);
/* Return true if this message should be logged now. Repeats back off
 * exponentially. */
bool transport_should_log(
    struct transport *l, const char *peer_name, const char *what);
bool transport_log_limit_is_due(
    struct transport_log_limit log_limits[TRANSPORT_LOG_LIMIT_MAX],
    uint64_t what, tally_msec now);

/* --- socket.c: addresses, listening, connecting */

int transport_listen(
    struct transport *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void transport_listen_again(struct transport *l);
void transport_listen_end(struct transport *l);
void transport_sock_watch(struct transport_sock *s, int events, uv_poll_cb cb);
/* Start connecting. The result may already be closed, but is not yet freed. */
struct transport_conn *transport_dial_begin(struct transport *l,
    enum channel channel, uint64_t id, const char *address);
void transport_dial_next(struct transport_conn *c);
void transport_dial_failed(struct transport_conn *c, int sys);
void transport_dial_on_writable(struct transport_conn *c);

/* --- psk.c: TLS */

/* Call transport_tls_fini even after a failure. */
int transport_tls_init(
    struct transport *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void transport_tls_fini(struct transport *l);
/* The following return 0, TALLY_EAGAIN (more input is needed), TALLY_ECORRUPT
 * or TALLY_ENOMEM. After the last two, the connection must be closed. */
int transport_tls_begin(struct transport_conn *c) TALLY_MUST_CHECK;
int transport_tls_handshake(struct transport_conn *c) TALLY_MUST_CHECK;
/* Fill p from offset *got up to len, and advance *got. */
int transport_tls_read(struct transport_conn *c, uint8_t *p, size_t len,
    size_t *got) TALLY_MUST_CHECK;
/* Encrypt plain and append it to c->out. */
int transport_tls_write(
    struct transport_conn *c, struct tally_bytes plain) TALLY_MUST_CHECK;

/* --- conn.c: lifecycle, handshake, input and output */

struct transport_conn *transport_conn_new(
    struct transport *l, bool is_initiator);
/* Take a socket; it is closed with c. */
void transport_conn_take(struct transport_conn *c, int fd);
void transport_conn_drop_sock(struct transport_sock *s);
void transport_conn_move(struct transport_conn *c, enum transport_state to);
/* Begin the handshake. */
void transport_conn_handshake(struct transport_conn *c);
void transport_conn_dirty(struct transport_conn *c);
void transport_conn_settle(struct transport_conn *c);
void transport_conn_on_due(struct transport_conn *c);
/* Close the socket now and defer the callbacks. */
void transport_conn_kill(struct transport_conn *c, int err, const char *why);
void transport_conn_free(struct transport_conn *c);
/* Queue bytes for sending. Returns false if that has closed the connection. */
bool transport_conn_send(struct transport_conn *c, struct tally_bytes plain);
bool transport_conn_send_message(struct transport_conn *c,
    const struct message_head *h, const uint8_t *body);
size_t transport_conn_queued(const struct transport_conn *c);
void transport_on_poll(uv_poll_t *poll, int status, int events);

/* --- raft_stream.c: streams */

void transport_raft_begin(struct transport_conn *c);
void transport_raft_deliver(struct transport_conn *c, struct tally_bytes plain);
void transport_raft_settle(struct transport_conn *c);
void transport_raft_end(struct transport_conn *c);

/* --- call.c: outbound requests */

/* Return id's stored address, valid until it changes, or NULL. */
const char *transport_address(const struct transport *l, uint64_t id);
void transport_call_opened(struct transport_conn *c);
/* Prepare for the body that c->rpc->head announces, and deliver it. */
int transport_call_on_head(struct transport_conn *c) TALLY_MUST_CHECK;
void transport_call_on_body(struct transport_conn *c);
/* Fail the calls of a closed connection. */
void transport_call_detach(struct transport_conn *c);
void transport_call_finish(struct transport_call_full *call);
void transport_call_tick(struct transport *l, tally_msec now);
/* Fail all calls that are waiting for a connection. */
void transport_call_stop(struct transport *l);
void transport_call_free_all(struct transport *l);

/* --- request.c: inbound requests */

/* Like transport_call_on_head and transport_call_on_body. */
int transport_req_on_head(struct transport_conn *c) TALLY_MUST_CHECK;
void transport_req_on_body(struct transport_conn *c);
/* Send deferred replies as far as the output buffer allows. */
void transport_req_resume(struct transport_conn *c);
void transport_req_detach(struct transport_conn *c);
/* Return true if reading must pause until some requests complete. */
bool transport_req_is_full(const struct transport_conn *c);

#endif
