// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/incomplete.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/hash.h"
#include "base/mem.h"

struct record {
	uint64_t ino;
	uint64_t content; /* hash of the chunk list; 0 = unknown */
	enum incomplete_cause cause;
};

struct incomplete {
	pthread_mutex_t lock;
	size_t count;
	struct record records[INCOMPLETE_MAX]; /* oldest first */
};

struct incomplete *incomplete_new(void)
{
	struct incomplete *t = tally_new(struct incomplete);

	(void)pthread_mutex_init(&t->lock, NULL);
	return t;
}

void incomplete_free(struct incomplete *t)
{
	(void)pthread_mutex_destroy(&t->lock);
	free(t);
}

static uint64_t content_of(const struct shared_buf *list)
{
	return list ? tally_hash(tally_bytes(list->p, list->len)) : 0;
}

/* Lock the table, and return the record of ino or NULL. */
static struct record *lock_and_find(struct incomplete *t, uint64_t ino)
{
	(void)pthread_mutex_lock(&t->lock);
	for (size_t i = 0; i < t->count; i++)
		if (t->records[i].ino == ino)
			return &t->records[i];
	return NULL;
}

static void drop(struct incomplete *t, struct record *r)
{
	t->count--;
	memmove(r, r + 1, (size_t)(t->records + t->count - r) * sizeof(*r));
}

void incomplete_add(struct incomplete *t, uint64_t ino,
    enum incomplete_cause cause, const struct shared_buf *list)
{
	struct record *r = lock_and_find(t, ino);

	if (!r && t->count == INCOMPLETE_MAX)
		drop(t, t->records);
	if (r)
		cause = MAX(cause, r->cause);
	else
		r = &t->records[t->count++];
	*r = (struct record){ino, content_of(list), cause};
	(void)pthread_mutex_unlock(&t->lock);
}

void incomplete_remove(
    struct incomplete *t, uint64_t ino, enum incomplete_cause cause)
{
	struct record *r = lock_and_find(t, ino);

	if (r && r->cause <= cause)
		drop(t, r);
	(void)pthread_mutex_unlock(&t->lock);
}

void incomplete_update(
    struct incomplete *t, uint64_t ino, const struct shared_buf *list)
{
	struct record *r = lock_and_find(t, ino);

	if (r)
		r->content = content_of(list);
	(void)pthread_mutex_unlock(&t->lock);
}

bool incomplete_has(
    struct incomplete *t, uint64_t ino, const struct shared_buf *list)
{
	const struct record *r = lock_and_find(t, ino);
	const bool has =
	    r && (!list || !r->content || r->content == content_of(list));

	(void)pthread_mutex_unlock(&t->lock);
	return has;
}
