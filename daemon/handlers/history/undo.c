// SPDX-License-Identifier: Apache-2.0
/* The operation `revert`, and the queue that it shares with restores. */
#include <config.h>

#include "daemon/handlers/history/undo.h"

#include <stdlib.h>
#include <sys/param.h>

#include "daemon/api/audit.h"
#include "daemon/handlers/handlers.h"
#include "daemon/recovery/backups.h"

enum {
	RUNNING_MAX = 4,
	RUNNING_PER_TENANT_MAX = 2,
	REVERTS_MAX = 256, /* that run or wait */
	RANGES_MAX = 1024,
};

struct undos {
	struct job_pool *pool;
	struct list waiting; /* oldest first */
	struct undo *running[RUNNING_MAX];
};

void undo_init(struct undo *u, struct request *r, enum cmd_type type)
{
	*u = (struct undo){.request = r,
	    .may_restore = request_may_administer(r),
	    .is_paced = r->client.data_rate != 0,
	    .host = r->host,
	    .out = &r->out,
	    .cmd = {.type = type,
		.space = TALLY_SPACE_KEYS,
		.tenant = arena_copy(&r->arena, r->client.tenant),
		.caller = r->client.caller,
		.idem = arena_copy(&r->arena, propose_idempotency_key(r))}};
	propose_set_author(r, &u->cmd.caller);
	/* A mount has checked the modes of its control file, not of these. */
	if (r->headers.modes_checked && r->headers.caller.p &&
	    u->cmd.caller.flags & CMD_CALLER_UNPRIVILEGED)
		u->cmd.caller.flags |= CMD_CALLER_CHECK_MODES;
}

int undo_set_path(struct undo *u, struct tally_bytes path)
{
	struct request *r = u->request;

	if (r->space != TALLY_SPACE_KEYS && r->space != TALLY_SPACE_BLOBS)
		return request_fail(r, TALLY_EINVAL,
		    "only keys and blobs have a history and backups");
	u->cmd.undo.omits_keys = r->space == TALLY_SPACE_BLOBS;
	u->cmd.undo.omits_blobs =
	    r->space == TALLY_SPACE_KEYS && r->args.common.has_space;
	u->cmd.key = tally_path_trim(path);
	if (!u->cmd.key.len || !tally_path_check(u->cmd.key))
		return 0;
	return request_fail(r, TALLY_EINVAL,
	    "the path must be relative, have at most %d bytes, "
	    "and have no component that is empty, \".\" or \"..\"",
	    TALLY_PATH_MAX);
}

/* --- completion */

static void add_text(
    struct json_writer *line, const char *name, const char *text)
{
	if (text)
		json_bytes(line, name,
		    tally_bytes(text, MIN(strlen(text), TALLY_PATH_MAX)));
}

static void audit_undo(const struct undo *u, int err)
{
	const struct request *r = u->request;
	const bool is_revert = u->cmd.type == CMD_REVERT;
	const struct revert_args *a = is_revert ? r->args.own : NULL;
	struct json_writer *line = audit_event_begin(r, r->op->name);

	if (!line)
		return;
	add_text(line, "source", u->source ? u->source : u->point);
	if (u->cmd.tenant.len)
		json_bytes(line, "tenant_id", u->cmd.tenant);
	if (u->cmd.key.len)
		json_bytes(line, is_revert ? "path" : "prefix", u->cmd.key);
	if (is_revert) {
		add_text(line, "revisions", u->revisions);
		add_text(line, "since", u->since);
		add_text(line, "until", u->until);
		add_text(line, "author", a->author);
	}
	if (u->cmd.undo.policy)
		add_text(line, "conflicts",
		    u->cmd.undo.policy == UNDO_FORCE ? "force" : "skip");
	if (err)
		add_text(line, "code", tally_err_name(err));
	if (!err || u->revision)
		json_u64(line, "revision", u->revision);
	audit_event_end(r);
}

void undo_finish(struct undo *u, int err)
{
	struct request *r = u->request;

	/* A restore that leaves a blob unreadable fails, although the rest is
	 * done. */
	if (!err && !u->is_dry_run && *u->incomplete.text)
		err = request_fail(r, TALLY_ECORRUPT, "%s", u->incomplete.text);
	if (!u->is_dry_run)
		audit_undo(u, err);
	if (u->revision)
		request_set_revision(r, u->revision);
	if (err)
		tally_buf_reset(&r->out);
	request_finish(r, err ? err : reply_json(r));
}

/* --- the queue */

static void start_waiting(struct undos *s);

static void on_done(struct job *j)
{
	struct undo *u = list_of(j, struct undo, job);
	struct undos *s = host_state(u->host, &undo_service);
	int err = j->err;

	for (size_t i = 0; i < RUNNING_MAX; i++)
		if (s->running[i] == u)
			s->running[i] = NULL;
	if (err && err != TALLY_ENOTENANT) /* the reply names the tenant */
		u->request->msg = j->msg;
	if (!u->is_outside || (err = u->on_outside(u)))
		undo_finish(u, err);
	start_waiting(s);
}

