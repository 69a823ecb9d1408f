// SPDX-License-Identifier: Apache-2.0
/* The chunk maintenance thread, which fetches missing chunks, collects
 * unreferenced ones, and watches the free space. */
#include <config.h>

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/blob/blob_priv.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "wire/api/units.h"

enum {
	MAINT_TICK_MS = 1000,
	MAINT_COLLECT_MAX_S = 600,
	MAINT_PAUSE_AFTER_COUNT = 10, /* times its duration */
	MAINT_WORTH_FREEING = 10,     /* a fraction of the blobs' space */
};

struct maintenance {
	struct blob *blob;
	uint8_t *buf;                    /* one chunk */
	bool is_migrated;                /* reported as complete */
	tally_msec collect_ms, count_ms; /* when each is due */
	struct blob_scrub scrub;
};

/* --- missing chunks */

/* Note which of n chunks are lost, and move the others to the front. Returns
 * their number. */
static size_t find_lost(struct blob *b, uint8_t *hashes, size_t n)
{
	struct node_member m[MSG_MEMBERS_MAX];
	size_t nids = node_members(b->opts.node, m, MSG_MEMBERS_MAX), left = 0;
	uint64_t ids[MSG_MEMBERS_MAX];
	struct blob_placement p;
	bool is_conclusive;

	for (size_t i = 0; i < nids; i++)
		ids[i] = m[i].id;
	p = blob_locate(b, ids, nids, hashes, n);
	/* An old state refers to chunks that have rightly been collected. */
	is_conclusive =
	    p.responded == p.asked && tracker_is_current(b->tracker);
	for (size_t i = 0; i < n; i++) {
		const uint8_t *hash = hashes + i * BLOB_HASH_LEN;

		if (p.holders[i]) {
			tracker_mark(b->tracker, hash, TRACKER_MISSING);
			memmove(hashes + left++ * BLOB_HASH_LEN, hash,
			    BLOB_HASH_LEN);
		} else if (is_conclusive) {
			tracker_mark(b->tracker, hash, TRACKER_LOST);
		}
	}
	free(p.holders);
	return left;
}

static void fetch_missing(struct maintenance *k, uint8_t *hashes, size_t n)
{
	struct blob *b = k->blob;
	size_t fetched = 0;
	int err = 0, last = 0;
	uint32_t len;

	/* A read error may have passed, or the file may have been restored. */
	for (size_t i = 0; i < n && !blob_is_stopping(b); i++) {
		const uint8_t *hash = hashes + i * BLOB_HASH_LEN;

		if (tracker_is_bad(b->tracker, hash) &&
		    chunk_get(b->chunks, hash, k->buf, &len) == 0)
			tracker_mark(b->tracker, hash, TRACKER_STORED);
	}
	n = find_lost(b, hashes, n);
	/* On a full disk, the others would fail too. */
	for (size_t i = 0; i < n && err != TALLY_EFULL && !blob_is_stopping(b);
	     i++) {
		const uint8_t *hash = hashes + i * BLOB_HASH_LEN;

		err = 0;
		if (tracker_has(b->tracker, hash))
			tracker_mark(b->tracker, hash, TRACKER_STORED);
		else if (!chunk_has_space(b->chunks, 1)) /* it may be short */
			err = TALLY_EFULL;
		else
			err = blob_fetch(b, hash, k->buf, &len);
		fetched += !err;
		last = err ? err : last;
	}
	if (last)
		tally_log(TALLY_LOG_WARN,
		    "cannot fetch missing blob chunks; will retry",
		    F_U64("chunks", n - fetched), F_ERR(last), F_END);
}

/* is_all is true if no other chunk is left to migrate. */
static void migrate(
    struct maintenance *k, const uint8_t *hashes, size_t n, bool is_all)
{
	if (n == 0 && !is_all)
		return;
	/* Protect the new chunks before the next collection is due. */
	if (n && blob_owns_bucket(k->blob))
		(void)offload_check_history(k->blob->offload);
	if (offload_migrate(k->blob->offload, hashes, n, k->buf)) {
		k->is_migrated = false;
	} else if (is_all && !k->is_migrated) {
		tally_log(
		    TALLY_LOG_INFO, "all blob chunks are in the bucket", F_END);
		k->is_migrated = true;
	}
}

