// SPDX-License-Identifier: Apache-2.0
/* The versions of a key, and the differences between two backups. Both are
 * computed by a job, which writes the response into request->out. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <stdio.h>

#include "daemon/service/backups.h"
#include "daemon/service/past.h"
#include "wire/api_key.h"

enum { PAGE_DEFAULT = 1000, PAGE_MAX = 10000, SCANS_MAX = 8 };

struct scans {
	unsigned count;
	atomic_bool is_stopping;
};

static void on_drain(struct host *h, void *state)
{
	(void)h;
	((struct scans *)state)->is_stopping = true;
}

const struct service history_service = {
    .size = sizeof(struct scans), .on = {[SERVICE_DRAIN] = on_drain}};

/* Produces one page of a JSON array. */
struct scan {
	struct backup_job job;
	struct scans *all;
	struct request *request;
	uint64_t left;
	bool has_more;
};

static void on_scanned(struct backup_job *j)
{
	struct scan *s = list_of(j, struct scan, job);
	struct request *r = s->request;

	s->all->count--;
	if (j->err && !s->has_more) {
		r->msg = j->msg;
		request_finish(r, j->err == TALLY_EAUTH ? TALLY_EIO : j->err);
		return;
	}
	tally_buf_printf(
	    &r->out, "],\"more\":%s}", s->has_more ? "true" : "false");
	request_finish(r, reply_json(r));
}

static int scan_start(struct scan *s, struct request *r, uint64_t limit,
    int (*run)(struct backup_job *j))
{
	int err;

	*s = (struct scan){.job = {.run = run, .done = on_scanned},
	    .all = host_state(r->host, &history_service),
	    .request = r,
	    .left = page_size(limit, PAGE_DEFAULT, PAGE_MAX)};
	if (s->all->count >= SCANS_MAX)
		return request_fail(r, TALLY_EBUSY,
		    "%d history and diff requests are in progress; try again",
		    SCANS_MAX);
	err = request_hold(r, SHARE_HISTORY_SCANS, 1, SCANS_MAX);
	if (err)
		return err;
	err = backups_submit(backups_of(r->host), &s->job);
	if (err) {
		r->msg = s->job.msg;
		return err;
	}
	s->all->count++;
	(void)request_ref(r);
	return 0;
}

static int scan_check(struct scan *s)
{
	if (!s->all->is_stopping)
		return 0;
	return tally_fail(&s->job.msg, TALLY_EAGAIN, "this node is stopping");
}

/* Begin an object in the array, or return TALLY_EINTR if the page is full. */
static int scan_begin_item(struct scan *s)
{
	s->has_more = !s->left;
	if (s->has_more)
		return TALLY_EINTR;
	s->left--;
	json_separate(&s->request->out);
	tally_buf_str(&s->request->out, "{");
	return 0;
}

/* --- Versions */

struct versions {
	struct scan scan;
	struct tally_bytes key; /* in STORE_ENTRY */
	uint64_t first;
	/* A revision can write a record repeatedly; its last effect counts. */
	uint64_t last;
	size_t last_offset; /* of its "op" member in the response */
};

static int put_version(struct versions *v, const struct journal_revision *r)
{
	struct tally_buf *out = &v->scan.request->out;
	char time[32];
	int err = scan_begin_item(&v->scan);

	if (err)
		return err;
	/* Round up, so that the state at this time includes the change. */
	tally_clock_rfc3339(r->time_ns + NS_PER_MS - 1, time);
	tally_buf_printf(out,
	    "\"revision\":%" PRIu64 ",\"time\":\"%s\",\"uid\":%" PRIu32,
	    r->revision, time, r->uid);
	if (r->key_id.len == APIKEY_ID_LEN)
		tally_buf_printf(out, ",\"key_id\":\"%016" PRIx64 "\"",
		    get_be64(r->key_id.p));
	v->last = r->revision;
	v->last_offset = out->len;
	return out->err;
}

