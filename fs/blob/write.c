// SPDX-License-Identifier: Apache-2.0
/* Writes and truncations of a blob, and the choice of when to commit them. */
#include <config.h>

#include "fs/blob/blob_priv.h"

#include <inttypes.h>
#include <sys/param.h>

#include "fs/blob/chunk_list.h"
#include "fs/blob/incomplete.h"
#include "fs/blob/transfer.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/truncation.h"
#include "fs/core/writeback.h"
#include "fs/kv/cut.h"
#include "fs/kv/entry.h"
#include "fs/supervisor/supervisor.h"

enum {
	RECENT_MS = 1000, /* see prepare_edits() */
	/* The kernel splits a write into pieces of at least this size. */
	SHORT_WRITE_LIMIT = FS_IO_BLOCK - FS_BLOCK,
	BUFFER_UNIT = 1024, /* divides the buffers of stdio, tar and gzip */
	/* The pause that ends a burst of lines. It doubles with each burst, or
	 * a busy logger would fill the disks with a commit for every line. */
	BURST_MIN_MS = 100,
	BURST_MAX_MS = 800,
};

static bool is_recent(tally_msec ms)
{
	return ms && tally_clock_mono_ms() - ms < RECENT_MS;
}

struct space_query {
	struct transfer transfer; /* first, so that it leads to the query */
	struct fs *fs;
	struct remote_blob_space space;
};

static int query_space(struct transfer *t, struct caller *c)
{
	struct space_query *q = (struct space_query *)t;
	int err = remote_blob_space(t->remote, c, &q->space);

	if (!err)
		q->fs->unlimited_ms =
		    q->space.is_unlimited ? tally_clock_mono_ms() : 0;
	return err;
}

/* Load the newest version for a series of edits, and find out how much of them
 * the quota lets the mount buffer. bash writes each line of an argument
 * separately, so the first write of its echo can fit while the rest does not.
 *
 * Programs that copy trees create files with O_EXCL, and do check close(2). For
 * them, the creation has shown a quorum, the feed shows a removal, and a recent
 * answer that there is no quota suffices. */
static int prepare_edits(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	struct space_query q = {
	    .transfer = {.remote = fs->remote, .request = query_space},
	    .fs = fs,
	    .space = {.left = UINT64_MAX}};
	struct tally_attr attr;
	const bool is_new = is_recent(b->created_ms) &&
			    attr_cache_get(fs, n, &attr) &&
			    remote_is_writable(fs->remote);
	bool is_known; /* q.space */
	int err = 0;

	if (is_new) {
		is_known = is_recent(fs->unlimited_ms) ||
			   !transfer_run(&q.transfer, c);
	} else { /* both requests in one round trip */
		transfer_start(&q.transfer);
		err = blob_load(fs, c, n, VERIFY_QUORUM);
		is_known = !err && !transfer_wait(&q.transfer, c);
		transfer_stop(&q.transfer);
	}
	b->created_ms = 0;
	b->is_at_churn_limit = is_known && q.space.is_at_churn_limit;
	b->size_max = is_known && q.space.left < BLOB_SIZE_MAX
			  ? chunk_list_of(b->base).size + q.space.left
			  : UINT64_MAX;
	if (err == TALLY_ESTALE && !n->is_obsolete && n->opens)
		err = 0;
	b->is_checked = !err;
	return err;
}

static int begin_change(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	int err =
	    b->has_failed || entry_has_batch(n) || writeback_is_foreign(c, n)
		? writeback_commit(fs, c, n)
		: 0;

	if (!err && (!b->is_checked || !remote_is_writable(fs->remote)))
		err = prepare_edits(fs, c, n);
	if (!err)
		err = entry_drop_setid(fs, c, n);
	if (!err)
		err = writeback_add(fs, c, n);
	if (!err && !b->pending)
		b->pending = blob_pending_of_base(fs, b);
	return err;
}

bool blob_has_only_truncation(const struct blob *b)
{
	if (!b->is_dirty || !b->edits.truncates)
		return false;
	/* Nothing has been written since, and the file has not grown. */
	return !b->edits.written.count && !b->edits.appends &&
	       !b->edits.min_size;
}

bool blob_has_late_truncation(struct inode *n)
{
	return blob_has_only_truncation(blob_of(n)) &&
	       n->file->truncation.content;
}

bool blob_is_unchecked(struct inode *n)
{
	return blob_of(n)->has_lines || blob_has_late_truncation(n);
}

void blob_keep_followers(struct inode *n)
{
	if (blob_has_late_truncation(n) && !blob_of(n)->commit_id[0])
		blob_of(n)->is_replacement = false;
}

/* Store a late truncation, unless a write through h takes its place. */
static int commit_unless_merged(
    struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;

	if (!blob_has_late_truncation(n))
		return 0;
	if (handle_is_truncating(h) && !cut_precedes_write(fs, c, h))
		return 0;
	blob_keep_followers(n);
	return writeback_commit(fs, c, n);
}

static int write_pending(
    struct fs *fs, struct caller *c, struct inode *n, struct file_write *w)
{
	struct blob *b = blob_of(n);
	uint64_t old_size = pending_size(b->pending);
	uint64_t offset = w->appends ? old_size : w->offset,
		 end = offset + w->bytes.len;
	int err = 0;

