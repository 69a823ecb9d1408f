// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/apply/change_buffer.h"
#include "wire/event.h"
#include "wire/text.h"

/* Watches: each knows up to which revision it has sent, and is fed from the
 * store's change records, so a slow reader costs no memory. One that has
 * fallen behind what is kept is ended with a line that says so. Subscriptions
 * are the same for the events of a topic; they miss what is gone, are told of
 * it, and go on. There may be thousands that wait: they are found by their
 * topic, and nothing looks at all of them when one has an event. */

_Static_assert(TALLY_EVENT_SET == (int)FSM_CHANGE_SET &&
		   TALLY_EVENT_ATTR == (int)FSM_CHANGE_ATTR,
    "events have the numbers of changes");

enum {
	WATCH_QUEUE_MAX = 256 << 10, /* bytes unsent: wait for the reader */
	WATCH_SLICE = 512, /* changes or events in one turn of the loop */
	WATCH_PROGRESS_MS = 10000,
	WATCH_PROGRESS_MIN_MS = 100,
	WATCH_CHANGED_MAX = 32, /* topics that are looked for one by one */
	WATCH_KEY_MS = 1000,    /* between looks whether an API key ran out */
	WATCH_TURN = 256,       /* watches that are served between requests */
};

struct api_watch {
	struct list node; /* api->watches, or one of api->topics */
	struct list late; /* api->late, or alone */
	struct api *api;
	struct http_req *req;
	struct ws *ws; /* NULL: chunks */
	uint64_t sent; /* all changes up to this revision */
	tally_msec sent_ms;
	tally_msec progress_ms;
	bool told;  /* it wants to hear of progress */
	bool often; /* more often than usual */
	bool early; /* it is told of what is executed, not only visible */
	bool raw;
	struct api_text tenant;
	struct api_text prefix; /* or the topic */
	uint16_t reach; /* so much of it is what names must begin with, or its
			   API key may not know them */
	bool above;     /* what leads there counts, too: it watches all that the
			   key may see */
	bool is_topic;
	bool has_key;
	uint8_t key_id[APIKEY_ID_LEN];
	uint8_t root_id[APIKEY_ID_LEN]; /* of whose alias it is, or the same */
	uint32_t key_tenant;            /* that has the records of both */
	uint64_t key_index;             /* they were good then */
	tally_msec key_ms;              /* likewise */
	uint64_t since;                 /* the revision at which it began */
	uint64_t at; /* the sequence number of its last event that was sent */
};

/* One slice for one watch. */
struct watch_slice {
	struct api_watch *w;
	const struct query_scope *scope;
	struct tally_buf out;
	uint64_t revision; /* of the last change seen */
	unsigned count;
};

/* What is renamed takes all below it along. */
static bool watch_is_above(struct tally_bytes dir, struct tally_bytes prefix)
{
	return dir.len && dir.len < prefix.len && prefix.p[dir.len] == '/' &&
	       memcmp(prefix.p, dir.p, dir.len) == 0;
}

/* Both names of a rename may only be told to who may see both. */
static bool watch_may_know(const struct api_watch *w, struct tally_bytes name)
{
	struct tally_bytes reach = tally_bytes(w->prefix.p, w->reach);

	return watch_is_above(name, reach) ||
	       (name.len >= reach.len &&
		   memcmp(name.p, reach.p, reach.len) == 0);
}

static bool watch_wants(const struct watch_slice *s, const struct fsm_change *c)
{
	struct tally_bytes p = api_bytes(&s->w->prefix);

	if (c->space != (uint8_t)s->scope->space ||
	    c->tenant != s->scope->tenant)
		return false;
	if (c->path.len >= p.len && memcmp(c->path.p, p.p, p.len) == 0)
		return true;
	if ((c->kind == FSM_CHANGE_RENAME || s->w->above) &&
	    (watch_is_above(c->path, p) || watch_is_above(c->from, p)))
		return true;
	return c->from.len && c->from.len >= p.len &&
	       memcmp(c->from.p, p.p, p.len) == 0;
}

