// SPDX-License-Identifier: Apache-2.0
/* Writes a snapshot or a delta of the store, and publishes its manifest.
 *
 * Both are the difference between the store and a parent, which is empty for a
 * snapshot. Pages end at records chosen by their keys, so the unchanged pages
 * of successive snapshots are the same chunks. */
#include <config.h>

#include "repo/snapshot/snapshot.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sodium.h>
#include <xxhash.h>

#include "base/mem.h"
#include "blob/chunk.h"
#include "repo/snapshot/changes.h"
#include "repo/snapshot/filter.h"
#include "repo/lock.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/tar/tar.h"
#include "wire/record/entry.h"

enum {
	PAGE_BYTES_MIN = 256 << 10,
	PAGE_BYTES_EXTRA = 512 << 10, /* on average */
	PAGE_BYTES_MAX = 2 << 20,
	PACE_SLICE_MS = 1000,
	CLOCK_AHEAD_S = 60, /* that the leader's clock may be */
};

/* An API key of the default tenant may both write and take backups. If its data
 * were compressed with another tenant's, the sizes would reveal that data byte
 * by byte (Kelsey, "Compression and Information Leakage of Plaintext", 2002).
 * The two therefore never share a page. */
enum data_owner { DATA_OF_NONE, DATA_OF_DEFAULT, DATA_OF_OTHERS };

struct writing {
	struct repo *repo;
	const struct snapshot_order *order;
	struct tally_errmsg *msg;
	struct store_txn *txn;
	struct repo_lock lock;
	struct manifest m;
	struct store_state expected; /* for all tenants */
	struct tally_buf listed;     /* the chunks that existed before */
	struct tally_buf pinned;     /* by the manifest */
	struct tally_buf new_records, new_blobs;
	tally_msec paced_until_ms;
	uint32_t default_tenant;         /* its ID, or 0 */
	const struct manifest *repeated; /* see may_repeat; or NULL */

	/* The layer that is being written. */
	struct layer_cursor *parent; /* NULL for a snapshot */
	struct layer_record old;     /* the parent's next record */
	struct record_filter filter;
	struct tally_buf page, index, hashes;
	uint32_t page_count;
	enum data_owner page_owner;
};

static int store_failed(struct writing *w, int err)
{
	return tally_fail(
	    w->msg, err, "cannot read the store: %s", tally_err_text(err));
}

/* --- chunks */

/* Account for a new chunk, sleeping as the rate limit requires. */
static int add_new(
    struct writing *w, struct tally_buf *list, const struct chunk_ref *ref)
{
	struct repo *r = w->repo;
	tally_msec left_ms;
	int err = 0;

	tally_buf_put(list, ref, sizeof(*ref));
	w->m.added_bytes += ref->size;
	if (!r->opts.rate_limit)
		return repo_buf_error(list, w->msg);
	/* Idle time earns at most a second's worth of credit. */
	if (w->paced_until_ms < repo_now_ms(r) - MS_PER_S)
		w->paced_until_ms = repo_now_ms(r) - MS_PER_S;
	w->paced_until_ms +=
	    (tally_msec)((uint64_t)ref->size * MS_PER_S / r->opts.rate_limit);
	while (!err && (left_ms = w->paced_until_ms - repo_now_ms(r)) > 0) {
		err = repo_sleep(r,
		    left_ms < PACE_SLICE_MS ? left_ms : PACE_SLICE_MS, w->msg);
		if (!err)
			err = repo_lock_renew(&w->lock, w->msg);
	}
	return err ? err : repo_buf_error(list, w->msg);
}

/* Report whether a chunk can be reused, and set its size if so. */
static bool exists(const struct writing *w, struct chunk_ref *ref)
{
	const struct chunk_ref *found = chunk_refs_find(&w->listed, ref);

	if (!found || found->size <= FRAME_HEAD_LEN ||
	    (w->repo->corrupt.len &&
		repo_is_corrupt(
		    w->repo, chunk_ref_name(&w->m.timeline, ref).s)))
		return false;
	ref->size = found->size;
	return true;
}

/* Store a page or an index, unless an intact copy exists. Hashing the
 * compressed bytes is cheaper, and the key keeps the result apart from a blob's
 * hash. */
