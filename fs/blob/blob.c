// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/blob.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fs/blob/blob_priv.h"
#include "fs/blob/chunk_list.h"
#include "fs/blob/edits.h"
#include "fs/blob/incomplete.h"
#include "fs/blob/pages.h"
#include "fs/blob/position.h"
#include "fs/blob/reader.h"
#include "fs/blob/chunk_keepalive.h"
#include "fs/core/attr_cache.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/removals.h"
#include "fs/core/truncation.h"
#include "fs/core/writeback.h"
#include "fs/kv/entry.h"
#include "fs/supervisor/supervisor.h"

/* An inode can change its file, so these numbers are unique in the process. */
static uint64_t next_generation(void)
{
	static _Atomic uint64_t last;

	return ++last;
}

struct blob *blob_of(struct inode *n)
{
	struct blob *b;

	inode_lock(n);
	if (!n->file->data) {
		b = n->file->data = tally_new(struct blob);
		b->generation = next_generation();
	}
	b = n->file->data;
	inode_unlock(n);
	return b;
}

struct blob_inode *blob_inode_of(struct inode *n)
{
	struct blob_inode *cached;

	inode_lock(n);
	if (!n->data)
		n->data = tally_new(struct blob_inode);
	cached = n->data;
	inode_unlock(n);
	return cached;
}

static void blob_free_inode(struct inode *n)
{
	struct blob_inode *cached = n->data;

	if (cached)
		pending_free(cached->pages.previous);
	free(cached);
}

static void blob_free(void *data)
{
	struct blob *b = data;

	shared_buf_unref(b->base);
	pending_free(b->pending);
	edits_reset(&b->edits);
	free(b);
}

unsigned blob_count_writers(struct inode *n)
{
	unsigned count = 0;

	inode_lock(n);
	handle_each_of_file(h, n)
	{
		count += handle_is_writable(h);
	}
	inode_unlock(n);
	return count;
}

/* --- versions, with the I/O lock held */

int blob_fetch_list(struct fs *fs, struct caller *c, struct inode *n,
    enum verify verify, struct shared_buf **out)
{
	int err = entry_read(
	    fs, c, n, blob_of(n)->base, verify == VERIFY_QUORUM, out);

	if (err)
		return err;
	err = chunk_list_check(c, *out);
	if (err) {
		shared_buf_unref(*out);
		*out = NULL;
	}
	return err;
}

/* Return true if the reader h keeps b's base when another client replaces it
 * with new. The file lock is held. */
static bool keeps_base(
    const struct handle *h, const struct blob *b, const struct shared_buf *new)
{
	/* Beside a writer, it could not have its old size. */
	if (!h->inode->is_superseded || handle_find_writer(h->inode))
		return false;
	/* It has been reading the buffer, and cannot go back. */
	if (b->is_dirty)
		return false;
	if (!h->is_outdated)
		return true;
	/* The only change was made after its lock had been granted. */
	return new->attr.version == b->base->attr.version + 1 &&
	       new->attr.revision > b->locked_revision;
}

void blob_set_base(
    struct inode *n, struct shared_buf *new, bool has_new_content)
{
	struct blob *b = blob_of(n);
	struct shared_buf *old = b->base;
	const bool is_replaced =
	    old && attr_generation(&old->attr) != attr_generation(&new->attr);

	inode_lock(n);
	tally_assert(n->file->io_busy);
	handle_each_of_file(h, n)
	{
		if (handle_is_writable(h) || h->snapshot)
			continue;
		if (is_replaced && keeps_base(h, b, new))
			h->snapshot = shared_buf_ref(old);
		else
			h->record->resume_point = new->attr.revision;
		h->is_outdated = false;
	}
	b->base = new;
	if (has_new_content)
		b->generation = next_generation();
	inode_unlock(n);
	shared_buf_unref(old);
}

int blob_set_base_to_list(struct inode *n, const struct blob_list *list,
    const struct tally_attr *attr)
{
	struct shared_buf *new;
	struct tally_buf buf = tally_buf(SIZE_MAX);

	blob_list_encode(list, &buf);
	new = shared_buf_new(&buf);
	if (!new)
		return TALLY_ENOMEM;
	new->attr = *attr;
	blob_set_base(n, new, false);
	return 0;
}

static void drop_pending(struct blob *b)
{
	pending_free(b->pending);
	b->pending = NULL;
}

struct pending *blob_pending_of_base(struct fs *fs, const struct blob *b)
{
	struct blob_list list = chunk_list_of(b->base);

