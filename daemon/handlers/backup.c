// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "backup/catalog.h"
#include "backup/create.h"
#include "backup/verify.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "wire/text.h"

/* Backups: all disk work happens on libuv's thread pool as a job, which ends
 * in one answer. One backup is taken at a time. */

enum {
	BACKUP_CHUNK = 256 << 10,
	BACKUP_QUEUE_MAX = 1 << 20,
	BACKUP_VERIFY_MAX = 2, /* at once: raft needs the pool too */
};

struct api_backup {
	bool running;
	char id[BACKUP_ID_LEN + 1]; /* of the running one */
	struct backup_progress progress;
	unsigned nverify;
	atomic_bool cancel;
};

enum backup_what {
	BACKUP_NEW,  /* choose an id */
	BACKUP_TAKE, /* and take it */
	BACKUP_LIST,
	BACKUP_MANIFEST,
	BACKUP_STATUS,
	BACKUP_VERIFY,
	BACKUP_OPEN, /* its data, to be sent */
	BACKUP_DELETE,
};

struct backup_job {
	uv_work_t work;
	struct api *api;
	struct http_req *req; /* NULL: nobody waits, or not any more */
	enum backup_what what;
	bool is_async;
	char name[BACKUP_ID_LEN + 1];
	char label[BACKUP_LABEL_MAX + 1];
	bool live; /* progress below is of a backup that runs */
	struct backup_status status;
	struct api_text range;
	bool head;
	int64_t start_ns;
	int err;
	struct tally_errmsg msg;
	struct tally_buf out;
	int fd; /* of BACKUP_OPEN, closed with the job */
	uint64_t size;
};

static const char *backup_dir(const struct backup_job *j)
{
	return j->api->opts.conf->backup.dir;
}

static int backup_find(struct backup_job *j, struct backup_entry *e)
{
	return backup_catalog_find(backup_dir(j), j->name, e, &j->msg);
}

/* --- on the pool */

static int backup_work_manifest(
    struct backup_job *j, const struct backup_entry *e)
{
	struct backup_manifest m;
	int err = backup_catalog_manifest(backup_dir(j), e, &m, &j->msg);

	if (err)
		return err;
	backup_manifest_encode(&m, &j->out);
	backup_manifest_fini(&m);
	return j->out.err;
}

static int backup_work_status(
    struct backup_job *j, const struct backup_entry *e)
{
	struct backup_status s;
	int err = 0;

	if (j->live && strcmp(j->status.id, e->id) == 0)
		s = j->status;
	else
		err = backup_catalog_status(backup_dir(j), e, &s, &j->msg);
	if (!err)
		backup_status_encode(&s, &j->out);
	return err ? err : j->out.err;
}

static int backup_work_list(struct backup_job *j)
{
	struct backup_entry *list = NULL;
	size_t n = 0;
	int err = backup_catalog_list(backup_dir(j), &list, &n, &j->msg);

	tally_buf_str(&j->out, "{\"backups\":[");
	for (size_t i = 0; !err && i < n; i++) {
		tally_buf_str(&j->out, i ? "," : "");
		err = list[i].state == BACKUP_COMPLETE
			  ? backup_work_manifest(j, &list[i])
			  : backup_work_status(j, &list[i]);
	}
	tally_buf_str(&j->out, "]}\n");
	free(list);
	return err ? err : j->out.err;
}

static int backup_work_verify(
    struct backup_job *j, const struct backup_entry *e)
{
	struct backup_progress progress = {.cancel = &j->api->backup->cancel};
	struct backup_verify_result v;
	struct backup_manifest m;
	struct backup_path path;
	int err = backup_catalog_manifest(backup_dir(j), e, &m, &j->msg);

	if (err)
		return err;
	err = backup_catalog_path(backup_dir(j), e, "data", &path, &j->msg);
	if (!err)
		err = backup_verify(path.s, &m, &progress, &v, &j->msg);
	if (!err)
		backup_verify_json(&v, &j->out);
	backup_manifest_fini(&m);
	return err ? err : j->out.err;
}

