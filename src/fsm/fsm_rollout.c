// SPDX-License-Identifier: Apache-2.0
/*
 * Staged rollouts. Each mirror of a prefix sends reports, and the same command
 * grants, renews and ends its turn:
 *
 *	idle -> waiting -> trying -> idle, with the new version
 *	                         \-> failed, which halts that version
 *
 * A turn is a lock session (fsm_session.c), so the leader times its lease and
 * an outage does not end it. A turn whose session has ended is lost.
 *
 * 1. A turn is granted only while fewer are held than the lowest limit among
 *    the requester and the holders, whatever their versions.
 * 2. The command that ends a failed turn also halts its version, so no other
 *    mirror starts in between. Only a mirror that had a turn can halt.
 * 3. One lost turn blocks nothing. ROLLOUT_LOSSES_MAX in a row halt the
 *    version, since it may be what stops the hosts.
 * 4. Hosts with the same name and directory share a report, but not a turn.
 * 5. Nothing here has a revision or needs free space in the store. Instead, the
 *    records are limited per owner and per tenant, and expire.
 */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/mem.h"

enum {
	SWEEP_RECORDS = 2, /* examined per command, which adds at most two */
	MISSED_REPORTS_MAX = 3,
};

/* Its value is the last key that was examined for expiry. */
static const struct tally_bytes SWEEP_KEY = {(const uint8_t *)"q", 1};

/* The working copy of a rollout. */
struct work {
	struct fsm_ctx *c;
	int64_t now_ms;
	bool exists;
	uint8_t key[ROLLOUT_REPORT_KEY_LEN]; /* ends with the selected mirror */
	struct rollout rollout;
};

static struct work *work_new(struct fsm_ctx *c)
{
	struct work *w = tally_new(struct work);

	w->c = c;
	w->now_ms = c->entry_ns / NS_PER_MS;
	return w;
}

static int count_record(struct work *w, int delta)
{
	return fsm_counter_add(
	    w->c->txn, FSM_COUNT_ROLLOUTS, get_be32(w->key + 1), delta);
}

static int work_load(struct work *w)
{
	struct tally_bytes raw;
	const int err = store_get(
	    w->c->txn, STORE_USAGE, tally_bytes(w->key, ROLLOUT_KEY_LEN), &raw);

	w->exists = !err;
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return rollout_decode(raw, &w->rollout);
}

static int put_record(struct work *w, size_t key_len)
{
	const struct tally_buf *record = &w->c->fsm->record;

	return record->err
		   ? TALLY_ENOMEM
		   : fsm_record_put(w->c, STORE_USAGE,
			 tally_bytes(w->key, key_len), tally_buf_bytes(record));
}

/* Store the rollout, or remove it if it has no reports and is not paused. */
static int work_save(struct work *w)
{
	const bool is_needed = w->rollout.reports || w->rollout.is_paused;
	const int err = count_record(w, is_needed - w->exists);

	if (err || (!is_needed && !w->exists))
		return err;
	if (!is_needed)
		return fsm_record_del(
		    w->c, STORE_USAGE, tally_bytes(w->key, ROLLOUT_KEY_LEN));
	tally_buf_reset(&w->c->fsm->record);
	rollout_encode(&w->rollout, &w->c->fsm->record);
	return put_record(w, ROLLOUT_KEY_LEN);
}

/* Select a mirror, and get its report or TALLY_ENOTFOUND. */
static int report_load(
    struct work *w, const uint8_t *mirror, struct rollout_report *out)
{
	struct tally_bytes raw;
	int err;

	memmove(w->key + ROLLOUT_KEY_LEN, mirror, ROLLOUT_ID_LEN);
	err = store_get(
	    w->c->txn, STORE_USAGE, tally_bytes(w->key, sizeof(w->key)), &raw);
	return err ? err : rollout_report_decode(raw, out);
}

static int report_save(struct work *w, const struct rollout_report *report)
{
	tally_buf_reset(&w->c->fsm->record);
	rollout_report_encode(report, &w->c->fsm->record);
	return put_record(w, sizeof(w->key));
}

static int report_count(struct work *w, uint64_t owner, int delta)
{
	const int err =
	    fsm_counter_add(w->c->txn, FSM_COUNT_REPORTS, owner, delta);

	w->rollout.reports += (uint32_t)delta;
	return err ? err : count_record(w, delta);
}

/* --- Turns and halts */

