// SPDX-License-Identifier: Apache-2.0
/* The archiver's threads, and the policy for when they write. */
#include <config.h>

#include "daemon/recovery/archiver.h"

#include <inttypes.h>
#include <limits.h>
#include <sodium.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "archive/writer.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/text.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/fsm.h"

enum {
	TICK_MS = 100,
	SEGMENT_MS = 400,     /* between the segments of the current writer */
	TAKEOVER_MS = 600,    /* how long another node waits for that writer */
	TAIL_FRESH_MS = 2000, /* after a write, no refresh is needed */
	REFRESH_MS = 60000,
	RETRY_MS = 1000,
	GAP_WAIT_MS = 5000,   /* for another node to supply missing revisions */
	BASE_WAIT_MS = 30000, /* for the writer to supply a missing base */
	BASE_RETRY_MS = 5000,
	RETENTION_MS = 3600 * 1000,
	MARK_MS = 1000, /* for a minute after a change; then: */
	MARK_IDLE_MS = 10000,
	STOP_MS = 3000,
	S3_ATTEMPTS = 3,
	BASE_COST_MIN = 64 << 20, /* journal bytes that justify a new base */
	/* Free space, in multiples of min_free_bytes, below which the archive
	 * yields to writes. Blobs are refused below 4. */
	DISK_FREE_FACTOR = 6,
};

/* A read transaction and the time at which it began. */
struct cut {
	struct store_txn *txn;
	tally_nsec time_ns;
};

/* The outcome of a thread's last attempt. */
struct outcome {
	int err;
	struct tally_errmsg msg;
};

struct archiver {
	struct archiver_opts opts;
	char *location;
	char *data_dir;
	char *endpoint, *region;
	struct crypt_key *key;
	tally_nsec max_age_ns, base_every_ns;
	uint64_t max_bytes, min_free_bytes;
	struct archive_source journal_source, base_source;
	pthread_t journal_thread, base_thread;
	atomic_bool is_stopping;

	/* Journal thread only; times are monotonic. */
	struct archive_tail tail;
	bool is_open;   /* tail is valid */
	bool is_writer; /* this node wrote the last segment */
	bool holds_chunks;
	uint64_t pending; /* the revision that has waited since pending_ms */
	uint64_t refreshed_revision;
	uint64_t stuck_next; /* cannot be supplied, since stuck_ms */
	tally_msec pending_ms, stuck_ms, refreshed_ms, written_ms, marked_ms;
	tally_msec no_base_ms, base_ms, retention_ms, failed_ms;

	pthread_mutex_t lock; /* protects the rest */
	pthread_cond_t changed;
	struct archive_tail shown;
	tally_msec behind_ms; /* since when; 0 = up to date */
	uint64_t spool_bytes;
	struct outcome journal, base;
	bool has_job; /* retention, after a base of job_cut if that is set */
	bool has_new_base;
	struct cut job_cut;
	uint64_t job_resume;
	tally_nsec flush_wanted_ns, flushed_ns;
};

/* --- the source's callbacks */

static bool is_cancelled(void *arg)
{
	return atomic_load(&((struct archiver *)arg)->is_stopping);
}

static int get_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	return blob_get(
	    ((struct archiver *)arg)->opts.blob, hash, buf, out_len);
}

static bool disk_is_low(struct archiver *a)
{
	struct node_view view;

	node_view(a->opts.node, &view);
	return view.disk_full ||
	       (view.disk_free &&
		   view.disk_free < DISK_FREE_FACTOR * a->min_free_bytes);
}

/* An archive on the data disk must leave its last space to the store. */
static int may_write(void *arg, struct tally_errmsg *msg)
{
	struct archiver *a = arg;
	struct stat data, archive;

	if (is_cancelled(a))
		return tally_fail(msg, TALLY_EINTR, "the daemon is stopping");
	if (disk_is_low(a) && stat(a->location, &archive) == 0 &&
	    stat(a->data_dir, &data) == 0 && data.st_dev == archive.st_dev)
		return tally_fail(msg, TALLY_EFULL,
		    "the disk that it shares with the data is almost full");
	return 0;
}

