// SPDX-License-Identifier: Apache-2.0
/* Requests on open files and directories.
 *
 * A handle exists from the reply to OPEN or CREATE until RELEASE, which follows
 * the last close and unmapping asynchronously. FLUSH arrives at every close.
 *
 * Invariants:
 *
 * 1. Only the open resolves a name (ops_path.c). Later requests use the handle,
 *    so they work after a rename, a replacement or a removal.
 * 2. Writable handles bypass the page cache, so a write's result is its own.
 * 3. A handle whose reply the kernel did not take is released here. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>
#include <linux/fuse.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/test_hooks.h"
#include "fs/core/attr_cache.h"
#include "fs/core/barrier.h"
#include "fs/core/dir.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/kernel_name.h"
#include "fs/core/writeback.h"
#include "fs/fuse/read_order.h"
#include "fs/kv/value.h"
#include "fs/lock/lock.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/process.h"
#include "fs/util/tree.h"
#include "fs/virtual/watch.h"

enum {
	LIST_MAX = 1 << 20,    /* bytes in one READDIR reply */
	PENDING_ATTR_MS = 20,  /* long enough for the rest of open(2) */
	CREATE_ATTEMPTS = 32,  /* while other clients create and remove it */
	FORCED_WAIT_MS = 2,    /* for a later READ to overtake a short one */
	OPEN_TO_EXECUTE = 040, /* __FMODE_EXEC, in the flags of OPEN */
};

/* --- opening */

struct open_request {
	int flags;
	struct handle *handle; /* out */
};

static int do_open(struct ops_call *o, struct inode *n, void *arg)
{
	struct open_request *rq = arg;
	int flags = rq->flags, err = flags & O_TRUNC ? ops_fence(o, NULL) : 0;
	struct tally_attr checked;

	attr_cache_last(n, &checked);
	if (!err)
		err = ops_authorize(o, n, o->open_rights);
	if (!err && !(flags & O_CREAT))
		err = (flags & O_ACCMODE) == O_RDONLY ? ops_check_reader(o, n)
						      : ops_check_writer(o, n);
	if (!err && o->open_rights & W_OK && !(flags & O_CREAT) &&
	    !attr_key_may_write(o->fs, n))
		err = tally_fail(&o->c.msg, TALLY_EACCES,
		    "the owner of this mount's API key may not write this file; see `tally key list`");
	/* Linux truncates even a file that is opened read-only. */
	if ((flags & (O_ACCMODE | O_TRUNC)) == (O_RDONLY | O_TRUNC)) {
		if (!err && n->ops->truncate && !(flags & O_CREAT))
			err = n->ops->setattr(o->fs, &o->c, n,
			    &(struct remote_setattr){.set = REMOTE_SET_SIZE});
		flags &= ~O_TRUNC;
	}
	if (!err)
		err = handle_open(o->fs, &o->c, n, flags, NULL, &rq->handle);
	if (!err && flags & OPEN_TO_EXECUTE) {
		inode_lock(n);
		handle_set_mapped(rq->handle);
		inode_unlock(n);
	}
	if (err || flags & (O_CREAT | O_TRUNC))
		return err;
	/* The open may have loaded data that is newer than the cached mode. */
	if (ops_has_lost_rights(o, n, &checked)) {
		handle_release(o->fs, &o->c, rq->handle);
		rq->handle = NULL;
		return TALLY_EACCES;
	}
	return 0;
}

/* Return true if the kernel may have cached an st_blksize that is meant for
 * readers, with which h would store a value in pieces. */
static bool needs_block_size(const struct handle *h)
{
	/* After these flags, the kernel has no earlier attributes. */
	if (!handle_is_writable(h) || h->flags & (O_CREAT | O_TRUNC))
		return false;
	return h->inode->ops == &value_ops;
}

static void describe(
    struct ops_call *o, struct handle *h, struct fuse_file_info *fi)
{
	/* A RELEASE cannot do this, because reads wait for it. */
	if (handle_is_truncating(h)) {
		h->truncator.session = process_session(ops_thread(o));
		kernel_attr_after_write(o->fs, h->inode);
		ops_refresh_siblings(o, h->inode, h->view);
	}
	if (needs_block_size(h))
		(void)kernel_attr_recall(o->fs, h->inode);
	kernel_attr_wait(&o->c, h->inode);
	fi->fh = supervisor_number(h);
	fi->direct_io = !h->uses_pages;
	fi->keep_cache = h->uses_pages && h->keeps_pages;
	/* Any close by a process releases its fcntl locks on the file. */
	fi->noflush = !handle_is_writable(h) &&
		      !locks_has_posix(o->fs->locks, h->inode->ino);
	h->is_published = true;
}