static int put_records(
    struct writing *w, const struct tally_buf *raw, struct chunk_ref *out)
{
	const struct timeline_id *t = &w->m.timeline;
	uint8_t key[16] = "records", hash[BLOB_HASH_LEN];
	struct repo *r = w->repo;
	struct tally_bytes payload = {NULL, 0};
	int err = repo_buf_error(raw, w->msg);

	if (!err)
		err = frame_compress(r, tally_buf_bytes(raw), &payload, w->msg);
	if (err)
		return err;
	put_le64(key + 8, raw->len);
	(void)crypto_generichash(
	    hash, sizeof(hash), payload.p, payload.len, key, sizeof(key));
	err = chunk_ref_init(r, t, hash, out, w->msg);
	if (!err && exists(w, out)) {
		err = chunk_ref_get(r, t, out, NULL, w->msg);
		if (err != TALLY_ECORRUPT)
			return err;
		err = frame_compress(r, tally_buf_bytes(raw), &payload, w->msg);
	}
	if (!err)
		err = chunk_ref_put(r, t, out, payload, raw->len, w->msg);
	return err ? err : add_new(w, &w->new_records, out);
}

static int flush_page(struct writing *w)
{
	struct tally_reader in = tally_reader(w->page.p, w->page.len);
	const uint16_t key_len = rd_le16(&in);
	struct chunk_ref ref;
	int err;

	if (!w->page.len && !w->page.err)
		return 0;
	err = put_records(w, &w->page, &ref);
	if (err)
		return err;
	(void)rd_le32(&in);
	chunk_ref_encode(&ref, &w->index);
	tally_buf_le16(&w->index, key_len);
	tally_buf_put(&w->index, in.p, key_len);
	w->page_count++;
	w->m.page_bytes += ref.size;
	tally_buf_reset(&w->page);
	return 0;
}

static int put_blob(struct writing *w, const uint8_t *hash)
{
	const struct timeline_id *t = &w->m.timeline;
	struct chunk_ref ref;
	int err = chunk_ref_init(w->repo, t, hash, &ref, w->msg);

	if (!err && !exists(w, &ref)) {
		err = repo_put_blob_chunk(
		    w->repo, t, &w->order->origin, hash, &ref, w->msg);
		if (!err)
			err = add_new(w, &w->new_blobs, &ref);
	}
	if (!err)
		chunk_ref_encode(&ref, &w->index);
	/* The archive must go on without a chunk that the cluster has lost. */
	if (err != TALLY_ENODATA || !w->order->is_base)
		return err == TALLY_ENODATA ? TALLY_ECORRUPT : err;
	w->m.lost_chunks++;
	return 0;
}

/* Store the blob chunks and the index of the layer,
 * which becomes the newest. */
static int put_layer(struct writing *w, size_t pages_len)
{
	const size_t count =
	    chunk_sort(w->hashes.p, w->hashes.len / BLOB_HASH_LEN);
	int err = repo_buf_error(&w->hashes, w->msg);

	w->hashes.len = count * BLOB_HASH_LEN;
	w->index.len = pages_len;
	w->m.lost_chunks = 0;
	for (size_t i = 0; !err && i < count; i++)
		err = put_blob(w, w->hashes.p + i * BLOB_HASH_LEN);
	if (!err && !w->index.err)
		put_le32(w->index.p, w->page_count);
	if (!err)
		err = put_records(
		    w, &w->index, &w->m.layers[w->m.layer_count - 1]);
	return err ? err : object_sync(w->repo->objects, w->msg);
}

/* --- records */

static enum data_owner owner_of(
    const struct writing *w, struct tally_bytes full_key)
{
	struct tally_bytes key;
	const enum store_db db = layer_key_split(full_key, &key);

	if (db != STORE_ENTRY || key.len < ENTRY_KEY_HEAD_LEN)
		return DATA_OF_NONE;
	/* Only the hashes of API keys are stored. */
	if (key.p[0] == TALLY_SPACE_AUTH)
		return DATA_OF_NONE;
	return get_be32(key.p + 1) == w->default_tenant ? DATA_OF_DEFAULT
							: DATA_OF_OTHERS;
}

/* End the page if a record of owner must not join it. */
static int claim_page(struct writing *w, enum data_owner owner)
{
	const enum data_owner previous = w->page_owner;

	if (owner == DATA_OF_NONE || owner == previous)
		return 0;
	w->page_owner = owner;
	return previous == DATA_OF_NONE ? 0 : flush_page(w);
}

