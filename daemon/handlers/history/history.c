// SPDX-License-Identifier: Apache-2.0
/* Lists the changes in the history.
 *
 * By default, each row is an edit (fsm/history/history_edit.h), with the items
 * that make up its net effect. Edits may overlap, so a cursor also names those
 * that were listed and reach beyond it.
 *
 * The argument "all" makes each item a row. The store records every step of a
 * command, but an item is the net effect of a revision on each path, at the
 * position of that path's first change. The two halves of a rename form one
 * item, and so do the entries of a renamed tree. An item is therefore pending
 * until the next one is known not to belong to it, and a page ends only before
 * a change that begins a new item.
 *
 * A restored cluster begins with an empty history. Until that is first trimmed,
 * an administrator's listing starts with the changes
 * in its ancestors' archive. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <sys/param.h>

#include "base/text.h"
#include "daemon/api/point.h"
#include "daemon/handlers/history/compare.h"
#include "daemon/handlers/history/scan.h"
#include "daemon/recovery/past.h"
#include "daemon/util/user_name.h"
#include "fsm/history/history_edit.h"
#include "fsm/history/history_paths.h"
#include "wire/api/history_author.h"

enum { FIND_BATCH = 2048, AUTHOR_TEXT_MAX = 2048 };
enum {
	EDIT_ITEMS_MAX = 1000, /* that are listed */
	EDIT_ROW_BYTES = 1 << 20,
	OPEN_EDITS_MAX = 40, /* in a cursor; the rest of others gets new rows */
};

struct item {
	struct history_change change;
	struct pair pair; /* of a rename, the new path */
	const char *op;
	struct tally_bytes from; /* of a rename, the old path */
	bool is_child;           /* it moved along with a directory */
	uint64_t entries;        /* that moved along with it */
};

struct listing {
	struct scan scan;
	const struct history_args *args;
	struct comparison compare;
	struct history_search search;
	uint64_t since;
	struct store_txn *txn;
	struct item pending; /* unless op is NULL */
	struct item run;     /* likewise; its row and "also" are still open */
	struct tally_buf author; /* the pattern */

	struct tally_buf items; /* of the current edit */
	struct open_edit {
		uint64_t start, last;
	} open[OPEN_EDITS_MAX];
	size_t open_count;

	bool is_admin;
	struct tally_bytes gaps;
	uint64_t inherited; /* the last such revision that was examined */
};

/* --- Items */

static int summarize(struct listing *l, const struct history_change *c,
    struct tally_bytes path, struct history_summary *out)
{
	uint8_t buf[ENTRY_KEY_MAX];

	return history_summarize(l->txn,
	    entry_key(buf, c->space, l->search.tenant, path), c->id.revision,
	    out);
}

/* Get the other path of a rename to (is_source) or from the changed path. Fails
 * with TALLY_ENOTFOUND if there is none that the client may see. */
static int find_other(struct listing *l, const struct history_change *c,
    struct history_summary s, bool is_source, struct pair *out)
{
	/* An exchange passes through a temporary name. */
	for (int step = 0; step < 2; step++) {
		const struct tally_bytes path =
		    is_source ? s.moved_from : s.moved_to;
		int err = path.len ? pair_get(&l->compare, c->space, path, out)
				   : TALLY_ENOTFOUND;

		if (err == TALLY_EACCES || err == TALLY_ERANGE)
			break;
		if (err || (is_source ? out->has_old : out->has_new) ||
		    (err = summarize(l, c, path, &s)))
			return err;
	}
	return TALLY_ENOTFOUND;
}

static const char *op_name(const struct item *i, bool has_contents)
{
	const struct pair *p = &i->pair;

	if (!p->has_new && history_is_expiry(&i->change))
		return "expire";
	if (!p->has_new)
		return p->old.kind == TALLY_KIND_DIR ? "rmdir" : "delete";
	if (!has_contents &&
	    (!p->has_old || entry_size(&p->old) == entry_size(&p->new)))
		return "attr";
	if (p->new.kind == TALLY_KIND_DIR)
		return p->has_old && p->old.kind == TALLY_KIND_DIR ? "attr"
								   : "mkdir";
	return i->change.command == CMD_APPEND ? "append" : "put";
}

