// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/invalidation_map.h"

#include <stdatomic.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/thread.h"
#include "wire/path.h"

enum { INTERRUPT_POLL_MS = 50 };

struct invalidation_map {
	_Atomic tally_msec
	    since_ms;           /* when the feed connected; 0 = it is not */
	_Atomic uint64_t floor; /* every older response is invalid */
	_Atomic uint64_t latest;
	_Atomic uint64_t latest_tree; /* the highest in tree */
	/* The revision of the last change ... */
	_Atomic uint64_t self[INVALIDATION_MAP_SLOTS];  /* of a path */
	_Atomic uint64_t child[INVALIDATION_MAP_SLOTS]; /* of an entry in it */
	_Atomic uint64_t below[INVALIDATION_MAP_SLOTS]; /* of a name below it */
	_Atomic uint64_t moved[INVALIDATION_MAP_SLOTS]; /* of an inode's name */
	_Atomic uint64_t tree[INVALIDATION_MAP_SLOTS]; /* of all below a path */

	pthread_mutex_t lock; /* protects reached */
	pthread_cond_t progress;
	uint64_t reached;
};

struct invalidation_map *invalidation_map_new(void)
{
	struct invalidation_map *m = tally_new(struct invalidation_map);

	(void)pthread_mutex_init(&m->lock, NULL);
	tally_cond_init(&m->progress);
	return m;
}

void invalidation_map_free(struct invalidation_map *m)
{
	if (!m)
		return;
	(void)pthread_cond_destroy(&m->progress);
	(void)pthread_mutex_destroy(&m->lock);
	free(m);
}

static size_t slot_of(struct tally_bytes path)
{
	uint64_t hash = tally_hash(path);

	return (hash ^ hash >> 32) % INVALIDATION_MAP_SLOTS;
}

static uint64_t newer(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

static void advance(_Atomic uint64_t *slot, uint64_t revision)
{
	uint64_t old = *slot;

	while (old < revision &&
	       !atomic_compare_exchange_weak(slot, &old, revision))
		;
}

void invalidation_map_begin(struct invalidation_map *m, uint64_t revision)
{
	invalidation_map_raise(m, revision);
	invalidation_map_reach(m, revision);
	m->since_ms = tally_clock_mono_ms();
}

void invalidation_map_reach(struct invalidation_map *m, uint64_t revision)
{
	(void)pthread_mutex_lock(&m->lock);
	m->reached = revision;
	(void)pthread_cond_broadcast(&m->progress);
	(void)pthread_mutex_unlock(&m->lock);
}

void invalidation_map_end(struct invalidation_map *m)
{
	(void)pthread_mutex_lock(&m->lock);
	m->since_ms = 0;
	(void)pthread_cond_broadcast(&m->progress);
	(void)pthread_mutex_unlock(&m->lock);
}

void invalidation_map_reset(struct invalidation_map *m)
{
	invalidation_map_end(m);
	invalidation_map_reach(m, 0);
	m->floor = m->latest = m->latest_tree = 0;
	for (size_t i = 0; i < INVALIDATION_MAP_SLOTS; i++)
		m->self[i] = m->child[i] = m->below[i] = m->moved[i] =
		    m->tree[i] = 0;
}

bool invalidation_map_is_on(struct invalidation_map *m)
{
	return m && m->since_ms;
}

void invalidation_map_add(struct invalidation_map *m, uint64_t revision,
    struct tally_bytes path, bool is_name)
{
	advance(&m->latest, revision);
	advance(&m->self[slot_of(path)], revision);
	advance(
	    &m->child[slot_of(tally_bytes(path.p, tally_path_parent(path)))],
	    revision);
	while (is_name && path.len) {
		path.len = tally_path_parent(path);
		advance(&m->below[slot_of(path)], revision);
	}
}

void invalidation_map_add_child(
    struct invalidation_map *m, uint64_t revision, struct tally_bytes path)
{
	invalidation_map_add(m, revision, path, false);
	path.len = tally_path_parent(path);
	advance(&m->below[slot_of(path)], revision);
	/* The listing above the directory includes its times. */
	path.len = tally_path_parent(path);
	advance(&m->child[slot_of(path)], revision);
}

void invalidation_map_add_tree(
    struct invalidation_map *m, uint64_t revision, struct tally_bytes dir)
{
	advance(&m->latest, revision);
	advance(&m->latest_tree, revision);
	advance(&m->tree[slot_of(dir)], revision);
}

uint64_t invalidation_map_latest_tree(struct invalidation_map *m)
{
	return m->latest_tree;
}

uint64_t invalidation_map_last_tree(
    struct invalidation_map *m, struct tally_bytes path)
{
	uint64_t last = 0;

	while (m->latest_tree && path.len) {
		path.len = tally_path_parent(path);
		last = newer(last, m->tree[slot_of(path)]);
	}
	return last;
}

void invalidation_map_raise(struct invalidation_map *m, uint64_t revision)
{
	advance(&m->latest, revision);
	advance(&m->floor, revision);
}

void invalidation_map_add_move(
    struct invalidation_map *m, uint64_t revision, uint64_t ino)
{
	advance(&m->moved[ino % INVALIDATION_MAP_SLOTS], revision);
}

uint64_t invalidation_map_last_move(struct invalidation_map *m, uint64_t ino)
{
	return m->moved[ino % INVALIDATION_MAP_SLOTS];
}

uint64_t invalidation_map_last(
    struct invalidation_map *m, struct tally_bytes path)
{
	size_t slot = slot_of(path);

	return newer(newer(m->floor, invalidation_map_last_tree(m, path)),
	    newer(m->self[slot], m->below[slot]));
}

uint64_t invalidation_map_latest(struct invalidation_map *m)
{
	return m->latest;
}

bool invalidation_map_is_valid(struct invalidation_map *m,
    struct tally_bytes path, const struct caller_seen *seen, uint64_t known)
{
	size_t slot = slot_of(path);

	if (!seen->revision || !invalidation_map_is_on(m))
		return false;
	/* The map does not cover the time of the request. */
	if (seen->asked_ms <= m->since_ms)
		return false;
	if (seen->revision < invalidation_map_last_tree(m, path))
		return false;
	return seen->revision >= newer(m->floor, m->self[slot]) &&
	       newer(seen->revision, known) >= m->below[slot];
}

bool invalidation_map_is_valid_list(struct invalidation_map *m,
    struct tally_bytes path, const struct caller_seen *seen)
{
	return invalidation_map_is_valid(m, path, seen, 0) &&
	       seen->revision >= m->child[slot_of(path)];
}

bool invalidation_map_was_valid(struct invalidation_map *m,
    struct tally_bytes path, uint64_t seen, uint64_t revision)
{
	bool reached;

	(void)pthread_mutex_lock(&m->lock);
	reached = m->reached >= revision;
	(void)pthread_mutex_unlock(&m->lock);
	return reached && seen >= invalidation_map_last(m, path);
}

bool invalidation_map_wait(struct invalidation_map *m, const struct caller *c,
    uint64_t revision, unsigned timeout_ms)
{
	tally_msec until = tally_clock_mono_ms() + timeout_ms;
	bool reached;

	(void)pthread_mutex_lock(&m->lock);
	while (m->since_ms && m->reached < revision &&
	       tally_clock_mono_ms() < until && !caller_is_interrupted(c))
		(void)tally_cond_wait_ms(
		    &m->progress, &m->lock, INTERRUPT_POLL_MS);
	reached = m->reached >= revision;
	(void)pthread_mutex_unlock(&m->lock);
	return reached;
}
