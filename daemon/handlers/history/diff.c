// SPDX-License-Identifier: Apache-2.0
/* The differences between two points, or between two backups. Within the
 * history, only the paths that changed in between are compared. If a state had
 * to be rebuilt, all paths are. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/text.h"
#include "daemon/api/past_read.h"
#include "daemon/api/point.h"
#include "daemon/handlers/history/compare.h"
#include "daemon/handlers/history/scan.h"
#include "daemon/recovery/past.h"
#include "daemon/recovery/restore_advice.h"
#include "fsm/history/history_paths.h"

/* One of the two states: a rebuilt one, or else a revision in the history. */
struct source {
	const char *name; /* until it has been resolved */
	struct past_point *point;
	uint64_t revision;
};

struct diff {
	struct scan scan;
	struct request *request;
	struct past_waiter waiter;
	struct source old, new;
	struct comparison compare;
	uint64_t limit;
	bool has_patches, hides_private;
	bool is_of_backups;
	bool may_restore; /* the client */

	/* The position, and the last namespace to compare. */
	enum tally_space space, last_space;
	struct tally_bytes
	    after; /* with a NULL pointer before the first path */
	uint8_t after_buf[TALLY_PATH_MAX];

	/* For the scan's thread. */
	struct store_txn *txn;   /* of this node's store */
	uint32_t tenant;         /* in that store */
	struct tally_buf cursor; /* the namespace and path of the last item */
	bool has_item;
	bool has_expired; /* need is the first item whose contents have */
	struct restore_need need;
};

static const char KEYS[] = "keys", BLOBS[] = "blobs";

/* --- The scan */

static int source_open(struct diff *d, const struct source *s, struct side *out)
{
	char text[24];
	int err;

	if (s->point) {
		err = store_begin_read(s->point->store, &out->txn);
		return err ? err
			   : query_scope(out->txn, TALLY_SPACE_KEYS,
				 d->request->client.tenant, &out->scope);
	}
	err = side_open(out, d->txn, d->tenant, s->revision);
	(void)snprintf(text, sizeof(text), "%" PRIu64, s->revision);
	return err == TALLY_ERANGE
		   ? point_fail_range(d->txn, d->tenant, text, &d->scan.job.msg)
		   : err;
}

static void source_close(const struct source *s, struct side *side)
{
	side_close(side);
	if (s->point)
		store_abort(side->txn);
}

/* Return the older of the revisions that are read from the history. */
static uint64_t oldest_revision(const struct diff *d)
{
	return MIN(d->old.point ? UINT64_MAX : d->old.revision,
	    d->new.point ? UINT64_MAX : d->new.revision);
}

static int find_paths(struct diff *d, struct path_batch *b)
{
	const struct side *old = &d->compare.old, *new = &d->compare.new;
	int err;

	b->space = d->space;
	b->top = d->compare.top;
	b->after = d->after;
	b->count = 0;
	if (!d->old.point && !d->new.point)
		return path_batch_changed(b, d->txn, d->tenant,
		    oldest_revision(d), MAX(d->old.revision, d->new.revision));
	err =
	    path_batch_add_all(b, old->txn, old->scope.tenant, old->scope.past);
	return err ? err
		   : path_batch_add_all(
			 b, new->txn, new->scope.tenant, new->scope.past);
}

static void set_after(struct diff *d, struct tally_bytes path)
{
	if (path.len)
		memcpy(d->after_buf, path.p, path.len);
	d->after = tally_bytes(d->after_buf, path.len);
}

/* Compare one path, or set has_more if it is for the next page. */
static int diff_path(struct diff *d, struct tally_bytes path)
{
	struct json_writer *out = &d->request->json;
	struct pair p;
	int err = scan_check(&d->scan);

	if (err)
		return err;
	err = pair_get(&d->compare, d->space, path, &p);
	if (err)
		return err == TALLY_EACCES || err == TALLY_ERANGE ? 0 : err;
	err = pair_get_contents(&d->compare, &p);
	if (err || !pair_differs(&p))
		return err;
	/* A page ends only after an item, so the cursor discloses no name. */
	d->scan.has_more = d->has_item && scan_is_full(&d->scan);
	if (d->scan.has_more)
		return 0;
	if (p.is_lost && !d->has_expired) {
		d->has_expired = true;
		err = restore_need_init(&d->need, d->txn, d->compare.caller,
		    d->request->client.tenant, d->space, path);
		/* An entry that was added has contents only at the end. */
		d->need.revision = p.has_old && !d->old.point ? d->old.revision
							      : d->new.revision;
		if (err)
			return err;
	}
	scan_begin_item(&d->scan);
	pair_put_name(&p, out);
	if (!p.has_old)
		json_str(out, "change", "added");
	else
		json_str(out, "change", p.has_new ? "modified" : "deleted");
	if (d->has_patches)
		pair_put_patch(&d->compare, &p, out);
	json_end(out);
	d->has_item = true;
	tally_buf_reset(&d->cursor);
	tally_buf_printf(
	    &d->cursor, "%s/", d->space == TALLY_SPACE_BLOBS ? BLOBS : KEYS);
	tally_buf_put(&d->cursor, path.p, path.len);
	return d->cursor.err;
}