static void check_missing(struct maintenance *k)
{
	struct blob *b = k->blob;
	struct tally_buf list = tally_buf(BLOB_USED_MAX);
	bool is_all;

	if (tracker_wants_recount(b->tracker))
		chunk_recount(b->chunks);
	is_all = tracker_take(b->tracker, &list);
	if (b->offload)
		migrate(k, list.p, list.len / BLOB_HASH_LEN, is_all);
	else if (list.len)
		fetch_missing(k, list.p, list.len / BLOB_HASH_LEN);
	tally_buf_fini(&list);
}

/* --- garbage collection */

/* The sweep deletes what a binary search does not find, so the list must be
 * complete and sorted. */
static void assert_searchable(const struct tally_buf *hashes)
{
	tally_assert(!hashes->err);
	for (size_t at = BLOB_HASH_LEN; at < hashes->len; at += BLOB_HASH_LEN) {
		const uint8_t *hash = hashes->p + at;

		tally_assert(
		    memcmp(hash - BLOB_HASH_LEN, hash, BLOB_HASH_LEN) < 0);
	}
}

/* Spare the chunks that the archive still lacks, provided that this leaves
 * space to copy them. Otherwise, the archive gets a hole. */
static int sweep_around_archive(
    struct blob *b, struct chunk_collection what, struct chunk_stats *out)
{
	struct tally_buf unarchived = tally_buf(BLOB_USED_MAX);
	struct chunk_stats first;
	int err;

	blob_list_unarchived(b, &unarchived);
	what.unarchived = tally_buf_bytes(&unarchived);
	err = chunk_collect(b->chunks, &what, out);
	tally_buf_fini(&unarchived);
	blob_set_usage(b);
	if (err || out->bytes_by_use[CHUNK_UNARCHIVED] <= blob_free_bytes(b))
		return err;
	first = *out;
	what.unarchived = tally_bytes(NULL, 0);
	err = chunk_collect(b->chunks, &what, out);
	blob_set_usage(b);
	out->chunks += first.removed;
	out->unused += first.removed;
	out->removed += first.removed;
	out->bytes += first.removed_bytes;
	out->removed_bytes += first.removed_bytes;
	return err;
}

/* A chunk's grace period runs while only the history retains it, so that
 * a purge frees the space when it would have been free without a history. */
static int maint_sweep(struct blob *b, const struct tally_buf *used,
    const struct tally_buf *current, bool is_early, struct chunk_stats *out)
{
	struct chunk_collection what = {.current = tally_buf_bytes(current),
	    .retained = tally_buf_bytes(used),
	    .expired_ms =
		tally_clock_mono_ms() - (tally_msec)b->opts.grace_s * MS_PER_S,
	    .may_rewrite = !is_early && !b->offload};
	struct chunk_stats s = {0};
	bool is_held;
	int err = 0;

	assert_searchable(used);
	assert_searchable(current);
	if (is_early)
		what.expired_ms = MAX(what.expired_ms, b->marked_ms);
	pthread_mutex_lock(&b->collecting);
	pthread_mutex_lock(&b->lock);
	is_held = b->holds > 0;
	pthread_mutex_unlock(&b->lock);
	if (!is_held)
		err = blob_check_directory(b);
	if (!is_held && !err)
		err = sweep_around_archive(b, what, &s);
	pthread_mutex_unlock(&b->collecting);
	if (is_held || err)
		return is_held ? TALLY_EBUSY : err;
	metrics_add(METRIC_BLOB_COLLECTED, s.removed);
	*out = s;
	return 0;
}

/* Return whether clients have had time to retain what was last found unused. */
static bool has_given_notice(const struct blob *b)
{
	return b->marked_ms &&
	       tally_clock_mono_ms() - b->marked_ms >= BLOB_NOTICE_MS;
}

unsigned blob_grace_s(struct blob *b)
{
	const bool is_short =
	    b->marked_ms &&
	    tally_clock_mono_ms() - b->marked_ms < 2 * BLOB_NOTICE_MS;

	return is_short ? MIN(b->opts.grace_s, BLOB_NOTICE_MS / MS_PER_S)
			: b->opts.grace_s;
}

