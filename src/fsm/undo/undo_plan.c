// SPDX-License-Identifier: Apache-2.0
/* Decides what becomes of each selected path; undo.h has the guarantees.
 *
 * A plan passes through these states. A problem in any step refuses it, and a
 * preview ends at CHECKED:
 *
 *   SELECTED  the items exist, with targets and rename groups (undo_select.c)
 *      |
 *   COMPARED  each selected item has an action, from its own two states alone
 *      |  <--+
 *      |     | another round, if UNDO_SKIP has found a new conflict
 *      |  ---+
 *   SETTLED   the actions agree with the tree, hard links, rights and locks
 *      |
 *   CHECKED   the totals fit the quota and the history (undo_totals.c)
 *      |
 *   APPLIED   by fsm_undo.c, which alone writes
 *
 * Invariants, numbered after those of undo.h:
 *
 * 8.  The items are sorted by key, so a directory precedes its contents. A
 *     backward pass therefore decides or removes a directory after its entries,
 *     and a forward pass creates it before them.
 * 9.  A conflict is never withdrawn, so the skipped items only increase. No
 *     ancestor is added or removed for an item that is now skipped, because
 *     begin_round resets those actions and the PER_ROUND flags.
 * 10. The last round has seen exactly the items that are applied. With
 *     UNDO_SKIP, it has found no new conflict, or else ROUNDS_MAX refuses the
 *     plan. With another policy, any conflict refuses it.
 * 11. Each entry receives its own target. Writing can destroy what the history
 *     derives a target from, so those targets are copied first. They are taken
 *     in the same order, and no action or conflict changes in between.
 */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

/* Skipping an item can cause further conflicts. After this many rounds, the
 * plan is refused. */
enum { ROUNDS_MAX = 16 };
/* The limits of undo_plan.copies, which do not affect the result. */
enum { COPY_BYTES_MAX = 1024, COPIES_BYTES_MAX = 64 << 20 };

static const unsigned PER_ROUND = UNDO_FILLED | UNDO_EMPTIED | UNDO_STAYS |
				  UNDO_IMPLIED | UNDO_RELINKED | UNDO_HOSTS;

void undo_summary_encode(const struct undo_summary *s, struct tally_buf *out)
{
	tally_buf_u8(out, UNDO_FIGURES);
	for (size_t i = 0; i < UNDO_FIGURES; i++)
		tally_buf_le64(out, s->n[i]);
	tally_buf_put(out, s->path, s->path_len);
}

int undo_summary_decode(struct tally_bytes in, struct undo_summary *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	const size_t count = rd_u8(&r);

	for (size_t i = 0; i < UNDO_FIGURES; i++)
		out->n[i] = rd_le64(&r);
	if (r.bad || count != UNDO_FIGURES || r.left > sizeof(out->path) ||
	    out->n[UNDO_F_PROBLEM] >= UNDO_PROBLEMS ||
	    out->n[UNDO_F_CONFLICT] >= UNDO_CONFLICTS)
		return TALLY_ECORRUPT;
	out->path_len = (uint16_t)r.left;
	memcpy(out->path, r.p, r.left);
	return 0;
}

/* --- the two states of an item */

struct history_view *undo_view(
    struct undo_plan *p, int which, struct tally_bytes key, uint64_t revision)
{
	struct history_view *v = &p->views[which];

	v->tenant = get_be32(key.p + 1);
	v->revision = revision;
	return v;
}

int undo_current(
    const struct undo_plan *p, struct tally_bytes key, struct fsm_entry *out)
{
	int err;

	*out = (struct fsm_entry){0};
	err = store_get(p->txn, STORE_ENTRY, key, &out->raw);
	out->exists = !err;
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return entry_decode(out->raw, &out->e);
}

/* Save the record that undo_target has just returned for i. */
static void copy_target(struct undo_plan *p, struct undo_item *i)
{
	const size_t offset = p->copies.len;

	if (undo_is_staged(p) || p->record.len > COPY_BYTES_MAX)
		return;
	tally_buf_le64(&p->copies, i->target);
	tally_buf_le32(&p->copies, (uint32_t)p->record.len);
	tally_buf_put(&p->copies, p->record.p, p->record.len);
	i->copy = p->copies.err ? 0 : (uint32_t)offset + 1;
}

static int past_target(
    struct undo_plan *p, const struct undo_item *i, struct entry *out)
{
	const uint8_t *copy = i->copy ? p->copies.p + i->copy - 1 : NULL;

