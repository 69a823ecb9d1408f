// SPDX-License-Identifier: Apache-2.0
/* The chunk maintenance thread, which fetches missing chunks and collects
 * unreferenced ones. */
#include <config.h>

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/blob/blob_priv.h"
#include "fsm/query.h"
#include "daemon/metrics/metrics.h"

enum {
	MAINT_TICK_MS = 1000,
	MAINT_RETRY_MS = 5000,   /* pause after a failed fetch or a full scan */
	MAINT_RELIST_MS = 60000, /* pause after a chunk was found nowhere */
	MAINT_COLLECT_MAX_S = 600,
	MAINT_MS_PER_S = 1000,
};

struct maintenance {
	struct blob *blob;
	uint8_t *buf;      /* one chunk */
	bool has_all;      /* all records up to revision were checked */
	bool is_migrated;  /* reported as complete */
	uint64_t revision; /* of the store */
	tally_msec check_ms;
	tally_msec collect_ms;
	struct blob_scrub scrub;
};

/* --- referenced chunks */

static int list_entry_chunks(const struct entry *e, struct tally_buf *out)
{
	struct blob_list l;
	int err;

	if (!e->is_blob)
		return 0;
	err = blob_list_decode(e->value, &l);
	if (!err)
		tally_buf_put(out, l.hashes, (size_t)l.n * BLOB_HASH_LEN);
	return err ? err : out->err;
}

/* Also add the sizes of the blobs to *bytes. */
static int list_chunks(struct store_txn *t, enum store_db db,
    struct tally_buf *out, uint64_t *bytes)
{
	const uint8_t first = TALLY_SPACE_BLOBS;
	struct tally_bytes key, value;
	struct store_iter *it;
	struct entry e;
	int err = store_iter_open(t, db, &it);

