/* SPDX-License-Identifier: Apache-2.0
 *
 * Copies a node's journal to a repository, one step at a time.
 *
 * Any number of nodes may write the same timeline. The node that wrote the last
 * segment is the *writer* and continues promptly. The others wait a little
 * longer and then look, so they write only if it fails or if their location is
 * their own. A segment is named after its first revision and is created only if
 * that name is free, so the journal cannot fork.
 *
 * The writer is *closed* at first and after every failure. Opening it finds the
 * end of the timeline. Before each write, it confirms that this end still
 * exists. If no node supplies the next revision, it skips ahead. Whenever the
 * end may not be restorable, `generation` increases, and the retention worker
 * then has to vouch for it.
 *
 * If the location holds revisions of another history, the store was rolled back
 * or is a copy. The writer watches the timeline for a moment. If that stands
 * still, it asks for a new branch, and continues there once the caller has set
 * it in the handle. If it advances, the original is running, and the writer
 * leaves the location alone.
 *
 * The two enums below are state machines, whose transitions are asserted. The
 * location and the facts choose among those drawn here, but cannot cause any
 * other. These invariants are asserted too:
 *
 * - Only an open writer stores a segment or a mark, and never after an end that
 *   the store has reached without being compared with it.
 * - The end moves backwards only when the timeline is loaded again.
 * - An open writer reports exactly its end as archived.
 */
#ifndef TALLY_REPO_JOURNAL_WRITER_H
#define TALLY_REPO_JOURNAL_WRITER_H

#include "repo/journal/timeline.h"

/* This node's part in extending the timeline.
 *
 *     CLOSED -> FOLLOWING     it has found the end
 *     FOLLOWING -> WRITING    it has stored a segment
 *     WRITING -> FOLLOWING    another node has stored one, or the local journal
 *                             lacks the next revision
 *     any -> CLOSED           a failure, a new branch, or journal_writer_close
 */
enum writer_role {
	WRITER_CLOSED,
	WRITER_FOLLOWING,
	WRITER_WRITING,
};

/* Whether the store can continue the timeline. Closing does not change it.
 *
 *     CONTINUES -> DIVERGED   the location holds another history
 *     DIVERGED -> COPY        that history has advanced since then
 *     any -> CONTINUES        a new branch, or a successful step with a store
 *                             that has every revision of the location, and has
 *                             never lacked one under another key
 */
enum writer_lineage {
	WRITER_CONTINUES,
	WRITER_DIVERGED, /* requests a branch after a few seconds */
	WRITER_COPY,     /* never requests one */
};

/* What the node knows at the start of a step. */
struct writer_facts {
	tally_msec now_ms;  /* monotonic */
	tally_nsec time_ns; /* the cluster's */
	uint64_t revision;  /* visible in the store */
	/* No later revision existed at time_ns, as far as a node in contact
	 * with a leader can tell. */
	bool is_current;
	bool is_leader;
	bool is_alone;  /* the only member */
	bool is_urgent; /* archive everything up to time_ns without delay */
	uint64_t head;  /* a revision that this location once held, or 0 */
	/* The revision includes all that was committed before this monotonic
	 * time, as a later log entry has proved. 0 if that is unknown. */
	tally_msec barrier_ms;
};

/* The writer's state, for the retention worker and for status.
 * A plain value. */
struct writer_view {
	enum writer_role role;
	enum writer_lineage lineage;
	uint64_t archived; /* the last revision that needs no further write */
	tally_nsec covered_ns; /* every change up to this time is archived */
	uint64_t generation;
	/* Counts skips and lost ends, and describes the last one. */
	uint64_t holes;
	struct tally_errmsg hole;

	/* The location has revisions that the store lacks. A barrier
	 * shows whether the store lags or was rolled back. */
	bool is_behind;
	uint32_t branch;      /* that it writes */
	uint32_t next_branch; /* that it asks for, or 0 */
	/* The one that the cluster had used last when the writer was opened. */
	struct timeline_id last_timeline;
	bool has_later_branch; /* so there was an earlier rollback too */
};

struct journal_writer;

/* r and the pointers in origin must outlive the writer. */
struct journal_writer *journal_writer_new(
    struct repo *r, const struct repo_origin *origin);
/* w may be NULL. */
void journal_writer_free(struct journal_writer *w);

/* Do what is due: at most one segment, or a mark. Call this every 100 ms or so,
 * and at once if *out_has_more. It performs no I/O while nothing is due. Fails
 * with TALLY_ENOTSUP if the server ignores conditions, and with TALLY_ESTALE if
 * the store cannot continue the timeline. */
int journal_writer_step(struct journal_writer *w,
    const struct writer_facts *facts, bool *out_has_more,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Make the next step find the end of the timeline again. */
void journal_writer_close(struct journal_writer *w);
const struct writer_view *journal_writer_view(const struct journal_writer *w);

#endif
