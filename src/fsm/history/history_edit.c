// SPDX-License-Identifier: Apache-2.0
/* Groups revisions into saves and edits; see history_edit.h. */
#include <config.h>

#include "fsm/history/history_edit.h"

#include <fnmatch.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "wire/replication/cmd.h"
#include "wire/api/history_author.h"

/* The longest intervals between two changes that belong together. */
enum {
	PAUSE_MS = 1000,   /* saves of an edit, and most changes of a save */
	APPEND_MS = 500,   /* appends, as opposed to the lines of a log */
	WRITE_MS = 5000,   /* the pieces of a slow program's output */
	BATCH_MS = 30000,  /* the batches of a recursive delete or revert */
	FILL_MS = 3600000, /* see is_fill */
};

enum {
	/* A writer that never pauses is cut at the first multiple of SLOT_S on
	 * the clock after LENGTH_S, wherever the reader has begun. */
	LENGTH_S = 120,
	SLOT_S = 180,
	STEP_CHANGES = 16, /* that are examined in one revision */
	LOAD_CHANGES = 1024,
	REWIND_SPAN = 64, /* revisions, at first */
	REWIND_STEPS_MAX = 50000,
};

/* A revision with changes in the scope. */
struct step {
	struct history_id id; /* of its first file, or else its first change */
	int64_t time_ns;
	struct history_author author;
	uint64_t replaced; /* the newest revision whose contents it replaces */
	uint64_t owner;    /* the start of its edit, 0 if it has none yet */
	unsigned changes;
	bool has_file;
};

/* The owner of a step without any change that counts. */
static const uint64_t IGNORED = UINT64_MAX;

/* --- single changes */

static bool is_within(int64_t earlier_ns, int64_t later_ns, int64_t ms)
{
	return later_ns - earlier_ns < ms * NS_PER_MS;
}

static int64_t deadline_of(int64_t begin_ns)
{
	return ((begin_ns / NS_PER_S + LENGTH_S) / SLOT_S + 1) * SLOT_S *
	       NS_PER_S;
}

/* A user's first changes may lack the name; see user_name.h. */
static bool is_same_author(
    const struct history_author *a, const struct history_author *b)
{
	if (a->uid != b->uid || !tally_bytes_eq(a->key_id, b->key_id))
		return false;
	/* A user of the socket works on that node, but a load balancer sends
	 * each request of an API key to another. */
	if (!a->key_id.len &&
	    !tally_bytes_eq(history_author_node(a), history_author_node(b)))
		return false;
	if (!history_claims_agree(a, b))
		return false;
	return !a->name.len || !b->name.len || tally_bytes_eq(a->name, b->name);
}

static struct tally_bytes name_of(struct tally_bytes path)
{
	const size_t dir = tally_path_parent(path), skip = dir + (dir > 0);

	return tally_bytes(path.p + skip, path.len - skip);
}

static bool name_matches(struct tally_bytes path, const char *pattern)
{
	const struct tally_bytes name = name_of(path);
	char text[TALLY_PATH_MAX + 1];

	if (!name.len || name.len >= sizeof(text))
		return false;
	memcpy(text, name.p, name.len);
	text[name.len] = '\0';
	return fnmatch(pattern, text, 0) == 0;
}

/* Of vim and nano, and the locks and auto-save files of Emacs. */
static bool is_swap_file(struct tally_bytes path)
{
	return name_matches(path, ".*.sw[m-px]") ||
	       name_matches(path, ".*.swpx") || name_matches(path, ".#*") ||
	       name_matches(path, "#*#");
}

static bool is_file(const struct history_change *c)
{
	return c->kind != HISTORY_MKDIR &&
	       (c->image == HISTORY_ABSENT || c->before.kind != TALLY_KIND_DIR);
}

static bool stands_alone(const struct history_change *c)
{
	return c->command == CMD_REVERT || c->command == CMD_RESTORE ||
	       c->command == CMD_RESTORE_COMMIT ||
	       c->command == CMD_TREE_COMMIT;
}

/* Return the revision of the contents that c replaces, or 0. */
static uint64_t replaced_by(const struct history_change *c)
{
	return is_file(c) && c->image != HISTORY_ABSENT &&
		       c->kind != HISTORY_ATTR
		   ? c->before.revision
		   : 0;
}

/* Return true if c stores the first contents of a file that may have been open
 * all along: the upload of a blob, or the output of a slow program. */
static bool is_fill(const struct history_change *c)
{
	return !c->size &&
	       (c->space == TALLY_SPACE_BLOBS || c->command == CMD_WRITE_AT);
}

