// SPDX-License-Identifier: Apache-2.0
/* Commands for directories, links, special files and attributes. */
#include <config.h>

#include <sys/stat.h>

#include "fsm/fsm_priv.h"

#include <string.h>

enum { LINK_MODE = 0777, LINK_TARGET_MAX = 4095 };

int fsm_op_mkdir(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_entry cur;
	struct entry e;
	bool is_dir = false;
	int err = fsm_load(c, op->key, &cur);

	if (!err && op->mkdir.may_exist) {
		is_dir = cur.exists && cur.e.kind == TALLY_KIND_DIR;
		if (!cur.exists)
			err = fsm_has_children(c, op->key, &is_dir);
	}
	if (err || is_dir)
		return err;
	if (cur.exists)
		return TALLY_EEXIST;
	err = fsm_check_parents(c, op->parent, op->key);
	if (err)
		return err;
	fsm_entry_init(c, op, TALLY_KIND_DIR, &e);
	if (c->space != TALLY_SPACE_CACHE)
		e.expires_at_ms = 0;
	return fsm_create(c, op, &e, FSM_CHANGE_MKDIR, r);
}

int fsm_op_rmdir(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	bool children = false;
	struct fsm_entry cur = {0};
	int err = op->parent ? fsm_check_parents(c, op->parent, op->key) : 0;

	if (!err)
		err = fsm_load(c, op->key, &cur);
	if (!err)
		err = fsm_check_old(op, &cur);
	if (!err && cur.exists && cur.e.kind != TALLY_KIND_DIR)
		err = TALLY_ENOTDIR;
	if (!err)
		err = fsm_has_children(c, op->key, &children);
	if (err)
		return err;
	if (children)
		return TALLY_ENOTEMPTY;
	if (!cur.exists)
		return TALLY_ENOTFOUND;
	fsm_result_entry(r, &cur.e);
	r->was_revision = cur.e.revision;
	return fsm_remove(c, op->key, &cur, FSM_CHANGE_RMDIR);
}

/* Create a symbolic link or special file. */
static int dir_create(struct fsm_ctx *c, const struct cmd *op, struct entry *e,
    struct cmd_result *r)
{
	int err = fsm_check_new_name(c, op);

	if (err)
		return err;
	if (c->space != TALLY_SPACE_CACHE)
		e->expires_at_ms = 0;
	return fsm_create(c, op, e,
	    e->kind == TALLY_KIND_SYMLINK ? FSM_CHANGE_SYMLINK : FSM_CHANGE_SET,
	    r);
}

int fsm_op_symlink(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct entry e;

	if (op->value.len == 0 || memchr(op->value.p, 0, op->value.len))
		return TALLY_EINVAL;
	if (op->value.len > LINK_TARGET_MAX)
		return TALLY_ENAMETOOLONG;
	fsm_entry_init(c, op, TALLY_KIND_SYMLINK, &e);
	e.mode = LINK_MODE;
	e.value = op->value;
	return dir_create(c, op, &e, r);
}

int fsm_op_mknod(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	uint8_t rdev[8];
	struct entry e;

	if (op->mknod.kind < TALLY_KIND_FIFO ||
	    op->mknod.kind > TALLY_KIND_BLOCK)
		return TALLY_EINVAL;
	fsm_entry_init(c, op, (enum tally_kind)op->mknod.kind, &e);
	if (tally_kind_is_device(e.kind)) {
		put_le64(rdev, op->mknod.rdev);
		e.value = tally_bytes(rdev, sizeof(rdev));
	} else if (op->mknod.rdev) {
		return TALLY_EINVAL;
	}
	return dir_create(c, op, &e, r);
}

/* Report whether a top directory that is TALLY_ATTR_COMMON remains so. */
static bool dir_stays_common(const struct cmd *op)
{
	return !op->key.len &&
	       (op->type != CMD_SETATTR ||
		   !(op->setattr.mask & (CMD_M_MODE | CMD_M_UID | CMD_M_GID)));
}

static int dir_store(struct fsm_ctx *c, const struct cmd *op,
    const struct fsm_entry *cur, struct entry *e, enum fsm_change_kind kind,
    struct cmd_result *r)
{
	int err = fsm_afford_entry(c, op->key, cur, e);

	if (!err)
		err = fsm_store(c, op->key, cur, e, kind, r);
	if (!err && e->is_automatic)
		r->attr.flags |= TALLY_ATTR_COMMON;
	return err;
}

/* Load an entry into *e to change its attributes. An implicit directory becomes
 * explicit. */
static int dir_load_any(struct fsm_ctx *c, const struct cmd *op,
    struct fsm_entry *cur, struct entry *e)
{
	bool children = op->key.len == 0;
	struct cmd fresh = {.mode = FSM_IMPLICIT_MODE};
	int err = fsm_load(c, op->key, cur);

