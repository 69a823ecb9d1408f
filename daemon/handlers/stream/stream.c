// SPDX-License-Identifier: Apache-2.0
/* Flow control and progress lines for streams. */
#include <config.h>

#include "daemon/handlers/stream/stream.h"

#include <sys/param.h>

#include "base/log.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/cluster_clock.h"

enum {
	QUEUED_MAX = 256 << 10, /* unsent bytes at which a stream pauses */
	PROGRESS_DEFAULT_MS = 10000,
	/* Each progress line is a system call. Intervals below the default are
	 * stretched so that together they cause at most this many. */
	FREQUENT_PER_MS = 1,
	/* The timing wheel covers the longest interval. */
	TICK_MS = 50,
	TICKS = 256,
	ID_BUCKETS = 1024,
};

struct streams {
	struct list all;
	struct list by_id[ID_BUCKETS];
	unsigned count;
	unsigned frequent; /* those that ask for less than the default */
	/* A stream is in the slot of a tick at or before its next progress
	 * line, so sending need not move it. */
	struct list wheel[TICKS];
	tally_msec tick;      /* the last one that was processed */
	tally_msec next_tick; /* of the timer; 0 = it is stopped */
	uv_timer_t timer;
};

static struct streams *streams_of(const struct request *r)
{
	return host_state(r->host, &stream_service);
}

static struct stream *find(struct streams *all, uint64_t id)
{
	list_each(i, &all->by_id[id % ID_BUCKETS])
	{
		if (list_of(i, struct stream, id_node)->id == id)
			return list_of(i, struct stream, id_node);
	}
	return NULL;
}

static bool is_frequent(const struct stream *s)
{
	return s->progress_ms && s->progress_ms < PROGRESS_DEFAULT_MS;
}

/* Send request->out, which holds whole lines, and release its memory. */
static void flush(struct stream *s)
{
	struct request *r = s->request;
	struct tally_bytes lines = tally_buf_bytes(&r->out);

	if (lines.len)
		s->sent_ms = tally_clock_mono_ms();
	if (lines.len && !s->websocket)
		http_stream_send(r->http, lines);
	while (lines.len && s->websocket)
		ws_send(s->websocket, tally_bytes_cut(&lines, '\n'));
	tally_buf_fini(&r->out);
}

static void stream_free(struct stream *s)
{
	struct request *r = s->request;
	struct streams *all = streams_of(r);

	list_del(&s->node);
	list_del(&s->timer_node);
	list_del(&s->id_node);
	all->frequent -= is_frequent(s);
	feed_close(&s->feed);
	ws_free(s->websocket);
	metrics_set(METRIC_WATCH_STREAMS, --all->count);
	http_req_on_gone(r->http, NULL, NULL);
	http_stream_on_writable(r->http, NULL, NULL);
	request_unref(r);
}

static void stream_end(struct stream *s)
{
	const bool has_reason = s->request->out.len;

	flush(s);
	if (s->websocket)
		ws_close(
		    s->websocket, has_reason ? WS_CLOSE_DONE : WS_CLOSE_AWAY);
	else
		http_stream_end(s->request->http);
	stream_free(s);
}

/* --- The timer for progress lines */

static void on_timer(uv_timer_t *timer);

static void wake_at(struct streams *all, tally_msec tick, tally_msec now_ms)
{
	if (all->next_tick && all->next_tick <= tick)
		return;
	all->next_tick = tick;
	(void)uv_timer_start(&all->timer, on_timer,
	    (uint64_t)MAX(tick * TICK_MS - now_ms, 0) + 1, 0);
}

/* Have s examined one interval after since_ms, which is at most now_ms. */
static void arm(struct stream *s, tally_msec since_ms, tally_msec now_ms)
{
	struct streams *all = streams_of(s->request);
	const tally_msec tick = (since_ms + s->interval_ms) / TICK_MS;

	list_del(&s->timer_node);
	list_add_tail(&all->wheel[tick % TICKS], &s->timer_node);
	wake_at(all, tick, now_ms);
}

static void on_timer(uv_timer_t *timer)
{
	const tally_msec now_ms = tally_clock_mono_ms(), now = now_ms / TICK_MS;
	struct streams *all = timer->data;
	struct list due, *i;

	list_init(&due);
	for (tally_msec t = MAX(all->tick, now - TICKS) + 1; t <= now; t++)
		list_splice_tail(&due, &all->wheel[t % TICKS]);
	all->tick = now;
	all->next_tick = 0;
	while ((i = list_pop(&due))) {
		struct stream *s = list_of(i, struct stream, timer_node);
		const bool is_due =
		    (s->sent_ms + s->interval_ms) / TICK_MS <= now;

		if (is_due && !http_stream_queued(s->request->http)) {
			s->is_progress_due = true;
			feed_schedule(&s->feed);
		}
		arm(s, is_due ? now_ms : s->sent_ms, now_ms);
	}
	for (tally_msec t = now + 1; t < now + TICKS; t++)
		if (!list_empty(&all->wheel[t % TICKS]))
			wake_at(all, t, now_ms);
}

