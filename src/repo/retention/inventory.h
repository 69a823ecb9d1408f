/* SPDX-License-Identifier: Apache-2.0
 *
 * The inventory of a timeline: which objects its pins need, and whether they
 * exist. It reads manifests, indexes and the headers of segments, but no pages
 * or blobs unless they have the wrong size or are recorded as corrupt.
 */
#ifndef TALLY_REPO_RETENTION_INVENTORY_H
#define TALLY_REPO_RETENTION_INVENTORY_H

#include "repo/journal/timeline.h"

/* Zeroed before its first use, except for timeline.id. */
struct timeline_inventory {
	struct timeline timeline;
	struct timeline_range *ranges;
	size_t range_count;
	uint64_t bytes; /* of all its chunks and segments */
	/* Bases and segments that cannot be restored, and one reason. */
	size_t corrupt;
	struct tally_errmsg corruption;
	/* Some pin cannot be read, so unpinned chunks are unknown. */
	bool has_opaque_pin;
	struct tally_buf unpinned; /* a set of struct chunk_ref */
};

/* Scan a timeline whose manifests are in c. This sets their status in memory,
 * and removes those that have been deleted meanwhile. What s held serves as a
 * cache. The caller finalizes s, even after an error. */
int inventory_run(struct repo *r, struct catalog *c,
    struct timeline_inventory *s, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void inventory_fini(struct timeline_inventory *s);

/* Return the number of distinct timelines of c's trusted manifests, oldest
 * first. The caller frees *out. */
size_t inventory_timelines(const struct catalog *c, struct timeline_id **out);

struct archive_totals {
	uint64_t bases, segments, revisions, chunks;
	uint64_t gaps; /* between ranges; they are not errors */
};

struct repo_scratch;

/* Read every byte of the scanned bases, segments and their chunks, replay
 * every range, and add to *totals. Fails also if the inventory found
 * corruption, or if the newest revision cannot be restored. */
int inventory_verify_archive(struct repo *r, struct catalog *c,
    struct timeline_inventory *s, const struct repo_scratch *scratch,
    struct archive_totals *totals, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
