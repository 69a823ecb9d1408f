// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/model.h"

#include <errno.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdckdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "fsm/fsm.h"
#include "lib/run.h"

struct model *model_new(void)
{
	struct model *m = tally_new(struct model);

	m->s.next_ino = 16;
	m->s.next_tenant = 1;
	tally_buf_init(&m->changes, 1 << 20);
	return m;
}

void model_free(struct model *m)
{
	tally_buf_fini(&m->changes);
	free(m);
}

uint8_t model_tenant(struct tally_bytes name)
{
	return tally_bytes_eq(name, tally_bytes_str("other")) ? 1 : 0;
}

struct model_node *model_find(
    struct model *m, uint8_t tenant, struct tally_bytes path)
{
	for (int i = 0; i < MODEL_NODES_MAX; i++) {
		struct model_node *n = &m->s.nodes[i];

		if (n->used && n->tenant == tenant &&
		    tally_bytes_eq(tally_bytes_str(n->path), path))
			return n;
	}
	return NULL;
}

bool model_peek(const struct cmd *op, struct tally_attr *out, void *m)
{
	struct model_node *n = model_find(m, model_tenant(op->tenant), op->key);

	if (n)
		*out = n->a;
	return n != NULL;
}

static bool model_is_below(
    const struct model *m, int node, struct tally_bytes dir)
{
	const struct model_node *n = &m->s.nodes[node];

	return n->used && n->tenant == m->tenant &&
	       tally_path_under(tally_bytes_str(n->path), dir);
}

static bool model_has_children(struct model *m, struct tally_bytes path)
{
	for (int i = 0; i < MODEL_NODES_MAX; i++)
		if (model_is_below(m, i, path))
			return true;
	return false;
}

/* Is something above path not a directory? */
static bool model_below_value(struct model *m, struct tally_bytes path)
{
	for (int i = 0; i < MODEL_NODES_MAX; i++) {
		struct model_node *n = &m->s.nodes[i];

		if (n->used && n->tenant == m->tenant &&
		    n->a.kind != TALLY_KIND_DIR &&
		    tally_path_under(path, tally_bytes_str(n->path)))
			return true;
	}
	return false;
}

static uint64_t model_charge(const struct model_node *n)
{
	uint64_t sum = strlen(n->path) + n->a.size;

	for (int i = 0; i < MODEL_XATTRS; i++)
		sum += n->xattr[i].is_set ? 3U + 1U + n->xattr[i].len : 0;
	return sum;
}

static int model_quota(struct model *m, int64_t more_bytes,
    int64_t more_entries, struct cmd_result *r)
{
	uint64_t bytes = 0, entries = 0;
	uint64_t max_bytes = m->s.max_bytes[m->tenant];
	uint64_t max_entries = m->s.max_entries[m->tenant];

	for (int i = 0; i < MODEL_NODES_MAX; i++) {
		struct model_node *n = &m->s.nodes[i];

		if (n->used && n->tenant == m->tenant) {
			bytes += model_charge(n);
			entries++;
		}
	}
	if (more_bytes > 0 && max_bytes &&
	    (int64_t)bytes + more_bytes > (int64_t)max_bytes) {
		r->usage = bytes;
		r->limit = max_bytes;
		return TALLY_EQUOTA;
	}
	if (more_entries > 0 && max_entries && entries + 1 > max_entries) {
		r->usage = entries;
		r->limit = max_entries;
		r->limited = QUOTA_ENTRIES;
		return TALLY_EQUOTA;
	}
	return 0;
}

static void model_touch(struct model *m)
{
	if (!m->op_revision)
		m->op_revision = ++m->s.revision;
	m->s.clock_ns = m->now_ns;
}

static void model_change(struct model *m, enum fsm_change_kind kind,
    struct tally_bytes path, struct tally_bytes from)
{
	tally_buf_printf(&m->changes, "%s %.*s", fsm_change_name(kind),
	    (int)path.len, (const char *)path.p);
	if (from.len)
		tally_buf_printf(
		    &m->changes, "<%.*s", (int)from.len, (const char *)from.p);
	tally_buf_str(&m->changes, ";");
}

static void model_touch_parent(struct model *m, struct tally_bytes path)
{
	struct model_node *n;

	if (path.len == 0)
		return;
	path.len = tally_path_parent(path);
	n = model_find(m, m->tenant, path);
	if (n && n->a.kind == TALLY_KIND_DIR)
		n->a.mtime_ns = n->a.ctime_ns = m->file_time_ns;
}

static void model_tenant_create(struct model *m)
{
	if (!m->s.tenant_id[m->tenant])
		m->s.tenant_id[m->tenant] = m->s.next_tenant++;
}

/* Return the first name of an inode after "after", which may be NULL. */
static struct model_node *model_next_name(
    struct model *m, uint64_t ino, const struct model_node *after)
{
	struct model_node *first = NULL;

	for (struct model_node *n = m->s.nodes;
	     n < m->s.nodes + MODEL_NODES_MAX; n++)
		if (n->used && n->a.ino == ino && n->tenant == m->tenant &&
		    (!after || strcmp(n->path, after->path) > 0) &&
		    (!first || strcmp(n->path, first->path) < 0))
			first = n;
	return first;
}

