// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#include "base/clock.h"
#include "wire/text.h"

/* What a query or a header may set, as a table: name, kind, and where. */
enum parse_kind {
	PARSE_TEXT,  /* struct api_text */
	PARSE_U64,   /* uint64_t, and a flag that it was there */
	PARSE_I64,   /* likewise */
	PARSE_OCTAL, /* uint32_t, permission bits */
	PARSE_ID,    /* uint32_t */
	PARSE_BOOL,  /* 1 or true, 0 or false */
	PARSE_MODE,
	PARSE_CONSISTENCY,
	PARSE_SPACE,
};

struct parse_row {
	const char *name;
	enum parse_kind kind;
	size_t at;   /* in struct api_in */
	size_t flag; /* bool in struct api_in, 0 = none */
};

#define AT(member) offsetof(struct api_in, member)

static const struct parse_row parse_query_rows[] = {
    {"path", PARSE_TEXT, AT(path), 0},
    {"key", PARSE_TEXT, AT(path), 0},
    {"topic", PARSE_TEXT, AT(path), 0},
    {"prefix", PARSE_TEXT, AT(path), 0},
    {"to", PARSE_TEXT, AT(name), 0},
    {"hash", PARSE_TEXT, AT(name), 0},
    {"space", PARSE_SPACE, AT(space), 0},
    {"name", PARSE_TEXT, AT(name), 0},
    {"after", PARSE_TEXT, AT(name), 0},
    {"category", PARSE_TEXT, AT(name), 0},
    {"window", PARSE_TEXT, AT(name), 0},
    {"min_revision", PARSE_U64, AT(min_revision), 0},
    {"revision", PARSE_U64, AT(revision), AT(has_revision)},
    {"ino", PARSE_U64, AT(ino), 0},
    {"at", PARSE_U64, AT(at), 0},
    {"to_at", PARSE_U64, AT(to_at), 0},
    {"rdev", PARSE_U64, AT(rdev), 0},
    {"type", PARSE_TEXT, AT(type), 0},
    {"ino_seed", PARSE_U64, AT(ino_seed), 0},
    {"new_ino", PARSE_U64, AT(new_ino), 0},
    {"parent", PARSE_U64, AT(parent), 0},
    {"from_parent", PARSE_U64, AT(from_parent), 0},
    {"offset", PARSE_U64, AT(offset), 0},
    {"limit", PARSE_U64, AT(limit), 0},
    {"values_max", PARSE_U64, AT(values_max), 0},
    {"progress", PARSE_U64, AT(progress_ms), 0},
    {"early", PARSE_BOOL, AT(early), 0},
    {"size", PARSE_U64, AT(size), AT(has_size)},
    {"ttl", PARSE_U64, AT(ttl_s), AT(has_ttl)},
    {"mtime_ns", PARSE_I64, AT(mtime_ns), AT(has_mtime)},
    {"atime_ns", PARSE_I64, AT(atime_ns), AT(has_atime)},
    {"perm", PARSE_OCTAL, AT(perm), AT(has_perm)},
    {"uid", PARSE_ID, AT(uid), AT(has_uid)},
    {"gid", PARSE_ID, AT(gid), AT(has_gid)},
    {"excl", PARSE_BOOL, AT(excl), 0},
    {"setattr", PARSE_BOOL, AT(setattr), 0},
    {"noreplace", PARSE_BOOL, AT(noreplace), 0},
    {"exchange", PARSE_BOOL, AT(exchange), 0},
    {"create", PARSE_BOOL, AT(create), 0},
    {"replace", PARSE_BOOL, AT(replace), 0},
    {"values", PARSE_BOOL, AT(values), 0},
    {"mode", PARSE_MODE, AT(mode), 0},
    {"consistency", PARSE_CONSISTENCY, AT(consistency), 0},
    {"session", PARSE_U64, AT(session), 0},
    {"owner", PARSE_U64, AT(owner), 0},
    {"start", PARSE_U64, AT(start), 0},
    {"end", PARSE_U64, AT(end), AT(has_end)},
    {"wait", PARSE_U64, AT(wait), 0},
    {"pid", PARSE_U64, AT(pid), 0},
    {"seen", PARSE_U64, AT(seen), 0},
    {"timeout_ms", PARSE_U64, AT(timeout_ms), 0},
    {"posix", PARSE_BOOL, AT(posix), 0},
    {"shared", PARSE_BOOL, AT(shared), 0},
    {"followerId", PARSE_TEXT, AT(path), 0},
    {"followerAddr", PARSE_TEXT, AT(name), 0},
};