/* Return true if c adds to a file that has just been left incomplete. */
static bool is_piece(const struct history_change *c)
{
	if (c->kind != HISTORY_PUT || !replaced_by(c) || stands_alone(c))
		return false;
	/* Only a write at an offset continues a file that has contents. */
	if (c->size && c->command != CMD_WRITE_AT)
		return false;
	return is_within(
	    c->before.ctime_ns, c->time_ns, is_fill(c) ? FILL_MS : WRITE_MS);
}

/* --- saves */

struct save {
	struct history_change begin;
	struct history_change replacing; /* begin, or a rename's target */
	uint64_t replaced;               /* as in struct step */
	bool is_piecewise;
};

static void add_revision(struct edit_reader *r, uint64_t revision)
{
	tally_buf_put(&r->edit.revisions, &revision, sizeof(revision));
}

/* Get the first change of a path from an ID on, if c's author made it. */
static int change_from(struct edit_reader *r, const struct history_change *c,
    struct tally_bytes path, struct history_id id, struct history_change *out)
{
	const struct history_search search = {
	    r->scope.tenant, path, id, r->search.until, 1, false};
	int err = history_find(r->txn, &search, &r->ids);

	if (err || !r->ids.len)
		return err ? err : TALLY_ENOTFOUND;
	memcpy(&id, r->ids.p, sizeof(id));
	err = history_change_get(r->txn, r->scope.tenant, id, out);
	if (err)
		return err;
	/* The search also finds the other namespace, and the paths below. */
	if (out->space != c->space || !tally_bytes_eq(out->path, path))
		return TALLY_ENOTFOUND;
	if (!is_same_author(&out->author, &c->author))
		return TALLY_ENOTFOUND;
	return is_file(out) && !stands_alone(out) ? 0 : TALLY_ENOTFOUND;
}

static struct history_id first_of(uint64_t revision)
{
	return (struct history_id){revision, 0};
}

static bool has_revision(const struct history_edit *e, size_t from, uint64_t n)
{
	size_t count;
	const uint64_t *all = edit_revisions(e, &count);

	while (from < count && all[from] != n)
		from++;
	return from < count;
}

/* Return true if the new file that c renames appears to be a temporary one. */
static bool renames_temporary(
    const struct history_change *c, bool replaces_file)
{
	const struct tally_bytes from = name_of(c->path);
	const struct tally_bytes to = name_of(c->other);
	const size_t dir = tally_path_parent(c->path);

	if (name_matches(c->path, "*tmp*"))
		return true;
	/* With any other name, it must be in the directory of its target. */
	if (dir != tally_path_parent(c->other) ||
	    memcmp(c->path.p, c->other.p, dir) != 0)
		return false;
	/* rsync, for example, derives its name from the target's. */
	return replaces_file || memmem(from.p, from.len, to.p, to.len);
}

/* End a save with a rename, if that puts its temporary file in place. The file
 * there may first have been renamed or linked to a backup, as by sed -i.bak. */
static int add_install(
    struct edit_reader *r, struct save *s, const struct history_change *c)
{
	struct history_change target; /* its backup or deletion, if any */
	int err = change_from(r, c, c->other, s->begin.id, &target);
	const bool has_backup = !err && (target.kind == HISTORY_MOVE_OUT ||
					    target.command == CMD_LINK);
	uint64_t old;

	if (!has_backup)
		err = change_from(
		    r, c, c->other, first_of(c->id.revision), &target);
	if (err || s->begin.image != HISTORY_ABSENT ||
	    name_matches(c->other, "*~"))
		return err;
	old = target.image == HISTORY_ABSENT ? 0 : target.before.revision;
	/* The version that it replaces was written after this save began. */
	if (old > s->begin.id.revision)
		return 0;
	if (!renames_temporary(c, old != 0))
		return 0;
	s->replacing = target;
	s->replaced = old;
	s->is_piecewise = true;
	if (has_backup && !has_revision(&r->edit, 0, target.id.revision))
		add_revision(r, target.id.revision);
	add_revision(r, c->id.revision);
	return 0;
}

/* Return true if c has left contents in the file. */
static bool has_left_contents(
    struct edit_reader *r, const struct history_change *c)
{
	struct history_view view = {
	    .tenant = r->scope.tenant, .revision = c->id.revision};
	uint8_t key[ENTRY_KEY_MAX];
	struct entry e;

