// SPDX-License-Identifier: Apache-2.0
/* Which blob chunks each tenant has.
 *
 * Chunk files are shared by content, so a tenant may address a chunk by hash
 * only if it is in the tenant's index. A chunk that none of the tenant's blobs
 * references is "loose". It occupies the disk until its grace period ends, and
 * until then counts against QUOTA_CHURN.
 *
 * A chunk that is stored as a patch counts with the cost of that. Its base is
 * charged in full to a "shared" record, which is loose for as long as any of
 * its chunks is. The base's own record becomes one of those chunks. A cost is
 * the exception, and the chunk counts in full again at the first of:
 *
 * - a claim or a release a grace period after the cost began, since a node may
 *   have stored it whole meanwhile;
 * - a claim in another form;
 * - a reference that replaces no chunk of the same base, since the history and
 *   the archive then store it whole.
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
	/* Records per command, beyond those that it adds. */
	TRIM_STEP = 4096,
	TRIM_STEP_OF_UPDATE = 16,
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

/* While a chunk has its cost, its base has not been collected. */
static bool has_cost(
    const struct chunk_record *r, int64_t now_ms, uint64_t grace_ms)
{
	return r->cost && (now_ms <= r->shared_ms ||
			      (uint64_t)(now_ms - r->shared_ms) < grace_ms);
}

/* Get the hash under which the shared record of a base is stored. */
static const uint8_t *shared_name(
    const uint8_t *base, uint8_t out[BLOB_HASH_LEN])
{
	for (size_t i = 0; i < BLOB_HASH_LEN; i++)
		out[i] = (uint8_t)~base[i];
	return out;
}

static int grace_get(struct fsm_ctx *c, uint32_t tenant, uint64_t *out_ms)
{
	int err = fsm_counter_get(c->txn, FSM_COUNT_GRACE, tenant, out_ms);

	if (err || !*out_ms)
		*out_ms = GRACE_DEFAULT_MS;
	return err;
}

static uint32_t loose_charge(const struct chunk_record *r)
{
	if (!is_loose(r) || r->len == CMD_CHUNK_GRANT)
		return 0;
	return MAX(r->cost ? r->cost : r->len, FSM_LOOSE_CHUNK_MIN);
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
	int err = chunk_index_put(c->txn, tenant, hash, is->len ? is : NULL);

	c->fsm->meter.writes += EFFECT_PUT_BYTES;
	if (!err && !was->refs != !is->refs)
		err = fsm_history_chunk_used(c, hash, is->refs);
	if (!err && is_loose(was))
		err = store_del(c->txn, STORE_USAGE,
		    age_key(key, tenant, was->since_ms, hash), none);
	if (!err && is_loose(is))
		err = store_put(c->txn, STORE_USAGE,
		    age_key(key, tenant, is->since_ms, hash),
		    tally_bytes("", 0), none);
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	return fsm_counter_add(c->txn, FSM_COUNT_LOOSE, tenant,
	    (int64_t)loose_charge(is) - loose_charge(was));
}

/* Charge the base itself like a patch, since its shared record pays for it. */
static int base_share(struct fsm_ctx *c, const uint8_t *base)
{
	struct chunk_record was, is;
	const int err = chunk_index_get(c->txn, c->tenant.id, base, &was);

	if (err || !was.len || was.len == CMD_CHUNK_GRANT)
		return err;
	is = was;
	is.cost = FSM_LOOSE_CHUNK_MIN;
	is.shared_ms = chunk_now_ms(c);
	memcpy(is.base, base, BLOB_HASH_LEN);
	return chunk_replace(c, base, &was, &is);
}

/* Create or renew the shared record of a base, for a chunk of len bytes whose
 * patch has just added spent to its costs. */
static int base_charge(
    struct fsm_ctx *c, const uint8_t *base, uint32_t len, uint32_t spent)
{
	uint8_t name[BLOB_HASH_LEN];
	struct chunk_record was, is = {.since_ms = c->latest_ns / NS_PER_MS};
	int err = chunk_index_get(
	    c->txn, c->tenant.id, shared_name(base, name), &was);

	if (!err && !was.len)
		err = base_share(c, base);
	/* A base is at most an eighth longer than any of its chunks. */
	is.len = is.cost = was.len ? was.len : len;
	is.spent = MAX(MIN(was.spent + spent, (uint32_t)BLOB_CHUNK), 1U);
	return err ? err : chunk_replace(c, name, &was, &is);
}