/* A decimal number and nothing else. */
static int parse_number(const char *s, int base, uint64_t max, uint64_t *out)
{
	char *end;

	if (*s < '0' || *s > '9')
		return TALLY_EINVAL;
	errno = 0;
	*out = strtoull(s, &end, base);
	return errno || *end || *out > max ? TALLY_EINVAL : 0;
}

static int parse_text(struct tally_bytes v, struct api_text *out)
{
	if (v.len > sizeof(out->p))
		return TALLY_ENAMETOOLONG;
	memcpy(out->p, v.p, v.len);
	out->len = (uint16_t)v.len;
	out->is_set = true;
	return 0;
}

static int parse_bool(const char *s, bool *out)
{
	*out = strcmp(s, "1") == 0 || strcmp(s, "true") == 0;
	return *out || strcmp(s, "0") == 0 || strcmp(s, "false") == 0
		   ? 0
		   : TALLY_EINVAL;
}

static int parse_mode(const char *s, enum api_write_mode *out)
{
	static const char *const names[] = {"replace", "append", "at"};

	for (int i = API_WRITE_REPLACE; i <= API_WRITE_AT; i++) {
		if (strcmp(s, names[i]) == 0) {
			*out = (enum api_write_mode)i;
			return 0;
		}
	}
	return TALLY_EINVAL;
}

/* linearizable, local or bounded:MS */
static int parse_consistency(const char *s, struct api_in *in)
{
	static const char bounded[] = "bounded:";

	if (strcmp(s, "linearizable") == 0) {
		in->consistency = API_LINEARIZABLE;
		return 0;
	}
	if (strcmp(s, "local") == 0) {
		in->consistency = API_LOCAL;
		return 0;
	}
	if (strncmp(s, bounded, sizeof(bounded) - 1) != 0)
		return TALLY_EINVAL;
	in->consistency = API_BOUNDED;
	return parse_number(
	    s + sizeof(bounded) - 1, 10, INT64_MAX, &in->bound_ms);
}

static int parse_space(const char *s, enum tally_space *out)
{
	if (strcmp(s, "keys") == 0)
		*out = TALLY_SPACE_KEYS;
	else if (strcmp(s, "cache") == 0)
		*out = TALLY_SPACE_CACHE;
	else if (strcmp(s, "blobs") == 0)
		*out = TALLY_SPACE_BLOBS;
	else if (strcmp(s, "events") == 0)
		*out = TALLY_SPACE_EVENTS;
	else
		return TALLY_EINVAL;
	return 0;
}

static int parse_i64(const char *s, int64_t *out)
{
	uint64_t u;
	int err = parse_number(*s == '-' ? s + 1 : s, 10, INT64_MAX, &u);

	if (!err)
		*out = *s == '-' ? -(int64_t)u : (int64_t)u;
	return err;
}

static int parse_u32(const char *s, int base, uint64_t max, uint32_t *out)
{
	uint64_t u;
	int err = parse_number(s, base, max, &u);

	if (!err)
		*out = (uint32_t)u;
	return err;
}

static int parse_value(
    struct api_in *in, const struct parse_row *row, struct tally_buf *v)
{
	void *at = (char *)in + row->at;
	const char *s;

	if (row->kind == PARSE_TEXT)
		return parse_text(tally_buf_bytes(v), at);
	if (v->len && memchr(v->p, 0, v->len))
		return TALLY_EINVAL;
	tally_buf_u8(v, 0);
	if (v->err)
		return TALLY_EINVAL;
	s = (const char *)v->p;
	switch (row->kind) {
	case PARSE_U64:
		return parse_number(s, 10, UINT64_MAX, at);
	case PARSE_I64:
		return parse_i64(s, at);
	case PARSE_OCTAL:
		return parse_u32(s, 8, 07777, at);
	case PARSE_ID:
		return parse_u32(s, 10, UINT32_MAX - 1, at);
	case PARSE_BOOL:
		return parse_bool(s, at);
	case PARSE_MODE:
		return parse_mode(s, at);
	case PARSE_CONSISTENCY:
		return parse_consistency(s, in);
	case PARSE_SPACE:
		return parse_space(s, at);
	case PARSE_TEXT:
		break;
	}
	return 0;
}

