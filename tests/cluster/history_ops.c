// SPDX-License-Identifier: Apache-2.0
/* The operations checked for linearizability. Each touches one key group, and
 * the keys change periodically to bound the search. */
#include <config.h>

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "cluster/history.h"

struct history_key {
	char name[64];
	int64_t *last;
};

static struct history_key history_key(
    struct history_client *c, unsigned group, unsigned k)
{
	struct history_key key = {.last = &c->last[group][k]};

	(void)snprintf(key.name, sizeof(key.name), "h/%s/%" PRId64 "/%u/%u",
	    c->h->prefix, c->era, group, k);
	return key;
}

/* Return a unique value, spaced so that bumps cannot cause collisions. */
static int64_t history_value(struct history_client *c)
{
	return (int64_t)(++c->serial * c->h->nclients + c->id) * 1000;
}

static const char *history_text(int64_t value, char out[32])
{
	if (value == HISTORY_MISSING)
		return strcpy(out, "-");
	if (value == HISTORY_UNKNOWN)
		return strcpy(out, "?");
	(void)snprintf(out, 32, "%" PRId64, value);
	return out;
}

/* POST to /db/api/v1/VERB, with an idempotency key half of the time. */
static void history_post(
    struct history_client *c, struct history_call *call, const char *verb)
{
	call->method = "POST";
	(void)snprintf(
	    call->target, sizeof(call->target), "/db/api/v1/%s", verb);
	call->is_write = true;
	call->may_repeat = history_random(c, 2) == 0;
}

static void history_get(struct history_client *c, unsigned group)
{
	struct history_key key =
	    history_key(c, group, (unsigned)history_random(c, HISTORY_KEYS));
	struct history_call call = {.method = "GET"};
	enum history_fate fate;
	char value[32];

	(void)snprintf(call.target, sizeof(call.target),
	    "/db/api/v1/get?key=%s%s", key.name,
	    c->h->is_read_local ? "&consistency=local" : "");
	fate = history_call(c, &call);
	if (fate == HISTORY_DONE)
		*key.last = call.status == 200 ? history_number(c, -1)
					       : HISTORY_MISSING;
	(void)snprintf(call.op, sizeof(call.op), "get %s %s", key.name,
	    fate == HISTORY_DONE ? history_text(*key.last, value) : "?");
	/* a failed read constrains nothing */
	history_record(
	    c, &call, fate == HISTORY_DONE ? fate : HISTORY_NOT_DONE);
}

static void history_set(struct history_client *c, unsigned group, bool is_new)
{
	struct history_key key =
	    history_key(c, group, (unsigned)history_random(c, HISTORY_KEYS));
	int64_t value = history_value(c);
	struct history_call call = {0};
	enum history_fate fate;

	history_post(c, &call, is_new ? "setnx" : "set");
	(void)snprintf(call.body, sizeof(call.body),
	    "{\"key\":\"%s\",\"value\":\"%" PRId64 "\"}", key.name, value);
	fate = history_call(c, &call);
	(void)snprintf(call.op, sizeof(call.op), "%s %s %" PRId64 "%s",
	    is_new ? "setnx" : "set", key.name, value,
	    !is_new                ? ""
	    : fate != HISTORY_DONE ? " ?"
	    : call.status == 409   ? " exists"
				   : " done");
	if (fate == HISTORY_DONE && call.status == 200)
		*key.last = value;
	history_record(c, &call, fate);
}

static void history_delete(struct history_client *c, unsigned group)
{
	struct history_key key =
	    history_key(c, group, (unsigned)history_random(c, HISTORY_KEYS));
	struct history_call call = {0};
	enum history_fate fate;

	history_post(c, &call, "delete");
	(void)snprintf(
	    call.body, sizeof(call.body), "{\"key\":\"%s\"}", key.name);
	(void)snprintf(call.op, sizeof(call.op), "delete %s", key.name);
	fate = history_call(c, &call);
	if (fate == HISTORY_DONE)
		*key.last = HISTORY_MISSING;
	history_record(c, &call, fate);
}

