// SPDX-License-Identifier: Apache-2.0
/* Materializes recovery points. */
#include <config.h>

#include "repo/point.h"

#include <stdlib.h>
#include <string.h>

#include "backup/blobs.h"
#include "backup/db.h"
#include "repo/filter.h"
#include "backup/io.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "wire/entry.h"

/* Map size per record byte, allowing for partly filled pages and derived
 * databases. */
enum { MAP_FACTOR = 8, MAP_EXTRA = 512 << 20 };

struct build {
	struct recovery_point *point;
	const char *dir;
	const struct recovery_opts *opts;
	struct record_filter filter;
	struct state_hash skipped; /* of the records that the filter rejects */
	struct store_load *load;
	struct backup_blobs blobs;
	struct chunks *chunks;
	struct recovery_result result;
	struct tally_errmsg *msg;
};

static int write_failed(const struct build *b, int rc)
{
	if (rc == TALLY_ECORRUPT || rc == TALLY_EVERSION)
		return tally_fail(b->msg, rc,
		    "%s contains an invalid record: %s", b->point->name,
		    tally_err_text(rc));
	return tally_fail(
	    b->msg, rc, "cannot write %s: %s", b->dir, tally_err_text(rc));
}

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct build *b = arg;
	struct backup_progress *progress = b->opts->progress;
	int rc;

	if (backup_progress_cancelled(progress))
		return tally_fail(b->msg, TALLY_EINTR, "cancelled");
	if (progress && db == STORE_ENTRY)
		backup_progress_set(&progress->entries_done,
		    backup_progress_get(&progress->entries_done) + 1);
	if (!record_filter_accepts(&b->filter, db, key, value)) {
		state_hash_add(&b->skipped, db, key, value);
		return 0;
	}
	rc = store_load_put(b->load, db, key, value);
	if (rc == 0 && db == STORE_ENTRY && b->opts->with_chunks)
		rc = backup_blobs_record(&b->blobs, key, value);
	b->result.entries += db == STORE_ENTRY;
	b->result.bytes += key.len + value.len;
	return rc ? write_failed(b, rc) : 0;
}

static int build_store(struct build *b)
{
	struct recovery_point *p = b->point;
	uint64_t map = p->state.bytes * MAP_FACTOR + MAP_EXTRA;
	char got[STATE_HASH_HEX_LEN], want[STATE_HASH_HEX_LEN];
	struct state_hash hash;
	int rc = store_load_begin(b->dir, map, &b->load, b->msg);

	if (rc)
		return rc;
	if (b->opts->is_new_cluster)
		store_load_set_ancestry(b->load, &p->ancestry);
	else
		store_load_keep_revision(b->load);
	rc = p->scan(p, on_record, b, b->msg);
	if (rc) {
		store_load_abort(b->load);
		return rc;
	}
	rc = store_load_finish(b->load, &p->state, &hash);
	if (rc)
		return write_failed(b, rc);
	state_hash_hex(&hash, b->result.state_hash);
	state_hash_merge(&hash, &b->skipped);
	state_hash_hex(&hash, got);
	state_hash_hex(&p->state.hash, want);
	if (!state_hash_eq(&hash, &p->state.hash))
		return tally_fail(b->msg, TALLY_ECORRUPT,
		    "the restored state has the hash %s, expected %s", got,
		    want);
	if (!b->opts->may_be_empty)
		rc = record_filter_finish(&b->filter, b->msg);
	if (rc)
		tally_fail_prefix(b->msg, "%s", p->name);
	return rc;
}

static int on_chunk(const uint8_t *hash, struct tally_bytes data, void *arg)
{
	struct build *b = arg;
	int rc;

	if (backup_progress_cancelled(b->opts->progress))
		return tally_fail(b->msg, TALLY_EINTR, "cancelled");
	if (!backup_blobs_mark(&b->blobs, hash))
		return 0;
	b->result.chunks++;
	b->result.bytes += BLOB_HASH_LEN + data.len;
	rc = chunk_put(b->chunks, hash, data);
	return rc ? write_failed(b, rc) : 0;
}

