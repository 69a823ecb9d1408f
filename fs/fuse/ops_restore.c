// SPDX-License-Identifier: Apache-2.0
/* Recovery of open files in a restarted worker. A file that had uncommitted
 * changes, or whose version is no longer current,
 * fails with EIO from now on. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include "base/log.h"
#include "fs/blob/incomplete.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/kernel_name.h"
#include "fs/lock/lock.h"
#include "fs/supervisor/supervisor.h"

static struct handle *reopen(
    struct fs *fs, struct inode *n, struct supervisor_handle *r)
{
	struct caller c = {.identity = n->space == SPACE_VIRTUAL
					   ? CALLER_USER
					   : CALLER_CHECKED,
	    .uid = r->uid,
	    .gid = r->gid,
	    .view = r->view,
	    .no_wait = true,
	    .by_number = true};
	const struct supervisor_handle saved = *r;
	uint64_t point = r->resume_point;
	struct handle *h;
	int err;

	if (r->unstored || handle_open(fs, &c, n,
			       r->flags & ~(O_CREAT | O_EXCL | O_TRUNC), r, &h))
		return NULL;
	h->position = r->position = saved.position;
	h->may_be_mapped |= saved.may_be_mapped;
	if (h->ops->resume)
		err = h->ops->resume(fs, &c, h, point);
	else
		err = point && point != r->resume_point ? TALLY_EIO : 0;
	if (err)
		handle_free(fs, h);
	return err ? NULL : h;
}

/* The entry may have changed while no worker followed the feed. */
static void invalidate(struct inode *n, void *arg)
{
	struct fs *fs = arg;

	kernel_attr_set_lent(n);
	kernel_attr_set_stale(n);
	(void)kernel_attr_recall(fs, n);
}

void ops_restore(struct fs *fs)
{
	struct supervisor_handle *r;
	size_t count = 0, lost = 0;
	uint32_t at = 0;

	inode_table_restore(fs->inodes);
	kernel_names_restore(fs->names);
	for (; (r = supervisor_handle_next(&at)); count++) {
		struct inode *n = inode_get(fs->inodes, r->inode);
		struct handle *h = n ? reopen(fs, n, r) : NULL;

		if (!n)
			n = inode_get(fs->inodes, INODE_ROOT);
		lost += !h;
		fs->has_lost_changes |= r->unstored;
		if (r->unstored && n->space == SPACE_BLOBS)
			incomplete_add(
			    fs->incomplete, n->ino, INCOMPLETE_DISCARDED, NULL);
		if (!h)
			h = handle_open_lost(fs, n, r);
		if (r->locked)
			locks_restore(fs->locks, h, r);
		supervisor_adopt(r->fh, h);
		inode_put(fs->inodes, n);
	}
	inode_each(fs->inodes, invalidate, fs);
	tally_log(TALLY_LOG_INFO, "resumed the mount",
	    F_U64("inodes", inode_count(fs->inodes)),
	    F_U64("open_files", count), F_U64("lost", lost), F_END);
}

static void free_handles(struct inode *n, void *fs)
{
	struct list *all = &n->file->handles;

	while (!list_empty(all))
		handle_free(fs, handle_of(all->next));
}

void ops_free_handles(struct fs *fs)
{
	inode_each(fs->inodes, free_handles, fs);
}
