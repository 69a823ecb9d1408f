/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal definitions of the store, and its design.
 *
 * Three objects refer to each other. A store has one current *environment*, an
 * open LMDB file, and each transaction refers to the environment in which it
 * began. A snapshot or a compaction replaces the current environment while
 * readers still use the old one, so environments are counted by reference.
 * store_txn.c has the phases of a transaction.
 *
 * Invariants:
 *
 * 1. No record is returned unless it matches its checksum, which also covers
 *    its key and database. Every read goes through store_record.c, or through
 *    the readers of meta records and the journal, which make the same check.
 * 2. In every commit, state.hash is the sum over the records of the hashed
 *    databases, and integrity.sum that of all checksums outside meta. Every
 *    modification passes through record_account, and both sums are stored in
 *    the transaction that stores the records. They expose what a checksum
 *    cannot: an intact page that is outdated or missing.
 * 3. A transaction that has met a storage error is never committed, because its
 *    sums may include a modification that LMDB has refused. store_txn.err
 *    retains the first error, and store_commit checks it.
 * 4. integrity.commits never decreases within an environment. This process is
 *    the only writer, so a lower number means that the file was overwritten.
 * 5. An environment is closed only after its last transaction has left it.
 *
 * The store never changes a corrupt file in order to repair it. It reports the
 * defect (store_on_corruption); 1, 2 and 4 concern the disk, so they are
 * checked and never asserted.
 */
#ifndef TALLY_STORE_STORE_PRIV_H
#define TALLY_STORE_STORE_PRIV_H

#include <lmdb.h>
#include <pthread.h>
#include <limits.h>

#include "base/buf.h"
#include "base/list.h"
#include "store/store.h"
#include "store/page_reader.h"
#include "store/prefetch.h"

enum {
	STORE_META = 255,   /* number of the meta database in checksums */
	STORE_MAIN_DBI = 1, /* LMDB's catalog of the named databases */
};

/* Further corruption codes for store_err, outside the range of LMDB's. */
enum {
	STORE_BAD_CHECKSUM = -31000,
	STORE_BAD_ORDER,
	STORE_BAD_HASH,
	STORE_ROLLED_BACK,
};

extern const char *const store_names[STORE_DB_COUNT];

/* The scrub's cursor, and the totals of the records up to and including it. */
struct store_scrub {
	enum store_db db;
	size_t key_len;
	uint8_t key[STORE_KEY_MAX];
	uint64_t sum;
	struct state_hash hash;
};

/* Committed with struct store_state, but not part of a backup. */
struct store_integrity {
	uint64_t commits;
	uint64_t sum; /* of the checksums in all databases but meta */
	struct lineage_epoch epoch; /* of the last command entry */
	struct store_scrub scrub;
};

/* One LMDB environment, referenced by the store (until store_swap replaces it)
 * and by each of its transactions. */
struct store_env {
	struct store *store;
	MDB_env *mdb;
	int fd; /* of data.mdb; owned by mdb */
	size_t page_size;
	MDB_dbi dbi[STORE_DB_COUNT];
	MDB_dbi meta;
	_Atomic uint64_t commits; /* as of the last commit by this process */
	_Atomic bool is_replaced; /* its file is unlinked on purpose */
	unsigned refs;            /* protected by store.lock */
	struct list idle; /* parked transactions; protected by store.lock */
};

/* The part of the journal that the write transaction has not stored yet. */
struct store_journal {
	struct tally_buf effects; /* of the current revision */
	size_t saved_len;         /* of effects, at the savepoint */
	struct tally_buf group;   /* finished revisions */
	/* The chunk hashes of the entries that the last effect, and the one
	 * before it, have deleted. A rename deletes its target and its source,
	 * and then writes the target. */
	struct tally_buf deleted, deleted_before;
	uint64_t group_last;
	uint64_t large_revision, large_bytes; /* see journal_trim */
	_Atomic uint64_t keep_from;           /* see store_journal_release */
};

/* The records modified during a compaction. Writer thread only. */
struct store_key_log {
	struct tally_buf keys; /* see store_compact.c */
	uint64_t work_bytes;   /* estimated cost of copying them */
};

struct store {
	struct store_journal journal;
	struct store_key_log key_log;
	_Atomic bool is_compacting;
	char *dir;
	char path[PATH_MAX]; /* of data.mdb */
	struct store_opts opts;
	uint8_t cluster_id[STORE_CLUSTER_ID_LEN];
	pthread_mutex_t lock;
	pthread_cond_t closed;
	struct store_env *env; /* current; protected by lock */
	unsigned nclosing;     /* replaced environments being closed */
};

