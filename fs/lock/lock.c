// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/lock/lock_priv.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>

#include "base/log.h"
#include "base/mem.h"
#include "fs/supervisor/supervisor.h"
#include "wire/path.h"

enum { LOCKS_MS_PER_S = 1000, LOCKS_TICK_MS = 50, LOCKS_NS_PER_MS = 1000000 };

/* --- life */

struct locks *locks_new(struct fs *fs, unsigned lease_s, const char *name)
{
	struct locks *l = tally_new(struct locks);
	pthread_condattr_t attr;

	l->fs = fs;
	l->lease_s = lease_s;
	l->name = tally_strdup(name);
	(void)pthread_mutex_init(&l->lock, NULL);
	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(&l->wake, &attr);
	(void)pthread_condattr_destroy(&attr);
	for (int i = 0; i < LOCKS_SLOTS; i++)
		list_init(&l->held[i]);
	list_init(&l->going);
	list_init(&l->waits);
	list_init(&l->undos);
	return l;
}

/* Of a process that has died: who waits for its locks gets them now. */
static void locks_end_last(struct locks *l)
{
	struct caller nobody = {0};

	if (*supervisor_session() &&
	    remote_session_close(
		l->fs->remote, &nobody, *supervisor_session(), LOCKS_LAST_MS))
		tally_log(TALLY_LOG_WARN,
		    "locks of this mount go with their lease",
		    F_U64("session", *supervisor_session()), F_END);
	*supervisor_session() = 0;
}

void locks_start(struct locks *l)
{
	sigset_t all, old;

	tally_assert(
	    getrandom(&l->random, sizeof(l->random), 0) == sizeof(l->random));
	locks_end_last(l);
	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_BLOCK, &all, &old);
	l->started = pthread_create(&l->thread, NULL, locks_main, l) == 0;
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	tally_assert(l->started && "no thread");
}

void locks_nudge(struct locks *l)
{
	atomic_store(&l->nudge, true);
	(void)pthread_cond_broadcast(&l->wake);
}

void locks_stop(struct locks *l)
{
	struct caller nobody = {0};

	(void)pthread_mutex_lock(&l->lock);
	atomic_store(&l->stopping, true);
	locks_nudge(l);
	(void)pthread_mutex_unlock(&l->lock);
	if (l->started)
		(void)pthread_join(l->thread, NULL);
	l->started = false;
	if (!l->session)
		return;
	if (remote_session_close(
		l->fs->remote, &nobody, l->session, LOCKS_LAST_MS))
		tally_log(TALLY_LOG_WARN,
		    "locks of this mount go with its lease",
		    F_U64("session", l->session), F_END);
	l->session = 0;
}

void locks_free(struct locks *l)
{
	if (!l)
		return;
	for (int i = 0; i < LOCKS_SLOTS; i++)
		for (struct list *p; (p = list_pop(&l->held[i]));)
			free(list_of(p, struct lock_held, link));
	for (struct list *p; (p = list_pop(&l->going));)
		free(list_of(p, struct lock_held, link));
	for (struct list *p; (p = list_pop(&l->waits));)
		free(list_of(p, struct lock_waiting, link));
	for (struct list *p; (p = list_pop(&l->undos));)
		free(list_of(p, struct lock_undo, link));
	(void)pthread_cond_destroy(&l->wake);
	(void)pthread_mutex_destroy(&l->lock);
	free(l->name);
	free(l);
}

/* --- what is held */

static struct list *locks_slot(struct locks *l, uint64_t ino)
{
	return &l->held[ino % LOCKS_SLOTS];
}

