/* SPDX-License-Identifier: Apache-2.0
 *
 * Keeps the readers of a blob from seeing the padding of the kernel's pages.
 *
 * The kernel fills the rest of a short READ with zeros, and compares the page
 * with the file's size only when a process reads it. When the size changes, it
 * sets the size first and drops the pages afterwards.
 *
 * Invariant: while the blob has readers, the kernel's size covers no padding.
 *
 * - Growth. The pages are dropped after the content has grown here, and before
 *   the kernel learns the size. A write is not reported until then. The kernel
 *   ignores the reply to a GETATTR that overlaps a drop, so the dropper raises
 *   the size after growth by other means.
 * - Truncation. The kernel may request pages up to the old size until it has
 *   received the new one, so such a READ is completed from the old content.
 *
 * A drop cannot reach a page that a read has already taken. If that read is
 * preempted until the size has grown, it can still copy the padding.
 */
#ifndef TALLY_FS_BLOB_PAGES_H
#define TALLY_FS_BLOB_PAGES_H

#include "fs/blob/pending.h"
#include "fs/core/inode.h"

/* Initially zero. Protected by the file lock. */
struct pages {
	bool were_read;      /* since the last drop */
	bool is_growing;     /* by a write that has not been reported ... */
	uint64_t grows_from; /* ... from this size */
	uint64_t safe_size;  /* no page is padded before this offset */
	uint64_t ticket;     /* of the last drop */
	_Atomic tally_msec previous_ms; /* when previous expires; 0 = none */
	unsigned drops;                 /* inode_kernel.drops when it was set */
	struct pending *previous;       /* protected by the I/O lock */
};

/* --- with the file lock held */

/* Return the size to report for content of this size. */
uint64_t pages_limit(const struct pages *p, uint64_t size);
/* Return true if the kernel may learn this size without a drop. */
bool pages_admit(struct inode *n, struct pages *p, uint64_t size);

/* --- with the I/O lock held */

/* Record that the content shrinks to size; take over its old state, or NULL. */
void pages_shrink(
    struct inode *n, struct pages *p, struct pending *old, uint64_t size);
/* The same after a change through a sibling, without the old state. */
void pages_limit_safe_size(struct inode *n, struct pages *p, uint64_t size);
/* Begin to give the kernel the size that another client or a sibling has
 * caused. */
void pages_grow(struct inode *n, struct pages *p, uint64_t size);
/* Begin to drop the pages after a change that the kernel cannot detect. */
void pages_drop(struct inode *n, struct pages *p);
/* Record that a write is about to change content of this size. */
void pages_begin_write(struct inode *n, struct pages *p, uint64_t size);

/* --- without locks */

/* Wait until the kernel may learn the size that the write has left. */
void pages_end_write(struct inode *n, struct pages *p, uint64_t size);
/* Wait for the last drop, before a reply that gives the kernel a size. */
void pages_wait(const struct caller *c, struct inode *n, const struct pages *p);
/* Call these before and after reading len bytes for the page cache. */
void pages_begin_read(struct inode *n, struct pages *p);
void pages_end_read(struct caller *c, struct inode *n, struct pages *p,
    uint64_t offset, size_t len, struct file_data *data);

#endif
