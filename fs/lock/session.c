// SPDX-License-Identifier: Apache-2.0
/* The mount's lock session, and the thread that renews its lease, retries
 * unlocks and polls for grants.
 *
 * The daemon declares a session ended. A lease that cannot be renewed has
 * merely lapsed: a new leader restarts all leases, so the locks usually survive
 * a loss of quorum. Writes are safe in the meantime because they are fenced.
 *
 * The exception is a rollback of the store, after which the session may have
 * locks and waiters that were released, and lack some that were granted. The
 * mount then abandons it: it is never renewed or used as a fence again. Locks
 * have no revision, so libtally does not detect every such rollback; renewals
 * therefore state how many changes the session must have. */
#include <config.h>

#include "fs/lock/lock_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "fs/supervisor/supervisor.h"

enum {
	SESSION_RENEWALS = 3,    /* per lease */
	SESSION_MARGIN = 10,     /* 1/10 of the lease allows for clock drift */
	SESSION_RETRY_MS = 250,  /* after a failed call */
	SESSION_SLEEP_MS = 1000, /* longest sleep: the host may be suspended */
	SESSION_IDLE_MS = 60000, /* before an unused session is closed */
};

void session_wake(struct locks *l)
{
	atomic_store(&l->has_work, true);
	(void)pthread_cond_broadcast(&l->changed);
}

void session_refresh_key(struct locks *l)
{
	/* A session, and so each of its locks, belongs to one API key. */
	if (list_empty(&l->held) && list_empty(&l->waits))
		remote_refresh_key(l->remote);
}

/* --- the lease */

/* Account for a successful open or renewal that was sent at sent_ms. */
static void session_extend(struct locks *l, tally_msec sent_ms)
{
	tally_msec lease_ms = (tally_msec)l->lease_s * MS_PER_S;

	if (l->lapsed)
		tally_log(TALLY_LOG_INFO,
		    "lock lease renewed; no lock was lost",
		    F_U64("session", l->session), F_END);
	l->lapsed = false;
	l->until_ms = sent_ms + lease_ms - lease_ms / SESSION_MARGIN;
	l->renew_ms = sent_ms + lease_ms / SESSION_RENEWALS;
}

static struct lock_wait *session_oldest_wait(const struct locks *l)
{
	return list_of(l->waits.next, struct lock_wait, link);
}

static void session_forget(struct locks *l)
{
	l->session = *supervisor_session() = 0;
	l->lapsed = false;
	session_wake(l);
}

void session_lost(struct locks *l, uint64_t session)
{
	if (!session || session != l->session)
		return;
	/* A lock that was released meanwhile may have covered a change. */
	if (!list_empty(&l->undos) || list_empty(&l->held))
		l->intact_since = 0;
	l->lost_session = session;
	l->lapsed_ms = tally_clock_boot_ms();
	session_forget(l);
	list_each(p, &l->held)
	{
		struct held *h = held_of(p);

		if (!h->lost)
			h->expired = session;
		h->lost = true;
	}
}

void session_check_history(struct locks *l)
{
	if (l->rollbacks == remote_rollbacks(l->remote) ||
	    (!l->session && !reclaim_is_due(l)))
		return;
	if (l->session)
		l->abandoned = l->lost_session = l->session;
	l->intact_since = 0;
	session_forget(l);
	list_each(p, &l->held)
	{
		reclaim_give_up(l, held_of(p),
		    "lock lost because the store was rolled back; "
		    "the writes it covers fail until it is released");
	}
}

/* Whether closing the session would take nothing from any process. */
static bool session_is_unused(const struct locks *l)
{
	list_each(p, &l->held)
	{
		if ((!held_of(p)->lost || held_of(p)->expired) &&
		    !held_of(p)->closing)
			return false;
	}
	return list_empty(&l->waits);
}

/* The lock of a closed file must last until its writes are committed. */
static bool session_may_close(const struct locks *l)
{
	list_each(p, &l->held)
	{
		if (held_of(p)->closing && !held_of(p)->is_done)
			return false;
	}
	return session_is_unused(l);
}

