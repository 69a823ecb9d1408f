// SPDX-License-Identifier: Apache-2.0
/* The thread that repairs bad records and supplies records to other members. */
#include <config.h>

#include "daemon/repair/record.h"

#include <inttypes.h>
#include <pthread.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/backoff.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/log_output.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/apply/blocked.h"
#include "daemon/metrics/metrics.h"
#include "daemon/repair/record_policy.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/util/alarm.h"
#include "fsm/query.h"
#include "store/bad_record.h"
#include "wire/entry.h"
#include "wire/path.h"

enum {
	RECORD_CALL_MS = 3000,
	/* The pause between rounds doubles while they change nothing. */
	RECORD_PAUSE_MIN_MS = 10,
	RECORD_PAUSE_MAX_MS = 1000,
	/* The background scrub cannot pass a bad record, so surveys replace it.
	 */
	RECORD_SURVEY_MS = 3600 * 1000,
	RECORD_STEP_DOWN_MS = 1000, /* of a leader that waits for a snapshot */
	RECORD_REQUESTS_MAX = 2 * MSG_MEMBERS_MAX,
	/* Bytes of a record's description. An alarm has space for fewer. */
	RECORD_NAME_MAX = STORE_KEY_MAX + TALLY_TENANT_MAX + 32,
	RECORD_ALARM_NAME_MAX = 100,
};

/* A request to another member. */
struct record_call {
	struct record_repair *owner;
	int err;
	struct tally_buf body;
};

struct record_repair {
	struct record_repair_opts opts;
	pthread_t thread;

	/* The thread's own, except that a pending call is its callback's. */
	struct record_peer peers[MSG_MEMBERS_MAX];
	struct record_call calls[MSG_MEMBERS_MAX];
	size_t npeers;
	uint64_t surveyed_additions; /* of the list, after the last survey */
	int64_t survey_ms;           /* monotonic time of its end, or 0 */
	bool is_consistent;          /* its result */
	uint64_t blocked_index;      /* that the last round has seen */
	int64_t step_down_ms;        /* monotonic; when to do so if blocked */
	struct record_decision decision;
	char alarm[ALARM_MESSAGE_MAX + 1]; /* as raised for bad records */

	pthread_mutex_t lock; /* protects the rest */
	pthread_cond_t wake;
	bool is_stopping;
	bool has_news;
	bool is_suspect;
	size_t pending_calls;
	uint64_t rounds_begun, rounds_ended;
	struct transport_req *requests[RECORD_REQUESTS_MAX];
	size_t nrequests;
};

/* --- this node's condition */

static bool record_is_surveyed(
    const struct record_repair *r, const struct store_bad_summary *bad)
{
	return r->survey_ms && bad->additions == r->surveyed_additions;
}

/* Describe this node, and its copy of the record that query names. On success
 * the caller aborts *out_txn, into which out->value points. */
static int record_describe(struct record_repair *r,
    const struct msg_record_query *query, struct msg_record *out,
    struct store_txn **out_txn)
{
	/* Read first: a release is in the store before the entry proceeds. */
	const struct apply_blocked blocked = apply_blocked(r->opts.apply);
	struct store_bad_summary bad;
	struct store_blockage blockage;
	struct cluster_self self = {0};
	struct store_txn *t;
	unsigned percent;
	int err = store_begin_read(r->opts.store, &t);

