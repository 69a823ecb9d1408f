// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/net.h"
#include "wire/api_key.h"
#include "wire/text.h"

/* A record below the number of a key, in a space that no other route reaches,
 * says what it may do, and has a hash of the secret. So a key is good, and no
 * longer good, everywhere with the log entry that says so. An alias is a key of
 * its own, good as long as the one that it stands for. */

enum {
	KEY_TTL_MAX_S = 315360000, /* ten years */
	KEY_NS_PER_MS = 1000000,
	KEY_MS_PER_S = 1000,
};

static const char *const key_roles[] = {
    [APIKEY_READONLY] = "readonly",
    [APIKEY_READWRITE] = "readwrite",
    [APIKEY_ADMIN] = "admin",
};

const char *api_key_role(enum apikey_role role)
{
	return key_roles[role];
}

struct tally_bytes api_key_path(
    const uint8_t id[APIKEY_ID_LEN], char out[API_KEY_PATH_LEN + 1])
{
	(void)sodium_bin2hex(out, API_KEY_PATH_LEN + 1, id, APIKEY_ID_LEN);
	return tally_bytes(out, API_KEY_PATH_LEN);
}

static void key_hash(
    const uint8_t secret[APIKEY_SECRET_LEN], uint8_t out[APIKEY_HASH_LEN])
{
	(void)crypto_generichash(
	    out, APIKEY_HASH_LEN, secret, APIKEY_SECRET_LEN, NULL, 0);
}

/* --- who asks */

bool api_key_is_good(const struct query_scope *s, const struct entry *e)
{
	return e->create_revision > s->ended &&
	       (!e->expires_at_ms ||
		   e->expires_at_ms > tally_clock_real_ns() / KEY_NS_PER_MS);
}

int api_key_get(struct store_txn *t, struct tally_bytes path,
    struct apikey_record *out, struct query_scope *s)
{
	struct entry e = {0};
	int err = query_scope(
	    t, TALLY_SPACE_AUTH, tally_bytes_str(API_KEY_TENANT), s);

	if (!err)
		err = query_entry(t, s, path, &e);
	if (!err && !api_key_is_good(s, &e))
		err = TALLY_ENOTFOUND;
	return err ? err : apikey_record_decode(e.value, out);
}

/* What it may do, and is of one tenant: that of the key, or of whose alias it
 * is. */
static int key_find(struct store_txn *t, const uint8_t raw[APIKEY_RAW_LEN],
    struct api_in *in, struct apikey_record *out)
{
	char path[API_KEY_PATH_LEN + 1];
	uint8_t hash[APIKEY_HASH_LEN];
	struct query_scope s;
	int err = api_key_get(t, api_key_path(raw, path), out, &s);

	key_hash(raw + APIKEY_ID_LEN, hash);
	if (!err && sodium_memcmp(hash, out->hash, sizeof(hash)) != 0)
		err = TALLY_ENOTFOUND;
	if (err)
		return err;
	memcpy(in->key_id, raw, sizeof(in->key_id));
	memcpy(in->root_id, raw, sizeof(in->root_id));
	in->is_alias = !sodium_is_zero(out->parent, sizeof(out->parent));
	if (in->is_alias) {
		memcpy(in->root_id, out->parent, sizeof(in->root_id));
		err = api_key_get(t, api_key_path(out->parent, path), out, &s);
	}
	if (!err)
		err = query_scope(t, TALLY_SPACE_AUTH, out->tenant, &s);
	in->rates[0] = s.max[QUOTA_RATE];
	in->rates[1] = s.max[QUOTA_EVENT_RATE];
	return err;
}

static int key_copy(struct tally_bytes v, struct api_text *out)
{
	if (v.len > sizeof(out->p))
		return TALLY_ECORRUPT;
	memcpy(out->p, v.p, v.len);
	out->len = (uint16_t)v.len;
	out->is_set = true;
	return 0;
}

