// SPDX-License-Identifier: Apache-2.0
/* Scans a location, and acts on what the policy derives from that.
 *
 * Chunks are deleted only if two inventories, the second under the exclusive
 * lock, have found them unpinned. One inventory could have read the manifests
 * while the volume was absent, and the chunks after it returned.
 *
 * A pass scans only as deeply as its reason requires, or as the policy can
 * afford by now, and otherwise reports what earlier scans have found. That is
 * enough to notice that something should be deleted, but not to delete it: only
 * a pass that has reached SCAN_CONTENTS expires pins and sweeps chunks. */
#include <config.h>

#include "repo/retention/retention.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/param.h>
#include <xxhash.h>

#include "base/log.h"
#include "base/mem.h"
#include "repo/retention/plaintext.h"
#include "repo/retention/superseded.h"
#include "repo/lock.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/journal/segment_priv.h"
#include "repo/snapshot/snapshot.h"

enum {
	PASS_MS = 60000, /* between passes, unless the limits are tighter */
	PASS_MIN_MS = 1000,
	PASS_MAX_MS = 3600000,
	PASS_COST_FACTOR = 20, /* times the duration of an inventory */
	RETRY_MS = 5000,
	PATIENCE_MS = 3000, /* of a node that is neither leader nor writer */
	WAITING_MS = 250,
	TIMELINE_REQUESTS = 8, /* to load one that is unchanged */
	SWEEP_MS = 5000,       /* for which writers may have to wait */
	BYTES_PER_MS = 1024,   /* at which a size limit is assumed to fill */
};

struct retention_worker {
	struct repo *repo;
	struct repo_origin origin;
	struct catalog catalog;
	struct timeline_inventory own;
	struct superseded_list others;
	struct plaintext plain;
	struct retention_report report;
	size_t corrupt; /* in the previous inventory */

	/* The first base should precede the first write, so its state is taken
	 * before the location has responded. */
	bool has_begun;
	struct store_txn *cut;
	tally_nsec cut_ns;

	tally_msec checked_ms, inventory_ms; /* on the handle's clock */
	bool is_waiting;
	tally_msec waiting_ms; /* since when a base has been needed */
	bool is_cut;           /* a size limit has shortened the window */
	bool has_changed;

	enum scan_depth depth; /* that this pass has reached */
	/* When each depth was last reached, and the store's revision then. */
	struct {
		tally_msec ms;
		uint64_t revision;
	} scanned[SCAN_DEPTHS];
	bool is_complete; /* the last pass has left nothing for the next */
	bool is_sweeping; /* it has run out of time for that */
};

struct retention_worker *retention_new(
    struct repo *r, const struct repo_origin *origin)
{
	struct retention_worker *worker = tally_new(struct retention_worker);

	worker->repo = r;
	worker->origin = *origin;
	return worker;
}

static void end_cut(struct retention_worker *worker)
{
	store_abort(worker->cut);
	worker->cut = NULL;
}

void retention_free(struct retention_worker *worker)
{
	if (!worker)
		return;
	end_cut(worker);
	inventory_fini(&worker->own);
	superseded_fini(&worker->others);
	catalog_fini(&worker->catalog);
	free(worker);
}

const struct retention_report *retention_report(
    const struct retention_worker *worker)
{
	return &worker->report;
}

static const uint8_t *cluster(const struct retention_worker *worker)
{
	return store_cluster_id(worker->origin.store);
}

/* --- the report */

static uint64_t limits_id(const struct repo_limits *limits)
{
	const uint64_t values[] = {
	    (uint64_t)limits->archive_max_age_ns, limits->archive_max_bytes};

	return XXH3_64bits(values, sizeof(values)) | 1;
}

/* Report whether a base is known to be younger than archive.max_age. */
static bool is_within_window(
    const struct manifest *base, const struct retention_facts *f)
{
	return f->time.is_confirmed &&
	       base->created_ns > f->time.ns - f->limits.archive_max_age_ns;
}

/* Retention deletes a base only once its successor precedes the window. If the
 * oldest one had a predecessor under these limits, but is too recent, then the
 * size limit or something else has deleted that. */
static void report_window(
    struct retention_worker *worker, const struct retention_facts *f)
{
	const struct repo_limits *limits = &f->limits;
	const struct timeline_inventory *s = &worker->own;
	const struct manifest *oldest = NULL;
	char since[32];
	bool is_cut;

