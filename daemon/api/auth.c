// SPDX-License-Identifier: Apache-2.0
/* Determines a client's rights from its connection, its API key and the user on
 * whose behalf it acts.
 *
 * An ordinary user on the socket who presents no API key is always subject to
 * file modes, and no header changes who it is. Any other client is exempt from
 * them, and so loses nothing by naming a user or by saying that it has checked
 * the modes itself.
 *
 * An API key that may write can already read and replace every file in its
 * scope, so it may also name their owners. That is all that it gains by naming
 * root: its role, tenant, prefix, lock sessions and authorship are the key's,
 * and CMD_CALLER_FOREIGN denies it devices and the set-ID files of users.
 *
 * An API key with an owner is the exception to both. Whatever its connection
 * and headers say, it has the credentials of that user, and passes the same
 * checks as that user on the socket.
 *
 * A user's credential (credential.h) stands for its API key, but its holder is
 * not trusted to name anyone, and is always subject to file modes. */
#include <config.h>

#include "daemon/api/auth.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "daemon/api/credential.h"
#include "daemon/api/revocation.h"
#include "daemon/metrics/metrics.h"
#include "daemon/service/key_use.h"

/* --- Addresses */

bool auth_allows_address(
    const struct conf *conf, const uint8_t address[NET_LEN])
{
	return !*conf->listen.allow ||
	       net_list_has(conf->listen.allow, address);
}

/* Walk X-Forwarded-For backwards to the first address that is not a trusted
 * proxy. Anything before that address may be forged. */
static void follow_proxies(
    const struct conf *conf, struct tally_bytes list, uint8_t address[NET_LEN])
{
	while (list.len && net_list_has(conf->listen.proxies, address)) {
		const uint8_t *comma = memrchr(list.p, ',', list.len);
		const size_t at = comma ? (size_t)(comma - list.p) + 1 : 0;
		struct tally_bytes one = {list.p + at, list.len - at};

		while (one.len && *one.p == ' ')
			one = tally_bytes(one.p + 1, one.len - 1);
		while (one.len && one.p[one.len - 1] == ' ')
			one.len--;
		if (!net_parse(one, address)) {
			memset(address, 0, NET_LEN);
			return;
		}
		list.len = comma ? at - 1 : 0;
	}
}

static int identify_address(struct request *r)
{
	const struct conf *conf = r->host->opts.conf;
	uint8_t *address = r->client.address;
	char text[NET_TEXT_MAX];

	memcpy(address, http_req_peer(r->http)->address, NET_LEN);
	if (!*conf->listen.proxies)
		return 0;
	follow_proxies(
	    conf, http_req_header_last(r->http, "x-forwarded-for"), address);
	if (auth_allows_address(conf, address))
		return 0;
	net_text(address, text);
	return request_fail(r, TALLY_EPERM,
	    "address %s is not permitted by listen.allow in tally.yaml", text);
}

/* --- API keys */

static int check_key_address(struct request *r, struct tally_bytes allow)
{
	char text[NET_TEXT_MAX];

	if (!allow.len || http_req_peer(r->http)->is_unix ||
	    net_list_has((const char *)arena_copy(&r->arena, allow).p,
		r->client.address))
		return 0;
	net_text(r->client.address, text);
	return request_fail(r, TALLY_EPERM,
	    "address %s is not in this API key's \"allow\" list", text);
}

static int fail_key(struct request *r, int err)
{
	if (err == TALLY_EAUTH && !*r->msg.text)
		return request_fail(r, err,
		    "the API key is disabled; an administrator can enable it with `tally key enable`");
	if (err != TALLY_ENOTFOUND)
		return err;
	return request_fail(
	    r, TALLY_EAUTH, "the API key is invalid, revoked or expired");
}

/* Record what is needed to check the key again, after the state at index. */
static void record_key(
    struct request *r, const struct stored_key *key, uint64_t index)
{
	struct client *c = &r->client;

	c->has_key = true;
	c->root_key = key->id;
	c->key_name = arena_copy(&r->arena, key->record.name);
	c->caller.key_id = tally_bytes(c->root_key.bytes, APIKEY_ID_LEN);
	if (key->alias_revision)
		c->caller.alias_id = tally_bytes(c->key.bytes, APIKEY_ID_LEN);
	c->caller.alias_revision = key->alias_revision;
	r->access = (struct access){.index = index,
	    .key = c->key,
	    .alias_revision = key->alias_revision,
	    .expires_at_ms = key->entry.expires_at_ms,
	    .has_key = true};
}

