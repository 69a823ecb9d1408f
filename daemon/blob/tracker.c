// SPDX-License-Identifier: Apache-2.0
/* The thread that counts missing chunks and names lost blobs; see tracker.h. */
#include <config.h>

#include "daemon/blob/tracker.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/json_writer.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/blob/blob_priv.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "fsm/history/history.h"
#include "fsm/query.h"

enum {
	TICK_MS = 500,
	FIRST_TICK_MS = 50, /* for the first CURRENT_MS */
	CURRENT_MS = 6000,  /* age up to which a count is current */
	AUDIT_MS = 5000,    /* between the starts of audit passes, at least */
	BUCKET_AUDIT_MS = 600000,
	RETRY_MS = 5000,
	BUCKET_RETRY_MS = 60000, /* for a lost chunk; each attempt lists */
	/* Pauses after a listing, as multiples of its duration. */
	PAUSE_AFTER_GAP = 4, /* the feed does not show the changes */
	PAUSE_AFTER_CHANGE = 10,
	PAUSE_OTHERWISE = 200, /* staged records are not in the feed */
	NAMES_MAX = 1000,
	NAMES_LOGGED_MAX = 20,
};

/* A chunk that needs work. */
struct wanted {
	uint8_t hash[BLOB_HASH_LEN];
	tally_msec due_ms;   /* from when it counts; 0 = at once */
	tally_msec retry_ms; /* when tracker_take returns it again */
	enum tracker_state state;
	bool is_bad;
	bool is_used; /* known to be referenced */
};

struct chunk_tracker {
	struct blob *blob;

	pthread_mutex_t lock;  /* protects the members up to the next comment */
	struct wanted *wanted; /* sorted */
	size_t nwanted;
	tally_msec current_until_ms;
	bool is_foreign; /* the directory is another cluster's */
	bool wants_recount;
	struct tally_buf names; /* of lost blobs, as a JSON array */
	uint64_t lost_blobs;
	uint64_t lost_past; /* chunks that only the history retains */

	/* Tracker thread only. */
	struct tally_buf all; /* sorted hashes of the last listing of blobs */
	struct tally_buf retained; /* likewise, of the history */
	bool has_list;
	bool has_changed;  /* a blob, since that listing */
	uint64_t index;    /* of the last listing of both */
	uint64_t revision; /* up to which the chunks have been looked up */
	tally_msec listed_ms, list_duration_ms;
	tally_msec retained_ms, retained_duration_ms;
	size_t audited; /* position in all, followed by retained */
	tally_msec audit_ms;
	enum blob_directory_state directory;
	dev_t device;
	ino_t inode;
	uint64_t named; /* lost chunks when the blobs were named */
	char *bad_path;
	struct tally_buf saved; /* the contents of that file */
};

static size_t count_of(const struct tally_buf *hashes)
{
	return hashes->len / BLOB_HASH_LEN;
}

static bool is_listed(const struct chunk_tracker *c, const uint8_t *hash)
{
	return blob_is_among(&c->all, hash) ||
	       blob_is_among(&c->retained, hash);
}

/* --- the wanted chunks; the static functions need the lock */

static int wanted_cmp(const void *a, const void *b)
{
	return memcmp(a, b, BLOB_HASH_LEN);
}

static struct wanted *wanted_find(struct chunk_tracker *c, const uint8_t *hash)
{
	return c->nwanted ? bsearch(hash, c->wanted, c->nwanted,
				sizeof(*c->wanted), wanted_cmp)
			  : NULL;
}

/* Add n sorted hashes as copies of like, or update their entries. */
static void wanted_add(struct chunk_tracker *c, const uint8_t *hashes, size_t n,
    struct wanted like)
{
	struct wanted *merged;
	size_t old = 0, len = 0;

	if (n == 0)
		return;
	merged = tally_alloc((c->nwanted + n) * sizeof(*merged));
	for (const uint8_t *h = hashes; n--; h += BLOB_HASH_LEN) {
		struct wanted *w;

		while (old < c->nwanted && wanted_cmp(&c->wanted[old], h) <= 0)
			merged[len++] = c->wanted[old++];
		if (!len || wanted_cmp(&merged[len - 1], h) != 0)
			merged[len++].state = TRACKER_STORED;
		w = &merged[len - 1];
		if (w->state == TRACKER_STORED) {
			*w = like;
			memcpy(w->hash, h, BLOB_HASH_LEN);
		}
		w->is_bad |= like.is_bad;
		w->is_used |= like.is_used;
		if (like.state == TRACKER_UNCHECKED) /* it was uploaded again */
			w->retry_ms = 0;
	}
	while (old < c->nwanted)
		merged[len++] = c->wanted[old++];
	free(c->wanted);
	c->wanted = merged;
	c->nwanted = len;
}