static void history_bump(struct history_client *c, unsigned group)
{
	struct history_key key =
	    history_key(c, group, (unsigned)history_random(c, HISTORY_KEYS));
	int64_t by = (int64_t)history_random(c, 9) - 2;
	struct history_call call = {0};
	enum history_fate fate;
	char value[32] = "?";

	by = by ? by : 1;
	history_post(c, &call, "bump");
	(void)snprintf(call.body, sizeof(call.body),
	    "{\"key\":\"%s\",\"value\":\"%" PRId64 "\"}", key.name, by);
	fate = history_call(c, &call);
	if (fate == HISTORY_DONE)
		history_text(*key.last = history_number(c, -1), value);
	(void)snprintf(call.op, sizeof(call.op), "bump %s %" PRId64 " %s",
	    key.name, by, value);
	history_record(c, &call, fate);
}

static void history_cas(struct history_client *c, unsigned group)
{
	struct history_key key =
	    history_key(c, group, (unsigned)history_random(c, HISTORY_KEYS));
	int64_t old = *key.last >= 0 ? *key.last : 1;
	struct history_call call = {0};
	int64_t value = history_value(c);
	enum history_fate fate;

	history_post(c, &call, "cas");
	(void)snprintf(call.body, sizeof(call.body),
	    "{\"key\":\"%s\",\"old_value\":\"%" PRId64
	    "\",\"new_value\":\"%" PRId64 "\"}",
	    key.name, old, value);
	fate = history_call(c, &call);
	(void)snprintf(call.op, sizeof(call.op),
	    "cas %s %" PRId64 " %" PRId64 " %s", key.name, old, value,
	    fate != HISTORY_DONE ? "?"
	    : call.status == 409 ? "differs"
	    : call.status == 412 ? "missing"
				 : "done");
	if (fate == HISTORY_DONE)
		*key.last = call.status == 200   ? value
			    : call.status == 412 ? HISTORY_MISSING
						 : HISTORY_UNKNOWN;
	history_record(c, &call, fate);
}

/* The operands of a transaction's compare, set and bump. */
struct history_txn {
	struct history_key key[3];
	int64_t old, value, by;
};

static void history_txn_body(
    const struct history_txn *t, bool has_else, struct history_call *call)
{
	char compare[64] = "\"exists\":false";

	if (t->old != HISTORY_MISSING)
		(void)snprintf(compare, sizeof(compare),
		    "\"value\":\"%" PRId64 "\"", t->old);
	(void)snprintf(call->body, sizeof(call->body),
	    "{\"compare\":[{\"key\":\"%s\",%s}],\"then\":["
	    "{\"op\":\"set\",\"key\":\"%s\",\"value\":\"%" PRId64 "\"},"
	    "{\"op\":\"bump\",\"key\":\"%s\",\"value\":\"%" PRId64 "\"},"
	    "{\"op\":\"delete\",\"key\":\"%s\"},"
	    "{\"op\":\"get\",\"key\":\"%s\"}]",
	    t->key[0].name, compare, t->key[1].name, t->value, t->key[2].name,
	    t->by, t->key[0].name, t->key[1].name);
	if (has_else)
		(void)snprintf(call->body + strlen(call->body),
		    sizeof(call->body) - strlen(call->body),
		    ",\"else\":[{\"op\":\"get\",\"key\":\"%s\"},"
		    "{\"op\":\"get\",\"key\":\"%s\"}]",
		    t->key[0].name, t->key[2].name);
	(void)strcat(call->body, "}");
}

