/* SPDX-License-Identifier: Apache-2.0
 *
 * The online restore from a source outside the history. It copies the selected
 * records of a recovery point to a scratch directory, stages the differences
 * through the log, and commits; see fsm/undo/fsm_tree.c. Chunks are fetched
 * one at a time, if the cluster lacks them. API thread only, unless noted.
 */
#ifndef TALLY_DAEMON_RECOVERY_RESTORE_H
#define TALLY_DAEMON_RECOVERY_RESTORE_H

#include "base/job.h"
#include "daemon/service/host.h"
#include "fsm/undo/undo.h"
#include "repo/restore/resolve.h"
#include "repo/restore/restore.h"

/* Must be added after location_service. */
extern const struct service restore_service;

/* A request, which must stay valid until on_done. */
struct restore_order {
	/* The source: a completed upload; or what query selects in a path or
	 * s3:// URL or, if both are NULL, in this cluster's locations. */
	const char *upload;
	const char *location;
	struct repo_query query; /* without a tenant, all that it covers */
	bool allows_plaintext;   /* in an upload or a location */
	const char *warning;     /* from choosing the source; or "" */
	const char *prefix;   /* a path, or NULL for all; requires a tenant */
	struct cmd_undo undo; /* of the commit, without its tree */
	/* The ID of a backup that may take the place of the history for what is
	 * overwritten, and its only tenant. Each may be NULL. */
	const char *saved, *saved_tenant;
	bool accepts_namesakes; /* different tenants of the source's names */
	bool is_dry_run;
	struct cmd_caller caller;
	struct cmd_fence fence;          /* of the commit */
	struct tally_bytes idem;         /* idempotency key; may be empty */
	struct tally_buf *out;           /* receives the JSON result */
	struct tally_errmsg *incomplete; /* see undo_explain_incomplete */
	/* revision is that of the restore, or 0 if nothing has changed. */
	void (*on_done)(struct restore_order *o, int err, uint64_t revision,
	    const char *reason);
};

/* Start a restore. Fails with TALLY_EEXIST if this node is running one. */
int restore_submit(struct host *h, struct restore_order *o,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Add the progress of this node's restore to the open object. */
void restore_status(struct host *h, struct json_writer *w);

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

/* --- For a restore from the history, within its job */

struct restore_scope {
	struct tally_bytes tenant, path; /* each is empty for all */
	bool is_dry_run;
};

/* Call fn for each entry of one namespace in the scope. A nonzero result ends
 * the scan and is returned. */
int restore_scan_scope(struct store_txn *t, enum tally_space space,
    const struct restore_scope *scope, recovery_record_fn fn,
    void *arg) TALLY_MUST_CHECK;
/* Find the chunks that the cluster has lost of the live blobs in the scope, and
 * store those again that the state which query selects refers to. Unless that
 * is a backup, only chunks that are absent or known to be corrupt are found. A
 * failure must not prevent the restore, and so is only noted in facts. */
void restore_repair_query(struct job *j, const struct restore_scope *scope,
    const struct repo_query *query, struct restore_facts *facts);

#endif
