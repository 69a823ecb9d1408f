// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/writeback.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "fs/core/barrier.h"
#include "fs/core/handle.h"
#include "fs/core/kernel_attr.h"
#include "fs/supervisor/supervisor.h"

enum { TICK_MS = 250 };

struct writeback {
	struct fs *fs;
	pthread_t thread;
	bool is_started;
	_Atomic uint64_t failures;
	pthread_mutex_t lock; /* taken before the inode table's and a file's */
	pthread_cond_t wake;
	struct list files;
	size_t count;
	bool is_stopping;
};

struct writeback *writeback_new(struct fs *fs)
{
	struct writeback *w = tally_new(struct writeback);

	w->fs = fs;
	(void)pthread_mutex_init(&w->lock, NULL);
	tally_cond_init(&w->wake);
	list_init(&w->files);
	return w;
}

void writeback_free(struct writeback *w)
{
	(void)pthread_cond_destroy(&w->wake);
	(void)pthread_mutex_destroy(&w->lock);
	free(w);
}

void writeback_report(
    struct fs *fs, const struct caller *c, const struct inode *n, int err)
{
	tally_log(TALLY_LOG_WARN, "could not store a written file",
	    F_U64("ino", inode_st_ino(n)), F_ERR(err),
	    F_STR("text", c->msg.text),
	    F_U64("failures", ++fs->writeback->failures), F_END);
	fs->record_error(fs, c, "deferred write", NULL, err);
}

/* Uncommitted chunks are collected after the daemon's grace period, so commit
 * well within it. */
static void schedule(struct fs *fs, struct file_deferred *d)
{
	tally_msec limit = (tally_msec)remote_grace_s(fs->remote) * 1000 / 3;
	tally_msec idle = tally_clock_mono_ms() + WRITEBACK_IDLE_MS;

	d->due_ms = MIN(idle, d->since_ms + MIN(limit, WRITEBACK_AGE_MS));
}

static void mark_handles(struct inode *n)
{
	inode_lock(n);
	handle_each_of_file(h, n)
	{
		if (handle_is_writable(h))
			handle_record_unstored(h);
	}
	inode_unlock(n);
}

bool writeback_is_foreign(const struct caller *c, const struct inode *n)
{
	const struct file_deferred *d = &n->file->deferred;

	return d->since_ms && d->uid != c->uid && d->opener != c->opener;
}

/* Any user can name a session, so that alone does not identify a job. */
static bool is_of_job(const struct file_deferred *d, const void *fence)
{
	const struct caller_fence *f = fence;

	return d->job == f->job && d->job_uid == f->job_uid;
}

/* A commit can carry only one session of the mount, and one job. */
static bool has_other_fence(
    const struct file_deferred *d, const struct caller_fence *f)
{
	if (d->session && f->session && d->session != f->session)
		return true;
	return d->job && f->job && !is_of_job(d, f);
}

int writeback_add(struct fs *fs, struct caller *c, struct inode *n)
{
	struct writeback *w = fs->writeback;
	struct file_deferred *d = &n->file->deferred;
	int err = 0;

	if (has_other_fence(d, &c->fence))
		err = writeback_commit(fs, c, n);
	if (err)
		return err;
	(void)pthread_mutex_lock(&w->lock);
	if (!d->since_ms) {
		list_add_tail(&w->files, &d->link);
		d->inode = inode_ref(fs->inodes, n);
		d->since_ms = tally_clock_mono_ms();
		if (w->count++ == 0)
			(void)pthread_cond_signal(&w->wake);
	} else if (d->uid != c->uid) {
		d->has_several_writers = true;
	}
	schedule(fs, d);
	d->uid = c->uid;
	d->gid = c->gid;
	d->opener = c->opener;
	if (c->fence.session)
		d->session = c->fence.session;
	if (c->fence.job) {
		d->job = c->fence.job;
		d->job_uid = c->fence.job_uid;
	}
	(void)pthread_mutex_unlock(&w->lock);
	mark_handles(n);
	return 0;
}

void writeback_remove(struct fs *fs, struct inode *n)
{
	struct writeback *w = fs->writeback;
	struct file_deferred *d = &n->file->deferred;
	struct inode *referenced = d->inode;

	if (!d->since_ms)
		return;
	(void)pthread_mutex_lock(&w->lock);
	list_del(&d->link);
	*d = (struct file_deferred){0};
	list_init(&d->link);
	w->count--;
	(void)pthread_mutex_unlock(&w->lock);
	mark_handles(n);
	inode_put(fs->inodes, referenced);
}

void writeback_leave(struct fs *fs, struct inode *n)
{
	struct file *f = n->file;
	struct inode *heir = NULL;

	if (f->deferred.inode != n)
		return;
	inode_lock(n);
	if (!list_empty(&f->handles))
		heir = inode_ref(fs->inodes,
		    list_of(f->handles.next, struct handle, link)->inode);
	inode_unlock(n);
	if (!heir) {
		n->ops->discard(fs, n);
		writeback_remove(fs, n);
		return;
	}
	(void)pthread_mutex_lock(&fs->writeback->lock);
	f->deferred.inode = heir;
	(void)pthread_mutex_unlock(&fs->writeback->lock);
	inode_put(fs->inodes, n);
}