	return !history_get(r->txn, &view,
		   entry_key(key, c->space, view.tenant, c->path),
		   HISTORY_ATTRIBUTES, &e) &&
	       entry_size(&e);
}

/* Return true if the delete c removes a file that s created only as an aid. */
static bool deletes_scratch_file(
    const struct save *s, const struct history_change *c)
{
	if (s->begin.image != HISTORY_ABSENT || c->command == CMD_RENAME)
		return false;
	/* vim tests a directory with an empty file, and may copy a backup. */
	return !c->size || name_matches(c->path, "*~");
}

/* Return true if next, which follows c at its path, completes it. */
static bool continues(struct edit_reader *r, const struct save *s,
    const struct history_change *c, const struct history_change *next)
{
	const bool is_prompt = is_within(c->time_ns, next->time_ns,
	    name_matches(c->other, "*~") ? WRITE_MS : PAUSE_MS);

	if (next->time_ns >= deadline_of(s->begin.time_ns) &&
	    !(is_fill(next) && is_piece(next)))
		return false;
	if (is_piece(next))
		return true;
	if (next->kind == HISTORY_MOVE_OUT)
		return is_within(c->time_ns, next->time_ns, WRITE_MS);
	if (next->kind == HISTORY_DELETE)
		return is_prompt && deletes_scratch_file(s, next);
	if (next->image == HISTORY_ABSENT)
		return is_prompt && next->kind == HISTORY_PUT;
	if (next->command == CMD_APPEND)
		return c->command == CMD_APPEND &&
		       is_within(c->time_ns, next->time_ns, APPEND_MS);
	/* A program that overwrites in place then cuts off the old end. */
	if (next->kind == HISTORY_PUT && next->command == CMD_SETATTR)
		return is_prompt && c->command == CMD_WRITE_AT &&
		       has_left_contents(r, next);
	return is_prompt && next->kind == HISTORY_ATTR;
}

