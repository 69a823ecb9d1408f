// SPDX-License-Identifier: Apache-2.0
/* Creates backups, and remembers the recent attempts. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/recovery/scheduler.h"
#include "daemon/util/cluster_clock.h"
#include "repo/snapshot/snapshot.h"

enum { REMEMBERED_MAX = 8, ID_ATTEMPTS = 8 };

struct creation {
	struct job job;
	struct task started;
	struct backup_order *order; /* until it is done */
	struct repo *repo;
	struct catalog catalog;
	struct manifest manifest;

	/* The rest is written under the service's lock. */
	struct list node;
	enum {
		CREATION_RUNNING,
		CREATION_STORED, /* the retention limits are being applied */
		CREATION_DONE,
	} phase;
	bool is_scheduled;
	/* What the client was told. It differs from the ID if another cluster
	 * has taken that meanwhile. */
	char first_id[BACKUP_ID_LEN + 1];
	struct backup_attempt attempt;
};

/* --- Attempts */

void attempt_put_json(
    const struct backup_attempt *a, const char *state, struct json_writer *w)
{
	const uint64_t total = a->entries_total;
	const uint64_t done = MIN(a->entries_done, total);
	uint64_t percent = 100;

	if (!state) {
		state = *a->error.text ? "failed" : "running";
		/* It is not complete until it has been verified. */
		percent = total ? MIN(done * 100 / total, 99) : 0;
	}
	json_str(w, "id", a->id);
	json_str(w, "state", state);
	json_str(w, "label", a->label);
	json_u64(w, "entries_done", done);
	json_u64(w, "entries_total", total);
	json_u64(w, "bytes_written", a->bytes);
	json_u64(w, "percent", percent);
	json_str(w, "error", *a->error.text ? a->error.text : NULL);
}

static void put_creation(struct creation *c, struct json_writer *w)
{
	c->attempt.entries_done = c->job.progress.done;
	c->attempt.entries_total = c->job.progress.total;
	c->attempt.bytes = c->job.progress.bytes_done;
	attempt_put_json(&c->attempt,
	    c->phase == CREATION_DONE && !*c->attempt.error.text ? "complete"
								 : NULL,
	    w);
}

bool backups_put_attempt(
    struct backups *b, const char *id, struct json_writer *w)
{
	struct creation *found = NULL;

	(void)pthread_mutex_lock(&b->lock);
	list_each(i, &b->attempts)
	{
		struct creation *c = list_of(i, struct creation, node);

		if (*id && strcmp(c->first_id, id) == 0)
			found = c;
	}
	if (found)
		put_creation(found, w);
	(void)pthread_mutex_unlock(&b->lock);
	return found;
}

void attempts_encode(struct backups *b, struct tally_buf *out)
{
	struct json_writer w;

	json_init(&w, out);
	json_array(&w, NULL);
	(void)pthread_mutex_lock(&b->lock);
	list_each(i, &b->attempts)
	{
		struct creation *c = list_of(i, struct creation, node);

		if (*c->attempt.id &&
		    (c->phase == CREATION_RUNNING || *c->attempt.error.text)) {
			json_object(&w, NULL);
			put_creation(c, &w);
			json_end(&w);
		}
	}
	(void)pthread_mutex_unlock(&b->lock);
	(void)json_finish(&w);
}

/* Free the finished creation with this ID, and all but the newest `keep`. */
static void trim(struct backups *b, const char *id, size_t keep)
{
	size_t count = 0;

	(void)pthread_mutex_lock(&b->lock);
	list_each(i, &b->attempts) count++;
	list_each_safe(i, next, &b->attempts)
	{
		struct creation *c = list_of(i, struct creation, node);

		if (c->phase == CREATION_DONE &&
		    (count > keep || strcmp(c->attempt.id, id) == 0)) {
			list_del(&c->node);
			free(c);
			count--;
		}
	}
	(void)pthread_mutex_unlock(&b->lock);
}

void attempts_forget(struct backups *b, const char *id)
{
	trim(b, id, REMEMBERED_MAX);
}

void attempts_fini(struct backups *b)
{
	trim(b, "", 0);
}

/* --- The ID */

static void raise_id(char highest[BACKUP_ID_LEN + 1], const char *id)
{
	if (strcmp(id, highest) > 0)
		memcpy(highest, id, BACKUP_ID_LEN + 1);
}

/* An unauthenticated name must not determine the order of backups. */
static int find_highest_id(struct creation *c, char out[BACKUP_ID_LEN + 1])
{
	struct host *h = job_backups(&c->job)->host;
	struct site_list sites = {.count = 0};
	int err = catalog_deleted_id(
	    c->repo, store_cluster_id(h->opts.store), out, &c->job.msg);

	if (!err)
		err =
		    sites_open(h, false, &c->job.progress, &sites, &c->job.msg);
	for (size_t i = 0; !err && i < sites.count; i++) {
		const struct repo_site *s = &sites.items[i];

		raise_id(out, s->head);
		for (size_t k = 0; k < s->catalog.count; k++)
			if (s->catalog.items[k].is_trusted &&
			    !s->catalog.items[k].is_base)
				raise_id(out, s->catalog.items[k].id);
	}
	sites_close(&sites);
	return err;
}

