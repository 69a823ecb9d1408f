// SPDX-License-Identifier: Apache-2.0
/* Creating, disabling, revoking and listing API keys and their aliases. */
#include <config.h>

#include "daemon/handlers/tenant/account.h"

#include <inttypes.h>
#include <sodium.h>

#include "daemon/api/credential.h"
#include "daemon/util/cluster_clock.h"

enum {
	KEYS_PAGE_MAX = 10000,
	KEY_CREATIONS_MAX = 16,
	TENANT_KEYS_MAX =
	    1000, /* beyond which a tenant cannot create its own */
	RECORD_MAX = 4096,
	REVOKED_RETAIN_S = 30 * 86400,
};

/* The choices of "role" in OP(key_create) are in this order. */
static const char *const role_names[] = {[APIKEY_READONLY] = "readonly",
    [APIKEY_READWRITE] = "readwrite",
    [APIKEY_ADMIN] = "admin"};

/* The choices of "state" in OP(key_list) are in this order, and then "all". */
static const char *const state_names[] = {[KEY_ACTIVE] = "active",
    [KEY_DISABLED] = "disabled",
    [KEY_REVOKED] = "revoked"};

static struct cmd key_command(enum cmd_type type)
{
	return (struct cmd){.type = type,

	    .space = TALLY_SPACE_AUTH,
	    .tenant = tally_bytes_str(KEY_STORE_TENANT),
	    .max_size = RECORD_MAX};
}

/* --- Creating */

static int on_created(struct request *r, const struct cmd_result *result)
{
	(void)result;
	return reply_json(r);
}

static void erase_response(struct request *r)
{
	if (r->out.p)
		sodium_memzero(r->out.p, r->out.len);
}

/* Create a key with a random secret, which only the response reveals. alias_id
 * is NULL for a root key. */
static int create(struct request *r, struct apikey_record *record,
    const struct key_id *alias_id, uint64_t ttl_s)
{
	struct cmd cmd = key_command(CMD_SET);
	uint8_t raw[APIKEY_RAW_LEN];
	char text[APIKEY_TEXT_MAX];
	struct tally_buf value = tally_buf(RECORD_MAX);
	struct key_name name;
	struct key_id id;
	int err;

	randombytes_buf(raw, sizeof(raw));
	if (alias_id)
		memcpy(raw, alias_id->bytes, APIKEY_ID_LEN);
	memcpy(id.bytes, raw, APIKEY_ID_LEN);
	apikey_text(raw, text);
	key_hash(raw, record->hash);
	cmd.key = key_name(id, &name);
	cmd.flags = CMD_F_CREATE_ONLY;
	r->on_free = erase_response;
	/* Growing the buffer later would leave a copy of the secret behind. */
	(void)tally_buf_reserve(&r->out, 2 * sizeof(text) + 64);
	json_str(reply_begin(r), alias_id ? "alias" : "key", text);
	json_str(&r->json, "id", name.text);
	sodium_memzero(raw, sizeof(raw));
	sodium_memzero(text, sizeof(text));
	apikey_record_encode(record, &value);
	cmd.value = tally_buf_bytes(&value);
	cmd.ttl_ms = ttl_to_ms(ttl_s);
	err = value.err ? value.err : propose(r, &cmd, on_created);
	tally_buf_fini(&value);
	return err;
}

static bool is_path_prefix(struct tally_bytes prefix)
{
	uint8_t path[TALLY_PATH_MAX + 1];

	if (prefix.len)
		memcpy(path, prefix.p, prefix.len);
	path[prefix.len] = 'x';
	return !tally_path_check(tally_bytes(path, prefix.len + 1));
}

struct key_count {
	struct tally_bytes tenant;
	unsigned n;
};

static int count_key(const struct stored_key *key, void *arg)
{
	struct key_count *c = arg;

	c->n += tally_bytes_eq(key->record.tenant, c->tenant);
	return c->n < TENANT_KEYS_MAX ? 0 : TALLY_EQUOTA;
}