/* Describe the item that begins at i->change, as the effect of the revisions
 * from first to last. Leaves op NULL if none begins there. */
static int item_make(
    struct listing *l, struct item *i, uint64_t first, uint64_t last)
{
	const struct history_change *c = &i->change;
	struct comparison *compare = &l->compare;
	struct history_summary s;
	struct pair other;
	int err = summarize(l, c, c->path, &s);

	if (err || history_id_compare(s.first, c->id))
		return err;
	err = side_open(&compare->old, l->txn, l->search.tenant, first - 1);
	if (!err)
		err = side_open(&compare->new, l->txn, l->search.tenant, last);
	if (err)
		return err;
	err = pair_get(compare, c->space, c->path, &i->pair);
	if (err || (!i->pair.has_old && !i->pair.has_new))
		return err == TALLY_EACCES || err == TALLY_ERANGE ? 0 : err;
	err = find_other(l, c, s, i->pair.has_new, &other);
	if (err) {
		i->op = op_name(i, s.has_contents);
		return err == TALLY_ENOTFOUND ? 0 : err;
	}
	i->from = i->pair.has_new ? other.path : c->path;
	if (!i->pair.has_new && tally_path_within(other.path, compare->top))
		return 0; /* it is listed under its new path */
	if (!i->pair.has_new)
		i->pair = other;
	i->op = "rename";
	i->is_child = i->pair.new.revision != c->id.revision;
	return 0;
}

static struct tally_bytes tail(struct tally_bytes path, size_t len)
{
	return tally_bytes(path.p + len, path.len - len);
}

/* Report whether renaming the directory "from" to "to" explains i's move. */
static bool has_moved_with(
    const struct item *i, struct tally_bytes from, struct tally_bytes to)
{
	if (!tally_path_under(i->from, from) ||
	    !tally_path_under(i->pair.path, to))
		return false;
	return tally_bytes_eq(
	    tail(i->from, from.len), tail(i->pair.path, to.len));
}

/* Add next to the rename of a tree, if it is part of that. A directory without
 * a record is inferred from the entries that moved. */
static bool item_absorb(struct item *tree, const struct item *next)
{
	struct tally_bytes from = tree->from, to = tree->pair.path;

	if (!tree->op || !from.len || !next->is_child)
		return false;
	/* A rename has one revision and one namespace. */
	if (tree->change.id.revision != next->change.id.revision ||
	    tree->pair.space != next->pair.space)
		return false;
	while (tree->is_child && from.len && to.len &&
	       !tally_path_under(next->from, from)) {
		from.len = tally_path_parent(from);
		to.len = tally_path_parent(to);
	}
	if (!from.len || !to.len || !has_moved_with(next, from, to))
		return false;
	tree->entries += from.len < tree->from.len ? 2 : 1;
	tree->from = from;
	tree->pair.path = to;
	tree->pair.new.kind = TALLY_KIND_DIR;
	tree->pair.has_old = false;
	return true;
}

static void put_author(const struct history_change *c, struct json_writer *out)
{
	const struct history_claim claim = history_author_claim(&c->author);
	struct tally_buf text = tally_buf(AUTHOR_TEXT_MAX);

	history_author_format(c, &text);
	json_bytes(out, "author", tally_buf_bytes(&text));
	tally_buf_fini(&text);
	if (history_is_expiry(c))
		return;
	json_u64(out, "uid", c->author.uid);
	if (c->author.key_id.len == APIKEY_ID_LEN)
		json_hex(out, "key_id", c->author.key_id);
	if (c->author.name.len)
		json_bytes(out, "name", c->author.name);
	if (history_author_node(&c->author).len)
		json_bytes(out, "node", history_author_node(&c->author));
	if (claim.is_set && c->author.key_id.len)
		json_u64(out, "claimed_uid", claim.uid);
	if (claim.name.len)
		json_bytes(out, "claimed_user", claim.name);
	if (claim.sudo_user.len)
		json_bytes(out, "sudo_user", claim.sudo_user);
}

