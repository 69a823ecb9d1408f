// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/watch.h"

#include <cjson/cJSON.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

#include "base/backoff.h"
#include "base/json_reader.h"
#include "base/json_writer.h"
#include "base/mem.h"
#include "base/thread.h"
#include "client/client.h"
#include "fs/core/barrier.h"
#include "fs/supervisor/supervisor.h"
#include "fs/virtual/virtual.h"
#include "wire/api/resume.h"
#include "fs/rpc/target.h"

enum {
	WATCHES_PER_USER = 64,
	UNREAD_MAX = 1 << 20, /* bytes; then the daemon has to wait */
	PROGRESS_MS = 10000,
	QUIET_MS = 3 * PROGRESS_MS,
	RECONNECT_MS = 1000,
	EVENT_MAX = 65536, /* bytes */
};

struct watches {
	struct fs *fs;
	pthread_mutex_t lock; /* also protects each watch */
	pthread_cond_t wake;
	struct list open;
	unsigned threads;
	bool is_stopping;
};

/* Freed by its thread or by the close, whichever is last. */
struct watch {
	struct watches *ws;
	struct list link;
	struct list readers; /* struct watch_reader */
	struct tally_buf unread;
	uint64_t queued;    /* all changes up to this revision are in unread */
	uint64_t *consumed; /* recovery record: all up to this were read */
	void (*wake)(void *arg); /* of a poll(2) */
	void *wake_arg;
	bool is_closed;
	bool has_ended;

	/* Owned by the thread. */
	uint32_t uid;
	uint32_t gid;
	char *groups;
	struct tally_buf prefix;
	struct tally_buf line; /* being received */
	uint64_t revision;     /* all changes up to this one were received */
	struct tally_resume resume;
	bool is_lost; /* the daemon no longer has the next changes */
};

struct watch_reader {
	struct list link;
	struct file_waiter waiter;
};

struct watches *watches_new(struct fs *fs)
{
	struct watches *ws = tally_new(struct watches);

	ws->fs = fs;
	(void)pthread_mutex_init(&ws->lock, NULL);
	tally_cond_init(&ws->wake);
	list_init(&ws->open);
	return ws;
}

static void lock(struct watches *ws)
{
	(void)pthread_mutex_lock(&ws->lock);
}

static void unlock(struct watches *ws)
{
	(void)pthread_mutex_unlock(&ws->lock);
}

void watches_stop(struct watches *ws)
{
	lock(ws);
	ws->is_stopping = true;
	(void)pthread_cond_broadcast(&ws->wake);
	while (ws->threads)
		(void)pthread_cond_wait(&ws->wake, &ws->lock);
	unlock(ws);
}

void watches_free(struct watches *ws)
{
	tally_assert(list_empty(&ws->open));
	(void)pthread_cond_destroy(&ws->wake);
	(void)pthread_mutex_destroy(&ws->lock);
	free(ws);
}

static void watch_free(struct watch *w)
{
	tally_buf_fini(&w->unread);
	tally_buf_fini(&w->prefix);
	tally_buf_fini(&w->line);
	free(w->groups);
	free(w);
}

/* --- delivery, with the lock held */

static bool is_ready(const struct watch *w)
{
	return w->unread.len || w->has_ended;
}

static bool is_over(const struct watch *w)
{
	return w->is_closed || w->ws->is_stopping;
}

static void wake_poller(struct watch *w)
{
	if (w->wake)
		w->wake(w->wake_arg);
	w->wake = NULL;
}

/* Complete waiting reads, with at most one line each: bash and head(1) would
 * seek back over further lines, and so lose them. */
static void deliver(struct watch *w)
{
	while (is_ready(w) && !list_empty(&w->readers)) {
		struct watch_reader *r =
		    list_of(list_pop(&w->readers), struct watch_reader, link);
		struct tally_bytes data = tally_buf_bytes(&w->unread);
		const uint8_t *end =
		    data.len ? memchr(data.p, '\n', data.len) : NULL;

		if (end)
			data.len = (size_t)(end - data.p) + 1;
		data.len = MIN(data.len, r->waiter.size);
		r->waiter.reply(0, data, r->waiter.arg);
		tally_buf_drop(&w->unread, data.len);
		(void)pthread_cond_broadcast(&w->ws->wake);
		free(r);
	}
	if (w->consumed && !w->unread.len)
		*w->consumed = w->queued;
	if (is_ready(w))
		wake_poller(w);
}

/* --- the thread */

/* Queue a line, or with NULL only record the progress. */
static void enqueue(struct watch *w, const struct tally_buf *line)
{
	lock(w->ws);
	while (line && w->unread.len >= UNREAD_MAX && !is_over(w))
		(void)pthread_cond_wait(&w->ws->wake, &w->ws->lock);
	if (line) {
		tally_buf_put(&w->unread, line->p, line->len);
		tally_buf_u8(&w->unread, '\n');
	}
	w->queued = w->revision;
	deliver(w);
	unlock(w->ws);
}

/* A key may announce a change in another namespace, such as a new blob. */
static void await_caches(struct fs *fs, uint64_t revision)
{
	barrier_reach(fs, &(struct caller){0}, SPACE_KEYS, revision);
}

