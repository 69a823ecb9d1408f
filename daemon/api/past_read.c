// SPDX-License-Identifier: Apache-2.0
/*
 * Runs the ordinary read handlers on a past state.
 *
 * A read passes the barrier like any other, so that every node resolves its
 * point alike and knows the present modes. If the history covers the point, the
 * handler runs at once. A listing that has to pass over many paths that were
 * created later pauses, and starts again on the next turn of the loop; the view
 * remembers which paths it need not examine again.
 *
 * An older point is rebuilt from a backup or the archive, at a cost that
 * follows the size of the store. Only a cluster administrator can cause that.
 * What the history covers but refuses, such as a purged path, is never rebuilt
 * instead.
 */
#include <config.h>

#include "daemon/api/past_read.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/test_hooks.h"
#include "daemon/api/point.h"
#include "daemon/api/read_barrier.h"
#include "daemon/api/reply.h"
#include "daemon/recovery/past.h"
#include "daemon/recovery/restore_advice.h"

enum { GAPS_SHOWN_BYTES = 200 }; /* libtally accepts a little more */

struct past_read {
	struct request *request;
	int (*handler)(struct request *r);
	struct history_view view;
	int64_t now_ms;
	struct task resume;
};

static int run_handler(struct request *r)
{
	int err = 0;

	r->view.path = r->args.path;
	if (r->args.target->type == ARG_PATH)
		err = request_access(r, r->view.path,
		    r->op->flags & OP_METADATA ? 0 : QUERY_READ);
	return err ? err : r->view.past_read->handler(r);
}

/* --- Expired states */

struct refusal {
	struct job job;
	struct request *request;
	struct restore_need need;
	struct tally_errmsg msg;
};

static int run_advice(struct job *j)
{
	struct refusal *f = list_of(j, struct refusal, job);

	restore_advise(j->arg, &f->need, &j->progress, &f->msg);
	return 0;
}

static void on_advised(struct job *j)
{
	struct refusal *f = list_of(j, struct refusal, job);

	f->request->msg = f->msg;
	request_finish(f->request, TALLY_ERANGE);
}

/* Refuse r with TALLY_ERANGE, r->msg and the command that restores its path as
 * of a time or, if that is 0, a revision. Returns like a handler. */
static int refuse_expired(struct request *r, int64_t time_ns, uint64_t revision)
{
	struct refusal *f = arena_alloc(&r->arena, sizeof(*f));
	int err;

	*f = (struct refusal){.job = {.run = run_advice, .done = on_advised},
	    .request = r,
	    .msg = r->msg};
	err = request_open_view(r, 0);
	if (!err)
		err =
		    restore_need_init(&f->need, r->view.txn, &r->client.caller,
			r->client.tenant, r->space, r->args.path);
	f->need.time_ns = time_ns;
	f->need.revision = revision;
	f->need.is_admin = request_may_administer(r);
	if (!err && !r->held[SHARE_PAST_READS])
		err = request_hold(r, SHARE_PAST_READS, 1, PAST_READS_MAX);
	if (!err)
		err = past_submit(r->host, &f->job);
	if (err)
		return request_fail(r, TALLY_ERANGE,
		    "%s; cannot search the backups: %s", f->msg.text,
		    tally_err_text(err));
	(void)request_ref(r);
	return 0;
}

/* --- Gaps */

/* Get the gaps that can affect s. */
static int get_gaps(
    struct store_txn *t, const struct query_scope *s, struct tally_bytes *out)
{
	struct history_window w;
	int err = history_window(t, s->tenant, &w);

	*out =
	    err || s->past->revision == w.last ? tally_bytes(NULL, 0) : w.gaps;
	return err;
}

int past_read_fail(struct request *r, struct store_txn *t,
    const struct query_scope *s, struct tally_bytes path)
{
	const char *text = path.len ? (const char *)path.p : "";
	struct tally_bytes gaps;
	int err = get_gaps(t, s, &gaps);
	const uint64_t until = history_gaps_until(gaps, path);

	if (err)
		return err;
	if (until == HISTORY_EXCLUDED)
		return request_fail(r, TALLY_ERANGE,
		    "\"%.*s\" is excluded from the history; see `tally history status`",
		    (int)path.len, text);
	if (until > s->past->revision)
		return request_fail(r, TALLY_ERANGE,
		    "the history of \"%.*s\" begins at revision %" PRIu64
		    "; earlier versions were purged or excluded",
		    (int)path.len, text, until);
	return request_fail(r, TALLY_ERANGE,
	    "the contents of \"%.*s\" at revision %" PRIu64
	    " were not retained: "
	    "they were purged under another name, or have expired because they did not fit in the history",
	    (int)path.len, text, s->past->revision);
}

