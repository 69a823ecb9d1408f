// SPDX-License-Identifier: Apache-2.0
/* The backup directories of other members as object stores: both ends of
 * MSG_BACKUP. */
#include <config.h>

#include "daemon/recovery/backup_peer.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "daemon/recovery/backups_priv.h"
#include "daemon/recovery/scheduler.h"
#include "object/backend.h"

/* A member gets the longer timeout once it has responded. */
enum { FIRST_TIMEOUT_MS = 3000, LATER_TIMEOUT_MS = 30000 };

/* --- The client */

struct peer_store {
	struct object_store base;
	struct host *host;
	uint64_t node_id;
	bool has_responded;
};

static int call(struct peer_store *p, const struct backup_remote *request,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	struct tally_buf body = tally_buf(MSG_BODY_MAX);
	struct tally_buf response = tally_buf(TRANSPORT_MESSAGE_MAX);
	int err;

	backup_remote_encode(request, &body);
	err = body.err;
	if (!err)
		err = transport_call_wait(p->host->parts.transport,
		    &(struct transport_call){.id = p->node_id,
			.is_bulk = true,
			.type = MSG_BACKUP,
			.body = tally_buf_bytes(&body),
			.timeout_ms = p->has_responded ? LATER_TIMEOUT_MS
						       : FIRST_TIMEOUT_MS},
		    &response);
	if (err) {
		(void)tally_fail(msg, err, "%.*s", (int)response.len,
		    response.len ? (const char *)response.p : "");
	} else if (out) {
		tally_buf_put(out, response.p, response.len);
		if (out->err)
			err = tally_fail(
			    msg, out->err, "%s is too large", request->name);
	}
	tally_buf_fini(&response);
	tally_buf_fini(&body);
	if (err != TALLY_EAGAIN && err != TALLY_EUNKNOWN) {
		p->has_responded = true;
		return err;
	}
	tally_fail_prefix(
	    msg, "the node that holds the backup does not respond");
	return TALLY_EAGAIN;
}

int backup_peer_call(struct host *h, uint64_t node_id,
    const struct backup_remote *request, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	return call(&(struct peer_store){.host = h, .node_id = node_id},
	    request, out, msg);
}

static int store_call(struct object_store *s, struct backup_remote request,
    const char *name, struct tally_buf *out, struct tally_errmsg *msg)
{
	if (strlen(name) > BACKUP_REMOTE_NAME_MAX)
		return tally_fail(
		    msg, TALLY_EINVAL, "the name %s is too long", name);
	memcpy(request.name, name, strlen(name) + 1);
	return call((struct peer_store *)s, &request, out, msg);
}

static int malformed(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EIO, "a member sent an invalid response");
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
		err = malformed(msg);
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

/* Add a page to l, and advance `last`, which must increase. */
static int add_page(struct tally_bytes page, char *last, bool *out_has_more,
    struct object_listing *l, struct tally_errmsg *msg)
{
	struct tally_reader r = tally_reader(page.p, page.len);
	int err = 0;

	while (!err && r.left > 1) {
		const uint64_t size = rd_le64(&r);
		const struct tally_bytes text = rd_bytes(&r, rd_u8(&r));
		char name[BACKUP_REMOTE_NAME_MAX + 1] = "";

		if (!r.bad && text.len)
			memcpy(name, text.p, text.len);
		if (strcmp(name, last) <= 0)
			return malformed(msg);
		memcpy(last, name, sizeof(name));
		err = object_listing_add(l, name, size, msg);
	}
	*out_has_more = rd_u8(&r) && page.len > 1;
	return !err && r.bad ? malformed(msg) : err;
}

static int remote_list(
    struct object_store *s, struct object_listing *l, struct tally_errmsg *msg)
{
	char last[BACKUP_REMOTE_NAME_MAX + 1] = "";
	struct tally_buf page = tally_buf(TRANSPORT_MESSAGE_MAX);
	bool has_more = true;
	int err = 0;

	while (!err && has_more) {
		tally_buf_reset(&page);
		err = store_call(s,
		    (struct backup_remote){.op = BACKUP_REMOTE_LIST,
			.length = BACKUP_REMOTE_READ_MAX,
			.data = tally_bytes_str(last)},
		    l->prefix, &page, msg);
		if (!err)
			err = add_page(
			    tally_buf_bytes(&page), last, &has_more, l, msg);
	}
	tally_buf_fini(&page);
	return err;
}