/* Round up, so that the state at this time includes the change. */
static void put_time(const char *name, int64_t time_ns, struct json_writer *out)
{
	json_time(out, name, time_ns + NS_PER_MS - 1);
}

static const char *cause_name(uint8_t command)
{
	if (command == CMD_RESTORE_COMMIT || command == CMD_RESTORE)
		return "restore";
	if (command == CMD_TREE_COMMIT)
		return "apply";
	if (command == CMD_REVERT)
		return "revert";
	return command == CMD_CLEAR ? "clear" : NULL;
}

/* Begin a row, whose last change is c. */
static void begin_row(
    struct listing *l, const struct history_change *c, const char *op)
{
	struct json_writer *out = &l->scan.request->json;
	const char *cause = cause_name(c->command);

	scan_begin_item(&l->scan);
	json_u64(out, "revision", c->id.revision);
	put_time("time", c->time_ns, out);
	json_str(out, "op", op);
	put_author(c, out);
	if (cause)
		json_str(out, "cause", cause);
}

/* The comparison must still be at the item's revisions. */
static int put_item(struct listing *l, struct item *i, bool with_patch)
{
	struct json_writer *out = &l->scan.request->json;
	int err;

	pair_put_name(&i->pair, out);
	if (i->from.len)
		json_bytes(out, "from", i->from);
	if (i->entries)
		json_u64(out, "entries", i->entries);
	if (l->args->hide_private)
		l->compare.now = (struct side){
		    .txn = l->txn, .scope.tenant = l->search.tenant};
	if (!with_patch)
		return 0;
	/* A rename changes contents only where it replaces an entry. */
	if (i->from.len && !i->pair.has_old)
		return 0;
	err = pair_get_contents(&l->compare, &i->pair);
	if (!err && pair_differs(&i->pair))
		pair_put_patch(&l->compare, &i->pair, out);
	return err;
}

static enum tally_kind kind_of(const struct item *i)
{
	return i->pair.has_new ? i->pair.new.kind : i->pair.old.kind;
}

/* Return true if the open row of a brief listing describes i,
 * but for its path. */
static bool continues_run(const struct item *run, const struct item *i)
{
	if (!run->op || strcmp(run->op, i->op) != 0)
		return false;
	/* A rename has two paths, and a binary path has no JSON string. */
	if (i->from.len || !tally_json_can(i->pair.path))
		return false;
	return run->pair.space == i->pair.space && kind_of(run) == kind_of(i);
}

static void end_run(struct listing *l)
{
	if (!l->run.op)
		return;
	json_end(&l->scan.request->json);
	json_end(&l->scan.request->json);
	l->run.op = NULL;
}

static int put_row(struct listing *l, struct item *i)
{
	struct json_writer *out = &l->scan.request->json;
	int err;

	end_run(l);
	begin_row(l, &i->change, i->op);
	err = put_item(l, i, l->args->patch);
	if (l->args->brief) {
		json_array(out, "also");
		l->run = *i;
	} else {
		json_end(out);
	}
	return err;
}

static int put_pending(struct listing *l)
{
	struct item *i = &l->pending;
	int err = 0;

	if (!i->op)
		return 0;
	if (continues_run(&l->run, i))
		json_text(&l->scan.request->json, NULL, i->pair.path);
	else
		err = put_row(l, i);
	i->op = NULL;
	return err;
}

static bool is_selected(const struct listing *l, const struct history_change *c)
{
	const struct history_args *a = l->args;
	const struct request *r = l->scan.request;

	if (r->args.common.has_space && c->space != r->space)
		return false;
	if (a->has_blob && a->blob != (c->space == TALLY_SPACE_BLOBS))
		return false;
	return history_author_matches(c, tally_buf_bytes(&l->author));
}

