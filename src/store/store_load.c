// SPDX-License-Identifier: Apache-2.0
/* Bulk loading of records into a new store. */
#include <config.h>

#include "store/store_priv.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "store/chunk_index.h"
#include "wire/record/entry.h"
#include "wire/path.h"

enum {
	/* A small transaction stays in the processor's cache. */
	LOAD_TXN_BYTES = 4 << 20,
	/* Of the names that are sorted together. */
	LOAD_RUN_BYTES = 48 << 20,
	/* For a transaction of store_load_finish, with partly filled pages and
	 * derived databases. */
	LOAD_MAP_BYTES = 8 * STORE_TXN_SOFT_MAX,
};

/* A loaded entry that is not in the inode index yet. */
struct load_name {
	uint64_t ino;
	uint32_t key_at; /* in store_load.keys */
	uint16_t key_len;
	uint16_t links;
};

struct store_load {
	struct store *store;
	struct store_txn *txn;
	bool keeps_revision;
	struct store_ancestry ancestry;
	uint32_t tenant; /* tenant being counted; 0 = none yet */
	uint64_t tenant_bytes;
	uint64_t tenant_entries;
	struct tally_buf names; /* struct load_name, in the order of the keys */
	struct tally_buf keys;
	uint64_t last_ino; /* the highest in the inode index */
	/* Entries whose inode number was taken: le16 length and key. */
	struct tally_buf duplicates;
	struct tally_buf linked; /* le64 inode numbers of files with links */
};

/* A store counts as used even if all its entries have been deleted. */
static bool load_is_used(const struct store_state *st)
{
	return st->entries || st->revision || st->applied_index;
}

int store_load_begin(
    const char *dir, struct store_load **out, struct tally_errmsg *msg)
{
	struct store_opts opts = {
	    .map_bytes = LOAD_MAP_BYTES, .create = true, .nosync = true};
	struct store_load *l = tally_new(struct store_load);
	int err;

	err = store_open(dir, &opts, &l->store, msg);
	if (err) {
		free(l);
		return err;
	}
	err = store_begin_write(l->store, &l->txn);
	if (!err && load_is_used(store_state(l->txn)))
		err = tally_fail(
		    msg, TALLY_EEXIST, "%s already contains a store", dir);
	if (err) {
		store_load_abort(l);
		return err;
	}
	tally_buf_init(&l->names, UINT32_MAX);
	tally_buf_init(&l->keys, UINT32_MAX);
	tally_buf_init(&l->duplicates, UINT32_MAX);
	tally_buf_init(&l->linked, UINT32_MAX);
	*out = l;
	return 0;
}

/* Commit if the transaction is full. l->txn may be NULL after a failure. */
static int load_checkpoint(struct store_load *l)
{
	uint64_t needed;
	int err;

	if (store_dirty_bytes(l->txn) < LOAD_TXN_BYTES)
		return 0;
	err = store_commit(l->txn);
	l->txn = NULL;
	if (err)
		return err;
	/* Start the writeback now, to shorten the final sync. */
	(void)sync_file_range(l->store->env->fd, 0, 0, SYNC_FILE_RANGE_WRITE);
	/* The map grows with the store, since address space may be limited.
	 * The last transaction may rewrite any page. Growing unmaps all pages,
	 * so it is done in steps. */
	needed = 2 * store_used_bytes(l->store) + LOAD_MAP_BYTES;
	if (store_map_bytes(l->store) + STORE_TXN_SOFT_MAX < needed)
		err = store_grow_map(l->store, needed);
	return err ? err : store_begin_write(l->store, &l->txn);
}

