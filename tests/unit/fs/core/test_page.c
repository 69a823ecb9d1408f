// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include "fs/core/handle.h"
#include "fs/core/page.h"
#include "fs/util/tree.h"

static struct inode_table *inodes;
static struct inode *n;

static void on_open(void)
{
	struct inode_where where = {.name = "b", .ino = 7};

	inodes = inode_table_new(tree_root(), handle_free_inode);
	where.parent = inode_get(inodes, INODE_ROOT);
	n = inode_enter(inodes, &where);
	inode_put(inodes, where.parent);
}

static void on_close(void)
{
	inode_put(inodes, n);
	inode_table_free(inodes);
}

static struct tally_attr seen(uint64_t revision)
{
	struct tally_attr attr = {.kind = TALLY_KIND_FILE,
	    .ino = 7,
	    .revision = revision,
	    .mtime_ns = (int64_t)revision};

	handle_seen(n, &attr, &(struct caller_seen){revision, 1});
	return attr;
}

static enum page_use open_at(uint64_t revision, const char *value)
{
	struct tally_attr attr = seen(revision);

	return page_open(n, &attr, tally_bytes_str(value));
}

START_TEST(pages_are_kept_while_the_content_is_the_same)
{
	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	ck_assert_int_eq(page_read(n, PAGE_NEW), PAGE_SAME);
	ck_assert_int_eq(open_at(1, "one"), PAGE_SAME);
	page_close(n, PAGE_SAME);
	page_close(n, PAGE_SAME);
	ck_assert_int_eq(open_at(2, "one"), PAGE_SAME); /* another mode */
	page_close(n, PAGE_SAME);
	ck_assert_int_eq(open_at(3, "two"), PAGE_NEW);
	page_close(n, PAGE_NEW);
	ck_assert_int_eq(page_write(n), 0);
	page_close(n, PAGE_WRITTEN);
	ck_assert_int_eq(open_at(3, "two"), PAGE_NEW);
	page_close(n, PAGE_NEW);
}
END_TEST

/* Those of an older version may still be there. */
START_TEST(pages_are_used_when_the_first_open_has_dropped_the_old_ones)
{
	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	page_close(n, PAGE_NEW); /* which may never have seen a page */
	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	ck_assert_int_eq(page_read(n, PAGE_NEW), PAGE_SAME);
	ck_assert_int_eq(open_at(1, "one"), PAGE_SAME);
	page_close(n, PAGE_SAME);
	page_close(n, PAGE_NEW); /* reads from the pages of others */
	page_close(n, PAGE_SAME);
}
END_TEST

START_TEST(an_inode_in_use_stands_for_one_version)
{
	struct tally_attr was, attr;

	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	ck_assert_int_eq(open_at(2, "two"), PAGE_LEFT);
	ck_assert(page_attr(n, &was));
	ck_assert_uint_eq(was.revision, 1);
	ck_assert(page_is_other(n, &was)); /* the name needs a new one */
	attr = seen(2);
	ck_assert(page_is_other(n, &attr));
	page_close(n, PAGE_NEW);
	ck_assert(!page_attr(n, &was));
	ck_assert(!page_is_other(n, &attr));
}
END_TEST

START_TEST(who_reads_past_the_pages_may_leave_others_there)
{
	ck_assert_int_eq(page_write(n), 0);
	ck_assert_int_eq(page_fill(n), PAGE_FILLED);
	page_begin(n, true);
	ck_assert_int_eq(open_at(1, "one"), PAGE_PAST);
	page_stored(n, tally_bytes_str("two"));
	page_close(n, PAGE_FILLED);
	ck_assert_int_eq(open_at(2, "two"), PAGE_PAST);
	page_close(n, PAGE_PAST);
	page_close(n, PAGE_PAST);
	ck_assert_int_eq(open_at(2, "two"), PAGE_NEW);
	page_close(n, PAGE_NEW);

	ck_assert_int_eq(page_pass(n), PAGE_PAST);
	ck_assert_int_eq(page_write(n), 0);
	ck_assert_int_eq(page_fill(n), PAGE_WRITTEN);
	page_close(n, PAGE_WRITTEN);
	page_close(n, PAGE_PAST);
}
END_TEST

