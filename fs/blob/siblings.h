/* SPDX-License-Identifier: Apache-2.0
 *
 * A descriptor that was opened before another host replaced a blob has an
 * inode, and so a write buffer, of its own (core/inode.h). Such siblings share
 * their writes through the store: using one commits the others, and each commit
 * is a barrier. Any thread.
 */
#ifndef TALLY_FS_BLOB_SIBLINGS_H
#define TALLY_FS_BLOB_SIBLINGS_H

#include "fs/core/inode.h"

/* Call these before using n, without an I/O lock. A sibling that cannot be
 * committed reports that through its own descriptors. */
void siblings_before_read(
    struct fs *fs, struct caller *c, const struct inode *n);
void siblings_before_change(
    struct fs *fs, struct caller *c, const struct inode *n);
/* Call this after storing n at revision. */
void siblings_after_commit(
    struct fs *fs, const struct inode *n, uint64_t revision);

#endif
