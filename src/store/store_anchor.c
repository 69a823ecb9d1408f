// SPDX-License-Identifier: Apache-2.0
/* The record that anchors this node's audit trail. */
#include <config.h>

#include "store/store_priv.h"

#include <string.h>

static int anchor_get(struct store_txn *t, uint8_t out[STORE_ANCHOR_LEN])
{
	struct tally_bytes value;
	int err =
	    store_meta_get(t->txn, t->env->meta, STORE_ANCHOR_KEY, &value);

	if (!err && value.len != STORE_ANCHOR_LEN)
		return TALLY_ENOTFOUND;
	if (!err)
		memcpy(out, value.p, value.len);
	return err;
}

int store_get_anchor(struct store *s, uint8_t out[STORE_ANCHOR_LEN])
{
	struct store_txn *t;
	int err = store_begin_read(s, &t);

	if (err)
		return err;
	err = anchor_get(t, out);
	store_abort(t);
	return err;
}

int store_set_anchor(struct store *s, const uint8_t in[STORE_ANCHOR_LEN])
{
	uint8_t stored[STORE_ANCHOR_LEN];
	struct store_txn *t;
	int err = store_get_anchor(s, stored);

	if (!err && memcmp(stored, in, sizeof(stored)) == 0)
		return 0;
	err = store_begin_write(s, &t);
	if (err)
		return err;
	err = store_meta_put(t->txn, t->env->meta, STORE_ANCHOR_KEY,
	    tally_bytes(in, STORE_ANCHOR_LEN));
	if (!err)
		return store_commit(t);
	store_abort(t);
	return err;
}

int store_read_anchor(const char *path, uint8_t out[STORE_ANCHOR_LEN])
{
	struct store_file f;
	int err = store_file_open(&f, path, false);

	if (!err && f.has_anchor)
		memcpy(out, f.anchor, STORE_ANCHOR_LEN);
	else if (!err)
		err = f.reader.defects ? TALLY_ECORRUPT : TALLY_ENOTFOUND;
	page_reader_close(&f.reader);
	return err;
}