/* --- Sending */

void stream_put_ended(struct stream *s, const char *reason)
{
	struct json_writer *w = reply_begin(s->request);

	json_str(w, "op", "ended");
	json_str(w, "error", reason);
	(void)json_finish_line(w);
}

uint64_t stream_end_all(struct request *r, const struct stream_ops *ops)
{
	uint64_t n = 0;

	list_each_safe(i, next, &streams_of(r)->all)
	{
		struct stream *s = list_of(i, struct stream, node);

		if (s->ops == ops &&
		    tally_bytes_eq(s->feed.tenant, r->client.tenant)) {
			stream_end(s);
			n++;
		}
	}
	return n;
}

/* Append the next changes to request->out. Returns false if s has ended. */
static bool refill(struct stream *s)
{
	struct request *r = s->request;
	int err;

	/* If the authorization has ended, on_revoked follows. */
	if (request_open_view(r, apply_visible(r->host->parts.apply))) {
		feed_wait(&s->feed);
		return true;
	}
	feed_set_scope(&s->feed, &r->view.scope);
	err = s->ops->fill(s);
	if (err && err != TALLY_EINTR) { /* never skip a change silently */
		tally_log(TALLY_LOG_ERROR, "a watch failed",
		    F_STR("reason", tally_err_text(err)), F_END);
		http_stream_abort(r->http);
		stream_free(s);
		return false;
	}
	if (s->is_ending) {
		stream_end(s);
		return false;
	}
	if (err)
		feed_schedule(&s->feed);
	else if (feed_skip(&s->feed))
		feed_wait(&s->feed);
	return true;
}

static void put_progress(struct stream *s)
{
	const unsigned least_ms =
	    streams_of(s->request)->frequent / FREQUENT_PER_MS;

	s->interval_ms = is_frequent(s)
			     ? MIN(MAX((unsigned)s->progress_ms, least_ms),
				   (unsigned)PROGRESS_DEFAULT_MS)
			     : PROGRESS_DEFAULT_MS;
	s->is_progress_due = false;
	s->reported = s->feed.sent;
	s->sent_ms = tally_clock_mono_ms();
	if (s->feed.sent >= s->awaited)
		s->awaited = 0;
	if (s->websocket && !s->progress_ms)
		ws_ping(s->websocket);
	else
		s->ops->put_progress(s);
	arm(s, s->sent_ms, s->sent_ms); /* the interval may have shrunk */
}

static bool needs_progress(const struct stream *s)
{
	if (s->is_progress_due)
		return true;
	/* A client that wants progress lines gets one after each batch. */
	if (s->request->out.len && s->progress_ms)
		return true;
	return s->awaited && s->feed.sent >= s->awaited;
}

/* Send what is new, and a progress line if one is due. s may be freed. */
static void run(struct stream *s)
{
	struct request *r = s->request;

	/* The client resumes with a new credential, and its present groups. */
	if (r->client.has_credential &&
	    cluster_clock_ns() / NS_PER_MS >= r->client.credential_expires_ms) {
		stream_end(s);
		return;
	}
	if (http_stream_queued(r->http) > QUEUED_MAX ||
	    (feed_skip(&s->feed) && !refill(s)))
		return;
	if (needs_progress(s))
		put_progress(s);
	flush(s);
}

static void on_feed(struct feed_reader *reader)
{
	run(list_of(reader, struct stream, feed));
}

static bool is_same_client(const struct client *a, const struct client *b)
{
	return tally_bytes_eq(a->tenant, b->tenant) &&
	       a->has_user == b->has_user && a->user == b->user &&
	       a->has_key == b->has_key &&
	       !memcmp(&a->key, &b->key, sizeof(a->key));
}

static struct stream *find_own(struct request *r, uint64_t id)
{
	struct stream *s = find(streams_of(r), id);

	return s && is_same_client(&s->request->client, &r->client) ? s : NULL;
}

/* Like any preference (RFC 7240), it is ignored unless it is understood. */
void stream_report_preferred(struct request *r)
{
	struct tally_bytes feeds = http_req_header(r->http, "prefer");
	uint64_t id;

	if (!tally_bytes_eq(
		tally_bytes_cut(&feeds, '='), tally_bytes_str("progress")))
		return;
	while (args_parse_u64(tally_bytes_cut(&feeds, '.'), 10, &id)) {
		struct stream *s = find_own(r, id);

		if (!s || s->reported >=
			      apply_executed_revision(r->host->parts.apply))
			continue;
		s->awaited = feed_catch_up(&s->feed);
		feed_schedule(&s->feed); /* r may have borrowed the store */
	}
}

