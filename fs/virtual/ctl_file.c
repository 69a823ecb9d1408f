// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/ctl_file.h"

#include <stdlib.h>

#include "base/mem.h"
#include "fs/core/handle.h"
#include "fs/supervisor/supervisor.h"
#include "fs/virtual/ctl.h"
#include "fs/virtual/virtual.h"

struct ctl_file {
	struct ctl_session *session;
	_Atomic uint64_t writer; /* file_write.owner of the last write */
};

static int file_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	const struct ctl_file *f = h->data;

	(void)fs;
	(void)c;
	(void)offset;
	ctl_read(f->session, len, &out->buf);
	return 0;
}

static int file_write(
    struct fs *fs, struct caller *c, struct handle *h, struct file_write *w)
{
	struct ctl_file *f = h->data;
	int err = ctl_write(fs, c, f->session, w->bytes, &w->done);

	f->writer = w->owner;
	h->record->unstored = ctl_is_midway(f->session);
	h->line_session = h->record->unstored ? c->fence.session : 0;
	h->line_job = h->record->unstored ? c->fence.job : 0;
	return err;
}

/* Other processes may close their copies while the writer is in a batch. */
static int file_flush(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t owner)
{
	const struct ctl_file *f = h->data;

	return owner == f->writer ? ctl_flush(fs, c, f->session) : 0;
}

static void file_free(struct handle *h)
{
	struct ctl_file *f = h->data;

	ctl_session_free(f->session);
	free(f);
}

static const struct file_ops ctl_file_ops = {
    .read = file_read,
    .write = file_write,
    .flush = file_flush,
    .free = file_free,
    .acts_as_opener = true,
    .reports_errors = true,
};

static int ctl_open(struct fs *fs, struct caller *c, struct handle *h)
{
	struct ctl_file *f;

	if (!handle_is_writable(h)) /* it shows the usage */
		return virtual_file_ops.open(fs, c, h);
	f = h->data = tally_new(struct ctl_file);
	f->session =
	    ctl_session_new(h->inode->row, (h->flags & O_ACCMODE) == O_RDWR);
	h->ops = &ctl_file_ops;
	h->is_stream = true;
	return 0;
}

static int ctl_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	return virtual_file_ops.getattr(fs, c, n, out);
}

/* A truncation is accepted, and has no effect. */
static int ctl_setattr(struct fs *fs, struct caller *c, struct inode *n,
    const struct remote_setattr *s)
{
	(void)fs;
	(void)c;
	(void)n;
	return s->set == REMOTE_SET_SIZE ? 0 : TALLY_EPERM;
}

const struct inode_ops ctl_ops = {
    .getattr = ctl_getattr,
    .setattr = ctl_setattr,
    .open = ctl_open,
};
