// SPDX-License-Identifier: Apache-2.0
/* The S3 backend: background transfers, the order in which the sources of a
 * chunk are tried, and migration. */
#include <config.h>

#include "daemon/blob/offload.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "blob/cache.h"
#include "daemon/blob/blob_priv.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "daemon/util/data_dir.h"

enum {
	OFFLOAD_THREADS = 6,
	OFFLOAD_ROUNDS = 8, /* of uploading what was condemned meanwhile */
	OFFLOAD_RECORD_MS = 3000, /* until the leader records an upload */
	/* The bucket is probed after this long without a response. Soon after a
	 * transfer has begun, that ends the wait for a server that hangs. */
	OFFLOAD_QUIET_MS = 5000,
	OFFLOAD_QUIET_IDLE_MS = 600000,
	OFFLOAD_IDLE_MS = 20000, /* since the last transfer began */
};

/* A background transfer. The job owns the buffer while is_busy. */
struct lane {
	struct job job;
	bool is_busy;
	uint8_t hash[BLOB_HASH_LEN];
	uint8_t *buf; /* one chunk */
	uint32_t len; /* to upload; 0 for a download */
};

struct offload {
	struct blob *blob;
	struct bucket *bucket;
	struct chunk_cache *cache;
	struct job_pool *pool;
	pthread_mutex_t lock; /* protects the lanes */
	pthread_cond_t changed;
	_Atomic tally_msec ensured_ms; /* when offload_ensure last succeeded */
	_Atomic tally_msec used_ms;    /* when a transfer last began */
	struct lane lanes[OFFLOAD_THREADS];
};

/* --- background transfers */

static int upload(
    struct offload *o, const uint8_t *hash, struct tally_bytes data)
{
	int err;

	o->used_ms = tally_clock_mono_ms();
	err = bucket_put(o->bucket, hash, data);
	/* Failing uploads must not evict what is still readable. */
	if (!err)
		chunk_cache_put(o->cache, hash, data);
	return err;
}

static int download(
    struct offload *o, const uint8_t *hash, uint8_t *buf, uint32_t *out_len)
{
	int err;

	o->used_ms = tally_clock_mono_ms();
	err = bucket_get(o->bucket, hash, BUCKET_ANYWHERE, buf, out_len);
	if (!err)
		chunk_cache_put(o->cache, hash, tally_bytes(buf, *out_len));
	return err;
}

static int lane_run(struct job *j)
{
	struct lane *l = list_of(j, struct lane, job);
	const struct tally_bytes data = tally_bytes(l->buf, l->len);
	struct offload *o = j->arg;
	uint32_t len;
	int err;

	if (!l->len)
		return download(o, l->hash, l->buf, &len);
	err = upload(o, l->hash, data);
	if (err) /* for offload_ensure */
		chunk_cache_put(o->cache, l->hash, data);
	return err;
}

static void lane_done(struct job *j)
{
	struct offload *o = j->arg;

	pthread_mutex_lock(&o->lock);
	list_of(j, struct lane, job)->is_busy = false;
	(void)pthread_cond_broadcast(&o->changed);
	pthread_mutex_unlock(&o->lock);
}

/* Upload data, or download the chunk if data is empty. Returns false if no lane
 * has taken the transfer. */
static bool lane_start(
    struct offload *o, const uint8_t *hash, struct tally_bytes data)
{
	struct lane *idle = NULL;
	bool is_running = false;

	if (bucket_is_failing(o->bucket))
		return false;
	pthread_mutex_lock(&o->lock);
	for (struct lane *l = o->lanes; l < o->lanes + OFFLOAD_THREADS; l++) {
		if (!l->is_busy && !idle)
			idle = l;
		is_running |= l->is_busy && l->len >= data.len &&
			      memcmp(l->hash, hash, BLOB_HASH_LEN) == 0;
	}
	if (idle && !is_running) {
		memcpy(idle->hash, hash, BLOB_HASH_LEN);
		if (data.len)
			memcpy(idle->buf, data.p, data.len);
		idle->len = (uint32_t)data.len;
		is_running = idle->is_busy = !job_submit(o->pool, &idle->job);
	}
	pthread_mutex_unlock(&o->lock);
	return is_running;
}

/* Wait for the transfers of n sorted hashes. */
static void lanes_wait(struct offload *o, const uint8_t *hashes, size_t n)
{
	pthread_mutex_lock(&o->lock);
	for (struct lane *l = o->lanes; l < o->lanes + OFFLOAD_THREADS; l++)
		while (l->is_busy && chunk_among(hashes, n, l->hash))
			(void)pthread_cond_wait(&o->changed, &o->lock);
	pthread_mutex_unlock(&o->lock);
}

