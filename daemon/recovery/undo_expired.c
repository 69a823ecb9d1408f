// SPDX-License-Identifier: Apache-2.0
/* Finds the expired changes that a revert has selected, and refuses it. */
#include <config.h>

#include "daemon/recovery/undo_expired.h"

#include <inttypes.h>
#include <sys/param.h>

#include "daemon/recovery/undo_report.h"

/* The intervals that end an edit and a save, as in history_edit.c. */
enum { PAUSE_MS = 1000, WRITE_MS = 5000 };

struct expired_edit {
	uint64_t first;          /* revision */
	enum tally_space space;  /* 0 if it has changed both */
	struct tally_bytes path; /* has all its changes; points into t or cmd */
	bool has_moved_in;       /* an entry from outside that path */
};

/* What is known about the edit that is sought. */
enum shape {
	SHAPE_UNKNOWN,
	SHAPE_RANGE,   /* it has all selected changes */
	SHAPE_PIECES,  /* it has written one file in several revisions */
	SHAPE_REMOVAL, /* it has only removed entries */
};

struct search {
	const struct cmd *cmd;
	uint32_t tenant;
	uint64_t first, last;
	enum shape shape;
	struct history_window window;
	struct fsm_change previous;
	bool has_removed; /* the edit began with a removal */
	bool is_new;      /* the first change after the pause was a creation */
	struct store_txn *txn;
	struct expired_edit *edit;
};

static bool is_selected(const struct search *s, const struct fsm_change *c)
{
	if (c->tenant != s->tenant || c->revision < s->first ||
	    c->revision > s->last)
		return false;
	if (c->space != TALLY_SPACE_KEYS && c->space != TALLY_SPACE_BLOBS)
		return false;
	if (undo_omits(&s->cmd->undo, (enum tally_space)c->space))
		return false;
	/* It has not expired, but was purged or never recorded. */
	if (history_gaps_until(s->window.gaps, c->path) >= c->revision)
		return false;
	return tally_path_within(c->path, s->cmd->key) ||
	       (c->from.len && tally_path_within(c->from, s->cmd->key));
}

static bool is_removal(const struct search *s, const struct fsm_change *c)
{
	if (c->kind == FSM_CHANGE_RENAME)
		return tally_path_within(c->from, s->cmd->key);
	return c->kind == FSM_CHANGE_DELETE || c->kind == FSM_CHANGE_RMDIR;
}

/* Report whether c's file is known to have only ever been replaced whole. */
static bool is_never_pieced(const struct search *s, const struct fsm_change *c)
{
	const struct query_scope scope = {
	    .space = (enum tally_space)c->space, .tenant = s->tenant};
	struct tally_attr a;

	return !query_stat(s->txn, &scope, c->path, &a) && a.ino == c->ino &&
	       a.version <= (uint64_t)a.generation + 1;
}

static int64_t pause_before_ms(
    const struct search *s, const struct fsm_change *c)
{
	return (c->time_ns - s->previous.time_ns) / NS_PER_MS;
}

/* The feed has no authors or commands, so this is coarser than the history. */
static bool begins_edit(const struct search *s, const struct fsm_change *c)
{
	const int64_t pause_ms = pause_before_ms(s, c);

	if (!s->edit->first)
		return true;
	if (s->shape == SHAPE_RANGE || c->revision == s->previous.revision)
		return false;
	if (s->shape == SHAPE_PIECES)
		return pause_ms >= WRITE_MS;
	if (pause_ms >= PAUSE_MS)
		return true;
	if (s->shape == SHAPE_REMOVAL)
		return !is_removal(s, &s->previous);
	/* Below a directory, only a pause is certain to precede
	 * a deployment. */
	if (!tally_bytes_eq(c->path, s->cmd->key))
		return false;
	/* An rm -r ends, or an editor writes the file that it moved away. */
	if (s->has_removed)
		return is_removal(s, c) && !is_removal(s, &s->previous);
	if (c->kind == FSM_CHANGE_ATTR)
		return false;
	/* The state before all of these changes would lack the entry. */
	if (s->is_new || is_removal(s, c))
		return true;
	/* In doubt, an earlier version is better than half a file. */
	return c->ino == s->previous.ino && is_never_pieced(s, c);
}

static void widen(struct search *s, struct tally_bytes path)
{
	struct tally_bytes *all = &s->edit->path;

	while (!tally_path_within(path, *all))
		all->len = tally_path_parent(*all);
}

