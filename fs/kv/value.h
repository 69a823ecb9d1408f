/* SPDX-License-Identifier: Apache-2.0
 *
 * Regular files in keys/ and cache/.
 *
 * Each write(2) is one replicated operation and returns its own result. An
 * O_TRUNC, and a creation that comes with it, is merged with the first write,
 * so "echo v >key" replaces a value atomically. Without a write it takes effect
 * at fsync or at the last close.
 *
 * Values bypass the page cache, except for mappings and splice(2). Each handle
 * holds a snapshot, and each read first advances it to the newest version of
 * the same generation (core/inode.h). A handle moves to another generation only
 * if it is writable, after a lock, or after an overwrite through its own inode.
 * In the last case it finishes the old value first: it moves when it starts
 * again at offset 0 or reads past the end a second time. A removed file lives
 * on in the snapshots of its handles.
 */
#ifndef TALLY_FS_KV_VALUE_H
#define TALLY_FS_KV_VALUE_H

#include "fs/core/inode.h"

extern const struct inode_ops value_ops;

/* Get a reference to the current version of n. */
int value_get(struct fs *fs, struct caller *c, struct inode *n,
    struct shared_buf **out) TALLY_MUST_CHECK;

#endif
