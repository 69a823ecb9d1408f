// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "blob/patch_file.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <xxhash.h>
#include <zstd.h>

#include "base/mem.h"

enum {
	DISK_BLOCK = 4096,
	HEAD_LEN = BLOB_HASH_LEN + 16,
	EXTENTS_MAX = 1 << 20, /* bytes; every read decompresses them */
	COMPRESSION_LEVEL = 1,
};

uint64_t chunk_checksum(
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data)
{
	return XXH3_64bits_withSeed(data.p, data.len, get_le64(hash));
}

uint32_t patch_file_cost(size_t len)
{
	return roundup((uint32_t)len, (uint32_t)DISK_BLOCK);
}

/* Write a file of at most max bytes, or return false. */
static bool encode(
    const struct patch_file *p, size_t max, struct tally_buf *out)
{
	uint8_t *file = tally_buf_reserve(out, max);
	size_t len;

	if (!file)
		return false;
	len = ZSTD_compress(file + HEAD_LEN, max - HEAD_LEN, p->edit.extents.p,
	    p->edit.extents.len, COMPRESSION_LEVEL);
	if (ZSTD_isError(len))
		return false;
	out->len = HEAD_LEN + len;
	memcpy(file, p->edit.base, BLOB_HASH_LEN);
	put_le32(file + BLOB_HASH_LEN, p->edit.len);
	put_le32(
	    file + BLOB_HASH_LEN + 4, p->spent + patch_file_cost(out->len));
	put_le64(file + BLOB_HASH_LEN + 8, p->checksum);
	return true;
}

bool patch_file_make(const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data,
    const struct chunk_base *base, uint8_t *base_data, uint32_t base_len,
    struct tally_buf *out)
{
	const size_t left = data.len - MIN(data.len, base->spent);
	const size_t max = MIN(MIN(left, data.len / 2), (size_t)PATCH_FILE_MAX);
	struct tally_buf extents = tally_buf(EXTENTS_MAX);
	struct patch_file p = {.edit.base = base->hash, .spent = base->spent};
	bool is_made;

	/* A short chunk must not retain a long base. */
	if (base_len > data.len + data.len / 8 || max < DISK_BLOCK)
		return false;
	if (base_len < data.len)
		memset(base_data + base_len, 0, data.len - base_len);
	is_made = chunk_patch_make(data, tally_bytes(base_data, data.len),
		      EXTENTS_MAX, &extents) &&
		  !extents.err;
	p.edit.len = (uint32_t)data.len;
	p.edit.extents = tally_buf_bytes(&extents);
	p.checksum = chunk_checksum(hash, data);
	is_made = is_made && encode(&p, max - max % DISK_BLOCK, out);
	if (!is_made)
		tally_buf_fini(out);
	tally_buf_fini(&extents);
	return is_made;
}

int patch_file_decode(struct tally_bytes file, struct patch_file *out)
{
	struct tally_reader in = tally_reader(file.p, file.len);
	unsigned long long len;

	*out = (struct patch_file){0};
	out->edit.base = rd_bytes(&in, BLOB_HASH_LEN).p;
	out->edit.len = rd_le32(&in);
	out->spent = rd_le32(&in);
	out->checksum = rd_le64(&in);
	if (in.bad || file.len > PATCH_FILE_MAX)
		return TALLY_ECORRUPT;
	len = ZSTD_getFrameContentSize(in.p, in.left);
	if (len > EXTENTS_MAX) /* as are its error codes */
		return TALLY_ECORRUPT;
	out->extents = tally_try_alloc((size_t)len + 1);
	if (!out->extents)
		return TALLY_ENOMEM;
	out->edit.extents = tally_bytes(out->extents, (size_t)len);
	return ZSTD_decompress(out->extents, (size_t)len, in.p, in.left) ==
			   len &&
		       chunk_edit_is_valid(&out->edit)
		   ? 0
		   : TALLY_ECORRUPT;
}

void patch_file_fini(struct patch_file *p)
{
	free(p->extents);
	p->extents = NULL;
}

bool patch_file_apply(const struct patch_file *p,
    const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf, uint32_t base_len)
{
	chunk_edit_apply(&p->edit, buf, base_len);
	return chunk_checksum(hash, tally_bytes(buf, p->edit.len)) ==
	       p->checksum;
}
