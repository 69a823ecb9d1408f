// SPDX-License-Identifier: Apache-2.0
/* Resolves points in time to revisions. */
#include <config.h>

#include "daemon/api/point.h"

#include <inttypes.h>
#include <sys/param.h>

#include "daemon/util/cluster_clock.h"

/* A client's clock may be this far ahead of the cluster's. */
enum { SKEW_MS = 1000 };

static int fail_range(const struct history_window *w, const char *text,
    const char *problem, struct tally_errmsg *msg)
{
	const bool is_revision = !text[strspn(text, "0123456789")];
	char first[32];

	if (!history_is_on(&w->state))
		return tally_fail(msg, TALLY_ERANGE,
		    "%s%.100s %s: the history is turned off, and covers only the current revision %" PRIu64,
		    is_revision ? "revision " : "", text, problem, w->last);
	/* Round up, so that the time shown can be read. */
	tally_clock_rfc3339(w->first_ns + NS_PER_MS - 1, first);
	return tally_fail(msg, TALLY_ERANGE,
	    "%s%.100s %s: the history covers revisions %" PRIu64 " to %" PRIu64
	    ", from %s until now",
	    is_revision ? "revision " : "", text, problem, w->first, w->last,
	    first);
}

int point_fail_range(struct store_txn *t, uint32_t tenant, const char *text,
    struct tally_errmsg *msg)
{
	struct history_window w;
	int err = history_window(t, tenant, &w);

	return err ? err : fail_range(&w, text, "is out of range", msg);
}

static const char *too_old(const struct history_window *w)
{
	/* Otherwise the history began later, as it does after a restore. */
	const bool was_trimmed =
	    w->first == w->account.floor || !history_is_on(&w->state);

	return w->first && was_trimmed ? "is too old, and has expired"
				       : "is too old";
}

/* These return NULL, or the reason why the window does not cover the point. */

static const char *check_revision(
    const struct history_window *w, struct resolved_point *p)
{
	if (p->revision > w->last)
		return "does not exist yet";
	if (p->revision > w->state.jump_from && p->revision < w->state.jump_to)
		return "was lost or skipped when the cluster was recovered";
	p->is_too_old = p->revision < w->first;
	return p->is_too_old ? too_old(w) : NULL;
}

static const char *check_time(const struct history_window *w,
    const struct point_spec *spec, struct resolved_point *p)
{
	const struct cluster_time now = cluster_clock_read();
	const uint64_t now_s = (uint64_t)now.earliest_ns / NS_PER_S;

	p->time_ns =
	    spec->kind == POINT_TIME
		? spec->time_ns
		: now.earliest_ns - (int64_t)MIN(spec->ago_s, now_s) * NS_PER_S;
	if ((p->time_ns - now.earliest_ns) / NS_PER_MS >
	    SKEW_MS + now.margin_ms)
		return "is in the future";
	if (spec->kind == POINT_AGO && !spec->ago_s)
		return NULL;
	p->is_too_old = p->time_ns < w->first_ns;
	return p->is_too_old ? too_old(w) : NULL;
}

static int check_lost(const struct history_state *s, const char *text,
    struct resolved_point *p, struct tally_errmsg *msg)
{
	char from[32], to[32];

	/* Listed times are rounded up. */
	p->is_lost = p->revision <= s->jump_to && p->time_ns < s->jump_to_ns &&
		     p->time_ns - NS_PER_MS >= s->jump_from_ns;
	if (!p->is_lost)
		return 0;
	p->revision = s->jump_from;
	tally_clock_rfc3339(s->jump_from_ns + NS_PER_MS - 1, from);
	tally_clock_rfc3339(s->jump_to_ns + NS_PER_MS - 1, to);
	return tally_fail(msg, TALLY_ERANGE,
	    "the state at %.100s is unknown: "
	    "the cluster was recovered, and may have lost changes from %s to %s; "
	    "the last revision that survived is %" PRIu64,
	    text, from, to, s->jump_from);
}

