/* SPDX-License-Identifier: Apache-2.0
 *
 * The database of one node: an LMDB environment with named databases, and the
 * counters of the replicated state, which are written in the same transaction
 * as the changes they count. Only user of <lmdb.h>.
 *
 * One writer (the F thread); any number of readers, each with a transaction of
 * its own, which sees one committed state and never blocks. Bytes returned by
 * a get or a cursor live until the transaction ends, and in a write
 * transaction only until its next change: copy what must live longer.
 *
 * Durability: a commit has synced its data but not its meta page
 * (MDB_NOMETASYNC): a power cut may undo the last commit as a whole, which the
 * raft log replays. store_sync makes everything durable.
 */
#ifndef TALLY_STORE_STORE_H
#define TALLY_STORE_STORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"
#include "store/state_hash.h"

enum {
	STORE_FORMAT = 1,
	STORE_CLUSTER_ID_LEN = 16,
	STORE_KEY_MAX = 511, /* LMDB's limit */
	STORE_READERS_MAX = 126,
	/* A write transaction that has changed this many bytes should be
	 * committed; LMDB's own limit is far above. */
	STORE_TXN_SOFT_MAX = 64 << 20,
};

enum store_db {
	STORE_ENTRY,  /* space, tenant, path -> entry; in the state hash */
	STORE_TENANT, /* name -> id and limits; in the state hash */
	STORE_USAGE,  /* tenant id -> bytes, entries */
	STORE_EXPIRY, /* time, node key -> nothing */
	STORE_CHANGE, /* revision, number -> change */
	STORE_IDEM,   /* idempotency keys and their order in time */
	STORE_LEASE,  /* sessions and what each holds; in the state hash */
	STORE_LOCK,   /* kind, ino -> locks and waits; in the state hash */
	STORE_DB_COUNT,
};

/* Counters of the replicated state: part of every transaction. */
struct store_state {
	uint64_t applied_index;
	uint64_t applied_term;
	uint64_t revision;
	uint64_t next_ino;
	int64_t clock_ns; /* strictly rising, follows the leaders' clocks */
	uint64_t entries; /* in STORE_ENTRY */
	uint64_t bytes;   /* of keys and records in STORE_ENTRY */
	uint64_t change_count;
	uint64_t change_bytes;
	uint64_t idem_count;
	uint64_t idem_bytes;
	uint32_t next_tenant;
	uint32_t gen; /* which node.<gen> is current */
	struct state_hash hash;
};

enum { STORE_STATE_LEN = 128 }; /* encoded, see doc/FORMAT.md */
void store_state_encode(
    const struct store_state *s, uint8_t out[STORE_STATE_LEN]);
int store_state_decode(struct tally_bytes in, struct store_state *out);

struct store;
struct store_txn;
struct store_iter;

struct store_opts {
	uint64_t map_bytes; /* address space to reserve; 0 = 32 GiB */
	bool create;        /* else TALLY_ENOTFOUND if there is none */
	bool nosync;        /* bulk loads and simulations: sync by hand */
};

/* Opens DIR/data.mdb, checks its format. The caller owns *out. */
int store_open(const char *dir, const struct store_opts *opts,
    struct store **out, struct tally_errmsg *msg);
/* All transactions must be over. */
void store_close(struct store *s);
/* 16 random bytes given at creation; the bytes live as long as s. */
const uint8_t *store_cluster_id(const struct store *s);
/* Bytes of the database file in use (pages, including free ones). */
uint64_t store_used_bytes(struct store *s);
uint64_t store_map_bytes(struct store *s);
/* Bytes of the pages that hold something: what of the used bytes is more than
 * this is room for what comes next. */
uint64_t store_live_bytes(struct store_txn *t);
/* Make every finished commit durable. */
int store_sync(struct store *s) TALLY_MUST_CHECK;

/* --- copies of all of it, and their use */

/* The newest committed state as the bytes of a data.mdb, given to fn piece by
 * piece; what it returns but 0 ends the copy and is returned. Readers and the
 * writer go on meanwhile; pages that are freed are not used again. Compact:
 * without free pages; TALLY_ENOTSUP (at the end) if LMDB has lost track of
 * some, then only the other copy can be made. */
typedef int (*store_copy_fn)(const void *p, size_t len, void *arg);
int store_copy(struct store *s, bool is_compact, store_copy_fn fn,
    void *arg) TALLY_MUST_CHECK;
/* The counters in such a file, which must be of the cluster of s.
 * TALLY_ECORRUPT if it is not one that s can use. */
int store_copy_state(struct store *s, const char *path,
    struct store_state *out) TALLY_MUST_CHECK;
/* Below the store's folder: where a copy is put as data.mdb, durable, before
 * store_swap. store_open removes one that is still there, and no other file. */