	return pending_new(fs->remote, &list);
}

static void shrink_sibling(struct inode *n, void *size)
{
	pages_limit_safe_size(n, &blob_inode_of(n)->pages, *(uint64_t *)size);
}

void blob_shrink(
    struct fs *fs, struct inode *n, struct pending *old, uint64_t size)
{
	pages_shrink(n, &blob_inode_of(n)->pages, old, size);
	inode_each_other(fs->inodes, n, shrink_sibling, &size);
}

/* Drop n's pages after a change that the kernel cannot detect. */
static void drop_pages(struct inode *n, void *unused)
{
	(void)unused;
	pages_drop(n, &blob_inode_of(n)->pages);
}

/* Make new, whose reference is taken over, the base of a blob
 * without changes. */
static void install(struct fs *fs, struct inode *n, struct shared_buf *new)
{
	struct blob *b = blob_of(n);
	const bool differs = !chunk_list_eq(b->base, new);
	const bool looks_same = b->base &&
				b->base->attr.size == new->attr.size &&
				b->base->attr.mtime_ns == new->attr.mtime_ns;

	if (b->is_dirty) {
		shared_buf_unref(new);
		return;
	}
	if (differs)
		drop_pending(b);
	if (b->base && new->attr.size < b->base->attr.size)
		blob_shrink(fs, n, blob_pending_of_base(fs, b), new->attr.size);
	blob_set_base(n, new, differs);
	if (differs && looks_same) { /* as by rsync --inplace */
		drop_pages(n, NULL);
		inode_each_other(fs->inodes, n, drop_pages, NULL);
	}
}

/* Like install(), for a version that was current after that many grants. */
static void install_current(
    struct fs *fs, struct inode *n, struct shared_buf *new, uint64_t grants)
{
	struct blob *b = blob_of(n);

	install(fs, n, new);
	inode_lock(n);
	b->grants = grants;
	inode_unlock(n);
}

int blob_load(
    struct fs *fs, struct caller *c, struct inode *n, enum verify verify)
{
	uint64_t grants = fs->grants;
	struct shared_buf *new;
	int err = blob_fetch_list(fs, c, n, verify, &new);

	if (!err)
		install_current(fs, n, new, grants);
	return err;
}

/* --- committing, with the I/O lock held */

void blob_set_dirty(struct inode *n, bool is_dirty)
{
	struct blob *b = blob_of(n);

	inode_lock(n);
	b->is_dirty = is_dirty;
	if (is_dirty) {
		b->size = pending_size(b->pending);
		/* A new mtime makes the kernel drop its pages. */
		b->mtime_ns = MAX(tally_clock_real_ns(), b->mtime_ns + 1);
		b->generation = next_generation();
	}
	inode_unlock(n);
}

void blob_settle_truncations(struct inode *n)
{
	inode_lock(n);
	truncation_settle(n, NULL, false);
	inode_unlock(n);
}

static void end_edits(struct inode *n)
{
	struct blob *b = blob_of(n);

	blob_set_dirty(n, false);
	edits_reset(&b->edits);
	b->is_replacement = b->has_lines = false;
	b->is_checked = b->has_failed = b->is_owed = b->is_in_doubt = false;
	b->commit_id[0] = '\0';
	blob_settle_truncations(n);
}

void blob_drop_changes(struct fs *fs, struct inode *n)
{
	struct blob *b = blob_of(n);

	if (b->is_dirty)
		blob_set_dirty(n, true); /* for the page cache */
	end_edits(n);
	drop_pending(b);
	entry_discard_batch(fs, n);
}

static void blob_discard(struct fs *fs, struct inode *n)
{
	const struct blob *b = blob_of(n);

	if (b->is_dirty && !n->is_removed)
		incomplete_add(
		    fs->incomplete, n->ino, INCOMPLETE_DISCARDED, b->base);
	blob_drop_changes(fs, n);
}

/* A removed or refused blob lives on in its pending upload, whose chunks must
 * not be collected. */
static void retain_chunks(struct fs *fs, struct caller *c, struct blob *b)
{
	struct blob_list list;
	int err = pending_upload(b->pending, c, &list);

	if (!err && list.n)
		err = remote_chunks_retain(fs->remote, c, &list);
	(void)err; /* the timer tries again */
}

static int fail_removed(struct caller *c)
{
	return tally_fail(&c->msg, TALLY_EIO,
	    "another client removed this blob before the data written to it was stored");
}

