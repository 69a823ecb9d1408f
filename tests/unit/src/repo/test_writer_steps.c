// SPDX-License-Identifier: Apache-2.0
/* Tests of each decision of the journal's writer, one step at a time. The first
 * replica is under test. The second is another member, or another history. */
#include <config.h>

#include "lib/repo_memory.h"

#include "object/backend.h"
#include "repo/journal/segment_priv.h"
#include "repo/lock.h"
#include "repo/snapshot/manifest_priv.h"

#define VIEW journal_writer_view(one->writer)
#define IS(field, value)                                                       \
	ck_assert_int_eq((int64_t)VIEW->field, (int64_t)(value))
#define DIVERGES(after_ms) FAILS(step(after_ms), TALLY_ESTALE)
#define HOLE_SAYS(part)                                                        \
	RUN_MUST_MSG(strstr(VIEW->hole.text, part), "%s", VIEW->hole.text)

/* Of the next step, which fills in the clocks and the revision. */
static struct writer_facts facts;
static bool has_more;

static void setup(void)
{
	memory_open();
	/* The IDs of backups cannot express much earlier times. */
	one->f.now_ns = two->f.now_ns = (tally_nsec)1800000000 * NS_PER_S;
	facts = (struct writer_facts){.is_urgent = true};
}

/* Advance the monotonic clock only, and take a step. */
static int step(tally_msec after_ms)
{
	facts.now_ms = fix.now_ms += after_ms;
	facts.time_ns = one->f.now_ns;
	facts.revision = tfsm_state(&one->f).revision;
	has_more = true;
	return journal_writer_step(one->writer, &facts, &has_more, &fix.msg);
}

static unsigned long requests_of_step(tally_msec after_ms)
{
	memory_disturb(MISHAP_REFUSED, 1000);
	OK(step(after_ms));
	ck_assert(!memory_calm());
	return memory.requests;
}

static void reopen(void)
{
	journal_writer_close(one->writer);
	IS(role, WRITER_CLOSED);
	OK(step(0));
}

/* Add the same revision to both replicas. */
static void commit(void)
{
	two->f.now_ns = one->f.now_ns;
	fix_set(one, "a", "1");
	fix_set(two, "a", "1");
}

/* Make the first replica the writer, at revision 1. */
static void start(void)
{
	fix_base(one);
	commit();
	OK(step(0));
	IS(role, WRITER_WRITING);
	IS(archived, 1);
	IS(generation, 1);
	ck_assert(!has_more);
}

static void set_journal_bytes(uint64_t bytes)
{
	one->f.journal_bytes = bytes;
	fix_restart(one);
}

/* Add a revision that no node can archive. */
static void commit_lost_blob(void)
{
	fix_set_blob("b", tally_bytes((void *)&one->f.now_ns, sizeof(int64_t)));
	fix.chunk_count = 0;
}

static struct timeline_id timeline(void)
{
	struct timeline_id t;

	OK(repo_own_timeline(
	    one->repo, store_cluster_id(one->f.store), &t, &fix.msg));
	return t;
}

static struct object *segment(uint64_t first)
{
	const struct timeline_id t = timeline();

	return table_find(&memory.objects, segment_name(&t, 0, first).s);
}

static void put_mark(uint64_t revision, tally_nsec time_ns)
{
	const struct timeline_id t = timeline();

	OK(mark_put(two->repo, &t, &(struct timeline_mark){revision, time_ns},
	    &fix.msg));
}

static struct timeline_mark mark(void)
{
	const struct timeline_id t = timeline();
	struct timeline_mark m;

	OK(mark_get(two->repo, &t, &m, &fix.msg));
	return m;
}

static void other_archives(void)
{
	fix_flush(two);
}

/* Archive a revision that the first replica does not have. */
static void other_advances(void)
{
	fix_set(two, "a", "1");
	fix_flush(two);
}

