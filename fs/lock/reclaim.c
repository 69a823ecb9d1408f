// SPDX-License-Identifier: Apache-2.0
/* Reclaiming the locks of a session whose lease has expired.
 *
 * Such a lock is marked as lost, and remembers its session in held.expired.
 * It is then requested in a new session, and the daemon grants it only if no
 * conflicting lock was granted in between (src/fsm/lock/fsm_reclaim.c). A
 * refusal makes the loss final.
 *
 * A change may be buffered or in flight under a session that has ended. It is
 * sent again under the new one if no lock at all has been lost since; the mount
 * does not know which of them covered it.
 *
 * It is also sent again once every lost lock has been unlocked. An unlock first
 * commits or discards what is buffered, so this change comes from a call that
 * overlapped the unlock, and that could as well have been made after it.
 * That does not hold for a deferred change, such as a pending truncation. */
#include <config.h>

#include "fs/lock/lock_priv.h"

#include "base/log.h"
#include "base/thread.h"

static struct held *first_expired(const struct locks *l)
{
	list_each(p, &l->held)
	{
		if (held_of(p)->expired)
			return held_of(p);
	}
	return NULL;
}

bool reclaim_is_due(const struct locks *l)
{
	return first_expired(l) != NULL;
}

void reclaim_await(struct locks *l)
{
	while (l->is_reclaiming)
		(void)tally_cond_wait_ms(&l->changed, &l->mutex, LOCKS_TICK_MS);
}

void reclaim_give_up(struct locks *l, struct held *h, const char *reason)
{
	if ((!h->lost || h->expired) && !h->closing)
		tally_log(TALLY_LOG_ERROR, reason, F_U64("ino", h->rq.ino),
		    F_U64("pid", h->rq.pid), F_U64("uid", h->rq.uid), F_END);
	h->lost = true;
	h->expired = 0;
	l->intact_since = 0;
}

/* l->is_reclaiming keeps h from being unlocked during the request. */
static int reclaim_one(struct locks *l, struct caller *c, struct held *h)
{
	struct remote_lock call = session_call(l, &h->rq, 0);
	bool is_granted = false;
	int err;

	call.reclaim = h->expired;
	call.deadline_ms = LOCKS_CALL_MS;
	(void)pthread_mutex_unlock(&l->mutex);
	do
		err = remote_lock(l->remote, c, &call, &is_granted);
	while (remote_lock_fall_back(l->remote, &call, err));
	(void)pthread_mutex_lock(&l->mutex);
	session_check_history(l);
	if (err == TALLY_ESESSION)
		session_lost(l, call.session);
	if (call.session != l->session || session_is_transient(err))
		return err ? err : TALLY_ESESSION;
	if (err || !is_granted) {
		reclaim_give_up(l, h,
		    "lock lost because its session ended and it could not be reclaimed; "
		    "the writes it covers fail until it is released");
		return 0;
	}
	l->changes++;
	h->lost = false;
	h->expired = 0;
	tally_log(TALLY_LOG_INFO, "lock reclaimed after its lease expired",
	    F_U64("ino", h->rq.ino), F_U64("pid", h->rq.pid), F_END);
	return 0;
}

int reclaim_next(struct locks *l, struct caller *c)
{
	struct held *h = first_expired(l);
	int err;

	tally_assert(h && l->session && !l->is_reclaiming);
	l->is_reclaiming = true;
	err = reclaim_one(l, c, h);
	l->is_reclaiming = false;
	if (!l->intact_since && !reclaim_is_due(l))
		l->intact_since = l->session;
	(void)pthread_cond_broadcast(&l->changed);
	return err;
}

static int try_to_settle(struct locks *l, const struct caller *c)
{
	struct caller mount = {.interrupted = c->interrupted, .arg = c->arg};
	int err = TALLY_ESESSION;

	/* The first attempt may only find out that the session has expired. */
	for (int i = 0; i < 2 && err == TALLY_ESESSION; i++)
		if (reclaim_is_due(l) ||
		    (l->session && tally_clock_boot_ms() >= l->until_ms))
			err = session_ensure(l, &mount);
	return err;
}

void reclaim_settle(struct locks *l, const struct caller *c)
{
	while (locks_await_retry(l, c, try_to_settle(l, c)))
		;
}

static bool may_repeat(const struct locks *l, const struct caller_fence *fence)
{
	if (reclaim_is_due(l))
		return false;
	if (l->intact_since && fence->session >= l->intact_since)
		return true;
	list_each(p, &l->held)
	{
		if (held_of(p)->lost && !held_of(p)->is_done)
			return false;
	}
	return !fence->is_deferred;
}

uint64_t locks_next_session(void *locks, const struct caller *c)
{
	const uint64_t refused = c->fence.session;
	struct locks *l = locks;
	struct caller mount = {.interrupted = c->interrupted, .arg = c->arg};
	uint64_t next = 0;

	(void)pthread_mutex_lock(&l->mutex);
	if (refused == l->session) /* have it renewed now */
		l->until_ms = 0;
	reclaim_settle(l, c);
	/* Without a lock to reclaim, that has opened no session. */
	while (!l->session && may_repeat(l, &c->fence)) {
		if (!locks_await_retry(l, c, session_ensure(l, &mount)))
			break;
	}
	if (refused < l->session && may_repeat(l, &c->fence))
		next = l->session;
	(void)pthread_mutex_unlock(&l->mutex);
	return next;
}
