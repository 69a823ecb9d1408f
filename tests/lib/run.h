/* SPDX-License-Identifier: Apache-2.0
 *
 * What every unit test program shares: running a suite, a temp folder that
 * goes away, golden files, a seeded random source that prints its seed.
 */
#ifndef TALLY_TESTS_RUN_H
#define TALLY_TESTS_RUN_H

#include <check.h>
#include <stddef.h>
#include <stdint.h>

/* Run one suite with one case made of these tests; the exit status of main. */
int run_tests(const char *name, const TTest *const *tests, size_t n);
#define RUN_TESTS(name, tests)                                                 \
	run_tests(name, tests, sizeof(tests) / sizeof((tests)[0]))
/* The same, with open() before and close() after each test. */
int run_tests_within(const char *name, void (*open)(void), void (*close)(void),
    const TTest *const *tests, size_t n);
#define RUN_TESTS_WITHIN(name, open, close, tests)                             \
	run_tests_within(                                                      \
	    name, open, close, tests, sizeof(tests) / sizeof((tests)[0]))

/* As ck_assert, for loops: libcheck writes each assertion that holds to a
 * file. */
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

/* A new empty folder below $TMPDIR; free() the path after run_rmtree(). */
char *run_tmpdir(void);
void run_rmtree(const char *path);

/* Compare bytes with tests/data/NAME; with TEST_GOLDEN=write, write it. */
void run_golden(const char *name, const void *p, size_t len);

/* xorshift64*; the same seed gives the same numbers. */
uint64_t run_rand(uint64_t *state);
/* $TEST_SEED or the clock; prints it, so that a failure can be replayed. */
uint64_t run_seed(void);

#endif
