// SPDX-License-Identifier: Apache-2.0
//
// The table, and the requests on open files and directories.
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include "base/log.h"
#include "base/mem.h"
#include "fs/kv/prefetch.h"
#include "fs/blob/blob.h"
#include "fs/virtual/ctl.h"
#include "fs/core/dir.h"
#include "fs/kv/file.h"
#include "fs/virtual/virtual.h"
#include "fs/supervisor/supervisor.h"
#include "fs/kv/keys.h"
#include "fs/lock/lock.h"
#include "fs/rpc/remote.h"
#include "fs/virtual/topic.h"
#include "fs/util/tree.h"

enum { OPS_LIST_MAX = 1 << 20 }; /* bytes of one answer to readdir */

/* --- common */

static struct fuse_session *ops_session; /* set before and after it runs */

void ops_set_session(struct fuse_session *se)
{
	ops_session = se;
}

static bool ops_interrupted(void *arg)
{
	return fuse_req_interrupted(arg) ||
	       (ops_session && fuse_session_exited(ops_session));
}

void ops_begin(struct ops_call *o, fuse_req_t req)
{
	const struct fuse_ctx *ctx = fuse_req_ctx(req);

	*o = (struct ops_call){.req = req, .fs = fuse_req_userdata(req)};
	o->c = (struct caller){.uid = ctx->uid,
	    .gid = ctx->gid,
	    .pid = ctx->pid,
	    .request = supervisor_request(),
	    .interrupted = ctx->pid ? ops_interrupted : NULL,
	    .arg = req};
}

void ops_begin_file(struct ops_call *o, fuse_req_t req, const struct handle *h)
{
	ops_begin(o, req);
	o->c.space = keys_space(h->inode);
}

/* Everyday answers, that nobody needs explained. */
static bool ops_is_common(int err)
{
	return err == TALLY_ENOTFOUND || err == TALLY_ESTALE ||
	       err == TALLY_ENODATA || err == TALLY_ENOTSUP ||
	       err == TALLY_EINTR;
}

/* The directory or file was found, and then others were faster: to the caller
 * it is as if it had not been there. Not if there is another one by now, for
 * this may as well be the next call, which the kernel will try again. */
static bool ops_is_just_gone(struct ops_call *o)
{
	struct estale *r = &o->fs->retry;

	for (int i = 0; i < 2; i++) {
		struct inode *n;
		bool is_gone;

		if (!estale_is_second(r, o->c.pid, o->ids[i]))
			continue;
		n = inode_get(o->fs->inodes, o->ids[i]);
		is_gone = !n || !keys_is_replaced(o->fs, &o->c, n);
		inode_put(o->fs->inodes, n);
		return is_gone;
	}
	return false;
}

void ops_fail(struct ops_call *o, const char *what, const char *name, int err)
{
	/* not its caller has interrupted it: the next process does it again */
	if (err == TALLY_EINTR && ops_session &&
	    fuse_session_exited(ops_session) && supervisor_is_kept()) {
		fuse_reply_none(o->req);
		return;
	}
	if (err == TALLY_ESTALE && o->c.is_nowhere) {
		err = TALLY_ENOTFOUND; /* and the kernel asks once more */
	} else if (err == TALLY_ESTALE && ops_is_just_gone(o)) {
		estale_end(&o->fs->retry, o->c.pid);
		err = TALLY_ENOTFOUND;
	} else if (err == TALLY_ESTALE && o->ids[0]) {
		estale_begin(&o->fs->retry, o->c.pid, o->what, o->ids[0]);
	}
	if (what || !ops_is_common(err))
		ctl_note(o->fs, &o->c, what ? what : "read", name, err);
	(void)fuse_reply_err(o->req, tally_err_errno(err));
}

void ops_done(struct ops_call *o, const char *what, const char *name, int err)
{
	if (err) {
		ops_fail(o, what, name, err);
		return;
	}
	estale_end(&o->fs->retry, o->c.pid);
	(void)fuse_reply_err(o->req, 0);
}

