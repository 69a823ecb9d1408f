// SPDX-License-Identifier: Apache-2.0
/* Idempotency records: the saved results of commands that a client may repeat.
 *
 * A record is found only by the caller that made it. The records of a tenant
 * form a queue with a size limit of its own, so no other tenant can evict them.
 *
 *     'k', hash                        -> le64 time, request hash, result
 *     't', be64 owner, be64 time, hash -> nothing */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <sodium.h>
#include <string.h>
#include <sys/param.h>

#include "base/clock.h"

enum {
	KEY_LEN = 1 + FSM_IDEM_HASH_LEN,
	QUEUE_HEAD_LEN = 1 + 8,
	QUEUE_KEY_LEN = QUEUE_HEAD_LEN + 8 + FSM_IDEM_HASH_LEN,
	RECORD_HEAD_LEN = 8 + FSM_IDEM_HASH_LEN,
	TRIM_STEP = 4, /* aged records removed per queue and command */
	/* Bytes evicted per command. A lowered limit is reached gradually. */
	EVICT_BYTES = 2 * CMD_RESULT_DATA_MAX,
	/* An eviction leaves more than this: the smallest limit, less the
	 * largest record and a margin for its other fields. */
	UNEVICTED_BYTES = FSM_IDEM_BYTES_MIN - CMD_RESULT_DATA_MAX - (1 << 20),
};

/* Hash n byte strings, each preceded by its length. */
static void hash_parts(
    const struct tally_bytes *parts, size_t n, uint8_t out[FSM_IDEM_HASH_LEN])
{
	crypto_generichash_state st;
	uint8_t len[4];

	(void)crypto_generichash_init(&st, NULL, 0, FSM_IDEM_HASH_LEN);
	for (size_t i = 0; i < n; i++) {
		put_le32(len, (uint32_t)parts[i].len);
		(void)crypto_generichash_update(&st, len, sizeof(len));
		if (parts[i].len)
			(void)crypto_generichash_update(
			    &st, parts[i].p, parts[i].len);
	}
	(void)crypto_generichash_final(&st, out, FSM_IDEM_HASH_LEN);
}

/* Add op to a request hash, without the fields that depend on the node that
 * received it. */
static int hash_command(
    crypto_generichash_state *st, struct cmd op, struct tally_buf *scratch)
{
	struct cmd_txn txn = {0};
	int err = 0;

	op.max_size = op.default_ttl_ms = 0;
	op.fence.job = 0; /* another job may repeat the request */
	op.fence.abandoned = op.chunk_epoch = 0;
	op.caller = (struct cmd_caller){
	    .uid = op.caller.uid, .prefix = op.caller.prefix};
	if (op.type == CMD_SET)
		op.set.patches.len = 0;
	if (op.type == CMD_LOCK) /* the name may not have been known at first */
		op.lock.user.len = 0;
	if (op.type == CMD_PUBLISH)
		op.ttl_ms = op.publish.max_bytes = op.publish.max_events = 0;
	/* A relative point or the latest edit moves between attempts; the text
	 * that names it does not. */
	if (op.type == CMD_RESTORE || op.type == CMD_REVERT) {
		op.undo.revision = op.undo.first = op.undo.last = 0;
		op.undo.ranges.len = 0;
		op.undo.batch = (struct cmd_batch){0};
	}
	if (op.type == CMD_RESTORE || op.type == CMD_REVERT ||
	    op.type == CMD_RESTORE_COMMIT)
		op.undo.planned_writes = 0;
	if (op.type == CMD_TXN) {
		err = cmd_txn_decode(op.txn.steps, &txn);
		op.txn.steps.len -= txn.ops.left;
	}
	tally_buf_reset(scratch);
	cmd_encode(&op, scratch);
	if (scratch->err)
		return TALLY_ENOMEM;
	(void)crypto_generichash_update(st, scratch->p, scratch->len);
	while (!err && txn.ops.left) {
		err = cmd_txn_next(&txn.ops, &op);
		if (!err)
			err = hash_command(st, op, scratch);
	}
	return err;
}

