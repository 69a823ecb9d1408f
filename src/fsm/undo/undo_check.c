// SPDX-License-Identifier: Apache-2.0
/* Checks of a plan against rights and locks; see undo.h. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "fsm/history/history_index.h"
#include "wire/api/history_author.h"

/* How long a file may have its name and still count as temporary. */
enum { TEMPORARY_MAX_S = 60 };

static struct query_scope scope_of(struct tally_bytes key)
{
	return (struct query_scope){
	    .space = (enum tally_space)key.p[0], .tenant = get_be32(key.p + 1)};
}

/* Turn a refusal into false. */
static int granted(int err, bool *out)
{
	*out = !err;
	return fsm_is_local(err) ? err : 0;
}

/* --- what the caller may see */

static bool is_above_prefix(const struct undo_plan *p, struct tally_bytes path)
{
	const struct tally_bytes prefix = p->op.caller.prefix;

	return path.len && path.len < prefix.len &&
	       tally_bytes_starts(prefix, path) && prefix.p[path.len] == '/';
}

/* A key for "app/" may have created or emptied the directory "app", or have
 * given it a record with an apply. */
static bool is_open_to_key(
    const struct cmd_caller *caller, const struct history_change *c)
{
	return c->kind == HISTORY_MKDIR || c->before.is_automatic ||
	       (c->command == CMD_TREE_COMMIT &&
		   tally_bytes_eq(c->author.key_id, caller->key_id));
}

/* Check that the caller could read a path at a revision. Its owner can, if need
 * be after a chmod. */
static int check_read(
    struct undo_plan *p, struct tally_bytes key, uint64_t revision)
{
	const struct cmd_caller *caller = &p->op.caller;
	const struct tally_bytes path = entry_key_path(key);
	struct query_scope then = scope_of(key);
	struct fsm_entry now;
	struct entry was;
	int err;

	then.past = undo_view(p, 0, key, revision);
	err = query_access(p->txn, &then, caller, path, QUERY_READ);
	if (err != TALLY_EACCES ||
	    (err = query_access(p->txn, &then, caller, path, 0)))
		return err;
	err = history_get(p->txn, then.past, key, HISTORY_ATTRIBUTES, &was);
	if (!err)
		err = undo_current(p, key, &now);
	if (fsm_is_local(err))
		return err;
	if (err || was.uid != caller->uid ||
	    (now.exists && now.e.uid != caller->uid))
		return TALLY_EACCES;
	return history_check_departures(
	    p->txn, &then, caller, path, QUERY_READ);
}

/* Check that the caller could learn each name in a directory's path, apart from
 * those in the request and in its prefix. */
static int check_listed(
    struct undo_plan *p, struct tally_bytes key, uint64_t revision)
{
	const struct cmd_caller *caller = &p->op.caller;
	struct tally_bytes path = entry_key_path(key);
	struct query_scope then = scope_of(key);
	int err = 0;

	then.past = undo_view(p, 0, key, revision);
	while (!err && path.len && !tally_path_within(p->op.key, path) &&
	       !is_above_prefix(p, path)) {
		path.len = tally_path_parent(path);
		err = query_access_past_component(
		    p->txn, &then, caller, path, QUERY_READ);
	}
	return err;
}

int undo_may_see(
    struct undo_plan *p, const struct history_change *change, bool *out)
{
	const struct cmd_caller *caller = &p->op.caller;
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes key =
	    entry_key(buf, change->space, p->scope.tenant, change->path);
	const uint64_t revision = change->id.revision;
	const struct tally_bytes dir = {
	    key.p, ENTRY_KEY_HEAD_LEN + tally_path_parent(change->path)};
	int err;

	*out = tally_bytes_starts(change->path, caller->prefix) ||
	       (is_above_prefix(p, change->path) &&
		   is_open_to_key(caller, change));
	if (revision <= p->hidden_until)
		*out = false;
	if (!*out || !(caller->flags & CMD_CALLER_CHECK_MODES))
		return 0;
	err = check_read(p, key, revision - 1);
	if (!err)
		err = check_read(p, key, revision);
	/* A name that the caller has not supplied needs a listing. */
	if (!err && !tally_bytes_eq(change->path, p->op.key))
		err = check_read(p, dir, revision - 1);
	if (!err)
		err = check_listed(p, dir, revision - 1);
	return granted(err, out);
}

