/* SPDX-License-Identifier: Apache-2.0
 *
 * Replicated commands for the jobs of a revert or restore. The functions block,
 * and run within the job j, whose arg is the host.
 */
#ifndef TALLY_DAEMON_RECOVERY_JOB_COMMAND_H
#define TALLY_DAEMON_RECOVERY_JOB_COMMAND_H

#include "base/job.h"
#include "daemon/service/host.h"
#include "fsm/undo/undo.h"

enum { JOB_PATIENCE_MS = 60000 }; /* for a quorum, or for this node's store */

enum job_command_flags {
	JOB_NEEDS_SPACE = 1 << 0, /* otherwise a full store or disk admits it */
	JOB_IS_PACED = 1 << 1, /* fails with TALLY_ERATE; see service/pace.h */
};

static inline struct host *job_host(const struct job *j)
{
	return j->arg;
}

/* Pause briefly before a retry, or return false if the job should give up. */
bool job_pause(struct job *j, tally_msec deadline_ms);

/* Execute an idempotent command, retrying through a change of leader. Returns
 * its refusal, a failure to replicate it, or TALLY_EUNKNOWN if an attempt may
 * have been applied without a result. msg, which may be NULL, receives the
 * limit that caused TALLY_EFULL. The caller calls cmd_result_fini in any
 * case. */
int job_execute(struct job *j, const struct cmd *cmd, unsigned flags,
    struct cmd_result *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Execute a command that applies a plan (fsm/undo/undo.h), under a random
 * idempotency key unless it has one. *out_revision is 0 if nothing has changed.
 * A refused plan is explained in msg. */
int job_undo(struct job *j, const struct cmd *cmd, unsigned flags,
    struct undo_summary *out, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
