// SPDX-License-Identifier: Apache-2.0
/* Backups. All disk access runs on the thread pool of libuv. Only one backup is
 * created at a time. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "backup/catalog.h"
#include "backup/create.h"
#include "backup/verify.h"
#include "base/log.h"
#include "daemon/metrics/metrics.h"

enum {
	READ_SIZE = 256 << 10,
	QUEUED_MAX = 1 << 20,
	VERIFICATIONS_MAX = 2, /* Raft needs the thread pool, too */
};

struct backups {
	bool is_running;
	char id[BACKUP_ID_LEN + 1]; /* of the running backup, once it has one */
	struct backup_progress progress;
	unsigned verifications;
	atomic_bool cancel;
};

/* Work on the pool, in the arena of a request. While it runs, the pool thread
 * owns the job and the request's `out` and `msg`. */
struct job {
	uv_work_t work;
	struct request *request;
	struct backups *backups;
	const char *dir;
	const char *id; /* may be "latest"; NULL if the job has no target */
	struct backup_entry entry;    /* of the target */
	struct backup_status running; /* as of submission; id "" if none */
	int (*run)(struct job *j);
	int (*done)(struct job *j); /* on the API thread, with j->err set */
	int err;
};

static void on_work(uv_work_t *work)
{
	struct job *j = work->data;

	j->err = j->id ? backup_catalog_find(
			     j->dir, j->id, &j->entry, &j->request->msg)
		       : 0;
	if (!j->err)
		j->err = j->run(j);
}

static void on_after_work(uv_work_t *work, int status)
{
	struct job *j = work->data;
	struct request *r = j->request;
	struct host *h = r->host;

	if (status)
		j->err = TALLY_EINTR;
	request_finish(r, j->done(j));
	host_job_end(h);
}

static void get_running(struct backups *b, struct backup_status *out)
{
	*out = (struct backup_status){.state = BACKUP_RUNNING,
	    .entries_done = backup_progress_get(&b->progress.entries_done),
	    .entries_total = backup_progress_get(&b->progress.entries_total),
	    .bytes_written = backup_progress_get(&b->progress.bytes_done)};
	if (b->is_running)
		memcpy(out->id, b->id, sizeof(b->id));
}

/* Run j, whose id is set, on the pool. Returns 0. */
static int submit(struct job *j, struct request *r, int (*run)(struct job *j),
    int (*done)(struct job *j))
{
	j->work.data = j;
	j->request = request_ref(r);
	j->backups = host_state(r->host, &backup_service);
	j->dir = r->host->opts.conf->backup.dir;
	j->run = run;
	j->done = done;
	get_running(j->backups, &j->running);
	host_job_begin(r->host);
	/* This fails only without a work function. */
	(void)uv_queue_work(
	    r->host->opts.loop, &j->work, on_work, on_after_work);
	return 0;
}

static int submit_simple(struct request *r, const char *id,
    int (*run)(struct job *j), int (*done)(struct job *j))
{
	struct job *j = arena_alloc(&r->arena, sizeof(*j));

	j->id = id;
	return submit(j, r, run, done);
}

static int send_json(struct job *j)
{
	return j->err ? j->err : reply_json(j->request);
}

/* --- The catalog. The run_* functions execute on the pool. */

static int run_manifest(struct job *j)
{
	struct backup_manifest manifest;
	int err = backup_catalog_manifest(
	    j->dir, &j->entry, &manifest, &j->request->msg);

	if (err)
		return err;
	backup_manifest_encode(&manifest, &j->request->out);
	backup_manifest_fini(&manifest);
	return 0;
}

static int run_status(struct job *j)
{
	struct backup_status status = j->running;
	int err = 0;

	if (strcmp(status.id, j->entry.id) != 0)
		err = backup_catalog_status(
		    j->dir, &j->entry, &status, &j->request->msg);
	if (!err)
		backup_status_encode(&status, &j->request->out);
	return err;
}

