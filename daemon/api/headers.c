// SPDX-License-Identifier: Apache-2.0
/* Decodes request headers in one pass over a table. */
#include <config.h>

#include "daemon/api/headers.h"

#include <strings.h>
#include <sys/param.h>

enum header {
	H_AUTHORIZATION,
	H_HOLDER,
	H_CALLER,
	H_READER,
	H_MODES,
	H_TENANT,
	H_KEY_TENANT, /* read by auth.c */
	H_OWNER,      /* likewise */
	H_USER,
	H_UMASK,
	H_SUDO_USER,
	H_FENCE,
	H_JOB_FENCE,
	H_ABANDONED,
	H_IDEMPOTENCY_KEY,
	H_IF_MATCH,
	H_IF_NONE_MATCH,
	H_IF_MODIFIED_SINCE,
	H_IF_UNMODIFIED_SINCE,
	H_IF_RANGE,
	H_RANGE,
	H_CLUSTER, /* these three belong to daemon/service/routing.c */
	H_FAILOVER,
	H_SEEN,
	HEADERS
};

enum { UNSUPPORTED = 1 << 30 }; /* a flag that no operation has */

static const struct {
	const char *name;
	unsigned needs; /* one of these op_flags; 0 = any operation */
	const char *syntax;
} headers[HEADERS] = {
    [H_AUTHORIZATION] = {"Authorization", 0, NULL},
    [H_HOLDER] = {"X-Tally-Key-Holder", 0, "a numeric user ID"},
    [H_CALLER] = {"X-Tally-Caller", 0, NULL},
    [H_READER] = {"X-Tally-Reader", 0, "a numeric user ID"},
    [H_MODES] = {"X-Tally-Modes", 0, "\"checked\""},
    [H_TENANT] = {"X-Tally-Tenant", OP_TENANT | OP_ANY_TENANT,
	"a name of letters, digits, '.', '_' and '-'"},
    [H_KEY_TENANT] = {"X-Tally-Key-Tenant", 0, NULL},
    [H_OWNER] = {"X-Tally-Owner", 0, NULL},
    [H_USER] = {"X-Tally-User", 0,
	"UID[:NAME], with at most 63 bytes and no ':' or '/' in the name, and accompanied by an API key"},
    [H_UMASK] = {"X-Tally-Umask", 0, "an octal number up to 777"},
    [H_SUDO_USER] = {"X-Tally-Sudo-User", 0,
	"a name of at most 63 bytes, without ':' or '/'"},
    [H_FENCE] = {"X-Tally-Fence", 0, "SESSION[:INO[:NUMBER]]"},
    [H_JOB_FENCE] = {"X-Tally-Job-Fence", 0, "the number of a session"},
    [H_ABANDONED] = {"X-Tally-Abandoned", 0, "a number"},
    [H_IDEMPOTENCY_KEY] = {"Idempotency-Key", 0, "1 to 128 bytes long"},
    [H_IF_MATCH] = {"If-Match", OP_IF_MATCH, "one revision"},
    [H_IF_NONE_MATCH] = {"If-None-Match", OP_IF_ABSENT | OP_IF_CHANGED,
	"* for a write and one revision for a read"},
    [H_IF_MODIFIED_SINCE] = {"If-Modified-Since", OP_IF_CHANGED,
	"accompanied by If-None-Match"},
    [H_IF_UNMODIFIED_SINCE] = {"If-Unmodified-Since", UNSUPPORTED, NULL},
    [H_IF_RANGE] = {"If-Range", OP_IF_RANGE, NULL},
    [H_RANGE] = {"Range", OP_RANGE, NULL},
    [H_CLUSTER] = {"X-Tally-Cluster", 0, NULL},
    [H_FAILOVER] = {"X-Tally-Failover", 0, NULL},
    [H_SEEN] = {"X-Tally-Seen", 0, NULL},
};

static bool starts_with(struct tally_bytes text, const char *prefix)
{
	const size_t len = strlen(prefix);

	return text.len >= len &&
	       strncasecmp((const char *)text.p, prefix, len) == 0;
}

static bool is_named(struct tally_bytes text, const char *name)
{
	return text.len == strlen(name) && starts_with(text, name);
}

/* Parse a revision, with or without the quotes of an entity tag. */
static bool parse_etag(struct tally_bytes v, uint64_t *out)
{
	if (v.len >= 2 && v.p[0] == '"' && v.p[v.len - 1] == '"')
		v = tally_bytes(v.p + 1, v.len - 2);
	return args_parse_u64(v, 10, out);
}

static bool parse_fence(struct tally_bytes v, struct cmd_fence *f)
{
	uint64_t *const fields[] = {&f->session, &f->ino, &f->number};

	if (!v.len || v.p[v.len - 1] == ':')
		return false;
	for (size_t i = 0; i < 3 && v.len; i++)
		if (!args_parse_u64(tally_bytes_cut(&v, ':'), 10, fields[i]))
			return false;
	return !v.len && f->session && (f->ino || !f->number);
}

/* Without ':' and '/', a name cannot imitate another author's text. */
static bool is_user_name(struct tally_bytes v)
{
	if (v.len > HISTORY_CLAIM_NAME_MAX)
		return false;
	return !v.len || (!memchr(v.p, ':', v.len) && !memchr(v.p, '/', v.len));
}

