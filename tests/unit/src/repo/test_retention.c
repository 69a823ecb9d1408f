// SPDX-License-Identifier: Apache-2.0
/* Tests of retention, merging, collection and locks. */
#include <config.h>

#include "lib/repo_fix.h"

#include <unistd.h>

#include "repo/lock.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/journal/segment_priv.h"

static void set_blob(const char *key, const char *text)
{
	fix_set_blob(key, tally_bytes_str(text));
}

static bool has_chunk(const char *text)
{
	return access(fix_path(fix_chunk_name(text).s), F_OK) == 0;
}

START_TEST(the_archive_loses_only_what_expired_bases_need)
{
	tally_nsec second_ns;

	fix_base(one);
	set_blob("kept", "1");
	set_blob("replaced", "2");
	set_blob("replaced", "3");
	fix_flush(one);
	second_ns = fix_base(one).created_ns;
	set_blob("replaced", "4");
	fix_flush(one);
	fix_base(one);
	fix_set(one, "a", "1");
	fix_flush(one);

	fix.limits.archive_max_age_ns = one->f.now_ns - second_ns + 1;
	fix_keep(one);
	fix_assert_ranges("0-5 ");
	ck_assert(has_chunk("2"));
	fix.limits.archive_max_age_ns--;
	ck_assert_str_eq(fix_keep(one)->short_window.text, "");
	fix_assert_ranges("3-5 ");
	ck_assert(has_chunk("1") && !has_chunk("2") && has_chunk("3"));
	FAILS(fix_resolve(AT_REVISION(2)), TALLY_ERANGE);
	FAILS(fix_resolve(AT_REVISION(3)), 3);

	fix.limits.archive_max_bytes = 1;
	ck_assert_str_ne(fix_keep(one)->short_window.text, "");
	ck_assert_uint_eq(fix_keep(one)->holes, 0);
	fix_assert_ranges("4-5 ");
	ck_assert(has_chunk("1") && !has_chunk("3") && has_chunk("4"));
	OK(fix_verify());

	/* A node that was away continues at the end. */
	fix_flush(two);
	ck_assert_uint_eq(journal_writer_view(two->writer)->archived, 5);
}
END_TEST

/* The first backup of a day expires only once a later day has one. */
static void pass_a_day(void)
{
	tfsm_sleep_ms(&one->f, 86400 * MS_PER_S);
}

START_TEST(a_delta_outlives_its_parent)
{
	set_blob("a", "1");
	fix_backup(one);
	pass_a_day();
	set_blob("b", "2");
	fix_delta(one);
	fix.limits.keep = 1;
	fix_keep(one);
	ck_assert_uint_eq(fix_count("manifest", NULL), 1);
	fix_assert_state(NEWEST, tfsm_state(&one->f));

	pass_a_day();
	set_blob("a", "3");
	fix_backup(one);
	fix_keep(one);
	ck_assert(!has_chunk("1") && has_chunk("2") && has_chunk("3"));
	ck_assert_uint_eq(fix_count("/chunks/", NULL), 4);
	OK(fix_verify());
}
END_TEST

START_TEST(an_unreadable_or_unlisted_manifest_retains_its_chunks)
{
	struct manifest first;

	set_blob("a", "1");
	first = fix_backup(one);
	set_blob("a", "2");
	fix_backup(one);
	fix.hidden = first.id;
	fix_keep(one);
	fix.hidden = NULL;
	ck_assert(has_chunk("1"));

	fix_flip(manifest_name(&first).s);
	ck_assert_str_ne(fix_keep(one)->blocked.text, "");
	ck_assert_str_ne(fix_keep(one)->corrupt.text, "");
	ck_assert(has_chunk("1"));
	OK(unlink(fix_path(manifest_name(&first).s)));
	ck_assert_str_eq(fix_keep(one)->blocked.text, "");
	ck_assert(!has_chunk("1"));
}
END_TEST

