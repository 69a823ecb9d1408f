// SPDX-License-Identifier: Apache-2.0
/* Queries on sessions and locks. */
#include <config.h>

#include "fsm/query.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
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

struct locked_file {
	uint64_t ino;
	enum lock_kind kind;
};

typedef int locked_file_fn(
    struct store_txn *t, struct locked_file file, void *arg);

/* Visit the files on which a session has locks. */
static int each_file(
    struct store_txn *t, uint64_t session, locked_file_fn *visit, void *arg)
{
	uint8_t low[LOCK_SESSION_KEY_LEN];
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(t, STORE_LEASE, &it);

	if (err)
		return err;
	err = store_iter_seek(it, lock_session_key(low, session), &key, &value);
	if (!err)
		err = store_iter_next(it, &key, &value);
	while (!err && key.len == LOCK_HELD_KEY_LEN &&
	       memcmp(key.p, low, sizeof(low)) == 0) {
		const struct locked_file file = {
		    get_be64(key.p + 9), (enum lock_kind)key.p[8]};

		err = visit(t, file, arg);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int on_own_file(struct store_txn *t, struct locked_file file, void *arg)
{
	return query_locks(t, file.kind, file.ino, on_own, arg);
}

int query_session_locks(
    struct store_txn *t, uint64_t id, query_lock_fn on_lock, void *arg)
{
	struct query_own own = {id, on_lock, arg};

	return each_file(t, id, on_own_file, &own);
}

/* The files that a tenant's sessions have locked, with repetitions. */
struct query_files {
	struct store_txn *txn;
	uint32_t tenant;
	struct locked_file *v;
	size_t n, cap;
};

static int on_tenant_file(
    struct store_txn *t, struct locked_file file, void *arg)
{
	struct query_files *q = arg;

	(void)t;
	if (q->n == q->cap) {
		q->cap = q->cap ? 2 * q->cap : 64;
		q->v = tally_realloc(q->v, q->cap * sizeof(*q->v));
	}
	q->v[q->n++] = file;
	return 0;
}

static int on_tenant_session(const struct lock_session *s, void *arg)
{
	struct query_files *q = arg;

	if (!s->held || s->tenant != q->tenant)
		return 0;
	return each_file(q->txn, s->id, on_tenant_file, q);
}

static int compare_files(const void *first, const void *second)
{
	const struct locked_file *a = first, *b = second;

	if (a->ino != b->ino)
		return a->ino < b->ino ? -1 : 1;
	return (int)a->kind - (int)b->kind;
}

int query_tenant_locks(
    struct store_txn *t, uint32_t tenant, query_lock_fn on_lock, void *arg)
{
	struct query_files q = {.txn = t, .tenant = tenant};
	int err = query_sessions(t, on_tenant_session, &q);

	if (q.n)
		qsort(q.v, q.n, sizeof(*q.v), compare_files);
	for (size_t i = 0; !err && i < q.n; i++)
		if (!i || compare_files(&q.v[i - 1], &q.v[i]))
			err = query_locks(
			    t, q.v[i].kind, q.v[i].ino, on_lock, arg);
	free(q.v);
	return err;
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
