// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/rpc/remote.h"
#include "fs/rpc/remote_priv.h"

#include <cjson/cJSON.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "fs/util/invalidation_map.h"
#include "fs/supervisor/supervisor.h"
#include "wire/path.h"

/* Why calls fail without being tried for long. */
enum remote_away {
	REMOTE_AWAY,       /* nobody answers */
	REMOTE_AWAY_READ,  /* it cannot read now */
	REMOTE_AWAY_WRITE, /* no quorum */
	REMOTE_AWAYS,
};

enum {
	REMOTE_GRACE_S = 1200, /* until the daemon has said */
	REMOTE_WATCH_MS = 250,
	REMOTE_SPACE_MS = 1000,
	REMOTE_DOUBT_MS = 100,
	REMOTE_POLL_MS = 1000, /* libtally has left a hung node before that */
};

struct remote {
	struct tally *t;
	char *source;                  /* as it was given: one or several */
	_Atomic(const char *) present; /* the one of them that was last used */
	char id[24]; /* of this process, in idempotency keys */
	struct invalidation_map *cache;
	unsigned slow_max;
	bool has_key;
	bool may_give;
	_Atomic uint64_t seq;
	_Atomic uint64_t epoch;
	_Atomic unsigned slow;
	_Atomic unsigned parked;
	_Atomic bool stopping;
	_Atomic size_t max_value;
	_Atomic unsigned grace_s; /* of chunks that no blob has */

	pthread_mutex_t lock; /* of what follows */
	pthread_cond_t wake;
	pthread_t thread;
	bool started;
	bool poll_now;
	tally_msec polled_ms;
	tally_msec since_ms[REMOTE_AWAYS]; /* 0 = it is not so */
	struct remote_space space;
};

/* One call while it waits. */
struct remote_wait {
	struct remote *r;
	struct caller *c;
	bool is_read;
	bool doubted; /* the watching thread was asked to look */
	bool slow;    /* counted in r->slow */
	bool gave_up; /* only looked, and nobody is there */
	tally_msec began_ms;
	tally_msec interrupted_ms;
};

int remote_new(const struct remote_opts *opts, struct remote **out,
    struct tally_errmsg *msg)
{
	struct tally_opts to = {.source = opts->source,
	    .tenant = opts->tenant,
	    .key_file = opts->key_file,
	    .ca_file = opts->ca_file,
	    .deadline_ms = REMOTE_AWAY_MS,
	    .linearizable = opts->linearizable};
	pthread_condattr_t attr;
	struct remote *r;
	struct tally *t = NULL;
	uint64_t random = supervisor_id(); /* who goes on has the same */
	int err = tally_open(&to, &t, msg);

	if (!err && !random &&
	    getrandom(&random, sizeof(random), 0) != sizeof(random))
		err = tally_fail(msg, TALLY_EIO, "no random numbers");
	if (err) {
		tally_close(t);
		return err;
	}
	r = tally_alloc(sizeof(*r));
	r->t = t;
	r->present = tally_source(t);
	r->cache = opts->cache;
	r->slow_max = opts->slow_max;
	r->has_key = opts->key_file;
	r->may_give = geteuid() == 0 && strncmp(opts->source, "http", 4) != 0;
	r->source = tally_strdup(opts->source);
	r->max_value = TALLY_VALUE_MAX;
	r->grace_s = REMOTE_GRACE_S;
	(void)snprintf(r->id, sizeof(r->id), "fs-%016" PRIx64, random);
	(void)pthread_mutex_init(&r->lock, NULL);
	(void)pthread_condattr_init(&attr);
	(void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
	(void)pthread_cond_init(&r->wake, &attr);
	(void)pthread_condattr_destroy(&attr);
	*out = r;
	return 0;
}

void remote_free(struct remote *r)
{
	if (!r)
		return;
	remote_stop(r);
	if (r->started)
		(void)pthread_join(r->thread, NULL);
	tally_close(r->t);
	(void)pthread_cond_destroy(&r->wake);
	(void)pthread_mutex_destroy(&r->lock);
	free(r->source);
	free(r);
}

void remote_stop(struct remote *r)
{
	atomic_store(&r->stopping, true);
	(void)pthread_mutex_lock(&r->lock);
	(void)pthread_cond_broadcast(&r->wake);
	(void)pthread_mutex_unlock(&r->lock);
}

/* Let the watching thread find out now how the daemon is. */
static void remote_look(struct remote *r)
{
	(void)pthread_mutex_lock(&r->lock);
	r->poll_now = true;
	(void)pthread_cond_broadcast(&r->wake);
	(void)pthread_mutex_unlock(&r->lock);
}

void remote_set_slow(struct remote *r, bool is_slow)
{
	if (is_slow)
		atomic_fetch_add(&r->slow, 1);
	else
		atomic_fetch_sub(&r->slow, 1);
}

/* Asked by libtally about every 50 ms. A write goes on for a while after an
 * interrupt: any signal interrupts, and a caller that tries again after EINTR
 * must not do the same twice for nothing. */
static bool remote_interrupted(void *arg)
{
	struct remote_wait *w = arg;
	tally_msec now = tally_clock_mono_ms();

	if (!w->doubted && now - w->began_ms >= REMOTE_DOUBT_MS) {
		w->doubted = true;
		remote_look(w->r);
	}
	if (!w->slow && !w->c->is_job && now - w->began_ms >= REMOTE_SLOW_MS) {
		w->slow = true;
		remote_set_slow(w->r, true);
	}
	if (atomic_load(&w->r->stopping))
		return true;
	w->gave_up = w->c->only_looks && !remote_is_up(w->r);
	if (w->gave_up)
		return true;
	if (!w->c->interrupted || !w->c->interrupted(w->c->arg))
		return false;
	if (w->c->at_once || (w->is_read && !w->c->pid))
		return true;
	if (w->is_read) /* few expect EINTR of stat(2): only if it hangs */
		return now - w->began_ms >= REMOTE_GRACE_MS;
	if (!w->interrupted_ms)
		w->interrupted_ms = now;
	return now - w->interrupted_ms >= REMOTE_GRACE_MS;
}

static void remote_set_away(
    struct remote *r, enum remote_away what, bool is, tally_msec since)
{
	bool was, change;