	if (err)
		return err;
	err = store_iter_seek(it, tally_bytes(&first, 1), &key, &value);
	while (!err && key.p[0] == TALLY_SPACE_BLOBS) {
		err = value.len ? entry_decode(value, &e) : 0;
		if (!err && value.len)
			err = list_entry_chunks(&e, out);
		if (!err && value.len && e.is_blob)
			*bytes += e.blob_size;
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int blob_list_all(struct store_txn *t, struct tally_buf *out)
{
	uint64_t bytes = 0;
	int err = list_chunks(t, STORE_ENTRY, out, &bytes);

	if (err)
		return err;
	metrics_set(METRIC_BLOB_TOTAL_BYTES, bytes);
	return list_chunks(t, STORE_STAGE, out, &bytes);
}

struct change_scan {
	struct store_txn *txn;
	struct tally_buf *out;
};

/* A directory rename invalidates the paths of earlier changes below it, so
 * request a full scan with TALLY_ERANGE. */
static int on_change(const struct fsm_change *c, void *arg)
{
	struct change_scan *k = arg;
	struct query_scope s = {
	    .space = TALLY_SPACE_BLOBS, .tenant = c->tenant};
	bool is_moved = c->kind == FSM_CHANGE_RENAME;
	struct entry e;
	int err;

	if (c->space != TALLY_SPACE_BLOBS ||
	    (c->kind != FSM_CHANGE_SET && !is_moved))
		return 0;
	err = query_entry(k->txn, &s, c->path, &e);
	if (is_moved &&
	    (err == TALLY_ENOTFOUND || (!err && e.kind == TALLY_KIND_DIR)))
		return TALLY_ERANGE;
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return list_entry_chunks(&e, k->out);
}

/* List the chunks of blobs changed since the last call, or else of all
 * blobs. */
static int list_new_chunks(struct maintenance *k, struct tally_buf *out)
{
	struct change_scan c = {.out = out};
	uint64_t oldest;
	int err = store_begin_read(k->blob->opts.store, &c.txn);

	if (err)
		return err;
	if (k->has_all)
		err = query_changes(c.txn, k->revision, &oldest, on_change, &c);
	if (err == TALLY_ERANGE) /* limit the rate of full scans */
		k->check_ms = tally_clock_mono_ms() + MAINT_RETRY_MS;
	if (!k->has_all || err == TALLY_ERANGE) {
		tally_buf_reset(out);
		err = blob_list_all(c.txn, out);
	}
	if (!err) {
		k->revision = store_state(c.txn)->revision;
		k->has_all = true;
	}
	store_abort(c.txn);
	return err;
}

/* --- missing chunks */

static void fetch_missing(
    struct maintenance *k, const uint8_t *hashes, size_t n)
{
	struct blob *b = k->blob;
	size_t missing = 0, lost = 0;
	int err, last = 0;
	uint32_t len;

	for (size_t i = 0; i < n; i++)
		missing += !chunk_touch(b->chunks, hashes + i * BLOB_HASH_LEN);
	metrics_set(METRIC_BLOB_MISSING, missing);
	for (size_t i = 0; missing && i < n && !blob_is_stopping(b); i++) {
		const uint8_t *hash = hashes + i * BLOB_HASH_LEN;

		if (chunk_touch(b->chunks, hash))
			continue;
		err = chunk_has_space(b->chunks, BLOB_CHUNK)
			  ? blob_fetch(b, hash, k->buf, &len)
			  : TALLY_EFULL;
		if (err == TALLY_EFULL) { /* the others would fail too */
			last = err;
			lost = missing;
			break;
		} else if (err) {
			last = err;
			lost++;
		} else {
			metrics_set(METRIC_BLOB_MISSING, --missing);
		}
	}
	metrics_set(METRIC_BLOB_MISSING, lost);
	if (lost == 0)
		return;
	k->has_all = false; /* retry with a full scan */
	k->check_ms = tally_clock_mono_ms() + MAINT_RETRY_MS;
	tally_log(TALLY_LOG_WARN,
	    "cannot fetch missing blob chunks; will retry",
	    F_U64("chunks", lost), F_ERR(last), F_END);
}

static void migrate(struct maintenance *k, const uint8_t *hashes, size_t n)
{
	int err = offload_migrate(k->blob->offload, hashes, n, k->buf);

	if (err) {
		k->has_all = false;
		k->check_ms =
		    tally_clock_mono_ms() +
		    (err == TALLY_EAGAIN ? MAINT_RETRY_MS : MAINT_RELIST_MS);
	} else if (!k->is_migrated) {
		tally_log(
		    TALLY_LOG_INFO, "all blob chunks are in the bucket", F_END);
	}
	k->is_migrated = !err;
}

static void check_missing(struct maintenance *k)
{
	uint64_t now_at = apply_visible_revision(k->blob->opts.apply);
	struct tally_buf list;

	if ((k->has_all && k->revision == now_at) ||
	    tally_clock_mono_ms() < k->check_ms)
		return;
	/* Only a current state shows that a migration is complete. */
	if (k->blob->offload && !k->is_migrated && blob_catch_up(k->blob))
		return;
	tally_buf_init(&list, BLOB_USED_MAX);
	if (list_new_chunks(k, &list) == 0) {
		size_t n = chunk_sort(list.p, list.len / BLOB_HASH_LEN);

		if (k->blob->offload)
			migrate(k, list.p, n);
		else
			fetch_missing(k, list.p, n);
	}
	tally_buf_fini(&list);
}

/* --- garbage collection */

int blob_used(struct blob *b, struct tally_buf *out)
{
	struct store_txn *t;
	int err = blob_catch_up(b);

	if (!err)
		err = store_begin_read(b->opts.store, &t);
	if (err)
		return err;
	err = blob_list_all(t, out);
	store_abort(t);
	return err;
}

static int maint_sweep(
    struct blob *b, struct tally_buf *used, struct chunk_stats *out)
{
	size_t n = chunk_sort(used->p, used->len / BLOB_HASH_LEN);
	struct chunk_stats s = {0};
	bool is_held;
	int err = 0;

	pthread_mutex_lock(&b->collecting);
	pthread_mutex_lock(&b->lock);
	is_held = b->holds > 0;
	pthread_mutex_unlock(&b->lock);
	if (!is_held)
		err = chunk_collect(b->chunks, used->p, n,
		    (tally_msec)b->opts.grace_s * MAINT_MS_PER_S, &s);
	pthread_mutex_unlock(&b->collecting);
	if (is_held || err)
		return is_held ? TALLY_EBUSY : err;
	metrics_set(METRIC_BLOB_CHUNKS, s.chunks - s.removed);
	metrics_set(METRIC_BLOB_BYTES,
	    s.bytes - s.removed_bytes + metrics_get(METRIC_BLOB_CACHE_BYTES));
	metrics_add(METRIC_BLOB_COLLECTED, s.removed);
	*out = s;
	return 0;
}

/* Collect against a confirmed state only; a stale one may lack references. */
int blob_collect(struct blob *b, struct chunk_stats *out)
{
	struct tally_buf used;
	int err;

	pthread_mutex_lock(&b->marking);
	tally_buf_init(&used, BLOB_USED_MAX);
	err = blob_used(b, &used);
	if (!err)
		err = maint_sweep(b, &used, out);
	tally_buf_fini(&used);
	/* A hold must not keep a referenced chunk from getting a live copy. */
	if ((!err || err == TALLY_EBUSY) && blob_owns_bucket(b)) {
		int failed = offload_collect(b->offload, out);

		err = err ? err : failed;
	}
	pthread_mutex_unlock(&b->marking);
	return err;
}

static void maint_collect(struct maintenance *k)
{
	const struct blob_opts *o = &k->blob->opts;
	unsigned every_s = o->grace_s / 4;
	tally_msec now = tally_clock_mono_ms();
	struct chunk_stats stats = {0};
	int err;

	if (now < k->collect_ms)
		return;
	every_s = every_s < MAINT_COLLECT_MAX_S ? every_s : MAINT_COLLECT_MAX_S;
	k->collect_ms = now + (every_s ? every_s : 1) * MAINT_MS_PER_S;
	err = blob_collect(k->blob, &stats);
	if (err)
		tally_log(TALLY_LOG_DEBUG, "chunk collection postponed",
		    F_ERR(err), F_END);
}

/* --- the thread */

static bool maint_sleep(struct blob *b)
{
	tally_msec ms = tally_clock_mono_ms() + MAINT_TICK_MS;
	struct timespec at = {.tv_sec = ms / MAINT_MS_PER_S,
	    .tv_nsec = ms % MAINT_MS_PER_S * 1000000};
	bool is_stopping;

	pthread_mutex_lock(&b->lock);
	if (!b->is_stopping)
		(void)pthread_cond_timedwait(
		    &b->wake_maintenance, &b->lock, &at);
	is_stopping = b->is_stopping;
	pthread_mutex_unlock(&b->lock);
	return !is_stopping;
}

void *blob_maintenance_main(void *blob)
{
	struct maintenance k = {.blob = blob, .buf = tally_alloc(BLOB_CHUNK)};

	tally_buf_init(&k.scrub.hashes, BLOB_USED_MAX);
	while (maint_sleep(k.blob)) {
		if (k.blob->offload && !offload_tick(k.blob->offload))
			continue;
		check_missing(&k);
		maint_collect(&k);
		if (blob_scrub_tick(k.blob, &k.scrub, k.buf))
			k.has_all = false;
	}
	tally_buf_fini(&k.scrub.hashes);
	free(k.buf);
	return NULL;
}
