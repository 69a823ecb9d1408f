// SPDX-License-Identifier: Apache-2.0
/* Tests of the offline restore, and of failing system calls and allocations. */
#include <config.h>

#include "lib/repo_fix.h"

#include <errno.h>
#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

#include "lib/fail.h"
#include "repo/blob_bucket.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/restore/restore.h"
#include "wire/record/api_key.h"

enum { ROUNDS_MAX = 1000 };

/* Return the data directory, or a path in it; valid until the next call. */
static const char *target(const char *name)
{
	static char path[PATH_MAX];

	(void)snprintf(path, sizeof(path), "%s/target%s", fix.dir, name);
	return path;
}

static struct restore_bucket bucket;

static int restore(struct job_progress *progress)
{
	struct recovery_result result;
	struct recovery_point *p;
	int err = fix_point(NEWEST, &p);

	if (err)
		return err;
	err = restore_point(p, target(""),
	    &(struct recovery_opts){.progress = progress}, &bucket, &result,
	    &fix.msg);
	recovery_close(p);
	return err;
}

static void assert_target_is_empty(void)
{
	RUN_MUST(rmdir(target("")) == 0 || errno == ENOENT);
}

static void populate(void)
{
	fix_set(one, "dir/a", "1");
	fix_set_blob("b", tally_bytes_str("a blob"));
}

START_TEST(a_restored_store_is_a_new_cluster_with_the_same_records)
{
	struct job_progress progress = {0};
	struct store_ancestry ancestry;
	struct store_txn *t;
	struct manifest m;
	struct store *s;

	populate();
	m = fix_backup(one);
	fix_set(one, "later", "1");
	OK(restore(&progress));
	ck_assert_uint_eq(progress.done, m.state.entries);
	OK(access(target("/" RECOVERY_BLOBS), F_OK));
	OK(store_open(
	    target("/" RESTORE_STATE), &(struct store_opts){0}, &s, &fix.msg));
	ck_assert_mem_ne(
	    store_cluster_id(s), m.timeline.cluster, STORE_CLUSTER_ID_LEN);
	OK(store_begin_read(s, &t));
	ck_assert(state_hash_eq(&store_state(t)->hash, &m.state.hash));
	ck_assert_uint_gt(
	    store_state(t)->revision, tfsm_state(&one->f).revision);
	ck_assert_uint_eq(store_state(t)->applied_index, 0);
	OK(store_get_ancestry(t, &ancestry));
	ck_assert_uint_eq(ancestry.count, 1);
	ck_assert_mem_eq(
	    ancestry.items[0], m.timeline.cluster, STORE_CLUSTER_ID_LEN);
	ck_assert_uint_eq(store_ancestor_last(&ancestry, 0), m.state.revision);
	store_abort(t);
	store_close(s);
}
END_TEST

START_TEST(a_directory_in_use_is_refused_by_name)
{
	fix_backup(one);
	OK(tally_dir_make(NULL, target("/raft"), 0700, &fix.msg));
	FAILS(restore(NULL), TALLY_ENOTEMPTY);
	SAYS("contains raft");
	OK(rmdir(target("/raft")));
	OK(tally_dir_create(NULL, target("/" RESTORE_TMP), &fix.msg));
	FAILS(restore(NULL), TALLY_ENOTEMPTY);
	SAYS("unfinished restore");
	OK(rmdir(target("/" RESTORE_TMP)));
	OK(restore(NULL));
	FAILS(restore(NULL), TALLY_ENOTEMPTY);
}
END_TEST

START_TEST(a_failed_restore_leaves_nothing)
{
	struct job_progress progress = {0};
	struct tally_buf raw;
	struct manifest m;

	populate();
	m = fix_backup(one);
	job_progress_cancel(&progress);
	FAILS(restore(&progress), TALLY_EINTR);
	assert_target_is_empty();

	fix_flip(fix_chunk_name("a blob").s);
	FAILS(restore(NULL), TALLY_ECORRUPT);
	assert_target_is_empty();
	fix_flip(fix_chunk_name("a blob").s);

	m.state.hash.lane[0] ^= 1;
	tally_buf_init(&raw, SIZE_MAX);
	manifest_encode(&m, tally_bytes("", 0), &raw);
	OK(repo_put(one->repo, &m.timeline, manifest_name(&m).s,
	    tally_buf_bytes(&raw), &fix.msg));
	tally_buf_fini(&raw);
	FAILS(restore(NULL), TALLY_ECORRUPT);
	SAYS("restored state has the hash");
	assert_target_is_empty();
}
END_TEST

