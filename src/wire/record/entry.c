// SPDX-License-Identifier: Apache-2.0
/* Encoding of entries, their keys and their extended attributes. */
#include <config.h>

#include "wire/record/entry.h"

#include <string.h>

/* The first byte of a record. It is private, so that other code must decode. */
enum {
	ENTRY_VERSION = 1,
	ENTRY_VERSION_BLOB = 2,   /* the value is a list of chunks */
	ENTRY_VERSION_LINKED = 2, /* added to either if it has several names */
};

enum { MODE_AUTOMATIC = 1 << 15 }; /* flag in the mode field */
enum { XATTR_HEAD_LEN = 3 };       /* u8 name length, u16 value length */

/* Check that all pairs are complete and names are nonempty and ascending. */
static bool entry_xattrs_valid(struct tally_bytes block)
{
	struct tally_bytes last = {NULL, 0};
	struct tally_bytes name, value;
	size_t pos = 0;

	while (pos < block.len) {
		if (!entry_xattr_next(block, &pos, &name, &value) ||
		    name.len == 0 ||
		    (last.len && tally_bytes_cmp(last, name) >= 0))
			return false;
		last = name;
	}
	return true;
}

static int entry_decode_blob(struct entry *e)
{
	struct blob_list l;
	int err = blob_list_decode(e->value, &l);

	if (err || e->kind != TALLY_KIND_FILE)
		return err ? err : TALLY_ECORRUPT;
	e->is_blob = true;
	e->blob_size = l.size;
	return 0;
}

int entry_decode(struct tally_bytes in, struct entry *out)
{
	const uint8_t *p = in.p;
	uint16_t xattr_len, links;
	int version;

	if (in.len < ENTRY_HEAD_LEN)
		return TALLY_ECORRUPT;
	if (p[0] < ENTRY_VERSION ||
	    p[0] > ENTRY_VERSION_BLOB + ENTRY_VERSION_LINKED)
		return p[0] ? TALLY_EVERSION : TALLY_ECORRUPT;
	xattr_len = get_le16(p + 12);
	links = get_le16(p + 14);
	version = links ? p[0] - ENTRY_VERSION_LINKED : p[0];
	if (version < ENTRY_VERSION || version > ENTRY_VERSION_BLOB ||
	    links >= ENTRY_NAMES_MAX || (links && p[1] == TALLY_KIND_DIR))
		return TALLY_ECORRUPT;
	if (p[1] < TALLY_KIND_FILE || p[1] > TALLY_KIND_BLOCK ||
	    (get_le16(p + 2) & ~MODE_AUTOMATIC) > 07777 ||
	    xattr_len > TALLY_XATTRS_MAX ||
	    xattr_len > in.len - ENTRY_HEAD_LEN ||
	    in.len - ENTRY_HEAD_LEN - xattr_len > TALLY_VALUE_HARD_MAX ||
	    (int64_t)get_le64(p + 64) < 0)
		return TALLY_ECORRUPT;
	*out = (struct entry){
	    .kind = (enum tally_kind)p[1],
	    .mode = get_le16(p + 2) & 07777U,
	    .is_automatic = get_le16(p + 2) & MODE_AUTOMATIC,
	    .uid = get_le32(p + 4),
	    .gid = get_le32(p + 8),
	    .links = links,
	    .ino = get_le64(p + 16),
	    .revision = get_le64(p + 24),
	    .create_revision = get_le64(p + 32),
	    .version = tally_version_of(get_le64(p + 40)),
	    .generation = tally_generation_of(get_le64(p + 40)),
	    .mtime_ns = (int64_t)get_le64(p + 48),
	    .ctime_ns = (int64_t)get_le64(p + 56),
	    .expires_at_ms = (int64_t)get_le64(p + 64),
	    .xattrs = {p + ENTRY_HEAD_LEN, xattr_len},
	    .value = {p + ENTRY_HEAD_LEN + xattr_len,
		in.len - ENTRY_HEAD_LEN - xattr_len},
	};
	if (!entry_xattrs_valid(out->xattrs) ||
	    (tally_kind_is_device(out->kind) && out->value.len != 8))
		return TALLY_ECORRUPT;
	return version == ENTRY_VERSION_BLOB ? entry_decode_blob(out) : 0;
}