static int process_line(struct watch *w)
{
	cJSON *event = json_parse(&w->line);
	const char *op = json_get_str(event, "op");
	double number =
	    cJSON_GetNumberValue(cJSON_GetObjectItem(event, "revision"));
	int err = op && number >= 0 && number < 1e18 ? 0 : TALLY_EIO;

	if (!err) {
		uint64_t revision = (uint64_t)number;
		bool is_progress = strcmp(op, "progress") == 0;

		w->is_lost = strcmp(op, "lost") == 0;
		/* More changes of the same revision may follow a change. */
		w->revision =
		    is_progress || w->is_lost ? revision : revision - 1;
		/* The reader will examine the key next, and the caches follow
		 * another stream, which may be later than this one. */
		if (!is_progress && !w->is_lost)
			await_caches(w->ws->fs, revision);
		if (is_progress)
			enqueue(w, NULL);
		else if (w->is_lost || !tally_resume_had(&w->resume, revision))
			enqueue(w, &w->line);
		err = w->is_lost ? TALLY_ERANGE : 0;
	}
	cJSON_Delete(event);
	tally_buf_reset(&w->line);
	return err;
}

static int on_part(struct tally_bytes part, void *arg)
{
	struct watch *w = arg;
	int err = 0;

	while (!err && part.len) {
		bool is_complete = tally_buf_line(&w->line, &part);

		err = w->line.err;
		if (!err && is_complete && w->line.len)
			err = process_line(w);
	}
	return err;
}

static bool on_is_over(void *arg)
{
	struct watch *w = arg;
	bool over;

	lock(w->ws);
	over = is_over(w);
	unlock(w->ws);
	return over;
}

static int follow(struct watch *w, struct caller *c)
{
	struct remote_target target;
	int err;

	remote_target_init(&target, "watch", NULL);
	remote_target_u64(&target, "progress", PROGRESS_MS);
	remote_target_u64(&target, "from", w->revision);
	remote_target_bytes(&target, "prefix", tally_buf_bytes(&w->prefix));
	tally_buf_reset(&w->line);
	tally_resume_begin(&w->resume, w->revision);
	err = remote_stream(w->ws->fs->remote, c, remote_target_finish(&target),
	    QUIET_MS, on_part, w);
	remote_target_fini(&target);
	return err;
}

/* Report a refusal in the form that the daemon uses within a stream. */
static void enqueue_lost(struct watch *w, const char *reason)
{
	struct json_writer json;

	tally_buf_reset(&w->line);
	json_begin(&json, &w->line);
	json_str(&json, "op", "lost");
	json_u64(&json, "revision", w->revision);
	json_str(&json, "error", reason);
	json_end(&json);
	enqueue(w, &w->line);
}

static bool is_permanent(int err)
{
	return err == TALLY_ERANGE || err == TALLY_EAUTH ||
	       err == TALLY_EPERM || err == TALLY_EACCES ||
	       err == TALLY_EINVAL || err == TALLY_ENAMETOOLONG ||
	       err == TALLY_ESTALE || err == TALLY_EMEMBER ||
	       err == TALLY_ENOTENANT;
}

static void *watch_main(void *arg)
{
	struct watch *w = arg;
	struct watches *ws = w->ws;
	uint64_t rollbacks = remote_rollbacks(ws->fs->remote);
	struct caller c = {.identity = CALLER_USER,
	    .uid = w->uid,
	    .gid = w->gid,
	    .groups = w->groups,
	    .interrupted = on_is_over,
	    .arg = w};
	/* Only for jitter, since follow() backs off during an outage. */
	struct tally_backoff pause = {
	    .first_ms = RECONNECT_MS, .max_ms = RECONNECT_MS};
	bool is_closed;
	int err = 0;

	while (!on_is_over(w) && !is_permanent(err = follow(w, &c))) {
		lock(ws);
		if (err && !is_over(w))
			(void)tally_cond_wait_ms(&ws->wake, &ws->lock,
			    tally_backoff_next(&pause, tally_clock_mono_ns()));
		unlock(ws);
		if (rollbacks != remote_rollbacks(ws->fs->remote)) {
			err = tally_fail(&c.msg, TALLY_ESTALE,
			    "the store was rolled back; read the keys again");
			break;
		}
	}
	if (is_permanent(err) && !w->is_lost)
		enqueue_lost(w, c.msg.text);
	lock(ws);
	w->has_ended = true;
	deliver(w);
	is_closed = w->is_closed;
	ws->threads--;
	(void)pthread_cond_broadcast(&ws->wake);
	unlock(ws);
	if (is_closed)
		watch_free(w);
	return NULL;
}

/* --- the file */

static void parse_prefix(const char *name, struct tally_buf *out)
{
	tally_buf_init(out, TALLY_PATH_MAX);
	for (const char *p = name; *p && strcmp(p, "*") != 0; p++) {
		bool is_slash = strncasecmp(p, "%2f", 3) == 0;

		tally_buf_u8(out, is_slash ? '/' : (uint8_t)*p);
		if (is_slash || strncmp(p, "%25", 3) == 0)
			p += 2;
	}
}