START_TEST(the_root_of_an_empty_volume_is_accepted)
{
	fix_backup(one);
	OK(tally_dir_make(NULL, target("/lost+found"), 0700, &fix.msg));
	OK(restore(NULL));
	FAILS(restore_check_target(target("/absent"), &fix.msg), 0);
	FAILS(restore_check_target("/dev/null", &fix.msg), TALLY_ENOTDIR);
}
END_TEST

/* --- scopes */

static void add_api_key(const char *id, const char *tenant)
{
	const struct apikey_record k = {
	    .role = APIKEY_ADMIN, .tenant = tally_bytes_str(tenant)};
	struct cmd op = tfsm_op(CMD_SET, id);
	struct tally_buf record;

	tally_buf_init(&record, SIZE_MAX);
	apikey_record_encode(&k, &record);
	op.space = TALLY_SPACE_AUTH;
	op.tenant = tally_bytes_str(KEY_STORE_TENANT);
	op.value = tally_buf_bytes(&record);
	OK(tfsm_run(&one->f, &op));
	tally_buf_fini(&record);
}

static uint64_t entries_in(const char *tenant, const char *prefix)
{
	struct recovery_result result;

	OK(fix_restore(NEWEST,
	    (struct recovery_opts){
		.tenant = tenant, .prefix = prefix, .may_be_empty = true},
	    &result));
	return result.entries;
}

START_TEST(a_tenant_is_restored_with_its_own_api_keys)
{
	tfsm_tenant(&one->f, "shop");
	fix_set(one, "a", "1");
	add_api_key("0000000000000001", "shop");
	add_api_key("0000000000000002", "shop");
	add_api_key("0000000000000003", "default");
	fix_backup(one);
	ck_assert_uint_eq(entries_in("shop", NULL), 2);
	ck_assert_uint_eq(entries_in("default", NULL), 2);
	ck_assert_uint_eq(entries_in("default", "a"), 1);
	ck_assert_uint_eq(entries_in("absent", NULL), 0);
}
END_TEST

START_TEST(a_prefix_is_restored_with_the_directories_above_it)
{
	struct cmd event = tfsm_op_value(CMD_PUBLISH, "a", "event\n");

	event.space = TALLY_SPACE_EVENTS;
	OK(tfsm_run(&one->f, &event));
	add_api_key("0000000000000001", "default");
	OK(tfsm_do(&one->f, CMD_MKDIR, "a"));
	fix_set(one, "a/b", "1");
	fix_set(one, "a/b2", "1");
	fix_backup(one);
	ck_assert_uint_eq(entries_in("default", "a/b"), 2);
	ck_assert_uint_eq(entries_in(NULL, "a/b"), 2);
	ck_assert_uint_eq(entries_in(NULL, "a/b/c"), 1);
}
END_TEST

START_TEST(the_backup_of_a_tenant_serves_no_other)
{
	struct recovery_point p = {.name = "backup"};
	const char *tenant = NULL;

	OK(recovery_check_tenant(&p, &tenant, &fix.msg));
	ck_assert_ptr_null(tenant);
	p.tenant = "shop";
	OK(recovery_check_tenant(&p, &tenant, &fix.msg));
	ck_assert_str_eq(tenant, "shop");
	OK(recovery_check_tenant(&p, &tenant, &fix.msg));
	tenant = "default";
	FAILS(recovery_check_tenant(&p, &tenant, &fix.msg), TALLY_ENOTFOUND);
}
END_TEST

static void assert_reported(struct restore_facts *f, const char *tenant,
    const char *path, const char *part)
{
	struct json_writer w;
	struct tally_buf json;

	tally_buf_init(&json, SIZE_MAX);
	json_begin(&w, &json);
	restore_facts_put_json(f, one->f.store, tally_bytes_str(tenant),
	    tally_bytes_str(path), 0, &w);
	ck_assert_msg(memmem(json.p, json.len, part, strlen(part)), "%.*s",
	    (int)json.len, json.p);
	tally_buf_fini(&json);
}