START_TEST(the_next_backup_repairs_a_shared_chunk)
{
	struct manifest first;

	set_blob("a", "1");
	first = fix_backup(one);
	fix_flip(fix_chunk_name("1").s);
	fix_backup(one);
	OK(fix_verify());

	/* A delta reads no old chunks, so it relies on the record of damage. */
	fix_flip(fix_chunk_name("1").s);
	FAILS(snapshot_verify(one->repo, &first, &fix.msg), TALLY_ECORRUPT);
	ck_assert(!fix_keep(one)->has_backup);
	ck_assert_uint_eq(fix_delta(one).layer_count, 1);
	ck_assert_str_eq(fix_keep(one)->corrupt.text, "");
	OK(fix_verify());
	ck_assert_uint_eq(
	    fix_count("damaged/", NULL) + fix_count("/corrupt", NULL), 0);
}
END_TEST

START_TEST(a_lost_segment_is_reported_and_followed_by_a_base)
{
	const struct timeline_id t = fix_base(one).timeline;

	for (int i = 0; i < 3; i++) {
		fix_set(one, "a", "1");
		fix_flush(one);
	}
	fix.hidden = "journal/";
	ck_assert_uint_eq(fix_keep(one)->range.last, 3);
	ck_assert_uint_eq(fix_keep(one)->holes, 0);
	fix.hidden = NULL;
	OK(unlink(fix_path(segment_name(&t, 0, 2).s)));
	FAILS(fix_resolve(NEWEST), TALLY_ERANGE);
	ck_assert_uint_eq(fix_keep(one)->holes, 1);
	fix_assert_ranges("0-1 3-3 ");
	fix_assert_state(NEWEST, tfsm_state(&one->f));
}
END_TEST

static int count_revision(const struct journal_revision *r, void *arg)
{
	RUN_MUST(r->revision == ++*(uint64_t *)arg);
	return 0;
}

START_TEST(small_segments_are_merged_under_a_reader)
{
	struct timeline t = {.id = fix_base(one).timeline};
	struct store_state middle = {0};
	uint64_t walked = 0;

	set_blob("a", "1");
	for (int i = 0; i < MERGE_SEGMENTS + 2; i++) {
		fix_set(one, "b", "1");
		fix_flush(one);
		if (i == 10)
			middle = tfsm_state(&one->f);
	}
	OK(timeline_load(two->repo, NULL, &t, &fix.msg));
	ck_assert_uint_eq(fix_keep(one)->holes, 0);
	ck_assert_uint_eq(fix_count("journal/0/", NULL), 2);
	ck_assert_uint_eq(fix_count("journal/1/", NULL), 1);
	OK(timeline_walk(two->repo, &t, 1, MERGE_SEGMENTS + 3, count_revision,
	    &walked, &fix.msg));
	ck_assert_uint_eq(walked, MERGE_SEGMENTS + 3);
	timeline_fini(&t);
	fix_assert_state(AT_REVISION(middle.revision), middle);
	OK(fix_verify());
}
END_TEST

START_TEST(the_size_limit_counts_only_what_deletion_would_free)
{
	static char large[20000];

	memset(large, 'x', sizeof(large));
	fix_set_blob("backed-up", tally_bytes(large, sizeof(large)));
	fix_backup(one);
	fix_set_blob("current", tally_bytes(large, sizeof(large) - 1));
	fix_base(one);
	set_blob("backed-up", "small");
	fix_flush(one);
	fix_base(one);
	fix.limits.archive_max_bytes = sizeof(large) / 2;
	fix.limits.archive_max_age_ns = 1000LL * NS_PER_S;
	ck_assert_str_eq(fix_keep(one)->short_window.text, "");
	fix_assert_ranges("2-3 ");
}
END_TEST

/* --- superseded timelines */

enum { RETENTION_MS = 100000 };

static void pass_time(tally_msec ms)
{
	fix.now_ms += ms;
	tfsm_sleep_ms(&one->f, ms);
	tfsm_sleep_ms(&two->f, ms);
}

static size_t count_objects(const struct timeline_id *t)
{
	return fix_count(repo_name(t, "%s", "").s, NULL);
}

/* Archive two writes of the first replica, and a different one of the second,
 * whose writer then watches the timeline. Returns the first one's backup. */
static struct manifest diverge(void)
{
	struct manifest m;

