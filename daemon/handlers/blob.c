// SPDX-License-Identifier: Apache-2.0
/*
 * Blobs come in: the body is cut into chunks while it arrives, each is stored
 * on a majority before the next but one is read, and when all of them are, the
 * operation that makes the blob visible is proposed. What was stored when an
 * upload ends early is collected in time (maintenance.c).
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "daemon/handlers/blob.h"
#include "base/mem.h"
#include "daemon/http/multipart.h"

enum {
	UPLOADS_MAX = 16, /* each may hold two chunks */
	UPLOAD_ROOM = BLOB_CHUNK + 2 * HTTP_PIPELINE_MAX,
	UPLOAD_PERM = 0644,
};

struct upload {
	struct api_blob_job j;
	struct api *api;
	struct http_req *req;
	struct api_in in;
	struct tally_buf part;    /* has come */
	struct tally_buf sending; /* is the worker's */
	struct tally_buf hashes;
	struct tally_buf list; /* encoded, when all is there */
	uint64_t size;
	tally_msec kept_ms;     /* when all of them were last seen to be kept */
	struct multipart *form; /* the body is one, with the key and the blob */
	bool is_chunk;          /* blob/chunk: one, and no blob */
	bool is_busy;
	bool is_whole;
	bool is_over; /* answered, or the client has gone */
	int err;
	uint8_t hash[BLOB_HASH_LEN];
};

/* --- jobs */

void api_blob_on_done(struct blob_job *j, void *arg)
{
	struct api *a = arg;

	pthread_mutex_lock(&a->lock);
	list_add_tail(&a->blob_done, &j->node);
	pthread_mutex_unlock(&a->lock);
	(void)uv_async_send(&a->wake);
}

void api_blob_done(struct api *a)
{
	struct list done;

	list_init(&done);
	pthread_mutex_lock(&a->lock);
	list_splice_tail(&done, &a->blob_done);
	pthread_mutex_unlock(&a->lock);
	for (struct list *i = list_pop(&done); i; i = list_pop(&done)) {
		struct api_blob_job *j =
		    list_of(i, struct api_blob_job, job.node);

		j->done(j);
	}
}

const char *api_blob_refusal(int err)
{
	switch (err) {
	case TALLY_ENOQUORUM:
		return "too few nodes have stored the blob, it was not made "
		       "visible: try again";
	case TALLY_ECORRUPT:
		return "a chunk of this blob is damaged or missing here, and "
		       "no other node has it whole";
	case TALLY_EAGAIN:
		return "a chunk of this blob is not on this node, and those "
		       "that have it cannot be reached now: try again";
	default:
		return NULL;
	}
}

int api_blob_can(struct api *a, struct tally_errmsg *msg)
{
	if (!a->node || a->out_of_service)
		return tally_fail(msg, TALLY_ENOQUORUM, "%s",
		    a->node ? a->out_of_service : api_starting(a));
	if (!api_has_format(a, BLOB_FORMAT) || !a->blob)
		return tally_fail(msg, TALLY_EAGAIN,
		    "not every member of the cluster knows blobs (yet)");
	return 0;
}

/* Not before all members know blobs; and nobody but blob.c, which has seen
 * to its chunks, makes one. */
int api_blob_may(struct api *a, const struct api_in *in, const struct cmd *op,
    struct tally_errmsg *msg)
{
	if (op->type == CMD_SET && !in->is_secured)
		return tally_fail(msg, TALLY_ENOTSUP,
		    "blobs are written by blob/set or blob/commit");
	if (op->type == CMD_SYMLINK && !api_has_format(a, BLOB_LINK_FORMAT))
		return tally_fail(msg, TALLY_EAGAIN,
		    "not every member of the cluster knows links in blobs "
		    "(yet)");
	return api_blob_can(a, msg);
}

/* What programs for the older service look for. */
void api_blob_tell(
    const struct api_in *in, const struct cmd_result *r, struct api_headers *h)
{
	size_t n = strlen(h->text);

	if (in->is_secured)
		(void)snprintf(h->text + n, sizeof(h->text) - n,
		    "X-Blob-Already-Exists: %s\r\n"
		    "X-Blob-Tombstone-Exists: false\r\n",
		    r->has_attr && r->attr.version > 1 ? "true" : "false");
}

