// SPDX-License-Identifier: Apache-2.0
/* Restore drills. Records are restored into the data directory, which holds
 * plaintext anyway. Blob chunks are verified as they stream by. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/duration.h"
#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/recovery/scheduler.h"
#include "daemon/util/alarm.h"
#include "repo/snapshot/snapshot.h"

/* Disk space per byte of records, allowing for partly filled pages. */
enum { DRILL_SPACE_FACTOR = 2 };

struct drill {
	struct job job;
	char name[BACKUP_LABEL_MAX + 1]; /* "" for the newest states */
	void (*on_done)(int err, const char *reason, void *arg);
	void *arg;
	bool is_done; /* until then, the job owns the rest */

	char id[BACKUP_ID_LEN + 1];
	bool has_archive;
	uint64_t archive_revision;
	char report[2 * sizeof(struct tally_errmsg)];
	struct tally_errmsg warning;
};

static int restore_and_check(
    struct drill *d, struct recovery_point *p, struct recovery_result *out)
{
	const struct conf *conf = job_backups(&d->job)->conf;
	const uint64_t need =
	    DRILL_SPACE_FACTOR * p->state.bytes + conf->min_free_bytes;
	const struct recovery_opts opts = {.on_chunk = recovery_discard_chunk,
	    .is_new_cluster = true,
	    .progress = &d->job.progress};
	struct tally_errmsg *msg = &d->job.msg;
	struct tally_path dir, file;
	struct store_info info;
	int err = tally_file_join(conf->data_dir, DRILL_DIR, &dir, msg);

	if (err)
		return err;
	if (tally_file_free_bytes(conf->data_dir) < need)
		return tally_fail(msg, TALLY_EFULL,
		    "the drill needs %" PRIu64 " MiB of free space in %s",
		    (need >> 20) + 1, conf->data_dir);
	d->job.progress.done = 0;
	err = tally_dir_create(NULL, dir.s, msg);
	if (!err)
		err = recovery_materialize(p, dir.s, &opts, out, msg);
	if (!err && out->lost_chunks)
		err = tally_fail(msg, TALLY_ENODATA,
		    "it lacks %" PRIu64
		    " blob chunks that the cluster had lost; "
		    "see `tally blob lost`, or wait for the next base if they have been repaired",
		    out->lost_chunks);
	if (!err)
		err = tally_file_join(dir.s, "data.mdb", &file, msg);
	if (!err)
		err = store_verify(file.s, true, &info, msg);
	(void)tally_file_remove_tree(NULL, dir.s, NULL);
	return err;
}

/* Restore a chosen state, and add it to the report. This closes repo. */
static int drill_state(
    struct drill *d, struct repo *repo, struct repo_choice *c)
{
	const struct conf *conf = job_backups(&d->job)->conf;
	const struct repo_scratch scratch = {
	    conf->data_dir, conf->min_free_bytes};
	const tally_nsec start_ns = tally_clock_mono_ns();
	const size_t len = strlen(d->report);
	const bool is_backup = !c->manifest.is_base;
	struct recovery_point *p = NULL;
	struct recovery_result result = {.revision = 0};
	char time[32] = "";
	double age_s = 0;
	int err = repo_point_open(repo, c, &scratch, &p, &d->job.msg);

	if (*c->warning.text)
		d->warning = c->warning;
	if (!err) {
		tally_clock_rfc3339(p->time_ns, time);
		age_s = (double)(tally_clock_real_ns() - p->time_ns) / NS_PER_S;
		err = restore_and_check(d, p, &result);
	}
	recovery_close(p);
	/* A verification finds and records all defects. */
	if (err == TALLY_ECORRUPT && is_backup)
		(void)!snapshot_verify(repo, &c->manifest, NULL);
	repo_close(repo);
	if (err) {
		tally_fail_prefix(&d->job.msg, "cannot restore %s%s",
		    is_backup ? "backup " : "the archive",
		    is_backup ? c->manifest.id : "");
		return err;
	}
	d->archive_revision = result.revision;
	(void)snprintf(d->report + len, sizeof(d->report) - len,
	    "%srestored and verified %s%s in %.1f s: %" PRIu64
	    " entries, %" PRIu64 " blob chunks, revision %" PRIu64
	    " of %s (age %s, cluster %s, scope %s%s)",
	    len ? "; " : "", is_backup ? "backup " : "the archive",
	    is_backup ? c->manifest.id : "",
	    (double)(tally_clock_mono_ns() - start_ns) / NS_PER_S,
	    result.entries, result.chunks, result.revision, time,
	    tally_duration_format(age_s).text,
	    repo_cluster_hex(c->manifest.timeline.cluster).s,
	    *c->manifest.tenant ? "tenant " : "all tenants",
	    c->manifest.tenant);
	return 0;
}

