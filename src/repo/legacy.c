// SPDX-License-Identifier: Apache-2.0
/* Reads a legacy backup and its ancestors as one state. The records of a later
 * backup replace those of earlier ones, and an empty value deletes a record. */
#include <config.h>

#include "repo/legacy_priv.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/mem.h"
#include "blob/chunk.h"

enum { CHAIN_MAX = 32 };

/* --- the records of one file */

/* Zeroed before its first use. It holds one part in memory. */
struct cursor {
	const struct legacy_file *file;
	size_t next, end; /* the parts that remain */
	struct tally_reader in;
	uint64_t unread; /* records of the current part */
	/* The current record. The key is empty at the end. */
	enum legacy_db db;
	struct tally_bytes key, value;
	uint8_t key_copy[STORE_KEY_MAX];

	const struct legacy_part *loaded;
	struct tally_buf raw;
	struct tally_bytes content;
};

/* Move before the first record of the parts from first up to end. */
static void cursor_rewind(
    struct cursor *c, const struct legacy_file *f, size_t first, size_t end)
{
	c->file = f;
	c->next = first;
	c->end = end;
	c->unread = c->key.len = 0;
}

static int cursor_load(struct cursor *c, struct tally_errmsg *msg)
{
	const size_t i = c->next++;
	const struct legacy_part *p = &c->file->parts[i];

	if (c->loaded != p) {
		int err;

		c->loaded = NULL;
		err = legacy_file_load(c->file, i, &c->raw, &c->content, msg);
		if (err)
			return err;
		job_progress_add(c->file->opts.progress, 0, p->length);
		c->loaded = p;
	}
	if (c->db != p->db)
		c->key.len = 0;
	c->db = p->db;
	c->in = tally_reader(c->content.p, c->content.len);
	c->unread = p->entries;
	return 0;
}

static int cursor_next(struct cursor *c, struct tally_errmsg *msg)
{
	struct tally_bytes key;
	uint32_t key_len, value_len;
	int err;

	if (!c->unread && c->next == c->end) {
		c->key.len = 0;
		return 0;
	}
	err = c->unread ? 0 : cursor_load(c, msg);
	if (err)
		return err;
	key_len = rd_le32(&c->in);
	value_len = rd_le32(&c->in);
	key = rd_bytes(&c->in, key_len);
	c->value = rd_bytes(&c->in, value_len);
	if (c->in.bad || !key.len || key.len > STORE_KEY_MAX ||
	    (c->db == LEGACY_CHUNKS && key.len != BLOB_HASH_LEN) ||
	    (c->key.len && tally_bytes_cmp(c->key, key) >= 0) ||
	    (--c->unread == 0) != (c->in.left == 0))
		return legacy_corrupt(
		    c->file, c->next - 1, "invalid records", msg);
	c->key = tally_bytes(memcpy(c->key_copy, key.p, key.len), key.len);
	return 0;
}

/* Compare positions in a scan, like memcmp. The end follows every record. */
static int cursor_compare(const struct cursor *a, const struct cursor *b)
{
	if (!a->key.len || !b->key.len)
		return !a->key.len - !b->key.len;
	if (a->db != b->db)
		return a->db < b->db ? -1 : 1;
	return tally_bytes_cmp(a->key, b->key);
}

static int cursor_check_chunk(const struct cursor *c, struct tally_errmsg *msg)
{
	uint8_t hash[BLOB_HASH_LEN];

	chunk_hash(c->value, hash);
	if (!c->value.len || c->value.len > BLOB_CHUNK ||
	    memcmp(hash, c->key.p, sizeof(hash)) != 0)
		return legacy_corrupt(
		    c->file, c->next - 1, "a blob chunk is corrupt", msg);
	return 0;
}

/* --- the point */

struct chain {
	struct recovery_point point;
	struct legacy_file files[CHAIN_MAX]; /* newest first */
	size_t length;
	struct cursor lookup; /* of get_chunk */
};

/* Deliver the newest record of the smallest key, and advance past that key. */
static int merge_step(struct cursor *cursors, size_t count,
    recovery_record_fn fn, void *arg, bool *out_is_done,
    struct tally_errmsg *msg)
{
	struct cursor *best = cursors;
	int err = 0;

