// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/bak.h"
#include "lib/bakstore.h"
#include "lib/run.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/archive_read.h"
#include "backup/catalog.h"
#include "repo/restore.h"
#include "backup/create.h"

/* A store with 1000 entries and an empty backup directory. */
struct world {
	char *dir;
	struct tally_path store_dir, backups, data, target;
	struct store *store;
};

static void world_init(struct world *w)
{
	struct tally_errmsg msg;

	w->dir = run_tmpdir();
	ck_assert_int_eq(
	    tally_file_join(w->dir, "store", &w->store_dir, &msg), 0);
	ck_assert_int_eq(
	    tally_file_join(w->dir, "backups", &w->backups, &msg), 0);
	ck_assert_int_eq(
	    tally_file_join(w->dir, "target", &w->target, &msg), 0);
	ck_assert_int_eq(backup_catalog_prepare(w->backups.s, &msg), 0);
	w->store = bakstore_new(w->store_dir.s);
	bakstore_set(w->store, 0, 1000, "a value");
}

static void world_fini(struct world *w)
{
	store_close(w->store);
	run_rmtree(w->dir);
	free(w->dir);
}

/* Create a backup and store its path in w->data. */
static void world_take(struct world *w, struct backup_manifest *out)
{
	struct backup_take how = {.dir = w->backups.s,
	    .label = "nightly",
	    .created_ns = 1795260720000000000};
	char id[BACKUP_ID_LEN + 1];
	struct tally_errmsg msg;
	struct backup_entry e;

	ck_assert_int_eq(
	    backup_catalog_new_id(w->backups.s, how.created_ns, id, &msg), 0);
	how.id = id;
	ck_assert_msg(
	    backup_take(w->store, &how, out, &msg) == 0, "%s", msg.text);
	ck_assert_int_eq(backup_catalog_find(w->backups.s, id, &e, &msg), 0);
	ck_assert_int_eq(
	    backup_catalog_path(w->backups.s, &e, "data", &w->data, &msg), 0);
}

START_TEST(a_restored_store_has_the_same_state)
{
	char before[STATE_HASH_HEX_LEN], after[STATE_HASH_HEX_LEN];
	struct backup_progress progress = {.cancel = NULL};
	struct restore_result res;
	struct backup_manifest m;
	struct tally_errmsg msg;
	struct tally_path p;
	struct store_txn *t;
	struct store *s;
	struct world w;

	world_init(&w);
	bakstore_hash(w.store, before);
	world_take(&w, &m);
	ck_assert_uint_eq(m.entries, 1000);
	ck_assert_uint_eq(m.revision, 1);
	ck_assert_str_eq(m.state_hash, before);
	bakstore_set(w.store, 5000, 10, "later");
	ck_assert_msg(
	    restore_run(w.data.s, w.target.s, &progress, &res, &msg) == 0, "%s",
	    msg.text);
	ck_assert_uint_eq(res.entries, 1000);
	ck_assert_str_eq(res.state_hash, before);
	ck_assert_str_eq(res.id, m.id);
	ck_assert_uint_eq(backup_progress_get(&progress.entries_done), 1000);
	ck_assert_int_eq(
	    tally_file_join(w.target.s, RESTORE_STATE, &p, &msg), 0);
	s = bakstore_open(p.s);
	bakstore_hash(s, after);
	ck_assert_str_eq(after, before);
	bakstore_hash_records(s, after);
	ck_assert_str_eq(after, before);
	/* The cluster id is new and revisions do not overlap the old ones. */
	ck_assert_mem_ne(store_cluster_id(s), store_cluster_id(w.store),
	    STORE_CLUSTER_ID_LEN);
	ck_assert_int_eq(store_begin_read(s, &t), 0);
	ck_assert_uint_gt(store_state(t)->revision, 1);
	ck_assert_uint_eq(store_state(t)->applied_index, 0);
	store_abort(t);
	store_close(s);
	backup_manifest_fini(&m);
	world_fini(&w);
}
END_TEST

/* ---- Concurrent writes ---- */

struct writer {
	struct store *store;
	atomic_uint rounds;
	atomic_bool stop;
};

/* Each transaction gives all entries the same new value. */
static void *writer_main(void *arg)
{
	struct writer *w = arg;
	char text[32];

	while (!atomic_load(&w->stop)) {
		(void)snprintf(
		    text, sizeof(text), "%u", atomic_load(&w->rounds));
		bakstore_set(w->store, 0, 300, text);
		atomic_fetch_add(&w->rounds, 1);
	}
	return NULL;
}

static int on_same(
    const char *db, struct tally_bytes key, struct tally_bytes value, void *arg)
{
	struct tally_buf *first = arg;

	if (strcmp(db, "node") != 0 || memcmp(key.p + 5, "k/000003", 8) >= 0)
		return 0; /* a tenant or an unmodified entry */
	if (first->len == 0)
		tally_buf_put(first, value.p + 72, value.len - 72);
	ck_assert(tally_bytes_eq(
	    tally_buf_bytes(first), tally_bytes(value.p + 72, value.len - 72)));
	return 0;
}

