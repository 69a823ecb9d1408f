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

enum { TOUCHED_SLOTS = 1 << 14 };

struct touched {
	_Atomic uint64_t all; /* anything may have changed up to here */
	_Atomic uint64_t slots[TOUCHED_SLOTS];
};

/* The entry with this index changes key, and so what exists above it. */
void touched_add(struct touched *t, uint64_t index, struct tally_bytes key);
void touched_add_all(struct touched *t, uint64_t index);
/* Up to which index key, or anything below it, may have changed. */
uint64_t touched_last(const struct touched *t, struct tally_bytes key);

#endif