static int session_renew(struct locks *l, struct caller *c)
{
	tally_msec sent_ms = tally_clock_boot_ms();
	uint64_t session = l->session, changes = l->changes;
	int err;

	(void)pthread_mutex_unlock(&l->mutex);
	err =
	    remote_session_renew(l->remote, c, session, changes, LOCKS_CALL_MS);
	(void)pthread_mutex_lock(&l->mutex);
	session_check_history(l);
	if (session != l->session)
		return TALLY_ESESSION;
	if (!err) {
		session_extend(l, sent_ms);
	} else if (err == TALLY_ESESSION) {
		l->abandoned = session; /* it may only have lost changes */
		session_lost(l, session);
	} else if (err == TALLY_EPERM && session_is_unused(l)) {
		/* It belongs to an API key that has been replaced. One that is
		 * in use must expire before its locks can be reclaimed. */
		session_lost(l, session);
		err = TALLY_ESESSION;
	} else {
		l->renew_ms = tally_clock_boot_ms() + SESSION_RETRY_MS;
	}
	return err;
}

static int session_open(struct locks *l, struct caller *c)
{
	tally_msec sent_ms = tally_clock_boot_ms();
	const uint64_t rollbacks = remote_rollbacks(l->remote);
	uint64_t id = 0;
	int err;

	l->opening = true;
	(void)pthread_mutex_unlock(&l->mutex);
	err = remote_session_open(l->remote, c, l->lease_s, l->name, &id);
	(void)pthread_mutex_lock(&l->mutex);
	l->opening = false;
	if (!err) {
		l->session = *supervisor_session() = id;
		l->rollbacks = rollbacks;
		l->changes = 0;
		if (!reclaim_is_due(l))
			l->intact_since = id;
		session_extend(l, sent_ms);
	}
	session_wake(l);
	return err;
}

int session_ensure(struct locks *l, struct caller *c)
{
	int err = 0;

	while (!err) {
		bool is_valid;

		session_check_history(l);
		l->used_ms = tally_clock_boot_ms();
		is_valid = l->session && l->used_ms < l->until_ms;
		if (is_valid && !reclaim_is_due(l))
			return 0;
		if (caller_is_interrupted(c))
			return TALLY_EINTR;
		if (atomic_load(&l->stopping))
			return TALLY_ESESSION;
		if (l->opening || l->is_reclaiming)
			(void)tally_cond_wait_ms(
			    &l->changed, &l->mutex, LOCKS_TICK_MS);
		else if (is_valid)
			err = reclaim_next(l, c);
		else
			err = l->session ? session_renew(l, c)
					 : session_open(l, c);
	}
	return err;
}

static void session_send_close(struct locks *l, uint64_t session)
{
	struct caller c = {0};
	int err;

	(void)pthread_mutex_unlock(&l->mutex);
	err = remote_session_close(l->remote, &c, session, LOCKS_CALL_MS);
	if (err && err != TALLY_ESESSION)
		tally_log(TALLY_LOG_WARN,
		    "cannot close the lock session; it will end with its lease",
		    F_U64("session", session), F_ERR(err), F_END);
	(void)pthread_mutex_lock(&l->mutex);
}

static void session_close(struct locks *l)
{
	const uint64_t session = l->session;

	if (!session)
		return;
	l->intact_since = 0;
	session_forget(l);
	session_send_close(l, session);
}

/* Release what was revoked, or what a rollback has brought back. */
static void session_close_abandoned(struct locks *l)
{
	const uint64_t session = l->abandoned;

	l->abandoned = 0;
	session_send_close(l, session);
}

/* --- locking and unlocking */

struct remote_lock session_call(
    const struct locks *l, const struct lock_request *rq, uint64_t wait)
{
	return (struct remote_lock){.session = l->session,
	    .kind = rq->kind,
	    .space = rq->space,
	    .ino = rq->ino,
	    .owner = rq->owner,
	    .start = rq->start,
	    .end = rq->end,
	    .wait = wait,
	    .pid = rq->pid,
	    .holder = rq->holder,
	    .shared = rq->shared};
}

/* Queue an undo. If key is not empty, the undo reuses that idempotency key, so
 * that the daemon rejects the original request should it arrive later. */
static void session_undo(struct locks *l, const struct lock_request *rq,
    uint64_t wait, const char *key)
{
	struct lock_undo *u;

	if (!l->session)
		return;
	u = tally_new(struct lock_undo);
	u->rq = *rq;
	u->session = l->session;
	u->wait = wait;
	(void)snprintf(u->key, sizeof(u->key), "%s", key);
	list_add_tail(&l->undos, &u->link);
	session_wake(l);
}

