// SPDX-License-Identifier: Apache-2.0
/* Repairs the lost chunks of the blobs in a restore's scope. A plan compares
 * records, and so does not notice them. */
#include <config.h>

#include "daemon/recovery/restore_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/recovery/job_command.h"
#include "fsm/query.h"

struct repair {
	struct job *job;
	struct host *host;
	const struct restore_scope *scope;
	/* A dry run ignores the blobs of this revision or a later one, which
	 * the restore would replace; or 0. */
	uint64_t first_replaced;
	struct tally_buf lost;   /* sorted hashes */
	struct tally_buf listed; /* by one record */
	struct tally_buf wanted; /* those of lost that the point refers to */
	struct tally_errmsg msg;
};

static void sort_hashes(struct tally_buf *hashes)
{
	hashes->len =
	    BLOB_HASH_LEN * chunk_sort(hashes->p, hashes->len / BLOB_HASH_LEN);
}

int restore_scan_scope(struct store_txn *t, enum tally_space space,
    const struct restore_scope *scope, recovery_record_fn fn, void *arg)
{
	uint8_t buf[ENTRY_KEY_MAX];
	struct tally_bytes low, key, value;
	struct query_scope s = {0};
	struct store_iter *it;
	int stop = 0;
	int err =
	    scope->tenant.len ? query_scope(t, space, scope->tenant, &s) : 0;

	if (err)
		return err;
	low = entry_key(buf, space, s.tenant, scope->path);
	if (!scope->tenant.len)
		low.len = 1;
	err = store_iter_start(t, STORE_ENTRY, low, &it, &key, &value);
	while (!err && (!tally_path_within(entry_key_path(key), scope->path) ||
			   !(stop = fn(STORE_ENTRY, key, value, arg))))
		err = store_iter_next(it, &key, &value);
	store_iter_close(it);
	return stop || err == TALLY_ENOTFOUND ? stop : err;
}

static int on_live_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct repair *r = arg;
	struct entry e;

	if (!r->first_replaced || entry_decode(value, &e) ||
	    e.revision < r->first_replaced)
		recovery_record_chunks(db, key, value, &r->lost);
	return r->lost.err;
}

static int find_lost(struct repair *r, bool is_thorough)
{
	struct store_txn *t;
	int err = store_begin_read(r->host->opts.store, &t);

	if (err)
		return err;
	err = restore_scan_scope(
	    t, TALLY_SPACE_BLOBS, r->scope, on_live_record, r);
	store_abort(t);
	sort_hashes(&r->lost);
	return err ? err
		   : blob_filter_lost(r->host->parts.blob, &r->lost,
			 is_thorough, &r->job->progress);
}

static int on_point_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct repair *r = arg;

	tally_buf_reset(&r->listed);
	recovery_record_chunks(db, key, value, &r->listed);
	for (size_t i = 0; i < r->listed.len; i += BLOB_HASH_LEN)
		if (chunk_among(r->lost.p, r->lost.len / BLOB_HASH_LEN,
			r->listed.p + i))
			tally_buf_put(
			    &r->wanted, r->listed.p + i, BLOB_HASH_LEN);
	return r->listed.err ? r->listed.err : r->wanted.err;
}

int restore_put_chunk(struct job *j, struct tally_bytes data)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + JOB_PATIENCE_MS;
	uint8_t hash[BLOB_HASH_LEN];
	int err;

	do
		err = blob_put(job_host(j)->parts.blob, data, hash);
	while (err == TALLY_ENOQUORUM && job_pause(j, deadline_ms));
	return err;
}

static void forget(struct tally_buf *hashes, const uint8_t *hash)
{
	uint8_t *at = hashes->p;

	while (memcmp(at, hash, BLOB_HASH_LEN) != 0)
		at += BLOB_HASH_LEN;
	hashes->len -= BLOB_HASH_LEN;
	memmove(at, at + BLOB_HASH_LEN, hashes->len - (size_t)(at - hashes->p));
}

