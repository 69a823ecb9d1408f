// SPDX-License-Identifier: Apache-2.0
/* Follows the end of a timeline, and extends it when this node's turn
 * has come. */
#include <config.h>

#include "repo/journal/journal_writer.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/retention/policy.h"
#include "repo/journal/segment_priv.h"

enum {
	SEGMENT_MS = 400,  /* between the segments of the writer */
	TAKEOVER_MS = 600, /* for which another node waits for the writer */
	SKIP_MS = 5000,    /* for another node to supply a missing revision */
	WATCH_MS = 4000,   /* before a timeline is left */
};

enum end_kind {
	END_NONE, /* after a skip, or if the timeline is empty */
	END_BASE,
	END_SEGMENT,
};

/* The object that the next segment continues. */
struct end {
	enum end_kind kind;
	struct repo_name name;
	uint64_t revision;
	tally_nsec time_ns, clock_ns;
};

/* A revision for which the writer waits. Waits overlap, in any state. */
struct wait {
	uint64_t revision;
	tally_msec since_ms;
};

struct journal_writer {
	struct repo *repo;
	struct repo_origin origin;
	struct timeline_id id;
	struct writer_view view;
	bool is_probed;

	struct end end;
	struct end base;   /* the newest, when the writer was opened */
	bool is_confirmed; /* the store has the same revision as the end */
	tally_msec written_ms;

	/* Revisions, or 0. */
	uint64_t stored;         /* the highest seen in the location */
	uint64_t lost_head;      /* whose loss has been reported */
	uint64_t last_skipped;   /* the end never returns to an earlier one */
	uint64_t other_keys_end; /* of this branch under other keys */

	struct wait unarchived; /* in the store, but not yet in the location */
	struct wait unapplied;  /* in the location, but not yet in the store */
	struct wait missing; /* in neither the location nor the local journal */

	uint32_t free_branch; /* follows all that the location shows */
	/* The end and the time on entering WRITER_DIVERGED. */
	struct timeline_mark diverged_end;
	tally_msec diverged_ms;
	/* The store has lost revisions that were archived under another key.
	 * Those cannot be compared, so new writes must not pass for them. */
	bool lacks_other_keys;
};

/* --- states */

#define TO(state) (1U << (state))

static void set_role(struct journal_writer *w, enum writer_role to)
{
	static const unsigned next[] = {
	    [WRITER_CLOSED] = TO(WRITER_FOLLOWING),
	    [WRITER_FOLLOWING] = TO(WRITER_CLOSED) | TO(WRITER_WRITING),
	    [WRITER_WRITING] = TO(WRITER_CLOSED) | TO(WRITER_FOLLOWING),
	};

	tally_assert(to == w->view.role || next[w->view.role] & TO(to));
	w->view.role = to;
}

static void set_lineage(struct journal_writer *w, enum writer_lineage to)
{
	static const unsigned next[] = {
	    [WRITER_CONTINUES] = TO(WRITER_DIVERGED),
	    [WRITER_DIVERGED] = TO(WRITER_CONTINUES) | TO(WRITER_COPY),
	    [WRITER_COPY] = TO(WRITER_CONTINUES),
	};

	tally_assert(to == w->view.lineage || next[w->view.lineage] & TO(to));
	w->view.lineage = to;
}

struct journal_writer *journal_writer_new(
    struct repo *r, const struct repo_origin *origin)
{
	struct journal_writer *w = tally_new(struct journal_writer);

	w->repo = r;
	w->origin = *origin;
	return w;
}

void journal_writer_free(struct journal_writer *w)
{
	free(w);
}

void journal_writer_close(struct journal_writer *w)
{
	set_role(w, WRITER_CLOSED);
}

const struct writer_view *journal_writer_view(const struct journal_writer *w)
{
	return &w->view;
}

/* --- the end */

static struct end end_of_segment(
    const struct timeline_id *t, const struct segment *s)
{
	return (struct end){END_SEGMENT, segment_name(t, s->level, s->first),
	    s->last, s->time_ns, s->clock_ns};
}

static struct end end_of_base(const struct manifest *m)
{
	return (struct end){END_BASE, manifest_name(m), m->state.revision,
	    m->created_ns, m->state.clock_ns};
}

static void set_end(struct journal_writer *w, struct end end)
{
	w->end = end;
	w->is_confirmed = end.kind == END_NONE;
	w->view.archived = end.revision;
	w->view.covered_ns = end.kind != END_NONE ? end.time_ns : 0;
	if (end.kind != END_NONE)
		w->stored = MAX(w->stored, end.revision);
}

