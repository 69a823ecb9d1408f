// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/barrier.h"

#include <stdlib.h>

#include "base/mem.h"
#include "base/thread.h"
#include "fs/core/invalidator.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/kernel_name.h"
#include "fs/core/overwrite.h"
#include "fs/rpc/remote.h"
#include "fs/supervisor/channel.h"
#include "fs/util/invalidation_map.h"

enum { INTERRUPT_POLL_MS = 50 };

struct barrier {
	pthread_mutex_t lock;
	struct list files;   /* handles, newest first */
	struct list closing; /* handles, oldest first */
	uint64_t closes;     /* number of the last of those */
	pthread_cond_t closed;
};

struct barrier *barrier_new(void)
{
	struct barrier *b = tally_new(struct barrier);

	(void)pthread_mutex_init(&b->lock, NULL);
	list_init(&b->files);
	list_init(&b->closing);
	tally_cond_init(&b->closed);
	return b;
}

void barrier_free(struct barrier *b)
{
	(void)pthread_cond_destroy(&b->closed);
	(void)pthread_mutex_destroy(&b->lock);
	free(b);
}

void barrier_add(struct barrier *b, struct handle *h)
{
	if (!h->inode->ops->refresh)
		return;
	(void)pthread_mutex_lock(&b->lock);
	list_add_tail(b->files.next, &h->barrier_link);
	(void)pthread_mutex_unlock(&b->lock);
}

void barrier_remove(struct barrier *b, struct handle *h)
{
	(void)pthread_mutex_lock(&b->lock);
	list_del(&h->barrier_link);
	list_del(&h->closing_link);
	if (h->closing_number)
		(void)pthread_cond_broadcast(&b->closed);
	(void)pthread_mutex_unlock(&b->lock);
}

void barrier_begin_close(struct barrier *b, struct handle *h)
{
	if (!handle_is_truncating(h))
		return;
	(void)pthread_mutex_lock(&b->lock);
	h->closing_number = ++b->closes;
	list_add_tail(&b->closing, &h->closing_link);
	(void)pthread_mutex_unlock(&b->lock);
}

void barrier_wait_for_closes(struct barrier *b, const struct caller *c)
{
	uint64_t last;

	(void)pthread_mutex_lock(&b->lock);
	last = b->closes;
	if (!list_empty(&b->closing))
		channel_pass_turn();
	while (!list_empty(&b->closing) &&
	       list_of(b->closing.next, struct handle, closing_link)
		       ->closing_number <= last) {
		if (tally_cond_wait_ms(&b->closed, &b->lock, INTERRUPT_POLL_MS))
			continue;
		if (caller_is_interrupted(c) || remote_must_leave_queue(c))
			break;
	}
	(void)pthread_mutex_unlock(&b->lock);
}

void barrier_reach(struct fs *fs, const struct caller *c,
    enum inode_space space, uint64_t revision)
{
	invalidator_await(fs->invalidators[space], revision);
	invalidator_await_others(fs, space, revision);
	kernel_name_settle(fs->names, c);
}

static void expire_open_files(struct fs *fs, uint64_t revision)
{
	struct barrier *b = fs->barrier;

	(void)pthread_mutex_lock(&b->lock);
	if (revision > fs->granted_revision)
		fs->granted_revision = revision;
	fs->grants++;
	list_each(p, &b->files)
	{
		kernel_attr_expire(
		    fs, list_of(p, struct handle, barrier_link)->inode);
	}
	(void)pthread_mutex_unlock(&b->lock);
}

void barrier_pass(struct fs *fs, const struct caller *c, enum inode_space space,
    uint64_t revision)
{
	barrier_reach(fs, c, space, revision);
	expire_open_files(fs, revision);
}

struct barrier_file *barrier_select_files(
    struct fs *fs, barrier_select_fn *is_selected, const void *arg)
{
	struct barrier *b = fs->barrier;
	struct barrier_file *files;
	size_t count = 0;

	(void)pthread_mutex_lock(&b->lock);
	list_each(p, &b->files)
	{
		count++;
	}
	files = tally_alloc((count + 1) * sizeof(*files));
	count = 0;
	list_each(p, &b->files)
	{
		const struct handle *h =
		    list_of(p, struct handle, barrier_link);
		bool is_wanted;

		inode_lock(h->inode);
		is_wanted = is_selected(h, arg);
		inode_unlock(h->inode);
		if (is_wanted)
			files[count++] = (struct barrier_file){
			    inode_ref(fs->inodes, h->inode), h->view};
	}
	(void)pthread_mutex_unlock(&b->lock);
	return files;
}

static bool may_be_protected(const struct handle *h, const void *arg)
{
	const uint32_t uid = *(const uint32_t *)arg;

	if (uid != BARRIER_ANY_USER && h->uid != uid && h->uid != 0)
		return false;
	return !handle_reads_old_generation(h) || overwrite_awaits_barrier(h);
}

struct barrier_file *barrier_list_files(struct fs *fs, uint32_t uid)
{
	return barrier_select_files(fs, may_be_protected, &uid);
}

int barrier_sync(struct fs *fs, struct caller *c)
{
	const int err = invalidator_sync(fs, c);

	if (err)
		return err;
	kernel_name_settle(fs->names, c);
	expire_open_files(fs, c->seen.revision);
	remote_changed(fs->remote); /* for the generated files */
	return 0;
}

static bool should_owe(void *arg)
{
	struct fs *fs = arg;

	return fs->owed_barrier || !remote_is_up(fs->remote);
}

static void end_loan(struct inode *n, void *arg)
{
	struct fs *fs = arg;

	inode_doubt_name(fs->inodes, n);
	(void)kernel_attr_recall(fs, n);
}

static void owe(struct fs *fs)
{
	struct barrier *b = fs->barrier;

	(void)pthread_mutex_lock(&b->lock);
	fs->owed_barrier = fs->grants + 1;
	fs->grants++;
	(void)pthread_mutex_unlock(&b->lock);
	/* A feed may not have noticed the outage yet. */
	for (unsigned space = 0; space < SPACES; space++) {
		if (fs->cache[space])
			invalidation_map_end(fs->cache[space]);
	}
	inode_each(fs->inodes, end_loan, fs);
	remote_changed(fs->remote);
}

int barrier_sync_or_owe(struct fs *fs, struct caller *c, bool *out_is_owed)
{
	struct caller impatient = {.identity = c->identity,
	    .uid = c->uid,
	    .gid = c->gid,
	    .interrupted = should_owe,
	    .arg = fs};
	const int err = barrier_sync(fs, &impatient);

	if (err == TALLY_EINTR)
		*out_is_owed = !remote_is_stopping(fs->remote);
	else
		*out_is_owed = err == TALLY_EAGAIN && should_owe(fs);
	if (*out_is_owed) {
		owe(fs);
		kernel_name_settle(fs->names, c);
		return 0;
	}
	c->msg = impatient.msg;
	return err;
}
