// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/chunk_keepalive.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "fs/rpc/remote_fs.h"

enum {
	/* The first request also makes the right to read the chunks durable
	 * (daemon/handlers/blob/chunk_grant.h), so it is sent early. */
	FIRST_MS = 1000,
	RETRY_MS = 10000,
	WATCH_MS = 3000,    /* between checks of the grace period */
	WARNING_MS = 60000, /* between warnings */
};

struct chunk_keepalive {
	struct remote *remote;
	pthread_t thread;
	pthread_mutex_t lock; /* taken before an inode's */
	pthread_cond_t wake;
	struct list entries;
	tally_msec wake_ms; /* when the thread next examines them */
	tally_msec quiet_until_ms;
	bool is_started;
	atomic_bool is_stopping;
};

static tally_msec interval_ms(const struct chunk_keepalive *r)
{
	return (tally_msec)remote_grace_s(r->remote) * MS_PER_S / 4;
}

static bool is_stopping(void *keepalive)
{
	return ((struct chunk_keepalive *)keepalive)->is_stopping;
}

/* Send the request for e. r->lock is released meanwhile, so e may be freed. */
static void renew(struct chunk_keepalive *r, struct chunk_keepalive_entry *e)
{
	struct caller c = {
	    .interrupted = is_stopping, .arg = r, .is_job = true};
	struct shared_buf *buf = e->get_list(e->handle);
	struct blob_list list = {0};
	int err =
	    buf ? blob_list_decode(tally_bytes(buf->p, buf->len), &list) : 0;

	e->renewed_ms = tally_clock_mono_ms();
	e->due_ms = e->renewed_ms + interval_ms(r);
	list_del(&e->link);
	list_add_tail(&r->entries, &e->link);
	(void)pthread_mutex_unlock(&r->lock);
	if (!err && list.n)
		err = remote_chunks_retain(r->remote, &c, &list);
	shared_buf_unref(buf);
	(void)pthread_mutex_lock(&r->lock);
	if (!err || r->is_stopping)
		return;
	if (tally_clock_mono_ms() >= r->quiet_until_ms) {
		r->quiet_until_ms = tally_clock_mono_ms() + WARNING_MS;
		tally_log(TALLY_LOG_WARN,
		    "cannot retain the chunks of an open blob, so it may become unreadable if it is replaced",
		    F_ERR(err), F_STR("text", c.msg.text), F_END);
	}
	list_each(p, &r->entries) /* unless the file has been closed */
	{
		if (p == &e->link)
			e->due_ms =
			    MIN(e->due_ms, tally_clock_mono_ms() + RETRY_MS);
	}
}

/* Return an entry that is due, or else set the time of the next check. */
static struct chunk_keepalive_entry *find_due(struct chunk_keepalive *r)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	const tally_msec every_ms = interval_ms(r);

	r->wake_ms = now_ms + (list_empty(&r->entries) ? every_ms : WATCH_MS);
	list_each(p, &r->entries)
	{
		struct chunk_keepalive_entry *e =
		    list_of(p, struct chunk_keepalive_entry, link);

		e->due_ms = MIN(e->due_ms, e->renewed_ms + every_ms);
		if (e->due_ms <= now_ms)
			return e;
		r->wake_ms = MIN(r->wake_ms, e->due_ms);
	}
	if (!list_empty(&r->entries))
		remote_refresh(r->remote);
	return NULL;
}

static void *chunk_keepalive_main(void *arg)
{
	struct chunk_keepalive *r = arg;

	(void)pthread_mutex_lock(&r->lock);
	while (!r->is_stopping) {
		struct chunk_keepalive_entry *e = find_due(r);

		if (e)
			renew(r, e);
		else
			(void)tally_cond_wait_until(
			    &r->wake, &r->lock, r->wake_ms * NS_PER_MS);
	}
	(void)pthread_mutex_unlock(&r->lock);
	return NULL;
}

struct chunk_keepalive *chunk_keepalive_new(struct remote *remote)
{
	struct chunk_keepalive *r = tally_new(struct chunk_keepalive);

	r->remote = remote;
	(void)pthread_mutex_init(&r->lock, NULL);
	tally_cond_init(&r->wake);
	list_init(&r->entries);
	return r;
}

void chunk_keepalive_free(struct chunk_keepalive *r)
{
	(void)pthread_mutex_lock(&r->lock);
	r->is_stopping = true;
	(void)pthread_cond_signal(&r->wake);
	(void)pthread_mutex_unlock(&r->lock);
	if (r->is_started)
		(void)pthread_join(r->thread, NULL);
	(void)pthread_cond_destroy(&r->wake);
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

void chunk_keepalive_add(struct chunk_keepalive *r,
    struct chunk_keepalive_entry *e, struct handle *h,
    chunk_keepalive_list_fn *get_list)
{
	*e = (struct chunk_keepalive_entry){.owner = r,
	    .handle = h,
	    .get_list = get_list,
	    .renewed_ms = tally_clock_mono_ms(),
	    .due_ms = tally_clock_mono_ms() + MIN(interval_ms(r), FIRST_MS)};
	(void)pthread_mutex_lock(&r->lock);
	list_add_tail(&r->entries, &e->link);
	if (!r->is_started)
		r->is_started = !tally_thread_start(
		    &r->thread, "retain", chunk_keepalive_main, r);
	if (e->due_ms < r->wake_ms) {
		r->wake_ms = e->due_ms;
		(void)pthread_cond_signal(&r->wake);
	}
	(void)pthread_mutex_unlock(&r->lock);
}

void chunk_keepalive_remove(struct chunk_keepalive_entry *e)
{
	(void)pthread_mutex_lock(&e->owner->lock);
	list_del(&e->link);
	(void)pthread_mutex_unlock(&e->owner->lock);
}
