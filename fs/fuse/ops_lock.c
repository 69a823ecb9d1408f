// SPDX-License-Identifier: Apache-2.0
/* FUSE requests for flock(2) and fcntl(2) locks. Buffered writes are committed
 * before a lock is released, and caches are refreshed after one is granted, so
 * the next holder reads what the previous one wrote. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>

#include "base/job.h"
#include "base/mem.h"
#include "client/client.h"
#include "fs/core/barrier.h"
#include "fs/core/writeback.h"
#include "fs/lock/lock.h"
#include "fs/supervisor/channel.h"
#include "fs/util/process.h"

/* A blocking request, which outlives its call of the FUSE handler. */
struct ops_blocked {
	fuse_req_t req;
	struct fs *fs;
	struct handle *h;
	struct job job;
};

/* --- the locked file */

/* Describe a lock on the whole of h. Returns TALLY_ENOTSUP if h has
 * no locks. */
static int ops_lock_describe(struct ops_call *o, struct handle *h,
    enum lock_kind kind, uint64_t owner, struct lock_request *out)
{
	if (!h->inode->ops->refresh)
		return TALLY_ENOTSUP;
	*out = (struct lock_request){.file = h,
	    .record = h->record,
	    .space = inode_space_name(h->inode->space),
	    .ino = h->inode->ino,
	    .kind = kind,
	    .owner = owner,
	    .end = LOCK_END,
	    .pid = (uint32_t)fuse_req_ctx(o->req)->pid,
	    .uid = o->c.uid};
	return 0;
}

/* Store h's file if its creation is pending, and update rq->ino. */
static int ops_lock_create(
    struct ops_call *o, struct handle *h, struct lock_request *rq)
{
	int err =
	    h->inode->is_pending ? writeback_sync(o->fs, &o->c, h->inode) : 0;

	rq->ino = h->inode->ino;
	return !err && !rq->ino ? TALLY_ESTALE : err;
}

/* Commit buffered writes before rq's unlock. Those that fail are discarded. */
static int ops_lock_commit(
    struct ops_call *o, struct handle *h, const struct lock_request *rq)
{
	const uint32_t holder = locks_holder(o->fs->locks, rq);
	int err;

	ops_fence_close(o, h);
	err = writeback_sync_locked(o->fs, &o->c, h, holder);
	return err ? err : handle_check(&o->c, h, false);
}

/* Make later reads observe the newest revision. */
static void after_grant(struct fs *fs, struct handle *h)
{
	barrier_pass(fs, &(struct caller){0}, h->inode->space,
	    remote_seen_revision(fs->remote));
	if (!h->locker.grants)
		h->locker.grants = fs->grants;
	ops_refresh_files(fs, h->uid, h->gid, h);
}

int ops_lock_barrier(struct ops_call *o, struct handle *h)
{
	const int err = barrier_sync(o->fs, &o->c);

	if (!err)
		ops_refresh_files(o->fs, o->c.uid, o->c.gid, h);
	return err;
}

int ops_lock_job_barrier(struct ops_call *o)
{
	bool is_owed;
	const int err = barrier_sync_or_owe(o->fs, &o->c, &is_owed);

	if (!err && !is_owed)
		ops_refresh_files(o->fs, o->c.uid, o->c.gid, NULL);
	return err;
}

void ops_lock_pass_owed(struct ops_call *o)
{
	uint64_t owed = o->fs->owed_barrier;
	struct caller quick;

	if (!owed || !remote_is_prompt(o->fs->remote))
		return;
	quick = o->c;
	quick.no_wait = true;
	if (barrier_sync(o->fs, &quick))
		return;
	ops_refresh_all_files(o->fs);
	(void)atomic_compare_exchange_strong(&o->fs->owed_barrier, &owed, 0);
}

/* --- replies */

/* Programs expect only the errors of flock(2) and fcntl(2). */
static int ops_lock_errno(int err)
{
	switch (err) {
	case 0:
		return 0;
	case TALLY_ENOQUORUM:
	case TALLY_EAGAIN:
	case TALLY_EUNKNOWN:
	case TALLY_EBUSY:
	case TALLY_ENOMEM:
	case TALLY_ESTALE:
	case TALLY_ENOTFOUND:
		return ENOLCK;
	default:
		return tally_err_errno(err);
	}
}

