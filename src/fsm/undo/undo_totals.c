// SPDX-License-Identifier: Apache-2.0
/* Checks of a plan's size against quotas and the history's capacity, and its
 * division into batches; see undo.h. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "store/chunk_index.h"

enum {
	/* Bytes of a change in the history besides its strings, rounded up. */
	CHANGE_BYTES = 256,
	BATCH_BYTES = 4 << 20, /* of writes and history that end a batch */
	/* What a small revert may examine, per entry that it may change. */
	CHANGES_PER_ENTRY = 2,
	ACCESS_STEPS_PER_ENTRY = 20,
	/* The items that end a batch, and the most that fit in a log entry with
	 * the ranges. */
	BATCH_ITEM_BYTES = 256 << 10,
	BATCH_COMMAND_BYTES = CMD_ENTRY_MAX - (256 << 10),
};

/* A reference to a chunk that the plan adds or removes. */
struct reference {
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t tenant;
	int32_t sign;
};

/* What one tenant adds to the history. */
struct demand {
	uint32_t tenant;
	uint64_t bytes;
};

struct growth {
	int64_t bytes;
	int64_t charge, entries; /* against the quota */
};

struct totals {
	struct tally_buf references;
	struct tally_buf demands;
	struct growth growth;
	struct growth peak; /* after a step that adds; INT64_MIN if none does */
	uint64_t newest;    /* revision among the overwritten entries */
	bool is_divided;
	bool has_blobs; /* that the history has to provide */
};

static void add_demand(struct totals *t, uint32_t tenant, uint64_t bytes)
{
	struct demand *last =
	    t->demands.len
		? (struct demand *)(void *)(t->demands.p + t->demands.len) - 1
		: NULL;

	if (last && last->tenant == tenant)
		last->bytes += bytes;
	else
		tally_buf_put(&t->demands, &(struct demand){tenant, bytes},
		    sizeof(*last));
}

/* Account for an entry that appears (sign 1) or disappears (sign -1). */
static int count_entry(struct undo_plan *p, struct totals *t,
    const struct undo_item *i, const struct entry *e, int sign)
{
	const uint64_t len = entry_len(e);
	struct reference r = {.tenant = undo_tenant(i), .sign = sign};
	struct blob_list list = {0};
	int err = e->is_blob ? blob_list_decode(e->value, &list) : 0;

	t->growth.bytes += sign * (int64_t)(i->key.len + len);
	t->growth.charge +=
	    sign * (int64_t)entry_charge(entry_key_path(i->key).len, e);
	t->growth.entries += sign;
	p->effect.writes += (uint64_t)list.n * EFFECT_PUT_BYTES;
	if (sign > 0)
		p->effect.writes += effect_of_put(i->key.len, len);
	else if (!undo_is_in_place(i)) /* with its change record */
		p->effect.writes += 2 * effect_of_del(i->key.len);
	/* An earlier batch may release the chunks that a new name takes. */
	if (sign > 0 && t->is_divided && !i->kind_now &&
	    i->from == UNDO_NO_ITEM)
		list.n = 0;
	for (size_t n = 0; !err && n < list.n; n++) {
		memcpy(r.hash, list.hashes + n * BLOB_HASH_LEN, BLOB_HASH_LEN);
		tally_buf_put(&t->references, &r, sizeof(r));
	}
	return err ? err : t->references.err;
}

/* Account for updating the link count in records that are like e. */
static void count_recount(struct undo_plan *p, struct totals *t,
    const struct undo_item *i, const struct entry *e, uint64_t names)
{
	const struct cmd_caller *caller = &p->op.caller;
	const uint64_t bytes =
	    names * (CHANGE_BYTES + 2 * i->key.len + entry_len(e) +
			caller->name.len + caller->node.len);

	p->effect.writes += names * effect_of_put(i->key.len, entry_len(e));
	p->history_records += bytes;
	add_demand(t, undo_tenant(i), bytes);
}

static int on_count_inode(
    struct undo_plan *p, const struct undo_item *i, uint64_t ino, void *totals)
{
	struct tally_bytes names, key;
	struct fsm_entry cur;
	int err = query_names(p->txn, ino, &names);

