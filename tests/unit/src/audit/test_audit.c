// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "audit/audit.h"

static char *dir;
static struct tally_errmsg msg;
static struct audit_anchor anchor;
static bool is_anchored; /* open_trail stores the anchor */

static void on_open(void)
{
	dir = run_tmpdir();
	anchor = (struct audit_anchor){0};
	is_anchored = false;
}

static void on_close(void)
{
	run_rmtree(dir);
	free(dir);
}

static int on_anchor(const struct audit_anchor *new, bool is_urgent, void *arg)
{
	(void)is_urgent;
	(void)arg;
	anchor = *new;
	return 0;
}

static int open_trail(
    uint64_t max_bytes, uint64_t min_free_bytes, struct audit **out)
{
	return audit_open(&(struct audit_opts){.dir = dir,
			      .max_bytes = max_bytes,
			      .min_free_bytes = min_free_bytes,
			      .anchor = anchor,
			      .on_anchor = is_anchored ? on_anchor : NULL},
	    out, &msg);
}

/* Open the trail, write n lines and close it. */
static void write_lines(unsigned n, uint64_t max_bytes)
{
	struct audit *a;

	ck_assert_int_eq(open_trail(max_bytes, 0, &a), 0);
	for (unsigned i = 0; i < n; i++) {
		json_u64(audit_begin(a, "x"), "i", i);
		audit_end(a);
	}
	audit_close(a);
}

/* Return the result of audit_verify(), checking the range on success. */
static int verify(uint64_t first, uint64_t last)
{
	struct audit_report r = {0};
	int err = audit_verify(dir, &anchor, 0, &r, &msg);

	if (!err) {
		ck_assert_uint_eq(r.first, first);
		ck_assert_uint_eq(r.last, last);
		ck_assert_uint_eq(strlen(r.chain), 2 * AUDIT_HASH_LEN);
	}
	return err;
}

static void present(char out[256])
{
	(void)snprintf(out, 256, "%s/audit.log", dir);
}

/* Replace a substring in the current file. */
static void forge(const char *that, const char *this)
{
	char path[256], text[65536];
	char *at;
	int fd;
	ssize_t len;

	present(path);
	fd = open(path, O_RDWR);
	len = read(fd, text, sizeof(text) - 1);
	ck_assert_int_gt(len, 0);
	text[len] = '\0';
	at = strstr(text, that);
	ck_assert_ptr_nonnull(at);
	ck_assert_int_eq(ftruncate(fd, 0), 0);
	ck_assert_int_eq(lseek(fd, 0, SEEK_SET), 0);
	ck_assert_int_eq(write(fd, text, (size_t)(at - text)), at - text);
	ck_assert_int_ge(dprintf(fd, "%s%s", this, at + strlen(that)), 0);
	(void)close(fd);
}

START_TEST(chain_continues_after_reopen)
{
	ck_assert_int_eq(verify(0, 0), TALLY_ENOTFOUND);
	write_lines(3, 1 << 20);
	ck_assert_int_eq(verify(1, 4), 0); /* includes the header */
	write_lines(2, 1 << 20);
	ck_assert_int_eq(verify(1, 6), 0);
}
END_TEST

START_TEST(tampering_is_detected)
{
	write_lines(5, 1 << 20);
	forge("\"i\":3", "\"i\":7");
	ck_assert_int_eq(verify(0, 0), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "audit.log:5: "));
	ck_assert_ptr_nonnull(strstr(msg.text, "was changed"));
	forge("\"i\":7", "\"i\":3");
	ck_assert_int_eq(verify(1, 6), 0);
	forge("{\"n\":4", "{\"n\":5");
	ck_assert_int_eq(verify(0, 0), TALLY_ECORRUPT);
	ck_assert_ptr_nonnull(strstr(msg.text, "missing"));
}
END_TEST

START_TEST(torn_line_is_discarded)
{
	char path[256];
	int fd;

	write_lines(2, 1 << 20);
	present(path);
	fd = open(path, O_WRONLY | O_APPEND);
	ck_assert_int_eq(write(fd, "{\"n\":4,", 7), 7);
	(void)close(fd);
	ck_assert_int_eq(verify(1, 3), 0);
	write_lines(1, 1 << 20);
	ck_assert_int_eq(verify(1, 4), 0);
}
END_TEST