/* Return the turn of the selected mirror, or NULL. */
static struct rollout_turn *turn_find(struct work *w)
{
	for (uint32_t i = 0; i < w->rollout.n_turns; i++)
		if (memcmp(w->rollout.turns[i].mirror, w->key + ROLLOUT_KEY_LEN,
			ROLLOUT_ID_LEN) == 0)
			return &w->rollout.turns[i];
	return NULL;
}

/* Report whether another instance of the selected mirror has its turn. */
static bool turn_is_taken(struct work *w, const struct cmd *op)
{
	const struct rollout_turn *t = turn_find(w);

	return t && t->instance != op->rollout_report.instance;
}

/* Renew or close a turn's session, which may belong to another tenant. */
static int turn_session(
    struct work *w, const struct rollout_turn *t, enum cmd_type type)
{
	const uint32_t tenant = w->c->tenant.id;
	struct cmd_result unused = {0};
	int err;

	w->c->tenant.id = get_be32(w->key + 1);
	err = fsm_op_session(w->c,
	    &(struct cmd){.type = type, .session.id = t->session}, &unused);
	w->c->tenant.id = tenant;
	return fsm_is_local(err) ? err : 0;
}

static int turn_end(struct work *w, struct rollout_turn *t)
{
	int err = turn_session(w, t, CMD_SESSION_CLOSE);

	if (!err)
		err = fsm_counter_add(w->c->txn, FSM_COUNT_TURNS, t->owner, -1);
	*t = w->rollout.turns[--w->rollout.n_turns];
	return err;
}

/* Grant the selected mirror a turn, unless that would exceed a limit. */
static int turn_begin(
    struct work *w, const struct cmd *op, struct rollout_report *report)
{
	const struct cmd open = {.type = CMD_SESSION_OPEN,
	    .session.lease_ms = op->rollout_report.lease_ms,
	    .session.holder = tally_bytes_str(report->host)};
	struct rollout *r = &w->rollout;
	struct cmd_result session = {0};
	uint32_t limit = report->limit;
	uint64_t held = 0;
	int err =
	    fsm_counter_get(w->c->txn, FSM_COUNT_TURNS, report->owner, &held);

	for (uint32_t i = 0; i < r->n_turns; i++)
		limit = MIN(limit, r->turns[i].limit);
	if (err || r->n_turns >= limit || held >= ROLLOUT_TURNS_MAX)
		return err;
	err = fsm_op_session(w->c, &open, &session);
	if (err)
		return fsm_is_local(err) ? err : 0;
	r->turns[r->n_turns] =
	    (struct rollout_turn){.session = (uint64_t)session.number,
		.owner = report->owner,
		.version = report->candidate,
		.since_ms = w->now_ms,
		.limit = report->limit,
		.instance = op->rollout_report.instance};
	memcpy(r->turns[r->n_turns++].mirror, w->key + ROLLOUT_KEY_LEN,
	    ROLLOUT_ID_LEN);
	report->granted = report->candidate;
	return fsm_counter_add(w->c->txn, FSM_COUNT_TURNS, report->owner, 1);
}

static void halt(
    struct work *w, uint64_t version, const char *host, const char *error)
{
	struct rollout *r = &w->rollout;
	struct rollout_halt *h;

	if (rollout_find_halt(r, version))
		return;
	if (r->n_halts == ROLLOUT_HALTS_MAX)
		memmove(r->halts, r->halts + 1, --r->n_halts * sizeof(*h));
	h = &r->halts[r->n_halts++];
	*h = (struct rollout_halt){.version = version, .time_ms = w->now_ms};
	rollout_copy_text(h->host, sizeof(h->host), tally_bytes_str(host));
	rollout_copy_text(h->error, sizeof(h->error), tally_bytes_str(error));
}

static int turn_lose(struct work *w, struct rollout_turn *t)
{
	struct rollout *r = &w->rollout;
	struct rollout_report report;
	int err = report_load(w, t->mirror, &report);

	if (err)
		return err == TALLY_ENOTFOUND ? turn_end(w, t) : err;
	r->losses = r->lost == t->version ? r->losses + 1 : 1;
	r->lost = t->version;
	if (r->losses >= ROLLOUT_LOSSES_MAX)
		halt(w, t->version, report.host,
		    "several mirrors in a row stopped responding during "
		    "their turns");
	report.stale_ms = w->now_ms;
	err = report_save(w, &report);
	return err ? err : turn_end(w, t);
}

