// SPDX-License-Identifier: Apache-2.0
/* Lock requests from the kernel, and the choice of a write's fence. */
#include <config.h>

#include "fs/lock/lock_priv.h"

#include <inttypes.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/thread.h"
#include "fs/supervisor/channel.h"
#include "fs/supervisor/supervisor.h"

/* The kernel sends RELEASE asynchronously, after close(2) has returned. Before
 * failing because of a lock of this mount, allow time for its RELEASE. */
enum {
	LOCKS_CONFLICT_GRACE_MS = 5,
	LOCKS_LOST_GRACE_MS = 50,
	LOCKS_SETTLE_MS = 10000, /* limit on waiting for the owner's unlock */
};

/* The session belongs to the mount, so lock calls never name the local user. */
static struct caller locks_caller(const struct caller *c)
{
	return (struct caller){.interrupted = c->interrupted, .arg = c->arg};
}

bool locks_await_retry(struct locks *l, const struct caller *c, int err)
{
	bool retries;

	if (!c->waits_for || !session_is_transient(err))
		return false;
	(void)pthread_mutex_unlock(&l->mutex);
	retries = remote_await_retry(c, err);
	(void)pthread_mutex_lock(&l->mutex);
	return retries;
}

/* --- fencing */

static int locks_fail_lost(struct caller *c, const struct held *h)
{
	return tally_fail(&c->msg, TALLY_ESESSION,
	    "process %" PRIu32 " of user %" PRIu32
	    " has lost its lock on inode %" PRIu64
	    "; it must unlock or close that file, or exit",
	    h->rq.pid, h->rq.uid, h->rq.ino);
}

static int locks_check_held(
    const struct locks *l, struct caller *c, const struct held *h)
{
	if (h->lost)
		return locks_fail_lost(c, h);
	if (tally_clock_boot_ms() >= l->until_ms)
		return tally_fail(&c->msg, TALLY_ESESSION,
		    "the lock on this file may be lost because its lease could not be renewed; "
		    "check the connection to the cluster");
	return 0;
}

static bool locks_may_have_expired(
    const struct locks *l, const struct held *h, const void *file)
{
	if (h->expired)
		return true;
	/* The daemon decides whether a change by a user is still covered. */
	if (!file)
		return false;
	return !h->lost && tally_clock_boot_ms() >= l->until_ms;
}

/* Return a range locked through file, or without one a range that covers c. */
static const struct held *locks_covering(
    struct locks *l, const struct caller *c, const void *file)
{
	const struct held *h;

	session_check_history(l);
	h = file ? held_by_file(&l->held, file)
		 : held_by_user(&l->held, c->uid);
	if (!h || !locks_may_have_expired(l, h, file))
		return h;
	channel_pass_turn();
	reclaim_settle(l, c);
	return file ? held_by_file(&l->held, file)
		    : held_by_user(&l->held, c->uid);
}

int locks_check(struct locks *l, struct caller *c, const void *file)
{
	const struct held *h;
	int err;

	(void)pthread_mutex_lock(&l->mutex);
	h = locks_covering(l, c, file);
	err = h ? locks_check_held(l, c, h) : 0;
	(void)pthread_mutex_unlock(&l->mutex);
	return err;
}

static int locks_fence_user(struct locks *l, struct caller *c)
{
	tally_nsec until_ns =
	    tally_clock_mono_ns() + (tally_nsec)LOCKS_LOST_GRACE_MS * NS_PER_MS;
	const struct held *h;

	while ((h = locks_covering(l, c, NULL)) && h->lost) {
		if (tally_clock_mono_ns() >= until_ns)
			return locks_fail_lost(c, h);
		(void)tally_cond_wait_until(&l->changed, &l->mutex, until_ns);
	}
	c->fence.session = h ? l->session : 0;
	return 0;
}

int locks_fence(struct locks *l, struct caller *c, const void *file)
{
	const struct held *h;
	int err;

	c->fence = (struct caller_fence){0};
	(void)pthread_mutex_lock(&l->mutex);
	h = file ? locks_covering(l, c, file) : NULL;
	err = h ? locks_check_held(l, c, h) : locks_fence_user(l, c);
	if (h && !err)
		c->fence = (struct caller_fence){
		    .session = l->session, .ino = h->rq.ino};
	(void)pthread_mutex_unlock(&l->mutex);
	return err;
}

bool locks_fence_in_doubt(struct locks *l, const struct caller *c)
{
	bool in_doubt;

	if (!c->fence.session)
		return false;
	(void)pthread_mutex_lock(&l->mutex);
	session_check_history(l);
	in_doubt = c->fence.session != l->session ||
		   tally_clock_boot_ms() >= l->until_ms;
	(void)pthread_mutex_unlock(&l->mutex);
	return in_doubt;
}

