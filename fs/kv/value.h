/* SPDX-License-Identifier: Apache-2.0
 *
 * Regular files in keys/ and cache/.
 *
 * Each write(2) is one replicated operation and returns its own result. An
 * O_TRUNC, and a creation that comes with it, is merged with the first write,
 * so "echo v >key" replaces a value atomically. Without a write it takes effect
 * at fsync, at the last close or at the end of its lock (cut.h).
 *
 * Values bypass the page cache, except for mappings and splice(2). Each handle
 * holds a snapshot, and each read first advances it to the newest version of
 * the same generation (core/inode.h). It moves to another generation if it is
 * writable or locked. Any other reader finishes the old value first: it moves
 * when it starts again at offset 0, or reads again after the end was reported.
 * One that began at another offset does not start again in the middle.
 * core/overwrite.h has the other exceptions. A removed file lives on in the
 * snapshots of its handles.
 *
 * An open with O_TRUNC makes the kernel set the size of its node ID to 0,
 * before anything is stored. Lookups therefore return another view
 * (core/inode.h) in the meantime. Its readers retain the old size and pages
 * until read(2) has reached the end. Only readers that share the writer's view
 * see the truncation in their size and pages, as they would on a disk.
 *
 * That cannot be avoided, so read(2) cannot use the page cache. LOOKUP does not
 * reveal the flags of an open. Refusing the OPEN makes the kernel look the name
 * up again, but only once, and not at all for a bind mount or /dev/stdout; and
 * nothing but the thread ID distinguishes that attempt from
 * another writer's. */
#ifndef TALLY_FS_KV_VALUE_H
#define TALLY_FS_KV_VALUE_H

#include "fs/core/inode.h"

extern const struct inode_ops value_ops;

#endif
