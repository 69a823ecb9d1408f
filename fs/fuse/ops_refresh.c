// SPDX-License-Identifier: Apache-2.0
/* Chooses the open files whose size and pages the kernel must be given without
 * requesting them (core/kernel_attr.h). */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <stdlib.h>

#include "base/log.h"
#include "fs/core/barrier.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/overwrite.h"
#include "fs/core/writeback.h"
#include "fs/kv/entry.h"

/* Without a feed, only a request shows that a file is unchanged. */
enum { NEEDLESS_REQUESTS_MAX = 8 };

struct refresh {
	struct fs *fs;
	struct caller caller; /* is copied for each file */
	tally_msec until_ms;
	unsigned needless_requests;
	bool is_buffered; /* the daemon does not have the change yet */
};

static bool on_is_late(void *arg)
{
	const struct refresh *r = arg;

	return remote_is_stopping(r->fs->remote) ||
	       tally_clock_mono_ms() >= r->until_ms;
}

static void refresh_init(
    struct refresh *r, struct fs *fs, uint32_t uid, uint32_t gid)
{
	*r = (struct refresh){.fs = fs,
	    .caller = {.identity = CALLER_CHECKED,
		.uid = uid,
		.gid = gid,
		.interrupted = on_is_late,
		.arg = r},
	    .until_ms = tally_clock_mono_ms() + REMOTE_AWAY_MS};
}

static struct inode_attr known_attr(struct inode *n)
{
	struct inode_attr attr;

	inode_lock(n);
	attr = n->attr;
	inode_unlock(n);
	return attr;
}

static void refresh_other_file(
    struct refresh *r, const struct barrier_file *f, uint64_t revision)
{
	const struct inode_attr old = known_attr(f->inode);
	bool is_current = old.seen.revision >= revision;
	struct caller c = r->caller;
	struct inode_stat unused = {0};

	c.view = f->view;
	c.has_attr = true;
	if (!is_current && r->needless_requests < NEEDLESS_REQUESTS_MAX) {
		entry_revalidate(r->fs, &c, f->inode);
		is_current = true;
	}
	if (c.seen.revision &&
	    known_attr(f->inode).last.revision == old.last.revision)
		r->needless_requests++;
	/* Only this gives the readers of a blob the content that they keep. */
	if (is_current && f->inode->is_superseded)
		(void)f->inode->ops->getattr(r->fs, &c, f->inode, &unused);
	overwrite_release(r->fs, f->inode, c.uid, is_current);
	kernel_attr_refresh_other(r->fs, &c, f->inode);
}

static void refresh_other_files(
    struct refresh *r, uint32_t uid, uint64_t revision)
{
	struct barrier_file *files = barrier_list_files(r->fs, uid);

	for (const struct barrier_file *f = files; f->inode; f++) {
		if (!on_is_late(r))
			refresh_other_file(r, f, revision);
		inode_put(r->fs->inodes, f->inode);
	}
	free(files);
	if (tally_clock_mono_ms() >= r->until_ms)
		tally_log(TALLY_LOG_WARN,
		    "timed out updating open files after a lock",
		    F_U64("uid", r->caller.uid), F_END);
}

void ops_refresh_files(
    struct fs *fs, uint32_t uid, uint32_t gid, struct handle *h)
{
	const uint64_t revision = fs->granted_revision;
	struct refresh r;

	refresh_init(&r, fs, uid, gid);
	if (h && h->inode->ops->refresh) {
		struct caller c = r.caller;

		c.handle = h;
		c.view = h->view;
		h->inode->ops->refresh(fs, &c, h);
		kernel_attr_refresh(fs, &c, h->inode);
	}
	refresh_other_files(&r, uid, revision);
}

void ops_refresh_all_files(struct fs *fs)
{
	struct refresh r;

	refresh_init(&r, fs, fs->uid, fs->gid);
	refresh_other_files(&r, BARRIER_ANY_USER, fs->granted_revision);
}

static void refresh_views(struct refresh *r, struct inode *n, uint64_t views)
{
	struct caller c = r->caller;
	struct inode_stat unused = {0};

	inode_lock(n);
	views &= handle_present_views(n);
	inode_unlock(n);
	if (!views)
		return;
	if (r->is_buffered)
		c.has_attr = true;
	else
		entry_revalidate(r->fs, &c, n);
	if (n->ops->getattr(r->fs, &c, n, &unused))
		return;
	c.has_attr = true;
	for (; views; views >>= 1, c.view++) {
		if (views & 1)
			kernel_attr_refresh_other(r->fs, &c, n);
	}
}

static void on_sibling(struct inode *n, void *refresh)
{
	refresh_views(refresh, n, UINT64_MAX);
}

void ops_refresh_siblings(struct ops_call *o, struct inode *n, unsigned view)
{
	struct refresh r;

	if (!n->ops->refresh)
		return;
	refresh_init(&r, o->fs, o->c.uid, o->c.gid);
	if (n->last_view)
		refresh_views(&r, n, ~(UINT64_C(1) << view));
	r.is_buffered = writeback_has_changes(o->fs, n);
	inode_each_other(o->fs->inodes, n, on_sibling, &r);
}
