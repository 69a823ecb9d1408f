// SPDX-License-Identifier: Apache-2.0
/*
 * The thread of the mount's locks: renews the session, tells what could not be
 * told at once, and waits for grants, with one request for all that wait.
 */
#include <config.h>

#include "fs/lock/lock_priv.h"

#include <stdlib.h>
#include <time.h>

#include "base/log.h"

enum {
	LOCKS_MS_PER_S = 1000,
	LOCKS_NS_PER_MS = 1000000,
	LOCKS_REST_MS = 60000,
	LOCKS_WATCH_MS = 1000, /* with a session: the machine may sleep */
};

/* A call must not keep this thread from noticing that the lease is over. */
static bool on_late(void *arg)
{
	struct locks *l = arg;

	return atomic_load(&l->stopping) ||
	       tally_clock_boot_ms() >= l->call_until;
}

/* A wait ends when there is something else to do. */
static bool on_asked(void *arg)
{
	struct locks *l = arg;

	return on_late(l) || atomic_load(&l->nudge);
}

static struct caller locks_caller(
    struct locks *l, bool (*interrupted)(void *arg), tally_msec until)
{
	l->call_until = until;
	return (struct caller){
	    .interrupted = interrupted, .arg = l, .at_once = true};
}

/* --- each with the lock, which is let go during the call */

static void locks_renew(struct locks *l)
{
	struct caller me = locks_caller(l, on_late, l->until);
	tally_msec began = tally_clock_boot_ms();
	tally_msec left = l->until - began;
	uint64_t session = l->session;
	int err;

	(void)pthread_mutex_unlock(&l->lock);
	err = remote_session_renew(l->fs->remote, &me, session,
	    (unsigned)(left < LOCKS_RENEW_MS ? left + 1 : LOCKS_RENEW_MS));
	(void)pthread_mutex_lock(&l->lock);
	if (session != l->session)
		return;
	if (!err) {
		locks_renewed(l, began);
	} else if (err == TALLY_ESESSION) {
		locks_lost(l, session, tally_err_text(err));
	} else {
		l->renew = tally_clock_boot_ms() + LOCKS_AGAIN_MS;
	}
}

/* Nothing is held for a whole lease: others may have the place. */
static void locks_end(struct locks *l)
{
	struct caller me =
	    locks_caller(l, on_late, tally_clock_boot_ms() + LOCKS_RENEW_MS);
	uint64_t session = l->session;

	l->session = 0;
	(void)pthread_mutex_unlock(&l->lock);
	if (remote_session_close(l->fs->remote, &me, session, LOCKS_RENEW_MS))
		tally_log(TALLY_LOG_INFO, "the lease will end the session",
		    F_U64("session", session), F_END);
	(void)pthread_mutex_lock(&l->lock);
}

static bool locks_is_later(int err)
{
	return err == TALLY_EINTR || err == TALLY_ENOQUORUM ||
	       err == TALLY_EUNKNOWN || err == TALLY_EAGAIN ||
	       err == TALLY_EBUSY || err == TALLY_ENOMEM || err == TALLY_ERATE;
}

/* Forget what was told. The answer to a key that belongs to another request
 * says that the lock was asked for before: then the rest is plain. */
static void locks_tell(struct locks *l)
{
	struct lock_undo *u = list_of(l->undos.next, struct lock_undo, link);
	struct caller me = locks_caller(l, on_late,
	    l->session ? l->until : tally_clock_boot_ms() + LOCKS_RENEW_MS);
	int err;

	l->undoing = true;
	(void)pthread_mutex_unlock(&l->lock);
	u->call.id = u->id[0] ? u->id : NULL;
	err = remote_unlock(l->fs->remote, &me, &u->call);
	if (err == TALLY_EINVAL && u->call.id) {
		u->call.id = NULL;
		err = remote_unlock(l->fs->remote, &me, &u->call);
	}
	(void)pthread_mutex_lock(&l->lock);
	if (err == TALLY_ESESSION)
		locks_lost(l, u->call.session, tally_err_text(err));
	l->undoing = false;
	if (u->call.session == l->session && locks_is_later(err))
		return;
	if (err && err != TALLY_ESESSION)
		tally_log(TALLY_LOG_WARN, "a lock was not released",
		    F_U64("ino", u->call.ino), F_ERR(err), F_END);
	list_del(&u->link);
	free(u);
	(void)pthread_cond_broadcast(&l->wake);
}

static void on_lock(uint64_t wait, uint64_t fence, void *arg)
{
	struct locks *l = arg;

	(void)pthread_mutex_lock(&l->lock);
	list_each(p, &l->waits)
	{
		struct lock_waiting *w = list_of(p, struct lock_waiting, link);

		if (w->wait == wait) {
			w->is_seen = true;
			w->fence = fence;
		}
	}
	(void)pthread_mutex_unlock(&l->lock);
}