/* Make the other names of a file like n. */
static void model_spread(
    struct model *m, const struct model_node *n, enum fsm_change_kind kind)
{
	for (struct model_node *o = NULL;
	     n->a.nlink > 1 && (o = model_next_name(m, n->a.ino, o));) {
		if (o == n)
			continue;
		o->a = n->a;
		memcpy(o->value, n->value, sizeof(o->value));
		memcpy(o->xattr, n->xattr, sizeof(o->xattr));
		model_change(
		    m, kind, tally_bytes_str(o->path), tally_bytes(NULL, 0));
	}
}

/* Replace cur with next, or add next if cur is NULL. */
static int model_store(struct model *m, struct tally_bytes path,
    struct model_node *cur, struct model_node *next, enum fsm_change_kind kind,
    struct cmd_result *r)
{
	int64_t was = cur ? (int64_t)model_charge(cur) : 0;
	const bool is_new = !cur, is_link = is_new && next->a.nlink;
	int err;

	next->used = true;
	next->tenant = m->tenant;
	memcpy(next->path, path.len ? (const char *)path.p : "", path.len);
	next->path[path.len] = '\0';
	err = model_quota(m,
	    ((int64_t)model_charge(next) - was) * (cur ? cur->a.nlink : 1),
	    is_new ? 1 : 0, r);
	if (err)
		return err;
	model_tenant_create(m);
	model_touch(m);
	next->a.revision = m->op_revision;
	next->a.ctime_ns = m->file_time_ns;
	next->a.version = cur       ? cur->a.version + 1
			  : is_link ? next->a.version + 1
				    : 1;
	next->a.nlink += is_new;
	if (is_new && !is_link) {
		next->a.create_revision = m->op_revision;
		next->a.ino = m->s.next_ino++;
	}
	if (is_new) {
		for (int i = 0; i < MODEL_NODES_MAX && !cur; i++)
			cur = m->s.nodes[i].used ? NULL : &m->s.nodes[i];
		RUN_MUST_MSG(cur, "the model is full");
	}
	*cur = *next;
	model_change(m, kind, path, tally_bytes(NULL, 0));
	model_spread(m, cur, is_new ? FSM_CHANGE_ATTR : kind);
	if (is_new)
		model_touch_parent(m, path);
	r->has_attr = true;
	r->attr = cur->a;
	if (!path.len && !cur->has_owner)
		r->attr.flags |= TALLY_ATTR_COMMON;
	return 0;
}

static void model_remove_name(
    struct model *m, struct model_node *n, enum fsm_change_kind kind)
{
	struct tally_bytes path = tally_bytes_str(n->path);

	model_touch(m);
	n->used = false;
	model_change(m, kind, path, tally_bytes(NULL, 0));
	model_touch_parent(m, path);
}

static void model_remove(
    struct model *m, struct model_node *n, enum fsm_change_kind kind)
{
	model_remove_name(m, n, kind);
	if (n->a.nlink == 1)
		return;
	n = model_next_name(m, n->a.ino, NULL);
	n->a.nlink--;
	n->a.version++;
	n->a.revision = m->op_revision;
	n->a.ctime_ns = m->file_time_ns;
	model_change(
	    m, FSM_CHANGE_ATTR, tally_bytes_str(n->path), tally_bytes(NULL, 0));
	model_spread(m, n, FSM_CHANGE_ATTR);
}

static int model_not_a_value(enum tally_kind kind)
{
	return kind == TALLY_KIND_DIR ? TALLY_EISDIR : TALLY_ENOTREG;
}

static int model_check_old(const struct cmd *op, const struct model_node *n)
{
	const uint32_t compares =
	    CMD_F_OLD_VALUE | CMD_F_OLD_REVISION | CMD_F_OLD_VERSION;

	if (n && op->ino && n->a.ino != op->ino)
		return TALLY_ESTALE;
	if ((op->flags & CMD_F_IF_MATCH) &&
	    (!n || n->a.revision != op->revision))
		return TALLY_EPRECOND;
	if ((op->flags & compares) && !n)
		return TALLY_ENOKEY;
	if ((op->flags & CMD_F_OLD_REVISION) && n->a.revision != op->revision)
		return TALLY_ECOMPARE;
	if ((op->flags & CMD_F_OLD_VERSION) && n->a.version != op->version)
		return TALLY_ECOMPARE;
	if (!(op->flags & CMD_F_OLD_VALUE))
		return 0;
	if (n->a.kind != TALLY_KIND_FILE)
		return model_not_a_value(n->a.kind);
	return tally_bytes_eq(op->old, tally_bytes(n->value, n->a.size))
		   ? 0
		   : TALLY_ECOMPARE;
}

/* Check that a value can be stored at the key. */
static int model_value_target(
    struct model *m, const struct cmd *op, const struct model_node *n)
{
	bool only_new = op->flags & CMD_F_CREATE_ONLY;
	int err;

