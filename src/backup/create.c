// SPDX-License-Identifier: Apache-2.0
/* Copies a store snapshot and its chunks into a verified backup. */
#include <config.h>

#include "backup/create.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backup/archive_write.h"
#include "backup/blobs.h"
#include "backup/db.h"
#include "repo/filter.h"
#include "backup/verify.h"
#include "base/mem.h"
#include "store/bad_record.h"
#include "wire/blob.h"
#include "wire/entry.h"

_Static_assert(2 * STORE_CLUSTER_ID_LEN <= (int)BACKUP_CLUSTER_ID_MAX, "id");

static int create_ancestry(struct store_txn *t, struct backup_manifest *m)
{
	struct store_ancestry a;
	int err = store_get_ancestry(t, &a);

	(void)sodium_bin2hex(m->ancestry, sizeof(m->ancestry), a.items[0],
	    store_ancestry_bytes(&a).len);
	return err;
}

static int create_manifest(struct store *s, const struct store_state *st,
    const struct backup_take *params, struct backup_manifest *out,
    struct tally_errmsg *msg)
{
	struct backup_manifest m = {.parts = NULL};

	if (strlen(params->id) >= sizeof(m.id) ||
	    strlen(params->label) >= sizeof(m.label))
		return tally_fail(msg, TALLY_EINVAL,
		    "the label is longer than %d bytes", BACKUP_LABEL_MAX);
	(void)snprintf(m.id, sizeof(m.id), "%s", params->id);
	(void)snprintf(m.label, sizeof(m.label), "%s", params->label);
	tally_clock_rfc3339(params->created_ns, m.created);
	(void)sodium_bin2hex(m.cluster_id, sizeof(m.cluster_id),
	    store_cluster_id(s), STORE_CLUSTER_ID_LEN);
	if (params->tenant)
		(void)snprintf(
		    m.tenant, sizeof(m.tenant), "%s", params->tenant);
	if (params->parent)
		memcpy(m.parent,
		    backup_reader_manifest(backup_chain_last(params->parent))
			->id,
		    sizeof(m.parent));
	backup_manifest_set_state(&m, st);
	*out = m;
	return 0;
}

static bool is_cache_record(enum store_db db, struct tally_bytes key)
{
	return db == STORE_ENTRY && key.len && key.p[0] == TALLY_SPACE_CACHE;
}

/* Subtract the records of db, starting at key low, from the counters and hash
 * in st. For STORE_ENTRY, only cache records are subtracted. */
