// SPDX-License-Identifier: Apache-2.0
//
// Requests on names and attributes.
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <string.h>
#include <sys/xattr.h>

#include "fs/kv/prefetch.h"
#include "fs/virtual/virtual.h"
#include "fs/kv/keys.h"
#include "fs/virtual/topic.h"
#include "fs/util/tree.h"
#include "wire/path.h"

enum { OPS_LOOKS_MAX = 32 }; /* while others move a directory */

/* Makes or finds the inode of a name in a directory. */
typedef int (*ops_name_fn)(struct ops_call *o, struct inode *dir,
    const char *name, const void *arg, struct inode **out);

static int ops_make_lookup(struct ops_call *o, struct inode *dir,
    const char *name, const void *arg, struct inode **out);

/* The common way of every request that answers with an entry. */
static void ops_reply_name(fuse_req_t req, fuse_ino_t parent, const char *what,
    const char *name, ops_name_fn make, const void *arg)
{
	struct inode *dir = NULL, *n = NULL;
	struct fuse_entry_param e;
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	err = ops_inode(&o, parent, &dir);
	if (!err && ops_is_by_old_name(&o, dir))
		err = TALLY_ESTALE;
	if (!err)
		err = make(&o, dir, name, arg, &n);
	if (!err)
		err = ops_entry(&o, n, &e);
	if (!err && make == ops_make_lookup) {
		e.attr_timeout = ops_keep(&o);
		estale_found(&o.fs->retry, o.c.pid, e.ino);
	} else if (!err) {
		estale_end(&o.fs->retry, o.c.pid);
	}
	if (err)
		ops_fail(&o, what, name, err);
	else if (fuse_reply_entry(req, &e) == -ENOENT)
		inode_forget(o.fs->inodes, e.ino, 1);
	inode_put(o.fs->inodes, n);
	inode_put(o.fs->inodes, dir);
}

/* Not what has the name of dir now: the kernel has just found it for this call,
 * or the caller is in it. */
static bool ops_means(const struct ops_call *o, const struct inode *dir)
{
	struct estale *r = &o->fs->retry;

	return estale_is_second(r, o->c.pid, dir->id) ||
	       (estale_is_on(r, o->c.pid) &&
		   caller_is_in(o->c.pid, o->fs->device, dir->id,
		       inode_ino(o->fs->inodes, dir)));
}

static int ops_make_lookup(struct ops_call *o, struct inode *dir,
    const char *name, const void *arg, struct inode **out)
{
	int err;

	(void)arg;
	if (strlen(name) > TALLY_NAME_MAX)
		return TALLY_ENAMETOOLONG;
	if (!keys_has(dir))
		return virtual_lookup(o->fs, &o->c, dir, name, out);
	o->c.comes_again = estale_is_on(&o->fs->retry, o->c.pid);
	err = keys_lookup(o->fs, &o->c, dir, name, out);
	for (int i = 0; err == TALLY_ESTALE && i < OPS_LOOKS_MAX &&
			!o->c.is_nowhere && ops_means(o, dir);
	     i++) {
		keys_find_dir(o->fs, &o->c, dir);
		err = keys_lookup(o->fs, &o->c, dir, name, out);
	}
	if (!err)
		prefetch_looked(o->fs, &o->c, dir, name);
	return err;
}

void ops_lookup(fuse_req_t req, fuse_ino_t parent, const char *name)
{
	ops_reply_name(req, parent, NULL, name, ops_make_lookup, NULL);
}

static int ops_make_mknod(struct ops_call *o, struct inode *dir,
    const char *name, const void *arg, struct inode **out)
{
	const mode_t *mode = arg;

	if (!S_ISREG(*mode))
		return TALLY_EPERM;
	if (!keys_has(dir))
		return virtual_create(o->fs, &o->c, dir, name, (uint32_t)*mode,
		    O_EXCL, out, NULL);
	return keys_mknod(o->fs, &o->c, dir, name, (uint32_t)*mode, out);
}

void ops_mknod(fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode,
    dev_t rdev)
{
	(void)rdev;
	ops_reply_name(req, parent, "mknod", name, ops_make_mknod, &mode);
}

static int ops_make_mkdir(struct ops_call *o, struct inode *dir,
    const char *name, const void *arg, struct inode **out)
{
	const mode_t *mode = arg;

	if (!keys_has(dir))
		return TALLY_EPERM;
	return keys_mkdir(o->fs, &o->c, dir, name, (uint32_t)*mode, out);
}

