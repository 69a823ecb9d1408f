// SPDX-License-Identifier: Apache-2.0
/* Garbage collection in a bucket.
 *
 * A round deletes the condemned copies and condemns the next ones. It takes
 * place when the same lists have been observed for the grace period, by which
 * time every upload that relied on one of their copies has committed. Every
 * pass gives a referenced chunk a live copy if it has only condemned ones.
 *
 * While nothing is condemned and the references stay the same, a listing can
 * find only abandoned uploads and lost objects. Routine passes then list the
 * less often, the more copies there are. */
#include <config.h>

#include "daemon/blob/bucket_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/metrics/metrics.h"

/* With a pass every ten minutes, idle listings take about 6 MB a day. */
enum { COPIES_PER_IDLE_PASS = 100 };

struct pass {
	struct bucket *bucket;
	tally_msec grace_ms;
	struct bucket_view view;
	struct tally_buf used; /* sorted hashes */
	bool is_due; /* the view has been unchanged for the grace period */
	bool is_round;
	struct tally_buf next; /* struct bucket_copy[], to be condemned */
	uint8_t *buf;          /* one chunk */
	struct chunk_stats stats;
};

/* Return whether the view has been unchanged for the grace period. */
static bool has_waited(struct pass *p)
{
	struct bucket_wait *w = bucket_wait(p->bucket);
	const tally_msec now_ms = tally_clock_mono_ms();
	uint8_t hash[BLOB_HASH_LEN];

	chunk_hash(tally_buf_bytes(&p->view.lists), hash);
	if (!w->since_ms || memcmp(hash, w->lists_hash, sizeof(hash)) != 0) {
		memcpy(w->lists_hash, hash, sizeof(hash));
		w->since_ms = now_ms;
	}
	return now_ms - w->since_ms >= p->grace_ms;
}

/* Condemning a copy whose upload is still in progress is safe, but makes that
 * upload store it again. Nothing else depends on the wall clock. */
static bool is_recent(const struct pass *p, const struct bucket_copy *copy)
{
	const uint64_t now_ms = (uint64_t)(tally_clock_real_ns() / 1000000);
	const uint64_t then_ms = get_be64(copy->nonce);

	return (now_ms > then_ms ? now_ms - then_ms : then_ms - now_ms) <
	       (uint64_t)p->grace_ms;
}

/* Make sure that the chunk with the n copies o has a valid live copy. Fails
 * with TALLY_ECORRUPT if none of them is valid. */
static int rescue(struct pass *p, const struct bucket_object *o, size_t n)
{
	for (int condemned = 0; condemned <= 1; condemned++) {
		for (size_t i = n; i-- > 0;) {
			uint32_t len;
			int err;

			if (bucket_view_condemns(&p->view, &o[i].copy) !=
			    condemned)
				continue;
			err = bucket_read_copy(
			    p->bucket, &o[i].copy, p->buf, &len);
			if (!err && condemned)
				return bucket_write_copy(p->bucket,
				    o->copy.hash, tally_bytes(p->buf, len));
			if (err != TALLY_ENOTFOUND && err != TALLY_ECORRUPT)
				return err;
		}
	}
	return TALLY_ECORRUPT;
}

/* Condemn a copy that is not needed, or delete it if it is
 * condemned already. */
static int sweep_spare(
    struct pass *p, const struct bucket_object *o, bool is_lost)
{
	const struct bucket_copy *copy = &o->copy;
	int err;

	if (!bucket_view_condemns(&p->view, copy)) {
		if (!is_recent(p, copy) &&
		    p->next.len < BUCKET_CONDEMN_MAX * sizeof(*copy))
			tally_buf_put(&p->next, copy, sizeof(*copy));
		return 0;
	}
	/* The remains of a lost chunk are kept, and stay condemned. */
	if (is_lost) {
		tally_buf_put(&p->next, copy, sizeof(*copy));
		return 0;
	}
	/* Until then, an upload may still rely on this copy. */
	tally_assert(p->is_due);
	err = bucket_delete_copy(p->bucket, copy);
	p->stats.removed++;
	p->stats.removed_bytes += o->size;
	return err;
}

/* Process the n copies of one chunk, which are sorted by age. */
static int sweep_chunk(struct pass *p, const struct bucket_object *o, size_t n)
{
	const bool is_used =
	    chunk_among(p->used.p, p->used.len / BLOB_HASH_LEN, o->copy.hash);
	size_t live = 0, newest_live = n;
	bool is_lost, was_read = false;
	int err = 0;

	for (size_t i = 0; i < n; i++) {
		if (!bucket_view_condemns(&p->view, &o[i].copy)) {
			live++;
			newest_live = i;
		}
	}
	if (is_used && live < n && (p->is_round || !live)) {
		err = rescue(p, o, n);
		was_read = true;
	}
	is_lost = err == TALLY_ECORRUPT; /* retain what is left of it */
	err = is_lost ? 0 : err;
	for (size_t i = 0; !err && i < n; i++) {
		const bool is_spare = !is_used || i != newest_live;

		p->stats.chunks++;
		p->stats.bytes += o[i].size;
		p->stats.unused += is_spare;
		if (!p->is_round || !is_spare)
			continue;
		/* A listing does not prove that the live copy is valid. */
		if (is_used && bucket_view_condemns(&p->view, &o[i].copy))
			tally_assert(was_read);
		err = sweep_spare(p, &o[i], is_lost);
	}
	return err ? err : p->next.err;
}

