// SPDX-License-Identifier: Apache-2.0
/* Generates the data file of a backup. The layout is part of the format, since
 * manifests record the file's size, and users its checksum. */
#include <config.h>

#include "repo/tar/tar.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "base/openssl.h"
#include "repo/snapshot/layer.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/tar/ustar.h"

enum {
	SUMMARY_MAX = 4096,
	FILE_READ_BYTES = 4 << 20,
	/* The members before the chunks. The end follows these. */
	MEMBER_SUMMARY = 0,
	MEMBER_MANIFEST,
	MEMBER_CHUNKS,
};

struct tar_export {
	struct repo *repo;
	struct manifest m;
	struct tally_buf manifest;
	struct tally_buf records, blobs; /* sets of struct chunk_ref */
	size_t count;                    /* of members, with the end */
	uint64_t *offsets;               /* count + 1 */
	size_t loaded;                   /* the member in bytes */
	struct tally_buf bytes;
};

/* For people who list or extract the file. Nothing reads it. It affects the
 * size of the file, so it must not depend on an allocation. */
static struct tally_bytes summarize(
    const struct manifest *m, uint8_t buf[SUMMARY_MAX])
{
	struct tally_buf out = {
	    .p = buf, .cap = SUMMARY_MAX, .limit = SUMMARY_MAX};
	struct json_writer w;

	json_begin(&w, &out);
	json_str(&w, "id", m->id);
	json_str(&w, "cluster_id", repo_cluster_hex(m->timeline.cluster).s);
	json_bool(&w, "encrypted", timeline_is_sealed(&m->timeline));
	if (!timeline_is_sealed(&m->timeline)) {
		json_str(&w, "label", m->label);
		json_str(&w, "tenant", *m->tenant ? m->tenant : NULL);
		json_time(&w, "created", m->created_ns);
		json_u64(&w, "revision", m->state.revision);
		json_u64(&w, "entries", m->state.entries);
		manifest_put_state_hash(m, &w);
	}
	(void)json_finish_line(&w);
	return tally_buf_bytes(&out);
}

uint64_t tar_member_bytes(uint64_t size)
{
	return USTAR_BLOCK + roundup(size, (uint64_t)USTAR_BLOCK);
}

static uint64_t summary_member_bytes(const struct manifest *m)
{
	uint8_t buf[SUMMARY_MAX];

	return tar_member_bytes(summarize(m, buf).len);
}

uint64_t tar_file_bytes(const struct manifest *m)
{
	return summary_member_bytes(m) + tar_member_bytes(m->stored_size) +
	       m->member_bytes + 2 * USTAR_BLOCK;
}

static const struct chunk_ref *member_ref(
    const struct tar_export *e, size_t i, bool *out_is_blob)
{
	const size_t records = chunk_refs_count(&e->records);

	i -= MEMBER_CHUNKS;
	*out_is_blob = i >= records;
	return *out_is_blob ? chunk_refs_at(&e->blobs, i - records)
			    : chunk_refs_at(&e->records, i);
}

static int lay_out(struct tar_export *e, struct tally_errmsg *msg)
{
	const struct manifest *m = &e->m;
	bool is_blob;
	int err = repo_buf_error(&e->manifest, msg);

	for (size_t i = 0; !err && i < m->layer_count; i++)
		err = layer_list_chunks(e->repo, &m->timeline, &m->layers[i],
		    &e->records, &e->blobs, msg);
	if (err)
		return err;
	chunk_refs_sort(&e->records);
	chunk_refs_sort(&e->blobs);
	e->loaded = e->count = MEMBER_CHUNKS + chunk_refs_count(&e->records) +
			       chunk_refs_count(&e->blobs) + 1;
	e->offsets = tally_alloc((e->count + 1) * sizeof(*e->offsets));
	e->offsets[MEMBER_MANIFEST] = summary_member_bytes(m);
	e->offsets[MEMBER_CHUNKS] =
	    e->offsets[MEMBER_MANIFEST] + tar_member_bytes(e->manifest.len);
	for (size_t i = MEMBER_CHUNKS; i < e->count; i++)
		e->offsets[i + 1] =
		    e->offsets[i] +
		    (i + 1 < e->count
			    ? tar_member_bytes(member_ref(e, i, &is_blob)->size)
			    : 2 * USTAR_BLOCK);
	return e->offsets[e->count] == m->size
		   ? 0
		   : tally_fail(msg, TALLY_ECORRUPT,
			 "%s is corrupt: it does not match its size", m->id);
}

