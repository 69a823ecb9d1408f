// SPDX-License-Identifier: Apache-2.0
/* Primitives that store entries and maintain usage and indexes. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <sodium.h>
#include <string.h>

#include "base/clock.h"
#include "store/journal.h"
#include "wire/path.h"

static struct tally_bytes record_key(
    struct fsm_ctx *c, uint8_t *buf, struct tally_bytes path)
{
	return entry_key(buf, c->space, c->tenant.id, path);
}

int fsm_load(struct fsm_ctx *c, struct tally_bytes path, struct fsm_entry *out)
{
	uint8_t buf[ENTRY_KEY_MAX];
	int err;

	*out = (struct fsm_entry){0};
	err =
	    store_get(c->txn, STORE_ENTRY, record_key(c, buf, path), &out->raw);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	out->exists = true;
	return entry_decode(out->raw, &out->e);
}

int fsm_first_child(
    struct fsm_ctx *c, struct tally_bytes path, struct tally_bytes *out)
{
	uint8_t buf[ENTRY_KEY_MAX + 1];
	struct tally_bytes low, key;
	int err;

	low = record_key(c, buf, path);
	buf[low.len++] = '/';
	err = store_seek(c->txn, STORE_ENTRY, low, low.len, &key, NULL);
	if (!err)
		*out = entry_key_path(key);
	return err;
}

int fsm_has_children(struct fsm_ctx *c, struct tally_bytes path, bool *out)
{
	struct tally_bytes child;
	int err = fsm_first_child(c, path, &child);

	*out = !err;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int fsm_check_parents(struct fsm_ctx *c, uint64_t ino, struct tally_bytes path)
{
	struct fsm_entry dir;
	int err = 0;

	for (path.len = tally_path_parent(path); !err && path.len;
	     path.len = tally_path_parent(path)) {
		err = fsm_load(c, path, &dir);
		if (!err && ino && (!dir.exists || dir.e.ino != ino))
			return TALLY_ESTALE; /* it was moved or removed */
		ino = 0;
		if (!err && dir.exists)
			return dir.e.kind == TALLY_KIND_DIR ? 0 : TALLY_ENOTDIR;
	}
	return err;
}

void fsm_clock(struct fsm_ctx *c)
{
	struct store_state *st = store_state(c->txn);

	if (st->clock_ns < c->now_ns)
		st->clock_ns = c->now_ns;
}

int fsm_touch(struct fsm_ctx *c)
{
	/* The history begins with the first revision, in any namespace. */
	int err = c->revision ? 0 : fsm_history_load(c);

	/* No other revision begins while this one is open. */
	tally_assert(
	    !c->revision || c->revision == store_state(c->txn)->revision);
	if (err || c->revision)
		return err;
	c->revision = ++store_state(c->txn)->revision;
	fsm_clock(c);
	return 0;
}

enum { USAGE_1_LEN = 16, USAGE_LEN = 8 * (QUOTA_CACHE + 1) };

int fsm_usage_get(struct store_txn *t, uint32_t tenant, struct fsm_usage *out)
{
	struct tally_bytes raw;
	struct tally_reader r;
	uint8_t key[4];
	int err;

	*out = (struct fsm_usage){0};
	put_be32(key, tenant);
	err = store_get(t, STORE_USAGE, tally_bytes(key, sizeof(key)), &raw);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	r = tally_reader(raw.p, raw.len);
	for (int i = 0; i <= QUOTA_CACHE; i++)
		if (i < QUOTA_CACHE || r.left) /* cache usage is optional */
			out->used[i] = rd_le64(&r);
	return r.bad || r.left ? TALLY_ECORRUPT : 0;
}

static int usage_load(struct fsm_ctx *c)
{
	int err = 0;

	if (c->usage_loaded)
		return 0;
	/* Until it has a record, a built-in tenant has the ID of the cache. */
	c->usage = (struct fsm_usage){0};
	if (c->tenant.id != FSM_USAGE_CACHE)
		err = fsm_usage_get(c->txn, c->tenant.id, &c->usage);
	c->usage_loaded = !err;
	return err;
}