static int end_lost_turns(struct work *w)
{
	int err = 0;

	for (uint32_t i = w->rollout.n_turns; !err && i--;) {
		struct rollout_turn *t = &w->rollout.turns[i];
		struct lock_session unused;

		err = query_session(w->c->txn, t->session, &unused);
		if (err == TALLY_ESESSION ||
		    (!err && t->since_ms < w->now_ms - ROLLOUT_TURN_MAX_MS))
			err = turn_lose(w, t);
	}
	return err;
}

/* Record the outcome of a turn, even of a lost one. */
static void take_outcome(struct work *w, struct rollout_report *report)
{
	struct rollout *r = &w->rollout;
	const uint64_t version = report->granted;
	const bool is_installed = report->version == version;
	const bool is_new = is_installed || !report->version;

	if (!version)
		return;
	if (report->state == ROLLOUT_FAILED && report->candidate == version) {
		/* A new host has no files, or retains its first version despite
		 * a failure. If that works elsewhere, the host is at fault. */
		if (!is_new || r->proven != version)
			halt(w, version, report->host, report->error);
		report->granted = 0;
	} else if (report->state == ROLLOUT_IDLE && is_installed &&
		   !*report->error) {
		r->proven = version;
		r->losses = 0;
		report->granted = 0;
	}
}

/* Grant, renew or end the selected mirror's turn. */
static int decide(struct work *w, const struct cmd *op,
    struct rollout_report *report, enum rollout_verdict *out)
{
	const bool is_halted =
	    rollout_find_halt(&w->rollout, report->candidate);
	const bool may_start = report->state == ROLLOUT_WAITING && !is_halted &&
			       !w->rollout.is_paused;
	const bool wants_turn = !report->has_stopped &&
				(may_start || report->state == ROLLOUT_TRYING);
	const bool is_taken = turn_is_taken(w, op);
	struct rollout_turn *t = is_taken ? NULL : turn_find(w);
	int err = 0;

	if (t && wants_turn && t->version == report->candidate)
		err = turn_session(w, t, CMD_SESSION_RENEW);
	else if (t)
		err = turn_end(w, t);
	if (!err && may_start && wants_turn && report->limit && !turn_find(w))
		err = turn_begin(w, op, report);
	if (is_halted)
		*out = ROLLOUT_HALTED;
	else if (wants_turn && ((turn_find(w) && !is_taken) || !report->limit))
		*out = ROLLOUT_PROCEED;
	else if (report->state == ROLLOUT_WAITING)
		*out = may_start ? ROLLOUT_WAIT : ROLLOUT_PAUSED;
	else
		*out = ROLLOUT_NONE;
	return err;
}

/* --- Removal */

/* Copy the first key after *at, which has *len bytes, to it. Returns
 * TALLY_ENOTFOUND unless they share their first common bytes. */
static int next_key(struct fsm_ctx *c, uint8_t at[ROLLOUT_REPORT_KEY_LEN],
    size_t *len, size_t common)
{
	struct tally_bytes key;
	struct store_iter *it;
	int err = store_iter_open(c->txn, STORE_USAGE, &it);

	if (err)
		return err;
	err = store_iter_seek(it, tally_bytes(at, *len), &key, NULL);
	if (!err && tally_bytes_eq(key, tally_bytes(at, *len)))
		err = store_iter_next(it, &key, NULL);
	if (!err && !tally_bytes_starts(key, tally_bytes(at, common)))
		err = TALLY_ENOTFOUND;
	if (!err && key.len != ROLLOUT_KEY_LEN &&
	    key.len != ROLLOUT_REPORT_KEY_LEN)
		err = TALLY_ECORRUPT;
	if (!err)
		memcpy(at, key.p, *len = key.len);
	store_iter_close(it);
	return err;
}

/* Remove the selected mirror's report. */
static int report_remove(struct work *w, const struct rollout_report *report)
{
	struct rollout_turn *t = turn_find(w);
	int err = t ? turn_end(w, t) : 0;

	if (!err)
		err = report_count(w, report->owner, -1);
	return err ? err
		   : fsm_record_del(w->c, STORE_USAGE,
			 tally_bytes(w->key, sizeof(w->key)));
}

/* Remove the record with this key if it is older than before_ms. A pause counts
 * as current. */
static int expire(
    struct fsm_ctx *c, const uint8_t *key, size_t len, int64_t before_ms)
{
	const bool is_report = len == ROLLOUT_REPORT_KEY_LEN;
	struct work *w = work_new(c);
	struct rollout_report report = {.seen_ms = w->now_ms};
	int err;

