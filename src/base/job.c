// SPDX-License-Identifier: Apache-2.0
/* The job pool.
 *
 * A job is queued, then running, and then belongs to its owner again. It leaves
 * the pool before done is called, so done finds its place free. Invariants,
 * under the lock:
 *
 * - jobs <= threads_max + queue_max.
 * - threads >= min(jobs, threads_max), unless the system has refused a thread.
 *   A job therefore waits only while threads_max others are running.
 * - A cancelled pool gains neither jobs nor threads, and a worker exits only
 *   when the queue is empty, so every accepted job runs.
 */
#include <config.h>

#include "base/job.h"

#include <stdlib.h>

#include "base/mem.h"
#include "base/thread.h"

struct job_pool {
	struct job_pool_opts opts;
	pthread_mutex_t lock;
	pthread_cond_t wake;
	struct list queued, running;
	unsigned jobs; /* in both lists */
	bool is_cancelled, is_stopped;
	unsigned threads;
	pthread_t thread[];
};

/* Wait for a job. Returns NULL if the worker is to exit. */
static struct job *take(struct job_pool *p)
{
	struct list *node;

	pthread_mutex_lock(&p->lock);
	while (!(node = list_pop(&p->queued)) && !p->is_stopped)
		(void)pthread_cond_wait(&p->wake, &p->lock);
	if (node)
		list_add_tail(&p->running, node);
	pthread_mutex_unlock(&p->lock);
	return node ? list_of(node, struct job, node) : NULL;
}

static void *worker_main(void *arg)
{
	struct job_pool *p = arg;
	struct job *j;

	while ((j = take(p))) {
		j->err = j->run(j);
		pthread_mutex_lock(&p->lock);
		list_del(&j->node);
		p->jobs--;
		pthread_mutex_unlock(&p->lock);
		if (p->opts.on_finished)
			p->opts.on_finished(j, p->opts.arg);
		else
			j->done(j);
	}
	return NULL;
}

/* Provide for one more job. The caller holds the lock. */
static int admit(struct job_pool *p, struct tally_errmsg *msg)
{
	if (p->is_cancelled)
		return tally_fail(msg, TALLY_EAGAIN, "this node is stopping");
	if (p->jobs == p->opts.threads_max + p->opts.queue_max)
		return tally_fail(msg, TALLY_EBUSY,
		    "too many %s jobs are in progress; try again",
		    p->opts.name);
	if (p->threads <= p->jobs && p->threads < p->opts.threads_max &&
	    !tally_thread_start(
		&p->thread[p->threads], p->opts.name, worker_main, p))
		p->threads++;
	if (!p->threads)
		return tally_fail(msg, TALLY_EBUSY,
		    "cannot start a %s thread; check the limits on processes and memory",
		    p->opts.name);
	return 0;
}

int job_submit(struct job_pool *p, struct job *j)
{
	int err;

	j->msg.text[0] = '\0';
	completion_reset(&j->progress.cancelled);
	pthread_mutex_lock(&p->lock);
	err = j->err = admit(p, &j->msg);
	if (!err) {
		if (p->opts.on_accepted)
			p->opts.on_accepted(p->opts.arg);
		list_add_tail(&p->queued, &j->node);
		p->jobs++;
		(void)pthread_cond_signal(&p->wake);
	}
	pthread_mutex_unlock(&p->lock);
	return err;
}

struct job_pool *job_pool_new(const struct job_pool_opts *opts)
{
	struct job_pool *p =
	    tally_alloc(sizeof(*p) + opts->threads_max * sizeof(*p->thread));

	tally_assert(opts->threads_max > 0);
	p->opts = *opts;
	(void)pthread_mutex_init(&p->lock, NULL);
	(void)pthread_cond_init(&p->wake, NULL);
	list_init(&p->queued);
	list_init(&p->running);
	return p;
}

void job_pool_cancel(struct job_pool *p)
{
	pthread_mutex_lock(&p->lock);
	p->is_cancelled = true;
	list_each(i, &p->queued) job_cancel(list_of(i, struct job, node));
	list_each(i, &p->running) job_cancel(list_of(i, struct job, node));
	pthread_mutex_unlock(&p->lock);
}

void job_pool_stop(struct job_pool *p)
{
	job_pool_cancel(p);
	pthread_mutex_lock(&p->lock);
	p->is_stopped = true;
	(void)pthread_cond_broadcast(&p->wake);
	pthread_mutex_unlock(&p->lock);
	/* job_submit no longer reads the number of threads. */
	while (p->threads)
		(void)pthread_join(p->thread[--p->threads], NULL);
}

void job_pool_free(struct job_pool *p)
{
	if (!p)
		return;
	job_pool_stop(p);
	(void)pthread_cond_destroy(&p->wake);
	(void)pthread_mutex_destroy(&p->lock);
	free(p);
}
