// SPDX-License-Identifier: Apache-2.0
/* With -o noopen the kernel opens and closes files without a request, and reads
 * them from its page cache until the change feed invalidates that. Such a mount
 * is read-only, shows only keys/, and has neither locks nor snapshots.
 *
 * The kernel also caches names for a second. When one changes, the feed recalls
 * the attributes, and the GETATTR that follows is refused (ops_path.c). */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>

#include "fs/core/attr_cache.h"
#include "fs/kv/prefetch.h"
#include "fs/kv/value.h"

/* After ENOSYS the kernel sends no more; see fuse_file_open() in its source. */
static void noopen_open(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	(void)id;
	(void)fi;
	(void)fuse_reply_err(req, ENOSYS);
}

static void noopen_read(fuse_req_t req, fuse_ino_t id, size_t size,
    off_t offset, struct fuse_file_info *fi)
{
	struct shared_buf *value = NULL;
	struct tally_bytes part;
	struct ops_call o;
	struct inode *n;
	int err;

	(void)fi;
	ops_begin(&o, req);
	err = ops_inode(&o, id, &n);
	if (!err) {
		attr_cache_lend_any(n);
		prefetch_read(o.fs, &o.c, n);
		err = value_get(o.fs, &o.c, n, &value);
	}
	if (err) {
		ops_done(&o, NULL, "read", err);
		return;
	}
	part = shared_buf_slice(value, (uint64_t)offset, size);
	(void)fuse_reply_buf(req, (const char *)part.p, part.len);
	shared_buf_unref(value);
	ops_end(&o);
}

static void noopen_flock(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi, int op)
{
	(void)id;
	(void)fi;
	(void)op;
	(void)fuse_reply_err(req, ENOLCK);
}

static void noopen_setlk(fuse_req_t req, fuse_ino_t id,
    struct fuse_file_info *fi, struct flock *lock, int sleep)
{
	(void)lock;
	noopen_flock(req, id, fi, sleep);
}

static void noopen_getlk(fuse_req_t req, fuse_ino_t id,
    struct fuse_file_info *fi, struct flock *lock)
{
	noopen_setlk(req, id, fi, lock, 0);
}

void ops_use_noopen(struct fuse_lowlevel_ops *t)
{
	t->open = noopen_open;
	t->read = noopen_read;
	t->flock = noopen_flock;
	t->setlk = noopen_setlk;
	t->getlk = noopen_getlk;
	/* These need a handle, and the kernel can do without them. */
	t->setattr = NULL;
	t->write = NULL;
	t->copy_file_range = NULL;
	t->fallocate = NULL;
	t->flush = NULL;
	t->fsync = NULL;
	t->create = NULL;
	t->poll = NULL;
}
