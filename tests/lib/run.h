/* SPDX-License-Identifier: Apache-2.0
 *
 * Unit test support: suite runner, temporary directories, golden files and
 * reproducible random numbers.
 */
#ifndef TALLY_TESTS_RUN_H
#define TALLY_TESTS_RUN_H

#include <check.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* Run the tests as one suite and return the exit status for main(). */
int run_tests(const char *name, const TTest *const *tests, size_t n);
#define RUN_TESTS(name, tests)                                                 \
	run_tests(name, tests, sizeof(tests) / sizeof((tests)[0]))
/* The same, with open() before and close() after each test. */
int run_tests_within(const char *name, void (*open)(void), void (*close)(void),
    const TTest *const *tests, size_t n);
#define RUN_TESTS_WITHIN(name, open, close, tests)                             \
	run_tests_within(                                                      \
	    name, open, close, tests, sizeof(tests) / sizeof((tests)[0]))

/* A cheap ck_assert() for loops; libcheck logs every passing assertion. */
#define RUN_MUST(cond)                                                         \
	do {                                                                   \
		if (!(cond))                                                   \
			ck_abort_msg("%s", #cond);                             \
	} while (0)
#define RUN_MUST_MSG(cond, ...)                                                \
	do {                                                                   \
		if (!(cond))                                                   \
			ck_abort_msg(__VA_ARGS__);                             \
	} while (0)

/* Like ck_assert_str_eq(), but safe for an array in a returned struct. */
#define run_assert_text(got, want) run_assert_text_at(__LINE__, got, want)
static inline void run_assert_text_at(
    int line, const char *got, const char *want)
{
	ck_assert_msg(!strcmp(got, want), "line %d: \"%s\" instead of \"%s\"",
	    line, got, want);
}

/* Create a directory under $TMPDIR. Call run_rmtree(), then free() the path. */
char *run_tmpdir(void);
void run_rmtree(const char *path);

/* Compare bytes with tests/data/NAME; with TEST_GOLDEN=write, write it. */
void run_golden(const char *name, const void *p, size_t len);

/* xorshift64*; the same seed gives the same numbers. */
uint64_t run_rand(uint64_t *state);

/* Like START_TEST, for a test that calls run_seed. It runs once with each of
 * the listed seeds, or only with $TEST_SEED. List every seed that has ever
 * failed, or else 1. With TEST_RANDOM_ONLY=1, no other tests run; see
 * tests/seeds. */
#define START_RANDOM_TEST(name, ...)                                           \
	__attribute__((constructor)) static void name##_declare(void)          \
	{                                                                      \
		static const uint64_t seeds[] = {__VA_ARGS__, 0};              \
		run_declare_random(#name, seeds);                              \
	}                                                                      \
	START_TEST(name)
void run_declare_random(const char *test, const uint64_t *seeds);

/* Return the seed of the running START_RANDOM_TEST, which is never 0. */
uint64_t run_seed(void);
/* Print and return $TEST_SEED or else fixed, in a program without a suite. */
uint64_t run_choose_seed(uint64_t fixed);

/* Return true if the long variants of tests are wanted (TEST_FULL=1). */
bool run_is_full(void);

#endif