void locks_fence_earlier(struct locks *l, struct caller *c, uint64_t session)
{
	(void)pthread_mutex_lock(&l->mutex);
	if (session && session != c->fence.session &&
	    (session == l->session || session == l->lost_session)) {
		c->fence.session = session;
		c->fence.ino = 0;
	}
	if (session)
		c->fence.is_deferred = true;
	(void)pthread_mutex_unlock(&l->mutex);
}

void locks_restore(
    struct locks *l, const void *file, struct supervisor_handle *record)
{
	const struct lock_request rq = {.file = file,
	    .record = record,
	    .ino = record->lock.ino,
	    .kind = record->lock.kind,
	    .owner = record->lock.owner,
	    .end = LOCK_END,
	    .pid = record->lock.pid,
	    .uid = record->lock.uid};

	(void)pthread_mutex_lock(&l->mutex);
	held_add(&l->held, &rq)->lost = true;
	(void)pthread_mutex_unlock(&l->mutex);
}

/* --- releases that have not reached the daemon yet */

/* Whether the daemon may still hold an earlier lock of rq's owner that is being
 * released. The owner of a flock lock derives from a kernel address, which a
 * new file can reuse before the RELEASE of the old one arrives. */
static bool locks_owner_is_releasing(
    const struct locks *l, const struct lock_request *rq)
{
	list_each(p, &l->held)
	{
		const struct held *h = held_of(p);

		if (held_same_owner(&h->rq, rq) &&
		    (h->closing ||
			(rq->kind == LOCK_FLOCK && h->rq.file != rq->file)))
			return true;
	}
	list_each(p, &l->undos)
	{
		if (held_same_owner(
			&list_of(p, struct lock_undo, link)->rq, rq))
			return true;
	}
	return false;
}

/* Keep an owner's earlier unlock from being applied after its new request. */
static int locks_await_own_release(
    struct locks *l, const struct caller *c, const struct lock_request *rq)
{
	tally_msec until_ms = tally_clock_mono_ms() + LOCKS_SETTLE_MS;

	while (locks_owner_is_releasing(l, rq)) {
		if (caller_is_interrupted(c))
			return TALLY_EINTR;
		if (tally_clock_mono_ms() >= until_ms)
			return TALLY_ENOQUORUM;
		(void)tally_cond_wait_ms(&l->changed, &l->mutex, LOCKS_TICK_MS);
	}
	return 0;
}

static bool locks_is_contender(
    const struct lock_request *a, const struct lock_request *b)
{
	return a->ino == b->ino && a->kind == b->kind && a->owner != b->owner;
}

/* Count this mount's locks on rq's file that belong to other owners.
 * *out_releasing reports whether one of them is being released. */
static unsigned locks_count_contenders(
    const struct locks *l, const struct lock_request *rq, bool *out_releasing)
{
	unsigned held = 0, releasing = 0;

	list_each(p, &l->held)
	{
		if (locks_is_contender(&held_of(p)->rq, rq))
			*(held_of(p)->closing ? &releasing : &held) += 1;
	}
	list_each(p, &l->undos)
	{
		releasing += locks_is_contender(
		    &list_of(p, struct lock_undo, link)->rq, rq);
	}
	*out_releasing = releasing > 0;
	return held + releasing;
}

/* After a conflict, return true if one of the contenders that were counted
 * before the request is released soon enough to make a retry worthwhile. */
static bool locks_await_contender(struct locks *l, const struct caller *c,
    const struct lock_request *rq, unsigned contenders)
{
	tally_msec began_ms = tally_clock_mono_ms();
	bool releasing;

	if (!contenders)
		return false;
	while (locks_count_contenders(l, rq, &releasing) >= contenders) {
		if (caller_is_interrupted(c) ||
		    tally_clock_mono_ms() - began_ms >=
			(releasing ? LOCKS_CALL_MS : LOCKS_CONFLICT_GRACE_MS))
			return false;
		(void)tally_cond_wait_ms(
		    &l->changed, &l->mutex, LOCKS_CONFLICT_GRACE_MS);
	}
	return true;
}

/* --- requests */

static bool is_ordinary_user(const struct lock_request *rq, uid_t owner)
{
	return rq->uid && rq->uid != owner;
}

