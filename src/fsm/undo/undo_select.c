// SPDX-License-Identifier: Apache-2.0
/* Selection of the paths that a revert or restore concerns; see undo.h. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "wire/api/history_author.h"

/* Beyond this many changes, a restore reads each path's index instead. */
enum { RESTORE_FIND_MAX = 65536 };
/* No other client waits for the selection of a revert in batches. */
enum { PREVIEW_ACCESS_STEPS_MAX = 64 * UNDO_ACCESS_STEPS_MAX };

/* A selected change of a path, or the need for it as an ancestor. */
struct mark {
	const uint8_t *key; /* set once the keys no longer move */
	uint32_t key_at;
	uint16_t key_len;
	uint16_t flags;
	uint64_t revision;
	uint32_t item;
};

struct selection {
	struct undo_plan *plan;
	struct tally_buf marks;
	struct tally_buf ids;
	uint32_t tenant;
	struct history_window window;
	uint64_t renames_revision; /* the last one whose renames are marked */
	bool knows_gap; /* the caller may know that the scope lies in one */
};

static const struct tally_bytes none = {NULL, 0};

static struct mark *marks_of(const struct selection *s, size_t *out_count)
{
	*out_count = s->marks.len / sizeof(struct mark);
	return (void *)s->marks.p;
}

static struct tally_bytes mark_key(const struct mark *m)
{
	return tally_bytes(m->key, m->key_len);
}

static int mark(struct selection *s, struct tally_bytes key, uint64_t revision,
    unsigned flags)
{
	struct tally_buf *keys = &s->plan->keys;
	const struct mark m = {.key_at = (uint32_t)keys->len,
	    .key_len = (uint16_t)key.len,
	    .flags =
		(uint16_t)(flags == UNDO_KEPT ? flags : flags | UNDO_SELECTED),
	    .revision = revision};

	if (undo_omits(&s->plan->op.undo, (enum tally_space)key.p[0]))
		return 0;
	tally_buf_put(keys, key.p, key.len);
	tally_buf_put(&s->marks, &m, sizeof(m));
	return keys->err ? keys->err : s->marks.err;
}

static int count_examined(struct selection *s)
{
	struct undo_plan *p = s->plan;
	const size_t steps_max = p->opts.batch_entries
				     ? PREVIEW_ACCESS_STEPS_MAX
				     : UNDO_ACCESS_STEPS_MAX;

	return ++p->examined > UNDO_CHANGES_MAX ||
		       p->views[0].access_steps > steps_max
		   ? TALLY_ETOOBIG
		   : 0;
}

/* Call fn for the changes in s->ids. */
static int each_change(struct selection *s,
    int (*fn)(struct selection *s, const struct history_change *c))
{
	int err = 0;

	for (size_t at = 0;
	     !err && !undo_is_refused(s->plan) && at < s->ids.len;
	     at += sizeof(struct history_id)) {
		struct history_change c;
		struct history_id id;

		memcpy(&id, s->ids.p + at, sizeof(id));
		err = history_change_get(s->plan->txn, s->tenant, id, &c);
		if (err == TALLY_ENOTFOUND)
			return TALLY_ECORRUPT;
		if (!err)
			err = fn(s, &c);
	}
	return err;
}

/* Note the gaps that hide changes from the revision "first" on. */
static int record_gaps(struct selection *s, uint64_t first)
{
	struct undo_plan *p = s->plan;
	struct tally_reader in =
	    tally_reader(s->window.gaps.p, s->window.gaps.len);
	struct history_gap gap;
	uint8_t tenant[4];
	int err = 0;

	put_be32(tenant, s->tenant);
	while (!err && history_gap_take(&in, &gap)) {
		uint8_t buf[HISTORY_DISCLOSED_MAX];

		if (gap.until < first)
			continue;
		err = history_disclose_gap(p->txn, s->tenant, &p->op.caller,
		    p->op.key, buf, &gap.path);
		if (err) {
			err = err == TALLY_ENOTFOUND ? 0 : err;
			continue;
		}
		s->knows_gap |= tally_path_within(p->op.key, gap.path);
		tally_buf_put(&p->gaps, tenant, sizeof(tenant));
		history_gap_put(&gap, &p->gaps);
	}
	return err ? err : p->gaps.err;
}