START_TEST(corrupt_file_is_renamed)
{
	write_lines(2, 1 << 20);
	forge("\"}\n", "\"?\n");
	forge("\"}\n", "\"?\n");
	forge("\"}\n", "\"?\n");
	write_lines(1, 1 << 20);
	ck_assert_int_eq(
	    audit_verify(dir, &anchor, 0, &(struct audit_report){0}, &msg), 0);
}
END_TEST

static unsigned count_files(void)
{
	DIR *d = opendir(dir);
	unsigned n = 0;

	while (readdir(d))
		n++;
	(void)closedir(d);
	return n - 2;
}

START_TEST(old_files_are_deleted)
{
	struct audit_report r = {0};
	char path[256];

	is_anchored = true;
	for (unsigned i = 0; i < 40; i++)
		write_lines(50, 1 << 16);
	ck_assert_int_eq(audit_verify(dir, &anchor, 0, &r, &msg), 0);
	ck_assert_uint_gt(r.first, 1);
	ck_assert_uint_gt(r.last, 2000);
	ck_assert_uint_gt(count_files(), 2);
	ck_assert_uint_le(count_files(), AUDIT_FILES + 2);
	/* Only the writer may delete the oldest file. */
	(void)snprintf(
	    path, sizeof(path), "%s/audit.%" PRIu64 ".log", dir, r.first);
	ck_assert_int_eq(unlink(path), 0);
	ck_assert_int_eq(verify(0, 0), TALLY_ECORRUPT);
	write_lines(1, 1 << 16);
	ck_assert_int_eq(verify(0, 0), TALLY_ECORRUPT);
}
END_TEST

START_TEST(full_disk_stops_writes)
{
	struct audit *a;

	is_anchored = true;
	write_lines(1, 1 << 20);
	ck_assert_int_eq(open_trail(1 << 20, UINT64_MAX, &a), 0);
	(void)audit_begin(a, "x");
	audit_end(a);
	audit_close(a);
	ck_assert_int_eq(verify(1, 2), 0);
	write_lines(1, 1 << 20);
	ck_assert_int_eq(verify(1, 3), 0);
}
END_TEST

/* A restart must not hide the damage; only `from` does. */
static void expect_lasting_failure(void)
{
	struct audit_report r;

	ck_assert_int_eq(verify(0, 0), TALLY_ECORRUPT);
	write_lines(1, 1 << 20);
	write_lines(1, 1 << 20);
	ck_assert_int_eq(verify(0, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(audit_verify(dir, &anchor, anchor.last - 3, &r, &msg),
	    TALLY_ECORRUPT);
	ck_assert_int_eq(
	    audit_verify(dir, &anchor, anchor.last - 2, &r, &msg), 0);
}

START_TEST(a_shortened_trail_is_detected)
{
	static const off_t lengths[] = {0, 100, 400};
	char path[256];

	is_anchored = true;
	present(path);
	for (size_t i = 0; i < sizeof(lengths) / sizeof(*lengths); i++) {
		(void)unlink(path);
		anchor = (struct audit_anchor){0};
		write_lines(5, 1 << 20);
		ck_assert_int_eq(verify(1, 6), 0);
		ck_assert_int_eq(truncate(path, lengths[i]), 0);
		expect_lasting_failure();
	}
}
END_TEST

START_TEST(a_rewritten_trail_is_detected)
{
	char path[256];

	is_anchored = true;
	present(path);
	for (unsigned lines = 5; lines <= 6; lines++) {
		(void)unlink(path);
		anchor = (struct audit_anchor){0};
		write_lines(lines, 1 << 20);
		anchor.last = 6;
		anchor.chain[0] ^= 1; /* that of other lines */
		expect_lasting_failure();
	}
}
END_TEST

int main(void)
{
	const TTest *tests[] = {chain_continues_after_reopen,
	    tampering_is_detected, torn_line_is_discarded,
	    corrupt_file_is_renamed, old_files_are_deleted,
	    full_disk_stops_writes, a_shortened_trail_is_detected,
	    a_rewritten_trail_is_detected};

	return RUN_TESTS_WITHIN("audit", on_open, on_close, tests);
}