	for (size_t i = worker->catalog.count; i-- > 0;)
		if (timeline_has_base(&s->timeline, &worker->catalog.items[i]))
			oldest = &worker->catalog.items[i];
	if (!oldest || !is_within_window(oldest, f))
		worker->is_cut = false;
	(void)policy_oldest_base(&worker->catalog, s, limits, f->time, &is_cut);
	if (!oldest)
		return;
	/* Round up, so that a restore accepts this time. */
	tally_clock_rfc3339(oldest->created_ns + NS_PER_MS - 1, since);
	if (is_cut && limits->archive_max_age_ns)
		(void)tally_fail(&worker->report.short_window, 0,
		    "the archive needs %" PRIu64
		    " bytes to reach back to %s, but archive.max_bytes is %" PRIu64,
		    oldest->archive_bytes, since, limits->archive_max_bytes);
	else if (worker->is_cut ||
		 (oldest->limits == limits_id(limits) &&
		     is_within_window(oldest, f) && limits->archive_max_age_ns))
		(void)tally_fail(&worker->report.short_window, 0,
		    "the archive reaches back only to %s, which is less than archive.max_age, because %s",
		    since,
		    limits->archive_max_bytes
			? "of archive.max_bytes"
			: "older objects have disappeared");
}

/* Report whether a revision of the old ranges is no longer restorable, although
 * it has not expired. */
static bool find_loss(const struct timeline_inventory *s,
    const struct timeline_range *old, size_t count, struct tally_errmsg *out)
{
	for (size_t i = 0; i < count; i++) {
		const uint64_t first =
		    MAX(old[i].first, s->range_count ? s->ranges[0].first : 0);
		bool is_kept = first > old[i].last;

		for (size_t j = 0; j < s->range_count; j++)
			is_kept |= s->ranges[j].first <= first &&
				   old[i].last <= s->ranges[j].last;
		if (!is_kept)
			return tally_fail(out, 1,
			    "objects have disappeared, so some revisions from %" PRIu64
			    " to %" PRIu64 " can no longer be restored",
			    first, old[i].last);
	}
	return false;
}

/* stored is the last revision that is known to have been restorable, or 0. */
static void report_archive(struct retention_worker *worker,
    const struct retention_facts *f, const struct timeline_range *old,
    size_t old_count, uint64_t stored)
{
	struct retention_report *r = &worker->report;
	const struct timeline_inventory *s = &worker->own;
	const struct manifest *base =
	    policy_newest_base(&worker->catalog, &s->timeline);
	const uint64_t end = timeline_end(&s->timeline, &worker->catalog);

	if (base) {
		r->range = s->ranges[s->range_count - 1];
		r->base_revision = base->state.revision;
		r->base_ns = base->created_ns;
	}
	for (size_t i = s->range_count;
	     i-- > 0 && s->ranges[i].last >= f->writer.archived;)
		r->sound_from = s->ranges[i].first;
	r->generation = f->writer.generation;
	r->is_sound = base && r->range.last >= MAX(end, f->writer.archived);
	if (s->corrupt > worker->corrupt) {
		r->holes++;
		r->hole = s->corruption;
	} else if (r->is_valid && find_loss(s, old, old_count, &r->hole)) {
		r->holes++;
	} else if (base && r->range.last < (r->is_valid ? stored : end)) {
		r->holes++;
		(void)tally_fail(&r->hole, 0, "revision %" PRIu64 " is missing",
		    r->range.last + 1);
	}
	worker->corrupt = s->corrupt;
	report_window(worker, f);
}

static void report_others(struct retention_worker *worker)
{
	struct retention_report *r = &worker->report;
	uint64_t largest = 0;

	for (size_t i = 0; i < worker->others.count; i++) {
		const struct superseded *s = &worker->others.items[i];
		const struct timeline_name name = timeline_name(&s->summary.id);

		r->bytes += s->inventory.bytes;
		if (s->is_divergent)
			r->divergence_ns = MAX(r->divergence_ns,
			    branch_start_ns(s->summary.branch));
		if (s->is_divergent)
			(void)tally_fail(&r->blocked, 0,
			    "another copy of this cluster has written timeline %s; "
			    "if this is the real cluster, stop that copy and run `tally backup prune --from %s --timeline %s`",
			    name.s, worker->repo->location, name.s);
		if (!s->is_divergent && s->inventory.bytes > largest) {
			largest = s->inventory.bytes;
			r->superseded = name;
		}
	}
}

static void report_descendant(struct retention_worker *worker)
{
	for (size_t i = 0; i < worker->catalog.count; i++) {
		const struct manifest *m = &worker->catalog.items[i];

		for (size_t k = 0; m->is_trusted && k < m->ancestry.count; k++)
			if (memcmp(m->ancestry.items[k], cluster(worker),
				STORE_CLUSTER_ID_LEN) == 0)
				memcpy(worker->report.descendant,
				    m->timeline.cluster, STORE_CLUSTER_ID_LEN);
	}
}