static const struct parse_row *parse_find(struct tally_bytes name)
{
	for (size_t i = 0;
	     i < sizeof(parse_query_rows) / sizeof(parse_query_rows[0]); i++)
		if (strlen(parse_query_rows[i].name) == name.len &&
		    memcmp(parse_query_rows[i].name, name.p, name.len) == 0)
			return &parse_query_rows[i];
	return NULL;
}

/* `from` is a path for a rename, and else a revision or sequence number. */
static int parse_from(struct api_in *in, struct tally_buf *v)
{
	struct parse_row text = {"from", PARSE_TEXT, AT(path), 0};
	struct parse_row number = {"from", PARSE_U64, AT(from), 0};

	if (in->route->handler == api_fs_rename)
		return parse_value(in, &text, v);
	in->has_from = true;
	return parse_value(in, &number, v);
}

static int parse_pair(struct api_in *in, struct tally_bytes name,
    struct tally_bytes value, struct tally_errmsg *msg)
{
	const struct parse_row *row = parse_find(name);
	struct tally_buf v;
	int err;

	if (!row && !(name.len == 4 && memcmp(name.p, "from", 4) == 0))
		return 0;
	tally_buf_init(&v, API_NAME_LEN + 1);
	err = http_unescape(value, false, &v);
	if (!err)
		err = row ? parse_value(in, row, &v) : parse_from(in, &v);
	if (err == TALLY_ETOOBIG)
		err = TALLY_ENAMETOOLONG;
	if (err)
		(void)tally_fail(msg, err, "bad value of %.*s in the query",
		    (int)name.len, (const char *)name.p);
	else if (row && row->flag)
		*(bool *)((char *)in + row->flag) = true;
	tally_buf_fini(&v);
	return err;
}

static int parse_query(
    struct tally_bytes q, struct api_in *in, struct tally_errmsg *msg)
{
	int err = 0;

	while (!err && q.len) {
		const uint8_t *amp = memchr(q.p, '&', q.len);
		size_t len = amp ? (size_t)(amp - q.p) : q.len;
		const uint8_t *eq = memchr(q.p, '=', len);
		size_t name = eq ? (size_t)(eq - q.p) : len;

		err = parse_pair(in, tally_bytes(q.p, name),
		    tally_bytes(
			q.p + name + (eq ? 1 : 0), len - name - (eq ? 1 : 0)),
		    msg);
		len += amp ? 1 : 0;
		q = tally_bytes(q.p + len, q.len - len);
	}
	return err;
}

static bool parse_is_raw(struct tally_bytes v)
{
	static const char type[] = "application/octet-stream";

	return v.len >= sizeof(type) - 1 &&
	       strncasecmp((const char *)v.p, type, sizeof(type) - 1) == 0;
}

/* "123" with its quotes, or without. */
static int parse_etag(struct tally_bytes v, uint64_t *out)
{
	char s[24];

	if (v.len >= 2 && v.p[0] == '"' && v.p[v.len - 1] == '"')
		v = tally_bytes(v.p + 1, v.len - 2);
	if (v.len >= sizeof(s))
		return TALLY_EINVAL;
	memcpy(s, v.p, v.len);
	s[v.len] = '\0';
	return parse_number(s, 10, UINT64_MAX, out);
}

static int parse_conditions(const struct http_req *req, struct api_in *in)
{
	struct tally_bytes v = http_req_header(req, "if-match");
	int err = 0;

	if (v.p) {
		err = parse_etag(v, &in->if_match);
		in->has_if_match = true;
	}
	v = http_req_header(req, "if-none-match");
	if (v.len == 1 && v.p[0] == '*')
		in->if_none_match_any = true;
	else if (v.p && parse_etag(v, &in->if_none_match) == 0)
		in->has_if_none_match = true;
	/* a read may ignore what it does not know, a write must not */
	if (v.p && !in->if_none_match_any && in->route->class == API_C_WRITE)
		err = TALLY_EINVAL;
	return err;
}

static int parse_id_header(
    const struct http_req *req, const char *name, uint32_t *out, bool *out_has)
{
	struct tally_bytes v = http_req_header(req, name);
	uint64_t u;
	int err;

	if (!v.p || *out_has)
		return 0;
	err = parse_etag(v, &u);
	if (err || u >= UINT32_MAX)
		return TALLY_EINVAL;
	*out = (uint32_t)u;
	*out_has = true;
	return 0;
}

