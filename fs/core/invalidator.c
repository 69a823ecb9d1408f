// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/invalidator.h"

#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "base/mem.h"
#include "fs/util/invalidation_map.h"
#include "fs/core/handle.h"
#include "fs/core/inode.h"
#include "fs/rpc/remote.h"

struct invalidator {
	struct fs *fs;
	invalidator_forget_fn forget;
	void *arg;
	pthread_t thread;
	bool started;
	/* of the thread */
	struct tally_buf part; /* of an event that is not complete yet */
	bool has_from;
	uint64_t from; /* all up to here was told */
	unsigned again_ms;
};

struct invalidator *invalidator_new(
    struct fs *fs, invalidator_forget_fn forget, void *arg)
{
	struct invalidator *f = tally_alloc(sizeof(*f));

	f->fs = fs;
	f->forget = forget;
	f->arg = arg;
	f->again_ms = INVALIDATOR_AGAIN_MS;
	tally_buf_init(&f->part, SIZE_MAX);
	return f;
}

void invalidator_free(struct invalidator *f)
{
	if (!f)
		return;
	if (f->started)
		(void)pthread_join(f->thread, NULL);
	tally_buf_fini(&f->part);
	free(f);
}

/* --- what the kernel keeps */

/* An answer may be on its way to a kernel that does not know n yet: again,
 * then. */
static void feed_forget(struct invalidator *f, struct inode *n)
{
	if (f->forget(f->arg, n->id) == -ENOENT)
		inode_set_stale(f->fs->inodes, n);
}

/* What the kernel keeps of n, if it does, is older than this revision. */
static void feed_doubt(
    struct invalidator *f, struct inode *n, uint64_t revision)
{
	if (attr_cache_invalidate(n, revision))
		feed_forget(f, n);
}

struct feed_all {
	struct invalidator *feed;
	uint64_t revision;
};

static void feed_doubt_one(struct inode *n, void *arg)
{
	const struct feed_all *all = arg;

	feed_doubt(all->feed, n, all->revision);
}

static void feed_doubt_all(struct invalidator *f, uint64_t revision)
{
	struct feed_all all = {f, revision};

	inode_each(f->fs->inodes, feed_doubt_one, &all);
}

/* Those that have lost their names, and those for another try. */
static void feed_clear(struct invalidator *f)
{
	struct inode_table *t = f->fs->inodes;
	struct list stale;
	struct inode *n;
	bool above, any = false;

	inode_take_stale(t, &stale);
	while ((n = inode_pop_stale(t, &stale, &above))) {
		any |= above;
		feed_forget(f, n);
		inode_put(t, n);
	}
	if (any) /* what is below them has lost its path, too */
		feed_doubt_all(f, UINT64_MAX);
}

/* --- what a change means */

/* The entry itself; and if it came or went also the directory that it is in,
 * and above it those that exist only by what is in them. */
static void feed_path(struct invalidator *f, uint64_t revision,
    struct tally_bytes path, bool moved)
{
	struct inode_table *t = f->fs->inodes;
	struct inode *n, *up;
	bool is_it, on;

	invalidation_map_note(f->fs->cache, revision, path, moved);
	n = inode_nearest(t, path, &is_it);
	on = is_it || moved;
	while (n && on) {
		feed_doubt(f, n, revision);
		on = moved && !n->row && (is_it || handle_is_implicit(n));
		is_it = false;
		up = on ? inode_parent(t, n) : NULL;
		inode_put(t, n);
		n = up;
	}
	inode_put(t, n);
}

/* What the process before this one knew has no kind until it is looked at. */
static bool feed_may_be_dir(struct inode *n)
{
	struct tally_attr attr;

	handle_last_attr(n, &attr);
	return !attr.kind || attr.kind == TALLY_KIND_DIR;
}

/* Of what was renamed. Who has looked since has taken its old name away. */
static bool feed_is_dir(struct invalidator *f, const struct tally_event *e)
{
	bool is_it;
	struct inode *n = inode_nearest(f->fs->inodes, e->from, &is_it);
	struct inode *same = inode_entry(f->fs->inodes, e->ino);
	bool is_dir = (n && is_it && feed_may_be_dir(n)) ||
		      (same && feed_may_be_dir(same));

	inode_put(f->fs->inodes, same);
	inode_put(f->fs->inodes, n);
	return is_dir;
}

