// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/rpc/remote_priv.h"

#include <cjson/cJSON.h>
#include <inttypes.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/backoff.h"
#include "base/hash.h"
#include "base/job.h"
#include "base/json_reader.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "fs/rpc/outage_log.h"
#include "fs/supervisor/channel.h"
#include "fs/supervisor/supervisor.h"
#include "wire/path.h"
#include "fs/rpc/target.h"

enum {
	PROBE_MS = 300, /* deadline once REMOTE_AWAY_MS has passed */
	DOUBT_MS = 100, /* a request this slow has the daemon checked */
	POLL_DEADLINE_MS = 1000,
	POLL_SLOW_MS = 8000,  /* the deadline for a node that may be slow */
	POLL_AWAY_MS = 250,   /* interval early in an outage */
	POLL_SPACE_MS = 1000, /* maximum age of struct remote_space */
	/* For newer figures. `tally lock` gives statfs(2) only a second. */
	SPACE_WAIT_MS = 700,
	DEFAULT_GRACE_S = 1200,
	MALFORMED_PAUSE_MS = 60000, /* between warnings */
	WAIT_TICK_MS = 200,         /* between a patient caller's checks */
	WAIT_RETRY_MS = 2000,       /* between its attempts without a quorum */
	PARKED_MAX = 4,
	CHUNK_THREADS = 64,
	ROLE_USERS = 16, /* users whose role is remembered */
	ROLE_MS = 1000,  /* for this long */
};

enum outage {
	OUTAGE_ALL, /* no response */
	OUTAGE_READ,
	OUTAGE_WRITE,
	OUTAGES,
};

struct remote {
	struct tally *t;
	struct job_pool *pool;
	char *source;
	char id[24]; /* prefix of idempotency keys; survives a crash */
	unsigned slow_max;
	unsigned timeout_ms;
	unsigned away_ms; /* the same, but at most REMOTE_AWAY_MS */
	bool has_key;
	bool is_root;
	uint64_t (*find_next_session)(void *arg, const struct caller *c);
	void *next_session_arg;
	_Atomic(const char *) node; /* the source that was used last */
	_Atomic uint64_t key_owner; /* uid << 32 | gid; 0 = none */
	_Atomic uint64_t sequence;
	_Atomic uint64_t epoch;
	_Atomic unsigned slow;
	_Atomic unsigned parked;
	_Atomic unsigned waiting;
	_Atomic bool is_stopping;
	_Atomic size_t max_value;
	_Atomic uint64_t max_blob, max_inline_blob;
	_Atomic unsigned grace_s;
	_Atomic tally_msec outage_ms[OUTAGES]; /* its start; 0 = none */
	_Atomic bool is_lagging;               /* see remote_is_prompt */
	struct outage_log outage_log;
	_Atomic tally_msec next_warning_ms; /* of a malformed request */
	pthread_t thread;
	bool is_started;

	pthread_mutex_t lock; /* protects the rest */
	pthread_cond_t wake, polled;
	bool wants_poll;
	tally_msec polled_ms;
	tally_msec space_due_ms; /* end of waits for this poll; 0 = none */
	struct remote_space space;
	struct role_check {
		uint32_t uid;
		tally_msec checked_ms; /* 0 = unused */
	} role_checks[REMOTE_ROLES][ROLE_USERS];
};

int remote_new(const struct remote_opts *opts, struct remote **out,
    struct tally_errmsg *msg)
{
	struct tally_opts client = {.source = opts->source,
	    .tenant = opts->tenant,
	    .key_file = opts->key_file,
	    .ca_file = opts->ca_file,
	    .deadline_ms = REMOTE_AWAY_MS,
	    /* During an outage, a proxy may present its default site. */
	    .outlasts_distrust = opts->timeout_ms > REMOTE_AWAY_MS,
	    .is_mount = true};
	uint64_t id = supervisor_id();
	struct remote *r;
	struct tally *t;
	int err;

	if (!id && getentropy(&id, sizeof(id)))
		return tally_fail(msg, TALLY_EIO, "cannot get random numbers");
	err = tally_open(&client, &t, msg);
	if (err)
		return err;
	r = tally_new(struct remote);
	r->t = t;
	r->pool = job_pool_new(&(struct job_pool_opts){
	    .name = "chunk", .threads_max = CHUNK_THREADS});
	r->node = tally_source(t);
	r->source = tally_strdup(opts->source);
	r->slow_max = opts->slow_max;
	r->timeout_ms = opts->timeout_ms ? opts->timeout_ms : REMOTE_AWAY_MS;
	r->away_ms = MIN(r->timeout_ms, (unsigned)REMOTE_AWAY_MS);
	r->has_key = opts->key_file;
	r->is_root =
	    geteuid() == 0 && !r->has_key && !strstr(opts->source, "://");
	r->max_value = TALLY_VALUE_MAX;
	r->max_blob = UINT64_MAX;
	r->grace_s = DEFAULT_GRACE_S;
	(void)snprintf(r->id, sizeof(r->id), "fs-%016" PRIx64, id);
	(void)pthread_mutex_init(&r->lock, NULL);
	tally_cond_init(&r->wake);
	tally_cond_init(&r->polled);
	*out = r;
	return 0;
}