	if (!err && entry_names_take(&names, &key) &&
	    !(err = undo_current(p, key, &cur)))
		count_recount(p, totals, i, &cur.e, cur.e.links + 1U);
	return err;
}

static unsigned changes_of(const struct undo_item *i)
{
	if (undo_is_in_place(i))
		return 1;
	/* Adding or removing a name also changes its directory. */
	return i->kind_now && i->kind_wanted ? 4 : 2;
}

static bool is_blob_stored(const struct undo_item *i)
{
	return i->key.p[0] == TALLY_SPACE_BLOBS &&
	       i->kind_wanted == TALLY_KIND_FILE;
}

static int count_item(
    struct undo_plan *p, struct totals *t, const struct undo_item *i)
{
	const struct cmd_caller *caller = &p->op.caller;
	const unsigned changes = changes_of(i);
	uint64_t bytes = changes * (CHANGE_BYTES + 2 * i->key.len +
				       caller->name.len + caller->node.len);
	struct fsm_entry cur;
	struct entry wanted;
	int err = undo_current(p, i->key, &cur);

	if (!err && cur.exists) {
		bytes += cur.raw.len * (cur.e.is_blob ? 3 : 1);
		t->newest = MAX(t->newest, MAX(cur.e.revision, 1));
		err = count_entry(p, t, i, &cur.e, -1);
	}
	if (!err && i->kind_wanted && !(err = undo_target(p, i, &wanted))) {
		count_recount(p, t, i, &wanted, !!(i->flags & UNDO_LINKED));
		err = count_entry(p, t, i, &wanted, 1);
	}
	t->has_blobs |= undo_is_staged(p) ? cur.e.is_blob : is_blob_stored(i);
	p->history_records += bytes;
	add_demand(t, undo_tenant(i), bytes);
	return err;
}

static int on_compare_references(const void *a, const void *b)
{
	const struct reference *x = a, *y = b;

	if (x->tenant != y->tenant)
		return x->tenant < y->tenant ? -1 : 1;
	return memcmp(x->hash, y->hash, BLOB_HASH_LEN);
}

/* Add the chunks that only the history will retain. */
static int count_chunks(struct undo_plan *p, struct totals *t)
{
	struct reference *all = (void *)t->references.p;
	const size_t count = t->references.len / sizeof(*all);
	int64_t change = 0;
	int err = 0;

	if (count)
		qsort(all, count, sizeof(*all), on_compare_references);
	for (size_t i = 0; !err && i < count; i++) {
		struct chunk_record live;

		change += all[i].sign;
		if (i + 1 < count &&
		    !on_compare_references(all + i, all + i + 1))
			continue;
		if (change < 0 &&
		    !(err = chunk_index_get(
			  p->txn, all[i].tenant, all[i].hash, &live)) &&
		    live.refs + change <= 0)
			add_demand(t, all[i].tenant,
			    MAX(live.len, FSM_LOOSE_CHUNK_MIN));
		change = 0;
	}
	return err ? err : t->demands.err;
}

static int on_compare_demands(const void *a, const void *b)
{
	const struct demand *x = a, *y = b;

	return (x->tenant > y->tenant) - (x->tenant < y->tenant);
}

/* Leave one demand for each tenant. */
static struct demand *merge_demands(struct totals *t, size_t *out_count)
{
	struct demand *all = (void *)t->demands.p;
	const size_t count = t->demands.len / sizeof(*all);
	size_t n = 0;

	qsort(all, count, sizeof(*all), on_compare_demands);
	for (size_t i = 1; i < count; i++)
		if (all[i].tenant == all[n].tenant)
			all[n].bytes += all[i].bytes;
		else
			all[++n] = all[i];
	*out_count = n + 1;
	return all;
}

/* Add what the history must still have when the plan ends. Trimming would reach
 * all of that first: the changes from which later batches take their targets,
 * and any change before the contents of a blob. */
