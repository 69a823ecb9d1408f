// SPDX-License-Identifier: Apache-2.0
/* Giving up records of the history that are corrupt on every member.
 *
 * No write may depend on such a record, so all of them are deleted, together
 * with whatever would then give a wrong answer:
 *
 *   lost record               consequence
 *   index                     none; it is derived from the change
 *   change of a key           a gap on that path, up to its revision
 *   the cluster's state       the history begins anew, with the default limits
 *   any other of a tenant     that tenant's history begins anew
 *   one whose key is corrupt  every tenant's history begins anew */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>

#include "store/bad_record.h"

static const struct tally_bytes none = {NULL, 0};

/* Find the first key at or after the one in buf that has the same prefix and
 * ends with suffix, and copy it to buf. */
static int key_find(struct store_txn *t, enum store_db db,
    uint8_t buf[STORE_KEY_MAX], size_t *len, size_t prefix_len,
    struct tally_bytes suffix)
{
	struct tally_bytes key;
	struct store_iter *it;
	int err = store_iter_open(t, db, &it);

	if (err)
		return err;
	store_iter_limit(it, tally_bytes(buf, prefix_len));
	err = store_iter_seek(it, tally_bytes(buf, *len), &key, NULL);
	while (!err && suffix.len &&
	       (key.len < suffix.len ||
		   memcmp(key.p + key.len - suffix.len, suffix.p, suffix.len)))
		err = store_iter_next(it, &key, NULL);
	if (!err)
		memcpy(buf, key.p, *len = key.len);
	store_iter_close(it);
	return err;
}

static int delete_all(struct store_txn *t, enum store_db db,
    struct tally_bytes prefix, struct tally_bytes suffix)
{
	uint8_t buf[STORE_KEY_MAX];
	size_t len = prefix.len;
	int err = 0;

	memcpy(buf, prefix.p, len);
	while (!err && !(err = key_find(t, db, buf, &len, prefix.len, suffix)))
		err = store_remove(t, db, tally_bytes(buf, len), NULL);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Delete a tenant's history, except for its gaps. */
static int tenant_reset(struct fsm_ctx *c, uint32_t tenant)
{
	static const enum history_tag tags[] = {
	    HISTORY_TAG_CHANGE, HISTORY_TAG_CHUNK, HISTORY_TAG_ERASURE};
	static const uint8_t patches = HISTORY_TAG_PATCH;
	struct fsm_history *h = &c->fsm->history;
	uint8_t buf[ENTRY_KEY_MAX];
	int err = fsm_history_select(c, tenant);

	for (size_t i = 0; !err && i < sizeof(tags) / sizeof(*tags); i++)
		err = delete_all(c->txn, STORE_HISTORY,
		    history_tenant_key(buf, tags[i], tenant), none);
	if (!err)
		err =
		    delete_all(c->txn, STORE_HISTORY, tally_bytes(&patches, 1),
			tally_bytes(buf + 1, sizeof(tenant)));
	for (int i = 0; !err && i < 2; i++)
		err = delete_all(c->txn, STORE_VERSION,
		    entry_key(buf, i ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS,
			tenant, none),
		    none);
	h->account =
	    (struct history_account){.floor = store_state(c->txn)->revision,
		.floor_ns = c->file_time_ns,
		.cause = HISTORY_BY_CORRUPTION};
	h->is_account_dirty = true;
	return err;
}

static int index_salvage(struct fsm_ctx *c, struct tally_bytes key)
{
	struct history_change change;
	const int err = history_change_get(
	    c->txn, get_be32(key.p + 1), history_key_id(key), &change);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return store_insert(c->txn, STORE_VERSION, key,
	    tally_bytes(
		(const uint8_t[]){(uint8_t)change.kind, (uint8_t)change.image},
		HISTORY_INDEX_LEN));
}

/* The index has the path. The chunks of a blob's change are unknown. */
static int change_salvage(
    struct fsm_ctx *c, struct tally_bytes key, size_t size)
{
	const uint32_t tenant = get_be32(key.p + 1);
	struct fsm_history *h = &c->fsm->history;
	struct history_gap gap = {
	    .until = history_key_id(key).revision, .sweep = HISTORY_SWEEP_PATH};
	uint8_t buf[STORE_KEY_MAX];
	size_t len = entry_key(buf, TALLY_SPACE_KEYS, tenant, none).len;
	int err = key_find(c->txn, STORE_VERSION, buf, &len, len,
	    tally_bytes(key.p + HISTORY_TENANT_KEY_LEN, HISTORY_ID_LEN));

	if (err)
		return err == TALLY_ENOTFOUND ? tenant_reset(c, tenant) : err;
	gap.path =
	    entry_key_path(tally_bytes(buf, len - HISTORY_INDEX_TAIL_LEN));
	err = store_remove(c->txn, STORE_VERSION, tally_bytes(buf, len), NULL);
	if (err || (err = fsm_history_select(c, tenant)))
		return err;
	h->account.changes -= h->account.changes > 0;
	fsm_history_charge(h, &h->account.record_bytes,
	    -fsm_history_change_bytes(gap.path.len, size));
	return fsm_history_add_gap(c, &gap);
}

/* key is empty if it is corrupt itself. */
static int record_salvage(
    struct fsm_ctx *c, enum store_db db, struct tally_bytes key, size_t size)
{
	int err = 0;

	if (!key.len) {
		for (uint32_t id = 1;
		     !err && id < store_state(c->txn)->next_tenant; id++)
			err = tenant_reset(c, id);
		return err;
	}
	if (db == STORE_VERSION)
		return index_salvage(c, key);
	if (key.p[0] == HISTORY_TAG_CHANGE)
		return change_salvage(c, key, size);
	if (key.p[0] == HISTORY_TAG_STATE) /* see fsm_history_load */
		return 0;
	return tenant_reset(
	    c, get_be32(key.p + 1 +
			(key.p[0] == HISTORY_TAG_PATCH ? BLOB_HASH_LEN : 0)));
}

static int totals_recount(struct fsm_ctx *c)
{
	struct history_state *s = &c->fsm->history.state;
	struct history_account a;
	uint32_t tenant = 0;
	int err = fsm_history_load(c);

	if (!err)
		err = fsm_history_flush(c);
	s->bytes = s->chunk_bytes = s->changes = 0;
	while (!err &&
	       !(err = history_tenant_next(
		     c->txn, HISTORY_TAG_ACCOUNT, &tenant)) &&
	       !(err = history_account_get(c->txn, tenant, &a))) {
		s->bytes += a.record_bytes + a.chunk_bytes;
		s->chunk_bytes += a.chunk_bytes;
		s->changes += a.changes;
	}
	s->is_behind = c->fsm->history.is_state_dirty = true;
	return err == TALLY_ENOTFOUND ? fsm_history_flush(c) : err;
}

int fsm_history_salvage(struct fsm_ctx *c)
{
	struct tally_reader in;
	struct tally_buf lost;
	int err;

	tally_buf_init(&lost, SIZE_MAX);
	err = store_bad_discard(c->txn, STORE_VERSION, &lost);
	if (!err)
		err = store_bad_discard(c->txn, STORE_HISTORY, &lost);
	for (in = tally_reader(lost.p, lost.len); !err && in.left;) {
		const enum store_db db = (enum store_db)rd_u8(&in);
		const uint32_t size = rd_le32(&in);

		err = record_salvage(c, db, rd_bytes(&in, rd_le16(&in)), size);
	}
	tally_buf_fini(&lost);
	return err ? err : totals_recount(c);
}
