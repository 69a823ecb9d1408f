// SPDX-License-Identifier: Apache-2.0
/* Blob downloads. Every byte is verified before it is sent, and the next chunk
 * is read only when the client has consumed the previous one. */
#include <config.h>

#include "daemon/handlers/blob/blob.h"

#include <pthread.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"
#include "daemon/api/read_barrier.h"

enum {
	DOWNLOADS_MAX = 64, /* each holds one chunk */
	SEND_MAX = 256 << 10,
	RECENT_CHUNKS = 4,
	HEAD_WAIT_MS = 250, /* well within a mount's deadline for fs/read */
};

struct downloads {
	unsigned count;       /* first, for transfer_begin */
	pthread_mutex_t lock; /* protects the rest, which the workers use */
	/* A backup, the patches of the history and the bucket yield only whole
	 * chunks. The last ones are cached for the ranges that follow. */
	struct recent_chunk {
		uint8_t hash[BLOB_HASH_LEN];
		uint8_t *p;
		uint32_t len;
	} recent[RECENT_CHUNKS];
	unsigned oldest;
};

static void on_init(struct host *h, void *state)
{
	struct downloads *all = state;

	(void)h;
	(void)pthread_mutex_init(&all->lock, NULL);
}

static void on_close(struct host *h, void *state)
{
	struct downloads *all = state;

	(void)h;
	for (int i = 0; i < RECENT_CHUNKS; i++)
		free(all->recent[i].p);
	(void)pthread_mutex_destroy(&all->lock);
}

const struct service download_service = {
    .size = sizeof(struct downloads),
    .init = on_init,
    .on = {[SERVICE_CLOSE] = on_close},
};

struct download {
	struct transfer transfer;
	struct downloads *all;
	struct blob_list list; /* size 0 for a single chunk of unknown length */
	int status;
	bool is_past;    /* trimming may release its chunks at any time */
	uint64_t offset; /* of the next byte to send */
	uint64_t end;
	uint8_t *chunk; /* only the bytes to send are valid */
	uint32_t chunk_len;
	uint64_t chunk_end; /* offset at which the next chunk must be read */
	struct blob_check check;
	uv_timer_t *deadline; /* for a head; otherwise NULL */
};

static struct download *download_of(struct transfer *t)
{
	return list_of(t, struct download, transfer);
}

static void on_deadline_closed(uv_handle_t *timer)
{
	free(timer);
}

static void download_fini(struct transfer *t)
{
	struct download *d = download_of(t);

	if (d->deadline)
		uv_close((uv_handle_t *)d->deadline, on_deadline_closed);
	free(d->chunk);
}

static int download_begin(struct request *r, struct download *d)
{
	d->all = host_state(r->host, &download_service);
	return transfer_begin(&d->transfer, r, &download_service,
	    SHARE_DOWNLOADS, DOWNLOADS_MAX, download_fini);
}

/* Look up the target and copy its chunk list. */
static int find_blob(
    struct request *r, struct tally_attr *attr, struct blob_list *out)
{
	struct entry e;
	int err = request_stat(r, attr);

	if (!err && attr->kind != TALLY_KIND_FILE)
		err =
		    attr->kind == TALLY_KIND_DIR ? TALLY_EISDIR : TALLY_ENOTREG;
	if (!err)
		err =
		    query_entry(r->view.txn, &r->view.scope, r->view.path, &e);
	return err ? err
		   : blob_list_decode(arena_copy(&r->arena, e.value), out);
}

static bool recent_get(
    struct download *d, const uint8_t *hash, struct chunk_range range)
{
	bool is_found = false;

	pthread_mutex_lock(&d->all->lock);
	for (int i = 0; !is_found && i < RECENT_CHUNKS; i++) {
		const struct recent_chunk *k = &d->all->recent[i];

		if (range.start >= k->len || !chunk_is_part(range, k->len))
			continue;
		if (memcmp(k->hash, hash, BLOB_HASH_LEN) != 0)
			continue;
		memcpy(d->chunk + range.start, k->p + range.start,
		    MIN(range.end, k->len) - range.start);
		d->chunk_len = k->len;
		is_found = true;
	}
	pthread_mutex_unlock(&d->all->lock);
	return is_found;
}

static void recent_put(const struct download *d, const uint8_t *hash)
{
	struct recent_chunk *k;

	pthread_mutex_lock(&d->all->lock);
	k = &d->all->recent[d->all->oldest++ % RECENT_CHUNKS];
	k->p = tally_realloc(k->p, d->chunk_len);
	k->len = d->chunk_len;
	memcpy(k->p, d->chunk, k->len);
	memcpy(k->hash, hash, BLOB_HASH_LEN);
	pthread_mutex_unlock(&d->all->lock);
}

