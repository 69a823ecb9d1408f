// SPDX-License-Identifier: Apache-2.0
/*
 * Runs a query of a mount in a thread, for libtally.
 *
 * A library cannot use a child process as `tally lock` does. The program would
 * receive SIGCHLD, and the child would close its copies of the program's files,
 * which stores their buffered writes, or hangs with their mount.
 *
 * A thread that waits for a mount cannot be ended, so it is abandoned, and
 * frees its task when the call returns. Until then, later queries of the same
 * server wait for it, so that threads do not accumulate.
 */
#include <config.h>

#include "client/mount_sync.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/thread.h"
#include "client/client_priv.h"

struct task {
	mount_query_fn *fn;
	char *subject, *detail, *server;
	pid_t pid;                /* a forked child does not have the thread */
	struct mount_reply reply; /* belongs to the thread until it is done */
	/* tally_shared_lock() protects these, and the list. */
	enum { TASK_AWAITED, TASK_ABANDONED, TASK_DONE } state;
	struct task *next;
};

static struct task *abandoned;

static void task_free(struct task *t)
{
	free(t->subject);
	free(t->detail);
	free(t->server);
	free(t);
}

static void *task_main(void *arg)
{
	struct task *t = arg;

	t->fn(t->subject, t->detail, &t->reply);
	tally_shared_lock();
	if (t->state == TASK_ABANDONED) {
		struct task **link = &abandoned;

		while (*link != t)
			link = &(*link)->next;
		*link = t->next;
		task_free(t);
	} else {
		t->state = TASK_DONE;
	}
	tally_shared_notify();
	tally_shared_unlock();
	return nullptr;
}

static bool task_may_start(const struct task *t)
{
	for (const struct task *other = abandoned; other; other = other->next)
		if (other->pid == t->pid && !strcmp(other->server, t->server))
			return false;
	return true;
}

static bool task_is_done(const struct task *t)
{
	return t->state == TASK_DONE;
}

/* Wait with tally_shared_lock() held. Returns 0, ETIMEDOUT or EINTR. */
static int task_wait(const struct mount_sync *s, const struct task *t,
    bool (*condition)(const struct task *t), tally_msec until_ms)
{
	while (!condition(t)) {
		bool is_interrupted;

		tally_shared_wait(CLIENT_POLL_MS);
		if (condition(t))
			break;
		if (tally_clock_mono_ms() >= until_ms)
			return ETIMEDOUT;
		tally_shared_unlock();
		is_interrupted = s->interrupted(s->arg);
		tally_shared_lock();
		if (is_interrupted)
			return EINTR;
	}
	return 0;
}

struct mount_reply mount_sync_run_in_thread(const struct mount_sync *s,
    const struct mount_query *q, tally_msec timeout_ms)
{
	const tally_msec until_ms = tally_clock_mono_ms() + timeout_ms;
	struct task *t = tally_new(struct task);
	struct mount_reply reply = {};
	pthread_t thread;

	*t = (struct task){.fn = q->fn,
	    .subject = tally_strdup(q->subject),
	    .detail = q->detail ? tally_strdup(q->detail) : nullptr,
	    .server = tally_strdup(q->server),
	    .pid = getpid()};
	tally_shared_lock();
	reply.error = task_wait(s, t, task_may_start, until_ms);
	if (!reply.error &&
	    tally_thread_start(&thread, "tally-mount", task_main, t))
		reply.error = ENOMEM;
	if (!reply.error) {
		(void)pthread_detach(thread);
		reply.error = task_wait(s, t, task_is_done, until_ms);
		if (task_is_done(t)) {
			reply = t->reply;
		} else {
			t->state = TASK_ABANDONED;
			t->next = abandoned;
			abandoned = t;
			t = nullptr;
		}
	}
	tally_shared_unlock();
	if (t)
		task_free(t);
	return reply;
}