int ops_inode(struct ops_call *o, fuse_ino_t id, struct inode **out)
{
	struct estale *r = &o->fs->retry;

	o->ids[o->ids[0] != 0] = id;
	*out = inode_get(o->fs->inodes, id);
	o->c.space = *out ? keys_space(*out) : NULL;
	if (!*out)
		return TALLY_ESTALE;
	/* When the kernel tries again it looks every name up. What it has not
	 * is where it began, if it is somewhere its caller is: it may as well
	 * be the next call already, by a name that the kernel keeps. */
	if (keys_has(*out) && estale_is_on(r, o->c.pid) &&
	    !estale_is_second(r, o->c.pid, id) &&
	    caller_is_in(
		o->c.pid, o->fs->device, id, inode_ino(o->fs->inodes, *out)))
		keys_find_dir(o->fs, &o->c, *out);
	return 0;
}

/* Does the caller work somewhere below dir? Then it may come by "..", for which
 * no name is looked up. */
static bool ops_is_above(struct ops_call *o, const struct inode *dir)
{
	struct inode_table *t = o->fs->inodes;
	struct inode *n = NULL, *up;
	uint64_t ino = 0;
	char path[40];

	(void)snprintf(path, sizeof(path), "/proc/%d/cwd", o->c.pid);
	if (caller_device(AT_FDCWD, path, &ino) == o->fs->device && ino)
		n = inode_entry(t, ino);
	while (n && n != dir && !n->row) {
		up = inode_parent(t, n);
		inode_put(t, n);
		n = up;
	}
	inode_put(t, n);
	return n == dir;
}

bool ops_is_by_old_name(struct ops_call *o, struct inode *dir)
{
	/* Of a look the kernel may take the first refusal for another name that
	 * is gone, and ask once more before it begins at the top. */
	if (!keys_has(dir) ||
	    (!keys_is_old_name(o->fs, dir, &o->c) &&
		!estale_is_same(&o->fs->retry, o->c.pid, dir->id)) ||
	    caller_is_in(o->c.pid, o->fs->device, dir->id,
		inode_ino(o->fs->inodes, dir)) ||
	    ops_is_above(o, dir))
		return false;
	o->what = ESTALE_NAME;
	return true;
}

int ops_stat(struct ops_call *o, struct inode *n, struct stat *out)
{
	o->c.space = keys_space(n);
	return keys_has(n) ? keys_stat(o->fs, &o->c, n, out)
			   : virtual_stat(o->fs, &o->c, n, out);
}

double ops_keep(const struct ops_call *o)
{
	return o->c.keep ? FS_KEEP_MS / 1000.0 : 0;
}

/* The same for the name that n was found by. */
static double ops_keep_name(const struct ops_call *o, const struct inode *n)
{
	if (n->row && tree_is_fixed(n->row))
		return FS_KEEP_MS / 1000.0;
	return o->c.keep && !n->is_blob ? FS_KEEP_NAME_MS / 1000.0 : 0;
}

int ops_entry(struct ops_call *o, struct inode *n, struct fuse_entry_param *out)
{
	bool is_new;
	int err;

	*out = (struct fuse_entry_param){.ino = n->id};
	/* first: the feed must find it if it is to be kept */
	is_new = inode_looked_up(o->fs->inodes, n);
	err = ops_stat(o, n, &out->attr);
	if (err == TALLY_ESTALE && keys_has(n)) {
		keys_show_found(o->fs, n, &out->attr);
		err = out->attr.st_mode & S_IFMT ? 0 : TALLY_ESTALE;
	}
	/* whoever uses what is found now must be the same call (estale.h) */
	if (estale_is_on(&o->fs->retry, o->c.pid))
		o->c.keep = false;
	if (err)
		inode_forget(o->fs->inodes, n->id, 1);
	else if (keys_has(n))
		keys_found(n, &o->c);
	out->entry_timeout = ops_keep_name(o, n);
	if (is_new)
		out->attr_timeout = ops_keep(o);
	return err;
}

struct handle *ops_handle(const struct fuse_file_info *fi)
{
	struct handle *h = supervisor_object(fi->fh);

	tally_assert(h && "more files are open than could be noted");
	return h;
}

