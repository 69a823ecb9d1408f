// SPDX-License-Identifier: Apache-2.0
/* The backup service's life cycle, jobs and persistent metrics. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "backup/catalog.h"
#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"

#define METRICS_FILE "backup-metrics"

enum { JOBS_MAX = 64, UPKEEP_MS = 60000, METRICS_FILE_MAX = 4096 };

struct backups *backups_of(struct host *h)
{
	return host_state(h, &backup_service);
}

/* --- Jobs */

int backups_submit(struct backups *b, struct job *j)
{
	j->arg = b;
	/* SERVICE_CANCEL precedes the cancellation of the pool. */
	if (b->is_stopping)
		return tally_fail(
		    &j->msg, TALLY_EAGAIN, "this node is stopping");
	return job_submit(b->pool, j);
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
	struct tally_buf text;
	int err;

	tally_buf_init(&text, METRICS_FILE_MAX);
	(void)pthread_mutex_lock(&file_lock);
	tally_buf_str(&text, "{\"format\":1");
	for (size_t i = 0; i < SAVED_METRICS; i++)
		tally_buf_printf(&text, ",\"%s\":\"%" PRIu64 "\"",
		    saved_metrics[i].name,
		    metrics_get(saved_metrics[i].metric));
	tally_buf_str(&text, "}\n");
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
	char *path = tally_format("%s/" METRICS_FILE, conf->data_dir);
	struct tally_buf text;
	cJSON *doc = NULL;

	tally_buf_init(&text, METRICS_FILE_MAX);
	if (tally_file_get(path, &text, NULL) == 0)
		doc = cJSON_ParseWithLength((const char *)text.p, text.len);
	for (size_t i = 0; i < SAVED_METRICS; i++) {
		const char *value = cJSON_GetStringValue(
		    cJSON_GetObjectItem(doc, saved_metrics[i].name));

		if (value)
			metrics_set(
			    saved_metrics[i].metric, strtoull(value, NULL, 10));
	}
	cJSON_Delete(doc);
	tally_buf_fini(&text);
	free(path);
}

/* --- The environment */

/* A disk that holds only backups may fill up. Device numbers do not identify
 * it, since several file systems may share a pool, so compare the free space.
 */
uint64_t backups_min_free(const struct backups *b)
{
	const struct conf *conf = b->conf;
	struct tally_disk data, backups;
	uint64_t x, y;

	if (tally_file_space(conf->data_dir, &data, NULL) ||
	    tally_file_space(conf->backup.dir, &backups, NULL))
		return conf->min_free_bytes;
	x = data.total_bytes - data.used_bytes;
	y = backups.total_bytes - backups.used_bytes;
	return MAX(x, y) - MIN(x, y) > conf->min_free_bytes / 2
		   ? 0
		   : conf->min_free_bytes;
}

void backups_cluster_id(
    const struct backups *b, char out[BACKUP_CLUSTER_ID_MAX + 1])
{
	(void)sodium_bin2hex(out, BACKUP_CLUSTER_ID_MAX + 1,
	    store_cluster_id(b->host->opts.store), STORE_CLUSTER_ID_LEN);
}

/* --- Periodic work: the alarm, and backups that have become too old */

static int refresh_alarm(struct job *j)
{
	site_refresh(job_backups(j), SITE_LOCAL);
	if (*job_backups(j)->conf->backup.s3)
		site_refresh(job_backups(j), SITE_S3);
	return 0;
}

static int expire_backups(struct job *j)
{
	backups_retain(job_backups(j)); /* its listing refreshes the alarm */
	return 0;
}

static void on_upkeep_done(struct job *j)
{
	job_backups(j)->is_upkeep_running = false;
}

static void on_second(struct host *h, void *state)
{
	struct backups *b = state;
	tally_msec now = tally_clock_mono_ms();
	uint64_t term;

	if (b->is_upkeep_running || now < b->upkeep_at_ms)
		return;
	b->upkeep.run =
	    b->conf->backup.max_age_s && node_leads(h->parts.node, &term)
		? expire_backups
		: refresh_alarm;
	b->upkeep.done = on_upkeep_done;
	b->is_upkeep_running = backups_submit(b, &b->upkeep) == 0;
	b->upkeep_at_ms = now + UPKEEP_MS;
}

/* --- Life cycle */

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	const struct conf *conf = h->opts.conf;
	struct backups *b = state;
	int err;

	b->host = h;
	b->conf = conf;
	b->pool = host_pool_new(h, "backup", JOBS_MAX, 0);
	b->drill.progress.cancel = &b->is_stopping;
	(void)pthread_mutex_init(&b->lock, NULL);
	load_metrics(conf);
	err = crypt_key_load(
	    conf->backup.key_file, conf->backup.passphrase_file, &b->key, msg);
	return err ? err : backup_catalog_prepare(conf->backup.dir, msg);
}

static void on_cancel(struct host *h, void *state)
{
	struct backups *b = state;

	(void)h;
	b->is_stopping = true;
	b->cancel_creation = true;
}

static void on_close(struct host *h, void *state)
{
	struct backups *b = state;

	(void)h;
	backup_inventory_fini(&b->s3_cache);
	crypt_key_free(b->key);
	(void)pthread_mutex_destroy(&b->lock);
}

const struct service backup_service = {
    .size = sizeof(struct backups),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second,
	[SERVICE_CANCEL] = on_cancel,
	[SERVICE_CLOSE] = on_close},
};