/* Only root gives away what it has. */
static bool parse_may_own(const struct api_in *in, const struct http_peer *peer)
{
	return (!in->has_uid || in->uid == peer->uid) &&
	       (!in->has_gid || in->gid == peer->gid);
}

static bool parse_is_root(const struct http_peer *peer)
{
	return peer->is_unix && (peer->uid == 0 || peer->uid == geteuid());
}

/* Consume a decimal number and the separator that may follow it. */
static int parse_field(
    struct tally_bytes *v, char separator, uint64_t max, uint64_t *out)
{
	const uint8_t *end = memchr(v->p, separator, v->len);
	size_t len = end ? (size_t)(end - v->p) : v->len;
	int err = parse_etag(tally_bytes(v->p, len), out);

	len += end != NULL;
	*v = tally_bytes(v->p + len, v->len - len);
	return err || *out > max ? TALLY_EINVAL : 0;
}

static int parse_caller(struct tally_bytes v, struct api_in *in)
{
	uint64_t uid, gid, group;

	if (parse_field(&v, ':', UINT32_MAX - 1, &uid) ||
	    parse_field(&v, ':', UINT32_MAX - 1, &gid))
		return TALLY_EINVAL;
	in->caller.uid = (uint32_t)uid;
	in->caller.gid = (uint32_t)gid;
	for (; v.len; in->groups_len += 4) {
		if (in->groups_len == sizeof(in->groups) ||
		    parse_field(&v, ',', UINT32_MAX - 1, &group))
			return TALLY_EINVAL;
		put_le32(in->groups + in->groups_len, (uint32_t)group);
	}
	return 0;
}

static int parse_fence(struct tally_bytes v, struct cmd_fence *f)
{
	int err = parse_field(&v, ':', UINT64_MAX, &f->session);

	if (!err && v.len)
		err = parse_field(&v, ':', UINT64_MAX, &f->ino);
	if (!err && v.len)
		err = parse_field(&v, ':', UINT64_MAX, &f->number);
	return err || v.len || !f->session ? TALLY_EINVAL : 0;
}

int api_parse_owner(struct api *a, const struct http_req *req,
    struct api_in *in, struct tally_errmsg *msg)
{
	struct tally_bytes named = http_req_header(req, "x-tally-caller");
	struct tally_bytes fence = http_req_header(req, "x-tally-fence");
	struct http_peer owner = *http_req_peer(req);
	bool is_setattr = in->route->handler == api_fs_setattr;
	bool trusted = parse_is_root(&owner) ||
		       (in->has_key && in->role == CONF_ROLE_ADMIN);
	int err = 0;

	in->peer_uid = in->caller.uid = owner.uid;
	in->caller.gid = owner.gid;
	in->is_store_owner = owner.is_unix && owner.uid == geteuid();
	if (fence.p && parse_fence(fence, &in->fence))
		return tally_fail(msg, TALLY_EINVAL,
		    "X-Tally-Fence must be SESSION[:INO[:NUMBER]]");
	if (named.p && parse_caller(named, in))
		return tally_fail(msg, TALLY_EINVAL,
		    "X-Tally-Caller must be UID:GID[:GROUP,...]");
	if (named.p && trusted) {
		owner.uid = in->caller.uid;
		owner.gid = in->caller.gid;
	}
	if (named.p && in->caller.uid && in->caller.uid != geteuid()) {
		trusted = false;
		if (in->role > a->opts.conf->socket_role)
			in->role = a->opts.conf->socket_role;
		if (!http_req_header(req, "x-tally-modes").p)
			in->caller.flags |= CMD_CALLER_CHECK_MODES;
	}
	if (trusted) {
		if (in->caller.uid && in->caller.uid == geteuid())
			in->caller.flags |= CMD_CALLER_OWNS_STORE;
		err =
		    parse_id_header(req, "x-tally-uid", &in->uid, &in->has_uid);
		if (!err)
			err = parse_id_header(
			    req, "x-tally-gid", &in->gid, &in->has_gid);
	} else {
		in->caller.flags |= CMD_CALLER_UNPRIVILEGED;
		if (owner.is_unix || named.p)
			in->caller.flags |= CMD_CALLER_OWNS_PARENTS;
		for (size_t i = 0; i < in->groups_len; i += 4)
			if (in->has_gid && owner.uid == in->caller.uid &&
			    get_le32(in->groups + i) == in->gid)
				owner.gid = in->gid;
		if (!is_setattr && !in->setattr)
			in->has_uid = in->has_gid = false;
		else if (!parse_may_own(in, &owner))
			err = TALLY_EPERM;
		if (owner.uid != in->caller.uid && in->perm & 06000)
			err = TALLY_EPERM;
	}
	if (!in->has_uid && !is_setattr)
		in->uid = owner.uid;
	if (!in->has_gid && !is_setattr)
		in->gid = owner.gid;
	if (err)
		return tally_fail(msg, err,
		    err == TALLY_EPERM ? "only root changes owners"
				       : "bad header of the request");
	return 0;
}

