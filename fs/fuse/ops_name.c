// SPDX-License-Identifier: Apache-2.0
/* Requests on names and attributes.
 *
 * The kernel holds an inode from the first reply that names it until FORGET has
 * returned as many lookups, and may cache its attributes meanwhile.
 *
 * Invariants:
 *
 * 1. A lookup is counted before the reply, so the change feed can recall what
 *    the reply lends, and is taken back if the kernel does not take the reply.
 * 2. The kernel caches a name that can change only as core/kernel_name.h
 *    describes. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>
#include <linux/limits.h>
#include <stdckdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "base/libc.h"
#include "fs/core/attr_cache.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/kernel_name.h"
#include "fs/core/trimmer.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/tree.h"
#include "fs/virtual/credential.h"

static double seconds(unsigned ms)
{
	return ms / 1000.0;
}

int ops_entry(struct ops_call *o, struct inode *n, struct fuse_entry_param *out)
{
	struct inode_stat s = {0};
	int err;

	/* First, so that the feed can recall what is lent below. */
	inode_looked_up(o->fs->inodes, n);
	trimmer_count_lookup(o->fs->trimmer);
	err = kernel_attr_get(o->fs, &o->c, n, &s);
	if (err) {
		inode_forget(o->fs->inodes, n->id, 1);
		return err;
	}
	*out = (struct fuse_entry_param){.ino = inode_node_id(n, o->c.view),
	    .attr = s.st,
	    .attr_timeout = seconds(s.attr_ms),
	    .entry_timeout = seconds(s.name_ms)};
	return 0;
}

void ops_lend_name(struct ops_call *o, struct inode *dir, const char *name,
    struct inode *n, bool is_listed, struct fuse_entry_param *e)
{
	const unsigned ms = kernel_name_lend(o->fs->names, ops_thread(o), dir,
	    name, n, (unsigned)(e->attr_timeout * MS_PER_S), is_listed);

	if (ms)
		e->entry_timeout = seconds(ms);
}

/* Reply with n, if err is 0, and release it. what is NULL for a lookup, and
 * otherwise names the call that has created the name. */
static void reply_entry(struct ops_call *o, struct inode *n, const char *what,
    const char *name, int err)
{
	const pid_t thread = ops_thread(o);
	struct fuse_entry_param e;

	if (!err && what)
		ops_barrier_created(o, n);
	if (!err)
		err = ops_entry(o, n, &e);
	if (!err && !what)
		ops_lend_name(o, o->inodes[0], name, n, false, &e);
	inode_put(o->fs->inodes, n);
	if (err) {
		ops_done(o, what, name, err);
		return;
	}
	if (fuse_reply_entry(o->req, &e) == -ENOENT)
		inode_forget(o->fs->inodes, e.ino, 1);
	kernel_name_replied(o->fs->names, thread);
	ops_end(o);
}

static void reply_missing(
    struct ops_call *o, struct inode *dir, const char *name)
{
	struct fuse_entry_param e;
	const int err = ops_barrier_missing(o, dir, name, &e);

	if (err) {
		ops_done(o, NULL, name, err);
		return;
	}
	(void)fuse_reply_entry(o->req, &e);
	ops_end(o);
}

static void ops_lookup(fuse_req_t req, fuse_ino_t parent, const char *name)
{
	struct inode *dir, *n = NULL;
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	o.c.holds_directory = true;
	o.c.is_caught_up = ops_is_caught_up(&o);
	err = ops_inode(&o, parent, &dir);
	if (!err && strlen(name) > TALLY_NAME_MAX)
		err = TALLY_ENAMETOOLONG;
	if (!err && dir->space != SPACE_VIRTUAL)
		ops_lock_pass_owed(&o);
	if (!err)
		err = dir->ops->lookup(o.fs, &o.c, dir, name, &n);
	o.c.by_number = true; /* as lookups always are */
	(void)ops_must_repeat(&o, &err);
	if (err == TALLY_ENOTFOUND) {
		reply_missing(&o, dir, name);
		return;
	}
	if (err == TALLY_ESTALE)
		inode_contend(o.fs->inodes, name);
	if (!err && n->ops->choose_view)
		o.c.view = n->ops->choose_view(n);
	reply_entry(&o, n, NULL, name, err);
}