void locks_hold(struct locks *l, const struct lock_ask *a)
{
	struct list *slot = locks_slot(l, a->ino);
	struct lock_held *held;

	atomic_store(&a->h->lock_lost, false);
	atomic_store(&a->h->lock_over, false);
	if (!a->h->has_lock || a->start < a->h->lock_start)
		a->h->lock_start = a->start;
	if (!a->h->has_lock || a->end > a->h->lock_end)
		a->h->lock_end = a->end;
	atomic_store(&a->h->has_lock, true);
	if (a->h->note)
		a->h->note->locked = true;
	l->used = tally_clock_boot_ms();
	list_each(p, slot)
	{
		held = list_of(p, struct lock_held, link);
		if (held->ino == a->ino && held->kind == a->kind &&
		    held->owner == a->owner && held->h == a->h)
			return;
	}
	held = tally_new(struct lock_held);
	*held = (struct lock_held){
	    .h = a->h, .ino = a->ino, .kind = a->kind, .owner = a->owner};
	list_add_tail(slot, &held->link);
	l->nheld++;
}

/* h NULL: by any descriptor. True if there was something. */
static bool locks_unhold(struct locks *l, uint64_t ino, enum lock_kind kind,
    uint64_t owner, const struct handle *h)
{
	bool found = false;

	list_each_safe(p, tmp, locks_slot(l, ino))
	{
		struct lock_held *held = list_of(p, struct lock_held, link);

		if (held->ino != ino || held->kind != kind ||
		    held->owner != owner || (h && held->h != h))
			continue;
		atomic_store(&held->h->has_lock, false);
		if (held->h->note)
			held->h->note->locked = false;
		list_del(p);
		free(held);
		l->nheld--;
		found = true;
	}
	return found;
}

struct lock_waiting *locks_take(struct locks *l, uint64_t wait)
{
	list_each(p, &l->waits)
	{
		struct lock_waiting *w = list_of(p, struct lock_waiting, link);

		if (w->wait == wait) {
			list_del(p);
			return w;
		}
	}
	return NULL;
}

static void locks_forget_undos(struct locks *l)
{
	list_each_safe(p, tmp, &l->undos)
	{
		if (l->undoing && p == l->undos.next)
			continue; /* in use; it will fail and go */
		list_del(p);
		free(list_of(p, struct lock_undo, link));
	}
}

/* With the lock. What was locked with h is lost, or dropped. fcntl locks are a
 * process's, by whichever of its descriptors: all of them are good again when
 * the whole file is unlocked, or none has lost anything that it still has. */
static void locks_mark(
    struct handle *h, enum lock_kind kind, bool lost, bool whole)
{
	struct inode *n = h->inode;
	bool alone = kind != LOCK_POSIX;

	atomic_store(&h->lock_lost, lost);
	atomic_store(&h->lock_over, lost);
	(void)pthread_mutex_lock(&n->lock);
	list_each(p, &n->handles)
	{
		const struct handle *o = list_of(p, struct handle, link);

		alone |= !lost && !whole && o != h && o->has_lock &&
			 o->lock_over && caller_is_one(o->pid, h->pid);
	}
	list_each(p, &n->handles)
	{
		struct handle *o = list_of(p, struct handle, link);

		if (alone || o->lock_over == lost ||
		    !caller_is_one(o->pid, h->pid))
			continue;
		atomic_store(&o->lock_lost, lost);
		atomic_store(&o->lock_over, lost);
		if (lost)
			continue;
		atomic_store(&o->has_lock, false);
		if (o->note)
			o->note->locked = false;
	}
	(void)pthread_mutex_unlock(&n->lock);
}