void ops_mkdir(fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode)
{
	ops_reply_name(req, parent, "mkdir", name, ops_make_mkdir, &mode);
}

static int ops_make_symlink(struct ops_call *o, struct inode *dir,
    const char *name, const void *arg, struct inode **out)
{
	if (!keys_has(dir))
		return TALLY_EPERM;
	return keys_symlink(o->fs, &o->c, dir, name, arg, out);
}

void ops_symlink(
    fuse_req_t req, const char *target, fuse_ino_t parent, const char *name)
{
	ops_reply_name(req, parent, "symlink", name, ops_make_symlink, target);
}

void ops_link(
    fuse_req_t req, fuse_ino_t id, fuse_ino_t newparent, const char *newname)
{
	(void)id;
	(void)newparent;
	(void)newname;
	(void)fuse_reply_err(req, EPERM);
}

void ops_forget(fuse_req_t req, fuse_ino_t id, uint64_t count)
{
	struct fs *fs = fuse_req_userdata(req);

	inode_forget(fs->inodes, id, count);
	fuse_reply_none(req);
}

void ops_forget_multi(
    fuse_req_t req, size_t count, struct fuse_forget_data *forgets)
{
	struct fs *fs = fuse_req_userdata(req);

	for (size_t i = 0; i < count; i++)
		inode_forget(fs->inodes, forgets[i].ino, forgets[i].nlookup);
	fuse_reply_none(req);
}

void ops_getattr(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct ops_call o;
	struct inode *n = NULL;
	struct stat st;
	int err;

	(void)fi;
	ops_begin(&o, req);
	o.what = ESTALE_STAT;
	err = ops_inode(&o, id, &n);
	if (!err)
		err = ops_stat(&o, n, &st);
	if (!err && !S_ISDIR(st.st_mode))
		estale_end_stat(&o.fs->retry, o.c.pid);
	if (err)
		ops_fail(&o, NULL, "stat", err);
	else
		(void)fuse_reply_attr(req, &st, ops_keep(&o));
	inode_put(o.fs->inodes, n);
}

/* What is before 1677 or after 2262 becomes the first or last moment of that.
 */
static int64_t ops_time(const struct timespec *t)
{
	int64_t ns;

	if (!__builtin_mul_overflow(t->tv_sec, 1000000000, &ns) &&
	    !__builtin_add_overflow(ns, t->tv_nsec, &ns))
		return ns;
	return t->tv_sec < 0 ? -INT64_MAX : INT64_MAX;
}

static void ops_change(const struct stat *st, int set, struct keys_change *out)
{
	int64_t now = tally_clock_real_ns();

	*out = (struct keys_change){.perm = st->st_mode & 07777,
	    .uid = st->st_uid,
	    .gid = st->st_gid,
	    .size = (uint64_t)st->st_size,
	    .mtime_ns = ops_time(&st->st_mtim),
	    .atime_ns = ops_time(&st->st_atim)};
	if (set & FUSE_SET_ATTR_MODE)
		out->set |= REMOTE_SET_PERM;
	if (set & FUSE_SET_ATTR_UID)
		out->set |= REMOTE_SET_UID;
	if (set & FUSE_SET_ATTR_GID)
		out->set |= REMOTE_SET_GID;
	if (set & FUSE_SET_ATTR_SIZE)
		out->set |= REMOTE_SET_SIZE;
	if (set & (FUSE_SET_ATTR_MTIME | FUSE_SET_ATTR_MTIME_NOW))
		out->set |= REMOTE_SET_MTIME;
	if (set & (FUSE_SET_ATTR_ATIME | FUSE_SET_ATTR_ATIME_NOW))
		out->set |= REMOTE_SET_ATIME;
	if (set & FUSE_SET_ATTR_MTIME_NOW)
		out->mtime_ns = now;
	if (set & FUSE_SET_ATTR_ATIME_NOW)
		out->atime_ns = now;
}

