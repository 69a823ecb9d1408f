// SPDX-License-Identifier: Apache-2.0
/* Lookup and verification of API keys. */
#include <config.h>

#include "daemon/service/key_store.h"

#include <sodium.h>

#include "daemon/util/cluster_clock.h"

struct tally_bytes key_name(struct key_id id, struct key_name *buf)
{
	return tally_bytes_str(sodium_bin2hex(
	    buf->text, sizeof(buf->text), id.bytes, sizeof(id.bytes)));
}

struct tally_bytes key_revoked_name(struct key_id id, struct key_name *buf)
{
	memcpy(buf->text + key_name(id, buf).len, KEY_REVOKED_SUFFIX,
	    sizeof(KEY_REVOKED_SUFFIX));
	return tally_bytes_str(buf->text);
}

struct key_id key_alias_id(struct key_id root, unsigned slot)
{
	uint8_t hash[crypto_generichash_BYTES_MIN];
	uint8_t input[APIKEY_ID_LEN + 1];
	struct key_id id;

	memcpy(input, root.bytes, APIKEY_ID_LEN);
	input[APIKEY_ID_LEN] = (uint8_t)slot;
	(void)crypto_generichash(
	    hash, sizeof(hash), input, sizeof(input), NULL, 0);
	memcpy(id.bytes, hash, APIKEY_ID_LEN);
	return id;
}

void key_hash(const uint8_t raw[APIKEY_RAW_LEN], uint8_t out[APIKEY_HASH_LEN])
{
	(void)crypto_generichash(out, APIKEY_HASH_LEN, raw + APIKEY_ID_LEN,
	    APIKEY_SECRET_LEN, NULL, 0);
}

static int key_scope(struct store_txn *t, struct query_scope *out)
{
	int err = query_scope(
	    t, TALLY_SPACE_AUTH, tally_bytes_str(KEY_STORE_TENANT), out);

	out->now_ms = cluster_clock_passed_ms(store_state(t)->clock_ns);
	return err;
}

static int key_read(struct store_txn *t, struct key_id id, bool was_renamed,
    struct stored_key *out)
{
	struct query_scope scope;
	struct key_name name;
	int err = key_scope(t, &scope);

	out->id = id;
	if (!err)
		err = query_entry(t, &scope,
		    was_renamed ? key_revoked_name(id, &name)
				: key_name(id, &name),
		    &out->entry);
	return err ? err : key_decode(&scope, was_renamed, out);
}

int key_find(struct store_txn *t, struct key_id id, struct stored_key *out)
{
	int err = key_read(t, id, false, out);

	return !err && out->state == KEY_REVOKED ? TALLY_ENOTFOUND : err;
}

int key_find_revoked(
    struct store_txn *t, struct key_id id, struct stored_key *out)
{
	int err = key_read(t, id, false, out);

	if (err == TALLY_ENOTFOUND)
		err = key_read(t, id, true, out);
	if (!err && (out->state != KEY_REVOKED || key_is_alias(out)))
		err = TALLY_ENOTFOUND;
	return err;
}

static int key_follow_alias(struct store_txn *t, struct stored_key *key)
{
	const uint64_t revision = key->entry.create_revision;
	struct key_id root;
	int err;

	if (!key_is_alias(key))
		return 0;
	memcpy(root.bytes, key->record.parent, APIKEY_ID_LEN);
	err = key_find(t, root, key);
	key->alias_revision = revision;
	return err;
}

int key_find_root(struct store_txn *t, struct key_id id, struct stored_key *out)
{
	int err = key_find(t, id, out);

	return err ? err : key_follow_alias(t, out);
}

/* Replace a key or alias by its root key, and check that it may be used. */
static int key_admit(struct store_txn *t, struct stored_key *key)
{
	int err = key_follow_alias(t, key);

	/* The deletion of a tenant removes its keys last. */
	if (!err && !tally_tenant_is_default(key->record.tenant))
		err = tenant_get_active(
		    t, key->record.tenant, &(struct fsm_tenant){0});
	if (err == TALLY_ENOTENANT)
		return TALLY_ENOTFOUND;
	return !err && key->state == KEY_DISABLED ? TALLY_EAUTH : err;
}

int key_find_usable(
    struct store_txn *t, struct key_id id, struct stored_key *out_root)
{
	const int err = key_find(t, id, out_root);

	return err ? err : key_admit(t, out_root);
}

int key_authenticate(struct store_txn *t, struct tally_bytes text,
    struct key_id *out_id, struct stored_key *out_root)
{
	uint8_t raw[APIKEY_RAW_LEN], hash[APIKEY_HASH_LEN];
	int err;

	if (!apikey_parse(text, raw))
		return TALLY_ENOTFOUND;
	memcpy(out_id->bytes, raw, APIKEY_ID_LEN);
	key_hash(raw, hash);
	err = key_find(t, *out_id, out_root);
	if (!err && sodium_memcmp(hash, out_root->record.hash, sizeof(hash)))
		err = TALLY_ENOTFOUND;
	return err ? err : key_admit(t, out_root);
}

static int walk(
    struct store_txn *t, bool with_revoked, key_fn on_key, void *arg)
{
	return key_each(t, cluster_clock_passed_ms(store_state(t)->clock_ns),
	    with_revoked, on_key, arg);
}

int key_list(struct store_txn *t, key_fn on_key, void *arg)
{
	return walk(t, false, on_key, arg);
}

int key_list_all(struct store_txn *t, key_fn on_key, void *arg)
{
	return walk(t, true, on_key, arg);
}