void locks_lost(struct locks *l, uint64_t session, const char *why)
{
	struct list waits;
	unsigned held = l->nheld;

	if (session != l->session)
		return; /* somebody noticed before */
	l->session = 0;
	for (int i = 0; i < LOCKS_SLOTS; i++) {
		for (struct list *p; (p = list_pop(&l->held[i]));) {
			struct lock_held *h =
			    list_of(p, struct lock_held, link);

			locks_mark(h->h, h->kind, true, false);
			free(h);
		}
	}
	l->nheld = 0;
	locks_forget_undos(l);
	list_init(&waits);
	list_splice_tail(&waits, &l->waits);
	(void)pthread_mutex_unlock(&l->lock);
	tally_log(TALLY_LOG_ERROR, "the session of this mount's locks is lost",
	    F_U64("session", session), F_U64("locks", held),
	    F_STR("reason", why), F_END);
	for (struct list *p; (p = list_pop(&waits));) {
		struct lock_waiting *w = list_of(p, struct lock_waiting, link);

		w->parked.reply(TALLY_ESESSION, w->parked.arg);
		free(w);
	}
	(void)pthread_mutex_lock(&l->lock);
}

/* --- calls */

static void locks_sleep(struct locks *l, int ms)
{
	struct timespec until;

	(void)clock_gettime(CLOCK_MONOTONIC, &until);
	until.tv_nsec += (long)ms * LOCKS_NS_PER_MS;
	until.tv_sec += until.tv_nsec / 1000000000;
	until.tv_nsec %= 1000000000;
	(void)pthread_cond_timedwait(&l->wake, &l->lock, &until);
}

static bool locks_interrupted(const struct caller *c)
{
	return c->interrupted && c->interrupted(c->arg);
}

void locks_renewed(struct locks *l, tally_msec began)
{
	tally_msec lease = (tally_msec)l->lease_s * LOCKS_MS_PER_S;

	l->until = began + lease - lease / LOCKS_SAFETY;
	l->renew = began + lease / LOCKS_RENEWALS;
}

/* With the lock. The session, opened if there is none. */
static int locks_session(struct locks *l, struct caller *c, uint64_t *out)
{
	tally_msec began;
	uint64_t id = 0;
	int err;

	while (!l->session && l->opening) {
		locks_sleep(l, LOCKS_TICK_MS);
		if (locks_interrupted(c))
			return TALLY_EINTR;
	}
	*out = l->session;
	l->used = tally_clock_boot_ms();
	if (l->session)
		return 0;
	if (atomic_load(&l->stopping))
		return TALLY_ESESSION;
	l->opening = true;
	(void)pthread_mutex_unlock(&l->lock);
	began = tally_clock_boot_ms();
	err = remote_session_open(l->fs->remote, c, l->lease_s, l->name, &id);
	(void)pthread_mutex_lock(&l->lock);
	l->opening = false;
	if (!err) {
		l->session = *supervisor_session() = *out = id;
		l->seen = UINT64_MAX;
		locks_renewed(l, began);
	}
	locks_nudge(l);
	return err;
}

struct remote_lock locks_call(
    const struct lock_ask *a, uint64_t session, uint64_t wait)
{
	return (struct remote_lock){.session = session,
	    .kind = a->kind,
	    .ino = a->ino,
	    .owner = a->owner,
	    .start = a->start,
	    .end = a->end,
	    .wait = wait,
	    .pid = a->pid,
	    .shared = a->shared};
}

/* With the lock. id: of the request that may still be on its way; when this
 * comes first, the daemon refuses that one. */
static void locks_undo(
    struct locks *l, const struct remote_lock *call, const char *id)
{
	struct lock_undo *u;

	if (call->session != l->session)
		return; /* nothing is left of it */
	u = tally_new(struct lock_undo);
	u->call = *call;
	u->call.id = NULL;
	u->call.deadline_ms = LOCKS_UNLOCK_MS;
	(void)snprintf(u->id, sizeof(u->id), "%s", id);
	list_add_tail(&l->undos, &u->link);
	locks_nudge(l);
}

static bool locks_is_of(const struct lock_held *held, const struct lock_ask *a)
{
	return held->ino == a->ino && held->kind == a->kind &&
	       held->owner == a->owner;
}

/* With the lock. Does a descriptor that is closed still hold something of the
 * same owner? For flock the kernel names them by an address, which the next one
 * may have before the end of the last was told. */