bool undo_is_by_caller(
    const struct undo_plan *p, const struct history_change *c)
{
	const struct history_claim claim = history_author_claim(&c->author);

	if (history_is_expiry(c))
		return false;
	if (!c->author.key_id.len)
		return c->author.uid == p->op.caller.uid;
	return claim.is_set && claim.uid == p->op.caller.uid;
}

/* --- temporary files */

/* Get the first change of c's path from a revision on, within the selection. */
static int first_change(struct undo_plan *p, uint32_t tenant,
    const struct history_change *c, uint64_t from, struct history_change *out)
{
	const struct history_search search = {.tenant = tenant,
	    .path = c->path,
	    .from = {MAX(from, p->op.undo.first), 0},
	    .until = p->op.undo.last,
	    .limit = 1};
	struct history_id id;
	struct tally_buf ids = tally_buf(SIZE_MAX);
	int err;

	err = history_find(p->txn, &search, &ids);
	if (!err && !ids.len)
		err = TALLY_ENOTFOUND;
	if (!err)
		memcpy(&id, ids.p, sizeof(id));
	tally_buf_fini(&ids);
	return err ? err : history_change_get(p->txn, tenant, id, out);
}

/* Check that one author changed the same path twice in a short time. */
static bool is_one_edit(
    const struct history_change *a, const struct history_change *b)
{
	if (a->space != b->space || !tally_bytes_eq(a->path, b->path))
		return false;
	if (a->author.uid != b->author.uid ||
	    !tally_bytes_eq(a->author.key_id, b->author.key_id))
		return false;
	if (!history_claims_agree(&a->author, &b->author))
		return false;
	/* The first change must have created the name, and for a file. */
	if (a->image != HISTORY_ABSENT || b->before.kind == TALLY_KIND_DIR)
		return false;
	return b->time_ns - a->time_ns <= (int64_t)TEMPORARY_MAX_S * NS_PER_S;
}

static bool is_listed(const struct undo_plan *p, uint64_t revision)
{
	struct tally_reader in =
	    tally_reader(p->op.undo.ranges.p, p->op.undo.ranges.len);

	while (in.left && !in.bad) {
		const uint64_t first = rd_le64(&in), last = rd_le64(&in);

		if (first <= revision && revision <= last)
			return true;
	}
	return false;
}

/* Judge the half c of a rename by its two paths alone. */
static bool may_be_temporary(
    const struct undo_plan *p, const struct history_change *c)
{
	const size_t dir_len = tally_path_parent(c->path);

	if (p->op.undo.ranges.len)
		return !tally_path_within(c->path, p->op.key);
	/* Without a list of revisions, it must be beside the named file. */
	return tally_bytes_eq(c->other, p->op.key) &&
	       dir_len == tally_path_parent(c->other) &&
	       memcmp(c->path.p, c->other.p, dir_len) == 0;
}

/* Return true if end has created the source, or deleted the destination, that
 * is the path of the rename c. */
static bool bounds_lifetime(
    const struct history_change *end, const struct history_change *c)
{
	if (end->id.revision == c->id.revision ||
	    !tally_bytes_eq(end->path, c->path))
		return false;
	if (c->kind == HISTORY_MOVE_OUT)
		return end->kind == HISTORY_PUT && end->image == HISTORY_ABSENT;
	return end->kind == HISTORY_DELETE;
}