/* By TCP a key may be good for some addresses only. */
static bool key_may_from(const struct http_req *req,
    const struct apikey_record *k, const struct api_in *in)
{
	char list[APIKEY_ALLOW_MAX + 1];

	if (!k->allow.len || http_req_peer(req)->is_unix)
		return true;
	(void)snprintf(list, sizeof(list), "%.*s", (int)k->allow.len,
	    (const char *)k->allow.p);
	return net_list_has(list, in->address);
}

int api_key_check(struct api *a, const struct http_req *req, struct api_in *in,
    struct tally_errmsg *msg)
{
	struct tally_bytes v = http_req_header(req, "authorization");
	bool names_tenant = http_req_header(req, "x-tally-tenant").p;
	uint8_t raw[APIKEY_RAW_LEN];
	struct apikey_record k;
	struct store_txn *t;
	int err;

	if (!v.p)
		return 0;
	if (!a->apply)
		return tally_fail(msg, TALLY_EAGAIN, "%s", api_starting(a));
	err = apikey_parse(v, raw) ? api_reader(a, 0, &t) : TALLY_ENOTFOUND;
	if (!err)
		err = key_find(t, raw, in, &k);
	if (err == TALLY_ENOTFOUND) {
		metrics_add(METRIC_AUTH_FAILURES, 1);
		return tally_fail(msg, TALLY_EAUTH, "Invalid or missing token");
	}
	if (err)
		return err;
	in->has_key = true;
	if (!key_may_from(req, &k, in))
		return tally_fail(msg, TALLY_EPERM,
		    "this API key is not for this address (its \"allow\")");
	if (names_tenant && !tally_bytes_eq(api_bytes(&in->tenant), k.tenant))
		return tally_fail(msg, TALLY_EPERM,
		    "this key belongs to another tenant: leave X-Tally-Tenant "
		    "out");
	in->role = k.role == APIKEY_ADMIN       ? CONF_ROLE_ADMIN
		   : k.role == APIKEY_READWRITE ? CONF_ROLE_READWRITE
						: CONF_ROLE_READONLY;
	err = key_copy(k.tenant, &in->tenant);
	return err ? err : key_copy(k.prefix, &in->reach);
}

/* --- making and revoking them */