static int diff_paths(struct diff *d)
{
	struct path_batch *b = malloc(sizeof(*b));
	int err = b ? 0 : TALLY_ENOMEM;

	while (!err && !d->scan.has_more && !(err = find_paths(d, b))) {
		for (size_t i = 0; !err && !d->scan.has_more && i < b->count;
		     i++) {
			set_after(
			    d, tally_bytes(b->paths[i].bytes, b->paths[i].len));
			err = diff_path(d, d->after);
		}
		if (b->count == PATH_BATCH)
			continue;
		if (d->space == d->last_space)
			break;
		d->space = d->last_space;
		d->after = tally_bytes(NULL, 0);
	}
	free(b);
	return err;
}

/* Append whether the top exists in either state,
 * as far as the client may know. */
static int put_exists(struct diff *d)
{
	const struct comparison *c = &d->compare;
	int err = TALLY_ENOTFOUND;

	for (int i = 0; i < 4 && err == TALLY_ENOTFOUND; i++) {
		const struct side *side = i % 2 ? &c->old : &c->new;
		struct query_scope scope = side->scope;
		struct tally_attr attr;

		scope.space = i / 2 ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS;
		if (d->request->args.common.has_space &&
		    scope.space != d->request->space)
			continue;
		err = query_access(side->txn, &scope, c->caller, c->top, 0);
		if (!err)
			err = query_stat(side->txn, &scope, c->top, &attr);
	}
	json_bool(&d->request->json, "exists", err != TALLY_ENOTFOUND);
	return err == TALLY_ENOTFOUND || err == TALLY_ERANGE ? 0 : err;
}

static void put_source(
    const struct diff *d, const char *name, const struct source *s)
{
	if (s->point)
		json_str(&d->request->json, name,
		    s->point->fixed_name +
			(d->is_of_backups ? strlen(PAST_BACKUP) : 0));
	else
		json_u64_str(&d->request->json, name, s->revision);
}

static int put_page(struct diff *d)
{
	struct json_writer *out = reply_begin(d->request);
	int err = 0;

	put_source(d, d->is_of_backups ? "old" : "from", &d->old);
	put_source(d, d->is_of_backups ? "new" : "to", &d->new);
	if (!d->is_of_backups && !(err = put_exists(d)))
		err = compare_put_gaps(
		    &d->compare, d->txn, d->tenant, oldest_revision(d), out);
	json_array(out, "changes");
	if (!err)
		err = diff_paths(d);
	json_end(out);
	if (d->scan.has_more && !d->is_of_backups)
		json_base64(out, "cursor", tally_buf_bytes(&d->cursor));
	return err;
}

static void put_expired(struct diff *d)
{
	struct tally_errmsg msg = {
	    "the old version of a file has expired from the history"};

	d->need.is_admin = d->may_restore;
	restore_advise(d->request->host, &d->need, &d->scan.job.progress, &msg);
	json_str(&d->request->json, "warning", msg.text);
}

static int run_diff(struct job *j)
{
	struct diff *d = list_of(j, struct diff, scan.job);
	int err = store_begin_read(d->request->host->opts.store, &d->txn);

	if (err)
		return err;
	if (d->hides_private)
		d->compare.now =
		    (struct side){.txn = d->txn, .scope.tenant = d->tenant};
	err = source_open(d, &d->old, &d->compare.old);
	if (!err)
		err = source_open(d, &d->new, &d->compare.new);
	if (!err)
		err = put_page(d);
	source_close(&d->old, &d->compare.old);
	source_close(&d->new, &d->compare.new);
	store_abort(d->txn);
	if (!err && d->has_expired)
		put_expired(d);
	return err;
}

/* --- Requests */

static int diff_continue(struct diff *d);

static void on_rebuilt(struct request *r, struct past_point *point, int err)
{
	struct diff *d = r->context;

	*(d->old.name ? &d->old : &d->new) = (struct source){.point = point};
	request_finish(r, err ? err : diff_continue(d));
}

