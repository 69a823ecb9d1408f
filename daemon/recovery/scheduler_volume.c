/* SPDX-License-Identifier: Apache-2.0
 *
 * Decides whether the directory at a location's path is that location.
 *
 * Once the node has claimed a marker (marker.h), that alone decides. Until
 * then:
 *
 *  - A path whose head is blank is new to this node. It claims the marker of a
 *    shared directory, and otherwise creates one with its first write.
 *  - For any other path, the record of the claim is lost. The directory is
 *    adopted only if it holds what the head says, since the volume may be
 *    absent.
 *
 * A bucket has no marker. One that is absent fails each request, and its head
 * reveals one that was emptied.
 */
#include <config.h>

#include "daemon/recovery/scheduler_priv.h"

#include "base/log.h"

/* Fail with TALLY_ENOTFOUND unless path has manifests of this cluster, and is
 * not behind its head. */
static int check_contents(struct host *h, const char *path,
    const struct head *head, struct tally_errmsg *msg)
{
	const uint8_t *cluster = store_cluster_id(h->opts.store);
	struct repo_opts opts = location_opts(h, NULL);
	struct catalog c = {.count = 0};
	struct repo *r = NULL;
	int err;

	opts.may_record_corruption = false;
	err = repo_open(path, &opts, &r, msg);
	if (!err)
		err = catalog_load(r, &c, msg);
	if (!err)
		err = catalog_check_head(r, &c, cluster, head->backup, msg);
	if (err == TALLY_ESTALE || (!err && !catalog_live(&c, cluster)))
		err = TALLY_ENOTFOUND;
	catalog_fini(&c);
	repo_close(r);
	return err;
}

static bool is_of_older_release(struct host *h, const char *path)
{
	const struct repo_opts opts = location_opts(h, NULL);
	struct tally_errmsg unused;
	struct repo *r = NULL;
	int err = repo_open(path, &opts, &r, &unused);

	if (!err)
		err = repo_check_writable(r, &unused);
	repo_close(r);
	return err == TALLY_EVERSION;
}

/* Fail with TALLY_ENOTFOUND if dir, which is NULL if the path does not exist,
 * is not the location. */
static int identify(struct host *h, struct scheduled_location *p,
    const struct tally_dir *dir, bool will_store, struct tally_errmsg *msg)
{
	struct repo_scheduler *sched = scheduler_lock(h);
	const struct head head = p->head.known;
	const bool has_head = sched->is_active && sched->heads.is_loaded;
	const bool was_used = *head.backup || head.revision;
	int err;

	scheduler_unlock(sched);
	if (marker_is_claimed(&p->marker))
		return dir ? marker_check(&p->marker, dir, msg)
			   : TALLY_ENOTFOUND;
	if (!dir)
		return was_used ? TALLY_ENOTFOUND : 0;
	if (!has_head && !will_store)
		return 0;
	/* It is never written, and the operator is advised to move it aside. */
	if (!was_used && is_of_older_release(h, p->path))
		return 0;
	if (was_used && (err = check_contents(h, p->path, &head, msg)))
		return err;
	err = marker_claim(&p->marker, dir, was_used || will_store, msg);
	/* A volume that takes no marker can still be read, and be freed. */
	return will_store ? err : 0;
}

static int identify_path(
    struct host *h, struct scheduled_location *p, struct tally_errmsg *msg)
{
	struct tally_dir dir;
	int err = tally_dir_open(NULL, p->path, &dir, msg);

	if (!err || err == TALLY_ENOTFOUND)
		err = identify(h, p, err ? NULL : &dir, false, msg);
	tally_dir_close(&dir);
	return err;
}

/* Return NULL unless the location is a directory,
 * and the scheduler has begun. */
static struct scheduled_location *find_directory(
    struct host *h, enum location_kind kind)
{
	struct repo_scheduler *sched = scheduler_lock(h);
	struct scheduled_location *p =
	    sched->phase == SCHEDULER_NEW ? NULL : scheduler_place(sched, kind);

	scheduler_unlock(sched);
	return p && !object_store_is_s3(p->path) ? p : NULL;
}

/* Explain the result of identify, and have a pass raise or clear the alarm. */
static int conclude(struct host *h, struct scheduled_location *p, int err,
    const struct tally_errmsg *why, struct tally_errmsg *msg)
{
	const bool is_absent = err == TALLY_ENOTFOUND;
	struct repo_scheduler *sched = scheduler_lock(h);

	p->is_woken |= p->is_absent != is_absent;
	p->is_absent = is_absent;
	scheduler_unlock(sched);
	if (is_absent)
		return tally_fail(msg, TALLY_EIO,
		    "the volume of %s is not mounted, or that directory was replaced or has lost its file " MARKER_PREFIX
		    "*; put it back, or run `tally backup accept` on this node to use what is there now",
		    p->path);
	return err ? tally_fail(msg, err, "%s", why->text) : 0;
}

int scheduler_check_volume(
    struct host *h, enum location_kind kind, struct tally_errmsg *msg)
{
	struct scheduled_location *p = find_directory(h, kind);
	struct tally_errmsg why = {""};

	return p ? conclude(h, p, identify_path(h, p, &why), &why, msg) : 0;
}

int scheduler_check_change(struct host *h, enum location_kind kind,
    const struct tally_dir *dir, bool will_store, struct tally_errmsg *msg)
{
	struct scheduled_location *p = find_directory(h, kind);
	struct tally_errmsg why = {""};

	return p ? conclude(
		       h, p, identify(h, p, dir, will_store, &why), &why, msg)
		 : 0;
}

/* --- Accepting a loss */

static int claim_path(struct scheduled_location *p, struct tally_errmsg *msg)
{
	struct tally_dir dir = {.fd = -1};
	int err = tally_dir_make(NULL, p->path, 0700, msg);

	if (!err)
		err = tally_dir_open(NULL, p->path, &dir, msg);
	if (!err)
		err = marker_claim(&p->marker, &dir, true, msg);
	tally_dir_close(&dir);
	return err;
}

static int accept_location(struct host *h, enum location_kind kind,
    bool *has_accepted, struct tally_errmsg *msg)
{
	struct scheduled_location *p = find_directory(h, kind);
	/* No job need have examined a volume since it went away or returned. */
	int err = p ? identify_path(h, p, msg) : 0;
	const bool is_replaced = err == TALLY_ENOTFOUND;
	struct repo_scheduler *sched;

	if (is_replaced)
		err = claim_path(p, msg);
	if (err)
		return err;
	sched = scheduler_lock(h);
	p = scheduler_place(sched, kind);
	if (p && p->kind == kind && (is_replaced || *p->report.lost.text)) {
		tally_log(TALLY_LOG_WARN,
		    "accepted the present contents of a location",
		    F_STR("location", p->path),
		    F_STR("forgotten_backup", p->head.known.backup), F_END);
		p->head.known.backup[0] = '\0';
		p->report.is_valid = p->is_absent = false;
		p->is_woken = *has_accepted = true;
		heads_hurry(sched);
	}
	scheduler_unlock(sched);
	return 0;
}

int scheduler_accept(
    struct host *h, bool *out_has_accepted, struct tally_errmsg *msg)
{
	struct repo_scheduler *sched = scheduler_lock(h);
	int err;

	*out_has_accepted = false;
	err = heads_accept_rollback(sched, out_has_accepted, msg);
	scheduler_unlock(sched);
	for (enum location_kind kind = 0; !err && kind < LOCATION_KINDS; kind++)
		err = accept_location(h, kind, out_has_accepted, msg);
	return err;
}
