/* SPDX-License-Identifier: Apache-2.0
 *
 * The peer handshake: both sides prove knowledge of the cluster secret and
 * derive fresh session keys. A state machine over bytes, without I/O or clocks.
 * doc/FORMAT.md specifies it and tests/data has test vectors.
 *
 * Messages have fixed lengths and carry a MAC derived from the secret, so an
 * unauthenticated client costs one hash and receives nothing.
 *
 *   1. initiator: magic, version, channel, cluster, ids, ephemeral key, MAC
 *   2. responder: magic, version, status, id, ephemeral key, stream header, MAC
 *   3. initiator: stream header, MAC
 *
 * Each MAC covers the transcript so far. Session keys, one per direction, mix
 * crypto_kx with the secret and the transcript, which prevents tampering and
 * replay. A replayed first message gets a response that is of no use.
 *
 * The first two messages keep their layout in every version, so that a version
 * mismatch can be reported.
 */
#ifndef TALLY_WIRE_HANDSHAKE_H
#define TALLY_WIRE_HANDSHAKE_H

#include <sodium.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"

enum {
	HANDSHAKE_VERSION = 1,
	HANDSHAKE_SECRET_LEN = 32,
	HANDSHAKE_CLUSTER_LEN = 16,
	HANDSHAKE_KEY_LEN = 32,
	HANDSHAKE_1_LEN = 104,
	HANDSHAKE_2_LEN = 104,
	HANDSHAKE_3_LEN = 56,
	HANDSHAKE_MESSAGE_MAX = 104,
};

/* The purpose of a connection. Never renumber. */
enum handshake_channel {
	HANDSHAKE_RAFT = 1,    /* one direction of libraft's messages */
	HANDSHAKE_CONTROL = 2, /* small requests and responses */
	HANDSHAKE_BULK = 3,    /* large requests and responses */
};

/* The response to an authentic HANDSHAKE_1. Never renumber. */
enum handshake_status {
	HANDSHAKE_OK = 0,
	HANDSHAKE_OTHER_VERSION = 1,
	HANDSHAKE_OTHER_CLUSTER = 2,
	HANDSHAKE_OTHER_ID = 3, /* the initiator expected another node */
	HANDSHAKE_SAME_ID = 4,  /* the initiator has our id, or 0 */
	HANDSHAKE_NO_CHANNEL = 5,
	HANDSHAKE_NO_GUEST = 6,   /* guests may use only the control channel */
	HANDSHAKE_NOT_JOINED = 7, /* the responder has no cluster yet */
};

/* Keys derived from the secret: one per message MAC, one for sessions. */
struct handshake_keys {
	uint8_t k[4][HANDSHAKE_KEY_LEN];
};
void handshake_keys_init(
    struct handshake_keys *k, const uint8_t secret[HANDSHAKE_SECRET_LEN]);
void handshake_keys_fini(struct handshake_keys *k); /* wipes */

/* The local identity. An all-zero cluster id marks a guest: a node that has the
 * secret but does not claim membership. */
struct handshake_party {
	const struct handshake_keys *keys; /* must live until handshake_fini */
	const struct handshake_keys *old;  /* also accepted; may be NULL */
	uint8_t cluster[HANDSHAKE_CLUSTER_LEN];
	uint64_t id; /* not 0 */
};

enum handshake_step {
	HANDSHAKE_BEGIN, /* the initiator has sent nothing yet */
	HANDSHAKE_WAIT_1,
	HANDSHAKE_WAIT_2,
	HANDSHAKE_WAIT_3,
	HANDSHAKE_DONE,
	HANDSHAKE_FAILED,
};

struct handshake {
	bool is_initiator;
	enum handshake_step step;
	enum handshake_channel channel; /* chosen by the initiator */
	uint64_t peer_id;      /* expected id (0 = any), then the actual id */
	bool is_guest;         /* responder only: the initiator is a guest */
	uint16_t peer_version; /* 0 until known */
	const char *why;       /* after a failure, for the log; static */
	crypto_secretstream_xchacha20poly1305_state tx, rx; /* when done */
	/* private */
	struct handshake_party self;
	uint8_t sk[crypto_kx_SECRETKEYBYTES];
	uint8_t rx_key[HANDSHAKE_KEY_LEN];
	uint8_t transcript[HANDSHAKE_1_LEN + HANDSHAKE_2_LEN + HANDSHAKE_3_LEN];
};

/* Begin a handshake. Requires sodium_init(). A responder ignores channel and
 * peer_id. */
void handshake_init(struct handshake *s, const struct handshake_party *self,
    bool is_initiator, enum handshake_channel channel, uint64_t peer_id);
void handshake_fini(struct handshake *s); /* wipes */

/* Return the input bytes that the next step needs: 0 for the initiator's first
 * step and after completion or failure. */
size_t handshake_want(const struct handshake *s);
/* Consume exactly handshake_want() bytes. The caller sends the *out_len bytes
 * of out even on failure, and then closes the connection. Returns 0,
 * TALLY_EAUTH, TALLY_EAGAIN (the responder has no cluster yet) or
 * TALLY_EVERSION; s->why describes a failure. */
int handshake_step(struct handshake *s, struct tally_bytes in,
    uint8_t out[HANDSHAKE_MESSAGE_MAX], size_t *out_len) TALLY_MUST_CHECK;

static inline bool handshake_is_done(const struct handshake *s)
{
	return s->step == HANDSHAKE_DONE;
}

#endif
