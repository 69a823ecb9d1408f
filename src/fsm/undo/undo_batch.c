// SPDX-License-Identifier: Apache-2.0
/* Divides the plan of a large revert into batches; see undo.h.
 *
 * Each path changes once, directly to its target. Its *time* is the first
 * selected revision that changed it, and the latest times go first. The paths
 * of a *set* share one time, and no batch ends within a time. Sets join:
 *
 * - the names that one file has and is to have, and the paths whose first
 * rename is the same. A temporary name thus does not tie all its uses together;
 * - the files of one revision, unless a chain of such revisions would join more
 *   than an atomic revert may change.
 *
 * Times are then raised until each directory is made no later than its entries,
 * and removed no earlier. A directory that becomes less accessible goes first,
 * and one that becomes more so goes last. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"

/* If the times have not settled after this many rounds, there is no order. */
enum { ROUNDS_MAX = 16 };
enum { ACCESS_BITS = 077 }; /* of a mode: those of the group and others */

/* An item in two disjoint-set forests (Tarjan, JACM 22(2), 1975). */
enum forest { REQUIRED, WANTED, FORESTS };
struct node {
	uint32_t parent[FORESTS];
	uint32_t size; /* of the WANTED set that it represents */
	uint32_t set;  /* the item whose time counts for this one */
	/* The number of items plus a revision, so that order_modes can give
	 * each directory an earlier time of its own. */
	uint64_t time;
};

/* Report whether a batch lists i. Each removes the ancestors that it empties by
 * itself. A path that stays as it is may lead to the inode that others join. */
static bool is_listed(const struct undo_item *i)
{
	if (i->conflict || i->flags & UNDO_SKIPPED)
		return false;
	if (!(i->flags & UNDO_SELECTED))
		return i->action == UNDO_ADD;
	return i->action || i->flags & (UNDO_LINKED | UNDO_MOVED);
}

static bool has_directory(const struct undo_item *i)
{
	return i->kind_now == TALLY_KIND_DIR ||
	       i->kind_wanted == TALLY_KIND_DIR;
}

/* --- sets */

static uint32_t root_of(struct node *nodes, enum forest f, uint32_t n)
{
	while (nodes[n].parent[f] != n) {
		nodes[n].parent[f] = nodes[nodes[n].parent[f]].parent[f];
		n = nodes[n].parent[f];
	}
	return n;
}

/* Join two items in the forest f and in those after it. */
static void join(struct node *nodes, enum forest f, uint32_t a, uint32_t b)
{
	for (; f < FORESTS; f++) {
		const uint32_t root = root_of(nodes, f, b);

		nodes[root_of(nodes, f, a)].parent[f] = root;
	}
}

static int on_compare_pairs(const void *a, const void *b)
{
	const struct undo_pair *x = a, *y = b;

	if (x->number != y->number)
		return x->number > y->number ? -1 : 1;
	return (x->item > y->item) - (x->item < y->item);
}

/* Sort pairs by descending number. */
static struct undo_pair *pairs_sort(struct tally_buf *pairs, size_t *out_count)
{
	*out_count = pairs->len / sizeof(struct undo_pair);
	if (*out_count)
		qsort(pairs->p, *out_count, sizeof(struct undo_pair),
		    on_compare_pairs);
	return (void *)pairs->p;
}

void undo_pair_add(struct tally_buf *pairs, uint64_t number, size_t item)
{
	const struct undo_pair pair = {number, (uint32_t)item};

	tally_buf_put(pairs, &pair, sizeof(pair));
}

/* Require the items of pairs with the same number to be in one set. */
static void join_pairs(struct node *nodes, struct tally_buf *pairs)
{
	size_t count;
	const struct undo_pair *all = pairs_sort(pairs, &count);

	for (size_t n = 1; n < count; n++)
		if (all[n].number == all[n - 1].number)
			join(nodes, REQUIRED, all[n].item, all[n - 1].item);
}

