// SPDX-License-Identifier: Apache-2.0
/* Tests of how the journal writers and retention workers of two nodes take
 * turns, and of what they report. */
#include <config.h>

#include "lib/repo_memory.h"

#include "repo/lock.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/journal/segment_priv.h"

static void set_on_both(const char *value)
{
	two->f.now_ns = one->f.now_ns;
	fix_set(one, "a", value);
	fix_set(two, "a", value);
}

/* Let time pass, and take a step as one of several members. */
static const struct writer_view *step(struct replica *r, tally_msec after_ms)
{
	const struct writer_facts facts = {.now_ms = fix.now_ms += after_ms,
	    .time_ns = r->f.now_ns,
	    .revision = tfsm_state(&r->f).revision};
	bool has_more;

	OK(journal_writer_step(r->writer, &facts, &has_more, &fix.msg));
	return journal_writer_view(r->writer);
}

/* Take one pass, and return the time until the next. */
static tally_msec pass(struct replica *r, struct retention_facts facts)
{
	tally_msec wait_ms;

	facts.now_ms = fix.now_ms;
	facts.time.ns = r->f.now_ns;
	facts.limits = fix.limits;
	facts.has_archive = true;
	facts.writer = *journal_writer_view(r->writer);
	OK(retention_check(r->retention, &facts, &fix.msg));
	OK(retention_act(r->retention, &facts, &wait_ms, &fix.msg));
	return wait_ms;
}

static size_t bases(void)
{
	return table_count(&memory.objects, MANIFEST_BASES);
}

/* --- the journal */

START_TEST(another_node_waits_for_the_writer_and_then_takes_over)
{
	fix_base(one);
	set_on_both("1");
	fix_flush(one);
	ck_assert(step(two, 0)->role != WRITER_WRITING);
	set_on_both("2");
	ck_assert_uint_eq(step(two, 0)->archived, 1);
	ck_assert_uint_eq(step(two, 599)->archived, 1);
	ck_assert_uint_eq(step(two, 1)->archived, 2);
	ck_assert(step(two, 0)->role == WRITER_WRITING);
	ck_assert_uint_eq(step(one, 1000)->archived, 2);
	ck_assert_uint_eq(table_count(&memory.objects, "journal/"), 2);
}
END_TEST

START_TEST(a_corrupt_segment_of_another_node_becomes_a_hole)
{
	const struct timeline_id t = fix_base(one).timeline;

	fix_flush(two);
	set_on_both("1");
	fix_flush(one);
	table_find(&memory.objects, segment_name(&t, 0, 1).s)->len = 10;
	set_on_both("2");
	fix_flush(two);
	ck_assert_uint_eq(journal_writer_view(two->writer)->holes, 1);
	fix_keep(two);
	fix_assert_ranges("0-0 2-2 ");
}
END_TEST

START_TEST(a_node_without_a_revision_gives_the_others_time_to_supply_it)
{
	fix_base(one);
	one->f.journal_bytes = 0;
	fix_restart(one);
	set_on_both("1");
	step(one, 0);
	ck_assert_uint_eq(step(one, 1000)->archived, 0);
	ck_assert_uint_eq(step(one, 4000)->holes, 0);
	fix_flush(two);
	ck_assert_uint_eq(step(one, 4000)->archived, 1);
	ck_assert_uint_eq(step(one, 0)->holes, 0);

	set_on_both("2");
	step(one, 0);
	ck_assert_uint_eq(step(one, 1000)->holes, 0);
	ck_assert_uint_eq(step(one, 5000)->holes, 1);
}
END_TEST

/* --- bases */

START_TEST(a_follower_leaves_the_base_to_others_for_a_while)
{
	ck_assert_int_le(pass(two, (struct retention_facts){0}), 1000);
	fix.now_ms += 2999;
	pass(two, (struct retention_facts){0});
	ck_assert_uint_eq(bases(), 0);
	fix.now_ms += 1;
	pass(two, (struct retention_facts){0});
	ck_assert_uint_eq(bases(), 1);
}
END_TEST

START_TEST(a_node_that_lags_or_has_diverged_writes_no_base)
{
	fix_base(one);
	fix_set(one, "a", "1");
	fix_flush(one);
	fix.limits.base_every_ns = 1;
	pass(two, (struct retention_facts){.is_leader = true});
	pass(one,
	    (struct retention_facts){.is_leader = true, .is_diverged = true});
	ck_assert_uint_eq(bases(), 1);
	pass(one, (struct retention_facts){.is_leader = true});
	ck_assert_uint_eq(bases(), 2);
}
END_TEST

