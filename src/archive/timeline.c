// SPDX-License-Identifier: Apache-2.0
/* Traversal of an archive: its changes, its ranges and their verification. */
#include <config.h>

#include "archive/timeline.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/mem.h"
#include "wire/blob.h"

/* --- timelines */

struct timelines {
	struct archive archive;
	int (*fn)(const struct archive *timeline, void *arg);
	void *arg;
	size_t count;
};

static int on_cluster_name(const char *name, uint64_t size, void *arg)
{
	struct timelines *t = arg;

	(void)size;
	name += strlen(ARCHIVE_CLUSTERS);
	if (strlen(name) != ARCHIVE_CLUSTER_HEX_LEN)
		return 0;
	memcpy(t->archive.cluster, name, sizeof(t->archive.cluster));
	t->count++;
	return t->fn(&t->archive, t->arg);
}

int archive_each_timeline(const struct archive *a,
    int (*fn)(const struct archive *timeline, void *arg), void *arg,
    struct tally_errmsg *msg)
{
	struct timelines t = {.archive = *a, .fn = fn, .arg = arg};
	struct archive_bases bases;
	int err;

	if (*a->cluster)
		return fn(a, arg);
	err = object_list(
	    a->objects, ARCHIVE_CLUSTERS, NULL, on_cluster_name, &t, msg);
	if (err || t.count)
		return err;
	/* The location may be the directory of one timeline. */
	err = archive_list_bases(a, &bases, msg);
	free(bases.items);
	if (!err && !bases.count)
		err = tally_fail(msg, TALLY_ENOTFOUND,
		    "there is no archive at this location");
	return err ? err : fn(a, arg);
}

static int on_any_timeline(const struct archive *timeline, void *arg)
{
	(void)timeline;
	(void)arg;
	return ARCHIVE_STOP;
}

bool archive_exists(struct object_store *objects)
{
	return archive_each_timeline(&(struct archive){.objects = objects},
		   on_any_timeline, NULL, NULL) == ARCHIVE_STOP;
}

/* --- walking */

struct walk {
	struct archive_visitor *visitor;
	struct archive_name name;
	struct archive_header header;
	uint64_t next; /* the expected revision */
	bool has_begun;
	struct tally_errmsg *msg;
};

static int walk_invalid(struct walk *w)
{
	return tally_fail(w->msg, TALLY_ECORRUPT,
	    "archive object %s does not contain the expected revision %" PRIu64,
	    w->name.s, w->next);
}

static int on_frame(struct tally_bytes raw, void *arg)
{
	struct tally_reader in = tally_reader(raw.p, raw.len);
	struct walk *w = arg;
	int err = 0;

	while (!err && in.left) {
		struct journal_revision r;

		if (journal_next_revision(&in, &r) || r.revision != w->next)
			return walk_invalid(w);
		w->has_begun = true;
		if (w->header.kind == ARCHIVE_SEGMENT) {
			r.is_partial = w->header.has_more_frames;
			w->next += !r.is_partial;
		}
		err = w->visitor->on_revision(&r, w->visitor->arg);
	}
	return err;
}

int archive_walk_base(const struct archive *a, const struct archive_base *b,
    struct archive_visitor *v, struct tally_errmsg *msg)
{
	struct walk w = {.visitor = v,
	    .name = archive_base_name(a, b),
	    .next = b->revision,
	    .msg = msg};
	int err = archive_get(
	    a, w.name.s, ARCHIVE_BASE, &w.header, on_frame, &w, msg);

	return !err && !w.has_begun ? walk_invalid(&w) : err;
}

int archive_get_mark(const struct archive *a, struct archive_header *out,
    struct tally_errmsg *msg)
{
	int err = archive_get(
	    a, archive_name(a, "mark").s, ARCHIVE_MARK, out, NULL, NULL, msg);

	if (err != TALLY_ENOTFOUND)
		return err;
	*out = (struct archive_header){0};
	return 0;
}

static int on_any_segment(uint64_t first, uint64_t bytes, void *arg)
{
	(void)bytes;
	*(uint64_t *)arg = first;
	return ARCHIVE_STOP;
}

/* Segment w->next was not found. Return ARCHIVE_STOP if the journal ends there,
 * or 0 if the segment may have appeared meanwhile. */