/* --- single chunks */

int offload_put(struct offload *o, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, bool may_defer)
{
	if (may_defer && lane_start(o, hash, data))
		return 0;
	return upload(o, hash, data);
}

int offload_get_local(struct offload *o, const uint8_t hash[BLOB_HASH_LEN],
    struct chunk_range range, uint8_t *buf, uint32_t *out_len)
{
	return chunk_cache_get_range(o->cache, hash, range, buf, out_len)
		   ? 0
		   : chunk_get_range(
			 o->blob->chunks, hash, range, buf, out_len);
}

int offload_get(struct offload *o, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len)
{
	if (offload_get_local(o, hash, CHUNK_WHOLE, buf, out_len) == 0)
		return 0;
	lanes_wait(o, hash, 1);
	if (chunk_cache_get(o->cache, hash, buf, out_len))
		return 0;
	return download(o, hash, buf, out_len);
}

void offload_prefetch(struct offload *o, const uint8_t hash[BLOB_HASH_LEN])
{
	if (!chunk_cache_touch(o->cache, hash))
		(void)lane_start(o, hash, tally_bytes(NULL, 0));
}

/* Store a live copy from any source, including the other members. */
static int store_again(struct offload *o, const uint8_t *hash, uint8_t *buf)
{
	uint32_t len;
	int err = blob_get(o->blob, hash, buf, &len);

	return err ? err : bucket_put(o->bucket, hash, tally_bytes(buf, len));
}

int offload_verify(struct offload *o, const uint8_t hash[BLOB_HASH_LEN],
    bool must_exist, uint8_t *buf, struct blob_check *out)
{
	uint32_t len;
	/* A chunk that has not been migrated yet is verified where it is. */
	int err = chunk_get(o->blob->chunks, hash, buf, &len);

	if (err)
		err = bucket_get(o->bucket, hash, BUCKET_OWN, buf, &len);
	if (err && err != TALLY_ECORRUPT &&
	    (err != TALLY_ENOTFOUND || !must_exist))
		return err;
	out->chunks++;
	out->bytes += err ? 0 : len;
	if (!err)
		return 0;
	metrics_add(METRIC_BLOB_CORRUPT, 1);
	err = store_again(o, hash, buf);
	/* An outage does not show that the chunk is lost. */
	if (err && bucket_is_failing(o->bucket))
		return TALLY_EAGAIN;
	out->corrupt++;
	out->repaired += !err;
	metrics_add(METRIC_BLOB_REPAIRED, !err);
	return 0;
}

/* --- lists of chunks */

/* Distinct hashes in ascending order, and the enum bucket_state of each. */
struct chunk_states {
	uint8_t *hashes;
	uint8_t *states;
	size_t n;
};

static void chunk_states_init(
    struct chunk_states *v, const uint8_t *hashes, size_t n)
{
	v->hashes = (uint8_t *)tally_memdup(hashes, n * BLOB_HASH_LEN);
	v->n = chunk_sort(v->hashes, n);
	v->states = tally_alloc(n);
}

static void chunk_states_fini(struct chunk_states *v)
{
	free(v->hashes);
	free(v->states);
}

int offload_ensure(struct offload *o, const uint8_t *hashes, size_t n)
{
	bool is_complete = false;
	uint8_t *buf = tally_try_alloc(BLOB_CHUNK);
	struct chunk_states v;
	int err = buf ? 0 : TALLY_ENOMEM;

	chunk_states_init(&v, hashes, n);
	o->used_ms = tally_clock_mono_ms();
	lanes_wait(o, v.hashes, v.n);
	/* The grace period starts with an inventory that finds all chunks. */
	for (int round = 0; !err && !is_complete; round++) {
		err = round < OFFLOAD_ROUNDS
			  ? bucket_inventory(o->bucket, v.hashes, v.n, v.states)
			  : TALLY_EAGAIN;
		is_complete = true;
		for (size_t i = 0; !err && i < v.n; i++) {
			if (v.states[i] == BUCKET_PRESENT)
				continue;
			is_complete = false;
			err = store_again(o, v.hashes + i * BLOB_HASH_LEN, buf);
		}
	}
	if (!err)
		o->ensured_ms = tally_clock_mono_ms();
	chunk_states_fini(&v);
	free(buf);
	return err;
}

int offload_missing(
    struct offload *o, const uint8_t *hashes, size_t n, struct tally_buf *out)
{
	struct chunk_states v;
	size_t absent = 0;
	int err;