static tally_nsec find_oldest(const struct retention_worker *worker)
{
	const struct manifest *oldest = NULL;

	for (size_t i = worker->catalog.count; i-- > 0;) {
		const struct manifest *m = &worker->catalog.items[i];

		if (!manifest_is_of(m, cluster(worker)))
			continue;
		/* Prefer a base, and then a backup of all tenants. */
		if (!oldest || m->is_base || (!oldest->is_base && !*m->tenant))
			oldest = m;
	}
	return oldest ? oldest->created_ns : 0;
}

/* Also store the verdicts, so that every listing shows them. */
static void report_backups(struct retention_worker *worker)
{
	const struct timeline_id unknown = {{0}, {0}};
	const struct manifest *newest =
	    catalog_newest_in(&worker->catalog, &worker->own.timeline.id);
	const bool is_blocked =
	    worker->own.has_opaque_pin && worker->own.unpinned.len;
	struct retention_report *r = &worker->report;

	if ((r->has_backup = newest != NULL))
		r->backup = *newest;
	for (size_t i = 0; i < worker->catalog.count; i++) {
		struct manifest *m = &worker->catalog.items[i];
		const bool is_unknown =
		    !m->is_trusted && timeline_id_eq(&m->timeline, &unknown);

		if (m->is_base ||
		    (!is_unknown && !manifest_is_of(m, cluster(worker))))
			continue;
		if (m->status == BACKUP_CORRUPT)
			(void)tally_fail(&r->corrupt, 0,
			    "backup %s is corrupt: %s", m->id, m->error.text);
		if (is_blocked && is_unknown && !m->is_file)
			(void)tally_fail(&r->blocked, 0,
			    "no space is freed while a backup cannot be read; run `tally backup delete %s`",
			    m->id);
		if (m->is_trusted &&
		    (m->status == BACKUP_CORRUPT) != m->is_error_stored)
			(void)!manifest_put_error(worker->repo, m, NULL);
	}
}

/* Scan all timelines and renew the report. Within a pass, they remain the
 * same ones. */
static int observe(struct retention_worker *worker,
    const struct retention_facts *f, bool begins_pass,
    enum chunk_evidence evidence, struct tally_errmsg *msg)
{
	struct retention_report *r = &worker->report;
	struct timeline_inventory *own = &worker->own;
	struct timeline_range *old = own->ranges;
	const size_t old_count = own->range_count;
	/* The last scan has not seen the segments that were written since. */
	const uint64_t stored =
	    retention_vouches_for(r, &f->writer) ? f->writer.archived : 0;
	struct tally_errmsg lost = {""};
	int err = catalog_load(worker->repo, &worker->catalog, msg);

	if (!f->is_bucket)
		evidence = CHUNKS_LIST;
	own->ranges = NULL;
	own->range_count = 0;
	if (!err && (err = catalog_check_head(worker->repo, &worker->catalog,
			 cluster(worker), f->head, &lost)) != TALLY_ESTALE) {
		if (err)
			(void)tally_fail(msg, err, "%s", lost.text);
		*lost.text = '\0';
	}
	if (!err || err == TALLY_ESTALE)
		err = catalog_complete(
		    worker->repo, &worker->catalog, cluster(worker), msg);
	if (!err)
		err = inventory_update(
		    worker->repo, &worker->catalog, own, evidence, msg);
	if (!err && begins_pass)
		superseded_load(
		    &worker->catalog, &own->timeline.id, &worker->others);
	if (!err)
		err = superseded_inventory(worker->repo, &worker->catalog,
		    &worker->others, evidence, msg);
	if (!err)
		err = plaintext_scan(worker->repo, &worker->catalog,
		    &own->timeline.id, evidence, &worker->plain, msg);
	if (err) { /* the next inventory is compared with the last good one */
		free(own->ranges);
		own->ranges = old;
		own->range_count = old_count;
		return err;
	}
	*r = (struct retention_report){.is_valid = r->is_valid,
	    .bytes = own->bytes,
	    .oldest_ns = find_oldest(worker),
	    .plain_backups = worker->plain.backups,
	    .plain_bases = worker->plain.bases,
	    .has_plain_remains = worker->plain.has_remains,
	    .holes = r->holes,
	    .hole = r->hole,
	    .lost = lost};
	report_backups(worker);
	report_others(worker);
	report_descendant(worker);
	if (f->has_archive)
		report_archive(worker, f, old, old_count, stored);
	r->is_valid = true;
	free(old);
	return 0;
}

/* Nothing that is known of one timeline applies to the next. */
static int find_timeline(
    struct retention_worker *worker, struct tally_errmsg *msg)
{
	struct timeline_id id;
	const int err =
	    repo_own_timeline(worker->repo, cluster(worker), &id, msg);

	if (err || timeline_id_eq(&id, &worker->own.timeline.id))
		return err;
	inventory_fini(&worker->own);
	worker->own.timeline.id = id;
	worker->plain = (struct plaintext){};
	worker->report.is_valid = worker->is_cut = false;
	worker->corrupt = 0;
	return 0;
}

