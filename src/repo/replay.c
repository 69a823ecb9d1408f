// SPDX-License-Identifier: Apache-2.0
/* Recovery points of an archive: a base and the journal, replayed into a
 * scratch store that holds only entries and tenants.
 *
 * The journal is sorted by key and then merged with the base, so the store is
 * written sequentially and superseded versions cost little. */
#include <config.h>

#include "archive/timeline.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "repo/sorter.h"
#include "backup/io.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "wire/cmd.h"

enum {
	REPLAY_RUN_BYTES = 16 << 20,
	/* Bounds on the dirty pages in memory. */
	REPLAY_TXN_BYTES = 16 << 20,
	REPLAY_TXN_RECORDS = 12000,
	REPLAY_MAP_BYTES = 256 << 20, /* free at the start of a transaction */
	RANGES_SHOWN = 3,
};

/* A scratch store never stages a restore. That database instead maps the hash
 * of each extended chunk to its predecessor's hash and the appended bytes. */
static const enum store_db EXTENSIONS = STORE_STAGE;

static const struct tally_bytes none = {NULL, 0};

struct replay {
	struct recovery_point point;
	struct archive archive;
	struct archive_target target;
	struct backup_progress *progress;
	const char *scratch_dir;
	struct store *store;
	struct store_txn *txn;
	size_t written; /* records in txn */
	struct sorter *sorter;
	uint64_t effects;            /* read from the journal */
	struct tally_buf records[2]; /* the input and output of a patch */
	tally_nsec time_ns; /* the state is known to be current until then */
	bool is_reached;
	bool is_partial; /* more of the current revision follows */
	struct tally_errmsg *msg;
};

/* --- choosing a timeline */

struct choice {
	const struct archive_target *target;
	struct archive_range chosen;
	struct archive_range other; /* of another timeline that also matches */
	struct archive_range shown[RANGES_SHOWN]; /* the newest, as a ring */
	size_t count;
};

static bool range_contains(
    const struct archive_range *r, const struct archive_target *t)
{
	if (t->kind == ARCHIVE_TIME)
		return r->first_ns <= t->time_ns && t->time_ns <= r->last_ns;
	return r->first <= t->revision && t->revision <= r->last;
}

static int choice_on_range(const struct archive_range *r, void *arg)
{
	struct choice *c = arg;

	c->shown[c->count++ % RANGES_SHOWN] = *r;
	if (c->target->kind == ARCHIVE_LATEST) {
		if (r->last_ns >= c->chosen.last_ns)
			c->chosen = *r;
	} else if (range_contains(r, c->target)) {
		if (c->chosen.bases &&
		    strcmp(c->chosen.cluster, r->cluster) != 0)
			c->other = c->chosen;
		c->chosen = *r;
	}
	return 0;
}

static void target_format(const struct archive_target *t, char out[32])
{
	if (t->kind == ARCHIVE_TIME)
		tally_clock_rfc3339(t->time_ns, out);
	else
		(void)snprintf(out, 32, "revision %" PRIu64, t->revision);
}

/* Fail with TALLY_ERANGE and list the newest ranges. */
static int refuse(const struct archive *a, const struct archive_target *target,
    struct tally_errmsg *msg)
{
	struct choice c = {.target = target};
	char what[32], from[32], to[32];
	struct tally_buf text;
	size_t first;
	int err = archive_ranges(a, choice_on_range, &c, msg);

	if (err)
		return err;
	if (!c.count)
		return tally_fail(
		    msg, TALLY_ERANGE, "the archive has no base snapshot yet");
	first = c.count > RANGES_SHOWN ? c.count - RANGES_SHOWN : 0;
	tally_buf_init(&text, sizeof(msg->text));
	for (size_t i = first; i < c.count; i++) {
		const struct archive_range *r = &c.shown[i % RANGES_SHOWN];

		/* Round inwards, so that the printed times are accepted. */
		tally_clock_rfc3339(r->first_ns + NS_PER_MS - 1, from);
		tally_clock_rfc3339(r->last_ns, to);
		tally_buf_printf(&text,
		    "%s%s to %s (revisions %" PRIu64 " to %" PRIu64 ")",
		    i > first ? ", " : "", from, to, r->first, r->last);
	}
	target_format(target, what);
	tally_fail(msg, 0, "%s is outside the archive; available: %.*s%s", what,
	    (int)text.len, (const char *)text.p,
	    first ? ", and older ranges (see `tally archive list`)" : "");
	tally_buf_fini(&text);
	return TALLY_ERANGE;
}

