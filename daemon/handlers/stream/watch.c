// SPDX-License-Identifier: Apache-2.0
/* Watches: streams of the change feed, filtered by prefix and by the rights of
 * the client. */
#include <config.h>

#include "daemon/handlers/stream/stream.h"

#include <inttypes.h>
#include <sys/param.h>

#include "daemon/api/revocation.h"
#include "daemon/apply/change_buffer.h"
#include "daemon/handlers/stream/redaction.h"
#include "daemon/metrics/metrics.h"
#include "wire/api/event.h"

static_assert(TALLY_EVENT_SET == (int)FSM_CHANGE_SET &&
		  TALLY_EVENT_ATTR == (int)FSM_CHANGE_ATTR,
    "events are numbered like changes");

enum {
	REMOVAL_SCAN_MAX = 4096, /* changes; see was_displaced */
	/* A redacted feed reports a costlier revision as a single change. */
	LOOKUPS_MAX = 4 * STREAM_SLICE,
};

struct watch {
	struct stream stream;
	struct tally_bytes prefix;
	/* The client asked for more than its API key's prefix. It watches that
	 * prefix and the directories above it. */
	bool includes_ancestors;
	uint64_t backlog; /* feed.last as the client knows it */
	/* For a redacted feed. */
	struct redaction *redaction;
	uint64_t recorded; /* the last revision that redaction knows */
	uint64_t limit;    /* the last one that may be read now */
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
	struct watch *w = watch_of(s);

	/* Later values would show whether a hidden name has the prefix. */
	if (!w->backlog || !request_checks_modes(s->request))
		w->backlog = s->feed.last;
	put_event(s, &(struct tally_event){.kind = TALLY_EVENT_PROGRESS,
			 .revision = s->feed.sent,
			 .version = s->interval_ms,
			 .ino = w->backlog});
}

/* A hidden name of a rename is replaced by the other one. */
static void put_change(
    struct watch *w, const struct fsm_change *c, bool sees_path, bool sees_from)
{
	if (sees_path || sees_from)
		put_event(&w->stream,
		    &(struct tally_event){
			.kind = (enum tally_event_kind)c->kind,
			.revision = c->revision,
			.version = c->version,
			.ino = c->ino,
			.path = sees_path ? c->path : c->from,
			.from = sees_from || !c->from.len ? c->from : c->path});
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
	put_change(w, c, sees_path, sees_from);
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

/* --- The redacted feed. A mount must learn of every change that its cache
 * could show. Where file modes hide a name, it therefore gets the directory
 * below which something has changed. Only the buffer of recent changes is read,
 * so that the work is bounded; older changes are reported as a single one. */

/* Return prefix as a directory, with one final slash. With part of a name, a
 * client could find the rest of a hidden one byte by byte. */
static struct tally_bytes as_directory(
    struct request *r, struct tally_bytes prefix)
{
	const struct tally_bytes dir = tally_path_trim(prefix);
	uint8_t *copy = arena_alloc(&r->arena, dir.len + 1);

