// SPDX-License-Identifier: Apache-2.0
/* Transactions and savepoints. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <stdlib.h>

#include "base/mem.h"

/* commits is the environment's count from before the transaction began. */
static int txn_load_state(struct store_txn *t, uint64_t commits)
{
	struct tally_bytes raw;
	int err = store_meta_get(t->txn, t->env->meta, "state", &raw);

	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (err || store_state_parse(raw, &t->state, &t->integrity))
		return store_err(MDB_CORRUPTED, "state");
	return t->integrity.commits < commits
		   ? store_err(STORE_ROLLED_BACK, "state")
		   : 0;
}

static int txn_begin(struct store *s, bool is_write, struct store_txn **out)
{
	struct store_txn *t = tally_new(struct store_txn);
	unsigned flags = is_write ? 0 : MDB_RDONLY;
	uint64_t commits;
	int err;

	t->store = s;
	t->is_write = is_write;
	t->env = store_env_ref(s);
	commits = t->env->commits;
	err = STORE_CALL(
	    mdb_txn_begin(t->env->mdb, NULL, flags, &t->txn), "begin");
	if (!err)
		err = txn_load_state(t, commits);
	if (err) {
		store_abort(t);
		return err;
	}
	if (is_write)
		store_journal_begin(t);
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
		err = store_journal_commit(t);
	if (!err)
		err = store_state_write(t);
	if (err) {
		store_abort(t);
		return err;
	}
	err = STORE_CALL(txn_commit_mdb(t->txn), "commit");
	if (!err)
		t->env->commits = t->integrity.commits;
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
	uint64_t commits;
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
	commits = t->env->commits;
	err = STORE_CALL(
	    t->txn ? mdb_txn_renew(t->txn)
		   : mdb_txn_begin(t->env->mdb, NULL, MDB_RDONLY, &t->txn),
	    "renew");
	if (!err)
		err = txn_load_state(t, commits);
	if (err)
		txn_leave(t);
	return err;
}

int store_savepoint(struct store_txn *t)
{
	MDB_txn *child;
	int err;

	tally_assert(t->is_write && !t->parent);
	err = STORE_CALL(
	    mdb_txn_begin(t->env->mdb, t->txn, 0, &child), "savepoint");
	if (err) {
		t->err = err;
		return err;
	}
	t->parent = t->txn;
	t->txn = child;
	t->saved = t->state;
	t->store->journal.saved_len = t->store->journal.effects.len;
	t->saved_integrity = t->integrity;
	return 0;
}

int store_release(struct store_txn *t)
{
	int err;

	tally_assert(t->parent);
	err = STORE_CALL(mdb_txn_commit(t->txn), "release");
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
	t->store->journal.effects.len = t->store->journal.saved_len;
	t->integrity = t->saved_integrity;
}

void store_set_lent(struct store_txn *t, bool is_lent)
{
	t->is_lent = is_lent;
}

struct store_state *store_state(struct store_txn *t)
{
	return &t->state;
}

size_t store_dirty_bytes(const struct store_txn *t)
{
	return t->dirty;
}
