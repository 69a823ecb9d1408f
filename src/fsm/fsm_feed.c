// SPDX-License-Identifier: Apache-2.0
/* The change feed and idempotency records. */
#include <config.h>

#include "base/clock.h"
#include "fsm/fsm_priv.h"

#include <sodium.h>
#include <string.h>

#include "wire/path.h"

enum {
	CHANGE_VERSION = 1,
	CHANGE_HEAD_LEN = 32,
	CHANGE_MAX = CHANGE_HEAD_LEN + 2 * (2 + TALLY_PATH_MAX),
	TRIM_MORE = 2,      /* trim faster than records are added */
	TRIM_IDEM_STEP = 4, /* aged records removed per command */
};

int fsm_change_put(struct fsm_ctx *c, enum fsm_change_kind kind,
    struct tally_bytes path, struct tally_bytes from, const struct entry *e)
{
	struct store_state *st = store_state(c->txn);
	uint8_t key[FSM_CHANGE_KEY_LEN];
	uint8_t rec[CHANGE_MAX];
	size_t len = CHANGE_HEAD_LEN;

	/* One record per revision is enough to wake subscribers. */
	if (c->space == TALLY_SPACE_EVENTS && c->changes)
		return 0;
	put_be64(key, c->revision);
	put_be32(key + 8, c->changes++);
	rec[0] = CHANGE_VERSION;
	rec[1] = (uint8_t)kind;
	rec[2] = (uint8_t)c->space;
	rec[3] = 0;
	put_le32(rec + 4, c->tenant.id);
	put_le64(rec + 8, e->ino);
	put_le64(rec + 16, e->version);
	put_le64(rec + 24, (uint64_t)c->now_ns);
	put_le16(rec + len, (uint16_t)path.len);
	if (path.len)
		memcpy(rec + len + 2, path.p, path.len);
	len += 2 + path.len;
	put_le16(rec + len, (uint16_t)from.len);
	if (from.len)
		memcpy(rec + len + 2, from.p, from.len);
	len += 2 + from.len;
	st->change_count++;
	st->change_bytes += sizeof(key) + len;
	return store_append(c->txn, STORE_CHANGE, tally_bytes(key, sizeof(key)),
	    tally_bytes(rec, len));
}

int fsm_change_decode(
    struct tally_bytes key, struct tally_bytes value, struct fsm_change *out)
{
	struct tally_reader r = tally_reader(value.p, value.len);
	uint8_t version = rd_u8(&r);
	uint8_t kind = rd_u8(&r);

	if (version > CHANGE_VERSION)
		return TALLY_EVERSION;
	if (key.len != FSM_CHANGE_KEY_LEN || version != CHANGE_VERSION)
		return TALLY_ECORRUPT;
	*out = (struct fsm_change){
	    .revision = get_be64(key.p), .number = get_be32(key.p + 8)};
	out->space = rd_u8(&r);
	(void)rd_u8(&r);
	out->tenant = rd_le32(&r);
	out->ino = rd_le64(&r);
	out->version = rd_le64(&r);
	out->time_ns = (int64_t)rd_le64(&r);
	out->path = rd_bytes(&r, rd_le16(&r));
	out->from = rd_bytes(&r, rd_le16(&r));
	if (r.bad || r.left || kind < FSM_CHANGE_SET || kind > FSM_CHANGE_ATTR)
		return TALLY_ECORRUPT;
	out->kind = (enum fsm_change_kind)kind;
	return 0;
}

const char *fsm_change_name(enum fsm_change_kind kind)
{
	static const char *const names[] = {
	    [FSM_CHANGE_SET] = "set",
	    [FSM_CHANGE_DELETE] = "delete",
	    [FSM_CHANGE_EXPIRE] = "expire",
	    [FSM_CHANGE_MKDIR] = "mkdir",
	    [FSM_CHANGE_RMDIR] = "rmdir",
	    [FSM_CHANGE_RENAME] = "rename",
	    [FSM_CHANGE_SYMLINK] = "symlink",
	    [FSM_CHANGE_ATTR] = "attr",
	};

	return names[kind];
}

/* Return true if the oldest change, made at time_ns, should be discarded. */
static bool feed_is_due(struct fsm_ctx *c, int64_t time_ns)
{
	const struct store_state *st = store_state(c->txn);

	return st->change_count > FSM_CHANGES_MAX ||
	       st->change_bytes > FSM_CHANGE_BYTES_MAX ||
	       time_ns / NS_PER_S + FSM_CHANGE_AGE_MAX_S < c->now_ns / NS_PER_S;
}

static bool feed_trim_due(
    struct fsm_ctx *c, struct tally_bytes key, struct tally_bytes value)
{
	struct fsm_change old;