static struct tar_export *export_new(
    struct repo *r, const struct manifest *m, struct tally_bytes manifest)
{
	struct tar_export *e = tally_new(struct tar_export);

	e->repo = r;
	e->m = *m;
	tally_buf_init(&e->manifest, SIZE_MAX);
	tally_buf_init(&e->records, SIZE_MAX);
	tally_buf_init(&e->blobs, SIZE_MAX);
	tally_buf_init(&e->bytes, SIZE_MAX);
	tally_buf_put(&e->manifest, manifest.p, manifest.len);
	return e;
}

int tar_export_open(struct repo *r, const struct manifest *m,
    struct tar_export **out, struct tally_errmsg *msg)
{
	int err = manifest_check_trusted(m, msg);

	*out = NULL;
	if (!err && !m->is_file)
		err = repo_get(r, &m->timeline, manifest_name(m).s, NULL, msg);
	if (err)
		return err;
	*out = export_new(r, m,
	    m->is_file ? tally_bytes(NULL, 0) : tally_buf_bytes(&r->stored));
	if (!m->is_file && (err = lay_out(*out, msg))) {
		tar_export_close(*out);
		*out = NULL;
	}
	return manifest_check_deleted(r, m, err, msg);
}

void tar_export_close(struct tar_export *e)
{
	if (!e)
		return;
	tally_buf_fini(&e->manifest);
	tally_buf_fini(&e->records);
	tally_buf_fini(&e->blobs);
	tally_buf_fini(&e->bytes);
	free(e->offsets);
	free(e);
}

static void put_member(
    struct tar_export *e, const char *name, struct tally_bytes data)
{
	static const uint8_t zeros[USTAR_BLOCK];
	struct ustar_header h;

	ustar_encode(name, data.len, (uint64_t)e->m.created_ns / NS_PER_S, &h);
	tally_buf_put(&e->bytes, &h, sizeof(h));
	tally_buf_put(&e->bytes, data.p, data.len);
	tally_buf_put(&e->bytes, zeros,
	    roundup(data.len, (uint64_t)USTAR_BLOCK) - data.len);
}

/* With a buffer for its data, the hash of a blob chunk is verified too. */
static int load_chunk(struct tar_export *e, size_t i, struct tally_buf *raw,
    struct tally_errmsg *msg)
{
	const struct timeline_id *t = &e->m.timeline;
	struct repo *r = e->repo;
	bool is_blob;
	const struct chunk_ref *ref = member_ref(e, i, &is_blob);
	const struct repo_name name = chunk_ref_name(t, ref);
	int err = is_blob && raw ? chunk_ref_get_blob(r, t, ref, raw, msg)
				 : chunk_ref_get(r, t, ref, NULL, msg);

	if (!err && r->stored.len != ref->size) {
		r->faults++;
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "%s was stored again with another size", name.s);
	}
	if (!err)
		put_member(e, name.s, tally_buf_bytes(&r->stored));
	return err;
}

static int load_member(struct tar_export *e, size_t i, struct tally_buf *raw,
    struct tally_errmsg *msg)
{
	static const uint8_t end[2 * USTAR_BLOCK];
	uint8_t summary[SUMMARY_MAX];
	int err = 0;

	tally_buf_reset(&e->bytes);
	if (i == MEMBER_SUMMARY)
		put_member(e, TAR_SUMMARY, summarize(&e->m, summary));
	else if (i == MEMBER_MANIFEST)
		put_member(
		    e, manifest_name(&e->m).s, tally_buf_bytes(&e->manifest));
	else if (i + 1 < e->count)
		err = load_chunk(e, i, raw, msg);
	else
		tally_buf_put(&e->bytes, end, sizeof(end));
	if (!err)
		err = repo_buf_error(&e->bytes, msg);
	e->loaded = err ? e->count : i;
	return err;
}

