// SPDX-License-Identifier: Apache-2.0
/* Each operation on a store, with every call that it makes failing in turn. It
 * either succeeds or reports the failure. The store stays intact, no descriptor
 * leaks, and a repetition succeeds. */
#include <config.h>

#include "store/store_priv.h"

#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"
#include "lib/audit.h"
#include "lib/fail.h"
#include "lib/run.h"
#include "lib/sample.h"
#include "store/journal.h"

static const uint8_t new_id[STORE_CLUSTER_ID_LEN] = {7};
static const uint8_t anchor[STORE_ANCHOR_LEN] = {8};
static const struct tally_bytes none = {NULL, 0};

static struct tfsm f;
static struct tally_buf original; /* the file that each round begins with */
static char *path, *other;        /* of that file, and an unused directory */

static void on_open(void)
{
	tally_log_setup("critical", TALLY_LOG_TEXT);
	sample_open(&f);
	path = tally_format("%s/data.mdb", f.dir);
	other = tally_format("%s/other", f.dir);
}

static void on_close(void)
{
	tfsm_close(&f);
	free(path);
	free(other);
}

static int count_descriptors(void)
{
	DIR *dir = opendir("/proc/self/fd");
	int count = 0;

	RUN_MUST(dir);
	while (readdir(dir))
		count++;
	(void)closedir(dir);
	return count;
}

static void begin_round(void)
{
	sample_write(f.dir, tally_buf_bytes(&original));
	tfsm_reopen(&f);
	run_rmtree(other);
}

static void expect_intact(void)
{
	struct store_info info;

	RUN_MUST(store_verify(path, true, &info, NULL) == 0);
	RUN_MUST(tfsm_has(&f, "d/link", "value"));
}

struct operation {
	void (*prepare)(void); /* may be NULL */
	int (*run)(void);
	bool (*is_done)(void);
};

static void fail_each(struct operation op, unsigned kinds, int code, int want)
{
	struct fail_loop loop = {.kinds = kinds, .code = code};
	const int descriptors = count_descriptors();

	while (fail_next(&loop)) {
		int err;

		begin_round();
		if (op.prepare)
			op.prepare();
		fail_begin(&loop);
		err = op.run();
		(void)fail_end(&loop);
		/* An operation may ask to be repeated,
		 * or to end the process. */
		RUN_MUST_MSG(
		    !err || (loop.call && (err == want || err == TALLY_EAGAIN ||
					      err == TALLY_EIO)),
		    "failing call %lu (%s) gives %s", loop.nth, loop.call,
		    tally_err_name(err));
		tfsm_reopen(&f);
		if (err && !op.is_done()) {
			if (op.prepare)
				op.prepare();
			RUN_MUST_MSG(op.run() == 0,
			    "call %lu (%s) has lasting effects", loop.nth,
			    loop.call);
			tfsm_reopen(&f);
		}
		RUN_MUST_MSG(op.is_done(), "failing call %lu (%s) is ignored",
		    loop.nth, loop.call);
		expect_intact();
		RUN_MUST(count_descriptors() == descriptors);
	}
}

static void try_operation(
    void (*prepare)(void), int (*run)(void), bool (*is_done)(void))
{
	const struct operation op = {prepare, run, is_done};

	sample_save(&f, &original);
	fail_each(op, FAIL_ANY, ENOMEM, TALLY_ENOMEM);
	tally_buf_fini(&original);
}

/* --- opening */

static int open_other(void)
{
	struct store *s = NULL;
	const int err =
	    store_open(other, &(struct store_opts){.create = true}, &s, NULL);

	store_close(s);
	return err;
}

static bool read_other(struct store_state *out)
{
	char *file = tally_format("%s/data.mdb", other);
	struct store_info info;
	const int err = store_verify(file, true, &info, NULL);

	free(file);
	*out = info.state;
	return !err;
}

static bool is_created(void)
{
	struct store_state state;

	return read_other(&state) && !state.entries;
}

START_TEST(creating)
{
	try_operation(NULL, open_other, is_created);
}
END_TEST

static void copy_to_other(void)
{
	sample_write(other, tally_buf_bytes(&original));
}

static bool is_copied(void)
{
	const struct store_state want = tfsm_state(&f);
	struct store_state got;

	return read_other(&got) && state_hash_eq(&got.hash, &want.hash);
}

START_TEST(opening_never_replaces_a_store)
{
	try_operation(copy_to_other, open_other, is_copied);
}
END_TEST

