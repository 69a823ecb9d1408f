// SPDX-License-Identifier: Apache-2.0
/* The steps of a revert that runs in batches; see fsm/undo/undo.h. */
#include <config.h>

#include "daemon/handlers/history/undo_priv.h"

#include <inttypes.h>
#include <sys/param.h>

#include "daemon/recovery/job_command.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/history/history_edit.h"

/* --- resuming */

static bool is_path_alone(const struct undo *u)
{
	return u->selects_edits && !u->revisions;
}

/* Fail with TALLY_ECOMPARE unless the unfinished revert is the latest edit in
 * the scope of the request. In all tenants, there is no such thing. */
static int check_latest(struct run *r, uint32_t tenant)
{
	const struct edit_scope scope = {
	    .tenant = tenant, .path = r->cmd->key, .space = undo_space(r->cmd)};
	struct history_change c = {0};
	struct edit_reader found;
	int err;

	if (!tenant)
		return TALLY_ECOMPARE;
	err = edit_find_latest(r->txn, &scope, &found);
	if (!err)
		err = history_change_seek(r->txn, tenant,
		    (struct history_id){found.edit.last, 0}, &c);
	edit_reader_fini(&found);
	if (err)
		return err;
	return c.command == CMD_REVERT &&
		       c.first_batch == r->totals.n[UNDO_F_FIRST_BATCH]
		   ? 0
		   : TALLY_ECOMPARE;
}

/* Fail if the client could mean either the unfinished revert or later changes.
 * A path alone selects its latest edit, and a relative time moves. */
static int check_unambiguous(
    struct run *r, uint32_t tenant, const struct cmd_undo *saved)
{
	const uint64_t first_batch = r->totals.n[UNDO_F_FIRST_BATCH];
	const bool has_moved = r->cmd->undo.first > saved->last;
	int err;

	if (r->cmd->idem.len &&
	    tally_bytes_eq(r->cmd->idem, saved->batch.request))
		return 0;
	if (!has_moved && !is_path_alone(r->undo))
		return 0;
	err = check_latest(r, tenant);
	if (err != TALLY_ECOMPARE)
		return err;
	if (has_moved)
		return tally_fail(r->msg, err,
		    "your revert with these arguments that began at revision %" PRIu64
		    " is unfinished, but that time now selects only later changes; "
		    "finish it with `--since %" PRIu64 " --until %" PRIu64
		    "`, or undo the later changes with --since %" PRIu64,
		    first_batch, saved->first - 1, saved->last,
		    r->cmd->undo.first - 1);
	return tally_fail(r->msg, err,
	    "your revert of this path that began at revision %" PRIu64
	    " is unfinished, and other edits have followed; "
	    "name the edit to undo, which `tally history PATH` lists",
	    first_batch);
}

int undo_resume(struct run *r, uint32_t tenant)
{
	struct cmd_undo *u = &r->cmd->undo;
	struct cmd saved;
	int err = undo_unfinished_get(r->txn, r->cmd, is_path_alone(r->undo),
	    cluster_clock_ns(), &r->unfinished, &saved);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (u->omits_keys != saved.undo.omits_keys ||
	    u->omits_blobs != saved.undo.omits_blobs)
		return 0;
	err = undo_summary_decode(saved.undo.batch.totals, &r->totals);
	if (!err)
		err = check_unambiguous(r, tenant, &saved.undo);
	if (err)
		return err;
	u->first = saved.undo.first;
	u->last = saved.undo.last;
	u->ranges = saved.undo.ranges;
	u->author = saved.undo.author;
	u->batch.base = saved.undo.batch.base;
	u->batch.first = r->totals.n[UNDO_F_FIRST_BATCH];
	return 0;
}

/* --- running */

/* Send a batch, and add its result to r->totals. */
static int send_batch(struct run *r, struct cmd cmd, const struct undo_batch *b)
{
	struct tally_buf totals = tally_buf(SIZE_MAX);
	struct undo_summary result;
	uint64_t unused;
	int err;

	undo_summary_encode(&r->totals, &totals);
	cmd.undo.batch.totals = tally_buf_bytes(&totals);
	cmd.undo.batch.first = r->totals.n[UNDO_F_FIRST_BATCH];
	cmd.undo.planned_writes = b->writes;
	cmd.chunk_epoch = b->has_blobs ? r->cmd->chunk_epoch : 0;
	/* Only the whole revert has a result that a retry may be given. */
	if (cmd.undo.batch.has_more)
		cmd.idem.len = 0;
	err = totals.err ? totals.err
			 : undo_send(r, &cmd, b->grows, &result, &unused);
	if (!err)
		r->totals = result;
	tally_buf_fini(&totals);
	return err;
}

