// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "daemon/util/disk_space.h"

enum { MB = 1 << 20, NEED = 32 * MB };

static struct disk_space space;
static struct disk_space_now now;

static void begin(void)
{
	space = (struct disk_space){0};
	now = (struct disk_space_now){.free = 100 * MB,
	    .log = DISK_SPACE_LOG_BYTES,
	    .live = 10 * MB,
	    .map_free = UINT64_MAX};
}

static bool is_full(void)
{
	disk_space_update(&space, NEED, &now);
	return space.is_full;
}

/* Store n bytes, growing the file unless they fit in free pages. */
static void put(uint64_t n, bool fits)
{
	now.live += n;
	if (fits)
		now.reusable -= n;
	else
		now.free -= n;
}

static void drop(uint64_t n)
{
	now.live -= n;
	now.reusable += n;
}

/* Grow the log by n bytes, or shrink it if n is negative. */
static void turn_log(int64_t n)
{
	now.log += (uint64_t)n;
	now.free -= (uint64_t)n;
}

static void fill(bool fits)
{
	for (unsigned n = 0; !is_full(); n++) {
		ck_assert_uint_lt(n, 200);
		put(MB, fits);
	}
}

static void must_be(bool full)
{
	for (int i = 0; i < 3; i++) {
		ck_assert(is_full() == full);
		turn_log(8 * MB);
		ck_assert(is_full() == full);
		turn_log(-16 * MB);
		ck_assert(is_full() == full);
		turn_log(8 * MB);
	}
}

START_TEST(log_churn_does_not_flap)
{
	begin();
	must_be(false);
	fill(false);
	ck_assert_uint_eq(now.free, NEED - MB);
	must_be(true);
}
END_TEST

START_TEST(deleted_space_is_reusable)
{
	begin();
	fill(false);
	drop(1000); /* within the hysteresis */
	must_be(true);
	drop(20 * MB);
	must_be(false);
	fill(true);
	ck_assert_uint_lt(now.reusable, 3 * MB);
	must_be(true);
}
END_TEST

/* Fragmentation grows the store file, but only up to a bound. */
START_TEST(fragmentation_is_bounded)
{
	begin();
	fill(false);
	drop(8 * MB);
	fill(false);
	must_be(true);
	ck_assert_uint_gt(now.free, NEED / 2);
	drop(8 * MB);
	must_be(false);
	fill(true);
	must_be(true);
}
END_TEST

START_TEST(external_usage_is_tracked)
{
	begin();
	fill(false);
	drop(8 * MB);
	must_be(false);
	now.free = NEED / 2 + MB;
	must_be(true);
	drop(8 * MB);
	must_be(false);
	now.free = 0;
	ck_assert(is_full());
	/* Space freed by the log does not raise the cap. */
	now.log -= 8 * MB;
	now.free = 8 * MB;
	ck_assert(is_full());
	drop(8 * MB);
	ck_assert(!is_full());
	now.free = 2 * NEED;
	put(8 * MB, true);
	must_be(false);
}
END_TEST

/* After a restart on a nearly full disk, the previous cap is unknown. */
START_TEST(free_pages_count_after_restart)
{
	begin();
	now.free = NEED / 2;
	now.reusable = 3 * NEED;
	must_be(false);
	fill(true);
	must_be(true);
}
END_TEST

START_TEST(a_full_map_counts_as_a_full_disk)
{
	begin();
	now.map_free = 5 * MB;
	must_be(false);
	ck_assert_uint_eq(space.allowance, 5 * MB);
	now.map_free = 0;
	must_be(true);
	ck_assert_uint_eq(space.allowance, 0);
}
END_TEST

START_TEST(the_copy_of_a_compaction_takes_only_the_last_quarter_away)
{
	struct disk_space s = {0};
	struct disk_space_now tight = {.free = 30 * MB,
	    .log = DISK_SPACE_LOG_BYTES,
	    .copy = 150 * MB,
	    .live = 150 * MB,
	    .map_free = UINT64_MAX};

	disk_space_update(&s, 64 * MB, &tight);
	ck_assert(!s.is_full && s.allowance);
	tight.free = 10 * MB;
	disk_space_update(&s, 64 * MB, &tight);
	ck_assert(s.is_full);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {
	    the_copy_of_a_compaction_takes_only_the_last_quarter_away,
	    log_churn_does_not_flap, deleted_space_is_reusable,
	    fragmentation_is_bounded, external_usage_is_tracked,
	    free_pages_count_after_restart, a_full_map_counts_as_a_full_disk};

	return RUN_TESTS("space", tests);
}