/* --- commits */

enum { LARGE = 300 << 10 }; /* more than a group of the journal */

static int write_large(void)
{
	static uint8_t value[LARGE];
	const struct tally_bytes key = tally_bytes_str("large");
	struct store_txn *t;
	int err = store_begin_write(f.store, &t);

	if (err)
		return err;
	store_state(t)->revision++;
	err =
	    store_lineage_add(t, (struct log_position){.index = 1, .epoch = 1});
	if (!err)
		err = store_lineage_add(
		    t, (struct log_position){.index = 2, .epoch = 2});
	if (!err)
		err = store_put(
		    t, STORE_TENANT, key, tally_bytes(value, LARGE), none);
	if (!err)
		err = store_journal_end(
		    t, &(struct journal_revision){.is_restore = true});
	if (!err)
		return store_commit(t);
	store_abort(t);
	return err;
}

static bool is_written(void)
{
	struct journal_position start = {0};
	struct tally_bytes value = none;
	struct journal_revision r;
	struct tally_reader in;
	struct tally_buf journal;
	struct store_txn *t;

	tally_buf_init(&journal, SIZE_MAX);
	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(store_journal_read(t, &start, SIZE_MAX, &journal) == 0);
	/* It may lack a revision, but never has a part of one. */
	for (in = tally_reader(journal.p, journal.len); in.left;)
		RUN_MUST(journal_next_revision(&in, &r) == 0);
	(void)!store_get(t, STORE_TENANT, tally_bytes_str("large"), &value);
	store_abort(t);
	tally_buf_fini(&journal);
	return value.len == LARGE;
}

START_TEST(committing_with_a_journal)
{
	try_operation(NULL, write_large, is_written);
}
END_TEST

/* --- records of this node */

static int write_local(void)
{
	return store_set_anchor(f.store, anchor);
}

/* Returns TALLY_ENOTFOUND unless write_local has succeeded. */
static int read_local(void)
{
	uint8_t stored[STORE_ANCHOR_LEN], in_file[STORE_ANCHOR_LEN];
	int err = store_get_anchor(f.store, stored);

	if (err || (err = store_read_anchor(path, in_file)))
		return err;
	RUN_MUST(!memcmp(stored, anchor, sizeof(anchor)) &&
		 !memcmp(in_file, anchor, sizeof(anchor)));
	return 0;
}

static bool has_local(void)
{
	return !read_local();
}

START_TEST(writing_the_anchor)
{
	uint8_t unused[STORE_ANCHOR_LEN];

	ck_assert_int_eq(store_read_anchor(path, unused), TALLY_ENOTFOUND);
	try_operation(NULL, write_local, has_local);
}
END_TEST

START_TEST(reading_the_anchor)
{
	ck_assert_int_eq(write_local(), 0);
	ck_assert_int_eq(write_local(), 0);
	try_operation(NULL, read_local, has_local);
}
END_TEST

/* --- reading everything */

static int examine(void)
{
	struct store_scrub_result scrub = {0};
	struct journal_position end = {0};
	struct tally_buf journal;
	struct store_info info;
	struct store_txn *t;
	uint64_t bytes = 0;
	int err = store_verify(path, true, &info, NULL);

	if (err || (err = store_begin_write(f.store, &t)))
		return err;
	tally_buf_init(&journal, SIZE_MAX);
	if (!(err = store_scrub_step(t, UINT64_MAX, &scrub)) &&
	    !(err = store_journal_bytes(t, &bytes)) &&
	    !(err = store_journal_read(t, &end, SIZE_MAX, &journal)))
		RUN_MUST(scrub.is_complete && bytes == journal.len);
	tally_buf_fini(&journal);
	store_abort(t);
	return err;
}

static bool is_examined(void)
{
	return true;
}

START_TEST(a_failed_call_is_not_taken_for_corruption)
{
	try_operation(NULL, examine, is_examined);
}
END_TEST

/* --- recovery */

static int recover(void)
{
	uint64_t after = 0;
	int err = store_replace_cluster_id(f.store, new_id, 5);

	if (!err)
		err = store_revision_jump_due(f.store, &after);
	return err || after != 5 ? err : store_revision_jump_now(f.store);
}

static bool is_recovered(void)
{
	struct store_ancestry ancestry;
	struct store_txn *t;

	RUN_MUST(store_begin_read(f.store, &t) == 0);
	RUN_MUST(store_get_ancestry(t, &ancestry) == 0);
	store_abort(t);
	tfsm_audit(&f);
	return tfsm_state(&f).revision > UINT32_MAX && ancestry.count == 1 &&
	       store_ancestor_last(&ancestry, 0) < UINT32_MAX &&
	       !memcmp(store_cluster_id(f.store), new_id, sizeof(new_id));
}

