// SPDX-License-Identifier: Apache-2.0
/* The staging protocol, by which `tally apply` and a restore from a backup or
 * the archive replace a tree under one revision.
 *
 * The proposer reads the tree with its digest, and sends the differences as the
 * items of wire/record/stage.h. They precede the commit as numbered *parts*,
 * which are stored in STORE_STAGE under a header:
 *
 *     absent -> staged (part 0, 1, ...) -> committed, discarded or expired
 *
 * An apply has one tenant and namespace, and its commit carries the last items.
 * The parts of a restore may belong to any. Both commits are planned like a
 * revert; see undo.h. Invariants:
 *
 * 1. A commit has all parts or is refused. Each command states how many parts
 *    precede it, so an expired upload cannot be continued.
 * 2. A commit is refused if any record at or below the prefix has changed.
 *    Ordinary writes therefore need not know of staged trees. Only removals
 *    may be committed without that condition, as the batches of a deletion are.
 * 3. Rights are checked only by the commit, against the state that it changes.
 *    The proposer derives the ID from the caller, so no other can use it.
 * 4. The parts of applies are bounded by the limits below, by the tenant's
 *    quota and by max_store_bytes. A restore must not be held up by these. It
 *    is bounded by EFFECT_COMMAND_MAX, and replaces any other restore.
 * 5. Parts retain their chunks (daemon/blob/references.c). */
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
	/* With a quota, the bytes are also limited to a multiple of it, plus
	 * this for a batch of removals. */
	QUOTA_FACTOR = 4,
	QUOTA_EXTRA_BYTES = 16 << 20,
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
struct staging_usage {
	uint32_t tenant;
	uint64_t trees, bytes, charge;
	uint64_t all_trees, all_bytes;
	struct stage_tree oldest; /* the next to expire */
	struct stage_tree own;    /* any of the tenant's */
};

static void staged_add(struct staging_usage *n, const struct stage_tree *tree)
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

static int staged_take(
    struct store_txn *t, uint32_t tenant, struct staging_usage *out)
{
	const uint8_t tag = STAGE_TAG_TREE;
	struct tally_bytes key, raw;
	struct stage_tree tree;
	struct store_iter *it;
	int err = store_iter_start(
	    t, STORE_STAGE, tally_bytes(&tag, 1), &it, &key, &raw);

	*out = (struct staging_usage){.tenant = tenant};
	for (; !err && !(err = stage_tree_decode(raw, &tree));
	     err = store_iter_next(it, &key, &raw))
		staged_add(out, &tree);
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static bool is_for_restore(const struct cmd *op)
{
	return op->type == CMD_RESTORE_COMMIT ||
	       (op->type == CMD_TREE_STAGE && op->undo.tree.is_for_restore);
}

/* Return the header that op's upload begins with. */
static struct stage_tree tree_new(const struct fsm_ctx *c, const struct cmd *op)
{
	if (is_for_restore(op))
		return (struct stage_tree){.id = op->undo.tree.id};
	return (struct stage_tree){
	    .id = op->undo.tree.id, .tenant = c->tenant.id, .space = c->space};
}

/* Get the header of op's upload, which has no parts if there is none. */
static int tree_get(
    struct fsm_ctx *c, const struct cmd *op, struct stage_tree *out)
{
	uint8_t key[STAGE_KEY_MAX];
	struct tally_bytes raw;
	int err = store_get(
	    c->txn, STORE_STAGE, stage_tree_key(key, op->undo.tree.id), &raw);

