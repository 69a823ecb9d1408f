/* SPDX-License-Identifier: Apache-2.0
 *
 * State shared by the request path (lock.c), the session (session.c) and
 * reclaim.c.
 */
#ifndef TALLY_FS_LOCK_LOCK_PRIV_H
#define TALLY_FS_LOCK_LOCK_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/clock.h"
#include "fs/lock/held.h"
#include "fs/rpc/remote_lock.h"

enum {
	LOCKS_KEY_LEN = 48,   /* of an idempotency key */
	LOCKS_CALL_MS = 2000, /* deadline of a renewal or an unlock */
	LOCKS_TICK_MS = 50,   /* interval of checks for an interrupt */
};

/* A request that is queued in the daemon. */
struct lock_wait {
	struct list link;
	struct lock_request rq;
	struct lock_waiter waiter;
	uint64_t session;   /* if it ends, the request is queued in the next */
	uint64_t rollbacks; /* those of its first session */
	enum {
		WAIT_NEW,     /* queued after the current poll was sent */
		WAIT_MISSING, /* not listed in the poll's response (yet) */
		WAIT_QUEUED,
		WAIT_GRANTED,
	} state;
};

/* An unlock or a cancellation that has yet to reach the daemon. */
struct lock_undo {
	struct list link;
	struct lock_request rq;
	uint64_t session;
	uint64_t wait;           /* the request to cancel; 0 = unlock rq */
	char key[LOCKS_KEY_LEN]; /* of a request that may be in flight, or "" */
};

struct locks {
	struct remote *remote;
	unsigned lease_s;
	char *name;
	uint64_t random; /* makes idempotency keys unique to this process */
	_Atomic uint64_t last_id;
	_Atomic bool stopping;
	_Atomic bool has_work;    /* interrupts the thread's poll */
	tally_msec call_until_ms; /* used by the thread only */

	pthread_mutex_t mutex; /* protects the rest; never held during a call */
	pthread_cond_t changed;
	pthread_t thread;
	bool started;
	bool opening;
	uint64_t session;      /* 0 = none */
	uint64_t lost_session; /* the last one that was lost, or 0 */
	uint64_t rollbacks; /* remote_rollbacks() when the session was opened */
	uint64_t changes;   /* its acknowledged lock and unlock requests */
	uint64_t abandoned; /* lost but perhaps still open, or 0 */
	tally_msec until_ms;  /* the lease certainly lasts until then */
	tally_msec renew_ms;  /* time of the next renewal */
	tally_msec used_ms;   /* time of the last lock or unlock */
	bool lapsed;          /* the passing of until_ms has been handled */
	tally_msec lapsed_ms; /* time of that, or of the session's loss */
	bool is_reclaiming;   /* no range may be added or removed meanwhile */
	/* No lock was lost from this session up to the current one;
	 * 0 = none. */
	uint64_t intact_since;
	uint64_t seen; /* grant count in the last poll's response */
	struct list held;
	struct list waits;
	struct list undos;
	struct list jobs; /* owned by job.c */
};

/* The following functions are called with the mutex held. Those that contact
 * the daemon or complete requests release it temporarily. */

/* Like remote_await_retry(). The requests of a lock are never patient
 * themselves, because a saved grant may have expired when it is received. */
bool locks_await_retry(struct locks *l, const struct caller *c, int err);

/* Free l->jobs. */
void jobs_fini(struct locks *l);

/* As locks_refresh_key(), with the mutex held. */
void session_refresh_key(struct locks *l);
/* Ensure that there is a session whose lease is known to be valid, and that
 * no lock is waiting to be reclaimed. */
int session_ensure(struct locks *l, struct caller *c) TALLY_MUST_CHECK;
/* The daemon has reported that session has ended: have its locks reclaimed and
 * its waiting requests queued again. */
void session_lost(struct locks *l, uint64_t session);
/* If the store was rolled back since the session was opened, mark its locks as
 * lost and have the thread close it. Does not release the mutex. */
void session_check_history(struct locks *l);
/* Wake the thread and any request that waits for a change. */
void session_wake(struct locks *l);
/* Send a lock request, and record it if *out_granted. wait is the waiter's ID,
 * or 0 not to block. A request with an unknown outcome is repeated for as long
 * as user waits out an outage, and then undone. */
int session_lock(struct locks *l, struct caller *c, const struct caller *user,
    const struct lock_request *rq, uint64_t wait,
    bool *out_granted) TALLY_MUST_CHECK;
/* Unlock rq's range in the daemon, now or later. */
void session_unlock(
    struct locks *l, struct caller *c, const struct lock_request *rq);
/* Cancel a queued request in the background. */
void session_cancel(
    struct locks *l, const struct lock_request *rq, uint64_t wait);
/* Remove a queued request and complete it with err. Unless err is 0, the
 * request is cancelled in the daemon. */
void session_complete(struct locks *l, struct lock_wait *w, int err);
struct lock_wait *session_find_wait(struct locks *l, uint64_t id);
struct remote_lock session_call(
    const struct locks *l, const struct lock_request *rq, uint64_t wait);
/* Whether a request that failed with err should be repeated. */
bool session_is_transient(int err);

/* Whether any lock is waiting to be reclaimed. */
bool reclaim_is_due(const struct locks *l);
/* Request the first such lock. Needs a session, and no other such call. */
int reclaim_next(struct locks *l, struct caller *c) TALLY_MUST_CHECK;
/* Wait until no call of reclaim_next() is in progress. */
void reclaim_await(struct locks *l);
/* If it is unknown whether the locks are still held, try to find out. */
void reclaim_settle(struct locks *l, const struct caller *c);
/* Mark h as lost for good, and log the reason. */
void reclaim_give_up(struct locks *l, struct held *h, const char *reason);
/* For remote_on_fence_refused(). Unlike the others, it takes the mutex. */
uint64_t locks_next_session(void *locks, const struct caller *c);

#endif