void session_cancel(
    struct locks *l, const struct lock_request *rq, uint64_t wait)
{
	session_undo(l, rq, wait, "");
}

/* Whether a request that failed with err has certainly had no effect. */
static bool session_is_refusal(int err)
{
	return err == TALLY_ELOCKED || err == TALLY_EDEADLOCK ||
	       err == TALLY_ENOLOCK || err == TALLY_ENOQUORUM ||
	       err == TALLY_ENOTFOUND || err == TALLY_ESTALE ||
	       err == TALLY_EPERM || err == TALLY_EINVAL ||
	       err == TALLY_ERATE || err == TALLY_EBUSY ||
	       err == TALLY_ENOMEM || err == TALLY_EMETHOD ||
	       err == TALLY_EAUTH || err == TALLY_EACCES;
}

/* Undoing a non-blocking request unlocks its range, including any part that the
 * owner held before. */
static void session_lose_range(struct locks *l, const struct lock_request *rq)
{
	list_each(p, &l->held)
	{
		struct held *h = held_of(p);

		if (held_same_owner(&h->rq, rq) && h->rq.start <= rq->end &&
		    rq->start <= h->rq.end)
			reclaim_give_up(l, h,
			    "lock lost because its conversion had an unknown outcome");
	}
}

static int session_send_lock(struct locks *l, struct caller *c,
    const struct remote_lock *call, bool *out_granted)
{
	int err;

	(void)pthread_mutex_unlock(&l->mutex);
	err = remote_lock(l->remote, c, call, out_granted);
	(void)pthread_mutex_lock(&l->mutex);
	return err;
}

/* Find the outcome of a request once the outage is over, because undoing a
 * conversion would cost its owner the lock. */
static int session_repeat_lock(struct locks *l, struct caller *c,
    const struct caller *user, const struct remote_lock *call,
    bool *out_granted)
{
	int err = TALLY_EUNKNOWN;

	while (locks_await_retry(l, user, err)) {
		/* A saved grant counts only while the lease is valid. */
		err = session_ensure(l, c);
		if (call->session != l->session)
			return TALLY_ESESSION;
		if (!err)
			err = session_send_lock(l, c, call, out_granted);
	}
	/* Only the state machine's results apply to the first attempt too. */
	if (!err || err == TALLY_ELOCKED || err == TALLY_ESESSION)
		return err;
	return TALLY_EUNKNOWN;
}

int session_lock(struct locks *l, struct caller *c, const struct caller *user,
    const struct lock_request *rq, uint64_t wait, bool *out_granted)
{
	struct remote_lock call = session_call(l, rq, wait);
	char key[LOCKS_KEY_LEN];
	int err;

	call.idempotency = key;
	do {
		(void)snprintf(key, sizeof(key), "lock-%016" PRIx64 "-%" PRIx64,
		    l->random, locks_next_id(l));
		err = session_send_lock(l, c, &call, out_granted);
		if (err == TALLY_EUNKNOWN)
			err =
			    session_repeat_lock(l, c, user, &call, out_granted);
		session_check_history(l);
	} while (call.session == l->session &&
		 remote_lock_fall_back(l->remote, &call, err));
	if (call.session != l->session)
		return TALLY_ESESSION;
	l->changes += !err;
	if (err == TALLY_ESESSION) {
		session_lost(l, call.session);
	} else if (err == TALLY_EPERM) {
		/* Only a renewal shows whether the session was refused. */
		if (session_renew(l, c) == TALLY_ESESSION)
			err = TALLY_ESESSION;
	} else if (err && !session_is_refusal(err)) {
		session_undo(l, rq, wait, key);
		if (!wait)
			session_lose_range(l, rq);
	}
	return err;
}

void session_unlock(
    struct locks *l, struct caller *c, const struct lock_request *rq)
{
	struct remote_lock call = session_call(l, rq, 0);
	int err;

	l->used_ms = tally_clock_boot_ms();
	if (!l->session)
		return;
	call.deadline_ms = LOCKS_CALL_MS;
	(void)pthread_mutex_unlock(&l->mutex);
	err = remote_unlock(l->remote, c, &call);
	(void)pthread_mutex_lock(&l->mutex);
	l->changes += !err && call.session == l->session;
	if (err == TALLY_ESESSION)
		session_lost(l, call.session);
	else if (err && call.session == l->session)
		session_undo(l, rq, 0, "");
}

