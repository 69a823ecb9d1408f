// SPDX-License-Identifier: Apache-2.0
/* Tests of the file operations below a directory. */
#include <config.h>

#include "base/file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "lib/fail.h"
#include "lib/run.h"

#define OK(call) ck_assert_int_eq(call, 0)
#define REFUSED(call) ck_assert_int_eq(call, TALLY_EPERM)

/* top holds the directory under test, "in", and the file "out/victim". */
static struct tally_dir top, in;

static int store(const char *name, const char *text, unsigned flags)
{
	return tally_file_store(&in, name, tally_bytes_str(text), flags, NULL);
}

static bool holds(const char *name, const char *text)
{
	struct tally_buf b;
	bool is_equal;

	tally_buf_init(&b, 100);
	is_equal = tally_file_load(&top, name, &b, NULL) == 0 &&
		   tally_bytes_eq(tally_buf_bytes(&b), tally_bytes_str(text));
	tally_buf_fini(&b);
	return is_equal;
}

static void on_open(void)
{
	char *path = run_tmpdir();

	OK(tally_dir_open(NULL, path, &top, NULL));
	free(path);
	OK(tally_dir_create(&top, "in", NULL));
	OK(tally_dir_create(&top, "out", NULL));
	OK(tally_dir_open(&top, "in", &in, NULL));
	OK(tally_file_store(&top, "out/victim", tally_bytes_str("v"), 0, NULL));
	OK(symlinkat("../out", in.fd, "d"));
	OK(symlinkat("../out/victim", in.fd, "f"));
}

/* Every test leaves "out" as it was. */
static void on_close(void)
{
	ck_assert(holds("out/victim", "v"));
	OK(unlinkat(top.fd, "out/victim", 0));
	OK(unlinkat(top.fd, "out", AT_REMOVEDIR));
	tally_dir_close(&in);
	tally_dir_close(&top);
	OK(tally_file_remove_tree(NULL, top.path, NULL));
	ck_assert_int_ne(access(top.path, F_OK), 0);
}

START_TEST(no_operation_passes_through_a_link)
{
	struct tally_errmsg msg;
	struct tally_dir d;
	int fd;

	REFUSED(tally_file_open(&in, "d/victim", O_RDONLY, &fd, &msg));
	ck_assert_ptr_nonnull(strstr(msg.text, "/in/d is a symbolic link"));
	REFUSED(tally_file_open(&in, "f", O_WRONLY | O_TRUNC, &fd, NULL));
	REFUSED(tally_dir_open(&in, "d/", &d, NULL));
	REFUSED(tally_dir_open(&in, "d/.", &d, NULL));
	REFUSED(tally_dir_make(&in, "d", 0700, NULL));
	REFUSED(tally_dir_make(&in, "d/a/b", 0700, NULL));
	REFUSED(tally_dir_create(&in, "d/a", NULL));
	REFUSED(tally_file_scratch(&in, "d", &fd, NULL));
	REFUSED(tally_file_rename(&in, "d/victim", "x", NULL));
	REFUSED(tally_file_rename(&in, "f", "d/victim", NULL));
	REFUSED(tally_file_unlink(&in, "d/victim", NULL));
	REFUSED(tally_file_remove_tree(&in, "d/.", NULL));
	REFUSED(store("d/victim", "x", 0));
	ck_assert_int_eq(store("../out/victim", "x", 0), TALLY_EINVAL);
	ck_assert_int_eq(store(top.path, "x", 0), TALLY_EINVAL);
}
END_TEST

START_TEST(links_are_replaced_and_removed_themselves)
{
	OK(symlinkat("../out/victim", in.fd, "f.tmp"));
	OK(store("f", "new", TALLY_FILE_SOLE_WRITER));
	ck_assert(holds("in/f", "new"));
	OK(tally_dir_make(&in, "a//b/c/", 0700, NULL));
	OK(tally_dir_make(&in, "a/b", 0700, NULL));
	OK(symlinkat("../../../out", in.fd, "a/b/link"));
	OK(tally_file_remove_tree(&in, "d/", NULL));
	OK(tally_file_remove_tree(&top, "in", NULL));
	ck_assert_int_ne(faccessat(top.fd, "in", F_OK, 0), 0);
	OK(tally_file_remove_tree(&top, "in/a", NULL));
}
END_TEST

START_TEST(ordinary_path_may_contain_links)
{
	struct tally_path p;

	OK(tally_file_join(in.path, "d/new", &p, NULL));
	OK(tally_file_store(NULL, p.s, tally_bytes_str("x"), 0, NULL));
	ck_assert(holds("out/new", "x"));
	OK(tally_file_unlink(NULL, p.s, NULL));
}
END_TEST

START_TEST(fifo_is_refused_without_blocking)
{
	int fd;

	OK(mkfifoat(in.fd, "fifo", 0600));
	ck_assert_int_eq(
	    tally_file_open(&in, "fifo", O_RDONLY, &fd, NULL), TALLY_EINVAL);
}
END_TEST

START_TEST(exclusive_store_keeps_the_first_contents)
{
	OK(store("x", "first", TALLY_FILE_EXCLUSIVE));
	ck_assert_int_eq(store("x", "2nd", TALLY_FILE_EXCLUSIVE), TALLY_EEXIST);
	ck_assert(holds("in/x", "first"));
}
END_TEST

/* The calls are create, write, fsync, rename and the directory's fsync. */
START_TEST(failed_store_leaves_a_whole_file_and_no_other)
{
	OK(tally_dir_create(&in, "s", NULL));
	OK(store("s/x", "old", 0));
	for (unsigned long nth = 1; nth <= 5; nth++) {
		(void)fail_nth(FAIL_FILE_WRITE, nth, ENOSPC);
		ck_assert_int_eq(store("s/x", "new", 0), TALLY_EFULL);
		(void)fail_nth(0, 0, 0);
		ck_assert(holds("in/s/x", nth < 5 ? "old" : "new"));
	}
	OK(tally_file_unlink(&in, "s/x", NULL));
	OK(unlinkat(in.fd, "s", AT_REMOVEDIR));
}
END_TEST

START_TEST(scratch_file_has_no_name_and_reads_back_exactly)
{
	char got[3];
	int fd;

	OK(tally_file_scratch(&top, "out", &fd, NULL));
	OK(tally_file_write_all(fd, tally_bytes_str("abc"), "s", NULL));
	OK(tally_file_write_at(fd, 2, tally_bytes_str("XY"), "s", NULL));
	OK(tally_file_read_at(fd, 1, got, 3, "s", NULL));
	ck_assert_mem_eq(got, "bXY", 3);
	ck_assert_int_eq(
	    tally_file_read_at(fd, 2, got, 3, "s", NULL), TALLY_ECORRUPT);
	OK(close(fd));
}
END_TEST

START_TEST(unknown_free_space_is_unlimited)
{
	ck_assert_uint_lt(tally_file_free_bytes(top.path), UINT64_MAX);
	ck_assert_uint_eq(tally_file_free_bytes("/proc"), UINT64_MAX);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    no_operation_passes_through_a_link,
	    links_are_replaced_and_removed_themselves,
	    ordinary_path_may_contain_links,
	    fifo_is_refused_without_blocking,
	    exclusive_store_keeps_the_first_contents,
	    failed_store_leaves_a_whole_file_and_no_other,
	    scratch_file_has_no_name_and_reads_back_exactly,
	    unknown_free_space_is_unlimited,
	};

	return RUN_TESTS_WITHIN("file", on_open, on_close, tests);
}
