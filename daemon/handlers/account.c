// SPDX-License-Identifier: Apache-2.0
/*
 * What a tenant uses and may use, and its API keys: for itself, and for
 * administrators.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "wire/text.h"

enum {
	ACCOUNT_KEYS_MAX = 10000, /* in one answer */
	ACCOUNT_CLEAR = 1000,     /* entries in one step */
	ACCOUNT_NS_PER_MS = 1000000,
	ACCOUNT_PAIR_LEN = 9, /* of a limit in an operation */
};

static const char *const account_names[QUOTAS] = {
    [QUOTA_BYTES] = "bytes_on_disk",
    [QUOTA_ENTRIES] = "entries",
    [QUOTA_CACHE] = "bytes_in_memory",
    [QUOTA_EVENTS] = "events_emitted",
    [QUOTA_SUBSCRIBERS] = "subscribers",
    [QUOTA_RATE] = "rate_per_second_data_limit",
    [QUOTA_EVENT_RATE] = "rate_per_second_event_limit",
};

/* --- limits */

/* The first n of them. */
static void account_put(struct tally_buf *out, const char *name,
    const uint64_t v[QUOTAS], unsigned n)
{
	tally_buf_printf(out, "\"%s\":", name);
	for (unsigned i = 0; i < n; i++)
		tally_buf_printf(out, "%c\"%s\":%" PRIu64, i ? ',' : '{',
		    account_names[i], v[i]);
	tally_buf_str(out, "}");
}

static int account_usage(
    struct store_txn *t, struct tally_bytes tenant, struct tally_buf *out)
{
	struct query_limits l;
	struct query_scope s;
	int err = query_limits(t, tenant, &l);

	if (!err)
		err = query_scope(
		    t, TALLY_SPACE_AUTH, tally_bytes_str(API_SLOT_TENANT), &s);
	if (!err)
		err = query_slots(t, &s, tenant, &l.used[QUOTA_SUBSCRIBERS]);
	if (err)
		return err;
	tally_buf_str(out, "{");
	account_put(out, "usage", l.used, QUOTA_SUBSCRIBERS + 1);
	tally_buf_str(out, ",");
	account_put(out, "max_limits", l.max, QUOTAS);
	tally_buf_str(out, "}");
	return out->err;
}

static void account_reply(struct api *a, struct http_req *req, int err,
    const char *text, struct tally_buf *out)
{
	if (!err)
		err = out->err;
	if (err)
		api_reply_err(a, req, err, text);
	else
		api_reply_json(a, req, 200, tally_buf_bytes(out));
	tally_buf_fini(out);
}

/* in->name: for administrators the API key whose tenant it is about. */
static int account_tenant(
    struct store_txn *t, const struct api_in *in, struct tally_bytes *out)
{
	char path[API_KEY_PATH_LEN + 1];
	uint8_t id[APIKEY_ID_LEN];
	struct query_scope s;
	struct apikey_record k = {0};
	int err;

	*out = api_bytes(&in->tenant);
	if (!in->name.len || in->route->right != API_ADMIN)
		return 0;
	if (api_key_id(api_bytes(&in->name), id))
		return TALLY_ENOTFOUND;
	err = api_key_get(t, api_key_path(id, path), &k, &s);
	if (!err && !sodium_is_zero(k.parent, sizeof(k.parent)))
		err = api_key_get(t, api_key_path(k.parent, path), &k, &s);
	*out = k.tenant;
	return err;
}

void api_limits(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_bytes tenant = {NULL, 0};
	struct store_txn *t;
	struct tally_buf out;
	int err = api_reader(a, in->target_index, &t);

	tally_buf_init(&out, API_JSON_EXTRA);
	if (!err)
		err = account_tenant(t, in, &tenant);
	if (!err)
		err = account_usage(t, tenant, &out);
	account_reply(a, req, err,
	    err == TALLY_ENOTFOUND ? "there is no such API key" : NULL, &out);
}

/* {"limits":{...}}: those that are named change. */
static int account_read(const cJSON *json,
    uint8_t out[QUOTAS * ACCOUNT_PAIR_LEN], size_t *out_len,
    struct tally_errmsg *msg)
{
	const cJSON *limits = cJSON_GetObjectItemCaseSensitive(json, "limits");
	const cJSON *one;

	*out_len = 0;
	if (!cJSON_IsObject(limits))
		return tally_fail(msg, TALLY_EINVAL, "\"limits\" is missing");
	for (unsigned i = 0; i < QUOTAS; i++) {
		uint8_t *p = out + *out_len;
		uint64_t max;
		int err = api_json_u64(limits, account_names[i], &max, msg);

		if (err == TALLY_ENOTFOUND)
			continue;
		if (err)
			return err;
		p[0] = (uint8_t)i;
		put_le64(p + 1, max);
		*out_len += ACCOUNT_PAIR_LEN;
	}
	cJSON_ArrayForEach(one, limits)
	{
		unsigned i = 0;

		while (i < QUOTAS && strcmp(one->string, account_names[i]) != 0)
			i++;
		if (i == QUOTAS)
			return tally_fail(msg, TALLY_EINVAL,
			    "there is no limit \"%.40s\"", one->string);
	}
	return 0;
}

