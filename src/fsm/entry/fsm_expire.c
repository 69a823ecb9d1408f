// SPDX-License-Identifier: Apache-2.0
/* Removal of expired entries and cache eviction. The leader sweeps in bounded
 * batches, so a command may have to remove its own expired targets first. */
#include <config.h>

#include <string.h>

#include "base/clock.h"
#include "fsm/fsm_priv.h"

enum { EXPIRE_CHILDREN_MAX = 10000 }; /* removed for one path */

/* Switch c to the namespace and tenant of an expiry index key, and copy its
 * path to buf. */
static int expire_follow(struct fsm_ctx *c, struct tally_bytes key,
    uint8_t *buf, struct tally_bytes *out_path)
{
	uint32_t tenant = get_be32(key.p + 9);
	int err;

	c->space = (enum tally_space)key.p[8];
	*out_path = entry_key_path(tally_bytes(key.p + 8, key.len - 8));
	memcpy(buf, out_path->p, out_path->len);
	out_path->p = buf;
	if (tenant == c->tenant.id)
		return 0;
	err = fsm_usage_flush(c);
	c->usage_loaded = false;
	c->tenant = (struct fsm_tenant){.id = tenant};
	return err;
}

/* Select the first entry in the part of the index that starts at low, if it
 * expires by by_ms. */
static int expire_first(struct fsm_ctx *c, uint64_t low, int64_t by_ms,
    uint8_t *buf, struct tally_bytes *out_path)
{
	struct tally_bytes key, value;
	const uint8_t from = (uint8_t)(low >> 56);
	int err = store_seek(
	    c->txn, STORE_EXPIRY, tally_bytes(&from, 1), 0, &key, &value);

	if (!err &&
	    (key.len < 8 + ENTRY_KEY_HEAD_LEN || key.len > 8 + ENTRY_KEY_MAX))
		err = TALLY_ECORRUPT;
	if (!err && ((get_be64(key.p) & FSM_EXPIRY_CACHE) != low ||
			(int64_t)(get_be64(key.p) & ~FSM_EXPIRY_CACHE) > by_ms))
		err = TALLY_ENOTFOUND;
	if (!err)
		err = expire_follow(c, key, buf, out_path);
	return err;
}

static int expire_due(
    struct fsm_ctx *c, uint8_t *buf, struct tally_bytes *out_path)
{
	const int64_t now_ms = c->entry_ns / NS_PER_MS;
	int err = expire_first(c, 0, now_ms, buf, out_path);

	return err == TALLY_ENOTFOUND
		   ? expire_first(c, FSM_EXPIRY_CACHE, now_ms, buf, out_path)
		   : err;
}

/* All names of a file expire together. One by one, each removal would rewrite
 * the remaining ones. */
static int expire_names(struct fsm_ctx *c, uint64_t ino)
{
	struct tally_buf copy = tally_buf(SIZE_MAX);
	struct tally_bytes names, key;
	int err = query_names(c->txn, ino, &names);

	if (err || !names.len)
		return err ? err : TALLY_ECORRUPT;
	tally_buf_put(&copy, names.p, names.len);
	names = tally_buf_bytes(&copy);
	c->defers_links = true;
	for (err = copy.err; !err && entry_names_take(&names, &key);) {
		const struct tally_bytes path = entry_key_path(key);
		struct fsm_entry cur;

		err = fsm_load(c, path, &cur);
		if (!err && (!cur.exists || cur.e.ino != ino))
			err = TALLY_ECORRUPT;
		if (!err)
			err = fsm_remove_and_prune(
			    c, path, &cur, FSM_CHANGE_EXPIRE);
	}
	c->defers_links = false;
	tally_buf_fini(&copy);
	return err;
}

/* Remove an entry that the expiry index has selected. A directory that still
 * has entries leaves the index instead, and is removed with the last one. */
