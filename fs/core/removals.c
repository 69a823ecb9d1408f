// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/removals.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

enum { REMOVALS_MAX = 4096 }; /* older ones count as another client's */

struct removals {
	pthread_mutex_t lock;
	uint64_t ring[REMOVALS_MAX]; /* inode numbers, or 0 */
	size_t next;
};

struct removals *removals_new(void)
{
	struct removals *r = tally_new(struct removals);

	(void)pthread_mutex_init(&r->lock, NULL);
	return r;
}

void removals_free(struct removals *r)
{
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

static uint64_t *find(struct removals *r, uint64_t ino)
{
	if (!ino)
		return NULL;
	for (size_t i = 0; i < REMOVALS_MAX; i++)
		if (r->ring[i] == ino)
			return &r->ring[i];
	return NULL;
}

void removals_record(struct removals *r, uint64_t ino)
{
	if (!ino)
		return;
	(void)pthread_mutex_lock(&r->lock);
	r->ring[r->next++ % REMOVALS_MAX] = ino;
	(void)pthread_mutex_unlock(&r->lock);
}

void removals_cancel(struct removals *r, uint64_t ino)
{
	uint64_t *slot;

	(void)pthread_mutex_lock(&r->lock);
	slot = find(r, ino);
	if (slot)
		*slot = 0;
	(void)pthread_mutex_unlock(&r->lock);
}

bool removals_contain(struct removals *r, uint64_t ino)
{
	bool is_found;

	(void)pthread_mutex_lock(&r->lock);
	is_found = find(r, ino) != NULL;
	(void)pthread_mutex_unlock(&r->lock);
	return is_found;
}

void removals_clear(struct removals *r)
{
	(void)pthread_mutex_lock(&r->lock);
	memset(r->ring, 0, sizeof(r->ring));
	(void)pthread_mutex_unlock(&r->lock);
}
