// SPDX-License-Identifier: Apache-2.0
/* Transactions, record access and cursors. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <stdlib.h>

#include "base/mem.h"

/* Estimated page overhead of modifying one record, in bytes. */
enum { TXN_DIRTY_PER_CHANGE = 256 };

static int txn_load_state(struct store_txn *t)
{
	struct tally_bytes raw;
	int err = store_meta_get(t->txn, t->env->meta, "state", &raw);

	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	return store_state_decode(raw, &t->state);
}

static int txn_begin(struct store *s, bool is_write, struct store_txn **out)
{
	struct store_txn *t = tally_new(struct store_txn);
	unsigned flags = is_write ? 0 : MDB_RDONLY;
	int err;

	t->store = s;
	t->is_write = is_write;
	t->env = store_env_ref(s);
	err = store_err(
	    mdb_txn_begin(t->env->mdb, NULL, flags, &t->txn), "begin");
	if (!err)
		err = txn_load_state(t);
	if (err) {
		store_abort(t);
		return err;
	}
	*out = t;
	return 0;
}

int store_begin_write(struct store *s, struct store_txn **out)
{
	return txn_begin(s, true, out);
}

int store_begin_read(struct store *s, struct store_txn **out)
{
	return txn_begin(s, false, out);
}

/* LMDB reports a short write as EIO without setting errno. On most file systems
 * that means the disk is full. */
static int txn_commit_mdb(MDB_txn *txn)
{
	int rc;

	errno = 0;
	rc = mdb_txn_commit(txn);
	return rc == EIO && errno != EIO ? ENOSPC : rc;
}

int store_commit(struct store_txn *t)
{
	int err = t->err;

	tally_assert(!t->parent);
	if (!err)
		err = store_state_write(t);
	if (err) {
		store_abort(t);
		return err;
	}
	err = store_err(txn_commit_mdb(t->txn), "commit");
	store_env_unref(t->env);
	free(t);
	return err;
}

void store_abort(struct store_txn *t)
{
	struct store *s;

	if (!t)
		return;
	s = t->store;
	pthread_mutex_lock(&s->lock);
	if (t->is_idle) /* hide it from a concurrent swap */
		list_del(&t->idle);
	pthread_mutex_unlock(&s->lock);
	if (t->parent) {
		mdb_txn_abort(t->txn);
		t->txn = t->parent;
	}
	if (t->txn)
		mdb_txn_abort(t->txn);
	if (t->env)
		store_env_unref(t->env);
	free(t);
}

/* Release the transaction's environment. */
static void txn_leave(struct store_txn *t)
{
	struct store_env *e = t->env;

	if (t->txn)
		mdb_txn_abort(t->txn);
	t->txn = NULL;
	t->env = NULL;
	if (e)
		store_env_unref(e);
}

void store_reset(struct store_txn *t)
{
	struct store *s = t->store;
	bool is_reset, is_old;

	tally_assert(!t->is_write);
	pthread_mutex_lock(&s->lock);
	is_reset = t->is_idle || !t->env;
	pthread_mutex_unlock(&s->lock);
	if (is_reset)
		return;
	mdb_txn_reset(t->txn);
	pthread_mutex_lock(&s->lock);
	is_old = t->env != s->env;
	if (!is_old) {
		list_add_tail(&t->env->idle, &t->idle);
		t->is_idle = true;
	}
	pthread_mutex_unlock(&s->lock);
	if (is_old)
		txn_leave(t);
}

int store_renew(struct store_txn *t)
{
	struct store *s = t->store;
	int rc;
	int err;

	pthread_mutex_lock(&s->lock);
	if (t->is_idle)
		list_del(&t->idle);
	t->is_idle = false;
	if (!t->env) {
		t->env = s->env;
		t->env->refs++;
	}
	pthread_mutex_unlock(&s->lock);
	rc = t->txn ? mdb_txn_renew(t->txn)
		    : mdb_txn_begin(t->env->mdb, NULL, MDB_RDONLY, &t->txn);
	err = store_err(rc, "renew");
	if (!err)
		err = txn_load_state(t);
	if (!err)
		return 0;
	if (rc)
		txn_leave(t);
	else
		store_reset(t);
	return err;
}

int store_savepoint(struct store_txn *t)
{
	MDB_txn *child;
	int err;

	tally_assert(t->is_write && !t->parent);
	err = store_err(
	    mdb_txn_begin(t->env->mdb, t->txn, 0, &child), "savepoint");
	if (err) {
		t->err = err;
		return err;
	}
	t->parent = t->txn;
	t->txn = child;
	t->saved = t->state;
	return 0;
}

