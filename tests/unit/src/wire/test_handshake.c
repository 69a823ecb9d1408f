// SPDX-License-Identifier: Apache-2.0
//
// The peer handshake: test vectors, and rejection of modified, replayed,
// reflected and forged messages.
#include <config.h>

#include "wire/handshake.h"

#include <stdlib.h>
#include <string.h>

#include "base/buf.h"
#include "lib/run.h"
#include "wire/frame.h"

/* --- Deterministic random numbers */

static unsigned rand_calls;

static const char *rand_name(void)
{
	return "fixed";
}

/* The nth call gives randombytes_buf_deterministic of a seed of n and zeros. */
static void rand_fill(void *const buf, const size_t len)
{
	uint8_t seed[randombytes_SEEDBYTES] = {(uint8_t)rand_calls++};

	randombytes_buf_deterministic(buf, len, seed);
}

static uint32_t rand_u32(void)
{
	uint32_t v;

	rand_fill(&v, sizeof(v));
	return v;
}

static void rand_fix(void)
{
	static struct randombytes_implementation fixed = {
	    .implementation_name = rand_name,
	    .random = rand_u32,
	    .buf = rand_fill,
	};

	rand_calls = 0;
	ck_assert_int_eq(randombytes_set_implementation(&fixed), 0);
}

/* --- The initiator and the responder */

struct pair {
	struct handshake_keys keys[2];
	struct handshake_party party[2];
	struct handshake i, r;
	uint8_t m[3][HANDSHAKE_MESSAGE_MAX];
	size_t len[3];
};

static const uint64_t id_i = 0x0102030405060708, id_r = 0x1112131415161718;

static const size_t shake_lens[3] = {
    HANDSHAKE_1_LEN, HANDSHAKE_2_LEN, HANDSHAKE_3_LEN};

static void pair_init(struct pair *p)
{
	uint8_t secret[HANDSHAKE_SECRET_LEN];

	ck_assert_int_ge(sodium_init(), 0);
	memset(p, 0, sizeof(*p));
	for (size_t i = 0; i < sizeof(secret); i++)
		secret[i] = (uint8_t)i;
	for (int k = 0; k < 2; k++) {
		handshake_keys_init(&p->keys[k], secret);
		p->party[k].keys = &p->keys[k];
		memset(p->party[k].cluster, 0xc1, HANDSHAKE_CLUSTER_LEN);
		p->party[k].id = k ? id_r : id_i;
	}
}

static void pair_begin(
    struct pair *p, enum handshake_channel ch, uint64_t requested)
{
	handshake_init(&p->i, &p->party[0], true, ch, requested);
	handshake_init(&p->r, &p->party[1], false, HANDSHAKE_RAFT, 0);
}

static int pair_step(
    struct handshake *s, const struct pair *p, int in, int out, struct pair *to)
{
	struct tally_bytes b = {NULL, 0};

	if (in >= 0)
		b = tally_bytes(p->m[in], shake_lens[in]);
	ck_assert_uint_eq(b.len, handshake_want(s));
	if (out >= 0)
		return handshake_step(s, b, to->m[out], &to->len[out]);
	else {
		uint8_t none[HANDSHAKE_MESSAGE_MAX];
		size_t len;
		int rc = handshake_step(s, b, none, &len);

		ck_assert_uint_eq(len, 0);
		return rc;
	}
}

static int pair_1(struct pair *p)
{
	return pair_step(&p->i, p, -1, 0, p);
}

static int pair_2(struct pair *p)
{
	return pair_step(&p->r, p, 0, 1, p);
}

static int pair_3(struct pair *p)
{
	return pair_step(&p->i, p, 1, 2, p);
}

static int pair_4(struct pair *p)
{
	return pair_step(&p->r, p, 2, -1, p);
}

static void pair_run(
    struct pair *p, enum handshake_channel ch, uint64_t requested)
{
	pair_begin(p, ch, requested);
	ck_assert_int_eq(pair_1(p), 0);
	ck_assert_int_eq(pair_2(p), 0);
	ck_assert_int_eq(pair_3(p), 0);
	ck_assert_int_eq(pair_4(p), 0);
	ck_assert(handshake_is_done(&p->i) && handshake_is_done(&p->r));
	ck_assert_uint_eq(handshake_want(&p->i), 0);
	ck_assert_uint_eq(handshake_want(&p->r), 0);
}

