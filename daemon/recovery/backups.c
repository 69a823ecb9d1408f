// SPDX-License-Identifier: Apache-2.0
/* The backup service's life cycle, jobs and persistent metrics. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <cjson/cJSON.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/file.h"
#include "base/log.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "daemon/util/data_dir.h"

#define METRICS_FILE "backup-metrics"

enum {
	PEER_JOBS_MAX = 8,
	PEER_QUEUE_MAX = 256,
	METRICS_FILE_MAX = 4096,
};

struct backups *backups_of(struct host *h)
{
	return host_state(h, &backup_service);
}

/* --- Jobs */

static int submit(struct backups *b, struct job_pool *pool, struct job *j)
{
	j->arg = b;
	/* SERVICE_CANCEL precedes the cancellation of the pool. */
	if (b->is_stopping)
		return tally_fail(
		    &j->msg, TALLY_EAGAIN, "this node is stopping");
	return job_submit(pool, j);
}

int backups_submit(struct backups *b, struct job *j)
{
	return submit(b, b->pool, j);
}

int backups_submit_scheduled(struct backups *b, struct job *j)
{
	return submit(b, b->schedule_pool, j);
}

void backups_progress_json(const char *step, const char *unit, uint64_t done,
    uint64_t total, struct json_writer *w)
{
	json_str(w, "step", step);
	json_str(w, "unit", unit);
	json_u64(w, "done", total ? MIN(done, total) : done);
	json_u64(w, "total", total);
}

/* --- Metrics */

static const struct {
	const char *name;
	enum metric metric;
} saved_metrics[] = {
    {"backups_ok", METRIC_BACKUP_OK},
    {"backups_failed", METRIC_BACKUP_FAILED},
    {"last_success_ns", METRIC_BACKUP_LAST_SUCCESS},
    {"last_duration_ns", METRIC_BACKUP_LAST_DURATION},
    {"last_size", METRIC_BACKUP_LAST_SIZE},
    {"verifications_ok", METRIC_BACKUP_VERIFY_OK},
    {"verifications_failed", METRIC_BACKUP_VERIFY_FAILED},
    {"last_verified_ns", METRIC_BACKUP_LAST_VERIFIED},
    {"drills_ok", METRIC_BACKUP_DRILL_OK},
    {"drills_failed", METRIC_BACKUP_DRILL_FAILED},
    {"last_drill_ns", METRIC_BACKUP_DRILL_LAST_SUCCESS},
    {"last_drill_duration_ns", METRIC_BACKUP_DRILL_LAST_DURATION},
};

enum { SAVED_METRICS = sizeof(saved_metrics) / sizeof(*saved_metrics) };

void backups_save_metrics(struct backups *b)
{
	/* b->lock is not held across I/O, because the API thread takes it. */
	static pthread_mutex_t file_lock = PTHREAD_MUTEX_INITIALIZER;
	char alarm[ALARM_MESSAGE_MAX + 1];
	struct json_writer w;
	struct tally_buf text = tally_buf(METRICS_FILE_MAX);
	int err;

	(void)pthread_mutex_lock(&file_lock);
	json_begin(&w, &text);
	json_u64(&w, "format", 1);
	for (size_t i = 0; i < SAVED_METRICS; i++)
		json_u64_str(&w, saved_metrics[i].name,
		    metrics_get(saved_metrics[i].metric));
	if (alarm_get(ALARM_DRILL_FAILED, alarm))
		json_str(&w, "drill_error", alarm);
	(void)json_finish_line(&w);
	err = text.err ? text.err
		       : tally_file_put(b->conf->data_dir, METRICS_FILE,
			     tally_buf_bytes(&text));
	(void)pthread_mutex_unlock(&file_lock);
	if (err)
		tally_log(TALLY_LOG_WARN, "cannot save the backup metrics",
		    F_STR("reason", tally_err_text(err)), F_END);
	tally_buf_fini(&text);
}

/* A missing or malformed file leaves the metrics at zero. */
static void load_metrics(const struct conf *conf)
{
	struct tally_buf text = tally_buf(METRICS_FILE_MAX);
	const char *alarm;
	cJSON *doc = NULL;

	if (tally_file_get(data_dir_path(conf->data_dir, METRICS_FILE).s, &text,
		NULL) == 0)
		doc = cJSON_ParseWithLength((const char *)text.p, text.len);
	for (size_t i = 0; i < SAVED_METRICS; i++) {
		const char *value = cJSON_GetStringValue(
		    cJSON_GetObjectItem(doc, saved_metrics[i].name));

		if (value)
			metrics_set(
			    saved_metrics[i].metric, strtoull(value, NULL, 10));
	}
	alarm = cJSON_GetStringValue(cJSON_GetObjectItem(doc, "drill_error"));
	if (alarm)
		alarm_raise(ALARM_DRILL_FAILED, "%s", alarm);
	cJSON_Delete(doc);
	tally_buf_fini(&text);
}

/* --- Life cycle */

static void on_init(struct host *h, void *state)
{
	const struct tally_path drill =
	    data_dir_path(h->opts.conf->data_dir, DRILL_DIR);
	struct backups *b = state;

	b->host = h;
	b->conf = h->opts.conf;
	b->pool = host_pool_new(h, "backup", BACKUP_JOBS_MAX, 0);
	b->schedule_pool = host_pool_new(h, "backup-schedule", 1, 1);
	b->peer_pool =
	    host_pool_new(h, "backup-peer", PEER_JOBS_MAX, PEER_QUEUE_MAX);
	(void)pthread_mutex_init(&b->lock, NULL);
	list_init(&b->attempts);
	load_metrics(b->conf);
	(void)tally_file_remove_tree(NULL, drill.s, NULL);
}

static void on_cancel(struct host *h, void *state)
{
	(void)h;
	((struct backups *)state)->is_stopping = true;
}

static void on_close(struct host *h, void *state)
{
	struct backups *b = state;

	(void)h;
	attempts_fini(b);
	free(b->drill);
	(void)pthread_mutex_destroy(&b->lock);
}

const struct service backup_service = {
    .size = sizeof(struct backups),
    .init = on_init,
    .on = {[SERVICE_CANCEL] = on_cancel, [SERVICE_CLOSE] = on_close},
};