/* Give the replicas different revisions 1, and archive the second's. */
static void diverge(void)
{
	fix_base(two);
	other_advances();
	fix_set(one, "a", "other");
}

/* Return the backend of the first replica, for the test to modify. */
static struct object_backend *backend(void)
{
	static struct object_backend copy;

	copy = *one->repo->objects->backend;
	one->repo->objects->backend = &copy;
	return &copy;
}

/* --- segments */

START_TEST(the_writer_paces_its_segments)
{
	start();
	facts.is_urgent = false;
	commit();
	ck_assert_uint_eq(requests_of_step(399), 0);
	ck_assert_uint_eq(requests_of_step(1), 2); /* the end, and the upload */
	IS(archived, 2);
	ck_assert_uint_eq(requests_of_step(1000), 0);
	ck_assert(!has_more);
}
END_TEST

START_TEST(a_backlog_is_archived_without_pauses)
{
	static char value[200000];

	start();
	facts.is_urgent = false;
	memset(value, 'x', sizeof(value) - 1);
	for (value[0] = 'a'; value[0] <= 'z'; value[0]++)
		fix_set(one, (char[]){value[0], 0}, value);
	OK(step(400));
	ck_assert(has_more);
	OK(step(0));
	ck_assert(!has_more);
	IS(archived, 27);
}
END_TEST

START_TEST(a_follower_takes_over_only_a_revision_that_has_waited)
{
	fix_base(one);
	facts.is_urgent = false;
	commit();
	OK(step(0));
	fix_flush(two);
	commit();
	ck_assert_uint_eq(requests_of_step(599), 0);
	OK(step(1));
	IS(archived, 1);
	IS(role, WRITER_FOLLOWING);
	ck_assert_uint_eq(requests_of_step(0), 0);

	fix_flush(two);
	commit();
	facts.is_urgent = true;
	OK(step(0));
	IS(archived, 3);
}
END_TEST

START_TEST(the_only_member_waits_for_no_other)
{
	facts = (struct writer_facts){.is_alone = true};
	start();
}
END_TEST

START_TEST(a_writer_that_loses_a_race_follows)
{
	start();
	commit();
	fix_flush(two);
	commit();
	fix_flush(two);
	OK(step(0));
	IS(role, WRITER_FOLLOWING);
	IS(archived, 3);
}
END_TEST

START_TEST(an_idle_writer_notices_the_segment_of_another_node)
{
	start();
	other_advances();
	facts.is_current = true;
	tfsm_sleep_ms(&one->f, 1000);
	OK(step(0));
	IS(role, WRITER_FOLLOWING);
	IS(is_behind, true);
	ck_assert_int_eq(mark().time_ns, 0);
}
END_TEST

START_TEST(a_segment_records_the_clock_of_a_preceding_segment_only)
{
	struct timeline t = {.id = timeline()};

	commit();
	fix_base(one);
	for (int i = 0; i < 2; i++) {
		commit();
		OK(step(0));
	}
	OK(timeline_load(one->repo, NULL, &t, &fix.msg));
	ck_assert_uint_eq(t.segments[0].first, 2);
	ck_assert_int_eq(t.segments[0].previous_clock_ns, 0);
	ck_assert_int_eq(
	    t.segments[1].previous_clock_ns, t.segments[0].clock_ns);
	IS(covered_ns, t.segments[1].time_ns);
	timeline_fini(&t);
}
END_TEST

/* --- finding the end */

START_TEST(the_revisions_between_two_bases_are_archived)
{
	fix_backup(one);
	commit();
	fix_base(one);
	commit();
	fix_base(one);
	commit();
	fix_base(one);
	OK(step(0));
	ck_assert(!segment(1));
	fix_assert_ranges("1-3 ");
}
END_TEST