/* Nothing is to be done when a descriptor of it is closed, until the last is.
 */
static bool ops_needs_no_flush(const struct fs *fs, const struct handle *h)
{
	if (h->kind == HANDLE_TEXT || h->kind == HANDLE_DATA ||
	    h->kind == HANDLE_WATCH)
		return true;
	return (h->flags & O_ACCMODE) == O_RDONLY &&
	       (h->kind == HANDLE_BLOB ||
		   (h->kind == HANDLE_KEY &&
		       !locks_has_posix(
			   fs->locks, inode_ino(fs->inodes, h->inode))));
}

static void ops_set_handle(
    const struct fs *fs, struct fuse_file_info *fi, struct handle *h)
{
	bool has_pages = h->page == PAGE_NEW || h->page == PAGE_SAME ||
			 h->page == PAGE_FILLED;

	fi->fh = supervisor_number(h);
	/* The kernel's cache would mix versions: a read must be one of ours.
	 * Only of what never changes, or while it does not, may it be kept. */
	fi->direct_io = h->kind != HANDLE_DATA && !has_pages;
	fi->keep_cache = h->kind == HANDLE_DATA || h->page == PAGE_SAME;
	fi->nonseekable = h->kind == HANDLE_CTL;
	fi->noflush = ops_needs_no_flush(fs, h);
}

int ops_forget_attr(void *session, uint64_t id)
{
	return fuse_lowlevel_notify_inval_inode(session, id, -1, 0);
}

int ops_forget_pages(void *session, uint64_t id)
{
	return fuse_lowlevel_notify_inval_inode(session, id, 0, 0);
}

void ops_doubt_attr(uint64_t id)
{
	if (ops_session)
		(void)ops_forget_attr(ops_session, id);
}

void ops_drop_pages(uint64_t id)
{
	if (ops_session)
		(void)ops_forget_pages(ops_session, id);
}

static void ops_init(void *userdata, struct fuse_conn_info *conn)
{
	const struct fs *fs = userdata;

	/* The kernel is to drop suid bits itself. */
	conn->want &= ~(unsigned)FUSE_CAP_HANDLE_KILLPRIV;
	/* Which pages are good is said at each open: a new time does not make
	 * them bad. */
	if (!fs->no_open)
		conn->want &= ~(unsigned)FUSE_CAP_AUTO_INVAL_DATA;
#ifdef FUSE_CAP_DIRECT_IO_ALLOW_MMAP /* else channel.c asks for it */
	conn->want |= conn->capable & FUSE_CAP_DIRECT_IO_ALLOW_MMAP;
#endif
	if (!(conn->capable & FUSE_CAP_ATOMIC_O_TRUNC))
		tally_log(TALLY_LOG_WARN,
		    "this kernel truncates before it writes: readers may see "
		    "empty values",
		    F_END);
}

/* --- files */

static int ops_open_key(
    struct ops_call *o, struct inode *n, int flags, struct handle **out)
{
	/* Linux lets who may write open a file so, and it is truncated. */
	bool cuts = (flags & (O_ACCMODE | O_TRUNC)) == (O_RDONLY | O_TRUNC);
	struct keys_change empty = {.set = REMOTE_SET_SIZE};
	int err = 0;

	if (keys_is_old_name(o->fs, n, &o->c))
		return TALLY_ESTALE;
	if ((flags & (O_ACCMODE | O_TRUNC)) == O_RDONLY)
		prefetch_read(o->fs, &o->c, n);
	if (flags & O_TRUNC)
		err = keys_drop_suid(o->fs, &o->c, n, NULL);
	if (!err && cuts && !handle_is_unlinked(n))
		err = keys_change(o->fs, &o->c, n, NULL, &empty);
	return err ? err
		   : (n->is_blob ? blob_open : handle_open)(
			 o->fs, &o->c, n, flags, out);
}

static int ops_do_open(struct ops_call *o, fuse_ino_t id,
    const struct fuse_file_info *fi, struct handle **out)
{
	struct inode *n;
	int err = ops_inode(o, id, &n);

	if (err)
		return err;
	err = keys_has(n) ? ops_open_key(o, n, fi->flags, out)
			  : virtual_open(o->fs, &o->c, n, fi->flags, out);
	inode_put(o->fs->inodes, n);
	return err;
}