/* Report whether the listing of dir would have shown the path of a gap, which
 * the client may know as shown. */
static bool lists_path(struct request *r, struct tally_bytes dir,
    struct tally_bytes path, struct tally_bytes shown)
{
	if (query_access_listed(r->view.txn, &r->view.scope, &r->client.caller,
		path, r->args.path.len))
		return false;
	if (r->args.target->type == ARG_PATH)
		return tally_bytes_eq(
		    tally_bytes(path.p, tally_path_parent(path)), dir);
	/* Otherwise the client could spell out a hidden name with prefixes. */
	if (!tally_bytes_eq(shown, path) && tally_path_parent(shown) <= dir.len)
		return true;
	return tally_bytes_starts(path, r->args.path);
}

static void put_gap(struct tally_buf *out, struct tally_bytes path)
{
	tally_buf_str(out, out->len ? ", " : "");
	for (const uint8_t *p = path.p; p < path.p + path.len; p++)
		tally_buf_printf(out,
		    *p > ' ' && *p < 0x7f && !strchr("%,", *p) ? "%c"
							       : "%%%02X",
		    *p);
}

/* Refuse a listing within a gap, and name the gaps that it passes over. */
static int check_gaps(struct request *r)
{
	struct tally_bytes gaps, dir = r->args.path;
	const uint64_t revision = r->view.scope.past->revision;
	int err = get_gaps(r->view.txn, &r->view.scope, &gaps);
	struct tally_reader in = tally_reader(gaps.p, gaps.len);
	struct history_gap g;
	struct tally_buf text = tally_buf(HTTP_HEAD_MAX);

	if (err || !gaps.len)
		return err;
	if (r->args.target->type != ARG_PATH)
		dir.len = tally_path_parent(dir);
	if (history_gaps_until(gaps, dir) > revision)
		return request_access(r, dir, 0) == TALLY_EACCES
			   ? TALLY_EACCES
			   : past_read_fail(
				 r, r->view.txn, &r->view.scope, dir);
	while (
	    !err && text.len <= GAPS_SHOWN_BYTES && history_gap_take(&in, &g)) {
		struct tally_bytes shown = g.path;
		uint8_t buf[HISTORY_DISCLOSED_MAX];

		if (g.until <= revision ||
		    !tally_bytes_starts(g.path, r->client.caller.prefix))
			continue;
		err = history_disclose_gap(r->view.txn, r->view.scope.tenant,
		    &r->client.caller, dir, buf, &shown);
		if (!err && lists_path(r, dir, g.path, shown))
			put_gap(&text, shown);
		if (err == TALLY_ENOTFOUND)
			err = 0;
	}
	if (text.len)
		reply_header(r, "X-Tally-Gaps: %.*s%s",
		    text.len > GAPS_SHOWN_BYTES ? GAPS_SHOWN_BYTES
						: (int)text.len,
		    (const char *)text.p,
		    text.len > GAPS_SHOWN_BYTES ? "..." : "");
	tally_buf_fini(&text);
	return err;
}

/* --- Points in the history */

/* Refuse a read of the request's path that the view has refused. */
static int refuse_path(struct request *r)
{
	const struct view *v = &r->view;
	const uint64_t revision = v->scope.past->revision;
	struct tally_bytes gaps;
	int err = get_gaps(v->txn, &v->scope, &gaps);

	if (!err)
		err = past_read_fail(r, v->txn, &v->scope, r->args.path);
	if (err != TALLY_ERANGE ||
	    history_gaps_until(gaps, r->args.path) > revision)
		return err;
	return refuse_expired(r, 0, revision);
}

