// SPDX-License-Identifier: Apache-2.0
/* Downloads of a backup's data file. A mount reads it in many small requests,
 * so the exports that were used last stay open for a moment. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/api/point.h"
#include "daemon/recovery/backups.h"
#include "daemon/recovery/scheduler.h"
#include "repo/tar/tar.h"

enum {
	READ_SIZE = 1 << 20,
	QUEUED_MAX = 1 << 20,
	EXPORTS_MAX = 16, /* each holds several copies of a chunk */
	IDLE_MAX = 4,
	IDLE_MS = 2000,
};

/* Belongs to one download at a time. */
struct open_export {
	struct repo_choice choice;
	struct repo *repo;
	struct tar_export *tar;
	tally_msec used_ms;
};

struct exports {
	struct open_export *idle[IDLE_MAX]; /* NULL if unused */
	size_t next;                        /* the slot to replace */
};

struct download {
	struct job job;
	struct request *request;
	struct repo_query query;
	struct open_export *export;
	uint64_t offset, left;
	bool is_reading, has_begun;
	struct reply_range range;
	struct tally_buf block;
};

/* --- Idle exports */

static void export_close(struct open_export **e)
{
	if (*e) {
		tar_export_close((*e)->tar);
		repo_close((*e)->repo);
	}
	free(*e);
	*e = NULL;
}

static struct open_export *take_idle(struct host *h, const char *id)
{
	struct exports *x = host_state(h, &backup_data_service);

	for (size_t i = 0; i < IDLE_MAX; i++) {
		struct open_export *e = x->idle[i];

		if (e && strcmp(e->choice.manifest.id, id) == 0) {
			x->idle[i] = NULL;
			/* It concerned the name in an earlier request. */
			*e->choice.warning.text = '\0';
			return e;
		}
	}
	return NULL;
}

static void put_idle(struct host *h, struct open_export *e)
{
	struct exports *x = host_state(h, &backup_data_service);

	for (size_t i = 0; i < IDLE_MAX && x->idle[x->next]; i++)
		x->next = (x->next + 1) % IDLE_MAX;
	export_close(&x->idle[x->next]);
	e->repo->opts.progress = NULL;
	e->used_ms = tally_clock_mono_ms();
	x->idle[x->next] = e;
	x->next = (x->next + 1) % IDLE_MAX;
}

void backup_data_forget(struct host *h)
{
	struct exports *x = host_state(h, &backup_data_service);

	for (size_t i = 0; i < IDLE_MAX; i++)
		export_close(&x->idle[i]);
}

static void on_second(struct host *h, void *state)
{
	struct exports *x = state;

	(void)h;
	for (size_t i = 0; i < IDLE_MAX; i++)
		if (x->idle[i] &&
		    tally_clock_mono_ms() - x->idle[i]->used_ms >= IDLE_MS)
			export_close(&x->idle[i]);
}

static void on_close(struct host *h, void *state)
{
	(void)state;
	backup_data_forget(h);
}

const struct service backup_data_service = {
    .size = sizeof(struct exports),
    .on = {[SERVICE_SECOND] = on_second, [SERVICE_CLOSE] = on_close},
};

/* --- Jobs */

static int run_open(struct job *j)
{
	struct download *d = list_of(j, struct download, job);
	const struct backup_request request = {
	    job_backups(j), d->query, &j->progress, &j->msg, NULL};
	struct open_export *e;
	int err;

	if (d->export)
		return 0;
	e = d->export = tally_new(struct open_export);
	err = backups_find(&request, &e->choice, &e->repo);
	return err ? err
		   : tar_export_open(
			 e->repo, &e->choice.manifest, &e->tar, &j->msg);
}

static int run_read(struct job *j)
{
	struct download *d = list_of(j, struct download, job);

	d->export->repo->opts.progress = &j->progress;
	tally_buf_reset(&d->block);
	return d->left ? tar_export_read(d->export->tar, d->offset,
			     MIN(d->left, READ_SIZE), &d->block, &j->msg)
		       : 0;
}

/* --- The response */

static void close_download(struct request *r)
{
	struct download *d = r->context;

	if (d->export && !d->job.err)
		put_idle(r->host, d->export);
	else
		export_close(&d->export);
	tally_buf_fini(&d->block);
}

