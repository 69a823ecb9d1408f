/* SPDX-License-Identifier: Apache-2.0
 *
 * Encrypted links between nodes: one TCP port a node. A link carries streams
 * for libraft, as one end of a socketpair each, and requests with answers of
 * our own (control and bulk channel, each a connection that is kept). Wire
 * format: doc/FORMAT.md; handshake: wire/handshake.h.
 *
 * Owned by the P thread, which link_start makes: all callbacks run there and
 * must not block, none from inside the function that asked for it. The
 * functions below may be called on any thread.
 *
 * Each node connects to others for the requests that it makes: answers come
 * back on the same connection, requests of the peer on its own.
 *
 * Limits (each with a metric): LINK_* below. Who has not proved the secret
 * costs one small allocation, for LINK_SHAKE_MS at most. An established
 * connection on which nothing is acknowledged, or nothing read though much is
 * sent, for LINK_USER_TIMEOUT_MS is closed by the kernel (TCP_USER_TIMEOUT).
 */
#ifndef TALLY_DAEMON_TRANSPORT_TRANSPORT_H
#define TALLY_DAEMON_TRANSPORT_TRANSPORT_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"
#include "wire/frame.h"

enum {
	LINK_SHAKE_MS = 3000,   /* from accept or connect to the last step */
	LINK_CONNECT_MS = 1000, /* of it, for one address to answer at all */
	LINK_SHAKES_MAX = 256,  /* strangers at a time; the oldest is closed */
	LINK_CONNS_MAX = 1024,  /* authenticated, of all peers */
	LINK_USER_TIMEOUT_MS = 5000,
	LINK_FRAME_MAX = FRAME_MAX,           /* plain bytes of one frame */
	LINK_MESSAGE_MAX = FRAME_MESSAGE_MAX, /* of one request or answer */
	LINK_QUEUE_MAX = 16 << 20, /* bytes waiting for one connection; and of
				      requests not yet answered, of one */
	LINK_PUMP_MAX = 1 << 20,   /* the same of a stream for raft */
	LINK_REQUESTS_MAX = 4096,  /* unanswered, of one connection */
	LINK_RETRY_MS = 200,       /* between tries to connect */
	LINK_ADDRESS_MAX = 256,    /* "HOST:PORT" or "[ADDR]:PORT" */
};

struct link;

/* A request of a peer, until it is answered. */
struct link_req {
	uint64_t peer_id;
	bool is_guest; /* holds the secret, but is of no cluster yet */
	uint16_t type;
	struct tally_bytes body;     /* valid until the answer */
	char from[LINK_ADDRESS_MAX]; /* the peer's numeric address, no port */
};

struct link_opts {
	const uint8_t *secret;  /* 32 bytes; only keys derived are kept */
	const uint8_t *old;     /* the one before, which peers may have; or
				   NULL */
	const uint8_t *cluster; /* 16 bytes, copied; zeros: a guest for now */
	uint64_t id;
	const char *listen; /* "ADDR:PORT" or ":PORT", port 0 = any; NULL = do
			       not */
	/* A peer opened a stream for raft: fd is the callee's. */
	void (*on_raft)(uint64_t peer_id, int fd, void *arg);
	/* r must be given to link_answer exactly once, on any thread. */
	void (*on_request)(struct link_req *r, void *arg);
	void *arg;
};

int link_start(const struct link_opts *opts, struct link **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Every callback that is due has run when it returns, and no other will on P.
 * After it link_answer and link_post do nothing, and link_call and
 * link_open_raft end at once, where they are called. */
void link_stop(struct link *l);
/* After link_stop; requests may still be given to link_answer. */
void link_free(struct link *l);
/* The port that is listened on, 0 = none. */
unsigned link_port(const struct link *l);
/* A guest has been told which cluster it is in. */
void link_set_cluster(struct link *l, const uint8_t *cluster);
/* Where a peer can be reached; NULL = not known. A change closes what is open
 * to the old one. */
void link_set_address(struct link *l, uint64_t id, const char *address);

/* Open a stream for raft: cb runs exactly once, with a descriptor (callee's)
 * or a negative code. address NULL or "" = as set. When either end closes, what
 * was written before is delivered and the other end is closed. */
void link_open_raft(struct link *l, uint64_t id, const char *address,
    void (*cb)(int fd_or_err, void *arg), void *arg);

/* body lives only during the call. err: 0 and the answer, a code of the
 * peer's (its body is a text), TALLY_EAGAIN = was never sent (body: why not),
 * or TALLY_EUNKNOWN = was sent and not answered. */
typedef void (*link_answer_fn)(int err, struct tally_bytes body, void *arg);

struct link_call {
	uint64_t id;         /* to whom; 0 with an address: whoever is there */
	const char *address; /* NULL = as set */
	bool is_bulk;
	uint16_t type;
	struct tally_bytes body; /* copied */
	unsigned timeout_ms;     /* for all of it */
	link_answer_fn cb;       /* exactly once, on P */
	void *arg;
};
void link_call(struct link *l, const struct link_call *c);

/* Any thread; frees r. err 0 or a TALLY_E code; body is copied, at most
 * LINK_MESSAGE_MAX bytes. Nothing happens if the peer has gone. */
void link_answer(struct link_req *r, int err, struct tally_bytes body);

/* Run fn(arg) on P, in order. */
void link_post(struct link *l, void (*fn)(void *arg), void *arg);
/* Run fn(arg) on P every period_ms, until link_stop. */
void link_every(
    struct link *l, unsigned period_ms, void (*fn)(void *arg), void *arg);

#endif