void api_limits_set(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	uint8_t pairs[QUOTAS * ACCOUNT_PAIR_LEN];
	struct cmd op = {.type = CMD_LIMITS, .value = {pairs, 0}};
	struct tally_errmsg msg = {""};
	struct tally_bytes tenant = {NULL, 0};
	struct api_in told = *in;
	cJSON *json = NULL;
	struct store_txn *t;
	int err = api_json(http_req_body(req), &json, &msg);

	if (!err)
		err = account_read(json, pairs, &op.value.len, &msg);
	cJSON_Delete(json);
	if (!err && !op.value.len)
		err = tally_fail(&msg, TALLY_EINVAL, "\"limits\" has none");
	if (!err)
		err = api_parse_account(http_req_body(req), &told, &msg);
	if (!err)
		err = api_reader(a, 0, &t);
	if (!err)
		err = account_tenant(t, &told, &tenant);
	if (err == TALLY_ENOTFOUND)
		err = tally_fail(&msg, err, "there is no such API key");
	if (err) {
		api_reply_err(a, req, err, msg.text);
		return;
	}
	api_fill(a, in, &op);
	op.key = tally_bytes(NULL, 0);
	op.tenant = tenant;
	api_propose(a, req, in, &op, API_TELL_ENTRY);
}

/* --- the end of a tenant */

/* So many entries at once, until there are none. */
static void account_clear(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_CLEAR, .number = ACCOUNT_CLEAR};
	struct api_in told = *in;

	told.space = TALLY_SPACE_AUTH;
	told.since_ms = tally_clock_mono_ms();
	api_fill(a, &told, &op);
	op.key = tally_bytes(NULL, 0);
	api_propose(a, req, &told, &op, API_TELL_CLEARED);
}

void api_tenant_cleared(struct api *a, struct http_req *req,
    const struct api_in *in, const struct cmd_result *r)
{
	struct api_in next = *in;
	char body[64];
	int n;

	next.limit += (uint64_t)r->number;
	if (r->number && !http_req_is_over(req)) {
		account_clear(a, req, &next);
		return;
	}
	n = snprintf(body, sizeof(body),
	    "{\"deleted\":%" PRIu64 ",\"revision\":%" PRIu64 "}", next.limit,
	    r->revision);
	api_reply_json(a, req, 200, tally_bytes(body, (size_t)n));
}

void api_tenant_clear(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct api_in about = *in;
	int err;

	about.tenant.is_set = false; /* it must be named */
	err = api_parse_account(http_req_body(req), &about, &msg);
	if (!err && !about.tenant.is_set)
		err = tally_fail(&msg, TALLY_EINVAL, "\"tenant\" is missing");
	if (err) {
		api_reply_err(a, req, err, msg.text);
		return;
	}
	about.limit = 0;
	about.idem.len = 0;
	account_clear(a, req, &about);
}

/* --- API keys */

static void account_put_aliases(struct store_txn *t,
    const uint8_t key[APIKEY_ID_LEN], struct tally_buf *out)
{
	char path[API_KEY_PATH_LEN + 1];
	uint8_t id[APIKEY_ID_LEN];
	struct query_scope s;
	struct apikey_record k;

	tally_buf_str(out, "\"aliases\":[");
	for (unsigned i = 0; i < API_ALIASES_MAX; i++) {
		api_alias_id(key, i, id);
		if (api_key_get(t, api_key_path(id, path), &k, &s))
			continue;
		tally_buf_printf(out, "%s\"%s\"",
		    out->p[out->len - 1] == '[' ? "" : ",", path);
	}
	tally_buf_str(out, "]");
}

/* As a row of a list, without braces. */
static void account_put_key(struct tally_bytes path, const struct entry *e,
    const struct apikey_record *k, struct tally_buf *out)
{
	char at[32];

	tally_json_member(out, "id", path);
	tally_buf_str(out, ",");
	tally_json_member(out, "key_name", k->name);
	tally_buf_str(out, ",");
	tally_json_member(out, "tenant", k->tenant);
	tally_buf_str(out, ",");
	tally_json_member(out, "prefix", k->prefix);
	tally_clock_rfc3339(e->mtime_ns, at);
	tally_buf_printf(out, ",\"role\":\"%s\",\"created\":\"%s\"",
	    api_key_role(k->role), at);
	if (k->allow.len) {
		tally_buf_str(out, ",");
		tally_json_member(out, "allow", k->allow);
	}
	if (e->expires_at_ms) {
		tally_clock_rfc3339(e->expires_at_ms * ACCOUNT_NS_PER_MS, at);
		tally_buf_printf(out, ",\"expires\":\"%s\"", at);
	}
}

/* The same, its aliases and what its tenant uses; names as the older service
 * has them. */
