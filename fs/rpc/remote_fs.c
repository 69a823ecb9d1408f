// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/rpc/remote_fs.h"

#include <cjson/cJSON.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/xattr.h>

#include "base/json_reader.h"
#include "base/libc.h"
#include "fs/rpc/remote_priv.h"
#include "fs/rpc/target.h"

enum {
	TARGET_MAX = 16384,
	CHUNK_DEADLINE_MS = 60000, /* for a chunk to reach a majority */
	ONE_CHUNK_LIST_LEN = 16 + BLOB_HASH_LEN, /* see blob_list_encode */
};

/* A request under construction, and its response. */
struct remote_call {
	struct remote_past *past;
	struct tally_request request;
	struct tally_response response;
	struct remote_target target;
	bool is_for_write; /* see struct remote_at */
};

static void call_time(struct remote_call *k, const char *name, int64_t ns)
{
	remote_target_text(&k->target, name, "");
	tally_buf_printf(&k->target.text, "%" PRId64, ns);
}

static void call_perm(struct remote_call *k, uint32_t perm)
{
	remote_target_text(&k->target, "perm", "");
	tally_buf_printf(&k->target.text, "%04" PRIo32, perm & 07777);
}

static void call_body(struct remote_call *k, struct tally_bytes body)
{
	k->request.body = body;
	k->request.type = "application/octet-stream";
}

/* at may be NULL. */
static void call_init(
    struct remote_call *k, const char *op_name, const struct remote_at *at)
{
	const bool is_fs = strncmp(op_name, "fs_", 3) == 0;

	*k = (struct remote_call){.request.raw = true};
	remote_answer_init(&k->response);
	remote_target_init(&k->target, op_name, NULL);
	k->request.is_read = k->target.op->methods & OP_GET;
	if (!at)
		return;
	if (at->space && is_fs)
		remote_target_text(&k->target, "space", at->space);
	remote_target_option(&k->target, "at", at->at);
	if (*at->path || !at->at)
		remote_target_text(
		    &k->target, is_fs ? "path" : "key", at->path);
	remote_target_option(&k->target, "ino", at->ino);
	remote_target_option(&k->target, "parent", at->parent);
	k->is_for_write = at->is_for_write;
	if (at->point) { /* the daemon may have to rebuild it */
		remote_target_text(&k->target, "point", at->point);
		if (at->rebuild)
			remote_target_text(&k->target, "rebuild", "true");
		k->past = at->past;
		if (!at->is_recent)
			k->request.deadline_ms = REMOTE_LONG_MS;
	}
}

/* Begin a request that gives the entry "from" the name "to". */
static void call_init_pair(struct remote_call *k, const char *op_name,
    const struct remote_at *from, const struct remote_at *to)
{
	call_init(k, op_name, NULL);
	if (from->space)
		remote_target_text(&k->target, "space", from->space);
	remote_target_option(&k->target, "at", from->at);
	if (*from->path || !from->at)
		remote_target_text(&k->target, "from", from->path);
	remote_target_option(&k->target, "ino", from->ino);
	remote_target_option(&k->target, "to_at", to->at);
	remote_target_text(&k->target, "to", to->path);
	remote_target_option(&k->target, "parent", to->parent);
}

static int call_run(struct remote *r, struct caller *c, struct remote_call *k)
{
	int err;

	remote_target_apply(&k->target, &k->request);
	if (k->target.text.len > TARGET_MAX)
		return TALLY_ENAMETOOLONG;
	err = remote_run(r, c, &k->request, &k->response);
	return err == TALLY_EAGAIN && k->is_for_write ? TALLY_ENOQUORUM : err;
}

static int call_fini(struct remote_call *k, int err)
{
	if (k->past) {
		memcpy(
		    k->past->point, k->response.point, sizeof(k->past->point));
		memcpy(k->past->gaps, k->response.gaps, sizeof(k->past->gaps));
	}
	remote_target_fini(&k->target);
	tally_response_fini(&k->response);
	return err;
}