static int on_change(const struct archive_change *c, void *arg)
{
	struct versions *v = arg;
	struct tally_buf *out = &v->scan.request->out;
	int err = scan_check(&v->scan);

	if (!err && !c->revision && !(err = scan_begin_item(&v->scan)))
		tally_buf_printf(out,
		    "\"revision\":%" PRIu64 ",\"op\":\"gap\",\"first\":%" PRIu64
		    "}",
		    c->gap_last, c->gap_first);
	if (err || !c->revision || c->effect->db != STORE_ENTRY ||
	    !tally_bytes_eq(c->effect->key, v->key))
		return err;
	if (c->revision->revision != v->last)
		err = put_version(v, c->revision);
	if (err)
		return err;
	out->len = v->last_offset;
	tally_buf_printf(out, ",\"op\":\"%s\"}",
	    c->effect->kind == JOURNAL_DELETE ? "delete" : "put");
	return out->err;
}

static int run_versions(struct backup_job *j)
{
	struct versions *v = list_of(j, struct versions, scan.job);
	struct archive archive;
	int err = past_open_archive(v->scan.request->host, &archive, &j->msg);

	if (err)
		return err;
	err = archive_changes(
	    &archive, v->first, UINT64_MAX, on_change, v, &j->msg);
	object_store_close(archive.objects);
	return err;
}

int handle_history(struct request *r, const struct history_args *a)
{
	struct versions *v = arena_alloc(&r->arena, sizeof(*v));

	v->key = entry_key(arena_alloc(&r->arena, ENTRY_KEY_MAX),
	    a->blob ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS,
	    r->view.scope.tenant, a->key);
	v->first = a->after + 1;
	tally_buf_str(&r->out, "{\"versions\":[");
	return scan_start(&v->scan, r, a->limit, run_versions);
}

/* --- Ranges */

static int on_range(const struct archive_range *range, void *arg)
{
	struct scan *s = arg;
	char from[32], to[32];
	int err = scan_begin_item(s);

	if (err)
		return err;
	/* Round inwards, so that a restore accepts both times. */
	tally_clock_rfc3339(range->first_ns + NS_PER_MS - 1, from);
	tally_clock_rfc3339(range->last_ns, to);
	tally_buf_printf(&s->request->out,
	    "\"from\":\"%s\",\"to\":\"%s\",\"first_revision\":%" PRIu64
	    ",\"last_revision\":%" PRIu64 "}",
	    from, to, range->first, range->last);
	return s->request->out.err;
}

static int run_ranges(struct backup_job *j)
{
	struct scan *s = list_of(j, struct scan, job);
	struct archive archive;
	int err = past_open_archive(s->request->host, &archive, &j->msg);

	if (err)
		return err;
	err = archive_ranges(&archive, on_range, s, &j->msg);
	object_store_close(archive.objects);
	return err;
}

int handle_archive_ranges(struct request *r)
{
	if (!r->host->parts.node)
		return request_fail(r, TALLY_EAGAIN, "the node is starting");
	tally_buf_str(&r->out, "{\"ranges\":[");
	return scan_start(arena_alloc(&r->arena, sizeof(struct scan)), r,
	    PAGE_MAX, run_ranges);
}

/* --- Differences */

/* The entries of one tenant and namespace in a backup. */
struct side {
	struct past_point *point;
	struct store_txn *txn;
	struct store_iter *iter;
	struct query_scope scope;
	uint8_t head[ENTRY_KEY_MAX]; /* starts with the head of their keys */
	bool is_at_end;
	struct tally_bytes path;
	struct entry entry;
};

struct diff {
	struct scan scan;
	struct past_waiter waiter;
	struct request *request;
	const struct backup_diff_args *args;
	struct tally_bytes tenant, after;
	struct side old, new;
};

/* Move to the next entry, or to the first one whose path is at least *from. */
static int side_move(struct side *s, const struct tally_bytes *from)
{
	struct tally_bytes key, value;
	int err = from ? store_iter_seek(s->iter,
			     entry_key(s->head, s->scope.space, s->scope.tenant,
				 *from),
			     &key, &value)
		       : store_iter_next(s->iter, &key, &value);

	s->is_at_end = err || !tally_bytes_starts(key,
				  tally_bytes(s->head, ENTRY_KEY_HEAD_LEN));
	if (s->is_at_end)
		return err == TALLY_ENOTFOUND ? 0 : err;
	s->path = entry_key_path(key);
	return entry_decode(value, &s->entry);
}