static int usage_put(
    struct fsm_ctx *c, uint32_t tenant, const struct fsm_usage *u)
{
	uint8_t key[4], value[USAGE_LEN];

	put_be32(key, tenant);
	for (int i = 0; i <= QUOTA_CACHE; i++)
		put_le64(value + 8 * (size_t)i, u->used[i]);
	/* Cache usage is omitted when it is zero. */
	return store_put(c->txn, STORE_USAGE, tally_bytes(key, sizeof(key)),
	    tally_bytes(
		value, u->used[QUOTA_CACHE] ? sizeof(value) : USAGE_1_LEN),
	    tally_bytes(NULL, 0));
}

int fsm_usage_flush(struct fsm_ctx *c)
{
	struct fsm_usage cache;
	int err = 0;

	if (c->usage_dirty)
		err = usage_put(c, c->tenant.id, &c->usage);
	c->usage_dirty = false;
	if (err || !c->cached)
		return err;
	err = fsm_usage_get(c->txn, FSM_USAGE_CACHE, &cache);
	cache.used[QUOTA_BYTES] += (uint64_t)c->cached;
	c->cached = 0;
	return err ? err : usage_put(c, FSM_USAGE_CACHE, &cache);
}

/* Return the quota that this namespace's bytes are charged to. */
static enum quota usage_quota(const struct fsm_ctx *c)
{
	return c->space == TALLY_SPACE_CACHE ? QUOTA_CACHE : QUOTA_BYTES;
}

/* Add (sign 1) or subtract (sign -1) bytes of usage. */
static void usage_add(struct fsm_ctx *c, uint64_t bytes, int sign)
{
	int64_t change = sign * (int64_t)bytes;
	uint64_t *used = &c->usage.used[usage_quota(c)];

	tally_assert(c->usage_loaded); /* or the flush would lose it */
	*used = sign < 0 && *used < bytes ? 0 : *used + (uint64_t)change;
	c->usage_dirty = true;
	if (c->space == TALLY_SPACE_CACHE)
		c->cached += change;
}

static int usage_refuse(const struct fsm_ctx *c, enum quota which, uint64_t max,
    struct cmd_result *r)
{
	tally_assert(c->usage_loaded);
	r->usage = c->usage.used[which];
	r->limit = max;
	r->limited = which;
	return TALLY_EQUOTA;
}

int fsm_check_quota(
    struct fsm_ctx *c, uint64_t was, uint64_t is, struct cmd_result *r)
{
	const enum quota which = usage_quota(c);
	const uint64_t max = c->tenant.max[which];
	int err;

	if (is <= was || !max)
		return 0;
	err = usage_load(c);
	if (err)
		return err;
	return c->usage.used[which] - was + is > max
		   ? usage_refuse(c, which, max, r)
		   : 0;
}

int fsm_check_growth(
    struct fsm_ctx *c, uint64_t bytes, uint64_t entries, struct cmd_result *r)
{
	const uint64_t max = tenant_entries_limit(&c->tenant);
	int err = fsm_check_quota(c, 0, bytes, r);

	if (!err)
		err = usage_load(c);
	if (!err && max && c->usage.used[QUOTA_ENTRIES] + entries > max)
		err = usage_refuse(c, QUOTA_ENTRIES, max, r);
	return err;
}

/* Check the charge of a new entry. An empty blob has a margin, because a
 * database creates its journal even for a query. */
static int usage_check_new(struct fsm_ctx *c, const struct entry *e,
    uint64_t charge, struct cmd_result *r)
{
	const int err = usage_load(c);

	if (err)
		return err;
	if (e->is_blob && !entry_size(e) &&
	    c->usage.used[QUOTA_BYTES] + charge <=
		c->tenant.max[QUOTA_BYTES] + FSM_EMPTY_BLOB_MARGIN)
		charge = 0;
	return fsm_check_growth(c, charge, 1, r);
}

