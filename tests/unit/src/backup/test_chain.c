// SPDX-License-Identifier: Apache-2.0
/* Chains of incremental backups, compared with a model of the store. */
#include <config.h>

#include "lib/bakstore.h"
#include "lib/run.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "backup/catalog.h"
#include "backup/create.h"
#include "backup/verify.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "wire/entry.h"

enum { SLOTS = 40, CONTENTS = 12, CHANGES = 15 };

/* Slot i is a blob of one chunk. Its content is a number, or 0 if absent. */
struct model {
	unsigned content[SLOTS];
};

struct world {
	char *dir;
	struct store *store;
	struct object_store *objects;
	struct model model;
	size_t chunk_len;
	uint8_t *buf;
	unsigned chunk_reads;
	char id[BACKUP_ID_LEN + 1]; /* of the last backup */
};

static struct tally_bytes make_chunk(
    const struct world *w, unsigned content, uint8_t *buf, uint8_t *hash)
{
	memset(buf, (int)content, w->chunk_len);
	chunk_hash(tally_bytes(buf, w->chunk_len), hash);
	return tally_bytes(buf, w->chunk_len);
}

static int read_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	struct world *w = arg;
	uint8_t candidate[BLOB_HASH_LEN];

	w->chunk_reads++;
	for (unsigned content = 1; content <= CONTENTS; content++) {
		*out_len = (uint32_t)make_chunk(w, content, buf, candidate).len;
		if (memcmp(hash, candidate, BLOB_HASH_LEN) == 0)
			return 0;
	}
	return TALLY_ENOTFOUND;
}

static void world_init(struct world *w, size_t chunk_len)
{
	*w = (struct world){.dir = run_tmpdir(),
	    .chunk_len = chunk_len,
	    .buf = tally_alloc(BLOB_CHUNK)};
	w->store = bakstore_new(w->dir);
	ck_assert_int_eq(object_store_open(w->dir, NULL, &w->objects, NULL), 0);
}

static void world_fini(struct world *w)
{
	object_store_close(w->objects);
	store_close(w->store);
	run_rmtree(w->dir);
	free(w->dir);
	free(w->buf);
}

static void set_slot(struct world *w, unsigned slot, unsigned content)
{
	const uint8_t name[] = {
	    (uint8_t)('a' + slot / 10), (uint8_t)('a' + slot % 10)};
	uint8_t raw[ENTRY_KEY_MAX], hash[BLOB_HASH_LEN];
	struct tally_bytes key =
	    entry_key(raw, TALLY_SPACE_BLOBS, 1, tally_bytes(name, 2));
	struct entry e = {.kind = TALLY_KIND_FILE,
	    .ino = 100 + slot,
	    .version = content,
	    .is_blob = true};
	struct tally_bytes old = {NULL, 0};
	struct tally_buf list, record;
	struct store_txn *t;

	(void)make_chunk(w, content, w->buf, hash);
	tally_buf_init(&list, 1000);
	tally_buf_init(&record, 1000);
	blob_list_encode(&(struct blob_list){w->chunk_len, 1, hash}, &list);
	e.value = tally_buf_bytes(&list);
	entry_encode(&e, &record);
	ck_assert_int_eq(store_begin_write(w->store, &t), 0);
	if (w->model.content[slot])
		ck_assert_int_eq(store_get(t, STORE_ENTRY, key, &old), 0);
	if (content)
		ck_assert_int_eq(store_put(t, STORE_ENTRY, key,
				     tally_buf_bytes(&record), old),
		    0);
	else if (old.p)
		ck_assert_int_eq(store_del(t, STORE_ENTRY, key, old), 0);
	ck_assert_int_eq(store_commit(t), 0);
	w->model.content[slot] = content;
	tally_buf_fini(&list);
	tally_buf_fini(&record);
}

static struct backup_chain *open_chain(struct world *w, const char *id)
{
	struct tally_errmsg msg;
	struct backup_chain *c;

	ck_assert_msg(
	    backup_chain_open(w->objects, id, NULL, NULL, &c, &msg) == 0, "%s",
	    msg.text);
	return c;
}

/* Back up on top of the last backup, and return the number of records. */
static uint64_t take(struct world *w)
{
	struct backup_take how = {.dir = w->dir,
	    .id = w->id,
	    .label = "",
	    .on_chunk = read_chunk,
	    .arg = w,
	    .parent = *w->id ? open_chain(w, w->id) : NULL};
	struct backup_manifest m;
	struct tally_errmsg msg;

	w->chunk_reads = 0;
	ck_assert_int_eq(backup_catalog_new_id(w->dir, 0, w->id, NULL), 0);
	ck_assert_msg(
	    backup_take(w->store, &how, &m, &msg) == 0, "%s", msg.text);
	backup_chain_close(how.parent);
	backup_manifest_fini(&m);
	return m.entries;
}

