// SPDX-License-Identifier: Apache-2.0
/*
 * Blobs go out, chunk by chunk: each is whole and compared with its hash before
 * a byte of it is sent. The next one is read when the client has taken the
 * last.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "daemon/handlers/blob.h"
#include "base/mem.h"

enum {
	DOWNLOADS_MAX = 64, /* each holds one chunk */
	DOWNLOAD_PIECE = 256 << 10,
};

struct download {
	struct api_blob_job j;
	struct api *api;
	struct http_req *req;
	struct tally_buf value; /* the record's, which list points into */
	struct blob_list list;
	struct api_headers headers;
	int status;
	uint64_t at;  /* next byte to send */
	uint64_t end; /* behind the last one */
	uint8_t *buf; /* the chunk with the byte at, if loaded says so */
	uint32_t len;
	uint64_t loaded; /* 1 + its number; 0 = none */
	bool is_busy;
	bool is_begun;
	bool is_over;
	int err;
	struct blob_check check;
};

static void download_end(struct download *d)
{
	struct api *a = d->api;

	if (d->req) {
		http_req_on_gone(d->req, NULL, NULL);
		http_stream_on_writable(d->req, NULL, NULL);
		http_req_unref(d->req);
		d->req = NULL;
	}
	d->is_over = true;
	if (d->is_busy)
		return;
	tally_buf_fini(&d->value);
	free(d->buf);
	free(d);
	a->ndownloads--;
	api_job_end(a);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	download_end(arg);
}

static struct download *download_new(struct api *a, struct http_req *req)
{
	struct download *d = tally_new(struct download);

	d->api = a;
	d->req = http_req_ref(req);
	tally_buf_init(&d->value, CMD_ENTRY_MAX);
	a->ndownloads++;
	api_job_begin(a);
	http_req_on_gone(req, on_gone, d);
	return d;
}

static void download_submit(struct download *d,
    void (*run)(struct blob *b, struct blob_job *j),
    void (*done)(struct api_blob_job *j))
{
	d->is_busy = true;
	d->j.job.run = run;
	d->j.done = done;
	blob_submit(d->api->blob, BLOB_READS, &d->j.job);
}

/* --- sending */

/* On a worker. */
static void on_load(struct blob *b, struct blob_job *j)
{
	struct download *d = list_of(j, struct download, j.job);
	uint64_t i = d->at / BLOB_CHUNK;

	if (!d->buf)
		d->buf = tally_try_alloc(BLOB_CHUNK);
	d->err = d->buf ? blob_get(b, d->list.hashes + i * BLOB_HASH_LEN,
			      d->buf, &d->len)
			: TALLY_ENOMEM;
	if (!d->err && d->list.size &&
	    d->len != blob_chunk_len(d->list.size, i))
		d->err = TALLY_ECORRUPT;
	d->loaded = i + 1;
}

static void download_more(struct download *d);

static void on_loaded(struct api_blob_job *j)
{
	struct download *d = list_of(j, struct download, j);

	d->is_busy = false;
	if (d->is_over) {
		download_end(d);
		return;
	}
	if (!d->err) {
		download_more(d);
		return;
	}
	if (d->is_begun) /* the only honest end */
		http_stream_abort(d->req);
	else
		api_reply_err(d->api, d->req, d->err, api_blob_refusal(d->err));
	download_end(d);
}

static void on_writable(struct http_req *req, void *arg)
{
	struct download *d = arg;

	(void)req;
	if (!d->is_busy)
		download_more(d);
}

static void download_begin(struct download *d)
{
	if (d->is_begun)
		return;
	d->is_begun = true;
	http_stream_begin(d->req, d->status, "application/octet-stream",
	    d->headers.text, (int64_t)(d->end - d->at));
	http_stream_on_writable(d->req, on_writable, d);
}

static void download_more(struct download *d)
{
	uint64_t first = d->at % BLOB_CHUNK, n;

	if (d->at < d->end && d->loaded != d->at / BLOB_CHUNK + 1) {
		download_submit(d, on_load, on_loaded);
		return;
	}
	download_begin(d);
	if (d->at == d->end) {
		http_stream_end(d->req);
		download_end(d);
		return;
	}
	if (http_stream_queued(d->req) > DOWNLOAD_PIECE)
		return;
	n = d->len - first;
	n = n < d->end - d->at ? n : d->end - d->at;
	n = n < DOWNLOAD_PIECE ? n : DOWNLOAD_PIECE;
	d->at += n;
	http_stream_send(d->req, tally_bytes(d->buf + first, (size_t)n));
}

/* --- requests */

/* The record of a blob: 0 and its copy in d. */
static int blob_find(struct api *a, const struct api_in *in, struct download *d,
    struct tally_attr *out)
{
	struct query_scope s;
	struct store_txn *t;
	struct entry e;
	int err = tally_path_check(api_bytes(&in->path));

	if (!err)
		err = api_scope(a, in, &t, &s);
	if (!err)
		err = query_stat(t, &s, api_bytes(&in->path), out);
	if (!err && out->kind != TALLY_KIND_FILE)
		err =
		    out->kind == TALLY_KIND_DIR ? TALLY_EISDIR : TALLY_ENOTREG;
	if (!err)
		err = query_entry(t, &s, api_bytes(&in->path), &e);
	if (err)
		return err;
	tally_buf_put(&d->value, e.value.p, e.value.len);
	(void)api_headers(&d->headers, store_state(t)->revision, out);
	return d->value.err
		   ? d->value.err
		   : blob_list_decode(tally_buf_bytes(&d->value), &d->list);
}

