// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/job.h"

#include <signal.h>
#include <time.h>

#include "base/clock.h"
#include "fs/rpc/remote.h"
#include "fs/rpc/remote_blob.h"

enum { JOB_ASK_MS = 50 }; /* whether the caller still waits */

int job_run(struct blob_job *j, struct caller *c)
{
	struct remote *r = j->fs->remote;

	j->err = j->is_put ? remote_chunk_put(
				 r, c, tally_buf_bytes(&j->data), j->hash)
			   : remote_chunk_get(r, c, j->hash, &j->data);
	return j->err;
}

static bool job_is_over(void *arg)
{
	const struct blob_job *j = arg;

	return j->is_over;
}

static void *job_main(void *arg)
{
	struct blob_job *j = arg;
	struct caller c = {.space = REMOTE_BLOBS,
	    .interrupted = job_is_over,
	    .arg = j,
	    .at_once = true,
	    .is_job = true};
	int err = job_run(j, &c);

	(void)err; /* job_wait has it */
	return NULL;
}

void job_start(struct blob_job *j)
{
	sigset_t all, old;

	j->is_over = false;
	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_BLOCK, &all, &old);
	j->is_running = pthread_create(&j->thread, NULL, job_main, j) == 0;
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	if (!j->is_running)
		j->err = TALLY_ENOMEM;
}

int job_wait(struct blob_job *j, struct caller *c)
{
	tally_msec began_ms = tally_clock_mono_ms();
	struct timespec until;
	bool is_slow = false;
	int err = 0;

	while (!err && j->is_running) {
		if (!is_slow &&
		    tally_clock_mono_ms() - began_ms >= REMOTE_SLOW_MS) {
			is_slow = true;
			remote_set_slow(j->fs->remote, true);
		}
		(void)clock_gettime(CLOCK_REALTIME, &until);
		until.tv_nsec += JOB_ASK_MS * 1000000L;
		until.tv_sec += until.tv_nsec / 1000000000;
		until.tv_nsec %= 1000000000;
		if (pthread_timedjoin_np(j->thread, NULL, &until) == 0)
			j->is_running = false;
		else if (c->interrupted && c->interrupted(c->arg))
			err = TALLY_EINTR;
	}
	if (is_slow)
		remote_set_slow(j->fs->remote, false);
	return !err && j->err ? job_run(j, c) : err;
}

void job_stop(struct blob_job *j)
{
	j->is_over = true;
	if (j->is_running)
		(void)pthread_join(j->thread, NULL);
	j->is_running = false;
}
