// SPDX-License-Identifier: Apache-2.0
//
// Frames and messages of the peer transport. Modified, repeated, omitted and
// malformed frames are rejected.
#include <config.h>

#include "wire/frame.h"

#include <stdlib.h>
#include <string.h>

#include "lib/run.h"

static struct tally_bytes text(const char *s)
{
	return tally_bytes_str(s);
}

/* Two ends of a connection, each with both directions. */
struct sealed {
	frame_state a_tx, a_rx, b_tx, b_rx;
	struct tally_buf b;
	uint8_t plain[FRAME_MAX];
	size_t len, used;
};

static void sealed_direction(frame_state *tx, frame_state *rx)
{
	uint8_t key[32], header[24];

	randombytes_buf(key, sizeof(key));
	(void)crypto_secretstream_xchacha20poly1305_init_push(tx, header, key);
	(void)crypto_secretstream_xchacha20poly1305_init_pull(rx, header, key);
}

static struct sealed *sealed_new(void)
{
	struct sealed *s = calloc(1, sizeof(*s));

	ck_assert_ptr_nonnull(s);
	ck_assert_int_ge(sodium_init(), 0);
	sealed_direction(&s->a_tx, &s->b_rx);
	sealed_direction(&s->b_tx, &s->a_rx);
	tally_buf_init(&s->b, 32 << 20);
	return s;
}

static void sealed_free(struct sealed *s)
{
	tally_buf_fini(&s->b);
	free(s);
}

static int sealed_open(struct sealed *s, size_t at, size_t len)
{
	return frame_open(&s->b_rx, tally_bytes(s->b.p + at, len), s->plain,
	    &s->len, &s->used);
}

START_TEST(a_changed_frame_is_refused)
{
	static const char said[] = "something";
	struct sealed *s = sealed_new();
	frame_state rx = s->b_rx;

	ck_assert_int_eq(frame_seal(&s->a_tx, text(said), &s->b), 0);
	for (size_t at = 0; at < s->b.len * 8; at++) {
		int rc;

		s->b.p[at / 8] ^= (uint8_t)(1u << (at % 8));
		s->b_rx = rx;
		rc = sealed_open(s, 0, s->b.len);
		/* A modified length may make the frame incomplete. */
		RUN_MUST(rc == TALLY_ECORRUPT ||
			 (rc == 0 && s->used == 0 && at < 32));
		s->b.p[at / 8] ^= (uint8_t)(1u << (at % 8));
	}
	s->b_rx = rx;
	ck_assert_int_eq(sealed_open(s, 0, s->b.len), 0);
	ck_assert(tally_bytes_eq(tally_bytes(s->plain, s->len), text(said)));
	sealed_free(s);
}
END_TEST

START_TEST(frames_come_in_order_and_once)
{
	struct sealed *s = sealed_new();
	frame_state rx = s->b_rx;
	size_t one;

	ck_assert_int_eq(frame_seal(&s->a_tx, text("1"), &s->b), 0);
	one = s->b.len;
	ck_assert_int_eq(frame_seal(&s->a_tx, text("2"), &s->b), 0);
	/* Reordered. */
	ck_assert_int_eq(sealed_open(s, one, one), TALLY_ECORRUPT);
	/* Replayed. */
	s->b_rx = rx;
	ck_assert_int_eq(sealed_open(s, 0, one), 0);
	ck_assert_int_eq(sealed_open(s, 0, one), TALLY_ECORRUPT);
	/* Reflected to the sender. */
	ck_assert_int_eq(frame_open(&s->a_rx, tally_bytes(s->b.p, one),
			     s->plain, &s->len, &s->used),
	    TALLY_ECORRUPT);
	sealed_free(s);
}
END_TEST

/* Test every length, and every incomplete prefix. */
START_TEST(frames_are_whole)
{
	struct sealed *s = sealed_new();
	uint8_t *full = calloc(1, FRAME_MAX);

	ck_assert_ptr_nonnull(full);
	ck_assert_int_eq(frame_seal(&s->a_tx, text("12345"), &s->b), 0);
	for (size_t len = 0; len < s->b.len; len++) {
		ck_assert_int_eq(sealed_open(s, 0, len), 0);
		ck_assert_uint_eq(s->used, 0);
	}
	ck_assert_int_eq(sealed_open(s, 0, s->b.len), 0);
	ck_assert_uint_eq(s->used, s->b.len);
	tally_buf_reset(&s->b);
	ck_assert_int_eq(
	    frame_seal(&s->a_tx, tally_bytes(full, FRAME_MAX), &s->b), 0);
	ck_assert_uint_eq(s->b.len, FRAME_MAX + FRAME_OVERHEAD);
	ck_assert_int_eq(sealed_open(s, 0, s->b.len), 0);
	ck_assert_uint_eq(s->len, FRAME_MAX);
	free(full);
	sealed_free(s);
}
END_TEST

/* An invalid length is rejected before the payload arrives. */
START_TEST(lengths_are_checked_first)
{
	static const uint32_t bad[] = {
	    0, 1, 16, 17, FRAME_MAX + 18, 1 << 20, INT32_MAX, UINT32_MAX};
	struct sealed *s = sealed_new();

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		tally_buf_reset(&s->b);
		tally_buf_le32(&s->b, bad[i]);
		ck_assert_int_eq(sealed_open(s, 0, 4), TALLY_ECORRUPT);
	}
	tally_buf_reset(&s->b);
	tally_buf_le32(&s->b, FRAME_MAX + 17);
	ck_assert_int_eq(sealed_open(s, 0, 4), 0);
	sealed_free(s);
}
END_TEST