/* Check that the administrator of a tenant may create another key. */
static int check_key_count(struct request *r)
{
	struct key_count count = {.tenant = r->client.tenant};
	/* Creations in progress are not counted, so allow only a few. */
	int err = request_hold(r, SHARE_KEY_CREATIONS, 1, KEY_CREATIONS_MAX);

	if (!err)
		err = request_open_view(r, 0);
	if (!err)
		err = key_list_all(r->view.txn, count_key, &count);
	if (err != TALLY_EQUOTA)
		return err;
	return request_fail(r, err,
	    "this tenant has %d API keys, including those revoked within 30 days; "
	    "only the cluster's administrator can create more",
	    TENANT_KEYS_MAX);
}

/* Parse UID[:GID]. Names are left to the client, whose host knows them. */
static int parse_owner(
    struct request *r, const char *text, struct apikey_record *k)
{
	struct tally_bytes rest = tally_bytes_str(text);
	const struct tally_bytes user = tally_bytes_cut(&rest, ':');
	const struct tally_bytes group = strchr(text, ':') ? rest : user;
	uint64_t uid, gid;

	if (!args_parse_u64(user, 10, &uid) || uid >= UINT32_MAX ||
	    !args_parse_u64(group, 10, &gid) || gid >= UINT32_MAX)
		return request_fail(r, TALLY_EINVAL,
		    "\"owner\" must be UID or UID:GID, in numbers; `tally key create` also accepts names");
	if (uid == 0)
		return request_fail(r, TALLY_EINVAL,
		    "root as the \"owner\" would not limit the API key; name another user, or omit it");
	k->owner_uid = (uint32_t)uid;
	k->owner_gid = (uint32_t)gid;
	return 0;
}

/* Check "backups" and "owner" against the key's other properties. */
static int check_rights(struct request *r, const struct apikey_record *k)
{
	const char *name = k->backs_up ? "backups" : "owner";
	const bool is_confined =
	    k->prefix.len || !tally_tenant_is_default(k->tenant);

	if (k->role == APIKEY_ADMIN)
		return request_fail(r, TALLY_EINVAL,
		    "the limits of \"%s\" cannot hold for an administrator, who can create other API keys; "
		    "choose another role",
		    name);
	if (k->backs_up && is_confined)
		return request_fail(r, TALLY_EINVAL,
		    "backups cover all tenants and paths, "
		    "so \"backups\" needs an API key of the tenant \"default\" without a prefix");
	if (k->backs_up && k->owner_uid && k->role != APIKEY_READONLY)
		return request_fail(r, TALLY_EINVAL,
		    "an API key that can both write and take backups could infer other users' data from their sizes, "
		    "despite its \"owner\"; "
		    "create a separate, read-only key for backups");
	return 0;
}

int handle_key_create(struct request *r, const struct key_create_args *a)
{
	struct apikey_record record = {.name = a->key_name,
	    .role = a->has_role ? APIKEY_READONLY + a->role : APIKEY_READWRITE,
	    .tenant = a->has_tenant ? a->tenant : r->client.tenant,
	    .prefix = a->prefix,
	    .backs_up = a->backups,
	    .allow = tally_bytes_str(a->has_allow ? a->allow : "")};
	int err;

	if (a->has_allow && !net_list_ok(a->allow))
		return request_fail(r, TALLY_EINVAL,
		    "\"allow\" must be a list of addresses or ranges such as \"10.0.0.0/8\"");
	if (!is_path_prefix(a->prefix))
		return request_fail(r, TALLY_EINVAL,
		    "\"prefix\" must be the beginning of a relative path");
	err = account_check_tenant(r, record.tenant);
	if (!err && a->has_owner)
		err = parse_owner(r, a->owner, &record);
	if (!err && apikey_has_rights(&record))
		err = check_rights(r, &record);
	if (!err && r->client.is_confined)
		err = check_key_count(r);
	return err ? err : create(r, &record, NULL, a->ttl);
}

/* A user of a mount must not obtain or manage the mount's credentials. */
static int check_root_key(struct request *r, int err)
{
	const struct client *c = &r->client;

	if (!c->has_key || !key_id_eq(c->key, c->root_key))
		return request_fail(r, err,
		    "%s must be called with an API key that is not itself an alias (Authorization: Bearer KEY)",
		    r->op->name);
	if (c->names_caller)
		return request_fail(r, TALLY_EPERM,
		    "%s cannot be called on behalf of another user",
		    r->op->name);
	return 0;
}