/* Check the key's tenant against the client's expectations, and name it. */
static int check_key_tenant(struct request *r)
{
	const struct tally_bytes tenant = r->client.tenant;
	const struct tally_bytes before =
	    http_req_header(r->http, "x-tally-key-tenant");
	char line[TALLY_TENANT_MAX + 32];

	if (before.p && !tally_bytes_eq(before, tenant))
		return request_fail(r, TALLY_EAUTH,
		    "this API key belongs to another tenant than the client has selected or used so far; "
		    "use a key of that tenant, or restart the client without selecting one");
	(void)snprintf(line, sizeof(line), "X-Tally-Key-Tenant: %.*s\r\n",
	    (int)tenant.len, (const char *)tenant.p);
	http_req_add_headers(r->http, line);
	return 0;
}

/* Apply X-Tally-Tenant to a client with an API key. The cluster's administrator
 * may name any tenant on the listeners where it could create a key for it. Like
 * root on the socket, it is then not subject to that tenant's rates. */
static int select_tenant(struct request *r)
{
	const struct http_peer *peer = http_req_peer(r->http);
	struct client *c = &r->client;

	if (!r->headers.tenant.p ||
	    tally_bytes_eq(r->headers.tenant, c->tenant))
		return 0;
	if (!request_is_cluster_admin(r))
		return request_fail(r, TALLY_EPERM,
		    "this API key belongs to another tenant; omit X-Tally-Tenant");
	if (!peer->is_unix && !peer->is_private)
		return request_fail(r, TALLY_EPERM,
		    "an administrator can select another tenant only on the socket and on the private listener (listen.private)");
	c->tenant = arena_copy(&r->arena, r->headers.tenant);
	c->data_rate = c->event_rate = 0;
	return 0;
}

/* Verify the API key or the credential in the Authorization header. */
static int authenticate(struct request *r, struct store_txn *t,
    struct stored_key *out_key, struct credential *out_credential)
{
	struct client *c = &r->client;
	int err;

	if (!credential_parse_id(r->headers.authorization, &c->key))
		return key_authenticate(
		    t, r->headers.authorization, &c->key, out_key);
	c->has_credential = true;
	err = credential_verify(r, t, out_credential);
	return err ? err : key_find_usable(t, c->key, out_key);
}

static bool names_users(const struct request *r)
{
	const struct request_headers *h = &r->headers;

	return h->caller.p || h->holder.p || h->reader.p || h->user.is_set ||
	       h->modes_checked || http_req_header(r->http, "x-tally-owner").p;
}

/* Take from a credential what a mount would have sent in headers. */
static int apply_credential(struct request *r, const struct credential *from)
{
	struct client *c = &r->client;

	if (names_users(r))
		return request_fail(r, TALLY_EPERM,
		    "a credential names its user; omit the headers that name one, and X-Tally-Modes");
	r->headers.caller = from->caller;
	r->headers.user.name = from->user;
	c->credential_expires_ms = from->issued_ms + CREDENTIAL_LIFETIME_MS;
	/* An administrator could create keys, and select other tenants. */
	c->role = MIN(c->role,
	    from->is_read_only ? CONF_ROLE_READONLY : CONF_ROLE_READWRITE);
	/* Only root can download a backup from a mount. */
	if (from->is_read_only || !(r->op->flags & OP_BACKUP_GROUP))
		c->key_backs_up = false;
	return 0;
}