/* The epoch that is confirmed here ends after marked_ms. A command of a later
 * epoch has therefore touched its chunks since, and one of this epoch can no
 * longer succeed once a later one has begun. */
static int note_marks(struct blob *b)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	const int err = blob_catch_up(b);
	const uint64_t epoch = blob_epoch(b);

	if (err || epoch == UINT64_MAX)
		return err ? err : TALLY_EIO;
	b->marked_ms = now_ms;
	b->marked_epoch = epoch;
	return 0;
}

/* Collect against a confirmed state only; a stale one may lack references. */
static int collect(struct blob *b, bool is_routine, struct chunk_stats *out)
{
	struct tally_buf used = tally_buf(BLOB_USED_MAX);
	struct tally_buf current = tally_buf(BLOB_USED_MAX);
	bool is_new_epoch;
	uint64_t epoch;
	int err;

	pthread_mutex_lock(&b->marking);
	err = blob_catch_up(b);
	epoch = blob_epoch(b);
	is_new_epoch = epoch != b->marked_epoch && epoch != UINT64_MAX;
	if (!err)
		err = blob_list_all(b, &used, &current);
	if (!err)
		err = maint_sweep(b, &used, &current,
		    is_new_epoch && has_given_notice(b), out);
	if (!err && is_new_epoch)
		err = note_marks(b);
	tally_buf_fini(&current);
	tally_buf_fini(&used);
	/* A hold must not keep a referenced chunk from getting a live copy. */
	if ((!err || err == TALLY_EBUSY) && blob_owns_bucket(b)) {
		int failed = offload_collect(b->offload, is_routine, out);

		err = err ? err : failed;
	}
	pthread_mutex_unlock(&b->marking);
	return err;
}

int blob_collect(struct blob *b, struct chunk_stats *out)
{
	/* See blob_may_collect. A voter that is merely down must not prevent
	 * the operator from freeing a full disk. */
	if (cluster_self(b->opts.cluster).has_held_member)
		return TALLY_EBUSY;
	return collect(b, false, out);
}

/* The rest of the cluster may have been rolled back while such a voter was
 * down, so that only its state refers to some of the chunks here. */
static bool has_unheard_voter(struct blob *b)
{
	struct peer_info m[MSG_MEMBERS_MAX];
	size_t n = cluster_members(b->opts.cluster, m);
	bool has = false;

	for (size_t i = 0; i < n; i++)
		has |= m[i].role == MSG_ROLE_VOTER && m[i].last_contact_ms < 0;
	return has;
}

/* A held member's writes may refer to chunks that this node considers unused.
 * The bucket's collector waits for every member by itself. */
static bool blob_may_collect(struct blob *b)
{
	return !cluster_self(b->opts.cluster).has_held_member &&
	       (b->offload || !has_unheard_voter(b));
}

static void maint_collect(struct maintenance *k)
{
	struct blob *b = k->blob;
	const unsigned every_s =
	    MAX(MIN(b->opts.grace_s / 4, (unsigned)MAINT_COLLECT_MAX_S), 1U);
	const tally_msec now_ms = tally_clock_mono_ms();
	const bool is_requested =
	    blob_epoch(b) != b->marked_epoch && blob_is_idle(b, 0);
	struct chunk_stats stats = {0};
	int err;

	/* That collection would give notice again, instead of removing. */
	if (is_requested && b->marked_ms && !has_given_notice(b))
		return;
	if (!is_requested && (now_ms < k->collect_ms || !blob_may_collect(b)))
		return;
	k->collect_ms = now_ms + every_s * MS_PER_S;
	err = is_requested ? blob_collect(b, &stats) : collect(b, true, &stats);
	if (err)
		tally_log(TALLY_LOG_DEBUG, "chunk collection postponed",
		    F_ERR(err), F_END);
}

/* --- free space */

/* Get the bytes on this node's disk for each enum chunk_use. */
static int count_space(struct blob *b, struct chunk_stats *out)
{
	struct tally_buf used = tally_buf(BLOB_USED_MAX);
	struct tally_buf current = tally_buf(BLOB_USED_MAX);
	int err = blob_list_all(b, &used, &current);

	if (!err)
		err = chunk_collect(b->chunks,
		    &(struct chunk_collection){
			.current = tally_buf_bytes(&current),
			.retained = tally_buf_bytes(&used),
			.only_counts = true},
		    out);
	tally_buf_fini(&current);
	tally_buf_fini(&used);
	return err;
}