/* On a disk, the other client would have seen the data before removing it. */
static void report_removal(struct fs *fs, struct caller *c, struct inode *n)
{
	inode_lock(n);
	handle_each_of_file(h, n)
	{
		if (h->data && handle_is_writable(h))
			((struct blob_file *)h->data)->has_lost = true;
	}
	inode_unlock(n);
	writeback_report(fs, c, n, fail_removed(c));
	writeback_fail_job(fs, n, TALLY_EIO);
}

/* A removal through this mount loses nothing that its processes could miss. */
static void blob_retain(struct fs *fs, struct caller *c, struct inode *n)
{
	(void)fs;
	(void)c;
	blob_of(n)->is_owed = false;
	/* The response to a rename does not show that the blob is gone. */
	blob_of(n)->is_checked = false;
}

/* This mount has changed the attributes of n to attr. If
 * that is the only change since the base, its chunk list is still current. It
 * need not be read again, and the next commit need not conflict. */
static void blob_keep_content(struct inode *n, const struct tally_attr *attr)
{
	const struct shared_buf *base = blob_of(n)->base;
	struct blob_list list;

	if (!base || inode_is_stale(n) || blob_of(n)->commit_id[0])
		return;
	if (attr->ino != base->attr.ino ||
	    attr->version != base->attr.version + 1)
		return;
	list = chunk_list_of(base);
	/* Without memory, the old base remains and is found to be outdated. */
	(void)blob_set_base_to_list(n, &list, attr);
}

/* Keep the changes of a removed blob for its handles, instead of committing
 * them. */
static void keep_removed(
    struct fs *fs, struct caller *c, struct inode *n, struct blob *b)
{
	if (b->is_owed && !removals_contain(fs->removals, n->ino))
		report_removal(fs, c, n);
	b->is_owed = false;
	/* Only a single chunk without a base is sure to be in memory. */
	if (c->is_job &&
	    (b->size > BLOB_CHUNK || (b->base && b->base->attr.size)))
		retain_chunks(fs, c, b);
	b->has_failed = false;
	entry_discard_batch(fs, n);
}

int blob_commit(struct fs *fs, struct caller *c, struct inode *n)
{
	struct blob *b = blob_of(n);
	int err = b->is_dirty && !n->is_removed ? commit_pending(fs, c, n) : 0;

	if (b->is_dirty && n->is_removed && !n->is_obsolete &&
	    file_count_opens(n)) {
		keep_removed(fs, c, n, b);
		return 0;
	}
	if (b->is_dirty && n->is_obsolete)
		return TALLY_ESTALE;
	if (err)
		fs->unlimited_ms = 0;
	if (c->is_job && (err == TALLY_EFULL || err == TALLY_EQUOTA))
		retain_chunks(fs, &(struct caller){.is_job = true}, b);
	b->has_failed = err && !n->is_removed;
	if (b->has_failed)
		return b->is_in_doubt && err != TALLY_EINTR ? TALLY_EUNKNOWN
							    : err;
	if (b->is_dirty) {
		end_edits(n);
		(void)kernel_attr_recall(fs, n);
	}
	if (!blob_count_writers(n))
		drop_pending(b);
	return entry_commit_batch(fs, c, n);
}

int blob_settle(struct fs *fs, struct caller *c, struct handle *h, bool is_sync)
{
	const struct blob_file *f = h->data;
	int err = is_sync ? writeback_settle(fs, c, h->inode)
			  : writeback_close(fs, c, h->inode);

	return !err && f->has_lost ? fail_removed(c) : err;
}

static int blob_fsync(struct fs *fs, struct caller *c, struct handle *h)
{
	int err = inode_begin_io_or(c, h->inode, TALLY_EUNKNOWN);

	if (err)
		return err;
	err = blob_settle(fs, c, h, true);
	inode_end_io(h->inode);
	return err;
}

static int blob_check_complete(struct fs *fs, struct caller *c, struct inode *n)
{
	struct shared_buf *list = NULL;
	bool is_incomplete = incomplete_has(fs->incomplete, n->ino, NULL);

	if (is_incomplete && !entry_read(fs, c, n, NULL, true, &list))
		is_incomplete = incomplete_has(fs->incomplete, n->ino, list);
	shared_buf_unref(list);
	return is_incomplete
		   ? tally_fail(&c->msg, TALLY_EIO,
			 "data written to this blob could not be stored, so it cannot replace another file; write it again")
		   : 0;
}

/* --- reading */

/* Return true if the attributes of a blob in use show a newer version than its
 * base. The file lock is held. */