static bool parse_user(struct tally_bytes v, struct history_claim *out)
{
	uint64_t uid;

	if (!args_parse_u64(tally_bytes_cut(&v, ':'), 10, &uid))
		return false;
	if (uid > UINT32_MAX || !is_user_name(v))
		return false;
	*out = (struct history_claim){
	    .is_set = true, .uid = (uint32_t)uid, .name = v};
	return true;
}

/* Store the value of a header. Returns false if it is malformed. */
static bool set_header(struct request *r, enum header id, struct tally_bytes v)
{
	struct request_headers *h = &r->headers;

	switch (id) {
	case H_AUTHORIZATION:
		h->authorization = v;
		return true;
	case H_HOLDER:
		h->holder = v;
		return args_parse_u64(v, 10, &(uint64_t){0});
	case H_CALLER:
		h->caller = v;
		return true;
	case H_READER:
		h->reader = v;
		return args_parse_u64(v, 10, &(uint64_t){0});
	case H_MODES:
		return h->modes_checked = is_named(v, "checked");
	case H_TENANT:
		if (args_check_tenant(v))
			return false;
		h->tenant = arena_copy(&r->arena, v); /* also a C string */
		return true;
	case H_USER:
		return http_req_header(r->http, "authorization").p &&
		       parse_user(v, &h->user);
	case H_UMASK:
		return h->has_umask =
			   args_parse_u64(v, 8, &h->umask) && h->umask <= 0777;
	case H_SUDO_USER:
		h->sudo_user = v;
		return v.len && is_user_name(v);
	case H_FENCE:
		return parse_fence(v, &h->fence);
	case H_JOB_FENCE:
		return args_parse_u64(v, 10, &h->fence.job) && h->fence.job;
	case H_ABANDONED:
		return args_parse_u64(v, 10, &h->fence.abandoned);
	case H_IDEMPOTENCY_KEY:
		h->idempotency_key = v;
		return v.len && v.len <= CMD_IDEM_MAX;
	case H_IF_MATCH:
		return h->has_if_match = parse_etag(v, &h->if_match);
	case H_IF_NONE_MATCH:
		if (r->op->flags & OP_IF_ABSENT)
			return h->if_absent = is_named(v, "*");
		return h->has_if_changed = parse_etag(v, &h->if_changed);
	case H_IF_MODIFIED_SINCE: /* superseded; RFC 9110, section 13.1.3 */
		return http_req_header(r->http, "if-none-match").p;
	case H_RANGE:
		h->range = v;
		return true;
	case H_IF_RANGE:
		h->if_range = v;
		return true;
	case H_IF_UNMODIFIED_SINCE:
	case H_KEY_TENANT:
	case H_OWNER:
	case H_CLUSTER:
	case H_FAILOVER:
	case H_SEEN:
	case HEADERS:
		break;
	}
	return true;
}

/* Report whether clients pass on the header's value as a user has given it. */
static bool is_chosen_by_user(enum header id)
{
	return id == H_TENANT || id == H_FENCE || id == H_IDEMPOTENCY_KEY;
}

/* Mark the response as that to a malformed request, and return err. */
static int malformed(struct request *r, int err)
{
	http_req_add_headers(r->http, HTTP_MALFORMED);
	return err;
}

static int decode_field(struct request *r, struct tally_bytes name,
    struct tally_bytes value, unsigned *seen)
{
	static const char raw[] = "application/octet-stream";
	enum header id = H_AUTHORIZATION;
	bool is_valid;
	int err;

	if (is_named(name, "Accept"))
		r->headers.accepts_raw = starts_with(value, raw);
	if (is_named(name, "Content-Type"))
		r->headers.sends_raw = starts_with(value, raw);
	while (id < HEADERS && !is_named(name, headers[id].name))
		id++;
	if (id == HEADERS && starts_with(name, "X-Tally-"))
		return malformed(
		    r, request_fail(r, TALLY_EINVAL, "unknown header %.*s",
			   (int)MIN(name.len, 64), (const char *)name.p));
	/* Ignoring it would drop an older client's identity. */
	if (starts_with(name, "Tally-"))
		return malformed(r,
		    request_fail(r, TALLY_EINVAL,
			"header %.*s now begins with X-; upgrade this client",
			(int)MIN(name.len, 64), (const char *)name.p));
	if (id == HEADERS)
		return 0;
	if (*seen & 1U << id)
		return malformed(r,
		    request_fail(r, TALLY_EINVAL,
			"header %s is given more than once", headers[id].name));
	*seen |= 1U << id;
	is_valid = set_header(r, id, value);
	if (headers[id].needs && !(r->op->flags & headers[id].needs)) {
		err = request_fail(r, TALLY_EINVAL,
		    "%s does not support the header %s%s", r->op->name,
		    headers[id].name,
		    id == H_TENANT ? ", because it affects all tenants" : "");
		/* The user has chosen both the tenant and the operation. */
		return id == H_TENANT ? err : malformed(r, err);
	}
	if (is_valid)
		return 0;
	err = request_fail(r, TALLY_EINVAL, "header %s must be %s",
	    headers[id].name, headers[id].syntax);
	return is_chosen_by_user(id) ? err : malformed(r, err);
}

int headers_decode(struct request *r)
{
	struct tally_bytes name, value;
	unsigned seen = 0;
	int err = 0;

	for (unsigned i = 0; http_req_field(r->http, i, &name, &value); i++)
		if (decode_field(r, name, value, &seen))
			err = TALLY_EINVAL;
	return err;
}