static void watch_put_json(const struct tally_event *e, struct tally_buf *out)
{
	tally_buf_printf(out, "{\"revision\":%" PRIu64 ",\"op\":\"%s\"",
	    e->revision,
	    e->kind == TALLY_EVENT_PROGRESS
		? "progress"
		: fsm_change_name((enum fsm_change_kind)e->kind));
	if (e->kind == TALLY_EVENT_PROGRESS) {
		tally_buf_str(out, "}\n");
		return;
	}
	tally_buf_str(out, ",");
	tally_json_member(out, "key", e->path);
	if (e->from.len) {
		tally_buf_str(out, ",");
		tally_json_member(out, "from", e->from);
	}
	tally_buf_printf(out, ",\"version\":%" PRIu64 ",\"ino\":%" PRIu64 "}\n",
	    e->version, e->ino);
}

static void watch_put(const struct api_watch *w, const struct tally_event *e,
    struct tally_buf *out)
{
	if (w->is_topic) /* its events are not told by this */
		tally_buf_printf(out,
		    "{\"revision\":%" PRIu64
		    ",\"op\":\"progress\",\"sequence\":%" PRIu64 "}\n",
		    e->revision, w->at);
	else if (w->raw)
		tally_event_encode(e, out);
	else
		watch_put_json(e, out);
}

static int on_change(const struct fsm_change *c, void *arg)
{
	struct watch_slice *s = arg;
	struct tally_bytes path = c->path, from = c->from;

	/* a revision is sent as a whole */
	if (s->count >= WATCH_SLICE && c->revision != s->revision)
		return TALLY_EINTR;
	s->count++;
	s->revision = c->revision;
	if (!watch_wants(s, c))
		return 0;
	if (from.len && !watch_may_know(s->w, path))
		path = from;
	else if (from.len && !watch_may_know(s->w, from))
		from = path;
	watch_put(s->w,
	    &(struct tally_event){.kind = (enum tally_event_kind)c->kind,
		.revision = c->revision,
		.version = c->version,
		.ino = c->ino,
		.path = path,
		.from = from},
	    &s->out);
	return s->out.err;
}

/* Whole lines. */
static void watch_send(struct api_watch *w, struct tally_bytes lines)
{
	if (!w->ws) {
		http_stream_send(w->req, lines);
		return;
	}
	while (lines.len) { /* each is a message */
		const uint8_t *end = memchr(lines.p, '\n', lines.len);
		size_t len = (size_t)(end - lines.p);

		ws_send(w->ws, tally_bytes(lines.p, len));
		lines = tally_bytes(end + 1, lines.len - len - 1);
	}
}

static void watch_set_early(struct api_watch *w, bool early)
{
	struct api *a = w->api;

	w->early = early;
	a->nearly = early ? a->nearly + 1 : a->nearly - 1;
	if (a->apply)
		change_buffer_want(apply_recent(a->apply), a->nearly > 0);
}

static void watch_free(struct api_watch *w)
{
	list_del(&w->node);
	list_del(&w->late);
	if (w->is_topic) {
		w->api->nsubscribers--;
		api_slot_count(w->api, &w->tenant, -1);
	}
	ws_free(w->ws);
	w->api->nwatches--;
	if (w->early)
		watch_set_early(w, false);
	api_set_watched(w->api);
	if (w->often && --w->api->nwatches_often == 0)
		(void)uv_timer_stop(&w->api->watch_tick);
	http_req_unref(w->req);
	free(w);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	watch_free(arg);
}

static void on_ws_end(void *arg)
{
	watch_free(arg);
}

static void watch_end(struct api_watch *w, struct tally_bytes last)
{
	watch_send(w, last);
	http_req_on_gone(w->req, NULL, NULL);
	http_stream_on_writable(w->req, NULL, NULL);
	if (w->ws)
		ws_close(w->ws, last.len ? WS_CLOSE_DONE : WS_CLOSE_AWAY);
	else
		http_stream_end(w->req);
	watch_free(w);
}

