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
 *    records are limited per owner and per tenant, and expire. A report
 *    also ends when its API key is revoked.
 * 6. Any reader can report, so no report removes a halt that is still stopping
 *    mirrors. If all halts are of that kind, the rollout counts as paused.
 * 7. Other mirrors wait until each running canary has finished with their
 *    candidate. A canary that is stale or has stopped delays nothing.
 */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/mem.h"
#include "wire/record/api_key.h"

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

/* Store the rollout, or remove it if it has no reports and stops nothing. */
static int work_save(struct work *w)
{
	const bool is_needed = w->rollout.reports || w->rollout.is_paused ||
			       rollout_halts_in_use(&w->rollout, w->now_ms);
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

/* Get the record of an API key; the ID is in big-endian order. */
static int key_load(struct store_txn *t, const struct query_scope *keys,
    uint64_t id, const char *suffix, struct entry *out)
{
	char name[2 * APIKEY_ID_LEN + sizeof(KEY_REVOKED_SUFFIX)];

	(void)snprintf(name, sizeof(name), "%016" PRIx64 "%s", id, suffix);
	return query_entry(t, keys, tally_bytes_str(name), out);
}

/* Return TALLY_EAUTH if a report's API key has been revoked. One that has only
 * expired or is disabled passes, so that its mirrors are noticed as stale. */
static int check_key(struct store_txn *t, const struct rollout_report *report)
{
	struct query_scope keys;
	struct entry e;
	int err;

	if (!report->key)
		return 0;
	err = query_scope(
	    t, TALLY_SPACE_AUTH, tally_bytes_str(KEY_STORE_TENANT), &keys);
	if (!err && !(err = key_load(t, &keys, report->key, "", &e)))
		return e.create_revision <= keys.ended ? TALLY_EAUTH : 0;
	/* Revoking a key renames its record, and deletes its aliases. */
	if (err == TALLY_ENOTFOUND)
		err = key_load(t, &keys, report->key, KEY_REVOKED_SUFFIX, &e);
	if (err == TALLY_ENOTFOUND)
		err = key_load(t, &keys, report->owner, KEY_REVOKED_SUFFIX, &e);
	if (!err)
		return TALLY_EAUTH;
	return err == TALLY_ENOTFOUND ? 0 : err;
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

	if (rollout_find_halt(r, version) ||
	    rollout_halts_in_use(r, w->now_ms) == ROLLOUT_HALTS_MAX)
		return;
	if (r->n_halts == ROLLOUT_HALTS_MAX) {
		h = r->halts;
		while (h->seen_ms >= w->now_ms - ROLLOUT_RETAIN_MS)
			h++;
		memmove(h, h + 1,
		    (size_t)(r->halts + --r->n_halts - h) * sizeof(*h));
	}
	h = &r->halts[r->n_halts++];
	*h = (struct rollout_halt){
	    .version = version, .time_ms = w->now_ms, .seen_ms = w->now_ms};
	rollout_copy_text(h->host, sizeof(h->host), tally_bytes_str(host));
	rollout_copy_text(h->error, sizeof(h->error), tally_bytes_str(error));
}

static int turn_lose(
    struct work *w, struct rollout_turn *t, struct rollout_report *report)
{
	struct rollout *r = &w->rollout;
	int err;

	r->losses = r->lost == t->version ? r->losses + 1 : 1;
	r->lost = t->version;
	if (r->losses >= ROLLOUT_LOSSES_MAX)
		halt(w, t->version, report->host,
		    "several mirrors in a row stopped responding during their turns");
	report->stale_ms = w->now_ms;
	err = report_save(w, report);
	return err ? err : turn_end(w, t);
}

static int end_lost_turns(struct work *w)
{
	int err = 0;

	for (uint32_t i = w->rollout.n_turns; !err && i--;) {
		struct rollout_turn *t = &w->rollout.turns[i];
		struct rollout_report report;
		struct lock_session unused;

		if (!(err = report_load(w, t->mirror, &report)) &&
		    !(err = check_key(w->c->txn, &report)))
			err = query_session(w->c->txn, t->session, &unused);
		if (err == TALLY_ENOTFOUND || err == TALLY_EAUTH)
			err = turn_end(w, t);
		else if (err == TALLY_ESESSION ||
			 (!err &&
			     t->since_ms < w->now_ms - ROLLOUT_TURN_MAX_MS))
			err = turn_lose(w, t, &report);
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

/* What the other reports mean for a mirror that has a candidate. */
struct other_reports {
	const struct work *work;
	const struct rollout_report *asker;
	bool awaits_canary;
	uint64_t good, good_at; /* the newest version that works */
};

/* The version that a host has finished trying, or 0. */
static uint64_t tried_version(const struct rollout_report *r)
{
	if (r->state == ROLLOUT_IDLE)
		return r->version;
	return r->state == ROLLOUT_FAILED ? r->candidate : 0;
}

static int on_other_report(
    const struct rollout *stored, const struct rollout_report *r, void *arg)
{
	struct other_reports *s = arg;
	const struct work *w = s->work;

	(void)stored;
	if (!r)
		return 0;
	if (r->good_at > s->good_at &&
	    !rollout_find_halt(&w->rollout, r->good)) {
		s->good = r->good;
		s->good_at = r->good_at;
	}
	if (r->is_canary && !r->has_stopped && !rollout_is_stale(r, w->now_ms))
		s->awaits_canary |= s->asker->candidate != tried_version(r);
	return 0;
}

static int read_other_reports(struct work *w,
    const struct rollout_report *asker, struct other_reports *out)
{
	*out = (struct other_reports){.work = w, .asker = asker};
	return query_rollouts(w->c->txn, tally_bytes(w->key, ROLLOUT_KEY_LEN),
	    w->now_ms, on_other_report, out);
}

/* Determine what stops a mirror from starting, or else ROLLOUT_WAIT. */
static int find_obstacle(struct work *w, const struct rollout_report *report,
    enum rollout_verdict *out)
{
	struct rollout *r = &w->rollout;
	const struct rollout_halt *h = rollout_find_halt(r, report->candidate);
	struct other_reports s = {0};
	int err = 0;

	if (h)
		r->halts[h - r->halts].seen_ms = w->now_ms;
	else if (report->state == ROLLOUT_WAITING && !report->is_canary &&
		 w->now_ms < r->canary_ms)
		err = read_other_reports(w, report, &s);
	if (h)
		*out = ROLLOUT_HALTED;
	else if (rollout_is_paused(r, w->now_ms))
		*out = ROLLOUT_PAUSED;
	else if (s.awaits_canary)
		*out = ROLLOUT_CANARY;
	else
		*out = ROLLOUT_WAIT;
	return err;
}

/* Grant, renew or end the selected mirror's turn. */
static int decide(struct work *w, const struct cmd *op,
    struct rollout_report *report, enum rollout_verdict obstacle,
    enum rollout_verdict *out)
{
	const bool may_start =
	    report->state == ROLLOUT_WAITING && obstacle == ROLLOUT_WAIT;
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
	if (obstacle == ROLLOUT_HALTED)
		*out = ROLLOUT_HALTED;
	else if (wants_turn && ((turn_find(w) && !is_taken) || !report->limit))
		*out = ROLLOUT_PROCEED;
	else if (report->state == ROLLOUT_WAITING)
		*out = obstacle;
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

/* Return TALLY_ESTALE or TALLY_EAUTH if a report no longer counts. */
static int check_report(
    struct store_txn *t, const struct rollout_report *report, int64_t now_ms)
{
	return report->seen_ms < now_ms - ROLLOUT_RETAIN_MS
		   ? TALLY_ESTALE
		   : check_key(t, report);
}

static bool has_ended(int err)
{
	return err == TALLY_ESTALE || err == TALLY_EAUTH;
}

static int expire_report(
    struct fsm_ctx *c, struct work *w, const uint8_t *id, bool is_forced)
{
	struct rollout_report report;
	int err = report_load(w, id, &report);

	if (err)
		return err;
	if (!is_forced) {
		err = check_report(c->txn, &report, w->now_ms);
		if (!has_ended(err))
			return err;
	}
	err = work_load(w);
	if (!err)
		err = report_remove(w, &report);
	return err ? err : work_save(w);
}

/* Remove the record with this key if it has ended, or is_forced is set. */
static int expire(
    struct fsm_ctx *c, const uint8_t *key, size_t len, bool is_forced)
{
	struct work *w = work_new(c);
	int err;

	memcpy(w->key, key, len);
	if (len == ROLLOUT_KEY_LEN) {
		err = work_load(w);
		if (is_forced)
			w->rollout.n_halts = w->rollout.is_paused = 0;
		if (!err && !w->rollout.reports)
			err = work_save(w);
	} else {
		err = expire_report(c, w, key + ROLLOUT_KEY_LEN, is_forced);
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
			err = expire(c, at, len, false);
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
	return err && err != TALLY_ENOTFOUND ? err : expire(c, at, len, true);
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

int query_rollout_access(struct store_txn *t, const struct query_scope *s,
    const struct cmd_caller *caller, struct tally_bytes path, unsigned want)
{
	struct tally_attr a;
	const bool is_file =
	    !query_stat(t, s, path, &a) && a.kind != TALLY_KIND_DIR;

	return query_access(
	    t, s, caller, path, want | (is_file ? 0 : QUERY_SEARCH));
}

static int check_access(struct fsm_ctx *c, const struct cmd *op)
{
	const bool is_report = op->type == CMD_ROLLOUT_REPORT;
	const struct tally_bytes path = tally_path_trim(op->key);
	const struct query_scope s = fsm_query_scope(c);
	int err;

	if (op->key.len > TALLY_PATH_MAX || c->space > TALLY_SPACE_BLOBS)
		return TALLY_EINVAL;
	/* A prefix is empty, or a path and one slash. */
	if (op->key.len &&
	    (path.len + 1 != op->key.len || tally_path_check(path)))
		return TALLY_EINVAL;
	if (!tally_bytes_starts(op->key, c->caller.prefix))
		return TALLY_EPERM;
	err = query_rollout_access(
	    c->txn, &s, &c->caller, path, is_report ? QUERY_READ : QUERY_WRITE);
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
	if (op->key.len)
		memcpy(r->prefix, op->key.p, op->key.len);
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

/* Ordinary users get half of the tenant's records. So do the pauses of a key
 * with a prefix, since those have no other limit and never expire. */
static int check_tenant_count(struct work *w, bool is_pause)
{
	const struct cmd_caller *caller = &w->c->caller;
	const bool gets_half = caller->flags & CMD_CALLER_CHECK_MODES ||
			       (is_pause && caller->prefix.len);

	if (is_pause && w->exists && !gets_half)
		return 0;
	return check_count(w, FSM_COUNT_ROLLOUTS, w->c->tenant.id,
	    ROLLOUT_TENANT_RECORDS_MAX / (gets_half ? 2U : 1U));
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
	if (err == TALLY_ENOTFOUND && !(err = check_tenant_count(w, false)) &&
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
	if (report->is_canary)
		w->rollout.canary_ms =
		    MAX(w->rollout.canary_ms, report->stale_ms);
	report->good = report->good_at ? report->version : old.good;
	if (!report->good_at)
		report->good_at = old.good_at;
	return err;
}

int fsm_op_rollout_report(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	enum rollout_verdict obstacle = ROLLOUT_NONE, verdict = ROLLOUT_NONE;
	struct other_reports s = {0};
	int64_t previous_ms = 0;
	struct work *w = work_new(c);
	struct rollout_report report;
	int err = rollout_report_decode(op->rollout_report.report, &report)
		      ? TALLY_EINVAL
		      : work_open(w, op);

	if (!err)
		err = report_admit(w, &report, &previous_ms);
	if (!err && !turn_is_taken(w, op))
		take_outcome(w, &report);
	if (!err)
		err = find_obstacle(w, &report, &obstacle);
	if (!err && obstacle == ROLLOUT_HALTED && !report.version)
		err = read_other_reports(w, &report, &s);
	if (!err) {
		err = decide(w, op, &report, obstacle, &verdict);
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
		tally_buf_le64(&r->data, s.good);
		tally_buf_le64(&r->data, s.good_at);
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

	if (!err && verb == ROLLOUT_PAUSE)
		err = check_tenant_count(w, true);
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
    int64_t now_ms, query_rollout_fn on_record, void *arg)
{
	struct rollout *rollout = tally_new(struct rollout);
	struct rollout_report report;
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_start(t, STORE_USAGE, prefix, &it, &key, &value);

	while (!err) {
		const bool is_report = key.len > ROLLOUT_KEY_LEN;

		err = is_report ? rollout_report_decode(value, &report)
				: rollout_decode(value, rollout);
		if (!err && is_report)
			err = check_report(t, &report, now_ms);
		if (!err)
			err =
			    on_record(rollout, is_report ? &report : NULL, arg);
		else if (has_ended(err))
			err = 0;
		if (!err)
			err = store_iter_next(it, &key, &value);
	}
	store_iter_close(it);
	free(rollout);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