static int fail_malformed(struct caller *c)
{
	return tally_fail(&c->msg, TALLY_EIO,
	    "malformed response from the daemon; check that tallyfs and tallyd have the same version");
}

/* Remove the attributes from the start of the response. */
static int call_take_attr(
    struct caller *c, struct remote_call *k, struct tally_attr *out)
{
	struct tally_buf *body = &k->response.body;
	struct tally_reader in = tally_reader(body->p, body->len);

	if (tally_attr_take(&in, out))
		return fail_malformed(c);
	tally_buf_drop(body, body->len - in.left);
	return 0;
}

/* Run and finalize a call that returns attributes. */
static int call_for_attr(struct remote *r, struct caller *c,
    struct remote_call *k, struct tally_attr *out)
{
	int err = call_run(r, c, k);

	if (!err)
		err = call_take_attr(c, k, out);
	return call_fini(k, err);
}

/* The same if the response may be empty. */
static int call_for_any_attr(struct remote *r, struct caller *c,
    struct remote_call *k, struct tally_attr *out)
{
	int err = call_run(r, c, k);

	*out = (struct tally_attr){0};
	if (!err && k->response.body.len)
		err = call_take_attr(c, k, out);
	return call_fini(k, err);
}

/* Run and finalize a call, appending the response to out. */
static int call_for_bytes(struct remote *r, struct caller *c,
    struct remote_call *k, struct tally_buf *out)
{
	int err = call_run(r, c, k);

	if (!err)
		tally_buf_put(out, k->response.body.p, k->response.body.len);
	return call_fini(k, err ? err : out->err);
}

/* Run and finalize a call that returns JSON. The caller deletes *out. */
static int call_for_json(
    struct remote *r, struct caller *c, struct remote_call *k, cJSON **out)
{
	const struct tally_buf *body = &k->response.body;
	int err;

	k->request.raw = false;
	err = call_run(r, c, k);
	*out = err ? NULL : json_parse(body);
	return call_fini(k, err);
}

int remote_stat(struct remote *r, struct caller *c, const struct remote_at *at,
    struct tally_attr *out)
{
	struct remote_call k;

	call_init(&k, "fs_stat", at);
	return call_for_attr(r, c, &k, out);
}

/* Any read will do, and every API key may make this one. */
int remote_sync(
    struct remote *r, struct caller *c, const uint64_t *feeds, size_t count)
{
	const enum caller_identity identity = c->identity;
	struct tally_buf header = tally_buf(SIZE_MAX);
	struct tally_attr unused;
	struct remote_call k;
	int err;

	for (size_t i = 0; i < count; i++)
		tally_buf_printf(&header, "%s%" PRIu64 "%s",
		    i ? "." : "Prefer: progress=", feeds[i],
		    i + 1 < count ? "" : "\r\n");
	tally_buf_u8(&header, 0);
	call_init(&k, "fs_stat", &(struct remote_at){0});
	k.request.headers = count && !header.err ? (char *)header.p : NULL;
	c->identity = CALLER_MOUNT; /* which has opened the feeds */
	err = call_for_attr(r, c, &k, &unused);
	c->identity = identity;
	tally_buf_fini(&header);
	return err;
}

/* Move what follows the chunk list in body to head. */
static void take_head(const struct tally_attr *attr, struct tally_buf *body,
    struct tally_buf *head)
{
	if (attr->kind != TALLY_KIND_FILE || blob_chunks(attr->size) != 1)
		return;
	if (body->len > ONE_CHUNK_LIST_LEN) {
		/* The list is cached for longer, so it gets a small buffer. */
		*head = *body;
		tally_buf_init(body, head->limit);
		tally_buf_put(body, head->p, ONE_CHUNK_LIST_LEN);
		tally_buf_drop(head, ONE_CHUNK_LIST_LEN);
	}
}