	memcpy(w->key, key, len);
	err = is_report ? report_load(w, key + ROLLOUT_KEY_LEN, &report) : 0;
	if (!err && report.seen_ms < before_ms) {
		err = work_load(w);
		w->rollout.is_paused &= is_report;
		if (!err && is_report)
			err = report_remove(w, &report);
		if (!err)
			err = work_save(w);
	}
	free(w);
	return err;
}

/* Examine the next few records of all rollouts. */
static int sweep(struct fsm_ctx *c)
{
	uint8_t at[ROLLOUT_REPORT_KEY_LEN] = {ROLLOUT_TAG};
	struct tally_bytes saved;
	size_t len = 1;
	int err = store_get(c->txn, STORE_USAGE, SWEEP_KEY, &saved);

	if (!err && saved.len && saved.len <= sizeof(at))
		memcpy(at, saved.p, len = saved.len);
	err = err == TALLY_ENOTFOUND ? 0 : err;
	for (int i = 0; !err && i < SWEEP_RECORDS; i++)
		if (!(err = next_key(c, at, &len, 1)))
			err = expire(c, at, len,
			    c->entry_ns / NS_PER_MS - ROLLOUT_RETAIN_MS);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	return fsm_record_put(
	    c, STORE_USAGE, SWEEP_KEY, tally_bytes(at, err ? 1 : len));
}

int fsm_rollout_remove_one(struct fsm_ctx *c)
{
	uint8_t at[ROLLOUT_REPORT_KEY_LEN] = {ROLLOUT_TAG};
	size_t len = ROLLOUT_TENANT_KEY_LEN;
	int err;

	put_be32(at + 1, c->tenant.id);
	err = next_key(c, at, &len, ROLLOUT_TENANT_KEY_LEN);
	if (err)
		return err;
	/* The reports go before their rollout. */
	err = next_key(c, at, &len, ROLLOUT_KEY_LEN);
	return err && err != TALLY_ENOTFOUND ? err
					     : expire(c, at, len, INT64_MAX);
}

