/* SPDX-License-Identifier: Apache-2.0
 *
 * The steps of an online restore. They block, and j is the job that runs them
 * (job_command.h).
 */
#ifndef TALLY_DAEMON_RECOVERY_RESTORE_PRIV_H
#define TALLY_DAEMON_RECOVERY_RESTORE_PRIV_H

#include "daemon/recovery/past.h"
#include "daemon/recovery/restore.h"

/* Remove the scratch directories that a crash has left behind. */
int restore_scratch_sweep(
    struct host *h, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Create one in the data directory. *dir is NULL after an error. */
int restore_scratch_make(
    struct host *h, char **dir, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove it unless *dir is NULL, and reset *dir. */
void restore_scratch_remove(char **dir);

/* A recovery point, and a copy of its selected records. */
struct restore_source {
	char name[64];
	uint64_t revision;
	/* The order's tenant, or the only one in the source; "" for all. */
	char tenant[TALLY_TENANT_MAX + 1];
	struct recovery_point *point;
	char *dir;
	struct store *store;
	struct store_txn *txn;
};

/* Open the source of o in *out, which must be zeroed, and verify its records.
 * upload_fd is the file of o->upload. The caller closes *out, even after an
 * error. */
int restore_source_open(struct job *j, const struct restore_order *o,
    int upload_fd, struct restore_source *out) TALLY_MUST_CHECK;
void restore_source_close(struct restore_source *s);

/* Store a chunk on a majority, retrying through a change of leader. */
int restore_put_chunk(struct job *j, struct tally_bytes data) TALLY_MUST_CHECK;
/* Like restore_repair_query, for an open point. This reads every chunk. */
void restore_repair(struct job *j, const struct restore_scope *scope,
    struct recovery_point *p, struct restore_facts *facts);

/* A restore in progress. The API thread may read its step. */
struct restore_run {
	const struct restore_order *order;
	_Atomic enum {
		RESTORE_READING,
		RESTORE_CHECKING,
		RESTORE_COMPARING,
		RESTORE_COMMITTING
	} step;
	uint64_t revision; /* of the commit; 0 if nothing has changed */
};

/* Perform the restore. */
int restore_perform(
    struct job *j, struct restore_run *run, int upload_fd) TALLY_MUST_CHECK;

#endif
