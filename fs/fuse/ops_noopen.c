// SPDX-License-Identifier: Apache-2.0
//
// -o noopen: the kernel opens and closes files without asking, and reads them
// from its pages for as long as the feed says nothing else. So only values are
// there, nobody writes, and a version that is open can be replaced.
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>

#include "fs/kv/prefetch.h"
#include "fs/util/shared_buf.h"

/* The first is the last: fuse_file_open() in the kernel's fs/fuse/file.c. */
static void noopen_open(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi)
{
	(void)id;
	(void)fi;
	(void)fuse_reply_err(req, ENOSYS);
}

static int noopen_fetch(
    struct ops_call *o, struct inode *n, struct shared_buf **out)
{
	struct tally_attr told;
	int err;

	handle_last_attr(n, &told);
	handle_tell_pages(n);
	prefetch_read(o->fs, &o->c, n);
	err = handle_fetch(o->fs, &o->c, n, out);
	/* before the next read(2) the kernel is to ask for the size */
	if (!err && (*out)->attr.revision != told.revision)
		ops_doubt_attr(n->id);
	return err;
}

static void noopen_read(fuse_req_t req, fuse_ino_t id, size_t size, off_t off,
    struct fuse_file_info *fi)
{
	size_t at = (size_t)off, len = 0;
	struct shared_buf *pin = NULL;
	struct ops_call o;
	struct inode *n;
	int err;

	(void)fi;
	ops_begin(&o, req);
	err = ops_inode(&o, id, &n);
	if (!err)
		err = noopen_fetch(&o, n, &pin);
	if (!err && at < pin->len)
		len = pin->len - at < size ? pin->len - at : size;
	if (err)
		ops_fail(&o, NULL, "read", err);
	else
		(void)fuse_reply_buf(
		    req, len ? (const char *)pin->p + at : NULL, len);
	shared_buf_unref(pin);
	inode_put(o.fs->inodes, n);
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

void ops_without_open(struct fuse_lowlevel_ops *out)
{
	*out = ops_table;
	out->open = noopen_open;
	out->read = noopen_read;
	out->flock = noopen_flock;
	out->setlk = noopen_setlk;
	out->getlk = noopen_getlk;
	/* they need an open file, and the kernel can do without them */
	out->setattr = NULL;
	out->write = NULL;
	out->flush = NULL;
	out->fsync = NULL;
	out->create = NULL;
	out->poll = NULL;
}
