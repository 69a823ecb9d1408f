// SPDX-License-Identifier: Apache-2.0
/*
 * Blob uploads. The body is cut into chunks as it arrives. One chunk is
 * replicated while the next is received, and the blob is proposed once a
 * majority has them all. The chunks of an aborted upload
 * are garbage-collected. */
#include <config.h>

#include "daemon/handlers/blob/blob.h"

#include <inttypes.h>

#include "daemon/http/multipart.h"

enum {
	UPLOADS_MAX = 16, /* each may hold two chunks */
	UPLOAD_BUFFER = BLOB_CHUNK + 2 * HTTP_PIPELINE_MAX,
};

const struct service upload_service = {.size = sizeof(unsigned)};

struct upload {
	struct transfer transfer;
	/* Called when all chunks are stored. */
	int (*finish)(struct upload *u);
	struct cmd cmd;              /* that creates the blob */
	struct multipart *form;      /* NULL if the body is the blob itself */
	struct tally_buf received;   /* not yet given to a worker */
	struct tally_buf chunk;      /* being stored */
	uint8_t hash[BLOB_HASH_LEN]; /* of that chunk */
	struct chunk_edit edit;      /* that yields it, for blob/patch */
	const struct chunk_base *patch_base; /* see chunk_make_patch */
	struct tally_buf patch_file;         /* if it is not stored whole */
	struct tally_buf hashes;             /* of the stored chunks */
	struct blob_list list;               /* being checked for a quorum */
	struct blob_target target;           /* of cmd, once it is known */
	struct tally_buf patches;            /* for cmd */
	uint64_t size;
	tally_msec refreshed_ms; /* start of the chunks' grace period */
	bool is_received;
	/* Of QUOTA_CHURN, for overwrites such as the rollback of a database.
	 * At the limit, mounts refuse other writes by themselves. */
	enum cmd_margin margin;
};

static struct upload *upload_of(struct transfer *t)
{
	return list_of(t, struct upload, transfer);
}

static void upload_fini(struct transfer *t)
{
	struct upload *u = upload_of(t);

	if (u->form)
		multipart_fini(u->form);
	tally_buf_fini(&u->received);
	tally_buf_fini(&u->chunk);
	tally_buf_fini(&u->patch_file);
	tally_buf_fini(&u->hashes);
	tally_buf_fini(&u->patches);
}

static int upload_begin(struct request *r, uint64_t ttl_s, struct upload **out)
{
	struct upload *u = arena_alloc(&r->arena, sizeof(*u));

	u->cmd = (struct cmd){.type = CMD_SET,
	    .mode = propose_default_mode(r, TALLY_KIND_FILE),
	    .ttl_ms = ttl_to_ms(ttl_s)};
	u->refreshed_ms = tally_clock_mono_ms();
	tally_buf_init(&u->received, UPLOAD_BUFFER);
	tally_buf_init(&u->chunk, UPLOAD_BUFFER);
	tally_buf_init(&u->patch_file, PATCH_FILE_MAX);
	tally_buf_init(&u->hashes, BLOB_CHUNKS_MAX * BLOB_HASH_LEN);
	tally_buf_init(&u->patches, CMD_ENTRY_MAX);
	r->context = *out = u;
	return transfer_begin(&u->transfer, r, &upload_service, SHARE_UPLOADS,
	    UPLOADS_MAX, upload_fini);
}

/* --- Creating the blob */

/* Runs on a worker. */
static int run_ensure_quorum(struct blob *b, struct transfer *t)
{
	struct upload *u = upload_of(t);
	int err = blob_ensure_quorum(b, &u->list);

	/* blob/retain states no size. */
	if (!err && t->request->op->flags & OP_GROWS)
		err = transfer_check_lengths(b, t, &u->list);
	if (!err && (u->target.at || u->target.path.len))
		blob_make_patches(b, &u->target, &u->list, &u->patches);
	return err;
}

/* Have the next run_ensure_quorum compare the blob with the one it replaces. */
static void set_target(struct upload *u, bool is_update)
{
	const struct request *r = u->transfer.request;

	if (!r->headers.if_absent)
		u->target = (struct blob_target){.tenant = r->client.tenant,
		    .at = r->args.common.at,
		    .path = r->args.path,
		    .is_update = is_update};
}

