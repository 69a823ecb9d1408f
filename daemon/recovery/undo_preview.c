// SPDX-License-Identifier: Apache-2.0
/* Plans a revert or restore on a read transaction, and reports the outcome. */
#include <config.h>

#include "daemon/recovery/undo_preview.h"

#include <sys/param.h>

#include "base/test_hooks.h"
#include "daemon/consensus/budget.h"
#include "daemon/util/cluster_clock.h"
#include "repo/restore/diff.h"

enum { BATCH_ENTRIES = 1000 };

void undo_preview_init(
    struct undo_preview *v, const struct cmd *cmd, bool is_dry_run)
{
	*v = (struct undo_preview){.cmd = cmd, .is_dry_run = is_dry_run};
	undo_list_init(&v->changes);
	undo_list_init(&v->conflicts);
	undo_list_init(&v->gaps);
	v->gaps.json.limit = SIZE_MAX;
}

void undo_preview_fini(struct undo_preview *v)
{
	tally_buf_fini(&v->batches);
	tally_buf_fini(&v->batch_items);
	tally_buf_fini(&v->changes.json);
	tally_buf_fini(&v->conflicts.json);
	tally_buf_fini(&v->gaps.json);
}

int undo_preview_name(struct undo_preview *v, struct store_txn *t, uint32_t id)
{
	if (v->cmd->tenant.len)
		v->name = v->cmd->tenant;
	if (v->cmd->tenant.len || id == v->named)
		return 0;
	v->named = id;
	return id >= DIFF_NEW_TENANT
		   ? query_tenant_name(v->point, id - DIFF_NEW_TENANT, &v->name)
		   : query_tenant_name(t, id, &v->name);
}

static int list_items(
    struct undo_preview *v, struct store_txn *t, const struct undo_plan *p)
{
	int err = 0;

	for (size_t n = 0; !err && n < p->count; n++) {
		const struct undo_item *i = &p->items[n];

		if ((i->conflict || (i->action && v->is_dry_run)) &&
		    !(err = undo_preview_name(v, t, undo_tenant(i))))
			undo_list_add(i->conflict ? &v->conflicts : &v->changes,
			    v->name, i);
	}
	return err;
}

static int list_gaps(
    struct undo_preview *v, struct store_txn *t, const struct undo_plan *p)
{
	struct tally_reader in = tally_reader(p->gaps.p, p->gaps.len);
	struct history_gap gap;
	int err = 0;

	while (in.left &&
	       !(err = undo_preview_name(v, t, get_be32(rd_bytes(&in, 4).p))) &&
	       history_gap_take(&in, &gap)) {
		json_object(&v->gaps.writer, NULL);
		json_text(&v->gaps.writer, "tenant", v->name);
		json_bytes(&v->gaps.writer, "key", gap.path);
		json_end(&v->gaps.writer);
	}
	return err ? err : v->gaps.json.err;
}

struct holder_search {
	const struct cmd_fence *own;
	uint32_t tenant;
};

static int on_session(const struct lock_session *s, void *arg)
{
	const struct holder_search *search = arg;

	if (s->id == search->own->session || s->id == search->own->job)
		return 0;
	return s->held && s->tenant == search->tenant ? TALLY_ELOCKED : 0;
}

static void warn_of_locks(struct undo_preview *v)
{
	static const char introduction[] =
	    "jobs that hold locks will not notice the restore, and can overwrite it; "
	    "stop or restart those that use these files; see";
	const struct tally_errmsg was = v->lock_warning;

	(void)tally_fail(&v->lock_warning, 0, "%s%s `tally lock list -t %.*s`",
	    was.text, *was.text ? "," : introduction, (int)v->name.len,
	    (const char *)v->name.p);
}

int undo_preview_check_locks(
    struct undo_preview *v, struct store_txn *t, const struct undo_plan *p)
{
	struct holder_search search = {.own = &v->cmd->fence};
	int err = 0;

	for (size_t n = 0; !err && n < p->count; n++) {
		const struct undo_item *i = &p->items[n];

		if (!i->action || undo_tenant(i) == search.tenant)
			continue;
		search.tenant = undo_tenant(i);
		err = query_sessions(t, on_session, &search);
		if (err == TALLY_ELOCKED &&
		    !(err = undo_preview_name(v, t, search.tenant)))
			warn_of_locks(v);
	}
	return err;
}

/* Return true if the leader is known to refuse growth for lack
 * of disk space. */
