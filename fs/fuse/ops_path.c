// SPDX-License-Identifier: Apache-2.0
/* Corrects the kernel's cached names after changes by other clients.
 *
 * A request for an inode whose cached name is wrong fails with ESTALE, which
 * makes the kernel resolve the path again (util/retry.h). If the second attempt
 * reaches the same inode, for example from a working directory, it is served.
 * Calls on a descriptor are never retried, so they must not be refused. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "fs/core/attr_cache.h"
#include "fs/util/retry.h"

enum {
	REBIND_ATTEMPTS = 64, /* while the removed file is still open */
	REBIND_PAUSE_MS = 16, /* at most, between two of them */
	OWNER = 010,          /* a right besides R_OK, W_OK and X_OK */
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

static bool is_in_group(struct ops_call *o, uint32_t gid)
{
	char *end;

	if (gid == o->c.gid)
		return true;
	ops_load_groups(o);
	for (const char *p = o->c.groups; p && *p; p = end + (*end == ','))
		if (strtoul(p, &end, 10) == gid)
			return true;
	return false;
}

/* Return the rights of a caller other than root, as the kernel derives them. */
static unsigned rights_of(struct ops_call *o, const struct tally_attr *attr)
{
	struct stat st;

	attr_to_stat(o->fs, attr, &st);
	if (st.st_uid == o->c.uid)
		return OWNER | (st.st_mode >> 6 & 7);
	return st.st_mode >> (is_in_group(o, st.st_gid) ? 3 : 0) & 7;
}

/* The kernel has checked the caller's rights on old, but not on new. */
static int check_rights(struct ops_call *o, enum ops_access access,
    const struct tally_attr *old, const struct tally_attr *new)
{
	if (access == OPS_STAT || o->c.uid == 0 || old->ino == new->ino)
		return 0;
	if (o->open_rights)
		return o->open_rights & ~rights_of(o, new) ? TALLY_EACCES : 0;
	return rights_of(o, old) & ~rights_of(o, new) ? TALLY_ESTALE : 0;
}

int ops_authorize_open(struct ops_call *o, struct inode *n)
{
	struct tally_attr attr;

	o->c.rebinds = n->rebinds;
	if (!o->c.rebinds || o->c.uid == 0)
		return 0;
	attr_cache_last(n, &attr);
	return o->open_rights & ~rights_of(o, &attr) ? TALLY_EACCES : 0;
}

/* Bind a removed inode to the entry that has its name now, and set
 * o->c.successor. Leaves that NULL if n has been opened meanwhile. */
static int rebind(struct ops_call *o, struct inode *n, enum ops_access access,
    const struct tally_attr *checked)
{
	struct shared_buf *found = NULL;
	int err = n->ops->find_successor(
	    o->fs, &o->c, n, access == OPS_BY_PATH && !o->is_change, &found);

	if (!err)
		err = check_rights(o, access, checked, &found->attr);
	if (!err) {
		err = n->ops->rebind(o->fs, &o->c, n, &found->attr);
		o->c.successor = err ? NULL : shared_buf_ref(found);
		o->c.has_attr = !err;
		err = err == TALLY_ESTALE ? 0 : err;
	}
	shared_buf_unref(found);
	return err;
}

/* Call fn once, after rebinding n if necessary. n->is_claimed is held. Sets
 * *out_repeat if another attempt may succeed. */
static int run_claimed(struct ops_call *o, struct inode *n,
    enum ops_access access, const struct tally_attr *checked, ops_inode_fn *fn,
    void *arg, bool *out_repeat)
{
	bool is_current = n->opens;
	struct tally_attr attr;
	int err;

	attr_cache_last(n, &attr); /* another thread may have rebound n */
	if (n->is_removed && !is_current) {
		err = rebind(o, n, access, checked);
		is_current = true;
	} else {
		err = check_rights(o, access, checked, &attr);
	}
	if (err)
		return err;
	err = fn(o, n, arg);
	shared_buf_unref(o->c.successor);
	o->c.successor = NULL;
	o->c.has_attr = false;
	/* It was removed during this call, as if after the change. */
	if (err == TALLY_ESTALE && is_current && o->is_change &&
	    n->is_removed && !n->is_obsolete && is_by_path(o, n, access))
		return 0;
	*out_repeat = err == TALLY_ESTALE;
	return err;
}

/* Repeat fn with the file that has n's name now. This also serves bind mounts
 * of a file, for which the kernel resolves no name.
 *
 * The file may be replaced faster than requests complete. A read therefore uses
 * the response that found the successor, and threads take turns, so that none
 * rebinds n under another. */
static int run_rebound(struct ops_call *o, struct inode *n,
    enum ops_access access, const struct tally_attr *checked, ops_inode_fn *fn,
    void *arg)
{
	bool repeats = true;
	int err = 0;

	if (!n->ops->rebind)
		return TALLY_ENOTFOUND;
	for (unsigned i = 0; repeats && i < REBIND_ATTEMPTS; i++) {
		/* Its last handle may be about to be released. */
		if (i && n->opens && is_by_path(o, n, access))
			remote_pause(
			    o->fs->remote, MIN(i, (unsigned)REBIND_PAUSE_MS));
		/* The other thread's requests have a deadline. */
		while (atomic_exchange(&n->is_claimed, true))
			remote_pause(o->fs->remote, 1);
		repeats = false;
		err = run_claimed(o, n, access, checked, fn, arg, &repeats);
		n->is_claimed = false;
	}
	return err;
}

int ops_run(struct ops_call *o, fuse_ino_t id, enum ops_access access,
    ops_inode_fn *fn, void *arg)
{
	struct tally_attr checked;
	struct inode *n;
	bool may_retry;
	int err = ops_inode(o, id, &n);

	if (err)
		return err;
	attr_cache_last(n, &checked);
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
		err = run_rebound(o, n, access, &checked, fn, arg);
	return may_retry && (err == TALLY_ESTALE || err == TALLY_ENOTFOUND)
		   ? ops_refuse(o)
		   : err;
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