/* Check and update usage together, so concurrent writers cannot exceed it. */
static int usage_charge(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, const struct entry *e, struct cmd_result *r)
{
	const bool is_new = !cur->exists;
	const uint64_t others = is_new || c->defers_links ? 0 : e->links;
	const uint64_t was = is_new ? 0
				    : entry_charge(path.len, &cur->e) +
					  others * entry_charge(0, &cur->e);
	const uint64_t is =
	    entry_charge(path.len, e) + others * entry_charge(0, e);
	int err = is_new ? usage_check_new(c, e, is, r)
			 : fsm_check_quota(c, was, is, r);

	if (err || (was == is && !is_new)) /* the common case */
		return err;
	err = usage_load(c);
	if (err)
		return err;
	usage_add(c, was, -1);
	usage_add(c, is, 1);
	c->usage.used[QUOTA_ENTRIES] += is_new ? 1 : 0;
	return 0;
}

static int expiry_index(
    struct fsm_ctx *c, struct tally_bytes key, int64_t ms, bool add)
{
	const struct tally_bytes none = {NULL, 0};
	uint8_t buf[8 + ENTRY_KEY_MAX];
	struct tally_bytes k = {buf, 8 + key.len};
	int err;

	if (ms == 0)
		return 0;
	put_be64(
	    buf, (uint64_t)ms |
		     (c->space == TALLY_SPACE_CACHE ? FSM_EXPIRY_CACHE : 0));
	memcpy(buf + 8, key.p, key.len);
	if (add)
		return store_put(c->txn, STORE_EXPIRY, k, none, none);
	err = store_del(c->txn, STORE_EXPIRY, k, none);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

static void record_touched(struct fsm_ctx *c, struct tally_bytes key)
{
	if (c->fsm->on_touch)
		c->fsm->on_touch(key, c->fsm->touch_arg);
	/* These create a key, record its use, and count subscribers. */
	if (key.p[0] == TALLY_SPACE_AUTH && c->command != CMD_SET &&
	    c->command != CMD_SETXATTR && c->command != CMD_SLOTS)
		fsm_end_access(c);
}

struct tally_bytes fsm_moved_key(uint8_t buf[FSM_MOVED_KEY_LEN], uint64_t ino)
{
	buf[0] = FSM_MOVED_TAG;
	put_be64(buf + 1, ino);
	return tally_bytes(buf, FSM_MOVED_KEY_LEN);
}

/* Replace cur with fsm->record, the encoding of e, and update the indexes and
 * the history. change has its kind and paths. */
static int record_put(struct fsm_ctx *c, struct history_change change,
    const struct fsm_entry *cur, const struct entry *e)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes key = record_key(c, buf, change.path);
	struct store_state *st = store_state(c->txn);
	int64_t was_ms = cur->exists ? cur->e.expires_at_ms : 0;
	size_t was_len = cur->exists ? key.len + cur->raw.len : 0;
	struct tally_bytes record = tally_buf_bytes(&c->fsm->record);
	int err;

	tally_assert(c->revision); /* the caller has called fsm_touch */
	if (c->fsm->record.err)
		return c->fsm->record.err == TALLY_ENOMEM ? TALLY_ENOMEM
							  : TALLY_EINTERNAL;
	record_touched(c, key);
	c->fsm->meter.writes += effect_of_put(key.len, record.len);
	change.path = entry_key_path(key);
	err = fsm_history_remember(c, &change, cur, e);
	if (!err)
		err = store_put(c->txn, STORE_ENTRY, key, record,
		    cur->exists ? cur->raw : tally_bytes(NULL, 0));
	if (!err)
		err = fsm_history_add(c, &change);
	st->bytes = st->bytes - was_len + key.len + record.len;
	st->entries += cur->exists ? 0 : 1;
	if (!err && !cur->exists)
		err = fsm_index_name(c, key, e, true);
	if (!err && was_ms != e->expires_at_ms) {
		err = expiry_index(c, key, was_ms, false);
		if (!err)
			err = expiry_index(c, key, e->expires_at_ms, true);
	}
	return err;
}

