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
#include "backup/verify.h"
#include "base/mem.h"
#include "wire/blob.h"
#include "wire/entry.h"

_Static_assert(2 * STORE_STATE_LEN <= (int)BACKUP_COUNTERS_MAX, "counters");
_Static_assert(STATE_HASH_HEX_LEN <= (int)BACKUP_STATE_HASH_MAX, "hash");
_Static_assert(2 * STORE_CLUSTER_ID_LEN <= (int)BACKUP_CLUSTER_ID_MAX, "id");

static int create_manifest(struct store *s, const struct store_state *st,
    const struct backup_take *params, struct backup_manifest *out,
    struct tally_errmsg *msg)
{
	struct backup_manifest m = {.parts = NULL};
	uint8_t counters[STORE_STATE_LEN];

	if (strlen(params->id) >= sizeof(m.id) ||
	    strlen(params->label) >= sizeof(m.label))
		return tally_fail(msg, TALLY_EINVAL,
		    "the label is longer than %d bytes", BACKUP_LABEL_MAX);
	(void)snprintf(m.id, sizeof(m.id), "%s", params->id);
	(void)snprintf(m.label, sizeof(m.label), "%s", params->label);
	tally_clock_rfc3339(params->created_ns, m.created);
	(void)sodium_bin2hex(m.cluster_id, sizeof(m.cluster_id),
	    store_cluster_id(s), STORE_CLUSTER_ID_LEN);
	store_state_encode(st, counters);
	(void)sodium_bin2hex(
	    m.counters, sizeof(m.counters), counters, sizeof(counters));
	state_hash_hex(&st->hash, m.state_hash);
	m.revision = st->revision;
	m.index = st->applied_index;
	m.term = st->applied_term;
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

static int write_db(struct store_txn *txn, const struct backup_db *row,
    struct backup_writer *w, struct backup_blobs *blobs,
    struct tally_errmsg *msg)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int rc = backup_writer_begin_db(w, row->name);

	if (rc)
		return tally_fail(msg, rc, "%s", backup_writer_error(w));
	rc = store_iter_open(txn, row->db, &it);
	if (rc)
		return tally_fail(
		    msg, rc, "cannot read the store: %s", tally_err_text(rc));
	rc = store_iter_first(it, &key, &value);
	while (rc == 0) {
		if (is_cache_record(row->db, key)) {
			rc = store_iter_next(it, &key, &value);
			continue;
		}
		rc = backup_writer_put(w, key, value);
		if (rc) {
			store_iter_close(it);
			return tally_fail(
			    msg, rc, "%s", backup_writer_error(w));
		}
		if (row->db == STORE_ENTRY)
			rc = backup_blobs_record(blobs, key, value);
		if (rc == 0)
			rc = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	if (rc != TALLY_ENOTFOUND)
		return tally_fail(
		    msg, rc, "cannot read the store: %s", tally_err_text(rc));
	return 0;
}

/* Write all records from one read transaction. On failure the caller must abort
 * *out_w. */
static int write_records(struct store *s, const struct backup_take *params,
    struct backup_writer **out_w, struct backup_blobs *blobs,
    struct tally_errmsg *msg)
{
	struct backup_writer_opts opts = {
	    .min_free_bytes = params->min_free_bytes,
	    .progress = params->progress};
	struct backup_manifest base;
	struct store_state state;
	struct store_txn *txn;
	int rc = store_begin_read(s, &txn);

	if (rc)
		return tally_fail(
		    msg, rc, "cannot read the store: %s", tally_err_text(rc));
	rc = compute_state(txn, &state);
	if (rc)
		(void)tally_fail(
		    msg, rc, "cannot read the store: %s", tally_err_text(rc));
	opts.entries_total = state.entries;
	if (rc == 0)
		rc = create_manifest(s, &state, params, &base, msg);
	if (rc == 0)
		rc = backup_writer_open(params->dir, &base, &opts, out_w, msg);
	for (size_t i = 0; rc == 0 && i < BACKUP_DB_COUNT; i++)
		rc = write_db(txn, &backup_dbs[i], *out_w, blobs, msg);
	store_abort(txn);
	return rc;
}

/* Write the referenced chunks. Garbage collection must be suspended. */
static int write_chunks(const struct backup_take *params,
    struct backup_writer *w, struct backup_blobs *blobs,
    struct tally_errmsg *msg)
{
	uint8_t *buf = NULL;
	int rc = 0;

	backup_blobs_begin(blobs);
	if (blobs->count == 0)
		return 0;
	if (params->on_chunk)
		buf = tally_try_alloc(BLOB_CHUNK);
	if (!buf)
		return tally_fail(
		    msg, TALLY_ENOMEM, "cannot allocate a chunk buffer");
	if (backup_writer_begin_db(w, BACKUP_CHUNK_DB))
		rc = tally_fail(msg, TALLY_EIO, "%s", backup_writer_error(w));
	for (size_t i = 0; rc == 0 && i < blobs->count; i++) {
		const uint8_t *hash = blobs->hashes.p + i * BLOB_HASH_LEN;
		char hex[BLOB_HEX_LEN + 1];
		uint32_t len = 0;

		rc = params->on_chunk(hash, buf, &len, params->arg);
		if (rc) {
			blob_hex(hash, hex);
			(void)tally_fail(msg, rc,
			    "cannot read blob chunk %s: %s; run `tally blob "
			    "verify KEY` to find the affected blob",
			    hex, tally_err_text(rc));
			break;
		}
		rc = backup_writer_put(
		    w, tally_bytes(hash, BLOB_HASH_LEN), tally_bytes(buf, len));
		if (rc)
			(void)tally_fail(msg, rc, "%s", backup_writer_error(w));
	}
	free(buf);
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
	struct backup_progress verifying = {.cancel = NULL};
	struct backup_verify_result v;
	struct backup_manifest result = {.parts = NULL};
	struct backup_writer *w = NULL;
	struct tally_errmsg text = {.text = ""};
	struct backup_blobs blobs;
	int rc;

	backup_blobs_init(&blobs);
	rc = write_records(s, params, &w, &blobs, &text);
	if (rc == 0)
		rc = write_chunks(params, w, &blobs, &text);
	backup_blobs_fini(&blobs);
	if (params->progress)
		verifying.cancel = params->progress->cancel;
	if (rc == 0)
		rc = backup_writer_finish(w, &m, &text);
	if (rc == 0)
		rc = backup_verify(
		    backup_writer_data_path(w), m, &verifying, &v, &text);
	if (rc == 0) {
		copy_manifest(m, &result);
		rc = backup_writer_publish(w, &text);
	}
	if (rc) {
		backup_manifest_fini(&result);
		backup_writer_abort(w, text.text);
		if (msg)
			*msg = text;
		return rc;
	}
	*out_m = result;
	return 0;
}