int fsm_idem_hash(
    struct fsm_ctx *c, const struct cmd *op, uint8_t out[FSM_IDEM_HASH_LEN])
{
	crypto_generichash_state st;
	int err;

	(void)crypto_generichash_init(&st, NULL, 0, FSM_IDEM_HASH_LEN);
	err = hash_command(&st, *op, &c->fsm->record);
	(void)crypto_generichash_final(&st, out, FSM_IDEM_HASH_LEN);
	return err;
}

uint64_t fsm_idem_owner(
    struct tally_bytes tenant, struct tally_bytes caller_tenant)
{
	const struct tally_bytes parts[] = {tenant, caller_tenant};
	uint8_t hash[FSM_IDEM_HASH_LEN];

	hash_parts(parts, 2, hash);
	return get_be64(hash);
}

uint64_t fsm_idem_limit(uint64_t quota)
{
	return quota ? MIN(MAX(quota, FSM_IDEM_BYTES_MIN), FSM_IDEM_BYTES_MAX)
		     : FSM_IDEM_BYTES_MAX;
}

/* The caller is the API key if there is one, and otherwise the user. */
static struct tally_bytes record_key(const struct cmd *op, uint8_t buf[KEY_LEN])
{
	const struct cmd_caller *caller = &op->caller;
	uint8_t uid[4] = {0};
	const struct tally_bytes parts[] = {op->tenant,
	    caller->key_id.len ? caller->key_id : tally_bytes(uid, sizeof(uid)),
	    op->idem};

	put_le32(uid, caller->uid);
	buf[0] = 'k';
	hash_parts(parts, 3, buf + 1);
	return tally_bytes(buf, KEY_LEN);
}

static struct tally_bytes queue_key(uint8_t buf[QUEUE_KEY_LEN], uint64_t owner,
    uint64_t time_ns, const uint8_t key[KEY_LEN])
{
	buf[0] = 't';
	put_be64(buf + 1, owner);
	put_be64(buf + QUEUE_HEAD_LEN, time_ns);
	memcpy(buf + QUEUE_HEAD_LEN + 8, key + 1, FSM_IDEM_HASH_LEN);
	return tally_bytes(buf, QUEUE_KEY_LEN);
}

static bool is_aged(int64_t now_ns, uint64_t time_ns)
{
	return (int64_t)time_ns <
	       now_ns - (int64_t)FSM_IDEM_AGE_MAX_S * NS_PER_S;
}

/* Count a record (sign 1), or stop counting it (sign -1). */
static int record_count(struct fsm_ctx *c, uint64_t owner, size_t len, int sign)
{
	const int64_t bytes = sign * (int64_t)(KEY_LEN + len + QUEUE_KEY_LEN);
	struct store_state *st = store_state(c->txn);

	c->fsm->meter.writes +=
	    sign > 0 ? len + EFFECT_PUT_BYTES : EFFECT_DEL_BYTES;
	st->idem_count += (uint64_t)(int64_t)sign;
	st->idem_bytes += (uint64_t)bytes;
	return fsm_counter_add(c->txn, FSM_COUNT_IDEM, owner, bytes);
}

