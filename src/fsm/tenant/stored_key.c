// SPDX-License-Identifier: Apache-2.0
/* Decodes and lists the API keys in a store. */
#include <config.h>

#include "fsm/tenant/stored_key.h"

#include <sodium.h>

bool key_parse_id(struct tally_bytes text, struct key_id *out)
{
	uint8_t raw[APIKEY_RAW_LEN];
	size_t len;

	if (apikey_parse(text, raw)) {
		memcpy(out->bytes, raw, APIKEY_ID_LEN);
		return true;
	}
	return text.len &&
	       sodium_hex2bin(out->bytes, APIKEY_ID_LEN, (const char *)text.p,
		   text.len, NULL, &len, NULL) == 0 &&
	       len == APIKEY_ID_LEN;
}

int key_decode(
    const struct query_scope *scope, bool was_renamed, struct stored_key *key)
{
	const struct entry *e = &key->entry;
	struct tally_bytes value;

	key->state = KEY_ACTIVE;
	if (!entry_xattr_get(
		e->xattrs, tally_bytes_str(KEY_XATTR_DISABLED), &value))
		key->state = KEY_DISABLED;
	/* The scope ends when all keys are revoked at once. */
	if (was_renamed || e->create_revision <= scope->ended)
		key->state = KEY_REVOKED;
	key->revoked_ns = was_renamed ? e->ctime_ns : 0;
	key->used_s = 0;
	if (!entry_xattr_get(
		e->xattrs, tally_bytes_str(KEY_XATTR_USED), &value) &&
	    value.len == sizeof(key->used_s))
		key->used_s = (int64_t)get_le64(value.p);
	key->alias_revision = 0;
	return apikey_record_decode(key->entry.value, &key->record);
}

bool key_is_alias(const struct stored_key *key)
{
	return !sodium_is_zero(key->record.parent, APIKEY_ID_LEN);
}

struct key_walk {
	struct query_scope scope;
	bool with_revoked;
	key_fn on_key;
	void *arg;
};

static int on_entry(struct tally_bytes path, const struct entry *e, void *arg)
{
	struct stored_key key = {.entry = *e};
	struct key_walk *w = arg;
	const struct tally_bytes id = tally_bytes_cut(&path, '.');
	int err = key_parse_id(id, &key.id)
		      ? key_decode(&w->scope, path.len > 0, &key)
		      : TALLY_ECORRUPT;

	if (err || key_is_alias(&key) ||
	    (key.state == KEY_REVOKED && !w->with_revoked))
		return err;
	return w->on_key(&key, w->arg);
}

int key_each(struct store_txn *t, int64_t now_ms, bool with_revoked,
    key_fn on_key, void *arg)
{
	struct key_walk w = {
	    .with_revoked = with_revoked, .on_key = on_key, .arg = arg};
	const struct tally_bytes all = {0};
	const int err = query_scope(
	    t, TALLY_SPACE_AUTH, tally_bytes_str(KEY_STORE_TENANT), &w.scope);

	w.scope.now_ms = now_ms;
	return err ? err : query_prefix(t, &w.scope, all, all, on_entry, &w);
}
