/* SPDX-License-Identifier: Apache-2.0
 *
 * Decides what another client's overwrite does to the readers of a file.
 *
 * On a disk, an overwrite changes the inode that everyone has open, so tail(1)
 * and inotify continue, but a running program or a copy is destroyed. Here it
 * happens in place too, unless a reader needs the old content. The inode is
 * then superseded (inode.h), and each of its readers has one of these claims:
 *
 *   USES     it maps or executes the content, or is in the middle of it
 *   WAITS    it may be about to, because it has not read anything yet. So may a
 *            reader of a blob for a moment after the kernel has fetched the
 * end. NONE     it has finished
 *
 * A reader that WAITS moves on at its user's next barrier (barrier.h), or if it
 * polls the file after OVERWRITE_IDLE_MS without progress, as `tail -n0 -f`
 * does. One that USES the content moves only when its own descriptor is locked
 * or synced.
 *
 * Invariants:
 *
 * 1. The readers of an inode share its size and pages. While one of them USES
 *    those for replaced content, no other moves on by itself.
 * 2. read(2) of a value needs neither, so each reader finishes its own snapshot
 *    (kv/value.h), whatever becomes of the inode.
 *
 * These functions make no request, and need the file lock unless noted.
 */
#ifndef TALLY_FS_CORE_OVERWRITE_H
#define TALLY_FS_CORE_OVERWRITE_H

#include "fs/core/handle.h"

enum { OVERWRITE_IDLE_MS = 1000 };

/* Return true if an overwrite leaves n to its readers' old content. */
bool overwrite_supersedes(const struct inode *n);
/* Return true if no poll can make n's readers move on. Only then does the name
 * need another st_ino, for `tail -F`, which would otherwise print it twice. */
bool overwrite_is_lasting(const struct inode *n);
/* Set n->attr.is_held for a superseded inode; see invariant 1. is_fstat says
 * that a GETATTR names no handle. */
void overwrite_update(struct inode *n, bool is_fstat);
/* Return true if the reader h waits for a barrier in order to move on. */
bool overwrite_awaits_barrier(const struct handle *h);

/* These take the file lock. */

/* Let the idle readers of a superseded inode move on, before c's request about
 * it. */
void overwrite_release_idle(
    struct fs *fs, const struct caller *c, struct inode *n);
/* The same for the readers of uid and of root, after that user's barrier.
 * is_current says that n's attributes have been verified since. */
void overwrite_release(
    struct fs *fs, struct inode *n, uint32_t uid, bool is_current);
/* Let h move on, because it is about to read a blob from the start, without the
 * page cache. */
void overwrite_rewind(struct fs *fs, struct handle *h);

#endif
