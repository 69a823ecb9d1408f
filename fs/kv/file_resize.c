// SPDX-License-Identifier: Apache-2.0
//
// truncate(2) and ftruncate(2).
#include <config.h>

#include "fs/kv/file.h"

#include <fcntl.h>
#include <pthread.h>

#include "fs/rpc/remote.h"
#include "wire/path.h"

/* TALLY_ESTALE: it is not at its path any more. */
static int file_try_resize(
    struct fs *fs, struct caller *c, struct inode *n, uint64_t size)
{
	struct remote_setattr set = {.set = REMOTE_SET_SIZE, .size = size};
	struct tally_attr attr;
	struct tally_buf path;
	int err;

	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	err = inode_path(fs->inodes, n, NULL, &path);
	set.at = (struct remote_at){
	    .path = tally_buf_bytes(&path), .ino = inode_ino(fs->inodes, n)};
	if (!err)
		err = remote_setattr(fs->remote, c, &set, &attr);
	tally_buf_fini(&path);
	if (err == TALLY_ENOTFOUND || err == TALLY_ESTALE) {
		inode_set_gone(fs->inodes, n);
		return TALLY_ESTALE;
	}
	if (!err) {
		file_drop(n);
		handle_seen(n, &attr, &c->seen);
		handle_refresh_own(n, c);
	}
	return err;
}

/* What the daemon has of n gets this size. TALLY_ESTALE: it has been removed.
 */
static int file_resize(
    struct fs *fs, struct caller *c, struct inode *n, uint64_t size)
{
	int err = TALLY_ESTALE;

	for (int i = 0; err == TALLY_ESTALE && i < FILE_FOLLOW_MAX; i++) {
		err = file_find(fs, c, n);
		if (err)
			return err;
		err = file_try_resize(fs, c, n, size);
	}
	return err == TALLY_ESTALE ? file_fail_moving(c) : err;
}

int handle_truncate(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *h, uint64_t size)
{
	bool empty, gone;
	int err = file_enter(c, n);

	if (err)
		return err;
	n->file->adds = false;
	err = file_find(fs, c, n);
	gone = err == TALLY_ESTALE;
	if (err && !gone)
		goto out;
	if (!gone && h && size == 0 && !(h->flags & (O_SYNC | O_DSYNC))) {
		/* as O_TRUNC: the first bytes come with it */
		file_set_empty(n, c->pid);
		(void)pthread_mutex_lock(&n->lock);
		h->waits = true;
		h->wrote = false;
		(void)pthread_mutex_unlock(&n->lock);
		goto out;
	}
	empty = n->file->stage.state == WRITE_BUFFER_EMPTY && size == 0;
	if (!gone && (!h || !write_buffer_waits(&n->file->stage) || empty)) {
		err = file_commit(fs, c, n);
		if (err || empty)
			goto out;
		/* without h it is for the kernel to look the name up again */
		err = (h ? file_resize : file_try_resize)(fs, c, n, size);
		gone = h && err == TALLY_ESTALE;
		if (!gone)
			goto out;
	}
	if (gone) {
		struct shared_buf *seed = handle_newest(n);

		file_make_orphan(n, seed);
		shared_buf_unref(seed);
	}
	(void)pthread_mutex_lock(&n->lock);
	err = write_buffer_resize(
	    &n->file->stage, size, remote_max_value(fs->remote));
	n->file->writer_pid = c->pid;
	n->file->too_big = false;
	n->file->also.set &= ~(unsigned)REMOTE_SET_MTIME;
	if (h)
		h->dirtied = true;
	(void)pthread_mutex_unlock(&n->lock);
	if (gone)
		handle_refresh_own(n, c);
out:
	file_leave(n);
	return err;
}
