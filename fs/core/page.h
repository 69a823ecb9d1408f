/* SPDX-License-Identifier: Apache-2.0
 *
 * The kernel's page cache of blobs. It has one content and one size for each
 * inode, while every open file reads a version of its own. So an inode whose
 * pages are in use stands for one version: when there is another one at its
 * name, or somebody is about to write, the name gets a new inode, as if the
 * file had been replaced, and those who read go on with what they have.
 *
 * Files that are open for writing are read without pages, as is a version that
 * is newer than the attributes that the kernel may have. Who alone fills an
 * empty file leaves pages behind, as on a local disk.
 */
#ifndef TALLY_FS_CORE_PAGE_H
#define TALLY_FS_CORE_PAGE_H

#include "base/bytes.h"
#include "fs/core/inode.h"

/* How a handle is served. */
enum page_use {
	PAGE_NONE, /* each read is asked for */
	PAGE_LEFT, /* not at all: by another inode, look its name up again */
	PAGE_PAST, /* likewise; what is mapped or sent goes through pages */
	PAGE_NEW,  /* from pages; the kernel drops those of before first */
	PAGE_SAME, /* from those that there are */
	PAGE_WRITTEN,
	PAGE_FILLED, /* likewise, and what is written stays in pages */
};

/* n is opened for reading, in the version that attr and value are of. */
enum page_use page_open(
    struct inode *n, const struct tally_attr *attr, struct tally_bytes value);
/* Likewise, past them. */
enum page_use page_pass(struct inode *n);
/* Somebody reads what is open so. Then the kernel has dropped the old pages,
 * and who opens n next may use those that there are. Returns the use from now
 * on. */
enum page_use page_read(struct inode *n, enum page_use use);
/* Who was told TALLY_ESTALE has found n, and must not be again: until it has
 * opened n nobody else gets pages of it. False: somebody has; n is left, and
 * what the name has next is to be reserved. */
bool page_reserve(struct inode *n);
/* n is to be written. TALLY_ESTALE: by another inode, look its name up again.
 */
int page_write(struct inode *n) TALLY_MUST_CHECK;
/* The same of a file that was made just now: nothing is in it yet. */
void page_made(struct inode *n);
/* Whoever has said so finds n empty and only writes it: PAGE_FILLED if nobody
 * else does, or PAGE_WRITTEN. */
enum page_use page_fill(struct inode *n);
/* A draft of n begins: with nothing in it, or with more than the pages have. */
void page_begin(struct inode *n, bool is_empty);
/* The draft is the blob now, whose list is value. */
void page_stored(struct inode *n, struct tally_bytes value);
/* Has anybody n open for writing? */
bool page_is_written(struct inode *n);
/* The end of any of them. */
void page_close(struct inode *n, enum page_use use);
/* Does a name with these attributes need another inode than n? */
bool page_is_other(struct inode *n, const struct tally_attr *attr);
/* The attributes that n has as long as its pages are in use. */
bool page_attr(struct inode *n, struct tally_attr *out);
/* The kernel is told attributes of n, and whether it may keep them. */
void page_told(struct inode *n, const struct tally_attr *attr, bool keep);
/* attr is what the daemon answered to a change of owner, mode or time; n->lock
 * is held. */
void page_changed(
    struct inode *n, const struct tally_attr *attr, bool mtime_set);

#endif