static bool model_has(const struct model *m, unsigned content)
{
	for (size_t i = 0; i < SLOTS; i++)
		if (m->content[i] == content)
			return true;
	return false;
}

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct entry e;

	(void)key;
	if (db == STORE_ENTRY) {
		ck_assert_int_eq(entry_decode(value, &e), 0);
		((struct model *)arg)->content[e.ino - 100] =
		    (unsigned)e.version;
	}
	return 0;
}

static void check_backup(
    struct world *w, const char *id, const struct model *expected)
{
	struct backup_chain *c = open_chain(w, id);
	struct recovery_point *p = backup_chain_point(c);
	uint8_t hash[BLOB_HASH_LEN] = {0};
	struct backup_verify_result v;
	struct model got = {{0}};
	uint32_t len;

	ck_assert_int_eq(
	    p->get_chunk(p, hash, w->buf, &len, NULL), TALLY_ENOTFOUND);
	ck_assert_int_eq(p->scan(p, on_record, &got, NULL), 0);
	ck_assert_mem_eq(&got, expected, sizeof(got));
	for (unsigned content = 1; content <= CONTENTS; content++) {
		if (!model_has(expected, content))
			continue;
		(void)make_chunk(w, content, w->buf, hash);
		w->buf[0] = 0;
		ck_assert_int_eq(p->get_chunk(p, hash, w->buf, &len, NULL), 0);
		ck_assert(len == w->chunk_len && w->buf[0] == content);
	}
	ck_assert_int_eq(backup_verify_chain(c, NULL, true, &v, NULL), 0);
	recovery_close(p);
}

START_TEST(every_backup_of_a_chain_matches_the_model)
{
	char ids[BACKUP_CHAIN_MAX][BACKUP_ID_LEN + 1];
	struct model models[BACKUP_CHAIN_MAX];
	unsigned seed = 1;
	struct world w;

	world_init(&w, 100);
	for (size_t n = 0; n < BACKUP_CHAIN_MAX; n++) {
		const struct model before = w.model;
		unsigned changed = 0, new_chunks = 0;

		/* One backup in eight has no changes. */
		for (int i = 0; i < CHANGES && n % 8 != 7; i++) {
			unsigned r = (unsigned)rand_r(&seed);

			set_slot(&w, r % SLOTS,
			    r / SLOTS % 2 ? 0 : r / 100 % CONTENTS + 1);
		}
		for (size_t i = 0; i < SLOTS; i++)
			changed += before.content[i] != w.model.content[i];
		for (unsigned i = 1; i <= CONTENTS; i++)
			new_chunks +=
			    model_has(&w.model, i) && !model_has(&before, i);
		ck_assert_uint_eq(take(&w), changed);
		ck_assert_uint_eq(w.chunk_reads, new_chunks);
		models[n] = w.model;
		memcpy(ids[n], w.id, sizeof(w.id));
	}
	for (size_t n = 0; n < BACKUP_CHAIN_MAX; n++)
		check_backup(&w, ids[n], &models[n]);
	world_fini(&w);
}
END_TEST

START_TEST(chunks_are_found_among_several_parts)
{
	struct world w;

	world_init(&w, BLOB_CHUNK);
	for (unsigned i = 0; i < 7; i++)
		set_slot(&w, i, i + 1);
	(void)take(&w);
	check_backup(&w, w.id, &w.model);
	world_fini(&w);
}
END_TEST

START_TEST(a_parent_with_other_contents_is_refused)
{
	char *from, *to, *scratch;
	struct recovery_result result;
	struct backup_chain *c;
	struct world w;

	world_init(&w, 100);
	set_slot(&w, 0, 1);
	(void)take(&w);
	to = tally_format("%s/%s/data", w.dir, w.id);
	(void)take(&w);
	from = tally_format("%s/%s/data", w.dir, w.id);
	(void)take(&w);
	c = open_chain(&w, w.id);
	scratch = run_tmpdir();
	ck_assert_int_eq(
	    recovery_materialize(backup_chain_point(c), scratch,
		&(struct recovery_opts){.with_chunks = true}, &result, NULL),
	    0);
	ck_assert(result.entries == 1 && result.chunks == 1);
	backup_chain_close(c);
	/* The second backup now names itself as its parent. */
	ck_assert_int_eq(remove(to), 0);
	ck_assert_int_eq(link(from, to), 0);
	ck_assert_int_eq(
	    backup_chain_open(w.objects, w.id, NULL, NULL, &c, NULL),
	    TALLY_ECORRUPT);
	run_rmtree(scratch);
	free(scratch);
	free(from);
	free(to);
	world_fini(&w);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {every_backup_of_a_chain_matches_the_model,
	    chunks_are_found_among_several_parts,
	    a_parent_with_other_contents_is_refused};

	return RUN_TESTS("chain", tests);
}
