// SPDX-License-Identifier: Apache-2.0
/* When bases and marks are due, what has expired,
 * and which segments to merge. */
#include <config.h>

#include "repo/retention/policy.h"

#include <inttypes.h>
#include <sys/param.h>

#include "repo/object_priv.h"

enum {
	BASE_JOURNAL_BYTES = 64 << 20, /* justify a new base */
	/* Reading an object costs about as much as replaying this
	 * many bytes. */
	SEGMENT_COST_MIN = 16 << 10,
	INCOMPLETE_BASE_S = 3600,
	MERGE_RAW_MAX = 256 << 10, /* of each part */
	/* Marks follow a change closely for this long, and are then rare enough
	 * for ten uploads an hour. */
	MARK_RECENT_S = 45,
	MARK_IDLE_S = 360,
};

enum { DAY_S = 86400, DAYS_MAX = INT64_MAX / NS_PER_S / DAY_S + 1 };

/* Report whether something has reached max_age_ns, unless that is 0. */
static bool policy_is_older(
    tally_nsec time_ns, tally_nsec max_age_ns, struct repo_time now)
{
	return max_age_ns && now.is_confirmed &&
	       time_ns <= now.ns - now.lag_ns - max_age_ns;
}

static bool is_own_backup(const struct manifest *m, const uint8_t *cluster)
{
	return !m->is_base && !m->is_file && manifest_is_of(m, cluster);
}

/* Report whether other is a complete backup with m's scope and branch. */
static bool can_replace(const struct manifest *other, const struct manifest *m)
{
	return is_own_backup(other, m->timeline.cluster) &&
	       other->status == BACKUP_COMPLETE && other->branch == m->branch &&
	       strcmp(other->tenant, m->tenant) == 0;
}

/* A manifest that cannot be read has only the time in its ID. */
static tally_nsec created_ns(const struct manifest *m)
{
	return m->is_trusted ? m->created_ns : backup_id_time(m->id);
}

/* Return the day in UTC, counted from the epoch. The ID would not do: it stays
 * in the future after a clock has been ahead. */
static size_t day_of(const struct manifest *m)
{
	return (size_t)(MAX(created_ns(m), 0) / NS_PER_S / DAY_S);
}

/* Add m's day to a bitmap, and report whether it was new. */
static bool add_day(uint8_t *days, const struct manifest *m)
{
	uint8_t *byte = &days[day_of(m) / NBBY];
	const uint8_t before = *byte;

	*byte = (uint8_t)(before | 1U << day_of(m) % NBBY);
	return *byte != before;
}

/* Report whether m is the first backup of one of the latest `days` days.
 *
 * Days rank in the order in which they got a backup, so a wrong date takes one
 * place, and passes like any other. A corrupt backup retains its place, or else
 * the loss of its day would raise no alarm. */
static bool begins_recent_day(
    const struct catalog *c, const struct manifest *m, size_t days)
{
	uint8_t seen[howmany(DAYS_MAX, NBBY)] = {0};
	const struct manifest *other;
	size_t later_days = 0;

	for (other = c->items; other != m; other++)
		if (can_replace(other, m))
			(void)add_day(seen, other);
	if (!add_day(seen, m))
		return false;
	for (other = m + 1; other != c->items + c->count; other++)
		if (can_replace(other, m) && add_day(seen, other))
			later_days++;
	return later_days < days;
}

bool policy_backup_is_expired(const struct catalog *c, size_t i,
    const uint8_t *cluster, const struct repo_limits *limits,
    struct repo_time now)
{
	const struct manifest *m = &c->items[i];
	size_t newer = 0;

	if (!is_own_backup(m, cluster))
		return false;
	while (++i < c->count)
		newer += can_replace(&c->items[i], m);
	if (!newer)
		return false;
	if (policy_is_older(m->created_ns, limits->backup_max_age_ns, now))
		return true;
	return limits->keep && newer >= limits->keep &&
	       !begins_recent_day(c, m, limits->keep);
}

