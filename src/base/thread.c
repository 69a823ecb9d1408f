// SPDX-License-Identifier: Apache-2.0
/* Thread creation and timed waits. */
#include <config.h>

#include "base/thread.h"

#include <signal.h>
#include <stdlib.h>

#include "base/mem.h"

enum { SIGNAL_STACK_BYTES = 128 << 10 };

struct start {
	void *(*fn)(void *);
	void *arg;
	char signal_stack[SIGNAL_STACK_BYTES]; /* untouched until a signal */
};

/* Returns false if the thread has one already, as it does under sanitizers. */
static bool use_signal_stack(void *p)
{
	const stack_t stack = {.ss_sp = p, .ss_size = SIGNAL_STACK_BYTES};
	stack_t old;

	return sigaltstack(NULL, &old) == 0 && old.ss_flags & SS_DISABLE &&
	       sigaltstack(&stack, NULL) == 0;
}

void tally_thread_init_main(void)
{
	static char signal_stack[SIGNAL_STACK_BYTES];

	(void)use_signal_stack(signal_stack);
}

static void *thread_main(void *arg)
{
	struct start *s = arg;
	const bool has_stack = use_signal_stack(s->signal_stack);
	void *result = s->fn(s->arg);

	if (has_stack)
		(void)sigaltstack(&(stack_t){.ss_flags = SS_DISABLE}, NULL);
	free(s);
	return result;
}

int tally_thread_start(
    pthread_t *thread, const char *name, void *(*fn)(void *), void *arg)
{
	struct start *s = tally_try_alloc(sizeof(*s));
	sigset_t blocked, old;
	int rc;

	if (!s)
		return TALLY_ENOMEM;
	s->fn = fn;
	s->arg = arg;
	(void)sigfillset(&blocked);
	/* A blocked fault would bypass its handler. */
	(void)sigdelset(&blocked, SIGBUS);
	(void)sigdelset(&blocked, SIGSEGV);
	(void)sigdelset(&blocked, SIGFPE);
	(void)sigdelset(&blocked, SIGILL);
	(void)pthread_sigmask(SIG_BLOCK, &blocked, &old);
	rc = pthread_create(thread, NULL, thread_main, s);
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	if (rc) {
		free(s);
		return TALLY_ENOMEM;
	}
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
