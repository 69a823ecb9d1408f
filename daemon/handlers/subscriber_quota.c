// SPDX-License-Identifier: Apache-2.0
/*
 * Subscribers of a tenant at all nodes together. Each node tells how many it
 * has by an operation, whenever that has changed and now and then, so what a
 * node that died had is forgotten; where there is a limit, who wants to
 * subscribe waits for that operation first. Numbers are told, not steps: none
 * that is lost leaves anything behind.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

enum {
	SLOT_LEASE_MS = 60000,
	SLOT_TELL_MS = 20000, /* also when nothing has changed */
	SLOT_FORMAT = 3,
	SLOT_KEY_MAX = API_NAME_LEN,
};

struct slot {
	struct list node; /* api->slots */
	struct api *api;
	struct api_text tenant;
	uint64_t count; /* subscribers at this node */
	uint64_t told;
	tally_msec told_ms;
	bool is_telling;
	struct proposal p;
};

static struct slot *slot_get(struct api *a, const struct api_text *tenant)
{
	struct slot *s;

	list_each(i, &a->slots)
	{
		s = list_of(i, struct slot, node);
		if (tally_bytes_eq(api_bytes(&s->tenant), api_bytes(tenant)))
			return s;
	}
	s = tally_new(struct slot);
	s->api = a;
	s->tenant = *tenant;
	list_add_tail(&a->slots, &s->node);
	return s;
}

/* key has room for SLOT_KEY_MAX bytes, and is used by op. */
static void slot_op(const struct api *a, const struct api_text *tenant,
    uint64_t count, char *key, struct cmd *op)
{
	int n = snprintf(key, SLOT_KEY_MAX, "%.*s/%" PRIu64, (int)tenant->len,
	    (const char *)tenant->p, a->opts.node_id);

	*op = (struct cmd){.type = CMD_SLOTS,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = tally_bytes_str(API_SLOT_TENANT),
	    .key = tally_bytes(key, (size_t)n),
	    .max_size = sizeof(uint64_t),
	    .ttl_ms = SLOT_LEASE_MS,
	    .size = count};
}

void api_slot_count(struct api *a, const struct api_text *tenant, int change)
{
	slot_get(a, tenant)->count += (uint64_t)(int64_t)change;
}

/* --- where there is a limit */

/* Those that wait for an answer are asked for, too. */
void api_slot_ask(
    struct api *a, struct http_req *req, const struct api_in *in, uint64_t max)
{
	struct slot *s = slot_get(a, &in->tenant);
	uint64_t count = s->count + 1;
	struct api_in told = *in;
	char key[SLOT_KEY_MAX];
	struct cmd op;

	s->told = UINT64_MAX; /* whatever comes of it: tell what is true */
	count += api_write_slots(a, &in->tenant);
	slot_op(a, &in->tenant, count, key, &op);
	op.limit_entries = max;
	told.reach.len = 0;
	api_propose(a, req, &told, &op, API_TELL_SLOT);
}

/* --- now and then */

static void on_told(struct proposal *p)
{
	struct slot *s = list_of(p, struct slot, p);

	s->is_telling = false;
	if (p->err || p->result.err)
		s->told = UINT64_MAX; /* again, at the next look */
	tally_buf_fini(&p->op);
	cmd_result_fini(&p->result);
}

static void slot_tell(struct api *a, struct slot *s, tally_msec now)
{
	/* with those who may just have got a place */
	uint64_t count = s->count + api_write_slots(a, &s->tenant);
	char key[SLOT_KEY_MAX];
	struct cmd op;

	slot_op(a, &s->tenant, count, key, &op);
	s->p = (struct proposal){.on_done = on_told};
	tally_buf_init(&s->p.op, CMD_ENTRY_MAX);
	cmd_encode(&op, &s->p.op);
	if (s->p.op.err || node_propose(a->node, &s->p)) {
		tally_buf_fini(&s->p.op);
		return;
	}
	s->is_telling = true;
	s->told = count;
	s->told_ms = now;
}

void api_slot_second(struct api *a)
{
	tally_msec now = tally_clock_mono_ms();

	if (a->out_of_service || !api_has_format(a, SLOT_FORMAT))
		return;
	list_each_safe(i, tmp, &a->slots)
	{
		struct slot *s = list_of(i, struct slot, node);

		if (s->is_telling)
			continue;
		if (s->count != s->told ||
		    (s->count && now - s->told_ms >= SLOT_TELL_MS)) {
			slot_tell(a, s, now);
		} else if (!s->count) {
			list_del(&s->node);
			free(s);
		}
	}
}

/* Nothing comes back any more. */
void api_slot_close(struct api *a)
{
	for (struct list *i = list_pop(&a->slots); i; i = list_pop(&a->slots))
		free(list_of(i, struct slot, node));
}

/* --- ending subscriptions */

/* They are of the whole tenant. */
static bool slot_may_end(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	if (in->reach.len)
		api_reply_err(a, req, TALLY_EPERM,
		    "this API key may use other names only (its prefix)");
	return !in->reach.len;
}

/* At this node. */
void api_events_purge(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	char body[128];
	int n;

	if (!slot_may_end(a, req, in))
		return;
	n = snprintf(body, sizeof(body),
	    "{\"success\":true,\"disconnected_sessions\":%u}",
	    api_watch_end_of(a, &in->tenant));
	api_reply_json(a, req, 200, tally_bytes(body, (size_t)n));
}

/* At all nodes: each ends those that are older than this operation. */
void api_events_shake(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_LIMITS, .flags = CMD_F_REMOVE};
	struct api_in told = *in;
	struct query_scope s;
	struct store_txn *t;
	int err;

	if (!slot_may_end(a, req, in))
		return;
	told.limit = 0;
	err = api_reader(a, 0, &t);
	if (!err)
		err = query_scope(
		    t, TALLY_SPACE_AUTH, tally_bytes_str(API_SLOT_TENANT), &s);
	if (!err)
		err = query_slots(t, &s, api_bytes(&in->tenant), &told.limit);
	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	told.space = TALLY_SPACE_KEYS;
	api_fill(a, &told, &op);
	op.key = tally_bytes(NULL, 0);
	api_propose(a, req, &told, &op, API_TELL_SHAKEN);
}