/* Remove an existing record. */
static int record_drop(struct fsm_ctx *c, uint64_t owner,
    const uint8_t key[KEY_LEN], uint64_t time_ns)
{
	const struct tally_bytes k = {key, KEY_LEN}, none = {NULL, 0};
	uint8_t buf[QUEUE_KEY_LEN];
	struct tally_bytes rec;
	int err = store_get(c->txn, STORE_IDEM, k, &rec);

	if (!err)
		err = record_count(c, owner, rec.len, -1);
	if (!err)
		err = store_del(c->txn, STORE_IDEM, k, none);
	if (!err)
		err = store_del(c->txn, STORE_IDEM,
		    queue_key(buf, owner, time_ns, key), none);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

/* Get the record for op's idempotency key, even if it is aged. */
static int record_get(struct store_txn *t, const struct cmd *op,
    uint8_t key[KEY_LEN], struct tally_bytes *out)
{
	const int err = store_get(t, STORE_IDEM, record_key(op, key), out);

	return !err && out->len < RECORD_HEAD_LEN ? TALLY_ECORRUPT : err;
}

static int record_result(struct tally_bytes rec, struct cmd_result *out)
{
	struct tally_reader in =
	    tally_reader(rec.p + RECORD_HEAD_LEN, rec.len - RECORD_HEAD_LEN);

	return cmd_result_decode(&in, out);
}

int fsm_idem_drop(struct fsm_ctx *c, const struct cmd *op)
{
	uint8_t key[KEY_LEN];
	struct tally_bytes rec;
	const int err = record_get(c->txn, op, key, &rec);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return record_drop(c, fsm_idem_owner(op->tenant, op->caller.tenant),
	    key, get_le64(rec.p));
}

int query_idem_result(struct store_txn *t, const struct cmd *op, int64_t now_ns,
    struct cmd_result *out)
{
	uint8_t key[KEY_LEN];
	struct tally_bytes rec;
	const int err = record_get(t, op, key, &rec);

	if (err || is_aged(now_ns, get_le64(rec.p)))
		return err ? err : TALLY_ENOTFOUND;
	return record_result(rec, out);
}

int fsm_idem_find(struct fsm_ctx *c, const struct cmd *op,
    const uint8_t request[FSM_IDEM_HASH_LEN], struct cmd_result *r,
    bool *out_found)
{
	uint8_t key[KEY_LEN];
	struct tally_bytes rec;
	const int err = record_get(c->txn, op, key, &rec);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (is_aged(c->now_ns, get_le64(rec.p)))
		return fsm_idem_drop(c, op);
	*out_found = true;
	if (memcmp(rec.p + 8, request, FSM_IDEM_HASH_LEN) != 0) {
		r->err = TALLY_EINVAL; /* the key belongs to another request */
		r->revision = store_state(c->txn)->revision;
		return 0;
	}
	return record_result(rec, r);
}

/* Get the oldest record of the first queue whose owner is not below from. */
static int queue_first(
    struct store_txn *t, uint64_t from, uint8_t out[QUEUE_KEY_LEN])
{
	uint8_t head[QUEUE_HEAD_LEN] = {'t'};
	struct tally_bytes key, value;
	int err;

	put_be64(head + 1, from);
	err = store_seek(
	    t, STORE_IDEM, tally_bytes(head, sizeof(head)), 0, &key, &value);
	if (err == TALLY_ENOTFOUND) /* wrap around */
		err = store_seek(
		    t, STORE_IDEM, tally_bytes(head, 1), 0, &key, &value);
	if (!err && key.len != QUEUE_KEY_LEN)
		err = TALLY_ENOTFOUND;
	if (!err)
		memcpy(out, key.p, key.len);
	return err;
}

/* Remove that record if it is aged or is_forced is set. Otherwise return
 * TALLY_ENOTFOUND. */
static int queue_pop(struct fsm_ctx *c, uint64_t from, bool is_forced)
{
	uint8_t first[QUEUE_KEY_LEN], key[KEY_LEN] = {'k'};
	uint64_t time_ns;
	const int err = queue_first(c->txn, from, first);

	if (err)
		return err;
	time_ns = get_be64(first + QUEUE_HEAD_LEN);
	if (!is_forced && !is_aged(c->now_ns, time_ns))
		return TALLY_ENOTFOUND;
	memcpy(key + 1, first + QUEUE_HEAD_LEN + 8, FSM_IDEM_HASH_LEN);
	return record_drop(c, get_be64(first + 1), key, time_ns);
}

static int queue_age(struct fsm_ctx *c, uint64_t from)
{
	int err = 0;

	for (int i = 0; !err && i < TRIM_STEP; i++)
		err = queue_pop(c, from, false);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Remove the owner's oldest records until it has at most limit bytes, or until
 * *work records or max_bytes have been removed. */
static int queue_evict(struct fsm_ctx *c, uint64_t owner, uint64_t limit,
    uint64_t max_bytes, int64_t *work)
{
	const struct store_state *st = store_state(c->txn);
	const uint64_t before = st->idem_bytes;
	int err = 0;

	for (; !err && *work > 0 && before - st->idem_bytes < max_bytes;
	     --*work) {
		uint64_t bytes;

		err = fsm_counter_get(c->txn, FSM_COUNT_IDEM, owner, &bytes);
		if (err || bytes <= limit)
			break;
		err = queue_pop(c, owner, true);
	}
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

/* Enforce the owner's size limit, and the age limit a few records at a
 * time. Some other queue is aged too, since its tenant may have gone idle. */
static int trim(
    struct fsm_ctx *c, uint64_t owner, uint64_t limit, uint64_t other)
{
	int64_t work = INT64_MAX;
	int err = queue_evict(c, owner, limit, EVICT_BYTES, &work);

	if (!err)
		err = queue_age(c, owner);
	return err ? err : queue_age(c, other);
}

int fsm_idem_purge(struct fsm_ctx *c, uint64_t owner, int64_t *work)
{
	return queue_evict(c, owner, 0, UINT64_MAX, work);
}

int fsm_idem_save(struct fsm_ctx *c, const struct cmd *op,
    const uint8_t request[FSM_IDEM_HASH_LEN], const struct cmd_result *r)
{
	const uint64_t owner = fsm_idem_owner(op->tenant, op->caller.tenant);
	const uint64_t limit = op->caller.tenant.len
				   ? FSM_IDEM_BYTES_MIN
				   : fsm_idem_limit(c->tenant.max[QUOTA_BYTES]);
	const uint64_t start_ns = (uint64_t)fsm_age_start_ns(c);
	const struct tally_bytes none = {NULL, 0};
	uint8_t key[KEY_LEN], buf[QUEUE_KEY_LEN];
	struct tally_buf *rec = &c->fsm->record;
	int err;

	tally_buf_reset(rec);
	tally_buf_le64(rec, start_ns);
	tally_buf_put(rec, request, FSM_IDEM_HASH_LEN);
	cmd_result_encode(r, rec);
	if (rec->err)
		return rec->err == TALLY_ENOMEM ? rec->err : TALLY_EINTERNAL;
	fsm_clock(c);
	err = store_put(c->txn, STORE_IDEM, record_key(op, key),
	    tally_buf_bytes(rec), none);
	if (!err)
		err = store_put(c->txn, STORE_IDEM,
		    queue_key(buf, owner, start_ns, key), tally_bytes("", 0),
		    none);
	if (!err)
		err = record_count(c, owner, rec->len, 1);
	return err ? err : trim(c, owner, limit, get_be64(key + 1));
}

int query_idem_window(struct store_txn *t, struct tally_bytes tenant,
    int64_t now_ns, uint64_t *out_s)
{
	const uint64_t owner = fsm_idem_owner(tenant, tally_bytes(NULL, 0));
	uint8_t first[QUEUE_KEY_LEN];
	uint64_t bytes, oldest_ns;
	int err = fsm_counter_get(t, FSM_COUNT_IDEM, owner, &bytes);

	*out_s = FSM_IDEM_AGE_MAX_S;
	if (err || bytes <= UNEVICTED_BYTES)
		return err;
	/* Records are evicted in order, so all after the oldest one remain. */
	err = queue_first(t, owner, first);
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	oldest_ns = MIN(get_be64(first + QUEUE_HEAD_LEN), (uint64_t)now_ns);
	*out_s = MIN(*out_s, ((uint64_t)now_ns - oldest_ns) / NS_PER_S);
	return 0;
}