/* The record of an alias must not outlast its key by much. */
static uint64_t alias_ttl_s(
    const struct request *r, const struct stored_key *key)
{
	const int64_t left_ms = key->entry.expires_at_ms - r->view.scope.now_ms;

	if (!key->entry.expires_at_ms)
		return 0;
	return left_ms > 0 ? (uint64_t)left_ms / MS_PER_S + 1 : 1;
}

int handle_alias_create(struct request *r)
{
	struct apikey_record record = {
	    .role = APIKEY_READONLY, .name = tally_bytes_str("alias")};
	struct stored_key existing;
	struct key_id id;
	int err = check_root_key(r, TALLY_EINVAL);

	if (!err)
		err = request_open_view(r, 0);
	if (err)
		return err;
	for (unsigned slot = 0; !err && slot < KEY_ALIASES_MAX; slot++) {
		id = key_alias_id(r->client.key, slot);
		err = key_find(r->view.txn, id, &existing);
	}
	if (!err)
		return request_fail(r, TALLY_EQUOTA,
		    "this API key already has %d aliases; revoke one first",
		    KEY_ALIASES_MAX);
	memcpy(record.parent, r->client.key.bytes, APIKEY_ID_LEN);
	if (err == TALLY_ENOTFOUND)
		err = key_find(r->view.txn, r->client.key, &existing);
	return err ? err : create(r, &record, &id, alias_ttl_s(r, &existing));
}

/* --- Revoking */

static void put_step(struct cmd cmd, struct key_id id, struct tally_buf *out)
{
	struct key_name name;

	cmd.space = TALLY_SPACE_AUTH;
	cmd.key = key_name(id, &name);
	cmd_encode(&cmd, out);
}

/* Propose the transaction in ops, and free them. */
static int propose_steps(struct request *r, struct tally_buf *ops)
{
	struct cmd cmd = key_command(CMD_TXN);
	int err;

	cmd.txn.steps = tally_buf_bytes(ops);
	err = ops->err ? ops->err : propose(r, &cmd, reply_revision);
	tally_buf_fini(ops);
	return err;
}

/* Retire the record of a key, and delete its aliases. */
static int revoke_key(struct request *r, struct key_id id)
{
	struct key_name revoked;
	struct tally_buf ops = tally_buf(CMD_ENTRY_MAX);

	cmd_txn_begin(&ops, 0, 2 + KEY_ALIASES_MAX, 0);
	put_step((struct cmd){.type = CMD_SETATTR,
		     .setattr.mask = CMD_M_TTL,
		     .ttl_ms = ttl_to_ms(REVOKED_RETAIN_S)},
	    id, &ops);
	put_step((struct cmd){.type = CMD_RENAME,
		     .to.key = key_revoked_name(id, &revoked)},
	    id, &ops);
	for (unsigned slot = 0; slot < KEY_ALIASES_MAX; slot++)
		put_step((struct cmd){.type = CMD_DELETE},
		    key_alias_id(id, slot), &ops);
	return propose_steps(r, &ops);
}

static int parse_id(
    struct request *r, const char *name, const char *text, struct key_id *out)
{
	if (key_parse_id(tally_bytes_str(text), out))
		return 0;
	return request_fail(r, TALLY_EINVAL,
	    "\"%s\" is neither an API key nor the ID of one", name);
}

/* Check that the administrator of a tenant revokes a key of that tenant. */
static int check_own_key(struct request *r, const char *text)
{
	struct stored_key key;
	int err;

	if (strcmp(text, "all") == 0)
		return request_fail(r, TALLY_EPERM,
		    "only the cluster's administrator may revoke all API keys; "
		    "revoke this tenant's keys by their IDs");
	err = request_open_view(r, 0);
	return err ? err : account_find_key(r, text, &key);
}

