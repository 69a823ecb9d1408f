// SPDX-License-Identifier: Apache-2.0
/* Atomic rename of files and directory trees. Descendants retain their inode
 * numbers, times and revisions. Only the named entry gets a new revision, and a
 * single change record covers the tree. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>

#include "wire/path.h"

/* Paths below the directory, each as u16 length and bytes. */
struct rename_list {
	struct tally_buf paths;
	uint32_t count;
	uint64_t bytes;
	uint64_t writes; /* of moving them; see effect.h */
};

enum { RENAME_LIST_MAX = FSM_RENAME_ENTRIES_MAX * (TALLY_PATH_MAX + 2) };

/* Return the bytes charged for moving the record at path. */
static uint64_t rename_writes(
    const struct cmd *op, size_t path_len, size_t record_len)
{
	const size_t key_len = ENTRY_KEY_HEAD_LEN + path_len;

	return effect_of_del(key_len) +
	       effect_of_put(
		   key_len - op->key.len + op->to.key.len, record_len);
}

static int rename_add(const struct cmd *op, struct tally_bytes path,
    struct tally_bytes record, struct rename_list *l)
{
	struct entry e;
	int err = entry_decode(record, &e);

	if (err)
		return err;
	l->count++;
	l->bytes += record.len;
	/* The list of its names is rewritten too. */
	l->writes +=
	    rename_writes(op, path.len, record.len) + e.links * path.len;
	if (l->count > FSM_RENAME_ENTRIES_MAX ||
	    l->bytes > FSM_RENAME_BYTES_MAX ||
	    l->writes > EFFECT_COMMAND_MAX - CMD_ENTRY_MAX)
		return TALLY_EXDEV;
	if (path.len - op->key.len + op->to.key.len > TALLY_PATH_MAX)
		return TALLY_ENAMETOOLONG;
	tally_buf_le16(&l->paths, (uint16_t)path.len);
	tally_buf_put(&l->paths, path.p, path.len);
	return l->paths.err ? TALLY_ENOMEM : 0;
}

static int rename_collect(
    struct fsm_ctx *c, const struct cmd *op, struct rename_list *l)
{
	uint8_t buf[ENTRY_KEY_MAX + 1];
	struct tally_bytes low, key, value;
	struct store_iter *it;
	int err;

