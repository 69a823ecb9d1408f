// SPDX-License-Identifier: Apache-2.0
/* Serves requests for an inode that has lost its name.
 *
 * The kernel and the mount cache names, and may be behind the store. A name can
 * also change between LOOKUP and the request that follows. A change therefore
 * has the daemon verify the path, and a read notices that the content is gone.
 * Such a request is refused with ESTALE, and the kernel repeats the system
 * call, but only once (retry_estale() in include/linux/namei.h).
 *
 * That second attempt need not be recognized. The refusal makes the name
 * "contended", and every lookup of such a name is "confirmed": it
 * bypasses the cache, and caches the content. A call that follows it takes
 * effect as of then, however often the file is replaced.
 *
 * A working directory, a bind mount or /proc/PID/fd leads to the same inode
 * again. A refusal therefore extends only to the requests in progress, and
 * later ones address the inode by its number. If it is stale (core/inode.h) and
 * not open, it is first rebound to what has its name now.
 *
 * Invariants:
 *
 * 1. Calls on a descriptor are never repeated, so a request that could be one,
 *    such as GETATTR, is not refused. ops_barrier_getattr() makes rare
 *    exceptions, for inodes that are not open.
 * 2. An open never rebinds. The kernel's permission check sends a GETATTR
 *    before it, whose reply carries the size of the new content.
 * 3. An inode is not rebound while a confirmed lookup reserves it.
 * 4. The kernel may have checked a caller's rights on an earlier binding. Each
 *    request that needs a right to a rebound inode therefore checks it again,
 *    and gives ESTALE if another rebind follows that check. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <unistd.h>

#include "fs/core/attr_cache.h"

int ops_refuse(struct ops_call *o)
{
	/* Only the feed tells which part of the path has moved, and the second
	 * attempt must not take that part from the cache again. */
	if (o->inodes[0] && o->inodes[0]->space != SPACE_VIRTUAL)
		(void)attr_cache_catch_up(o->fs, &o->c, o->inodes[0]->space);
	inode_refuse(o->fs->inodes, o->inodes[0]);
	inode_refuse(o->fs->inodes, o->inodes[1]);
	ops_barrier_refused(o);
	return TALLY_ESTALE;
}

bool ops_is_misnamed(const struct ops_call *o)
{
	struct inode_table *t = o->fs->inodes;

	for (size_t i = 0; i < 2; i++) {
		if (inode_is_misnamed(t, o->inodes[i]))
			return true;
		/* Another request has noticed it first. */
		if (inode_was_corrected(t, o->inodes[i], o->c.corrections))
			return true;
	}
	return false;
}

unsigned ops_rights(struct ops_call *o, const struct tally_attr *attr)
{
	struct stat st;

	attr_to_stat(o->fs, attr, &st);
	if (st.st_uid == o->c.uid)
		return OPS_OWNER | (st.st_mode >> 6 & 7);
	return st.st_mode >> (ops_is_in_group(o, st.st_gid) ? 3 : 0) & 7;
}

int ops_authorize(struct ops_call *o, struct inode *n, unsigned rights)
{
	struct tally_attr attr;

	o->c.rebinds = n->rebinds;
	if (!o->c.rebinds || o->c.uid == 0)
		return 0;
	attr_cache_last(n, &attr);
	return rights & ~ops_rights(o, &attr) ? TALLY_EACCES : 0;
}

bool ops_has_lost_rights(
    struct ops_call *o, struct inode *n, const struct tally_attr *checked)
{
	struct tally_attr now;

	attr_cache_last(n, &now);
	if (o->c.uid == 0 || n->space == SPACE_VIRTUAL)
		return false;
	if (now.mode == checked->mode && now.uid == checked->uid &&
	    now.gid == checked->gid)
		return false;
	return o->open_rights & ~ops_rights(o, &now);
}

/* Call fn once more, for a request other than an open that has found
 * n stale. */
static int run_stale(
    struct ops_call *o, struct inode *n, ops_inode_fn *fn, void *arg)
{
	const bool is_reserved = inode_is_reserved(n);
	int err = 0;

	if (!n->ops->rebind)
		return TALLY_ENOTFOUND;
	o->c.has_attr = is_reserved;
	if (!is_reserved && !n->opens)
		err = n->ops->rebind(o->fs, &o->c, n);
	if (err)
		return err;
	err = fn(o, n, arg);
	/* It has gone from superseded to removed, or has just been closed. */
	if (err == TALLY_ESTALE && !o->is_change && !n->is_obsolete) {
		o->c.has_attr = true;
		err = fn(o, n, arg);
	}
	if (err != TALLY_ESTALE || !o->is_change)
		return err;
	if (!o->c.has_attr || !n->is_removed || n->is_obsolete)
		return err;
	/* It was removed during this call, as if after the change. While it is
	 * open, a descriptor would show that the change was not made. */
	if (!n->opens)
		return 0;
	err = fn(o, n, arg);
	return err == TALLY_ESTALE && !n->opens ? 0 : err;
}

/* Return true if an outdated name must be refused before the request runs. A
 * change to the wrong file could not be taken back. */
static bool checks_name_first(const struct ops_call *o)
{
	return o->is_change || (o->open_rights & W_OK);
}

int ops_run_on(struct ops_call *o, struct inode *n, enum ops_access access,
    ops_inode_fn *fn, void *arg)
{
	const bool may_refuse =
	    access == OPS_BY_PATH || (access == OPS_BY_ANY && !n->opens);
	int err;

	if (may_refuse && checks_name_first(o) && ops_is_misnamed(o))
		return ops_refuse(o);
	o->c.by_path = may_refuse;
	err = fn(o, n, arg);
	if (err != TALLY_ESTALE)
		return err;
	if (may_refuse && ops_is_misnamed(o))
		return ops_refuse(o);
	o->c.by_number = true;
	err = o->open_rights ? fn(o, n, arg) : run_stale(o, n, fn, arg);
	return err == TALLY_ESTALE ? ops_refuse(o) : err;
}

int ops_run(struct ops_call *o, fuse_ino_t id, enum ops_access access,
    ops_inode_fn *fn, void *arg)
{
	struct inode *n;
	const int err = ops_inode(o, id, &n);

	return err ? err : ops_run_on(o, n, access, fn, arg);
}

int ops_run_open(struct ops_call *o, fuse_ino_t id, ops_inode_fn *fn, void *arg)
{
	struct inode *n;
	int err = ops_inode(o, id, &n);

	if (!err)
		err = ops_barrier_open(o);
	return err ? err : ops_run_on(o, n, OPS_BY_PATH, fn, arg);
}

bool ops_may_open(struct ops_call *o, struct inode *dir, struct inode *n)
{
	struct tally_attr attr, parent;

	attr_cache_last(n, &attr);
	attr_cache_last(dir, &parent);
	/* Leave fs.protected_regular to the kernel. */
	if (n->kind != TALLY_KIND_FILE ||
	    ((parent.mode & S_ISVTX) && attr.uid != o->c.uid &&
		attr.uid != parent.uid))
		return false;
	return o->c.uid == 0 || !(o->open_rights & ~ops_rights(o, &attr));
}

bool ops_must_repeat(struct ops_call *o, int *err)
{
	if (*err != TALLY_ESTALE || !o->inodes[0])
		return false;
	if (ops_is_misnamed(o)) {
		*err = ops_refuse(o);
		return false;
	}
	if (o->c.by_number) {
		*err = TALLY_ENOTFOUND;
		return false;
	}
	o->c.by_number = true;
	return true;
}
