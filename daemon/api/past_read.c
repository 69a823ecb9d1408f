// SPDX-License-Identifier: Apache-2.0
/* Runs the ordinary read handlers on a past state. */
#include <config.h>

#include "daemon/api/past_read.h"

#include "daemon/api/auth.h"
#include "daemon/api/read_barrier.h"
#include "daemon/service/past.h"

/* Each read may keep another copy of the store on disk. */
enum { PAST_READS_MAX = 8 };

struct past_read {
	struct past_waiter waiter;
	struct request *request;
};

/* Replace the present state in r->view by that of r->view.point. */
static int open_view(struct request *r)
{
	struct view *v = &r->view;
	struct query_scope present;
	struct stored_key key;
	int err = request_open_view(r, 0);

	if (!err)
		err = auth_recheck_key(r, v->txn, &key);
	if (err)
		return err;
	present = v->scope;
	v->txn = v->point->txn;
	v->path = r->args.path;
	err = query_scope(v->txn, r->space, r->client.tenant, &v->scope);
	v->scope.now_ms = v->point->now_ms;
	v->scope.dir_uid = present.dir_uid;
	v->scope.dir_gid = present.dir_gid;
	return err;
}

static void on_point(struct past_waiter *w, struct past_point *point, int err,
    const struct tally_errmsg *msg)
{
	struct request *r = list_of(w, struct past_read, waiter)->request;
	const struct op_arg *target = r->args.target;

	r->view.point = point;
	r->view.barrier = OP_BARRIER_LOCKS; /* nothing can be pending */
	if (err)
		r->msg = *msg;
	else
		err = open_view(r);
	if (!err && target->type == ARG_PATH)
		err = request_access(r, r->view.path,
		    r->op->flags & OP_METADATA ? 0 : QUERY_READ);
	if (!err && !http_req_is_over(r->http))
		err = r->handler(r);
	request_finish(r, err);
}

int past_read_run(struct request *r)
{
	const struct common_args *a = &r->args.common;
	struct past_read *rd;
	int err = read_barrier_check(r);

	if (!err && (a->at || a->parent || a->has_since))
		err = request_fail(r, TALLY_EINVAL,
		    "\"point\" cannot be combined with \"at\", \"parent\" or "
		    "\"from\"");
	if (!err && r->space != TALLY_SPACE_KEYS &&
	    r->space != TALLY_SPACE_BLOBS)
		err = request_reject(r, "point", "keys and blobs");
	if (!err)
		err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);
	if (!err)
		err = request_hold(r, SHARE_PAST_READS, 1, PAST_READS_MAX);
	if (err)
		return err;
	rd = arena_alloc(&r->arena, sizeof(*rd));
	rd->request = request_ref(r);
	rd->waiter.done = on_point;
	past_get(r->host, a->point, &rd->waiter);
	return 0;
}
