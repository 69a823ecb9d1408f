// SPDX-License-Identifier: Apache-2.0
/* The job pools for blobs, and the handling of chunk requests from peers. */
#include <config.h>

#include "daemon/blob/blob_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"

/* Per pool. The limits on transfers and peer requests apply first. */
enum { QUEUE_MAX = 2 * TRANSPORT_REQUESTS_MAX };

bool blob_is_stopping(struct blob *b)
{
	return completion_is_done(&b->stopping);
}

bool blob_sleep(struct blob *b, unsigned ms)
{
	return !completion_wait_ms(&b->stopping, ms);
}

void blob_submit(struct blob *b, enum blob_kind kind, struct job *j)
{
	if (job_submit(b->pools[kind], j)) {
		b->opts.on_accepted(b->opts.arg);
		b->opts.on_finished(j, b->opts.arg);
	}
}

void blob_hold_later(struct blob *b, bool is_held)
{
	pthread_mutex_lock(&b->lock);
	/* An extra release would cancel the next reader's hold. */
	tally_assert(is_held || b->holds > 0);
	b->holds += is_held ? 1U : -1U;
	pthread_mutex_unlock(&b->lock);
}

void blob_wait_for_collection(struct blob *b)
{
	pthread_mutex_lock(&b->collecting);
	pthread_mutex_unlock(&b->collecting);
}

void blob_hold(struct blob *b, bool is_held)
{
	blob_hold_later(b, is_held);
	if (is_held)
		blob_wait_for_collection(b);
}

bool blob_is_idle(struct blob *b, uint64_t revision)
{
	/* A hold that begins after this reads at least that revision. */
	bool is_idle = apply_visible_revision(b->opts.apply) >= revision;

	pthread_mutex_lock(&b->lock);
	is_idle = is_idle && b->holds == 0;
	pthread_mutex_unlock(&b->lock);
	return is_idle;
}

/* The reserve includes a whole chunk; see blob_put_local. */
static void measure_disk(struct blob *b)
{
	const uint64_t reserve = b->opts.min_free_bytes + BLOB_CHUNK;
	const uint64_t bytes = tally_file_free_bytes(b->opts.directory.path);

	b->free_bytes = b->offload ? UINT64_MAX : bytes - MIN(bytes, reserve);
	if (b->opts.cluster)
		cluster_set_blob_free(b->opts.cluster, b->free_bytes);
}

uint64_t blob_free_bytes(struct blob *b)
{
	return b ? b->free_bytes : 0;
}

struct chunk_stats blob_usage(struct blob *b)
{
	return chunk_usage(b->chunks);
}

void blob_set_usage(struct blob *b)
{
	const struct chunk_stats s = chunk_usage(b->chunks);

	metrics_set(METRIC_BLOB_CHUNKS, s.chunks);
	metrics_set(
	    METRIC_BLOB_BYTES, s.bytes + metrics_get(METRIC_BLOB_CACHE_BYTES));
	measure_disk(b);
}

int blob_check_directory(struct blob *b)
{
	switch (blob_directory_use(&b->opts.directory)) {
	case BLOB_DIRECTORY_OWNED:
		return 0;
	case BLOB_DIRECTORY_FREE: /* it could not be claimed */
		return TALLY_EIO;
	case BLOB_DIRECTORY_DETACHED:
	case BLOB_DIRECTORY_FOREIGN:
		break;
	}
	/* This also raises the alarm. */
	b->directory = blob_directory_watch(&b->opts.directory);
	return TALLY_EAGAIN;
}

enum blob_outage blob_outage(struct blob *b)
{
	if (!b)
		return BLOB_NO_OUTAGE;
	if (b->offload && offload_is_failing(b->offload))
		return BLOB_BUCKET_FAILING;
	return b->directory == BLOB_DIRECTORY_DETACHED ||
		       b->directory == BLOB_DIRECTORY_FOREIGN
		   ? BLOB_VOLUME_MISSING
		   : BLOB_NO_OUTAGE;
}