/* --- reporting */

static const struct outcome *failure(const struct archiver *a)
{
	return a->journal.err ? &a->journal : a->base.err ? &a->base : NULL;
}

/* The caller holds a->lock. */
static void report(struct archiver *a, struct outcome *which, int err,
    const struct tally_errmsg *msg)
{
	if (is_cancelled(a))
		return;
	which->err = err;
	if (err) {
		which->msg = *msg;
		if (!*msg->text)
			tally_fail(&which->msg, err, "%s", tally_err_text(err));
		metrics_add(METRIC_ARCHIVE_ERRORS, 1);
	}
	if (failure(a))
		alarm_raise(ALARM_ARCHIVE, "cannot archive to %s: %s",
		    a->location, failure(a)->msg.text);
	else
		alarm_clear(ALARM_ARCHIVE);
}

/* --- the base thread */

static int run_job(struct archiver *a, struct tally_errmsg *msg)
{
	int err = 0;

	if (a->job_cut.txn) {
		const uint64_t revision = store_state(a->job_cut.txn)->revision;

		blob_hold(a->opts.blob, true);
		err = archive_write_base(&a->base_source, a->job_cut.txn,
		    a->job_cut.time_ns, a->job_resume, msg);
		blob_hold(a->opts.blob, false);
		store_abort(a->job_cut.txn);
		if (!err)
			tally_log(TALLY_LOG_INFO, "archived a base snapshot",
			    F_U64("revision", revision), F_END);
	}
	if (err && err != TALLY_EEXIST)
		return err;
	return archive_expire(&a->base_source,
	    a->max_age_ns && cluster_clock_is_confirmed()
		? cluster_clock_ns() - a->max_age_ns
		: -1,
	    a->max_bytes, msg);
}

static void *base_main(void *arg)
{
	struct archiver *a = arg;

	pthread_mutex_lock(&a->lock);
	while (a->has_job || !is_cancelled(a)) {
		struct tally_errmsg msg = {""};
		int err;

		if (!a->has_job) {
			pthread_cond_wait(&a->changed, &a->lock);
			continue;
		}
		pthread_mutex_unlock(&a->lock);
		err = run_job(a, &msg);
		pthread_mutex_lock(&a->lock);
		report(a, &a->base, err, &msg);
		a->has_new_base |= a->job_cut.txn != NULL;
		a->has_job = false;
		pthread_cond_broadcast(&a->changed);
	}
	pthread_mutex_unlock(&a->lock);
	return NULL;
}

/* --- the journal thread */

/* What one pass of the journal thread knows. */
struct pass {
	tally_msec now_ms;
	tally_nsec time_ns;
	uint64_t revision; /* visible */
	bool is_current;   /* no later revision had been executed at time_ns */
	bool is_urgent;    /* archiver_flush is waiting */
	struct node_view node;
	struct cut cut;
	struct tally_errmsg msg;
};

static int cut_begin(struct archiver *a, struct pass *p)
{
	tally_nsec clock_ns;
	int err = p->cut.txn ? 0 : store_begin_read(a->opts.store, &p->cut.txn);

	if (err || p->cut.time_ns)
		return err;
	/* The leader's clock may be slightly ahead of this node's. */
	clock_ns = store_state(p->cut.txn)->clock_ns;
	p->cut.time_ns = cluster_clock_ns();
	if (clock_ns > p->cut.time_ns &&
	    clock_ns - p->cut.time_ns <= FSM_CLOCK_BACK_NS)
		p->cut.time_ns = clock_ns;
	return 0;
}

static void cut_end(struct pass *p)
{
	store_abort(p->cut.txn);
	p->cut = (struct cut){0};
}