static int backup_work_open(struct backup_job *j, const struct backup_entry *e)
{
	struct backup_path path;
	off_t size;
	int err = backup_catalog_path(backup_dir(j), e, "data", &path, &j->msg);

	if (err)
		return err;
	if (e->state != BACKUP_COMPLETE)
		return TALLY_ENOTFOUND;
	j->fd = open(path.s, O_RDONLY | O_CLOEXEC);
	size = j->fd < 0 ? -1 : lseek(j->fd, 0, SEEK_END);
	if (size < 0)
		return tally_fail(&j->msg, TALLY_EIO, "cannot read %s", path.s);
	j->size = (uint64_t)size;
	return 0;
}

static int on_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	return blob_get(arg, hash, buf, out_len);
}

/* Is its disk for backups only? File systems that share one have different
 * numbers, but as much room. */
static bool backup_is_elsewhere(const struct backup_job *j)
{
	const struct conf *conf = j->api->opts.conf;
	struct statvfs here, there;
	uint64_t a, b;

	if (statvfs(conf->data_dir, &here) || statvfs(backup_dir(j), &there))
		return false;
	a = (uint64_t)here.f_bfree * here.f_frsize;
	b = (uint64_t)there.f_bfree * there.f_frsize;
	return (a > b ? a - b : b - a) > conf->min_free_bytes / 2;
}

static int backup_work_take(struct backup_job *j)
{
	const struct conf *conf = j->api->opts.conf;
	struct backup_take how = {.dir = backup_dir(j),
	    .id = j->name,
	    .label = j->label,
	    .created_ns = tally_clock_real_ns(),
	    .min_free_bytes = backup_is_elsewhere(j) ? 0 : conf->min_free_bytes,
	    .progress = &j->api->backup->progress,
	    .on_chunk = j->api->blob ? on_chunk : NULL,
	    .arg = j->api->blob};
	struct backup_manifest m;
	size_t deleted;
	int err;

	if (j->api->blob)
		blob_hold(j->api->blob, true);
	err = backup_take(j->api->opts.store, &how, &m, &j->msg);
	if (j->api->blob)
		blob_hold(j->api->blob, false);
	if (err)
		return err;
	j->size = m.size;
	backup_manifest_encode(&m, &j->out);
	backup_manifest_fini(&m);
	if (j->api->opts.conf->backup.keep &&
	    backup_catalog_retain(backup_dir(j), j->api->opts.conf->backup.keep,
		&deleted, &j->msg))
		tally_log(TALLY_LOG_WARN, "old backups could not be deleted",
		    F_STR("reason", j->msg.text), F_END);
	return j->out.err;
}

static void on_work(uv_work_t *w)
{
	struct backup_job *j = w->data;
	struct backup_entry e;

	/* one that has just been begun may have no folder yet */
	if (j->what == BACKUP_STATUS && j->live &&
	    strcmp(j->name, j->status.id) == 0) {
		backup_status_encode(&j->status, &j->out);
		j->err = j->out.err;
		return;
	}
	if (j->what == BACKUP_NEW)
		j->err = backup_catalog_new_id(
		    backup_dir(j), tally_clock_real_ns(), j->name, &j->msg);
	else if (j->what == BACKUP_TAKE)
		j->err = backup_work_take(j);
	else if (j->what == BACKUP_LIST)
		j->err = backup_work_list(j);
	else
		j->err = backup_find(j, &e);
	if (j->err)
		return;
	if (j->what == BACKUP_MANIFEST)
		j->err = backup_work_manifest(j, &e);
	else if (j->what == BACKUP_STATUS)
		j->err = backup_work_status(j, &e);
	else if (j->what == BACKUP_VERIFY)
		j->err = backup_work_verify(j, &e);
	else if (j->what == BACKUP_OPEN)
		j->err = backup_work_open(j, &e);
	else if (j->what == BACKUP_DELETE)
		j->err = backup_catalog_delete(backup_dir(j), &e, &j->msg);
}

/* --- sending a data file */

struct backup_send {
	uv_fs_t fs;
	struct api *api;
	struct http_req *req;
	int fd;
	uint64_t offset;
	uint64_t left;
	bool reading;
	bool gone;
	uint8_t chunk[BACKUP_CHUNK];
};

static void send_more(struct backup_send *s);

static void send_free(struct backup_send *s)
{
	struct api *a = s->api;

	(void)close(s->fd); /* read only: cannot block for long */
	http_req_unref(s->req);
	free(s);
	api_job_end(a);
}

