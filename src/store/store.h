/* SPDX-License-Identifier: Apache-2.0
 *
 * A node's database: an LMDB environment with named databases, and the counters
 * of the replicated state, which are committed atomically with the records.
 *
 * There is one writer (the apply thread) and any number of readers. A read
 * transaction sees one committed state and never blocks. Returned keys and
 * values are valid until the transaction ends or, in a write transaction, until
 * its next modification.
 *
 * A commit syncs its data pages but not its meta page (MDB_NOMETASYNC). A power
 * failure may therefore undo the last commit as a whole, and the Raft log
 * replays it. store_sync makes all commits durable.
 */
#ifndef TALLY_STORE_STORE_H
#define TALLY_STORE_STORE_H

#include <stddef.h>
#include <stdint.h>
#include <signal.h>

#include "base/bytes.h"
#include "base/err.h"
#include "store/state_hash.h"
#include "wire/record/lineage.h"

enum {
	STORE_FORMAT = 10,
	STORE_CHECKSUM_LEN = 8, /* precedes every value */
	/* Of a value with at least STORE_LONG_LEN bytes, the first
	 * STORE_HEAD_LEN can be verified without reading the others. */
	STORE_LONG_LEN = 4096,
	STORE_HEAD_LEN = 512,
	STORE_CLUSTER_ID_LEN = 16,
	STORE_KEY_MAX = 511, /* LMDB's limit */
	STORE_READERS_MAX = 126,
	STORE_TENANTS_MAX = 65536, /* the highest ID of a created tenant */
	/* Commit a write transaction after this many modified bytes. */
	STORE_TXN_SOFT_MAX = 64 << 20,
};

enum store_db {
	STORE_ENTRY,   /* space, tenant, path -> entry; in the state hash */
	STORE_TENANT,  /* name -> id and limits; in the state hash */
	STORE_USAGE,   /* usage, counters, chunk indexes */
	STORE_EXPIRY,  /* expiry time, entry key -> empty */
	STORE_CHANGE,  /* revision, number -> change */
	STORE_IDEM,    /* idempotency records and their time index */
	STORE_LEASE,   /* sessions and their locks; in the state hash */
	STORE_LOCK,    /* kind, ino -> locks and waits; in the state hash */
	STORE_INODE,   /* inode number -> entry keys, except for events */
	STORE_STAGE,   /* what a restore or an apply will set;
			* wire/record/stage.h */
	STORE_HISTORY, /* tenant, revision -> change;
			* see fsm/history/history.h */
	STORE_VERSION, /* entry key -> its changes; see history_index.h */
	STORE_DB_COUNT,
};

/* Counters of the replicated state, stored with every commit. */
struct store_state {
	uint64_t applied_index;
	uint64_t applied_term;
	uint64_t revision;
	uint64_t next_ino;
	int64_t clock_ns; /* strictly increasing; follows the leader's clock */
	uint64_t entries; /* in STORE_ENTRY */
	uint64_t bytes;   /* of keys and records in STORE_ENTRY */
	uint64_t change_count;
	uint64_t change_bytes;
	uint64_t idem_count;
	uint64_t idem_bytes;
	uint32_t next_tenant;
	uint32_t
	    log_format; /* 0 before the first entry; see store_log_format */
	uint8_t voters; /* that there should be; 0 if not recorded */
	struct state_hash hash;
};

/* Return the log format that the cluster writes in this state. A new cluster
 * has the newest, which its first entry then stores on every member. */
uint32_t store_log_format(const struct store_state *s);

enum { STORE_STATE_LEN = 112 }; /* encoded, see doc/dev/FORMAT.md */
void store_state_encode(
    const struct store_state *s, uint8_t out[STORE_STATE_LEN]);
int store_state_decode(struct tally_bytes in, struct store_state *out);

struct store;
struct store_txn;
struct store_iter;

struct store_opts {
	uint64_t map_bytes; /* address space; 0 = based on the file size */
	bool create;        /* create the store if it does not exist */
	bool nosync;        /* commits are not durable until store_sync */
	/* Size limit of the journal (journal.h); 0 disables and deletes it. */
	uint64_t journal_bytes;
};

