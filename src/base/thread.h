/* SPDX-License-Identifier: Apache-2.0
 *
 * Named threads and condition variables on the monotonic clock.
 */
#ifndef TALLY_BASE_THREAD_H
#define TALLY_BASE_THREAD_H

#include <pthread.h>

#include "base/clock.h"
#include "base/err.h"

/* Give the main thread a stack for signal handlers with SA_ONSTACK, so that
 * they can report a stack overflow. */
void tally_thread_init_main(void);
/* Run fn(arg) in a new joinable thread with asynchronous signals blocked, and
 * with such a stack.
 * name (at most 15 bytes) appears in ps(1) and debuggers. Returns 0 or
 * TALLY_ENOMEM. */
int tally_thread_start(pthread_t *thread, const char *name, void *(*fn)(void *),
    void *arg) TALLY_MUST_CHECK;

/* Initialize a condition variable whose timeouts use CLOCK_MONOTONIC. */
void tally_cond_init(pthread_cond_t *cond);
/* Wait on cond, with lock held, until tally_clock_mono_ns() reaches
 * deadline_ns. Returns false on timeout. Spurious wakeups are possible. */
bool tally_cond_wait_until(
    pthread_cond_t *cond, pthread_mutex_t *lock, tally_nsec deadline_ns);
/* Like tally_cond_wait_until(), with a relative timeout. */
bool tally_cond_wait_ms(
    pthread_cond_t *cond, pthread_mutex_t *lock, tally_msec timeout_ms);

#endif