static void feed_change(struct invalidator *f, const struct tally_event *e)
{
	/* version 1 of an attribute: an implicit directory is explicit now */
	bool moved = e->version == 1 || (e->kind != TALLY_EVENT_SET &&
					    e->kind != TALLY_EVENT_ATTR);
	bool is_rename = e->kind == TALLY_EVENT_RENAME;
	bool tree = is_rename && feed_is_dir(f, e);

	if (is_rename)
		feed_path(f, e->revision, e->from, true);
	feed_path(f, e->revision, e->path, moved);
	if (tree) { /* paths below it mean other entries now */
		invalidation_map_raise(f->fs->cache, e->revision);
		feed_doubt_all(f, e->revision);
	}
}

int invalidator_take(struct invalidator *f, const struct tally_event *e)
{
	struct invalidation_map *k = f->fs->cache;

	switch (e->kind) {
	case TALLY_EVENT_PROGRESS:
		feed_clear(f);
		f->from = e->revision;
		f->has_from = true;
		f->again_ms = INVALIDATOR_AGAIN_MS;
		if (invalidation_map_is_on(k)) {
			invalidation_map_reach(k, e->revision);
			break;
		}
		invalidation_map_begin(k, e->revision);
		tally_log(TALLY_LOG_INFO, "caching, the change feed is there",
		    F_U64("revision", f->from), F_END);
		break;
	case TALLY_EVENT_LOST:
		return TALLY_ERANGE;
	case TALLY_EVENT_SET:
	case TALLY_EVENT_DELETE:
	case TALLY_EVENT_EXPIRE:
	case TALLY_EVENT_MKDIR:
	case TALLY_EVENT_RMDIR:
	case TALLY_EVENT_RENAME:
	case TALLY_EVENT_SYMLINK:
	case TALLY_EVENT_ATTR:
		feed_change(f, e);
		break;
	}
	return 0;
}

void invalidator_break(struct invalidator *f)
{
	tally_buf_reset(&f->part);
	if (invalidation_map_is_on(f->fs->cache)) {
		invalidation_map_end(f->fs->cache);
		tally_log(TALLY_LOG_WARN,
		    "not caching, the change feed has broken",
		    F_U64("revision", f->from), F_END);
		feed_doubt_all(f, UINT64_MAX);
	}
	feed_clear(f);
}

bool invalidator_catch_up(struct fs *fs, const struct caller *c)
{
	uint64_t seen = remote_seen_revision(fs->remote);

	if (!invalidation_map_is_on(fs->cache))
		return false;
	if (invalidation_map_wait(fs->cache, c, seen, INVALIDATOR_WAIT_MS))
		return true;
	/* what was not told yet may be about any path */
	invalidation_map_raise(fs->cache, seen);
	return false;
}

/* --- the thread */

static int on_feed_part(struct tally_bytes part, void *arg)
{
	struct invalidator *f = arg;
	size_t at = 0, len = 1;
	int err = 0;

	tally_buf_put(&f->part, part.p, part.len);
	if (f->part.err)
		return f->part.err;
	while (!err && len) {
		struct tally_event e;

		err = tally_event_decode(
		    tally_bytes(f->part.p + at, f->part.len - at), &e, &len);
		at += len;
		if (!err && len)
			err = invalidator_take(f, &e);
	}
	tally_buf_drop(&f->part, at);
	return err;
}

static int feed_follow(struct invalidator *f)
{
	char target[160];
	int n = snprintf(target, sizeof(target),
	    "/db/api/v1/watch?prefix=&early=1&progress=%d",
	    INVALIDATOR_PROGRESS_MS);

	if (f->has_from)
		(void)snprintf(target + n, sizeof(target) - (size_t)n,
		    "&from=%" PRIu64, f->from);
	return remote_follow(
	    f->fs->remote, target, INVALIDATOR_QUIET_MS, on_feed_part, f);
}

static void *feed_main(void *arg)
{
	struct invalidator *f = arg;

	for (;;) {
		int err = feed_follow(f);

		if (remote_is_stopping(f->fs->remote))
			return NULL;
		invalidator_break(f);
		if (err == TALLY_ERANGE) /* not kept: from now on */
			f->has_from = false;
		remote_pause(f->fs->remote, f->again_ms);
		if (f->again_ms < INVALIDATOR_AGAIN_MAX_MS)
			f->again_ms *= 2;
	}
}

void invalidator_start(struct invalidator *f)
{
	sigset_t all, old;

	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_BLOCK, &all, &old);
	f->started = pthread_create(&f->thread, NULL, feed_main, f) == 0;
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	tally_assert(f->started && "no thread");
}
