/* SPDX-License-Identifier: Apache-2.0
 *
 * The O_TRUNC of a value or blob, which waits for the first write so that
 * "command >file" replaces the content at once. Each handle is in one state:
 *
 *             open                 its first write fails
 *   NONE ------------> PENDING -----------------------------> REFUSED
 *     ^                  |  |                                  |   |
 *     +------------------+  | another handle's O_TRUNC         |   |
 *     |  a change or a      v is stored                        |   |
 *     |  commit        SUPERSEDED <----------------------------+   |
 *     |                     |                                      |
 *     +---------------------+--------------------------------------+
 *                              its first write, or a change in place
 *
 * A PENDING truncation is stored at the last close. The others are not, but the
 * first write to a value still replaces it.
 *
 * A truncation took place at its open, so it is *overtaken* once all of the
 * present content is newer, or some may be that of a lock's next holder.
 *
 * Invariants:
 *
 * 1. Only a writable handle leaves NONE.
 * 2. A state changes only with both locks of the file (file.h), so a change in
 *    flight cannot settle a truncation that it has not stored.
 *
 * These functions make no request, and need the file lock unless noted.
 */
#ifndef TALLY_FS_CORE_TRUNCATION_H
#define TALLY_FS_CORE_TRUNCATION_H

#include "fs/core/handle.h"

/* Record h's O_TRUNC, and the version that it has found. */
void truncation_begin(struct handle *h);
/* Record a change through writer, which may be NULL, that includes the
 * truncations of n's file. supersedes says that it was itself an O_TRUNC. */
void truncation_settle(
    struct inode *n, const struct handle *writer, bool supersedes);
/* Record that the first write of writer has failed, or with NULL a commit. */
void truncation_refuse(
    struct fs *fs, struct inode *n, const struct handle *writer, int err);

/* Return true if any handle of n's file is PENDING. */
bool truncation_is_pending(const struct inode *n);
/* Return true if no change since the open that found t may be erased. */
bool truncation_spares_changes(const struct file_truncation *t);
/* Return true if the O_TRUNC that found t must leave this version alone. */
bool truncation_is_overtaken(
    const struct file_truncation *t, const struct tally_attr *now);
/* Return true if the writers of n must find it empty, because a truncation is
 * pending and not known to be overtaken. Takes the file lock. */
bool truncation_is_in_effect(struct inode *n);

#endif