void remote_free(struct remote *r)
{
	remote_stop(r);
	if (r->is_started)
		(void)pthread_join(r->thread, NULL);
	job_pool_free(r->pool);
	tally_close(r->t);
	(void)pthread_cond_destroy(&r->wake);
	(void)pthread_cond_destroy(&r->polled);
	(void)pthread_mutex_destroy(&r->lock);
	free(r->source);
	free(r);
}

static void request_poll(struct remote *r)
{
	(void)pthread_mutex_lock(&r->lock);
	r->wants_poll = true;
	(void)pthread_cond_broadcast(&r->wake);
	(void)pthread_mutex_unlock(&r->lock);
}

void remote_stop(struct remote *r)
{
	r->is_stopping = true;
	request_poll(r);
}

bool remote_is_stopping(struct remote *r)
{
	return r->is_stopping;
}

static bool on_is_stopping(void *arg)
{
	return remote_is_stopping(arg);
}

void remote_pause(struct remote *r, unsigned ms)
{
	(void)pthread_mutex_lock(&r->lock);
	if (!r->is_stopping)
		(void)tally_cond_wait_ms(&r->wake, &r->lock, ms);
	(void)pthread_mutex_unlock(&r->lock);
}

struct job_pool *remote_pool(struct remote *r)
{
	return r->pool;
}

/* --- outages */

/* Whether the nodes that respond have no quorum. Requests then go from node to
 * node, and logging each step would flood the log. */
static bool is_refusing(const struct remote *r)
{
	return r->outage_ms[OUTAGE_READ] || r->outage_ms[OUTAGE_WRITE];
}

/* since_ms is the start of the outage, or 0 to end it. Only OUTAGE_ALL needs
 * a reason. */
static void set_outage(struct remote *r, enum outage which, tally_msec since_ms,
    const char *reason)
{
	tally_msec old = r->outage_ms[which];
	const bool has_changed =
	    !old != !since_ms && atomic_compare_exchange_strong(
				     &r->outage_ms[which], &old, since_ms);

	if (which != OUTAGE_ALL)
		return;
	if (!since_ms)
		r->is_lagging = false;
	if (since_ms && has_changed)
		request_poll(r);
	if (is_refusing(r))
		return;
	if (since_ms)
		outage_log_failure(&r->outage_log, r->source, reason);
	else
		outage_log_end(&r->outage_log, r->source);
}

static void log_failover(struct remote *r)
{
	const char *from, *to = tally_source(r->t);

	if (r->outage_ms[OUTAGE_ALL] || is_refusing(r))
		return;
	from = atomic_exchange(&r->node, to);
	if (from != to)
		tally_log(TALLY_LOG_WARN, "switched to another node",
		    F_STR("source", to), F_STR("before", from), F_END);
}

/* Return since when no node has responded, or 0. */
static tally_msec silent_since(struct remote *r)
{
	const tally_msec since = r->outage_ms[OUTAGE_ALL];

	/* A node that has returned may need seconds for
	 * a fleet's handshakes. */
	if (since &&
	    tally_is_alive_since(r->t,
		MAX(since + r->away_ms, tally_clock_mono_ms() - POLL_SLOW_MS)))
		return 0;
	return since;
}

/* Shorten a deadline by the duration of an outage, unless since is 0. */
static unsigned limit_deadline(
    const struct remote *r, unsigned wanted_ms, tally_msec since)
{
	const tally_msec left = since + r->away_ms - tally_clock_mono_ms();

	if (!since)
		return wanted_ms;
	return (unsigned)MIN(PROBE_MS + MAX(left, 0), wanted_ms);
}

/* --- requests */

struct attempt {
	struct remote *r;
	struct caller *c;
	bool is_read;
	bool needs_quorum;
	bool has_polled;
	bool is_slow;
	bool is_open_ended;
	bool gave_up; /* because of an outage */
	tally_msec began_ms;
};

/* A daemon may need long to rebuild a past state. Such a read ends only if an
 * outage persists, which the monitor or the daemon's refusals show. */
static bool is_long_read(const struct attempt *a)
{
	return a->is_open_ended && a->is_read;
}

/* Return the deadline of an attempt, in milliseconds from now. */
static unsigned choose_deadline(struct attempt *a, unsigned wanted_ms)
{
	struct remote *r = a->r;

	if (a->c->no_wait)
		wanted_ms = REMOTE_QUICK_MS;
	wanted_ms = limit_deadline(r, wanted_ms ? wanted_ms : r->away_ms,
	    r->outage_ms[a->is_read ? OUTAGE_READ : OUTAGE_WRITE]);
	return is_long_read(a) ? wanted_ms
			       : limit_deadline(r, wanted_ms, silent_since(r));
}

/* Whether an outage has lasted beyond what limit_deadline would allow. */
static bool is_overdue(const struct attempt *a, tally_msec since)
{
	const tally_msec end_ms = MAX(since + a->r->away_ms, a->began_ms);

	return since && tally_clock_mono_ms() > end_ms + PROBE_MS;
}

