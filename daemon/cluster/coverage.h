/* SPDX-License-Identifier: Apache-2.0
 *
 * Which membership changes and which claims of fault tolerance the placement of
 * blob chunks permits. All functions are pure.
 *
 * Invariants:
 *
 *  1. A member becomes a voter only if it has every referenced chunk that any
 *     responding member has. A chunk that none of them has is not required: the
 *     promotion discards nothing, and refusing it would cost redundancy.
 *  2. A voter loses its vote only if a majority of the remaining voters has
 *     every chunk that may still exist. Another member is removed only if a
 *     remaining member has each chunk that it may have.
 *  3. A voter counts towards the failures tolerated only if it has recently
 *     found every referenced chunk on its backend.
 *
 * Silence is not evidence. A member that did not respond is not counted as
 * having a chunk, but may have the last copy of any. That does not hold back a
 * node that replaces its own id, because it can serve its chunks only
 * afterwards.
 *
 * Chunks that only the history retains count as referenced while a responding
 * member has them. Beyond that they neither block a change nor count as
 * missing.
 *
 * Changes are decided on an inventory that the leader takes for that change, of
 * the chunks that were referenced when it was requested. Later uploads reach a
 * majority by themselves, so they cannot starve a change. The count of failures
 * uses the reports that members send with their status.
 */
#ifndef TALLY_DAEMON_CLUSTER_COVERAGE_H
#define TALLY_DAEMON_CLUSTER_COVERAGE_H

#include <stddef.h>
#include <stdint.h>

/* A set of members. Bit i is the i-th member of the configuration. */
typedef uint64_t coverage_set;

struct coverage_inventory {
	coverage_set voters;
	coverage_set responded;
	size_t nchunks; /* referenced */
	/* For each chunk, the members that reported having it. */
	const coverage_set *holders;
};

enum coverage_result {
	COVERAGE_OK,
	COVERAGE_UNKNOWN,   /* the candidate did not respond */
	COVERAGE_MISSING,   /* chunks have to be copied first */
	COVERAGE_LAST_COPY, /* the silent member may have the only copy */
};

struct coverage_decision {
	enum coverage_result result;
	uint64_t chunks; /* that cause this result */
};

/* Decide whether the member at this position may become a voter. */
struct coverage_decision coverage_may_vote(
    const struct coverage_inventory *s, unsigned member);
/* Decide whether the member at this position may be removed or, if it is a
 * voter, demoted. Whether a quorum remains is not considered. has_heir means
 * that the same node is rejoining under a new id, with its blob directory. */
struct coverage_decision coverage_may_leave(
    const struct coverage_inventory *s, unsigned member, bool has_heir);

/* A member's own count of its chunks. Zero-initialized, it is unknown. */
struct coverage_report {
	bool is_current;  /* counted in the last seconds, on a current state */
	uint64_t missing; /* referenced chunks that it lacks */
	uint64_t lost;    /* those of them that no reachable member has */
};

struct coverage_voter {
	bool is_healthy; /* reachable, and up to date with the log */
	struct coverage_report chunks;
};

/* Return true if the member is known to have every referenced chunk. */
bool coverage_is_complete(const struct coverage_report *r);
/* Return how many of the n voters are healthy and have every chunk. */
unsigned coverage_healthy(const struct coverage_voter *voters, size_t n);
/* Return how many more of the n voters may fail, so that a majority that has
 * every chunk remains. */
unsigned coverage_tolerated(const struct coverage_voter *voters, size_t n);

#endif
