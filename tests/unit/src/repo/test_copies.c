// SPDX-License-Identifier: Apache-2.0
/* One random workload of all commands goes through every way in which state is
 * copied, and each copy must equal the original:
 *
 *     archive     a replay of sampled revisions, and the verification of all
 *     backup      full, incremental and of one tenant; stored and downloaded
 *     snapshot    a replica that starts from one, and then follows the log
 *     compaction  of a store whose writer continues
 *     past read   every entry of every revision that the history retains
 *     revert      and both kinds of restore, within lib/workload.c
 *     dump        its records here, and the daemon in tests/integ/copies.sh
 *
 * For that script, TEST_COPIES_KEEP names a directory that receives the
 * repository. */
#include <config.h>

#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/audit.h"
#include "lib/workload.h"
#include "repo/snapshot/filter.h"
#include "repo/tar/tar.h"
#include "wire/api/dump.h"
#include "wire/record/stage.h"

enum { STEPS_MIN = 500, STEPS_MAX = 20000, BACKUPS_MAX = 12, SAMPLES = 25 };

#define PATH_OF(key)                                                           \
	(key).p[0], (int)entry_key_path(key).len, entry_key_path(key).p

static struct backup {
	struct manifest manifest;
	struct tally_buf records;
	uint8_t voters;
} backups[BACKUPS_MAX];
static size_t backup_count;
static size_t past_entries;

static uint64_t revision(void)
{
	return tfsm_state(&one->f).revision;
}

static void capture(struct store *store, struct tally_buf *out)
{
	struct store_txn *t;

	tally_buf_init(out, SIZE_MAX);
	OK(store_begin_read(store, &t));
	workload_capture(t, out);
	store_abort(t);
}

/* --- archives and backups */

/* A built-in tenant gets its record without a revision, so the archive may have
 * it later. Until then, it has nothing but its ID. */
static bool is_blank_tenant(struct tally_bytes key, struct tally_bytes record)
{
	uint8_t blank[TENANT_RECORD_MAX];
	struct fsm_tenant t;

	return !key.p[0] && !fsm_tenant_decode(record, &t) &&
	       tally_bytes_eq(record,
		   fsm_tenant_encode(&(struct fsm_tenant){.id = t.id}, blank));
}

/* Check that copy has exactly the records of original that
 * the filter accepts. */
static void must_equal(const char *name, const struct tally_buf *copy,
    const struct tally_buf *original, struct record_filter filter)
{
	struct tally_reader a = tally_reader(original->p, original->len);
	struct tally_reader b = tally_reader(copy->p, copy->len);
	struct tally_bytes key, record, copied_key, copied;

	while (stage_keyed_take(&a, &key, &record)) {
		struct tally_reader next = b;

		if (!record_filter_accepts(&filter,
			key.p[0] ? STORE_ENTRY : STORE_TENANT,
			key.p[0] ? key : entry_key_path(key), record))
			continue;
		if (stage_keyed_take(&next, &copied_key, &copied) &&
		    tally_bytes_eq(key, copied_key) &&
		    tally_bytes_eq(record, copied))
			b = next;
		else
			RUN_MUST_MSG(is_blank_tenant(key, record),
			    "%s gets %d:%.*s wrong", name, PATH_OF(key));
	}
	RUN_MUST_MSG(!b.left, "%s has additional records", name);
}

/* Restore p with its chunks, which are checked against their hashes, both as it
 * is and as a new cluster. This closes p. */
static void check_point(const char *name, struct recovery_point *p,
    const struct tally_buf *original, const char *tenant, uint8_t voter_count)
{
	for (int is_new = 0; is_new < 2; is_new++) {
		const struct recovery_opts opts = {.is_new_cluster = is_new,
		    .on_chunk = is_new ? NULL : recovery_discard_chunk};
		struct recovery_result result;
		char *dir = run_tmpdir();
		struct tally_buf copy;
		struct store_txn *t;
		struct store *store;
		const char *wrong;

		RUN_MUST_MSG(
		    !recovery_materialize(p, dir, &opts, &result, &fix.msg),
		    "%s: %s", name, fix.msg.text);
		RUN_MUST(!result.lost_chunks);
		OK(store_open(dir, &(struct store_opts){0}, &store, &fix.msg));
		capture(store, &copy);
		if (!is_new)
			must_equal(name, &copy, original,
			    (struct record_filter){.tenant = tenant});
		OK(store_begin_read(store, &t));
		wrong = audit_txn(t);
		RUN_MUST_MSG(!wrong, "%s: %s", name, wrong);
		RUN_MUST(!voter_count || store_state(t)->voters == voter_count);
		store_abort(t);
		tally_buf_fini(&copy);
		store_close(store);
		run_rmtree(dir);
		free(dir);
	}
	recovery_close(p);
}