static bool has_outdated_base(const struct inode *n, const struct blob *b)
{
	if ((!n->opens && !b->is_dirty) || !b->base)
		return false;
	return b->base->attr.revision < n->attr.last.revision;
}

/* Like blob_load(), but without a request if the feed shows no change up to the
 * last lock. A database takes a lock for every query. */
static int load_if_changed(struct fs *fs, struct caller *c, struct inode *n)
{
	struct shared_buf *base = blob_of(n)->base;
	const uint64_t grants = fs->grants;
	struct tally_attr unused;

	if (!base || !attr_cache_get(fs, n, &unused) ||
	    !attr_cache_was_current(fs, n, &base->attr, fs->granted_revision))
		return blob_load(fs, c, n, VERIFY_NOTHING);
	install_current(fs, n, shared_buf_ref(base), grants);
	return 0;
}

/* Show other clients' changes beneath n's buffered writes. A large buffer waits
 * for its commit, or each stat(2) could upload it again.
 * The I/O lock is held. */
static void try_update_base(
    struct fs *fs, const struct caller *c, struct inode *n)
{
	const struct blob *b = blob_of(n);
	struct caller impatient = *c;
	int err;

	if (edits_span(&b->edits, b->size) > BLOB_CHUNK)
		return;
	impatient.no_wait = true;
	err = commit_update_base(fs, &impatient, n);
	(void)err; /* the commit reports it */
}

int blob_update(
    struct fs *fs, struct caller *c, struct inode *n, bool compares_attr)
{
	const struct blob *b;
	bool is_locked, is_outdated;
	int err;

	inode_lock(n);
	b = n->file->data;
	is_outdated = b && compares_attr && has_outdated_base(n, b);
	is_locked = b && b->base && (n->opens || b->is_dirty) &&
		    b->grants != fs->grants;
	inode_unlock(n);
	if ((!is_locked && !is_outdated) || n->is_removed)
		return 0;
	err = inode_begin_io_or(c, n, TALLY_EAGAIN);
	if (err)
		return err;
	if (!blob_of(n)->is_dirty)
		err = load_if_changed(fs, c, n);
	else if (is_locked)
		err = commit_update_base(fs, c, n);
	else
		try_update_base(fs, c, n);
	inode_end_io(n);
	return n->is_removed ? 0 : err;
}

static void blob_advance(struct fs *fs, struct handle *h)
{
	struct blob *b = h->inode->file->data;

	b->locked_revision = remote_seen_revision(fs->remote);
	h->is_outdated = true;
	shared_buf_unref(h->snapshot);
	h->snapshot = NULL;
	b->grants = 0; /* so that the next call loads the base for it */
}

static void blob_refresh(struct fs *fs, struct caller *c, struct handle *locked)
{
	inode_lock(locked->inode);
	blob_advance(fs, locked);
	inode_unlock(locked->inode);
	entry_revalidate(fs, c, locked->inode);
}

/* --- opening and closing */

/* A truncation without data waits for the last close of its handle. */
static int commit_on_close(
    struct fs *fs, struct caller *c, struct handle *h, bool is_release)
{
	struct inode *n = h->inode;

	entry_end_batching(n);
	if (blob_has_only_truncation(blob_of(n)) && !entry_has_batch(n) &&
	    (!handle_is_truncating(h) || !is_release))
		return 0;
	blob_keep_followers(n);
	return blob_settle(fs, c, h, false);
}

static int blob_flush(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t owner)
{
	struct blob_file *f = h->data;
	int err = inode_begin_io_or(c, h->inode, TALLY_EUNKNOWN);

	(void)owner;
	if (err)
		return err;
	f->was_closed = true;
	f->busy_until_ms = 0;
	err = commit_on_close(fs, c, h, false);
	inode_end_io(h->inode);
	return err;
}

/* close(2) does not wait for a release, so the buffer may be the next writer's.
 * Return true if it has h's own truncation, or no other close(2) would store
 * it. */
static bool is_due_at_release(const struct handle *h)
{
	struct inode *n = h->inode;

	return handle_is_truncating(h) || blob_count_writers(n) <= 1 ||
	       blob_of(n)->edits.is_mapped;
}