int undo_is_temporary(struct undo_plan *p, uint32_t tenant,
    const struct history_change *c, bool *out)
{
	const bool is_source = c->kind == HISTORY_MOVE_OUT;
	const bool has_list = p->op.undo.ranges.len;
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes key =
	    entry_key(buf, c->space, tenant, c->other);
	struct history_change end;
	struct entry replaced;
	int err;

	*out = false;
	if (!may_be_temporary(p, c))
		return 0;
	err = first_change(p, tenant, c,
	    is_source ? c->before.create_revision : c->id.revision + 1, &end);
	/* Listed revisions say themselves whether its whole life is undone. */
	if (!err && has_list) {
		*out = bounds_lifetime(&end, c) &&
		       tally_path_within(c->other, p->op.key) &&
		       c->before.kind != TALLY_KIND_DIR &&
		       is_listed(p, end.id.revision);
		return 0;
	}
	if (!err && is_source)
		err = history_get(p->txn,
		    undo_view(p, 0, key, c->id.revision - 1), key,
		    HISTORY_ATTRIBUTES, &replaced);
	if (!err)
		*out = is_source
			   ? end.kind == HISTORY_PUT && is_one_edit(&end, c)
			   : end.kind == HISTORY_DELETE && is_one_edit(c, &end);
	return fsm_is_local(err) ? err : 0;
}

/* --- what the caller may do */

/* Check whether the plan only moves the entry of i back from another path. */
static int is_moved_back(
    struct undo_plan *p, const struct undo_item *i, bool *out)
{
	const struct undo_item *from = undo_at(p, i->from);
	struct fsm_entry cur;
	struct entry wanted;
	int err;

	*out = false;
	if (!from || !(from->flags & UNDO_MOVED) || !from->action)
		return 0;
	/* It would be copied instead. */
	if (from->conflict && p->op.undo.policy == UNDO_SKIP)
		return 0;
	err = undo_current(p, from->key, &cur);
	if (!err)
		err = undo_target(p, i, &wanted);
	*out = !err && cur.exists && stage_entry_eq(&cur.e, &wanted);
	return err;
}

static bool is_move(const struct undo_item *from, const struct undo_item *to)
{
	return from->action == UNDO_REMOVE && to->action == UNDO_ADD;
}

static struct tally_bytes name_in(
    const struct undo_item *dir, const struct undo_item *i)
{
	return tally_bytes(i->key.p + dir->key.len, i->key.len - dir->key.len);
}

/* Check whether the entry of i moves back along with its directory, which needs
 * no rights of its own. They are in one group, and so are skipped together. */
static int is_carried(struct undo_plan *p, struct undo_item *i, bool *out)
{
	struct undo_item *from = undo_at(p, i->from),
			 *dir = undo_at(p, i->parent);
	struct undo_item *old_dir = dir ? undo_at(p, dir->from) : NULL;

	*out = false;
	if (!from || !old_dir || old_dir != undo_at(p, from->parent))
		return 0;
	if (!is_move(from, i) || !is_move(old_dir, dir) ||
	    old_dir->flags & UNDO_STAYS)
		return 0;
	if (undo_group(p, from) != undo_group(p, i) ||
	    undo_group(p, dir) != undo_group(p, i) ||
	    undo_group(p, old_dir) != undo_group(p, i))
		return 0;
	/* It has also been renamed within the directory. */
	if (!tally_bytes_eq(name_in(dir, i), name_in(old_dir, from)))
		return 0;
	return is_moved_back(p, i, out);
}

/* Check that the caller may write in a directory that is moved back to i, or
 * created there. Its owner can, if need be after a chmod. */
static int check_moved_dir(struct undo_plan *p, const struct undo_item *i)
{
	const struct undo_item *from = undo_at(p, i->from);
	struct fsm_entry dir;
	struct tally_attr a;
	int err;

	if (i->action != UNDO_ADD || i->kind_wanted != TALLY_KIND_DIR)
		return 0;
	/* Only a revert can create another user's; see is_own_removal. */
	if (!from && p->op.type != CMD_REVERT)
		return 0;
	err = from ? undo_current(p, from->key, &dir)
		   : history_get(p->txn, undo_view(p, 0, i->key, i->target),
			 i->key, HISTORY_ATTRIBUTES, &dir.e);
	if (err || dir.e.uid == p->op.caller.uid)
		return err;
	entry_attr(&dir.e, &a);
	return query_check_mode(&p->op.caller, &a, QUERY_WRITE | QUERY_SEARCH);
}

/* Check the directories that a new name changes, but that are not at their
 * paths yet: its parent, and itself if it changes its parent (rename(2)). */