/* Whether an outage ends the request before its deadline. */
static bool should_give_up(const struct attempt *a, tally_msec now)
{
	const tally_msec since = a->r->outage_ms[OUTAGE_ALL];

	if (a->c->no_wait)
		return !remote_is_up(a->r);
	if (is_long_read(a))
		return is_overdue(a, silent_since(a->r)) ||
		       is_overdue(a, a->r->outage_ms[OUTAGE_READ]);
	if (!since || a->is_open_ended)
		return false;
	/* A chunk's longer deadline is for a slow daemon, not for an absent
	 * one. Its caller cannot be killed meanwhile, and blocks the file. */
	return now - MAX(since, a->began_ms) > a->r->away_ms + PROBE_MS;
}

/* libtally calls this about every 50 ms. */
static bool on_is_interrupted(void *arg)
{
	struct attempt *a = arg;
	tally_msec now = tally_clock_mono_ms();

	if (!a->has_polled &&
	    now - a->began_ms >= DOUBT_MS + remote_congestion_ms(a->r)) {
		a->has_polled = true;
		request_poll(a->r);
	}
	if (!a->is_slow && !a->c->is_job &&
	    now - a->began_ms >= REMOTE_SLOW_MS) {
		a->is_slow = true;
		remote_set_slow(a->r, true);
	}
	a->gave_up = should_give_up(a, now);
	if (a->gave_up || a->r->is_stopping || caller_is_interrupted(a->c))
		return true;
	/* Most of these requests, such as a lookup in the past, are as short as
	 * any other, and must not fail because of a harmless signal. */
	return a->is_open_ended && now - a->began_ms >= REMOTE_AWAY_MS &&
	       caller_is_signalled(a->c);
}

/* The error tells the caller whether anything may have been changed. */
static int translate(int err, bool is_read)
{
	if (err == TALLY_ECONN || err == TALLY_ENOQUORUM || err == TALLY_EAGAIN)
		return is_read ? TALLY_EAGAIN : TALLY_ENOQUORUM;
	return err;
}

void remote_answer_init(struct tally_response *a)
{
	*a = (struct tally_response){0};
	tally_buf_init(&a->body, REMOTE_ANSWER_MAX);
}

void remote_new_id(struct remote *r, char out[REMOTE_ID_LEN])
{
	(void)snprintf(out, REMOTE_ID_LEN, "%s-%" PRIx64 ".%" PRIx64, r->id,
	    supervisor_generation(), r->sequence++);
}

/* A FUSE request that is resent after a crash generates the same keys. */
static void make_id(struct remote *r, struct caller *c,
    const struct tally_request *call, char out[REMOTE_ID_LEN])
{
	if (!c->request)
		remote_new_id(r, out);
	else
		(void)snprintf(out, REMOTE_ID_LEN,
		    "%s-r%" PRIx64 ".%x.%" PRIx64, r->id, c->request,
		    c->writes++,
		    tally_hash_add(
			call->body.len, tally_bytes_str(call->target)));
}

/* Every response counts, because the key file may be replaced at any time. */
static void record_key_owner(struct remote *r, const char *text)
{
	char *colon;
	const uint64_t uid = strtoull(text, &colon, 10);

	r->key_owner =
	    *colon ? uid << 32 | (uint32_t)strtoull(colon + 1, NULL, 10) : 0;
}

static void record_outcome(
    const struct attempt *a, const struct tally_response *response, int err)
{
	bool is_refused = err == TALLY_ENOQUORUM || err == TALLY_EAGAIN;

	if (!err && a->r->has_key)
		record_key_owner(a->r, response->key_owner);
	if (response->status && err != TALLY_EINTR) {
		set_outage(a->r, OUTAGE_ALL, 0, NULL);
		/* A node that is cut off still serves its status. */
		if (is_refused || a->needs_quorum)
			set_outage(a->r,
			    a->is_read ? OUTAGE_READ : OUTAGE_WRITE,
			    is_refused ? a->began_ms : 0, NULL);
		if (is_refused)
			request_poll(a->r);
	} else if (!a->c->no_wait &&
		   (err == TALLY_ECONN || err == TALLY_EUNKNOWN)) {
		set_outage(a->r, OUTAGE_ALL, a->began_ms, response->error.text);
	} else if (err == TALLY_ECONN &&
		   !tally_is_alive_since(a->r->t, a->began_ms)) {
		a->r->is_lagging = true;
		request_poll(a->r);
	}
	log_failover(a->r);
}

/* Like tally_stream, but warn of a malformed request, which a caller with a
 * fallback would hide. on_part may be NULL. */
static int exchange(struct remote *r, const struct tally_request *call,
    int (*on_part)(struct tally_bytes part, void *arg), void *arg,
    struct tally_response *a)
{
	const int err = tally_stream(r->t, call, on_part, arg, a);

	if (!a->is_malformed || tally_clock_mono_ms() < r->next_warning_ms)
		return err;
	r->next_warning_ms = tally_clock_mono_ms() + MALFORMED_PAUSE_MS;
	tally_log(TALLY_LOG_WARN, "the daemon refused a request as malformed",
	    F_BYTES(
		"path", tally_bytes(call->target, strcspn(call->target, "?"))),
	    F_STR("reason", a->error.text), F_END);
	return err;
}