static void make(fuse_req_t req, fuse_ino_t parent, const char *what,
    const char *name, const struct remote_make *m)
{
	struct inode *dir, *n = NULL;
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	o.c.holds_directory = true;
	err = ops_inode(&o, parent, &dir);
	if (m->perm & S_ISGID)
		ops_load_groups(&o);
	if (!err)
		err = ops_check_create(&o, dir);
	if (!err)
		err = ops_fence(&o, NULL);
	if (!err && !(dir->ops->make && m->kind))
		err = TALLY_EPERM;
	if (!err)
		do
			err = dir->ops->make(
			    o.fs, &o.c, dir, name, m, O_EXCL, &n);
		while (ops_must_repeat(&o, &err));
	reply_entry(&o, n, what, name, err);
}

static void ops_mknod(fuse_req_t req, fuse_ino_t parent, const char *name,
    mode_t mode, dev_t rdev)
{
	make(req, parent, "mknod", name,
	    &(struct remote_make){
		.kind = attr_kind(mode), .perm = mode & 07777, .rdev = rdev});
}

static void ops_mkdir(
    fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode)
{
	make(req, parent, "mkdir", name,
	    &(struct remote_make){
		.kind = TALLY_KIND_DIR, .perm = mode & 07777});
}

static void ops_symlink(
    fuse_req_t req, const char *target, fuse_ino_t parent, const char *name)
{
	make(req, parent, "symlink", name,
	    &(struct remote_make){
		.kind = TALLY_KIND_SYMLINK, .target = target});
}

static int do_link(struct ops_call *o, struct inode *dir, const char *name,
    struct inode *from, struct inode **out)
{
	int err;

	if (dir->space != from->space)
		return tally_fail(&o->c.msg, TALLY_EXDEV,
		    "a hard link cannot leave keys/ or blobs/; use cp");
	if (dir->space != SPACE_KEYS && dir->space != SPACE_BLOBS)
		return tally_fail(&o->c.msg, TALLY_EPERM,
		    "only keys/ and blobs/ support hard links");
	err = ops_authorize(o, from, OPS_OWNER);
	if (err)
		err = ops_authorize(o, from, R_OK | W_OK);
	if (!err)
		err = ops_check_create(o, dir);
	if (!err)
		err = ops_fence(o, NULL);
	return err ? err : dir->ops->link(o->fs, &o->c, dir, name, from, out);
}

static void ops_link(
    fuse_req_t req, fuse_ino_t id, fuse_ino_t parent, const char *name)
{
	struct inode *dir, *from, *n = NULL;
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	o.c.holds_directory = true;
	err = ops_inode(&o, parent, &dir);
	if (!err)
		err = ops_inode(&o, id, &from);
	if (!err &&
	    inode_is_reserved(from)) /* the daemon may check the rights */
		ops_load_groups(&o);
	if (!err)
		do
			err = do_link(&o, dir, name, from, &n);
		while (ops_must_repeat(&o, &err));
	reply_entry(&o, n, "link", name, err);
}

static void remove_name(
    fuse_req_t req, fuse_ino_t parent, const char *name, bool is_dir)
{
	struct inode *dir;
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	err = ops_inode(&o, parent, &dir);
	if (!err)
		err = ops_fence(&o, NULL);
	if (!err)
		err = ops_check_top(&o, dir, name);
	if (!err) {
		/* In a sticky directory, the name must still lead to this. */
		o.inodes[1] = inode_child(o.fs->inodes, dir, name);
		do
			err = dir->ops->remove(o.fs, &o.c, dir, name, is_dir);
		while (ops_must_repeat(&o, &err));
	}
	ops_done(&o, is_dir ? "rmdir" : "unlink", name, err);
}

static void ops_unlink(fuse_req_t req, fuse_ino_t parent, const char *name)
{
	remove_name(req, parent, name, false);
}

static void ops_rmdir(fuse_req_t req, fuse_ino_t parent, const char *name)
{
	remove_name(req, parent, name, true);
}