static int identify_key(struct request *r)
{
	static const enum conf_role roles[] = {
	    [APIKEY_READONLY] = CONF_ROLE_READONLY,
	    [APIKEY_READWRITE] = CONF_ROLE_READWRITE,
	    [APIKEY_ADMIN] = CONF_ROLE_ADMIN};
	struct client *c = &r->client;
	struct credential credential = {0};
	struct query_scope tenant;
	struct stored_key key;
	struct store_txn *t;
	enum key_trust trust;
	int err;

	if (!r->host->parts.node)
		return host_check_serving(r->host, TALLY_EAGAIN, &r->msg);
	/* In this order, so that the snapshot has what the lease covers. */
	trust = revocation_trust(r->host);
	/* The health checks need no key, and tell a client what is wrong. */
	if (trust == KEYS_REFUSED)
		return r->op->role == OP_ANYONE
			   ? 0
			   : revocation_fail_unconfirmed(r);
	c->key_may_be_revoked = trust != KEYS_CONFIRMED;
	err = host_snapshot_latest(r->host, &t);
	if (!err)
		err = authenticate(r, t, &key, &credential);
	if ((err == TALLY_ENOTFOUND || err == TALLY_EAUTH) &&
	    c->key_may_be_revoked &&
	    (c->has_credential ||
		key_parse_id(r->headers.authorization, &c->key)))
		return revocation_fail_unconfirmed(r);
	if (err == TALLY_ENOTFOUND || err == TALLY_EAUTH)
		metrics_add(METRIC_AUTH_FAILURES, 1);
	if (!err)
		err = query_scope(t, r->space, key.record.tenant, &tenant);
	if (err)
		return fail_key(r, err);
	record_key(r, &key, store_state(t)->applied_index);
	r->access.has_seen_tenant = !tally_tenant_is_default(key.record.tenant);
	r->access.tenant_created = tenant.created;
	c->role = roles[key.record.role];
	c->key_backs_up = key.record.backs_up;
	c->key_uid = key.record.owner_uid;
	c->key_gid = key.record.owner_gid;
	c->tenant = arena_copy(&r->arena, key.record.tenant);
	c->caller.prefix = arena_copy(&r->arena, key.record.prefix);
	c->key_revision =
	    tally_tenant_is_default(c->tenant) ? 0 : key.entry.create_revision;
	c->is_confined =
	    key.record.prefix.len || !tally_tenant_is_default(c->tenant);
	c->data_rate = tenant.max[QUOTA_RATE];
	c->event_rate = tenant.max[QUOTA_EVENT_RATE];
	err = check_key_tenant(r);
	if (!err && c->has_credential)
		err = apply_credential(r, &credential);
	if (!err)
		err = select_tenant(r);
	if (!err)
		err = check_key_address(r, key.record.allow);
	if (!err && !c->key_may_be_revoked)
		key_use_record(r->host, &key);
	return err;
}

/* --- Users */

static bool parse_id(struct tally_bytes text, uint32_t *out)
{
	uint64_t n;
	const bool is_valid = args_parse_u64(text, 10, &n) && n < UINT32_MAX;

	*out = (uint32_t)n;
	return is_valid;
}

static int parse_caller(struct request *r, struct cmd_caller *out)
{
	struct tally_bytes v = r->headers.caller;
	uint8_t groups[4 * CMD_GROUPS_MAX];
	size_t len = 0;
	bool is_valid = parse_id(tally_bytes_cut(&v, ':'), &out->uid) &&
			parse_id(tally_bytes_cut(&v, ':'), &out->gid);

	for (; is_valid && v.len; len += 4) {
		uint32_t gid;

		is_valid = len < sizeof(groups) &&
			   parse_id(tally_bytes_cut(&v, ','), &gid);
		if (is_valid)
			put_le32(groups + len, gid);
	}
	if (!is_valid)
		return request_fail(r, TALLY_EINVAL,
		    "header X-Tally-Caller must be UID:GID[:GID,...], with at most %d groups",
		    CMD_GROUPS_MAX);
	out->groups = arena_copy(&r->arena, tally_bytes(groups, len));
	return 0;
}

/* Get the supplementary groups of a local client from the kernel. */
static int load_peer_groups(struct request *r)
{
	gid_t gids[CMD_GROUPS_MAX];
	const ssize_t n = http_req_peer_groups(r->http, gids, CMD_GROUPS_MAX);
	uint8_t *groups;

	/* A group can have fewer rights than others, so none may be omitted. */
	if (n < 0 && !r->client.has_key)
		return request_fail(r, TALLY_EPERM,
		    "this user has more than %d groups; use an API key",
		    CMD_GROUPS_MAX);
	if (n <= 0)
		return 0;
	groups = arena_alloc(&r->arena, 4 * (size_t)n);
	for (ssize_t i = 0; i < n; i++)
		put_le32(groups + 4 * i, gids[i]);
	r->client.caller.groups = tally_bytes(groups, 4 * (size_t)n);
	return 0;
}

