// SPDX-License-Identifier: Apache-2.0
/* Corrects the kernel's cached names after changes by other clients.
 *
 * A request for an inode that is stale (core/inode.h), or whose cached name is
 * wrong, fails with ESTALE. The kernel then resolves the path again and repeats
 * the call, but only once (util/retry.h). The second attempt has either
 *
 * - looked the name up. That lookup was linearizable and read the content too,
 *   so the call takes effect as of then, however often the file is replaced; or
 * - reached the same inode without a name, as through a working directory, a
 *   bind mount or /proc/PID/fd. It is served from that inode, which is first
 *   rebound to what has its name now if it is stale and not open.
 *
 * Invariants:
 *
 * 1. Calls on a descriptor are never repeated, so they are never refused. The
 *    kernel does not mark fstat(2) or fchmod(2) as such; /proc tells.
 * 2. An open never rebinds. The kernel's permission check sends a GETATTR
 *    before it, whose reply carries the size of the new content.
 * 3. An inode is not rebound between another thread's second lookup and the end
 *    of that call.
 * 4. The kernel may have checked a caller's rights on an earlier binding. Each
 *    request that needs a right to a rebound inode therefore checks it again,
 *    and gives ESTALE if another rebind follows that check. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <stdlib.h>
#include <unistd.h>

#include "fs/core/attr_cache.h"
#include "fs/util/retry.h"

enum { TRUSTED_DEPTH = RETRY_INODES / 4 };

int ops_refuse(struct ops_call *o)
{
	struct fs *fs = o->fs;

	retry_begin(fs->retries, o->c.pid, o->inodes[0] ? o->inodes[0]->id : 0);
	for (int i = 0; i < 2 && o->inodes[i]; i++) {
		struct inode *n = inode_ref(fs->inodes, o->inodes[i]), *parent;

		for (int depth = 0; n && depth < TRUSTED_DEPTH;
		     depth++, n = parent) {
			(void)retry_trust(fs->retries, o->c.pid, n->id);
			parent = inode_parent(fs->inodes, n);
			inode_put(fs->inodes, n);
		}
		inode_put(fs->inodes, n);
	}
	return TALLY_ESTALE;
}

/* Return true if the request cannot have come through a descriptor. */
static bool is_by_path(
    const struct ops_call *o, const struct inode *n, enum ops_access access)
{
	if (access == OPS_BY_PATH || !n->opens)
		return true;
	if (access == OPS_BY_HANDLE)
		return false;
	/* Programs compare stat with fstat to notice that a file is gone. */
	return !inode_is_open_in(n, o->c.pid, o->fs->device) ||
	       (n->kind == TALLY_KIND_FILE && caller_names_path(o->c.pid));
}

static bool may_be_misnamed(
    const struct ops_call *o, const struct inode *n, enum ops_access access)
{
	if (o->c.is_retry || access == OPS_BY_HANDLE ||
	    !inode_has_stale_name(o->fs->inodes, n))
		return false;
	return is_by_path(o, n, access);
}

/* Return the rights of a caller other than root, as the kernel derives them. */
static unsigned rights_of(struct ops_call *o, const struct tally_attr *attr)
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
	return rights & ~rights_of(o, &attr) ? TALLY_EACCES : 0;
}

/* Call fn once more, for a request other than an open that has found n stale.
 */
static int run_stale(struct ops_call *o, struct inode *n,
    enum ops_access access, ops_inode_fn *fn, void *arg)
{
	int err = 0;

	if (!n->ops->rebind)
		return TALLY_ENOTFOUND;
	if (o->c.found || (!n->opens && !o->c.is_nameless &&
			      retry_is_reserved(o->fs->retries, n->id)))
		o->c.has_attr = true;
	else if (!n->opens)
		err = n->ops->rebind(o->fs, &o->c, n);
	if (err)
		return err;
	err = fn(o, n, arg);
	/* It has gone from superseded to removed, or has just been closed. */
	if (err == TALLY_ESTALE && !o->is_change && !n->is_obsolete) {
		o->c.has_attr = true;
		err = fn(o, n, arg);
	}
	/* It was removed during this call, as if after the change. */
	if (err == TALLY_ESTALE && o->is_change && o->c.has_attr &&
	    (o->c.found || n->rebinds) && n->is_removed && !n->is_obsolete &&
	    is_by_path(o, n, access))
		return 0;
	return err;
}

int ops_run(struct ops_call *o, fuse_ino_t id, enum ops_access access,
    ops_inode_fn *fn, void *arg)
{
	struct inode *n;
	int err = ops_inode(o, id, &n);

	if (err)
		return err;
	if (access != OPS_BY_HANDLE)
		o->c.found = retry_found(o->fs->retries, o->c.pid, id);
	err = may_be_misnamed(o, n, access) ? TALLY_ESTALE : fn(o, n, arg);
	if (err != TALLY_ESTALE)
		return err;
	if (may_be_misnamed(o, n, access) ||
	    (!o->c.found && !o->c.is_nameless && access != OPS_STAT &&
		is_by_path(o, n, access) && (n->ops->rebind || !o->c.is_retry)))
		return ops_refuse(o);
	if (!o->open_rights)
		return run_stale(o, n, access, fn, arg);
	return n->is_removed || !n->ops->rebind ? TALLY_ENOTFOUND
						: ops_refuse(o);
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
	return o->c.uid == 0 || !(o->open_rights & ~rights_of(o, &attr));
}

int ops_get_dir(struct ops_call *o, fuse_ino_t id, struct inode **out)
{
	bool is_retry = !o->inodes[0] || o->c.is_retry;
	int err = ops_inode(o, id, out);

	if (!err && may_be_misnamed(o, *out, OPS_BY_PATH))
		err = TALLY_ESTALE;
	o->c.is_retry &= is_retry;
	return err;
}

int ops_check_dirs(struct ops_call *o, int err)
{
	if (err != TALLY_ESTALE || !o->inodes[0])
		return err;
	return o->c.is_retry ? TALLY_ENOTFOUND : ops_refuse(o);
}