/* Forge a valid MAC over other bytes, as a holder of the secret could. */
static void forge(struct pair *p, int which)
{
	uint8_t all[HANDSHAKE_1_LEN + HANDSHAKE_2_LEN];
	size_t len = which ? HANDSHAKE_1_LEN + 72 : 72;
	uint8_t *m = p->m[which];

	memcpy(all, p->m[0], HANDSHAKE_1_LEN);
	memcpy(all + HANDSHAKE_1_LEN, p->m[1], HANDSHAKE_2_LEN);
	(void)crypto_generichash(
	    m + 72, 32, all, len, p->keys[0].k[which], HANDSHAKE_KEY_LEN);
}

static struct tally_bytes text(const char *s)
{
	return tally_bytes_str(s);
}

static void must_travel(frame_state *tx, frame_state *rx, const char *s)
{
	uint8_t plain[FRAME_MAX];
	struct tally_buf b;
	size_t len, used;

	tally_buf_init(&b, 1 << 20);
	ck_assert_int_eq(frame_seal(tx, text(s), &b), 0);
	ck_assert_int_eq(
	    frame_open(rx, tally_buf_bytes(&b), plain, &len, &used), 0);
	ck_assert_uint_eq(used, b.len);
	ck_assert(tally_bytes_eq(tally_bytes(plain, len), text(s)));
	tally_buf_fini(&b);
}

/* --- the handshake */

static void put_hex(
    struct tally_buf *out, const char *name, const uint8_t *p, size_t len)
{
	tally_buf_printf(out, "%s ", name);
	for (size_t i = 0; i < len; i++)
		tally_buf_printf(out, "%02x", p[i]);
	tally_buf_str(out, "\n");
}

/* doc/FORMAT.md describes the vector file. */
START_TEST(vectors)
{
	struct tally_buf out, frame;
	uint8_t secret[32], random[32];
	struct pair p;

	rand_fix();
	pair_init(&p);
	for (size_t i = 0; i < sizeof(secret); i++)
		secret[i] = (uint8_t)i;
	tally_buf_init(&out, 1 << 20);
	tally_buf_init(&frame, 1 << 20);
	rand_calls = 0; /* sodium_init consumes some */
	pair_run(&p, HANDSHAKE_BULK, id_r);
	put_hex(&out, "secret", secret, sizeof(secret));
	put_hex(&out, "cluster", p.party[0].cluster, HANDSHAKE_CLUSTER_LEN);
	tally_buf_printf(&out, "initiator_id %016llx\nresponder_id %016llx\n",
	    (unsigned long long)id_i, (unsigned long long)id_r);
	tally_buf_printf(&out, "channel %d\n", HANDSHAKE_BULK);
	rand_calls = 0;
	rand_fill(random, 32);
	put_hex(&out, "initiator_sk", random, 32);
	rand_fill(random, 32);
	put_hex(&out, "responder_sk", random, 32);
	put_hex(&out, "shake_1", p.m[0], p.len[0]);
	put_hex(&out, "shake_2", p.m[1], p.len[1]);
	put_hex(&out, "shake_3", p.m[2], p.len[2]);
	ck_assert_int_eq(frame_seal(&p.i.tx, text("to R"), &frame), 0);
	put_hex(&out, "frame_to_responder", frame.p, frame.len);
	tally_buf_reset(&frame);
	ck_assert_int_eq(frame_seal_message(&p.r.tx,
			     &(struct frame_head){.kind = FRAME_RESPONSE,
				 .id = 7,
				 .err = TALLY_EMEMBER,
				 .len = 2},
			     (const uint8_t *)"no", &frame),
	    0);
	put_hex(&out, "answer_to_initiator", frame.p, frame.len);
	run_golden("handshake-1.txt", out.p, out.len);
	tally_buf_fini(&out);
	tally_buf_fini(&frame);
}
END_TEST