	for (size_t i = 1; i < count; i++)
		if (cursor_compare(&cursors[i], best) < 0)
			best = &cursors[i];
	*out_is_done = !best->key.len;
	if (*out_is_done)
		return 0;
	if (best->value.len || count == 1)
		err =
		    fn(best->db == LEGACY_TENANTS ? STORE_TENANT : STORE_ENTRY,
			best->key, best->value, arg);
	for (struct cursor *c = best + 1; !err && c < cursors + count; c++)
		if (cursor_compare(c, best) == 0)
			err = cursor_next(c, msg);
	return err ? err : cursor_next(best, msg);
}

static int chain_scan(struct recovery_point *p, recovery_record_fn fn,
    void *arg, struct tally_errmsg *msg)
{
	const struct chain *chain = (struct chain *)p;
	struct cursor *cursors = tally_alloc(chain->length * sizeof(*cursors));
	bool is_done = false;
	int err = 0;

	for (size_t i = 0; !err && i < chain->length; i++) {
		const struct legacy_file *f = &chain->files[i];

		cursor_rewind(&cursors[i], f, 0, f->record_parts);
		err = cursor_next(&cursors[i], msg);
	}
	while (!err && !is_done)
		err =
		    merge_step(cursors, chain->length, fn, arg, &is_done, msg);
	for (size_t i = 0; i < chain->length; i++)
		tally_buf_fini(&cursors[i].raw);
	free(cursors);
	return err;
}

static int chain_scan_chunks(struct recovery_point *p, recovery_chunk_fn fn,
    void *arg, struct tally_errmsg *msg)
{
	const struct chain *chain = (struct chain *)p;
	struct cursor c = {0};
	int err = 0;

	for (size_t i = 0; !err && i < chain->length; i++) {
		const struct legacy_file *f = &chain->files[i];

		cursor_rewind(&c, f, f->record_parts, f->part_count);
		while (!err && !(err = cursor_next(&c, msg)) && c.key.len) {
			err = cursor_check_chunk(&c, msg);
			if (!err)
				err = fn(c.key.p, c.value, arg);
		}
	}
	tally_buf_fini(&c.raw);
	return err;
}

/* Collect the keys of part i, unless that has been done. */
static int index_part(
    struct cursor *c, struct legacy_file *f, size_t i, struct tally_errmsg *msg)
{
	struct tally_buf *keys = &f->parts[i].keys;
	int err;

	if (keys->len)
		return 0;
	tally_buf_init(keys, SIZE_MAX);
	cursor_rewind(c, f, i, i + 1);
	while (!(err = cursor_next(c, msg)) && c->key.len)
		tally_buf_put(keys, c->key.p, c->key.len);
	if (!err && keys->err)
		err =
		    tally_fail(msg, keys->err, "%s", tally_err_text(keys->err));
	if (err)
		tally_buf_fini(keys);
	return err;
}

/* Move c to a chunk, whose part is found by bisection. The key of c is empty if
 * f does not have it. */
static int find_chunk(struct cursor *c, struct legacy_file *f,
    const uint8_t *hash, struct tally_errmsg *msg)
{
	size_t low = f->record_parts, high = f->part_count;
	int err = 0;

	while (low < high) {
		const size_t i = low + (high - low) / 2;
		const struct tally_buf *keys = &f->parts[i].keys;

		err = index_part(c, f, i, msg);
		if (err)
			return err;
		if (chunk_among(keys->p, keys->len / BLOB_HASH_LEN, hash)) {
			low = i;
			high = i + 1;
			break;
		}
		if (memcmp(hash, keys->p, BLOB_HASH_LEN) < 0)
			high = i;
		else
			low = i + 1;
	}
	cursor_rewind(c, f, low, high);
	do
		err = cursor_next(c, msg);
	while (!err && c->key.len && memcmp(c->key.p, hash, c->key.len) != 0);
	return err;
}

static int chain_get_chunk(struct recovery_point *p, const uint8_t *hash,
    uint8_t *buf, uint32_t *out_len, struct tally_errmsg *msg)
{
	struct chain *chain = (struct chain *)p;
	struct cursor *c = &chain->lookup;
	char hex[BLOB_HEX_LEN + 1];

	for (size_t i = 0; i < chain->length; i++) {
		int err = find_chunk(c, &chain->files[i], hash, msg);

		if (!err && !c->key.len)
			continue;
		if (!err)
			err = cursor_check_chunk(c, msg);
		if (err)
			return err;
		memcpy(buf, c->value.p, c->value.len);
		*out_len = (uint32_t)c->value.len;
		return 0;
	}
	blob_hex(hash, hex);
	return tally_fail(msg, TALLY_ECORRUPT,
	    "backup %s does not contain blob chunk %s", p->name, hex);
}