static bool locks_is_going(struct locks *l, const struct lock_ask *a)
{
	bool is = false;

	list_each(p, &l->going)
	{
		is |= locks_is_of(list_of(p, struct lock_held, link), a);
	}
	list_each(p, locks_slot(l, a->ino))
	{
		const struct lock_held *held =
		    list_of(p, struct lock_held, link);

		is |= a->kind == LOCK_FLOCK && held->h != a->h &&
		      locks_is_of(held, a);
	}
	return is;
}

/* With the lock. What the same owner gave up must be told before it asks for
 * something again. */
static int locks_settle(
    struct locks *l, struct caller *c, const struct lock_ask *a)
{
	tally_msec began = tally_clock_boot_ms();

	for (;;) {
		bool found = locks_is_going(l, a);

		list_each(p, &l->undos)
		{
			const struct lock_undo *u =
			    list_of(p, struct lock_undo, link);

			found |= u->call.ino == a->ino &&
				 u->call.kind == a->kind &&
				 u->call.owner == a->owner;
		}
		if (!found)
			return 0;
		if (locks_interrupted(c))
			return TALLY_EINTR;
		if (tally_clock_boot_ms() - began >= LOCKS_SETTLE_MS)
			return TALLY_ENOQUORUM;
		locks_sleep(l, LOCKS_TICK_MS);
	}
}

/* Did the request fail before anybody could have granted it? */
static bool locks_is_refusal(int err)
{
	return err == TALLY_ELOCKED || err == TALLY_EDEADLOCK ||
	       err == TALLY_ENOLOCK || err == TALLY_ENOQUORUM ||
	       err == TALLY_ENOTFOUND || err == TALLY_ESTALE ||
	       err == TALLY_EPERM || err == TALLY_EINVAL ||
	       err == TALLY_ERATE || err == TALLY_EBUSY ||
	       err == TALLY_ENOMEM || err == TALLY_EMETHOD ||
	       err == TALLY_EAUTH;
}

/* With the lock. */
static bool locks_has(struct locks *l, const struct lock_ask *a)
{
	bool has = false;

	list_each(p, locks_slot(l, a->ino))
	{
		has |= locks_is_of(list_of(p, struct lock_held, link), a);
	}
	return has;
}

/* Was a fcntl lock lost, and are there others that it went with? Who asks for
 * one more must hear of that. */
static bool locks_is_broken(const struct lock_ask *a)
{
	return a->kind == LOCK_POSIX && atomic_load(&a->h->lock_over);
}

/* Where a's file is, for the daemon to check whose it is. */
static int locks_path(
    struct locks *l, const struct lock_ask *a, struct tally_buf *out)
{
	tally_buf_init(out, TALLY_PATH_MAX + 1);
	return remote_has_key(l->fs->remote)
		   ? inode_path(l->fs->inodes, a->h->inode, NULL, out)
		   : 0;
}

/* With the lock. The daemon does not have a's file where that was: is it
 * elsewhere? */
static bool locks_follow(
    struct locks *l, struct caller *c, const struct lock_ask *a)
{
	int err;

	(void)pthread_mutex_unlock(&l->lock);
	inode_set_gone(l->fs->inodes, a->h->inode);
	err = handle_find(l->fs, c, a->h->inode);
	(void)pthread_mutex_lock(&l->lock);
	return !err;
}