static int join_links(struct undo_plan *p, struct node *nodes)
{
	const struct undo_link *links = (const void *)p->links.p;
	struct tally_buf inodes = tally_buf(SIZE_MAX);
	int err;

	for (size_t n = 0; n < p->links.len / sizeof(*links); n++) {
		const size_t item = (size_t)(links[n].item - p->items);

		if (links[n].ino_now)
			undo_pair_add(&inodes, links[n].ino_now, item);
		if (links[n].ino_wanted)
			undo_pair_add(&inodes, links[n].ino_wanted, item);
	}
	join_pairs(nodes, &inodes);
	err = inodes.err;
	tally_buf_fini(&inodes);
	return err;
}

static void join_revisions(struct undo_plan *p, struct node *nodes)
{
	const struct undo_pair *previous = NULL;
	size_t count;
	const struct undo_pair *all = pairs_sort(&p->changes, &count);

	for (const struct undo_pair *c = all; c < all + count; c++) {
		const struct undo_item *i = &p->items[c->item];

		if (!is_listed(i) || has_directory(i))
			continue;
		if (previous && previous->number == c->number)
			join(nodes, WANTED, c->item, previous->item);
		previous = c;
	}
}

static int make_sets(struct undo_plan *p, struct node *nodes)
{
	int err;

	for (uint32_t n = 0; n < p->count; n++)
		nodes[n] = (struct node){.parent = {n, n}, .time = UINT64_MAX};
	for (uint32_t n = 0; n < p->count; n++)
		if (p->items[n].from != UNDO_NO_ITEM)
			join(nodes, REQUIRED, n, p->items[n].from);
	join_pairs(nodes, &p->renames);
	err = join_links(p, nodes);
	join_revisions(p, nodes);
	for (uint32_t n = 0; n < p->count; n++)
		nodes[root_of(nodes, WANTED, n)].size +=
		    is_listed(&p->items[n]);
	for (uint32_t n = 0; n < p->count; n++) {
		uint32_t set = root_of(nodes, WANTED, n);

		if (nodes[set].size > p->opts.atomic_entries)
			set = root_of(nodes, REQUIRED, n);
		nodes[n].set = set;
		p->items[n].group = root_of(nodes, REQUIRED, n);
		if (is_listed(&p->items[n]))
			nodes[set].time =
			    MIN(nodes[set].time, p->count + p->items[n].target);
	}
	return err;
}

/* --- times */

/* Keep the states between the batches from exposing the entries of a directory
 * whose mode changes. */
static int order_modes(struct undo_plan *p, struct node *nodes)
{
	int err = 0;

	for (uint32_t n = 0; !err && n < p->count; n++) {
		const struct undo_item *i = &p->items[n];
		struct fsm_entry cur;
		struct entry wanted;

		if (!undo_applies(i) || i->flags & UNDO_MOVED ||
		    i->kind_now != TALLY_KIND_DIR || !undo_is_in_place(i) ||
		    (err = undo_current(p, i->key, &cur)) ||
		    (err = undo_target(p, i, &wanted)))
			continue;
		if (cur.e.mode & ~wanted.mode & ACCESS_BITS)
			nodes[nodes[n].set].time = UINT64_MAX - n;
		else if (wanted.mode & ~cur.e.mode & ACCESS_BITS)
			nodes[nodes[n].set].time = n;
	}
	return err;
}

/* Let the item a go no later than b. Returns true if that changes its time. */
static bool put_before(struct node *nodes, uint32_t a, uint32_t b)
{
	uint64_t *time = &nodes[nodes[a].set].time;
	const uint64_t least = nodes[nodes[b].set].time;

	if (*time >= least)
		return false;
	*time = least;
	return true;
}

/* Order an item and its ancestors. Returns true if a time has changed. */
static bool order_item(
    const struct undo_plan *p, struct node *nodes, uint32_t n)
{
	bool has_changed = false;

	for (uint32_t up = p->items[n].parent; up != UNDO_NO_ITEM;
	     up = p->items[up].parent) {
		const struct undo_item *dir = &p->items[up];

		if (!is_listed(dir))
			continue;
		if (dir->kind_now != TALLY_KIND_DIR &&
		    (dir->kind_wanted == TALLY_KIND_DIR ||
			p->items[n].kind_wanted))
			has_changed |= put_before(nodes, up, n);
		else if (dir->kind_wanted != TALLY_KIND_DIR)
			has_changed |= put_before(nodes, n, up);
	}
	return has_changed;
}

