// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/keys_priv.h"

#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "fs/blob/blob.h"
#include "fs/util/invalidation_map.h"
#include "fs/kv/file.h"
#include "fs/kv/coalesce.h"
#include "wire/path.h"

/* For what the daemon does not know of: not yet, or not any more. */
static void keys_change_here(struct inode *n, const struct keys_change *change)
{
	(void)pthread_mutex_lock(&n->lock);
	if (change->set & REMOTE_SET_PERM)
		n->attr.mode = change->perm;
	if (change->set & REMOTE_SET_UID)
		n->attr.uid = change->uid;
	if (change->set & REMOTE_SET_GID)
		n->attr.gid = change->gid;
	if (change->set & REMOTE_SET_MTIME)
		n->attr.mtime_ns = change->mtime_ns;
	if (change->set & REMOTE_SET_ATIME) {
		n->attr.atime_ns = change->atime_ns;
		n->attr.has_atime = true;
	}
	(void)pthread_mutex_unlock(&n->lock);
}

/* implicit: the number of the implicit directory that it must be, or 0. */
static int keys_change_one(struct fs *fs, struct caller *c, struct inode *n,
    const struct keys_change *change, uint64_t implicit)
{
	struct remote_setattr set = {
	    .set = change->set & ~(unsigned)REMOTE_SET_SIZE,
	    .perm = change->perm,
	    .uid = change->uid,
	    .gid = change->gid,
	    .mtime_ns = change->mtime_ns,
	    .atime_ns = change->atime_ns};
	struct tally_attr attr;
	struct keys_at a;
	int err;

	if (!set.set)
		return 0;
	err = keys_at_inode(fs, n, &a);
	set.at = a.at;
	if (implicit)
		set.at.ino = implicit;
	if (!err)
		err = remote_setattr(fs->remote, c, &set, &attr);
	keys_at_fini(&a);
	if (err)
		return err;
	inode_explicit(fs->inodes, n, attr.ino);
	handle_seen(n, &attr, &c->seen);
	handle_changed(n, &attr, set.set & REMOTE_SET_MTIME);
	return 0;
}

static int keys_change_attr(struct fs *fs, struct caller *c, struct inode *n,
    const struct keys_change *change)
{
	return keys_change_one(fs, c, n, change, 0);
}

/* Might the daemon refuse it? Then what was written must not go with it. */
static bool keys_is_gift(
    struct fs *fs, struct inode *n, const struct keys_change *change)
{
	struct tally_attr attr;

	handle_last_attr(n, &attr);
	return !remote_may_give(fs->remote) &&
	       (((change->set & REMOTE_SET_UID) && change->uid != attr.uid) ||
		   ((change->set & REMOTE_SET_GID) && change->gid != attr.gid));
}

int keys_change(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *h, const struct keys_change *change)
{
	const unsigned later =
	    REMOTE_SET_MTIME | REMOTE_SET_ATIME | REMOTE_SET_SIZE;
	bool is_gone = inode_is_gone(fs->inodes, n);
	bool is_lost = is_gone && handle_is_open(n);
	bool by_name = (change->set & REMOTE_SET_SIZE) && !h;
	bool is_gift = keys_is_gift(fs, n, change);
	bool gone;
	int err;

	if (by_name && (is_gone || keys_is_old_name(fs, n, c)))
		return TALLY_ESTALE;
	err = is_lost ? handle_find(fs, c, n) : 0;
	gone = err == TALLY_ESTALE;
	if (err && !gone)
		return err;
	err = 0;
	if (change->set & REMOTE_SET_SIZE)
		err = (n->is_blob ? blob_truncate : handle_truncate)(
		    fs, c, n, h, change->size);
	/* An owner or a mode of what waits to be created goes with it. */
	if (gone ||
	    (!(change->set & later) && !is_gift && handle_is_pending(fs, n))) {
		keys_change_here(n, change);
		return err;
	}
	if (!err && !(change->set & REMOTE_SET_SIZE) && !is_gift &&
	    coalesce_change(fs, c, n, change)) {
		keys_change_here(n, change);
		c->waits = true;
		return 0;
	}
	/* A time that is set must outlive what is still to be written; an
	 * owner or a mode does anyway, and a truncation that waits for its
	 * first bytes goes on waiting. */
	if (!err && !(change->set & REMOTE_SET_SIZE) &&
	    ((change->set & later) || is_gift || handle_has_bytes(n)))
		err = handle_sync(fs, c, n);
	return err ? err : keys_change_attr(fs, c, n, change);
}