static void watch_lost(struct api_watch *w, uint64_t oldest)
{
	struct tally_buf line;

	metrics_add(METRIC_WATCH_LAGGED, 1);
	tally_buf_init(&line, API_JSON_EXTRA);
	if (w->raw)
		tally_event_encode(
		    &(struct tally_event){.kind = TALLY_EVENT_LOST,
			.revision = w->sent,
			.version = oldest},
		    &line);
	else
		tally_buf_printf(&line,
		    "{\"op\":\"lost\",\"revision\":%" PRIu64
		    ",\"oldest\":%" PRIu64 ",\"error\":\"too slow: changes "
		    "after this revision are no longer "
		    "kept, read the state again\"}\n",
		    w->sent, oldest);
	watch_end(w, tally_buf_bytes(&line));
	tally_buf_fini(&line);
}

/* The store failed: without a last line, so that the reader knows. */
static void watch_abort(struct api_watch *w, int err)
{
	tally_log(TALLY_LOG_ERROR, "a watch failed",
	    F_STR("reason", tally_err_text(err)), F_END);
	http_req_on_gone(w->req, NULL, NULL);
	http_stream_abort(w->req);
	watch_free(w);
}

/* The same for the events of a topic. */
static int watch_put_events(struct api_watch *w, struct store_txn *t,
    const struct query_scope *scope, struct tally_buf *out)
{
	struct api_events e = {.topic = api_bytes(&w->prefix), .at = w->at};
	struct query_topic topic;
	int err = query_topic(t, scope, e.topic, &topic);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (w->at && w->at < topic.begin) {
		metrics_add(METRIC_WATCH_LAGGED, 1);
		tally_buf_printf(out,
		    "{\"op\":\"lost\",\"sequence\":%" PRIu64
		    ",\"oldest\":%" PRIu64 ",\"error\":\"events between these "
		    "are no longer kept\"}\n",
		    w->at, topic.begin);
		e.at = topic.begin;
	}
	err = api_events_put(t, scope, &e, WATCH_SLICE, "\n", out);
	w->at = e.at;
	return err;
}

/* Somebody wants all subscriptions of the tenant to end. */
static void watch_shake(struct api_watch *w)
{
	static const char line[] =
	    "{\"op\":\"ended\",\"error\":\"all subscriptions were ended "
	    "(events/shake): subscribe again\"}\n";

	watch_end(w, tally_bytes_str(line));
}

/* Has nobody changed the record of this key since it was good? There may be
 * thousands of streams, so this looks at no record. */
static bool watch_knows_key(const struct api_watch *w, const uint8_t *id)
{
	char path[API_KEY_PATH_LEN + 1];
	uint8_t buf[ENTRY_KEY_MAX];

	return apply_touched(w->api->apply,
		   entry_key(buf, TALLY_SPACE_AUTH, w->key_tenant,
		       api_key_path(id, path))) <= w->key_index;
}

/* An API key may be revoked, or run out, while its stream is open. */
static bool watch_has_key(struct api_watch *w, struct store_txn *t)
{
	tally_msec now = tally_clock_mono_ms();
	char path[API_KEY_PATH_LEN + 1];
	struct apikey_record k;
	struct query_scope s;

	if (!w->has_key ||
	    (now - w->key_ms < WATCH_KEY_MS && watch_knows_key(w, w->key_id) &&
		watch_knows_key(w, w->root_id)))
		return true;
	if (api_key_get(t, api_key_path(w->key_id, path), &k, &s) ||
	    api_key_get(t, api_key_path(w->root_id, path), &k, &s))
		return false;
	w->key_tenant = s.tenant;
	w->key_index = store_state(t)->applied_index;
	w->key_ms = now;
	return true;
}

static bool watch_has_news(const struct api_watch *w)
{
	struct apply *apply = w->api->apply;

	return (w->early ? apply_executed_revision(apply)
			 : apply_visible_revision(apply)) > w->sent;
}