/* Likewise. If chunks were collected meanwhile, store them again first. */
static int run_batch(struct run *r, struct cmd cmd, const struct undo_batch *b)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + JOB_PATIENCE_MS;
	int err;

	if (r->undo->is_abandoned)
		return tally_fail(r->msg, TALLY_EINTR, "the client has left");
	while ((err = send_batch(r, cmd, b)) == TALLY_EAGAIN && b->has_blobs &&
	       job_pause(&r->undo->job, deadline_ms) &&
	       !(err = undo_store_chunks(r)))
		;
	return err;
}

/* Explain a failure that follows some batches. */
static int explain_stop(struct run *r, int err)
{
	const bool is_unavailable = err == TALLY_EUNKNOWN ||
				    err == TALLY_ENOQUORUM ||
				    err == TALLY_EAGAIN || err == TALLY_EBUSY;
	struct tally_buf undo = tally_buf(SIZE_MAX);

	if (is_unavailable || !*r->msg->text)
		(void)tally_fail(r->msg, err, "%s", tally_err_text(err));
	undo_format(r->cmd, &r->totals, r->undo->revision, NULL, &undo);
	tally_fail_prefix(r->msg,
	    "stopped after %" PRIu64
	    " entries (the same command continues%s%.*s%s)",
	    undo_changes(&r->totals), undo.len ? ", and `" : "", (int)undo.len,
	    undo.len ? (const char *)undo.p : "",
	    undo.len ? "` undoes them" : "");
	tally_buf_fini(&undo);
	return is_unavailable ? TALLY_EUNKNOWN : err;
}

int undo_run_batches(struct run *r)
{
	const struct undo_preview *v = &r->preview;
	const struct undo_batch *all = (const void *)v->batches.p;
	const size_t count = v->batches.len / sizeof(*all);
	struct undo *u = r->undo;
	struct cmd cmd = *r->cmd;
	/* The totals of earlier requests must not pass for a success. */
	const bool is_overtaken = cmd.undo.batch.base &&
				  !undo_changes(&v->summary) &&
				  v->summary.n[UNDO_F_CONFLICTS];
	int err = 0;

	if (!cmd.undo.batch.base)
		cmd.undo.batch.base = v->revision;
	cmd.undo.batch.planned = v->revision;
	cmd.undo.last = MIN(cmd.undo.last, cmd.undo.batch.base);
	cmd.undo.batch.request = cmd.idem;
	r->totals.n[UNDO_F_CONFLICTS] = v->summary.n[UNDO_F_CONFLICTS];
	r->totals.n[UNDO_F_EXPIRED] = v->summary.n[UNDO_F_EXPIRED];
	r->totals.n[UNDO_F_CONFLICT] = UNDO_NO_CONFLICT;
	u->job.progress.total =
	    undo_changes(&r->totals) + undo_changes(&v->summary);
	for (size_t i = 0; !err && i < count; i++) {
		const size_t start = i ? all[i - 1].end : 0;

		cmd.undo.batch.items = tally_bytes(
		    start ? v->batch_items.p + start : v->batch_items.p,
		    all[i].end - start);
		cmd.undo.batch.has_more = i + 1 < count;
		err = run_batch(r, cmd, &all[i]);
		u->job.progress.done = undo_changes(&r->totals);
	}
	r->preview.summary = r->totals;
	u->revision = r->totals.n[UNDO_F_LAST_BATCH];
	if (err && (u->revision || (err == TALLY_EUNKNOWN && count > 1)))
		return explain_stop(r, err);
	if (!err && is_overtaken && cmd.undo.policy != UNDO_SKIP)
		return tally_fail(r->msg, TALLY_ECOMPARE,
		    "the unfinished revert has ended without further changes, because all that remained has a conflict by now; "
		    "the same command now begins a new one, so preview it first");
	return err;
}