void writeback_fail_job(struct fs *fs, const struct inode *n, int err)
{
	fs->fail_job(fs, n->file->deferred.job, n->file->deferred.job_uid, err);
}

void writeback_discard(struct fs *fs, struct inode *n, int err)
{
	writeback_fail_job(fs, n, err);
	inode_lock(n);
	handle_each_of_file(h, n)
	{
		if (handle_is_writable(h)) {
			h->error = err;
			h->has_failed_close = false;
		}
	}
	inode_unlock(n);
	n->ops->discard(fs, n);
	writeback_remove(fs, n);
	(void)kernel_attr_recall(fs, n);
	kernel_attr_after_write(fs, n);
}

int writeback_check_repeatable(
    struct fs *fs, struct caller *c, struct inode *n, tally_msec sent_ms)
{
	int err = remote_check_repeatable(fs->remote, c, sent_ms);

	if (err != TALLY_ENODATA)
		return err;
	writeback_discard(fs, n, TALLY_EUNKNOWN);
	return TALLY_EUNKNOWN;
}

int writeback_commit(struct fs *fs, struct caller *c, struct inode *n)
{
	const struct file_deferred *d = &n->file->deferred;
	struct caller writer = caller_begin_deferred(c, d->uid, d->gid);
	int err;

	if (!d->since_ms)
		return n->ops->commit ? n->ops->commit(fs, c, n) : 0;
	writer.fence = (struct caller_fence){
	    .session = d->session, .job = d->job, .job_uid = d->job_uid};
	err = caller_end_deferred(c, &writer, n->ops->commit(fs, &writer, n));
	if (err && err != TALLY_EINTR)
		writeback_report(fs, &writer, n, err);
	if (err == TALLY_ESESSION || n->is_obsolete)
		writeback_discard(fs, n, err);
	return err;
}

typedef int sync_fn(struct fs *fs, struct caller *c, struct inode *n);

static int run_locked(
    struct fs *fs, struct caller *c, struct inode *n, sync_fn *commit)
{
	int err = inode_begin_io_or(c, n, TALLY_EUNKNOWN);

	if (err)
		return err;
	err = commit(fs, c, n);
	inode_end_io(n);
	return err;
}

int writeback_sync(struct fs *fs, struct caller *c, struct inode *n)
{
	return run_locked(fs, c, n, writeback_commit);
}

typedef bool select_fn(const struct file_deferred *d, const void *arg);

static bool is_due(const struct file_deferred *d, const void *due_ms)
{
	return d->due_ms <= *(const tally_msec *)due_ms;
}

static bool is_under_lock_of(const struct file_deferred *d, const void *uid)
{
	const uint32_t holder = *(const uint32_t *)uid;

	if (!d->session)
		return false;
	/* Only the last writer is known, so the holder may be
	 * an earlier one. */
	if (d->has_several_writers)
		return true;
	return holder == 0 || holder == d->uid;
}

static bool is_of_user(const struct file_deferred *d, uint32_t uid)
{
	return d->uid == uid || d->opener == uid;
}

/* Return a NULL-terminated array of references to inodes of the selected files.
 */
static struct inode **collect(
    struct writeback *w, select_fn *is_selected, const void *arg)
{
	struct inode **all;
	size_t count = 0;

	(void)pthread_mutex_lock(&w->lock);
	all = tally_alloc((w->count + 1) * sizeof(*all));
	list_each(p, &w->files)
	{
		const struct file_deferred *d =
		    list_of(p, struct file_deferred, link);

		if (is_selected(d, arg))
			all[count++] = inode_ref(w->fs->inodes, d->inode);
	}
	(void)pthread_mutex_unlock(&w->lock);
	return all;
}

int writeback_settle(struct fs *fs, struct caller *c, struct inode *n)
{
	int err = writeback_commit(fs, c, n);

	if (err && err != TALLY_EINTR)
		writeback_discard(fs, n, err);
	return err;
}

static int commit_or_discard(struct fs *fs, struct caller *c, struct inode *n)
{
	return run_locked(fs, c, n, writeback_settle);
}

/* Like commit_or_discard(), for a file that c may have nothing to do with. */
static int sync_other_file(struct fs *fs, struct caller *c, struct inode *n)
{
	int err = inode_begin_io_or(c, n, TALLY_EUNKNOWN);
	bool is_own;

	if (err)
		return err;
	is_own = is_of_user(&n->file->deferred, c->uid);
	err = writeback_settle(fs, c, n);
	inode_end_io(n);
	/* The changes remain, so the lock must not be converted yet. */
	if (err == TALLY_EINTR)
		return err;
	/* Any user can make a commit fail. The file's descriptors report that,
	 * and it must not fail every unlock on the mount. */
	return is_own ? err : 0;
}