static void take_mark(
    struct journal_writer *w, const struct timeline_mark *mark)
{
	if (mark->revision == w->end.revision)
		w->view.covered_ns = MAX(w->view.covered_ns, mark->time_ns);
}

/* Give up the revisions up to last, for the reason in why. */
static void skip(struct journal_writer *w, const struct writer_facts *f,
    uint64_t last, const char *why)
{
	const uint64_t first = w->end.revision + 1;
	const bool has_base =
	    w->base.kind != END_NONE && w->base.revision >= first;

	tally_assert(last >= first);
	if (has_base)
		last = w->base.revision;
	if (w->end.kind != END_NONE) {
		w->view.holes++;
		(void)tally_fail(&w->view.hole, 0,
		    "revisions %" PRIu64 " to %" PRIu64
		    " cannot be archived: %s",
		    first, last, why);
	}
	w->view.generation++;
	w->last_skipped = last;
	set_end(w, has_base
		       ? w->base
		       : (struct end){.revision = last, .time_ns = f->time_ns});
}

/* Continue after the last segment, even if a base is ahead of it, so that the
 * revisions in between are archived too. */
static struct end find_end(struct journal_writer *w,
    const struct writer_facts *f, const struct catalog *c,
    const struct timeline *t)
{
	const struct manifest *newest = policy_newest_base(c, t),
			      *oldest = newest;
	struct end end = {.time_ns = f->time_ns};

	for (size_t i = 0; newest && i < c->count; i++)
		if (timeline_has_base(t, &c->items[i]) &&
		    c->items[i].state.revision < oldest->state.revision)
			oldest = &c->items[i];
	w->base = newest ? end_of_base(newest) : end;
	if (oldest)
		end = end_of_base(oldest);
	for (size_t i = 0; i < t->count; i++)
		if (t->segments[i].last && t->segments[i].last >= end.revision)
			end = end_of_segment(&t->id, &t->segments[i]);
	if (end.revision >= w->last_skipped)
		return end;
	/* Revisions that were given up are not reported a second time. */
	if (w->base.revision >= w->last_skipped)
		return w->base;
	return (struct end){.revision = w->last_skipped, .time_ns = f->time_ns};
}

/* In a new timeline, the head is that of the previous one. */
static bool has_other_timeline(
    const struct catalog *c, const struct timeline_id *id)
{
	for (size_t i = 0; i < c->count; i++)
		if (c->items[i].is_base &&
		    !timeline_id_eq(&c->items[i].timeline, id) &&
		    memcmp(c->items[i].timeline.cluster, id->cluster,
			sizeof(id->cluster)) == 0)
			return true;
	return false;
}

static void adopt(struct journal_writer *w, const struct writer_facts *f,
    const struct catalog *c, const struct timeline *t)
{
	const uint64_t head = f->head == w->lost_head ? 0 : f->head;
	const struct end end = find_end(w, f, c, t);
	const uint64_t reach = MAX(
	    w->base.revision, t->count ? t->segments[t->count - 1].reach : 0);
	const uint64_t held =
	    MAX(w->stored, has_other_timeline(c, &w->id) ? 0 : head);
	struct timeline_range *ranges;
	const size_t n = timeline_ranges(t, c, &ranges);

	if (reach < held) {
		w->view.holes++;
		w->lost_head = f->head;
		(void)tally_fail(&w->view.hole, 0,
		    "%s held revision %" PRIu64 ", but now ends at %" PRIu64
		    ", so it was rolled back or has lost objects",
		    w->repo->location, held, reach);
	}
	if (reach < held || !w->view.generation || !n ||
	    ranges[n - 1].last < end.revision)
		w->view.generation++;
	free(ranges);
	w->stored = reach;
	set_end(w, end);
	take_mark(w, &t->mark);
	if (w->view.role == WRITER_CLOSED)
		set_role(w, WRITER_FOLLOWING);
}

static bool may_be_of_branch(
    const struct timeline_summary *s, uint32_t branch, tally_nsec now_ns)
{
	if (s->is_readable)
		return s->branch == branch;
	/* Without its key, only the time of its last backup or base is known. A
	 * future time would also match every new branch, without end. */
	return s->newest_ns >= branch_start_ns(branch) &&
	       s->newest_ns <= now_ns;
}

