// SPDX-License-Identifier: Apache-2.0
/* The commands of `tally apply`, which replaces a tree under one revision.
 *
 * The client reads the tree with its digest, and sends the differences as the
 * items of wire/stage.h. Those that do not fit in the commit precede it as
 * numbered *parts*, which are stored in STORE_STAGE under a header:
 *
 *     absent -> staged (part 0, 1, ...) -> committed, discarded or expired
 *
 * The commit is planned like a restore; see undo.h. Invariants:
 *
 * 1. A commit has all parts or is refused. Each command states how many parts
 *    precede it, so an expired upload cannot be continued.
 * 2. A commit is refused if any record at or below the prefix has changed.
 * 3. Rights are checked only by the commit, against the state that it changes.
 *    The proposer derives the ID from the caller, so no other can use it.
 * 4. Parts are bounded by the limits below, by the tenant's quota and by
 *    max_store_bytes, and they retain their chunks. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include "base/clock.h"

/* These limits affect the replicated state and must be equal on all nodes. */
enum {
	TREES_MAX = 256,
	TREES_PER_TENANT_MAX = 32,
	PARTS_MAX = 1 << 16,
	TENANT_BYTES_MAX = 2 * UNDO_TREE_BYTES_MAX,
	TOTAL_BYTES_MAX = 4 * UNDO_TREE_BYTES_MAX,
	IDLE_MS = 15 * 60 * 1000,
};

static const struct tally_bytes none = {NULL, 0};

static int refuse(struct cmd_result *r, struct undo_summary *s)
{
	undo_summary_encode(s, &r->data);
	return r->data.err ? TALLY_ENOMEM : TALLY_ECOMPARE;
}

static int refuse_for(struct cmd_result *r, enum undo_problem problem)
{
	return refuse(r, &(struct undo_summary){.n[UNDO_F_PROBLEM] = problem});
}

/* --- the staging area */

/* What is staged in one tenant, and in all of them. */
struct census {
	uint32_t tenant;
	uint64_t trees, bytes, charge;
	uint64_t all_trees, all_bytes;
	struct stage_tree oldest; /* the next to expire */
	struct stage_tree own;    /* any of the tenant's */
};

static void census_add(struct census *n, const struct stage_tree *tree)
{
	if (!n->all_trees++ || tree->expires_at_ms < n->oldest.expires_at_ms)
		n->oldest = *tree;
	n->all_bytes += tree->bytes;
	if (tree->tenant != n->tenant)
		return;
	n->own = *tree;
	n->trees++;
	n->bytes += tree->bytes;
	n->charge += tree->charge;
}

static int census_take(struct store_txn *t, uint32_t tenant, struct census *out)
{
	const uint8_t tag = STAGE_TAG_TREE;
	struct tally_bytes key, raw;
	struct stage_tree tree;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_STAGE, &it);

	*out = (struct census){.tenant = tenant};
	if (err)
		return err;
	store_iter_limit(it, tally_bytes(&tag, 1));
	for (err = store_iter_seek(it, tally_bytes(&tag, 1), &key, &raw);
	     !err && !(err = stage_tree_decode(raw, &tree));
	     err = store_iter_next(it, &key, &raw))
		census_add(out, &tree);
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Get the header of op's upload, which has no parts if there is none. */
static int tree_get(
    struct fsm_ctx *c, const struct cmd *op, struct stage_tree *out)
{
	uint8_t key[STAGE_KEY_MAX];
	struct tally_bytes raw;
	int err = store_get(
	    c->txn, STORE_STAGE, stage_tree_key(key, op->session), &raw);

	*out = (struct stage_tree){
	    .id = op->session, .tenant = c->tenant.id, .space = c->space};
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return stage_tree_decode(raw, out);
}

