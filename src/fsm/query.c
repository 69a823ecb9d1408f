// SPDX-License-Identifier: Apache-2.0
/* Queries on entries, directories, tenants and the change feed. */
#include <config.h>

#include "fsm/query.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/fsm_priv.h"
#include "wire/path.h"

int query_scope(struct store_txn *t, enum tally_space space,
    struct tally_bytes tenant, struct query_scope *out)
{
	struct fsm_tenant found;
	const int err = tenant_get_active(t, tenant, &found);

	*out = (struct query_scope){.space = space,
	    .tenant = found.id,
	    .ended = found.ended,
	    .created = found.created};
	memcpy(out->max, found.max, sizeof(out->max));
	out->max[QUOTA_ENTRIES] = tenant_entries_limit(&found);
	return err == TALLY_ENOTENANT ? 0 : err;
}

int query_limits(
    struct store_txn *t, struct tally_bytes tenant, struct query_limits *out)
{
	struct fsm_tenant found;
	struct fsm_usage used;
	int err = tenant_get(t, tenant, &found);

	*out = (struct query_limits){0};
	if (err || !found.id || (err = fsm_usage_get(t, found.id, &used)))
		return err;
	memcpy(out->used, used.used, sizeof(used.used));
	out->used[QUOTA_EVENTS] = found.events;
	memcpy(out->max, found.max, sizeof(out->max));
	out->max[QUOTA_ENTRIES] = tenant_entries_limit(&found);
	return 0;
}

static int query_current(struct store_txn *t, struct tally_bytes key,
    enum history_detail detail, struct entry *out)
{
	struct tally_bytes raw;
	int err;

	if (detail == HISTORY_ATTRIBUTES) {
		err = store_get_head(t, STORE_ENTRY, key, &raw);
		if (err || entry_attr_is_within(raw, STORE_HEAD_LEN))
			return err ? err : entry_decode(raw, out);
	}
	err = store_get(t, STORE_ENTRY, key, &raw);
	return err ? err : entry_decode(raw, out);
}

static int query_record(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes path, enum history_detail detail, struct entry *out)
{
	uint8_t buf[ENTRY_KEY_MAX];
	struct tally_bytes key;
	int err;

	if (path.len > TALLY_PATH_MAX)
		return TALLY_ENAMETOOLONG;
	key = entry_key(buf, s->space, s->tenant, path);
	if (s->past)
		err = history_get(t, s->past, key, detail, out);
	else
		err = query_current(t, key, detail, out);
	return !err && entry_is_expired(out, s->now_ms) ? TALLY_ENOTFOUND : err;
}

int query_entry(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes path, struct entry *out)
{
	return query_record(t, s, path, HISTORY_CONTENTS, out);
}

/* Choose the first name that the caller may use, or else the last. */
static int query_choose_name(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes names, struct tally_bytes *out)
{
	struct tally_bytes key;

	while (entry_names_take(&names, &key)) {
		int err;

		*out = entry_key_path(key);
		if (!s->caller || !names.len)
			break;
		if (!tally_bytes_starts(*out, s->caller->prefix))
			continue;
		err = query_access(t, s, s->caller, *out, 0);
		if (!err || fsm_is_local(err))
			return err;
	}
	return 0;
}

int query_resolve(struct store_txn *t, const struct query_scope *s, uint64_t at,
    uint8_t buf[TALLY_PATH_MAX], struct tally_bytes *path)
{
	struct tally_bytes names, base = {NULL, 0};
	struct entry e;
	size_t offset;
	int err;

	if (!at)
		return 0;
	err = query_names(t, at, &names);
	if (err)
		return err;
	if (!names.len || names.p[0] != s->space ||
	    get_be32(names.p + 1) != s->tenant)
		return TALLY_ESTALE;
	err = query_choose_name(t, s, names, &base);
	if (!err)
		err = query_record(t, s, base, HISTORY_ATTRIBUTES, &e);
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ESTALE : err;
	if (e.ino != at)
		return TALLY_ECORRUPT;
	offset = base.len + (base.len && path->len);
	if (offset + path->len > TALLY_PATH_MAX)
		return TALLY_ENAMETOOLONG;
	if (path->len)
		memmove(buf + offset, path->p, path->len);
	memcpy(buf, base.p, base.len);
	if (offset > base.len)
		buf[base.len] = '/';
	*path = tally_bytes(buf, offset + path->len);
	return 0;
}

static void query_implicit(const struct query_scope *s, struct tally_bytes path,
    const struct entry *first, struct tally_attr *out)
{
	*out = (struct tally_attr){
	    .kind = TALLY_KIND_DIR,
	    .flags = TALLY_ATTR_IMPLICIT,
	    .mode = FSM_IMPLICIT_MODE,
	    .uid = s->dir_uid,
	    .gid = s->dir_gid,
	    .nlink = 1,
	    .ino = fsm_implicit_ino(s->space, s->tenant, path),
	    .revision = first->create_revision,
	    .create_revision = first->create_revision,
	    .version = 1,
	    .mtime_ns = first->mtime_ns,
	    .ctime_ns = first->ctime_ns,
	};
}

