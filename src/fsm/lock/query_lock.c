// SPDX-License-Identifier: Apache-2.0
/* Queries on sessions and locks. */
#include <config.h>

#include "fsm/query.h"

#include <string.h>

#include "fsm/fsm.h"

int query_lock_counts(struct store_txn *t, struct lock_counts *out)
{
	uint8_t key[LOCK_SESSION_KEY_LEN];
	struct tally_bytes raw;
	int err;

	*out = (struct lock_counts){0};
	err = store_get(t, STORE_LEASE, lock_session_key(key, 0), &raw);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return lock_counts_decode(raw, out);
}

int query_session(struct store_txn *t, uint64_t id, struct lock_session *out)
{
	uint8_t key[LOCK_SESSION_KEY_LEN];
	struct tally_bytes raw = {0};
	int err = TALLY_ENOTFOUND;

	if (id) /* ID 0 holds the counts */
		err =
		    store_get(t, STORE_LEASE, lock_session_key(key, id), &raw);
	if (!err)
		err = lock_session_decode(
		    tally_bytes(key, sizeof(key)), raw, out);
	return err == TALLY_ENOTFOUND ? TALLY_ESESSION : err;
}

int query_sessions(struct store_txn *t,
    int (*on_session)(const struct lock_session *s, void *arg), void *arg)
{
	uint8_t low[LOCK_SESSION_KEY_LEN];
	struct tally_bytes key, value;
	struct lock_session s = {0};
	struct store_iter *it;
	int err = store_iter_open(t, STORE_LEASE, &it);

	if (err)
		return err;
	while (!err && s.id < UINT64_MAX) { /* seek past the per-file counts */
		err = store_iter_seek(
		    it, lock_session_key(low, s.id + 1), &key, &value);
		if (!err)
			err = lock_session_decode(key, value, &s);
		if (!err)
			err = on_session(&s, arg);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int query_lock_record(struct store_txn *t, enum lock_kind kind, uint64_t ino,
    struct lock_reader *out)
{
	uint8_t key[LOCK_KEY_LEN];
	struct tally_bytes raw;
	int err = store_get(t, STORE_LOCK, lock_key(key, kind, ino), &raw);

	*out = (struct lock_reader){0};
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return lock_reader_open(raw, out);
}

int query_locks(struct store_txn *t, enum lock_kind kind, uint64_t ino,
    query_lock_fn on_lock, void *arg)
{
	struct lock_reader record;
	int err = query_lock_record(t, kind, ino, &record);

	while (!err && record.left) {
		struct lock_entry e;

		err = lock_reader_next(&record, &e);
		if (!err)
			err = on_lock(kind, ino, &e, arg);
	}
	return err;
}

/* A filter for the locks of one session. */
struct query_own {
	uint64_t session;
	query_lock_fn on_lock;
	void *arg;
};

static int on_own(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg)
{
	const struct query_own *o = arg;

	return e->session == o->session ? o->on_lock(kind, ino, e, o->arg) : 0;
}

int query_session_locks(
    struct store_txn *t, uint64_t id, query_lock_fn on_lock, void *arg)
{
	struct query_own own = {id, on_lock, arg};
	uint8_t low[LOCK_SESSION_KEY_LEN];
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_LEASE, &it);

	if (err)
		return err;
	err = store_iter_seek(it, lock_session_key(low, id), &key, &value);
	if (!err)
		err = store_iter_next(it, &key, &value);
	while (!err && key.len == LOCK_HELD_KEY_LEN &&
	       memcmp(key.p, low, sizeof(low)) == 0) {
		err = query_locks(t, (enum lock_kind)key.p[8],
		    get_be64(key.p + 9), on_own, &own);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

struct query_test {
	const struct lock_entry *want;
	struct lock_entry *out;
	bool found;
};

static int on_test(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg)
{
	struct query_test *q = arg;

	(void)kind;
	(void)ino;
	if (e->fence && lock_conflicts(e, q->want) &&
	    (!q->found || e->start < q->out->start)) {
		*q->out = *e;
		q->found = true;
	}
	return 0;
}

int query_lock_test(struct store_txn *t, enum lock_kind kind, uint64_t ino,
    const struct lock_entry *want, struct lock_entry *out)
{
	struct query_test q = {want, out, false};
	int err = query_locks(t, kind, ino, on_test, &q);

	return !err && !q.found ? TALLY_ENOTFOUND : err;
}

static int on_fence(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg)
{
	uint64_t *fence = arg;

	(void)kind;
	(void)ino;
	if (e->fence > *fence)
		*fence = e->fence;
	return 0;
}

int query_fence(struct store_txn *t, uint64_t ino, uint64_t *out)
{
	int err;

	*out = 0;
	err = query_locks(t, LOCK_FLOCK, ino, on_fence, out);
	if (!err && !*out)
		err = query_locks(t, LOCK_POSIX, ino, on_fence, out);
	return !err && !*out ? TALLY_ENODATA : err;
}
