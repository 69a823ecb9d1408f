// SPDX-License-Identifier: Apache-2.0
/* The cache of past states. */
#include <config.h>

#include "daemon/recovery/past.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/recovery/archiver.h"
#include "daemon/recovery/backups.h"

enum {
	CACHED_MAX = 4,   /* points; more only while requests use them */
	LOADING_MAX = 16, /* points that wait to be rebuilt */
	IDLE_MS = 300000, /* an unused point is then discarded */
	FLUSH_MS = 5000,
	RECHECK_MS = 1000, /* that a cached backup still exists */
};

struct past {
	struct host *host;
	struct list points; /* least recently used first */
	unsigned cached;
	unsigned loading;
	atomic_bool is_stopping;
	/* Points are rebuilt one at a time, which bounds the memory. */
	pthread_mutex_t build_lock;
	char *build_dir;
};

struct point {
	struct past_point shown;
	struct past *past;
	struct list node;
	struct list waiters;
	unsigned refs;
	tally_msec used_ms;
	tally_msec checked_ms;
	bool is_gone;    /* its backup was not found again */
	bool is_loading; /* the job owns the members below */

	char backup[PAST_NAME_MAX];   /* an ID, or "" for the archive */
	struct archive_target target; /* in the archive */
	struct job job;
	struct backup_progress progress;
	struct archive archive;
	struct recovery_point *source;
	pthread_mutex_t source_lock;
	struct store *copy; /* if the source has no store of its own */
};

static struct point *point_of(struct past_point *shown)
{
	return list_of(shown, struct point, shown);
}

/* --- Rebuilding, on the thread of a job */

int past_open_archive(
    struct host *h, struct archive *out, struct tally_errmsg *msg)
{
	/* Older points are usable even if the archive has fallen behind. */
	int err = archiver_flush(h->parts.archiver, FLUSH_MS, msg);

	if (!err || err == TALLY_EAGAIN)
		err = archiver_open(h->parts.archiver, out, msg);
	if (!err)
		(void)sodium_bin2hex(out->cluster, sizeof(out->cluster),
		    store_cluster_id(h->opts.store), STORE_CLUSTER_ID_LEN);
	return err;
}

static int get_ancestry(
    struct host *h, struct store_ancestry *out, uint64_t *out_revision)
{
	struct store_txn *t;
	int err = store_begin_read(h->opts.store, &t);

	if (err)
		return err;
	*out_revision = store_state(t)->revision;
	err = store_get_ancestry(t, out);
	store_abort(t);
	return err;
}

static void cluster_hex(
    char out[ARCHIVE_CLUSTER_HEX_LEN + 1], const uint8_t *id)
{
	(void)sodium_bin2hex(
	    out, ARCHIVE_CLUSTER_HEX_LEN + 1, id, STORE_CLUSTER_ID_LEN);
}

int past_relate(struct host *h, const char *cluster, uint64_t revision,
    enum past_relation *out)
{
	char hex[ARCHIVE_CLUSTER_HEX_LEN + 1];
	struct store_ancestry a = {0};
	uint64_t unused;
	int err = get_ancestry(h, &a, &unused);

	cluster_hex(hex, store_cluster_id(h->opts.store));
	*out = strcmp(hex, cluster) == 0 ? PAST_OWN : PAST_FOREIGN;
	for (size_t i = 0; i < a.count; i++) {
		cluster_hex(hex, a.items[i]);
		if (strcmp(hex, cluster) == 0)
			*out = revision <= store_ancestor_last(&a, i)
				   ? PAST_OWN
				   : PAST_ANCESTOR;
	}
	return err;
}

/* Like archive_point_open, but refuse the revisions after last. */
static int open_until(const struct archive *a, uint64_t last,
    const struct archive_target *target, const char *scratch_dir,
    struct backup_progress *progress, struct recovery_point **out,
    struct tally_errmsg *msg)
{
	int err = 0;

	*out = NULL;
	if (target->kind != ARCHIVE_REVISION || target->revision <= last)
		err = archive_point_open(
		    a, target, scratch_dir, progress, out, msg);
	if (err || (*out && (*out)->state.revision <= last))
		return err;
	recovery_close(*out);
	*out = NULL;
	return TALLY_ERANGE;
}

int past_open_point(struct host *h, const struct archive_target *target,
    const char *scratch_dir, struct backup_progress *progress,
    struct archive *archive, struct recovery_point **out,
    struct tally_errmsg *msg)
{
	struct store_ancestry a = {0};
	uint64_t current = 0;
	int err = past_open_archive(h, archive, msg);