static int check_moved_dirs(struct undo_plan *p, const struct undo_item *i)
{
	const struct undo_item *from = undo_at(p, i->from);
	const struct undo_item *dir = undo_at(p, i->parent);
	int err = from && from->parent != i->parent ? check_moved_dir(p, i) : 0;

	while (dir && !dir->kind_wanted)
		dir = undo_at(p, dir->parent);
	return err || !dir ? err : check_moved_dir(p, dir);
}

/* Check whether the caller has removed or replaced the wanted entry of i, and
 * has made every later change of its path, none of them by a revert. The caller
 * could have renamed it instead, and so gains nothing by bringing it back once
 * with its owner. */
static int is_own_removal(struct undo_plan *p, const struct undo_item *i,
    const struct entry *wanted, bool *out)
{
	struct history_index x;
	struct history_change c;
	int err;

	*out = false;
	if (p->op.type != CMD_REVERT ||
	    p->op.caller.flags & CMD_CALLER_KEY_OWNER)
		return 0;
	/* It may still exist under another name. */
	if (i->flags & UNDO_LINKED)
		return 0;
	err = history_index_get(p->txn, i->key, &x);
	if (!err)
		err = history_index_find(
		    &x, (struct history_id){i->target + 1, 0});
	for (; !err && !(err = history_index_change(&x, &c));
	     err = history_index_next(&x)) {
		const bool is_renamed =
		    history_has_moved(&c) && c.before.ino == wanted->ino;

		if (++p->later_changes > UNDO_CHANGES_MAX) {
			*out = false;
			break;
		}
		if (c.kind == HISTORY_TOUCH)
			continue;
		*out = undo_is_by_caller(p, &c) && c.command != CMD_REVERT &&
		       !is_renamed;
		if (!*out)
			break;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Check that the caller could create an entry with this owner and group. */
static int check_new_owner(
    struct undo_plan *p, const struct undo_item *i, const struct entry *wanted)
{
	const struct query_scope s = scope_of(i->key);
	struct tally_bytes dir = entry_key_path(i->key);
	struct tally_attr a;
	int err;

	if (wanted->uid != p->op.caller.uid)
		return TALLY_EPERM;
	if (cmd_caller_in_group(&p->op.caller, wanted->gid))
		return 0;
	do {
		dir.len = tally_path_parent(dir);
		err = query_stat(p->txn, &s, dir, &a);
	} while (err == TALLY_ENOTFOUND);
	if (err)
		return err;
	return a.mode & S_ISGID && a.gid == wanted->gid ? 0 : TALLY_EPERM;
}

/* Likewise, unless the caller only takes back a rename or a removal. */
static int check_owner(
    struct undo_plan *p, const struct undo_item *i, const struct entry *wanted)
{
	bool is_allowed;
	int err = granted(check_new_owner(p, i, wanted), &is_allowed);

	if (!err && !is_allowed)
		err = is_moved_back(p, i, &is_allowed);
	if (!err && !is_allowed)
		err = is_own_removal(p, i, wanted, &is_allowed);
	return err || is_allowed ? err : TALLY_EPERM;
}

bool undo_may_reown(const struct undo_plan *p, const struct entry *cur,
    const struct entry *wanted)
{
	if (cur->uid != wanted->uid)
		return false;
	return cur->uid == p->op.caller.uid ||
	       (cur->mode == wanted->mode && cur->gid == wanted->gid);
}

/* Check that the caller could turn cur into wanted with write and setattr. */
static int check_in_place(struct undo_plan *p, const struct undo_item *i,
    const struct entry *cur, const struct entry *wanted)
{
	const struct cmd_caller *caller = &p->op.caller;
	const struct query_scope s = scope_of(i->key);
	const struct tally_bytes path = entry_key_path(i->key);
	const bool is_owner = cur->uid == caller->uid;
	const bool writes = !tally_bytes_eq(cur->value, wanted->value) ||
			    !tally_bytes_eq(cur->xattrs, wanted->xattrs) ||
			    cur->expires_at_ms != wanted->expires_at_ms;
	int err;

	if (!undo_may_reown(p, cur, wanted))
		return TALLY_EPERM;
	if (cur->gid != wanted->gid &&
	    !cmd_caller_in_group(caller, wanted->gid))
		return TALLY_EPERM;
	err = query_access(p->txn, &s, caller, path,
	    is_owner && (!writes || wanted->mode & S_IWUSR) ? 0 : QUERY_WRITE);
	if (!err && wanted->expires_at_ms &&
	    wanted->expires_at_ms != cur->expires_at_ms)
		err = query_access_name(p->txn, &s, caller, path);
	return err;
}

/* Return true if the right to remove and create the name can suffice for i. */
static bool is_replaceable(const struct undo_plan *p, const struct undo_item *i,
    const struct fsm_entry *cur, const struct entry *wanted)
{
	/* A new directory would not have the entries of the old one. */
	if (i->kind_now == TALLY_KIND_DIR && i->kind_wanted == TALLY_KIND_DIR)
		return false;
	if (!wanted || !undo_is_in_place(i))
		return true;
	/* An inode with several names cannot be UNDO_REOWNED. */
	if (!undo_may_reown(p, &cur->e, wanted))
		return false;
	/* A file that was modified in place needs the right to do that. */
	return cur->e.ino != wanted->ino;
}

/* wanted is NULL if the entry is removed. */
static int check_modes(struct undo_plan *p, const struct undo_item *i,
    const struct fsm_entry *cur, const struct entry *wanted)
{
	const struct query_scope s = scope_of(i->key);
	const struct tally_bytes path = entry_key_path(i->key);
	struct cmd_caller caller = p->op.caller;
	struct tally_attr a;
	int err = TALLY_EACCES;

	if (undo_is_in_place(i))
		err = check_in_place(p, i, &cur->e, wanted);
	/* The caller may also be able to replace a file. */
	if (!err || fsm_is_local(err) || !is_replaceable(p, i, cur, wanted))
		return err;
	if (!(i->flags & UNDO_SELECTED) && !wanted)
		return 0; /* an automatic directory */
	/* A directory without a record belongs to root. */
	if (i->flags & UNDO_IMPLIED)
		return TALLY_EPERM;
	if (!cur->exists && i->kind_wanted == TALLY_KIND_DIR) {
		err = query_stat(p->txn, &s, path, &a);
		if (err != TALLY_ENOTFOUND)
			return err ? err : TALLY_EPERM;
	}
	/* An earlier batch may have made the caller's directory read-only. */
	if (undo_base(p))
		caller.flags |= CMD_CALLER_HAS_OPEN;
	err = query_access_name(p->txn, &s, &caller, path);
	if (!err && wanted)
		err = check_moved_dirs(p, i);
	return err || !wanted ? err : check_owner(p, i, wanted);
}

static bool is_chown(const struct fsm_entry *cur, const struct entry *wanted)
{
	return cur->exists && cur->e.ino == wanted->ino &&
	       cur->e.uid != wanted->uid;
}

/* Report whether a file is removed while entries are added below its name. That
 * leaves a directory without a record, which belongs to root. */
static bool becomes_implicit(const struct undo_item *i)
{
	if (i->kind_now == TALLY_KIND_DIR || i->kind_wanted)
		return false;
	return i->flags & UNDO_FILLED;
}

static int check_rights(
    struct undo_plan *p, struct undo_item *i, const struct fsm_entry *cur)
{
	struct undo_item *added = i->kind_wanted ? i : undo_at(p, i->to);
	const struct fsm_ctx as_caller = {.caller = p->op.caller};
	const uint32_t flags = p->op.caller.flags;
	bool is_free = false;
	struct entry wanted;
	int err = 0;

	if (!(flags & (CMD_CALLER_UNPRIVILEGED | CMD_CALLER_FOREIGN |
			  CMD_CALLER_CHECK_MODES)))
		return 0;
	if (flags & CMD_CALLER_CHECK_MODES && becomes_implicit(i))
		return TALLY_EPERM;
	if (added)
		err = is_carried(p, added, &is_free);
	if (err || is_free)
		return err;
	if (i->kind_wanted) {
		err = undo_target(p, i, &wanted);
		if (!err)
			err = fsm_check_privilege(&as_caller, &wanted);
		if (err)
			return err;
		if (flags & CMD_CALLER_UNPRIVILEGED && is_chown(cur, &wanted))
			return TALLY_EPERM;
	}
	if (!(flags & CMD_CALLER_CHECK_MODES))
		return 0;
	return check_modes(p, i, cur, i->kind_wanted ? &wanted : NULL);
}

/* Check that the caller could revert the removal of i, whose entry is cur. This
 * anticipates undo_may_see and check_rights. */
static int check_return(
    struct undo_plan *p, const struct undo_item *i, const struct entry *cur)
{
	const struct fsm_ctx as_caller = {.caller = p->op.caller};
	const struct cmd_caller *caller = &p->op.caller;
	struct tally_attr a;
	int err = fsm_check_privilege(&as_caller, cur);

	if (err || !(caller->flags & CMD_CALLER_CHECK_MODES))
		return err;
	entry_attr(cur, &a);
	if (cur->uid != caller->uid &&
	    (err = query_check_mode(caller, &a, QUERY_READ)))
		return err;
	/* See is_own_removal. */
	if (!(caller->flags & CMD_CALLER_KEY_OWNER) && !cur->links)
		return 0;
	return check_new_owner(p, i, cur);
}

int undo_find_irreversible(struct undo_plan *p, const struct undo_item **out)
{
	*out = NULL;
	for (const struct undo_item *i = p->items; i < p->items + p->count;
	     i++) {
		struct fsm_entry cur;
		bool may_return;
		int err;

		if (!undo_applies(i) || i->action != UNDO_REMOVE)
			continue;
		err = undo_current(p, i->key, &cur);
		if (!err)
			err = granted(check_return(p, i, &cur.e), &may_return);
		if (!err && !may_return)
			*out = i;
		if (err || *out)
			return err;
	}
	return 0;
}

/* Check whether the history would omit, and no backup holds, an entry. */
static int is_unrecorded(struct undo_plan *p, const struct undo_item *i,
    const struct fsm_entry *cur, bool *out)
{
	struct tally_bytes gaps;
	int err = history_gaps_get(p->txn, undo_tenant(i), &gaps);

	*out = !err && history_gaps_until(gaps, entry_key_path(i->key)) ==
			   HISTORY_EXCLUDED;
	if (*out && cur->e.revision <= p->op.undo.saved_revision) {
		p->needs_backup = true;
		*out = false;
	}
	return err;
}

/* A job may remove the file of its own lock, if that stays with the name. arg
 * is the command's fence. */
static int on_lock(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg)
{
	const struct cmd_fence *fence = arg;
	const bool is_own = e->partner && (e->session == fence->session ||
					      e->session == fence->job);

	(void)kind;
	(void)ino;
	return e->fence && !is_own ? TALLY_ELOCKED : 0;
}

static int check_unlocked(const struct undo_plan *p, uint64_t ino)
{
	struct cmd_fence fence = p->op.fence;
	const int err = query_locks(p->txn, LOCK_FLOCK, ino, on_lock, &fence);

	return err ? err
		   : query_locks(p->txn, LOCK_POSIX, ino, on_lock, &fence);
}

int undo_check_item(struct undo_plan *p, struct undo_item *i)
{
	bool is_allowed, is_lost = false;
	struct fsm_entry cur;
	int err = undo_current(p, i->key, &cur);

	if (err || (err = granted(check_rights(p, i, &cur), &is_allowed)))
		return err;
	if (!is_allowed)
		i->conflict = UNDO_DENIED;
	/* An excluded entry that an apply adds cannot be reverted either. */
	if (!is_allowed || (!cur.exists && p->op.type != CMD_TREE_COMMIT))
		return 0;
	err = is_unrecorded(p, i, &cur, &is_lost);
	if (is_lost)
		i->conflict = UNDO_UNRECORDED;
	if (err || is_lost || !cur.exists || undo_is_in_place(i))
		return err;
	err = check_unlocked(p, cur.e.ino);
	if (err != TALLY_ELOCKED)
		return err;
	i->conflict = UNDO_LOCKED;
	return 0;
}
