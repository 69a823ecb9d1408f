// SPDX-License-Identifier: Apache-2.0
/* The operations of the online restore; see undo.h and recovery/restore.h. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <stdio.h>

#include "daemon/handlers/history/undo.h"
#include "daemon/recovery/restore.h"
#include "wire/api/point.h"

struct restoration {
	struct undo undo;
	struct restore_order order; /* if the history cannot serve it */
	struct tally_errmsg why;    /* it cannot */
};

static void on_staged(
    struct restore_order *o, int err, uint64_t revision, const char *reason)
{
	struct restoration *c = list_of(o, struct restoration, order);
	struct request *r = c->undo.request;

	c->undo.revision = revision;
	if (err == TALLY_ENOTSUP && *c->why.text)
		err = TALLY_ERANGE;
	if (err && *c->why.text)
		(void)request_fail(r, err, "%s; %s", c->why.text, reason);
	else if (err)
		(void)request_fail(r, err, "%s", reason);
	undo_finish(&c->undo, err);
}

/* Continue with a source that the history does not cover. */
static int stage(struct undo *u)
{
	struct restoration *c = list_of(u, struct restoration, undo);
	struct restore_order *o = &c->order;
	struct request *r = u->request;

	if (u->point)
		o->query = u->query;
	if (u->point && !*u->backup.manifest.id)
		c->why = r->msg;
	if (!o->warning)
		o->warning = u->backup.warning.text;
	o->query.tenant =
	    u->cmd.tenant.len ? arena_string(&r->arena, u->cmd.tenant) : NULL;
	o->prefix = u->cmd.key.len ? arena_string(&r->arena, u->cmd.key) : NULL;
	o->undo = (struct cmd_undo){.policy = u->cmd.undo.policy,
	    .omits_keys = u->cmd.undo.omits_keys,
	    .omits_blobs = u->cmd.undo.omits_blobs,
	    .saved_revision = u->saved.manifest.state.revision};
	o->saved = *u->saved.manifest.id ? u->saved.manifest.id : NULL;
	o->saved_tenant =
	    *u->saved.manifest.tenant ? u->saved.manifest.tenant : NULL;
	o->is_dry_run = u->is_dry_run;
	o->caller = u->cmd.caller;
	o->fence = u->cmd.fence;
	o->idem = u->cmd.idem;
	o->out = &r->out;
	o->incomplete = &c->undo.incomplete;
	o->on_done = on_staged;
	return restore_submit(r->host, o, &r->msg);
}

static int set_target(
    struct request *r, const struct restore_args *a, struct restoration *c)
{
	char *text = arena_alloc(&r->arena, 24);
	struct point_spec spec = {0};

	if (a->has_time &&
	    (!point_parse(a->time, &spec) ||
		!(spec.kind == POINT_TIME || spec.kind == POINT_AGO)))
		return request_fail(r, TALLY_EINVAL,
		    "argument \"time\" must be a time such as 2026-12-25 14:30 (UTC) or 10m-ago");
	(void)snprintf(text, 24, "%" PRIu64, a->revision);
	if (!a->has_from) {
		c->undo.point = a->has_time ? a->time : text;
		return 0;
	}
	if (spec.kind == POINT_AGO)
		return request_fail(r, TALLY_EINVAL,
		    "another archive requires a time such as 2026-12-25 14:30 (UTC)");
	c->order.query =
	    (struct repo_query){.kind = a->has_time ? REPO_TIME : REPO_REVISION,
		.time_ns = spec.time_ns,
		.revision = a->revision};
	return 0;
}

static int set_source(
    struct request *r, const struct restore_args *a, struct restoration *c)
{
	const bool has_target = a->has_time || a->has_revision;
	const bool is_location =
	    a->has_from && (a->from[0] == '/' || object_store_is_s3(a->from));