START_TEST(changing_the_cluster_and_jumping)
{
	try_operation(NULL, recover, is_recovered);
}
END_TEST

/* --- replacing the file */

static struct tally_buf newer;

static void stage_newer(void)
{
	char *dir = tally_format("%s/" STORE_NEW_DIR, f.dir);

	sample_write(dir, tally_buf_bytes(&newer));
	free(dir);
}

static int swap(void)
{
	enum lineage_relation unused;
	const int err =
	    store_relate_staged(f.store, (struct log_position){0}, &unused);

	return err ? err : store_swap(f.store, 1, NULL);
}

static bool is_swapped(void)
{
	return tfsm_has(&f, "newer", "value");
}

START_TEST(installing_a_snapshot)
{
	struct tally_buf older;

	sample_save(&f, &older);
	ck_assert_int_eq(tfsm_set(&f, "newer", "value"), 0);
	sample_save(&f, &newer);
	sample_write(f.dir, tally_buf_bytes(&older));
	try_operation(stage_newer, swap, is_swapped);
	tally_buf_fini(&older);
	tally_buf_fini(&newer);
}
END_TEST

static int compact(void)
{
	return store_compact(f.store, NULL);
}

static bool is_compacted(void)
{
	return store_used_bytes(f.store) < original.len;
}

/* After TALLY_EIO the daemon exits, which a failed copy does not justify. */
START_TEST(an_io_error_in_the_compacted_copy_is_not_fatal)
{
	(void)fail_nth(FAIL_FILE_WRITE, 2, EIO); /* mkdir, then open */
	ck_assert_int_eq(store_compact(f.store, NULL), TALLY_EAGAIN);
	expect_intact();
}
END_TEST

START_TEST(compacting)
{
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "big"), 0);
	try_operation(NULL, compact, is_compacted);
}
END_TEST

static uint8_t writes_begun, writes_done;

/* Commit before each job: much at first, so that the copy needs a round of its
 * own before the last. */
static int on_writer_call(store_job_fn job, void *job_arg, void *arg)
{
	static uint8_t value[LARGE];
	struct store_txn *t;
	int err = store_begin_write(f.store, &t);

	(void)arg;
	if (err)
		return err;
	value[0] = ++writes_begun;
	err = store_put(t, STORE_STAGE, tally_bytes_str("count"),
	    tally_bytes(value, writes_begun <= 2 ? LARGE : 1), none);
	if (err)
		store_abort(t);
	if (err || (err = store_commit(t)))
		return err;
	writes_done = writes_begun;
	return job(f.store, job_arg);
}

static int on_writer_check(void *arg)
{
	(void)arg;
	return 0;
}

static uint8_t stored_count(void)
{
	struct tally_bytes value = none;
	struct store_txn *t;
	uint8_t count;

	RUN_MUST(store_begin_read(f.store, &t) == 0);
	(void)!store_get(t, STORE_STAGE, tally_bytes_str("count"), &value);
	count = value.len ? value.p[0] : 0;
	store_abort(t);
	return count;
}

/* If all later calls fail too, the files remain as a crash would leave them. */
START_TEST(compacting_beside_a_writer_loses_no_commit)
{
	const struct store_writer writer = {
	    on_writer_call, on_writer_check, NULL};
	char *copy = tally_format("%s/" STORE_COMPACT_DIR "/data.mdb", f.dir);

	sample_save(&f, &original);
	for (int is_crash = 0; is_crash <= 1; is_crash++) {
		struct fail_loop loop = {
		    .kinds = FAIL_ANY, .code = EIO, .is_lasting = is_crash};
		const int descriptors = count_descriptors();

		while (fail_next(&loop)) {
			int err;

			begin_round();
			writes_begun = writes_done = 0;
			fail_begin(&loop);
			err = store_compact(f.store, &writer);
			RUN_MUST(fail_end(&loop) || (!err && writes_done == 3));
			/* Only a failure after the rename may be fatal. */
			RUN_MUST(err != TALLY_EIO || writes_done == 3);
			tfsm_reopen(&f);
			RUN_MUST(stored_count() == writes_done);
			RUN_MUST(access(copy, F_OK) < 0);
			expect_intact();
			RUN_MUST(count_descriptors() == descriptors);
		}
	}
	tally_buf_fini(&original);
	free(copy);
}
END_TEST