/* Format a transaction with the results from its response. */
static void history_txn_op(struct history_client *c, struct history_txn *t,
    bool has_else, enum history_fate fate, struct history_call *call)
{
	const char *body = (const char *)c->response.body.p;
	bool is_done = fate == HISTORY_DONE;
	bool is_yes = is_done && call->status == 200 &&
		      strstr(body, "\"succeeded\":true");
	bool is_no = is_done && call->status == 200 && !is_yes;
	char old[32], bumped[32] = "?", got[32] = "?", first[32] = "?",
		      third[32] = "?", otherwise[256] = "";

	if (is_yes) {
		history_text(*t->key[2].last = history_number(c, 1), bumped);
		history_text(*t->key[1].last = history_number(c, 3), got);
		*t->key[0].last = HISTORY_MISSING;
	} else if (is_no) {
		history_text(*t->key[0].last = history_number(c, 0), first);
		history_text(*t->key[2].last = history_number(c, 1), third);
	}
	if (has_else)
		(void)snprintf(otherwise, sizeof(otherwise),
		    " get:%s:%s get:%s:%s", t->key[0].name, first,
		    t->key[2].name, third);
	(void)snprintf(call->op, sizeof(call->op),
	    "txn %s if %s:%s then set:%s:%" PRId64 " bump:%s:%" PRId64
	    ":%s delete:%s get:%s:%s else%s",
	    is_yes    ? "yes"
	    : is_no   ? "no"
	    : is_done ? "refused"
		      : "?",
	    t->key[0].name, history_text(t->old, old), t->key[1].name, t->value,
	    t->key[2].name, t->by, bumped, t->key[0].name, t->key[1].name, got,
	    otherwise);
}

static void history_txn(struct history_client *c, unsigned group)
{
	struct history_txn t = {.value = history_value(c)};
	bool has_else = history_random(c, 3) > 0;
	struct history_call call = {0};
	enum history_fate fate;
	unsigned first = (unsigned)history_random(c, HISTORY_KEYS);

	for (unsigned i = 0; i < 3; i++)
		t.key[i] = history_key(c, group, (first + i) % HISTORY_KEYS);
	t.old = *t.key[0].last == HISTORY_UNKNOWN ? 1 : *t.key[0].last;
	t.by = 1 + (int64_t)history_random(c, 5);
	history_post(c, &call, "txn");
	history_txn_body(&t, has_else, &call);
	fate = history_call(c, &call);
	history_txn_op(c, &t, has_else, fate, &call);
	history_record(c, &call, fate);
}

/* Switch to new keys and return to the client's initial node. */
static void history_next_era(struct history_client *c, int64_t era)
{
	c->era = era;
	for (unsigned g = 0; g < HISTORY_GROUPS; g++)
		for (unsigned k = 0; k < HISTORY_KEYS; k++)
			c->last[g][k] = HISTORY_MISSING;
	if (c->node == c->id % c->h->nsockets)
		return;
	c->node = c->id % c->h->nsockets;
	talk_close(&c->talk);
	c->talk.path = c->h->socket[c->node];
}

void history_op(struct history_client *c)
{
	unsigned group = (unsigned)history_random(c, HISTORY_GROUPS);
	uint64_t dice = history_random(c, 100);
	int64_t age_ms = (tally_clock_mono_ns() - c->h->start_ns) / 1000000;

	if (age_ms / HISTORY_ERA_MS != c->era)
		history_next_era(c, age_ms / HISTORY_ERA_MS);
	c->ops++;
	if (dice < 30 || c->id < c->h->readers)
		history_get(c, group);
	else if (dice < 45)
		history_set(c, group, dice < 35);
	else if (dice < 58)
		history_cas(c, group);
	else if (dice < 68)
		history_bump(c, group);
	else if (dice < 72)
		history_delete(c, group);
	else if (dice < 82)
		history_txn(c, group);
	else if (dice < 87)
		history_own_write(c);
	else if (dice < 92)
		history_local_read(c);
	else if (dice < 95 && c->h->bounded_ms)
		history_bounded_read(c);
	else
		history_keep(c);
}
