/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal definitions of the store.
 */
#ifndef TALLY_STORE_STORE_PRIV_H
#define TALLY_STORE_STORE_PRIV_H

#include <lmdb.h>
#include <pthread.h>

#include "base/list.h"
#include "store/store.h"

/* One LMDB environment, referenced by the store (until store_swap replaces it)
 * and by each of its transactions. */
struct store_env {
	struct store *store;
	MDB_env *mdb;
	MDB_dbi dbi[STORE_DB_COUNT];
	MDB_dbi meta;
	unsigned refs;    /* protected by store.lock */
	struct list idle; /* reset transactions; protected by store.lock */
};

struct store {
	char *dir;
	struct store_opts opts;
	uint8_t cluster_id[STORE_CLUSTER_ID_LEN];
	pthread_mutex_t lock;
	pthread_cond_t closed;
	struct store_env *env; /* current; protected by lock */
	unsigned nclosing;     /* replaced environments being closed */
};

struct store_txn {
	struct store *store;
	struct store_env *env; /* NULL for a reset reader after a swap */
	struct list idle;      /* in env, while is_idle */
	bool is_idle;
	MDB_txn *txn;
	MDB_txn *parent; /* while a savepoint is open, txn is its child */
	bool is_write;
	int err; /* first failure */
	size_t dirty;
	struct store_state state;
	struct store_state saved; /* at the savepoint */
};

struct store_iter {
	struct store_txn *txn;
	MDB_cursor *cursor;
};

/* Open and validate the environment in dir. The caller installs or frees it. */
int store_env_open(struct store *s, const char *dir, struct store_env **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void store_env_free(struct store_env *e);
/* Acquire or release a reference to the current environment. */
struct store_env *store_env_ref(struct store *s);
void store_env_unref(struct store_env *e);
/* Remove the files of an interrupted store_swap. */
void store_swap_clean(const char *dir);

/* Translate an LMDB error code, and log it if it is unexpected. */
int store_err(int mdb, const char *what);
int store_meta_get(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes *out);
int store_meta_put(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes value);
int store_state_write(struct store_txn *t);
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

static inline bool store_db_hashed(enum store_db db)
{
	return db == STORE_ENTRY || db == STORE_TENANT || db == STORE_LEASE ||
	       db == STORE_LOCK;
}

#endif
