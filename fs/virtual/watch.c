// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/virtual/watch.h"

#include <cjson/cJSON.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "base/list.h"
#include "base/mem.h"
#include "client/tally.h"
#include "fs/rpc/remote.h"
#include "wire/path.h"
#include "wire/resume.h"

enum {
	WATCH_QUIET_MS = 30000, /* the daemon says something every 10 s */
	WATCH_PROGRESS_MS = 10000,
	WATCH_AGAIN_S = 1, /* between calls that fail */
	WATCH_LINE_MAX = 65536,
	WATCH_TARGET_MAX = 4096,
};

struct watches {
	struct fs *fs;
	pthread_mutex_t lock; /* of everything; no call is made with it held */
	pthread_cond_t wake;
	struct list open;
	unsigned count; /* of open */
	unsigned threads;
	uint64_t tickets;
	bool stopping;
};

/* Freed by who is last: the thread, or the one who closes it. */
struct watch {
	struct watches *ws;
	struct list link;
	struct list reads; /* struct watch_waiting */
	struct tally_buf unread;
	uint64_t listed; /* revision of the last line that was put there */
	uint64_t *read;  /* see watch_keep_revision */
	struct watch_wake wake;
	bool closed;
	bool ended; /* the thread is gone: nothing comes behind unread */

	/* of the thread */
	struct tally_buf prefix;
	struct tally_buf line; /* not complete yet */
	uint64_t revision;     /* all up to here was read */
	struct tally_resume resume;
	bool lost; /* and what follows is not kept any more */
};

struct watch_waiting {
	struct list link;
	uint64_t ticket;
	struct watch_read read;
};

struct watches *watches_new(struct fs *fs)
{
	struct watches *ws = tally_new(struct watches);
	pthread_condattr_t attr;

	ws->fs = fs;
	(void)pthread_mutex_init(&ws->lock, NULL);
	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(&ws->wake, &attr);
	(void)pthread_condattr_destroy(&attr);
	list_init(&ws->open);
	return ws;
}

void watches_stop(struct watches *ws)
{
	(void)pthread_mutex_lock(&ws->lock);
	ws->stopping = true;
	(void)pthread_cond_broadcast(&ws->wake);
	while (ws->threads)
		(void)pthread_cond_wait(&ws->wake, &ws->lock);
	(void)pthread_mutex_unlock(&ws->lock);
}

void watches_free(struct watches *ws)
{
	if (!ws)
		return;
	tally_assert(list_empty(&ws->open));
	(void)pthread_cond_destroy(&ws->wake);
	(void)pthread_mutex_destroy(&ws->lock);
	free(ws);
}

/* --- who reads; with the lock held */

static bool watch_is_ready(const struct watch *w)
{
	return w->unread.len || w->ended;
}

/* Whole lines, if one fits. */
static void watch_answer(struct watch *w, const struct watch_read *read)
{
	struct tally_bytes data = tally_buf_bytes(&w->unread);
	const uint8_t *end;

	if (data.len > read->size) {
		data.len = read->size;
		end = memrchr(data.p, '\n', data.len);
		if (end)
			data.len = (size_t)(end - data.p) + 1;
	}
	read->reply(0, data, read->arg);
	tally_buf_drop(&w->unread, data.len);
	if (w->read && !w->unread.len)
		*w->read = w->listed;
	(void)pthread_cond_broadcast(&w->ws->wake); /* there is room */
}

static void watch_wake(struct watch *w)
{
	if (w->wake.wake)
		w->wake.wake(w->wake.arg);
	w->wake.wake = NULL;
}

static void watch_tell(struct watch *w)
{
	while (watch_is_ready(w) && !list_empty(&w->reads)) {
		struct watch_waiting *r =
		    list_of(list_pop(&w->reads), struct watch_waiting, link);

		watch_answer(w, &r->read);
		free(r);
	}
	if (watch_is_ready(w))
		watch_wake(w);
}

static void watch_free(struct watch *w)
{
	tally_buf_fini(&w->unread);
	tally_buf_fini(&w->prefix);
	tally_buf_fini(&w->line);
	free(w);
}

static bool watch_is_over(const struct watch *w)
{
	return w->closed || w->ws->stopping;
}

/* --- the thread: what comes */

static void watch_put_line(struct watch *w)
{
	(void)pthread_mutex_lock(&w->ws->lock);
	while (w->unread.len >= WATCH_UNREAD_MAX && !watch_is_over(w))
		(void)pthread_cond_wait(&w->ws->wake, &w->ws->lock);
	tally_buf_put(&w->unread, w->line.p, w->line.len);
	tally_buf_u8(&w->unread, '\n');
	w->listed = w->revision;
	watch_tell(w);
	(void)pthread_mutex_unlock(&w->ws->lock);
}

/* All up to there was read. */
static void watch_reach(struct watch *w, uint64_t revision)
{
	w->revision = revision;
	(void)pthread_mutex_lock(&w->ws->lock);
	w->listed = revision;
	if (w->read && !w->unread.len)
		*w->read = revision;
	(void)pthread_mutex_unlock(&w->ws->lock);
}