/* With the lock. */
static int locks_try(struct locks *l, struct caller *c,
    const struct lock_ask *a, uint64_t *out_wait, uint64_t *out_session)
{
	struct remote_lock call;
	char id[LOCKS_ID_LEN];
	struct tally_buf path;
	uint64_t fence = 0;
	int err = locks_session(l, c, out_session);

	if (!err)
		err = locks_settle(l, c, a);
	if (err)
		return err;
	*out_wait = a->waits ? atomic_fetch_add(&l->number, 1) + 1 : 0;
	call = locks_call(a, *out_session, *out_wait);
	(void)snprintf(id, sizeof(id), "lock-%016" PRIx64 "-%" PRIx64,
	    l->random, atomic_fetch_add(&l->number, 1));
	call.id = id;
	(void)pthread_mutex_unlock(&l->lock);
	err = locks_path(l, a, &path);
	call.path = tally_buf_bytes(&path);
	if (!err)
		err = remote_lock(l->fs->remote, c, &call, &fence);
	call.path = tally_bytes(NULL, 0);
	tally_buf_fini(&path);
	(void)pthread_mutex_lock(&l->lock);
	if (!err && *out_session != l->session)
		return TALLY_ESESSION; /* lost meanwhile */
	if (!err && fence) {
		*out_wait = 0;
		locks_hold(l, a);
	} else if (err == TALLY_ESESSION) {
		locks_lost(l, *out_session, tally_err_text(err));
	} else if (err && !locks_is_refusal(err)) {
		locks_undo(l, &call, id);
		/* with it goes what this was to change, if there was any; the
		 * rest with the descriptor */
		if (!call.wait && locks_has(l, a)) {
			atomic_store(&a->h->lock_lost, true);
			if (a->kind == LOCK_FLOCK) /* there is no rest */
				atomic_store(&a->h->lock_over, true);
		}
	}
	return err;
}

/* With the lock. How much of that file do others have, of these? */
static unsigned locks_others(const struct list *helds, const struct lock_ask *a)
{
	unsigned n = 0;

	list_each(p, helds)
	{
		const struct lock_held *held =
		    list_of(p, struct lock_held, link);

		n += held->ino == a->ino && held->kind == a->kind &&
		     held->owner != a->owner;
	}
	return n;
}

/* With the lock. And how much of what they have given up is the daemon still to
 * be told? */
static unsigned locks_going(struct locks *l, const struct lock_ask *a)
{
	unsigned n = locks_others(&l->going, a);

	list_each(p, &l->undos)
	{
		const struct remote_lock *call =
		    &list_of(p, struct lock_undo, link)->call;

		n += call->ino == a->ino && call->kind == a->kind &&
		     call->owner != a->owner;
	}
	return n;
}

/* With the lock. The kernel tells of a descriptor that was closed a moment
 * after close(2) has returned: does one of those `others` go that were in the
 * way? */
static bool locks_wait_closed(struct locks *l, struct caller *c,
    const struct lock_ask *a, unsigned others)
{
	tally_msec began = tally_clock_boot_ms();
	unsigned going = locks_going(l, a);

	while (others &&
	       locks_others(locks_slot(l, a->ino), a) + going >= others) {
		tally_msec most = going ? LOCKS_UNLOCK_MS : LOCKS_CLOSE_MS;

		if (locks_interrupted(c) ||
		    tally_clock_boot_ms() - began >= most)
			return false;
		locks_sleep(l, 1);
		going = locks_going(l, a);
	}
	return others;
}

int locks_set(struct locks *l, struct caller *c, const struct lock_ask *a,
    uint64_t *out_wait)
{
	uint64_t session = 0;
	unsigned others;
	int err, moves = 0;

	c->at_once = true;
	(void)pthread_mutex_lock(&l->lock);
	do {
		others =
		    locks_others(locks_slot(l, a->ino), a) + locks_going(l, a);
		err = locks_is_broken(a)
			  ? TALLY_ESESSION
			  : locks_try(l, c, a, out_wait, &session);
	} while (((err == TALLY_ELOCKED || err == TALLY_EDEADLOCK) &&
		     locks_wait_closed(l, c, a, others)) ||
		 (err == TALLY_ESTALE && moves++ < LOCKS_MOVES &&
		     locks_follow(l, c, a)));
	if (err == TALLY_ESESSION && !a->h->lock_over) /* the old one */
		err = locks_try(l, c, a, out_wait, &session);
	(void)pthread_mutex_unlock(&l->lock);
	if (!err && !*out_wait)
		handle_refresh(l->fs, c, a->h);
	return err;
}