static void ops_open(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct ops_call o;
	struct handle *h;
	int err;

	ops_begin(&o, req);
	o.what = ESTALE_OPEN;
	err = ops_do_open(&o, id, fi, &h);
	if (err) {
		ops_fail(&o, NULL, "open", err);
		return;
	}
	estale_end(&o.fs->retry, o.c.pid);
	ops_set_handle(o.fs, fi, h);
	if (fuse_reply_open(req, fi) == -ENOENT) /* the caller is gone */
		handle_release(o.fs, &o.c, h);
}

static int ops_do_create(struct ops_call *o, fuse_ino_t parent,
    const char *name, mode_t mode, const struct fuse_file_info *fi,
    struct fuse_entry_param *e, struct handle **out)
{
	struct inode *dir, *n;
	int err = ops_inode(o, parent, &dir);

	if (err)
		return err;
	err = keys_has(dir) ? keys_create(o->fs, &o->c, dir, name,
				  (uint32_t)mode, fi->flags, &n, out)
			    : virtual_create(o->fs, &o->c, dir, name,
				  (uint32_t)mode, fi->flags, &n, out);
	if (!err) {
		err = ops_entry(o, n, e);
		if (err)
			handle_release(o->fs, &o->c, *out);
		else if (o->fs->cache && handle_is_pending(o->fs, n))
			e->attr_timeout = FS_KEEP_NEW_MS / 1000.0;
		inode_put(o->fs->inodes, n);
	}
	inode_put(o->fs->inodes, dir);
	return err;
}

static void ops_create(fuse_req_t req, fuse_ino_t parent, const char *name,
    mode_t mode, struct fuse_file_info *fi)
{
	struct fuse_entry_param e;
	struct ops_call o;
	struct handle *h;
	int err;

	ops_begin(&o, req);
	err = ops_do_create(&o, parent, name, mode, fi, &e, &h);
	if (err) {
		ops_fail(&o, "create", name, err);
		return;
	}
	estale_end(&o.fs->retry, o.c.pid);
	ops_set_handle(o.fs, fi, h);
	if (fuse_reply_create(req, &e, fi) == -ENOENT) {
		handle_release(o.fs, &o.c, h);
		inode_forget(o.fs->inodes, e.ino, 1);
	}
}

int ops_check(struct ops_call *o, const struct handle *h)
{
	if (locks_check(o->fs->locks, &o->c, h))
		return TALLY_ESESSION;
	return h->lost ? tally_fail(&o->c.msg, TALLY_EIO,
			     "tallyfs died while this file was open, and what "
			     "was not stored is lost: open it again")
		       : 0;
}

/* READ of what is not in memory: answers of commands, archives. */
static int ops_read_bytes(struct ops_call *o, struct handle *h, size_t size,
    off_t off, struct tally_buf *out)
{
	if (h->kind == HANDLE_CTL) {
		ctl_read(h->ctl, size, out);
		return out->err;
	}
	return virtual_read_data(
	    o->fs, &o->c, h->inode, (uint64_t)off, size, out);
}

static void ops_read(fuse_req_t req, fuse_ino_t id, size_t size, off_t off,
    struct fuse_file_info *fi)
{
	struct handle *h = ops_handle(fi);
	struct handle_read r = {0};
	struct ops_call o;
	int err;