static void on_send_gone(struct http_req *req, void *arg)
{
	struct backup_send *s = arg;

	(void)req;
	s->gone = true;
	if (!s->reading)
		send_free(s);
}

static void on_send_read(uv_fs_t *fs)
{
	struct backup_send *s = fs->data;
	ssize_t n = fs->result;

	uv_fs_req_cleanup(fs);
	s->reading = false;
	if (s->gone) {
		send_free(s);
		return;
	}
	if (n <= 0) { /* the file is damaged or was cut: an honest end */
		http_stream_abort(s->req);
		send_free(s);
		return;
	}
	s->offset += (uint64_t)n;
	s->left -= (uint64_t)n;
	http_stream_send(s->req, tally_bytes(s->chunk, (size_t)n));
	send_more(s);
}

static void on_send_writable(struct http_req *req, void *arg)
{
	(void)req;
	send_more(arg);
}

static void send_more(struct backup_send *s)
{
	uv_buf_t b;

	if (s->reading || s->gone)
		return;
	if (s->left == 0) {
		http_req_on_gone(s->req, NULL, NULL);
		http_stream_on_writable(s->req, NULL, NULL);
		http_stream_end(s->req);
		send_free(s);
		return;
	}
	if (http_stream_queued(s->req) > BACKUP_QUEUE_MAX)
		return;
	b = uv_buf_init((char *)s->chunk,
	    (unsigned)(s->left < BACKUP_CHUNK ? s->left : BACKUP_CHUNK));
	s->fs.data = s;
	s->reading = true;
	if (uv_fs_read(s->api->opts.loop, &s->fs, s->fd, &b, 1,
		(int64_t)s->offset, on_send_read)) {
		http_stream_abort(s->req);
		send_free(s);
	}
}

static void backup_reply_data(struct backup_job *j)
{
	struct backup_send *s;
	uint64_t first = 0, count = j->size;
	char extra[160];
	int status = 206;
	int err = http_range(api_bytes(&j->range), j->size, &first, &count);

	(void)snprintf(extra, sizeof(extra),
	    "Accept-Ranges: bytes\r\nContent-Range: bytes */%llu\r\n",
	    (unsigned long long)j->size);
	if (err == TALLY_ERANGE) {
		http_reply_err(j->req, err, NULL, extra);
		return;
	}
	if (err) {
		first = 0;
		count = j->size;
		status = 200;
		(void)snprintf(
		    extra, sizeof(extra), "Accept-Ranges: bytes\r\n");
	} else {
		(void)snprintf(extra, sizeof(extra),
		    "Accept-Ranges: bytes\r\n"
		    "Content-Range: bytes %llu-%llu/%llu\r\n",
		    (unsigned long long)first,
		    (unsigned long long)(first + count - 1),
		    (unsigned long long)j->size);
	}
	s = tally_new(struct backup_send);
	api_job_begin(j->api);
	s->api = j->api;
	s->req = http_req_ref(j->req);
	s->fd = j->fd;
	j->fd = -1;
	s->offset = first;
	s->left = j->head ? 0 : count;
	http_req_on_gone(s->req, on_send_gone, s);
	http_stream_begin(
	    s->req, status, "application/zstd", extra, (int64_t)count);
	http_stream_on_writable(s->req, on_send_writable, s);
	send_more(s);
}

/* --- back on H */

static void backup_submit(struct backup_job *j, enum backup_what what);

static void backup_job_free(struct backup_job *j)
{
	struct api *a = j->api;

	if (j->req)
		http_req_unref(j->req);
	if (j->fd >= 0)
		(void)close(j->fd);
	tally_buf_fini(&j->out);
	free(j);
	api_job_end(a);
}

static void on_job_gone(struct http_req *req, void *arg)
{
	struct backup_job *j = arg;

	j->req = NULL;
	http_req_unref(req);
}

static void backup_reply(struct backup_job *j)
{
	if (!j->req)
		return;
	if (j->err)
		api_reply_err(j->api, j->req, j->err, j->msg.text);
	else if (j->what == BACKUP_OPEN)
		backup_reply_data(j);
	else
		api_reply_json(j->api, j->req, 200, tally_buf_bytes(&j->out));
}