/* --- bases */

static void next_base_id(const struct retention_worker *worker,
    tally_nsec now_ns, char out[BACKUP_ID_LEN + 1])
{
	char after[BACKUP_ID_LEN + 1] = "", limit[BACKUP_ID_LEN + 1];

	backup_id_next("", now_ns + NS_PER_S, 0, 0, limit);
	for (const struct manifest *m = worker->catalog.items;
	     m != worker->catalog.items + worker->catalog.count; m++)
		if (manifest_is_of(m, cluster(worker)) ||
		    strcmp(m->id, limit) < 0)
			memcpy(after, m->id, sizeof(after));
	backup_id_next(after, now_ns, 0, 0, out);
}

static bool needs_base(struct retention_worker *worker,
    const struct retention_facts *f, const struct store_state *st)
{
	const struct timeline_inventory *s = &worker->own;
	const struct manifest *base =
	    policy_newest_base(&worker->catalog, &s->timeline);

	/* The store lags behind the archive, or was rolled back. */
	if (st->revision < MAX(f->writer.archived,
			       timeline_end(&s->timeline, &worker->catalog)))
		return false;
	/* The journal does not record a change of the log format. */
	return !worker->report.is_sound ||
	       (f->writer.role != WRITER_CLOSED &&
		   (base->state.log_format < st->log_format ||
		       policy_base_is_due(&worker->catalog, s, &f->limits,
			   st->revision, f->time.ns)));
}

/* Report whether the state from the start can still begin the timeline. */
static bool cut_is_usable(struct retention_worker *worker)
{
	const struct timeline *t = &worker->own.timeline;
	const uint64_t revision =
	    worker->cut ? store_state(worker->cut)->revision : 0;

	return worker->cut && !worker->own.range_count &&
	       (timeline_find(t, revision + 1, 0) ||
		   revision >= timeline_end(t, &worker->catalog));
}

static int renew_cut(struct retention_worker *worker,
    const struct retention_facts *f, struct tally_errmsg *msg)
{
	int err;

	end_cut(worker);
	worker->cut_ns =
	    f->time.ns +
	    (repo_now_ms(worker->repo) - worker->checked_ms) * NS_PER_MS;
	err = store_begin_read(worker->origin.store, &worker->cut);
	return err ? tally_fail(msg, err, "cannot read the store: %s",
			 tally_err_text(err))
		   : 0;
}

/* The writer will not revive a timeline that a later one has left. */
static bool is_abandoned(
    const struct retention_worker *worker, const struct retention_facts *f)
{
	return f->is_diverged ||
	       (worker->report.divergence_ns && !worker->own.bytes);
}

static int write_base(struct retention_worker *worker,
    const struct retention_facts *f, struct tally_errmsg *msg)
{
	struct snapshot_order order = {.origin = worker->origin,
	    .yields = !f->is_leader && f->writer.role != WRITER_WRITING,
	    .is_base = true,
	    .limits = worker->own.range_count ? limits_id(&f->limits) : 0};
	const bool is_first = cut_is_usable(worker);
	struct manifest m;
	int err = is_first ? 0 : renew_cut(worker, f, msg);

	if (err || is_abandoned(worker, f) ||
	    (!is_first && !needs_base(worker, f, store_state(worker->cut)))) {
		worker->is_waiting = false;
		end_cut(worker);
		return err;
	}
	if (!worker->is_waiting)
		worker->waiting_ms = f->now_ms;
	worker->is_waiting = true;
	if (order.yields && f->now_ms - worker->waiting_ms < PATIENCE_MS)
		return 0;
	order.txn = worker->cut;
	order.time_ns = worker->cut_ns;
	worker->cut = NULL;
	worker->is_waiting = false;
	next_base_id(worker, order.time_ns, order.id);
	err = snapshot_take(worker->repo, &worker->catalog, &order, &m, msg);
	worker->has_changed |= !err || err == TALLY_EEXIST;
	return err == TALLY_EBUSY || err == TALLY_EEXIST ? 0 : err;
}

/* --- retention */

static bool is_expired_backup(const struct retention_worker *worker,
    const struct retention_facts *f, size_t i)
{
	const struct timeline_id *t = &worker->catalog.items[i].timeline;
	const struct timeline_id *own = &worker->own.timeline.id;

	if (worker->plain.has_manifests && timeline_id_eq(t, &worker->plain.id))
		return policy_plain_backup_is_expired(
		    &worker->catalog, i, own, &f->limits, f->time);
	return timeline_id_eq(t, own) &&
	       policy_backup_is_expired(
		   &worker->catalog, i, cluster(worker), &f->limits, f->time);
}