	fix.limits = (struct repo_limits){.keep = 1,
	    .base_every_ns = INT64_MAX,
	    .archive_max_age_ns = (tally_nsec)RETENTION_MS * NS_PER_MS};
	fix_base(one);
	fix_set(one, "a", "1");
	fix_set(one, "a", "2");
	fix_flush(one);
	m = fix_backup(one);
	two->f.now_ns = one->f.now_ns;
	fix_set(two, "b", "1");
	for (int steps = 0; steps < 2; steps++)
		FAILS(fix_try_flush(two), TALLY_ESTALE);
	ck_assert_uint_eq(journal_writer_view(two->writer)->next_branch, 0);
	pass_time(5000);
	return m;
}

static void begin_branch(void)
{
	FAILS(fix_try_flush(two), TALLY_ESTALE);
	two->repo->opts.branch = journal_writer_view(two->writer)->next_branch;
	ck_assert_uint_ne(two->repo->opts.branch, 0);
	pass_time(2000);
	fix_flush(two);
	fix_backup(two);
	ck_assert(fix_keep(two)->is_sound);
}

static void assert_is_retained(
    struct replica *retention, const struct manifest *old)
{
	const size_t objects = count_objects(&old->timeline);

	for (int i = 0; i < 3; i++) {
		pass_time(RETENTION_MS);
		fix_backup(retention);
		ck_assert_str_eq(fix_keep(retention)->blocked.text, "");
	}
	ck_assert_uint_eq(count_objects(&old->timeline), objects);
	ck_assert_uint_ne(fix_count(old->id, NULL), 0);
}

START_TEST(a_rollback_begins_a_timeline_and_the_old_one_remains)
{
	uint64_t freed = 0;
	struct catalog catalog = {0};
	struct manifest old;

	fix_use_key(FIX_SECRET, NULL);
	old = diverge();
	begin_branch();
	fix_assert_state(NEWEST, tfsm_state(&two->f));
	fix_assert_state(AT_REVISION(1), tfsm_state(&two->f));
	FAILS(fix_resolve(AT_REVISION(2)), TALLY_ERANGE);
	SAYS("--timeline");
	fix_assert_state(AT_TIME(old.state.clock_ns), old.state);

	assert_is_retained(two, &old);
	fix_assert_state(NAMED(old.id), old.state);
	OK(fix_verify());

	/* A second rollback to before the branch does not revive it. */
	OK(catalog_load(two->repo, &catalog, &fix.msg));
	OK(repo_purge_timeline(
	    two->repo, &catalog, &old.timeline, false, &freed, &fix.msg));
	catalog_fini(&catalog);
	fix_reconnect(one);
	FAILS(fix_try_flush(one), TALLY_ESTALE);
}
END_TEST

START_TEST(a_copy_leaves_a_timeline_that_advances_alone)
{
	diverge();
	two->is_current = true;
	fix_set(one, "a", "3");
	fix_flush(one);
	for (int i = 0; i < 3; i++) {
		FAILS(fix_try_flush(two), TALLY_ESTALE);
		SAYS("another copy");
		ck_assert(!journal_writer_view(two->writer)->next_branch);
		pass_time(RETENTION_MS);
	}
}
END_TEST

START_TEST(divergent_timelines_never_expire)
{
	const struct manifest old = diverge();

	begin_branch();
	one->is_current = true;
	fix_flush(one); /* only a mark */
	for (int i = 0; i < 3; i++) {
		ck_assert_str_ne(fix_keep(one)->blocked.text, "");
		ck_assert_str_ne(fix_keep(two)->blocked.text, "");
		pass_time(RETENTION_MS);
	}
	FAILS(fix_resolve(NEWEST), TALLY_EINVAL);
	SAYS("two copies");
	ck_assert_uint_eq(fix_count("/manifest", NULL), 2);
	fix_assert_state(NAMED(old.id), old.state);
}
END_TEST

START_TEST(a_rollback_to_before_a_new_key_begins_a_timeline)
{
	pass_time(1000000000000); /* so that IDs show the time */
	fix_use_key(FIX_SECRET, NULL);
	fix_base(one);
	fix_use_key(FIX_OTHER_SECRET, NULL);
	fix_base(one);
	fix_set(one, "a", "1");
	fix_flush(one);
	fix_use_key(FIX_SECRET, NULL);
	two->f.now_ns = one->f.now_ns;
	for (int steps = 0; steps < 2; steps++)
		fix_flush(two); /* it may only lag */
	pass_time(2000);
	two->is_current = true;
	FAILS(fix_try_flush(two), TALLY_ESTALE);
	pass_time(5000);
	begin_branch();
	FAILS(fix_resolve(NEWEST), 0);
}
END_TEST