/* Drop the stored chunks and, after a listing, the unreferenced ones. An old
 * state is no reason to forget that a chunk is bad. */
static void wanted_trim(struct chunk_tracker *c, bool has_listed)
{
	const bool is_old = tally_clock_mono_ms() >= c->current_until_ms;
	size_t left = 0;

	for (size_t i = 0; i < c->nwanted; i++) {
		struct wanted w = c->wanted[i];

		if (has_listed || !w.is_used)
			w.is_used = is_listed(c, w.hash);
		if (w.state == TRACKER_STORED)
			continue;
		if (w.is_used || !has_listed || (w.is_bad && is_old))
			c->wanted[left++] = w;
	}
	c->nwanted = left;
}

bool tracker_take(struct chunk_tracker *c, struct tally_buf *out)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	bool is_all;

	tally_buf_reset(out);
	pthread_mutex_lock(&c->lock);
	is_all = now_ms < c->current_until_ms;
	for (size_t i = 0; i < c->nwanted; i++) {
		struct wanted *w = &c->wanted[i];

		if (w->state == TRACKER_STORED || !w->is_used)
			continue;
		if (now_ms < w->retry_ms || c->is_foreign) {
			is_all = false;
			continue;
		}
		w->retry_ms = now_ms + RETRY_MS;
		tally_buf_put(out, w->hash, BLOB_HASH_LEN);
	}
	pthread_mutex_unlock(&c->lock);
	return is_all && !out->err;
}

void tracker_mark(struct chunk_tracker *c, const uint8_t hash[BLOB_HASH_LEN],
    enum tracker_state state)
{
	struct wanted *w;

	pthread_mutex_lock(&c->lock);
	w = wanted_find(c, hash);
	/* The bucket's listing says nothing about the other members. */
	if (w && w->state == TRACKER_LOST && state == TRACKER_MISSING &&
	    c->blob->offload)
		state = TRACKER_LOST;
	if (w && w->state != TRACKER_STORED) {
		w->state = state;
		if (state == TRACKER_LOST && c->blob->offload)
			w->retry_ms = tally_clock_mono_ms() + BUCKET_RETRY_MS;
	}
	pthread_mutex_unlock(&c->lock);
}

void tracker_mark_bad(
    struct chunk_tracker *c, const uint8_t hash[BLOB_HASH_LEN])
{
	pthread_mutex_lock(&c->lock);
	wanted_add(c, hash, 1,
	    (struct wanted){.state = TRACKER_MISSING,
		.due_ms = tally_clock_mono_ms() + TRACKER_TRANSIT_MS,
		.is_bad = true});
	pthread_mutex_unlock(&c->lock);
}

bool tracker_is_bad(struct chunk_tracker *c, const uint8_t hash[BLOB_HASH_LEN])
{
	const struct wanted *w;
	bool is_bad;

	pthread_mutex_lock(&c->lock);
	w = wanted_find(c, hash);
	is_bad =
	    c->is_foreign || (w && w->is_bad && w->state != TRACKER_STORED);
	pthread_mutex_unlock(&c->lock);
	return is_bad;
}

bool tracker_has(struct chunk_tracker *c, const uint8_t hash[BLOB_HASH_LEN])
{
	return chunk_touch(c->blob->chunks, hash) && !tracker_is_bad(c, hash);
}

bool tracker_is_current(struct chunk_tracker *c)
{
	bool is_current;

	pthread_mutex_lock(&c->lock);
	is_current = tally_clock_mono_ms() < c->current_until_ms;
	pthread_mutex_unlock(&c->lock);
	return is_current;
}

bool tracker_wants_recount(struct chunk_tracker *c)
{
	bool wants;

	pthread_mutex_lock(&c->lock);
	wants = c->wants_recount;
	c->wants_recount = false;
	pthread_mutex_unlock(&c->lock);
	return wants;
}

/* --- the file of bad chunks */

