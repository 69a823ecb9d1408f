// SPDX-License-Identifier: Apache-2.0
/* File locks. A file's record lists its grants, followed by waiting requests in
 * arrival order. A wait is granted by the command that unblocks it, so all
 * nodes agree on the order.
 *
 * A lock by name is a pair of entries (wire/record/lock.h). It is granted when
 * neither record blocks it, and holds nothing until then. Only the entry of the
 * file is counted, and listed by its session. One record of a file and one of a
 * name can be in memory at a time.
 *
 * A missing file that does not fit is not created. The name's number stands in
 * for it, until a flock request finds a file of that name. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "fsm/query.h"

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

/* One owner can lock a file directly and by several names, independently. */
static bool lock_is_own(const struct lock_entry *a, const struct lock_entry *b)
{
	return lock_same_owner(a, b) && a->partner == b->partner;
}

/* Add a grant after the others, or a wait at the end. */
static void lock_append(struct fsm_locks *l, const struct lock_entry *e)
{
	lock_insert(l, e->fence ? lock_grants(l) : l->n, e);
}

/* Remove e's range from its owner's grants. Unless unlocking, merge adjacent
 * and overlapping grants of the same type into e. */
static void lock_carve(
    struct fsm_locks *l, struct lock_entry *e, bool is_unlock)
{
	for (uint32_t i = 0; i < l->n && l->v[i].fence;) {
		struct lock_entry *g = &l->v[i];
		struct lock_entry right = *g;

		if (!lock_is_own(g, e) || g->start > e->end + 1 ||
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
	lock_append(l, out);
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

/* --- the record */

static void lock_set_name(struct fsm_locks *l, struct tally_bytes name)
{
	l->name_len = name.len;
	if (name.len)
		memcpy(l->name, name.p, name.len);
}

static int lock_load(struct fsm_ctx *c, enum lock_kind kind, uint64_t ino,
    struct fsm_locks **out)
{
	struct fsm_locks *l =
	    kind == LOCK_BY_NAME ? &c->fsm->name_locks : &c->fsm->locks;
	struct lock_reader record;
	int err = query_lock_record(c->txn, kind, ino, &record);

	l->kind = kind;
	l->ino = ino;
	l->n = l->old_n = l->old_waits = l->served_n = 0;
	*out = l;
	if (!err && record.left > FSM_LOCKS_CAP)
		err = TALLY_ECORRUPT;
	if (err)
		return err;
	lock_set_name(l, record.name);
	while (!err && record.left)
		err = lock_reader_next(&record, &l->v[l->n++]);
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

static int lock_update_counts(struct fsm_ctx *c, struct fsm_locks *l)
{
	const int64_t waits = (int64_t)l->n - lock_grants(l);
	const int64_t old_waits = l->old_waits;
	const int err = lock_update_sessions(c, l);

	if (err)
		return err;
	return fsm_lock_count(c, 0,
	    ((int64_t)l->n - waits) - ((int64_t)l->old_n - old_waits),
	    waits - old_waits);
}

/* l must be loaded again before it is changed further. */
static int lock_save(struct fsm_ctx *c, struct fsm_locks *l)
{
	struct tally_buf *rec = &c->fsm->record;
	uint8_t buf[LOCK_KEY_LEN];
	struct tally_bytes key = lock_key(buf, l->kind, l->ino);
	/* A file can have many expired grants, so they are read only once. */
	int err = fsm_reclaim_revoke(c, l, l->served, l->served_n, 0);

	if (!err && l->kind != LOCK_BY_NAME)
		err = lock_update_counts(c, l);
	if (err)
		return err;
	if (l->n == 0)
		return l->old_n ? fsm_record_del(c, STORE_LOCK, key) : 0;
	tally_buf_reset(rec);
	lock_entries_encode_named(
	    tally_bytes(l->name, l->name_len), l->v, l->n, rec);
	return rec->err
		   ? TALLY_ENOMEM
		   : fsm_record_put(c, STORE_LOCK, key, tally_buf_bytes(rec));
}

/* --- granting waits */

static enum lock_kind lock_partner_kind(const struct fsm_locks *l)
{
	return l->kind == LOCK_BY_NAME ? LOCK_FLOCK : LOCK_BY_NAME;
}

/* Return TALLY_ELOCKED if a grant blocks the wait e of l, or its partner. */
static int lock_check_wait(
    struct fsm_ctx *c, const struct fsm_locks *l, const struct lock_entry *e)
{
	struct lock_reader record;
	int err;

	if (lock_is_blocked(l, e))
		return TALLY_ELOCKED;
	if (!e->partner)
		return 0;
	err = query_lock_record(
	    c->txn, lock_partner_kind(l), e->partner, &record);
	while (!err && record.left) {
		struct lock_entry other;

		err = lock_reader_next(&record, &other);
		if (err || !other.fence)
			break;
		if (lock_conflicts(&other, e))
			return TALLY_ELOCKED;
	}
	return err;
}

/* Remove a wait that is about to be granted. */
static void lock_dequeue(struct fsm_locks *l, uint32_t at)
{
	tally_assert(l->served_n < FSM_LOCKS_CAP);
	l->served[l->served_n++] = l->v[at];
	lock_remove(l, at);
}

static int lock_grant_wait(
    struct fsm_ctx *c, struct fsm_locks *l, uint32_t at, struct lock_entry *out)
{
	const struct lock_entry e = l->v[at];

	lock_dequeue(l, at);
	lock_grant(c, l, &e, out);
	c->fsm->lock_events++;
	return fsm_session_adjust(c, e.session, 0, 1);
}

/* Replace the wait of a pair's other entry with its grant. */
static int lock_grant_partner(
    struct fsm_locks *l, const struct lock_entry *grant)
{
	uint32_t at = 0;

	while (at < l->n && !lock_is_own(&l->v[at], grant))
		at++;
	if (at == l->n)
		return TALLY_ECORRUPT;
	lock_dequeue(l, at);
	lock_append(l, grant);
	return 0;
}

/* Grant the pair at index first, and the later unblocked ones with the same
 * partner, so that many shared locks cost one write of its record. */
static int lock_grant_pairs(
    struct fsm_ctx *c, struct fsm_locks *l, uint32_t first)
{
	struct fsm_locks *other;
	int err =
	    lock_load(c, lock_partner_kind(l), l->v[first].partner, &other);

	for (uint32_t i = first; !err && i < l->n; i++) {
		struct lock_entry e = l->v[i];

		if (e.partner != other->ino || lock_is_blocked(l, &e) ||
		    lock_is_blocked(other, &e))
			continue;
		err = lock_grant_wait(c, l, i, &e);
		e.partner = l->ino;
		if (!err)
			err = lock_grant_partner(other, &e);
	}
	return err ? err : lock_save(c, other);
}

/* Whether granting e would turn part of an exclusive lock into a shared one. */
static bool lock_downgrades(
    const struct fsm_locks *l, const struct lock_entry *e)
{
	if (e->type != LOCK_SHARED)
		return false;
	for (uint32_t i = 0; i < l->n && l->v[i].fence; i++) {
		const struct lock_entry *g = &l->v[i];

		if (g->type == LOCK_EXCLUSIVE && lock_is_own(g, e) &&
		    lock_overlaps(g, e))
			return true;
	}
	return false;
}

/* Grant every unblocked wait. This uses the stored records of the partners, and
 * replaces the one that is in memory. */
static int lock_serve(struct fsm_ctx *c, struct fsm_locks *l)
{
	uint32_t grants = lock_grants(l);

	for (uint32_t blocked = 0; grants + blocked < l->n;) {
		const uint32_t i = grants + blocked;
		struct lock_entry granted;
		int err = lock_check_wait(c, l, &l->v[i]);

		if (err == TALLY_ELOCKED) {
			blocked++;
			continue;
		}
		/* No other grant can unblock an earlier wait. */
		if (lock_downgrades(l, &l->v[i]))
			blocked = 0;
		if (!err && l->v[i].partner)
			err = lock_grant_pairs(c, l, i);
		else if (!err)
			err = lock_grant_wait(c, l, i, &granted);
		if (err)
			return err;
		grants = lock_grants(l);
	}
	return 0;
}

static int lock_serve_stored(
    struct fsm_ctx *c, enum lock_kind kind, uint64_t ino)
{
	struct fsm_locks *l;
	int err = lock_load(c, kind, ino, &l);

	if (!err)
		err = lock_serve(c, l);
	if (err || l->n - lock_grants(l) == l->old_waits)
		return err;
	return lock_save(c, l);
}

/* --- removing pairs */

struct lock_pair {
	uint64_t name; /* lock_name_id() */
	uint64_t ino;
};

/* Selects entries of one session. */
struct lock_filter {
	uint64_t session;
	const struct lock_entry *request; /* as for an unlock; NULL = all */
};

static bool lock_matches(
    const struct lock_entry *e, const struct lock_filter *f)
{
	if (e->session != f->session)
		return false;
	if (!f->request)
		return true;
	if (f->request->wait)
		return e->wait == f->request->wait;
	return e->owner == f->request->owner;
}

static int lock_remove_half(struct fsm_ctx *c, enum lock_kind kind,
    uint64_t ino, uint64_t partner, const struct lock_filter *f)
{
	struct fsm_locks *l;
	uint32_t kept = 0;
	const int err = lock_load(c, kind, ino, &l);

	if (err)
		return err;
	for (uint32_t i = 0; i < l->n; i++)
		if (l->v[i].partner != partner || !lock_matches(&l->v[i], f))
			l->v[kept++] = l->v[i];
	l->n = kept;
	return lock_save(c, l);
}

static int lock_remove_pair(
    struct fsm_ctx *c, struct lock_pair p, const struct lock_filter *f)
{
	const int err = lock_remove_half(c, LOCK_BY_NAME, p.name, p.ino, f);

	return err ? err : lock_remove_half(c, LOCK_FLOCK, p.ino, p.name, f);
}

/* Grant what the removal of a pair has unblocked, in order of arrival. The
 * file's queue has that order for both kinds of request, unless the name's
 * first waiter arrived while another file had the name. */
static int lock_serve_pair(struct fsm_ctx *c, struct lock_pair p)
{
	struct fsm_locks *l;
	int err = lock_load(c, LOCK_BY_NAME, p.name, &l);

	if (err)
		return err;
	if (l->old_waits && l->v[lock_grants(l)].partner != p.ino) {
		err = lock_serve_stored(c, LOCK_BY_NAME, p.name);
		return err ? err : lock_serve_stored(c, LOCK_FLOCK, p.ino);
	}
	err = lock_serve_stored(c, LOCK_FLOCK, p.ino);
	return err ? err : lock_serve_stored(c, LOCK_BY_NAME, p.name);
}

/* Find the first pair in l that f selects. */
static bool lock_find_pair(const struct fsm_locks *l,
    const struct lock_filter *f, struct lock_pair *out)
{
	for (uint32_t i = 0; i < l->n; i++) {
		const uint64_t partner = l->v[i].partner;

		if (!partner || !lock_matches(&l->v[i], f))
			continue;
		if (l->kind == LOCK_BY_NAME)
			*out = (struct lock_pair){l->ino, partner};
		else
			*out = (struct lock_pair){partner, l->ino};
		return true;
	}
	return false;
}

/* Release the pairs that f selects in the unchanged record l, and reload it. */
static int lock_release_pairs(
    struct fsm_ctx *c, struct fsm_locks *l, const struct lock_filter *f)
{
	const enum lock_kind kind = l->kind;
	const uint64_t ino = l->ino;
	struct lock_pair p;
	int err = 0;

	while (!err && lock_find_pair(l, f, &p)) {
		err = lock_remove_pair(c, p, f);
		if (!err)
			err = lock_serve_pair(c, p);
		if (!err)
			err = lock_load(c, kind, ino, &l);
	}
	return err;
}

/* --- sessions and fences */

int fsm_lock_drop(struct fsm_ctx *c, enum lock_kind kind, uint64_t ino,
    uint64_t session, struct fsm_reclaim_share *share)
{
	struct fsm_locks *l;
	int err = lock_load(c, kind, ino, &l);

	if (err)
		return err;
	if (!l->n)
		return TALLY_ECORRUPT; /* the session lists this file */
	err =
	    lock_release_pairs(c, l, &(struct lock_filter){.session = session});
	for (uint32_t i = 0; !err && i < l->n;) {
		if (l->v[i].session != session) {
			i++;
			continue;
		}
		if (l->v[i].fence)
			err = fsm_reclaim_add(c, l, &l->v[i], share);
		lock_remove(l, i);
	}
	if (!err)
		err = lock_serve(c, l);
	return err ? err : lock_save(c, l);
}

/* Return TALLY_ESESSION unless the file or name has the grant of fence. */
static int lock_check_grant(struct fsm_ctx *c, const struct cmd_fence *fence)
{
	for (enum lock_kind kind = LOCK_FLOCK; kind <= LOCK_BY_NAME; kind++) {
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

/* These administrative commands do not run in the tenant of their client. */
static bool fence_may_be_of_any_tenant(struct fsm_ctx *c)
{
	if (c->command == CMD_RESTORE || c->command == CMD_RESTORE_COMMIT)
		return true;
	if (c->command == CMD_LIMITS || c->command == CMD_TENANT_CREATE)
		return true;
	return c->space == TALLY_SPACE_AUTH;
}

static int fence_check_session(
    struct fsm_ctx *c, uint64_t session, uint64_t abandoned)
{
	struct lock_session s;
	const int err = query_session(c->txn, session, &s);

	if (err)
		return err;
	if (s.tenant != c->tenant.id && !fence_may_be_of_any_tenant(c))
		return TALLY_ESESSION;
	if (s.is_revoked)
		return TALLY_ESESSION;
	/* A client that still waits for the write sends it again. */
	return abandoned < s.abandoned ? TALLY_EAGAIN : 0;
}

int fsm_check_fence(struct fsm_ctx *c, const struct cmd_fence *fence)
{
	int err =
	    fence->job ? fence_check_session(c, fence->job, UINT64_MAX) : 0;

	if (err || !fence->session)
		return err;
	err = fence_check_session(c, fence->session, fence->abandoned);
	if (!err && fence->ino)
		err = lock_check_grant(c, fence);
	return err;
}

/* --- operations */

/* Only keys/ has locks by name. The lock of an open file requires that file to
 * exist, and follows it. */
static bool lock_is_by_name(const struct fsm_ctx *c, const struct cmd *op)
{
	if (c->space != TALLY_SPACE_KEYS || op->lock.is_posix)
		return false;
	return op->key.len && !(op->flags & CMD_F_MUST_EXIST);
}

static int lock_load_name(
    struct fsm_ctx *c, const struct cmd *op, struct fsm_locks **out)
{
	return lock_load(
	    c, LOCK_BY_NAME, lock_name_id(c->tenant.id, op->key), out);
}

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

/* Like lock_create, but a lack of space must not stop the job that frees it.
 * *ino is then left unchanged. */
static int lock_create_if_fits(struct fsm_ctx *c, const struct cmd *op,
    struct cmd_result *r, uint64_t *ino)
{
	struct fsm_meter *m = &c->fsm->meter;
	uint64_t created;
	int err;

	if (m->budget.retains && m->budget.retains < CMD_ENTRY_MAX)
		return 0; /* the disks are full */
	err = lock_create(c, op, r, &created);
	if (!err)
		*ino = created;
	if (err == TALLY_EBUSY &&
	    m->store_bytes_before + m->need.grows > m->budget.max_store_bytes) {
		m->need = (struct cmd_effect){0};
		return 0;
	}
	return err == TALLY_EQUOTA ? 0 : err;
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
	lock_set_label(out->user, op->lock.user);
	lock_set_label(out->command, op->lock.command);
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

		if (!lock_is_own(g, e))
			continue;
		if (g->fence && g->type == e->type && g->start <= e->start &&
		    g->end >= e->end)
			return g;
		if (!g->fence && g->wait == e->wait)
			return g;
	}
	return NULL;
}

/* Ordinary users leave half of their tenant's locks to its mounts. */
static uint64_t tenant_locks_max(const struct fsm_ctx *c)
{
	if (c->caller.flags & CMD_CALLER_CHECK_MODES)
		return FSM_LOCKS_TENANT_MAX / 2;
	return fsm_is_operator(c) ? FSM_LOCKS_OPERATOR_MAX
				  : FSM_LOCKS_TENANT_MAX;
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
	    of_tenant >= tenant_locks_max(c))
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
		err = fsm_reclaim_revoke(c, l, &request, 1, op->lock.reclaim);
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
		if (l->v[i].session == e->session && l->v[i].wait == e->wait &&
		    !l->v[i].partner)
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

/* held is the number of the session's grants and waits. */
static int lock_acquire_file(struct fsm_ctx *c, const struct cmd *op,
    uint32_t held, struct cmd_result *r)
{
	const struct lock_entry *known;
	struct lock_entry e;
	struct fsm_locks *l;
	uint64_t ino;
	bool now;
	int err = lock_begin(c, op, &e, &ino, &l);

	if (err)
		return err;
	known = op->lock.session.id ? lock_find_existing(l, &e) : NULL;
	if (known) {
		lock_set_result(r, known, op->lock.session.id, ino);
		return 0;
	}
	err = lock_check(c, l, &e, op, held, &now);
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

static int lock_add_pair(
    struct fsm_ctx *c, const struct cmd *op, uint64_t ino, struct lock_entry e)
{
	struct fsm_locks *name, *file;
	int err = lock_load_name(c, op, &name);

	if (!err)
		err = lock_load(c, LOCK_FLOCK, ino, &file);
	if (!err && e.fence)
		err = fsm_reclaim_revoke(c, file, &e, 1, 0);
	if (err)
		return err;
	e.partner = name->ino;
	lock_append(file, &e);
	e.partner = ino;
	e.is_confirmed = e.fence != 0;
	lock_append(name, &e);
	lock_set_name(name, op->key);
	err = lock_save(c, file);
	return err ? err : lock_save(c, name);
}

/* Add e, in place of the owner's pair old unless old.ino is 0. No waiter comes
 * between the two. */
static int lock_replace_pair(struct fsm_ctx *c, const struct cmd *op,
    struct lock_pair old, uint64_t ino, struct lock_entry e)
{
	const struct lock_entry owner = {.owner = e.owner};
	const struct lock_filter own = {e.session, &owner};
	int err = old.ino ? lock_remove_pair(c, old, &own) : 0;

	if (!err)
		err = lock_add_pair(c, op, ino, e);
	return err || !old.ino ? err : lock_serve_pair(c, old);
}

/* Load the file that a request by name is to lock. Its number is 0 if it has to
 * be created. A waiter creates nothing, because the holder may be in the middle
 * of replacing the file; the name's number then stands in for it. */
static int lock_load_named_file(struct fsm_ctx *c, const struct cmd *op,
    const struct fsm_locks *name, const struct lock_entry *e,
    struct fsm_locks **out)
{
	uint64_t ino;
	const int err = lock_find(c, op, &ino);
	const bool has_no_file =
	    err == TALLY_EISDIR || err == TALLY_ENOTREG || (!err && !ino);

	if (has_no_file && lock_is_blocked(name, e))
		return lock_load(c, LOCK_FLOCK, name->ino, out);
	return err ? err : lock_load(c, LOCK_FLOCK, ino, out);
}

/* An owner has at most one entry in the record of a name. */
static struct lock_entry *lock_find_owner(
    struct fsm_locks *name, const struct lock_entry *e)
{
	for (uint32_t i = 0; i < name->n; i++)
		if (lock_same_owner(&name->v[i], e))
			return &name->v[i];
	return NULL;
}

/* Whether e merely repeats own, whichever file has the name by now. */
static bool lock_repeats(
    const struct lock_entry *own, const struct lock_entry *e)
{
	if (own->type != e->type)
		return false;
	return own->fence ? own->is_confirmed : own->wait == e->wait;
}

/* Request the name and the file that are in memory, as a new pair. */
static int lock_request_pair(struct fsm_ctx *c, const struct cmd *op,
    uint32_t held, struct lock_entry *e, struct cmd_result *r)
{
	struct fsm_locks *name = &c->fsm->name_locks, *file = &c->fsm->locks;
	const struct lock_entry *own = lock_find_owner(name, e);
	const struct lock_pair old = {name->ino, own ? own->partner : 0};
	bool is_name_free = false, is_file_free = false;
	uint64_t ino = file->ino ? file->ino : name->ino;
	int err = lock_check(c, name, e, op, held, &is_name_free);

	if (!err)
		err = lock_check(c, file, e, op, held, &is_file_free);
	if (!err && !file->ino)
		err = lock_create_if_fits(c, op, r, &ino);
	if (!err && !e->session)
		err = fsm_session_new(c, &op->lock.session, &e->session);
	if (err)
		return err;
	if (is_name_free && is_file_free)
		e->fence = fsm_fence(c);
	lock_set_result(r, e, e->session, ino);
	return lock_replace_pair(c, op, old, ino, *e);
}

/* A wait is granted with the file that had the name when it was queued, since
 * only a request has the right to create or lock another. Its client therefore
 * repeats the request, which confirms the grant or moves it. */
static int lock_acquire_name(struct fsm_ctx *c, const struct cmd *op,
    uint32_t held, struct cmd_result *r)
{
	struct fsm_locks *name, *file;
	struct lock_entry e, *own;
	int err = op->lock.reclaim ? TALLY_EINVAL : lock_request(op, &e);

	if (!err)
		err = lock_load_name(c, op, &name);
	if (err)
		return err;
	own = lock_find_owner(name, &e);
	if (own && lock_repeats(own, &e)) {
		lock_set_result(r, own, e.session, own->partner);
		return 0;
	}
	err = lock_load_named_file(c, op, name, &e, &file);
	if (err)
		return err;
	if (!own || !own->fence || own->type != e.type ||
	    own->partner != file->ino)
		return lock_request_pair(c, op, held, &e, r);
	own->is_confirmed = true;
	lock_set_result(r, own, e.session, file->ino);
	return lock_save(c, name);
}

/* Find a holder of the name that has no file, and that file could admit. */
static const struct lock_entry *lock_find_fileless(
    const struct fsm_locks *name, const struct fsm_locks *file)
{
	if (file->n >= FSM_LOCKS_FILE_MAX)
		return NULL;
	for (uint32_t i = 0; i < name->n; i++) {
		const struct lock_entry *e = &name->v[i];

		if (e->is_confirmed && e->partner == name->ino &&
		    !lock_is_blocked(file, e))
			return e;
	}
	return NULL;
}

/* Before a flock request, give its file to those holders of the file's name for
 * which none could be created. lock_acquire_file reports any refusal. */
static int lock_adopt_file(struct fsm_ctx *c, const struct cmd *op)
{
	const struct query_scope scope = fsm_query_scope(c);
	uint8_t path[TALLY_PATH_MAX];
	struct cmd named = *op;
	uint64_t ino;
	int err = lock_find(c, op, &ino);

	if (!err && !named.key.len)
		err = query_resolve(c->txn, &scope, ino, path, &named.key);
	while (!err && ino) {
		struct fsm_locks *name, *file;
		const struct lock_entry *holder;

		err = lock_load_name(c, &named, &name);
		if (err || !name->n)
			break;
		err = lock_load(c, LOCK_FLOCK, ino, &file);
		holder = err ? NULL : lock_find_fileless(name, file);
		if (!holder)
			break;
		err = lock_replace_pair(c, &named,
		    (struct lock_pair){name->ino, name->ino}, ino, *holder);
	}
	return fsm_is_local(err) ? err : 0;
}

static int lock_acquire(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_session s = {0};
	int err = op->lock.session.id
		      ? fsm_session_load(c, &op->lock.session, &s)
		      : fsm_session_check_new(c, &op->lock.session);

	if (err)
		return err;
	if (s.s.is_revoked)
		return TALLY_ESESSION;
	if (lock_is_by_name(c, op))
		return lock_acquire_name(c, op, s.s.held, r);
	if (c->space == TALLY_SPACE_KEYS && !op->lock.is_posix)
		err = lock_adopt_file(c, op);
	return err ? err : lock_acquire_file(c, op, s.s.held, r);
}

/* Cancel a request. If it has been granted meanwhile, release it.
 * Returns true if l changed. */
static bool lock_cancel(struct fsm_locks *l, const struct cmd *op)
{
	for (uint32_t i = 0; i < l->n; i++) {
		const struct lock_entry *e = &l->v[i];

		if (e->session != op->lock.session.id ||
		    e->wait != op->lock.wait || e->partner)
			continue;
		lock_remove(l, i);
		return true;
	}
	return false;
}

/* Returns TALLY_ENOTFOUND if op selects no lock on its name. */
static int lock_release_name(struct fsm_ctx *c, const struct cmd *op)
{
	struct lock_entry e;
	const struct lock_filter own = {op->lock.session.id, &e};
	struct lock_pair unused;
	struct fsm_locks *name;
	int err = lock_request(op, &e);

	if (!err)
		err = lock_load_name(c, op, &name);
	if (err)
		return err;
	if (!lock_find_pair(name, &own, &unused))
		return TALLY_ENOTFOUND;
	return lock_release_pairs(c, name, &own);
}

static int lock_release_file(struct fsm_ctx *c, const struct cmd *op)
{
	struct lock_entry e;
	const struct lock_filter own = {op->lock.session.id, &e};
	struct fsm_locks *l;
	uint64_t ino;
	int err = lock_begin(c, op, &e, &ino, &l);

	/* Unlocking one name must not release the file's other names. */
	if (!err && !op->key.len)
		err = lock_release_pairs(c, l, &own);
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

static int lock_release(struct fsm_ctx *c, const struct cmd *op)
{
	struct fsm_session s;
	int err = fsm_session_load(c, &op->lock.session, &s);

	if (err)
		return err;
	err =
	    lock_is_by_name(c, op) ? lock_release_name(c, op) : TALLY_ENOTFOUND;
	return err == TALLY_ENOTFOUND ? lock_release_file(c, op) : err;
}

int fsm_op_lock(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	int err = lock_acquire(c, op, r);

	return err || !op->lock.session.id ? err
					   : fsm_session_count_change(c, op);
}

int fsm_op_unlock(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	int err = lock_release(c, op);

	(void)r;
	return err ? err : fsm_session_count_change(c, op);
}

/* Check that op's session holds a lock on the name, or else on its file. */
static int lock_check_holder(struct fsm_ctx *c, const struct cmd *op)
{
	struct cmd_fence grant = {.session = op->lock.session.id};
	int err;

	if (lock_is_by_name(c, op)) {
		grant.ino = lock_name_id(c->tenant.id, op->key);
		err = lock_check_grant(c, &grant);
		if (err != TALLY_ESESSION)
			return err;
	}
	err = lock_find(c, op, &grant.ino);
	return err ? err : lock_check_grant(c, &grant);
}

int fsm_op_lock_revoke(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const int err = lock_check_holder(c, op);

	return err ? err : fsm_session_revoke(c, op->lock.session.id, r);
}
