/* SPDX-License-Identifier: Apache-2.0
 *
 * Cluster-wide flock(2) and fcntl(2) locks, and the fencing of writes.
 *
 * All locks of a mount belong to one session, which is opened with the first
 * lock. A background thread renews its lease and waits for the grants of all
 * blocked requests, so a blocked request does not occupy a FUSE worker.
 *
 * A lock usually protects other files than the one that is locked, and the
 * kernel does not say which. A lock therefore covers its own descriptor and
 * every change that the same user makes through this mount; a lock taken by
 * root covers all users. Covered changes carry the session, and the state
 * machine rejects them once the session has ended (Kleppmann, "Designing
 * Data-Intensive Applications", chapter 8, "Fencing tokens"). The locks of an
 * ended session are lost, unless they can be reclaimed (reclaim.c): covered
 * changes fail until they are unlocked.
 *
 * The session outlives an unlock. A covered write whose outcome is unknown
 * still cannot reach the next holder, because each lock and unlock request
 * cancels such writes (X-Tally-Abandoned in doc/API.md).
 *
 * Every function is thread-safe. "file" identifies an open file description
 * and is never dereferenced.
 */
#ifndef TALLY_FS_LOCK_LOCK_H
#define TALLY_FS_LOCK_LOCK_H

#include "fs/rpc/remote_lock.h"
#include "fs/util/caller.h"
#include "wire/record/lock.h"

enum {
	LOCKS_LEASE_S = 15,
	LOCKS_LEASE_MIN_S = 2,
	LOCKS_LEASE_MAX_S = 300,
	LOCKS_USER_MAX = 2048, /* half of what a session can hold */
	LOCKS_QUEUED = 1,      /* returned by locks_set() */
};

struct locks;
struct remote;
struct supervisor_handle;

struct lock_request {
	const void *file;
	struct supervisor_handle *record; /* recovery record of file, or NULL */
	const char *space;                /* static string; NULL = keys */
	uint64_t ino;
	enum lock_kind kind;
	uint64_t owner; /* the kernel's lock owner */
	uint64_t start;
	uint64_t end; /* inclusive */
	uint32_t pid; /* only reported, by F_GETLK and in messages */
	uint32_t uid;
	struct remote_holder holder;
	bool shared;
};

/* Describes how to complete a request that blocks. */
struct lock_waiter {
	uint64_t id; /* from locks_next_id() */
	void (*done)(int err, void *arg);
	void *arg;
};

/* name identifies the mount in lock listings and is copied. */
struct locks *locks_new(struct remote *r, unsigned lease_s, const char *name);
/* Close the session of a crashed worker and start the background thread. Call
 * after the last fork. */
void locks_start(struct locks *l);
/* Stop the thread and close the session, which releases every lock. */
void locks_stop(struct locks *l);
void locks_free(struct locks *l);
/* Register as lost the lock that record->lock says a crashed worker held. */
void locks_restore(
    struct locks *l, const void *file, struct supervisor_handle *record);

/* --- fencing */

/* Set c->fence for a change that c is about to make, through file if that is
 * not NULL. Returns TALLY_ESESSION if a lost lock covers the change. */
int locks_fence(
    struct locks *l, struct caller *c, const void *file) TALLY_MUST_CHECK;

/* Set c->fence for a change that was requested under "session" and is sent only
 * now. This has no effect if session is 0 or has ended without losing
 * a lock. */
void locks_fence_earlier(struct locks *l, struct caller *c, uint64_t session);
/* Return TALLY_ESESSION if a lock taken through file is lost, or may be lost
 * because the lease could not be renewed in time. */
int locks_check(
    struct locks *l, struct caller *c, const void *file) TALLY_MUST_CHECK;
/* Whether c is fenced by a session that has ended or whose lease has lapsed. */
bool locks_fence_in_doubt(struct locks *l, const struct caller *c);

/* --- locking */

uint64_t locks_next_id(struct locks *l);
/* Return TALLY_ENOLOCK if rq could add a range, and its user holds or awaits
 * three quarters of what other ordinary users leave of LOCKS_USER_MAX. Root and
 * the mount's own user have no such limit. */
int locks_check_share(struct locks *l, struct caller *c,
    const struct lock_request *rq, bool is_unlock) TALLY_MUST_CHECK;
/* Acquire a lock. On a conflict, returns TALLY_ELOCKED if waiter is NULL.
 * Otherwise returns LOCKS_QUEUED and calls waiter->done exactly once, from any
 * thread and possibly before returning. Other errors are TALLY_EDEADLOCK,
 * TALLY_ENOLOCK, TALLY_ESESSION and those of remote.h. */
int locks_set(struct locks *l, struct caller *c, const struct lock_request *rq,
    const struct lock_waiter *waiter) TALLY_MUST_CHECK;
/* Complete a queued request with TALLY_EINTR. Unknown IDs are ignored. */
void locks_interrupt(struct locks *l, uint64_t id);
/* Change to a new API key in the key file, unless that would lose a lock. The
 * session's thread also does this, at least once a minute. */
void locks_refresh_key(struct locks *l);
/* Release a range. If the daemon is unreachable, the background thread retries
 * until it succeeds or the session ends. */
void locks_unset(
    struct locks *l, const struct caller *c, const struct lock_request *rq);
/* Find a lock that conflicts with rq. Returns TALLY_ENOTFOUND if none does. */
int locks_test(struct locks *l, struct caller *c, const struct lock_request *rq,
    struct lock_entry *out) TALLY_MUST_CHECK;

/* --- closing */

/* Whether any process has an fcntl lock on ino through this mount. */
bool locks_has_posix(struct locks *l, uint64_t ino);
/* Whether rq's owner has a lock of rq's kind on rq's inode. */
bool locks_has_owner(struct locks *l, const struct lock_request *rq);
/* Return the user who took the locks of rq's owner and those through rq->file.
 * If several did, return root, whose locks cover them all. */
uint32_t locks_holder(struct locks *l, const struct lock_request *rq);
/* Announce that the last descriptor of file was closed. Conflicting requests on
 * this mount then wait for locks_release(). Returns true if file has locks. */
bool locks_detach(struct locks *l, const void *file);
/* Release every lock taken through file. */
void locks_release(struct locks *l, const void *file);

#endif