START_TEST(segments_before_the_oldest_base_are_not_continued)
{
	struct manifest base;

	start();
	memory_remove(MANIFEST_BASES);
	commit();
	base = fix_base(one);
	facts.head = 2;
	reopen();
	ck_assert(!segment(2));
	IS(covered_ns, base.created_ns);
	IS(holes, 0);
}
END_TEST

START_TEST(a_new_generation_begins_if_the_end_is_not_restorable)
{
	start();
	commit();
	OK(step(0));
	reopen();
	IS(generation, 1);
	table_drop(&memory.objects, segment(1));
	reopen();
	IS(generation, 2);
	memory_remove(MANIFEST_BASES);
	reopen();
	IS(generation, 3);
	IS(holes, 0);
}
END_TEST

START_TEST(a_lost_end_is_reported_and_archived_again)
{
	start();
	memory_remove("journal/");
	commit();
	OK(step(0));
	IS(holes, 1);
	IS(generation, 2);
	HOLE_SAYS("held revision 1, but now ends at 0");
	fix_assert_ranges("0-2 ");
}
END_TEST

START_TEST(each_loss_is_reported_once)
{
	start();
	memory_remove("journal/");
	facts.is_urgent = false;
	for (facts.head = 1; facts.head <= 2; facts.head++) {
		reopen();
		reopen();
		IS(holes, facts.head);
	}
	facts.head = 1;
	reopen();
	IS(holes, 3);
}
END_TEST

START_TEST(only_a_base_of_another_timeline_explains_a_missing_head)
{
	static const uint8_t other_cluster[STORE_CLUSTER_ID_LEN] = {0xcd};

	OK(store_set_cluster_id(two->f.store, other_cluster));
	fix_base(two);
	fix_backup(one);
	one->repo->opts.branch = 1;
	facts.head = 5;
	OK(step(0));
	IS(holes, 1);
	memory_remove("");
	fix_base(one);
	one->repo->opts.branch = 2;
	OK(step(0));
	IS(holes, 1);
	HOLE_SAYS("held revision 5");
	one->repo->opts.branch = 1;
	OK(step(0));
	IS(branch, 1);
}
END_TEST

START_TEST(an_empty_timeline_is_loaded_again_before_a_write)
{
	OK(step(0));
	IS(covered_ns, 0);
	commit();
	fix_base(two);
	OK(step(0));
	IS(archived, 1);
	ck_assert(!segment(1));
}
END_TEST

START_TEST(the_loss_of_a_base_after_the_end_is_reported)
{
	struct manifest base;

	start();
	commit();
	base = fix_base(one);
	facts.is_urgent = false;
	reopen();
	memory_remove(base.id);
	reopen();
	IS(holes, 1);
}
END_TEST

START_TEST(an_unreadable_segment_is_not_the_end)
{
	const struct manifest base = fix_base(one);

	other_advances();
	segment(1)->len = 10;
	OK(step(0));
	IS(covered_ns, base.created_ns);
	IS(is_behind, false);
}
END_TEST

/* --- holes */

START_TEST(a_skipped_revision_may_still_be_supplied)
{
	fix_base(one);
	set_journal_bytes(0);
	commit();
	OK(step(0));
	OK(step(5000));
	IS(holes, 1);
	fix_flush(two);
	reopen();
	ck_assert_int_gt(VIEW->covered_ns, 0);
}
END_TEST

static void lose_journal(void)
{
	memory_remove("journal/");
}

START_TEST(the_wait_begins_again_if_the_end_moves_back)
{
	fix_base(one);
	set_journal_bytes(0);
	commit();
	fix_flush(two);
	commit();
	OK(step(0));
	memory.other_node = lose_journal;
	memory_disturb(MISHAP_STALLED, 3);
	OK(step(5000));
	ck_assert(memory_calm());
	OK(step(0));
	IS(archived, 0);
}
END_TEST

