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
	tally_msec wake_ms; /* when the thread next examines them */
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

void writeback_hasten(struct fs *fs, const struct inode *n, tally_msec delay_ms)
{
	struct writeback *w = fs->writeback;
	const tally_msec due_ms = tally_clock_mono_ms() + delay_ms;
	struct file_deferred *d;

	(void)pthread_mutex_lock(&w->lock);
	inode_lock(n);
	d = &n->file->deferred;
	if (d->since_ms && due_ms < d->due_ms) {
		d->due_ms = due_ms;
		if (due_ms < w->wake_ms)
			(void)pthread_cond_signal(&w->wake);
	}
	inode_unlock(n);
	(void)pthread_mutex_unlock(&w->lock);
}

bool writeback_is_transient(int err)
{
	switch (err) {
	case TALLY_ENOQUORUM:
	case TALLY_EUNKNOWN:
	case TALLY_EAGAIN:
	case TALLY_EINTR:
	case TALLY_EFULL:
	case TALLY_EQUOTA:
	case TALLY_EBUSY:
	case TALLY_ERATE:
	case TALLY_ENOMEM:
		return true;
	default:
		return false;
	}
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
	d->is_postponed = false;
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
		heir = inode_ref(fs->inodes, handle_of(f->handles.next)->inode);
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
	d = &n->file->deferred; /* a pending file may have joined another */
	if (err && d->is_postponed && !writeback_is_transient(err))
		writeback_discard(fs, n, err);
	else if (d->since_ms && (err == TALLY_ESESSION || n->is_obsolete))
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

/* Return a NULL-terminated array of references, one for each selected file. */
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

void writeback_postpone(struct fs *fs, struct inode *n)
{
	(void)pthread_mutex_lock(&fs->writeback->lock);
	tally_assert(n->file->deferred.since_ms);
	n->file->deferred.is_postponed = true;
	(void)pthread_mutex_unlock(&fs->writeback->lock);
}

int writeback_close(struct fs *fs, struct caller *c, struct inode *n)
{
	const int err = writeback_commit(fs, c, n);
	struct file_deferred *d = &n->file->deferred;

	if (!err || err == TALLY_EINTR)
		return err;
	if (!d->since_ms || !writeback_is_transient(err) ||
	    !n->ops->is_unchecked(n)) {
		writeback_discard(fs, n, err);
		return err;
	}
	writeback_postpone(fs, n);
	return err;
}

/* The lock was still held when the daemon refused these changes, and its idle
 * session may be closed before there is space for them. */
static int close_for_unlock(struct fs *fs, struct caller *c, struct inode *n)
{
	const int err = writeback_close(fs, c, n);

	(void)pthread_mutex_lock(&fs->writeback->lock);
	if (err == TALLY_EFULL || err == TALLY_EQUOTA)
		n->file->deferred.session = 0;
	(void)pthread_mutex_unlock(&fs->writeback->lock);
	return err;
}

static int sync_for_unlock(struct fs *fs, struct caller *c, struct inode *n)
{
	return run_locked(fs, c, n, close_for_unlock);
}

static int commit_or_discard(struct fs *fs, struct caller *c, struct inode *n)
{
	return run_locked(fs, c, n, writeback_settle);
}

/* Like sync_for_unlock(), for a file that c may have nothing to do with. */
static int sync_other_file(struct fs *fs, struct caller *c, struct inode *n)
{
	int err = inode_begin_io_or(c, n, TALLY_EUNKNOWN);
	bool is_own;

	if (err)
		return err;
	is_own = is_of_user(&n->file->deferred, c->uid);
	err = close_for_unlock(fs, c, n);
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

/* The truncation of a value is not in the list of deferred changes. */
static int sync_truncations(struct fs *fs, struct caller *c,
    barrier_select_fn *is_selected, const void *arg, sync_fn *sync_one)
{
	struct barrier_file *files = barrier_select_files(fs, is_selected, arg);
	int first = 0;

	for (const struct barrier_file *f = files; f->inode; f++) {
		const int err = sync_one(fs, c, f->inode);

		first = first ? first : err;
		inode_put(fs->inodes, f->inode);
	}
	free(files);
	return first;
}

struct held_lock {
	const struct handle_actor *locker;
	uint32_t holder;
};

static bool truncates_under_lock(const struct handle *h, const void *arg)
{
	const struct held_lock *lock = arg;
	const struct handle_actor *locker = lock->locker;

	if (h->truncation != TRUNC_PENDING || !h->session || !locker->grants)
		return false;
	if (lock->holder != 0 && lock->holder != h->uid)
		return false;
	return h->truncator.grants >= locker->grants &&
	       h->truncator.session == locker->session;
}

int writeback_sync_locked(
    struct fs *fs, struct caller *c, const struct handle *h, uint32_t holder)
{
	const struct held_lock lock = {.locker = &h->locker, .holder = holder};
	const int own = sync_for_unlock(fs, c, h->inode);
	const int written =
	    sync_selected(fs, c, is_under_lock_of, &holder, sync_other_file);
	const int emptied = sync_truncations(
	    fs, c, truncates_under_lock, &lock, sync_for_unlock);

	if (own)
		return own;
	return written ? written : emptied;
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
	const int written =
	    sync_selected(fs, c, is_of_job, &c->fence, commit_or_discard);
	const int emptied = sync_truncations(
	    fs, c, truncates_in_job, &c->fence, commit_or_discard);

	return written ? written : emptied;
}

static bool has_failed(const struct file_deferred *d, const void *)
{
	return d->is_postponed;
}

void writeback_retry(struct fs *fs, struct caller *c)
{
	struct caller quiet = *c; /* a failure is logged */

	(void)sync_selected(fs, &quiet, has_failed, NULL, writeback_sync);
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

/* If n's changes are due, give them a new time and return true. The I/O lock is
 * held. */
static bool reschedule(struct writeback *w, struct inode *n, tally_msec due_ms)
{
	struct file_deferred *d = &n->file->deferred;
	bool was_due;

	(void)pthread_mutex_lock(&w->lock);
	was_due = d->since_ms && d->due_ms <= due_ms;
	if (was_due) {
		d->since_ms = tally_clock_mono_ms();
		schedule(w->fs, d);
	}
	(void)pthread_mutex_unlock(&w->lock);
	return was_due;
}

static void commit_due(struct writeback *w, tally_msec due_ms)
{
	struct inode **all = collect(w, is_due, &due_ms);

	for (struct inode **p = all; *p; p++) {
		struct caller timer = {.is_job = true};

		if (!inode_begin_io(&timer, *p)) {
			/* A failure is logged, and retried later. */
			if (reschedule(w, *p, due_ms) &&
			    writeback_commit(w->fs, &timer, *p))
				(void)reschedule(w, *p, INT64_MAX);
			inode_end_io(*p);
		}
		inode_put(w->fs->inodes, *p);
	}
	free(all);
}

static tally_msec next_wake_ms(const struct writeback *w)
{
	tally_msec wake_ms = tally_clock_mono_ms() + TICK_MS;

	list_each(p, &w->files)
	{
		wake_ms = MIN(
		    wake_ms, list_of(p, struct file_deferred, link)->due_ms);
	}
	return wake_ms;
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
		w->wake_ms = next_wake_ms(w);
		(void)tally_cond_wait_until(
		    &w->wake, &w->lock, w->wake_ms * NS_PER_MS);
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
