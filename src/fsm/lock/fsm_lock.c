// SPDX-License-Identifier: Apache-2.0
/* File locks. A file's record lists its grants, followed by waiting requests in
 * arrival order. A wait is granted by the command that unblocks it, so all
 * nodes agree on the order. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "base/mem.h"

/* --- the list in memory */

static void lock_remove(struct fsm_locks *l, uint32_t at)
{
	tally_assert(at < l->n);
	l->n--;
	memmove(l->v + at, l->v + at + 1, (l->n - at) * sizeof(l->v[0]));
}

static void lock_insert(
    struct fsm_locks *l, uint32_t at, const struct lock_entry *e)
{
	tally_assert(l->n < FSM_LOCKS_CAP && at <= l->n);
	memmove(l->v + at + 1, l->v + at, (l->n - at) * sizeof(l->v[0]));
	l->v[at] = *e;
	l->n++;
}

static uint32_t lock_grants(const struct fsm_locks *l)
{
	uint32_t n = 0;

	while (n < l->n && l->v[n].fence)
		n++;
	return n;
}

/* Remove e's range from its owner's grants. Unless unlocking, merge adjacent
 * and overlapping grants of the same type into e. */
static void lock_carve(
    struct fsm_locks *l, struct lock_entry *e, bool is_unlock)
{
	for (uint32_t i = 0; i < l->n && l->v[i].fence;) {
		struct lock_entry *g = &l->v[i];
		struct lock_entry right = *g;

		if (!lock_same_owner(g, e) || g->start > e->end + 1 ||
		    e->start > g->end + 1) {
			i++;
		} else if (!is_unlock && g->type == e->type) {
			e->start = g->start < e->start ? g->start : e->start;
			e->end = g->end > e->end ? g->end : e->end;
			lock_remove(l, i);
		} else if (!lock_overlaps(g, e)) {
			i++;
		} else if (g->start < e->start) {
			g->end = e->start - 1;
			i++;
			if (right.end > e->end) {
				right.start = e->end + 1;
				lock_insert(l, i++, &right);
			}
		} else if (g->end > e->end) {
			g->start = e->end + 1;
			i++;
		} else {
			lock_remove(l, i);
		}
	}
}

/* Ranges of one type become one if they overlap or are adjacent. */
static bool lock_can_merge(
    const struct lock_entry *a, const struct lock_entry *b)
{
	return a->type == b->type && a->start <= b->end + 1 &&
	       b->start <= a->end + 1;
}

static void lock_grant(struct fsm_ctx *c, struct fsm_locks *l,
    const struct lock_entry *request, struct lock_entry *out)
{
	*out = *request;
	out->fence = fsm_fence(c);
	/* Cancelling a request releases its grant. That must not happen to a
	 * grant that includes bytes which the owner had locked before. */
	for (uint32_t i = 0; i < l->n && l->v[i].fence; i++) {
		const struct lock_entry *g = &l->v[i];

		if (l->kind == LOCK_POSIX && lock_same_owner(g, out) &&
		    (lock_overlaps(g, out) || lock_can_merge(g, out)))
			out->wait = 0;
	}
	lock_carve(l, out, false);
	lock_insert(l, lock_grants(l), out);
}

/* As on Linux, only grants block a request. If waiters did too, a nested shared
 * lock would deadlock with a writer that is waiting for the outer one. */
static bool lock_is_blocked(
    const struct fsm_locks *l, const struct lock_entry *e)
{
	for (uint32_t i = 0; i < l->n && l->v[i].fence; i++)
		if (lock_conflicts(&l->v[i], e))
			return true;
	return false;
}

/* Grant every unblocked wait. Restart after each grant, because a downgrade to
 * a shared lock can unblock an earlier wait. */
static int lock_serve(struct fsm_ctx *c, struct fsm_locks *l)
{
	struct lock_entry granted;
	bool again = true;
	int err = 0;

	while (!err && again) {
		again = false;
		for (uint32_t i = lock_grants(l); !err && i < l->n; i++) {
			struct lock_entry e = l->v[i];

			if (lock_is_blocked(l, &e))
				continue;
			lock_remove(l, i);
			lock_grant(c, l, &e, &granted);
			err = fsm_reclaim_revoke(c, l, &e, 0);
			if (!err)
				err = fsm_session_adjust(c, e.session, 0, 1);
			c->fsm->lock_events++;
			again = true;
			break;
		}
	}
	return err;
}

