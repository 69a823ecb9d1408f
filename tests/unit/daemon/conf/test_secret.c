// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"
#include "daemon/conf/secret.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

static char *dir;
static char path[300];
static struct tally_errmsg msg;

static void set_up(void)
{
	ck_assert_int_ge(sodium_init(), 0);
	dir = run_tmpdir();
	(void)snprintf(path, sizeof(path), "%s/secret", dir);
	msg.text[0] = 0;
}

static void tear_down(void)
{
	run_rmtree(dir);
	free(dir);
}

static void write_file(const char *text, mode_t mode)
{
	FILE *f = fopen(path, "w");

	ck_assert_ptr_nonnull(f);
	ck_assert_int_ge(fputs(text, f), 0);
	ck_assert_int_eq(fclose(f), 0);
	ck_assert_int_eq(chmod(path, mode), 0);
}

static int load(
    const char *text, const char *file, bool may_create, uint8_t **out)
{
	const struct secret_opts opts = {.text = text,
	    .file = file,
	    .data_dir = dir,
	    .may_create = may_create};

	return secret_load(&opts, out, &msg);
}

static void expect_key_of(const char *text, const uint8_t *key)
{
	uint8_t want[SECRET_LEN];

	(void)crypto_generichash(
	    want, sizeof(want), (const uint8_t *)text, strlen(text), NULL, 0);
	ck_assert_mem_eq(key, want, sizeof(want));
}

START_TEST(the_key_is_a_hash_of_the_trimmed_text)
{
	static const char text[] = "a secret of exactly 32 bytes ...";
	uint8_t *key = NULL;

	ck_assert_uint_eq(strlen(text), SECRET_TEXT_MIN);
	ck_assert_int_eq(
	    load(" \ta secret of exactly 32 bytes ...\r\n\n", "", false, &key),
	    0);
	expect_key_of(text, key);
	secret_free(key);
	write_file("\n a secret of exactly 32 bytes ...\n", 0400);
	ck_assert_int_eq(load("", path, false, &key), 0);
	expect_key_of(text, key);
	secret_free(key);
	ck_assert_int_eq(load("", "", false, &key), 0); /* default path */
	expect_key_of(text, key);
	secret_free(key);
}
END_TEST

START_TEST(core_dumps_are_disabled)
{
	uint8_t *key = NULL;

	ck_assert_int_eq(prctl(PR_SET_DUMPABLE, 1, 0, 0, 0), 0);
	ck_assert_int_eq(load("", "", true, &key), 0);
	ck_assert_int_eq(prctl(PR_GET_DUMPABLE, 0, 0, 0, 0), 0);
	secret_free(key);
}
END_TEST

START_TEST(invalid_length_is_refused)
{
	char text[2 * SECRET_TEXT_MAX + 2] = "";
	uint8_t *key = NULL;

	ck_assert_int_eq(
	    load("only 31 characters are in this. ", "", true, &key),
	    TALLY_EINVAL);
	ck_assert_ptr_nonnull(
	    strstr(msg.text, "in the configuration has only 31 characters"));
	ck_assert_ptr_nonnull(strstr(msg.text, "openssl rand -hex 32"));
	ck_assert_ptr_null(strstr(msg.text, "only 31 characters are"));
	write_file("", 0600);
	ck_assert_int_eq(load("", path, true, &key), TALLY_EINVAL);
	ck_assert_ptr_nonnull(strstr(msg.text, path));
	memset(text, 'x', SECRET_TEXT_MAX + 1);
	write_file(text, 0600);
	ck_assert_int_eq(load("", path, true, &key), TALLY_EINVAL);
	memset(text, 'x', sizeof(text) - 1);
	write_file(text, 0600);
	ck_assert_int_eq(load("", path, true, &key), TALLY_EINVAL);
	ck_assert_ptr_nonnull(strstr(msg.text, "more than 1024"));
	ck_assert_ptr_null(key);
}
END_TEST

START_TEST(a_file_that_others_can_read_is_refused)
{
	static const mode_t bad[] = {0650, 0604, 0660, 0606, 0611};
	uint8_t *key = NULL;

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		write_file("0123456789abcdef0123456789abcdef", bad[i]);
		ck_assert_int_eq(load("", path, true, &key), TALLY_EPERM);
		ck_assert_ptr_nonnull(strstr(msg.text, "chmod 600"));
	}
	ck_assert_ptr_null(key);
}
END_TEST

START_TEST(secret_is_generated_once)
{
	uint8_t *a = NULL, *b = NULL;
	struct stat st;
	char text[100] = "";
	FILE *f;

	ck_assert_int_eq(load("", "", true, &a), 0);
	ck_assert_int_eq(stat(path, &st), 0);
	ck_assert_uint_eq(st.st_mode & 07777, 0600);
	f = fopen(path, "r");
	ck_assert_ptr_nonnull(f);
	ck_assert_uint_eq(fread(text, 1, sizeof(text), f), 65);
	(void)fclose(f);
	ck_assert_uint_eq(strspn(text, "0123456789abcdef"), 64);
	ck_assert_int_eq(load("", "", true, &b), 0);
	ck_assert_mem_eq(a, b, SECRET_LEN);
	secret_free(b);
	ck_assert_int_eq(unlink(path), 0);
	ck_assert_int_eq(load("", "", true, &b), 0);
	ck_assert_mem_ne(a, b, SECRET_LEN);
	secret_free(b);
	secret_free(a);
	secret_free(NULL);
}
END_TEST

START_TEST(missing_secret_error_has_hint)
{
	uint8_t *key = NULL;
	struct stat st;

	ck_assert_int_eq(load("", "", false, &key), TALLY_ENOTFOUND);
	ck_assert_ptr_nonnull(strstr(msg.text, "--secret-file"));
	ck_assert_ptr_nonnull(strstr(msg.text, path));
	ck_assert_int_lt(stat(path, &st), 0);
	ck_assert_int_eq(load("", "/nowhere/s", true, &key), TALLY_ENOTFOUND);
	ck_assert_ptr_nonnull(strstr(msg.text, "/nowhere/s does not exist"));
	ck_assert_ptr_null(key);
}
END_TEST

START_TEST(unwritable_directory_is_reported)
{
	uint8_t *key = NULL;
	char *keep = dir;

	dir = (char *)(uintptr_t) "/proc";
	ck_assert_int_ne(load("", "", true, &key), 0);
	ck_assert_ptr_nonnull(strstr(msg.text, "cannot write /proc/secret"));
	ck_assert_ptr_null(key);
	dir = keep;
}
END_TEST

START_TEST(only_the_daemons_group_may_read)
{
	uint8_t *key = NULL;

	write_file("0123456789abcdef\n0123456789abcdef\n", 0440);
	ck_assert_int_eq(load("", path, false, &key), 0);
	expect_key_of("0123456789abcdef\n0123456789abcdef", key);
	secret_free(key);
	if (chown(path, (uid_t)-1, 54321) == 0) /* requires root */
		ck_assert_int_eq(load("", path, false, &key), TALLY_EPERM);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {the_key_is_a_hash_of_the_trimmed_text,
	    core_dumps_are_disabled, invalid_length_is_refused,
	    a_file_that_others_can_read_is_refused, secret_is_generated_once,
	    missing_secret_error_has_hint, unwritable_directory_is_reported,
	    only_the_daemons_group_may_read};

	return RUN_TESTS_WITHIN("secret", set_up, tear_down, tests);
}