/* Find how far this branch has got under other keys. Their segments may be
 * unreadable, but a store that lacks their revisions was rolled back too. */
static int find_other_keys_end(struct journal_writer *w,
    const struct writer_facts *f, const struct catalog *c,
    struct tally_errmsg *msg)
{
	struct timeline_summary *list;
	const size_t count = catalog_timelines(c, w->id.cluster, &list);
	uint64_t first;
	int err = 0;

	w->other_keys_end = 0;
	for (const struct timeline_summary *s = list; !err && s < list + count;
	     s++) {
		if (timeline_id_eq(&s->id, &w->id) ||
		    !may_be_of_branch(s, w->view.branch, f->time_ns))
			continue;
		err = timeline_peek_end(w->repo, &s->id, &first, msg);
		w->other_keys_end = MAX(w->other_keys_end, first);
	}
	free(list);
	return err;
}

/* Return a branch that begins after everything that is known. */
static uint32_t find_free_branch(const struct journal_writer *w,
    const struct writer_facts *f, uint32_t last_branch, tally_nsec written_ns)
{
	const uint32_t known = MAX(last_branch, w->view.branch);
	const tally_nsec latest_ns = MAX(f->time_ns, written_ns);

	return branch_after(MAX(branch_start_ns(known), latest_ns));
}

static int open_timeline(struct journal_writer *w, const struct writer_facts *f,
    struct tally_errmsg *msg)
{
	struct repo *r = w->repo;
	struct catalog c = {NULL, 0};
	struct timeline t = {.count = 0};
	const struct manifest *live;
	uint32_t last_branch;
	int err = repo_own_timeline(
	    r, store_cluster_id(w->origin.store), &w->id, msg);

	t.id = w->id;
	if (!err && !w->is_probed)
		err =
		    object_probe(r->objects, repo_name(&w->id, "probe").s, msg);
	w->is_probed |= !err;
	if (!err)
		err = catalog_load(r, &c, msg);
	if (!err)
		err = catalog_complete(r, &c, w->id.cluster, msg);
	if (!err)
		err = catalog_check_downgrade(r, &c, w->id.cluster, msg);
	if (!err)
		err = timeline_load(r, &c, &t, msg);
	if (!err)
		err = find_other_keys_end(w, f, &c, msg);
	if (!err)
		adopt(w, f, &c, &t);
	live = catalog_live(&c, w->id.cluster);
	w->view.last_timeline = live ? live->timeline : w->id;
	last_branch = catalog_last_branch(&c, w->id.cluster);
	w->view.has_later_branch = last_branch > w->view.branch;
	w->free_branch =
	    find_free_branch(w, f, last_branch, timeline_written_ns(&t, &c));
	/* The store is from before a branch, and its timeline has expired. */
	if (!err && w->end.kind == END_NONE && w->view.has_later_branch)
		err = TALLY_ESTALE;
	timeline_fini(&t);
	catalog_fini(&c);
	return err;
}

/* Advance over the segments of other nodes. */
static int follow(struct journal_writer *w, const struct writer_facts *f,
    struct tally_errmsg *msg)
{
	for (;;) {
		struct segment s = {.first = w->end.revision + 1};
		struct tally_errmsg why = {""};
		int err = segment_load(w->repo, &w->id, &s, &why);

		if (err == TALLY_ECORRUPT && s.first <= f->revision)
			skip(w, f, s.first, why.text);
		else if (err == TALLY_ECORRUPT || err == TALLY_ENOTFOUND)
			return 0;
		else if (err)
			return tally_fail(msg, err, "%s", why.text);
		else
			set_end(w, end_of_segment(&w->id, &s));
		set_role(w, WRITER_FOLLOWING);
		segment_fini(&s);
	}
}

/* Compare the end with the store, until that has reached it. */
static int confirm(struct journal_writer *w, const struct writer_facts *f,
    struct tally_errmsg *msg)
{
	int err;

	if (w->is_confirmed)
		return 0;
	err = segment_check_history(w->origin.store, w->end.revision,
	    w->end.clock_ns, w->end.kind == END_SEGMENT, msg);
	w->is_confirmed = !err && f->revision >= w->end.revision;
	return err;
}