	if (copy && get_le64(copy) == i->target)
		return entry_decode(
		    tally_bytes(copy + 12, get_le32(copy + 8)), out);
	return history_get(p->txn, undo_view(p, 0, i->key, i->target), i->key,
	    HISTORY_CONTENTS, out);
}

int undo_target(
    struct undo_plan *p, const struct undo_item *i, struct entry *out)
{
	const int err = undo_is_staged(p) ? undo_tree_target(p, i, out)
					  : past_target(p, i, out);

	if (err)
		return err;
	if (i->flags & UNDO_REVIVED)
		out->expires_at_ms = 0;
	tally_buf_reset(&p->record);
	entry_encode(out, &p->record);
	return p->record.err ? TALLY_ENOMEM
			     : entry_decode(tally_buf_bytes(&p->record), out);
}

/* An automatic directory comes and goes with its entries. That other entries
 * have done this to it later is no conflict: it is then treated like any
 * ancestor. wanted is NULL if there is to be no entry. */
static bool is_only_ancestor(const struct undo_item *i,
    const struct fsm_entry *cur, const struct entry *wanted)
{
	if (!(i->flags & UNDO_OVERTAKEN) || i->flags & UNDO_MOVED)
		return false;
	return (!cur->exists || cur->e.is_automatic) &&
	       (!wanted || wanted->is_automatic);
}

/* Check whether a directory existed without entries at i->target. */
static int was_empty(struct undo_plan *p, const struct undo_item *i, bool *out)
{
	struct history_view *view = undo_view(p, 0, i->key, i->target);
	uint8_t buf[ENTRY_KEY_MAX + 1];
	const struct tally_bytes low = {buf, i->key.len + 1};
	struct history_iter it;
	struct tally_bytes key;
	struct entry e;
	int err = history_get(p->txn, view, i->key, HISTORY_ATTRIBUTES, &e);

	*out = false;
	if (err || e.kind != TALLY_KIND_DIR)
		return fsm_is_local(err) ? err : 0;
	memcpy(buf, i->key.p, i->key.len);
	buf[i->key.len] = '/';
	err = history_iter_open(p->txn, view, low, &it);
	if (!err)
		err = history_iter_seek(&it, low, &key);
	history_iter_close(&it);
	*out = err == TALLY_ENOTFOUND;
	return fsm_is_local(err) ? err : 0;
}

static int has_current_entries(
    struct undo_plan *p, const struct undo_item *i, bool *out)
{
	uint8_t buf[ENTRY_KEY_MAX + 1];
	const struct tally_bytes low = {buf, i->key.len + 1};
	struct tally_bytes key;
	int err;

	memcpy(buf, i->key.p, i->key.len);
	buf[i->key.len] = '/';
	err = store_seek(p->txn, STORE_ENTRY, low, low.len, &key, NULL);
	*out = !err;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* If a revert skips all entries of a deleted automatic directory, the directory
 * must not return either. So it, too, is only an ancestor, unless it was empty.
 *
 * The state machine then gives it the record that it had with its first entry,
 * which may include a selected chmod. A preview retains its own target. */
static int check_follows_entries(
    struct undo_plan *p, struct undo_item *i, bool *out)
{
	bool is_empty = true, has_entries = false;
	int err = 0;

