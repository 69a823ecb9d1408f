/* SPDX-License-Identifier: Apache-2.0
 *
 * Traversal of an archive's timelines. Every call blocks.
 */
#ifndef TALLY_ARCHIVE_TIMELINE_H
#define TALLY_ARCHIVE_TIMELINE_H

#include "archive/object.h"

/* A callback result that ends a traversal without an error. */
enum { ARCHIVE_STOP = 1 };

struct archive_visitor {
	int (*on_revision)(const struct journal_revision *r, void *arg);
	int (*on_gap)(const struct archive_header *gap, void *arg);
	void *arg;
	uint64_t segments; /* counted by archive_walk */
};

/* Call fn with a copy of a for each timeline that a selects. Fails with
 * TALLY_ENOTFOUND if there is none. */
int archive_each_timeline(const struct archive *a,
    int (*fn)(const struct archive *timeline, void *arg), void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Visit a base, whose records form one or more parts of its revision. */
int archive_walk_base(const struct archive *a, const struct archive_base *b,
    struct archive_visitor *v, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Visit the journal from the segment that starts at revision first to the end,
 * checking that the revisions are consecutive. A nonzero result of a callback
 * is returned. */
int archive_walk(const struct archive *a, uint64_t first,
    struct archive_visitor *v, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Read the mark, or set *out to zero if there is none. */
int archive_get_mark(const struct archive *a, struct archive_header *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Like journal_next_effect for the effects of r, with a message. */
int archive_next_effect(const struct journal_revision *r,
    struct tally_reader *effects, struct journal_effect *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