/* Any content is harmless, because each chunk is verified again. */
static void bad_load(struct chunk_tracker *c)
{
	if (tally_file_get(c->bad_path, &c->saved, NULL))
		tally_buf_reset(&c->saved);
	blob_sort(&c->saved);
	wanted_add(c, c->saved.p, count_of(&c->saved),
	    (struct wanted){.state = TRACKER_MISSING, .is_bad = true});
}

/* The next tick repeats a failed write. */
static void bad_save(struct chunk_tracker *c)
{
	struct tally_buf bad = tally_buf(BLOB_USED_MAX);
	int err;

	pthread_mutex_lock(&c->lock);
	for (size_t i = 0; i < c->nwanted; i++)
		if (c->wanted[i].is_bad && c->wanted[i].state != TRACKER_STORED)
			tally_buf_put(&bad, c->wanted[i].hash, BLOB_HASH_LEN);
	pthread_mutex_unlock(&c->lock);
	err = bad.err;
	if (!err && !tally_bytes_eq(
			tally_buf_bytes(&bad), tally_buf_bytes(&c->saved))) {
		if (bad.len)
			err = tally_file_put(c->blob->opts.directory.data_dir,
			    TRACKER_BAD_FILE, tally_buf_bytes(&bad));
		else
			(void)unlink(c->bad_path);
	}
	tally_buf_fini(err ? &bad : &c->saved);
	if (!err)
		c->saved = bad;
}

/* --- referenced chunks */

/* What one tick has read from the store. */
struct scan {
	struct chunk_tracker *tracker;
	struct store_txn *txn;
	struct tally_buf fresh; /* hashes to look up */
	bool has_listed;
};

/* A directory rename invalidates the paths of earlier changes below it, so
 * request a listing with TALLY_ERANGE. */
static int on_change(const struct fsm_change *c, void *arg)
{
	struct scan *s = arg;
	struct query_scope scope = {
	    .space = TALLY_SPACE_BLOBS, .tenant = c->tenant};
	bool is_moved = c->kind == FSM_CHANGE_RENAME;
	struct entry e;
	int err;

	if (c->space != TALLY_SPACE_BLOBS)
		return 0;
	s->tracker->has_changed = true;
	if (c->kind != FSM_CHANGE_SET && !is_moved)
		return 0;
	err = query_entry(s->txn, &scope, c->path, &e);
	if (is_moved &&
	    (err == TALLY_ENOTFOUND || (!err && e.kind == TALLY_KIND_DIR)))
		return TALLY_ERANGE;
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return blob_list_entry(&e, &s->fresh);
}

static bool has_paused(const struct chunk_tracker *c, int factor)
{
	return tally_clock_mono_ms() - c->listed_ms >=
	       factor * c->list_duration_ms;
}

/* Replace *old, one of the two listings, with the result of list. With
 * finds_fresh, the chunks that neither of them had are fresh. */
static int scan_replace(struct scan *s, struct tally_buf *old,
    int (*list)(struct store_txn *t, struct tally_buf *out), bool finds_fresh)
{
	struct tally_buf new = tally_buf(BLOB_USED_MAX);
	int err;

	err = list(s->txn, &new);
	if (!err)
		blob_sort(&new);
	for (size_t at = 0; !err && finds_fresh && at < new.len;
	     at += BLOB_HASH_LEN)
		if (!is_listed(s->tracker, new.p + at))
			tally_buf_put(&s->fresh, new.p + at, BLOB_HASH_LEN);
	err = err ? err : s->fresh.err;
	tally_buf_fini(err ? &new : old);
	if (!err)
		*old = new;
	return err;
}

/* Return whether the fate of a wanted chunk depends on the history. */
static bool wants_past(struct chunk_tracker *c)
{
	bool wants = false;

	pthread_mutex_lock(&c->lock);
	for (size_t i = 0; !wants && i < c->nwanted; i++)
		wants = c->wanted[i].state != TRACKER_STORED &&
			!blob_is_among(&c->all, c->wanted[i].hash);
	pthread_mutex_unlock(&c->lock);
	return wants;
}

static bool should_list_history(struct chunk_tracker *c, tally_msec now_ms)
{
	if (!c->has_list || !tracker_is_current(c) || wants_past(c))
		return true;
	/* Nothing waits for it, so it gets only a fraction of the time. */
	return now_ms - c->retained_ms >=
	       PAUSE_OTHERWISE * c->retained_duration_ms;
}

