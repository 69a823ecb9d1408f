// SPDX-License-Identifier: Apache-2.0
/* Compaction: replacing the store file with a copy that has no free pages,
 * while the writer continues.
 *
 * The writer logs the key of each record that it modifies (store_log_key). The
 * compacting thread copies a snapshot and verifies it. It then catches up in
 * rounds: it takes the key log, and copies the present state of those records
 * from the store. When the log is short, the writer's thread performs the last
 * round itself, compares the copy with the store, and installs it.
 *
 * Invariants:
 *
 * 1. A record in which the copy differs from the store is in the key log, or in
 *    the part of it that the current round has yet to copy. The log is taken
 *    only between transactions, so a later snapshot has all of its writes. A
 *    surplus key, as from an aborted transaction, does no harm.
 * 2. Until the last round, the copy may be no state that the store ever had.
 *    Nothing else reads it, and store_open removes it after a crash.
 * 3. The copy replaces the store only if it is synced, and has the same sum of
 *    checksums and numbers of records. Its sum is that of the verified snapshot
 *    plus what the rounds have changed, so a write that the log has missed
 *    shows as a difference. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/log.h"

enum {
	COMPACT_SLACK_BYTES = 256 << 10,
	COMPACT_KEY_LOG_BYTES = 256 << 20, /* about a million sets */
	/* Copying a record costs about as much as this many bytes of it. */
	COMPACT_RECORD_BYTES = 1024,
	/* The writer pauses to copy at most this much. The limit doubles with
	 * each round, up to the size of an ordinary commit, because a round
	 * cannot be shorter than a sync. */
	COMPACT_PAUSE_BYTES = 256 << 10,
	COMPACT_ROUNDS = 32,
};

struct compaction {
	struct store *store;
	const struct store_writer *writer;
	struct store_env *source, *copy;
	char dir[PATH_MAX], path[PATH_MAX];
	int fd;                /* of path, while the snapshot is written */
	uint64_t file_bytes;   /* written to fd */
	uint64_t sum;          /* see invariant 3 */
	struct tally_buf keys; /* of the current round */
	uint64_t pause_bytes;
	bool is_installed;
	bool is_fatal; /* it is unknown which file a crash would leave */
};

/* --- the key log. An item is a u8 database, a le16 length and the key. */

void store_log_key(
    struct store *s, unsigned db, struct tally_bytes key, size_t value_len)
{
	struct store_key_log *log = &s->key_log;

	if (!atomic_load(&s->is_compacting)) {
		if (log->keys.p) /* left by a failed compaction */
			tally_buf_fini(&log->keys);
		return;
	}
	tally_buf_u8(&log->keys, (uint8_t)db);
	tally_buf_le16(&log->keys, (uint16_t)key.len);
	tally_buf_put(&log->keys, key.p, key.len);
	log->work_bytes += COMPACT_RECORD_BYTES + value_len;
}

/* Move the key log to c->keys. Writer thread. */
static int take_keys(struct store *s, void *compaction)
{
	struct compaction *c = compaction;

	tally_buf_fini(&c->keys);
	c->keys = s->key_log.keys;
	s->key_log =
	    (struct store_key_log){.keys = tally_buf(COMPACT_KEY_LOG_BYTES)};
	return 0;
}

static int call_writer(struct compaction *c, store_job_fn job)
{
	return c->writer ? c->writer->call(job, c, c->writer->arg)
			 : job(c->store, c);
}

static int check_cancelled(const struct compaction *c)
{
	if (c->source->is_replaced)
		return TALLY_EBUSY;
	return c->writer ? c->writer->check(c->writer->arg) : 0;
}

/* --- copying the snapshot */

static int on_bytes(const void *p, size_t len, void *compaction)
{
	struct compaction *c = compaction;
	int err = check_cancelled(c);

	if (!err)
		err = tally_file_write_at(
		    c->fd, c->file_bytes, tally_bytes(p, len), "", NULL);
	c->file_bytes += len;
	/* One sync of the whole file would delay those of the Raft log. */
	if (!err && sync_file_range(c->fd, 0, 0,
			SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE))
		err = tally_err_from_errno(errno);
	return err;
}