unsigned api_blob_places(const struct http_req *req, unsigned all)
{
	return http_req_peer(req)->is_unix ? all : all - all / 4;
}

/* --- one upload */

/* It needs no answer any more; it ends when the worker is done with it. */
static void upload_end(struct upload *u)
{
	struct api *a = u->api;

	if (u->req) {
		http_req_on_gone(u->req, NULL, NULL);
		http_req_take_body(u->req, NULL, NULL);
		http_req_unref(u->req);
		u->req = NULL;
	}
	u->is_over = true;
	if (u->is_busy)
		return;
	if (u->form)
		multipart_fini(u->form);
	free(u->form);
	tally_buf_fini(&u->part);
	tally_buf_fini(&u->sending);
	tally_buf_fini(&u->hashes);
	tally_buf_fini(&u->list);
	a->nuploads--;
	free(u);
	api_job_end(a);
}

static void upload_fail(struct upload *u, int err, const char *text)
{
	api_reply_err(u->api, u->req, err, text ? text : api_blob_refusal(err));
	upload_end(u);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	upload_end(arg);
}

/* On a worker. */
static void on_put(struct blob *b, struct blob_job *j)
{
	struct upload *u = list_of(j, struct upload, j.job);

	u->err = blob_put(b, tally_buf_bytes(&u->sending), u->hash);
}

static void on_secure(struct blob *b, struct blob_job *j)
{
	struct upload *u = list_of(j, struct upload, j.job);
	struct blob_list l;

	u->err = blob_list_decode(tally_buf_bytes(&u->list), &l);
	if (!u->err)
		u->err = blob_ensure_quorum(b, &l);
}

static void upload_go_on(struct upload *u);

/* blob/commit without a key. */
static void upload_tell_kept(struct upload *u)
{
	api_reply_json(
	    u->api, u->req, 200, tally_bytes_str("{\"status\":\"ok\"}"));
	upload_end(u);
}

static void on_secured(struct api_blob_job *j)
{
	struct upload *u = list_of(j, struct upload, j);
	struct cmd op = {.type = CMD_SET,
	    .mode = UPLOAD_PERM,
	    .ttl_ms = u->in.ttl_s * 1000,
	    .value = tally_buf_bytes(&u->list)};

	u->is_busy = false;
	if (u->is_over) {
		upload_end(u);
	} else if (u->err) {
		upload_fail(u, u->err, NULL);
	} else {
		u->in.is_secured = true;
		u->in.since_ns = tally_clock_mono_ns(); /* of the write */
		u->in.since_ms = tally_clock_mono_ms();
		api_fill(u->api, &u->in, &op);
		http_req_on_gone(u->req, NULL, NULL);
		api_propose(u->api, u->req, &u->in, &op,
		    u->in.raw ? API_TELL_FILE : API_TELL_ENTRY);
		upload_end(u);
	}
}

static void on_kept(struct api_blob_job *j)
{
	struct upload *u = list_of(j, struct upload, j);

	u->is_busy = false;
	u->kept_ms = tally_clock_mono_ms();
	tally_buf_reset(&u->list);
	if (u->is_over)
		upload_end(u);
	else if (u->err)
		upload_fail(u, u->err, NULL);
	else if (u->in.path.is_set || u->in.at || !u->is_whole)
		upload_go_on(u);
	else
		upload_tell_kept(u);
}

static void on_stored(struct api_blob_job *j)
{
	struct upload *u = list_of(j, struct upload, j);

	u->is_busy = false;
	tally_buf_reset(&u->sending);
	tally_buf_put(&u->hashes, u->hash, sizeof(u->hash));
	if (u->is_over)
		upload_end(u);
	else if (u->err || u->hashes.err)
		upload_fail(u, u->err ? u->err : u->hashes.err, NULL);
	else
		upload_go_on(u);
}