/* Open dir/data.mdb; the caller closes *out. Fails with TALLY_ENOTFOUND if
 * there is no store and with TALLY_EVERSION if it has another format. */
int store_open(const char *dir, const struct store_opts *opts,
    struct store **out, struct tally_errmsg *msg);
/* Close s, which may be NULL. All its transactions must have ended. */
void store_close(struct store *s);
/* Return the 16-byte cluster id, valid as long as s. */
const uint8_t *store_cluster_id(const struct store *s);
/* Return the size of all allocated pages, including free ones. */
uint64_t store_used_bytes(struct store *s);
uint64_t store_map_bytes(struct store *s);
/* What to do if the daemon cannot map a second store to replace its own. */
#define STORE_MAP_ADVICE                                                       \
	"raise its limit (ulimit -v, LimitAS=), or lower max_store_bytes or archive.spool_bytes"
/* Return the number of reader slots in use, out of STORE_READERS_MAX. */
unsigned store_readers(struct store *s);
/* Enlarge the map. No transaction may exist; after a failure, close s. */
int store_grow_map(struct store *s, uint64_t map_bytes) TALLY_MUST_CHECK;
/* Return the size of the pages that hold data; the others are reusable. */
uint64_t store_live_bytes(struct store_txn *t);
/* Make every finished commit durable. */
int store_sync(struct store *s) TALLY_MUST_CHECK;

/* --- integrity
 *
 * Every record has a checksum. A function that encounters a bad record or page
 * fails with TALLY_ECORRUPT and calls store_report_corruption. */

struct store_info {
	struct store_state state;
	uint8_t cluster_id[STORE_CLUSTER_ID_LEN];
	struct log_position position; /* of its last command entry */
};

/* Check the metadata of a store file that is not being written and, if is_full,
 * all pages, all records and the state hash. Safe on any input. Fails with
 * TALLY_ECORRUPT only for a proven defect; otherwise with TALLY_ENOTFOUND
 * (missing or empty), TALLY_EVERSION or a system error. */