	w->done = 0;
	if (end > old_size && end > remote_max_blob(fs->remote))
		return tally_fail(&c->msg, TALLY_ETOOBIG,
		    "a blob is limited to %" PRIu64 " bytes (max_blob_size)",
		    remote_max_blob(fs->remote));
	if (b->is_dirty && end > old_size &&
	    (end > b->size_max || b->is_at_churn_limit))
		err = prepare_edits(fs, c, n); /* there may be space by now */
	if (!err && end > old_size && end > b->size_max)
		err = tally_fail(&c->msg, TALLY_EQUOTA,
		    "the tenant's quota limits this blob to %" PRIu64
		    " bytes; reduce the usage, or raise the limit with `tally limits bytes=NUMBER`",
		    b->size_max);
	/* Overwrites continue, so that a database can be rolled back. */
	if (!err && end > old_size && !n->is_removed && b->is_at_churn_limit)
		err = tally_fail(&c->msg, TALLY_EQUOTA,
		    "the tenant has reached its limit for replaced, deleted and unfinished blobs; "
		    "wait for blobs.grace, or raise the limit with `tally limits churn=NUMBER`");
	if (!err)
		err = pending_write(b->pending, c, offset, w->bytes, &w->done);
	if (err) /* the next write checks again */
		b->is_checked = false;
	if (w->done || (!err && end > old_size))
		edits_write(&b->edits, offset, w->done, w->appends);
	b->edits.is_mapped |= w->is_mapping;
	if (w->done || pending_size(b->pending) != old_size)
		blob_set_dirty(n, true);
	return w->done && !w->is_mapping ? 0 : err;
}

/* To free a buffer, a write may have to store much older changes. */
static int write_renewing(
    struct fs *fs, struct caller *c, struct inode *n, struct file_write *w)
{
	int err = write_pending(fs, c, n, w);

	if (!pending_lacks_base(err) || !blob_of(n)->is_dirty)
		return err;
	err = commit_renew_base(fs, c, n);
	return err ? err : write_pending(fs, c, n, w);
}

void blob_refuse(struct fs *fs, struct handle *h, int err)
{
	struct inode *n = h->inode;
	const struct blob *b = blob_of(n);
	bool is_wanted;

	incomplete_add(fs->incomplete, n->ino, INCOMPLETE_REFUSED, b->base);
	if (!blob_has_only_truncation(b) || !handle_is_truncating(h))
		return;
	/* As in keys/, a refused first write cancels only its own O_TRUNC. */
	inode_lock(n);
	truncation_refuse(fs, n, h, err);
	is_wanted = truncation_is_pending(n);
	inode_unlock(n);
	if (!is_wanted)
		writeback_discard(fs, n, err);
}

/* Return false if w looks like a full buffer, and so is followed by more. To
 * store that alone would let another host append in the middle of a line. */
static bool is_short(const struct file_write *w)
{
	const size_t len = w->bytes.len;

	if (!len || len >= SHORT_WRITE_LIMIT || w->is_mapping)
		return false;
	return len % BUFFER_UNIT || w->bytes.p[len - 1] == '\n';
}

/* Return true if w may come from a shell, which ignores close(2). */
static bool is_line(const struct handle *h, const struct file_write *w)
{
	const struct blob_file *f = h->data;

	if (!is_short(w))
		return false;
	/* With `set -C` or `<>`, a redirection has neither flag. */
	return w->appends || h->flags & O_TRUNC || f->was_closed;
}

/* Store a write that is the only change in the buffer. Its failure is a mere
 * refusal, which need not be reported to any other call. */
static int store_alone(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	const int err = blob_commit(fs, c, n);

	if (!err || err == TALLY_EINTR)
		return err;
	h->record->last_append = 0;
	blob_drop_changes(fs, n);
	writeback_remove(fs, n);
	(void)kernel_attr_recall(fs, n);
	blob_refuse(fs, h, err);
	return err;
}

/* Store the write that has just been buffered, before it returns. */
static int write_through(
    struct fs *fs, struct caller *c, struct handle *h, bool is_alone)
{
	const bool is_sync = h->flags & (O_SYNC | O_DSYNC);
	int err;

	c->is_short_write = true;
	if (is_alone)
		return store_alone(fs, c, h);
	err = blob_settle(fs, c, h, is_sync);
	/* It cannot be separated from earlier lines, so it waits too. */
	return h->inode->file->deferred.is_postponed ? 0 : err;
}

/* Leave the line that h has just written to the end of its burst. */
static void buffer_line(struct fs *fs, struct handle *h)
{
	struct blob_file *f = h->data;
	const tally_msec pause_ms =
	    tally_clock_mono_ms() - (f->busy_until_ms - WRITEBACK_IDLE_MS);

	if (pause_ms > f->burst_ms)
		f->burst_ms = MIN(2 * f->burst_ms, (tally_msec)BURST_MAX_MS);
	blob_of(h->inode)->has_lines = true;
	writeback_hasten(fs, h->inode, f->burst_ms);
}

