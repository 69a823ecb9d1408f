// SPDX-License-Identifier: Apache-2.0
/* Loads, updates and saves the 30-day history. */
#include <config.h>

#include "daemon/status/trend_file.h"

#include <stdlib.h>

#include "base/file.h"
#include "base/log.h"
#include "daemon/metrics/trend.h"
#include "daemon/util/data_dir.h"

#define TREND_FILE "metrics.csv"

enum { TREND_SAVE_S = 600 };

struct trend_file {
	struct host *host;
	struct trend *trend;
	unsigned unsaved_s;
	bool is_saving; /* libuv's pool owns the two fields below */
	uv_work_t work;
	struct tally_buf text;
};

void trend_file_render(struct host *h, struct tally_buf *out)
{
	const struct trend_file *f = host_state(h, &trend_service);

	trend_render(f->trend, tally_clock_real_ns(), out);
}

static void run_save(uv_work_t *work)
{
	const struct trend_file *f = work->data;
	int err = tally_file_put(f->host->opts.conf->data_dir, TREND_FILE,
	    tally_buf_bytes(&f->text));

	if (err)
		tally_log(TALLY_LOG_WARN, "cannot save the metrics history",
		    F_STR("file", TREND_FILE), F_ERR(err), F_END);
}

static void on_saved(uv_work_t *work, int status)
{
	struct trend_file *f = work->data;

	(void)status;
	f->is_saving = false;
	tally_buf_fini(&f->text);
	host_job_end(f->host);
}

static void begin_save(struct trend_file *f)
{
	f->unsaved_s = 0;
	tally_buf_init(&f->text, TREND_TEXT_MAX);
	trend_render(f->trend, tally_clock_real_ns(), &f->text);
	f->is_saving = true;
	host_job_begin(f->host);
	(void)uv_queue_work(f->host->opts.loop, &f->work, run_save, on_saved);
}

static void on_second(struct host *h, void *state)
{
	struct trend_file *f = state;

	trend_tick(f->trend, tally_clock_real_ns());
	if (++f->unsaved_s >= TREND_SAVE_S && !f->is_saving &&
	    !http_server_draining(h->http))
		begin_save(f);
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	char *path = data_dir_path(h->opts.conf->data_dir, TREND_FILE);
	struct trend_file *f = state;
	struct tally_buf text;
	int err;

	(void)msg;
	f->host = h;
	f->trend = trend_new();
	f->work.data = f;
	tally_buf_init(&text, TREND_TEXT_MAX);
	err = tally_file_get(path, &text, NULL);
	if (!err)
		err = trend_parse(f->trend, tally_buf_bytes(&text));
	if (err && err != TALLY_ENOTFOUND)
		tally_log(TALLY_LOG_WARN,
		    "discarding the unreadable part of the metrics history",
		    F_STR("file", path), F_ERR(err), F_END);
	tally_buf_fini(&text);
	free(path);
	return 0;
}

static void on_cancel(struct host *h, void *state)
{
	struct trend_file *f = state;

	(void)h;
	if (f->unsaved_s && !f->is_saving)
		begin_save(f);
}

static void on_close(struct host *h, void *state)
{
	(void)h;
	free(((struct trend_file *)state)->trend);
}

const struct service trend_service = {
    .size = sizeof(struct trend_file),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second,
	[SERVICE_CANCEL] = on_cancel,
	[SERVICE_CLOSE] = on_close},
};
