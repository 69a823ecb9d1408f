/* SPDX-License-Identifier: Apache-2.0
 *
 * A log entry that needs a bad record blocks the apply thread, because to skip
 * or refuse it on one node would make that node diverge. The thread commits the
 * entries before it, and goes on running jobs and installing snapshots. It
 * continues when the record has been repaired, when a snapshot covers the
 * entry, or when it is released. See daemon/repair/record.h.
 *
 * Any thread may call these functions.
 */
#ifndef TALLY_DAEMON_APPLY_BLOCKED_H
#define TALLY_DAEMON_APPLY_BLOCKED_H

#include "daemon/apply/apply.h"

struct apply_blocked {
	uint64_t index; /* of the entry; 0 if the thread is not blocked */
	/* No process has executed the entry on this node, so this node has not
	 * reported its results or shown its effects. */
	bool is_unexecuted;
};

/* Report the last index of the log at startup. An earlier process may have
 * executed the entries up to it. */
void apply_set_log_end(struct apply *a, uint64_t index);
struct apply_blocked apply_blocked(struct apply *a);
/* Have the thread check whether the record has left the list of bad ones. */
void apply_recheck(struct apply *a);
/* Execute the entry at index without the bad records (fsm/fsm_lost.h). It stays
 * blocked if more are found than the given store_bad_summary.additions. */
void apply_release(struct apply *a, uint64_t index, uint64_t additions);

#endif