void locks_park(struct locks *l, const struct lock_ask *a, uint64_t wait,
    const struct lock_parked *p)
{
	struct lock_waiting *w = tally_new(struct lock_waiting);
	struct remote_lock call;
	int err = 0;

	w->wait = wait;
	w->ask = *a;
	w->parked = *p;
	(void)pthread_mutex_lock(&l->lock);
	call = locks_call(a, l->session, wait);
	if (!l->session)
		err = TALLY_ESESSION;
	else if (p->is_over(p->arg))
		err = TALLY_EINTR;
	if (!err) {
		list_add_tail(&l->waits, &w->link);
		l->seen = UINT64_MAX; /* it may have been granted already */
	} else {
		locks_undo(l, &call, "");
	}
	locks_nudge(l);
	(void)pthread_mutex_unlock(&l->lock);
	if (!err)
		return;
	p->reply(err, p->arg);
	free(w);
}

void locks_interrupt(struct locks *l, uint64_t wait)
{
	struct remote_lock call;
	struct lock_waiting *w;

	(void)pthread_mutex_lock(&l->lock);
	w = locks_take(l, wait);
	if (w) {
		call = locks_call(&w->ask, l->session, wait);
		locks_undo(l, &call, "");
	}
	(void)pthread_mutex_unlock(&l->lock);
	if (!w)
		return;
	w->parked.reply(TALLY_EINTR, w->parked.arg);
	free(w);
}

/* With the lock. Tell the daemon now, or later. */
static void locks_tell_unlock(
    struct locks *l, struct caller *c, struct remote_lock *call)
{
	int err;

	call->session = l->session;
	l->used = tally_clock_boot_ms();
	call->deadline_ms = LOCKS_UNLOCK_MS;
	if (!l->session)
		return;
	(void)pthread_mutex_unlock(&l->lock);
	c->at_once = true;
	err = remote_unlock(l->fs->remote, c, call);
	(void)pthread_mutex_lock(&l->lock);
	if (err == TALLY_ESESSION)
		locks_lost(l, call->session, tally_err_text(err));
	else if (err)
		locks_undo(l, call, "");
}

void locks_check_lease(struct locks *l)
{
	if (tally_clock_boot_ms() < atomic_load(&l->until))
		return;
	(void)pthread_mutex_lock(&l->lock);
	if (l->session && tally_clock_boot_ms() >= l->until)
		locks_lost(l, l->session, "it could not be renewed in time");
	(void)pthread_mutex_unlock(&l->lock);
}

/* With the lock. a is dropped: is it all that was locked with its descriptor?
 */
static bool locks_forgive(const struct lock_ask *a)
{
	struct handle *h = a->h;
	bool is_all = a->start <= h->lock_start && a->end >= h->lock_end;
	bool whole =
	    a->kind == LOCK_POSIX && a->start == 0 && a->end == LOCK_END;

	if (is_all || !h->lock_over)
		atomic_store(&h->lock_lost, false);
	if (!is_all)
		return false;
	atomic_store(&h->has_lock, false);
	if (whole || h->lock_over)
		locks_mark(h, a->kind, false, whole);
	if (h->note)
		h->note->locked = false;
	return true;
}

void locks_unset(struct locks *l, struct caller *c, const struct lock_ask *a)
{
	struct remote_lock call = locks_call(a, 0, 0);
	bool is_all;

	(void)pthread_mutex_lock(&l->lock);
	is_all = locks_forgive(a);
	if (a->start == 0 && a->end == LOCK_END)
		(void)locks_unhold(l, a->ino, a->kind, a->owner, NULL);
	else if (is_all)
		(void)locks_unhold(l, a->ino, a->kind, a->owner, a->h);
	locks_tell_unlock(l, c, &call);
	(void)pthread_mutex_unlock(&l->lock);
}