/* Return a free slot for u, or NULL if it must wait. */
static struct undo **find_slot(struct undos *s, const struct undo *u)
{
	struct undo **slot = NULL;
	unsigned own = 0;

	for (size_t i = 0; i < RUNNING_MAX; i++)
		if (!s->running[i])
			slot = &s->running[i];
		else
			own += tally_bytes_eq(
			    s->running[i]->request->client.tenant,
			    u->request->client.tenant);
	return own < RUNNING_PER_TENANT_MAX ? slot : NULL;
}

/* Report whether a job of u's API key, or else of its user, is running. */
static bool is_client_running(const struct undos *s, const struct undo *u)
{
	const struct cmd_caller *own = &u->request->client.caller;

	for (size_t i = 0; i < RUNNING_MAX; i++) {
		const struct cmd_caller *other =
		    s->running[i] ? &s->running[i]->request->client.caller
				  : NULL;

		if (other && tally_bytes_eq(own->key_id, other->key_id) &&
		    (own->key_id.len || own->uid == other->uid))
			return true;
	}
	return false;
}

/* Take u from the queue, unless it must wait for a slot. */
static void try_start(struct undos *s, struct undo *u)
{
	struct undo **slot = find_slot(s, u);
	int err;

	if (u->is_abandoned) {
		list_del(&u->waiting);
		undo_finish(u, TALLY_EINTR);
		return;
	}
	if (!slot)
		return;
	list_del(&u->waiting);
	u->job = (struct job){.run = undo_run, .done = on_done, .arg = u->host};
	err = job_submit(s->pool, &u->job);
	if (err)
		undo_finish(
		    u, request_fail(u->request, err, "%s", u->job.msg.text));
	else
		*slot = u;
}

/* A preview can take seconds, so one client's queue must not precede all
 * others. */
static void start_waiting(struct undos *s)
{
	list_each_safe(i, next, &s->waiting)
	{
		struct undo *u = list_of(i, struct undo, waiting);

		if (!is_client_running(s, u))
			try_start(s, u);
	}
	list_each_safe(i, next, &s->waiting)
	{
		try_start(s, list_of(i, struct undo, waiting));
	}
}

static void on_gone(struct http_req *req, void *undo)
{
	(void)req;
	((struct undo *)undo)->is_abandoned = true;
}

int undo_submit(struct undo *u)
{
	struct request *r = u->request;
	struct undos *s = host_state(r->host, &undo_service);
	int err = host_check_serving(r->host, TALLY_ENOQUORUM, &r->msg);

	if (!err)
		err = request_hold(r, SHARE_REVERTS, 1, REVERTS_MAX);
	if (err)
		return err;
	(void)request_ref(r);
	http_req_on_gone(r->http, on_gone, u);
	list_add_tail(&s->waiting, &u->waiting);
	start_waiting(s);
	return 0;
}

static void on_init(struct host *h, void *state)
{
	struct undos *s = state;

	list_init(&s->waiting);
	s->pool = host_pool_new(h, "undo", RUNNING_MAX, RUNNING_MAX);
}

const struct service undo_service = {
    .size = sizeof(struct undos), .init = on_init};

/* --- revert */

/* Parse N, FIRST-LAST or FIRST..LAST. */
static bool parse_range(struct tally_bytes text, uint8_t out[UNDO_RANGE_LEN])
{
	struct tally_bytes low = {text.p, 0}, high;
	uint64_t first, last;
	size_t skip = 0;

	while (low.len < text.len && !strchr("-.", text.p[low.len]))
		low.len++;
	if (low.len < text.len) /* the separator is "-" or ".." */
		skip = text.p[low.len] == '-' ? 1 : 2;
	if (skip == 2 && (low.len + 2 > text.len || text.p[low.len + 1] != '.'))
		return false;
	high = skip ? tally_bytes(
			  text.p + low.len + skip, text.len - low.len - skip)
		    : low;
	if (!args_parse_u64(low, 10, &first) ||
	    !args_parse_u64(high, 10, &last) || !first || first > last)
		return false;
	put_le64(out, first);
	put_le64(out + 8, last);
	return true;
}

static int on_compare_ranges(const void *a, const void *b)
{
	return (get_le64(a) > get_le64(b)) - (get_le64(a) < get_le64(b));
}

size_t undo_merge_ranges(uint8_t *ranges, size_t count)
{
	uint8_t *last = ranges;

	qsort(ranges, count, UNDO_RANGE_LEN, on_compare_ranges);
	for (uint8_t *p = ranges; p < ranges + count * UNDO_RANGE_LEN;
	     p += UNDO_RANGE_LEN)
		if (get_le64(p) > get_le64(last + 8))
			memmove(last += UNDO_RANGE_LEN, p, UNDO_RANGE_LEN);
		else if (get_le64(p + 8) > get_le64(last + 8))
			put_le64(last + 8, get_le64(p + 8));
	return (size_t)(last - ranges) + UNDO_RANGE_LEN;
}