static int do_rename(struct ops_call *o, const struct inode_rename *r)
{
	int err = ops_fence(o, NULL);

	if (r->flags && r->flags != RENAME_NOREPLACE &&
	    r->flags != RENAME_EXCHANGE)
		return TALLY_EINVAL;
	if (r->from_dir->space != r->to_dir->space) {
		o->is_reported = true; /* mv(1) copies instead */
		return TALLY_EXDEV;
	}
	if (!r->from_dir->ops->rename)
		return TALLY_EPERM;
	if (!err)
		err = ops_check_top(o, r->from_dir, r->from);
	if (!err)
		err = ops_check_top(o, r->to_dir, r->to);
	return err ? err : r->from_dir->ops->rename(o->fs, &o->c, r);
}

static void ops_rename(fuse_req_t req, fuse_ino_t parent, const char *name,
    fuse_ino_t new_parent, const char *new_name, unsigned flags)
{
	struct inode_rename r = {.from = name, .to = new_name, .flags = flags};
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	err = ops_inode(&o, parent, &r.from_dir);
	if (!err)
		err = ops_inode(&o, new_parent, &r.to_dir);
	if (!err)
		do
			err = do_rename(&o, &r);
		while (ops_must_repeat(&o, &err));
	ops_done(&o, "rename", name, err);
}

static void ops_forget(fuse_req_t req, fuse_ino_t id, uint64_t count)
{
	const struct fs *fs = fuse_req_userdata(req);

	inode_forget(fs->inodes, id, count);
	trimmer_count_freed(fs->trimmer, 1);
	fuse_reply_none(req);
}

static void ops_forget_multi(
    fuse_req_t req, size_t count, struct fuse_forget_data *forgets)
{
	const struct fs *fs = fuse_req_userdata(req);

	for (size_t i = 0; i < count; i++)
		inode_forget(fs->inodes, forgets[i].ino, forgets[i].nlookup);
	trimmer_count_freed(fs->trimmer, count);
	fuse_reply_none(req);
}

/* --- attributes */

static int do_getattr(struct ops_call *o, struct inode *n, void *out)
{
	o->c.is_getattr = true;
	return kernel_attr_get(o->fs, &o->c, n, out);
}

static void reply_attr(
    struct ops_call *o, const struct inode_stat *s, const char *what, int err)
{
	if (err) {
		ops_done(o, what, what ? NULL : "stat", err);
		return;
	}
	(void)fuse_reply_attr(o->req, &s->st, seconds(s->attr_ms));
	ops_end(o);
}

static void ops_getattr(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	struct inode_stat s = {0};
	struct ops_call o;
	struct inode *n;
	int err;

	ops_begin(&o, req);
	o.c.handle = fi ? supervisor_object(fi->fh) : NULL;
	err = ops_inode(&o, id, &n);
	if (!err)
		err = ops_barrier_getattr(&o, n);
	if (!err)
		err = ops_run_on(&o, n, OPS_BY_HANDLE, do_getattr, &s);
	/* A working directory or O_PATH descriptor outlives its entry. */
	if (err == TALLY_ENOTFOUND && n && n->is_removed) {
		o.c.has_attr = true;
		err = do_getattr(&o, n, &s);
	}
	reply_attr(&o, &s, NULL, err);
}

/* Times before 1677 or after 2262 are clamped. */
static int64_t to_ns(const struct timespec *t)
{
	int64_t ns;

	if (!ckd_mul(&ns, t->tv_sec, 1000000000) &&
	    !ckd_add(&ns, ns, t->tv_nsec))
		return ns;
	return t->tv_sec < 0 ? -INT64_MAX : INT64_MAX;
}

static struct remote_setattr to_changes(const struct stat *st, int set)
{
	int64_t now = tally_clock_real_ns();

	return (struct remote_setattr){
	    .set = (set & FUSE_SET_ATTR_MODE ? REMOTE_SET_PERM : 0u) |
		   (set & FUSE_SET_ATTR_UID ? REMOTE_SET_UID : 0u) |
		   (set & FUSE_SET_ATTR_GID ? REMOTE_SET_GID : 0u) |
		   (set & FUSE_SET_ATTR_SIZE ? REMOTE_SET_SIZE : 0u) |
		   (set & (FUSE_SET_ATTR_MTIME | FUSE_SET_ATTR_MTIME_NOW)
			   ? REMOTE_SET_MTIME
			   : 0u) |
		   (set & (FUSE_SET_ATTR_ATIME | FUSE_SET_ATTR_ATIME_NOW)
			   ? REMOTE_SET_ATIME
			   : 0u),
	    .perm = st->st_mode & 07777,
	    .uid = st->st_uid,
	    .gid = st->st_gid,
	    .size = (uint64_t)st->st_size,
	    .mtime_ns =
		set & FUSE_SET_ATTR_MTIME_NOW ? now : to_ns(&st->st_mtim),
	    .atime_ns =
		set & FUSE_SET_ATTR_ATIME_NOW ? now : to_ns(&st->st_atim)};
}