/* An id has been chosen: take it; who does not want to wait is told now. */
static void backup_begin(struct backup_job *j)
{
	struct api_backup *b = j->api->backup;
	struct tally_buf out;

	memcpy(b->id, j->name, sizeof(b->id));
	atomic_store(&b->progress.entries_done, 0);
	atomic_store(&b->progress.entries_total, 0);
	atomic_store(&b->progress.bytes_done, 0);
	if (j->is_async && j->req) {
		tally_buf_init(&out, API_JSON_EXTRA);
		tally_buf_printf(&out, "{\"id\":\"%s\"}\n", j->name);
		api_reply_json(j->api, j->req, 202, tally_buf_bytes(&out));
		tally_buf_fini(&out);
		http_req_unref(j->req);
		j->req = NULL;
	}
	j->start_ns = tally_clock_mono_ns();
	backup_submit(j, BACKUP_TAKE);
}

static void backup_taken(struct backup_job *j)
{
	int64_t took = tally_clock_mono_ns() - j->start_ns;

	j->api->backup->running = false;
	metrics_add(j->err ? METRIC_BACKUP_FAILED : METRIC_BACKUP_OK, 1);
	if (j->err) {
		tally_log(TALLY_LOG_ERROR, "backup failed",
		    F_STR("id", j->name), F_STR("reason", j->msg.text), F_END);
		return;
	}
	metrics_set(
	    METRIC_BACKUP_LAST_SUCCESS, (uint64_t)tally_clock_real_ns());
	metrics_set(METRIC_BACKUP_LAST_DURATION, (uint64_t)took);
	metrics_set(METRIC_BACKUP_LAST_SIZE, j->size);
	tally_log(TALLY_LOG_INFO, "backup complete", F_STR("id", j->name),
	    F_STR("label", j->label), F_U64("bytes", j->size),
	    F_I64("ms", took / 1000000), F_END);
}

static void on_after_work(uv_work_t *w, int status)
{
	struct backup_job *j = w->data;

	if (status && !j->err)
		j->err = TALLY_EINTR;
	if (j->what == BACKUP_NEW && !j->err) {
		backup_begin(j);
		return;
	}
	if (j->what == BACKUP_NEW)
		j->api->backup->running = false;
	if (j->what == BACKUP_TAKE)
		backup_taken(j);
	if (j->what == BACKUP_VERIFY)
		j->api->backup->nverify--;
	backup_reply(j);
	backup_job_free(j);
}

static void backup_submit(struct backup_job *j, enum backup_what what)
{
	struct api_backup *b = j->api->backup;

	j->what = what;
	j->work.data = j;
	j->live = b->running;
	if (b->running) {
		memcpy(j->status.id, b->id, sizeof(b->id));
		j->status.state = BACKUP_RUNNING;
		j->status.entries_done =
		    backup_progress_get(&b->progress.entries_done);
		j->status.entries_total =
		    backup_progress_get(&b->progress.entries_total);
		j->status.bytes_written =
		    backup_progress_get(&b->progress.bytes_done);
	}
	if (uv_queue_work(j->api->opts.loop, &j->work, on_work, on_after_work))
		on_after_work(&j->work, UV_ENOMEM);
}

static struct backup_job *backup_job(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct backup_job *j = tally_new(struct backup_job);

	api_job_begin(a);
	j->api = a;
	j->req = http_req_ref(req);
	http_req_on_gone(req, on_job_gone, j);
	j->range = in->range;
	j->head = in->method == HTTP_M_HEAD;
	j->fd = -1;
	tally_buf_init(&j->out, API_ANSWER_MAX);
	return j;
}

void api_backup_list(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	/* they are of all tenants */
	if (in->has_key && (in->role < CONF_ROLE_ADMIN || in->reach.len))
		api_reply_err(a, req, TALLY_EPERM,
		    "an administrator's API key is needed for backups");
	else
		backup_submit(backup_job(a, req, in), BACKUP_LIST);
}

/* All that was acknowledged before is visible here. */
static void backup_start(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct backup_job *j;

	if (a->backup->running) {
		(void)tally_fail(&msg, TALLY_EBUSY,
		    "backup %s is running: wait for it (backups/%s/status)",
		    a->backup->id, a->backup->id);
		api_reply_err(a, req, TALLY_EBUSY, msg.text);
		return;
	}
	j = backup_job(a, req, in);
	j->is_async = in->create;
	if (in->name.len)
		memcpy(j->label, in->name.p, in->name.len);
	a->backup->running = true;
	a->backup->id[0] = '\0';
	backup_submit(j, BACKUP_NEW);
}