static void ops_lock_reply(struct ops_call *o, int err)
{
	if (err && err != TALLY_ELOCKED && err != TALLY_EINTR)
		o->fs->record_error(o->fs, &o->c, "lock", NULL, err);
	(void)fuse_reply_err(o->req, ops_lock_errno(err));
	ops_end(o);
}

static int on_grant_run(struct job *j)
{
	const struct ops_blocked *b = j->arg;

	after_grant(b->fs, b->h);
	return 0;
}

static void reply_blocked(struct ops_blocked *b, int err)
{
	(void)fuse_reply_err(b->req, ops_lock_errno(err));
	free(b);
}

static void on_grant_done(struct job *j)
{
	reply_blocked(j->arg, 0);
}

/* This thread renews the lease, so it should not wait for the refresh. */
static void on_unblocked(int err, void *arg)
{
	struct ops_blocked *b = arg;

	if (!err) {
		b->job = (struct job){
		    .run = on_grant_run, .done = on_grant_done, .arg = b};
		if (!job_submit(b->fs->grant_pool, &b->job))
			return;
		after_grant(b->fs, b->h);
	}
	reply_blocked(b, err);
}

/* data is the waiter's ID, because the request may be complete by now. */
static void on_interrupt(fuse_req_t req, void *data)
{
	struct fs *fs = fuse_req_userdata(req);

	locks_interrupt(fs->locks, (uintptr_t)data);
}

/* --- requests */

static int ops_lock_wait(
    struct ops_call *o, struct handle *h, const struct lock_request *rq)
{
	struct ops_blocked *b = tally_new(struct ops_blocked);
	const struct lock_waiter waiter = {
	    .id = locks_next_id(o->fs->locks), .done = on_unblocked, .arg = b};
	int err;

	*b = (struct ops_blocked){.req = o->req, .fs = o->fs, .h = h};
	/* Register first: once queued, another thread may free the request. */
	fuse_req_interrupt_func(
	    o->req, on_interrupt, (void *)(uintptr_t)waiter.id);
	err = locks_set(o->fs->locks, &o->c, rq, &waiter);
	if (err != LOCKS_QUEUED)
		free(b);
	return err;
}

/* Whether rq can end the protection that its owner's earlier lock gives. */
static bool ops_lock_ends_earlier(
    struct locks *l, const struct lock_request *rq)
{
	if (!locks_has_owner(l, rq))
		return false;
	/* Converting a lock can release it or admit readers. */
	if (rq->shared || rq->kind == LOCK_FLOCK)
		return true;
	/* After setuid(2), the range would cover another user's writes. */
	return locks_holder(l, rq) != rq->uid;
}

/* The mount requests every lock as itself, so the daemon cannot know these. */
static void name_holder(struct lock_request *rq)
{
	struct remote_holder *holder = &rq->holder;
	char user[TALLY_USER_NAME_MAX];

	tally_lookup_user(rq->uid, user);
	if (!*user)
		(void)snprintf(user, sizeof(user), "%u", (unsigned)rq->uid);
	lock_set_label(holder->user, tally_bytes_str(user));
	process_name((pid_t)rq->pid, holder->command, sizeof(holder->command));
}

static void ops_lock_acquire(
    struct ops_call *o, struct handle *h, struct lock_request *rq, bool blocks)
{
	/* Few programs check an unlock, so the next lock reports its loss. */
	int err = handle_check(&o->c, h, true);

	name_holder(rq);
	if (!locks_has_owner(o->fs->locks, rq)) {
		h->locker.grants = 0;
		h->locker.session = process_session((pid_t)rq->pid);
	}
	if (!err && !handle_is_writable(h)) /* otherwise open(2) has checked */
		err = ops_check_writer(o, h->inode);
	if (!err)
		err = locks_check_share(o->fs->locks, &o->c, rq, false);
	if (!err)
		err = ops_lock_create(o, h, rq);
	if (!err && ops_lock_ends_earlier(o->fs->locks, rq))
		err = ops_lock_commit(o, h, rq);
	if (!err)
		err = blocks ? ops_lock_wait(o, h, rq)
			     : locks_set(o->fs->locks, &o->c, rq, NULL);
	if (err == LOCKS_QUEUED) {
		ops_end(o);
		return;
	}
	if (!err)
		after_grant(o->fs, h);
	ops_lock_reply(o, err);
}