/* What was executed behind w->sent. TALLY_ERANGE: what is visible has to do. */
static int watch_put_early(struct watch_slice *s, uint64_t *out_now)
{
	struct api_watch *w = s->w;
	struct apply *apply = w->api->apply;
	int err = change_buffer_read(
	    apply_recent(apply), w->sent, out_now, on_change, s);

	/* A new tenant, and what ends a key, cannot be seen yet; and behind
	 * such an end nothing is told. */
	if (!s->scope->tenant ||
	    (w->has_key && !(watch_knows_key(w, w->key_id) &&
			       watch_knows_key(w, w->root_id))))
		err = TALLY_ERANGE;
	if (err != TALLY_ERANGE)
		return err;
	tally_buf_reset(&s->out);
	s->count = 0;
	s->revision = w->sent;
	apply_want(apply, apply_executed(apply));
	return err;
}

/* The changes behind w->sent, up to *out_now. */
static int watch_put_changes(struct watch_slice *s, struct store_txn *t,
    uint64_t *out_oldest, uint64_t *out_now)
{
	int err = s->w->early ? watch_put_early(s, out_now) : TALLY_ERANGE;

	if (err != TALLY_ERANGE)
		return err;
	*out_now = store_state(t)->revision;
	return *out_now > s->w->sent
		   ? query_changes(t, s->w->sent, out_oldest, on_change, s)
		   : 0;
}

/* Send what there is, at most a slice; w may be gone then. True if there is
 * more at once. */
static bool watch_pump(struct api_watch *w)
{
	struct api *a = w->api;
	struct watch_slice s = {.w = w, .revision = w->sent};
	struct query_scope scope;
	struct store_txn *t;
	uint64_t oldest = 0;
	uint64_t now_at;
	int err;

	if (!watch_has_news(w) || http_stream_queued(w->req) > WATCH_QUEUE_MAX)
		return false;
	err = api_reader(a, apply_visible(a->apply), &t);
	if (!err)
		err = query_scope(t,
		    w->is_topic ? TALLY_SPACE_EVENTS : TALLY_SPACE_KEYS,
		    api_bytes(&w->tenant), &scope);
	if (err)
		return false;
	if (!watch_has_key(w, t)) {
		static const char line[] =
		    "{\"op\":\"ended\",\"error\":\"the API key is not good any "
		    "more\"}\n";

		watch_end(
		    w, w->raw ? tally_bytes(NULL, 0) : tally_bytes_str(line));
		return false;
	}
	if (w->is_topic && scope.ended > w->since) {
		watch_shake(w);
		return false;
	}
	s.scope = &scope;
	now_at = store_state(t)->revision;
	tally_buf_init(&s.out, API_ANSWER_MAX);
	err = w->is_topic ? watch_put_events(w, t, &scope, &s.out)
			  : watch_put_changes(&s, t, &oldest, &now_at);
	if (err == TALLY_ERANGE) {
		watch_lost(w, oldest);
		return false;
	}
	if (err && err != TALLY_EINTR) { /* never skip what cannot be told */
		tally_buf_fini(&s.out);
		watch_abort(w, err);
		return false;
	}
	if (err == TALLY_EINTR)
		w->sent = s.revision;
	else if (now_at > w->sent)
		w->sent = now_at;
	if (s.out.len && w->told)
		watch_put(w,
		    &(struct tally_event){
			.kind = TALLY_EVENT_PROGRESS, .revision = w->sent},
		    &s.out);
	if (s.out.len) {
		w->sent_ms = tally_clock_mono_ms();
		watch_send(w, tally_buf_bytes(&s.out));
	}
	tally_buf_fini(&s.out);
	return err == TALLY_EINTR;
}

static void watch_later(struct api_watch *w);

/* A slice for some of those that have more to send. */
static void on_more(uv_idle_t *h)
{
	struct api *a = h->data;

	for (int i = 0; i < WATCH_TURN && !list_empty(&a->late); i++) {
		struct api_watch *w =
		    list_of(a->late.next, struct api_watch, late);

		list_del(&w->late);
		if (watch_pump(w))
			watch_later(w);
	}
	if (list_empty(&a->late))
		(void)uv_idle_stop(&a->more);
}

static void watch_later(struct api_watch *w)
{
	list_del(&w->late);
	list_add_tail(&w->api->late, &w->late);
	(void)uv_idle_start(&w->api->more, on_more);
}