static int drill_all(struct drill *d)
{
	struct backups *b = job_backups(&d->job);
	const struct backup_request request = {b,
	    location_query(*d->name ? d->name : "latest", NULL),
	    &d->job.progress, &d->job.msg, NULL};
	struct repo_choice choice;
	struct repo *repo;
	int err = backups_find(&request, &choice, &repo);

	if (!err) {
		memcpy(d->id, choice.manifest.id, sizeof(d->id));
		err = drill_state(d, repo, &choice);
	}
	if (*d->name || !b->conf->archive.enabled)
		return err;
	/* The archive can be tested even if there is no backup. */
	if (err && (*d->id || err != TALLY_ENOTFOUND))
		return err;
	d->has_archive = true;
	err = location_resolve(b->host,
	    &(struct repo_query){.kind = REPO_NEWEST_ARCHIVED},
	    &d->job.progress, &choice, &repo, &d->job.msg);
	return err ? err : drill_state(d, repo, &choice);
}

static int run_drill(struct job *j)
{
	struct drill *d = list_of(j, struct drill, job);
	const tally_nsec start_ns = tally_clock_mono_ns();
	struct backups *b = job_backups(j);
	int err = location_error(drill_all(d), &j->msg);

	metrics_add(
	    err ? METRIC_BACKUP_DRILL_FAILED : METRIC_BACKUP_DRILL_OK, 1);
	if (!err) {
		metrics_set(METRIC_BACKUP_DRILL_LAST_SUCCESS,
		    (uint64_t)tally_clock_real_ns());
		metrics_set(METRIC_BACKUP_DRILL_LAST_DURATION,
		    (uint64_t)(tally_clock_mono_ns() - start_ns));
		alarm_clear(ALARM_DRILL_FAILED);
	} else if (err != TALLY_EINTR &&
		   (err != TALLY_ENOTFOUND || *d->id || d->has_archive)) {
		/* A mistyped name is not a failure of the backups. */
		alarm_raise(ALARM_DRILL_FAILED, "%s", j->msg.text);
	}
	if (err)
		scheduler_wake(b->host);
	backups_save_metrics(b);
	return err;
}

static void on_drill_done(struct job *j)
{
	struct drill *d = list_of(j, struct drill, job);

	d->is_done = true;
	if (j->err)
		memcpy(d->report, j->msg.text, sizeof(j->msg.text));
	tally_log(j->err ? TALLY_LOG_ERROR : TALLY_LOG_INFO,
	    j->err ? "restore drill failed" : "restore drill passed",
	    F_STR("result", d->report), F_END);
	if (d->on_done)
		d->on_done(j->err, d->report, d->arg);
}

int backups_drill(struct backups *b, const char *name,
    void (*on_done)(int err, const char *reason, void *arg), void *arg,
    struct tally_errmsg *msg)
{
	struct drill *d;
	int err;

	if (b->drill && !b->drill->is_done)
		return tally_fail(msg, TALLY_EBUSY,
		    "a drill is already running; wait for it");
	if (name && (!*name || strlen(name) > BACKUP_LABEL_MAX))
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "backup \"%.64s\" not found; see `tally backup list`",
		    name);
	d = tally_new(struct drill);
	d->job.run = run_drill;
	d->job.done = on_drill_done;
	d->on_done = on_done;
	d->arg = arg;
	(void)snprintf(d->name, sizeof(d->name), "%s", name ? name : "");
	err = backups_submit(b, &d->job);
	if (err) {
		(void)tally_fail(msg, err, "%s", d->job.msg.text);
		free(d);
		return err;
	}
	free(b->drill);
	b->drill = d;
	return 0;
}

static const char *drill_phase(const struct drill *d)
{
	if (!d)
		return "idle";
	if (!d->is_done)
		return "running";
	return d->job.err ? "failed" : "done";
}

void backups_drill_status(struct backups *b, struct tally_buf *out)
{
	const struct drill *d = b->drill;
	const bool is_done = d && d->is_done;
	struct json_writer w;

	json_begin(&w, out);
	json_str(&w, "state", drill_phase(d));
	json_str(&w, "id", is_done ? d->id : "");
	json_u64(&w, "done", d ? d->job.progress.done : 0);
	json_u64(&w, "total", d ? d->job.progress.total : 0);
	json_str(&w, "message", is_done ? d->report : "");
	if (is_done && d->has_archive && !d->job.err)
		json_u64(&w, "archive_revision", d->archive_revision);
	if (is_done && *d->warning.text)
		json_str(&w, "warning", d->warning.text);
	(void)json_finish_line(&w);
}
