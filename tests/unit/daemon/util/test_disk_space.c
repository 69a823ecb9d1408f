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
	now = (struct disk_space_now){
	    .free = 100 * MB, .log = DISK_SPACE_LOG_BYTES, .live = 10 * MB};
}

static bool is_full(void)
{
	disk_space_update(&space, NEED, &now);
	return space.is_full;
}

/* n bytes more in the store; what does not fit into pieces makes it grow. */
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

/* What the log makes, or, negative, removes. */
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

START_TEST(the_log_changes_nothing)
{
	begin();
	must_be(false);
	fill(false);
	ck_assert_uint_eq(now.free, NEED - MB);
	must_be(true);
}
END_TEST

START_TEST(what_is_deleted_can_be_written)
{
	begin();
	fill(false);
	drop(1000); /* not worth it */
	must_be(true);
	drop(20 * MB);
	must_be(false);
	fill(true);
	ck_assert_uint_lt(now.reusable, 3 * MB);
	must_be(true);
}
END_TEST

/* Nothing fits: the store's file grows, until that ends. */
START_TEST(pieces_do_not_eat_the_rest)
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

START_TEST(others_can_take_and_give)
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
	/* what the log gives back is not for what was deleted before */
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

/* A node that begins again on a disk that is low does not know what it was. */
START_TEST(much_that_is_free_inside_is_used)
{
	begin();
	now.free = NEED / 2;
	now.reusable = 3 * NEED;
	must_be(false);
	fill(true);
	must_be(true);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {the_log_changes_nothing,
	    what_is_deleted_can_be_written, pieces_do_not_eat_the_rest,
	    others_can_take_and_give, much_that_is_free_inside_is_used};

	return RUN_TESTS("space", tests);
}
