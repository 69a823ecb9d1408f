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

static void commit_sibling(struct inode *n, void *arg)
{
	const struct use *u = arg;

	if (!writeback_has_changes(u->fs, n) || inode_begin_io(u->c, n))
		return;
	u->c->has_attr = false; /* they are about to change */
	/* A reader must not publish half of a replacement. Under a lock, other
	 * hosts are not looking, and the holder must see its own writes. */
	if (u->is_change || !blob_of(n)->is_replacement ||
	    writeback_is_fenced(n)) {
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
