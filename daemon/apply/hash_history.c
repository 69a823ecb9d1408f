// SPDX-License-Identifier: Apache-2.0
/* The ring of recent state hashes. */
#include <config.h>

#include "daemon/apply/hash_history.h"

#include <string.h>

enum { RING_SIZE = APPLY_HASHES - 1 };

void hash_history_init(struct hash_history *r)
{
	(void)pthread_mutex_init(&r->lock, NULL);
}

void hash_history_fini(struct hash_history *r)
{
	(void)pthread_mutex_destroy(&r->lock);
}

void hash_history_add(
    struct hash_history *r, uint64_t index, const struct state_hash *hash)
{
	if (index % APPLY_HASH_EVERY != 0)
		return;
	pthread_mutex_lock(&r->lock);
	if (!r->count || r->last[(r->count - 1) % RING_SIZE].index < index)
		r->last[r->count++ % RING_SIZE] =
		    (struct apply_hash){index, *hash};
	pthread_mutex_unlock(&r->lock);
}

void hash_history_newest(
    struct hash_history *r, uint64_t index, const struct state_hash *hash)
{
	pthread_mutex_lock(&r->lock);
	r->newest = (struct apply_hash){index, *hash};
	pthread_mutex_unlock(&r->lock);
}

void hash_history_clear(struct hash_history *r)
{
	pthread_mutex_lock(&r->lock);
	r->count = 0;
	pthread_mutex_unlock(&r->lock);
}

size_t hash_history_get(
    struct hash_history *r, struct apply_hash *out, size_t max)
{
	struct apply_hash all[APPLY_HASHES];
	size_t n = 0;

	pthread_mutex_lock(&r->lock);
	for (size_t i = r->count > RING_SIZE ? r->count - RING_SIZE : 0;
	     i < r->count; i++)
		if (r->last[i % RING_SIZE].index < r->newest.index)
			all[n++] = r->last[i % RING_SIZE];
	all[n++] = r->newest;
	pthread_mutex_unlock(&r->lock);
	if (n > max) {
		memmove(all, all + n - max, max * sizeof(all[0]));
		n = max;
	}
	memcpy(out, all, n * sizeof(all[0]));
	return n;
}