/* Put the chunks so far on a majority and restart their grace period. */
static int ensure_quorum(
    struct upload *u, uint64_t size, int (*next)(struct transfer *t))
{
	u->list = (struct blob_list){.size = size,
	    .n = (uint32_t)(u->hashes.len / BLOB_HASH_LEN),
	    .hashes = u->hashes.p};
	if (!u->hashes.err)
		transfer_submit(
		    &u->transfer, BLOB_WRITES, run_ensure_quorum, next);
	return u->hashes.err;
}

static int on_created(struct request *r, const struct cmd_result *result)
{
	if (r->headers.accepts_raw)
		return reply_result_attr(r, result);
	reply_header(r, "X-Blob-Already-Exists: %s",
	    result->attr.version > 1 ? "true" : "false");
	reply_header(r, "X-Blob-Tombstone-Exists: false");
	return reply_revision(r, result);
}

static int propose_blob(struct transfer *t)
{
	struct upload *u = upload_of(t);
	struct tally_buf list = tally_buf(CMD_ENTRY_MAX);
	int err;

	blob_list_encode(&u->list, &list);
	u->cmd.value = tally_buf_bytes(&list);
	if (!u->patches.err)
		u->cmd.set.patches = tally_buf_bytes(&u->patches);
	err = list.err ? list.err
		       : propose_on_target(t->request, &u->cmd, on_created);
	tally_buf_fini(&list);
	return transfer_end(t, err);
}

static int finish_blob(struct upload *u)
{
	set_target(u, false);
	return ensure_quorum(u, u->size, propose_blob);
}

/* For blob/commit with is_inline, which has set the target already. */
static int finish_inline(struct upload *u)
{
	chunk_grant(u->transfer.request, u->hash);
	return ensure_quorum(u, u->size, propose_blob);
}

static int finish_chunk(struct upload *u)
{
	struct request *r = u->transfer.request;

	if (!u->size)
		return request_fail(r, TALLY_EINVAL, "the chunk is empty");
	chunk_grant(r, u->hash);
	json_hex(reply_begin(r), "hash", tally_bytes(u->hash, BLOB_HASH_LEN));
	return transfer_end(&u->transfer, reply_json(r));
}

/* --- Receiving the body */

static int advance(struct upload *u);

static int put_chunk(struct blob *b, struct upload *u)
{
	if (u->edit.base)
		return blob_put_edited(b, u->hash, tally_buf_bytes(&u->chunk),
		    tally_buf_bytes(&u->patch_file));
	if (u->finish != finish_chunk)
		return blob_put_deferred(
		    b, tally_buf_bytes(&u->chunk), u->hash);
	return blob_put(b, tally_buf_bytes(&u->chunk), u->hash);
}

/* Report whether a full disk may accept the chunk without storing it again, so
 * that a database can be rolled back. A short upload may be the first line of a
 * file, and must not replace that while the rest cannot be stored. */
static bool may_be_rollback(const struct upload *u)
{
	return !u->transfer.has_new_chunk &&
	       (u->edit.base || u->chunk.len > CHUNK_PATCH_BYTES_MAX);
}

/* Runs on a worker. */
static int run_store(struct blob *b, struct transfer *t)
{
	struct upload *u = upload_of(t);
	const struct blob_list chunk = {u->chunk.len, 1, u->hash};
	int err;

	if (t->is_at_limit) {
		err = blob_ensure_quorum(b, &chunk);
		return err == TALLY_ECORRUPT ? TALLY_EQUOTA : err;
	}
	err = put_chunk(b, u);
	if (err == TALLY_EFULL && may_be_rollback(u) &&
	    blob_ensure_quorum(b, &chunk) == 0)
		return 0;
	return err;
}

static int on_stored(struct transfer *t)
{
	struct upload *u = upload_of(t);

	tally_buf_reset(&u->chunk);
	tally_buf_put(&u->hashes, u->hash, sizeof(u->hash));
	return u->hashes.err ? u->hashes.err : advance(u);
}

/* Runs on a worker. */
static int run_hash(struct blob *b, struct transfer *t)
{
	struct upload *u = upload_of(t);

	(void)b;
	chunk_hash(tally_buf_bytes(&u->chunk), u->hash);
	return 0;
}

