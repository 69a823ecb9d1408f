// SPDX-License-Identifier: Apache-2.0
/*
 * Salvage of a store file.
 *
 * The trees are walked first. A bad branch page hides the leaves below it, so
 * all unvisited leaf pages are then scanned; a record's checksum identifies its
 * database. If the free list is intact, those pages are exactly the hidden live
 * ones. Otherwise they include obsolete pages,
 * and their records are uncertain. */
#include <config.h>

#include "store/salvage.h"

#include "store/store_priv.h"
#include "wire/record/entry.h"

struct copier {
	struct store_salvage *result;
	struct store_file file;
	struct store *store;
	struct store_txn *txn;
	int err;
	enum store_db db;              /* being walked */
	bool is_whole[STORE_DB_COUNT]; /* the walk reached every record */
	bool has_free_list;            /* it is intact */
	uint64_t entries;              /* copied */
};

static bool copier_get(struct copier *c, enum store_db db,
    struct tally_bytes key, struct tally_bytes *out)
{
	int err = c->err ? c->err : store_get(c->txn, db, key, out);

	if (err != TALLY_ENOTFOUND)
		c->err = err;
	if (err)
		*out = tally_bytes(NULL, 0);
	return !err;
}

/* Raise the counters, which are zero if the metadata is lost,
 * above a record. */
static void copier_count(struct copier *c, struct tally_bytes key,
    struct tally_bytes value, bool is_new)
{
	struct store_state *st = store_state(c->txn);
	struct entry e;

	c->entries += is_new;
	if (key.len < ENTRY_KEY_HEAD_LEN || entry_decode(value, &e))
		return;
	if (e.ctime_ns < c->result->oldest_ns)
		c->result->oldest_ns = e.ctime_ns;
	if (e.revision > st->revision)
		st->revision = e.revision;
	if (e.ino >= st->next_ino && !tally_ino_is_chosen(e.ino))
		st->next_ino = e.ino + 1;
	if (get_be32(key.p + 1) >= st->next_tenant)
		st->next_tenant = get_be32(key.p + 1) + 1;
}

static void copier_put(struct copier *c, enum store_db db,
    struct tally_bytes key, struct tally_bytes value)
{
	struct tally_bytes old;
	bool is_new = !copier_get(c, db, key, &old);

	if (!c->err)
		c->err = store_put(c->txn, db, key, value, old);
	if (c->err)
		return;
	if (db == STORE_ENTRY)
		copier_count(c, key, value, is_new);
	if (store_dirty_bytes(c->txn) < STORE_TXN_SOFT_MAX)
		return;
	c->err = store_commit(c->txn);
	c->txn = NULL;
	if (!c->err)
		c->err = store_begin_write(c->store, &c->txn);
}

static void copier_report(struct copier *c, enum store_loss loss,
    enum store_db db, struct tally_bytes key)
{
	if (db == STORE_ENTRY || db == STORE_TENANT)
		c->result->on_loss(loss, db, key, c->result->arg);
}

static void on_record(const struct page_record *record, void *arg)
{
	struct copier *c = arg;

	if (store_record_is_valid(c->db, record->key, record->value))
		copier_put(c, c->db, record->key, store_payload(record->value));
	else if (store_key_matches(c->db, record->key, record->value))
		copier_report(c, STORE_LOST, c->db, record->key);
}

/* Decide whether to use an entry from a page that may be obsolete. An API key
 * may have been revoked, and old events would not fit their topic. */
static bool copier_wants(
    struct copier *c, struct tally_bytes key, struct tally_bytes value)
{
	uint8_t buf[ENTRY_INODE_KEY_LEN];
	struct tally_bytes found;
	struct entry e, other;

	if ((key.p[0] != TALLY_SPACE_KEYS && key.p[0] != TALLY_SPACE_BLOBS) ||
	    entry_decode(value, &e))
		return false;
	if (c->is_whole[STORE_INODE] &&
	    !(copier_get(c, STORE_INODE, entry_inode_key(buf, e.ino), &found) &&
		entry_names_have(found, key)))
		return false;
	return !copier_get(c, STORE_ENTRY, key, &found) ||
	       (!entry_decode(found, &other) && other.revision < e.revision);
}

static void copier_put_orphan(struct copier *c, enum store_db db,
    struct tally_bytes key, struct tally_bytes value)
{
	struct tally_bytes found;

