// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/file.h"

#include <fcntl.h>
#include <stdlib.h>
#include <time.h>

#include "base/log.h"
#include "base/mem.h"
#include "fs/blob/blob.h"
#include "fs/kv/coalesce.h"
#include "fs/supervisor/supervisor.h"
#include "fs/core/content_cache.h"
#include "fs/kv/keys.h"
#include "fs/rpc/remote.h"
#include "wire/path.h"

enum { FILE_ASK_MS = 50, FILE_WAIT_MS = 30000 };

static struct file *file_new(void)
{
	struct file *f = tally_alloc(sizeof(*f));
	pthread_condattr_t attr;

	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(&f->cond, &attr);
	(void)pthread_condattr_destroy(&attr);
	write_buffer_init(&f->stage);
	tally_buf_init(&f->list, SIZE_MAX);
	return f;
}

void file_free(struct file *f)
{
	if (!f)
		return;
	write_buffer_fini(&f->stage);
	blob_draft_free(f->draft);
	tally_buf_fini(&f->list);
	(void)pthread_cond_destroy(&f->cond);
	free(f);
}

/* Sleep until somebody leaves; n->lock is held. */
static void file_wait(struct inode *n, long ms)
{
	struct timespec until;

	(void)clock_gettime(CLOCK_MONOTONIC, &until);
	until.tv_nsec += ms * 1000000;
	until.tv_sec += until.tv_nsec / 1000000000;
	until.tv_nsec %= 1000000000;
	(void)pthread_cond_timedwait(&n->file->cond, &n->lock, &until);
}

static bool file_is_interrupted(const struct caller *c)
{
	return c->interrupted && c->interrupted(c->arg);
}

/* What waits is not to be stored: all who wrote some of it are to hear of it.
 * n->lock is held. */
static void file_give_up_all(struct inode *n)
{
	file_forget(n->file);
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		h->gave_up |= h->dirtied || h->waits;
		h->dirtied = h->waits = false;
	}
}

/* What was written under a lock, and the session of the locks is lost: others
 * may have the lock now, so it must not be stored. */
static void file_drop_lost(struct inode *n)
{
	bool lost = false;

	if (!write_buffer_waits(&n->file->stage))
		return;
	list_each(p, &n->handles)
	{
		const struct handle *h = list_of(p, struct handle, link);

		lost |= h->lock_over && (h->dirtied || h->waits);
	}
	if (lost)
		file_give_up_all(n);
}

int file_enter(struct caller *c, struct inode *n)
{
	tally_msec began = tally_clock_mono_ms();
	int err = 0;

	(void)pthread_mutex_lock(&n->lock);
	if (!n->file)
		n->file = file_new();
	while (!err && n->file->busy) {
		file_wait(n, FILE_ASK_MS);
		if (file_is_interrupted(c))
			err = TALLY_EINTR;
		else if (tally_clock_mono_ms() - began > FILE_WAIT_MS)
			err = TALLY_EBUSY;
	}
	if (!err) {
		n->file->busy = true;
		file_drop_lost(n);
	}
	(void)pthread_mutex_unlock(&n->lock);
	return err;
}

/* For a successor: who must hear that something is lost with us. */
static void file_note(struct inode *n)
{
	bool waits = n->file->draft || write_buffer_waits(&n->file->stage);

	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		if (h->note)
			h->note->unstored = waits && (h->dirtied || h->waits);
	}
}

void file_leave(struct inode *n)
{
	(void)pthread_mutex_lock(&n->lock);
	file_note(n);
	n->file->busy = false;
	(void)pthread_cond_broadcast(&n->file->cond);
	(void)pthread_mutex_unlock(&n->lock);
}

void file_mark_dirty(struct inode *n)
{
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		h->dirtied |= (h->flags & O_ACCMODE) != O_RDONLY;
	}
	file_note(n);
}

void file_forget(struct file *f)
{
	write_buffer_drop(&f->stage);
	f->fresh = f->late = f->too_big = false;
	f->made = 0;
	f->also.set = 0;
}