	if (n == 0)
		return 0;
	chunk_states_init(&v, hashes, n);
	o->used_ms = tally_clock_mono_ms();
	err = bucket_inventory(o->bucket, v.hashes, v.n, v.states);
	for (size_t i = 0; !err && i < v.n; i++)
		if (v.states[i] != BUCKET_PRESENT)
			memmove(v.hashes + absent++ * BLOB_HASH_LEN,
			    v.hashes + i * BLOB_HASH_LEN, BLOB_HASH_LEN);
	for (uint32_t i = 0; !err && i < n; i++) {
		const uint8_t *hash = hashes + (size_t)i * BLOB_HASH_LEN;

		if (chunk_among(v.hashes, absent, hash) &&
		    !chunk_touch(o->blob->chunks, hash))
			tally_buf_le32(out, i);
	}
	chunk_states_fini(&v);
	return err ? err : out->err;
}

/* --- migration */

/* A replica is removed only after a live copy has been read back. A base stays
 * for the patches that have not been moved yet. */
static int migrate_chunk(
    struct offload *o, const uint8_t *hash, bool is_base, uint8_t *buf)
{
	uint32_t len = 0;
	int err = bucket_get(o->bucket, hash, BUCKET_LIVE, buf, &len);

	if (err == TALLY_ENOTFOUND || err == TALLY_ECORRUPT) {
		err = store_again(o, hash, buf);
		if (!err)
			err =
			    bucket_get(o->bucket, hash, BUCKET_LIVE, buf, &len);
	}
	if (!err && !is_base && chunk_touch(o->blob->chunks, hash) &&
	    blob_check_directory(o->blob) == 0) {
		/* Only a verified read from the bucket sets the length. */
		tally_assert(len > 0);
		chunk_remove(o->blob->chunks, hash);
	}
	if (!err)
		tracker_mark(o->blob->tracker, hash, TRACKER_STORED);
	else if (err == TALLY_ECORRUPT && tracker_is_current(o->blob->tracker))
		tracker_mark(o->blob->tracker, hash, TRACKER_LOST);
	return err;
}

int offload_migrate(
    struct offload *o, const uint8_t *hashes, size_t n, uint8_t *buf)
{
	struct tally_buf bases = tally_buf(BLOB_USED_MAX);
	uint8_t *states;
	size_t left = 0, first;
	int err;

	if (n == 0) {
		metrics_set(METRIC_BLOB_MISSING, 0);
		return 0;
	}
	states = tally_alloc(n);
	err = bucket_inventory(o->bucket, hashes, n, states);
	if (err) {
		free(states);
		return err;
	}
	for (size_t i = 0; i < n; i++) {
		const uint8_t *hash = hashes + i * BLOB_HASH_LEN;
		struct chunk_tracker *tracker = o->blob->tracker;

		if (chunk_touch(o->blob->chunks, hash)) {
			states[i] = BUCKET_ABSENT;
			tracker_mark(tracker, hash, TRACKER_UNMIGRATED);
		} else if (states[i] == BUCKET_ABSENT ||
			   tracker_is_bad(tracker, hash)) {
			states[i] = BUCKET_ABSENT;
			tracker_mark(tracker, hash, TRACKER_MISSING);
		} else {
			tracker_mark(tracker, hash, TRACKER_STORED);
		}
		left += states[i] == BUCKET_ABSENT;
	}
	metrics_set(METRIC_BLOB_MISSING, left);
	if (left)
		err = chunk_list_bases(o->blob->chunks, &bases);
	/* Nodes start at different chunks, so that they share the uploads. */
	first = randombytes_uniform((uint32_t)n);
	for (size_t k = err ? n : 0; k < n && !bucket_is_failing(o->bucket);
	     k++) {
		const size_t i = (first + k) % n;
		const uint8_t *hash = hashes + i * BLOB_HASH_LEN;
		int failed;

		if (states[i] != BUCKET_ABSENT || blob_is_stopping(o->blob))
			continue;
		failed =
		    migrate_chunk(o, hash, blob_is_among(&bases, hash), buf);
		err = failed ? failed : err;
		metrics_set(METRIC_BLOB_MISSING, left -= !failed);
	}
	tally_buf_fini(&bases);
	free(states);
	if (left) {
		err = err ? err : TALLY_EAGAIN;
		tally_log(TALLY_LOG_WARN,
		    "cannot move blob chunks to the bucket; will retry",
		    F_U64("chunks", left), F_ERR(err), F_END);
	}
	return err;
}

/* --- garbage collection */

/* A copy of a data directory has the same cluster id, but not the references
 * that the original has gained since. The listing precedes the barrier, so the
 * state includes every position that this cluster has recorded. */