/* Like record_put, and also update the chunk index. */
static int record_put_blob(struct fsm_ctx *c, struct history_change change,
    const struct fsm_entry *cur, const struct entry *e)
{
	struct entry copy;
	int err = fsm_chunks_remember(c, cur);

	if (!err)
		err = record_put(c, change, cur, e);
	if (!err) /* e may have pointed into the store */
		err = entry_decode(tally_buf_bytes(&c->fsm->record), &copy);
	return err ? err : fsm_chunks_update(c, &copy);
}

static enum history_kind history_kind_of(enum fsm_change_kind kind)
{
	static const enum history_kind kinds[] = {
	    [FSM_CHANGE_SET] = HISTORY_PUT,
	    [FSM_CHANGE_DELETE] = HISTORY_DELETE,
	    [FSM_CHANGE_EXPIRE] = HISTORY_EXPIRE,
	    [FSM_CHANGE_MKDIR] = HISTORY_MKDIR,
	    [FSM_CHANGE_RMDIR] = HISTORY_DELETE,
	    [FSM_CHANGE_RENAME] = HISTORY_MOVE_IN,
	    [FSM_CHANGE_SYMLINK] = HISTORY_PUT,
	    [FSM_CHANGE_ATTR] = HISTORY_ATTR,
	};

	return kinds[kind];
}

int fsm_store_name(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, const struct entry *e,
    enum fsm_change_kind kind)
{
	const struct history_change change = {
	    .kind = history_kind_of(kind), .path = path, .other = c->moved_to};
	struct entry shown = *e;
	int err = c->space == TALLY_SPACE_BLOBS
		      ? record_put_blob(c, change, cur, e)
		      : record_put(c, change, cur, e);

	if (!cur->exists) /* watchers recognize a new name by this */
		shown.version = 1;
	return err ? err
		   : fsm_change_put(
			 c, kind, path, tally_bytes(NULL, 0), &shown);
}

/* Give e its revision, version and identity. spreads means that it has other
 * names. */
static void stamp(struct fsm_ctx *c, const struct fsm_entry *cur,
    struct entry *e, bool spreads)
{
	e->revision = c->revision;
	e->ctime_ns = c->file_time_ns;
	if (cur->exists) {
		e->version = cur->e.version + 1;
		return;
	}
	/* A new name of an existing file continues that file's versions. */
	if (spreads) {
		e->version++;
		return;
	}
	e->version = 1;
	e->create_revision = c->revision;
	if (!e->ino)
		e->ino = store_state(c->txn)->next_ino++;
}

int fsm_store(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, struct entry *e, enum fsm_change_kind kind,
    struct cmd_result *r)
{
	const bool had_tenant = c->tenant.id && c->tenant_name.len;
	const bool spreads = e->links && !c->defers_links;
	int err = fsm_tenant_create(c);

	if (!err)
		err = usage_charge(c, path, cur, e, r);
	if (!err)
		err = fsm_touch(c);
	/* A session or a refused write stores a built-in tenant without a
	 * revision, so the journal receives it with its first entry. */
	if (!err && !cur->exists && c->usage.used[QUOTA_ENTRIES] == 1 &&
	    had_tenant)
		err =
		    store_journal_repeat(c->txn, STORE_TENANT, c->tenant_name);
	if (err)
		return err;
	stamp(c, cur, e, spreads);
	tally_buf_reset(&c->fsm->record);
	entry_encode(e, &c->fsm->record);
	fsm_result_entry(r, e);
	r->was_revision = cur->exists ? cur->e.revision : 0;
	err = fsm_store_name(c, path, cur, e, kind);
	if (!err && spreads)
		err = fsm_links_spread(
		    c, path, cur->exists ? kind : FSM_CHANGE_ATTR);
	if (!err && !cur->exists)
		err = fsm_touch_parent(c, path);
	return err;
}

/* Remove a record from the store, indexes and counters, without adding to the
 * change feed. */