/* Those who were granted their lock, and those of whom nothing is known. */
static void locks_serve(struct locks *l)
{
	const struct caller nobody = {0};
	struct list done;

	list_init(&done);
	list_each_safe(p, tmp, &l->waits)
	{
		struct lock_waiting *w = list_of(p, struct lock_waiting, link);

		/* parked after the poll began: may not be in its answer */
		if (!w->is_asked || (w->is_seen && !w->fence)) {
			w->is_seen = false;
			continue;
		}
		if (w->is_seen)
			locks_hold(l, &w->ask);
		list_del(p);
		list_add_tail(&done, p);
	}
	(void)pthread_mutex_unlock(&l->lock);
	for (struct list *p; (p = list_pop(&done));) {
		struct lock_waiting *w = list_of(p, struct lock_waiting, link);

		if (w->is_seen)
			handle_refresh(l->fs, &nobody, w->ask.h);
		w->parked.reply(w->is_seen ? 0 : TALLY_ESESSION, w->parked.arg);
		free(w);
	}
	(void)pthread_mutex_lock(&l->lock);
}

/* True if all were there when the poll began. */
static bool locks_mark_asked(struct locks *l, bool is_asked)
{
	bool all = true;

	list_each(p, &l->waits)
	{
		struct lock_waiting *w = list_of(p, struct lock_waiting, link);

		all &= w->is_asked;
		w->is_asked |= is_asked;
	}
	return all;
}

/* Wait for grants. 0, or why that cannot be done now. */
static int locks_poll(struct locks *l, tally_msec ms)
{
	struct caller me = locks_caller(l, on_asked, l->until);
	struct remote_poll p = {.session = l->session,
	    .seen = l->seen,
	    .timeout_ms = (unsigned)ms,
	    .on_lock = on_lock,
	    .arg = l};
	int err;

	(void)locks_mark_asked(l, true);
	(void)pthread_mutex_unlock(&l->lock);
	err = remote_lock_poll(l->fs->remote, &me, &p);
	(void)pthread_mutex_lock(&l->lock);
	if (p.session != l->session)
		return 0;
	if (err == TALLY_ESESSION)
		locks_lost(l, p.session, tally_err_text(err));
	if (err)
		return err == TALLY_EINTR ? 0 : err;
	if (locks_mark_asked(l, false))
		l->seen = p.seen;
	locks_serve(l);
	return 0;
}

/* --- what next */

static void locks_rest(struct locks *l, tally_msec ms)
{
	struct timespec until;

	(void)clock_gettime(CLOCK_MONOTONIC, &until);
	until.tv_nsec += (long)(ms % LOCKS_MS_PER_S) * LOCKS_NS_PER_MS;
	until.tv_sec += ms / LOCKS_MS_PER_S + until.tv_nsec / 1000000000;
	until.tv_nsec %= 1000000000;
	(void)pthread_cond_timedwait(&l->wake, &l->lock, &until);
}

/* One thing, or a rest until there is one. */
static void locks_step(struct locks *l)
{
	tally_msec now = tally_clock_boot_ms();
	tally_msec lease = (tally_msec)l->lease_s * LOCKS_MS_PER_S;
	tally_msec ms = l->session ? l->renew - now : 0;
	bool is_idle = !l->nheld && list_empty(&l->going) &&
		       list_empty(&l->waits) && list_empty(&l->undos) &&
		       now - l->used >= lease;

	if (l->session && now >= l->until) {
		locks_lost(l, l->session, "it could not be renewed in time");
	} else if (l->session && is_idle) {
		locks_end(l);
	} else if (l->session && now >= l->renew) {
		locks_renew(l);
	} else if (!list_empty(&l->undos)) {
		locks_tell(l);
		if (!list_empty(&l->undos))
			locks_rest(l, LOCKS_AGAIN_MS);
	} else if (!list_empty(&l->waits)) {
		if (locks_poll(l, ms < LOCKS_POLL_MS ? ms : LOCKS_POLL_MS))
			locks_rest(l, LOCKS_AGAIN_MS);
	} else if (!atomic_load(&l->nudge)) {
		locks_rest(l, !l->session           ? LOCKS_REST_MS
			      : ms < LOCKS_WATCH_MS ? ms
						    : LOCKS_WATCH_MS);
	}
}

void *locks_main(void *arg)
{
	struct locks *l = arg;

	(void)pthread_mutex_lock(&l->lock);
	while (!atomic_load(&l->stopping)) {
		atomic_store(&l->nudge, false);
		locks_step(l);
	}
	(void)pthread_mutex_unlock(&l->lock);
	return NULL;
}
