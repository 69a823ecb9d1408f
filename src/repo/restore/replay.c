// SPDX-License-Identifier: Apache-2.0
/* Recovery points of an archive: a base and the journal, replayed into a
 * scratch store that holds only entries and tenants.
 *
 * The journal is sorted by key and then merged with the base, so the store is
 * written sequentially and superseded versions cost little.
 *
 * A verification is the same replay. It stores no records, and instead notes
 * the chunks that a restore of each version would request. */
#include <config.h>

#include "repo/restore/resolve.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/file.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "repo/object_priv.h"
#include "repo/snapshot/snapshot.h"
#include "repo/restore/sorter.h"
#include "wire/replication/cmd.h"

enum {
	REPLAY_RUN_BYTES = 16 << 20,
	/* Bounds on the dirty pages in memory. */
	REPLAY_TXN_BYTES = 16 << 20,
	REPLAY_TXN_RECORDS = 12000,
	REPLAY_MAP_BYTES = 256 << 20, /* free at the start of a transaction */
	TIME_REACHED = 1,             /* ends the walk of the journal */
};

/* A scratch store never stages a restore. That database instead maps the hash
 * of each extended chunk to its predecessor's hash and the appended bytes. */
static const enum store_db EXTENSIONS = STORE_STAGE;

static const struct tally_bytes none = {NULL, 0};

struct verification {
	struct timeline *timeline;
	const struct tally_buf *verified; /* a set of struct chunk_ref */
	/* Hashes: of the previous version, of this one, and still to be read.
	 */
	struct tally_buf previous, current, unread;
};

struct replay {
	struct recovery_point point;
	struct repo *repo;
	struct repo_choice choice;
	const struct repo_scratch *scratch; /* during the replay */
	struct store *store;
	struct store_txn *txn;
	size_t written; /* records in txn */
	struct sorter *sorter;
	struct tally_buf records[2];       /* the input and output of a patch */
	struct verification *verification; /* NULL for a restore */
	struct tally_errmsg *msg;
};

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
	int err;

	if (tally_file_free_bytes(p->scratch->dir) <
	    p->scratch->min_free_bytes + store_dirty_bytes(p->txn))
		return TALLY_EFULL;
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
	if (job_is_cancelled(p->repo->opts.progress))
		return TALLY_EINTR;
	err = replay_commit(p);
	return err ? err : replay_begin(p);
}

static int replay_failed(struct replay *p, int err)
{
	return err ? tally_fail(p->msg, err, "cannot replay the archive: %s",
			 tally_err_text(err))
		   : 0;
}

/* --- merging the base with the sorted journal */

/* Note the chunks of a version of a record that have yet to be read. Only the
 * last version is rebuilt from its appends, or a log would take quadratic time.
 * Each earlier append extends a chunk of the version before it. */
static int note_chunks(struct replay *p, const struct journal_effect *of,
    struct tally_bytes value, bool is_last)
{
	struct verification *v = p->verification;
	const struct tally_buf previous = v->current;
	int err = 0;

	v->current = v->previous;
	v->previous = previous;
	tally_buf_reset(&v->current);
	recovery_record_chunks(of->db, of->key, value, &v->current);
	for (size_t at = 0; !err && at < v->current.len; at += BLOB_HASH_LEN) {
		const struct tally_bytes hash = {
		    v->current.p + at, BLOB_HASH_LEN};
		struct tally_bytes appended;
		struct chunk_ref ref;
		bool is_unread = is_last;

		if (!is_last && at < previous.len &&
		    memcmp(previous.p + at, hash.p, hash.len) == 0)
			continue;
		err = store_get(p->txn, EXTENSIONS, hash, &appended);
		if (err == TALLY_ENOTFOUND &&
		    !(err = chunk_ref_init(
			  p->repo, &v->timeline->id, hash.p, &ref, p->msg)))
			is_unread = !chunk_refs_find(v->verified, &ref);
		if (is_unread)
			tally_buf_put(&v->unread, hash.p, hash.len);
	}
	return err ? err : v->current.err;
}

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
		if (p->verification &&
		    (err = note_chunks(p, &of, value, false)))
			break;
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
	if (p->verification)
		return note_chunks(p, &of, value, true);
	if (of.db == STORE_ENTRY) {
		st->entries++;
		st->bytes += of.key.len + value.len;
	}
	job_progress_add(p->repo->opts.progress, 1, 0);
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

static int merge_base_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	const struct journal_effect e = {
	    .kind = JOURNAL_PUT, .db = db, .key = key};
	struct replay *p = arg;
	int err = merge_new_keys(p, &e);

	return replay_failed(p, err ? err : merge_key(p, e, value));
}

