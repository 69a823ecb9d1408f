// SPDX-License-Identifier: Apache-2.0
/* Limits the rate of a backup, and the disk space of a replay. */
#include <config.h>

#include "backup/progress.h"

#include <poll.h>

#include "base/err.h"
#include "base/file.h"

enum { CANCEL_POLL_MS = 50 };

bool backup_progress_pace(struct backup_progress *p, uint64_t bytes)
{
	tally_nsec now;

	if (!p || !p->rate_limit)
		return !backup_progress_cancelled(p);
	now = tally_clock_mono_ns();
	/* Idle time earns at most a second's worth of credit. */
	if (!p->paced_until_ns)
		p->paced_until_ns = now;
	else if (p->paced_until_ns < now - NS_PER_S)
		p->paced_until_ns = now - NS_PER_S;
	p->paced_until_ns += (tally_nsec)(bytes * NS_PER_S / p->rate_limit);
	while (!backup_progress_cancelled(p)) {
		tally_msec ms =
		    (p->paced_until_ns - tally_clock_mono_ns()) / NS_PER_MS;

		if (ms <= 0)
			return true;
		(void)poll(
		    NULL, 0, ms < CANCEL_POLL_MS ? (int)ms : CANCEL_POLL_MS);
	}
	return false;
}

int backup_progress_check_space(
    const struct backup_progress *p, const char *dir, uint64_t bytes)
{
	/* If dir is unusable, the write reports it. */
	if (!p || !p->min_free_bytes)
		return 0;
	return tally_file_free_bytes(dir) < p->min_free_bytes + bytes
		   ? TALLY_EFULL
		   : 0;
}
