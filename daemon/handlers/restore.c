// SPDX-License-Identifier: Apache-2.0
/* The operations of the online restore; see service/restore.h. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>

#include "backup/catalog.h"
#include "daemon/api/audit.h"
#include "daemon/service/restore.h"

struct restoration {
	struct restore_order order;
	struct request *request;
};

static const char *copy_text(struct request *r, struct tally_bytes text)
{
	return memcpy(arena_alloc(&r->arena, text.len + 1), text.p, text.len);
}

static void audit_restore(const struct request *r,
    const struct restore_order *o, int err, uint64_t revision)
{
	struct tally_buf *line = audit_event_begin(r, "restore");
	const char *source = o->upload ? "upload"
			     : o->from ? o->from
				       : "archive";

	if (!line)
		return;
	json_add(line, "source",
	    tally_bytes(source, strnlen(source, TALLY_PATH_MAX)));
	if (o->tenant)
		json_add(line, "tenant_id", tally_bytes_str(o->tenant));
	if (o->prefix)
		json_add(line, "prefix",
		    tally_bytes(o->prefix, strnlen(o->prefix, TALLY_PATH_MAX)));
	if (err)
		json_add(line, "code", tally_bytes_str(tally_err_name(err)));
	else
		tally_buf_printf(line, ",\"revision\":%" PRIu64, revision);
	audit_event_end(r);
}

static void on_restored(
    struct restore_order *o, int err, uint64_t revision, const char *reason)
{
	struct request *r = list_of(o, struct restoration, order)->request;

	if (!o->is_dry_run)
		audit_restore(r, o, err, revision);
	if (revision)
		request_set_revision(r, revision);
	request_finish(
	    r, err ? request_fail(r, err, "%s", reason) : reply_json(r));
}

static int set_source(
    struct request *r, const struct restore_args *a, struct restore_order *o)
{
	const bool has_target = a->has_time || a->has_revision;
	const bool is_location =
	    a->has_from && (a->from[0] == '/' || object_store_is_s3(a->from));

	if (!a->has_from && !a->has_upload && !has_target)
		return request_fail(r, TALLY_EINVAL,
		    "name a backup, a time or a revision to restore");
	if (a->has_from && !is_location && !backup_id_valid(a->from) &&
	    strcmp(a->from, "latest") != 0)
		return request_fail(r, TALLY_EINVAL,
		    "argument \"from\" must be a backup ID, latest, an "
		    "absolute path or an s3:// URL");
	if (has_target && (a->has_upload || (a->has_from && !is_location)))
		return request_fail(r, TALLY_EINVAL,
		    "a backup holds a single revision; a time or revision "
		    "requires the archive");
	if (a->has_time && !tally_clock_parse(a->time, &o->target.time_ns))
		return request_fail(r, TALLY_EINVAL,
		    "argument \"time\" must be an RFC 3339 time with a zone, "
		    "such as 2026-12-25T14:30:00Z");
	if (has_target)
		o->target.kind = a->has_time ? ARCHIVE_TIME : ARCHIVE_REVISION;
	o->target.revision = a->revision;
	o->from = a->has_from ? a->from : NULL;
	o->upload = a->has_upload ? a->upload : NULL;
	return 0;
}

/* A client that works within a tenant restores only that tenant. */
static int set_scope(
    struct request *r, const struct restore_args *a, struct restore_order *o)
{
	if (a->has_tenant && r->headers.tenant.p &&
	    !tally_bytes_eq(a->tenant, r->headers.tenant))
		return request_fail(r, TALLY_EINVAL,
		    "argument \"tenant\" conflicts with X-Tally-Tenant");
	if (a->has_prefix && memchr(a->prefix.p, 0, a->prefix.len))
		return request_fail(
		    r, TALLY_EINVAL, "argument \"prefix\" contains a NUL byte");
	if (a->has_prefix)
		o->prefix = copy_text(r, a->prefix);
	if (a->has_tenant)
		o->tenant = copy_text(r, a->tenant);
	else if (a->has_prefix || r->headers.tenant.p)
		o->tenant = copy_text(r, r->client.tenant);
	return 0;
}

int handle_restore(struct request *r, const struct restore_args *a)
{
	struct restoration *c = arena_alloc(&r->arena, sizeof(*c));
	int err;

	c->request = r;
	c->order = (struct restore_order){.is_dry_run = a->dry_run,
	    .caller = {.uid = r->client.caller.uid},
	    .idem = arena_copy(&r->arena, r->headers.idempotency_key),
	    .out = &r->out,
	    .on_done = on_restored};
	propose_set_author(r, &c->order.caller);
	err = set_source(r, a, &c->order);
	if (!err)
		err = set_scope(r, a, &c->order);
	if (!err && !a->dry_run && !a->yes)
		err = request_fail(r, TALLY_EINVAL,
		    "a restore replaces current data; add --yes to confirm, or "
		    "--dry-run to list the changes");
	if (!err)
		err = restore_submit(r->host, &c->order, &r->msg);
	if (!err)
		(void)request_ref(r);
	return err;
}

int handle_restore_status(struct request *r)
{
	restore_status(r->host, &r->out);
	return reply_json(r);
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

	u->request = r;
	u->piece = (struct restore_piece){.upload = a->upload,
	    .offset = a->offset,
	    .data = arena_copy(&r->arena, a->data),
	    .on_done = on_uploaded};
	err = restore_upload(r->host, &u->piece, &r->msg);
	if (!err)
		(void)request_ref(r);
	return err;
}