bool policy_plain_backup_is_expired(const struct catalog *c, size_t i,
    const struct timeline_id *own, const struct repo_limits *limits,
    struct repo_time now)
{
	const struct manifest *m = &c->items[i];
	uint8_t seen[howmany(DAYS_MAX, NBBY)] = {0};
	size_t newer = 0, later_days = 0;

	if (m->is_base || m->is_file)
		return false;
	(void)add_day(seen, m);
	while (++i < c->count) {
		const struct manifest *other = &c->items[i];

		if (!is_own_backup(other, own->cluster) ||
		    !timeline_id_eq(&other->timeline, own) ||
		    other->status != BACKUP_COMPLETE || *other->tenant)
			continue;
		newer++;
		later_days += add_day(seen, other);
	}
	if (!newer)
		return false;
	if (policy_is_older(created_ns(m), limits->backup_max_age_ns, now))
		return true;
	return limits->keep && later_days >= limits->keep;
}

const struct manifest *policy_oldest_base(const struct catalog *c,
    const struct timeline_inventory *s, const struct repo_limits *limits,
    struct repo_time now, bool *out_is_cut)
{
	const uint64_t max_bytes = limits->archive_max_bytes;
	const struct manifest *later = NULL;

	*out_is_cut = false;
	for (size_t i = c->count; i-- > 0;) {
		const struct manifest *m = &c->items[i];
		const bool is_intact = timeline_has_base(&s->timeline, m);

		if (!m->is_base ||
		    !timeline_id_eq(&m->timeline, &s->timeline.id))
			continue;
		if (max_bytes && m->archive_bytes > max_bytes &&
		    (later || is_intact)) {
			*out_is_cut = true;
			return later ? later : m;
		}
		if (is_intact && policy_is_older(m->created_ns,
				     limits->archive_max_age_ns, now))
			return m;
		if (is_intact)
			later = m;
	}
	return NULL;
}

const struct manifest *policy_newest_base(
    const struct catalog *c, const struct timeline *t)
{
	const struct manifest *newest = NULL;

	for (size_t i = 0; i < c->count; i++)
		if (timeline_has_base(t, &c->items[i]) &&
		    (!newest ||
			c->items[i].state.revision >= newest->state.revision))
			newest = &c->items[i];
	return newest;
}

bool policy_base_is_due(const struct catalog *c,
    const struct timeline_inventory *s, const struct repo_limits *limits,
    uint64_t revision, tally_nsec now_ns)
{
	const struct timeline *t = &s->timeline;
	const struct manifest *base = policy_newest_base(c, t);
	/* Retention deletes whole bases, so a size limit needs several. */
	const uint64_t quarter = limits->archive_max_bytes / 4;
	uint64_t cost = 0, bytes = 0;

	/* The cluster may have got its chunks back, which takes no revision. */
	if (base && base->lost_chunks &&
	    (now_ns - base->created_ns) / NS_PER_S >= INCOMPLETE_BASE_S)
		return true;
	if (!base || revision <= base->state.revision)
		return !base;
	for (const struct segment *g = t->segments; g != t->segments + t->count;
	     g++) {
		if (g->last <= base->state.revision)
			continue;
		cost += MAX(g->size, SEGMENT_COST_MIN);
		bytes += g->size;
		for (size_t i = 0; i < chunk_refs_count(&g->chunks); i++)
			bytes += chunk_refs_at(&g->chunks, i)->size;
	}
	return cost >= MAX(BASE_JOURNAL_BYTES, base->page_bytes) ||
	       (quarter && bytes >= MAX(quarter, base->page_bytes)) ||
	       imaxabs(now_ns - base->created_ns) >= limits->base_every_ns;
}

/* Report whether a base lies after revision low and before high. */
static bool has_base_between(const struct catalog *c, const struct timeline *t,
    uint64_t low, uint64_t high)
{
	for (size_t i = 0; i < c->count; i++)
		if (timeline_has_base(t, &c->items[i]) &&
		    c->items[i].state.revision > low &&
		    c->items[i].state.revision < high)
			return true;
	return false;
}

static bool is_successor(const struct segment *s, const struct segment *before)
{
	if (s->first != before->last + 1)
		return false;
	/* The clock, if it is known, distinguishes two histories. */
	return !s->previous_clock_ns ||
	       s->previous_clock_ns == before->clock_ns;
}