static int run_on_history(struct past_read *rd)
{
	struct request *r = rd->request;
	struct view *v = &r->view;
	const size_t headers_len = r->response_headers.len;
	int err;

	v->scope.past = &rd->view;
	v->scope.now_ms = rd->now_ms;
	rd->view.skipped = 0;
	rd->view.is_paused = false;
	reply_header(r, "X-Tally-Point: %" PRIu64, rd->view.revision);
	err = r->op->kind == OP_LIST ? check_gaps(r) : 0;
	if (!err)
		err = run_handler(r);
	if (err == TALLY_ERANGE && !*r->msg.text)
		err = refuse_path(r);
	v->scope.past = NULL;
	if (!err || !rd->view.is_paused) {
		history_view_close(&rd->view);
		return err;
	}
	r->response_headers.len = headers_len;
	tally_buf_reset(&r->out);
	host_post(request_ref(r)->host, &rd->resume);
	return 0;
}

static void on_resume(struct task *t)
{
	struct past_read *rd = list_of(t, struct past_read, resume);
	struct request *r = rd->request;
	struct history_window w;
	int err =
	    http_req_is_over(r->http) ? TALLY_EINTR : request_open_view(r, 0);

	if (!err)
		err = history_window(r->view.txn, rd->view.tenant, &w);
	if (!err && rd->view.revision < w.first)
		err = request_fail_range(r, r->args.common.point);
	if (err)
		history_view_close(&rd->view);
	request_finish(r, err ? err : run_on_history(rd));
}

/* --- Rebuilt points */

struct rebuild {
	struct past_waiter waiter;
	struct request *request;
	past_rebuilt_fn *done;
	struct tally_errmsg range; /* why the history has refused the point */
	struct point_spec expired; /* a time or a revision, if has_expired */
	bool has_expired;
};

/* The name may have belonged to another tenant then. */
static int check_same_tenant(struct request *r, const struct past_point *point)
{
	struct fsm_tenant then;
	const int err = tenant_get(point->txn, r->client.tenant, &then);

	if (err || !then.id || then.created == r->view.scope.created)
		return err;
	return request_fail(r, TALLY_ERANGE,
	    "%s has an earlier tenant of this name, which was deleted; "
	    "only `tally restore` can bring its data back",
	    point->name);
}

static int check_source(struct request *r, const struct past_point *point)
{
	int err = request_open_view(r, 0);

	if (!err && point->is_foreign)
		err = point_fail_foreign(&r->msg, point->name);
	if (!err && point->tenant &&
	    !tally_bytes_eq(tally_bytes_str(point->tenant), r->client.tenant))
		err = point_fail_tenant(&r->msg, point->name, point->tenant);
	return err ? err : check_same_tenant(r, point);
}

static void on_point(struct past_waiter *w, struct past_point *point, int err,
    const struct tally_errmsg *msg)
{
	struct rebuild *b = list_of(w, struct rebuild, waiter);
	struct request *r = b->request;

	*r->msg.text = '\0';
	if (*b->range.text && err == TALLY_ENOTSUP)
		err = request_fail(r, TALLY_ERANGE,
		    "%s, and there is no archive", b->range.text);
	else if (*b->range.text && err == TALLY_ERANGE)
		(void)request_fail(r, err, "%s; %s", b->range.text, msg->text);
	else if (err)
		r->msg = *msg;
	else if ((err = check_source(r, point)))
		past_put(point);
	else if (msg)
		point_warn(r, msg);
	if (!point && err == TALLY_ERANGE && b->has_expired) {
		request_finish(r,
		    refuse_expired(r, b->expired.time_ns, b->expired.revision));
		return;
	}
	b->done(r, err ? NULL : point, err);
}

/* r->msg is empty, or states the range of the history. expired is NULL unless
 * the history once had the point. */
static int rebuild(struct request *r, const char *name,
    const struct point_spec *expired, past_rebuilt_fn *done)
{
	struct rebuild *b = arena_alloc(&r->arena, sizeof(*b));
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (!err && !r->held[SHARE_PAST_READS])
		err = request_hold(r, SHARE_PAST_READS, 1, PAST_READS_MAX);
	if (err)
		return err;
	*b = (struct rebuild){.waiter.done = on_point,
	    .request = request_ref(r),
	    .done = done,
	    .range = r->msg};
	b->has_expired = expired;
	if (expired)
		b->expired = *expired;
	past_get(r->host, name, &b->waiter);
	return 0;
}

