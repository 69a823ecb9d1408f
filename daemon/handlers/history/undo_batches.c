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

/* A path alone selects its latest edit. Fail unless that is the unfinished
 * revert, since the client could mean either. */
static int check_latest(struct run *r, uint32_t tenant)
{
	const struct edit_scope scope = {
	    .tenant = tenant, .path = r->cmd->key, .space = undo_space(r->cmd)};
	struct history_change c = {0};
	struct edit_reader found;
	int err = edit_find_latest(r->txn, &scope, &found);

	if (!err)
		err = history_change_seek(r->txn, tenant,
		    (struct history_id){found.edit.last, 0}, &c);
	edit_reader_fini(&found);
	if (err || c.first_batch == r->totals.n[UNDO_F_FIRST_BATCH])
		return err;
	return tally_fail(r->msg, TALLY_ECOMPARE,
	    "your revert of this path that began at revision %" PRIu64
	    " is unfinished, and other edits have followed; "
	    "name the edit to undo, which `tally history PATH` lists",
	    r->totals.n[UNDO_F_FIRST_BATCH]);
}

int undo_resume(struct run *r, uint32_t tenant)
{
	struct cmd_undo *u = &r->cmd->undo;
	const bool is_latest = r->undo->selects_edits && !r->undo->revisions;
	struct cmd saved;
	int err = undo_unfinished_get(r->txn, r->cmd, is_latest,
	    cluster_clock_ns(), &r->unfinished, &saved);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (u->omits_keys != saved.undo.omits_keys ||
	    u->omits_blobs != saved.undo.omits_blobs)
		return 0;
	err = undo_summary_decode(saved.undo.batch.totals, &r->totals);
	if (!err && is_latest &&
	    !(r->cmd->idem.len &&
		tally_bytes_eq(r->cmd->idem, saved.undo.batch.request)))
		err = check_latest(r, tenant);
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
	cmd.undo.planned_writes = b->writes;
	cmd.chunk_epoch = b->has_blobs ? r->cmd->chunk_epoch : 0;
	/* Only the whole revert has a result that a retry may be given. */
	if (cmd.undo.batch.has_more)
		cmd.idem.len = 0;
	err = totals.err ? totals.err
			 : job_undo(&r->undo->job, &cmd, b->grows, &result,
			       &unused, r->msg);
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
	return err;
}
