/* SPDX-License-Identifier: Apache-2.0
 *
 * The ranges of keys in which a store may differ from an earlier revision.
 *
 * They come from the change feed, which does not name every record that a
 * change writes. They are therefore only a hint,
 * which the caller must verify. */
#ifndef TALLY_REPO_CHANGES_H
#define TALLY_REPO_CHANGES_H

#include "repo/snapshot/layer.h"

/* Keys of layer.h, from low up to but excluding high. */
struct key_range {
	struct tally_bytes low, high;
};

struct key_ranges {
	struct key_range *items; /* sorted, and without overlaps */
	size_t count;
	struct tally_buf keys;
};

/* Fails with TALLY_ERANGE if the feed does not reach back to revision, or has
 * so many changes that a scan is as fast. The caller finalizes *out in any
 * case. */
int key_ranges_since(struct store_txn *txn, uint64_t revision,
    struct key_ranges *out) TALLY_MUST_CHECK;
void key_ranges_fini(struct key_ranges *k);

/* Report whether the feed reaches back to revision, and shows no later change
 * outside the cache. */
bool changes_none_since(struct store_txn *txn, uint64_t revision);

/* Get the state clock at the last purge of any tenant's history, or 0. */
int changes_purged_ns(struct store_txn *txn, tally_nsec *out) TALLY_MUST_CHECK;

#endif
