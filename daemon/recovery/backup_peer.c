// SPDX-License-Identifier: Apache-2.0
/* Access to the backup directories of other members: both ends of MSG_BACKUP.
 */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "backup/catalog.h"
#include "daemon/recovery/remote.h"
#include "base/mem.h"
#include "object/backend.h"

enum { LIST_TIMEOUT_MS = 3000, CALL_TIMEOUT_MS = 30000 };

/* --- The client */

/* Send a request about `name`, and append the response to out unless it is
 * NULL. */
static int call(struct backups *b, uint64_t node_id,
    struct backup_remote *request, const char *name, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	struct tally_buf body, response;
	int err;

	if (b->is_stopping)
		return tally_fail(msg, TALLY_EINTR, "cancelled");
	(void)snprintf(request->name, sizeof(request->name), "%s", name);
	tally_buf_init(&body, BACKUP_STATUS_MAX);
	backup_remote_encode(request, &body);
	tally_buf_init(&response, TRANSPORT_MESSAGE_MAX);
	err = transport_call_wait(b->host->parts.transport,
	    &(struct transport_call){.id = node_id,
		.is_bulk = true,
		.type = MSG_BACKUP,
		.body = tally_buf_bytes(&body),
		.timeout_ms = request->op == BACKUP_REMOTE_LIST
				  ? LIST_TIMEOUT_MS
				  : CALL_TIMEOUT_MS},
	    &response);
	if (err) {
		(void)tally_fail(msg, err, "%.*s", (int)response.len,
		    response.len ? (const char *)response.p : "");
	} else if (out) {
		tally_buf_put(out, response.p, response.len);
		if (out->err)
			err = tally_fail(
			    msg, out->err, "the response is too large");
	}
	tally_buf_fini(&response);
	tally_buf_fini(&body);
	if (err == TALLY_EAGAIN || err == TALLY_EUNKNOWN)
		tally_fail_prefix(
		    msg, "the node that holds the backup does not respond");
	return err;
}

int backup_peer_list(struct backups *b, uint64_t node_id, const char *id,
    struct backup_inventory *inv, struct tally_errmsg *msg)
{
	struct tally_buf text;
	cJSON *list = NULL, *doc;
	int err;

	tally_buf_init(&text, MSG_BODY_MAX);
	err =
	    call(b, node_id, &(struct backup_remote){.op = BACKUP_REMOTE_LIST},
		id ? id : "", &text, msg);
	if (!err)
		list = cJSON_ParseWithLength((const char *)text.p, text.len);
	if (!err && !cJSON_IsArray(list))
		err = tally_fail(
		    msg, TALLY_EIO, "a member sent an invalid list of backups");
	while (!err && (doc = cJSON_DetachItemFromArray(list, 0)))
		(void)backup_inventory_add(inv, doc, node_id);
	cJSON_Delete(list);
	tally_buf_fini(&text);
	return err;
}

int backup_peer_delete(struct backups *b, uint64_t node_id, const char *id,
    struct tally_errmsg *msg)
{
	return call(b, node_id,
	    &(struct backup_remote){.op = BACKUP_REMOTE_DELETE}, id, NULL, msg);
}

/* An object store that supports reading, and setting and removing marks. */
struct peer_store {
	struct object_store base;
	struct backups *backups;
	uint64_t node_id;
};

static int store_call(struct object_store *s, struct backup_remote request,
    const char *name, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct peer_store *p = (struct peer_store *)s;

	return call(p->backups, p->node_id, &request, name, out, msg);
}

static int remote_stat(struct object_store *s, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	struct tally_buf size;
	int err;

	tally_buf_init(&size, sizeof(*out_size));
	err = store_call(s, (struct backup_remote){.op = BACKUP_REMOTE_STAT},
	    name, &size, msg);
	if (!err && size.len != sizeof(*out_size))
		err =
		    tally_fail(msg, TALLY_EIO, "a member sent an invalid size");
	if (!err)
		*out_size = get_le64(size.p);
	tally_buf_fini(&size);
	return err;
}