int remote_read(struct remote *r, struct caller *c, const struct remote_at *at,
    uint64_t have, struct tally_attr *out_attr, struct tally_buf *out)
{
	struct remote_call k;
	char etag[24];
	int err;

	call_init(&k, "fs_read", at);
	remote_target_option(&k.target, "with_head", at->head != NULL);
	(void)snprintf(etag, sizeof(etag), "\"%" PRIu64 "\"", have);
	k.request.if_none_match = have ? etag : NULL;
	*out_attr = (struct tally_attr){0};
	err = call_run(r, c, &k);
	if (!err && k.response.status != 304)
		err = call_take_attr(c, &k, out_attr);
	if (!err && at->head)
		take_head(out_attr, &k.response.body, at->head);
	*out = k.response.body;
	tally_buf_init(&k.response.body, 0);
	return call_fini(&k, err);
}

int remote_blob_range(struct remote *r, struct caller *c,
    const struct remote_at *at, uint64_t offset, size_t len,
    struct tally_buf *out)
{
	struct remote_call k;
	char range[64];

	(void)snprintf(range, sizeof(range), "bytes=%" PRIu64 "-%" PRIu64,
	    offset, offset + len - 1);
	call_init(&k, "blob_get", at);
	k.request.range = range;
	return call_for_bytes(r, c, &k, out);
}

int remote_list(struct remote *r, struct caller *c, const struct remote_at *at,
    struct remote_page *page, struct tally_buf *out)
{
	struct remote_call k;
	int err;

	call_init(&k, "fs_list", at);
	if (*page->after)
		remote_target_text(&k.target, "after", page->after);
	remote_target_option(&k.target, "limit", page->limit);
	remote_target_option(&k.target, "values_max", page->values_max);
	err = call_run(r, c, &k);
	if (!err)
		tally_buf_put(out, k.response.body.p, k.response.body.len);
	page->more = k.response.more;
	return call_fini(&k, err ? err : out->err);
}

int remote_setattr(struct remote *r, struct caller *c,
    const struct remote_at *at, const struct remote_setattr *s,
    struct tally_attr *out)
{
	struct remote_call k;
	char etag[24];

	call_init(&k, "fs_setattr", at);
	(void)snprintf(etag, sizeof(etag), "\"%" PRIu64 "\"", s->revision);
	k.request.if_match = s->revision ? etag : NULL;
	if (s->set & REMOTE_SET_PERM)
		call_perm(&k, s->perm);
	if (s->set & REMOTE_SET_UID)
		remote_target_u64(&k.target, "uid", s->uid);
	if (s->set & REMOTE_SET_GID)
		remote_target_u64(&k.target, "gid", s->gid);
	if (s->set & REMOTE_SET_MTIME)
		call_time(&k, "mtime_ns", s->mtime_ns);
	if (s->set & REMOTE_SET_ATIME)
		call_time(&k, "atime_ns", s->atime_ns);
	if (s->set & REMOTE_SET_SIZE)
		remote_target_u64(&k.target, "size", s->size);
	return call_for_attr(r, c, &k, out);
}

int remote_write(struct remote *r, struct caller *c, const struct remote_at *at,
    const struct remote_write *w, struct tally_attr *out)
{
	static const char *const modes[] = {"replace", "append", "at"};
	struct remote_call k;
	char etag[24];

	call_init(&k, "fs_write", at);
	(void)snprintf(etag, sizeof(etag), "\"%" PRIu64 "\"", w->revision);
	k.request.if_match = w->revision ? etag : NULL;
	call_body(&k, w->body);
	remote_target_text(&k.target, "mode", modes[w->mode]);
	if (w->mode == REMOTE_AT)
		remote_target_u64(&k.target, "offset", w->offset);
	if (w->creates) {
		remote_target_u64(&k.target, "excl", 1);
		call_perm(&k, w->perm);
		remote_target_option(&k.target, "ino_seed", w->ino_seed);
	}
	return call_for_attr(r, c, &k, out);
}

