// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/keepalive.h"

#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/param.h>
#include <time.h>

#include "base/clock.h"
#include "base/mem.h"
#include "fs/blob/blob.h"
#include "fs/blob/upload.h"
#include "fs/core/inode.h"
#include "fs/rpc/remote.h"

enum {
	REMIND_MS_PER_S = 125, /* eight times in the grace */
	REMIND_LEAST_MS = 50,
	REMIND_MOST_MS = 1000, /* the grace can change */
};

struct keepalive {
	struct fs *fs;
	pthread_t thread;
	bool started;
	pthread_mutex_t lock; /* of what follows */
	pthread_cond_t wake;
	bool stop;
};

struct keepalive *keepalive_new(struct fs *fs)
{
	struct keepalive *r = tally_new(struct keepalive);
	pthread_condattr_t attr;

	r->fs = fs;
	(void)pthread_mutex_init(&r->lock, NULL);
	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(&r->wake, &attr);
	(void)pthread_condattr_destroy(&attr);
	return r;
}

void keepalive_free(struct keepalive *r)
{
	if (!r)
		return;
	(void)pthread_mutex_lock(&r->lock);
	r->stop = true;
	(void)pthread_cond_signal(&r->wake);
	(void)pthread_mutex_unlock(&r->lock);
	if (r->started)
		(void)pthread_join(r->thread, NULL);
	(void)pthread_cond_destroy(&r->wake);
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

static void on_inode(struct inode *n, void *arg)
{
	struct keepalive *r = arg;

	if (n->is_blob)
		blob_remind(r->fs, n);
}

static void *remind_main(void *arg)
{
	struct keepalive *r = arg;

	(void)pthread_mutex_lock(&r->lock);
	while (!r->stop) {
		int64_t ms =
		    (int64_t)remote_grace_s(r->fs->remote) * REMIND_MS_PER_S;
		struct timespec until;

		ms = tally_clock_mono_ms() +
		     MAX(REMIND_LEAST_MS, MIN(ms, REMIND_MOST_MS));
		until.tv_sec = ms / 1000;
		until.tv_nsec = ms % 1000 * 1000000;
		if (pthread_cond_timedwait(&r->wake, &r->lock, &until) == 0)
			continue;
		(void)pthread_mutex_unlock(&r->lock);
		if (upload_count()) {
			struct remote_space unused;

			inode_each(r->fs->inodes, on_inode, r);
			/* the status is looked at again: is the grace the same?
			 */
			remote_space(r->fs->remote, &unused);
		}
		(void)pthread_mutex_lock(&r->lock);
	}
	(void)pthread_mutex_unlock(&r->lock);
	return NULL;
}

void keepalive_start(struct keepalive *r)
{
	sigset_t all, old;

	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_BLOCK, &all, &old);
	r->started = pthread_create(&r->thread, NULL, remind_main, r) == 0;
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	tally_assert(r->started && "no thread");
}