#define STORE_NEW_DIR "new"
/* The writer: go on with that copy, if it has executed more than index. It
 * takes the place of data.mdb on disk in one step, durably. Transactions that
 * are open keep the old state until they end, or are reset and renewed; one
 * that writes must be aborted then. What was there takes up space until the
 * last of them has ended.
 * TALLY_ESTALE: it has not. After TALLY_EIO the process must end; after all
 * other errors nothing has changed, and the copy is gone. */
int store_swap(
    struct store *s, uint64_t index, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* The cluster that was joined. TALLY_EEXIST if anything has been executed. No
 * other thread may use the id meanwhile. */
int store_set_cluster_id(struct store *s, const uint8_t *id) TALLY_MUST_CHECK;
/* `tally recover`: from now on another cluster, whose revisions are others as
 * soon as the log up to the index `after` has been executed, which may compare
 * the old ones. No daemon may run. */
int store_replace_cluster_id(
    struct store *s, const uint8_t *id, uint64_t after) TALLY_MUST_CHECK;
/* *out: that index, if it is still to be done, or 0. */
int store_revision_jump_due(struct store *s, uint64_t *out) TALLY_MUST_CHECK;
/* Do it. TALLY_EFULL: nothing was done. */
int store_revision_jump_now(struct store *s) TALLY_MUST_CHECK;

/* --- transactions */

/* Each remembers its first failure, and commit of a failed one aborts. */
int store_begin_write(struct store *s, struct store_txn **out) TALLY_MUST_CHECK;
int store_begin_read(struct store *s, struct store_txn **out) TALLY_MUST_CHECK;
/* Ends t and frees it in every case. On TALLY_EFULL nothing was written. */
int store_commit(struct store_txn *t) TALLY_MUST_CHECK;
void store_abort(struct store_txn *t);
/* A reader that is used again and again: reset lets go of its snapshot (no
 * page is pinned), renew takes the newest. */
void store_reset(struct store_txn *t);
int store_renew(struct store_txn *t) TALLY_MUST_CHECK;

/* Undo within a write transaction; at most one level. */
int store_savepoint(struct store_txn *t) TALLY_MUST_CHECK;
int store_release(struct store_txn *t) TALLY_MUST_CHECK; /* keep */
void store_rollback(struct store_txn *t);                /* undo */

/* The counters: of a writer they may be changed, and are written by commit. */
struct store_state *store_state(struct store_txn *t);
/* Bytes changed so far in this write transaction, roughly. */
size_t store_dirty_bytes(const struct store_txn *t);

/* 0, TALLY_ENOTFOUND, or a local failure. */
int store_get(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes *out) TALLY_MUST_CHECK;
/* Of the hashed databases, put and del also move the state hash; old.p is
 * the value now stored (as store_get gave it), or NULL if there is none. */
int store_put(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value, struct tally_bytes old) TALLY_MUST_CHECK;
int store_del(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes old) TALLY_MUST_CHECK;
/* Append a key that is greater than all in db. */
int store_append(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value) TALLY_MUST_CHECK;

/* Cursors. seek: the first key >= the given one. Each returns TALLY_ENOTFOUND
 * at the end. A cursor must be closed before its transaction ends. */
int store_iter_open(struct store_txn *t, enum store_db db,
    struct store_iter **out) TALLY_MUST_CHECK;
void store_iter_close(struct store_iter *it);
int store_iter_seek(struct store_iter *it, struct tally_bytes key,
    struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
int store_iter_first(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
int store_iter_next(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
/* The key before the one that it stands on; behind the last one after a seek
 * or a next that found nothing. */
int store_iter_prev(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value) TALLY_MUST_CHECK;
/* Delete what the cursor stands on (databases without a hash). */
int store_iter_del(struct store_iter *it) TALLY_MUST_CHECK;

/* --- loading a whole state into a new directory (restore) */

struct store_load;

/* DIR must not hold a store. */
int store_load_begin(const char *dir, uint64_t map_bytes,
    struct store_load **out, struct tally_errmsg *msg);
/* STORE_ENTRY and STORE_TENANT only, each in ascending key order; expiry and
 * usage are derived. Commits by itself now and then. */
int store_load_put(struct store_load *l, enum store_db db,
    struct tally_bytes key, struct tally_bytes value) TALLY_MUST_CHECK;
/* Write the counters (hash, entries and bytes are what was loaded, applied
 * index and term 0, revisions and positions of events raised far past the saved
 * ones), a new cluster id, and make all of it durable. *out_hash is of what was
 * loaded. Frees l. */
int store_load_finish(struct store_load *l, const struct store_state *saved,
    struct state_hash *out_hash) TALLY_MUST_CHECK;
void store_load_abort(struct store_load *l);

#endif