static int remote_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	struct backup_remote request = {
	    .op = BACKUP_REMOTE_READ, .offset = offset};

	while (len > 0) {
		size_t before = out->len;
		int err;

		request.length = (uint32_t)MIN(len, BACKUP_REMOTE_READ_MAX);
		err = store_call(s, request, name, out, msg);
		if (err || out->len - before != request.length)
			return err;
		request.offset += request.length;
		len -= request.length;
	}
	return 0;
}

static int remote_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	tally_assert(!exclusive);
	return store_call(s,
	    (struct backup_remote){.op = BACKUP_REMOTE_MARK, .text = data},
	    name, NULL, msg);
}

static int remote_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	return store_call(s, (struct backup_remote){.op = BACKUP_REMOTE_MARK},
	    name, NULL, msg);
}

static void remote_close(struct object_store *s)
{
	free(s);
}

struct object_store *backup_peer_open(struct backups *b, uint64_t node_id)
{
	static const struct object_backend backend = {.close = remote_close,
	    .put = remote_put,
	    .stat = remote_stat,
	    .read = remote_read,
	    .remove = remote_remove};
	struct peer_store *p = tally_new(struct peer_store);

	*p = (struct peer_store){{&backend}, b, node_id};
	return &p->base;
}

/* --- The server */

struct serving {
	struct task arrival;
	struct job job;
	struct host *host;
	struct transport_req *req;
	struct backup_remote request;
	struct tally_buf out;
};

static int serve_list(struct serving *s)
{
	struct backup_inventory inv = {.count = 0};
	const char *id = *s->request.name ? s->request.name : NULL;
	int err =
	    site_list(job_backups(&s->job), SITE_LOCAL, id, &inv, &s->job.msg);

	backup_inventory_encode(&inv, &s->out);
	backup_inventory_fini(&inv);
	return err;
}

static int serve(struct job *j)
{
	struct serving *s = list_of(j, struct serving, job);
	const struct backup_remote *r = &s->request;
	struct object_store *store;
	uint64_t size = 0;
	int err = site_open(job_backups(j), SITE_LOCAL, false, &store, &j->msg);

	if (err)
		return err;
	switch (r->op) {
	case BACKUP_REMOTE_LIST:
		err = serve_list(s);
		break;
	case BACKUP_REMOTE_STAT:
		err = object_stat(store, r->name, &size, &j->msg);
		tally_buf_le64(&s->out, size);
		break;
	case BACKUP_REMOTE_READ:
		err = object_read(
		    store, r->name, r->offset, r->length, &s->out, &j->msg);
		break;
	case BACKUP_REMOTE_MARK:
		err = r->text.len ? object_put(store, r->name, r->text, &j->msg)
				  : object_delete(store, r->name, &j->msg);
		site_refresh(job_backups(j), SITE_LOCAL);
		break;
	case BACKUP_REMOTE_DELETE:
		err = site_delete(job_backups(j), SITE_LOCAL, r->name, &j->msg);
		site_refresh(job_backups(j), SITE_LOCAL);
		break;
	}
	object_store_close(store);
	return err ? err : s->out.err;
}

static void respond(struct job *j)
{
	struct serving *s = list_of(j, struct serving, job);

	transport_reply(s->req, j->err,
	    j->err ? tally_bytes_str(j->msg.text) : tally_buf_bytes(&s->out));
	tally_buf_fini(&s->out);
	free(s);
}

static void on_arrival(struct task *t)
{
	struct serving *s = list_of(t, struct serving, arrival);
	int err = backup_remote_decode(s->req->body, &s->request);

	if (s->req->is_guest)
		err = tally_fail(
		    &s->job.msg, TALLY_EPERM, "the requester is not a member");
	else if (err)
		err = tally_fail(
		    &s->job.msg, TALLY_EINVAL, "malformed backup request");
	else
		err = backups_submit(backups_of(s->host), &s->job);
	if (err) {
		s->job.err = err;
		respond(&s->job);
	}
}

void backups_on_request(struct host *h, struct transport_req *r)
{
	struct serving *s = tally_new(struct serving);

	s->arrival.run = on_arrival;
	s->job.run = serve;
	s->job.done = respond;
	s->host = h;
	s->req = r;
	tally_buf_init(&s->out, TRANSPORT_MESSAGE_MAX);
	host_post(h, &s->arrival);
}
