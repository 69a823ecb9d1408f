// SPDX-License-Identifier: Apache-2.0
/* Creation of entries and of their missing parent directories.
 *
 * An implicit directory normally has no record and belongs to root. For an
 * ordinary user it is stored, so that it has an owner, and marked is_automatic,
 * so that it still disappears with its last key. So is root's, if a umask or a
 * set-group-ID directory gives it another mode or group. */
#include <config.h>

#include <sys/stat.h>

#include "fsm/fsm_priv.h"
#include "fsm/query.h"

/* The missing ancestors of a path. */
struct parents {
	struct tally_attr base; /* the deepest ancestor that exists */
	size_t base_len;        /* length of its path */
	uint64_t count;
	uint64_t bytes; /* what they would add to the tenant's usage */
};

void fsm_parent_mode(const struct cmd_caller *caller, struct entry *e)
{
	e->mode = caller->parent_mode ? caller->parent_mode & 0777
				      : FSM_IMPLICIT_MODE;
	/* Dumps and watches rely on it that every user can read a directory
	 * that disappears by itself. */
	e->is_automatic = (e->mode & FSM_IMPLICIT_MODE) == FSM_IMPLICIT_MODE;
}

bool fsm_stores_parents(const struct cmd_caller *caller, bool inherits_group)
{
	if (caller->flags & CMD_CALLER_OWNS_PARENTS)
		return true;
	if (!caller->parent_mode)
		return false;
	return inherits_group || caller->parent_mode != FSM_IMPLICIT_MODE;
}

bool fsm_owns_parent(const struct cmd_caller *caller, struct tally_bytes dir)
{
	/* Unless "DIR/" is within the prefix, other API keys share it. */
	return dir.len + 1 >= caller->prefix.len;
}

static int parents_find(
    struct fsm_ctx *c, struct tally_bytes path, struct parents *out)
{
	const struct query_scope s = fsm_query_scope(c);

	*out = (struct parents){0};
	if (!fsm_stores_parents(&c->caller, true))
		return 0;
	for (;;) {
		int err;

		out->base_len = path.len = tally_path_parent(path);
		err = query_stat(c->txn, &s, path, &out->base);
		if (!err &&
		    !fsm_stores_parents(&c->caller, out->base.mode & S_ISGID))
			*out = (struct parents){0};
		if (err != TALLY_ENOTFOUND)
			return err;
		if (!fsm_owns_parent(&c->caller, path))
			continue;
		out->count++;
		out->bytes += path.len;
	}
}

/* Check the budget for the ancestors and for the further effect e. */
static int parents_afford(
    struct fsm_ctx *c, const struct parents *p, struct cmd_effect e)
{
	const uint64_t keys = p->bytes + p->count * ENTRY_KEY_HEAD_LEN;

	e.writes += effect_of_put(keys, p->count * ENTRY_HEAD_LEN);
	e.grows += keys + p->count * ENTRY_HEAD_LEN;
	return fsm_afford(c, e);
}

/* Apply the rule for set-group-ID directories (inode(7)). */
static void parents_inherit(const struct parents *p, struct entry *e)
{
	if (!(p->base.mode & S_ISGID))
		return;
	e->gid = p->base.gid;
	if (e->kind == TALLY_KIND_DIR)
		e->mode |= S_ISGID;
}

static int parents_store(struct fsm_ctx *c, const struct cmd *op,
    struct tally_bytes path, const struct parents *p)
{
	const struct fsm_entry none = {0};
	int err = 0;

	for (size_t len = p->base_len + 1; !err && len < path.len; len++) {
		const struct tally_bytes dir = tally_bytes(path.p, len);
		struct cmd_result unused;
		struct entry e;

		if (path.p[len] != '/' || !fsm_owns_parent(&c->caller, dir))
			continue;
		fsm_entry_init(c, op, TALLY_KIND_DIR, &e);
		fsm_parent_mode(&c->caller, &e);
		e.expires_at_ms = 0;
		parents_inherit(p, &e);
		err = fsm_store(c, dir, &none, &e, FSM_CHANGE_MKDIR, &unused);
	}
	return err;
}

int fsm_check_new_name(struct fsm_ctx *c, const struct cmd *op)
{
	bool children = false;
	struct fsm_entry cur;
	int err = fsm_load(c, op->key, &cur);

	if (!err)
		err = fsm_check_parents(c, op->parent, op->key);
	if (!err)
		err = fsm_has_children(c, op->key, &children);
	return !err && (cur.exists || children) ? TALLY_EEXIST : err;
}

int fsm_create(struct fsm_ctx *c, const struct cmd *op, struct entry *e,
    enum fsm_change_kind kind, struct cmd_result *r)
{
	const uint64_t key_len = ENTRY_KEY_HEAD_LEN + op->key.len;
	const uint64_t len = entry_len(e);
	const struct cmd_effect own = {
	    effect_of_put(key_len, len) + fsm_links_effect(e, e).writes,
	    key_len + len};
	const struct fsm_entry none = {0};
	struct parents p;
	int err = parents_find(c, op->key, &p);

	if (err)
		return err;
	if (!e->links)
		parents_inherit(&p, e);
	err = fsm_check_privilege(c, e);
	if (!err)
		err = p.count ? parents_afford(c, &p, own) : fsm_afford(c, own);
	if (!err && p.count)
		err = fsm_check_growth(
		    c, p.bytes + entry_charge(op->key.len, e), p.count + 1, r);
	if (!err && p.count)
		err = parents_store(c, op, op->key, &p);
	return err ? err : fsm_store(c, op->key, &none, e, kind, r);
}

int fsm_create_target_parents(struct fsm_ctx *c, const struct cmd *op,
    uint64_t more_bytes, struct cmd_result *r)
{
	struct parents p;
	int err;

	tally_assert(cmd_has(op->type, CMD_T_TARGET));
	err = parents_find(c, op->to.key, &p);
	if (err || !p.count)
		return err;
	err = parents_afford(c, &p, (struct cmd_effect){.grows = more_bytes});
	if (!err)
		err = fsm_check_growth(c, p.bytes + more_bytes, p.count, r);
	return err ? err : parents_store(c, op, op->to.key, &p);
}

int fsm_remove_and_prune(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, enum fsm_change_kind kind)
{
	int err = fsm_remove(c, path, cur, kind);

	while (!err && (path.len = tally_path_parent(path))) {
		struct fsm_entry dir;
		bool children;

		err = fsm_load(c, path, &dir);
		if (err || !dir.exists)
			continue;
		if (!dir.e.is_automatic)
			break;
		err = fsm_has_children(c, path, &children);
		if (err || children)
			break;
		err = fsm_remove(c, path, &dir, FSM_CHANGE_RMDIR);
	}
	return err;
}
