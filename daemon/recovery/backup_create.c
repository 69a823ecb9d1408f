// SPDX-License-Identifier: Apache-2.0
/* Creates backups, one at a time, and applies the retention limits. */
#include <config.h>

#include "daemon/recovery/backups_priv.h"

#include <stdlib.h>
#include <string.h>

#include "backup/archive_write.h"
#include "backup/catalog.h"
#include "backup/create.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/repair/record.h"
#include "store/bad_record.h"

/* Two jobs in turn: the first chooses the ID and the parent. */
struct creation {
	struct job job;
	struct backup_order *order;
	uint64_t site;
	char id[BACKUP_ID_LEN + 1];
	char parent[BACKUP_ID_LEN + 1]; /* "" for a full backup */
	struct backup_manifest manifest;
};

/* --- Retention */

/* Apply the limits. finished names a backup that has been published but is
 * still listed as running, or is NULL. */
static void retain(struct backups *b, const struct creation *finished)
{
	char cluster_id[BACKUP_CLUSTER_ID_MAX + 1];
	const struct backup_retention rules = {.cluster_id = cluster_id,
	    .keep = b->conf->backup.keep,
	    .max_age_s = b->conf->backup.max_age_s,
	    .now_s = tally_clock_real_ns() / NS_PER_S};
	struct backup_inventory inv;
	struct tally_errmsg msg;
	int err;

	if (!rules.keep && !rules.max_age_s)
		return;
	backups_cluster_id(b, cluster_id);
	err = backups_list(b, &inv, NULL, &msg);
	if (!err && finished)
		err = site_list(b, finished->site, finished->id, &inv, &msg);
	if (!err && finished) {
		backup_inventory_drop_running(&inv, finished->id);
		backup_inventory_sort(&inv);
	}
	backup_inventory_expire(&inv, &rules);
	for (size_t i = inv.count; !err && i-- > 0;) {
		const struct backup_info *old = &inv.items[i];

		if (!old->is_expired)
			continue;
		err = site_delete(b, old->site, old->id, &msg);
		if (!err)
			tally_log(TALLY_LOG_INFO, "deleted an expired backup",
			    F_STR("id", old->id), F_END);
		if (!err && old->state == BACKUP_CORRUPT)
			site_refresh(b, old->site);
		if (err == TALLY_ENOTFOUND)
			err = 0; /* another node has deleted it */
	}
	if (err)
		tally_log(TALLY_LOG_WARN, "cannot delete old backups",
		    F_STR("reason", msg.text), F_END);
	backup_inventory_fini(&inv);
}

void backups_retain(struct backups *b)
{
	retain(b, NULL);
}

/* --- Preparation */

static int check_not_done(const struct creation *c,
    const struct backup_inventory *inv, const char *cluster_id)
{
	const struct backup_order *o = c->order;
	int err = 0;

	for (size_t i = 0; o->unless_since_s && i < inv->count; i++) {
		const struct backup_info *other = &inv->items[i];

		if (strcmp(other->label, o->label) != 0)
			continue;
		if (other->state == BACKUP_RUNNING)
			err = TALLY_EBUSY;
		else if (other->depth && !*other->tenant &&
			 other->created_s >= o->unless_since_s &&
			 strcmp(other->cluster_id, cluster_id) == 0)
			return TALLY_EEXIST;
	}
	return err;
}

/* A chain stays in one location, so that it survives the loss of any other. */
static void choose_parent(struct creation *c,
    const struct backup_inventory *inv, const char *cluster_id)
{
	const char *tenant = c->order->tenant ? c->order->tenant : "";

	for (size_t i = inv->count; i-- > 0;) {
		const struct backup_info *p = &inv->items[i];

		if (p->site != c->site || p->state == BACKUP_FAILED ||
		    strcmp(p->tenant, tenant) != 0 ||
		    strcmp(p->cluster_id, cluster_id) != 0)
			continue;
		if (p->depth && p->depth < c->order->chain_max &&
		    p->depth < BACKUP_CHAIN_MAX &&
		    p->is_encrypted == (job_backups(&c->job)->key != NULL))
			memcpy(c->parent, p->id, sizeof(c->parent));
		return;
	}
}