/* A stream has no file position, which would soon exceed the file's size and
 * end sendfile(2) early. libfuse cannot set FOPEN_STREAM. */
static int reply_open(
    fuse_req_t req, const struct handle *h, const struct fuse_file_info *fi)
{
	const struct fuse_open_out stream = {
	    .fh = fi->fh, .open_flags = FOPEN_DIRECT_IO | FOPEN_STREAM};

	return h->is_stream
		   ? fuse_reply_buf(req, (const char *)&stream, sizeof(stream))
		   : fuse_reply_open(req, fi);
}

/* The caller was interrupted and will never have the descriptor. */
static void abandon(struct ops_call *o, struct handle *h)
{
	o->c.interrupted = NULL;
	o->c.waits_for = NULL;
	handle_release(o->fs, &o->c, h);
}

static unsigned rights_to_open(int flags)
{
	if (flags & OPEN_TO_EXECUTE)
		return X_OK;
	return ((flags & O_ACCMODE) != O_WRONLY ? R_OK : 0u) |
	       ((flags & (O_ACCMODE | O_TRUNC)) != O_RDONLY ? W_OK : 0u);
}

static void ops_open(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct open_request rq = {.flags = fi->flags & ~(O_CREAT | O_EXCL)};
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	o.open_rights = rights_to_open(rq.flags);
	err = ops_run_open(&o, id, do_open, &rq);
	if (err) {
		if (err == TALLY_EPERM && o.inodes[0] && o.inodes[0]->row)
			ops_done(&o, "open", o.inodes[0]->row->path, err);
		else
			ops_done(&o, NULL, "open", err);
		return;
	}
	ops_barrier_renew(&o);
	describe(&o, rq.handle, fi);
	if (rq.handle->inode->kind == TALLY_KIND_DIR)
		fi->direct_io = false;
	if (reply_open(req, rq.handle, fi) == -ENOENT)
		abandon(&o, rq.handle);
	ops_end(&o);
}

/* The kernel handles flock(2) on a directory itself, so it would exclude no
 * other host. flock(1) and the shells have no other reason to open one without
 * O_DIRECTORY. */
static void ops_opendir(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct ops_call o = {.req = req};

	if (fi->flags & O_DIRECTORY ||
	    !process_is_shell_or_flock(ops_thread(&o))) {
		ops_open(req, id, fi);
		return;
	}
	ops_begin(&o, req);
	ops_done(&o, "lock", NULL,
	    tally_fail(&o.c.msg, TALLY_ENOLOCK,
		"a lock on a directory would exclude no other host; lock a file in it"));
}

/* Open a file that another client created after the kernel's lookup. The kernel
 * would repeat open(2) only once, which is not enough while a log is rotated.
 * Returns TALLY_ENOTFOUND or TALLY_ESTALE if the name has changed again. */
static int open_existing(struct ops_call *o, struct inode *dir,
    const char *name, struct open_request *rq, struct inode **out)
{
	struct open_request existing = {.flags = rq->flags & ~O_CREAT};
	const bool by_number = o->c.by_number;
	int err = dir->ops->lookup(o->fs, &o->c, dir, name, out);

	o->open_rights = rights_to_open(existing.flags);
	if (err || !ops_may_open(o, dir, *out))
		return err ? err : TALLY_EEXIST;
	o->c.by_number = true;
	err = do_open(o, *out, &existing);
	o->c.by_number = by_number;
	if (err == TALLY_ESTALE) /* have the next lookup confirmed */
		inode_refuse(o->fs->inodes, *out);
	rq->handle = existing.handle;
	return err;
}

/* The caller releases *out, also after a failure. */
static int create_or_open(struct ops_call *o, struct inode *dir,
    const char *name, const struct remote_make *m, struct open_request *rq,
    struct inode **out)
{
	const bool is_own_barrier = rq->flags & O_EXCL;
	int err = is_own_barrier ? 0 : ops_barrier_open(o);

