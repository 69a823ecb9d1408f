// SPDX-License-Identifier: Apache-2.0
/* Making space on the local disk at the expense of the history.
 *
 * The history is trimmed only if that covers the shortfall, and only by about
 * that much. A disk that something else has filled therefore does not erase it.
 * Chunks within their grace period do not count: they would occupy the disk
 * without the history too. */
#include <config.h>

#include <sys/param.h>

#include "base/clock.h"
#include "daemon/blob/blob_priv.h"

enum {
	ROUNDS = 3,
	SLACK_DIVISOR = 8, /* of the retained bytes, released beyond the need */
	TRIM_POLL_MS = 50,
	TRIM_WAIT_MS = 3000,
	COLLECT_MS = 1000, /* between collections, unless there was trimming */
	FULL_TICKS = 3,    /* for which the data disk must be full */
};

/* Trim until the history retains at most max bytes of chunks. */
static void await_trim(struct blob *b, uint64_t max)
{
	const struct cmd op = {
	    .type = CMD_HISTORY_TRIM, .space = TALLY_SPACE_BLOBS, .size = max};
	const tally_msec until_ms = tally_clock_mono_ms() + TRIM_WAIT_MS;

	do
		node_propose_detached(b->opts.node, &op);
	while (blob_sleep(b, TRIM_POLL_MS) && !blob_catch_up(b) &&
	       apply_history(b->opts.apply).chunk_bytes > max &&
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

/* Try to have this many bytes free. The caller holds b->space.lock. */
static bool make_space(struct blob *b, uint64_t want)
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
		await_trim(b, held - MIN(due, lack + due / SLACK_DIVISOR));
		collect(b);
	}
	return !shortfall(b, want);
}

bool blob_make_space(struct blob *b, uint64_t want)
{
	bool has_space;

	if (b->offload || !blob_may_collect(b))
		return false;
	pthread_mutex_lock(&b->space.lock);
	has_space = make_space(b, want);
	pthread_mutex_unlock(&b->space.lock);
	return has_space;
}

void blob_space_tick(struct blob *b)
{
	struct node_view v;

	node_view(b->opts.node, &v);
	b->space.full_ticks = v.disk_full ? b->space.full_ticks + 1 : 0;
	if (b->space.full_ticks >= FULL_TICKS &&
	    apply_history(b->opts.apply).chunk_bytes)
		(void)blob_make_space(b, b->opts.store_free_bytes);
}