/* --- Edits */

static struct item *items_of(const struct listing *l, size_t *out_count)
{
	*out_count = l->items.len / sizeof(struct item);
	return (void *)l->items.p;
}

/* Add a change to the items of an edit, unless its path has one. */
static int add_change(
    struct listing *l, const struct history_edit *e, struct history_id id)
{
	struct item next = {0};
	const struct history_change *c = &next.change;
	size_t count;
	struct item *all = items_of(l, &count);
	int err =
	    history_change_get(l->txn, l->search.tenant, id, &next.change);

	if (err || !is_selected(l, c))
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	for (size_t i = count; e->first != e->last && i-- > 0;) {
		if (all[i].pair.space != c->space ||
		    !tally_bytes_eq(all[i].pair.path, c->path))
			continue;
		if (c->kind != HISTORY_ATTR && !strcmp(all[i].op, "attr"))
			all[i].op = op_name(&all[i], true);
		return 0;
	}
	err = item_make(l, &next, e->first, e->last);
	if (next.op && !(count && item_absorb(&all[count - 1], &next)))
		tally_buf_put(&l->items, &next, sizeof(next));
	return err ? err : l->items.err;
}

static bool has_all_items(const struct listing *l)
{
	return l->items.len < EDIT_ITEMS_MAX * sizeof(struct item);
}

static int collect_items(struct listing *l, const struct history_edit *e)
{
	struct history_search s = l->search;
	struct tally_buf found = tally_buf(SIZE_MAX);
	size_t count;
	const uint64_t *revisions = edit_revisions(e, &count);
	int err = 0;

	tally_buf_reset(&l->items);
	s.from.revision = 0;
	for (size_t i = 0; !err && i < count && has_all_items(l);) {
		const struct history_id *ids;
		size_t n;

		if (s.from.revision != revisions[i])
			s.from = (struct history_id){revisions[i], 0};
		s.until = revisions[i];
		if (!(err = scan_check(&l->scan)))
			err = history_find(l->txn, &s, &found);
		ids = (const void *)found.p;
		n = found.len / sizeof(*ids);
		for (size_t k = 0; !err && k < n && has_all_items(l); k++) {
			err = add_change(l, e, ids[k]);
			s.from.number = ids[k].number + 1;
		}
		i += n < s.limit;
	}
	tally_buf_fini(&found);
	return err;
}

/* Return true if a directory has only followed the entries in it. */
static bool is_implied(const struct item *i, const struct item *all, size_t n)
{
	const struct pair *p = &i->pair;

	if (i->from.len || kind_of(i) != TALLY_KIND_DIR ||
	    (p->has_old &&
		(p->has_new ? pair_differs(p) : !p->old.is_automatic)))
		return false;
	for (size_t k = 0; k < n; k++)
		if (all[k].pair.space == p->space &&
		    tally_path_under(all[k].pair.path, p->path))
			return true;
	return false;
}

/* Drop the items that only repeat others, and name the operation
 * of the rest. */
static const char *settle_items(struct listing *l)
{
	size_t count, kept = 0;
	struct item *all = items_of(l, &count);
	const char *op = NULL;

	for (size_t i = 0; i < count; i++)
		if (is_implied(&all[i], all, count))
			all[i].op = NULL;
	for (size_t i = 0; i < count; i++) {
		const char *own = all[i].op;

		if (!own)
			continue;
		if (op && !strcmp(op, "delete") && !strcmp(own, "rmdir"))
			own = op;
		op = !op || !strcmp(op, own) ? own : "edit";
		all[kept++] = all[i];
	}
	l->items.len = kept * sizeof(*all);
	return op;
}

/* Append the row of an edit, unless it has no effect that the client
 * may see. */
