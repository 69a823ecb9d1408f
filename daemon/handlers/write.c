// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <errno.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "daemon/handlers/blob.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"

enum {
	WRITE_MS_PER_S = 1000,
	WRITE_DEFAULT_PERM = 0644,
	WRITE_FORMAT = 3, /* of log entries, since then there are spaces */
	WRITE_PARENT_FORMAT = 4,
};

/* A request whose operation is on its way. */
struct api_write {
	struct proposal p;  /* first: on_done gets it */
	struct list node;   /* api->writes */
	struct list unseen; /* api->unseen */
	struct api *api;
	struct http_req *req; /* NULL: has been answered, nobody knows what */
	enum api_tell tell;
	enum cmd_type type;
	struct tally_buf txn; /* the operation once more, for the audit trail */
	struct api_in in;     /* path: the entry, also if the body named it */
};

/* For log.level debug, in words that people grep for. */
static void write_log(const struct api_write *w, int err)
{
	static const char *const names[] = {
	    [CMD_SET] = "FSM applied set_value",
	    [CMD_DELETE] = "FSM applied delete_value",
	    [CMD_BUMP] = "FSM applied bump_value",
	    [CMD_TXN] = "FSM applied transaction",
	};
	char key[API_NAME_LEN + 1];

	(void)snprintf(key, sizeof(key), "%.*s", (int)w->in.path.len,
	    (const char *)w->in.path.p);
	if (err == TALLY_EEXIST && w->in.route->handler == api_setnx)
		tally_log(TALLY_LOG_DEBUG, "TKV SetNX failed for valuesDb",
		    F_STR("key", key), F_STR("error", "key already exists"),
		    F_END);
	else if (!err && w->type < sizeof(names) / sizeof(names[0]) &&
		 names[w->type])
		tally_log(TALLY_LOG_DEBUG, names[w->type], F_STR("key", key),
		    F_U64("revision", w->p.result.revision), F_END);
}

static void write_answer(struct api_write *w, int err)
{
	struct api *a = w->api;
	const struct cmd_result *r = &w->p.result;

	if (a->opts.conf->log.level == TALLY_LOG_DEBUG)
		write_log(w, err ? err : r->err);
	if (err)
		api_tell_err(a, w->req, err, NULL);
	else if (r->err)
		api_tell_err(a, w->req, r->err, r);
	else
		api_tell(a, w->req, &w->in, w->tell, r);
	metrics_observe(METRIC_H_REQUEST_WRITE,
	    (uint64_t)(tally_clock_mono_ns() - w->in.since_ns));
	list_del(&w->node);
	http_req_unref(w->req);
	w->req = NULL;
}

static void write_end(struct api_write *w)
{
	if (w->req)
		write_answer(w, w->p.err);
	if (!w->p.err && !w->p.result.err) /* also if nobody waited for it */
		api_audit_change(w->api, &w->in, w->type,
		    tally_buf_bytes(&w->txn), &w->p.result);
	tally_buf_fini(&w->p.op);
	tally_buf_fini(&w->txn);
	cmd_result_fini(&w->p.result);
	free(w);
}

/* API keys are looked up in what is visible here: one that was made can be used
 * when that is told, one that was revoked cannot. Another node may have
 * executed what this one has not: a mount of this one must hear of it before
 * its caller does, who may look there next. (Without a->apply the node ends.)
 */
static bool write_must_be_seen(const struct api_write *w)
{
	const struct cmd_result *r = &w->p.result;
	struct api *a = w->api;

	if (w->p.err || r->err || !a->apply)
		return false;
	if (w->in.space == TALLY_SPACE_AUTH)
		return apply_visible_revision(a->apply) < r->revision;
	/* not if this node is so far behind that it was waited for in vain */
	return a->nearly && a->told_revision < r->revision &&
	       a->told_revision >= a->late_revision && !apply_stalled(a->apply);
}

static void on_done(struct proposal *p)
{
	struct api_write *w = (struct api_write *)(void *)p;
	struct api *a = w->api;

	if (!write_must_be_seen(w)) {
		write_end(w);
		return;
	}
	list_add_tail(&a->unseen, &w->unseen);
	if (w->in.space == TALLY_SPACE_AUTH)
		apply_want(a->apply, apply_executed(a->apply));
}

