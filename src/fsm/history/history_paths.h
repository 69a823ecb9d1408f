/* SPDX-License-Identifier: Apache-2.0
 *
 * The history by path: what a revision did to one path, and which paths to
 * compare in a diff. The conventions of history.h apply.
 */
#ifndef TALLY_FSM_HISTORY_PATHS_H
#define TALLY_FSM_HISTORY_PATHS_H

#include "fsm/history/history.h"

/* The changes of one path in one revision, other than HISTORY_TOUCH. */
struct history_summary {
	struct history_id first; /* zero if there are none */
	bool has_contents;       /* not all of them are HISTORY_ATTR */
	/* The other path of the last rename to it, and from it; or empty. */
	struct tally_bytes moved_from, moved_to;
};

int history_summarize(struct store_txn *t, struct tally_bytes key,
    uint64_t revision, struct history_summary *out) TALLY_MUST_CHECK;

enum { PATH_BATCH = 1024 };

struct batch_path {
	size_t len;
	uint8_t bytes[TALLY_PATH_MAX];
};

/* The first PATH_BATCH paths of a set, in ascending order. It is too large for
 * the stack. */
struct path_batch {
	/* Set by the caller. */
	enum tally_space space;
	struct tally_bytes top;   /* with everything below it; empty for all */
	struct tally_bytes after; /* exclusive; none if its pointer is NULL */

	size_t count; /* less than PATH_BATCH if no more follow */
	struct batch_path paths[2 * PATH_BATCH];
};

/* Replace the paths in b by those that changed after revision from, up to and
 * including revision to. Some may be in gaps or have changed back. The cost is
 * the smaller of those changes and the paths with a history that b spans. */
int path_batch_changed(struct path_batch *b, struct store_txn *t,
    uint32_t tenant, uint64_t from, uint64_t to) TALLY_MUST_CHECK;
/* Add the paths of a state to b. view is as for history_iter_open. */
int path_batch_add_all(struct path_batch *b, struct store_txn *t,
    uint32_t tenant, struct history_view *view) TALLY_MUST_CHECK;

#endif
