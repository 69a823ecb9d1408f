/* SPDX-License-Identifier: Apache-2.0
 *
 * The read-only directories history/POINT and backups/ID/tree.
 *
 * Their entries never change, so they are addressed by path. The right to read
 * them does change, with a later chmod or purge, and the kernel knows only the
 * modes of that time. Names are therefore never cached, and the daemon checks
 * the user for each lookup, open and read.
 */
#ifndef TALLY_FS_VIRTUAL_PAST_H
#define TALLY_FS_VIRTUAL_PAST_H

#include "fs/core/inode.h"

/* The keys/ and blobs/ of a point, and all entries below them. */
extern const struct inode_ops past_ops;

/* The links for points whose meaning changes, such as history/10m-ago. */
extern const struct inode_ops past_link_ops;

/* Have the daemon resolve the point that name denotes in dir, which is a
 * backup, or history/ or NULL. Returns TALLY_ENOTFOUND if there is no such
 * point. */
int past_check(struct fs *fs, struct caller *c, const struct inode *dir,
    const char *name, struct remote_past *out) TALLY_MUST_CHECK;

#endif
