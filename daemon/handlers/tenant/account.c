// SPDX-License-Identifier: Apache-2.0
/* The usage, limits and deletion of tenants. */
#include <config.h>

#include "daemon/handlers/tenant/account.h"

#include "daemon/blob/blob.h"
#include "daemon/service/subscribers.h"

enum {
	CLEAR_BATCH = 1000, /* entries per command */
};

/* SCHEMA(quota) names the quotas, in the order of enum quota. */
static const struct op_arg *quota_args(void)
{
	const struct op_schema *limits_set = op_find("limits_set")->schema();

	return op_arg_find(limits_set, tally_bytes_str("limits"))
	    ->schema()
	    ->args;
}

static void put_quotas(struct json_writer *w, const char *name,
    const uint64_t values[QUOTAS], bool has_rates)
{
	json_object(w, name);
	for (unsigned i = 0; i < QUOTAS; i++)
		if (has_rates || (i != QUOTA_RATE && i != QUOTA_EVENT_RATE))
			json_u64(w, quota_args()[i].name, values[i]);
	json_end(w);
}

int account_get_limits(const struct request *r, struct store_txn *t,
    struct tally_bytes tenant, struct query_limits *out)
{
	const int err = query_limits(t, tenant, out);

	return err ? err
		   : query_churn(t, tenant, tally_clock_real_ns() / NS_PER_MS,
			 (uint64_t)r->host->opts.conf->blobs.grace_s * MS_PER_S,
			 &out->used[QUOTA_CHURN], &out->max[QUOTA_CHURN]);
}

int account_put_usage(struct request *r, struct tally_bytes tenant)
{
	struct query_limits limits;
	uint64_t window_s = 0;
	int err = account_get_limits(r, r->view.txn, tenant, &limits);

	if (!err)
		err = subscribers_total(
		    r->view.txn, tenant, &limits.used[QUOTA_SUBSCRIBERS]);
	if (!err)
		err = query_idem_window(
		    r->view.txn, tenant, tally_clock_real_ns(), &window_s);
	if (err)
		return err;
	json_u64(&r->json, "idempotency_s", window_s);
	put_quotas(&r->json, "usage", limits.used, false);
	put_quotas(&r->json, "max_limits", limits.max, true);
	return r->out.err;
}

int account_find_key(
    struct request *r, const char *text, struct stored_key *out)
{
	struct key_id id;
	int err = key_parse_id(tally_bytes_str(text), &id)
		      ? key_find_root(r->view.txn, id, out)
		      : TALLY_ENOTFOUND;

	if (!err && !account_may_manage(r, out->record.tenant))
		err = TALLY_ENOTFOUND;
	if (err == TALLY_ENOTFOUND)
		(void)request_fail(
		    r, err, "no such API key; see `tally key list`");
	return err;
}

int account_check_tenant(struct request *r, struct tally_bytes tenant)
{
	r->named_tenant = arena_copy(&r->arena, tenant);
	if (!account_may_manage(r, tenant))
		return request_fail(r, TALLY_EPERM,
		    "this API key administers only the tenant \"%.*s\"",
		    (int)r->client.tenant.len,
		    (const char *)r->client.tenant.p);
	if (!r->headers.tenant.p || tally_bytes_eq(r->headers.tenant, tenant))
		return 0;
	return request_fail(r, TALLY_EINVAL,
	    "the arguments select tenant \"%.*s\", which conflicts with X-Tally-Tenant",
	    (int)tenant.len, (const char *)tenant.p);
}

/* Choose the tenant that is named, that of api_key, or the request's own. */
static int select_tenant(struct request *r, struct tally_bytes named,
    const char *api_key, struct tally_bytes *out)
{
	struct stored_key key;
	int err = api_key ? account_find_key(r, api_key, &key) : 0;

	if (err)
		return err;
	if (api_key)
		*out = key.record.tenant;
	else
		*out = named.len ? named : r->client.tenant;
	return account_check_tenant(r, *out);
}

static int reply_usage(struct request *r, struct tally_bytes tenant)
{
	int err;

	(void)reply_begin(r);
	err = account_put_usage(r, tenant);
	return err ? err : reply_json(r);
}

int handle_limits(struct request *r)
{
	return reply_usage(r, r->client.tenant);
}

int handle_limits_get(struct request *r, const struct limits_get_args *a)
{
	struct tally_bytes tenant;
	int err = select_tenant(r, a->tenant, a->api_key, &tenant);

	if (!err)
		err = request_check_tenant(r, r->view.txn, tenant);
	return err ? err : reply_usage(r, tenant);
}

int handle_limits_set(struct request *r, const struct limits_set_args *a)
{
	const struct op_arg *args = quota_args();
	const uint8_t *limits = a->limits;
	struct cmd cmd = {.type = CMD_LIMITS, .space = TALLY_SPACE_KEYS};
	int err = request_open_view(r, 0);

	for (unsigned i = 0; i < QUOTAS; i++) {
		if (!limits[args[i].has_offset])
			continue;
		memcpy(&cmd.limits.max[i], limits + args[i].offset,
		    sizeof(uint64_t));
		cmd.limits.mask |= 1U << i;
	}
	if (!err && !cmd.limits.mask)
		err = request_fail(r, TALLY_EINVAL, "\"limits\" is empty");
	if (!err)
		err = select_tenant(r, a->tenant, a->api_key, &cmd.tenant);
	return err ? err : propose(r, &cmd, reply_revision);
}

/* --- Clearing a tenant */

struct clearing {
	struct tally_bytes tenant;
	uint64_t deleted;
};

static int clear_batch(struct request *r);

static int on_cleared(struct request *r, const struct cmd_result *result)
{
	struct clearing *c = r->context;

	c->deleted += (uint64_t)result->number;
	if (result->number && !http_req_is_over(r->http))
		return clear_batch(r);
	json_u64(reply_begin(r), "deleted", c->deleted);
	json_u64(&r->json, "revision", result->revision);
	return reply_json(r);
}

static int clear_batch(struct request *r)
{
	const struct clearing *c = r->context;
	struct cmd cmd = {.type = CMD_CLEAR,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = c->tenant,
	    .fence = r->headers.fence,
	    .clear.max_entries = CLEAR_BATCH};

	return propose(r, &cmd, on_cleared);
}

int handle_tenant_clear(struct request *r, const struct tenant_clear_args *a)
{
	struct clearing *c = r->context = arena_alloc(&r->arena, sizeof(*c));
	int err = account_check_tenant(r, a->tenant);

	c->tenant = a->tenant;
	return err ? err : clear_batch(r);
}
