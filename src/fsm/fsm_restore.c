// SPDX-License-Identifier: Apache-2.0
/* The commands of an online restore.
 *
 * STORE_STAGE maps entry keys to the records that they must have afterwards. It
 * is filled by any number of commands, and one command then makes all of it
 * visible under a single revision. Only differences are staged. Clients keep
 * writing meanwhile, so the first change of an unstaged entry in the scope
 * stages its previous record, which the commit puts back. A commit that names a
 * revision is refused instead if it would undo a write of that revision or a
 * later one. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>

enum { DISCARD_BATCH = 4096 }; /* records per command */

static const struct tally_bytes none = {NULL, 0};
static const enum tally_space spaces[] = {TALLY_SPACE_KEYS, TALLY_SPACE_BLOBS};
enum { SPACES = sizeof(spaces) / sizeof(spaces[0]) };

static bool is_restored(enum tally_space space)
{
	return space == TALLY_SPACE_KEYS || space == TALLY_SPACE_BLOBS;
}

static struct tally_bytes scope_prefix(const struct fsm *f)
{
	return tally_bytes(f->restore.prefix, f->restore.prefix_len);
}

static bool covers_tenant(const struct fsm_ctx *c)
{
	const uint32_t tenant = c->fsm->restore.tenant;

	return !tenant || tenant == c->tenant.id;
}

int fsm_restore_status(struct store_txn *t, struct stage_header *out)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_STAGE, &it);

	out->id = 0;
	if (err)
		return err;
	err = store_iter_first(it, &key, &value);
	if (!err && tally_bytes_eq(key, STAGE_HEADER_KEY))
		err = stage_header_decode(value, out);
	store_iter_close(it);
	return err;
}

/* --- concurrent writes */

int fsm_restore_remember(
    struct fsm_ctx *c, struct tally_bytes key, const struct fsm_entry *cur)
{
	struct fsm *f = c->fsm;
	struct tally_bytes staged;
	int err;

	f->has_previous = false;
	if (!f->restore.id || !is_restored(c->space) || !covers_tenant(c) ||
	    !tally_bytes_starts(entry_key_path(key), scope_prefix(f)))
		return 0;
	err = store_get(c->txn, STORE_STAGE, key, &staged);
	if (err != TALLY_ENOTFOUND)
		return err;
	f->has_previous = true;
	tally_buf_reset(&f->staged);
	if (cur->exists)
		tally_buf_put(&f->staged, cur->raw.p, cur->raw.len);
	return f->staged.err ? TALLY_ENOMEM : 0;
}

int fsm_restore_preserve(struct fsm_ctx *c, struct tally_bytes key)
{
	struct fsm *f = c->fsm;

	if (!f->has_previous)
		return 0;
	f->meter.writes += key.len + f->staged.len + EFFECT_PUT_BYTES;
	return store_put(
	    c->txn, STORE_STAGE, key, tally_buf_bytes(&f->staged), none);
}

/* --- staging */

static int check_open(const struct fsm_ctx *c, const struct cmd *op)
{
	return op->session && op->session == c->fsm->restore.id ? 0
								: TALLY_ESTALE;
}

int fsm_op_restore_begin(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct stage_header h;
	int err = fsm_restore_status(c->txn, &h);

	(void)r;
	if (!err) /* a retry succeeds */
		return check_open(c, op) ? TALLY_EEXIST : 0;
	if (err != TALLY_ENOTFOUND)
		return err;
	if (!op->session || op->key.len > sizeof(h.prefix) ||
	    (op->key.len && !op->tenant.len))
		return TALLY_EINVAL;
	err = op->tenant.len ? fsm_tenant_get(c, op->tenant) : 0;
	if (!err && op->tenant.len)
		err = fsm_tenant_create(c);
	if (err)
		return err;
	h = (struct stage_header){.tenant = c->tenant.id,
	    .id = op->session,
	    .node_id = op->lock_owner,
	    .begun_ns = c->latest_ns,
	    .prefix_len = (uint16_t)op->key.len};
	if (op->key.len)
		memcpy(h.prefix, op->key.p, op->key.len);
	c->fsm->restore = h;
	tally_buf_reset(&c->fsm->record);
	stage_header_encode(&h, &c->fsm->record);
	return c->fsm->record.err
		   ? TALLY_ENOMEM
		   : store_put(c->txn, STORE_STAGE, STAGE_HEADER_KEY,
			 tally_buf_bytes(&c->fsm->record), none);
}

