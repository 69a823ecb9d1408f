/* SPDX-License-Identifier: Apache-2.0
 *
 * The kernel's copy of a file's attributes, and above all of its size.
 *
 * lseek(SEEK_END) and reads from the page cache request the attributes, but
 * then use that copy. The kernel does not update it from a reply if the inode
 * was invalidated since the request began (attr_version in fs/fuse/inode.c),
 * and does not ask again. A needless invalidation, from any thread, can
 * therefore make the holder of a lock write at the file's old end.
 *
 * Invariants:
 *
 * 1. An inode is invalidated only to take back what a reply has given: a
 *    *loan*, which is the right to cache, or a size that is known to be old.
 * 2. A file that changes while it is open is not lent for a while, so nothing
 *    can cancel the reply that carries its new size.
 * 3. A barrier (barrier.h) ends the loans of all open files.
 * 4. While a file has a writer, every reply has its present size, even for a
 *    reader of an earlier generation (kv/entry.c).
 * 5. A call that changes a file refreshes its other views and siblings before
 *    it returns. Otherwise an unrelated lock would, and cancel a reply that the
 *    holder is awaiting.
 *
 * sendfile(2), copy_file_range(2), mappings and the offset of an append use the
 * copy without a request. For them, a lock raises the size of its own file and
 * of its user's other open files. FUSE has no notification that lowers it, but
 * a short read does (fuse/read_order.h). An invalidation cancels that too, so a
 * lock drops only pages that may be wrong: those of another holder are not.
 *
 * All functions are thread-safe, and take the file lock.
 */
#ifndef TALLY_FS_CORE_KERNEL_ATTR_H
#define TALLY_FS_CORE_KERNEL_ATTR_H

#include "fs/core/handle.h"

/* Call n's getattr operation for a reply to the kernel, and record the loan. */
int kernel_attr_get(struct fs *fs, struct caller *c, struct inode *n,
    struct inode_stat *out) TALLY_MUST_CHECK;
/* Record a loan that was made in another way. */
void kernel_attr_set_lent(struct inode *n);
/* Record a read that fills the pages of h's view. */
void kernel_attr_set_paged(const struct handle *h);
/* Record that the pages of any view of n may be wrong. */
void kernel_attr_set_stale(struct inode *n);

/* End n's loan, if it has one. Does not block. Returns 0 or -errno, which is
 * -ENOENT if the kernel does not know n yet. */
int kernel_attr_recall(struct fs *fs, struct inode *n);
/* After a write to n or a discard, do that for its siblings (inode.h), and
 * record that they and n's pages need a refresh. */
void kernel_attr_after_write(struct fs *fs, struct inode *n);
/* The same for an open file at a barrier. */
void kernel_attr_expire(struct fs *fs, struct inode *n);

/* After a lock on n, drop the pages of c's view and raise its size, if
 * necessary. n's attributes must be current. Blocks on the daemon and the
 * dropper. If the daemon fails, the size remains until the kernel
 * requests it. */
void kernel_attr_refresh(struct fs *fs, struct caller *c, struct inode *n);
/* The same for an open file that was not locked itself. */
void kernel_attr_refresh_other(
    struct fs *fs, struct caller *c, struct inode *n);
/* Wait for those, before a reply that opens or truncates n. */
void kernel_attr_wait(const struct caller *c, struct inode *n);
/* Raise the size of h's view to that of the content that h is being opened
 * with, which may be newer than the lookup. Can block on the dropper. */
void kernel_attr_cover(struct handle *h, uint64_t size);
/* The same for a stored file that another client has overwritten in place. The
 * reply must wait for kernel_attr_wait(). */
void kernel_attr_cover_overwrite(struct handle *h, uint64_t size);
/* With the file lock held: begin to drop the page of n at offset, unless n has
 * a writer. */
void kernel_attr_drop_page(struct inode *n, uint64_t offset);

#endif
