// SPDX-License-Identifier: Apache-2.0
/* Pending uploads that fit into their buffers need no daemon. */
#include <config.h>

#include "lib/run.h"

#include <string.h>

#include "fs/blob/edits.h"

static struct caller caller;

/* e may be NULL. An offset of -1 appends. */
static void put(
    struct pending *d, struct edits *e, int offset, const char *text)
{
	uint64_t at = offset < 0 ? pending_size(d) : (uint64_t)offset;
	size_t done;

	ck_assert_int_eq(
	    pending_write(d, &caller, at, tally_bytes_str(text), &done), 0);
	if (e)
		edits_write(e, at, done, offset < 0);
}

static struct pending *pending_of(const char *text)
{
	struct pending *d = pending_new(NULL, &(struct blob_list){0});

	put(d, NULL, 0, text);
	return d;
}

/* Replace *d by its changes applied to "theirs", and check the result. */
static void rebase(struct pending **d, struct edits *e, const char *theirs,
    const char *expected)
{
	struct pending *to = pending_of(theirs);
	struct tally_buf text;

	ck_assert_int_eq(edits_rebase(e, &caller, *d, to), 0);
	pending_free(*d);
	*d = to;
	tally_buf_init(&text, 100);
	ck_assert_int_eq(pending_read(to, &caller, 0, 99, &text), 0);
	tally_buf_u8(&text, 0);
	ck_assert_str_eq((const char *)text.p, expected);
	tally_buf_fini(&text);
}

START_TEST(writes_keep_their_offsets_and_appends_move)
{
	struct pending *d = pending_of("......");
	struct edits e = {0};

	put(d, &e, 1, "a");
	put(d, &e, -1, "xyz");
	put(d, &e, 5, "bX"); /* overlaps the appended bytes */
	rebase(&d, &e, "01234567", "0a234b67Xyz");
	put(d, &e, -1, "!");
	rebase(&d, &e, "0123456789", "0a234b6789Xyz!");
	edits_reset(&e);
	pending_free(d);
}
END_TEST

START_TEST(a_truncation_precedes_the_writes)
{
	struct pending *d = pending_of("......");
	struct edits e = {0};

	ck_assert_int_eq(pending_resize(d, &caller, 2), 0);
	edits_truncate(&e, 2);
	put(d, &e, -1, "x");
	rebase(&d, &e, "01234567", "01x");
	edits_reset(&e);
	pending_free(d);
}
END_TEST

START_TEST(ranges_are_sorted_and_merged)
{
	struct edits e = {0};

	edits_write(&e, 20, 5, false);
	edits_write(&e, 0, 5, false);
	edits_write(&e, 10, 5, false);
	edits_write(&e, 40, 5, false);
	ck_assert_uint_eq(e.written.count, 4);
	edits_write(&e, 5, 15, false);
	ck_assert_uint_eq(e.written.count, 2);
	ck_assert_uint_eq(e.written.items[0].start, 0);
	ck_assert_uint_eq(e.written.items[0].end, 25);
	ck_assert_uint_eq(e.written.items[1].start, 40);
	edits_reset(&e);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {writes_keep_their_offsets_and_appends_move,
	    a_truncation_precedes_the_writes, ranges_are_sorted_and_merged};

	return RUN_TESTS("fs_edits", tests);
}