static int load_count(struct store_load *l)
{
	uint8_t raw_key[4] = {0}, value[16];
	struct tally_bytes key = tally_bytes(raw_key, sizeof(raw_key));
	struct tally_bytes old;
	int err;

	if (l->tenant == 0)
		return 0;
	put_be32(raw_key, l->tenant);
	err = store_get(l->txn, STORE_USAGE, key, &old);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (!err) { /* another namespace of the same tenant */
		l->tenant_bytes += get_le64(old.p);
		l->tenant_entries += get_le64(old.p + 8);
	}
	put_le64(value, l->tenant_bytes);
	put_le64(value + 8, l->tenant_entries);
	err = store_put(l->txn, STORE_USAGE, key,
	    tally_bytes(value, sizeof(value)), tally_bytes(NULL, 0));
	l->tenant_bytes = l->tenant_entries = 0;
	return err;
}

static bool is_stored_space(uint8_t space)
{
	return space >= TALLY_SPACE_KEYS && space <= TALLY_SPACE_AUTH &&
	       space != TALLY_SPACE_CACHE;
}

/* Decode an entry, rejecting any that the state machine cannot produce. */
static int load_decode(
    struct tally_bytes key, struct tally_bytes value, struct entry *e)
{
	struct tally_bytes path = entry_key_path(key);
	int err;

	if (key.len < ENTRY_KEY_HEAD_LEN || !is_stored_space(key.p[0]) ||
	    get_be32(key.p + 1) == 0)
		return TALLY_ECORRUPT;
	if (path.len && tally_path_check(path))
		return TALLY_ECORRUPT;
	err = entry_decode(value, e);
	if (!err && path.len == 0 && e->kind != TALLY_KIND_DIR)
		err = TALLY_ECORRUPT;
	if (!err && e->kind == TALLY_KIND_FILE &&
	    e->is_blob != (key.p[0] == TALLY_SPACE_BLOBS))
		err = TALLY_ECORRUPT;
	if (!err && e->links && key.p[0] != TALLY_SPACE_KEYS &&
	    key.p[0] != TALLY_SPACE_BLOBS)
		err = TALLY_ECORRUPT;
	return err;
}

/* Check whether a record that has links is another name of this file. */
static int load_is_link(struct store_load *l, struct tally_bytes names,
    struct tally_bytes key, bool *out)
{
	const size_t count = entry_names_count(names);
	struct tally_bytes first, record, value;
	int err = entry_names_take(&names, &first)
		      ? store_get(l->txn, STORE_ENTRY, first, &record)
		      : TALLY_ECORRUPT;

	if (!err)
		err = store_get(l->txn, STORE_ENTRY, key, &value);
	*out = !err && count < ENTRY_NAMES_MAX &&
	       !memcmp(first.p, key.p, ENTRY_KEY_HEAD_LEN) &&
	       tally_bytes_eq(record, value);
	return err;
}

/* Add an entry to the inode index, or record it as a duplicate. */
static int load_index(struct store_load *l, const struct load_name *e)
{
	const struct tally_bytes key = {l->keys.p + e->key_at, e->key_len};
	const bool is_last = e->ino > l->last_ino;
	uint8_t buf[ENTRY_INODE_KEY_LEN];
	struct tally_bytes number = entry_inode_key(buf, e->ino), old;
	struct tally_buf names = tally_buf(SIZE_MAX);
	bool is_link = false;
	int err = is_last ? TALLY_ENOTFOUND
			  : store_get(l->txn, STORE_INODE, number, &old);

	if (err == TALLY_ENOTFOUND) {
		if (e->links)
			tally_buf_le64(&l->linked, e->ino);
		if (!is_last)
			return store_insert(l->txn, STORE_INODE, number, key);
		l->last_ino = e->ino;
		return store_append(l->txn, STORE_INODE, number, key);
	}
	if (err || (e->links && (err = load_is_link(l, old, key, &is_link))))
		return err;
	if (!is_link) {
		tally_buf_le16(&l->duplicates, (uint16_t)key.len);
		tally_buf_put(&l->duplicates, key.p, key.len);
		return l->duplicates.err;
	}
	entry_names_edit(old, key, true, &names);
	err = names.err ? names.err
			: store_put(l->txn, STORE_INODE, number,
			      tally_buf_bytes(&names), tally_bytes(NULL, 0));
	tally_buf_fini(&names);
	return err;
}