/* --- the record */

static int lock_load(struct fsm_ctx *c, enum lock_kind kind, uint64_t ino,
    struct fsm_locks **out)
{
	struct fsm_locks *l = &c->fsm->locks;
	uint8_t key[LOCK_KEY_LEN];
	struct tally_bytes raw;
	int err;

	l->kind = kind;
	l->ino = ino;
	l->n = l->old_n = l->old_waits = 0;
	*out = l;
	err = store_get(c->txn, STORE_LOCK, lock_key(key, kind, ino), &raw);
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	err = lock_entries_decode(raw, l->v, FSM_LOCKS_CAP, &l->n);
	for (uint32_t i = 0; !err && i < l->n; i++)
		l->was[l->old_n++] = l->v[i].session;
	l->old_waits = l->n - lock_grants(l);
	return err;
}

static int lock_update_held(
    struct fsm_ctx *c, const struct fsm_locks *l, uint64_t session, int64_t by)
{
	uint8_t key[LOCK_HELD_KEY_LEN], value[4];
	struct tally_bytes k = lock_held_key(key, session, l->kind, l->ino);
	struct tally_bytes raw;
	int64_t held = by;
	int err = store_get(c->txn, STORE_LEASE, k, &raw);

	if (!err && raw.len != sizeof(value))
		err = TALLY_ECORRUPT;
	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (!err)
		held += get_le32(raw.p);
	put_le32(value, (uint32_t)held);
	if (held)
		err = fsm_record_put(
		    c, STORE_LEASE, k, tally_bytes(value, sizeof(value)));
	else
		err = fsm_record_del(c, STORE_LEASE, k);
	return err ? err : fsm_session_adjust(c, session, by, 0);
}