bool auth_describe_socket(const struct request *r, struct tally_attr *out)
{
	struct stat st;

	if (!http_req_peer(r->http)->is_unix || r->client.has_key ||
	    stat(r->host->opts.conf->socket, &st) != 0)
		return false;
	*out = (struct tally_attr){
	    .mode = st.st_mode & 0777, .uid = st.st_uid, .gid = st.st_gid};
	return true;
}

static bool may_connect(const struct request *r, const struct cmd_caller *c)
{
	struct tally_attr socket;

	return auth_describe_socket(r, &socket) &&
	       !query_check_mode(c, &socket, QUERY_WRITE);
}

bool auth_is_administrator(const struct request *r, uint32_t uid)
{
	return uid == 0 ||
	       (http_req_peer(r->http)->is_unix && uid == geteuid());
}

static bool in_backup_group(const struct request *r, const struct cmd_caller *c)
{
	const gid_t gid = r->host->opts.conf->backup.gid;

	return gid != (gid_t)-1 && cmd_caller_in_group(c, gid);
}

/* An ordinary user remains itself. A mount in a user namespace knows its own
 * user as root. */
static int check_own_name(struct request *r, uint32_t named)
{
	if (named == r->client.user || named == 0)
		return 0;
	return request_fail(r, TALLY_EPERM,
	    "user %" PRIu32 " may not act for user %" PRIu32
	    "; only root and the daemon's user may",
	    r->client.user, named);
}

/* Narrow the connection's rights to those of the user in X-Tally-Caller. */
static int identify_caller(struct request *r)
{
	const struct http_peer *peer = http_req_peer(r->http);
	const enum conf_role socket_role = r->host->opts.conf->socket_role;
	struct client *c = &r->client;
	struct cmd_caller named = c->caller;
	int err = parse_caller(r, &named);

	if (err)
		return err;
	if (request_checks_modes(r))
		return check_own_name(r, named.uid);
	if (peer->is_unix && auth_is_administrator(r, peer->uid))
		c->user = named.uid;
	c->caller.flags = named.flags |= CMD_CALLER_OWNS_PARENTS;
	if (c->names_owners) {
		c->uid = named.uid;
		c->gid = named.gid;
	}
	if (auth_is_administrator(r, named.uid)) {
		if (c->is_trusted)
			c->caller = named;
		return 0;
	}
	c->names_caller = !peer->is_unix || named.uid != peer->uid;
	/* The kernel knows the groups of the key's holder better. */
	if (c->is_trusted || c->names_caller)
		c->caller = named;
	c->may_back_up = (c->may_back_up || c->role == CONF_ROLE_ADMIN) &&
			 in_backup_group(r, &c->caller);
	if (c->role > socket_role)
		c->role = socket_role;
	c->caller.flags |= CMD_CALLER_UNPRIVILEGED;
	if (!r->headers.modes_checked)
		c->caller.flags |= CMD_CALLER_CHECK_MODES;
	if (!r->headers.modes_checked && r->op->kind == OP_WRITE &&
	    may_connect(r, &c->caller))
		c->caller.flags |= CMD_CALLER_SHARES_TOP;
	return 0;
}

/* Give the holder of a credential the rights that its user has in the control
 * files of the mount, whatever the connection. */
static int identify_credential_user(struct request *r)
{
	struct client *c = &r->client;
	const int err = parse_caller(r, &c->caller);

	r->headers.user.is_set = c->names_caller = true;
	r->headers.user.uid = c->uid = c->caller.uid;
	c->gid = c->caller.gid;
	c->role = MIN(c->role, r->host->opts.conf->socket_role);
	c->caller.flags = CMD_CALLER_UNPRIVILEGED | CMD_CALLER_CHECK_MODES |
			  CMD_CALLER_OWNS_PARENTS | CMD_CALLER_FOREIGN;
	return err;
}

/* Choose the default owner of an API key's new entries, which grants no rights.
 * It must not be nobody, since untrusted services run as that user. */