static bool base_precedes(
    const struct manifest *m, const struct manifest *oldest)
{
	return m->is_base && timeline_id_eq(&m->timeline, &oldest->timeline) &&
	       m->state.revision <= oldest->state.revision;
}

static bool segment_precedes(const struct timeline *t, const struct segment *s,
    const struct manifest *oldest)
{
	if (!s->is_cold)
		return MAX(s->first, s->last) <= oldest->state.revision;
	/* Its end is unknown, but the next segment continues from there. */
	for (const struct segment *g = s + 1; g != t->segments + t->count; g++)
		if (g->first > s->first)
			return g->first - 1 <= oldest->state.revision;
	return false;
}

/* Report whether expire would delete anything. */
static bool has_expired(
    const struct retention_worker *worker, const struct retention_facts *f)
{
	const struct catalog *c = &worker->catalog;
	const struct timeline *t = &worker->own.timeline;
	bool is_cut;
	const struct manifest *oldest =
	    policy_oldest_base(c, &worker->own, &f->limits, f->time, &is_cut);

	if (f->is_diverged)
		return false;
	for (size_t i = 0; i < c->count; i++)
		if (is_expired_backup(worker, f, i))
			return true;
	if (!f->has_archive || !oldest)
		return false;
	for (const struct manifest *m = c->items; m != oldest; m++)
		if (base_precedes(m, oldest))
			return true;
	for (size_t i = 0; i < t->count; i++)
		if (segment_precedes(t, &t->segments[i], oldest))
			return true;
	return plaintext_archive_is_expired(&worker->plain, c, oldest);
}

/* Delete the bases and segments that precede oldest. */
static int expire_archive(struct retention_worker *worker,
    const struct manifest *oldest, struct tally_errmsg *msg)
{
	const struct timeline *t = &worker->own.timeline;
	int err = 0;

	for (const struct manifest *m = worker->catalog.items;
	     !err && m != oldest; m++) {
		if (!base_precedes(m, oldest))
			continue;
		err = manifest_delete(worker->repo, m, msg);
		worker->has_changed |= !err;
	}
	for (size_t i = 0; !err && i < t->count; i++) {
		const struct segment *s = &t->segments[i];

		if (!segment_precedes(t, s, oldest))
			continue;
		err = repo_delete(worker->repo, &t->id,
		    segment_name(&t->id, s->level, s->first).s, msg);
		worker->has_changed |= !err;
	}
	if (err || !plaintext_archive_is_expired(
		       &worker->plain, &worker->catalog, oldest))
		return err;
	worker->has_changed = true;
	err = plaintext_delete_archive(
	    worker->repo, &worker->catalog, &worker->plain, msg);
	if (!err)
		tally_log(TALLY_LOG_INFO,
		    "deleted the expired unencrypted archive", F_END);
	return err;
}

static int expire(struct retention_worker *worker,
    const struct retention_facts *f, struct tally_errmsg *msg)
{
	const struct manifest *oldest;
	bool is_cut;
	int err = 0;

	/* The timeline may be that of another copy of the cluster. */
	if (f->is_diverged)
		return 0;
	for (size_t i = 0; !err && i < worker->catalog.count; i++) {
		if (!is_expired_backup(worker, f, i))
			continue;
		err = manifest_delete(
		    worker->repo, &worker->catalog.items[i], msg);
		worker->has_changed |= !err;
		if (!err)
			tally_log(TALLY_LOG_INFO, "deleted an expired backup",
			    F_STR("id", worker->catalog.items[i].id), F_END);
	}
	if (err || !f->has_archive)
		return err;
	oldest = policy_oldest_base(
	    &worker->catalog, &worker->own, &f->limits, f->time, &is_cut);
	worker->is_cut |= is_cut;
	return oldest ? expire_archive(worker, oldest, msg) : 0;
}

static int merge(struct retention_worker *worker,
    const struct retention_facts *f, struct tally_errmsg *msg)
{
	const struct timeline *t = &worker->own.timeline;
	const struct segment *parts[MERGE_SEGMENTS];
	struct repo_lock lock = {.repo = NULL};
	size_t from = 0;
	int err = 0;

	while (!err && f->has_archive && f->writer.role == WRITER_WRITING &&
	       policy_find_merge(&worker->catalog, t, &from, parts)) {
		if (!lock.repo)
			err =
			    repo_lock(worker->repo, &t->id, false, &lock, msg);
		if (!err)
			err = segment_merge(
			    worker->repo, &t->id, parts, MERGE_SEGMENTS, msg);
		worker->has_changed |= !err;
		/* Another node was first, or the next inventory reports the
		 * part.
		 */
		if (err == TALLY_EEXIST || err == TALLY_ENOTFOUND ||
		    err == TALLY_ECORRUPT)
			err = 0;
	}
	repo_unlock(&lock);
	return err == TALLY_EFULL ? 0 : err;
}

/* --- collection */