/* Replace the listings. The feed does not show the chunks of a blob that has
 * been replaced since, so the history's new chunks are always fresh. */
static int scan_list(struct chunk_tracker *c, struct scan *s, bool has_gap)
{
	const tally_msec start_ms = tally_clock_mono_ms();
	int err = scan_replace(s, &c->all, blob_list_current, has_gap);
	const tally_msec between_ms = tally_clock_mono_ms();

	if (!err && should_list_history(c, between_ms)) {
		err = scan_replace(s, &c->retained, history_chunks, true);
		c->retained_ms = tally_clock_mono_ms();
		c->retained_duration_ms = c->retained_ms - between_ms;
		c->index = store_state(s->txn)->applied_index;
	}
	c->listed_ms = tally_clock_mono_ms();
	c->list_duration_ms = c->listed_ms - start_ms;
	if (err) { /* the fresh chunks will not be looked up */
		c->all.len = c->retained.len = 0;
		c->has_list = false;
		return err;
	}
	c->has_changed = false;
	c->has_list = s->has_listed = true;
	return 0;
}

/* Fails with TALLY_ERANGE if a listing is needed, but not due yet. */
static int scan_store(struct chunk_tracker *c, struct scan *s)
{
	const struct store_state *st;
	uint64_t oldest;
	int err = store_begin_read(c->blob->opts.store, &s->txn);

	if (err)
		return err;
	st = store_state(s->txn);
	if (!c->has_list)
		err = TALLY_ERANGE;
	else if (st->revision != c->revision)
		err = query_changes(s->txn, c->revision, &oldest, on_change, s);
	if (err == TALLY_ERANGE && has_paused(c, PAUSE_AFTER_GAP))
		err = scan_list(c, s, true);
	else if (!err && st->applied_index != c->index &&
		 has_paused(
		     c, c->has_changed ? PAUSE_AFTER_CHANGE : PAUSE_OTHERWISE))
		err = scan_list(c, s, false);
	if (!err)
		c->revision = st->revision;
	store_abort(s->txn);
	return err;
}

/* --- lookups */

/* Unlike tracker_has, this lets the grace period of the history's
 * chunks end. */
static bool is_stored(struct chunk_tracker *c, const uint8_t *hash)
{
	return chunk_exists(c->blob->chunks, hash) && !tracker_is_bad(c, hash);
}

/* Look up n sorted, referenced chunks. */
static void look_up(
    struct chunk_tracker *c, const uint8_t *hashes, size_t n, tally_msec due_ms)
{
	const bool is_local = !c->blob->offload;
	struct tally_buf absent = tally_buf(SIZE_MAX);

	for (const uint8_t *h = hashes; n--; h += BLOB_HASH_LEN) {
		if (is_local && is_stored(c, h))
			tracker_mark(c, h, TRACKER_STORED);
		else
			tally_buf_put(&absent, h, BLOB_HASH_LEN);
	}
	if (absent.err)
		tally_die(
		    "cannot count the missing chunks", "blobs", absent.err);
	pthread_mutex_lock(&c->lock);
	wanted_add(c, absent.p, count_of(&absent),
	    (struct wanted){
		.state = is_local ? TRACKER_MISSING : TRACKER_UNCHECKED,
		.due_ms = due_ms,
		.is_used = true});
	pthread_mutex_unlock(&c->lock);
	tally_buf_fini(&absent);
}

/* A chunk may have arrived between its lookup and its entry in c->wanted. */
static void look_up_in_transit(struct chunk_tracker *c, tally_msec now_ms)
{
	struct tally_buf hashes = tally_buf(TRACKER_AUDIT_STEP * BLOB_HASH_LEN);

	pthread_mutex_lock(&c->lock);
	for (size_t i = 0; i < c->nwanted; i++)
		if (now_ms < c->wanted[i].due_ms + TICK_MS)
			tally_buf_put(
			    &hashes, c->wanted[i].hash, BLOB_HASH_LEN);
	pthread_mutex_unlock(&c->lock);
	for (size_t at = 0; at < hashes.len; at += BLOB_HASH_LEN)
		if (is_stored(c, hashes.p + at))
			tracker_mark(c, hashes.p + at, TRACKER_STORED);
	tally_buf_fini(&hashes);
}

