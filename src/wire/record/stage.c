// SPDX-License-Identifier: Apache-2.0
/* Encoding of the staging area of an online restore and of `tally apply`. */
#include <config.h>

#include "wire/record/stage.h"

#include <sodium.h>
#include <string.h>

void stage_item_put(
    struct tally_buf *out, struct tally_bytes path, struct tally_bytes record)
{
	tally_buf_le16(out, (uint16_t)path.len);
	tally_buf_put(out, path.p, path.len);
	tally_buf_le32(out, (uint32_t)record.len);
	tally_buf_put(out, record.p, record.len);
}

bool stage_item_take(struct tally_reader *in, enum tally_space space,
    struct tally_bytes *out_path, struct tally_bytes *out_record)
{
	struct entry e;

	*out_path = rd_bytes(in, rd_le16(in));
	*out_record = rd_bytes(in, rd_le32(in));
	if (in->bad || (out_path->len && tally_path_check(*out_path)))
		return false;
	if (!out_record->len)
		return true;
	if (entry_decode(*out_record, &e))
		return false;
	if (!out_path->len && e.kind != TALLY_KIND_DIR)
		return false;
	return e.is_blob ==
	       (e.kind == TALLY_KIND_FILE && space == TALLY_SPACE_BLOBS);
}

bool stage_keyed_take(struct tally_reader *in, struct tally_bytes *out_key,
    struct tally_bytes *out_record)
{
	*out_key = rd_bytes(in, rd_le16(in));
	*out_record = rd_bytes(in, rd_le32(in));
	return !in->bad && out_key->len >= ENTRY_KEY_HEAD_LEN;
}

void stage_tree_encode(const struct stage_tree *t, struct tally_buf *out)
{
	tally_buf_le32(out, STAGE_VERSION);
	tally_buf_le32(out, t->tenant);
	tally_buf_le64(out, t->id);
	tally_buf_le32(out, t->space);
	tally_buf_le32(out, t->parts);
	tally_buf_le64(out, t->bytes);
	tally_buf_le64(out, t->charge);
	tally_buf_le64(out, (uint64_t)t->expires_at_ms);
}

int stage_tree_decode(struct tally_bytes in, struct stage_tree *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	const uint32_t version = rd_le32(&r);

	if (version > STAGE_VERSION)
		return TALLY_EVERSION;
	out->tenant = rd_le32(&r);
	out->id = rd_le64(&r);
	out->space = (enum tally_space)rd_le32(&r);
	out->parts = rd_le32(&r);
	out->bytes = rd_le64(&r);
	out->charge = rd_le64(&r);
	out->expires_at_ms = (int64_t)rd_le64(&r);
	return r.bad || r.left || !version ? TALLY_ECORRUPT : 0;
}

struct tally_bytes stage_tree_key(uint8_t buf[STAGE_KEY_MAX], uint64_t id)
{
	buf[0] = STAGE_TAG_TREE;
	put_be64(buf + 1, id);
	return tally_bytes(buf, 1 + sizeof(id));
}

struct tally_bytes stage_part_key(
    uint8_t buf[STAGE_KEY_MAX], const struct stage_part *p)
{
	uint8_t *at = buf + stage_tree_key(buf, p->id).len;

	buf[0] = STAGE_TAG_PART;
	put_be32(at, p->number);
	at[4] = (uint8_t)p->space;
	at = mempcpy(at + 5, p->tenant.p, p->tenant.len);
	return tally_bytes(buf, (size_t)(at - buf));
}

int stage_part_decode(struct tally_bytes key, struct stage_part *out)
{
	const size_t head_len = STAGE_KEY_MAX - TALLY_TENANT_MAX;

	if (key.len <= head_len || key.len > STAGE_KEY_MAX)
		return TALLY_ECORRUPT;
	*out = (struct stage_part){.id = get_be64(key.p + 1),
	    .number = get_be32(key.p + 9),
	    .space = (enum tally_space)key.p[13],
	    .tenant = tally_bytes(key.p + head_len, key.len - head_len)};
	return 0;
}

void stage_digest_add(uint8_t digest[STAGE_DIGEST_LEN], struct tally_bytes path,
    const struct entry *e)
{
	uint8_t buf[STAGE_DIGEST_LEN + 24 + TALLY_PATH_MAX];
	uint8_t *p = mempcpy(buf, digest, STAGE_DIGEST_LEN);

	put_le64(p, e->ino);
	put_le64(p + 8, e->revision);
	/* A restored cluster uses revisions again. */
	put_le64(p + 16, (uint64_t)e->ctime_ns);
	p = mempcpy(p + 24, path.p,
	    path.len < TALLY_PATH_MAX ? path.len : TALLY_PATH_MAX);
	(void)crypto_generichash(
	    digest, STAGE_DIGEST_LEN, buf, (size_t)(p - buf), NULL, 0);
}

bool stage_entry_eq(const struct entry *a, const struct entry *b)
{
	return a->kind == b->kind && a->mode == b->mode && a->uid == b->uid &&
	       a->gid == b->gid && a->expires_at_ms == b->expires_at_ms &&
	       a->is_automatic == b->is_automatic &&
	       (a->kind == TALLY_KIND_DIR || a->mtime_ns == b->mtime_ns) &&
	       tally_bytes_eq(a->xattrs, b->xattrs) &&
	       tally_bytes_eq(a->value, b->value);
}