static bool settle_times(const struct undo_plan *p, struct node *nodes)
{
	for (int round = 0; round < ROUNDS_MAX; round++) {
		bool has_changed = false;

		for (uint32_t n = 0; n < p->count; n++)
			if (is_listed(&p->items[n]))
				has_changed |= order_item(p, nodes, n);
		if (!has_changed)
			return true;
	}
	return false;
}

int undo_batch_order(struct undo_plan *p, struct tally_buf *out)
{
	struct node *nodes = tally_try_alloc(p->count * sizeof(*nodes));
	size_t unused;
	int err = nodes ? make_sets(p, nodes) : TALLY_ENOMEM;

	if (!err)
		err = order_modes(p, nodes);
	if (!err && !settle_times(p, nodes))
		err = undo_refuse(p, UNDO_TOO_LARGE);
	for (uint32_t n = 0; !err && n < p->count; n++)
		if (is_listed(&p->items[n]))
			undo_pair_add(out, nodes[nodes[n].set].time, n);
	(void)pairs_sort(out, &unused);
	free(nodes);
	return err ? err : out->err;
}

/* --- the items of a batch; doc/dev/FORMAT.md has their encoding */

enum { ITEM_MOVED = 1 << 0, ITEM_REVIVED = 1 << 1 };

/* Report whether dir is the UNDO_KEPT ancestor of i, if no lower one is. */
static bool is_kept(const struct undo_item *dir, const struct undo_item *i)
{
	if (!undo_applies(dir))
		return dir->kind_now;
	return dir->kind_wanted || (is_listed(dir) && !i->kind_wanted);
}

static void put_item(const struct undo_item *i, const struct undo_item *kept,
    struct tally_buf *out)
{
	tally_buf_le16(out, (uint16_t)i->key.len);
	tally_buf_put(out, i->key.p, i->key.len);
	tally_buf_le16(out, (uint16_t)(kept ? kept->key.len : 0));
	tally_buf_le64(out, i->target);
	tally_buf_u8(out, (i->flags & UNDO_MOVED ? ITEM_MOVED : 0) |
			      (i->flags & UNDO_REVIVED ? ITEM_REVIVED : 0));
	if (i->flags & UNDO_MOVED)
		tally_buf_le32(out, i->group);
}

/* Above the UNDO_KEPT ancestor of a new entry i, a batch gives each directory
 * the record that it had with i, which may include a selected chmod. If dir is
 * to remain implicit instead, list it with that target. */
static int put_implicit(struct undo_plan *p, const struct undo_item *dir,
    const struct undo_item *i, struct tally_buf *out)
{
	struct entry unused;
	int err;

	if (!dir->implicit_at || dir->action || dir->conflict)
		return 0;
	err = history_get(p->txn, undo_view(p, 0, dir->key, i->target),
	    dir->key, HISTORY_ATTRIBUTES, &unused);
	if (!err)
		put_item(&(struct undo_item){.key = dir->key,
			     .target = dir->implicit_at},
		    NULL, out);
	return fsm_is_local(err) ? err : 0;
}

int undo_batch_put(
    struct undo_plan *p, struct undo_item *i, struct tally_buf *out)
{
	const struct undo_item *kept = undo_at(p, i->parent);
	int err = 0;

	while (kept && !is_kept(kept, i))
		kept = undo_at(p, kept->parent);
	put_item(i, kept, out);
	for (const struct undo_item *dir = kept;
	     !err && dir && i->action == UNDO_ADD;
	     dir = undo_at(p, dir->parent))
		err = put_implicit(p, dir, i, out);
	return err;
}

bool undo_batch_take(struct tally_reader *in, struct undo_item *out,
    struct tally_bytes *out_kept)
{
	struct tally_bytes path;
	unsigned flags;

