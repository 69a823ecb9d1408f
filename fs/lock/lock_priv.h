/* SPDX-License-Identifier: Apache-2.0
 *
 * For lock.c and lock_thread.c: everything under one lock, which is never held
 * during a call of the daemon.
 */
#ifndef TALLY_FS_LOCK_LOCK_PRIV_H
#define TALLY_FS_LOCK_LOCK_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/clock.h"
#include "base/list.h"
#include "fs/lock/lock.h"
#include "fs/rpc/remote_lock.h"

enum {
	LOCKS_SLOTS = 256,
	LOCKS_RENEWALS = 3, /* in one lease */
	LOCKS_SAFETY = 10,  /* such a part of it is not relied on */
	LOCKS_ID_LEN = 48,
	LOCKS_POLL_MS = 10000,   /* of one wait for grants */
	LOCKS_AGAIN_MS = 250,    /* after a call that failed */
	LOCKS_RENEW_MS = 2000,   /* for one renewal */
	LOCKS_UNLOCK_MS = 2000,  /* for one unlock; then later, again */
	LOCKS_LAST_MS = 2000,    /* to end the session with the mount */
	LOCKS_SETTLE_MS = 10000, /* a lock waits so long for its own unlock */
	LOCKS_CLOSE_MS = 5,      /* a refused one for the end of a close */
	LOCKS_MOVES = 8, /* of its file by others, that a request follows */
};

/* Something that this mount holds. */
struct lock_held {
	struct list link; /* in a slot, by ino */
	struct handle *h; /* open as long as this is in a slot */
	uint64_t ino;
	enum lock_kind kind;
	uint64_t owner;
};

/* A request that waits for its grant. */
struct lock_waiting {
	struct list link;
	uint64_t wait;
	struct lock_ask ask;
	struct lock_parked parked;
	bool is_asked; /* it was there when a poll began */
	bool is_seen;  /* in the answer of the present poll */
	uint64_t fence;
};

/* Something to be undone, or released, as soon as the daemon can be told. */
struct lock_undo {
	struct list link;
	struct remote_lock call;
	char id[LOCKS_ID_LEN]; /* key of the request to be undone; "" = none */
};

struct locks {
	struct fs *fs;
	unsigned lease_s;
	char *name;
	uint64_t random; /* of this process, in idempotency keys */
	_Atomic uint64_t number;
	_Atomic bool stopping;
	_Atomic bool nudge;    /* the thread has something else to do */
	tally_msec call_until; /* the thread's: then its call ends */

	pthread_mutex_t lock; /* of what follows */
	pthread_cond_t wake;
	pthread_t thread;
	bool started;
	bool opening;             /* a session is being opened */
	uint64_t session;         /* 0 = none */
	_Atomic tally_msec until; /* it is certainly ours until then */
	tally_msec renew;         /* when to renew it next */
	tally_msec used; /* when something was last held or asked for */
	uint64_t seen;   /* grants that were told of */
	unsigned nheld;
	struct list held[LOCKS_SLOTS];
	struct list going; /* of descriptors that are closed */
	struct list waits;
	struct list undos;
	bool undoing; /* the first of them, by the thread */
};

/* --- lock.c, with the lock held */

void locks_hold(struct locks *l, const struct lock_ask *a);
/* The session was opened or renewed by a call that began then. */
void locks_renewed(struct locks *l, tally_msec began);
/* The session is over: told to everybody. Unlocks meanwhile, since it answers
 * those that wait. */
void locks_lost(struct locks *l, uint64_t session, const char *why);
void locks_nudge(struct locks *l);
/* Which lock, as the daemon names it. */
struct remote_lock locks_call(
    const struct lock_ask *a, uint64_t session, uint64_t wait);
/* One that waits, taken out; NULL: it was answered already. */
struct lock_waiting *locks_take(struct locks *l, uint64_t wait);

/* --- lock_thread.c */

void *locks_main(void *arg);

#endif
