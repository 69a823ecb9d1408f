// SPDX-License-Identifier: Apache-2.0
/* Encoding of heads. */
#include <config.h>

#include "wire/record/head.h"

#include <string.h>

enum {
	AT_REVISION = HEAD_NAME_LEN,
	AT_KEY_ID = AT_REVISION + 8,
	AT_BACKUP = AT_KEY_ID + HEAD_KEY_ID_LEN,
	AT_FLAGS = AT_BACKUP + HEAD_BACKUP_LEN,
	AT_BRANCH = AT_FLAGS + 1,
};

enum {
	FLAG_SCANNED = 1 << 0,
	FLAG_ROLLED_BACK = 1 << 1,
	FLAG_AMBIGUOUS = 1 << 2
};

static void put_row(const struct head *h, uint8_t row[HEAD_LEN])
{
	memset(row, 0, HEAD_LEN);
	put_le64(row, h->node);
	memcpy(row + 8, h->location, HEAD_LOCATION_LEN);
	put_le64(row + AT_REVISION, h->revision);
	memcpy(row + AT_KEY_ID, h->key_id, HEAD_KEY_ID_LEN);
	memcpy(row + AT_BACKUP, h->backup, strlen(h->backup));
	row[AT_FLAGS] = (h->is_scanned ? FLAG_SCANNED : 0) |
			(h->is_rolled_back ? FLAG_ROLLED_BACK : 0) |
			(h->is_ambiguous ? FLAG_AMBIGUOUS : 0);
	put_le32(row + AT_BRANCH, h->branch);
}

void head_encode(const struct head *h, struct tally_buf *out)
{
	uint8_t row[HEAD_LEN];

	put_row(h, row);
	tally_buf_put(out, row, sizeof(row));
}

void head_decode(const uint8_t *row, struct head *out)
{
	*out = (struct head){.node = get_le64(row),
	    .revision = get_le64(row + AT_REVISION),
	    .is_scanned = row[AT_FLAGS] & FLAG_SCANNED,
	    .is_rolled_back = row[AT_FLAGS] & FLAG_ROLLED_BACK,
	    .is_ambiguous = row[AT_FLAGS] & FLAG_AMBIGUOUS,
	    .branch = get_le32(row + AT_BRANCH)};
	memcpy(out->location, row + 8, HEAD_LOCATION_LEN);
	memcpy(out->key_id, row + AT_KEY_ID, HEAD_KEY_ID_LEN);
	memcpy(out->backup, row + AT_BACKUP, HEAD_BACKUP_LEN);
}

bool head_eq(const struct head *a, const struct head *b)
{
	uint8_t x[HEAD_LEN], y[HEAD_LEN];

	put_row(a, x);
	put_row(b, y);
	return memcmp(x, y, HEAD_LEN) == 0;
}

int heads_decode(struct tally_bytes record, struct tally_bytes *out_rows)
{
	if (record.len && record.p[0] != HEAD_VERSION)
		return TALLY_EVERSION;
	if (record.len % HEAD_LEN != 1 || record.len / HEAD_LEN > HEADS_MAX)
		return TALLY_ECORRUPT;
	*out_rows = tally_bytes(record.p + 1, record.len - 1);
	return 0;
}

bool heads_find(struct tally_bytes rows, struct head *h)
{
	uint8_t blank[HEAD_LEN];

	put_row(h, blank);
	for (size_t at = 0; at + HEAD_LEN <= rows.len; at += HEAD_LEN) {
		if (memcmp(rows.p + at, blank, HEAD_NAME_LEN) == 0) {
			head_decode(rows.p + at, h);
			return true;
		}
	}
	memset(blank + HEAD_NAME_LEN, 0, HEAD_LEN - HEAD_NAME_LEN);
	head_decode(blank, h);
	return false;
}