void api_write_visible(struct api *a)
{
	int64_t now = tally_clock_mono_ms();

	list_each_safe(i, tmp, &a->unseen)
	{
		struct api_write *w = list_of(i, struct api_write, unseen);

		if (write_must_be_seen(w)) {
			if (w->in.space == TALLY_SPACE_AUTH ||
			    now - w->in.since_ms < API_WRITE_SEEN_MS)
				continue;
			a->late_revision = w->p.result.revision;
		}
		list_del(i);
		write_end(w);
	}
}

void api_write_close(struct api *a)
{
	list_each_safe(i, tmp, &a->unseen)
	{
		list_del(i);
		write_end(list_of(i, struct api_write, unseen));
	}
}

/* Nobody waits for ever: a disk may hang, or be full for long. The result is
 * thrown away when it comes. */
void api_write_second(struct api *a)
{
	int64_t now = tally_clock_mono_ms();

	if (a->apply)
		api_write_visible(a);
	list_each_safe(i, tmp, &a->writes)
	{
		struct api_write *w = list_of(i, struct api_write, node);

		if (now - w->in.since_ms < API_WRITE_WAIT_MS)
			break;
		write_answer(w, TALLY_EUNKNOWN);
	}
}

unsigned api_write_slots(struct api *a, const struct api_text *tenant)
{
	unsigned n = 0;

	list_each(i, &a->writes)
	{
		struct api_write *w = list_of(i, struct api_write, node);

		n +=
		    w->tell == API_TELL_SLOT &&
		    tally_bytes_eq(api_bytes(&w->in.tenant), api_bytes(tenant));
	}
	return n;
}

/* --- making operations */

void api_fill(struct api *a, const struct api_in *in, struct cmd *op)
{
	op->space = (uint8_t)in->space;
	op->tenant = api_bytes(&in->tenant);
	if (!op->idem.len)
		op->idem = api_bytes(&in->idem);
	if (!op->key.p)
		op->key = api_bytes(&in->path);
	op->ino = in->ino;
	op->at = in->at;
	op->at2 = in->to_at;
	op->caller = api_caller(in);
	op->fence = in->fence;
	if ((in->parent || in->from_parent) &&
	    api_has_format(a, WRITE_PARENT_FORMAT)) {
		op->parent = in->parent;
		if (op->type == CMD_RENAME)
			op->from_parent = in->from_parent;
	}
	op->max_size = a->opts.conf->max_value_size;
	if (in->space == TALLY_SPACE_CACHE)
		op->default_ttl_ms =
		    (uint64_t)a->opts.conf->cache.default_ttl_s *
		    WRITE_MS_PER_S;
	if (op->type != CMD_SETATTR) {
		op->uid = in->uid;
		op->gid = in->gid;
		op->mode = in->has_perm ? in->perm : op->mode;
	}
	if (in->has_if_match) {
		op->flags |= CMD_F_IF_MATCH;
		op->revision = in->if_match;
	}
	if (in->if_none_match_any)
		op->flags |= CMD_F_CREATE_ONLY;
}

void api_propose(struct api *a, struct http_req *req, const struct api_in *in,
    struct cmd *op, enum api_tell tell)
{
	struct tally_errmsg msg = {""};
	struct api_write *w;
	int err = 0;

