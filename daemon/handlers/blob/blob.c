// SPDX-License-Identifier: Apache-2.0
/* The life cycle of a blob transfer, and the deletion of blobs. */
#include <config.h>

#include "daemon/handlers/blob/blob.h"

#include <inttypes.h>

#include "base/test_hooks.h"
#include "daemon/api/read_barrier.h"
#include "daemon/api/revocation.h"
#include "daemon/metrics/metrics.h"
#include "daemon/recovery/past.h"

static void transfer_free(struct transfer *t)
{
	struct request *r = t->request;
	struct host *h = r->host;

	t->fini(t);
	--*t->count;
	metrics_sub(METRIC_BLOB_TRANSFERS, 1);
	request_release(r, t->pool);
	request_unref(r);
	host_job_end(h);
}

static const char *failure_text(struct host *h, int err)
{
	switch (err) {
	case TALLY_ENOQUORUM:
		return "too few nodes could store the blob, so it was not created; try again";
	case TALLY_EINVAL:
		return "the lengths of the chunks do not match \"size\": "
		       "every chunk but the last must have 4 MiB";
	case TALLY_ECORRUPT:
		return "a chunk of this blob is corrupt or missing, and no node has a valid copy";
	case TALLY_EFULL:
		return BLOB_FULL_TEXT;
	case TALLY_EQUOTA:
		return "the tenant has reached its limit for replaced, deleted and unfinished blobs; "
		       "wait for blobs.grace, or raise the limit with `tally limits churn=NUMBER`";
	case TALLY_EAGAIN:
		if (blob_outage(h->parts.blob) == BLOB_BUCKET_FAILING)
			return BLOB_OUTAGE_TEXT;
		if (blob_outage(h->parts.blob) == BLOB_VOLUME_MISSING)
			return BLOB_DETACHED_TEXT;
		return "a chunk of this blob is only on nodes that are unreachable; try again";
	default:
		return "";
	}
}

int transfer_end(struct transfer *t, int err)
{
	struct request *r = t->request;

	http_req_on_gone(r->http, NULL, NULL);
	http_req_take_body(r->http, NULL, NULL);
	http_stream_on_writable(r->http, NULL, NULL);
	if (err && t->is_sending)
		http_stream_abort(r->http);
	else if (err)
		reply_error(r, err);
	t->is_over = true;
	if (!t->is_busy)
		transfer_free(t);
	return 0;
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	(void)transfer_end(arg, 0);
}

/* Runs on a worker. */
static int on_run(struct job *j)
{
	struct transfer *t = list_of(j, struct transfer, job);

	if (t->request->op->kind == OP_WRITE)
		t->epoch = blob_epoch(j->arg);
	return t->run(j->arg, t);
}

static void on_done(struct job *j)
{
	struct transfer *t = list_of(j, struct transfer, job);
	int err = j->err;

	t->is_busy = false;
	if (t->is_over) {
		transfer_free(t);
		return;
	}
	t->request->chunk_epoch = t->epoch;
	if (err == TALLY_EAGAIN && t->is_local)
		err = revocation_fail_unconfirmed(t->request);
	else if (err == TALLY_ECORRUPT && t->names_chunks)
		err = transfer_fail_missing(t->request);
	else if (err)
		(void)request_fail(
		    t->request, err, "%s", failure_text(t->request->host, err));
	else
		err = t->next(t);
	if (err)
		(void)transfer_end(t, err);
}

void transfer_submit(struct transfer *t, enum blob_kind kind,
    int (*run)(struct blob *b, struct transfer *t),
    int (*next)(struct transfer *t))
{
	const struct request *r = t->request;

	t->is_busy = true;
	t->is_local = kind == BLOB_READS && r->client.has_key &&
		      revocation_trust(r->host) != KEYS_CONFIRMED;
	t->run = run;
	t->next = next;
	blob_submit(t->job.arg, kind, &t->job);
}

int transfer_get_chunk(struct blob *b, const struct transfer *t,
    const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf, uint32_t *out_len)
{
	struct past_point *point = t->request->view.point;

	if (t->is_local)
		return blob_get_local(b, hash, buf, out_len) ? TALLY_EAGAIN : 0;
	return point ? past_read_chunk(point, hash, buf, out_len)
		     : blob_get(b, hash, buf, out_len);
}

int transfer_check_lengths(
    struct blob *b, const struct transfer *t, const struct blob_list *list)
{
	/* A claim has compared them with the tenant's index. */
	if (!t->names_chunks || transfer_checks_chunks(t->request))
		return 0;
	return blob_check_lengths(b, list);
}

int transfer_fail_missing(struct request *r)
{
	/* A mount would take TALLY_ENOTFOUND for the removal of its file. */
	return request_fail(r, TALLY_ENODATA,
	    "no node has a chunk with this hash: "
	    "it was never stored, was unused for blobs.grace or during `tally gc`, or is lost (see `tally blob lost`)");
}

int transfer_check_indexed(struct request *r, const uint8_t hash[BLOB_HASH_LEN])
{
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (!err && !r->view.barrier)
		err = request_open_view(r, 0);
	return err ? err
		   : query_chunk(r->view.txn, &r->view.scope, hash,
			 ttl_to_ms(r->host->opts.conf->blobs.grace_s));
}