int remote_make(struct remote *r, struct caller *c, const struct remote_at *at,
    const struct remote_make *m, struct tally_attr *out)
{
	struct remote_call k;

	if (m->kind == TALLY_KIND_DIR) {
		call_init(&k, "fs_mkdir", at);
	} else if (m->kind == TALLY_KIND_SYMLINK) {
		call_init(&k, "fs_symlink", at);
		remote_target_text(&k.target, "target", m->target);
	} else if (m->kind != TALLY_KIND_FILE) {
		call_init(&k, "fs_mknod", at);
		remote_target_text(&k.target, "type", tally_kind_name(m->kind));
		if (tally_kind_is_device(m->kind))
			remote_target_u64(&k.target, "rdev", m->rdev);
	} else if (at->space && strcmp(at->space, REMOTE_BLOBS) == 0) {
		call_init(&k, "blob_commit", at);
		remote_target_u64(&k.target, "size", 0);
		k.request.if_none_match = "*";
	} else {
		call_init(&k, "fs_write", at);
		remote_target_u64(&k.target, "excl", 1);
	}
	if (m->kind == TALLY_KIND_FILE)
		call_body(&k, tally_bytes(NULL, 0));
	if (m->kind != TALLY_KIND_SYMLINK)
		call_perm(&k, m->perm);
	return call_for_attr(r, c, &k, out);
}

int remote_remove(struct remote *r, struct caller *c,
    const struct remote_at *at, bool is_dir, struct tally_attr *out)
{
	struct remote_call k;

	call_init(&k, is_dir ? "fs_rmdir" : "fs_unlink", at);
	return call_for_any_attr(r, c, &k, out);
}

int remote_link(struct remote *r, struct caller *c,
    const struct remote_at *from, const struct remote_at *to,
    struct tally_attr *out)
{
	struct remote_call k;

	call_init_pair(&k, "fs_link", from, to);
	return call_for_attr(r, c, &k, out);
}

int remote_rename(struct remote *r, struct caller *c,
    const struct remote_at *from, const struct remote_at *to, unsigned flags,
    struct tally_attr *out)
{
	struct remote_call k;

	call_init_pair(&k, "fs_rename", from, to);
	remote_target_option(&k.target, "from_parent", from->parent);
	remote_target_option(
	    &k.target, "noreplace", (flags & RENAME_NOREPLACE) != 0);
	remote_target_option(
	    &k.target, "exchange", (flags & RENAME_EXCHANGE) != 0);
	return call_for_any_attr(r, c, &k, out);
}

int remote_getxattr(struct remote *r, struct caller *c,
    const struct remote_at *at, const char *name, struct tally_buf *out)
{
	struct remote_call k;

	call_init(&k, "fs_xattr_get", at);
	if (name)
		remote_target_text(&k.target, "name", name);
	return call_for_bytes(r, c, &k, out);
}

int remote_setxattr(struct remote *r, struct caller *c,
    const struct remote_at *at, const struct remote_setxattr *x)
{
	struct remote_call k;

	call_init(&k, x->removes ? "fs_xattr_delete" : "fs_xattr_set", at);
	remote_target_text(&k.target, "name", x->name);
	if (!x->removes)
		call_body(&k, x->value);
	remote_target_option(
	    &k.target, "create", (x->flags & XATTR_CREATE) != 0);
	remote_target_option(
	    &k.target, "replace", (x->flags & XATTR_REPLACE) != 0);
	return call_fini(&k, call_run(r, c, &k));
}

int remote_topic(struct remote *r, struct caller *c, const struct remote_at *at,
    struct remote_topic *t, struct tally_buf *out)
{
	struct tally_reader in;
	struct remote_call k;
	int err;

	call_init(&k, "fs_topic", NULL);
	remote_target_text(&k.target, "path", at->path);
	remote_target_u64(&k.target, "offset", t->from);
	remote_target_u64(&k.target, "size", t->len);
	err = call_run(r, c, &k);
	if (!err)
		err = call_take_attr(c, &k, &t->attr);
	if (err)
		return call_fini(&k, err);
	in = tally_reader(k.response.body.p, k.response.body.len);
	t->begin = rd_le64(&in);
	t->end = rd_le64(&in);
	t->from = rd_le64(&in);
	if (in.bad || in.left > t->len) {
		err = fail_malformed(c);
	} else if (in.left) {
		tally_buf_put(out, in.p, in.left);
		err = out->err;
	}
	return call_fini(&k, err);
}