static int on_change(const struct fsm_change *c, void *arg)
{
	struct search *s = arg;

	if (!is_selected(s, c))
		return 0;
	if (pause_before_ms(s, c) >= PAUSE_MS)
		s->is_new = c->version <= 1 && !is_removal(s, c);
	if (begins_edit(s, c)) {
		*s->edit = (struct expired_edit){c->revision,
		    (enum tally_space)c->space,
		    s->cmd->key.len ? s->cmd->key : c->path, false};
		s->has_removed = is_removal(s, c);
	}
	if (s->edit->space != c->space)
		s->edit->space = 0;
	if (!s->cmd->key.len) {
		widen(s, c->path);
		widen(s, c->from.len ? c->from : c->path);
	}
	if (c->from.len && !tally_path_within(c->from, s->cmd->key))
		s->edit->has_moved_in = true;
	s->previous = *c;
	return 0;
}

static bool may_read_feed(const struct search *s)
{
	const struct cmd_caller *caller = &s->cmd->caller;

	/* The modes that a removed entry had are no longer known. */
	if (caller->flags & CMD_CALLER_CHECK_MODES)
		return false;
	return tally_bytes_starts(s->cmd->key, caller->prefix);
}

static int search_feed(struct store_txn *t, struct search *s)
{
	const struct history_account *a = &s->window.account;
	uint64_t oldest;
	int err = history_window(t, s->tenant, &s->window);

	*s->edit = (struct expired_edit){0};
	s->txn = t;
	if (err || !may_read_feed(s))
		return err ? err : TALLY_ENOTFOUND;
	/* The tenant may have had another owner; see history_window_narrow. */
	if (s->cmd->undo.key_revision > a->first_clear &&
	    s->first <= a->last_clear)
		s->first = a->last_clear + 1;
	err = query_changes(t, s->first - 1, &oldest, on_change, s);
	if (err == TALLY_ERANGE && s->shape != SHAPE_RANGE)
		err = query_changes(t, oldest - 1, &oldest, on_change, s);
	if (err && err != TALLY_ERANGE)
		return err;
	return s->edit->first ? 0 : TALLY_ENOTFOUND;
}

/* A directory's revision says nothing about the entries below it. */
static int search_file(
    struct store_txn *t, const struct search *s, enum tally_space space)
{
	const struct query_scope scope = {.space = space, .tenant = s->tenant};
	const struct cmd *cmd = s->cmd;
	struct entry e;
	int err;

	if (undo_omits(&cmd->undo, space) || !cmd->key.len ||
	    !tally_bytes_starts(cmd->key, cmd->caller.prefix))
		return TALLY_ENOTFOUND;
	err = query_access(t, &scope, &cmd->caller, cmd->key, QUERY_READ);
	if (!err)
		err = query_entry(t, &scope, cmd->key, &e);
	if (err)
		return err == TALLY_EACCES || err == TALLY_ENOTDIR
			   ? TALLY_ENOTFOUND
			   : err;
	if (e.kind == TALLY_KIND_DIR || e.revision > s->last)
		return TALLY_ENOTFOUND;
	*s->edit = (struct expired_edit){e.revision, space, cmd->key, false};
	return 0;
}

/* Find the last edit that has a change up to the revision last. */
static int find_latest(struct store_txn *t, const struct cmd *cmd,
    uint32_t tenant, uint64_t last, enum shape shape, struct expired_edit *out)
{
	struct search s = {.cmd = cmd,
	    .tenant = tenant,
	    .first = 1,
	    .last = last,
	    .shape = shape,
	    .edit = out};
	int err = search_feed(t, &s);

	if (shape == SHAPE_PIECES)
		return err;
	if (err == TALLY_ENOTFOUND)
		err = search_file(t, &s, TALLY_SPACE_KEYS);
	if (err == TALLY_ENOTFOUND)
		err = search_file(t, &s, TALLY_SPACE_BLOBS);
	return err;
}

/* Find the changes from the revision first to last. */
static int find_range(struct store_txn *t, const struct cmd *cmd,
    uint32_t tenant, uint64_t first, uint64_t last, struct expired_edit *out)
{
	struct search s = {.cmd = cmd,
	    .tenant = tenant,
	    .first = first,
	    .last = last,
	    .shape = SHAPE_RANGE,
	    .edit = out};

	return search_feed(t, &s);
}

/* --- refusals */

enum tally_space undo_space(const struct cmd *cmd)
{
	if (cmd->undo.omits_keys)
		return TALLY_SPACE_BLOBS;
	return cmd->undo.omits_blobs ? TALLY_SPACE_KEYS : 0;
}

