// SPDX-License-Identifier: Apache-2.0
/* The backup operations; see recovery/backups.h. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <string.h>

#include "daemon/api/auth.h"
#include "daemon/recovery/backups.h"

enum { VERIFICATIONS_MAX = 2 }; /* bounds their memory */

typedef int (*backup_fn)(const struct backup_request *r, struct json_writer *w);

/* A job in the arena of a request. While it runs, it owns the request's out. */
struct backup_call {
	struct job job;
	struct request *request;
	struct repo_query query;
	const char *only; /* as in struct backup_request */
	backup_fn run;
};

/* NULL if unused. */
static struct backup_call *verifications[VERIFICATIONS_MAX];

int backup_submit(struct request *r, struct job *j)
{
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	/* Backups are most needed when the node is out of service. */
	if (err && !r->host->parts.node)
		return err;
	err = request_hold(r, SHARE_BACKUP_JOBS, 1, BACKUP_JOBS_MAX);
	if (err)
		return err;
	err = backups_submit(backups_of(r->host), j);
	if (err)
		return request_fail(r, err, "%s", j->msg.text);
	(void)request_ref(r);
	return 0;
}

static int run_call(struct job *j)
{
	struct backup_call *c = list_of(j, struct backup_call, job);
	const struct backup_request request = {
	    job_backups(j), c->query, &j->progress, &j->msg, c->only};
	struct json_writer w;
	int err;

	json_begin(&w, &c->request->out);
	err = c->run(&request, &w);
	(void)json_finish_line(&w);
	return location_error(err, &j->msg);
}

static void send_result(struct job *j)
{
	struct backup_call *c = list_of(j, struct backup_call, job);
	struct request *r = c->request;

	for (size_t i = 0; i < VERIFICATIONS_MAX; i++)
		if (verifications[i] == c)
			verifications[i] = NULL;
	if (c->run == backups_delete)
		backup_data_forget(r->host);
	r->msg = j->msg;
	request_finish(r, j->err ? j->err : reply_json(r));
}

/* The request's tenant narrows "latest" and labels, but not IDs. */
static struct backup_call *new_call(
    struct request *r, const char *name, backup_fn run)
{
	struct backup_call *c = arena_alloc(&r->arena, sizeof(*c));
	const struct tally_bytes tenant = r->headers.tenant;
	const char *text = NULL;

	if (tenant.len && !backup_id_valid(name))
		text = arena_string(&r->arena, tenant);
	c->job.run = run_call;
	c->job.done = send_result;
	c->request = r;
	c->query = location_query(name, text);
	c->run = run;
	return c;
}

/* --- The catalog */

int handle_backup_list(struct request *r, const struct backup_list_args *a)
{
	const struct client *c = &r->client;
	struct backup_call *call = new_call(r, "latest", backups_list);

	/* Backups cover all tenants. */
	if (c->has_key && !c->is_trusted && !c->key_backs_up)
		return auth_refuse_backups(r);
	call->only = a->only;
	return backup_submit(r, &call->job);
}

int handle_backup_survey(struct request *r)
{
	return backup_submit(r, &new_call(r, "latest", backups_inventory)->job);
}

int handle_backup_show(struct request *r, const struct backup_show_args *a)
{
	return backup_submit(r, &new_call(r, a->id, backups_show)->job);
}

int handle_backup_status(struct request *r, const struct backup_status_args *a)
{
	struct json_writer w;

	json_begin(&w, &r->out);
	if (backups_put_attempt(backups_of(r->host), a->id, &w)) {
		(void)json_finish_line(&w);
		return reply_json(r);
	}
	tally_buf_reset(&r->out);
	return backup_submit(r, &new_call(r, a->id, backups_status)->job);
}

int handle_backup_verify(struct request *r, const struct backup_verify_args *a)
{
	struct backup_call *c = new_call(r, a->id, backups_verify);
	size_t slot = 0;
	int err;

	while (slot < VERIFICATIONS_MAX && verifications[slot])
		slot++;
	if (slot == VERIFICATIONS_MAX)
		return request_fail(r, TALLY_EBUSY,
		    "%d backups are already being verified; try again",
		    VERIFICATIONS_MAX);
	err = backup_submit(r, &c->job);
	if (!err)
		verifications[slot] = c;
	return err;
}

