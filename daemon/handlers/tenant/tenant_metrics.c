// SPDX-License-Identifier: Apache-2.0
/* The metrics of individual tenants. */
#include <config.h>

#include "daemon/handlers/tenant/account.h"

#include <inttypes.h>

enum { SHOWN_MAX = 4096 }; /* further ones are omitted */

/* One metric family. Samples that are 0 are omitted. */
struct family {
	struct tally_buf *out;
	const char *name;
	bool is_limit;
	unsigned tenants;
};

static int on_tenant(
    struct tally_bytes tenant, const struct query_holdings *h, void *arg)
{
	const struct query_limits *q = &h->quotas;
	const struct {
		const char *name;
		uint64_t used, max;
	} resources[] = {
	    {"bytes", q->used[QUOTA_BYTES], q->max[QUOTA_BYTES]},
	    {"entries", q->used[QUOTA_ENTRIES], q->max[QUOTA_ENTRIES]},
	    {"cache_bytes", q->used[QUOTA_CACHE], q->max[QUOTA_CACHE]},
	    {"events", q->used[QUOTA_EVENTS], q->max[QUOTA_EVENTS]},
	    {"unreferenced_chunk_bytes", h->loose_bytes, h->loose_bytes_max},
	    {"idempotency_bytes", h->idem_bytes, h->idem_bytes_max},
	    {"sessions", h->sessions, 0},
	    {"locks", h->locks, 0},
	};
	struct family *f = arg;

	if (args_check_tenant(tenant)) /* it is internal */
		return 0;
	for (size_t i = 0; i < sizeof(resources) / sizeof(*resources); i++) {
		const uint64_t n =
		    f->is_limit ? resources[i].max : resources[i].used;

		if (n)
			tally_buf_printf(f->out,
			    "%s{tenant=\"%.*s\",resource=\"%s\"} %" PRIu64 "\n",
			    f->name, (int)tenant.len, (const char *)tenant.p,
			    resources[i].name, n);
	}
	return ++f->tenants < SHOWN_MAX ? 0 : TALLY_EINTR;
}

static void put_family(struct store_txn *t, struct family f, const char *help)
{
	tally_buf_printf(
	    f.out, "# HELP %s %s\n# TYPE %s gauge\n", f.name, help, f.name);
	/* The other metrics matter most when the store cannot be read. */
	if (query_holdings(t, on_tenant, &f))
		tally_buf_str(f.out, "# Further tenants are omitted.\n");
}

void account_put_metrics(struct request *r)
{
	const bool sees_tenants = request_sees_tenants(r);
	struct store_txn *t;

	if (sees_tenants)
		share_put_metrics(&r->out);
	if (r->client.is_confined || !r->host->parts.node ||
	    host_snapshot_latest(r->host, &t))
		return;
	rollout_put_metrics(r, t);
	if (!sees_tenants)
		return;
	put_family(t,
	    (struct family){.out = &r->out, .name = "tally_tenant_usage"},
	    "What a tenant holds in the replicated state.");
	put_family(t,
	    (struct family){
		.out = &r->out, .name = "tally_tenant_limit", .is_limit = true},
	    "The limit on tally_tenant_usage, where there is a fixed one.");
}
