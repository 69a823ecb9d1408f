// SPDX-License-Identifier: Apache-2.0
/* Repeats each operation on a repository with each of its requests, allocations
 * and calls of LMDB disturbed in turn. Whatever happens:
 *
 * - it reports the cause, or has exactly the right result;
 * - every promised state can still be restored, and all backups are intact;
 * - a second attempt succeeds. */
#include <config.h>

#include "lib/repo_history.h"

#include <errno.h>

#include "lib/fail.h"
#include "repo/retention/describe.h"
#include "repo/lock.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/tar/tar.h"

enum { STATES_MAX = 4096, ANY_ERROR = 1 };

static const struct fault {
	const char *name;
	enum mishap mishap;
	unsigned calls; /* see fail.h */
	int error;      /* with which the operation may fail */
} faults[] = {{"a refusal", MISHAP_REFUSED, 0, TALLY_ECONN},
    {"a lost response", MISHAP_UNANSWERED, 0, TALLY_ECONN},
    {"an outage", MISHAP_OUTAGE, 0, TALLY_ECONN},
    {"a full location", MISHAP_FULL, 0, TALLY_EFULL},
    {"a cancellation", MISHAP_CANCELLED, 0, TALLY_EINTR},
    {"a garbled response", MISHAP_GARBLED, 0, ANY_ERROR},
    {"an absent volume", MISHAP_UNMOUNTED, 0, ANY_ERROR},
    {"a stall", MISHAP_STALLED, 0, ANY_ERROR},
    {"a lack of memory", MISHAP_NONE, FAIL_ALLOC, TALLY_ENOMEM},
    {"a local I/O error", MISHAP_NONE, FAIL_LMDB | FAIL_FILE, TALLY_EIO}};

struct operation {
	int (*run)(void);
	void (*prepare)(void); /* optional, before each round */
	void (*check)(void);   /* optional, of the location after a success */
	/* Replaces the check of the promises. */
	void (*invariant)(void);
	/* It has so many steps that most faults need TEST_FULL. */
	bool is_long;
};

static const struct fault *fault;
static unsigned long nth;
static uint64_t seen[STATES_MAX];
static size_t seen_count;