bool entry_attr_is_within(struct tally_bytes in, size_t len)
{
	if (in.len <= len)
		return true;
	/* The size of a blob is in its list of chunks. */
	if (in.p[0] != ENTRY_VERSION &&
	    in.p[0] != ENTRY_VERSION + ENTRY_VERSION_LINKED)
		return false;
	return in.p[1] == TALLY_KIND_FILE &&
	       (size_t)ENTRY_HEAD_LEN + get_le16(in.p + 12) <= len;
}

struct blob_list entry_chunks(struct tally_bytes record)
{
	struct blob_list l;
	struct entry e;

	if (entry_decode(record, &e) || !e.is_blob ||
	    blob_list_decode(e.value, &l))
		return (struct blob_list){0};
	return l;
}

void entry_encode(const struct entry *e, struct tally_buf *out)
{
	uint8_t *p = tally_buf_reserve(out, ENTRY_HEAD_LEN);

	if (!p)
		return;
	p[0] = e->is_blob ? ENTRY_VERSION_BLOB : ENTRY_VERSION;
	if (e->links)
		p[0] += ENTRY_VERSION_LINKED;
	p[1] = (uint8_t)e->kind;
	put_le16(p + 2,
	    (uint16_t)(e->is_automatic ? e->mode | MODE_AUTOMATIC : e->mode));
	put_le32(p + 4, e->uid);
	put_le32(p + 8, e->gid);
	put_le16(p + 12, (uint16_t)e->xattrs.len);
	put_le16(p + 14, e->links);
	put_le64(p + 16, e->ino);
	put_le64(p + 24, e->revision);
	put_le64(p + 32, e->create_revision);
	put_le64(p + 40, tally_version_pack(e->version, e->generation));
	put_le64(p + 48, (uint64_t)e->mtime_ns);
	put_le64(p + 56, (uint64_t)e->ctime_ns);
	put_le64(p + 64, (uint64_t)e->expires_at_ms);
	out->len += ENTRY_HEAD_LEN;
	tally_buf_put(out, e->xattrs.p, e->xattrs.len);
	tally_buf_put(out, e->value.p, e->value.len);
}

/* The access time is stored as an extended attribute hidden from clients. */
static void entry_attr_atime(const struct entry *e, struct tally_attr *out)
{
	struct tally_bytes v;

	if (!e->xattrs.len || entry_xattr_get(e->xattrs, ENTRY_ATIME, &v) ||
	    v.len != 8)
		return;
	out->has_atime = true;
	out->atime_ns = (int64_t)get_le64(v.p);
	out->xattr_bytes -=
	    (uint32_t)(XATTR_HEAD_LEN + ENTRY_ATIME.len + v.len);
}

void entry_attr(const struct entry *e, struct tally_attr *out)
{
	*out = (struct tally_attr){
	    .kind = e->kind,
	    .mode = e->mode,
	    .uid = e->uid,
	    .gid = e->gid,
	    .nlink = e->links + 1U,
	    .xattr_bytes = (uint32_t)e->xattrs.len,
	    .ino = e->ino,
	    .size = entry_size(e),
	    .revision = e->revision,
	    .create_revision = e->create_revision,
	    .version = e->version,
	    .generation = e->generation,
	    .mtime_ns = e->mtime_ns,
	    .ctime_ns = e->ctime_ns,
	    .expires_at_ms = e->expires_at_ms,
	};
	if (tally_kind_is_device(e->kind)) {
		out->rdev = get_le64(e->value.p);
		out->size = 0;
	}
	entry_attr_atime(e, out);
}

struct tally_bytes entry_key(uint8_t *buf, enum tally_space space,
    uint32_t tenant, struct tally_bytes path)
{
	tally_assert(path.len <= TALLY_PATH_MAX);
	buf[0] = (uint8_t)space;
	put_be32(buf + 1, tenant);
	if (path.len)
		memcpy(buf + ENTRY_KEY_HEAD_LEN, path.p, path.len);
	return tally_bytes(buf, ENTRY_KEY_HEAD_LEN + path.len);
}

struct tally_bytes entry_key_path(struct tally_bytes key)
{
	if (key.len < ENTRY_KEY_HEAD_LEN)
		return tally_bytes(key.p, 0);
	return tally_bytes(
	    key.p + ENTRY_KEY_HEAD_LEN, key.len - ENTRY_KEY_HEAD_LEN);
}