static int merge(struct replay *p)
{
	int err = replay_failed(p, sorter_finish(p->sorter));

	if (!err)
		err = snapshot_scan(
		    p->repo, &p->choice.manifest, merge_base_record, p, p->msg);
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
	struct store_state *st = store_state(p->txn);
	struct tally_reader in = r->effects;
	int err = 0;

	st->revision = r->revision;
	st->clock_ns = r->clock_ns;
	st->next_ino = r->next_ino;
	st->next_tenant = r->next_tenant;
	st->voters = r->voters;
	p->point.time_ns = r->time_ns;
	while (!err && in.left) {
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

static int on_revision(const struct journal_revision *r, void *arg)
{
	struct replay *p = arg;

	if (p->choice.stops_at_time && r->time_ns > p->choice.time_ns)
		return TIME_REACHED;
	if (r->revision > p->choice.revision_max)
		return tally_fail(p->msg, TALLY_ERANGE,
		    "at that time, cluster %s was beyond revision %" PRIu64
		    ", at which another was restored from it; to restore that "
		    "state "
		    "nevertheless, name the location and use --cluster",
		    repo_cluster_hex(p->choice.manifest.timeline.cluster).s,
		    p->choice.revision_max);
	if (p->verification)
		job_progress_add(p->repo->opts.progress, !r->is_partial, 0);
	return replay_apply(p, r);
}

static int read_journal(struct replay *p)
{
	const struct store_state *base = &p->choice.manifest.state;
	struct timeline t = {.id = p->choice.manifest.timeline};
	struct store_state *st = store_state(p->txn);
	int err = 0;

	st->revision = base->revision;
	st->clock_ns = base->clock_ns;
	st->next_ino = base->next_ino;
	st->next_tenant = base->next_tenant;
	st->log_format = base->log_format;
	st->voters = base->voters;
	if (base->revision > p->choice.revision_max)
		return on_revision(
		    &(struct journal_revision){.revision = base->revision}, p);
	if (base->revision < p->choice.revision && !p->verification)
		err = timeline_load(p->repo,
		    &(struct catalog){&p->choice.manifest, 1}, &t, p->msg);
	if (!err)
		err = timeline_walk(p->repo,
		    p->verification ? p->verification->timeline : &t,
		    base->revision + 1, p->choice.revision, on_revision, p,
		    p->msg);
	timeline_fini(&t);
	return err == TIME_REACHED ? 0 : err;
}

static int replay_run(struct replay *p)
{
	int err = read_journal(p);

	if (!err)
		err = merge(p);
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

/* Unlink the store at once, so that a crash leaves nothing behind. */
static int replay_open_store(struct replay *p)
{
	const char *scratch_dir = p->scratch->dir;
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
	err = snapshot_get_chunk(
	    p->repo, &p->choice.manifest, root, buf, out_len, msg);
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

static int replay(struct repo *r, const struct repo_choice *choice,
    const struct repo_scratch *scratch, struct verification *verification,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	const struct manifest *base = &choice->manifest;
	struct replay *p = tally_new(struct replay);
	int err;

	*p = (struct replay){.point = {.name = "archive",
				 .time_ns = base->created_ns,
				 .ancestry = base->ancestry,
				 .scan = point_scan,
				 .get_chunk = point_get_chunk,
				 .close = point_close},
	    .repo = r,
	    .choice = *choice,
	    .scratch = scratch,
	    .sorter = sorter_new(
		scratch->dir, REPLAY_RUN_BYTES, scratch->min_free_bytes),
	    .verification = verification,
	    .msg = msg};
	for (int i = 0; i < 2; i++)
		tally_buf_init(
		    &p->records[i], BLOB_HASH_LEN + CMD_RESULT_DATA_MAX);
	if (verification)
		sorter_omit_nothing(p->sorter);
	err = replay_open_store(p);
	if (!err)
		err = replay_run(p);
	sorter_free(p->sorter);
	for (int i = 0; i < 2; i++)
		tally_buf_fini(&p->records[i]);
	if (err == TALLY_EFULL)
		tally_fail(msg, err,
		    "%s has no space for the temporary files of the replay; "
		    "free some space there",
		    scratch->dir);
	if (err) {
		point_close(&p->point);
		return err;
	}
	if (choice->time_ns)
		p->point.time_ns = choice->time_ns;
	store_ancestry_add(&p->point.ancestry, base->timeline.cluster,
	    p->point.state.revision);
	*out = &p->point;
	return 0;
}

int repo_point_open(struct repo *r, const struct repo_choice *choice,
    const struct repo_scratch *scratch, struct recovery_point **out,
    struct tally_errmsg *msg)
{
	int err = choice->manifest.is_base
		      ? replay(r, choice, scratch, NULL, out, msg)
		      : snapshot_point_open(r, &choice->manifest, out, msg);

	if (!err)
		(*out)->warning = choice->warning;
	return err;
}

int replay_verify(struct repo *r, struct timeline *t,
    const struct repo_choice *choice, const struct tally_buf *verified,
    const struct repo_scratch *scratch, struct tally_errmsg *msg)
{
	struct verification v = {.timeline = t, .verified = verified};
	struct recovery_point *p = NULL;
	int err;

	tally_buf_init(&v.previous, SIZE_MAX);
	tally_buf_init(&v.current, SIZE_MAX);
	tally_buf_init(&v.unread, SIZE_MAX);
	err = replay(r, choice, scratch, &v, &p, msg);
	if (!err)
		err = recovery_each_chunk(p, &v.unread, recovery_discard_chunk,
		    NULL, &(struct recovery_result){.chunks = 0}, msg);
	if (err == TALLY_ECORRUPT)
		tally_fail_prefix(msg,
		    "not all of the revisions %" PRIu64 " to %" PRIu64
		    " can be restored",
		    choice->manifest.state.revision, choice->revision);
	recovery_close(p);
	tally_buf_fini(&v.previous);
	tally_buf_fini(&v.current);
	tally_buf_fini(&v.unread);
	return err;
}