void api_backup_new(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	/* of the class that api_run does not count: it has counted this one */
	static const struct api_route start = {
	    .class = API_C_WRITE, .handler = backup_start};
	struct tally_errmsg msg = {""};
	struct api_in next = *in;
	struct tally_buf label;
	cJSON *json = NULL;
	int err = 0;

	next.route = &start;
	next.create = false;
	next.name.len = 0;
	tally_buf_init(&label, BACKUP_LABEL_MAX);
	if (http_req_body(req).len)
		err = api_json(http_req_body(req), &json, &msg);
	if (!err && json) {
		next.create = cJSON_IsTrue(
		    cJSON_GetObjectItemCaseSensitive(json, "async"));
		err = api_json_bytes(json, "label", &label, &msg);
		err = err == TALLY_ENOTFOUND ? 0 : err;
	}
	cJSON_Delete(json);
	if (!err && label.len && !tally_json_can(tally_buf_bytes(&label)))
		err = tally_fail(&msg, TALLY_EINVAL, "the label is not UTF-8");
	if (!err && label.len) {
		memcpy(next.name.p, label.p, label.len);
		next.name.len = (uint16_t)label.len;
	}
	if (err)
		api_reply_err(a, req, err, msg.text);
	else
		api_read(a, req, &next);
	tally_buf_fini(&label);
}

/* ID or ID/what; TALLY_ENOTFOUND for anything else. */
static int backup_parse(
    const struct api_in *in, struct backup_job *j, enum backup_what *out)
{
	static const struct {
		const char *name;
		enum backup_what what;
	} files[] = {{"manifest.json", BACKUP_MANIFEST},
	    {"status", BACKUP_STATUS}, {"verify", BACKUP_VERIFY},
	    {"data", BACKUP_OPEN}};
	const uint8_t *slash = memchr(in->tail.p, '/', in->tail.len);
	size_t len = slash ? (size_t)(slash - in->tail.p) : in->tail.len;
	size_t rest = slash ? in->tail.len - len - 1 : 0;

	if (len == 0 || len > BACKUP_ID_LEN)
		return TALLY_ENOTFOUND;
	memcpy(j->name, in->tail.p, len);
	*out = BACKUP_MANIFEST;
	if (!slash)
		return 0;
	for (size_t i = 0; i < sizeof(files) / sizeof(files[0]); i++) {
		if (strlen(files[i].name) == rest &&
		    memcmp(files[i].name, slash + 1, rest) == 0) {
			*out = files[i].what;
			return 0;
		}
	}
	return TALLY_ENOTFOUND;
}

void api_backup_get(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct backup_job *j = backup_job(a, req, in);
	enum backup_what what = BACKUP_MANIFEST;
	int err = backup_parse(in, j, &what);

	if (!err && what == BACKUP_VERIFY &&
	    a->backup->nverify >= BACKUP_VERIFY_MAX)
		err = tally_fail(&j->msg, TALLY_EBUSY,
		    "%d backups are being verified already", BACKUP_VERIFY_MAX);
	if (err) {
		api_reply_err(a, req, err, j->msg.text);
		backup_job_free(j);
		return;
	}
	a->backup->nverify += what == BACKUP_VERIFY;
	backup_submit(j, what);
}

void api_backup_delete(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct backup_job *j = backup_job(a, req, in);
	enum backup_what what;
	int err = backup_parse(in, j, &what);

	if (!err && memchr(in->tail.p, '/', in->tail.len))
		err = TALLY_ENOTFOUND;
	if (err) {
		api_reply_err(a, req, err, NULL);
		backup_job_free(j);
		return;
	}
	tally_buf_str(&j->out, "{\"deleted\":true}\n");
	backup_submit(j, BACKUP_DELETE);
}

int api_backup_open(struct api *a, struct tally_errmsg *msg)
{
	a->backup = tally_new(struct api_backup);
	a->backup->progress.cancel = &a->backup->cancel;
	return backup_catalog_prepare(a->opts.conf->backup.dir, msg);
}

void api_backup_cancel(struct api *a)
{
	atomic_store(&a->backup->cancel, true);
}

void api_backup_close(struct api *a)
{
	free(a->backup);
	a->backup = NULL;
}
