/* SPDX-License-Identifier: Apache-2.0
 *
 * Control of CLOCK_MONOTONIC, for tests of code whose timeouts are constants.
 * It applies to the whole process, including libuv and libraft. Other clocks,
 * sleeps and the kernel's own timers keep real time.
 *
 * A program uses either test_clock_start() or test_clock_freeze(). Call it
 * before creating threads or sockets; repeating the call is harmless.
 */
#ifndef TALLY_TESTS_TEST_CLOCK_H
#define TALLY_TESTS_TEST_CLOCK_H

enum { TEST_CLOCK_STEP_MS = 100 };

/* Make the clock wait for threads that are waiting for a processor or the disk.
 * However long such a stall is, it counts as at most TEST_CLOCK_STEP_MS. */
void test_clock_start(void);
/* Run about five times faster, to reach a timeout that is meant to expire. This
 * helps only if the code under test wakes up periodically. */
void test_clock_hurry(bool is_hurried);

/* Stop the clock, so that only test_clock_advance() moves it. */
void test_clock_freeze(void);
void test_clock_advance(unsigned ms);

#endif