/* Remove the reports of the mirrors that are stale or have stopped. */
static int forget(struct work *w, struct cmd_result *r)
{
	struct rollout_report report;
	size_t len = ROLLOUT_KEY_LEN;
	int err;

	while (!(err = next_key(w->c, w->key, &len, ROLLOUT_KEY_LEN)) &&
	       !(err = report_load(w, w->key + ROLLOUT_KEY_LEN, &report))) {
		if (!report.has_stopped &&
		    !rollout_is_stale(&report, w->now_ms))
			continue;
		if ((err = report_remove(w, &report)))
			return err;
		r->number++;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* --- Commands */

static int check_access(struct fsm_ctx *c, const struct cmd *op)
{
	const bool is_report = op->type == CMD_ROLLOUT_REPORT;
	const struct tally_bytes path = tally_path_trim(op->key);
	const struct query_scope s = fsm_query_scope(c);
	int err;

	if (op->key.len > TALLY_PATH_MAX ||
	    (op->key.len &&
		(path.len + 1 != op->key.len || tally_path_check(path))) ||
	    c->space > TALLY_SPACE_BLOBS)
		return TALLY_EINVAL;
	if (!tally_bytes_starts(op->key, c->caller.prefix))
		return TALLY_EPERM;
	err = query_access(c->txn, &s, &c->caller, path,
	    QUERY_SEARCH | (is_report ? QUERY_READ : QUERY_WRITE));
	if (err != TALLY_ENOTFOUND)
		return err;
	return is_report ? 0 : query_access_name(c->txn, &s, &c->caller, path);
}

/* Load or initialize the rollout that op names. Changes nothing visible. */
static int work_open(struct work *w, const struct cmd *op)
{
	struct fsm_ctx *c = w->c;
	struct rollout *r = &w->rollout;
	int err = check_access(c, op);

	if (!err)
		err = fsm_tenant_create(c);
	if (!err)
		err = sweep(c);
	if (err)
		return err;
	rollout_key(w->key, c->tenant.id, c->space, op->key);
	r->space = c->space;
	rollout_copy_text(r->tenant, sizeof(r->tenant), c->tenant_name);
	rollout_copy_text(r->prefix, sizeof(r->prefix), op->key);
	return work_load(w);
}

/* Fail with TALLY_ENOLOCK if a counter has reached its limit. */
static int check_count(
    struct work *w, enum fsm_counter which, uint64_t owner, uint64_t max)
{
	uint64_t n = 0;
	const int err = fsm_counter_get(w->c->txn, which, owner, &n);

	return !err && n >= max ? TALLY_ENOLOCK : err;
}

static int check_tenant_count(struct work *w)
{
	return check_count(
	    w, FSM_COUNT_ROLLOUTS, w->c->tenant.id, ROLLOUT_TENANT_RECORDS_MAX);
}

/* Select the mirror of a new report, and continue its previous one. */
static int report_admit(
    struct work *w, struct rollout_report *report, int64_t *out_previous_ms)
{
	struct rollout_report old = {0};
	uint8_t mirror[ROLLOUT_ID_LEN];
	int err;

	rollout_mirror_id(report, mirror);
	err = report_load(w, mirror, &old);
	if (err == TALLY_ENOTFOUND && !(err = check_tenant_count(w)) &&
	    !(err = check_count(w, FSM_COUNT_REPORTS, report->owner,
		  ROLLOUT_OWNER_REPORTS_MAX)))
		err = report_count(w, report->owner, 1);
	if (!err)
		err = end_lost_turns(w);
	memcpy(w->key + ROLLOUT_KEY_LEN, mirror, ROLLOUT_ID_LEN);
	*out_previous_ms = old.seen_ms;
	report->granted = old.granted;
	report->seen_ms = w->now_ms;
	report->installed_ms = old.seen_ms && old.version == report->version
				   ? old.installed_ms
				   : w->now_ms;
	report->stale_ms =
	    w->now_ms + MISSED_REPORTS_MAX *
			    (int64_t)rollout_interval_ms(
				w->rollout.reports, ROLLOUT_IDLE, ROLLOUT_NONE);
	return err;
}

int fsm_op_rollout_report(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	enum rollout_verdict verdict = ROLLOUT_NONE;
	int64_t previous_ms = 0;
	struct work *w = work_new(c);
	struct rollout_report report;
	int err = rollout_report_decode(op->rollout_report.report, &report)
		      ? TALLY_EINVAL
		      : work_open(w, op);

	if (!err)
		err = report_admit(w, &report, &previous_ms);
	if (!err) {
		if (!turn_is_taken(w, op))
			take_outcome(w, &report);
		err = decide(w, op, &report, &verdict);
		if (verdict == ROLLOUT_PROCEED)
			report.state = ROLLOUT_TRYING;
		else if (verdict != ROLLOUT_HALTED && previous_ms)
			report.state = rollout_state_since(
			    &w->rollout, report.state, previous_ms);
	}
	if (!err)
		err = report_save(w, &report);
	if (!err)
		err = work_save(w);
	if (!err) {
		tally_buf_u8(&r->data, (uint8_t)verdict);
		tally_buf_le32(&r->data, rollout_interval_ms(w->rollout.reports,
					     report.state, verdict));
		tally_buf_le64(&r->data, (uint64_t)w->rollout.resumed_ms);
		err = r->data.err;
	}
	free(w);
	return err;
}

int fsm_op_rollout_control(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const uint32_t verb = op->rollout_control.verb;
	struct work *w = work_new(c);
	struct rollout *rollout = &w->rollout;
	int err = verb > ROLLOUT_FORGET ? TALLY_EINVAL : work_open(w, op);

	if (!err && !w->exists && verb == ROLLOUT_PAUSE)
		err = check_tenant_count(w);
	if (!err)
		err = end_lost_turns(w);
	r->has_number = !err;
	if (!err && verb == ROLLOUT_FORGET)
		err = forget(w, r);
	else
		rollout->is_paused = verb == ROLLOUT_PAUSE;
	if (verb == ROLLOUT_RESUME) {
		rollout->n_halts = rollout->losses = 0;
		rollout->resumed_ms = MAX(w->now_ms, rollout->resumed_ms + 1);
	}
	if (!err)
		err = work_save(w);
	free(w);
	return err;
}

int query_rollouts(struct store_txn *t, struct tally_bytes prefix,
    query_rollout_fn on_record, void *arg)
{
	struct rollout *rollout = tally_new(struct rollout);
	struct rollout_report report;
	struct tally_bytes key, value;
	struct store_iter *it = NULL;
	int err = store_iter_open(t, STORE_USAGE, &it);

	if (!err) {
		store_iter_limit(it, prefix);
		err = store_iter_seek(it, prefix, &key, &value);
	}
	while (!err && tally_bytes_starts(key, prefix)) {
		const bool is_report = key.len > ROLLOUT_KEY_LEN;

		err = is_report ? rollout_report_decode(value, &report)
				: rollout_decode(value, rollout);
		if (!err)
			err =
			    on_record(rollout, is_report ? &report : NULL, arg);
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	if (it)
		store_iter_close(it);
	free(rollout);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