static int blob_release(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct blob *b = blob_of(n);
	struct pages *pages = &blob_inode_of(n)->pages;
	int err;

	if (pages->previous_ms && n->opens == 1 && !inode_begin_io(c, n)) {
		pages_shrink(n, pages, NULL, UINT64_MAX);
		inode_end_io(n);
	}
	if (!handle_is_writable(h) && !n->is_removed)
		return 0;
	err = inode_begin_io(c, n);
	if (err)
		return err;
	if (is_due_at_release(h))
		(void)commit_on_close(fs, c, h, true);
	if (n->is_removed ? file_count_opens(n) == 1
			  : blob_count_writers(n) == 1 && !b->is_dirty) {
		blob_discard(fs, n);
		writeback_remove(fs, n);
		(void)kernel_attr_recall(fs, n);
	}
	inode_end_io(n);
	return 0; /* writeback_commit() has reported a failure */
}

static struct shared_buf *list_of_handle(struct handle *h)
{
	const struct blob *b = blob_of(h->inode);
	struct shared_buf *list;

	inode_lock(h->inode);
	list = shared_buf_ref(h->snapshot ? h->snapshot : b->base);
	inode_unlock(h->inode);
	return list;
}

static void blob_free_handle(struct handle *h)
{
	struct blob_file *f = h->data;

	chunk_keepalive_remove(&f->retained);
	reader_free(f->reader);
	free(f);
}

static const struct file_ops blob_file_ops = {
    .read = blob_read,
    .write = blob_write,
    .refuse = blob_refuse,
    .flush = blob_flush,
    .fsync = blob_fsync,
    .release = blob_release,
    .free = blob_free_handle,
};

/* Give the reader h the old generation. kept is its chunk list, or NULL. */
static int open_superseded(struct handle *h, struct shared_buf *kept)
{
	if (!kept)
		return h->inode->opens ? 0 : TALLY_ESTALE;
	h->snapshot = shared_buf_ref(kept);
	return 0;
}

/* Find the content of a removed blob. kept is its last chunk list, or NULL. */
static int open_removed(struct fs *fs, const struct caller *c, struct inode *n,
    const struct blob *b, struct shared_buf *kept)
{
	/* The base must not change under other handles. */
	if (kept && (!file_count_opens(n) || !b->base)) {
		install(fs, n, shared_buf_ref(kept));
		return 0;
	}
	/* The caller may have meant the name, which can have a new file. */
	if (!c->by_number)
		return TALLY_ESTALE;
	return (n->opens || kept) && b->base && !n->is_obsolete ? 0
								: TALLY_ESTALE;
}

/* Open a stale inode with the version that the kernel's lookup found. */
static int open_stale(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct blob *b = blob_of(n);
	struct shared_buf *kept = entry_fallback(fs, n);
	int err = kept ? chunk_list_check(c, kept) : 0;

	if (!err && n->is_superseded && !handle_is_writable(h))
		err = open_superseded(h, kept);
	if (!err && n->is_removed)
		err = open_removed(fs, c, n, b, kept);
	shared_buf_unref(kept);
	return err;
}

/* Return true if h may have been found through an outdated name in the cache.
 * entry_open() has verified that of a writer. */
static bool has_unverified_path(
    const struct fs *fs, const struct caller *c, const struct handle *h)
{
	return !handle_is_writable(h) && !(h->flags & O_CREAT) &&
	       entry_must_verify_path(fs, c, h->inode);
}

/* Like blob_load(), but also verify n's path, and give the reader the head of
 * content that the kernel cannot have cached yet. */
static int load_named(
    struct fs *fs, struct caller *c, struct inode *n, struct reader *reader)
{
	struct blob *b = blob_of(n);
	struct blob_inode *cached = blob_inode_of(n);
	const uint64_t grants = fs->grants;
	const bool may_be_cached =
	    fs->cache[n->space] && cached->opened_generation == b->generation;
	struct shared_buf *new = NULL;
	struct tally_buf head = {0};
	struct blob_list list;
	int err = entry_read_named(
	    fs, c, n, may_be_cached ? b->base : NULL, &head, &new);

	if (!err)
		err = chunk_list_check(c, new);
	if (err) {
		shared_buf_unref(new);
		tally_buf_fini(&head);
		return err;
	}
	list = chunk_list_of(new);
	reader_set_head(reader, &list, &head);
	install_current(fs, n, new, grants);
	cached->opened_generation = b->generation;
	return 0;
}

/* Return true if h must request the chunk list. attr is the latest known. */
static bool needs_list(const struct caller *c, const struct handle *h,
    const struct tally_attr *attr)
{
	const struct blob *b = blob_of(h->inode);

	if (b->is_dirty)
		return false;
	if (h->flags & O_CREAT)
		return !h->inode->is_removed;
	/* The request also puts the path of a read into the audit trail. */
	if ((h->flags & O_ACCMODE) != O_WRONLY)
		return true;
	if (c->no_wait || inode_is_stale(h->inode))
		return true;
	/* entry_open() has just confirmed a writer's attr with a quorum. */
	return !b->base || !attr_is_same_version(attr, &b->base->attr);
}