static int add_sources(
    struct undo_plan *p, const struct totals *t, struct demand *d)
{
	struct history_id id = {t->has_blobs ? 0 : p->first_selected, 0};
	uint64_t records = 0, chunks = 0;
	struct history_change c;
	struct history_window w;
	int err = history_window(p->txn, d->tenant, &w);

	while (!err && undo_batches(p) > 1 &&
	       !(err = history_change_seek(p->txn, d->tenant, id, &c))) {
		records += CHANGE_BYTES + 2 * c.path.len + c.other.len +
			   c.author.name.len + c.author.node.len +
			   c.chunks.len + c.before.value.len +
			   c.before.xattrs.len;
		if (fsm_history_may_shed(&c) &&
		    (!t->has_blobs || c.id.revision < p->first_selected))
			c.chunks.len = 0;
		for (size_t at = 0; at < c.chunks.len; at += HISTORY_CHUNK_LEN)
			chunks += MAX(get_le32(c.chunks.p + at + BLOB_HASH_LEN),
			    FSM_LOOSE_CHUNK_MIN);
		id = (struct history_id){c.id.revision, c.id.number + 1};
	}
	if (err && err != TALLY_ENOTFOUND)
		return err;
	d->bytes +=
	    MIN(t->has_blobs ? UINT64_MAX : records, w.account.record_bytes) +
	    MIN(chunks, w.account.chunk_bytes);
	return 0;
}

/* Get the largest demand of one tenant, and the total. */
static int sum_demands(struct undo_plan *p, struct totals *t,
    const struct history_state *state, struct demand *most, uint64_t *total)
{
	const uint64_t limit = history_max_bytes(state);
	size_t count;
	struct demand *all = merge_demands(t, &count);
	bool needs_sources =
	    undo_batches(p) > 1 || p->op.type == CMD_TREE_COMMIT;
	int err = 0;

	all->bytes += p->opts.pending_bytes;
	for (size_t i = 0; i < count; i++)
		p->history_bytes += all[i].bytes;
	/* Nothing is trimmed, even if others write a little meanwhile. */
	if (state->bytes + p->history_bytes <= limit - limit / 64)
		needs_sources = false;
	for (size_t i = 0; !err && i < count; i++) {
		err = needs_sources ? add_sources(p, t, &all[i]) : 0;
		*total += all[i].bytes;
		if (all[i].bytes > most->bytes)
			*most = all[i];
	}
	return err;
}

/* Add what the other tenants retain when trimming has cut all to the size of
 * the largest demand. If that fits, trimming stops before it reaches the plan's
 * revision. */
static int add_other_shares(
    struct undo_plan *p, struct demand most, uint64_t *sum)
{
	const uint8_t tag = HISTORY_TAG_ACCOUNT;
	struct tally_bytes key, raw;
	struct history_account a;
	struct store_iter *it;
	int err = store_iter_start(
	    p->txn, STORE_HISTORY, tally_bytes(&tag, 1), &it, &key, &raw);