int locks_check_share(struct locks *l, struct caller *c,
    const struct lock_request *rq, bool is_unlock)
{
	const uid_t owner = geteuid();
	bool adds_range = !is_unlock;
	unsigned own = 0, all = 0;

	if (!is_ordinary_user(rq, owner))
		return 0;
	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->held)
	{
		const struct lock_request *held = &held_of(p)->rq;

		own += held->uid == rq->uid;
		all += is_ordinary_user(held, owner);
		adds_range |= held_same_owner(held, rq) &&
			      held->start < rq->start && held->end > rq->end;
	}
	list_each(p, &l->waits)
	{
		const struct lock_request *wait =
		    &list_of(p, struct lock_wait, link)->rq;

		own += wait->uid == rq->uid;
		all += is_ordinary_user(wait, owner);
	}
	(void)pthread_mutex_unlock(&l->mutex);
	/* A user gets three quarters of what the others leave. */
	if (!adds_range || all + own / 3 < LOCKS_USER_MAX)
		return 0;
	return tally_fail(&c->msg, TALLY_ENOLOCK,
	    "user %" PRIu32
	    " has %u of the %d locks that this mount's ordinary users share, and the others have %u; release some first",
	    rq->uid, own, LOCKS_USER_MAX, all - own);
}

/* A revoked session blocks others until its holders have let go. */
static void locks_close_lost_session(struct locks *l)
{
	list_each(p, &l->held)
	{
		if (held_of(p)->lost)
			return;
	}
	l->abandoned = l->lost_session;
	session_wake(l);
}

/* Remove rq's range from the list. May release the mutex before that. */
static void locks_forget(struct locks *l, const struct lock_request *rq)
{
	const struct held *own;
	bool was_lost;

	reclaim_await(l);
	own = held_by_owner(&l->held, rq);
	was_lost = own && own->lost;
	held_remove(&l->held, rq);
	if (was_lost) {
		l->intact_since = 0;
		locks_close_lost_session(l);
	}
}

/* Whether a grant of rq may take the place of a lost lock of its owner. */
static bool locks_may_replace_lost(
    const struct locks *l, const struct lock_request *rq)
{
	const struct held *own = held_by_owner(&l->held, rq);

	/* A further range would hide from its owner that others were lost. */
	if (rq->kind == LOCK_POSIX)
		return false;
	/* Nor may a conversion hide a loss that it discovers. */
	return !own || (own->lost && !own->expired);
}

static int locks_try(struct locks *l, struct caller *c,
    const struct caller *user, const struct lock_request *rq,
    bool may_replace_lost, uint64_t wait, bool *out_granted)
{
	int err = locks_await_own_release(l, c, rq);
	const struct held *own;
	uint64_t session;

	if (!err)
		err = session_ensure(l, c);
	if (err)
		return err;
	own = held_by_owner(&l->held, rq);
	if (own && own->lost && !may_replace_lost)
		return locks_fail_lost(c, own);
	err = session_lock(l, c, user, rq, wait, out_granted);
	session = l->session;
	reclaim_await(l); /* the caller changes the list */
	return !err && session != l->session ? TALLY_ESESSION : err;
}

static int locks_enqueue(struct locks *l, const struct caller *c,
    const struct lock_request *rq, const struct lock_waiter *waiter)
{
	struct lock_wait *w;

	/* The daemon releases a flock lock when its conversion has to wait. */
	if (rq->kind == LOCK_FLOCK)
		held_remove(&l->held, rq);
	if (caller_is_signalled(c) || caller_is_interrupted(c)) {
		session_cancel(l, rq, waiter->id);
		return TALLY_EINTR;
	}
	w = tally_new(struct lock_wait);
	w->rq = *rq;
	w->waiter = *waiter;
	w->session = l->session;
	w->rollbacks = l->rollbacks;
	list_add_tail(&l->waits, &w->link);
	l->seen = UINT64_MAX; /* it may have been granted already */
	session_wake(l);
	return LOCKS_QUEUED;
}

static bool locks_should_repeat(struct locks *l, const struct caller *c,
    const struct lock_request *rq, unsigned contenders, int err)
{
	if (err == TALLY_ELOCKED || err == TALLY_EDEADLOCK)
		return locks_await_contender(l, c, rq, contenders);
	return locks_await_retry(l, c, err);
}

int locks_set(struct locks *l, struct caller *c, const struct lock_request *rq,
    const struct lock_waiter *waiter)
{
	struct caller mount = locks_caller(c);
	uint64_t wait = waiter ? waiter->id : 0;
	bool granted = false, releasing, may_replace_lost;
	unsigned contenders;
	int err;

	(void)pthread_mutex_lock(&l->mutex);
	session_refresh_key(l);
	may_replace_lost = locks_may_replace_lost(l, rq);
	do {
		contenders = locks_count_contenders(l, rq, &releasing);
		err = locks_try(
		    l, &mount, c, rq, may_replace_lost, wait, &granted);
		if (err == TALLY_ESESSION) /* retry with a new session */
			err = locks_try(
			    l, &mount, c, rq, may_replace_lost, wait, &granted);
	} while (locks_should_repeat(l, c, rq, contenders, err));
	if (err)
		c->msg = mount.msg;
	else if (granted)
		(void)held_add(&l->held, rq);
	else
		err = waiter ? locks_enqueue(l, c, rq, waiter) : TALLY_EIO;
	(void)pthread_mutex_unlock(&l->mutex);
	return err;
}