int keys_drop_suid(
    struct fs *fs, struct caller *c, struct inode *n, struct handle *h)
{
	struct keys_change change = {.set = REMOTE_SET_PERM};
	struct tally_attr attr;
	int err;

	handle_last_attr(n, &attr);
	if (c->uid == 0 || !(attr.mode & (S_ISUID | S_ISGID)))
		return 0;
	change.perm = attr.mode & ~(uint32_t)S_ISUID;
	if ((attr.mode & S_IXGRP) || attr.gid != c->gid)
		change.perm &= ~(uint32_t)S_ISGID;
	if (change.perm == attr.mode)
		return 0;
	err = keys_change(fs, c, n, h, &change);
	if (!h || (err != TALLY_ESTALE && err != TALLY_ENOTFOUND))
		return err;
	inode_set_gone(fs->inodes, n); /* others have replaced it */
	return keys_change(fs, c, n, h, &change);
}

/* Before something is put into dir, or taken out of it: if it exists only by
 * its content, it is to stay all the same, for whoever is in it and for rm -r.
 * Where that cannot be, it goes on without. */
static void keys_keep_dir(struct fs *fs, struct caller *c, struct inode *dir)
{
	struct keys_change same = {.set = REMOTE_SET_PERM};
	struct tally_attr attr;

	handle_last_attr(dir, &attr);
	same.perm = attr.mode;
	if (!dir->row && (attr.flags & TALLY_ATTR_IMPLICIT))
		(void)keys_change_one(fs, c, dir, &same, attr.ino);
}

/* What c makes in a directory with the setgid bit is of the directory's group,
 * and so is what is made in a directory made there. */
static void keys_inherit(
    struct inode *dir, struct caller *c, bool is_dir, uint32_t *perm)
{
	struct tally_attr attr;

	handle_last_attr(dir, &attr);
	if (!(attr.mode & S_ISGID))
		return;
	c->gid = attr.gid;
	if (is_dir)
		*perm |= S_ISGID;
}

static struct inode *keys_made(struct fs *fs, const struct caller *c,
    struct inode *dir, const char *name, const struct tally_attr *attr)
{
	struct inode *n = keys_answered(fs, dir, name, attr, &c->seen);

	handle_moved(dir, attr->revision, attr->ctime_ns);
	return n;
}

static int keys_make(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t perm, struct inode **out)
{
	struct remote_write w = {
	    .excl = true, .perm = perm & 07777, .uid = c->uid, .gid = c->gid};
	struct tally_attr attr;
	struct keys_at a;
	int err = keys_at_name(fs, dir, name, &a);

	w.at = a.at;
	if (!err && dir->is_blob)
		err = blob_make(fs, c, &a.at, w.perm, &attr);
	else if (!err)
		err = remote_write(fs->remote, c, &w, &attr);
	keys_at_fini(&a);
	if (!err)
		*out = keys_made(fs, c, dir, name, &attr);
	return err;
}

/* What fstat tells before the daemon has heard of a file must be true after it,
 * too: programs compare. Without luck it is another one then. */
static uint64_t keys_choose_ino(void)
{
	uint64_t ino = 0;

	if (getentropy(&ino, sizeof(ino)))
		return 0;
	return ino >> 3 | UINT64_C(1) << 61;
}

/* A file that the daemon hears of with its first bytes. */
static struct inode *keys_make_pending(struct fs *fs, struct caller *c,
    struct inode *dir, const char *name, uint32_t perm)
{
	struct inode_where where = {
	    .parent = dir, .name = name, .id = keys_choose_ino()};
	struct inode *n = inode_enter(fs->inodes, &where);
	tally_nsec now = tally_clock_real_ns();
	struct tally_attr attr = {.kind = TALLY_KIND_FILE,
	    .mode = perm & 07777,
	    .uid = c->uid,
	    .gid = c->gid,
	    .nlink = 1,
	    .mtime_ns = now,
	    .ctime_ns = now};

	if (!handle_is_open(n))
		handle_seen(n, &attr, &(struct caller_seen){0});
	return n;
}

int keys_create(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t perm, int flags, struct inode **out_inode,
    struct handle **out)
{
	bool writes = (flags & O_ACCMODE) != O_RDONLY;
	struct inode *n;
	int err;