static int put_record(
    struct writing *w, struct tally_bytes key, struct tally_bytes value)
{
	const int err = claim_page(w, owner_of(w, key));

	if (err)
		return err;
	layer_page_put(&w->page, key, value);
	if (w->page.len < PAGE_BYTES_MIN ||
	    (w->page.len < PAGE_BYTES_MAX &&
		XXH3_64bits(key.p, key.len) % PAGE_BYTES_EXTRA >=
		    key.len + value.len))
		return 0;
	return flush_page(w);
}

/* Add a record to a state's hash and counters, or subtract it. */
static void count(struct store_state *st, enum store_db db,
    struct tally_bytes key, struct tally_bytes value, bool is_added)
{
	(is_added ? state_hash_add : state_hash_sub)(&st->hash, db, key, value);
	if (db != STORE_ENTRY)
		return;
	st->entries = is_added ? st->entries + 1 : st->entries - 1;
	st->bytes = is_added ? st->bytes + key.len + value.len
			     : st->bytes - key.len - value.len;
}

/* Compare what count() maintains. */
static bool has_same_totals(
    const struct store_state *a, const struct store_state *b)
{
	return state_hash_eq(&a->hash, &b->hash) && a->entries == b->entries &&
	       a->bytes == b->bytes;
}

/* Pass the parent's record, which is replaced or deleted unless is_retained. */
static int pass_old(struct writing *w, bool is_retained)
{
	struct tally_bytes key;
	const enum store_db db = layer_key_split(w->old.key, &key);

	if (!is_retained)
		count(&w->m.state, db, key, w->old.value, false);
	return layer_cursor_next(w->parent, &w->old, w->msg);
}

/* Delete the parent's records before limit. */
static int delete_old(struct writing *w, struct tally_bytes limit)
{
	int err = 0;

	while (
	    !err && w->old.key.len && tally_bytes_cmp(w->old.key, limit) < 0) {
		err = put_record(w, w->old.key, tally_bytes(NULL, 0));
		if (!err)
			err = pass_old(w, false);
	}
	return err;
}

static int on_record(
    struct writing *w, struct tally_bytes full_key, struct tally_bytes value)
{
	struct tally_bytes key;
	const enum store_db db = layer_key_split(full_key, &key);
	int err = repo_check_cancel(w->repo, w->msg);

	job_progress_add(w->repo->opts.progress, db == STORE_ENTRY, 0);
	if (err || !record_filter_accepts(&w->filter, db, key, value))
		return err;
	err = delete_old(w, full_key);
	if (!err && tally_bytes_eq(w->old.key, full_key)) {
		const bool is_unchanged = tally_bytes_eq(w->old.value, value);

		err = pass_old(w, is_unchanged);
		if (is_unchanged)
			return err;
	}
	/* The hash of a whole snapshot is checked when it is read back. */
	if (w->parent || w->filter.tenant)
		count(&w->m.state, db, key, value, true);
	recovery_record_chunks(db, key, value, &w->hashes);
	return err ? err : put_record(w, full_key, value);
}

/* Write the differences within a range, which covers only one database. */
static int diff_range(struct writing *w, const struct key_range *range)
{
	uint8_t buf[LAYER_KEY_MAX];
	struct tally_bytes key, value;
	const enum store_db db = layer_key_split(range->low, &key);
	struct store_iter *it;
	int rc, err = w->parent ? layer_cursor_seek(
				      w->parent, range->low, &w->old, w->msg)
				: 0;

	if (err)
		return err;
	if ((rc = store_iter_open(w->txn, db, &it)))
		return store_failed(w, rc);
	rc = key.len ? store_iter_seek(it, key, &key, &value)
		     : store_iter_first(it, &key, &value);
	while (
	    !rc &&
	    tally_bytes_cmp(key = layer_key(buf, db, key), range->high) < 0 &&
	    !(err = on_record(w, key, value)))
		rc = store_iter_next(it, &key, &value);
	store_iter_close(it);
	if (rc && rc != TALLY_ENOTFOUND)
		return store_failed(w, rc);
	return err ? err : delete_old(w, range->high);
}

