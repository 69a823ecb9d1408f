// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <ftw.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

int run_tests(const char *name, const TTest *const *tests, size_t n)
{
	return run_tests_within(name, NULL, NULL, tests, n);
}

int run_tests_within(const char *name, void (*open)(void), void (*close)(void),
    const TTest *const *tests, size_t n)
{
	Suite *suite = suite_create(name);
	TCase *tcase = tcase_create(name);
	SRunner *runner = srunner_create(suite);
	int failed;

	tcase_set_timeout(tcase, 300);
	tcase_add_checked_fixture(tcase, open, close);
	suite_add_tcase(suite, tcase);
	for (size_t i = 0; i < n; i++)
		tcase_add_test(tcase, tests[i]);
	srunner_run_all(runner, CK_ENV);
	failed = srunner_ntests_failed(runner);
	srunner_free(runner);
	return failed ? EXIT_FAILURE : EXIT_SUCCESS;
}

char *run_tmpdir(void)
{
	const char *base = getenv("TMPDIR");
	char path[512];

	(void)snprintf(
	    path, sizeof(path), "%s/tally-test-XXXXXX", base ? base : "/tmp");
	ck_assert_ptr_nonnull(mkdtemp(path));
	return strdup(path);
}

static int on_entry(
    const char *path, const struct stat *st, int flag, struct FTW *ftw)
{
	(void)st;
	(void)flag;
	(void)ftw;
	return remove(path);
}

void run_rmtree(const char *path)
{
	(void)nftw(path, on_entry, 16, FTW_DEPTH | FTW_PHYS);
}

void run_golden(const char *name, const void *p, size_t len)
{
	const char *mode = getenv("TEST_GOLDEN");
	char path[512];
	char *old;
	size_t n;
	FILE *f;

	(void)snprintf(path, sizeof(path), "%s/%s", TEST_DATA, name);
	if (mode && strcmp(mode, "write") == 0) {
		f = fopen(path, "wb");
		ck_assert_ptr_nonnull(f);
		ck_assert_uint_eq(fwrite(p, 1, len, f), len);
		ck_assert_int_eq(fclose(f), 0);
		return;
	}
	f = fopen(path, "rb");
	ck_assert_msg(f, "golden file %s is missing", path);
	old = malloc(len + 1);
	ck_assert_ptr_nonnull(old);
	n = fread(old, 1, len + 1, f);
	ck_assert_int_eq(fclose(f), 0);
	ck_assert_msg(n == len && memcmp(old, p, len) == 0,
	    "%s differs: a format changed without a new version", path);
	free(old);
}

uint64_t run_rand(uint64_t *state)
{
	uint64_t x = *state;

	x ^= x >> 12;
	x ^= x << 25;
	x ^= x >> 27;
	*state = x;
	return x * 0x2545F4914F6CDD1DULL;
}

uint64_t run_seed(void)
{
	const char *s = getenv("TEST_SEED");
	uint64_t seed = s ? strtoull(s, NULL, 0) : (uint64_t)time(NULL);

	if (seed == 0)
		seed = 1;
	(void)printf("TEST_SEED=%" PRIu64 "\n", seed);
	return seed;
}

bool run_is_full(void)
{
	const char *full = getenv("TEST_FULL");

	return full && *full;
}
