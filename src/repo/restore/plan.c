// SPDX-License-Identifier: Apache-2.0
/* Compares the live store with a recovery point. */
#include <config.h>

#include "repo/restore/plan.h"

#include "fsm/query.h"
#include "wire/stage.h"

/* One namespace of one tenant, in one store. */
struct side {
	struct store_txn *txn;
	struct query_scope scope;
};

struct walk {
	struct plan *plan;
	struct tally_bytes tenant;
	struct tally_bytes prefix;
	struct side live, point;
	uint64_t point_entries; /* under the prefix */
	bool has_additions;
};

struct found {
	struct tally_bytes record; /* empty if there is none */
	struct entry e;
};

static struct tally_bytes side_key(
    const struct side *s, uint8_t buf[ENTRY_KEY_MAX], struct tally_bytes path)
{
	return entry_key(buf, s->scope.space, s->scope.tenant, path);
}

static int find(
    const struct side *s, struct tally_bytes path, struct found *out)
{
	uint8_t buf[ENTRY_KEY_MAX];
	int err;

	*out = (struct found){0};
	err = store_get(
	    s->txn, STORE_ENTRY, side_key(s, buf, path), &out->record);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return entry_decode(out->record, &out->e);
}

static bool is_dir(const struct found *f)
{
	return f->record.len && f->e.kind == TALLY_KIND_DIR;
}

static int64_t stored_bytes(struct tally_bytes path, const struct found *f)
{
	return f->record.len
		   ? (int64_t)(ENTRY_KEY_HEAD_LEN + path.len + f->record.len)
		   : 0;
}

static int emit(struct walk *w, enum undo_action action,
    struct tally_bytes path, const struct found *wanted,
    const struct found *live)
{
	const struct plan_item item = {.action = action,
	    .tenant = w->tenant,
	    .space = w->live.scope.space,
	    .path = path,
	    .record = wanted->record,
	    .entry = wanted->record.len ? wanted->e : live->e,
	    .growth = stored_bytes(path, wanted) - stored_bytes(path, live),
	    .is_live = live->record.len &&
		       tally_bytes_eq(live->e.value, wanted->e.value)};

	return w->plan->on_item(&item, w->plan->arg);
}

/* Decide what path must become. */
static int find_wanted(
    struct walk *w, struct tally_bytes path, struct found *out)
{
	int err = find(&w->point, path, out);

	if (!err && out->record.len &&
	    entry_is_expired(&out->e, w->plan->now_ms))
		*out = (struct found){0};
	return err;
}

static int compare(struct walk *w, struct tally_bytes path, bool is_forced)
{
	enum undo_action action = UNDO_KEEP;
	struct tally_attr implicit;
	struct found live, wanted;
	int err = find(&w->live, path, &live);

	if (!err)
		err = find_wanted(w, path, &wanted);
	if (err)
		return err;
	if (!live.record.len != !wanted.record.len)
		action = live.record.len ? UNDO_REMOVE : UNDO_ADD;
	else if (live.record.len && !stage_entry_eq(&live.e, &wanted.e))
		action = UNDO_CHANGE;
	if (action == UNDO_REMOVE && is_dir(&live)) {
		err =
		    query_stat(w->point.txn, &w->point.scope, path, &implicit);
		if (!err)
			action = UNDO_CHANGE; /* it only loses its record */
		else if (err != TALLY_ENOTFOUND)
			return err;
	}
	w->has_additions |= action == UNDO_ADD;
	/* The commit can keep or separate only the links that are staged. */
	if (action != UNDO_KEEP ||
	    (live.record.len && (live.e.links || wanted.e.links)))
		return is_forced ? 0 : emit(w, action, path, &wanted, &live);
	return is_forced ? emit(w, action, path, &wanted, &live) : 0;
}

static int on_point_entry(struct walk *w, struct tally_bytes path)
{
	struct found f;
	int err = find(&w->point, path, &f);

	w->point_entries++;
	w->plan->entries++;
	w->plan->matches++;
	w->plan->expired += !err && entry_is_expired(&f.e, w->plan->now_ms);
	return err ? err : compare(w, path, false);
}