bool offload_check_history(struct offload *o)
{
	struct apply *apply = o->blob->opts.apply;
	const struct log_position *at, *foreign = NULL;
	struct log_position own;
	struct tally_buf found = tally_buf(BLOB_USED_MAX);
	int err;

	err = bucket_list_positions(o->bucket, &found);
	if (!err)
		err = blob_catch_up(o->blob);
	own = apply_position(apply);
	if (!err)
		err = bucket_put_position(o->bucket, own);
	at = (const void *)found.p;
	for (size_t i = 0; !err && i < found.len / sizeof(*at); i++) {
		if (apply_relate(apply, at[i]) != LINEAGE_INCLUDES)
			foreign = &at[i];
		else if (at[i].index < own.index)
			err = bucket_delete_position(o->bucket, at[i]);
	}
	if (foreign)
		alarm_raise(ALARM_BUCKET_SHARED,
		    "a copy of this cluster with other writes has used blobs.s3, so nothing is deleted there");
	else if (!err)
		alarm_clear(ALARM_BUCKET_SHARED);
	tally_buf_fini(&found);
	return !err && !foreign;
}

static bool on_is_sole_user(void *blob)
{
	return offload_check_history(((struct blob *)blob)->offload);
}

static int on_mark(struct tally_buf *out, void *blob)
{
	return blob_used(blob, out, NULL);
}

static bool on_may_delete(void *blob)
{
	return blob_members_are_idle(blob);
}

static void on_unlisted(const uint8_t *hashes, size_t n, void *blob)
{
	tracker_check(((struct blob *)blob)->tracker, hashes, n);
}

int offload_collect(
    struct offload *o, bool is_routine, struct chunk_stats *stats)
{
	const struct bucket_collector c = {
	    .grace_ms = (tally_msec)o->blob->opts.grace_s * 1000,
	    .is_routine = is_routine,
	    .mark = on_mark,
	    .on_unlisted = on_unlisted,
	    .is_sole_user = on_is_sole_user,
	    .may_delete = on_may_delete,
	    .arg = o->blob};

	return bucket_collect(o->bucket, &c, stats);
}

/* --- start and stop */

bool offload_tick(struct offload *o)
{
	const bool is_idle =
	    tally_clock_mono_ms() - o->used_ms >= OFFLOAD_IDLE_MS;

	metrics_set(METRIC_BLOB_CACHE_BYTES, chunk_cache_trim(o->cache));
	return bucket_probe(
	    o->bucket, is_idle ? OFFLOAD_QUIET_IDLE_MS : OFFLOAD_QUIET_MS);
}

bool offload_is_failing(struct offload *o)
{
	return bucket_is_failing(o->bucket);
}

int offload_start(struct blob *b, struct tally_errmsg *msg)
{
	struct offload *o = tally_new(struct offload);
	int err =
	    chunk_cache_open(data_dir_path(b->opts.directory.path, "cache").s,
		b->opts.cache_bytes, b->opts.min_free_bytes, &o->cache, msg);

	o->blob = b;
	o->used_ms = tally_clock_mono_ms();
	(void)pthread_mutex_init(&o->lock, NULL);
	(void)pthread_cond_init(&o->changed, NULL);
	if (!err)
		err = bucket_open(&b->opts.bucket,
		    store_cluster_id(b->opts.store), &o->bucket, msg);
	if (err) {
		offload_free(o);
		return err;
	}
	for (struct lane *l = o->lanes; l < o->lanes + OFFLOAD_THREADS; l++) {
		l->job =
		    (struct job){.run = lane_run, .done = lane_done, .arg = o};
		l->buf = tally_alloc(BLOB_CHUNK);
	}
	o->pool = job_pool_new(&(struct job_pool_opts){
	    .name = "blob-s3", .threads_max = OFFLOAD_THREADS});
	b->offload = o;
	return 0;
}

void offload_stop(struct offload *o)
{
	if (!o)
		return;
	/* The latest upload may not have reached offload_check_history. */
	if (o->ensured_ms &&
	    tally_clock_mono_ms() - o->ensured_ms < OFFLOAD_RECORD_MS)
		(void)!bucket_put_position(
		    o->bucket, apply_position(o->blob->opts.apply));
	bucket_cancel(o->bucket);
	job_pool_stop(o->pool);
}

void offload_free(struct offload *o)
{
	if (!o)
		return;
	job_pool_free(o->pool);
	for (int i = 0; i < OFFLOAD_THREADS; i++)
		free(o->lanes[i].buf);
	bucket_close(o->bucket);
	chunk_cache_close(o->cache);
	(void)pthread_cond_destroy(&o->changed);
	(void)pthread_mutex_destroy(&o->lock);
	free(o);
}