/* Whether a request reads the store, rather than the state of one node. */
static bool reads_store(const struct tally_request *call)
{
	struct op_capture unused;
	const struct op *op =
	    op_route(tally_bytes(call->target, strcspn(call->target, "?")),
		OP_GET, &unused);

	return op && op->barrier;
}

/* Whether an earlier attempt at a write may have had a visible effect. */
static bool is_in_doubt(const struct tally_request *call)
{
	return call->attempts && call->attempts->maybe_done &&
	       !call->is_preparatory;
}

static int run_once(struct remote *r, struct caller *c,
    struct tally_request *call, struct tally_response *a)
{
	struct attempt attempt = {.r = r,
	    .c = c,
	    .is_read = call->is_read,
	    .needs_quorum = !call->is_read || reads_store(call),
	    .is_open_ended = call->deadline_ms == REMOTE_LONG_MS,
	    .began_ms = tally_clock_mono_ms()};
	struct tally_request rq = *call;
	char fence[REMOTE_FENCE_MAX], reader[REMOTE_READER_MAX], *user;
	int err;

	/* Leave some workers for interrupts and for requests that are local. */
	if (!c->is_job && r->slow >= r->slow_max)
		return tally_fail(&c->msg,
		    is_in_doubt(call) ? TALLY_EUNKNOWN
				      : translate(TALLY_ECONN, rq.is_read),
		    "too many requests are waiting for the daemon");
	if (!rq.is_read) {
		rq.fence = remote_format_fence(c, fence);
		rq.job_fence = c->fence.job;
	} else if (attempt.needs_quorum) {
		rq.linearizable = true;
	}
	rq.caller = user = remote_format_caller(c, rq.is_read);
	if (user && c->identity == CALLER_CHECKED)
		rq.headers = "X-Tally-Modes: checked\r\n";
	else if (!user && !rq.headers)
		rq.headers = remote_format_reader(c, reader);
	rq.deadline_ms = choose_deadline(&attempt, rq.deadline_ms);
	if (c->is_short_write || is_long_read(&attempt))
		rq.refused_ms = r->away_ms;
	rq.interrupted = on_is_interrupted;
	rq.arg = &attempt;
	channel_pass_turn();
	err = exchange(r, &rq, NULL, NULL, a);
	free(user);
	if (attempt.is_slow)
		remote_set_slow(r, false);
	if (!rq.is_read)
		remote_changed(r);
	if (err == TALLY_EINTR && attempt.gave_up)
		err = tally_fail(&a->error,
		    rq.is_read ? TALLY_ECONN : TALLY_EUNKNOWN,
		    "the daemon is not responding");
	record_outcome(&attempt, a, err);
	c->seen = (struct caller_seen){a->revision, attempt.began_ms};
	if (err)
		c->msg = a->error;
	return translate(err, rq.is_read);
}

/* --- waiting out an outage
 *
 * A patient request is a series of ordinary ones. Between them it has no
 * connection, and leaves it to the monitor to find a node that responds.
 *
 * A write is applied once, because all its attempts have the same idempotency
 * key, API key and history (struct tally_attempts), and because it is repeated
 * only while the cluster retains its result. Other hosts can evict that result
 * while this one is cut off. */

unsigned remote_patience_ms(const struct remote *r)
{
	return r->timeout_ms - r->away_ms;
}

void remote_make_patient(struct remote *r, struct caller *c)
{
	if (!remote_patience_ms(r))
		return;
	c->waits_for = r;
	c->began_ms = tally_clock_mono_ms();
}

static bool has_waited_enough(const struct caller *c)
{
	const struct remote *r = c->waits_for;
	tally_msec since_ms = c->began_ms, waited_ms;

	if (r->is_stopping || caller_is_interrupted(c))
		return true;
	/* Otherwise each call of a script would wait for the whole timeout. */
	for (unsigned kind = 0; kind < OUTAGES; kind++) {
		const tally_msec outage_ms = r->outage_ms[kind];

		if (outage_ms)
			since_ms = MIN(since_ms, outage_ms);
	}
	waited_ms = tally_clock_mono_ms() - since_ms;
	if (waited_ms >= r->timeout_ms)
		return true;
	return waited_ms >= REMOTE_AWAY_MS && caller_must_stop(c);
}

bool remote_must_leave_queue(const struct caller *c)
{
	/* An unlock or a release must not overtake a commit. */
	if (!c->waits_for || !c->interrupted)
		return false;
	return !remote_is_writable(c->waits_for) && has_waited_enough(c);
}

