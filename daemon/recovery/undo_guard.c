// SPDX-License-Identifier: Apache-2.0
/* Keeps a revert from undoing half a command; see undo_guard.h. */
#include <config.h>

#include "daemon/recovery/undo_guard.h"

#include "daemon/util/cluster_clock.h"
#include "fsm/query.h"
#include "wire/replication/cmd.h"

enum {
	LOOKBACK_STEPS = 100, /* each of up to UNDO_QUIET_S */
	FIND_BATCH = 1024,
};

/* What the changes in a range of revisions have done to a scope. */
struct effect {
	bool is_publication; /* an apply, revert or restore */
	bool is_apply;
	bool replaces_path;
	bool ends_with_removal; /* of an entry below the path */
	enum tally_space space; /* of the last change */
	uint64_t revision;      /* likewise */
	/* The deepest directory with all changes of that revision, and whether
	 * that revision only published or made it. */
	struct tally_bytes directory;
	bool is_preparation;
	bool is_new_directory; /* that revision has made it */
	/* If the range precedes the latest edit, the effect of that edit, and
	 * whether a revision of the range has changed something elsewhere. */
	const struct effect *latest;
	bool is_elsewhere;
};

static int time_of(
    struct store_txn *t, uint32_t tenant, uint64_t revision, int64_t *out_ns)
{
	struct history_change c = {0};
	const int err = history_change_seek(
	    t, tenant, (struct history_id){revision, 0}, &c);

	*out_ns = c.time_ns;
	return err;
}

/* Lower *first to the earliest edit in the UNDO_QUIET_S seconds before it, or
 * return TALLY_ENOTFOUND if those were quiet. */
static int step_back(
    struct store_txn *t, const struct edit_scope *scope, uint64_t *first)
{
	struct edit_reader reader;
	int64_t quiet_ns, end_ns = INT64_MIN;
	uint64_t after;
	int err = time_of(t, scope->tenant, *first, &quiet_ns);

	if (err)
		return err;
	quiet_ns -= (int64_t)UNDO_QUIET_S * NS_PER_S;
	/* If the time does not resolve, search the whole history. */
	if (history_revision_at(
		t, scope->tenant, quiet_ns, cluster_clock_ns(), &after))
		after = 0;
	edit_reader_init(&reader, t, scope, after, *first - 1);
	while (!err && end_ns <= quiet_ns) {
		err = edit_reader_next(&reader);
		if (!err && reader.edit.first)
			err = time_of(
			    t, scope->tenant, reader.edit.last, &end_ns);
	}
	if (!err)
		*first = reader.edit.first;
	edit_reader_fini(&reader);
	return err;
}

/* Return true if c has emptied its file, or has begun a new generation
 * of it. */
static bool discards_content(
    struct store_txn *t, uint32_t tenant, const struct history_change *c)
{
	struct history_view view = {
	    .tenant = tenant, .revision = c->id.revision};
	uint8_t key[ENTRY_KEY_MAX];
	struct entry e;
	const int err = history_get(t, &view,
	    entry_key(key, c->space, tenant, c->path), HISTORY_ATTRIBUTES, &e);

	if (err)
		return false;
	return !entry_size(&e) || e.generation != c->before.generation;
}

/* Return true if c has left nothing of an entry that was at its path. */
static bool discards_entry(
    struct store_txn *t, uint32_t tenant, const struct history_change *c)
{
	if (c->kind == HISTORY_DELETE || c->kind == HISTORY_MOVE_OUT)
		return true;
	if (c->kind != HISTORY_PUT || c->image == HISTORY_ABSENT)
		return false;
	if (c->command == CMD_APPEND || c->command == CMD_WRITE_AT)
		return false;
	/* Even a small change of a blob is stored as a new value. */
	if (c->command == CMD_SETATTR || c->space == TALLY_SPACE_BLOBS)
		return discards_content(t, tenant, c);
	return true;
}

static bool is_publication(const struct history_change *c)
{
	/* A recursive delete uses the same command as an apply. */
	if (c->command == CMD_TREE_COMMIT)
		return c->kind != HISTORY_DELETE;
	return c->command == CMD_REVERT || c->command == CMD_RESTORE ||
	       c->command == CMD_RESTORE_COMMIT;
}

/* The history does not record which directory was published. Return true if
 * e->revision shows that the latest edit may cover only a part of the scope. */
