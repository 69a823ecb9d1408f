// SPDX-License-Identifier: Apache-2.0
/* Watches: streams of the change feed, filtered by prefix and by the rights of
 * the client. */
#include <config.h>

#include "daemon/handlers/stream/stream.h"

#include <inttypes.h>

#include "daemon/api/revocation.h"
#include "daemon/apply/change_buffer.h"
#include "daemon/metrics/metrics.h"
#include "wire/api/event.h"

_Static_assert(TALLY_EVENT_SET == (int)FSM_CHANGE_SET &&
		   TALLY_EVENT_ATTR == (int)FSM_CHANGE_ATTR,
    "events are numbered like changes");

enum {
	REMOVAL_SCAN_MAX = 4096, /* changes; see was_displaced */
};

struct watch {
	struct stream stream;
	struct tally_bytes prefix;
	/* The client asked for more than its API key's prefix. It watches that
	 * prefix and the directories above it. */
	bool includes_ancestors;
	/* The current slice. */
	uint64_t revision;
	unsigned count;
};

static struct watch *watch_of(struct stream *s)
{
	return list_of(s, struct watch, stream);
}

/* Report whether dir is a directory above the paths that start with prefix. */
static bool is_ancestor(struct tally_bytes dir, struct tally_bytes prefix)
{
	return dir.len && dir.len < prefix.len && prefix.p[dir.len] == '/' &&
	       tally_bytes_starts(prefix, dir);
}

static bool in_scope(const struct view *v, const struct fsm_change *c)
{
	return c->space == (uint8_t)v->scope.space &&
	       c->tenant == v->scope.tenant;
}

/* --- File modes. The feed does not record them, so current modes apply. A name
 * that no longer exists must also have been visible at the time. */

struct removal_scan {
	const struct view *view;
	struct tally_bytes path;
	uint64_t revision; /* of the previous change */
	unsigned left;
};

static int on_later_change(const struct fsm_change *c, void *arg)
{
	struct removal_scan *s = arg;
	/* A directory that vanishes with its last key has mode 0755. */
	const bool is_pruned = c->revision == s->revision;

	s->revision = c->revision;
	if (!s->left--)
		return TALLY_EINTR;
	if (!in_scope(s->view, c) ||
	    !(c->kind == FSM_CHANGE_RENAME ||
		(c->kind == FSM_CHANGE_RMDIR && !is_pruned)))
		return 0;
	return is_ancestor(c->path, s->path) || is_ancestor(c->from, s->path)
		   ? TALLY_EINTR
		   : 0;
}

/* Report whether a directory above path may have been removed or renamed after
 * the revision, in which case its mode at that time is unknown. */
static bool was_displaced(
    const struct view *v, struct tally_bytes path, uint64_t revision)
{
	struct removal_scan s = {v, path, revision, REMOVAL_SCAN_MAX};
	uint64_t oldest;

	return query_changes(v->txn, revision, &oldest, on_later_change, &s);
}

/* Check in the history that the caller could list path before and after the
 * revision. Returns TALLY_ERANGE if the history does not have that. */
static int check_past_modes(
    const struct watch *w, struct tally_bytes path, uint64_t revision)
{
	const struct request *r = w->stream.request;
	struct query_scope then = r->view.scope;
	struct history_view past;
	int err = 0;

	then.past = &past;
	for (uint64_t at = revision - 1; !err && at <= revision; at++) {
		err = history_view_open(r->view.txn, then.tenant, at, &past);
		if (!err)
			err = query_access_listed(r->view.txn, &then,
			    &r->client.caller, path, w->prefix.len);
		history_view_close(&past);
	}
	return err;
}

/* The caller must be able to reach the entry, to list every directory whose
 * names the prefix does not already spell out,
 * and to read it if it is a file. */
static bool modes_allow(
    const struct watch *w, struct tally_bytes path, uint64_t revision)
{
	const struct request *r = w->stream.request;
	const struct cmd_caller *caller = &r->client.caller;
	const struct view *v = &r->view;
	struct tally_bytes rest = path, dir = {path.p, 0};
	bool is_displaced = false, has_changed = false;
	struct tally_attr attr;
	int err = query_stat(v->txn, &v->scope, dir, &attr);

	while (!err && rest.len && attr.kind == TALLY_KIND_DIR) {
		const struct tally_bytes name = tally_bytes_cut(&rest, '/');

		is_displaced |= dir.len && attr.create_revision > revision &&
				!(attr.flags & TALLY_ATTR_IMPLICIT);
		has_changed |= attr.revision > revision;
		dir.len = (size_t)(name.p - path.p) + name.len;
		err = query_check_mode(caller, &attr,
		    QUERY_SEARCH | (dir.len > w->prefix.len ? QUERY_READ : 0));
		if (!err)
			err = query_stat(v->txn, &v->scope, dir, &attr);
	}
	if (!err && !rest.len && attr.kind != TALLY_KIND_DIR)
		err = query_check_mode(caller, &attr, QUERY_READ);
	if (err && err != TALLY_ENOTFOUND)
		return false;
	is_displaced |= rest.len > 0;
	if (!is_displaced && !(err && has_changed))
		return true;
	err = check_past_modes(w, path, revision);
	if (err != TALLY_ERANGE)
		return !err;
	return !is_displaced || !was_displaced(v, path, revision);
}