void file_clean(struct inode *n)
{
	list_each(p, &n->handles)
	{
		struct handle *h = list_of(p, struct handle, link);

		h->dirtied = h->waits = false;
	}
}

void file_drop(struct inode *n)
{
	(void)pthread_mutex_lock(&n->lock);
	file_forget(n->file);
	file_clean(n);
	n->file->err = 0;
	(void)pthread_mutex_unlock(&n->lock);
}

static void file_set_err(struct inode *n, int err)
{
	(void)pthread_mutex_lock(&n->lock);
	n->file->err = err;
	(void)pthread_mutex_unlock(&n->lock);
}

/* n has no name that is known here: removed, which is TALLY_ESTALE and no
 * failure, or moved by others. Then it has one again. */
static int file_follow(struct fs *fs, struct caller *c, struct inode *n)
{
	struct inode *dir;
	bool removed;
	int err;

	(void)pthread_mutex_lock(&n->lock);
	removed = n->removed || n->file->stage.state == WRITE_BUFFER_ORPHAN;
	(void)pthread_mutex_unlock(&n->lock);
	if (removed)
		return TALLY_ESTALE;
	if (inode_ino(fs->inodes, n)) {
		err = keys_follow(fs, c, n);
	} else { /* only we know it: it is where its directory is */
		dir = inode_parent(fs->inodes, n);
		err = dir->row ? 0 : keys_follow(fs, c, dir);
		if (!err)
			inode_rename(fs->inodes, n, dir, n->name);
		inode_put(fs->inodes, dir);
		if (err == TALLY_ENOTFOUND)
			return tally_fail(&c->msg, TALLY_EIO,
			    "others have removed the directory of this new "
			    "file");
	}
	if (err != TALLY_ENOTFOUND)
		return err;
	(void)pthread_mutex_lock(&n->lock);
	n->removed = true; /* nobody has to ask again */
	(void)pthread_mutex_unlock(&n->lock);
	return TALLY_ESTALE;
}

int file_fail_moving(struct caller *c)
{
	return tally_fail(&c->msg, TALLY_EIO,
	    "others keep moving or replacing this file: try again");
}

int file_find(struct fs *fs, struct caller *c, struct inode *n)
{
	return inode_is_gone(fs->inodes, n) ? file_follow(fs, c, n) : 0;
}

int handle_find(struct fs *fs, struct caller *c, struct inode *n)
{
	int err;

	if (!inode_is_gone(fs->inodes, n))
		return 0;
	err = file_enter(c, n);
	if (err)
		return err;
	err = file_find(fs, c, n);
	file_leave(n);
	return err;
}

static void file_made(
    struct fs *fs, struct inode *n, const struct tally_attr *attr)
{
	struct inode *dir = inode_parent(fs->inodes, n);

	if (dir)
		handle_moved(dir, attr->revision, attr->ctime_ns);
	inode_put(fs->inodes, dir);
}

int file_adopt(struct fs *fs, struct caller *c, struct inode *n)
{
	unsigned rights = S_IWOTH | (file_opener(n, O_RDWR) ? S_IROTH : 0);
	struct tally_attr attr, mine;
	struct tally_buf path;
	int err;

	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	err = inode_path(fs->inodes, n, NULL, &path);
	if (!err)
		err = remote_stat_newest(fs->remote, c,
		    &(struct remote_at){.path = tally_buf_bytes(&path)}, 0,
		    &attr);
	tally_buf_fini(&path);
	if (err) /* it is gone again: n can be made */
		return err == TALLY_ENOTFOUND ? TALLY_ESTALE : err;
	if (attr.kind != TALLY_KIND_FILE)
		return TALLY_EEXIST;
	handle_last_attr(n, &mine);
	if (!keys_may(fs, &attr, mine.uid, file_opener(n, 0), rights))
		return tally_fail(&c->msg, TALLY_EPERM,
		    "somebody else has made this file meanwhile, and its mode "
		    "does not let you write to it");
	handle_seen(n, &attr, &c->seen);
	inode_settle(fs->inodes, n, attr.ino);
	return 0;
}

