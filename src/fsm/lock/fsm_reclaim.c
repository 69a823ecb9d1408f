// SPDX-License-Identifier: Apache-2.0
/* The grants of sessions whose lease has expired. They block nothing, but their
 * holder can reclaim them, as in NFSv4 (RFC 7530, section 9.6.3.1).
 *
 * Invariant: while an expired grant is recorded, no conflicting lock has been
 * granted since its session ended. Every grant therefore removes the records
 * that it conflicts with. Dropping a record is always safe, so their number and
 * age are simply limited. The places are shared out as sessions are. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>
#include <sys/param.h>

#include "base/clock.h"

enum {
	EXPIRED_FILE_LEN = 1 + LOCK_KEY_LEN,
	EXPIRED_KEY_LEN = EXPIRED_FILE_LEN + 3 * 8,
	EXPIRED_MAX = 16384,
	EXPIRED_AGE_MAX_S = 7 * 86400,
};

struct expired_scan {
	const struct lock_entry *requests;
	uint32_t requests_n;
	uint64_t session; /* that they reclaim from, or 0 */
	int64_t now_ns;
	uint32_t count;
	uint32_t tenant;
	uint32_t of_tenant; /* part of count */
};

/* Returns true to remove the record. e->fence is the time of the expiry, and
 * e->wait the tenant of its session. */
typedef bool expired_fn(const struct lock_entry *e, struct expired_scan *s);

static struct tally_bytes file_prefix(
    uint8_t buf[EXPIRED_FILE_LEN], const struct fsm_locks *l)
{
	buf[0] = LOCK_EXPIRED_TAG;
	(void)lock_key(buf + 1, l->kind, l->ino);
	return tally_bytes(buf, EXPIRED_FILE_LEN);
}

static int expired_each(struct fsm_ctx *c, struct tally_bytes prefix,
    expired_fn *visit, struct expired_scan *s)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err =
	    store_iter_start(c->txn, STORE_USAGE, prefix, &it, &key, &value);

	while (!err) {
		uint8_t at[EXPIRED_KEY_LEN];
		struct lock_entry e;
		uint32_t n;

		err = key.len == sizeof(at)
			  ? lock_entries_decode(value, &e, 1, &n)
			  : TALLY_ECORRUPT;
		if (err)
			break;
		if (!visit(&e, s)) {
			err = store_iter_next(it, &key, &value);
			continue;
		}
		memcpy(at, key.p, sizeof(at));
		c->fsm->meter.writes += EFFECT_DEL_BYTES;
		err = store_iter_del(it);
		if (!err)
			err = store_iter_seek(
			    it, tally_bytes(at, sizeof(at)), &key, &value);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static bool is_too_old(const struct lock_entry *e, struct expired_scan *s)
{
	const bool is_old = (int64_t)e->fence / NS_PER_S + EXPIRED_AGE_MAX_S <
			    s->now_ns / NS_PER_S;

	s->count += !is_old;
	s->of_tenant += !is_old && e->wait == s->tenant;
	return is_old;
}

int fsm_reclaim_trim(struct fsm_ctx *c, const struct lock_session *session,
    struct fsm_reclaim_share *out)
{
	static const uint8_t tag = LOCK_EXPIRED_TAG;
	struct expired_scan s = {
	    .now_ns = c->now_ns, .tenant = session->tenant};
	const int err = expired_each(c, tally_bytes(&tag, 1), is_too_old, &s);
	const int64_t of_others = s.count - s.of_tenant;
	/* A tenant gets three quarters of what the others leave. Its ordinary
	 * users get half of that, and leave the rest to their hosts' mounts. */
	const int64_t most =
	    (EXPIRED_MAX - of_others) * 3 / (session->is_of_user ? 8 : 4);

	out->tenant = session->tenant;
	out->left = (uint32_t)MAX(most - s.of_tenant, 0);
	return err;
}

int fsm_reclaim_add(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *grant, struct fsm_reclaim_share *share)
{
	struct tally_buf *rec = &c->fsm->record;
	struct lock_entry e = *grant;
	uint8_t key[EXPIRED_KEY_LEN];

	if (!share->left)
		return 0;
	share->left--;
	(void)file_prefix(key, l);
	put_be64(key + EXPIRED_FILE_LEN, e.session);
	put_be64(key + EXPIRED_FILE_LEN + 8, e.owner);
	put_be64(key + EXPIRED_FILE_LEN + 16, e.start);
	e.fence = fsm_fence(c);
	e.wait = share->tenant;
	tally_buf_reset(rec);
	lock_entries_encode(&e, 1, rec);
	return rec->err
		   ? TALLY_ENOMEM
		   : fsm_record_put(c, STORE_USAGE,
			 tally_bytes(key, sizeof(key)), tally_buf_bytes(rec));
}

static bool count_covering(const struct lock_entry *e, struct expired_scan *s)
{
	const struct lock_entry *rq = s->requests;

	s->count += e->session == s->session && e->owner == rq->owner &&
		    e->type == rq->type && e->start <= rq->start &&
		    e->end >= rq->end;
	return false;
}

int fsm_reclaim_check(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *request, uint64_t session)
{
	struct expired_scan s = {.requests = request, .session = session};
	uint8_t buf[EXPIRED_FILE_LEN];
	int err = expired_each(c, file_prefix(buf, l), count_covering, &s);

	return err || s.count ? err : TALLY_ELOCKED;
}

/* A holder may reclaim a range in parts, so the record stays for the others. */
static bool supersedes(
    const struct lock_entry *rq, uint64_t session, const struct lock_entry *e)
{
	if (e->session != session || e->owner != rq->owner)
		return lock_conflicts(e, rq);
	return rq->start <= e->start && rq->end >= e->end;
}

static bool is_superseded(const struct lock_entry *e, struct expired_scan *s)
{
	for (uint32_t i = 0; i < s->requests_n; i++)
		if (supersedes(&s->requests[i], s->session, e))
			return true;
	return false;
}

int fsm_reclaim_revoke(struct fsm_ctx *c, const struct fsm_locks *l,
    const struct lock_entry *grants, uint32_t n, uint64_t session)
{
	struct expired_scan s = {
	    .requests = grants, .requests_n = n, .session = session};
	uint8_t buf[EXPIRED_FILE_LEN];

	return n ? expired_each(c, file_prefix(buf, l), is_superseded, &s) : 0;
}