START_TEST(a_restore_reports_its_scope_and_each_warning_once)
{
	const struct recovery_point p = {.warning = {"first"}};
	struct restore_facts f = {.entries = 0};

	assert_reported(&f, "", "", "\"all tenants\"");
	assert_reported(&f, "shop", "", "\"tenant shop\"");
	assert_reported(&f, "shop", "a", "\"tenant shop, path a\"");
	restore_facts_set(&f, &p);
	restore_facts_warn(&f, "second");
	restore_facts_set(&f, &p);
	assert_reported(&f, "", "", "\"warning\":\"first; second\"");
}
END_TEST

/* --- blobs in a bucket; here, its objects count as those of the location */

static void use_bucket(bool is_sealed)
{
	fix_use_key(is_sealed ? FIX_SECRET : NULL, NULL);
	populate();
	fix_set_blob("c", tally_bytes_str("another blob"));
	fix_backup(one);
	bucket.key = fix.opts.key;
	OK(object_store_open(
	    fix_path("bucket"), NULL, &bucket.objects, &fix.msg));
}

static void tear_down(void)
{
	object_store_close(bucket.objects);
	bucket = (struct restore_bucket){NULL, NULL};
	fix_close();
}

START_TEST(chunks_are_restored_into_a_bucket_under_the_new_cluster)
{
	struct repo_cluster_hex cluster;
	struct store *s;
	char prefix[BUCKET_NAME_LEN];

	use_bucket(false);
	OK(restore(NULL));
	OK(store_open(
	    target("/" RESTORE_STATE), &(struct store_opts){0}, &s, &fix.msg));
	cluster = repo_cluster_hex(store_cluster_id(s));
	store_close(s);
	for (size_t i = 0; i < 2; i++) {
		bucket_copy_prefix(
		    cluster.s, fix.chunks[i].hash, BLOB_HEX_LEN, prefix);
		ck_assert_uint_eq(fix_count(prefix, NULL), 1);
	}
	ck_assert_int_ne(access(target("/" RECOVERY_BLOBS), F_OK), 0);
}
END_TEST

START_TEST(a_failed_restore_leaves_no_chunks_in_the_bucket)
{
	static const char *const blobs[] = {"a blob", "another blob"};

	use_bucket(true);
	for (size_t i = 0; i < 2; i++) {
		fix_flip(fix_chunk_name(blobs[i]).s);
		FAILS(restore(NULL), TALLY_ECORRUPT);
		fix_flip(fix_chunk_name(blobs[i]).s);
		ck_assert_uint_eq(fix_count("bucket/", NULL),
		    fix_count("bucket/probe", NULL));
	}
}
END_TEST

START_TEST(an_encrypted_bucket_is_not_used_without_its_key)
{
	struct fail_loop loop = {.kinds = FAIL_ALLOC};

	use_bucket(true);
	OK(bucket_attach(bucket.objects, "plain", NULL, &fix.msg));
	FAILS(bucket_attach(bucket.objects, "plain", bucket.key, &fix.msg),
	    TALLY_EAUTH);
	while (fail_next(&loop)) {
		int err;

		fail_begin(&loop);
		err = bucket_attach(bucket.objects, "id", bucket.key, &fix.msg);
		(void)fail_end(&loop);
		FAILS(err, loop.call ? TALLY_ENOMEM : 0);
	}
	FAILS(bucket_attach(bucket.objects, "id", NULL, &fix.msg), TALLY_EAUTH);
	bucket.key = NULL;
	FAILS(restore(NULL), TALLY_EINVAL);
	SAYS("are encrypted");
	assert_target_is_empty();
}
END_TEST

/* --- faults */

enum fault { NO_SPACE, IO_ERROR, NO_MEMORY, FAULTS };

static const int errors[FAULTS] = {TALLY_EFULL, TALLY_EIO, TALLY_ENOMEM};

/* Returns the number of calls that could have failed since the last time. */
static unsigned long inject(enum fault fault, unsigned long n)
{
	return fail_nth(fault == NO_MEMORY ? FAIL_ALLOC : FAIL_FILE_WRITE, n,
	    fault == NO_SPACE ? ENOSPC : EIO);
}

/* Run attempt with each call failing in turn, and then check its result. Some
 * failures are harmless, so a success does not end this. */