static int parse_header_text(const struct http_req *req, const char *name,
    size_t max, struct api_text *out)
{
	struct tally_bytes v = http_req_header(req, name);

	if (!v.p)
		return 0;
	if (v.len == 0 || v.len > max)
		return TALLY_EINVAL;
	return parse_text(v, out);
}

/* Those of our own records are nobody's to name. */
int api_check_tenant(struct tally_bytes name)
{
	if (tally_bytes_eq(name, tally_bytes_str(API_KEY_TENANT)) ||
	    tally_bytes_eq(name, tally_bytes_str(API_SLOT_TENANT)))
		return TALLY_EINVAL;
	return tally_path_check_tenant(name);
}

int api_parse_account(
    struct tally_bytes body, struct api_in *in, struct tally_errmsg *msg)
{
	static const char *const keys[] = {
	    "api_key", "root_api_key", "alias", "id"};
	struct tally_buf text;
	cJSON *json = NULL;
	int err = body.len ? api_json(body, &json, msg) : 0;

	tally_buf_init(&text, API_NAME_LEN);
	for (size_t i = 0; !err && i < sizeof(keys) / sizeof(keys[0]); i++) {
		err = api_json_bytes(json, keys[i], &text, msg);
		err = err == TALLY_ENOTFOUND ? 0 : err;
	}
	if (!err && text.len)
		err = parse_text(tally_buf_bytes(&text), &in->name);
	tally_buf_reset(&text);
	if (!err)
		err = api_json_bytes(json, "tenant", &text, msg);
	if (!err)
		err = api_check_tenant(tally_buf_bytes(&text));
	if (!err)
		err = parse_text(tally_buf_bytes(&text), &in->tenant);
	if (!err || err == TALLY_ENOTFOUND)
		err = api_json_u64(json, "offset", &in->offset, msg);
	if (!err || err == TALLY_ENOTFOUND)
		err = api_json_u64(json, "limit", &in->limit, msg);
	cJSON_Delete(json);
	tally_buf_fini(&text);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static bool parse_is_of_locks(const struct api_in *in)
{
	static const char fence[] = "user.tally.fence";

	return in->route->handler == api_lock_wait ||
	       in->route->handler == api_fs_lock_test ||
	       (in->route->handler == api_fs_xattr_get &&
		   tally_bytes_eq(
		       api_bytes(&in->name), tally_bytes_str(fence)));
}

int api_parse(struct api *a, const struct http_req *req, struct api_in *in,
    struct tally_errmsg *msg)
{
	const struct http_peer *peer = http_req_peer(req);
	int err;

