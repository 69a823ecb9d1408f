/* SPDX-License-Identifier: Apache-2.0
 *
 * The transfer of one chunk on a thread of its own, so that it overlaps with
 * reading or writing the next. A job has one user at a time.
 */
#ifndef TALLY_FS_BLOB_JOB_H
#define TALLY_FS_BLOB_JOB_H

#include <pthread.h>
#include <stdatomic.h>

#include "fs/rpc/remote_fs.h"

/* All zero is an idle job. */
struct blob_job {
	struct remote *remote;
	bool is_upload;
	uint8_t hash[BLOB_HASH_LEN]; /* in for a download, out for an upload */
	struct tally_buf data;
	/* Private. */
	pthread_t thread;
	bool is_running;
	_Atomic bool is_cancelled;
	int err;
};

/* Start the transfer. j belongs to the thread until job_wait or job_stop. */
void job_start(struct blob_job *j);
/* Perform the transfer on the calling thread. */
int job_run(struct blob_job *j, struct caller *c) TALLY_MUST_CHECK;
/* Wait for the transfer and repeat it if it failed, so an error is current.
 * After TALLY_EINTR the job may still be running. */
int job_wait(struct blob_job *j, struct caller *c) TALLY_MUST_CHECK;
/* Cancel the transfer. j->data can then be reused or freed. */
void job_stop(struct blob_job *j);

#endif
