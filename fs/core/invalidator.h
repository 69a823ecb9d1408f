/* SPDX-License-Identifier: Apache-2.0
 *
 * The one thread that reads the daemon's change feed, says to invalidation_map.h what is
 * not true any more, and has the kernel forget the attributes that it keeps.
 * Only these: that needs no lock that a request could hold, so this thread
 * never waits for one. It is enough:
 *
 *	a name		that stands for another entry by now, or for none, is
 *			found out by the attributes: asked for those of an entry
 *			that has lost its name we say ESTALE, and the kernel
 *			looks the name up again
 *	no such name	is never kept by the kernel
 *
 * When the feed breaks, or says nothing for FEED_QUIET_MS, nothing is kept any
 * more and what was kept is taken back; it goes on from where it was.
 */
#ifndef TALLY_FS_CORE_INVALIDATOR_H
#define TALLY_FS_CORE_INVALIDATOR_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "wire/event.h"

enum {
	FEED_PROGRESS_MS = 100,
	FEED_QUIET_MS = 1000,
	FEED_AGAIN_MS = 50, /* before it is tried again, twice that the next
			       time, ... */
	FEED_AGAIN_MAX_MS = 2000,
	FEED_WAIT_MS = 1000, /* then it has broken anyway */
};

struct feed;

/* Have the kernel forget the attributes of an inode; 0 or -errno. */
typedef int (*feed_forget_fn)(void *arg, uint64_t id);

struct feed *feed_new(struct fs *fs, feed_forget_fn forget, void *arg);
void feed_free(struct feed *f); /* after remote_stop; NULL is fine */
/* After the last fork. */
void feed_start(struct feed *f);

/* Until here everything that was acknowledged to this mount, by whatever door,
 * is seen by its files. Waits for a moment. false: the feed has not told it. */
bool feed_catch_up(struct fs *fs, const struct caller *c);

/* For the thread, and for tests: one event. TALLY_ERANGE: it is the last, and
 * what follows is not kept. */
int feed_take(struct feed *f, const struct tally_event *e) TALLY_MUST_CHECK;
/* The feed has broken. */
void feed_break(struct feed *f);

#endif