static bool await_daemon(struct remote *r, const struct caller *c)
{
	struct tally_backoff pause = {
	    .first_ms = WAIT_RETRY_MS, .max_ms = WAIT_RETRY_MS};
	const tally_msec retry_ms =
	    tally_clock_mono_ms() +
	    tally_backoff_next(&pause, tally_clock_mono_ns());

	channel_pass_turn();
	while (!has_waited_enough(c)) {
		(void)poll(NULL, 0, WAIT_TICK_MS);
		if (remote_is_writable(r))
			return true;
		/* The monitor stays with a node that responds, although another
		 * may have a quorum. */
		if (!r->outage_ms[OUTAGE_ALL] &&
		    tally_clock_mono_ms() >= retry_ms)
			return true;
	}
	return false;
}

bool remote_await_retry(const struct caller *c, int err)
{
	struct remote *r = c->waits_for;
	bool retries;

	if (!r || c->no_wait)
		return false;
	/* A busy node has been asked for almost REMOTE_AWAY_MS by now. */
	if (err == TALLY_EBUSY || err == TALLY_ERATE) {
		if (caller_must_stop(c))
			return false;
	} else if (err != TALLY_EAGAIN && err != TALLY_ENOQUORUM &&
		   err != TALLY_EUNKNOWN) {
		return false;
	}
	/* Leave some workers for interrupts and for requests that are local. */
	retries = r->waiting++ < REMOTE_WAITING_MAX && await_daemon(r, c);
	r->waiting--;
	return retries;
}

int remote_check_repeatable(struct remote *r, struct caller *c, int64_t sent_ms)
{
	struct tally_request call = {
	    .method = "GET", .target = remote_route("limits"), .is_read = true};
	struct tally_response a;
	uint64_t window_s;
	tally_msec age_ms;
	cJSON *json;
	int err;

	remote_answer_init(&a);
	err = remote_run(r, c, &call, &a);
	json = err ? NULL : json_parse(&a.body);
	window_s = json_get_u64(json, "idempotency_s");
	cJSON_Delete(json);
	tally_response_fini(&a);
	if (err)
		return err;
	/* Give the write its full deadline. */
	set_outage(r, OUTAGE_WRITE, 0, NULL);
	/* The result must also outlast the next attempt. */
	age_ms = tally_clock_mono_ms() + REMOTE_AWAY_MS - sent_ms;
	if (window_s > (uint64_t)age_ms / MS_PER_S)
		return 0;
	return tally_fail(&c->msg, TALLY_ENODATA,
	    "the write may have been applied before the outage, and the cluster may no longer have its result; "
	    "check before you repeat it");
}

static int read_patiently(struct remote *r, struct caller *c,
    struct tally_request *call, struct tally_response *a)
{
	int err = run_once(r, c, call, a);

	while (remote_await_retry(c, err)) {
		c->msg.text[0] = '\0';
		err = run_once(r, c, call, a);
	}
	return err;
}

/* Whether another attempt may follow a response with this status, or none. A
 * refusal such as that of a revoked key or a full store would only recur. */
static bool is_temporary(int status)
{
	return status < 400 || status == 429 || status == 503 || status == 504;
}

static int write_patiently(struct remote *r, struct caller *c,
    struct tally_request *call, struct tally_response *a)
{
	tally_msec sent_ms = tally_clock_mono_ms();
	int err = 0;

	do {
		/* Probe with a read, which cannot leave an outcome unknown. */
		if (err || !remote_is_writable(r))
			err = remote_check_repeatable(r, c, sent_ms);
		if (err && is_in_doubt(call))
			return TALLY_EUNKNOWN;
		if (err == TALLY_EAGAIN)
			return TALLY_ENOQUORUM;
		if (!is_in_doubt(call))
			sent_ms = tally_clock_mono_ms();
		c->msg.text[0] = '\0';
		err = run_once(r, c, call, a);
		/* No further attempt can succeed after a rollback. */
		if (call->attempts->rollbacks != remote_rollbacks(r))
			break;
	} while (is_temporary(a->status) && remote_await_retry(c, err));
	return err;
}

static bool is_patient(const struct caller *c, const struct tally_request *call)
{
	if (!c->waits_for || c->no_wait || call->once)
		return false;
	/* A request with a short deadline has a fallback, or reports health. */
	return !call->deadline_ms || call->deadline_ms >= REMOTE_AWAY_MS;
}

static int run(struct remote *r, struct caller *c, struct tally_request *call,
    struct tally_response *a)
{
	int err;

	if (!is_patient(c, call))
		return run_once(r, c, call, a);
	err = call->is_read ? read_patiently(r, c, call, a)
			    : write_patiently(r, c, call, a);
	/* The service's next process may continue the call. */
	return err && caller_is_interrupted(c) ? TALLY_EINTR : err;
}

/* --- the entry points for requests */

void remote_on_fence_refused(struct remote *r,
    uint64_t (*fn)(void *arg, const struct caller *c), void *arg)
{
	r->find_next_session = fn;
	r->next_session_arg = arg;
}

/* The refusal is saved under the idempotency key, which proves that no attempt
 * with that key was applied. The repetition needs another one. */
int remote_run(struct remote *r, struct caller *c, struct tally_request *call,
    struct tally_response *a)
{
	char id[REMOTE_ID_LEN], next_id[REMOTE_ID_LEN + 20];
	struct tally_attempts attempts = {.rollbacks = remote_rollbacks(r)};
	struct tally_request rq = *call;
	struct caller again;
	int err;