static bool may_sweep(
    const struct retention_worker *worker, const struct timeline_inventory *s)
{
	return s->unpinned.len && !s->has_opaque_pin &&
	       !*worker->report.lost.text;
}

static int sweep(struct retention_worker *worker,
    const struct retention_facts *f, struct timeline_inventory *s,
    struct tally_errmsg *msg)
{
	const struct timeline_id *t = &s->timeline.id;
	struct tally_buf before = s->unpinned;
	struct repo_lock lock;
	tally_msec until_ms;
	size_t deleted = 0;
	int err = repo_lock(worker->repo, t, true, &lock, msg);

	tally_buf_init(&s->unpinned, SIZE_MAX);
	/* This pass has listed the candidates. Only new pins can save one. */
	if (!err)
		err = observe(worker, f, false, CHUNKS_ASSUME, msg);
	until_ms =
	    repo_now_ms(worker->repo) + MAX(SWEEP_MS, worker->inventory_ms);
	for (size_t i = 0;
	     !err && may_sweep(worker, s) && i < chunk_refs_count(&before) &&
	     repo_now_ms(worker->repo) < until_ms;
	     i++) {
		const struct chunk_ref *ref = chunk_refs_at(&before, i);

		if (!chunk_refs_find(&s->unpinned, ref))
			continue;
		err = repo_lock_confirm(&lock, msg);
		if (!err)
			err = repo_delete(
			    worker->repo, t, chunk_ref_name(t, ref).s, msg);
		deleted += !err;
	}
	worker->has_changed |= deleted > 0;
	if (deleted == chunk_refs_count(&s->unpinned))
		inventory_forget_unpinned(s);
	else
		worker->is_sweeping |= deleted > 0;
	repo_unlock(&lock);
	tally_buf_fini(&before);
	return err;
}

/* Report whether the unencrypted timeline has only garbage left, and the
 * encrypted one is known to hold a state. */
static bool may_sweep_plaintext(const struct retention_worker *worker)
{
	const struct retention_report *r = &worker->report;

	/* A manifest that cannot be read may belong to either. */
	if (worker->own.has_opaque_pin || *r->lost.text)
		return false;
	return worker->plain.has_remains && (r->has_backup || r->is_sound);
}

static int sweep_plaintext(struct retention_worker *worker,
    const struct retention_facts *f, struct tally_errmsg *msg)
{
	const struct timeline_id *t = &worker->plain.id;
	struct repo_lock lock;
	uint64_t bytes;
	int err = repo_lock(worker->repo, t, true, &lock, msg);

	if (!err)
		err = observe(worker, f, false, CHUNKS_ASSUME, msg);
	if (!err && may_sweep_plaintext(worker)) {
		worker->has_changed = true;
		err = repo_purge_timeline(
		    worker->repo, &worker->catalog, t, false, &bytes, msg);
	}
	repo_unlock(&lock);
	return err;
}

/* --- the depth of a check */

static void add_size(struct scan_size *size, const struct timeline_inventory *s)
{
	size->segments += s->timeline.count;
	size->chunks += chunk_refs_count(&s->cache.present);
	size->content_bytes += s->cache.layers.index_bytes;
}

static struct scan_size measure(const struct retention_worker *worker)
{
	struct scan_size size = {.manifests = worker->catalog.count,
	    .own_segments = worker->own.timeline.count,
	    .extra_requests = worker->others.count * TIMELINE_REQUESTS};

	for (size_t i = 0; i < worker->catalog.count; i++) {
		const struct manifest *m = &worker->catalog.items[i];

		size.extra_requests += !m->is_trusted || m->is_file;
		if (m->stored_size != UINT64_MAX) /* see forget_contents */
			size.content_bytes += m->stored_size;
	}
	add_size(&size, &worker->own);
	for (size_t i = 0; i < worker->others.count; i++)
		add_size(&size, &worker->others.items[i].inventory);
	return size;
}

static bool has_garbage(const struct retention_worker *worker)
{
	for (const struct superseded *s = worker->others.items;
	     s != worker->others.items + worker->others.count; s++)
		if (!s->is_divergent && may_sweep(worker, &s->inventory))
			return true;
	return may_sweep(worker, &worker->own) || may_sweep_plaintext(worker);
}

/* Report whether there is something to delete, and it is worth the scan. */
static bool should_delete(
    const struct retention_worker *worker, const struct retention_facts *f)
{
	const struct scan_size size = measure(worker);

	if (!has_garbage(worker) && !has_expired(worker, f))
		return false;
	if (worker->depth >= SCAN_CHUNKS || policy_scan_is_cheap(&size))
		return true;
	/* An idle cluster adds nothing, so it can wait for the next listing. */
	if (f->revision == worker->scanned[SCAN_CONTENTS].revision)
		return false;
	return f->is_leader || f->writer.role == WRITER_WRITING;
}

