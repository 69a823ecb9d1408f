// SPDX-License-Identifier: Apache-2.0
/* The blob chunks that a tenant's history retains.
 *
 * A retained chunk is *whole*, and then protected from collection, or it is
 * *patched*: its record holds the difference from a base chunk, and the file is
 * collected. The node that proposes a blob supplies the patches. They state
 * facts about contents, so one that comes from a stale state is harmless.
 *
 * Invariants:
 *
 * 1. A record counts the references from changes and from patches. A base is
 *    therefore retained for as long as its patches are.
 * 2. A chunk of a current blob is whole, and only such a chunk becomes a base.
 *    Chains of patches therefore have no cycle.
 * 3. A record's weight bounds the work of applying any chain that ends in it. A
 *    chunk stays whole once that exceeds its length, which also bounds the
 *    bytes spent on whole chunks by those spent on patches.
 * 4. A patch is charged to record_bytes, and a whole chunk to chunk_bytes while
 *    no current blob of the tenant has it. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>
#include <sys/param.h>

#include "store/chunk_index.h"
#include "wire/record/chunk_patch.h"

enum { PATCH_WEIGHT = 256 }; /* of the lookup, in bytes */

static uint32_t whole_charge(uint32_t len)
{
	return MAX(len, FSM_LOOSE_CHUNK_MIN);
}

/* Add (sign 1) or remove (sign -1) the charge for a record. */
static void record_charge(struct fsm_history *h, const struct history_chunk *r,
    bool is_live, int64_t sign)
{
	if (r->count && r->is_patched)
		fsm_history_charge(h, &h->account.record_bytes,
		    sign * (int64_t)(HISTORY_PATCH_OVERHEAD + r->extents.len));
	else if (r->count && !is_live)
		fsm_history_charge(
		    h, &h->account.chunk_bytes, sign * whole_charge(r->len));
}

/* A chunk of the selected tenant, as it was loaded. */
struct retained {
	const uint8_t *hash;
	struct history_chunk r;
	bool is_live;
};

static int retained_load(
    struct fsm_ctx *c, const uint8_t *hash, struct retained *out)
{
	const uint32_t tenant = c->fsm->history.tenant;
	struct chunk_record live = {0};
	int err = chunk_index_get(c->txn, tenant, hash, &live);

	*out = (struct retained){.hash = hash, .is_live = live.refs};
	if (!err)
		err = history_chunk_get(c->txn, tenant, hash, &out->r);
	if (!out->r.count)
		out->r.len = live.len;
	return err;
}

/* Replace was->r with is, or delete it if is has no references. */
static int retained_store(struct fsm_ctx *c, const struct retained *was,
    const struct history_chunk *is)
{
	const struct tally_bytes none = {NULL, 0};
	struct fsm_history *h = &c->fsm->history;
	uint8_t key[HISTORY_CHUNK_KEY_LEN];
	int err = 0;

	record_charge(h, &was->r, was->is_live, -1);
	record_charge(h, is, was->is_live, 1);
	tally_buf_reset(&h->encoded);
	history_chunk_encode(is, &h->encoded);
	if (h->encoded.err)
		return TALLY_ENOMEM;
	if (was->r.count && (!is->count || is->is_patched != was->r.is_patched))
		err = store_del(c->txn, STORE_HISTORY,
		    history_chunk_key(
			key, h->tenant, was->hash, was->r.is_patched),
		    none);
	if (err || !is->count)
		return err;
	return store_put(c->txn, STORE_HISTORY,
	    history_chunk_key(key, h->tenant, was->hash, is->is_patched),
	    tally_buf_bytes(&h->encoded), none);
}

/* --- references */

static int chunk_retain(struct fsm_ctx *c, const uint8_t *hash, uint32_t len)
{
	struct history_chunk is;
	struct retained was;
	int err = retained_load(c, hash, &was);

	is = was.r;
	is.len = is.len ? is.len : len;
	is.count++;
	return err ? err : retained_store(c, &was, &is);
}

/* The last reference to a patch also releases its base. */
static int chunk_release(struct fsm_ctx *c, const uint8_t *first)
{
	uint8_t hash[BLOB_HASH_LEN];
	struct history_chunk is;
	struct retained was;
	int err;

	memcpy(hash, first, sizeof(hash));
	do {
		err = retained_load(c, hash, &was);
		if (err || !was.r.count)
			return err;
		is = was.r;
		is.count--;
		err = retained_store(c, &was, &is);
		memcpy(hash, is.base, sizeof(hash));
	} while (!err && !is.count && is.is_patched);
	return err;
}

int fsm_history_reference(struct fsm_ctx *c, struct tally_bytes items, int sign)
{
	int err = 0;

	for (size_t at = 0; !err && at < items.len; at += HISTORY_CHUNK_LEN) {
		const uint8_t *hash = items.p + at;

		err = sign > 0 ? chunk_retain(
				     c, hash, get_le32(hash + BLOB_HASH_LEN))
			       : chunk_release(c, hash);
	}
	return err;
}