static int tree_drop(struct store_txn *t, const struct stage_tree *tree)
{
	uint8_t key[STAGE_KEY_MAX];
	int err = 0;

	for (uint32_t n = 0; !err && n < tree->parts; n++)
		err = store_del(
		    t, STORE_STAGE, stage_part_key(key, tree, n), none);
	if (!err && tree->parts)
		err = store_del(
		    t, STORE_STAGE, stage_tree_key(key, tree->id), none);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

int fsm_tree_expire(struct store_txn *t, int64_t now_ms)
{
	struct census n;
	int err = census_take(t, 0, &n);

	return err || n.oldest.expires_at_ms > now_ms ? err
						      : tree_drop(t, &n.oldest);
}

int fsm_tree_purge(struct fsm_ctx *c)
{
	struct census n;
	const int err = census_take(c->txn, c->tenant.id, &n);

	return err       ? err
	       : n.trees ? tree_drop(c->txn, &n.own)
			 : TALLY_ENOTFOUND;
}

/* --- commands */

/* Validate op, and get what its items would add to the tenant's usage. */
static int check_command(
    struct fsm_ctx *c, const struct cmd *op, uint64_t *out_charge)
{
	struct tally_reader in = tally_reader(op->value.p, op->value.len);
	struct tally_bytes path, record;
	struct entry e;

	*out_charge = 0;
	if ((c->space != TALLY_SPACE_KEYS && c->space != TALLY_SPACE_BLOBS) ||
	    tally_path_check(op->key))
		return TALLY_EINVAL;
	while (in.left) {
		if (!stage_item_take(&in, c->space, &path, &record))
			return TALLY_EINVAL;
		if (record.len && !entry_decode(record, &e))
			*out_charge += entry_charge(path.len, &e);
	}
	return fsm_tenant_create(c);
}

/* Validate op, and get the upload that it continues. */
static int tree_continue(struct fsm_ctx *c, const struct cmd *op,
    struct stage_tree *out, uint64_t *out_charge, struct cmd_result *r)
{
	int err = check_command(c, op, out_charge);

	if (err || (err = tree_get(c, op, out)))
		return err;
	if (out->parts != op->size || out->tenant != c->tenant.id ||
	    out->space != c->space)
		return refuse_for(r, UNDO_UNSTAGED);
	return 0;
}

/* Check that a tree may gain a part of op's size and with this charge. */
static int check_limits(struct fsm_ctx *c, const struct cmd *op,
    const struct stage_tree *tree, uint64_t charge, struct cmd_result *r)
{
	const uint64_t len = op->value.len, quota = c->tenant.max[QUOTA_BYTES];
	struct census n;
	int err = census_take(c->txn, c->tenant.id, &n);

	if (err)
		return err;
	if (tree->bytes + len > UNDO_TREE_BYTES_MAX || tree->parts >= PARTS_MAX)
		return refuse_for(r, UNDO_TOO_LARGE);
	if (n.bytes + len > TENANT_BYTES_MAX ||
	    n.all_bytes + len > TOTAL_BYTES_MAX ||
	    (!tree->parts &&
		(n.trees >= TREES_PER_TENANT_MAX || n.all_trees >= TREES_MAX)))
		return refuse_for(r, UNDO_STAGING_FULL);
	if (charge && quota && n.charge + charge > quota)
		return refuse(r,
		    &(struct undo_summary){.n[UNDO_F_PROBLEM] = UNDO_OVER_QUOTA,
			.n[UNDO_F_NEEDED] = n.charge + charge,
			.n[UNDO_F_LIMIT] = quota});
	/* A full store admits removals. */
	return fsm_afford(c, (struct cmd_effect){.writes = len,
				 .grows = charge ? n.all_bytes + len : 0});
}

int fsm_op_tree_stage(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_buf *header = &c->fsm->record;
	uint8_t key[STAGE_KEY_MAX];
	struct stage_tree tree;
	uint64_t charge;
	int err = tree_continue(c, op, &tree, &charge, r);

	if (!err)
		err = check_limits(c, op, &tree, charge, r);
	if (err)
		return err;
	c->fsm->meter.writes += op->value.len + 2 * EFFECT_PUT_BYTES;
	err = store_put(c->txn, STORE_STAGE,
	    stage_part_key(key, &tree, tree.parts++), op->value, none);
	tree.bytes += op->value.len;
	tree.charge += charge;
	tree.expires_at_ms = c->latest_ns / NS_PER_MS + IDLE_MS;
	tally_buf_reset(header);
	stage_tree_encode(&tree, header);
	if (err || header->err)
		return err ? err : TALLY_ENOMEM;
	return store_put(c->txn, STORE_STAGE, stage_tree_key(key, tree.id),
	    tally_buf_bytes(header), none);
}

int fsm_op_tree_discard(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct stage_tree tree;
	int err = tree_get(c, op, &tree);

	(void)r;
	return err ? err : tree_drop(c->txn, &tree);
}

/* Collect the items of the parts and of op, with their attributes completed. */
static int collect(struct fsm_ctx *c, const struct cmd *op,
    const struct stage_tree *tree, struct tally_buf *out)
{
	uint8_t key[STAGE_KEY_MAX];
	struct tally_bytes part;
	int err = 0;

	for (uint32_t n = 0; !err && n < tree->parts; n++) {
		err = store_get(
		    c->txn, STORE_STAGE, stage_part_key(key, tree, n), &part);
		if (err)
			return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
		err = undo_tree_complete(c, op, part, out);
	}
	return err ? err : undo_tree_complete(c, op, op->value, out);
}

int fsm_op_tree_commit(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	enum undo_problem problem = UNDO_OK;
	struct cmd whole = *op;
	struct stage_tree tree;
	struct tally_buf items;
	uint64_t charge;
	int err = tree_continue(c, op, &tree, &charge, r);

	if (!err)
		err = undo_tree_check(c, op, &problem);
	if (err || problem)
		return err ? err : refuse_for(r, problem);
	tally_buf_init(&items, EFFECT_COMMAND_MAX);
	err = collect(c, op, &tree, &items);
	whole.value = tally_buf_bytes(&items);
	/* As with any write, the history need not retain what is replaced. */
	whole.version = UINT64_MAX;
	whole.number = UNDO_REFUSE;
	if (err == TALLY_ETOOBIG)
		err = refuse_for(r, UNDO_TOO_LARGE);
	else if (!err)
		err = fsm_undo(c, &whole, r, NULL);
	tally_buf_fini(&items);
	return err ? err : tree_drop(c->txn, &tree);
}