static int record_del(struct fsm_ctx *c, struct history_change change,
    const struct fsm_entry *cur)
{
	const struct tally_bytes path = change.path;
	struct store_state *st = store_state(c->txn);
	uint8_t buf[ENTRY_KEY_MAX], moved[FSM_MOVED_KEY_LEN];
	struct tally_bytes key = record_key(c, buf, path);
	int64_t was_ms = cur->e.expires_at_ms;
	int err = usage_load(c);

	tally_assert(c->revision);
	if (err)
		return err;
	usage_add(c, entry_charge(path.len, &cur->e), -1);
	c->usage.used[QUOTA_ENTRIES]--;
	c->fsm->meter.writes += effect_of_del(key.len);
	st->entries--;
	st->bytes -= key.len + cur->raw.len;
	record_touched(c, key);
	record_touched(c, fsm_moved_key(moved, cur->e.ino));
	change.path = entry_key_path(key);
	err = fsm_history_remember(c, &change, cur, NULL);
	if (!err)
		err = store_del(c->txn, STORE_ENTRY, key, cur->raw);
	if (!err)
		err = fsm_history_add(c, &change);
	if (!err)
		err = fsm_index_name(c, key, &cur->e, false);
	return err ? err : expiry_index(c, key, was_ms, false);
}

int fsm_remove(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, enum fsm_change_kind kind)
{
	struct entry e = cur->e; /* its pointers become invalid below */
	int err = fsm_touch(c);

	if (!err)
		err = fsm_chunks_remember(c, cur);
	if (!err)
		err = record_del(c,
		    (struct history_change){.kind = history_kind_of(kind),
			.path = path,
			.other = c->moved_to},
		    cur);
	if (!err)
		err = fsm_chunks_update(c, NULL);
	if (!err)
		err = fsm_change_put(c, kind, path, tally_bytes(NULL, 0), &e);
	if (!err && e.links && !c->defers_links)
		err = fsm_links_recount(c, e.ino);
	if (!err)
		err = fsm_expire_emptied(c, path);
	return err ? err : fsm_touch_parent(c, path);
}

int fsm_move(struct fsm_ctx *c, struct tally_bytes from, struct tally_bytes to,
    const struct fsm_entry *cur, struct entry *e)
{
	const struct history_change out = {
	    .kind = HISTORY_MOVE_OUT, .path = from, .other = to};
	const struct history_change in = {
	    .kind = HISTORY_MOVE_IN, .path = to, .other = from};
	struct fsm_entry none = {0};
	int err = fsm_touch(c);

	if (err)
		return err;
	tally_buf_reset(&c->fsm->record);
	entry_encode(e, &c->fsm->record);
	err = record_del(c, out, cur);
	if (err)
		return err;
	usage_add(c, entry_charge(to.len, e), 1);
	c->usage.used[QUOTA_ENTRIES]++;
	return record_put(c, in, &none, e);
}

int fsm_touch_parent(struct fsm_ctx *c, struct tally_bytes path)
{
	struct fsm_entry dir;
	struct entry e;
	int err;

	if (path.len == 0)
		return 0;
	path.len = tally_path_parent(path);
	err = fsm_load(c, path, &dir);
	if (err || !dir.exists || dir.e.kind != TALLY_KIND_DIR)
		return err;
	/* All changes of a revision have the same time. */
	if (dir.e.mtime_ns == c->file_time_ns &&
	    dir.e.ctime_ns == c->file_time_ns)
		return 0;
	e = dir.e;
	e.mtime_ns = e.ctime_ns = c->file_time_ns;
	tally_buf_reset(&c->fsm->record);
	entry_encode(&e, &c->fsm->record);
	return record_put(c,
	    (struct history_change){.kind = HISTORY_TOUCH, .path = path}, &dir,
	    &e);
}

