// SPDX-License-Identifier: Apache-2.0
/* Computation and encoding of patches between blob chunks. */
#include <config.h>

#include "wire/record/chunk_patch.h"

#include <string.h>
#include <sys/param.h>

enum {
	BLOCK = 32, /* the unit of comparison */
	STRIDE = 4096,
};

/* Compare up to len bytes of data at an offset within it. */
static bool is_same(
    struct tally_bytes data, struct tally_bytes base, size_t at, size_t len)
{
	len = MIN(len, data.len - at);
	return at + len <= base.len && !memcmp(data.p + at, base.p + at, len);
}

void chunk_patch_put_extent(
    size_t offset, struct tally_bytes data, struct tally_buf *out)
{
	tally_buf_le32(out, (uint32_t)offset);
	tally_buf_le32(out, (uint32_t)data.len);
	tally_buf_put(out, data.p, data.len);
}

/* Like chunk_patch_make, for parts of two chunks that begin at offset. */
static bool compare(struct tally_bytes data, struct tally_bytes base,
    size_t offset, size_t max, struct tally_buf *out)
{
	const size_t start = out->len;

	for (size_t at = 0, end; at < data.len; at = end) {
		const size_t used = out->len - start + CHUNK_EXTENT_HEAD_LEN;

		end = at + STRIDE;
		if (at % STRIDE == 0 && is_same(data, base, at, STRIDE))
			continue;
		end = at + BLOCK;
		if (is_same(data, base, at, BLOCK))
			continue;
		while (end < data.len && used + end - at <= max &&
		       !is_same(data, base, end, BLOCK))
			end += BLOCK;
		end = MIN(end, data.len);
		if (used + end - at > max) {
			out->len = start;
			return false;
		}
		chunk_patch_put_extent(
		    offset + at, tally_bytes(data.p + at, end - at), out);
	}
	return true;
}

bool chunk_patch_make(struct tally_bytes data, struct tally_bytes base,
    size_t max, struct tally_buf *out)
{
	return compare(data, base, 0, max, out);
}

bool chunk_edit_invert(
    const struct chunk_edit *e, struct tally_bytes base, struct tally_buf *out)
{
	struct tally_reader r = tally_reader(e->extents.p, e->extents.len);
	bool fits = e->len >= base.len;

	while (fits && r.left) {
		const size_t at = rd_le32(&r);
		const struct tally_bytes new = rd_bytes(&r, rd_le32(&r));

		if (at < base.len)
			fits = compare(tally_bytes(base.p + at,
					   MIN(new.len, base.len - at)),
			    new, at, out->limit - out->len, out);
	}
	return fits && !out->err;
}

/* Check the extents against len, and write them unless chunk is NULL. */
static int walk(struct tally_bytes extents, uint8_t *chunk, size_t len)
{
	struct tally_reader r = tally_reader(extents.p, extents.len);

	while (r.left) {
		const uint64_t at = rd_le32(&r);
		const struct tally_bytes data = rd_bytes(&r, rd_le32(&r));

		if (r.bad || !data.len || at + data.len > len)
			return TALLY_ECORRUPT;
		if (chunk)
			memcpy(chunk + at, data.p, data.len);
	}
	return 0;
}

int chunk_patch_apply(struct tally_bytes extents, uint8_t *chunk)
{
	return walk(extents, chunk, BLOB_CHUNK);
}

bool chunk_patch_is_valid(struct tally_bytes extents, size_t len)
{
	return walk(extents, NULL, len) == 0;
}

bool chunk_patch_is_zero(struct tally_bytes extents)
{
	struct tally_reader r = tally_reader(extents.p, extents.len);

	while (r.left) {
		struct tally_bytes data;

		(void)rd_le32(&r);
		data = rd_bytes(&r, rd_le32(&r));
		for (size_t i = 0; i < data.len; i++)
			if (data.p[i])
				return false;
	}
	return true;
}

bool chunk_edit_is_valid(const struct chunk_edit *e)
{
	return e->len && e->len <= BLOB_CHUNK &&
	       chunk_patch_is_valid(e->extents, e->len);
}

void chunk_edit_apply(
    const struct chunk_edit *e, uint8_t *buf, uint32_t base_len)
{
	int err;

	if (e->len > base_len)
		memset(buf + base_len, 0, e->len - base_len);
	err = walk(e->extents, buf, e->len);
	tally_assert(!err);
}

size_t chunk_patch_start(struct tally_bytes extents)
{
	struct tally_reader r = tally_reader(extents.p, extents.len);
	size_t start = BLOB_CHUNK;

	while (r.left && !r.bad) {
		const size_t at = rd_le32(&r);

		(void)rd_bytes(&r, rd_le32(&r));
		start = MIN(start, at);
	}
	return start;
}

void chunk_patch_chain(struct tally_bytes extents, struct tally_buf *chain)
{
	tally_buf_put(chain, extents.p, extents.len);
	tally_buf_le32(chain, (uint32_t)extents.len);
}

int chunk_patch_apply_chain(struct tally_bytes chain, uint8_t *chunk)
{
	int err = 0;

	while (!err && chain.len) {
		const size_t len = get_le32(chain.p + chain.len - 4);

		chain.len -= 4 + len;
		err = chunk_patch_apply(
		    tally_bytes(chain.p + chain.len, len), chunk);
	}
	return err;
}

void chunk_patch_put(const struct chunk_patch *p, struct tally_buf *out)
{
	tally_buf_put(out, p->hash, BLOB_HASH_LEN);
	tally_buf_put(out, p->base, BLOB_HASH_LEN);
	tally_buf_le32(out, (uint32_t)p->extents.len);
	tally_buf_put(out, p->extents.p, p->extents.len);
}

bool chunk_patch_take(struct tally_reader *in, struct chunk_patch *out)
{
	if (!in->left)
		return false;
	out->hash = rd_bytes(in, BLOB_HASH_LEN).p;
	out->base = rd_bytes(in, BLOB_HASH_LEN).p;
	out->extents = rd_bytes(in, rd_le32(in));
	return !in->bad;
}