static bool is_outside_latest(const struct effect *e)
{
	if (!e->latest || !e->revision)
		return false;
	if (tally_path_within(e->directory, e->latest->directory))
		return false;
	/* A script may publish one directory after another. */
	if (!tally_path_within(e->latest->directory, e->directory))
		return true;
	if (!e->latest->is_apply)
		return false;
	/* An apply to the directory above would have undone an edit there. One
	 * that only adds a directory may be the second of a loop. */
	return !e->is_preparation || e->latest->is_new_directory;
}

static bool is_of_directory(const struct history_change *c)
{
	return c->kind == HISTORY_MKDIR ||
	       (c->kind == HISTORY_ATTR && c->before.kind == TALLY_KIND_DIR);
}

static void add_location(struct effect *e, const struct history_change *c)
{
	if (e->revision != c->id.revision) {
		e->is_elsewhere |= is_outside_latest(e);
		e->revision = c->id.revision;
		e->directory = c->path;
		if (!is_of_directory(c))
			e->directory.len = tally_path_parent(c->path);
		e->is_preparation = c->command == CMD_MKDIR;
		e->is_new_directory = c->kind == HISTORY_MKDIR;
	}
	e->is_preparation |= is_publication(c);
	while (!tally_path_within(c->path, e->directory)) {
		e->directory.len = tally_path_parent(e->directory);
		e->is_new_directory = false;
	}
}

static int add_change(struct store_txn *t, const struct edit_scope *scope,
    struct history_id id, struct effect *e)
{
	struct history_change c;
	const int err = history_change_get(t, scope->tenant, id, &c);

	if (err || (scope->space && c.space != scope->space))
		return err;
	e->space = c.space;
	if (c.kind != HISTORY_TOUCH)
		add_location(e, &c);
	e->is_publication |= is_publication(&c);
	e->is_apply |= is_publication(&c) && c.command == CMD_TREE_COMMIT;
	if (tally_bytes_eq(c.path, scope->path))
		e->replaces_path |= discards_entry(t, scope->tenant, &c);
	else
		e->ends_with_removal = c.kind == HISTORY_DELETE;
	return 0;
}

static int read_effect(struct store_txn *t, const struct edit_scope *scope,
    uint64_t first, uint64_t last, const struct effect *latest,
    struct effect *out)
{
	struct history_search search = {
	    scope->tenant, scope->path, {first, 0}, last, FIND_BATCH, false};
	struct tally_buf found = tally_buf(SIZE_MAX);
	size_t count = FIND_BATCH;
	int err = 0;

	*out = (struct effect){.latest = latest};
	while (!err && count == FIND_BATCH) {
		const struct history_id *ids;

		err = history_find(t, &search, &found);
		ids = (const void *)found.p;
		count = found.len / sizeof(*ids);
		for (size_t i = 0; !err && i < count; i++) {
			err = add_change(t, scope, ids[i], out);
			search.from = ids[i];
			search.from.number++;
		}
	}
	out->is_elsewhere |= is_outside_latest(out);
	tally_buf_fini(&found);
	return err;
}

static bool is_whole(struct store_txn *t, const struct edit_scope *scope,
    const struct effect *before, const struct effect *edit)
{
	const struct query_scope now = {
	    .space = edit->space, .tenant = scope->tenant};
	struct tally_attr attr;

	if (edit->is_publication)
		return !before->is_elsewhere;
	/* The edit may be the end of a slow removal of the directory. */
	if (before->ends_with_removal)
		return false;
	/* A directory without a record vanishes with its last entry. */
	return edit->replaces_path ||
	       query_stat(t, &now, scope->path, &attr) == TALLY_ENOTFOUND;
}

int undo_guard(struct store_txn *t, const struct edit_scope *scope,
    const struct history_edit *edit, struct undo_doubt *out)
{
	struct effect before, own;
	uint64_t first = edit->first;
	int64_t first_ns, last_ns;
	int err = step_back(t, scope, &first);

	*out = (struct undo_doubt){0};
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	err = read_effect(t, scope, edit->first, edit->last, NULL, &own);
	if (!err)
		err = read_effect(
		    t, scope, first, edit->first - 1, &own, &before);
	if (err || is_whole(t, scope, &before, &own))
		return err;
	for (int i = 0; !err && i < LOOKBACK_STEPS; i++)
		err = step_back(t, scope, &first);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	err = time_of(t, scope->tenant, first, &first_ns);
	if (!err)
		err = time_of(t, scope->tenant, edit->last, &last_ns);
	if (!err)
		*out = (struct undo_doubt){
		    first - 1, edit->first, edit->last, last_ns - first_ns};
	return err;
}