static void on_started(struct task *t)
{
	struct creation *c = list_of(t, struct creation, started);

	c->order->on_started(c->order, c->first_id);
}

static int choose_id(struct creation *c)
{
	struct backups *b = job_backups(&c->job);
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(b->host->parts.node, members, MSG_MEMBERS_MAX);
	const bool is_first = !*c->first_id;
	char after[BACKUP_ID_LEN + 1] = "";
	unsigned rank = 0;
	int err = find_highest_id(c, after);

	for (size_t i = 0; i < n; i++)
		rank += members[i].id < b->host->opts.node_id;
	if (err)
		return err;
	(void)pthread_mutex_lock(&b->lock);
	do {
		raise_id(after, b->last_id);
		backup_id_next(after, cluster_clock_ns(), rank,
		    MAX((unsigned)n, rank + 1), b->last_id);
	} while (catalog_find(&c->catalog, b->last_id));
	memcpy(c->attempt.id, b->last_id, sizeof(b->last_id));
	if (is_first)
		memcpy(c->first_id, b->last_id, sizeof(b->last_id));
	(void)pthread_mutex_unlock(&b->lock);
	if (is_first && c->order->on_started)
		host_post(b->host, &c->started);
	return 0;
}

/* --- Writing */

static int take_once(struct creation *c)
{
	struct host *h = job_backups(&c->job)->host;
	struct snapshot_order order = {.origin = location_origin(h),
	    .time_ns = cluster_clock_ns(),
	    .label = c->order->label,
	    .tenant = c->order->tenant,
	    .layers_max = c->order->layers_max,
	    .may_repeat =
		c->is_scheduled && object_store_is_s3(c->repo->location),
	    .yields = c->order->yields,
	    .is_needed = c->order->is_needed,
	    .arg = c->order};
	int err;

	memcpy(order.id, c->attempt.id, sizeof(order.id));
	c->job.progress.done = c->job.progress.bytes_done = 0;
	blob_hold(h->parts.blob, true);
	err = snapshot_take(
	    c->repo, &c->catalog, &order, &c->manifest, &c->job.msg);
	blob_hold(h->parts.blob, false);
	return err;
}

static int take(struct creation *c)
{
	struct host *h = job_backups(&c->job)->host;
	int err = take_once(c);

	if (err == TALLY_EFULL &&
	    scheduler_run(h, LOCATION_BACKUPS, PASS_REQUESTED, &c->job.progress,
		NULL) != TALLY_EINTR)
		err = take_once(c);
	for (int i = 0; err == TALLY_EEXIST && i < ID_ATTEMPTS; i++) {
		err = choose_id(c);
		if (!err)
			err = take_once(c);
	}
	return err;
}

static int store_backup(struct creation *c)
{
	struct host *h = job_backups(&c->job)->host;
	struct tally_errmsg *msg = &c->job.msg;
	int err = scheduler_check_volume(h, LOCATION_BACKUPS, msg);

	if (!err)
		err = location_open(
		    h, LOCATION_BACKUPS, true, &c->job.progress, &c->repo, msg);
	if (!err)
		err = location_catalog(h, c->repo, &c->catalog, msg);
	if (!err)
		err = choose_id(c);
	if (!err)
		err = scheduler_wait_for_branch(h, &c->job.progress, msg);
	if (err)
		return err;
	c->repo->opts.branch = scheduler_branch(h);
	return take(c);
}

/* A tenant's backup says nothing about the cluster's. */
static void report(struct creation *c, int err, tally_nsec duration_ns)
{
	metrics_add(err ? METRIC_BACKUP_FAILED : METRIC_BACKUP_OK, 1);
	if (!err && !c->order->tenant) {
		metrics_set(METRIC_BACKUP_LAST_SUCCESS,
		    (uint64_t)c->manifest.created_ns);
		metrics_set(METRIC_BACKUP_LAST_DURATION, (uint64_t)duration_ns);
		metrics_set(METRIC_BACKUP_LAST_SIZE, c->manifest.size);
	}
	if (err)
		tally_log_event(TALLY_LOG_ERROR, "backup_failed",
		    "backup failed", F_STR("id", c->attempt.id),
		    F_STR("reason", c->job.msg.text), F_END);
	else
		tally_log_event(TALLY_LOG_INFO, "backup_completed",
		    "backup complete", F_STR("id", c->attempt.id),
		    F_STR("label", c->order->label),
		    F_U64("bytes", c->manifest.size),
		    F_U64("added_bytes", c->manifest.added_bytes),
		    F_I64("duration_ms", duration_ns / NS_PER_MS), F_END);
}

/* A pass of the retention worker scans the whole location, so wait for one only
 * if it has something to delete. */