	if (!err && (err = get_ancestry(h, &a, &current)))
		(void)tally_fail(
		    msg, err, "cannot read the store: %s", tally_err_text(err));
	if (err)
		return err;
	if (target->kind == ARCHIVE_REVISION && target->revision > current)
		return tally_fail(msg, TALLY_ERANGE,
		    "revision %" PRIu64 " does not exist yet; the current "
		    "revision is %" PRIu64,
		    target->revision, current);
	if (target->kind == ARCHIVE_REVISION &&
	    archiver_has_diverged(h->parts.archiver))
		return tally_fail(msg, TALLY_ERANGE,
		    "the data directory was rolled back, so a revision in the "
		    "archive may be another state; name a time instead");
	err = archive_point_open(
	    archive, target, scratch_dir, progress, out, msg);
	for (size_t i = 0; err == TALLY_ERANGE && i < a.count &&
			   target->kind != ARCHIVE_LATEST;
	     i++) {
		struct tally_errmsg reason = {0};

		cluster_hex(archive->cluster, a.items[i]);
		err = open_until(archive, store_ancestor_last(&a, i), target,
		    scratch_dir, progress, out, &reason);
		if (err && err != TALLY_ERANGE)
			*msg = reason;
	}
	return err;
}

/* A copy must not use the space that the node needs in order to write. */
static int check_space(struct point *p, uint64_t bytes)
{
	const struct conf *conf = p->past->host->opts.conf;

	if (tally_file_free_bytes(conf->data_dir) >=
	    conf->min_free_bytes + bytes)
		return 0;
	return tally_fail(&p->job.msg, TALLY_EFULL,
	    "reading a past state needs about %" PRIu64
	    " bytes in the data directory beyond min_free_bytes; free some "
	    "space",
	    bytes);
}

static int build_from_archive(struct point *p)
{
	struct host *h = p->past->host;
	int err = h->parts.archiver
		      ? check_space(p, store_used_bytes(h->opts.store))
		      : 0;

	if (err)
		return err;
	p->progress.min_free_bytes = h->opts.conf->min_free_bytes;
	err = past_open_point(h, &p->target, p->past->build_dir, &p->progress,
	    &p->archive, &p->source, &p->job.msg);
	if (!err)
		p->shown.store = p->source->store;
	return err;
}

static int build_from_backup(struct point *p)
{
	const struct recovery_opts opts = {.progress = &p->progress};
	const char *dir = p->past->build_dir;
	struct recovery_result result;
	int err = check_space(p, 2 * p->source->state.bytes);

	if (!err)
		err = recovery_materialize(
		    p->source, dir, &opts, &result, &p->job.msg);
	if (!err)
		err = store_open(
		    dir, &(struct store_opts){0}, &p->copy, &p->job.msg);
	p->shown.store = p->copy;
	return err;
}

static int open_backup(struct point *p)
{
	enum past_relation relation = PAST_FOREIGN;
	struct backup_chain *chain;
	struct backup_ref ref;
	int err = backups_find(
	    job_backups(&p->job), p->backup, true, &ref, &p->job.msg);

	if (!err)
		err = past_relate(
		    p->past->host, ref.info->cluster_id, 0, &relation);
	p->shown.is_foreign = relation == PAST_FOREIGN;
	if (!err) {
		(void)snprintf(
		    p->backup, sizeof(p->backup), "%s", ref.info->id);
		err = backups_open(job_backups(&p->job), p->backup,
		    &p->progress, &chain, &p->job.msg);
	}
	if (!err)
		p->source = backup_chain_point(chain);
	backup_ref_fini(&ref);
	return err;
}

static int run_load(struct job *j)
{
	struct point *p = list_of(j, struct point, job);
	struct past *past = p->past;
	int err = *p->backup ? open_backup(p) : 0;

	if (err)
		return err;
	(void)pthread_mutex_lock(&past->build_lock);
	if (mkdir(past->build_dir, 0700))
		err = tally_fail_errno(&j->msg, "create", past->build_dir);
	else
		err = *p->backup ? build_from_backup(p) : build_from_archive(p);
	(void)tally_file_remove_tree(NULL, past->build_dir, NULL);
	(void)pthread_mutex_unlock(&past->build_lock);
	return err;
}