	if (p->op.type == CMD_REVERT && p->policy == UNDO_SKIP &&
	    !undo_is_batch(p) && !i->kind_now && !(i->flags & UNDO_MOVED))
		err = was_empty(p, i, &is_empty);
	*out = !is_empty;
	if (err || is_empty || !p->is_preview)
		return err;
	/* Other entries may have made it an implicit directory meanwhile. */
	err = has_current_entries(p, i, &has_entries);
	*out = i->has_target = !has_entries;
	p->needs_batch = true;
	return err;
}

/* Link i to the item from which it takes the entry with this inode, if any. */
static int link_source(struct undo_plan *p, struct undo_item *i, uint64_t ino)
{
	struct tally_bytes names, key;
	int err = query_names(p->txn, ino, &names);

	while (!err && entry_names_take(&names, &key)) {
		struct undo_item *from = undo_find(p, key);
		struct entry e;

		if (!from || from == i || from->to != UNDO_NO_ITEM)
			continue;
		/* A client can choose the same number again in another
		 * namespace or tenant. */
		if (memcmp(key.p, i->key.p, ENTRY_KEY_HEAD_LEN) != 0)
			continue;
		/* Another name of the file may stay where it is. */
		if (i->flags & UNDO_LINKED) {
			if (!(from->flags & UNDO_SELECTED))
				continue;
			err = undo_target(p, from, &e);
			if (fsm_is_local(err) || (!err && e.ino == ino))
				continue;
		}
		from->to = (uint32_t)(i - p->items);
		i->from = (uint32_t)(from - p->items);
		return 0;
	}
	return err;
}

static bool is_reowned(const struct undo_plan *p, const struct undo_item *i,
    const struct entry *cur, const struct entry *wanted)
{
	if (!(p->op.caller.flags & CMD_CALLER_CHECK_MODES))
		return false;
	if (i->flags & UNDO_LINKED || i->kind_now == TALLY_KIND_DIR)
		return false;
	return i->kind_now && cur->ino != wanted->ino &&
	       !undo_may_reown(p, cur, wanted);
}

/* cur is zero, or wanted NULL, if that state has no entry. */
static int choose_action(struct undo_plan *p, struct undo_item *i,
    const struct entry *cur, const struct entry *wanted)
{
	int err;

	i->kind_wanted = wanted ? (uint8_t)wanted->kind : 0;
	if (!wanted) {
		if (i->kind_now)
			i->action = UNDO_REMOVE;
		return undo_link_add(p, i, cur, NULL);
	}
	if (!i->kind_now)
		i->action = UNDO_ADD;
	else if (!stage_entry_eq(cur, wanted))
		i->action = UNDO_CHANGE;
	err = undo_link_add(p, i, cur, wanted);
	if (err)
		return err;
	if (is_reowned(p, i, cur, wanted))
		i->flags |= UNDO_REOWNED;
	/* The inode numbers of a backup may be those of another cluster. */
	if (undo_is_staged(p) || cur->ino == wanted->ino)
		return 0;
	return link_source(p, i, wanted->ino);
}

/* Set the action of an item from its two states alone. */
static int compare(struct undo_plan *p, struct undo_item *i)
{
	struct fsm_entry cur;
	struct entry wanted;
	bool follows = false;
	int err = undo_current(p, i->key, &cur);

	i->kind_wanted = i->kind_now = cur.exists ? (uint8_t)cur.e.kind : 0;
	if (err || !(i->flags & UNDO_SELECTED))
		return err;
	err = undo_target(p, i, &wanted);
	if (!err)
		copy_target(p, i);
	if (!err && entry_is_expired(&wanted, p->now_ms)) {
		i->flags |= UNDO_EXPIRED;
		err = TALLY_ENOTFOUND;
	}
	if (err == TALLY_ERANGE) {
		i->flags |= UNDO_SKIPPED;
		i->conflict = UNDO_UNRETAINED;
		return 0;
	}
	if (!err && wanted.is_automatic)
		err = check_follows_entries(p, i, &follows);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (follows || is_only_ancestor(i, &cur, err ? NULL : &wanted)) {
		i->flags &= (uint16_t) ~(UNDO_SELECTED | UNDO_OVERTAKEN);
		return 0;
	}
	return choose_action(p, i, &cur.e, err ? NULL : &wanted);
}

/* --- renames */

/* Mark the representative of each group in which some item has changes. */
static void mark_active_groups(struct undo_plan *p, unsigned flag)
{
	for (struct undo_item *i = p->items; i < p->items + p->count; i++)
		if (i->action)
			undo_group(p, i)->flags |= (uint16_t)flag;
}

/* A path that is already at its target needs no change, even if it is
 * overtaken. But if it was renamed, its other half would become a copy. */
static void find_overtaken(struct undo_plan *p)
{
	mark_active_groups(p, UNDO_FILLED);
	for (struct undo_item *i = p->items; i < p->items + p->count; i++) {
		if (i->conflict || !(undo_group(p, i)->flags & UNDO_FILLED))
			continue;
		if (i->flags & UNDO_HALF)
			i->conflict = UNDO_UNRETAINED;
		else if (i->flags & UNDO_OVERTAKEN)
			i->conflict = UNDO_CHANGED_LATER;
		i->flags |= i->conflict ? UNDO_SKIPPED : 0;
	}
}

static void skip_whole_renames(struct undo_plan *p)
{
	for (struct undo_item *i = p->items; i < p->items + p->count; i++)
		if (i->flags & UNDO_SKIPPED)
			undo_group(p, i)->flags |= UNDO_SKIPPED;
	for (struct undo_item *i = p->items; i < p->items + p->count; i++) {
		if (!(undo_group(p, i)->flags & UNDO_SKIPPED))
			continue;
		i->flags |= UNDO_SKIPPED;
		if (i->action && !i->conflict)
			i->conflict = UNDO_DEPENDENT;
	}
}

/* --- the tree */

static struct undo_item *parent_of(
    const struct undo_plan *p, const struct undo_item *i)
{
	return undo_at(p, i->parent);
}

/* Without UNDO_SKIP, an item with a conflict is planned as if it had none, so
 * that one conflict does not cause a list of others. */
static bool is_planned(const struct undo_plan *p, const struct undo_item *i)
{
	return i->action && !(i->flags & UNDO_STAYS) &&
	       (!i->conflict || p->op.undo.policy != UNDO_SKIP);
}

static unsigned final_kind(const struct undo_plan *p, const struct undo_item *i)
{
	return is_planned(p, i) ? i->kind_wanted : i->kind_now;
}

/* Check whether i was a directory without a record at a revision. */
static int was_implicit(struct undo_plan *p, const struct undo_item *i,
    uint64_t revision, bool *out)
{
	struct history_view view;
	const struct query_scope then = {.space = (enum tally_space)i->key.p[0],
	    .tenant = undo_tenant(i),
	    .past = &view};
	struct tally_attr attr = {0};
	int err = history_view_open(p->txn, then.tenant, revision, &view);

	if (!err)
		err = query_stat(p->txn, &then, entry_key_path(i->key), &attr);
	history_view_close(&view);
	*out = !err && attr.flags & TALLY_ATTR_IMPLICIT;
	return fsm_is_local(err) ? err : 0;
}

/* Plan to give a missing ancestor the record that it had with its child. */
static int restore_parent(
    struct undo_plan *p, struct undo_item *dir, const struct undo_item *child)
{
	struct undo_item then = {.key = dir->key,
	    .target = dir->has_target ? dir->target : child->target};
	bool is_undone = false;
	struct entry e;
	int err = undo_target(p, &then, &e);

