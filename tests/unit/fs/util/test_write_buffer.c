// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <string.h>

#include "base/mem.h"
#include "fs/util/write_buffer.h"

enum { MAX = 1 << 20 };

static struct write_buffer s;

static void in_state(enum write_buffer_state state, const char *content)
{
	write_buffer_drop(&s);
	ck_assert_int_eq(
	    write_buffer_load(&s, state, tally_bytes_str(content)), 0);
}

static void holds(const char *p, size_t len)
{
	ck_assert_uint_eq(s.content.len, len);
	ck_assert(len == 0 || memcmp(s.content.p, p, len) == 0);
}

START_TEST(short_first_writes_are_sent_at_once)
{
	in_state(WRITE_BUFFER_NONE, "");
	ck_assert_int_eq(
	    write_buffer_plan(&s, true, 0, 5), WRITE_BUFFER_SEND_AT);
	ck_assert_int_eq(
	    write_buffer_plan(&s, true, 70, 5), WRITE_BUFFER_SEND_AT);
	ck_assert_int_eq(
	    write_buffer_plan(&s, false, 5, 5), WRITE_BUFFER_FETCH);
	in_state(WRITE_BUFFER_EMPTY, "");
	ck_assert_int_eq(
	    write_buffer_plan(&s, true, 0, 5), WRITE_BUFFER_SEND_WHOLE);
	ck_assert_int_eq(write_buffer_plan(&s, true, 1, 5), WRITE_BUFFER_KEEP);
	ck_assert_int_eq(write_buffer_plan(&s, false, 0, 5), WRITE_BUFFER_KEEP);
	in_state(WRITE_BUFFER_CLEAN, "");
	ck_assert_int_eq(
	    write_buffer_plan(&s, true, 0, 5), WRITE_BUFFER_SEND_WHOLE);
	in_state(WRITE_BUFFER_CLEAN, "abc");
	ck_assert_int_eq(
	    write_buffer_plan(&s, true, 3, 5), WRITE_BUFFER_SEND_AT);
	ck_assert_int_eq(write_buffer_plan(&s, false, 3, 5), WRITE_BUFFER_KEEP);
	in_state(WRITE_BUFFER_DIRTY, "abc");
	ck_assert_int_eq(write_buffer_plan(&s, true, 3, 5), WRITE_BUFFER_KEEP);
	write_buffer_fini(&s);
}
END_TEST

/* dd, tee, tar and cp write blocks: the first of many must not be seen alone.
 */
START_TEST(whole_blocks_wait_for_the_rest)
{
	static const size_t blocks[] = {512, 4096, 8192, 65536, 131072};

	in_state(WRITE_BUFFER_EMPTY, "");
	for (size_t i = 0; i < sizeof(blocks) / sizeof(blocks[0]); i++)
		ck_assert_int_eq(write_buffer_plan(&s, true, 0, blocks[i]),
		    WRITE_BUFFER_KEEP);
	ck_assert_int_eq(
	    write_buffer_plan(&s, true, 0, WRITE_BUFFER_SMALL_MAX - 1),
	    WRITE_BUFFER_SEND_WHOLE);
	ck_assert_int_eq(
	    write_buffer_plan(&s, true, 0, WRITE_BUFFER_SMALL_MAX + 1),
	    WRITE_BUFFER_KEEP);
	write_buffer_fini(&s);
}
END_TEST

START_TEST(writes_patch_and_fill_holes)
{
	in_state(WRITE_BUFFER_CLEAN, "0123456789");
	ck_assert(!write_buffer_waits(&s));
	ck_assert_int_eq(
	    write_buffer_write(&s, 4, tally_bytes_str("ab"), MAX), 0);
	ck_assert(write_buffer_waits(&s));
	holds("0123ab6789", 10);
	ck_assert_int_eq(
	    write_buffer_write(&s, 12, tally_bytes_str("x"), MAX), 0);
	holds("0123ab6789\0\0x", 13);
	ck_assert_int_eq(write_buffer_resize(&s, 3, MAX), 0);
	holds("012", 3);
	ck_assert_int_eq(write_buffer_resize(&s, 5, MAX), 0);
	holds("012\0\0", 5);
	write_buffer_fini(&s);
}
END_TEST

START_TEST(an_orphan_stays_one)
{
	in_state(WRITE_BUFFER_ORPHAN, "abc");
	ck_assert(!write_buffer_waits(&s));
	ck_assert_int_eq(write_buffer_plan(&s, true, 0, 5), WRITE_BUFFER_KEEP);
	ck_assert_int_eq(
	    write_buffer_write(&s, 1, tally_bytes_str("x"), MAX), 0);
	ck_assert_int_eq(write_buffer_resize(&s, 2, MAX), 0);
	ck_assert_int_eq(s.state, WRITE_BUFFER_ORPHAN);
	holds("ax", 2);
	write_buffer_fini(&s);
}
END_TEST

START_TEST(too_large_changes_nothing)
{
	in_state(WRITE_BUFFER_CLEAN, "abc");
	ck_assert_int_eq(write_buffer_write(&s, 8, tally_bytes_str("xyz"), 10),
	    TALLY_ETOOBIG);
	ck_assert_int_eq(
	    write_buffer_write(&s, UINT64_MAX, tally_bytes_str("xyz"), 10),
	    TALLY_ETOOBIG);
	ck_assert_int_eq(write_buffer_resize(&s, 11, 10), TALLY_ETOOBIG);
	ck_assert_int_eq(s.state, WRITE_BUFFER_CLEAN);
	holds("abc", 3);
	ck_assert_int_eq(
	    write_buffer_write(&s, 7, tally_bytes_str("xyz"), 10), 0);
	write_buffer_fini(&s);
}
END_TEST

START_TEST(no_memory_changes_nothing)
{
	in_state(WRITE_BUFFER_CLEAN, "abc");
	(void)tally_mem_fail_nth(1);
	ck_assert_int_eq(write_buffer_resize(&s, 5000, MAX), TALLY_ENOMEM);
	(void)tally_mem_fail_nth(0);
	ck_assert_int_eq(s.state, WRITE_BUFFER_CLEAN);
	holds("abc", 3);
	ck_assert_int_eq(write_buffer_resize(&s, 5000, MAX), 0);
	write_buffer_fini(&s);
}
END_TEST

START_TEST(all_stages_together_have_a_limit)
{
	enum { EACH = 16 << 20, MANY = WRITE_BUFFER_TOTAL_MAX / EACH };
	static struct write_buffer many[MANY + 1];
	int err = 0, n = 0;

	for (; n <= MANY && !err; n++) {
		write_buffer_init(&many[n]);
		err = write_buffer_resize(&many[n], EACH, EACH);
	}
	ck_assert_int_eq(err, TALLY_ENOMEM);
	write_buffer_drop(&many[0]);
	ck_assert_int_eq(write_buffer_resize(&many[n - 1], EACH, EACH), 0);
	while (n)
		write_buffer_fini(&many[--n]);
	/* and all of it comes back */
	for (n = 0; n < MANY; n++) {
		write_buffer_init(&many[n]);
		ck_assert_int_eq(write_buffer_resize(&many[n], EACH, EACH), 0);
	}
	while (n)
		write_buffer_fini(&many[--n]);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {short_first_writes_are_sent_at_once,
	    whole_blocks_wait_for_the_rest, writes_patch_and_fill_holes,
	    an_orphan_stays_one, too_large_changes_nothing,
	    no_memory_changes_nothing, all_stages_together_have_a_limit};

	return RUN_TESTS("fs_stage", tests);
}