	if (err)
		return err;
	for (int i = 0; i < CREATE_ATTEMPTS; i++) {
		err =
		    dir->ops->make(o->fs, &o->c, dir, name, m, rq->flags, out);
		if (!err && is_own_barrier)
			ops_barrier_created(o, *out);
		if (!err)
			return do_open(o, *out, rq);
		if (ops_must_repeat(o, &err))
			continue;
		if (err != TALLY_EEXIST || (rq->flags & O_EXCL))
			return err;
		err = dir->space == SPACE_VIRTUAL
			  ? TALLY_EEXIST
			  : open_existing(o, dir, name, rq, out);
		if (err != TALLY_ENOTFOUND && err != TALLY_ESTALE)
			return err == TALLY_EEXIST ? ops_refuse(o) : err;
		inode_put(o->fs->inodes, *out);
		*out = NULL;
	}
	return ops_refuse(o);
}

static int do_create(struct ops_call *o, fuse_ino_t parent, const char *name,
    mode_t mode, struct open_request *rq, struct fuse_entry_param *out)
{
	struct remote_make m = {.kind = TALLY_KIND_FILE, .perm = mode & 07777};
	struct inode *dir, *n = NULL;
	int err = ops_inode(o, parent, &dir);

	if (m.perm & S_ISGID)
		ops_load_groups(o);
	if (!err)
		err = ops_check_writer(o, dir);
	if (!err)
		err = ops_check_create(o, dir);
	if (!err)
		err = dir->ops->make ? ops_fence(o, NULL) : TALLY_EPERM;
	if (err)
		return err;
	err = create_or_open(o, dir, name, &m, rq, &n);
	if (err == TALLY_ESTALE) /* the second attempt may find a file */
		inode_contend(o->fs->inodes, name);
	if (!err && (err = ops_entry(o, n, out)))
		abandon(o, rq->handle);
	inode_put(o->fs->inodes, n);
	return err;
}

static void ops_create(fuse_req_t req, fuse_ino_t parent, const char *name,
    mode_t mode, struct fuse_file_info *fi)
{
	struct open_request rq = {.flags = fi->flags | O_CREAT};
	struct fuse_entry_param e;
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	o.c.holds_directory = true;
	err = do_create(&o, parent, name, mode, &rq, &e);
	if (err) {
		ops_done(&o, "create", name, err);
		return;
	}
	describe(&o, rq.handle, fi);
	if (o.fs->cache[rq.handle->inode->space] &&
	    rq.handle->inode->is_pending) {
		e.attr_timeout = PENDING_ATTR_MS / 1000.0;
		kernel_attr_set_lent(rq.handle->inode);
	}
	if (fuse_reply_create(req, &e, fi) == -ENOENT) {
		abandon(&o, rq.handle);
		inode_forget(o.fs->inodes, e.ino, 1);
	}
	ops_end(&o);
}

/* --- streams */

static void on_reply(int err, struct tally_bytes data, void *arg)
{
	if (err)
		(void)fuse_reply_err(arg, tally_err_errno(err));
	else
		(void)fuse_reply_buf(arg, (const char *)data.p, data.len);
}

static bool on_is_interrupted(void *arg)
{
	return fuse_req_interrupted(arg);
}

/* data is the waiter's ID, because the request may be complete by now. */
static void on_interrupt(fuse_req_t req, void *data)
{
	const struct fs *fs = fuse_req_userdata(req);

	watches_interrupt(fs->watches, (uintptr_t)data);
}

static void wait_for_data(fuse_req_t req, struct handle *h, size_t size)
{
	static _Atomic uint64_t last_id;
	const struct file_waiter w = {
	    ++last_id, size, on_is_interrupted, on_reply, req};

	/* Register first: once queued, another thread may free the request. */
	fuse_req_interrupt_func(req, on_interrupt, (void *)(uintptr_t)w.id);
	h->ops->wait(h, &w);
}

static void on_wake(void *arg)
{
	(void)fuse_lowlevel_notify_poll(arg);
	fuse_pollhandle_destroy(arg);
}

static void ops_poll(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct fuse_pollhandle *ph)
{
	struct ops_call o;
	struct handle *h = ops_begin_file(&o, req, fi);
	bool is_ready =
	    !h->ops->poll || h->ops->poll(h, ph ? on_wake : NULL, ph);

	(void)id;
	if (is_ready && ph)
		fuse_pollhandle_destroy(ph);
	(void)fuse_reply_poll(
	    req, is_ready ? POLLIN | POLLRDNORM | POLLOUT | POLLWRNORM : 0);
	ops_end(&o);
}

