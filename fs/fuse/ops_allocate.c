// SPDX-License-Identifier: Apache-2.0
/* fallocate(2). The store reserves no space, so every mode is a write: of no
 * bytes at the end of the range, which extends a file but never shortens it, or
 * of zeros. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <linux/falloc.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"

static int write_zeros(
    struct ops_call *o, struct handle *h, uint64_t offset, uint64_t end)
{
	uint8_t *zeros = tally_alloc(FS_IO_BLOCK);
	int err = 0;

	while (!err && offset < end) {
		struct file_write w = {.offset = offset,
		    .bytes = {zeros, MIN(end - offset, (uint64_t)FS_IO_BLOCK)}};

		err = caller_is_interrupted(&o->c) ? TALLY_EINTR
						   : ops_write_file(o, h, &w);
		offset += w.done;
	}
	free(zeros);
	return err;
}

static int allocate(struct ops_call *o, struct handle *h, int mode,
    uint64_t offset, uint64_t end)
{
	const int zeroing = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE;
	struct file_write extension = {
	    .offset = end, .bytes = tally_bytes("", 0)};
	struct inode *n = h->inode;
	struct inode_stat s = {0};
	int err;

	if (!n->ops->truncate || mode & ~(zeroing | FALLOC_FL_KEEP_SIZE))
		return TALLY_ENOTSUP;
	err = mode & zeroing ? n->ops->getattr(o->fs, &o->c, n, &s) : 0;
	/* First, so that a refusal leaves the content unchanged. */
	if (!err && !(mode & FALLOC_FL_KEEP_SIZE))
		err = ops_write_file(o, h, &extension);
	end = MIN(end, (uint64_t)s.st.st_size);
	return err || offset >= end ? err : write_zeros(o, h, offset, end);
}

static void ops_fallocate(fuse_req_t req, fuse_ino_t id, int mode, off_t offset,
    off_t len, struct fuse_file_info *fi)
{
	struct ops_call o;
	struct handle *h = ops_begin_file(&o, req, fi);

	(void)id;
	ops_done(&o, "fallocate", NULL,
	    allocate(&o, h, mode, (uint64_t)offset,
		(uint64_t)offset + (uint64_t)len));
}

void ops_add_allocate(struct fuse_lowlevel_ops *t)
{
	t->fallocate = ops_fallocate;
}