/* Give each member its own residue of the counter, so that backups started at
 * the same moment get different IDs. */
static void choose_residue(struct backups *b, struct backup_id_rules *rules)
{
	struct node_member *members =
	    tally_alloc(MSG_MEMBERS_MAX * sizeof(*members));
	size_t n = node_members(b->host->parts.node, members, MSG_MEMBERS_MAX);

	rules->modulus = (unsigned)n;
	for (size_t i = 0; i < n; i++)
		rules->residue += members[i].id < b->host->opts.node_id;
	free(members);
}

static int prepare(struct job *j)
{
	struct creation *c = list_of(j, struct creation, job);
	struct backups *b = job_backups(j);
	char cluster_id[BACKUP_CLUSTER_ID_MAX + 1];
	struct backup_id_rules rules = {.after = NULL};
	struct backup_inventory inv;
	int err = backups_list(b, &inv, NULL, &j->msg);

	backups_cluster_id(b, cluster_id);
	if (!err)
		err = check_not_done(c, &inv, cluster_id);
	if (!err) {
		choose_parent(c, &inv, cluster_id);
		choose_residue(b, &rules);
		rules.after = inv.count ? inv.items[inv.count - 1].id : NULL;
		err = backup_catalog_new_id_with(b->conf->backup.dir,
		    tally_clock_real_ns(), &rules, c->id, &j->msg);
	}
	backup_inventory_fini(&inv);
	return err;
}

/* --- Writing */

static int read_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	return blob_get(arg, hash, buf, out_len);
}

static int take_once(
    struct creation *c, struct object_store *store, struct backup_chain *parent)
{
	struct backups *b = job_backups(&c->job);
	struct blob *blob = b->host->parts.blob;
	const unsigned level = b->conf->backup.compression;
	const struct backup_take how = {.dir = b->conf->backup.dir,
	    .id = c->id,
	    .label = c->order->label,
	    .created_ns = tally_clock_real_ns(),
	    .tenant = c->order->tenant,
	    .parent = parent,
	    .key = b->key,
	    .level = level ? (int)level : BACKUP_LEVEL_NONE,
	    .upload_to = c->site == SITE_S3 ? store : NULL,
	    .min_free_bytes = backups_min_free(b),
	    .progress = &b->progress,
	    .on_chunk = read_chunk,
	    .arg = blob};
	int err;

	blob_hold(blob, true);
	err = backup_take(b->host->opts.store, &how, &c->manifest, &c->job.msg);
	blob_hold(blob, false);
	return err;
}

/* A bad record is usually repaired at once, but not in the snapshot that the
 * backup was reading. */
static int take(
    struct creation *c, struct object_store *store, struct backup_chain *parent)
{
	struct backups *b = job_backups(&c->job);
	const tally_msec start_ms = tally_clock_mono_ms();
	struct store_bad_summary bad;
	int err = take_once(c, store, parent);

	store_bad_summarize(b->host->opts.store, &bad);
	if (err != TALLY_ECORRUPT || bad.reported_ms < start_ms ||
	    !record_repair_await(b->host->parts.records))
		return err;
	err = backup_catalog_discard(b->conf->backup.dir, c->id, &c->job.msg);
	return err ? err : take_once(c, store, parent);
}

/* Take an incremental backup, or a full one if the parent is unusable. */
static int take_incremental(struct creation *c, struct object_store *store)
{
	struct backups *b = job_backups(&c->job);
	struct backup_progress progress = {.cancel = &b->cancel_creation};
	struct backup_verify_result unused;
	struct backup_chain *parent = NULL;
	int err = backup_chain_open(
	    store, c->parent, b->key, &progress, &parent, &c->job.msg);
	bool is_unusable = err && err != TALLY_EINTR;

	if (!err)
		err = take(c, store, parent);
	backup_chain_close(parent);
	if (err == TALLY_ECORRUPT &&
	    backups_verify(b, c->parent, NULL, &unused, NULL) == TALLY_ECORRUPT)
		is_unusable = true;
	if (!is_unusable)
		return err;
	tally_log(TALLY_LOG_WARN,
	    "cannot read the previous backup; taking a full one",
	    F_STR("parent", c->parent), F_STR("reason", c->job.msg.text),
	    F_END);
	err = backup_catalog_discard(b->conf->backup.dir, c->id, &c->job.msg);
	return err ? err : take(c, store, NULL);
}