/* Report whether the pins must be scanned, whatever that costs. */
static bool needs_pins(
    struct retention_worker *worker, const struct retention_facts *f)
{
	const struct retention_report *r = &worker->report;
	const struct store_state st = {
	    .revision = f->revision, .log_format = f->log_format};

	if (f->reason != PASS_ROUTINE || !worker->is_complete)
		return true;
	/* An alarm must end soon after its cause. */
	if (*r->corrupt.text || *r->lost.text || *r->blocked.text)
		return true;
	if (f->has_archive && (!r->is_sound || needs_base(worker, f, &st)))
		return true;
	/* New segments must be merged, and count towards the limits. */
	if (f->writer.role == WRITER_WRITING &&
	    f->writer.archived > r->range.last)
		return true;
	return should_delete(worker, f);
}

static enum scan_depth depth_due(
    struct retention_worker *worker, const struct retention_facts *f)
{
	const struct scan_size size = measure(worker);
	enum scan_depth depth = SCAN_CONTENTS;

	if (f->reason == PASS_REQUESTED || !worker->report.is_valid ||
	    worker->is_sweeping)
		return depth;
	while (
	    depth > SCAN_NONE &&
	    worker->checked_ms - worker->scanned[depth].ms <
		policy_scan_period_ms(depth, &size, f->is_bucket, f->is_leader))
		depth--;
	return depth < SCAN_PINS && needs_pins(worker, f) ? SCAN_PINS : depth;
}

/* Raise *depth if the report is outdated. */
static int probe(struct retention_worker *worker,
    const struct retention_facts *f, enum scan_depth *depth,
    struct tally_errmsg *msg)
{
	const struct manifest *newest = &worker->report.backup;
	uint64_t size = newest->stored_size;
	bool is_unchanged = true;
	int err = 0;

	if (worker->report.has_backup)
		err = object_stat(
		    worker->repo->objects, manifest_name(newest).s, &size, msg);
	if (!err && f->has_archive)
		err = timeline_is_unchanged(
		    worker->repo, &worker->own.timeline, &is_unchanged, msg);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	/* Whatever has deleted a backup may have deleted chunks too. */
	if (err || size != newest->stored_size)
		*depth = SCAN_CHUNKS;
	else if (!is_unchanged)
		*depth = SCAN_PINS;
	return 0;
}

static void forget_contents(
    struct retention_worker *worker, const struct retention_facts *f)
{
	/* No listing shows this size, so the manifest is read again. */
	for (size_t i = 0; i < worker->catalog.count; i++)
		if (!worker->catalog.items[i].is_file)
			worker->catalog.items[i].stored_size = UINT64_MAX;
	layer_cache_fini(&worker->own.cache.layers);
	for (struct superseded *s = worker->others.items;
	     s != worker->others.items + worker->others.count; s++) {
		layer_cache_fini(&s->inventory.cache.layers);
		if (!s->summary.is_readable && f->reason == PASS_REQUESTED)
			inventory_fini(&s->inventory);
	}
}

/* Take this pass to a greater depth. */
static int scan(struct retention_worker *worker,
    const struct retention_facts *f, enum scan_depth depth,
    struct tally_errmsg *msg)
{
	int err = depth == SCAN_PROBE ? probe(worker, f, &depth, msg) : 0;
	enum chunk_evidence evidence = CHUNKS_ASSUME;

	if (depth >= SCAN_CHUNKS) /* one listing per pass is enough */
		evidence =
		    worker->depth < SCAN_CHUNKS ? CHUNKS_LIST : CHUNKS_REQUEST;
	if (depth == SCAN_CONTENTS)
		forget_contents(worker, f);
	if (depth >= SCAN_PINS)
		err = observe(worker, f, true, evidence, msg);
	if (err)
		return err;
	worker->depth = depth;
	for (enum scan_depth d = SCAN_NONE; d <= depth; d++) {
		worker->scanned[d].ms = worker->checked_ms;
		worker->scanned[d].revision = f->revision;
	}
	return 0;
}

/* --- a pass */

int retention_check(struct retention_worker *worker,
    const struct retention_facts *f, struct tally_errmsg *msg)
{
	int err;

	worker->checked_ms = repo_now_ms(worker->repo);
	if (!worker->has_begun && f->has_archive &&
	    !store_begin_read(worker->origin.store, &worker->cut))
		worker->cut_ns = f->time.ns;
	worker->has_begun = true;
	worker->depth = SCAN_NONE;
	err = find_timeline(worker, msg);
	if (!err)
		err = scan(worker, f, depth_due(worker, f), msg);
	worker->inventory_ms = repo_now_ms(worker->repo) - worker->checked_ms;
	if (!err && worker->depth < SCAN_CONTENTS && should_delete(worker, f))
		err = scan(worker, f, SCAN_CONTENTS, msg);
	/* The window grows with time alone. */
	if (!err && worker->depth < SCAN_PINS && f->has_archive) {
		*worker->report.short_window.text = '\0';
		report_window(worker, f);
	}
	worker->is_complete = worker->is_sweeping = false;
	if (err)
		end_cut(worker);
	return err;
}