static int account_put_entity(struct store_txn *t, struct tally_bytes path,
    const struct entry *e, struct tally_buf *out)
{
	uint8_t id[APIKEY_ID_LEN];
	struct apikey_record k;
	int err = apikey_record_decode(e->value, &k);

	if (err || api_key_id(path, id))
		return err ? err : TALLY_ECORRUPT;
	tally_buf_str(out, "{");
	account_put_key(path, e, &k, out);
	tally_buf_str(out, ",");
	tally_json_member(out, "key_uuid", path);
	tally_buf_str(out, ",");
	tally_json_member(out, "root_api_key", path);
	tally_buf_str(out, ",");
	tally_json_member(out, "data_scope_uuid", k.tenant);
	tally_buf_str(out, ",");
	account_put_aliases(t, id, out);
	tally_buf_str(out, ",\"usage\":");
	err = account_usage(t, k.tenant, out);
	tally_buf_str(out, "}");
	return err;
}

struct account_list {
	struct store_txn *t;
	const struct query_scope *s;
	struct tally_buf *out;
	uint64_t skip;
	uint64_t left;
	bool is_whole; /* entities, not rows */
};

static int on_key(struct tally_bytes path, const struct entry *e, void *arg)
{
	struct account_list *l = arg;
	struct apikey_record k;
	int err = apikey_record_decode(e->value, &k);

	if (err || !api_key_is_good(l->s, e) ||
	    !sodium_is_zero(k.parent, sizeof(k.parent)))
		return err;
	if (l->skip) {
		l->skip--;
		return 0;
	}
	if (!l->left--)
		return TALLY_EINTR;
	if (l->out->p[l->out->len - 1] != '[')
		tally_buf_str(l->out, ",");
	if (l->is_whole)
		return account_put_entity(l->t, path, e, l->out);
	tally_buf_str(l->out, "{");
	account_put_key(path, e, &k, l->out);
	tally_buf_str(l->out, "}");
	return l->out->err;
}

static void account_list(struct api *a, struct http_req *req,
    const struct api_in *in, const char *name, bool is_whole)
{
	struct query_scope s;
	struct tally_buf out;
	struct account_list l = {.s = &s,
	    .out = &out,
	    .skip = in->offset,
	    .left = in->limit && in->limit < ACCOUNT_KEYS_MAX
			? in->limit
			: ACCOUNT_KEYS_MAX,
	    .is_whole = is_whole};
	int err = api_reader(a, in->target_index, &l.t);

	tally_buf_init(&out, API_ANSWER_MAX);
	tally_buf_printf(&out, "{\"%s\":[", name);
	if (!err)
		err = query_scope(
		    l.t, TALLY_SPACE_AUTH, tally_bytes_str(API_KEY_TENANT), &s);
	if (!err)
		err = query_prefix(l.t, &s, tally_bytes(NULL, 0),
		    tally_bytes(NULL, 0), on_key, &l);
	tally_buf_str(&out, "]}");
	account_reply(a, req, err == TALLY_EINTR ? 0 : err, NULL, &out);
}

void api_key_list(struct api *a, struct http_req *req, const struct api_in *in)
{
	account_list(a, req, in, "keys", false);
}

void api_entities(struct api *a, struct http_req *req, const struct api_in *in)
{
	account_list(a, req, in, "entities", true);
}

/* Of an alias, too: then it is about its key. */
void api_entity(struct api *a, struct http_req *req, const struct api_in *in)
{
	char path[API_KEY_PATH_LEN + 1];
	uint8_t id[APIKEY_ID_LEN];
	struct entry e = {0};
	struct query_scope s;
	struct apikey_record k;
	struct store_txn *t;
	struct tally_buf out;
	int err = api_reader(a, in->target_index, &t);

	tally_buf_init(&out, API_ANSWER_MAX);
	tally_buf_str(&out, "{\"entity\":");
	if (!err && api_key_id(api_bytes(&in->name), id))
		err = TALLY_ENOTFOUND;
	if (!err)
		err = api_key_get(t, api_key_path(id, path), &k, &s);
	if (!err && !sodium_is_zero(k.parent, sizeof(k.parent)))
		err = api_key_get(t, api_key_path(k.parent, path), &k, &s);
	if (!err)
		err = query_entry(t, &s, tally_bytes_str(path), &e);
	if (!err)
		err = account_put_entity(t, tally_bytes_str(path), &e, &out);
	tally_buf_str(&out, "}");
	account_reply(a, req, err,
	    err == TALLY_ENOTFOUND ? "there is no such API key (any more)"
				   : NULL,
	    &out);
}

void api_alias_list(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct store_txn *t;
	struct tally_buf out;
	int err = api_reader(a, in->target_index, &t);

	tally_buf_init(&out, API_JSON_EXTRA);
	tally_buf_str(&out, "{");
	if (!err)
		account_put_aliases(t, in->key_id, &out);
	tally_buf_str(&out, "}");
	account_reply(a, req, err, NULL, &out);
}