struct setattr_request {
	struct remote_setattr changes;
	int set; /* FUSE_SET_ATTR_* */
	bool has_handle;
};

/* Return true if the right to write suffices. A write drops the setid bits. */
static bool suits_writer(struct inode *n, const struct setattr_request *rq)
{
	const uint32_t setid = S_ISUID | S_ISGID, perm = rq->changes.perm;
	struct tally_attr attr;

	attr_cache_last(n, &attr);
	if (rq->set & (FUSE_SET_ATTR_UID | FUSE_SET_ATTR_GID))
		return false;
	if (rq->set & FUSE_SET_ATTR_MODE) {
		const uint32_t added = perm & ~attr.mode;
		const uint32_t dropped = attr.mode & ~perm;

		if (added || (dropped & ~setid))
			return false;
	}
	/* A writer may set the times only to the present,
	 * as a truncation does. */
	if ((rq->set & FUSE_SET_ATTR_MTIME) &&
	    !(rq->set & (FUSE_SET_ATTR_MTIME_NOW | FUSE_SET_ATTR_SIZE)))
		return false;
	return !(rq->set & FUSE_SET_ATTR_ATIME) ||
	       (rq->set & FUSE_SET_ATTR_ATIME_NOW);
}

static int do_setattr(struct ops_call *o, struct inode *n, void *arg)
{
	const struct setattr_request *rq = arg;
	int err = ops_authorize(o, n, rq->has_handle ? 0 : OPS_OWNER);

	if (err && suits_writer(n, rq))
		err = ops_authorize(o, n, W_OK);
	if (!err)
		err = ops_check_top(o, n, NULL);
	if (err || !n->ops->setattr)
		return err ? err : TALLY_EPERM;
	return n->ops->setattr(o->fs, &o->c, n, &rq->changes);
}

static void ops_setattr(fuse_req_t req, fuse_ino_t id, struct stat *st, int set,
    struct fuse_file_info *fi)
{
	struct setattr_request rq = {to_changes(st, set), set, fi != NULL};
	struct inode_stat s = {0};
	struct handle *h = NULL;
	struct ops_call o;
	int err = 0;

	if (fi)
		h = ops_begin_file(&o, req, fi);
	else
		ops_begin(&o, req);
	o.is_change = true;
	o.c.holds_directory = true;
	if (rq.changes.set & (REMOTE_SET_PERM | REMOTE_SET_GID))
		ops_load_groups(&o);
	if (h)
		err = handle_check(&o.c, h, false);
	if (!err)
		err = ops_fence(&o, h);
	if (!err && h)
		err = ops_run(&o, id, OPS_BY_HANDLE, do_setattr, &rq);
	else if (!err)
		err = ops_run(&o, id,
		    rq.changes.set & REMOTE_SET_SIZE ? OPS_BY_PATH : OPS_BY_ANY,
		    do_setattr, &rq);
	o.c.has_attr = true;
	o.c.handle = h;
	if (!err) {
		if (rq.changes.set & REMOTE_SET_SIZE) {
			ops_refresh_siblings(&o, o.inodes[0], inode_view(id));
			kernel_attr_wait(&o.c, o.inodes[0]);
		}
		err = do_getattr(&o, o.inodes[0], &s);
	}
	s.attr_ms = 0; /* the kernel would accept them even after a recall */
	reply_attr(&o, &s, "setattr", err);
}

static int do_readlink(struct ops_call *o, struct inode *n, void *out)
{
	int err = n->ops->readlink ? ops_check_reader(o, n) : TALLY_EINVAL;

	return err ? err : n->ops->readlink(o->fs, &o->c, n, out);
}