static int write_snapshot(struct compaction *c)
{
	struct store_txn *t;
	uint64_t live;
	int err = store_begin_read(c->store, &t);

	if (err)
		return err;
	live = store_live_bytes(t);
	store_abort(t);
	if (tally_file_free_bytes(c->store->dir) < live + COMPACT_SLACK_BYTES)
		return TALLY_EFULL;
	if (mkdir(c->dir, 0700) < 0 && errno != EEXIST)
		return tally_err_from_errno(errno);
	c->fd = open(c->path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
	if (c->fd < 0)
		return tally_err_from_errno(errno);
	err = store_copy(c->store, true, on_bytes, c);
	if (!err && fsync(c->fd) < 0)
		err = tally_err_from_errno(errno);
	(void)close(c->fd);
	return err;
}

static int verify_snapshot(struct compaction *c)
{
	struct store_file f;
	int err = store_file_open(&f, c->path, false);

	if (!err)
		err = store_file_verify(&f);
	c->sum = f.integrity.sum;
	page_reader_close(&f.reader);
	if (err == TALLY_ECORRUPT)
		store_report_corruption(
		    STORE_FAULT_FILE, "verification failed during compaction");
	return err;
}

/* --- catching up */

static MDB_dbi env_dbi(const struct store_env *e, unsigned db)
{
	return db == STORE_META ? e->meta : e->dbi[db];
}

/* Get a verified record with its checksum, or no bytes if there is none.
 * Returns an LMDB code. */
static int get_raw(MDB_txn *txn, MDB_dbi dbi, unsigned db,
    struct tally_bytes key, struct tally_bytes *out)
{
	MDB_val k = store_val(key), v = {0};
	const int rc = mdb_get(txn, dbi, &k, &v);

	*out = rc ? tally_bytes(NULL, 0) : store_bytes(v);
	if (rc)
		return rc == MDB_NOTFOUND ? 0 : rc;
	return store_record_is_valid(db, key, *out) ? 0 : STORE_BAD_CHECKSUM;
}

static uint64_t checksum_of(struct tally_bytes raw)
{
	return raw.len ? get_le64(raw.p) : 0;
}

/* Make the record of the next key in the log the same in both transactions, and
 * add the work to *bytes. Returns an LMDB code. */
static int copy_record(struct compaction *c, struct store_txn *from,
    MDB_txn *to, struct tally_reader *keys, uint64_t *bytes)
{
	const unsigned db = rd_u8(keys);
	const struct tally_bytes key = rd_bytes(keys, rd_le16(keys));
	const MDB_dbi dbi = env_dbi(c->copy, db);
	MDB_val k = store_val(key), v;
	struct tally_bytes now, was = {0};
	int rc = get_raw(from->txn, env_dbi(from->env, db), db, key, &now);

	if (!rc)
		rc = get_raw(to, dbi, db, key, &was);
	if (rc || tally_bytes_eq(now, was))
		return rc;
	if (db != STORE_META)
		c->sum += checksum_of(now) - checksum_of(was);
	*bytes += COMPACT_RECORD_BYTES + now.len;
	v = store_val(now);
	return now.len ? mdb_put(to, dbi, &k, &v, 0)
		       : mdb_del(to, dbi, &k, NULL);
}

/* Copy as many records as fit into one commit. */
static int copy_batch(struct compaction *c, struct tally_reader *keys)
{
	struct store_txn *from;
	MDB_txn *to = NULL;
	uint64_t bytes = 0;
	int err = store_begin_read(c->store, &from);

	if (err)
		return err;
	err = STORE_CALL(mdb_txn_begin(c->copy->mdb, NULL, 0, &to), "compact");
	while (!err && keys->left && bytes < STORE_TXN_SOFT_MAX)
		err = STORE_CALL(
		    copy_record(c, from, to, keys, &bytes), "compact");
	store_abort(from);
	if (!err)
		return STORE_CALL(store_commit_mdb(to), "compact");
	if (to)
		mdb_txn_abort(to);
	return err;
}

static int copy_round(struct compaction *c)
{
	struct tally_reader keys = tally_reader(c->keys.p, c->keys.len);
	int err = 0;

	while (!err && keys.left) {
		err = check_cancelled(c);
		if (!err)
			err = copy_batch(c, &keys);
	}
	return err;
}

/* --- installing */

/* Clear *is_same unless db has as many records in the copy as in the store.
 * Returns an LMDB code. */
static int compare_counts(struct compaction *c, struct store_txn *t,
    MDB_txn *copy, unsigned db, bool *is_same)
{
	MDB_stat ours = {0}, theirs = {0};
	int rc = mdb_stat(t->txn, env_dbi(t->env, db), &ours);

	if (!rc)
		rc = mdb_stat(copy, env_dbi(c->copy, db), &theirs);
	*is_same = *is_same && ours.ms_entries == theirs.ms_entries;
	return rc;
}

/* Fail with TALLY_ESTALE if the copy differs from the store. */
static int compare_copy(struct compaction *c)
{
	MDB_txn *copy = NULL;
	struct store_txn *t;
	bool is_same;
	int err = store_begin_read(c->store, &t);

	if (err)
		return err;
	is_same = c->sum == t->integrity.sum;
	err = STORE_CALL(
	    mdb_txn_begin(c->copy->mdb, NULL, MDB_RDONLY, &copy), "compact");
	for (unsigned i = 0; !err && i <= STORE_DB_COUNT; i++)
		err = STORE_CALL(
		    compare_counts(c, t, copy,
			i < STORE_DB_COUNT ? i : STORE_META, &is_same),
		    "compact");
	if (copy)
		mdb_txn_abort(copy);
	store_abort(t);
	if (err || is_same)
		return err;
	tally_log(TALLY_LOG_ERROR,
	    "the compacted copy differs from the store; discarding the copy",
	    F_STR("file", c->path), F_END);
	return TALLY_ESTALE;
}

/* Begin a round. If it is short, also perform it and install the copy. Writer
 * thread. */
static int begin_round(struct store *s, void *compaction)
{
	struct compaction *c = compaction;
	const bool is_last = s->key_log.work_bytes <= c->pause_bytes;
	int err;

	if (s->env != c->source)
		return TALLY_EBUSY;
	(void)take_keys(s, c);
	if (c->keys.err || !is_last)
		return c->keys.err;
	err = copy_round(c);
	if (!err)
		err = compare_copy(c);
	if (!err)
		err = STORE_CALL(mdb_env_sync(c->copy->mdb, 1), "compact");
	if (err) /* the store is unaffected */
		return err == TALLY_EIO ? TALLY_EAGAIN : err;
	err = store_install(s, c->dir, c->copy);
	c->is_installed = !err;
	c->is_fatal = err == TALLY_EIO;
	return err;
}

static int catch_up(struct compaction *c)
{
	c->pause_bytes = COMPACT_PAUSE_BYTES;
	for (unsigned round = 0; round < COMPACT_ROUNDS; round++) {
		int err = call_writer(c, begin_round);

		if (!err && !c->is_installed)
			err = copy_round(c);
		if (err || c->is_installed)
			return err;
		c->pause_bytes = MIN(2 * c->pause_bytes, STORE_TXN_SOFT_MAX);
	}
	return TALLY_ETOOBIG;
}

int store_compact(struct store *s, const struct store_writer *writer)
{
	struct compaction c = {.store = s, .writer = writer};
	int err;

	if (atomic_exchange(&s->is_compacting, true))
		return TALLY_EBUSY;
	(void)snprintf(c.dir, sizeof(c.dir), "%s/" STORE_COMPACT_DIR, s->dir);
	(void)snprintf(c.path, sizeof(c.path),
	    "%s/" STORE_COMPACT_DIR "/data.mdb", s->dir);
	c.source = store_env_ref(s);
	/* The snapshot will have every write that precedes this empty log. */
	err = call_writer(&c, take_keys);
	if (!err)
		err = write_snapshot(&c);
	if (!err)
		err = verify_snapshot(&c);
	if (!err)
		err = store_open_staged(s, c.dir, &c.copy);
	if (!err)
		err = catch_up(&c);
	if (c.copy && !c.is_installed)
		store_env_free(c.copy);
	store_swap_clean(s->dir, STORE_COMPACT_DIR);
	store_env_unref(c.source);
	tally_buf_fini(&c.keys);
	atomic_store(&s->is_compacting, false);
	return err == TALLY_EIO && !c.is_fatal ? TALLY_EAGAIN : err;
}
