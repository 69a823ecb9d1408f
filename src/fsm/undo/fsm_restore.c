// SPDX-License-Identifier: Apache-2.0
/* The commands of an online restore from a backup or the archive.
 *
 * STORE_STAGE maps entry keys to the records that they must have afterwards. It
 * is filled by any number of commands, and one command then makes all of it
 * visible under a single revision. Only differences are staged. Clients keep
 * writing meanwhile, so the first change of an unstaged entry in the scope
 * stages its previous record, which the commit puts back. The commit is
 * planned like any other restore; see undo.h. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>

enum { DISCARD_BATCH = 4096 }; /* records per command */

static const struct tally_bytes none = {NULL, 0};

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

/* Move to the first record of a restore; those of trees follow them. */
static int first_staged(struct store_iter *it, struct tally_bytes *out_key)
{
	const int err = store_iter_first(it, out_key, NULL);

	return !err && out_key->p[0] >= STAGE_TAG_TREE ? TALLY_ENOTFOUND : err;
}

int fsm_restore_status(struct store_txn *t, struct stage_header *out)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_STAGE, &it);

	out->id = 0;
	if (err)
		return err;
	err = first_staged(it, &key);
	if (!err && tally_bytes_eq(key, STAGE_HEADER_KEY) &&
	    !(err = store_iter_value(it, &value)))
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
	    !tally_path_within(entry_key_path(key), scope_prefix(f)))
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

/* An open restore would stage the entries that the deletion removes. */
static int refuse_deleting(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	(void)name;
	(void)arg;
	return tenant->is_deleting ? TALLY_ENOTENANT : 0;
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
	if (!op->session ||
	    (op->key.len && (!op->tenant.len || tally_path_check(op->key))))
		return TALLY_EINVAL;
	err = op->tenant.len ? fsm_tenant_get(c, op->tenant)
			     : tenant_each(c->txn, none, refuse_deleting, NULL);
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

	return tally_path_within(path, prefix) ||
	       (path.len && tally_path_under(prefix, path) &&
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
	struct tally_bytes key;
	struct store_iter *it = NULL;
	int err = 0;

	if (c->fsm->restore.id)
		err = check_open(c, op) ? TALLY_ESTALE : close_restore(c);
	if (!err)
		err = store_iter_open(c->txn, STORE_STAGE, &it);
	r->has_number = !err;
	while (!err && r->number < DISCARD_BATCH &&
	       !(err = first_staged(it, &key))) {
		err = store_iter_del(it);
		c->fsm->meter.writes += EFFECT_DEL_BYTES;
		r->number++;
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- the commit */

int fsm_op_restore_commit(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct cmd scoped = *op;
	int err = check_open(c, op);

	scoped.key = scope_prefix(c->fsm);
	return err ? err : fsm_undo(c, &scoped, r, close_restore);
}