START_TEST(each_missing_revision_is_awaited_and_then_skipped_once)
{
	start();
	for (uint64_t holes = 0; holes < 2; holes++) {
		const uint64_t end = VIEW->archived;
		uint64_t generation;

		commit_lost_blob();
		OK(step(0));
		IS(role, WRITER_FOLLOWING);
		OK(step(4999));
		IS(archived, end);
		generation = VIEW->generation;
		OK(step(1));
		IS(archived, end + 1);
		IS(generation, generation + 1);
		IS(covered_ns, 0);
		reopen();
		IS(archived, end + 1);
		IS(covered_ns, 0);
		fix_base(one);
		reopen();
		ck_assert_int_gt(VIEW->covered_ns, 0);
		IS(holes, holes + 1);
	}
	HOLE_SAYS("revisions 3 to 3 cannot be archived: cannot read blob");
}
END_TEST

START_TEST(a_missing_revision_is_retried_after_a_pause)
{
	start();
	facts.is_urgent = false;
	commit_lost_blob();
	OK(step(0));
	OK(step(400));
	ck_assert_uint_eq(requests_of_step(599), 0);
}
END_TEST

START_TEST(adjacent_skips_are_one_hole)
{
	start();
	facts.is_alone = true;
	commit_lost_blob();
	OK(step(0));
	IS(archived, 2);
	facts.is_alone = false;
	commit_lost_blob();
	OK(step(0));
	IS(archived, 3);
	IS(holes, 1);
}
END_TEST

START_TEST(a_skip_ends_at_the_newest_base)
{
	struct manifest base;

	start();
	set_journal_bytes(0);
	commit();
	base = fix_base(one);
	commit();
	facts.is_alone = true;
	OK(step(0));
	IS(archived, 2);
	IS(covered_ns, base.created_ns);
	HOLE_SAYS("revisions 2 to 2 ");
}
END_TEST

START_TEST(a_revision_that_arrives_at_the_last_moment_is_not_skipped)
{
	fix_base(one);
	set_journal_bytes(0);
	commit();
	OK(step(0));
	/* After the requests for the next segment and for the end. */
	memory.other_node = other_archives;
	memory_disturb(MISHAP_STALLED, 3);
	OK(step(5000));
	ck_assert(memory_calm());
	IS(archived, 1);
	IS(holes, 0);
}
END_TEST

START_TEST(a_corrupt_segment_is_skipped_once_the_store_has_its_revision)
{
	start();
	other_advances();
	segment(2)->len = 10;
	facts.is_current = true;
	OK(step(0));
	IS(archived, 1);
	fix_set(one, "a", "1");
	OK(step(0));
	IS(archived, 2);
	IS(holes, 1);
}
END_TEST

/* --- marks */

START_TEST(only_a_current_node_stores_a_mark)
{
	start();
	ck_assert_uint_eq(requests_of_step(0), 0);
	ck_assert_int_eq(mark().time_ns, 0);
	facts.is_current = true;
	OK(step(0));
	ck_assert_uint_eq(mark().revision, 1);
	ck_assert_int_eq(mark().time_ns, facts.time_ns);
	IS(covered_ns, facts.time_ns);
	ck_assert_uint_eq(requests_of_step(0), 0);
}
END_TEST

START_TEST(no_mark_is_stored_unless_the_store_is_at_the_end)
{
	start();
	facts = (struct writer_facts){.is_current = true};
	commit();
	tfsm_sleep_ms(&one->f, 10000);
	ck_assert_uint_eq(requests_of_step(0), 0);
}
END_TEST

START_TEST(a_mark_counts_only_for_its_own_revision)
{
	tally_nsec ns;

	start();
	ns = VIEW->covered_ns;
	for (uint64_t revision = 0; revision <= 2; revision++) {
		put_mark(revision, ns + 1);
		reopen();
		IS(covered_ns, ns + (revision == 1));
	}
	put_mark(1, ns - 1);
	reopen();
	IS(covered_ns, ns);
}
END_TEST