static size_t find_member(const struct tar_export *e, uint64_t offset)
{
	size_t low = 0, high = e->count;

	while (high - low > 1) {
		const size_t middle = low + (high - low) / 2;

		*(e->offsets[middle] <= offset ? &low : &high) = middle;
	}
	return low;
}

int tar_export_read(struct tar_export *e, uint64_t offset, size_t len,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	if (e->m.is_file)
		return object_read(e->repo->objects,
		    manifest_data_name(&e->m).s, offset, len, out, msg);
	while (len && offset < e->m.size) {
		const size_t i = find_member(e, offset);
		const size_t n = MIN(len, e->offsets[i + 1] - offset);
		int err = i == e->loaded ? 0 : load_member(e, i, NULL, msg);

		if (err)
			return manifest_check_deleted(e->repo, &e->m, err, msg);
		tally_buf_put(out, e->bytes.p + (offset - e->offsets[i]), n);
		offset += n;
		len -= n;
	}
	return repo_buf_error(out, msg);
}

/* --- verification */

struct digest {
	crypto_generichash_state blake2b;
	EVP_MD_CTX *sha256;
	bool has_failed;
};

static void digest_add(struct digest *d, const struct tally_buf *bytes)
{
	(void)crypto_generichash_update(&d->blake2b, bytes->p, bytes->len);
	d->has_failed = d->has_failed || !openssl.EVP_DigestUpdate(
					     d->sha256, bytes->p, bytes->len);
}

static int digest_file(
    struct tar_export *e, struct digest *d, struct tally_errmsg *msg)
{
	int err = 0;

	for (uint64_t at = 0; !err && at < e->m.size; at += FILE_READ_BYTES) {
		tally_buf_reset(&e->bytes);
		err = repo_check_cancel(e->repo, msg);
		if (!err)
			err = tar_export_read(
			    e, at, FILE_READ_BYTES, &e->bytes, msg);
		job_progress_add(e->repo->opts.progress, 0, e->bytes.len);
		digest_add(d, &e->bytes);
	}
	return err;
}

static int digest_members(
    struct tar_export *e, struct digest *d, struct tally_errmsg *msg)
{
	struct tally_buf raw = tally_buf(FRAME_RAW_MAX);
	bool is_corrupt = false;
	int err = lay_out(e, msg);

	for (size_t i = 0; !err && i < e->count; i++) {
		struct tally_errmsg why = {""};

		err = load_member(e, i, &raw, &why);
		if (!err)
			digest_add(d, &e->bytes);
		else if (!is_corrupt || err != TALLY_ECORRUPT)
			(void)tally_fail(msg, err, "%s", why.text);
		is_corrupt |= err == TALLY_ECORRUPT;
		if (err == TALLY_ECORRUPT)
			err = 0;
	}
	tally_buf_fini(&raw);
	return !err && is_corrupt ? TALLY_ECORRUPT : err;
}

int tar_verify(struct repo *r, struct manifest *m, struct tally_bytes manifest,
    struct tally_errmsg *msg)
{
	struct tar_export *e;
	struct digest d;
	int err = openssl_load(msg);

	if (err)
		return err;
	e = export_new(r, m, manifest);
	d = (struct digest){.sha256 = openssl.EVP_MD_CTX_new()};
	d.has_failed = !d.sha256 || !openssl.EVP_DigestInit_ex(
					d.sha256, openssl.EVP_sha256(), NULL);
	(void)crypto_generichash_init(&d.blake2b, NULL, 0, BACKUP_HASH_LEN);
	err = (m->is_file ? digest_file : digest_members)(e, &d, msg);
	if (!err && (d.has_failed ||
			!openssl.EVP_DigestFinal_ex(d.sha256, m->sha256, NULL)))
		err =
		    tally_fail(msg, TALLY_EINTERNAL, "cannot compute SHA-256");
	if (!err) {
		(void)crypto_generichash_final(
		    &d.blake2b, m->data_hash, BACKUP_HASH_LEN);
		m->has_digest = true;
	}
	openssl.EVP_MD_CTX_free(d.sha256);
	tar_export_close(e);
	return err;
}