int store_release(struct store_txn *t)
{
	int err;

	tally_assert(t->parent);
	err = store_err(mdb_txn_commit(t->txn), "release");
	t->txn = t->parent;
	t->parent = NULL;
	if (err)
		t->err = err;
	return err;
}

void store_rollback(struct store_txn *t)
{
	tally_assert(t->parent);
	mdb_txn_abort(t->txn);
	t->txn = t->parent;
	t->parent = NULL;
	t->state = t->saved;
}

struct store_state *store_state(struct store_txn *t)
{
	return &t->state;
}

size_t store_dirty_bytes(const struct store_txn *t)
{
	return t->dirty;
}

/* Record a storage error, which dooms the transaction. */
static int txn_fail(struct store_txn *t, int err)
{
	if (err && err != TALLY_ENOTFOUND && !t->err)
		t->err = err;
	return err;
}

int store_get(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes *out)
{
	MDB_val k = store_val(key);
	MDB_val v;
	int rc = mdb_get(t->txn, t->env->dbi[db], &k, &v);

	if (rc == 0)
		*out = store_bytes(v);
	return txn_fail(t, store_err(rc, "get"));
}

int store_put(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value, struct tally_bytes old)
{
	MDB_val k = store_val(key);
	MDB_val v = store_val(value);

	if (store_db_hashed(db)) {
		if (old.p)
			state_hash_sub(&t->state.hash, db, key, old);
		state_hash_add(&t->state.hash, db, key, value);
	}
	t->dirty += key.len + value.len + TXN_DIRTY_PER_CHANGE;
	return txn_fail(
	    t, store_err(mdb_put(t->txn, t->env->dbi[db], &k, &v, 0), "put"));
}

int store_del(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes old)
{
	MDB_val k = store_val(key);

	if (store_db_hashed(db))
		state_hash_sub(&t->state.hash, db, key, old);
	t->dirty += key.len + TXN_DIRTY_PER_CHANGE;
	return txn_fail(
	    t, store_err(mdb_del(t->txn, t->env->dbi[db], &k, NULL), "del"));
}

int store_append(struct store_txn *t, enum store_db db, struct tally_bytes key,
    struct tally_bytes value)
{
	MDB_val k = store_val(key);
	MDB_val v = store_val(value);
	int rc = mdb_put(t->txn, t->env->dbi[db], &k, &v, MDB_APPEND);

	tally_assert(!store_db_hashed(db));
	t->dirty += key.len + value.len + TXN_DIRTY_PER_CHANGE;
	return txn_fail(t, store_err(rc, "append"));
}

int store_iter_open(
    struct store_txn *t, enum store_db db, struct store_iter **out)
{
	struct store_iter *it = tally_new(struct store_iter);
	int rc = mdb_cursor_open(t->txn, t->env->dbi[db], &it->cursor);

	if (rc) {
		free(it);
		return txn_fail(t, store_err(rc, "cursor"));
	}
	it->txn = t;
	*out = it;
	return 0;
}

void store_iter_close(struct store_iter *it)
{
	if (!it)
		return;
	mdb_cursor_close(it->cursor);
	free(it);
}

static int txn_cursor(struct store_iter *it, MDB_val *k, MDB_cursor_op op,
    struct tally_bytes *out_key, struct tally_bytes *out_value)
{
	MDB_val v;
	int rc = mdb_cursor_get(it->cursor, k, &v, op);

	if (rc == 0) {
		*out_key = store_bytes(*k);
		*out_value = store_bytes(v);
	}
	return txn_fail(it->txn, store_err(rc, "cursor"));
}

int store_iter_seek(struct store_iter *it, struct tally_bytes key,
    struct tally_bytes *out_key, struct tally_bytes *out_value)
{
	MDB_val k = store_val(key);

	return txn_cursor(it, &k, MDB_SET_RANGE, out_key, out_value);
}

int store_iter_first(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	MDB_val k;

	return txn_cursor(it, &k, MDB_FIRST, out_key, out_value);
}

int store_iter_next(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	MDB_val k;

	return txn_cursor(it, &k, MDB_NEXT, out_key, out_value);
}

int store_iter_prev(struct store_iter *it, struct tally_bytes *out_key,
    struct tally_bytes *out_value)
{
	MDB_val k;

	return txn_cursor(it, &k, MDB_PREV, out_key, out_value);
}

int store_iter_del(struct store_iter *it)
{
	it->txn->dirty += TXN_DIRTY_PER_CHANGE;
	return txn_fail(
	    it->txn, store_err(mdb_cursor_del(it->cursor, 0), "delete"));
}