	(void)id;
	ops_begin_file(&o, req, h);
	err = ops_check(&o, h);
	if (!err && h->kind == HANDLE_WATCH) {
		ops_read_watch(&o, h->watch, size);
		return;
	}
	tally_buf_init(&r.copy, REMOTE_ANSWER_MAX);
	if (err) {
		/* nothing of it */
	} else if (h->kind == HANDLE_CTL || h->kind == HANDLE_DATA) {
		err = ops_read_bytes(&o, h, size, off, &r.copy);
		r.p = r.copy.p;
		r.len = r.copy.len < size ? r.copy.len : size;
	} else if (h->kind == HANDLE_BLOB) {
		err = blob_read(o.fs, &o.c, h, (uint64_t)off, size, &r.copy);
		r.p = r.copy.p;
		r.len = r.copy.len;
	} else if (h->kind == HANDLE_TOPIC) {
		err = topic_read(o.fs, &o.c, h, (uint64_t)off, size, &r.copy);
		r.p = r.copy.p;
		r.len = r.copy.len;
	} else {
		err = handle_read(o.fs, &o.c, h, (uint64_t)off, size, &r);
	}
	if (err)
		ops_fail(&o, NULL, NULL, err);
	else
		(void)fuse_reply_buf(req, (const char *)r.p, r.len);
	handle_read_done(&r);
}

/* For a successor: half a line would be lost with us. */
static void ops_note_line(struct handle *h)
{
	if (h->note && h->kind == HANDLE_CTL)
		h->note->unstored = ctl_began(h->ctl);
	else if (h->note && h->kind == HANDLE_TOPIC)
		h->note->unstored = topic_began(h);
}

static void ops_write(fuse_req_t req, fuse_ino_t id, const char *buf,
    size_t size, off_t off, struct fuse_file_info *fi)
{
	struct handle *h = ops_handle(fi);
	struct tally_bytes body = tally_bytes(buf, size);
	struct ops_call o;
	size_t done = h->kind == HANDLE_BLOB ? 0 : size;
	int err;

	(void)id;
	ops_begin_file(&o, req, h);
	o.c.is_memory = fi->writepage;
	if (!fi->writepage && ((fi->flags ^ h->flags) & O_APPEND))
		h->flags ^= O_APPEND; /* by fcntl(2) */
	err = ops_check(&o, h);
	if (!err && keys_has(h->inode) && !fi->writepage)
		err = keys_drop_suid(o.fs, &o.c, h->inode, h);
	if (!err && h->kind == HANDLE_CTL)
		err = ctl_write(o.fs, &o.c, h->ctl, body, &done);
	else if (!err && h->kind == HANDLE_BLOB)
		err = blob_write(o.fs, &o.c, h, (uint64_t)off, body, &done);
	else if (!err && h->kind == HANDLE_TOPIC)
		err = topic_write(o.fs, &o.c, h, body);
	else if (!err)
		err = handle_write(o.fs, &o.c, h, (uint64_t)off, body);
	ops_note_line(h);
	if (err && h->kind == HANDLE_CTL) /* noted, with its command */
		(void)fuse_reply_err(req, tally_err_errno(err));
	else if (err)
		ops_fail(&o, "write", NULL, err);
	else
		(void)fuse_reply_write(req, done);
}

static void ops_flush(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct handle *h = ops_handle(fi);
	struct ops_call o;
	int err = 0;

	(void)id;
	ops_begin_file(&o, req, h);
	if (h->lost)
		err = ops_check(&o, h);
	else if (h->kind == HANDLE_CTL)
		err = ctl_flush(o.fs, &o.c, h->ctl);
	else if (h->kind == HANDLE_BLOB)
		err = blob_flush(o.fs, &o.c, h);
	else if (h->kind == HANDLE_TOPIC)
		err = topic_flush(o.fs, &o.c, h);
	else if (h->kind == HANDLE_KEY)
		err = handle_flush(o.fs, &o.c, h);
	if (ops_lock_flush(&o, h, fi->lock_owner) && !err)
		err = TALLY_ESESSION;
	if (!err && handle_gave_up(&o.c, h, false))
		err = TALLY_ESESSION;
	ops_note_line(h);
	ops_done(&o, "close", NULL, err);
}

static void ops_fsync(
    fuse_req_t req, fuse_ino_t id, int datasync, struct fuse_file_info *fi)
{
	struct handle *h = ops_handle(fi);
	struct ops_call o;
	int err = 0;

	(void)id;
	(void)datasync;
	ops_begin_file(&o, req, h);
	err = ops_check(&o, h);
	if (!err && h->kind == HANDLE_KEY)
		err = handle_fsync(o.fs, &o.c, h);
	else if (!err && h->kind == HANDLE_BLOB)
		err = blob_sync(o.fs, &o.c, h->inode);
	if (!err && handle_gave_up(&o.c, h, false))
		err = TALLY_ESESSION;
	ops_done(&o, "fsync", NULL, err);
}