	if (!api_op_can(in, op)) {
		api_reply_err(a, req, TALLY_EINVAL,
		    "this request takes no such condition (If-Match, "
		    "If-None-Match)");
		return;
	}
	if (!api_op_in_reach(in, op)) {
		api_reply_err(a, req, TALLY_EPERM,
		    "this API key may use other names only (its prefix)");
		return;
	}
	if (op->space == TALLY_SPACE_BLOBS) {
		err = api_blob_may(a, in, op, &msg);
		if (err) {
			api_reply_err(a, req, err, msg.text);
			return;
		}
	}
	if ((op->space != TALLY_SPACE_KEYS || op->type == CMD_LIMITS) &&
	    !api_has_format(a, WRITE_FORMAT)) {
		api_reply_err(a, req, TALLY_EAGAIN,
		    "not every member of the cluster knows the cache and "
		    "events (yet)");
		return;
	}
	if (!a->node || a->out_of_service) {
		api_count_refusal(TALLY_ENOQUORUM);
		api_reply_err(a, req, TALLY_ENOQUORUM,
		    a->node ? a->out_of_service : api_starting(a));
		return;
	}
	if (!err && op->value.len > CMD_ENTRY_MAX - API_JSON_EXTRA / 2)
		err = TALLY_ETOOBIG;
	if (err) {
		api_tell_err(a, req, err, NULL);
		return;
	}
	w = tally_new(struct api_write);
	w->api = a;
	w->tell = tell;
	w->type = op->type;
	w->in = *in;
	if (tell != API_TELL_SLOT && op->key.len &&
	    op->key.len <= sizeof(w->in.path.p)) {
		w->in.path.len = (uint16_t)op->key.len;
		memcpy(w->in.path.p, op->key.p, op->key.len);
	}
	w->p.on_done = on_done;
	w->p.grows = api_op_grows(op);
	tally_buf_init(&w->p.op, CMD_ENTRY_MAX);
	cmd_encode(op, &w->p.op);
	tally_buf_init(&w->txn, CMD_ENTRY_MAX);
	if (op->type == CMD_TXN && a->audit)
		tally_buf_put(&w->txn, w->p.op.p, w->p.op.len);
	err = w->p.op.err ? w->p.op.err : node_propose(a->node, &w->p);
	if (err) {
		api_tell_err(a, req, err, NULL);
		tally_buf_fini(&w->p.op);
		tally_buf_fini(&w->txn);
		free(w);
		return;
	}
	w->req = http_req_ref(req);
	list_add_tail(&a->writes, &w->node);
}

/* The body of a value operation, raw or JSON. */
struct write_body {
	cJSON *json;
	struct tally_buf key;
	struct tally_buf value;
	struct tally_buf old;
	struct tally_buf id;
	uint8_t old_hash[CMD_HASH_LEN];
	struct tally_errmsg msg;
};

static void write_body_fini(struct write_body *b)
{
	cJSON_Delete(b->json);
	tally_buf_fini(&b->key);
	tally_buf_fini(&b->value);
	tally_buf_fini(&b->old);
	tally_buf_fini(&b->id);
}