	if (err == TALLY_ENOTFOUND)
		dir->implicit_at = then.target;
	if (err || e.kind != TALLY_KIND_DIR)
		return fsm_is_local(err) ? err : 0;
	/* The record may come from a selected chmod or chown. */
	if (p->op.type == CMD_REVERT && dir->flags & UNDO_SELECTED)
		err = was_implicit(p, dir, dir->target, &is_undone);
	if (is_undone)
		dir->implicit_at = dir->target;
	if (err || is_undone)
		return err;
	dir->flags &= (uint16_t) ~(UNDO_SELECTED | UNDO_EXPIRED);
	dir->target = then.target;
	dir->kind_wanted = TALLY_KIND_DIR;
	dir->action = UNDO_ADD;
	return 0;
}

/* How a directory compares with the one that its returning entries were in. */
enum privacy { PRIVACY_UNKNOWN, PRIVACY_KEPT, PRIVACY_LOST };

/* Report whether a user may search or list now, who could not do so in was. */
static bool is_more_open(const struct entry *now, const struct entry *was)
{
	const uint32_t group = S_IRGRP | S_IXGRP, others = S_IROTH | S_IXOTH;

	if ((was->mode & (group | others)) == (group | others))
		return false;
	if (now->uid != was->uid || (now->gid != was->gid && now->mode & group))
		return true;
	return now->mode & ~was->mode & (group | others);
}

/* Check whether another client has put the directory cur at the path of dir
 * since the base. */
static int is_replaced_since_base(struct undo_plan *p,
    const struct undo_item *dir, const struct entry *cur, bool *out)
{
	const struct history_id id = {cur->create_revision, 0};
	struct history_change made;
	struct entry at_base;
	int err = history_get(p->txn, undo_view(p, 0, dir->key, undo_base(p)),
	    dir->key, HISTORY_ATTRIBUTES, &at_base);

	*out = err || at_base.ino != cur->ino;
	if (!*out || fsm_is_local(err))
		return err;
	err = history_change_seek(p->txn, undo_tenant(dir), id, &made);
	if (!err && made.id.revision == id.revision && made.first_batch)
		*out = made.first_batch != p->op.undo.batch.first;
	return fsm_is_local(err) ? err : 0;
}

/* Set dir->privacy, for all entries like child. They return into their own
 * directory, unless the revert skips that, or another has taken its place. */
static int compare_privacy(
    struct undo_plan *p, struct undo_item *dir, const struct undo_item *child)
{
	const bool is_skipped = dir->conflict && p->op.undo.policy == UNDO_SKIP;
	struct fsm_entry cur;
	struct entry was;
	bool is_lost;
	int err;

