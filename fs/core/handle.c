// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/handle.h"

#include <stdlib.h>

#include "base/mem.h"
#include "fs/core/attr_cache.h"
#include "fs/core/barrier.h"
#include "fs/core/writeback.h"
#include "fs/supervisor/supervisor.h"

static struct handle *handle_new(
    struct fs *fs, struct inode *n, struct supervisor_handle *record)
{
	struct handle *h = tally_new(struct handle);

	h->inode = inode_ref(fs->inodes, n);
	h->record = record;
	h->flags = record->flags;
	h->appends = record->flags & O_APPEND;
	h->view = record->view;
	h->position_ms = tally_clock_mono_ms();
	h->uid = record->uid;
	h->gid = record->gid;
	list_init(&h->link);
	list_init(&h->barrier_link);
	list_init(&h->closing_link);
	return h;
}

void handle_attach(struct handle *h)
{
	inode_lock(h->inode);
	if (list_empty(&h->link)) {
		list_add_tail(&h->inode->file->handles, &h->link);
		h->inode->opens++;
	}
	inode_unlock(h->inode);
}

/* Beyond the supervisor's limit, a handle does not survive a crash. */
static void free_record(struct supervisor_handle *record, bool is_private)
{
	if (is_private)
		free(record);
	else
		supervisor_handle_free(record);
}

int handle_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct supervisor_handle *record, struct handle **out)
{
	struct supervisor_handle *r = record ? record : supervisor_handle_new();
	bool is_private = !r;
	struct handle *h;
	int err;

	if (is_private)
		r = tally_new(struct supervisor_handle);
	if (!record)
		*r = (struct supervisor_handle){.inode = n->id,
		    .flags = flags,
		    .view = c->view,
		    .uid = c->uid,
		    .gid = c->gid};
	h = handle_new(fs, n, r);
	h->flags = fs->is_sync ? flags | O_SYNC : flags;
	h->session = flags & O_TRUNC ? c->fence.session : 0;
	h->job = flags & O_TRUNC ? c->fence.job : 0;
	h->job_uid = c->fence.job_uid;
	h->truncator.grants = fs->grants;
	h->has_private_record = is_private;
	err = n->ops->open ? n->ops->open(fs, c, h) : TALLY_EPERM;
	if (err) {
		handle_free(fs, h);
		if (!record)
			free_record(r, is_private);
		return err;
	}
	if (h->ops->acts_as_opener && c->groups)
		h->groups = tally_strdup(c->groups);
	atomic_thread_fence(memory_order_release);
	if (!record)
		r->fh = supervisor_number(h);
	handle_attach(h);
	barrier_add(fs->barrier, h);
	*out = h;
	return 0;
}

static int lost_fsync(struct fs *fs, struct caller *c, struct handle *h)
{
	(void)fs;
	(void)h;
	return tally_fail(&c->msg, TALLY_EIO,
	    "tallyfs was restarted while this file was open and its buffered state was lost; reopen it");
}

static int lost_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	(void)offset;
	(void)len;
	(void)out;
	return lost_fsync(fs, c, h);
}

static int lost_write(
    struct fs *fs, struct caller *c, struct handle *h, struct file_write *w)
{
	(void)w;
	return lost_fsync(fs, c, h);
}

static int lost_flush(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t owner)
{
	(void)owner;
	return lost_fsync(fs, c, h);
}

struct handle *handle_open_lost(
    struct fs *fs, struct inode *n, struct supervisor_handle *record)
{
	static const struct file_ops lost_ops = {.read = lost_read,
	    .write = lost_write,
	    .flush = lost_flush,
	    .fsync = lost_fsync};
	struct handle *h = handle_new(fs, n, record);

	h->ops = &lost_ops;
	record->unstored = true;
	handle_attach(h);
	return h;
}

void handle_free(struct fs *fs, struct handle *h)
{
	struct inode *n = h->inode;

	barrier_remove(fs->barrier, h);
	inode_lock(n);
	n->opens -= !list_empty(&h->link);
	list_del(&h->link);
	inode_unlock(n);
	if (h->ops && h->ops->free)
		h->ops->free(h);
	shared_buf_unref(h->snapshot);
	free(h->groups);
	free(h);
	inode_put(fs->inodes, n);
}

void handle_release(struct fs *fs, struct caller *c, struct handle *h)
{
	struct supervisor_handle *record = h->record;
	bool is_private = h->has_private_record;
	int err = h->ops->release ? h->ops->release(fs, c, h) : 0;

	if (err)
		writeback_report(fs, c, h->inode, err);
	handle_free(fs, h);
	free_record(record, is_private);
}

static const char *loss_text(int err)
{
	if (err == TALLY_EQUOTA)
		return "the tenant has reached a limit; see `tally limits`";
	return err == TALLY_EFULL
		   ? "a disk or the store is full; see `tally status`"
		   : tally_err_text(err);
}

int handle_check(struct caller *c, struct handle *h, bool clear)
{
	int err;

	if (h->inode->is_obsolete)
		return tally_fail(&c->msg, TALLY_ESTALE,
		    "the store was rolled back while this file was open; reopen it");
	inode_lock(h->inode);
	err = h->error;
	if (clear && !err)
		err = h->sync_error;
	if (clear)
		h->error = h->sync_error = 0;
	inode_unlock(h->inode);
	return err ? tally_fail(&c->msg, err,
			 "earlier writes to this file could not be stored: %s",
			 loss_text(err))
		   : 0;
}