static void ops_readlink(fuse_req_t req, fuse_ino_t id)
{
	struct tally_buf target = tally_buf(PATH_MAX);
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	err = ops_run_open(&o, id, do_readlink, &target);
	tally_buf_u8(&target, 0);
	if (err || target.err) {
		ops_done(&o, NULL, "readlink", err ? err : target.err);
	} else {
		(void)fuse_reply_readlink(req, (const char *)target.p);
		ops_end(&o);
	}
	tally_buf_fini(&target);
}

/* --- extended attributes */

struct xattr_query {
	const char *name;
	struct tally_buf value;
};

static bool is_store_mark(const char *name)
{
	return name && strcmp(name, TALLY_FILE_STORE_MARK) == 0;
}

static int do_getxattr(struct ops_call *o, struct inode *n, void *arg)
{
	struct xattr_query *q = arg;
	int err;

	/* "ls -l" asks for ACLs, and must not wait for the check of a role. */
	if (n->ops->getxattr && q->name && !is_store_mark(q->name) &&
	    strncmp(q->name, "user.", 5) != 0)
		return TALLY_ENOTSUP;
	err = ops_check_reader(o, n);
	if (!err)
		err = ops_authorize(o, n, q->name ? R_OK : 0);
	if (err)
		return err;
	if (!n->ops->getxattr) /* a virtual file */
		return q->name ? TALLY_ENODATA : 0;
	/* Any writer may give a link to root, so `tally` must not trust it. */
	if (is_store_mark(q->name))
		return 0;
	return n->ops->getxattr(o->fs, &o->c, n, q->name, &q->value);
}

/* Append the place of an entry. Without the feed, only the daemon can tell
 * that another host has moved a working directory. */
static int put_entry_path(
    struct ops_call *o, struct inode *n, struct tally_buf *out)
{
	struct tally_attr attr;
	struct remote_at at;
	int err = inode_address(o->fs->inodes, n, NULL, INODE_BY_PATH, &at);

	if (!err && !n->row && inode_is_addressable(n->ino)) {
		at.ino = n->ino;
		err = remote_stat(o->fs->remote, &o->c, &at, &attr);
	}
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ESTALE : err;
	tally_buf_printf(out, "/%s%s%s", at.space ? at.space : "keys",
	    *at.path ? "/" : "", at.path);
	return out->err;
}

static int query_path(struct ops_call *o, fuse_ino_t id, struct tally_buf *out)
{
	char tenant[TALLY_TENANT_MAX + 1];
	struct inode *n;
	const int err = ops_inode(o, id, &n);

	if (err)
		return err;
	remote_cluster_id(o->fs->remote, out);
	remote_tenant_name(o->fs->remote, tenant);
	tally_buf_printf(out, " %s ", tenant);
	if (n->space != SPACE_VIRTUAL)
		return put_entry_path(o, n, out);
	if (n->row->kind == TREE_TOPIC)
		tally_buf_printf(out, "/events/%s", n->name);
	else if (*n->row->path)
		tally_buf_printf(out, "/%s", n->row->path);
	return out->err;
}

static int query_xattr(struct ops_call *o, fuse_ino_t id, struct xattr_query *q)
{
	if (q->name && ops_job_is_query(q->name))
		return ops_job_query(o, q->name, &q->value);
	if (q->name && strcmp(q->name, TALLY_MOUNT_BARRIER) == 0)
		return ops_lock_job_barrier(o);
	if (q->name && strcmp(q->name, TALLY_MOUNT_CLUSTER) == 0) {
		remote_cluster_id(o->fs->remote, &q->value);
		return q->value.err;
	}
	if (q->name && strcmp(q->name, TALLY_MOUNT_PATH) == 0)
		return query_path(o, id, &q->value);
	if (q->name && strcmp(q->name, TALLY_MOUNT_SETTINGS) == 0)
		return credential_describe(o->fs, id, &q->value);
	return ops_run(o, id, OPS_BY_ANY, do_getxattr, q);
}