	/* An unreadable record is subject to the size limits only. */
	if (fsm_change_decode(key, value, &old))
		return feed_is_due(c, c->now_ns);
	c->fsm->oldest_ns = old.time_ns;
	return feed_is_due(c, old.time_ns);
}

int fsm_change_trim(struct fsm_ctx *c)
{
	struct store_state *st = store_state(c->txn);
	struct tally_bytes key, value;
	struct store_iter *it;
	int err;

	if (c->fsm->oldest_ns && !feed_is_due(c, c->fsm->oldest_ns))
		return 0;
	err = store_iter_open(c->txn, STORE_CHANGE, &it);
	if (err)
		return err;
	for (uint32_t i = 0; !err && i < c->changes + TRIM_MORE; i++) {
		err = store_iter_first(it, &key, &value);
		if (err || !feed_trim_due(c, key, value))
			break;
		st->change_count--;
		st->change_bytes -= key.len + value.len;
		err = store_iter_del(it);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* 'k' hash -> le64 time, request hash, result; 't' be64 time hash -> nothing.
 */
enum {
	IDEM_KEY_LEN = 1 + FSM_IDEM_HASH_LEN,
	IDEM_TIME_KEY_LEN = 1 + 8 + FSM_IDEM_HASH_LEN,
	IDEM_REC_HEAD_LEN = 8 + FSM_IDEM_HASH_LEN,
};

static void feed_hash(const void *a, size_t alen, const void *b, size_t blen,
    uint8_t out[FSM_IDEM_HASH_LEN])
{
	crypto_generichash_state st;
	uint8_t len[4];

	(void)crypto_generichash_init(&st, NULL, 0, FSM_IDEM_HASH_LEN);
	put_le32(len, (uint32_t)alen);
	(void)crypto_generichash_update(&st, len, sizeof(len));
	(void)crypto_generichash_update(&st, a, alen);
	(void)crypto_generichash_update(&st, b, blen);
	(void)crypto_generichash_final(&st, out, FSM_IDEM_HASH_LEN);
}

/* Add op to a request hash, without the fields that depend on the node that
 * received it. */
static int feed_hash_cmd(
    crypto_generichash_state *st, struct cmd op, struct tally_buf *scratch)
{
	struct cmd_txn txn = {0};
	int err = 0;

	op.max_size = op.default_ttl_ms = 0;
	op.caller = (struct cmd_caller){
	    .uid = op.caller.uid, .prefix = op.caller.prefix};
	if (op.type == CMD_PUBLISH)
		op.ttl_ms = op.limit_bytes = op.limit_entries = 0;
	if (op.type == CMD_TXN) {
		err = cmd_txn_decode(op.value, &txn);
		op.value.len -= txn.ops.left;
	}
	tally_buf_reset(scratch);
	cmd_encode(&op, scratch);
	if (scratch->err)
		return TALLY_ENOMEM;
	(void)crypto_generichash_update(st, scratch->p, scratch->len);
	while (!err && txn.ops.left) {
		err = cmd_txn_next(&txn.ops, &op);
		if (!err)
			err = feed_hash_cmd(st, op, scratch);
	}
	return err;
}

int fsm_idem_hash(
    struct fsm_ctx *c, const struct cmd *op, uint8_t out[FSM_IDEM_HASH_LEN])
{
	crypto_generichash_state st;
	int err;

	(void)crypto_generichash_init(&st, NULL, 0, FSM_IDEM_HASH_LEN);
	err = feed_hash_cmd(&st, *op, &c->fsm->record);
	(void)crypto_generichash_final(&st, out, FSM_IDEM_HASH_LEN);
	return err;
}

static void feed_idem_key(const struct cmd *op, uint8_t out[IDEM_KEY_LEN])
{
	out[0] = 'k';
	feed_hash(
	    op->tenant.p, op->tenant.len, op->idem.p, op->idem.len, out + 1);
}

/* Return the size of a record together with its time index entry. */
static uint64_t feed_idem_bytes(size_t record_len)
{
	return IDEM_KEY_LEN + record_len + IDEM_TIME_KEY_LEN;
}

static int64_t feed_idem_oldest(const struct fsm_ctx *c)
{
	return c->now_ns - (int64_t)FSM_IDEM_AGE_MAX_S * NS_PER_S;
}

static void feed_idem_time_key(const uint8_t key[IDEM_KEY_LEN], uint64_t time,
    uint8_t out[IDEM_TIME_KEY_LEN])
{
	out[0] = 't';
	put_be64(out + 1, time);
	memcpy(out + 9, key + 1, FSM_IDEM_HASH_LEN);
}

/* Remove an existing idempotency record. */
static int feed_idem_drop(
    struct fsm_ctx *c, const uint8_t key[IDEM_KEY_LEN], uint64_t time)
{
	struct store_state *st = store_state(c->txn);
	struct tally_bytes k = tally_bytes(key, IDEM_KEY_LEN);
	const struct tally_bytes none = {NULL, 0};
	uint8_t t[IDEM_TIME_KEY_LEN];
	struct tally_bytes rec;
	int err = store_get(c->txn, STORE_IDEM, k, &rec);

	if (!err) {
		st->idem_count--;
		st->idem_bytes -= feed_idem_bytes(rec.len);
		err = store_del(c->txn, STORE_IDEM, k, none);
	}
	feed_idem_time_key(key, time, t);
	if (!err)
		err = store_del(
		    c->txn, STORE_IDEM, tally_bytes(t, sizeof(t)), none);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

int fsm_idem_find(struct fsm_ctx *c, const struct cmd *op,
    const uint8_t request[FSM_IDEM_HASH_LEN], struct cmd_result *r,
    bool *out_found)
{
	uint8_t key[IDEM_KEY_LEN];
	struct tally_bytes rec;
	struct tally_reader in;
	int err;

	feed_idem_key(op, key);
	err =
	    store_get(c->txn, STORE_IDEM, tally_bytes(key, sizeof(key)), &rec);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (rec.len < IDEM_REC_HEAD_LEN)
		return TALLY_ECORRUPT;
	if ((int64_t)get_le64(rec.p) < feed_idem_oldest(c))
		return feed_idem_drop(c, key, get_le64(rec.p));
	*out_found = true;
	if (memcmp(rec.p + 8, request, FSM_IDEM_HASH_LEN) != 0) {
		r->err = TALLY_EINVAL; /* the key belongs to another request */
		r->revision = store_state(c->txn)->revision;
		return 0;
	}
	in = tally_reader(
	    rec.p + IDEM_REC_HEAD_LEN, rec.len - IDEM_REC_HEAD_LEN);
	return cmd_result_decode(&in, r);
}

/* Enforce the size limits at once, and the age limit a few records at a
 * time. */
static int feed_idem_trim(struct fsm_ctx *c)
{
	const int64_t oldest = feed_idem_oldest(c);
	struct store_state *st = store_state(c->txn);
	struct tally_bytes key, value;
	struct store_iter *it;
	uint8_t k[IDEM_KEY_LEN] = {'k'};
	int err = store_iter_open(c->txn, STORE_IDEM, &it);

	for (int i = 0; !err; i++) {
		bool over = st->idem_count > FSM_IDEM_MAX ||
			    st->idem_bytes > FSM_IDEM_BYTES_MAX;
		uint64_t time;

		if (!over && i >= TRIM_IDEM_STEP)
			break;
		err = store_iter_seek(it, tally_bytes("t", 1), &key, &value);
		if (err || key.len != IDEM_TIME_KEY_LEN)
			break;
		time = get_be64(key.p + 1);
		if (!over && (int64_t)time >= oldest)
			break;
		memcpy(k + 1, key.p + 9, FSM_IDEM_HASH_LEN);
		err = feed_idem_drop(c, k, time);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int fsm_idem_save(struct fsm_ctx *c, const struct cmd *op,
    const uint8_t request[FSM_IDEM_HASH_LEN], const struct cmd_result *r)
{
	uint8_t key[IDEM_KEY_LEN], time_key[IDEM_TIME_KEY_LEN];
	struct store_state *st = store_state(c->txn);
	uint8_t head[IDEM_REC_HEAD_LEN];
	struct tally_buf *rec = &c->fsm->record;
	int err;

	feed_idem_key(op, key);
	put_le64(head, (uint64_t)c->now_ns);
	memcpy(head + 8, request, FSM_IDEM_HASH_LEN);
	tally_buf_reset(rec);
	tally_buf_put(rec, head, sizeof(head));
	cmd_result_encode(r, rec);
	if (rec->err)
		return rec->err == TALLY_ENOMEM ? rec->err : TALLY_EINTERNAL;
	feed_idem_time_key(key, (uint64_t)c->now_ns, time_key);
	fsm_clock(c);
	st->idem_count++;
	st->idem_bytes += feed_idem_bytes(rec->len);
	err = store_put(c->txn, STORE_IDEM, tally_bytes(key, sizeof(key)),
	    tally_buf_bytes(rec), tally_bytes(NULL, 0));
	if (!err)
		err = store_put(c->txn, STORE_IDEM,
		    tally_bytes(time_key, sizeof(time_key)), tally_bytes("", 0),
		    tally_bytes(NULL, 0));
	return err ? err : feed_idem_trim(c);
}
