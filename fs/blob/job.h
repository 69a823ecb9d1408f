/* SPDX-License-Identifier: Apache-2.0
 *
 * One chunk on its way from or to the daemon, in a thread of its own, while the
 * one before it is read, or the next one written.
 */
#ifndef TALLY_FS_BLOB_JOB_H
#define TALLY_FS_BLOB_JOB_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/buf.h"
#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "wire/blob.h"

/* All zero: there is none. */
struct blob_job {
	struct fs *fs;
	bool is_put;                 /* else it is fetched */
	uint8_t hash[BLOB_HASH_LEN]; /* in to fetch, out to put */
	struct tally_buf data;
	/* the job's own */
	pthread_t thread;
	bool is_running;
	_Atomic bool is_over;
	int err;
};

/* Until job_wait or job_stop all that j has is the thread's. */
void job_start(struct blob_job *j);
/* The same at once, for c. */
int job_run(struct blob_job *j, struct caller *c) TALLY_MUST_CHECK;
/* It is done. What has failed is tried once more for c, so an error is one of
 * now. TALLY_EINTR: c does not wait any longer; it may still be running. */
int job_wait(struct blob_job *j, struct caller *c) TALLY_MUST_CHECK;
/* Nobody needs it any more; its data may be used again, or freed. */
void job_stop(struct blob_job *j);

#endif