/* Remove from r->lost what p supplies. Only what p refers to may be requested,
 * or p would count as corrupt. */
static int repair_from(
    struct repair *r, struct recovery_point *p, struct restore_facts *facts)
{
	uint8_t *chunk = tally_alloc(BLOB_CHUNK);
	int err;

	tally_buf_reset(&r->wanted);
	err = p->scan(p, on_point_record, r, &r->msg);
	sort_hashes(&r->wanted);
	facts->lost_chunks = r->wanted.len / BLOB_HASH_LEN;
	for (size_t i = 0; !err && i < r->wanted.len; i += BLOB_HASH_LEN) {
		uint32_t len;

		err = p->get_chunk(p, r->wanted.p + i, chunk, &len, &r->msg);
		if (err == TALLY_ENODATA || err == TALLY_ECORRUPT) {
			*r->msg.text = '\0';
			err = 0;
			continue;
		}
		if (!err && !r->scope->is_dry_run)
			err =
			    restore_put_chunk(r->job, tally_bytes(chunk, len));
		if (err)
			break;
		forget(&r->lost, r->wanted.p + i);
		facts->repaired_chunks++;
		facts->lost_chunks--;
	}
	free(chunk);
	return err;
}

static int repair_from_query(struct repair *r, const struct repo_query *query,
    struct restore_facts *facts)
{
	struct recovery_point *p = NULL;
	char *dir = NULL;
	int err;

	if (!r->lost.len)
		return 0;
	err = restore_scratch_make(r->host, &dir, &r->msg);
	if (!err)
		err = past_open_point(
		    r->host, query, dir, &r->job->progress, &p, &r->msg);
	if (!err)
		err = repair_from(r, p, facts);
	recovery_close(p);
	restore_scratch_remove(&dir);
	return err;
}

/* The history is the source, and promises no copy of its own. The latest backup
 * may have one, and needs no replay. */
static int repair_revision(struct repair *r, const struct repo_query *query,
    struct restore_facts *facts)
{
	const struct repo_query latest =
	    location_query("latest", query->tenant);

	(void)repair_from_query(r, &latest, facts);
	(void)repair_from_query(r, query, facts);
	facts->lost_chunks = r->lost.len / BLOB_HASH_LEN;
	return 0;
}

static void repair_init(
    struct repair *r, struct job *j, const struct restore_scope *scope)
{
	*r = (struct repair){.job = j, .host = job_host(j), .scope = scope};
	tally_buf_init(&r->lost, SIZE_MAX);
	tally_buf_init(&r->listed, SIZE_MAX);
	tally_buf_init(&r->wanted, SIZE_MAX);
}

static void repair_fini(struct repair *r, int err, struct restore_facts *facts)
{
	if (err) {
		if (!*r->msg.text)
			(void)tally_fail(
			    &r->msg, err, "%s", tally_err_text(err));
		tally_fail_prefix(
		    &r->msg, "lost chunks of blobs were not repaired");
		restore_facts_warn(facts, r->msg.text);
	}
	tally_buf_fini(&r->lost);
	tally_buf_fini(&r->listed);
	tally_buf_fini(&r->wanted);
}

void restore_repair(struct job *j, const struct restore_scope *scope,
    struct recovery_point *p, struct restore_facts *facts)
{
	struct repair r;
	int err;

	repair_init(&r, j, scope);
	err = find_lost(&r, true);
	if (!err && r.lost.len)
		err = repair_from(&r, p, facts);
	repair_fini(&r, err, facts);
}

void restore_repair_query(struct job *j, const struct restore_scope *scope,
    const struct repo_query *query, struct restore_facts *facts)
{
	const bool is_backup = query->kind == REPO_NAME;
	struct repair r;
	int err;

	repair_init(&r, j, scope);
	if (!is_backup && scope->is_dry_run)
		r.first_replaced = query->revision + 1;
	err = find_lost(&r, is_backup);
	if (!err)
		err = is_backup ? repair_from_query(&r, query, facts)
				: repair_revision(&r, query, facts);
	repair_fini(&r, err, facts);
}
