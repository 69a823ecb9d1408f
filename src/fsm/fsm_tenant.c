// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>

#include "wire/path.h"

/* Tenant records (see doc/FORMAT.md), their limits, and clearing a tenant. */
enum {
	TENANT_VERSION = 2,
	TENANT_1_LEN = 24,
	TENANT_LEN = 8 + 8 * QUOTAS + 24,
};

static const int64_t TENANT_EVENTS_NS = 86400 * INT64_C(1000000000);

static struct tally_bytes tenant_encode(
    const struct fsm_tenant *t, uint8_t rec[TENANT_LEN])
{
	uint64_t more = t->events | (uint64_t)t->events_ns | t->ended;
	uint8_t *p = rec + 8;

	for (int i = 0; i < QUOTAS; i++, p += 8) {
		put_le64(p, t->max[i]);
		more |= i > QUOTA_ENTRIES ? t->max[i] : 0;
	}
	put_le64(p, t->events);
	put_le64(p + 8, (uint64_t)t->events_ns);
	put_le64(p + 16, t->ended);
	put_le32(rec, more ? TENANT_VERSION : 1);
	put_le32(rec + 4, t->id);
	return tally_bytes(rec, more ? TENANT_LEN : TENANT_1_LEN);
}

int fsm_tenant_decode(struct tally_bytes rec, struct fsm_tenant *out)
{
	struct tally_reader r = tally_reader(rec.p, rec.len);
	struct fsm_tenant t = {0};
	const uint32_t version = rd_le32(&r);
	const int n = version == 1 ? QUOTA_ENTRIES + 1 : QUOTAS;

	if (!r.bad && rec.p[0] > TENANT_VERSION)
		return TALLY_EVERSION;
	t.id = rd_le32(&r);
	for (int i = 0; i < n; i++)
		t.max[i] = rd_le64(&r);
	if (version == TENANT_VERSION) {
		t.events = rd_le64(&r);
		t.events_ns = (int64_t)rd_le64(&r);
		t.ended = rd_le64(&r);
	}
	if (r.bad || r.left || version == 0 || version > TENANT_VERSION)
		return TALLY_ECORRUPT;
	*out = t;
	return 0;
}

int fsm_tenant_get(struct fsm_ctx *c, struct tally_bytes name)
{
	struct tally_bytes rec;
	int err = tally_path_check_tenant(name);

	if (err)
		return err;
	c->tenant_name = name;
	err = store_get(c->txn, STORE_TENANT, name, &rec);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return fsm_tenant_decode(rec, &c->tenant);
}

static int tenant_put(struct fsm_ctx *c, struct tally_bytes old)
{
	uint8_t rec[TENANT_LEN];

	return store_put(c->txn, STORE_TENANT, c->tenant_name,
	    tenant_encode(&c->tenant, rec), old);
}

int fsm_tenant_create(struct fsm_ctx *c)
{
	struct store_state *st = store_state(c->txn);

	if (c->tenant.id)
		return 0;
	if (st->next_tenant > FSM_TENANTS_MAX)
		return TALLY_EQUOTA;
	c->tenant.id = st->next_tenant++;
	return tenant_put(c, tally_bytes(NULL, 0));
}

int fsm_tenant_update(struct fsm_ctx *c)
{
	struct tally_bytes old;
	int err = store_get(c->txn, STORE_TENANT, c->tenant_name, &old);

	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_EINTERNAL : err;
	return tenant_put(c, old);
}

/* --- limits */

/* Record new limits as an attribute change of the root. Every revision needs a
 * change record, or watchers would conclude that they had missed it. */
static int tenant_change(struct fsm_ctx *c)
{
	const struct tally_bytes root = {NULL, 0};
	struct fsm_entry node;
	int err = fsm_load(c, root, &node);

	if (err)
		return err;
	if (!node.exists)
		node.e = (struct entry){
		    .ino = fsm_implicit_ino(c->space, c->tenant.id, root),
		    .version = 1};
	return fsm_change_put(c, FSM_CHANGE_ATTR, root, root, &node.e);
}

/* Set the limits listed in op->value, or without a list the byte and entry
 * limits. */
static int tenant_set(struct fsm_tenant *t, const struct cmd *op)
{
	struct tally_reader r = tally_reader(op->value.p, op->value.len);

	if (!op->value.len && !(op->flags & CMD_F_REMOVE)) {
		t->max[QUOTA_BYTES] = op->limit_bytes;
		t->max[QUOTA_ENTRIES] = op->limit_entries;
	}
	while (r.left) {
		uint8_t which = rd_u8(&r);
		uint64_t max = rd_le64(&r);

		if (r.bad || which >= QUOTAS)
			return TALLY_EINVAL;
		t->max[which] = max;
	}
	return 0;
}

int fsm_op_limits(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_tenant t = c->tenant;
	int err = tenant_set(&t, op);

	(void)r;
	if (!err)
		err = fsm_tenant_create(c);
	if (!err)
		err = fsm_touch(c);
	if (err)
		return err;
	t.id = c->tenant.id;
	if (op->flags & CMD_F_REMOVE)
		t.ended = c->revision;
	c->tenant = t;
	err = tenant_change(c);
	return err ? err : fsm_tenant_update(c);
}