/* What part of it, and the headers that say so. */
static int blob_part(const struct api_in *in, struct download *d)
{
	size_t n = strlen(d->headers.text), room = sizeof(d->headers.text) - n;
	uint64_t first = 0, count = d->list.size;
	int err =
	    http_range(api_bytes(&in->range), d->list.size, &first, &count);

	if (err == TALLY_ERANGE) {
		(void)snprintf(d->headers.text + n, room,
		    "Accept-Ranges: bytes\r\nContent-Range: bytes */%" PRIu64
		    "\r\n",
		    d->list.size);
		return err;
	}
	d->status = err ? 200 : 206;
	if (err) {
		first = 0;
		count = d->list.size;
	}
	d->at = first;
	d->end = first + count;
	if (err)
		(void)snprintf(
		    d->headers.text + n, room, "Accept-Ranges: bytes\r\n");
	else
		(void)snprintf(d->headers.text + n, room,
		    "Accept-Ranges: bytes\r\nContent-Range: bytes %" PRIu64
		    "-%" PRIu64 "/%" PRIu64 "\r\n",
		    first, first + count - 1, d->list.size);
	return 0;
}

static int download_check(
    struct api *a, const struct http_req *req, struct tally_errmsg *msg)
{
	if (!a->blob)
		return tally_fail(msg, TALLY_EAGAIN, "%s", api_starting(a));
	if (a->ndownloads >= api_blob_places(req, DOWNLOADS_MAX))
		return tally_fail(msg, TALLY_EBUSY,
		    "%u blobs are being read already: try again",
		    a->ndownloads);
	return 0;
}

void api_blob_get(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct tally_attr attr;
	struct download *d;
	int err = download_check(a, req, &msg);

	if (err) {
		api_reply_err(a, req, err, msg.text);
		return;
	}
	d = download_new(a, req);
	err = blob_find(a, in, d, &attr);
	if (!err && in->has_if_match && in->if_match != attr.revision)
		err = TALLY_EPRECOND; /* not what was read so far */
	if (err) {
		api_reply_err(a, req, err, NULL);
		download_end(d);
		return;
	}
	if (in->has_if_none_match && in->if_none_match == attr.revision) {
		http_reply(
		    req, 304, NULL, d->headers.text, tally_bytes(NULL, 0));
		download_end(d);
		return;
	}
	err = blob_part(in, d);
	if (err) {
		http_reply_err(req, err, NULL, d->headers.text);
		download_end(d);
		return;
	}
	if (in->method == HTTP_M_HEAD) {
		download_begin(d);
		http_stream_end(req);
		download_end(d);
		return;
	}
	download_more(d);
}

static void on_chunk(struct api_blob_job *j)
{
	struct download *d = list_of(j, struct download, j);

	d->is_busy = false;
	if (!d->is_over && d->err)
		api_reply_err(d->api, d->req, d->err, api_blob_refusal(d->err));
	else if (!d->is_over)
		http_reply(d->req, 200, "application/octet-stream", NULL,
		    tally_bytes(d->buf, d->len));
	download_end(d);
}

/* One chunk by its hash: what a mount reads of a blob that it has opened,
 * whatever the blob is by now. */
void api_blob_chunk_get(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	uint8_t hash[BLOB_HASH_LEN];
	struct download *d;
	int err = download_check(a, req, &msg);

	if (!err && !blob_unhex(api_bytes(&in->name), hash))
		err = tally_fail(&msg, TALLY_EINVAL,
		    "hash must be %d hexadecimal digits", BLOB_HEX_LEN);
	if (err) {
		api_reply_err(a, req, err, msg.text);
		return;
	}
	d = download_new(a, req);
	tally_buf_put(&d->value, hash, sizeof(hash));
	d->list = (struct blob_list){.n = 1, .hashes = d->value.p};
	download_submit(d, on_load, on_chunk);
}

/* --- verifying */

static void on_verify(struct blob *b, struct blob_job *j)
{
	struct download *d = list_of(j, struct download, j.job);

	d->err = blob_verify(b, &d->list, &d->check);
}

static void on_verified(struct api_blob_job *j)
{
	struct download *d = list_of(j, struct download, j);
	char body[160];
	int n;

	d->is_busy = false;
	n = snprintf(body, sizeof(body),
	    "{\"size\":%" PRIu64 ",\"chunks\":%" PRIu64 ",\"damaged\":%" PRIu64
	    ",\"repaired\":%" PRIu64 "}",
	    d->list.size, d->check.chunks, d->check.damaged, d->check.repaired);
	if (!d->is_over && d->err)
		api_reply_err(d->api, d->req, d->err, NULL);
	else if (!d->is_over)
		api_reply_json(
		    d->api, d->req, 200, tally_bytes(body, (size_t)n));
	download_end(d);
}

void api_blob_verify(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct tally_attr attr;
	struct download *d;
	int err = download_check(a, req, &msg);

	if (err) {
		api_reply_err(a, req, err, msg.text);
		return;
	}
	d = download_new(a, req);
	err = blob_find(a, in, d, &attr);
	if (err) {
		api_reply_err(a, req, err, NULL);
		download_end(d);
		return;
	}
	download_submit(d, on_verify, on_verified);
}