	if (op->ino && !n)
		return TALLY_ENOTFOUND;
	err = model_check_old(op, n);
	if (err)
		return err;
	if (n && only_new)
		return TALLY_EEXIST;
	if (n)
		return n->a.kind == TALLY_KIND_FILE
			   ? 0
			   : model_not_a_value(n->a.kind);
	if (op->flags & CMD_F_MUST_EXIST)
		return TALLY_ENOTFOUND;
	if (model_below_value(m, op->key))
		return TALLY_ENOTDIR;
	if (model_has_children(m, op->key))
		return only_new ? TALLY_EEXIST : TALLY_EISDIR;
	return 0;
}

static int64_t model_expires(const struct model *m, const struct cmd *op)
{
	return op->ttl_ms ? m->entry_ns / 1000000 + (int64_t)op->ttl_ms : 0;
}

static struct model_node model_fresh(
    const struct model *m, const struct cmd *op, enum tally_kind kind)
{
	struct model_node n = {.a = {.kind = kind,
				   .mode = op->mode,
				   .uid = op->uid,
				   .gid = op->gid,
				   .mtime_ns = m->file_time_ns}};

	return n;
}

static int model_put_value(struct model *m, const struct cmd *op,
    struct model_node *n, const char *value, uint64_t len, bool keep_ttl,
    struct cmd_result *r)
{
	struct model_node next = n ? *n : model_fresh(m, op, TALLY_KIND_FILE);

	if (len > op->max_size)
		return TALLY_ETOOBIG;
	next.a.mtime_ns = m->file_time_ns;
	if (!n || !keep_ttl)
		next.a.expires_at_ms = model_expires(m, op);
	if (len)
		memcpy(next.value, value, len);
	if (n && (op->type == CMD_BUMP ||
		     (op->type == CMD_SET && !op->set.in_place)))
		next.a.generation++;
	next.a.size = len;
	return model_store(m, op->key, n, &next, FSM_CHANGE_SET, r);
}

static int model_bump(struct model *m, const struct cmd *op,
    struct model_node *n, struct cmd_result *r)
{
	char text[64] = "0";
	int64_t old, sum;
	size_t len = 1;
	char *end = text;

	if (n) {
		len = n->a.size;
		memcpy(text, n->value, len);
		if (len && text[len - 1] == '\n')
			len--;
		text[len] = '\0';
	}
	errno = 0;
	old = strtoll(text, &end, 10);
	if (len == 0 || len > 23 || end != text + len || errno ||
	    ckd_add(&sum, old, op->bump.increment))
		return TALLY_ENOTINT;
	r->has_number = true;
	r->number = sum < 0 ? 0 : sum;
	(void)snprintf(text, sizeof(text), "%" PRId64, r->number);
	return model_put_value(m, op, n, text, strlen(text), !op->ttl_ms, r);
}

static int model_edit(struct model *m, const struct cmd *op,
    struct model_node *n, struct cmd_result *r)
{
	char value[2 * GEN_VALUE_MAX + 80] = {0};
	uint64_t old = n ? n->a.size : 0, at = 0, size;

	if (op->type == CMD_WRITE_AT && op->write_at.offset < 0)
		return TALLY_EINVAL;
	if (n)
		memcpy(value, n->value, old);
	if (op->type == CMD_APPEND) {
		at = old;
		size = old + op->value.len;
	} else if (op->type == CMD_WRITE_AT) {
		size = (uint64_t)op->write_at.offset + op->value.len;
		size = size < old ? old : size;
		at = (uint64_t)op->write_at.offset;
	} else {
		size = op->truncate.size;
		if (size < old)
			memset(value + size, 0, old - size);
	}
	if (op->value.len)
		memcpy(value + at, op->value.p, op->value.len);
	return model_put_value(m, op, n, value, size, true, r);
}

static bool model_adds_newline(struct tally_bytes a, struct tally_bytes b)
{
	return a.len == b.len + 1 && a.p[b.len] == '\n' &&
	       tally_bytes_starts(a, b);
}

/* Return err, and report a comparison that failed only by a final newline. */
static int model_refuse(int err, const struct cmd *op,
    const struct model_node *n, struct cmd_result *r)
{
	struct tally_bytes value;

	if (err != TALLY_ECOMPARE || !(op->flags & CMD_F_OLD_VALUE) ||
	    n->a.kind != TALLY_KIND_FILE)
		return err;
	value = tally_bytes(n->value, n->a.size);
	if (model_adds_newline(value, op->old))
		r->number = CMD_NEWLINE_STORED;
	else if (model_adds_newline(op->old, value))
		r->number = CMD_NEWLINE_EXPECTED;
	return err;
}

static int model_value(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	struct model_node *n = model_find(m, m->tenant, op->key);
	int err = model_value_target(m, op, n);

	if (err)
		return model_refuse(err, op, n, r);
	if (op->type == CMD_SET)
		return model_put_value(m, op, n, (const char *)op->value.p,
		    op->value.len, op->set.keeps_ttl, r);
	return op->type == CMD_BUMP ? model_bump(m, op, n, r)
				    : model_edit(m, op, n, r);
}

