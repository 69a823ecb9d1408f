// SPDX-License-Identifier: Apache-2.0
/*
 * Input of the peer transport: handshakes from peers with and without the
 * secret, frames, message headers, and reassembled requests and responses. The
 * first byte selects the parser.
 */
#include <config.h>

#include "wire/handshake.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/transport/transport_priv.h"
#include "wire/frame.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_CALLS = 4, FUZZ_REQS_MAX = 64, FUZZ_MAC = 72 };

static struct handshake_keys fuzz_keys;
static struct handshake_party fuzz_party[2];
static struct transport fuzz_link;

static void fuzz_setup(void)
{
	static const uint8_t secret[HANDSHAKE_SECRET_LEN] = {1};

	if (fuzz_party[0].keys)
		return;
	tally_assert(sodium_init() >= 0);
	handshake_keys_init(&fuzz_keys, secret);
	for (int i = 0; i < 2; i++) {
		fuzz_party[i].keys = &fuzz_keys;
		fuzz_party[i].id = (uint64_t)i + 1;
		fuzz_party[i].cluster[0] = 0xc1;
	}
}

/* XOR the input into a correct message. */
static void fuzz_mix(uint8_t *m, size_t len, struct tally_reader *in)
{
	for (size_t i = 0; i < len && in->left; i++)
		m[i] ^= rd_u8(in);
}

static void fuzz_mac(const uint8_t *one, uint8_t *m, int which)
{
	uint8_t all[HANDSHAKE_1_LEN + FUZZ_MAC];
	size_t len = which ? sizeof(all) : FUZZ_MAC;

	memcpy(all, one, which ? HANDSHAKE_1_LEN : FUZZ_MAC);
	memcpy(all + len - FUZZ_MAC, m, FUZZ_MAC);
	(void)crypto_generichash(
	    m + FUZZ_MAC, 32, all, len, fuzz_keys.k[which], HANDSHAKE_KEY_LEN);
}

/* Run one step. A failure has a reason, and the output is bounded. */
static int fuzz_step(struct handshake *s, const uint8_t *in, uint8_t *out)
{
	size_t len;
	int rc =
	    handshake_step(s, tally_bytes(in, handshake_want(s)), out, &len);

	tally_assert(len <= HANDSHAKE_MESSAGE_MAX);
	tally_assert(rc == 0 || rc == TALLY_EAUTH || rc == TALLY_EVERSION ||
		     rc == TALLY_EAGAIN);
	tally_assert(rc == 0 || s->why);
	tally_assert((rc != 0) == (s->step == HANDSHAKE_FAILED));
	return rc;
}

/* Modify each message of a handshake. An insider also corrects the MACs. */
static void fuzz_handshake(struct tally_reader in, bool is_insider)
{
	uint8_t m[3][HANDSHAKE_MESSAGE_MAX], none[HANDSHAKE_MESSAGE_MAX];
	uint8_t before[HANDSHAKE_1_LEN];
	struct handshake i, r;
	int rc;

	handshake_init(&i, &fuzz_party[0], true, HANDSHAKE_CONTROL, 0);
	handshake_init(&r, &fuzz_party[1], false, HANDSHAKE_RAFT, 0);
	tally_assert(fuzz_step(&i, NULL, m[0]) == 0);
	memcpy(before, m[0], sizeof(before));
	fuzz_mix(m[0], HANDSHAKE_1_LEN, &in);
	if (is_insider)
		fuzz_mac(m[0], m[0], 0);
	rc = fuzz_step(&r, m[0], m[1]);
	tally_assert(is_insider || rc == TALLY_EAUTH ||
		     memcmp(before, m[0], sizeof(before)) == 0);
	if (rc == 0) {
		fuzz_mix(m[1], HANDSHAKE_2_LEN, &in);
		if (is_insider)
			fuzz_mac(before, m[1], 1);
		rc = fuzz_step(&i, m[1], m[2]);
	}
	if (rc == 0) {
		fuzz_mix(m[2], HANDSHAKE_3_LEN, &in);
		(void)fuzz_step(&r, m[2], none);
	}
	handshake_fini(&i);
	handshake_fini(&r);
}

static void fuzz_frames(struct tally_bytes in)
{
	static uint8_t plain[FRAME_MAX];
	static const uint8_t key[32] = {2};
	static const uint8_t header[24] = {3};
	frame_state rx;
	size_t len, used = 1;

	(void)crypto_secretstream_xchacha20poly1305_init_pull(&rx, header, key);
	while (used) {
		if (frame_open(&rx, in, plain, &len, &used))
			return;
		tally_assert(used <= in.len && len <= FRAME_MAX);
		tally_assert(used == 0 || len + FRAME_OVERHEAD == used);
		in.p += used;
		in.len -= used;
	}
}