static int write_body_init(struct api *a, struct http_req *req,
    const struct api_in *in, struct write_body *b)
{
	size_t max = a->opts.conf->max_value_size;
	struct tally_bytes body = http_req_body(req);
	int err = 0;

	memset(b, 0, sizeof(*b));
	tally_buf_init(&b->key, TALLY_PATH_MAX + 1);
	tally_buf_init(&b->value, max);
	tally_buf_init(&b->old, max);
	tally_buf_init(&b->id, CMD_IDEM_MAX);
	if (in->raw_body || (body.len == 0 && in->path.is_set))
		return 0;
	err = api_json(body, &b->json, &b->msg);
	if (!err)
		err = api_json_bytes(b->json, "id", &b->id, &b->msg);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Key, ttl and id, which every value operation may have. */
static int write_common(
    const struct api_in *in, struct write_body *b, struct cmd *op)
{
	uint64_t ttl = in->ttl_s;
	int err = 0;

	if (b->json) {
		err = api_json_bytes(b->json, "key", &b->key, &b->msg);
		if (err == TALLY_ENOTFOUND)
			return tally_fail(
			    &b->msg, TALLY_EINVAL, "\"key\" is missing");
		if (err)
			return err == TALLY_ETOOBIG
				   ? tally_fail(&b->msg, TALLY_ENAMETOOLONG,
					 "\"key\" is longer than %d bytes",
					 TALLY_PATH_MAX)
				   : err;
		op->key = tally_buf_bytes(&b->key);
		op->idem = tally_buf_bytes(&b->id);
		err = api_json_u64(b->json, "ttl", &ttl, &b->msg);
		err = err == TALLY_ENOTFOUND ? 0 : err;
	} else {
		op->key = api_bytes(&in->path);
	}
	if (err)
		return err;
	op->ttl_ms = ttl > UINT64_MAX / WRITE_MS_PER_S ? UINT64_MAX
						       : ttl * WRITE_MS_PER_S;
	op->mode = WRITE_DEFAULT_PERM;
	err = tally_path_check(op->key);
	if (err == TALLY_EINVAL)
		return tally_fail(&b->msg, err,
		    "bad key: a key is a relative path without empty, \".\" "
		    "or \"..\" components");
	return err;
}

static int write_value(struct http_req *req, struct write_body *b,
    const char *name, struct cmd *op, size_t max)
{
	int err;

	if (!b->json) {
		op->value = http_req_body(req);
		return op->value.len > max ? TALLY_ETOOBIG : 0;
	}
	err = api_json_bytes(b->json, name, &b->value, &b->msg);
	if (err == TALLY_ENOTFOUND)
		return tally_fail(
		    &b->msg, TALLY_EINVAL, "\"%s\" is missing", name);
	op->value = tally_buf_bytes(&b->value);
	return err;
}

/* old_value or revision, of cas and cad. */
static int write_old(struct write_body *b, struct cmd *op, const char *name)
{
	int err = api_json_bytes(b->json, name, &b->old, &b->msg);

	if (!err && b->old.len > CMD_OLD_INLINE) {
		(void)crypto_generichash(b->old_hash, sizeof(b->old_hash),
		    b->old.p, b->old.len, NULL, 0);
		op->old = tally_bytes(b->old_hash, sizeof(b->old_hash));
		op->flags |= CMD_F_OLD_HASH;
	} else if (!err) {
		op->old = tally_buf_bytes(&b->old);
		op->flags |= CMD_F_OLD_VALUE;
	}
	if (err != TALLY_ENOTFOUND)
		return err;
	err = api_json_u64(b->json, "revision", &op->revision, &b->msg);
	op->flags |= CMD_F_OLD_REVISION;
	if (err == TALLY_ENOTFOUND)
		err = tally_fail(&b->msg, TALLY_EINVAL,
		    "\"%s\" or \"revision\" is missing", name);
	return err;
}

static void write_finish(struct api *a, struct http_req *req,
    const struct api_in *in, struct write_body *b, struct cmd *op, int err,
    enum api_tell tell)
{
	if (err) {
		api_count_refusal(err);
		api_reply_err(a, req, err, b->msg.text);
	} else {
		api_fill(a, in, op);
		api_propose(a, req, in, op, tell);
	}
	write_body_fini(b);
}

static void write_set(struct api *a, struct http_req *req,
    const struct api_in *in, uint32_t flags)
{
	struct cmd op = {.type = CMD_SET, .flags = flags};
	struct write_body b;
	int err = write_body_init(a, req, in, &b);

	if (!err)
		err = write_common(in, &b, &op);
	if (!err)
		err = write_value(
		    req, &b, "value", &op, a->opts.conf->max_value_size);
	write_finish(a, req, in, &b, &op, err, API_TELL_ENTRY);
}

void api_set(struct api *a, struct http_req *req, const struct api_in *in)
{
	write_set(a, req, in, 0);
}

void api_setnx(struct api *a, struct http_req *req, const struct api_in *in)
{
	write_set(a, req, in, CMD_F_CREATE_ONLY);
}

void api_delete(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_DELETE,
	    .flags = in->space < TALLY_SPACE_BLOBS ? 0 : CMD_F_MUST_EXIST};
	struct write_body b;
	int err = write_body_init(a, req, in, &b);

	if (!err)
		err = write_common(in, &b, &op);
	write_finish(a, req, in, &b, &op, err, API_TELL_ENTRY);
}

void api_cas(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_SET, .flags = CMD_F_MUST_EXIST};
	struct write_body b;
	int err = write_body_init(a, req, in, &b);

	if (!err && !b.json)
		err = tally_fail(&b.msg, TALLY_EINVAL, "cas takes JSON");
	if (!err)
		err = write_common(in, &b, &op);
	if (!err)
		err = write_old(&b, &op, "old_value");
	if (!err)
		err = write_value(req, &b, "new_value", &op, 0);
	write_finish(a, req, in, &b, &op, err, API_TELL_ENTRY);
}

