// SPDX-License-Identifier: Apache-2.0
/* Materializes recovery points. */
#include <config.h>

#include "repo/restore/point.h"

#include <stdlib.h>
#include <string.h>

#include "repo/snapshot/filter.h"
#include "base/file.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "repo/repo.h"
#include "wire/record/entry.h"

struct build {
	struct recovery_point *point;
	const char *dir;
	const struct recovery_opts *opts;
	struct record_filter filter;
	struct state_hash skipped; /* of the records that the filter rejects */
	struct store_load *load;
	struct tally_buf hashes; /* of the referenced chunks */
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
	if (rc == TALLY_ENOMEM)
		return tally_fail(b->msg, rc,
		    "cannot write %s: out of memory or address space; "
		    "the store needs twice its size and 512 MiB of the latter (ulimit -v)",
		    b->dir);
	return tally_fail(b->msg, rc, "cannot write %s: %s", b->dir,
	    rc == TALLY_EFULL ? "no space is left" : tally_err_text(rc));
}

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct build *b = arg;
	struct job_progress *progress = b->opts->progress;
	int rc;

	if (job_is_cancelled(progress))
		return tally_fail(b->msg, TALLY_EINTR, "cancelled");
	job_progress_add(progress, db == STORE_ENTRY, 0);
	if (!record_filter_accepts(&b->filter, db, key, value)) {
		state_hash_add(&b->skipped, db, key, value);
		return 0;
	}
	rc = store_load_put(b->load, db, key, value);
	if (b->opts->with_chunks || b->opts->on_chunk)
		recovery_record_chunks(db, key, value, &b->hashes);
	b->result.entries += db == STORE_ENTRY;
	b->result.bytes += key.len + value.len;
	return rc ? write_failed(b, rc) : 0;
}

static int build_store(struct build *b)
{
	struct recovery_point *p = b->point;
	char got[STATE_HASH_HEX_LEN], want[STATE_HASH_HEX_LEN];
	struct state_hash hash;
	int rc = store_load_begin(b->dir, &b->load, b->msg);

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
	p->state.log_format = 0; /* a new cluster selects its own */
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

/* --- chunks */

void recovery_record_chunks(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, struct tally_buf *hashes)
{
	struct blob_list l;

	/* Corrupt records are detected by the state hash and the store. */
	if (db != STORE_ENTRY || !key.len || key.p[0] != TALLY_SPACE_BLOBS)
		return;
	l = entry_chunks(value);
	tally_buf_put(hashes, l.hashes, (size_t)l.n * BLOB_HASH_LEN);
}

int recovery_discard_chunk(
    const uint8_t *hash, struct tally_bytes data, void *arg)
{
	(void)hash;
	(void)data;
	(void)arg;
	return 0;
}

int recovery_each_chunk(struct recovery_point *p, struct tally_buf *hashes,
    recovery_chunk_fn fn, void *arg, struct recovery_result *result,
    struct tally_errmsg *msg)
{
	uint8_t *buf;
	size_t count;
	int rc = 0;

	if (hashes->err)
		return tally_fail(msg, hashes->err, "out of memory");
	if (!hashes->len)
		return 0;
	buf = tally_try_alloc(BLOB_CHUNK);
	if (!buf)
		return tally_fail(msg, TALLY_ENOMEM, "out of memory");
	count = chunk_sort(hashes->p, hashes->len / BLOB_HASH_LEN);
	for (size_t i = 0; rc == 0 && i < count; i++) {
		const uint8_t *hash = hashes->p + i * BLOB_HASH_LEN;
		uint32_t len;

		rc = p->get_chunk(p, hash, buf, &len, msg);
		if (rc == 0) {
			result->chunks++;
			result->bytes += BLOB_HASH_LEN + len;
			rc = fn(hash, tally_bytes(buf, len), arg);
		} else if (rc == TALLY_ENODATA) {
			result->lost_chunks++;
			rc = 0;
		}
	}
	free(buf);
	return rc;
}

static int on_chunk(const uint8_t *hash, struct tally_bytes data, void *arg)
{
	struct build *b = arg;
	struct tally_path dir;
	int rc = 0;

	if (job_is_cancelled(b->opts->progress))
		return tally_fail(b->msg, TALLY_EINTR, "cancelled");
	if (b->opts->on_chunk)
		return b->opts->on_chunk(hash, data, b->opts->arg);
	if (!b->chunks &&
	    !(rc = tally_file_join(b->dir, RECOVERY_BLOBS, &dir, b->msg)))
		rc = chunks_open(dir.s, 0, &b->chunks, b->msg);
	if (rc)
		return rc;
	rc = chunk_put(b->chunks, hash, data);
	return rc ? write_failed(b, rc) : 0;
}

/* --- points */

void recovery_close(struct recovery_point *p)
{
	struct repo *repo = p ? p->repo : NULL,
		    *outer = p ? p->outer_repo : NULL;

	if (p)
		p->close(p);
	repo_close(repo);
	repo_close(outer);
}

int recovery_materialize(struct recovery_point *p, const char *dir,
    const struct recovery_opts *opts, struct recovery_result *out,
    struct tally_errmsg *msg)
{
	struct build b = {.point = p,
	    .dir = dir,
	    .opts = opts,
	    .filter = {.tenant = opts->tenant,
		.prefix = opts->prefix,
		.space = opts->space},
	    .result.revision = p->state.revision,
	    .msg = msg};
	int rc;

	if (opts->progress) {
		opts->progress->done = 0;
		opts->progress->total = p->state.entries;
	}
	tally_buf_init(&b.hashes, SIZE_MAX);
	rc = build_store(&b);
	if (rc == 0)
		rc = recovery_each_chunk(
		    p, &b.hashes, on_chunk, &b, &b.result, msg);
	if (b.chunks)
		chunks_close(b.chunks);
	tally_buf_fini(&b.hashes);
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
	int rc = scan_db(txn, STORE_TENANT, fn, arg, msg);

	return rc ? rc : scan_db(txn, STORE_ENTRY, fn, arg, msg);
}
