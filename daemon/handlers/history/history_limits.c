// SPDX-License-Identifier: Apache-2.0
/* The extent of the history: its status, limits, exclusions and purging. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <sys/param.h>

#include "base/duration.h"
#include "base/text.h"
#include "daemon/api/point.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/history/history_usage.h"
#include "wire/api/units.h"

enum {
	PREVIEW_CHANGES_MAX = 10000,
	PREVIEW_CURRENT_MAX = 20,
	MESSAGE_MAX = 32 << 10,
};

/* --- Status */

static int put_gaps(struct request *r, const struct history_window *w)
{
	struct tally_reader in = tally_reader(w->gaps.p, w->gaps.len);
	struct history_gap g;

	json_array(&r->json, "gaps");
	while (history_gap_take(&in, &g)) {
		uint8_t buf[HISTORY_DISCLOSED_MAX];
		const int err =
		    history_disclose_gap(r->view.txn, r->view.scope.tenant,
			&r->client.caller, tally_bytes_str(""), buf, &g.path);

		if (g.until <= w->first || err == TALLY_ENOTFOUND)
			continue;
		if (err)
			return err;
		json_object(&r->json, NULL);
		json_bytes(&r->json, "path", g.path);
		json_bool(&r->json, "excluded", g.until == HISTORY_EXCLUDED);
		if (g.until != HISTORY_EXCLUDED)
			json_u64(&r->json, "first_revision", g.until);
		json_end(&r->json);
	}
	json_end(&r->json);
	return 0;
}

static int put_totals(struct request *r, const struct history_state *s)
{
	int64_t oldest_ns;
	const int err = history_oldest(r->view.txn, &oldest_ns);

	json_object(&r->json, "total");
	json_u64(&r->json, "changes", s->changes);
	json_u64(&r->json, "bytes", s->bytes);
	json_u64(&r->json, "chunk_bytes", s->chunk_bytes);
	json_u64(&r->json, "removed", s->removed);
	if (!err && oldest_ns)
		json_time(&r->json, "oldest_time", oldest_ns);
	json_end(&r->json);
	return err;
}

static const char *limited_by(const struct history_window *w)
{
	static const char *const causes[] = {"start", "age", "bytes"};

	if (!history_is_on(&w->state))
		return "off";
	return causes[w->account.floor > w->state.begin_revision
			  ? MIN(w->account.cause, HISTORY_BY_BYTES)
			  : HISTORY_BY_NOTHING];
}

int handle_history_status(struct request *r)
{
	struct history_window w;
	const struct history_account *a = &w.account;
	struct json_writer *out = reply_begin(r);
	int err = request_window(r, r->view.txn, r->view.scope.tenant, &w);

	if (err)
		return err;
	json_bool(out, "enabled", history_is_on(&w.state));
	json_u64(out, "first_revision", w.first);
	/* Round up, so that the time shown can be read. */
	json_time(out, "first_time",
	    w.first_ns ? w.first_ns + NS_PER_MS - 1 : cluster_clock_ns());
	json_u64(out, "revision", w.last);
	json_u64(out, "changes", a->changes);
	json_u64(out, "bytes", a->record_bytes + a->chunk_bytes);
	json_u64(out, "chunk_bytes", a->chunk_bytes);
	json_str(out, "limited_by", limited_by(&w));
	json_u64(out, "max_age_s", w.state.max_age_s);
	json_u64(out, "max_bytes", w.state.max_bytes);
	if (a->cause == HISTORY_BY_BYTES && a->floor == w.first &&
	    history_is_young(&w.state, a->floor_ns, cluster_clock_ns()))
		json_time(out, "changes_since", history_reach_ns(a->floor_ns));
	if (history_is_young(&w.state, a->shed_ns, cluster_clock_ns()))
		json_time(out, "blobs_since", history_reach_ns(a->shed_ns));
	if (a->omitted_revision > w.first)
		json_u64(out, "omitted_revision", a->omitted_revision);
	err = put_gaps(r, &w);
	if (!err && r->client.role == CONF_ROLE_ADMIN &&
	    request_sees_tenants(r))
		err = put_totals(r, &w.state);
	return err ? err : reply_json(r);
}

/* --- Limits */

/* Complete the response in r->out, which is prepared before the proposal. */
static int finish(struct request *r, struct tally_buf *message)
{
	const int err = message->err;

	json_bytes(&r->json, "message", tally_buf_bytes(message));
	tally_buf_fini(message);
	return err;
}