/* Start the base thread, with a base of p->cut if there is one. */
static void start_job(struct archiver *a, struct pass *p)
{
	pthread_mutex_lock(&a->lock);
	if (!a->has_job && !is_cancelled(a)) {
		a->has_job = true;
		a->job_cut = p->cut;
		a->job_resume = a->tail.next;
		a->base_ms = a->retention_ms = p->now_ms;
		p->cut = (struct cut){0};
		pthread_cond_broadcast(&a->changed);
	}
	pthread_mutex_unlock(&a->lock);
}

static int refresh(struct archiver *a, struct pass *p)
{
	const uint64_t next = a->tail.next;
	int err = archive_refresh(&a->journal_source, &a->tail, &p->msg);

	a->is_open = !err;
	a->refreshed_ms = p->now_ms;
	a->refreshed_revision = p->revision;
	if (a->tail.next != next)
		a->is_writer = false;
	return err;
}

static void note_write(struct archiver *a, struct pass *p)
{
	a->is_writer = true;
	a->written_ms = p->now_ms;
}

/* Cover everything up to the present with a gap, and continue from a base. */
static int write_gap(struct archiver *a, struct pass *p)
{
	const uint64_t first = a->tail.next;
	const struct tally_errmsg reason = p->msg;
	int err = cut_begin(a, p);

	if (!err)
		err = archive_append_gap(&a->journal_source, &a->tail,
		    store_state(p->cut.txn), &p->msg);
	if (err)
		return err;
	if (first) {
		metrics_add(METRIC_ARCHIVE_GAPS, 1);
		tally_log(TALLY_LOG_WARN,
		    "revisions are missing; recorded a gap in the "
		    "archive",
		    F_U64("first", first), F_U64("last", a->tail.gap_last),
		    F_STR("reason", reason.text), F_END);
	}
	note_write(a, p);
	start_job(a, p);
	return 0;
}

static int write_segments(struct archiver *a, struct pass *p)
{
	int err = 0;

	while (!err && a->tail.next <= p->revision) {
		const tally_nsec start_ns = tally_clock_mono_ns();

		err = archive_append(&a->journal_source, &a->tail, &p->msg);
		if (err)
			break;
		metrics_observe(METRIC_H_ARCHIVE_WRITE,
		    (uint64_t)(tally_clock_mono_ns() - start_ns));
		note_write(a, p);
	}
	if (err != TALLY_ENODATA)
		return err;
	a->is_writer = false;
	if (a->stuck_next != a->tail.next) {
		a->stuck_next = a->tail.next;
		a->stuck_ms = p->now_ms;
	}
	if (p->node.members > 1 && p->now_ms - a->stuck_ms < GAP_WAIT_MS)
		return 0;
	return write_gap(a, p);
}

static int advance(struct archiver *a, struct pass *p)
{
	const bool is_eager = p->is_urgent || p->node.members <= 1;
	int err = 0;

	if (a->pending < a->tail.next || !a->pending_ms) {
		a->pending = p->revision;
		a->pending_ms = p->now_ms;
	}
	if (p->revision < a->tail.next)
		return 0;
	if (a->is_writer
		? !p->is_urgent && p->now_ms - a->written_ms < SEGMENT_MS
		: !is_eager && p->now_ms - a->pending_ms < TAKEOVER_MS)
		return 0;
	if (!a->is_writer || p->now_ms - a->written_ms > TAIL_FRESH_MS)
		err = refresh(a, p);
	if (err || (a->pending < a->tail.next && !p->is_urgent))
		return err;
	return write_segments(a, p);
}