static int sync_selected(struct fs *fs, struct caller *c,
    select_fn *is_selected, const void *arg, sync_fn *sync_one)
{
	struct inode **all = collect(fs->writeback, is_selected, arg);
	int first = 0;

	for (struct inode **p = all; *p; p++) {
		int err = sync_one(fs, c, *p);

		first = first ? first : err;
		inode_put(fs->inodes, *p);
	}
	free(all);
	return first;
}

static bool truncates_under_lock_of(const struct handle *h, const void *uid)
{
	const uint32_t holder = *(const uint32_t *)uid;

	if (h->truncation != TRUNC_PENDING || !h->session)
		return false;
	return holder == 0 || holder == h->uid;
}

static void mark_truncations(struct fs *fs, uint32_t holder)
{
	struct barrier_file *files =
	    barrier_select_files(fs, truncates_under_lock_of, &holder);

	for (const struct barrier_file *f = files; f->inode; f++) {
		inode_lock(f->inode);
		f->inode->file->truncation.has_outlasted_lock = true;
		inode_unlock(f->inode);
		inode_put(fs->inodes, f->inode);
	}
	free(files);
}

int writeback_sync_locked(
    struct fs *fs, struct caller *c, struct inode *n, uint32_t holder)
{
	const int first = commit_or_discard(fs, c, n);
	const int err =
	    sync_selected(fs, c, is_under_lock_of, &holder, sync_other_file);

	mark_truncations(fs, holder);
	return first ? first : err;
}

static bool truncates_in_job(const struct handle *h, const void *fence)
{
	const struct caller_fence *f = fence;

	if (h->truncation != TRUNC_PENDING)
		return false;
	return h->job == f->job && h->job_uid == f->job_uid;
}

int writeback_sync_job(struct fs *fs, struct caller *c)
{
	int first =
	    sync_selected(fs, c, is_of_job, &c->fence, commit_or_discard);
	/* The truncation of a value is not in the list of deferred changes. */
	struct barrier_file *files =
	    barrier_select_files(fs, truncates_in_job, &c->fence);

	for (const struct barrier_file *f = files; f->inode; f++) {
		const int err = commit_or_discard(fs, c, f->inode);

		first = first ? first : err;
		inode_put(fs->inodes, f->inode);
	}
	free(files);
	return first;
}

bool writeback_has_changes(struct fs *fs, const struct inode *n)
{
	bool has_changes;

	(void)pthread_mutex_lock(&fs->writeback->lock);
	inode_lock(n);
	has_changes = n->file->deferred.since_ms != 0;
	inode_unlock(n);
	(void)pthread_mutex_unlock(&fs->writeback->lock);
	return has_changes;
}

static void commit_due(struct writeback *w, tally_msec due_ms)
{
	struct inode **all = collect(w, is_due, &due_ms);

	for (struct inode **p = all; *p; p++) {
		struct caller timer = {.is_job = true};

		if (!inode_begin_io(&timer, *p)) {
			struct file_deferred *d = &(*p)->file->deferred;
			/* A failure is logged,
			 * and retried after an interval. */
			int err = d->since_ms && d->due_ms <= due_ms
				      ? writeback_commit(w->fs, &timer, *p)
				      : 0;

			(void)err;
			(void)pthread_mutex_lock(&w->lock);
			if (d->since_ms && d->due_ms <= due_ms) {
				d->since_ms = tally_clock_mono_ms();
				schedule(w->fs, d);
			}
			(void)pthread_mutex_unlock(&w->lock);
			inode_end_io(*p);
		}
		inode_put(w->fs->inodes, *p);
	}
	free(all);
}

static void *writeback_main(void *arg)
{
	struct writeback *w = arg;

	(void)pthread_mutex_lock(&w->lock);
	while (!w->is_stopping) {
		if (!w->count) {
			(void)pthread_cond_wait(&w->wake, &w->lock);
			continue;
		}
		(void)tally_cond_wait_until(&w->wake, &w->lock,
		    tally_clock_mono_ns() + (tally_nsec)TICK_MS * 1000000);
		(void)pthread_mutex_unlock(&w->lock);
		remote_refresh(w->fs->remote); /* updates the grace period */
		commit_due(w, tally_clock_mono_ms());
		(void)pthread_mutex_lock(&w->lock);
	}
	(void)pthread_mutex_unlock(&w->lock);
	return NULL;
}

void writeback_start(struct writeback *w)
{
	w->is_started =
	    !tally_thread_start(&w->thread, "writeback", writeback_main, w);
	tally_assert(w->is_started);
}

void writeback_stop(struct writeback *w)
{
	(void)pthread_mutex_lock(&w->lock);
	w->is_stopping = true;
	(void)pthread_cond_signal(&w->wake);
	(void)pthread_mutex_unlock(&w->lock);
	if (w->is_started)
		(void)pthread_join(w->thread, NULL);
	commit_due(w, INT64_MAX);
}