static int put_edit(struct listing *l, const struct history_edit *e)
{
	struct json_writer *out = &l->scan.request->json;
	const size_t len = out->buf->len;
	struct history_change last;
	struct item *all;
	size_t count, i;
	int err = collect_items(l, e);
	const bool is_partial = !has_all_items(l);
	const char *op = err ? NULL : settle_items(l);

	if (!op || (err = history_change_seek(l->txn, l->search.tenant,
			(struct history_id){e->last, 0}, &last)))
		return err;
	all = items_of(l, &count);
	begin_row(l, &last, op);
	json_str(out, "revisions", edit_name(e).text);
	json_u64(out, "first_revision", e->first);
	err = put_item(l, all, false);
	json_u64(out, "total", count);
	if (is_partial)
		json_bool(out, "partial", true);
	json_array(out, "changes");
	if (l->args->brief)
		count = 0;
	for (i = 0; !err && i < count && out->buf->len - len < EDIT_ROW_BYTES;
	     i++) {
		json_object(out, NULL);
		json_str(out, "op", all[i].op);
		err = put_item(l, &all[i], l->args->patch);
		json_end(out);
	}
	json_end(out);
	if (l->args->patch && (i < count || is_partial))
		json_bool(out, "patches_omitted", true);
	json_end(out);
	return err;
}

/* Forget the open edits that end before a revision. */
static void close_edits(struct listing *l, uint64_t revision)
{
	for (size_t i = l->open_count; i-- > 0;)
		if (l->open[i].last < revision)
			l->open[i] = l->open[--l->open_count];
}

/* Read the next edit, or return TALLY_ENOTFOUND after the last that
 * is wanted. */
static int next_edit(struct listing *l, struct edit_reader *reader)
{
	int err = scan_check(&l->scan);

	if (!err)
		err = edit_reader_next(reader);
	if (err)
		return err;
	if (l->args->has_max_start && reader->edit.start > l->args->max_start)
		return TALLY_ENOTFOUND;
	return 0;
}

/* Fill the page. Returns TALLY_ENOTFOUND if the edits end first. */
static int put_edits(struct listing *l, struct edit_reader *reader)
{
	const struct history_edit *e = &reader->edit;
	int err = 0;

	for (bool is_first = !l->inherited; !err; is_first = false) {
		err = next_edit(l, reader);
		if (err)
			break;
		close_edits(l, e->start);
		l->search.from = (struct history_id){e->start, 0};
		l->scan.has_more = !is_first && scan_is_full(&l->scan);
		if (l->scan.has_more)
			break;
		if (e->first && e->start >= l->args->min_start)
			err = put_edit(l, e);
		if (e->last > e->start && l->open_count < OPEN_EDITS_MAX)
			l->open[l->open_count++] =
			    (struct open_edit){e->start, e->last};
	}
	return err;
}

/* Advance l->search.from to the end of the page. */
static struct edit_scope scope_of(const struct listing *l)
{
	const struct history_args *a = l->args;
	const struct request *r = l->scan.request;
	struct edit_scope scope = {l->search.tenant, l->search.path,
	    r->args.common.has_space ? r->space : 0,
	    tally_buf_bytes(&l->author)};

	if (a->has_blob)
		scope.space = a->blob ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS;
	return scope;
}