static int subtract_records(struct store_txn *txn, enum store_db db,
    struct tally_bytes low, struct store_state *st)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(txn, db, &it);

	if (err)
		return err;
	err = store_iter_seek(it, low, &key, &value);
	while (!err && (db != STORE_ENTRY || is_cache_record(db, key))) {
		state_hash_sub(&st->hash, db, key, value);
		if (db == STORE_ENTRY) {
			st->entries--;
			st->bytes -= key.len + value.len;
		}
		err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Compute the store state without the cache, sessions and locks, which are not
 * backed up. */
static int compute_state(struct store_txn *txn, struct store_state *out)
{
	static const uint8_t first = 0, cache = TALLY_SPACE_CACHE;
	int err;

	*out = *store_state(txn);
	err = subtract_records(txn, STORE_LEASE, tally_bytes(&first, 1), out);
	if (!err)
		err = subtract_records(
		    txn, STORE_LOCK, tally_bytes(&first, 1), out);
	if (!err)
		err = subtract_records(
		    txn, STORE_ENTRY, tally_bytes(&cache, 1), out);
	return err;
}

/* A backup in progress. */
struct copy {
	const struct backup_take *params;
	struct backup_writer *writer;
	size_t databases; /* of backup_dbs, begun so far */
	struct record_filter filter;
	struct store_state state; /* of the selected records */
	uint64_t scanned;
	struct backup_record
	    old; /* the parent's next record, if it has a key */
	struct backup_blobs blobs;
	struct backup_blobs old_blobs; /* the parent's chain has all of these */
	struct tally_errmsg *msg;
};

static int writer_result(struct copy *c, int rc)
{
	return rc ? tally_fail(c->msg, rc, "%s", backup_writer_error(c->writer))
		  : 0;
}

/* Begin the databases up to and including db. */
static int begin_db(struct copy *c, enum store_db db)
{
	int rc = 0;

	while (rc == 0 &&
	       (c->databases == 0 || backup_dbs[c->databases - 1].db != db))
		rc = backup_writer_begin_db(
		    c->writer, backup_dbs[c->databases++].name);
	return writer_result(c, rc);
}

static int put_record(struct copy *c, enum store_db db, struct tally_bytes key,
    struct tally_bytes value)
{
	int rc = begin_db(c, db);

	return rc ? rc
		  : writer_result(c, backup_writer_put(c->writer, key, value));
}

static int collect_chunks(
    struct copy *c, struct backup_blobs *set, const struct backup_record *r)
{
	int rc = r->db == STORE_ENTRY
		     ? backup_blobs_record(set, r->key, r->value)
		     : 0;

	return rc ? tally_fail(c->msg, rc, "%s", tally_err_text(rc)) : 0;
}

static int next_old(struct copy *c)
{
	int rc = backup_chain_next(c->params->parent, &c->old, c->msg);

	return rc || !c->old.key.len
		   ? rc
		   : collect_chunks(c, &c->old_blobs, &c->old);
}

/* Write tombstones for the parent's records before r, or for all remaining ones
 * if r is NULL. */
static int delete_old(struct copy *c, const struct backup_record *r)
{
	int rc = 0;

	while (rc == 0 && c->old.key.len &&
	       (!r || backup_record_cmp(&c->old, r) < 0)) {
		rc = put_record(c, c->old.db, c->old.key, tally_bytes(NULL, 0));
		if (rc == 0)
			rc = next_old(c);
	}
	return rc;
}

/* Write a record of the store unless the parent has an identical one. */
static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	const struct backup_record r = {db, key, value};
	struct copy *c = arg;
	bool is_unchanged = false;
	int rc;

	if (backup_progress_cancelled(c->params->progress))
		return tally_fail(c->msg, TALLY_EINTR, "cancelled");
	c->scanned += db == STORE_ENTRY;
	if (!record_filter_accepts(&c->filter, db, key, value))
		return 0;
	if (c->filter.tenant) {
		state_hash_add(&c->state.hash, db, key, value);
		c->state.entries += db == STORE_ENTRY;
		c->state.bytes += db == STORE_ENTRY ? key.len + value.len : 0;
	}
	rc = delete_old(c, &r);
	if (rc == 0 && c->old.key.len && backup_record_cmp(&c->old, &r) == 0) {
		is_unchanged = tally_bytes_eq(c->old.value, value);
		rc = next_old(c);
	}
	if (rc == 0 && !is_unchanged)
		rc = put_record(c, db, key, value);
	if (rc == 0 && !is_unchanged)
		rc = collect_chunks(c, &c->blobs, &r);
	if (c->params->progress)
		backup_progress_set(
		    &c->params->progress->entries_done, c->scanned);
	return rc;
}

static int write_snapshot(struct copy *c, struct store_txn *txn)
{
	int rc = 0;

	if (c->filter.tenant) {
		c->state.hash = (struct state_hash){{0}};
		c->state.entries = c->state.bytes = 0;
	}
	if (c->params->parent) {
		backup_chain_rewind(c->params->parent);
		rc = next_old(c);
	}
	if (rc == 0)
		rc = recovery_scan_store(txn, on_record, c, c->msg);
	if (rc == 0)
		rc = record_filter_finish(&c->filter, c->msg);
	if (rc == 0)
		rc = delete_old(c, NULL);
	backup_writer_set_state(c->writer, &c->state);
	return rc ? rc : begin_db(c, STORE_ENTRY);
}

/* Open the writer and write all records from one read transaction. */
static int write_records(struct copy *c, struct store *s)
{
	const struct backup_take *params = c->params;
	struct backup_writer_opts opts = {.level = params->level,
	    .min_free_bytes = params->min_free_bytes,
	    .key = params->key,
	    .progress = params->progress};
	struct backup_manifest base;
	struct store_txn *txn;
	int rc = store_begin_read(s, &txn);

	if (rc)
		return tally_fail(c->msg, rc, "cannot read the store: %s",
		    tally_err_text(rc));
	rc = compute_state(txn, &c->state);
	if (rc)
		(void)tally_fail(c->msg, rc, "cannot read the store: %s",
		    tally_err_text(rc));
	opts.entries_total = c->state.entries;
	if (rc == 0)
		rc = create_manifest(s, &c->state, params, &base, c->msg);
	if (rc == 0 && (rc = create_ancestry(txn, &base)))
		(void)tally_fail(c->msg, rc, "cannot read the store: %s",
		    tally_err_text(rc));
	if (rc == 0)
		rc = backup_writer_open(
		    params->dir, &base, &opts, &c->writer, c->msg);
	if (rc == 0)
		rc = write_snapshot(c, txn);
	store_abort(txn);
	return rc;
}