struct census {
	struct archive last;
	size_t count;
};

static int census_on_timeline(const struct archive *timeline, void *arg)
{
	struct census *c = arg;

	c->last = *timeline;
	c->count++;
	return 0;
}

/* Set *out to the timeline that contains target. */
static int choose_timeline(const struct archive *a,
    const struct archive_target *target, struct archive *out,
    struct tally_errmsg *msg)
{
	struct choice c = {.target = target};
	struct census census = {.count = 0};
	char what[32];
	int err = archive_each_timeline(a, census_on_timeline, &census, msg);

	*out = census.last;
	if (err || census.count == 1)
		return err;
	err = archive_ranges(a, choice_on_range, &c, msg);
	if (err || !c.chosen.bases)
		return err ? err : TALLY_ERANGE;
	memcpy(out->cluster, c.chosen.cluster, sizeof(out->cluster));
	if (!c.other.bases)
		return 0;
	target_format(target, what);
	return tally_fail(msg, TALLY_EINVAL,
	    "more than one cluster has archived %s; append /%s or /%s to the "
	    "location",
	    what, c.other.cluster, c.chosen.cluster);
}

static int choose_base(struct replay *p, struct archive_base *out)
{
	const struct archive_target *t = &p->target;
	struct archive_bases bases;
	int err = archive_list_bases(&p->archive, &bases, p->msg);

	if (err)
		return err;
	err = TALLY_ERANGE;
	for (size_t i = 0; i < bases.count; i++) {
		const struct archive_base *b = &bases.items[i];

		if ((t->kind == ARCHIVE_TIME && b->time_ns > t->time_ns) ||
		    (t->kind == ARCHIVE_REVISION && b->revision > t->revision))
			continue;
		*out = *b;
		err = 0;
	}
	free(bases.items);
	return err;
}

/* --- the scratch store */

/* The final size is unknown, so the map grows with the store. */
static int replay_begin(struct replay *p)
{
	const uint64_t needed = store_used_bytes(p->store) + REPLAY_MAP_BYTES;
	int err = needed > store_map_bytes(p->store)
		      ? store_grow_map(p->store, 2 * needed)
		      : 0;

	return err ? err : store_begin_write(p->store, &p->txn);
}

static int replay_commit(struct replay *p)
{
	int err = backup_progress_check_space(
	    p->progress, p->scratch_dir, store_dirty_bytes(p->txn));

	if (err)
		return err;
	err = store_commit(p->txn);
	p->txn = NULL;
	p->written = 0;
	return err;
}

/* Finish the writing of a record, whose result is err. */
static int replay_wrote(struct replay *p, int err)
{
	if (err || (++p->written < REPLAY_TXN_RECORDS &&
		       store_dirty_bytes(p->txn) < REPLAY_TXN_BYTES))
		return err;
	if (backup_progress_cancelled(p->progress))
		return TALLY_EINTR;
	err = replay_commit(p);
	return err ? err : replay_begin(p);
}

static void replay_set_counters(
    struct replay *p, const struct journal_revision *r)
{
	struct store_state *st = store_state(p->txn);

	st->revision = r->revision;
	st->clock_ns = r->clock_ns;
	st->next_ino = r->next_ino;
	st->next_tenant = r->next_tenant;
}

static int replay_failed(struct replay *p, int err)
{
	return err ? tally_fail(p->msg, err, "cannot replay the archive: %s",
			 tally_err_text(err))
		   : 0;
}

/* --- merging the base with the sorted journal */

/* Store the final version of the key of `of`, whose record in the base is
 * value, or none. */
static int merge_key(
    struct replay *p, struct journal_effect of, struct tally_bytes value)
{
	struct store_state *st = store_state(p->txn);
	const struct journal_effect *e;
	int err = 0;

