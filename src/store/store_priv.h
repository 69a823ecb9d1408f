/* SPDX-License-Identifier: Apache-2.0
 *
 * For the files of src/store only.
 */
#ifndef TALLY_STORE_STORE_PRIV_H
#define TALLY_STORE_STORE_PRIV_H

#include <lmdb.h>
#include <pthread.h>

#include "base/list.h"
#include "store/store.h"

/* What store_swap replaces. Lives until it is neither the store's own nor of
 * any transaction. */
struct store_env {
	struct store *store;
	MDB_env *mdb;
	MDB_dbi dbi[STORE_DB_COUNT];
	MDB_dbi meta;
	unsigned refs;    /* under the store's lock */
	struct list idle; /* transactions that are reset; under the lock */
};

struct store {
	char *dir;
	struct store_opts opts;
	uint8_t cluster_id[STORE_CLUSTER_ID_LEN];
	pthread_mutex_t lock;
	pthread_cond_t closed;
	struct store_env *env; /* the present one; under the lock */
	unsigned nclosing;     /* old ones that are being closed */
};

struct store_txn {
	struct store *store;
	struct store_env *env; /* NULL: of a reset reader after a swap */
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

/* An environment of its own in dir, with all databases, checked. The caller's
 * to put into the store, or to free. */
int store_env_open(struct store *s, const char *dir, struct store_env **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void store_env_free(struct store_env *e);
/* The present one, counted; given back by unref. */
struct store_env *store_env_ref(struct store *s);
void store_env_unref(struct store_env *e);
/* Remove what store_swap may have left in dir when the process ended. */
void store_swap_clean(const char *dir);

/* LMDB's codes to ours; logs what is neither expected nor "not found". */
int store_err(int mdb, const char *what);
int store_meta_get(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes *out);
int store_meta_put(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes value);
int store_state_write(struct store_txn *t);
/* Revisions and positions of events go on far behind all that clients may have
 * seen of a state that is gone, and the change feed begins anew. parts: in
 * several transactions of that store, where nobody needs half of it; NULL: in
 * one. *t may be another one then, or NULL if it fails. */
int store_step(struct store_txn **t, struct store *parts) TALLY_MUST_CHECK;
/* See store_revision_jump_due; after 0: it has been done. */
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
