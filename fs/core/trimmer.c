// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/trimmer.h"

#include <stdlib.h>

#include "base/mem.h"
#include "base/thread.h"
#include "fs/core/content_cache.h"
#include "fs/supervisor/supervisor.h"

enum {
	RECENT_INODES = 16384, /* are never pruned */
	/* As many as there can be while pruning succeeds. */
	USUAL_INODES =
	    RECENT_INODES + CONTENT_CACHE_BYTES / CONTENT_CACHE_OVERHEAD,
	BATCH = 1024,    /* lookups, or freed names, that wake the thread */
	PRUNE_MAX = 256, /* node IDs per notification */
	/* Limits how often a walk has to fault its free pages in again. */
	RELEASE_DELAY_MS = 1000,
};

struct trimmer {
	struct fs *fs;
	pthread_t thread;
	_Atomic size_t lookups; /* since the last pruning */
	_Atomic size_t freed;   /* names, since the last release */
	_Atomic bool is_stopping;
	pthread_mutex_t lock; /* only for waiting */
	pthread_cond_t wake;

	/* The rest belongs to the thread. */
	tally_nsec release_ns; /* when a release is due; 0 = none is */
	bool was_oversized;    /* there were far more than USUAL_INODES */
};

static void prune(struct trimmer *t)
{
	uint64_t ids[PRUNE_MAX];
	size_t count;

	t->lookups = 0;
	if (inode_count(t->fs->inodes) > USUAL_INODES + RECENT_INODES)
		t->was_oversized = true;
	do {
		count = inode_take_unused(
		    t->fs->inodes, RECENT_INODES, ids, PRUNE_MAX);
		if (count)
			t->fs->prune(ids, count);
	} while (count == PRUNE_MAX && !t->is_stopping);
}

static void release(struct trimmer *t)
{
	t->freed = 0;
	t->release_ns = 0;
	/* What was cached meanwhile is scattered among the forgotten inodes,
	 * where each small entry would occupy several pages. */
	if (t->was_oversized && inode_count(t->fs->inodes) <= USUAL_INODES) {
		content_cache_clear(t->fs->content);
		t->was_oversized = false;
	}
	supervisor_release_records();
	tally_mem_release();
}

static bool is_release_due(struct trimmer *t)
{
	const tally_nsec now_ns = tally_clock_mono_ns();

	if (t->freed < BATCH)
		return false;
	if (!t->release_ns)
		t->release_ns =
		    now_ns + (tally_nsec)RELEASE_DELAY_MS * NS_PER_MS;
	return now_ns >= t->release_ns;
}

static void wait_for_work(struct trimmer *t)
{
	(void)pthread_mutex_lock(&t->lock);
	while (!t->is_stopping && t->lookups < BATCH && !is_release_due(t)) {
		if (t->release_ns)
			(void)tally_cond_wait_until(
			    &t->wake, &t->lock, t->release_ns);
		else
			(void)pthread_cond_wait(&t->wake, &t->lock);
	}
	(void)pthread_mutex_unlock(&t->lock);
}

static void *trimmer_main(void *arg)
{
	struct trimmer *t = arg;

	release(t); /* a recovery has read every record */
	while (!t->is_stopping) {
		prune(t);
		if (is_release_due(t))
			release(t);
		wait_for_work(t);
	}
	return NULL;
}

static void wake(struct trimmer *t)
{
	(void)pthread_mutex_lock(&t->lock);
	(void)pthread_cond_signal(&t->wake);
	(void)pthread_mutex_unlock(&t->lock);
}

void trimmer_count_lookup(struct trimmer *t)
{
	if (++t->lookups == BATCH)
		wake(t);
}

void trimmer_count_freed(struct trimmer *t, size_t names)
{
	const size_t before = atomic_fetch_add(&t->freed, names);

	if (before < BATCH && before + names >= BATCH)
		wake(t);
}

struct trimmer *trimmer_new(struct fs *fs)
{
	struct trimmer *t = tally_new(struct trimmer);

	t->fs = fs;
	(void)pthread_mutex_init(&t->lock, NULL);
	tally_cond_init(&t->wake);
	return t;
}

void trimmer_free(struct trimmer *t)
{
	(void)pthread_cond_destroy(&t->wake);
	(void)pthread_mutex_destroy(&t->lock);
	free(t);
}

void trimmer_start(struct trimmer *t)
{
	int err = tally_thread_start(&t->thread, "trimmer", trimmer_main, t);

	tally_assert(!err);
}

void trimmer_stop(struct trimmer *t)
{
	t->is_stopping = true;
	wake(t);
	(void)pthread_join(t->thread, NULL);
}
