// SPDX-License-Identifier: Apache-2.0
/* Blob worker threads and the handling of chunk requests from peers. */
#include <config.h>

#include "daemon/blob/blob_priv.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"

bool blob_is_stopping(struct blob *b)
{
	bool is;

	pthread_mutex_lock(&b->lock);
	is = b->is_stopping;
	pthread_mutex_unlock(&b->lock);
	return is;
}

/* --- workers */

static void *blob_work(void *arg)
{
	struct blob_worker *w = arg;
	struct blob *b = w->blob;
	struct list *i;

	for (;;) {
		struct blob_job *j;

		pthread_mutex_lock(&b->lock);
		while (list_empty(&b->jobs[w->kind]) && !b->is_stopping)
			(void)pthread_cond_wait(&b->wake[w->kind], &b->lock);
		i = list_pop(&b->jobs[w->kind]);
		pthread_mutex_unlock(&b->lock);
		if (!i)
			return NULL;
		j = list_of(i, struct blob_job, node);
		j->run(b, j);
		if (w->kind != BLOB_PEERS)
			b->opts.on_done(j, b->opts.arg);
	}
}

void blob_submit(struct blob *b, enum blob_kind kind, struct blob_job *j)
{
	pthread_mutex_lock(&b->lock);
	list_add_tail(&b->jobs[kind], &j->node);
	(void)pthread_cond_signal(&b->wake[kind]);
	pthread_mutex_unlock(&b->lock);
}