	if (err)
		return err;
	*out = (struct msg_record){.blocked_index = blocked.index,
	    .applied_index = store_state(t)->applied_index};
	if (query->key.len) {
		err = store_get(t, query->db, query->key, &out->value);
		out->finding = !err                     ? MSG_RECORD_INTACT
			       : err == TALLY_ENOTFOUND ? MSG_RECORD_ABSENT
							: MSG_RECORD_BAD;
	}
	if (!err || err == TALLY_ENOTFOUND || err == TALLY_ECORRUPT)
		err = store_blockage_get(t, &blockage);
	if (err) {
		store_abort(t);
		return err;
	}
	out->decided_index = blockage.decided_index;
	out->decided_digest = blockage.decided_digest;
	for (int i = 0; i < 4; i++)
		put_le64(out->hash + 8 * i, store_state(t)->hash.lane[i]);
	store_bad_summarize(r->opts.store, &bad);
	out->bad_count = (uint32_t)bad.count;
	out->bad_digest = bad.digest;
	if (r->opts.cluster)
		cluster_self(r->opts.cluster, &self);
	/* A record that may yet be corrected is not part of any agreement. */
	if (record_is_surveyed(r, &bad) && !bad.unexamined)
		out->flags |= MSG_RECORD_SURVEYED;
	if (blocked.is_unexecuted && r->is_consistent)
		out->flags |= MSG_RECORD_MAY_RELEASE;
	if (r->opts.snapshot &&
	    snapshot_is_fetching(r->opts.snapshot, &percent))
		out->flags |= MSG_RECORD_FETCHING;
	if (self.is_diverged)
		out->flags |= MSG_RECORD_DIVERGED;
	*out_txn = t;
	return 0;
}