static int on_hashed(struct transfer *t)
{
	const struct upload *u = upload_of(t);
	struct cmd_chunks chunks = {.blob_size = u->size, .margin = u->margin};
	struct tally_buf items = tally_buf(CMD_ENTRY_MAX);
	int err;

	if (u->patch_file.len) {
		chunks.base = tally_bytes(u->patch_file.p, BLOB_HASH_LEN);
		chunks.patch_cost = patch_file_cost(u->patch_file.len);
	}
	tally_buf_put(&items, u->hash, BLOB_HASH_LEN);
	tally_buf_le32(&items, (uint32_t)u->chunk.len);
	if (u->finish != finish_blob) {
		chunk_grant(t->request, u->hash);
		chunk_grant_put(t->request, u->hash, &items);
	}
	chunks.items = tally_buf_bytes(&items);
	err = items.err ? items.err
			: transfer_claim(t, chunks, run_store, on_stored);
	tally_buf_fini(&items);
	return err;
}

/* Report whether the next chunk must enter the tenant's index before it is
 * stored. The local snapshot may not show a new quota yet, so only the clients
 * that are trusted with any chunk may rely on it. */
static bool must_claim(struct request *r)
{
	return transfer_checks_chunks(r) || request_open_view(r, 0) ||
	       r->view.scope.max[QUOTA_BYTES] || r->view.scope.max[QUOTA_CHURN];
}

/* Swap the buffers, so that only the excess over one chunk is copied. */
static void store_chunk(struct upload *u)
{
	const size_t len =
	    u->received.len < BLOB_CHUNK ? u->received.len : BLOB_CHUNK;
	struct tally_buf rest = u->chunk;

	tally_buf_put(&rest, u->received.p + len, u->received.len - len);
	u->chunk = u->received;
	u->chunk.len = len;
	u->received = rest;
	if (must_claim(u->transfer.request))
		transfer_submit(&u->transfer, BLOB_WRITES, run_hash, on_hashed);
	else
		transfer_submit(
		    &u->transfer, BLOB_WRITES, run_store, on_stored);
}

static int on_refreshed(struct transfer *t)
{
	upload_of(t)->refreshed_ms = tally_clock_mono_ms();
	return advance(upload_of(t));
}

/* Report whether the first chunks are getting close to garbage collection. */
static bool needs_refresh(const struct upload *u)
{
	const struct conf *conf = u->transfer.request->host->opts.conf;

	return u->hashes.len &&
	       tally_clock_mono_ms() - u->refreshed_ms >
		   (tally_msec)conf->blobs.grace_s * MS_PER_S / 4;
}

/* Start the next job, if any. u may be freed unless this fails. */
static int advance(struct upload *u)
{
	struct transfer *t = &u->transfer;
	int err = u->received.err;

	if (!err && !t->is_busy) {
		if (!u->is_received && needs_refresh(u))
			err = ensure_quorum(u,
			    u->hashes.len / BLOB_HASH_LEN * BLOB_CHUNK,
			    on_refreshed);
		else if (u->received.len >= (u->is_received ? 1 : BLOB_CHUNK))
			store_chunk(u);
		else if (u->is_received)
			return u->finish(u);
	}
	http_req_pause(t->request->http, u->received.len >= BLOB_CHUNK);
	return err;
}

static void on_data(struct tally_bytes part, void *arg)
{
	struct upload *u = arg;

	tally_buf_put(&u->received, part.p, part.len);
	u->size += part.len;
}

static void on_part(struct request *r, struct tally_bytes part)
{
	struct upload *u = r->context;
	int err = 0;

	if (!u->form)
		on_data(part, u);
	else if (multipart_feed(u->form, part, on_data, u))
		err = request_fail(r, TALLY_EINVAL, "%s", u->form->error.text);
	if (!err)
		err = advance(u);
	if (err)
		(void)transfer_end(&u->transfer, err);
}

/* Make the form's key the target of the request. */
static int take_form_key(struct request *r, const struct multipart *form)
{
	const struct tally_bytes key = tally_buf_bytes(&form->key);

	if (form->has_key && r->args.has_path)
		return request_fail(r, TALLY_EINVAL,
		    "argument \"key\" is given more than once");
	if (form->has_key)
		r->args.path = arena_copy(&r->arena, key);
	if (form->state != MULTIPART_END || !form->has_file ||
	    tally_path_check(r->args.path))
		return request_fail(r, TALLY_EINVAL,
		    "the form needs the fields key (a relative path) and blob (a file)");
	return request_check_prefix(r, r->args.path);
}

