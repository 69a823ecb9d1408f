// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <ftw.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { RANDOM_TESTS_MAX = 32 };

static struct random_test {
	const char *name;
	const uint64_t *seeds; /* ends with 0 */
} random_tests[RANDOM_TESTS_MAX];
static size_t random_count;
static uint64_t current_seed; /* 0 outside a randomized test */

static bool is_set(const char *variable)
{
	const char *value = getenv(variable);

	return value && *value;
}

void run_declare_random(const char *test, const uint64_t *seeds)
{
	if (random_count == RANDOM_TESTS_MAX || !*seeds)
		abort();
	random_tests[random_count++] = (struct random_test){test, seeds};
}

/* Return NULL if the test is not randomized. */
static const uint64_t *seeds_of(const TTest *test)
{
	for (size_t i = 0; i < random_count; i++)
		if (!strcmp(random_tests[i].name, test->name))
			return random_tests[i].seeds;
	return NULL;
}

static TCase *case_new(
    const char *name, void (*open)(void), void (*close)(void))
{
	TCase *tcase = tcase_create(name);

	tcase_set_timeout(tcase, 300);
	tcase_add_checked_fixture(tcase, open, close);
	return tcase;
}

/* Run and free a case, and return the number of its failed tests. */
static int case_run(const char *suite_name, TCase *tcase)
{
	Suite *suite = suite_create(suite_name);
	SRunner *runner = srunner_create(suite);
	int failed;

	suite_add_tcase(suite, tcase);
	srunner_run_all(runner, CK_ENV);
	failed = srunner_ntests_failed(runner);
	srunner_free(runner);
	return failed;
}

/* The seed is the name of the case, so that Check includes it in the line that
 * reports a failure, a crash or a timeout. */
static int run_with_seeds(
    const TTest *test, void (*open)(void), void (*close)(void))
{
	int failed = 0;

	for (const uint64_t *seed = seeds_of(test); seed && *seed; seed++) {
		char name[32];
		TCase *tcase;

		current_seed = run_choose_seed(*seed);
		(void)snprintf(
		    name, sizeof(name), "TEST_SEED=%" PRIu64, current_seed);
		tcase = case_new(name, open, close);
		tcase_add_test(tcase, test);
		failed += case_run(test->name, tcase);
		if (is_set("TEST_SEED"))
			break;
	}
	current_seed = 0;
	return failed;
}

int run_tests(const char *name, const TTest *const *tests, size_t n)
{
	return run_tests_within(name, NULL, NULL, tests, n);
}

int run_tests_within(const char *name, void (*open)(void), void (*close)(void),
    const TTest *const *tests, size_t n)
{
	TCase *tcase = NULL;
	int failed;

	for (size_t i = 0; i < n; i++) {
		if (seeds_of(tests[i]) || is_set("TEST_RANDOM_ONLY"))
			continue;
		if (!tcase)
			tcase = case_new(name, open, close);
		tcase_add_test(tcase, tests[i]);
	}
	failed = tcase ? case_run(name, tcase) : 0;
	for (size_t i = 0; i < n; i++)
		failed += run_with_seeds(tests[i], open, close);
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
	RUN_MUST_MSG(current_seed, "declare this test with START_RANDOM_TEST");
	return current_seed;
}

uint64_t run_choose_seed(uint64_t fixed)
{
	const char *s = getenv("TEST_SEED");
	uint64_t seed = s && *s ? strtoull(s, NULL, 0) : fixed;

	if (seed == 0)
		seed = 1;
	(void)printf("TEST_SEED=%" PRIu64 "\n", seed);
	(void)fflush(stdout); /* a crash would discard the buffer */
	return seed;
}

bool run_is_full(void)
{
	return is_set("TEST_FULL");
}