	/* A tenant's id never changes, so even an obsolete record is useful. */
	if (c->has_free_list || db == STORE_TENANT) {
		if (!copier_get(c, db, key, &found))
			copier_put(c, db, key, value);
	} else if (db == STORE_ENTRY && copier_wants(c, key, value)) {
		copier_put(c, db, key, value);
		copier_report(c, STORE_UNCERTAIN, db, key);
	}
}

static void on_orphan(const struct page_record *record, void *arg)
{
	struct tally_bytes key = record->key;
	struct copier *c = arg;
	enum store_db db = 0;

	if (store_record_is_valid(STORE_META, key, record->value)) {
		if (!c->result->has_state)
			store_file_on_meta(record, &c->file);
		return;
	}
	while (db < STORE_DB_COUNT &&
	       !store_record_is_valid(db, key, record->value))
		db++;
	if (db < STORE_DB_COUNT && !c->is_whole[db])
		copier_put_orphan(c, db, key, store_payload(record->value));
}

/* The inode index names the entries whose own keys are unreadable. */
static void copier_find_lost(struct copier *c)
{
	struct tally_bytes ino, names, key, value;
	struct store_iter *it = NULL;
	int err = c->err ? c->err : store_iter_open(c->txn, STORE_INODE, &it);

	if (!err)
		err = store_iter_first(it, &ino, &names);
	for (; !err; err = store_iter_next(it, &ino, &names))
		while (entry_names_take(&names, &key))
			if (!copier_get(c, STORE_ENTRY, key, &value))
				copier_report(c, STORE_LOST, STORE_ENTRY, key);
	store_iter_close(it);
	if (err != TALLY_ENOTFOUND)
		c->err = err;
}

static void copier_walk(struct copier *c)
{
	struct page_reader *r = &c->file.reader;
	bool has_catalog = !r->defects;

	page_reader_expect_all(r);
	c->result->has_state = c->file.integrity.commits > 0;
	for (c->db = 0; c->db < STORE_DB_COUNT; c->db++) {
		uint64_t defects = r->defects;

		page_reader_walk(r, &c->file.trees[c->db], on_record, c);
		c->is_whole[c->db] =
		    r->defects == defects &&
		    (has_catalog || c->file.trees[c->db].records);
	}
	c->has_free_list =
	    r->allocated_pages != SIZE_MAX && page_reader_walk_free(r);
	page_reader_walk_orphans(r, on_orphan, c);
	copier_find_lost(c);
	if (!c->err)
		c->err = r->err;
}

static uint64_t max_u64(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

/* Combine the recorded counters with those derived from the records. */
static void copier_set_state(struct copier *c)
{
	struct store_state *st = store_state(c->txn);
	struct store_state saved = c->file.info.state;
	struct store_salvage *result = c->result;

	result->is_exact =
	    c->file.integrity.commits && state_hash_eq(&st->hash, &saved.hash);
	result->has_state = result->has_state || result->is_exact;
	if (result->has_state && saved.entries > c->entries)
		result->missing = saved.entries - c->entries;
	saved.hash = st->hash;
	saved.revision = max_u64(saved.revision, st->revision);
	saved.next_ino = max_u64(saved.next_ino, st->next_ino);
	saved.next_tenant =
	    (uint32_t)max_u64(saved.next_tenant, st->next_tenant);
	*st = saved;
}

int store_salvage(const char *path, struct store *to, struct store_salvage *s)
{
	struct copier c = {.result = s, .store = to};
	int err = store_file_open(&c.file, path, s->use_previous);

	s->is_exact = s->has_state = false;
	s->missing = 0;
	s->oldest_ns = INT64_MAX;
	c.err = err ? err : store_begin_write(to, &c.txn);
	if (!c.err)
		copier_walk(&c);
	page_reader_close(&c.file.reader);
	if (c.err) {
		store_abort(c.txn);
		return err == TALLY_ENOTFOUND ? 0 : c.err;
	}
	s->ancestry = c.file.ancestry;
	if (c.file.has_cluster_id)
		store_ancestry_add(&s->ancestry, c.file.info.cluster_id,
		    UINT64_MAX, STORE_BRANCH_LAST);
	copier_set_state(&c);
	return store_commit(c.txn);
}
