// SPDX-License-Identifier: Apache-2.0
/* Reads and verifies the state that a manifest pins. */
#include <config.h>

#include "repo/snapshot/snapshot.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/mem.h"
#include "blob/chunk.h"
#include "repo/snapshot/layer.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/restore/source.h"
#include "repo/tar/tar.h"

struct snapshot_point {
	struct recovery_point point;
	struct repo *repo;
	struct manifest m;
};

int snapshot_scan(struct repo *r, const struct manifest *m,
    recovery_record_fn fn, void *arg, struct tally_errmsg *msg)
{
	struct layer_cursor *c;
	struct layer_record record;
	int err = layer_cursor_open(r, m, &c, msg);

	if (!err)
		err = layer_cursor_seek(c, tally_bytes("", 1), &record, msg);
	while (!err && record.key.len) {
		struct tally_bytes key;
		const enum store_db db = layer_key_split(record.key, &key);

		err = fn(db, key, record.value, arg);
		if (!err)
			err = layer_cursor_next(c, &record, msg);
	}
	layer_cursor_close(c);
	return err;
}

/* Fail with TALLY_ENODATA if a base lacks this chunk because
 * the cluster did. */
static int check_lost(struct repo *r, const struct manifest *m,
    const uint8_t *hash, struct tally_errmsg *msg)
{
	struct layer_index x;
	struct chunk_ref ref;
	uint64_t size;
	int err = chunk_ref_init(r, &m->timeline, hash, &ref, msg);

	if (!err)
		err = object_stat(r->objects,
		    chunk_ref_name(&m->timeline, &ref).s, &size, msg);
	if (err != TALLY_ENOTFOUND)
		return err;
	err = layer_index_load(r, &m->timeline, &m->layers[0], &x, msg);
	chunk_refs_sort(&x.blobs);
	if (!err && !chunk_refs_find(&x.blobs, &ref))
		err = tally_fail(msg, TALLY_ENODATA,
		    "the cluster had already lost a chunk of this blob");
	layer_index_fini(&x);
	return err;
}

int snapshot_get_chunk(struct repo *r, const struct manifest *m,
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len,
    struct tally_errmsg *msg)
{
	struct tally_errmsg why;
	int err = repo_get_blob_chunk(r, &m->timeline, hash, buf, out_len, msg);

	if (err != TALLY_ECORRUPT || !m->lost_chunks)
		return err;
	err = check_lost(r, m, hash, &why);
	return err ? tally_fail(msg, err, "%s", why.text) : TALLY_ECORRUPT;
}

static int hash_differs(
    const struct recovery_point *p, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s is corrupt: its records do not match its state hash", p->name);
}

/* --- backups of 0.13.0 */

struct old_scan {
	recovery_record_fn fn;
	void *arg;
	uint8_t old_hash[BACKUP_HASH_LEN];
	struct state_hash hash;
};

static int on_old_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct old_scan *s = arg;
	uint8_t head[5] = {(uint8_t)db}, hash[BACKUP_HASH_LEN];
	crypto_generichash_state st;

	put_le32(head + 1, (uint32_t)key.len);
	(void)crypto_generichash_init(&st, NULL, 0, sizeof(hash));
	(void)crypto_generichash_update(&st, head, sizeof(head));
	(void)crypto_generichash_update(&st, key.p, key.len);
	(void)crypto_generichash_update(&st, value.p, value.len);
	(void)crypto_generichash_final(&st, hash, sizeof(hash));
	for (size_t at = 0; at < sizeof(hash); at += 8)
		put_le64(s->old_hash + at,
		    get_le64(s->old_hash + at) + get_le64(hash + at));
	state_hash_add(&s->hash, db, key, value);
	return s->fn(db, key, value, s->arg);
}

