// SPDX-License-Identifier: Apache-2.0
/* Binary and JSON encodings of entry attributes. */
#include <config.h>

#include "wire/attr.h"

#include <inttypes.h>
#include <sodium.h>
#include <string.h>

#include "base/json_writer.h"

const char *tally_kind_name(enum tally_kind kind)
{
	switch (kind) {
	case TALLY_KIND_FILE:
		return "file";
	case TALLY_KIND_DIR:
		return "dir";
	case TALLY_KIND_SYMLINK:
		return "symlink";
	case TALLY_KIND_FIFO:
		return "fifo";
	case TALLY_KIND_SOCKET:
		return "socket";
	case TALLY_KIND_CHAR:
		return "char";
	case TALLY_KIND_BLOCK:
		return "block";
	}
	return "unknown";
}

uint64_t tally_ino_from_seed(uint64_t seed)
{
	const uint64_t base = UINT64_C(1) << 61;
	uint8_t in[8], hash[16];

	put_le64(in, seed);
	(void)crypto_generichash(hash, sizeof(hash), in, sizeof(in), NULL, 0);
	return base | (get_le64(hash) & (base - 1));
}

void tally_attr_encode(const struct tally_attr *a, uint8_t out[TALLY_ATTR_LEN])
{
	out[0] = TALLY_ATTR_VERSION;
	out[1] = (uint8_t)a->kind;
	put_le16(out + 2, (uint16_t)a->flags);
	put_le32(out + 4, a->mode);
	put_le32(out + 8, a->uid);
	put_le32(out + 12, a->gid);
	put_le64(out + 16, a->ino);
	put_le64(out + 24, tally_kind_is_device(a->kind) ? a->rdev : a->size);
	put_le64(out + 32, a->revision);
	put_le64(out + 40, a->create_revision);
	put_le64(out + 48, tally_version_pack(a->version, a->generation));
	put_le64(out + 56, (uint64_t)a->mtime_ns);
	put_le64(out + 64, (uint64_t)a->ctime_ns);
	put_le64(out + 72, (uint64_t)a->expires_at_ms);
	put_le32(out + 80, a->nlink);
	put_le32(out + 84, a->xattr_bytes);
}

int tally_attr_decode(struct tally_bytes in, struct tally_attr *out)
{
	const uint8_t *p = in.p;

	if (in.len < TALLY_ATTR_LEN)
		return TALLY_EINVAL;
	if (p[0] > TALLY_ATTR_VERSION)
		return TALLY_EVERSION;
	if (p[0] != TALLY_ATTR_VERSION || p[1] < TALLY_KIND_FILE ||
	    p[1] > TALLY_KIND_BLOCK || get_le32(p + 4) > 07777)
		return TALLY_EINVAL;
	*out = (struct tally_attr){
	    .kind = (enum tally_kind)p[1],
	    .flags = get_le16(p + 2),
	    .mode = get_le32(p + 4),
	    .uid = get_le32(p + 8),
	    .gid = get_le32(p + 12),
	    .ino = get_le64(p + 16),
	    .size = get_le64(p + 24),
	    .revision = get_le64(p + 32),
	    .create_revision = get_le64(p + 40),
	    .version = tally_version_of(get_le64(p + 48)),
	    .generation = tally_generation_of(get_le64(p + 48)),
	    .mtime_ns = (int64_t)get_le64(p + 56),
	    .ctime_ns = (int64_t)get_le64(p + 64),
	    .expires_at_ms = (int64_t)get_le64(p + 72),
	    .nlink = get_le32(p + 80),
	    .xattr_bytes = get_le32(p + 84),
	};
	if (tally_kind_is_device(out->kind)) {
		out->rdev = out->size;
		out->size = 0;
	}
	return 0;
}

void tally_attr_put(const struct tally_attr *a, struct tally_buf *out)
{
	uint8_t *p = tally_buf_reserve(out, TALLY_ATTR_LEN);

	if (!p)
		return;
	tally_attr_encode(a, p);
	out->len += TALLY_ATTR_LEN;
	if (!a->has_atime)
		return;
	p[0] = TALLY_ATTR_VERSION_ATIME;
	tally_buf_le64(out, (uint64_t)a->atime_ns);
}

int tally_attr_take(struct tally_reader *r, struct tally_attr *out)
{
	bool has_atime = r->left && *r->p == TALLY_ATTR_VERSION_ATIME;
	struct tally_bytes in = rd_bytes(r, TALLY_ATTR_LEN);
	uint8_t raw[TALLY_ATTR_LEN];
	int64_t atime_ns = has_atime ? (int64_t)rd_le64(r) : 0;
	int err;

	if (r->bad)
		return TALLY_EINVAL;
	if (has_atime) {
		memcpy(raw, in.p, sizeof(raw));
		raw[0] = TALLY_ATTR_VERSION;
		in.p = raw;
	}
	err = tally_attr_decode(in, out);
	if (err)
		return err;
	out->has_atime = has_atime;
	out->atime_ns = atime_ns;
	return 0;
}

void tally_attr_json(const struct tally_attr *a, struct json_writer *w)
{
	json_str(w, "type", tally_kind_name(a->kind));
	json_u64_str(w, "ino", a->ino);
	json_u64(w, "size", a->size);
	json_strf(w, "mode", "%04" PRIo32, a->mode);
	json_u64(w, "uid", a->uid);
	json_u64(w, "gid", a->gid);
	json_u64(w, "nlink", a->nlink);
	json_u64(w, "revision", a->revision);
	json_u64(w, "create_revision", a->create_revision);
	json_u64(w, "version", a->version);
	json_i64_str(w, "mtime_ns", a->mtime_ns);
	json_i64_str(w, "ctime_ns", a->ctime_ns);
	json_i64(w, "expires_at_ms", a->expires_at_ms);
	json_bool(w, "implicit", a->flags & TALLY_ATTR_IMPLICIT);
	if (tally_kind_is_device(a->kind))
		json_u64(w, "rdev", a->rdev);
	if (a->has_atime)
		json_i64_str(w, "atime_ns", a->atime_ns);
}
