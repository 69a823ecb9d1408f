/* SPDX-License-Identifier: Apache-2.0
 *
 * Which records may have changed since a snapshot. The store shows what was
 * executed only after a commit, which takes a sync of the disk; but a read of
 * one path needs none if nothing has touched that path meanwhile. Written by F,
 * read by any thread.
 *
 * slot	the index of the last entry that changed a key with this hash, or one
 *	below it: two in one slot cost a wait, never a wrong answer.
 */
#ifndef TALLY_DAEMON_APPLY_MODIFIED_INDEX_H
#define TALLY_DAEMON_APPLY_MODIFIED_INDEX_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/bytes.h"

enum { MODIFIED_INDEX_SLOTS = 1 << 14 };

struct modified_index {
	_Atomic uint64_t all; /* anything may have changed up to here */
	_Atomic uint64_t slots[MODIFIED_INDEX_SLOTS];
};

/* The entry with this index changes key, and so what exists above it. */
void modified_index_add(
    struct modified_index *t, uint64_t index, struct tally_bytes key);
void modified_index_add_all(struct modified_index *t, uint64_t index);
/* Up to which index key, or anything below it, may have changed. */
uint64_t modified_index_last(
    const struct modified_index *t, struct tally_bytes key);

#endif