static int walk_check_end(
    const struct archive *a, struct walk *w, bool is_retry)
{
	struct archive_header mark;
	uint64_t later = 0;
	int err = archive_get_mark(a, &mark, w->msg);

	if (!err)
		err = archive_list_segments(
		    a, w->next, on_any_segment, &later, w->msg);
	if (err < 0)
		return err;
	if (!err && mark.last < w->next)
		return ARCHIVE_STOP;
	return is_retry
		   ? tally_fail(w->msg, TALLY_ECORRUPT,
			 "archive object %s (revision %" PRIu64 ") is missing",
			 w->name.s, w->next)
		   : 0;
}

int archive_walk(const struct archive *a, uint64_t first,
    struct archive_visitor *v, struct tally_errmsg *msg)
{
	struct walk w = {.visitor = v, .next = first, .msg = msg};
	bool is_retry = false;

	for (;;) {
		int err;

		first = w.next;
		w.name = archive_segment_name(a, first);
		w.header.kind = ARCHIVE_CLUSTER; /* not read yet */
		err = archive_get(
		    a, w.name.s, ARCHIVE_SEGMENT, &w.header, on_frame, &w, msg);
		if (err == TALLY_ENOTFOUND &&
		    w.header.kind == ARCHIVE_CLUSTER) {
			err = walk_check_end(a, &w, is_retry);
			if (err)
				return err == ARCHIVE_STOP ? 0 : err;
			is_retry = true;
			continue;
		}
		if (err)
			return err;
		is_retry = false;
		if (w.header.kind == ARCHIVE_GAP)
			w.next = w.header.last + 1;
		if (w.header.first != first || w.next != w.header.last + 1)
			return walk_invalid(&w);
		if (w.header.kind == ARCHIVE_GAP)
			err = v->on_gap(&w.header, v->arg);
		else
			v->segments++;
		if (err)
			return err;
	}
}

int archive_next_effect(const struct journal_revision *r,
    struct tally_reader *effects, struct journal_effect *out,
    struct tally_errmsg *msg)
{
	if (journal_next_effect(effects, out))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "revision %" PRIu64 " in the archive is invalid",
		    r->revision);
	return 0;
}

/* --- changes */

struct changes {
	uint64_t first;
	uint64_t last;
	archive_change_fn fn;
	void *arg;
	int result; /* of fn */
	struct tally_errmsg *msg;
};

static int changes_on_revision(const struct journal_revision *r, void *arg)
{
	struct tally_reader effects = r->effects;
	struct changes *c = arg;

	if (r->revision > c->last)
		return ARCHIVE_STOP;
	while (r->revision >= c->first && effects.left && !c->result) {
		struct journal_effect e;
		int err = archive_next_effect(r, &effects, &e, c->msg);

		if (err)
			return err;
		if (e.kind != JOURNAL_CHUNK && e.kind != JOURNAL_EXTEND)
			c->result =
			    c->fn(&(struct archive_change){.revision = r,
				      .effect = &e},
				c->arg);
	}
	return c->result ? ARCHIVE_STOP : 0;
}

static int changes_on_gap(const struct archive_header *gap, void *arg)
{
	struct changes *c = arg;

	if (gap->first > c->last)
		return ARCHIVE_STOP;
	if (gap->last >= c->first)
		c->result =
		    c->fn(&(struct archive_change){.gap_first = gap->first,
			      .gap_last = gap->last},
			c->arg);
	return c->result ? ARCHIVE_STOP : 0;
}

static int changes_of_timeline(const struct archive *a, void *arg)
{
	struct archive_visitor v = {
	    changes_on_revision, changes_on_gap, arg, 0};
	struct changes *c = arg;
	struct archive_bases bases;
	size_t i = 0;
	int err = archive_list_bases(a, &bases, c->msg);

	while (i + 1 < bases.count && bases.items[i + 1].resume <= c->first)
		i++;
	if (bases.count)
		err = archive_walk(a, bases.items[i].resume, &v, c->msg);
	free(bases.items);
	return err == ARCHIVE_STOP ? c->result : err;
}

/* A timeline and the time at which it begins. */
struct start {
	struct archive archive;
	tally_nsec time_ns;
};

struct starts {
	struct tally_buf array;
	struct tally_errmsg *msg;
};

