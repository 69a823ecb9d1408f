// SPDX-License-Identifier: Apache-2.0
/* Verifies backups, marks corrupt ones, and runs restore drills. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "backup/catalog.h"
#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/text.h"
#include "daemon/metrics/metrics.h"

/* Disk space per byte of records, allowing for partly filled pages. */
enum { DRILL_SPACE_FACTOR = 2 };

/* Translate errors that a client would take for its own. */
static int storage_error(int err, struct tally_errmsg *msg)
{
	if (err == TALLY_EAUTH)
		tally_fail_prefix(msg,
		    "backup.key_file or backup.passphrase_file does not match");
	return err == TALLY_EAUTH   ? TALLY_EINVAL
	       : err == TALLY_ECONN ? TALLY_EIO
				    : err;
}

int backups_open(struct backups *b, const char *name,
    struct backup_progress *progress, struct backup_chain **out,
    struct tally_errmsg *msg)
{
	struct backup_ref ref;
	int err = backups_find(b, name, true, &ref, msg);

	if (!err)
		err = backup_chain_open(
		    ref.store, ref.info->id, b->key, progress, out, msg);
	if (!err) {
		backup_chain_adopt(*out, ref.store);
		ref.store = NULL;
	}
	backup_ref_fini(&ref);
	return storage_error(err, msg);
}

void backups_progress_json(const char *step, const char *unit, uint64_t done,
    uint64_t total, struct tally_buf *out)
{
	tally_buf_printf(out,
	    "{\"step\":\"%s\",\"unit\":\"%s\",\"done\":%" PRIu64
	    ",\"total\":%" PRIu64 "}\n",
	    step, unit, total && done > total ? total : done, total);
}

/* --- Verification */

static int verify_data(struct backups *b, const struct backup_ref *ref,
    struct backup_progress *progress, struct backup_verify_result *out,
    struct tally_errmsg *msg)
{
	struct backup_chain *chain = NULL;
	struct backup_manifest manifest;
	int err =
	    backup_store_manifest(ref->store, ref->info->id, &manifest, msg);

	if (err)
		return err;
	if (ref->info->site == SITE_LOCAL) {
		char *path = tally_format(
		    "%s/%s/data", b->conf->backup.dir, manifest.id);

		backup_verify_uncache(path);
		free(path);
	}
	err = backup_chain_open(
	    ref->store, manifest.id, b->key, progress, &chain, msg);
	if (!err) {
		progress->bytes_total += backup_chain_bytes(chain);
		err = backup_verify_chain(chain, &manifest, true, out, msg);
	}
	backup_chain_close(chain);
	backup_manifest_fini(&manifest);
	if (err != TALLY_ENOTFOUND && err != TALLY_ECORRUPT)
		return err;
	/* The backup may have been deleted meanwhile. */
	err = backup_store_manifest(ref->store, ref->info->id, &manifest, NULL);
	if (!err)
		backup_manifest_fini(&manifest);
	return err == TALLY_ENOTFOUND ? err : TALLY_ECORRUPT;
}

/* Verify one backup, update its mark, and return its parent's ID in parent. */
static int verify_and_mark(struct backups *b, const char *name,
    struct backup_progress *progress, char parent[BACKUP_ID_LEN + 1],
    struct backup_verify_result *out, struct tally_errmsg *msg)
{
	struct tally_errmsg why;
	struct backup_ref ref;
	int err = backups_find(b, name, true, &ref, msg);

	if (err) {
		backup_ref_fini(&ref);
		return err;
	}
	(void)snprintf(parent, BACKUP_ID_LEN + 1, "%s", ref.info->parent);
	err = verify_data(b, &ref, progress, out, msg);
	if (err == TALLY_ECORRUPT)
		tally_log(TALLY_LOG_ERROR, "backup is corrupt",
		    F_STR("id", ref.info->id), F_STR("reason", msg->text),
		    F_END);
	if (err == TALLY_ECORRUPT ||
	    (!err && ref.info->state == BACKUP_CORRUPT)) {
		if (backup_store_mark(
			ref.store, ref.info->id, err ? msg->text : NULL, &why))
			tally_log(TALLY_LOG_ERROR,
			    "cannot record the result of a verification",
			    F_STR("reason", why.text), F_END);
		site_refresh(b, ref.info->site);
	}
	backup_ref_fini(&ref);
	return err;
}