/* Bring the end up to date before a write. */
static int refresh(struct journal_writer *w, const struct writer_facts *f,
    bool follows, struct tally_errmsg *msg)
{
	uint64_t size;
	int err = follows ? follow(w, f, msg) : 0;

	if (!err && w->end.kind != END_NONE)
		err = object_stat(w->repo->objects, w->end.name.s, &size, msg);
	else if (!err && w->view.role != WRITER_WRITING)
		err = TALLY_ENOTFOUND;
	if (err == TALLY_ENOTFOUND)
		err = open_timeline(w, f, msg);
	return err ? err : confirm(w, f, msg);
}

/* --- writing */

/* Another node may have the revision, so look again before giving it up. */
static int on_missing(struct journal_writer *w, const struct writer_facts *f,
    uint64_t next, const struct tally_errmsg *why, struct tally_errmsg *msg)
{
	const uint64_t first = w->end.revision + 1;
	int err;

	set_role(w, WRITER_FOLLOWING);
	w->unarchived.since_ms = f->now_ms;
	if (w->missing.revision != first)
		w->missing = (struct wait){first, f->now_ms};
	err = open_timeline(w, f, msg);
	if (err || w->end.revision + 1 != first)
		return err;
	if (f->is_alone || w->end.kind == END_NONE ||
	    f->now_ms - w->missing.since_ms >= SKIP_MS)
		skip(w, f, next - 1, why->text);
	return 0;
}

static int write_segment(struct journal_writer *w, const struct writer_facts *f,
    bool *out_has_more, struct tally_errmsg *msg)
{
	struct segment s = {.first = w->end.revision + 1,
	    .previous_clock_ns = w->end.kind == END_BASE ? 0 : w->end.clock_ns};
	struct tally_errmsg why = {""};
	uint64_t next = 0;
	int err;

	tally_assert(w->view.role != WRITER_CLOSED);
	tally_assert(w->is_confirmed || f->revision < w->end.revision);
	err = segment_append(w->repo, &w->id, &w->origin, &s, &next, &why);
	segment_fini(&s);
	if (err == TALLY_ENODATA)
		return on_missing(w, f, next, &why, msg);
	if (err == TALLY_EEXIST) {
		set_role(w, WRITER_FOLLOWING);
		return follow(w, f, msg);
	}
	if (err)
		return tally_fail(msg, err, "%s", why.text);
	tally_assert(s.last > w->end.revision);
	set_role(w, WRITER_WRITING);
	set_end(w, end_of_segment(&w->id, &s));
	w->is_confirmed = true;
	*out_has_more = s.last < f->revision;
	if (!*out_has_more)
		w->written_ms = f->now_ms;
	return 0;
}

static bool segment_is_due(
    const struct journal_writer *w, const struct writer_facts *f)
{
	if (f->is_urgent)
		return true;
	if (w->view.role == WRITER_WRITING)
		return f->now_ms - w->written_ms >= SEGMENT_MS;
	return f->is_alone || f->now_ms - w->unarchived.since_ms >= TAKEOVER_MS;
}

static int advance(struct journal_writer *w, const struct writer_facts *f,
    bool *out_has_more, struct tally_errmsg *msg)
{
	int err;

	if (w->unarchived.revision <= w->end.revision)
		w->unarchived = (struct wait){f->revision, f->now_ms};
	if (!segment_is_due(w, f))
		return 0;
	err = refresh(w, f, w->view.role != WRITER_WRITING, msg);
	if (err || w->end.revision >=
		       (f->is_urgent ? f->revision : w->unarchived.revision))
		return err;
	return write_segment(w, f, out_has_more, msg);
}

/* The nodes take turns, so that one mark is stored: first the writer, then the
 * leader, then the other nodes. */
static tally_msec mark_delay_ms(
    const struct journal_writer *w, const struct writer_facts *f)
{
	if (w->view.role == WRITER_WRITING || f->is_alone)
		return 0;
	return f->is_leader ? TAKEOVER_MS : 2 * TAKEOVER_MS;
}

static bool mark_is_due(
    const struct journal_writer *w, const struct writer_facts *f)
{
	tally_nsec due_ns;

	if (!f->is_current || f->revision != w->end.revision)
		return false;
	if (f->is_urgent)
		return f->time_ns > w->view.covered_ns;
	due_ns = policy_mark_due_ns(w->end.time_ns, w->view.covered_ns);
	return f->time_ns >= due_ns + mark_delay_ms(w, f) * NS_PER_MS;
}

/* While nothing changes, extend the time that the archive is known to cover. */
static int write_mark(struct journal_writer *w, const struct writer_facts *f,
    struct tally_errmsg *msg)
{
	struct timeline_mark mark;
	int err = mark_get(w->repo, &w->id, &mark, msg);