static int model_delete(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	struct model_node *n = model_find(m, m->tenant, op->key);
	int err = model_check_old(op, n);

	if (err)
		return model_refuse(err, op, n, r);
	if (!n && model_has_children(m, op->key))
		return TALLY_EISDIR;
	if (!n)
		return op->flags & CMD_F_MUST_EXIST ? TALLY_ENOTFOUND : 0;
	if (n->a.kind == TALLY_KIND_DIR)
		return TALLY_EISDIR;
	r->has_attr = true;
	r->attr = n->a;
	model_remove(m, n, FSM_CHANGE_DELETE);
	return 0;
}

static int model_rmdir(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	struct model_node *n = model_find(m, m->tenant, op->key);
	int err = model_check_old(op, n);

	if (err)
		return err;
	if (n && n->a.kind != TALLY_KIND_DIR)
		return TALLY_ENOTDIR;
	if (model_has_children(m, op->key))
		return TALLY_ENOTEMPTY;
	if (!n)
		return TALLY_ENOTFOUND;
	r->has_attr = true;
	r->attr = n->a;
	model_remove(m, n, FSM_CHANGE_RMDIR);
	return 0;
}

static int model_make(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	bool dir = op->type == CMD_MKDIR, link = op->type == CMD_SYMLINK;
	struct model_node next =
	    model_fresh(m, op, dir ? TALLY_KIND_DIR : TALLY_KIND_SYMLINK);

	if (link && op->value.len == 0)
		return TALLY_EINVAL;
	if (model_find(m, m->tenant, op->key))
		return TALLY_EEXIST;
	if (model_below_value(m, op->key))
		return TALLY_ENOTDIR;
	if (!dir && model_has_children(m, op->key))
		return TALLY_EEXIST;
	if (op->type == CMD_MKNOD)
		next.a.kind = (enum tally_kind)op->mknod.kind;
	if (link) {
		next.a.mode = 0777;
		next.a.size = op->value.len;
		memcpy(next.value, op->value.p, op->value.len);
	}
	return model_store(m, op->key, NULL, &next,
	    dir    ? FSM_CHANGE_MKDIR
	    : link ? FSM_CHANGE_SYMLINK
		   : FSM_CHANGE_SET,
	    r);
}

/* Load the entry for SETATTR or SETXATTR. */
static int model_any(struct model *m, const struct cmd *op,
    struct model_node **cur, struct model_node *next)
{
	struct cmd fresh = {.mode = 0755};

	*cur = model_find(m, m->tenant, op->key);
	if (*cur) {
		*next = **cur;
		return model_check_old(op, *cur);
	}
	if (op->key.len && !model_has_children(m, op->key))
		return TALLY_ENOTFOUND;
	*next = model_fresh(m, &fresh, TALLY_KIND_DIR);
	return 0;
}

static int model_setattr(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	const uint32_t of_values = CMD_M_SIZE | CMD_M_TTL;
	struct model_node next, *cur;
	int err = model_any(m, op, &cur, &next);

	if (err)
		return err;
	if ((op->setattr.mask & of_values) && next.a.kind != TALLY_KIND_FILE)
		return model_not_a_value(next.a.kind);
	if (op->setattr.mask & CMD_M_SIZE) {
		if (op->setattr.size > op->max_size)
			return TALLY_ETOOBIG;
		if (op->setattr.size > next.a.size)
			memset(next.value + next.a.size, 0,
			    op->setattr.size - next.a.size);
		next.a.size = op->setattr.size;
		next.a.mtime_ns = m->file_time_ns;
	}
	if (op->setattr.mask & (CMD_M_MODE | CMD_M_UID | CMD_M_GID))
		next.has_owner = true;
	if (op->setattr.mask & CMD_M_MODE)
		next.a.mode = op->mode;
	if (op->setattr.mask & CMD_M_UID)
		next.a.uid = op->uid;
	if (op->setattr.mask & CMD_M_GID)
		next.a.gid = op->gid;
	if (op->setattr.mask & CMD_M_MTIME)
		next.a.mtime_ns = op->setattr.mtime_ns;
	if (op->setattr.mask & CMD_M_TTL)
		next.a.expires_at_ms = model_expires(m, op);
	return model_store(m, op->key, cur, &next,
	    op->setattr.mask & CMD_M_SIZE ? FSM_CHANGE_SET : FSM_CHANGE_ATTR,
	    r);
}

static int model_setxattr(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	struct model_node next, *cur;
	struct model_xattr *x;
	int err = model_any(m, op, &cur, &next);

	if (err)
		return err;
	x = &next.xattr[op->xattr.name.p[0] - 'x'];
	if (x->is_set && op->xattr.create_only)
		return TALLY_EEXIST;
	if (!x->is_set && (op->xattr.replace_only || op->xattr.removes))
		return TALLY_ENODATA;
	*x = (struct model_xattr){0};
	if (!op->xattr.removes) {
		x->is_set = true;
		x->len = (uint8_t)op->xattr.value.len;
		if (x->len)
			memcpy(x->value, op->xattr.value.p, x->len);
	}
	next.a.xattr_bytes =
	    (uint32_t)(model_charge(&next) - next.a.size - strlen(next.path));
	if (!cur)
		next.a.xattr_bytes = x->is_set ? 4U + x->len : 0;
	return model_store(m, op->key, cur, &next, FSM_CHANGE_ATTR, r);
}