static int list_edits(struct listing *l)
{
	const struct history_args *a = l->args;
	const struct edit_scope scope = scope_of(l);
	uint64_t after = l->search.from.revision - 1, earlier = a->min_start;
	struct edit_reader reader;
	int err = 0;

	if (!a->cursor && earlier > after + 1) {
		err = edit_rewind(l->txn, &scope, &earlier);
		after = MAX(after, earlier);
	}
	edit_reader_init(&reader, l->txn, &scope, after, l->search.until);
	for (size_t i = 0; !err && i < l->open_count; i++)
		err = edit_reader_omit(
		    &reader, l->open[i].start, &l->open[i].last);
	if (!err)
		err = put_edits(l, &reader);
	edit_reader_fini(&reader);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- Every revision */

/* Consume one change, or set has_more if it is for the next page. */
static int list_change(struct listing *l, struct history_id id, bool is_first)
{
	struct item next = {0};
	int err = scan_check(&l->scan);

	if (!err && l->pending.change.id.revision != id.revision)
		err = put_pending(l);
	if (!err)
		err = history_change_get(
		    l->txn, l->search.tenant, id, &next.change);
	if (!err && is_selected(l, &next.change))
		err = item_make(l, &next, id.revision, id.revision);
	if (err ||
	    (next.op ? item_absorb(&l->pending, &next) : !!l->pending.op))
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	err = put_pending(l);
	l->scan.has_more = !is_first && scan_is_full(&l->scan);
	if (!l->scan.has_more)
		l->pending = next;
	return err;
}

/* Advance l->search.from to the end of the page. */
static int list_changes(struct listing *l)
{
	struct history_search *s = &l->search;
	size_t count = s->limit, done = 0;
	struct tally_buf found = tally_buf(SIZE_MAX);
	int err = 0;

	while (!err && !l->scan.has_more && count == s->limit &&
	       !(err = history_find(l->txn, s, &found))) {
		const struct history_id *ids = (const void *)found.p;

		count = found.len / sizeof(*ids);
		for (size_t i = 0; !err && !l->scan.has_more && i < count;
		     i++) {
			err = list_change(l, ids[i], !done++ && !l->inherited);
			s->from = ids[i];
			s->from.number += !l->scan.has_more;
		}
	}
	tally_buf_fini(&found);
	if (!err)
		err = put_pending(l);
	end_run(l);
	return err;
}

/* --- Changes that only the archive of an ancestor has */

static void put_inherited(struct listing *l, const struct journal_revision *r,
    const struct journal_effect *e)
{
	struct json_writer *out = &l->scan.request->json;
	const struct history_change c = {.space = e->key.p[0],
	    .command = r->command,
	    .author = {.uid = r->uid, .key_id = r->key_id},
	    .path = entry_key_path(e->key)};
	struct pair p = {.space = c.space, .path = c.path, .has_new = true};
	const char *op = r->command == CMD_APPEND ? "append" : "put";

	if (c.space != TALLY_SPACE_KEYS && c.space != TALLY_SPACE_BLOBS)
		return;
	if (get_be32(e->key.p + 1) != l->search.tenant ||
	    !tally_path_within(c.path, l->compare.top) || !is_selected(l, &c))
		return;
	/* The archive must not show what the history withholds. */
	if (history_gaps_until(l->gaps, c.path) > r->revision)
		return;
	if (entry_decode(e->kind == JOURNAL_PUT ? e->data : e->head, &p.new))
		p.new.kind = TALLY_KIND_FILE;
	if (e->kind == JOURNAL_DELETE)
		op = history_is_expiry(&c) ? "expire" : "delete";
	else if (p.new.kind == TALLY_KIND_DIR)
		op = r->command == CMD_MKDIR ? "mkdir" : "attr";
	scan_begin_item(&l->scan);
	json_u64(out, "revision", r->revision);
	put_time("time", r->time_ns, out);
	json_str(out, "op", op);
	put_author(&c, out);
	pair_put_name(&p, out);
	json_bool(out, "inherited", true);
	json_end(out);
}

static int on_inherited(const struct journal_revision *r, void *arg)
{
	struct tally_reader effects = r->effects;
	struct listing *l = arg;
	struct journal_effect e;
	int err = scan_check(&l->scan);

	if (l->inherited && r->revision != l->inherited &&
	    scan_is_full(&l->scan)) {
		l->search.from = (struct history_id){r->revision, 0};
		l->scan.has_more = true;
		return TALLY_EINTR;
	}
	l->inherited = r->revision;
	while (
	    !err && effects.left && !(err = journal_next_effect(&effects, &e)))
		if (e.kind <= JOURNAL_DELETE && e.db == STORE_ENTRY &&
		    e.key.len >= ENTRY_KEY_HEAD_LEN)
			put_inherited(l, r, &e);
	return err;
}

/* Report whether the listing begins with changes from the archive of the
 * cluster that this one was restored from. If so, *out is set. */
static bool inherits(const struct listing *l, const struct history_window *w,
    struct store_ancestry *out)
{
	/* Those changes are listed without checks of access, and without
	 * contents. */
	if (!l->is_admin || l->args->patch)
		return false;
	/* Once the history has been trimmed, they no longer adjoin it. */
	if (!history_is_on(&w->state) || w->first != w->state.begin_revision)
		return false;
	if (!location_path(l->scan.request->host, LOCATION_ARCHIVE))
		return false;
	if (store_get_ancestry(l->txn, out) != 0 || !out->count)
		return false;
	return l->since < store_ancestor_last(out, 0) &&
	       w->first > store_ancestor_last(out, 0);
}

static int list_inherited(struct listing *l, struct past_journal *order)
{
	struct job *j = &l->scan.job;
	const int err = past_walk_journal(
	    l->scan.request->host, order, &j->progress, &j->msg);

	if (!err || l->scan.has_more)
		return 0;
	tally_fail_prefix(&j->msg,
	    "cannot list the changes from before this cluster was restored; give --since %" PRIu64
	    " to omit them",
	    l->since);
	return TALLY_EIO;
}

/* --- Pages */

static void put_cursor(const struct listing *l, struct json_writer *out)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	tally_buf_printf(&text, "%" PRIu64 ".%" PRIu32, l->search.from.revision,
	    l->search.from.number);
	for (size_t i = 0; i < l->open_count; i++)
		tally_buf_printf(&text, ".%" PRIu64, l->open[i].start);
	json_bytes(out, "cursor", tally_buf_bytes(&text));
	tally_buf_fini(&text);
}