static int side_open(const struct diff *d, struct side *s)
{
	int err = store_begin_read(s->point->store, &s->txn);

	if (!err)
		err = query_scope(s->txn,
		    d->args->blobs ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS,
		    d->tenant, &s->scope);
	if (!err)
		err = store_iter_open(s->txn, STORE_ENTRY, &s->iter);
	return err ? err : side_move(s, &d->after);
}

static void side_close(struct side *s)
{
	if (s->iter)
		store_iter_close(s->iter);
	store_abort(s->txn);
}

/* Times and revisions are ignored, as by diff(1). */
static bool is_same(const struct entry *a, const struct entry *b)
{
	return a->kind == b->kind && a->mode == b->mode && a->uid == b->uid &&
	       a->gid == b->gid && tally_bytes_eq(a->value, b->value) &&
	       tally_bytes_eq(a->xattrs, b->xattrs);
}

static int put_difference(
    struct diff *d, const char *change, const struct side *s)
{
	struct tally_buf *out = &d->request->out;
	int err;

	/* Neither the root nor the end of the previous page is reported. */
	if (tally_bytes_eq(s->path, d->after))
		return 0;
	err = scan_begin_item(&d->scan);
	if (err)
		return err;
	json_add(out, "path", s->path);
	tally_buf_printf(out, ",\"change\":\"%s\",\"kind\":\"%s\"}", change,
	    tally_kind_name(s->entry.kind));
	return out->err;
}

static int diff_step(struct diff *d)
{
	struct side *old = &d->old, *new = &d->new;
	const int order = old->is_at_end ? 1
			  : new->is_at_end
			      ? -1
			      : tally_bytes_cmp(old->path, new->path);
	int err = scan_check(&d->scan);

	if (!err && order < 0)
		err = put_difference(d, "deleted", old);
	else if (!err && order > 0)
		err = put_difference(d, "added", new);
	else if (!err && !is_same(&old->entry, &new->entry))
		err = put_difference(d, "modified", new);
	if (!err && order <= 0)
		err = side_move(old, NULL);
	return !err && order >= 0 ? side_move(new, NULL) : err;
}

static int run_diff(struct backup_job *j)
{
	struct diff *d = list_of(j, struct diff, scan.job);
	int err = side_open(d, &d->old);

	if (!err)
		err = side_open(d, &d->new);
	while (!err && !(d->old.is_at_end && d->new.is_at_end))
		err = diff_step(d);
	side_close(&d->old);
	side_close(&d->new);
	return err;
}

static void get_backup(struct diff *d, const char *id)
{
	char name[PAST_NAME_MAX];

	(void)snprintf(name, sizeof(name), PAST_BACKUP "%s", id);
	past_get(d->request->host, name, &d->waiter);
}

static struct tally_bytes backup_id(const struct side *s)
{
	return tally_bytes_str(s->point->name + strlen(PAST_BACKUP));
}

static void on_backup(struct past_waiter *w, struct past_point *point, int err,
    const struct tally_errmsg *msg)
{
	struct diff *d = list_of(w, struct diff, waiter);
	struct request *r = d->request;

	if (err) {
		r->msg = *msg;
		request_finish(r, err);
	} else if (!d->old.point) {
		d->old.point = point;
		get_backup(d, d->args->new);
	} else {
		d->new.point = point;
		tally_buf_str(&r->out, "{");
		json_add(&r->out, "old", backup_id(&d->old));
		json_add(&r->out, "new", backup_id(&d->new));
		tally_buf_str(&r->out, ",\"changes\":[");
		request_finish(
		    r, scan_start(&d->scan, r, d->args->limit, run_diff));
	}
}

static void diff_free(struct request *r)
{
	struct diff *d = r->context;

	past_put(d->old.point);
	past_put(d->new.point);
}

int handle_backup_diff(struct request *r, const struct backup_diff_args *a)
{
	struct diff *d = arena_alloc(&r->arena, sizeof(*d));
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (err)
		return err;
	*d = (struct diff){.waiter.done = on_backup,
	    .request = request_ref(r),
	    .args = a,
	    .tenant = arena_copy(&r->arena, r->client.tenant),
	    .after = arena_copy(&r->arena, a->after)};
	r->context = d;
	r->on_free = diff_free;
	get_backup(d, a->old);
	return 0;
}