int handle_watch_progress(
    struct request *r, const struct watch_progress_args *a)
{
	struct stream *s = find_own(r, a->feed);

	if (!s)
		return request_fail(r, TALLY_ENOTFOUND,
		    "this client has no watch with that feed number on this node; open the watch again");
	s->awaited = feed_catch_up(&s->feed);
	s->is_progress_due = !s->awaited;
	json_u64(reply_begin(r), "revision", s->awaited);
	run(s);
	return reply_json(r);
}

/* --- Life cycle */

static void on_writable(struct http_req *req, void *arg)
{
	(void)req;
	run(arg);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	stream_free(arg);
}

static void on_revoked(void *arg, const char *reason)
{
	struct stream *s = arg;

	if (!s->is_raw)
		stream_put_ended(s, reason);
	stream_end(s);
}

static void on_websocket_end(void *arg)
{
	stream_free(arg);
}

static int check_capacity(struct request *r)
{
	unsigned max = r->host->opts.conf->sessions.max_connections;

	/* The users of a mount must not lock out the mount itself. */
	if (r->client.names_caller)
		max -= max / 4;
	if (streams_of(r)->count >= max)
		return request_fail(r, TALLY_EBUSY,
		    "%u watches and subscriptions are already open; "
		    "use another node, or raise sessions.max_connections",
		    streams_of(r)->count);
	if (request_hold(r, SHARE_STREAMS, 1, max))
		return request_fail(r, TALLY_EBUSY,
		    "this tenant has used up its share of the node's streams; "
		    "use another node, or raise sessions.max_connections");
	return 0;
}

static void start(struct stream *s, struct request *r, uint64_t progress_ms)
{
	struct streams *all = streams_of(r);

	s->request = request_ref(r);
	s->progress_ms = progress_ms;
	s->sent_ms = tally_clock_mono_ms();
	s->feed.run = on_feed;
	s->feed.tenant = r->client.tenant;
	feed_open(r->host, &s->feed, &r->view.scope);
	list_add_tail(&all->all, &s->node);
	list_init(&s->id_node);
	if (s->id)
		list_add_tail(&all->by_id[s->id % ID_BUCKETS], &s->id_node);
	all->frequent += is_frequent(s);
	list_init(&s->timer_node);
	s->interval_ms = PROGRESS_DEFAULT_MS;
	arm(s, s->sent_ms, s->sent_ms);
	metrics_set(METRIC_WATCH_STREAMS, ++all->count);
	r->on_revoked = on_revoked;
	r->revoked_arg = s;
	http_req_on_gone(r->http, on_gone, s);
	http_stream_on_writable(r->http, on_writable, s);
	if (progress_ms) {
		put_progress(s);
		flush(s);
	}
	if (s->id && s->feed.sent < s->feed.last)
		s->awaited = s->feed.last;
	run(s);
}

int stream_begin(struct stream *s, struct request *r, uint64_t progress_ms)
{
	struct streams *all = streams_of(r);
	int err = request_check_following(r);

	if (!err)
		err = check_capacity(r);
	if (!err && s->id && find(all, s->id))
		err = request_fail(r, TALLY_EEXIST,
		    "that feed number is in use; choose a random one");
	if (!err && ws_is_requested(r->http) && !request_is_head(r))
		err = ws_accept(r->http, reply_headers(r), on_websocket_end, s,
		    &s->websocket, &r->msg);
	if (err)
		return err;
	s->is_raw = s->is_raw && !s->websocket;
	if (!s->websocket)
		http_stream_begin(r->http, 200,
		    s->is_raw ? REPLY_RAW : "application/x-ndjson",
		    reply_headers(r), -1);
	if (request_is_head(r)) {
		http_stream_end(r->http);
		return 0;
	}
	start(s, r, progress_ms);
	return 0;
}

static void on_init(struct host *h, void *state)
{
	struct streams *all = state;

	list_init(&all->all);
	for (unsigned i = 0; i < TICKS; i++)
		list_init(&all->wheel[i]);
	for (unsigned i = 0; i < ID_BUCKETS; i++)
		list_init(&all->by_id[i]);
	(void)uv_timer_init(h->opts.loop, &all->timer);
	all->timer.data = all;
}

static void on_detached(struct host *h, void *state)
{
	struct streams *all = state;

	(void)h;
	list_each_safe(i, next, &all->all)
	{
		stream_end(list_of(i, struct stream, node));
	}
}

const struct service stream_service = {
    .size = sizeof(struct streams),
    .init = on_init,
    .on = {[SERVICE_DETACHED] = on_detached},
};
