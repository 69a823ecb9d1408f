// SPDX-License-Identifier: Apache-2.0
/*
 * Locks, the reading half: who holds and who waits, and requests that wait
 * until a session is granted something. Such a request costs a place in a list
 * and is looked at only when this node has executed an operation that granted a
 * lock to somebody who waited, or ended a session.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "wire/text.h"

enum {
	LOCK_POLLS_MAX = 4096,   /* such requests at once; more: TALLY_EBUSY */
	LOCK_POLL_MS = 30000,    /* the longest one may take */
	LOCK_SHOW_MAX = 1 << 20, /* bytes of an answer */
};

struct lock_poll {
	struct list node;
	struct api *api;
	struct http_req *req;
	uint64_t session;
	uint64_t seen; /* grants that its client knows of */
	tally_msec until;
};

/* --- telling */

struct lock_show {
	struct tally_buf out;
	struct store_txn *t; /* NULL: without the names of sessions */
	bool only_waits;     /* what has waited, or waits */
	bool first;
};

static void lock_put(
    struct lock_show *s, enum lock_kind kind, const struct lock_entry *e)
{
	tally_buf_printf(&s->out,
	    "%s{\"kind\":\"%s\",\"type\":\"%s\",\"granted\":%s,"
	    "\"session\":\"%" PRIu64 "\",\"owner\":\"%" PRIu64
	    "\",\"pid\":%" PRIu32 ",\"wait\":\"%" PRIu64 "\"",
	    s->first ? "" : ",", kind == LOCK_FLOCK ? "flock" : "posix",
	    e->type == LOCK_SHARED ? "shared" : "exclusive",
	    e->fence ? "true" : "false", e->session, e->owner, e->pid, e->wait);
	if (e->fence)
		tally_buf_printf(
		    &s->out, ",\"fence\":\"%" PRIu64 "\"", e->fence);
	if (kind == LOCK_POSIX)
		tally_buf_printf(&s->out,
		    ",\"start\":\"%" PRIu64 "\",\"end\":\"%" PRIu64 "\"",
		    e->start - (e->start > 0),
		    e->end - (e->end < LOCK_END)); /* api_lock_range */
	s->first = false;
}

static int on_lock(
    enum lock_kind kind, uint64_t ino, const struct lock_entry *e, void *arg)
{
	struct lock_show *s = arg;
	struct lock_session of;

	if (s->only_waits && !e->wait)
		return 0;
	lock_put(s, kind, e);
	if (s->t && query_session(s->t, e->session, &of) == 0) {
		tally_buf_str(&s->out, ",");
		tally_json_member(&s->out, "holder", of.name);
	} else {
		tally_buf_printf(&s->out, ",\"ino\":\"%" PRIu64 "\"", ino);
	}
	tally_buf_str(&s->out, "}");
	return s->out.err;
}

static void lock_show_init(struct lock_show *s, struct store_txn *t)
{
	*s = (struct lock_show){.t = t, .first = true};
	tally_buf_init(&s->out, LOCK_SHOW_MAX);
}

static void lock_show_reply(
    struct api *a, struct http_req *req, struct lock_show *s, int err)
{
	tally_buf_str(&s->out, "]}");
	if (err || s->out.err)
		api_reply_err(a, req, err ? err : s->out.err, NULL);
	else
		api_reply_json(a, req, 200, tally_buf_bytes(&s->out));
	tally_buf_fini(&s->out);
}

void api_lock_show(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_attr attr = {0};
	struct query_scope scope;
	struct lock_show s;
	struct store_txn *t;
	int err = tally_path_check(api_bytes(&in->path));

	if (!err)
		err = api_scope(a, in, &t, &scope);
	if (!err)
		err = query_stat(t, &scope, api_bytes(&in->path), &attr);
	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	lock_show_init(&s, t);
	tally_buf_printf(
	    &s.out, "{\"ino\":\"%" PRIu64 "\",\"locks\":[", attr.ino);
	err = query_locks(t, LOCK_FLOCK, attr.ino, on_lock, &s);
	if (!err)
		err = query_locks(t, LOCK_POSIX, attr.ino, on_lock, &s);
	lock_show_reply(a, req, &s, err);
}

/* Who comes with an API key must know where the file is. */
static int lock_check_file(
    struct store_txn *t, const struct query_scope *s, const struct api_in *in)
{
	struct tally_attr attr;
	int err;

	if (!in->has_key)
		return 0;
	if (!in->path.len)
		return TALLY_EPERM;
	err = query_stat(t, s, api_bytes(&in->path), &attr);
	return err == TALLY_ENOTFOUND || err == TALLY_ENOTDIR ||
		       (!err && attr.ino != in->ino)
		   ? TALLY_ESTALE
		   : err;
}

void api_fs_lock_test(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct lock_entry want = {.session = in->session,
	    .owner = in->owner,
	    .type = in->shared ? LOCK_SHARED : LOCK_EXCLUSIVE};
	enum lock_kind kind = in->posix ? LOCK_POSIX : LOCK_FLOCK;
	struct lock_entry other;
	struct query_scope scope;
	struct lock_show s;
	struct store_txn *t;
	int err = in->ino ? api_scope(a, in, &t, &scope) : (int)TALLY_EINVAL;

	api_lock_range(in, &want.start, &want.end);
	if (!want.start && !want.end)
		want.end = LOCK_END;
	if (!err && want.start > want.end)
		err = TALLY_EINVAL;
	if (!err)
		err = lock_check_file(t, &scope, in);
	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	err = query_lock_test(t, kind, in->ino, &want, &other);
	if (err && err != TALLY_ENOTFOUND) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	lock_show_init(&s, NULL);
	tally_buf_str(&s.out, "{\"locks\":[");
	lock_show_reply(
	    a, req, &s, err ? 0 : on_lock(kind, in->ino, &other, &s));
}