	(void)pthread_mutex_lock(&r->lock);
	was = r->since_ms[what] != 0;
	change = was != is;
	if (change)
		r->since_ms[what] = is ? since : 0;
	if (change && is)
		(void)pthread_cond_broadcast(&r->wake);
	(void)pthread_mutex_unlock(&r->lock);
	if (!change || what != REMOTE_AWAY)
		return;
	if (is)
		tally_log(TALLY_LOG_WARN, "daemon is away",
		    F_STR("source", r->source), F_END);
	else
		tally_log(TALLY_LOG_INFO, "daemon is back",
		    F_STR("source", r->source), F_END);
}

/* libtally goes from one node to the next by itself; somebody should know. */
static void remote_note_source(struct remote *r)
{
	const char *to = tally_source(r->t);
	const char *from = atomic_exchange(&r->present, to);

	if (from != to)
		tally_log(TALLY_LOG_WARN, "goes to another node",
		    F_STR("source", to), F_STR("before", from), F_END);
}

/* What an outcome says about the daemon. */
static void remote_note(
    struct remote *r, const struct remote_wait *w, int status, int err)
{
	enum remote_away kind =
	    w->is_read ? REMOTE_AWAY_READ : REMOTE_AWAY_WRITE;
	bool refused = err == TALLY_ENOQUORUM || err == TALLY_EAGAIN;

	remote_note_source(r);
	if (err == TALLY_EINTR)
		return;
	if (status == 0 && w->c->only_looks)
		return;
	if (status == 0 && (err == TALLY_ECONN || err == TALLY_EUNKNOWN)) {
		remote_set_away(r, REMOTE_AWAY, true, w->began_ms);
		return;
	}
	if (status == 0)
		return;
	remote_set_away(r, REMOTE_AWAY, false, 0);
	remote_set_away(r, kind, refused, w->began_ms);
}

/* The whole deadline while all is well; what is left of REMOTE_AWAY_MS since
 * the daemon went; then one short try a call. */
static unsigned remote_deadline(
    struct remote *r, unsigned wanted_ms, bool is_read)
{
	enum remote_away kind = is_read ? REMOTE_AWAY_READ : REMOTE_AWAY_WRITE;
	unsigned ms = wanted_ms ? wanted_ms : REMOTE_AWAY_MS;
	tally_msec since, gone, left;