static int create(struct job *j)
{
	struct creation *c = list_of(j, struct creation, job);
	const tally_nsec start_ns = tally_clock_mono_ns();
	struct object_store *store = NULL;
	int err = site_open(job_backups(j), c->site, true, &store, &j->msg);
	tally_nsec duration_ns;

	if (!err)
		err = *c->parent ? take_incremental(c, store)
				 : take(c, store, NULL);
	object_store_close(store);
	duration_ns = tally_clock_mono_ns() - start_ns;
	metrics_add(err ? METRIC_BACKUP_FAILED : METRIC_BACKUP_OK, 1);
	if (err) {
		tally_log_event(TALLY_LOG_ERROR, "backup_failed",
		    "backup failed", F_STR("id", c->id),
		    F_STR("reason", j->msg.text), F_END);
	} else {
		metrics_set(METRIC_BACKUP_LAST_SUCCESS,
		    (uint64_t)tally_clock_real_ns());
		metrics_set(METRIC_BACKUP_LAST_DURATION, (uint64_t)duration_ns);
		metrics_set(METRIC_BACKUP_LAST_SIZE, c->manifest.size);
		tally_log_event(TALLY_LOG_INFO, "backup_completed",
		    "backup complete", F_STR("id", c->id),
		    F_STR("label", c->order->label),
		    F_U64("bytes", c->manifest.size),
		    F_I64("duration_ms", duration_ns / NS_PER_MS), F_END);
	}
	backups_save_metrics(job_backups(j));
	if (!err)
		retain(job_backups(j), c);
	/* The client must not conclude that it could not reach the daemon. */
	return err == TALLY_ECONN ? TALLY_EIO : err;
}

/* --- On the API thread */

static void finish(struct job *j)
{
	struct creation *c = list_of(j, struct creation, job);
	struct backups *b = job_backups(j);

	(void)pthread_mutex_lock(&b->lock);
	b->running_id[0] = '\0';
	(void)pthread_mutex_unlock(&b->lock);
	b->is_creating = false;
	c->order->on_done(
	    c->order, j->err, j->err ? NULL : &c->manifest, j->msg.text);
	backup_manifest_fini(&c->manifest);
	free(c);
}

static void on_prepared(struct job *j)
{
	struct creation *c = list_of(j, struct creation, job);
	struct backups *b = job_backups(j);
	int err = j->err;

	if (!err) {
		(void)pthread_mutex_lock(&b->lock);
		b->progress =
		    (struct backup_progress){.cancel = &b->cancel_creation,
			.rate_limit = b->conf->backup.rate_limit};
		memcpy(b->running_id, c->id, sizeof(c->id));
		memcpy(b->running_parent, c->parent, sizeof(c->parent));
		(void)snprintf(b->running_label, sizeof(b->running_label), "%s",
		    c->order->label);
		(void)pthread_mutex_unlock(&b->lock);
		j->run = create;
		j->done = finish;
		err = backups_submit(b, j);
	}
	if (err) {
		j->err = err;
		finish(j);
	} else if (c->order->on_started) {
		c->order->on_started(c->order, c->id);
	}
}

int backups_create(
    struct backups *b, struct backup_order *o, struct tally_errmsg *msg)
{
	struct creation *c;
	int err;

	if (b->is_creating && *b->running_id)
		return tally_fail(msg, TALLY_EBUSY,
		    "backup %s is running; wait for it (backups/%s/status)",
		    b->running_id, b->running_id);
	if (b->is_creating)
		return tally_fail(msg, TALLY_EBUSY,
		    "another backup is starting; wait for it");
	c = tally_new(struct creation);
	c->job.run = prepare;
	c->job.done = on_prepared;
	c->order = o;
	c->site = *b->conf->backup.s3 ? SITE_S3 : SITE_LOCAL;
	err = backups_submit(b, &c->job);
	if (err) {
		(void)tally_fail(msg, err, "%s", c->job.msg.text);
		free(c);
		return err;
	}
	b->is_creating = true;
	b->cancel_creation = false;
	return 0;
}