	keys_keep_dir(fs, c, dir);
	keys_inherit(dir, c, false, &perm);
	if ((flags & O_EXCL) || !writes) {
		err = keys_make(fs, c, dir, name, perm, &n);
		/* the kernel is to look who may open it */
		if (err == TALLY_EEXIST && !(flags & O_EXCL))
			err = TALLY_ESTALE;
		if (err)
			return err;
		if (!writes) {
			err = (n->is_blob ? blob_open : handle_open)(
			    fs, c, n, flags, out);
			*out_inode = n;
			if (err)
				inode_put(fs->inodes, n);
			return err;
		}
	} else {
		struct keys_at a;

		err = keys_at_name(fs, dir, name, &a);
		keys_at_fini(&a);
		if (err)
			return err;
		n = keys_make_pending(fs, c, dir, name, perm);
	}
	*out = (n->is_blob ? blob_created : handle_created)(fs, c, n, flags);
	*out_inode = n;
	return 0;
}

int keys_mknod(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t perm, struct inode **out)
{
	keys_keep_dir(fs, c, dir);
	keys_inherit(dir, c, false, &perm);
	return keys_make(fs, c, dir, name, perm, out);
}

int keys_mkdir(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, uint32_t perm, struct inode **out)
{
	struct tally_attr attr;
	struct keys_at a;
	int err;

	keys_keep_dir(fs, c, dir);
	keys_inherit(dir, c, true, &perm);
	err = keys_at_name(fs, dir, name, &a);
	if (!err)
		err = remote_mkdir(fs->remote, c, &a.at, perm & 07777, &attr);
	keys_at_fini(&a);
	if (!err)
		*out = keys_made(fs, c, dir, name, &attr);
	return err;
}

int keys_symlink(struct fs *fs, struct caller *c, struct inode *dir,
    const char *name, const char *target, struct inode **out)
{
	struct tally_attr attr;
	struct keys_at a;
	uint32_t perm = 0; /* links have none */
	int err;

	keys_keep_dir(fs, c, dir);
	keys_inherit(dir, c, false, &perm);
	err = keys_at_name(fs, dir, name, &a);
	if (!err)
		err = remote_symlink(
		    fs->remote, c, &a.at, tally_bytes_str(target), &attr);
	keys_at_fini(&a);
	if (!err)
		*out = keys_made(fs, c, dir, name, &attr);
	return err;
}

/* n is about to lose its name. Who has it open goes on with what is there then,
 * so nothing may be on its way to the daemon. *out: for file_leave. */
static int keys_hold(struct caller *c, struct inode *n, bool *out)
{
	int err = n && handle_is_open(n) ? file_enter(c, n) : TALLY_ENODATA;

	*out = !err;
	return err == TALLY_ENODATA ? 0 : err;
}

int keys_unlink(
    struct fs *fs, struct caller *c, struct inode *dir, const char *name)
{
	struct inode *n = inode_child(fs->inodes, dir, name);
	struct tally_attr was = {0}, up;
	struct keys_at a;
	bool held = false;
	int err;

	keys_keep_dir(fs, c, dir);
	err = keys_at_name(fs, dir, name, &a);

	/* The kernel has checked whose it is: no other of this name may go. */
	handle_last_attr(dir, &up);
	if (!err && (up.mode & S_ISVTX) && c->uid) {
		a.at.ino = n ? inode_ino(fs->inodes, n) : 0;
		if (!n || !inode_is_told(fs->inodes, n))
			err = TALLY_ESTALE;
	}
	if (!err)
		err = keys_hold(c, n, &held);
	if (held)
		handle_keep(fs, c, n);
	if (!err)
		err = remote_unlink(fs->remote, c, &a.at, &was);
	if (n && err == TALLY_ESTALE) /* it is another one by now */
		inode_set_gone(fs->inodes, n);
	if (!err && was.nlink == 0) /* its time is that of the removal */
		handle_moved(dir, c->seen.revision, was.ctime_ns);
	keys_at_fini(&a);
	if (n && err == TALLY_ENOTFOUND && handle_is_pending(fs, n))
		err = 0; /* it was only here */
	if (n && was.ino && was.ino == inode_ino(fs->inodes, n))
		handle_see_moved(n, c->seen.revision); /* for older listings */
	if (!err || err == TALLY_ENOTFOUND)
		inode_unlinked(fs->inodes, dir, name);
	/* others may have moved n, and made a new one */
	if (n && !err &&
	    (!was.ino || was.ino == inode_ino(fs->inodes, n) ||
		handle_is_pending(fs, n)))
		handle_orphaned(n);
	if (held)
		file_leave(n);
	inode_put(fs->inodes, n);
	return err;
}