/* Fill the part of d->chunk that will be sent. Runs on a worker. */
static int load_range(struct blob *b, struct download *d, const uint8_t *hash)
{
	const uint32_t start = d->offset % BLOB_CHUNK;
	const struct chunk_range range = {start,
	    (uint32_t)MIN(start + d->end - d->offset, (uint64_t)BLOB_CHUNK)};
	int err = TALLY_ENOTFOUND;

	if (!d->transfer.request->view.point)
		err = blob_get_local_range(
		    b, hash, range, d->chunk, &d->chunk_len);
	if (!err)
		return 0;
	/* The cache must not keep a corrupt file from being repaired. */
	if (err == TALLY_ENOTFOUND && recent_get(d, hash, range))
		return 0;
	err =
	    transfer_get_chunk(b, &d->transfer, hash, d->chunk, &d->chunk_len);
	if (!err && chunk_is_part(range, d->chunk_len))
		recent_put(d, hash);
	return err;
}

/* Runs on a worker. */
static int run_load(struct blob *b, struct transfer *t)
{
	struct download *d = download_of(t);
	const uint64_t i = d->offset / BLOB_CHUNK;
	const uint8_t *hash = d->list.hashes + i * BLOB_HASH_LEN;
	const bool reads_ahead = !t->request->view.point && !t->is_local;
	int err;

	if (!d->chunk && d->is_past && d->end - d->offset > BLOB_CHUNK)
		blob_touch(b, &d->list);
	if (!d->chunk && !(d->chunk = tally_try_alloc(BLOB_CHUNK)))
		return TALLY_ENOMEM;
	for (uint64_t k = i + 1;
	     reads_ahead && k <= i + BLOB_READ_AHEAD && k * BLOB_CHUNK < d->end;
	     k++)
		blob_prefetch(b, d->list.hashes + k * BLOB_HASH_LEN);
	err = load_range(b, d, hash);
	if (!err && d->list.size &&
	    d->chunk_len != blob_chunk_len(d->list.size, i))
		err = TALLY_ECORRUPT;
	d->chunk_end = i * BLOB_CHUNK + d->chunk_len;
	return err;
}

static void on_writable(struct http_req *req, void *arg);

static int send_more(struct transfer *t)
{
	struct download *d = download_of(t);
	struct request *r = t->request;
	const bool is_done = d->offset == d->end || request_is_head(r);
	size_t n;

	if (!is_done && d->offset >= d->chunk_end) {
		transfer_submit(t, BLOB_READS, run_load, send_more);
		return 0;
	}
	if (!t->is_sending) {
		t->is_sending = true;
		http_stream_begin(r->http, d->status, REPLY_RAW,
		    reply_headers(r), (int64_t)(d->end - d->offset));
		http_stream_on_writable(r->http, on_writable, t);
	}
	if (is_done) {
		http_stream_end(r->http);
		return transfer_end(t, 0);
	}
	if (http_stream_queued(r->http) > SEND_MAX)
		return 0;
	n = (size_t)MIN(MIN(d->chunk_end, d->end) - d->offset, SEND_MAX);
	http_stream_send(
	    r->http, tally_bytes(d->chunk + d->offset % BLOB_CHUNK, n));
	d->offset += n;
	return 0;
}

static void on_writable(struct http_req *req, void *arg)
{
	struct transfer *t = arg;

	(void)req;
	if (!t->is_busy)
		(void)send_more(t);
}

int handle_blob_get(struct request *r, const struct blob_get_args *a)
{
	struct download *d = arena_alloc(&r->arena, sizeof(*d));
	struct reply_range range;
	struct tally_attr attr;
	int err = find_blob(r, &attr, &d->list);

	(void)a;
	if (err)
		return err;
	if (r->headers.has_if_match && r->headers.if_match != attr.revision)
		return TALLY_EPRECOND;
	reply_entry_headers(r, &attr);
	if (reply_if_unmodified(r, &attr))
		return 0;
	err = reply_range(r, d->list.size, &range);
	if (!err)
		err = download_begin(r, d);
	if (err)
		return err;
	d->status = range.status;
	d->is_past = r->view.scope.past != NULL;
	d->offset = range.first;
	d->end = range.first + range.count;
	return send_more(&d->transfer);
}

