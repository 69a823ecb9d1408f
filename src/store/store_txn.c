// SPDX-License-Identifier: Apache-2.0
/* Transactions and savepoints. A transaction is in one of these phases:
 *
 *          begin_read, renew             reset
 *   DETACHED -------------> READING <-----------> PARKED
 *     |  ^                     |         renew       |
 *     |  +---------------------+---------------------+
 *     |     the environment was replaced, or renew failed
 *     |
 *     | begin_write         savepoint
 *     +----------> WRITING <---------> SAVEPOINT
 *                     ^     release, rollback
 *                     | set_lent
 *                     v
 *                    LENT
 *
 * store_commit ends it in WRITING, and store_abort in any phase but LENT.
 *
 * One thread uses a transaction at a time, except that the writer's thread
 * detaches parked readers when it replaces the environment (store_swap.c). A
 * reader therefore enters and leaves PARKED under store.lock, and its owner
 * reads the phase under that lock wherever it may be PARKED. A parked reader is
 * always in the current environment: store_reset compares the two under the
 * same lock. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <stdlib.h>

#include "base/mem.h"

void store_txn_move(struct store_txn *t, enum store_phase to)
{
	static const unsigned allowed[] = {
	    [STORE_DETACHED] = 1 << STORE_READING | 1 << STORE_WRITING,
	    [STORE_READING] = 1 << STORE_PARKED | 1 << STORE_DETACHED,
	    [STORE_PARKED] = 1 << STORE_READING | 1 << STORE_DETACHED,
	    [STORE_WRITING] = 1 << STORE_SAVEPOINT | 1 << STORE_LENT,
	    [STORE_SAVEPOINT] = 1 << STORE_WRITING,
	    [STORE_LENT] = 1 << STORE_WRITING,
	};

	tally_assert(allowed[t->phase] & 1U << to);
	tally_assert((to == STORE_DETACHED) == !t->env);
	tally_assert((to == STORE_SAVEPOINT) == !!t->parent);
	t->phase = to;
}

void store_close_cursors(struct store_txn *t)
{
	for (int db = 0; db < STORE_DB_COUNT; db++) {
		if (t->cursors[db])
			mdb_cursor_close(t->cursors[db]);
		t->cursors[db] = NULL;
	}
}

/* commits is the environment's count from before the transaction began. A
 * later count might include a commit that a reader's snapshot rightly lacks. */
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

static int txn_begin(
    struct store *s, enum store_phase phase, struct store_txn **out)
{
	struct store_txn *t = tally_new(struct store_txn);
	unsigned flags = phase == STORE_WRITING ? 0 : MDB_RDONLY;
	uint64_t commits;
	int err;

	t->store = s;
	t->env = store_env_ref(s);
	store_txn_move(t, phase);
	commits = t->env->commits;
	err = STORE_CALL(
	    mdb_txn_begin(t->env->mdb, NULL, flags, &t->txn), "begin");
	if (!err)
		err = txn_load_state(t, commits);
	if (err) {
		store_abort(t);
		return err;
	}
	if (phase == STORE_WRITING)
		store_journal_begin(t);
	*out = t;
	return 0;
}

int store_begin_write(struct store *s, struct store_txn **out)
{
	return txn_begin(s, STORE_WRITING, out);
}

int store_begin_read(struct store *s, struct store_txn **out)
{
	return txn_begin(s, STORE_READING, out);
}

/* LMDB reports a short write as EIO without setting errno. On most file systems
 * that means the disk is full. */
int store_commit_mdb(MDB_txn *txn)
{
	int rc;

	errno = 0;
	rc = mdb_txn_commit(txn);
	return rc == EIO && errno != EIO ? ENOSPC : rc;
}

int store_commit(struct store_txn *t)
{
	int err = t->err;

	tally_assert(t->phase == STORE_WRITING);
	if (!err)
		err = store_journal_commit(t);
	if (!err)
		err = store_state_write(t);
	if (err) {
		store_abort(t);
		return err;
	}
	store_close_cursors(t);
	/* LMDB frees its transaction even if this fails. */
	err = STORE_CALL(store_commit_mdb(t->txn), "commit");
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
	tally_assert(t->phase != STORE_LENT);
	if (t->phase == STORE_PARKED) /* hide it from a concurrent swap */
		list_del(&t->idle);
	pthread_mutex_unlock(&s->lock);
	store_close_cursors(t);
	if (t->phase == STORE_SAVEPOINT) {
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
	store_txn_move(t, STORE_DETACHED);
	store_env_unref(e);
}

void store_reset(struct store_txn *t)
{
	struct store *s = t->store;
	bool is_reset, is_old;

	pthread_mutex_lock(&s->lock);
	is_reset = !store_txn_may_read(t);
	pthread_mutex_unlock(&s->lock);
	if (is_reset)
		return;
	tally_assert(t->phase == STORE_READING);
	store_close_cursors(t);
	/* This releases the snapshot, but retains the slot
	 * in the reader table. */
	mdb_txn_reset(t->txn);
	pthread_mutex_lock(&s->lock);
	is_old = t->env != s->env;
	if (!is_old) {
		list_add_tail(&t->env->idle, &t->idle);
		store_txn_move(t, STORE_PARKED);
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
	if (t->phase == STORE_PARKED) {
		tally_assert(t->env == s->env);
		list_del(&t->idle);
	} else {
		t->env = s->env;
		t->env->refs++;
	}
	store_txn_move(t, STORE_READING);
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

	tally_assert(t->phase == STORE_WRITING);
	store_close_cursors(t);
	err = STORE_CALL(
	    mdb_txn_begin(t->env->mdb, t->txn, 0, &child), "savepoint");
	if (err) {
		t->err = err;
		return err;
	}
	t->parent = t->txn;
	t->txn = child;
	store_txn_move(t, STORE_SAVEPOINT);
	/* LMDB undoes only the records. These are outside them until
	 * a commit. */
	t->saved = t->state;
	t->store->journal.saved_len = t->store->journal.effects.len;
	t->saved_integrity = t->integrity;
	return 0;
}

int store_release(struct store_txn *t)
{
	int err;

	tally_assert(t->phase == STORE_SAVEPOINT);
	store_close_cursors(t);
	err = STORE_CALL(mdb_txn_commit(t->txn), "release");
	t->txn = t->parent;
	t->parent = NULL;
	store_txn_move(t, STORE_WRITING);
	if (err)
		t->err = err;
	return err;
}

void store_rollback(struct store_txn *t)
{
	tally_assert(t->phase == STORE_SAVEPOINT);
	store_close_cursors(t);
	mdb_txn_abort(t->txn);
	t->txn = t->parent;
	t->parent = NULL;
	store_txn_move(t, STORE_WRITING);
	t->state = t->saved;
	store_journal_rollback(t);
	t->integrity = t->saved_integrity;
}

void store_set_lent(struct store_txn *t, bool is_lent)
{
	tally_assert(t->phase == (is_lent ? STORE_WRITING : STORE_LENT));
	store_txn_move(t, is_lent ? STORE_LENT : STORE_WRITING);
}

struct store_state *store_state(struct store_txn *t)
{
	return &t->state;
}

size_t store_dirty_bytes(const struct store_txn *t)
{
	return t->dirty;
}