	in->role = parse_is_root(peer) ? CONF_ROLE_ADMIN
		   : peer->is_unix     ? a->opts.conf->socket_role
				       : a->opts.conf->public_role;
	in->space = TALLY_SPACE_KEYS;
	err = parse_query(http_req_query(req), in, msg);
	if (err)
		return err;
	in->space = api_route_space(in->route, in->space);
	/* a lock has no revision by which a local read could know it */
	in->of_locks = parse_is_of_locks(in);
	if (in->of_locks)
		in->consistency = API_LINEARIZABLE;
	if (in->route->class == API_C_WATCH)
		ws_read_head(req, &in->ws);
	in->raw = parse_is_raw(http_req_header(req, "accept"));
	in->raw_body = parse_is_raw(http_req_header(req, "content-type"));
	err = parse_header_text(
	    req, "x-tally-tenant", TALLY_TENANT_MAX, &in->tenant);
	if (!err && !in->tenant.is_set)
		err = parse_text(tally_bytes_str("default"), &in->tenant);
	if (!err)
		err = api_check_tenant(api_bytes(&in->tenant));
	if (err)
		return tally_fail(msg, err,
		    "bad X-Tally-Tenant: use letters, "
		    "digits, '.', '_' and '-'");
	err =
	    parse_header_text(req, "idempotency-key", CMD_IDEM_MAX, &in->idem);
	if (err)
		return tally_fail(msg, err,
		    "Idempotency-Key must have 1 to %d bytes", CMD_IDEM_MAX);
	err = parse_header_text(req, "range", API_NAME_LEN, &in->range);
	if (!err)
		err = parse_conditions(req, in);
	return err ? tally_fail(msg, err, "bad header of the request") : 0;
}

/* --- JSON bodies */

/* An escaped NUL: cJSON would cut the string there. */
static bool parse_has_nul(struct tally_bytes body)
{
	static const char esc[] = "\\u0000";
	const uint8_t *p = body.p;
	const uint8_t *end = body.p + body.len;

	while ((p = memmem(p, (size_t)(end - p), esc, sizeof(esc) - 1))) {
		const uint8_t *first = p;

		while (first > body.p && first[-1] == '\\')
			first--;
		if ((p - first) % 2 == 0) /* not a backslash's own escape */
			return true;
		p++;
	}
	return false;
}

int api_json(struct tally_bytes body, cJSON **out, struct tally_errmsg *msg)
{
	const char *end = NULL;
	cJSON *j;

	if (body.len == 0)
		return tally_fail(
		    msg, TALLY_EINVAL, "a JSON object is missing");
	if (!tally_utf8_valid(body) || parse_has_nul(body))
		return tally_fail(msg, TALLY_EINVAL,
		    "JSON must be UTF-8 without \\u0000: send such a value raw "
		    "(application/octet-stream) or as ..._base64");
	j = cJSON_ParseWithLengthOpts((const char *)body.p, body.len, &end, 0);
	while (j && end < (const char *)body.p + body.len &&
	       (*end == ' ' || *end == '\n' || *end == '\r' || *end == '\t'))
		end++;
	if (!j || !cJSON_IsObject(j) ||
	    end != (const char *)body.p + body.len) {
		cJSON_Delete(j);
		return tally_fail(
		    msg, TALLY_EINVAL, "the body is not one JSON object");
	}
	*out = j;
	return 0;
}

int api_json_bytes(const cJSON *obj, const char *name, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	const cJSON *v = cJSON_GetObjectItemCaseSensitive(obj, name);
	char encoded[64];
	int err = 0;

	if (v) {
		if (!cJSON_IsString(v))
			return tally_fail(
			    msg, TALLY_EINVAL, "\"%s\" must be a string", name);
		tally_buf_str(out, v->valuestring);
	} else {
		(void)snprintf(encoded, sizeof(encoded), "%s_base64", name);
		v = cJSON_GetObjectItemCaseSensitive(obj, encoded);
		if (!v)
			return TALLY_ENOTFOUND;
		err = cJSON_IsString(v)
			  ? tally_base64_decode(
				tally_bytes_str(v->valuestring), out)
			  : TALLY_EINVAL;
		if (err == TALLY_EINVAL)
			return tally_fail(
			    msg, err, "\"%s\" is not base64", encoded);
	}
	if (out->err == TALLY_ETOOBIG)
		return tally_fail(msg, TALLY_ETOOBIG,
		    "\"%s\" is too large, at most %zu bytes", name, out->limit);
	return err ? err : out->err;
}

int api_json_u64(
    const cJSON *obj, const char *name, uint64_t *out, struct tally_errmsg *msg)
{
	const cJSON *v = cJSON_GetObjectItemCaseSensitive(obj, name);
	const double most = 9007199254740992.0; /* 2^53: exact in JSON */

	if (!v)
		return TALLY_ENOTFOUND;
	if (cJSON_IsString(v) &&
	    parse_number(v->valuestring, 10, UINT64_MAX, out) == 0)
		return 0;
	if (!cJSON_IsNumber(v) || v->valuedouble < 0 || v->valuedouble > most ||
	    v->valuedouble != (double)(uint64_t)v->valuedouble)
		return tally_fail(msg, TALLY_EINVAL,
		    "\"%s\" must be a whole number, 0 or more", name);
	*out = (uint64_t)v->valuedouble;
	return 0;
}
