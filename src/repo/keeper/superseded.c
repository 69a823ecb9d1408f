// SPDX-License-Identifier: Apache-2.0
/* Records the timelines that a cluster has left, and lets them expire. */
#include <config.h>

#include "repo/keeper/superseded.h"

#include <stdlib.h>
#include <xxhash.h>

#include "base/log.h"
#include "base/mem.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/snapshot/snapshot.h"

#define RECORD_FILE "superseded"

enum { RECORD_ITEM_LEN = CRYPT_ID_LEN + 3 * 8 };

void superseded_fini(struct superseded_list *l)
{
	for (size_t i = 0; i < l->count; i++)
		survey_fini(&l->items[i].survey);
	free(l->items);
	*l = (struct superseded_list){.count = 0};
}

/* Find a timeline in l, or else append it. */
static struct superseded *add(
    struct superseded_list *l, const struct timeline_id *id)
{
	for (size_t i = 0; i < l->count; i++)
		if (timeline_id_eq(&l->items[i].summary.id, id))
			return &l->items[i];
	l->items = tally_realloc(l->items, (l->count + 1) * sizeof(*l->items));
	l->items[l->count] =
	    (struct superseded){.summary.id = *id, .survey.timeline.id = *id};
	return &l->items[l->count++];
}

/* --- the record. Losing it only begins the retention period again. */

static int get_record(struct repo *r, const struct timeline_id *own,
    struct superseded_list *l, struct tally_errmsg *msg)
{
	struct timeline_id id = *own;
	struct tally_buf raw = tally_buf(FRAME_RAW_MAX);
	int err;

	err = repo_get(r, own, repo_name(own, RECORD_FILE).s, &raw, msg);
	for (struct tally_reader in = tally_reader(raw.p, raw.len);
	     !err && in.left >= RECORD_ITEM_LEN;) {
		struct superseded *s;

		memcpy(id.key, in.p, CRYPT_ID_LEN);
		(void)rd_bytes(&in, CRYPT_ID_LEN);
		if (timeline_id_eq(&id, own))
			break;
		s = add(l, &id);
		s->since_ns = (tally_nsec)rd_le64(&in);
		s->last_segment = rd_le64(&in);
		s->mark_hash = rd_le64(&in);
	}
	tally_buf_fini(&raw);
	return err == TALLY_ENOTFOUND || repo_is_untrusted(err) ? 0 : err;
}

static bool is_empty(const struct superseded *s)
{
	return !s->survey.bytes && !s->summary.backups && !s->summary.bases;
}

static int put_record(struct repo *r, const struct timeline_id *own,
    const struct superseded_list *l, struct tally_errmsg *msg)
{
	struct tally_buf raw = tally_buf(FRAME_RAW_MAX);
	int err;

	for (const struct superseded *s = l->items; s != l->items + l->count;
	     s++) {
		if (is_empty(s))
			continue;
		tally_buf_put(&raw, s->summary.id.key, CRYPT_ID_LEN);
		tally_buf_le64(&raw, (uint64_t)s->since_ns);
		tally_buf_le64(&raw, s->last_segment);
		tally_buf_le64(&raw, s->mark_hash);
	}
	err = repo_buf_error(&raw, msg);
	if (!err)
		err = repo_put(r, own, repo_name(own, RECORD_FILE).s,
		    tally_buf_bytes(&raw), msg);
	tally_buf_fini(&raw);
	return err;
}

/* Update the record of s if it is new, or if the timeline has advanced. */
static int observe(struct repo *r, struct superseded *s, tally_nsec now_ns,
    bool *is_unsaved, struct tally_errmsg *msg)
{
	const struct timeline_id *id = &s->summary.id;
	uint64_t last_segment, mark_hash = s->mark_hash;
	int err = timeline_peek_end(r, id, &last_segment, msg);

	if (!err &&
	    !(err = repo_fetch(r, repo_name(id, "mark").s, &r->stored, msg)))
		mark_hash = XXH3_64bits(r->stored.p, r->stored.len);
	if (err && err != TALLY_ENOTFOUND && err != TALLY_ECORRUPT)
		return err;
	if (s->since_ns && last_segment <= s->last_segment &&
	    mark_hash == s->mark_hash)
		return 0;
	s->since_ns = now_ns;
	s->last_segment = last_segment;
	s->mark_hash = mark_hash;
	*is_unsaved = true;
	return 0;
}

