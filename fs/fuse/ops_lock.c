// SPDX-License-Identifier: Apache-2.0
//
// flock(2) and fcntl(2) locks as FUSE has them. A request that must wait is
// parked: its worker is free, and an interrupt answers it at once.
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>

#include "fs/virtual/ctl.h"
#include "fs/kv/keys.h"
#include "fs/lock/lock.h"

/* What a program is told that only knows of locks on one machine. */
static int ops_lock_errno(int err)
{
	switch (err) {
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
		ctl_note(o->fs, &o->c, "lock", NULL, err);
	(void)fuse_reply_err(o->req, err ? ops_lock_errno(err) : 0);
}

/* --- parking */

static void on_reply(int err, void *arg)
{
	fuse_req_t req = arg;

	(void)fuse_reply_err(req, err ? ops_lock_errno(err) : 0);
}

static bool on_is_over(void *arg)
{
	return fuse_req_interrupted(arg);
}

/* By its number: the request itself may be over when this comes. */
static void on_interrupt(fuse_req_t req, void *data)
{
	struct fs *fs = fuse_req_userdata(req);

	locks_interrupt(fs->locks, (uintptr_t)data);
}

static void ops_lock_park(
    struct ops_call *o, const struct lock_ask *a, uint64_t wait)
{
	struct lock_parked p = {
	    .reply = on_reply, .is_over = on_is_over, .arg = o->req};

	/* before it is parked: from then on anybody may answer it */
	fuse_req_interrupt_func(o->req, on_interrupt, (void *)(uintptr_t)wait);
	locks_park(o->fs->locks, a, wait, &p);
}

/* --- requests */

/* Which file: one that waits to be created must be there first. What was
 * written before an unlock must be there for who locks next. a->h NULL: what is
 * open has no locks. */
static int ops_lock_ask(struct ops_call *o, const struct fuse_file_info *fi,
    bool is_unlock, struct lock_ask *a)
{
	struct handle *h = ops_handle(fi);
	int err = 0;

	*a = (struct lock_ask){0};
	if (h->kind != HANDLE_KEY)
		return TALLY_ENOTSUP;
	locks_check_lease(o->fs->locks);
	if (is_unlock || h->lock_over || handle_is_pending(o->fs, h->inode))
		err = handle_sync(o->fs, &o->c, h->inode);
	if (is_unlock && err && err != TALLY_EINTR)
		handle_give_up(&o->c, h); /* others may have the lock next */
	if (!err && handle_gave_up(&o->c, h, is_unlock))
		err = TALLY_ESESSION;
	*a = (struct lock_ask){.h = h,
	    .ino = inode_ino(o->fs->inodes, h->inode),
	    .owner = fi->lock_owner,
	    .end = LOCK_END,
	    .pid = (uint32_t)o->c.pid};
	return !err && !a->ino ? TALLY_ESTALE : err;
}

/* err: why a cannot be asked. */
static void ops_lock_set(
    struct ops_call *o, struct lock_ask *a, bool is_unlock, int err)
{
	uint64_t wait = 0;

	if (is_unlock && a->h && err != TALLY_EINTR)
		locks_unset(o->fs->locks, &o->c, a);
	else if (!err)
		err = locks_set(o->fs->locks, &o->c, a, &wait);
	if (!err && wait)
		ops_lock_park(o, a, wait);
	else
		ops_lock_reply(o, err);
}

void ops_flock(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi, int op)
{
	bool is_unlock = (op & ~LOCK_NB) == LOCK_UN;
	struct lock_ask a;
	struct ops_call o;
	int err;

	(void)id;
	ops_begin_file(&o, req, ops_handle(fi));
	err = ops_lock_ask(&o, fi, is_unlock, &a);
	a.kind = LOCK_FLOCK;
	a.shared = (op & ~LOCK_NB) == LOCK_SH;
	a.waits = !(op & LOCK_NB);
	ops_lock_set(&o, &a, is_unlock, err);
}

static void ops_lock_range(const struct flock *lock, struct lock_ask *a)
{
	a->kind = LOCK_POSIX;
	a->shared = lock->l_type == F_RDLCK;
	a->start = (uint64_t)lock->l_start;
	if (lock->l_len)
		a->end = a->start + (uint64_t)lock->l_len - 1;
	if (lock->l_pid)
		a->pid = (uint32_t)lock->l_pid;
}

void ops_setlk(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct flock *lock, int sleep)
{
	bool is_unlock = lock->l_type == F_UNLCK;
	struct lock_ask a;
	struct ops_call o;
	int err;

	(void)id;
	ops_begin_file(&o, req, ops_handle(fi));
	err = ops_lock_ask(&o, fi, is_unlock, &a);
	ops_lock_range(lock, &a);
	a.waits = sleep;
	ops_lock_set(&o, &a, is_unlock, err);
}

void ops_getlk(fuse_req_t req, fuse_ino_t id, struct fuse_file_info *fi,
    struct flock *lock)
{
	struct flock out = {.l_type = F_UNLCK};
	struct lock_entry other = {0};
	struct lock_ask a;
	struct ops_call o;
	int err;

	(void)id;
	ops_begin_file(&o, req, ops_handle(fi));
	err = ops_lock_ask(&o, fi, false, &a);
	ops_lock_range(lock, &a);
	if (!err)
		err = locks_test(o.fs->locks, &o.c, &a, &other);
	if (!err) {
		out.l_type = other.type == LOCK_SHARED ? F_RDLCK : F_WRLCK;
		out.l_start = (off_t)other.start;
		out.l_len = other.end == LOCK_END
				? 0
				: (off_t)(other.end - other.start + 1);
		out.l_pid = (pid_t)other.pid;
	}
	if (err && err != TALLY_ENOTFOUND)
		ops_lock_reply(&o, err);
	else
		(void)fuse_reply_lock(req, &out);
}