int blob_put_local(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, struct tally_bytes patch)
{
	int err;

	/* With a bucket, a local replica must not count as stored. */
	tally_assert(!b->offload);
	/* Even if the chunk is small or exists. Otherwise, the first line of a
	 * file would replace that file, although the rest cannot be stored. */
	if (!chunk_has_space(b->chunks, BLOB_CHUNK)) {
		measure_disk(b);
		return TALLY_EFULL;
	}
	err = patch.len ? chunk_put_patch(b->chunks, hash, data, patch)
			: chunk_put(b->chunks, hash, data);
	if (!err)
		tracker_mark(b->tracker, hash, TRACKER_STORED);
	return err;
}

int blob_missing(
    struct blob *b, const uint8_t *hashes, uint32_t n, struct tally_buf *out)
{
	if (b->offload)
		return offload_missing(b->offload, hashes, n, out);
	for (uint32_t i = 0; i < n; i++)
		if (!tracker_has(b->tracker, hashes + i * BLOB_HASH_LEN))
			tally_buf_le32(out, i);
	return out->err;
}

void blob_touch(struct blob *b, const struct blob_list *l)
{
	for (size_t i = 0; !b->offload && i < l->n; i++)
		(void)chunk_touch(b->chunks, l->hashes + i * BLOB_HASH_LEN);
}

void blob_prefetch(struct blob *b, const uint8_t hash[BLOB_HASH_LEN])
{
	if (!chunk_prefetch(b->chunks, hash) && b->offload)
		offload_prefetch(b->offload, hash);
}

/* --- peer requests */

struct peer_job {
	struct job job;
	struct transport_req *r;
};

/* Store a verified chunk for a peer. */
static int store_for_peer(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, struct tally_bytes patch)
{
	int err;

	if (b->offload)
		return offload_put(b->offload, hash, data, false);
	err = blob_check_directory(b);
	return err ? err : blob_put_local(b, hash, data, patch);
}

static int serve_put(struct blob *b, const struct msg_chunks *m)
{
	if (m->n != 1 || m->data.len == 0 || m->data.len > BLOB_CHUNK)
		return TALLY_EINVAL;
	return chunk_has_hash(m->data, m->hashes)
		   ? store_for_peer(b, m->hashes, m->data, BLOB_NO_PATCH)
		   : TALLY_ECORRUPT;
}

/* Fails with TALLY_ENOTFOUND without an intact base, since this worker must not
 * wait for another node. The peer has hashed the result, so its checksum
 * suffices. */
static int store_patch(
    struct blob *b, const struct msg_chunks *m, const struct patch_file *p)
{
	uint8_t *buf = tally_try_alloc(BLOB_CHUNK);
	uint32_t base_len;
	int err;

	if (!buf)
		return TALLY_ENOMEM;
	err = b->offload
		  ? offload_get(b->offload, p->edit.base, buf, &base_len)
		  : chunk_get_fast(b->chunks, p->edit.base, buf, &base_len);
	if (err == TALLY_ECORRUPT || err == TALLY_EIO)
		tracker_mark_bad(b->tracker, p->edit.base);
	if (err)
		err = TALLY_ENOTFOUND;
	else if (!patch_file_apply(p, m->hashes, buf, base_len))
		err = TALLY_ECORRUPT;
	else
		err = store_for_peer(
		    b, m->hashes, tally_bytes(buf, p->edit.len), m->data);
	free(buf);
	return err;
}

static int serve_patch(struct blob *b, const struct msg_chunks *m)
{
	struct patch_file p;
	int err = patch_file_decode(m->data, &p);

	if (!err)
		err = m->n == 1 ? store_patch(b, m, &p) : TALLY_EINVAL;
	patch_file_fini(&p);
	return err;
}

/* Reply with the chunk in its stored form, and a byte that names the form. */
static int serve_get(
    struct blob *b, const struct msg_chunks *m, struct tally_buf *out)
{
	uint8_t *p = tally_buf_reserve(out, BLOB_CHUNK + 1);
	struct tally_buf patch = tally_buf(PATCH_FILE_MAX);
	uint32_t len = 0;
	int err;

	if (!p || m->n != 1)
		return p ? TALLY_EINVAL : TALLY_ENOMEM;
	err = b->offload
		  ? offload_get(b->offload, m->hashes, p, &len)
		  : chunk_get_patch(b->chunks, m->hashes, p, &len, &patch);
	/* Only this tells the other members that the bucket has lost it. */
	if (err == TALLY_ECORRUPT || err == TALLY_EIO ||
	    (err == TALLY_ENOTFOUND && b->offload))
		tracker_mark_bad(b->tracker, m->hashes);
	out->len = patch.len ? 0 : len;
	tally_buf_put(out, patch.p, patch.len);
	tally_buf_u8(out, patch.len > 0);
	tally_buf_fini(&patch);
	return err;
}