struct tally_bytes entry_inode_key(
    uint8_t buf[ENTRY_INODE_KEY_LEN], uint64_t ino)
{
	put_be64(buf, ino);
	return tally_bytes(buf, ENTRY_INODE_KEY_LEN);
}

bool entry_names_take(struct tally_bytes *names, struct tally_bytes *out_key)
{
	const uint8_t *end = NULL;

	if (!names->len)
		return false;
	if (names->len > ENTRY_KEY_HEAD_LEN) /* the head may contain NULs */
		end = memchr(names->p + ENTRY_KEY_HEAD_LEN, 0,
		    names->len - ENTRY_KEY_HEAD_LEN);
	*out_key =
	    tally_bytes(names->p, end ? (size_t)(end - names->p) : names->len);
	names->p += out_key->len + (end != NULL);
	names->len -= out_key->len + (end != NULL);
	return true;
}

bool entry_names_have(struct tally_bytes names, struct tally_bytes key)
{
	struct tally_bytes name;

	while (entry_names_take(&names, &name))
		if (tally_bytes_eq(name, key))
			return true;
	return false;
}

size_t entry_names_count(struct tally_bytes names)
{
	struct tally_bytes name;
	size_t count = 0;

	while (entry_names_take(&names, &name))
		count++;
	return count;
}

static void entry_names_put(struct tally_buf *out, struct tally_bytes key)
{
	if (out->len)
		tally_buf_u8(out, 0);
	tally_buf_put(out, key.p, key.len);
}

void entry_names_edit(struct tally_bytes names, struct tally_bytes key,
    bool add, struct tally_buf *out)
{
	struct tally_bytes name;

	while (entry_names_take(&names, &name)) {
		const int order = tally_bytes_cmp(name, key);

		if (add && order >= 0) {
			entry_names_put(out, key);
			add = false;
		}
		if (order)
			entry_names_put(out, name);
	}
	if (add)
		entry_names_put(out, key);
}

bool entry_xattr_next(struct tally_bytes block, size_t *pos,
    struct tally_bytes *out_name, struct tally_bytes *out_value)
{
	struct tally_reader r;
	uint16_t value_len;
	uint8_t name_len;

	if (*pos >= block.len)
		return false;
	r = tally_reader(block.p + *pos, block.len - *pos);
	name_len = rd_u8(&r);
	value_len = rd_le16(&r);
	*out_name = rd_bytes(&r, name_len);
	*out_value = rd_bytes(&r, value_len);
	*pos = block.len - r.left;
	return !r.bad;
}

int entry_xattr_get(struct tally_bytes block, struct tally_bytes name,
    struct tally_bytes *out_value)
{
	struct tally_bytes n, v;
	size_t pos = 0;

	while (entry_xattr_next(block, &pos, &n, &v)) {
		if (tally_bytes_eq(n, name)) {
			*out_value = v;
			return 0;
		}
	}
	return TALLY_ENODATA;
}

static void entry_xattr_put(
    struct tally_buf *out, struct tally_bytes name, struct tally_bytes value)
{
	tally_buf_u8(out, (uint8_t)name.len);
	tally_buf_le16(out, (uint16_t)value.len);
	tally_buf_put(out, name.p, name.len);
	tally_buf_put(out, value.p, value.len);
}

int entry_xattr_set(struct tally_bytes block, struct tally_bytes name,
    struct tally_bytes value, struct tally_buf *out)
{
	bool placed = value.p == NULL;
	bool found = false;
	size_t start = out->len;
	struct tally_bytes n, v;
	size_t pos = 0;
	int err = 0;

	if (name.len > TALLY_XATTR_NAME_MAX ||
	    name.len + value.len + XATTR_HEAD_LEN > TALLY_XATTRS_MAX)
		return TALLY_ETOOBIG;
	while (entry_xattr_next(block, &pos, &n, &v)) {
		int c = tally_bytes_cmp(n, name);

		found = found || c == 0;
		if (!placed && c >= 0) {
			entry_xattr_put(out, name, value);
			placed = true;
		}
		if (c != 0)
			entry_xattr_put(out, n, v);
	}
	if (!placed)
		entry_xattr_put(out, name, value);
	if (out->err)
		err = out->err;
	else if (out->len - start > TALLY_XATTRS_MAX)
		err = TALLY_ETOOBIG;
	else if (!value.p && !found)
		err = TALLY_ENODATA;
	if (err)
		out->len = start;
	return err;
}
