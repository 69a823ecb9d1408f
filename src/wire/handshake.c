// SPDX-License-Identifier: Apache-2.0
/*
 * The peer handshake state machine.
 */
#include <config.h>

#include "wire/handshake.h"

#include <string.h>

/* Field offsets within each message (doc/FORMAT.md). The transcript is the
 * three messages concatenated. */
enum {
	S_MAGIC = 0,
	S_VERSION = 4,
	S1_CHANNEL = 6,
	S1_CLUSTER = 8,
	S1_ID = 24,
	S1_PEER_ID = 32,
	S1_PK = 40,
	S1_MAC = 72,
	S2_STATUS = 6,
	S2_ID = 8,
	S2_PK = 16,
	S2_HEADER = 48,
	S2_MAC = 72,
	S3_HEADER = 0,
	S3_MAC = 24,
	HANDSHAKE_MAC_LEN = 32,
	HANDSHAKE_MAGIC_LEN = 4,
	HANDSHAKE_AT_2 = HANDSHAKE_1_LEN,
	HANDSHAKE_AT_3 = HANDSHAKE_1_LEN + HANDSHAKE_2_LEN,
};

_Static_assert(S1_MAC + HANDSHAKE_MAC_LEN == HANDSHAKE_1_LEN, "HANDSHAKE_1");
_Static_assert(S2_MAC + HANDSHAKE_MAC_LEN == HANDSHAKE_2_LEN, "HANDSHAKE_2");
_Static_assert(S3_MAC + HANDSHAKE_MAC_LEN == HANDSHAKE_3_LEN, "HANDSHAKE_3");
_Static_assert(S1_PK + crypto_kx_PUBLICKEYBYTES == S1_MAC, "HANDSHAKE_1");
_Static_assert(
    S2_HEADER + crypto_secretstream_xchacha20poly1305_HEADERBYTES == S2_MAC,
    "HANDSHAKE_2");

static const uint8_t handshake_magic_1[HANDSHAKE_MAGIC_LEN] = {
    'T', 'L', 'Y', '1'};
static const uint8_t handshake_magic_2[HANDSHAKE_MAGIC_LEN] = {
    'T', 'L', 'Y', '2'};
static const uint8_t handshake_guest[HANDSHAKE_CLUSTER_LEN];

/* Derived keys: one MAC key per message, and one for the session keys. */
enum handshake_key {
	HANDSHAKE_K1,
	HANDSHAKE_K2,
	HANDSHAKE_K3,
	HANDSHAKE_K_SESSION
};

void handshake_keys_init(
    struct handshake_keys *k, const uint8_t secret[HANDSHAKE_SECRET_LEN])
{
	static const char context[] = "tallylnk";

	_Static_assert(sizeof(context) == crypto_kdf_CONTEXTBYTES + 1, "kdf");
	_Static_assert(
	    (int)HANDSHAKE_SECRET_LEN == (int)crypto_kdf_KEYBYTES, "kdf");
	for (unsigned i = 0; i < 4; i++)
		(void)crypto_kdf_derive_from_key(
		    k->k[i], HANDSHAKE_KEY_LEN, i + 1, context, secret);
}

void handshake_keys_fini(struct handshake_keys *k)
{
	sodium_memzero(k, sizeof(*k));
}

void handshake_init(struct handshake *s, const struct handshake_party *self,
    bool is_initiator, enum handshake_channel channel, uint64_t peer_id)
{
	tally_assert(self->id != 0);
	*s = (struct handshake){
	    .is_initiator = is_initiator,
	    .step = is_initiator ? HANDSHAKE_BEGIN : HANDSHAKE_WAIT_1,
	    .channel = channel,
	    .peer_id = peer_id,
	    .self = *self,
	};
}

void handshake_fini(struct handshake *s)
{
	sodium_memzero(s, sizeof(*s));
}

size_t handshake_want(const struct handshake *s)
{
	switch (s->step) {
	case HANDSHAKE_WAIT_1:
		return HANDSHAKE_1_LEN;
	case HANDSHAKE_WAIT_2:
		return HANDSHAKE_2_LEN;
	case HANDSHAKE_WAIT_3:
		return HANDSHAKE_3_LEN;
	case HANDSHAKE_BEGIN:
	case HANDSHAKE_DONE:
	case HANDSHAKE_FAILED:
		break;
	}
	return 0;
}

static int handshake_fail(struct handshake *s, int err, const char *why)
{
	s->step = HANDSHAKE_FAILED;
	s->why = why;
	sodium_memzero(s->sk, sizeof(s->sk));
	sodium_memzero(s->rx_key, sizeof(s->rx_key));
	return err;
}