void api_cad(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_DELETE};
	struct write_body b;
	int err = write_body_init(a, req, in, &b);

	if (!err && !b.json)
		err = tally_fail(&b.msg, TALLY_EINVAL, "cad takes JSON");
	if (!err)
		err = write_common(in, &b, &op);
	if (!err)
		err = write_old(&b, &op, "old_value");
	write_finish(a, req, in, &b, &op, err, API_TELL_ENTRY);
}

/* "value": "+5", "-5" or 5. */
static int write_bump_by(
    const cJSON *obj, int64_t *out, struct tally_errmsg *msg)
{
	const cJSON *v = cJSON_GetObjectItemCaseSensitive(obj, "value");
	const double most = 9007199254740992.0; /* 2^53: exact in JSON */
	char *end;

	if (cJSON_IsNumber(v) && v->valuedouble >= -most &&
	    v->valuedouble <= most &&
	    v->valuedouble == (double)(int64_t)v->valuedouble) {
		*out = (int64_t)v->valuedouble;
		return 0;
	}
	if (cJSON_IsString(v) && v->valuestring[0] &&
	    !strchr(" \t\n\r\v\f", v->valuestring[0])) {
		errno = 0;
		*out = strtoimax(v->valuestring, &end, 10);
		if (!*end && !errno)
			return 0;
	}
	return tally_fail(msg, TALLY_EINVAL,
	    "\"value\" must be a signed whole number in a string");
}

void api_bump(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_BUMP};
	struct write_body b;
	int err = write_body_init(a, req, in, &b);

	if (!err && !b.json)
		err = tally_fail(&b.msg, TALLY_EINVAL, "bump takes JSON");
	if (!err)
		err = write_common(in, &b, &op);
	if (!err)
		err = write_bump_by(b.json, &op.number, &b.msg);
	write_finish(a, req, in, &b, &op, err, API_TELL_BUMP);
}

/* --- transactions */

static int write_txn_compare(
    const cJSON *c, struct write_body *b, struct cmd *op)
{
	const cJSON *exists = cJSON_GetObjectItemCaseSensitive(c, "exists");
	int err;

	op->type = CMD_COMPARE;
	err = api_json_bytes(c, "value", &b->old, &b->msg);
	if (!err) {
		(void)crypto_generichash(b->old_hash, sizeof(b->old_hash),
		    b->old.p, b->old.len, NULL, 0);
		op->old = tally_bytes(b->old_hash, sizeof(b->old_hash));
		op->flags = CMD_F_OLD_HASH;
		return 0;
	}
	if (err != TALLY_ENOTFOUND)
		return err;
	if (cJSON_IsBool(exists)) {
		op->flags =
		    cJSON_IsTrue(exists) ? CMD_F_MUST_EXIST : CMD_F_MISSING;
		return 0;
	}
	err = api_json_u64(c, "revision", &op->revision, &b->msg);
	op->flags = CMD_F_OLD_REVISION;
	if (err != TALLY_ENOTFOUND)
		return err;
	err = api_json_u64(c, "version", &op->version, &b->msg);
	op->flags = CMD_F_OLD_VERSION;
	return err == TALLY_ENOTFOUND
		   ? tally_fail(&b->msg, TALLY_EINVAL,
			 "a compare needs \"value\", \"revision\", "
			 "\"version\" or \"exists\"")
		   : err;
}

