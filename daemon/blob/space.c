// SPDX-License-Identifier: Apache-2.0
/* Making space on the local disk at the expense of the history.
 *
 * Space is taken from the free pages of the store, then from the chunks that
 * only the history retains, and then from its records, whose pages are punched
 * out of the store's file (store/store_punch.c).
 *
 * Nothing is taken unless these cover the shortfall, and only about that much.
 * A disk that something else has filled therefore does not erase the history.
 * Chunks within their grace period do not count: they would occupy the disk
 * without the history too. Nor are records trimmed while a reader or the file
 * system prevents the release of their pages.
 */
#include <config.h>

#include <sys/param.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "base/file.h"
#include "daemon/blob/blob_priv.h"

enum {
	ROUNDS = 6,
	SLACK_DIVISOR = 8, /* of the retained bytes, released beyond the need */
	TRIM_POLL_MS = 50,
	TRIM_WAIT_MS = 3000,
	COLLECT_MS = 1000, /* between collections, unless there was trimming */
	FULL_TICKS = 3,    /* for which the data disk must be full */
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

static uint64_t shortfall(const char *dir, uint64_t want)
{
	const uint64_t free_bytes = tally_file_free_bytes(dir);

	return want - MIN(want, free_bytes);
}

static bool is_same_disk(const char *a, const char *b)
{
	struct stat x, y;

	return !stat(a, &x) && !stat(b, &y) && x.st_dev == y.st_dev;
}

static uint64_t reusable(struct blob *b)
{
	struct apply_view v;

	apply_view(b->opts.apply, &v);
	return v.reusable_bytes;
}

static int on_punch_begin(struct store *store, void *arg)
{
	(void)arg;
	return store_punch_begin(store);
}

static int on_punch_step(struct store *store, void *arg)
{
	const int err = store_punch_step(store), sync_err = store_sync(store);

	(void)arg;
	return sync_err ? sync_err : err;
}

/* Release free pages of the store until want bytes are free or none is left.
 * Writes take turns with the steps. */
static int punch(struct blob *b, const char *dir, uint64_t want)
{
	const tally_msec until_ms = tally_clock_mono_ms() + TRIM_WAIT_MS;
	int err = apply_call(b->opts.apply, on_punch_begin, NULL);

	if (err)
		return err;
	want += reusable(b) / SLACK_DIVISOR;
	do
		err = apply_call(b->opts.apply, on_punch_step, NULL);
	while (shortfall(dir, want) &&
	       (err == TALLY_EAGAIN ? !blob_is_stopping(b)
				    : err == TALLY_EBUSY &&
					  tally_clock_mono_ms() < until_ms &&
					  blob_sleep(b, TRIM_POLL_MS)));
	return err;
}

/* Trim lack bytes and some slack, out of the due bytes that would help. */
static void trim(struct blob *b, bool is_records, uint64_t due, uint64_t lack)
{
	const uint64_t held = retained(b, is_records);

	due = MIN(due, lack + due / SLACK_DIVISOR);
	await_trim(b, is_records, held - MIN(held, due));
}

/* Try to have want bytes free in dir. The caller holds b->space.lock. */
static void make_space(struct blob *b, const char *dir, uint64_t want)
{
	const bool has_chunks = !b->offload && blob_may_collect(b) &&
				is_same_disk(dir, b->opts.directory.path);
	bool has_store = is_same_disk(dir, b->opts.directory.data_dir);

	for (unsigned round = 0; shortfall(dir, want); round++) {
		uint64_t chunks = 0, records, lack;

		if (has_chunks) {
			collect(b);
			chunks = MIN(retained(b, false), b->space.spared_bytes);
		}
		records = has_store ? retained(b, true) : 0;
		lack = shortfall(dir, want);
		if (has_store && lack &&
		    lack <= chunks + records + reusable(b) &&
		    punch(b, dir, want)) {
			has_store = false;
			records = 0;
		}
		lack = shortfall(dir, want);
		if (!lack || lack > chunks + records || round == ROUNDS)
			break;
		trim(b, !chunks, chunks ? chunks : records, lack);
	}
}

static bool try_make_space(struct blob *b, const char *dir, uint64_t want)
{
	bool has_space;

	pthread_mutex_lock(&b->space.lock);
	if (shortfall(dir, want) && !blob_catch_up(b))
		make_space(b, dir, want);
	has_space = !shortfall(dir, want);
	pthread_mutex_unlock(&b->space.lock);
	return has_space;
}

bool blob_make_space(struct blob *b, uint64_t want)
{
	return !b->offload && blob_may_collect(b) &&
	       try_make_space(b, b->opts.directory.path, want);
}

void blob_space_tick(struct blob *b)
{
	const char *dir = b->opts.directory.data_dir;
	const uint64_t want = b->opts.store_free_bytes;
	struct node_view v;

	node_view(b->opts.node, &v);
	b->space.full_ticks = v.disk_full ? b->space.full_ticks + 1 : 0;
	if (b->space.full_ticks >= FULL_TICKS &&
	    shortfall(dir, want) <=
		apply_history(b->opts.apply).bytes + reusable(b))
		(void)try_make_space(b, dir, want);
}