/* Compute the MAC of the first len bytes of the transcript. */
static void handshake_mac(const struct handshake *s, enum handshake_key key,
    size_t len, uint8_t out[HANDSHAKE_MAC_LEN])
{
	(void)crypto_generichash(out, HANDSHAKE_MAC_LEN, s->transcript, len,
	    s->self.keys->k[key], HANDSHAKE_KEY_LEN);
}

/* Verify the MAC that follows the first len bytes of the transcript. */
static bool handshake_mac_ok(
    const struct handshake *s, enum handshake_key key, size_t len)
{
	uint8_t mac[HANDSHAKE_MAC_LEN];

	handshake_mac(s, key, len, mac);
	return sodium_memcmp(mac, s->transcript + len, sizeof(mac)) == 0;
}

/* Derive a session key: BLAKE2b-256, keyed from the secret, over the crypto_kx
 * key and the transcript up to the responder's ephemeral key. */
static void handshake_session(const struct handshake *s, const uint8_t *kx,
    uint8_t out[HANDSHAKE_KEY_LEN])
{
	uint8_t in[HANDSHAKE_KEY_LEN + HANDSHAKE_AT_2 + S2_HEADER];

	memcpy(in, kx, HANDSHAKE_KEY_LEN);
	memcpy(
	    in + HANDSHAKE_KEY_LEN, s->transcript, HANDSHAKE_AT_2 + S2_HEADER);
	(void)crypto_generichash(out, HANDSHAKE_KEY_LEN, in, sizeof(in),
	    s->self.keys->k[HANDSHAKE_K_SESSION], HANDSHAKE_KEY_LEN);
	sodium_memzero(in, sizeof(in));
}

/* Derive both session keys. Returns false if the peer's ephemeral key is
 * weak. */
static bool handshake_agree(
    struct handshake *s, uint8_t tx_key[HANDSHAKE_KEY_LEN])
{
	const uint8_t *i_pk = s->transcript + S1_PK;
	const uint8_t *r_pk = s->transcript + HANDSHAKE_AT_2 + S2_PK;
	uint8_t kx_rx[HANDSHAKE_KEY_LEN], kx_tx[HANDSHAKE_KEY_LEN];
	int rc;

	if (s->is_initiator)
		rc = crypto_kx_client_session_keys(
		    kx_rx, kx_tx, i_pk, s->sk, r_pk);
	else
		rc = crypto_kx_server_session_keys(
		    kx_rx, kx_tx, r_pk, s->sk, i_pk);
	sodium_memzero(s->sk, sizeof(s->sk));
	if (rc == 0) {
		handshake_session(s, kx_tx, tx_key);
		handshake_session(s, kx_rx, s->rx_key);
	}
	sodium_memzero(kx_rx, sizeof(kx_rx));
	sodium_memzero(kx_tx, sizeof(kx_tx));
	return rc == 0;
}

static bool handshake_begin_tx(struct handshake *s, uint8_t *out_header)
{
	uint8_t tx_key[HANDSHAKE_KEY_LEN];
	bool ok = handshake_agree(s, tx_key);

	if (ok)
		(void)crypto_secretstream_xchacha20poly1305_init_push(
		    &s->tx, out_header, tx_key);
	sodium_memzero(tx_key, sizeof(tx_key));
	return ok;
}

static bool handshake_begin_rx(struct handshake *s, const uint8_t *header)
{
	int rc = crypto_secretstream_xchacha20poly1305_init_pull(
	    &s->rx, header, s->rx_key);

	sodium_memzero(s->rx_key, sizeof(s->rx_key));
	return rc == 0;
}

/* --- the initiator */

static size_t handshake_send_1(struct handshake *s, uint8_t *out)
{
	uint8_t *m = s->transcript;

	memcpy(m + S_MAGIC, handshake_magic_1, HANDSHAKE_MAGIC_LEN);
	put_le16(m + S_VERSION, HANDSHAKE_VERSION);
	m[S1_CHANNEL] = (uint8_t)s->channel;
	memcpy(m + S1_CLUSTER, s->self.cluster, HANDSHAKE_CLUSTER_LEN);
	put_le64(m + S1_ID, s->self.id);
	put_le64(m + S1_PEER_ID, s->peer_id);
	(void)crypto_kx_keypair(m + S1_PK, s->sk);
	handshake_mac(s, HANDSHAKE_K1, S1_MAC, m + S1_MAC);
	memcpy(out, m, HANDSHAKE_1_LEN);
	s->step = HANDSHAKE_WAIT_2;
	return HANDSHAKE_1_LEN;
}

static const char handshake_other_cluster[] =
    "belongs to another cluster; moving a node requires a new "
    "data directory and --join";

