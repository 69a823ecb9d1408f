// SPDX-License-Identifier: Apache-2.0
/* The restore service, which runs one job at a time: a restore, or a piece of
 * an upload. */
#include <config.h>

#include "daemon/recovery/restore_priv.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "daemon/recovery/backups.h"
#include "daemon/recovery/job_command.h"

enum { UPLOAD_IDLE_MS = 600000 }; /* then an unused upload is deleted */

struct restores {
	struct job_pool *pool;
	struct job job;
	bool is_busy; /* the job owns the other fields */
	struct restore_order *order;
	struct restore_piece *piece;
	struct restore_run run;

	char *upload; /* its name; NULL if there is none */
	int upload_fd;
	uint64_t upload_bytes;
	tally_msec upload_ms;
};

static struct restores *restores_of(struct job *j)
{
	return list_of(j, struct restores, job);
}

static int start(struct host *h, struct restores *s, int (*run)(struct job *j),
    void (*done)(struct job *j), struct tally_errmsg *msg)
{
	int err;

	s->job = (struct job){.run = run, .done = done, .arg = h};
	err = job_submit(s->pool, &s->job);
	s->is_busy = !err;
	return err ? tally_fail(msg, err, "%s", s->job.msg.text) : 0;
}

static int check_idle(
    struct host *h, const struct restores *s, struct tally_errmsg *msg)
{
	if (s->is_busy)
		return tally_fail(msg, TALLY_EEXIST,
		    "this node is already running a restore; wait for it to end");
	return host_check_serving(h, TALLY_ENOQUORUM, msg);
}

/* --- Uploads */

static void drop_upload(struct restores *s)
{
	if (s->upload)
		(void)close(s->upload_fd);
	free(s->upload);
	s->upload = NULL;
}

static int check_upload(
    const struct restores *s, const char *name, struct tally_errmsg *msg)
{
	if (s->upload && strcmp(s->upload, name) == 0)
		return 0;
	return tally_fail(msg, TALLY_ENOTFOUND,
	    "this node has no upload \"%s\"; "
	    "it may have restarted or received another, so upload the backup again",
	    name);
}

static int create_upload(struct restores *s, const char *dir)
{
	int err;

	drop_upload(s);
	s->upload_bytes = 0;
	err = tally_file_scratch(NULL, dir, &s->upload_fd, &s->job.msg);
	if (!err)
		s->upload = tally_strdup(s->piece->upload);
	return err;
}

static int write_piece(struct job *j)
{
	const char *dir = job_host(j)->opts.conf->data_dir;
	struct restores *s = restores_of(j);
	const struct restore_piece *p = s->piece;
	int err = p->offset ? check_upload(s, p->upload, &j->msg)
			    : create_upload(s, dir);

	if (err)
		return err;
	if (p->offset > s->upload_bytes)
		return tally_fail(&j->msg, TALLY_ERANGE,
		    "the upload has only %" PRIu64 " bytes", s->upload_bytes);
	err = past_check_space(job_host(j), p->data.len, &j->msg);
	if (err)
		(void)tally_fail(&j->msg, err,
		    "the data directory has no space for the upload; "
		    "narrow the scope, or give the source to the daemon (ctl/restore), which needs no space for blobs");
	else
		err = tally_file_write_at(
		    s->upload_fd, p->offset, p->data, dir, &j->msg);
	if (err)
		drop_upload(s);
	else if (s->upload_bytes < p->offset + p->data.len)
		s->upload_bytes = p->offset + p->data.len;
	return err;
}

static void on_piece_written(struct job *j)
{
	struct restores *s = restores_of(j);

	s->is_busy = false;
	s->upload_ms = tally_clock_mono_ms();
	s->piece->on_done(s->piece, j->err, j->msg.text);
}

int restore_upload(
    struct host *h, struct restore_piece *p, struct tally_errmsg *msg)
{
	struct restores *s = host_state(h, &restore_service);
	int err = check_idle(h, s, msg);

	if (err)
		return err;
	s->piece = p;
	return start(h, s, write_piece, on_piece_written, msg);
}

/* --- Restores */

static int run_order(struct job *j)
{
	struct restores *s = restores_of(j);
	int err = restore_perform(j, &s->run, s->upload_fd);

	if (s->order->upload)
		drop_upload(s);
	return err;
}

static void on_order_done(struct job *j)
{
	struct restores *s = restores_of(j);

	s->is_busy = false;
	s->order->on_done(s->order, j->err, s->run.revision, j->msg.text);
}

int restore_submit(
    struct host *h, struct restore_order *o, struct tally_errmsg *msg)
{
	struct restores *s = host_state(h, &restore_service);
	int err = check_idle(h, s, msg);

	if (!err && o->upload)
		err = check_upload(s, o->upload, msg);
	if (err)
		return err;
	s->order = o;
	s->run = (struct restore_run){.order = o};
	return start(h, s, run_order, on_order_done, msg);
}

void restore_status(struct host *h, struct json_writer *w)
{
	static const char *const steps[][2] = {
	    [RESTORE_READING] = {"reading the source", "entries"},
	    [RESTORE_CHECKING] = {"checking blobs", "chunks"},
	    [RESTORE_COMPARING] = {"comparing", "changes"},
	    [RESTORE_COMMITTING] = {"applying", "changes"}};
	const struct restores *s = host_state(h, &restore_service);
	const bool is_running = s->is_busy && s->job.run == run_order;
	const uint64_t done = is_running ? s->job.progress.done : 0;
	const uint64_t total = is_running ? s->job.progress.total : 0;
	const char *const *step = steps[is_running ? s->run.step : 0];

	backups_progress_json(
	    is_running ? step[0] : "", step[1], done, total, w);
}

/* --- The service */

static void on_second(struct host *h, void *state)
{
	struct restores *s = state;

	(void)h;
	if (!s->is_busy &&
	    tally_clock_mono_ms() - s->upload_ms > UPLOAD_IDLE_MS)
		drop_upload(s);
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	((struct restores *)state)->pool = host_pool_new(h, "restore", 1, 1);
	return restore_scratch_sweep(h, msg);
}

static void on_close(struct host *h, void *state)
{
	(void)h;
	drop_upload(state);
}

const struct service restore_service = {
    .size = sizeof(struct restores),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second, [SERVICE_CLOSE] = on_close},
};