START_TEST(who_comes_again_to_write_finds_no_readers)
{
	struct tally_attr attr = seen(1);

	ck_assert(page_reserve(n));
	ck_assert_int_eq(open_at(1, "one"), PAGE_PAST);
	ck_assert(!page_is_other(n, &attr));
	ck_assert_int_eq(page_write(n), 0);
	page_close(n, PAGE_WRITTEN);
	page_close(n, PAGE_PAST);
	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	page_close(n, PAGE_NEW);
}
END_TEST

START_TEST(a_writer_gets_another_inode_than_readers)
{
	struct tally_attr attr = seen(1);

	ck_assert_int_eq(page_write(n), 0);
	ck_assert_int_eq(open_at(1, "one"), PAGE_PAST);
	page_close(n, PAGE_PAST);
	page_close(n, PAGE_WRITTEN);
	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	ck_assert(!page_is_other(n, &attr));
	ck_assert_int_eq(page_write(n), TALLY_ESTALE);
	ck_assert(page_is_other(n, &attr));
	page_close(n, PAGE_NEW);
	ck_assert_int_eq(page_write(n), 0);
	page_close(n, PAGE_WRITTEN);
}
END_TEST

START_TEST(what_the_kernel_keeps_must_fit)
{
	struct tally_attr attr = seen(1);

	page_told(n, &attr, true);
	ck_assert_int_eq(open_at(2, "two"), PAGE_PAST);
	page_close(n, PAGE_PAST);
	page_told(n, &attr, false);
	ck_assert_int_eq(open_at(2, "two"), PAGE_NEW);
	page_close(n, PAGE_NEW);
}
END_TEST

START_TEST(another_mode_is_no_other_version)
{
	struct tally_attr attr;

	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	attr = seen(1);
	attr.revision = 2;
	attr.mode = 0600;
	handle_changed(n, &attr, false);
	ck_assert(!page_is_other(n, &attr));
	ck_assert(page_attr(n, &attr));
	ck_assert_uint_eq(attr.mode, 0600);
	attr.revision = 4;
	attr.mtime_ns = 3; /* others have written before */
	handle_changed(n, &attr, false);
	ck_assert(page_is_other(n, &attr));
	page_close(n, PAGE_NEW);
}
END_TEST

START_TEST(who_fills_an_empty_file_leaves_pages)
{
	ck_assert_int_eq(page_write(n), 0);
	ck_assert_int_eq(page_fill(n), PAGE_FILLED);
	page_begin(n, true);
	page_stored(n, tally_bytes_str("one"));
	page_close(n, PAGE_FILLED);
	ck_assert_int_eq(open_at(1, "one"), PAGE_SAME);
	page_close(n, PAGE_SAME);
	ck_assert_int_eq(open_at(2, "two"), PAGE_NEW); /* from elsewhere */
	page_close(n, PAGE_NEW);
}
END_TEST

START_TEST(who_has_not_filled_it_alone_leaves_none)
{
	ck_assert_int_eq(page_write(n), 0);
	ck_assert_int_eq(page_fill(n), PAGE_FILLED);
	ck_assert_int_eq(page_write(n), 0);
	ck_assert_int_eq(page_fill(n), PAGE_WRITTEN);
	page_begin(n, true);
	page_stored(n, tally_bytes_str("one"));
	page_close(n, PAGE_WRITTEN);
	page_close(n, PAGE_FILLED);
	ck_assert_int_eq(open_at(1, "one"), PAGE_NEW);
	page_close(n, PAGE_NEW);

	ck_assert_int_eq(page_write(n), 0);
	ck_assert_int_eq(page_fill(n), PAGE_FILLED);
	page_begin(n, false); /* others have written meanwhile */
	page_stored(n, tally_bytes_str("two"));
	page_close(n, PAGE_FILLED);
	ck_assert_int_eq(open_at(2, "two"), PAGE_NEW);
	page_close(n, PAGE_NEW);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {pages_are_kept_while_the_content_is_the_same,
	    pages_are_used_when_the_first_open_has_dropped_the_old_ones,
	    an_inode_in_use_stands_for_one_version,
	    a_writer_gets_another_inode_than_readers,
	    what_the_kernel_keeps_must_fit, another_mode_is_no_other_version,
	    who_fills_an_empty_file_leaves_pages,
	    who_has_not_filled_it_alone_leaves_none,
	    who_reads_past_the_pages_may_leave_others_there,
	    who_comes_again_to_write_finds_no_readers};

	return RUN_TESTS_WITHIN("fs_page", on_open, on_close, tests);
}