/* --- reverts */

static bool is_move(const struct history_change *c)
{
	return c->kind == HISTORY_MOVE_IN || c->kind == HISTORY_MOVE_OUT;
}

static int mark_change(
    struct selection *s, const struct history_change *c, unsigned flags)
{
	uint8_t buf[ENTRY_KEY_MAX];

	return mark(s, entry_key(buf, c->space, s->tenant, c->path),
	    c->id.revision, flags);
}

static int mark_move(struct selection *s, const struct history_change *c)
{
	const struct tally_bytes gaps = s->window.gaps;
	bool is_visible, is_temporary;
	int err;

	if (history_gaps_until(gaps, c->path) >= c->id.revision)
		return 0;
	err = undo_is_temporary(s->plan, s->tenant, c, &is_temporary);
	if (err || is_temporary)
		return err;
	err = undo_may_see(s->plan, c, &is_visible);
	if (err || !is_visible)
		return err ? err : undo_refuse(s->plan, UNDO_HIDDEN);
	return mark_change(s, c,
	    history_gaps_until(gaps, c->other) >= c->id.revision
		? UNDO_MOVED | UNDO_HALF
		: UNDO_MOVED);
}

/* Mark everything that a revision renamed, whatever the filters. */
static int mark_renames(struct selection *s, uint64_t revision)
{
	struct history_id id = {revision, 0};
	struct history_change c;
	int err = 0;

	if (s->renames_revision == revision)
		return 0;
	s->renames_revision = revision;
	while (!err && !undo_is_refused(s->plan) &&
	       !(err = history_change_seek(s->plan->txn, s->tenant, id, &c)) &&
	       c.id.revision == revision) {
		id.number = c.id.number + 1;
		err = count_examined(s);
		if (!err && is_move(&c))
			err = mark_move(s, &c);
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Check whether a transaction both created and removed the path of c. That is
 * no change, and the history does not list it. */
static int check_transient(
    struct selection *s, const struct history_change *c, bool *out)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes key =
	    entry_key(buf, c->space, s->tenant, c->path);
	int err = c->command == CMD_TXN ? TALLY_ENOTFOUND : 0;

	for (uint64_t at = c->id.revision - 1;
	     err == TALLY_ENOTFOUND && at <= c->id.revision; at++) {
		struct entry unused;

		err = history_get(s->plan->txn, undo_view(s->plan, 0, key, at),
		    key, HISTORY_ATTRIBUTES, &unused);
	}
	*out = err == TALLY_ENOTFOUND;
	return *out || err == TALLY_ERANGE ? 0 : err;
}

/* Return true if the change has the request's API key and user. For a key with
 * an owner, that user need not be the caller. */
static bool is_by_client(
    const struct undo_plan *p, const struct history_change *c)
{
	const struct cmd_caller *caller = &p->op.caller;

	return caller->key_id.len &&
	       tally_bytes_eq(c->author.key_id, caller->key_id) &&
	       history_claims_agree(
		   &c->author, &(struct history_author){.node = caller->node});
}

/* Return true if a revert may pass over a change that its caller cannot see. */
static bool may_omit(const struct undo_plan *p, const struct history_change *c)
{
	const struct cmd *op = &p->op;

	/* Without filters, a revision is undone as a whole. */
	if (op->undo.ranges.len && !op->key.len && !op->undo.author.len)
		return false;
	if (!(op->caller.flags & CMD_CALLER_CHECK_MODES) ||
	    !tally_bytes_starts(c->path, op->caller.prefix) ||
	    c->id.revision <= p->hidden_until)
		return true;
	/* A user who has removed a private file expects it to return. */
	return op->undo.policy == UNDO_SKIP ||
	       !(undo_is_by_caller(p, c) || is_by_client(p, c));
}

static int on_revert_change(struct selection *s, const struct history_change *c)
{
	const struct cmd *op = &s->plan->op;
	bool is_transient, is_visible;
	int err = count_examined(s);

	if (err || (op->undo.author.len &&
		       !history_author_matches(c, op->undo.author)))
		return err;
	err = check_transient(s, c, &is_transient);
	if (err || is_transient)
		return err;
	err = undo_may_see(s->plan, c, &is_visible);
	if (err)
		return err;
	if (!is_visible)
		return may_omit(s->plan, c) ? 0
					    : undo_refuse(s->plan, UNDO_HIDDEN);
	if (is_move(c))
		return mark_renames(s, c->id.revision);
	return mark_change(s, c,
	    c->kind == HISTORY_EXPIRE && op->undo.ranges.len ? UNDO_REVIVED
							     : 0);
}

/* Select from the revision "first" on, or from the window's start if it
 * is 0. */
static int revert_range(struct selection *s, uint64_t first, uint64_t last)
{
	const struct history_search search = {.tenant = s->tenant,
	    .path = s->plan->op.key,
	    .from = {first, 0},
	    .until = last,
	    .limit = UNDO_CHANGES_MAX + 1};
	int err;

	if (first && first <= s->window.first)
		return undo_refuse(s->plan, UNDO_OUT_OF_RANGE);
	err = history_find(s->plan->txn, &search, &s->ids);
	return err ? err : each_change(s, on_revert_change);
}

/* Set *is_foreign if the tenant has no change in a range,
 * whatever the filters. */
static int check_foreign(
    struct selection *s, uint64_t first, uint64_t last, bool *is_foreign)
{
	const struct history_id id = {first, 0};
	struct history_change c;
	const int err = history_change_seek(s->plan->txn, s->tenant, id, &c);

	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (err || c.id.revision > last)
		*is_foreign = true;
	return 0;
}

/* Refuse a revert from the revision lowest on, if it would omit changes. */
static int check_complete(
    struct selection *s, uint64_t lowest, bool has_foreign)
{
	const struct cmd *op = &s->plan->op;
	const int err = record_gaps(s, lowest);

	if (err)
		return err;
	/* Only "no match" does not confirm a guess at a purged name. */
	if (s->plan->is_preview && !s->marks.len && !s->knows_gap)
		return 0;
	/* The first change that is listed would not be the first one. */
	if ((op->undo.first || !s->marks.len) &&
	    history_gaps_until(s->window.gaps, op->key) >= lowest)
		return undo_refuse(s->plan, UNDO_IN_GAP);
	/* The others would be undone, and this one would remain in effect. */
	if (has_foreign && s->marks.len && !undo_is_refused(s->plan))
		return undo_refuse(s->plan, UNDO_FOREIGN);
	return 0;
}

static int revert_tenant(struct selection *s)
{
	const struct cmd *op = &s->plan->op;
	struct tally_reader in =
	    tally_reader(op->undo.ranges.p, op->undo.ranges.len);
	uint64_t lowest = op->undo.ranges.len ? UINT64_MAX : op->undo.first;
	bool has_foreign = false;
	int err = op->undo.ranges.len
		      ? 0
		      : revert_range(s, op->undo.first, op->undo.last);

	while (!err && !undo_is_refused(s->plan) && in.left) {
		const uint64_t first = rd_le64(&in), last = rd_le64(&in);

		if (in.bad || !first || first > last)
			return undo_refuse(s->plan, UNDO_INVALID);
		if (last > s->window.last)
			return undo_refuse(s->plan, UNDO_OUT_OF_RANGE);
		lowest = MIN(lowest, MAX(first, op->undo.first));
		err = revert_range(
		    s, MAX(first, op->undo.first), MIN(last, op->undo.last));
		if (!err && op->tenant.len)
			err = check_foreign(s, first, last, &has_foreign);
	}
	if (err)
		return err;
	return check_complete(s, MAX(lowest, s->window.first + 1), has_foreign);
}

/* A tenant may have been deleted since the batch was planned. */
static int check_listed_tenant(struct undo_plan *p, uint32_t id)
{
	struct tally_bytes name = p->op.tenant;
	struct fsm_tenant tenant = {0};
	int err = name.len ? 0 : query_tenant_name(p->txn, id, &name);

	if (!err)
		err = tenant_get_active(p->txn, name, &tenant);
	if (fsm_is_local(err))
		return err;
	return id && tenant.id == id ? 0 : undo_refuse(p, UNDO_OUT_OF_RANGE);
}

/* The paths of a rename get a second mark, whose number joins them. */
static int select_batch(struct selection *s)
{
	struct undo_plan *p = s->plan;
	const struct cmd_batch *b = &p->op.undo.batch;
	struct tally_reader in = tally_reader(b->items.p, b->items.len);
	struct tally_bytes kept;
	struct undo_item i;
	int err = 0;

	while (!err && in.left && !undo_is_refused(p)) {
		if (!undo_batch_take(&in, &i, &kept) || i.target >= b->planned)
			return undo_refuse(p, UNDO_INVALID);
		if (!s->tenant || undo_tenant(&i) != s->tenant)
			err = check_listed_tenant(p, undo_tenant(&i));
		s->tenant = undo_tenant(&i);
		if (!err)
			err = mark(
			    s, i.key, i.target + 1, i.flags & UNDO_REVIVED);
		if (!err && i.flags & UNDO_MOVED)
			err = mark(
			    s, i.key, b->planned + 1 + i.group, UNDO_MOVED);
		if (!err && kept.len)
			err = mark(s, kept, UINT64_MAX, UNDO_KEPT);
	}
	return err;
}

/* --- restores */

static int mark_restored(struct selection *s, struct tally_bytes key)
{
	const uint64_t revision = s->plan->op.undo.revision;
	int err = count_examined(s);

	if (err ||
	    history_gaps_until(s->window.gaps, entry_key_path(key)) > revision)
		return err;
	return mark(s, key, revision + 1, 0);
}

static int on_restore_change(
    struct selection *s, const struct history_change *c)
{
	uint8_t buf[ENTRY_KEY_MAX];

	return mark_restored(s, entry_key(buf, c->space, s->tenant, c->path));
}

/* Mark the paths of the scope that have a later change, by one search of the
 * index for each, however often they were written. */
static int restore_from_index(struct selection *s, enum tally_space space)
{
	const struct history_id after = {s->plan->op.undo.revision + 1, 0};
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes prefix =
	    entry_key(buf, space, s->tenant, s->plan->op.key);
	struct history_index x;
	int err = history_index_open(s->plan->txn, &x);

	if (!err)
		err = history_index_seek(&x, prefix, prefix);
	while (!err) {
		err = history_index_find(&x, after);
		if (err == TALLY_ENOTFOUND)
			err = 0;
		else if (!err && tally_path_within(
				     entry_key_path(x.key), s->plan->op.key))
			err = mark_restored(s, x.key);
		if (!err)
			err = history_index_next_path(&x);
	}
	history_index_close(&x);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int restore_tenant(struct selection *s)
{
	struct undo_plan *p = s->plan;
	const uint64_t revision = p->op.undo.revision;
	const struct history_search search = {.tenant = s->tenant,
	    .path = p->op.key,
	    .from = {revision + 1, 0},
	    .until = UINT64_MAX,
	    .limit = RESTORE_FIND_MAX};
	struct history_view view;
	int err = history_view_open(p->txn, s->tenant, revision, &view);

	history_view_close(&view);
	if (err)
		return err == TALLY_ERANGE ? undo_refuse(p, UNDO_OUT_OF_RANGE)
					   : err;
	if (revision == s->window.last)
		return 0;
	if (history_gaps_until(s->window.gaps, p->op.key) > revision)
		return undo_refuse(p, UNDO_IN_GAP);
	err = record_gaps(s, revision + 1);
	if (!err)
		err = history_find(p->txn, &search, &s->ids);
	if (err || s->ids.len < RESTORE_FIND_MAX * sizeof(struct history_id))
		return err ? err : each_change(s, on_restore_change);
	err = restore_from_index(s, TALLY_SPACE_KEYS);
	return err ? err : restore_from_index(s, TALLY_SPACE_BLOBS);
}

/* A path that has neither changes nor entries is probably mistyped. */
static int check_scope_exists(struct undo_plan *p)
{
	struct query_scope scope = p->scope;
	struct tally_attr attr;
	int err;

	if (!p->op.tenant.len || (scope.tenant && !p->op.key.len))
		return 0;
	scope.space = TALLY_SPACE_KEYS;
	err = scope.tenant && !undo_omits(&p->op.undo, scope.space)
		  ? query_stat(p->txn, &scope, p->op.key, &attr)
		  : TALLY_ENOTFOUND;
	scope.space = TALLY_SPACE_BLOBS;
	if (err == TALLY_ENOTFOUND && scope.tenant &&
	    !undo_omits(&p->op.undo, scope.space))
		err = query_stat(p->txn, &scope, p->op.key, &attr);
	return err == TALLY_ENOTFOUND ? undo_refuse(p, UNDO_NO_MATCH) : err;
}

/* The order of the items within a tenant and namespace ensures that no path has
 * two. Those above the scope only say how to create a missing parent. */
static int select_staged(struct selection *s)
{
	struct undo_plan *p = s->plan;
	struct tally_reader in =
	    tally_reader(p->op.undo.targets.p, p->op.undo.targets.len);
	struct tally_bytes previous = none, key, record;
	int err = 0;

	while (!err && in.left && !(err = count_examined(s))) {
		const size_t offset = p->op.undo.targets.len - in.left;

		if (!stage_keyed_take(&in, &key, &record) ||
		    (tally_bytes_starts(
			 previous, tally_bytes(key.p, ENTRY_KEY_HEAD_LEN)) &&
			tally_bytes_cmp(previous, key) >= 0))
			return undo_refuse(p, UNDO_INVALID);
		previous = key;
		if (tally_path_within(entry_key_path(key), p->op.key))
			err = mark(s, key, offset + 1, 0);
		else
			stage_item_put(&p->parents, key, record);
	}
	return err ? err : p->parents.err;
}

/* --- tenants */

static int select_tenant(struct selection *s, uint32_t tenant)
{
	struct history_window own;
	int err = history_window(s->plan->txn, tenant, &s->window);

	s->tenant = tenant;
	s->renames_revision = 0;
	own = s->window;
	if (err || (err = history_window_narrow(s->plan->txn, tenant,
			s->plan->op.undo.key_revision, &own)))
		return err;
	s->plan->hidden_until = own.first;
	return s->plan->op.type == CMD_REVERT ? revert_tenant(s)
					      : restore_tenant(s);
}

static int select_all_tenants(struct selection *s)
{
	struct tally_bytes name, raw;
	struct fsm_tenant tenant;
	struct store_iter *it;
	int err = store_iter_open(s->plan->txn, STORE_TENANT, &it);

	if (err)
		return err;
	err = store_iter_first(it, &name, &raw);
	/* Without tenants, the window must still be checked. */
	if (err == TALLY_ENOTFOUND) {
		err = select_tenant(s, 0);
		if (!err)
			err = TALLY_ENOTFOUND;
	}
	while (!err && !undo_is_refused(s->plan)) {
		err = fsm_tenant_decode(raw, &tenant);
		if (!err && !tenant.is_deleting)
			err = select_tenant(s, tenant.id);
		if (!err)
			err = store_iter_next(it, &name, &raw);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- from marks to items */

static int on_compare_keys(const void *a, const void *b)
{
	const struct mark *x = a, *y = b;
	const int order = tally_bytes_cmp(mark_key(x), mark_key(y));

	if (order || x->revision == y->revision)
		return order ? order : x->flags - y->flags;
	return x->revision < y->revision ? -1 : 1;
}

static int on_compare_revisions(const void *a, const void *b)
{
	const struct mark *x = a, *y = b;

	if (x->revision == y->revision)
		return (x->item > y->item) - (x->item < y->item);
	return x->revision < y->revision ? -1 : 1;
}

/* Add the ancestors below the root, and sort by key and revision. */
static int mark_ancestors(struct selection *s)
{
	struct tally_bytes previous = none;
	size_t count;
	struct mark *all = marks_of(s, &count);

	for (size_t i = 0; i < count; i++)
		all[i].key = s->plan->keys.p + all[i].key_at;
	qsort(all, count, sizeof(*all), on_compare_keys);
	for (size_t i = 0, unused; i < count && !s->marks.err; i++) {
		const struct tally_bytes key =
		    mark_key(marks_of(s, &unused) + i);

		for (size_t len = ENTRY_KEY_HEAD_LEN; len < key.len; len++) {
			const struct mark m = {.key = key.p,
			    .key_len = (uint16_t)len,
			    .revision = UINT64_MAX};

			if (key.p[len] == '/' &&
			    !tally_bytes_starts(
				previous, tally_bytes(key.p, len + 1)))
				tally_buf_put(&s->marks, &m, sizeof(m));
		}
		previous = key;
	}
	all = marks_of(s, &count);
	qsort(all, count, sizeof(*all), on_compare_keys);
	return s->marks.err;
}

/* Check whether an entry differs between two revisions. Contents that are not
 * retained count as different. */
static int differs(struct undo_plan *p, struct tally_bytes key, uint64_t a,
    uint64_t b, bool *out)
{
	*out = false;
	for (int i = 0; a != b && i < 2; i++) {
		const enum history_detail detail =
		    i ? HISTORY_CONTENTS : HISTORY_ATTRIBUTES;
		struct entry x, y;
		const int errs[] = {history_get(p->txn, undo_view(p, 0, key, a),
					key, detail, &x),
		    history_get(
			p->txn, undo_view(p, 1, key, b), key, detail, &y)};

		for (int k = 0; k < 2; k++)
			if (errs[k] && errs[k] != TALLY_ENOTFOUND &&
			    errs[k] != TALLY_ERANGE)
				return errs[k];
		if (errs[0] || errs[1]) {
			*out = errs[0] != errs[1] || errs[0] == TALLY_ERANGE;
			break;
		}
		if (x.ino == y.ino && x.revision == y.revision &&
		    x.version == y.version)
			break;
		*out = i && !stage_entry_eq(&x, &y);
	}
	return 0;
}

/* Set UNDO_OVERTAKEN if the changes after a revision, up to another, have had a
 * net effect. */
static int check_between(
    struct undo_plan *p, struct undo_item *i, uint64_t after, uint64_t until)
{
	bool is_overtaken = false;
	int err = 0;

	if (!(i->flags & UNDO_OVERTAKEN) && until > after)
		err = differs(p, i->key, after, until, &is_overtaken);
	i->flags |= is_overtaken ? UNDO_OVERTAKEN : 0;
	return err;
}

/* Report whether c has only set a directory's times, or is a revert's update of
 * a file's link count. */
static bool is_side_effect(const struct history_change *c)
{
	return c->kind == HISTORY_TOUCH ||
	       (c->kind == HISTORY_ATTR && c->command == CMD_REVERT &&
		   c->image != HISTORY_ABSENT &&
		   c->before.kind != TALLY_KIND_DIR);
}

/* Like check_between, for the changes after the base. A revert that resumes is
 * done with the paths that it has changed, unless another has followed. */
static int check_after_base(struct undo_plan *p, struct undo_item *i)
{
	const struct history_id after = {undo_base(p) + 1, 0};
	const uint64_t now = store_state(p->txn)->revision;
	bool has_own = false, has_reverts = false;
	struct history_change c;
	struct history_index x;
	int err;

	if (undo_is_batch(p))
		return check_between(p, i, undo_base(p), now);
	err = history_index_get(p->txn, i->key, &x);
	if (!err)
		err = history_index_find(&x, after);
	for (; !err && !(err = history_index_change(&x, &c));
	     err = history_index_next(&x)) {
		if (is_side_effect(&c)) {
			/* One batch deals with all the names of a file. */
			has_own |= c.kind == HISTORY_ATTR &&
				   c.first_batch == p->op.undo.batch.first &&
				   !(i->flags & UNDO_OVERTAKEN);
			continue;
		}
		/* A file that was reverted before another client changed it has
		 * not been left out. A directory's entries may still be. */
		if (c.command != CMD_REVERT && has_own && !has_reverts &&
		    c.before.kind != TALLY_KIND_DIR) {
			err = TALLY_ENOTFOUND;
			break;
		}
		if (c.command != CMD_REVERT) {
			i->flags |= UNDO_OVERTAKEN;
			return 0;
		}
		if (c.first_batch == p->op.undo.batch.first)
			has_own = true;
		else
			has_reverts = true;
	}
	if (err != TALLY_ENOTFOUND)
		return err;
	if (has_reverts)
		return check_between(p, i, undo_base(p), now);
	if (has_own)
		i->flags &= (uint16_t) ~(UNDO_SELECTED | UNDO_OVERTAKEN);
	return 0;
}

/* Check what follows the mark m, up to the next one of the same path or else up
 * to now. next may be NULL. */
static int check_overtaken(struct undo_plan *p, struct undo_item *i,
    const struct mark *m, const struct mark *next)
{
	const uint64_t base =
	    undo_base(p) ? undo_base(p) : store_state(p->txn)->revision;
	const bool is_last = !next || !(next->flags & UNDO_SELECTED);
	int err = 0;

	if (p->op.type != CMD_REVERT || !(m->flags & UNDO_SELECTED))
		return 0;
	if (!undo_is_batch(p)) /* the whole plan has checked that */
		err = check_between(
		    p, i, m->revision, is_last ? base : next->revision - 1);
	return err || !is_last || !undo_base(p) ? err : check_after_base(p, i);
}

int undo_force(struct undo_plan *p, struct undo_item *i)
{
	const bool may_be_newer = undo_base(p) && i->flags & UNDO_OVERTAKEN;

	i->flags &= (uint16_t)~UNDO_OVERTAKEN;
	return may_be_newer ? check_after_base(p, i) : 0;
}

static void item_add(struct undo_plan *p, const struct mark *m)
{
	const struct tally_bytes key = mark_key(m);
	const size_t len = tally_path_parent(entry_key_path(key));
	const struct undo_item *parent =
	    len ? undo_find(p, tally_bytes(key.p, ENTRY_KEY_HEAD_LEN + len))
		: NULL;

	p->items[p->count] = (struct undo_item){.key = key,
	    .flags = m->flags & UNDO_REVIVED,
	    .parent = parent ? (uint32_t)(parent - p->items) : UNDO_NO_ITEM,
	    .group = (uint32_t)p->count,
	    .from = UNDO_NO_ITEM,
	    .to = UNDO_NO_ITEM,
	    .target = m->revision - 1};
	p->count++;
}

static int make_items(struct selection *s)
{
	struct undo_plan *p = s->plan;
	size_t count;
	struct mark *all = marks_of(s, &count);
	int err = 0;

	p->items = tally_try_alloc(count * sizeof(*p->items));
	if (!p->items)
		return TALLY_ENOMEM;
	for (struct mark *m = all; !err && m < all + count; m++) {
		const bool has_next =
		    m + 1 < all + count &&
		    tally_bytes_eq(mark_key(m), mark_key(m + 1));

		if (m == all || !tally_bytes_eq(mark_key(m), mark_key(m - 1)))
			item_add(p, m);
		m->item = (uint32_t)p->count - 1;
		p->first_selected = m == all
					? m->revision
					: MIN(p->first_selected, m->revision);
		if (p->opts.batch_entries && m->flags & UNDO_SELECTED)
			undo_pair_add(&p->changes, m->revision, m->item);
		if (p->opts.batch_entries && m->flags & UNDO_MOVED &&
		    !(p->items[m->item].flags & UNDO_MOVED))
			undo_pair_add(&p->renames, m->revision, m->item);
		p->items[m->item].flags |= m->flags & (uint16_t)~UNDO_REVIVED;
		err = check_overtaken(
		    p, &p->items[m->item], m, has_next ? m + 1 : NULL);
	}
	if (!err)
		err = p->changes.err;
	return err ? err : p->renames.err;
}

static void join_renames(struct selection *s)
{
	struct undo_plan *p = s->plan;
	size_t count, moves = 0;
	struct mark *all = marks_of(s, &count);

	for (size_t i = 0; i < count; i++)
		if (all[i].flags & UNDO_MOVED)
			all[moves++] = all[i];
	qsort(all, moves, sizeof(*all), on_compare_revisions);
	for (size_t i = 1; i < moves; i++)
		if (all[i].revision == all[i - 1].revision)
			undo_group(p, &p->items[all[i].item])->group =
			    undo_group(p, &p->items[all[i - 1].item])->group;
}

struct undo_item *undo_group(struct undo_plan *p, struct undo_item *i)
{
	while (&p->items[i->group] != i) {
		i->group = p->items[i->group].group;
		i = &p->items[i->group];
	}
	return i;
}

static int on_compare_item(const void *key, const void *item)
{
	return tally_bytes_cmp(*(const struct tally_bytes *)key,
	    ((const struct undo_item *)item)->key);
}

struct undo_item *undo_find(const struct undo_plan *p, struct tally_bytes key)
{
	return bsearch(
	    &key, p->items, p->count, sizeof(*p->items), on_compare_item);
}

static int select_items(struct selection *s)
{
	struct undo_plan *p = s->plan;
	int err;

	if (undo_is_staged(p))
		err = select_staged(s);
	else if (undo_is_batch(p))
		err = select_batch(s);
	else if (p->op.tenant.len)
		err = select_tenant(s, p->scope.tenant);
	else
		err = select_all_tenants(s);
	if (err || undo_is_refused(p))
		return err;
	if (!s->marks.len && p->op.type == CMD_REVERT && !undo_is_batch(p))
		return undo_refuse(p, UNDO_NO_MATCH);
	if (!s->marks.len)
		return p->op.type == CMD_RESTORE ? check_scope_exists(p) : 0;
	err = mark_ancestors(s);
	if (!err)
		err = make_items(s);
	if (!err)
		join_renames(s);
	return err;
}

int undo_select(struct undo_plan *p)
{
	struct selection s = {.plan = p};
	int err;

	tally_buf_init(&s.marks, 2 * UNDO_CHANGES_MAX * sizeof(struct mark));
	tally_buf_init(&s.ids, SIZE_MAX);
	err = select_items(&s);
	tally_buf_fini(&s.marks);
	tally_buf_fini(&s.ids);
	return err == TALLY_ETOOBIG ? undo_refuse(p, UNDO_TOO_LARGE) : err;
}
