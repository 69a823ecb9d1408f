// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/siblings.h"

#include "fs/core/barrier.h"
#include "fs/core/writeback.h"

void siblings_commit(struct fs *fs, struct caller *c, const struct inode *n)
{
	if (writeback_sync_siblings(fs, c, n))
		c->msg.text[0] = '\0';
}

void siblings_after_commit(
    struct fs *fs, const struct inode *n, uint64_t revision)
{
	if (barrier_has_sibling(fs->barrier, n))
		barrier_pass(fs, n->space, revision);
}
