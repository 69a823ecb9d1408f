/* SPDX-License-Identifier: Apache-2.0
 *
 * The preview of a revert or restore, whatever its source. It runs the state
 * machine's planner (fsm/undo/undo.h) on a read transaction. A dry run reports
 * the preview, and a real run begins with the same one, so that both reach the
 * same verdict. Job threads only.
 */
#ifndef TALLY_DAEMON_RECOVERY_UNDO_PREVIEW_H
#define TALLY_DAEMON_RECOVERY_UNDO_PREVIEW_H

#include "daemon/recovery/undo_report.h"
#include "daemon/service/host.h"

/* It must not be moved. */
struct undo_preview {
	const struct cmd *cmd;
	bool is_dry_run;
	/* The recovery point that names the tenants with DIFF_NEW_TENANT. */
	struct store_txn *point;
	uint64_t pending_bytes; /* see struct undo_opts */

	/* The caller replaces this with the result of the command. */
	struct undo_summary summary;
	bool needs_space;  /* a full store or disk does not admit the command */
	uint64_t writes;   /* see cmd_undo.planned_writes */
	uint64_t revision; /* of the state that was planned */
	uint64_t disk_bytes;    /* that the history may gain on this node */
	uint64_t history_bytes; /* these three are those of the plan */
	struct tally_buf batches, batch_items;
	struct undo_list changes, conflicts, gaps;
	struct tally_errmsg lock_warning; /* may be empty */

	uint32_t named; /* the tenant whose name is cached */
	struct tally_bytes name;
};

void undo_preview_init(
    struct undo_preview *v, const struct cmd *cmd, bool is_dry_run);
void undo_preview_fini(struct undo_preview *v);

/* Plan the command on t, once, and list the result. Returns like
 * undo_plan_make. The caller calls undo_plan_fini in any case. */
int undo_preview_make(struct undo_preview *v, struct host *h,
    struct store_txn *t, struct undo_plan *out) TALLY_MUST_CHECK;
/* Set v->lock_warning if others hold locks in a tenant that the plan changes. A
 * lock can protect any file, so all of them count. Returns a store error. */
int undo_preview_check_locks(struct undo_preview *v, struct store_txn *t,
    const struct undo_plan *p) TALLY_MUST_CHECK;
/* Set v->name to the name of a tenant in the plan. It is valid as long as t. */
int undo_preview_name(
    struct undo_preview *v, struct store_txn *t, uint32_t id) TALLY_MUST_CHECK;

/* Add the outcome to an open object; revision and saved are as for
 * undo_put_result. refusal explains the summary's problem, if it has one. */
void undo_preview_put(struct undo_preview *v, uint64_t revision,
    const char *saved, const char *refusal, struct json_writer *out);

#endif