/* The root of a namespace always exists. Its record may hold no more than
 * times, extended attributes or the first position for new topics. */
static int query_root(
    struct store_txn *t, const struct query_scope *s, struct tally_attr *out)
{
	const struct tally_bytes root = {NULL, 0};
	struct entry e = {0};
	int err = query_record(t, s, root, HISTORY_ATTRIBUTES, &e);

	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (!err) {
		entry_attr(&e, out);
		if (!e.is_automatic)
			return 0;
		out->flags |= TALLY_ATTR_COMMON;
		out->uid = s->dir_uid;
		out->gid = s->dir_gid;
		return 0;
	}
	e.mtime_ns = e.ctime_ns =
	    s->past ? s->past->time_ns : store_state(t)->clock_ns;
	query_implicit(s, root, &e, out);
	out->flags |= TALLY_ATTR_COMMON;
	return 0;
}

static int query_stat_implicit(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes path, struct tally_attr *out)
{
	uint8_t buf[ENTRY_KEY_MAX + 1];
	struct tally_bytes low = entry_key(buf, s->space, s->tenant, path);
	struct history_iter it;
	struct tally_bytes key;
	struct entry e = {0};
	int err;

	buf[low.len++] = '/';
	err = history_iter_open(t, s->past, low, &it);
	if (!err)
		err = history_iter_seek(&it, low, &key);
	if (!err)
		err = history_iter_entry(&it, HISTORY_ATTRIBUTES, &e);
	if (!err)
		query_implicit(s, path, &e, out);
	history_iter_close(&it);
	return err;
}

int query_stat(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes path, struct tally_attr *out)
{
	struct entry e;
	int err;

	if (!path.len)
		return query_root(t, s, out);
	err = query_record(t, s, path, HISTORY_ATTRIBUTES, &e);
	if (!err)
		entry_attr(&e, out);
	return err == TALLY_ENOTFOUND ? query_stat_implicit(t, s, path, out)
				      : err;
}

/* A walk over the children of one directory. */
struct query_walk {
	struct store_txn *txn;
	const struct query_scope *scope;
	struct history_iter it;
	uint8_t low[ENTRY_KEY_MAX + 2]; /* key of the directory and '/' */
	size_t low_len;
	uint8_t seek[STORE_KEY_MAX]; /* the next key to seek to */
	struct tally_bytes last;     /* all names up to this one are done */
	query_child_fn on_child;
	void *arg;
};

/* Report a child that has no record, if there are entries below it. Its name
 * is the first len bytes of the name in key. */
static int query_subdir(
    struct query_walk *w, struct tally_bytes key, size_t len)
{
	struct tally_bytes name = {key.p + w->low_len, len};
	struct tally_attr a;
	int err;

	if (tally_bytes_cmp(name, w->last) <= 0)
		return 0;
	w->last = name;
	key.len = w->low_len + len;
	err = query_stat_implicit(w->txn, w->scope, entry_key_path(key), &a);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return w->on_child(name, &a, w->arg);
}

/* Report the child that key belongs to. Set *out_next to skip a subtree. */
static int query_step(
    struct query_walk *w, struct tally_bytes key, struct tally_bytes *out_next)
{
	struct tally_bytes name = {key.p + w->low_len, key.len - w->low_len};
	const uint8_t *slash = memchr(name.p, '/', name.len);
	struct tally_attr a;
	struct entry e = {0};
	int err =
	    slash ? 0 : history_iter_entry(&w->it, HISTORY_ATTRIBUTES, &e);

	out_next->p = NULL;
	if (slash)
		name.len = (size_t)(slash - name.p);
	/* The key "a/x" sorts after "a-1", but the name "a" must come first.
	 * Its position then does not depend on whether it has a record. */
	for (size_t i = 1; !err && i < name.len; i++)
		if (name.p[i] < '/')
			err = query_subdir(w, key, i);
	if (err)
		return err;
	if (!slash) {
		w->last = name;
		if (entry_is_expired(&e, w->scope->now_ms))
			return 0;
		entry_attr(&e, &a);
		return w->on_child(name, &a, w->arg);
	}
	memcpy(w->seek, key.p, w->low_len + name.len);
	w->seek[w->low_len + name.len] = '/' + 1;
	*out_next = tally_bytes(w->seek, w->low_len + name.len + 1);
	return query_subdir(w, key, name.len);
}