	if (!a->has_from && !a->has_upload && !has_target)
		return request_fail(r, TALLY_EINVAL,
		    "name a backup, a time or a revision to restore");
	if (has_target && (a->has_upload || (a->has_from && !is_location)))
		return request_fail(r, TALLY_EINVAL,
		    "give only one point; "
		    "a time or revision can be combined only with the location of an archive");
	if (a->allow_plaintext && !is_location && !a->has_upload)
		return request_fail(r, TALLY_EINVAL,
		    "\"allow_plaintext\" applies only to a path, a URL or an upload; "
		    "for this cluster's locations, set backup.allow_plaintext");
	if (a->has_warning && !a->has_upload)
		return request_reject(r, "warning", "an upload");
	c->order.warning = a->has_warning ? a->warning : NULL;
	c->order.allows_plaintext = a->allow_plaintext;
	c->order.location = is_location ? a->from : NULL;
	c->order.upload = a->has_upload ? a->upload : NULL;
	c->undo.point = a->has_from && !is_location ? a->from : NULL;
	c->undo.source = a->has_upload ? "upload" : a->from;
	return has_target ? set_target(r, a, c) : 0;
}

/* A client that works within a tenant restores only that tenant. */
static int set_scope(
    struct request *r, const struct restore_args *a, struct undo *u)
{
	if (a->has_tenant && r->headers.tenant.p &&
	    !tally_bytes_eq(a->tenant, r->headers.tenant))
		return request_fail(r, TALLY_EINVAL,
		    "argument \"tenant\" conflicts with X-Tally-Tenant");
	if (a->has_tenant)
		u->cmd.tenant = a->tenant;
	else if (!a->has_path && !a->has_prefix && !r->headers.tenant.p &&
		 !r->args.common.has_space)
		u->cmd.tenant.len = 0;
	return undo_set_path(u, a->has_path ? a->path : a->prefix);
}

int handle_restore(struct request *r, const struct restore_args *a)
{
	struct restoration *c = arena_alloc(&r->arena, sizeof(*c));
	struct undo *u = &c->undo;
	int err;

	undo_init(u, r, CMD_RESTORE);
	u->cmd.caller.flags = 0;
	u->cmd.fence = r->headers.fence;
	u->cmd.undo.policy = a->skip_conflicts ? UNDO_SKIP : UNDO_REFUSE;
	u->is_dry_run = a->dry_run;
	u->saved_name = a->has_saved ? a->saved : NULL;
	u->on_outside = stage;
	c->order.accepts_namesakes = a->force;
	err = set_source(r, a, c);
	if (!err)
		err = set_scope(r, a, u);
	if (!err && !a->dry_run && !a->yes)
		err = request_fail(r, TALLY_EINVAL,
		    "a restore replaces current data; add --yes to confirm, or --dry-run to list the changes");
	return err ? err : undo_submit(u);
}

int handle_restore_status(struct request *r)
{
	restore_status(r->host, reply_begin(r));
	return reply_json_line(r);
}

struct upload {
	struct restore_piece piece;
	struct request *request;
};

static void on_uploaded(struct restore_piece *p, int err, const char *reason)
{
	struct request *r = list_of(p, struct upload, piece)->request;

	request_finish(
	    r, err ? request_fail(r, err, "%s", reason) : reply_ok(r));
}

int handle_restore_upload(
    struct request *r, const struct restore_upload_args *a)
{
	struct upload *u = arena_alloc(&r->arena, sizeof(*u));
	int err;

	/* The restore cannot move to another node after its upload. */
	if (!a->offset && request_should_leave_full_node(r))
		return request_fail(r, TALLY_EFULL, "this node's disk is full");
	u->request = r;
	u->piece = (struct restore_piece){.upload = a->upload,
	    .offset = a->offset,
	    .data = a->data,
	    .on_done = on_uploaded};
	err = restore_upload(r->host, &u->piece, &r->msg);
	if (!err)
		(void)request_ref(r);
	return err;
}