/* Outside the prefix, only the directories above it may be staged. */
static bool may_stage(
    const struct fsm *f, struct tally_bytes path, struct tally_bytes record)
{
	const struct tally_bytes prefix = scope_prefix(f);
	struct entry e;

	return tally_bytes_starts(path, prefix) ||
	       (path.len && tally_bytes_starts(prefix, path) &&
		   prefix.p[path.len] == '/' &&
		   (!record.len || (entry_decode(record, &e) == 0 &&
				       e.kind == TALLY_KIND_DIR)));
}

int fsm_op_restore_stage(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_reader in = tally_reader(op->value.p, op->value.len);
	struct tally_bytes path, record;
	uint8_t key[ENTRY_KEY_MAX];
	int err = check_open(c, op);

	(void)r;
	if (err)
		return err;
	if (!is_restored(c->space) || !covers_tenant(c))
		return TALLY_EINVAL;
	for (struct tally_reader all = in; all.left;)
		if (!stage_item_take(&all, c->space, &path, &record) ||
		    !may_stage(c->fsm, path, record))
			return TALLY_EINVAL;
	c->fsm->meter.writes += op->value.len;
	err = fsm_tenant_create(c);
	while (
	    !err && in.left && stage_item_take(&in, c->space, &path, &record))
		err = store_put(c->txn, STORE_STAGE,
		    entry_key(key, c->space, c->tenant.id, path), record, none);
	return err;
}

static int close_restore(struct fsm_ctx *c)
{
	c->fsm->restore.id = 0;
	return store_del(c->txn, STORE_STAGE, STAGE_HEADER_KEY, none);
}

