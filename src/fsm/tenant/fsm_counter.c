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

int fsm_counter_set(
    struct store_txn *t, enum fsm_counter which, uint64_t owner, uint64_t value)
{
	uint64_t was;
	const int err = fsm_counter_get(t, which, owner, &was);

	return err ? err
		   : fsm_counter_add(t, which, owner, (int64_t)(value - was));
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

	out->loose_bytes_max = fsm_churn_limit(tenant);
	out->idem_bytes_max = fsm_idem_limit(tenant->max[QUOTA_BYTES]);
	for (size_t i = 0; !err && i < sizeof(counters) / sizeof(*counters);
	     i++)
		err = fsm_counter_get(
		    t, counters[i].which, counters[i].owner, counters[i].value);
	return err;
}

struct name_search {
	uint32_t id;
	struct tally_bytes *out;
};

static int on_name(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	const struct name_search *s = arg;

	*s->out = name;
	return tenant->id == s->id ? TALLY_EINTR : 0;
}

int query_tenant_name(struct store_txn *t, uint32_t id, struct tally_bytes *out)
{
	const int err = tenant_each(
	    t, tally_bytes(NULL, 0), on_name, &(struct name_search){id, out});

	if (err == TALLY_EINTR) /* on_name has found it */
		return 0;
	return err ? err : TALLY_ENOTFOUND;
}

struct holdings_walk {
	struct store_txn *txn;
	query_holdings_fn on_tenant;
	void *arg;
};

static int on_holder(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	const struct holdings_walk *w = arg;
	struct query_holdings holdings;
	int err;

	if (tenant->is_deleting)
		return 0;
	err = holdings_get(w->txn, name, tenant, &holdings);
	return err ? err : w->on_tenant(name, &holdings, w->arg);
}

int query_holdings(struct store_txn *t, query_holdings_fn on_tenant, void *arg)
{
	return tenant_each(t, tally_bytes(NULL, 0), on_holder,
	    &(struct holdings_walk){t, on_tenant, arg});
}