	if (!rq.is_read && !rq.idempotency) {
		make_id(r, c, &rq, id);
		rq.idempotency = id;
		attempts.maybe_done = c->is_resent;
	}
	if (!rq.is_read && !rq.attempts)
		rq.attempts = &attempts;
	err = run(r, c, &rq, a);
	if (err != TALLY_ESESSION || rq.is_read || !c->fence.session ||
	    !r->find_next_session)
		return err;
	again = *c;
	again.msg.text[0] = '\0';
	again.fence.session = r->find_next_session(r->next_session_arg, c);
	if (!again.fence.session)
		return err;
	(void)snprintf(next_id, sizeof(next_id), "%s-again", rq.idempotency);
	rq.idempotency = next_id;
	tally_buf_reset(&a->body);
	err = run(r, &again, &rq, a);
	c->seen = again.seen;
	c->msg = again.msg;
	return err;
}

static int run_to_buf(struct remote *r, struct caller *c,
    struct tally_request *call, bool any_status, struct tally_buf *out)
{
	struct tally_response a;
	int err;

	remote_answer_init(&a);
	err = remote_run(r, c, call, &a);
	if (any_status && a.status)
		err = 0;
	tally_buf_put(out, a.body.p, a.body.len);
	tally_response_fini(&a);
	return err ? err : out->err;
}

int remote_get(struct remote *r, struct caller *c, const struct remote_ask *ask,
    struct tally_buf *out)
{
	struct tally_request call = {.method = "GET",
	    .target = ask->target,
	    .is_read = true,
	    .linearizable = ask->linearizable,
	    .once = ask->any_status,
	    .range = ask->range,
	    .deadline_ms = ask->deadline_ms};

	return run_to_buf(r, c, &call, ask->any_status, out);
}

int remote_send(struct remote *r, struct caller *c,
    struct tally_request *request, struct tally_buf *out)
{
	return run_to_buf(r, c, request, false, out);
}

/* --- streams */

struct stream {
	struct remote *r;
	struct tally_response response;
	const uint64_t *reported; /* see remote_follow(); may be NULL */
	_Atomic int *waiting_fd;  /* likewise */
	uint64_t rollbacks;
	int (*on_part)(struct tally_bytes part, void *arg);
	void *arg;
};

/* After a failover, the old node may go on reporting that nothing changes. */
static int on_stream_part(struct tally_bytes part, void *arg)
{
	struct stream *s = arg;
	int err = s->response.source == tally_source(s->r->t)
		      ? s->on_part(part, s->arg)
		      : TALLY_ECONN;

	if (!err && s->reported)
		tally_observe_reported(
		    s->r->t, &s->response, s->rollbacks, *s->reported);
	return err;
}

static int run_stream(struct stream *s, struct caller *c, const char *target,
    const unsigned *quiet_ms, bool raw)
{
	char reader[REMOTE_READER_MAX], *user = remote_format_caller(c, true);
	struct tally_request call = {.method = "GET",
	    .target = target,
	    .is_read = true,
	    .raw = raw,
	    .outlasts_distrust = true,
	    .caller = user,
	    .deadline_ms = *quiet_ms,
	    .quiet_ms = quiet_ms,
	    .waiting_fd = s->waiting_fd,
	    .headers = remote_format_reader(c, reader),
	    .interrupted = c->interrupted,
	    .arg = c->arg};
	int err;

	remote_answer_init(&s->response);
	err = exchange(s->r, &call, on_stream_part, s, &s->response);
	log_failover(s->r);
	c->msg = s->response.error;
	tally_response_fini(&s->response);
	free(user);
	return err;
}

int remote_stream(struct remote *r, struct caller *c, const char *target,
    unsigned quiet_ms, int (*on_part)(struct tally_bytes part, void *arg),
    void *arg)
{
	struct stream s = {.r = r, .on_part = on_part, .arg = arg};

	return run_stream(&s, c, target, &quiet_ms, false);
}

int remote_follow(struct remote *r, const char *target,
    const struct remote_feed *feed, struct tally_errmsg *msg)
{
	struct stream s = {.r = r,
	    .reported = &feed->reported,
	    .waiting_fd = feed->waiting_fd,
	    .rollbacks = remote_rollbacks(r),
	    .on_part = feed->on_part,
	    .arg = feed->arg};
	struct caller mount = {
	    .interrupted = feed->interrupted, .arg = feed->arg};
	int err = run_stream(&s, &mount, target, &feed->quiet_ms, true);

	*msg = mount.msg;
	return err;
}

void remote_request_progress(
    struct remote *r, uint64_t feed, unsigned deadline_ms)
{
	struct tally_request call = {
	    .is_read = true, .once = true, .deadline_ms = deadline_ms};
	struct remote_target target;
	struct tally_response a;

	remote_target_init(&target, "watch_progress", NULL);
	remote_target_u64(&target, "feed", feed);
	remote_target_apply(&target, &call);
	remote_answer_init(&a);
	if (exchange(r, &call, NULL, NULL, &a))
		tally_log(TALLY_LOG_DEBUG, "cannot request the feed's progress",
		    F_STR("reason", a.error.text), F_END);
	tally_response_fini(&a);
	remote_target_fini(&target);
}

