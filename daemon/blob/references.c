// SPDX-License-Identifier: Apache-2.0
/* Lists of the chunks that a state refers to. */
#include <config.h>

#include "daemon/blob/blob_priv.h"

#include "daemon/metrics/metrics.h"
#include "fsm/history/history.h"
#include "fsm/query.h"
#include "store/journal.h"
#include "wire/record/stage.h"

void blob_sort(struct tally_buf *hashes)
{
	hashes->len =
	    chunk_sort(hashes->p, hashes->len / BLOB_HASH_LEN) * BLOB_HASH_LEN;
}

bool blob_is_among(const struct tally_buf *hashes, const uint8_t *hash)
{
	return chunk_among(hashes->p, hashes->len / BLOB_HASH_LEN, hash);
}

int blob_list_entry(const struct entry *e, struct tally_buf *out)
{
	struct blob_list l;
	int err;

	if (!e->is_blob)
		return 0;
	err = blob_list_decode(e->value, &l);
	if (!err)
		tally_buf_put(out, l.hashes, (size_t)l.n * BLOB_HASH_LEN);
	return err ? err : out->err;
}

/* Also add the sizes of the blobs to *bytes. */
static int list_chunks(
    struct store_txn *t, struct tally_buf *out, uint64_t *bytes)
{
	const uint8_t first = TALLY_SPACE_BLOBS;
	struct tally_bytes key, value;
	struct store_iter *it;
	struct entry e;
	int err = store_iter_start(
	    t, STORE_ENTRY, tally_bytes(&first, 1), &it, &key, &value);

	while (!err) {
		err = entry_decode(value, &e);
		if (!err)
			err = blob_list_entry(&e, out);
		if (!err && e.is_blob)
			*bytes += e.blob_size;
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* List the chunks of the blobs that an apply or a restore has staged. */
static int list_parts(struct store_txn *t, struct tally_buf *out)
{
	const uint8_t tag = STAGE_TAG_PART;
	struct tally_bytes key, part, path, record;
	struct store_iter *it;
	struct entry e;
	int err = store_iter_start(
	    t, STORE_STAGE, tally_bytes(&tag, 1), &it, &key, &part);

	while (!err) {
		struct tally_reader in = tally_reader(part.p, part.len);
		struct stage_part of;

		err = stage_part_decode(key, &of);
		while (!err && of.space == TALLY_SPACE_BLOBS && in.left &&
		       stage_item_take(&in, TALLY_SPACE_BLOBS, &path, &record))
			if (record.len && !(err = entry_decode(record, &e)))
				err = blob_list_entry(&e, out);
		if (!err)
			err = store_iter_next(it, &key, &part);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int blob_list_current(struct store_txn *t, struct tally_buf *out)
{
	uint64_t bytes = 0;
	int err = list_chunks(t, out, &bytes);

	if (err)
		return err;
	metrics_set(METRIC_BLOB_TOTAL_BYTES, bytes);
	return list_parts(t, out);
}

int blob_list_all(
    struct blob *b, struct tally_buf *out, struct tally_buf *out_current)
{
	struct store_txn *t;
	int err = store_begin_read(b->opts.store, &t);

	tally_buf_reset(out);
	if (err)
		return err;
	err = blob_list_current(t, out);
	if (out_current) {
		blob_sort(out);
		tally_buf_put(out_current, out->p, out->len);
		err = err ? err : out_current->err;
	}
	if (!err)
		err = history_chunks(t, out);
	store_abort(t);
	blob_sort(out);
	return err;
}

void blob_list_unarchived(struct blob *b, struct tally_buf *out)
{
	struct store_txn *t;

	if (store_begin_read(b->opts.store, &t))
		return;
	if (store_journal_chunks(t, out))
		tally_buf_reset(out);
	store_abort(t);
	blob_sort(out);
}

int blob_used(
    struct blob *b, struct tally_buf *out, struct tally_buf *out_current)
{
	int err = blob_catch_up(b);

	return err ? err : blob_list_all(b, out, out_current);
}

uint64_t blob_epoch(struct blob *b)
{
	uint64_t epoch = UINT64_MAX; /* no command with this can succeed */
	struct store_txn *t;

	if (!b || store_begin_read(b->opts.store, &t))
		return epoch;
	if (query_chunk_epoch(t, &epoch))
		epoch = UINT64_MAX;
	store_abort(t);
	return epoch;
}