bool transfer_may_read(struct request *r, const char *hex,
    uint8_t out_hash[BLOB_HASH_LEN], int *out_err)
{
	int err;

	if (!blob_unhex(tally_bytes_str(hex), out_hash)) {
		*out_err = request_fail(r, TALLY_EINVAL,
		    "\"hash\" must be %d hexadecimal digits", BLOB_HEX_LEN);
		return false;
	}
	err = chunk_grant_check(r, tally_bytes(out_hash, BLOB_HASH_LEN));
	if (!err && transfer_checks_chunks(r))
		err = transfer_check_indexed(r, out_hash);
	if (!r->view.barrier && tally_wait_is_forced())
		err = TALLY_ENOTFOUND;
	/* Only a miss needs a quorum: the tenant may just have stored it. */
	if ((err == TALLY_ENOTFOUND || err == TALLY_EACCES) &&
	    !r->view.barrier) {
		r->msg.text[0] = '\0';
		*out_err = read_barrier_run(r, OP_BARRIER_ALL);
		return false;
	}
	*out_err = err == TALLY_ENOTFOUND ? transfer_fail_missing(r) : err;
	return !err;
}

void transfer_put_chunks(struct request *r, const struct blob_list *list,
    bool is_sized, struct tally_buf *out)
{
	for (size_t i = 0; i < list->n; i++) {
		const uint8_t *hash = list->hashes + i * BLOB_HASH_LEN;

		chunk_grant_put(r, hash, out);
		if (!transfer_checks_chunks(r))
			continue;
		tally_buf_put(out, hash, BLOB_HASH_LEN);
		tally_buf_le32(
		    out, is_sized ? blob_chunk_len(list->size, i) : 0);
	}
}

/* Set the text of the response to a claim that has failed with err. */
static int fail_claim(
    struct request *r, int err, const struct cmd_result *result)
{
	if (err == TALLY_EUNKNOWN) /* whatever its outcome, there is no blob */
		err = TALLY_ENOQUORUM;
	if (err == TALLY_ENOTFOUND)
		return chunk_grant_is_needed(r) ? chunk_grant_fail(r)
						: transfer_fail_missing(r);
	if (err != TALLY_EQUOTA)
		return request_fail(r, err, "%s", failure_text(r->host, err));
	return propose_fail_quota(r, result);
}

static void on_claimed(struct proposal *p)
{
	struct transfer *t = list_of(p, struct transfer, claim);
	int err = p->err ? p->err : p->result.err;

	if (p->err && p->limit)
		err = propose_fail(t->request, p);
	else if (err)
		err = fail_claim(t->request, err, &p->result);
	t->has_new_chunk = !p->result.has_number;
	t->is_at_limit = p->result.number;
	host_proposal_fini(p);
	t->is_busy = false;
	/* Even if the client has left: a chunk that is claimed but not stored
	 * could be read only if another tenant had it, and so reveal that. */
	if (!err)
		transfer_submit(t, BLOB_WRITES, t->run, t->next);
	else if (t->is_over)
		transfer_free(t);
	else
		(void)transfer_end(t, err);
}

int transfer_claim(struct transfer *t, struct cmd_chunks chunks,
    int (*run)(struct blob *b, struct transfer *t),
    int (*next)(struct transfer *t))
{
	struct request *r = t->request;
	struct cmd cmd = {.type = CMD_CHUNKS,
	    .space = TALLY_SPACE_BLOBS,
	    .tenant = r->client.tenant,
	    .chunks = chunks};
	int err;

	cmd.chunks.grace_ms = ttl_to_ms(r->host->opts.conf->blobs.grace_s);
	t->claim = (struct proposal){.on_done = on_claimed, .grows = true};
	err = host_propose(r->host, &cmd, &t->claim);
	if (err)
		return propose_fail(r, &t->claim);
	t->is_busy = true;
	t->run = run;
	t->next = next;
	return 0;
}

int transfer_begin(struct transfer *t, struct request *r,
    const struct service *service, enum share_pool pool, unsigned max,
    void (*fini)(struct transfer *t))
{
	unsigned *count = host_state(r->host, service);
	int err = host_check_serving(r->host,
	    r->op->kind == OP_WRITE ? TALLY_ENOQUORUM : TALLY_EAGAIN, &r->msg);

	if (err)
		return err;
	/* Slow remote clients must not starve the local mounts. */
	if (!http_req_peer(r->http)->is_unix)
		max -= max / 4;
	if (*count >= max)
		return request_fail(r, TALLY_EBUSY,
		    "%u %s are already in progress; try again", *count,
		    share_pool_name(pool));
	err = request_hold(r, pool, 1, max);
	if (err)
		return err;
	*t = (struct transfer){
	    .job = {.run = on_run, .done = on_done, .arg = r->host->parts.blob},
	    .request = request_ref(r),
	    .count = count,
	    .pool = pool,
	    .fini = fini};
	++*count;
	metrics_add(METRIC_BLOB_TRANSFERS, 1);
	host_job_begin(r->host);
	http_req_on_gone(r->http, on_gone, t);
	return 0;
}

int handle_blob_delete(struct request *r, const struct blob_delete_args *a)
{
	struct cmd cmd = {.type = CMD_DELETE, .flags = CMD_F_MUST_EXIST};

	(void)a;
	return propose_on_target(r, &cmd, reply_revision);
}

int handle_blob_lost(struct request *r)
{
	if (!r->host->parts.blob)
		return request_fail(r, TALLY_EAGAIN, "the node is starting");
	if (blob_put_lost(r->host->parts.blob, reply_begin(r)))
		return request_fail(r, TALLY_EAGAIN,
		    "this node is not up to date, so it cannot tell which blobs are lost; "
		    "see `tally status`, or use another node");
	return reply_json_line(r);
}