/* --- the monitor thread */

static struct remote_usage get_usage(const cJSON *space, const char *name)
{
	const cJSON *json = cJSON_GetObjectItem(space, name);

	return (struct remote_usage){
	    json_get_u64(json, "used"), json_get_u64(json, "free")};
}

static void apply_status(struct remote *r, const cJSON *status)
{
	const cJSON *space = cJSON_GetObjectItem(status, "space");
	uint64_t max = json_get_u64(status, "max_value_size");
	uint64_t max_blob = json_get_u64(status, "max_blob_size");
	uint64_t grace = json_get_u64(status, "blobs_grace_s");

	(void)pthread_mutex_lock(&r->lock);
	if (space) /* a node that is starting has none */
		r->space = (struct remote_space){.is_known = true,
		    .keys = get_usage(space, "keys"),
		    .blobs = get_usage(space, "blobs"),
		    .cache = get_usage(space, "cache"),
		    .entries = get_usage(space, "entries")};
	(void)pthread_mutex_unlock(&r->lock);
	if (max && max <= TALLY_VALUE_HARD_MAX)
		r->max_value = max;
	if (max_blob)
		r->max_blob = max_blob;
	r->max_inline_blob = json_get_u64(status, "max_inline_blob_size");
	if (grace && grace <= INT32_MAX)
		r->grace_s = (unsigned)grace;
	/* A request cannot be relied on to end an outage, because its shortened
	 * deadline may be less than the time that a healthy cluster needs. */
	if (cJSON_IsTrue(cJSON_GetObjectItem(status, "ready")) &&
	    (atomic_exchange(&r->outage_ms[OUTAGE_READ], 0) |
		atomic_exchange(&r->outage_ms[OUTAGE_WRITE], 0)))
		tally_log(TALLY_LOG_INFO, "cluster is available again", F_END);
}

static int on_status_part(struct tally_bytes part, void *arg)
{
	struct tally_buf *body = arg;

	tally_buf_put(body, part.p, part.len);
	return body->err;
}

/* This is a stream, so that the deadline limits the daemon's silence and not
 * the sum of the round trips of a new connection. An outage is noticed
 * quickly, but a node that is busy after one has more time to end it. */
static void poll_status(struct remote *r)
{
	struct tally_request call = {.method = "GET",
	    .target = remote_route("status"),
	    .is_read = true,
	    .once = true,
	    .deadline_ms = r->outage_ms[OUTAGE_ALL]
			       ? POLL_SLOW_MS
			       : POLL_DEADLINE_MS + remote_congestion_ms(r),
	    .connect_ms = DOUBT_MS,
	    .interrupted = on_is_stopping,
	    .arg = r};
	tally_msec began_ms = tally_clock_mono_ms();
	struct tally_response a;
	cJSON *status;
	int err;

	remote_answer_init(&a);
	err = exchange(r, &call, on_status_part, &a.body, &a);
	/* The node or the link is only slow. */
	if (err == TALLY_ECONN && tally_is_alive_since(r->t, began_ms)) {
		call.deadline_ms = POLL_SLOW_MS;
		err = exchange(r, &call, on_status_part, &a.body, &a);
	}
	if (err != TALLY_EINTR)
		set_outage(
		    r, OUTAGE_ALL, a.status ? 0 : began_ms, a.error.text);
	status = err ? NULL : json_parse(&a.body);
	if (status)
		apply_status(r, status);
	log_failover(r);
	cJSON_Delete(status);
	tally_response_fini(&a);
}

static bool has_outage(const struct remote *r)
{
	return r->outage_ms[OUTAGE_ALL] || is_refusing(r);
}

/* Pause during an outage. A caller's request
 * for a poll ends the pause. */
static void monitor_pause(struct remote *r)
{
	struct tally_backoff backoff = {
	    .first_ms = POLL_AWAY_MS, .max_ms = POLL_AWAY_MS};
	tally_msec since_ms = r->polled_ms;

	for (unsigned i = 0; i < OUTAGES; i++) {
		const tally_msec began_ms = r->outage_ms[i];

		if (began_ms && began_ms < since_ms)
			since_ms = began_ms;
	}
	(void)tally_cond_wait_ms(&r->wake, &r->lock,
	    tally_backoff_outage(
		&backoff, r->polled_ms - since_ms, tally_clock_mono_ns()));
}

static void *monitor_main(void *arg)
{
	struct remote *r = arg;

	(void)pthread_mutex_lock(&r->lock);
	while (!r->is_stopping) {
		if (!r->wants_poll && !has_outage(r)) {
			(void)pthread_cond_wait(&r->wake, &r->lock);
			continue;
		}
		r->wants_poll = false;
		(void)pthread_mutex_unlock(&r->lock);
		poll_status(r);
		(void)pthread_mutex_lock(&r->lock);
		r->polled_ms = tally_clock_mono_ms();
		r->space_due_ms = 0;
		(void)pthread_cond_broadcast(&r->polled);
		if (!r->is_stopping && has_outage(r))
			monitor_pause(r);
	}
	(void)pthread_mutex_unlock(&r->lock);
	return NULL;
}