static int ops_do_setattr(struct ops_call *o, struct inode *n,
    const struct stat *st, int set, struct handle *h, struct stat *out)
{
	struct keys_change change;
	int err = 0;

	ops_change(st, set, &change);
	if (keys_has(n))
		err = keys_change(o->fs, &o->c, n, h, &change);
	else if (n->row->kind == TREE_TOPIC)
		err = topic_change(o->fs, &o->c, n, &change);
	else if (n->row->kind != TREE_CTL || change.set != REMOTE_SET_SIZE)
		err = TALLY_EPERM; /* cutting a command file means nothing */
	if (!err && o->c.waits)
		keys_show_found(o->fs, n, out);
	else if (!err)
		err = ops_stat(o, n, out);
	return err;
}

/* The kernel does not look a third time. n was there when it looked it up for
 * this call: where is it now? *err is 0, and the call over, if others have
 * removed it since: they may as well have done so after it. */
static bool ops_finds_again(struct ops_call *o, struct inode *n, int *err)
{
	if (*err != TALLY_ESTALE || !keys_has(n) || n->row ||
	    !estale_may_be_open(&o->fs->retry, o->c.pid, n->id))
		return false;
	inode_set_gone(o->fs->inodes, n);
	*err = keys_follow(o->fs, &o->c, n);
	if (*err == 0)
		return true;
	if (*err == TALLY_ENOTFOUND)
		*err = 0;
	return false;
}

void ops_setattr(fuse_req_t req, fuse_ino_t id, struct stat *st, int set,
    struct fuse_file_info *fi)
{
	struct handle *h = fi ? ops_handle(fi) : NULL;
	struct ops_call o;
	struct inode *n = NULL;
	struct stat now;
	int err;

	ops_begin(&o, req);
	err = ops_inode(&o, id, &n);
	if (!err && h && (set & FUSE_SET_ATTR_SIZE))
		err = ops_check(&o, h);
	if (!err)
		err = ops_do_setattr(&o, n, st, set, h, &now);
	if (n && err == TALLY_ESTALE)
		keys_show_found(o.fs, n, &now);
	while (n && !h && ops_finds_again(&o, n, &err))
		err = ops_do_setattr(&o, n, st, set, h, &now);
	if (err)
		ops_fail(&o, "setattr", NULL, err);
	else
		(void)fuse_reply_attr(req, &now, 0);
	if (!err)
		estale_end(&o.fs->retry, o.c.pid);
	inode_put(o.fs->inodes, n);
}

void ops_readlink(fuse_req_t req, fuse_ino_t id)
{
	struct tally_buf target;
	struct ops_call o;
	struct inode *n = NULL;
	int err;

	ops_begin(&o, req);
	tally_buf_init(&target, 4096);
	err = ops_inode(&o, id, &n);
	if (!err)
		err = keys_has(n) ? keys_readlink(o.fs, &o.c, n, &target)
				  : virtual_readlink(o.fs, &o.c, n, &target);
	tally_buf_u8(&target, 0);
	if (!err)
		err = target.err;
	if (err)
		ops_fail(&o, NULL, "readlink", err);
	else
		(void)fuse_reply_readlink(req, (const char *)target.p);
	tally_buf_fini(&target);
	inode_put(o.fs->inodes, n);
}

typedef int (*ops_remove_fn)(
    struct fs *fs, struct caller *c, struct inode *dir, const char *name);

static void ops_remove(fuse_req_t req, fuse_ino_t parent, const char *name,
    const char *what, ops_remove_fn of_keys, ops_remove_fn of_gen)
{
	struct ops_call o;
	struct inode *dir = NULL;
	int err;

	ops_begin(&o, req);
	err = ops_inode(&o, parent, &dir);
	if (!err && ops_is_by_old_name(&o, dir))
		err = TALLY_ESTALE;
	if (!err)
		err = (keys_has(dir) ? of_keys : of_gen)(o.fs, &o.c, dir, name);
	if (!err)
		estale_end(&o.fs->retry, o.c.pid);
	ops_done(&o, what, name, err);
	inode_put(o.fs->inodes, dir);
}

void ops_unlink(fuse_req_t req, fuse_ino_t parent, const char *name)
{
	ops_remove(req, parent, name, "unlink", keys_unlink, virtual_unlink);
}

void ops_rmdir(fuse_req_t req, fuse_ino_t parent, const char *name)
{
	ops_remove(req, parent, name, "rmdir", keys_rmdir, virtual_rmdir);
}

static int ops_do_rename(
    struct ops_call *o, struct keys_rename *r, unsigned flags)
{
	bool from_keys = keys_has(r->from_dir), to_keys = keys_has(r->to_dir);