static void upload_submit(struct upload *u,
    void (*run)(struct blob *b, struct blob_job *j),
    void (*done)(struct api_blob_job *j))
{
	u->is_busy = true;
	u->j.job.run = run;
	u->j.done = done;
	blob_submit(u->api->blob, BLOB_WRITES, &u->j.job);
}

/* Give the worker the next chunk of what has come. */
static void upload_send(struct upload *u)
{
	size_t len = u->part.len < BLOB_CHUNK ? u->part.len : BLOB_CHUNK;
	struct tally_buf rest = u->sending;

	tally_buf_put(&rest, u->part.p + len, u->part.len - len);
	u->sending = u->part;
	u->sending.len = len;
	u->part = rest;
	upload_submit(u, on_put, on_stored);
}

static void upload_tell_chunk(struct upload *u)
{
	char hex[BLOB_HEX_LEN + 1], body[BLOB_HEX_LEN + 16];
	int n;

	if (u->size == 0) {
		upload_fail(u, TALLY_EINVAL, "an empty chunk");
		return;
	}
	blob_hex(u->hash, hex);
	n = snprintf(body, sizeof(body), "{\"hash\":\"%s\"}", hex);
	api_reply_json(u->api, u->req, 200, tally_bytes(body, (size_t)n));
	upload_end(u);
}

/* All chunks that there are, of a blob with this size (so far). */
static void upload_secure(
    struct upload *u, uint64_t size, void (*done)(struct api_blob_job *j))
{
	struct blob_list l = {.size = size,
	    .n = (uint32_t)(u->hashes.len / BLOB_HASH_LEN),
	    .hashes = u->hashes.p};

	blob_list_encode(&l, &u->list);
	if (u->list.err)
		upload_fail(u, u->list.err, NULL);
	else
		upload_submit(u, on_secure, done);
}

/* Has it gone on for so long that its first chunks might be collected? */
static bool upload_is_slow(const struct upload *u)
{
	const tally_msec grace_ms =
	    (tally_msec)u->api->opts.conf->blobs.grace_s * 1000;

	return u->hashes.len &&
	       tally_clock_mono_ms() - u->kept_ms > grace_ms / 4;
}

static void upload_go_on(struct upload *u)
{
	if (u->is_busy) {
		if (u->part.len >= BLOB_CHUNK)
			http_req_pause(u->req, true);
		return;
	}
	if (u->part.err) {
		upload_fail(u, u->part.err, NULL);
	} else if (!u->is_whole && upload_is_slow(u)) {
		upload_secure(
		    u, u->hashes.len / BLOB_HASH_LEN * BLOB_CHUNK, on_kept);
	} else if (u->part.len >= BLOB_CHUNK || (u->is_whole && u->part.len)) {
		upload_send(u);
		http_req_pause(u->req, u->part.len >= BLOB_CHUNK);
	} else if (u->is_whole && u->is_chunk) {
		upload_tell_chunk(u);
	} else if (u->is_whole) {
		upload_secure(u, u->size, on_secured);
	} else {
		http_req_pause(u->req, false);
	}
}

static void on_file(struct tally_bytes part, void *arg)
{
	struct upload *u = arg;

	tally_buf_put(&u->part, part.p, part.len);
	u->size += part.len;
}

static void on_part(struct http_req *req, struct tally_bytes part, void *arg)
{
	struct upload *u = arg;

	(void)req;
	if (!u->form) {
		on_file(part, u);
	} else if (multipart_feed(u->form, part, on_file, u)) {
		upload_fail(u, TALLY_EINVAL, u->form->error.text);
		return;
	}
	upload_go_on(u);
}

/* The key that a form has. */
static int upload_take_key(struct upload *u)
{
	const struct tally_buf *key = &u->form->key;

	if (u->form->state != MULTIPART_END || !u->form->has_file || !key->len)
		return TALLY_EINVAL;
	memcpy(u->in.path.p, key->p, key->len);
	u->in.path.len = (uint16_t)key->len;
	return tally_path_check(api_bytes(&u->in.path));
}

