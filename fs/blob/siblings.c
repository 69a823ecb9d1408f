// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/siblings.h"

#include "fs/blob/blob_priv.h"
#include "fs/core/barrier.h"
#include "fs/core/writeback.h"

struct use {
	struct fs *fs;
	struct caller *c;
	bool is_change;
};

/* The I/O lock is held. */
static bool may_reader_commit(struct inode *n)
{
	const struct blob *b = blob_of(n);

	if (!b->is_replacement)
		return true;
	/* As in keys/, an O_TRUNC waits for the first write. */
	if (!b->size)
		return false;
	/* This publishes half of a replacement, but the holder of a lock must
	 * see its own writes. */
	return writeback_is_fenced(n);
}

static void commit_sibling(struct inode *n, void *arg)
{
	const struct use *u = arg;

	if (!writeback_has_changes(u->fs, n) || inode_begin_io(u->c, n))
		return;
	u->c->has_attr = false; /* they are about to change */
	if (u->is_change || may_reader_commit(n)) {
		if (writeback_commit(u->fs, u->c, n))
			u->c->msg.text[0] = '\0';
	}
	inode_end_io(n);
}

void siblings_before_read(
    struct fs *fs, struct caller *c, const struct inode *n)
{
	inode_each_other(
	    fs->inodes, n, commit_sibling, &(struct use){fs, c, false});
}

void siblings_before_change(
    struct fs *fs, struct caller *c, const struct inode *n)
{
	inode_each_other(
	    fs->inodes, n, commit_sibling, &(struct use){fs, c, true});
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