static bool base_is_due(struct archiver *a, const struct pass *p)
{
	const struct archive_tail *t = &a->tail;
	uint64_t cost = BASE_COST_MIN;

	if (!archive_tail_has_base(t)) {
		if (!a->no_base_ms)
			a->no_base_ms = p->now_ms;
		return a->is_writer || p->node.members <= 1 ||
		       (p->node.is_leader &&
			   p->now_ms - a->no_base_ms >= BASE_WAIT_MS);
	}
	a->no_base_ms = 0;
	/* Retention deletes whole bases, so a size limit needs several. */
	if (a->max_bytes && a->max_bytes / 4 < cost)
		cost = a->max_bytes / 4;
	return a->is_writer && p->revision > t->base.revision &&
	       ((t->journal_cost >= cost && t->journal_cost >= t->base.bytes) ||
		   p->time_ns - t->base.time_ns >= a->base_every_ns);
}

/* Start a base or a retention pass if one is due. */
static int maintain(struct archiver *a, struct pass *p)
{
	tally_msec period_ms = a->max_age_ns / NS_PER_MS;
	bool is_busy, has_failed;
	int err = 0;

	pthread_mutex_lock(&a->lock);
	is_busy = a->has_job || a->has_new_base;
	has_failed = a->base.err;
	pthread_mutex_unlock(&a->lock);
	if (is_busy || (has_failed && p->now_ms - a->base_ms < BASE_RETRY_MS))
		return 0;
	if (!period_ms || period_ms > RETENTION_MS)
		period_ms = RETENTION_MS;
	if (base_is_due(a, p) && p->revision + 1 >= a->tail.next)
		err = cut_begin(a, p);
	if (p->cut.txn || has_failed ||
	    ((a->is_writer || p->node.is_leader) &&
		(!a->retention_ms || p->now_ms - a->retention_ms >= period_ms)))
		start_job(a, p);
	return err;
}

/* While nothing changes, extend the time that the archive is known to cover. */
static int write_mark(struct archiver *a, struct pass *p)
{
	const tally_msec idle_ms = p->now_ms - a->written_ms;
	const tally_msec period_ms =
	    idle_ms < REFRESH_MS ? MARK_MS : MARK_IDLE_MS;

	if (!p->is_current || p->revision + 1 != a->tail.next ||
	    !p->node.leader_id)
		return 0;
	if (!p->is_urgent &&
	    (!(a->is_writer || p->node.is_leader) || idle_ms < MARK_MS / 2 ||
		p->now_ms - a->marked_ms < period_ms))
		return 0;
	a->marked_ms = p->now_ms;
	return archive_mark(&a->journal_source, &a->tail, p->time_ns, &p->msg);
}

static int run_pass(struct archiver *a, struct pass *p, bool has_new_base)
{
	const tally_msec age_ms = p->now_ms - a->refreshed_ms;
	/* Changes behind the archive: the node lags, or was rolled back. */
	const bool is_suspect = p->revision < a->tail.next &&
				p->revision != a->refreshed_revision &&
				!a->is_writer && age_ms >= TAKEOVER_MS;
	int err = 0;

	if (!a->tail.next) /* so that the first base precedes the first write */
		err = cut_begin(a, p);
	if (!err &&
	    (!a->is_open || has_new_base || is_suspect || age_ms >= REFRESH_MS))
		err = refresh(a, p);
	if (!err && !a->tail.next)
		err = write_gap(a, p);
	cut_end(p);
	if (!err)
		err = advance(a, p);
	cut_end(p);
	if (!err)
		err = maintain(a, p);
	cut_end(p);
	if (!err)
		err = write_mark(a, p);
	if (err) {
		a->is_open = a->is_writer = false;
		a->failed_ms = p->now_ms;
	}
	return err == TALLY_EEXIST ? 0 : err; /* another node was first */
}

/* While the destination fails, retain the journal and the chunks that it names,
 * unless writes need the space. */
static void retain(struct archiver *a, const struct pass *p, bool is_failing)
{
	const bool holds_chunks = is_failing && !disk_is_low(a);

	if (holds_chunks != a->holds_chunks)
		blob_hold(a->opts.blob, holds_chunks);
	a->holds_chunks = holds_chunks;
	if (is_failing && p->node.disk_full)
		store_journal_release(a->opts.store, p->revision);
	else
		store_journal_release(a->opts.store, a->tail.last.last);
}