	if (err)
		return err;
	take_mark(w, &mark);
	/* The node that was first has checked the end too. */
	if (!mark_is_due(w, f))
		return 0;
	err = refresh(w, f, true, msg);
	if (err)
		return err;
	take_mark(w, &mark);
	if (!mark_is_due(w, f))
		return 0;
	tally_assert(w->view.role != WRITER_CLOSED);
	tally_assert(w->is_confirmed);
	mark = (struct timeline_mark){f->revision, f->time_ns};
	err = mark_put(w->repo, &w->id, &mark, msg);
	if (!err)
		take_mark(w, &mark);
	return err;
}

/* --- branches */

/* Return the last revision of this branch in the location, under any key. */
static uint64_t branch_end(const struct journal_writer *w)
{
	return MAX(w->end.revision, w->other_keys_end);
}

/* A store that merely lagged would have the revision after a later barrier. */
static bool is_rolled_back(
    const struct journal_writer *w, const struct writer_facts *f)
{
	return f->revision < w->unapplied.revision &&
	       f->barrier_ms > w->unapplied.since_ms;
}

/* A lone node's head would show that it has used another key. */
static bool has_forgotten_key(
    const struct journal_writer *w, const struct writer_facts *f)
{
	return f->is_alone && f->head &&
	       w->other_keys_end > MAX(f->head, w->end.revision);
}

/* Decide what follows from an end that is another history's. */
static int on_diverged(struct journal_writer *w, const struct writer_facts *f,
    struct tally_errmsg *msg)
{
	struct writer_view *v = &w->view;

	if (v->lineage == WRITER_CONTINUES) {
		set_lineage(w, WRITER_DIVERGED);
		w->diverged_end =
		    (struct timeline_mark){w->end.revision, v->covered_ns};
		w->diverged_ms = f->now_ms;
	}
	if (w->end.revision > w->diverged_end.revision ||
	    v->covered_ns > w->diverged_end.time_ns)
		set_lineage(w, WRITER_COPY);
	v->archived = 0; /* none of this history is archived there */
	if (v->lineage == WRITER_COPY)
		return tally_fail(msg, TALLY_ESTALE,
		    "another copy of this cluster writes there; "
		    "stop that and restart this node, or give this copy its own cluster ID with `tally recover`");
	if (f->now_ms - w->diverged_ms >= WATCH_MS)
		v->next_branch = w->free_branch;
	return tally_fail(msg, TALLY_ESTALE,
	    "this node's data was rolled back; a new timeline is about to begin");
}

/* Return to the initial states. Only the counters continue. */
static void change_branch(struct journal_writer *w)
{
	*w = (struct journal_writer){.repo = w->repo,
	    .origin = w->origin,
	    .view = {.generation = w->view.generation + 1,
		.holes = w->view.holes,
		.hole = w->view.hole,
		.branch = w->repo->opts.branch}};
}

int journal_writer_step(struct journal_writer *w, const struct writer_facts *f,
    bool *out_has_more, struct tally_errmsg *msg)
{
	int err;

	if (w->view.branch != w->repo->opts.branch)
		change_branch(w);
	*out_has_more = false;
	w->view.next_branch = 0;
	/* An earlier step saw this revision, so it was committed before now. */
	if (f->revision >= w->unapplied.revision)
		w->unapplied = (struct wait){branch_end(w), f->now_ms};
	err = w->view.role == WRITER_CLOSED ? open_timeline(w, f, msg) : 0;
	if (!err)
		err = confirm(w, f, msg);
	if (!err && is_rolled_back(w, f)) {
		w->lacks_other_keys |= f->revision < w->other_keys_end;
		err = TALLY_ESTALE;
	}
	if (!err && (w->lacks_other_keys || has_forgotten_key(w, f)))
		err = TALLY_ESTALE;
	if (!err && f->revision > w->end.revision)
		err = advance(w, f, out_has_more, msg);
	if (!err && mark_is_due(w, f))
		err = write_mark(w, f, msg);
	w->view.is_behind = !err && f->revision < branch_end(w);
	if (err == TALLY_ESTALE)
		err = on_diverged(w, f, msg);
	else if (!err && !w->view.is_behind)
		set_lineage(w, WRITER_CONTINUES);
	if (err)
		journal_writer_close(w);
	else
		tally_assert(w->view.archived == w->end.revision);
	return err;
}