/* Write the pages of a layer. parent may be NULL. Fails with TALLY_ESTALE if
 * the result is not the state of the store. */
static int diff(struct writing *w, const struct manifest *parent,
    const struct key_range *ranges, size_t n)
{
	const struct store_state empty = {0},
				 *from = parent ? &parent->state : &empty;
	int err =
	    parent ? layer_cursor_open(w->repo, parent, &w->parent, w->msg) : 0;

	w->m.state = w->expected;
	if (parent || w->order->tenant) {
		w->m.state.hash = from->hash;
		w->m.state.entries = from->entries;
		w->m.state.bytes = from->bytes;
	}
	w->filter = (struct record_filter){.tenant = w->order->tenant};
	w->m.page_bytes = parent ? parent->page_bytes : 0;
	w->page_count = 0;
	w->page_owner = DATA_OF_NONE;
	tally_buf_reset(&w->page);
	tally_buf_reset(&w->hashes);
	tally_buf_reset(&w->index);
	tally_buf_le32(&w->index, 0);
	for (size_t i = 0; !err && i < n; i++)
		err = diff_range(w, &ranges[i]);
	layer_cursor_close(w->parent);
	w->parent = NULL;
	w->old = (struct layer_record){{NULL, 0}, {NULL, 0}};
	if (!err)
		err = record_filter_finish(&w->filter, w->msg);
	if (!err && !w->order->tenant &&
	    !has_same_totals(&w->m.state, &w->expected))
		err = TALLY_ESTALE;
	return err ? err : flush_page(w);
}

static bool is_cancelled(void *repo)
{
	return repo_check_cancel(repo, NULL) != 0;
}

static int diff_all(struct writing *w, const struct manifest *parent)
{
	static const uint8_t bounds[][2] = {
	    {0}, {1}, {1, TALLY_SPACE_CACHE}, {1, TALLY_SPACE_CACHE + 1}, {2}};
	const struct key_range all[] = {{{bounds[0], 1}, {bounds[1], 1}},
	    {{bounds[1], 1}, {bounds[2], 2}}, {{bounds[3], 2}, {bounds[4], 1}}};

	if (w->repo->opts.progress)
		w->repo->opts.progress->done = 0;
	store_expect_reads(w->txn, w->expected.entries, is_cancelled, w->repo);
	return diff(w, parent, all, sizeof(all) / sizeof(*all));
}

/* Only the state of all tenants has a hash that can confirm the ranges. */
static int diff_changes(struct writing *w, const struct manifest *parent)
{
	struct key_ranges ranges = {.count = 0};
	int err = TALLY_ESTALE;

	if (!w->order->tenant &&
	    !key_ranges_since(w->txn, parent->state.revision, &ranges)) {
		store_expect_reads(w->txn, ranges.count, is_cancelled, w->repo);
		err = diff(w, parent, ranges.items, ranges.count);
	}
	key_ranges_fini(&ranges);
	return err == TALLY_ESTALE ? diff_all(w, parent) : err;
}

/* --- the state */

/* Subtract the records of db whose first byte is from low to high. */
static int subtract(
    struct writing *w, enum store_db db, uint8_t low, uint8_t high)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(w->txn, db, &it);

	if (err)
		return err;
	for (err = store_iter_seek(it, tally_bytes(&low, 1), &key, &value);
	     !err && key.p[0] <= high; err = store_iter_next(it, &key, &value))
		count(&w->expected, db, key, value, false);
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* The cache, sessions and locks are not stored. */
static int begin_state(struct writing *w)
{
	int err =
	    w->txn ? 0 : store_begin_read(w->order->origin.store, &w->txn);

	if (err)
		return store_failed(w, err);
	w->expected = *store_state(w->txn);
	w->expected.log_format = store_log_format(&w->expected);
	err = subtract(w, STORE_LEASE, 0, UINT8_MAX);
	if (!err)
		err = subtract(w, STORE_LOCK, 0, UINT8_MAX);
	if (!err)
		err = subtract(
		    w, STORE_ENTRY, TALLY_SPACE_CACHE, TALLY_SPACE_CACHE);
	if (!err)
		err = store_get_ancestry(w->txn, &w->m.ancestry);
	if (!err)
		err = record_default_tenant(w->txn, &w->default_tenant);
	if (w->expected.clock_ns > w->m.created_ns &&
	    (w->expected.clock_ns - w->m.created_ns) / NS_PER_S < CLOCK_AHEAD_S)
		w->m.created_ns = w->expected.clock_ns;
	if (w->repo->opts.progress)
		w->repo->opts.progress->total = w->expected.entries;
	return err ? store_failed(w, err) : 0;
}