int remote_publish(struct remote *r, struct caller *c, const char *topic,
    struct tally_bytes lines, uint32_t perm, bool excl)
{
	struct remote_call k;

	call_init(&k, "publish", NULL);
	call_body(&k, lines);
	remote_target_text(&k.target, "topic", topic);
	call_perm(&k, perm);
	remote_target_option(&k.target, "create", lines.len == 0);
	remote_target_option(&k.target, "excl", excl);
	return call_fini(&k, call_run(r, c, &k));
}

/* Run a call that stores a chunk. */
static int call_for_hash(struct remote *r, struct caller *c,
    struct remote_call *k, uint8_t out_hash[BLOB_HASH_LEN])
{
	const char *hex;
	cJSON *json;
	int err;

	/* It can be repeated after an outage of any length. */
	k->request.is_preparatory = c->waits_for != NULL;
	k->request.deadline_ms = CHUNK_DEADLINE_MS;
	k->request.raw = false;
	err = call_run(r, c, k);
	json = err ? NULL : json_parse(&k->response.body);
	hex = json_get_str(json, "hash");
	if (!err && (!hex || !blob_unhex(tally_bytes_str(hex), out_hash)))
		err = fail_malformed(c);
	cJSON_Delete(json);
	return err;
}

int remote_chunk_put(struct remote *r, struct caller *c,
    struct tally_bytes data, uint8_t out_hash[BLOB_HASH_LEN])
{
	struct remote_call k;

	call_init(&k, "blob_chunk_set", NULL);
	remote_target_u64(&k.target, "use_margin", 1);
	call_body(&k, data);
	return call_fini(&k, call_for_hash(r, c, &k, out_hash));
}

/* The mount names only chunks that it has stored or read about, so to its
 * caller a missing one is an I/O error. */
static int chunk_error(int err)
{
	return err == TALLY_ENODATA ? TALLY_ECORRUPT : err;
}

int remote_chunk_get_range(struct remote *r, struct caller *c,
    const uint8_t hash[BLOB_HASH_LEN], uint32_t start, uint32_t len,
    struct tally_buf *out)
{
	char hex[BLOB_HEX_LEN + 1];
	struct remote_call k;
	int err;

	blob_hex(hash, hex);
	call_init(&k, "blob_chunk_get", NULL);
	remote_target_text(&k.target, "hash", hex);
	remote_target_option(&k.target, "offset", start);
	remote_target_option(&k.target, "length", len);
	k.request.deadline_ms = CHUNK_DEADLINE_MS;
	out->limit = k.response.body.limit;
	k.response.body = *out;
	err = chunk_error(call_run(r, c, &k));
	*out = k.response.body;
	tally_buf_init(&k.response.body, 0);
	if (!err && ((out->len == 0 && start == 0) || out->len > BLOB_CHUNK))
		err = fail_malformed(c);
	return call_fini(&k, err);
}

int remote_chunk_get(struct remote *r, struct caller *c,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_buf *out)
{
	return remote_chunk_get_range(r, c, hash, 0, 0, out);
}

int remote_chunk_patch(struct remote *r, struct caller *c,
    const struct chunk_edit *e, uint8_t out_hash[BLOB_HASH_LEN])
{
	char hex[BLOB_HEX_LEN + 1];
	struct remote_call k;
	int err;

	blob_hex(e->base, hex);
	call_init(&k, "blob_patch", NULL);
	remote_target_text(&k.target, "hash", hex);
	remote_target_u64(&k.target, "size", e->len);
	call_body(&k, e->extents);
	err = call_for_hash(r, c, &k, out_hash);
	/* Also if an earlier attempt has left the outcome unknown. */
	if (k.response.status == 403 || k.response.status == 404)
		err = TALLY_ENOTFOUND;
	return call_fini(&k, err);
}

static void call_chunks(struct remote_call *k, const struct blob_list *list)
{
	call_body(
	    k, tally_bytes(list->hashes, (size_t)list->n * BLOB_HASH_LEN));
	k->request.deadline_ms = CHUNK_DEADLINE_MS;
}

