// SPDX-License-Identifier: Apache-2.0
/* The precondition and the targets of a staged tree; see fsm_tree.c.
 *
 * A restore supplies complete records. The client of an apply supplies types,
 * modes and contents, and an administrator also owners. The other attributes
 * come from the current state. They are decided before planning, so that what
 * is applied is exactly what was checked. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <string.h>
#include <sys/stat.h>

#include "base/clock.h"

/* The bytes of records that one command may read to compare the digest. */
static const uint64_t SCAN_BYTES_MAX = UINT64_C(1) << 30;

/* --- the precondition */

/* Return true if everything below path is within the caller's prefix. */
static bool covers(const struct cmd_caller *caller, struct tally_bytes path)
{
	const struct tally_bytes prefix = caller->prefix;

	return tally_bytes_starts(path, prefix) ||
	       (prefix.len == path.len + 1 && prefix.p[path.len] == '/' &&
		   tally_bytes_starts(prefix, path));
}

/* The digest of the entries at or below a path. */
struct scan {
	struct store_txn *txn;
	struct tally_bytes path;
	int64_t now_ms;
	bool is_bounded; /* fail with TALLY_ETOOBIG beyond the limits */
	uint64_t count, bytes;
	uint8_t digest[STAGE_DIGEST_LEN];
};

static int scan_record(
    struct scan *s, struct tally_bytes key, struct tally_bytes raw)
{
	struct entry e;
	const int err = entry_decode(raw, &e);

	if (!err && !entry_is_expired(&e, s->now_ms))
		stage_digest_add(s->digest, entry_key_path(key), &e);
	return err;
}

