/* SPDX-License-Identifier: Apache-2.0
 *
 * Bounded pools of threads for work that blocks, after Valkey's bio.c.
 *
 * Jobs start in the order of their submission. For each accepted job, run is
 * called exactly once and then done, even if the job has been cancelled. There
 * are no priorities: work that may hang, for example on NFS or S3, gets a pool
 * of its own. In the daemon, see host_pool_new.
 */
#ifndef TALLY_BASE_JOB_H
#define TALLY_BASE_JOB_H

#include "base/err.h"
#include "base/job_progress.h"
#include "base/list.h"

/* Embedded in the caller's context, and zeroed before its first use. From
 * job_submit until done, other threads may use only `progress`. */
struct job {
	int (*run)(struct job *j);   /* on a worker */
	void (*done)(struct job *j); /* may free j or submit it again */
	void *arg;                   /* for use by both */
	int err;                     /* the result of run */
	struct tally_errmsg msg;     /* for use by run */
	struct job_progress progress;
	struct list node; /* the pool's, and then on_finished's */
};

struct job_pool_opts {
	const char *name;     /* of the threads; static, at most 15 bytes */
	unsigned threads_max; /* started on demand, and kept until the stop */
	unsigned queue_max;   /* jobs that wait for a thread; may be 0 */
	/* Optional. Called within a successful job_submit, before the job can
	 * start. It must not use the pool. */
	void (*on_accepted)(void *arg);
	/* Called on the worker after run, to have done called on the owner's
	 * thread. If NULL, the worker calls done, which then must not block. */
	void (*on_finished)(struct job *j, void *arg);
	void *arg;
};

struct job_pool;

struct job_pool *job_pool_new(const struct job_pool_opts *opts);
/* Cancel all jobs and refuse new ones. Any thread; does not block. */
void job_pool_cancel(struct job_pool *p);
/* Likewise, and wait until the workers have finished all jobs and exited. Only
 * the pool's owner may call it, possibly more than once. */
void job_pool_stop(struct job_pool *p);
/* Stop and free p, which may be NULL. */
void job_pool_free(struct job_pool *p);

/* Queue j, clearing its result and its cancellation but not its counters. Any
 * thread; does not block. Fails with TALLY_EBUSY if the pool is full, or with
 * TALLY_EAGAIN if it has been cancelled. Then j->err and j->msg are set, and
 * neither run nor done is called. */
int job_submit(struct job_pool *p, struct job *j) TALLY_MUST_CHECK;

/* Request that j end early; see job_progress.h. Any thread that knows j to be
 * valid. Does not wait. */
static inline void job_cancel(struct job *j)
{
	job_progress_cancel(&j->progress);
}

#endif