int fsm_history_chunk_used(struct fsm_ctx *c, const uint8_t *hash, bool is_used)
{
	struct fsm_history *h = &c->fsm->history;
	struct history_chunk is;
	struct retained was;
	int err = history_chunk_get(c->txn, c->tenant.id, hash, &is);

	if (err || !is.count || (err = fsm_history_select(c, c->tenant.id)))
		return err;
	if (!is.is_patched) {
		record_charge(h, &is, false, is_used ? -1 : 1);
		return 0;
	}
	/* The proposer of a blob has stored all its chunks. */
	err = retained_load(c, hash, &was);
	is.is_patched = false;
	if (!err)
		err = retained_store(c, &was, &is);
	return err ? err : chunk_release(c, is.base);
}

/* --- patches */

static uint64_t patch_weight(
    const struct history_chunk *r, const struct chunk_patch *p)
{
	return (uint64_t)r->weight + PATCH_WEIGHT + p->extents.len;
}

static bool patch_fits(const struct retained *k, const struct chunk_patch *p)
{
	return !k->r.is_patched &&
	       patch_weight(&k->r, p) <= whole_charge(k->r.len);
}

/* Replace a whole chunk with a patch, if the invariants permit. */
static int patch_store(struct fsm_ctx *c, const struct chunk_patch *p)
{
	struct retained chunk, base = {0};
	struct history_chunk is;
	int err = retained_load(c, p->hash, &chunk);

	if (!err)
		err = retained_load(c, p->base, &base);
	if (err || !chunk.r.count || chunk.is_live || !base.is_live ||
	    !patch_fits(&chunk, p))
		return err;
	is = base.r;
	is.count++;
	is.weight = MAX(is.weight, (uint32_t)patch_weight(&chunk.r, p));
	err = retained_store(c, &base, &is);
	is = chunk.r;
	is.is_patched = true;
	is.extents = p->extents;
	memcpy(is.base, p->base, sizeof(is.base));
	c->fsm->meter.history_bytes += HISTORY_PATCH_OVERHEAD + p->extents.len;
	return err ? err : retained_store(c, &chunk, &is);
}

int fsm_history_patch(struct fsm_ctx *c)
{
	struct tally_reader in = tally_reader(c->patches.p, c->patches.len);
	struct chunk_patch p;
	int err = in.left ? fsm_history_select(c, c->tenant.id) : 0;

	while (!err && chunk_patch_take(&in, &p))
		err = patch_store(c, &p);
	return err;
}

/* --- changes */

int fsm_history_list_chunks(
    const struct entry *was, const struct entry *is, struct tally_buf *out)
{
	struct blob_list old = {0}, new = {0};
	int err = was->is_blob ? blob_list_decode(was->value, &old) : 0;

	if (!err && is && is->is_blob)
		err = blob_list_decode(is->value, &new);
	for (size_t i = 0; !err && i < old.n; i++) {
		const size_t at = i * BLOB_HASH_LEN;

		if (i < new.n &&
		    !memcmp(old.hashes + at, new.hashes + at, BLOB_HASH_LEN))
			continue;
		tally_buf_put(out, old.hashes + at, BLOB_HASH_LEN);
		tally_buf_le32(out, blob_chunk_len(old.size, i));
	}
	return err;
}

/* Return what a chunk of a current blob will cost once it is replaced. */
static uint64_t chunk_cost(const struct fsm_ctx *c, const struct retained *k)
{
	struct tally_reader in = tally_reader(c->patches.p, c->patches.len);
	struct chunk_patch p;

	while (chunk_patch_take(&in, &p))
		if (!memcmp(p.hash, k->hash, BLOB_HASH_LEN) &&
		    patch_fits(k, &p))
			return HISTORY_PATCH_OVERHEAD + p.extents.len;
	return whole_charge(k->r.len);
}

int fsm_history_chunks_cost(
    struct fsm_ctx *c, struct tally_bytes items, uint64_t *out)
{
	uint64_t alone = 0;
	int err = 0;

	*out = 0;
	for (size_t at = 0; !err && at < items.len; at += HISTORY_CHUNK_LEN) {
		const uint8_t *hash = items.p + at;
		struct chunk_record live;
		struct retained k;

		if (at &&
		    !memcmp(hash, hash - HISTORY_CHUNK_LEN, BLOB_HASH_LEN))
			continue; /* a run of zeros */
		err = retained_load(c, hash, &k);
		if (!err)
			err =
			    chunk_index_get(c->txn, c->tenant.id, hash, &live);
		alone += chunk_cost(c, &k);
		if (!err && live.refs <= 1)
			*out += chunk_cost(c, &k);
	}
	/* Otherwise deleting its last copy would displace the whole history. */
	if (alone > fsm_history_revision_max(c->fsm))
		*out = alone;
	return err;
}
