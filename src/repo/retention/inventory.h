/* SPDX-License-Identifier: Apache-2.0
 *
 * The inventory of a timeline: which objects its pins need, and whether they
 * exist. It reads manifests, indexes and the headers of segments, but no pages
 * or blobs unless they have the wrong size or are recorded as corrupt.
 */
#ifndef TALLY_REPO_RETENTION_INVENTORY_H
#define TALLY_REPO_RETENTION_INVENTORY_H

#include "repo/journal/timeline.h"
#include "repo/retention/layer_cache.h"

/* How an inventory learns which chunks exist. The first one always lists. */
enum chunk_evidence {
	CHUNKS_LIST,
	/* Use the last listing, and request by name what that lacks. */
	CHUNKS_REQUEST,
	/* Use the last listing, and trust that later pins have their chunks.
	 * This finds every pin, but proves none of them restorable. */
	CHUNKS_ASSUME,
};

/* What an inventory leaves for the next one. */
struct inventory_cache {
	struct layer_cache layers;
	bool has_listing;
	/* Sets of struct chunk_ref: those that were listed or assumed, and the
	 * pinned ones that were not. */
	struct tally_buf present, absent;
};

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
	struct inventory_cache cache;
};

/* Scan a timeline whose manifests are in c. This sets their status in memory,
 * and removes those that have been deleted meanwhile. What s held serves as a
 * cache. The caller finalizes s, even after an error. */
int inventory_run(struct repo *r, struct catalog *c,
    struct timeline_inventory *s, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Like inventory_run, which uses CHUNKS_LIST. This lists the chunks anyway
 * before it withdraws a verdict, or if a missing chunk has returned. */
int inventory_update(struct repo *r, struct catalog *c,
    struct timeline_inventory *s, enum chunk_evidence evidence,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Regard the unpinned chunks as deleted, until a listing shows them. */
void inventory_forget_unpinned(struct timeline_inventory *s);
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
