// SPDX-License-Identifier: Apache-2.0
/* Dumps. Each has its own read transaction, and so sees one revision however
 * long it takes. More is read only when the client has consumed the output. */
#include <config.h>

#include "daemon/handlers/blob/blob.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "daemon/api/past_read.h"
#include "daemon/api/point.h"
#include "daemon/recovery/past.h"
#include "wire/api/dump.h"
#include "wire/record/stage.h"

enum {
	DUMPS_MAX = 8,
	ORIGIN_MAX = 192,
	SLICE_BYTES = 192 << 10, /* of output or blob data per loop turn */
	SLICE_ENTRIES = 2048,
	/* An open transaction prevents the reuse of pages, so a client that
	 * stops reading is disconnected. */
	STALL_MS = 300000,
	/* A mirror repeats its fetch, so it yields much sooner
	 * to other dumps. */
	FETCH_STALL_MS = 5000,
	/* Nor may a tenant prevent it indefinitely by reading slowly. */
	CONFINED_MAX_MS = 900000,
};

struct dumps {
	unsigned count; /* must be first; see transfer_begin */
	struct list all;
};

struct dump {
	struct transfer transfer;
	struct list node;
	tally_msec active_ms;
	size_t queued; /* bytes, when last examined */
	struct tally_bytes prefix;
	struct store_txn *txn;
	struct query_scope scope; /* its space is the one being read */
	bool includes_blobs;
	bool is_base; /* of an apply */
	bool omits_values;
	uint8_t base_digest[STAGE_DIGEST_LEN];
	struct history_view past; /* if scope.past is set */
	struct history_iter cursor;
	uint8_t low[ENTRY_KEY_MAX]; /* its prefix */
	bool is_in_space, has_seen_top;
	uint64_t entries;
	bool is_complete;

	/* For dump_missing. */
	bool is_fetch;
	struct tally_bytes have; /* sorted digests */
	bool is_outline;
	size_t hashed; /* bytes in this slice */

	/* The blob being sent. The list is a copy, since workers read it. */
	struct tally_buf list_bytes;
	struct blob_list list;
	struct tally_bytes path;
	uint64_t offset;    /* of the next byte to send */
	uint64_t chunk_end; /* offset at which the next chunk must be read */
	uint8_t *chunk;
	int chunk_err;
};

static struct dump *dump_of(struct transfer *t)
{
	return list_of(t, struct dump, transfer);
}

static void dump_fini(struct transfer *t)
{
	struct dump *d = dump_of(t);

	list_del(&d->node);
	history_iter_close(&d->cursor);
	history_view_close(&d->past);
	if (d->txn)
		store_abort(d->txn);
	if (!t->request->client.is_confined)
		blob_hold(t->request->host->parts.blob, false);
	tally_buf_fini(&d->list_bytes);
	free(d->chunk);
}

/* Report whether a prefix with a final slash includes e, the entry that it
 * names. */
static bool includes_top(const struct dump *d, const struct entry *e)
{
	if (e->kind == TALLY_KIND_DIR || d->is_base)
		return true;
	/* A mirror can have a single file, if its API key covers that. */
	return d->is_fetch && e->kind == TALLY_KIND_FILE &&
	       tally_bytes_starts(
		   d->path, d->transfer.request->client.caller.prefix);
}

/* Get the entry that a prefix with a final slash names. */
static int top_entry(struct dump *d, struct entry *out)
{
	int err;

	d->has_seen_top = true;
	d->path = tally_path_trim(d->prefix);
	if (d->path.len + 1 != d->prefix.len || tally_path_check(d->path))
		return TALLY_ENOTFOUND;
	err = query_entry(d->txn, &d->scope, d->path, out);
	return err == TALLY_ERANGE || (!err && !includes_top(d, out))
		   ? TALLY_ENOTFOUND
		   : err;
}

/* Advance to the next entry of the space, or return TALLY_ENOTFOUND. */
static int next_entry(struct dump *d, struct entry *out)
{
	struct tally_bytes key = {0};
	int err;

	if (!d->has_seen_top && (err = top_entry(d, out)) != TALLY_ENOTFOUND)
		return err;
	if (d->is_in_space) {
		err = history_iter_next(&d->cursor, &key);
	} else {
		const struct tally_bytes low = entry_key(
		    d->low, d->scope.space, d->scope.tenant, d->prefix);

		d->is_in_space = true;
		err = history_iter_open(d->txn, d->scope.past, low, &d->cursor);
		if (!err)
			err = history_iter_seek(&d->cursor, low, &key);
	}
	if (err)
		return err;
	d->path = entry_key_path(key);
	return history_iter_entry(&d->cursor,
	    d->scope.past ? HISTORY_ATTRIBUTES : HISTORY_CONTENTS, out);
}