int fsm_op_restore_discard(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_bytes key, value;
	struct store_iter *it = NULL;
	int err = 0;

	if (c->fsm->restore.id)
		err = check_open(c, op) ? TALLY_ESTALE : close_restore(c);
	if (!err)
		err = store_iter_open(c->txn, STORE_STAGE, &it);
	r->has_number = !err;
	while (!err && r->number < DISCARD_BATCH &&
	       !(err = store_iter_first(it, &key, &value))) {
		err = store_iter_del(it);
		c->fsm->meter.writes += EFFECT_DEL_BYTES;
		r->number++;
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- the commit */

/* A staged record, copied out of the store, and the current entry. */
struct item {
	struct tally_bytes path;
	bool is_above; /* a directory above the prefix */
	bool is_wanted;
	struct entry wanted;
	struct fsm_entry cur;
};

typedef int item_fn(struct fsm_ctx *c, struct item *i);

static int visit(struct fsm_ctx *c, struct tally_bytes key,
    struct tally_bytes value, item_fn *fn)
{
	struct item i = {.path = entry_key_path(key), .is_wanted = value.len};
	struct tally_buf *copy = &c->fsm->staged;
	uint8_t path[TALLY_PATH_MAX];
	int err;

	if (i.path.len > sizeof(path))
		return TALLY_ECORRUPT;
	if (i.path.len)
		memcpy(path, i.path.p, i.path.len);
	i.path.p = path;
	i.is_above = !tally_bytes_starts(i.path, scope_prefix(c->fsm));
	tally_buf_reset(copy);
	tally_buf_put(copy, value.p, value.len);
	if (copy->err)
		return TALLY_ENOMEM;
	err = i.is_wanted ? entry_decode(tally_buf_bytes(copy), &i.wanted) : 0;
	if (!err)
		err = fsm_load(c, i.path, &i.cur);
	return err ? err : fn(c, &i);
}

/* Call fn for the staged records of c's namespace and tenant. */
static int walk(struct fsm_ctx *c, bool is_reverse, item_fn *fn)
{
	uint8_t low[ENTRY_KEY_MAX], high[ENTRY_KEY_MAX];
	const struct tally_bytes head =
	    entry_key(low, c->space, c->tenant.id, none);
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(c->txn, STORE_STAGE, &it);

	if (err)
		return err;
	err = store_iter_seek(it,
	    entry_key(high, c->space, c->tenant.id + is_reverse, none), &key,
	    &value);
	if (is_reverse && (!err || err == TALLY_ENOTFOUND))
		err = store_iter_prev(it, &key, &value);
	while (!err && tally_bytes_starts(key, head)) {
		err = visit(c, key, value, fn);
		if (!err)
			err = (is_reverse ? store_iter_prev : store_iter_next)(
			    it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int remove_unwanted(struct fsm_ctx *c, struct item *i)
{
	const bool is_dir = i->cur.e.kind == TALLY_KIND_DIR;
	bool is_needed = !i->path.len;
	int err = 0;

	if (!i->cur.exists || (i->is_wanted && i->wanted.kind == i->cur.e.kind))
		return 0;
	if (i->is_above)
		err = fsm_has_children(c, i->path, &is_needed);
	return err || is_needed
		   ? err
		   : fsm_remove(c, i->path, &i->cur,
			 is_dir ? FSM_CHANGE_RMDIR : FSM_CHANGE_DELETE);
}

/* An entry that exists retains its inode number, and so its locks and open
 * descriptors. Any other gets a new number, since its old one may be in use. */
static int store_wanted(struct fsm_ctx *c, struct item *i)
{
	enum fsm_change_kind kind = FSM_CHANGE_SET;
	bool was_visible = i->cur.exists || !i->path.len;
	struct cmd_result unused;
	int err = 0;

	if (!i->is_wanted ||
	    (i->cur.exists &&
		(i->is_above || stage_entry_eq(&i->cur.e, &i->wanted))))
		return 0;
	if (!was_visible) {
		err = fsm_check_parents(c, 0, i->path);
		if (!err)
			err = fsm_has_children(c, i->path, &was_visible);
		/* Only a forged source places entries below a file. */
		if (err == TALLY_ENOTDIR ||
		    (was_visible && i->wanted.kind != TALLY_KIND_DIR))
			return 0;
	}
	if (i->wanted.kind == TALLY_KIND_DIR)
		kind = was_visible ? FSM_CHANGE_ATTR : FSM_CHANGE_MKDIR;
	else if (i->wanted.kind == TALLY_KIND_SYMLINK)
		kind = FSM_CHANGE_SYMLINK;
	i->wanted.ino = i->cur.e.ino;
	i->wanted.create_revision = i->cur.e.create_revision;
	return err ? err
		   : fsm_store(c, i->path, &i->cur, &i->wanted, kind, &unused);
}

static int commit_tenant(struct fsm_ctx *c)
{
	int err = 0;

	/* The commit cannot be refused half-way, so quotas do not apply. */
	memset(c->tenant.max, 0, sizeof(c->tenant.max));
	for (size_t i = 0; !err && i < SPACES; i++) {
		c->space = spaces[i];
		err = walk(c, true, remove_unwanted);
		if (!err)
			err = walk(c, false, store_wanted);
	}
	if (!err)
		err = fsm_usage_flush(c);
	c->usage_loaded = false;
	return err;
}

/* Call fn with c set to each tenant in the scope. */
static int each_tenant(struct fsm_ctx *c, int (*fn)(struct fsm_ctx *c))
{
	uint8_t name[STORE_KEY_MAX];
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(c->txn, STORE_TENANT, &it);

	if (err)
		return err;
	err = store_iter_first(it, &key, &value);
	while (!err) {
		c->tenant_name =
		    tally_bytes(memcpy(name, key.p, key.len), key.len);
		err = fsm_tenant_decode(value, &c->tenant);
		if (!err && covers_tenant(c))
			err = fn(c);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	c->tenant_name = none;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Refuse with TALLY_ENOTDIR if a file is in the way of the prefix, and
 * otherwise end the walk. */
static int check_above(struct fsm_ctx *c, struct item *i)
{
	const struct tally_bytes prefix = scope_prefix(c->fsm);
	int err = 0;

	for (size_t n = 1; !err && n < prefix.len; n++) {
		if (prefix.p[n] != '/')
			continue;
		err = fsm_load(c, tally_bytes(prefix.p, n), &i->cur);
		if (!err && i->cur.exists && i->cur.e.kind != TALLY_KIND_DIR)
			err = TALLY_ENOTDIR;
	}
	return err ? err : TALLY_ENOTFOUND;
}

static int check_not_newer(struct fsm_ctx *c, struct item *i)
{
	return i->cur.exists && !i->is_above &&
		       i->cur.e.revision >= c->fsm->protected_revision &&
		       !(i->is_wanted && stage_entry_eq(&i->cur.e, &i->wanted))
		   ? TALLY_ECOMPARE
		   : 0;
}

/* Every entry in the scope that was written during the restore is staged. */
static int check_tenant(struct fsm_ctx *c)
{
	int err = 0;

	for (size_t i = 0; !err && i < SPACES; i++) {
		c->space = spaces[i];
		err = walk(c, false, check_not_newer);
	}
	return err;
}

/* Add the effect of committing i to the command's need. Its growth may wrap
 * around below zero. */
static int measure_item(struct fsm_ctx *c, struct item *i)
{
	const uint64_t key_len = ENTRY_KEY_HEAD_LEN + i->path.len;
	const uint64_t len = c->fsm->staged.len;
	struct cmd_effect *sum = &c->fsm->meter.need;

	if (i->cur.exists && i->is_wanted &&
	    (i->is_above || stage_entry_eq(&i->cur.e, &i->wanted)))
		return 0;
	if (i->cur.exists && !i->is_above)
		sum->grows -= key_len + i->cur.raw.len;
	if (i->cur.exists && i->cur.e.is_blob)
		sum->writes +=
		    i->cur.e.value.len / BLOB_HASH_LEN * EFFECT_PUT_BYTES;
	if (!i->is_wanted) { /* with its change record */
		sum->writes += i->cur.exists ? 2 * effect_of_del(key_len) : 0;
		return 0;
	}
	sum->grows += key_len + len;
	sum->writes += effect_of_put(key_len, len);
	if (i->wanted.is_blob)
		sum->writes +=
		    i->wanted.value.len / BLOB_HASH_LEN * EFFECT_PUT_BYTES;
	return 0;
}

static int measure_tenant(struct fsm_ctx *c)
{
	int err = 0;

	for (size_t i = 0; !err && i < SPACES; i++) {
		c->space = spaces[i];
		err = walk(c, false, measure_item);
	}
	return err;
}

static int afford_commit(struct fsm_ctx *c)
{
	int err = each_tenant(c, measure_tenant);
	struct cmd_effect e = c->fsm->meter.need;

	if (e.grows > INT64_MAX)
		e.grows = 0;
	return err ? err : fsm_afford(c, e);
}

int fsm_op_restore_commit(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	int err = check_open(c, op);

	c->tenant.id = c->fsm->restore.tenant;
	for (size_t i = 0; !err && i < SPACES; i++) {
		c->space = spaces[i];
		err = walk(c, false, check_above);
	}
	c->fsm->protected_revision = op->revision;
	if (!err && op->revision)
		err = each_tenant(c, check_tenant);
	if (!err)
		err = afford_commit(c);
	if (!err)
		err = close_restore(c);
	if (!err)
		err = each_tenant(c, commit_tenant);
	r->has_number = !err;
	r->number = c->changes;
	return err;
}