static int scan_tree(struct scan *s, enum tally_space space, uint32_t tenant)
{
	uint8_t buf[ENTRY_KEY_MAX + 1];
	struct tally_bytes low = entry_key(buf, space, tenant, s->path);
	struct tally_bytes key, raw;
	struct store_iter *it;
	int err = 0;

	/* Siblings such as "a.b" sort between "a" and "a/". */
	if (s->path.len) {
		err = store_get(s->txn, STORE_ENTRY, low, &raw);
		if (!err)
			err = scan_record(s, low, raw);
		buf[low.len++] = '/';
	}
	if (err && err != TALLY_ENOTFOUND)
		return err;
	err = store_iter_start(s->txn, STORE_ENTRY, low, &it, &key, &raw);
	while (!err && !(err = scan_record(s, key, raw))) {
		s->bytes += raw.len;
		err = s->is_bounded && (++s->count > UNDO_CHANGES_MAX ||
					   s->bytes > SCAN_BYTES_MAX)
			  ? TALLY_ETOOBIG
			  : store_iter_next(it, &key, &raw);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int scan_tenant(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *scan)
{
	int err;

	(void)name;
	if (!tenant->id || tenant->is_deleting)
		return 0;
	err = scan_tree(scan, TALLY_SPACE_KEYS, tenant->id);
	return err ? err : scan_tree(scan, TALLY_SPACE_BLOBS, tenant->id);
}

int undo_scope_digest(struct store_txn *t, const struct cmd *op, int64_t now_ms,
    uint8_t out[STAGE_DIGEST_LEN])
{
	/* An administrator must be able to restore a store of any size. */
	struct scan s = {.txn = t, .path = op->key, .now_ms = now_ms};
	struct fsm_tenant tenant;
	int err;

	if (!op->tenant.len)
		err = tenant_each(t, op->tenant, scan_tenant, &s);
	else if (!(err = tenant_get(t, op->tenant, &tenant)))
		err = scan_tenant(op->tenant, &tenant, &s);
	memcpy(out, s.digest, sizeof(s.digest));
	return err;
}

int undo_tree_check(
    struct fsm_ctx *c, const struct cmd *op, enum undo_problem *out)
{
	const struct query_scope s = fsm_query_scope(c);
	struct scan scan = {.txn = c->txn,
	    .path = op->key,
	    .now_ms = c->entry_ns / NS_PER_MS,
	    .is_bounded = true};
	int err = covers(&c->caller, op->key)
		      ? query_access(c->txn, &s, &c->caller, op->key, 0)
		      : TALLY_EPERM;

	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (op->undo.tree.only_removes && !op->undo.tree.digest.len)
		return 0;
	err = scan_tree(&scan, c->space, c->tenant.id);
	if (err == TALLY_ETOOBIG)
		*out = UNDO_TOO_LARGE;
	else if (!tally_bytes_eq(op->undo.tree.digest,
		     tally_bytes(scan.digest, STAGE_DIGEST_LEN)))
		*out = UNDO_OUTDATED;
	return err == TALLY_ETOOBIG ? 0 : err;
}

/* --- attributes */

/* Give e the owner of a new entry at path; see inode(7) for the group. */
static int set_new_owner(struct store_txn *t, const struct query_scope *s,
    const struct cmd *op, struct tally_bytes path, struct entry *e)
{
	struct tally_attr dir;
	int err;

	e->uid = op->uid;
	e->gid = op->gid;
	do {
		path.len = tally_path_parent(path);
		err = query_stat(t, s, path, &dir);
	} while (err == TALLY_ENOTFOUND);
	if (err || dir.kind != TALLY_KIND_DIR || !(dir.mode & S_ISGID))
		return err;
	e->gid = dir.gid;
	e->mode |= e->kind == TALLY_KIND_DIR ? S_ISGID : 0;
	return 0;
}

/* Report whether cur is changed rather than replaced. A user who may not change
 * a file may still be able to replace it, as an editor would. */
static bool is_changed_in_place(const struct cmd_caller *caller,
    const struct entry *cur, const struct entry *wanted)
{
	struct tally_attr a;

	if (cur->kind != wanted->kind)
		return false;
	if (!(caller->flags & CMD_CALLER_CHECK_MODES) ||
	    cur->uid == caller->uid || cur->kind == TALLY_KIND_DIR)
		return true;
	entry_attr(cur, &a);
	return cur->kind == TALLY_KIND_FILE && !cur->links &&
	       cur->mode == wanted->mode &&
	       !query_check_mode(caller, &a, QUERY_WRITE);
}

static int complete(struct fsm_ctx *c, const struct cmd *op,
    struct tally_bytes path, const struct entry *cur, struct entry *e)
{
	const struct query_scope s = fsm_query_scope(c);
	const bool is_in_place = is_changed_in_place(&c->caller, cur, e);

	e->mtime_ns = c->file_time_ns;
	if (is_in_place)
		e->xattrs = cur->xattrs;
	if (e->uid != STAGE_NO_OWNER)
		return 0;
	e->uid = cur->uid;
	e->gid = cur->gid;
	return is_in_place ? 0 : set_new_owner(c->txn, &s, op, path, e);
}

/* An API key for "app/" may create the directory "app", but not change it. */
static int check_scope(const struct cmd *op, struct tally_bytes path,
    const struct fsm_entry *cur, const struct entry *wanted)
{
	if (!tally_path_within(path, op->key))
		return TALLY_EINVAL;
	return tally_bytes_starts(path, op->caller.prefix) ||
		       (!cur->exists && wanted->kind == TALLY_KIND_DIR)
		   ? 0
		   : TALLY_EPERM;
}

int undo_tree_complete(struct fsm_ctx *c, const struct cmd *op,
    struct tally_bytes items, struct tally_buf *record, struct tally_buf *out)
{
	struct tally_reader in = tally_reader(items.p, items.len);
	struct tally_bytes path, raw;
	uint8_t key[ENTRY_KEY_MAX];
	int err = 0;

	while (!err && in.left) {
		struct entry e = {0};
		struct fsm_entry cur;

		/* The items were valid when they were staged. */
		if (!stage_item_take(&in, c->space, &path, &raw))
			return TALLY_ECORRUPT;
		err = raw.len ? entry_decode(raw, &e) : 0;
		if (err || (err = fsm_load(c, path, &cur)) ||
		    (err = check_scope(op, path, &cur, &e)))
			return err;
		tally_buf_reset(record);
		if (raw.len && !(err = complete(c, op, path, &cur.e, &e)))
			entry_encode(&e, record);
		stage_item_put(out,
		    entry_key(key, c->space, c->tenant.id, path),
		    tally_buf_bytes(record));
		if (!err)
			err = record->err ? TALLY_ENOMEM : out->err;
	}
	return err;
}

/* --- for the plan */

int undo_tree_preview(struct store_txn *t, struct cmd *op, int64_t now_ms,
    struct tally_buf *targets, enum undo_problem *out)
{
	struct fsm_ctx c = {.txn = t,
	    .space = (enum tally_space)op->space,
	    .caller = op->caller,
	    .entry_ns = now_ms * NS_PER_MS,
	    .file_time_ns = now_ms * NS_PER_MS};
	struct tally_buf record = tally_buf(CMD_RESULT_DATA_MAX);
	int err = fsm_tenant_get(&c, op->tenant);

	*out = UNDO_OK;
	if (!err)
		err = undo_tree_check(&c, op, out);
	if (!err && !*out)
		err = undo_tree_complete(
		    &c, op, op->undo.tree.items, &record, targets);
	tally_buf_fini(&record);
	op->undo.targets = tally_buf_bytes(targets);
	undo_tree_set_policy(op);
	return err;
}

void undo_tree_set_policy(struct cmd *op)
{
	/* As with any write, the history need not retain what is replaced. */
	op->undo.saved_revision = UINT64_MAX;
	op->undo.policy = UNDO_REFUSE;
}

int undo_tree_target(
    struct undo_plan *p, const struct undo_item *i, struct entry *out)
{
	const struct query_scope s = {
	    .space = (enum tally_space)p->op.space, .tenant = p->scope.tenant};
	struct tally_bytes path = entry_key_path(i->key), key, raw;
	struct tally_reader in = tally_reader(p->parents.p, p->parents.len);
	struct tally_attr a;
	int err;

	if (i->flags & UNDO_SELECTED) {
		in = tally_reader(p->op.undo.targets.p + i->target,
		    p->op.undo.targets.len - i->target);
		if (!stage_keyed_take(&in, &key, &raw))
			return TALLY_EINTERNAL;
		return raw.len ? entry_decode(raw, out) : TALLY_ENOTFOUND;
	}
	/* A missing parent. A restore gives it the record of its source, and an
	 * apply creates it as fsm_parents.c does. */
	while (in.left && stage_keyed_take(&in, &key, &raw))
		if (raw.len && tally_bytes_eq(key, i->key))
			return entry_decode(raw, out);
	if (p->op.type != CMD_TREE_COMMIT ||
	    !fsm_owns_parent(&p->op.caller, path))
		return TALLY_ENOTFOUND;
	err = query_stat(p->txn, &s, path, &a);
	if (err != TALLY_ENOTFOUND)
		return err ? err : TALLY_ENOTFOUND;
	*out = (struct entry){
	    .kind = TALLY_KIND_DIR, .mtime_ns = p->now_ms * NS_PER_MS};
	fsm_parent_mode(&p->op.caller, out);
	err = set_new_owner(p->txn, &s, &p->op, path, out);
	if (!err && !fsm_stores_parents(&p->op.caller, out->mode & S_ISGID))
		return TALLY_ENOTFOUND;
	return err;
}
