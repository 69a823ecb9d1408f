// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/retry.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "base/mem.h"
#include "fs/util/shared_buf.h"

struct retry {
	int32_t pid;
	tally_msec until_ms;
	unsigned count;
	uint64_t ids[RETRY_INODES]; /* ring buffer */
	uint64_t refused_id;        /* 0 once a file has been looked up */
	unsigned reads_left;
	uint64_t found_id;
	struct shared_buf *found;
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

static void drop_found(struct retry *r)
{
	shared_buf_unref(r->found);
	r->found = NULL;
}

void retry_table_free(struct retry_table *t)
{
	for (int i = 0; i < RETRY_THREADS; i++)
		drop_found(&t->threads[i]);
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

void retry_begin(struct retry_table *t, int32_t pid, uint64_t id)
{
	struct retry *r = retry_lock(t, pid);
	tally_msec now = tally_clock_mono_ms();

	if (!r) {
		(void)pthread_mutex_lock(&t->lock);
		r = t->threads;
		for (int i = 0; i < RETRY_THREADS; i++) {
			if (t->threads[i].until_ms <= now)
				drop_found(&t->threads[i]);
			if (t->threads[i].until_ms < r->until_ms)
				r = &t->threads[i];
		}
		drop_found(r);
		*r = (struct retry){.pid = pid};
	}
	drop_found(r);
	r->refused_id = id;
	r->reads_left = RETRY_READS;
	t->until_ms = r->until_ms = now + RETRY_MS;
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

void retry_describe(struct retry_table *t, struct caller *c, uint64_t id)
{
	const struct retry *r = retry_lock(t, c->pid);

	c->is_retry = false;
	c->is_nameless = r && r->refused_id == id;
	c->wants_content = r && r->reads_left;
	if (!r)
		return;
	for (int i = 0; i < RETRY_INODES; i++)
		c->is_retry |= r->ids[i] == id;
	(void)pthread_mutex_unlock(&t->lock);
}

void retry_set_found(
    struct retry_table *t, int32_t pid, uint64_t id, struct shared_buf *found)
{
	struct retry *r = retry_lock(t, pid);

	if (!r)
		return;
	drop_found(r);
	r->found = shared_buf_ref(found);
	r->found_id = id;
	r->refused_id = 0;
	r->reads_left -= r->reads_left > 0;
	(void)pthread_mutex_unlock(&t->lock);
}

struct shared_buf *retry_found(struct retry_table *t, int32_t pid, uint64_t id)
{
	const struct retry *r = retry_lock(t, pid);
	struct shared_buf *found;

	if (!r)
		return NULL;
	found = r->found_id == id ? shared_buf_ref(r->found) : NULL;
	(void)pthread_mutex_unlock(&t->lock);
	return found;
}

bool retry_is_reserved(struct retry_table *t, uint64_t id)
{
	tally_msec now = tally_clock_mono_ms();
	bool is_reserved = false;

	if (t->until_ms <= now)
		return false;
	(void)pthread_mutex_lock(&t->lock);
	for (const struct retry *r = t->threads; r < t->threads + RETRY_THREADS;
	     r++)
		is_reserved |=
		    r->found && r->found_id == id && r->until_ms > now;
	(void)pthread_mutex_unlock(&t->lock);
	return is_reserved;
}

void retry_end(struct retry_table *t, int32_t pid)
{
	struct retry *r = retry_lock(t, pid);

	if (!r)
		return;
	r->until_ms = 0;
	drop_found(r);
	(void)pthread_mutex_unlock(&t->lock);
}