bool policy_find_merge(const struct catalog *c, const struct timeline *t,
    size_t *from, const struct segment *out[MERGE_SEGMENTS])
{
	size_t n = 0;

	while (*from + 1 < t->count) {
		const struct segment *s = &t->segments[(*from)++];

		if (n &&
		    (s->level != out[0]->level ||
			!is_successor(s, out[n - 1]) ||
			has_base_between(c, t, out[0]->first - 1, s->last)))
			n = 0;
		if (s->is_corrupt || s->frames != 1 ||
		    s->raw_bytes > MERGE_RAW_MAX ||
		    s->level + 1 == SEGMENT_LEVELS)
			n = 0;
		else
			out[n++] = s;
		if (n == MERGE_SEGMENTS)
			return true;
	}
	return false;
}

tally_nsec policy_mark_due_ns(tally_nsec changed_ns, tally_nsec marked_ns)
{
	const tally_nsec idle_ns = MAX(marked_ns - changed_ns, 0);

	return changed_ns + idle_ns +
	       (idle_ns / NS_PER_S < MARK_RECENT_S
		       ? MAX(idle_ns / 4, NS_PER_S)
		       : (tally_nsec)MARK_IDLE_S * NS_PER_S);
}

/* --- Scans
 *
 * Three idle nodes may download 50 MB and send 10,000 requests a day. Marks
 * take 1,500 requests, and blobs in a bucket 1,500 and 11 MB. The leader's
 * shares of the rest are below. */

enum {
	DAY_MS = 86400000,
	PROBE_BYTES_PER_DAY = 12000000,
	PROBES_PER_DAY = 1440, /* of two requests */
	PINS_BYTES_PER_DAY = 3000000,
	PINS_REQUESTS_PER_DAY = 768,
	CHUNKS_BYTES_PER_DAY = 5000000,
	CONTENTS_BYTES_PER_DAY = 8000000, /* in a directory */
	FOLLOWER_DIVISOR = 8,             /* of those shares */

	LISTED_BYTES = 350, /* per object, in the response to a listing */
	PINS_REQUESTS = 32, /* most are for names that may have been omitted */
	CHEAP_BYTES = 1000000,
};

static tally_msec time_to_afford(uint64_t price, uint64_t per_day)
{
	return (tally_msec)((double)price * DAY_MS / (double)per_day);
}

static tally_msec leader_period_ms(
    enum scan_depth depth, const struct scan_size *s)
{
	/* A backup has a digest beside its manifest. */
	const uint64_t pins = 2 * s->manifests + s->segments;
	const tally_msec pins_ms =
	    MAX(time_to_afford(pins * LISTED_BYTES, PINS_BYTES_PER_DAY),
		time_to_afford(
		    PINS_REQUESTS + s->extra_requests, PINS_REQUESTS_PER_DAY));

	if (depth == SCAN_PROBE)
		return MAX(time_to_afford(1, PROBES_PER_DAY),
		    time_to_afford(
			s->own_segments * LISTED_BYTES, PROBE_BYTES_PER_DAY));
	if (depth == SCAN_PINS)
		return pins_ms;
	return MAX(pins_ms,
	    time_to_afford(s->chunks * LISTED_BYTES, CHUNKS_BYTES_PER_DAY));
}

tally_msec policy_scan_period_ms(enum scan_depth depth,
    const struct scan_size *size, bool is_bucket, bool is_leader)
{
	/* A file can decay without changing its size. A bucket has checksums of
	 * its own. */
	if (depth == SCAN_CONTENTS)
		return is_bucket ? INT64_MAX
				 : time_to_afford(size->content_bytes,
				       CONTENTS_BYTES_PER_DAY);
	/* Listing a directory is free. */
	if (!is_bucket || depth == SCAN_NONE)
		return 0;
	return leader_period_ms(depth, size) *
	       (is_leader ? 1 : FOLLOWER_DIVISOR);
}

bool policy_scan_is_cheap(const struct scan_size *size)
{
	return size->chunks * LISTED_BYTES + size->content_bytes <= CHEAP_BYTES;
}
