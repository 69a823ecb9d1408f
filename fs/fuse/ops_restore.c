// SPDX-License-Identifier: Apache-2.0
//
// What a successor of a tallyfs that has died does before it serves: the files
// that were open are opened again, and those of which something is gone say so.
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <fcntl.h>
#include <stdlib.h>

#include "base/log.h"
#include "base/mem.h"
#include "fs/blob/blob.h"
#include "fs/core/dir.h"
#include "fs/virtual/virtual.h"
#include "fs/supervisor/supervisor.h"
#include "fs/kv/keys.h"
#include "fs/lock/lock.h"
#include "fs/virtual/topic.h"
#include "fs/virtual/watch.h"

static int restore_open(struct fs *fs, struct inode *n,
    const struct supervisor_handle *was, struct handle **out)
{
	int flags = was->flags & ~(O_CREAT | O_EXCL | O_TRUNC);
	struct caller c = {.pid = was->pid, .only_looks = true};

	if (flags & O_DIRECTORY) {
		*out = handle_new(fs, HANDLE_DIR, n, flags, &c, NULL);
		(*out)->dir = dir_new();
		return 0;
	}
	c.space = keys_space(n);
	if (!keys_has(n))
		return virtual_open(fs, &c, n, flags, out);
	return (n->is_blob ? blob_open : handle_open)(fs, &c, n, flags, out);
}

/* The changes in between are told, too. */
static int restore_watch(
    struct fs *fs, const struct supervisor_handle *was, struct handle *h)
{
	struct caller c = {.pid = was->pid};

	watch_close(h->watch);
	h->watch = NULL;
	return watch_open(
	    fs->watches, &c, h->inode->name, was->revision, &h->watch);
}

/* A reader must not get the rest of another version. */
static bool restore_is_whole(
    const struct handle *h, const struct supervisor_handle *was)
{
	bool reads = (was->flags & O_ACCMODE) == O_RDONLY;
	uint64_t is = reads && h->note && !h->watch ? h->note->revision : 0;

	return !was->unstored && (!is || !was->revision || is == was->revision);
}

/* The kernel asks for each read of it. */
static void restore_without_pages(struct handle *h)
{
	if (h->page != PAGE_NEW && h->page != PAGE_SAME)
		return;
	page_close(h->inode, h->page);
	h->page = page_pass(h->inode);
	if (h->note)
		h->note->is_paged = false;
}

/* h goes on in the old note: there is one at each moment, for who comes if this
 * process dies, too. */
static void restore_note(struct handle *h, struct supervisor_handle *old)
{
	const struct supervisor_handle was = *old;

	if (h->note) {
		h->note->fh = was.fh; /* for the kernel it is still that one */
		*old = *h->note;
		supervisor_handle_free(h->note);
	}
	h->note = old;
}

/* False: something of it is lost. */
static bool restore_one(struct fs *fs, struct supervisor_handle *old)
{
	const struct supervisor_handle was = *old;
	struct inode *n = inode_get(fs->inodes, was.inode);
	struct handle *h = NULL;
	int err = n ? restore_open(fs, n, &was, &h) : TALLY_ESTALE;

	if (!n)
		n = inode_get(fs->inodes, INODE_ROOT);
	if (!err && !was.is_paged)
		restore_without_pages(h);
	if (!err && h->watch)
		err = restore_watch(fs, &was, h);
	if (!err && h->topic && was.revision)
		topic_go_on(h, was.revision);
	if (!h)
		h = handle_new(fs, HANDLE_TEXT, n, was.flags,
		    &(struct caller){.pid = was.pid}, NULL);
	h->lost = err || !restore_is_whole(h, &was);
	restore_note(h, old);
	h->note->unstored = h->lost;
	h->note->lock = was.lock;
	if (was.locked)
		locks_restore(fs->locks, h, h->note);
	if (h->watch)
		watch_keep_revision(h->watch, &h->note->revision);
	supervisor_adopt(was.fh, h);
	inode_put(fs->inodes, n);
	return !h->lost;
}

/* What the kernel was told to keep may have changed while nobody watched. */
static void restore_forget(struct inode *n, void *session)
{
	(void)ops_forget_attr(session, n->id);
}

/* A new file that was not stored is lost, and may never be released. */
static void restore_drop_pending(struct inode *n, void *arg)
{
	struct fs *fs = arg;

	if (handle_is_pending(fs, n))
		inode_set_gone(fs->inodes, n);
}

void ops_restore(struct fs *fs, struct fuse_session *se)
{
	struct supervisor_handle **all = NULL, *h;
	size_t count = 0, lost = 0;
	uint32_t at = 0;

	inode_table_restore(fs->inodes);
	/* all of them first: opening makes new notes */
	while ((h = supervisor_handle_next(&at))) {
		all = tally_realloc(all, (count + 1) * sizeof(*all));
		all[count++] = h;
	}
	for (size_t i = 0; i < count; i++)
		lost += !restore_one(fs, all[i]);
	free(all);
	inode_each(fs->inodes, restore_drop_pending, fs);
	inode_each(fs->inodes, restore_forget, se);
	tally_log(TALLY_LOG_INFO, "goes on with a mount",
	    F_U64("inodes", inode_count(fs->inodes)),
	    F_U64("open_files", count), F_U64("lost", lost), F_END);
}
