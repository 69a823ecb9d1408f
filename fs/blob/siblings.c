// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/siblings.h"

#include "fs/blob/blob_priv.h"
#include "fs/core/attr_cache.h"
#include "fs/core/barrier.h"
#include "fs/core/handle.h"
#include "fs/core/writeback.h"
#include "fs/kv/entry.h"

static bool keeps_replaced(
    const struct caller *c, struct inode *n, const struct handle *h)
{
	struct tally_attr unused;
	bool keeps;

	if (!h)
		return entry_get_kept(c, n, &unused);
	inode_lock(n);
	keeps = h->snapshot != NULL;
	inode_unlock(n);
	return keeps;
}

/* The sibling's I/O lock is held. */
static bool shares_buffer(struct inode *n, const struct blob *sibling)
{
	const struct blob *b = blob_of(n);
	bool shares;

	inode_lock(n);
	if (b->is_dirty || !sibling->is_dirty)
		shares = false;
	else if (handle_find_writer(n))
		shares = true;
	else if (sibling->is_replacement) /* n's readers will not follow it */
		shares = false;
	else if (n->is_superseded && b->base)
		shares = attr_generation(&b->base->attr) ==
			 attr_generation(&sibling->base->attr);
	else
		shares = true;
	inode_unlock(n);
	return shares;
}

/* Give the sibling's buffer what a lock demands, and what n has shown already.
 * Its I/O lock is held. */
static int update_buffer(
    struct fs *fs, struct caller *c, struct inode *n, struct inode *sibling)
{
	const struct blob *b = blob_of(sibling);
	struct tally_attr seen;
	bool is_outdated;
	int err;

	if (!b->is_dirty || sibling->is_removed)
		return 0;
	attr_cache_last(n, &seen);
	inode_lock(sibling);
	is_outdated =
	    b->grants != fs->grants || b->base->attr.revision < seen.revision;
	inode_unlock(sibling);
	err = is_outdated ? commit_update_base(fs, c, sibling) : 0;
	return sibling->is_removed ? 0 : err;
}

int siblings_begin_read(struct fs *fs, struct caller *c, struct inode *n,
    const struct handle *h, struct inode **out)
{
	struct inode *sibling = writeback_find_sibling(fs, n);
	int err;

	*out = NULL;
	if (!sibling)
		return 0;
	/* This decides which of n's readers keep replaced content. */
	err = blob_update(fs, c, n, true);
	if (err || keeps_replaced(c, n, h))
		goto put;
	err = inode_begin_io_or(c, sibling, TALLY_EAGAIN);
	if (err)
		goto put;
	/* Only the store can show the attributes that a creator has batched. */
	if (entry_has_batch(sibling) && writeback_commit(fs, c, sibling))
		c->msg.text[0] = '\0';
	if (!blob_of(sibling)->is_dirty) /* the commit has changed them */
		c->has_attr = false;
	err = update_buffer(fs, c, n, sibling);
	if (!err && shares_buffer(n, blob_of(sibling))) {
		*out = sibling;
		return 0;
	}
	inode_end_io(sibling);
put:
	inode_put(fs->inodes, sibling);
	return err;
}

void siblings_end_read(struct fs *fs, struct inode *sibling)
{
	inode_end_io(sibling);
	inode_put(fs->inodes, sibling);
}

void siblings_before_change(
    struct fs *fs, struct caller *c, const struct inode *n)
{
	if (writeback_sync_sibling(fs, c, n))
		c->msg.text[0] = '\0';
}

static void count_opens(struct inode *n, void *count)
{
	*(unsigned *)count += n->opens;
}

void siblings_after_commit(
    struct fs *fs, const struct inode *n, uint64_t revision)
{
	unsigned opens = 0;

	inode_each_other(fs->inodes, n, count_opens, &opens);
	if (opens)
		barrier_pass(fs, n->space, revision);
}
