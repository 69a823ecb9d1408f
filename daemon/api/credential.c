// SPDX-License-Identifier: Apache-2.0
/* Issues and verifies credentials. One consists of CREDENTIAL_PREFIX, the ID of
 * its key in hexadecimal, "_", and these fields in base64:
 *
 *     the keyed BLAKE2b of the key's ID, the key's hash and the other fields
 *     le64 generation of the keyring, le64 time of issue, u8 is_read_only
 *     u8 length and name of the user, and the value of X-Tally-Caller
 */
#include <config.h>

#include "daemon/api/credential.h"

#include <sodium.h>
#include <stdlib.h>

#include "daemon/cluster/rotation.h"
#include "daemon/util/cluster_clock.h"

enum {
	MAC_LEN = crypto_generichash_BYTES,
	VARIANT = sodium_base64_VARIANT_URLSAFE_NO_PADDING,
	ID_AT = sizeof(CREDENTIAL_PREFIX) - 1,
};

static void get_keys(const struct host *h, struct rotation_keys *out)
{
	static struct rotation_keys standalone;

	if (h->parts.rotation) {
		rotation_credential_keys(h->parts.rotation, out);
		return;
	}
	if (!standalone.count)
		randombytes_buf(
		    standalone.keys[standalone.count++], SECRET_LEN);
	*out = standalone;
}

static void compute_mac(const uint8_t secret[SECRET_LEN],
    const struct stored_key *key, struct tally_bytes fields,
    uint8_t out[MAC_LEN])
{
	crypto_generichash_state state;

	(void)crypto_generichash_init(&state, secret, SECRET_LEN, MAC_LEN);
	(void)crypto_generichash_update(&state, key->id.bytes, APIKEY_ID_LEN);
	(void)crypto_generichash_update(
	    &state, key->record.hash, APIKEY_HASH_LEN);
	(void)crypto_generichash_update(&state, fields.p, fields.len);
	(void)crypto_generichash_final(&state, out, MAC_LEN);
}

static struct tally_bytes fields_of(struct tally_bytes raw)
{
	return tally_bytes(raw.p + MAC_LEN, raw.len - MAC_LEN);
}

static void put_text(
    struct request *r, struct tally_bytes raw, struct tally_buf *out)
{
	const size_t size = sodium_base64_encoded_len(raw.len, VARIANT);
	char *text = arena_alloc(&r->arena, size);
	struct key_name id;

	(void)key_name(r->client.key, &id);
	tally_buf_printf(out, CREDENTIAL_PREFIX "%s_", id.text);
	tally_buf_str(
	    out, sodium_bin2base64(text, size, raw.p, raw.len, VARIANT));
}

int credential_issue(
    struct request *r, const struct credential *c, struct tally_buf *out)
{
	static const uint8_t no_mac[MAC_LEN];
	struct tally_buf raw = tally_buf(HTTP_HEAD_MAX);
	struct rotation_keys keys;
	struct stored_key key;
	struct store_txn *t;
	int err = host_snapshot_latest(r->host, &t);

	if (!err)
		err = key_find(t, r->client.key, &key);
	if (err)
		return err;
	get_keys(r->host, &keys);
	tally_buf_put(&raw, no_mac, MAC_LEN);
	tally_buf_le64(&raw, keys.generation);
	tally_buf_le64(&raw, (uint64_t)c->issued_ms);
	tally_buf_u8(&raw, c->is_read_only);
	tally_buf_u8(&raw, (uint8_t)c->user.len);
	tally_buf_put(&raw, c->user.p, c->user.len);
	tally_buf_put(&raw, c->caller.p, c->caller.len);
	err = raw.err;
	if (!err) {
		compute_mac(keys.keys[0], &key,
		    fields_of(tally_buf_bytes(&raw)), raw.p);
		put_text(r, tally_buf_bytes(&raw), out);
	}
	tally_buf_fini(&raw);
	return err;
}

bool credential_parse_id(struct tally_bytes text, struct key_id *out)
{
	text = apikey_strip(text);
	return apikey_is_credential(text) &&
	       text.p[CREDENTIAL_KEY_LEN - 1] == '_' &&
	       key_parse_id(
		   tally_bytes(text.p + ID_AT, (size_t)2 * APIKEY_ID_LEN), out);
}

/* Returns no bytes if the text is malformed. */
static struct tally_bytes decode(struct request *r, struct tally_bytes text)
{
	uint8_t *raw = arena_alloc(&r->arena, text.len);
	size_t len;

	if (sodium_base642bin(raw, text.len,
		(const char *)text.p + CREDENTIAL_KEY_LEN,
		text.len - CREDENTIAL_KEY_LEN, NULL, &len, NULL, VARIANT))
		len = 0;
	return tally_bytes(raw, len);
}

static bool is_authentic(const struct rotation_keys *keys,
    const struct stored_key *key, struct tally_bytes raw)
{
	uint8_t mac[MAC_LEN];

	for (unsigned i = 0; i < keys->count; i++) {
		compute_mac(keys->keys[i], key, fields_of(raw), mac);
		if (sodium_memcmp(mac, raw.p, MAC_LEN) == 0)
			return true;
	}
	return false;
}

/* A clock that was ahead must not have issued one that lasts longer. */
static bool is_current(int64_t issued_ms)
{
	const int64_t now_ms = cluster_clock_ns() / NS_PER_MS;

	return issued_ms > now_ms - CREDENTIAL_LIFETIME_MS &&
	       issued_ms < now_ms + CREDENTIAL_LIFETIME_MS;
}

static int refuse(struct request *r)
{
	return request_fail(r, TALLY_EAUTH,
	    "the credential has expired or is invalid; read a new one from ctl/credential of the host's mount");
}

int credential_verify(
    struct request *r, struct store_txn *t, struct credential *out)
{
	const struct tally_bytes raw =
	    decode(r, apikey_strip(r->headers.authorization));
	struct tally_reader in = tally_reader(raw.p, raw.len);
	struct rotation_keys keys;
	struct stored_key key;
	uint64_t generation;
	int err;

	(void)rd_bytes(&in, MAC_LEN);
	generation = rd_le64(&in);
	out->issued_ms = (int64_t)rd_le64(&in);
	out->is_read_only = rd_u8(&in);
	out->user = rd_bytes(&in, rd_u8(&in));
	out->caller = rd_bytes(&in, in.left);
	if (in.bad || !is_current(out->issued_ms))
		return refuse(r);
	err = key_find(t, r->client.key, &key);
	if (err)
		return err;
	get_keys(r->host, &keys);
	if (generation > keys.generation)
		return request_fail(r, TALLY_EAGAIN,
		    "this node has not received the new cluster secret yet; try again");
	return is_authentic(&keys, &key, raw) ? 0 : refuse(r);
}