static void record_respond(struct record_repair *r, struct transport_req *req)
{
	struct msg_record_query query;
	struct msg_record response;
	struct store_txn *t = NULL;
	struct tally_buf out;
	int err = msg_record_query_decode(req->body, &query);

	tally_buf_init(&out, TRANSPORT_MESSAGE_MAX);
	if (!err &&
	    (query.db >= STORE_DB_COUNT || query.key.len > STORE_KEY_MAX))
		err = TALLY_EINVAL;
	if (!err)
		err = record_describe(r, &query, &response, &t);
	if (!err) {
		msg_record_encode(&response, &out);
		err = out.err;
	}
	store_abort(t);
	transport_reply(
	    req, err, err ? tally_bytes(NULL, 0) : tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

/* Respond to the queued requests. Every wait of the thread calls this, so that
 * members do not wait for each other. The caller holds r->lock. */
static void record_serve(struct record_repair *r)
{
	while (r->nrequests) {
		struct transport_req *req = r->requests[--r->nrequests];

		pthread_mutex_unlock(&r->lock);
		record_respond(r, req);
		pthread_mutex_lock(&r->lock);
	}
}

/* --- the other members */

static void on_response(int err, struct tally_bytes body, void *arg)
{
	struct record_call *c = arg;
	struct record_repair *r = c->owner;

	tally_buf_put(&c->body, body.p, body.len);
	c->err = err ? err : c->body.err;
	pthread_mutex_lock(&r->lock);
	r->pending_calls--;
	pthread_cond_broadcast(&r->wake);
	pthread_mutex_unlock(&r->lock);
}

static void record_list_peers(struct record_repair *r)
{
	struct node_member members[MSG_MEMBERS_MAX];
	const size_t n = node_members(r->opts.node, members, MSG_MEMBERS_MAX);
	const uint64_t leaving = node_leaving(r->opts.node);
	struct node_view v;

	node_view(r->opts.node, &v);
	r->npeers = 0;
	for (size_t i = 0; i < n; i++)
		if (members[i].id != v.id)
			r->peers[r->npeers++] =
			    (struct record_peer){.id = members[i].id,
				.is_spare = members[i].role == MSG_ROLE_SPARE,
				.has_responded = r->opts.transport != NULL};
	/* A member that never responds stands for those that are not known. */
	if ((!n || leaving || (!r->npeers && !v.is_voter)) &&
	    r->npeers < MSG_MEMBERS_MAX)
		r->peers[r->npeers++] = (struct record_peer){.id = leaving};
}

/* Send query to the members that have responded so far in this round, and wait
 * for their responses. */
static int record_query(
    struct record_repair *r, const struct msg_record_query *query)
{
	struct tally_buf body;
	bool is_stopping;

	tally_buf_init(&body, TRANSPORT_SMALL_MAX);
	msg_record_query_encode(query, &body);
	for (size_t i = 0; i < r->npeers; i++) {
		if (!r->peers[i].has_responded)
			continue;
		pthread_mutex_lock(&r->lock);
		r->pending_calls++;
		pthread_mutex_unlock(&r->lock);
		tally_buf_fini(&r->calls[i].body);
		transport_call(r->opts.transport,
		    &(struct transport_call){.id = r->peers[i].id,
			.is_bulk = query->key.len > 0,
			.type = MSG_RECORD,
			.body = tally_buf_bytes(&body),
			.timeout_ms = RECORD_CALL_MS,
			.cb = on_response,
			.arg = &r->calls[i]});
	}
	tally_buf_fini(&body);
	pthread_mutex_lock(&r->lock);
	for (record_serve(r); r->pending_calls && !r->is_stopping;
	     record_serve(r))
		pthread_cond_wait(&r->wake, &r->lock);
	is_stopping = r->is_stopping;
	pthread_mutex_unlock(&r->lock);
	for (size_t i = 0; !is_stopping && i < r->npeers; i++) {
		struct record_peer *p = &r->peers[i];

		p->has_responded =
		    p->has_responded && !r->calls[i].err &&
		    !msg_record_decode(
			tally_buf_bytes(&r->calls[i].body), &p->response);
	}
	return is_stopping ? TALLY_EINTR : 0;
}

/* --- repairing one record */

/* Get a tenant's name or, if that is unreadable, its number. */
static void record_tenant(
    struct record_repair *r, uint32_t id, char out[TALLY_TENANT_MAX + 1])
{
	struct store_txn *t = NULL;
	struct tally_bytes name;

	if (store_begin_read(r->opts.store, &t) ||
	    query_tenant_name(t, id, &name))
		(void)snprintf(out, TALLY_TENANT_MAX + 1, "#%" PRIu32, id);
	else
		(void)snprintf(out, TALLY_TENANT_MAX + 1, "%.*s", (int)name.len,
		    (const char *)name.p);
	store_abort(t);
}

static void record_name(struct record_repair *r, const struct store_bad *b,
    char out[RECORD_NAME_MAX])
{
	static const char *const spaces[] = {[TALLY_SPACE_KEYS] = "key",
	    [TALLY_SPACE_CACHE] = "cache key",
	    [TALLY_SPACE_BLOBS] = "blob",
	    [TALLY_SPACE_EVENTS] = "topic",
	    [TALLY_SPACE_AUTH] = "API key record"};
	const struct tally_bytes path = entry_key_path(store_bad_key(b));
	char hex[RECORD_ALARM_NAME_MAX / 2 - 1], tenant[TALLY_TENANT_MAX + 1];

	if (b->db == STORE_ENTRY && b->key_len >= ENTRY_KEY_HEAD_LEN &&
	    b->key[0] >= TALLY_SPACE_KEYS && b->key[0] <= TALLY_SPACE_AUTH) {
		record_tenant(r, get_be32(b->key + 1), tenant);
		(void)snprintf(out, RECORD_NAME_MAX, "%s '%.*s' of tenant %s",
		    spaces[b->key[0]], (int)path.len, (const char *)path.p,
		    tenant);
		return;
	}
	(void)sodium_bin2hex(
	    hex, sizeof(hex), b->key, MIN(b->key_len, sizeof(hex) / 2));
	(void)snprintf(
	    out, RECORD_NAME_MAX, "%s record %s", store_db_name(b->db), hex);
}

static void record_log(struct record_repair *r, enum tally_log_level level,
    const char *event, const char *message, const struct store_bad *b,
    uint64_t from)
{
	char name[RECORD_NAME_MAX];

	record_name(r, b, name);
	tally_log_event(level, event, message, F_STR("record", name),
	    F_COUNT("from", from), F_END);
}

struct attempt {
	const struct store_bad *bad;
	const struct msg_record *copy; /* NULL to correct the record */
};

static int on_attempt(struct store *store, void *arg)
{
	const struct attempt *a = arg;
	struct store_state source = {0};
	struct store_txn *t;
	int err = store_begin_write(store, &t);

	if (err)
		return err;
	if (a->copy) {
		source.applied_index = a->copy->applied_index;
		for (int i = 0; i < 4; i++)
			source.hash.lane[i] = get_le64(a->copy->hash + 8 * i);
		err = store_bad_restore(t, a->bad, a->copy->value, &source);
	} else {
		err = store_bad_correct(t, a->bad);
	}
	if (!err)
		return store_commit(t);
	store_abort(t);
	return err;
}

/* Return TALLY_ECORRUPT if b is still bad, or TALLY_ENOTFOUND. */
static int record_recheck(struct record_repair *r, const struct store_bad *b)
{
	struct tally_bytes value;
	struct store_txn *t;
	int err = store_begin_read(r->opts.store, &t);

	if (err)
		return err;
	err = store_get(t, b->db, store_bad_key(b), &value);
	store_abort(t);
	return err ? err : TALLY_ENOTFOUND;
}

/* Returns like store_bad_restore. */
static int record_fetch(
    struct record_repair *r, const struct store_bad *b, uint64_t *out_from)
{
	int err = record_query(
	    r, &(struct msg_record_query){(uint8_t)b->db, store_bad_key(b)});

	if (!err)
		err = TALLY_ECORRUPT;
	for (size_t i = 0; err == TALLY_ECORRUPT && i < r->npeers; i++) {
		const struct record_peer *p = &r->peers[i];

		if (!p->has_responded ||
		    p->response.finding != MSG_RECORD_INTACT ||
		    p->response.flags & MSG_RECORD_DIVERGED)
			continue;
		*out_from = p->id;
		err = apply_call(r->opts.apply, on_attempt,
		    &(struct attempt){b, &p->response});
	}
	return err;
}

/* Try to repair b, and return true if it has left the list. */
static bool record_try(struct record_repair *r, const struct store_bad *b)
{
	const bool is_new = b->state == STORE_BAD_NEW;
	const bool is_local = store_bad_is_local(b);
	uint64_t from = 0;
	int err = is_new || b->is_key_bad
		      ? apply_call(r->opts.apply, on_attempt,
			    &(struct attempt){b, NULL})
		      : record_recheck(r, b);

	if (err == TALLY_ECORRUPT && is_new) {
		store_bad_set_state(r->opts.store, b, STORE_BAD_CONFIRMED);
		record_log(r, TALLY_LOG_ERROR, "record_corrupt",
		    "a record fails its checksum", b, 0);
	}
	if (err == TALLY_ECORRUPT && !is_local)
		err = record_fetch(r, b, &from);
	if (err == TALLY_ECORRUPT)
		store_bad_set_state(r->opts.store, b,
		    is_local || record_is_lost(r->peers, r->npeers)
			? STORE_BAD_LOST
			: STORE_BAD_CONFIRMED);
	/* No client can replace such a record, so give it up at once. */
	if (err == TALLY_ECORRUPT && store_bad_is_history(b) &&
	    record_is_lost(r->peers, r->npeers) &&
	    !apply_blocked(r->opts.apply).index)
		node_propose_detached(
		    r->opts.node, &(struct cmd){.type = CMD_HISTORY_TRIM,
				      .space = TALLY_SPACE_KEYS,
				      .key = store_bad_key(b),
				      .number = b->db == STORE_VERSION});
	if (err && err != TALLY_ENOTFOUND)
		return false;
	if (!is_local && (!err || !is_new))
		metrics_add(METRIC_STORE_REPAIRS, 1);
	if (!err)
		record_log(r, TALLY_LOG_WARN, "record_repaired",
		    "repaired a corrupt record", b, from);
	else if (!is_new && !is_local)
		record_log(r, TALLY_LOG_WARN, "record_replaced",
		    b->state == STORE_BAD_LOST && store_bad_is_history(b)
			? "gave up a corrupt record of the history; see `tally "
			  "history status`"
		    : b->state == STORE_BAD_LOST
			? "a write has replaced a corrupt record; its mode, "
			  "owner and other attributes are lost"
			: "a write or a snapshot has replaced a corrupt record",
		    b, 0);
	if (!err && b->is_key_bad) { /* the value may be bad too */
		r->survey_ms = 0;
		record_repair_suspect(r);
	}
	store_bad_remove(r->opts.store, b);
	apply_recheck(r->opts.apply);
	return true;
}

/* --- a blocked log entry */

static int on_decided(struct store *store, void *arg)
{
	const struct msg_record *self = arg;
	struct store_blockage b;
	struct store_txn *t;
	int err = store_begin_read(store, &t);

	if (err)
		return err;
	err = store_blockage_get(t, &b);
	store_abort(t);
	b.decided_index = self->blocked_index;
	b.decided_digest = self->bad_digest;
	return err ? err : store_blockage_write(store, &b);
}

static void on_stepped_down(int err, const char *text, void *arg)
{
	(void)err; /* a failure only delays writes */
	(void)text;
	(void)arg;
}

static void record_fetch_snapshot(struct record_repair *r, uint64_t source)
{
	const int64_t now_ms = tally_clock_mono_ms();
	struct node_view v;

	snapshot_fetch(r->opts.snapshot, source, r->blocked_index);
	node_view(r->opts.node, &v);
	if (!r->step_down_ms)
		r->step_down_ms = now_ms + RECORD_STEP_DOWN_MS;
	if (!v.is_leader || now_ms < r->step_down_ms)
		return;
	r->step_down_ms = now_ms + RECORD_STEP_DOWN_MS;
	cluster_change_member(r->opts.cluster,
	    &(struct msg_member){.verb = MSG_TRANSFER, .id = source},
	    on_stepped_down, NULL);
}

_Noreturn static void record_give_up(const struct record_repair *r)
{
	char text[PATH_MAX + 256], line[sizeof("tallyd: \n") + sizeof(text)];

	(void)snprintf(text, sizeof(text),
	    "the store is corrupt, and log entry %" PRIu64
	    ", which may have been acknowledged, needs a record that no other "
	    "node can supply; run `tally recover -D %s` or restore a backup",
	    r->blocked_index, r->opts.data_dir);
	tally_log(TALLY_LOG_CRITICAL, "cannot continue", F_STR("reason", text),
	    F_END);
	(void)snprintf(line, sizeof(line), "tallyd: %s\n", text);
	log_output_stderr(line);
	_exit(EXIT_FAILURE);
}

static void record_unblock(struct record_repair *r)
{
	const struct msg_record_query condition = {0};
	struct store_txn *t;
	struct msg_record self;

	r->decision = (struct record_decision){RECORD_WAIT, 0};
	if (!apply_blocked(r->opts.apply).index ||
	    record_query(r, &condition) ||
	    record_describe(r, &condition, &self, &t))
		return;
	store_abort(t);
	if (!self.blocked_index || self.blocked_index != r->blocked_index)
		return;
	r->decision = record_decide(&self, r->peers, r->npeers);
	if (r->decision.action == RECORD_SNAPSHOT)
		record_fetch_snapshot(r, r->decision.member);
	if (r->decision.action == RECORD_GIVE_UP && !r->npeers)
		record_give_up(r);
	if (r->decision.action == RECORD_RELEASE &&
	    !apply_call(r->opts.apply, on_decided, &self))
		apply_release(
		    r->opts.apply, self.blocked_index, r->surveyed_additions);
}

/* --- rounds */

static void record_raise(struct record_repair *r, const struct store_bad *b,
    const struct store_bad_summary *bad)
{
	static const char rest[] = "... (see the log)";
	char name[RECORD_NAME_MAX], more[32] = "", state[128];

	record_name(r, b, name);
	if (strlen(name) >= RECORD_ALARM_NAME_MAX)
		memcpy(name + RECORD_ALARM_NAME_MAX - sizeof(rest), rest,
		    sizeof(rest));
	if (bad->count > 1)
		(void)snprintf(more, sizeof(more), " (1 of %zu)", bad->count);
	if (r->decision.action == RECORD_GIVE_UP)
		(void)snprintf(state, sizeof(state),
		    " on every node, and writes cannot continue; run `tally "
		    "recover`");
	else if (r->decision.action == RECORD_WAIT && r->decision.member)
		(void)snprintf(state, sizeof(state),
		    ", and writes wait for node %" PRIu64
		    "; start it, or run `tally member remove --force` if it "
		    "is lost",
		    r->decision.member);
	else
		(void)snprintf(state, sizeof(state), "%s",
		    b->state != STORE_BAD_LOST
			? "; requesting it from the other members"
		    : b->db == STORE_ENTRY
			? ", and no node has an intact copy; overwrite or "
			  "delete it"
			: ", and no node has an intact copy");
	alarm_raise(ALARM_CORRUPT, "%s%s is corrupt%s", name, more, state);
	(void)alarm_get(ALARM_CORRUPT, r->alarm);
}

/* The alarm also stands for a corrupt log, which takes precedence. */
static void record_update_alarm(struct record_repair *r)
{
	char current[ALARM_MESSAGE_MAX + 1];
	struct store_bad_summary bad;
	struct store_bad b;

	store_bad_summarize(r->opts.store, &bad);
	metrics_set(METRIC_STORE_BAD_RECORDS, bad.count);
	if (alarm_get(ALARM_CORRUPT, current) && strcmp(current, r->alarm) != 0)
		return;
	if (!store_bad_get(r->opts.store, 0, &b)) {
		if (r->survey_ms)
			alarm_clear(ALARM_CORRUPT);
		return;
	}
	/* Name the entry rather than one of its pieces. */
	for (size_t i = 1;
	     b.db != STORE_ENTRY && store_bad_get(r->opts.store, i, &b);)
		i++;
	record_raise(r, &b, &bad);
}

/* A survey yields to a newly blocked entry, which a quick repair may free. */
static int on_survey_progress(void *arg)
{
	struct record_repair *r = arg;
	const uint64_t index = apply_blocked(r->opts.apply).index;
	bool is_stopping;

	pthread_mutex_lock(&r->lock);
	record_serve(r);
	is_stopping = r->is_stopping;
	pthread_mutex_unlock(&r->lock);
	return is_stopping || (index && index != r->blocked_index) ? TALLY_EINTR
								   : 0;
}

static void record_survey(struct record_repair *r)
{
	struct store_bad_summary bad;
	struct store_txn *t = NULL;
	int err = store_begin_read(r->opts.store, &t);

	r->survey_ms = 0;
	if (!err)
		err = store_bad_survey(
		    t, on_survey_progress, r, &r->is_consistent);
	store_abort(t);
	store_bad_summarize(r->opts.store, &bad);
	r->surveyed_additions = bad.additions;
	r->survey_ms = err ? 0 : tally_clock_mono_ms();
	pthread_mutex_lock(&r->lock);
	r->is_suspect = err != 0;
	pthread_mutex_unlock(&r->lock);
}

/* Try every listed record, or only the new ones. */
static void record_try_all(struct record_repair *r, bool is_new_only)
{
	struct store_bad b;

	for (size_t i = 0; store_bad_get(r->opts.store, i, &b);) {
		if (on_survey_progress(r))
			return;
		if ((is_new_only && b.state != STORE_BAD_NEW) ||
		    !record_try(r, &b))
			i++;
	}
}

static void record_round(struct record_repair *r, bool is_suspect)
{
	const uint64_t index = apply_blocked(r->opts.apply).index;
	struct store_bad_summary bad;

	if (index != r->blocked_index)
		r->step_down_ms = 0;
	r->blocked_index = index;
	record_list_peers(r);
	record_try_all(r, false);
	store_bad_summarize(r->opts.store, &bad);
	if (is_suspect ||
	    (bad.count &&
		(!record_is_surveyed(r, &bad) ||
		    tally_clock_mono_ms() - r->survey_ms > RECORD_SURVEY_MS))) {
		record_unblock(r); /* a snapshot need not wait for the survey */
		if (bad.count)
			record_update_alarm(r);
		record_survey(r);
		record_try_all(r, true);
	}
	record_unblock(r);
	record_update_alarm(r);
}

static void *record_main(void *arg)
{
	struct record_repair *r = arg;
	struct tally_backoff backoff = {
	    .first_ms = RECORD_PAUSE_MIN_MS, .max_ms = RECORD_PAUSE_MAX_MS};
	int64_t pause_ms, due_ns = 0;

	pthread_mutex_lock(&r->lock);
	for (record_serve(r); !r->is_stopping; record_serve(r)) {
		const bool is_suspect = r->is_suspect;

		if (!r->has_news && !due_ns) {
			pthread_cond_wait(&r->wake, &r->lock);
			continue;
		}
		if (!r->has_news && tally_clock_mono_ns() < due_ns) {
			(void)tally_cond_wait_until(&r->wake, &r->lock, due_ns);
			continue;
		}
		if (r->has_news)
			tally_backoff_reset(&backoff);
		pause_ms = tally_backoff_next(&backoff, 0);
		r->has_news = false;
		r->rounds_begun++;
		pthread_mutex_unlock(&r->lock);
		record_round(r, is_suspect);
		pthread_mutex_lock(&r->lock);
		due_ns = store_bad_count(r->opts.store) || r->is_suspect
			     ? tally_clock_mono_ns() + pause_ms * NS_PER_MS
			     : 0;
		r->rounds_ended++;
		pthread_cond_broadcast(&r->wake);
	}
	pthread_mutex_unlock(&r->lock);
	return NULL;
}

/* --- interface */

struct record_repair *record_repair_start(const struct record_repair_opts *opts)
{
	struct record_repair *r = tally_new(struct record_repair);

	r->opts = *opts;
	if (opts->has_bad_records)
		(void)alarm_get(ALARM_CORRUPT, r->alarm);
	r->has_news = r->is_suspect = opts->has_bad_records;
	for (size_t i = 0; i < MSG_MEMBERS_MAX; i++) {
		r->calls[i].owner = r;
		tally_buf_init(&r->calls[i].body, TRANSPORT_MESSAGE_MAX);
	}
	(void)pthread_mutex_init(&r->lock, NULL);
	tally_cond_init(&r->wake);
	if (tally_thread_start(&r->thread, "record-repair", record_main, r))
		tally_die(
		    "cannot start a thread", "record-repair", TALLY_ENOMEM);
	return r;
}

void record_repair_stop(struct record_repair *r)
{
	pthread_mutex_lock(&r->lock);
	r->is_stopping = true;
	pthread_cond_broadcast(&r->wake);
	pthread_mutex_unlock(&r->lock);
	(void)pthread_join(r->thread, NULL);
}

void record_repair_free(struct record_repair *r)
{
	for (size_t i = 0; i < MSG_MEMBERS_MAX; i++)
		tally_buf_fini(&r->calls[i].body);
	(void)pthread_cond_destroy(&r->wake);
	(void)pthread_mutex_destroy(&r->lock);
	free(r);
}

static void record_notify(struct record_repair *r, bool is_suspect)
{
	pthread_mutex_lock(&r->lock);
	r->has_news = true;
	r->is_suspect |= is_suspect;
	pthread_cond_broadcast(&r->wake);
	pthread_mutex_unlock(&r->lock);
}

void record_repair_suspect(struct record_repair *r)
{
	record_notify(r, true);
}

void record_repair_wake(struct record_repair *r)
{
	record_notify(r, false);
}

void record_repair_on_request(
    struct record_repair *r, struct transport_req *req)
{
	bool is_queued;

	pthread_mutex_lock(&r->lock);
	is_queued = !req->is_guest && !r->is_stopping &&
		    r->nrequests < RECORD_REQUESTS_MAX;
	if (is_queued)
		r->requests[r->nrequests++] = req;
	pthread_cond_broadcast(&r->wake);
	pthread_mutex_unlock(&r->lock);
	if (!is_queued)
		transport_reply(req, req->is_guest ? TALLY_EPERM : TALLY_EAGAIN,
		    tally_bytes(NULL, 0));
}

bool record_repair_await(struct record_repair *r)
{
	uint64_t round;
	bool is_stopping;

	pthread_mutex_lock(&r->lock);
	round = r->rounds_begun + 1;
	r->has_news = true;
	pthread_cond_broadcast(&r->wake);
	while (r->rounds_ended < round && !r->is_stopping)
		pthread_cond_wait(&r->wake, &r->lock);
	is_stopping = r->is_stopping;
	pthread_mutex_unlock(&r->lock);
	return !is_stopping && !store_bad_count(r->opts.store);
}