static void watch_go_on(struct api_watch *w)
{
	if (watch_pump(w))
		watch_later(w);
}

static void on_writable(struct http_req *req, void *arg)
{
	(void)req;
	watch_go_on(arg);
}

/* --- which subscriptions may have something to send */

static struct list *watch_bucket(struct api *a, struct tally_bytes topic)
{
	uint32_t hash = 2166136261; /* FNV-1a */

	for (size_t i = 0; i < topic.len; i++)
		hash = (hash ^ topic.p[i]) * 16777619;
	return &a->topics[hash % API_TOPICS];
}

struct watch_changed {
	bool all;
	unsigned n;
	struct api_text topics[WATCH_CHANGED_MAX];
};

/* A topic, or an entry below it; the root's attributes are a tenant's limits,
 * or that all subscriptions end. */
static int on_topic_change(const struct fsm_change *c, void *arg)
{
	struct watch_changed *m = arg;
	struct tally_bytes name = c->path;
	const uint8_t *slash = memchr(name.p, '/', name.len);

	if (!name.len)
		m->all = true;
	if (c->space != TALLY_SPACE_EVENTS || m->all)
		return m->all ? TALLY_EINTR : 0;
	name.len = slash ? (size_t)(slash - name.p) : name.len;
	for (unsigned i = 0; i < m->n; i++)
		if (tally_bytes_eq(api_bytes(&m->topics[i]), name))
			return 0;
	if (m->n == WATCH_CHANGED_MAX) {
		m->all = true;
		return TALLY_EINTR;
	}
	memcpy(m->topics[m->n].p, name.p, name.len);
	m->topics[m->n++].len = (uint16_t)name.len;
	return 0;
}

/* Those of one topic; NULL: all. There may be thousands. */
static void watch_later_in(struct list *bucket, const struct api_text *topic)
{
	list_each(i, bucket)
	{
		struct api_watch *w = list_of(i, struct api_watch, node);

		if (!topic ||
		    tally_bytes_eq(api_bytes(&w->prefix), api_bytes(topic)))
			watch_later(w);
	}
}

static void watch_topics_visible(struct api *a)
{
	struct watch_changed *m = a->changed_topics;
	uint64_t oldest, now = apply_visible_revision(a->apply);
	struct store_txn *t;
	int err;

	if (!a->nsubscribers || now <= a->topics_seen) {
		a->topics_seen = now;
		return;
	}
	if (api_reader(a, apply_visible(a->apply), &t))
		return; /* with the next revision */
	m->n = 0;
	err = query_changes(t, a->topics_seen, &oldest, on_topic_change, m);
	m->all = err != 0;
	a->topics_seen = store_state(t)->revision;
	for (unsigned i = 0; i < m->n && !m->all; i++)
		watch_later_in(
		    watch_bucket(a, api_bytes(&m->topics[i])), &m->topics[i]);
	for (unsigned i = 0; i < API_TOPICS && m->all; i++)
		watch_later_in(&a->topics[i], NULL);
}

void api_watch_executed(struct api *a)
{
	if (!a->nearly || !a->apply)
		return;
	list_each_safe(i, tmp, &a->watches)
	{
		struct api_watch *w = list_of(i, struct api_watch, node);

		if (w->early)
			watch_go_on(w);
	}
}

void api_watch_visible(struct api *a)
{
	watch_topics_visible(a);
	list_each_safe(i, tmp, &a->watches)
	{
		watch_go_on(list_of(i, struct api_watch, node));
	}
}

static void watch_send_progress(struct api_watch *w)
{
	struct tally_buf line;

	w->sent_ms = tally_clock_mono_ms();
	if (w->ws && !w->told) {
		ws_ping(w->ws);
		return;
	}
	tally_buf_init(&line, API_JSON_EXTRA);
	watch_put(w,
	    &(struct tally_event){
		.kind = TALLY_EVENT_PROGRESS, .revision = w->sent},
	    &line);
	watch_send(w, tally_buf_bytes(&line));
	tally_buf_fini(&line);
}