/* Set w->pinned to the chunks of m. */
static int list_pinned(struct writing *w, const struct manifest *m)
{
	int err = 0;

	tally_buf_reset(&w->pinned);
	for (size_t i = 0; !err && i < m->layer_count; i++)
		err = layer_list_chunks(w->repo, &m->timeline, &m->layers[i],
		    &w->pinned, &w->pinned, w->msg);
	chunk_refs_sort(&w->pinned);
	return err;
}

static int check_pinned(struct writing *w)
{
	int err = 0;

	for (size_t i = 0; !err && i < chunk_refs_count(&w->pinned); i++)
		err = chunk_ref_check(w->repo, &w->m.timeline, &w->listed,
		    chunk_refs_at(&w->pinned, i), w->msg);
	return err;
}

static bool may_share_layers(const struct writing *w,
    const struct manifest *parent, tally_nsec purged_ns)
{
	if (parent->is_file ||
	    !timeline_id_eq(&parent->timeline, &w->m.timeline))
		return false;
	/* A delta includes its parent's layers, and with them what was purged
	 * since. */
	return parent->state.clock_ns >= purged_ns;
}

static bool can_repeat(const struct writing *w, const struct catalog *c,
    const struct manifest *parent)
{
	if (!w->order->may_repeat || w->order->tenant)
		return false;
	/* Only a real backup replaces corrupt and missing chunks. */
	if (w->repo->corrupt.len)
		return false;
	for (const struct manifest *m = parent; m < c->items + c->count; m++)
		if (m->status == BACKUP_CORRUPT)
			return false;
	/* A writer could choose records that cancel the changes of others in
	 * the hash, but cannot keep them out of the feed. */
	return has_same_totals(&parent->state, &w->expected) &&
	       changes_none_since(w->txn, parent->state.revision);
}

/* Report whether a nightly listing of m's chunks would exceed the traffic that
 * an idle cluster may cause. The retention worker then checks them alone. */
static bool is_costly_to_check(const struct manifest *m)
{
	enum { INDEX_BYTES_MAX = 360000 }; /* about 10,000 chunks */
	uint64_t bytes = 0;

	for (size_t i = 0; i < m->layer_count; i++)
		bytes += m->layers[i].size;
	return bytes > INDEX_BYTES_MAX;
}

static void repeat(struct writing *w, const struct manifest *parent)
{
	w->repeated = parent;
	w->m.state = w->expected;
	w->m.page_bytes = parent->page_bytes;
	w->m.member_bytes = parent->member_bytes;
	w->m.layer_count = parent->layer_count;
	memcpy(w->m.layers, parent->layers, sizeof(w->m.layers));
	memcpy(w->m.parent, parent->parent, sizeof(w->m.parent));
}

static bool allows_delta(const struct writing *w, const struct manifest *parent)
{
	return parent->layer_count < w->order->layers_max &&
	       parent->layer_count != MANIFEST_LAYERS_MAX;
}

/* Write the pages of a delta if the parent allows it, or else of a snapshot. */
static int write_pages(struct writing *w, const struct catalog *catalog)
{
	const struct manifest *parent =
	    catalog_newest(catalog, w->m.timeline.cluster, w->m.tenant);
	tally_nsec purged_ns;
	bool repeats;
	int err = changes_purged_ns(w->txn, &purged_ns);

	if (err)
		return store_failed(w, err);
	if (parent && !may_share_layers(w, parent, purged_ns))
		parent = NULL;
	repeats = parent && can_repeat(w, catalog, parent);
	if (repeats && is_costly_to_check(parent)) {
		repeat(w, parent);
		return 0;
	}
	err = chunk_refs_list(w->repo, &w->m.timeline, &w->listed, w->msg);
	if (err)
		return err;
	w->m.layer_count = 1;
	if (!parent || (!repeats && !allows_delta(w, parent)))
		return diff_all(w, NULL);
	err = list_pinned(w, parent);
	if (!err)
		err = check_pinned(w);
	if (!err && repeats) {
		repeat(w, parent);
		return 0;
	}
	if (!err)
		err = diff_changes(w, parent);
	if (err)
		return err == TALLY_ECORRUPT || err == TALLY_ESTALE
			   ? diff_all(w, NULL)
			   : err;
	memcpy(w->m.parent, parent->id, sizeof(w->m.parent));
	memcpy(w->m.layers, parent->layers, sizeof(w->m.layers));
	w->m.layer_count += parent->layer_count;
	return 0;
}

