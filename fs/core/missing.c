// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/missing.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "fs/core/inode_hash.h"

constexpr size_t SLOTS = 8192; /* a name displaces another of its slot */

struct slot {
	uint64_t dir; /* the node ID; 0 = the slot is free */
	char *name;
	struct caller_seen seen;
};

struct missing {
	pthread_mutex_t lock;
	struct slot slots[SLOTS];
};

struct missing *missing_new()
{
	struct missing *m = tally_new(struct missing);

	(void)pthread_mutex_init(&m->lock, nullptr);
	return m;
}

void missing_free(struct missing *m)
{
	if (!m)
		return;
	for (size_t i = 0; i < SLOTS; i++)
		free(m->slots[i].name);
	(void)pthread_mutex_destroy(&m->lock);
	free(m);
}

void missing_add(struct missing *m, const struct inode *dir, const char *name,
    struct caller_seen seen)
{
	struct slot *s = &m->slots[inode_hash_name(dir, name) % SLOTS];

	(void)pthread_mutex_lock(&m->lock);
	free(s->name);
	*s = (struct slot){dir->id, tally_strdup(name), seen};
	(void)pthread_mutex_unlock(&m->lock);
}

struct caller_seen missing_find(
    struct missing *m, const struct inode *dir, const char *name)
{
	const struct slot *s = &m->slots[inode_hash_name(dir, name) % SLOTS];
	struct caller_seen seen = {};

	(void)pthread_mutex_lock(&m->lock);
	if (s->dir == dir->id && strcmp(s->name, name) == 0)
		seen = s->seen;
	(void)pthread_mutex_unlock(&m->lock);
	return seen;
}