static int remote_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	return store_call(s,
	    (struct backup_remote){
		.op = exclusive ? BACKUP_REMOTE_CREATE : BACKUP_REMOTE_PUT,
		.data = data},
	    name, NULL, msg);
}

static int remote_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	return store_call(s, (struct backup_remote){.op = BACKUP_REMOTE_DELETE},
	    name, NULL, msg);
}

static void remote_close(struct object_store *s)
{
	free(s);
}

struct object_store *backup_peer_open(struct host *h, uint64_t node_id)
{
	static const struct object_backend backend = {.close = remote_close,
	    .put = remote_put,
	    .stat = remote_stat,
	    .read = remote_read,
	    .remove = remote_remove,
	    .list = remote_list};
	struct peer_store *p = tally_new(struct peer_store);

	*p = (struct peer_store){{.backend = &backend}, h, node_id, false};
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

enum { PAGE_FULL = 1 };

static int on_object(const char *name, uint64_t size, void *arg)
{
	struct serving *s = arg;
	const size_t len = strlen(name);

	if (s->out.len > s->request.length)
		return PAGE_FULL;
	if (len <= BACKUP_REMOTE_NAME_MAX) { /* otherwise it is not ours */
		tally_buf_le64(&s->out, size);
		tally_buf_u8(&s->out, (uint8_t)len);
		tally_buf_str(&s->out, name);
	}
	return 0;
}

static int serve_list(struct serving *s, struct object_store *store)
{
	const struct tally_bytes last = s->request.data;
	char *after = tally_memdup(last.p, last.len);
	int err = object_list(
	    store, s->request.name, after, on_object, s, &s->job.msg);

	free(after);
	tally_buf_u8(&s->out, err == PAGE_FULL);
	return err == PAGE_FULL ? 0 : err;
}

static int serve_change(struct serving *s, struct object_store *store)
{
	const struct backup_remote *r = &s->request;
	struct tally_errmsg *msg = &s->job.msg;
	int err = scheduler_check_volume(s->host, LOCATION_BACKUPS, msg);

	if (err)
		return err;
	if (r->op == BACKUP_REMOTE_DELETE)
		err = object_delete(store, r->name, msg);
	else if (r->op == BACKUP_REMOTE_PUT)
		err = object_put(store, r->name, r->data, msg);
	else
		err = object_create(store, r->name, r->data, msg);
	scheduler_wake(s->host);
	return err;
}

static int serve(struct job *j)
{
	struct serving *s = list_of(j, struct serving, job);
	const struct backup_remote *r = &s->request;
	/* A member never creates the directory, whose volume may be absent. */
	const struct object_store_opts opts = {
	    .root_must_exist =
		r->op == BACKUP_REMOTE_PUT || r->op == BACKUP_REMOTE_CREATE};
	struct object_store *store;
	uint64_t size = 0;
	int err = object_store_open(
	    s->host->opts.conf->backup.dir, &opts, &store, &j->msg);

	if (err)
		return err;
	if (r->op == BACKUP_REMOTE_LIST) {
		err = serve_list(s, store);
	} else if (r->op == BACKUP_REMOTE_STAT) {
		err = object_stat(store, r->name, &size, &j->msg);
		tally_buf_le64(&s->out, size);
	} else if (r->op == BACKUP_REMOTE_READ) {
		err = object_read(
		    store, r->name, r->offset, r->length, &s->out, &j->msg);
	} else {
		err = serve_change(s, store);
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
	struct backups *b = backups_of(s->host);
	struct job *j = &s->job;
	int err = backup_remote_decode(s->req->body, &s->request);

	if (s->req->is_guest)
		j->err = tally_fail(
		    &j->msg, TALLY_EPERM, "the requester is not a member");
	else if (err)
		j->err = tally_fail(&j->msg, TALLY_EINVAL,
		    "invalid backup request; the nodes may have different versions");
	else if (s->request.op == BACKUP_REMOTE_ATTEMPTS)
		attempts_encode(b, &s->out);
	else if (s->request.op == BACKUP_REMOTE_FORGET)
		attempts_forget(b, s->request.name);
	else if (job_submit(b->peer_pool, j) == 0)
		return;
	respond(j);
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