START_TEST(both_learn_who_the_other_is)
{
	struct pair p;

	pair_init(&p);
	pair_run(&p, HANDSHAKE_RAFT, 0);
	ck_assert_uint_eq(p.i.peer_id, id_r);
	ck_assert_uint_eq(p.r.peer_id, id_i);
	ck_assert_int_eq(p.r.channel, HANDSHAKE_RAFT);
	ck_assert(!p.r.is_guest);
	for (int i = 0; i < 3; i++) {
		must_travel(&p.i.tx, &p.r.rx, "there");
		must_travel(&p.r.tx, &p.i.rx, "and back");
	}
	for (int c = HANDSHAKE_RAFT; c <= HANDSHAKE_BULK; c++) {
		pair_run(&p, (enum handshake_channel)c, id_r);
		ck_assert_int_eq(p.r.channel, c);
	}
}
END_TEST

START_TEST(keys_are_fresh)
{
	struct pair p, q;

	pair_init(&p);
	pair_init(&q);
	pair_run(&p, HANDSHAKE_CONTROL, id_r);
	pair_run(&q, HANDSHAKE_CONTROL, id_r);
	ck_assert(memcmp(p.m[0], q.m[0], HANDSHAKE_1_LEN) != 0);
	ck_assert(memcmp(p.i.tx.k, q.i.tx.k, sizeof(p.i.tx.k)) != 0);
	ck_assert(memcmp(p.i.tx.k, p.i.rx.k, sizeof(p.i.tx.k)) != 0);
	ck_assert(memcmp(p.i.tx.k, p.r.rx.k, sizeof(p.i.tx.k)) == 0);
}
END_TEST

/* All secrets are erased. */
START_TEST(secrets_are_wiped)
{
	struct pair p;

	pair_init(&p);
	pair_run(&p, HANDSHAKE_CONTROL, id_r);
	ck_assert(sodium_is_zero(p.i.sk, sizeof(p.i.sk)));
	ck_assert(sodium_is_zero(p.r.sk, sizeof(p.r.sk)));
	ck_assert(sodium_is_zero(p.i.rx_key, sizeof(p.i.rx_key)));
	ck_assert(sodium_is_zero(p.r.rx_key, sizeof(p.r.rx_key)));
	handshake_fini(&p.i);
	ck_assert(sodium_is_zero((const uint8_t *)&p.i, sizeof(p.i)));
	pair_begin(&p, HANDSHAKE_CONTROL, id_r);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_2(&p), 0);
	p.m[1][5] ^= 1;
	ck_assert_int_eq(pair_3(&p), TALLY_EAUTH);
	ck_assert(sodium_is_zero(p.i.sk, sizeof(p.i.sk)));
	p.m[2][5] ^= 1;
	ck_assert_int_eq(pair_4(&p), TALLY_EAUTH);
	ck_assert(sodium_is_zero(p.r.rx_key, sizeof(p.r.rx_key)));
}
END_TEST

/* Flip each bit of each message. No response may be sent. */
START_TEST(a_changed_byte_is_refused)
{
	for (int which = 0; which < 3; which++) {
		for (size_t at = 0; at < shake_lens[which] * 8; at++) {
			struct pair p;
			int rc = 0;

			pair_init(&p);
			pair_begin(&p, HANDSHAKE_CONTROL, id_r);
			RUN_MUST(pair_1(&p) == 0);
			if (which > 0)
				RUN_MUST(pair_2(&p) == 0);
			if (which > 1)
				RUN_MUST(pair_3(&p) == 0);
			p.m[which][at / 8] ^= (uint8_t)(1u << (at % 8));
			if (which == 0)
				rc = pair_2(&p);
			else if (which == 1)
				rc = pair_3(&p);
			else
				rc = pair_4(&p);
			RUN_MUST(rc == TALLY_EAUTH);
			RUN_MUST(which == 2 || p.len[which + 1] == 0);
			RUN_MUST(
			    (which == 1 ? p.i : p.r).step == HANDSHAKE_FAILED);
		}
	}
}
END_TEST