	for (; !err && !(err = history_account_decode(raw, &a));
	     err = store_iter_next(it, &key, &raw))
		if (get_be32(key.p + 1) != most.tenant)
			*sum += MIN(a.record_bytes + a.chunk_bytes, most.bytes);
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int check_history(struct undo_plan *p, struct totals *t)
{
	uint64_t *n = p->summary.n, needed = 0, limit;
	struct demand most = {0};
	struct history_window w;
	int err = history_window(p->txn, 0, &w);

	if (err || (err = sum_demands(p, t, &w.state, &most, &needed)))
		return err;
	limit = history_max_bytes(&w.state);
	/* Trimming goes somewhat below the limit, and others keep writing. */
	n[UNDO_F_LIMIT] = limit - limit / 8;
	if (w.state.bytes + needed > n[UNDO_F_LIMIT])
		err = add_other_shares(p, most, &needed);
	n[UNDO_F_NEEDED] = needed;
	limit = MIN(p->disk_bytes, EFFECT_COMMAND_MAX);
	if (needed <= n[UNDO_F_LIMIT] && p->history_records > limit &&
	    undo_batches(p) <= 1) {
		n[UNDO_F_NEEDED] = p->history_records;
		n[UNDO_F_LIMIT] = limit;
		n[UNDO_F_BY_DISK] = limit < EFFECT_COMMAND_MAX;
	}
	if (err)
		return err;
	if (n[UNDO_F_NEEDED] <= n[UNDO_F_LIMIT])
		n[UNDO_F_IS_RECORDED] = !p->needs_backup;
	else if (undo_batches(p) > 1)
		return undo_refuse(p, UNDO_UNRECOVERABLE);
	else if (t->newest > p->op.undo.saved_revision)
		return undo_refuse(p, p->op.undo.saved_revision
					  ? UNDO_NEWER_THAN_BACKUP
					  : UNDO_UNRECOVERABLE);
	return 0;
}

/* A restore is the operator's decision, and is not subject to quotas. */
static int check_quota(struct undo_plan *p, const struct totals *t)
{
	const int64_t growth[] = {
	    [QUOTA_BYTES] = t->peak.charge, [QUOTA_ENTRIES] = t->peak.entries};
	struct fsm_usage usage;
	int err;

	if ((p->op.type != CMD_REVERT && p->op.type != CMD_TREE_COMMIT) ||
	    !p->op.tenant.len)
		return 0;
	err = fsm_usage_get(p->txn, p->scope.tenant, &usage);
	for (size_t q = 0; !err && q < sizeof(growth) / sizeof(*growth); q++) {
		const uint64_t used = usage.used[q] + (uint64_t)growth[q];

		if (growth[q] == INT64_MIN || !p->scope.max[q] ||
		    used <= p->scope.max[q])
			continue;
		p->summary.n[UNDO_F_NEEDED] = used;
		p->summary.n[UNDO_F_LIMIT] = p->scope.max[q];
		return undo_refuse(p, UNDO_OVER_QUOTA);
	}
	return err;
}

/* --- counting */

static void raise_peak(int64_t *peak, int64_t before, int64_t after)
{
	if (after > before)
		*peak = MAX(*peak, after);
}

/* End a step, which is the whole plan or a batch. */
static void note_peak(struct totals *t, struct growth before)
{
	raise_peak(&t->peak.bytes, before.bytes, t->growth.bytes);
	raise_peak(&t->peak.charge, before.charge, t->growth.charge);
	raise_peak(&t->peak.entries, before.entries, t->growth.entries);
}

static uint64_t weight_of(const struct undo_plan *p)
{
	return p->effect.writes + p->history_records;
}

static int count_whole(struct undo_plan *p, struct totals *t)
{
	int err = 0;

	for (size_t i = 0;
	     !err && i < p->count && p->effect.writes <= EFFECT_COMMAND_MAX;
	     i++)
		if (undo_applies(&p->items[i]))
			err = count_item(p, t, &p->items[i]);
	if (!err)
		err = undo_link_each(p, on_count_inode, t);
	note_peak(t, (struct growth){0});
	return !err && p->effect.writes > EFFECT_COMMAND_MAX
		   ? undo_refuse(p, UNDO_TOO_LARGE)
		   : err;
}

/* Add a batch of the items from *next on, which is empty if there are none.
 * Unless may_end, it takes all of them. */
static int count_batch(struct undo_plan *p, struct totals *t,
    const struct tally_buf *order, size_t *next, bool may_end)
{
	const struct undo_pair *all = (const void *)order->p;
	const size_t start = p->batch_items.len;
	const uint64_t weight = weight_of(p), writes = p->effect.writes;
	const struct growth before = t->growth;
	struct undo_batch b = {.end = start};
	bool is_full = false;
	int err = 0;

	for (; !err && *next < order->len / sizeof(*all); ++*next) {
		struct undo_item *i = &p->items[all[*next].item];

		if (is_full && all[*next].number != all[*next - 1].number)
			break;
		err = undo_applies(i) ? count_item(p, t, i) : 0;
		if (!err)
			err = undo_batch_put(p, i, &p->batch_items);
		b.end = p->batch_items.len;
		b.entries++;
		b.has_blobs |= is_blob_stored(i);
		is_full = may_end && (b.entries >= p->opts.batch_entries ||
					 weight_of(p) - weight >= BATCH_BYTES ||
					 b.end - start >= BATCH_ITEM_BYTES);
	}
	b.writes = p->effect.writes - writes;
	b.grows = t->growth.bytes > before.bytes;
	tally_buf_put(&p->batches, &b, sizeof(b));
	note_peak(t, before);
	if (b.writes > EFFECT_COMMAND_MAX ||
	    weight_of(p) - weight - b.writes > EFFECT_COMMAND_MAX ||
	    b.end - start + p->op.undo.ranges.len > BATCH_COMMAND_BYTES)
		(void)undo_refuse(p, UNDO_TOO_LARGE);
	if (!err)
		err = p->batches.err;
	return err ? err : p->batch_items.err;
}

static int count_batches(struct undo_plan *p, struct totals *t, bool may_end)
{
	struct tally_buf order = tally_buf(SIZE_MAX);
	size_t next = 0;
	int err = undo_changes(&p->summary) ? undo_batch_order(p, &order) : 0;

	while (!err && !undo_is_refused(p) &&
	       (next * sizeof(struct undo_pair) < order.len || !p->batches.len))
		err = count_batch(p, t, &order, &next, may_end);
	tally_buf_fini(&order);
	/* No batch lists the ancestors that go with their last entries. */
	for (const struct undo_item *i = p->items;
	     !err && i < p->items + p->count; i++)
		if (undo_applies(i) && i->action == UNDO_REMOVE &&
		    !(i->flags & UNDO_SELECTED))
			err = count_item(p, t, i);
	return err ? err : undo_link_each(p, on_count_inode, t);
}

/* How the items are sent to the state machine. */
enum form { SELECTION, ONE_BATCH, BATCHES };

static int check_as(struct undo_plan *p, enum form form)
{
	struct totals t = {.references = tally_buf(SIZE_MAX),
	    .demands = tally_buf(SIZE_MAX),
	    .peak = {INT64_MIN, INT64_MIN, INT64_MIN},
	    .is_divided = form == BATCHES};
	int err;

	p->summary.n[UNDO_F_PROBLEM] = UNDO_OK;
	p->summary.n[UNDO_F_IS_RECORDED] = p->summary.n[UNDO_F_BY_DISK] = 0;
	p->effect.writes = p->history_bytes = p->history_records = 0;
	p->batches.len = p->batch_items.len = 0;
	err = form == SELECTION ? count_whole(p, &t)
				: count_batches(p, &t, form == BATCHES);
	p->effect.grows = (uint64_t)MAX(t.peak.bytes, 0);
	if (!err && !undo_is_refused(p))
		err = check_quota(p, &t);
	if (!err && !undo_is_refused(p) && undo_changes(&p->summary) &&
	    !(err = count_chunks(p, &t)))
		err = check_history(p, &t);
	tally_buf_fini(&t.references);
	tally_buf_fini(&t.demands);
	return err;
}

/* Report whether the state machine could repeat the selection without a
 * noticeable pause. */
static bool is_quick_to_select(const struct undo_plan *p)
{
	const size_t entries = p->opts.atomic_entries;

	return p->examined <= CHANGES_PER_ENTRY * entries &&
	       p->views[0].access_steps <= ACCESS_STEPS_PER_ENTRY * entries;
}

int undo_check_totals(struct undo_plan *p)
{
	int err = check_as(p, SELECTION);
	const bool is_small =
	    undo_changes(&p->summary) <= p->opts.atomic_entries &&
	    weight_of(p) <= UNDO_ATOMIC_BYTES;

	if (err || !p->opts.batch_entries || (is_small && undo_is_refused(p)))
		return err;
	if (is_small && is_quick_to_select(p) && !undo_base(p) &&
	    !p->needs_batch)
		return 0;
	if (is_small && ((err = check_as(p, ONE_BATCH)) || !undo_is_refused(p)))
		return err;
	return check_as(p, BATCHES);
}
