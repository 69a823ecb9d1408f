/* SPDX-License-Identifier: Apache-2.0
 *
 * The progress and cancellation of a long operation, with or without a job
 * pool. The operation updates the counters, and any thread may read them or
 * cancel it. Cancellation is cooperative: the operation checks the flag, and
 * fails with TALLY_EINTR.
 */
#ifndef TALLY_BASE_JOB_PROGRESS_H
#define TALLY_BASE_JOB_PROGRESS_H

#include <stdint.h>

#include "base/completion.h"

/* All zero is the initial state. A total of 0 is unknown. */
struct job_progress {
	_Atomic uint64_t done, total; /* items */
	_Atomic uint64_t bytes_done, bytes_total;
	struct completion cancelled;
};

/* Any thread, or a signal handler. */
static inline void job_progress_cancel(struct job_progress *p)
{
	completion_signal(&p->cancelled);
}

/* In the following, p may be NULL for an operation that is not observed. */

static inline bool job_is_cancelled(const struct job_progress *p)
{
	return p && completion_is_done(&p->cancelled);
}

/* Sleep for ms. Returns false as soon as the operation is cancelled. */
static inline bool job_sleep(const struct job_progress *p, tally_msec ms)
{
	const struct completion never = {0};

	return !completion_wait_ms(p ? &p->cancelled : &never, ms);
}

/* Count finished work. */
static inline void job_progress_add(
    struct job_progress *p, uint64_t items, uint64_t bytes)
{
	if (!p)
		return;
	p->done += items;
	p->bytes_done += bytes;
}

#endif