void blob_hold(struct blob *b, bool is_held)
{
	pthread_mutex_lock(&b->lock);
	b->holds += is_held ? 1U : -1U;
	pthread_mutex_unlock(&b->lock);
	if (is_held) { /* wait for a running collection */
		pthread_mutex_lock(&b->collecting);
		pthread_mutex_unlock(&b->collecting);
	}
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

int blob_put_local(
    struct blob *b, const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data)
{
	return apply_log_format(b->opts.apply) >= CMD_VERSION_APPEND
		   ? chunk_put_shared(b->chunks, hash, data)
		   : chunk_put(b->chunks, hash, data);
}

int blob_missing(
    struct blob *b, const uint8_t *hashes, uint32_t n, struct tally_buf *out)
{
	if (b->offload)
		return offload_missing(b->offload, hashes, n, out);
	for (uint32_t i = 0; i < n; i++)
		if (!chunk_touch(b->chunks, hashes + i * BLOB_HASH_LEN))
			tally_buf_le32(out, i);
	return out->err;
}

void blob_prefetch(struct blob *b, const uint8_t hash[BLOB_HASH_LEN])
{
	if (!chunk_prefetch(b->chunks, hash) && b->offload)
		offload_prefetch(b->offload, hash);
}

/* --- peer requests */

struct peer_job {
	struct blob_job job;
	struct transport_req *r;
};

static int serve_put(struct blob *b, const struct msg_chunks *m)
{
	uint8_t is[BLOB_HASH_LEN];

	if (m->n != 1 || m->data.len == 0 || m->data.len > BLOB_CHUNK)
		return TALLY_EINVAL;
	chunk_hash(m->data, is);
	if (memcmp(is, m->hashes, sizeof(is)) != 0)
		return TALLY_ECORRUPT;
	return b->offload ? offload_put(b->offload, m->hashes, m->data, false)
			  : blob_put_local(b, m->hashes, m->data);
}

static int serve_get(
    struct blob *b, const struct msg_chunks *m, struct tally_buf *out)
{
	uint8_t *p = tally_buf_room(out, BLOB_CHUNK);
	uint32_t len = 0;
	int err;

	if (!p || m->n != 1)
		return p ? TALLY_EINVAL : TALLY_ENOMEM;
	err = b->offload ? offload_get(b->offload, m->hashes, p, &len)
			 : chunk_get(b->chunks, m->hashes, p, &len);
	out->len = len;
	return err;
}

static int serve_idle(struct blob *b, struct tally_bytes body)
{
	if (body.len != sizeof(uint64_t))
		return TALLY_EINVAL;
	return blob_is_idle(b, get_le64(body.p)) ? 0 : TALLY_EBUSY;
}

static void on_peer_job(struct blob *b, struct blob_job *j)
{
	struct peer_job *a = list_of(j, struct peer_job, job);
	struct msg_chunks m;
	struct tally_buf out;
	int err = msg_chunks_decode(a->r->body, &m);

	tally_buf_init(&out, TRANSPORT_MESSAGE_MAX);
	if (a->r->type == MSG_BLOB_IDLE)
		err = serve_idle(b, a->r->body);
	else if (!err && a->r->type == MSG_BLOB_PUT)
		err = serve_put(b, &m);
	else if (!err && a->r->type == MSG_BLOB_GET)
		err = serve_get(b, &m, &out);
	else if (!err)
		err = blob_missing(b, m.hashes, m.n, &out);
	if (!err)
		err = out.err;
	transport_reply(a->r, err,
	    err ? tally_bytes_str(tally_err_text(err)) : tally_buf_bytes(&out));
	tally_buf_fini(&out);
	free(a);
}

void blob_on_request(struct blob *b, struct transport_req *r)
{
	struct peer_job *a;

	pthread_mutex_lock(&b->lock);
	if (!b->is_stopping && !r->is_guest) {
		a = tally_new(struct peer_job);
		a->job.run = on_peer_job;
		a->r = r;
		list_add_tail(&b->jobs[BLOB_PEERS], &a->job.node);
		(void)pthread_cond_signal(&b->wake[BLOB_PEERS]);
		r = NULL;
	}
	pthread_mutex_unlock(&b->lock);
	if (r)
		transport_reply(r, r->is_guest ? TALLY_EPERM : TALLY_EAGAIN,
		    tally_bytes_str(
			"node is stopping, or the requester is not a member"));
}

/* --- start and stop */

static const char *const blob_thread_names[BLOB_KINDS] = {
    [BLOB_WRITES] = "blob-write",
    [BLOB_READS] = "blob-read",
    [BLOB_PEERS] = "blob-peer"};

static void blob_threads(struct blob *b)
{
	int rc = 0;

	for (int k = 0; k < BLOB_KINDS; k++) {
		for (int i = 0; i < BLOB_WORKERS; i++) {
			struct blob_worker *w = &b->workers[k][i];

			w->blob = b;
			w->kind = (enum blob_kind)k;
			rc |= tally_thread_start(
			    &w->thread, blob_thread_names[k], blob_work, w);
		}
	}
	rc |= tally_thread_start(
	    &b->maintenance, "blob-maintain", blob_maintenance_main, b);
	if (rc)
		tally_die("cannot start a thread", "blobs", TALLY_ENOMEM);
	b->is_started = true;
}

int blob_start(
    const struct blob_opts *opts, struct blob **out, struct tally_errmsg *msg)
{
	struct blob *b = tally_new(struct blob);
	pthread_condattr_t attr;
	int err;

	b->opts = *opts;
	(void)pthread_mutex_init(&b->lock, NULL);
	(void)pthread_mutex_init(&b->fetching, NULL);
	(void)pthread_mutex_init(&b->marking, NULL);
	(void)pthread_mutex_init(&b->collecting, NULL);
	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	for (int k = 0; k < BLOB_KINDS; k++) {
		(void)pthread_cond_init(&b->wake[k], NULL);
		list_init(&b->jobs[k]);
	}
	(void)pthread_cond_init(&b->wake_maintenance, &attr);
	(void)pthread_cond_init(&b->replied, &attr);
	(void)pthread_condattr_destroy(&attr);
	err = chunks_open(opts->dir, opts->min_free_bytes, &b->chunks, msg);
	if (!err && *opts->bucket.location)
		err = offload_start(b, msg);
	if (err) {
		blob_free(b);
		return err;
	}
	blob_threads(b);
	*out = b;
	return 0;
}

void blob_stop(struct blob *b)
{
	if (!b || !b->is_started)
		return;
	pthread_mutex_lock(&b->lock);
	b->is_stopping = true;
	for (int k = 0; k < BLOB_KINDS; k++)
		(void)pthread_cond_broadcast(&b->wake[k]);
	(void)pthread_cond_broadcast(&b->wake_maintenance);
	(void)pthread_cond_broadcast(&b->replied);
	pthread_mutex_unlock(&b->lock);
	offload_stop(b->offload);
	(void)pthread_join(b->maintenance, NULL);
	for (int k = 0; k < BLOB_KINDS; k++)
		for (int i = 0; i < BLOB_WORKERS; i++)
			(void)pthread_join(b->workers[k][i].thread, NULL);
	b->is_started = false;
}

void blob_free(struct blob *b)
{
	if (!b)
		return;
	offload_free(b->offload);
	chunks_close(b->chunks);
	for (int k = 0; k < BLOB_KINDS; k++)
		(void)pthread_cond_destroy(&b->wake[k]);
	(void)pthread_cond_destroy(&b->wake_maintenance);
	(void)pthread_cond_destroy(&b->replied);
	(void)pthread_mutex_destroy(&b->fetching);
	(void)pthread_mutex_destroy(&b->marking);
	(void)pthread_mutex_destroy(&b->collecting);
	(void)pthread_mutex_destroy(&b->lock);
	free(b);
}