uint64_t file_dir_ino(struct fs *fs, const struct inode *n)
{
	struct inode *dir = inode_parent(fs->inodes, n);
	uint64_t ino = dir ? keys_dir_ino(fs, dir) : 0;

	inode_put(fs->inodes, dir);
	return ino;
}

/* TALLY_ESTALE: it is not at its path any more. */
static int file_try_send(struct fs *fs, struct caller *c, struct inode *n,
    enum remote_mode mode, uint64_t offset, struct tally_bytes body)
{
	struct remote_write w = {.mode = mode,
	    .offset = offset,
	    .revision = mode == REMOTE_REPLACE ? n->file->made : 0,
	    .body = body,
	    .also = &n->file->also};
	struct tally_attr attr;
	struct tally_buf path;
	int err;

	handle_last_attr(n, &attr);
	w.at.ino = inode_ino(fs->inodes, n);
	w.at.parent = file_dir_ino(fs, n);
	w.excl = !w.at.ino;
	if (n->file->adds && mode == REMOTE_REPLACE)
		w.mode = REMOTE_AT;
	if (!w.at.ino && tally_ino_is_chosen(n->id))
		w.new_ino = n->id;
	w.perm = attr.mode;
	w.uid = attr.uid;
	w.gid = attr.gid;
	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	err = inode_path(fs->inodes, n, NULL, &path);
	w.at.path = tally_buf_bytes(&path);
	if (!err)
		err = remote_write(fs->remote, c, &w, &attr);
	tally_buf_fini(&path);
	if (err == TALLY_EEXIST && w.excl) {
		err = file_adopt(fs, c, n);
		if (!err)
			err = TALLY_ESTALE; /* now to that one */
		if (err != TALLY_ESTALE)
			file_set_err(n, err);
		return err;
	}
	if (err == TALLY_ENOTFOUND && w.at.ino)
		err = TALLY_ESTALE;
	if (err == TALLY_ESTALE) {
		inode_set_gone(fs->inodes, n);
		return err;
	}
	if (!err) {
		if (!w.at.ino)
			file_made(fs, n, &attr);
		handle_seen(n, &attr, &c->seen);
		handle_refresh_own(n, c);
		inode_settle(fs->inodes, n, attr.ino);
		(void)pthread_mutex_lock(&n->lock);
		n->file->fresh = n->file->late = n->file->adds = false;
		n->file->made = 0;
		n->file->also.set = 0;
		n->own_revision = attr.revision;
		(void)pthread_mutex_unlock(&n->lock);
		if (offset == 0 && attr.size == body.len) /* all of it */
			content_cache_written(fs, n, &attr, body);
	}
	if (err == TALLY_EUNKNOWN || err == TALLY_EINTR)
		n->file->made = 0; /* perhaps it is stored */
	file_set_err(n, err);
	return err;
}

/* Send bytes for n, wherever it is. TALLY_ESTALE: it has been removed. */
static int file_send(struct fs *fs, struct caller *c, struct inode *n,
    enum remote_mode mode, uint64_t offset, struct tally_bytes body)
{
	int err = TALLY_ESTALE;

	for (int i = 0; err == TALLY_ESTALE && i < FILE_FOLLOW_MAX; i++) {
		err = file_find(fs, c, n);
		if (err)
			return err;
		err = file_try_send(fs, c, n, mode, offset, body);
		/* others have written to it since it was made: to that */
		if (err == TALLY_ECOMPARE)
			err = file_try_send(fs, c, n, REMOTE_AT, 0, body);
	}
	return err == TALLY_ESTALE ? file_fail_moving(c) : err;
}

void file_make_orphan(struct inode *n, const struct shared_buf *seed)
{
	struct write_buffer *s = &n->file->stage;

	(void)pthread_mutex_lock(&n->lock);
	if (s->state == WRITE_BUFFER_NONE && seed &&
	    write_buffer_load(
		s, WRITE_BUFFER_ORPHAN, tally_bytes(seed->p, seed->len)))
		write_buffer_drop(
		    s); /* no memory: an empty file is what is left */
	s->state = WRITE_BUFFER_ORPHAN;
	(void)pthread_mutex_unlock(&n->lock);
}

