// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fsm/fsm_priv.h"

#include "wire/record/api_key.h"
#include "wire/path.h"

/* Tenant records (see doc/dev/FORMAT.md), their creation and their limits. */
enum {
	TENANT_VERSION = 5,
	TENANT_1_LEN = 24,
	TENANT_2_LEN = 8 + 8 * QUOTA_CHURN + 24,
	TENANT_3_LEN = TENANT_2_LEN + 17,
	TENANT_4_LEN = TENANT_3_LEN + 8,
};
static_assert(
    TENANT_RECORD_MAX == TENANT_4_LEN + 8, "version 5 is the longest");

enum { BYTES_PER_ENTRY = 64, ENTRIES_EXTRA = 16384 };

static const int64_t TENANT_EVENTS_NS = 86400 * INT64_C(1000000000);

bool tenant_is_internal(struct tally_bytes name)
{
	return tally_bytes_eq(name, tally_bytes_str(KEY_STORE_TENANT)) ||
	       tally_bytes_eq(name, tally_bytes_str(SUBSCRIBERS_TENANT));
}

bool tenant_is_built_in(struct tally_bytes name)
{
	return tally_tenant_is_default(name) || tenant_is_internal(name);
}

/* Use the lowest version that can hold t. */
struct tally_bytes fsm_tenant_encode(
    const struct fsm_tenant *t, uint8_t rec[TENANT_RECORD_MAX])
{
	static const size_t lengths[] = {0, TENANT_1_LEN, TENANT_2_LEN,
	    TENANT_3_LEN, TENANT_4_LEN, TENANT_RECORD_MAX};
	uint64_t more = t->events | (uint64_t)t->events_ns | t->ended;
	uint8_t *p = rec + 8;
	uint32_t version;

	for (int i = 0; i < QUOTA_CHURN; i++, p += 8) {
		put_le64(p, t->max[i]);
		more |= i > QUOTA_ENTRIES ? t->max[i] : 0;
	}
	put_le64(p, t->events);
	put_le64(p + 8, (uint64_t)t->events_ns);
	put_le64(p + 16, t->ended);
	put_le64(p + 24, t->created);
	put_le64(p + 32, (uint64_t)t->created_ns);
	p[40] = t->is_deleting;
	put_le64(p + 41, (uint64_t)t->origin);
	put_le64(p + 49, t->max[QUOTA_CHURN]);
	if (t->max[QUOTA_CHURN])
		version = 5;
	else if (t->origin)
		version = 4;
	else if (t->created || t->is_deleting)
		version = 3;
	else if (more)
		version = 2;
	else
		version = 1;
	put_le32(rec, version);
	put_le32(rec + 4, t->id);
	return tally_bytes(rec, lengths[version]);
}

int fsm_tenant_decode(struct tally_bytes rec, struct fsm_tenant *out)
{
	struct tally_reader r = tally_reader(rec.p, rec.len);
	struct fsm_tenant t = {0};
	const uint32_t version = rd_le32(&r);
	const int n = version == 1 ? QUOTA_ENTRIES + 1 : QUOTA_CHURN;

	if (!r.bad && rec.p[0] > TENANT_VERSION)
		return TALLY_EVERSION;
	t.id = rd_le32(&r);
	for (int i = 0; i < n; i++)
		t.max[i] = rd_le64(&r);
	if (version >= 2) {
		t.events = rd_le64(&r);
		t.events_ns = (int64_t)rd_le64(&r);
		t.ended = rd_le64(&r);
	}
	if (version >= 3) {
		t.created = rd_le64(&r);
		t.created_ns = (int64_t)rd_le64(&r);
		t.is_deleting = rd_u8(&r);
	}
	if (version >= 4)
		t.origin = (int64_t)rd_le64(&r);
	if (version >= 5)
		t.max[QUOTA_CHURN] = rd_le64(&r);
	if (r.bad || r.left || version == 0 || version > TENANT_VERSION)
		return TALLY_ECORRUPT;
	*out = t;
	return 0;
}

/* --- queries */

int tenant_get(
    struct store_txn *t, struct tally_bytes name, struct fsm_tenant *out)
{
	struct tally_bytes rec;
	int err = tally_path_check_tenant(name);

	*out = (struct fsm_tenant){0};
	if (!err)
		err = store_get(t, STORE_TENANT, name, &rec);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return fsm_tenant_decode(rec, out);
}

int tenant_get_active(
    struct store_txn *t, struct tally_bytes name, struct fsm_tenant *out)
{
	const int err = tenant_get(t, name, out);

	if (err || (out->id ? !out->is_deleting : tenant_is_built_in(name)))
		return err;
	*out = (struct fsm_tenant){0};
	return TALLY_ENOTENANT;
}

int tenant_each(struct store_txn *t, struct tally_bytes after,
    tenant_fn on_tenant, void *arg)
{
	struct tally_bytes name, value;
	struct fsm_tenant tenant;
	struct store_iter *it;
	int stop = 0, err = store_iter_open(t, STORE_TENANT, &it);

	if (err)
		return err;
	err = after.len ? store_iter_seek(it, after, &name, &value)
			: store_iter_first(it, &name, &value);
	while (!err && !(err = fsm_tenant_decode(value, &tenant)) &&
	       (tally_bytes_eq(name, after) ||
		   !(stop = on_tenant(name, &tenant, arg))))
		err = store_iter_next(it, &name, &value);
	store_iter_close(it);
	return stop || err == TALLY_ENOTFOUND ? stop : err;
}

int tenant_last_deletion(
    struct store_txn *t, uint64_t *out_revision, int64_t *out_ns)
{
	uint64_t time_ns = 0;
	int err = fsm_counter_get(
	    t, FSM_COUNT_DELETED, FSM_DELETED_REVISION, out_revision);

