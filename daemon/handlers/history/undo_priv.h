/* SPDX-License-Identifier: Apache-2.0
 *
 * The state and the steps of the job in undo.h. Job threads only.
 */
#ifndef TALLY_DAEMON_HANDLERS_HISTORY_UNDO_PRIV_H
#define TALLY_DAEMON_HANDLERS_HISTORY_UNDO_PRIV_H

#include "daemon/handlers/history/undo.h"
#include "daemon/recovery/restore.h"
#include "daemon/recovery/undo_expired.h"
#include "daemon/recovery/undo_guard.h"
#include "daemon/recovery/undo_preview.h"

struct run {
	struct undo *undo;
	struct cmd *cmd;
	struct tally_errmsg *msg;
	struct store_txn *txn;
	struct tally_buf points; /* as the client has given them */
	/* Of a revert: what replaces the members of the command. */
	struct tally_buf ranges, author;
	struct tally_buf edits; /* struct edit_name, of those in the ranges */
	struct undo_doubt doubt;
	struct tally_bytes given_author;

	char tenant[TALLY_TENANT_MAX + 1]; /* that the client has named */

	/* Of a revert. */
	struct undo_expired expired;
	struct cmd_result unfinished; /* the record from which it resumes */
	struct undo_summary totals;   /* of its batches so far */

	struct restore_facts facts;
	struct undo_preview preview;
	int refusal; /* of the preview */
	bool has_items;
	bool is_retry;          /* of a request whose result is saved */
	uint64_t first;         /* revision of the tenant's window */
	struct tally_buf blobs; /* each a stage item: its path and chunks */
	struct tally_buf
	    rebuilt; /* each a tenant's name and an item of CMD_CHUNKS */
};

/* --- undo_job.c */

/* Have a majority store the chunks of the preview's blobs, and set the epoch of
 * r->cmd. */
int undo_store_chunks(struct run *r) TALLY_MUST_CHECK;
/* Like job_undo, but at the pace of the client's tenant. */
int undo_send(struct run *r, const struct cmd *cmd, bool needs_space,
    struct undo_summary *out, uint64_t *out_revision) TALLY_MUST_CHECK;

/* --- undo_batches.c */

/* If the request repeats an unfinished revert, give r->cmd the selection and
 * the base of that, and set r->totals. Fails if it may mean something else.
 * r->cmd->undo.first must be what the request selects now. */
int undo_resume(struct run *r, uint32_t tenant) TALLY_MUST_CHECK;
/* Apply the batches of the preview, and replace its summary with their totals.
 * r->undo->revision is that of the last one, even after a failure. */
int undo_run_batches(struct run *r) TALLY_MUST_CHECK;

#endif
