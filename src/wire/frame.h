/* SPDX-License-Identifier: Apache-2.0
 *
 * Encrypted frames on a peer connection, and the messages that they carry on
 * the control and bulk channels. No I/O. See doc/FORMAT.md.
 */
#ifndef TALLY_WIRE_FRAME_H
#define TALLY_WIRE_FRAME_H

#include <sodium.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

enum {
	FRAME_MAX = 64 << 10, /* plaintext bytes per frame */
	FRAME_LEN_LEN = 4,
	/* Length prefix and authentication tag. */
	FRAME_OVERHEAD =
	    FRAME_LEN_LEN + crypto_secretstream_xchacha20poly1305_ABYTES,
	FRAME_MESSAGE_MAX = 5 << 20, /* body of a message */
	FRAME_HEAD_LEN = 19,
};

typedef crypto_secretstream_xchacha20poly1305_state frame_state;

/* Encrypt 1 to FRAME_MAX bytes and append the frame. Returns 0 or out->err. */
int frame_seal(frame_state *tx, struct tally_bytes plain,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Decrypt the first frame of in into out. *out_len is the plaintext length and
 * *out_used the input consumed, 0 if the frame is incomplete. Returns
 * TALLY_ECORRUPT for a forged or malformed frame. */
int frame_open(frame_state *rx, struct tally_bytes in, uint8_t out[FRAME_MAX],
    size_t *out_len, size_t *out_used) TALLY_MUST_CHECK;

enum frame_kind { FRAME_REQUEST = 1, FRAME_RESPONSE = 2 };

/* A message is a header frame followed by body frames, all full except the
 * last. */
struct frame_head {
	enum frame_kind kind;
	uint16_t type; /* 0 in responses */
	uint64_t id;   /* of the request, unique on its connection */
	int32_t err;   /* 0 or negative; 0 in requests */
	uint32_t len;  /* of the body */
};

void frame_head_encode(const struct frame_head *h, uint8_t out[FRAME_HEAD_LEN]);
/* 0 or TALLY_ECORRUPT. */
int frame_head_decode(
    struct tally_bytes in, struct frame_head *out) TALLY_MUST_CHECK;
/* Return the encrypted size in bytes of a message with this body length. */
size_t frame_message_len(size_t body_len);
/* Append a whole encrypted message, or nothing. Returns 0 or out->err. */
int frame_seal_message(frame_state *tx, const struct frame_head *h,
    const uint8_t *body, struct tally_buf *out) TALLY_MUST_CHECK;

#endif