static void end_download(struct download *d, int err)
{
	struct request *r = d->request;

	if (err == TALLY_ECORRUPT)
		scheduler_wake(r->host);
	if (!d->has_begun) {
		r->msg = d->job.msg;
		request_finish(r, location_error(err, &r->msg));
		return;
	}
	if (d->job.err)
		tally_log(TALLY_LOG_WARN, "cannot send a backup",
		    F_STR("reason", d->job.msg.text), F_END);
	http_req_on_gone(r->http, NULL, NULL);
	http_stream_on_writable(r->http, NULL, NULL);
	if (err)
		http_stream_abort(r->http);
	else
		http_stream_end(r->http);
	request_unref(r);
}

static void read_next(struct download *d)
{
	d->is_reading = true;
	d->job.err = 0;
	if (backups_submit(job_backups(&d->job), &d->job))
		end_download(d, TALLY_EBUSY);
}

/* Also called when the socket becomes writable and when the client leaves. */
static void send_more(struct http_req *req, void *arg)
{
	struct download *d = arg;

	if (d->is_reading)
		return;
	if (!d->left || http_req_is_over(req))
		end_download(d, d->left ? TALLY_EINTR : 0);
	else if (http_stream_queued(req) <= QUEUED_MAX)
		read_next(d);
}

/* The response begins after the first block, so that an error in a short range
 * has a status and a message. */
static void on_read(struct job *j)
{
	struct download *d = list_of(j, struct download, job);
	struct request *r = d->request;

	if (j->err || (d->left && !d->block.len)) {
		end_download(d, j->err ? j->err : TALLY_EIO);
		return;
	}
	if (!d->has_begun) {
		d->has_begun = true;
		http_stream_begin(r->http, d->range.status, "application/x-tar",
		    reply_headers(r), (int64_t)d->range.count);
		http_req_on_gone(r->http, send_more, d);
		http_stream_on_writable(r->http, send_more, d);
	}
	d->offset += d->block.len;
	d->left -= d->block.len;
	if (d->block.len)
		http_stream_send(r->http, tally_buf_bytes(&d->block));
	d->is_reading = false;
	send_more(r->http, d);
}

/* The ID is the entity tag, so that a client which resumes the download of
 * "latest" or of a label does not mix two backups (RFC 9110, 13.1.5). */
static int apply_range(struct download *d)
{
	const struct manifest *m = &d->export->choice.manifest;
	struct request *r = d->request;
	char tag[BACKUP_ID_LEN + 3];

	(void)snprintf(tag, sizeof(tag), "\"%s\"", m->id);
	if (r->headers.if_range.p &&
	    !tally_bytes_eq(r->headers.if_range, tally_bytes_str(tag)))
		r->headers.range = (struct tally_bytes){NULL, 0};
	reply_header(r, "ETag: %s", tag);
	reply_header(r, "Content-Location: /db/api/v1/backups/%s/data", m->id);
	return reply_range(r, m->size, &d->range);
}

/* A backup holds the data of all tenants, whatever their modes. The manifest
 * has been authenticated, and all objects of its timeline have the same key. */
static int check_encrypted(struct download *d)
{
	const struct manifest *m = &d->export->choice.manifest;

	if (request_is_cluster_admin(d->request) ||
	    timeline_is_sealed(&m->timeline))
		return 0;
	return tally_fail(&d->job.msg, TALLY_EPERM,
	    "backup %s is not encrypted, so only an administrator can download it; "
	    "set backup.key_file on the nodes, and take a new one",
	    m->id);
}

static void on_opened(struct job *j)
{
	struct download *d = list_of(j, struct download, job);
	int err = j->err ? j->err : check_encrypted(d);

	if (!err)
		err = apply_range(d);
	if (err) {
		end_download(d, err);
		return;
	}
	point_warn(d->request, &d->export->choice.warning);
	d->offset = d->range.first;
	d->left = request_is_head(d->request) ? 0 : d->range.count;
	j->run = run_read;
	j->done = on_read;
	read_next(d);
}

int handle_backup_data(struct request *r, const struct backup_data_args *a)
{
	struct download *d = r->context = arena_alloc(&r->arena, sizeof(*d));
	const int err = request_hold(r, SHARE_BACKUP_DOWNLOADS, 1, EXPORTS_MAX);

	if (err)
		return err;
	d->request = r;
	d->query = location_query(a->id, NULL);
	d->export = take_idle(r->host, a->id);
	d->job.run = run_open;
	d->job.done = on_opened;
	tally_buf_init(&d->block, READ_SIZE);
	r->on_free = close_download;
	return backup_submit(r, &d->job);
}