static int identify_owner(struct request *r)
{
	struct tally_bytes v = http_req_header(r->http, "x-tally-owner");
	struct client *c = &r->client;

	if (c->has_key && !c->has_user)
		c->uid = c->gid = 0;
	if (!v.p)
		return 0;
	if (!c->has_key)
		return request_fail(
		    r, TALLY_EPERM, "header X-Tally-Owner requires an API key");
	if (r->headers.caller.p)
		return request_fail(r, TALLY_EINVAL,
		    "header X-Tally-Owner conflicts with X-Tally-Caller; give only one");
	if (!parse_id(tally_bytes_cut(&v, ':'), &c->uid) ||
	    !parse_id(v, &c->gid))
		return request_fail(
		    r, TALLY_EINVAL, "header X-Tally-Owner must be UID:GID");
	return 0;
}

static enum conf_role listener_role(
    const struct conf *conf, const struct http_peer *peer)
{
	return peer->is_unix ? conf->socket_role : conf->public_role;
}

/* Set the rights of an ordinary user on the socket. An API key takes the place
 * of file modes and of the backup group. */
static int identify_local_user(struct request *r)
{
	struct client *c = &r->client;
	int err;

	c->caller.flags |= CMD_CALLER_OWNS_PARENTS;
	if (!c->has_key)
		c->caller.flags |=
		    CMD_CALLER_CHECK_MODES | CMD_CALLER_SHARES_TOP;
	err = load_peer_groups(r);
	c->may_back_up = !c->has_key && in_backup_group(r, &c->caller);
	return err;
}

/* Report whether a mount acts for a user who does not have its API key: one
 * who is neither root nor the user that runs it. */
static bool acts_for_guest(const struct request *r)
{
	uint32_t holder;

	if (!r->client.names_caller)
		return false;
	if (!r->headers.holder.p || !parse_id(r->headers.holder, &holder))
		return true;
	return holder != r->client.caller.uid;
}

/* Report whether the request would give a guest the rights of the key's owner.
 * The daemon checks the modes for one user only, so the mount's kernel must
 * have checked them for the guest. */
static bool lends_owner(const struct request *r)
{
	if (!acts_for_guest(r) || r->client.caller.uid == r->client.key_uid)
		return false;
	return !r->headers.modes_checked && r->op->kind != OP_SYSTEM;
}

/* Replace the client's credentials with those of its API key's owner. */
static int become_key_owner(struct request *r)
{
	struct client *c = &r->client;
	char line[64];

	(void)snprintf(line, sizeof(line),
	    "X-Tally-Key-Owner: %" PRIu32 ":%" PRIu32 "\r\n", c->key_uid,
	    c->key_gid);
	http_req_add_headers(r->http, line);
	if (lends_owner(r))
		return request_fail(r, TALLY_EPERM,
		    "this mount's API key acts as user %" PRIu32
		    "; run the command as that user or as root",
		    c->key_uid);
	c->is_trusted = c->names_owners = false;
	c->uid = c->caller.uid = c->key_uid;
	c->gid = c->caller.gid = c->key_gid;
	c->caller.groups = tally_bytes(NULL, 0);
	c->caller.flags = CMD_CALLER_UNPRIVILEGED | CMD_CALLER_CHECK_MODES |
			  CMD_CALLER_OWNS_PARENTS | CMD_CALLER_FOREIGN |
			  CMD_CALLER_KEY_OWNER;
	/* It may create its own prefix, but no other name in a top directory.
	 * Remote mounts show that as closed, and root's programs trust it. */
	if (c->caller.prefix.len)
		c->caller.flags |= CMD_CALLER_SHARES_TOP;
	return 0;
}

/* Apply the "backups" and "owner" of the API key to an identified client. */
static int apply_key_rights(struct request *r)
{
	struct client *c = &r->client;

	if (acts_for_guest(r) && !in_backup_group(r, &c->caller))
		c->key_backs_up = false;
	return c->key_uid ? become_key_owner(r) : 0;
}

