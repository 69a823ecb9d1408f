/* SPDX-License-Identifier: Apache-2.0
 *
 * Decides whether a revert may select the latest edit of a path by itself. The
 * history does not record where a command begins, so that edit may be only the
 * end of one. Job threads only.
 */
#ifndef TALLY_DAEMON_RECOVERY_UNDO_GUARD_H
#define TALLY_DAEMON_RECOVERY_UNDO_GUARD_H

#include "fsm/history/history_edit.h"

enum { UNDO_QUIET_S = 10 };

/* The revisions among which the user must choose. */
struct undo_doubt {
	/* Precedes the changes that led up to the edit without a quiet period.
	 * If there never was one, this is some minutes before the edit. */
	uint64_t since;
	uint64_t first, last; /* of the edit; 0 if there is no doubt */
	int64_t span_ns; /* from the first change after "since" to the last */
};

/* Examine the latest edit in a scope. There is no doubt if the scope was quiet
 * for UNDO_QUIET_S seconds before it, or if it has replaced or removed the
 * scope's path as a whole. Fails only with the errors of the store. */
int undo_guard(struct store_txn *t, const struct edit_scope *scope,
    const struct history_edit *edit, struct undo_doubt *out) TALLY_MUST_CHECK;

#endif