static int serve_idle(struct blob *b, struct tally_bytes body)
{
	if (body.len != sizeof(uint64_t))
		return TALLY_EINVAL;
	return blob_is_idle(b, get_le64(body.p)) ? 0 : TALLY_EBUSY;
}

static int run_request(struct job *j)
{
	struct blob *b = j->arg;
	struct peer_job *a = list_of(j, struct peer_job, job);
	struct msg_chunks m;
	struct tally_buf out = tally_buf(TRANSPORT_MESSAGE_MAX);
	int err = msg_chunks_decode(a->r->body, &m);

	if (a->r->type == MSG_BLOB_IDLE)
		err = serve_idle(b, a->r->body);
	else if (!err && a->r->type == MSG_BLOB_PUT)
		err = serve_put(b, &m);
	else if (!err && a->r->type == MSG_BLOB_PATCH)
		err = serve_patch(b, &m);
	else if (!err && a->r->type == MSG_BLOB_GET)
		err = serve_get(b, &m, &out);
	else if (!err)
		err = blob_missing(b, m.hashes, m.n, &out);
	if (!err)
		err = out.err;
	transport_reply(a->r, err,
	    err ? tally_bytes_str(tally_err_text(err)) : tally_buf_bytes(&out));
	tally_buf_fini(&out);
	return err;
}

static void on_request_done(struct job *j)
{
	free(list_of(j, struct peer_job, job));
}

void blob_on_request(struct blob *b, struct transport_req *r)
{
	struct peer_job *a = tally_new(struct peer_job);

	a->job =
	    (struct job){.run = run_request, .done = on_request_done, .arg = b};
	a->r = r;
	if (r->is_guest)
		transport_reply(r, TALLY_EPERM,
		    tally_bytes_str("the requester is not a member"));
	else if (job_submit(b->pools[BLOB_PEERS], &a->job))
		transport_reply(
		    r, TALLY_EAGAIN, tally_bytes_str(a->job.msg.text));
	else
		return;
	free(a);
}

/* --- inventories for membership changes */

struct inventory_job {
	struct job job;
	struct chunk_inventory *inventory;
};

/* Drop the chunks that no member has reported and that only the history
 * retains, so that they cannot block a change. Returns how many remain. */
static size_t inventory_filter(coverage_set *holders,
    const struct tally_buf *used, const struct tally_buf *current,
    coverage_set responded)
{
	size_t left = 0;

	for (size_t i = 0; i < used->len / BLOB_HASH_LEN; i++)
		if (holders[i] & responded ||
		    blob_is_among(current, used->p + i * BLOB_HASH_LEN))
			holders[left++] = holders[i];
	return left;
}

static void inventory_chunks(struct blob *b, struct chunk_inventory *s,
    const struct tally_buf *used, const struct tally_buf *current)
{
	const tally_msec until_ms = tally_clock_mono_ms() + s->retry_ms;
	bool is_accepted;

	do {
		const struct blob_placement p = blob_locate(
		    b, s->ids, s->n, used->p, used->len / BLOB_HASH_LEN);
		const size_t n =
		    inventory_filter(p.holders, used, current, p.responded);

		is_accepted = s->on_result(
		    s, &(struct coverage_inventory){.voters = s->voters,
			   .responded = p.responded,
			   .nchunks = n,
			   .holders = p.holders});
		free(p.holders);
	} while (!is_accepted && tally_clock_mono_ms() < until_ms &&
		 blob_sleep(b, CLUSTER_STATUS_MS));
}

static int run_inventory(struct job *j)
{
	struct blob *b = j->arg;
	struct inventory_job *a = list_of(j, struct inventory_job, job);
	struct tally_buf used = tally_buf(BLOB_USED_MAX);
	struct tally_buf current = tally_buf(BLOB_USED_MAX);
	int err;

	err = blob_used(b, &used, &current);
	if (!err)
		inventory_chunks(b, a->inventory, &used, &current);
	tally_buf_fini(&current);
	tally_buf_fini(&used);
	return err;
}