/* Of several entries with one number, the first in key order retains it. */
static int compare_names(const void *a, const void *b)
{
	const struct load_name *x = a, *y = b;

	if (x->ino != y->ino)
		return x->ino < y->ino ? -1 : 1;
	return (x->key_at > y->key_at) - (x->key_at < y->key_at);
}

/* Move l->names into the inode index, in the order of that index. */
static int load_flush_names(struct store_load *l)
{
	struct load_name *names = (void *)l->names.p;
	const size_t count = l->names.len / sizeof(*names);
	int err = 0;

	if (count)
		qsort(names, count, sizeof(*names), compare_names);
	for (size_t i = 0; !err && i < count; i++) {
		err = load_index(l, &names[i]);
		if (!err)
			err = load_checkpoint(l);
	}
	l->names.len = l->keys.len = 0;
	return err;
}

static int load_add_name(
    struct store_load *l, struct tally_bytes key, const struct entry *e)
{
	const struct load_name name = {.ino = e->ino,
	    .key_at = (uint32_t)l->keys.len,
	    .key_len = (uint16_t)key.len,
	    .links = e->links};

	tally_buf_put(&l->names, &name, sizeof(name));
	tally_buf_put(&l->keys, key.p, key.len);
	return l->names.err ? l->names.err : l->keys.err;
}

/* Set the inode number and the number of names in an entry. */
static int load_correct(
    struct store_load *l, struct tally_bytes key, uint64_t ino, size_t names)
{
	struct tally_buf record;
	struct tally_bytes old;
	struct entry e = {0};
	int err = store_get(l->txn, STORE_ENTRY, key, &old);

	if (!err)
		err = entry_decode(old, &e);
	if (err || (e.ino == ino && e.links + 1U == names))
		return err;
	e.ino = ino;
	e.links = (uint16_t)(names - 1);
	tally_buf_init(&record, old.len);
	entry_encode(&e, &record);
	err = record.err;
	if (!err)
		err = store_put(
		    l->txn, STORE_ENTRY, key, tally_buf_bytes(&record), old);
	tally_buf_fini(&record);
	return err;
}

/* Give an entry a new inode number. Backups made before numbers were enforced
 * to be unique can contain duplicates, and a salvaged store can contain
 * different versions of one file. */
static int load_renumber(struct store_load *l, struct tally_bytes key)
{
	const uint64_t ino = store_state(l->txn)->next_ino++;
	uint8_t buf[ENTRY_INODE_KEY_LEN];
	int err = load_correct(l, key, ino, 1);

	return err ? err
		   : store_put(l->txn, STORE_INODE, entry_inode_key(buf, ino),
			 key, tally_bytes(NULL, 0));
}

/* Correct the link count of a file, in case only some names were loaded. */
static int load_recount(struct store_load *l, uint64_t ino)
{
	uint8_t buf[ENTRY_INODE_KEY_LEN];
	struct tally_bytes names, key;
	struct tally_buf copy = tally_buf(SIZE_MAX);
	size_t count;
	int err =
	    store_get(l->txn, STORE_INODE, entry_inode_key(buf, ino), &names);

	if (err)
		return err;
	tally_buf_put(&copy, names.p, names.len);
	names = tally_buf_bytes(&copy);
	count = entry_names_count(names);
	for (err = copy.err; !err && entry_names_take(&names, &key);)
		err = load_correct(l, key, ino, count);
	tally_buf_fini(&copy);
	return err;
}

/* Add the references of a blob to the chunk index. */
static int load_chunks(
    struct store_load *l, uint32_t tenant, const struct entry *e)
{
	struct blob_list list;
	int err = blob_list_decode(e->value, &list);

	for (uint32_t i = 0; !err && i < list.n; i++) {
		const uint8_t *hash = list.hashes + (size_t)i * BLOB_HASH_LEN;
		struct chunk_record record;

		err = chunk_index_get(l->txn, tenant, hash, &record);
		record.refs++;
		record.len = blob_chunk_len(list.size, i);
		if (!err)
			err = chunk_index_put(l->txn, tenant, hash, &record);
	}
	return err;
}

