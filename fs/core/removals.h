/* SPDX-License-Identifier: Apache-2.0
 *
 * The files that this mount has removed most recently, so that their writers do
 * not blame another client. They are recorded by inode number, because a file
 * can have superseded and rebound inodes (core/inode.h).
 *
 * All functions are thread-safe.
 */
#ifndef TALLY_FS_CORE_REMOVALS_H
#define TALLY_FS_CORE_REMOVALS_H

#include <stdint.h>

struct removals *removals_new(void);
void removals_free(struct removals *r);

/* Record a removal before its request, since a writer may notice it before the
 * response arrives, and cancel it if the file remains. An ino of 0 is never
 * recorded. */
void removals_record(struct removals *r, uint64_t ino);
void removals_cancel(struct removals *r, uint64_t ino);
bool removals_contain(struct removals *r, uint64_t ino);
/* Forget all, because a store that was rolled back reuses its numbers. */
void removals_clear(struct removals *r);

#endif
