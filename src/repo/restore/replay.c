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
 * of a chunk to the effect that derives it from its predecessor, or to an empty
 * value if it is an object.
 *
 * A blob may return to earlier contents. To prevent cycles, a predecessor gets
 * its record before its successor, and a difference never replaces a record. */
static const enum store_db CHUNKS = STORE_STAGE;
static const struct tally_bytes is_object = {(const uint8_t *)"", 0};

static const struct tally_bytes none = {NULL, 0};

struct verification {
	struct timeline *timeline;
	const struct tally_buf *verified; /* a set of struct chunk_ref */
	/* Hashes: of the previous version, of this one,
	 * and still to be read. */
	struct tally_buf previous, current, unread;
};

struct replay {
	struct recovery_point point;
	struct repo *repo;
	struct repo_choice choice;
	const struct repo_scratch *scratch; /* during the replay */
	struct store *store;
	struct store_txn *txn;
	size_t written;       /* records in txn */
	uint64_t differences; /* in CHUNKS */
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

/* Look up how a chunk is derived. Fails with TALLY_ENOTFOUND for an object. */
static int find_difference(
    struct replay *p, const uint8_t *hash, struct journal_effect *out)
{
	struct tally_bytes record;
	struct tally_reader in;
	int err = store_get(
	    p->txn, CHUNKS, tally_bytes(hash, BLOB_HASH_LEN), &record);

	if (err || !record.len)
		return err ? err : TALLY_ENOTFOUND;
	in = tally_reader(record.p, record.len);
	return journal_next_effect(&in, out);
}

/* Make a verification read a chunk's object, unless that has been done. */
static int note_object(struct replay *p, const uint8_t *hash)
{
	struct verification *v = p->verification;
	struct chunk_ref ref;
	int err = chunk_ref_init(p->repo, &v->timeline->id, hash, &ref, p->msg);

	if (!err && !chunk_refs_find(v->verified, &ref))
		tally_buf_put(&v->unread, hash, BLOB_HASH_LEN);
	return err;
}

/* --- merging the base with the sorted journal */

/* Note the chunks of a version of a record that have yet to be read. Only the
 * last version is rebuilt from its differences, or a log would take quadratic
 * time. The chains of the others end in objects that have been noted. */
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
		struct journal_effect e;

		if (!is_last && at < previous.len &&
		    memcmp(previous.p + at, hash.p, hash.len) == 0)
			continue;
		err = find_difference(p, hash.p, &e);
		if (err == TALLY_ENOTFOUND)
			err = note_object(p, hash.p);
		else if (is_last)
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

static int put_chunk_record(
    struct replay *p, struct tally_bytes hash, struct tally_bytes value)
{
	return replay_wrote(p, store_put(p->txn, CHUNKS, hash, value, none));
}

static int replay_difference(struct replay *p, const struct journal_effect *e,
    struct tally_bytes encoded)
{
	struct tally_bytes record;
	int err = store_get(p->txn, CHUNKS, e->key, &record);

	if (err != TALLY_ENOTFOUND)
		return err;
	err = store_get(p->txn, CHUNKS, e->head, &record);
	if (err == TALLY_ENOTFOUND) {
		err = put_chunk_record(p, e->head, is_object);
		if (!err && p->verification)
			err = note_object(p, e->head.p);
	}
	p->differences++;
	return err ? err : put_chunk_record(p, e->key, encoded);
}

/* An object supersedes a difference, whose predecessor a base may have lost. */
static int replay_object(struct replay *p, struct tally_bytes hash)
{
	struct journal_effect e;
	int err = find_difference(p, hash.p, &e);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return put_chunk_record(p, hash, is_object);
}

static int replay_effect(struct replay *p, const struct journal_effect *e,
    struct tally_bytes encoded)
{
	switch (e->kind) {
	case JOURNAL_PUT:
	case JOURNAL_PATCH:
	case JOURNAL_DELETE:
		return sorter_add(p->sorter, e, encoded);
	case JOURNAL_CHUNK:
		return replay_object(p, e->key);
	case JOURNAL_EXTEND:
		return e->data.len ? replay_difference(p, e, encoded)
				   : TALLY_ECORRUPT;
	case JOURNAL_OVERWRITE:
		return replay_difference(p, e, encoded);
	case JOURNAL_RENAMED: /* is never archived */
		break;
	}
	return TALLY_ECORRUPT;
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
		if (!err)
			err = replay_effect(
			    p, &e, tally_bytes(start, (size_t)(in.p - start)));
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
		    ", at which another was restored from it; "
		    "to restore that state nevertheless, name the location and use --cluster",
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

/* Replace *hash with that of its first ancestor that is an object. Append the
 * hashes before that to chain, as pointers. The differences remain on disk. */
static int collect_chain(
    struct replay *p, const uint8_t **hash, struct tally_buf *chain)
{
	struct journal_effect e;
	int err;

	for (uint64_t n = 0; !(err = find_difference(p, *hash, &e)); n++) {
		if (n == p->differences) /* a chunk is its own predecessor */
			return TALLY_ECORRUPT;
		tally_buf_put(chain, hash, sizeof(*hash));
		*hash = e.head.p;
	}
	return err == TALLY_ENOTFOUND ? chain->err : err;
}

/* Turn the ancestor in buf (BLOB_CHUNK bytes) into the first chunk of chain. */
static int apply_chain(struct replay *p, const struct tally_buf *chain,
    uint8_t *buf, uint32_t *len)
{
	const uint8_t *const *hashes = (const void *)chain->p;
	uint8_t actual[BLOB_HASH_LEN];

	for (size_t i = chain->len / sizeof(*hashes); i-- > 0;) {
		struct journal_effect e;
		int err = find_difference(p, hashes[i], &e);

		if (err || (err = journal_patch_chunk(&e, buf, len)))
			return err;
	}
	chunk_hash(tally_bytes(buf, *len), actual);
	return memcmp(actual, hashes[0], sizeof(actual)) ? TALLY_ECORRUPT : 0;
}

static int point_get_chunk(struct recovery_point *point, const uint8_t *hash,
    uint8_t *buf, uint32_t *out_len, struct tally_errmsg *msg)
{
	struct replay *p = (struct replay *)point;
	struct tally_buf chain = tally_buf(SIZE_MAX);
	int err = collect_chain(p, &hash, &chain);

	if (err)
		(void)tally_fail(msg, err, "cannot rebuild a blob chunk: %s",
		    tally_err_text(err));
	else
		err = snapshot_get_chunk(
		    p->repo, &p->choice.manifest, hash, buf, out_len, msg);
	if (!err && chain.len && (err = apply_chain(p, &chain, buf, out_len)))
		(void)tally_fail(msg, err,
		    "the archived changes to a blob do not match its hash");
	tally_buf_fini(&chain);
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
		tally_buf_init(&p->records[i], CMD_RESULT_DATA_MAX);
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
		    "%s has no space for the temporary files of the replay; free some space there",
		    scratch->dir);
	if (err) {
		point_close(&p->point);
		return err;
	}
	if (choice->time_ns)
		p->point.time_ns = choice->time_ns;
	store_ancestry_add(&p->point.ancestry, base->timeline.cluster,
	    p->point.state.revision, base->branch);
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