static int parse_limits(struct request *r, const struct history_limits_args *a,
    struct history_state *s)
{
	if (a->age && strcmp(a->age, "off") == 0)
		s->max_age_s = 0;
	else if (a->age && (!tally_duration_parse(tally_bytes_str(a->age),
				TALLY_DURATION_S, &s->max_age_s) ||
			       s->max_age_s > HISTORY_AGE_MAX_S))
		return request_fail(r, TALLY_EINVAL,
		    "\"age\" must be off, or a duration of up to ten years, such as 12h or 7d");
	if (a->bytes && strcmp(a->bytes, "off") == 0)
		s->max_bytes = 0;
	else if (a->bytes && !units_parse_bytes(a->bytes, &s->max_bytes))
		return request_fail(r, TALLY_EINVAL,
		    "\"bytes\" must be off, or a size such as 500M or 1G");
	return 0;
}

/* Describe what the limits in s destroy. Appends nothing if all remains. */
static void describe_loss(const struct history_state *s, int64_t oldest_ns,
    bool is_age_lower, struct tally_buf *out)
{
	const int64_t cutoff_ns =
	    cluster_clock_ns() - (int64_t)s->max_age_s * NS_PER_S;
	char from[32], to[32];

	tally_clock_rfc3339(oldest_ns, from);
	tally_clock_rfc3339(cutoff_ns, to);
	if (!s->changes)
		return;
	if (!history_is_on(s)) {
		tally_buf_printf(out, "all %s changes (%s) since %s",
		    units_count((double)s->changes).text,
		    units_bytes((double)s->bytes).text, from);
		return;
	}
	if (s->bytes > s->max_bytes)
		tally_buf_printf(out, "the oldest %s of %s",
		    units_bytes((double)(s->bytes - s->max_bytes)).text,
		    units_bytes((double)s->bytes).text);
	if (is_age_lower && oldest_ns < cutoff_ns)
		tally_buf_printf(out, "%sthe changes from %s to %s",
		    out->len ? ", and " : "", from, to);
}

static void describe_limits(
    const struct history_state *s, struct tally_buf *out)
{
	tally_buf_printf(out, "age    %s\nbytes  %s",
	    s->max_age_s ? tally_duration_format((double)s->max_age_s).text
			 : "off",
	    s->max_bytes ? units_bytes((double)s->max_bytes).text : "off");
	if (!history_is_on(s))
		tally_buf_str(out, "\nthe history is off");
}

static int on_limited(struct request *r, const struct cmd_result *result)
{
	(void)result;
	return reply_json(r);
}

int handle_history_limits(
    struct request *r, const struct history_limits_args *a)
{
	struct cmd cmd = {.type = CMD_HISTORY_LIMITS,
	    .history_limits = {.sets_age = a->age, .sets_bytes = a->bytes}};
	const bool is_change = a->age || a->bytes;
	struct tally_buf loss = tally_buf(MESSAGE_MAX);
	struct tally_buf message = tally_buf(MESSAGE_MAX);
	struct history_window w;
	struct history_state s;
	int64_t oldest_ns;
	bool is_dry;
	int err = history_window(r->view.txn, 0, &w);

	s = w.state;
	if (err || (err = parse_limits(r, a, &s)) ||
	    (err = history_oldest(r->view.txn, &oldest_ns)))
		return err;
	if (is_change && history_is_on(&w.state))
		describe_loss(
		    &s, oldest_ns, s.max_age_s < w.state.max_age_s, &loss);
	is_dry = loss.len && !a->yes;
	if (!is_dry)
		describe_limits(&s, &message);
	if (loss.len)
		tally_buf_printf(&message,
		    is_dry
			? "these limits would permanently remove %.*s; nothing was changed, add --yes to confirm"
			: "\nremoving %.*s",
		    (int)loss.len, (const char *)loss.p);
	tally_buf_fini(&loss);
	json_bool(reply_begin(r), "dry_run", is_dry);
	json_u64(&r->json, "max_age_s", s.max_age_s);
	json_u64(&r->json, "max_bytes", s.max_bytes);
	err = finish(r, &message);
	if (err || is_dry || !is_change)
		return err ? err : reply_json(r);
	cmd.history_limits.max_age_s = s.max_age_s;
	cmd.history_limits.max_bytes = s.max_bytes;
	return propose(r, &cmd, on_limited);
}

/* --- Gaps */

struct gap_request {
	enum history_action action;
	struct tally_bytes path;
	size_t changes; /* that it covers; at most PREVIEW_CHANGES_MAX */
	struct tally_bytes current[PREVIEW_CURRENT_MAX];
	size_t ncurrent;
	bool is_known; /* the path exists, or is already within a gap */
};