static void assert_next_mark_after(tally_msec ms)
{
	one->f.now_ns = VIEW->covered_ns + ms * NS_PER_MS - 1;
	ck_assert_uint_eq(requests_of_step(0), 0);
	one->f.now_ns++;
	OK(step(0));
	ck_assert_int_eq(mark().time_ns, one->f.now_ns);
}

START_TEST(the_writer_marks_first_and_then_the_leader)
{
	start();
	facts = (struct writer_facts){.is_current = true};
	assert_next_mark_after(1000);
	reopen();
	facts.is_alone = true;
	assert_next_mark_after(1000);
	facts.is_alone = false;
	facts.is_leader = true;
	assert_next_mark_after(1600);
	facts.is_leader = false;
	assert_next_mark_after(2200);
}
END_TEST

START_TEST(the_mark_of_another_node_is_adopted)
{
	start();
	facts.is_current = true;
	put_mark(1, one->f.now_ns + 1);
	ck_assert_uint_eq(requests_of_step(0), 1);
	IS(covered_ns, one->f.now_ns + 1);
	other_advances();
	tfsm_sleep_ms(&one->f, 1000);
	put_mark(2, one->f.now_ns);
	OK(step(0));
	IS(covered_ns, one->f.now_ns);
}
END_TEST

START_TEST(no_mark_is_stored_after_a_lost_end)
{
	start();
	memory_remove("journal/");
	facts.is_current = true;
	OK(step(0));
	IS(archived, 0);
	IS(role, WRITER_WRITING);
	ck_assert_int_eq(mark().time_ns, 0);
}
END_TEST

/* --- failures */

/* Fail each request of a new writer's first step in turn. */
static void refuse_each_request(void)
{
	memory_save();
	for (unsigned long nth = 1;; nth++) {
		int err;

		memory_rewind();
		memory_disturb(MISHAP_REFUSED, nth);
		*fix.msg.text = 0;
		err = step(0);
		if (!memory_calm()) {
			OK(err);
			return;
		}
		FAILS(err, TALLY_ECONN);
		SAYS("simulated failure");
		IS(role, WRITER_CLOSED);
		IS(lineage, WRITER_CONTINUES);
		IS(holes, 0);
		IS(is_behind, false);
		ck_assert_int_lt(VIEW->covered_ns, facts.time_ns);
		ck_assert(VIEW->archived <= 1 || segment(2));
	}
}

START_TEST(every_failed_request_closes_the_writer)
{
	fix_base(one);
	fix_use_key(FIX_OTHER_SECRET, NULL);
	fix_base(one);
	fix_use_key(FIX_SECRET, NULL);
	start();
	commit();
	facts.is_current = true;
	facts.head = 1;
	refuse_each_request();
	IS(covered_ns, facts.time_ns);
}
END_TEST

START_TEST(no_revision_is_skipped_after_a_failed_request)
{
	start();
	set_journal_bytes(0);
	commit();
	facts.is_alone = true;
	refuse_each_request();
	IS(holes, 1);
}
END_TEST

START_TEST(a_failure_to_load_an_empty_timeline_again_is_reported)
{
	commit();
	refuse_each_request();
}
END_TEST

START_TEST(a_failure_after_a_lost_race_is_reported)
{
	start();
	commit();
	fix_flush(two);
	commit();
	/* After the check of the end, the upload and its comparison. */
	memory_disturb(MISHAP_REFUSED, 4);
	FAILS(step(0), TALLY_ECONN);
	ck_assert(memory_calm());
}
END_TEST

static int accept_any_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	(void)s;
	(void)exclusive;
	(void)msg;
	table_put(&memory.objects, name, data);
	return 0;
}

START_TEST(a_server_is_probed_until_it_honours_conditions)
{
	struct object_backend *b = backend();
	const struct object_backend correct = *b;

	b->put = accept_any_put;
	FAILS(step(0), TALLY_ENOTSUP);
	FAILS(step(0), TALLY_ENOTSUP);
	*b = correct;
	OK(step(0));
	fix.uploads = 0;
	reopen();
	ck_assert_uint_eq(fix.uploads, 0);
}
END_TEST

