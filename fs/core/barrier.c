// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/barrier.h"

#include <stdlib.h>

#include "base/mem.h"
#include "fs/core/invalidator.h"

struct barrier {
	pthread_mutex_t lock;
	struct list blobs; /* handles */
};

struct barrier *barrier_new(void)
{
	struct barrier *b = tally_new(struct barrier);

	(void)pthread_mutex_init(&b->lock, NULL);
	list_init(&b->blobs);
	return b;
}

void barrier_free(struct barrier *b)
{
	(void)pthread_mutex_destroy(&b->lock);
	free(b);
}

void barrier_add(struct barrier *b, struct handle *h)
{
	if (h->inode->space != SPACE_BLOBS)
		return;
	(void)pthread_mutex_lock(&b->lock);
	list_add_tail(&b->blobs, &h->barrier_link);
	(void)pthread_mutex_unlock(&b->lock);
}

void barrier_remove(struct barrier *b, struct handle *h)
{
	if (h->inode->space != SPACE_BLOBS)
		return;
	(void)pthread_mutex_lock(&b->lock);
	list_del(&h->barrier_link);
	(void)pthread_mutex_unlock(&b->lock);
}

void barrier_pass(struct fs *fs, uint64_t revision)
{
	struct barrier *b = fs->barrier;

	invalidator_await(fs, revision);
	(void)pthread_mutex_lock(&b->lock);
	if (revision > fs->granted_revision)
		fs->granted_revision = revision;
	fs->grants++;
	list_each(p, &b->blobs)
	{
		(void)fs->invalidate(
		    list_of(p, struct handle, barrier_link)->inode->id, false);
	}
	(void)pthread_mutex_unlock(&b->lock);
}