/* See store_txn.c. */
enum store_phase {
	STORE_DETACHED, /* in no environment */
	STORE_READING,  /* holds a snapshot */
	STORE_PARKED,   /* a reader that has been reset */
	STORE_WRITING,
	STORE_SAVEPOINT, /* writing, in a child transaction */
	STORE_LENT,      /* a writer that another thread is reading */
};

struct store_txn {
	struct store *store;
	enum store_phase phase; /* while parked, protected by store.lock */
	struct store_env *env;  /* NULL while detached */
	struct list idle;       /* in env, while parked */
	MDB_txn *txn;
	MDB_txn *parent; /* in STORE_SAVEPOINT, txn is its child */
	/* For access to single records, opened on demand. LMDB searches only
	 * a cursor's leaf if the key belongs there, as it does for the write
	 * after a read, or in a run of neighbouring keys. */
	MDB_cursor *cursors[STORE_DB_COUNT];
	bool is_journaled;
	int err; /* first failure */
	size_t dirty;
	struct store_state state;
	struct store_state saved; /* at the savepoint */
	struct store_integrity integrity;
	struct store_integrity saved_integrity;
};

/* Close t->cursors. Call this before t->txn ends, is reset or gets a child. */
void store_close_cursors(struct store_txn *t);
/* Change the phase of t, and assert that the transition is allowed. */
void store_txn_move(struct store_txn *t, enum store_phase to);

static inline bool store_txn_may_write(const struct store_txn *t)
{
	return t->phase == STORE_WRITING || t->phase == STORE_SAVEPOINT;
}

static inline bool store_txn_may_read(const struct store_txn *t)
{
	return t->phase != STORE_DETACHED && t->phase != STORE_PARKED;
}

/* Records of the meta database. */
#define STORE_ANCHOR_KEY "audit"
#define STORE_EPOCHS_KEY "epochs"

/* A store file as seen by the page reader. */
struct store_file {
	struct page_reader reader;
	struct page_tree meta;
	struct page_tree trees[STORE_DB_COUNT];
	uint32_t format; /* 0 if unreadable */
	bool has_cluster_id;
	struct store_ancestry ancestry;
	bool has_anchor;
	uint8_t anchor[STORE_ANCHOR_LEN];
	struct store_info info;
	struct store_integrity integrity; /* zero if unreadable */
	struct lineage *lineage; /* optional; receives the past epochs */
};

/* Read the catalog and metadata; see page_reader_open. Also fails with
 * TALLY_EVERSION. The caller closes f->reader in any case. */
int store_file_open(
    struct store_file *f, const char *path, bool use_previous) TALLY_MUST_CHECK;
/* Likewise, for an f that is zero except for its lineage. */
int store_file_read(
    struct store_file *f, const char *path, bool use_previous) TALLY_MUST_CHECK;
/* Decode the record STORE_EPOCHS_KEY. */
void store_lineage_parse(struct tally_bytes past, struct lineage *out);
/* Read one record of the meta database into a struct store_file. */
void store_file_on_meta(const struct page_record *record, void *file);
/* Verify all pages and records, and the state hash. */
int store_file_verify(struct store_file *f) TALLY_MUST_CHECK;

/* The low half of a checksum covers db, key, the value's length and the head of
 * a long value, so these can be checked without reading the rest. raw includes
 * the checksum. */
uint64_t store_checksum(
    unsigned db, struct tally_bytes key, struct tally_bytes value);
bool store_key_matches(
    unsigned db, struct tally_bytes key, struct tally_bytes raw);
bool store_record_is_valid(
    unsigned db, struct tally_bytes key, struct tally_bytes raw);
/* Write a record without changing the state hash or the sum of checksums. */
int store_write(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value, uint64_t checksum) TALLY_MUST_CHECK;
bool store_scrub_has_passed(
    const struct store_scrub *s, enum store_db db, struct tally_bytes key);

/* The progress of a cursor through consecutive records; see store_scan.c. */
struct store_scan {
	uintptr_t at, previous; /* addresses of the last keys; only compared */
	size_t pages;           /* passed so far */
	size_t value_pages;     /* of the current record, outside its leaf */
	size_t check_at;        /* in pages */
	long reads;             /* by the thread, at the last check */
	bool reads_values;      /* and not only their heads */
};

/* Report that a cursor has jumped to key, which points into its page. */
void store_scan_start(
    struct store_scan *s, enum store_db db, struct tally_bytes key);
