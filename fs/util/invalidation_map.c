// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/invalidation_map.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/mem.h"
#include "wire/path.h"

enum { CACHE_ASK_MS = 50 }; /* whether a caller still waits */

struct invalidation_map {
	_Atomic tally_msec since_ms; /* the feed is there; 0 = it is not */
	_Atomic uint64_t floor;
	_Atomic uint64_t slots[INVALIDATION_MAP_SLOTS];
	_Atomic uint64_t below[INVALIDATION_MAP_SLOTS];
	_Atomic uint64_t within[INVALIDATION_MAP_SLOTS];

	pthread_mutex_t lock; /* of what follows */
	pthread_cond_t moved; /* reached has, or the feed has broken */
	uint64_t reached;
};

struct invalidation_map *invalidation_map_new(void)
{
	struct invalidation_map *k = tally_alloc(sizeof(*k));
	pthread_condattr_t attr;

	(void)pthread_mutex_init(&k->lock, NULL);
	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(&k->moved, &attr);
	(void)pthread_condattr_destroy(&attr);
	return k;
}

void invalidation_map_free(struct invalidation_map *k)
{
	if (!k)
		return;
	(void)pthread_cond_destroy(&k->moved);
	(void)pthread_mutex_destroy(&k->lock);
	free(k);
}

static void cache_max(_Atomic uint64_t *at, uint64_t revision)
{
	uint64_t old = atomic_load(at);

	while (
	    old < revision && !atomic_compare_exchange_weak(at, &old, revision))
		;
}

void invalidation_map_raise(struct invalidation_map *k, uint64_t revision)
{
	cache_max(&k->floor, revision);
}

void invalidation_map_begin(struct invalidation_map *k, uint64_t revision)
{
	invalidation_map_raise(k, revision);
	invalidation_map_reach(k, revision);
	atomic_store(&k->since_ms, tally_clock_mono_ms());
}

void invalidation_map_end(struct invalidation_map *k)
{
	(void)pthread_mutex_lock(&k->lock);
	atomic_store(&k->since_ms, 0);
	(void)pthread_cond_broadcast(&k->moved);
	(void)pthread_mutex_unlock(&k->lock);
}

void invalidation_map_reach(struct invalidation_map *k, uint64_t revision)
{
	(void)pthread_mutex_lock(&k->lock);
	k->reached = revision;
	(void)pthread_cond_broadcast(&k->moved);
	(void)pthread_mutex_unlock(&k->lock);
}

static size_t cache_slot(struct tally_bytes path)
{
	uint64_t h = UINT64_C(0xcbf29ce484222325);

	for (size_t i = 0; i < path.len; i++)
		h = (h ^ path.p[i]) * UINT64_C(0x100000001b3);
	return (h ^ h >> 32) % INVALIDATION_MAP_SLOTS;
}

void invalidation_map_note(struct invalidation_map *k, uint64_t revision,
    struct tally_bytes path, bool above)
{
	struct tally_bytes dir = tally_bytes(path.p, tally_path_parent(path));

	cache_max(&k->slots[cache_slot(path)], revision);
	cache_max(&k->within[cache_slot(dir)], revision);
	while (above && path.len) {
		const uint8_t *slash = memrchr(path.p, '/', path.len);

		path.len = slash ? (size_t)(slash - path.p) : 0;
		cache_max(&k->below[cache_slot(path)], revision);
	}
}

bool invalidation_map_is_on(struct invalidation_map *k)
{
	return k && atomic_load(&k->since_ms);
}

static uint64_t cache_newer(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

/* Not of what came and went below it. */
static uint64_t cache_own_last(struct invalidation_map *k, size_t slot)
{
	return cache_newer(
	    atomic_load(&k->floor), atomic_load(&k->slots[slot]));
}

static bool cache_is_watched(struct invalidation_map *k, tally_msec at_ms)
{
	return invalidation_map_is_on(k) && at_ms > atomic_load(&k->since_ms);
}

uint64_t invalidation_map_last(
    struct invalidation_map *k, struct tally_bytes path)
{
	size_t slot = cache_slot(path);

	return invalidation_map_is_on(k) ? cache_newer(cache_own_last(k, slot),
					       atomic_load(&k->below[slot]))
					 : 0;
}

bool invalidation_map_is_true(struct invalidation_map *k,
    struct tally_bytes path, uint64_t revision, tally_msec at_ms)
{
	return revision && cache_is_watched(k, at_ms) &&
	       revision >= invalidation_map_last(k, path);
}

bool invalidation_map_is_true_but(struct invalidation_map *k,
    struct tally_bytes path, uint64_t revision, tally_msec at_ms,
    uint64_t moved)
{
	size_t slot = cache_slot(path);

	return revision && cache_is_watched(k, at_ms) &&
	       revision >= cache_own_last(k, slot) &&
	       moved >= atomic_load(&k->below[slot]);
}

bool invalidation_map_is_true_list(struct invalidation_map *k,
    struct tally_bytes path, uint64_t revision, tally_msec at_ms)
{
	return invalidation_map_is_true(k, path, revision, at_ms) &&
	       revision >= atomic_load(&k->within[cache_slot(path)]);
}

bool invalidation_map_wait(struct invalidation_map *k, const struct caller *c,
    uint64_t revision, unsigned ms)
{
	tally_msec end = tally_clock_mono_ms() + ms;
	bool reached;

	(void)pthread_mutex_lock(&k->lock);
	while (invalidation_map_is_on(k) && k->reached < revision &&
	       tally_clock_mono_ms() < end &&
	       !(c->interrupted && c->interrupted(c->arg))) {
		struct timespec until;

		(void)clock_gettime(CLOCK_MONOTONIC, &until);
		until.tv_nsec += CACHE_ASK_MS * 1000000L;
		until.tv_sec += until.tv_nsec / 1000000000;
		until.tv_nsec %= 1000000000;
		(void)pthread_cond_timedwait(&k->moved, &k->lock, &until);
	}
	reached = k->reached >= revision;
	(void)pthread_mutex_unlock(&k->lock);
	return reached;
}