static int identify(struct request *r)
{
	const struct http_peer *peer = http_req_peer(r->http);
	const struct conf *conf = r->host->opts.conf;
	const bool is_admin =
	    peer->is_unix && auth_is_administrator(r, peer->uid);
	struct client *c = &r->client;
	int err = peer->is_unix ? 0 : identify_address(r);

	c->has_user = peer->is_unix;
	c->user = c->uid = c->caller.uid = peer->uid;
	c->gid = c->caller.gid = peer->gid;
	c->tenant = r->headers.tenant.p ? r->headers.tenant
					: tally_bytes_str("default");
	c->role = is_admin ? CONF_ROLE_ADMIN : listener_role(conf, peer);
	if (!err && r->headers.authorization.p)
		err = identify_key(r);
	if (!err && c->has_credential)
		return identify_credential_user(r);
	if (!err)
		err = identify_owner(r);
	if (err)
		return err;
	c->is_trusted = is_admin || (c->has_key && c->role == CONF_ROLE_ADMIN);
	c->names_owners =
	    c->is_trusted || (c->has_key && c->role == CONF_ROLE_READWRITE);
	if (!c->names_owners)
		c->caller.flags = CMD_CALLER_UNPRIVILEGED;
	if (!c->is_trusted && peer->is_unix)
		err = identify_local_user(r);
	/* An ordinary user's key creates entries as that user does locally. */
	if (c->has_key && !peer->is_unix && c->uid != 0)
		c->caller.flags |= CMD_CALLER_OWNS_PARENTS;
	if (!request_sees_tenants(r))
		c->caller.flags |= CMD_CALLER_FOREIGN;
	if (!err && r->headers.caller.p)
		err = identify_caller(r);
	if (peer->is_unix && c->uid && c->uid == geteuid())
		c->caller.flags |= CMD_CALLER_OWNS_STORE;
	return err;
}

/* --- Roles */

int auth_refuse_backups(struct request *r)
{
	return request_fail(r, TALLY_EPERM,
	    "%s requires the role admin, or an API key from `tally key create --backups`%s",
	    r->op->name,
	    acts_for_guest(r)
		? "; on a mount, you must also be root or a member of backup.group"
		: "");
}

static int refuse_role(struct request *r, enum conf_role needed)
{
	const struct client *c = &r->client;
	const bool is_local = http_req_peer(r->http)->is_unix;

	if (c->role == CONF_ROLE_NONE && !is_local && !c->has_key)
		return request_fail(r, TALLY_EAUTH,
		    "an API key is required: "
		    "create one with `tally key create` and send it as \"Authorization: Bearer KEY\"");
	if (c->has_key && r->op->flags & OP_BACKUP_KEY)
		return auth_refuse_backups(r);
	if (c->has_credential)
		return request_fail(r, TALLY_EPERM,
		    "%s requires the role %s, and the host's mount gives this user the role %s; %s",
		    r->op->name, conf_role_name(needed),
		    conf_role_name(c->role),
		    needed == CONF_ROLE_ADMIN
			? "run it as root on a node"
			: "check whether the mount, its API key or socket_role is read-only");
	if (c->has_key && !c->names_caller)
		return request_fail(r, TALLY_EPERM,
		    "%s requires the role %s, and this API key has the role %s",
		    r->op->name, conf_role_name(needed),
		    conf_role_name(c->role));
	return request_fail(r,
	    c->role == CONF_ROLE_NONE ? TALLY_EAUTH : TALLY_EPERM,
	    "%s requires the role %s, and this %s has the role %s (see %s%s in tally.yaml)",
	    r->op->name, conf_role_name(needed),
	    is_local || c->names_caller ? "user" : "address",
	    conf_role_name(c->role),
	    is_local || c->names_caller ? "socket_role" : "public_role",
	    r->op->flags & OP_BACKUP_GROUP ? " and backup.group" : "");
}

int auth_client(struct request *r)
{
	static const enum conf_role roles[] = {[OP_ADMIN] = CONF_ROLE_ADMIN,
	    [OP_READWRITE] = CONF_ROLE_READWRITE,
	    [OP_READONLY] = CONF_ROLE_READONLY,
	    [OP_ANYONE] = CONF_ROLE_NONE};
	const struct http_peer *peer = http_req_peer(r->http);
	const struct client *c = &r->client;
	const struct op *op = r->op;
	int err = identify(r);

	if (!err)
		err = apply_key_rights(r);
	if (err)
		return err;
	/* Such a key is never confined, and is meant for
	 * the public listener. */
	if (c->key_backs_up && op->flags & OP_BACKUP_KEY)
		return 0;
	if (c->role < roles[op->role] &&
	    !(op->flags & OP_BACKUP_GROUP && c->may_back_up))
		return refuse_role(r, roles[op->role]);
	if (op->role == OP_ADMIN && !peer->is_unix && !peer->is_private)
		return request_fail(r, TALLY_EPERM,
		    "%s is available only on the socket and on the private listener (listen.private in tally.yaml)",
		    op->name);
	if (c->caller.prefix.len &&
	    (op->role == OP_ADMIN || op->flags & OP_NO_PREFIX))
		return request_fail(r, TALLY_EPERM,
		    "%s is not available to an API key with a prefix",
		    op->name);
	if (c->is_confined && !op_is_for_tenants(op))
		return request_fail(r, TALLY_EPERM,
		    "%s is reserved for the cluster's operator; "
		    "use an API key of the tenant \"default\" that has no prefix",
		    op->name);
	return 0;
}

