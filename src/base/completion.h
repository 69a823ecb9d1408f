/* SPDX-License-Identifier: Apache-2.0
 *
 * A one-time signal between threads, like the kernel's struct completion. A
 * thread that may block uses it to wait for the callback of an event loop.
 * Writes that precede the signal are visible to a thread that has seen it.
 */
#ifndef TALLY_BASE_COMPLETION_H
#define TALLY_BASE_COMPLETION_H

#include <stdatomic.h>

#include "base/clock.h"

/* All zero is a completion that has not been signalled. It needs no cleanup. */
struct completion {
	atomic_uint is_done;
};

/* Wake all present and future waiters, which may free c at once. Any thread, or
 * a signal handler. */
void completion_signal(struct completion *c);
/* Make c usable again. No thread may be waiting for it. */
void completion_reset(struct completion *c);
bool completion_is_done(const struct completion *c);
void completion_wait(const struct completion *c);
/* Like completion_wait, but return false after timeout_ms. */
bool completion_wait_ms(const struct completion *c, tally_msec timeout_ms);

#endif