int store_verify(const char *path, bool is_full, struct store_info *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Report whether the file is a store of a format before STORE_FORMAT. */
bool store_is_older(const char *path);
/* Fail with TALLY_EVERSION if an LMDB with another format wrote the file. */
int store_check_lmdb_format(
    const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_ENOTSUP if this process has a version of LMDB or xxHash that
 * would write or expect other bytes. store_open() checks this too. */
int store_check_libraries(struct tally_errmsg *msg) TALLY_MUST_CHECK;

enum store_fault {
	STORE_FAULT_FILE,     /* a record, a page or the hash is invalid */
	STORE_FAULT_ROLLBACK, /* the open file was overwritten by
			       * an older one */
};

/* Set the process-wide corruption handler, before starting any thread. It runs
 * on the thread that found the fault and need not return. */
typedef void (*store_fault_fn)(enum store_fault fault, const char *reason);
void store_on_corruption(store_fault_fn fn);
/* Log reason, a static string, and pass it to the handler. Any thread. */
void store_report_corruption(enum store_fault fault, const char *reason);
/* Set while this thread runs LMDB, which may crash on a corrupt page. */
extern thread_local volatile sig_atomic_t store_is_in_lmdb;
/* Return whether another process has deleted or replaced the open file. */
bool store_is_unlinked(struct store *s);

struct store_scrub_result {
	uint64_t records;
	uint64_t bytes;
	bool is_complete; /* the pass has ended and the state hash matches */
};

/* Verify about max_bytes of records after the scrub cursor, and advance it.
 * Committing t persists the cursor. */
int store_scrub_step(struct store_txn *t, uint64_t max_bytes,
    struct store_scrub_result *out) TALLY_MUST_CHECK;
/* Start a new pass. */
void store_scrub_rewind(struct store_txn *t);
/* Return the number of records in a full pass. */
uint64_t store_record_count(struct store_txn *t);

/* --- snapshots */

typedef int (*store_job_fn)(struct store *s, void *arg);

/* The subdirectory that holds the copy during a compaction. */
#define STORE_COMPACT_DIR "compact"

/* How a compaction reaches the thread that writes the store. */
struct store_writer {
	/* Run job(s, job_arg) there between transactions, and return its
	 * result. Or return an error without running it. */
	int (*call)(store_job_fn job, void *job_arg, void *arg);
	/* Return an error to cancel the compaction. Called often, on either
	 * thread. */
	int (*check)(void *arg);
	void *arg;
};

/* Replace the file with a compacted, verified and synced copy. The writer
 * continues meanwhile, and pauses only to copy its last writes. writer is NULL
 * if the caller is that thread, between transactions.
 *
 * After TALLY_EIO, which the job also returns, the process must exit. After any
 * other error the store is unchanged and the copy has been removed:
 *   TALLY_EFULL    the copy does not fit on the disk
 *   TALLY_EBUSY    another compaction is running, or a snapshot was installed
 *   TALLY_ETOOBIG  the copy cannot catch up with the writer
 *   TALLY_ESTALE   the finished copy differed from the store */
int store_compact(
    struct store *s, const struct store_writer *writer) TALLY_MUST_CHECK;

/* Stream the last committed state to fn in the format of data.mdb. A nonzero
 * result of fn aborts the copy and is returned. Readers and the writer
 * continue, but freed pages are not reused meanwhile.
 * is_compact omits free pages. It fails with TALLY_ENOTSUP if LMDB has leaked
 * pages; a plain copy still works then. len is 0 while the file
 * is prefetched. */
typedef int (*store_copy_fn)(const void *p, size_t len, void *arg);
int store_copy(struct store *s, bool is_compact, store_copy_fn fn,
    void *arg) TALLY_MUST_CHECK;
/* Return the size in bytes that a compacting copy will have, given a file with
 * at least its first STORE_COPY_HEAD_BYTES, or 0 if that cannot be read. */
enum { STORE_COPY_HEAD_BYTES = 1 << 20 };
uint64_t store_copy_size(const char *path);
/* Verify a snapshot file as store_verify does, and read its counters. Fails
 * with TALLY_ECORRUPT if it is invalid or belongs to another cluster than s. */
int store_copy_state(struct store *s, const char *path, bool is_full,
    struct store_state *out) TALLY_MUST_CHECK;
/* Subdirectory in which the caller of store_swap places a synced data.mdb.
 * store_open removes a leftover one. */
#define STORE_NEW_DIR "new"
/* Atomically and durably replace the store with that snapshot, provided its
 * applied index is greater than index (else TALLY_ESTALE). Writer thread only.
 * Open transactions see the old state, and retain its disk space, until they
 * end or are reset. An open write transaction must be aborted afterwards.
 * After TALLY_EIO the process must exit. After any other error the store is
 * unchanged and the snapshot has been removed. */
int store_swap(
    struct store *s, uint64_t index, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Durably adopt the id of the cluster being joined. Fails with TALLY_EEXIST
 * unless the store is new. No other thread may read the id meanwhile. */
int store_set_cluster_id(struct store *s, const uint8_t *id) TALLY_MUST_CHECK;
/* Give the store a new cluster id (`tally recover`; offline only) and schedule
 * a revision jump. The jump waits until the log has been applied up to index
 * after, because those entries may compare old revisions. */
int store_replace_cluster_id(
    struct store *s, const uint8_t *id, uint64_t after) TALLY_MUST_CHECK;
/* Set *out to the index of the scheduled revision jump, or to 0. */
int store_revision_jump_due(struct store *s, uint64_t *out) TALLY_MUST_CHECK;
/* Perform the scheduled jump. After TALLY_EFULL nothing has changed. */
int store_revision_jump_now(struct store *s) TALLY_MUST_CHECK;

/* --- the ancestry */

enum {
	STORE_ANCESTORS_MAX = 16,
	STORE_ANCESTOR_LEN = STORE_CLUSTER_ID_LEN + 8 + 4
};

/* A store that is recovered continues the last branch of its cluster. */
#define STORE_BRANCH_LAST UINT32_MAX

/* The clusters from which a store was restored or recovered, newest first. An
 * item is a cluster id; the le64 last revision that the store has from it,
 * which is UINT64_MAX until the revision jump; and the le32 branch of that
 * revision (repo/repo.h). */
struct store_ancestry {
	size_t count;
	uint8_t items[STORE_ANCESTORS_MAX][STORE_ANCESTOR_LEN];
};

int store_get_ancestry(
    struct store_txn *t, struct store_ancestry *out) TALLY_MUST_CHECK;
/* Add the newest ancestor. This may drop the oldest. */
void store_ancestry_add(struct store_ancestry *a, const uint8_t *cluster_id,
    uint64_t last, uint32_t branch);
/* Decode as many whole items as fit. */
void store_ancestry_decode(struct tally_bytes in, struct store_ancestry *out);

static inline struct tally_bytes store_ancestry_bytes(
    const struct store_ancestry *a)
{
	return tally_bytes(a->items, a->count * STORE_ANCESTOR_LEN);
}

static inline uint64_t store_ancestor_last(
    const struct store_ancestry *a, size_t i)
{
	return get_le64(a->items[i] + STORE_CLUSTER_ID_LEN);
}

/* Return the ancestor's branch, given its last one. */
static inline uint32_t store_ancestor_branch(
    const struct store_ancestry *a, size_t i, uint32_t last)
{
	const uint32_t branch =
	    get_le32(a->items[i] + STORE_CLUSTER_ID_LEN + 8);

	return branch == STORE_BRANCH_LAST ? last : branch;
}

/* --- the lineage (wire/record/lineage.h). A loaded store begins with an empty
 * one. */

/* Record that the write transaction t has executed the entry at. */
int store_lineage_add(
    struct store_txn *t, struct log_position at) TALLY_MUST_CHECK;
int store_lineage_get(
    struct store_txn *t, struct lineage *out) TALLY_MUST_CHECK;
/* Compare the snapshot in STORE_NEW_DIR with at. */
int store_relate_staged(struct store *s, struct log_position at,
    enum lineage_relation *out) TALLY_MUST_CHECK;

/* --- the anchor of the audit trail: a record of this node, outside the
 * replicated state. The readers fail with TALLY_ENOTFOUND if there is none. */

enum { STORE_ANCHOR_LEN = 57 };

int store_get_anchor(
    struct store *s, uint8_t out[STORE_ANCHOR_LEN]) TALLY_MUST_CHECK;
/* Commit the record unless it is unchanged. Writer thread only. */
int store_set_anchor(
    struct store *s, const uint8_t in[STORE_ANCHOR_LEN]) TALLY_MUST_CHECK;
/* Read it from a store file. Fails with TALLY_ECORRUPT also if another process
 * reuses the pages meanwhile. */
int store_read_anchor(
    const char *path, uint8_t out[STORE_ANCHOR_LEN]) TALLY_MUST_CHECK;

/* --- transactions */

/* Begin a transaction. It records its first failure, which makes store_commit
 * abort it. */
int store_begin_write(struct store *s, struct store_txn **out) TALLY_MUST_CHECK;
int store_begin_read(struct store *s, struct store_txn **out) TALLY_MUST_CHECK;
/* Ends t and frees it in every case. On TALLY_EFULL nothing was written. */
int store_commit(struct store_txn *t) TALLY_MUST_CHECK;
void store_abort(struct store_txn *t);
/* Reuse a read transaction: reset releases its snapshot, and renew acquires the
 * latest one. */
void store_reset(struct store_txn *t);
int store_renew(struct store_txn *t) TALLY_MUST_CHECK;

/* Savepoints within a write transaction. They do not nest. */
int store_savepoint(struct store_txn *t) TALLY_MUST_CHECK;
int store_release(struct store_txn *t) TALLY_MUST_CHECK;
void store_rollback(struct store_txn *t);
/* While is_lent, t is used only for reads on which no write depends, so their
 * errors do not prevent its commit. */
void store_set_lent(struct store_txn *t, bool is_lent);

/* Return the counters of t. A writer may modify them until it commits. */
struct store_state *store_state(struct store_txn *t);
/* Estimate the bytes modified by a write transaction. */
size_t store_dirty_bytes(const struct store_txn *t);

/* Look up key. Returns 0, TALLY_ENOTFOUND or a storage error. */
int store_get(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes *out) TALLY_MUST_CHECK;
/* Likewise, but the caller may use only the length of the value and its first
 * STORE_HEAD_LEN bytes. The others are not read from the disk or verified. */
int store_get_head(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes *out) TALLY_MUST_CHECK;
/* Write or delete a record. For databases in the state hash, old must be the
 * current value as returned by store_get, or {NULL, 0} if there is none. */
int store_put(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value, struct tally_bytes old) TALLY_MUST_CHECK;
int store_del(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes old) TALLY_MUST_CHECK;
/* Insert a new key, or fail with TALLY_ECORRUPT. Unhashed databases only. */
int store_insert(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value) TALLY_MUST_CHECK;
/* Like store_del for an unhashed database, and get the length of the value in
 * *out_len, unless that is NULL. */
int store_remove(struct store_txn *t, enum store_db db, struct tally_bytes key,
    size_t *out_len) TALLY_MUST_CHECK;
/* Insert a key that sorts after all others, or fail with TALLY_ECORRUPT. */
int store_append(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value) TALLY_MUST_CHECK;

/* Announce that t is about to read that many scattered records of STORE_ENTRY.
 * If that is cheaper, and the file fits into memory, this reads all of it and
 * blocks meanwhile. It stops early if is_cancelled(arg) returns true. */
typedef bool (*store_cancel_fn)(void *arg);
void store_expect_reads(struct store_txn *t, uint64_t entries,
    store_cancel_fn is_cancelled, void *arg);

/* Cursors. seek moves to the first key >= key. Every move returns
 * TALLY_ENOTFOUND at the end. If out_value is NULL, it verifies only the key.
 * A long run of store_iter_next reads ahead. Close a cursor before its
 * transaction ends. */
int store_iter_open(struct store_txn *t, enum store_db db,
    struct store_iter **out) TALLY_MUST_CHECK;
void store_iter_close(struct store_iter *it);
/* Make the cursor end at any key without this prefix, before it reads the
 * value there. prefix is borrowed. */
void store_iter_limit(struct store_iter *it, struct tally_bytes prefix);
/* Get the value at the cursor, which has just moved. */
int store_iter_value(
    struct store_iter *it, struct tally_bytes *out) TALLY_MUST_CHECK;
/* Likewise, under the conditions of store_get_head. */
int store_iter_head(
    struct store_iter *it, struct tally_bytes *out) TALLY_MUST_CHECK;
int store_iter_seek(struct store_iter *it, struct tally_bytes key,
    struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
int store_iter_first(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
int store_iter_next(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
/* Move to the previous record, or to the last one if the cursor is at the
 * end. */
int store_iter_prev(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
/* Delete the current record (unhashed databases only). */
int store_iter_del(struct store_iter *it) TALLY_MUST_CHECK;
/* Open a cursor that is limited to prefix, and move it to its first record.
 * Close *out even on failure. */
int store_iter_start(struct store_txn *t, enum store_db db,
    struct tally_bytes prefix, struct store_iter **out,
    struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
/* Get the first record at or after key, as store_iter_seek does, provided that
 * its key shares the first prefix_len bytes. Needs no cursor. */
int store_seek(struct store_txn *t, enum store_db db, struct tally_bytes key,
    size_t prefix_len, struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;

/* --- bulk loading, for restore */

struct store_load;

/* Create a store in dir. Fails with TALLY_EEXIST if a used one is there. */
int store_load_begin(
    const char *dir, struct store_load **out, struct tally_errmsg *msg);
/* Load a record of STORE_ENTRY or STORE_TENANT, in ascending key order per
 * database. The other databases are derived. Commits periodically. */
int store_load_put(struct store_load *l, enum store_db db,
    struct tally_bytes key, struct tally_bytes value) TALLY_MUST_CHECK;
/* Record the origin of the records. */
void store_load_set_ancestry(
    struct store_load *l, const struct store_ancestry *a);
/* Omit the revision jump, so that the store is an exact copy of the state. */
void store_load_keep_revision(struct store_load *l);
/* Finish the load durably and free l. The store has a new cluster id, applied
 * index 0, and the counters of saved after a revision jump. *out_hash is the
 * state hash of the records as they were loaded. */
int store_load_finish(struct store_load *l, const struct store_state *saved,
    struct state_hash *out_hash) TALLY_MUST_CHECK;
void store_load_abort(struct store_load *l);

#endif
