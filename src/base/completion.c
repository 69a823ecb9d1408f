// SPDX-License-Identifier: Apache-2.0
/* Completions, built on futex(2) because a condition variable can neither be
 * signalled by a signal handler nor be freed while it is being signalled. */
#include <config.h>

#include "base/completion.h"

#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <linux/time_types.h>
#include <sys/param.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SLICE_MS = 3600000 }; /* fits a 32-bit time_t */

void completion_signal(struct completion *c)
{
	atomic_uint *word = &c->is_done;
	const int saved_errno = errno;

	atomic_store(word, 1);
	/* The kernel uses only the address, which may have been freed. */
	(void)syscall(
	    SYS_futex, word, FUTEX_WAKE_PRIVATE, INT_MAX, NULL, NULL, 0);
	errno = saved_errno;
}

void completion_reset(struct completion *c)
{
	atomic_store(&c->is_done, 0);
}

bool completion_is_done(const struct completion *c)
{
	return atomic_load(&c->is_done);
}

/* May return early. */
static void sleep_on(const struct completion *c, tally_msec ms)
{
	const struct __kernel_old_timespec timeout = {
	    .tv_sec = (long)(ms / MS_PER_S),
	    .tv_nsec = (long)(ms % MS_PER_S * NS_PER_MS)};

	(void)syscall(
	    SYS_futex, &c->is_done, FUTEX_WAIT_PRIVATE, 0, &timeout, NULL, 0);
}

void completion_wait(const struct completion *c)
{
	while (!completion_is_done(c))
		sleep_on(c, SLICE_MS);
}

bool completion_wait_ms(const struct completion *c, tally_msec timeout_ms)
{
	const tally_nsec start_ns = tally_clock_mono_ns();

	while (!completion_is_done(c)) {
		const tally_msec spent_ms =
		    (tally_clock_mono_ns() - start_ns) / NS_PER_MS;

		if (spent_ms >= timeout_ms)
			return false;
		sleep_on(c, MIN(timeout_ms - spent_ms, SLICE_MS));
	}
	return true;
}