void handle_record_result(struct handle *h, const struct file_write *w, int err)
{
	const bool may_roll_back = (h->flags & O_ACCMODE) == O_RDWR;

	inode_lock(h->inode);
	if (w)
		h->appends = w->appends;
	if (w && !err)
		h->writer = w->owner;
	if ((h->appends || may_roll_back) && err && err == h->error) {
		if (w && (!h->appends || (h->writer && h->writer != w->owner)))
			h->sync_error = err;
		h->has_resumed = !h->appends;
		h->error = 0;
	}
	inode_unlock(h->inode);
}

int handle_check_close(
    struct caller *c, struct handle *h, uint64_t owner, int err)
{
	bool must_report, is_last_report;

	inode_lock(h->inode);
	must_report = !h->appends;
	is_last_report = h->has_resumed && !h->error;
	/* A process that has merely inherited a log has lost nothing, and must
	 * not consume the report that is due to the writer. */
	if (!h->writer || h->writer == owner) {
		must_report |= !h->has_failed_close;
		h->has_failed_close = h->error != 0;
		h->writer = 0;
	}
	inode_unlock(h->inode);
	if (err || !must_report || h->inode->is_obsolete)
		return err;
	return handle_check(c, h, is_last_report);
}

void handle_record_unstored(struct handle *h)
{
	h->record->unstored = h->inode->file->deferred.since_ms || h->error ||
			      h->truncation == TRUNC_PENDING ||
			      h->truncation == TRUNC_REFUSED;
}

bool handle_is_truncating(const struct handle *h)
{
	bool is_truncating;

	inode_lock(h->inode);
	is_truncating = h->truncation == TRUNC_PENDING;
	inode_unlock(h->inode);
	return is_truncating;
}

bool handle_has_reader(struct inode *n)
{
	bool found = false;

	inode_lock(n);
	handle_each(h, n)
	{
		found |= (h->flags & O_ACCMODE) != O_WRONLY;
	}
	inode_unlock(n);
	return found;
}

const struct handle *handle_find_writer(const struct inode *n)
{
	handle_each(h, n)
	{
		if (handle_is_writable(h))
			return h;
	}
	return NULL;
}

bool handle_reads_old_generation(const struct handle *h)
{
	const uint64_t present = attr_generation(&h->inode->attr.last);

	if (!h->snapshot || h->is_outdated || handle_is_writable(h))
		return false;
	if (attr_generation(&h->snapshot->attr) == present)
		return false;
	if (h->inode->space == SPACE_BLOBS || h->may_be_mapped)
		return true;
	if (h->position < READ_ALL)
		return true;
	/* A reader that has finished a value follows its size. */
	return h->inode->is_superseded && h->inode->attr.is_held;
}

uint64_t handle_writer_views(struct inode *n)
{
	uint64_t views = 0;

	handle_each(h, n)
	{
		if (handle_is_writable(h))
			views |= inode_view_bit(h->view);
	}
	return views;
}

uint64_t handle_present_views(struct inode *n)
{
	uint64_t views = 0;

	handle_each(h, n)
	{
		if (!handle_reads_old_generation(h))
			views |= UINT64_C(1) << h->view;
	}
	return views;
}

void handle_set_position(struct handle *h, enum handle_position to)
{
	enum { ANY_READ = 1 << READ_MIDDLE | 1 << READ_ALL | 1 << READ_EOF };
	static const unsigned allowed[] = {
	    [READ_NOTHING] = ANY_READ,
	    [READ_MIDDLE] = ANY_READ,
	    [READ_ALL] = ANY_READ,
	    [READ_EOF] = ANY_READ | 1 << READ_FOLLOWING,
	    [READ_FOLLOWING] = ANY_READ | 1 << READ_FOLLOWING,
	};

	tally_assert(allowed[h->position] & 1U << to);
	if (h->position != to)
		h->position_ms = tally_clock_mono_ms();
	h->position = to;
	h->record->position = (uint8_t)to;
}

void handle_set_mapped(struct handle *h)
{
	h->may_be_mapped = h->record->may_be_mapped = true;
}

void handle_set_snapshot(struct handle *h, struct shared_buf *buf)
{
	struct shared_buf *old = h->snapshot;

	if (old != buf && h->position >= READ_ALL)
		handle_set_position(h, READ_MIDDLE);
	h->keeps_old = h->keeps_old && old == buf;
	h->began_inside = h->began_inside && old == buf;
	h->snapshot = shared_buf_ref(buf);
	h->record->resume_point =
	    buf && h->position < READ_EOF && !handle_is_writable(h)
		? buf->attr.revision
		: 0;
	shared_buf_unref(old);
}

int handle_read_snapshot(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct file_data *out)
{
	(void)fs;
	inode_lock(h->inode);
	out->shared = shared_buf_ref(h->snapshot);
	if (out->shared)
		out->bytes = shared_buf_slice(out->shared, offset, len);
	if (h->position == READ_NOTHING)
		h->began_inside = offset && out->bytes.len;
	else if (!out->bytes.len || offset + len >= out->shared->len)
		h->began_inside = false;
	/* The pages that the kernel requests do not show the position. */
	if (c->fills_pages)
		handle_set_position(
		    h, h->position >= READ_ALL ? READ_ALL : READ_MIDDLE);
	else if (!out->bytes.len)
		handle_set_position(
		    h, h->position >= READ_EOF ? READ_FOLLOWING : READ_EOF);
	else
		handle_set_position(h,
		    offset + len >= out->shared->len ? READ_ALL : READ_MIDDLE);
	handle_set_snapshot(h, h->snapshot);
	inode_unlock(h->inode);
	return 0;
}
