// SPDX-License-Identifier: Apache-2.0
/* Lock sessions. The leader times leases (daemon/service/lease.h) and proposes
 * their expiry. The proposal carries the renewal count, so a renewal that
 * precedes it in the log cancels it. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>
#include <sys/param.h>

#include "wire/record/api_key.h"

int fsm_record_put(struct fsm_ctx *c, enum store_db db, struct tally_bytes key,
    struct tally_bytes value)
{
	struct tally_bytes old = {NULL, 0};
	int err = store_get(c->txn, db, key, &old);

	if (err && err != TALLY_ENOTFOUND)
		return err;
	c->fsm->meter.writes += value.len + EFFECT_PUT_BYTES;
	return store_put(c->txn, db, key, value, old);
}

int fsm_record_del(struct fsm_ctx *c, enum store_db db, struct tally_bytes key)
{
	struct tally_bytes old;
	int err = store_get(c->txn, db, key, &old);

	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	c->fsm->meter.writes += EFFECT_DEL_BYTES;
	return store_del(c->txn, db, key, old);
}

uint64_t fsm_fence(struct fsm_ctx *c)
{
	struct store_state *st = store_state(c->txn);

	st->clock_ns = st->clock_ns < c->now_ns ? c->now_ns : st->clock_ns + 1;
	return (uint64_t)st->clock_ns;
}

static int session_write(struct fsm_ctx *c, const struct lock_session *s)
{
	struct tally_buf *rec = &c->fsm->record;
	uint8_t key[LOCK_SESSION_KEY_LEN];

	tally_buf_reset(rec);
	lock_session_encode(s, rec);
	if (rec->err)
		return TALLY_ENOMEM;
	return fsm_record_put(
	    c, STORE_LEASE, lock_session_key(key, s->id), tally_buf_bytes(rec));
}

/* Copy the name, because any write invalidates pointers into the store. */
static int session_read(struct fsm_ctx *c, uint64_t id, struct fsm_session *out)
{
	const int err = query_session(c->txn, id, &out->s);

	if (err)
		return err;
	if (out->s.name.len)
		memcpy(out->name, out->s.name.p, out->s.name.len);
	out->s.name.p = out->name;
	return 0;
}

int fsm_session_load(
    struct fsm_ctx *c, const struct cmd_session *op, struct fsm_session *out)
{
	int err = session_read(c, op->id, out);

	if (!err && out->s.tenant != c->tenant.id)
		err = TALLY_ESESSION;
	if (!err && op->uid && op->uid != out->s.uid)
		err = TALLY_EPERM;
	return err;
}

int fsm_session_adjust(
    struct fsm_ctx *c, uint64_t id, int64_t held, uint64_t grants)
{
	struct fsm_session s;
	int err = session_read(c, id, &s);

	if (err)
		return err == TALLY_ESESSION ? TALLY_ECORRUPT : err;
	s.s.held = (uint32_t)((int64_t)s.s.held + held);
	s.s.grants += grants;
	err = fsm_counter_add(c->txn, FSM_COUNT_LOCKS, s.s.tenant, held);
	return err ? err : session_write(c, &s.s);
}

int fsm_session_count_change(struct fsm_ctx *c, const struct cmd *op)
{
	struct fsm_session s;
	int err = session_read(c, op->lock.session.id, &s);

	if (err)
		return err;
	s.s.changes++;
	s.s.abandoned = MAX(s.s.abandoned, op->fence.abandoned);
	return session_write(c, &s.s);
}

int fsm_lock_count(
    struct fsm_ctx *c, int64_t sessions, int64_t locks, int64_t waits)
{
	struct tally_buf *rec = &c->fsm->record;
	uint8_t key[LOCK_SESSION_KEY_LEN];
	struct lock_counts n;
	int err = query_lock_counts(c->txn, &n);

	if (err || (!sessions && !locks && !waits))
		return err;
	n.sessions += (uint64_t)sessions;
	n.locks += (uint64_t)locks;
	n.waits += (uint64_t)waits;
	tally_buf_reset(rec);
	lock_counts_encode(&n, rec);
	if (rec->err)
		return TALLY_ENOMEM;
	return fsm_record_put(
	    c, STORE_LEASE, lock_session_key(key, 0), tally_buf_bytes(rec));
}

int fsm_session_check_new(struct fsm_ctx *c, const struct cmd_session *op)
{
	struct lock_counts n;
	uint64_t own = 0;
	int err;

	if (op->lease_ms < FSM_LEASE_MIN_MS ||
	    op->lease_ms > FSM_LEASE_MAX_MS || op->holder.len > LOCK_NAME_MAX)
		return TALLY_EINVAL;
	err = query_lock_counts(c->txn, &n);
	if (!err && !fsm_is_operator(c))
		err = fsm_counter_get(
		    c->txn, FSM_COUNT_SESSIONS, c->tenant.id, &own);
	if (err)
		return err;
	/* Its ordinary users get half of its share, and leave the rest to their
	 * hosts' mounts. */
	if (c->caller.key_id.len && c->caller.flags & CMD_CALLER_CHECK_MODES) {
		n.sessions += own;
		own *= 2;
	}
	/* A tenant gets three quarters of what the others leave. */
	return n.sessions + own / 3 >= FSM_SESSIONS_MAX ? TALLY_ENOLOCK : 0;
}