int keys_rmdir(
    struct fs *fs, struct caller *c, struct inode *dir, const char *name)
{
	struct inode *n = inode_child(fs->inodes, dir, name);
	struct keys_at a;
	int err;

	keys_keep_dir(fs, c, dir);
	err = keys_at_name(fs, dir, name, &a);
	/* What settles after this is the daemon's to find. */
	if (!err && n && inode_has_pending(fs->inodes, n))
		err = TALLY_ENOTEMPTY;
	if (!err)
		err = remote_rmdir(fs->remote, c, &a.at);
	keys_at_fini(&a);
	if (!err || err == TALLY_ENOTFOUND)
		inode_unlinked(fs->inodes, dir, name);
	inode_put(fs->inodes, n);
	return err;
}

static int keys_rename_paths(struct fs *fs, struct caller *c,
    const struct keys_rename *r, struct tally_attr *out)
{
	struct keys_at from, to;
	int err = keys_at_name(fs, r->from_dir, r->from, &from);
	int err_to = keys_at_name(fs, r->to_dir, r->to, &to);

	if (!err)
		err = err_to;
	if (!err)
		err = remote_rename(
		    fs->remote, c, &from.at, &to.at, r->flags, out);
	keys_at_fini(&from);
	keys_at_fini(&to);
	return err;
}

int keys_rename(struct fs *fs, struct caller *c, const struct keys_rename *r)
{
	struct inode *n = inode_child(fs->inodes, r->from_dir, r->from);
	struct inode *old = inode_child(fs->inodes, r->to_dir, r->to);
	int err = n ? handle_sync(fs, c, n) : 0;
	struct tally_attr attr = {0};
	bool held = false, is_other;

	if (!err && old != n)
		err = keys_hold(c, old, &held);
	if (held)
		handle_keep(fs, c, old);
	if (!err && old && old != n && !r->flags &&
	    inode_has_pending(fs->inodes, old))
		err = TALLY_ENOTEMPTY;
	keys_keep_dir(fs, c, r->from_dir);
	keys_keep_dir(fs, c, r->to_dir);
	if (!err)
		err = keys_rename_paths(fs, c, r, &attr);
	if (!err) {
		/* paths below a directory mean other entries now */
		if (fs->cache && (!n || handle_is_dir(n)))
			invalidation_map_raise(fs->cache, c->seen.revision);
		is_other =
		    n && attr.ino && attr.ino != inode_ino(fs->inodes, n);
		if (is_other) {
			inode_set_gone(fs->inodes, n); /* others moved it */
			keys_doubt_name(n);
		} else if (n && attr.ino && !n->is_blob) {
			handle_seen(n, &attr, &c->seen);
			handle_changed(n, &attr, false);
		} else if (n) { /* no older answer may bring it back */
			handle_see_moved(n, c->seen.revision);
		}
		/* who looked in between may have found it there already */
		if (n && !is_other)
			inode_rename(fs->inodes, n, r->to_dir, r->to);
		else
			inode_move(
			    fs->inodes, r->from_dir, r->from, r->to_dir, r->to);
	}
	if (!err && attr.ino) {
		handle_moved(r->from_dir, attr.revision, attr.ctime_ns);
		handle_moved(r->to_dir, attr.revision, attr.ctime_ns);
	}
	/* what was replaced, unless others had moved that: it lives on */
	if (!err && old && old != n &&
	    (!held || handle_is_pending(fs, old) || keys_follow(fs, c, old)))
		handle_orphaned(old);
	if (held)
		file_leave(old);
	inode_put(fs->inodes, n);
	inode_put(fs->inodes, old);
	return err;
}

/* Is n what the daemon has moved just now? Else others had moved n before, and
 * it is there. */
static bool keys_was_moved(struct fs *fs, const struct caller *c,
    struct inode *n, const struct tally_attr *attr)
{
	if (!n)
		return false;
	if (attr->ino && attr->ino < INODE_IMPLICIT &&
	    attr->ino != inode_ino(fs->inodes, n)) {
		inode_set_gone(fs->inodes, n);
		keys_doubt_name(n);
		return false;
	}
	handle_see_moved(n, c->seen.revision);
	return true;
}