/* An optional string of the body. */
static int key_member(const cJSON *json, const char *name,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	int err = api_json_bytes(json, name, out, msg);

	if (err == TALLY_ETOOBIG)
		return tally_fail(
		    msg, TALLY_EINVAL, "\"%s\" is too long", name);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int key_role_of(
    struct tally_bytes text, enum apikey_role *out, struct tally_errmsg *msg)
{
	*out = APIKEY_READWRITE;
	if (!text.len)
		return 0;
	for (int i = APIKEY_READONLY; i <= APIKEY_ADMIN; i++) {
		*out = (enum apikey_role)i;
		if (tally_bytes_eq(text, tally_bytes_str(key_roles[i])))
			return 0;
	}
	return tally_fail(
	    msg, TALLY_EINVAL, "\"role\" must be readonly, readwrite or admin");
}

struct key_new {
	struct tally_buf name, tenant, prefix, role, allow;
	uint64_t ttl_s;
	struct apikey_record record;
};

/* "allow": ranges of addresses, as listen.allow has them. */
static int key_allow(
    const cJSON *json, struct tally_buf *out, struct tally_errmsg *msg)
{
	const cJSON *list = cJSON_GetObjectItemCaseSensitive(json, "allow");
	const cJSON *one;

	cJSON_ArrayForEach(one, list)
	{
		const char *text = cJSON_GetStringValue(one);

		tally_buf_str(out, out->len ? "," : "");
		tally_buf_str(out, text && *text ? text : "?");
	}
	tally_buf_u8(out, 0);
	if (out->err || (list && !cJSON_IsArray(list)) ||
	    !net_list_ok((const char *)out->p))
		return tally_fail(msg, TALLY_EINVAL,
		    "\"allow\" is a list of addresses or ranges like "
		    "\"10.0.0.0/8\"");
	out->len--;
	return 0;
}

/* A path, or its beginning. */
static int key_check_prefix(struct tally_bytes prefix)
{
	char path[TALLY_PATH_MAX + 2];

	if (prefix.len > TALLY_PATH_MAX)
		return TALLY_ENAMETOOLONG;
	(void)snprintf(path, sizeof(path), "%.*sx", (int)prefix.len,
	    (const char *)prefix.p);
	return tally_path_check(tally_bytes_str(path));
}

static int key_read(
    struct tally_bytes body, struct key_new *k, struct tally_errmsg *msg)
{
	cJSON *json = NULL;
	int err = api_json(body, &json, msg);

	if (!err)
		err = key_member(json, "key_name", &k->name, msg);
	if (!err)
		err = key_member(json, "tenant", &k->tenant, msg);
	if (!err)
		err = key_member(json, "prefix", &k->prefix, msg);
	if (!err)
		err = key_member(json, "role", &k->role, msg);
	if (!err)
		err = key_allow(json, &k->allow, msg);
	if (!err)
		err = api_json_u64(json, "ttl", &k->ttl_s, msg);
	cJSON_Delete(json);
	err = err == TALLY_ENOTFOUND ? 0 : err;
	if (!err && !k->name.len)
		err = tally_fail(msg, TALLY_EINVAL, "\"key_name\" is missing");
	if (!err && !k->tenant.len)
		tally_buf_str(&k->tenant, "default");
	k->record.name = tally_buf_bytes(&k->name);
	k->record.tenant = tally_buf_bytes(&k->tenant);
	k->record.prefix = tally_buf_bytes(&k->prefix);
	k->record.allow = tally_buf_bytes(&k->allow);
	if (!err)
		err = key_role_of(
		    tally_buf_bytes(&k->role), &k->record.role, msg);
	if (!err && k->ttl_s > KEY_TTL_MAX_S)
		err = tally_fail(msg, TALLY_EINVAL,
		    "\"ttl\" is at most %d seconds; without one the key does "
		    "not expire",
		    KEY_TTL_MAX_S);
	if (!err && key_check_prefix(k->record.prefix))
		err = tally_fail(
		    msg, TALLY_EINVAL, "no name can begin with this prefix");
	if (!err && api_check_tenant(k->record.tenant))
		err = tally_fail(msg, TALLY_EINVAL, "this is no tenant's name");
	return err;
}

static void key_told(const struct api_in *in, struct api_in *out)
{
	*out = *in;
	out->space = TALLY_SPACE_AUTH;
	out->reach.len = 0;
	(void)key_copy(tally_bytes_str(API_KEY_TENANT), &out->tenant);
}

/* The answer has the key itself, which nobody can tell again. id: NULL, or what
 * it must have. */
static void key_propose(struct api *a, struct http_req *req,
    const struct api_in *in, struct apikey_record *k, const uint8_t *id,
    uint64_t ttl_s)
{
	struct api_in told;
	uint8_t raw[APIKEY_RAW_LEN];
	char path[API_KEY_PATH_LEN + 1], text[APIKEY_TEXT_MAX];
	struct tally_buf record;
	struct cmd op = {.type = CMD_SET, .flags = CMD_F_CREATE_ONLY};

	key_told(in, &told);
	randombytes_buf(raw, sizeof(raw));
	if (id)
		memcpy(raw, id, APIKEY_ID_LEN);
	apikey_text(raw, text);
	(void)key_copy(tally_bytes_str(text), &told.tail);
	key_hash(raw + APIKEY_ID_LEN, k->hash);
	tally_buf_init(&record, API_JSON_EXTRA);
	apikey_record_encode(k, &record);
	op.key = api_key_path(raw, path);
	op.value = tally_buf_bytes(&record);
	op.ttl_ms = ttl_s * KEY_MS_PER_S;
	(void)key_copy(op.key, &told.name);
	api_fill(a, &told, &op);
	api_propose(a, req, &told, &op, id ? API_TELL_ALIAS : API_TELL_KEY);
	tally_buf_fini(&record);
	sodium_memzero(raw, sizeof(raw));
	sodium_memzero(text, sizeof(text));
	sodium_memzero(&told.tail, sizeof(told.tail));
}

void api_key_create(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct key_new k = {.ttl_s = 0};
	int err;

	tally_buf_init(&k.name, APIKEY_NAME_MAX);
	tally_buf_init(&k.tenant, TALLY_TENANT_MAX);
	tally_buf_init(&k.prefix, TALLY_PATH_MAX);
	tally_buf_init(&k.role, APIKEY_NAME_MAX);
	tally_buf_init(&k.allow, APIKEY_ALLOW_MAX);
	err = key_read(http_req_body(req), &k, &msg);
	if (err)
		api_reply_err(a, req, err, msg.text);
	else
		key_propose(a, req, in, &k.record, NULL, k.ttl_s);
	tally_buf_fini(&k.name);
	tally_buf_fini(&k.tenant);
	tally_buf_fini(&k.prefix);
	tally_buf_fini(&k.role);
	tally_buf_fini(&k.allow);
}

/* --- aliases: so many places below the key, each can be taken once */

void api_alias_id(const uint8_t parent[APIKEY_ID_LEN], unsigned place,
    uint8_t out[APIKEY_ID_LEN])
{
	uint8_t hash[crypto_generichash_BYTES_MIN];
	uint8_t name[APIKEY_ID_LEN + 1];

	memcpy(name, parent, APIKEY_ID_LEN);
	name[APIKEY_ID_LEN] = (uint8_t)place;
	(void)crypto_generichash(
	    hash, sizeof(hash), name, sizeof(name), NULL, 0);
	memcpy(out, hash, APIKEY_ID_LEN);
}

void api_alias_set(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct apikey_record k = {
	    .role = APIKEY_READONLY, .name = tally_bytes_str("alias")};
	char path[API_KEY_PATH_LEN + 1];
	uint8_t id[APIKEY_ID_LEN];
	struct apikey_record there;
	struct query_scope s;
	struct store_txn *t;
	int err = api_reader(a, 0, &t);

	if (!in->has_key || in->is_alias) {
		api_reply_err(a, req, TALLY_EINVAL,
		    in->has_key ? "an alias has no aliases: ask with its key"
				: "whose alias? ask with an API key "
				  "(Authorization: Bearer KEY)");
		return;
	}
	for (unsigned i = 0; !err && i < API_ALIASES_MAX; i++) {
		api_alias_id(in->key_id, i, id);
		err = api_key_get(t, api_key_path(id, path), &there, &s);
	}
	if (err == TALLY_ENOTFOUND) {
		memcpy(k.parent, in->key_id, sizeof(k.parent));
		key_propose(a, req, in, &k, id, 0);
	} else {
		api_reply_err(a, req, err ? err : TALLY_EQUOTA,
		    err ? NULL : "Alias limit of 16 reached");
	}
}

/* --- the end of one */

static void key_put_delete(struct api *a, const struct api_in *told,
    struct tally_bytes path, uint32_t flags, struct tally_buf *out)
{
	struct cmd op = {.type = CMD_DELETE, .key = path, .flags = flags};

	api_fill(a, told, &op);
	op.idem = op.tenant = tally_bytes(NULL, 0);
	cmd_encode(&op, out);
}

/* With all that stand for it. */
static void key_end(struct api *a, struct http_req *req,
    const struct api_in *in, const uint8_t id[APIKEY_ID_LEN])
{
	struct cmd op = {.type = CMD_TXN};
	char path[API_KEY_PATH_LEN + 1];
	uint8_t alias[APIKEY_ID_LEN];
	struct tally_buf ops;
	struct api_in told;

	key_told(in, &told);
	tally_buf_init(&ops, CMD_ENTRY_MAX);
	cmd_txn_begin(&ops, 0, 1 + API_ALIASES_MAX, 0);
	key_put_delete(
	    a, &told, api_key_path(id, path), CMD_F_MUST_EXIST, &ops);
	for (unsigned i = 0; i < API_ALIASES_MAX; i++) {
		api_alias_id(id, i, alias);
		key_put_delete(a, &told, api_key_path(alias, path), 0, &ops);
	}
	op.value = tally_buf_bytes(&ops);
	api_fill(a, &told, &op);
	op.key = tally_bytes(NULL, 0);
	api_propose(a, req, &told, &op, API_TELL_ENTRY);
	tally_buf_fini(&ops);
}

/* Every key that there is: for when the store of one node was stolen. */
static void key_end_all(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_LIMITS, .flags = CMD_F_REMOVE};
	struct api_in told;

	key_told(in, &told);
	api_fill(a, &told, &op);
	op.key = tally_bytes(NULL, 0);
	api_propose(a, req, &told, &op, API_TELL_ENTRY);
}