	if (p->op.type != CMD_REVERT || (!is_skipped && !undo_base(p)))
		return 0;
	if (dir->kind_now != TALLY_KIND_DIR || is_planned(p, dir) ||
	    dir->privacy)
		return 0;
	dir->privacy = PRIVACY_KEPT;
	err = undo_current(p, dir->key, &cur);
	if (!err)
		err = history_get(p->txn,
		    undo_view(p, 0, dir->key, child->target), dir->key,
		    HISTORY_ATTRIBUTES, &was);
	if (err)
		return fsm_is_local(err) ? err : 0;
	is_lost = was.ino != cur.e.ino && is_more_open(&cur.e, &was);
	if (is_lost && !is_skipped)
		err = is_replaced_since_base(p, dir, &cur.e, &is_lost);
	if (is_lost)
		dir->privacy = PRIVACY_LOST;
	return err;
}

/* Make sure that all ancestors of a new entry are directories. */
static int place(struct undo_plan *p, struct undo_item *i)
{
	bool needs_record = !undo_is_batch(p);
	struct undo_item *dir;
	int err = 0;

	for (dir = parent_of(p, i); dir; dir = parent_of(p, dir))
		if (final_kind(p, dir) &&
		    final_kind(p, dir) != TALLY_KIND_DIR) {
			i->conflict = i->conflict ? i->conflict : UNDO_BLOCKED;
			return 0;
		} else if (!final_kind(p, dir) && dir->conflict &&
			   dir->kind_wanted && p->op.undo.policy == UNDO_SKIP) {
			/* It must not lose the protection of its directory. */
			i->conflict = UNDO_DEPENDENT;
			return 0;
		} else if ((err = compare_privacy(p, dir, i))) {
			return err;
		} else if (dir->privacy == PRIVACY_LOST) {
			i->conflict = UNDO_EXPOSED;
			return 0;
		}
	for (dir = parent_of(p, i); !err && dir && !(dir->flags & UNDO_FILLED);
	     dir = parent_of(p, dir)) {
		dir->flags |= UNDO_FILLED;
		needs_record |= !!(dir->flags & UNDO_KEPT);
		if (needs_record && !dir->kind_now && !dir->action &&
		    !dir->conflict)
			err = restore_parent(p, dir, i);
	}
	return err;
}

/* Check whether the plan leaves any entry below i. */
static int has_children(struct undo_plan *p, struct undo_item *i, bool *out)
{
	uint8_t buf[ENTRY_KEY_MAX + 1];
	const struct tally_bytes low = {buf, i->key.len + 1};
	struct tally_bytes key;
	struct store_iter *it;
	int err;

	*out = i->flags & UNDO_FILLED || i->key.len == ENTRY_KEY_HEAD_LEN;
	if (*out)
		return 0;
	memcpy(buf, i->key.p, i->key.len);
	buf[i->key.len] = '/';
	for (err = store_iter_start(p->txn, STORE_ENTRY, low, &it, &key, NULL);
	     !err && !*out; err = store_iter_next(it, &key, NULL)) {
		const struct undo_item *child = undo_find(p, key);

		*out = !child || final_kind(p, child);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Check whether the directory i is to exist without a record. It has no change
 * of its own when it vanishes with its entries, so its target may be later than
 * theirs. It then takes the earliest of those that have an entry. */
static int is_to_be_implicit(
    struct undo_plan *p, struct undo_item *i, bool *out)
{
	const struct undo_item *const end = p->items + p->count;
	uint64_t target = i->target;
	int err;

	/* Only skipped entries can remain below one that is not staged. */
	*out = p->op.type == CMD_RESTORE_COMMIT &&
	       (!p->summary.n[UNDO_F_CONFLICTS] || i->flags & UNDO_FILLED);
	if (undo_is_staged(p))
		return 0;
	err = was_implicit(p, i, target, out);
	if (err || *out)
		return err;
	for (const struct undo_item *below = i + 1;
	     below < end && tally_bytes_starts(below->key, i->key); below++)
		if (below->key.p[i->key.len] == '/' && below->kind_wanted)
			target = MIN(target, below->target);
	if (target < i->target)
		err = was_implicit(p, i, target, out);
	if (*out)
		i->target = target;
	return err;
}

/* Decide on a directory that is to lose its record, but not all its entries. */
static int keep_directory(struct undo_plan *p, struct undo_item *i)
{
	struct fsm_entry cur;
	bool is_implicit;
	int err = is_to_be_implicit(p, i, &is_implicit);

	if (!err)
		err = undo_current(p, i->key, &cur);
	if (err)
		return err;
	if (is_implicit)
		i->flags |= UNDO_IMPLIED;
	else if (p->op.type != CMD_REVERT || p->policy == UNDO_FORCE ||
		 cur.e.is_automatic)
		i->flags |= UNDO_STAYS;
	else if (!i->conflict)
		i->conflict = UNDO_NOT_EMPTY;
	return 0;
}

/* Like was_empty, before the first selected change below i. That need not be
 * among the changes that the plan undoes, if a later one has cancelled it. */
static int was_empty_at_first(
    struct undo_plan *p, const struct undo_item *i, bool *out)
{
	const struct undo_item *const end = p->items + p->count;
	struct undo_item first = {.key = i->key, .target = i->target};

	for (const struct undo_item *below = i + 1;
	     below < end && tally_bytes_starts(below->key, i->key); below++)
		if (below->key.p[i->key.len] == '/' &&
		    below->flags & UNDO_SELECTED)
			first.target = MIN(first.target, below->target);
	*out = false;
	return first.target < i->target ? was_empty(p, &first, out) : 0;
}

/* Plan to remove an automatic directory that loses its last entry, as a delete
 * would, unless it was empty before. A restore leaves those in its scope as
 * they were. */
static int prune(struct undo_plan *p, struct undo_item *i)
{
	struct fsm_entry cur;
	bool is_needed = true;
	int err;

	if (i->flags & UNDO_KEPT)
		return 0;
	if (p->op.type != CMD_REVERT &&
	    tally_path_within(entry_key_path(i->key), p->op.key))
		return 0;
	err = undo_current(p, i->key, &cur);
	if (!err && cur.exists && cur.e.is_automatic)
		err = has_children(p, i, &is_needed);
	if (!err && !is_needed && !undo_is_staged(p))
		err = was_empty(p, i, &is_needed);
	if (!err && !is_needed && p->op.type == CMD_REVERT)
		err = was_empty_at_first(p, i, &is_needed);
	if (!err && !is_needed) {
		i->action = UNDO_REMOVE;
		i->kind_wanted = 0;
	}
	return err;
}

/* Check an item against what remains below it, which has been decided. */
static int vacate(struct undo_plan *p, struct undo_item *i)
{
	const bool was_dir = i->kind_now == TALLY_KIND_DIR;
	bool is_occupied = false;
	int err = 0;

	if (!(i->flags & UNDO_SELECTED))
		return i->flags & UNDO_EMPTIED && !i->action ? prune(p, i) : 0;
	if (is_planned(p, i) && i->kind_wanted != TALLY_KIND_DIR &&
	    (was_dir || !i->kind_now))
		err = has_children(p, i, &is_occupied);
	if (err || !is_occupied)
		return err;
	if (!i->kind_wanted)
		return keep_directory(p, i);
	i->conflict = i->conflict ? i->conflict : UNDO_BLOCKED;
	return 0;
}

/* Forget what the previous round has derived from other items. */
static void begin_round(struct undo_plan *p)
{
	for (struct undo_item *i = p->items; i < p->items + p->count; i++) {
		i->flags &= (uint16_t)~PER_ROUND;
		if (i->flags & UNDO_SELECTED || i->conflict)
			continue;
		i->action = UNDO_KEEP;
		i->kind_wanted = i->kind_now;
	}
}

/* An ancestor that is not restored itself takes its children's first target. */
static void record_removal(struct undo_item *dir, const struct undo_item *child)
{
	if (!(dir->flags & UNDO_SELECTED) && !dir->action &&
	    (!(dir->flags & UNDO_EMPTIED) || child->target < dir->target))
		dir->target = child->target;
	dir->flags |= UNDO_EMPTIED;
}

/* Report whether i loses its record, or the last entry that implies it. */
static bool vanishes(const struct undo_plan *p, const struct undo_item *i)
{
	if (final_kind(p, i))
		return false;
	return i->kind_now ||
	       (i->flags & UNDO_EMPTIED && !(i->flags & UNDO_KEPT));
}

static int run_round(struct undo_plan *p)
{
	struct undo_item *const end = p->items + p->count;
	int err = 0;

	begin_round(p);
	for (struct undo_item *i = p->items; !err && i < end; i++)
		if (i->action == UNDO_ADD && is_planned(p, i))
			err = place(p, i);
	/* A path sorts before everything below it. */
	for (struct undo_item *i = end; !err && i-- > p->items;) {
		struct undo_item *parent = parent_of(p, i);

		err = vacate(p, i);
		if (parent && vanishes(p, i))
			record_removal(parent, i);
	}
	if (!err)
		err = undo_link_plan(p);
	for (struct undo_item *i = p->items; !err && i < end; i++)
		if (is_planned(p, i) && !i->conflict)
			err = undo_check_item(p, i);
	return err;
}

/* Return true if the last round has found a new conflict. */
static bool record_conflicts(struct undo_plan *p)
{
	bool has_new = false;

	for (struct undo_item *i = p->items; i < p->items + p->count; i++)
		if (i->conflict && !(i->flags & UNDO_SKIPPED)) {
			i->flags |= UNDO_SKIPPED;
			p->summary.n[UNDO_F_CONFLICTS]++;
			has_new = true;
		}
	return has_new;
}

static int settle(struct undo_plan *p)
{
	const bool skips = p->op.undo.policy == UNDO_SKIP;

	for (int round = 0; round < ROUNDS_MAX; round++) {
		int err;

		if (skips)
			skip_whole_renames(p);
		err = run_round(p);
		if (err || !skips || !record_conflicts(p))
			return err;
	}
	return undo_refuse(p, UNDO_HAS_CONFLICTS);
}

/* --- the plan */

/* Report whether a conflict refuses the plan. What others change after a base
 * is left alone, as if they had done that after the revert. */
static bool is_refusal(const struct undo_plan *p, enum undo_conflict conflict)
{
	if (p->policy == UNDO_SKIP)
		return false;
	return !undo_base(p) ||
	       (conflict != UNDO_CHANGED_LATER && conflict != UNDO_NOT_EMPTY &&
		   conflict != UNDO_BLOCKED && conflict != UNDO_DEPENDENT);
}

static void summarize_conflict(struct undo_plan *p, const struct undo_item *i)
{
	const struct tally_bytes path = entry_key_path(i->key);
	const bool refuses = !undo_is_refused(p) && is_refusal(p, i->conflict);
	struct undo_summary *s = &p->summary;

	if (refuses)
		(void)undo_refuse(p, UNDO_HAS_CONFLICTS);
	if (s->n[UNDO_F_CONFLICTS]++ && !refuses)
		return;
	s->n[UNDO_F_CONFLICT] = i->conflict;
	s->n[UNDO_F_SPACE] = i->key.p[0];
	s->path_len = (uint16_t)path.len;
	memcpy(s->path, i->key.p + ENTRY_KEY_HEAD_LEN, path.len);
}

static int summarize(struct undo_plan *p)
{
	struct undo_summary *s = &p->summary;
	struct query_scope standard;
	int err = query_scope(
	    p->txn, TALLY_SPACE_KEYS, tally_bytes_str("default"), &standard);

	s->n[UNDO_F_CONFLICTS] = 0;
	for (struct undo_item *i = p->items; i < p->items + p->count; i++) {
		if (i->flags & UNDO_STAYS)
			i->action = UNDO_KEEP;
		if (i->flags & UNDO_IMPLIED)
			i->action = UNDO_CHANGE;
		s->n[UNDO_F_EXPIRED] += i->flags & UNDO_EXPIRED && !i->conflict;
		if (!err && undo_applies(i)) {
			s->n[i->action]++;
			s->n[UNDO_F_OTHER_TENANTS] +=
			    undo_tenant(i) != standard.tenant;
		}
		if (i->conflict)
			summarize_conflict(p, i);
	}
	return err;
}

static bool is_valid(const struct cmd *op)
{
	const bool is_restricted =
	    op->caller.prefix.len ||
	    op->caller.flags & (CMD_CALLER_UNPRIVILEGED | CMD_CALLER_FOREIGN |
				   CMD_CALLER_CHECK_MODES);

	if (op->undo.policy > UNDO_SKIP)
		return false;
	if (op->key.len && tally_path_check(op->key))
		return false;
	if (op->tenant.len && tally_path_check_tenant(op->tenant))
		return false;
	if (!is_restricted || op->type == CMD_TREE_COMMIT)
		return true;
	/* Only an administrator of the cluster restores, spans tenants, or
	 * relies on a backup. */
	return op->type == CMD_REVERT && op->tenant.len &&
	       !op->undo.saved_revision;
}

static int plan(struct undo_plan *p)
{
	int err = undo_select(p);

	if (err || undo_is_refused(p) || !p->count)
		return err;
	p->needs_batch = p->views[0].has_withheld;
	for (size_t i = 0; !err && i < p->count; i++)
		err = compare(p, &p->items[i]);
	for (size_t i = 0; !err && p->policy == UNDO_FORCE && i < p->count; i++)
		err = undo_force(p, &p->items[i]);
	if (err)
		return err;
	find_overtaken(p);
	err = settle(p);
	if (!err)
		err = summarize(p);
	return err || undo_is_refused(p) ? err : undo_check_totals(p);
}

/* opts is NULL unless this is a preview. */
static int make(struct store_txn *t, const struct cmd *op, int64_t now_ms,
    uint64_t disk_bytes, const struct undo_opts *opts, struct undo_plan *out)
{
	int err = 0;

	*out = (struct undo_plan){.txn = t,
	    .op = *op,
	    .opts = opts ? *opts : (struct undo_opts){0},
	    .is_preview = opts,
	    .now_ms = now_ms,
	    .disk_bytes = disk_bytes};
	out->views[0].ignores_departures = !out->is_preview;
	tally_buf_init(&out->batches, SIZE_MAX);
	tally_buf_init(&out->batch_items, SIZE_MAX);
	tally_buf_init(&out->changes, SIZE_MAX);
	tally_buf_init(&out->renames, SIZE_MAX);
	tally_buf_init(&out->gaps, SIZE_MAX);
	tally_buf_init(&out->links, SIZE_MAX);
	tally_buf_init(&out->parents, SIZE_MAX);
	tally_buf_init(&out->keys, UNDO_KEY_BYTES_MAX);
	tally_buf_init(&out->record, CMD_RESULT_DATA_MAX);
	tally_buf_init(&out->copies, COPIES_BYTES_MAX);
	tally_buf_init(&out->views[0].value, TALLY_VALUE_HARD_MAX);
	tally_buf_init(&out->views[1].value, TALLY_VALUE_HARD_MAX);
	if (!is_valid(op) || undo_base(out) > store_state(t)->revision)
		return undo_refuse(out, UNDO_INVALID);
	out->policy = (enum undo_policy)op->undo.policy;
	if (undo_base(out))
		out->op.undo.policy = UNDO_SKIP;
	if (op->tenant.len)
		err = query_scope(t, TALLY_SPACE_KEYS, op->tenant, &out->scope);
	if (err)
		return err;
	/* The caller may write to t once it has the plan. */
	out->views[0].is_frozen = out->views[1].is_frozen = true;
	err = plan(out);
	out->views[0].is_frozen = out->views[1].is_frozen = false;
	return err;
}

int undo_plan_make(struct store_txn *t, const struct cmd *op, int64_t now_ms,
    uint64_t disk_bytes, struct undo_plan *out)
{
	return make(t, op, now_ms, disk_bytes, NULL, out);
}

int undo_plan_preview(struct store_txn *t, const struct cmd *op, int64_t now_ms,
    uint64_t disk_bytes, struct undo_opts opts, struct undo_plan *out)
{
	return make(t, op, now_ms, disk_bytes, &opts, out);
}

void undo_plan_fini(struct undo_plan *p)
{
	free(p->items);
	tally_buf_fini(&p->batches);
	tally_buf_fini(&p->batch_items);
	tally_buf_fini(&p->changes);
	tally_buf_fini(&p->renames);
	tally_buf_fini(&p->gaps);
	tally_buf_fini(&p->keys);
	tally_buf_fini(&p->links);
	tally_buf_fini(&p->parents);
	tally_buf_fini(&p->record);
	tally_buf_fini(&p->copies);
	history_view_close(&p->views[0]);
	history_view_close(&p->views[1]);
	p->items = NULL;
	p->count = 0;
}
