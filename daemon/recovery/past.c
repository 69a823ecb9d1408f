// SPDX-License-Identifier: Apache-2.0
/* The cache of past states. */
#include <config.h>

#include "daemon/recovery/past.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"

enum {
	CACHED_MAX = 4,    /* points; more only while requests use them */
	LOADING_MAX = 16,  /* points that wait to be rebuilt */
	IDLE_MS = 300000,  /* an unused point is then discarded */
	RECHECK_MS = 1000, /* that a cached backup still exists */
	SEARCH_THREADS = 8,
	SEARCH_QUEUE_MAX = 1024,
};

struct past {
	struct host *host;
	struct list points; /* least recently used first */
	unsigned cached;
	unsigned loading;
	bool is_stopping;
	struct job_pool *searches;
	/* Points are rebuilt one at a time, which bounds the memory. */
	struct job_pool *builds;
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

	char backup[PAST_NAME_MAX]; /* its name, and then its ID; or "" */
	struct repo_query query;
	struct job load; /* the source refers to its progress */
	struct job job;  /* rechecks or closes it */
	struct recovery_point *source;
	pthread_mutex_t source_lock;
	struct store *copy; /* if the source has no store of its own */
};

static struct point *point_of(struct past_point *shown)
{
	return list_of(shown, struct point, shown);
}

/* --- Finding and rebuilding, on the thread of a job */

int past_submit(struct host *h, struct job *j)
{
	const struct past *past = host_state(h, &past_service);

	j->arg = h;
	return job_submit(past->searches, j);
}

static int relate(struct host *h, const uint8_t *cluster, uint64_t revision,
    enum past_relation *out)
{
	struct store_ancestry a = {0};
	struct store_txn *t;
	int err = store_begin_read(h->opts.store, &t);

	if (err)
		return err;
	err = store_get_ancestry(t, &a);
	store_abort(t);
	store_ancestry_add(
	    &a, store_cluster_id(h->opts.store), UINT64_MAX, STORE_BRANCH_LAST);
	*out = PAST_FOREIGN;
	for (size_t i = 0; i < a.count; i++)
		if (memcmp(a.items[i], cluster, STORE_CLUSTER_ID_LEN) == 0)
			*out = revision <= store_ancestor_last(&a, i)
				   ? PAST_OWN
				   : PAST_ANCESTOR;
	return err;
}

int past_find_backup(struct host *h, const char *name, const char *tenant,
    struct job_progress *progress, struct past_backup *out,
    struct tally_errmsg *msg)
{
	/* The caller decides what to reveal about another tenant's backup. */
	const struct repo_query query =
	    location_query(name, backup_id_valid(name) ? NULL : tenant);
	const struct manifest *m = &out->manifest;
	struct repo_choice choice;
	struct repo *repo;
	int err = location_resolve(h, &query, progress, &choice, &repo, msg);

	if (err)
		return err;
	repo_close(repo);
	out->manifest = choice.manifest;
	out->warning = choice.warning;
	if (!m->is_trusted)
		return tally_fail(msg,
		    m->status == BACKUP_CORRUPT ? TALLY_ECORRUPT : TALLY_EAUTH,
		    "backup %s cannot be read: %s", m->id, m->error.text);
	return relate(
	    h, m->timeline.cluster, m->state.revision, &out->relation);
}

int past_check_space(struct host *h, uint64_t bytes, struct tally_errmsg *msg)
{
	const struct conf *conf = h->opts.conf;

	if (tally_file_free_bytes(conf->data_dir) >=
	    conf->min_free_bytes + bytes)
		return 0;
	return tally_fail(msg, TALLY_EFULL,
	    "reading a past state needs about %" PRIu64
	    " bytes in the data directory beyond min_free_bytes; free some space",
	    bytes);
}

int past_open_point(struct host *h, const struct repo_query *query,
    const char *scratch_dir, struct job_progress *progress,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	const struct repo_scratch scratch = {
	    scratch_dir, h->opts.conf->min_free_bytes};
	struct repo_choice choice;
	struct repo *repo = NULL;
	int err = location_resolve(h, query, progress, &choice, &repo, msg);

	if (!err && choice.manifest.is_base)
		err = past_check_space(h, choice.manifest.state.bytes, msg);
	if (!err)
		err = repo_point_open(repo, &choice, &scratch, out, msg);
	if (err)
		repo_close(repo);
	else
		(*out)->repo = repo;
	return err;
}

static int copy_records(struct point *p)
{
	const struct recovery_opts opts = {.progress = &p->load.progress};
	struct tally_errmsg *msg = &p->load.msg;
	const char *dir = p->past->build_dir;
	struct recovery_result result;
	int err =
	    past_check_space(p->past->host, 2 * p->source->state.bytes, msg);

	if (!err)
		err = recovery_materialize(p->source, dir, &opts, &result, msg);
	if (!err)
		err = store_open(dir, &(struct store_opts){0}, &p->copy, msg);
	return err;
}