/* --- verifying and publishing */

static int measure_members(struct writing *w)
{
	const int err = list_pinned(w, &w->m);

	w->m.member_bytes = 0;
	for (size_t i = 0; i < chunk_refs_count(&w->pinned); i++)
		w->m.member_bytes +=
		    tar_member_bytes(chunk_refs_at(&w->pinned, i)->size);
	return err;
}

static int encode_manifest(
    struct writing *w, const struct catalog *catalog, struct tally_buf *out)
{
	struct tally_buf known = tally_buf(SIZE_MAX);
	struct tally_buf raw = tally_buf(SIZE_MAX);
	int err = w->repeated ? 0 : measure_members(w);

	for (size_t i = 0; i < catalog->count; i++) {
		const struct repo_name name = manifest_name(&catalog->items[i]);

		if (manifest_is_of(&catalog->items[i], w->m.timeline.cluster))
			tally_buf_put(&known, name.s, strlen(name.s) + 1);
	}
	manifest_encode(&w->m, tally_buf_bytes(&known), &raw);
	tally_buf_reset(out);
	if (!err)
		err = repo_buf_error(known.err ? &known : &raw, w->msg);
	if (!err)
		err = frame_encode(w->repo, &w->m.timeline,
		    manifest_name(&w->m).s, tally_buf_bytes(&raw), out, w->msg);
	w->m.stored_size = out->len;
	w->m.size = tar_file_bytes(&w->m);
	tally_buf_fini(&known);
	tally_buf_fini(&raw);
	return err;
}

static int read_back_new(struct writing *w)
{
	const struct timeline_id *t = &w->m.timeline;
	int err = 0;

	for (size_t i = 0; !err && i < chunk_refs_count(&w->new_records); i++)
		err = chunk_ref_get(w->repo, t,
		    chunk_refs_at(&w->new_records, i), &w->page, w->msg);
	for (size_t i = 0; !err && i < chunk_refs_count(&w->new_blobs); i++)
		err = chunk_ref_get_blob(w->repo, t,
		    chunk_refs_at(&w->new_blobs, i), &w->page, w->msg);
	return err;
}

/* Complete the layer and encode the manifest. The first attempt may find that a
 * reused blob chunk is corrupt, and the second then stores it again. */
static int finish(
    struct writing *w, const struct catalog *catalog, struct tally_buf *object)
{
	const bool is_full = w->m.layer_count == 1;
	const size_t pages_len = w->index.len;
	int err = TALLY_ECORRUPT;

	if (w->repeated)
		return encode_manifest(w, catalog, object);
	for (int attempt = 0; attempt < 2 && err == TALLY_ECORRUPT; attempt++) {
		if ((err = put_layer(w, pages_len)))
			return err;
		err = encode_manifest(w, catalog, object);
		if (!err)
			err = is_full && !w->m.is_base
				  ? tar_verify(w->repo, &w->m,
					tally_buf_bytes(object), w->msg)
				  : read_back_new(w);
	}
	return err || !is_full ? err
			       : snapshot_check_state(w->repo, &w->m, w->msg);
}

/* If the lock has lapsed, the collector may have deleted chunks. */
static int confirm(struct writing *w)
{
	int err = repo_lock_renew(&w->lock, w->msg);
	uint64_t size;

	/* It has spared them for as long as the repeated backup exists. */
	if (!err && w->repeated) {
		err = object_stat(w->repo->objects,
		    manifest_name(w->repeated).s, &size, w->msg);
		if (err != TALLY_ENOTFOUND)
			return err;
		err = list_pinned(w, &w->m);
	}
	while (!err && w->lock.has_lapsed) {
		w->lock.has_lapsed = false;
		tally_buf_fini(&w->listed);
		err = chunk_refs_list(
		    w->repo, &w->m.timeline, &w->listed, w->msg);
		if (!err)
			err = check_pinned(w);
		if (!err)
			err = repo_lock_renew(&w->lock, w->msg);
	}
	if (err != TALLY_ECORRUPT)
		return err;
	tally_fail_prefix(
	    w->msg, "the backup stalled and lost its lock; try again");
	return TALLY_EAGAIN;
}