static int write_txn_op(const cJSON *c, struct write_body *b, struct cmd *op)
{
	const cJSON *name = cJSON_GetObjectItemCaseSensitive(c, "op");
	const char *s = cJSON_IsString(name) ? name->valuestring : "";
	uint64_t ttl = 0;
	int err = 0;

	if (strcmp(s, "get") == 0)
		op->type = CMD_GET;
	else if (strcmp(s, "delete") == 0)
		op->type = CMD_DELETE;
	else if (strcmp(s, "bump") == 0)
		op->type = CMD_BUMP;
	else if (strcmp(s, "set") == 0 || strcmp(s, "setnx") == 0)
		op->type = CMD_SET;
	else
		return tally_fail(&b->msg, TALLY_EINVAL,
		    "\"op\" must be set, setnx, delete, bump or get");
	if (op->type == CMD_BUMP)
		return write_bump_by(c, &op->number, &b->msg);
	if (op->type != CMD_SET)
		return 0;
	op->flags = s[3] ? CMD_F_CREATE_ONLY : 0;
	err = api_json_u64(c, "ttl", &ttl, &b->msg);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	op->ttl_ms = ttl > UINT64_MAX / WRITE_MS_PER_S ? UINT64_MAX
						       : ttl * WRITE_MS_PER_S;
	err = api_json_bytes(c, "value", &b->old, &b->msg);
	op->value = tally_buf_bytes(&b->old);
	return err == TALLY_ENOTFOUND
		   ? tally_fail(&b->msg, TALLY_EINVAL, "\"value\" is missing")
		   : err;
}

/* All objects of one array, encoded behind each other. */
static int write_txn_list(struct api *a, const struct api_in *in,
    const char *list, bool is_compare, struct write_body *b,
    struct tally_buf *out, uint32_t *out_n)
{
	const cJSON *arr = cJSON_GetObjectItemCaseSensitive(b->json, list);
	const cJSON *c;
	int err = 0;

	*out_n = 0;
	if (arr && !cJSON_IsArray(arr))
		return tally_fail(
		    &b->msg, TALLY_EINVAL, "\"%s\" must be an array", list);
	cJSON_ArrayForEach(c, arr)
	{
		struct cmd op = {.mode = WRITE_DEFAULT_PERM,
		    .uid = in->uid,
		    .gid = in->gid,
		    .space = TALLY_SPACE_KEYS,
		    .max_size = a->opts.conf->max_value_size};

		if (++*out_n > CMD_TXN_MAX)
			return tally_fail(&b->msg, TALLY_EINVAL,
			    "\"%s\" has more than %d elements", list,
			    CMD_TXN_MAX);
		tally_buf_reset(&b->key);
		tally_buf_reset(&b->old);
		err = is_compare ? write_txn_compare(c, b, &op)
				 : write_txn_op(c, b, &op);
		if (!err)
			err = api_json_bytes(c, "key", &b->key, &b->msg);
		op.key = tally_buf_bytes(&b->key);
		if (!err)
			err = tally_path_check(op.key);
		if (err)
			break;
		cmd_encode(&op, out);
	}
	if (err) {
		tally_fail_prefix(&b->msg, "%s, element %u", list, *out_n);
		return err == TALLY_ENOTFOUND ? TALLY_EINVAL : err;
	}
	return out->err;
}

void api_txn(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_TXN};
	uint32_t ncompare = 0, nthen = 0, nelse = 0;
	struct tally_buf list, all;
	struct write_body b;
	int err = write_body_init(a, req, in, &b);

	tally_buf_init(&list, CMD_ENTRY_MAX);
	tally_buf_init(&all, CMD_ENTRY_MAX);
	if (!err && !b.json)
		err = tally_fail(&b.msg, TALLY_EINVAL, "txn takes JSON");
	if (!err)
		err = write_txn_list(
		    a, in, "compare", true, &b, &list, &ncompare);
	if (!err)
		err = write_txn_list(a, in, "then", false, &b, &list, &nthen);
	if (!err && cJSON_GetObjectItemCaseSensitive(b.json, "else"))
		op.flags |= CMD_F_HAS_ELSE;
	if (!err)
		err = write_txn_list(a, in, "else", false, &b, &list, &nelse);
	cmd_txn_begin(&all, ncompare, nthen, nelse);
	tally_buf_put(&all, list.p, list.len);
	if (!err)
		err = all.err;
	op.value = tally_buf_bytes(&all);
	op.idem = tally_buf_bytes(&b.id);
	write_finish(a, req, in, &b, &op, err, API_TELL_TXN);
	tally_buf_fini(&list);
	tally_buf_fini(&all);
}