/* Check the caller's rights, and get the contents of a past entry. */
static int open_entry(struct dump *d, struct entry *e)
{
	const struct cmd_caller *caller = &d->transfer.request->client.caller;
	const struct tally_bytes path = d->path;
	int err = 0;

	/* The error must not name an entry that the caller cannot list. */
	if (d->scope.past && path.len > d->prefix.len) {
		d->path.len = tally_path_parent(path);
		err = query_access(
		    d->txn, &d->scope, caller, d->path, QUERY_READ);
	}
	if (err)
		return err;
	d->path = path;
	err = query_access(d->txn, &d->scope, caller, path, QUERY_READ);
	/* The top entry precedes the cursor, and already has its contents. */
	return err || !d->scope.past || !d->is_in_space ||
		       e->kind == TALLY_KIND_DIR
		   ? err
		   : history_iter_entry(&d->cursor, HISTORY_CONTENTS, e);
}

static void end_space(struct dump *d)
{
	char digest[2 * STAGE_DIGEST_LEN + 1] = "";

	if (d->is_base)
		(void)sodium_bin2hex(
		    digest, sizeof(digest), d->base_digest, STAGE_DIGEST_LEN);
	history_iter_close(&d->cursor);
	d->is_in_space = d->has_seen_top = false;
	d->is_complete =
	    d->scope.space == TALLY_SPACE_BLOBS || !d->includes_blobs;
	d->scope.space = TALLY_SPACE_BLOBS;
	if (d->is_complete)
		dump_encode(&(struct dump_record){.type = DUMP_END,
				.entries = d->entries,
				.value = tally_bytes_str(digest)},
		    &d->transfer.request->out);
}

/* Automatic directories are left out, except for the one that the prefix names,
 * which has an owner to preserve. */
static bool is_omitted(const struct dump *d, const struct entry *e)
{
	return e->is_automatic && !d->is_base &&
	       (!d->path.len || d->path.len > d->prefix.len);
}

/* For a file, this agrees with is_changed_in_place in undo_tree.c. */
static bool is_fixed(const struct dump *d, const struct entry *e)
{
	const struct request *r = d->transfer.request;
	const struct cmd_caller *caller = &r->client.caller;
	const bool is_foreign =
	    request_checks_modes(r) && e->uid != caller->uid;
	struct tally_attr attr;

	if (e->kind == TALLY_KIND_DIR)
		return is_foreign ||
		       !tally_bytes_starts(d->path, caller->prefix);
	if (!is_foreign)
		return false;
	if (e->kind != TALLY_KIND_FILE || e->links)
		return true;
	entry_attr(e, &attr);
	return query_check_mode(caller, &attr, QUERY_WRITE) != 0;
}

/* Send an entry of a base, in which a blob has its chunks instead of data. */
static int put_base_entry(
    struct dump *d, const struct entry *e, struct dump_record *record)
{
	struct request *r = d->transfer.request;
	struct blob_list list = {0};
	const int err = e->is_blob ? blob_list_decode(e->value, &list) : 0;

	record->chunks =
	    tally_bytes(list.hashes, (size_t)list.n * BLOB_HASH_LEN);
	if (is_fixed(d, e))
		record->has |= DUMP_IS_FIXED;
	if (d->omits_values)
		record->value.len = 0;
	stage_digest_add(d->base_digest, d->path, e);
	dump_encode(record, &r->out);
	d->entries++;
	return err;
}

static int compare_digests(const void *a, const void *b)
{
	return memcmp(a, b, BLOB_HASH_LEN);
}

/* Report whether the contents of e are omitted, and if so get their digest. */
static bool client_has(
    struct dump *d, const struct entry *e, uint8_t out[BLOB_HASH_LEN])
{
	if (e->kind != TALLY_KIND_FILE || (!d->is_outline && !d->have.len))
		return false;
	dump_digest(e, out);
	d->hashed += e->value.len;
	return d->is_outline ||
	       bsearch(out, d->have.p, d->have.len / BLOB_HASH_LEN,
		   BLOB_HASH_LEN, compare_digests);
}