/* --- reading and writing */

/* The caller frees *out with free_data(), also after a failure. */
static int do_read(struct ops_call *o, struct handle *h, uint64_t offset,
    size_t len, struct file_data *out)
{
	int err = locks_check(o->fs->locks, &o->c, h);

	*out = (struct file_data){0};
	tally_buf_init(&out->buf, REMOTE_ANSWER_MAX);
	if (!err)
		err = h->ops->read
			  ? h->ops->read(o->fs, &o->c, h, offset, len, out)
			  : TALLY_EINVAL;
	if (!out->shared)
		out->bytes = tally_bytes(out->buf.p, MIN(out->buf.len, len));
	return err ? err : out->buf.err;
}

static void free_data(struct file_data *d)
{
	shared_buf_unref(d->shared);
	tally_buf_fini(&d->buf);
}

static void reply_read(
    struct ops_call *o, const struct file_data *data, int err)
{
	if (err) {
		ops_done(o, NULL, NULL, err);
		return;
	}
	on_reply(0, data->bytes, o->req);
	ops_end(o);
}

/* Serve a READ for the page cache. */
static void fill_pages(fuse_req_t req, fuse_ino_t id, size_t size, off_t offset,
    const struct fuse_file_info *fi)
{
	struct ordered_read *r = read_order_begin(id);
	struct file_data data = {0};
	struct ops_call o;
	struct handle *h = ops_begin_file(&o, req, fi);
	/* It would consume data that is meant for one descriptor. After EINVAL,
	 * programs such as busybox cat fall back to read(2). */
	int err = h->is_stream || h->ops->wait ? TALLY_EINVAL : 0;

	o.c.fills_pages = true;
	if (!err) {
		kernel_attr_set_paged(h);
		err = do_read(&o, h, (uint64_t)offset, size, &data);
	}
	if (!err && !data.bytes.len) {
		read_order_reply_empty(r, req);
		ops_end(&o);
	} else {
		if (data.bytes.len < size && tally_wait_is_forced()) {
			channel_pass_turn();
			remote_pause(o.fs->remote, FORCED_WAIT_MS);
		}
		reply_read(&o, &data, err);
		read_order_end(r);
	}
	free_data(&data);
}

static void ops_read(fuse_req_t req, fuse_ino_t id, size_t size, off_t offset,
    struct fuse_file_info *fi)
{
	struct file_data data;
	struct ops_call o;
	struct handle *h;
	int err;

	/* Only a read that fills the page cache, as for sendfile(2), has no
	 * owner. */
	if (!fi->lock_owner) {
		fill_pages(req, id, size, offset, fi);
		return;
	}
	h = ops_begin_file(&o, req, fi);
	if (h->ops->wait) {
		wait_for_data(req, h, size);
		ops_end(&o);
		return;
	}
	err = do_read(&o, h, (uint64_t)offset, size, &data);
	reply_read(&o, &data, err);
	free_data(&data);
}

static int fence_write(struct ops_call *o, struct handle *h)
{
	const int err = ops_fence(o, h);

	if (!err || !h->ops->refuse)
		return err;
	if (handle_is_truncating(h) && !inode_begin_io(&o->c, h->inode)) {
		h->ops->refuse(o->fs, h, err);
		inode_end_io(h->inode);
	}
	return err;
}

static int do_write(struct ops_call *o, struct handle *h, struct file_write *w)
{
	int err = handle_check(&o->c, h, false);

	w->done = w->bytes.len;
	if (!err)
		err = fence_write(o, h);
	if (err || !h->ops->write)
		return err ? err : TALLY_EPERM;
	o->is_reported = h->ops->reports_errors;
	err = h->ops->write(o->fs, &o->c, h, w);
	/* Do not buffer what is likely to be refused:
	 * shells ignore close(2). */
	if (!err && h->ops->fsync && locks_fence_in_doubt(o->fs->locks, &o->c))
		err = h->ops->fsync(o->fs, &o->c, h);
	return err;
}

int ops_write_file(struct ops_call *o, struct handle *h, struct file_write *w)
{
	int err;

	o->c.opener = h->uid;
	err = do_write(o, h, w);
	handle_record_result(h, w, err);
	kernel_attr_after_write(o->fs, h->inode);
	if (!err && !w->is_mapping)
		ops_refresh_siblings(o, h->inode, h->view);
	return err;
}