static void on_end(struct request *r)
{
	struct upload *u = r->context;
	int err = u->form ? take_form_key(r, u->form) : 0;

	u->is_received = true;
	if (!err)
		err = advance(u);
	if (err)
		(void)transfer_end(&u->transfer, err);
}

static void receive(struct request *r, size_t max)
{
	r->body.max = max;
	r->body.on_part = on_part;
	r->body.on_end = on_end;
}

/* --- Handlers */

int handle_blob_set(struct request *r, const struct blob_set_args *a)
{
	struct multipart *form = arena_alloc(&r->arena, sizeof(*form));
	struct upload *u;
	int err = upload_begin(r, a->ttl, &u);

	if (err)
		return err;
	if (multipart_init(form, http_req_header(r->http, "content-type")))
		u->form = form;
	if (!u->form && !a->has_key) {
		(void)transfer_end(&u->transfer, 0);
		return request_fail(
		    r, TALLY_EINVAL, "argument \"key\" is missing");
	}
	u->finish = finish_blob;
	receive(r, (size_t)r->host->opts.conf->max_blob_size);
	return 0;
}

int handle_blob_chunk_set(
    struct request *r, const struct blob_chunk_set_args *a)
{
	struct upload *u;
	int err = upload_begin(r, 0, &u);

	u->margin = a->use_margin ? CMD_MARGIN_OVERWRITE : CMD_MARGIN_NONE;
	u->finish = finish_chunk;
	receive(r, BLOB_CHUNK);
	return err;
}

/* Runs on a worker. */
static int run_edit(struct blob *b, struct transfer *t)
{
	struct upload *u = upload_of(t);

	if (!tally_buf_reserve(&u->chunk, BLOB_CHUNK))
		return TALLY_ENOMEM;
	u->chunk.len = u->edit.len;
	return blob_edit(
	    b, &u->edit, u->patch_base, u->chunk.p, u->hash, &u->patch_file);
}

/* Continue as if the client had uploaded the result, under the same limits.
 * Without a claim, a patch would count as a whole chunk. */
static int on_edited(struct transfer *t)
{
	if (upload_of(t)->patch_file.len || must_claim(t->request))
		return on_hashed(t);
	transfer_submit(t, BLOB_WRITES, run_store, on_stored);
	return 0;
}

int handle_blob_patch(struct request *r, const struct blob_patch_args *a)
{
	uint8_t *base = arena_alloc(&r->arena, BLOB_HASH_LEN);
	const struct chunk_edit edit = {
	    .base = base, .len = (uint32_t)a->size, .extents = a->extents};
	struct chunk_base *patch_base = NULL;
	struct upload *u = NULL;
	int err;

	if (!chunk_edit_is_valid(&edit))
		return request_fail(r, TALLY_EINVAL,
		    "\"size\" must be positive, and the body must consist of extents that end within it");
	if (!transfer_may_read(r, a->hash, base, &err))
		return err;
	if (transfer_checks_chunks(r)) {
		patch_base = arena_alloc(&r->arena, sizeof(*patch_base));
		err = query_chunk_base(r->view.txn, &r->view.scope, base,
		    ttl_to_ms(r->host->opts.conf->blobs.grace_s), patch_base);
	}
	if (!err)
		err = upload_begin(r, 0, &u);
	if (err)
		return err;
	u->patch_base = patch_base;
	u->edit = edit;
	u->margin = chunk_patch_is_zero(edit.extents) ? CMD_MARGIN_ERASE
						      : CMD_MARGIN_OVERWRITE;
	u->size = edit.len;
	u->is_received = true;
	u->finish = finish_chunk;
	u->transfer.names_chunks = true;
	transfer_submit(&u->transfer, BLOB_WRITES, run_edit, on_edited);
	return 0;
}

static int on_retained(struct transfer *t)
{
	return transfer_end(t, reply_ok(t->request));
}

/* Like ensure_quorum, after checking that the client may use the chunks.
 * Unless a blob is to be created, size only determines their number. */
