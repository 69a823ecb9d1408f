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
 *	I -> R  SHAKE_1: magic, version, channel, cluster, ids, ephemeral key,
 *		MAC
 *	R -> I  SHAKE_2: magic, version, status, id, ephemeral key, secretstream
 *		header, MAC over both messages
 *	I -> R  SHAKE_3: secretstream header, MAC over everything
 *
 * Session keys: crypto_kx over the ephemeral keys, mixed with S and the hash
 * of the transcript, one key a direction. Versions, ids, cluster and channel
 * are in the transcript: none can be changed under way, and an old conversation
 * cannot be replayed (a copy of an old SHAKE_1 gets an answer, and can do
 * nothing with it). SHAKE_1, SHAKE_2 and their MACs keep their form in every
 * version, so that two that differ can tell each other.
 */
#ifndef TALLY_WIRE_HANDSHAKE_H
#define TALLY_WIRE_HANDSHAKE_H

#include <sodium.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"

enum {
	SHAKE_VERSION = 1,
	SHAKE_SECRET_LEN = 32,
	SHAKE_CLUSTER_LEN = 16,
	SHAKE_KEY_LEN = 32,
	SHAKE_1_LEN = 104,
	SHAKE_2_LEN = 104,
	SHAKE_3_LEN = 56,
	SHAKE_MESSAGE_MAX = 104, /* of the longest of the three */
};

/* What a connection is for; never renumber. */
enum shake_channel {
	SHAKE_RAFT = 1,    /* one direction of libraft's messages */
	SHAKE_CONTROL = 2, /* our own requests and answers, small */
	SHAKE_BULK = 3,    /* the same for bytes by the megabyte */
};

/* What R says to an authentic SHAKE_1; never renumber. */
enum shake_status {
	SHAKE_OK = 0,
	SHAKE_OTHER_VERSION = 1,
	SHAKE_OTHER_CLUSTER = 2,
	SHAKE_OTHER_ID = 3, /* another node was asked for */
	SHAKE_SAME_ID = 4,  /* I has R's id, or none */
	SHAKE_NO_CHANNEL = 5,
	SHAKE_NO_GUEST = 6, /* a guest on another channel than control */
};

/* Derived from the secret once: one MAC key a message, one for sessions. */
struct shake_keys {
	uint8_t k[4][SHAKE_KEY_LEN];
};
void shake_keys_init(
    struct shake_keys *k, const uint8_t secret[SHAKE_SECRET_LEN]);
void shake_keys_fini(struct shake_keys *k); /* wipes */

/* Who we are. A cluster of zeros: a guest that wants to join and does not know
 * it yet (only on SHAKE_CONTROL). */
struct shake_party {
	const struct shake_keys *keys; /* must live until shake_fini */
	const struct shake_keys *old;  /* likewise, also good for I; or NULL */
	uint8_t cluster[SHAKE_CLUSTER_LEN];
	uint64_t id; /* not 0 */
};

enum shake_step {
	SHAKE_BEGIN, /* of I: nothing sent */
	SHAKE_WAIT_1,
	SHAKE_WAIT_2,
	SHAKE_WAIT_3,
	SHAKE_DONE,
	SHAKE_FAILED,
};

struct shake {
	bool is_initiator;
	enum shake_step step;
	enum shake_channel channel; /* R: known from SHAKE_1 on */
	uint64_t peer_id; /* expected by I (0 = whoever answers), then known */
	bool is_guest;    /* of R: the initiator knows no cluster */
	uint16_t peer_version; /* 0 until known */
	const char *why;       /* after a failure, for the log; static */
	crypto_secretstream_xchacha20poly1305_state tx, rx; /* when done */
	/* private */
	struct shake_party self;
	uint8_t sk[crypto_kx_SECRETKEYBYTES];
	uint8_t rx_key[SHAKE_KEY_LEN];
	uint8_t transcript[SHAKE_1_LEN + SHAKE_2_LEN + SHAKE_3_LEN];
};

/* sodium_init() must have been called. channel and peer_id are I's. */
void shake_init(struct shake *s, const struct shake_party *self,
    bool is_initiator, enum shake_channel channel, uint64_t peer_id);
void shake_fini(struct shake *s); /* wipes */

/* How many bytes of input the next step needs; 0 when done or failed, and for
 * the initiator's first step. */
size_t shake_want(const struct shake *s);
/* Feed exactly shake_want() bytes; what is to be sent is put into out, *out_len
 * of it, also if the step fails: then send that much, if it is not 0, and
 * close. 0; or TALLY_EAUTH, TALLY_EVERSION (authentic, but too new or too old),
 * and s->why says more. */
int shake_step(struct shake *s, struct tally_bytes in,
    uint8_t out[SHAKE_MESSAGE_MAX], size_t *out_len) TALLY_MUST_CHECK;

static inline bool shake_is_done(const struct shake *s)
{
	return s->step == SHAKE_DONE;
}

#endif