static int put_next_entry(struct dump *d)
{
	struct request *r = d->transfer.request;
	struct dump_record record;
	uint8_t digest[BLOB_HASH_LEN];
	struct entry e;
	int err = next_entry(d, &e);

	if (err == TALLY_ENOTFOUND) {
		end_space(d);
		return 0;
	}
	if (err == TALLY_EAGAIN && d->past.is_paused)
		return 0;
	if (err || is_omitted(d, &e) || entry_is_expired(&e, d->scope.now_ms))
		return err;
	err = open_entry(d, &e);
	if (err)
		return err;
	dump_describe(d->scope.space, d->path, &e, &record);
	if (d->is_base)
		return put_base_entry(d, &e, &record);
	if (client_has(d, &e, digest))
		record.digest = tally_bytes(digest, sizeof(digest));
	dump_encode(&record, &r->out);
	d->entries++;
	if (!e.is_blob || record.digest.len)
		return 0;
	d->offset = d->chunk_end = 0;
	tally_buf_reset(&d->list_bytes);
	tally_buf_put(&d->list_bytes, e.value.p, e.value.len);
	return d->list_bytes.err
		   ? d->list_bytes.err
		   : blob_list_decode(
			 tally_buf_bytes(&d->list_bytes), &d->list);
}

/* Runs on a worker. A failure is reported in the stream, by fill. */
static int run_load(struct blob *b, struct transfer *t)
{
	struct dump *d = dump_of(t);
	const uint64_t i = d->offset / BLOB_CHUNK;
	const uint8_t *hash = d->list.hashes + i * BLOB_HASH_LEN;
	uint32_t len = 0;

	if (!d->chunk)
		d->chunk = tally_try_alloc(BLOB_CHUNK);
	d->chunk_err = d->chunk ? transfer_get_chunk(b, t, hash, d->chunk, &len)
				: TALLY_ENOMEM;
	if (!d->chunk_err && len != blob_chunk_len(d->list.size, i))
		d->chunk_err = TALLY_ECORRUPT;
	d->chunk_end = d->offset + len;
	return 0;
}

static bool needs_chunk(const struct dump *d)
{
	return d->offset < d->list.size && d->offset == d->chunk_end;
}

/* Append the next records to the request's output. */
static int fill(struct dump *d)
{
	struct tally_buf *out = &d->transfer.request->out;
	int err = d->chunk_err;

	d->past.skipped = 0;
	d->hashed = 0;
	d->past.is_paused = false;
	for (size_t n = 0; !err && n + d->past.skipped < SLICE_ENTRIES; n++) {
		const size_t len =
		    (size_t)MIN(d->chunk_end - d->offset, SLICE_BYTES);

		if (d->is_complete || needs_chunk(d) ||
		    out->len + d->hashed >= SLICE_BYTES)
			break;
		if (!len) {
			err = put_next_entry(d);
			continue;
		}
		dump_encode(
		    &(struct dump_record){.type = DUMP_DATA,
			.value = {d->chunk + d->offset % BLOB_CHUNK, len}},
		    out);
		d->offset += len;
	}
	return err;
}

/* The status has been sent, so a failure becomes the last record. */
static void put_error(struct dump *d, int err)
{
	struct request *r = d->transfer.request;

	(void)request_fail(r, err, "cannot read %s \"%.*s\": %s",
	    d->scope.space == TALLY_SPACE_BLOBS ? "blob" : "key",
	    (int)d->path.len, (const char *)d->path.p, tally_err_text(err));
	if (err == TALLY_ERANGE && d->scope.past)
		(void)past_read_fail(r, d->txn, &d->scope, d->path);
	dump_encode(&(struct dump_record){.type = DUMP_ERROR,
			.value = tally_bytes_str(r->msg.text)},
	    &r->out);
}

static void on_writable(struct http_req *req, void *arg);

static int send_more(struct transfer *t)
{
	struct dump *d = dump_of(t);
	struct request *r = t->request;
	int err;

	if (http_stream_queued(r->http) > SLICE_BYTES && !d->chunk_err)
		return 0;
	d->active_ms = tally_clock_mono_ms();
	err = fill(d);
	if (err)
		put_error(d, err);
	if (r->out.err)
		return transfer_end(t, r->out.err);
	if (r->out.len)
		http_stream_send(r->http, tally_buf_bytes(&r->out));
	else if (!needs_chunk(d)) /* every entry of the slice was skipped */
		http_stream_on_writable(r->http, on_writable, t);
	tally_buf_reset(&r->out);
	if (err || d->is_complete) {
		http_stream_end(r->http);
		return transfer_end(t, 0);
	}
	if (needs_chunk(d))
		transfer_submit(t, BLOB_READS, run_load, send_more);
	return 0;
}

