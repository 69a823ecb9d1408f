/* SPDX-License-Identifier: Apache-2.0
 *
 * A descriptor that was opened before another host replaced a blob has an inode
 * of its own (core/inode.h). Such siblings behave as if they had one buffer:
 *
 * 1. A change first commits the other siblings, so only one of them has writes.
 * 2. The others read from its buffer, without committing it.
 * 3. A commit is a barrier, after which they load the stored version.
 *
 * Any thread. The caller holds no I/O lock, except where noted.
 */
#ifndef TALLY_FS_BLOB_SIBLINGS_H
#define TALLY_FS_BLOB_SIBLINGS_H

#include "fs/core/inode.h"

/* Find the sibling whose buffer has the content of n for the reader h, or if h
 * is NULL for c's GETATTR. *out is NULL if there is none, or on failure;
 * otherwise it holds a reference and the I/O lock until siblings_end_read().
 * Fails if the buffer's base cannot be updated. */
int siblings_begin_read(struct fs *fs, struct caller *c, struct inode *n,
    const struct handle *h, struct inode **out) TALLY_MUST_CHECK;
void siblings_end_read(struct fs *fs, struct inode *sibling);

/* Call this before changing n. A sibling that cannot be committed reports that
 * through its own descriptors. */
void siblings_commit(struct fs *fs, struct caller *c, const struct inode *n);
/* The same before an O_TRUNC, which readers of the present content follow. */
void siblings_before_overwrite(
    struct fs *fs, struct caller *c, const struct inode *n);

/* --- n's I/O lock is held */

bool siblings_are_open(struct fs *fs, const struct inode *n);
/* Call this when n's edits have been stored or discarded. */
void siblings_end_edits(struct fs *fs, struct inode *n);
/* Call this after storing n at revision. */
void siblings_after_commit(
    struct fs *fs, const struct inode *n, uint64_t revision);

#endif