int superseded_load(struct repo *r, const struct catalog *c,
    const struct timeline_id *own, tally_nsec now_ns, struct superseded_list *l,
    struct tally_errmsg *msg)
{
	struct superseded_list old = *l;
	struct timeline_summary *found;
	const size_t count = catalog_timelines(c, own->cluster, &found);
	int err;

	*l = (struct superseded_list){.count = 0};
	err = get_record(r, own, l, msg);
	for (size_t i = 0; i < count; i++)
		if (!timeline_id_eq(&found[i].id, own))
			add(l, &found[i].id)->summary = found[i];
	free(found);
	for (struct superseded *s = l->items; !err && s != l->items + l->count;
	     s++) {
		struct survey *cache = &add(&old, &s->summary.id)->survey;

		s->survey = *cache;
		*cache = (struct survey){.range_count = 0};
		err = observe(r, s, now_ns, &l->is_unsaved, msg);
	}
	superseded_fini(&old);
	return err;
}

int superseded_survey(struct repo *r, struct catalog *c,
    const struct repo_origin *origin, struct superseded_list *l,
    struct tally_errmsg *msg)
{
	int err = 0;

	for (struct superseded *s = l->items; !err && s != l->items + l->count;
	     s++) {
		s->was_ours = (s->summary.is_readable &&
				  s->summary.branch == r->opts.branch) ||
			      snapshot_has_receipt(origin, &s->summary.id);
		if (s->summary.is_readable) {
			err = survey_run(r, c, &s->survey, msg);
			s->is_rival = timeline_is_rival(&s->survey.timeline, c,
			    s->summary.branch, r->opts.branch);
		} else {
			survey_fini(&s->survey);
			err = repo_purge_timeline(
			    r, c, &s->summary.id, true, &s->survey.bytes, msg);
		}
		l->is_unsaved |= is_empty(s);
	}
	return err;
}

/* --- expiry */

static int delete_archive(struct repo *r, const struct catalog *c,
    const struct timeline_id *id, struct tally_errmsg *msg)
{
	int err = 0;

	for (size_t i = 0; !err && i < c->count; i++)
		if (c->items[i].is_base &&
		    timeline_id_eq(&c->items[i].timeline, id))
			err = manifest_delete(r, &c->items[i], msg);
	return err ? err : repo_purge_journal(r, id, msg);
}

/* Report whether the archive of s has expired, which its backups must wait for
 * too. Without an archive there is nothing to wait for, unless s is known to be
 * of another branch: the delay then lets its writer contest ours. */
static bool archive_has_expired(const struct repo *r,
    const struct superseded *s, const struct repo_limits *limits,
    struct repo_time now)
{
	if (!s->summary.bases && !s->last_segment && !s->mark_hash &&
	    (!s->summary.is_readable || s->summary.branch == r->opts.branch))
		return true;
	return policy_is_older(s->since_ns, limits->archive_max_age_ns, now);
}

int superseded_expire(struct repo *r, const struct catalog *c,
    const struct timeline_id *own, const struct repo_limits *limits,
    struct repo_time now, struct superseded_list *l, bool *has_changed,
    struct tally_errmsg *msg)
{
	int err = l->is_unsaved ? put_record(r, own, l, msg) : 0;
	uint64_t bytes;

	if (err == TALLY_EFULL) /* must not prevent the deletions */
		err = 0;
	for (struct superseded *s = l->items; !err && s != l->items + l->count;
	     s++) {
		const struct timeline_id *id = &s->summary.id;

		if (s->is_rival || !s->was_ours || is_empty(s) ||
		    !archive_has_expired(r, s, limits, now))
			continue;
		if (policy_backups_are_replaced(c, id, own, limits, now)) {
			err = repo_purge_timeline(r, c, id, false, &bytes, msg);
			s->summary.is_readable = false; /* nothing to sweep */
			if (!err)
				tally_log(TALLY_LOG_INFO,
				    "deleted a superseded timeline",
				    F_STR("timeline", timeline_name(id).s),
				    F_U64("bytes", bytes), F_END);
		} else if (s->summary.bases) {
			err = delete_archive(r, c, id, msg);
		} else {
			continue;
		}
		*has_changed |= !err;
	}
	return err;
}
