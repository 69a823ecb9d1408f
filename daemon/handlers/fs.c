// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "wire/op.h"
#include "wire/text.h"

/* Files: what the mount needs. Reads first, then operations. */

enum {
	FS_FILE_PERM = 0644,
	FS_DIR_PERM = 0755,
	FS_TARGET_MAX = 4095,
	/* Of log entries: times of access, chosen numbers. Left out while not
	 * every member knows it. */
	FS_FORMAT = 3,
	FS_EXCHANGE_FORMAT = 5,
	FS_MS_PER_S = 1000,
	FS_NS_PER_MS = 1000000,
};

static int fs_check_path(const struct api_in *in)
{
	return in->path.len ? tally_path_check(api_bytes(&in->path)) : 0;
}

static void fs_reply_attr(struct http_req *req, const struct api_in *in,
    uint64_t revision, const struct tally_attr *attr)
{
	struct api_headers h;
	struct tally_buf out;

	(void)api_headers(&h, revision, attr);
	tally_buf_init(&out, API_JSON_EXTRA);
	if (in->raw)
		tally_attr_put(attr, &out);
	else
		tally_attr_json(attr, &out);
	http_reply(req, 200,
	    in->raw ? "application/octet-stream" : "application/json", h.text,
	    tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

static int fs_find(struct api *a, const struct api_in *in,
    struct store_txn **out_t, struct query_scope *out_s, struct tally_attr *out)
{
	int err = fs_check_path(in);

	if (!err)
		err = api_scope(a, in, out_t, out_s);
	if (!err)
		err = api_check_parent(in, *out_t, out_s);
	if (!err)
		err = query_stat(*out_t, out_s, api_bytes(&in->path), out);
	if (!err && in->ino && in->ino != out->ino)
		err = TALLY_ESTALE;
	return err;
}

void api_fs_stat(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_attr attr;
	struct query_scope s;
	struct store_txn *t;
	struct api_headers h;
	int err;

	if (in->is_same) {
		http_reply(req, 304, NULL,
		    api_headers(
			&h, in->as_of > in->from ? in->as_of : in->from, NULL),
		    tally_bytes(NULL, 0));
		return;
	}
	err = fs_find(a, in, &t, &s, &attr);
	if (err)
		api_reply_err(a, req, err, NULL);
	else
		fs_reply_attr(req, in, api_read_revision(a, t), &attr);
}

void api_fs_trace(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct api_headers h;
	struct query_scope s;
	struct tally_buf path, out;
	struct store_txn *t;
	int err = fs_check_path(in);

	tally_buf_init(&path, TALLY_PATH_MAX);
	tally_buf_put(&path, in->path.p, in->path.len);
	if (!err)
		err = api_scope(a, in, &t, &s);
	if (!err)
		err = query_trace(t, &s, in->from, in->ino, &path);
	if (!err && !api_in_reach(in, tally_buf_bytes(&path)))
		err = TALLY_EPERM;
	if (err) {
		api_reply_err(a, req, err,
		    err == TALLY_ERANGE
			? "it cannot be told any more where this entry is"
			: NULL);
		tally_buf_fini(&path);
		return;
	}
	tally_buf_init(&out, API_JSON_EXTRA);
	tally_buf_str(&out, "{");
	tally_json_member(&out, "path", tally_buf_bytes(&path));
	tally_buf_str(&out, "}");
	http_reply(req, 200,
	    in->raw ? "application/octet-stream" : "application/json",
	    api_headers(&h, store_state(t)->revision, NULL),
	    tally_buf_bytes(in->raw ? &path : &out));
	tally_buf_fini(&out);
	tally_buf_fini(&path);
}

static void fs_reply_read(struct api *a, struct http_req *req,
    const struct api_in *in, const char *headers, const struct tally_attr *attr,
    struct tally_bytes value)
{
	struct tally_buf out;

	tally_buf_init(&out, API_ANSWER_MAX);
	if (in->raw) {
		tally_attr_put(attr, &out);
		tally_buf_put(&out, value.p, value.len);
	} else {
		tally_buf_str(&out, "{\"attr\":");
		tally_attr_json(attr, &out);
		tally_buf_str(&out, ",");
		tally_json_member(&out, "data", value);
		tally_buf_str(&out, "}");
	}
	if (out.err)
		api_reply_err(a, req, out.err, NULL);
	else
		http_reply(req, 200,
		    in->raw ? "application/octet-stream" : "application/json",
		    headers, tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

void api_fs_read(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_attr attr;
	struct api_headers h;
	struct query_scope s;
	struct store_txn *t;
	struct entry e;
	int err = fs_find(a, in, &t, &s, &attr);

	if (!err && attr.kind == TALLY_KIND_DIR)
		err = TALLY_EISDIR;
	if (!err)
		err = query_entry(t, &s, api_bytes(&in->path), &e);
	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	(void)api_headers(&h, api_read_revision(a, t), &attr);
	if (in->has_if_none_match && in->if_none_match == attr.revision)
		http_reply(req, 304, NULL, h.text, tally_bytes(NULL, 0));
	else
		fs_reply_read(a, req, in, h.text, &attr, e.value);
}

struct fs_list {
	const struct api_in *in;
	struct store_txn *t;
	struct query_scope s;
	struct tally_buf out;
	uint64_t left;
	struct tally_bytes begins; /* only such names */
	bool more;
	bool first;
};

/* Of an entry of the listing. TALLY_ENODATA: it is not to come with it. */
static int fs_list_value(const struct fs_list *l, struct tally_bytes name,
    const struct tally_attr *attr, struct entry *out)
{
	const struct api_in *in = l->in;
	uint8_t buf[TALLY_PATH_MAX];
	struct tally_bytes path = {
	    buf, name.len + in->path.len + (in->path.len > 0)};

	if (!in->values_max || attr->size > in->values_max ||
	    attr->kind == TALLY_KIND_DIR || l->s.space != TALLY_SPACE_KEYS ||
	    path.len > sizeof(buf))
		return TALLY_ENODATA;
	memcpy(buf, in->path.p, in->path.len);
	buf[in->path.len] = '/';
	memcpy(buf + path.len - name.len, name.p, name.len);
	return api_in_reach(in, path) ? query_entry(l->t, &l->s, path, out)
				      : TALLY_ENODATA;
}

static int on_child(
    struct tally_bytes name, const struct tally_attr *attr, void *arg)
{
	struct fs_list *l = arg;
	struct entry e = {0};
	size_t n;
	int order, err;

	n = name.len < l->begins.len ? name.len : l->begins.len;
	order = n ? memcmp(name.p, l->begins.p, n) : 0;
	if (order > 0)
		return TALLY_EINTR; /* all have been */
	if (order < 0 || name.len < l->begins.len)
		return 0;
	if (l->left == 0 ||
	    (l->in->values_max && l->out.len >= API_LIST_BYTES)) {
		l->more = true;
		return TALLY_EINTR; /* enough */
	}
	l->left--;
	err = fs_list_value(l, name, attr, &e);
	if (err && err != TALLY_ENODATA)
		return err;
	if (l->in->raw) {
		tally_attr_put(attr, &l->out);
		tally_buf_le16(&l->out,
		    (uint16_t)(name.len | (err ? 0 : TALLY_LIST_VALUE)));
		tally_buf_put(&l->out, name.p, name.len);
		tally_buf_put(&l->out, e.value.p, e.value.len);
		return l->out.err;
	}
	tally_buf_str(&l->out, l->first ? "{" : ",{");
	l->first = false;
	tally_json_member(&l->out, "name", name);
	tally_buf_str(&l->out, ",");
	tally_attr_members(attr, &l->out);
	if (!err) {
		tally_buf_str(&l->out, ",");
		tally_json_member(&l->out, "data", e.value);
	}
	tally_buf_str(&l->out, "}");
	return l->out.err;
}

/* A directory above what the API key may use: it has nothing but the way there.
 */
static int fs_list_way(struct fs_list *l)
{
	const struct api_in *in = l->in;
	size_t at = in->path.len ? in->path.len + 1U : 0;
	struct tally_bytes way = tally_bytes(in->reach.p, in->reach.len);
	struct tally_bytes name = tally_bytes(way.p + at, way.len - at);
	const uint8_t *end = memchr(name.p, '/', name.len);
	uint8_t before[API_NAME_LEN + 1];
	struct tally_attr attr;
	struct tally_bytes from;
	int err;

	if (!end) {
		l->begins = name;
		from = api_bytes(&in->name);
		if (name.len && tally_bytes_cmp(from, name) < 0) {
			/* right before the first */
			memcpy(before, name.p, name.len);
			before[name.len - 1]--;
			before[name.len] = UINT8_MAX;
			from = tally_bytes(before, name.len + 1);
		}
		return query_list(
		    l->t, &l->s, api_bytes(&in->path), from, on_child, l);
	}
	name.len = (size_t)(end - name.p);
	way.len = at + name.len;
	if (in->name.len) /* it is the only one */
		return 0;
	err = query_stat(l->t, &l->s, way, &attr);
	if (!err)
		err = on_child(name, &attr, l);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

void api_fs_list(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct fs_list l = {.left = in->limit ? in->limit : API_LIST_MAX,
	    .in = in,
	    .first = true};
	struct tally_attr attr;
	struct api_headers h;
	size_t n;
	int err = fs_find(a, in, &l.t, &l.s, &attr);

	if (l.left > API_LIST_MAX)
		l.left = API_LIST_MAX;
	tally_buf_init(&l.out, API_ANSWER_MAX);
	if (!in->raw)
		tally_buf_str(&l.out, "{\"entries\":[");
	if (!err && in->path.len < in->reach.len)
		err = fs_list_way(&l);
	else if (!err)
		err = query_list(l.t, &l.s, api_bytes(&in->path),
		    api_bytes(&in->name), on_child, &l);
	if (err == TALLY_EINTR)
		err = 0;
	if (!in->raw)
		tally_buf_printf(
		    &l.out, "],\"more\":%s}", l.more ? "true" : "false");
	if (err || l.out.err) {
		api_reply_err(a, req, err ? err : l.out.err, NULL);
	} else {
		(void)api_headers(&h, api_read_revision(a, l.t), NULL);
		n = strlen(h.text);
		if (l.more)
			(void)snprintf(h.text + n, sizeof(h.text) - n,
			    "X-Tally-More: 1\r\n");
		http_reply(req, 200,
		    in->raw ? "application/octet-stream" : "application/json",
		    h.text, tally_buf_bytes(&l.out));
	}
	tally_buf_fini(&l.out);
}

/* --- extended attributes that tell of the entry itself */

static int fs_xattr_own(struct store_txn *t, const struct query_scope *s,
    const struct api_in *in, const struct tally_attr *attr, const char *name,
    struct tally_buf *out)
{
	uint8_t hash[CMD_HASH_LEN];
	char hex[2 * CMD_HASH_LEN + 1];
	uint64_t fence;
	struct entry e;
	int err;

	if (strcmp(name, "revision") == 0)
		tally_buf_printf(out, "%" PRIu64, attr->revision);
	else if (strcmp(name, "create_revision") == 0)
		tally_buf_printf(out, "%" PRIu64, attr->create_revision);
	else if (strcmp(name, "version") == 0)
		tally_buf_printf(out, "%" PRIu64, attr->version);
	else if (strcmp(name, "expires_at") == 0 || strcmp(name, "ttl") == 0)
		return TALLY_ENODATA; /* told by the caller, who has the time */
	else if (strcmp(name, "hash") == 0 && attr->kind != TALLY_KIND_DIR) {
		err = query_entry(t, s, api_bytes(&in->path), &e);
		if (err)
			return err;
		(void)crypto_generichash(
		    hash, sizeof(hash), e.value.p, e.value.len, NULL, 0);
		(void)sodium_bin2hex(hex, sizeof(hex), hash, sizeof(hash));
		tally_buf_str(out, hex);
	} else if (strcmp(name, "fence") == 0) {
		err = query_fence(t, attr->ino, &fence);
		if (err)
			return err;
		tally_buf_printf(out, "%" PRIu64, fence);
	} else {
		return TALLY_ENODATA;
	}
	return 0;
}

static int fs_xattr_time(
    const struct tally_attr *attr, const char *name, struct tally_buf *out)
{
	char text[32];
	int64_t left;

	if (attr->expires_at_ms == 0)
		return TALLY_ENODATA;
	if (strcmp(name, "expires_at") == 0) {
		tally_clock_rfc3339(
		    attr->expires_at_ms < INT64_MAX / FS_NS_PER_MS
			? attr->expires_at_ms * FS_NS_PER_MS
			: INT64_MAX,
		    text);
		tally_buf_str(out, text);
		return 0;
	}
	left = attr->expires_at_ms - tally_clock_real_ns() / FS_NS_PER_MS;
	tally_buf_printf(out, "%" PRId64,
	    left > 0 ? (left + FS_MS_PER_S - 1) / FS_MS_PER_S : 0);
	return 0;
}

static const char fs_own_prefix[] = "user.tally.";

/* The part behind "user.tally.", NUL-terminated in buf; NULL if it is not. */
static const char *fs_own_name(const struct api_in *in, char buf[API_NAME_LEN])
{
	size_t n = sizeof(fs_own_prefix) - 1;

	if (in->name.len < n || memcmp(in->name.p, fs_own_prefix, n) != 0)
		return NULL;
	memcpy(buf, in->name.p + n, in->name.len - n);
	buf[in->name.len - n] = '\0';
	return buf;
}

/* Ours are not among them: cp -a and rsync -X would take them elsewhere, and
 * not bring them back. */
static int fs_xattr_names(const struct entry *e, struct tally_buf *out)
{
	struct tally_bytes n, v;
	size_t pos = 0;

	while (entry_xattr_next(e->xattrs, &pos, &n, &v)) {
		if (tally_bytes_eq(n, ENTRY_ATIME))
			continue;
		tally_buf_put(out, n.p, n.len);
		tally_buf_u8(out, 0);
	}
	return out->err;
}

void api_fs_xattr_get(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct entry e = {0};
	struct tally_attr attr;
	struct tally_bytes value;
	struct api_headers h;
	struct query_scope s;
	struct store_txn *t;
	struct tally_buf out;
	char buf[API_NAME_LEN];
	const char *own = fs_own_name(in, buf);
	int err = fs_find(a, in, &t, &s, &attr);

	tally_buf_init(&out, API_JSON_EXTRA);
	/* an implicit directory has no record */
	if (!err && !(attr.flags & TALLY_ATTR_IMPLICIT))
		err = query_entry(t, &s, api_bytes(&in->path), &e);
	if (!err && in->name.len == 0)
		err = fs_xattr_names(&e, &out);
	else if (!err && own &&
		 (strcmp(own, "expires_at") == 0 || strcmp(own, "ttl") == 0))
		err = fs_xattr_time(&attr, own, &out);
	else if (!err && own)
		err = fs_xattr_own(t, &s, in, &attr, own, &out);
	else if (!err) {
		err = entry_xattr_get(e.xattrs, api_bytes(&in->name), &value);
		if (!err)
			tally_buf_put(&out, value.p, value.len);
	}
	if (err)
		api_reply_err(a, req, err, NULL);
	else
		http_reply(req, 200, "application/octet-stream",
		    api_headers(&h, api_read_revision(a, t), &attr),
		    tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

/* --- operations */

static void fs_propose(struct api *a, struct http_req *req,
    const struct api_in *in, struct cmd *op)
{
	api_fill(a, in, op);
	api_propose(a, req, in, op, API_TELL_FILE);
}

static bool fs_bad_path(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	int err = in->at            ? fs_check_path(in)
		  : in->path.is_set ? tally_path_check(api_bytes(&in->path))
				    : TALLY_EINVAL;

	if (err)
		api_reply_err(a, req, err,
		    in->path.is_set ? NULL : "the parameter path is missing");
	return err != 0;
}

/* What the parameters say of attributes, as an operation. atime: room for it.
 */
static void fs_setattr_op(
    struct api *a, const struct api_in *in, uint8_t atime[8], struct cmd *op)
{
	*op = (struct cmd){.type = CMD_SETATTR,
	    .mode = in->perm,
	    .uid = in->uid,
	    .gid = in->gid,
	    .mtime_ns = in->mtime_ns,
	    .size = in->size,
	    .mask = (in->has_perm ? (uint32_t)CMD_M_MODE : 0) |
		    (in->has_uid ? (uint32_t)CMD_M_UID : 0) |
		    (in->has_gid ? (uint32_t)CMD_M_GID : 0) |
		    (in->has_mtime ? (uint32_t)CMD_M_MTIME : 0) |
		    (in->has_size ? (uint32_t)CMD_M_SIZE : 0) |
		    (in->has_ttl ? (uint32_t)CMD_M_TTL : 0)};
	if (in->has_atime && api_has_format(a, FS_FORMAT)) {
		put_le64(atime, (uint64_t)in->atime_ns);
		op->value = tally_bytes(atime, 8);
	}
	op->ttl_ms = in->ttl_s > UINT64_MAX / FS_MS_PER_S
			 ? UINT64_MAX
			 : in->ttl_s * FS_MS_PER_S;
}

/* The operation and the attributes, both or nothing. */
static void fs_propose_set(struct api *a, struct http_req *req,
    const struct api_in *in, struct cmd *op)
{
	struct cmd both = {.type = CMD_TXN}, set;
	struct tally_buf ops;
	uint8_t atime[8];

	fs_setattr_op(a, in, atime, &set);
	set.mask &= ~(uint32_t)CMD_M_SIZE;
	api_fill(a, in, op);
	api_fill(a, in, &set);
	op->idem = set.idem = op->tenant = set.tenant = tally_bytes(NULL, 0);
	tally_buf_init(&ops, CMD_ENTRY_MAX);
	cmd_txn_begin(&ops, 0, 2, 0);
	cmd_encode(op, &ops);
	cmd_encode(&set, &ops);
	api_fill(a, in, &both);
	both.key = tally_bytes(NULL, 0);
	both.ino = both.at = 0;
	both.value = tally_buf_bytes(&ops);
	if (ops.err)
		api_reply_err(a, req, TALLY_ETOOBIG, NULL);
	else
		api_propose(a, req, in, &both, API_TELL_LAST);
	tally_buf_fini(&ops);
}

void api_fs_write(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.mode = FS_FILE_PERM, .value = http_req_body(req)};

	if (fs_bad_path(a, req, in))
		return;
	switch (in->mode) {
	case API_WRITE_REPLACE:
		op.type = CMD_SET;
		op.flags = CMD_F_KEEP_TTL;
		break;
	case API_WRITE_APPEND:
		op.type = CMD_APPEND;
		break;
	case API_WRITE_AT:
		op.type = CMD_WRITE_AT;
		op.number = (int64_t)in->offset;
		break;
	}
	if (in->excl)
		op.flags |= CMD_F_CREATE_ONLY;
	if (in->has_revision) {
		op.flags |= CMD_F_OLD_REVISION;
		op.revision = in->revision;
	}
	if (tally_ino_is_chosen(in->new_ino) && api_has_format(a, FS_FORMAT))
		op.new_ino = in->new_ino;
	if (in->ino_seed)
		op.new_ino = tally_ino_from_seed(in->ino_seed);
	if (op.value.len > a->opts.conf->max_value_size) {
		api_reply_err(a, req, TALLY_ETOOBIG, NULL);
		return;
	}
	(in->setattr ? fs_propose_set : fs_propose)(a, req, in, &op);
}

void api_fs_truncate(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {
	    .type = CMD_TRUNCATE, .flags = CMD_F_MUST_EXIST, .size = in->size};

	if (!in->has_size)
		api_reply_err(
		    a, req, TALLY_EINVAL, "the parameter size is missing");
	else if (!fs_bad_path(a, req, in))
		fs_propose(a, req, in, &op);
}

void api_fs_unlink(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_DELETE, .flags = CMD_F_MUST_EXIST};

	if (fs_bad_path(a, req, in))
		return;
	api_fill(a, in, &op);
	api_propose(a, req, in, &op, API_TELL_GONE);
}

void api_fs_mkdir(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_MKDIR, .mode = FS_DIR_PERM};

	if (!fs_bad_path(a, req, in))
		fs_propose(a, req, in, &op);
}

void api_fs_mknod(struct api *a, struct http_req *req, const struct api_in *in)
{
	int type = op_choice("fifo|socket|char|block", api_bytes(&in->type));
	struct cmd op = {.type = CMD_MKNOD,
	    .mode = FS_FILE_PERM,
	    .kind = (uint32_t)(TALLY_KIND_FIFO + type),
	    .rdev = in->rdev};

	if (type < 0)
		api_reply_err(a, req, TALLY_EINVAL,
		    "type must be fifo, socket, char or block");
	else if (!fs_bad_path(a, req, in))
		fs_propose(a, req, in, &op);
}

void api_fs_rmdir(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_RMDIR};

	if (!fs_bad_path(a, req, in))
		fs_propose(a, req, in, &op);
}

void api_fs_rename(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_RENAME,
	    .flags = (in->noreplace ? (uint32_t)CMD_F_NOREPLACE : 0) |
		     (in->exchange ? (uint32_t)CMD_F_EXCHANGE : 0),
	    .key2 = api_bytes(&in->name)};

	if (fs_bad_path(a, req, in))
		return;
	if (tally_path_check(op.key2))
		api_reply_err(
		    a, req, tally_path_check(op.key2), "bad parameter to");
	else if (in->exchange && in->noreplace)
		api_reply_err(a, req, TALLY_EINVAL,
		    "exchange=1 and noreplace=1 exclude each other");
	else if (in->exchange && !api_has_format(a, FS_EXCHANGE_FORMAT))
		api_reply_err(a, req, TALLY_EINVAL,
		    "not all members know exchange=1 yet: upgrade them");
	else
		fs_propose(a, req, in, &op);
}

void api_fs_symlink(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_SYMLINK};
	struct tally_buf target;
	int err = 0;

	if (fs_bad_path(a, req, in))
		return;
	tally_buf_init(&target, FS_TARGET_MAX);
	op.value = http_req_body(req);
	if (op.value.len == 0) {
		err = http_query_get(http_req_query(req), "target", &target);
		op.value = tally_buf_bytes(&target);
	}
	if (err == TALLY_ETOOBIG || op.value.len > FS_TARGET_MAX)
		api_reply_err(a, req, TALLY_ENAMETOOLONG, NULL);
	else if (err || op.value.len == 0)
		api_reply_err(
		    a, req, TALLY_EINVAL, "the parameter target is missing");
	else
		fs_propose(a, req, in, &op);
	tally_buf_fini(&target);
}

void api_fs_setattr(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op;
	uint8_t atime[8];
	int err = fs_check_path(in);

	if (!err && !in->path.is_set && !in->at)
		err = TALLY_EINVAL;
	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	fs_setattr_op(a, in, atime, &op);
	if (op.mask == 0 && !in->has_atime)
		api_reply_err(a, req, TALLY_EINVAL,
		    "nothing to set: give perm, uid, gid, atime_ns, mtime_ns, "
		    "size or ttl");
	else
		fs_propose(a, req, in, &op);
}

/* user.tally.ttl sets the time to live; what else begins so is read-only. */
static void fs_xattr_ttl(struct api *a, struct http_req *req,
    const struct api_in *in, const char *own, bool remove)
{
	struct tally_bytes v = http_req_body(req);
	struct cmd op = {.type = CMD_SETATTR, .mask = CMD_M_TTL};
	uint64_t ttl = 0;
	size_t i = 0;

	if (strcmp(own, "ttl") != 0) {
		api_reply_err(
		    a, req, TALLY_EPERM, "this attribute is read-only");
		return;
	}
	for (; !remove && i < v.len && v.p[i] >= '0' && v.p[i] <= '9' && i < 12;
	     i++)
		ttl = ttl * 10 + (uint64_t)(v.p[i] - '0');
	if (!remove && (i == 0 || i != v.len)) {
		api_reply_err(a, req, TALLY_EINVAL,
		    "user.tally.ttl is a number of seconds");
		return;
	}
	op.ttl_ms = ttl * FS_MS_PER_S;
	fs_propose(a, req, in, &op);
}

static void fs_xattr_change(struct api *a, struct http_req *req,
    const struct api_in *in, struct cmd *op)
{
	char buf[API_NAME_LEN];
	const char *own = fs_own_name(in, buf);
	int err = fs_check_path(in);

	if (!err && ((!in->path.is_set && !in->at) || in->name.len == 0 ||
			memchr(in->name.p, 0, in->name.len)))
		err = TALLY_EINVAL;
	if (!err && in->name.len > TALLY_XATTR_NAME_MAX)
		err = TALLY_ETOOBIG;
	if (!err && (in->name.len < 5 || memcmp(in->name.p, "user.", 5) != 0))
		err = TALLY_ENOTSUP;
	else if (!err && in->name.len == 5)
		err = TALLY_EINVAL;
	if (err)
		api_reply_err(a, req, err,
		    err == TALLY_ENOTSUP ? "only user.* attributes are kept"
					 : NULL);
	else if (own)
		fs_xattr_ttl(a, req, in, own, op->flags & CMD_F_REMOVE);
	else
		fs_propose(a, req, in, op);
}

void api_fs_xattr_set(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_SETXATTR,
	    .key2 = api_bytes(&in->name),
	    .value = http_req_body(req)};

	if (in->create)
		op.flags |= CMD_F_CREATE_ONLY;
	if (in->replace)
		op.flags |= CMD_F_REPLACE_ONLY;
	fs_xattr_change(a, req, in, &op);
}

void api_fs_xattr_delete(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_SETXATTR,
	    .flags = CMD_F_REMOVE,
	    .key2 = api_bytes(&in->name)};

	fs_xattr_change(a, req, in, &op);
}