struct lock_wait *session_find_wait(struct locks *l, uint64_t id)
{
	list_each(p, &l->waits)
	{
		struct lock_wait *w = list_of(p, struct lock_wait, link);

		if (w->waiter.id == id)
			return w;
	}
	return NULL;
}

void session_complete(struct locks *l, struct lock_wait *w, int err)
{
	list_del(&w->link);
	if (!err)
		reclaim_await(l);
	session_check_history(l);
	if (w->session != l->session)
		err = err ? err : TALLY_ESESSION;
	else if (err)
		session_cancel(l, &w->rq, w->waiter.id);
	else
		(void)held_add(&l->held, &w->rq);
	(void)pthread_mutex_unlock(&l->mutex);
	w->waiter.done(err, w->waiter.arg);
	free(w);
	(void)pthread_mutex_lock(&l->mutex);
}

/* --- the thread */

static bool on_call_check(void *arg)
{
	struct locks *l = arg;

	return atomic_load(&l->stopping) ||
	       tally_clock_boot_ms() >= l->call_until_ms;
}

static bool on_poll_check(void *arg)
{
	struct locks *l = arg;

	return on_call_check(l) || atomic_load(&l->has_work);
}

/* Make a caller for a call that should take at most expected_ms. */
static struct caller session_caller(
    struct locks *l, bool (*interrupted)(void *arg), tally_msec expected_ms)
{
	l->call_until_ms = tally_clock_boot_ms() + expected_ms;
	return (struct caller){
	    .interrupted = interrupted, .arg = l, .is_job = true};
}

bool session_is_transient(int err)
{
	return err == TALLY_EINTR || err == TALLY_ENOQUORUM ||
	       err == TALLY_EUNKNOWN || err == TALLY_EAGAIN ||
	       err == TALLY_EBUSY || err == TALLY_ENOMEM || err == TALLY_ERATE;
}

/* Send the first undo. Returns false if it has to be retried. */
static bool session_send_undo(struct locks *l)
{
	struct lock_undo *u = list_of(l->undos.next, struct lock_undo, link);
	struct caller c = session_caller(l, on_call_check, LOCKS_CALL_MS);
	struct remote_lock call = session_call(l, &u->rq, u->wait);
	int err = TALLY_ESESSION;

	call.deadline_ms = LOCKS_CALL_MS;
	call.idempotency = u->key[0] ? u->key : NULL;
	if (u->session == l->session) {
		(void)pthread_mutex_unlock(&l->mutex);
		err = remote_unlock(l->remote, &c, &call);
		if (err == TALLY_EINVAL && call.idempotency) {
			/* The key is taken: the request arrived first. */
			call.idempotency = NULL;
			err = remote_unlock(l->remote, &c, &call);
		}
		(void)pthread_mutex_lock(&l->mutex);
	}
	if (session_is_transient(err))
		return false;
	l->changes += !err && u->session == l->session;
	if (err == TALLY_ESESSION)
		session_lost(l, u->session);
	else if (err)
		tally_log(TALLY_LOG_WARN, "cannot release a lock",
		    F_U64("ino", u->rq.ino), F_ERR(err), F_END);
	list_del(&u->link);
	free(u);
	(void)pthread_cond_broadcast(&l->changed);
	return true;
}

/* A request disappears from the daemon's list when its grant is merged with
 * another range of the same owner, or is unlocked by another of the owner's
 * threads. Send it again, which either confirms the lock or queues it. After a
 * transient failure, the next poll misses it again. Returns false then. */
static bool session_resend(struct locks *l, struct lock_wait *w)
{
	struct caller c = session_caller(l, on_call_check, LOCKS_CALL_MS);
	const struct lock_request rq = w->rq;
	uint64_t id = w->waiter.id;
	bool granted = false;
	int err;

	w->state = WAIT_NEW;
	err = session_lock(l, &c, &c, &rq, id, &granted);
	w = session_find_wait(l, id); /* it may have been interrupted */
	l->seen = UINT64_MAX;
	/* Its cancellation may have overtaken it. */
	if (!w && !err)
		session_cancel(l, &rq, id);
	if (err == TALLY_ESESSION || session_is_transient(err))
		return false;
	if (w && (err || granted))
		session_complete(l, w, err);
	return true;
}

/* Return a request that was queued in a session which has ended, or NULL. */
static struct lock_wait *session_orphaned_wait(const struct locks *l)
{
	list_each(p, &l->waits)
	{
		struct lock_wait *w = list_of(p, struct lock_wait, link);

		if (w->session != l->session)
			return w;
	}
	return NULL;
}

