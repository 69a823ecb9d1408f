// SPDX-License-Identifier: Apache-2.0
/*
 * Locks, the writing half: sessions, locking, unlocking. By a name in JSON
 * (lock/), or by a file's number in the query for the mount (fs/lock). Whoever
 * must wait is told so at once, and then waits in lock/wait
 * (lock_read.c).
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "daemon/cluster/peer.h"

enum {
	LOCK_LEASE_MS = 15000, /* if nothing else is asked for */
	LOCK_MS_PER_S = 1000,
	LOCK_FORMAT = 2,     /* of log entries, since then they know locks */
	LOCK_KEY_FORMAT = 6, /* an API key has sessions of its own */
	LOCK_FILE_PERM = 0644,
};

struct lock_body {
	cJSON *json;
	struct tally_buf key;
	struct tally_buf name;
	struct tally_buf id;
	uint64_t ttl_s;
	struct tally_errmsg msg;
};

static void lock_body_fini(struct lock_body *b)
{
	cJSON_Delete(b->json);
	tally_buf_fini(&b->key);
	tally_buf_fini(&b->name);
	tally_buf_fini(&b->id);
}

static int lock_number(struct lock_body *b, const char *name, uint64_t *out)
{
	int err = api_json_u64(b->json, name, out, &b->msg);

	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int lock_text(
    struct lock_body *b, const char *name, struct tally_buf *out)
{
	int err = api_json_bytes(b->json, name, out, &b->msg);

	return err == TALLY_ENOTFOUND ? 0 : err;
}

static bool lock_true(const struct lock_body *b, const char *name)
{
	return cJSON_IsTrue(cJSON_GetObjectItemCaseSensitive(b->json, name));
}

static bool lock_false(const struct lock_body *b, const char *name)
{
	return cJSON_IsFalse(cJSON_GetObjectItemCaseSensitive(b->json, name));
}

/* What any of these requests may have; without a body it has nothing. */
static int lock_body_init(
    struct http_req *req, struct lock_body *b, struct cmd *op)
{
	int err = 0;

	memset(b, 0, sizeof(*b));
	tally_buf_init(&b->key, TALLY_PATH_MAX + 1);
	tally_buf_init(&b->name, LOCK_NAME_MAX);
	tally_buf_init(&b->id, CMD_IDEM_MAX);
	if (http_req_body(req).len == 0)
		return 0;
	err = api_json(http_req_body(req), &b->json, &b->msg);
	if (!err)
		err = lock_text(b, "key", &b->key);
	if (!err)
		err = lock_text(b, "name", &b->name);
	if (!err)
		err = lock_text(b, "id", &b->id);
	if (!err)
		err = lock_number(b, "ttl", &b->ttl_s);
	if (!err)
		err = lock_number(b, "session", &op->session);
	if (!err)
		err = lock_number(b, "owner", &op->lock_owner);
	if (!err && lock_true(b, "wait"))
		op->wait = 1;
	else if (!err && !lock_false(b, "wait"))
		err = lock_number(b, "wait", &op->wait);
	op->key = tally_buf_bytes(&b->key);
	op->key2 = tally_buf_bytes(&b->name);
	op->idem = tally_buf_bytes(&b->id);
	return err;
}

static void lock_ttl(const struct lock_body *b, struct cmd *op)
{
	op->ttl_ms = b->ttl_s > UINT32_MAX ? UINT64_MAX
		     : b->ttl_s            ? b->ttl_s * LOCK_MS_PER_S
					   : LOCK_LEASE_MS;
}

uint32_t api_lock_uid(struct api *a, const struct api_in *in)
{
	return in->has_key && api_has_format(a, LOCK_KEY_FORMAT)
		   ? get_le32(in->root_id) | UINT32_C(1) << 31
		   : in->peer_uid;
}

static void lock_propose(struct api *a, struct http_req *req,
    const struct api_in *in, struct cmd *op, enum api_tell tell)
{
	struct api_in told = *in;

	if (!api_has_format(a, LOCK_FORMAT)) {
		api_reply_err(a, req, TALLY_EAGAIN,
		    "not every member of the cluster knows locks (yet)");
		return;
	}
	api_fill(a, in, op);
	op->uid = api_lock_uid(a, in);
	if (op->type == CMD_SESSION_RENEW)
		op->idem = tally_bytes(NULL, 0); /* twice is as good as once */
	told.wait = op->wait;
	api_propose(a, req, &told, op, tell);
}

/* Propose, or say what is wrong with the request. Frees b. */
static void lock_finish(struct api *a, struct http_req *req,
    const struct api_in *in, struct lock_body *b, struct cmd *op, int err,
    enum api_tell tell)
{
	if (err)
		api_reply_err(a, req, err, b->msg.text);
	else
		lock_propose(a, req, in, op, tell);
	lock_body_fini(b);
}

void api_lock_open(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_SESSION_OPEN};
	struct lock_body b;
	int err = lock_body_init(req, &b, &op);

	op.key = tally_bytes(NULL, 0);
	lock_ttl(&b, &op);
	lock_finish(a, req, in, &b, &op, err, API_TELL_SESSION);
}