int past_read_chunk(struct past_point *point, const uint8_t *hash, uint8_t *buf,
    uint32_t *out_len)
{
	struct point *p = point_of(point);
	struct tally_errmsg msg = {0};
	int err;

	(void)pthread_mutex_lock(&p->source_lock);
	err = p->source->get_chunk(p->source, hash, buf, out_len, &msg);
	(void)pthread_mutex_unlock(&p->source_lock);
	if (err)
		tally_log(TALLY_LOG_WARN, "cannot read a blob of a past state",
		    F_STR("point", point->name), F_STR("reason", msg.text),
		    F_END);
	return err ? TALLY_EIO : 0;
}

/* --- Discarding */

static int run_close(struct job *j)
{
	struct point *p = list_of(j, struct point, job);

	store_close(p->copy);
	recovery_close(p->source);
	object_store_close(p->archive.objects);
	return 0;
}

static void on_closed(struct job *j)
{
	struct point *p = list_of(j, struct point, job);

	(void)pthread_mutex_destroy(&p->source_lock);
	free(p);
}

/* Deallocating a large file takes too long for the API thread. */
static void discard(struct point *p)
{
	list_del(&p->node);
	store_abort(p->shown.txn);
	p->job = (struct job){.run = run_close, .done = on_closed};
	if (!backups_submit(backups_of(p->past->host), &p->job))
		return;
	(void)run_close(&p->job);
	on_closed(&p->job);
}

/* Discard the idle points, and unused ones until at most max remain. */
static void trim(struct past *past, unsigned max)
{
	const tally_msec now = tally_clock_mono_ms();

	list_each_safe(i, next, &past->points)
	{
		struct point *p = list_of(i, struct point, node);

		if (p->refs || p->is_loading ||
		    (!p->is_gone && past->cached <= max &&
			now - p->used_ms < IDLE_MS))
			continue;
		past->cached--;
		discard(p);
	}
}

void past_put(struct past_point *point)
{
	struct point *p = point ? point_of(point) : NULL;

	if (p && !--p->refs)
		trim(p->past, p->past->is_stopping ? 0 : CACHED_MAX);
}

/* --- Lookup */

static struct past_point *acquire(struct point *p)
{
	p->refs++;
	p->used_ms = tally_clock_mono_ms();
	list_del(&p->node);
	list_add_tail(&p->past->points, &p->node);
	return &p->shown;
}

static void fail_load(struct point *p, int err)
{
	struct past *past = p->past;
	struct list *i;

	/* Clients must not mistake the archive's key for their own. */
	if (err == TALLY_EAUTH)
		err = TALLY_EIO;
	if (err == TALLY_EINTR)
		err = tally_fail(
		    &p->job.msg, TALLY_EAGAIN, "this node is stopping");
	list_del(&p->node);
	while ((i = list_pop(&p->waiters))) {
		struct past_waiter *w = list_of(i, struct past_waiter, node);

		w->done(w, NULL, err, &p->job.msg);
	}
	discard(p);
	if (err == TALLY_EFULL)
		trim(past, 0);
}

static void on_loaded(struct job *j)
{
	struct point *p = list_of(j, struct point, job);
	struct past_point *shown = &p->shown;
	int err = j->err ? j->err : store_begin_read(shown->store, &shown->txn);
	struct list *i;

	p->past->loading--;
	if (err) {
		fail_load(p, err);
		return;
	}
	if (*p->backup)
		(void)snprintf(shown->name, sizeof(shown->name),
		    PAST_BACKUP "%.64s", p->backup);
	if (*p->backup)
		(void)snprintf(shown->fixed_name, sizeof(shown->fixed_name),
		    "%.31s", shown->name);
	else
		(void)snprintf(shown->fixed_name, sizeof(shown->fixed_name),
		    "%" PRIu64, p->source->state.revision);
	shown->tenant = p->source->tenant;
	shown->now_ms =
	    (p->target.kind == ARCHIVE_TIME ? p->target.time_ns
					    : p->source->state.clock_ns) /
	    NS_PER_MS;
	p->is_loading = false;
	p->checked_ms = tally_clock_mono_ms();
	p->past->cached++;
	(void)acquire(p);
	while ((i = list_pop(&p->waiters))) {
		struct past_waiter *w = list_of(i, struct past_waiter, node);

		w->done(w, acquire(p), 0, NULL);
	}
	past_put(shown);
}

