// SPDX-License-Identifier: Apache-2.0
/* Verification of a store file without mapping it. */
#include <config.h>

#include "store/store_priv.h"

#include <inttypes.h>
#include <string.h>

#include "wire/replication/cmd.h"

/* Recomputed totals. */
struct totals {
	struct page_reader *reader;
	enum store_db db;
	struct state_hash hash;
	uint64_t sum;
};

static bool key_is(const struct page_record *record, const char *name)
{
	return tally_bytes_eq(record->key, tally_bytes_str(name));
}

static void on_catalog(const struct page_record *record, void *arg)
{
	struct store_file *f = arg;
	struct page_tree *tree = key_is(record, "meta") ? &f->meta : NULL;

	for (int db = 0; db < STORE_DB_COUNT; db++)
		if (key_is(record, store_names[db]))
			tree = &f->trees[db];
	if (tree && record->value.len == sizeof(*tree))
		memcpy(tree, record->value.p, sizeof(*tree));
	else
		page_reader_defect(
		    &f->reader, record->offset, "unknown database");
}

/* The number is followed by its complement, so that a bit error is not taken
 * for another format. Returns 0 if invalid. */
static uint32_t decode_format(struct tally_bytes raw)
{
	return raw.len == 8 && get_le32(raw.p) == ~get_le32(raw.p + 4)
		   ? get_le32(raw.p)
		   : 0;
}

void store_file_on_meta(const struct page_record *record, void *file)
{
	struct store_file *f = file;
	struct store_integrity integrity;
	struct store_state state;
	struct tally_bytes value;

	if (key_is(record, "format")) {
		f->format = decode_format(record->value);
		return;
	}
	if (!store_record_is_valid(STORE_META, record->key, record->value)) {
		page_reader_defect(
		    &f->reader, record->offset, "checksum mismatch");
		return;
	}
	value = store_payload(record->value);
	if (key_is(record, "cluster_id") && value.len == STORE_CLUSTER_ID_LEN) {
		memcpy(f->info.cluster_id, value.p, value.len);
		f->has_cluster_id = true;
	} else if (key_is(record, STORE_ANCESTRY_KEY)) {
		store_ancestry_decode(value, &f->ancestry);
	} else if (key_is(record, STORE_ANCHOR_KEY) &&
		   value.len == STORE_ANCHOR_LEN) {
		memcpy(f->anchor, value.p, value.len);
		f->has_anchor = true;
	} else if (key_is(record, STORE_EPOCHS_KEY) && f->lineage) {
		store_lineage_parse(value, f->lineage);
	} else if (key_is(record, "state") &&
		   !store_state_parse(value, &state, &integrity) &&
		   integrity.commits > f->integrity.commits) {
		f->info.state = state;
		f->info.position = (struct log_position){
		    integrity.epoch.last, integrity.epoch.epoch};
		f->integrity = integrity;
	}
}

int store_file_open(struct store_file *f, const char *path, bool use_previous)
{
	*f = (struct store_file){0};
	return store_file_read(f, path, use_previous);
}

int store_file_read(struct store_file *f, const char *path, bool use_previous)
{
	struct page_reader *r = &f->reader;
	int err;

	for (int db = 0; db < STORE_DB_COUNT; db++)
		f->trees[db].root = SIZE_MAX;
	err = page_reader_open(r, path, use_previous);
	if (err || r->is_new)
		return err ? err : TALLY_ENOTFOUND;
	page_reader_walk(r, &r->catalog, on_catalog, f);
	page_reader_walk(r, &f->meta, store_file_on_meta, f);
	if ((f->format && f->format != STORE_FORMAT) ||
	    f->info.state.log_format > cmd_version_max())
		return TALLY_EVERSION;
	if (!f->format || !f->has_cluster_id || !f->integrity.commits)
		page_reader_defect(r, 0, "incomplete metadata");
	return r->err;
}

static void on_record(const struct page_record *record, void *arg)
{
	struct totals *t = arg;

	if (!store_record_is_valid(t->db, record->key, record->value)) {
		page_reader_defect(
		    t->reader, record->offset, "checksum mismatch");
		return;
	}
	t->sum += get_le64(record->value.p);
	if (store_db_hashed(t->db))
		state_hash_add(
		    &t->hash, t->db, record->key, store_payload(record->value));
}

int store_file_verify(struct store_file *f)
{
	struct page_reader *r = &f->reader;
	struct totals t = {.reader = r};

	page_reader_expect_all(r);
	for (t.db = 0; t.db < STORE_DB_COUNT; t.db++)
		page_reader_walk(r, &f->trees[t.db], on_record, &t);
	(void)page_reader_walk_free(r);
	if (t.sum != f->integrity.sum ||
	    !state_hash_eq(&t.hash, &f->info.state.hash))
		page_reader_defect(r, 0, "state hash mismatch");
	if (r->err)
		return r->err;
	return r->defects ? TALLY_ECORRUPT : 0;
}

static int verify_fail(const struct store_file *f, const char *path, int err,
    struct tally_errmsg *msg)
{
	if (err == TALLY_ECORRUPT)
		return tally_fail(msg, err, "the store %s is corrupt: %s", path,
		    f->reader.first_defect.text);
	if (err != TALLY_EVERSION)
		return tally_fail(msg, err, "cannot open the store %s: %s",
		    path,
		    err == TALLY_ENOTFOUND ? "the file is missing or empty"
					   : tally_err_text(err));
	if (f->reader.other_format)
		return tally_fail(msg, err,
		    "cannot open the store %s: it has LMDB's file format %" PRIu32
		    ", but TallyFS uses format 1 of LMDB 0.9; it has not been changed; "
		    "join again with a new data directory, or restore a backup",
		    path, f->reader.other_format);
	if (f->format == STORE_FORMAT)
		return tally_fail(msg, err,
		    "cannot open the store %s: an upgrade to log format %" PRIu32
		    " was finalized, but this release supports only formats up to %" PRIu32
		    "; install the newer release again",
		    path, f->info.state.log_format, cmd_version_max());
	return tally_fail(msg, err,
	    "cannot open the store %s: its format %" PRIu32
	    " is %s than the supported format %d; use the release that wrote it",
	    path, f->format, f->format > STORE_FORMAT ? "newer" : "older",
	    STORE_FORMAT);
}

bool store_is_older(const char *path)
{
	struct store_file f;
	const int err = store_file_open(&f, path, false);

	page_reader_close(&f.reader);
	return err == TALLY_EVERSION && f.format && f.format < STORE_FORMAT;
}

int store_check_lmdb_format(const char *path, struct tally_errmsg *msg)
{
	struct store_file f = {0};
	const int err = page_reader_open(&f.reader, path, false);

	page_reader_close(&f.reader);
	return f.reader.other_format ? verify_fail(&f, path, err, msg) : 0;
}

int store_verify(const char *path, bool is_full, struct store_info *out,
    struct tally_errmsg *msg)
{
	struct store_file f;
	int err = store_file_open(&f, path, false);

	if (!err && f.reader.defects)
		err = TALLY_ECORRUPT;
	/* A short file is valid only if the missing pages are free. */
	if (!err && (is_full || f.reader.file_pages < f.reader.allocated_pages))
		err = store_file_verify(&f);
	*out = f.info;
	page_reader_close(&f.reader);
	return err ? verify_fail(&f, path, err, msg) : 0;
}