	(void)pthread_mutex_lock(&r->lock);
	since = r->since_ms[REMOTE_AWAY];
	if (!since || (r->since_ms[kind] && r->since_ms[kind] < since))
		since = r->since_ms[kind];
	(void)pthread_mutex_unlock(&r->lock);
	if (!since)
		return ms;
	gone = tally_clock_mono_ms() - since;
	left = gone >= REMOTE_AWAY_MS ? REMOTE_PROBE_MS
				      : REMOTE_AWAY_MS - gone + REMOTE_PROBE_MS;
	return left < ms ? (unsigned)left : ms;
}

/* What the kernel is told depends on whether something may have been done. */
static int remote_map(int err, bool is_read)
{
	if (err == TALLY_ECONN)
		return is_read ? TALLY_EAGAIN : TALLY_ENOQUORUM;
	if (err == TALLY_ENOQUORUM && is_read)
		return TALLY_EAGAIN;
	if (err == TALLY_EAGAIN && !is_read)
		return TALLY_ENOQUORUM;
	return err;
}

void remote_answer_init(struct tally_response *a)
{
	*a = (struct tally_response){0};
	tally_buf_init(&a->body, REMOTE_ANSWER_MAX);
}

/* What is done again for a request that the kernel sends again, after a crash,
 * has the same key, so it is done once. */
static void remote_name_call(struct remote *r, struct caller *c,
    const struct tally_request *call, char *id, size_t size)
{
	uint64_t hash = call->body.len;

	for (const char *p = call->target; *p; p++)
		hash = (hash ^ (unsigned char)*p) * UINT64_C(0x100000001b3);
	if (c->request)
		(void)snprintf(id, size, "%s-r%" PRIx64 ".%x.%" PRIx64, r->id,
		    c->request, c->writes++, hash);
	else
		(void)snprintf(id, size, "%s-%" PRIx64 ".%" PRIx64, r->id,
		    supervisor_generation(), atomic_fetch_add(&r->seq, 1));
}

int remote_run(struct remote *r, struct caller *c, struct tally_request *call,
    struct tally_response *a)
{
	struct remote_wait w = {.r = r,
	    .c = c,
	    .is_read = call->is_read,
	    .began_ms = tally_clock_mono_ms()};
	char id[80];
	int err;

	/* So many wait for a daemon that does not answer: keep the other
	 * threads free for what needs no daemon, and for interrupts. */
	if (!c->is_job && atomic_load(&r->slow) >= r->slow_max)
		return tally_fail(&c->msg, remote_map(TALLY_ECONN, w.is_read),
		    "too many calls are waiting for the daemon already");
	if (!call->is_read && !call->idempotency) {
		remote_name_call(r, c, call, id, sizeof(id));
		call->idempotency = id;
	}
	if (c->only_looks)
		call->deadline_ms = REMOTE_QUICK_MS;
	call->deadline_ms =
	    remote_deadline(r, call->deadline_ms, call->is_read);
	call->interrupted = remote_interrupted;
	call->arg = &w;
	err = tally_do(r->t, call, a);
	call->arg = NULL;
	if (call->idempotency == id)
		call->idempotency = NULL;
	if (w.slow)
		remote_set_slow(r, false);
	if (!call->is_read)
		remote_changed(r);
	if (err == TALLY_EINTR && w.gave_up)
		err = TALLY_ECONN;
	remote_note(r, &w, a->status, err);
	c->seen = (struct caller_seen){a->revision, w.began_ms};
	if (err)
		c->msg = a->error;
	return remote_map(err, call->is_read);
}

int remote_get(struct remote *r, struct caller *c, const struct remote_ask *ask,
    struct tally_buf *out)
{
	struct tally_request call = {.method = "GET",
	    .target = ask->target,
	    .is_read = true,
	    .once = ask->any_status,
	    .range = ask->range,
	    .deadline_ms = ask->deadline_ms};
	struct tally_response a;
	int err;

	remote_answer_init(&a);
	err = remote_run(r, c, &call, &a);
	if (err && ask->any_status && a.status)
		err = 0;
	tally_buf_put(out, a.body.p, a.body.len);
	tally_response_fini(&a);
	return err ? err : out->err;
}

int remote_send(struct remote *r, struct caller *c,
    struct tally_request *request, struct tally_buf *out)
{
	struct tally_response a;
	char caller[24];
	int err;

	(void)snprintf(
	    caller, sizeof(caller), "%" PRIu32 ":%" PRIu32, c->uid, c->gid);
	request->caller = caller;
	remote_answer_init(&a);
	err = remote_run(r, c, request, &a);
	request->caller = NULL;
	tally_buf_put(out, a.body.p, a.body.len);
	tally_response_fini(&a);
	return err ? err : out->err;
}

int remote_delete(struct remote *r, struct caller *c, const char *target)
{
	struct tally_request call = {.method = "DELETE", .target = target};
	struct tally_response a;
	int err;

	remote_answer_init(&a);
	err = remote_run(r, c, &call, &a);
	tally_response_fini(&a);
	return err;
}

struct remote_feed {
	struct remote *r;
	struct tally_response a;
	int (*on_part)(struct tally_bytes part, void *arg);
	void *arg;
};

/* A node that calls have left, because it has no quorum, say, may go on telling
 * that nothing happens. */
static int on_remote_part(struct tally_bytes part, void *arg)
{
	struct remote_feed *f = arg;

	return f->a.source == tally_source(f->r->t) ? f->on_part(part, f->arg)
						    : TALLY_ECONN;
}

static int remote_read_stream(struct remote *r,
    const struct tally_request *call,
    int (*on_part)(struct tally_bytes part, void *arg), void *arg,
    struct tally_errmsg *msg)
{
	struct remote_feed f = {.r = r, .on_part = on_part, .arg = arg};
	int err;

