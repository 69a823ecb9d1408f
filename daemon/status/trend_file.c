// SPDX-License-Identifier: Apache-2.0
/* Loads, updates and saves the 30-day history. */
#include <config.h>

#include "daemon/status/trend_file.h"

#include <stdlib.h>

#include "base/file.h"
#include "base/job.h"
#include "base/log.h"
#include "daemon/metrics/trend.h"
#include "daemon/util/data_dir.h"

#define TREND_FILE "metrics.csv"

enum { TREND_SAVE_S = 600 };

struct trend_file {
	struct host *host;
	struct trend *trend;
	unsigned unsaved_s;
	struct job_pool *pool;
	bool is_saving; /* the job owns the text */
	struct job job;
	struct tally_buf text;
};

void trend_file_render(struct host *h, struct tally_buf *out)
{
	const struct trend_file *f = host_state(h, &trend_service);

	trend_render(f->trend, tally_clock_real_ns(), out);
}

static int run_save(struct job *j)
{
	const struct trend_file *f = j->arg;
	int err = tally_file_put(f->host->opts.conf->data_dir, TREND_FILE,
	    tally_buf_bytes(&f->text));

	if (err)
		tally_log(TALLY_LOG_WARN, "cannot save the metrics history",
		    F_STR("file", TREND_FILE), F_ERR(err), F_END);
	return err;
}

static void on_saved(struct job *j)
{
	struct trend_file *f = j->arg;

	f->is_saving = false;
	tally_buf_fini(&f->text);
}

static void begin_save(struct trend_file *f)
{
	f->unsaved_s = 0;
	tally_buf_init(&f->text, TREND_TEXT_MAX);
	trend_render(f->trend, tally_clock_real_ns(), &f->text);
	f->is_saving = true;
	if (job_submit(f->pool, &f->job))
		on_saved(&f->job);
}

static void on_second(struct host *h, void *state)
{
	struct trend_file *f = state;

	trend_tick(f->trend, tally_clock_real_ns());
	if (++f->unsaved_s >= TREND_SAVE_S && !f->is_saving &&
	    !http_server_draining(h->http))
		begin_save(f);
}

static void on_init(struct host *h, void *state)
{
	const struct tally_path path =
	    data_dir_path(h->opts.conf->data_dir, TREND_FILE);
	struct trend_file *f = state;
	struct tally_buf text = tally_buf(TREND_TEXT_MAX);
	int err;

	f->host = h;
	f->trend = trend_new();
	f->pool = host_pool_new(h, "trend", 1, 0);
	f->job = (struct job){.run = run_save, .done = on_saved, .arg = f};
	err = tally_file_get(path.s, &text, NULL);
	if (!err)
		err = trend_parse(f->trend, tally_buf_bytes(&text));
	if (err && err != TALLY_ENOTFOUND)
		tally_log(TALLY_LOG_WARN,
		    "discarding the unreadable part of the metrics history",
		    F_STR("file", path.s), F_ERR(err), F_END);
	tally_buf_fini(&text);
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
    .init = on_init,
    .on = {[SERVICE_SECOND] = on_second,
	[SERVICE_CANCEL] = on_cancel,
	[SERVICE_CLOSE] = on_close},
};