START_TEST(an_unreadable_timeline_remains)
{
	struct manifest old;

	fix_use_key(FIX_OTHER_SECRET, NULL);
	old = diverge();
	fix_use_key(FIX_SECRET, NULL);
	fix_flush(one);
	assert_is_retained(one, &old);
}
END_TEST

/* --- unencrypted copies */

static struct manifest backup_before_the_key(void)
{
	struct manifest m;

	pass_time(1000000000000); /* so that IDs show the time */
	set_blob("a", "1");
	m = fix_backup(one);
	fix_use_key(FIX_SECRET, NULL);
	return m;
}

START_TEST(an_unencrypted_backup_expires_only_after_an_encrypted_one)
{
	const struct manifest plain = backup_before_the_key();

	fix.limits.backup_max_age_ns = 1;
	pass_a_day();
	fix_take(one, (struct snapshot_order){.tenant = "default"});
	ck_assert_uint_eq(fix_keep(one)->plain_backups, 1);
	fix_backup(one);
	ck_assert_uint_eq(fix_keep(one)->plain_backups, 0);
	ck_assert_uint_eq(count_objects(&plain.timeline), 0);
	OK(fix_verify());
}
END_TEST

START_TEST(an_unencrypted_backup_counts_as_the_first_of_its_day)
{
	backup_before_the_key();
	fix.limits.keep = 2;
	for (int day = 0; day <= 2; day++) {
		fix_backup(one);
		fix_backup(one);
		ck_assert_uint_eq(fix_keep(one)->plain_backups, day < 2);
		pass_a_day();
	}
}
END_TEST

START_TEST(the_chunks_of_a_deleted_unencrypted_backup_are_collected)
{
	const struct manifest plain = backup_before_the_key();

	OK(manifest_delete(one->repo, &plain, &fix.msg));
	ck_assert(fix_keep(one)->has_plain_remains);
	fix_backup(one);
	ck_assert(!fix_keep(one)->has_plain_remains);
	ck_assert_uint_eq(count_objects(&plain.timeline), 0);
}
END_TEST

START_TEST(the_unencrypted_archive_remains_while_the_window_needs_it)
{
	const struct manifest plain = fix_base(one);
	tally_nsec sealed_ns;

	set_blob("a", "1");
	fix_flush(one);
	pass_a_day();
	fix_use_key(FIX_SECRET, NULL);
	sealed_ns = fix_base(one).created_ns;
	fix_set(one, "b", "2");
	fix_flush(one);
	fix.limits.archive_max_age_ns = one->f.now_ns - sealed_ns + 1;
	ck_assert_uint_eq(fix_keep(one)->plain_bases, 1);
	fix.limits.archive_max_age_ns--;
	ck_assert_uint_eq(fix_keep(one)->plain_bases, 0);
	ck_assert_uint_eq(count_objects(&plain.timeline), 0);
	OK(fix_verify());
}
END_TEST

START_TEST(an_unencrypted_timeline_from_before_a_rollback_remains)
{
	const struct manifest old = diverge();

	begin_branch();
	fix.opts.branch = two->repo->opts.branch;
	fix_use_key(FIX_SECRET, NULL);
	fix_flush(two);
	assert_is_retained(two, &old);
	ck_assert_uint_eq(fix_keep(two)->plain_bases, 1);
}
END_TEST

/* --- locks */

START_TEST(the_collector_waits_for_a_writer_until_its_lock_is_stale)
{
	struct repo_lock lock;
	struct manifest m;

	set_blob("a", "1");
	m = fix_backup(one);
	OK(manifest_delete(one->repo, &m, &fix.msg));
	OK(repo_lock(two->repo, &m.timeline, false, &lock, &fix.msg));
	FAILS(fix_try_take(one, (struct snapshot_order){.yields = true},
		  &(struct manifest){0}),
	    TALLY_EBUSY);
	for (int i = 0; i < 5; i++) {
		fix_keep(one);
		fix.now_ms += LOCK_STALE_MS / 3;
		OK(repo_lock_renew(&lock, &fix.msg));
	}
	ck_assert(has_chunk("1") && !lock.has_lapsed);
	fix_keep(one);
	fix.now_ms += LOCK_STALE_MS;
	fix_keep(one);
	ck_assert(!has_chunk("1"));
	OK(repo_lock_renew(&lock, &fix.msg));
	ck_assert(lock.has_lapsed);
	repo_unlock(&lock);
	ck_assert_uint_eq(fix_count("lock-", NULL), 0);
}
END_TEST