int fsm_expire_emptied(struct fsm_ctx *c, struct tally_bytes path)
{
	struct fsm_entry dir = {0};
	bool has_children = false;
	struct entry e;
	int err = 0;

	if (c->space != TALLY_SPACE_CACHE)
		return 0;
	while (!err && !dir.exists && path.len &&
	       (path.len = tally_path_parent(path)))
		err = fsm_load(c, path, &dir);
	if (err || !dir.exists || dir.e.expires_at_ms)
		return err;
	err = fsm_has_children(c, path, &has_children);
	if (err || has_children)
		return err;
	e = dir.e;
	e.expires_at_ms = c->latest_ns / NS_PER_MS + FSM_CACHE_EMPTIED_MS;
	tally_buf_reset(&c->fsm->record);
	entry_encode(&e, &c->fsm->record);
	return record_put(c,
	    (struct history_change){.kind = HISTORY_TOUCH, .path = path}, &dir,
	    &e);
}

bool fsm_mode_differs(const struct cmd *op, const struct fsm_entry *cur)
{
	return op->flags & CMD_F_SAME_MODE && cur->exists &&
	       (cur->e.mode != op->mode || cur->e.uid != op->uid);
}

int fsm_check_old(const struct cmd *op, const struct fsm_entry *cur)
{
	const struct entry *e = &cur->e;
	const uint32_t compares = CMD_F_OLD_VALUE | CMD_F_OLD_HASH |
				  CMD_F_OLD_REVISION | CMD_F_OLD_VERSION;
	uint8_t hash[CMD_HASH_LEN];

	if (op->ino && cur->exists && e->ino != op->ino)
		return TALLY_ESTALE;
	if ((op->flags & CMD_F_IF_MATCH) &&
	    (!cur->exists || e->revision != op->revision))
		return TALLY_EPRECOND;
	if (fsm_mode_differs(op, cur))
		return TALLY_EPRECOND;
	if ((op->flags & compares) && !cur->exists)
		return TALLY_ENOKEY;
	if (((op->flags & CMD_F_OLD_REVISION) && e->revision != op->revision) ||
	    ((op->flags & CMD_F_OLD_VERSION) && e->version != op->version))
		return TALLY_ECOMPARE;
	if (!(op->flags & (CMD_F_OLD_VALUE | CMD_F_OLD_HASH)))
		return 0;
	if (e->kind != TALLY_KIND_FILE)
		return e->kind == TALLY_KIND_DIR ? TALLY_EISDIR : TALLY_ENOTREG;
	if (op->flags & CMD_F_OLD_VALUE)
		return tally_bytes_eq(op->old, e->value) ? 0 : TALLY_ECOMPARE;
	(void)crypto_generichash(
	    hash, sizeof(hash), e->value.p, e->value.len, NULL, 0);
	return tally_bytes_eq(op->old, tally_bytes(hash, sizeof(hash)))
		   ? 0
		   : TALLY_ECOMPARE;
}

void fsm_entry_init(struct fsm_ctx *c, const struct cmd *op,
    enum tally_kind kind, struct entry *out)
{
	*out = (struct entry){
	    .kind = kind,
	    .mode = op->mode & 07777,
	    .uid = op->uid,
	    .gid = op->gid,
	    .mtime_ns = c->file_time_ns,
	    .expires_at_ms = fsm_expires(c, op),
	};
}

void fsm_mark_replaced(struct entry *e)
{
	e->generation = (e->generation + 1) % TALLY_GENERATIONS;
}

void fsm_result_entry(struct cmd_result *r, const struct entry *e)
{
	entry_attr(e, &r->attr);
	r->has_attr = true;
}

uint64_t fsm_implicit_ino(
    enum tally_space space, uint32_t tenant, struct tally_bytes path)
{
	uint8_t buf[ENTRY_KEY_MAX];
	uint8_t hash[16];
	struct tally_bytes key = entry_key(buf, space, tenant, path);
	const uint64_t bit = 1ULL << FSM_IMPLICIT_INO_BIT;

	(void)crypto_generichash(hash, sizeof(hash), key.p, key.len, NULL, 0);
	return bit | (get_le64(hash) & (bit - 1));
}
