// SPDX-License-Identifier: Apache-2.0
/* Extended attributes. Those under user.tally. are computed from the entry. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <sodium.h>

#include "base/duration.h"
#include "daemon/api/read_barrier.h"

#define USER_PREFIX "user."
#define COMPUTED_PREFIX "user.tally."

enum { TTL_DIGITS_MAX = 12 };

static bool is_computed(struct tally_bytes name)
{
	return tally_bytes_starts(name, tally_bytes_str(COMPUTED_PREFIX));
}

/* The computed attributes, in the order of computed_names. */
enum computed {
	XATTR_REVISION,
	XATTR_CREATE_REVISION,
	XATTR_VERSION,
	XATTR_FENCE,
	XATTR_HASH,
	XATTR_EXPIRES_AT,
	XATTR_TTL,
};

/* Return the enum computed of a name, or -1. */
static int find_computed(struct tally_bytes name)
{
	static const char computed_names[] =
	    "revision|create_revision|version|fence|hash|expires_at|ttl";
	const size_t len = sizeof(COMPUTED_PREFIX) - 1;

	return is_computed(name)
		   ? op_choice(computed_names,
			 tally_bytes(name.p + len, name.len - len))
		   : -1;
}

static void put_hash(struct tally_buf *out, struct tally_bytes value)
{
	uint8_t hash[CMD_HASH_LEN];
	char hex[2 * CMD_HASH_LEN + 1];

	(void)crypto_generichash(
	    hash, sizeof(hash), value.p, value.len, NULL, 0);
	tally_buf_str(
	    out, sodium_bin2hex(hex, sizeof(hex), hash, sizeof(hash)));
}

static bool has_computed(const struct tally_attr *attr, int which)
{
	/* A directory has no content. */
	if (which == XATTR_HASH && attr->kind == TALLY_KIND_DIR)
		return false;
	return which < XATTR_EXPIRES_AT || attr->expires_at_ms;
}

static int put_computed(struct request *r, int which,
    const struct tally_attr *attr, const struct entry *e)
{
	const int64_t expires_ms = attr->expires_at_ms;
	uint64_t n = 0;
	char time[32];
	int err = 0;

	if (which < 0 || !has_computed(attr, which))
		return TALLY_ENODATA;
	switch ((enum computed)which) {
	case XATTR_REVISION:
		n = attr->revision;
		break;
	case XATTR_CREATE_REVISION:
		n = attr->create_revision;
		break;
	case XATTR_VERSION:
		n = attr->version;
		break;
	case XATTR_FENCE:
		err = query_fence(r->view.txn, attr->ino, &n);
		break;
	case XATTR_TTL: /* positive, since expired entries are hidden */
		n = ((uint64_t)(expires_ms - r->view.scope.now_ms) + MS_PER_S -
			1) /
		    MS_PER_S;
		break;
	case XATTR_HASH:
		put_hash(&r->out, e->value);
		return 0;
	case XATTR_EXPIRES_AT:
		tally_clock_rfc3339(expires_ms < INT64_MAX / NS_PER_MS
					? expires_ms * NS_PER_MS
					: INT64_MAX,
		    time);
		tally_buf_str(&r->out, time);
		return 0;
	}
	tally_buf_printf(&r->out, "%" PRIu64, n);
	return err;
}

/* Computed attributes are not listed, or cp -a would try to copy them. */
static void put_names(struct tally_buf *out, const struct entry *e)
{
	struct tally_bytes name, value;
	size_t pos = 0;

	while (entry_xattr_next(e->xattrs, &pos, &name, &value)) {
		if (tally_bytes_eq(name, ENTRY_ATIME))
			continue;
		tally_buf_put(out, name.p, name.len);
		tally_buf_u8(out, 0);
	}
}

int handle_fs_xattr_get(struct request *r, const struct fs_xattr_get_args *a)
{
	const int which = find_computed(a->name);
	struct tally_bytes value = {0};
	struct tally_attr attr;
	struct entry e = {0};
	int err;

	if (which == XATTR_FENCE && r->args.common.point)
		return TALLY_ENODATA; /* locks have no history */
	if (which == XATTR_FENCE && r->view.barrier != OP_BARRIER_LOCKS)
		return read_barrier_run(r, OP_BARRIER_LOCKS);
	err = request_stat(r, &attr);
	if (!err && a->name.len)
		err = request_access(r, r->view.path, QUERY_READ);
	if (!err && !(attr.flags & TALLY_ATTR_IMPLICIT))
		err =
		    query_entry(r->view.txn, &r->view.scope, r->view.path, &e);
	if (err)
		return err;
	if (!a->name.len)
		put_names(&r->out, &e);
	else if (is_computed(a->name))
		err = put_computed(r, which, &attr, &e);
	else
		err = entry_xattr_get(e.xattrs, a->name, &value);
	if (err)
		return err;
	tally_buf_put(&r->out, value.p, value.len);
	reply_entry_headers(r, &attr);
	return reply_send(r, 200, REPLY_RAW);
}

/* Set the time to live, or clear it if the attribute is removed. */
static int change_ttl(struct request *r, const struct cmd_xattr *xattr)
{
	struct cmd cmd = {.type = CMD_SETATTR, .setattr.mask = CMD_M_TTL};
	uint64_t ttl_s = 0;

	if (!xattr->removes &&
	    (xattr->value.len > TTL_DIGITS_MAX ||
		!tally_duration_parse(xattr->value, TALLY_DURATION_S, &ttl_s)))
		return request_fail(r, TALLY_EINVAL,
		    COMPUTED_PREFIX
		    "ttl must be a number of seconds, or a duration such as 30d");
	if (xattr->create_only || xattr->replace_only)
		return request_reject(r,
		    xattr->create_only ? "create" : "replace",
		    "stored attributes");
	cmd.ttl_ms = ttl_to_ms(ttl_s);
	return propose_on_target(r, &cmd, reply_result_attr);
}

static int change(struct request *r, struct cmd *cmd)
{
	const struct tally_bytes name = cmd->xattr.name;

	if (name.len > TALLY_XATTR_NAME_MAX)
		return request_fail(r, TALLY_ETOOBIG,
		    "\"name\" must have at most %d bytes",
		    TALLY_XATTR_NAME_MAX);
	if (!tally_bytes_starts(name, tally_bytes_str(USER_PREFIX)))
		return request_fail(
		    r, TALLY_ENOTSUP, "only user.* attributes are supported");
	if (name.len == strlen(USER_PREFIX) || memchr(name.p, 0, name.len))
		return request_fail(
		    r, TALLY_EINVAL, "\"name\" is not a valid attribute name");
	if (find_computed(name) == XATTR_TTL)
		return change_ttl(r, &cmd->xattr);
	if (is_computed(name))
		return request_fail(r, TALLY_EPERM,
		    "attribute %.*s is read-only", (int)name.len,
		    (const char *)name.p);
	return propose_on_target(r, cmd, reply_result_attr);
}

int handle_fs_xattr_set(struct request *r, const struct fs_xattr_set_args *a)
{
	struct cmd cmd = {.type = CMD_SETXATTR,
	    .xattr = {.name = a->name,
		.value = a->value,
		.create_only = a->create,
		.replace_only = a->replace}};

	return change(r, &cmd);
}

int handle_fs_xattr_delete(
    struct request *r, const struct fs_xattr_delete_args *a)
{
	struct cmd cmd = {
	    .type = CMD_SETXATTR, .xattr = {.name = a->name, .removes = true}};

	return change(r, &cmd);
}