START_TEST(another_secret_gets_no_byte)
{
	struct pair p;
	uint8_t other[HANDSHAKE_SECRET_LEN] = {1};

	pair_init(&p);
	handshake_keys_init(&p.keys[0], other);
	pair_begin(&p, HANDSHAKE_CONTROL, 0);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_2(&p), TALLY_EAUTH);
	ck_assert_uint_eq(p.len[1], 0);
	ck_assert_uint_eq(p.r.peer_version, 0);
	/* It does not trust the received fields either. */
	pair_init(&p);
	pair_begin(&p, HANDSHAKE_CONTROL, 0);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_2(&p), 0);
	handshake_keys_init(&p.keys[0], other);
	ck_assert_int_eq(pair_3(&p), TALLY_EAUTH);
	ck_assert_uint_eq(p.len[2], 0);
}
END_TEST

/* Both ends report the reason, and the responder has no session. */
static void must_refuse(struct pair *p, enum handshake_channel ch,
    uint64_t requested, const char *why)
{
	pair_begin(p, ch, requested);
	ck_assert_int_eq(pair_1(p), 0);
	ck_assert_int_eq(pair_2(p), TALLY_EAUTH);
	ck_assert_uint_eq(p->len[1], HANDSHAKE_2_LEN);
	ck_assert_int_eq(p->r.step, HANDSHAKE_FAILED);
	ck_assert_int_eq(pair_3(p), TALLY_EAUTH);
	ck_assert_uint_eq(p->len[2], 0);
	ck_assert_str_eq(p->i.why, why);
}

START_TEST(other_clusters_are_refused)
{
	static const char why[] =
	    "belongs to another cluster; moving a node requires a new "
	    "data directory and --join";
	struct pair p;

	pair_init(&p);
	p.party[0].cluster[15] ^= 1;
	must_refuse(&p, HANDSHAKE_CONTROL, id_r, why);
	must_refuse(&p, HANDSHAKE_RAFT, id_r, why);
	/* A responder that is not yet a member refuses members. */
	pair_init(&p);
	memset(p.party[1].cluster, 0, HANDSHAKE_CLUSTER_LEN);
	pair_begin(&p, HANDSHAKE_RAFT, id_r);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_2(&p), TALLY_EAGAIN);
	ck_assert_int_eq(pair_3(&p), TALLY_EAGAIN);
}
END_TEST

START_TEST(guests_have_the_control_channel_only)
{
	struct pair p;

	pair_init(&p);
	memset(p.party[0].cluster, 0, HANDSHAKE_CLUSTER_LEN);
	pair_run(&p, HANDSHAKE_CONTROL, 0);
	ck_assert(p.r.is_guest);
	must_refuse(
	    &p, HANDSHAKE_RAFT, id_r, "serves members of its cluster only");
	must_refuse(
	    &p, HANDSHAKE_BULK, 0, "serves members of its cluster only");
	memset(p.party[1].cluster, 0, HANDSHAKE_CLUSTER_LEN);
	must_refuse(
	    &p, HANDSHAKE_RAFT, id_r, "serves members of its cluster only");
}
END_TEST

START_TEST(ids_are_what_was_asked_for)
{
	struct pair p;

	pair_init(&p);
	must_refuse(&p, HANDSHAKE_CONTROL, id_r + 1,
	    "another node listens at this address");
	p.party[0].id = id_r;
	must_refuse(&p, HANDSHAKE_CONTROL, 0, "has the same id");
	must_refuse(&p, HANDSHAKE_CONTROL, id_r, "has the same id");
	/* A holder of the secret claims an invalid ID. */
	pair_init(&p);
	pair_begin(&p, HANDSHAKE_CONTROL, 0);
	ck_assert_int_eq(pair_1(&p), 0);
	memset(p.m[0] + 24, 0, 8);
	forge(&p, 0);
	ck_assert_int_eq(pair_2(&p), TALLY_EAUTH);
	/* A permissive responder is not the requested node. */
	pair_init(&p);
	pair_begin(&p, HANDSHAKE_CONTROL, id_r);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_2(&p), 0);
	p.m[1][8] ^= 1;
	forge(&p, 1);
	ck_assert_int_eq(pair_3(&p), TALLY_EAUTH);
	ck_assert_str_eq(p.i.why, "another node listens at this address");
	/* It has the initiator's own ID, or none. */
	for (int zero = 0; zero < 2; zero++) {
		pair_begin(&p, HANDSHAKE_CONTROL, 0);
		ck_assert_int_eq(pair_1(&p), 0);
		ck_assert_int_eq(pair_2(&p), 0);
		put_le64(p.m[1] + 8, zero ? 0 : id_i);
		forge(&p, 1);
		ck_assert_int_eq(pair_3(&p), TALLY_EAUTH);
		ck_assert_str_eq(p.i.why, "has the same id");
	}
}
END_TEST

