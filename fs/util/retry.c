// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/retry.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "base/mem.h"

struct retry {
	int32_t pid;
	tally_msec until_ms;
	unsigned count;
	uint64_t ids[RETRY_INODES]; /* ring buffer */
};

struct retry_table {
	_Atomic tally_msec until_ms; /* of the newest retry */
	pthread_mutex_t lock;
	struct retry threads[RETRY_THREADS];
};

struct retry_table *retry_table_new(void)
{
	struct retry_table *t = tally_new(struct retry_table);

	(void)pthread_mutex_init(&t->lock, NULL);
	return t;
}

void retry_table_free(struct retry_table *t)
{
	(void)pthread_mutex_destroy(&t->lock);
	free(t);
}

/* Return the retry of pid with the table locked, or NULL with it unlocked. */
static struct retry *retry_lock(struct retry_table *t, int32_t pid)
{
	tally_msec now = tally_clock_mono_ms();

	if (t->until_ms <= now)
		return NULL;
	(void)pthread_mutex_lock(&t->lock);
	for (int i = 0; i < RETRY_THREADS; i++)
		if (t->threads[i].pid == pid && t->threads[i].until_ms > now)
			return &t->threads[i];
	(void)pthread_mutex_unlock(&t->lock);
	return NULL;
}

void retry_begin(struct retry_table *t, int32_t pid)
{
	struct retry *r = retry_lock(t, pid);

	if (!r) {
		(void)pthread_mutex_lock(&t->lock);
		r = t->threads;
		for (int i = 1; i < RETRY_THREADS; i++)
			if (t->threads[i].until_ms < r->until_ms)
				r = &t->threads[i];
		*r = (struct retry){.pid = pid};
	}
	t->until_ms = r->until_ms = tally_clock_mono_ms() + RETRY_MS;
	(void)pthread_mutex_unlock(&t->lock);
}

bool retry_trust(struct retry_table *t, int32_t pid, uint64_t id)
{
	struct retry *r = retry_lock(t, pid);

	if (!r)
		return false;
	r->ids[r->count++ % RETRY_INODES] = id;
	(void)pthread_mutex_unlock(&t->lock);
	return true;
}

bool retry_is_trusted(struct retry_table *t, int32_t pid, uint64_t id)
{
	const struct retry *r = retry_lock(t, pid);
	bool found = false;

	if (!r)
		return false;
	for (int i = 0; i < RETRY_INODES; i++)
		found |= r->ids[i] == id;
	(void)pthread_mutex_unlock(&t->lock);
	return found;
}

void retry_end(struct retry_table *t, int32_t pid)
{
	struct retry *r = retry_lock(t, pid);

	if (!r)
		return;
	r->until_ms = 0;
	(void)pthread_mutex_unlock(&t->lock);
}