START_TEST(backup_is_consistent_under_writes)
{
	struct writer writer = {.stop = false};
	struct backup_manifest m;
	struct backup_reader *r;
	struct tally_errmsg msg;
	struct tally_buf first;
	pthread_t thread;
	struct world w;

	world_init(&w);
	writer.store = w.store;
	bakstore_set(w.store, 0, 300, "start");
	ck_assert_int_eq(
	    pthread_create(&thread, NULL, writer_main, &writer), 0);
	for (int i = 0; i < 5; i++) {
		unsigned seen = atomic_load(&writer.rounds);

		world_take(&w, &m);
		tally_buf_init(&first, 100);
		ck_assert_int_eq(backup_reader_open(w.data.s, &r, &msg), 0);
		ck_assert_int_eq(
		    backup_reader_run(r, NULL, on_same, &first, &msg), 0);
		backup_reader_close(r);
		ck_assert_uint_ge(m.revision, 2 + seen);
		tally_buf_fini(&first);
		backup_manifest_fini(&m);
	}
	atomic_store(&writer.stop, true);
	ck_assert_int_eq(pthread_join(thread, NULL), 0);
	world_fini(&w);
}
END_TEST

/* ---- Rejected restores ---- */

/* Return true if path/name exists. */
static bool has(const char *path, const char *name)
{
	struct tally_errmsg msg;
	struct tally_path p;

	ck_assert_int_eq(tally_file_join(path, name, &p, &msg), 0);
	return access(p.s, F_OK) == 0;
}

START_TEST(a_directory_in_use_is_refused_by_name)
{
	struct backup_manifest m;
	struct restore_result res;
	struct tally_errmsg msg;
	struct tally_path p;
	struct world w;

	world_init(&w);
	world_take(&w, &m);
	backup_manifest_fini(&m);
	ck_assert_int_eq(tally_dir_create(NULL, w.target.s, &msg), 0);
	ck_assert_int_eq(tally_file_join(w.target.s, "raft", &p, &msg), 0);
	ck_assert_int_eq(tally_dir_create(NULL, p.s, &msg), 0);
	ck_assert_int_eq(restore_run(w.data.s, w.target.s, NULL, &res, &msg),
	    TALLY_ENOTEMPTY);
	ck_assert_ptr_nonnull(strstr(msg.text, "contains raft"));
	ck_assert(!has(w.target.s, RESTORE_TMP));
	ck_assert_int_eq(rmdir(p.s), 0);
	/* Simulate an interrupted restore. */
	ck_assert_int_eq(tally_file_join(w.target.s, RESTORE_TMP, &p, &msg), 0);
	ck_assert_int_eq(tally_dir_create(NULL, p.s, &msg), 0);
	ck_assert_int_eq(restore_run(w.data.s, w.target.s, NULL, &res, &msg),
	    TALLY_ENOTEMPTY);
	ck_assert_ptr_nonnull(strstr(msg.text, "unfinished restore"));
	ck_assert_int_eq(rmdir(p.s), 0);
	ck_assert_int_eq(
	    restore_run(w.data.s, w.target.s, NULL, &res, &msg), 0);
	ck_assert_int_eq(restore_run(w.data.s, w.target.s, NULL, &res, &msg),
	    TALLY_ENOTEMPTY);
	world_fini(&w);
}
END_TEST

START_TEST(corrupt_backup_restores_nothing)
{
	struct backup_manifest m;
	struct restore_result res;
	struct tally_errmsg msg;
	struct world w;
	uint8_t *bytes;
	size_t len;

	world_init(&w);
	world_take(&w, &m);
	backup_manifest_fini(&m);
	bytes = bak_slurp(w.data.s, &len);
	for (size_t at = 5; at < len; at += len / 7) {
		bytes[at] ^= 0x10;
		bak_spill(w.data.s, bytes, len);
		ck_assert_int_eq(
		    restore_run(w.data.s, w.target.s, NULL, &res, &msg),
		    TALLY_ECORRUPT);
		ck_assert_ptr_nonnull(strstr(msg.text, "corrupt"));
		ck_assert(!has(w.target.s, RESTORE_TMP));
		ck_assert(!has(w.target.s, RESTORE_STATE));
		bytes[at] ^= 0x10;
	}
	bak_spill(w.data.s, bytes, len);
	free(bytes);
	ck_assert_int_eq(
	    restore_run(w.data.s, w.target.s, NULL, &res, &msg), 0);
	world_fini(&w);
}
END_TEST

START_TEST(invalid_entries_are_refused)
{
	struct restore_result res;
	struct tally_errmsg msg;
	struct tally_path p;
	struct bak_set s;
	struct world w;

	/* A well-formed archive with invalid records and counters. */
	world_init(&w);
	bak_set_init(&s, 1, 1, 20, 100);
	ck_assert_int_eq(bak_make(w.backups.s, &s, BAK_ID, NULL, &msg), 0);
	bak_set_fini(&s);
	ck_assert_int_eq(
	    tally_file_join(w.backups.s, BAK_ID "/data", &p, &msg), 0);
	ck_assert_int_eq(
	    restore_run(p.s, w.target.s, NULL, &res, &msg), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "counters"));
	ck_assert(!has(w.target.s, RESTORE_TMP));
	world_fini(&w);
}
END_TEST

