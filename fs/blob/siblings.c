// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/siblings.h"

#include "fs/blob/blob_priv.h"
#include "fs/core/attr_cache.h"
#include "fs/core/barrier.h"
#include "fs/core/handle.h"
#include "fs/core/writeback.h"
#include "fs/kv/entry.h"

struct visit {
	struct fs *fs;
	struct caller *c;
	struct inode *found;
};

static void on_candidate(struct inode *n, void *arg)
{
	struct visit *v = arg;

	if (!v->found && writeback_has_changes(v->fs, n))
		v->found = inode_ref(v->fs->inodes, n);
}

/* Return a reference to the sibling that has changes, or NULL. */
static struct inode *find_changed(struct fs *fs, const struct inode *n)
{
	struct visit v = {.fs = fs};

	inode_each_other(fs->inodes, n, on_candidate, &v);
	return v.found;
}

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
	else if (n->is_superseded && b->base)
		shares = blob_is_followed(b, &sibling->base->attr);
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
	struct inode *sibling = find_changed(fs, n);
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
	/* A commit has changed what the lookup found. Clearing has_attr would
	 * refuse the lookup if n has been superseded meanwhile. */
	if (c->has_attr && !blob_of(sibling)->is_dirty)
		entry_revalidate(fs, c, n);
	err = update_buffer(fs, c, n, sibling);
	if (!err && shares_buffer(n, blob_of(sibling))) {
		blob_of(n)->is_ahead_of_base = true;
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

void siblings_commit(struct fs *fs, struct caller *c, const struct inode *n)
{
	if (writeback_sync_siblings(fs, c, n, writeback_commit))
		c->msg.text[0] = '\0';
}

static void follow_overwrite(struct inode *n, void *arg)
{
	const struct visit *v = arg;
	struct caller c = *v->c;
	struct blob *b = blob_of(n);

	if (!n->opens)
		return;
	/* The readers of content that was replaced earlier must keep it. */
	entry_revalidate(v->fs, &c, n);
	if (blob_update(v->fs, &c, n, true))
		return;
	inode_lock(n);
	if (b->base)
		b->own_generation = attr_generation(&b->base->attr) + 1;
	inode_unlock(n);
}

void siblings_before_overwrite(
    struct fs *fs, struct caller *c, const struct inode *n)
{
	siblings_commit(fs, c, n);
	inode_each_other(
	    fs->inodes, n, follow_overwrite, &(struct visit){.fs = fs, .c = c});
}

static void correct_generation(struct inode *n, void *arg)
{
	const struct blob *written = arg;
	const uint64_t stored = attr_generation(&written->base->attr);
	struct blob *b = blob_of(n);

	inode_lock(n);
	if (b->own_generation > stored)
		b->own_generation = 0; /* another host may take that number */
	else if (b->own_generation && written->is_replacement)
		b->own_generation = stored;
	inode_unlock(n);
}

void siblings_end_edits(struct fs *fs, struct inode *n)
{
	if (blob_of(n)->base)
		inode_each_other(fs->inodes, n, correct_generation, blob_of(n));
}

static void count_opens(struct inode *n, void *count)
{
	*(unsigned *)count += n->opens;
}

bool siblings_are_open(struct fs *fs, const struct inode *n)
{
	unsigned opens = 0;

	inode_each_other(fs->inodes, n, count_opens, &opens);
	return opens != 0;
}

void siblings_after_commit(
    struct fs *fs, const struct inode *n, uint64_t revision)
{
	if (siblings_are_open(fs, n))
		barrier_pass(fs, n->space, revision);
}