int locks_test(struct locks *l, struct caller *c, const struct lock_ask *a,
    struct lock_entry *out)
{
	struct remote_lock call;
	struct tally_buf path;
	unsigned others;
	int err, moves = 0;

	(void)pthread_mutex_lock(&l->lock);
	do {
		others =
		    locks_others(locks_slot(l, a->ino), a) + locks_going(l, a);
		call = locks_call(a, l->session, 0);
		(void)pthread_mutex_unlock(&l->lock);
		err = locks_path(l, a, &path);
		call.path = tally_buf_bytes(&path);
		if (!err)
			err = remote_lock_test(l->fs->remote, c, &call, out);
		tally_buf_fini(&path);
		(void)pthread_mutex_lock(&l->lock);
	} while ((!err && locks_wait_closed(l, c, a, others)) ||
		 (err == TALLY_ESTALE && moves++ < LOCKS_MOVES &&
		     locks_follow(l, c, a)));
	(void)pthread_mutex_unlock(&l->lock);
	return err;
}

/* --- descriptors that go */

bool locks_are_held(struct locks *l, uint64_t ino)
{
	bool are = false;

	(void)pthread_mutex_lock(&l->lock);
	list_each(p, locks_slot(l, ino))
	{
		const struct lock_held *held =
		    list_of(p, struct lock_held, link);

		are |= held->ino == ino && held->kind == LOCK_POSIX;
	}
	(void)pthread_mutex_unlock(&l->lock);
	return are;
}

bool locks_are_closed(struct locks *l, uint64_t ino, uint64_t owner)
{
	const struct lock_ask a = {
	    .ino = ino, .kind = LOCK_POSIX, .owner = owner};
	bool has;

	(void)pthread_mutex_lock(&l->lock);
	has = l->nheld && locks_has(l, &a);
	(void)pthread_mutex_unlock(&l->lock);
	return has;
}

void locks_close(
    struct locks *l, struct caller *c, uint64_t ino, uint64_t owner)
{
	struct remote_lock call = {
	    .kind = LOCK_POSIX, .ino = ino, .owner = owner, .end = LOCK_END};

	(void)pthread_mutex_lock(&l->lock);
	if (l->nheld && locks_unhold(l, ino, LOCK_POSIX, owner, NULL))
		locks_tell_unlock(l, c, &call);
	(void)pthread_mutex_unlock(&l->lock);
}

void locks_detach(struct locks *l, const struct handle *h)
{
	(void)pthread_mutex_lock(&l->lock);
	for (int i = 0; l->nheld && i < LOCKS_SLOTS; i++) {
		list_each_safe(p, tmp, &l->held[i])
		{
			if (list_of(p, struct lock_held, link)->h != h)
				continue;
			list_del(p);
			list_add_tail(&l->going, p);
			l->nheld--;
		}
	}
	(void)pthread_mutex_unlock(&l->lock);
}

static struct lock_held *locks_next_going(
    struct locks *l, const struct handle *h)
{
	list_each(p, &l->going)
	{
		struct lock_held *held = list_of(p, struct lock_held, link);

		if (held->h == h)
			return held;
	}
	return NULL;
}

void locks_release(struct locks *l, struct caller *c, const struct handle *h)
{
	struct lock_held *held;

	(void)pthread_mutex_lock(&l->lock);
	while ((held = locks_next_going(l, h))) {
		struct remote_lock call = {.kind = held->kind,
		    .ino = held->ino,
		    .owner = held->owner,
		    .end = LOCK_END};

		held->h = NULL; /* others may have the address meanwhile */
		locks_tell_unlock(l, c, &call);
		list_del(&held->link);
		free(held);
		(void)pthread_cond_broadcast(&l->wake);
	}
	(void)pthread_mutex_unlock(&l->lock);
}