int keys_exchange(struct fs *fs, struct caller *c, const struct keys_rename *r)
{
	struct inode *a = inode_child(fs->inodes, r->from_dir, r->from);
	struct inode *b = inode_child(fs->inodes, r->to_dir, r->to);
	int err = a ? handle_sync(fs, c, a) : 0;
	struct tally_attr attr = {0}, other = {0};
	struct caller_seen seen;
	struct keys_at at;

	if (!err && b)
		err = handle_sync(fs, c, b);
	keys_keep_dir(fs, c, r->from_dir);
	keys_keep_dir(fs, c, r->to_dir);
	if (!err)
		err = keys_rename_paths(fs, c, r, &attr);
	seen = c->seen;
	if (!err && b) {
		if (keys_at_name(fs, r->from_dir, r->from, &at) ||
		    remote_stat(fs->remote, c, &at.at, &other))
			other.ino = 0; /* that cannot be told */
		keys_at_fini(&at);
	}
	c->seen = seen;
	if (!err) {
		if (fs->cache)
			invalidation_map_raise(fs->cache, c->seen.revision);
		inode_exchange(fs->inodes,
		    keys_was_moved(fs, c, a, &attr) ? a : NULL, r->from_dir,
		    r->from, keys_was_moved(fs, c, b, &other) ? b : NULL,
		    r->to_dir, r->to);
	}
	inode_put(fs->inodes, a);
	inode_put(fs->inodes, b);
	return err;
}

int keys_readlink(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	struct shared_buf *pin = NULL;
	int err = handle_fetch(fs, c, n, &pin);

	if (err == TALLY_ENOTFOUND) /* the kernel looks the name up again */
		err = TALLY_ESTALE;
	if (!err && pin->attr.kind != TALLY_KIND_SYMLINK)
		err = TALLY_EINVAL;
	if (!err)
		tally_buf_put(out, pin->p, pin->len);
	shared_buf_unref(pin);
	return err ? err : out->err;
}

/* --- extended attributes */

static bool keys_starts(const char *s, const char *prefix)
{
	return strncmp(s, prefix, strlen(prefix)) == 0;
}

/* Names that we never store; ls and cp ask for them all the time. */
static int keys_xattr_foreign(const char *name)
{
	if (!name || keys_starts(name, "user."))
		return 0;
	if (keys_starts(name, "security.") || keys_starts(name, "trusted."))
		return TALLY_ENODATA;
	return TALLY_ENOTSUP;
}

/* n is not at its name any more, and had none when it was. Is that the answer?
 * Else the kernel is to look the name up again, which it does once. */
static bool keys_xattr_had_none(
    struct fs *fs, const struct caller *c, struct inode *n)
{
	bool none;

	(void)pthread_mutex_lock(&n->lock);
	none = n->attr.xattr_bytes == 0 && n->attr_at_ms;
	(void)pthread_mutex_unlock(&n->lock);
	return none && ((handle_is_open(n) && caller_holds(c->pid, n->id,
						  inode_ino(fs->inodes, n))) ||
			   estale_may_be_open(&fs->retry, c->pid, n->id));
}

int keys_getxattr(struct fs *fs, struct caller *c, struct inode *n,
    const char *name, struct tally_buf *out)
{
	const bool is_stored = !name || !keys_starts(name, "user.tally.");
	const int none = name ? TALLY_ENODATA : 0;
	struct tally_attr attr;
	struct keys_at a;
	int err = keys_xattr_foreign(name);

	if (err)
		return err;
	if (handle_is_pending(fs, n) ||
	    (is_stored && attr_cache_get(fs, n, &attr) &&
		attr.xattr_bytes == 0))
		return none;
	err = keys_at_inode(fs, n, &a);
	if (!err)
		err = remote_xattr_get(fs->remote, c, &a.at, name, out);
	keys_at_fini(&a);
	if ((err == TALLY_ESTALE || err == TALLY_ENOTFOUND) && is_stored &&
	    keys_xattr_had_none(fs, c, n))
		return none;
	return err;
}

int keys_setxattr(
    struct fs *fs, struct caller *c, struct inode *n, struct remote_setxattr *x)
{
	struct keys_at a;
	int err;

	if (keys_xattr_foreign(x->name))
		return TALLY_ENOTSUP;
	err = handle_sync(fs, c, n);
	if (err)
		return err;
	err = keys_at_inode(fs, n, &a);
	x->at = a.at;
	if (!err)
		err = remote_xattr_set(fs->remote, c, x);
	keys_at_fini(&a);
	(void)pthread_mutex_lock(&n->lock);
	n->attr_at_ms = 0; /* whether it has any is not known now */
	(void)pthread_mutex_unlock(&n->lock);
	return err;
}