static int expire_entry(struct fsm_ctx *c, struct tally_bytes path)
{
	bool has_children = false;
	struct cmd_result unused;
	struct fsm_entry cur;
	struct entry e;
	int err = fsm_load(c, path, &cur);

	if (!err && !cur.exists)
		err = TALLY_ECORRUPT; /* index without its entry */
	if (err)
		return err;
	if (c->space == TALLY_SPACE_EVENTS)
		return fsm_event_expire(c, path);
	if (cur.e.links)
		return expire_names(c, cur.e.ino);
	if (cur.e.kind == TALLY_KIND_DIR && path.len)
		err = fsm_has_children(c, path, &has_children);
	if (err || !has_children)
		return err ? err
			   : fsm_remove_and_prune(
				 c, path, &cur, FSM_CHANGE_EXPIRE);
	e = cur.e;
	e.expires_at_ms = 0;
	e.is_automatic = true;
	return fsm_store(c, path, &cur, &e, FSM_CHANGE_ATTR, &unused);
}

/* Count the tenants that have entries in the cache. */
static int evict_count_tenants(struct fsm_ctx *c, uint64_t *out)
{
	const uint32_t end = store_state(c->txn)->next_tenant;
	struct fsm_usage usage;
	int err = 0;

	*out = 0;
	for (uint32_t id = FSM_USAGE_CACHE + 1; !err && id < end; id++) {
		err = fsm_usage_get(c->txn, id, &usage);
		*out += usage.used[QUOTA_CACHE] > 0;
	}
	return err;
}

/* A position in the expiry index. */
struct evict_cursor {
	uint8_t key[8 + ENTRY_KEY_MAX];
	size_t len;
};

/* Advance to the next cache entry of a tenant that has more than share bytes in
 * the cache. */
static int evict_next(
    struct fsm_ctx *c, uint64_t share, struct evict_cursor *at)
{
	uint32_t spared =
	    FSM_USAGE_CACHE; /* the last tenant that was skipped */
	struct tally_bytes key, value;
	struct fsm_usage usage;
	struct store_iter *it;
	int err = store_iter_open(c->txn, STORE_EXPIRY, &it);

	if (err)
		return err;
	err = store_iter_seek(it, tally_bytes(at->key, at->len), &key, &value);
	for (; !err; err = store_iter_next(it, &key, &value)) {
		if (key.len < 8 + ENTRY_KEY_HEAD_LEN ||
		    key.len > sizeof(at->key)) {
			err = TALLY_ECORRUPT;
			break;
		}
		if (get_be32(key.p + 9) == spared)
			continue;
		spared = get_be32(key.p + 9);
		err = fsm_usage_get(c->txn, spared, &usage);
		if (err || usage.used[QUOTA_CACHE] > share) {
			memcpy(at->key, key.p, at->len = key.len);
			break;
		}
	}
	store_iter_close(it);
	return err;
}

/* Shrink the cache to the requested size, in order of expiry. Tenants that use
 * no more than an equal share of that size lose nothing. */