/* Find the version that h starts with, with the I/O lock held. */
static int open_version(
    struct fs *fs, struct caller *c, struct handle *h, struct reader *reader)
{
	struct inode *n = h->inode;
	struct blob *b = blob_of(n);
	struct tally_attr attr;
	int err = 0;

	attr_cache_last(n, &attr);
	if (!b->base)
		b->grants = fs->grants;
	if ((h->flags & O_CREAT) && (h->flags & O_EXCL))
		b->created_ms = tally_clock_mono_ms();
	if ((h->flags & O_CREAT) && !b->base && (!attr.size || n->is_removed))
		return blob_set_base_to_list(n, &(struct blob_list){0}, &attr);
	if (needs_list(c, h, &attr))
		err = has_unverified_path(fs, c, h)
			  ? load_named(fs, c, n, reader)
			  : blob_load(fs, c, n, VERIFY_NOTHING);
	else if (b->is_dirty && !n->is_removed &&
		 (h->flags & O_ACCMODE) != O_WRONLY)
		try_update_base(fs, c, n);
	if ((!err || err == TALLY_ESTALE) && inode_is_stale(n) &&
	    !(h->flags & O_CREAT))
		err = open_stale(fs, c, h);
	if (!err)
		err = entry_finish_open(fs, c, h);
	if (err || !(h->flags & O_TRUNC) || !handle_is_writable(h))
		return err;
	err = blob_begin_replacement(fs, c, n);
	if (!err) {
		inode_lock(n);
		truncation_begin(h, b->base);
		inode_unlock(n);
		truncation_record_path(fs, n);
	}
	return err;
}

static void begin_reading(struct handle *h, const struct blob *b)
{
	const struct shared_buf *list = h->snapshot ? h->snapshot : b->base;
	const uint64_t size =
	    b->is_dirty && !h->snapshot ? b->size : list->attr.size;

	h->record->resume_point = list->attr.revision;
	position_open(h, size);
	kernel_attr_cover_overwrite(h, size);
}

static int blob_open(struct fs *fs, struct caller *c, struct handle *h)
{
	struct inode *n = h->inode;
	struct blob_inode *cached = blob_inode_of(n);
	struct blob *b;
	struct blob_file *f;
	struct reader *reader;
	int err = entry_open(fs, c, h);

	if (!err)
		err = inode_begin_io_or(c, n,
		    handle_is_writable(h) ? TALLY_ENOQUORUM : TALLY_EAGAIN);
	if (err)
		return err;
	b = blob_of(n);
	reader = reader_new(fs->remote);
	err = open_version(fs, c, h, reader);
	if (err) {
		reader_free(reader);
	} else {
		f = h->data = tally_new(struct blob_file);
		f->reader = reader;
		chunk_keepalive_add(
		    fs->keepalive, &f->retained, h, list_of_handle);
		f->generation = b->generation;
		h->ops = &blob_file_ops;
		inode_lock(n);
		h->uses_pages = fs->cache[n->space] && !handle_is_writable(h);
		inode_unlock(n);
		h->keeps_pages =
		    cached->paged_generation == b->generation && !h->snapshot;
		if (handle_is_writable(h))
			h->record->resume_point = 0;
		else
			begin_reading(h, b);
		h->record->unstored = b->is_dirty && handle_is_writable(h);
		handle_attach(h);
	}
	inode_end_io(n);
	if (!err && (h->flags & O_TRUNC))
		pages_wait(c, n, &cached->pages);
	if (!err && !h->keeps_pages)
		(void)kernel_attr_recall(fs, n); /* the size may be outdated */
	return err;
}

const struct inode_ops blob_ops = {
    .getattr = blob_getattr,
    .setattr = entry_setattr,
    .getxattr = entry_getxattr,
    .setxattr = entry_setxattr,
    .open = blob_open,
    .rebind = entry_rebind,
    .free = blob_free_inode,
    .free_file = blob_free,
    .keep_content = blob_keep_content,
    .truncate = blob_truncate,
    .commit = blob_commit,
    .discard = blob_discard,
    .is_unchecked = blob_is_unchecked,
    .retain = blob_retain,
    .check_complete = blob_check_complete,
    .refresh = blob_refresh,
    .advance = blob_advance,
};