void api_lock_acquire(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_LOCK, .mode = LOCK_FILE_PERM};
	struct lock_body b;
	int err = lock_body_init(req, &b, &op);

	if (!err && !op.key.len)
		err = tally_fail(
		    &b.msg, TALLY_EINVAL, "\"key\" must name what to lock");
	if (lock_true(&b, "shared"))
		op.flags |= CMD_F_SHARED;
	if (op.wait)
		op.flags |= CMD_F_WAIT;
	if (!op.session)
		lock_ttl(&b, &op);
	lock_finish(a, req, in, &b, &op, err, API_TELL_LOCK);
}

static int lock_need_session(struct lock_body *b, const struct cmd *op)
{
	return op->session ? 0
			   : tally_fail(&b->msg, TALLY_EINVAL,
				 "\"session\" is missing");
}

void api_lock_renew(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_SESSION_RENEW};
	struct lock_body b;
	int err = lock_body_init(req, &b, &op);

	op.key = tally_bytes(NULL, 0);
	if (!err)
		err = lock_need_session(&b, &op);
	lock_finish(a, req, in, &b, &op, err, API_TELL_RENEWED);
}

void api_lock_release(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_SESSION_CLOSE};
	struct lock_body b;
	int err = lock_body_init(req, &b, &op);

	if (!err)
		err = lock_need_session(&b, &op);
	if (op.key.len)
		op.type = CMD_UNLOCK;
	lock_finish(a, req, in, &b, &op, err, API_TELL_RELEASED);
}

/* --- for the mount */

void api_lock_range(
    const struct api_in *in, uint64_t *out_start, uint64_t *out_end)
{
	bool is_all = !in->posix || (in->start == 0 && in->end == LOCK_END);

	*out_start = is_all ? 0 : in->start;
	*out_end = is_all ? 0 : in->end;
	if (is_all || !in->has_end) /* a start alone is refused */
		return;
	*out_start += *out_start > 0 && *out_start < LOCK_END;
	*out_end += *out_end < LOCK_END;
}

static void fs_lock(struct api *a, struct http_req *req,
    const struct api_in *in, struct cmd *op, enum api_tell tell)
{
	op->session = in->session;
	op->lock_owner = in->owner;
	api_lock_range(in, &op->start, &op->end);
	op->wait = in->wait;
	op->number = (int64_t)in->pid;
	op->flags |= in->posix ? (uint32_t)CMD_F_POSIX : 0;
	if (!in->session || (!in->ino && !in->at && !in->path.len) ||
	    in->pid > UINT32_MAX)
		api_reply_err(a, req, TALLY_EINVAL,
		    "session, and ino or path, must be given");
	else
		lock_propose(a, req, in, op, tell);
}

void api_fs_lock_set(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_LOCK,
	    .flags = CMD_F_MUST_EXIST |
		     (in->shared ? (uint32_t)CMD_F_SHARED : 0) |
		     (in->wait ? (uint32_t)CMD_F_WAIT : 0)};

	if (in->has_key && !in->at && !in->path.len) {
		/* it could be anybody's number */
		api_reply_err(a, req, TALLY_EPERM,
		    "with an API key a file is to be named by its path, too");
		return;
	}
	fs_lock(a, req, in, &op, API_TELL_LOCK);
}

void api_fs_lock_unset(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cmd op = {.type = CMD_UNLOCK};

	fs_lock(a, req, in, &op, API_TELL_RELEASED);
}

/* --- telling results */

static int lock_tell_lock(
    const struct cmd_result *r, uint64_t wait, char *body, size_t size)
{
	uint64_t session = r->data.len == 16 ? get_le64(r->data.p) : 0;
	uint64_t ino = r->data.len == 16 ? get_le64(r->data.p + 8) : 0;

	if (r->succeeded)
		return snprintf(body, size,
		    "{\"granted\":true,\"session\":\"%" PRIu64
		    "\",\"ino\":\"%" PRIu64 "\",\"fence\":\"%" PRId64 "\"}",
		    session, ino, r->number);
	return snprintf(body, size,
	    "{\"granted\":false,\"session\":\"%" PRIu64 "\",\"ino\":\"%" PRIu64
	    "\",\"wait\":\"%" PRIu64 "\"}",
	    session, ino, wait);
}

void api_lock_tell(struct api *a, struct http_req *req, const struct api_in *in,
    enum api_tell tell, const struct cmd_result *r)
{
	int status = 200;
	struct api_headers h;
	char body[160];
	int n;

	(void)a;
	if (tell == API_TELL_LOCK) {
		n = lock_tell_lock(r, in->wait, body, sizeof(body));
		status = r->succeeded ? 200 : 202;
	} else if (tell == API_TELL_SESSION) {
		n = snprintf(body, sizeof(body),
		    "{\"session\":\"%" PRId64 "\"}", r->number);
	} else if (tell == API_TELL_RENEWED) {
		n = snprintf(
		    body, sizeof(body), "{\"held\":%" PRId64 "}", r->number);
	} else {
		n = snprintf(body, sizeof(body), "{\"status\":\"ok\"}");
	}
	http_reply(req, status, "application/json",
	    api_headers(&h, r->revision, NULL), tally_bytes(body, (size_t)n));
}