int api_key_id(struct tally_bytes text, uint8_t out[APIKEY_ID_LEN])
{
	uint8_t raw[APIKEY_RAW_LEN];
	size_t len;

	if (apikey_parse(text, raw)) {
		memcpy(out, raw, APIKEY_ID_LEN);
		return 0;
	}
	return text.len == API_KEY_PATH_LEN &&
		       sodium_hex2bin(out, APIKEY_ID_LEN, (const char *)text.p,
			   text.len, NULL, &len, NULL) == 0 &&
		       len == APIKEY_ID_LEN
		   ? 0
		   : TALLY_EINVAL;
}

/* By the key itself, or its number, under one of these names. */
static int key_named(struct http_req *req, const char *const names[],
    struct tally_buf *out, uint8_t id[APIKEY_ID_LEN], struct tally_errmsg *msg)
{
	cJSON *json = NULL;
	int err = api_json(http_req_body(req), &json, msg);

	if (!err)
		err = TALLY_ENOTFOUND;
	while (err == TALLY_ENOTFOUND && *names)
		err = api_json_bytes(json, *names++, out, msg);
	cJSON_Delete(json);
	if (err == TALLY_ENOTFOUND)
		return tally_fail(
		    msg, TALLY_EINVAL, "\"%s\" is missing", names[-1]);
	if (err)
		return err;
	if (api_key_id(tally_buf_bytes(out), id) &&
	    !tally_bytes_eq(tally_buf_bytes(out), tally_bytes_str("all")))
		return tally_fail(msg, TALLY_EINVAL,
		    "this is neither an API key nor the id of one");
	return 0;
}