int file_commit(struct fs *fs, struct caller *c, struct inode *n)
{
	struct file *f = n->file;
	int err;

	if (!write_buffer_waits(&f->stage))
		return 0;
	if (f->too_big)
		return tally_fail(&c->msg, TALLY_ETOOBIG,
		    "more was written than a value can have");
	err = file_send(
	    fs, c, n, REMOTE_REPLACE, 0, tally_buf_bytes(&f->stage.content));
	if (err == TALLY_ESTALE) { /* it goes nowhere, and that is right */
		file_make_orphan(n, NULL);
		return 0;
	}
	if (err)
		return err;
	/* c may be another, or nobody */
	handle_refresh_own(n, &(struct caller){.pid = f->writer_pid});
	file_drop(n);
	return 0;
}

void file_set_empty(struct inode *n, int32_t pid)
{
	struct file *f = n->file;

	(void)pthread_mutex_lock(&n->lock);
	write_buffer_drop(&f->stage);
	f->stage.state = WRITE_BUFFER_EMPTY;
	f->fresh = f->late = f->too_big = f->adds = false;
	f->made = 0;
	f->writer_pid = pid;
	f->flushed_ms = 0;
	f->err = 0;
	(void)pthread_mutex_unlock(&n->lock);
}

static int file_load_newest(
    struct fs *fs, struct caller *c, struct inode *n, struct remote_value *v)
{
	int err = handle_see_newest(fs, c, n);

	return err ? err : handle_load(fs, c, n, v);
}

/* Hold what the daemon has of n, to write into it. TALLY_ESTALE: it has been
 * removed. */
static int file_fetch(struct fs *fs, struct caller *c, struct inode *n)
{
	struct remote_value v = {.have = 0};
	int err = file_load_newest(fs, c, n, &v);

	for (int i = 0; i < FILE_FOLLOW_MAX &&
			(err == TALLY_ESTALE || err == TALLY_ENOTFOUND);
	     i++) {
		tally_buf_fini(&v.bytes);
		err = file_follow(fs, c, n);
		if (err)
			return err;
		err = file_load_newest(fs, c, n, &v);
	}
	if (err == TALLY_ESTALE || err == TALLY_ENOTFOUND)
		err = file_fail_moving(c);
	if (!err) {
		handle_seen(n, &v.attr, &c->seen);
		(void)pthread_mutex_lock(&n->lock);
		err = write_buffer_load(&n->file->stage, WRITE_BUFFER_CLEAN,
		    tally_buf_bytes(&v.bytes));
		(void)pthread_mutex_unlock(&n->lock);
	}
	tally_buf_fini(&v.bytes);
	return err;
}

/* Else a longer one may follow it. */
static bool file_is_short(struct tally_bytes body)
{
	return body.len <= WRITE_BUFFER_SMALL_MAX &&
	       body.len % WRITE_BUFFER_BLOCK;
}

static int file_keep(struct fs *fs, struct caller *c, struct inode *n,
    uint64_t offset, struct tally_bytes body, bool soon)
{
	int err;

	(void)pthread_mutex_lock(&n->lock);
	err = write_buffer_write(
	    &n->file->stage, offset, body, remote_max_value(fs->remote));
	if (!err) {
		n->file->writer_pid = c->pid;
		n->file->flushed_ms = 0;
		n->file->err = 0;
		/* of a long value nobody is to see the beginning */
		n->file->late = soon || (n->file->late && file_is_short(body));
		n->file->also.set &= ~(unsigned)REMOTE_SET_MTIME;
	}
	(void)pthread_mutex_unlock(&n->lock);
	if (err == TALLY_ENOMEM)
		(void)tally_fail(&c->msg, err,
		    "too much is written and not closed on this mount");
	else if (!err && soon)
		coalesce_add(fs->fresh, n);
	return err;
}

/* The beginning of what is too large is no value: it is not stored, and what
 * was there before is not truncated. */