static int truncate_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	data.len--;
	return accept_any_put(s, name, data, exclusive, msg);
}

START_TEST(the_parts_remain_if_a_merged_segment_is_unreadable)
{
	struct timeline t = {.id = timeline()};
	const struct segment *parts[2];
	struct repo_lock lock;

	start();
	commit();
	OK(step(0));
	OK(timeline_load(one->repo, NULL, &t, &fix.msg));
	parts[0] = &t.segments[0];
	parts[1] = &t.segments[1];
	OK(repo_lock(one->repo, &t.id, false, &lock, &fix.msg));
	backend()->put = truncate_put;
	FAILS(segment_merge(one->repo, &t.id, parts, 2, &fix.msg),
	    TALLY_ECORRUPT);
	ck_assert(segment(1) && segment(2));
	repo_unlock(&lock);
	timeline_fini(&t);
}
END_TEST

static int refuse_sync(struct object_store *s, struct tally_errmsg *msg)
{
	(void)s;
	return tally_fail(msg, TALLY_EIO, "simulated failure");
}

START_TEST(no_segment_is_stored_before_its_chunks_are_durable)
{
	start();
	fix_set_blob("b", tally_bytes_str("chunk"));
	backend()->sync = refuse_sync;
	FAILS(step(0), TALLY_EIO);
	ck_assert(!segment(2));
}
END_TEST

START_TEST(a_node_without_the_key_stores_no_plaintext)
{
	fix_use_key(FIX_SECRET, NULL);
	start();
	fix_use_key(NULL, NULL);
	FAILS(step(0), TALLY_EINVAL);
}
END_TEST

START_TEST(a_base_that_the_listing_omits_is_found)
{
	commit();
	fix_base(one);
	fix.hidden = MANIFEST_BASES;
	OK(step(0));
	ck_assert(!segment(1));
}
END_TEST

/* --- other histories */

START_TEST(a_store_that_lagged_is_compared_when_it_reaches_the_end)
{
	fix_base(two);
	other_advances();
	OK(step(0));
	IS(is_behind, true);
	fix_set(one, "a", "other");
	DIVERGES(0);
}
END_TEST

START_TEST(a_segment_of_another_history_is_not_continued)
{
	start();
	tfsm_sleep_ms(&two->f, 1);
	reopen();
	other_advances();
	fix_set(one, "a", "other");
	fix_set(one, "a", "more");
	DIVERGES(0);
	ck_assert(!segment(3));
}
END_TEST

START_TEST(a_segment_is_compared_rather_than_a_base_of_its_revision)
{
	diverge();
	memory_remove(MANIFEST_BASES);
	fix_base(two);
	DIVERGES(0);
}
END_TEST

START_TEST(a_base_may_have_a_later_clock_than_its_revision_but_no_earlier_one)
{
	commit();
	OK(tfsm_do(&one->f, CMD_DELETE, "absent"));
	fix_base(one);
	OK(step(0));
	memory_remove(MANIFEST_BASES);
	fix_set(two, "a", "earlier");
	fix_base(two);
	fix_set(one, "a", "later");
	DIVERGES(0);
}
END_TEST

START_TEST(only_a_later_barrier_proves_a_rollback)
{
	start();
	other_advances();
	facts.barrier_ms = fix.now_ms + 1;
	reopen();
	OK(step(1));
	OK(step(1));
	IS(is_behind, true);
	facts.barrier_ms++;
	DIVERGES(1);
	IS(is_behind, false);

	/* Neither an outage nor a missing barrier withdraws the verdict. */
	memory_disturb(MISHAP_REFUSED, 1);
	FAILS(step(0), TALLY_ECONN);
	ck_assert(memory_calm());
	facts.barrier_ms = 0;
	OK(step(0));
	IS(lineage, WRITER_DIVERGED);
	fix_set(one, "a", "1");
	OK(step(0));
	IS(lineage, WRITER_CONTINUES);
	IS(is_behind, false);
}
END_TEST

