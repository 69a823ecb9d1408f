/* SPDX-License-Identifier: Apache-2.0
 *
 * The online restore from a source outside the history. It materializes and
 * verifies a recovery point in a scratch directory, stages the differences
 * through the log, and commits; see fsm/fsm_restore.c. API thread only.
 */
#ifndef TALLY_DAEMON_RECOVERY_RESTORE_H
#define TALLY_DAEMON_RECOVERY_RESTORE_H

#include "archive/archive.h"
#include "backup/progress.h"
#include "daemon/service/host.h"
#include "fsm/undo.h"

/* Must be added after backup_service. */
extern const struct service restore_service;

/* Written by the job, and read by the API thread. */
struct restore_progress {
	_Atomic enum {
		RESTORE_READING,
		RESTORE_COMPARING,
		RESTORE_COMMITTING
	} step;
	struct backup_progress source;
	_Atomic uint64_t changes;
};

/* A request, which must stay valid until on_done. */
struct restore_order {
	/* The source: a completed upload; or a backup ID, "latest", an absolute
	 * path or an s3:// URL; or, if both are NULL, this node's archive. */
	const char *upload;
	const char *from;
	struct archive_target target;
	const char *tenant; /* NULL for all that the source covers */
	const char *prefix; /* a path, or NULL for all; requires tenant */
	enum undo_policy policy;
	/* The ID of a backup that may take the place of the history for what is
	 * overwritten, and its only tenant. Each may be NULL. */
	const char *saved, *saved_tenant;
	uint64_t saved_revision;
	bool is_dry_run;
	struct cmd_caller caller;
	struct tally_bytes idem;           /* idempotency key; may be empty */
	struct tally_buf *out;             /* receives the JSON result */
	struct restore_progress *progress; /* set by restore_submit */
	/* revision is that of the restore, or 0 if nothing has changed. */
	void (*on_done)(struct restore_order *o, int err, uint64_t revision,
	    const char *reason);
};

/* Start a restore. Fails with TALLY_EEXIST if this node is running one. */
int restore_submit(struct host *h, struct restore_order *o,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append the progress of this node's restore as JSON. */
void restore_status(struct host *h, struct tally_buf *out);

/* A piece of a backup file, which must stay valid until on_done. */
struct restore_piece {
	const char *upload; /* a name chosen by the client */
	uint64_t offset;    /* 0 replaces any earlier upload */
	struct tally_bytes data;
	void (*on_done)(struct restore_piece *p, int err, const char *reason);
};

/* Append to the upload. Fails with TALLY_ERANGE if the piece leaves a hole. */
int restore_upload(struct host *h, struct restore_piece *p,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