/* --- event and subscriber quotas */

int fsm_tenant_events(struct fsm_ctx *c, uint64_t n, struct cmd_result *r)
{
	struct fsm_tenant *t = &c->tenant;
	const uint64_t max = t->max[QUOTA_EVENTS];

	if (c->now_ns - t->events_ns >= TENANT_EVENTS_NS) {
		t->events_ns = c->now_ns;
		t->events = 0;
	}
	if (max && t->events + n > max) {
		r->usage = t->events;
		r->limit = max;
		r->limited = QUOTA_EVENTS;
		return TALLY_EQUOTA;
	}
	t->events += n;
	return 0;
}

/* Store one node's subscriber count under TENANT/NODE. The entry expires unless
 * the node refreshes it. */
int fsm_op_slots(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const struct query_scope all = fsm_query_scope(c);
	const struct tally_bytes tenant = {
	    op->key.p, tally_path_parent(op->key)};
	struct cmd set = *op;
	uint64_t sum = 0, was = 0;
	uint8_t value[8];
	struct fsm_entry cur;
	int err = tenant.len ? fsm_load(c, op->key, &cur) : TALLY_EINVAL;

	if (!err)
		err = query_slots(c->txn, &all, tenant, &sum);
	if (err)
		return err;
	if (cur.exists && cur.e.value.len == sizeof(value))
		was = get_le64(cur.e.value.p);
	if (op->size > was && op->limit_entries &&
	    sum - was + op->size > op->limit_entries) {
		r->usage = sum;
		r->limit = op->limit_entries;
		r->limited = QUOTA_SUBSCRIBERS;
		return TALLY_EQUOTA;
	}
	if (!op->size)
		return fsm_op_delete(c, op, r);
	put_le64(value, op->size);
	set.value = tally_bytes(value, sizeof(value));
	return fsm_op_set(c, &set, r);
}

/* --- clearing a tenant */

/* Find the first entry after the root. The root is retained because it holds
 * the floor for event positions. */
static int tenant_first(
    struct fsm_ctx *c, uint8_t buf[TALLY_PATH_MAX], struct tally_bytes *out)
{
	uint8_t low[ENTRY_KEY_MAX + 1];
	struct tally_bytes key;
	struct store_iter *it;
	int err = store_iter_open(c->txn, STORE_ENTRY, &it);

	if (err)
		return err;
	key = entry_key(low, c->space, c->tenant.id, tally_bytes(NULL, 0));
	low[key.len] = 1;
	err = store_iter_seek(it, tally_bytes(low, key.len + 1), &key, NULL);
	if (!err && memcmp(key.p, low, ENTRY_KEY_HEAD_LEN) != 0)
		err = TALLY_ENOTFOUND;
	if (!err) {
		*out = entry_key_path(key);
		memcpy(buf, out->p, out->len);
		out->p = buf;
	}
	store_iter_close(it);
	return err;
}

static int tenant_clear_one(struct fsm_ctx *c, const struct cmd *op)
{
	uint8_t buf[TALLY_PATH_MAX];
	struct cmd removal = *op;
	struct cmd_result unused = {0};
	struct fsm_entry cur;
	int err = tenant_first(c, buf, &removal.key);

	if (err)
		return err;
	if (c->space == TALLY_SPACE_EVENTS)
		return fsm_delete_topic(c, &removal, &unused);
	err = fsm_load(c, removal.key, &cur);
	return err ? err : fsm_remove(c, removal.key, &cur, FSM_CHANGE_DELETE);
}

/* A directory that is removed before its contents becomes implicit. A topic can
 * be very large, so it ends the batch. */
static int tenant_clear(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	static const enum tally_space spaces[] = {TALLY_SPACE_KEYS,
	    TALLY_SPACE_CACHE, TALLY_SPACE_BLOBS, TALLY_SPACE_EVENTS};
	int err = 0;

	r->has_number = true;
	for (size_t i = 0; i < sizeof(spaces) / sizeof(spaces[0]); i++) {
		c->space = spaces[i];
		while (!err && c->tenant.id && r->number < op->number &&
		       !fsm_is_spent(c->fsm)) {
			err = tenant_clear_one(c, op);
			r->number += !err;
			if (!err && c->space == TALLY_SPACE_EVENTS)
				return 0;
		}
		if (err && err != TALLY_ENOTFOUND)
			return err;
		err = 0;
	}
	return 0;
}

/* See history_window_narrow. An empty tenant may have a history too. */
int fsm_op_clear(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct history_account *a = &c->fsm->history.account;
	int err = tenant_clear(c, op, r);

	if (err || !c->tenant.id || (err = fsm_history_select(c, c->tenant.id)))
		return err;
	a->last_clear = store_state(c->txn)->revision;
	a->first_clear = a->first_clear ? a->first_clear : a->last_clear;
	c->fsm->history.is_account_dirty = true;
	return 0;
}