static void check_archive(uint64_t at, uint8_t voter_count)
{
	struct recovery_point *p;
	char name[64];

	(void)snprintf(name, sizeof(name), "the archive at %" PRIu64, at);
	if (!workload_state(at))
		return;
	OK(fix_point(AT_REVISION(at), &p));
	check_point(name, p, workload_state(at), NULL, voter_count);
}

static void take_backup(void)
{
	struct backup *b = &backups[backup_count++];

	capture(one->f.store, &b->records);
	b->voters = tfsm_state(&one->f).voters;
	b->manifest =
	    fix_take(one, (struct snapshot_order){
			      .layers_max = workload_pick(3) ? SIZE_MAX : 1,
			      .tenant = backup_count % 4 ? NULL : "default"});
}

static struct recovery_point *download(const struct manifest *m)
{
	char *path = tally_format("%s/%s.tar", fix.dir, m->id);
	struct recovery_point *p;
	struct tar_export *tar;
	struct tally_buf data;

	tally_buf_init(&data, SIZE_MAX);
	OK(tar_export_open(one->repo, m, &tar, &fix.msg));
	OK(tar_export_read(tar, 0, m->size, &data, &fix.msg));
	tar_export_close(tar);
	OK(tally_file_put(
	    fix.dir, strrchr(path, '/') + 1, tally_buf_bytes(&data)));
	OK(repo_file_point(NULL, path, &fix.opts, &p, &fix.msg));
	tally_buf_fini(&data);
	free(path);
	return p;
}

static void check_backup(struct backup *b)
{
	const struct manifest *m = &b->manifest;
	const char *tenant = *m->tenant ? m->tenant : NULL;
	struct recovery_point *p;

	OK(fix_point(NAMED(m->id), &p));
	check_point("a backup", p, &b->records, tenant, b->voters);
	check_point("a download", download(m), &b->records, tenant, b->voters);
	tally_buf_fini(&b->records);
}

/* --- snapshots */

static void on_entry(struct tfsm *f, struct tally_bytes entry)
{
	(void)f;
	OK(tfsm_apply(&two->f, entry, 1, NULL));
}

static int on_bytes(const void *p, size_t len, void *fd)
{
	return tally_file_write(*(int *)fd, tally_bytes(p, len));
}

static void check_replica(void)
{
	uint8_t a[AUDIT_DIGEST_LEN], b[AUDIT_DIGEST_LEN];

	audit_digest(one->f.store, a);
	audit_digest(two->f.store, b);
	RUN_MUST_MSG(!memcmp(a, b, sizeof(a)), "the replicas differ");
}

static void send_snapshot(void)
{
	char *dir = tally_format("%s/" STORE_NEW_DIR, two->f.dir);
	char *file = tally_format("%s/data.mdb", dir);
	int fd;

	if (one->f.on_entry)
		check_replica();
	(void)mkdir(dir, 0700);
	OK(tally_file_open(NULL, file, O_WRONLY | O_CREAT, &fd, &fix.msg));
	OK(store_copy(one->f.store, workload_pick(2), on_bytes, &fd));
	OK(close(fd));
	OK(store_swap(two->f.store, 0, &fix.msg));
	two->f.index = one->f.index;
	one->f.on_entry = on_entry;
	free(file);
	free(dir);
}

/* Either replica may continue the archive from its own journal. */
static void archive(void)
{
	two->f.now_ns = one->f.now_ns;
	fix_flush(one->f.on_entry && workload_pick(2) ? two : one);
}

/* --- compaction */

/* Like audit_digest, but include the journal. */
static void digest_store(struct store *s, uint8_t out[AUDIT_DIGEST_LEN])
{
	struct tally_buf all = tally_buf(SIZE_MAX);
	struct journal_position start = {0};
	struct store_txn *t;

	OK(store_begin_read(s, &t));
	OK(store_journal_read(t, &start, SIZE_MAX, &all));
	audit_digest_txn(t, out);
	store_abort(t);
	tally_buf_put(&all, out, AUDIT_DIGEST_LEN);
	OK(crypto_generichash(out, AUDIT_DIGEST_LEN, all.p, all.len, NULL, 0));
	tally_buf_fini(&all);
}