/* --- waiting */

static void poll_end(struct lock_poll *p)
{
	struct api *a = p->api;

	list_del(&p->node);
	a->nlock_polls--;
	metrics_set(METRIC_LOCK_POLLS, a->nlock_polls);
	api_set_watched(a);
	http_req_unref(p->req);
	free(p);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	poll_end(arg);
}

static void lock_reply_ended(struct api *a, struct http_req *req)
{
	api_reply_err(a, req, TALLY_ESESSION,
	    "this session has ended, or its lease ran out: what it held may be "
	    "somebody else's by now");
}

/* What the session waits for, or was granted having waited. */
static void poll_answer(
    struct api *a, struct http_req *req, struct store_txn *t, uint64_t session)
{
	struct lock_session of;
	struct lock_show s;
	int err = query_session(t, session, &of);

	if (err) {
		lock_reply_ended(a, req);
		return;
	}
	lock_show_init(&s, NULL);
	s.only_waits = true;
	tally_buf_printf(
	    &s.out, "{\"seen\":\"%" PRIu64 "\",\"locks\":[", of.grants);
	err = query_session_locks(t, session, on_lock, &s);
	lock_show_reply(a, req, &s, err);
}

/* Is there something that its client does not know? */
static bool poll_is_over(struct store_txn *t, uint64_t session, uint64_t seen)
{
	struct lock_session of;

	return query_session(t, session, &of) != 0 || of.grants != seen;
}

static void poll_finish(struct lock_poll *p, struct store_txn *t)
{
	struct http_req *req = http_req_ref(p->req);
	struct api *a = p->api;
	uint64_t session = p->session;

	http_req_on_gone(req, NULL, NULL);
	poll_end(p);
	poll_answer(a, req, t, session);
	http_req_unref(req);
}

/* Also for timeouts, and for a store that was exchanged. */
void api_lock_look(struct api *a)
{
	tally_msec now = tally_clock_mono_ms();
	struct store_txn *t;

	if (list_empty(&a->lock_polls) ||
	    api_reader(a, apply_visible(a->apply), &t))
		return;
	list_each_safe(i, tmp, &a->lock_polls)
	{
		struct lock_poll *p = list_of(i, struct lock_poll, node);

		if (now >= p->until || poll_is_over(t, p->session, p->seen))
			poll_finish(p, t);
	}
}

void api_lock_visible(struct api *a)
{
	struct apply_view v;

	if (list_empty(&a->lock_polls))
		return;
	apply_view(a->apply, &v);
	if (v.lock_events == a->lock_events)
		return;
	a->lock_events = v.lock_events;
	api_lock_look(a);
}

void api_lock_close(struct api *a)
{
	struct store_txn *t;
	int err = list_empty(&a->lock_polls)
		      ? 0
		      : api_reader(a, apply_visible(a->apply), &t);

	while (!err && !list_empty(&a->lock_polls))
		poll_finish(
		    list_of(a->lock_polls.next, struct lock_poll, node), t);
}

/* Sessions of others are nobody's business. */
static bool lock_is_own(struct api *a, const struct api_in *in)
{
	struct lock_session session;
	struct query_scope scope;
	struct store_txn *t;

	return api_scope(a, in, &t, &scope) == 0 &&
	       query_session(t, in->session, &session) == 0 &&
	       session.tenant == scope.tenant &&
	       session.uid == api_lock_uid(a, in);
}

void api_lock_wait(struct api *a, struct http_req *req, const struct api_in *in)
{
	tally_msec ms = in->timeout_ms < LOCK_POLL_MS
			    ? (tally_msec)in->timeout_ms
			    : LOCK_POLL_MS;
	struct lock_poll *p;
	struct store_txn *t;
	int err = api_reader(a, apply_visible(a->apply), &t);

	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	if (in->has_key && !lock_is_own(a, in)) {
		lock_reply_ended(a, req);
		return;
	}
	if (ms == 0 || poll_is_over(t, in->session, in->seen) ||
	    in->method == HTTP_M_HEAD || http_server_draining(a->http)) {
		poll_answer(a, req, t, in->session);
		return;
	}
	if (a->nlock_polls >= LOCK_POLLS_MAX) {
		api_reply_err(
		    a, req, TALLY_EBUSY, "too many clients wait for locks");
		return;
	}
	p = tally_new(struct lock_poll);
	p->api = a;
	p->req = http_req_ref(req);
	p->session = in->session;
	p->seen = in->seen;
	p->until = tally_clock_mono_ms() + ms;
	list_add_tail(&a->lock_polls, &p->node);
	a->nlock_polls++;
	metrics_set(METRIC_LOCK_POLLS, a->nlock_polls);
	api_set_watched(a);
	http_req_on_gone(req, on_gone, p);
}