static void retain(struct creation *c)
{
	struct backups *b = job_backups(&c->job);
	const struct cluster_time t = cluster_clock_read();
	const struct repo_limits limits = {.keep = b->conf->backup.keep,
	    .backup_max_age_ns =
		(tally_nsec)b->conf->backup.max_age_s * NS_PER_S};
	struct catalog all = {.count = 0};
	struct tally_errmsg msg;
	bool is_due = false;
	int err = limits.keep || limits.backup_max_age_ns
		      ? location_catalog(b->host, c->repo, &all, &msg)
		      : 0;

	for (size_t i = 0; i < all.count && !is_due; i++)
		is_due = policy_backup_is_expired(&all, i,
		    c->manifest.timeline.cluster, &limits,
		    (struct repo_time){t.earliest_ns, t.is_confirmed, 0});
	catalog_fini(&all);
	if (is_due)
		err = scheduler_run(b->host, LOCATION_BACKUPS,
		    c->is_scheduled ? PASS_CHANGED : PASS_REQUESTED,
		    &c->job.progress, &msg);
	if (err && err != TALLY_EINTR)
		tally_log(TALLY_LOG_WARN, "cannot delete old backups",
		    F_STR("reason", msg.text), F_END);
}

static bool is_withdrawn(const struct creation *c, int err)
{
	return c->is_scheduled && (err == TALLY_EBUSY || err == TALLY_EINTR);
}

static int create(struct job *j)
{
	struct creation *c = list_of(j, struct creation, job);
	const tally_nsec start_ns = tally_clock_mono_ns();
	struct backups *b = job_backups(j);
	int err = store_backup(c);

	scheduler_explain_full(b->host, err, &j->msg);
	if (!is_withdrawn(c, err))
		report(c, err, tally_clock_mono_ns() - start_ns);
	if (!err) {
		(void)pthread_mutex_lock(&b->lock);
		c->phase = CREATION_STORED;
		(void)pthread_mutex_unlock(&b->lock);
		scheduler_record_backup(b->host, &c->manifest);
		retain(c);
	}
	if (!is_withdrawn(c, err))
		backups_save_metrics(b);
	catalog_fini(&c->catalog);
	repo_close(c->repo);
	return location_error(err, &j->msg);
}

/* --- On the API thread */

static void finish(struct job *j)
{
	struct creation *c = list_of(j, struct creation, job);
	struct backups *b = job_backups(j);
	const bool is_remembered =
	    j->err ? *c->first_id && !is_withdrawn(c, j->err)
		   : strcmp(c->first_id, c->attempt.id) != 0;

	c->order->on_done(
	    c->order, j->err, j->err ? NULL : &c->manifest, j->msg.text);
	(void)pthread_mutex_lock(&b->lock);
	c->phase = CREATION_DONE;
	if (j->err)
		(void)tally_fail(&c->attempt.error, 0, "%s",
		    *j->msg.text ? j->msg.text : tally_err_text(j->err));
	if (!is_remembered) {
		list_del(&c->node);
		free(c);
	}
	(void)pthread_mutex_unlock(&b->lock);
	trim(b, "", REMEMBERED_MAX);
}

static bool keeps_out(const struct creation *c, enum backup_requester requester)
{
	if (c->phase == CREATION_DONE || c->order->requester != requester)
		return false;
	/* Expired backups free their space only while none is being written. */
	if (requester == BACKUP_BY_USER)
		return true;
	return c->phase == CREATION_RUNNING;
}

static int check_idle(struct backups *b, enum backup_requester requester,
    struct tally_errmsg *msg)
{
	list_each(i, &b->attempts)
	{
		const struct creation *c = list_of(i, struct creation, node);

		if (!keeps_out(c, requester))
			continue;
		if (!*c->first_id)
			return tally_fail(msg, TALLY_EBUSY,
			    "another backup is starting; wait for it");
		return tally_fail(msg, TALLY_EBUSY,
		    "backup %s is running; wait for it (backups/%s/status)",
		    c->first_id, c->first_id);
	}
	return 0;
}

int backups_create(
    struct backups *b, struct backup_order *o, struct tally_errmsg *msg)
{
	struct creation *c = tally_new(struct creation);
	int err;

	c->job.run = create;
	c->job.done = finish;
	c->started.run = on_started;
	c->order = o;
	c->is_scheduled = o->requester == BACKUP_BY_SCHEDULE;
	(void)snprintf(
	    c->attempt.label, sizeof(c->attempt.label), "%s", o->label);
	(void)pthread_mutex_lock(&b->lock);
	err = check_idle(b, o->requester, msg);
	if (!err) {
		err = c->is_scheduled ? backups_submit_scheduled(b, &c->job)
				      : backups_submit(b, &c->job);
		if (err)
			(void)tally_fail(msg, err, "%s", c->job.msg.text);
	}
	if (!err)
		list_add_tail(&b->attempts, &c->node);
	(void)pthread_mutex_unlock(&b->lock);
	if (err)
		free(c);
	return err;
}