void tracker_check(struct chunk_tracker *c, const uint8_t *hashes, size_t n)
{
	pthread_mutex_lock(&c->lock);
	wanted_add(c, hashes, n,
	    (struct wanted){.state = TRACKER_UNCHECKED,
		.due_ms = tally_clock_mono_ms() + TRACKER_TRANSIT_MS});
	pthread_mutex_unlock(&c->lock);
}

/* Listing a bucket has a price, so the collector's listing is its audit. */
static void audit(struct chunk_tracker *c, tally_msec now_ms)
{
	struct blob *b = c->blob;
	const size_t current = count_of(&c->all);
	const struct tally_buf *list;
	size_t at, n;

	if (c->audited >= current + count_of(&c->retained)) {
		if (now_ms - c->audit_ms <
		    (b->offload ? BUCKET_AUDIT_MS : AUDIT_MS))
			return;
		c->audit_ms = now_ms;
		c->audited = 0;
		pthread_mutex_lock(&c->lock);
		c->wants_recount = true;
		pthread_mutex_unlock(&c->lock);
	}
	list = c->audited < current ? &c->all : &c->retained;
	at = c->audited - (c->audited < current ? 0 : current);
	n = count_of(list) - at;
	if (!b->offload)
		n = MIN(n, TRACKER_AUDIT_STEP);
	if (n && !b->offload)
		look_up(c, list->p + at * BLOB_HASH_LEN, n,
		    now_ms + TRACKER_TRANSIT_MS);
	c->audited += n;
}

/* Return true if the path now leads to another directory, or it has become or
 * ceased to be another cluster's. */
static bool watch_directory(struct chunk_tracker *c)
{
	const struct blob_directory *d = &c->blob->opts.directory;
	const enum blob_directory_state state = blob_directory_watch(d);
	struct stat st = {0};
	bool has_changed;

	(void)stat(d->path, &st);
	has_changed = (state == BLOB_DIRECTORY_FOREIGN) !=
			  (c->directory == BLOB_DIRECTORY_FOREIGN) ||
		      st.st_dev != c->device || st.st_ino != c->inode;
	c->blob->directory = c->directory = state;
	c->device = st.st_dev;
	c->inode = st.st_ino;
	pthread_mutex_lock(&c->lock);
	c->is_foreign = state == BLOB_DIRECTORY_FOREIGN && !c->blob->offload;
	c->wants_recount |= has_changed;
	pthread_mutex_unlock(&c->lock);
	return has_changed;
}

/* --- lost blobs */

struct naming {
	struct store_txn *txn;
	const struct tally_buf *lost; /* sorted hashes */
	struct tally_bytes tenant;
	bool is_logged;
	uint64_t blobs;
	struct tally_buf json;
	struct json_writer writer;
};

static int on_blob(struct tally_bytes path, const struct entry *e, void *arg)
{
	struct naming *n = arg;
	struct blob_list l;
	uint32_t lost = 0;

	if (!e->is_blob || blob_list_decode(e->value, &l))
		return 0;
	for (size_t i = 0; i < l.n; i++)
		lost += blob_is_among(n->lost, l.hashes + i * BLOB_HASH_LEN);
	if (!lost || ++n->blobs > NAMES_MAX)
		return 0;
	json_object(&n->writer, NULL);
	json_bytes(&n->writer, "tenant", n->tenant);
	json_bytes(&n->writer, "key", path);
	json_u64(&n->writer, "size", l.size);
	json_u64(&n->writer, "lost_chunks", lost);
	json_end(&n->writer);
	if (n->is_logged && n->blobs <= NAMES_LOGGED_MAX)
		tally_log(TALLY_LOG_ERROR,
		    "no reachable member has all chunks of a blob",
		    F_BYTES("tenant", n->tenant), F_BYTES("key", path),
		    F_U64("lost_chunks", lost), F_END);
	return n->json.err;
}

static int on_tenant(
    struct tally_bytes tenant, const struct query_holdings *h, void *arg)
{
	const struct tally_bytes none = tally_bytes("", 0);
	struct naming *n = arg;
	struct query_scope scope;
	int err;