	if (!err)
		err = fsm_counter_get(
		    t, FSM_COUNT_DELETED, FSM_DELETED_TIME, &time_ns);
	*out_ns = (int64_t)time_ns;
	return err;
}

/* --- the tenant of a command */

struct tally_bytes fsm_tenant_key(uint8_t buf[FSM_MOVED_KEY_LEN], uint32_t id)
{
	return entry_key(buf, 0, id, tally_bytes(NULL, 0));
}

int fsm_tenant_get(struct fsm_ctx *c, struct tally_bytes name)
{
	c->tenant_name = name;
	return tenant_get_active(c->txn, name, &c->tenant);
}

int fsm_tenant_check_key(struct fsm_ctx *c, const struct cmd *op)
{
	struct apikey_record key;
	struct fsm_tenant unused;

	if (c->space != TALLY_SPACE_AUTH || op->type != CMD_SET ||
	    apikey_record_decode(op->value, &key) || !key.tenant.len)
		return 0;
	return tenant_get_active(c->txn, key.tenant, &unused);
}

static int tenant_put(struct fsm_ctx *c, struct tally_bytes old)
{
	uint8_t rec[TENANT_RECORD_MAX];

	return store_put(c->txn, STORE_TENANT, c->tenant_name,
	    fsm_tenant_encode(&c->tenant, rec), old);
}

int fsm_tenant_create(struct fsm_ctx *c)
{
	struct store_state *st = store_state(c->txn);

	if (c->tenant.id)
		return 0;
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

uint64_t tenant_entries_limit(const struct fsm_tenant *t)
{
	if (t->max[QUOTA_ENTRIES] || !t->max[QUOTA_BYTES])
		return t->max[QUOTA_ENTRIES];
	return t->max[QUOTA_BYTES] / BYTES_PER_ENTRY +
	       t->max[QUOTA_CACHE] / BYTES_PER_ENTRY + ENTRIES_EXTRA;
}

/* The record is an attribute change of the root. Every revision needs one, or
 * watchers would conclude that they had missed it. */
int fsm_tenant_change(struct fsm_ctx *c)
{
	const struct tally_bytes root = {NULL, 0};
	struct fsm_entry node;
	int err = fsm_touch(c);

	if (err || (err = fsm_load(c, root, &node)))
		return err;
	if (!node.exists)
		node.e = (struct entry){
		    .ino = fsm_implicit_ino(c->space, c->tenant.id, root),
		    .version = 1};
	return fsm_change_put(c, FSM_CHANGE_ATTR, root, root, &node.e);
}

static int tenant_set(struct fsm_tenant *t, const struct cmd_limits *limits)
{
	if (limits->mask >> QUOTAS)
		return TALLY_EINVAL;
	for (unsigned i = 0; i < QUOTAS; i++)
		if (limits->mask & 1U << i)
			t->max[i] = limits->max[i];
	return 0;
}

int fsm_op_limits(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_tenant t = c->tenant;
	int err = tenant_set(&t, &op->limits);

	(void)r;
	if (!err)
		err = fsm_tenant_create(c);
	if (!err)
		err = fsm_touch(c);
	if (err)
		return err;
	t.id = c->tenant.id;
	if (op->limits.revokes)
		t.ended = c->revision;
	if (op->limits.revokes && c->space == TALLY_SPACE_AUTH)
		fsm_end_access(c);
	c->tenant = t;
	err = fsm_tenant_change(c);
	return err ? err : fsm_tenant_update(c);
}

/* --- creation */

static int on_used_id(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	uint8_t *used = arg;

	(void)name;
	if (tenant->id <= STORE_TENANTS_MAX)
		used[tenant->id / 8] |= (uint8_t)(1 << tenant->id % 8);
	return 0;
}

/* Take an ID that was never used, or else the lowest free one. */
static int tenant_allocate(struct fsm_ctx *c, uint32_t *out)
{
	struct store_state *st = store_state(c->txn);
	uint8_t used[STORE_TENANTS_MAX / 8 + 1] = {0};
	int err;

	if (st->next_tenant <= STORE_TENANTS_MAX) {
		*out = st->next_tenant++;
		return 0;
	}
	err = tenant_each(c->txn, tally_bytes(NULL, 0), on_used_id, used);
	for (*out = 1; !err && *out <= STORE_TENANTS_MAX; ++*out)
		if (!(used[*out / 8] & 1 << *out % 8))
			return 0;
	return err ? err : TALLY_EQUOTA;
}

int fsm_op_tenant_create(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_tenant *t = &c->tenant;
	int err = tenant_get(c->txn, op->tenant, t);

	(void)r;
	if (!err && (t->id || tenant_is_built_in(op->tenant)))
		err = TALLY_EEXIST;
	if (!err)
		err = tenant_set(t, &op->limits);
	if (!err)
		err = tenant_allocate(c, &t->id);
	if (err || (err = fsm_tenant_change(c)))
		return err;
	t->created = c->revision;
	t->created_ns = c->file_time_ns;
	t->origin = op->limits.origin;
	c->tenant_name = op->tenant;
	return tenant_put(c, tally_bytes(NULL, 0));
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
	struct cmd write = cmd_as(op, op->slots.count ? CMD_SET : CMD_DELETE);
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
	if (op->slots.count > was && op->slots.limit &&
	    sum - was + op->slots.count > op->slots.limit) {
		r->usage = sum;
		r->limit = op->slots.limit;
		r->limited = QUOTA_SUBSCRIBERS;
		return TALLY_EQUOTA;
	}
	if (!op->slots.count)
		return fsm_op_delete(c, &write, r);
	put_le64(value, op->slots.count);
	write.value = tally_bytes(value, sizeof(value));
	return fsm_op_set(c, &write, r);
}
