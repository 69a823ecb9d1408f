/* SPDX-License-Identifier: Apache-2.0
 *
 * Progress of a backup, verification or restore. The worker updates the
 * counters; any thread may read them or request cancellation.
 */
#ifndef TALLY_BACKUP_PROGRESS_H
#define TALLY_BACKUP_PROGRESS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/clock.h"

struct backup_progress {
	_Atomic uint64_t entries_done;
	_Atomic uint64_t entries_total;
	_Atomic uint64_t bytes_done;  /* of the data files */
	_Atomic uint64_t bytes_total; /* set only by a verification */
	/* Optional. Checked after each part; causes TALLY_EINTR. */
	const atomic_bool *cancel;
	uint64_t rate_limit; /* bytes written per second; 0 = unlimited */
	tally_nsec paced_until_ns;
	uint64_t min_free_bytes; /* that a replay leaves on its scratch disk */
};

/* Account for written bytes, sleeping as the rate limit requires. Returns false
 * on cancellation. p may be NULL. */
bool backup_progress_pace(struct backup_progress *p, uint64_t bytes);

/* Return TALLY_EFULL if writing this many bytes in dir would leave less than
 * p->min_free_bytes, and otherwise 0. p may be NULL. */
int backup_progress_check_space(
    const struct backup_progress *p, const char *dir, uint64_t bytes);

static inline bool backup_progress_cancelled(const struct backup_progress *p)
{
	return p && p->cancel && atomic_load(p->cancel);
}

static inline void backup_progress_set(
    _Atomic uint64_t *counter, uint64_t value)
{
	atomic_store_explicit(counter, value, memory_order_relaxed);
}

static inline uint64_t backup_progress_get(const _Atomic uint64_t *counter)
{
	return atomic_load_explicit(counter, memory_order_relaxed);
}

#endif