static bool may_see(
    const struct watch *w, struct tally_bytes path, uint64_t revision)
{
	const struct cmd_caller *caller = &w->stream.request->client.caller;

	if (!tally_bytes_starts(path, caller->prefix) &&
	    !is_ancestor(path, caller->prefix))
		return false;
	return !(caller->flags & CMD_CALLER_CHECK_MODES) ||
	       modes_allow(w, path, revision);
}

/* --- Output */

static void put_event(struct stream *s, const struct tally_event *e)
{
	struct json_writer *w;

	if (s->is_raw) {
		tally_event_encode(e, &s->request->out);
		return;
	}
	w = reply_begin(s->request);
	if (e->kind == TALLY_EVENT_PROGRESS) {
		json_u64(w, "revision", e->revision);
		json_str(w, "op", "progress");
	} else if (e->kind == TALLY_EVENT_LOST) {
		json_str(w, "op", "lost");
		json_u64(w, "revision", e->revision);
		json_u64(w, "oldest", e->version);
		json_str(w, "error",
		    "the changes after this revision are no longer retained; read the state again");
	} else {
		json_u64(w, "revision", e->revision);
		json_str(
		    w, "op", fsm_change_name((enum fsm_change_kind)e->kind));
		json_bytes(w, "key", e->path);
		if (e->from.len)
			json_bytes(w, "from", e->from);
		json_u64(w, "version", e->version);
		json_u64_str(w, "ino", e->ino);
	}
	(void)json_finish_line(w);
}

static void put_progress(struct stream *s)
{
	put_event(s, &(struct tally_event){.kind = TALLY_EVENT_PROGRESS,
			 .revision = s->feed.sent,
			 .version = s->interval_ms,
			 .ino = s->feed.last});
}

static bool matches(const struct watch *w, const struct fsm_change *c)
{
	const struct view *v = &w->stream.request->view;

	/* Earlier changes are those of another tenant with this ID. */
	if (!in_scope(v, c) || c->revision <= v->scope.created ||
	    (w->stream.feed.only_departures && !feed_is_departure(c)))
		return false;
	if (tally_bytes_starts(c->path, w->prefix) ||
	    (c->from.len && tally_bytes_starts(c->from, w->prefix)))
		return true;
	/* A renamed directory takes everything below it along. */
	return (c->kind == FSM_CHANGE_RENAME || w->includes_ancestors) &&
	       (is_ancestor(c->path, w->prefix) ||
		   is_ancestor(c->from, w->prefix));
}

static int on_change(const struct fsm_change *c, void *arg)
{
	struct watch *w = arg;
	bool sees_path, sees_from;

	if (c->revision > w->stream.feed.last) {
		w->revision = w->stream.feed.last;
		return TALLY_EINTR;
	}
	/* A slice consists of whole revisions. */
	if (w->count++ >= STREAM_SLICE && c->revision != w->revision)
		return TALLY_EINTR;
	w->revision = c->revision;
	if (!matches(w, c))
		return 0;
	sees_path = may_see(w, c->path, c->revision);
	sees_from = c->from.len && may_see(w, c->from, c->revision);
	/* A hidden name of a rename is replaced by the other one. */
	if (sees_path || sees_from)
		put_event(&w->stream,
		    &(struct tally_event){
			.kind = (enum tally_event_kind)c->kind,
			.revision = c->revision,
			.version = c->version,
			.ino = c->ino,
			.path = sees_path ? c->path : c->from,
			.from = sees_from || !c->from.len ? c->from : c->path});
	return w->stream.request->out.err;
}

/* Append changes that have been executed but may not be visible yet. Returns
 * TALLY_ERANGE if the watch must fall back to the store. */
static int put_executed(struct watch *w, uint64_t *out_newest)
{
	struct stream *s = &w->stream;
	struct request *r = s->request;
	struct apply *apply = r->host->parts.apply;
	int err = change_buffer_read(
	    apply_recent(apply), s->feed.sent, out_newest, on_change, w);

	/* The snapshot does not yet show a new tenant or a revocation. */
	if (err != TALLY_ERANGE && r->view.scope.tenant &&
	    !revocation_is_pending(r))
		return err;
	tally_buf_reset(&r->out);
	w->count = 0;
	w->revision = s->feed.sent;
	/* Writers wait for an early watch. Others reach feed_wait. */
	if (s->feed.is_early)
		apply_want(apply, apply_executed(apply));
	return TALLY_ERANGE;
}