static uint64_t spool_bytes(struct archiver *a)
{
	struct store_txn *txn;
	uint64_t bytes = 0;

	if (store_begin_read(a->opts.store, &txn) == 0) {
		(void)!store_journal_bytes(txn, &bytes);
		store_abort(txn);
	}
	return bytes;
}

/* The caller holds a->lock. */
static void publish(struct archiver *a, const struct pass *p)
{
	if (p->revision < a->tail.next)
		a->behind_ms = 0;
	else if (!a->behind_ms || a->tail.next != a->shown.next)
		a->behind_ms = p->now_ms;
	a->shown = a->tail;
	metrics_set(
	    METRIC_ARCHIVE_REVISION, a->tail.next ? a->tail.next - 1 : 0);
	metrics_set(METRIC_ARCHIVE_SPOOL, a->spool_bytes);
	metrics_set(METRIC_ARCHIVE_LAG,
	    a->behind_ms ? (uint64_t)(p->now_ms - a->behind_ms) * NS_PER_MS
			 : 0);
}

/* Run one pass. The caller holds a->lock, which is released meanwhile. */
static void tick(struct archiver *a)
{
	struct pass p = {.now_ms = tally_clock_mono_ms(),
	    .time_ns = cluster_clock_ns(),
	    .is_urgent = a->flush_wanted_ns > a->flushed_ns};
	const bool is_due =
	    !a->journal.err || p.now_ms - a->failed_ms >= RETRY_MS;
	const bool has_new_base = a->has_new_base;
	uint64_t executed, bytes;
	int err = a->journal.err;

	a->has_new_base = false;
	pthread_mutex_unlock(&a->lock);
	executed = apply_executed_revision(a->opts.apply);
	p.revision = apply_visible_revision(a->opts.apply);
	p.is_current = p.revision >= executed;
	/* The next pass writes a segment of what is visible by then. */
	if (a->is_writer && !p.is_current &&
	    p.now_ms - a->written_ms >= SEGMENT_MS - TICK_MS)
		apply_want(a->opts.apply, apply_executed(a->opts.apply));
	node_view(a->opts.node, &p.node);
	/* A joining node has no configuration until it has the state. */
	if (is_due && p.node.members)
		err = run_pass(a, &p, has_new_base);
	retain(a, &p, err);
	bytes = spool_bytes(a);
	pthread_mutex_lock(&a->lock);
	a->spool_bytes = bytes;
	if (is_due)
		report(a, &a->journal, err, &p.msg);
	publish(a, &p);
	if (p.is_urgent && a->is_open && p.revision < a->tail.next &&
	    archive_tail_has_base(&a->tail) &&
	    (a->marked_ms == p.now_ms || !p.node.leader_id ||
		a->tail.last.time_ns >= a->flush_wanted_ns))
		a->flushed_ns = p.time_ns;
	if (p.is_urgent)
		pthread_cond_broadcast(&a->changed);
}

static void *journal_main(void *arg)
{
	struct archiver *a = arg;

	pthread_mutex_lock(&a->lock);
	while (!is_cancelled(a)) {
		tick(a);
		if (!is_cancelled(a))
			(void)tally_cond_wait_ms(
			    &a->changed, &a->lock, TICK_MS);
	}
	pthread_mutex_unlock(&a->lock);
	if (a->holds_chunks)
		blob_hold(a->opts.blob, false);
	return NULL;
}

/* --- interface */

static int open_objects(struct archiver *a, unsigned attempts,
    struct archive *out, struct tally_errmsg *msg)
{
	const struct object_store_opts opts = {.endpoint = a->endpoint,
	    .region = a->region,
	    .attempts = attempts,
	    .is_cancelled = is_cancelled,
	    .arg = a};

	*out = (struct archive){.key = a->key};
	return object_store_open(a->location, &opts, &out->objects, msg);
}

