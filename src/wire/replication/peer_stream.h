/* SPDX-License-Identifier: Apache-2.0
 *
 * What nodes send inside a TLS connection: one hello each, which identifies the
 * node and selects a channel, and then messages. No I/O.
 * See doc/dev/FORMAT.md. */
#ifndef TALLY_WIRE_REPLICATION_PEER_STREAM_H
#define TALLY_WIRE_REPLICATION_PEER_STREAM_H

#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"

enum {
	HELLO_VERSION = 3,
	HELLO_LEN =
	    36, /* in every version, so that a mismatch can be reported */
	HELLO_CLUSTER_LEN = 16,
	MESSAGE_HEAD_LEN = 19,
	MESSAGE_BODY_MAX = 5 << 20,
};

/* The purpose of a connection. Never renumber. */
enum channel {
	CHANNEL_RAFT = 1,    /* one direction of libraft's messages */
	CHANNEL_CONTROL = 2, /* small requests and responses */
	CHANNEL_BULK = 3,    /* large requests and responses */
};

/* The responder's verdict. Never renumber. */
enum hello_status {
	HELLO_OK = 0,
	HELLO_OTHER_VERSION = 1,
	HELLO_OTHER_CLUSTER = 2,
	HELLO_OTHER_ID = 3, /* the initiator expected another node */
	HELLO_SAME_ID = 4,  /* the initiator has our id, or 0 */
	HELLO_NO_CHANNEL = 5,
	HELLO_NO_GUEST = 6,   /* guests may use only the control channel */
	HELLO_NOT_JOINED = 7, /* the responder has no cluster yet */
};

/* An all-zero cluster id marks a guest: a node that has the secret but does not
 * claim membership. */
struct hello {
	uint16_t version;
	uint8_t channel; /* enum channel */
	uint8_t status;  /* enum hello_status; 0 from the initiator */
	[[gnu::nonstring]] uint8_t cluster[HELLO_CLUSTER_LEN];
	uint64_t id;      /* of the sender */
	uint64_t peer_id; /* expected of the receiver; 0 = any */
};

void hello_encode(const struct hello *h, uint8_t out[HELLO_LEN]);
void hello_decode(const uint8_t in[HELLO_LEN], struct hello *out);
bool hello_is_guest(const struct hello *h);

/* Judge the initiator's hello, and set the status, channel and peer_id of the
 * responder's. Returns 0, TALLY_EVERSION, TALLY_EAUTH or TALLY_EAGAIN (the
 * responder has no cluster yet), with a static reason in *out_why. */
int hello_accept(struct hello *response, const struct hello *request,
    const char **out_why) TALLY_MUST_CHECK;
/* Judge the responder's hello. Returns like hello_accept. */
int hello_check(const struct hello *request, const struct hello *response,
    const char **out_why) TALLY_MUST_CHECK;

enum message_kind { MESSAGE_REQUEST = 1, MESSAGE_RESPONSE = 2 };

/* Precedes each body on the control and bulk channels. */
struct message_head {
	enum message_kind kind;
	uint16_t type; /* 0 in responses */
	uint64_t id;   /* of the request, unique on its connection */
	int32_t err;   /* 0 or negative; 0 in requests */
	uint32_t len;  /* of the body */
};

void message_head_encode(
    const struct message_head *h, uint8_t out[MESSAGE_HEAD_LEN]);
/* Returns 0 or TALLY_ECORRUPT. */
int message_head_decode(
    struct tally_bytes in, struct message_head *out) TALLY_MUST_CHECK;

#endif
