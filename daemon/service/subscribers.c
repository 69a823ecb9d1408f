// SPDX-License-Identifier: Apache-2.0
/* Replication of this node's subscriber counts. */
#include <config.h>

#include "daemon/service/subscribers.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/mem.h"
#include "fsm/query.h"

enum { COUNT_TTL_MS = 60000, COUNT_REFRESH_MS = 20000 };

#define COUNT_UNKNOWN UINT64_MAX

struct count {
	struct list node;
	char *key; /* "TENANT/NODE" */
	size_t tenant_len;
	uint64_t current;
	uint64_t reported; /* or COUNT_UNKNOWN */
	tally_msec reported_ms;
	bool is_reporting;
	bool has_shrunk; /* since the last report */
	bool is_limited; /* other nodes may be waiting for a free slot */
	struct proposal proposal;
};

static struct count *count_get(struct host *h, struct tally_bytes tenant)
{
	struct list *counts = host_state(h, &subscribers_service);
	struct count *c;

	list_each(i, counts)
	{
		c = list_of(i, struct count, node);
		if (tally_bytes_eq(tally_bytes(c->key, c->tenant_len), tenant))
			return c;
	}
	c = tally_new(struct count);
	c->key = tally_format("%.*s/%" PRIu64, (int)tenant.len,
	    (const char *)tenant.p, h->opts.node_id);
	c->tenant_len = tenant.len;
	list_add_tail(counts, &c->node);
	return c;
}

static void count_free(struct count *c)
{
	list_del(&c->node);
	free(c->key);
	free(c);
}

static struct cmd count_command(const struct count *c)
{
	return (struct cmd){.type = CMD_SLOTS,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = tally_bytes_str(SUBSCRIBERS_TENANT),
	    .key = tally_bytes_str(c->key),
	    .max_size = sizeof(uint64_t),
	    .ttl_ms = COUNT_TTL_MS,
	    .slots.count = c->current};
}

void subscribers_add(struct host *h, struct tally_bytes tenant, int delta)
{
	struct count *c = count_get(h, tenant);

	c->current += (uint64_t)(int64_t)delta;
	c->has_shrunk |= delta < 0;
}

void subscribers_claim(
    struct host *h, struct tally_bytes tenant, uint64_t limit, struct cmd *out)
{
	struct count *c = count_get(h, tenant);

	c->reported = COUNT_UNKNOWN; /* report again, whatever the outcome */
	c->is_limited = true;
	*out = count_command(c);
	out->slots.limit = limit;
}

int subscribers_total(
    struct store_txn *t, struct tally_bytes tenant, uint64_t *out)
{
	struct query_scope scope;
	int err = query_scope(
	    t, TALLY_SPACE_AUTH, tally_bytes_str(SUBSCRIBERS_TENANT), &scope);

	return err ? err : query_slots(t, &scope, tenant, out);
}

static void on_reported(struct proposal *p)
{
	struct count *c = list_of(p, struct count, proposal);

	c->is_reporting = false;
	if (p->err || p->result.err)
		c->reported = COUNT_UNKNOWN;
	host_proposal_fini(p);
}

static void count_report(struct host *h, struct count *c, tally_msec now)
{
	const struct cmd cmd = count_command(c);

	c->has_shrunk = false;
	c->proposal = (struct proposal){.on_done = on_reported};
	if (host_propose(h, &cmd, &c->proposal))
		return;
	c->is_reporting = true;
	c->reported = c->current;
	c->reported_ms = now;
}

static void on_second(struct host *h, void *state)
{
	const tally_msec now = tally_clock_mono_ms();
	struct list *counts = state;

	if (host_refusal(h))
		return;
	list_each_safe(i, next, counts)
	{
		struct count *c = list_of(i, struct count, node);

		if (c->is_reporting)
			continue;
		if (c->current != c->reported ||
		    (c->current && now - c->reported_ms >= COUNT_REFRESH_MS))
			count_report(h, c, now);
		else if (!c->current)
			count_free(c);
	}
}

/* Release slots without waiting for the next second. */
static void on_idle(struct host *h, void *state)
{
	list_each(i, (struct list *)state)
	{
		struct count *c = list_of(i, struct count, node);

		if (c->is_limited && c->has_shrunk && !c->is_reporting &&
		    !host_refusal(h))
			count_report(h, c, tally_clock_mono_ms());
	}
}

static void on_init(struct host *h, void *state)
{
	(void)h;
	list_init(state);
}

static void on_close(struct host *h, void *state)
{
	struct list *counts = state;

	(void)h;
	list_each_safe(i, next, counts)
	{
		count_free(list_of(i, struct count, node));
	}
}

const struct service subscribers_service = {
    .size = sizeof(struct list),
    .init = on_init,
    .on = {[SERVICE_SECOND] = on_second,
	[SERVICE_IDLE] = on_idle,
	[SERVICE_CLOSE] = on_close},
};