static bool parse_name(const char *name, struct point *out)
{
	struct point_spec spec;

	if (strlen(name) >= PAST_NAME_MAX || !point_parse(name, &spec))
		return false;
	(void)snprintf(out->shown.name, PAST_NAME_MAX, "%s", name);
	if (spec.kind == POINT_BACKUP)
		(void)snprintf(out->backup, PAST_NAME_MAX, "%s", spec.backup);
	else
		out->target = (struct archive_target){
		    spec.kind == POINT_TIME ? ARCHIVE_TIME : ARCHIVE_REVISION,
		    spec.time_ns, spec.revision};
	return spec.kind != POINT_AGO;
}

static void load(struct past *past, const char *name, struct past_waiter *w)
{
	struct point *p = tally_new(struct point);
	int err;

	p->past = past;
	p->is_loading = true;
	p->progress.cancel = &past->is_stopping;
	p->job = (struct job){.run = run_load, .done = on_loaded};
	(void)pthread_mutex_init(&p->source_lock, NULL);
	list_init(&p->waiters);
	list_add_tail(&p->waiters, &w->node);
	list_add_tail(&past->points, &p->node);
	if (!parse_name(name, p))
		err = tally_fail(&p->job.msg, TALLY_EINVAL,
		    "\"%.100s\" is not a revision, an RFC 3339 time such as "
		    "2026-01-31T14:30:00Z, or " PAST_BACKUP "ID",
		    name);
	else if (past->loading >= LOADING_MAX)
		err = tally_fail(&p->job.msg, TALLY_EBUSY,
		    "%d past states are being rebuilt; try again", LOADING_MAX);
	else
		err = backups_submit(backups_of(past->host), &p->job);
	if (err)
		fail_load(p, err);
	else
		past->loading++;
}

static int run_recheck(struct job *j)
{
	struct point *p = list_of(j, struct point, job);
	struct backup_ref ref;
	int err = backups_find(job_backups(j), p->backup, true, &ref, &j->msg);

	backup_ref_fini(&ref);
	return err;
}

static void on_rechecked(struct job *j)
{
	struct point *p = list_of(j, struct point, job);
	struct list *i;

	p->is_loading = false;
	p->is_gone = j->err;
	p->checked_ms = tally_clock_mono_ms();
	(void)acquire(p);
	while ((i = list_pop(&p->waiters))) {
		struct past_waiter *w = list_of(i, struct past_waiter, node);

		w->done(w, p->is_gone ? NULL : acquire(p), j->err, &j->msg);
	}
	past_put(&p->shown);
}

/* Any node may delete a backup, so the cache cannot rely on being told. */
static void recheck_if_due(struct point *p)
{
	if (p->is_loading || !*p->backup ||
	    tally_clock_mono_ms() - p->checked_ms < RECHECK_MS)
		return;
	p->job = (struct job){.run = run_recheck, .done = on_rechecked};
	p->is_loading = !backups_submit(backups_of(p->past->host), &p->job);
}

void past_get(struct host *h, const char *name, struct past_waiter *w)
{
	struct past *past = host_state(h, &past_service);

	list_each(i, &past->points)
	{
		struct point *p = list_of(i, struct point, node);

		if (p->is_gone || (strcmp(p->shown.name, name) != 0 &&
				      strcmp(p->shown.fixed_name, name) != 0))
			continue;
		recheck_if_due(p);
		if (p->is_loading)
			list_add_tail(&p->waiters, &w->node);
		else
			w->done(w, acquire(p), 0, NULL);
		return;
	}
	load(past, name, w);
}

/* --- The service */

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	struct past *past = state;

	past->host = h;
	past->build_dir = tally_format("%s/past.tmp", h->opts.conf->data_dir);
	list_init(&past->points);
	(void)pthread_mutex_init(&past->build_lock, NULL);
	return tally_file_remove_tree(
	    NULL, past->build_dir, msg); /* after a crash */
}

static void on_second(struct host *h, void *state)
{
	(void)h;
	trim(state, CACHED_MAX);
}

static void on_drain(struct host *h, void *state)
{
	struct past *past = state;

	(void)h;
	past->is_stopping = true;
	trim(past, 0);
}

static void on_close(struct host *h, void *state)
{
	struct past *past = state;

	(void)h;
	(void)pthread_mutex_destroy(&past->build_lock);
	free(past->build_dir);
}

const struct service past_service = {
    .size = sizeof(struct past),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second,
	[SERVICE_DRAIN] = on_drain,
	[SERVICE_CLOSE] = on_close},
};
