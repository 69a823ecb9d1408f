// SPDX-License-Identifier: Apache-2.0
/* Proposes commands from a job's thread, and waits for their results. */
#include <config.h>

#include "daemon/recovery/job_command.h"

#include <sodium.h>
#include <stdlib.h>

#include "base/mem.h"
#include "daemon/consensus/budget.h"
#include "daemon/recovery/undo_report.h"
#include "daemon/service/pace.h"

enum { PAUSE_MS = 20, STOP_POLL_MS = 1000 };

/* Shared with the API thread, because a job that is cancelled stops waiting. */
struct command_call {
	struct proposal proposal;
	struct pace_ticket ticket;
	struct completion done;
	atomic_uint refs;
};

static void call_unref(struct command_call *c)
{
	if (atomic_fetch_sub(&c->refs, 1) > 1)
		return;
	host_proposal_fini(&c->proposal);
	free(c);
}

static void on_result(struct proposal *p)
{
	struct command_call *c = list_of(p, struct command_call, proposal);

	completion_signal(&c->done);
	call_unref(c);
}

/* Propose cmd and wait. Returns a failure to replicate it; a refusal is in
 * out->err. */
static int propose_once(struct job *j, const struct cmd *cmd, unsigned flags,
    struct cmd_result *out, struct tally_errmsg *msg)
{
	struct command_call *c = tally_new(struct command_call);
	bool is_done = false;
	int err;

	c->refs = 2;
	c->proposal.on_done = on_result;
	c->proposal.grows = flags & JOB_NEEDS_SPACE;
	if (flags & JOB_IS_PACED)
		err = pace_post(job_host(j), cmd, &c->proposal, &c->ticket);
	else
		err = host_propose(job_host(j), cmd, &c->proposal);
	if (err)
		c->refs = 1;
	while (!err && !is_done) {
		is_done = completion_wait_ms(&c->done, STOP_POLL_MS);
		if (!is_done && job_is_cancelled(&j->progress))
			err = TALLY_EUNKNOWN;
	}
	if (is_done && !(err = c->proposal.err)) {
		*out = c->proposal.result;
		cmd_result_init(&c->proposal.result);
	}
	if (err == TALLY_EFULL)
		(void)budget_explain(&c->proposal, msg);
	call_unref(c);
	return err;
}

bool job_pause(struct job *j, tally_msec deadline_ms)
{
	return tally_clock_mono_ms() < deadline_ms &&
	       job_sleep(&j->progress, PAUSE_MS);
}

int job_execute(struct job *j, const struct cmd *cmd, unsigned flags,
    struct cmd_result *out, struct tally_errmsg *msg)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + JOB_PATIENCE_MS;
	bool is_unknown = false;
	int err;

	cmd_result_init(out);
	err = host_check_writable(job_host(j), msg);
	if (err)
		return err;
	do {
		err = propose_once(j, cmd, flags, out, msg);
		is_unknown |= err == TALLY_EUNKNOWN;
	} while ((err == TALLY_EUNKNOWN || err == TALLY_ENOQUORUM ||
		     err == TALLY_EBUSY) &&
		 job_pause(j, deadline_ms));
	if (err)
		return is_unknown ? TALLY_EUNKNOWN : err;
	return out->err;
}

int job_undo(struct job *j, const struct cmd *cmd, unsigned flags,
    struct undo_summary *out, uint64_t *out_revision, struct tally_errmsg *msg)
{
	struct cmd keyed = *cmd;
	struct cmd_result result;
	uint8_t key[16];
	int err;

	randombytes_buf(key, sizeof(key));
	if (!keyed.idem.len)
		keyed.idem = tally_bytes(key, sizeof(key));
	err = job_execute(j, &keyed, flags, &result, msg);
	*out = (struct undo_summary){0};
	*out_revision = !err && result.changed ? result.revision : 0;
	if ((!err || err == TALLY_ECOMPARE) &&
	    undo_summary_decode(tally_buf_bytes(&result.data), out))
		err = TALLY_EUNKNOWN;
	/* The last batch of a revert may have had nothing to change. */
	if (!err && out->n[UNDO_F_LAST_BATCH])
		*out_revision = out->n[UNDO_F_LAST_BATCH];
	cmd_result_fini(&result);
	if (err == TALLY_ECOMPARE)
		return undo_explain(cmd, out, msg);
	if (err == TALLY_EINVAL)
		return tally_fail(msg, err,
		    "this Idempotency-Key was used for a different request");
	if (err == TALLY_EUNKNOWN)
		return tally_fail(msg, err,
		    "no quorum has responded, and the change was applied either completely or not at all; "
		    "see `tally history`");
	return err;
}