static int add_start(const struct archive *a, void *arg)
{
	struct starts *s = arg;
	struct archive_bases bases;
	int err = archive_list_bases(a, &bases, s->msg);

	if (bases.count)
		tally_buf_put(&s->array,
		    &(struct start){*a, bases.items[0].time_ns},
		    sizeof(struct start));
	free(bases.items);
	if (!err && s->array.err)
		err = tally_fail(
		    s->msg, s->array.err, "the archive has too many timelines");
	return err;
}

static int compare_starts(const void *a, const void *b)
{
	const struct start *x = a, *y = b;

	return (x->time_ns > y->time_ns) - (x->time_ns < y->time_ns);
}

/* Like archive_each_timeline, oldest first, and only those with a base. */
static int each_timeline_in_order(const struct archive *a,
    int (*fn)(const struct archive *timeline, void *arg), void *arg,
    struct tally_errmsg *msg)
{
	struct starts s = {.msg = msg};
	struct start *items;
	size_t count;
	int err;

	tally_buf_init(&s.array, 1 << 20);
	err = archive_each_timeline(a, add_start, &s, msg);
	items = (void *)s.array.p;
	count = s.array.len / sizeof(*items);
	if (count)
		qsort(items, count, sizeof(*items), compare_starts);
	for (size_t i = 0; !err && i < count; i++)
		err = fn(&items[i].archive, arg);
	tally_buf_fini(&s.array);
	return err;
}

int archive_changes(const struct archive *a, uint64_t first, uint64_t last,
    archive_change_fn fn, void *arg, struct tally_errmsg *msg)
{
	struct changes c = {first, last, fn, arg, 0, msg};

	return each_timeline_in_order(a, changes_of_timeline, &c, msg);
}

/* --- ranges */

struct survey {
	const struct archive *archive;
	archive_range_fn fn;
	void *arg;
	struct tally_errmsg *msg;
	struct archive_header mark;
	struct archive_bases bases;
	size_t base;       /* the first that has not been reported */
	uint64_t previous; /* the last segment seen */
	uint64_t segments; /* since the previous range */
	uint64_t bytes;
};

/* Report the ranges of the bases before revision limit. The journal is complete
 * up to the last segment seen; a base after that is a range of its own. */
static int survey_report(struct survey *s, uint64_t limit)
{
	const struct archive_base *bases = s->bases.items;
	struct archive_header end = {0};
	int err = 0;

	if (s->segments)
		err = archive_get(s->archive,
		    archive_segment_name(s->archive, s->previous).s,
		    ARCHIVE_SEGMENT, &end, NULL, NULL, s->msg);
	while (!err && s->base < s->bases.count &&
	       bases[s->base].revision < limit) {
		const struct archive_base *b = &bases[s->base];
		struct archive_range r = {.first = b->revision,
		    .last = end.last > b->revision ? end.last : b->revision,
		    .first_ns = b->time_ns,
		    .last_ns = end.time_ns,
		    .segments = s->segments,
		    .bytes = s->bytes};

		for (; s->base < s->bases.count && b->revision <= r.last;
		     b++, s->base++) {
			r.bases++;
			r.bytes += b->bytes;
			if (b->time_ns > r.last_ns)
				r.last_ns = b->time_ns;
		}
		if (s->mark.last == r.last && s->mark.time_ns > r.last_ns)
			r.last_ns = s->mark.time_ns;
		memcpy(r.cluster, s->archive->cluster, sizeof(r.cluster));
		s->segments = s->bytes = 0;
		err = s->fn(&r, s->arg);
	}
	s->segments = s->bytes = 0;
	return err;
}

static int survey_on_segment(uint64_t first, uint64_t bytes, void *arg)
{
	struct survey *s = arg;
	struct archive_header gap;
	int err;

	if (bytes != ARCHIVE_HEADER_LEN) {
		s->previous = first;
		s->segments++;
		s->bytes += bytes;
		return 0;
	}
	err = archive_get(s->archive, archive_segment_name(s->archive, first).s,
	    ARCHIVE_SEGMENT, &gap, NULL, NULL, s->msg);
	return err ? err : survey_report(s, gap.last);
}

static int survey_timeline(const struct archive *a, void *arg)
{
	struct survey s = *(struct survey *)arg;
	int err = archive_list_bases(a, &s.bases, s.msg);

	s.archive = a;
	if (!err)
		err = archive_get_mark(a, &s.mark, s.msg);
	if (!err && s.bases.count)
		err = archive_list_segments(
		    a, s.bases.items[0].resume, survey_on_segment, &s, s.msg);
	if (!err)
		err = survey_report(&s, UINT64_MAX);
	free(s.bases.items);
	return err;
}