void api_key_delete(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	static const char *const names[] = {"api_key", "key", NULL};
	struct tally_errmsg msg = {""};
	uint8_t id[APIKEY_ID_LEN];
	struct tally_buf key;
	int err;

	tally_buf_init(&key, APIKEY_TEXT_MAX);
	err = key_named(req, names, &key, id, &msg);
	if (err)
		api_reply_err(a, req, err, msg.text);
	else if (tally_bytes_eq(tally_buf_bytes(&key), tally_bytes_str("all")))
		key_end_all(a, req, in);
	else
		key_end(a, req, in, id);
	tally_buf_fini(&key);
}

/* One's own only. */
void api_alias_delete(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	static const char *const names[] = {"alias", NULL};
	uint8_t id[APIKEY_ID_LEN] = {0}, own[APIKEY_ID_LEN];
	struct tally_errmsg msg = {""};
	struct tally_buf key;
	bool is_own = false;
	int err;

	tally_buf_init(&key, APIKEY_TEXT_MAX);
	err = key_named(req, names, &key, id, &msg);
	for (unsigned i = 0; i < API_ALIASES_MAX; i++) {
		api_alias_id(in->key_id, i, own);
		is_own = is_own || memcmp(own, id, sizeof(own)) == 0;
	}
	if (err)
		api_reply_err(a, req, err, msg.text);
	else if (!in->has_key || !is_own)
		api_reply_err(
		    a, req, TALLY_EPERM, "only a key itself ends its aliases");
	else
		key_end(a, req, in, id);
	tally_buf_fini(&key);
}