START_TEST(channels_are_known)
{
	struct pair p;

	for (unsigned ch = 0; ch < 256; ch++) {
		pair_init(&p);
		pair_begin(&p, HANDSHAKE_CONTROL, 0);
		RUN_MUST(pair_1(&p) == 0);
		p.m[0][6] = (uint8_t)ch;
		forge(&p, 0);
		if (ch >= HANDSHAKE_RAFT && ch <= HANDSHAKE_BULK) {
			RUN_MUST(pair_2(&p) == 0);
			continue;
		}
		RUN_MUST(pair_2(&p) == TALLY_EAUTH);
		RUN_MUST(strcmp(p.r.why, "requested an unknown channel") == 0);
	}
}
END_TEST

/* An authentic peer of another version: both sides learn which is older. */
START_TEST(versions_are_told)
{
	static const struct {
		uint16_t version;
		const char *why;
	} cases[] = {{0, "too old"}, {HANDSHAKE_VERSION + 1, "too new"},
	    {UINT16_MAX, "too new"}};

	for (size_t i = 0; i < 3; i++) {
		struct pair p;

		pair_init(&p);
		pair_begin(&p, HANDSHAKE_CONTROL, id_r);
		ck_assert_int_eq(pair_1(&p), 0);
		put_le16(p.m[0] + 4, cases[i].version);
		/* Modified in transit, it fails authentication. */
		ck_assert_int_eq(pair_2(&p), TALLY_EAUTH);
		ck_assert_uint_eq(p.len[1], 0);
		forge(&p, 0);
		handshake_init(&p.r, &p.party[1], false, HANDSHAKE_RAFT, 0);
		ck_assert_int_eq(pair_2(&p), TALLY_EVERSION);
		ck_assert_uint_eq(p.len[1], HANDSHAKE_2_LEN);
		ck_assert_str_eq(p.r.why, cases[i].why);
		ck_assert_uint_eq(p.r.peer_version, cases[i].version);
		ck_assert_uint_eq(p.r.peer_id, id_i);
		ck_assert_uint_eq(p.m[1][6], HANDSHAKE_OTHER_VERSION);

		pair_begin(&p, HANDSHAKE_CONTROL, id_r);
		ck_assert_int_eq(pair_1(&p), 0);
		ck_assert_int_eq(pair_2(&p), 0);
		put_le16(p.m[1] + 4, cases[i].version);
		p.m[1][6] = HANDSHAKE_OTHER_VERSION;
		forge(&p, 1);
		ck_assert_int_eq(pair_3(&p), TALLY_EVERSION);
		ck_assert_uint_eq(p.len[2], 0);
		ck_assert_str_eq(p.i.why, cases[i].why);
	}
}
END_TEST

/* An unknown status is also a refusal. */
START_TEST(an_unknown_status_is_a_refusal)
{
	struct pair p;

	for (unsigned status = 1; status < 256; status++) {
		pair_init(&p);
		pair_begin(&p, HANDSHAKE_CONTROL, id_r);
		RUN_MUST(pair_1(&p) == 0);
		RUN_MUST(pair_2(&p) == 0);
		p.m[1][6] = (uint8_t)status;
		forge(&p, 1);
		RUN_MUST(pair_3(&p) == (status == HANDSHAKE_NOT_JOINED
					       ? TALLY_EAGAIN
					       : TALLY_EAUTH));
		RUN_MUST(p.i.why && *p.i.why);
	}
}
END_TEST

START_TEST(an_old_conversation_cannot_be_replayed)
{
	struct pair old, p;

	pair_init(&old);
	pair_run(&old, HANDSHAKE_CONTROL, id_r);
	/* Replayed to a responder, it fails at the final message. */
	pair_init(&p);
	pair_begin(&p, HANDSHAKE_CONTROL, id_r);
	ck_assert_int_eq(pair_step(&p.r, &old, 0, 1, &p), 0);
	ck_assert(memcmp(p.m[1], old.m[1], HANDSHAKE_2_LEN) != 0);
	ck_assert_int_eq(pair_step(&p.r, &old, 2, -1, &p), TALLY_EAUTH);
	/* Replayed to an initiator. */
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_step(&p.i, &old, 1, 2, &p), TALLY_EAUTH);
	ck_assert_uint_eq(p.len[2], 0);
}
END_TEST

