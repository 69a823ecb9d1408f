// SPDX-License-Identifier: Apache-2.0
/* The backup operations; see recovery/backups.h. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "daemon/recovery/backups.h"
#include "fsm/query.h"

enum {
	READ_SIZE = 1 << 20,
	QUEUED_MAX = 1 << 20,
	VERIFICATIONS_MAX = 2, /* bounds their memory */
};

/* A job in the arena of a request. While it runs, it owns the request's out. */
struct backup_call {
	struct job base;
	struct request *request;
	const char *name; /* of the backup */
	int (*run)(struct backup_call *j, struct tally_buf *out,
	    struct tally_errmsg *msg);
	struct backup_progress progress; /* of a verification */
};

static struct backup_call
    *verifications[VERIFICATIONS_MAX]; /* NULL if unused */

static int run_job(struct job *base)
{
	struct backup_call *j = list_of(base, struct backup_call, base);
	int err = j->run(j, &j->request->out, &base->msg);

	/* An unreachable bucket must not look like an unreachable daemon. */
	return err == TALLY_ECONN ? TALLY_EIO : err;
}

static void send_result(struct job *base)
{
	struct request *r = list_of(base, struct backup_call, base)->request;

	r->msg = base->msg;
	request_finish(r, base->err ? base->err : reply_json(r));
}

/* Start j, whose name and run are set. done must drop a reference to r. */
static int submit(
    struct request *r, struct backup_call *j, void (*done)(struct job *base))
{
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	/* Backups are most needed when the node is out of service. */
	if (err && !r->host->parts.node)
		return err;
	j->request = r;
	j->base.run = run_job;
	j->base.done = done;
	err = backups_submit(backups_of(r->host), &j->base);
	if (err)
		return request_fail(r, err, "%s", j->base.msg.text);
	(void)request_ref(r);
	return 0;
}

static struct backup_call *new_job(struct request *r, const char *name,
    int (*run)(
	struct backup_call *j, struct tally_buf *out, struct tally_errmsg *msg))
{
	struct backup_call *j = arena_alloc(&r->arena, sizeof(*j));

	j->name = name;
	j->run = run;
	return j;
}

/* --- The catalog */

static int run_list(
    struct backup_call *j, struct tally_buf *out, struct tally_errmsg *msg)
{
	cJSON *unreachable = cJSON_CreateArray();
	struct backup_inventory inv;
	int err = backups_list(job_backups(&j->base), &inv, unreachable, msg);
	char *names = cJSON_PrintUnformatted(unreachable);

	tally_buf_str(out, "{\"backups\":");
	backup_inventory_encode(&inv, out);
	if (names && cJSON_GetArraySize(unreachable))
		tally_buf_printf(out, ",\"unreachable\":%s", names);
	tally_buf_str(out, "}\n");
	free(names);
	cJSON_Delete(unreachable);
	backup_inventory_fini(&inv);
	return err;
}

int handle_backup_list(struct request *r)
{
	if (r->client.has_key && !r->client.is_trusted)
		return request_fail(r, TALLY_EPERM,
		    "backups cover all tenants, so listing them requires an "
		    "API key with the role admin");
	return submit(r, new_job(r, NULL, run_list), send_result);
}

static int run_show(
    struct backup_call *j, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct backup_manifest manifest;
	struct backup_ref ref;
	int err = backups_find(job_backups(&j->base), j->name, true, &ref, msg);

	if (!err)
		err = backup_store_manifest(
		    ref.store, ref.info->id, &manifest, msg);
	if (!err) {
		manifest.state = ref.info->state;
		backup_manifest_encode(&manifest, out);
		backup_manifest_fini(&manifest);
	}
	backup_ref_fini(&ref);
	return err;
}

int handle_backup_show(struct request *r, const struct backup_show_args *a)
{
	return submit(r, new_job(r, a->id, run_show), send_result);
}

static int run_status(
    struct backup_call *j, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct backup_status status;
	struct backup_ref ref;
	int err =
	    backups_find(job_backups(&j->base), j->name, false, &ref, msg);

	if (!err) {
		backup_info_status(ref.info, &status);
		backup_status_encode(&status, out);
	}
	backup_ref_fini(&ref);
	return err;
}

int handle_backup_status(struct request *r, const struct backup_status_args *a)
{
	struct backup_status status;

	if (!backups_running(backups_of(r->host), a->id, &status))
		return submit(r, new_job(r, a->id, run_status), send_result);
	backup_status_encode(&status, &r->out);
	return reply_json(r);
}

