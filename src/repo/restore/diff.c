// SPDX-License-Identifier: Apache-2.0
/* Compares the live store with a recovery point. */
#include <config.h>

#include "repo/restore/diff.h"

#include "fsm/query.h"

/* A position in one namespace of one tenant, in one store. */
struct side {
	struct query_scope scope;
	uint8_t low[ENTRY_KEY_MAX];
	struct store_iter *it;
	struct tally_bytes path;
	struct tally_bytes record; /* empty at the end */
	struct entry e;
};

struct walk {
	struct diff *diff;
	struct tally_buf *out;
	struct side live, point;
};

static const struct tally_bytes none = {NULL, 0};

/* Move to the first entry in the scope or, unless is_first, to the next. */
static int advance(const struct diff *d, struct side *s, bool is_first)
{
	const struct tally_bytes low =
	    entry_key(s->low, s->scope.space, s->scope.tenant, d->prefix);
	struct tally_bytes key;
	int err = is_first ? store_iter_seek(s->it, low, &key, &s->record)
			   : store_iter_next(s->it, &key, &s->record);

	for (; !err && tally_bytes_starts(key, low);
	     err = store_iter_next(s->it, &key, &s->record)) {
		s->path = entry_key_path(key);
		if (tally_path_within(s->path, d->prefix))
			return entry_decode(s->record, &s->e);
	}
	s->record = none;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int emit(
    struct walk *w, struct tally_bytes path, struct tally_bytes record)
{
	const struct query_scope *live = &w->live.scope;
	const uint32_t tenant = live->tenant
				    ? live->tenant
				    : DIFF_NEW_TENANT + w->point.scope.tenant;
	uint8_t key[ENTRY_KEY_MAX];

	stage_item_put(
	    w->out, entry_key(key, live->space, tenant, path), record);
	return w->out->err;
}

/* The plan creates a missing directory above the prefix, with this record, only
 * if it adds an entry below it. */
static int emit_parent(struct walk *w, struct tally_bytes path)
{
	const struct query_scope *s = &w->point.scope;
	uint8_t key[ENTRY_KEY_MAX];
	struct tally_bytes record;
	struct entry e;
	int err = store_get(w->diff->point, STORE_ENTRY,
	    entry_key(key, s->space, s->tenant, path), &record);

	if (err || (err = entry_decode(record, &e)))
		return err == TALLY_ENOTFOUND ? 0 : err;
	return e.kind == TALLY_KIND_DIR ? emit(w, path, record) : 0;
}

/* Compare the two entries at a path. One of them may be NULL. */
static int compare(
    struct walk *w, const struct side *live, const struct side *point)
{
	struct diff *d = w->diff;

	d->matches++;
	d->entries += point != NULL;
	if (point && entry_is_expired(&point->e, d->now_ms)) {
		d->expired++;
		point = NULL;
	}
	if (!point)
		return live ? emit(w, live->path, none) : 0;
	/* The plan can retain or separate only the links that it is given. */
	if (live && stage_entry_eq(&live->e, &point->e) && !live->e.links &&
	    !point->e.links)
		return 0;
	return emit(w, point->path, point->record);
}

/* A side that has ended sorts last. */
static int order_of(const struct side *live, const struct side *point)
{
	if (!point->record.len)
		return -1;
	if (!live->record.len)
		return 1;
	return tally_bytes_cmp(live->path, point->path);
}

static int merge(struct walk *w)
{
	const struct diff *d = w->diff;
	struct side *live = &w->live, *point = &w->point;
	int err = advance(d, live, true);

	if (!err)
		err = advance(d, point, true);
	for (size_t n = 1; !err && point->record.len && n < d->prefix.len; n++)
		if (d->prefix.p[n] == '/')
			err = emit_parent(w, tally_bytes(d->prefix.p, n));
	while (!err && (live->record.len || point->record.len)) {
		const int order = order_of(live, point);

		err = compare(
		    w, order <= 0 ? live : NULL, order >= 0 ? point : NULL);
		if (!err && order <= 0)
			err = advance(d, live, false);
		if (!err && order >= 0)
			err = advance(d, point, false);
	}
	return err;
}

static int walk_space(
    struct walk *w, struct tally_bytes tenant, enum tally_space space)
{
	int err = query_scope(w->diff->live, space, tenant, &w->live.scope);

	if (!err)
		err =
		    query_scope(w->diff->point, space, tenant, &w->point.scope);
	return err ? err : merge(w);
}

static int count_topics(struct walk *w, struct tally_bytes tenant)
{
	struct diff *d = w->diff;
	struct side *point = &w->point;
	struct query_scope live;
	struct query_topic topic;
	int err = query_scope(d->live, TALLY_SPACE_EVENTS, tenant, &live);

	if (!err)
		err = query_scope(
		    d->point, TALLY_SPACE_EVENTS, tenant, &point->scope);
	if (!err)
		err = advance(d, point, true);
	while (!err && point->record.len) {
		if (point->path.len && point->e.kind == TALLY_KIND_DIR)
			err = query_topic(d->live, &live, point->path, &topic);
		d->missing_topics += err == TALLY_ENOTFOUND;
		if (!err || err == TALLY_ENOTFOUND)
			err = advance(d, point, false);
	}
	return err;
}

static int walk_tenant(struct walk *w, struct tally_bytes name)
{
	int err = 0;

	if (!w->diff->omits_keys)
		err = walk_space(w, name, TALLY_SPACE_KEYS);
	if (!err && !w->diff->omits_blobs)
		err = walk_space(w, name, TALLY_SPACE_BLOBS);
	if (!err && !w->diff->omits_keys && !w->diff->omits_blobs &&
	    !w->diff->prefix.len)
		err = count_topics(w, name);
	return err;
}

static int on_point_tenant(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *walk)
{
	(void)tenant;
	return walk_tenant(walk, name);
}

static int on_live_tenant(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *walk)
{
	struct walk *w = walk;
	struct fsm_tenant then;
	const int err = tenant_get(w->diff->point, name, &then);

	(void)tenant;
	return err || then.id ? err : walk_tenant(w, name);
}

int diff_collect(struct diff *d, struct tally_buf *out)
{
	struct walk w = {.diff = d, .out = out};
	int err = store_iter_open(d->live, STORE_ENTRY, &w.live.it);

	d->matches = d->entries = d->expired = d->missing_topics = 0;
	if (!err)
		err = store_iter_open(d->point, STORE_ENTRY, &w.point.it);
	if (!err && d->tenant.len)
		err = walk_tenant(&w, d->tenant);
	else if (!err &&
		 !(err = tenant_each(d->point, none, on_point_tenant, &w)))
		err = tenant_each(d->live, none, on_live_tenant, &w);
	store_iter_close(w.live.it);
	store_iter_close(w.point.it);
	return err;
}