static void on_backup(struct past_waiter *w, struct past_point *point, int err,
    const struct tally_errmsg *msg)
{
	struct request *r = list_of(w, struct diff, waiter)->request;

	if (err)
		r->msg = *msg;
	else if (point->tenant &&
		 !tally_bytes_eq(
		     tally_bytes_str(point->tenant), r->client.tenant))
		err = point_fail_tenant(&r->msg, point->name, point->tenant);
	else if (msg)
		point_warn(r, msg);
	on_rebuilt(r, point, err);
}

/* As with `history --since`, the start of a range may precede a cluster whose
 * history is complete. It then stands for revision 0, the empty store. */
static int source_resolve(struct diff *d, struct source *s)
{
	struct resolved_point p;
	const int err = request_resolve(d->request, s->name, &p);

	s->revision = p.revision;
	return err == TALLY_ERANGE && s == &d->old && p.is_too_old &&
		       !p.revision
		   ? 0
		   : err;
}

/* Resolve or rebuild the next state that needs it, or else start the scan. */
static int diff_continue(struct diff *d)
{
	struct request *r = d->request;
	struct source *s;

	while ((s = d->old.name ? &d->old : &d->new)->name) {
		int err;

		if (d->is_of_backups) {
			d->waiter.done = on_backup;
			past_get(request_ref(r)->host, s->name, &d->waiter);
			return 0;
		}
		err = source_resolve(d, s);
		if (err == TALLY_ERANGE)
			return past_read_rebuild(r, s->name, on_rebuilt);
		if (err)
			return err;
		s->name = NULL;
	}
	return scan_start(&d->scan, r, d->limit, run_diff);
}

static void diff_free(struct request *r)
{
	struct diff *d = r->context;

	past_put(d->old.point);
	past_put(d->new.point);
	tally_buf_fini(&d->cursor);
}

static struct diff *diff_new(struct request *r, uint64_t limit)
{
	struct diff *d = arena_alloc(&r->arena, sizeof(*d));

	d->request = r;
	d->limit = limit;
	d->may_restore = request_may_administer(r);
	tally_buf_init(&d->cursor, sizeof(BLOBS) + TALLY_PATH_MAX);
	r->context = d;
	r->on_free = diff_free;
	return d;
}

/* Report whether the comparison can continue in d->space, which a cursor gives
 * as name. */
static bool is_cursor_space(const struct diff *d, struct tally_bytes name)
{
	if (d->space > d->last_space)
		return false;
	return d->space != TALLY_SPACE_KEYS ||
	       tally_bytes_eq(name, tally_bytes_str(KEYS));
}

static int set_cursor(struct diff *d, const char *text)
{
	const int err = tally_base64_decode(tally_bytes_str(text), &d->cursor);
	struct tally_bytes path = tally_buf_bytes(&d->cursor);
	const struct tally_bytes space = tally_bytes_cut(&path, '/');

	if (tally_bytes_eq(space, tally_bytes_str(BLOBS)))
		d->space = TALLY_SPACE_BLOBS;
	if (err || path.len > TALLY_PATH_MAX || !is_cursor_space(d, space))
		return request_fail(d->request, TALLY_EINVAL,
		    "argument \"cursor\" must be that of the previous page");
	set_after(d, path);
	return 0;
}

int handle_diff(struct request *r, const struct diff_args *a)
{
	struct diff *d = diff_new(r, a->limit);
	int err = compare_init(&d->compare, r, a->path);

	d->tenant = r->view.scope.tenant;
	d->old.name = a->from;
	d->new.name = a->to ? a->to : "now";
	d->has_patches = !a->name_status;
	d->hides_private = a->hide_private;
	d->space = r->space;
	d->last_space = r->args.common.has_space ? r->space : TALLY_SPACE_BLOBS;
	if (!err && a->cursor)
		err = set_cursor(d, a->cursor);
	return err ? err : diff_continue(d);
}

static const char *backup_name(struct request *r, const char *id)
{
	char *name = arena_alloc(&r->arena, PAST_NAME_MAX);

	(void)snprintf(name, PAST_NAME_MAX, PAST_BACKUP "%s", id);
	return name;
}

int handle_backup_diff(struct request *r, const struct backup_diff_args *a)
{
	struct diff *d = diff_new(r, a->limit);
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	d->is_of_backups = true;
	d->compare.caller = &r->client.caller;
	d->old.name = backup_name(r, a->old);
	d->new.name = backup_name(r, a->new);
	d->space = a->blobs ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS;
	d->last_space = d->space;
	set_after(d, a->after);
	return err ? err : diff_continue(d);
}