static int run_verify(
    struct backup_call *j, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct backup_verify_result result;
	int err = backups_verify(
	    job_backups(&j->base), j->name, &j->progress, &result, msg);

	if (!err)
		backup_verify_json(&result, out);
	return err;
}

static void on_verified(struct job *base)
{
	for (size_t i = 0; i < VERIFICATIONS_MAX; i++)
		if (verifications[i] == list_of(base, struct backup_call, base))
			verifications[i] = NULL;
	send_result(base);
}

int handle_backup_verify(struct request *r, const struct backup_verify_args *a)
{
	struct backup_call *j = new_job(r, a->id, run_verify);
	size_t slot = 0;
	int err;

	while (slot < VERIFICATIONS_MAX && verifications[slot])
		slot++;
	if (slot == VERIFICATIONS_MAX)
		return request_fail(r, TALLY_EBUSY,
		    "%d backups are already being verified; try again",
		    VERIFICATIONS_MAX);
	err = submit(r, j, on_verified);
	if (!err)
		verifications[slot] = j;
	return err;
}

int handle_backup_verify_status(
    struct request *r, const struct backup_verify_status_args *a)
{
	const struct backup_progress *p = NULL;

	for (size_t i = 0; i < VERIFICATIONS_MAX; i++)
		if (verifications[i] &&
		    strcmp(verifications[i]->name, a->id) == 0)
			p = &verifications[i]->progress;
	backups_progress_json(p ? "reading" : "", "bytes",
	    p ? p->bytes_done : 0, p ? p->bytes_total : 0, &r->out);
	return reply_json(r);
}

static int run_delete(
    struct backup_call *j, struct tally_buf *out, struct tally_errmsg *msg)
{
	tally_buf_str(out, "{\"deleted\":true}\n");
	return backups_delete(job_backups(&j->base), j->name, msg);
}

int handle_backup_delete(struct request *r, const struct backup_delete_args *a)
{
	return submit(r, new_job(r, a->id, run_delete), send_result);
}

/* --- Drills */

static int send_drill_status(struct request *r)
{
	backups_drill_status(backups_of(r->host), &r->out);
	return reply_json(r);
}

static void on_drilled(int err, const char *reason, void *arg)
{
	struct request *r = arg;

	request_finish(
	    r, err ? request_fail(r, err, "%s", reason) : send_drill_status(r));
}

int handle_backup_drill(struct request *r, const struct backup_drill_args *a)
{
	const bool waits = !a->has_wait || a->wait;
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (!err)
		err = backups_drill(backups_of(r->host),
		    a->has_id ? a->id : "latest", waits ? on_drilled : NULL, r,
		    &r->msg);
	if (err || !waits)
		return err ? err : send_drill_status(r);
	(void)request_ref(r);
	return 0;
}

int handle_backup_drill_status(struct request *r)
{
	return send_drill_status(r);
}

/* --- Creating a backup */

struct creation {
	struct backup_order order;
	struct request *request;
	bool has_responded;
};

static void on_started(struct backup_order *o, const char *id)
{
	struct creation *c = list_of(o, struct creation, order);

	tally_buf_printf(&c->request->out, "{\"id\":\"%s\"}\n", id);
	c->has_responded = reply_send(c->request, 202, REPLY_JSON) == 0;
}

static void on_created(struct backup_order *o, int err,
    const struct backup_manifest *m, const char *reason)
{
	struct creation *c = list_of(o, struct creation, order);
	struct request *r = c->request;

	if (c->has_responded) {
		request_unref(r);
	} else if (err) {
		request_finish(r, request_fail(r, err, "%s", reason));
	} else {
		backup_manifest_encode(m, &r->out);
		request_finish(r, reply_json(r));
	}
}

/* Check that the tenant exists, and copy its name to the order. */
static int set_tenant(struct creation *c, struct tally_bytes name)
{
	struct request *r = c->request;
	char *text = arena_alloc(&r->arena, name.len + 1);
	struct query_scope scope;
	int err = query_scope(r->view.txn, TALLY_SPACE_KEYS, name, &scope);

	c->order.tenant = memcpy(text, name.p, name.len);
	if (!err && !scope.tenant)
		return request_fail(
		    r, TALLY_ENOTFOUND, "there is no tenant \"%s\"", text);
	return err;
}

