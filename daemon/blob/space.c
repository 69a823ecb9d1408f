// SPDX-License-Identifier: Apache-2.0
/* Making space on the local disk at the expense of the history.
 *
 * The history is trimmed only if its chunks would cover the shortfall, and only
 * by about that much. A disk that something else has filled therefore does not
 * erase it. Chunks within their grace period cannot be deleted, and would be
 * there without the history too; so trimming pauses once it has freed nothing.
 */
#include <config.h>

#include <sys/param.h>

#include "base/clock.h"
#include "daemon/blob/blob_priv.h"

enum {
	ROUNDS = 3,
	SLACK_DIVISOR = 8, /* of the retained bytes, released beyond the need */
	TRIM_POLL_MS = 50,
	TRIM_WAIT_MS = 3000,
	PAUSE_MAX_S = 60,
	FULL_TICKS = 3, /* for which the data disk must be full */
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

/* Delete the chunks that trimming has released. Returns their number. */
static uint64_t collect_trimmed(struct blob *b)
{
	struct chunk_stats stats = {0};
	const uint64_t removed = apply_history(b->opts.apply).removed;

	if (removed != b->space.collected && !blob_collect(b, &stats))
		b->space.collected = removed;
	return stats.removed;
}

/* Try to have this many bytes free. The caller holds b->space.lock. */
static bool make_space(struct blob *b, uint64_t want)
{
	if (chunk_free_bytes(b->chunks) < want && !blob_catch_up(b))
		(void)collect_trimmed(b);
	for (unsigned round = 0; round < ROUNDS; round++) {
		const uint64_t held = apply_history(b->opts.apply).chunk_bytes;
		uint64_t lack = want - MIN(want, chunk_free_bytes(b->chunks));

		if (!lack || lack > held ||
		    tally_clock_mono_ms() < b->space.resume_ms)
			break;
		lack += held / SLACK_DIVISOR;
		await_trim(b, held - MIN(held, lack));
		if (!collect_trimmed(b))
			b->space.resume_ms =
			    tally_clock_mono_ms() +
			    (tally_msec)MIN(b->opts.grace_s, PAUSE_MAX_S) *
				MS_PER_S;
	}
	return chunk_free_bytes(b->chunks) >= want;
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