static const char *handshake_status_text(unsigned status)
{
	static const char *const texts[] = {
	    [HANDSHAKE_OK] = "",
	    [HANDSHAKE_OTHER_VERSION] = "uses another protocol version",
	    [HANDSHAKE_OTHER_CLUSTER] = handshake_other_cluster,
	    [HANDSHAKE_OTHER_ID] = "another node listens at this address",
	    [HANDSHAKE_SAME_ID] = "has the same id",
	    [HANDSHAKE_NO_CHANNEL] = "does not support the channel",
	    [HANDSHAKE_NO_GUEST] = "serves members of its cluster only",
	    [HANDSHAKE_NOT_JOINED] = "the node has not joined a cluster yet",
	};

	return status < sizeof(texts) / sizeof(texts[0])
		   ? texts[status]
		   : "refused with an unknown status";
}

static const char *handshake_version_text(uint16_t version)
{
	return version < HANDSHAKE_VERSION ? "too old" : "too new";
}

/* Verify the responder's MAC, version, status and id. */
static int handshake_check_2(struct handshake *s)
{
	const uint8_t *m = s->transcript + HANDSHAKE_AT_2;
	uint64_t id = get_le64(m + S2_ID);
	uint64_t expected = s->peer_id;

	if (memcmp(m + S_MAGIC, handshake_magic_2, HANDSHAKE_MAGIC_LEN) != 0 ||
	    !handshake_mac_ok(s, HANDSHAKE_K2, HANDSHAKE_AT_2 + S2_MAC))
		return handshake_fail(s, TALLY_EAUTH, "has another secret");
	s->peer_version = get_le16(m + S_VERSION);
	s->peer_id = id;
	if (s->peer_version != HANDSHAKE_VERSION)
		return handshake_fail(
		    s, TALLY_EVERSION, handshake_version_text(s->peer_version));
	if (m[S2_STATUS] != HANDSHAKE_OK)
		return handshake_fail(s,
		    m[S2_STATUS] == HANDSHAKE_NOT_JOINED ? TALLY_EAGAIN
							 : TALLY_EAUTH,
		    handshake_status_text(m[S2_STATUS]));
	if (expected && id != expected)
		return handshake_fail(
		    s, TALLY_EAUTH, handshake_status_text(HANDSHAKE_OTHER_ID));
	if (id == 0 || id == s->self.id)
		return handshake_fail(
		    s, TALLY_EAUTH, handshake_status_text(HANDSHAKE_SAME_ID));
	return 0;
}

static int handshake_take_2(struct handshake *s, uint8_t *out, size_t *out_len)
{
	uint8_t *m = s->transcript + HANDSHAKE_AT_3;
	int rc = handshake_check_2(s);

	if (rc)
		return rc;
	if (!handshake_begin_tx(s, m + S3_HEADER) ||
	    !handshake_begin_rx(s, s->transcript + HANDSHAKE_AT_2 + S2_HEADER))
		return handshake_fail(s, TALLY_EAUTH, "has a weak key");
	handshake_mac(s, HANDSHAKE_K3, HANDSHAKE_AT_3 + S3_MAC, m + S3_MAC);
	memcpy(out, m, HANDSHAKE_3_LEN);
	*out_len = HANDSHAKE_3_LEN;
	s->step = HANDSHAKE_DONE;
	return 0;
}

/* --- the responder */

/* Choose the status for an authentic HANDSHAKE_1. */
static enum handshake_status handshake_check_1(struct handshake *s)
{
	const uint8_t *m = s->transcript;
	uint64_t expected = get_le64(m + S1_PEER_ID);
	uint8_t channel = m[S1_CHANNEL];

	s->peer_version = get_le16(m + S_VERSION);
	s->peer_id = get_le64(m + S1_ID);
	s->is_guest =
	    memcmp(m + S1_CLUSTER, handshake_guest, HANDSHAKE_CLUSTER_LEN) == 0;
	if (s->peer_version != HANDSHAKE_VERSION)
		return HANDSHAKE_OTHER_VERSION;
	if (channel < HANDSHAKE_RAFT || channel > HANDSHAKE_BULK)
		return HANDSHAKE_NO_CHANNEL;
	s->channel = (enum handshake_channel)channel;
	if (s->is_guest && s->channel != HANDSHAKE_CONTROL)
		return HANDSHAKE_NO_GUEST;
	if (!s->is_guest &&
	    sodium_is_zero(s->self.cluster, HANDSHAKE_CLUSTER_LEN))
		return HANDSHAKE_NOT_JOINED;
	if (!s->is_guest &&
	    memcmp(m + S1_CLUSTER, s->self.cluster, HANDSHAKE_CLUSTER_LEN) != 0)
		return HANDSHAKE_OTHER_CLUSTER;
	if (expected && expected != s->self.id)
		return HANDSHAKE_OTHER_ID;
	if (s->peer_id == 0 || s->peer_id == s->self.id)
		return HANDSHAKE_SAME_ID;
	return HANDSHAKE_OK;
}