static int put_page(struct listing *l)
{
	struct json_writer *out = reply_begin(l->scan.request);
	const uint32_t tenant = l->search.tenant;
	const struct history_args *a = l->args;
	struct store_ancestry ancestry = {0};
	struct past_journal order = {
	    &ancestry, l->since, l->search.until, on_inherited, l};
	struct history_window w;
	bool has_inherited;
	int err = request_window(l->scan.request, l->txn, tenant, &w);

	if (err)
		return err;
	has_inherited = inherits(l, &w, &ancestry);
	l->gaps = w.gaps;
	if (a->cursor && l->since < w.first && !has_inherited)
		return tally_fail(&l->scan.job.msg, TALLY_ERANGE,
		    "the history was trimmed up to revision %" PRIu64
		    " during the listing; repeat it from a later point",
		    w.first);
	json_bool(out, "truncated", l->since < w.first);
	l->since = MAX(l->since, w.first);
	if (l->search.from.revision <= w.first)
		l->search.from = (struct history_id){w.first + 1, 0};
	json_u64(out, "since_revision", l->since);
	json_u64(out, "until_revision", l->search.until);
	json_u64(out, "oldest_revision", w.first);
	put_time("oldest_time", w.first_ns, out);
	err = compare_put_gaps(&l->compare, l->txn, tenant, l->since, out);
	json_array(out, "versions");
	if (!err && has_inherited)
		err = list_inherited(l, &order);
	if (!err && !l->scan.has_more)
		err = a->all ? list_changes(l) : list_edits(l);
	json_end(out);
	if (l->scan.has_more)
		put_cursor(l, out);
	return err;
}

static int include_listed(struct listing *l)
{
	const struct edit_scope scope = scope_of(l);
	const int err =
	    point_include_listed(l->txn, &scope, l->args->since, &l->since);

	l->search.from = (struct history_id){l->since + 1, 0};
	return err;
}

