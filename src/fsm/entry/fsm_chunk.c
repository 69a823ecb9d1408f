// SPDX-License-Identifier: Apache-2.0
/* Which blob chunks each tenant has.
 *
 * Chunk files are shared by content, so a tenant may address a chunk by hash
 * only if it is in the tenant's index. A chunk that none of the tenant's blobs
 * references is "loose". It occupies the disk until its grace period ends, and
 * until then counts against a limit that derives from the tenant's quota.
 *
 * The index also holds grants (CMD_CHUNK_GRANT), which expire like loose
 * chunks.
 */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>
#include <sys/param.h>

#include "base/clock.h"
#include "store/chunk_index.h"

enum {
	/* Loose chunks by age: 'd', be32 tenant, be64 time, hash. */
	AGE_KEY_HEAD_LEN = 5,
	AGE_KEY_LEN = AGE_KEY_HEAD_LEN + 8 + BLOB_HASH_LEN,
	/* For a tenant whose uploads have never passed through CMD_CHUNKS. */
	GRACE_DEFAULT_MS = 3600 * 1000,
	TRIM_STEP = 4096, /* records per command, beyond those that it adds */
};

static int64_t chunk_now_ms(const struct fsm_ctx *c)
{
	return c->entry_ns / NS_PER_MS;
}

static bool is_loose(const struct chunk_record *r)
{
	return r->len && !r->refs;
}

static bool is_current(
    const struct chunk_record *r, int64_t now_ms, uint64_t grace_ms)
{
	return r->refs ||
	       (r->len && (now_ms <= r->since_ms ||
			      (uint64_t)(now_ms - r->since_ms) < grace_ms));
}

static int grace_get(struct fsm_ctx *c, uint32_t tenant, uint64_t *out_ms)
{
	int err = fsm_counter_get(c->txn, FSM_COUNT_GRACE, tenant, out_ms);

	if (err || !*out_ms)
		*out_ms = GRACE_DEFAULT_MS;
	return err;
}

static uint32_t loose_charge(uint32_t len)
{
	return len == CMD_CHUNK_GRANT ? 0 : MAX(len, FSM_LOOSE_CHUNK_MIN);
}

static struct tally_bytes age_key(uint8_t buf[AGE_KEY_LEN], uint32_t tenant,
    int64_t since_ms, const uint8_t *hash)
{
	buf[0] = 'd';
	put_be32(buf + 1, tenant);
	put_be64(buf + AGE_KEY_HEAD_LEN, (uint64_t)since_ms);
	memcpy(buf + AGE_KEY_HEAD_LEN + 8, hash, BLOB_HASH_LEN);
	return tally_bytes(buf, AGE_KEY_LEN);
}

/* Replace the record was by is, which is all zero to delete it. */
static int chunk_replace(struct fsm_ctx *c, const uint8_t *hash,
    const struct chunk_record *was, const struct chunk_record *is)
{
	const struct tally_bytes none = {NULL, 0};
	const uint32_t tenant = c->tenant.id;
	uint8_t key[AGE_KEY_LEN];
	int64_t delta = 0;
	int err = chunk_index_put(c->txn, tenant, hash, is->len ? is : NULL);

	c->fsm->meter.writes += EFFECT_PUT_BYTES;
	if (!err && !was->refs != !is->refs)
		err = fsm_history_chunk_used(c, hash, is->refs);
	if (!err && is_loose(was)) {
		delta -= loose_charge(was->len);
		err = store_del(c->txn, STORE_USAGE,
		    age_key(key, tenant, was->since_ms, hash), none);
	}
	if (!err && is_loose(is)) {
		delta += loose_charge(is->len);
		err = store_put(c->txn, STORE_USAGE,
		    age_key(key, tenant, is->since_ms, hash),
		    tally_bytes("", 0), none);
	}
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	return fsm_counter_add(c->txn, FSM_COUNT_LOOSE, tenant, delta);
}