int past_read_rebuild(
    struct request *r, const char *text, past_rebuilt_fn *done)
{
	struct resolved_point p;
	struct tally_errmsg range;
	struct point_spec spec;
	char time[32];
	bool has_expired;
	int err =
	    point_resolve(r->view.txn, r->view.scope.tenant, text, &p, &range);

	if (err != TALLY_ERANGE || !point_parse(text, &spec) ||
	    (!p.is_too_old && spec.kind != POINT_BACKUP))
		return TALLY_ERANGE;
	/* Nothing precedes a history that begins with revision 0. */
	has_expired = p.is_too_old && p.revision;
	spec.time_ns = p.time_ns;
	if (!request_is_cluster_admin(r)) {
		err = request_fail(r, TALLY_ERANGE,
		    "%s; only a cluster administrator can read other points from backups or the archive",
		    range.text);
		return has_expired
			   ? refuse_expired(r, spec.time_ns, spec.revision)
			   : err;
	}
	tally_clock_rfc3339(p.time_ns, time);
	r->msg = range;
	return rebuild(r, spec.kind == POINT_AGO ? time : text,
	    has_expired ? &spec : NULL, done);
}

static void on_rebuilt(struct request *r, struct past_point *point, int err)
{
	struct view *v = &r->view;
	const struct query_scope present = v->scope;

	v->point = point;
	if (!err)
		err = query_scope(
		    point->txn, r->space, r->client.tenant, &v->scope);
	if (!err && !http_req_is_over(r->http)) {
		v->txn = point->txn;
		v->scope.now_ms = point->now_ms;
		v->scope.dir_uid = present.dir_uid;
		v->scope.dir_gid = present.dir_gid;
		reply_header(r, "X-Tally-Point: %s", point->fixed_name);
		err = run_handler(r);
	}
	request_finish(r, err);
}

/* A backup is read as it is, which needs no quorum. */
static int read_backup(struct request *r)
{
	struct point_spec spec;

	if (!point_parse(r->args.common.point, &spec) ||
	    spec.kind != POINT_BACKUP)
		return request_reject(r, "rebuild", "a backup as the point");
	if (!request_is_cluster_admin(r) && !r->client.may_back_up)
		return request_fail(r, TALLY_EPERM,
		    "only cluster administrators and members of backup.group can read a backup");
	return rebuild(r, r->args.common.point, NULL, on_rebuilt);
}

/* --- Dispatch */

static int on_barrier(struct request *r)
{
	struct past_read *rd = r->view.past_read;
	const struct view *v = &r->view;
	const char *text = r->args.common.point;
	struct resolved_point p;
	int err = request_resolve(r, text, &p);

	if (err == TALLY_ERANGE)
		return past_read_rebuild(r, text, on_rebuilt);
	if (!err)
		err = history_view_open(
		    v->txn, v->scope.tenant, p.revision, &rd->view);
	if (err) {
		history_view_close(&rd->view);
		return err;
	}
	rd->view.skip_max = tally_wait_is_forced() ? 1 : PAST_SKIP_MAX;
	rd->now_ms = (p.time_ns ? p.time_ns : rd->view.time_ns) / NS_PER_MS;
	return run_on_history(rd);
}

int past_read_run(struct request *r)
{
	const struct common_args *a = &r->args.common;
	struct past_read *rd = arena_alloc(&r->arena, sizeof(*rd));
	int err = read_barrier_check(r);

	if (err)
		return err;
	if (!a->point)
		return request_reject(r, "rebuild", "a backup as the point");
	if (a->at || a->parent)
		return request_fail(r, TALLY_EINVAL,
		    "\"point\" cannot be combined with \"at\" or \"parent\"");
	if (r->space != TALLY_SPACE_KEYS && r->space != TALLY_SPACE_BLOBS)
		return request_reject(r, "point", "keys and blobs");
	*rd = (struct past_read){
	    .request = r, .handler = r->handler, .resume.run = on_resume};
	r->view.past_read = rd;
	if (a->rebuild)
		return read_backup(r);
	r->handler = on_barrier;
	return read_barrier_run(r, OP_BARRIER_ALL);
}