	(void)h;
	n->tenant = tenant;
	if (query_scope(n->txn, TALLY_SPACE_BLOBS, tenant, &scope))
		return 0; /* an internal tenant */
	err = query_prefix(n->txn, &scope, none, none, on_blob, n);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static void name_blobs(struct chunk_tracker *c, const struct tally_buf *lost)
{
	struct naming n = {
	    .lost = lost, .is_logged = count_of(lost) > c->named};
	int err = 0;

	tally_buf_init(&n.json, SIZE_MAX);
	json_init(&n.writer, &n.json);
	json_array(&n.writer, NULL);
	if (lost->len)
		err = store_begin_read(c->blob->opts.store, &n.txn);
	if (lost->len && !err) {
		err = query_holdings(n.txn, on_tenant, &n);
		store_abort(n.txn);
	}
	if (err || json_finish(&n.writer)) {
		tally_buf_fini(&n.json);
		return;
	}
	c->named = count_of(lost);
	pthread_mutex_lock(&c->lock);
	tally_buf_fini(&c->names);
	c->names = n.json;
	c->lost_blobs = n.blobs;
	pthread_mutex_unlock(&c->lock);
}

int blob_put_lost(struct blob *b, struct json_writer *out)
{
	struct chunk_tracker *c = b->tracker;
	uint64_t total;

	pthread_mutex_lock(&c->lock);
	total = c->lost_blobs;
	json_array(out, "blobs");
	json_splice(out, tally_buf_bytes(&c->names));
	json_end(out);
	json_u64(out, "total", total);
	json_u64(out, "history_chunks", c->lost_past);
	pthread_mutex_unlock(&c->lock);
	return total || tracker_is_current(c) ? 0 : TALLY_EAGAIN;
}

/* --- the report */

/* Also append the lost chunks to lost. */
static struct coverage_report count(
    struct chunk_tracker *c, bool has_listed, struct tally_buf *lost)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	struct coverage_report r = {.is_current = true};
	const uint64_t was_past = c->lost_past;
	uint64_t absent = 0;

	pthread_mutex_lock(&c->lock);
	wanted_trim(c, has_listed);
	c->lost_past = 0;
	for (size_t i = 0; i < c->nwanted; i++) {
		const struct wanted *w = &c->wanted[i];

		if (w->state == TRACKER_LOST &&
		    !blob_is_among(&c->all, w->hash) &&
		    blob_is_among(&c->retained, w->hash)) {
			c->lost_past++;
			continue;
		}
		absent += w->is_used;
		if (!w->is_used || now_ms < w->due_ms)
			continue;
		if (w->state == TRACKER_UNCHECKED && !w->due_ms)
			r.is_current = false;
		r.missing +=
		    w->state == TRACKER_MISSING || w->state == TRACKER_LOST;
		if (w->state == TRACKER_LOST)
			tally_buf_put(lost, w->hash, BLOB_HASH_LEN);
	}
	pthread_mutex_unlock(&c->lock);
	r.lost = count_of(lost);
	metrics_set(METRIC_BLOB_LOST_HISTORY, c->lost_past);
	if (c->lost_past > was_past)
		tally_log(TALLY_LOG_WARN,
		    "no reachable member has all chunks of some earlier versions of blobs; "
		    "current blobs are not affected",
		    F_U64("lost_chunks", c->lost_past), F_END);
	if (!c->blob->offload)
		metrics_set(METRIC_BLOB_MISSING, absent);
	return r;
}

/* Alarms are visible to clients that may not read the names of blobs. */
static void set_alarms(
    const struct chunk_tracker *c, const struct coverage_report *r)
{
	const uint64_t missing = r->missing - r->lost;

	if (!missing)
		alarm_clear(ALARM_CHUNK_MISSING);
	else if (r->is_current)
		alarm_raise(ALARM_CHUNK_MISSING,
		    "the node lacks %" PRIu64 " blob chunk%s%s", missing,
		    missing == 1 ? "" : "s",
		    c->blob->offload ||
			    chunk_has_space(c->blob->chunks, BLOB_CHUNK)
			? ""
			: ", and the disk for its blobs is full");
	if (!r->lost)
		alarm_clear(ALARM_CHUNK_LOST);
	else
		alarm_raise(ALARM_CHUNK_LOST,
		    "no reachable member has %" PRIu64 " chunk%s of %" PRIu64
		    " blob%s",
		    r->lost, r->lost == 1 ? "" : "s", c->lost_blobs,
		    c->lost_blobs == 1 ? "" : "s");
}

/* Report whether the chunk directory can replace the one that was lost. */
static bool is_refilled(
    const struct chunk_tracker *c, const struct coverage_report *r)
{
	if (!coverage_is_complete(r) || metrics_get(METRIC_BLOB_MISSING))
		return false;
	/* An empty mount point also has every chunk if there are none. */
	return c->all.len || c->blob->offload;
}