/* Add the removal of the backup to which c has renamed a file. */
static int add_backup(struct edit_reader *r, const struct history_change *c)
{
	struct history_change end;
	const int err =
	    change_from(r, c, c->other, first_of(c->id.revision + 1), &end);

	if (!err && end.kind == HISTORY_DELETE &&
	    is_within(c->time_ns, end.time_ns, WRITE_MS))
		add_revision(r, end.id.revision);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Add the revisions of the save that begins with c to the edit, unsorted. */
static int add_save_from(
    struct edit_reader *r, struct history_change c, struct save *out)
{
	struct history_change next;
	int err = 0;

	*out = (struct save){
	    .begin = c, .replacing = c, .replaced = replaced_by(&c)};
	add_revision(r, c.id.revision);
	if (!is_file(&c) || stands_alone(&c))
		return 0;
	while (!err) {
		err = change_from(
		    r, &c, c.path, first_of(c.id.revision + 1), &next);
		if (err || !continues(r, out, &c, &next))
			break;
		if (next.kind == HISTORY_MOVE_OUT) {
			err = add_install(r, out, &next);
			break;
		}
		if (c.kind == HISTORY_MOVE_OUT)
			err = add_backup(r, &c);
		out->is_piecewise |= is_piece(&next);
		add_revision(r, next.id.revision);
		c = next;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Get the HISTORY_MOVE_OUT of a rename, given a change of its target. That is
 * first deleted if it exists, and the two halves are recorded in a row. */
static int rename_source(struct edit_reader *r, const struct history_change *c,
    struct history_change *out)
{
	struct history_id id = c->id;
	int err = change_from(r, c, c->path,
	    (struct history_id){
		id.revision, id.number + (c->kind == HISTORY_DELETE)},
	    out);

	if (err || out->kind != HISTORY_MOVE_IN ||
	    out->id.revision != id.revision)
		return err ? err : TALLY_ENOTFOUND;
	id.number = out->id.number - 1;
	err = history_change_get(r->txn, r->scope.tenant, id, out);
	return err || out->kind == HISTORY_MOVE_OUT ? err : TALLY_ENOTFOUND;
}

/* Add the save of a step's change. If that is a rename from outside the scope,
 * the save has begun there. */
static int add_save(
    struct edit_reader *r, const struct history_change *c, struct save *out)
{
	const size_t len = r->edit.revisions.len;
	struct history_change from, created;
	int err = c->command == CMD_RENAME ? rename_source(r, c, &from)
					   : TALLY_ENOTFOUND;

	if (err)
		return err == TALLY_ENOTFOUND ? add_save_from(r, *c, out) : err;
	err = change_from(
	    r, c, from.path, first_of(from.before.create_revision), &created);
	if (!err)
		err = add_save_from(r, created, out);
	if (!err &&
	    has_revision(&r->edit, len / sizeof(uint64_t), c->id.revision))
		return 0;
	r->edit.revisions.len = len;
	return err && err != TALLY_ENOTFOUND ? err
					     : add_save_from(r, from, out);
}

/* --- steps */

static struct step *steps_of(const struct edit_reader *r, size_t *out_count)
{
	*out_count = r->steps.len / sizeof(struct step);
	return (void *)r->steps.p;
}

static bool is_ignored(
    const struct edit_scope *scope, const struct history_change *c)
{
	if (scope->space && c->space != scope->space)
		return true;
	if (!history_author_matches(c, scope->author))
		return true;
	/* A swap file appears only in its own history. */
	return is_swap_file(c->path) && is_file(c) &&
	       !tally_bytes_eq(c->path, scope->path);
}

static int load_change(struct edit_reader *r, struct history_id id)
{
	struct history_change c;
	size_t count;
	struct step *s = steps_of(r, &count);
	int err;

	if (history_id_compare(id, r->search.from) < 0)
		return 0;
	if (!count || s[count - 1].id.revision != id.revision)
		tally_buf_put(&r->steps,
		    &(struct step){.id = id, .owner = IGNORED}, sizeof(*s));
	err = r->steps.err;
	if (!err)
		err = history_change_get(r->txn, r->scope.tenant, id, &c);
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	s = steps_of(r, &count);
	s += count - 1;
	s->time_ns = c.time_ns;
	s->author = c.author;
	r->search.from = (struct history_id){id.revision, id.number + 1};
	if (is_ignored(&r->scope, &c))
		return 0;
	if (!s->changes || (!s->has_file && is_file(&c)))
		s->id = id;
	s->owner = 0;
	s->has_file |= is_file(&c);
	s->replaced = MAX(s->replaced, replaced_by(&c));
	if (++s->changes == STEP_CHANGES)
		r->search.from = (struct history_id){id.revision + 1, 0};
	return 0;
}

static int load_more(struct edit_reader *r)
{
	const struct history_id *ids;
	size_t count;
	int err = history_find(r->txn, &r->search, &r->ids);

	if (err)
		return err;
	ids = (const void *)r->ids.p;
	count = r->ids.len / sizeof(*ids);
	r->is_loaded = count < r->search.limit;
	for (size_t i = 0; !err && i < count; i++)
		err = load_change(r, ids[i]);
	return err;
}

/* Get a step, which is valid until the next call, or return TALLY_ENOTFOUND. */
static int step_at(struct edit_reader *r, size_t index, struct step **out)
{
	size_t count;
	int err = 0;

	/* The last step that is loaded may lack changes. */
	while (
	    !err && !r->is_loaded && r->steps.len / sizeof(**out) <= index + 1)
		err = load_more(r);
	if (err || index >= r->steps.len / sizeof(**out))
		return err ? err : TALLY_ENOTFOUND;
	*out = steps_of(r, &count) + index;
	return 0;
}

static int on_compare_revisions(const void *a, const void *b)
{
	const uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return (x > y) - (x < y);
}

/* Sort the revisions of e from an index on, and assign their steps to it. Those
 * steps do not precede the step "index". */
static int claim(
    struct edit_reader *r, struct history_edit *e, size_t from, size_t index)
{
	const size_t count = e->revisions.len / sizeof(uint64_t);
	uint64_t *all = (void *)e->revisions.p;
	struct step *s;
	int err = e->revisions.err;

	if (err)
		return err;
	qsort(all + from, count - from, sizeof(*all), on_compare_revisions);
	e->first = e->first ? MIN(e->first, all[from]) : all[from];
	e->last = MAX(e->last, all[count - 1]);
	while (from < count) {
		err = step_at(r, index, &s);
		if (err)
			break;
		if (s->id.revision < all[from]) {
			index++;
			continue;
		}
		if (s->id.revision == all[from])
			s->owner = e->start;
		from++;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- edits */

/* An edit as it was before the deletes with which it ends so far. */
struct before_deletes {
	size_t len;    /* of its revisions; 0 if it does not end with deletes */
	uint64_t last; /* as in struct history_edit */
	size_t index;  /* of the first delete's step */
};

/* What decides whether the next save belongs to an edit. */
struct burst {
	struct history_change previous; /* the last that began a save */
	int64_t time_ns;                /* of its last step so far */
	int64_t deadline_ns;
	uint64_t overwrote; /* the last revision that replaced an older file */
	struct before_deletes kept;
	bool has_written; /* has done more than delete */
};

/* Return true if earlier made the version before c by changing a link count. */
static bool has_only_relinked(
    const struct history_change *earlier, const struct history_change *c)
{
	return earlier->id.revision == c->before.revision &&
	       earlier->kind == HISTORY_ATTR &&
	       earlier->before.links != c->before.links;
}

/* Find the revision of the version that a save replaces. Gaining or losing a
 * hard link gives a file a new revision, so skip those within the edit. */
static int find_replaced(
    struct edit_reader *r, const struct save *s, uint64_t *out)
{
	struct history_change c = s->replacing, earlier;
	int err = 0;

	*out = s->replaced;
	if (s->replaced != c.before.revision)
		return 0;
	while (c.before.revision >= r->edit.first) {
		err = change_from(
		    r, &c, c.path, first_of(c.before.revision), &earlier);
		if (err || !has_only_relinked(&earlier, &c))
			break;
		c = earlier;
	}
	*out = c.before.revision;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Fail with TALLY_ENOTFOUND if a save replaces a version that is newer than the
 * edit, and so starts another. A file that lived only while the edit changed
 * older ones was a temporary file. */
static int check_same_edit(
    struct edit_reader *r, const struct burst *b, const struct save *s)
{
	const uint64_t created = s->begin.before.create_revision;
	const bool was_temporary = s->begin.kind == HISTORY_DELETE &&
				   created >= r->edit.first &&
				   created < b->overwrote;
	uint64_t replaced;
	int err = find_replaced(r, s, &replaced);

	if (!err && replaced >= r->edit.first && !was_temporary)
		return TALLY_ENOTFOUND;
	return err;
}

/* As check_same_edit, for a save that only deletes. It may be the middle of an
 * rm -r, which must not be cut at a file that has just been written. If the
 * edit ends here, it leaves its final deletes to the next one. */
static int check_delete(
    struct edit_reader *r, const struct burst *b, const struct save *s)
{
	struct history_edit none = {.revisions = r->edit.revisions};
	int err;

	if (!b->has_written && s->begin.before.create_revision < r->edit.first)
		return 0;
	err = check_same_edit(r, b, s);
	if (err != TALLY_ENOTFOUND || !b->kept.len)
		return err;
	r->edit.revisions.len = b->kept.len;
	r->edit.last = b->kept.last;
	err = claim(r, &none, b->kept.len / sizeof(uint64_t), b->kept.index);
	return err ? err : TALLY_ENOTFOUND;
}

/* Return true if c, the change of step s, neither joins nor ends the edit. */
static bool is_unrelated(const struct history_edit *e, const struct burst *b,
    const struct step *s, const struct history_change *c)
{
	/* The author may do other work between the batches. */
	if (b->previous.first_batch)
		return c->first_batch != b->previous.first_batch;
	/* It completes a save that began before this edit. */
	return is_piece(c) && s->replaced < e->first;
}

static bool begins_new_edit(
    const struct burst *b, const struct history_change *c)
{
	if (b->previous.first_batch)
		return false;
	if (stands_alone(c))
		return true;
	/* Otherwise a writer that never pauses would be one endless edit. */
	return c->time_ns >= b->deadline_ns;
}

/* Offer the edit a step of its author. Returns TALLY_ENOTFOUND if that ends the
 * edit. Otherwise the step may still have been left to another edit. */
static int offer(struct edit_reader *r, struct burst *b, size_t index)
{
	struct history_edit *e = &r->edit;
	size_t count;
	const struct step s = steps_of(r, &count)[index];
	const size_t len = e->revisions.len;
	struct history_change c;
	struct save save;
	bool only_deletes;
	int err = history_change_get(r->txn, r->scope.tenant, s.id, &c);

	if (err)
		return err;
	if (len && is_unrelated(e, b, &s, &c))
		return 0;
	if (len && begins_new_edit(b, &c))
		return TALLY_ENOTFOUND;
	err = add_save(r, &c, &save);
	if (err)
		return err;
	if (!save.is_piecewise)
		save.replaced = MAX(save.replaced, s.replaced);
	only_deletes = (c.command == CMD_DELETE || c.command == CMD_RMDIR) &&
		       e->revisions.len == len + sizeof(uint64_t);
	if (len && !b->previous.first_batch)
		err = only_deletes ? check_delete(r, b, &save)
				   : check_same_edit(r, b, &save);
	if (err) {
		e->revisions.len = MIN(e->revisions.len, len);
		return err;
	}
	if (!only_deletes)
		b->kept.len = 0;
	else if (b->has_written && !b->kept.len)
		b->kept = (struct before_deletes){len, e->last, index};
	b->has_written |= !only_deletes;
	if (save.replaced && save.replaced < e->start &&
	    c.kind != HISTORY_DELETE)
		b->overwrote = c.id.revision;
	b->previous = c;
	b->time_ns = c.time_ns;
	e->is_piecewise |= save.is_piecewise;
	err = claim(r, e, len / sizeof(uint64_t), index);
	return !err && stands_alone(&c) && !c.first_batch ? TALLY_ENOTFOUND
							  : err;
}

/* Build the edit that starts with a step. */
static int gather(struct edit_reader *r, size_t index, struct step start)
{
	struct history_edit *e = &r->edit;
	struct burst b = {.deadline_ns = deadline_of(start.time_ns)};
	struct step *s;
	int err = offer(r, &b, index);

	while (!err) {
		bool is_prompt;

		err = step_at(r, ++index, &s);
		if (err)
			break;
		is_prompt = is_within(b.time_ns, s->time_ns,
		    b.previous.first_batch ? BATCH_MS : PAUSE_MS);
		if (s->owner == e->start)
			b.time_ns = s->time_ns;
		else if (!is_prompt && s->id.revision > e->last)
			break;
		else if (is_prompt && !s->owner &&
			 is_same_author(&s->author, &start.author))
			err = offer(r, &b, index);
	}
	if (err && err != TALLY_ENOTFOUND)
		return err;
	qsort(e->revisions.p, e->revisions.len / sizeof(uint64_t),
	    sizeof(uint64_t), on_compare_revisions);
	return 0;
}

void edit_reader_init(struct edit_reader *r, struct store_txn *t,
    const struct edit_scope *scope, uint64_t after, uint64_t until)
{
	*r = (struct edit_reader){.txn = t,
	    .scope = *scope,
	    .search = {scope->tenant, scope->path, {after + 1, 0}, until,
		LOAD_CHANGES, scope->space == TALLY_SPACE_BLOBS}};
	tally_buf_init(&r->edit.revisions, SIZE_MAX);
	tally_buf_init(&r->steps, SIZE_MAX);
	tally_buf_init(&r->ids, SIZE_MAX);
}

void edit_reader_fini(struct edit_reader *r)
{
	tally_buf_fini(&r->edit.revisions);
	tally_buf_fini(&r->steps);
	tally_buf_fini(&r->ids);
}

int edit_reader_next(struct edit_reader *r)
{
	const size_t passed = r->next * sizeof(struct step);
	struct step *s;
	int err;

	if (r->next >= LOAD_CHANGES && passed >= r->steps.len / 2) {
		memmove(r->steps.p, r->steps.p + passed, r->steps.len - passed);
		r->steps.len -= passed;
		r->next = 0;
	}
	err = step_at(r, r->next, &s);
	if (err)
		return err;
	tally_buf_reset(&r->edit.revisions);
	r->edit = (struct history_edit){
	    .start = s->id.revision, .revisions = r->edit.revisions};
	r->next++;
	return s->owner ? 0 : gather(r, r->next - 1, *s);
}

int edit_reader_omit(struct edit_reader *r, uint64_t start, uint64_t *out_last)
{
	struct edit_reader earlier;
	int err;

	edit_reader_init(
	    &earlier, r->txn, &r->scope, start - 1, r->search.until);
	err = edit_reader_next(&earlier);
	if (!err && earlier.edit.first)
		err = claim(r, &earlier.edit, 0, r->next);
	*out_last = earlier.edit.last;
	edit_reader_fini(&earlier);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

struct edit_name edit_name(const struct history_edit *e)
{
	struct edit_name name;

	(void)snprintf(name.text, sizeof(name.text), "%" PRIu64 "-%" PRIu64,
	    e->first, e->last);
	if (e->first == e->last)
		*strchr(name.text, '-') = '\0';
	return name;
}

/* --- searching backwards */

/* Return true if c, the change of step s, cannot continue the step before. */
static bool is_fresh_start(const struct edit_reader *r,
    const struct step *before, const struct step *s,
    const struct history_change *c)
{
	const int64_t longest_pause_ms = c->first_batch ? BATCH_MS : WRITE_MS;

	if (is_piece(c))
		return false;
	if (!is_within(before->time_ns, s->time_ns, longest_pause_ms))
		return true;
	/* In the history of one file, each new value starts over. */
	return c->command == CMD_SET && c->size &&
	       tally_bytes_eq(c->path, r->scope.path);
}

/* Check whether no edit has both a step and the one before it. */
static int is_boundary(struct edit_reader *r, const struct step *before,
    const struct step *s, bool *out)
{
	struct history_change c;
	const int err = history_change_get(r->txn, r->scope.tenant, s->id, &c);

	if (err)
		return err;
	*out = is_fresh_start(r, before, s, &c);
	return 0;
}

/* Set *out to the revision before the last boundary among all steps of r. Leave
 * it if they span a deadline instead, or else return TALLY_ENOTFOUND. */
static int find_boundary(struct edit_reader *r, size_t *count, uint64_t *out)
{
	const struct step *later = NULL, *newest = NULL;
	bool is_found = false;
	struct step *all;
	int err = step_at(r, SIZE_MAX - 1, &all);

	if (err != TALLY_ENOTFOUND)
		return err;
	all = steps_of(r, count);
	for (size_t i = *count; i-- > 0;) {
		if (all[i].owner == IGNORED)
			continue;
		err = later ? is_boundary(r, &all[i], later, &is_found) : 0;
		if (err)
			return err;
		if (is_found) {
			*out = later->id.revision - 1;
			return 0;
		}
		later = &all[i];
		newest = newest ? newest : later;
	}
	return later && deadline_of(deadline_of(later->time_ns)) <
			    newest->time_ns
		   ? 0
		   : TALLY_ENOTFOUND;
}

int edit_rewind(
    struct store_txn *t, const struct edit_scope *scope, uint64_t *after)
{
	/* A client may name any revision, and span must not overflow. */
	const uint64_t until = MIN(*after, store_state(t)->revision);
	size_t count = 0;
	int err = TALLY_ENOTFOUND;

	for (uint64_t span = REWIND_SPAN;
	     err == TALLY_ENOTFOUND && *after && count < REWIND_STEPS_MAX;
	     span *= 4) {
		struct edit_reader r;

		*after = until - MIN(span, until);
		edit_reader_init(&r, t, scope, *after, until);
		err = find_boundary(&r, &count, after);
		edit_reader_fini(&r);
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- finding one edit */

/* Get the first file that a revision has changed, or else its first change. */
static int first_file(struct store_txn *t, uint32_t tenant, uint64_t revision,
    struct history_change *out)
{
	struct edit_reader r;
	struct step *s;
	int err;

	edit_reader_init(&r, t, &(struct edit_scope){.tenant = tenant},
	    revision - 1, revision);
	err = step_at(&r, 0, &s);
	if (!err)
		err = history_change_get(t, tenant, s->id, out);
	edit_reader_fini(&r);
	return err;
}

/* Fail with TALLY_ERANGE if trimming has cut the edit's first save. */
static int check_whole(const struct edit_reader *r)
{
	struct history_change c;
	struct history_window w;
	int err = history_window(r->txn, r->scope.tenant, &w);

	if (!err)
		err = first_file(r->txn, r->scope.tenant, r->edit.first, &c);
	if (err)
		return err;
	return is_piece(&c) && c.before.revision <= w.first ? TALLY_ERANGE : 0;
}

int edit_find_latest(struct store_txn *t, const struct edit_scope *scope,
    struct edit_reader *out)
{
	uint64_t after = store_state(t)->revision;
	struct history_edit latest = {0}, other;
	int err = edit_rewind(t, scope, &after);

	tally_buf_init(&latest.revisions, SIZE_MAX);
	edit_reader_init(out, t, scope, after, UINT64_MAX);
	while (!err) {
		err = edit_reader_next(out);
		if (!err && out->edit.last > latest.last) {
			other = latest;
			latest = out->edit;
			out->edit = other;
		}
	}
	tally_buf_fini(&out->edit.revisions);
	out->edit = latest;
	return err == TALLY_ENOTFOUND && latest.last ? check_whole(out) : err;
}

/* Find the edit with exactly this range in one scope. */
static int find_range_in(struct edit_reader *r, const struct edit_scope *scope,
    uint64_t first, uint64_t last)
{
	struct store_txn *t = r->txn;
	int err;

	edit_reader_fini(r);
	edit_reader_init(r, t, scope, first - 1, last);
	err = edit_reader_next(r);
	return err || (r->edit.first == first && r->edit.last == last)
		   ? err
		   : TALLY_ENOTFOUND;
}

/* Likewise in each scope that has c, apart from those that also have seen. */
static int find_range_above(struct edit_reader *r, uint32_t tenant,
    const struct history_change *c, const struct history_change *seen,
    uint64_t last)
{
	int err = TALLY_ENOTFOUND;

	for (size_t len = 0; err == TALLY_ENOTFOUND && len <= c->path.len;
	     len++) {
		const struct edit_scope scope = {.tenant = tenant,
		    .path = {c->path.p, len},
		    .space = c->space};

		if (len && len < c->path.len && c->path.p[len] != '/')
			continue;
		if (seen->space != c->space ||
		    !tally_path_within(seen->path, scope.path))
			err = find_range_in(r, &scope, c->id.revision, last);
	}
	return err;
}

int edit_find_range(struct store_txn *t, const struct edit_scope *scope,
    uint64_t first, uint64_t last, struct edit_reader *out)
{
	const uint32_t tenant = scope->tenant;
	struct history_change c, seen = {0};
	struct history_id id = first_of(first);
	int err;

	edit_reader_init(out, t, scope, first - 1, last);
	err = find_range_in(out, scope, first, last);
	if (err == TALLY_ENOTFOUND && (scope->path.len || scope->space))
		err = find_range_in(
		    out, &(struct edit_scope){.tenant = tenant}, first, last);
	/* In a wider scope, other work of the author may have ended it. */
	for (unsigned n = 0; err == TALLY_ENOTFOUND && n < STEP_CHANGES; n++) {
		err = history_change_seek(t, tenant, id, &c);
		if (err || c.id.revision != first)
			return err ? err : TALLY_ENOTFOUND;
		err = find_range_above(out, tenant, &c, &seen, last);
		seen = c;
		id.number = c.id.number + 1;
	}
	return err;
}

/* The client of a deletion can name any revision as its first batch. */
static bool is_batch_after(
    const struct history_change *head, const struct history_change *c)
{
	if (c->command == CMD_REVERT)
		return true;
	return head->command == c->command &&
	       is_same_author(&head->author, &c->author);
}

static int add_batches(struct store_txn *t, uint32_t tenant, uint64_t first,
    uint64_t last, struct history_edit *e)
{
	struct history_change head = {0}, c;
	int err;

	for (err = history_change_seek(t, tenant, first_of(first), &c);
	     !err && c.id.revision <= last;
	     err = history_change_seek(
		 t, tenant, first_of(c.id.revision + 1), &c)) {
		if (c.id.revision == first)
			head = c;
		if (c.first_batch != first || !is_batch_after(&head, &c))
			continue;
		tally_buf_put(&e->revisions, &c.id.revision, sizeof(uint64_t));
		e->last = MAX(e->last, c.id.revision);
	}
	return err && err != TALLY_ENOTFOUND ? err : e->revisions.err;
}

int edit_find_batches(struct store_txn *t, uint32_t tenant, uint64_t first,
    uint64_t last, struct edit_reader *out)
{
	struct history_edit *e = &out->edit;
	uint32_t each = 0;
	int err;

	edit_reader_init(
	    out, t, &(struct edit_scope){.tenant = tenant}, first - 1, last);
	e->start = e->first = first;
	err = tenant ? add_batches(t, tenant, first, last, e) : 0;
	while (!err && !tenant &&
	       !(err = history_tenant_next(t, HISTORY_TAG_ACCOUNT, &each)))
		err = add_batches(t, each, first, last, e);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	return e->last == last ? 0 : TALLY_ENOTFOUND;
}

int edit_find_save(struct store_txn *t, uint32_t tenant, uint64_t revision,
    struct edit_reader *out)
{
	struct history_change c = {0};
	uint64_t after = revision;
	int err = first_file(t, tenant, revision, &c);
	const struct edit_scope scope = {
	    .tenant = tenant, .path = c.path, .space = c.space};

	if (!err && (!is_file(&c) || stands_alone(&c)))
		err = TALLY_ENOTFOUND;
	if (!err)
		err = edit_rewind(t, &scope, &after);
	edit_reader_init(out, t, &scope, after, UINT64_MAX);
	while (!err && !has_revision(&out->edit, 0, revision))
		err = out->edit.start < revision ? edit_reader_next(out)
						 : TALLY_ENOTFOUND;
	if (!err)
		err = check_whole(out);
	if (err)
		return err;
	return out->edit.is_piecewise ? 0 : TALLY_ENOTFOUND;
}