static int on_live_entry(struct walk *w, struct tally_bytes path)
{
	struct found f;
	int err = find(&w->point, path, &f);

	w->plan->matches++;
	return err || f.record.len ? err : compare(w, path, false);
}

/* A write between the start of the restore and the snapshot has staged a record
 * that is older than the one compared here, so it must be replaced. */
static int on_staged(struct walk *w, struct tally_bytes path)
{
	return compare(w, path, true);
}

static int each(struct walk *w, const struct side *s, enum store_db db,
    int (*fn)(struct walk *w, struct tally_bytes path))
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes low = side_key(s, buf, w->prefix);
	struct tally_bytes key, value;
	struct store_iter *it;
	int stop = 0, err = store_iter_open(s->txn, db, &it);

	if (err)
		return err;
	err = store_iter_seek(it, low, &key, &value);
	while (!err && tally_bytes_starts(key, low) &&
	       (!tally_path_within(entry_key_path(key), w->prefix) ||
		   !(stop = fn(w, entry_key_path(key)))))
		err = store_iter_next(it, &key, &value);
	store_iter_close(it);
	return stop || err == TALLY_ENOTFOUND ? stop : err;
}

/* The commit creates the missing directories above the prefix only if it adds
 * an entry below them. They are staged in any case, since a concurrent write
 * can make that necessary. */
static int compare_above(struct walk *w, struct tally_bytes path)
{
	struct found live, wanted;
	int err = find(&w->live, path, &live);

	if (!err)
		err = find(&w->point, path, &wanted);
	if (err || !w->point_entries || !is_dir(&wanted))
		return err;
	return emit(w,
	    is_dir(&live) || !w->has_additions ? UNDO_KEEP : UNDO_ADD, path,
	    &wanted, &live);
}

static int walk_space(
    struct plan *p, struct tally_bytes tenant, enum tally_space space)
{
	struct walk w = {.plan = p,
	    .tenant = tenant,
	    .prefix = tally_bytes_str(p->prefix ? p->prefix : ""),
	    .live.txn = p->live,
	    .point.txn = p->point};
	int err = query_scope(p->live, space, tenant, &w.live.scope);

	if (!err)
		err = query_scope(p->point, space, tenant, &w.point.scope);
	if (!err)
		err = each(&w, &w.point, STORE_ENTRY, on_point_entry);
	if (!err)
		err = each(&w, &w.live, STORE_ENTRY, on_live_entry);
	if (!err)
		err = each(&w, &w.live, STORE_STAGE, on_staged);
	for (size_t n = 1; !err && n < w.prefix.len; n++)
		if (w.prefix.p[n] == '/')
			err = compare_above(&w, tally_bytes(w.prefix.p, n));
	return err;
}

static int walk_tenant(struct plan *p, struct tally_bytes tenant)
{
	int err = walk_space(p, tenant, TALLY_SPACE_KEYS);

	return err ? err : walk_space(p, tenant, TALLY_SPACE_BLOBS);
}

/* Walk the tenants of t that are not in `done`, which may be NULL. */
static int walk_tenants(
    struct plan *p, struct store_txn *t, struct store_txn *done)
{
	struct tally_bytes name, value;
	struct store_iter *it;
	int stop = 0, err = store_iter_open(t, STORE_TENANT, &it);

	if (err)
		return err;
	err = store_iter_first(it, &name, &value);
	while (!err && !stop) {
		stop = done ? store_get(done, STORE_TENANT, name, &value)
			    : TALLY_ENOTFOUND;
		if (stop == TALLY_ENOTFOUND)
			stop = walk_tenant(p, name);
		err = store_iter_next(it, &name, &value);
	}
	store_iter_close(it);
	return stop || err == TALLY_ENOTFOUND ? stop : err;
}

int plan_walk(struct plan *p)
{
	int err;

	p->matches = p->entries = p->expired = 0;
	if (p->tenant)
		return walk_tenant(p, tally_bytes_str(p->tenant));
	err = walk_tenants(p, p->point, NULL);
	return err ? err : walk_tenants(p, p->live, p->point);
}