static void add_current(
    struct request *r, struct gap_request *g, struct tally_bytes path)
{
	for (size_t i = 0; i < g->ncurrent; i++)
		if (tally_path_within(path, g->current[i]))
			return;
	if (g->ncurrent < PREVIEW_CURRENT_MAX &&
	    tally_bytes_starts(path, r->client.caller.prefix))
		g->current[g->ncurrent++] = arena_copy(&r->arena, path);
}

/* Note where the entry is now, if the change has renamed it. */
static int follow_rename(
    struct request *r, struct gap_request *g, struct history_id id)
{
	struct query_scope scope = r->view.scope;
	struct tally_bytes path = {0};
	struct history_change c;
	struct tally_attr attr;
	uint8_t buf[TALLY_PATH_MAX];
	int err = history_change_get(r->view.txn, scope.tenant, id, &c);

	if (err || !history_has_moved(&c))
		return err;
	scope.space = c.space;
	/* A revert or restore has given it a new inode number. */
	if (c.kind != HISTORY_MOVE_OUT) {
		err = query_stat(r->view.txn, &scope, c.other, &attr);
		if (!err)
			add_current(r, g, c.other);
		return err == TALLY_ENOTFOUND ? 0 : err;
	}
	err = query_resolve(r->view.txn, &scope, c.before.ino, buf, &path);
	if (!err)
		add_current(r, g, path);
	return err == TALLY_ESTALE ? 0 : err;
}

/* Count the changes that the gap covers, and find what still exists. */
static int inventory(struct request *r, struct gap_request *g)
{
	const struct history_search search = {.tenant = r->view.scope.tenant,
	    .path = g->path,
	    .until = UINT64_MAX,
	    .limit = PREVIEW_CHANGES_MAX};
	struct query_scope scope = r->view.scope;
	struct tally_attr attr;
	struct tally_buf ids = tally_buf(SIZE_MAX);
	int err;

	err = history_find(r->view.txn, &search, &ids);
	g->changes = ids.len / sizeof(struct history_id);
	for (int i = 0; !err && g->action == HISTORY_PURGE && i < 2; i++) {
		scope.space = i ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS;
		if (g->path.len &&
		    !query_stat(r->view.txn, &scope, g->path, &attr)) {
			g->is_known = true;
			add_current(r, g, g->path);
		}
	}
	for (size_t i = 0; !err && g->action == HISTORY_PURGE && i < g->changes;
	     i++)
		err = follow_rename(
		    r, g, ((const struct history_id *)(void *)ids.p)[i]);
	tally_buf_fini(&ids);
	return err;
}

/* Append a path to a message, which must remain valid UTF-8. */
static void put_path(struct tally_buf *out, struct tally_bytes path)
{
	const bool is_text = tally_json_can(path);

	tally_buf_printf(out, "\"%s",
	    path.len ? tally_name_prefix(TALLY_SPACE_KEYS, path) : "/");
	for (size_t i = 0; i < path.len; i++)
		if (path.p[i] < ' ' || (path.p[i] > '~' && !is_text))
			tally_buf_printf(out, "\\x%02x", path.p[i]);
		else
			tally_buf_u8(out, path.p[i]);
	tally_buf_str(out, "\"");
}

static void describe_gap(
    const struct gap_request *g, bool is_dry, struct tally_buf *out)
{
	if (g->action == HISTORY_INCLUDE)
		tally_buf_str(out, "from now on, the history retains changes");
	else
		tally_buf_printf(out, "%s %s%zu change%s",
		    is_dry ? "would permanently remove" : "removed",
		    g->changes == PREVIEW_CHANGES_MAX ? "at least " : "",
		    g->changes, g->changes == 1 ? "" : "s");
	tally_buf_str(out, " at or below ");
	put_path(out, g->path);
	tally_buf_str(out, ", of keys and blobs alike");
	if (g->action == HISTORY_EXCLUDE)
		tally_buf_str(out,
		    "\nchanges to an excluded path are not retained and cannot be undone");
	for (size_t i = 0; i < g->ncurrent; i++) {
		tally_buf_str(out, "\n");
		put_path(out, g->current[i]);
		tally_buf_str(out,
		    " still exists; if it holds the secret, change or delete it and then purge it");
	}
	if (g->action == HISTORY_PURGE)
		tally_buf_str(out,
		    "\nbackups and the archive still hold these versions; "
		    "so do the Raft log and free pages until `tally compact`, "
		    "and blob chunks until they are collected (blobs.grace)");
	if (is_dry)
		tally_buf_str(
		    out, "\nnothing was changed; add --yes to confirm");
}