/* fresh_ms is as for cluster_fresh_since, for the state that was scanned. */
static void report(
    struct chunk_tracker *c, tally_msec fresh_ms, bool has_listed)
{
	struct blob *b = c->blob;
	/* The time that listings take must not make a large store flap. */
	const tally_msec until_ms =
	    fresh_ms ? fresh_ms + CURRENT_MS +
			   (PAUSE_AFTER_GAP + 2) * c->list_duration_ms
		     : 0;
	struct coverage_report r;
	struct tally_buf lost = tally_buf(SIZE_MAX);

	r = count(c, has_listed, &lost);
	r.is_current = r.is_current && tally_clock_mono_ms() < until_ms;
	if (r.lost != c->named || (r.lost && has_listed))
		name_blobs(c, &lost);
	tally_buf_fini(&lost);
	pthread_mutex_lock(&c->lock);
	c->current_until_ms = until_ms;
	pthread_mutex_unlock(&c->lock);
	set_alarms(c, &r);
	metrics_set(METRIC_BLOB_LOST, c->lost_blobs);
	if (b->opts.cluster)
		cluster_set_chunks(b->opts.cluster, &r, until_ms);
	if (c->directory == BLOB_DIRECTORY_DETACHED && is_refilled(c, &r))
		blob_directory_replace(&b->opts.directory);
}

/* --- the thread */

static tally_msec fresh_since(const struct blob *b)
{
	if (b->opts.cluster)
		return cluster_fresh_since(b->opts.cluster);
	return node_ready(b->opts.node) ? tally_clock_mono_ms() : 0;
}

static void tick(struct chunk_tracker *c)
{
	const tally_msec fresh_ms = fresh_since(c->blob);
	const tally_msec now_ms = tally_clock_mono_ms();
	const bool is_local = !c->blob->offload;
	struct scan s = {.tracker = c};

	if (watch_directory(c) && is_local) {
		look_up(c, c->all.p, count_of(&c->all), 0);
		look_up(c, c->retained.p, count_of(&c->retained), 0);
	}
	tally_buf_init(&s.fresh, BLOB_USED_MAX);
	if (scan_store(c, &s) == 0) {
		blob_sort(&s.fresh);
		look_up(c, s.fresh.p, count_of(&s.fresh),
		    tracker_is_current(c) ? now_ms + TRACKER_TRANSIT_MS : 0);
		audit(c, now_ms);
		if (is_local)
			look_up_in_transit(c, now_ms);
		report(c, fresh_ms, s.has_listed);
	}
	tally_buf_fini(&s.fresh);
	bad_save(c);
	blob_set_usage(c->blob);
}

void *tracker_main(void *tracker)
{
	struct chunk_tracker *c = tracker;
	const tally_msec start_ms = tally_clock_mono_ms();
	bool is_starting;

	c->audit_ms = start_ms;
	c->audited = SIZE_MAX; /* the first scan looks up everything */
	do {
		tick(c);
		is_starting = !tracker_is_current(c) &&
			      tally_clock_mono_ms() - start_ms < CURRENT_MS;
	} while (blob_sleep(c->blob, is_starting ? FIRST_TICK_MS : TICK_MS));
	bad_save(c);
	return NULL;
}

struct chunk_tracker *tracker_new(struct blob *b)
{
	struct chunk_tracker *c = tally_new(struct chunk_tracker);

	c->blob = b;
	(void)pthread_mutex_init(&c->lock, NULL);
	tally_buf_init(&c->names, SIZE_MAX);
	tally_buf_init(&c->all, BLOB_USED_MAX);
	tally_buf_init(&c->retained, BLOB_USED_MAX);
	tally_buf_init(&c->saved, BLOB_USED_MAX);
	c->bad_path =
	    tally_format("%s/" TRACKER_BAD_FILE, b->opts.directory.data_dir);
	bad_load(c);
	return c;
}

void tracker_free(struct chunk_tracker *c)
{
	tally_buf_fini(&c->all);
	tally_buf_fini(&c->retained);
	tally_buf_fini(&c->names);
	(void)pthread_mutex_destroy(&c->lock);
	tally_buf_fini(&c->saved);
	free(c->bad_path);
	free(c->wanted);
	free(c);
}
