/* SPDX-License-Identifier: Apache-2.0
 *
 * Approximate map from keys to the log index of their last modification.
 *
 * It lets a read skip waiting for a commit if its key has not been modified
 * since the reader's snapshot. A hash collision causes an unnecessary wait,
 * never a stale result. Written by the apply thread, read by any thread.
 */
#ifndef TALLY_DAEMON_APPLY_MODIFIED_INDEX_H
#define TALLY_DAEMON_APPLY_MODIFIED_INDEX_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/bytes.h"

enum { MODIFIED_INDEX_SLOTS = 1 << 14 };

struct modified_index {
	_Atomic uint64_t all; /* lower bound for every key */
	_Atomic uint64_t slots[MODIFIED_INDEX_SLOTS];
};

/* Record that entry index modified key, and thereby its ancestors. */
void modified_index_add(
    struct modified_index *t, uint64_t index, struct tally_bytes key);
void modified_index_add_all(struct modified_index *t, uint64_t index);
/* Return an upper bound on the last index that modified key or a descendant. */
uint64_t modified_index_last(
    const struct modified_index *t, struct tally_bytes key);

#endif