/* --- Arguments */

/* An owner may name the group that a file already has, which a mount's kernel
 * and the state machine know. */
static bool is_group_checked_elsewhere(const struct request *r)
{
	return request_checks_modes(r)
		   ? strcmp(r->op->name, "fs_setattr") == 0
		   : r->client.names_owners && r->headers.modes_checked;
}

static bool names_unverified_user(const struct client *c)
{
	if (c->has_credential || c->key_uid)
		return false;
	return c->names_caller && !c->names_owners;
}

/* The named user is unverified, and so cannot own anything. */
static int check_unverified_owner(struct request *r)
{
	const struct common_args *a = &r->args.common;
	const struct client *c = &r->client;

	if (a->perm & (S_ISUID | S_ISGID))
		return request_fail(r, TALLY_EPERM,
		    "this connection may not set the set-user-ID or set-group-ID bit for another user");
	if ((a->has_uid && a->uid != c->uid) ||
	    (a->has_gid && a->gid != c->gid))
		return request_fail(r, TALLY_EPERM,
		    "only root or an API key may set \"uid\" or \"gid\" for another user");
	return 0;
}

static int check_owner(struct request *r)
{
	const struct common_args *a = &r->args.common;
	struct client *c = &r->client;
	const bool is_privileged = !(c->caller.flags & CMD_CALLER_UNPRIVILEGED);

	if (c->key_uid && a->has_uid && a->uid != c->key_uid)
		return request_fail(r, TALLY_EPERM,
		    "this API key acts as user %" PRIu32
		    ", and cannot give an entry to user %" PRIu64
		    "; do not set or preserve owners",
		    c->key_uid, a->uid);
	if (names_unverified_user(c))
		return check_unverified_owner(r);
	if (a->has_uid && !is_privileged && a->uid != c->uid)
		return request_fail(r, TALLY_EPERM,
		    "only root, or an API key that acts for no other user, may set \"uid\" to another user");
	if (a->has_gid && !is_privileged && !is_group_checked_elsewhere(r) &&
	    !cmd_caller_in_group(&c->caller, (uint32_t)a->gid))
		return request_fail(r, TALLY_EPERM,
		    "cannot set \"gid\": user %" PRIu32
		    " is not a member of group %" PRIu64,
		    c->uid, a->gid);
	c->uid = a->has_uid ? (uint32_t)a->uid : c->uid;
	c->gid = a->has_gid ? (uint32_t)a->gid : c->gid;
	return 0;
}

/* Report whether an ordinary user addresses a file by its number alone, as its
 * own mount does for a descriptor. */
static bool acts_on_open_file(const struct request *r)
{
	const struct args *a = &r->args;

	if (!request_checks_modes(r) || r->client.is_trusted)
		return false;
	return !a->path.len && (a->common.at || a->common.ino);
}

static bool needs_target_check(const struct request *r)
{
	const struct args *a = &r->args;

	if (!a->target)
		return false;
	/* A relative target is checked once it has been resolved. */
	if (a->common.at)
		return false;
	/* This handler finds the path that a removed file had. */
	if (!a->has_path && strcmp(r->op->name, "fs_lock_test") == 0)
		return false;
	/* The state machine checks the paths of every command again. */
	return a->has_path || r->op->kind != OP_WRITE;
}

int auth_arguments(struct request *r)
{
	const struct args *a = &r->args;
	int err = check_owner(r);

	if (acts_on_open_file(r))
		r->client.caller.flags |= CMD_CALLER_HAS_OPEN;
	if (err || !needs_target_check(r))
		return err;
	return request_check_target(r, a->path);
}
