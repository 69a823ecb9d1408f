// SPDX-License-Identifier: Apache-2.0
/* Serves a read from the stored version or the buffer. */
#include <config.h>

#include "fs/blob/blob_priv.h"

#include "fs/blob/chunk_list.h"
#include "fs/blob/position.h"
#include "fs/blob/reader.h"
#include "fs/core/overwrite.h"

static int read_base(struct caller *c, struct handle *h, uint64_t offset,
    size_t len, struct file_data *out)
{
	const struct blob_file *f = h->data;
	struct blob *b = blob_of(h->inode);
	struct blob_inode *cached = blob_inode_of(h->inode);
	struct shared_buf *base;
	struct blob_list list;
	int err;

	inode_lock(h->inode);
	base = shared_buf_ref(h->snapshot ? h->snapshot : b->base);
	/* The kernel has dropped older pages when it opened h. */
	if (h->uses_pages && !h->snapshot && f->generation == b->generation)
		cached->paged_generation = b->generation;
	inode_unlock(h->inode);
	list = chunk_list_of(base);
	err = reader_read(f->reader, c, &list, offset, len, out);
	shared_buf_unref(base);
	return err;
}

/* The I/O lock is held. */
static int read_pending(struct caller *c, struct handle *h, uint64_t offset,
    size_t len, struct file_data *out)
{
	const struct blob_file *f = h->data;
	struct pending *d = blob_of(h->inode)->pending;
	struct blob_list list;

	/* The pending upload would fetch whole chunks. */
	if (pending_is_stored(d, offset, len, &list))
		return reader_read(f->reader, c, &list, offset, len, out);
	return pending_read(d, c, offset, len, &out->buf);
}

static int read_once(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	struct inode *n = h->inode;
	struct blob *b = blob_of(n);
	struct pages *pages = &blob_inode_of(n)->pages;
	bool is_present, uses_pending;
	int err = blob_update(fs, c, n, false);

	if (h->uses_pages)
		pages_begin_read(n, pages);
	inode_lock(n);
	is_present = !h->snapshot;
	uses_pending = (b->is_dirty && is_present) || handle_is_writable(h);
	inode_unlock(n);
	if (err)
		return err;
	if (uses_pending) {
		err = inode_begin_io_or(c, n, TALLY_EAGAIN);
		if (err)
			return err;
		uses_pending = b->pending != NULL;
		if (uses_pending)
			err = read_pending(c, h, offset, len, out);
		inode_end_io(n);
	}
	if (!err && !uses_pending)
		err = read_base(c, h, offset, len, out);
	if (!err && h->uses_pages && is_present)
		pages_end_read(c, n, pages, offset, len, out);
	return err;
}

int blob_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	const bool is_reader = !handle_is_writable(h);
	int err;

	/* The kernel's reads of pages have been preceded by a GETATTR. */
	if (is_reader && !h->uses_pages && !c->fills_pages) {
		overwrite_release_idle(fs, c, h->inode);
		if (offset == 0)
			overwrite_rewind(fs, h);
	}
	if (is_reader)
		position_begin_read(c, h, offset, len);
	err = read_once(fs, c, h, offset, len, out);
	if (err == TALLY_EACCES) {
		err = blob_renew_grants(fs, c, h->inode);
		tally_buf_reset(&out->buf);
		if (!err)
			err = read_once(fs, c, h, offset, len, out);
	}
	if (!err && is_reader && offset == 0)
		position_see_head(
		    h, out->shared ? out->bytes : tally_buf_bytes(&out->buf));
	return err;
}
