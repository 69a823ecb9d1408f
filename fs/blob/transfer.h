/* SPDX-License-Identifier: Apache-2.0
 *
 * The transfer of one chunk as a background job, so that it overlaps with
 * reading or writing the next. A transfer has one user at a time.
 */
#ifndef TALLY_FS_BLOB_TRANSFER_H
#define TALLY_FS_BLOB_TRANSFER_H

#include "base/job.h"
#include "fs/rpc/remote_fs.h"

/* All zero is an idle transfer. */
struct transfer {
	struct remote *remote;
	bool is_upload;
	uint8_t hash[BLOB_HASH_LEN]; /* in for a download, out for an upload */
	struct tally_buf data;
	/* The user that a background download names for the audit trail. */
	bool has_reader;
	uint32_t reader;
	/* If not NULL, a request to run instead of transferring a chunk. */
	int (*request)(struct transfer *t, struct caller *c);
	/* Private. */
	struct job job;
	bool is_running;
	struct completion finished;
};

/* Start the transfer, or leave it to transfer_wait if no thread is free. t
 * belongs to the job until transfer_wait or transfer_stop. */
void transfer_start(struct transfer *t);
/* Perform the transfer on the calling thread. */
int transfer_run(struct transfer *t, struct caller *c) TALLY_MUST_CHECK;
/* Wait for the transfer and repeat it if it failed, so an error is current.
 * After TALLY_EINTR the job may still be running. */
int transfer_wait(struct transfer *t, struct caller *c) TALLY_MUST_CHECK;
/* Cancel the transfer. t->data can then be reused or freed. */
void transfer_stop(struct transfer *t);

#endif