/* Fail with a reason worded from the responder's side. */
static int handshake_refuse(struct handshake *s, enum handshake_status status)
{
	if (status == HANDSHAKE_OTHER_VERSION)
		return handshake_fail(
		    s, TALLY_EVERSION, handshake_version_text(s->peer_version));
	if (status == HANDSHAKE_NOT_JOINED)
		return handshake_fail(
		    s, TALLY_EAGAIN, "this node has not joined a cluster yet");
	if (status == HANDSHAKE_OTHER_ID)
		return handshake_fail(s, TALLY_EAUTH, "expected another node");
	if (status == HANDSHAKE_NO_GUEST)
		return handshake_fail(
		    s, TALLY_EAUTH, "has not joined a cluster yet");
	if (status == HANDSHAKE_NO_CHANNEL)
		return handshake_fail(
		    s, TALLY_EAUTH, "requested an unknown channel");
	return handshake_fail(s, TALLY_EAUTH, handshake_status_text(status));
}

/* Authenticate the initiator with the current or the previous secret. */
static bool handshake_authenticate(struct handshake *s)
{
	if (handshake_mac_ok(s, HANDSHAKE_K1, S1_MAC))
		return true;
	if (!s->self.old)
		return false;
	s->self.keys = s->self.old;
	return handshake_mac_ok(s, HANDSHAKE_K1, S1_MAC);
}

static int handshake_take_1(struct handshake *s, uint8_t *out, size_t *out_len)
{
	uint8_t *m = s->transcript + HANDSHAKE_AT_2;
	enum handshake_status status;

	if (memcmp(s->transcript, handshake_magic_1, HANDSHAKE_MAGIC_LEN) !=
		0 ||
	    !handshake_authenticate(s))
		return handshake_fail(s, TALLY_EAUTH, "has another secret");
	status = handshake_check_1(s);
	memcpy(m + S_MAGIC, handshake_magic_2, HANDSHAKE_MAGIC_LEN);
	put_le16(m + S_VERSION, HANDSHAKE_VERSION);
	m[S2_STATUS] = (uint8_t)status;
	put_le64(m + S2_ID, s->self.id);
	(void)crypto_kx_keypair(m + S2_PK, s->sk);
	if (status == HANDSHAKE_OK && !handshake_begin_tx(s, m + S2_HEADER))
		return handshake_fail(s, TALLY_EAUTH, "has a weak key");
	handshake_mac(s, HANDSHAKE_K2, HANDSHAKE_AT_2 + S2_MAC, m + S2_MAC);
	memcpy(out, m, HANDSHAKE_2_LEN);
	*out_len = HANDSHAKE_2_LEN;
	if (status != HANDSHAKE_OK)
		return handshake_refuse(s, status);
	s->step = HANDSHAKE_WAIT_3;
	return 0;
}

static int handshake_take_3(struct handshake *s)
{
	if (!handshake_mac_ok(s, HANDSHAKE_K3, HANDSHAKE_AT_3 + S3_MAC))
		return handshake_fail(
		    s, TALLY_EAUTH, "has not finished its handshake");
	if (!handshake_begin_rx(s, s->transcript + HANDSHAKE_AT_3 + S3_HEADER))
		return handshake_fail(s, TALLY_EAUTH, "has a weak key");
	s->step = HANDSHAKE_DONE;
	return 0;
}

int handshake_step(struct handshake *s, struct tally_bytes in,
    uint8_t out[HANDSHAKE_MESSAGE_MAX], size_t *out_len)
{
	*out_len = 0;
	tally_assert(in.len == handshake_want(s));
	switch (s->step) {
	case HANDSHAKE_BEGIN:
		*out_len = handshake_send_1(s, out);
		return 0;
	case HANDSHAKE_WAIT_1:
		memcpy(s->transcript, in.p, in.len);
		return handshake_take_1(s, out, out_len);
	case HANDSHAKE_WAIT_2:
		memcpy(s->transcript + HANDSHAKE_AT_2, in.p, in.len);
		return handshake_take_2(s, out, out_len);
	case HANDSHAKE_WAIT_3:
		memcpy(s->transcript + HANDSHAKE_AT_3, in.p, in.len);
		return handshake_take_3(s);
	case HANDSHAKE_DONE:
	case HANDSHAKE_FAILED:
		break;
	}
	tally_panic(__FILE__, __LINE__, "handshake step after completion");
}