/* With size 0, the kernel asks for the length. */
static void ops_getxattr(
    fuse_req_t req, fuse_ino_t id, const char *name, size_t size)
{
	struct xattr_query q = {.name = name};
	struct ops_call o;
	int err;

	/* After this error, "ls -l" stops asking on this file system. */
	if (name && strcmp(name, "security.selinux") == 0) {
		(void)fuse_reply_err(req, EOPNOTSUPP);
		return;
	}
	/* The kernel asks for security.capability before every write. */
	if (name && !is_store_mark(name) &&
	    (strncmp(name, "security.", 9) == 0 ||
		strncmp(name, "trusted.", 8) == 0)) {
		(void)fuse_reply_err(req, ENODATA);
		return;
	}
	ops_begin(&o, req);
	tally_buf_init(&q.value, XATTR_SIZE_MAX);
	err = query_xattr(&o, id, &q);
	if (err)
		ops_done(&o, NULL, "xattr", err);
	else if (size == 0)
		(void)fuse_reply_xattr(req, q.value.len);
	else if (q.value.len > size)
		(void)fuse_reply_err(req, ERANGE);
	else
		(void)fuse_reply_buf(req, (const char *)q.value.p, q.value.len);
	if (!err)
		ops_end(&o);
	tally_buf_fini(&q.value);
}

static void ops_listxattr(fuse_req_t req, fuse_ino_t id, size_t size)
{
	ops_getxattr(req, id, NULL, size);
}

static int do_setxattr(struct ops_call *o, struct inode *n, void *arg)
{
	const struct remote_setxattr *x = arg;
	int err = ops_authorize(o, n, W_OK);

	if (!err)
		err = ops_check_top(o, n, NULL);
	if (err)
		return err;
	/* Expiry removes the name, and the kernel has checked only the file. */
	if (!x->removes && strcmp(x->name, "user.tally.ttl") == 0 &&
	    o->c.uid != o->fs->uid) {
		o->c.identity = CALLER_USER;
		ops_load_groups(o);
	}
	return n->ops->setxattr ? n->ops->setxattr(o->fs, &o->c, n, x)
				: TALLY_ENOTSUP;
}

static void change_xattr(
    fuse_req_t req, fuse_ino_t id, struct remote_setxattr *x)
{
	struct ops_call o;
	int err;

	ops_begin(&o, req);
	o.is_change = true;
	err = ops_fence(&o, NULL);
	if (!err)
		err = ops_run(&o, id, OPS_BY_ANY, do_setxattr, x);
	/* cp, mv and sed try to copy ACLs and labels, and do without them. */
	o.is_reported = (err == TALLY_ENOTSUP || err == TALLY_ENODATA) &&
			strncmp(x->name, "user.", 5) != 0;
	ops_done(&o, x->removes ? "removexattr" : "setxattr", x->name, err);
}

/* Return true for an attribute that a mirror or an export has put on a local
 * file. It means nothing for a copy, and the mount marks its links itself. */
static bool is_local_mark(const char *name)
{
	return is_store_mark(name) ||
	       strcmp(name, TALLY_FILE_MIRROR_MARK) == 0 ||
	       strcmp(name, TALLY_FILE_MIRROR_CLAIM) == 0;
}

static void ops_setxattr(fuse_req_t req, fuse_ino_t id, const char *name,
    const char *value, size_t size, int flags)
{
	if (is_local_mark(name)) {
		(void)fuse_reply_err(req, 0);
		return;
	}
	change_xattr(req, id,
	    &(struct remote_setxattr){.name = name,
		.value = tally_bytes(value, size),
		.flags = flags});
}

static void ops_removexattr(fuse_req_t req, fuse_ino_t id, const char *name)
{
	change_xattr(
	    req, id, &(struct remote_setxattr){.name = name, .removes = true});
}

void ops_add_name(struct fuse_lowlevel_ops *t)
{
	t->lookup = ops_lookup;
	t->forget = ops_forget;
	t->forget_multi = ops_forget_multi;
	t->mknod = ops_mknod;
	t->mkdir = ops_mkdir;
	t->symlink = ops_symlink;
	t->link = ops_link;
	t->unlink = ops_unlink;
	t->rmdir = ops_rmdir;
	t->rename = ops_rename;
	t->getattr = ops_getattr;
	t->setattr = ops_setattr;
	t->readlink = ops_readlink;
	t->getxattr = ops_getxattr;
	t->listxattr = ops_listxattr;
	t->setxattr = ops_setxattr;
	t->removexattr = ops_removexattr;
}