static int on_copy(
    const char *db, struct tally_bytes key, struct tally_bytes value, void *arg)
{
	static char last[BACKUP_NAME_SIZE];
	int rc = 0;

	if (strcmp(last, db) != 0)
		rc = backup_writer_begin_db(arg, db);
	(void)snprintf(last, sizeof(last), "%s", db);
	return rc ? rc : backup_writer_put(arg, key, value);
}

START_TEST(state_hash_mismatch_is_refused)
{
	struct backup_manifest m;
	struct restore_result res;
	struct backup_reader *r;
	struct backup_writer *out;
	struct tally_errmsg msg;
	struct tally_path p;
	struct world w;

	/* A valid backup whose manifest has a different state hash. */
	world_init(&w);
	world_take(&w, &m);
	m.state_hash[0] = m.state_hash[0] == '0' ? '1' : '0';
	memcpy(m.id, BAK_ID, sizeof(BAK_ID));
	m.id[BACKUP_ID_LEN - 1] = '9';
	ck_assert_int_eq(
	    backup_writer_open(w.backups.s, &m, NULL, &out, &msg), 0);
	ck_assert_int_eq(backup_reader_open(w.data.s, &r, &msg), 0);
	ck_assert_int_eq(backup_reader_run(r, NULL, on_copy, out, &msg), 0);
	backup_reader_close(r);
	ck_assert_int_eq(backup_writer_finish(out, NULL, &msg), 0);
	ck_assert_int_eq(backup_writer_publish(out, &msg), 0);
	ck_assert_int_eq(tally_file_join(w.backups.s, m.id, &p, &msg), 0);
	ck_assert_int_eq(tally_file_join(p.s, "data", &w.data, &msg), 0);
	ck_assert_int_eq(restore_run(w.data.s, w.target.s, NULL, &res, &msg),
	    TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "restored state has the hash"));
	ck_assert(!has(w.target.s, RESTORE_TMP));
	ck_assert(!has(w.target.s, RESTORE_STATE));
	backup_manifest_fini(&m);
	world_fini(&w);
}
END_TEST

START_TEST(a_cancelled_restore_leaves_nothing)
{
	atomic_bool cancel = true;
	struct backup_progress progress = {.cancel = &cancel};
	struct backup_manifest m;
	struct restore_result res;
	struct tally_errmsg msg;
	struct world w;

	world_init(&w);
	world_take(&w, &m);
	backup_manifest_fini(&m);
	ck_assert_int_eq(
	    restore_run(w.data.s, w.target.s, &progress, &res, &msg),
	    TALLY_EINTR);
	ck_assert(!has(w.target.s, RESTORE_TMP));
	ck_assert(!has(w.target.s, RESTORE_STATE));
	world_fini(&w);
}
END_TEST

START_TEST(corrupt_store_is_not_backed_up)
{
	struct backup_take how = {.label = "x", .id = BAK_ID};
	struct backup_manifest m;
	struct tally_errmsg msg;
	struct store_txn *t;
	struct world w;

	world_init(&w);
	how.dir = w.backups.s;
	ck_assert_int_eq(store_begin_write(w.store, &t), 0);
	store_state(t)->hash.lane[2] ^= 1;
	ck_assert_int_eq(store_commit(t), 0);
	ck_assert_int_eq(backup_take(w.store, &how, &m, &msg), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "state hash"));
	ck_assert(!has(w.backups.s, BAK_ID));
	world_fini(&w);
}
END_TEST

START_TEST(invalid_label_is_refused)
{
	char label[BACKUP_LABEL_MAX + 2];
	struct backup_take how = {.label = label, .id = BAK_ID};
	struct backup_manifest m;
	struct tally_errmsg msg;
	struct world w;

	world_init(&w);
	how.dir = w.backups.s;
	memset(label, 'x', sizeof(label));
	label[sizeof(label) - 1] = '\0';
	ck_assert_int_eq(backup_take(w.store, &how, &m, &msg), TALLY_EINVAL);
	memcpy(label, "a\x01z", 4);
	ck_assert_int_eq(backup_take(w.store, &how, &m, &msg), TALLY_EINVAL);
	ck_assert_ptr_nonnull(strstr(msg.text, "label"));
	world_fini(&w);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_restored_store_has_the_same_state,
	    backup_is_consistent_under_writes,
	    a_directory_in_use_is_refused_by_name,
	    corrupt_backup_restores_nothing, invalid_entries_are_refused,
	    state_hash_mismatch_is_refused, a_cancelled_restore_leaves_nothing,
	    corrupt_store_is_not_backed_up, invalid_label_is_refused};

	return RUN_TESTS("restore", tests);
}