	for (size_t i = 0;
	     !err && (e = sorter_peek(p->sorter)) && !sorter_compare(e, &of);
	     i ^= 1) {
		if (e->kind == JOURNAL_PATCH) {
			err = journal_patch(e, value, &p->records[i]);
			value = tally_buf_bytes(&p->records[i]);
		} else {
			value = e->kind == JOURNAL_PUT ? e->data : none;
		}
		if (!err)
			err = sorter_pop(p->sorter);
	}
	if (err || !value.p)
		return err;
	if (of.db == STORE_ENTRY) {
		st->entries++;
		st->bytes += of.key.len + value.len;
	}
	if (p->progress)
		backup_progress_set(&p->progress->entries_done, st->entries);
	return replay_wrote(p, store_append(p->txn, of.db, of.key, value));
}

/* Store the keys that are only in the journal and precede limit, or all. */
static int merge_new_keys(struct replay *p, const struct journal_effect *limit)
{
	const struct journal_effect *e;
	int err = 0;

	while (!err && (e = sorter_peek(p->sorter)) &&
	       (!limit || sorter_compare(e, limit) < 0))
		err = merge_key(p, *e, none);
	return err;
}

static int merge_base_part(const struct journal_revision *r, void *arg)
{
	struct tally_reader effects = r->effects;
	struct replay *p = arg;
	int err = 0;

	if (r->revision == store_state(p->txn)->revision)
		replay_set_counters(p, r);
	while (!err && effects.left) {
		struct journal_effect e;

		err = journal_next_effect(&effects, &e);
		if (err || e.kind == JOURNAL_CHUNK)
			continue;
		err = e.kind == JOURNAL_PUT ? merge_new_keys(p, &e)
					    : TALLY_ECORRUPT;
		if (!err)
			err = merge_key(p, e, e.data);
	}
	return replay_failed(p, err);
}

static int merge(struct replay *p, const struct archive_base *base)
{
	struct archive_visitor v = {.on_revision = merge_base_part, .arg = p};
	int err = replay_failed(p, sorter_finish(p->sorter));

	if (!err)
		err = archive_walk_base(&p->archive, base, &v, p->msg);
	return err ? err : replay_failed(p, merge_new_keys(p, NULL));
}

/* --- reading the journal */

static int replay_extension(struct replay *p, const struct journal_effect *e)
{
	struct tally_buf *record = &p->records[0];

	if (!e->data.len)
		return TALLY_ECORRUPT;
	tally_buf_reset(record);
	tally_buf_put(record, e->head.p, e->head.len);
	tally_buf_put(record, e->data.p, e->data.len);
	return record->err
		   ? record->err
		   : replay_wrote(p, store_put(p->txn, EXTENSIONS, e->key,
					 tally_buf_bytes(record), none));
}

static int replay_apply(struct replay *p, const struct journal_revision *r)
{
	struct tally_reader in = r->effects;
	int err = backup_progress_cancelled(p->progress) ? TALLY_EINTR : 0;

	replay_set_counters(p, r);
	if (p->progress)
		backup_progress_set(&p->progress->entries_done, p->effects);
	for (; !err && in.left; p->effects++) {
		const uint8_t *start = in.p;
		struct journal_effect e;

		err = journal_next_effect(&in, &e);
		if (!err && e.kind == JOURNAL_EXTEND)
			err = replay_extension(p, &e);
		else if (!err && e.kind != JOURNAL_CHUNK)
			err = sorter_add(p->sorter, &e,
			    tally_bytes(start, (size_t)(in.p - start)));
	}
	return err ? tally_fail(p->msg, err,
			 "cannot replay revision %" PRIu64 ": %s", r->revision,
			 tally_err_text(err))
		   : 0;
}

static bool replay_is_at_revision(struct replay *p)
{
	return p->target.kind == ARCHIVE_REVISION &&
	       p->target.revision == store_state(p->txn)->revision;
}

static int replay_part(struct replay *p, const struct journal_revision *r)
{
	int err = replay_apply(p, r);

	p->is_partial = r->is_partial;
	return !err && !p->is_partial && replay_is_at_revision(p) ? ARCHIVE_STOP
								  : err;
}