/* Release rq's range. Returns the error of the preceding commit, if any. */
static int ops_lock_unlock(
    struct ops_call *o, struct handle *h, const struct lock_request *rq)
{
	int err;

	if (!locks_has_owner(o->fs->locks, rq))
		return 0;
	/* The unlock must happen, and must not overtake the commit. */
	o->c.interrupted = NULL;
	err = ops_lock_commit(o, h, rq);
	locks_unset(o->fs->locks, &o->c, rq);
	return err;
}

static void ops_flock(
    fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi, int op)
{
	struct handle *h;
	struct lock_request rq = {0};
	struct ops_call o;
	int err;

	(void)id;
	h = ops_begin_file(&o, req, fi);
	err = ops_lock_describe(&o, h, LOCK_FLOCK, fi->lock_owner, &rq);
	rq.shared = (op & ~LOCK_NB) == LOCK_SH;
	if (err || (op & ~LOCK_NB) == LOCK_UN)
		ops_lock_reply(&o, err ? err : ops_lock_unlock(&o, h, &rq));
	else
		ops_lock_acquire(&o, h, &rq, !(op & LOCK_NB));
}

static int ops_lock_describe_range(struct ops_call *o, struct handle *h,
    const struct fuse_file_info *fi, const struct flock *lock,
    struct lock_request *out)
{
	int err = ops_lock_describe(o, h, LOCK_POSIX, fi->lock_owner, out);

	if (err)
		return err;
	out->shared = lock->l_type == F_RDLCK;
	out->start = (uint64_t)lock->l_start;
	if (lock->l_len)
		out->end = out->start + (uint64_t)lock->l_len - 1;
	if (lock->l_pid)
		out->pid = (uint32_t)lock->l_pid;
	return 0;
}

static void ops_setlk(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct flock *lock, int sleep)
{
	struct handle *h;
	struct lock_request rq;
	struct ops_call o;
	int err;

	(void)id;
	h = ops_begin_file(&o, req, fi);
	err = ops_lock_describe_range(&o, h, fi, lock, &rq);
	if (!err && lock->l_type == F_UNLCK)
		err = locks_check_share(o.fs->locks, &o.c, &rq, true);
	if (err || lock->l_type == F_UNLCK)
		ops_lock_reply(&o, err ? err : ops_lock_unlock(&o, h, &rq));
	else
		ops_lock_acquire(&o, h, &rq, sleep);
}

static void ops_getlk(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct flock *lock)
{
	struct flock out = {.l_type = F_UNLCK};
	struct lock_entry other = {0};
	struct handle *h;
	struct lock_request rq;
	struct ops_call o;
	int err;

	(void)id;
	h = ops_begin_file(&o, req, fi);
	err = ops_lock_describe_range(&o, h, fi, lock, &rq);
	if (!err)
		err = ops_lock_create(&o, h, &rq);
	if (!err)
		err = locks_test(o.fs->locks, &o.c, &rq, &other);
	if (!err) {
		out.l_type = other.type == LOCK_SHARED ? F_RDLCK : F_WRLCK;
		out.l_start = (off_t)other.start;
		out.l_len = other.end == LOCK_END
				? 0
				: (off_t)(other.end - other.start + 1);
		out.l_pid = (pid_t)other.pid;
	}
	if (err && err != TALLY_ENOTFOUND) {
		ops_lock_reply(&o, err);
		return;
	}
	(void)fuse_reply_lock(req, &out);
	ops_end(&o);
}

int ops_lock_flush(struct ops_call *o, struct handle *h, uint64_t owner)
{
	struct lock_request rq;

	if (ops_lock_describe(o, h, LOCK_POSIX, owner, &rq))
		return 0;
	return ops_lock_unlock(o, h, &rq);
}

void ops_lock_release(struct ops_call *o, struct handle *h)
{
	int err;

	if (!locks_detach(o->fs->locks, h))
		return;
	channel_pass_turn();
	err = ops_lock_commit(o, h, &(struct lock_request){.file = h});
	if (err)
		o->fs->record_error(o->fs, &o->c, "close", NULL, err);
	locks_release(o->fs->locks, h);
}

void ops_add_lock(struct fuse_lowlevel_ops *t)
{
	t->flock = ops_flock;
	t->setlk = ops_setlk;
	t->getlk = ops_getlk;
}