START_TEST(a_mirror_is_refused)
{
	struct pair p;
	struct handshake self;
	uint8_t out[HANDSHAKE_MESSAGE_MAX];
	size_t len;

	/* The initiator's message is reflected as the response. */
	pair_init(&p);
	pair_begin(&p, HANDSHAKE_CONTROL, id_r);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_step(&p.i, &p, 0, 2, &p), TALLY_EAUTH);
	ck_assert_uint_eq(p.len[2], 0);
	/* Its own listener refuses to act as a relay. */
	pair_begin(&p, HANDSHAKE_CONTROL, 0);
	ck_assert_int_eq(pair_1(&p), 0);
	handshake_init(&self, &p.party[0], false, HANDSHAKE_RAFT, 0);
	ck_assert_int_eq(handshake_step(&self,
			     tally_bytes(p.m[0], HANDSHAKE_1_LEN), out, &len),
	    TALLY_EAUTH);
	/* The response is used as a first message. */
	pair_begin(&p, HANDSHAKE_CONTROL, id_r);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_2(&p), 0);
	handshake_init(&self, &p.party[1], false, HANDSHAKE_RAFT, 0);
	ck_assert_int_eq(handshake_step(&self,
			     tally_bytes(p.m[1], HANDSHAKE_1_LEN), out, &len),
	    TALLY_EAUTH);
	ck_assert_uint_eq(len, 0);
}
END_TEST

/* Messages of concurrent handshakes are not interchangeable. */
START_TEST(conversations_cannot_be_mixed)
{
	struct pair p, q;

	pair_init(&p);
	pair_init(&q);
	pair_begin(&p, HANDSHAKE_CONTROL, id_r);
	pair_begin(&q, HANDSHAKE_CONTROL, id_r);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_1(&q), 0);
	ck_assert_int_eq(pair_2(&p), 0);
	ck_assert_int_eq(pair_2(&q), 0);
	ck_assert_int_eq(pair_3(&q), 0);
	ck_assert_int_eq(pair_step(&p.i, &q, 1, 2, &p), TALLY_EAUTH);
	ck_assert_int_eq(pair_step(&p.r, &q, 2, -1, &p), TALLY_EAUTH);
}
END_TEST

/* An ephemeral key of small order would give a session key that an outsider
 * knows; only an insider could send one. */
START_TEST(weak_keys_are_refused)
{
	struct pair p;

	pair_init(&p);
	pair_begin(&p, HANDSHAKE_CONTROL, id_r);
	ck_assert_int_eq(pair_1(&p), 0);
	memset(p.m[0] + 40, 0, 32);
	forge(&p, 0);
	ck_assert_int_eq(pair_2(&p), TALLY_EAUTH);
	ck_assert_uint_eq(p.len[1], 0);
	pair_begin(&p, HANDSHAKE_CONTROL, id_r);
	ck_assert_int_eq(pair_1(&p), 0);
	ck_assert_int_eq(pair_2(&p), 0);
	memset(p.m[1] + 16, 0, 32);
	forge(&p, 1);
	ck_assert_int_eq(pair_3(&p), TALLY_EAUTH);
	ck_assert_uint_eq(p.len[2], 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    vectors,
	    both_learn_who_the_other_is,
	    keys_are_fresh,
	    secrets_are_wiped,
	    a_changed_byte_is_refused,
	    another_secret_gets_no_byte,
	    other_clusters_are_refused,
	    guests_have_the_control_channel_only,
	    ids_are_what_was_asked_for,
	    channels_are_known,
	    versions_are_told,
	    an_unknown_status_is_a_refusal,
	    an_old_conversation_cannot_be_replayed,
	    a_mirror_is_refused,
	    conversations_cannot_be_mixed,
	    weak_keys_are_refused,
	};

	return RUN_TESTS("shake", tests);
}