static void chain_close(struct recovery_point *p)
{
	struct chain *chain = (struct chain *)p;

	for (size_t i = 0; i < chain->length; i++)
		legacy_file_close(&chain->files[i]);
	tally_buf_fini(&chain->lookup.raw);
	free(chain);
}

/* --- opening */

/* Return the length of the first len bytes of path, up to their last slash. */
static int directory_len(const char *path, int len)
{
	while (len > 0 && path[len - 1] != '/')
		len--;
	return len;
}

/* Return the name of the file of backup id, which is beside f's directory. */
static char *sibling_name(const struct legacy_file *f, const char *id)
{
	const int len = directory_len(f->name, (int)strlen(f->name));

	if (!f->store)
		return tally_format("%.*s../%s/data", len, f->name, id);
	return tally_format("%.*s%s/data",
	    len ? directory_len(f->name, len - 1) : 0, f->name, id);
}

static int open_parent(struct chain *chain, struct tally_errmsg *msg)
{
	const struct legacy_file *newest = chain->files;
	const struct manifest *child = &newest[chain->length - 1].manifest;
	struct legacy_file *f;
	char *name;
	int err;

	if (chain->length == CHAIN_MAX)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s: the chain has more than %d backups", newest->name,
		    CHAIN_MAX);
	f = &chain->files[chain->length++];
	name = sibling_name(newest, child->parent);
	err = legacy_file_open(newest->store, name, &newest->opts, f, msg);
	free(name);
	if (err == TALLY_ENOTFOUND)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "backup %s is incremental, and its parent %s is missing; "
		    "use a directory or bucket that holds the whole chain",
		    child->id, child->parent);
	/* An encrypted backup must not rest on unauthenticated data. */
	if (!err &&
	    (strcmp(f->manifest.id, child->parent) != 0 ||
		strcmp(f->manifest.tenant, child->tenant) != 0 ||
		!timeline_id_eq(&f->manifest.timeline, &child->timeline)))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s is not the parent of backup %s", f->name, child->id);
	return err;
}

int legacy_point_open(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct recovery_point **out,
    struct tally_errmsg *msg)
{
	struct chain *chain = tally_new(struct chain);
	const struct manifest *m = &chain->files[0].manifest;
	struct recovery_point *p = &chain->point;
	int err = legacy_file_open(store, name, opts, chain->files, msg);

	chain->length = 1;
	while (!err && *chain->files[chain->length - 1].manifest.parent)
		err = open_parent(chain, msg);
	if (err) {
		chain_close(p);
		return err;
	}
	*p = (struct recovery_point){.tenant = *m->tenant ? m->tenant : NULL,
	    .time_ns = m->created_ns,
	    .state = m->state,
	    .ancestry = m->ancestry,
	    .scan = chain_scan,
	    .get_chunk = chain_get_chunk,
	    .scan_chunks = chain_scan_chunks,
	    .close = chain_close};
	(void)snprintf(p->name, sizeof(p->name), "%s", m->id);
	store_ancestry_add(
	    &p->ancestry, m->timeline.cluster, m->state.revision);
	*out = p;
	return 0;
}

int legacy_describe(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct manifest *out,
    struct tally_errmsg *msg)
{
	struct legacy_file f;
	int err = legacy_file_open(store, name, opts, &f, msg);

	if (!err)
		*out = f.manifest;
	legacy_file_close(&f);
	return err;
}

static int on_old_timeline(const char *name, uint64_t size, void *arg)
{
	(void)name;
	(void)size;
	(void)arg;
	return TALLY_EVERSION;
}

int legacy_check_archive(struct repo *r, struct tally_errmsg *msg)
{
	int err = object_list(
	    r->objects, "clusters/", NULL, on_old_timeline, NULL, msg);

	if (err != TALLY_EVERSION)
		return err;
	return tally_fail(msg, err,
	    "%s holds an archive that was written by an earlier version; only "
	    "the tally command of that version can restore it",
	    r->location);
}