#define EXPECT(cond)                                                           \
	RUN_MUST_MSG(cond, "after %s at call %lu: %s: %s", fault->name, nth,   \
	    #cond, fix.msg.text)

/* Most rounds leave the same objects, which need only one check. */
static bool is_new_state(bool is_done)
{
	const uint64_t hash = memory_hash() + is_done;

	for (size_t i = 0; i < seen_count; i++)
		if (seen[i] == hash)
			return false;
	RUN_MUST(seen_count < STATES_MAX);
	seen[seen_count++] = hash;
	return true;
}

static void check_promises(void)
{
	for (enum promise_name p = 0; p < PROMISES; p++)
		EXPECT(history_read_promise(p) == 0);
	EXPECT(fix_verify() == 0);
}

static void check_location(const struct operation *op, bool is_done)
{
	/* Only wrong responses may cause reports of damage. The records of
	 * objects remain here, since they must not prevent a restore. */
	if (fault->error == ANY_ERROR)
		memory_remove("/corrupt");
	else
		EXPECT(!table_count(&memory.objects, "damaged/"));
	EXPECT(!table_count(&memory.objects, "/corrupt"));
	if (!is_new_state(is_done))
		return;
	(op->invariant ? op->invariant : check_promises)();
	if (is_done && op->check)
		op->check();
}

/* Wait until all locks are stale, and then prune and collect. */
static void overtake(void)
{
	fix_reconnect(two);
	fix_keep(two);
	fix.now_ms += LOCK_STALE_MS;
	fix_keep(two);
}

/* Returns false if the operation makes fewer than nth calls. */
static bool run_round(const struct operation *op)
{
	bool has_struck;
	int err;

	memory_rewind();
	if (op->prepare)
		op->prepare();
	*fix.msg.text = '\0';
	memory_disturb(fault->mishap, nth);
	(void)fail_nth(fault->calls, nth, EIO);
	err = op->run();
	has_struck = fail_nth(0, 0, 0) >= nth;
	has_struck |= memory_calm();
	RUN_MUST_MSG(
	    !err || (has_struck && *fix.msg.text &&
			(err == fault->error || fault->error == ANY_ERROR)),
	    "%s at call %lu gives %s: %s", fault->name, nth,
	    tally_err_name(err), fix.msg.text);
	check_location(op, !err && fault->error != ANY_ERROR);
	if (err || op->check) {
		EXPECT(op->run() == 0);
		check_location(op, true);
	}
	return has_struck;
}

static void with_each_fault(struct operation op)
{
	unsigned long rounds = 0;

	seen_count = 0;
	memory.other_node = overtake;
	for (size_t i = 0; i < sizeof(faults) / sizeof(*faults); i++) {
		fault = &faults[i];
		if (op.is_long && fault->mishap != MISHAP_UNANSWERED &&
		    !run_is_full())
			continue;
		for (nth = 1; run_round(&op); nth++)
			rounds++;
	}
	ck_assert_uint_gt(rounds, 10);
}

/* A key adds steps that can fail, and removes none. */
static void set_up(void)
{
	memory_open();
	fix_use_key(FIX_SECRET, NULL);
	history_write();
}

/* --- writing */

static struct snapshot_order order;

static int take(void)
{
	struct manifest m;

	return fix_try_take(one, order, &m);
}

static void check_newest(void)
{
	EXPECT(history_read(NEWEST, &history.now) == 0);
}

START_TEST(a_full_backup_survives_each_fault)
{
	order = (struct snapshot_order){.label = "new", .yields = true};
	with_each_fault((struct operation){take, .check = check_newest});
}
END_TEST

START_TEST(a_delta_survives_each_fault)
{
	order = (struct snapshot_order){.layers_max = SIZE_MAX};
	fix.opts.rate_limit = 100;
	with_each_fault((struct operation){take, .check = check_newest});
}
END_TEST

static void check_archived(void)
{
	EXPECT(journal_writer_view(one->writer)->holes == 0);
	EXPECT(history_read(AT_TIME(one->f.now_ns + 1), &history.now) == 0);
}

START_TEST(archiving_survives_each_fault)
{
	with_each_fault(
	    (struct operation){history_archive, .check = check_archived});
}
END_TEST

/* --- maintenance */

static void open_archive(void)
{
	OK(history_archive());
}

/* A lock that could not be deleted delays the collector until it is stale. */
static int keep(void)
{
	int err = fix_try_keep(one);

	if (err || !table_count(&memory.objects, "/lock-"))
		return err;
	fix.now_ms += LOCK_STALE_MS;
	return fix_try_keep(one);
}

static bool has_chunk(const char *text)
{
	return table_find(&memory.objects, fix_chunk_name(text).s);
}

static void check_pruned(void)
{
	EXPECT(fix_resolve(NAMED(history.expired.id)) == TALLY_ENOTFOUND);
	EXPECT(fix_resolve(AT_REVISION(2)) == TALLY_ERANGE);
	EXPECT(!has_chunk("expires"));
	check_newest();
}

START_TEST(pruning_and_collection_survive_each_fault)
{
	open_archive();
	memory_save();
	with_each_fault((struct operation){
	    keep, .prepare = open_archive, .check = check_pruned});
}
END_TEST

static void check_base(void)
{
	EXPECT(fix_keep(one)->base_revision == history.now.revision);
	check_newest();
}

START_TEST(a_new_base_survives_each_fault)
{
	open_archive();
	fix_keep(one);
	fix.limits = (struct repo_limits){.base_every_ns = 1};
	memory_save();
	with_each_fault((struct operation){
	    keep, .prepare = open_archive, .check = check_base});
}
END_TEST

static void check_merged(void)
{
	/* A full location postpones the merge without an error. */
	EXPECT(table_count(&memory.objects, "journal/1/") > 0 ||
	       fault->mishap == MISHAP_FULL);
	check_newest();
}

/* Only the node that wrote the last segment merges. */
static void write_last_segment(void)
{
	open_archive();
	RUN_MUST(journal_writer_view(one->writer)->role == WRITER_WRITING);
}

START_TEST(merging_segments_survives_each_fault)
{
	for (int i = 0; i < MERGE_SEGMENTS; i++) {
		open_archive();
		fix_set(one, "c", "1");
		history.now = tfsm_state(&one->f);
	}
	fix.limits = (struct repo_limits){.base_every_ns = INT64_MAX};
	memory_save();
	with_each_fault((struct operation){keep, .prepare = write_last_segment,
	    .check = check_merged, .is_long = true});
}
END_TEST

static int delete_expired(void)
{
	struct catalog c = {NULL, 0};
	int err = catalog_load(one->repo, &c, &fix.msg);

	if (!err)
		err = backup_delete(one->repo, &c, &history.expired, &fix.msg);
	catalog_fini(&c);
	return err;
}

static void check_deleted(void)
{
	EXPECT(!table_count(&memory.objects, history.expired.id));
}

START_TEST(a_deletion_survives_each_fault)
{
	with_each_fault(
	    (struct operation){delete_expired, .check = check_deleted});
}
END_TEST

/* --- reading */

static int read_delta(void)
{
	return history_read_promise(DELTA_BACKUP);
}

static int read_label(void)
{
	return history_read_promise(FULL_BACKUP);
}

static int read_newest(void)
{
	return history_read(NEWEST, &history.promises[LAST_REVISION].state);
}

START_TEST(reading_a_backup_survives_each_fault)
{
	with_each_fault((struct operation){.run = read_delta});
	with_each_fault((struct operation){.run = read_label});
}
END_TEST

START_TEST(a_replay_survives_each_fault)
{
	with_each_fault((struct operation){.run = read_newest});
}
END_TEST

START_TEST(verification_survives_each_fault)
{
	with_each_fault((struct operation){.run = history_verify});
}
END_TEST

/* The result of the first, undisturbed run of an operation. */
static struct tally_buf expected;

static bool is_expected(const struct tally_buf *result)
{
	if (!expected.p) {
		tally_buf_init(&expected, SIZE_MAX);
		tally_buf_put(&expected, result->p, result->len);
	}
	return tally_bytes_eq(
	    tally_buf_bytes(result), tally_buf_bytes(&expected));
}

static int export(void)
{
	const struct manifest *m = &history.promises[DELTA_BACKUP].backup;
	struct tar_export *e;
	struct tally_buf file;
	int err = tar_export_open(one->repo, m, &e, &fix.msg);

	tally_buf_init(&file, SIZE_MAX);
	if (!err)
		err = tar_export_read(e, 0, SIZE_MAX, &file, &fix.msg);
	EXPECT(err || is_expected(&file));
	tar_export_close(e);
	tally_buf_fini(&file);
	return err;
}

START_TEST(an_export_survives_each_fault)
{
	OK(export());
	with_each_fault((struct operation){.run = export});
}
END_TEST

static bool contains(const struct tally_buf *b, const char *text)
{
	return memmem(b->p, b->len, text, strlen(text));
}

/* A description contains the failures of its sites. */
static int describe(void)
{
	const struct manifest *head = &history.promises[DELTA_BACKUP].backup;
	const struct describe_opts opts = {
	    .cluster = head->timeline.cluster, .key_file = "key"};
	struct repo_site site = {
	    .name = "site", .repo = one->repo, .has_head = true};
	struct json_writer w;
	struct tally_buf json;
	int err = catalog_load(site.repo, &site.catalog, &fix.msg);

	memcpy(site.head, fix.last_id, sizeof(site.head));
	tally_buf_init(&json, SIZE_MAX);
	json_begin(&w, &json);
	if (!err)
		err = describe_sites(&site, 1, &opts, &w, &fix.msg);
	if (!err)
		err = repo_buf_error(&json, &fix.msg);
	if (!err && !is_expected(&json)) {
		EXPECT(fault->error == ANY_ERROR ||
		       contains(&json, "\"unreachable\"") ||
		       contains(&json, "\"error\""));
		EXPECT(fault->error == ANY_ERROR ||
		       contains(&json, "\"damaged\":false"));
	}
	tally_buf_fini(&json);
	catalog_fini(&site.catalog);
	return err;
}

START_TEST(a_description_survives_each_fault)
{
	OK(describe());
	with_each_fault((struct operation){.run = describe});
}
END_TEST

/* --- data files */

static char *path;

static int read_file(void)
{
	struct recovery_point *p;
	int err = repo_file_point(NULL, path, &fix.opts, &p, &fix.msg);

	if (err)
		return err;
	err = snapshot_check_point(p, &fix.msg);
	recovery_close(p);
	return err;
}

START_TEST(reading_a_data_file_survives_each_fault)
{
	OK(export());
	OK(tally_file_put(fix.dir, "data", tally_buf_bytes(&expected)));
	path = tally_format("%s/data", fix.dir);
	with_each_fault((struct operation){.run = read_file});
	free(path);
}
END_TEST

static void check_delta(void)
{
	EXPECT(read_delta() == 0);
}

START_TEST(reading_a_copied_data_file_survives_each_fault)
{
	const char *id = history.promises[DELTA_BACKUP].backup.id;

	OK(export());
	table_clear(&memory.objects);
	table_put(&memory.objects, backup_file_name(id, "data").s,
	    tally_buf_bytes(&expected));
	table_put(&memory.objects, backup_file_name(id, "manifest.json").s,
	    tally_bytes_str("{}"));
	memory_save();
	with_each_fault(
	    (struct operation){read_delta, .invariant = check_delta});
}
END_TEST

/* --- a copied data file, which here belongs to another cluster */

static struct manifest sample;

static void add_sample(void)
{
	fix.opts.allows_plaintext = true;
	history_add_file(SAMPLE_ID, SAMPLE_FILE);
	OK(repo_file_describe(one->repo->objects, SAMPLE_ID "/data", &fix.opts,
	    &sample, &fix.msg));
}

/* The chunks take too long to read in every round. */
static int read_sample(void)
{
	struct recovery_point *p;
	int err = fix_point(NAMED(SAMPLE_ID), &p);

	if (err)
		return err;
	err = snapshot_check_point(p, &fix.msg);
	recovery_close(p);
	return err;
}

static void check_sample(void)
{
	EXPECT(read_sample() == 0);
}

static int verify_sample(void)
{
	struct manifest m = sample;

	return snapshot_verify(one->repo, &m, &fix.msg);
}

START_TEST(verifying_a_copied_file_survives_each_fault)
{
	table_clear(&memory.objects);
	add_sample();
	with_each_fault(
	    (struct operation){verify_sample, .invariant = check_sample});
}
END_TEST

static int purge(void)
{
	uint64_t bytes;

	return repo_purge_cluster(one->repo, history.expired.timeline.cluster,
	    false, &bytes, &fix.msg);
}

static void check_purged(void)
{
	EXPECT(!table_count(&memory.objects,
	    repo_cluster_hex(history.expired.timeline.cluster).s));
}

START_TEST(a_purge_spares_other_clusters_at_each_fault)
{
	add_sample();
	with_each_fault((struct operation){
	    purge, .check = check_purged, .invariant = check_sample});
}
END_TEST

static void tear_down(void)
{
	tally_buf_fini(&expected);
	memory_close();
}

int main(void)
{
	const TTest *tests[] = {a_full_backup_survives_each_fault,
	    a_delta_survives_each_fault, archiving_survives_each_fault,
	    pruning_and_collection_survive_each_fault,
	    a_new_base_survives_each_fault,
	    merging_segments_survives_each_fault,
	    a_deletion_survives_each_fault,
	    reading_a_backup_survives_each_fault, a_replay_survives_each_fault,
	    verification_survives_each_fault, an_export_survives_each_fault,
	    a_description_survives_each_fault,
	    reading_a_data_file_survives_each_fault,
	    reading_a_copied_data_file_survives_each_fault,
	    verifying_a_copied_file_survives_each_fault,
	    a_purge_spares_other_clusters_at_each_fault};

	return RUN_TESTS_WITHIN("repo_faults", set_up, tear_down, tests);
}
