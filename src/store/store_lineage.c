// SPDX-License-Identifier: Apache-2.0
/* The stored lineage. The current epoch is part of the "state" record, which
 * every commit writes anyway; the earlier ones are one further record. */
#include <config.h>

#include "store/store_priv.h"

#include <stdlib.h>

#include "base/mem.h"

void store_lineage_parse(struct tally_bytes past, struct lineage *out)
{
	struct tally_reader r = tally_reader(past.p, past.len);

	for (out->n = 0;
	     r.left >= LINEAGE_EPOCH_LEN && out->n < LINEAGE_EPOCHS_MAX - 1;)
		out->epochs[out->n++] = lineage_epoch_decode(&r);
}

static void lineage_append(struct lineage *l, const struct lineage_epoch *e)
{
	if (e->last)
		l->epochs[l->n++] = *e;
}

static int lineage_get_past(struct store_txn *t, struct tally_bytes *out)
{
	int err = store_meta_get(t->txn, t->env->meta, STORE_EPOCHS_KEY, out);

	if (err != TALLY_ENOTFOUND)
		return err;
	*out = tally_bytes(NULL, 0);
	return 0;
}

int store_lineage_get(struct store_txn *t, struct lineage *out)
{
	struct tally_bytes past;
	int err = lineage_get_past(t, &past);

	if (err)
		return err;
	store_lineage_parse(past, out);
	lineage_append(out, &t->integrity.epoch);
	return 0;
}

static int lineage_close_epoch(struct store_txn *t)
{
	enum { KEPT = (LINEAGE_EPOCHS_MAX - 2) * LINEAGE_EPOCH_LEN };
	uint8_t raw[LINEAGE_EPOCH_LEN];
	struct tally_bytes past;
	struct tally_buf b;
	int err = lineage_get_past(t, &past);

	if (err)
		return err;
	if (past.len > KEPT)
		past = tally_bytes(past.p + past.len - KEPT, KEPT);
	lineage_epoch_encode(&t->integrity.epoch, raw);
	tally_buf_init(&b, KEPT + sizeof(raw));
	tally_buf_put(&b, past.p, past.len);
	tally_buf_put(&b, raw, sizeof(raw));
	err = b.err ? b.err
		    : store_meta_put(t->txn, t->env->meta, STORE_EPOCHS_KEY,
			  tally_buf_bytes(&b));
	tally_buf_fini(&b);
	return err;
}

int store_lineage_add(struct store_txn *t, struct log_position at)
{
	struct lineage_epoch *now = &t->integrity.epoch;
	int err = 0;

	if (now->last && now->epoch == at.epoch) {
		now->last = at.index;
		return 0;
	}
	if (now->last)
		err = lineage_close_epoch(t);
	if (!err)
		*now = (struct lineage_epoch){at.epoch, at.index, at.index};
	return err;
}

int store_relate_staged(
    struct store *s, struct log_position at, enum lineage_relation *out)
{
	char *path = tally_format("%s/" STORE_NEW_DIR "/data.mdb", s->dir);
	struct store_file f = {.lineage = tally_new(struct lineage)};
	int err = store_file_read(&f, path, false);

	if (!err && f.reader.defects)
		err = TALLY_ECORRUPT;
	if (!err) {
		lineage_append(f.lineage, &f.integrity.epoch);
		*out =
		    lineage_relate(f.lineage, f.info.state.applied_index, at);
	}
	page_reader_close(&f.reader);
	free(f.lineage);
	free(path);
	return err;
}