/* o has n copies, sorted by their hashes. */
static int report_unlisted(const struct pass *p,
    const struct bucket_collector *c, const struct bucket_object *o, size_t n)
{
	struct tally_buf absent = tally_buf(SIZE_MAX);
	int err;

	for (size_t at = 0, i = 0; at < p->used.len; at += BLOB_HASH_LEN) {
		const uint8_t *hash = p->used.p + at;

		/* A cold copy counts as absent. */
		while (i < n && (!o[i].size || memcmp(o[i].copy.hash, hash,
						   BLOB_HASH_LEN) < 0))
			i++;
		if (i < n && memcmp(o[i].copy.hash, hash, BLOB_HASH_LEN) == 0)
			continue;
		bucket_forget(p->bucket, hash);
		tally_buf_put(&absent, hash, BLOB_HASH_LEN);
	}
	err = absent.err;
	if (!err)
		c->on_unlisted(absent.p, absent.len / BLOB_HASH_LEN, c->arg);
	tally_buf_fini(&absent);
	return err;
}

/* Count this pass, and report whether it must list the copies. */
static bool needs_listing(const struct pass *p, bool is_routine)
{
	struct bucket_wait *w = bucket_wait(p->bucket);
	uint8_t hash[BLOB_HASH_LEN];

	chunk_hash(tally_buf_bytes(&p->used), hash);
	if (!is_routine || p->view.condemned.len ||
	    memcmp(hash, w->used_hash, sizeof(hash)) != 0)
		w->idle_passes = 0;
	memcpy(w->used_hash, hash, sizeof(hash));
	if (!w->idle_passes)
		return true;
	w->idle_passes--;
	return false;
}

static int sweep(struct pass *p, const struct bucket_collector *c)
{
	const struct bucket_object *o;
	struct tally_buf all = tally_buf(SIZE_MAX);
	size_t n;
	int err;

	/* A chunk that a truncated list omits would count as garbage. */
	tally_assert(!p->used.err);
	err = bucket_list_copies(p->bucket, &all);
	o = (const void *)all.p;
	n = all.len / sizeof(*o);
	if (!err)
		err = report_unlisted(p, c, o, n);
	for (size_t first = 0, end = 0; !err && end < n; first = end) {
		while (end < n && memcmp(o[end].copy.hash, o[first].copy.hash,
				      BLOB_HASH_LEN) == 0)
			end++;
		err = sweep_chunk(p, o + first, end - first);
	}
	if (!err && !p->stats.unused)
		bucket_wait(p->bucket)->idle_passes = n / COPIES_PER_IDLE_PASS;
	tally_buf_fini(&all);
	return err;
}

int bucket_collect(struct bucket *b, const struct bucket_collector *c,
    struct chunk_stats *stats)
{
	struct pass p = {.bucket = b,
	    .grace_ms = c->grace_ms,
	    .buf = tally_alloc(BLOB_CHUNK)};
	int err = bucket_view_load(b, &p.view);
	bool lists = false;

	/* The mark must follow the end of the grace period. */
	p.is_due = !err && has_waited(&p);
	tally_buf_init(&p.used, SIZE_MAX);
	tally_buf_init(&p.next, SIZE_MAX);
	if (!err)
		err = c->mark(&p.used, c->arg);
	if (!err) {
		p.used.len = BLOB_HASH_LEN *
			     chunk_sort(p.used.p, p.used.len / BLOB_HASH_LEN);
		p.is_round = c->is_sole_user(c->arg) &&
			     (!p.view.condemned.len ||
				 (p.is_due && c->may_delete(c->arg)));
		lists = needs_listing(&p, c->is_routine);
	}
	if (lists)
		err = sweep(&p, c);
	if (!err && p.is_round && (p.next.len || p.view.condemned.len)) {
		/* A condemned copy that was neither deleted nor carried over
		 * would be live again. */
		tally_assert(lists && !p.next.err);
		err = bucket_view_replace(b, &p.view, tally_buf_bytes(&p.next));
	}
	if (!err && lists) {
		metrics_set(METRIC_BLOB_BUCKET_BYTES,
		    p.stats.bytes - p.stats.removed_bytes);
		metrics_add(METRIC_BLOB_COLLECTED, p.stats.removed);
		stats->chunks += p.stats.chunks;
		stats->bytes += p.stats.bytes;
		stats->unused += p.stats.unused;
		stats->removed += p.stats.removed;
		stats->removed_bytes += p.stats.removed_bytes;
	}
	bucket_view_fini(&p.view);
	tally_buf_fini(&p.used);
	tally_buf_fini(&p.next);
	free(p.buf);
	return err;
}