static void file_give_up(struct inode *n)
{
	struct file *f = n->file;

	(void)pthread_mutex_lock(&n->lock);
	f->too_big |= f->stage.state == WRITE_BUFFER_DIRTY;
	if (f->stage.state == WRITE_BUFFER_EMPTY)
		f->err = TALLY_ETOOBIG;
	(void)pthread_mutex_unlock(&n->lock);
}

/* Is the copy of what was written here still what the daemon has? */
static bool file_copy_is_true(struct fs *fs, struct inode *n)
{
	struct tally_attr attr;

	return n->file->fresh || (attr_cache_get(fs, n, &attr) &&
				     attr.revision == n->own_revision);
}

/* The rights that a new file was given must hold before there is anything in
 * it: who may not see that could have opened it. */
static int file_send_rights(struct fs *fs, struct caller *c, struct inode *n)
{
	const unsigned rights =
	    REMOTE_SET_PERM | REMOTE_SET_UID | REMOTE_SET_GID;
	struct remote_setattr set = n->file->also;
	struct tally_attr attr;
	struct tally_buf path;
	int err;

	set.set &= rights;
	if (!set.set)
		return 0;
	tally_buf_init(&path, TALLY_PATH_MAX + 1);
	err = inode_path(fs->inodes, n, NULL, &path);
	set.at = (struct remote_at){
	    .path = tally_buf_bytes(&path), .ino = inode_ino(fs->inodes, n)};
	if (!err)
		err = remote_setattr(fs->remote, c, &set, &attr);
	tally_buf_fini(&path);
	if (err == TALLY_ESTALE || err == TALLY_ENOTFOUND)
		return 0; /* they go with the body, where that is now */
	if (err)
		return err;
	handle_seen(n, &attr, &c->seen);
	(void)pthread_mutex_lock(&n->lock);
	n->file->also.set &= ~rights;
	if (n->file->made && attr.size == 0)
		n->file->made = attr.revision;
	(void)pthread_mutex_unlock(&n->lock);
	return 0;
}

static int file_write(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, struct tally_bytes body)
{
	struct inode *n = h->inode;
	struct write_buffer *s = &n->file->stage;
	size_t max = remote_max_value(fs->remote);
	/* What overwrites something that is stored is no part of a longer
	 * body, which others are to see only as a whole. */
	bool over = !write_buffer_waits(s) && offset < n->attr.size;
	enum write_buffer_plan plan =
	    write_buffer_plan(s, !h->wrote || over, offset, body.len);
	bool soon =
	    n->file->fresh && s->state == WRITE_BUFFER_CLEAN &&
	    (plan == WRITE_BUFFER_SEND_WHOLE || plan == WRITE_BUFFER_SEND_AT);
	int err = file_send_rights(fs, c, n);

	if (err)
		return err;
	if (plan == WRITE_BUFFER_FETCH && handle_is_pending(fs, n))
		plan = WRITE_BUFFER_KEEP; /* there is nothing yet */
	else if (plan == WRITE_BUFFER_KEEP && s->state == WRITE_BUFFER_CLEAN &&
		 !file_copy_is_true(fs, n))
		plan = WRITE_BUFFER_FETCH;
	if (n->file->too_big || offset > max || body.len > max - offset) {
		file_give_up(n);
		return tally_fail(&c->msg, TALLY_ETOOBIG,
		    "a value is at most %zu bytes here (max_value_size)", max);
	}
	switch (soon ? WRITE_BUFFER_KEEP : plan) {
	case WRITE_BUFFER_SEND_WHOLE:
		err = file_send(fs, c, n, REMOTE_REPLACE, 0, body);
		if (err)
			return err;
		(void)pthread_mutex_lock(&n->lock);
		n->file->writer_pid = c->pid;
		if (n->attr.size != body.len ||
		    write_buffer_load(s, WRITE_BUFFER_CLEAN, body))
			write_buffer_drop(s); /* it is only a copy */
		(void)pthread_mutex_unlock(&n->lock);
		return 0;
	case WRITE_BUFFER_SEND_AT:
		err = file_send(fs, c, n, REMOTE_AT, offset, body);
		if (!err)
			file_drop(n);
		return err;
	case WRITE_BUFFER_FETCH:
		err = file_fetch(fs, c, n);
		break;
	case WRITE_BUFFER_KEEP:
		break;
	}
	if (err == TALLY_ESTALE)
		inode_set_gone(fs->inodes, n);
	return err ? err : file_keep(fs, c, n, offset, body, soon);
}

