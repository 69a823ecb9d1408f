// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/kv/coalesce.h"

#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <time.h>

#include "base/mem.h"
#include "fs/kv/file.h"

struct coalesce {
	struct fs *fs;
	pthread_t thread;
	bool started;
	pthread_mutex_t lock; /* of what follows */
	pthread_cond_t wake;
	struct list inodes; /* by inode.late, each with a reference */
	bool stop;
};

struct coalesce *coalesce_new(struct fs *fs)
{
	struct coalesce *f = tally_alloc(sizeof(*f));
	pthread_condattr_t attr;

	f->fs = fs;
	(void)pthread_mutex_init(&f->lock, NULL);
	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(&f->wake, &attr);
	(void)pthread_condattr_destroy(&attr);
	list_init(&f->inodes);
	return f;
}

void coalesce_free(struct coalesce *f)
{
	struct list *p;

	if (!f)
		return;
	(void)pthread_mutex_lock(&f->lock);
	f->stop = true;
	(void)pthread_cond_signal(&f->wake);
	(void)pthread_mutex_unlock(&f->lock);
	if (f->started)
		(void)pthread_join(f->thread, NULL);
	while ((p = list_pop(&f->inodes)))
		inode_put(f->fs->inodes, list_of(p, struct inode, late));
	(void)pthread_cond_destroy(&f->wake);
	(void)pthread_mutex_destroy(&f->lock);
	free(f);
}

void coalesce_add(struct coalesce *f, struct inode *n)
{
	(void)pthread_mutex_lock(&f->lock);
	if (list_empty(&n->late)) {
		(void)inode_get(f->fs->inodes, n->id);
		n->late_ms = tally_clock_mono_ms() + COALESCE_MS;
		if (list_empty(&f->inodes))
			(void)pthread_cond_signal(&f->wake);
		list_add_tail(&f->inodes, &n->late);
	}
	(void)pthread_mutex_unlock(&f->lock);
}

static void fresh_merge(
    struct remote_setattr *into, const struct keys_change *change)
{
	into->set |= change->set;
	if (change->set & REMOTE_SET_PERM)
		into->perm = change->perm;
	if (change->set & REMOTE_SET_UID)
		into->uid = change->uid;
	if (change->set & REMOTE_SET_GID)
		into->gid = change->gid;
	if (change->set & REMOTE_SET_MTIME)
		into->mtime_ns = change->mtime_ns;
	if (change->set & REMOTE_SET_ATIME)
		into->atime_ns = change->atime_ns;
}

/* n->lock is held. */
static bool fresh_is(const struct inode *n)
{
	const struct file *f = n->file;

	return f && f->fresh && !f->busy &&
	       (f->stage.state == WRITE_BUFFER_CLEAN ||
		   f->stage.state == WRITE_BUFFER_DIRTY);
}

bool coalesce_change(struct fs *fs, const struct caller *c, struct inode *n,
    const struct keys_change *change)
{
	int32_t maker;
	bool taken;

	(void)pthread_mutex_lock(&n->lock);
	maker = fresh_is(n) ? n->file->writer_pid : 0;
	(void)pthread_mutex_unlock(&n->lock);
	if (!maker || !caller_same(maker, c->pid))
		return false;
	(void)pthread_mutex_lock(&n->lock);
	taken = fresh_is(n);
	if (taken) {
		fresh_merge(&n->file->also, change);
		n->file->stage.state = WRITE_BUFFER_DIRTY;
		n->file->late = true;
		n->attr.size = n->file->stage.content.len;
		n->seen.asked_ms = 0; /* attr is no answer now */
		file_mark_dirty(n);
	}
	(void)pthread_mutex_unlock(&n->lock);
	if (taken)
		coalesce_add(fs->fresh, n);
	return taken;
}

bool coalesce_shows(struct inode *n, const struct caller *c)
{
	int32_t maker = 0;

	(void)pthread_mutex_lock(&n->lock);
	if (fresh_is(n) && (n->file->also.set & REMOTE_SET_MTIME))
		maker = n->file->writer_pid;
	(void)pthread_mutex_unlock(&n->lock);
	return maker && caller_same(maker, c->pid);
}

void coalesce_look(struct fs *fs, struct caller *c, struct inode *n)
{
	bool late;
	int err;

	(void)pthread_mutex_lock(&n->lock);
	late = n->file && n->file->late && write_buffer_waits(&n->file->stage);
	(void)pthread_mutex_unlock(&n->lock);
	err = late ? handle_sync(fs, c, n) : 0;
	(void)err; /* its writer hears of it, when it closes the file */
}

static void *fresh_main(void *arg)
{
	struct coalesce *f = arg;

	(void)pthread_mutex_lock(&f->lock);
	while (!f->stop) {
		struct inode *n = list_of(f->inodes.next, struct inode, late);
		struct caller nobody = {0};
		struct timespec until;

		if (list_empty(&f->inodes)) {
			(void)pthread_cond_wait(&f->wake, &f->lock);
			continue;
		}
		if (tally_clock_mono_ms() < n->late_ms) {
			until.tv_sec = n->late_ms / 1000;
			until.tv_nsec = n->late_ms % 1000 * 1000000;
			(void)pthread_cond_timedwait(
			    &f->wake, &f->lock, &until);
			continue;
		}
		list_del(&n->late);
		(void)pthread_mutex_unlock(&f->lock);
		nobody.space = keys_space(n);
		coalesce_look(f->fs, &nobody, n);
		inode_put(f->fs->inodes, n);
		(void)pthread_mutex_lock(&f->lock);
	}
	(void)pthread_mutex_unlock(&f->lock);
	return NULL;
}

void coalesce_start(struct coalesce *f)
{
	sigset_t all, old;

	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_BLOCK, &all, &old);
	f->started = pthread_create(&f->thread, NULL, fresh_main, f) == 0;
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	tally_assert(f->started && "no thread");
}