static void ops_release(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct handle *h = supervisor_object(fi->fh);
	struct ops_call o;

	(void)id;
	if (!h) { /* done when the process before died, but not answered */
		(void)fuse_reply_err(req, 0);
		return;
	}
	ops_begin_file(&o, req, h);
	o.c.interrupted = NULL; /* nobody waits for it */
	ops_lock_release(&o, h);
	handle_release(o.fs, &o.c, h);
	(void)fuse_reply_err(req, 0);
}

/* --- directories */

static void ops_opendir(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct ops_call o;
	struct handle *h;
	struct inode *n;
	int err;

	ops_begin(&o, req);
	err = ops_inode(&o, id, &n);
	if (!err && ops_is_by_old_name(&o, n))
		err = TALLY_ESTALE;
	if (err) {
		ops_fail(&o, NULL, NULL, err);
		inode_put(o.fs->inodes, n);
		return;
	}
	h = handle_new(o.fs, HANDLE_DIR, n, O_RDONLY | O_DIRECTORY, &o.c, NULL);
	h->dir = dir_new();
	inode_put(o.fs->inodes, n);
	fi->fh = supervisor_number(h);
	if (fuse_reply_open(req, fi) == -ENOENT)
		handle_release(o.fs, &o.c, h);
}

/* One name with its attributes. Where they are not at hand the kernel looks the
 * name up itself. */
static size_t ops_put_plus(struct ops_call *o, struct inode *dir,
    const struct dir_entry *d, char *p, size_t left, uint64_t next)
{
	struct fuse_entry_param e = {
	    .attr.st_ino = d->ino, .attr.st_mode = d->type};
	struct inode *n = NULL;
	size_t need;

	if (d->has_attr && fuse_add_direntry_plus(o->req, NULL, 0, d->name, &e,
			       (off_t)next) <= left)
		n = keys_enter(o->fs, dir, d->name, &d->attr, &d->seen);
	if (n && file_is_unstored(n)) { /* its size depends on who asks */
		inode_put(o->fs->inodes, n);
		n = NULL;
	}
	if (n) {
		struct tally_attr attr;

		handle_last_attr(n, &attr);
		keys_show(o->fs, &attr, &e.attr);
		e.attr.st_ino = inode_show_ino(n, attr.ino);
		e.ino = n->id;
		(void)inode_looked_up(o->fs->inodes, n);
		o->c.keep = handle_tell(o->fs, n, &attr);
		keys_found(n, &o->c);
		e.attr_timeout = ops_keep(o);
		e.entry_timeout = ops_keep_name(o, n);
	}
	need =
	    fuse_add_direntry_plus(o->req, p, left, d->name, &e, (off_t)next);
	inode_put(o->fs->inodes, n);
	return need;
}

static int ops_fill_dir(struct ops_call *o, struct handle *h, uint64_t at,
    bool plus, struct tally_buf *out)
{
	size_t size = out->limit;
	struct dir_entry d;
	char *p;
	int err;

	o->c.space = keys_space(h->inode);
	err = dir_load(o->fs, &o->c, h->inode, h->dir, at);

	if (err)
		return err;
	p = (char *)tally_buf_room(out, size);
	if (!p)
		return TALLY_ENOMEM;
	for (; dir_get(h->dir, at, &d); at++) {
		struct stat st = {.st_ino = d.ino, .st_mode = d.type};
		size_t left = size - out->len;
		size_t need = plus ? ops_put_plus(o, h->inode, &d, p + out->len,
					 left, at + 1)
				   : fuse_add_direntry(o->req, p + out->len,
					 left, d.name, &st, (off_t)at + 1);

		if (need > left)
			break;
		out->len += need;
	}
	return 0;
}