static int open_source(struct archiver *a, unsigned attempts,
    struct archive_source *out, struct tally_errmsg *msg)
{
	int err;

	*out = (struct archive_source){.store = a->opts.store,
	    .get_chunk = get_chunk,
	    .may_write = may_write,
	    .arg = a};
	err = open_objects(a, attempts, &out->archive, msg);
	sodium_bin2hex(out->archive.cluster, sizeof(out->archive.cluster),
	    store_cluster_id(a->opts.store), STORE_CLUSTER_ID_LEN);
	return err;
}

static void cancel(struct archiver *a)
{
	pthread_mutex_lock(&a->lock);
	atomic_store(&a->is_stopping, true);
	pthread_cond_broadcast(&a->changed);
	pthread_mutex_unlock(&a->lock);
}

static int start_threads(struct archiver *a, struct tally_errmsg *msg)
{
	int err =
	    tally_thread_start(&a->base_thread, "archive-base", base_main, a);

	if (!err && (err = tally_thread_start(
			 &a->journal_thread, "archive", journal_main, a))) {
		cancel(a);
		(void)pthread_join(a->base_thread, NULL);
	}
	return err ? tally_fail(msg, err, "cannot start a thread") : 0;
}

/* Clients use the location too, from another working directory. */
static char *absolute_location(const struct conf *c)
{
	char cwd[PATH_MAX];

	if (*c->archive.s3 || *c->archive.dir == '/' ||
	    !getcwd(cwd, sizeof(cwd)))
		return tally_strdup(conf_archive_location(c));
	return tally_format("%s/%s", cwd, c->archive.dir);
}

int archiver_start(const struct archiver_opts *opts, struct archiver **out,
    struct tally_errmsg *msg)
{
	const struct conf *c = opts->conf;
	struct archiver *a;
	int err;

	*out = NULL;
	if (!*conf_archive_location(c))
		return 0;
	a = tally_new(struct archiver);
	a->opts = *opts;
	a->location = absolute_location(c);
	a->data_dir = tally_strdup(c->data_dir);
	a->endpoint = tally_strdup(c->s3.endpoint);
	a->region = tally_strdup(c->s3.region);
	a->max_age_ns = (tally_nsec)c->archive.max_age_s * NS_PER_S;
	a->base_every_ns = (tally_nsec)c->archive.base_every_s * NS_PER_S;
	a->max_bytes = c->archive.max_bytes;
	a->min_free_bytes = c->min_free_bytes;
	(void)pthread_mutex_init(&a->lock, NULL);
	tally_cond_init(&a->changed);
	err = crypt_key_load(
	    c->backup.key_file, c->backup.passphrase_file, &a->key, msg);
	if (!err)
		err = open_source(a, S3_ATTEMPTS, &a->journal_source, msg);
	if (!err)
		err = open_source(a, 0, &a->base_source, msg);
	if (!err)
		err = start_threads(a, msg);
	if (err) {
		tally_fail_prefix(msg, "archive");
		archiver_free(a);
		return err;
	}
	*out = a;
	return 0;
}

static int not_enabled(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ENOTSUP,
	    "this node has no archive; set archive.dir or archive.s3");
}

int archiver_flush(
    struct archiver *a, unsigned timeout_ms, struct tally_errmsg *msg)
{
	const tally_nsec until_ns =
	    tally_clock_mono_ns() + (tally_nsec)timeout_ms * NS_PER_MS;
	tally_nsec wanted_ns = cluster_clock_ns();
	uint64_t revision;
	bool is_done;