static void on_writable(struct http_req *req, void *arg)
{
	struct transfer *t = arg;

	(void)req;
	if (!t->is_busy)
		(void)send_more(t);
}

/* Begin a transaction on the state that the request's view shows. */
static int open_state(struct dump *d, uint64_t *out_revision)
{
	struct request *r = d->transfer.request;
	const struct view *v = &r->view;
	int err = store_begin_read(
	    v->point ? v->point->store : r->host->opts.store, &d->txn);

	if (!err)
		err =
		    query_scope(d->txn, r->space, r->client.tenant, &d->scope);
	if (err)
		return err;
	d->scope.now_ms = v->scope.now_ms;
	d->scope.dir_uid = v->scope.dir_uid;
	d->scope.dir_gid = v->scope.dir_gid;
	*out_revision = store_state(d->txn)->revision;
	if (!v->point)
		request_set_revision(r, *out_revision);
	if (!v->scope.past)
		return 0;
	*out_revision = v->scope.past->revision;
	d->scope.past = &d->past;
	err =
	    history_view_open(d->txn, d->scope.tenant, *out_revision, &d->past);
	d->past.skip_max = PAST_SKIP_MAX;
	return err == TALLY_ERANGE ? point_fail_range(d->txn, d->scope.tenant,
					 r->args.common.point, &r->msg)
				   : err;
}

static void put_base_header(struct request *r, uint64_t revision)
{
	const struct conf *conf = r->host->opts.conf;
	const struct client *c = &r->client;

	dump_encode(
	    &(struct dump_record){.type = DUMP_HEADER,
		.revision = revision,
		.size = r->space == TALLY_SPACE_BLOBS ? conf->max_blob_size
						      : conf->max_value_size,
		.has = DUMP_HAS_OWNER |
		       (request_checks_modes(r) ? DUMP_IS_FIXED : 0),
		.uid = c->uid,
		.gid = c->gid},
	    &r->out);
}

/* Whether the dump fails must not depend on names that the caller cannot list.
 * The directories below this one are checked before their entries. */