int handle_backup_new(struct request *r, const struct backup_new_args *a)
{
	struct creation *c = arena_alloc(&r->arena, sizeof(*c));
	int err;

	c->request = r;
	c->order = (struct backup_order){.label = a->has_label ? a->label : "",
	    .chain_max = a->incremental ? BACKUP_CHAIN_MAX : 0,
	    .on_started = a->async ? on_started : NULL,
	    .on_done = on_created};
	err = backup_label_check(c->order.label, &r->msg);
	if (!err && strcmp(c->order.label, OP_SAFETY_LABEL) == 0)
		err = request_fail(r, TALLY_EINVAL,
		    "the label \"" OP_SAFETY_LABEL
		    "\" is reserved; choose another");
	if (!err && a->has_tenant)
		err = set_tenant(c, a->tenant);
	if (!err)
		err = backups_create(backups_of(r->host), &c->order, &r->msg);
	if (!err)
		(void)request_ref(r);
	return err;
}

/* --- Downloading a backup */

struct download {
	struct backup_call job;
	struct backup_ref ref;
	char *object;
	uint64_t offset;
	uint64_t left; /* at first, the size of the file */
	bool is_reading;
	struct tally_buf block;
};

static int run_open(
    struct backup_call *j, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct download *d = list_of(j, struct download, job);
	int err =
	    backups_find(job_backups(&j->base), j->name, true, &d->ref, msg);

	(void)out;
	if (err)
		return err;
	d->object = tally_format("%s/data", d->ref.info->id);
	return object_stat(d->ref.store, d->object, &d->left, msg);
}

static int run_read(
    struct backup_call *j, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct download *d = list_of(j, struct download, job);

	(void)out;
	tally_buf_reset(&d->block);
	return object_read(d->ref.store, d->object, d->offset,
	    MIN(d->left, READ_SIZE), &d->block, msg);
}

static void close_download(struct request *r)
{
	struct download *d = r->context;

	backup_ref_fini(&d->ref);
	tally_buf_fini(&d->block);
	free(d->object);
}

static void end_download(struct download *d, bool is_complete)
{
	struct request *r = d->job.request;

	http_req_on_gone(r->http, NULL, NULL);
	http_stream_on_writable(r->http, NULL, NULL);
	if (is_complete)
		http_stream_end(r->http);
	else
		http_stream_abort(r->http);
	request_unref(r);
}

/* Also called when the socket becomes writable and when the client leaves. */
static void send_more(struct http_req *req, void *arg)
{
	struct download *d = arg;

	if (d->is_reading)
		return;
	if (!d->left || http_req_is_over(req)) {
		end_download(d, !d->left);
	} else if (http_stream_queued(req) <= QUEUED_MAX) {
		d->is_reading = true;
		if (backups_submit(job_backups(&d->job.base), &d->job.base))
			end_download(d, false);
	}
}

static void on_read(struct job *base)
{
	struct download *d = list_of(base, struct download, job.base);
	struct http_req *req = d->job.request->http;

	if (base->err || d->block.len == 0) {
		end_download(d, false);
		return;
	}
	d->offset += d->block.len;
	d->left -= d->block.len;
	http_stream_send(req, tally_buf_bytes(&d->block));
	d->is_reading = false;
	send_more(req, d);
}

static void on_opened(struct job *base)
{
	struct download *d = list_of(base, struct download, job.base);
	struct request *r = d->job.request;
	struct reply_range range;
	int err;

	r->msg = base->msg;
	err = base->err ? base->err : reply_range(r, d->left, &range);
	if (err) {
		request_finish(r, err);
		return;
	}
	d->offset = range.first;
	d->left = request_is_head(r) ? 0 : range.count;
	d->job.run = run_read;
	base->done = on_read;
	http_stream_begin(r->http, range.status,
	    d->ref.info->is_encrypted ? REPLY_RAW : "application/zstd",
	    reply_headers(r), (int64_t)range.count);
	http_req_on_gone(r->http, send_more, d);
	http_stream_on_writable(r->http, send_more, d);
	send_more(r->http, d);
}

int handle_backup_data(struct request *r, const struct backup_data_args *a)
{
	struct download *d = r->context = arena_alloc(&r->arena, sizeof(*d));

	d->job.name = a->id;
	d->job.run = run_open;
	tally_buf_init(&d->block, READ_SIZE);
	r->on_free = close_download;
	return submit(r, &d->job, on_opened);
}
