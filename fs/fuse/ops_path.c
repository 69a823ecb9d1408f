// SPDX-License-Identifier: Apache-2.0
/* Corrects the kernel's cached names after changes by other clients.
 *
 * A request for an inode whose cached name is wrong fails with ESTALE, which
 * makes the kernel resolve the path again (util/retry.h). If the second attempt
 * reaches the same inode, for example from a working directory, it is served.
 * Calls on a descriptor are never retried, so they must not be refused. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include "fs/util/retry.h"

enum {
	REBIND_ATTEMPTS = 16, /* while the file is replaced again and again */
	TRUSTED_DEPTH = RETRY_INODES / 4,
};

int ops_refuse(struct ops_call *o)
{
	struct fs *fs = o->fs;

	retry_begin(fs->retries, o->c.pid);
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
	return access == OPS_BY_PATH || !n->opens ||
	       (access != OPS_BY_HANDLE &&
		   !caller_has_open(o->c.pid, o->fs->device, inode_st_ino(n)));
}

static bool may_be_misnamed(
    const struct ops_call *o, const struct inode *n, enum ops_access access)
{
	if (o->c.is_retry || access == OPS_BY_HANDLE ||
	    !inode_has_stale_name(o->fs->inodes, n))
		return false;
	return is_by_path(o, n, access);
}

/* Repeat fn with the file that has n's name now. This also serves bind mounts
 * of a file, for which the kernel resolves no name. */
static int run_rebound(struct ops_call *o, struct inode *n,
    enum ops_access access, ops_inode_fn *fn, void *arg)
{
	int err = TALLY_ESTALE;

	if (!n->ops->rebind)
		return TALLY_ENOTFOUND;
	for (int i = 0; err == TALLY_ESTALE && i < REBIND_ATTEMPTS; i++) {
		/* Its last handle may be about to be released. */
		if (i && n->opens && is_by_path(o, n, access))
			remote_pause(o->fs->remote, (unsigned)i);
		err = n->opens ? 0
			       : n->ops->rebind(o->fs, &o->c, n,
				     access != OPS_STAT && o->c.uid != 0);
		if (err)
			continue;
		err = fn(o, n, arg);
		/* It was removed during this call, as if after the change. */
		if (err == TALLY_ESTALE && o->is_change && n->is_removed &&
		    !n->is_obsolete && is_by_path(o, n, access))
			return 0;
	}
	return err;
}

int ops_run(struct ops_call *o, fuse_ino_t id, enum ops_access access,
    ops_inode_fn *fn, void *arg)
{
	struct inode *n;
	bool may_retry;
	int err = ops_inode(o, id, &n);

	if (err)
		return err;
	err = may_be_misnamed(o, n, access) ? TALLY_ESTALE : fn(o, n, arg);
	if (err != TALLY_ESTALE)
		return err;
	if (may_be_misnamed(o, n, access))
		return ops_refuse(o);
	/* The kernel retries only once, so do not spend that on a change that
	 * can be completed here. An open needs the right inode. */
	may_retry =
	    !o->c.is_retry && access != OPS_STAT && is_by_path(o, n, access);
	if (!may_retry || o->is_change)
		err = run_rebound(o, n, access, fn, arg);
	return may_retry && (err == TALLY_ESTALE || err == TALLY_ENOTFOUND)
		   ? ops_refuse(o)
		   : err;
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