static int run_listing(struct job *j)
{
	struct listing *l = list_of(j, struct listing, scan.job);
	int err;

	tally_buf_init(&l->author, SIZE_MAX);
	tally_buf_init(&l->items, SIZE_MAX);
	err = user_name_widen(l->args->author, &l->author, &j->msg);
	if (!err)
		err = store_begin_read(
		    l->scan.request->host->opts.store, &l->txn);
	if (!err && !l->args->cursor)
		err = include_listed(l);
	if (!err)
		err = put_page(l);
	tally_buf_fini(&l->author);
	tally_buf_fini(&l->items);
	side_close(&l->compare.old);
	side_close(&l->compare.new);
	store_abort(l->txn);
	return err;
}

/* --- Arguments */

static int set_cursor(struct listing *l, struct request *r)
{
	struct tally_bytes text = tally_bytes_str(l->args->cursor);
	uint64_t revision = 0, number = 0;
	bool is_valid =
	    args_parse_u64(tally_bytes_cut(&text, '.'), 10, &revision) &&
	    args_parse_u64(tally_bytes_cut(&text, '.'), 10, &number);

	while (is_valid && text.len && l->open_count < OPEN_EDITS_MAX) {
		uint64_t *start = &l->open[l->open_count++].start;

		is_valid =
		    args_parse_u64(tally_bytes_cut(&text, '.'), 10, start) &&
		    *start && *start < revision;
	}
	if (!is_valid || text.len || !revision || number > UINT32_MAX)
		return request_fail(r, TALLY_EINVAL,
		    "argument \"cursor\" must be that of the previous page");
	l->search.from = (struct history_id){revision, (uint32_t)number};
	l->since = revision - 1;
	return 0;
}

/* A time resolves to the tenant's last change before it, which can precede a
 * revision that is older than the time. Only a change in between proves that
 * the points are in the wrong order. */
static int check_order(struct listing *l, struct request *r, uint64_t since)
{
	struct history_change c;
	int err;

	if (!l->args->since || since <= l->search.until)
		return 0;
	err = history_change_seek(r->view.txn, l->search.tenant,
	    (struct history_id){l->search.until + 1, 0}, &c);
	if (err || c.id.revision > since)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return request_fail(
	    r, TALLY_EINVAL, "\"since\" is later than \"until\"");
}

/* A point before the window means its beginning. */
static int set_since(struct listing *l, struct request *r)
{
	struct resolved_point p = {.revision = l->args->after};
	int err = l->args->since ? request_resolve(r, l->args->since, &p) : 0;

	if (err && !p.is_too_old && !p.is_lost)
		return err;
	*r->msg.text = '\0';
	if (p.is_too_old)
		p.revision = 0;
	l->since = p.revision;
	l->search.from = (struct history_id){p.revision + 1, 0};
	return check_order(l, r, p.revision);
}

int handle_history(struct request *r, const struct history_args *a)
{
	struct listing *l = arena_alloc(&r->arena, sizeof(*l));
	int err = compare_init(&l->compare, r, a->key);

	l->args = a;
	l->is_admin = request_is_cluster_admin(r);
	l->search = (struct history_search){.tenant = r->view.scope.tenant,
	    .path = l->compare.top,
	    .until = store_state(r->view.txn)->revision,
	    .limit = FIND_BATCH,
	    .only_blobs = a->blob || r->space == TALLY_SPACE_BLOBS};
	if (!err && a->all && (a->has_min_start || a->has_max_start))
		err = request_fail(r, TALLY_EINVAL,
		    "\"min_start\" and \"max_start\" conflict with \"all\"");
	if (!err && a->brief && a->patch)
		err = request_fail(
		    r, TALLY_EINVAL, "\"brief\" conflicts with \"patch\"");
	if (!err && a->until)
		err = request_point(r, a->until, &l->search.until);
	if (!err)
		err = a->cursor ? set_cursor(l, r) : set_since(l, r);
	return err ? err : scan_start(&l->scan, r, a->limit, run_listing);
}