static int write_chunk(struct copy *c, const uint8_t *hash, uint8_t *buf)
{
	char hex[BLOB_HEX_LEN + 1];
	uint32_t len = 0;
	int rc = c->params->on_chunk(hash, buf, &len, c->params->arg);

	if (rc == 0)
		return writer_result(c, backup_writer_put(c->writer,
					    tally_bytes(hash, BLOB_HASH_LEN),
					    tally_bytes(buf, len)));
	blob_hex(hash, hex);
	return tally_fail(c->msg, rc,
	    "cannot read blob chunk %s: %s; run `tally blob verify KEY` to "
	    "find the affected blob",
	    hex, tally_err_text(rc));
}

/* Write the chunks that the parent lacks. Garbage collection must be
 * suspended. */
static int write_chunks(struct copy *c)
{
	uint8_t *buf = NULL;
	int rc;

	backup_blobs_begin(&c->blobs);
	if (c->blobs.count == 0)
		return 0;
	if (c->params->on_chunk)
		buf = tally_try_alloc(BLOB_CHUNK);
	if (!buf)
		return tally_fail(
		    c->msg, TALLY_ENOMEM, "cannot allocate a chunk buffer");
	rc = writer_result(
	    c, backup_writer_begin_db(c->writer, BACKUP_CHUNK_DB));
	for (size_t i = 0; rc == 0 && i < c->blobs.count; i++) {
		const uint8_t *hash = c->blobs.hashes.p + i * BLOB_HASH_LEN;

		if (!backup_blobs_mark(&c->old_blobs, hash))
			rc = write_chunk(c, hash, buf);
	}
	free(buf);
	return rc;
}

/* Read the new file back, together with the records of its ancestors. */
static int verify_copy(struct copy *c, const struct backup_manifest *m)
{
	const struct backup_take *params = c->params;
	const char *path = backup_writer_data_path(c->writer);
	struct backup_progress progress = {
	    .cancel = params->progress ? params->progress->cancel : NULL};
	struct backup_chain *chain = params->parent;
	struct backup_verify_result v;
	int rc;

	backup_verify_uncache(path);
	rc = chain ? backup_chain_extend(chain, path, c->msg)
		   : backup_chain_open_file(
			 path, params->key, &progress, &chain, c->msg);
	if (rc == 0)
		rc = backup_verify_chain(chain, m, false, &v, c->msg);
	if (!params->parent)
		backup_chain_close(chain);
	return rc;
}

/* Deep-copy the manifest so that it outlives the writer. */
static void copy_manifest(
    const struct backup_manifest *m, struct backup_manifest *out)
{
	size_t len = m->part_count * sizeof(*m->parts);

	*out = *m;
	out->parts = tally_alloc(len);
	if (len)
		memcpy(out->parts, m->parts, len);
}

int backup_take(struct store *s, const struct backup_take *params,
    struct backup_manifest *out_m, struct tally_errmsg *msg)
{
	const struct backup_manifest *m;
	struct backup_manifest result = {.parts = NULL};
	struct tally_errmsg text = {.text = ""};
	struct copy c = {
	    .params = params, .filter.tenant = params->tenant, .msg = &text};
	int rc;

	backup_blobs_init(&c.blobs);
	backup_blobs_init(&c.old_blobs);
	rc = write_records(&c, s);
	if (rc == TALLY_ECORRUPT && store_bad_count(s))
		(void)tally_fail(&text, rc,
		    "cannot read the store: it has a corrupt record; see "
		    "`tally status`");
	if (rc == 0)
		rc = write_chunks(&c);
	backup_blobs_fini(&c.blobs);
	backup_blobs_fini(&c.old_blobs);
	if (rc == 0)
		rc = backup_writer_finish(c.writer, &m, &text);
	if (rc == 0)
		rc = verify_copy(&c, m);
	if (rc == 0) {
		copy_manifest(m, &result);
		rc = params->upload_to ? backup_writer_upload(
					     c.writer, params->upload_to, &text)
				       : backup_writer_publish(c.writer, &text);
	}
	if (rc) {
		backup_manifest_fini(&result);
		backup_writer_abort(c.writer, text.text);
		if (msg)
			*msg = text;
		return rc;
	}
	*out_m = result;
	return 0;
}