/* One line, in w->line. Progress is for us only. */
static int watch_take(struct watch *w)
{
	cJSON *event =
	    cJSON_ParseWithLength((const char *)w->line.p, w->line.len);
	const char *op = cJSON_GetStringValue(cJSON_GetObjectItem(event, "op"));
	double revision =
	    cJSON_GetNumberValue(cJSON_GetObjectItem(event, "revision"));
	int err = op && revision >= 0 && revision < 1e18 ? 0 : TALLY_EIO;

	if (!err) {
		w->lost = strcmp(op, "lost") == 0;
		if (w->lost || strcmp(op, "progress") == 0)
			watch_reach(w, (uint64_t)revision);
		else /* there may be more of this revision */
			w->revision = (uint64_t)revision - 1;
		if (w->lost ||
		    (strcmp(op, "progress") != 0 &&
			!tally_resume_had(&w->resume, (uint64_t)revision)))
			watch_put_line(w);
		err = w->lost ? TALLY_ERANGE : 0;
	}
	cJSON_Delete(event);
	tally_buf_reset(&w->line);
	return err;
}

static int on_part(struct tally_bytes part, void *arg)
{
	struct watch *w = arg;
	int err = 0;

	while (!err && part.len > 0) {
		bool is_whole = tally_buf_line(&w->line, &part);

		err = w->line.err;
		if (!err && is_whole && w->line.len > 0)
			err = watch_take(w);
	}
	return err;
}

static bool on_ask_over(void *arg)
{
	struct watch *w = arg;
	bool over;

	(void)pthread_mutex_lock(&w->ws->lock);
	over = watch_is_over(w);
	(void)pthread_mutex_unlock(&w->ws->lock);
	return over;
}

static int watch_follow(struct watch *w, struct caller *c)
{
	struct tally_buf target;
	int err;

	tally_buf_init(&target, WATCH_TARGET_MAX);
	tally_buf_str(&target, "/db/api/v1/watch");
	tally_target_add(&target, "prefix", tally_buf_bytes(&w->prefix));
	/* with word of how far it is behind each batch, for a successor */
	tally_buf_printf(&target, "&progress=%d&from=%" PRIu64,
	    WATCH_PROGRESS_MS, w->revision);
	tally_buf_u8(&target, 0);
	tally_buf_reset(&w->line);
	tally_resume_begin(&w->resume, w->revision);
	err = remote_stream(w->ws->fs->remote, c, (const char *)target.p,
	    WATCH_QUIET_MS, on_part, w);
	tally_buf_fini(&target);
	return err;
}

/* The daemon refused to go on: tell it as it does in the middle of a stream. */
static void watch_lose(struct watch *w, const char *why)
{
	cJSON *event = cJSON_CreateObject();
	char *text;

	(void)cJSON_AddStringToObject(event, "op", "lost");
	(void)cJSON_AddNumberToObject(event, "revision", (double)w->revision);
	(void)cJSON_AddStringToObject(event, "error", why);
	text = cJSON_PrintUnformatted(event);
	cJSON_Delete(event);
	tally_buf_reset(&w->line);
	tally_buf_str(&w->line, text ? text : "{\"op\":\"lost\"}");
	cJSON_free(text);
	watch_put_line(w);
}

static void watch_pause(struct watch *w)
{
	struct timespec until;

	(void)clock_gettime(CLOCK_MONOTONIC, &until);
	until.tv_sec += WATCH_AGAIN_S;
	(void)pthread_mutex_lock(&w->ws->lock);
	if (!watch_is_over(w))
		(void)pthread_cond_timedwait(
		    &w->ws->wake, &w->ws->lock, &until);
	(void)pthread_mutex_unlock(&w->ws->lock);
}

/* Is there no use in asking again? */
static bool watch_is_refused(int err)
{
	return err == TALLY_ERANGE || err == TALLY_EAUTH ||
	       err == TALLY_EPERM || err == TALLY_EINVAL ||
	       err == TALLY_ENAMETOOLONG;
}

static void *watch_main(void *arg)
{
	struct watch *w = arg;
	struct watches *ws = w->ws;
	bool closed;

	while (!on_ask_over(w)) {
		struct caller c = {.interrupted = on_ask_over, .arg = w};
		int err = watch_follow(w, &c);

		if (watch_is_refused(err)) {
			if (!w->lost)
				watch_lose(w, c.msg.text);
			break;
		}
		if (err && err != TALLY_EINTR)
			watch_pause(w);
	}
	(void)pthread_mutex_lock(&ws->lock);
	w->ended = true;
	watch_tell(w);
	closed = w->closed;
	ws->threads--;
	(void)pthread_cond_broadcast(&ws->wake);
	(void)pthread_mutex_unlock(&ws->lock);
	if (closed)
		watch_free(w);
	return NULL;
}

/* --- open and close */

static void watch_set_prefix(struct watch *w, const char *name)
{
	tally_buf_init(&w->prefix, TALLY_PATH_MAX);
	for (const char *p = name; *p; p++) {
		bool slash = strncasecmp(p, "%2f", 3) == 0;

		if (*p == '*' && !p[1])
			break;
		tally_buf_u8(&w->prefix, slash ? '/' : (uint8_t)*p);
		if (slash || strncmp(p, "%25", 3) == 0)
			p += 2;
	}
}