int archive_ranges(const struct archive *a, archive_range_fn fn, void *arg,
    struct tally_errmsg *msg)
{
	struct survey s = {.fn = fn, .arg = arg, .msg = msg};

	return each_timeline_in_order(a, survey_timeline, &s, msg);
}

/* --- verification */

struct verify {
	const struct archive *archive;
	struct archive_totals *totals;
	uint64_t oldest; /* revision of the first base */
	uint8_t *chunk;
	archive_progress_fn fn;
	void *arg;
	struct tally_errmsg *msg;
};

static void verify_advance(struct verify *v, uint64_t bytes)
{
	v->totals->bytes += bytes;
	if (v->fn)
		v->fn(v->totals, v->arg);
}

/* Check that the chunks exist. Their contents are checked once, afterwards. */
static int verify_on_part(const struct journal_revision *r, void *arg)
{
	struct tally_reader effects = r->effects;
	struct verify *v = arg;
	int err = 0;

	while (!err && effects.left) {
		struct archive_name name;
		struct journal_effect e;
		uint64_t size;

		err = archive_next_effect(r, &effects, &e, v->msg);
		if (err || e.kind != JOURNAL_CHUNK)
			continue;
		name = archive_chunk_name(v->archive, e.key.p);
		err = object_stat(v->archive->objects, name.s, &size, v->msg);
		if (err == TALLY_ENOTFOUND)
			err = tally_fail(v->msg, TALLY_ECORRUPT,
			    "archive object %s (revision %" PRIu64
			    ") is missing",
			    name.s, r->revision);
	}
	verify_advance(v, r->effects.left);
	return err;
}

static int verify_on_revision(const struct journal_revision *r, void *arg)
{
	struct verify *v = arg;

	v->totals->revisions += !r->is_partial;
	return r->revision > v->oldest ? verify_on_part(r, v) : 0;
}

static int verify_on_gap(const struct archive_header *gap, void *arg)
{
	(void)gap;
	((struct verify *)arg)->totals->gaps++;
	return 0;
}

static int verify_on_chunk(const char *name, uint64_t size, void *arg)
{
	struct verify *v = arg;
	uint8_t hash[BLOB_HASH_LEN];
	uint32_t len = 0;
	int err;

	(void)size;
	if (!blob_unhex(tally_bytes_str(strrchr(name, '/') + 1), hash))
		return 0;
	v->totals->chunks++;
	err = archive_get_chunk(v->archive, hash, v->chunk, &len, v->msg);
	verify_advance(v, len);
	return err;
}

static int verify_timeline(const struct archive *a, void *arg)
{
	struct archive_visitor parts = {
	    .on_revision = verify_on_part, .arg = arg};
	struct archive_visitor journal = {
	    verify_on_revision, verify_on_gap, arg, 0};
	struct verify *v = arg;
	struct archive_bases bases;
	int err = archive_list_bases(a, &bases, v->msg);

	v->archive = a;
	v->oldest = bases.count ? bases.items[0].revision : 0;
	for (size_t i = 0; !err && i < bases.count; i++)
		err = archive_walk_base(a, &bases.items[i], &parts, v->msg);
	if (!err && bases.count)
		err = archive_walk(a, bases.items[0].resume, &journal, v->msg);
	if (!err)
		err = object_list(a->objects, archive_name(a, "chunks/").s,
		    NULL, verify_on_chunk, v, v->msg);
	v->totals->bases += bases.count;
	v->totals->segments += journal.segments;
	free(bases.items);
	return err;
}

int archive_verify(const struct archive *a, archive_progress_fn fn, void *arg,
    struct archive_totals *out, struct tally_errmsg *msg)
{
	struct verify v = {.totals = out,
	    .chunk = tally_alloc(BLOB_CHUNK),
	    .fn = fn,
	    .arg = arg,
	    .msg = msg};
	int err;

	*out = (struct archive_totals){0};
	err = archive_each_timeline(a, verify_timeline, &v, msg);
	if (!err && !out->bases)
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "the archive has no base snapshot, so nothing can be "
		    "restored");
	free(v.chunk);
	return err;
}
