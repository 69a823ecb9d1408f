// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/job.h"

#include <time.h>

#include "base/thread.h"

enum { INTERRUPT_POLL_NS = 50000000 };

int job_run(struct blob_job *j, struct caller *c)
{
	j->err = j->is_upload
		     ? remote_chunk_put(
			   j->remote, c, tally_buf_bytes(&j->data), j->hash)
		     : remote_chunk_get(j->remote, c, j->hash, &j->data);
	return j->err;
}

static bool is_cancelled(void *arg)
{
	const struct blob_job *j = arg;

	return j->is_cancelled;
}

static void *job_main(void *arg)
{
	struct caller c = {.interrupted = is_cancelled,
	    .arg = arg,
	    .at_once = true,
	    .is_job = true};
	int err = job_run(arg, &c);

	(void)err; /* job_wait() reports it */
	return NULL;
}

void job_start(struct blob_job *j)
{
	j->is_cancelled = false;
	j->is_running = !tally_thread_start(&j->thread, "chunk", job_main, j);
	if (!j->is_running)
		j->err = TALLY_ENOMEM;
}

int job_wait(struct blob_job *j, struct caller *c)
{
	tally_msec slow_ms = tally_clock_mono_ms() + REMOTE_SLOW_MS;
	bool is_slow = false;
	int err = 0;

	while (!err && j->is_running) {
		tally_nsec ns = tally_clock_real_ns() + INTERRUPT_POLL_NS;
		struct timespec until = {ns / 1000000000, ns % 1000000000};

		if (!is_slow && tally_clock_mono_ms() >= slow_ms) {
			is_slow = true;
			remote_set_slow(j->remote, true);
		}
		if (pthread_timedjoin_np(j->thread, NULL, &until) == 0)
			j->is_running = false;
		else if (caller_is_interrupted(c))
			err = TALLY_EINTR;
	}
	if (is_slow)
		remote_set_slow(j->remote, false);
	return !err && j->err ? job_run(j, c) : err;
}

void job_stop(struct blob_job *j)
{
	j->is_cancelled = true;
	if (j->is_running)
		(void)pthread_join(j->thread, NULL);
	j->is_running = false;
}
