// SPDX-License-Identifier: Apache-2.0
/* Thread creation and timed waits. */
#include <config.h>

#include "base/thread.h"

#include <signal.h>

int tally_thread_start(
    pthread_t *thread, const char *name, void *(*fn)(void *), void *arg)
{
	sigset_t blocked, old;
	int rc;

	(void)sigfillset(&blocked);
	/* A blocked fault would bypass its handler. */
	(void)sigdelset(&blocked, SIGBUS);
	(void)sigdelset(&blocked, SIGSEGV);
	(void)sigdelset(&blocked, SIGFPE);
	(void)sigdelset(&blocked, SIGILL);
	(void)pthread_sigmask(SIG_BLOCK, &blocked, &old);
	rc = pthread_create(thread, NULL, fn, arg);
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	if (rc)
		return TALLY_ENOMEM;
	(void)pthread_setname_np(*thread, name);
	return 0;
}

void tally_cond_init(pthread_cond_t *cond)
{
	pthread_condattr_t attr;

	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(cond, &attr);
	(void)pthread_condattr_destroy(&attr);
}

bool tally_cond_wait_until(
    pthread_cond_t *cond, pthread_mutex_t *lock, tally_nsec deadline_ns)
{
	const struct timespec until = {.tv_sec = deadline_ns / NS_PER_S,
	    .tv_nsec = deadline_ns % NS_PER_S};

	return pthread_cond_timedwait(cond, lock, &until) == 0;
}

bool tally_cond_wait_ms(
    pthread_cond_t *cond, pthread_mutex_t *lock, tally_msec timeout_ms)
{
	return tally_cond_wait_until(
	    cond, lock, tally_clock_mono_ns() + timeout_ms * NS_PER_MS);
}