int remote_chunks_retain(
    struct remote *r, struct caller *c, const struct blob_list *list)
{
	struct remote_call k;

	call_init(&k, "blob_retain", NULL);
	call_chunks(&k, list);
	return call_fini(&k, chunk_error(call_run(r, c, &k)));
}

int remote_commit(struct remote *r, struct caller *c,
    const struct remote_at *at, const struct remote_commit *m,
    struct tally_attr *out)
{
	struct remote_call k;
	char etag[24];
	int err;

	call_init(&k, "blob_commit", at);
	remote_target_u64(&k.target, "size", m->list.size);
	call_chunks(&k, &m->list);
	if (m->content.len) {
		remote_target_u64(&k.target, "is_inline", 1);
		call_body(&k, m->content);
	}
	remote_target_option(&k.target, "in_place", m->in_place);
	(void)snprintf(etag, sizeof(etag), "\"%" PRIu64 "\"", m->revision);
	k.request.if_match = m->revision ? etag : NULL;
	k.request.idempotency = m->id;
	k.request.attempts = m->attempts;
	err = call_run(r, c, &k);
	if (!err)
		err = call_take_attr(c, &k, out);
	return call_fini(&k, chunk_error(err));
}

int remote_blob_space(
    struct remote *r, struct caller *c, struct remote_blob_space *out)
{
	const cJSON *usage, *limits;
	uint64_t used, max, churn_max;
	struct remote_call k;
	cJSON *json;
	int err;

	call_init(&k, "limits", NULL);
	err = call_for_json(r, c, &k, &json);
	usage = cJSON_GetObjectItem(json, "usage");
	limits = cJSON_GetObjectItem(json, "max_limits");
	used = json_get_u64(usage, "bytes_on_disk");
	max = json_get_u64(limits, "bytes_on_disk");
	churn_max = json_get_u64(limits, "churn_bytes");
	if (max)
		out->left = max > used ? max - used : 0;
	else
		out->left = UINT64_MAX;
	out->is_at_churn_limit =
	    churn_max && json_get_u64(usage, "churn_bytes") >= churn_max;
	out->is_unlimited = !max && !churn_max;
	cJSON_Delete(json);
	return err;
}

int remote_check_reader(struct remote *r, struct caller *c)
{
	struct tally_request call = {
	    .method = "GET", .target = remote_route("ping"), .is_read = true};
	const tally_msec now_ms = tally_clock_mono_ms();
	struct tally_response a;
	struct caller user;
	int err;

	if (remote_had_role(r, c->uid, REMOTE_READER))
		return 0;
	user = *c;
	user.identity = CALLER_USER;
	remote_answer_init(&a);
	err = remote_run(r, &user, &call, &a);
	tally_response_fini(&a);
	/* An ordinary user's mount may not name others. It reads as itself. */
	if (err && (err != TALLY_EPERM || remote_has_key(r))) {
		c->msg = user.msg;
		return err;
	}
	remote_record_role(r, c->uid, REMOTE_READER, now_ms);
	return 0;
}

int remote_check_writer(struct remote *r, struct caller *c)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	struct caller user = *c;
	const char *role;
	struct remote_call k;
	cJSON *json;
	int err;

	if (remote_had_role(r, c->uid, REMOTE_WRITER))
		return 0;
	user.identity = CALLER_USER;
	call_init(&k, "ping", NULL);
	err = call_for_json(r, &user, &k, &json);
	c->msg = user.msg;
	role = json_get_str(json, "entity");
	if (!err && (!role || (strcmp(role, "readwrite") != 0 &&
				  strcmp(role, "admin") != 0)))
		err = tally_fail(&c->msg, TALLY_EPERM,
		    "user %" PRIu32
		    " needs the role readwrite to write or lock a file; "
		    "see the mount's API key, or socket_role in tally.yaml(5)",
		    c->uid);
	cJSON_Delete(json);
	if (!err)
		remote_record_role(r, c->uid, REMOTE_WRITER, now_ms);
	return err == TALLY_EAGAIN ? TALLY_ENOQUORUM : err;
}