static int lock_cmp_ids(const void *a, const void *b)
{
	const uint64_t *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

/* Update the per-session lock counts that have changed since lock_load. */
static int lock_update_sessions(struct fsm_ctx *c, struct fsm_locks *l)
{
	uint32_t w = 0, i = 0;
	int err = 0;

	for (uint32_t k = 0; k < l->n; k++)
		l->is[k] = l->v[k].session;
	qsort(l->was, l->old_n, sizeof(l->was[0]), lock_cmp_ids);
	qsort(l->is, l->n, sizeof(l->is[0]), lock_cmp_ids);
	while (!err && (w < l->old_n || i < l->n)) {
		uint64_t session =
		    i == l->n || (w < l->old_n && l->was[w] < l->is[i])
			? l->was[w]
			: l->is[i];
		int64_t by = 0;

		for (; w < l->old_n && l->was[w] == session; w++)
			by--;
		for (; i < l->n && l->is[i] == session; i++)
			by++;
		if (by)
			err = lock_update_held(c, l, session, by);
	}
	return err;
}

static int lock_save(struct fsm_ctx *c, struct fsm_locks *l)
{
	struct tally_buf *rec = &c->fsm->record;
	int64_t waits = (int64_t)l->n - lock_grants(l);
	int64_t old_waits = l->old_waits;
	uint8_t buf[LOCK_KEY_LEN];
	struct tally_bytes key = lock_key(buf, l->kind, l->ino);
	int err = lock_update_sessions(c, l);

	if (!err)
		err = fsm_lock_count(c, 0,
		    ((int64_t)l->n - waits) - ((int64_t)l->old_n - old_waits),
		    waits - old_waits);
	if (err)
		return err;
	if (l->n == 0)
		return l->old_n ? fsm_record_del(c, STORE_LOCK, key) : 0;
	tally_buf_reset(rec);
	lock_entries_encode(l->v, l->n, rec);
	return rec->err
		   ? TALLY_ENOMEM
		   : fsm_record_put(c, STORE_LOCK, key, tally_buf_bytes(rec));
}

int fsm_lock_drop(struct fsm_ctx *c, enum lock_kind kind, uint64_t ino,
    uint64_t session, uint32_t *reclaimable)
{
	struct fsm_locks *l;
	int err = lock_load(c, kind, ino, &l);

	if (err)
		return err;
	if (!l->n)
		return TALLY_ECORRUPT; /* the session lists this file */
	for (uint32_t i = 0; !err && i < l->n;) {
		if (l->v[i].session != session) {
			i++;
			continue;
		}
		if (l->v[i].fence && *reclaimable) {
			--*reclaimable;
			err = fsm_reclaim_add(c, l, &l->v[i]);
		}
		lock_remove(l, i);
	}
	if (!err)
		err = lock_serve(c, l);
	return err ? err : lock_save(c, l);
}

/* Return TALLY_ESESSION unless the file has the grant that fence names. */
static int lock_check_grant(struct fsm_ctx *c, const struct cmd_fence *fence)
{
	for (enum lock_kind kind = LOCK_FLOCK; kind <= LOCK_POSIX; kind++) {
		struct fsm_locks *l;
		const int err = lock_load(c, kind, fence->ino, &l);

		if (err)
			return err;
		for (uint32_t i = 0; i < l->n && l->v[i].fence; i++)
			if (l->v[i].session == fence->session &&
			    (!fence->number || l->v[i].fence == fence->number))
				return 0;
	}
	return TALLY_ESESSION;
}

int fsm_check_fence(struct fsm_ctx *c, const struct cmd_fence *fence)
{
	struct lock_session s;
	const int err = query_session(c->txn, fence->session, &s);

	if (err)
		return err;
	if (s.tenant != c->tenant.id || s.is_revoked)
		return TALLY_ESESSION;
	return fence->ino ? lock_check_grant(c, fence) : 0;
}

/* --- locks that were taken by name */

static bool lock_loss_is_enabled(struct fsm_ctx *c)
{
	return fsm_log_format(store_state(c->txn)) >= CMD_VERSION_LOCK_LOSS;
}

/* The lock of an open file requires that file to exist, and follows it. */
static bool lock_is_by_name(const struct cmd *op)
{
	return op->key.len && !(op->flags & CMD_F_MUST_EXIST) &&
	       !op->lock.is_posix;
}

/* The hash only has to tell the hard links of one file apart. It is never 0. */
static uint64_t lock_name_hash(struct tally_bytes path)
{
	return XXH3_64bits(path.p, path.len) | 1;
}

/* A session that is left with nothing ends, so that its client notices even if
 * it only renews or waits. */
static int lock_drop_named(
    struct fsm_ctx *c, struct fsm_locks *l, uint64_t name_hash)
{
	uint64_t *sessions = tally_alloc(l->n * sizeof(*sessions));
	uint32_t dropped = 0, kept = 0;
	int err = 0;

	for (uint32_t i = 0; i < l->n; i++) {
		if (l->v[i].name_hash == name_hash)
			sessions[dropped++] = l->v[i].session;
		else
			l->v[kept++] = l->v[i];
	}
	l->n = kept;
	if (dropped) {
		err = lock_serve(c, l);
		if (!err)
			err = lock_save(c, l);
	}
	for (uint32_t i = 0; !err && i < dropped; i++)
		err = fsm_session_end_if_empty(c, sessions[i]);
	free(sessions);
	return err;
}

int fsm_lock_drop_name(struct fsm_ctx *c, struct tally_bytes path, uint64_t ino)
{
	const struct tally_buf record = c->fsm->record;
	struct fsm_locks *l;
	int err = lock_load(c, LOCK_FLOCK, ino, &l);

	if (err || !l->n)
		return err;
	c->fsm->record = tally_buf(SIZE_MAX);
	err = lock_drop_named(c, l, lock_name_hash(path));
	tally_buf_fini(&c->fsm->record);
	c->fsm->record = record;
	return err;
}

/* --- operations */

/* Find the file by path or inode number. *out_ino is 0 if it has to be
 * created. */
static int lock_find(struct fsm_ctx *c, const struct cmd *op, uint64_t *out_ino)
{
	struct fsm_entry node;
	int err;

	*out_ino = op->ino;
	if (!op->key.len) /* an unlinked file can still be locked */
		return tally_ino_is_chosen(op->ino) ||
			       (op->ino &&
				   op->ino < store_state(c->txn)->next_ino)
			   ? 0
			   : TALLY_ENOTFOUND;
	err = fsm_load(c, op->key, &node);
	if (err)
		return err;
	if (op->ino && (!node.exists || node.e.ino != op->ino))
		return TALLY_ESTALE;
	*out_ino = node.exists ? node.e.ino : 0;
	if (!node.exists)
		return op->flags & CMD_F_MUST_EXIST || op->type != CMD_LOCK
			   ? TALLY_ENOTFOUND
			   : 0;
	if (node.e.kind != TALLY_KIND_FILE)
		return node.e.kind == TALLY_KIND_DIR ? TALLY_EISDIR
						     : TALLY_ENOTREG;
	return 0;
}

/* Create an empty file, as flock(1) does. */
static int lock_create(struct fsm_ctx *c, const struct cmd *op,
    struct cmd_result *r, uint64_t *out_ino)
{
	struct cmd set = cmd_as(op, CMD_SET);
	int err;

	set.flags = CMD_F_CREATE_ONLY;
	set.value = tally_bytes("", 0);
	err = fsm_op_set(c, &set, r);
	*out_ino = r->attr.ino;
	r->has_attr = false;
	return err;
}

static int lock_request(const struct cmd *op, struct lock_entry *out)
{
	bool is_range = op->lock.is_posix && (op->lock.start || op->lock.end);

	*out = (struct lock_entry){.session = op->lock.session.id,
	    .owner = op->lock.owner,
	    .start = is_range ? op->lock.start : 0,
	    .end = is_range ? op->lock.end : LOCK_END,
	    .wait = op->lock.wait,
	    .pid = op->lock.pid,
	    .type = op->lock.is_shared ? LOCK_SHARED : LOCK_EXCLUSIVE};
	return out->start > out->end || out->end > LOCK_END ? TALLY_EINVAL : 0;
}

static void lock_set_result(struct cmd_result *r, const struct lock_entry *e,
    uint64_t session, uint64_t ino)
{
	r->succeeded = e->fence != 0;
	r->has_number = r->succeeded;
	r->number = (int64_t)e->fence;
	tally_buf_reset(&r->data);
	tally_buf_le64(&r->data, session);
	tally_buf_le64(&r->data, ino);
}

/* Find a grant that already covers e, or an identical queued request. */
static const struct lock_entry *lock_find_existing(
    const struct fsm_locks *l, const struct lock_entry *e)
{
	for (uint32_t i = 0; i < l->n; i++) {
		const struct lock_entry *g = &l->v[i];

		if (!lock_same_owner(g, e))
			continue;
		if (g->fence && g->type == e->type && g->start <= e->start &&
		    g->end >= e->end)
			return g;
		if (!g->fence && g->wait == e->wait)
			return g;
	}
	return NULL;
}

/* Decide, without changing anything, whether to grant (*out_now), queue or
 * refuse a request. */
static int lock_check(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *e, const struct cmd *op, uint32_t held,
    bool *out_now)
{

	uint64_t of_tenant = 0;
	int err = 0;

	*out_now = !lock_is_blocked(l, e);
	if (!*out_now && !e->wait)
		return TALLY_ELOCKED;
	err =
	    fsm_counter_get(c->txn, FSM_COUNT_LOCKS, c->tenant.id, &of_tenant);
	if (err)
		return err;
	if (l->n >= FSM_LOCKS_FILE_MAX || held >= FSM_LOCKS_SESSION_MAX ||
	    of_tenant >= (fsm_is_operator(c) ? FSM_LOCKS_OPERATOR_MAX
					     : FSM_LOCKS_TENANT_MAX))
		return TALLY_ENOLOCK;
	return !*out_now && op->lock.is_posix ? fsm_lock_check_deadlock(c, l, e)
					      : 0;
}

static int lock_put(struct fsm_ctx *c, const struct cmd *op,
    struct fsm_locks *l, struct lock_entry *e, bool now)
{
	struct lock_entry request = *e;
	int err = 0;

	if (now) {
		lock_grant(c, l, &request, e);
		err = fsm_reclaim_revoke(c, l, &request, op->lock.reclaim);
	} else {
		/* Conversion first releases the old lock; see flock(2). */
		if (!op->lock.is_posix)
			lock_carve(l, &request, true);
		lock_insert(l, l->n, e);
	}
	/* A release or downgrade may have unblocked waiters. */
	if (!err)
		err = lock_serve(c, l);
	for (uint32_t i = 0; !err && !now && i < l->n; i++)
		if (l->v[i].session == e->session && l->v[i].wait == e->wait)
			*e = l->v[i];
	return err ? err : lock_save(c, l);
}

/* Parse the request and load its file's locks. */
static int lock_begin(struct fsm_ctx *c, const struct cmd *op,
    struct lock_entry *e, uint64_t *out_ino, struct fsm_locks **out)
{
	int err = lock_request(op, e);

	if (!err)
		err = lock_find(c, op, out_ino);
	if (!err)
		err = lock_load(c, op->lock.is_posix ? LOCK_POSIX : LOCK_FLOCK,
		    *out_ino, out);
	return err;
}

static int lock_acquire(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const struct lock_entry *known;
	struct fsm_session s = {0};
	struct lock_entry e;
	struct fsm_locks *l;
	uint64_t ino;
	bool now;
	int err = op->lock.session.id
		      ? fsm_session_load(c, &op->lock.session, &s)
		      : fsm_session_check_new(c, &op->lock.session);

	if (!err && s.s.is_revoked)
		err = TALLY_ESESSION;
	if (!err)
		err = lock_begin(c, op, &e, &ino, &l);
	if (err)
		return err;
	if (lock_is_by_name(op) && lock_loss_is_enabled(c))
		e.name_hash = lock_name_hash(op->key);
	known = op->lock.session.id ? lock_find_existing(l, &e) : NULL;
	if (known) {
		lock_set_result(r, known, op->lock.session.id, ino);
		return 0;
	}
	err = lock_check(c, l, &e, op, s.s.held, &now);
	if (!err && op->lock.reclaim)
		err = fsm_reclaim_check(c, l, &e, op->lock.reclaim);
	if (!err && !ino)
		err = lock_create(c, op, r, &l->ino);
	if (!err && !op->lock.session.id)
		err = fsm_session_new(c, &op->lock.session, &e.session);
	if (!err)
		err = lock_put(c, op, l, &e, now);
	if (!err)
		lock_set_result(r, &e, e.session, l->ino);
	return err;
}

/* Cancel a request. If it has been granted meanwhile, release it.
 * Returns true if l changed. */
static bool lock_cancel(struct fsm_locks *l, const struct cmd *op)
{
	for (uint32_t i = 0; i < l->n; i++) {
		const struct lock_entry *e = &l->v[i];

		if (e->session != op->lock.session.id ||
		    e->wait != op->lock.wait)
			continue;
		lock_remove(l, i);
		return true;
	}
	return false;
}

static int lock_release(struct fsm_ctx *c, const struct cmd *op)
{
	struct fsm_session s;
	struct lock_entry e;
	struct fsm_locks *l;
	uint64_t ino;
	int err = fsm_session_load(c, &op->lock.session, &s);

	if (!err)
		err = lock_begin(c, op, &e, &ino, &l);
	if (err)
		return err;
	if (op->lock.wait && !lock_cancel(l, op))
		return 0;
	/* Unlocking can split a grant, and so can granting each wait. */
	if (!op->lock.wait && 2 * l->n - lock_grants(l) >= FSM_LOCKS_CAP)
		return TALLY_ENOLOCK;
	if (!op->lock.wait)
		lock_carve(l, &e, true);
	err = lock_serve(c, l);
	return err ? err : lock_save(c, l);
}

int fsm_op_lock(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	int err = lock_acquire(c, op, r);

	return err || !op->lock.session.id
		   ? err
		   : fsm_session_count_change(c, op->lock.session.id);
}

int fsm_op_unlock(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	int err = lock_release(c, op);

	(void)r;
	return err ? err : fsm_session_count_change(c, op->lock.session.id);
}

int fsm_op_lock_revoke(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct cmd_fence grant = {.session = op->lock.session.id};
	int err;

	if (!lock_loss_is_enabled(c))
		return TALLY_ENOTSUP;
	err = lock_find(c, op, &grant.ino);
	if (!err)
		err = lock_check_grant(c, &grant);
	return err ? err : fsm_session_revoke(c, grant.session, r);
}
