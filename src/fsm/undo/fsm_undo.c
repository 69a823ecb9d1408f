// SPDX-License-Identifier: Apache-2.0
/* Applies the plan of a revert or restore, or of a batch, under one revision;
 * see undo.h. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <string.h>

#include "base/clock.h"

/* --- targets
 *
 * The history derives a target from the current state: a delta needs the
 * current value, and a renamed blob needs the chunks at its new path. Applying
 * removes these, and does not always retain them. All such targets are
 * therefore copied before the first write. The plan's effect bounds their size.
 * Staged targets are complete, and need no copy. */

static bool is_stored(const struct undo_item *i)
{
	return undo_applies(i) && i->kind_wanted;
}

/* Append the targets to out, each as le32 length and record. The proposer has
 * stored the chunks of its preview, which may be outdated,
 * so check them too. */
static int targets_copy(
    struct fsm_ctx *c, struct undo_plan *p, struct tally_buf *out)
{
	int err = 0;

	if (undo_is_staged(p))
		return 0;
	for (struct undo_item *i = p->items; !err && i < p->items + p->count;
	     i++) {
		struct entry wanted;

		if (!is_stored(i) || (err = undo_target(p, i, &wanted)))
			continue;
		tally_buf_le32(out, (uint32_t)entry_len(&wanted));
		entry_encode(&wanted, out);
		err = out->err;
		if (!err && wanted.is_blob)
			err =
			    fsm_chunks_check_stored(c, undo_tenant(i), &wanted);
	}
	return err == TALLY_ENOTFOUND ? undo_refuse(p, UNDO_UNSTORED) : err;
}

/* Get the target of i, which is the next item to be stored. */
static int targets_take(struct undo_plan *p, const struct undo_item *i,
    struct tally_reader *copies, struct entry *out)
{
	return undo_is_staged(p)
		   ? undo_target(p, i, out)
		   : entry_decode(rd_bytes(copies, rd_le32(copies)), out);
}

/* --- applying */

/* Switch c to an item. The plan has checked the quota as a whole, so the tenant
 * gets none. */
static int enter(
    struct fsm_ctx *c, const struct undo_plan *p, const struct undo_item *i)
{
	const struct undo_item *to = undo_at(p, i->to);
	int err = 0;

	if (c->tenant.id != undo_tenant(i)) {
		err = fsm_usage_flush(c);
		c->usage_loaded = false;
	}
	c->space = (enum tally_space)i->key.p[0];
	c->tenant = (struct fsm_tenant){.id = undo_tenant(i)};
	c->moved_to = to && undo_applies(to) ? entry_key_path(to->key)
					     : tally_bytes(NULL, 0);
	return err;
}

static int remove_unwanted(
    struct fsm_ctx *c, const struct undo_plan *p, const struct undo_item *i)
{
	const struct tally_bytes path = entry_key_path(i->key);
	struct fsm_entry cur;
	int err;

	if (!undo_applies(i) || !i->kind_now || undo_is_in_place(i))
		return 0;
	err = enter(c, p, i);
	if (err || (err = fsm_load(c, path, &cur)))
		return err;
	if (i->flags & UNDO_IMPLIED)
		return fsm_remove(c, path, &cur, FSM_CHANGE_ATTR);
	if (i->kind_now == TALLY_KIND_DIR)
		return fsm_remove(c, path, &cur, FSM_CHANGE_RMDIR);
	return fsm_remove(c, path, &cur, FSM_CHANGE_DELETE);
}

/* The journal receives a tenant with its first entry; see fsm_store. */
static int name_tenant(struct fsm_ctx *c, uint8_t buf[TALLY_TENANT_MAX])
{
	struct tally_bytes name;
	int err = query_tenant_name(c->txn, c->tenant.id, &name);

	if (err || name.len > TALLY_TENANT_MAX)
		return fsm_is_local(err) ? err : TALLY_ECORRUPT;
	c->tenant_name = tally_bytes(memcpy(buf, name.p, name.len), name.len);
	return 0;
}

/* An entry that exists retains its inode number, and so its locks and open
 * descriptors. Any other gets a new number, since its old one may be in use,
 * unless it is to be another name of a file. */
static int store_wanted(struct fsm_ctx *c, struct undo_plan *p,
    const struct undo_item *i, struct tally_reader *targets)
{
	const struct tally_bytes path = entry_key_path(i->key);
	enum fsm_change_kind kind = FSM_CHANGE_SET;
	uint64_t *host = i->flags & UNDO_LINKED ? undo_link_host(p, i) : NULL;
	bool was_visible = i->kind_now == TALLY_KIND_DIR || !path.len;
	struct cmd_result unused;
	struct fsm_entry cur;
	struct entry wanted;
	int err = targets_take(p, i, targets, &wanted);

	if (!err)
		err = fsm_load(c, path, &cur);
	if (!err && !was_visible && wanted.kind == TALLY_KIND_DIR)
		err = fsm_has_children(c, path, &was_visible);
	if (err)
		return err;
	if (wanted.kind == TALLY_KIND_DIR)
		kind = was_visible ? FSM_CHANGE_ATTR : FSM_CHANGE_MKDIR;
	else if (wanted.kind == TALLY_KIND_SYMLINK)
		kind = FSM_CHANGE_SYMLINK;
	if (!cur.exists)
		c->moved_to.len = 0;
	wanted.ino = host ? *host : cur.e.ino;
	wanted.links = cur.e.links;
	wanted.create_revision = cur.e.create_revision;
	wanted.generation = cur.e.generation;
	if (cur.exists && !tally_bytes_eq(wanted.value, cur.e.value))
		fsm_mark_replaced(&wanted);
	err = fsm_store(c, path, &cur, &wanted, kind, &unused);
	if (host)
		*host = wanted.ino;
	return err;
}