/* Report that it has moved to the next record, and prefetch within prefix if
 * that is due. Returns an LMDB code. */
int store_scan_step(struct store_scan *s, struct store_txn *t, enum store_db db,
    struct tally_bytes prefix, struct tally_bytes key, size_t raw_len);
/* Let this thread's next cursor continue s if it starts where s has ended. */
void store_scan_suspend(const struct store_scan *s, enum store_db db);
/* Set *out to the start of the named database, as last committed before t. It
 * is valid as long as t. Returns an LMDB code. */
int store_prefetch_init(
    struct store_txn *t, const char *name, struct prefetch *out);

/* Open or create the environment in dir. The caller installs or frees it. */
int store_env_open(struct store *s, const char *dir, bool is_new,
    struct store_env **out) TALLY_MUST_CHECK;
void store_env_free(struct store_env *e);
/* Acquire or release a reference to the current environment. */
struct store_env *store_env_ref(struct store *s);
void store_env_unref(struct store_env *e);
/* Remove the files of an interrupted store_swap. */
void store_swap_clean(const char *dir, const char *staging);
/* Open dir/data.mdb for store_install. No error is fatal. */
int store_open_staged(
    struct store *s, const char *dir, struct store_env **out) TALLY_MUST_CHECK;
/* Replace the store with e, which is open in dir and synced. Takes ownership of
 * e on success. TALLY_EIO is fatal. */
int store_install(
    struct store *s, const char *dir, struct store_env *e) TALLY_MUST_CHECK;
/* Tell a compaction, if there is one, that the writer modifies a record of db,
 * which may be STORE_META. Every modification must be reported. */
void store_log_key(
    struct store *s, unsigned db, struct tally_bytes key, size_t value_len);
/* Like mdb_txn_commit, but a full disk always gives ENOSPC. */
int store_commit_mdb(MDB_txn *txn);

/* Translate an LMDB error code, and log it if it is unexpected. */
int store_err(int mdb, const char *what);
/* Evaluate an LMDB call with store_is_in_lmdb set, and translate its result. */
#define STORE_CALL(call, what) (store_is_in_lmdb = true, store_err(call, what))
int store_meta_get(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes *out);
int store_meta_put(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes value);
int store_meta_put_bytes(MDB_txn *txn, MDB_dbi meta, struct tally_bytes key,
    struct tally_bytes value);
/* Journal hooks of a write transaction. A NULL value is a deletion. */
void store_journal_begin(struct store_txn *t);
void store_journal_add(struct store_txn *t, enum store_db db,
    struct tally_bytes key, const struct tally_bytes *value,
    struct tally_bytes old);
void store_journal_rollback(struct store_txn *t); /* to the savepoint */
int store_journal_commit(struct store_txn *t) TALLY_MUST_CHECK;
int store_state_write(struct store_txn *t);
int store_state_parse(struct tally_bytes raw, struct store_state *state,
    struct store_integrity *out);
/* Advance revisions and event positions past any that clients may have seen,
 * and clear the change feed. If parts is not NULL, intermediate commits to that
 * store are allowed; *t is then replaced, or NULL after a failure. */
int store_revision_jump(
    struct store_txn **t, struct store *parts) TALLY_MUST_CHECK;
/* Schedule a revision jump after that log index, or cancel it with 0. */
int store_revision_jump_later(
    struct store_txn *t, uint64_t after) TALLY_MUST_CHECK;

static inline MDB_val store_val(struct tally_bytes b)
{
	union { /* LMDB takes a plain pointer and does not write through it */
		const uint8_t *in;
		void *out;
	} p = {.in = b.p};

	return (MDB_val){b.len, p.out};
}

static inline struct tally_bytes store_bytes(MDB_val v)
{
	return tally_bytes(v.mv_data, v.mv_size);
}

static inline struct tally_bytes store_payload(struct tally_bytes raw)
{
	return tally_bytes(
	    raw.p + STORE_CHECKSUM_LEN, raw.len - STORE_CHECKSUM_LEN);
}

static inline bool store_db_hashed(enum store_db db)
{
	return db == STORE_ENTRY || db == STORE_TENANT || db == STORE_LEASE ||
	       db == STORE_LOCK;
}

#define STORE_ANCESTRY_KEY "ancestry"
int store_put_ancestry(struct store_txn *t, const struct store_ancestry *a);
/* Set the last revision of the ancestors that lack one. */
int store_end_ancestry(struct store_txn *t, uint64_t last);

#endif
