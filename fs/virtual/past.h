/* SPDX-License-Identifier: Apache-2.0
 *
 * The read-only directories history/POINT and backups/ID/tree. Their entries
 * never change, so they are addressed by path and need no invalidation.
 */
#ifndef TALLY_FS_VIRTUAL_PAST_H
#define TALLY_FS_VIRTUAL_PAST_H

#include "fs/core/inode.h"

/* The keys/ and blobs/ of a point, and all entries below them. */
extern const struct inode_ops past_ops;

/* Have the daemon rebuild the point that name denotes in dir, which is history/
 * or a backup. Returns TALLY_ENOTFOUND if there is no such point. */
int past_check(struct fs *fs, struct caller *c, const struct inode *dir,
    const char *name) TALLY_MUST_CHECK;

#endif