static void model_undo(struct model *m)
{
	m->s = m->saved;
	m->op_revision = 0;
	m->changes.len = m->changes_start;
}

static int model_rename_check(struct model *m, const struct cmd *op,
    struct model_node *from, struct model_node *to)
{
	bool dir = !from || from->a.kind == TALLY_KIND_DIR;
	bool children = model_has_children(m, op->key);
	size_t longest = 0;
	int err = model_check_old(op, from);

	if (err)
		return err;
	for (int i = 0; i < MODEL_NODES_MAX; i++) {
		struct model_node *n = &m->s.nodes[i];

		if (model_is_below(m, i, op->key) && strlen(n->path) > longest)
			longest = strlen(n->path);
	}
	if (longest - op->key.len + op->to.key.len > TALLY_PATH_MAX && longest)
		return TALLY_ENAMETOOLONG;
	if (!from && !children)
		return TALLY_ENOTFOUND;
	if (tally_path_under(op->to.key, op->key))
		return TALLY_EINVAL;
	if (tally_bytes_eq(op->key, op->to.key))
		return 0;
	if (model_below_value(m, op->to.key))
		return TALLY_ENOTDIR;
	children = model_has_children(m, op->to.key);
	if (op->to.no_replace && (to || children))
		return TALLY_EEXIST;
	if (!dir && (children || (to && to->a.kind == TALLY_KIND_DIR)))
		return TALLY_EISDIR;
	if (dir && children)
		return TALLY_ENOTEMPTY;
	return dir && to && to->a.kind != TALLY_KIND_DIR ? TALLY_ENOTDIR : 0;
}

static void model_move(
    struct model_node *n, struct tally_bytes from, struct tally_bytes to)
{
	char path[2 * TALLY_PATH_MAX];

	(void)snprintf(path, sizeof(path), "%.*s%s", (int)to.len,
	    (const char *)to.p, n->path + from.len);
	memcpy(n->path, path, sizeof(n->path) - 1);
	n->path[TALLY_PATH_MAX] = '\0';
}

static int model_rename(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	struct model_node *from = model_find(m, m->tenant, op->key);
	struct model_node *to = model_find(m, m->tenant, op->to.key);
	int64_t longer = (int64_t)op->to.key.len - (int64_t)op->key.len;
	int64_t more = from ? longer : 0;
	int err = model_rename_check(m, op, from, to);

	if (err || tally_bytes_eq(op->key, op->to.key) ||
	    (from && to && from->a.ino == to->a.ino))
		return err;
	for (int i = 0; i < MODEL_NODES_MAX; i++)
		if (model_is_below(m, i, op->key))
			more += longer;
	more -= to ? (int64_t)model_charge(to) : 0;
	err = model_quota(m, more, 0, r);
	if (err)
		return err;
	if (to)
		model_remove(m, to,
		    to->a.kind == TALLY_KIND_DIR ? FSM_CHANGE_RMDIR
						 : FSM_CHANGE_DELETE);
	model_touch(m);
	for (int i = 0; i < MODEL_NODES_MAX; i++)
		if (model_is_below(m, i, op->key))
			model_move(&m->s.nodes[i], op->key, op->to.key);
	if (from) {
		from->a.revision = m->op_revision;
		from->a.version++;
		from->a.ctime_ns = m->file_time_ns;
		r->has_attr = true;
		r->attr = from->a;
		model_move(from, op->key, op->to.key);
		model_spread(m, from, FSM_CHANGE_ATTR);
	}
	model_change(m, FSM_CHANGE_RENAME, op->to.key, op->key);
	model_touch_parent(m, op->key);
	model_touch_parent(m, op->to.key);
	return 0;
}

static int model_link(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	const struct model_node *from = model_find(m, m->tenant, op->key);
	struct model_node next;
	int err = op->ino && !from ? TALLY_ESTALE : model_check_old(op, from);

	if (err)
		return err;
	if (!from)
		return model_has_children(m, op->key) ? TALLY_EPERM
						      : TALLY_ENOTFOUND;
	if (from->a.kind == TALLY_KIND_DIR)
		return TALLY_EPERM;
	if (from->a.nlink == ENTRY_NAMES_MAX)
		return TALLY_EMLINK;
	if (model_below_value(m, op->to.key))
		return TALLY_ENOTDIR;
	if (model_find(m, m->tenant, op->to.key) ||
	    model_has_children(m, op->to.key))
		return TALLY_EEXIST;
	next = *from;
	return model_store(m, op->to.key, NULL, &next,
	    next.a.kind == TALLY_KIND_SYMLINK ? FSM_CHANGE_SYMLINK
					      : FSM_CHANGE_SET,
	    r);
}

/* Entries with this path, and below it. */
static int64_t model_count(struct model *m, struct tally_bytes path)
{
	int64_t n = model_find(m, m->tenant, path) != NULL;

	for (int i = 0; i < MODEL_NODES_MAX; i++)
		n += model_is_below(m, i, path);
	return n;
}