/* Start to watch for the changes after revision "from". */
static int watch_start(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t from)
{
	struct watches *ws = fs->watches;
	struct watch *w = tally_new(struct watch);
	unsigned count = 0;
	pthread_t thread;
	int err = 0;

	*w = (struct watch){.ws = ws,
	    .revision = from,
	    .queued = from,
	    .consumed = &h->record->resume_point,
	    .uid = h->uid,
	    .gid = h->gid,
	    .groups = c->groups ? tally_strdup(c->groups) : NULL};
	h->record->resume_point = from;
	list_init(&w->readers);
	tally_buf_init(&w->unread, SIZE_MAX);
	tally_buf_init(&w->line, EVENT_MAX);
	parse_prefix(h->inode->name, &w->prefix);
	lock(ws);
	list_each(p, &ws->open)
	{
		count += list_of(p, struct watch, link)->uid == w->uid;
	}
	if (count >= WATCHES_PER_USER || ws->is_stopping ||
	    tally_thread_start(&thread, "watch", watch_main, w)) {
		err = tally_fail(&c->msg, TALLY_EBUSY,
		    "a user can have %d files in watch/ open; close some",
		    WATCHES_PER_USER);
	} else {
		(void)pthread_detach(thread);
		list_add_tail(&ws->open, &w->link);
		ws->threads++;
		h->data = w;
	}
	unlock(ws);
	if (err)
		watch_free(w);
	return err;
}

static void watch_close(struct handle *h)
{
	struct watch *w = h->data;
	struct watches *ws;
	bool has_ended;

	if (!w)
		return;
	h->data = NULL;
	ws = w->ws;
	lock(ws);
	while (!list_empty(&w->readers)) /* only when the mount ends */
		free(list_of(list_pop(&w->readers), struct watch_reader, link));
	wake_poller(w);
	w->consumed = NULL;
	w->is_closed = true;
	has_ended = w->has_ended;
	list_del(&w->link);
	(void)pthread_cond_broadcast(&ws->wake);
	unlock(ws);
	if (has_ended)
		watch_free(w);
}

static int watch_resume(
    struct fs *fs, struct caller *c, struct handle *h, uint64_t revision)
{
	watch_close(h);
	return watch_start(fs, c, h, revision);
}

static void watch_wait(struct handle *h, const struct file_waiter *waiter)
{
	struct watch *w = h->data;

	lock(w->ws);
	if (waiter->is_interrupted(waiter->arg)) {
		waiter->reply(TALLY_EINTR, tally_bytes(NULL, 0), waiter->arg);
	} else {
		struct watch_reader *r = tally_new(struct watch_reader);

		r->waiter = *waiter;
		list_add_tail(&w->readers, &r->link);
		deliver(w);
	}
	unlock(w->ws);
}

void watches_interrupt(struct watches *ws, uint64_t id)
{
	struct watch_reader *found = NULL;

	lock(ws);
	list_each(p, &ws->open)
	{
		list_each(q, &list_of(p, struct watch, link)->readers)
		{
			if (list_of(q, struct watch_reader, link)->waiter.id ==
			    id)
				found = list_of(q, struct watch_reader, link);
		}
	}
	if (found)
		list_del(&found->link);
	unlock(ws);
	if (found)
		found->waiter.reply(
		    TALLY_EINTR, tally_bytes(NULL, 0), found->waiter.arg);
	free(found);
}

static bool watch_poll(struct handle *h, void (*wake)(void *arg), void *arg)
{
	struct watch *w = h->data;
	bool ready;

	lock(w->ws);
	ready = is_ready(w);
	wake_poller(w);
	if (!ready) {
		w->wake = wake;
		w->wake_arg = arg;
	}
	unlock(w->ws);
	return ready;
}

static int watch_open(struct fs *fs, struct caller *c, struct handle *h)
{
	static const struct file_ops ops = {.free = watch_close,
	    .resume = watch_resume,
	    .wait = watch_wait,
	    .poll = watch_poll};
	struct tally_buf body;
	uint64_t revision;
	int err;

	if (handle_is_writable(h))
		return TALLY_EPERM;
	/* Learn the current revision. */
	tally_buf_init(&body, EVENT_MAX);
	err = remote_get(fs->remote, c,
	    &(struct remote_ask){.target = remote_route("ping")}, &body);
	tally_buf_fini(&body);
	h->ops = &ops;
	if (err)
		return err;
	/* A change that the watch will not report must be visible already. */
	revision = remote_seen_revision(fs->remote);
	await_caches(fs, revision);
	return watch_start(fs, c, h, revision);
}

/* With a size of 0, sendfile(2) would report the end of the file. */
static int watch_getattr(
    struct fs *fs, struct caller *c, struct inode *n, struct inode_stat *out)
{
	int err = virtual_getattr(fs, c, n, out);

	out->st.st_size = 1;
	return err;
}

const struct inode_ops watch_ops = {
    .getattr = watch_getattr,
    .open = watch_open,
};