/* Like chunk_replace, and renew the shared record of a loose chunk's base. */
static int chunk_update(struct fsm_ctx *c, const uint8_t *hash,
    const struct chunk_record *was, const struct chunk_record *is)
{
	const int err = chunk_replace(c, hash, was, is);

	return err || !is->cost || !is_loose(is)
		   ? err
		   : base_charge(c, is->base, is->len, 0);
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

/* Clear the cost of r, unless the chunk that it replaces, or NULL, is its base
 * or shares that. */
static int check_replaced(
    struct fsm_ctx *c, const uint8_t *replaced, struct chunk_record *r)
{
	struct chunk_record old = {0};
	int err = 0;

	if (!r->cost || (replaced && !memcmp(replaced, r->base, BLOB_HASH_LEN)))
		return 0;
	if (replaced)
		err = chunk_index_get(c->txn, c->tenant.id, replaced, &old);
	if (!old.cost || memcmp(old.base, r->base, BLOB_HASH_LEN) != 0)
		r->cost = 0;
	return err;
}

/* Add (sign 1) or remove (sign -1) the references of list, except where other
 * has the same chunk at the same position. */
static int chunks_reference(struct fsm_ctx *c, const struct blob_list *list,
    const struct blob_list *other, int sign, uint64_t grace_ms)
{
	int err = 0;

	for (uint32_t i = 0; !err && i < list->n; i++) {
		const size_t at = (size_t)i * BLOB_HASH_LEN;
		const uint8_t *hash = list->hashes + at;
		const uint8_t *rival = i < other->n ? other->hashes + at : NULL;
		struct chunk_record was, is;

		if (rival && !memcmp(hash, rival, BLOB_HASH_LEN))
			continue;
		err = chunk_index_get(c->txn, c->tenant.id, hash, &was);
		if (err || (sign < 0 && !was.refs))
			continue;
		is = was;
		is.refs += (uint32_t)sign;
		is.len = was.len ? was.len : blob_chunk_len(list->size, i);
		is.since_ms = is.refs ? 0 : c->latest_ns / NS_PER_MS;
		if (!has_cost(&was, chunk_now_ms(c), grace_ms))
			is.cost = 0;
		if (sign > 0)
			err = check_replaced(c, rival, &is);
		if (!err)
			err = chunk_update(c, hash, &was, &is);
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
	if (!err && (is.n || was.n))
		err = grace_get(c, c->tenant.id, &grace_ms);
	if (!err)
		err = chunks_reference(c, &is, &was, 1, grace_ms);
	if (err || !was.n)
		return err;
	err = chunks_reference(c, &was, &is, -1, grace_ms);
	return err ? err
		   : chunks_trim(c, grace_ms, was.n + TRIM_STEP_OF_UPDATE);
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

uint64_t fsm_churn_limit(const struct fsm_tenant *t)
{
	const uint64_t quota = t->max[QUOTA_BYTES];

	if (t->max[QUOTA_CHURN] || !quota || quota >= UINT64_MAX / 4)
		return t->max[QUOTA_CHURN];
	return 2 * quota + FSM_LOOSE_BYTES_EXTRA;
}

static int refuse(
    struct cmd_result *r, enum quota which, uint64_t usage, uint64_t limit)
{
	r->limited = which;
	r->usage = usage;
	r->limit = limit;
	return TALLY_EQUOTA;
}

/* Return whether the item at this offset will be stored in another form than
 * the one that the chunk's cost pays for. */
static bool changes_form(
    const struct cmd_chunks *op, size_t at, const struct chunk_record *r)
{
	const bool is_patch = op->base.len && !at;
	const uint8_t *base = is_patch ? op->base.p : op->items.p + at;

	if (!r->cost || op->must_be_indexed)
		return false;
	return memcmp(base, r->base, BLOB_HASH_LEN) != 0 ||
	       (is_patch && op->patch_cost > r->cost);
}

/* Report whether the tenant's loose chunks must expire. Neither new chunks nor
 * deletions get this far, only retained patches that have lost their cost. */
static bool is_far_beyond_limit(const struct fsm_tenant *t, uint64_t loose)
{
	const uint64_t quota = t->max[QUOTA_BYTES], limit = fsm_churn_limit(t);

	return quota && limit && loose / 2 > quota && loose / 2 - quota > limit;
}

/* Check that the tenant may have the items of op, without a change. The limit
 * does not apply to a chunk that it has already, so a write can be undone. */
static int chunks_check(
    struct fsm_ctx *c, const struct cmd_chunks *op, struct cmd_result *r)
{
	const uint64_t limit = fsm_churn_limit(&c->tenant);
	bool has_new = false, has_loose = false;
	uint64_t loose;
	int err =
	    fsm_counter_get(c->txn, FSM_COUNT_LOOSE, c->tenant.id, &loose);

	for (size_t at = 0; !err && at < op->items.len; at += CMD_CHUNK_LEN) {
		const uint8_t *hash = op->items.p + at;
		const uint32_t len = get_le32(hash + BLOB_HASH_LEN);
		struct chunk_record has;

		err = chunk_index_get(c->txn, c->tenant.id, hash, &has);
		if (err || len == CMD_CHUNK_GRANT)
			continue;
		has_loose |= loose_charge(&has) != 0;
		if (!op->must_be_indexed) {
			has_new |=
			    !is_current(&has, chunk_now_ms(c), op->grace_ms);
			err = len && len <= BLOB_CHUNK ? 0 : TALLY_EINVAL;
		} else if (has.spent ||
			   (has.len == CMD_CHUNK_GRANT) !=
			       (len == CMD_CHUNK_GRANTED) ||
			   !is_current(&has, chunk_now_ms(c), op->grace_ms)) {
			err = TALLY_ENOTFOUND;
		} else if (len && len != CMD_CHUNK_GRANTED && len != has.len) {
			err = TALLY_EINVAL; /* it would be charged too little */
		}
	}
	if (!err && has_loose && is_far_beyond_limit(&c->tenant, loose))
		return refuse(r, QUOTA_CHURN, loose, limit);
	r->has_number = !has_new;
	if (err || op->must_be_indexed || !limit || loose < limit ||
	    loose - limit < limit / 4 * op->margin)
		return err;
	r->number = !has_new;
	return has_new ? refuse(r, QUOTA_CHURN, loose, limit) : 0;
}

/* Add one item of op to the index, or restart its grace period. */
static int chunk_claim(
    struct fsm_ctx *c, const struct cmd_chunks *op, size_t at)
{
	const uint8_t *hash = op->items.p + at;
	struct chunk_record was, is;
	const int err = chunk_index_get(c->txn, c->tenant.id, hash, &was);

	if (err)
		return err;
	is = was;
	is.since_ms = was.refs ? 0 : c->latest_ns / NS_PER_MS;
	if (!has_cost(&was, chunk_now_ms(c), op->grace_ms) ||
	    changes_form(op, at, &was))
		is.cost = 0;
	if (!was.len)
		is.len = get_le32(hash + BLOB_HASH_LEN);
	if (!was.len && op->base.len && !at) {
		is.cost = op->patch_cost;
		is.shared_ms = chunk_now_ms(c);
		memcpy(is.base, op->base.p, BLOB_HASH_LEN);
	}
	if (was.len && is.since_ms == was.since_ms && is.cost == was.cost)
		return 0;
	return chunk_update(c, hash, &was, &is);
}

static int chunks_claim(struct fsm_ctx *c, const struct cmd_chunks *op)
{
	int err = fsm_counter_set(
	    c->txn, FSM_COUNT_GRACE, c->tenant.id, op->grace_ms);

	for (size_t at = 0; !err && at < op->items.len; at += CMD_CHUNK_LEN)
		err = chunk_claim(c, op, at);
	/* Whatever the chunk itself costs, the nodes store its base whole. */
	if (!err && op->base.len && op->items.len && !op->must_be_indexed)
		err = base_charge(c, op->base.p,
		    get_le32(op->items.p + BLOB_HASH_LEN), op->patch_cost);
	return err;
}

int fsm_op_chunks(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const uint64_t quota = c->tenant.max[QUOTA_BYTES];
	struct cmd_chunks claim = op->chunks;
	struct fsm_usage usage;
	int err;

	if (c->space != TALLY_SPACE_BLOBS ||
	    op->chunks.items.len % CMD_CHUNK_LEN || !op->chunks.grace_ms ||
	    op->chunks.grace_ms > INT64_MAX ||
	    op->chunks.margin > CMD_MARGIN_ERASE ||
	    op->chunks.patch_cost > BLOB_CHUNK ||
	    (op->chunks.base.len && op->chunks.base.len != BLOB_HASH_LEN))
		return TALLY_EINVAL;
	if (quota && op->chunks.blob_size > quota) {
		err = fsm_usage_get(c->txn, c->tenant.id, &usage);
		return err ? err
			   : refuse(r, QUOTA_BYTES, usage.used[QUOTA_BYTES],
				 quota);
	}
	err = chunks_trim(c, op->chunks.grace_ms, TRIM_STEP);
	if (!err)
		err = chunks_check(c, &op->chunks, r);
	if (!err)
		err = fsm_tenant_create(c);
	claim.must_be_indexed |= r->number != 0; /* so their forms remain */
	return err ? err : chunks_claim(c, &claim);
}

int query_chunk_base(struct store_txn *t, const struct query_scope *s,
    const uint8_t hash[BLOB_HASH_LEN], uint64_t grace_ms,
    struct chunk_base *out)
{
	uint8_t name[BLOB_HASH_LEN];
	struct chunk_record has;
	int err = chunk_index_get(t, s->tenant, hash, &has);

	memcpy(out->hash, has_cost(&has, s->now_ms, grace_ms) ? has.base : hash,
	    BLOB_HASH_LEN);
	if (!err)
		err = chunk_index_get(
		    t, s->tenant, shared_name(out->hash, name), &has);
	out->spent = is_current(&has, s->now_ms, grace_ms) ? has.spent : 0;
	return err;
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

/* Get the record of the chunk that has this key among the loose ones. */
static int loose_get(struct store_txn *t, uint32_t tenant,
    struct tally_bytes key, struct chunk_record *out)
{
	return key.len == AGE_KEY_LEN ? chunk_index_get(t, tenant,
					    key.p + AGE_KEY_HEAD_LEN + 8, out)
				      : TALLY_ECORRUPT;
}

/* Subtract from *loose what chunks_trim would, or all if nothing is current. */
static int subtract_expired(struct store_txn *t, uint32_t tenant,
    int64_t now_ms, uint64_t grace_ms, uint64_t *loose)
{
	const int64_t oldest_ms = MAX(now_ms - (int64_t)grace_ms + 1, 0);
	uint8_t buf[AGE_KEY_LEN], zeros[BLOB_HASH_LEN] = {0};
	const struct tally_bytes first = age_key(buf, tenant, oldest_ms, zeros);
	const struct tally_bytes head = {buf, AGE_KEY_HEAD_LEN};
	struct chunk_record has;
	struct tally_bytes key;
	struct store_iter *it;
	int err = store_seek(t, STORE_USAGE, first, head.len, &key, NULL);

	if (err == TALLY_ENOTFOUND)
		*loose = 0;
	if (err || (err = store_iter_open(t, STORE_USAGE, &it)))
		return err == TALLY_ENOTFOUND ? 0 : err;
	store_iter_limit(it, head);
	err = store_iter_seek(it, head, &key, NULL);
	for (unsigned i = 0; !err && i < TRIM_STEP; i++) {
		err = loose_get(t, tenant, key, &has);
		if (err || is_current(&has, now_ms, grace_ms))
			break;
		*loose -= MIN(*loose, loose_charge(&has));
		err = store_iter_next(it, &key, NULL);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int query_churn(struct store_txn *t, struct tally_bytes tenant, int64_t now_ms,
    uint64_t grace_ms, uint64_t *out_used, uint64_t *out_max)
{
	struct fsm_tenant found = {0};
	int err = tenant_get(t, tenant, &found);

	*out_used = 0;
	*out_max = fsm_churn_limit(&found);
	if (!err && found.id)
		err = fsm_counter_get(t, FSM_COUNT_LOOSE, found.id, out_used);
	if (err || !*out_used)
		return err;
	return subtract_expired(t, found.id, now_ms, grace_ms, out_used);
}

/* --- Early collection; see blob_collect in daemon/blob/blob.h */

int query_chunk_epoch(struct store_txn *t, uint64_t *out)
{
	const int err = fsm_counter_get(t, FSM_COUNT_EPOCH, 0, out);

	++*out;
	return err;
}

int fsm_op_collect(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	(void)op, (void)r;
	return fsm_counter_add(c->txn, FSM_COUNT_EPOCH, 0, 1);
}

int fsm_chunks_check_epoch(struct fsm_ctx *c, uint64_t epoch)
{
	uint64_t current;
	const int err = query_chunk_epoch(c->txn, &current);

	return err || epoch == current ? err : TALLY_EAGAIN;
}