	*out = (struct undo_item){.key = rd_bytes(in, rd_le16(in))};
	*out_kept = tally_bytes(out->key.p, rd_le16(in));
	out->target = rd_le64(in);
	flags = rd_u8(in);
	if (flags & ITEM_REVIVED)
		out->flags |= UNDO_REVIVED;
	if (flags & ITEM_MOVED) {
		out->flags |= UNDO_MOVED;
		out->group = rd_le32(in);
	}
	if (in->bad || out->key.len < ENTRY_KEY_HEAD_LEN)
		return false;
	if (out->key.p[0] != TALLY_SPACE_KEYS &&
	    out->key.p[0] != TALLY_SPACE_BLOBS)
		return false;
	if (out_kept->len && (out_kept->len <= ENTRY_KEY_HEAD_LEN ||
				 out_kept->len >= out->key.len ||
				 out->key.p[out_kept->len] != '/'))
		return false;
	path = entry_key_path(out->key);
	return !path.len || !tally_path_check(path);
}

/* --- the records of an unfinished revert
 *
 * These are idempotency records whose keys are too long for a client to send.
 * Their result is the last batch, without the items and with the totals after
 * it. One lasts until a revert with the same arguments ends. The other serves a
 * path alone, and lasts until any revert of that path does. */

enum {
	RECORD_HASH_AT = CMD_IDEM_MAX + 4,
	RECORD_PATH_AT = RECORD_HASH_AT + crypto_generichash_BYTES,
	RECORD_KEY_MAX = RECORD_PATH_AT + TALLY_PATH_MAX,
};

static void hash_arguments(const struct cmd_undo *u, uint8_t *out)
{
	uint8_t head[6] = {u->omits_keys, u->omits_blobs};
	crypto_generichash_state st;

	put_le32(head + 2, (uint32_t)u->points.len);
	(void)crypto_generichash_init(&st, NULL, 0, crypto_generichash_BYTES);
	(void)crypto_generichash_update(&st, head, sizeof(head));
	if (u->points.len)
		(void)crypto_generichash_update(
		    &st, u->points.p, u->points.len);
	if (u->author.len)
		(void)crypto_generichash_update(
		    &st, u->author.p, u->author.len);
	(void)crypto_generichash_final(&st, out, crypto_generichash_BYTES);
}

/* Return a command whose idempotency key is that of a record for op. */
static struct cmd record_owner(
    const struct cmd *op, bool is_any, uint8_t buf[RECORD_KEY_MAX])
{
	struct cmd owner = *op;

	tally_assert(op->key.len <= TALLY_PATH_MAX);
	memset(buf, 0, RECORD_PATH_AT);
	put_le32(buf + CMD_IDEM_MAX, op->caller.uid);
	if (!is_any)
		hash_arguments(&op->undo, buf + RECORD_HASH_AT);
	if (op->key.len)
		memcpy(buf + RECORD_PATH_AT, op->key.p, op->key.len);
	owner.idem = tally_bytes(buf, RECORD_PATH_AT + op->key.len);
	return owner;
}

int undo_unfinished_get(struct store_txn *t, const struct cmd *op, bool is_any,
    int64_t now_ns, struct cmd_result *record, struct cmd *out)
{
	uint8_t buf[RECORD_KEY_MAX];
	const struct cmd owner = record_owner(op, is_any, buf);
	struct tally_reader in;
	const int err = query_idem_result(t, &owner, now_ns, record);

	if (err)
		return err;
	in = tally_reader(record->data.p, record->data.len);
	return cmd_decode(&in, out);
}

int undo_unfinished_put(
    struct fsm_ctx *c, const struct cmd *op, struct tally_bytes totals)
{
	static const uint8_t no_request[FSM_IDEM_HASH_LEN];
	struct cmd saved = *op;
	struct cmd_result record;
	int err;

	saved.undo.batch.items.len = 0;
	saved.undo.batch.totals = totals;
	cmd_result_init(&record);
	if (op->undo.batch.has_more)
		cmd_encode(&saved, &record.data);
	err = record.data.err ? TALLY_ENOMEM : 0;
	for (int is_any = 0; !err && is_any <= 1; is_any++) {
		uint8_t buf[RECORD_KEY_MAX];
		const struct cmd owner = record_owner(op, is_any, buf);

		err = fsm_idem_drop(c, &owner);
		if (!err && op->undo.batch.has_more)
			err = fsm_idem_save(c, &owner, no_request, &record);
	}
	cmd_result_fini(&record);
	return err;
}
