// SPDX-License-Identifier: Apache-2.0
/* Loads the segments of a timeline, and finds its ranges and revisions. */
#include <config.h>

#include "repo/journal/segment_priv.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"

/* How often a walk may lose the same revision to a merge. */
enum { RELOADS_MAX = SEGMENT_LEVELS };
/* For which a node may still take a backup before it learns of a new branch. */
enum { BRANCH_DELAY_S = 60 };

void timeline_fini(struct timeline *t)
{
	for (size_t i = 0; i < t->count; i++)
		segment_fini(&t->segments[i]);
	free(t->segments);
	*t = (struct timeline){.id = t->id};
}

static int compare_segments(const void *a, const void *b)
{
	const struct segment *x = a, *y = b;

	return x->first != y->first
		   ? (x->first > y->first) - (x->first < y->first)
		   : (int)x->level - (int)y->level;
}

static struct segment *lookup(
    const struct timeline *t, const struct segment *name)
{
	return t->count ? bsearch(name, t->segments, t->count, sizeof(*name),
			      compare_segments)
			: NULL;
}

static void append(struct timeline *t, const struct segment *s)
{
	const size_t i = t->count++;

	if (!(i & (i - 1)))
		t->segments =
		    tally_realloc(t->segments, (i ? 2 * i : 1) * sizeof(*s));
	t->segments[i] = *s;
}

static void sort(struct timeline *t)
{
	if (t->count)
		qsort(t->segments, t->count, sizeof(*t->segments),
		    compare_segments);
	for (size_t i = 0; i < t->count; i++)
		t->segments[i].reach =
		    MAX(t->segments[i].last, i ? t->segments[i - 1].reach : 0);
}

