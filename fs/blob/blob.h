/* SPDX-License-Identifier: Apache-2.0
 *
 * Regular files in blobs/, which have close-to-open consistency.
 *
 * All handles of a file share one committed version and one pending upload,
 * so writes are visible at once on this mount. The pending upload is committed
 * on every close of a writable descriptor, on fsync, on unlock and by the
 * writeback timer. A commit is a compare-and-swap on the blob's revision; after
 * a conflict the changes are applied to the newer version. After a failed
 * commit, the pending upload is retained, and writes fail until a commit
 * succeeds.
 *
 * Shells ignore the result of close(2), so a descriptor that may be a
 * redirection also commits within its first short write. For `echo`, that only
 * moves the commit from the close. Its further *lines* are buffered, until the
 * next close or a long pause. They are committed soon after each burst, and are
 * postponed rather than discarded if a close fails (core/writeback.h).
 *
 * Read-only handles use the kernel's page cache, which it drops when the size
 * or mtime changes. They share the committed version too. If they need content
 * that another client replaces (core/overwrite.h), each keeps the old chunk
 * list as its snapshot, whose chunks chunk_keepalive.h protects. pages.h
 * explains how the page cache follows a change of the size.
 */
#ifndef TALLY_FS_BLOB_BLOB_H
#define TALLY_FS_BLOB_BLOB_H

#include "fs/core/inode.h"

extern const struct inode_ops blob_ops;

#endif
