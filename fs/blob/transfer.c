// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/transfer.h"

enum { INTERRUPT_POLL_MS = 50 };

int transfer_run(struct transfer *t, struct caller *c)
{
	if (t->request) {
		t->job.err = t->request(t, c);
		return t->job.err;
	}
	t->job.err = t->is_upload
			 ? remote_chunk_put(
			       t->remote, c, tally_buf_bytes(&t->data), t->hash)
			 : remote_chunk_get(t->remote, c, t->hash, &t->data);
	return t->job.err;
}

static bool is_cancelled(void *progress)
{
	return job_is_cancelled(progress);
}

static int on_run(struct job *j)
{
	struct transfer *t = list_of(j, struct transfer, job);
	struct caller c = {
	    .identity = t->has_reader ? CALLER_CHECKED : CALLER_MOUNT,
	    .uid = t->reader,
	    .interrupted = is_cancelled,
	    .arg = &j->progress,
	    .is_job = true};

	return transfer_run(t, &c);
}

static void on_done(struct job *j)
{
	completion_signal(&list_of(j, struct transfer, job)->finished);
}

void transfer_start(struct transfer *t)
{
	t->job = (struct job){.run = on_run, .done = on_done};
	completion_reset(&t->finished);
	t->is_running = !job_submit(remote_pool(t->remote), &t->job);
}

int transfer_wait(struct transfer *t, struct caller *c)
{
	tally_msec slow_ms = tally_clock_mono_ms() + REMOTE_SLOW_MS;
	bool is_slow = false;
	int err = 0;

	while (!err && t->is_running) {
		if (!is_slow && tally_clock_mono_ms() >= slow_ms) {
			is_slow = true;
			remote_set_slow(t->remote, true);
		}
		if (completion_wait_ms(&t->finished, INTERRUPT_POLL_MS))
			t->is_running = false;
		else if (caller_is_interrupted(c))
			err = TALLY_EINTR;
	}
	if (is_slow)
		remote_set_slow(t->remote, false);
	return !err && t->job.err ? transfer_run(t, c) : err;
}

void transfer_stop(struct transfer *t)
{
	if (t->is_running) {
		job_cancel(&t->job);
		completion_wait(&t->finished);
	}
	t->is_running = false;
}