static int on_chunk_loaded(struct transfer *t)
{
	const struct download *d = download_of(t);
	const size_t end = (size_t)MIN(d->end, d->chunk_len);
	const size_t start = (size_t)MIN(d->offset, end);

	return transfer_end(t, reply_bytes(t->request,
				   tally_bytes(d->chunk + start, end - start)));
}

int handle_blob_chunk_get(
    struct request *r, const struct blob_chunk_get_args *a)
{
	struct download *d = arena_alloc(&r->arena, sizeof(*d));
	uint8_t *hash = arena_alloc(&r->arena, BLOB_HASH_LEN);
	int err;

	if (a->offset >= BLOB_CHUNK || a->length > BLOB_CHUNK)
		return request_fail(r, TALLY_EINVAL,
		    "\"offset\" and \"length\" must lie within a chunk of %d bytes",
		    BLOB_CHUNK);
	if (!transfer_may_read(r, a->hash, hash, &err))
		return err;
	d->list = (struct blob_list){.n = 1, .hashes = hash};
	d->offset = a->offset;
	d->end = a->length ? MIN(a->offset + a->length, (uint64_t)BLOB_CHUNK)
			   : BLOB_CHUNK;
	err = download_begin(r, d);
	if (err)
		return err;
	d->transfer.names_chunks = true;
	transfer_submit(&d->transfer, BLOB_READS, run_load, on_chunk_loaded);
	return 0;
}

/* Runs on a worker. A failure is reported when the client reads the chunk. */
static int run_load_head(struct blob *b, struct transfer *t)
{
	if (run_load(b, t))
		download_of(t)->end = 0;
	return 0;
}

static int on_head_loaded(struct transfer *t)
{
	const struct download *d = download_of(t);

	tally_buf_put(&t->request->out, d->chunk, (size_t)d->end);
	return transfer_end(t, reply_send(t->request, 200, REPLY_RAW));
}

static void on_head_late(uv_timer_t *timer)
{
	struct transfer *t = timer->data;

	if (!t->is_over)
		(void)transfer_end(t, reply_send(t->request, 200, REPLY_RAW));
}

int download_reply_with_head(struct request *r, struct tally_bytes list)
{
	const struct downloads *all = host_state(r->host, &download_service);
	struct download *d = arena_alloc(&r->arena, sizeof(*d));
	int err = blob_list_decode(arena_copy(&r->arena, list), &d->list);

	if (err)
		return err;
	/* Heads that a disk or the bucket delays must not
	 * displace downloads. */
	if (d->list.n != 1 || all->count >= DOWNLOADS_MAX / 4 ||
	    download_begin(r, d))
		return reply_send(r, 200, REPLY_RAW);
	d->end = MIN(d->list.size, (uint64_t)BLOB_HEAD_MAX);
	d->deadline = tally_new(uv_timer_t);
	(void)uv_timer_init(r->host->opts.loop, d->deadline);
	d->deadline->data = &d->transfer;
	(void)uv_timer_start(d->deadline, on_head_late, HEAD_WAIT_MS, 0);
	transfer_submit(
	    &d->transfer, BLOB_READS, run_load_head, on_head_loaded);
	return 0;
}

/* Runs on a worker. */
static int run_verify(struct blob *b, struct transfer *t)
{
	return blob_verify(b, &download_of(t)->list, &download_of(t)->check);
}

static int on_verified(struct transfer *t)
{
	const struct download *d = download_of(t);
	struct json_writer *w;

	/* The counts alone would look like a loss. */
	if (d->check.unstored && !blob_check_lost(&d->check))
		return transfer_end(
		    t, blob_fail_unstored(&d->check, &t->request->msg));
	w = reply_begin(t->request);
	json_u64(w, "size", d->list.size);
	json_u64(w, "chunks", d->check.chunks);
	json_u64(w, "damaged", d->check.corrupt);
	json_u64(w, "repaired", d->check.repaired);
	return transfer_end(t, reply_json(t->request));
}

int handle_blob_verify(struct request *r, const struct blob_verify_args *a)
{
	struct download *d = arena_alloc(&r->arena, sizeof(*d));
	struct tally_attr attr;
	int err = find_blob(r, &attr, &d->list);

	(void)a;
	/* It occupies a worker for the whole blob. */
	if (!err)
		err = request_hold(r, SHARE_VERIFICATIONS, 1, BLOB_WORKERS - 1);
	if (!err)
		err = download_begin(r, d);
	if (!err)
		transfer_submit(
		    &d->transfer, BLOB_READS, run_verify, on_verified);
	return err;
}