static int query_walk(struct query_walk *w, struct tally_bytes from)
{
	struct tally_bytes key, next;
	int err = history_iter_seek(&w->it, from, &key);

	while (!err) {
		int stop = query_step(w, key, &next);

		if (stop)
			return stop;
		err = next.p ? history_iter_seek(&w->it, next, &key)
			     : history_iter_next(&w->it, &key);
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int query_list(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes dir, struct tally_bytes after, query_child_fn on_child,
    void *arg)
{
	struct query_walk w = {
	    .txn = t, .scope = s, .on_child = on_child, .arg = arg};
	struct tally_attr a;
	size_t len;
	int err = query_stat(t, s, dir, &a);

	if (!err && a.kind != TALLY_KIND_DIR)
		err = TALLY_ENOTDIR;
	if (!err && after.len > TALLY_NAME_MAX + 1)
		err = TALLY_ENAMETOOLONG;
	if (!err && dir.len + after.len > TALLY_PATH_MAX)
		err = TALLY_ENAMETOOLONG;
	if (err)
		return err;
	w.low_len = entry_key(w.low, s->space, s->tenant, dir).len;
	if (dir.len)
		w.low[w.low_len++] = '/';
	memcpy(w.seek, w.low, w.low_len);
	len = w.low_len;
	if (after.len && after.p[after.len - 1] == '/')
		after.len--;
	w.last = after;
	if (after.len) {
		memcpy(w.seek + len, after.p, after.len);
		len += after.len;
		w.seek[len++] = 0;
	} else {
		w.seek[len++] = 1; /* past the root's own record */
	}
	err =
	    history_iter_open(t, s->past, tally_bytes(w.low, w.low_len), &w.it);
	if (!err)
		err = query_walk(&w, tally_bytes(w.seek, len));
	history_iter_close(&w.it);
	return err;
}

static int query_prefix_walk(struct history_iter *it,
    const struct query_scope *s, struct tally_bytes from,
    query_entry_fn on_entry, void *arg)
{
	struct tally_bytes key;
	struct entry e;
	int err = history_iter_seek(it, from, &key);

	while (!err) {
		int stop = history_iter_entry(it,
		    s->omits_values ? HISTORY_ATTRIBUTES : HISTORY_CONTENTS,
		    &e);

		if (!stop && e.kind != TALLY_KIND_DIR &&
		    !entry_is_expired(&e, s->now_ms))
			stop = on_entry(entry_key_path(key), &e, arg);
		if (stop)
			return stop;
		err = history_iter_next(it, &key);
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int query_prefix(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes prefix, struct tally_bytes after,
    query_entry_fn on_entry, void *arg)
{
	uint8_t low_buf[ENTRY_KEY_MAX], from_buf[ENTRY_KEY_MAX + 1];
	struct tally_bytes low, from;
	struct history_iter it;
	int err;

	if (prefix.len > TALLY_PATH_MAX || after.len > TALLY_PATH_MAX)
		return TALLY_ENAMETOOLONG;
	low = entry_key(low_buf, s->space, s->tenant, prefix);
	from = entry_key(from_buf, s->space, s->tenant, after);
	from_buf[from.len++] = 0;
	if (after.len == 0 || tally_bytes_cmp(from, low) < 0)
		from = low;
	err = history_iter_open(t, s->past, low, &it);
	if (!err)
		err = query_prefix_walk(&it, s, from, on_entry, arg);
	history_iter_close(&it);
	return err;
}

static int on_slots(struct tally_bytes path, const struct entry *e, void *arg)
{
	uint64_t *sum = arg;

	(void)path;
	*sum += e->value.len == 8 ? get_le64(e->value.p) : 0;
	return 0;
}

int query_slots(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes tenant, uint64_t *out)
{
	uint8_t path[TALLY_PATH_MAX];

	*out = 0;
	if (tenant.len >= sizeof(path))
		return TALLY_ENAMETOOLONG;
	memcpy(path, tenant.p, tenant.len);
	path[tenant.len] = '/';
	return query_prefix(t, s, tally_bytes(path, tenant.len + 1),
	    tally_bytes(NULL, 0), on_slots, out);
}

/* A partly discarded revision does not count as retained. */
static int query_oldest(
    struct store_iter *it, uint64_t revision, uint64_t *out_oldest)
{
	struct tally_bytes key, value;
	int err = store_iter_first(it, &key, &value);

	*out_oldest = revision + 1;
	if (!err)
		*out_oldest = get_be64(key.p) + (get_be32(key.p + 8) ? 1 : 0);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int query_changes_walk(
    struct store_iter *it, uint64_t from, query_change_fn on_change, void *arg)
{
	uint8_t low[FSM_CHANGE_KEY_LEN] = {0};
	struct tally_bytes key, value;
	struct fsm_change c;
	int err;

	put_be64(low, from + 1);
	err = store_iter_seek(it, tally_bytes(low, sizeof(low)), &key, &value);
	while (!err) {
		int stop = fsm_change_decode(key, value, &c);

		if (!stop)
			stop = on_change(&c, arg);
		if (stop)
			return stop;
		err = store_iter_next(it, &key, &value);
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int query_changes(struct store_txn *t, uint64_t from, uint64_t *out_oldest,
    query_change_fn on_change, void *arg)
{
	struct store_iter *it;
	int err = store_iter_open(t, STORE_CHANGE, &it);

	if (err)
		return err;
	err = query_oldest(it, store_state(t)->revision, out_oldest);
	if (!err && from + 1 < *out_oldest)
		err = TALLY_ERANGE;
	if (!err)
		err = query_changes_walk(it, from, on_change, arg);
	store_iter_close(it);
	return err;
}