static void ops_list(fuse_req_t req, size_t size, off_t off,
    struct fuse_file_info *fi, bool plus)
{
	struct tally_buf out;
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	tally_buf_init(&out, size < OPS_LIST_MAX ? size : OPS_LIST_MAX);
	err = ops_fill_dir(&o, ops_handle(fi), (uint64_t)off, plus, &out);
	if (err)
		ops_fail(&o, NULL, "list", err);
	else
		(void)fuse_reply_buf(req, (const char *)out.p, out.len);
	tally_buf_fini(&out);
}

static void ops_readdir(fuse_req_t req, fuse_ino_t id, size_t size, off_t off,
    struct fuse_file_info *fi)
{
	(void)id;
	ops_list(req, size, off, fi, false);
}

static void ops_readdirplus(fuse_req_t req, fuse_ino_t id, size_t size,
    off_t off, struct fuse_file_info *fi)
{
	(void)id;
	ops_list(req, size, off, fi, true);
}

static void ops_fsyncdir(
    fuse_req_t req, fuse_ino_t id, int datasync, struct fuse_file_info *fi)
{
	(void)id;
	(void)datasync;
	(void)fi;
	(void)fuse_reply_err(req, 0); /* everything was committed */
}

/* Never waits: df and every monitoring agent call this. The disk limits all,
 * the store's own limit what is not in blobs/. */
static void ops_statfs(fuse_req_t req, fuse_ino_t id)
{
	struct fs *fs = fuse_req_userdata(req);
	struct inode *n = inode_get(fs->inodes, id);
	bool of_blobs = n && n->is_blob;
	struct statvfs st = {
	    .f_bsize = FS_BLOCK, .f_frsize = FS_BLOCK, .f_namemax = 255};
	struct remote_space s;
	uint64_t left;

	inode_put(fs->inodes, n);
	remote_space(fs->remote, &s);
	left = s.max_bytes > s.bytes ? s.max_bytes - s.bytes : 0;
	if (of_blobs || left > s.disk_free)
		left = s.disk_free;
	st.f_bfree = st.f_bavail = left / FS_BLOCK;
	st.f_blocks =
	    st.f_bfree + (of_blobs ? s.blob_bytes : s.bytes) / FS_BLOCK;
	st.f_files = s.entries + st.f_bfree;
	st.f_ffree = st.f_favail = st.f_bfree;
	(void)fuse_reply_statfs(req, &st);
}

static void ops_commit_one(struct inode *n, void *arg)
{
	struct caller nobody = {.space = keys_space(n)};
	struct fs *fs = arg;
	int err = n->row ? 0 : handle_sync(fs, &nobody, n);

	if (err)
		tally_log(TALLY_LOG_WARN, "an open file was not stored",
		    F_U64("ino", inode_ino(fs->inodes, n)), F_ERR(err), F_END);
}

void ops_commit_all(struct fs *fs)
{
	inode_each(fs->inodes, ops_commit_one, fs);
}

const struct fuse_lowlevel_ops ops_table = {
    .init = ops_init,
    .lookup = ops_lookup,
    .forget = ops_forget,
    .forget_multi = ops_forget_multi,
    .getattr = ops_getattr,
    .setattr = ops_setattr,
    .readlink = ops_readlink,
    .mknod = ops_mknod,
    .mkdir = ops_mkdir,
    .unlink = ops_unlink,
    .rmdir = ops_rmdir,
    .symlink = ops_symlink,
    .rename = ops_rename,
    .link = ops_link,
    .open = ops_open,
    .read = ops_read,
    .write = ops_write,
    .flush = ops_flush,
    .release = ops_release,
    .fsync = ops_fsync,
    .opendir = ops_opendir,
    .readdir = ops_readdir,
    .readdirplus = ops_readdirplus,
    .releasedir = ops_release,
    .fsyncdir = ops_fsyncdir,
    .statfs = ops_statfs,
    .setxattr = ops_setxattr,
    .getxattr = ops_getxattr,
    .listxattr = ops_listxattr,
    .removexattr = ops_removexattr,
    .create = ops_create,
    .getlk = ops_getlk,
    .setlk = ops_setlk,
    .flock = ops_flock,
    .poll = ops_poll,
};