static void watch_tick_in(struct list *bucket, tally_msec now)
{
	list_each_safe(i, tmp, bucket)
	{
		struct api_watch *w = list_of(i, struct api_watch, node);

		if (now - w->sent_ms >= w->progress_ms &&
		    http_stream_queued(w->req) == 0)
			watch_send_progress(w);
	}
}

void api_watch_tick(struct api *a)
{
	tally_msec now = tally_clock_mono_ms();

	watch_tick_in(&a->watches, now);
	for (unsigned i = 0; i < API_TOPICS && a->nsubscribers; i++)
		watch_tick_in(&a->topics[i], now);
}

static void on_tick(uv_timer_t *h)
{
	api_watch_tick(h->data);
}

/* Of a tenant, or all. */
static unsigned watch_end_in(struct list *bucket, const struct api_text *tenant)
{
	unsigned n = 0;

	list_each_safe(i, tmp, bucket)
	{
		struct api_watch *w = list_of(i, struct api_watch, node);

		if (tenant &&
		    !tally_bytes_eq(api_bytes(&w->tenant), api_bytes(tenant)))
			continue;
		watch_end(w, tally_bytes(NULL, 0));
		n++;
	}
	return n;
}

unsigned api_watch_end_of(struct api *a, const struct api_text *tenant)
{
	unsigned n = 0;

	for (unsigned i = 0; i < API_TOPICS && a->nsubscribers; i++)
		n += watch_end_in(&a->topics[i], tenant);
	return n;
}

void api_watch_init(struct api *a)
{
	a->changed_topics = tally_new(struct watch_changed);
	list_init(&a->watches);
	list_init(&a->late);
	for (unsigned i = 0; i < API_TOPICS; i++)
		list_init(&a->topics[i]);
}

void api_watch_close(struct api *a)
{
	(void)watch_end_in(&a->watches, NULL);
	(void)api_watch_end_of(a, NULL);
}

static int on_probe(const struct fsm_change *c, void *arg)
{
	(void)c;
	(void)arg;
	return TALLY_EINTR;
}

/* Is what lies behind `from` still kept? */
static int watch_check(struct api *a, const struct api_in *in,
    uint64_t *out_from, struct tally_errmsg *msg)
{
	struct store_txn *t;
	uint64_t oldest = 0;
	int err = api_reader(a, in->target_index, &t);

	if (err)
		return err;
	*out_from = in->has_from ? in->from : store_state(t)->revision;
	if (*out_from > store_state(t)->revision)
		return tally_fail(msg, TALLY_ERANGE,
		    "revision %" PRIu64 " is not there yet, the newest is "
		    "%" PRIu64,
		    *out_from, store_state(t)->revision);
	err = query_changes(t, *out_from, &oldest, on_probe, NULL);
	if (err == TALLY_ERANGE)
		return tally_fail(msg, err,
		    "changes after revision %" PRIu64 " are no longer kept "
		    "(the oldest is %" PRIu64 "): read the state again and "
		    "watch from there",
		    *out_from, oldest);
	return err == TALLY_EINTR ? 0 : err;
}

static const char *watch_type(const struct api_in *in)
{
	return in->raw ? "application/octet-stream" : "application/x-ndjson";
}