static int publish(struct writing *w, struct tally_bytes object)
{
	int err = catalog_announce(w->repo, &w->m, w->msg);

	if (!err)
		err = confirm(w);
	if (!err)
		err = object_create(
		    w->repo->objects, manifest_name(&w->m).s, object, w->msg);
	if (err)
		return err;
	/* This also finds a volume that was absent for a part of the time. */
	w->lock.has_lapsed = true;
	err = confirm(w);
	if (err == TALLY_EAGAIN)
		(void)!manifest_delete(w->repo, &w->m, NULL);
	if (!err && w->m.has_digest)
		(void)!manifest_put_digest(w->repo, &w->m, NULL);
	return err;
}

static int begin(struct writing *w, struct catalog *catalog)
{
	const struct snapshot_order *o = w->order;
	struct timeline_id *t = &w->m.timeline;
	struct repo *r = w->repo;
	int err = backup_label_check(o->label ? o->label : "", w->msg);

	memcpy(w->m.id, o->id, sizeof(w->m.id));
	(void)snprintf(
	    w->m.label, sizeof(w->m.label), "%s", o->label ? o->label : "");
	(void)snprintf(
	    w->m.tenant, sizeof(w->m.tenant), "%s", o->tenant ? o->tenant : "");
	if (!err)
		err = repo_own_timeline(r,
		    o->cluster ? o->cluster : store_cluster_id(o->origin.store),
		    t, w->msg);
	if (!err && o->yields)
		err = repo_check_idle(r, t, w->msg);
	if (!err)
		err = repo_lock(r, t, false, &w->lock, w->msg);
	/* Of two that have found it idle, at least one now sees the other. */
	if (!err && o->yields && o->is_needed)
		err = repo_check_idle(r, t, w->msg);
	if (!err)
		err = catalog_load(r, catalog, w->msg);
	if (!err)
		err = catalog_check_downgrade(r, catalog, t->cluster, w->msg);
	if (!err && o->is_needed && !o->is_needed(catalog, o->arg))
		err = tally_fail(
		    w->msg, TALLY_EBUSY, "another node has taken the backup");
	if (!err && !o->is_base && catalog_find(catalog, o->id))
		err =
		    tally_fail(w->msg, TALLY_EEXIST, "backup %s exists", o->id);
	return err;
}

int snapshot_take(struct repo *r, struct catalog *catalog,
    const struct snapshot_order *order, struct manifest *out,
    struct tally_errmsg *msg)
{
	struct writing w = {.repo = r,
	    .order = order,
	    .msg = msg,
	    .txn = order->txn,
	    .m = {.is_base = order->is_base,
		.is_trusted = true,
		.branch = r->opts.branch,
		.created_ns = order->time_ns,
		.limits = order->limits},
	    .paced_until_ms = repo_now_ms(r)};
	struct tally_buf object;
	struct tally_buf *const buffers[] = {&w.listed, &w.pinned,
	    &w.new_records, &w.new_blobs, &w.page, &w.index, &w.hashes,
	    &object};
	const size_t count = sizeof(buffers) / sizeof(*buffers);
	int err;

	for (size_t i = 0; i < count; i++)
		tally_buf_init(buffers[i], SIZE_MAX);
	r->is_writing = true;
	err = begin(&w, catalog);
	if (!err)
		err = begin_state(&w);
	if (!err)
		err = write_pages(&w, catalog);
	store_abort(w.txn);
	if (!err)
		err = finish(&w, catalog, &object);
	if (!err)
		err = publish(&w, tally_buf_bytes(&object));
	if (err) /* so that the collector finds what was deferred */
		(void)!object_sync(r->objects, NULL);
	else
		*out = w.m;
	repo_unlock(&w.lock);
	r->is_writing = false;
	for (size_t i = 0; i < count; i++)
		tally_buf_fini(buffers[i]);
	return err;
}