static void reply_write(struct ops_call *o, const struct file_write *w, int err)
{
	if (err) {
		ops_done(o, "write", NULL, err);
		return;
	}
	(void)fuse_reply_write(o->req, w->done);
	ops_end(o);
}

static void ops_write(fuse_req_t req, fuse_ino_t id, const char *buf,
    size_t size, off_t offset, struct fuse_file_info *fi)
{
	struct file_write w = {.offset = (uint64_t)offset,
	    .bytes = tally_bytes(buf, size),
	    .appends = (fi->flags & O_APPEND) && !fi->writepage,
	    .is_mapping = fi->writepage,
	    .owner = fi->lock_owner};
	struct ops_call o;
	struct handle *h = ops_begin_file(&o, req, fi);

	(void)id;
	if (w.is_mapping)
		ops_act_as_opener(&o, h);
	reply_write(&o, &w, ops_write_file(&o, h, &w));
}

/* The kernel's fallback would split a value into several writes. */
static void ops_copy_file_range(fuse_req_t req, fuse_ino_t from_id,
    off_t from_offset, struct fuse_file_info *from_fi, fuse_ino_t to_id,
    off_t to_offset, struct fuse_file_info *to_fi, size_t len, int flags)
{
	struct file_write w = {.offset = (uint64_t)to_offset};
	struct ops_call o, source;
	struct handle *from = ops_begin_file(&source, req, from_fi);
	struct handle *to = ops_begin_file(&o, req, to_fi);
	struct file_data data;
	int err;

	(void)from_id;
	(void)to_id;
	(void)flags;
	/* Only the kernel knows which process writes a line. */
	if (!from->ops->read || !to->inode->ops->commit) {
		(void)fuse_reply_err(req, EOPNOTSUPP);
		return;
	}
	err = do_read(&source, from, (uint64_t)from_offset,
	    MIN(len, (size_t)FS_IO_BLOCK), &data);
	o.c.msg = source.c.msg;
	w.bytes = data.bytes;
	if (!err && w.bytes.len)
		err = ops_write_file(&o, to, &w);
	reply_write(&o, &w, err);
	free_data(&data);
}

/* --- closing */

static void ops_flush(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct ops_call o;
	struct handle *h = ops_begin_file(&o, req, fi);
	int err = 0, unlock_err;

	(void)id;
	if (h->ops->flush && handle_is_writable(h)) {
		ops_fence_close(&o, h);
		err = h->ops->flush(o.fs, &o.c, h, fi->lock_owner);
		o.is_reported = err && h->ops->reports_errors;
		if (!err && !handle_is_truncating(h))
			ops_refresh_siblings(&o, h->inode, h->view);
	}
	unlock_err = ops_lock_flush(&o, h, fi->lock_owner);
	if (!err)
		err = unlock_err;
	if (handle_is_writable(h))
		err = handle_check_close(&o.c, h, fi->lock_owner, err);
	ops_done(&o, "close", NULL, err);
}

static void ops_fsync(
    fuse_req_t req, fuse_ino_t id, int datasync, struct fuse_file_info *fi)
{
	struct ops_call o;
	struct handle *h = ops_begin_file(&o, req, fi);
	int err = locks_check(o.fs->locks, &o.c, h);

	(void)id;
	(void)datasync;
	ops_fence_close(&o, h);
	if (!err && h->ops->fsync)
		err = h->ops->fsync(o.fs, &o.c, h);
	if (!err)
		err = handle_check(&o.c, h, true);
	handle_record_result(h, NULL, err);
	if (!err && handle_is_writable(h))
		ops_refresh_siblings(&o, h->inode, h->view);
	/* This is `sync FILE`. A writer's fsync(2) is spared the request. */
	if (!err && !handle_is_writable(h))
		err = ops_lock_barrier(&o, h);
	ops_done(&o, "fsync", NULL, err);
}

/* Changes to a directory are durable already. This is `sync MOUNTPOINT`. */
static void ops_fsyncdir(
    fuse_req_t req, fuse_ino_t id, int datasync, struct fuse_file_info *fi)
{
	struct ops_call o;
	int err;

	(void)id;
	(void)datasync;
	(void)fi;
	ops_begin(&o, req);
	o.c.holds_directory = true;
	locks_refresh_key(o.fs->locks); /* so that this also tests a new key */
	err = ops_lock_barrier(&o, NULL);
	if (!err)
		writeback_retry(o.fs, &o.c);
	ops_done(&o, "sync", NULL, err);
}