static bool watch_begin(struct watch *w)
{
	struct watches *ws = w->ws;
	sigset_t all, old;
	pthread_t thread;
	bool ok;

	(void)sigfillset(&all);
	(void)pthread_mutex_lock(&ws->lock);
	ok = ws->count < WATCH_OPEN_MAX && !ws->stopping;
	(void)pthread_sigmask(SIG_BLOCK, &all, &old);
	ok = ok && pthread_create(&thread, NULL, watch_main, w) == 0;
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	if (ok) {
		(void)pthread_detach(thread);
		list_add_tail(&ws->open, &w->link);
		ws->count++;
		ws->threads++;
	}
	(void)pthread_mutex_unlock(&ws->lock);
	return ok;
}

/* What the daemon has now is not told. */
static int watch_now(struct watches *ws, struct caller *c, uint64_t *out)
{
	struct remote_ask ask = {.target = "/db/api/v1/ping"};
	struct tally_buf body;
	int err;

	tally_buf_init(&body, WATCH_LINE_MAX);
	err = remote_get(ws->fs->remote, c, &ask, &body);
	tally_buf_fini(&body);
	*out = remote_seen_revision(ws->fs->remote);
	return err;
}

int watch_open(struct watches *ws, struct caller *c, const char *name,
    uint64_t from, struct watch **out)
{
	int err = from ? 0 : watch_now(ws, c, &from);
	struct watch *w;

	if (err)
		return err;
	w = tally_new(struct watch);
	w->ws = ws;
	w->revision = w->listed = from;
	list_init(&w->reads);
	tally_buf_init(&w->unread, SIZE_MAX);
	tally_buf_init(&w->line, WATCH_LINE_MAX);
	watch_set_prefix(w, name);
	if (!watch_begin(w)) {
		watch_free(w);
		return tally_fail(&c->msg, TALLY_EBUSY,
		    "%d files of watch/ are open already", WATCH_OPEN_MAX);
	}
	*out = w;
	return 0;
}

void watch_keep_revision(struct watch *w, uint64_t *out)
{
	(void)pthread_mutex_lock(&w->ws->lock);
	w->read = out;
	if (!w->unread.len)
		*out = w->listed;
	(void)pthread_mutex_unlock(&w->ws->lock);
}

void watch_close(struct watch *w)
{
	struct watches *ws;
	bool ended;

	if (!w)
		return;
	ws = w->ws;
	(void)pthread_mutex_lock(&ws->lock);
	tally_assert(list_empty(&w->reads)); /* the kernel waits for them */
	watch_wake(w);
	w->read = NULL;
	w->closed = true;
	ended = w->ended;
	list_del(&w->link);
	ws->count--;
	(void)pthread_cond_broadcast(&ws->wake);
	(void)pthread_mutex_unlock(&ws->lock);
	if (ended)
		watch_free(w);
}

/* --- reading */

uint64_t watch_ticket(struct watches *ws)
{
	uint64_t ticket;

	(void)pthread_mutex_lock(&ws->lock);
	ticket = ++ws->tickets;
	(void)pthread_mutex_unlock(&ws->lock);
	return ticket;
}

void watch_read(struct watch *w, uint64_t ticket, const struct watch_read *read)
{
	struct watch_waiting *r;

	(void)pthread_mutex_lock(&w->ws->lock);
	if (read->is_over(read->arg)) {
		read->reply(TALLY_EINTR, tally_bytes(NULL, 0), read->arg);
	} else {
		r = tally_new(struct watch_waiting);
		r->ticket = ticket;
		r->read = *read;
		list_add_tail(&w->reads, &r->link);
		watch_tell(w);
	}
	(void)pthread_mutex_unlock(&w->ws->lock);
}

/* Its reader, taken out; NULL if it has been answered. */
static struct watch_waiting *watches_find(struct watches *ws, uint64_t ticket)
{
	list_each(p, &ws->open)
	{
		list_each(q, &list_of(p, struct watch, link)->reads)
		{
			struct watch_waiting *r =
			    list_of(q, struct watch_waiting, link);

			if (r->ticket == ticket) {
				list_del(q);
				return r;
			}
		}
	}
	return NULL;
}

void watch_interrupt(struct watches *ws, uint64_t ticket)
{
	struct watch_waiting *r;

	(void)pthread_mutex_lock(&ws->lock);
	r = watches_find(ws, ticket);
	(void)pthread_mutex_unlock(&ws->lock);
	if (r)
		r->read.reply(TALLY_EINTR, tally_bytes(NULL, 0), r->read.arg);
	free(r);
}

bool watch_poll(struct watch *w, const struct watch_wake *wake)
{
	bool ready;

	(void)pthread_mutex_lock(&w->ws->lock);
	ready = watch_is_ready(w);
	watch_wake(w); /* who asked before */
	if (!ready && wake)
		w->wake = *wake;
	(void)pthread_mutex_unlock(&w->ws->lock);
	return ready;
}