void remote_start(struct remote *r)
{
	r->wants_poll = true;
	r->is_started =
	    !tally_thread_start(&r->thread, "monitor", monitor_main, r);
	tally_assert(r->is_started);
}

/* --- state */

void remote_refresh(struct remote *r)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	bool is_old;

	(void)pthread_mutex_lock(&r->lock);
	is_old = !r->space_due_ms && now_ms - r->polled_ms >= POLL_SPACE_MS;
	if (is_old)
		r->space_due_ms = now_ms + SPACE_WAIT_MS;
	(void)pthread_mutex_unlock(&r->lock);
	if (is_old)
		request_poll(r);
}

/* Callers share one deadline, so a hung node delays a series of calls once. */
void remote_space(
    struct remote *r, const struct caller *c, struct remote_space *out)
{
	remote_refresh(r);
	(void)pthread_mutex_lock(&r->lock);
	while (tally_clock_mono_ms() < r->space_due_ms && !has_outage(r) &&
	       !caller_is_signalled(c))
		(void)tally_cond_wait_ms(&r->polled, &r->lock, DOUBT_MS);
	*out = r->space;
	(void)pthread_mutex_unlock(&r->lock);
}

void remote_set_slow(struct remote *r, bool is_slow)
{
	r->slow += is_slow ? 1u : -1u;
}

bool remote_park(struct remote *r, struct caller *c)
{
	if (r->parked++ < PARKED_MAX)
		return true;
	remote_unpark(r);
	(void)tally_fail(&c->msg, TALLY_EBUSY,
	    "%d long operations are running on this mount; try again later",
	    PARKED_MAX);
	return false;
}

void remote_unpark(struct remote *r)
{
	r->parked--;
}

bool remote_is_reachable(struct remote *r)
{
	return !r->outage_ms[OUTAGE_ALL];
}

bool remote_is_up(struct remote *r)
{
	return !r->outage_ms[OUTAGE_ALL] && !r->outage_ms[OUTAGE_READ];
}

bool remote_is_prompt(struct remote *r)
{
	return remote_is_up(r) && !r->is_lagging;
}

bool remote_is_writable(struct remote *r)
{
	return remote_is_up(r) && !r->outage_ms[OUTAGE_WRITE];
}

bool remote_is_root(const struct remote *r)
{
	return r->is_root;
}

bool remote_has_key(const struct remote *r)
{
	return r->has_key;
}

void remote_inherit_congestion(struct remote *r, const struct remote *from)
{
	tally_observe_congestion(r->t, tally_congestion_ms(from->t));
}

bool remote_key_owner(const struct remote *r, uint32_t *uid, uint32_t *gid)
{
	const uint64_t owner = r->key_owner;

	if (!owner)
		return false;
	*uid = (uint32_t)(owner >> 32);
	*gid = (uint32_t)owner;
	return true;
}

unsigned remote_congestion_ms(struct remote *r)
{
	return tally_congestion_ms(r->t);
}

uint64_t remote_seen_revision(struct remote *r)
{
	return tally_seen_revision(r->t);
}

void remote_cluster_id(struct remote *r, struct tally_buf *out)
{
	char id[TALLY_CLUSTER_ID_MAX];

	tally_cluster_id(r->t, id);
	tally_buf_str(out, id);
}

void remote_tenant_name(struct remote *r, char out[TALLY_TENANT_MAX + 1])
{
	tally_tenant_name(r->t, out, TALLY_TENANT_MAX + 1);
}

uint64_t remote_rollbacks(struct remote *r)
{
	return tally_rollbacks(r->t);
}

void remote_refresh_key(struct remote *r)
{
	tally_refresh_key(r->t);
}

bool remote_had_role(struct remote *r, uint32_t uid, enum remote_role role)
{
	struct role_check last;

	(void)pthread_mutex_lock(&r->lock);
	last = r->role_checks[role][uid % ROLE_USERS];
	(void)pthread_mutex_unlock(&r->lock);
	return last.checked_ms && last.uid == uid &&
	       tally_clock_mono_ms() - last.checked_ms < ROLE_MS;
}

void remote_record_role(
    struct remote *r, uint32_t uid, enum remote_role role, tally_msec asked_ms)
{
	(void)pthread_mutex_lock(&r->lock);
	r->role_checks[role][uid % ROLE_USERS] =
	    (struct role_check){.uid = uid, .checked_ms = asked_ms};
	(void)pthread_mutex_unlock(&r->lock);
}

size_t remote_max_value(struct remote *r)
{
	return r->max_value;
}

uint64_t remote_max_inline_blob(struct remote *r)
{
	return r->max_inline_blob;
}

uint64_t remote_max_blob(struct remote *r)
{
	return r->max_blob;
}

unsigned remote_grace_s(struct remote *r)
{
	return r->grace_s;
}

uint64_t remote_epoch(struct remote *r)
{
	return r->epoch;
}

void remote_changed(struct remote *r)
{
	r->epoch++;
}
