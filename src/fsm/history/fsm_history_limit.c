// SPDX-License-Identifier: Apache-2.0
/* The limits of the history: its budget and its age.
 *
 * Every log entry trims the history to its budget. What is not urgent is
 * left to CMD_HISTORY_TRIM, which the leader proposes while history_is_due.
 * Neither that nor a change of the limits takes a revision.
 *
 * Only these replicated limits and a purge remove changes. A full disk does
 * not: the history counts as used space there, like any other data. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <sys/param.h>

#include "base/clock.h"

enum {
	/* Changes may outlive the age limit by this part of it, or this long,
	 * so that one command removes many. */
	LATE_DIVISOR = 64,
	LATE_MAX_S = 60,
	CHUNKS_PER_WORK = 4,
};

/* --- the budget */

uint64_t fsm_history_revision_max(const struct fsm *f)
{
	const uint64_t limit = history_max_bytes(&f->history.state);

	return limit - limit / 8;
}

uint64_t fsm_history_records_max(const struct fsm *f)
{
	const uint64_t retains = f->meter.budget.retains;

	return retains ? MIN(retains, EFFECT_COMMAND_MAX) : EFFECT_COMMAND_MAX;
}

int64_t fsm_history_work(const struct history_change *change)
{
	return 1 + (int64_t)(change->chunks.len / HISTORY_CHUNK_LEN /
			     CHUNKS_PER_WORK);
}

/* --- age */

bool history_is_due(const struct history_state *s, int64_t now_ns)
{
	const int64_t age_ns = (int64_t)s->max_age_s * NS_PER_S;
	const int64_t late_ns =
	    MIN(age_ns / LATE_DIVISOR, (int64_t)LATE_MAX_S * NS_PER_S);

	if (s->is_behind || !s->changes)
		return s->is_behind;
	return !history_is_on(s) || s->bytes > s->max_bytes ||
	       s->oldest_ns < now_ns - age_ns - late_ns;
}

/* Remove the selected tenant's changes that precede the window or cutoff_ns,
 * and lower *oldest_ns to the time of the first that remains. */
static int tenant_age(
    struct fsm_ctx *c, int64_t cutoff_ns, int64_t *work, int64_t *oldest_ns)
{
	struct fsm_history *h = &c->fsm->history;
	struct history_account *a = &h->account;
	struct history_change first;
	int err = 0;

	while (!err && *work > 0 &&
	       !(err = history_change_seek(
		     c->txn, h->tenant, (struct history_id){0}, &first))) {
		/* A wrong clock may have stamped it in the future. */
		const int64_t time_ns =
		    first.time_ns > c->entry_ns &&
			    first.id.revision < a->step_revision
			? MIN(first.time_ns, a->step_ns)
			: first.time_ns;
		const bool is_stale =
		    first.id.revision <= h->state.begin_revision;

		if (!is_stale && time_ns >= cutoff_ns) {
			*oldest_ns = MIN(*oldest_ns, time_ns);
			break;
		}
		a->cause = is_stale ? HISTORY_BY_NOTHING : HISTORY_BY_AGE;
		err = fsm_history_drop_oldest(c, 0, work);
		a->floor_ns = time_ns;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Do one batch of what is due at a time. */
static int catch_up(struct fsm_ctx *c, int64_t now_ns)
{
	struct fsm_history *h = &c->fsm->history;
	const int64_t cutoff_ns =
	    history_is_on(&h->state)
		? now_ns - (int64_t)h->state.max_age_s * NS_PER_S
		: INT64_MAX;
	int64_t work = FSM_HISTORY_BATCH, oldest_ns = INT64_MAX;
	uint32_t tenant = 0;
	int err = fsm_history_flush(c);

	while (!err && work > 0 &&
	       !(err = history_tenant_next(
		     c->txn, HISTORY_TAG_ACCOUNT, &tenant))) {
		err = fsm_history_select(c, tenant);
		if (!err)
			err = fsm_history_sweep(c, &work);
		if (!err)
			err = tenant_age(c, cutoff_ns, &work, &oldest_ns);
	}
	h->state.is_behind = work <= 0;
	if (work > 0)
		h->state.oldest_ns = oldest_ns == INT64_MAX ? 0 : oldest_ns;
	h->state.aged_ns = MIN(MAX(h->state.aged_ns, now_ns), c->entry_ns);
	h->is_state_dirty = true;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- commands */

int fsm_op_history_trim(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const struct history_state *s = &c->fsm->history.state;
	int err = fsm_history_load(c);

	if (err)
		return err;
	err = catch_up(c, MAX(MIN(op->history_trim.now_ns, c->entry_ns), 0));
	r->has_number = true;
	r->number = s->is_behind != 0;
	return err;
}

int fsm_op_history_limits(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct history_state *s = &c->fsm->history.state;
	int err = op->history_limits.max_age_s > HISTORY_AGE_MAX_S
		      ? TALLY_EINVAL
		      : fsm_history_load(c);
	const struct history_state was = *s;

	(void)r;
	if (err)
		return err;
	if (op->history_limits.sets_age)
		s->max_age_s = op->history_limits.max_age_s;
	if (op->history_limits.sets_bytes)
		s->max_bytes = op->history_limits.max_bytes;
	/* Changes that were not recorded separate the old ones from now. */
	if (!history_is_on(&was)) {
		s->begin_revision = store_state(c->txn)->revision;
		s->begin_ns = c->file_time_ns;
	}
	/* Only a lower age, which was confirmed, relies on this clock. */
	return catch_up(c, s->max_age_s < was.max_age_s ? c->entry_ns : 0);
}

/* --- queries */

int history_tenant_next(
    struct store_txn *t, enum history_tag tag, uint32_t *tenant)
{
	uint8_t buf[HISTORY_TENANT_KEY_LEN];
	struct tally_bytes key = history_tenant_key(buf, tag, *tenant + 1);
	int err = store_seek(t, STORE_HISTORY, key, 1, &key, NULL);

	if (!err && key.len < HISTORY_TENANT_KEY_LEN)
		err = TALLY_ECORRUPT;
	if (!err)
		*tenant = get_be32(key.p + 1);
	return err;
}

int history_oldest(struct store_txn *t, int64_t *out_ns)
{
	struct history_change first;
	uint32_t tenant = 0;
	int err;

	*out_ns = 0;
	while (!(err = history_tenant_next(t, HISTORY_TAG_CHANGE, &tenant)) &&
	       !(err = history_change_seek(
		     t, tenant, (struct history_id){0}, &first)))
		if (!*out_ns || first.time_ns < *out_ns)
			*out_ns = first.time_ns;
	return err == TALLY_ENOTFOUND ? 0 : err;
}