static int check_listable(const struct dump *d)
{
	const struct cmd_caller *caller = &d->transfer.request->client.caller;
	const struct tally_bytes dir = {
	    d->prefix.p, tally_path_parent(d->prefix)};
	struct query_scope s = d->scope;
	int err = query_access(d->txn, &s, caller, dir, QUERY_READ);

	s.space = TALLY_SPACE_BLOBS;
	if ((!err || err == TALLY_ENOTFOUND) && d->includes_blobs)
		err = query_access(d->txn, &s, caller, dir, QUERY_READ);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Describe the cluster and the tenant, for a client that must never confuse
 * them with others. */
static struct tally_bytes origin_of(struct dump *d)
{
	struct request *r = d->transfer.request;
	char cluster[2 * STORE_CLUSTER_ID_LEN + 1];
	char *text = arena_alloc(&r->arena, ORIGIN_MAX);

	(void)sodium_bin2hex(cluster, sizeof(cluster),
	    store_cluster_id(r->host->opts.store), STORE_CLUSTER_ID_LEN);
	(void)snprintf(text, ORIGIN_MAX,
	    "tenant %.*s (created at revision %" PRIu64 ") of cluster %s",
	    (int)r->client.tenant.len, (const char *)r->client.tenant.p,
	    d->scope.created, cluster);
	return tally_bytes_str(text);
}

/* Free the slots of mirrors that have stopped reading, which would otherwise
 * keep the rest of the fleet, and the apply of a correction, waiting. */
static void end_stalled_fetches(struct dumps *s)
{
	list_each_safe(i, next, &s->all)
	{
		struct dump *d = list_of(i, struct dump, node);

		if (d->is_fetch && !d->transfer.is_over &&
		    !d->transfer.is_busy &&
		    tally_clock_mono_ms() - d->active_ms > FETCH_STALL_MS)
			(void)transfer_end(&d->transfer, TALLY_ETIMEDOUT);
	}
}

static int check_arguments(struct request *r, const struct dump_args *a)
{
	const bool has_space = r->args.common.has_space;

	if (r->space == TALLY_SPACE_EVENTS || (a->has_only && has_space))
		return request_fail(r, TALLY_EINVAL,
		    "argument \"space\" must be keys, cache or blobs, and conflicts with \"only\"");
	if (a->base &&
	    ((!a->has_only && !has_space) || r->args.common.has_point))
		return request_fail(r, TALLY_EINVAL,
		    "argument \"base\" requires \"only\", and conflicts with \"point\"");
	if (a->no_values && !a->base)
		return request_reject(r, "no_values", "\"base\"");
	return 0;
}

/* missing is NULL for an ordinary dump. */
static int dump_begin(struct request *r, const struct dump_args *a,
    const struct dump_missing_args *missing)
{
	struct dumps *s = host_state(r->host, &dump_service);
	const bool has_space = r->args.common.has_space;
	struct dump *d = arena_alloc(&r->arena, sizeof(*d));
	struct transfer *t = &d->transfer;
	uint64_t revision = 0;
	int err = check_arguments(r, a);

	if (err)
		return err;
	d->is_base = a->base;
	d->omits_values = a->no_values;
	if (a->has_only && a->only)
		r->space = TALLY_SPACE_BLOBS;
	err = transfer_begin(
	    t, r, &dump_service, SHARE_DUMPS, DUMPS_MAX, dump_fini);
	if (err == TALLY_EBUSY)
		end_stalled_fetches(s);
	if (err)
		return err;
	list_add_tail(&s->all, &d->node);
	tally_buf_init(&d->list_bytes, CMD_ENTRY_MAX);
	d->active_ms = tally_clock_mono_ms();
	d->path = d->prefix = arena_copy(&r->arena, a->prefix);
	d->includes_blobs = !a->has_only && !has_space && !missing;
	if (missing) {
		d->is_fetch = true;
		d->have = missing->have;
		d->is_outline = missing->outline;
	}
	/* Blobs that are deleted meanwhile must keep their chunks. A tenant may
	 * not suspend garbage collection, and relies on blobs.grace. */
	if (!r->client.is_confined)
		blob_hold(r->host->parts.blob, true);
	err = open_state(d, &revision);
	if (!err)
		err = check_listable(d);
	if (err)
		return transfer_end(t, err);
	t->is_sending = true;
	http_stream_begin(
	    r->http, 200, "application/x-ndjson", reply_headers(r), -1);
	if (request_is_head(r)) {
		http_stream_end(r->http);
		return transfer_end(t, 0);
	}
	if (d->is_base)
		put_base_header(r, revision);
	else
		dump_encode(&(struct dump_record){.type = DUMP_HEADER,
				.revision = revision,
				.origin = missing ? origin_of(d)
						  : tally_bytes(NULL, 0)},
		    &r->out);
	http_stream_on_writable(r->http, on_writable, t);
	return 0;
}

int handle_dump(struct request *r, const struct dump_args *a)
{
	return dump_begin(r, a, NULL);
}

int handle_dump_missing(struct request *r, const struct dump_missing_args *a)
{
	if (a->have.len % BLOB_HASH_LEN)
		return request_fail(
		    r, TALLY_EINVAL, "have must consist of 32-byte digests");
	return dump_begin(r, &(struct dump_args){.prefix = a->prefix}, a);
}

static bool is_overdue(const struct dump *d)
{
	const struct request *r = d->transfer.request;
	const tally_msec now = tally_clock_mono_ms();

	return now - d->active_ms > STALL_MS ||
	       (r->client.is_confined &&
		   now - r->start_ns / NS_PER_MS > CONFINED_MAX_MS);
}

static void on_second(struct host *h, void *state)
{
	struct dumps *s = state;

	(void)h;
	list_each_safe(i, next, &s->all)
	{
		struct dump *d = list_of(i, struct dump, node);
		size_t queued;

		if (d->transfer.is_over)
			continue;
		queued = http_stream_queued(d->transfer.request->http);
		if (queued != d->queued)
			d->active_ms = tally_clock_mono_ms();
		d->queued = queued;
		if (is_overdue(d))
			(void)transfer_end(&d->transfer, TALLY_ETIMEDOUT);
	}
}

static void on_init(struct host *h, void *state)
{
	struct dumps *s = state;

	(void)h;
	list_init(&s->all);
}

const struct service dump_service = {
    .size = sizeof(struct dumps),
    .init = on_init,
    .on = {[SERVICE_SECOND] = on_second},
};