int handle_key_revoke(struct request *r, const struct key_revoke_args *a)
{
	struct cmd revoke_all = key_command(CMD_LIMITS);
	struct key_id id;
	int err = r->client.is_confined ? check_own_key(r, a->key) : 0;

	if (err)
		return err;
	revoke_all.limits.revokes = true;
	if (strcmp(a->key, "all") == 0)
		return propose(r, &revoke_all, reply_revision);
	err = parse_id(r, "key", a->key, &id);
	return err ? err : revoke_key(r, id);
}

int handle_alias_revoke(struct request *r, const struct alias_revoke_args *a)
{
	struct key_id id;
	int err = parse_id(r, "alias", a->alias, &id);

	if (!err)
		err = check_root_key(r, TALLY_EPERM);
	if (err)
		return err;
	for (unsigned slot = 0; slot < KEY_ALIASES_MAX; slot++)
		if (key_id_eq(id, key_alias_id(r->client.key, slot)))
			return revoke_key(r, id);
	return request_fail(
	    r, TALLY_EPERM, "\"alias\" is not an alias of this API key");
}

/* --- Disabling */

static int set_disabled(struct request *r, const char *text, bool is_disabled)
{
	struct cmd step = {.type = CMD_SETXATTR,
	    .xattr.name = tally_bytes_str(KEY_XATTR_DISABLED)};
	struct stored_key key;
	struct tally_buf ops;
	int err = host_check_serving(r->host, TALLY_ENOQUORUM, &r->msg);

	if (!err)
		err = request_open_view(r, apply_visible(r->host->parts.apply));
	if (!err)
		err = account_find_key(r, text, &key);
	if (err)
		return err;
	/* Enabling sets the attribute first, so that it is always present. */
	tally_buf_init(&ops, CMD_ENTRY_MAX);
	cmd_txn_begin(&ops, 0, is_disabled ? 1 : 2, 0);
	put_step(step, key.id, &ops);
	step.xattr.removes = true;
	if (!is_disabled)
		put_step(step, key.id, &ops);
	return propose_steps(r, &ops);
}

int handle_key_disable(struct request *r, const struct key_disable_args *a)
{
	return set_disabled(r, a->key, true);
}

int handle_key_enable(struct request *r, const struct key_enable_args *a)
{
	return set_disabled(r, a->key, false);
}

/* --- Listing */

static void put_aliases(struct request *r, struct key_id root)
{
	struct stored_key alias;
	struct key_name name;

	json_array(&r->json, "aliases");
	for (unsigned slot = 0; slot < KEY_ALIASES_MAX; slot++)
		if (!key_find(r->view.txn, key_alias_id(root, slot), &alias))
			json_text(&r->json, NULL, key_name(alias.id, &name));
	json_end(&r->json);
}

/* Write a key. The detailed form adds its aliases and its tenant's usage. */
static int put_key(struct request *r, const char *member,
    const struct stored_key *key, bool detailed)
{
	const struct apikey_record *k = &key->record;
	struct json_writer *out = &r->json;
	struct key_name name;
	const struct tally_bytes id = key_name(key->id, &name);
	int err = 0;

	json_object(out, member);
	json_bytes(out, "id", id);
	json_bytes(out, "key_name", k->name);
	json_bytes(out, "tenant", k->tenant);
	json_bytes(out, "prefix", k->prefix);
	json_str(out, "role", role_names[k->role]);
	json_str(out, "state", state_names[key->state]);
	json_time(out, "created", key->entry.mtime_ns);
	json_bool(out, "backups", k->backs_up);
	if (k->owner_uid)
		json_strf(out, "owner", "%" PRIu32 ":%" PRIu32, k->owner_uid,
		    k->owner_gid);
	if (k->allow.len)
		json_bytes(out, "allow", k->allow);
	if (key->used_s)
		json_time(out, "last_used", key->used_s * NS_PER_S);
	if (key->revoked_ns)
		json_time(out, "revoked", key->revoked_ns);
	else if (key->entry.expires_at_ms)
		json_time(out, "expires", key->entry.expires_at_ms * NS_PER_MS);
	if (detailed) { /* the first three are names that InsiDB clients use */
		json_bytes(out, "key_uuid", id);
		json_bytes(out, "root_api_key", id);
		json_bytes(out, "data_scope_uuid", k->tenant);
		put_aliases(r, key->id);
		json_object(out, "usage");
		err = account_put_usage(r, k->tenant);
		json_end(out);
	}
	json_end(out);
	return err;
}