static int set_revisions(struct undo *u, const char *list)
{
	struct request *r = u->request;
	struct tally_bytes rest = tally_bytes_str(list);
	size_t count = 1;
	uint8_t *ranges;

	for (const char *c = list; *c; c++)
		count += *c == ',';
	if (count > RANGES_MAX)
		return request_fail(r, TALLY_EINVAL,
		    "at most %d revisions or ranges can be given", RANGES_MAX);
	ranges = arena_alloc(&r->arena, count * UNDO_RANGE_LEN);
	for (size_t i = 0; i < count; i++) {
		const struct tally_bytes word = tally_bytes_cut(&rest, ',');

		if (!parse_range(word, ranges + i * UNDO_RANGE_LEN))
			return request_fail(r, TALLY_EINVAL,
			    "\"%.*s\" is not a revision, or a range such as 4710-4720; "
			    "if it is a path, append a slash",
			    (int)(word.len < 64 ? word.len : 64),
			    word.len ? (const char *)word.p : "");
	}
	/* The ranges of two edits may overlap. */
	u->cmd.undo.ranges = tally_bytes(
	    ranges, u->selects_edits ? count * UNDO_RANGE_LEN
				     : undo_merge_ranges(ranges, count));
	return 0;
}

static int check_all_tenants(struct request *r)
{
	if (r->client.role != CONF_ROLE_ADMIN || r->client.is_confined ||
	    r->client.caller.flags & CMD_CALLER_UNPRIVILEGED)
		return request_fail(r, TALLY_EPERM,
		    "only an administrator of the cluster may revert in all tenants");
	if (r->headers.tenant.p || r->headers.fence.session ||
	    r->headers.fence.job)
		return request_fail(r, TALLY_EINVAL,
		    "argument \"all_tenants\" conflicts with the selection of a tenant, and with a fence");
	return 0;
}

int handle_revert(struct request *r, const struct revert_args *a)
{
	struct undo *u = arena_alloc(&r->arena, sizeof(*u));
	const bool is_latest = !a->has_revisions && !a->has_since &&
			       !a->has_until && !a->has_author;
	int err = a->all_tenants ? check_all_tenants(r) : 0;

	if (!err && is_latest && a->path.len && a->all_tenants)
		return request_fail(r, TALLY_EINVAL,
		    "the latest edit is that of one tenant; add \"since\" to select in all");
	if (a->exact && !a->has_revisions)
		return request_reject(r, "exact", "revisions");
	if (is_latest && !a->path.len)
		return request_fail(r, TALLY_EINVAL,
		    "select changes with \"revisions\", \"path\", \"since\", \"until\" or \"author\"");
	undo_init(u, r, CMD_REVERT);
	u->is_dry_run = a->dry_run || !a->yes;
	u->selects_edits =
	    is_latest || (a->has_revisions && !a->exact && !a->all_tenants);
	u->is_exact = a->exact;
	u->revisions = a->has_revisions ? a->revisions : NULL;
	u->since = a->has_since ? a->since : NULL;
	u->until = a->has_until ? a->until : NULL;
	u->cmd.undo.key_revision = r->client.key_revision;
	u->cmd.fence = r->headers.fence;
	u->cmd.undo.author = tally_bytes_str(a->has_author ? a->author : "");
	if (a->force)
		u->cmd.undo.policy = UNDO_FORCE;
	else if (a->skip_conflicts)
		u->cmd.undo.policy = UNDO_SKIP;
	else
		u->cmd.undo.policy = UNDO_REFUSE;
	if (a->all_tenants)
		u->cmd.tenant.len = 0;
	if (!err)
		err = undo_set_path(u, a->path);
	if (!err && a->has_revisions)
		err = set_revisions(u, a->revisions);
	return err ? err : undo_submit(u);
}

/* Report whether u is a revert of r's client that has begun its batches. */
static bool is_own_revert(const struct request *r, const struct undo *u)
{
	const struct client *a = &r->client, *b = &u->request->client;

	return u->job.progress.total && u->request->op == op_find("revert") &&
	       tally_bytes_eq(a->tenant, b->tenant) &&
	       tally_bytes_eq(a->caller.key_id, b->caller.key_id) &&
	       a->caller.uid == b->caller.uid;
}

int handle_revert_status(struct request *r)
{
	const struct undos *s = host_state(r->host, &undo_service);
	uint64_t done = 0, total = 0;

	for (size_t i = 0; i < RUNNING_MAX; i++) {
		if (!s->running[i] || !is_own_revert(r, s->running[i]))
			continue;
		done += s->running[i]->job.progress.done;
		total += s->running[i]->job.progress.total;
	}
	backups_progress_json(
	    total ? "applying" : "", "entries", done, total, reply_begin(r));
	return reply_json_line(r);
}