/* Check the records against the old hash, and compute the current one. */
static int old_point_scan(struct recovery_point *point, recovery_record_fn fn,
    void *arg, struct tally_errmsg *msg)
{
	struct snapshot_point *p = (struct snapshot_point *)point;
	struct old_scan s = {.fn = fn, .arg = arg};
	const int err = snapshot_scan(p->repo, &p->m, on_old_record, &s, msg);

	if (err)
		return err;
	if (memcmp(s.old_hash, p->m.old_hash, sizeof(s.old_hash)) != 0)
		return hash_differs(point, msg);
	point->state.hash = s.hash;
	return 0;
}

/* --- the recovery point */

static int point_scan(struct recovery_point *point, recovery_record_fn fn,
    void *arg, struct tally_errmsg *msg)
{
	struct snapshot_point *p = (struct snapshot_point *)point;

	return snapshot_scan(p->repo, &p->m, fn, arg, msg);
}

static int point_get_chunk(struct recovery_point *point, const uint8_t *hash,
    uint8_t *buf, uint32_t *out_len, struct tally_errmsg *msg)
{
	struct snapshot_point *p = (struct snapshot_point *)point;

	return snapshot_get_chunk(p->repo, &p->m, hash, buf, out_len, msg);
}

static void point_close(struct recovery_point *point)
{
	free(point);
}

int manifest_check_trusted(const struct manifest *m, struct tally_errmsg *msg)
{
	if (m->is_trusted)
		return 0;
	return tally_fail(msg,
	    m->status == BACKUP_CORRUPT ? TALLY_ECORRUPT : TALLY_EAUTH,
	    "cannot read %s %s: %s", m->is_base ? "the base" : "backup", m->id,
	    m->error.text);
}

int manifest_check_deleted(
    struct repo *r, const struct manifest *m, int err, struct tally_errmsg *msg)
{
	uint64_t size;

	if (err != TALLY_ENOTFOUND && err != TALLY_ECORRUPT)
		return err;
	if (object_stat(r->objects, manifest_name(m).s, &size, NULL) !=
	    TALLY_ENOTFOUND)
		return TALLY_ECORRUPT;
	return tally_fail(msg, TALLY_ENOTFOUND, "%s has been deleted", m->id);
}

int snapshot_point_open(struct repo *r, const struct manifest *m,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	struct snapshot_point *p;
	int err = manifest_check_trusted(m, msg);

	if (err || m->is_file)
		return err ? err
			   : repo_file_point(r->objects,
				 manifest_data_name(m).s, &r->opts, out, msg);
	p = tally_new(struct snapshot_point);
	p->repo = r;
	p->m = *m;
	p->point =
	    (struct recovery_point){.tenant = *m->tenant ? p->m.tenant : NULL,
		.time_ns = m->created_ns,
		.state = m->state,
		.ancestry = m->ancestry,
		.scan = m->is_old ? old_point_scan : point_scan,
		.get_chunk = point_get_chunk,
		.close = point_close};
	(void)snprintf(p->point.name, sizeof(p->point.name), "%s", m->id);
	store_ancestry_add(&p->point.ancestry, m->timeline.cluster,
	    m->state.revision, m->branch);
	*out = &p->point;
	return 0;
}

/* --- verification */

struct check {
	struct state_hash hash;
	struct tally_buf hashes; /* of the blob chunks */
};

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct check *c = arg;

	state_hash_add(&c->hash, db, key, value);
	recovery_record_chunks(db, key, value, &c->hashes);
	return 0;
}

/* Check the records of p, and list their chunks. The caller frees c->hashes. */
static int check_records(
    struct recovery_point *p, struct check *c, struct tally_errmsg *msg)
{
	int err;

	*c = (struct check){.hash = {{0}}};
	tally_buf_init(&c->hashes, SIZE_MAX);
	err = p->scan(p, on_record, c, msg);
	if (!err && !state_hash_eq(&c->hash, &p->state.hash))
		return hash_differs(p, msg);
	return err ? err : repo_buf_error(&c->hashes, msg);
}

int snapshot_check_point(struct recovery_point *p, struct tally_errmsg *msg)
{
	struct check c;
	int err = check_records(p, &c, msg);

	if (!err)
		err = recovery_each_chunk(p, &c.hashes, recovery_discard_chunk,
		    NULL, &(struct recovery_result){.chunks = 0}, msg);
	tally_buf_fini(&c.hashes);
	return err;
}

