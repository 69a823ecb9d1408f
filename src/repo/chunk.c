// SPDX-License-Identifier: Apache-2.0
/* Chunks, the objects that are named by their contents, and sets of them. */
#include <config.h>

#include "repo/lock.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>

#include "base/mem.h"
#include "blob/chunk.h"

#define CHUNKS "chunks/"

struct repo_name chunk_ref_name(
    const struct timeline_id *t, const struct chunk_ref *ref)
{
	char hex[BLOB_HEX_LEN + 1];

	blob_hex(ref->tag, hex);
	return repo_name(t, CHUNKS "%s", hex);
}

int chunk_ref_init(struct repo *r, const struct timeline_id *t,
    const uint8_t *hash, struct chunk_ref *out, struct tally_errmsg *msg)
{
	int err = repo_select_keys(r, t, msg);

	out->size = 0;
	if (!err && timeline_is_sealed(t))
		(void)crypto_generichash(out->tag, sizeof(out->tag), hash,
		    BLOB_HASH_LEN, r->keys.name, CRYPT_KEY_LEN);
	else
		memcpy(out->tag, hash, sizeof(out->tag));
	return err;
}

void chunk_ref_encode(const struct chunk_ref *ref, struct tally_buf *out)
{
	tally_buf_put(out, ref->tag, sizeof(ref->tag));
	tally_buf_le32(out, ref->size);
}

void chunk_ref_decode(struct tally_reader *in, struct chunk_ref *out)
{
	const struct tally_bytes tag = rd_bytes(in, sizeof(out->tag));

	*out = (struct chunk_ref){.size = rd_le32(in)};
	if (tag.len)
		memcpy(out->tag, tag.p, tag.len);
}

/* --- reading */

static int missing(struct repo *r, const char *name, struct tally_errmsg *msg)
{
	r->faults++;
	return tally_fail(msg, TALLY_ECORRUPT, "%s is missing", name);
}

static int check_hash(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct tally_bytes data,
    struct tally_errmsg *msg)
{
	uint8_t hash[BLOB_HASH_LEN];
	struct chunk_ref actual;
	int err;

	chunk_hash(data, hash);
	err = chunk_ref_init(r, t, hash, &actual, msg);
	if (!err && (!data.len || data.len > BLOB_CHUNK ||
			memcmp(actual.tag, ref->tag, sizeof(ref->tag)) != 0))
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "%s is corrupt: it does not match its hash",
		    chunk_ref_name(t, ref).s);
	return err;
}

static int get(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, bool is_blob, struct tally_buf *raw,
    struct tally_errmsg *msg)
{
	const struct repo_name name = chunk_ref_name(t, ref);
	int err = repo_get(r, t, name.s, raw, msg);

	if (err == TALLY_ENOTFOUND)
		return missing(r, name.s, msg);
	if (err == TALLY_EVERSION) /* its manifest has our version */
		err = tally_fail(msg, TALLY_ECORRUPT, "%s is corrupt", name.s);
	if (!err && is_blob)
		err = check_hash(r, t, ref, tally_buf_bytes(raw), msg);
	repo_record_corruption(r, t, name.s, err);
	return err;
}

int chunk_ref_get(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct tally_buf *raw,
    struct tally_errmsg *msg)
{
	return get(r, t, ref, false, raw, msg);
}

int chunk_ref_get_blob(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct tally_buf *raw,
    struct tally_errmsg *msg)
{
	return get(r, t, ref, true, raw, msg);
}

int repo_get_blob_chunk(struct repo *r, const struct timeline_id *t,
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len,
    struct tally_errmsg *msg)
{
	/* It never grows beyond its limit, so buf is not reallocated. */
	struct tally_buf raw = {
	    .p = buf, .cap = BLOB_CHUNK, .limit = BLOB_CHUNK};
	struct chunk_ref ref;
	int err = chunk_ref_init(r, t, hash, &ref, msg);

	if (!err)
		err = chunk_ref_get_blob(r, t, &ref, &raw, msg);
	*out_len = (uint32_t)raw.len;
	return err;
}

/* --- writing */

int chunk_ref_put(struct repo *r, const struct timeline_id *t,
    struct chunk_ref *ref, struct tally_bytes payload, size_t raw_len,
    struct tally_errmsg *msg)
{
	const struct repo_name name = chunk_ref_name(t, ref);
	int err;

	tally_buf_reset(&r->stored);
	err = frame_wrap(r, t, name.s, payload, raw_len, &r->stored, msg);
	ref->size = (uint32_t)r->stored.len;
	if (!err)
		err = repo_lock_renew(r->lock, msg);
	if (!err)
		err = object_put_deferred(
		    r->objects, name.s, tally_buf_bytes(&r->stored), msg);
	if (!err)
		job_progress_add(r->opts.progress, 0, ref->size);
	return err;
}

