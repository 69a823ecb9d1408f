/* SPDX-License-Identifier: Apache-2.0
 *
 * The handshake of a peer link: who holds the instance secret proves it, and
 * both ends get fresh session keys. A state machine over bytes: no I/O, no
 * clock; random numbers for the ephemeral keys only. doc/FORMAT.md specifies
 * it; test vectors are in tests/data/.
 *
 * I and R are initiator and responder, S the instance secret. All messages
 * have a fixed length, and each is authenticated by a key derived from S, so
 * whoever does not hold S gets no byte back and costs one hash.
 *
 *	I -> R  HANDSHAKE_1: magic, version, channel, cluster, ids, ephemeral
 *key, MAC R -> I  HANDSHAKE_2: magic, version, status, id, ephemeral key,
 *secretstream header, MAC over both messages I -> R  HANDSHAKE_3: secretstream
 *header, MAC over everything
 *
 * Session keys: crypto_kx over the ephemeral keys, mixed with S and the hash
 * of the transcript, one key a direction. Versions, ids, cluster and channel
 * are in the transcript: none can be changed under way, and an old conversation
 * cannot be replayed (a copy of an old HANDSHAKE_1 gets an answer, and can do
 * nothing with it). HANDSHAKE_1, HANDSHAKE_2 and their MACs keep their form in
 *every version, so that two that differ can tell each other.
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
	HANDSHAKE_MESSAGE_MAX = 104, /* of the longest of the three */
};

/* What a connection is for; never renumber. */
enum handshake_channel {
	HANDSHAKE_RAFT = 1,    /* one direction of libraft's messages */
	HANDSHAKE_CONTROL = 2, /* our own requests and answers, small */
	HANDSHAKE_BULK = 3,    /* the same for bytes by the megabyte */
};

/* What R says to an authentic HANDSHAKE_1; never renumber. */
enum handshake_status {
	HANDSHAKE_OK = 0,
	HANDSHAKE_OTHER_VERSION = 1,
	HANDSHAKE_OTHER_CLUSTER = 2,
	HANDSHAKE_OTHER_ID = 3, /* another node was asked for */
	HANDSHAKE_SAME_ID = 4,  /* I has R's id, or none */
	HANDSHAKE_NO_CHANNEL = 5,
	HANDSHAKE_NO_GUEST = 6, /* a guest on another channel than control */
};

/* Derived from the secret once: one MAC key a message, one for sessions. */
struct handshake_keys {
	uint8_t k[4][HANDSHAKE_KEY_LEN];
};
void handshake_keys_init(
    struct handshake_keys *k, const uint8_t secret[HANDSHAKE_SECRET_LEN]);
void handshake_keys_fini(struct handshake_keys *k); /* wipes */

/* Who we are. A cluster of zeros: a guest that wants to join and does not know
 * it yet (only on HANDSHAKE_CONTROL). */
struct handshake_party {
	const struct handshake_keys *keys; /* must live until handshake_fini */
	const struct handshake_keys
	    *old; /* likewise, also good for I; or NULL */
	uint8_t cluster[HANDSHAKE_CLUSTER_LEN];
	uint64_t id; /* not 0 */
};

enum handshake_step {
	HANDSHAKE_BEGIN, /* of I: nothing sent */
	HANDSHAKE_WAIT_1,
	HANDSHAKE_WAIT_2,
	HANDSHAKE_WAIT_3,
	HANDSHAKE_DONE,
	HANDSHAKE_FAILED,
};

struct handshake {
	bool is_initiator;
	enum handshake_step step;
	enum handshake_channel channel; /* R: known from HANDSHAKE_1 on */
	uint64_t peer_id; /* expected by I (0 = whoever answers), then known */
	bool is_guest;    /* of R: the initiator knows no cluster */
	uint16_t peer_version; /* 0 until known */
	const char *why;       /* after a failure, for the log; static */
	crypto_secretstream_xchacha20poly1305_state tx, rx; /* when done */
	/* private */
	struct handshake_party self;
	uint8_t sk[crypto_kx_SECRETKEYBYTES];
	uint8_t rx_key[HANDSHAKE_KEY_LEN];
	uint8_t transcript[HANDSHAKE_1_LEN + HANDSHAKE_2_LEN + HANDSHAKE_3_LEN];
};

/* sodium_init() must have been called. channel and peer_id are I's. */
void handshake_init(struct handshake *s, const struct handshake_party *self,
    bool is_initiator, enum handshake_channel channel, uint64_t peer_id);
void handshake_fini(struct handshake *s); /* wipes */

/* How many bytes of input the next step needs; 0 when done or failed, and for
 * the initiator's first step. */
size_t handshake_want(const struct handshake *s);
/* Feed exactly handshake_want() bytes; what is to be sent is put into out,
 * *out_len of it, also if the step fails: then send that much, if it is not 0,
 * and close. 0; or TALLY_EAUTH, TALLY_EVERSION (authentic, but too new or too
 * old), and s->why says more. */
int handshake_step(struct handshake *s, struct tally_bytes in,
    uint8_t out[HANDSHAKE_MESSAGE_MAX], size_t *out_len) TALLY_MUST_CHECK;

static inline bool handshake_is_done(const struct handshake *s)
{
	return s->step == HANDSHAKE_DONE;
}

#endif