	if (flags && flags != RENAME_NOREPLACE && flags != RENAME_EXCHANGE)
		return TALLY_EINVAL;
	if (!from_keys && !to_keys)
		return TALLY_EPERM;
	if (!from_keys || !to_keys ||
	    keys_space(r->from_dir) != keys_space(r->to_dir))
		return TALLY_EXDEV;
	r->flags = flags;
	return (flags & RENAME_EXCHANGE ? keys_exchange : keys_rename)(
	    o->fs, &o->c, r);
}

void ops_rename(fuse_req_t req, fuse_ino_t parent, const char *name,
    fuse_ino_t newparent, const char *newname, unsigned flags)
{
	struct keys_rename r = {.from = name, .to = newname};
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	err = ops_inode(&o, parent, &r.from_dir);
	if (!err)
		err = ops_inode(&o, newparent, &r.to_dir);
	if (!err && (ops_is_by_old_name(&o, r.from_dir) ||
			ops_is_by_old_name(&o, r.to_dir)))
		err = TALLY_ESTALE;
	if (!err)
		err = ops_do_rename(&o, &r, flags);
	ops_done(&o, "rename", name, err);
	inode_put(o.fs->inodes, r.from_dir);
	inode_put(o.fs->inodes, r.to_dir);
}

/* --- extended attributes */

/* size 0 asks how long the answer is. */
static void ops_reply_xattr(
    struct ops_call *o, const struct tally_buf *value, size_t size, int err)
{
	if (err)
		ops_fail(o, NULL, "xattr", err);
	else if (size == 0)
		(void)fuse_reply_xattr(o->req, value->len);
	else if (value->len > size)
		(void)fuse_reply_err(o->req, ERANGE);
	else
		(void)fuse_reply_buf(
		    o->req, (const char *)value->p, value->len);
}

static int ops_do_getxattr(struct ops_call *o, fuse_ino_t id, const char *name,
    struct tally_buf *value)
{
	struct inode *n;
	int err = ops_inode(o, id, &n);

	if (err)
		return err;
	if (keys_has(n))
		err = keys_getxattr(o->fs, &o->c, n, name, value);
	else if (name)
		err = TALLY_ENODATA;
	inode_put(o->fs->inodes, n);
	return err;
}

void ops_getxattr(fuse_req_t req, fuse_ino_t id, const char *name, size_t size)
{
	struct tally_buf value;
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	tally_buf_init(&value, XATTR_SIZE_MAX);
	err = ops_do_getxattr(&o, id, name, &value);
	ops_reply_xattr(&o, &value, size, err);
	tally_buf_fini(&value);
}

void ops_listxattr(fuse_req_t req, fuse_ino_t id, size_t size)
{
	ops_getxattr(req, id, NULL, size);
}

static int ops_do_setxattr(
    struct ops_call *o, fuse_ino_t id, struct remote_setxattr *x)
{
	struct inode *n;
	int err = ops_inode(o, id, &n);

	if (err)
		return err;
	do {
		err = keys_has(n) ? keys_setxattr(o->fs, &o->c, n, x)
				  : TALLY_ENOTSUP;
	} while (ops_finds_again(o, n, &err));
	inode_put(o->fs->inodes, n);
	return err;
}

void ops_setxattr(fuse_req_t req, fuse_ino_t id, const char *name,
    const char *value, size_t size, int flags)
{
	struct remote_setxattr x = {
	    .name = name, .value = tally_bytes(value, size)};
	struct ops_call o;
	int err;

	if (flags & XATTR_CREATE)
		x.how = REMOTE_X_CREATE;
	if (flags & XATTR_REPLACE)
		x.how = REMOTE_X_REPLACE;
	ops_begin(&o, req);
	err = ops_do_setxattr(&o, id, &x);
	if (err == TALLY_ETOOBIG) /* what setxattr(2) has for it */
		err = tally_fail(&o.c.msg, TALLY_EFULL,
		    "the attributes of an entry have at most %d bytes",
		    TALLY_XATTRS_MAX);
	ops_done(&o, "setxattr", name, err);
}

void ops_removexattr(fuse_req_t req, fuse_ino_t id, const char *name)
{
	struct remote_setxattr x = {.name = name, .remove = true};
	struct ops_call o;

	ops_begin(&o, req);
	ops_done(&o, "removexattr", name, ops_do_setxattr(&o, id, &x));
}