START_TEST(a_timeline_that_stands_still_is_left_for_a_new_branch)
{
	diverge();
	DIVERGES(0);
	SAYS("rolled back");
	IS(lineage, WRITER_DIVERGED);
	IS(role, WRITER_CLOSED);
	IS(archived, 0);
	DIVERGES(3999);
	IS(next_branch, 0);
	tfsm_sleep_ms(&one->f, 7000);
	DIVERGES(1);
	IS(next_branch, 1800000008);
	one->repo->opts.branch = VIEW->next_branch;
	fix_base(one);
	OK(step(0));
	IS(branch, 1800000008);
	IS(lineage, WRITER_CONTINUES);
	IS(generation, 2);
	IS(holes, 0);
}
END_TEST

START_TEST(a_new_branch_follows_the_last_write_despite_a_slow_clock)
{
	tfsm_sleep_ms(&two->f, 50000);
	diverge();
	DIVERGES(0);
	DIVERGES(4000);
	IS(next_branch, 1800000051);
}
END_TEST

START_TEST(a_new_branch_follows_one_that_has_no_base)
{
	one->repo->opts.branch = two->repo->opts.branch = 1900000000;
	diverge();
	memory_remove(MANIFEST_BASES);
	DIVERGES(0);
	DIVERGES(4000);
	IS(next_branch, 1900000001);
}
END_TEST

START_TEST(an_expired_timeline_is_not_begun_again)
{
	start();
	two->repo->opts.branch = 1900000000;
	fix_base(two);
	other_advances();
	reopen();
	IS(is_behind, false);
	memory_remove("");
	fix_base(two);
	fix_reconnect(one);
	/* A failure to load the timeline does not show that it has expired. */
	for (unsigned long nth = 1;; nth++) {
		int err;

		fix_reconnect(one);
		memory_disturb(MISHAP_REFUSED, nth);
		err = step(0);
		if (!memory_calm())
			break;
		FAILS(err, TALLY_ECONN);
	}
	DIVERGES(0);
	DIVERGES(4000);
	IS(next_branch, 1900000001);
}
END_TEST

static void assert_is_copy(void)
{
	DIVERGES(4000);
	SAYS("another copy");
	IS(lineage, WRITER_COPY);
	IS(next_branch, 0);
	IS(archived, 0);
}

START_TEST(a_new_segment_shows_that_the_original_is_running)
{
	diverge();
	put_mark(1, two->f.now_ns + NS_PER_S);
	fix_set(one, "a", "more");
	DIVERGES(0);
	other_advances();
	assert_is_copy();
}
END_TEST

START_TEST(a_new_mark_shows_that_the_original_is_running)
{
	diverge();
	DIVERGES(0);
	DIVERGES(4000);
	put_mark(1, two->f.now_ns);
	assert_is_copy();
	memory_remove("mark");
	assert_is_copy();
	memory_remove("journal/");
	OK(step(0));
	IS(lineage, WRITER_CONTINUES);
}
END_TEST

