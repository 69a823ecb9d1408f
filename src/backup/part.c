// SPDX-License-Identifier: Apache-2.0
/* Parses the tar header and records of a backup part. */
#include <config.h>

#include "backup/part.h"

#include <string.h>

/* Fields of a ustar header (POSIX.1-2017, pax, "ustar Interchange Format"). */
enum {
	TAR_NAME = 0,
	TAR_SIZE = 124,
	TAR_SIZE_LEN = 12,
	TAR_SUM = 148,
	TAR_SUM_LEN = 8,
	TAR_TYPE = 156,
	TAR_MAGIC = 257,
	TAR_END_BLOCKS = 2,
};

/* Octal digits, then spaces or NULs; false for anything else. */
static bool tar_octal(const uint8_t *p, size_t len, uint64_t *out)
{
	uint64_t v = 0;
	size_t i = 0;

	for (; i < len && p[i] >= '0' && p[i] <= '7'; i++)
		v = v << 3 | (uint64_t)(p[i] - '0');
	if (i == 0)
		return false;
	for (; i < len; i++)
		if (p[i] != ' ' && p[i] != '\0')
			return false;
	*out = v;
	return true;
}

static bool tar_sum_ok(const uint8_t *p)
{
	uint64_t sum = 0;
	uint64_t want;

	for (size_t i = 0; i < BACKUP_TAR_BLOCK; i++)
		sum += i >= TAR_SUM && i < TAR_SUM + TAR_SUM_LEN ? ' ' : p[i];
	return tar_octal(p + TAR_SUM, TAR_SUM_LEN, &want) && want == sum;
}

int backup_part_content(struct tally_bytes raw, const char *name, bool last,
    struct tally_bytes *out_content)
{
	size_t end = last ? TAR_END_BLOCKS * BACKUP_TAR_BLOCK : 0;
	uint64_t size;

	if (raw.len < BACKUP_TAR_BLOCK + end || raw.len % BACKUP_TAR_BLOCK ||
	    memcmp(raw.p + TAR_MAGIC, "ustar", 6) != 0 ||
	    memcmp(raw.p + TAR_NAME, name, strlen(name) + 1) != 0 ||
	    raw.p[TAR_TYPE] != '0' || !tar_sum_ok(raw.p) ||
	    !tar_octal(raw.p + TAR_SIZE, TAR_SIZE_LEN, &size))
		return TALLY_ECORRUPT;
	raw.len -= BACKUP_TAR_BLOCK + end;
	if (size > raw.len || raw.len - size >= BACKUP_TAR_BLOCK)
		return TALLY_ECORRUPT;
	*out_content = tally_bytes(raw.p + BACKUP_TAR_BLOCK, (size_t)size);
	return 0;
}

int backup_part_next(struct tally_reader *r, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	uint32_t key_len = rd_le32(r);
	uint32_t value_len = rd_le32(r);
	struct tally_bytes key = rd_bytes(r, key_len);
	struct tally_bytes value = rd_bytes(r, value_len);

	if (r->bad || key_len == 0 || key_len > BACKUP_KEY_MAX ||
	    value_len > BACKUP_VALUE_MAX)
		return TALLY_ECORRUPT;
	*out_key = key;
	*out_value = value;
	return 0;
}