static int run_list(struct job *j)
{
	struct tally_buf *out = &j->request->out;
	struct backup_entry *entries = NULL;
	size_t n = 0;
	int err = backup_catalog_list(j->dir, &entries, &n, &j->request->msg);

	tally_buf_str(out, "{\"backups\":[");
	for (size_t i = 0; !err && i < n; i++) {
		json_separate(out);
		j->entry = entries[i];
		err = j->entry.state == BACKUP_COMPLETE ? run_manifest(j)
							: run_status(j);
	}
	tally_buf_str(out, "]}\n");
	free(entries);
	return err;
}

static int run_verify(struct job *j)
{
	struct backup_progress progress = {.cancel = &j->backups->cancel};
	struct tally_errmsg *msg = &j->request->msg;
	struct backup_verify_result result;
	struct backup_manifest manifest;
	struct backup_path path;
	int err = backup_catalog_manifest(j->dir, &j->entry, &manifest, msg);

	if (err)
		return err;
	err = backup_catalog_path(j->dir, &j->entry, "data", &path, msg);
	if (!err)
		err = backup_verify(path.s, &manifest, &progress, &result, msg);
	if (!err)
		backup_verify_json(&result, &j->request->out);
	backup_manifest_fini(&manifest);
	return err;
}

static int run_delete(struct job *j)
{
	tally_buf_str(&j->request->out, "{\"deleted\":true}\n");
	return backup_catalog_delete(j->dir, &j->entry, &j->request->msg);
}

int handle_backup_list(struct request *r)
{
	if (r->client.has_key && !r->client.is_trusted)
		return request_fail(r, TALLY_EPERM,
		    "backups cover all tenants, so listing them requires an "
		    "API "
		    "key with the role admin");
	return submit_simple(r, NULL, run_list, send_json);
}

int handle_backup_show(struct request *r, const struct backup_show_args *a)
{
	return submit_simple(r, a->id, run_manifest, send_json);
}

int handle_backup_status(struct request *r, const struct backup_status_args *a)
{
	struct backup_status running;

	/* A backup that has just begun may have no directory yet. */
	get_running(host_state(r->host, &backup_service), &running);
	if (!*running.id || strcmp(running.id, a->id) != 0)
		return submit_simple(r, a->id, run_status, send_json);
	backup_status_encode(&running, &r->out);
	return reply_json(r);
}

static int on_verified(struct job *j)
{
	j->backups->verifications--;
	return send_json(j);
}

int handle_backup_verify(struct request *r, const struct backup_verify_args *a)
{
	struct backups *b = host_state(r->host, &backup_service);

	if (b->verifications >= VERIFICATIONS_MAX)
		return request_fail(r, TALLY_EBUSY,
		    "%d backups are already being verified; try again",
		    VERIFICATIONS_MAX);
	b->verifications++;
	return submit_simple(r, a->id, run_verify, on_verified);
}

int handle_backup_delete(struct request *r, const struct backup_delete_args *a)
{
	return submit_simple(r, a->id, run_delete, send_json);
}

/* --- Creating a backup */

struct creation {
	struct job job;
	const struct backup_new_args *args;
	char id[BACKUP_ID_LEN + 1];
	int64_t start_ns;
	uint64_t size;
};

static int read_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	return blob_get(arg, hash, buf, out_len);
}

/* Report whether backups have a disk of their own. Device numbers do not tell,
 * since several file systems may share a pool, so compare the free space. */
static bool has_own_disk(const struct conf *conf)
{
	struct statvfs data, backups;
	uint64_t a, b;

	if (statvfs(conf->data_dir, &data) ||
	    statvfs(conf->backup.dir, &backups))
		return false;
	a = (uint64_t)data.f_bfree * data.f_frsize;
	b = (uint64_t)backups.f_bfree * backups.f_frsize;
	return MAX(a, b) - MIN(a, b) > conf->min_free_bytes / 2;
}