static int run_load(struct job *j)
{
	struct point *p = list_of(j, struct point, load);
	const char *dir = p->past->build_dir;
	struct host *h = p->past->host;
	enum past_relation relation = PAST_FOREIGN;
	int err = tally_dir_create(NULL, dir, &j->msg);

	if (!err)
		err = past_open_point(
		    h, &p->query, dir, &j->progress, &p->source, &j->msg);
	if (!err)
		err = relate(h, p->source->ancestry.items[0], 0, &relation);
	if (!err && !p->source->store)
		err = copy_records(p);
	if (!err)
		p->shown.store = p->copy ? p->copy : p->source->store;
	p->shown.is_foreign = relation == PAST_FOREIGN;
	(void)tally_file_remove_tree(NULL, dir, NULL);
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
	if (!past_submit(p->past->host, &p->job))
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

		if (p->refs || p->is_loading)
			continue;
		/* It may be read again, and there is room for it. */
		if (!p->is_gone && past->cached <= max &&
		    now - p->used_ms < IDLE_MS)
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
		    &p->load.msg, TALLY_EAGAIN, "this node is stopping");
	list_del(&p->node);
	while ((i = list_pop(&p->waiters))) {
		struct past_waiter *w = list_of(i, struct past_waiter, node);

		w->done(w, NULL, err, &p->load.msg);
	}
	discard(p);
	if (err == TALLY_EFULL)
		trim(past, 0);
}

static void on_loaded(struct job *j)
{
	struct point *p = list_of(j, struct point, load);
	struct past_point *shown = &p->shown;
	int err = j->err ? j->err : store_begin_read(shown->store, &shown->txn);
	struct list *i;

	p->past->loading--;
	if (err) {
		fail_load(p, err);
		return;
	}
	if (*p->backup) {
		(void)snprintf(p->backup, sizeof(p->backup), "%.*s",
		    BACKUP_ID_LEN, p->source->name);
		(void)snprintf(shown->fixed_name, sizeof(shown->fixed_name),
		    PAST_BACKUP "%.*s", BACKUP_ID_LEN, p->backup);
		memcpy(
		    shown->name, shown->fixed_name, sizeof(shown->fixed_name));
	} else {
		(void)snprintf(shown->fixed_name, sizeof(shown->fixed_name),
		    "%" PRIu64, p->source->state.revision);
	}
	shown->tenant = p->source->tenant;
	shown->now_ms =
	    (p->query.kind == REPO_TIME ? p->query.time_ns
					: p->source->state.clock_ns) /
	    NS_PER_MS;
	p->is_loading = false;
	p->checked_ms = tally_clock_mono_ms();
	p->past->cached++;
	(void)acquire(p);
	while ((i = list_pop(&p->waiters))) {
		struct past_waiter *w = list_of(i, struct past_waiter, node);

		w->done(w, acquire(p), 0, &p->source->warning);
	}
	past_put(shown);
}

static bool parse_name(const char *name, struct point *out)
{
	struct point_spec spec;

	if (strlen(name) >= PAST_NAME_MAX || !point_parse(name, &spec))
		return false;
	(void)snprintf(out->shown.name, PAST_NAME_MAX, "%s", name);
	if (spec.kind == POINT_BACKUP) {
		(void)snprintf(out->backup, PAST_NAME_MAX, "%s", spec.backup);
		out->query = location_query(out->backup, NULL);
	} else {
		out->query = (struct repo_query){
		    .kind = spec.kind == POINT_TIME ? REPO_TIME : REPO_REVISION,
		    .time_ns = spec.time_ns,
		    .revision = spec.revision};
	}
	return spec.kind != POINT_AGO;
}

static void load(struct past *past, const char *name, struct past_waiter *w)
{
	struct point *p = tally_new(struct point);
	int err;

	p->past = past;
	p->is_loading = true;
	p->load = (struct job){.run = run_load, .done = on_loaded};
	(void)pthread_mutex_init(&p->source_lock, NULL);
	list_init(&p->waiters);
	list_add_tail(&p->waiters, &w->node);
	list_add_tail(&past->points, &p->node);
	if (!parse_name(name, p))
		err = tally_fail(&p->load.msg, TALLY_EINVAL,
		    "\"%.100s\" is not a revision, a time such as 2026-01-31 14:30 (UTC), or " PAST_BACKUP
		    "ID",
		    name);
	else if (past->loading >= LOADING_MAX)
		err = tally_fail(&p->load.msg, TALLY_EBUSY,
		    "%d past states are being rebuilt; try again", LOADING_MAX);
	else
		err = job_submit(past->builds, &p->load);
	if (err)
		fail_load(p, err);
	else
		past->loading++;
}

static int run_recheck(struct job *j)
{
	struct point *p = list_of(j, struct point, job);
	struct past_backup backup;

	return past_find_backup(
	    j->arg, p->backup, NULL, &j->progress, &backup, &j->msg);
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

		w->done(w, p->is_gone ? NULL : acquire(p), j->err,
		    j->err ? &j->msg : NULL);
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
	p->is_loading = !past_submit(p->past->host, &p->job);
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
	past->builds = host_pool_new(h, "past-build", 1, LOADING_MAX);
	past->searches =
	    host_pool_new(h, "past-search", SEARCH_THREADS, SEARCH_QUEUE_MAX);
	/* A crash leaves it behind. */
	return tally_file_remove_tree(NULL, past->build_dir, msg);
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
	list_each(i, &past->points)
	{
		job_cancel(&list_of(i, struct point, node)->load);
	}
	trim(past, 0);
}

static void on_close(struct host *h, void *state)
{
	struct past *past = state;

	(void)h;
	free(past->build_dir);
}

const struct service past_service = {
    .size = sizeof(struct past),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second,
	[SERVICE_DRAIN] = on_drain,
	[SERVICE_CLOSE] = on_close},
};
