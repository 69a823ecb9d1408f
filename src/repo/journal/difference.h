/* SPDX-License-Identifier: Apache-2.0
 *
 * Expresses a new blob chunk as its difference from an older one, its
 * *predecessor*, so that a segment need not store it as an object.
 *
 * Invariant: a blob references the predecessor at the position of the
 * difference in the journal. Whichever base a replay starts from, either that
 * base holds the predecessor, or the journal after it has introduced it. So a
 * difference pins nothing, every base ends all chains of differences, and the
 * writer needs no knowledge of the bases or of earlier segments.
 */
#ifndef TALLY_REPO_DIFFERENCE_H
#define TALLY_REPO_DIFFERENCE_H

#include "repo/snapshot/manifest.h"
#include "store/journal.h"

struct differ;

/* Prepare for the effects in records, which are consecutive revisions of the
 * local journal, or a part of one. They and origin must outlive *out, which the
 * caller frees. Fails with TALLY_ECORRUPT or
 * TALLY_ENOMEM. */
int differ_new(const struct repo_origin *origin, struct tally_bytes records,
    struct differ **out) TALLY_MUST_CHECK;
/* d may be NULL. */
void differ_free(struct differ *d);

/* Give e, which points into the records and introduces a chunk, the form that
 * the archive stores. That is JOURNAL_CHUNK if no difference is worthwhile, or
 * if a chunk cannot be read. e->data is valid until the next call. */
void differ_convert(struct differ *d, struct journal_effect *e);
/* Report whether the frame should end after the current revision. */
bool differ_is_full(const struct differ *d);

#endif
