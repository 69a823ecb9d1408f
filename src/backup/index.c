// SPDX-License-Identifier: Apache-2.0
/* Encodes and decodes the backup index. */
#include <config.h>

#include "backup/index.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

enum {
	INDEX_FRAME_MAGIC = 0x184D2A50, /* zstd: a skippable frame */
	INDEX_HEAD_LEN = 16,            /* magic, length, version, count */
	INDEX_ENTRY_LEN = 53,           /* without the name */
	INDEX_MAX =
	    INDEX_HEAD_LEN + BACKUP_TRAILER_LEN +
	    (BACKUP_PARTS_MAX + 1) * (INDEX_ENTRY_LEN + BACKUP_NAME_SIZE),
};

static const char index_magic[8] = {'T', 'A', 'L', 'L', 'Y', 'B', 'A', 'K'};

void backup_index_name(size_t i, char out[BACKUP_NAME_SIZE])
{
	(void)snprintf(out, BACKUP_NAME_SIZE, BACKUP_RECORDS_PREFIX "%06zu", i);
}

static size_t index_len(const struct backup_part *parts, size_t n)
{
	size_t len = INDEX_HEAD_LEN + BACKUP_TRAILER_LEN;

	for (size_t i = 0; i < n; i++)
		len += INDEX_ENTRY_LEN + strlen(parts[i].name);
	return len;
}

static void index_hash(struct tally_bytes in, uint8_t out[BACKUP_HASH_LEN])
{
	int rc =
	    crypto_generichash(out, BACKUP_HASH_LEN, in.p, in.len, NULL, 0);

	tally_assert(rc == 0);
}

void backup_index_encode(
    const struct backup_part *parts, size_t n, struct tally_buf *out)
{
	uint32_t len = (uint32_t)index_len(parts, n);
	uint8_t hash[BACKUP_HASH_LEN];
	size_t start = out->len;

	tally_assert(n >= 1 && n <= BACKUP_PARTS_MAX + 1);
	tally_buf_le32(out, INDEX_FRAME_MAGIC);
	tally_buf_le32(out, len - 8);
	tally_buf_le32(out, BACKUP_INDEX_VERSION);
	tally_buf_le32(out, (uint32_t)n);
	for (size_t i = 0; i < n; i++) {
		tally_buf_le64(out, parts[i].offset);
		tally_buf_le64(out, parts[i].length);
		tally_buf_le32(out, (uint32_t)parts[i].raw_length);
		tally_buf_put(out, parts[i].hash, BACKUP_HASH_LEN);
		tally_buf_u8(out, (uint8_t)strlen(parts[i].name));
		tally_buf_str(out, parts[i].name);
	}
	tally_buf_le32(out, len);
	tally_buf_put(out, index_magic, sizeof(index_magic));
	if (out->err)
		return;
	index_hash(tally_bytes(out->p + start, out->len - start), hash);
	tally_buf_put(out, hash, sizeof(hash));
}

int backup_index_find(const uint8_t trailer[BACKUP_TRAILER_LEN],
    uint64_t file_size, size_t *out_len)
{
	uint32_t len = get_le32(trailer);

	if (memcmp(trailer + 4, index_magic, sizeof(index_magic)) != 0 ||
	    len < INDEX_HEAD_LEN + BACKUP_TRAILER_LEN || len > INDEX_MAX ||
	    len > file_size)
		return TALLY_ECORRUPT;
	*out_len = len;
	return 0;
}

/* Decode the next index entry; returns false if it is invalid. */
static bool index_read_part(
    struct tally_reader *r, const char *name, struct backup_part *out)
{
	struct tally_bytes hash, got;

	*out = (struct backup_part){.offset = rd_le64(r)};
	out->length = rd_le64(r);
	out->raw_length = rd_le32(r);
	hash = rd_bytes(r, BACKUP_HASH_LEN);
	got = rd_bytes(r, rd_u8(r));
	if (r->bad || !tally_bytes_eq(got, tally_bytes_str(name)))
		return false;
	memcpy(out->hash, hash.p, BACKUP_HASH_LEN);
	memcpy(out->name, name, strlen(name) + 1);
	return out->length >= 1 && out->length <= BACKUP_PART_STORED_MAX &&
	       out->raw_length >= 1 && out->raw_length <= BACKUP_PART_RAW_MAX;
}

static int index_read_parts(struct tally_reader *r, uint64_t frame_offset,
    struct backup_part *parts, size_t n)
{
	char name[BACKUP_NAME_SIZE];
	uint64_t at = 0;

	for (size_t i = 0; i < n; i++) {
		if (i + 1 < n)
			backup_index_name(i, name);
		else
			memcpy(name, BACKUP_MANIFEST_NAME,
			    sizeof(BACKUP_MANIFEST_NAME));
		if (!index_read_part(r, name, &parts[i]) ||
		    parts[i].offset != at)
			return TALLY_ECORRUPT;
		at += parts[i].length;
	}
	return r->left == 0 && at == frame_offset ? 0 : TALLY_ECORRUPT;
}

/* Validate framing, hash and version, and position *r at the first entry. */
static int index_open(
    struct tally_bytes frame, struct tally_reader *r, size_t *out_n)
{
	const size_t tail = BACKUP_TRAILER_LEN;
	uint8_t hash[BACKUP_HASH_LEN];
	size_t found, hashed;
	uint32_t version;

	if (frame.len < INDEX_HEAD_LEN + tail ||
	    backup_index_find(frame.p + frame.len - tail, frame.len, &found) ||
	    found != frame.len)
		return TALLY_ECORRUPT;
	hashed = frame.len - BACKUP_HASH_LEN;
	index_hash(tally_bytes(frame.p, hashed), hash);
	if (memcmp(hash, frame.p + hashed, BACKUP_HASH_LEN) != 0)
		return TALLY_ECORRUPT;
	*r = tally_reader(frame.p, frame.len - tail);
	if (rd_le32(r) != INDEX_FRAME_MAGIC || rd_le32(r) != frame.len - 8)
		return TALLY_ECORRUPT;
	version = rd_le32(r);
	if (version > BACKUP_INDEX_VERSION)
		return TALLY_EVERSION;
	*out_n = rd_le32(r);
	return version == BACKUP_INDEX_VERSION ? 0 : TALLY_ECORRUPT;
}

int backup_index_decode(struct tally_bytes frame, uint64_t frame_offset,
    struct backup_part **out_parts, size_t *out_n)
{
	struct backup_part *parts;
	struct tally_reader r;
	size_t n;
	int rc = index_open(frame, &r, &n);

	if (rc)
		return rc;
	if (n < 1 || n > BACKUP_PARTS_MAX + 1 || n > r.left / INDEX_ENTRY_LEN)
		return TALLY_ECORRUPT;
	parts = tally_try_alloc(n * sizeof(*parts));
	if (!parts)
		return TALLY_ENOMEM;
	rc = index_read_parts(&r, frame_offset, parts, n);
	if (rc) {
		free(parts);
		return rc;
	}
	*out_parts = parts;
	*out_n = n;
	return 0;
}