static bool is_disk_full(struct host *h, const struct node_view *node)
{
	if (node->is_leader)
		return node->disk_full || node->is_quorum_full;
	return cluster_self(h->parts.cluster).is_leader_full;
}

/* Predict the refusals that the leader decides, rather than the plan. It would
 * refuse a batch only after the earlier ones have been applied. */
static void check_space(struct undo_preview *v, struct host *h,
    struct store_txn *t, const struct node_view *node,
    const struct undo_plan *p)
{
	const uint64_t max = h->opts.conf->max_store_bytes;
	const bool is_divided = undo_batches(p) > 1;
	const uint64_t disk_bytes =
	    MAX(p->effect.grows ? p->effect.writes : 0, p->history_records);

	v->needs_space = p->effect.grows > 0;
	if (v->summary.n[UNDO_F_PROBLEM] || (!v->is_dry_run && !is_divided))
		return;
	if (is_divided && disk_bytes > v->disk_bytes)
		v->summary.n[UNDO_F_PROBLEM] = UNDO_DISK_FULL;
	if (!v->needs_space)
		return;
	if (is_disk_full(h, node)) {
		v->summary.n[UNDO_F_PROBLEM] = UNDO_DISK_FULL;
	} else if (store_state(t)->bytes + p->effect.grows > max) {
		v->summary.n[UNDO_F_PROBLEM] = UNDO_STORE_FULL;
		v->summary.n[UNDO_F_LIMIT] = max;
	}
}

int undo_preview_make(struct undo_preview *v, struct host *h,
    struct store_txn *t, struct undo_plan *out)
{
	struct undo_opts opts = {.pending_bytes = v->pending_bytes};
	struct node_view node;
	int err;

	if (v->cmd->type == CMD_REVERT) {
		opts.atomic_entries = tally_batch_entries(UNDO_LARGE_CHANGE);
		opts.batch_entries = tally_batch_entries(BATCH_ENTRIES);
	}
	/* This node's disk stands in for the leader's, so it must not keep the
	 * command from being proposed. */
	node = node_view(h->parts.node);
	v->disk_bytes = budget_retains(node.disk.allowance);
	err = undo_plan_preview(t, v->cmd, cluster_clock_ns() / NS_PER_MS,
	    v->is_dry_run ? v->disk_bytes : UINT64_MAX, opts, out);
	v->revision = store_state(t)->revision;
	/* A plan without changes has counted nothing. */
	v->history_bytes = MAX(out->history_bytes, v->pending_bytes);
	v->summary = out->summary;
	v->writes = out->effect.writes;
	check_space(v, h, t, &node, out);
	v->batches = out->batches;
	v->batch_items = out->batch_items;
	out->batches = out->batch_items = tally_buf(0);
	if (!err)
		err = list_items(v, t, out);
	return err ? err : list_gaps(v, t, out);
}

/* Say whether the plan is atomic, and warn if one of its steps is large. */
static void put_steps(const struct undo_preview *v, struct json_writer *out)
{
	const struct undo_batch *all = (const void *)v->batches.p;
	const size_t count = v->batches.len / sizeof(*all);
	uint64_t largest = count ? 0 : undo_changes(&v->summary);
	uint64_t writes = count ? 0 : v->writes;

	for (size_t i = 0; i < count; i++) {
		largest = MAX(largest, all[i].entries);
		writes = MAX(writes, all[i].writes);
	}
	if (count > 1)
		json_u64(out, "batches", count);
	undo_put_pause(largest, writes, out);
}

void undo_preview_put(struct undo_preview *v, uint64_t revision,
    const char *saved, const char *refusal, struct json_writer *out)
{
	json_bool(out, "dry_run", v->is_dry_run);
	undo_put_result(v->cmd, &v->summary, revision, saved, out);
	if (v->is_dry_run && !v->summary.n[UNDO_F_PROBLEM])
		put_steps(v, out);
	json_bool(out, "truncated",
	    v->changes.is_truncated || v->conflicts.is_truncated);
	if (v->is_dry_run)
		undo_list_put(&v->changes, "changes", out);
	if (v->is_dry_run || v->summary.n[UNDO_F_CONFLICTS])
		undo_list_put(&v->conflicts, "conflicts", out);
	undo_list_put(&v->gaps, "gaps", out);
	if (v->summary.n[UNDO_F_PROBLEM])
		json_str(out, "refusal", refusal);
}