static int load_node(
    struct store_load *l, struct tally_bytes key, struct tally_bytes value)
{
	struct store_state *st = store_state(l->txn);
	uint8_t expiry[8 + ENTRY_KEY_MAX];
	uint32_t tenant;
	struct entry e;
	int err;

	err = load_decode(key, value, &e);
	if (!err)
		err = store_append(l->txn, STORE_ENTRY, key, value);
	if (!err && key.p[0] != TALLY_SPACE_EVENTS)
		err = load_add_name(l, key, &e);
	if (!err && e.is_blob)
		err = load_chunks(l, get_be32(key.p + 1), &e);
	if (err)
		return err;
	tenant = get_be32(key.p + 1);
	if (tenant != l->tenant)
		err = load_count(l);
	l->tenant = tenant;
	l->tenant_bytes += entry_charge(key.len - ENTRY_KEY_HEAD_LEN, &e);
	l->tenant_entries++;
	st->entries++;
	st->bytes += key.len + value.len;
	if (!err && e.expires_at_ms) {
		put_be64(expiry, (uint64_t)e.expires_at_ms);
		memcpy(expiry + 8, key.p, key.len);
		err = store_put(l->txn, STORE_EXPIRY,
		    tally_bytes(expiry, 8 + key.len), tally_bytes("", 0),
		    tally_bytes(NULL, 0));
	}
	return err;
}

int store_load_put(struct store_load *l, enum store_db db,
    struct tally_bytes key, struct tally_bytes value)
{
	int err;

	tally_assert(db == STORE_ENTRY || db == STORE_TENANT);
	if (db == STORE_ENTRY)
		err = load_node(l, key, value);
	else if (tally_path_check_tenant(key))
		err = TALLY_ECORRUPT;
	else
		err = store_append(l->txn, db, key, value);
	if (!err && l->names.len + l->keys.len >= LOAD_RUN_BYTES)
		err = load_flush_names(l);
	return err ? err : load_checkpoint(l);
}

void store_load_keep_revision(struct store_load *l)
{
	l->keeps_revision = true;
}

void store_load_set_ancestry(
    struct store_load *l, const struct store_ancestry *a)
{
	l->ancestry = *a;
}

/* Complete and commit the store, whose inode index has all entries. */
static int load_finish(struct store_load *l, const struct store_state *saved,
    struct state_hash *out_hash)
{
	struct store_state *st = store_state(l->txn);
	struct tally_reader dups =
	    tally_reader(l->duplicates.p, l->duplicates.len);
	int err;

	*out_hash = st->hash;
	st->revision = saved->revision;
	st->next_ino = saved->next_ino;
	st->next_tenant = saved->next_tenant;
	st->clock_ns = saved->clock_ns;
	st->log_format = saved->log_format;
	st->voters = saved->voters;
	err = l->linked.err ? l->linked.err : load_count(l);
	for (size_t at = 0; !err && at < l->linked.len; at += 8)
		err = load_recount(l, get_le64(l->linked.p + at));
	while (!err && dups.left)
		err = load_renumber(l, rd_bytes(&dups, rd_le16(&dups)));
	if (!err)
		err = store_put_ancestry(l->txn, &l->ancestry);
	if (!err && !l->keeps_revision)
		err = store_revision_jump(&l->txn, l->store);
	if (!err) {
		err = store_commit(l->txn);
		l->txn = NULL;
	}
	return err ? err : store_sync(l->store);
}

int store_load_finish(struct store_load *l, const struct store_state *saved,
    struct state_hash *out_hash)
{
	int err = load_flush_names(l);

	if (!err)
		err = load_finish(l, saved, out_hash);
	store_load_abort(l);
	return err;
}

void store_load_abort(struct store_load *l)
{
	if (!l)
		return;
	store_abort(l->txn);
	store_close(l->store);
	tally_buf_fini(&l->names);
	tally_buf_fini(&l->keys);
	tally_buf_fini(&l->duplicates);
	tally_buf_fini(&l->linked);
	free(l);
}
