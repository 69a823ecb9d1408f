/* SPDX-License-Identifier: Apache-2.0
 *
 * Whether the budget has made the history too short, and which path uses the
 * most of it. Nothing here affects the replicated state.
 */
#ifndef TALLY_FSM_HISTORY_USAGE_H
#define TALLY_FSM_HISTORY_USAGE_H

#include "base/job_progress.h"
#include "fsm/history/history.h"

/* The times from which the history is complete. Each is 0 if that is long
 * enough ago, and both are if the budget has free space again. */
struct history_shortfall {
	int64_t changes_ns;
	int64_t
	    blobs_ns; /* their old contents; only if later than changes_ns */
};

/* Return true if the budget is nearly full, and has left less than 7/8 of the
 * period. Always sets *out. Pure. */
bool history_is_short(const struct history_state *s, int64_t now_ns,
    struct history_shortfall *out);
/* Return the time to show for a history that has lost something at lost_ns: the
 * next whole second. A revert since the time of the loss would include it. */
int64_t history_reach_ns(int64_t lost_ns);

/* A path with everything below it, among both keys and blobs. */
struct history_usage {
	uint64_t bytes; /* an estimate that errs low; 0 if there is no path */
	uint32_t tenant;
	size_t path_len;
	uint8_t path[TALLY_PATH_MAX];
};

/* Find the top-level entry with the largest history, or the deepest path below
 * it that has 3/4 of that. Reads each change once, in short transactions and
 * constant memory, so it is for a job thread. Returns 0, TALLY_EINTR if
 * cancelled, TALLY_ENOMEM or a store error. */
int history_find_largest(struct store *store, struct job_progress *progress,
    struct history_usage *out) TALLY_MUST_CHECK;

#endif