/* Forget up to max of the tenant's loose chunks whose grace has ended. */
static int chunks_trim(struct fsm_ctx *c, uint64_t grace_ms, uint32_t max)
{
	static const struct chunk_record forgotten;
	uint8_t low[AGE_KEY_LEN], hash[BLOB_HASH_LEN] = {0};
	const struct tally_bytes head = {
	    age_key(low, c->tenant.id, 0, hash).p, AGE_KEY_HEAD_LEN};
	int err = 0;

	for (; !err && max; max--) {
		struct chunk_record was;
		struct tally_bytes key;

		err =
		    store_seek(c->txn, STORE_USAGE, head, head.len, &key, NULL);
		if (err || key.len != AGE_KEY_LEN)
			break;
		memcpy(hash, key.p + AGE_KEY_HEAD_LEN + 8, sizeof(hash));
		err = chunk_index_get(c->txn, c->tenant.id, hash, &was);
		if (err || is_current(&was, chunk_now_ms(c), grace_ms))
			break;
		err = chunk_replace(c, hash, &was, &forgotten);
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- References */

/* Add (sign 1) or remove (sign -1) the references of list, except where other
 * has the same chunk at the same position. */
static int chunks_reference(struct fsm_ctx *c, const struct blob_list *list,
    const struct blob_list *other, int sign)
{
	int err = 0;

	for (uint32_t i = 0; !err && i < list->n; i++) {
		const size_t at = (size_t)i * BLOB_HASH_LEN;
		const uint8_t *hash = list->hashes + at;
		struct chunk_record was, is;

		if (i < other->n &&
		    !memcmp(hash, other->hashes + at, BLOB_HASH_LEN))
			continue;
		err = chunk_index_get(c->txn, c->tenant.id, hash, &was);
		if (err || (sign < 0 && !was.refs))
			continue;
		is = (struct chunk_record){.refs = was.refs + (uint32_t)sign,
		    .len = was.len ? was.len : blob_chunk_len(list->size, i)};
		is.since_ms = is.refs ? 0 : c->latest_ns / NS_PER_MS;
		err = chunk_replace(c, hash, &was, &is);
	}
	return err;
}

int fsm_chunks_purge(struct fsm_ctx *c, int64_t *work)
{
	uint8_t hash[BLOB_HASH_LEN] = {0};
	struct chunk_record was;
	int err = fsm_counter_set(c->txn, FSM_COUNT_GRACE, c->tenant.id, 0);

	while (!err && *work > 0 &&
	       !(err = chunk_index_next(c->txn, c->tenant.id, hash)) &&
	       !(err = chunk_index_get(c->txn, c->tenant.id, hash, &was))) {
		err = chunk_replace(c, hash, &was, &(struct chunk_record){0});
		--*work;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int fsm_chunks_remember(struct fsm_ctx *c, const struct fsm_entry *cur)
{
	struct tally_buf *list = &c->fsm->chunks;

	tally_buf_reset(list);
	if (cur->exists && cur->e.is_blob)
		tally_buf_put(list, cur->e.value.p, cur->e.value.len);
	return list->err ? TALLY_ENOMEM : 0;
}

int fsm_chunks_update(struct fsm_ctx *c, const struct entry *e)
{
	const struct tally_bytes old = tally_buf_bytes(&c->fsm->chunks);
	struct blob_list was = {0}, is = {0};
	uint64_t grace_ms = 0;
	int err = old.len ? blob_list_decode(old, &was) : 0;

	if (!err && e && e->is_blob)
		err = blob_list_decode(e->value, &is);
	if (!err)
		err = chunks_reference(c, &is, &was, 1);
	if (err || !was.n)
		return err;
	err = chunks_reference(c, &was, &is, -1);
	if (!err)
		err = grace_get(c, c->tenant.id, &grace_ms);
	return err ? err : chunks_trim(c, grace_ms, was.n + 1);
}

int fsm_chunks_check_stored(
    struct fsm_ctx *c, uint32_t tenant, const struct entry *e)
{
	struct blob_list list = {0};
	uint64_t grace_ms;
	int err = grace_get(c, tenant, &grace_ms);

	if (!err && e->is_blob)
		err = blob_list_decode(e->value, &list);
	for (size_t i = 0; !err && i < list.n; i++) {
		const uint8_t *hash = list.hashes + i * BLOB_HASH_LEN;
		struct history_chunk retained;
		struct chunk_record has;

		err = chunk_index_get(c->txn, tenant, hash, &has);
		if (err || is_current(&has, chunk_now_ms(c), grace_ms))
			continue;
		err = history_chunk_get(c->txn, tenant, hash, &retained);
		if (!err && retained.is_patched)
			err = TALLY_ENOTFOUND;
	}
	return err;
}

/* --- Uploads */

uint64_t fsm_loose_limit(uint64_t quota)
{
	return quota && quota < UINT64_MAX / 4
		   ? 2 * quota + FSM_LOOSE_BYTES_EXTRA
		   : 0;
}

static int refuse(struct cmd_result *r, uint64_t usage, uint64_t limit)
{
	r->limited = QUOTA_BYTES;
	r->usage = usage;
	r->limit = limit;
	return TALLY_EQUOTA;
}

/* Check that the tenant may have the items of op, without a change. */
static int chunks_check(
    struct fsm_ctx *c, const struct cmd_chunks *op, struct cmd_result *r)
{
	const uint64_t limit = fsm_loose_limit(c->tenant.max[QUOTA_BYTES]);
	uint64_t loose, more = 0;
	int err =
	    fsm_counter_get(c->txn, FSM_COUNT_LOOSE, c->tenant.id, &loose);

	for (size_t at = 0; !err && at < op->items.len; at += CMD_CHUNK_LEN) {
		const uint8_t *hash = op->items.p + at;
		const uint32_t len = get_le32(hash + BLOB_HASH_LEN);
		struct chunk_record has;

		err = chunk_index_get(c->txn, c->tenant.id, hash, &has);
		if (err || len == CMD_CHUNK_GRANT)
			continue;
		if (!op->must_be_indexed) {
			more += has.len ? 0 : loose_charge(len);
			err = len && len <= BLOB_CHUNK ? 0 : TALLY_EINVAL;
		} else if (!is_current(&has, chunk_now_ms(c), op->grace_ms)) {
			err = TALLY_ENOTFOUND;
		} else if (len && len != has.len) {
			err = TALLY_EINVAL; /* it would be charged too little */
		}
	}
	if (err || !more || !limit || op->is_rebuilt || loose + more <= limit)
		return err;
	r->has_number = true; /* distinguishes this limit from the quota */
	return refuse(r, loose, limit);
}

/* Add the items of op to the index, or restart their grace periods. */
static int chunks_claim(struct fsm_ctx *c, const struct cmd_chunks *op)
{
	uint64_t grace_ms;
	int err =
	    fsm_counter_get(c->txn, FSM_COUNT_GRACE, c->tenant.id, &grace_ms);

	if (!err)
		err = fsm_counter_add(c->txn, FSM_COUNT_GRACE, c->tenant.id,
		    (int64_t)(op->grace_ms - grace_ms));
	for (size_t at = 0; !err && at < op->items.len; at += CMD_CHUNK_LEN) {
		const uint8_t *hash = op->items.p + at;
		struct chunk_record was,
		    is = {.since_ms = c->latest_ns / NS_PER_MS};

		err = chunk_index_get(c->txn, c->tenant.id, hash, &was);
		is.len = was.len ? was.len : get_le32(hash + BLOB_HASH_LEN);
		if (!err && !was.refs &&
		    (!was.len || was.since_ms != is.since_ms))
			err = chunk_replace(c, hash, &was, &is);
	}
	return err;
}

int fsm_op_chunks(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const uint64_t quota = c->tenant.max[QUOTA_BYTES];
	struct fsm_usage usage;
	int err;

	if (c->space != TALLY_SPACE_BLOBS ||
	    op->chunks.items.len % CMD_CHUNK_LEN || !op->chunks.grace_ms ||
	    op->chunks.grace_ms > INT64_MAX)
		return TALLY_EINVAL;
	if (quota && op->chunks.blob_size > quota) {
		err = fsm_usage_get(c->txn, c->tenant.id, &usage);
		return err ? err : refuse(r, usage.used[QUOTA_BYTES], quota);
	}
	err = chunks_trim(c, op->chunks.grace_ms, TRIM_STEP);
	if (!err)
		err = chunks_check(c, &op->chunks, r);
	if (!err)
		err = fsm_tenant_create(c);
	return err ? err : chunks_claim(c, &op->chunks);
}

int query_chunk(struct store_txn *t, const struct query_scope *s,
    const uint8_t hash[BLOB_HASH_LEN], uint64_t grace_ms)
{
	struct chunk_record has;
	int err = chunk_index_get(t, s->tenant, hash, &has);

	if (err)
		return err;
	return is_current(&has, s->now_ms, grace_ms) ? 0 : TALLY_ENOTFOUND;
}

/* Subtract from *loose what chunks_trim would, until it is at most target. */
static int subtract_expired(struct store_txn *t, uint32_t tenant,
    int64_t now_ms, uint64_t grace_ms, uint64_t target, uint64_t *loose)
{
	uint8_t low[AGE_KEY_LEN], zeros[BLOB_HASH_LEN] = {0};
	const struct tally_bytes head = {
	    age_key(low, tenant, 0, zeros).p, AGE_KEY_HEAD_LEN};
	struct tally_bytes key;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_USAGE, &it);

	if (err)
		return err;
	store_iter_limit(it, head);
	err = store_iter_seek(it, head, &key, NULL);
	for (unsigned i = 0; !err && i<TRIM_STEP && * loose> target; i++) {
		struct chunk_record has;

		if (key.len != AGE_KEY_LEN)
			break;
		err = chunk_index_get(
		    t, tenant, key.p + AGE_KEY_HEAD_LEN + 8, &has);
		if (err || is_current(&has, now_ms, grace_ms))
			break;
		*loose -= MIN(*loose, loose_charge(has.len));
		err = store_iter_next(it, &key, NULL);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int query_chunk_max(struct store_txn *t, struct tally_bytes tenant,
    int64_t now_ms, uint64_t grace_ms, uint64_t *out_bytes)
{
	struct fsm_tenant found = {0};
	int err = tenant_get(t, tenant, &found);
	const uint64_t limit = fsm_loose_limit(found.max[QUOTA_BYTES]);
	uint64_t loose;

	*out_bytes = BLOB_CHUNK;
	if (err || !limit)
		return err;
	err = fsm_counter_get(t, FSM_COUNT_LOOSE, found.id, &loose);
	if (!err)
		err = subtract_expired(
		    t, found.id, now_ms, grace_ms, limit - BLOB_CHUNK, &loose);
	if (err)
		return err;
	*out_bytes = loose + FSM_LOOSE_CHUNK_MIN > limit
			 ? 0
			 : MIN(limit - loose, *out_bytes);
	return 0;
}