	if (err)
		return err;
	if (cur->exists) {
		*e = cur->e;
		e->is_automatic &= dir_stays_common(op);
		return fsm_check_old(op, cur);
	}
	if (!children)
		err = fsm_has_children(c, op->key, &children);
	if (err || !children)
		return err ? err : TALLY_ENOTFOUND;
	if (op->ino && op->key.len &&
	    op->ino != fsm_implicit_ino(c->space, c->tenant.id, op->key))
		return TALLY_ESTALE;
	if (c->caller.flags & CMD_CALLER_OWNS_STORE) {
		fresh.uid = c->caller.uid;
		fresh.gid = c->caller.gid;
	}
	fsm_entry_init(c, &fresh, TALLY_KIND_DIR, e);
	e->expires_at_ms = 0; /* in the cache, see fsm_expire_emptied */
	e->is_automatic = dir_stays_common(op);
	return 0;
}

/* Truncate or zero-extend the value to op->setattr.size. */
static int dir_resize(struct fsm_ctx *c, const struct cmd *op, struct entry *e)
{
	struct tally_buf *v = &c->fsm->value;
	size_t keep = e->value.len;
	uint8_t *p;

	if (e->kind != TALLY_KIND_FILE)
		return e->kind == TALLY_KIND_DIR ? TALLY_EISDIR : TALLY_ENOTREG;
	if (op->setattr.size > fsm_max_size(op))
		return TALLY_ETOOBIG;
	if (keep > op->setattr.size)
		keep = (size_t)op->setattr.size;
	tally_buf_reset(v);
	p = tally_buf_reserve(v, (size_t)op->setattr.size);
	if (!p)
		return TALLY_ENOMEM;
	if (keep)
		memcpy(p, e->value.p, keep);
	memset(p + keep, 0, (size_t)op->setattr.size - keep);
	v->len = (size_t)op->setattr.size;
	e->value = tally_buf_bytes(v);
	e->mtime_ns = c->file_time_ns;
	return 0;
}

/* Set the access time, building e's new extended attributes in block. It is
 * dropped if user attributes leave no space for it. */
static int dir_set_atime(
    int64_t atime_ns, struct entry *e, struct tally_buf *block)
{
	uint8_t value[8];
	int err;

	put_le64(value, (uint64_t)atime_ns);
	err = entry_xattr_set(
	    e->xattrs, ENTRY_ATIME, tally_bytes(value, sizeof(value)), block);
	if (err)
		return err == TALLY_ETOOBIG ? 0 : err;
	e->xattrs = tally_buf_bytes(block);
	return 0;
}

int fsm_op_setattr(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const uint32_t mask = op->setattr.mask;
	enum fsm_change_kind kind = FSM_CHANGE_ATTR;
	struct tally_buf xattrs = tally_buf(2 * TALLY_XATTRS_MAX);
	struct fsm_entry cur;
	struct entry e;
	int err = dir_load_any(c, op, &cur, &e);

	if (!err && (mask & CMD_M_SIZE)) {
		err = dir_resize(c, op, &e);
		kind = FSM_CHANGE_SET;
	}
	if (!err && (mask & CMD_M_TTL) && e.kind != TALLY_KIND_FILE)
		err = e.kind == TALLY_KIND_DIR ? TALLY_EISDIR : TALLY_ENOTREG;
	if (!err && (mask & CMD_M_ATIME))
		err = dir_set_atime(op->setattr.atime_ns, &e, &xattrs);
	if (err)
		goto out;
	if (mask & (CMD_M_SIZE | CMD_M_UID | CMD_M_GID))
		fsm_drop_setid(c, &e);
	if (mask & CMD_M_MODE)
		e.mode = (op->mode & 07777) |
			 (op->setattr.keeps_setgid ? e.mode & S_ISGID : 0);
	if (mask & CMD_M_UID)
		e.uid = op->uid;
	if (mask & CMD_M_GID)
		e.gid = op->gid;
	if (mask & CMD_M_MTIME)
		e.mtime_ns = op->setattr.mtime_ns;
	if (mask & CMD_M_TTL)
		e.expires_at_ms = fsm_expires(c, op);
	if (mask & (CMD_M_MODE | CMD_M_UID | CMD_M_GID))
		err = fsm_check_privilege(c, &e);
	if (!err)
		err = dir_store(c, op, &cur, &e, kind, r);
out:
	tally_buf_fini(&xattrs);
	return err;
}

int fsm_op_setxattr(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_buf *block = &c->fsm->value;
	struct tally_bytes value = op->xattr.value;
	struct tally_bytes old;
	struct fsm_entry cur;
	struct entry e;
	bool has;
	int err = dir_load_any(c, op, &cur, &e);

	if (err)
		return err;
	if (op->xattr.name.len == 0 || op->xattr.value.len > TALLY_XATTRS_MAX)
		return op->xattr.name.len ? TALLY_ETOOBIG : TALLY_EINVAL;
	has = entry_xattr_get(e.xattrs, op->xattr.name, &old) == 0;
	if (has && op->xattr.create_only)
		return TALLY_EEXIST;
	if (!has && (op->xattr.replace_only || op->xattr.removes))
		return TALLY_ENODATA;
	if (!value.p)
		value.p = (const uint8_t *)"";
	if (op->xattr.removes)
		value = tally_bytes(NULL, 0);
	tally_buf_reset(block);
	err = entry_xattr_set(e.xattrs, op->xattr.name, value, block);
	if (err)
		return err;
	e.xattrs = tally_buf_bytes(block);
	return dir_store(c, op, &cur, &e, FSM_CHANGE_ATTR, r);
}