/* Check that the layers of m list these chunks. Only a listed chunk is
 * verified, retained, and included in the data file. */
static int check_listed(struct repo *r, const struct manifest *m,
    struct tally_buf *hashes, struct tally_errmsg *msg)
{
	const size_t count = chunk_sort(hashes->p, hashes->len / BLOB_HASH_LEN);
	struct tally_buf records = tally_buf(SIZE_MAX);
	struct tally_buf blobs = tally_buf(SIZE_MAX);
	uint64_t unlisted = 0;
	int err = 0;

	for (size_t i = 0; !err && count && i < m->layer_count; i++)
		err = layer_list_chunks(
		    r, &m->timeline, &m->layers[i], &records, &blobs, msg);
	chunk_refs_sort(&blobs);
	for (size_t i = 0; !err && i < count; i++) {
		struct chunk_ref ref;

		err = chunk_ref_init(
		    r, &m->timeline, hashes->p + i * BLOB_HASH_LEN, &ref, msg);
		unlisted += !err && !chunk_refs_find(&blobs, &ref);
	}
	tally_buf_fini(&records);
	tally_buf_fini(&blobs);
	return err || unlisted <= m->lost_chunks
		   ? err
		   : tally_fail(msg, TALLY_ECORRUPT,
			 "%s is corrupt: it lacks %" PRIu64
			 " chunks that its blobs need",
			 m->id, unlisted - m->lost_chunks);
}

/* The chunks of a layer are read by tar_verify, and those of a file here. */
int snapshot_check_state(
    struct repo *r, const struct manifest *m, struct tally_errmsg *msg)
{
	struct recovery_point *p = NULL;
	struct check c = {.hash = {{0}}};
	int err = snapshot_point_open(r, m, &p, msg);

	if (!err && m->is_file)
		err = snapshot_check_point(p, msg);
	else if (!err && !(err = check_records(p, &c, msg)))
		err = check_listed(r, m, &c.hashes, msg);
	tally_buf_fini(&c.hashes);
	recovery_close(p);
	return err;
}

static int verify_objects(
    struct repo *r, struct manifest *m, struct tally_errmsg *msg)
{
	const struct repo_name name = manifest_name(m);
	int err;

	if (m->is_file)
		return tar_verify(r, m, tally_bytes(NULL, 0), msg);
	err = repo_get(r, &m->timeline, name.s, NULL, msg);
	repo_record_corruption(r, &m->timeline, name.s, err);
	return err ? err : tar_verify(r, m, tally_buf_bytes(&r->stored), msg);
}

/* The result stands even if the location cannot take it. */
static void record_verdict(struct repo *r, struct manifest *m, bool is_corrupt)
{
	if (is_corrupt || m->is_error_stored)
		(void)!manifest_put_error(r, m, NULL);
	if (!is_corrupt)
		(void)!manifest_put_digest(r, m, NULL);
}

int snapshot_verify(
    struct repo *r, struct manifest *m, struct tally_errmsg *msg)
{
	const uint64_t faults = r->faults;
	struct tally_errmsg why = {""};
	int err = manifest_check_trusted(m, msg);

	if (err)
		return err;
	if (r->opts.progress)
		r->opts.progress->bytes_total +=
		    m->size + (m->is_file ? m->size : m->page_bytes);
	err = verify_objects(r, m, &why);
	if (!err)
		err = snapshot_check_state(r, m, &why);
	err = manifest_check_deleted(r, m, err, &why);
	if (err && err != TALLY_ECORRUPT)
		return tally_fail(msg, err, "%s", why.text);
	m->status = err ? BACKUP_CORRUPT : BACKUP_COMPLETE;
	m->error = err ? why : (struct tally_errmsg){""};
	m->is_error_of_object = r->faults != faults;
	if (r->opts.may_record_corruption && !m->is_base)
		record_verdict(r, m, err != 0);
	return err ? tally_fail(msg, err, "%s", why.text) : 0;
}
