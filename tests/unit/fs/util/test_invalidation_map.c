// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <pthread.h>

#include "base/clock.h"
#include "fs/util/invalidation_map.h"

static struct caller_seen seen_at(uint64_t revision)
{
	return (struct caller_seen){revision, tally_clock_mono_ms() + 1};
}

static bool is_valid(
    struct invalidation_map *m, const char *path, uint64_t revision)
{
	struct caller_seen seen = seen_at(revision);

	return invalidation_map_is_valid(m, tally_bytes_str(path), &seen, 0);
}

START_TEST(nothing_is_valid_without_a_feed)
{
	struct invalidation_map *m = invalidation_map_new();
	struct caller_seen early = {10, tally_clock_mono_ms() - 1};

	ck_assert(!invalidation_map_is_on(NULL));
	ck_assert(!is_valid(m, "a", 10));
	invalidation_map_begin(m, 10);
	ck_assert(is_valid(m, "a", 10));
	ck_assert(!is_valid(m, "a", 9));
	ck_assert(
	    !invalidation_map_is_valid(m, tally_bytes_str("a"), &early, 0));
	invalidation_map_end(m);
	ck_assert(!is_valid(m, "a", 10));
	invalidation_map_free(m);
}
END_TEST

START_TEST(a_response_is_valid_until_its_path_changes)
{
	struct invalidation_map *m = invalidation_map_new();
	struct caller_seen seen;

	invalidation_map_begin(m, 10);
	seen = seen_at(10);
	invalidation_map_add(m, 11, tally_bytes_str("d/e/f"), false);
	ck_assert(!is_valid(m, "d/e/f", 10));
	ck_assert(is_valid(m, "d/e/f", 11));
	ck_assert(is_valid(m, "d/e", 10));
	ck_assert(
	    !invalidation_map_is_valid_list(m, tally_bytes_str("d/e"), &seen));
	ck_assert(
	    invalidation_map_is_valid_list(m, tally_bytes_str("d"), &seen));
	invalidation_map_add(m, 12, tally_bytes_str("d/e/g"), true);
	ck_assert(!is_valid(m, "d", 11));
	ck_assert(!is_valid(m, "", 11));
	ck_assert(
	    invalidation_map_is_valid(m, tally_bytes_str("d"), &seen, 12));
	ck_assert_uint_eq(invalidation_map_last(m, tally_bytes_str("d")), 12);
	ck_assert_uint_eq(invalidation_map_last(m, tally_bytes_str("x")), 10);
	invalidation_map_raise(m, 13);
	ck_assert(!is_valid(m, "x", 12));
	invalidation_map_free(m);
}
END_TEST

START_TEST(a_reset_allows_lower_revisions)
{
	struct invalidation_map *m = invalidation_map_new();

	invalidation_map_begin(m, 10);
	invalidation_map_add(m, 11, tally_bytes_str("a"), true);
	invalidation_map_add_move(m, 11, 5);
	invalidation_map_reset(m);
	ck_assert(!invalidation_map_is_on(m));
	invalidation_map_begin(m, 3);
	ck_assert(is_valid(m, "a", 3));
	ck_assert_uint_eq(invalidation_map_latest(m), 3);
	ck_assert_uint_eq(invalidation_map_last_move(m, 5), 0);
	invalidation_map_free(m);
}
END_TEST

static void *reach_20(void *m)
{
	invalidation_map_reach(m, 20);
	return NULL;
}

START_TEST(a_wait_ends_when_the_feed_advances_or_disconnects)
{
	struct invalidation_map *m = invalidation_map_new();
	const struct caller c = {0};
	pthread_t thread;

	invalidation_map_begin(m, 10);
	ck_assert(!invalidation_map_wait(m, &c, 20, 0));
	ck_assert_int_eq(pthread_create(&thread, NULL, reach_20, m), 0);
	ck_assert(invalidation_map_wait(m, &c, 20, 3600000));
	ck_assert_int_eq(pthread_join(thread, NULL), 0);
	invalidation_map_end(m);
	ck_assert(!invalidation_map_wait(m, &c, 21, 3600000));
	invalidation_map_free(m);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {nothing_is_valid_without_a_feed,
	    a_response_is_valid_until_its_path_changes,
	    a_reset_allows_lower_revisions,
	    a_wait_ends_when_the_feed_advances_or_disconnects};

	return RUN_TESTS("fs_invalidation_map", tests);
}
