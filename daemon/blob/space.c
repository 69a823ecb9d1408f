// SPDX-License-Identifier: Apache-2.0
/* Making space on the local disk at the expense of the history.
 *
 * The history is trimmed only if that covers the shortfall, and only by about
 * that much. A disk that something else has filled therefore does not erase it.
 * Chunks within their grace period do not count: they would occupy the disk
 * without the history too.
 *
 * The history's records are in the store's file, which shrinks only by a
 * compaction. Writes wait for that, so it is automatic only for a small store.
 */
#include <config.h>

#include <sys/param.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "base/log.h"
#include "daemon/blob/blob_priv.h"

enum {
	ROUNDS = 3,
	SLACK_DIVISOR = 8, /* of the retained bytes, released beyond the need */
	TRIM_POLL_MS = 50,
	TRIM_WAIT_MS = 3000,
	COLLECT_MS = 1000, /* between collections, unless there was trimming */
	COMPACT_BYTES_MAX = 256 << 20, /* of the copy */
	FULL_TICKS = 3, /* for which the data disk must be full */
};

static uint64_t retained(struct blob *b, bool is_records)
{
	const struct history_state h = apply_history(b->opts.apply);

	return is_records ? h.bytes - h.chunk_bytes : h.chunk_bytes;
}

/* Trim until the history retains at most max bytes of records or of chunks. */
static void await_trim(struct blob *b, bool is_records, uint64_t max)
{
	const struct cmd op = {.type = CMD_HISTORY_TRIM,
	    .space = TALLY_SPACE_BLOBS,
	    .number = is_records,
	    .size = max};
	const tally_msec until_ms = tally_clock_mono_ms() + TRIM_WAIT_MS;

	do
		node_propose_detached(b->opts.node, &op);
	while (blob_sleep(b, TRIM_POLL_MS) && !blob_catch_up(b) &&
	       retained(b, is_records) > max &&
	       tally_clock_mono_ms() < until_ms);
}

/* Delete the chunks that trimming has released, and measure the others. */
static void collect(struct blob *b)
{
	const struct history_state h = apply_history(b->opts.apply);
	struct blob_space *s = &b->space;
	struct chunk_stats stats = {0};

	if (h.removed == s->removed &&
	    (!h.chunk_bytes ||
		tally_clock_mono_ms() - s->collect_ms < COLLECT_MS))
		return;
	if (!blob_collect(b, &stats))
		s->removed = h.removed;
	s->spared_bytes = stats.spared_bytes;
	s->collect_ms = tally_clock_mono_ms();
}

static uint64_t shortfall(struct blob *b, uint64_t want)
{
	return want - MIN(want, chunk_free_bytes(b->chunks));
}

static bool shares_disk_with_store(const struct blob *b)
{
	struct stat chunks, data;

	return !stat(b->opts.directory.path, &chunks) &&
	       !stat(b->opts.directory.data_dir, &data) &&
	       chunks.st_dev == data.st_dev;
}

static int on_compact(struct store *store, void *arg)
{
	(void)arg;
	return store_compact(store);
}

/* The old file is released when its last reader ends. */
static void await_release(struct blob *b, uint64_t want)
{
	const tally_msec until_ms = tally_clock_mono_ms() + TRIM_WAIT_MS;

	while (shortfall(b, want) && tally_clock_mono_ms() < until_ms &&
	       blob_sleep(b, TRIM_POLL_MS))
		;
}

/* Return the store's pages that the history has used to the file system. Each
 * compaction frees at least half of them, so that few are needed. */
static void shrink_store(struct blob *b, uint64_t want)
{
	const uint64_t lack = shortfall(b, want), held = retained(b, true);
	const uint64_t copy_max =
	    MIN(chunk_free_bytes(b->chunks) / 2, COMPACT_BYTES_MAX);
	struct apply_view store;
	uint64_t goal, trim;
	int err;

	apply_view(b->opts.apply, &store);
	goal =
	    MAX(lack + lack / SLACK_DIVISOR, (held + store.reusable_bytes) / 2);
	trim = MAX(goal - MIN(goal, store.reusable_bytes),
	    store.live_bytes - MIN(store.live_bytes, copy_max));
	if (!lack || trim > held || !shares_disk_with_store(b) ||
	    (!held && !apply_history(b->opts.apply).removed))
		return;
	if (trim)
		await_trim(b, true, held - trim);
	if (retained(b, true) > held - trim / 2)
		return;
	err = apply_call(b->opts.apply, on_compact, NULL);
	if (err) {
		tally_log(TALLY_LOG_WARN,
		    "cannot compact the store to make space for blobs",
		    F_ERR(err), F_END);
		return;
	}
	tally_log(TALLY_LOG_INFO, "compacted the store to make space for blobs",
	    F_U64("history_bytes", retained(b, true)), F_END);
	await_release(b, want);
}

/* Try to have this many bytes free. The caller holds b->space.lock. */
static bool make_space(struct blob *b, uint64_t want, bool may_compact)
{
	if (!shortfall(b, want) || blob_catch_up(b))
		return !shortfall(b, want);
	collect(b);
	for (unsigned round = 0; round < ROUNDS; round++) {
		const uint64_t held = apply_history(b->opts.apply).chunk_bytes;
		const uint64_t due = MIN(held, b->space.spared_bytes);
		const uint64_t lack = shortfall(b, want);

		if (!lack || lack > due)
			break;
		await_trim(
		    b, false, held - MIN(due, lack + due / SLACK_DIVISOR));
		collect(b);
	}
	if (may_compact)
		shrink_store(b, want);
	return !shortfall(b, want);
}

static bool try_make_space(struct blob *b, uint64_t want, bool may_compact)
{
	bool has_space;

	if (b->offload || !blob_may_collect(b))
		return false;
	pthread_mutex_lock(&b->space.lock);
	has_space = make_space(b, want, may_compact);
	pthread_mutex_unlock(&b->space.lock);
	return has_space;
}

bool blob_make_space(struct blob *b, uint64_t want)
{
	return try_make_space(b, want, true);
}

/* Keys can reuse the store's free pages, so they need no compaction. */
void blob_space_tick(struct blob *b)
{
	struct node_view v;

	node_view(b->opts.node, &v);
	b->space.full_ticks = v.disk_full ? b->space.full_ticks + 1 : 0;
	if (b->space.full_ticks >= FULL_TICKS &&
	    apply_history(b->opts.apply).chunk_bytes)
		(void)try_make_space(b, b->opts.store_free_bytes, false);
}