static bool is_in_job;

static int on_writer_call(store_job_fn job, void *job_arg, void *arg)
{
	uint8_t before[AUDIT_DIGEST_LEN], after[AUDIT_DIGEST_LEN];

	(void)arg;
	fix_flush(one); /* so that the next commit trims the journal */
	for (unsigned steps = workload_pick(20); steps > 0; steps--)
		workload_step();
	digest_store(one->f.store, before);
	is_in_job = true;
	OK(job(one->f.store, job_arg));
	is_in_job = false;
	digest_store(one->f.store, after);
	RUN_MUST_MSG(!memcmp(before, after, sizeof(after)),
	    "the compacted store differs");
	return 0;
}

/* This writes during the copy of the snapshot, and within the rounds. */
static int on_writer_check(void *arg)
{
	(void)arg;
	if (!is_in_job)
		workload_step();
	return 0;
}

static void compact(void)
{
	OK(store_compact(one->f.store,
	    &(struct store_writer){on_writer_call, on_writer_check, NULL}));
}

/* --- past reads */

/* The collector must spare the chunks of a blob that can still be read. */
static void check_retained(const struct entry *e, const struct tally_buf *kept)
{
	struct blob_list list = {0};

	if (e->is_blob)
		OK(blob_list_decode(e->value, &list));
	for (size_t i = 0; i < list.n; i++)
		RUN_MUST_MSG(
		    memmem(kept->p, kept->len, list.hashes + i * BLOB_HASH_LEN,
			BLOB_HASH_LEN),
		    "a chunk of revision %" PRIu64 " is not retained",
		    e->revision);
}

static void check_past_space(struct store_txn *t, struct history_view *view,
    enum tally_space space, bool is_complete, const struct tally_buf *kept)
{
	const struct tally_buf *state = workload_state(view->revision);
	struct tally_reader in = tally_reader(state->p, state->len);
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes low =
	    entry_key(buf, space, view->tenant, tally_bytes_str(""));
	struct tally_bytes key, record, found;
	struct history_window window;
	struct history_iter it;
	int err;

	OK(history_window(t, view->tenant, &window));
	if (view->revision == window.last)
		window.gaps.len = 0;
	OK(history_iter_open(t, view, low, &it));
	err = history_iter_seek(&it, low, &found);
	while (stage_keyed_take(&in, &key, &record)) {
		struct entry was, e;

		if (!tally_bytes_starts(key, low) ||
		    history_gaps_until(window.gaps, entry_key_path(key)) >
			view->revision)
			continue;
		OK(entry_decode(record, &was));
		RUN_MUST_MSG(!err && tally_bytes_eq(found, key),
		    "a listing at %" PRIu64 " lacks %d:%.*s", view->revision,
		    PATH_OF(key));
		err = history_iter_entry(&it, HISTORY_CONTENTS, &e);
		/* A purge also removes the contents under other names. */
		if (err != TALLY_ERANGE || is_complete) {
			RUN_MUST_MSG(!err && stage_entry_eq(&e, &was) &&
					 e.ino == was.ino,
			    "a read at %" PRIu64 " gets %d:%.*s wrong (%s)",
			    view->revision, PATH_OF(key), tally_err_name(err));
			check_retained(&e, kept);
		}
		past_entries++;
		err = history_iter_next(&it, &found);
	}
	RUN_MUST_MSG(err == TALLY_ENOTFOUND,
	    "a read at %" PRIu64 " has additional entries", view->revision);
	history_iter_close(&it);
}

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *hashes)
{
	recovery_record_chunks(db, key, value, hashes);
	return 0;
}

static void check_past(const char *name)
{
	const bool is_complete = strcmp(name, "default") == 0;
	struct history_window window;
	struct fsm_tenant tenant;
	struct tally_buf kept;
	struct store_txn *t;

	tally_buf_init(&kept, SIZE_MAX);
	OK(store_begin_read(one->f.store, &t));
	OK(recovery_scan_store(t, on_record, &kept, &fix.msg));
	OK(history_chunks(t, &kept));
	OK(tenant_get(t, tally_bytes_str(name), &tenant));
	OK(history_window(t, tenant.id, &window));
	for (uint64_t at = window.first; tenant.id && at <= window.last; at++) {
		struct history_view view;

		if (!workload_state(at))
			continue;
		OK(history_view_open(t, tenant.id, at, &view));
		check_past_space(
		    t, &view, TALLY_SPACE_KEYS, is_complete, &kept);
		check_past_space(
		    t, &view, TALLY_SPACE_BLOBS, is_complete, &kept);
		history_view_close(&view);
	}
	store_abort(t);
	tally_buf_fini(&kept);
}