/* The daemon knows where the end is; the kernel's offset is ignored. */
static int file_append(
    struct fs *fs, struct caller *c, struct handle *h, struct tally_bytes body)
{
	struct inode *n = h->inode;
	enum remote_mode mode = REMOTE_APPEND;
	int err = 0;

	if (n->file->stage.state == WRITE_BUFFER_EMPTY) {
		if (inode_ino(fs->inodes, n)) /* O_TRUNC waits */
			mode = REMOTE_REPLACE;
	} else {
		err = file_commit(fs, c, n);
	}
	if (!err)
		err = file_send(fs, c, n, mode, 0, body);
	if (!err)
		file_drop(n);
	return err;
}

void handle_orphaned(struct inode *n)
{
	struct shared_buf *seen = handle_newest(n);
	bool staged;

	(void)pthread_mutex_lock(&n->lock);
	n->removed = n->unlinked = true;
	/* a copy of what was written here may be older than that */
	if (n->file && n->file->stage.state == WRITE_BUFFER_CLEAN && seen &&
	    seen->attr.revision >= n->attr.revision)
		write_buffer_drop(&n->file->stage);
	staged = n->file && n->file->stage.state != WRITE_BUFFER_NONE;
	(void)pthread_mutex_unlock(&n->lock);
	if (staged)
		file_make_orphan(n, NULL);
	shared_buf_unref(seen);
}

/* --- what handle.h offers of it */

int handle_write(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, struct tally_bytes body)
{
	bool appends = (h->flags & O_APPEND) && !c->is_memory;
	struct inode *n = h->inode;
	int err = file_enter(c, n);

	if (err)
		return err;
	if (c->is_memory)
		c->pid = h->pid;
	err = file_find(fs, c, n);
	if (!err)
		err = appends ? file_append(fs, c, h, body)
			      : file_write(fs, c, h, offset, body);
	if (err == TALLY_ESTALE) {
		struct shared_buf *seed = handle_newest(n);

		file_make_orphan(n, seed);
		shared_buf_unref(seed);
		if (appends)
			offset = n->file->stage.content.len;
		err = file_keep(fs, c, n, offset, body, false);
		handle_refresh_own(n, c);
	}
	if (!err) {
		(void)pthread_mutex_lock(&n->lock);
		h->wrote = true;
		h->dirtied |= write_buffer_waits(&n->file->stage);
		h->waits = false;
		(void)pthread_mutex_unlock(&n->lock);
	}
	if (!err &&
	    ((h->flags & (O_SYNC | O_DSYNC)) || (c->is_memory && h->closed)))
		err = file_commit(fs, c, n);
	file_leave(n);
	return err;
}

void handle_give_up(struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;

	if ((!h->dirtied && !h->waits) || file_enter(c, n))
		return;
	(void)pthread_mutex_lock(&n->lock);
	file_give_up_all(n);
	(void)pthread_mutex_unlock(&n->lock);
	file_leave(n);
}

bool handle_gave_up(const struct caller *c, struct handle *h, bool again)
{
	bool gave_up;

	(void)pthread_mutex_lock(&h->inode->lock);
	gave_up = h->gave_up;
	(void)pthread_mutex_unlock(&h->inode->lock);
	if (!gave_up || !caller_same(h->pid, c->pid))
		return false;
	(void)pthread_mutex_lock(&h->inode->lock);
	h->gave_up = again;
	(void)pthread_mutex_unlock(&h->inode->lock);
	return true;
}