static void with_each_fault(int (*attempt)(void), void (*check)(int err))
{
	for (enum fault fault = 0; fault < FAULTS; fault++) {
		unsigned long n = 0, calls;

		if (fault == IO_ERROR && !run_is_full())
			continue; /* it takes the same paths as NO_SPACE */
		do {
			int err;

			RUN_MUST(++n < ROUNDS_MAX);
			*fix.msg.text = '\0';
			(void)inject(fault, n);
			err = attempt();
			calls = inject(fault, 0);
			RUN_MUST_MSG(
			    !err || (err == errors[fault] && *fix.msg.text),
			    "fault %d in call %lu gives %d: %s", (int)fault, n,
			    err, fix.msg.text);
			check(err);
		} while (calls >= n);
		ck_assert_uint_gt(n, 4);
	}
}

static void clear_location(void)
{
	OK(tally_file_remove_tree(NULL, fix.location, &fix.msg));
	fix_restart(one);
}

static int attempt_backup(void)
{
	struct manifest m;

	return fix_try_take(one, (struct snapshot_order){0}, &m);
}

/* A backup that is visible is complete, and one that failed can be repeated. */
static void check_backup(int err)
{
	OK(fix_verify());
	if (err)
		fix_backup(one);
	fix_assert_state(NEWEST, tfsm_state(&one->f));
	clear_location();
}

START_TEST(a_backup_survives_each_fault)
{
	populate();
	with_each_fault(attempt_backup, check_backup);
}
END_TEST

static int attempt_flush(void)
{
	return fix_try_flush(one);
}

static void check_flush(int err)
{
	if (err)
		fix_flush(one);
	ck_assert_uint_eq(journal_writer_view(one->writer)->holes, 0);
	OK(fix_verify());
	fix_assert_state(NEWEST, tfsm_state(&one->f));
	clear_location();
	fix_base(two);
}

START_TEST(the_journal_survives_each_fault)
{
	fix_base(two);
	populate();
	with_each_fault(attempt_flush, check_flush);
}
END_TEST

static int attempt_restore(void)
{
	return restore(NULL);
}

static void check_restore(int err)
{
	if (err) {
		assert_target_is_empty();
		return;
	}
	OK(access(target("/" RESTORE_STATE), F_OK));
	run_rmtree(target(""));
}

START_TEST(a_restore_survives_each_fault)
{
	fix_base(one);
	populate();
	fix_flush(one);
	with_each_fault(attempt_restore, check_restore);
}
END_TEST

/* Make the kernel fail a write in the middle of a file. */
static int with_small_files(int (*attempt)(void))
{
	struct rlimit old, small;
	int err;

	OK(getrlimit(RLIMIT_FSIZE, &old));
	small = (struct rlimit){100000, old.rlim_max};
	(void)signal(SIGXFSZ, SIG_IGN);
	OK(setrlimit(RLIMIT_FSIZE, &small));
	err = attempt();
	OK(setrlimit(RLIMIT_FSIZE, &old));
	return err;
}

START_TEST(a_partial_write_leaves_nothing)
{
	static char value[200000];

	fix.opts.level = 0;
	fix_restart(one);
	memset(value, 'x', sizeof(value) - 1);
	fix_set(one, "a", value);
	FAILS(with_small_files(attempt_backup), TALLY_EIO);
	SAYS("File too large");
	ck_assert_uint_eq(fix_count("", NULL), 0);
	fix_backup(one);
	ck_assert_int_ne(with_small_files(attempt_restore), 0);
	assert_target_is_empty();
	OK(restore(NULL));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    a_restored_store_is_a_new_cluster_with_the_same_records,
	    a_directory_in_use_is_refused_by_name,
	    a_failed_restore_leaves_nothing,
	    the_root_of_an_empty_volume_is_accepted,
	    a_tenant_is_restored_with_its_own_api_keys,
	    a_prefix_is_restored_with_the_directories_above_it,
	    the_backup_of_a_tenant_serves_no_other,
	    a_restore_reports_its_scope_and_each_warning_once,
	    chunks_are_restored_into_a_bucket_under_the_new_cluster,
	    a_failed_restore_leaves_no_chunks_in_the_bucket,
	    an_encrypted_bucket_is_not_used_without_its_key,
	    a_backup_survives_each_fault, the_journal_survives_each_fault,
	    a_restore_survives_each_fault, a_partial_write_leaves_nothing};

	return RUN_TESTS_WITHIN("repo_restore", fix_open, tear_down, tests);
}