static struct upload *upload_new(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct upload *u = tally_new(struct upload);

	u->api = a;
	u->req = http_req_ref(req);
	u->in = *in;
	u->kept_ms = tally_clock_mono_ms();
	u->is_chunk = in->route->handler == api_blob_chunk_set;
	tally_buf_init(&u->part, UPLOAD_ROOM);
	tally_buf_init(&u->sending, UPLOAD_ROOM);
	tally_buf_init(&u->hashes, BLOB_CHUNKS_MAX * BLOB_HASH_LEN);
	tally_buf_init(&u->list, CMD_ENTRY_MAX);
	a->nuploads++;
	api_job_begin(a);
	http_req_on_gone(req, on_gone, u);
	return u;
}

static int upload_check(struct api *a, const struct http_req *req,
    const struct api_in *in, struct tally_errmsg *msg)
{
	int err = api_blob_can(a, msg);

	if (!err && a->nuploads >= api_blob_places(req, UPLOADS_MAX))
		err = tally_fail(msg, TALLY_EBUSY,
		    "%u blobs are being stored already: try again",
		    a->nuploads);
	if (!err && (in->path.len || !in->at) &&
	    (in->route->handler == api_blob_set || in->path.is_set))
		err = tally_path_check(api_bytes(&in->path));
	if (err == TALLY_EINVAL)
		(void)tally_fail(msg, err,
		    "the parameter key is missing, or no relative path");
	return err;
}

void api_blob_refused(struct http_req *req)
{
	struct upload *u = http_req_taker(req);

	if (u)
		upload_end(u);
}

bool api_blob_takes(const struct api_route *r)
{
	return r->handler == api_blob_set || r->handler == api_blob_chunk_set;
}

size_t api_blob_head(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct multipart *form = tally_new(struct multipart);
	struct tally_errmsg msg = {""};
	struct api_in told = *in;
	struct upload *u;
	int err;

	if (in->route->handler != api_blob_set ||
	    !multipart_init(form, http_req_header(req, "content-type"))) {
		free(form);
		form = NULL;
	}
	if (form) /* it comes with the body */
		told.path =
		    (struct api_text){.is_set = true, .len = 1, .p = {'-'}};
	err = upload_check(a, req, &told, &msg);
	if (err) {
		if (form)
			multipart_fini(form);
		free(form);
		api_reply_err(a, req, err, msg.text);
		return 0;
	}
	u = upload_new(a, req, &told);
	u->form = form;
	http_req_take_body(req, on_part, u);
	return in->route->handler == api_blob_chunk_set
		   ? BLOB_CHUNK
		   : (size_t)a->opts.conf->max_blob_size;
}

/* The body has come. */
void api_blob_set(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct upload *u = http_req_taker(req);

	(void)a;
	(void)in;
	u->is_whole = true;
	if (u->form && upload_take_key(u))
		upload_fail(u, TALLY_EINVAL,
		    "the form needs the fields key (a relative path) and blob "
		    "(a file)");
	else
		upload_go_on(u);
}

void api_blob_chunk_set(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	api_blob_set(a, req, in);
}

/* A blob of chunks that were stored one by one: size and hashes. Without a key
 * they are only kept from being collected. */
void api_blob_commit(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_bytes body = http_req_body(req);
	struct tally_errmsg msg = {""};
	struct upload *u;
	int err = upload_check(a, req, in, &msg);

	if (!err && (body.len % BLOB_HASH_LEN ||
			in->size > a->opts.conf->max_blob_size ||
			blob_chunks(in->size) != body.len / BLOB_HASH_LEN))
		err = tally_fail(&msg,
		    in->size > a->opts.conf->max_blob_size ? TALLY_ETOOBIG
							   : TALLY_EINVAL,
		    "size and the number of hashes do not fit, or it is larger "
		    "than max_blob_size");
	if (err) {
		api_reply_err(a, req, err, msg.text);
		return;
	}
	u = upload_new(a, req, in);
	u->size = in->size;
	u->is_whole = true;
	tally_buf_put(&u->hashes, body.p, body.len);
	upload_secure(
	    u, u->size, in->path.is_set || in->at ? on_secured : on_kept);
}