int handle_backup_verify_status(
    struct request *r, const struct backup_verify_status_args *a)
{
	const struct job_progress *p = NULL;

	for (size_t i = 0; i < VERIFICATIONS_MAX; i++)
		if (verifications[i] &&
		    strcmp(verifications[i]->query.name, a->id) == 0)
			p = &verifications[i]->job.progress;
	backups_progress_json(p ? "reading" : "", "bytes",
	    p ? p->bytes_done : 0, p ? p->bytes_total : 0, reply_begin(r));
	return reply_json_line(r);
}

int handle_backup_delete(struct request *r, const struct backup_delete_args *a)
{
	return backup_submit(r, &new_call(r, a->id, backups_delete)->job);
}

/* --- Drills */

static int send_drill_status(struct request *r)
{
	backups_drill_status(backups_of(r->host), &r->out);
	return reply_json(r);
}

static void on_drilled(int err, const char *reason, void *arg)
{
	struct request *r = arg;

	request_finish(
	    r, err ? request_fail(r, err, "%s", reason) : send_drill_status(r));
}

int handle_backup_drill(struct request *r, const struct backup_drill_args *a)
{
	const bool waits = !a->has_wait || a->wait;
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (!err)
		err =
		    backups_drill(backups_of(r->host), a->has_id ? a->id : NULL,
			waits ? on_drilled : NULL, r, &r->msg);
	if (err || !waits)
		return err ? err : send_drill_status(r);
	(void)request_ref(r);
	return 0;
}

int handle_backup_drill_status(struct request *r)
{
	return send_drill_status(r);
}

/* --- Creating a backup */

struct creation {
	struct backup_order order;
	struct request *request;
	bool has_responded;
};

static void on_started(struct backup_order *o, const char *id)
{
	struct creation *c = list_of(o, struct creation, order);

	json_str(reply_begin(c->request), "id", id);
	(void)json_finish_line(&c->request->json);
	c->has_responded = reply_send(c->request, 202, REPLY_JSON) == 0;
}

static void on_created(struct backup_order *o, int err,
    const struct manifest *m, const char *reason)
{
	struct creation *c = list_of(o, struct creation, order);
	struct request *r = c->request;

	if (c->has_responded) {
		request_unref(r);
	} else if (err) {
		request_finish(r, request_fail(r, err, "%s", reason));
	} else {
		manifest_put_json(m, reply_begin(r));
		request_finish(r, reply_json_line(r));
	}
}

/* Check that the tenant exists, and copy its name to the order. */
static int set_tenant(struct creation *c, struct tally_bytes name)
{
	struct request *r = c->request;
	struct fsm_tenant tenant;
	int err = tenant_get_active(r->view.txn, name, &tenant);

	c->order.tenant = arena_string(&r->arena, name);
	if (err == TALLY_ENOTENANT)
		return request_fail_tenant(r, name);
	if (!err && !tenant.id)
		return request_fail(r, TALLY_ENOTFOUND,
		    "tenant \"%s\" is empty", c->order.tenant);
	return err;
}

int handle_backup_new(struct request *r, const struct backup_new_args *a)
{
	struct creation *c = arena_alloc(&r->arena, sizeof(*c));
	int err;

	c->request = r;
	c->order = (struct backup_order){.label = a->has_label ? a->label : "",
	    .requester = request_is_cluster_admin(r) ? BACKUP_BY_ADMINISTRATOR
						     : BACKUP_BY_USER,
	    .layers_max = a->incremental ? MANIFEST_LAYERS_MAX : 0,
	    .on_started = a->async ? on_started : NULL,
	    .on_done = on_created};
	err = backup_label_check(c->order.label, &r->msg);
	if (!err && strcmp(c->order.label, "latest") == 0)
		err = request_fail(r, TALLY_EINVAL,
		    "the label \"%s\" is reserved; choose another",
		    c->order.label);
	if (!err && a->has_tenant)
		err = set_tenant(c, a->tenant);
	/* The backup cannot move to another node after it has begun. */
	if (!err && request_should_leave_full_node(r))
		err = request_fail(r, TALLY_EFULL, "this node's disk is full");
	if (!err)
		err = backups_create(backups_of(r->host), &c->order, &r->msg);
	if (!err)
		(void)request_ref(r);
	return err;
}