int handle_sync(struct fs *fs, struct caller *c, struct inode *n)
{
	int err, told;

	if (n->is_blob)
		return blob_sync(fs, c, n);
	if (!file_waits(n))
		return 0;
	err = file_enter(c, n);
	if (err)
		return err;
	told = n->file->err;
	/* What is too large is for who wrote it to hear of, at the end; and a
	 * truncation whose first bytes were refused never happened. */
	if (n->file->too_big)
		err = inode_ino(fs->inodes, n) ? 0 : TALLY_ETOOBIG;
	else if (n->file->err && n->file->stage.state == WRITE_BUFFER_EMPTY)
		err = inode_ino(fs->inodes, n) ? 0 : n->file->err;
	else
		err = file_commit(fs, c, n);
	if (err) /* its writer was not told */
		file_set_err(n, told);
	file_leave(n);
	return err;
}

int handle_fsync(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	int err;

	if ((h->flags & O_ACCMODE) == O_RDONLY || !file_waits(n))
		return 0;
	err = file_enter(c, n);
	if (err)
		return err;
	if (n->file->err && n->file->stage.state == WRITE_BUFFER_EMPTY)
		err = n->file->err;
	else
		err = file_commit(fs, c, n);
	file_leave(n);
	return err;
}

/* Does the flush of the process that opened h end its writing? Shells close a
 * copy of the descriptor before they write anything: without a byte written it
 * is the end only if the process has no other. */
static bool handle_flush_ends(struct fs *fs, struct handle *h, int32_t pid)
{
	struct inode *n = h->inode;
	bool empty = false, ends = false;

	(void)pthread_mutex_lock(&n->lock);
	if (n->file && n->file->stage.state == WRITE_BUFFER_DIRTY)
		ends = h->dirtied;
	else if (n->file && n->file->stage.state == WRITE_BUFFER_EMPTY)
		empty = h->waits && !n->file->err;
	else if (n->file && n->file->stage.state == WRITE_BUFFER_CLEAN &&
		 !n->file->busy)
		write_buffer_drop(
		    &n->file->stage); /* others may change it now */
	h->wrote = false;
	(void)pthread_mutex_unlock(&n->lock);
	if (!empty)
		return ends;
	return !caller_holds(pid, n->id, inode_ino(fs->inodes, n));
}

int handle_flush(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	int err;

	if ((h->flags & O_ACCMODE) == O_RDONLY)
		return 0;
	h->closed = true;
	(void)pthread_mutex_lock(&n->lock);
	if (n->file)
		n->file->fresh = false;
	(void)pthread_mutex_unlock(&n->lock);
	if (!caller_same(h->pid, c->pid) || !handle_flush_ends(fs, h, c->pid)) {
		(void)pthread_mutex_lock(&n->lock);
		if (n->file && write_buffer_waits(&n->file->stage))
			n->file->flushed_ms = tally_clock_mono_ms();
		(void)pthread_mutex_unlock(&n->lock);
		return 0;
	}
	err = file_enter(c, n);
	if (err)
		return err;
	err = file_commit(fs, c, n);
	if (err == TALLY_EINTR) /* no answer: it is tried again at the end */
		file_set_err(n, 0);
	file_leave(n);
	return err;
}

void handle_settle(struct fs *fs, struct caller *c, struct inode *n)
{
	tally_msec began = tally_clock_mono_ms();

	coalesce_look(fs, c, n);
	(void)pthread_mutex_lock(&n->lock);
	while (n->file && write_buffer_waits(&n->file->stage) &&
	       n->file->flushed_ms) {
		tally_msec now = tally_clock_mono_ms();
		tally_msec since = now - n->file->flushed_ms;

		/* Somebody commits it just now: that has a deadline. */
		if (!n->file->busy && since >= HANDLE_SETTLE_MS)
			break;
		if (now - began > FILE_WAIT_MS || file_is_interrupted(c))
			break;
		file_wait(n, n->file->busy ? FILE_ASK_MS
					   : (long)(HANDLE_SETTLE_MS - since));
	}
	(void)pthread_mutex_unlock(&n->lock);
}