/* A waiter has lost nothing with its session, so move it to a new one. The next
 * poll misses it there, and sends it again. Returns false on failure. */
static bool session_adopt_wait(struct locks *l)
{
	struct caller c = session_caller(l, on_call_check, LOCKS_CALL_MS);
	const int err = session_ensure(l, &c);
	struct lock_wait *w = session_orphaned_wait(l);
	const struct held *own;

	if (!w || err == TALLY_ESESSION || session_is_transient(err))
		return !err;
	own = held_by_owner(&l->held, &w->rq);
	/* After a rollback, its inode number may be that of another file. A
	 * further range would hide from its owner that others were lost. */
	if (err || w->rollbacks != l->rollbacks || (own && own->lost)) {
		session_complete(l, w, TALLY_ESESSION);
		return true;
	}
	w->session = l->session;
	l->seen = UINT64_MAX;
	return true;
}

static void on_listed(uint64_t id, bool granted, void *arg)
{
	struct locks *l = arg;
	struct lock_wait *w;

	(void)pthread_mutex_lock(&l->mutex);
	w = session_find_wait(l, id);
	if (w)
		w->state = granted ? WAIT_GRANTED : WAIT_QUEUED;
	(void)pthread_mutex_unlock(&l->mutex);
}

static struct lock_wait *session_first_wait(struct locks *l, unsigned state)
{
	list_each(p, &l->waits)
	{
		struct lock_wait *w = list_of(p, struct lock_wait, link);

		if (w->state == state && w->session == l->session)
			return w;
	}
	return NULL;
}

/* Wait for grants and complete their requests. Returns false on failure. */
static bool session_poll(struct locks *l, tally_msec timeout_ms)
{
	struct caller c =
	    session_caller(l, on_poll_check, timeout_ms + LOCKS_CALL_MS);
	struct remote_poll poll = {.session = l->session,
	    .seen = l->seen,
	    .timeout_ms = (unsigned)timeout_ms,
	    .on_listed = on_listed,
	    .arg = l};
	struct lock_wait *w;
	int err;

	list_each(p, &l->waits)
	{
		list_of(p, struct lock_wait, link)->state = WAIT_MISSING;
	}
	(void)pthread_mutex_unlock(&l->mutex);
	err = remote_lock_poll(l->remote, &c, &poll);
	(void)pthread_mutex_lock(&l->mutex);
	if (err == TALLY_ESESSION)
		session_lost(l, poll.session);
	if (err || poll.session != l->session)
		return err == TALLY_EINTR;
	if (!session_first_wait(l, WAIT_NEW))
		l->seen = poll.seen;
	while ((w = session_first_wait(l, WAIT_GRANTED))) {
		session_complete(l, w, 0);
		/* Renew first. The next poll lists the others again. */
		if (tally_clock_boot_ms() >= l->renew_ms) {
			l->seen = UINT64_MAX;
			return true;
		}
	}
	/* One at a time, so that renewals and undos are not delayed. */
	w = session_first_wait(l, WAIT_MISSING);
	if (w && list_empty(&l->undos))
		return session_resend(l, w);
	if (w)
		l->seen = UINT64_MAX;
	return true;
}

static void session_lapse(struct locks *l)
{
	l->lapsed = true;
	l->lapsed_ms = tally_clock_boot_ms();
	tally_log(TALLY_LOG_WARN,
	    "cannot renew the lock lease; this mount's locks may be lost",
	    F_U64("session", l->session), F_END);
}

/* Whether queued requests have waited long enough for a lapsed lease, or for a
 * new session. */
static bool session_has_overdue_waits(const struct locks *l, tally_msec now_ms)
{
	const tally_msec until_ms =
	    l->lapsed_ms + remote_patience_ms(l->remote);

	if (list_empty(&l->waits))
		return false;
	if (!l->session)
		return now_ms >= until_ms + REMOTE_AWAY_MS;
	return l->lapsed && now_ms >= until_ms;
}