/* Exchange through an unused name next to the target. */
static int model_exchange(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	struct cmd a = *op, b = *op;
	size_t dir = tally_path_parent(op->to.key);
	char temp[TALLY_PATH_MAX + 8];
	uint64_t max = m->s.max_bytes[m->tenant];
	int err, full;

	if (tally_bytes_eq(op->key, op->to.key))
		return model_rename(m, op, r);
	if (tally_path_under(op->key, op->to.key))
		return TALLY_EINVAL;
	full = model_quota(m,
	    (model_count(m, op->key) - model_count(m, op->to.key)) *
		((int64_t)op->to.key.len - (int64_t)op->key.len),
	    0, r);
	for (int i = 0; i == 0 || model_find(m, m->tenant, a.to.key) ||
			model_has_children(m, a.to.key);
	     i++) {
		(void)snprintf(temp, sizeof(temp), "%.*s%s.%d", (int)dir,
		    (const char *)op->to.key.p, dir ? "/" : "", i);
		a.to.key = tally_bytes_str(temp);
	}
	m->saved = m->s;
	m->s.max_bytes[m->tenant] = 0;
	err = model_rename(m, &a, r);
	b.flags = 0;
	b.to.no_replace = false;
	b.key = op->to.key;
	b.to.key = op->key;
	if (!err)
		err = model_rename(m, &b, r);
	b.key = a.to.key;
	b.to.key = op->to.key;
	r->has_attr = false;
	if (!err)
		err = model_rename(m, &b, r);
	m->s.max_bytes[m->tenant] = max;
	if (!err)
		err = full;
	if (err)
		model_undo(m);
	return err;
}

/* Does x expire before y? */
static bool model_sooner(const struct model *m, const struct model_node *x,
    const struct model_node *y)
{
	if (x->a.expires_at_ms != y->a.expires_at_ms)
		return x->a.expires_at_ms < y->a.expires_at_ms;
	if (x->tenant != y->tenant)
		return m->s.tenant_id[x->tenant] < m->s.tenant_id[y->tenant];
	return strcmp(x->path, y->path) < 0;
}

static int model_expire(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	r->has_number = true;
	for (; r->number < op->expire.max_entries; r->number++) {
		struct model_node *first = NULL;

		for (int i = 0; i < MODEL_NODES_MAX; i++) {
			struct model_node *n = &m->s.nodes[i];

			if (n->used && n->a.expires_at_ms &&
			    n->a.expires_at_ms <= m->entry_ns / 1000000 &&
			    (!first || model_sooner(m, n, first)))
				first = n;
		}
		if (!first)
			break;
		m->tenant = first->tenant;
		/* It is the first of its names, which all expire. */
		for (; first; first = model_next_name(m, first->a.ino, first))
			model_remove_name(m, first, FSM_CHANGE_EXPIRE);
	}
	return 0;
}

static int model_limits(struct model *m, const struct cmd *op)
{
	model_tenant_create(m);
	model_touch(m);
	model_change(
	    m, FSM_CHANGE_ATTR, tally_bytes("", 0), tally_bytes("", 0));
	m->s.max_bytes[m->tenant] = op->limits.max[QUOTA_BYTES];
	m->s.max_entries[m->tenant] = op->limits.max[QUOTA_ENTRIES];
	return 0;
}

static int model_compare(struct model *m, const struct cmd *op)
{
	struct model_node *n = model_find(m, m->tenant, op->key);
	int err;

	if (op->compare.must_be_missing)
		return n ? TALLY_ECOMPARE : 0;
	if ((op->flags & CMD_F_MUST_EXIST) && !n)
		return TALLY_ECOMPARE;
	err = model_check_old(op, n);
	return err == TALLY_ENOKEY ? TALLY_ECOMPARE : err;
}

static int model_op(
    struct model *m, const struct cmd *op, struct cmd_result *r);

static int model_txn(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	struct cmd_txn t;
	struct cmd inner;
	bool met = true;
	int err = 0;

	RUN_MUST(cmd_txn_decode(op->txn.steps, &t) == 0);
	for (uint32_t i = 0; i < t.ncompare; i++) {
		RUN_MUST(cmd_decode(&t.ops, &inner) == 0);
		if (met && !err)
			err = model_op(m, &inner, NULL);
		if (err == TALLY_ECOMPARE) {
			met = false;
			err = 0;
		}
	}
	if (err)
		return err;
	if (!met && !op->txn.has_else)
		return TALLY_ECOMPARE;
	r->succeeded = met;
	m->saved = m->s;
	for (uint32_t i = 0; i < t.nthen + t.nelse && !err; i++) {
		struct cmd_result one = {0};

		RUN_MUST(cmd_decode(&t.ops, &inner) == 0);
		if ((i < t.nthen) != met || inner.type == CMD_GET)
			continue;
		err = inner.type == CMD_RENAME && inner.to.is_exchange
			  ? TALLY_ENOTSUP
			  : model_op(m, &inner, &one);
		if (err == TALLY_EQUOTA) {
			r->usage = one.usage;
			r->limit = one.limit;
			r->limited = one.limited;
		}
	}
	if (err)
		model_undo(m);
	return err;
}