START_TEST(a_base_without_some_chunks_is_renewed_after_an_hour)
{
	fix_set_blob("b", tally_bytes_str("lost"));
	fix.chunk_count = 0;
	fix_base(one);
	fix_flush(one);
	fix.chunk_count = 1;
	tfsm_sleep_ms(&one->f, 3500000);
	fix_keep(one);
	ck_assert_uint_eq(bases(), 1);
	tfsm_sleep_ms(&one->f, 100000);
	fix_keep(one);
	ck_assert_uint_eq(bases(), 2);
	ck_assert(table_find(&memory.objects, fix_chunk_name("lost").s));
}
END_TEST

START_TEST(a_size_limit_causes_earlier_bases)
{
	fix_base(one);
	fix_set(one, "a", "1");
	fix_flush(one);
	fix.limits.archive_max_bytes = 100000;
	ck_assert_uint_eq(fix_keep(one)->base_revision, 0);
	fix.limits.archive_max_bytes = 400;
	ck_assert_uint_eq(fix_keep(one)->base_revision, 1);
}
END_TEST

START_TEST(a_window_that_has_lost_its_oldest_base_is_reported)
{
	const struct manifest first = fix_base(one);

	fix.limits = (struct repo_limits){.base_every_ns = 1,
	    .archive_max_age_ns = (tally_nsec)60 * NS_PER_S};
	fix_set(one, "a", "1");
	fix_flush(one);
	ck_assert_str_eq(fix_keep(one)->short_window.text, "");
	memory_remove(first.id);
	ck_assert(strstr(fix_keep(one)->short_window.text, "have disappeared"));
	tfsm_sleep_ms(&one->f, 60000);
	ck_assert_str_eq(fix_keep(one)->short_window.text, "");
}
END_TEST

START_TEST(nothing_expires_by_a_clock_that_is_not_confirmed)
{
	fix_use_key(FIX_OTHER_SECRET, NULL);
	fix_base(one);
	fix_use_key(FIX_SECRET, FIX_OTHER_SECRET);
	fix_base(one);
	fix_base(one);
	fix_flush(one);
	fix.limits.archive_max_age_ns = 1;
	pass(one, (struct retention_facts){.time.is_confirmed = false});
	ck_assert_uint_eq(bases(), 3);
	tfsm_sleep_ms(&one->f, 1);
	pass(one, (struct retention_facts){.time.is_confirmed = true});
	ck_assert_uint_eq(bases(), 2); /* one is of the first key's timeline */
}
END_TEST

/* --- backups */

static bool has_no_backups(const struct catalog *c, void *arg)
{
	(void)arg;
	return !c->count;
}

START_TEST(a_scheduled_backup_is_taken_by_one_node)
{
	const struct snapshot_order order = {
	    .yields = true, .is_needed = has_no_backups};
	struct manifest m;

	fix_take(one, order);
	FAILS(fix_try_take(two, order, &m), TALLY_EBUSY);
	SAYS("another node has taken the backup");
}
END_TEST

START_TEST(a_slow_backup_keeps_to_its_rate_and_its_lock)
{
	const tally_msec start_ms = fix.now_ms;
	struct manifest m;

	fix_set(one, "a", "1");
	one->repo->opts.rate_limit = 2;
	m = fix_backup(one);
	ck_assert_int_eq(
	    fix.now_ms - start_ms, (tally_msec)m.added_bytes * MS_PER_S / 2);
	ck_assert_int_gt(fix.now_ms - start_ms, 2 * LOCK_STALE_MS);
	ck_assert_uint_eq(table_count(&memory.objects, "lock-"), 0);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    another_node_waits_for_the_writer_and_then_takes_over,
	    a_corrupt_segment_of_another_node_becomes_a_hole,
	    a_node_without_a_revision_gives_the_others_time_to_supply_it,
	    a_follower_leaves_the_base_to_others_for_a_while,
	    a_node_that_lags_or_has_diverged_writes_no_base,
	    a_base_without_some_chunks_is_renewed_after_an_hour,
	    a_size_limit_causes_earlier_bases,
	    a_window_that_has_lost_its_oldest_base_is_reported,
	    nothing_expires_by_a_clock_that_is_not_confirmed,
	    a_scheduled_backup_is_taken_by_one_node,
	    a_slow_backup_keeps_to_its_rate_and_its_lock};

	return RUN_TESTS_WITHIN(
	    "repo_writer", memory_open, memory_close, tests);
}