static int replay_on_revision(const struct journal_revision *r, void *arg)
{
	struct replay *p = arg;

	if (p->is_partial)
		return replay_part(p, r);
	if (r->revision <= store_state(p->txn)->revision)
		return 0; /* included in the base */
	if (p->target.kind == ARCHIVE_TIME && r->time_ns > p->target.time_ns) {
		p->is_reached = true;
		return ARCHIVE_STOP;
	}
	if (r->revision != store_state(p->txn)->revision + 1)
		return tally_fail(p->msg, TALLY_ECORRUPT,
		    "the journal does not continue after the base");
	if (r->time_ns > p->time_ns)
		p->time_ns = r->time_ns;
	return replay_part(p, r);
}

static int replay_on_gap(const struct archive_header *gap, void *arg)
{
	struct replay *p = arg;

	return gap->last > store_state(p->txn)->revision ? ARCHIVE_STOP : 0;
}

/* The replay has ended; return whether it has reached the target. */
static bool replay_is_reached(
    struct replay *p, const struct archive_header *mark)
{
	const struct archive_target *t = &p->target;

	if (t->kind != ARCHIVE_TIME)
		return t->kind == ARCHIVE_LATEST || replay_is_at_revision(p);
	return p->is_reached || t->time_ns <= p->time_ns ||
	       (mark->last == store_state(p->txn)->revision &&
		   t->time_ns <= mark->time_ns);
}

static int replay_run(struct replay *p, const struct archive_base *base)
{
	struct archive_visitor journal = {
	    replay_on_revision, replay_on_gap, p, 0};
	struct archive_header mark;
	int err = archive_get_mark(&p->archive, &mark, p->msg);

	p->time_ns = base->time_ns;
	store_state(p->txn)->revision = base->revision;
	if (!err && !replay_is_at_revision(p))
		err = archive_walk(&p->archive, base->resume, &journal, p->msg);
	if (err < 0)
		return err;
	if (!replay_is_reached(p, &mark))
		return TALLY_ERANGE;
	err = merge(p, base);
	if (err)
		return err;
	p->point.state = *store_state(p->txn);
	p->point.store = p->store;
	err = replay_commit(p);
	if (!err)
		err = store_begin_read(p->store, &p->txn);
	return err ? tally_fail(p->msg, err,
			 "cannot write the scratch store: %s",
			 tally_err_text(err))
		   : 0;
}

static int on_ancestry(struct tally_bytes raw, void *arg)
{
	store_ancestry_decode(raw, arg);
	return 0;
}

/* The ancestors of a timeline are unknown if the location is its directory. */
static int replay_get_ancestry(struct replay *p, const struct archive_base *b)
{
	const struct archive *a = &p->archive;
	struct store_ancestry *ancestry = &p->point.ancestry;
	struct archive_header h;
	int err = *a->cluster ? archive_get(a, archive_cluster_name(a).s,
				    ARCHIVE_CLUSTER, NULL, on_ancestry,
				    ancestry, p->msg)
			      : 0;

	if (!err || err == TALLY_ENOTFOUND)
		err = archive_get(a, archive_base_name(a, b).s, ARCHIVE_BASE,
		    &h, NULL, NULL, p->msg);
	if (!err)
		store_ancestry_add(
		    ancestry, h.cluster, p->point.state.revision);
	return err;
}

/* Unlink the store at once, so that a crash leaves nothing behind. */
static int replay_open_store(struct replay *p)
{
	const char *scratch_dir = p->scratch_dir;
	const struct store_opts opts = {
	    .map_bytes = REPLAY_MAP_BYTES, .create = true, .nosync = true};
	char *dir = tally_format("%s/.tally-replay-XXXXXX", scratch_dir);
	int err;

	if (mkdtemp(dir)) {
		err = store_open(dir, &opts, &p->store, p->msg);
		(void)tally_file_remove_tree(NULL, dir, NULL);
	} else {
		err = tally_fail_errno(
		    p->msg, "create a scratch directory in", scratch_dir);
	}
	free(dir);
	if (!err && (err = replay_begin(p)))
		tally_fail(p->msg, err, "cannot write in %s: %s", scratch_dir,
		    tally_err_text(err));
	return err;
}