int fsm_session_new(
    struct fsm_ctx *c, const struct cmd_session *op, uint64_t *out_id)
{
	struct lock_session s = {.ttl_ms = (uint32_t)op->lease_ms,
	    .uid = op->uid,
	    .name = op->holder,
	    .is_of_user = c->caller.flags & CMD_CALLER_CHECK_MODES};
	int err = fsm_tenant_create(c);

	if (err)
		return err;
	s.id = fsm_fence(c);
	s.tenant = c->tenant.id;
	if (c->caller.key_id.len == APIKEY_ID_LEN)
		s.key_id = get_be64(c->caller.key_id.p);
	*out_id = s.id;
	err = session_write(c, &s);
	if (!err)
		err = fsm_counter_add(c->txn, FSM_COUNT_SESSIONS, s.tenant, 1);
	c->fsm->lease_starts++;
	return err ? err : fsm_lock_count(c, 1, 0, 0);
}

/* Find the first file on which the session has locks, or TALLY_ENOTFOUND. */
static int session_first_held(
    struct fsm_ctx *c, uint64_t id, enum lock_kind *out_kind, uint64_t *out_ino)
{
	uint8_t low[LOCK_SESSION_KEY_LEN];
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(c->txn, STORE_LEASE, &it);

	if (err)
		return err;
	err = store_iter_seek(it, lock_session_key(low, id), &key, &value);
	if (!err) /* skip the session record */
		err = store_iter_next(it, &key, &value);
	if (!err && (key.len != LOCK_HELD_KEY_LEN ||
			memcmp(key.p, low, sizeof(low)) != 0))
		err = TALLY_ENOTFOUND;
	if (!err) {
		*out_kind = (enum lock_kind)key.p[8];
		*out_ino = get_be64(key.p + 9);
	}
	store_iter_close(it);
	return err;
}

/* Release the session's locks, granting them to waiters, and remove it. */
static int session_end(struct fsm_ctx *c, uint64_t id, uint32_t tenant,
    struct fsm_reclaim_share share)
{
	uint8_t key[LOCK_SESSION_KEY_LEN];
	enum lock_kind kind;
	uint64_t ino;
	int err;

	while (!(err = session_first_held(c, id, &kind, &ino))) {
		err = fsm_lock_drop(c, kind, ino, id, &share);
		if (err)
			return err;
	}
	if (err != TALLY_ENOTFOUND)
		return err;
	err = fsm_record_del(c, STORE_LEASE, lock_session_key(key, id));
	if (!err)
		err = fsm_counter_add(c->txn, FSM_COUNT_SESSIONS, tenant, -1);
	c->fsm->lock_events++;
	return err ? err : fsm_lock_count(c, -1, 0, 0);
}

int fsm_session_revoke(struct fsm_ctx *c, uint64_t id, struct cmd_result *r)
{
	struct fsm_session s;
	const int err = session_read(c, id, &s);

	if (err)
		return err;
	s.s.is_revoked = true;
	c->fsm->lock_events++;
	r->number = s.s.ttl_ms;
	r->has_number = true;
	return session_write(c, &s.s);
}

static int session_renew(
    struct fsm_ctx *c, struct fsm_session *s, struct cmd_result *r)
{
	if (s->s.is_revoked)
		return TALLY_ESESSION;
	s->s.renewals++;
	c->fsm->lease_starts++;
	r->number = s->s.held;
	r->has_number = true;
	return session_write(c, &s->s);
}

int fsm_op_session(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_session s;
	struct fsm_reclaim_share share = {};
	uint64_t id = 0;
	int err;

	if (op->type == CMD_SESSION_OPEN) {
		err = fsm_session_check_new(c, &op->session);
		if (!err)
			err = fsm_session_new(c, &op->session, &id);
		r->number = (int64_t)id;
		r->has_number = !err;
		return err;
	}
	if (op->type == CMD_SESSION_EXPIRE)
		err = session_read(c, op->session.id, &s);
	else
		err = fsm_session_load(c, &op->session, &s);
	if (err)
		return err;
	/* The client has seen changes that a rollback of the store
	 * has erased. */
	if (op->type == CMD_SESSION_RENEW &&
	    s.s.changes < op->session.min_changes)
		return TALLY_ESESSION;
	if (op->type == CMD_SESSION_RENEW)
		return session_renew(c, &s, r);
	if (op->type == CMD_SESSION_EXPIRE &&
	    op->session.renewals != s.s.renewals)
		return TALLY_ECOMPARE;
	r->number = s.s.held;
	r->has_number = true;
	if (op->type == CMD_SESSION_EXPIRE && s.s.held && !s.s.is_revoked)
		err = fsm_reclaim_trim(c, &s.s, &share);
	return err ? err : session_end(c, op->session.id, s.s.tenant, share);
}