START_TEST(a_message_is_a_head_and_full_frames)
{
	static const size_t lens[] = {0, 1, FRAME_MAX - 1, FRAME_MAX,
	    FRAME_MAX + 1, 2 * FRAME_MAX, FRAME_MESSAGE_MAX};
	uint8_t *body = malloc(FRAME_MESSAGE_MAX);
	struct sealed *s = sealed_new();

	ck_assert_ptr_nonnull(body);
	for (size_t i = 0; i < FRAME_MESSAGE_MAX; i++)
		body[i] = (uint8_t)(i * 31);
	for (size_t i = 0; i < sizeof(lens) / sizeof(lens[0]); i++) {
		struct frame_head h = {.kind = FRAME_REQUEST,
		    .type = 9,
		    .id = 1 + i,
		    .len = (uint32_t)lens[i]};
		size_t at = 0, got = 0;

		tally_buf_reset(&s->b);
		ck_assert_int_eq(
		    frame_seal_message(&s->a_tx, &h, body, &s->b), 0);
		ck_assert_uint_eq(s->b.len, frame_message_len(lens[i]));
		ck_assert_int_eq(sealed_open(s, 0, s->b.len), 0);
		at = s->used;
		memset(&h, 0, sizeof(h));
		ck_assert_int_eq(
		    frame_head_decode(tally_bytes(s->plain, s->len), &h), 0);
		ck_assert_uint_eq(h.id, 1 + i);
		ck_assert_uint_eq(h.type, 9);
		ck_assert_uint_eq(h.len, lens[i]);
		for (; got < lens[i]; got += s->len, at += s->used) {
			ck_assert_int_eq(sealed_open(s, at, s->b.len - at), 0);
			ck_assert(memcmp(body + got, s->plain, s->len) == 0);
			ck_assert(
			    s->len == FRAME_MAX || got + s->len == lens[i]);
		}
		ck_assert_uint_eq(at, s->b.len);
	}
	free(body);
	sealed_free(s);
}
END_TEST

/* A full queue rejects the whole message and remains usable. */
START_TEST(a_message_fits_whole_or_not_at_all)
{
	struct sealed *s = sealed_new();
	struct frame_head h = {.kind = FRAME_REQUEST, .len = FRAME_MAX + 5};
	uint8_t *body = calloc(1, h.len);

	ck_assert_ptr_nonnull(body);
	s->b.limit = frame_message_len(h.len) - 1;
	ck_assert_int_eq(
	    frame_seal_message(&s->a_tx, &h, body, &s->b), TALLY_ETOOBIG);
	ck_assert_uint_eq(s->b.len, 0);
	ck_assert_int_eq(s->b.err, TALLY_ETOOBIG);
	tally_buf_reset(&s->b);
	ck_assert_int_eq(frame_seal(&s->a_tx, text("in step"), &s->b), 0);
	ck_assert_int_eq(sealed_open(s, 0, s->b.len), 0);
	ck_assert_uint_eq(s->len, 7);
	free(body);
	sealed_free(s);
}
END_TEST

START_TEST(heads_are_checked)
{
	struct frame_head h = {.kind = FRAME_RESPONSE,
	    .id = 0x0102030405060708,
	    .err = TALLY_EMEMBER,
	    .len = FRAME_MESSAGE_MAX};
	struct frame_head got;
	uint8_t m[FRAME_HEAD_LEN + 1] = {0};

	frame_head_encode(&h, m);
	ck_assert_int_eq(
	    frame_head_decode(tally_bytes(m, FRAME_HEAD_LEN), &got), 0);
	ck_assert_int_eq(got.kind, FRAME_RESPONSE);
	ck_assert_uint_eq(got.id, h.id);
	ck_assert_int_eq(got.err, h.err);
	ck_assert_uint_eq(got.len, h.len);
	for (size_t len = 0; len <= sizeof(m); len++)
		if (len != FRAME_HEAD_LEN)
			ck_assert_int_eq(
			    frame_head_decode(tally_bytes(m, len), &got),
			    TALLY_ECORRUPT);
	for (int kind = 0; kind < 256; kind++) {
		m[0] = (uint8_t)kind;
		if (kind != FRAME_RESPONSE)
			RUN_MUST(
			    frame_head_decode(tally_bytes(m, FRAME_HEAD_LEN),
				&got) == TALLY_ECORRUPT);
	}
	m[0] = FRAME_RESPONSE;
	put_le32(m + 15, FRAME_MESSAGE_MAX + 1);
	ck_assert_int_eq(
	    frame_head_decode(tally_bytes(m, FRAME_HEAD_LEN), &got),
	    TALLY_ECORRUPT);
	put_le32(m + 15, 0);
	put_le32(m + 11, 1); /* errors are negative */
	ck_assert_int_eq(
	    frame_head_decode(tally_bytes(m, FRAME_HEAD_LEN), &got),
	    TALLY_ECORRUPT);
	put_le32(m + 11, 0);
	put_le16(m + 1, 1); /* a response has no type */
	ck_assert_int_eq(
	    frame_head_decode(tally_bytes(m, FRAME_HEAD_LEN), &got),
	    TALLY_ECORRUPT);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    a_changed_frame_is_refused,
	    frames_come_in_order_and_once,
	    frames_are_whole,
	    lengths_are_checked_first,
	    a_message_is_a_head_and_full_frames,
	    a_message_fits_whole_or_not_at_all,
	    heads_are_checked,
	};

	return RUN_TESTS("frame", tests);
}