/* Store the write that has just been buffered, if it must not wait (blob.h). */
static int finish_write(struct fs *fs, struct caller *c, struct handle *h,
    const struct file_write *w, bool is_alone)
{
	struct blob_file *f = h->data;
	const bool is_busy = tally_clock_mono_ms() < f->busy_until_ms;
	int err = 0;

	if (w->appends)
		h->record->last_append = c->request;
	if (!is_busy)
		f->burst_ms = BURST_MIN_MS;
	if (h->flags & (O_SYNC | O_DSYNC) || (is_line(h, w) && !is_busy)) {
		err = write_through(fs, c, h, is_alone);
	} else if (w->done && !h->inode->is_removed) {
		blob_of(h->inode)->is_owed = true;
		if (is_line(h, w))
			buffer_line(fs, h);
	}
	if (!err && is_short(w))
		f->busy_until_ms = tally_clock_mono_ms() + WRITEBACK_IDLE_MS;
	return err;
}

int blob_write(
    struct fs *fs, struct caller *c, struct handle *h, struct file_write *w)
{
	struct inode *n = h->inode;
	struct blob *b = blob_of(n);
	struct pages *pages = &blob_inode_of(n)->pages;
	uint64_t size;
	bool may_grow, is_alone;
	int err;

	/* An earlier worker has stored it, and ended before it could reply. */
	if (w->appends && c->request && c->request == h->record->last_append)
		return 0;
	err = inode_begin_io(c, n);
	if (err)
		return err;
	err = commit_unless_merged(fs, c, h);
	if (!err)
		err = begin_change(fs, c, n);
	is_alone = !b->is_dirty;
	may_grow = !err && !w->is_mapping; /* the kernel serializes these */
	if (may_grow)
		pages_begin_write(n, pages, pending_size(b->pending));
	if (!err)
		err = write_renewing(fs, c, n, w);
	if (!err)
		blob_settle_truncations(n);
	size = may_grow ? pending_size(b->pending) : 0;
	if (!err)
		incomplete_remove(fs->incomplete, n->ino, INCOMPLETE_REFUSED);
	else if (err != TALLY_EINTR)
		blob_refuse(fs, h, err);
	if (!err)
		err = finish_write(fs, c, h, w, is_alone);
	inode_end_io(n);
	if (may_grow)
		pages_end_write(n, pages, size);
	return err;
}

/* Changes keep the base from advancing, but an O_TRUNC must find the newest
 * version. */
static int load_found(struct fs *fs, struct caller *c, struct inode *n)
{
	struct shared_buf *new;
	struct tally_attr attr;
	int err;

	attr_cache_last(n, &attr);
	if (!blob_of(n)->is_dirty || n->is_removed ||
	    attr_is_same_version(&attr, &blob_of(n)->base->attr))
		return 0;
	err = blob_fetch_list(fs, c, n, VERIFY_NOTHING, &new);
	if (!err)
		blob_set_base(n, new, false);
	return err;
}

int blob_begin_replacement(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	int err = entry_has_batch(n) ? writeback_commit(fs, c, n) : 0;

	if (!err)
		err = load_found(fs, c, n);
	if (!err)
		err = writeback_add(fs, c, n);
	if (err)
		return err;
	blob_shrink(
	    fs, n, b->pending ? b->pending : blob_pending_of_base(fs, b), 0);
	b->pending = pending_new(fs->remote, &(struct blob_list){0});
	b->has_failed = b->has_lines = b->is_owed = b->is_in_doubt = false;
	b->commit_id[0] = '\0';
	incomplete_remove(fs->incomplete, n->ino, INCOMPLETE_DISCARDED);
	if (!blob_has_only_truncation(
		b)) /* earlier replacements lose their data */
		blob_settle_truncations(n);
	b->is_replacement = true;
	edits_truncate(&b->edits, 0);
	blob_set_dirty(n, true);
	return 0;
}

int blob_truncate(
    struct fs *fs, struct caller *c, struct inode *n, uint64_t size)
{
	struct blob *b = blob_of(n);
	bool was_removed = n->is_removed;
	int err = writeback_commit(fs, c, n);
	bool supersedes = err != 0;

	if (err && (size || err == TALLY_EINTR))
		return err;
	if (supersedes) /* truncating to 0 must work over the quota */
		blob_drop_changes(fs, n);
	err = begin_change(fs, c, n);
	if (!err && n->is_removed && !was_removed)
		err = TALLY_ESTALE; /* the caller may have meant the name */
	if (!err && size < pending_size(b->pending))
		blob_shrink(fs, n, blob_pending_of_base(fs, b), size);
	if (!err)
		err = pending_resize(b->pending, c, size);
	if (!err) {
		edits_truncate(&b->edits, size);
		blob_set_dirty(n, true);
		err = blob_commit(fs, c, n);
	}
	if (!err && !size)
		incomplete_remove(fs->incomplete, n->ino, INCOMPLETE_DISCARDED);
	if (err && supersedes) {
		writeback_discard(fs, n, err);
	} else if (err && !was_removed) {
		blob_drop_changes(fs, n);
		writeback_remove(fs, n);
	}
	return err;
}