static int reply_gap(struct request *r, bool is_dry, uint64_t revision)
{
	const struct gap_request *g = r->context;
	struct json_writer *w = reply_begin(r);
	struct tally_buf text = tally_buf(SIZE_MAX);
	int err;

	json_bool(w, "dry_run", is_dry);
	json_u64(w, "changes", g->changes);
	json_bool(w, "more", g->changes == PREVIEW_CHANGES_MAX);
	json_u64(w, "revision", revision);
	json_array(w, "current");
	for (size_t i = 0; i < g->ncurrent; i++) {
		json_object(w, NULL);
		json_bytes(w, "path", g->current[i]);
		json_end(w);
	}
	json_end(w);
	describe_gap(g, is_dry, &text);
	err = finish(r, &text);
	return err ? err : reply_json(r);
}

/* The leader would finish the sweep by itself, but the client is to know. */
static int on_swept(struct request *r, const struct cmd_result *result)
{
	struct cmd cmd = {.type = CMD_HISTORY_TRIM};

	if (result->number && !http_req_is_over(r->http))
		return propose(r, &cmd, on_swept);
	return reply_gap(r, false, result->revision);
}

/* Explain in advance why the state machine would refuse the gap. */
static int check_gap(struct request *r, struct gap_request *g)
{
	struct tally_reader in;
	struct history_window w;
	struct history_gap old;
	unsigned count = 0;
	bool is_excluded = false;
	const int err = history_window(r->view.txn, r->view.scope.tenant, &w);

	if (err)
		return err;
	for (in = tally_reader(w.gaps.p, w.gaps.len);
	     history_gap_take(&in, &old);) {
		const bool excludes = old.until == HISTORY_EXCLUDED;

		if (excludes && g->action == HISTORY_INCLUDE &&
		    tally_path_under(g->path, old.path))
			return request_fail(r, TALLY_EINVAL,
			    "a directory above this path is excluded; include that first (see `tally history status`)");
		g->is_known |= tally_path_within(g->path, old.path);
		is_excluded |= excludes && tally_bytes_eq(old.path, g->path);
		count += old.until > w.first &&
			 (excludes || g->action != HISTORY_PURGE ||
			     !tally_path_within(old.path, g->path));
	}
	if (g->action == HISTORY_INCLUDE)
		return is_excluded
			   ? 0
			   : request_fail(r, TALLY_ENOTFOUND,
				 "this path is not excluded; see `tally history status`");
	if (count < HISTORY_GAPS_MAX / (g->action == HISTORY_PURGE ? 1U : 2U))
		return 0;
	return request_fail(r, TALLY_ETOOBIG,
	    "the tenant already has %u excluded or purged paths; "
	    "purge a directory that contains several of them",
	    count);
}

static int handle_gap(struct request *r, enum history_action action,
    struct tally_bytes path, bool is_confirmed)
{
	const struct tally_bytes prefix = r->client.caller.prefix;
	struct gap_request *g = r->context = arena_alloc(&r->arena, sizeof(*g));
	struct cmd cmd = {
	    .type = CMD_HISTORY_GAP, .history_gap.action = action};
	int err;

	path.len -= path.p[path.len - 1] == '/';
	g->action = action;
	g->path = cmd.key = arena_copy(&r->arena, path);
	if (path.len && tally_path_check(path))
		return request_fail(r, TALLY_EINVAL,
		    "\"path\" must be a relative path, or / for all");
	/* A key for "app/" may name "app". */
	err = prefix.len == path.len + 1 && tally_bytes_starts(prefix, path) &&
		      prefix.p[path.len] == '/'
		  ? 0
		  : request_check_prefix(r, path);
	if (err || (err = check_gap(r, g)))
		return err;
	if (action != HISTORY_INCLUDE && (err = inventory(r, g)))
		return err;
	if (action == HISTORY_PURGE && path.len && !g->changes && !g->is_known)
		return request_fail(r, TALLY_ENOTFOUND,
		    "this path does not exist and has no retained history, so nothing was purged; "
		    "check its spelling and the tenant");
	if (!is_confirmed && (g->changes || action == HISTORY_PURGE))
		return reply_gap(r, true, store_state(r->view.txn)->revision);
	return propose(r, &cmd, on_swept);
}

int handle_history_exclude(
    struct request *r, const struct history_exclude_args *a)
{
	return handle_gap(r, HISTORY_EXCLUDE, a->path, a->yes);
}

int handle_history_include(
    struct request *r, const struct history_include_args *a)
{
	return handle_gap(r, HISTORY_INCLUDE, a->path, true);
}

int handle_history_purge(struct request *r, const struct history_purge_args *a)
{
	return handle_gap(r, HISTORY_PURGE, a->path, a->yes);
}
