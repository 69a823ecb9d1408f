/* SPDX-License-Identifier: Apache-2.0
 *
 * TLS connections between nodes, on one TCP port per node. They carry
 * libraft's streams, and requests on persistent control and bulk connections.
 * Each node dials for its own requests. See doc/dev/FORMAT.md.
 *
 * transport_start creates the peer thread. Callbacks run there, must not block
 * and never run from within the call that registered them. The functions below
 * may be called on any thread.
 *
 * A branch is a second transport that only makes calls, on connections of its
 * own and on another thread's event loop. That thread thereby avoids two
 * wake-ups per call, and takes the place of the peer thread for the branch. The
 * branch follows the secrets, identity and addresses of its parent.
 *
 * An unauthenticated connection costs about 100 KiB for at most
 * TRANSPORT_HANDSHAKE_MS. The kernel closes a connection that makes no progress
 * for TRANSPORT_USER_TIMEOUT_MS.
 */
#ifndef TALLY_DAEMON_TRANSPORT_TRANSPORT_H
#define TALLY_DAEMON_TRANSPORT_TRANSPORT_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "wire/replication/peer_stream.h"

enum {
	TRANSPORT_SECRET_LEN = 32,
	TRANSPORT_SECRETS_MAX = 4, /* accepted at the same time */
	TRANSPORT_HANDSHAKE_MS = 3000,
	TRANSPORT_LOOKUP_MS = 30000,    /* outlasts dead name servers */
	TRANSPORT_CONNECT_MS = 1000,    /* TCP connect timeout per address */
	TRANSPORT_HANDSHAKES_MAX = 256, /* inbound; the oldest is dropped */
	TRANSPORT_CONNS_MAX = 1024,     /* authenticated, of all peers */
	TRANSPORT_USER_TIMEOUT_MS = 5000,
	TRANSPORT_SMALL_MAX = 64 << 10, /* larger bodies belong in bulk */
	TRANSPORT_MESSAGE_MAX = MESSAGE_BODY_MAX, /* body bytes */
	TRANSPORT_QUEUE_MAX = 16 << 20, /* queued bytes per connection */
	TRANSPORT_PUMP_MAX = 1 << 20,   /* the same for a Raft stream */
	TRANSPORT_REQUESTS_MAX = 4096,  /* outstanding per connection */
	TRANSPORT_RETRY_MS = 200,       /* between tries to connect */
	TRANSPORT_ADDRESS_MAX = 256,    /* "HOST:PORT" or "[ADDR]:PORT" */
};

struct transport;
struct uv_loop_s;

/* An inbound request, valid until transport_reply. */
struct transport_req {
	uint64_t peer_id;
	bool is_guest; /* has the secret but does not claim membership */
	uint16_t type;
	struct tally_bytes body;
	char from[TRANSPORT_ADDRESS_MAX]; /* the peer's numeric address,
					   * no port */
};

/* Secrets of TRANSPORT_SECRET_LEN bytes; the transport does not retain the
 * pointers. It accepts all of them, and tries them in order when
 * it connects. */
struct transport_secrets {
	const uint8_t *current;
	const uint8_t *old; /* nold secrets, concatenated */
	unsigned nold;      /* less than TRANSPORT_SECRETS_MAX */
};

struct transport_opts {
	struct transport_secrets secrets;
	const uint8_t *cluster; /* 16 bytes, copied; zeros: a guest for now */
	uint64_t id;
	const char *listen;      /* "[HOST]:PORT" (port 0 = any), or NULL */
	unsigned max_handshakes; /* 0 = TRANSPORT_HANDSHAKES_MAX */
	/* Optional: an event loop of the calling thread, for a branch. */
	struct uv_loop_s *branch_loop;
	/* A peer opened a Raft stream. The callee owns fd. */
	void (*on_raft)(uint64_t peer_id, int fd, void *arg);
	/* Optional. A peer's Raft stream has ended and its address refuses
	 * connections, which suggests that its process has ended. */
	void (*on_gone)(uint64_t peer_id, void *arg);
	/* Optional. A connection from the numeric address `from` claims to come
	 * from a member of some cluster. Anyone can make that claim; has_secret
	 * only says that it named a secret of this node. */
	void (*on_member_seen)(const char *from, bool has_secret, void *arg);
	bool was_member; /* make that claim even as a guest */
	/* r must be given to transport_reply exactly once, on any thread. */
	void (*on_request)(struct transport_req *r, void *arg);
	void *arg;
};

