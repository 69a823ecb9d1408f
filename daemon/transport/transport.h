/* SPDX-License-Identifier: Apache-2.0
 *
 * Encrypted links between nodes: one TCP port a node. A link carries streams
 * for libraft, as one end of a socketpair each, and requests with answers of
 * our own (control and bulk channel, each a connection that is kept). Wire
 * format: doc/FORMAT.md; handshake: wire/handshake.h.
 *
 * Owned by the P thread, which transport_start makes: all callbacks run there
 * and must not block, none from inside the function that asked for it. The
 * functions below may be called on any thread.
 *
 * Each node connects to others for the requests that it makes: answers come
 * back on the same connection, requests of the peer on its own.
 *
 * Limits (each with a metric): LINK_* below. Who has not proved the secret
 * costs one small allocation, for TRANSPORT_SHAKE_MS at most. An established
 * connection on which nothing is acknowledged, or nothing read though much is
 * sent, for TRANSPORT_USER_TIMEOUT_MS is closed by the kernel
 * (TCP_USER_TIMEOUT).
 */
#ifndef TALLY_DAEMON_TRANSPORT_TRANSPORT_H
#define TALLY_DAEMON_TRANSPORT_TRANSPORT_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"
#include "wire/frame.h"

enum {
	TRANSPORT_SHAKE_MS = 3000, /* from accept or connect to the last step */
	TRANSPORT_CONNECT_MS =
	    1000, /* of it, for one address to answer at all */
	TRANSPORT_SHAKES_MAX =
	    256, /* strangers at a time; the oldest is closed */
	TRANSPORT_CONNS_MAX = 1024, /* authenticated, of all peers */
	TRANSPORT_USER_TIMEOUT_MS = 5000,
	TRANSPORT_FRAME_MAX = FRAME_MAX, /* plain bytes of one frame */
	TRANSPORT_MESSAGE_MAX =
	    FRAME_MESSAGE_MAX,          /* of one request or answer */
	TRANSPORT_QUEUE_MAX = 16 << 20, /* bytes waiting for one connection; and
				      of requests not yet answered, of one */
	TRANSPORT_PUMP_MAX = 1 << 20,   /* the same of a stream for raft */
	TRANSPORT_REQUESTS_MAX = 4096,  /* unanswered, of one connection */
	TRANSPORT_RETRY_MS = 200,       /* between tries to connect */
	TRANSPORT_ADDRESS_MAX = 256,    /* "HOST:PORT" or "[ADDR]:PORT" */
};

struct transport;

/* A request of a peer, until it is answered. */
struct transport_req {
	uint64_t peer_id;
	bool is_guest; /* holds the secret, but is of no cluster yet */
	uint16_t type;
	struct tally_bytes body;          /* valid until the answer */
	char from[TRANSPORT_ADDRESS_MAX]; /* the peer's numeric address, no port
					   */
};

struct transport_opts {
	const uint8_t *secret;  /* 32 bytes; only keys derived are kept */
	const uint8_t *old;     /* the one before, which peers may have; or
				   NULL */
	const uint8_t *cluster; /* 16 bytes, copied; zeros: a guest for now */
	uint64_t id;
	const char *listen; /* "ADDR:PORT" or ":PORT", port 0 = any; NULL = do
			       not */
	/* A peer opened a stream for raft: fd is the callee's. */
	void (*on_raft)(uint64_t peer_id, int fd, void *arg);
	/* r must be given to transport_reply exactly once, on any thread. */
	void (*on_request)(struct transport_req *r, void *arg);
	void *arg;
};

int transport_start(const struct transport_opts *opts, struct transport **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Every callback that is due has run when it returns, and no other will on P.
 * After it transport_reply and transport_post do nothing, and transport_call
 * and transport_open_raft end at once, where they are called. */
void transport_stop(struct transport *l);
/* After transport_stop; requests may still be given to transport_reply. */
void transport_free(struct transport *l);
/* The port that is listened on, 0 = none. */
unsigned transport_port(const struct transport *l);
/* A guest has been told which cluster it is in. */
void transport_set_cluster(struct transport *l, const uint8_t *cluster);
/* Where a peer can be reached; NULL = not known. A change closes what is open
 * to the old one. */
void transport_set_address(
    struct transport *l, uint64_t id, const char *address);

/* Open a stream for raft: cb runs exactly once, with a descriptor (callee's)
 * or a negative code. address NULL or "" = as set. When either end closes, what
 * was written before is delivered and the other end is closed. */
void transport_open_raft(struct transport *l, uint64_t id, const char *address,
    void (*cb)(int fd_or_err, void *arg), void *arg);

/* body lives only during the call. err: 0 and the answer, a code of the
 * peer's (its body is a text), TALLY_EAGAIN = was never sent (body: why not),
 * or TALLY_EUNKNOWN = was sent and not answered. */
typedef void (*transport_reply_fn)(int err, struct tally_bytes body, void *arg);

struct transport_call {
	uint64_t id;         /* to whom; 0 with an address: whoever is there */
	const char *address; /* NULL = as set */
	bool is_bulk;
	uint16_t type;
	struct tally_bytes body; /* copied */
	unsigned timeout_ms;     /* for all of it */
	transport_reply_fn cb;   /* exactly once, on P */
	void *arg;
};
void transport_call(struct transport *l, const struct transport_call *c);

/* Any thread; frees r. err 0 or a TALLY_E code; body is copied, at most
 * TRANSPORT_MESSAGE_MAX bytes. Nothing happens if the peer has gone. */
void transport_reply(struct transport_req *r, int err, struct tally_bytes body);

/* Run fn(arg) on P, in order. */
void transport_post(struct transport *l, void (*fn)(void *arg), void *arg);
/* Run fn(arg) on P every period_ms, until transport_stop. */
void transport_every(
    struct transport *l, unsigned period_ms, void (*fn)(void *arg), void *arg);

#endif