/* from: a revision. at: for a topic, a sequence number. */
static void watch_new(struct api *a, struct http_req *req,
    const struct api_in *in, uint64_t from, uint64_t at)
{
	struct api_watch *w = tally_new(struct api_watch);
	struct tally_errmsg msg = {""};
	struct api_headers h;

	(void)api_headers(&h, from, NULL);
	if (in->ws.is_asked) {
		int err =
		    ws_accept(req, &in->ws, h.text, on_ws_end, w, &w->ws, &msg);

		if (err) {
			free(w);
			api_reply_err(a, req, err, msg.text);
			return;
		}
	}
	w->api = a;
	w->req = http_req_ref(req);
	/* what a topic has is looked for at once */
	w->sent = in->route->handler == api_subscribe ? 0 : from;
	w->sent_ms = tally_clock_mono_ms();
	w->progress_ms = WATCH_PROGRESS_MS;
	w->raw = in->raw && !w->ws;
	w->tenant = in->tenant;
	w->is_topic = in->route->handler == api_subscribe;
	w->above = !w->is_topic && in->path.len < in->reach.len;
	w->prefix = w->above ? in->reach : in->path;
	w->reach = w->is_topic ? 0 : in->reach.len;
	w->at = at;
	w->has_key = in->has_key;
	memcpy(w->key_id, in->key_id, sizeof(w->key_id));
	memcpy(w->root_id, in->root_id, sizeof(w->root_id));
	w->since = from;
	list_init(&w->late);
	list_add_tail(
	    w->is_topic ? watch_bucket(a, api_bytes(&in->path)) : &a->watches,
	    &w->node);
	if (w->is_topic) {
		a->nsubscribers++;
		api_slot_count(a, &in->tenant, 1);
	}
	a->nwatches++;
	if (in->early && !w->is_topic)
		watch_set_early(w, true);
	api_set_watched(a);
	http_req_on_gone(req, on_gone, w);
	if (!w->ws)
		http_stream_begin(req, 200, watch_type(in), h.text, -1);
	http_stream_on_writable(req, on_writable, w);
	w->told = in->progress_ms > 0;
	if (w->told) {
		w->progress_ms = (tally_msec)in->progress_ms;
		w->often = w->progress_ms < WATCH_PROGRESS_MS;
		watch_send_progress(w);
	}
	if (w->often && a->nwatches_often++ == 0)
		(void)uv_timer_start(&a->watch_tick, on_tick,
		    WATCH_PROGRESS_MIN_MS, WATCH_PROGRESS_MIN_MS);
	watch_go_on(w);
}

/* Answer unless err is 0 and there may be one more. */
static void watch_begin(struct api *a, struct http_req *req,
    const struct api_in *in, uint64_t from, uint64_t at, int err,
    struct tally_errmsg *msg)
{
	struct api_headers h;

	/* those that are there have just been ended */
	if (!err && http_server_draining(a->http))
		err = tally_fail(msg, TALLY_EAGAIN, "the daemon is stopping");
	if (!err && a->nwatches >= a->opts.conf->sessions.max_connections)
		err = tally_fail(msg, TALLY_EBUSY,
		    "there are %u watches and subscriptions already "
		    "(sessions.max_connections)",
		    a->nwatches);
	if (!err && in->path.len > TALLY_PATH_MAX)
		err = TALLY_ENAMETOOLONG;
	if (!err && in->progress_ms &&
	    (in->progress_ms < WATCH_PROGRESS_MIN_MS ||
		in->progress_ms > WATCH_PROGRESS_MS))
		err = tally_fail(msg, TALLY_EINVAL,
		    "progress is %d to %d milliseconds", WATCH_PROGRESS_MIN_MS,
		    WATCH_PROGRESS_MS);
	if (err) {
		api_reply_err(a, req, err, msg->text);
		return;
	}
	if (in->method == HTTP_M_HEAD) { /* a head has no end to wait for */
		http_stream_begin(
		    req, 200, watch_type(in), api_headers(&h, from, NULL), -1);
		http_stream_end(req);
		return;
	}
	watch_new(a, req, in, from, at);
}

void api_watch(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	uint64_t from = 0;
	int err = watch_check(a, in, &from, &msg);

	watch_begin(a, req, in, from, 0, err, &msg);
}

void api_subscribe(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct tally_errmsg msg = {""};
	struct query_topic topic = {0};
	struct query_scope scope;
	struct store_txn *t;
	uint64_t at = 0;
	int err = api_scope(a, in, &t, &scope);

	if (!err)
		err = api_events_from(t, &scope, in, &topic, &at, &msg);
	if (err == TALLY_ENOTFOUND) /* it comes with its first event */
		err = 0;
	if (!err && scope.max[QUOTA_SUBSCRIBERS] && !in->has_slot &&
	    in->method != HTTP_M_HEAD)
		api_slot_ask(a, req, in, scope.max[QUOTA_SUBSCRIBERS]);
	else
		watch_begin(a, req, in, api_revision(a), at, err, &msg);
}