static int claim_chunks(struct upload *u, uint64_t size, bool has_target)
{
	struct cmd_chunks chunks = {
	    .must_be_indexed = true, .blob_size = has_target ? size : 0};
	struct tally_buf items = tally_buf(CMD_ENTRY_MAX);
	int err = u->hashes.err;

	if (err)
		return err;
	u->list = (struct blob_list){.size = size,
	    .n = (uint32_t)blob_chunks(size),
	    .hashes = u->hashes.p};
	transfer_put_chunks(u->transfer.request, &u->list, has_target, &items);
	chunks.items = tally_buf_bytes(&items);
	err = items.err;
	if (!err)
		err = transfer_claim(&u->transfer, chunks, run_ensure_quorum,
		    has_target ? propose_blob : on_retained);
	tally_buf_fini(&items);
	return err;
}

int handle_blob_retain(struct request *r, const struct blob_retain_args *a)
{
	const uint64_t size = a->hashes.len / BLOB_HASH_LEN * BLOB_CHUNK;
	struct upload *u;
	int err;

	if (a->hashes.len % BLOB_HASH_LEN)
		return request_fail(r, TALLY_EINVAL,
		    "the body must consist of %d-byte hashes", BLOB_HASH_LEN);
	err = upload_begin(r, 0, &u);
	if (err)
		return err;
	u->transfer.names_chunks = true;
	tally_buf_put(&u->hashes, a->hashes.p, a->hashes.len);
	err = transfer_checks_chunks(r) || chunk_grant_is_needed(r)
		  ? claim_chunks(u, size, false)
		  : ensure_quorum(u, size, on_retained);
	return err ? transfer_end(&u->transfer, err) : 0;
}

static int check_commit_body(
    struct request *r, const struct blob_commit_args *a)
{
	if (a->is_inline) {
		if (a->size && a->size <= BLOB_INLINE_MAX &&
		    a->size == a->hashes.len)
			return 0;
		return request_fail(r, TALLY_EINVAL,
		    "with \"is_inline\", the body must have \"size\" bytes, from 1 to %d",
		    BLOB_INLINE_MAX);
	}
	if (a->hashes.len != blob_chunks(a->size) * BLOB_HASH_LEN)
		return request_fail(r, TALLY_EINVAL,
		    "the body must have one %d-byte hash for each 4 MiB of \"size\"",
		    BLOB_HASH_LEN);
	/* Otherwise the claim checks the grants. */
	return transfer_checks_chunks(r) ? 0 : chunk_grant_check(r, a->hashes);
}

/* Start the first job of a commit. u may be freed unless this fails. */
static int begin_commit(struct upload *u, const struct blob_commit_args *a)
{
	if (a->is_inline) {
		u->finish = finish_inline;
		u->is_received = true;
		on_data(a->hashes, u);
		return advance(u);
	}
	u->transfer.names_chunks = true;
	tally_buf_put(&u->hashes, a->hashes.p, a->hashes.len);
	if (a->size && transfer_checks_chunks(u->transfer.request))
		return claim_chunks(u, a->size, true);
	return ensure_quorum(u, a->size, propose_blob);
}

int handle_blob_commit(struct request *r, const struct blob_commit_args *a)
{
	const uint64_t size_max = r->host->opts.conf->max_blob_size;
	struct upload *u;
	int err;

	if (a->size > size_max)
		return request_fail(r, TALLY_ETOOBIG,
		    "\"size\" exceeds max_blob_size (%" PRIu64 ")", size_max);
	if (!a->has_key && !r->args.common.at)
		return request_fail(
		    r, TALLY_EINVAL, "argument \"key\" is missing");
	err = check_commit_body(r, a);
	if (!err)
		err = upload_begin(r, a->ttl, &u);
	if (err)
		return err;
	/* This is a write to an open file, which keeps its TTL as
	 * in fs/write. */
	if (r->args.common.at && !r->args.path.len && !a->has_ttl)
		u->cmd.set.keeps_ttl = true;
	if (a->has_revision)
		err = propose_expect_revision(r, &u->cmd, a->revision);
	u->cmd.set.in_place = a->in_place;
	set_target(u, a->has_revision || r->headers.has_if_match);
	if (!err)
		err = begin_commit(u, a);
	return err ? transfer_end(&u->transfer, err) : 0;
}
