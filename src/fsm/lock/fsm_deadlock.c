// SPDX-License-Identifier: Apache-2.0
/* Deadlock detection for fcntl locks: a breadth-first search of the wait-for
 * graph, from the holders that block a request back to its owner. The search
 * limits are fixed, so every node reaches the same result. If they are
 * exceeded, no deadlock is reported. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

enum {
	DEADLOCK_OWNERS = 64,    /* owners visited */
	DEADLOCK_FILES = 256,    /* lock records read */
	DEADLOCK_STEPS = 100000, /* lock comparisons */
};

struct deadlock {
	struct fsm_ctx *c;
	const struct lock_entry *request;
	struct lock_entry owners[DEADLOCK_OWNERS];
	uint32_t nowners;
	uint32_t nfiles;
	uint32_t nsteps;
	bool found;
	struct lock_entry file[FSM_LOCKS_CAP]; /* the record being examined */
	uint32_t n;
};

static void deadlock_add(struct deadlock *d, const struct lock_entry *e)
{
	d->found |= lock_same_owner(e, d->request);
	for (uint32_t i = 0; i < d->nowners; i++)
		if (lock_same_owner(e, &d->owners[i]))
			return;
	if (d->nowners < DEADLOCK_OWNERS)
		d->owners[d->nowners++] = *e;
}

/* Enqueue the holders among the first n entries that block e. */
static void deadlock_add_blockers(struct deadlock *d,
    const struct lock_entry *all, uint32_t n, const struct lock_entry *e)
{
	for (uint32_t i = 0; i < n && d->nsteps++ < DEADLOCK_STEPS; i++)
		if (all[i].fence && lock_conflicts(&all[i], e))
			deadlock_add(d, &all[i]);
}

/* Enqueue the holders that block owner in one file. */
static int deadlock_file(
    struct deadlock *d, uint64_t ino, const struct lock_entry *owner)
{
	uint8_t key[LOCK_KEY_LEN];
	struct tally_bytes raw;
	int err = store_get(
	    d->c->txn, STORE_LOCK, lock_key(key, LOCK_POSIX, ino), &raw);

	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	err = lock_entries_decode(raw, d->file, FSM_LOCKS_CAP, &d->n);
	for (uint32_t i = 0; !err && i < d->n && d->nsteps < DEADLOCK_STEPS;
	     i++)
		if (!d->file[i].fence && lock_same_owner(&d->file[i], owner))
			deadlock_add_blockers(d, d->file, i, &d->file[i]);
	return err;
}

/* Do the same for every file on which the owner's session has locks. */
static int deadlock_owner(struct deadlock *d, const struct lock_entry *owner)
{
	uint8_t low[LOCK_HELD_KEY_LEN];
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(d->c->txn, STORE_LEASE, &it);

	if (err)
		return err;
	err = store_iter_seek(it,
	    lock_held_key(low, owner->session, LOCK_POSIX, 0), &key, &value);
	while (!err && !d->found && d->nsteps < DEADLOCK_STEPS) {
		/* The session's POSIX locks end here. */
		if (key.len != LOCK_HELD_KEY_LEN ||
		    memcmp(key.p, low, LOCK_SESSION_KEY_LEN + 1) != 0)
			break;
		if (d->nfiles++ >= DEADLOCK_FILES)
			break;
		err = deadlock_file(
		    d, get_be64(key.p + LOCK_SESSION_KEY_LEN + 1), owner);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int fsm_lock_check_deadlock(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *request)
{
	struct deadlock *d = tally_new(struct deadlock);
	int err = 0;

	d->c = c;
	d->request = request;
	deadlock_add_blockers(d, l->v, l->n, request);
	for (uint32_t i = 0; !err && !d->found && i < d->nowners; i++)
		err = deadlock_owner(d, &d->owners[i]);
	if (!err && d->found)
		err = TALLY_EDEADLOCK;
	free(d);
	return err;
}