int repo_put_blob_chunk(struct repo *r, const struct timeline_id *t,
    const struct repo_origin *origin, const uint8_t *hash,
    struct chunk_ref *ref, struct tally_errmsg *msg)
{
	uint8_t *buf = tally_try_alloc(BLOB_CHUNK);
	char hex[BLOB_HEX_LEN + 1];
	struct tally_bytes payload;
	uint32_t len = 0;
	int err = buf ? origin->get_chunk(hash, buf, &len, origin->arg)
		      : TALLY_ENOMEM;

	blob_hex(hash, hex);
	if (err)
		err = tally_fail(msg,
		    err == TALLY_ECORRUPT ? TALLY_ENODATA : err,
		    "cannot read blob chunk %s: %s", hex,
		    err == TALLY_ECORRUPT
			? "it was removed to free a full disk, or else `tally blob lost` lists its blob"
			: tally_err_text(err));
	if (!err)
		err = frame_compress(r, tally_bytes(buf, len), &payload, msg);
	if (!err)
		err = chunk_ref_put(r, t, ref, payload, len, msg);
	free(buf);
	return err;
}

/* --- sets */

void chunk_refs_sort(struct tally_buf *refs)
{
	size_t count = chunk_refs_count(refs), kept = 0;

	if (count)
		qsort(refs->p, count, sizeof(struct chunk_ref),
		    chunk_ref_compare);
	for (size_t i = 0; i < count; i++)
		if (!kept || chunk_ref_compare(chunk_refs_at(refs, kept - 1),
				 chunk_refs_at(refs, i)))
			*chunk_refs_at(refs, kept++) = *chunk_refs_at(refs, i);
	refs->len = kept * sizeof(struct chunk_ref);
}

int chunk_ref_compare(const void *a, const void *b)
{
	return memcmp(a, b, BACKUP_HASH_LEN);
}

struct chunk_ref *chunk_refs_find(
    const struct tally_buf *refs, const struct chunk_ref *ref)
{
	return refs->len ? bsearch(ref, refs->p, chunk_refs_count(refs),
			       sizeof(*ref), chunk_ref_compare)
			 : NULL;
}

static int on_listed(const char *name, uint64_t size, void *arg)
{
	const char *hex = strstr(name, "/" CHUNKS) + strlen("/" CHUNKS);
	struct chunk_ref ref = {
	    .size = size < UINT32_MAX ? (uint32_t)size : UINT32_MAX};

	if (strlen(hex) == BLOB_HEX_LEN &&
	    repo_parse_hex(hex, ref.tag, sizeof(ref.tag)))
		tally_buf_put(arg, &ref, sizeof(ref));
	return 0;
}

int chunk_refs_list(struct repo *r, const struct timeline_id *t,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	int err;

	tally_buf_init(out, SIZE_MAX);
	err = object_list(
	    r->objects, repo_name(t, CHUNKS).s, NULL, on_listed, out, msg);
	return err ? err : repo_buf_error(out, msg);
}

/* The chunk may have been stored again at another level of compression. If it
 * is corrupt instead, reading it records that, so that no writer reuses it. */
static int wrong_size(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, uint64_t size, struct tally_errmsg *msg)
{
	const int err = chunk_ref_get(r, t, ref, NULL, msg);

	if (err && err != TALLY_ECORRUPT)
		return err;
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s is corrupt: it has %" PRIu64 " bytes instead of %" PRIu32,
	    chunk_ref_name(t, ref).s, size, ref->size);
}

/* Fail for a chunk that is empty, cold or recorded as corrupt. No writer reuses
 * it, so it needs no further record. */
static int unusable(struct repo *r, const char *name, struct tally_errmsg *msg)
{
	const int err = object_check_readable(r->objects, name, msg);

	if (err == TALLY_ENOTFOUND)
		return missing(r, name, msg);
	r->faults++;
	return err ? err
		   : tally_fail(msg, TALLY_ECORRUPT, "%s is corrupt", name);
}

int chunk_ref_check(struct repo *r, const struct timeline_id *t,
    const struct tally_buf *listed, const struct chunk_ref *ref,
    struct tally_errmsg *msg)
{
	const struct chunk_ref *found = chunk_refs_find(listed, ref);
	struct repo_name name;
	uint64_t size;
	int err;

	if (found && found->size == ref->size && !r->corrupt.len)
		return 0;
	name = chunk_ref_name(t, ref);
	if (repo_is_corrupt(r, name.s))
		return unusable(r, name.s, msg);
	if (found && found->size == ref->size)
		return 0;
	err = object_stat(r->objects, name.s, &size, msg);
	if (err == TALLY_ENOTFOUND)
		return missing(r, name.s, msg);
	if (err || size == ref->size)
		return err;
	return size ? wrong_size(r, t, ref, size, msg)
		    : unusable(r, name.s, msg);
}