/* Do the most urgent task. Returns how long to sleep afterwards. */
static tally_msec session_step(struct locks *l)
{
	tally_msec now_ms = tally_clock_boot_ms();
	tally_msec left_ms = l->renew_ms - now_ms;

	session_check_history(l);
	if (l->abandoned) {
		session_close_abandoned(l);
		return 0;
	}
	if (l->session && !l->lapsed && now_ms >= l->until_ms) {
		session_lapse(l);
		return 0;
	}
	if (session_has_overdue_waits(l, now_ms)) {
		session_complete(l, session_oldest_wait(l), TALLY_ESESSION);
		return 0;
	}
	if (l->session && now_ms - l->used_ms >= SESSION_IDLE_MS &&
	    session_may_close(l)) {
		session_close(l);
		return 0;
	}
	if (l->session && left_ms <= 0) {
		struct caller c =
		    session_caller(l, on_call_check, LOCKS_CALL_MS);

		(void)session_renew(l, &c);
		return 0;
	}
	if (reclaim_is_due(l)) {
		struct caller c =
		    session_caller(l, on_call_check, LOCKS_CALL_MS);

		return session_ensure(l, &c) ? SESSION_RETRY_MS : 0;
	}
	if (!list_empty(&l->undos))
		return session_send_undo(l) ? 0 : SESSION_RETRY_MS;
	if (session_orphaned_wait(l))
		return session_adopt_wait(l) ? 0 : SESSION_RETRY_MS;
	if (!l->session)
		return SESSION_IDLE_MS;
	/* Without a valid lease, a grant may already have been withdrawn. */
	if (!list_empty(&l->waits) && !l->lapsed)
		return session_poll(l, left_ms) ? 0 : SESSION_RETRY_MS;
	return left_ms < SESSION_SLEEP_MS ? left_ms : SESSION_SLEEP_MS;
}

static void *session_main(void *arg)
{
	struct locks *l = arg;

	(void)pthread_mutex_lock(&l->mutex);
	while (!atomic_load(&l->stopping)) {
		tally_msec sleep_ms;

		atomic_store(&l->has_work, false);
		session_refresh_key(l);
		sleep_ms = session_step(l);
		if (sleep_ms && !atomic_load(&l->has_work))
			(void)tally_cond_wait_ms(
			    &l->changed, &l->mutex, sleep_ms);
	}
	(void)pthread_mutex_unlock(&l->mutex);
	return NULL;
}

/* --- lifecycle */

struct locks *locks_new(struct remote *r, unsigned lease_s, const char *name)
{
	struct locks *l = tally_new(struct locks);

	l->remote = r;
	remote_on_fence_refused(r, locks_next_session, l);
	l->lease_s = lease_s;
	l->name = tally_strdup(name);
	(void)pthread_mutex_init(&l->mutex, NULL);
	tally_cond_init(&l->changed);
	list_init(&l->held);
	list_init(&l->waits);
	list_init(&l->undos);
	list_init(&l->jobs);
	return l;
}

void locks_start(struct locks *l)
{
	int err;

	if (getentropy(&l->random, sizeof(l->random)))
		tally_die("cannot start locking", "getentropy", TALLY_EIO);
	(void)pthread_mutex_lock(&l->mutex);
	l->session = *supervisor_session();
	session_close(l);
	(void)pthread_mutex_unlock(&l->mutex);
	err = tally_thread_start(&l->thread, "locks", session_main, l);
	if (err)
		tally_die("cannot start locking", "pthread_create", err);
	l->started = true;
}

void locks_stop(struct locks *l)
{
	(void)pthread_mutex_lock(&l->mutex);
	atomic_store(&l->stopping, true);
	session_wake(l);
	(void)pthread_mutex_unlock(&l->mutex);
	if (l->started)
		(void)pthread_join(l->thread, NULL);
	l->started = false;
	(void)pthread_mutex_lock(&l->mutex);
	if (l->abandoned)
		session_close_abandoned(l);
	while (!list_empty(&l->waits))
		session_complete(l, session_oldest_wait(l), TALLY_ESESSION);
	session_close(l);
	(void)pthread_mutex_unlock(&l->mutex);
}

void locks_free(struct locks *l)
{
	struct list *p;

	if (!l)
		return;
	while ((p = list_pop(&l->held)))
		free(held_of(p));
	while ((p = list_pop(&l->undos)))
		free(list_of(p, struct lock_undo, link));
	jobs_fini(l);
	(void)pthread_cond_destroy(&l->changed);
	(void)pthread_mutex_destroy(&l->mutex);
	free(l->name);
	free(l);
}

uint64_t locks_next_id(struct locks *l)
{
	return atomic_fetch_add(&l->last_id, 1) + 1;
}