static int model_execute(
    struct model *m, const struct cmd *op, struct cmd_result *r)
{
	switch ((int)op->type) { /* locks are not modeled */
	case CMD_SET:
	case CMD_BUMP:
	case CMD_APPEND:
	case CMD_WRITE_AT:
	case CMD_TRUNCATE:
		return model_value(m, op, r);
	case CMD_DELETE:
		return model_delete(m, op, r);
	case CMD_MKDIR:
	case CMD_SYMLINK:
	case CMD_MKNOD:
		return model_make(m, op, r);
	case CMD_RMDIR:
		return model_rmdir(m, op, r);
	case CMD_RENAME:
		return (op->to.is_exchange ? model_exchange : model_rename)(
		    m, op, r);
	case CMD_LINK:
		return model_link(m, op, r);
	case CMD_SETATTR:
		return model_setattr(m, op, r);
	case CMD_SETXATTR:
		return model_setxattr(m, op, r);
	case CMD_TXN:
		return model_txn(m, op, r);
	case CMD_EXPIRE:
		return model_expire(m, op, r);
	case CMD_TENANT_CREATE:
		return m->s.tenant_id[m->tenant]
			   ? TALLY_EEXIST
			   : model_limits(m, &(struct cmd){0});
	case CMD_LIMITS:
		return model_limits(m, op);
	case CMD_COMPARE:
		return model_compare(m, op);
	case CMD_HISTORY_LIMITS: /* no entry is affected */
		return 0;
	case CMD_GET:
		break;
	}
	ck_abort_msg("the model does not support this command");
}

/* Return true if the caller has a permission bit (4, 2 or 1) on n. NULL is a
 * directory without a record. */
static bool model_allows(
    const struct model *m, const struct model_node *n, unsigned bit)
{
	if (!n)
		return bit != 2;
	if (n->a.uid == m->caller.uid)
		return n->a.mode & bit * 0100;
	return n->a.mode & (n->a.gid == m->caller.gid ? bit * 010 : bit);
}

static bool model_may_search(const struct model *m, struct tally_bytes path)
{
	for (int i = 0; i < MODEL_NODES_MAX; i++) {
		const struct model_node *dir = &m->s.nodes[i];

		if (dir->used && dir->tenant == m->tenant &&
		    dir->a.kind == TALLY_KIND_DIR &&
		    tally_path_under(path, tally_bytes_str(dir->path)) &&
		    !model_allows(m, dir, 1))
			return false;
	}
	return true;
}

/* Rewrite op->key, which is relative to op->at, as a full path in buf. */
static int model_resolve(
    struct model *m, struct cmd *op, char buf[2 * TALLY_PATH_MAX])
{
	const struct model_node *n = model_next_name(m, op->at, NULL), *next;

	if (!n)
		return op->at ? TALLY_ESTALE : 0;
	while (m->caller.flags & CMD_CALLER_CHECK_MODES &&
	       !model_may_search(m, tally_bytes_str(n->path)) &&
	       (next = model_next_name(m, op->at, n)))
		n = next;
	(void)snprintf(buf, 2 * TALLY_PATH_MAX, "%s%s%.*s", n->path,
	    *n->path && op->key.len ? "/" : "", (int)op->key.len,
	    op->key.len ? (const char *)op->key.p : "");
	op->key = tally_bytes_str(buf);
	return 0;
}

static bool model_may_remove_links(struct model *m, const struct model_node *n)
{
	for (const struct model_node *o = NULL;
	     n && (o = model_next_name(m, n->a.ino, o));) {
		const struct tally_bytes path = tally_bytes_str(o->path);

		if (!model_may_search(m, path) ||
		    !model_allows(m,
			model_find(m, m->tenant,
			    tally_bytes(path.p, tally_path_parent(path))),
			2))
			return false;
	}
	return true;
}

/* File modes, for SET, BUMP, APPEND and DELETE. */
static int model_access(struct model *m, const struct cmd *op)
{
	const struct model_node *n = model_find(m, m->tenant, op->key), *dir;
	const bool deletes = op->type == CMD_DELETE;
	struct tally_bytes up = op->key;

	if (!model_may_search(m, op->key))
		return TALLY_EACCES;
	do
		up.len = tally_path_parent(up);
	while (up.len && !model_count(m, up));
	dir = model_find(m, m->tenant, up);
	if (!model_count(m, op->key)) {
		if (deletes || (op->flags & CMD_F_MUST_EXIST))
			return 0;
		if (model_below_value(m, op->key))
			return TALLY_ENOTDIR;
		return model_allows(m, dir, 2) ? 0 : TALLY_EACCES;
	}
	if (!deletes && (op->flags & CMD_F_CREATE_ONLY))
		return TALLY_EEXIST;
	if ((op->type == CMD_BUMP || (op->flags & CMD_F_OLD_VALUE)) &&
	    !model_allows(m, n, 4))
		return TALLY_EACCES;
	/* A time to live removes the entry later, under all its names. */
	if (op->ttl_ms &&
	    (op->type == CMD_BUMP ||
		(op->type == CMD_SET && !op->set.keeps_ttl)) &&
	    (!model_allows(m, dir, 2) || !model_may_remove_links(m, n)))
		return TALLY_EACCES;
	return model_allows(m, deletes ? dir : n, 2) ? 0 : TALLY_EACCES;
}

