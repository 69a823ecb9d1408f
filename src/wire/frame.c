// SPDX-License-Identifier: Apache-2.0
/*
 * Encryption and framing of peer traffic.
 */
#include <config.h>

#include "wire/frame.h"

#include <string.h>

enum { FRAME_TAG_LEN = crypto_secretstream_xchacha20poly1305_ABYTES };

int frame_seal(frame_state *tx, struct tally_bytes plain, struct tally_buf *out)
{
	uint8_t *q = tally_buf_room(out, plain.len + FRAME_OVERHEAD);

	tally_assert(plain.len >= 1 && plain.len <= FRAME_MAX);
	if (!q)
		return out->err;
	put_le32(q, (uint32_t)(plain.len + FRAME_TAG_LEN));
	(void)crypto_secretstream_xchacha20poly1305_push(tx, q + FRAME_LEN_LEN,
	    NULL, plain.p, plain.len, q, FRAME_LEN_LEN,
	    crypto_secretstream_xchacha20poly1305_TAG_MESSAGE);
	out->len += plain.len + FRAME_OVERHEAD;
	return 0;
}

int frame_open(frame_state *rx, struct tally_bytes in, uint8_t out[FRAME_MAX],
    size_t *out_len, size_t *out_used)
{
	unsigned long long plain_len;
	unsigned char tag;
	uint32_t len;

	*out_used = *out_len = 0;
	if (in.len < FRAME_LEN_LEN)
		return 0;
	len = get_le32(in.p);
	if (len <= FRAME_TAG_LEN || len > FRAME_MAX + FRAME_TAG_LEN)
		return TALLY_ECORRUPT;
	if (in.len - FRAME_LEN_LEN < len)
		return 0;
	if (crypto_secretstream_xchacha20poly1305_pull(rx, out, &plain_len,
		&tag, in.p + FRAME_LEN_LEN, len, in.p, FRAME_LEN_LEN) != 0 ||
	    tag != crypto_secretstream_xchacha20poly1305_TAG_MESSAGE)
		return TALLY_ECORRUPT;
	*out_len = (size_t)plain_len;
	*out_used = FRAME_LEN_LEN + len;
	return 0;
}

void frame_head_encode(const struct frame_head *h, uint8_t out[FRAME_HEAD_LEN])
{
	out[0] = (uint8_t)h->kind;
	put_le16(out + 1, h->type);
	put_le64(out + 3, h->id);
	put_le32(out + 11, (uint32_t)h->err);
	put_le32(out + 15, h->len);
}

int frame_head_decode(struct tally_bytes in, struct frame_head *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct frame_head h;
	uint8_t kind = rd_u8(&r);

	h.type = rd_le16(&r);
	h.id = rd_le64(&r);
	h.err = (int32_t)rd_le32(&r);
	h.len = rd_le32(&r);
	if (r.bad || r.left || h.len > FRAME_MESSAGE_MAX)
		return TALLY_ECORRUPT;
	if (kind == FRAME_REQUEST ? h.err != 0
				  : kind != FRAME_RESPONSE || h.type != 0)
		return TALLY_ECORRUPT;
	if (h.err > 0)
		return TALLY_ECORRUPT;
	h.kind = (enum frame_kind)kind;
	*out = h;
	return 0;
}

size_t frame_message_len(size_t body_len)
{
	size_t frames = (body_len + FRAME_MAX - 1) / FRAME_MAX;

	return FRAME_HEAD_LEN + body_len + (frames + 1) * FRAME_OVERHEAD;
}

int frame_seal_message(frame_state *tx, const struct frame_head *h,
    const uint8_t *body, struct tally_buf *out)
{
	uint8_t head[FRAME_HEAD_LEN];
	size_t left = h->len;
	int rc;

	/* Reserve space first: the cipher state cannot be rolled back after a
	 * failure. */
	if (!tally_buf_room(out, frame_message_len(h->len)))
		return out->err;
	frame_head_encode(h, head);
	rc = frame_seal(tx, tally_bytes(head, sizeof(head)), out);
	while (rc == 0 && left) {
		size_t n = left < FRAME_MAX ? left : FRAME_MAX;

		rc = frame_seal(tx, tally_bytes(body, n), out);
		body += n;
		left -= n;
	}
	return rc;
}
