/* SPDX-License-Identifier: Apache-2.0
 *
 * The journal of one timeline: its segments and its mark, and the ranges that
 * can be restored from them and the bases.
 *
 * Segments may overlap, because a merged one is stored before its parts are
 * deleted. Each records the state clock before and after it. Since revision
 * numbers repeat if a data directory is rolled back, segments are joined only
 * if these clocks agree.
 */
#ifndef TALLY_REPO_TIMELINE_H
#define TALLY_REPO_TIMELINE_H

#include "repo/snapshot/manifest.h"
#include "store/journal.h"

enum { SEGMENT_LEVELS = 4 }; /* each level merges segments of the one below */

struct segment {
	unsigned level;
	uint64_t first, last; /* revisions; last is 0 if it is unreadable */
	tally_nsec time_ns;   /* of the last revision */
	tally_nsec clock_ns;  /* the state clock after it */
	tally_nsec previous_clock_ns; /* before the first; 0 if unknown */
	uint64_t raw_bytes, body_bytes;
	uint32_t frames;
	struct tally_buf chunks; /* a set of struct chunk_ref; owned */
	/* Not stored. */
	uint64_t size;
	uint64_t reach;  /* the highest last revision up to this segment */
	bool is_corrupt; /* or lacks a chunk, or is cold */
	bool is_cold;    /* see object_store.h */
};

/* The revision was still current at the time. Zero if there is none. */
struct timeline_mark {
	uint64_t revision;
	tally_nsec time_ns;
};

/* Zeroed before its first use, except for id. */
struct timeline {
	struct timeline_id id;
	struct segment *segments; /* sorted by their first revision */
	size_t count;
	struct timeline_mark mark;
};

/* Load the headers of the segments, using what t holds as a cache. The bases of
 * the catalog, which may be NULL, show where else the journal may continue, in
 * case the listing is incomplete. On failure, t is empty. */
int timeline_load(struct repo *r, const struct catalog *c, struct timeline *t,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void timeline_fini(struct timeline *t);
/* Find out with one listing whether the segments are still exactly those
 * of t. */
int timeline_is_unchanged(struct repo *r, const struct timeline *t, bool *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Get the highest revision at which a segment claims to begin, or 0. This needs
 * no key, and authenticates nothing. */
int timeline_peek_end(struct repo *r, const struct timeline_id *id,
    uint64_t *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Report whether m is an intact base of t. */
bool timeline_has_base(const struct timeline *t, const struct manifest *m);
/* Return the highest revision of which t shows any trace, intact or not. */
uint64_t timeline_end(const struct timeline *t, const struct catalog *c);
/* Return when t was last written, as far as it shows. */
tally_nsec timeline_written_ns(
    const struct timeline *t, const struct catalog *c);
/* Report whether t, which is of this branch, has failed to give way to the
 * branch `live`: it began later, or was written after that one began. */
bool timeline_is_divergent(const struct timeline *t, const struct catalog *c,
    uint32_t branch, uint32_t live);

/* A span in which every revision and instant can be restored. */
struct timeline_range {
	uint64_t first, last;
	tally_nsec first_ns, last_ns;
	tally_nsec clock_ns; /* the state clock at its end */
	uint64_t bases, segments;
	uint64_t bytes; /* of these, without blob chunks */
};

/* Return the number of ranges, oldest first. There is a hole between each two.
 * The caller frees *out. */
size_t timeline_ranges(const struct timeline *t, const struct catalog *c,
    struct timeline_range **out);

/* Receive a revision, which is valid during the call. A large one comes in
 * parts; see is_partial. A nonzero result ends the walk and is returned. */
typedef int (*timeline_revision_fn)(
    const struct journal_revision *r, void *arg);

/* Visit the revisions from first to last. This reloads t if segments are merged
 * meanwhile. Fails with TALLY_ECORRUPT at a hole. */
int timeline_walk(struct repo *r, struct timeline *t, uint64_t first,
    uint64_t last, timeline_revision_fn fn, void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