static tally_msec period_ms(
    const struct retention_worker *worker, const struct retention_facts *f)
{
	const struct repo_limits *l = &f->limits;
	const tally_msec bounds[] = {l->backup_max_age_ns / NS_PER_MS / 4,
	    f->has_archive ? l->archive_max_age_ns / NS_PER_MS / 4 : 0,
	    f->has_archive ? l->base_every_ns / NS_PER_MS : 0,
	    f->has_archive ? (tally_msec)(l->archive_max_bytes / BYTES_PER_MS)
			   : 0};
	tally_msec ms =
	    f->has_archive && !worker->report.is_sound ? PASS_MIN_MS : PASS_MS;

	for (size_t i = 0; i < sizeof(bounds) / sizeof(*bounds); i++)
		if (bounds[i])
			ms = MIN(ms, bounds[i]);
	return MAX(MAX(ms, PASS_MIN_MS),
	    MIN(PASS_COST_FACTOR * worker->inventory_ms, PASS_MAX_MS));
}

/* Scan again if the last step has changed something. */
static int settle(struct retention_worker *worker,
    const struct retention_facts *f, enum chunk_evidence evidence,
    bool *has_changed, struct tally_errmsg *msg)
{
	const bool is_outdated = worker->has_changed;

	*has_changed |= is_outdated;
	worker->has_changed = false;
	return is_outdated ? observe(worker, f, false, evidence, msg) : 0;
}

static int tidy(struct retention_worker *worker,
    const struct retention_facts *f, bool *has_changed,
    struct tally_errmsg *msg)
{
	const bool may_delete = worker->depth == SCAN_CONTENTS;
	int err = may_delete ? expire(worker, f, msg) : 0;

	if (!err)
		err = settle(worker, f, CHUNKS_ASSUME, has_changed, msg);
	if (!err)
		err = merge(worker, f, msg);
	/* Only a lasting handle can see a lock become stale, and remove it. */
	if (!err)
		(void)!repo_check_idle(
		    worker->repo, &worker->own.timeline.id, NULL);
	/* The leader sweeps them, so they would only accumulate here. */
	if (!may_delete && !f->is_leader && may_sweep(worker, &worker->own))
		inventory_forget_unpinned(&worker->own);
	if (!err && may_delete && may_sweep(worker, &worker->own))
		err = sweep(worker, f, &worker->own, msg);
	for (struct superseded *s = worker->others.items;
	     !err && s != worker->others.items + worker->others.count; s++)
		if (may_delete && !s->is_divergent &&
		    may_sweep(worker, &s->inventory))
			err = sweep(worker, f, &s->inventory, msg);
	if (!err && may_delete && may_sweep_plaintext(worker))
		err = sweep_plaintext(worker, f, msg);
	*has_changed |= worker->has_changed;
	worker->has_changed = false;
	return err;
}

int retention_act(struct retention_worker *worker,
    const struct retention_facts *f, tally_msec *out_wait_ms,
    struct tally_errmsg *msg)
{
	struct tally_errmsg why = {""};
	bool has_changed = false;
	int base_err, err;

	if (worker->depth < SCAN_PINS) {
		worker->is_complete = true;
		*out_wait_ms = period_ms(worker, f);
		return 0;
	}
	base_err = f->has_archive ? write_base(worker, f, &why) : 0;
	if (worker->own.range_count)
		end_cut(worker);
	worker->has_changed |= base_err != 0; /* it has reloaded the catalog */
	err = settle(worker, f,
	    worker->depth >= SCAN_CHUNKS ? CHUNKS_LIST : CHUNKS_ASSUME,
	    &has_changed, msg);
	if (!err)
		err = tidy(worker, f, &has_changed, msg);
	if (base_err)
		err = tally_fail(msg, base_err,
		    "cannot write a base snapshot: %s", why.text);
	*out_wait_ms = period_ms(worker, f);
	if (worker->is_waiting)
		*out_wait_ms = MIN(*out_wait_ms, WAITING_MS);
	worker->is_complete = !err && !has_changed && !worker->is_waiting;
	if (err == TALLY_EBUSY) /* another writer holds a lock */
		err = 0;
	if (err)
		*out_wait_ms = MIN(*out_wait_ms,
		    MAX(RETRY_MS, PASS_COST_FACTOR * worker->inventory_ms));
	if (has_changed && !err)
		*out_wait_ms = 0;
	return err;
}