int transport_start(const struct transport_opts *opts, struct transport **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Run all pending callbacks and join the peer thread. Afterwards
 * transport_reply and transport_post do nothing, and transport_call and
 * transport_open_raft fail synchronously. */
void transport_stop(struct transport *l);
/* Free after transport_stop. Outstanding requests remain valid until replied
 * to. */
void transport_free(struct transport *l);
/* Return the branch, which transport_free frees, or NULL. */
struct transport *transport_branch(const struct transport *l);
/* Run fn(arg) like a callback, so that its calls are sent before this returns.
 * Those that fail may have completed by then. The branch's thread only. */
void transport_branch_run(
    struct transport *branch, void (*fn)(void *arg), void *arg);
/* Fail present and future calls, close all handles, and then run cb(arg) on the
 * loop. Call once, before the loop ends. The branch's thread only. */
void transport_branch_stop(
    struct transport *branch, void (*cb)(void *arg), void *arg);
/* Return the listening port, or 0. */
unsigned transport_port(const struct transport *l);
/* Set the 16-byte cluster id and the node id after admission and close guest
 * connections. */
void transport_set_cluster(
    struct transport *l, const uint8_t *cluster, uint64_t id);
/* Replace the secrets. Connections that were authenticated with another secret
 * remain open, unless disconnect is set. */
void transport_set_secrets(struct transport *l,
    const struct transport_secrets *secrets, bool disconnect);
/* Set a peer's address, or forget it if NULL. Closes connections to the old
 * one. */
void transport_set_address(
    struct transport *l, uint64_t id, const char *address);

/* Open a Raft stream to id, at its stored address if address is NULL or "". cb
 * runs once with a descriptor that it owns, or a negative error. Closing either
 * end delivers pending data and then closes the other. */
void transport_open_raft(struct transport *l, uint64_t id, const char *address,
    void (*cb)(int fd_or_err, void *arg), void *arg);

/* Completion of a call; body is valid only during the callback. err is 0, the
 * peer's error, TALLY_EAGAIN (never sent) or TALLY_EUNKNOWN (sent, but no
 * response). On error, body holds the reason. */
typedef void (*transport_reply_fn)(int err, struct tally_bytes body, void *arg);

struct transport_call {
	uint64_t id;         /* 0 = any node at address */
	const char *address; /* NULL = the stored address of id */
	bool is_bulk;
	/* Connect without this node's id and cluster id, so that any holder of
	 * the secret accepts, including this node. */
	bool is_anonymous;
	uint16_t type;
	struct tally_bytes body; /* copied */
	unsigned timeout_ms;     /* includes connecting */
	transport_reply_fn cb;   /* called exactly once */
	void *arg;
};
void transport_call(struct transport *l, const struct transport_call *c);
/* Make the call, ignoring its cb and arg, and wait for it. Replaces the
 * contents of response with the body or the reason. Not on the peer thread. */
int transport_call_wait(struct transport *l, const struct transport_call *c,
    struct tally_buf *response) TALLY_MUST_CHECK;

/* Send the response and free r. body is copied and limited to
 * TRANSPORT_MESSAGE_MAX bytes. It is discarded if the peer has disconnected. */
void transport_reply(struct transport_req *r, int err, struct tally_bytes body);

/* Run fn(arg) on the peer thread, in posting order. */
void transport_post(struct transport *l, void (*fn)(void *arg), void *arg);
/* Run fn(arg) on the peer thread every period_ms until transport_stop. */
void transport_every(
    struct transport *l, unsigned period_ms, void (*fn)(void *arg), void *arg);

#endif