START_TEST(a_writer_waits_for_the_collector_until_its_lock_is_stale)
{
	const struct timeline_id t = fix_backup(one).timeline;
	const tally_msec start_ms = fix.now_ms;
	struct repo_lock lock, other;

	OK(repo_lock(two->repo, &t, true, &lock, &fix.msg));
	FAILS(repo_lock(one->repo, &t, true, &other, &fix.msg), TALLY_EBUSY);
	fix_backup(one);
	ck_assert_int_ge(fix.now_ms - start_ms, LOCK_STALE_MS);
	FAILS(repo_lock_confirm(&lock, &fix.msg), TALLY_EBUSY);
	FAILS(repo_lock_confirm(&lock, &fix.msg), TALLY_EBUSY);
	repo_unlock(&lock);
}
END_TEST

START_TEST(a_restarted_node_removes_its_own_lock)
{
	const struct timeline_id t = fix_backup(one).timeline;
	const tally_msec start_ms = fix.now_ms;
	struct repo_lock lock;

	OK(repo_lock(one->repo, &t, true, &lock, &fix.msg));
	fix_restart(one);
	fix_backup(one);
	ck_assert_int_eq(fix.now_ms, start_ms);
}
END_TEST

START_TEST(failed_renewals_do_not_release_a_lock)
{
	const struct timeline_id t = fix_backup(one).timeline;
	struct repo_lock lock;

	fix.opts.store.min_free_bytes = INT64_MAX;
	fix_restart(two);
	OK(repo_lock(one->repo, &t, false, &lock, &fix.msg));
	fix.now_ms += LOCK_STALE_MS / 3;
	lock.repo = two->repo; /* which cannot write */
	for (int i = 0; i < 3; i++)
		FAILS(repo_lock_renew(&lock, &fix.msg), TALLY_EFULL);
	ck_assert_uint_eq(fix_count("lock-", NULL), 1);
	lock.repo = one->repo;
	repo_unlock(&lock);
}
END_TEST

START_TEST(a_full_location_can_be_freed)
{
	set_blob("a", "1");
	fix_backup(one);
	pass_a_day();
	set_blob("a", "2");
	fix_backup(one);
	fix.opts.store.min_free_bytes = INT64_MAX;
	fix_restart(one);
	fix.limits.keep = 1;
	fix_keep(one);
	ck_assert(!has_chunk("1") && has_chunk("2"));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {the_archive_loses_only_what_expired_bases_need,
	    a_delta_outlives_its_parent,
	    an_unreadable_or_unlisted_manifest_retains_its_chunks,
	    the_next_backup_repairs_a_shared_chunk,
	    a_lost_segment_is_reported_and_followed_by_a_base,
	    small_segments_are_merged_under_a_reader,
	    the_size_limit_counts_only_what_deletion_would_free,
	    a_rollback_begins_a_timeline_and_the_old_one_remains,
	    a_copy_leaves_a_timeline_that_advances_alone,
	    divergent_timelines_never_expire,
	    a_rollback_to_before_a_new_key_begins_a_timeline,
	    an_unreadable_timeline_remains,
	    an_unencrypted_backup_expires_only_after_an_encrypted_one,
	    an_unencrypted_backup_counts_as_the_first_of_its_day,
	    the_chunks_of_a_deleted_unencrypted_backup_are_collected,
	    the_unencrypted_archive_remains_while_the_window_needs_it,
	    an_unencrypted_timeline_from_before_a_rollback_remains,
	    the_collector_waits_for_a_writer_until_its_lock_is_stale,
	    a_writer_waits_for_the_collector_until_its_lock_is_stale,
	    a_restarted_node_removes_its_own_lock,
	    failed_renewals_do_not_release_a_lock,
	    a_full_location_can_be_freed};

	return RUN_TESTS_WITHIN("repo_retention", fix_open, fix_close, tests);
}