struct key_page {
	struct request *request;
	const struct key_list_args *filter;
	uint64_t skip;
	uint64_t left;
	bool detailed;
};

static bool is_selected(
    const struct key_list_args *a, const struct stored_key *key)
{
	if (a->has_role && key->record.role != APIKEY_READONLY + a->role)
		return false;
	if (!a->has_state)
		return key->state != KEY_REVOKED;
	return a->state > KEY_REVOKED || a->state == key->state;
}

static int on_key(const struct stored_key *key, void *arg)
{
	struct key_page *p = arg;

	if (!account_may_manage(p->request, key->record.tenant) ||
	    !is_selected(p->filter, key))
		return 0;
	if (p->skip) {
		p->skip--;
		return 0;
	}
	if (!p->left--)
		return TALLY_EINTR;
	return put_key(p->request, NULL, key, p->detailed);
}

static int list_keys(
    struct request *r, const struct key_list_args *a, bool detailed)
{
	struct key_page page = {r, a, a->offset,
	    page_size(a->limit, KEYS_PAGE_MAX, KEYS_PAGE_MAX), detailed};
	int err;

	json_array(reply_begin(r), detailed ? "entities" : "keys");
	err = key_list_all(r->view.txn, on_key, &page);
	return err && err != TALLY_EINTR ? err : reply_json(r);
}

int handle_key_list(struct request *r, const struct key_list_args *a)
{
	return list_keys(r, a, false);
}

int handle_key_show_all(struct request *r, const struct key_show_all_args *a)
{
	return list_keys(r,
	    &(struct key_list_args){.offset = a->offset, .limit = a->limit},
	    true);
}

int handle_key_show(struct request *r, const struct key_show_args *a)
{
	struct stored_key key;
	struct key_id id;
	int err = account_find_key(r, a->api_key, &key);

	if (err == TALLY_ENOTFOUND &&
	    key_parse_id(tally_bytes_str(a->api_key), &id) &&
	    !key_find_revoked(r->view.txn, id, &key) &&
	    account_may_manage(r, key.record.tenant))
		err = 0;
	(void)reply_begin(r);
	if (!err)
		err = put_key(r, "entity", &key, true);
	return err ? err : reply_json(r);
}

int handle_alias_list(struct request *r)
{
	(void)reply_begin(r);
	put_aliases(r, r->client.key);
	return reply_json(r);
}

/* --- The credentials of users */

static int check_may_vouch(struct request *r)
{
	const struct client *c = &r->client;

	if (c->has_credential)
		return request_fail(r, TALLY_EPERM,
		    "a credential cannot obtain another; read a new one from the mount");
	if (!c->has_key || !c->names_caller)
		return request_fail(r, TALLY_EPERM,
		    "a credential requires an API key, and a user other than root in X-Tally-Caller; "
		    "root uses that key, and the users of a node its socket");
	/* A credential has the tenant of its key. */
	if (!c->is_confined && !tally_tenant_is_default(c->tenant))
		return request_fail(r, TALLY_EPERM,
		    "a credential requires an API key of the selected tenant");
	return 0;
}

int handle_credential(struct request *r, const struct credential_args *a)
{
	const struct credential credential = {
	    .issued_ms = cluster_clock_ns() / NS_PER_MS,
	    .is_read_only = a->read_only,
	    .caller = r->headers.caller,
	    .user = r->headers.user.name};
	struct tally_buf text = tally_buf(HTTP_HEAD_MAX);
	int err = check_may_vouch(r);

	if (!err)
		err = credential_issue(r, &credential, &text);
	if (!err)
		err = text.err;
	if (!err) {
		reply_header(r, "Cache-Control: no-store");
		json_text(reply_begin(r), "credential", tally_buf_bytes(&text));
	}
	tally_buf_fini(&text);
	return err ? err : reply_json(r);
}