int backups_verify(struct backups *b, const char *name,
    struct backup_progress *progress, struct backup_verify_result *out,
    struct tally_errmsg *msg)
{
	char parent[BACKUP_ID_LEN + 1] = "", id[BACKUP_ID_LEN + 1];
	struct backup_verify_result unused;
	struct tally_errmsg text = {""}, other;
	struct backup_progress unseen = {0};
	int err;

	if (!progress)
		progress = &unseen;
	progress->cancel = &b->is_stopping;
	err = verify_and_mark(b, name, progress, parent, out, &text);

	/* Find out whether the defect, or its repair, concerns an ancestor. */
	for (int i = 0, last = err; i < BACKUP_CHAIN_MAX && *parent &&
				    (!last || last == TALLY_ECORRUPT);
	     i++) {
		struct backup_ref ref;
		bool is_marked;

		memcpy(id, parent, sizeof(id));
		is_marked = backups_find(b, id, true, &ref, NULL) == 0 &&
			    ref.info->state == BACKUP_CORRUPT;
		backup_ref_fini(&ref);
		if (!last && !is_marked)
			break;
		last =
		    verify_and_mark(b, id, progress, parent, &unused, &other);
	}
	if (!err)
		metrics_set(METRIC_BACKUP_LAST_VERIFIED,
		    (uint64_t)tally_clock_real_ns());
	if (!err || err == TALLY_ECORRUPT) {
		metrics_add(
		    err ? METRIC_BACKUP_VERIFY_FAILED : METRIC_BACKUP_VERIFY_OK,
		    1);
		backups_save_metrics(b);
	}
	return err ? storage_error(tally_fail(msg, err, "%s", text.text), msg)
		   : 0;
}

/* --- Drills */

struct drill {
	struct job job;
	char *name;
	char id[BACKUP_ID_LEN + 1];
	struct recovery_result result;
	tally_nsec duration_ns;
	void (*on_done)(int err, const char *reason, void *arg);
	void *arg;
};

static int check_space(
    struct backups *b, struct backup_chain *chain, struct tally_errmsg *msg)
{
	const char *dir = b->conf->backup.dir;
	uint64_t need =
	    backup_chain_bytes(chain) +
	    DRILL_SPACE_FACTOR * backup_chain_point(chain)->state.bytes +
	    backups_min_free(b);

	if (tally_file_free_bytes(dir) >= need)
		return 0;
	return tally_fail(msg, TALLY_EFULL,
	    "the drill needs %" PRIu64 " MiB of free space in %s",
	    (need >> 20) + 1, dir);
}

static int restore_and_check(struct drill *d, struct backup_chain *chain)
{
	struct backups *b = job_backups(&d->job);
	struct tally_errmsg *msg = &d->job.msg;
	const struct recovery_opts opts = {.with_chunks = true,
	    .is_new_cluster = true,
	    .progress = &b->drill.progress};
	struct tally_path dir, file;
	struct store_info info;
	int err = backup_catalog_scratch(b->conf->backup.dir, d->id, &dir, msg);

	if (err)
		return err;
	err = recovery_materialize(
	    backup_chain_point(chain), dir.s, &opts, &d->result, msg);
	if (!err)
		err = tally_file_join(dir.s, "data.mdb", &file, msg);
	if (!err)
		err = store_verify(file.s, true, &info, msg);
	(void)tally_file_remove_tree(NULL, dir.s, NULL);
	return err;
}