static void ops_release(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct ops_call o;
	struct handle *h;

	(void)id;
	/* A crashed worker may have released it without replying. */
	if (supervisor_object(fi->fh)) {
		h = ops_begin_file(&o, req, fi);
		ops_act_as_opener(&o, h);
		o.c.interrupted = NULL;
		if (handle_is_writable(h))
			ops_fence_close(&o, h);
		ops_lock_release(&o, h);
		handle_release(o.fs, &o.c, h);
		ops_end(&o);
	}
	(void)fuse_reply_err(req, 0);
}

/* --- directories */

struct listing {
	struct ops_call *o;
	struct inode *dir;
	bool with_attr;
	char *p;
	size_t len;
	size_t size;
};

/* Without attributes, the kernel looks the name up when it needs to. */
static void add_attr(const struct listing *l, const struct dir_entry *d,
    struct fuse_entry_param *out)
{
	struct inode *n =
	    l->dir->ops->enter ? l->dir->ops->enter(l->o->fs, l->dir, d) : NULL;
	struct fuse_entry_param e;

	l->o->c.has_attr = true;
	if (n && !n->opens && !ops_entry(l->o, n, &e)) {
		ops_lend_name(l->o, l->dir, d->name, n, true, &e);
		*out = e;
	}
	inode_put(l->o->fs->inodes, n);
}

static bool on_entry(const struct dir_entry *d, uint64_t next, void *arg)
{
	struct fuse_entry_param e = {
	    .attr = {.st_ino = d->attr.ino,
		.st_mode = attr_file_type(d->attr.kind)}};
	struct listing *l = arg;
	size_t left = l->size - l->len, need;

	if (!l->with_attr) {
		need = fuse_add_direntry(l->o->req, l->p + l->len, left,
		    d->name, &e.attr, (off_t)next);
	} else {
		if (fuse_add_direntry_plus(
			l->o->req, NULL, 0, d->name, &e, 0) <= left)
			add_attr(l, d, &e);
		need = fuse_add_direntry_plus(
		    l->o->req, l->p + l->len, left, d->name, &e, (off_t)next);
	}
	l->len += need <= left ? need : 0;
	return need <= left;
}

static void list(fuse_req_t req, size_t size, off_t offset,
    struct fuse_file_info *fi, bool with_attr)
{
	struct ops_call o;
	struct handle *h = ops_begin_file(&o, req, fi);
	struct listing l = {.o = &o,
	    .with_attr = with_attr,
	    .size = MIN(size, (size_t)LIST_MAX)};
	const pid_t thread = ops_thread(&o);
	int err = ops_inode(&o, h->inode->id, &l.dir);

	o.c.holds_directory = true;
	l.p = tally_realloc(NULL, l.size);
	if (!err && !offset)
		err = ops_barrier_list(&o, l.dir);
	if (!err)
		err = dir_read(o.fs, &o.c, h, (uint64_t)offset, on_entry, &l);
	if (err) { /* readdir(3) takes ENOENT for a removed, empty directory */
		ops_done(&o, NULL, "list",
		    err == TALLY_ESTALE ? TALLY_ENOTFOUND : err);
	} else {
		(void)fuse_reply_buf(req, l.p, l.len);
		ops_end(&o);
	}
	kernel_name_replied(o.fs->names, thread);
	free(l.p);
}

static void ops_readdir(fuse_req_t req, fuse_ino_t id, size_t size,
    off_t offset, struct fuse_file_info *fi)
{
	(void)id;
	list(req, size, offset, fi, false);
}

static void ops_readdirplus(fuse_req_t req, fuse_ino_t id, size_t size,
    off_t offset, struct fuse_file_info *fi)
{
	(void)id;
	list(req, size, offset, fi, true);
}

void ops_add_file(struct fuse_lowlevel_ops *t)
{
	t->open = ops_open;
	t->opendir = ops_opendir;
	t->create = ops_create;
	t->read = ops_read;
	t->write = ops_write;
	t->copy_file_range = ops_copy_file_range;
	t->poll = ops_poll;
	t->flush = ops_flush;
	t->fsync = ops_fsync;
	t->fsyncdir = ops_fsyncdir;
	t->release = t->releasedir = ops_release;
	t->readdir = ops_readdir;
	t->readdirplus = ops_readdirplus;
}