static int resolve(struct store_txn *t, uint32_t tenant, uint64_t key_revision,
    const char *text, struct resolved_point *out, struct tally_errmsg *msg)
{
	const char *problem = "is a backup outside the history";
	struct history_window w;
	struct point_spec spec;
	int err;

	*out = (struct resolved_point){0};
	if (!point_parse(text, &spec))
		return tally_fail(
		    msg, TALLY_EINVAL, "\"%.100s\" is not " POINT_SYNTAX, text);
	err = history_window(t, tenant, &w);
	if (err || (err = history_window_narrow(t, tenant, key_revision, &w)))
		return err;
	out->revision = spec.kind == POINT_REVISION ? spec.revision : w.last;
	if (spec.kind == POINT_REVISION)
		problem = check_revision(&w, out);
	else if (spec.kind != POINT_BACKUP)
		problem = check_time(&w, &spec, out);
	if (out->is_too_old)
		out->revision = w.first;
	if (problem)
		return fail_range(&w, text, problem, msg);
	/* `now` includes changes that a clock which is ahead has stamped. */
	if (spec.kind == POINT_TIME || spec.ago_s)
		err = history_revision_at(t, tenant, out->time_ns,
		    cluster_clock_ns(), &out->revision);
	if (err == TALLY_ECLOCK)
		return tally_fail(msg, TALLY_EINVAL,
		    "\"%.100s\" is ambiguous, because the clock was wrong for the changes after revision %" PRIu64
		    "; name a revision instead (tally history --since %" PRIu64
		    " lists them)",
		    text, out->revision, out->revision);
	out->revision = MAX(out->revision, w.first);
	return err || (spec.kind != POINT_TIME && !spec.ago_s)
		   ? err
		   : check_lost(&w.state, text, out, msg);
}

int point_resolve(struct store_txn *t, uint32_t tenant, const char *text,
    struct resolved_point *out, struct tally_errmsg *msg)
{
	return resolve(t, tenant, 0, text, out, msg);
}

int request_window(const struct request *r, struct store_txn *t,
    uint32_t tenant, struct history_window *out)
{
	const int err = history_window(t, tenant, out);

	return err ? err
		   : history_window_narrow(
			 t, tenant, r->client.key_revision, out);
}

int request_resolve(
    struct request *r, const char *text, struct resolved_point *out)
{
	return resolve(r->view.txn, r->view.scope.tenant,
	    r->client.key_revision, text, out, &r->msg);
}

int request_point(struct request *r, const char *text, uint64_t *out_revision)
{
	struct resolved_point p;
	int err = request_resolve(r, text, &p);

	*out_revision = p.revision;
	return err;
}

int request_fail_range(struct request *r, const char *text)
{
	struct history_window w;
	int err = request_window(r, r->view.txn, r->view.scope.tenant, &w);

	return err ? err : fail_range(&w, text, "is out of range", &r->msg);
}

/* Report whether a tenant's revision is listed with this time, which is rounded
 * up to a millisecond. */
static bool is_listed_at(
    struct store_txn *t, uint32_t tenant, uint64_t revision, int64_t time_ns)
{
	struct history_change c;

	if (history_change_get(t, tenant, (struct history_id){revision, 0}, &c))
		return false;
	return c.time_ns <= time_ns && c.time_ns > time_ns - NS_PER_MS;
}

int point_include_listed(struct store_txn *t, const struct edit_scope *scope,
    const char *text, uint64_t *after)
{
	const uint64_t last = *after;
	struct edit_reader reader;
	struct point_spec spec;
	uint64_t from = last;
	int err;

	if (!text || !point_parse(text, &spec) || spec.kind != POINT_TIME)
		return 0;
	if (spec.time_ns % NS_PER_MS ||
	    !is_listed_at(t, scope->tenant, last, spec.time_ns))
		return 0;
	err = edit_rewind(t, scope, &from);
	if (err)
		return err;
	edit_reader_init(&reader, t, scope, from, store_state(t)->revision);
	while (
	    !(err = edit_reader_next(&reader)) && reader.edit.start <= last) {
		const struct history_edit *e = &reader.edit;

		if (is_listed_at(t, scope->tenant, e->start, spec.time_ns))
			*after = MIN(*after, e->start - 1);
		if (e->first &&
		    is_listed_at(t, scope->tenant, e->last, spec.time_ns))
			*after = MIN(*after, e->first - 1);
	}
	edit_reader_fini(&reader);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