static int run_drill(struct job *j)
{
	struct drill *d = list_of(j, struct drill, job);
	const tally_nsec start_ns = tally_clock_mono_ns();
	struct backups *b = job_backups(j);
	struct backup_verify_result unused;
	struct backup_chain *chain = NULL;
	int err = backups_open(b, d->name, &b->drill.progress, &chain, &j->msg);

	if (!err) {
		memcpy(d->id, backup_chain_point(chain)->name, BACKUP_ID_LEN);
		err = check_space(b, chain, &j->msg);
	}
	if (!err)
		err = storage_error(restore_and_check(d, chain), &j->msg);
	backup_chain_close(chain);
	d->duration_ns = tally_clock_mono_ns() - start_ns;
	/* A verification marks the backup and names the defect. */
	if (err == TALLY_ECORRUPT || err == TALLY_ENOTFOUND) {
		struct tally_errmsg why;

		if (backups_verify(b, *d->id ? d->id : d->name, NULL, &unused,
			&why) == TALLY_ECORRUPT)
			err =
			    tally_fail(&j->msg, TALLY_ECORRUPT, "%s", why.text);
	}
	metrics_add(
	    err ? METRIC_BACKUP_DRILL_FAILED : METRIC_BACKUP_DRILL_OK, 1);
	if (!err) {
		metrics_set(METRIC_BACKUP_DRILL_LAST_SUCCESS,
		    (uint64_t)tally_clock_real_ns());
		metrics_set(METRIC_BACKUP_DRILL_LAST_DURATION,
		    (uint64_t)d->duration_ns);
	}
	backups_save_metrics(b);
	return err;
}

static void on_drill_done(struct job *j)
{
	struct drill *d = list_of(j, struct drill, job);
	struct drill_status *s = &job_backups(j)->drill;

	s->state = j->err ? DRILL_FAILED : DRILL_DONE;
	memcpy(s->id, d->id, sizeof(s->id));
	if (j->err)
		s->message = j->msg;
	else
		(void)tally_fail(&s->message, 0,
		    "restored and verified backup %s in %.1f s: %" PRIu64
		    " entries, %" PRIu64 " blob chunks, revision %" PRIu64,
		    d->id, (double)d->duration_ns / NS_PER_S, d->result.entries,
		    d->result.chunks, d->result.revision);
	tally_log(j->err ? TALLY_LOG_ERROR : TALLY_LOG_INFO,
	    j->err ? "restore drill failed" : "restore drill passed",
	    F_STR("result", s->message.text), F_END);
	if (d->on_done)
		d->on_done(j->err, s->message.text, d->arg);
	free(d->name);
	free(d);
}

int backups_drill(struct backups *b, const char *name,
    void (*on_done)(int err, const char *reason, void *arg), void *arg,
    struct tally_errmsg *msg)
{
	struct drill *d;
	int err;

	if (b->drill.state == DRILL_RUNNING)
		return tally_fail(msg, TALLY_EBUSY,
		    "a drill is already running; wait for it");
	d = tally_new(struct drill);
	*d = (struct drill){.job = {.run = run_drill, .done = on_drill_done},
	    .name = tally_strdup(name),
	    .on_done = on_done,
	    .arg = arg};
	b->drill = (struct drill_status){.progress.cancel = &b->is_stopping};
	err = backups_submit(b, &d->job);
	if (err) {
		(void)tally_fail(msg, err, "%s", d->job.msg.text);
		free(d->name);
		free(d);
		return err;
	}
	b->drill.state = DRILL_RUNNING;
	return 0;
}

void backups_drill_status(struct backups *b, struct tally_buf *out)
{
	static const char *const names[] = {
	    "idle", "running", "done", "failed"};
	const struct drill_status *s = &b->drill;

	tally_buf_printf(out,
	    "{\"state\":\"%s\",\"id\":\"%s\",\"done\":%" PRIu64
	    ",\"total\":%" PRIu64 ",",
	    names[s->state], s->id,
	    backup_progress_get(&s->progress.entries_done),
	    backup_progress_get(&s->progress.entries_total));
	tally_json_member(out, "message", tally_bytes_str(s->message.text));
	tally_buf_str(out, "}\n");
}