static int run_create(struct job *j)
{
	struct creation *c = list_of(j, struct creation, job);
	struct request *r = j->request;
	const struct conf *conf = r->host->opts.conf;
	struct blob *blob = r->host->parts.blob;
	const struct backup_take how = {.dir = j->dir,
	    .id = c->id,
	    .label = c->args->has_label ? c->args->label : "",
	    .created_ns = tally_clock_real_ns(),
	    .min_free_bytes = has_own_disk(conf) ? 0 : conf->min_free_bytes,
	    .progress = &j->backups->progress,
	    .on_chunk = read_chunk,
	    .arg = blob};
	struct backup_manifest manifest;
	size_t deleted;
	int err;

	blob_hold(blob, true);
	err = backup_take(r->host->opts.store, &how, &manifest, &r->msg);
	blob_hold(blob, false);
	if (err)
		return err;
	c->size = manifest.size;
	backup_manifest_encode(&manifest, &r->out);
	backup_manifest_fini(&manifest);
	if (conf->backup.keep &&
	    backup_catalog_retain(j->dir, conf->backup.keep, &deleted, &r->msg))
		tally_log(TALLY_LOG_WARN, "cannot delete old backups",
		    F_STR("reason", r->msg.text), F_END);
	return 0;
}

static int on_created(struct job *j)
{
	const struct creation *c = list_of(j, struct creation, job);
	const int64_t duration_ns = tally_clock_mono_ns() - c->start_ns;

	j->backups->is_running = false;
	metrics_add(j->err ? METRIC_BACKUP_FAILED : METRIC_BACKUP_OK, 1);
	if (j->err) {
		tally_log(TALLY_LOG_ERROR, "backup failed", F_STR("id", c->id),
		    F_STR("reason", j->request->msg.text), F_END);
	} else {
		metrics_set(METRIC_BACKUP_LAST_SUCCESS,
		    (uint64_t)tally_clock_real_ns());
		metrics_set(METRIC_BACKUP_LAST_DURATION, (uint64_t)duration_ns);
		metrics_set(METRIC_BACKUP_LAST_SIZE, c->size);
		tally_log(TALLY_LOG_INFO, "backup complete", F_STR("id", c->id),
		    F_STR("label", c->args->has_label ? c->args->label : ""),
		    F_U64("bytes", c->size),
		    F_I64("ms", duration_ns / NS_PER_MS), F_END);
	}
	return c->args->async ? 0 : send_json(j);
}

static int run_choose_id(struct job *j)
{
	return backup_catalog_new_id(j->dir, tally_clock_real_ns(),
	    list_of(j, struct creation, job)->id, &j->request->msg);
}

static int on_id_chosen(struct job *j)
{
	struct creation *c = list_of(j, struct creation, job);
	struct request *r = j->request;
	struct backups *b = j->backups;
	int err = j->err;

	if (!err && c->args->async) {
		tally_buf_printf(&r->out, "{\"id\":\"%s\"}\n", c->id);
		err = reply_send(r, 202, REPLY_JSON);
	}
	if (err) {
		b->is_running = false;
		return err;
	}
	memcpy(b->id, c->id, sizeof(b->id));
	atomic_store(&b->progress.entries_done, 0);
	atomic_store(&b->progress.entries_total, 0);
	atomic_store(&b->progress.bytes_done, 0);
	c->start_ns = tally_clock_mono_ns();
	return submit(j, r, run_create, on_created);
}

int handle_backup_new(struct request *r, const struct backup_new_args *a)
{
	struct backups *b = host_state(r->host, &backup_service);
	struct creation *c = arena_alloc(&r->arena, sizeof(*c));

	if (b->is_running)
		return request_fail(r, TALLY_EBUSY,
		    "backup %s is running; wait for it (backups/%s/status)",
		    b->id, b->id);
	b->is_running = true;
	b->id[0] = '\0';
	c->args = a;
	return submit(&c->job, r, run_choose_id, on_id_chosen);
}

/* --- Downloading a backup */

struct download {
	struct job job;
	uv_fs_t read;
	int fd;
	uint64_t offset;
	uint64_t left; /* at first, the size of the file */
	bool is_reading;
	uint8_t buf[READ_SIZE];
};