/* --- dumps */

static void check_dump(void)
{
	const struct tally_buf *state = workload_state(revision());
	struct tally_reader in = tally_reader(state->p, state->len);
	struct tally_bytes key, record;
	struct dump_decoder decoder;
	struct tally_buf text;

	dump_decoder_init(&decoder);
	tally_buf_init(&text, SIZE_MAX);
	while (stage_keyed_take(&in, &key, &record)) {
		struct dump_record was, r;
		struct entry e;

		if (key.p[0] != TALLY_SPACE_KEYS &&
		    key.p[0] != TALLY_SPACE_BLOBS)
			continue;
		OK(entry_decode(record, &e));
		dump_describe(key.p[0], entry_key_path(key), &e, &was);
		tally_buf_reset(&text);
		dump_encode(&was, &text);
		OK(dump_decode(
		    &decoder, tally_bytes(text.p, text.len - 1), &r, &fix.msg));
		RUN_MUST_MSG(
		    r.kind == e.kind && r.mode == e.mode && r.uid == e.uid &&
			r.gid == e.gid && r.mtime_ns == e.mtime_ns &&
			r.rdev == was.rdev &&
			r.expires_at_ms == was.expires_at_ms &&
			tally_bytes_eq(r.key, entry_key_path(key)) &&
			(e.is_blob ? r.size == e.blob_size
				   : tally_bytes_eq(r.value, was.value)),
		    "the dump gets %d:%.*s wrong", PATH_OF(key));
	}
	tally_buf_fini(&text);
	dump_decoder_fini(&decoder);
}

/* --- the test */

static bool sometimes(unsigned one_in)
{
	return !workload_pick(one_in);
}

static void copy_at_random(void)
{
	if (sometimes(8))
		archive();
	if (sometimes(100)) {
		archive();
		fix_base(one);
	}
	if (sometimes(60) && backup_count < BACKUPS_MAX - 1)
		take_backup();
	if (sometimes(100))
		send_snapshot();
	if (sometimes(100)) /* which merges segments, and collects chunks */
		(void)fix_keep(one);
	if (sometimes(20))
		check_dump();
	if (sometimes(100))
		check_past(workload_tenants[workload_pick(2)]);
}

START_RANDOM_TEST(every_copy_of_a_random_workload_is_exact, 2, 5)
{
	const char *keep = getenv("TEST_COPIES_KEEP");

	workload_open(run_seed());
	if (sometimes(2) && !keep)
		fix_use_key(FIX_SECRET, NULL);
	backup_count = past_entries = 0;
	fix_base(one);
	for (int step = 0; step < STEPS_MIN || workload_missing(); step++) {
		RUN_MUST_MSG(step < STEPS_MAX, "the workload lacks: %s",
		    workload_missing());
		workload_step();
		if (step == STEPS_MIN / 2)
			send_snapshot();
		if (revision() && step < STEPS_MIN && step % 100 == 99)
			compact();
		if (revision())
			copy_at_random();
	}
	/* The journal has the number of voters only with a revision. */
	for (const uint64_t last = revision(); revision() == last;)
		workload_step();
	take_backup();
	fix_flush(one);
	tfsm_audit(&one->f);
	check_replica();
	check_dump();
	check_past(workload_tenants[0]);
	check_past(workload_tenants[1]);
	ck_assert_uint_gt(past_entries, 0);
	OK(fix_verify());
	check_archive(revision(), tfsm_state(&one->f).voters);
	for (int i = 0; i < SAMPLES; i++)
		check_archive(workload_pick(revision()), 0);
	for (size_t i = 0; i < backup_count; i++)
		check_backup(&backups[i]);
	if (keep)
		OK(rename(fix.location, keep));
	workload_close();
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {every_copy_of_a_random_workload_is_exact};

	return RUN_TESTS_WITHIN("copies", fix_open, fix_close, tests);
}