	if (!a)
		return not_enabled(msg);
	revision = apply_executed_revision(a->opts.apply);
	apply_want(a->opts.apply, apply_executed(a->opts.apply));
	pthread_mutex_lock(&a->lock);
	for (;;) {
		is_done =
		    a->flushed_ns >= wanted_ns && a->shown.next > revision;
		if (is_done || is_cancelled(a))
			break;
		if (a->flush_wanted_ns <= a->flushed_ns) {
			a->flush_wanted_ns = a->flushed_ns < wanted_ns
						 ? wanted_ns
						 : a->flushed_ns + 1;
			pthread_cond_broadcast(&a->changed);
		}
		if (!tally_cond_wait_until(&a->changed, &a->lock, until_ns))
			break;
	}
	if (!is_done)
		tally_fail(msg, TALLY_EAGAIN, "the archive in %s is behind%s%s",
		    a->location, failure(a) ? ": " : "",
		    failure(a) ? failure(a)->msg.text : "");
	pthread_mutex_unlock(&a->lock);
	return is_done ? 0 : TALLY_EAGAIN;
}

bool archiver_has_diverged(struct archiver *a)
{
	bool has_diverged;

	if (!a)
		return false;
	pthread_mutex_lock(&a->lock);
	has_diverged = a->journal.err == TALLY_ESTALE;
	pthread_mutex_unlock(&a->lock);
	return has_diverged;
}

int archiver_open(
    struct archiver *a, struct archive *out, struct tally_errmsg *msg)
{
	return a ? open_objects(a, 0, out, msg) : not_enabled(msg);
}

void archiver_stop(struct archiver *a)
{
	struct tally_errmsg msg;

	if (!a)
		return;
	if (archiver_flush(a, STOP_MS, &msg))
		tally_log(TALLY_LOG_WARN,
		    "the next start completes the archive",
		    F_STR("reason", msg.text), F_END);
	cancel(a);
	(void)pthread_join(a->journal_thread, NULL);
	(void)pthread_join(a->base_thread, NULL);
}

void archiver_free(struct archiver *a)
{
	if (!a)
		return;
	object_store_close(a->journal_source.archive.objects);
	object_store_close(a->base_source.archive.objects);
	crypt_key_free(a->key);
	(void)pthread_mutex_destroy(&a->lock);
	(void)pthread_cond_destroy(&a->changed);
	free(a->location);
	free(a->data_dir);
	free(a->endpoint);
	free(a->region);
	free(a);
}

static const char *state_name(const struct archiver *a)
{
	if (failure(a))
		return "failing";
	return archive_tail_has_base(&a->shown) ? "ok" : "starting";
}

/* Append a member unless its text is empty. */
static void put_text(struct tally_buf *out, const char *name, const char *text)
{
	if (!*text)
		return;
	tally_buf_u8(out, ',');
	tally_json_member(out, name, tally_bytes_str(text));
}

void archiver_put_status(struct archiver *a, struct tally_buf *out)
{
	const struct archive_tail *t;
	char time[32];

	if (!a) {
		tally_buf_str(out, "\"state\":\"disabled\"");
		return;
	}
	t = &a->shown;
	pthread_mutex_lock(&a->lock);
	tally_buf_printf(out, "\"state\":\"%s\"", state_name(a));
	put_text(out, "location", a->location);
	put_text(out, "endpoint", a->endpoint);
	put_text(out, "region", a->region);
	tally_buf_printf(out,
	    ",\"timeline\":\"%s\",\"encrypted\":%s,\"revision\":%" PRIu64
	    ",\"archived_revision\":%" PRIu64 ",\"lag_ms\":%" PRId64
	    ",\"spool_bytes\":%" PRIu64,
	    a->journal_source.archive.cluster, a->key ? "true" : "false",
	    apply_executed_revision(a->opts.apply), t->next ? t->next - 1 : 0,
	    a->behind_ms ? tally_clock_mono_ms() - a->behind_ms : 0,
	    a->spool_bytes);
	if (t->has_base) {
		tally_clock_rfc3339(t->base.time_ns, time);
		tally_buf_printf(out,
		    ",\"base_revision\":%" PRIu64 ",\"base_time\":\"%s\"",
		    t->base.revision, time);
	}
	if (failure(a))
		put_text(out, "error", failure(a)->msg.text);
	pthread_mutex_unlock(&a->lock);
}