/* --- loading */

static int load_db(
    struct store_load *l, struct store_txn *from, enum store_db db)
{
	struct tally_bytes key, value;
	struct store_iter *it = NULL;
	int err = store_iter_open(from, db, &it);

	if (!err)
		err = store_iter_first(it, &key, &value);
	while (!err && !(err = store_load_put(l, db, key, value)))
		err = store_iter_next(it, &key, &value);
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* A load that has failed is not continued. */
static void clear_other(void)
{
	run_rmtree(other);
}

static int load(void)
{
	struct store_load *l = NULL;
	struct state_hash hash;
	struct store_txn *from;
	int err = store_begin_read(f.store, &from);

	if (err)
		return err;
	if (!(err = store_load_begin(other, &l, NULL)) &&
	    !(err = load_db(l, from, STORE_TENANT)) &&
	    !(err = load_db(l, from, STORE_ENTRY)))
		err = store_load_finish(l, store_state(from), &hash);
	else
		store_load_abort(l);
	store_abort(from);
	return err;
}

static bool is_loaded(void)
{
	struct store_state got;
	struct store *s;

	if (!read_other(&got) || got.entries != tfsm_state(&f).entries)
		return false;
	RUN_MUST(store_open(other, &(struct store_opts){.nosync = true}, &s,
		     NULL) == 0);
	RUN_MUST(!audit_store(s));
	store_close(s);
	return got.revision > UINT32_MAX;
}

START_TEST(loading)
{
	try_operation(clear_other, load, is_loaded);
}
END_TEST

/* --- particular failures */

START_TEST(a_commit_reports_an_io_error_and_changes_nothing)
{
	const uint64_t revision = tfsm_state(&f).revision;
	struct store_txn *t;

	ck_assert_int_eq(store_begin_write(f.store, &t), 0);
	store_state(t)->revision++;
	(void)fail_nth(
	    FAIL_LMDB_WRITE, 2, EIO); /* the state, then the commit */
	ck_assert_int_eq(store_commit(t), TALLY_EIO);
	ck_assert_uint_eq(tfsm_state(&f).revision, revision);
}
END_TEST

START_TEST(a_reader_recovers_from_a_failed_renewal)
{
	struct fail_loop loop = {.kinds = FAIL_LMDB, .code = ENOMEM};
	struct store_txn *t;

	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	while (fail_next(&loop)) {
		int err;

		store_reset(t);
		RUN_MUST(tfsm_set(&f, "newer", "value") == 0);
		fail_begin(&loop);
		err = store_renew(t);
		RUN_MUST(err == (fail_end(&loop) ? TALLY_ENOMEM : 0));
		RUN_MUST(!err || store_renew(t) == 0);
		RUN_MUST(store_state(t)->revision == tfsm_state(&f).revision);
	}
	store_abort(t);
}
END_TEST

START_TEST(a_second_recovery_ends_the_history_before_the_first)
{
	const uint8_t third_id[STORE_CLUSTER_ID_LEN] = {9};
	struct history_window w;
	struct store_txn *t;
	uint64_t between;

	ck_assert_int_eq(recover(), 0);
	ck_assert_int_eq(tfsm_set(&f, "between", "value"), 0);
	between = f.r.revision;
	ck_assert_int_eq(store_replace_cluster_id(f.store, third_id, 9), 0);
	ck_assert_int_eq(store_revision_jump_now(f.store), 0);
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(history_window(t, 1, &w), 0);
	ck_assert_uint_eq(w.first, between);
	store_abort(t);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {creating, opening_never_replaces_a_store,
	    committing_with_a_journal, writing_the_anchor, reading_the_anchor,
	    a_failed_call_is_not_taken_for_corruption,
	    changing_the_cluster_and_jumping, installing_a_snapshot,
	    an_io_error_in_the_compacted_copy_is_not_fatal, compacting,
	    compacting_beside_a_writer_loses_no_commit, loading,
	    a_commit_reports_an_io_error_and_changes_nothing,
	    a_reader_recovers_from_a_failed_renewal,
	    a_second_recovery_ends_the_history_before_the_first};

	/* Thousands of files are synced. */
	if (!access("/dev/shm", W_OK))
		(void)setenv("TMPDIR", "/dev/shm", 1);
	return RUN_TESTS_WITHIN("store_faults", on_open, on_close, tests);
}