void locks_refresh_key(struct locks *l)
{
	(void)pthread_mutex_lock(&l->mutex);
	session_refresh_key(l);
	(void)pthread_mutex_unlock(&l->mutex);
}

void locks_interrupt(struct locks *l, uint64_t id)
{
	struct lock_wait *w;

	(void)pthread_mutex_lock(&l->mutex);
	w = session_find_wait(l, id);
	if (w)
		session_complete(l, w, TALLY_EINTR);
	(void)pthread_mutex_unlock(&l->mutex);
}

void locks_unset(
    struct locks *l, const struct caller *c, const struct lock_request *rq)
{
	struct caller mount = locks_caller(c);

	(void)pthread_mutex_lock(&l->mutex);
	locks_forget(l, rq);
	session_unlock(l, &mount, rq);
	(void)pthread_cond_broadcast(&l->changed);
	(void)pthread_mutex_unlock(&l->mutex);
}

int locks_test(struct locks *l, struct caller *c, const struct lock_request *rq,
    struct lock_entry *out)
{
	struct caller mount = locks_caller(c);
	unsigned contenders;
	bool releasing;
	int err;

	(void)pthread_mutex_lock(&l->mutex);
	do {
		struct remote_lock call = session_call(l, rq, 0);

		contenders = locks_count_contenders(l, rq, &releasing);
		(void)pthread_mutex_unlock(&l->mutex);
		do
			err = remote_lock_test(l->remote, &mount, &call, out);
		while (remote_lock_fall_back(l->remote, &call, err));
		(void)pthread_mutex_lock(&l->mutex);
	} while (err ? locks_await_retry(l, c, err)
		     : locks_await_contender(l, c, rq, contenders));
	(void)pthread_mutex_unlock(&l->mutex);
	c->msg = mount.msg;
	return err;
}

/* --- closing */

bool locks_has_posix(struct locks *l, uint64_t ino)
{
	bool found = false;

	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->held)
	{
		const struct lock_request *rq = &held_of(p)->rq;

		found |= rq->ino == ino && rq->kind == LOCK_POSIX;
	}
	(void)pthread_mutex_unlock(&l->mutex);
	return found;
}

bool locks_has_owner(struct locks *l, const struct lock_request *rq)
{
	bool found;

	(void)pthread_mutex_lock(&l->mutex);
	found = held_by_owner(&l->held, rq) != NULL;
	(void)pthread_mutex_unlock(&l->mutex);
	return found;
}

uint32_t locks_holder(struct locks *l, const struct lock_request *rq)
{
	bool found = false;
	uint32_t holder = 0;

	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->held)
	{
		const struct lock_request *held = &held_of(p)->rq;

		if (!held_same_owner(held, rq) && held->file != rq->file)
			continue;
		holder = found && holder != held->uid ? 0 : held->uid;
		found = true;
	}
	(void)pthread_mutex_unlock(&l->mutex);
	return holder;
}

bool locks_detach(struct locks *l, const void *file)
{
	bool found = false;

	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->held)
	{
		struct held *h = held_of(p);

		if (h->rq.file == file)
			found = h->closing = true;
	}
	if (found)
		(void)pthread_cond_broadcast(&l->changed);
	(void)pthread_mutex_unlock(&l->mutex);
	return found;
}

void locks_release(struct locks *l, const void *file)
{
	struct held *h;

	(void)pthread_mutex_lock(&l->mutex);
	reclaim_await(l);
	list_each(p, &l->held)
	{
		if (held_of(p)->rq.file == file)
			held_of(p)->is_done = true;
	}
	while ((h = held_by_file(&l->held, file))) {
		struct lock_request all = h->rq;
		struct caller mount = {0};

		all.start = 0;
		all.end = LOCK_END;
		/* It stays listed during the request, but is not reclaimed. */
		if (h->expired)
			reclaim_give_up(l, h,
			    "lock lost because it was closed before it was reclaimed");
		session_unlock(l, &mount, &all);
		locks_forget(l, &all);
		(void)pthread_cond_broadcast(&l->changed);
	}
	(void)pthread_mutex_unlock(&l->mutex);
}
