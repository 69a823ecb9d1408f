/* SPDX-License-Identifier: Apache-2.0
 *
 * flock(2) and fcntl(2) locks of this mount, which hold for the whole cluster.
 * They hang on one session of the mount, opened with the first lock and renewed
 * by a thread of its own; the same thread waits for all requests that must
 * wait, so that none of them holds a worker, and an interrupt ends each at
 * once.
 *
 * A session that could not be renewed within its lease is lost, at the latest
 * when the leader may have given its locks to others: who held one gets
 * TALLY_ESESSION for whatever is done with the descriptor until the lock is
 * taken or dropped anew (fcntl: all of that). Unlocking never fails:
 * what cannot be told to the daemon now is told later, or the lease ends. Safe
 * from any thread.
 */
#ifndef TALLY_FS_LOCK_LOCK_H
#define TALLY_FS_LOCK_LOCK_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/handle.h"
#include "wire/lock.h"

enum {
	LOCKS_LEASE_S = 15,
	LOCKS_LEASE_MIN_S = 2,
	LOCKS_LEASE_MAX_S = 300,
};

struct locks;

struct lock_ask {
	struct handle *h;
	uint64_t ino;
	enum lock_kind kind;
	uint64_t owner; /* as the kernel names it */
	uint64_t start;
	uint64_t end;
	uint32_t pid;
	bool shared;
	bool waits;
};

/* name: of the mount, for people. */
struct locks *locks_new(struct fs *fs, unsigned lease_s, const char *name);
/* After the last fork. */
void locks_start(struct locks *l);
/* The mount ends: everything is released. */
void locks_stop(struct locks *l);
void locks_free(struct locks *l);

/* 0: it is held now, or *out_wait is the number of the request, which is to be
 * parked (locks_park). */
int locks_set(struct locks *l, struct caller *c, const struct lock_ask *a,
    uint64_t *out_wait) TALLY_MUST_CHECK;
/* reply(err, arg) is called once, from any thread, maybe before this returns.
 * is_over: asked once, when the request is on its way: its caller has gone. */
struct lock_parked {
	void (*reply)(int err, void *arg);
	bool (*is_over)(void *arg);
	void *arg;
};
void locks_park(struct locks *l, const struct lock_ask *a, uint64_t wait,
    const struct lock_parked *p);
/* The caller of a parked request does not want to wait any longer. */
void locks_interrupt(struct locks *l, uint64_t wait);

/* Tell everybody, if it is so late that others may have what this mount has
 * locked: its thread may not have noticed yet. */
void locks_check_lease(struct locks *l);
void locks_unset(struct locks *l, struct caller *c, const struct lock_ask *a);
/* TALLY_ENOTFOUND: nothing keeps it from being granted. */
int locks_test(struct locks *l, struct caller *c, const struct lock_ask *a,
    struct lock_entry *out) TALLY_MUST_CHECK;

/* Has anybody here a fcntl lock of the file? Then closes must be told. */
bool locks_are_held(struct locks *l, uint64_t ino);
/* Does locks_close release anything? What was written must be stored before. */
bool locks_are_closed(struct locks *l, uint64_t ino, uint64_t owner);
/* A process closes a descriptor: its fcntl locks of that file go. */
void locks_close(
    struct locks *l, struct caller *c, uint64_t ino, uint64_t owner);
/* The last descriptor of h goes: note what it holds before it is gone, and
 * release that when what was written is committed. Then h is only a number. */
void locks_detach(struct locks *l, const struct handle *h);
void locks_release(struct locks *l, struct caller *c, const struct handle *h);

#endif
