// SPDX-License-Identifier: Apache-2.0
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

static int take_base(struct store *s, const struct store_state *st,
    const struct backup_take *how, struct backup_manifest *out,
    struct tally_errmsg *msg)
{
	struct backup_manifest m = {.parts = NULL};
	uint8_t counters[STORE_STATE_LEN];

	if (strlen(how->id) >= sizeof(m.id) ||
	    strlen(how->label) >= sizeof(m.label))
		return tally_fail(msg, TALLY_EINVAL,
		    "the label is longer than %d bytes", BACKUP_LABEL_MAX);
	(void)snprintf(m.id, sizeof(m.id), "%s", how->id);
	(void)snprintf(m.label, sizeof(m.label), "%s", how->label);
	tally_clock_rfc3339(how->created_ns, m.created);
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

static bool take_is_cached(enum store_db db, struct tally_bytes key)
{
	return db == STORE_ENTRY && key.len && key.p[0] == TALLY_SPACE_CACHE;
}

/* Take what is in db from `low` on out of the counters; of STORE_ENTRY, the
 * cache. */
static int take_out(struct store_txn *txn, enum store_db db,
    struct tally_bytes low, struct store_state *st)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(txn, db, &it);

	if (err)
		return err;
	err = store_iter_seek(it, low, &key, &value);
	while (!err && (db != STORE_ENTRY || take_is_cached(db, key))) {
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

/* The state without what stays behind: the cache, and locks, for nobody who has
 * one is there when a backup is restored. */
static int take_state(struct store_txn *txn, struct store_state *out)
{
	static const uint8_t first = 0, cache = TALLY_SPACE_CACHE;
	int err;

	*out = *store_state(txn);
	err = take_out(txn, STORE_LEASE, tally_bytes(&first, 1), out);
	if (!err)
		err = take_out(txn, STORE_LOCK, tally_bytes(&first, 1), out);
	if (!err)
		err = take_out(txn, STORE_ENTRY, tally_bytes(&cache, 1), out);
	return err;
}

static int take_db(struct store_txn *txn, const struct backup_db *row,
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
		if (take_is_cached(row->db, key)) {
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

/* All records of one read transaction. *out_w is the caller's to abort also
 * when this fails, unless it is NULL. */
static int take_records(struct store *s, const struct backup_take *how,
    struct backup_writer **out_w, struct backup_blobs *blobs,
    struct tally_errmsg *msg)
{
	struct backup_writer_opts opts = {
	    .min_free_bytes = how->min_free_bytes, .progress = how->progress};
	struct backup_manifest base;
	struct store_state state;
	struct store_txn *txn;
	int rc = store_begin_read(s, &txn);

	if (rc)
		return tally_fail(
		    msg, rc, "cannot read the store: %s", tally_err_text(rc));
	rc = take_state(txn, &state);
	if (rc)
		(void)tally_fail(
		    msg, rc, "cannot read the store: %s", tally_err_text(rc));
	opts.entries_total = state.entries;
	if (rc == 0)
		rc = take_base(s, &state, how, &base, msg);
	if (rc == 0)
		rc = backup_writer_open(how->dir, &base, &opts, out_w, msg);
	for (size_t i = 0; rc == 0 && i < BACKUP_DB_COUNT; i++)
		rc = take_db(txn, &backup_dbs[i], *out_w, blobs, msg);
	store_abort(txn);
	return rc;
}

/* What the records name; writes go on meanwhile, and nothing is collected. */
static int take_chunks(const struct backup_take *how, struct backup_writer *w,
    struct backup_blobs *blobs, struct tally_errmsg *msg)
{
	uint8_t *buf = NULL;
	int rc = 0;

	backup_blobs_begin(blobs);
	if (blobs->count == 0)
		return 0;
	if (how->on_chunk)
		buf = tally_try_alloc(BLOB_CHUNK);
	if (!buf)
		return tally_fail(msg, TALLY_ENOMEM, "no memory for blobs");
	if (backup_writer_begin_db(w, BACKUP_CHUNK_DB))
		rc = tally_fail(msg, TALLY_EIO, "%s", backup_writer_error(w));
	for (size_t i = 0; rc == 0 && i < blobs->count; i++) {
		const uint8_t *hash = blobs->hashes.p + i * BLOB_HASH_LEN;
		char hex[BLOB_HEX_LEN + 1];
		uint32_t len = 0;

		rc = how->on_chunk(hash, buf, &len, how->arg);
		if (rc) {
			blob_hex(hash, hex);
			(void)tally_fail(msg, rc,
			    "chunk %s of a blob cannot be had whole: %s; "
			    "`tally blob verify KEY` finds whose it is",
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

/* A copy that outlives the writer. */
static void take_result(
    const struct backup_manifest *m, struct backup_manifest *out)
{
	size_t len = m->part_count * sizeof(*m->parts);

	*out = *m;
	out->parts = tally_alloc(len);
	if (len)
		memcpy(out->parts, m->parts, len);
}

int backup_take(struct store *s, const struct backup_take *how,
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
	rc = take_records(s, how, &w, &blobs, &text);
	if (rc == 0)
		rc = take_chunks(how, w, &blobs, &text);
	backup_blobs_fini(&blobs);
	if (how->progress)
		verifying.cancel = how->progress->cancel;
	if (rc == 0)
		rc = backup_writer_finish(w, &m, &text);
	if (rc == 0)
		rc = backup_verify(
		    backup_writer_data_path(w), m, &verifying, &v, &text);
	if (rc == 0) {
		take_result(m, &result);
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
