// SPDX-License-Identifier: Apache-2.0
/* The table of heads (wire/record/head.h). A change takes no revision, because
 * that would have to be archived, and would move the head again. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>

#include "wire/record/head.h"

#define HEADS_KEY "h"

int query_heads(struct store_txn *t, struct tally_bytes *out)
{
	struct tally_bytes record;
	int err =
	    store_get(t, STORE_USAGE, tally_bytes_str(HEADS_KEY), &record);

	*out = tally_bytes(NULL, 0);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return heads_decode(record, out);
}

static void remove_row(struct tally_buf *record, size_t at)
{
	record->len -= HEAD_LEN;
	memmove(record->p + at, record->p + at + HEAD_LEN, record->len - at);
}

/* Replace a row if it is as expected. It moves to the end, so that the first
 * row is the one that has been unchanged for longest. */
static void replace_row(
    struct tally_buf *record, const uint8_t *row, const uint8_t *expected_row)
{
	struct head stored, expected;

	head_decode(row, &stored);
	head_decode(expected_row, &expected);
	(void)heads_find(tally_bytes(record->p + 1, record->len - 1), &stored);
	if (!head_eq(&stored, &expected))
		return;
	for (size_t at = 1; at < record->len; at += HEAD_LEN)
		if (memcmp(record->p + at, row, HEAD_NAME_LEN) == 0)
			remove_row(record, at);
	if (record->len / HEAD_LEN == HEADS_MAX)
		remove_row(record, 1);
	tally_buf_put(record, row, HEAD_LEN);
}

static void remove_node(struct tally_buf *record, uint64_t node)
{
	for (size_t at = 1; at < record->len;)
		if (get_le64(record->p + at) == node)
			remove_row(record, at);
		else
			at += HEAD_LEN;
}

int fsm_op_heads(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_buf *record = &c->fsm->record;
	struct tally_bytes rows;
	int err;

	(void)r;
	if (op->heads.rows.len % HEAD_LEN ||
	    op->heads.expected.len != op->heads.rows.len ||
	    op->heads.rows.len / HEAD_LEN > HEADS_MAX)
		return TALLY_EINVAL;
	err = query_heads(c->txn, &rows);
	if (err)
		return err;
	tally_buf_reset(record);
	tally_buf_u8(record, HEAD_VERSION);
	tally_buf_put(record, rows.p, rows.len);
	if (op->heads.removed_node && !record->err)
		remove_node(record, op->heads.removed_node);
	for (size_t at = 0; at < op->heads.rows.len && !record->err;
	     at += HEAD_LEN)
		replace_row(
		    record, op->heads.rows.p + at, op->heads.expected.p + at);
	return record->err
		   ? TALLY_ENOMEM
		   : store_put(c->txn, STORE_USAGE, tally_bytes_str(HEADS_KEY),
			 tally_buf_bytes(record), tally_bytes(NULL, 0));
}