	remote_answer_init(&f.a);
	err = tally_stream(r->t, call, on_remote_part, &f, &f.a);
	remote_note_source(r);
	*msg = f.a.error;
	tally_response_fini(&f.a);
	return err;
}

int remote_stream(struct remote *r, struct caller *c, const char *target,
    unsigned quiet_ms, int (*on_part)(struct tally_bytes part, void *arg),
    void *arg)
{
	struct tally_request call = {.method = "GET",
	    .target = target,
	    .is_read = true,
	    .deadline_ms = quiet_ms,
	    .interrupted = c->interrupted,
	    .arg = c->arg};

	return remote_read_stream(r, &call, on_part, arg, &c->msg);
}

/* --- the feed */

/* r->lock is held. */
static void remote_sleep(struct remote *r, tally_msec ms)
{
	struct timespec until;

	(void)clock_gettime(CLOCK_MONOTONIC, &until);
	until.tv_nsec += (long)(ms % 1000) * 1000000;
	until.tv_sec += ms / 1000 + until.tv_nsec / 1000000000;
	until.tv_nsec %= 1000000000;
	(void)pthread_cond_timedwait(&r->wake, &r->lock, &until);
}

uint64_t remote_seen_revision(struct remote *r)
{
	return tally_seen_revision(r->t);
}

bool remote_may_give(const struct remote *r)
{
	return r->may_give;
}

bool remote_has_key(const struct remote *r)
{
	return r->has_key;
}

bool remote_is_stopping(struct remote *r)
{
	return atomic_load(&r->stopping);
}

static bool on_ask_stopping(void *arg)
{
	return remote_is_stopping(arg);
}

int remote_follow(struct remote *r, const char *target, unsigned quiet_ms,
    int (*on_part)(struct tally_bytes part, void *arg), void *arg)
{
	struct tally_request call = {.method = "GET",
	    .target = target,
	    .is_read = true,
	    .raw = true,
	    .deadline_ms = quiet_ms,
	    .interrupted = on_ask_stopping,
	    .arg = r};
	struct tally_errmsg nobody;

	return remote_read_stream(r, &call, on_part, arg, &nobody);
}

void remote_pause(struct remote *r, unsigned ms)
{
	(void)pthread_mutex_lock(&r->lock);
	if (!remote_is_stopping(r))
		remote_sleep(r, ms);
	(void)pthread_mutex_unlock(&r->lock);
}

uint64_t remote_least(
    struct remote *r, const struct caller *c, struct tally_bytes path)
{
	return c->space ? 0 : invalidation_map_last(r->cache, path);
}

void remote_own(struct remote *r, const struct caller *c,
    struct tally_bytes path, bool above)
{
	if (r->cache)
		invalidation_map_note(r->cache, c->seen.revision, path, above);
}

void remote_missed(
    struct remote *r, const struct caller *c, struct tally_bytes path, int err)
{
	if (r->cache && (err == TALLY_ESTALE || err == TALLY_ENOTFOUND ||
			    err == TALLY_EEXIST))
		invalidation_map_note(r->cache, c->seen.revision, path, false);
}

/* --- the thread that watches */

static double remote_number(
    const cJSON *root, const char *object, const char *name)
{
	const cJSON *v = root;

	if (object)
		v = cJSON_GetObjectItemCaseSensitive(root, object);
	v = cJSON_GetObjectItemCaseSensitive(v, name);
	return cJSON_IsNumber(v) && v->valuedouble > 0 ? v->valuedouble : 0;
}

static void remote_take_status(struct remote *r, const struct tally_buf *body)
{
	cJSON *root = cJSON_ParseWithLength((const char *)body->p, body->len);
	double max = remote_number(root, NULL, "max_value_size");
	double grace = remote_number(root, NULL, "blobs_grace_s");
	double disk = remote_number(root, "disk", "free_bytes") -
		      remote_number(root, "disk", "min_free_bytes");
	struct remote_space space = {
	    .blob_bytes = (uint64_t)remote_number(root, "blobs", "bytes"),
	    .disk_free = disk > 0 ? (uint64_t)disk : 0,
	    .bytes = (uint64_t)remote_number(root, "store", "bytes"),
	    .max_bytes = (uint64_t)remote_number(root, "store", "max_bytes"),
	    .entries = (uint64_t)remote_number(root, "store", "entries")};

	if (root) {
		(void)pthread_mutex_lock(&r->lock);
		r->space = space;
		(void)pthread_mutex_unlock(&r->lock);
	}
	if (max > 0 && max <= TALLY_VALUE_HARD_MAX)
		atomic_store(&r->max_value, (size_t)max);
	if (grace > 0 && grace <= INT32_MAX)
		atomic_store(&r->grace_s, (unsigned)grace);
	cJSON_Delete(root);
}

/* Is it there, and how much does it hold? */
static void remote_poll(struct remote *r)
{
	struct tally_request call = {.method = "GET",
	    .target = "/status",
	    .is_read = true,
	    .once = true,
	    .deadline_ms = REMOTE_POLL_MS,
	    .connect_ms = REMOTE_DOUBT_MS,
	    .interrupted = on_ask_stopping,
	    .arg = r};
	tally_msec began = tally_clock_mono_ms();
	struct tally_response a;
	int err;

	remote_answer_init(&a);
	err = tally_do(r->t, &call, &a);
	remote_note_source(r);
	if (err != TALLY_EINTR)
		remote_set_away(r, REMOTE_AWAY, a.status == 0, began);
	if (!err && a.body.len)
		remote_take_status(r, &a.body);
	tally_response_fini(&a);
}

static void *remote_main(void *arg)
{
	struct remote *r = arg;

	(void)pthread_mutex_lock(&r->lock);
	while (!atomic_load(&r->stopping)) {
		bool away = r->since_ms[REMOTE_AWAY] != 0;

		if (!r->poll_now && !away) {
			(void)pthread_cond_wait(&r->wake, &r->lock);
			continue;
		}
		r->poll_now = false;
		(void)pthread_mutex_unlock(&r->lock);
		remote_poll(r);
		(void)pthread_mutex_lock(&r->lock);
		r->polled_ms = tally_clock_mono_ms();
		if (!atomic_load(&r->stopping) && r->since_ms[REMOTE_AWAY] != 0)
			remote_sleep(r, REMOTE_WATCH_MS);
	}
	(void)pthread_mutex_unlock(&r->lock);
	return NULL;
}

void remote_start(struct remote *r)
{
	sigset_t all, old;

	r->poll_now = true;
	(void)sigfillset(&all);
	(void)pthread_sigmask(SIG_BLOCK, &all, &old);
	r->started = pthread_create(&r->thread, NULL, remote_main, r) == 0;
	(void)pthread_sigmask(SIG_SETMASK, &old, NULL);
	tally_assert(r->started && "no thread");
}

bool remote_is_up(struct remote *r)
{
	bool up;

	(void)pthread_mutex_lock(&r->lock);
	up = !r->since_ms[REMOTE_AWAY] && !r->since_ms[REMOTE_AWAY_READ];
	(void)pthread_mutex_unlock(&r->lock);
	return up;
}

bool remote_park(struct remote *r, struct caller *c)
{
	if (atomic_fetch_add(&r->parked, 1) < REMOTE_PARKED_MAX)
		return true;
	remote_unpark(r);
	(void)tally_fail(&c->msg, TALLY_EBUSY,
	    "%d callers wait for something long already", REMOTE_PARKED_MAX);
	return false;
}

void remote_unpark(struct remote *r)
{
	atomic_fetch_sub(&r->parked, 1);
}

uint64_t remote_epoch(struct remote *r)
{
	return atomic_load(&r->epoch);
}

void remote_changed(struct remote *r)
{
	atomic_fetch_add(&r->epoch, 1);
}

size_t remote_max_value(struct remote *r)
{
	return atomic_load(&r->max_value);
}

unsigned remote_grace_s(struct remote *r)
{
	return atomic_load(&r->grace_s);
}

void remote_space(struct remote *r, struct remote_space *out)
{
	(void)pthread_mutex_lock(&r->lock);
	*out = r->space;
	if (tally_clock_mono_ms() - r->polled_ms >= REMOTE_SPACE_MS &&
	    !r->poll_now) {
		r->poll_now = true;
		(void)pthread_cond_broadcast(&r->wake);
	}
	(void)pthread_mutex_unlock(&r->lock);
}