/* --- the recovery point */

static int point_scan(struct recovery_point *point, recovery_record_fn fn,
    void *arg, struct tally_errmsg *msg)
{
	return recovery_scan_store(((struct replay *)point)->txn, fn, arg, msg);
}

/* Replace the hash in root with that of its first ancestor that is stored
 * whole. Put the bytes appended since then at the end of buf (BLOB_CHUNK
 * bytes), from the offset *out_start. */
static int collect_extensions(struct replay *p, uint8_t root[BLOB_HASH_LEN],
    uint8_t *buf, size_t *out_start)
{
	struct tally_bytes record;
	int err;

	*out_start = BLOB_CHUNK;
	while (!(err = store_get(p->txn, EXTENSIONS,
		     tally_bytes(root, BLOB_HASH_LEN), &record))) {
		const size_t len = record.len - BLOB_HASH_LEN;

		if (len > *out_start)
			return TALLY_ECORRUPT;
		*out_start -= len;
		memcpy(buf + *out_start, record.p + BLOB_HASH_LEN, len);
		memcpy(root, record.p, BLOB_HASH_LEN);
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int point_get_chunk(struct recovery_point *point, const uint8_t *hash,
    uint8_t *buf, uint32_t *out_len, struct tally_errmsg *msg)
{
	struct replay *p = (struct replay *)point;
	uint8_t root[BLOB_HASH_LEN], *appended;
	size_t start, len;
	int err;

	memcpy(root, hash, sizeof(root));
	err = collect_extensions(p, root, buf, &start);
	if (err)
		return tally_fail(msg, err, "cannot rebuild a blob chunk: %s",
		    tally_err_text(err));
	len = BLOB_CHUNK - start;
	appended = (uint8_t *)tally_memdup(buf + start, len);
	err = archive_get_chunk(&p->archive, root, buf, out_len, msg);
	if (!err && len) {
		if (*out_len <= start) {
			memcpy(buf + *out_len, appended, len);
			*out_len += (uint32_t)len;
		}
		chunk_hash(tally_bytes(buf, *out_len), root);
		if (memcmp(root, hash, sizeof(root)) != 0)
			err = tally_fail(msg, TALLY_ECORRUPT,
			    "the archived appends to a blob do not match its "
			    "hash");
	}
	free(appended);
	return err;
}

static void point_close(struct recovery_point *point)
{
	struct replay *p = (struct replay *)point;

	store_abort(p->txn);
	store_close(p->store);
	free(p);
}

int archive_point_open(const struct archive *a,
    const struct archive_target *target, const char *scratch_dir,
    struct backup_progress *progress, struct recovery_point **out,
    struct tally_errmsg *msg)
{
	struct replay *p = tally_new(struct replay);
	struct archive_base base = {0};
	int err;

	*p = (struct replay){.point = {.name = "archive",
				 .scan = point_scan,
				 .get_chunk = point_get_chunk,
				 .close = point_close},
	    .target = *target,
	    .progress = progress,
	    .scratch_dir = scratch_dir,
	    .msg = msg};
	p->sorter = sorter_new(scratch_dir, REPLAY_RUN_BYTES, progress);
	for (int i = 0; i < 2; i++)
		tally_buf_init(
		    &p->records[i], BLOB_HASH_LEN + CMD_RESULT_DATA_MAX);
	err = choose_timeline(a, target, &p->archive, msg);
	if (!err)
		err = choose_base(p, &base);
	if (!err)
		err = replay_open_store(p);
	if (!err)
		err = replay_run(p, &base);
	if (!err)
		err = replay_get_ancestry(p, &base);
	sorter_free(p->sorter);
	for (int i = 0; i < 2; i++)
		tally_buf_fini(&p->records[i]);
	if (err == TALLY_EFULL)
		tally_fail(msg, err,
		    "%s has no room for the temporary files of the replay; "
		    "free some space there",
		    scratch_dir);
	if (err) {
		point_close(&p->point);
		return err == TALLY_ERANGE ? refuse(a, target, msg) : err;
	}
	*out = &p->point;
	return 0;
}