START_TEST(revisions_under_another_key_count_if_they_may_be_of_this_branch)
{
	static const struct {
		const char *old_secret;
		uint32_t branch;
		int clock_ms; /* after the other key's base */
		bool counts;
	} cases[] = {
	    {FIX_OTHER_SECRET, 1, 0, false},
	    {FIX_OTHER_SECRET, 0, -1, true},
	    {NULL, 1800000000, 0, true},
	    {NULL, 1800000001, 5000, false},
	    {NULL, 0, -1, false},
	    {NULL, 0, 5000, true},
	};
	const tally_nsec base_ns = two->f.now_ns;

	fix_use_key(FIX_OTHER_SECRET, NULL);
	fix_base(two);
	other_advances();
	fix_use_key("a third key, which has no segments", NULL);
	fix_base(one);
	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
		fix.opts.branch = cases[i].branch;
		fix_use_key(FIX_SECRET, cases[i].old_secret);
		one->f.now_ns = base_ns;
		tfsm_sleep_ms(&one->f, cases[i].clock_ms);
		OK(step(0));
		IS(is_behind, cases[i].counts);
	}
	memory_remove("journal/");
	reopen();
	IS(is_behind, false);
	/* The revision was committed, even if the location has lost it. */
	facts.is_current = true;
	facts.barrier_ms = fix.now_ms + 1;
	DIVERGES(1);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {the_writer_paces_its_segments,
	    a_backlog_is_archived_without_pauses,
	    a_follower_takes_over_only_a_revision_that_has_waited,
	    the_only_member_waits_for_no_other,
	    a_writer_that_loses_a_race_follows,
	    an_idle_writer_notices_the_segment_of_another_node,
	    a_segment_records_the_clock_of_a_preceding_segment_only,
	    the_revisions_between_two_bases_are_archived,
	    segments_before_the_oldest_base_are_not_continued,
	    a_new_generation_begins_if_the_end_is_not_restorable,
	    a_lost_end_is_reported_and_archived_again,
	    each_loss_is_reported_once,
	    only_a_base_of_another_timeline_explains_a_missing_head,
	    an_empty_timeline_is_loaded_again_before_a_write,
	    the_loss_of_a_base_after_the_end_is_reported,
	    an_unreadable_segment_is_not_the_end,
	    a_skipped_revision_may_still_be_supplied,
	    the_wait_begins_again_if_the_end_moves_back,
	    each_missing_revision_is_awaited_and_then_skipped_once,
	    a_missing_revision_is_retried_after_a_pause,
	    adjacent_skips_are_one_hole, a_skip_ends_at_the_newest_base,
	    a_revision_that_arrives_at_the_last_moment_is_not_skipped,
	    a_corrupt_segment_is_skipped_once_the_store_has_its_revision,
	    only_a_current_node_stores_a_mark,
	    no_mark_is_stored_unless_the_store_is_at_the_end,
	    a_mark_counts_only_for_its_own_revision,
	    the_writer_marks_first_and_then_the_leader,
	    the_mark_of_another_node_is_adopted,
	    no_mark_is_stored_after_a_lost_end,
	    every_failed_request_closes_the_writer,
	    no_revision_is_skipped_after_a_failed_request,
	    a_failure_to_load_an_empty_timeline_again_is_reported,
	    a_failure_after_a_lost_race_is_reported,
	    a_server_is_probed_until_it_honours_conditions,
	    the_parts_remain_if_a_merged_segment_is_unreadable,
	    no_segment_is_stored_before_its_chunks_are_durable,
	    a_node_without_the_key_stores_no_plaintext,
	    a_base_that_the_listing_omits_is_found,
	    a_store_that_lagged_is_compared_when_it_reaches_the_end,
	    a_segment_of_another_history_is_not_continued,
	    a_segment_is_compared_rather_than_a_base_of_its_revision,
	    a_base_may_have_a_later_clock_than_its_revision_but_no_earlier_one,
	    only_a_later_barrier_proves_a_rollback,
	    a_timeline_that_stands_still_is_left_for_a_new_branch,
	    a_new_branch_follows_the_last_write_despite_a_slow_clock,
	    a_new_branch_follows_one_that_has_no_base,
	    an_expired_timeline_is_not_begun_again,
	    a_new_segment_shows_that_the_original_is_running,
	    a_new_mark_shows_that_the_original_is_running,
	    revisions_under_another_key_count_if_they_may_be_of_this_branch};

	return RUN_TESTS_WITHIN(
	    "repo_writer_steps", setup, memory_close, tests);
}