	if (!dir.len)
		return dir;
	memcpy(copy, dir.p, dir.len);
	copy[dir.len] = '/';
	return tally_bytes(copy, dir.len + 1);
}

static bool concerns(const struct watch *w, struct tally_bytes path)
{
	return !path.len || is_ancestor(path, w->prefix) ||
	       tally_bytes_starts(path, w->prefix);
}

static bool concerns_either(const struct watch *w, const struct fsm_change *c)
{
	const struct view *v = &w->stream.request->view;

	if (!in_scope(v, c) || c->revision <= v->scope.created)
		return false;
	return concerns(w, c->path) || (c->from.len && concerns(w, c->from));
}

static void put_below(struct watch *w, uint64_t revision,
    struct tally_bytes dir, bool may_be_implicit)
{
	put_event(&w->stream, &(struct tally_event){.kind = TALLY_EVENT_BELOW,
				  .revision = revision,
				  .version = may_be_implicit,
				  .path = dir});
}

/* Return true if path may be sent. If it is hidden, report its directory. */
static bool expose(struct watch *w, struct tally_bytes path, uint64_t revision)
{
	enum redaction_result result;

	if (!concerns(w, path))
		return false;
	result = redaction_shorten(
	    w->redaction, w->stream.request, revision, w->prefix.len, &path);
	if (result != REDACTION_NAMED)
		put_below(w, revision, path, result == REDACTION_UNKNOWN);
	return result == REDACTION_NAMED;
}

/* Check that the caller can reach the directory that prefix names. */
static int check_search(const struct request *r, struct tally_bytes prefix)
{
	return request_access(r, tally_path_trim(prefix), 0);
}

static int on_recorded_change(const struct fsm_change *c, void *arg)
{
	struct watch *w = arg;

	if (c->revision > w->limit)
		return TALLY_EINTR;
	if (concerns_either(w, c))
		redaction_record(w->redaction, w->stream.request, c);
	return 0;
}

static int on_redacted_change(const struct fsm_change *c, void *arg)
{
	struct watch *w = arg;
	const unsigned cost = w->count++ + w->redaction->lookups;
	bool sees_path, sees_from;

	if (c->revision > w->limit)
		return TALLY_EINTR;
	if (cost >= STREAM_SLICE && c->revision != w->revision) {
		w->limit = w->revision;
		return TALLY_EINTR;
	}
	if (w->redaction->lookups >= LOOKUPS_MAX)
		return TALLY_ERANGE;
	w->revision = c->revision;
	if (!concerns_either(w, c))
		return 0;
	sees_path = expose(w, c->path, c->revision);
	sees_from = c->from.len && expose(w, c->from, c->revision);
	put_change(w, c, sees_path, sees_from);
	/* The rights to everything below a directory may have changed. */
	if (sees_path && redaction_may_be_directory(c))
		put_below(w, c->revision, c->path, false);
	return w->stream.request->out.err;
}

/* Append the changes up to w->limit, which is lowered if the slice is full.
 * Returns false if they cannot be judged one by one. */
static bool put_redacted(struct watch *w)
{
	const struct feed_reader *feed = &w->stream.feed;
	struct change_buffer *recent =
	    apply_recent(w->stream.request->host->parts.apply);
	uint64_t unused;

	/* This feed skips the changes of modes. */
	if (feed->only_departures)
		return false;
	if (change_buffer_read(recent, MAX(w->recorded, feed->sent), &unused,
		on_recorded_change, w) == TALLY_ERANGE)
		return false;
	w->recorded = MAX(w->recorded, w->limit);
	if (w->redaction->floor > feed->sent)
		return false;
	w->count = w->redaction->lookups = 0;
	return change_buffer_read(recent, feed->sent, &unused,
		   on_redacted_change, w) != TALLY_ERANGE;
}

static int fill_redacted(struct stream *s)
{
	struct request *r = s->request;
	struct apply *apply = r->host->parts.apply;
	struct watch *w = watch_of(s);
	uint64_t newest = apply_executed_revision(apply);

	/* The client gets the reason when it opens the feed again. */
	s->is_ending = check_search(r, w->prefix) != 0;
	/* The snapshot does not yet show a new tenant or a revocation. */
	if (!r->view.scope.tenant || revocation_is_pending(r)) {
		newest = store_state(r->view.txn)->revision;
		apply_want(apply, apply_executed(apply));
	}
	if (s->is_ending || newest <= s->feed.sent)
		return 0;
	w->limit = newest;
	if (!put_redacted(w)) {
		w->redaction->floor = MAX(w->redaction->floor, newest);
		put_below(w, newest, tally_bytes(NULL, 0), false);
	}
	s->feed.sent = w->limit;
	if (r->out.err)
		return r->out.err;
	return w->limit < newest ? TALLY_EINTR : 0;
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

static bool is_for_mount(const struct request *r, const struct watch_args *a)
{
	if (r->client.has_credential) /* no mount has one */
		return false;
	return r->headers.accepts_raw && !ws_is_requested(r->http) &&
	       (a->early || a->departures);
}

int handle_watch(struct request *r, const struct watch_args *a)
{
	static const struct stream_ops ops = {fill, put_progress};
	static const struct stream_ops redacted_ops = {
	    fill_redacted, put_progress};
	const struct cmd_caller *caller = &r->client.caller;
	const bool has_key_prefix = a->prefix.len < caller->prefix.len;
	const bool is_redacted = request_checks_modes(r) && is_for_mount(r, a);
	/* Otherwise modes can be checked only once a change is visible. */
	const bool needs_snapshot = request_checks_modes(r) && !is_redacted;
	const uint64_t from = a->has_from ? a->from : r->revision;
	struct watch *w = arena_alloc(&r->arena, sizeof(*w));
	int err = a->prefix.len > TALLY_PATH_MAX ? TALLY_ENAMETOOLONG
						 : check_start(r, from);

	if (!err && r->space == TALLY_SPACE_EVENTS)
		err = request_fail(r, TALLY_EINVAL,
		    "topics are followed with events/subscribe");
	if (!err && !is_redacted)
		err = request_access_prefix(r, a->prefix);
	if (err)
		return err;
	w->prefix = has_key_prefix ? caller->prefix : a->prefix;
	w->includes_ancestors = a->ancestors || has_key_prefix;
	if (is_redacted) {
		if (!has_key_prefix)
			w->prefix = as_directory(r, a->prefix);
		err = check_search(r, w->prefix);
		if (err)
			return err;
		w->redaction = arena_alloc(&r->arena, sizeof(*w->redaction));
		w->redaction->floor =
		    MAX(from, store_state(r->view.txn)->revision);
	}
	w->stream = (struct stream){.ops = is_redacted ? &redacted_ops : &ops,
	    .id = a->feed,
	    .feed.prefix = w->prefix,
	    .feed.sent = from,
	    .feed.only_departures = a->departures,
	    .feed.needs_snapshot = needs_snapshot,
	    .feed.is_early = a->early && !needs_snapshot,
	    .is_raw = r->headers.accepts_raw};
	request_set_revision(r, from);
	return stream_begin(&w->stream, r, a->progress);
}