static int fill(struct stream *s)
{
	struct store_txn *t = s->request->view.txn;
	struct watch *w = watch_of(s);
	uint64_t oldest = 0, newest = 0;
	int err;

	w->count = 0;
	w->revision = s->feed.sent;
	err = s->feed.needs_snapshot ? TALLY_ERANGE : put_executed(w, &newest);
	if (err == TALLY_ERANGE) {
		newest = store_state(t)->revision;
		if (newest <= s->feed.sent)
			return 0;
		err = query_changes(t, s->feed.sent, &oldest, on_change, w);
	}
	if (err == TALLY_ERANGE) {
		metrics_add(METRIC_WATCH_LAGGED, 1);
		put_event(s, &(struct tally_event){.kind = TALLY_EVENT_LOST,
				 .revision = s->feed.sent,
				 .version = oldest});
		s->is_ending = true;
		return 0;
	}
	if (err == TALLY_EINTR)
		s->feed.sent = w->revision;
	else if (newest > s->feed.sent)
		s->feed.sent = newest;
	return err == TALLY_EINTR && s->feed.sent >= s->feed.last ? 0 : err;
}

/* --- The handler */

static int on_first_change(const struct fsm_change *c, void *arg)
{
	(void)c;
	(void)arg;
	return TALLY_EINTR;
}

/* Check that the feed has every change after the revision. */
static int check_start(struct request *r, uint64_t from)
{
	const uint64_t newest = store_state(r->view.txn)->revision;
	uint64_t oldest = 0, deleted;
	int err;

	/* Another watch may have reported it. */
	if (from > newest &&
	    from <= apply_executed_revision(r->host->parts.apply))
		return 0;
	if (from > newest)
		return request_fail(r, TALLY_ERANGE,
		    "revision %" PRIu64
		    " does not exist yet; the newest is %" PRIu64,
		    from, newest);
	err = tenant_last_deletion(r->view.txn, &deleted, &(int64_t){0});
	if (!err && from && from < deleted && from < r->view.scope.created)
		return request_fail(r, TALLY_ERANGE,
		    "this tenant was created at revision %" PRIu64
		    "; read the state again and watch from its revision",
		    r->view.scope.created);
	if (!err)
		err = query_changes(
		    r->view.txn, from, &oldest, on_first_change, NULL);
	if (err == TALLY_ERANGE)
		return request_fail(r, err,
		    "the changes after revision %" PRIu64
		    " are no longer retained (the oldest is %" PRIu64
		    "); read the state again and watch from its revision",
		    from, oldest);
	return err == TALLY_EINTR ? 0 : err;
}

int handle_watch(struct request *r, const struct watch_args *a)
{
	static const struct stream_ops ops = {fill, put_progress};
	const struct cmd_caller *caller = &r->client.caller;
	const bool checks_modes = caller->flags & CMD_CALLER_CHECK_MODES;
	const uint64_t from = a->has_from ? a->from : r->revision;
	struct watch *w = arena_alloc(&r->arena, sizeof(*w));
	int err = a->prefix.len > TALLY_PATH_MAX ? TALLY_ENAMETOOLONG
						 : check_start(r, from);

	if (!err && r->space == TALLY_SPACE_EVENTS)
		err = request_fail(r, TALLY_EINVAL,
		    "topics are followed with events/subscribe");
	/* A mount would serve stale data, since it would miss some changes. */
	if (!err && a->early && r->headers.accepts_raw &&
	    request_checks_modes(r))
		err = request_fail(r, TALLY_ENOTSUP,
		    "an ordinary user's mount cannot cache, because file modes may hide changes from it");
	if (!err)
		err = request_access_prefix(r, a->prefix);
	if (err)
		return err;
	w->prefix =
	    a->prefix.len < caller->prefix.len ? caller->prefix : a->prefix;
	w->includes_ancestors = a->ancestors || w->prefix.len > a->prefix.len;
	w->stream = (struct stream){.ops = &ops,
	    .id = a->feed,
	    .feed.prefix = w->prefix,
	    .feed.sent = from,
	    .feed.only_departures = a->departures,
	    /* Modes can be checked only once a change is visible. */
	    .feed.needs_snapshot = checks_modes,
	    .feed.is_early = a->early && !checks_modes,
	    .is_raw = r->headers.accepts_raw};
	request_set_revision(r, from);
	return stream_begin(&w->stream, r, a->progress);
}
