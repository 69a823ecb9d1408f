/* SPDX-License-Identifier: Apache-2.0
 *
 * The one thread that reads the daemon's change feed, says to
 *invalidation_map.h what is not true any more, and has the kernel forget the
 *attributes that it keeps. Only these: that needs no lock that a request could
 *hold, so this thread never waits for one. It is enough:
 *
 *	a name		that stands for another entry by now, or for none, is
 *			found out by the attributes: asked for those of an entry
 *			that has lost its name we say ESTALE, and the kernel
 *			looks the name up again
 *	no such name	is never kept by the kernel
 *
 * When the feed breaks, or says nothing for INVALIDATOR_QUIET_MS, nothing is
 *kept any more and what was kept is taken back; it goes on from where it was.
 */
#ifndef TALLY_FS_CORE_INVALIDATOR_H
#define TALLY_FS_CORE_INVALIDATOR_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "wire/event.h"

enum {
	INVALIDATOR_PROGRESS_MS = 100,
	INVALIDATOR_QUIET_MS = 1000,
	INVALIDATOR_AGAIN_MS = 50, /* before it is tried again, twice that the
			       next time, ... */
	INVALIDATOR_AGAIN_MAX_MS = 2000,
	INVALIDATOR_WAIT_MS = 1000, /* then it has broken anyway */
};

struct invalidator;

/* Have the kernel forget the attributes of an inode; 0 or -errno. */
typedef int (*invalidator_forget_fn)(void *arg, uint64_t id);

struct invalidator *invalidator_new(
    struct fs *fs, invalidator_forget_fn forget, void *arg);
void invalidator_free(
    struct invalidator *f); /* after remote_stop; NULL is fine */
/* After the last fork. */
void invalidator_start(struct invalidator *f);

/* Until here everything that was acknowledged to this mount, by whatever door,
 * is seen by its files. Waits for a moment. false: the feed has not told it. */
bool invalidator_catch_up(struct fs *fs, const struct caller *c);

/* For the thread, and for tests: one event. TALLY_ERANGE: it is the last, and
 * what follows is not kept. */
int invalidator_take(
    struct invalidator *f, const struct tally_event *e) TALLY_MUST_CHECK;
/* The feed has broken. */
void invalidator_break(struct invalidator *f);

#endif