static int model_op(struct model *m, const struct cmd *op, struct cmd_result *r)
{
	char buf[2 * TALLY_PATH_MAX];
	struct cmd full = *op;
	int err = model_resolve(m, &full, buf);

	if (!err && op->at && !op->key.len &&
	    cmd_has(op->type, CMD_T_REMOVES) &&
	    model_next_name(m, op->at, NULL)->a.nlink > 1)
		err = TALLY_EINVAL;
	if (!err && op->at && !full.key.len && op->type != CMD_SETATTR &&
	    op->type != CMD_SETXATTR)
		err = TALLY_EINVAL;
	if (!err && (m->caller.flags & CMD_CALLER_CHECK_MODES))
		err = model_access(m, &full);
	return err ? err : model_execute(m, &full, r);
}

static bool model_expire_node(struct model *m, struct model_node *n)
{
	if (!n || !n->a.expires_at_ms ||
	    n->a.expires_at_ms > m->entry_ns / 1000000)
		return false;
	model_remove(m, n, FSM_CHANGE_EXPIRE);
	return true;
}

static void model_expire_path(struct model *m, struct tally_bytes path)
{
	struct model_node *first;

	do {
		first = NULL;
		for (int i = 0; path.len && i < MODEL_NODES_MAX; i++)
			if (model_is_below(m, i, path) &&
			    (!first ||
				strcmp(m->s.nodes[i].path, first->path) < 0))
				first = &m->s.nodes[i];
	} while (model_expire_node(m, first));
	for (; path.len; path.len = tally_path_parent(path))
		(void)model_expire_node(m, model_find(m, m->tenant, path));
}

/* No command sees an expired entry. */
static void model_expire_targets(struct model *m, struct cmd op)
{
	char buf[2 * TALLY_PATH_MAX];
	struct cmd_txn t;

	if (op.type == CMD_TXN) {
		RUN_MUST(cmd_txn_decode(op.txn.steps, &t) == 0);
		while (cmd_decode(&t.ops, &op) == 0)
			model_expire_targets(m, op);
		return;
	}
	if (cmd_has(op.type, CMD_T_PATH) && !model_resolve(m, &op, buf))
		model_expire_path(m, op.key);
	if (cmd_has(op.type, CMD_T_TARGET))
		model_expire_path(m, op.to.key);
}

static struct model_idem *model_idem_slot(
    struct model *m, const struct cmd *op, uint8_t request[32])
{
	struct model_idem *unused = NULL;
	struct cmd same = *op;
	struct tally_buf b;

	/* Another node may put the same user in other groups. */
	same.caller = (struct cmd_caller){.uid = op->caller.uid};
	tally_buf_init(&b, 1 << 20);
	cmd_encode(&same, &b);
	(void)crypto_generichash(request, 32, b.p, b.len, NULL, 0);
	tally_buf_fini(&b);
	for (int i = 0; i < MODEL_IDEM_MAX; i++) {
		struct model_idem *slot = &m->idem[i];

		if (!slot->used)
			unused = slot;
		else if (slot->tenant == m->tenant &&
			 slot->uid == op->caller.uid &&
			 tally_bytes_eq(tally_bytes_str(slot->key), op->idem))
			return slot;
	}
	RUN_MUST_MSG(unused, "the model is full");
	return unused;
}

void model_run(struct model *m, const struct cmd *op, int64_t entry_ns,
    struct cmd_result *r)
{
	uint8_t tenant = op->tenant.len ? model_tenant(op->tenant) : 2;
	struct model_idem *slot = NULL;
	uint8_t request[32];

	*r = (struct cmd_result){0};
	m->entry_ns = entry_ns;
	m->now_ns = entry_ns > m->s.clock_ns ? entry_ns : m->s.clock_ns + 1;
	m->file_time_ns = m->now_ns;
	if (m->s.clock_ns - entry_ns > 60000000000)
		m->file_time_ns = entry_ns + m->nth;
	m->op_revision = 0;
	m->tenant = tenant;
	tally_buf_reset(&m->changes);
	if (tenant == 1 && !m->s.tenant_id[1] &&
	    op->type != CMD_TENANT_CREATE) {
		*r = (struct cmd_result){
		    .err = TALLY_ENOTENANT, .revision = m->s.revision};
		return;
	}
	if (op->idem.len)
		slot = model_idem_slot(m, op, request);
	if (slot && slot->used) {
		*r = slot->r;
		if (memcmp(slot->request, request, sizeof(request)) != 0)
			*r = (struct cmd_result){
			    .err = TALLY_EINVAL, .revision = m->s.revision};
		return;
	}
	m->caller = op->caller;
	model_expire_targets(m, *op);
	m->op_revision = 0;
	m->changes_start = m->changes.len;
	r->err = model_op(m, op, r);
	r->changed = m->op_revision != 0;
	r->revision = m->s.revision;
	if (!slot)
		return;
	m->s.clock_ns = m->now_ns;
	*slot = (struct model_idem){
	    .used = true, .tenant = tenant, .uid = op->caller.uid, .r = *r};
	memcpy(slot->key, op->idem.p, op->idem.len);
	memcpy(slot->request, request, sizeof(request));
}