/* Return the number of segments that begin at or before revision. */
static size_t count_until(const struct timeline *t, uint64_t revision)
{
	size_t low = 0, high = t->count;

	while (low < high) {
		const size_t middle = low + (high - low) / 2;

		if (t->segments[middle].first <= revision)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

const struct segment *timeline_find(
    const struct timeline *t, uint64_t revision, tally_nsec clock_ns)
{
	const struct segment *best = NULL;

	for (size_t i = count_until(t, revision);
	     i-- > 0 && t->segments[i].reach >= revision;) {
		const struct segment *s = &t->segments[i];

		if (s->is_corrupt || s->last < revision)
			continue;
		/* It continues another history. A clock of 0 is unknown. */
		if (s->first == revision && clock_ns && s->previous_clock_ns &&
		    s->previous_clock_ns != clock_ns)
			continue;
		if (!best || s->last > best->last)
			best = s;
	}
	return best;
}

/* --- loading */

struct loading {
	struct repo *repo;
	struct timeline *cache;
	struct timeline found;
	struct tally_errmsg *msg;
};

static int skip_frame(struct tally_bytes raw, bool is_last, void *arg)
{
	(void)raw;
	(void)is_last;
	(void)arg;
	return 0;
}

/* Read a segment again if it is recorded as corrupt, and set s->is_corrupt if
 * it still is. Otherwise the read withdraws the record. */
static int reread(struct loading *l, struct segment *s)
{
	int err;

	if (!l->repo->corrupt.len ||
	    !repo_is_corrupt(
		l->repo, segment_name(&l->found.id, s->level, s->first).s))
		return 0;
	err = segment_read(l->repo, &l->found.id, s, skip_frame, NULL, l->msg);
	s->is_corrupt = err != 0;
	return err == TALLY_ECORRUPT || err == TALLY_ENOTFOUND ? 0 : err;
}

/* Add a segment if it exists. size is that of the listing, or 0 if unknown. */
static int request(
    struct loading *l, unsigned level, uint64_t first, uint64_t size)
{
	struct segment s = {.level = level, .first = first};
	struct segment *cached = size ? lookup(l->cache, &s) : NULL;
	int err = 0;

	if (cached && cached->last && cached->size == size) {
		s = *cached;
		cached->chunks = (struct tally_buf){.p = NULL};
	} else {
		err = segment_load(l->repo, &l->found.id, &s, l->msg);
	}
	if (err && err != TALLY_ECORRUPT)
		return err == TALLY_ENOTFOUND ? 0 : err;
	s.is_corrupt = err || (size && size != s.size);
	err = s.is_corrupt ? 0 : reread(l, &s);
	append(&l->found, &s);
	return err;
}

static bool parse_name(
    const struct timeline_id *id, const char *name, struct segment *out)
{
	return sscanf(strchr(name, '/'), "/journal/%1u/%16" SCNx64, &out->level,
		   &out->first) == 2 &&
	       out->level < SEGMENT_LEVELS && out->first &&
	       strcmp(segment_name(id, out->level, out->first).s, name) == 0;
}

static int on_segment(const char *name, uint64_t size, void *arg)
{
	struct loading *l = arg;
	struct segment s;

	if (!parse_name(&l->found.id, name, &s))
		return 0;
	return request(l, s.level, s.first, size);
}

struct peek {
	const struct timeline_id *id;
	uint64_t *highest;
};

static int on_peeked(const char *name, uint64_t size, void *arg)
{
	struct peek *p = arg;
	struct segment s;

	(void)size;
	if (parse_name(p->id, name, &s))
		*p->highest = MAX(*p->highest, s.first);
	return 0;
}

int timeline_peek_end(struct repo *r, const struct timeline_id *id,
    uint64_t *out, struct tally_errmsg *msg)
{
	*out = 0;
	return object_list(r->objects, repo_name(id, "journal/").s, NULL,
	    on_peeked, &(struct peek){id, out}, msg);
}

struct comparison {
	const struct timeline *timeline;
	size_t listed, known;
};

static int on_compared(const char *name, uint64_t size, void *arg)
{
	struct comparison *c = arg;
	const struct segment *known;
	struct segment s;

	if (!parse_name(&c->timeline->id, name, &s))
		return 0;
	known = lookup(c->timeline, &s);
	c->listed++;
	c->known += known && (known->is_corrupt || known->size == size);
	return 0;
}

int timeline_is_unchanged(struct repo *r, const struct timeline *t, bool *out,
    struct tally_errmsg *msg)
{
	struct comparison c = {.timeline = t};
	const int err = object_list(r->objects, repo_name(&t->id, "journal/").s,
	    NULL, on_compared, &c, msg);

	*out = c.listed == t->count && c.known == t->count;
	return err;
}

static bool is_covered(const struct timeline *t, uint64_t revision)
{
	const size_t n = count_until(t, revision);

	return n && (t->segments[n - 1].reach >= revision ||
			t->segments[n - 1].first == revision);
}

/* Request what may begin at a revision that the listing does not cover, and
 * whatever follows it. */
static int probe(struct loading *l, uint64_t revision)
{
	struct timeline *t = &l->found;
	int err = 0;

	while (!err && !is_covered(t, revision)) {
		const size_t before = t->count;

		/* In this order, a concurrent merge cannot hide it. */
		for (unsigned level = 0;
		     !err && level < SEGMENT_LEVELS && t->count == before;
		     level++)
			err = request(l, level, revision, 0);
		if (t->count == before)
			break;
		revision = MAX(t->segments[before].last, revision) + 1;
		sort(t);
	}
	return err;
}

static int probe_ends(struct loading *l, const struct catalog *c)
{
	struct timeline *t = &l->found;
	int err = 0;

	for (size_t i = 0; !err && i < l->cache->count; i++)
		err = probe(l, l->cache->segments[i].first);
	for (size_t i = 0; !err && c && i < c->count; i++)
		if (timeline_has_base(t, &c->items[i]))
			err = probe(l, c->items[i].state.revision + 1);
	for (size_t i = 0; !err && i < t->count; i++)
		if (t->segments[i].last)
			err = probe(l, t->segments[i].last + 1);
	return err;
}

int timeline_load(struct repo *r, const struct catalog *c, struct timeline *t,
    struct tally_errmsg *msg)
{
	struct loading l = {
	    .repo = r, .cache = t, .found.id = t->id, .msg = msg};
	/* The mark is read first, so that it is not ahead of the segments. */
	int err = mark_get(r, &t->id, &l.found.mark, msg);

	if (!err)
		err = object_list(r->objects, repo_name(&t->id, "journal/").s,
		    NULL, on_segment, &l, msg);
	sort(&l.found);
	if (!err)
		err = probe_ends(&l, c);
	timeline_fini(t);
	if (err)
		timeline_fini(&l.found);
	*t = l.found;
	return err;
}

/* --- ranges */

bool timeline_has_base(const struct timeline *t, const struct manifest *m)
{
	return m->is_base && m->is_trusted && m->status == BACKUP_COMPLETE &&
	       timeline_id_eq(&m->timeline, &t->id);
}

uint64_t timeline_end(const struct timeline *t, const struct catalog *c)
{
	uint64_t end = t->mark.revision;

	for (size_t i = 0; i < t->count; i++)
		end = MAX(end, t->segments[i].last);
	for (size_t i = 0; i < c->count; i++)
		if (c->items[i].is_base &&
		    timeline_id_eq(&c->items[i].timeline, &t->id))
			end = MAX(end, c->items[i].state.revision);
	/* The name of an unreadable segment counts only if it is the next. */
	return end + is_covered(t, end + 1);
}

tally_nsec timeline_written_ns(
    const struct timeline *t, const struct catalog *c)
{
	tally_nsec ns = t->mark.time_ns;

	for (size_t i = 0; i < t->count; i++)
		ns = MAX(ns, t->segments[i].time_ns);
	for (const struct manifest *m = c->items; m != c->items + c->count; m++)
		if (timeline_id_eq(&m->timeline, &t->id))
			ns = MAX(ns, m->created_ns -
					 (tally_nsec)BRANCH_DELAY_S * NS_PER_S);
	return ns;
}

bool timeline_is_divergent(const struct timeline *t, const struct catalog *c,
    uint32_t branch, uint32_t live)
{
	return branch > live || (branch < live && timeline_written_ns(t, c) >=
						      branch_start_ns(live));
}

static int compare_ranges(const void *a, const void *b)
{
	const struct timeline_range *x = a, *y = b;

	return x->first != y->first
		   ? (x->first > y->first) - (x->first < y->first)
		   : (x->first_ns > y->first_ns) - (x->first_ns < y->first_ns);
}

static void extend(const struct timeline *t, struct timeline_range *range)
{
	const struct segment *s;

	for (tally_nsec clock_ns = 0;
	     (s = timeline_find(t, range->last + 1, clock_ns));
	     clock_ns = s->clock_ns) {
		range->last = s->last;
		range->last_ns = MAX(range->last_ns, s->time_ns);
		range->clock_ns = s->clock_ns;
		range->segments++;
		range->bytes += s->size;
	}
	if (t->mark.revision == range->last)
		range->last_ns = MAX(range->last_ns, t->mark.time_ns);
}

static struct timeline_range range_of_base(const struct manifest *m)
{
	return (struct timeline_range){.first = m->state.revision,
	    .last = m->state.revision,
	    .first_ns = m->created_ns,
	    .last_ns = m->created_ns,
	    .clock_ns = m->state.clock_ns,
	    .bases = 1,
	    .bytes = m->page_bytes};
}

size_t timeline_ranges(const struct timeline *t, const struct catalog *c,
    struct timeline_range **out)
{
	struct timeline_range *r = *out =
	    tally_alloc((c->count + 1) * sizeof(*r));
	size_t bases = 0, n = 0;

	for (const struct manifest *m = c->items; m != c->items + c->count; m++)
		if (timeline_has_base(t, m))
			r[bases++] = range_of_base(m);
	qsort(r, bases, sizeof(*r), compare_ranges);
	for (size_t i = 0; i < bases; i++) {
		if (n && r[i].first <= r[n - 1].last) {
			r[n - 1].last_ns = MAX(r[n - 1].last_ns, r[i].last_ns);
			r[n - 1].bases++;
			r[n - 1].bytes += r[i].bytes;
		} else {
			r[n] = r[i];
			extend(t, &r[n++]);
		}
	}
	return n;
}

/* --- walking */

enum { WALK_DONE = INT_MAX };

struct walk {
	uint64_t next, last;
	uint64_t expected; /* within the segment */
	timeline_revision_fn fn;
	void *arg;
	int stop; /* the result of fn */
};

static int walk_frame(struct tally_bytes raw, bool is_last, void *arg)
{
	struct tally_reader in = tally_reader(raw.p, raw.len);
	struct walk *w = arg;

	while (in.left) {
		struct journal_revision r;

		if (journal_next_revision(&in, &r) || r.revision != w->expected)
			return TALLY_ECORRUPT;
		r.is_partial = !is_last && !in.left;
		w->expected += !r.is_partial;
		if (r.revision < w->next)
			continue;
		/* A replay neither omits nor repeats a revision. */
		tally_assert(r.revision == w->next);
		w->stop = w->fn(&r, w->arg);
		w->next = w->expected;
		if (w->stop || (w->next > w->last && (in.left || !is_last)))
			return WALK_DONE;
	}
	return 0;
}

int timeline_walk(struct repo *r, struct timeline *t, uint64_t first,
    uint64_t last, timeline_revision_fn fn, void *arg, struct tally_errmsg *msg)
{
	struct walk w = {.next = first, .last = last, .fn = fn, .arg = arg};
	tally_nsec clock_ns = 0;
	int err = 0, reloads = 0;

	while (!err && w.next <= last) {
		const struct segment *s = timeline_find(t, w.next, clock_ns);
		struct tally_errmsg why = {""};

		w.expected = s ? s->first : 0;
		err = s ? segment_read(r, &t->id, s, walk_frame, &w, &why)
			: TALLY_ENOTFOUND;
		if (err == TALLY_ENOTFOUND && reloads++ < RELOADS_MAX) {
			err = timeline_load(r, NULL, t, msg);
		} else if (err == TALLY_ENOTFOUND) {
			err = tally_fail(msg, TALLY_ECORRUPT,
			    "the segment with revision %" PRIu64
			    " is missing or corrupt in %s",
			    w.next, repo_name(&t->id, "journal/").s);
		} else if (*why.text && err < 0) {
			(void)tally_fail(msg, err, "%s", why.text);
		} else if (err < 0 || (!err && w.expected != s->last + 1)) {
			err = tally_fail(msg, TALLY_ECORRUPT,
			    "%s is corrupt: it has an invalid revision",
			    segment_name(&t->id, s->level, s->first).s);
		} else {
			clock_ns = s->clock_ns;
			reloads = 0;
		}
	}
	return err == WALK_DONE ? w.stop : err;
}