static bool shares_disk_with_archive(const struct blob *b)
{
	struct stat archive, blobs;

	return stat(b->opts.archive, &archive) == 0 &&
	       stat(b->opts.directory.path, &blobs) == 0 &&
	       archive.st_dev == blobs.st_dev;
}

/* Name the least destructive step that makes a difference. */
static const char *advise(const struct blob *b, const struct chunk_stats *s,
    uint64_t other_bytes, uint64_t missing_bytes)
{
	const uint64_t enough =
	    MAX(missing_bytes, s->bytes / MAINT_WORTH_FREEING);
	const uint64_t *bytes = s->bytes_by_use;

	if (bytes[CHUNK_UNUSED] >= enough)
		return "run `tally gc`";
	if (bytes[CHUNK_UNUSED] + bytes[CHUNK_RETAINED] >= enough)
		return "lower `tally history limits` or run `tally -t TENANT history purge PATH`, then `tally gc`";
	/* The archive has a copy of each blob, and also the deleted ones. */
	if (other_bytes > 2 * s->bytes && shares_disk_with_archive(b))
		return "remove other files or old backups, or shorten the archive: `tally config archive.max_bytes SIZE`";
	if (s->bytes <= missing_bytes)
		return "remove other files, such as old backups";
	return other_bytes > s->bytes
		   ? "remove other files, such as old backups, or delete blobs"
		   : "delete blobs";
}

static void raise_full_alarm(const struct blob *b, const struct chunk_stats *s)
{
	const uint64_t need = b->opts.min_free_bytes + BLOB_CHUNK;
	struct tally_disk disk;
	uint64_t other;

	(void)tally_file_space(b->opts.directory.path, &disk, NULL);
	other = disk.used_bytes - MIN(disk.used_bytes, s->bytes);
	alarm_raise(ALARM_BLOB_DISK_FULL,
	    "the disk for blobs is full: "
	    "current blobs take %s, the history %s, data that awaits collection %s, and other files %s; %s",
	    units_bytes((double)s->bytes_by_use[CHUNK_CURRENT]).text,
	    units_bytes((double)s->bytes_by_use[CHUNK_RETAINED]).text,
	    units_bytes((double)s->bytes_by_use[CHUNK_UNUSED]).text,
	    units_bytes((double)other).text,
	    advise(b, s, other, need - MIN(need, disk.free_bytes)));
}

/* The alarm disk_full does not cover this: uploads are refused well before
 * other writes, and blobs.dir may be on a volume of its own. */
static void check_space(struct maintenance *k)
{
	const tally_msec start_ms = tally_clock_mono_ms();
	struct blob *b = k->blob;
	struct chunk_stats s;

	/* Uploads to a bucket need no local space. */
	if (b->offload || chunk_has_space(b->chunks, BLOB_CHUNK)) {
		alarm_clear(ALARM_BLOB_DISK_FULL);
		return;
	}
	if (start_ms < k->count_ms)
		return;
	if (count_space(b, &s))
		alarm_raise(ALARM_BLOB_DISK_FULL,
		    "the disk for blobs is full, and cannot be read");
	else
		raise_full_alarm(b, &s);
	k->count_ms = start_ms + MAINT_PAUSE_AFTER_COUNT *
				     (tally_clock_mono_ms() - start_ms);
}

/* --- the thread */

void *blob_maintenance_main(void *blob)
{
	struct maintenance k = {.blob = blob, .buf = tally_alloc(BLOB_CHUNK)};

	tally_buf_init(&k.scrub.hashes, BLOB_USED_MAX);
	while (blob_sleep(k.blob, MAINT_TICK_MS)) {
		if (k.blob->offload && !offload_tick(k.blob->offload))
			continue;
		if (k.blob->offload && !blob_owns_bucket(k.blob))
			alarm_clear(ALARM_BUCKET_SHARED);
		check_space(&k);
		check_missing(&k);
		maint_collect(&k);
		blob_scrub_tick(k.blob, &k.scrub, k.buf);
	}
	tally_buf_fini(&k.scrub.hashes);
	free(k.buf);
	return NULL;
}