static void fuzz_head(struct tally_bytes in)
{
	uint8_t again[FRAME_HEAD_LEN];
	struct frame_head h;

	if (frame_head_decode(in, &h))
		return;
	frame_head_encode(&h, again);
	tally_assert(tally_bytes_eq(in, tally_bytes(again, sizeof(again))));
}

/* --- messages */

static struct transport_req *fuzz_reqs[FUZZ_REQS_MAX];
static unsigned fuzz_nreqs;

static void on_fuzz_request(struct transport_req *r, void *arg)
{
	(void)arg;
	fuzz_reqs[fuzz_nreqs++] = r;
}

static void on_fuzz_answer(int err, struct tally_bytes body, void *arg)
{
	static volatile uint8_t sum;

	(void)arg;
	tally_assert(err <= 0);
	for (size_t i = 0; i < body.len; i++)
		sum = (uint8_t)(sum ^ body.p[i]);
}

static struct transport_conn *fuzz_conn_new(bool is_initiator)
{
	struct transport_conn *c = tally_new(struct transport_conn);

	fuzz_link.opts.on_request = on_fuzz_request;
	fuzz_link.is_stopped = true; /* discard responses */
	list_init(&fuzz_link.dirty);
	list_init(&fuzz_link.failed);
	(void)pthread_mutex_init(&fuzz_link.lock, NULL);
	atomic_store(&fuzz_link.refs, 1);
	c->transport = &fuzz_link;
	c->state = TRANSPORT_OPEN;
	c->is_initiator = is_initiator;
	list_init(&c->dirty);
	c->rpc = tally_new(struct transport_rpc);
	list_init(&c->rpc->calls);
	list_init(&c->rpc->reqs);
	list_init(&c->rpc->replies);
	for (unsigned i = 0; is_initiator && i < FUZZ_CALLS; i++) {
		struct transport_call_full *call =
		    tally_new(struct transport_call_full);

		*call = (struct transport_call_full){
		    .transport = &fuzz_link, .id = i, .cb = on_fuzz_answer};
		list_add_tail(&c->rpc->calls, &call->node);
		c->rpc->ncalls++;
	}
	return c;
}

static void fuzz_conn_free(struct transport_conn *c)
{
	struct list *calls = &c->rpc->calls;

	for (struct list *n = list_pop(calls); n; n = list_pop(calls))
		free(list_of(n, struct transport_call_full, node));
	list_init(&c->dirty);
	c->state = TRANSPORT_CLOSED;
	transport_req_detach(c);
	while (fuzz_nreqs)
		transport_reply(
		    fuzz_reqs[--fuzz_nreqs], 0, tally_bytes(NULL, 0));
	tally_assert(atomic_load(&fuzz_link.refs) == 1);
	free(c->rpc->body);
	free(c->rpc);
	free(c);
}

/* Plain frames: u16 length, then bytes; where those are missing, zeros. */
static void fuzz_messages(struct tally_reader in, bool is_initiator)
{
	static uint8_t plain[FRAME_MAX];
	struct transport_conn *c = fuzz_conn_new(is_initiator);
	int rc = 0;

	while (rc == 0 && in.left && fuzz_nreqs < FUZZ_REQS_MAX) {
		size_t len = 1 + (size_t)rd_le16(&in);
		size_t have = in.bad ? 0 : len < in.left ? len : in.left;
		struct tally_bytes b = {plain, len};

		memset(plain, 0, len);
		if (have)
			memcpy(plain, rd_bytes(&in, have).p, have);
		rc = is_initiator ? transport_call_deliver(c, b)
				  : transport_req_deliver(c, b);
	}
	fuzz_conn_free(c);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_reader in = tally_reader(data, size);
	uint8_t mode = rd_u8(&in);

	fuzz_setup();
	switch (mode % 6) {
	case 0:
		fuzz_handshake(in, false);
		break;
	case 1:
		fuzz_handshake(in, true);
		break;
	case 2:
		fuzz_frames(tally_bytes(in.p, in.left));
		break;
	case 3:
		fuzz_head(tally_bytes(in.p, in.left));
		break;
	case 4:
		fuzz_messages(in, false);
		break;
	default:
		fuzz_messages(in, true);
		break;
	}
	return 0;
}