static int get_each_chunk(struct build *b)
{
	uint8_t *buf = tally_try_alloc(BLOB_CHUNK);
	int rc = buf ? 0 : write_failed(b, TALLY_ENOMEM);

	for (size_t i = 0; rc == 0 && i < b->blobs.count; i++) {
		const uint8_t *hash = b->blobs.hashes.p + i * BLOB_HASH_LEN;
		uint32_t len;

		rc = b->point->get_chunk(b->point, hash, buf, &len, b->msg);
		if (rc == 0)
			rc = on_chunk(hash, tally_bytes(buf, len), b);
	}
	free(buf);
	return rc;
}

static int build_chunks(struct build *b)
{
	struct recovery_point *p = b->point;
	struct tally_path dir;
	int rc;

	if (backup_blobs_complete(&b->blobs))
		return 0;
	rc = tally_file_join(b->dir, RECOVERY_BLOBS, &dir, b->msg);
	if (rc == 0)
		rc = chunks_open(dir.s, 0, &b->chunks, b->msg);
	if (rc)
		return rc;
	rc = p->scan_chunks ? p->scan_chunks(p, on_chunk, b, b->msg)
			    : get_each_chunk(b);
	chunks_close(b->chunks);
	if (rc == 0 && !backup_blobs_complete(&b->blobs))
		rc = tally_fail(b->msg, TALLY_ECORRUPT,
		    "%s: blob chunks are missing", p->name);
	return rc;
}

int recovery_materialize(struct recovery_point *p, const char *dir,
    const struct recovery_opts *opts, struct recovery_result *out,
    struct tally_errmsg *msg)
{
	struct build b = {.point = p,
	    .dir = dir,
	    .opts = opts,
	    .filter = {.tenant = opts->tenant, .prefix = opts->prefix},
	    .result.revision = p->state.revision,
	    .msg = msg};
	int rc;

	tally_assert(opts->tenant || !opts->prefix);
	if (opts->progress) {
		backup_progress_set(&opts->progress->entries_done, 0);
		backup_progress_set(
		    &opts->progress->entries_total, p->state.entries);
	}
	backup_blobs_init(&b.blobs);
	rc = build_store(&b);
	if (rc == 0)
		rc = build_chunks(&b);
	backup_blobs_fini(&b.blobs);
	if (rc == 0)
		*out = b.result;
	return rc;
}

int recovery_check_tenant(const struct recovery_point *p, const char **tenant,
    struct tally_errmsg *msg)
{
	if (p->tenant && *tenant && strcmp(p->tenant, *tenant) != 0)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "%s contains only tenant \"%s\", not \"%s\"", p->name,
		    p->tenant, *tenant);
	if (p->tenant)
		*tenant = p->tenant;
	return 0;
}

static int scan_db(struct store_txn *txn, enum store_db db,
    recovery_record_fn fn, void *arg, struct tally_errmsg *msg)
{
	struct tally_bytes key, value;
	struct store_iter *it = NULL;
	int stop = 0, rc = store_iter_open(txn, db, &it);

	if (rc == 0) {
		rc = store_iter_first(it, &key, &value);
		while (rc == 0) {
			if (db != STORE_ENTRY || key.p[0] != TALLY_SPACE_CACHE)
				stop = fn(db, key, value, arg);
			if (stop)
				break;
			rc = store_iter_next(it, &key, &value);
		}
		store_iter_close(it);
	}
	if (stop || rc == TALLY_ENOTFOUND)
		return stop;
	return tally_fail(
	    msg, rc, "cannot read the store: %s", tally_err_text(rc));
}

int recovery_scan_store(struct store_txn *txn, recovery_record_fn fn, void *arg,
    struct tally_errmsg *msg)
{
	int rc = 0;

	for (size_t i = 0; rc == 0 && i < BACKUP_DB_COUNT; i++)
		rc = scan_db(txn, backup_dbs[i].db, fn, arg, msg);
	return rc;
}
