// SPDX-License-Identifier: Apache-2.0
/* Counters of what each tenant holds besides its entries. */
#include <config.h>

#include "fsm/fsm_priv.h"

enum { COUNTER_KEY_LEN = 9 };

static struct tally_bytes counter_key(
    uint8_t buf[COUNTER_KEY_LEN], enum fsm_counter which, uint64_t owner)
{
	buf[0] = (uint8_t)which;
	put_be64(buf + 1, owner);
	return tally_bytes(buf, COUNTER_KEY_LEN);
}

int fsm_counter_get(
    struct store_txn *t, enum fsm_counter which, uint64_t owner, uint64_t *out)
{
	uint8_t key[COUNTER_KEY_LEN];
	struct tally_bytes raw;
	int err =
	    store_get(t, STORE_USAGE, counter_key(key, which, owner), &raw);

	*out = 0;
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (raw.len != sizeof(*out))
		return TALLY_ECORRUPT;
	*out = get_le64(raw.p);
	return 0;
}

int fsm_counter_add(
    struct store_txn *t, enum fsm_counter which, uint64_t owner, int64_t delta)
{
	const struct tally_bytes none = {NULL, 0};
	uint8_t buf[COUNTER_KEY_LEN], raw[8];
	const struct tally_bytes key = counter_key(buf, which, owner);
	uint64_t was = 0;
	int err = delta ? fsm_counter_get(t, which, owner, &was) : 0;

	if (err || !delta)
		return err;
	if (delta < 0 && was <= (uint64_t)-delta)
		return was ? store_del(t, STORE_USAGE, key, none) : 0;
	put_le64(raw, was + (uint64_t)delta);
	return store_put(
	    t, STORE_USAGE, key, tally_bytes(raw, sizeof(raw)), none);
}

bool fsm_is_operator(const struct fsm_ctx *c)
{
	return !c->caller.key_id.len && tally_tenant_is_default(c->tenant_name);
}

static int holdings_get(struct store_txn *t, struct tally_bytes name,
    const struct fsm_tenant *tenant, struct query_holdings *out)
{
	const struct {
		enum fsm_counter which;
		uint64_t owner;
		uint64_t *value;
	} counters[] = {
	    {FSM_COUNT_LOOSE, tenant->id, &out->loose_bytes},
	    {FSM_COUNT_IDEM, fsm_idem_owner(name, tally_bytes(NULL, 0)),
		&out->idem_bytes},
	    {FSM_COUNT_LOCKS, tenant->id, &out->locks},
	    {FSM_COUNT_SESSIONS, tenant->id, &out->sessions},
	};
	int err = query_limits(t, name, &out->quotas);

	out->loose_bytes_max = fsm_loose_limit(tenant->max[QUOTA_BYTES]);
	out->idem_bytes_max = fsm_idem_limit(tenant->max[QUOTA_BYTES]);
	for (size_t i = 0; !err && i < sizeof(counters) / sizeof(*counters);
	     i++)
		err = fsm_counter_get(
		    t, counters[i].which, counters[i].owner, counters[i].value);
	return err;
}

int query_tenant_name(struct store_txn *t, uint32_t id, struct tally_bytes *out)
{
	struct fsm_tenant tenant;
	struct tally_bytes value;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_TENANT, &it);

	if (err)
		return err;
	err = store_iter_first(it, out, &value);
	while (!err && !(err = fsm_tenant_decode(value, &tenant)) &&
	       tenant.id != id)
		err = store_iter_next(it, out, &value);
	store_iter_close(it);
	return err;
}

int query_holdings(struct store_txn *t, query_holdings_fn on_tenant, void *arg)
{
	struct tally_bytes name, value;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_TENANT, &it);

	if (err)
		return err;
	err = store_iter_first(it, &name, &value);
	while (!err) {
		struct query_holdings holdings;
		struct fsm_tenant tenant;

		err = fsm_tenant_decode(value, &tenant);
		if (!err)
			err = holdings_get(t, name, &tenant, &holdings);
		if (!err)
			err = on_tenant(name, &holdings, arg);
		if (!err)
			err = store_iter_next(it, &name, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