	low = entry_key(buf, c->space, c->tenant.id, op->key);
	buf[low.len++] = '/';
	err = store_iter_start(c->txn, STORE_ENTRY, low, &it, &key, &value);
	while (!err && key.len > low.len) {
		err = rename_add(op, entry_key_path(key), value, l);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Load the target and check that it can be created or replaced. */
static int rename_target(
    struct fsm_ctx *c, const struct cmd *op, bool is_dir, struct fsm_entry *to)
{
	bool children = false;
	int err = fsm_check_parents(c, op->to.parent, op->to.key);

	if (!err)
		err = fsm_load(c, op->to.key, to);
	if (!err)
		err = fsm_has_children(c, op->to.key, &children);
	if (err)
		return err;
	if (op->to.no_replace && (to->exists || children))
		return TALLY_EEXIST;
	if (!is_dir)
		return children || (to->exists && to->e.kind == TALLY_KIND_DIR)
			   ? TALLY_EISDIR
			   : 0;
	if (children)
		return TALLY_ENOTEMPTY;
	return to->exists && to->e.kind != TALLY_KIND_DIR ? TALLY_ENOTDIR : 0;
}

static int rename_children(
    struct fsm_ctx *c, const struct cmd *op, const struct rename_list *l)
{
	struct tally_reader r = tally_reader(l->paths.p, l->paths.len);
	uint8_t buf[TALLY_PATH_MAX];
	struct fsm_entry cur;
	struct entry e;
	int err = 0;

	memcpy(buf, op->to.key.p, op->to.key.len);
	while (!err && r.left) {
		struct tally_bytes from = rd_bytes(&r, rd_le16(&r));
		size_t tail = from.len - op->key.len;

		memcpy(buf + op->to.key.len, from.p + op->key.len, tail);
		err = fsm_load(c, from, &cur);
		if (!err && !cur.exists)
			err = TALLY_EINTERNAL;
		if (err)
			break;
		e = cur.e;
		err = fsm_move(
		    c, from, tally_bytes(buf, op->to.key.len + tail), &cur, &e);
	}
	return err;
}

/* Move the entry's own record. An implicit directory has none. */
static int rename_self(struct fsm_ctx *c, const struct cmd *op,
    struct cmd_result *r, struct entry *out)
{
	struct fsm_entry cur;
	int err = fsm_load(c, op->key, &cur);

	*out = (struct entry){.kind = TALLY_KIND_DIR};
	if (err || !cur.exists)
		return err;
	err = fsm_touch(c);
	if (err)
		return err;
	*out = cur.e;
	out->revision = c->revision;
	out->version++;
	out->ctime_ns = c->file_time_ns;
	fsm_result_entry(r, out);
	err = fsm_move(c, op->key, op->to.key, &cur, out);
	return err || !out->links
		   ? err
		   : fsm_links_spread(c, op->to.key, FSM_CHANGE_ATTR);
}

static int rename_do(struct fsm_ctx *c, const struct cmd *op,
    const struct rename_list *l, struct cmd_result *r)
{
	struct fsm_entry to;
	struct entry e;
	int err = fsm_load(c, op->to.key, &to);

	if (!err && to.exists)
		err = fsm_remove(c, op->to.key, &to,
		    to.e.kind == TALLY_KIND_DIR ? FSM_CHANGE_RMDIR
						: FSM_CHANGE_DELETE);
	if (!err)
		err = rename_self(c, op, r, &e);
	if (!err)
		err = rename_children(c, op, l);
	if (!err)
		err = fsm_touch(c);
	if (!err)
		err = fsm_change_put(
		    c, FSM_CHANGE_RENAME, op->to.key, op->key, &e);
	if (!err)
		err = fsm_expire_emptied(c, op->key);
	if (!err)
		err = fsm_touch_parent(c, op->key);
	return err ? err : fsm_touch_parent(c, op->to.key);
}

/* Charge for longer paths, and credit a replaced target. */
static int rename_quota(struct fsm_ctx *c, const struct cmd *op, uint64_t count,
    const struct fsm_entry *to, struct cmd_result *r)
{
	uint64_t was = count * op->key.len;

	if (to->exists)
		was += entry_charge(op->to.key.len, &to->e);
	return fsm_check_quota(c, was, count * op->to.key.len, r);
}

/* Check the budget for moving from, which need not exist, and the list. */
static int rename_afford(struct fsm_ctx *c, const struct cmd *op,
    const struct fsm_entry *from, const struct rename_list *l)
{
	struct cmd_effect e = {
	    .writes = l->writes +
		      rename_writes(op, op->key.len, from->raw.len) +
		      fsm_links_effect(&from->e, &from->e).writes};

	if (op->to.key.len > op->key.len)
		e.grows = (uint64_t)(l->count + from->exists) *
			  (op->to.key.len - op->key.len);
	return fsm_afford(c, e);
}

/* As in rename(2), nothing is to be done if both paths are the same file. */
static int rename_check(struct fsm_ctx *c, const struct cmd *op,
    struct rename_list *l, bool *out_same, struct cmd_result *r)
{
	struct fsm_entry from, to;
	bool is_dir;
	int err = tally_path_check(op->to.key);

	if (!err && op->parent)
		err = fsm_check_parents(c, op->parent, op->key);
	if (!err)
		err = fsm_load(c, op->key, &from);
	if (!err)
		err = fsm_check_old(op, &from);
	if (err)
		return err;
	r->was_revision = from.exists ? from.e.revision : 0;
	is_dir = !from.exists || from.e.kind == TALLY_KIND_DIR;
	if (is_dir)
		err = rename_collect(c, op, l);
	if (!err && !from.exists && l->count == 0)
		err = TALLY_ENOTFOUND;
	if (!err && !from.exists && op->ino &&
	    op->ino != fsm_implicit_ino(c->space, c->tenant.id, op->key))
		err = TALLY_ESTALE;
	if (!err && tally_path_under(op->to.key, op->key))
		err = TALLY_EINVAL; /* into itself */
	*out_same = tally_bytes_eq(op->key, op->to.key);
	if (err || *out_same || (err = rename_target(c, op, is_dir, &to)))
		return err;
	*out_same = from.e.links && from.e.ino == to.e.ino;
	if (*out_same)
		return 0;
	err = rename_quota(c, op, l->count + from.exists, &to, r);
	return err ? err : rename_afford(c, op, &from, l);
}

static int rename_one(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	size_t longer =
	    op->to.key.len > op->key.len ? op->to.key.len - op->key.len : 0;
	struct rename_list l = {0};
	bool is_same = false;
	int err;

	tally_buf_init(&l.paths, RENAME_LIST_MAX);
	err = rename_check(c, op, &l, &is_same, r);
	if (!err && !op->to.is_exchange)
		err =
		    fsm_create_target_parents(c, op, (l.count + 1) * longer, r);
	if (!err && !is_same)
		err = rename_do(c, op, &l, r);
	tally_buf_fini(&l.paths);
	return err;
}

/* Find an unused name next to path, as the temporary name for an exchange. It
 * is visible only in the change feed. */
static int rename_temp_name(
    struct fsm_ctx *c, struct tally_bytes path, struct tally_buf *out)
{
	size_t dir = tally_path_parent(path);
	bool children = true;
	struct fsm_entry n;
	int err = 0;

	for (unsigned i = 0; !err && children; i++) {
		tally_buf_reset(out);
		tally_buf_put(out, path.p, dir);
		tally_buf_printf(out, "%s.%u", dir ? "/" : "", i);
		if (out->err)
			return out->err == TALLY_ETOOBIG ? TALLY_ENAMETOOLONG
							 : out->err;
		err = fsm_load(c, tally_buf_bytes(out), &n);
		if (!err && !n.exists)
			err = fsm_has_children(
			    c, tally_buf_bytes(out), &children);
	}
	return err;
}

/* Count the records at and below op->key. */
static int rename_count(struct fsm_ctx *c, const struct cmd *op, uint64_t *out)
{
	struct rename_list l = {0};
	struct fsm_entry n;
	int err = fsm_load(c, op->key, &n);

	*out = !err && n.exists;
	tally_buf_init(&l.paths, RENAME_LIST_MAX);
	if (!err)
		err = rename_collect(c, op, &l);
	tally_buf_fini(&l.paths);
	*out += l.count;
	return err;
}

/* Exchange by three renames. r describes the entry that was at there->key. */
static int rename_steps(struct fsm_ctx *c, const struct cmd *there,
    const struct cmd *back, struct cmd_result *r)
{
	struct cmd away = *there, last = *back;
	struct tally_buf temp = tally_buf(TALLY_PATH_MAX);
	uint64_t was;
	int err;

	err = rename_temp_name(c, there->to.key, &temp);
	away.to.key = last.key = tally_buf_bytes(&temp);
	last.to.key = there->to.key;
	last.to.parent = there->to.parent;
	if (!err)
		err = rename_one(c, &away, r);
	was = r->was_revision;
	if (!err)
		err = rename_one(c, back, r);
	r->has_attr = false;
	if (!err)
		err = rename_one(c, &last, r);
	r->was_revision = was;
	tally_buf_fini(&temp);
	return err;
}

static int rename_exchange(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const struct fsm_tenant tenant = c->tenant;
	struct cmd back = *op;
	int err, full = 0;
	uint64_t a, b;

	back.key = op->to.key;
	back.to.key = op->key;
	back.parent = op->to.parent;
	back.to.parent = op->parent;
	back.to.no_replace = false;
	back.flags = 0;
	back.ino = 0;
	err = rename_count(c, op, &a);
	if (!err)
		err = rename_count(c, &back, &b);
	if (!err)
		full = fsm_check_quota(c, a * op->key.len + b * op->to.key.len,
		    a * op->to.key.len + b * op->key.len, r);
	/* The renames report any other refusal. */
	if (fsm_is_local(err) || fsm_is_local(full))
		return err ? err : full;
	memset(c->tenant.max, 0, sizeof(c->tenant.max)); /* checked above */
	err = rename_steps(c, op, &back, r);
	c->tenant = tenant;
	return err ? err : full;
}

int fsm_op_rename(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_ctx before = *c;
	int err;

	if (!op->to.is_exchange || tally_bytes_eq(op->key, op->to.key))
		return rename_one(c, op, r);
	if (tally_path_under(op->key, op->to.key))
		return TALLY_EINVAL;
	err = fsm_savepoint(c);
	if (err)
		return err;
	err = rename_exchange(c, op, r);
	if (!err)
		return store_release(c->txn);
	fsm_rollback(c, &before);
	return err;
}