static void on_inventory_done(struct job *j)
{
	struct inventory_job *a = list_of(j, struct inventory_job, job);

	a->inventory->on_done(a->inventory, j->err);
	free(a);
}

bool blob_start_inventory(struct blob *b, struct chunk_inventory *s)
{
	struct inventory_job *a = tally_new(struct inventory_job);

	a->job = (struct job){
	    .run = run_inventory, .done = on_inventory_done, .arg = b};
	a->inventory = s;
	if (job_submit(b->pools[BLOB_INVENTORIES], &a->job) == 0)
		return true;
	free(a);
	return false;
}

/* --- start and stop */

static void blob_pools(struct blob *b)
{
	static const char *const names[BLOB_POOLS] = {
	    [BLOB_WRITES] = "blob-write",
	    [BLOB_READS] = "blob-read",
	    [BLOB_PEERS] = "blob-peer",
	    [BLOB_INVENTORIES] = "blob-inventory"};

	for (int k = 0; k < BLOB_POOLS; k++) {
		const bool is_api = k < BLOB_PEERS;

		b->pools[k] =
		    job_pool_new(&(struct job_pool_opts){.name = names[k],
			.threads_max = BLOB_WORKERS,
			.queue_max = QUEUE_MAX,
			.on_accepted = is_api ? b->opts.on_accepted : NULL,
			.on_finished = is_api ? b->opts.on_finished : NULL,
			.arg = b->opts.arg});
	}
}

static void blob_threads(struct blob *b)
{
	int rc = 0;

	rc |= tally_thread_start(
	    &b->maintenance, "blob-maintain", blob_maintenance_main, b);
	rc |= tally_thread_start(
	    &b->tracker_thread, "blob-tracker", tracker_main, b->tracker);
	if (rc)
		tally_die("cannot start a thread", "blobs", TALLY_ENOMEM);
	b->is_started = true;
}

int blob_start(
    const struct blob_opts *opts, struct blob **out, struct tally_errmsg *msg)
{
	struct blob *b = tally_new(struct blob);
	int err;

	b->opts = *opts;
	b->marked_epoch = blob_epoch(b);
	b->editor = editor_new();
	(void)pthread_mutex_init(&b->lock, NULL);
	(void)pthread_mutex_init(&b->fetching, NULL);
	(void)pthread_mutex_init(&b->marking, NULL);
	(void)pthread_mutex_init(&b->collecting, NULL);
	tally_cond_init(&b->replied);
	blob_pools(b);
	b->tracker = tracker_new(b);
	err = chunks_open(
	    opts->directory.path, opts->min_free_bytes, &b->chunks, msg);
	if (!err && *opts->bucket.location)
		err = offload_start(b, msg);
	if (err) {
		blob_free(b);
		return err;
	}
	measure_disk(b);
	blob_threads(b);
	*out = b;
	return 0;
}

void blob_stop(struct blob *b)
{
	if (!b || !b->is_started)
		return;
	for (int k = 0; k < BLOB_POOLS; k++)
		job_pool_cancel(b->pools[k]);
	completion_signal(&b->stopping);
	pthread_mutex_lock(&b->lock);
	(void)pthread_cond_broadcast(&b->replied);
	pthread_mutex_unlock(&b->lock);
	offload_stop(b->offload);
	(void)pthread_join(b->maintenance, NULL);
	(void)pthread_join(b->tracker_thread, NULL);
	for (int k = 0; k < BLOB_POOLS; k++)
		job_pool_stop(b->pools[k]);
	b->is_started = false;
}

void blob_free(struct blob *b)
{
	if (!b)
		return;
	offload_free(b->offload);
	tracker_free(b->tracker);
	chunks_close(b->chunks);
	for (int k = 0; k < BLOB_POOLS; k++)
		job_pool_free(b->pools[k]);
	(void)pthread_cond_destroy(&b->replied);
	editor_free(b->editor);
	(void)pthread_mutex_destroy(&b->fetching);
	(void)pthread_mutex_destroy(&b->marking);
	(void)pthread_mutex_destroy(&b->collecting);
	(void)pthread_mutex_destroy(&b->lock);
	free(b);
}