static int expire_evict(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct evict_cursor at = {{(uint8_t)(FSM_EXPIRY_CACHE >> 56)}, 1};
	uint8_t buf[TALLY_PATH_MAX];
	struct tally_bytes path;
	uint64_t tenants, bytes;
	int err = evict_count_tenants(c, &tenants);

	r->has_number = true;
	while (!err && tenants && r->number < op->expire.max_entries &&
	       !fsm_is_spent(c->fsm)) {
		err = fsm_usage_flush(c);
		if (!err)
			err = fsm_cache_bytes(c->txn, &bytes);
		if (err || bytes <= op->expire.cache_bytes)
			break;
		err = evict_next(c, op->expire.cache_bytes / tenants, &at);
		if (!err)
			err = expire_follow(
			    c, tally_bytes(at.key, at.len), buf, &path);
		if (!err)
			err = expire_entry(c, path);
		r->number += !err;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int fsm_op_expire(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	uint8_t buf[TALLY_PATH_MAX];
	struct tally_bytes path;
	int err;

	if (op->space == TALLY_SPACE_CACHE)
		return expire_evict(c, op, r);
	r->has_number = true;
	while (r->number < op->expire.max_entries && !fsm_is_spent(c->fsm)) {
		err = expire_due(c, buf, &path);
		if (err)
			return err == TALLY_ENOTFOUND ? 0 : err;
		err = expire_entry(c, path);
		if (err)
			return err;
		r->number++;
	}
	return 0;
}

static bool refers_to_directory(const struct cmd *op)
{
	if (cmd_is_relative(op) || op->parent || op->type == CMD_RMDIR)
		return true;
	return cmd_has(op->type, CMD_T_TARGET) && op->to.parent;
}

/* Remove the entry at path if it has expired, or return TALLY_ENOTFOUND. */
static int expire_one(
    struct fsm_ctx *c, const struct cmd *op, struct tally_bytes path)
{
	struct fsm_entry cur;
	int err = fsm_load(c, path, &cur);

	if (err)
		return err;
	if (!cur.exists || !entry_is_expired(&cur.e, c->entry_ns / NS_PER_MS))
		return TALLY_ENOTFOUND;
	if (fsm_is_spent(c->fsm))
		return TALLY_EBUSY;
	/* Do not prune a directory that the command refers to. */
	if (refers_to_directory(op))
		return fsm_remove(c, path, &cur, FSM_CHANGE_EXPIRE);
	return fsm_remove_and_prune(c, path, &cur, FSM_CHANGE_EXPIRE);
}

/* Remove expired entries below dir up to the first live one, so that a
 * directory that is listed as empty is empty. */
static int expire_children(
    struct fsm_ctx *c, const struct cmd *op, struct tally_bytes dir)
{
	uint8_t buf[TALLY_PATH_MAX];
	struct tally_bytes child;
	int err = 0;

	for (int i = 0; !err && i < EXPIRE_CHILDREN_MAX; i++) {
		err = fsm_first_child(c, dir, &child);
		if (err)
			break;
		memcpy(buf, child.p, child.len);
		err = expire_one(c, op, tally_bytes(buf, child.len));
	}
	return err;
}

/* The command itself reports other errors, such as a bad path. */
static bool expire_is_failure(int err)
{
	return err == TALLY_EBUSY || fsm_is_local(err);
}

static int expire_path(struct fsm_ctx *c, const struct cmd *op, uint64_t at,
    struct tally_bytes path)
{
	const struct query_scope s = fsm_query_scope(c);
	uint8_t buf[TALLY_PATH_MAX];
	int err = query_resolve(c->txn, &s, at, buf, &path);

	if (!err && !tally_path_check(path)) {
		err = expire_children(c, op, path);
		for (; path.len && !expire_is_failure(err);
		     path.len = tally_path_parent(path))
			err = expire_one(c, op, path);
	}
	return expire_is_failure(err) ? err : 0;
}

static int expire_txn_targets(struct fsm_ctx *c, struct tally_bytes value)
{
	struct cmd_txn txn;
	struct cmd op;
	int err = cmd_txn_decode(value, &txn);

	while (!err && txn.ops.left) {
		err = cmd_txn_next(&txn.ops, &op);
		if (!err)
			err = fsm_expire_targets(c, &op);
	}
	return err;
}

int fsm_expire_targets(struct fsm_ctx *c, const struct cmd *op)
{
	int err;

	if (c->space == TALLY_SPACE_EVENTS)
		return 0;
	if (op->type == CMD_TXN) {
		err = cmd_txn_check(op->txn.steps);
		return err ? err : expire_txn_targets(c, op->txn.steps);
	}
	if (!cmd_has(op->type, CMD_T_PATH))
		return 0;
	err = expire_path(c, op, op->at, op->key);
	if (!err && cmd_has(op->type, CMD_T_TARGET))
		err = expire_path(c, op, op->to.at, op->to.key);
	return err;
}