static int on_recount(
    struct undo_plan *p, const struct undo_item *i, uint64_t ino, void *arg)
{
	struct fsm_ctx *c = arg;
	int err = enter(c, p, i);

	c->moved_to.len = 0;
	return err ? err : fsm_links_recount(c, ino);
}

static int apply(
    struct fsm_ctx *c, struct undo_plan *p, struct tally_reader targets)
{
	const struct undo_item *const end = p->items + p->count;
	uint8_t name[TALLY_TENANT_MAX];
	uint32_t named = p->scope.tenant;
	int err = 0;

	/* Invariant 10 of undo_plan.c. Otherwise, half of a rename could be
	 * undone, or an entry overwritten that nothing retains. */
	tally_assert(!undo_is_refused(p));
	tally_assert(
	    p->op.undo.policy == UNDO_SKIP || !p->summary.n[UNDO_F_CONFLICTS]);
	c->tenant_name = p->op.tenant;
	c->defers_links = true;
	for (const struct undo_item *i = end; !err && i-- > p->items;)
		err = remove_unwanted(c, p, i);
	for (const struct undo_item *i = p->items; !err && i < end; i++) {
		if (!is_stored(i))
			continue;
		err = enter(c, p, i);
		if (!err && named != c->tenant.id)
			err = name_tenant(c, name);
		named = c->tenant.id;
		if (!err)
			err = store_wanted(c, p, i, &targets);
	}
	/* Invariant 11: a copy that remains would belong to a stored entry. */
	tally_assert(err || !targets.left);
	c->defers_links = false;
	if (!err)
		err = undo_link_each(p, on_recount, c);
	c->tenant_name = p->op.tenant;
	c->moved_to.len = 0;
	if (!err)
		err = fsm_usage_flush(c);
	c->usage_loaded = false;
	/* A refusal would leave the plan half applied. */
	return err && !fsm_is_local(err) ? TALLY_EINTERNAL : err;
}

/* Add the summary of a batch to the totals of the earlier ones. */
static void add_batch(struct undo_summary *totals, const struct undo_summary *s,
    uint64_t revision)
{
	uint64_t *n = totals->n;

	if (s->n[UNDO_F_CONFLICTS] && !n[UNDO_F_CONFLICT]) {
		n[UNDO_F_CONFLICT] = s->n[UNDO_F_CONFLICT];
		n[UNDO_F_SPACE] = s->n[UNDO_F_SPACE];
		totals->path_len = s->path_len;
		memcpy(totals->path, s->path, s->path_len);
	}
	for (int i = UNDO_F_ADDED; i <= UNDO_F_REMOVED; i++)
		n[i] += s->n[i];
	n[UNDO_F_CONFLICTS] += s->n[UNDO_F_CONFLICTS];
	n[UNDO_F_OTHER_TENANTS] += s->n[UNDO_F_OTHER_TENANTS];
	if (!undo_changes(s))
		return;
	if (!n[UNDO_F_FIRST_BATCH]) {
		n[UNDO_F_FIRST_BATCH] = revision;
		n[UNDO_F_IS_RECORDED] = true;
	}
	n[UNDO_F_IS_RECORDED] &= s->n[UNDO_F_IS_RECORDED];
	n[UNDO_F_LAST_BATCH] = revision;
}

/* Put the summary in r. That of a batch, unless refused, has the totals. */
static int put_summary(
    struct fsm_ctx *c, struct undo_plan *p, struct cmd_result *r)
{
	struct undo_summary totals = p->summary;

	if (undo_is_batch(p) && !undo_is_refused(p)) {
		if (undo_summary_decode(p->op.undo.batch.totals, &totals))
			return TALLY_EINVAL;
		add_batch(
		    &totals, &p->summary, store_state(c->txn)->revision + 1);
		c->first_batch = totals.n[UNDO_F_FIRST_BATCH];
	}
	undo_summary_encode(&totals, &r->data);
	return r->data.err ? TALLY_ENOMEM : 0;
}

/* This also serves the commits of fsm_tree.c. The data in r is the summary,
 * even with the refusal TALLY_ECOMPARE. */
int fsm_op_undo(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const struct fsm_tenant tenant = c->tenant;
	struct undo_plan p = {0};
	struct tally_buf targets = tally_buf(SIZE_MAX);
	int err = fsm_history_flush(c);

	if (!err)
		err = undo_plan_make(c->txn, op, c->entry_ns / NS_PER_MS,
		    fsm_history_records_max(c->fsm), &p);
	if (!err && !undo_is_refused(&p))
		err = fsm_afford(c, p.effect);
	if (!err && !undo_is_refused(&p))
		err = targets_copy(c, &p, &targets);
	if (!err)
		err = put_summary(c, &p, r);
	if (!err && undo_is_refused(&p))
		err = TALLY_ECOMPARE;
	c->retained.is_planned = p.summary.n[UNDO_F_IS_RECORDED];
	if (!err && undo_changes(&p.summary))
		err = apply(c, &p, tally_reader(targets.p, targets.len));
	c->tenant = tenant;
	/* A batch that repeats another must not revive a finished revert. */
	if (!err && op->type == CMD_REVERT &&
	    (undo_changes(&p.summary) || !op->undo.batch.has_more))
		err = undo_unfinished_put(c, op, tally_buf_bytes(&r->data));
	tally_buf_fini(&targets);
	undo_plan_fini(&p);
	return err;
}