	*out = tree_new(c, op);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return stage_tree_decode(raw, out);
}

/* Get the part with the given number, which the header says exists. */
static int part_get(struct store_txn *t, const struct stage_tree *tree,
    uint32_t number, struct stage_part *out, struct tally_bytes *out_items)
{
	uint8_t buf[STAGE_KEY_MAX];
	struct tally_bytes key;
	int err;

	*out = (struct stage_part){
	    .id = tree->id, .number = number, .tenant = tally_bytes_str("")};
	err = store_seek(
	    t, STORE_STAGE, stage_part_key(buf, out), 0, &key, out_items);
	if (!err)
		err = stage_part_decode(key, out);
	return err == TALLY_ENOTFOUND ||
		       (!err && (out->id != tree->id || out->number != number))
		   ? TALLY_ECORRUPT
		   : err;
}

static int tree_drop(struct store_txn *t, const struct stage_tree *tree)
{
	uint8_t key[STAGE_KEY_MAX];
	struct tally_bytes items;
	struct stage_part part;
	int err = 0;

	for (uint32_t n = 0; !err && n < tree->parts; n++)
		if (!(err = part_get(t, tree, n, &part, &items)))
			err = store_del(
			    t, STORE_STAGE, stage_part_key(key, &part), none);
	if (!err && tree->parts)
		err = store_del(
		    t, STORE_STAGE, stage_tree_key(key, tree->id), none);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

int fsm_tree_expire(struct store_txn *t, int64_t now_ms)
{
	struct staging_usage n;
	int err = staged_take(t, 0, &n);

	return err || n.oldest.expires_at_ms > now_ms ? err
						      : tree_drop(t, &n.oldest);
}

int fsm_tree_purge(struct fsm_ctx *c)
{
	struct staging_usage n;
	const int err = staged_take(c->txn, c->tenant.id, &n);

	if (err)
		return err;
	return n.trees ? tree_drop(c->txn, &n.own) : TALLY_ENOTFOUND;
}

/* --- commands */

/* Validate op, and get what its items would add to the tenant's usage. */
static int check_command(
    struct fsm_ctx *c, const struct cmd *op, uint64_t *out_charge)
{
	struct tally_reader in =
	    tally_reader(op->undo.tree.items.p, op->undo.tree.items.len);
	struct tally_bytes path, record;
	struct entry e;

	*out_charge = 0;
	if ((c->space != TALLY_SPACE_KEYS && c->space != TALLY_SPACE_BLOBS) ||
	    (!is_for_restore(op) && tally_path_check(op->key)))
		return TALLY_EINVAL;
	while (in.left) {
		if (!stage_item_take(&in, c->space, &path, &record))
			return TALLY_EINVAL;
		if (record.len && !entry_decode(record, &e))
			*out_charge += entry_charge(path.len, &e);
	}
	return fsm_tenant_create(c);
}

/* Get the upload that op continues. */
static int tree_continue(struct fsm_ctx *c, const struct cmd *op,
    struct stage_tree *out, struct cmd_result *r)
{
	const struct stage_tree own = tree_new(c, op);
	const int err = tree_get(c, op, out);

	if (!err && (out->parts != op->undo.tree.parts ||
			out->tenant != own.tenant || out->space != own.space))
		return refuse_for(r, UNDO_UNSTAGED);
	return err;
}

/* Check that an apply may gain a part of op's size and with this charge. */
static int check_limits(struct fsm_ctx *c, const struct cmd *op,
    const struct stage_tree *tree, uint64_t charge, struct cmd_result *r)
{
	const uint64_t len = op->undo.tree.items.len,
		       quota = c->tenant.max[QUOTA_BYTES];
	/* Ordinary users leave half of their tenant's room. */
	const unsigned divisor =
	    c->caller.flags & CMD_CALLER_CHECK_MODES ? 2 : 1;
	uint64_t bytes_max = TENANT_BYTES_MAX;
	struct staging_usage n;
	int err = staged_take(c->txn, c->tenant.id, &n);

	if (err)
		return err;
	if (quota && quota < (bytes_max - QUOTA_EXTRA_BYTES) / QUOTA_FACTOR)
		bytes_max = QUOTA_FACTOR * quota + QUOTA_EXTRA_BYTES;
	if (tree->bytes + len > UNDO_TREE_BYTES_MAX || tree->parts >= PARTS_MAX)
		return refuse_for(r, UNDO_TOO_LARGE);
	if (n.bytes + len > bytes_max / divisor ||
	    n.all_bytes + len > TOTAL_BYTES_MAX)
		return refuse_for(r, UNDO_STAGING_FULL);
	/* Only the first part adds a tree. */
	if (!tree->parts && (n.trees >= TREES_PER_TENANT_MAX / divisor ||
				n.all_trees >= TREES_MAX))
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

/* Likewise for a restore. Its first part removes those of any other, whose node
 * may have failed. Only the commit counts against max_store_bytes, because the
 * restore may be what frees the store. */
static int admit_restore(struct fsm_ctx *c, const struct cmd *op,
    const struct stage_tree *tree, struct cmd_result *r)
{
	struct staging_usage n;
	int err;

	if (tree->bytes + op->undo.tree.items.len > EFFECT_COMMAND_MAX ||
	    tree->parts >= PARTS_MAX)
		return refuse_for(r, UNDO_TOO_LARGE);
	if (tree->parts)
		return 0;
	err = staged_take(c->txn, 0, &n);
	return err ? err : tree_drop(c->txn, &n.own);
}

int fsm_op_tree_stage(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_buf *header = &c->fsm->record;
	uint8_t key[STAGE_KEY_MAX];
	struct stage_tree tree;
	struct stage_part part;
	uint64_t charge;
	int err = check_command(c, op, &charge);

	if (!err)
		err = tree_continue(c, op, &tree, r);
	if (!err)
		err = is_for_restore(op)
			  ? admit_restore(c, op, &tree, r)
			  : check_limits(c, op, &tree, charge, r);
	if (err)
		return err;
	c->fsm->meter.writes += op->undo.tree.items.len + 2 * EFFECT_PUT_BYTES;
	part = (struct stage_part){tree.id, tree.parts++, c->space, op->tenant};
	err = store_put(c->txn, STORE_STAGE, stage_part_key(key, &part),
	    op->undo.tree.items, none);
	tree.bytes += op->undo.tree.items.len;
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

/* --- the commits */

/* Append the items of a restore's part to out, with entry keys. A part names
 * its tenant, which may have been deleted since. */
static int add_restored(struct fsm_ctx *c, const struct cmd *op,
    const struct stage_part *part, struct tally_bytes items,
    struct tally_buf *out)
{
	struct tally_reader in = tally_reader(items.p, items.len);
	struct tally_bytes path, record;
	uint8_t key[ENTRY_KEY_MAX];
	struct query_scope s;
	const int err = query_scope(c->txn, part->space, part->tenant, &s);

	if (err || !in.left)
		return err;
	if (!s.tenant)
		return TALLY_ESTALE;
	if (op->tenant.len && !tally_bytes_eq(op->tenant, part->tenant))
		return TALLY_EINVAL;
	while (in.left) {
		/* The items were valid when they were staged. */
		if (!stage_item_take(&in, part->space, &path, &record))
			return TALLY_ECORRUPT;
		if (!tally_path_within(path, op->key) &&
		    !tally_path_within(op->key, path))
			return TALLY_EINVAL;
		stage_item_put(
		    out, entry_key(key, part->space, s.tenant, path), record);
	}
	return out->err;
}

/* List the targets for the plan: the items of the parts, and those of op. */
static int collect(struct fsm_ctx *c, const struct cmd *op,
    const struct stage_tree *tree, struct tally_buf *out)
{
	struct tally_bytes items;
	struct stage_part part;
	int err = 0;

	for (uint32_t n = 0; !err && n < tree->parts; n++)
		if (!(err = part_get(c->txn, tree, n, &part, &items)))
			err = is_for_restore(op)
				  ? add_restored(c, op, &part, items, out)
				  : undo_tree_complete(
					c, op, items, &c->fsm->staged, out);
	return err || is_for_restore(op)
		   ? err
		   : undo_tree_complete(
			 c, op, op->undo.tree.items, &c->fsm->staged, out);
}

/* A refusal leaves the parts, because a deferred command is proposed again. */
static int commit(struct fsm_ctx *c, struct cmd op,
    const struct stage_tree *tree, struct cmd_result *r)
{
	struct tally_buf items = tally_buf(EFFECT_COMMAND_MAX);
	int err;

	err = collect(c, &op, tree, &items);
	op.undo.targets = tally_buf_bytes(&items);
	if (err == TALLY_ETOOBIG)
		err = refuse_for(r, UNDO_TOO_LARGE);
	else if (!err)
		err = fsm_op_undo(c, &op, r);
	tally_buf_fini(&items);
	return err ? err : tree_drop(c->txn, tree);
}

int fsm_op_tree_commit(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	enum undo_problem problem = UNDO_OK;
	struct cmd whole = *op;
	struct stage_tree tree;
	uint64_t charge;
	int err = check_command(c, op, &charge);

	if (!err)
		err = tree_continue(c, op, &tree, r);
	if (!err)
		err = undo_tree_check(c, op, &problem);
	if (err || problem)
		return err ? err : refuse_for(r, problem);
	undo_tree_set_policy(&whole);
	if (!op->undo.tree.digest.len)
		c->first_batch = op->undo.batch.first
				     ? op->undo.batch.first
				     : store_state(c->txn)->revision + 1;
	return commit(c, whole, &tree, r);
}

/* Refuses with TALLY_ESTALE if the scope has changed. That result is not saved
 * under the idempotency key, which the next attempt uses again. */
int fsm_op_restore_commit(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	uint8_t digest[STAGE_DIGEST_LEN];
	struct stage_tree tree;
	int err;

	if (op->key.len && tally_path_check(op->key))
		return TALLY_EINVAL;
	err = tree_continue(c, op, &tree, r);
	if (!err)
		err = undo_scope_digest(
		    c->txn, op, c->entry_ns / NS_PER_MS, digest);
	if (err)
		return err;
	return tally_bytes_eq(
		   op->undo.tree.digest, tally_bytes(digest, sizeof(digest)))
		   ? commit(c, *op, &tree, r)
		   : TALLY_ESTALE;
}