static int run_open(struct job *j)
{
	struct download *d = list_of(j, struct download, job);
	struct tally_errmsg *msg = &j->request->msg;
	struct backup_path path;
	off_t size;
	int err = backup_catalog_path(j->dir, &j->entry, "data", &path, msg);

	if (err || j->entry.state != BACKUP_COMPLETE)
		return err ? err : TALLY_ENOTFOUND;
	d->fd = open(path.s, O_RDONLY | O_CLOEXEC);
	size = d->fd < 0 ? -1 : lseek(d->fd, 0, SEEK_END);
	if (size < 0)
		return tally_fail(msg, TALLY_EIO, "cannot read %s", path.s);
	d->left = (uint64_t)size;
	return 0;
}

static void close_download(struct request *r)
{
	const struct download *d = r->context;

	if (d->fd >= 0)
		(void)close(d->fd);
}

static void end_download(struct download *d, bool is_complete)
{
	struct request *r = d->job.request;
	struct host *h = r->host;

	http_req_on_gone(r->http, NULL, NULL);
	http_stream_on_writable(r->http, NULL, NULL);
	if (is_complete)
		http_stream_end(r->http);
	else
		http_stream_abort(r->http);
	request_unref(r);
	host_job_end(h);
}

static void on_read(uv_fs_t *read);

/* Also called when the socket becomes writable and when the client leaves. */
static void send_more(struct http_req *req, void *arg)
{
	struct download *d = arg;
	const uv_buf_t buf =
	    uv_buf_init((char *)d->buf, (unsigned)MIN(d->left, READ_SIZE));

	if (d->is_reading)
		return;
	if (!d->left || http_req_is_over(req)) {
		end_download(d, !d->left);
	} else if (http_stream_queued(req) <= QUEUED_MAX) {
		d->is_reading = true;
		if (uv_fs_read(d->job.request->host->opts.loop, &d->read, d->fd,
			&buf, 1, (int64_t)d->offset, on_read))
			end_download(d, false);
	}
}

static void on_read(uv_fs_t *read)
{
	struct download *d = list_of(read, struct download, read);
	struct http_req *req = d->job.request->http;
	const ssize_t n = read->result;

	uv_fs_req_cleanup(read);
	d->is_reading = false;
	if (n <= 0) {
		end_download(d, false);
		return;
	}
	d->offset += (uint64_t)n;
	d->left -= (uint64_t)n;
	http_stream_send(req, tally_bytes(d->buf, (size_t)n));
	send_more(req, d);
}

static int on_opened(struct job *j)
{
	struct download *d = list_of(j, struct download, job);
	struct request *r = j->request;
	struct reply_range range;
	int err = j->err ? j->err : reply_range(r, d->left, &range);

	if (err)
		return err;
	d->offset = range.first;
	d->left = request_is_head(r) ? 0 : range.count;
	host_job_begin(request_ref(r)->host);
	http_stream_begin(r->http, range.status, "application/zstd",
	    reply_headers(r), (int64_t)range.count);
	http_req_on_gone(r->http, send_more, d);
	http_stream_on_writable(r->http, send_more, d);
	send_more(r->http, d);
	return 0;
}

int handle_backup_data(struct request *r, const struct backup_data_args *a)
{
	struct download *d = r->context = arena_alloc(&r->arena, sizeof(*d));

	d->fd = -1;
	d->job.id = a->id;
	r->on_free = close_download;
	return submit(&d->job, r, run_open, on_opened);
}

/* --- The service */

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	struct backups *b = state;

	b->progress.cancel = &b->cancel;
	return backup_catalog_prepare(h->opts.conf->backup.dir, msg);
}

static void on_cancel(struct host *h, void *state)
{
	struct backups *b = state;

	(void)h;
	atomic_store(&b->cancel, true);
}

const struct service backup_service = {
    .size = sizeof(struct backups),
    .open = on_open,
    .on = {[SERVICE_CANCEL] = on_cancel},
};