int expired_offer_restore(struct undo_expired *r, enum tally_space space,
    struct tally_bytes path, uint64_t revision)
{
	const struct cmd *cmd = r->cmd;
	/* A restore cannot name one path in all tenants. */
	const int err =
	    restore_need_init(&r->need, r->txn, &cmd->caller, cmd->tenant,
		space, tally_bytes(path.p, cmd->tenant.len ? path.len : 0));

	r->has_need = !err;
	r->need.revision = revision;
	r->need.is_admin = r->may_restore;
	return err;
}

static int refuse_edit(struct undo_expired *r, const struct expired_edit *e)
{
	const int err =
	    expired_offer_restore(r, e->space, e->path, e->first - 1);

	if (err)
		return err;
	return tally_fail(r->msg, TALLY_ERANGE,
	    "the state before revision %" PRIu64
	    ", where that edit seems to begin, has expired from the history%s",
	    e->first,
	    e->has_moved_in
		? " (it renamed another path to this one, so you may have to restore both)"
		: "");
}

int expired_ask_for_time(struct undo_expired *r, int err)
{
	const struct tally_errmsg why = *r->msg;

	return tally_fail(r->msg, err,
	    "%s; those up to revision %" PRIu64
	    " have expired, so for one of them give the path and --since TIME, which shows how to restore it",
	    why.text, r->first);
}

int expired_refuse_latest(struct undo_expired *r, uint32_t tenant)
{
	const struct undo_summary none = {.n[UNDO_F_PROBLEM] = UNDO_NO_MATCH};
	struct expired_edit edit;
	struct history_window w;
	int err = history_window(r->txn, tenant, &w);

	if (err)
		return err;
	if (!w.first || history_gaps_until(w.gaps, r->cmd->key) > w.first)
		return undo_explain(r->cmd, &none, r->msg);
	err =
	    find_latest(r->txn, r->cmd, tenant, w.first, SHAPE_UNKNOWN, &edit);
	if (err != TALLY_ENOTFOUND)
		return err ? err : refuse_edit(r, &edit);
	return expired_ask_for_time(r, undo_explain(r->cmd, &none, r->msg));
}

int expired_refuse_pieces(struct undo_expired *r, uint32_t tenant)
{
	struct expired_edit edit;
	const int err = r->cmd->key.len ? find_latest(r->txn, r->cmd, tenant,
					      r->first, SHAPE_PIECES, &edit)
					: TALLY_ENOTFOUND;

	if (err != TALLY_ENOTFOUND)
		return err ? err : refuse_edit(r, &edit);
	return expired_ask_for_time(r,
	    tally_fail(r->msg, TALLY_ERANGE,
		"the file would be left incomplete, because the history lacks the first changes of that edit"));
}

int expired_check_removal(
    struct undo_expired *r, uint32_t tenant, uint64_t revision)
{
	struct expired_edit edit;
	struct history_window w;
	struct history_change c;
	int err = history_window(r->txn, tenant, &w);

	if (err)
		return err;
	err = history_change_seek(
	    r->txn, tenant, (struct history_id){revision, 0}, &c);
	if (err || c.command != CMD_DELETE ||
	    c.time_ns - w.account.floor_ns > NS_PER_S)
		return err;
	err =
	    find_latest(r->txn, r->cmd, tenant, revision, SHAPE_REMOVAL, &edit);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return edit.first <= w.first ? refuse_edit(r, &edit) : 0;
}

int expired_refuse_ranges(struct undo_expired *r, uint32_t tenant)
{
	const struct tally_bytes ranges = r->cmd->undo.ranges;
	const uint64_t first = get_le64(ranges.p);
	const uint64_t last = MIN(
	    get_le64(ranges.p + ranges.len - 8), store_state(r->txn)->revision);
	struct expired_edit edit;
	int err = find_range(r->txn, r->cmd, tenant, first, last, &edit);

	if (err == TALLY_ENOTFOUND)
		edit = (struct expired_edit){
		    first, undo_space(r->cmd), r->cmd->key, false};
	else if (err)
		return err;
	return refuse_edit(r, &edit);
}

int expired_offer_contents(struct undo_expired *r, const struct undo_plan *p)
{
	for (size_t i = 0; i < p->count; i++)
		if (p->items[i].conflict == UNDO_UNRETAINED)
			return expired_offer_restore(r,
			    (enum tally_space)p->items[i].key.p[0],
			    entry_key_path(p->items[i].key),
			    p->items[i].target);
	return 0;
}
