// SPDX-License-Identifier: Apache-2.0
/* Flow control, progress lines and key revocation for streams. */
#include <config.h>

#include "daemon/handlers/stream.h"

#include "base/log.h"
#include "daemon/api/auth.h"
#include "daemon/metrics/metrics.h"

enum {
	QUEUED_MAX = 256 << 10, /* unsent bytes at which a stream pauses */
	PROGRESS_DEFAULT_MS = 10000,
	PROGRESS_TICK_MS = 100,
	KEY_CHECK_MS = 1000,
	STREAMS_PER_TURN = 32, /* other clients are served in between */
	/* Early watches and frequent progress lines cost time even if their
	 * tenant is idle, so there is a smaller pool for them. */
	EAGER_STREAMS_MAX = 512,
	EAGER_PROGRESS_MS = 1000,
};

struct streams {
	struct list all;
	struct list ready; /* those that have more to send */
	unsigned count;
	unsigned with_progress;
	uv_idle_t idle;  /* runs while some are ready */
	uv_timer_t tick; /* runs while some ask for progress */
};

static struct streams *streams_of(const struct request *r)
{
	return host_state(r->host, &stream_service);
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
	list_del(&s->ready_node);
	list_del(&s->owner_node);
	ws_free(s->websocket);
	metrics_set(METRIC_WATCH_STREAMS, --all->count);
	host_count_watchers(r->host, s->is_early, -1);
	if (s->progress_ms && --all->with_progress == 0)
		(void)uv_timer_stop(&all->tick);
	http_req_on_gone(r->http, NULL, NULL);
	http_stream_on_writable(r->http, NULL, NULL);
	request_unref(r);
}

void stream_end(struct stream *s)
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

/* --- API keys, which may be revoked or expire while a stream is open */

static bool record_is_current(const struct stream *s, struct key_id id)
{
	uint8_t buf[ENTRY_KEY_MAX];
	struct key_name name;

	return apply_touched(s->request->host->parts.apply,
		   entry_key(buf, TALLY_SPACE_AUTH, s->key_tenant,
		       key_name(id, &name))) <= s->key_index;
}

bool stream_key_is_current(const struct stream *s)
{
	const struct client *c = &s->request->client;

	return !c->has_key || (record_is_current(s, c->key) &&
				  record_is_current(s, c->root_key));
}

/* There may be thousands of streams, so this rarely reads the store. */
static bool key_is_valid(struct stream *s)
{
	const tally_msec now = tally_clock_mono_ms();
	struct request *r = s->request;
	struct stored_key key;

	if (!r->client.has_key ||
	    (now - s->key_ms < KEY_CHECK_MS && stream_key_is_current(s)))
		return true;
	if (auth_recheck_key(r, r->view.txn, &key))
		return false;
	s->key_tenant = key.store_tenant;
	s->key_index = store_state(r->view.txn)->applied_index;
	s->key_ms = now;
	return true;
}

/* --- Sending */

static bool has_news(const struct stream *s)
{
	struct apply *apply = s->request->host->parts.apply;

	return s->sent < (s->is_early ? apply_executed_revision(apply)
				      : apply_visible_revision(apply));
}

void stream_put_ended(struct stream *s, const char *reason)
{
	struct json_writer *w = reply_begin(s->request);

	json_str(w, "op", "ended");
	json_str(w, "error", reason);
	(void)json_finish_line(w);
}

void stream_run(struct stream *s)
{
	struct request *r = s->request;
	int err;

	if (!has_news(s) || http_stream_queued(r->http) > QUEUED_MAX)
		return;
	err = request_open_view(r, apply_visible(r->host->parts.apply));
	if (err && err != TALLY_ENOTENANT)
		return;
	if (err || !key_is_valid(s)) {
		if (!s->is_raw)
			stream_put_ended(
			    s, err ? "the tenant has been deleted"
				   : "the API key was revoked or has expired");
		stream_end(s);
		return;
	}
	err = s->ops->fill(s);
	if (err && err != TALLY_EINTR) { /* never skip a change silently */
		tally_log(TALLY_LOG_ERROR, "a watch failed",
		    F_STR("reason", tally_err_text(err)), F_END);
		http_stream_abort(r->http);
		stream_free(s);
		return;
	}
	if (s->is_ending) {
		stream_end(s);
		return;
	}
	if (r->out.len && s->progress_ms)
		s->ops->put_progress(s);
	flush(s);
	if (err)
		stream_schedule(s);
}

static void on_idle(uv_idle_t *idle)
{
	struct streams *all = idle->data;

	for (int i = 0; i < STREAMS_PER_TURN && !list_empty(&all->ready); i++) {
		struct stream *s =
		    list_of(all->ready.next, struct stream, ready_node);

		list_del(&s->ready_node);
		stream_run(s);
	}
	if (list_empty(&all->ready))
		(void)uv_idle_stop(idle);
}

void stream_schedule(struct stream *s)
{
	struct streams *all = streams_of(s->request);

	list_del(&s->ready_node);
	list_add_tail(&all->ready, &s->ready_node);
	(void)uv_idle_start(&all->idle, on_idle);
}

void stream_send_progress(struct stream *s)
{
	s->sent_ms = tally_clock_mono_ms();
	if (s->websocket && !s->progress_ms)
		ws_ping(s->websocket);
	else
		s->ops->put_progress(s);
	flush(s);
}

static void send_due_progress(struct host *h, void *state)
{
	const tally_msec now = tally_clock_mono_ms();
	struct streams *all = state;

	(void)h;
	list_each(i, &all->all)
	{
		struct stream *s = list_of(i, struct stream, node);

		if (now - s->sent_ms >= (s->progress_ms
						? (tally_msec)s->progress_ms
						: PROGRESS_DEFAULT_MS) &&
		    !http_stream_queued(s->request->http))
			stream_send_progress(s);
	}
}

static void on_tick(uv_timer_t *timer)
{
	send_due_progress(NULL, timer->data);
}

/* --- Life cycle */

static void on_writable(struct http_req *req, void *arg)
{
	(void)req;
	stream_run(arg);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	stream_free(arg);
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
	if (streams_of(r)->count < max)
		return request_hold(r, SHARE_STREAMS, 1, max);
	return request_fail(r, TALLY_EBUSY,
	    "%u watches and subscriptions are already open "
	    "(sessions.max_connections)",
	    streams_of(r)->count);
}

int stream_begin(struct stream *s, struct request *r, struct list *owner,
    uint64_t progress_ms)
{
	struct streams *all = streams_of(r);
	int err = request_check_following(r);

	if (!err)
		err = check_capacity(r);
	if (!err &&
	    (s->is_early || (progress_ms && progress_ms < EAGER_PROGRESS_MS)))
		err =
		    request_hold(r, SHARE_EAGER_STREAMS, 1, EAGER_STREAMS_MAX);
	if (!err && r->headers.websocket.is_asked && !request_is_head(r))
		err =
		    ws_accept(r->http, &r->headers.websocket, reply_headers(r),
			on_websocket_end, s, &s->websocket, &r->msg);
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
	s->request = request_ref(r);
	s->progress_ms = progress_ms;
	s->sent_ms = tally_clock_mono_ms();
	list_init(&s->ready_node);
	list_add_tail(&all->all, &s->node);
	list_add_tail(owner, &s->owner_node);
	metrics_set(METRIC_WATCH_STREAMS, ++all->count);
	host_count_watchers(r->host, s->is_early, 1);
	http_req_on_gone(r->http, on_gone, s);
	http_stream_on_writable(r->http, on_writable, s);
	if (progress_ms && all->with_progress++ == 0)
		(void)uv_timer_start(
		    &all->tick, on_tick, PROGRESS_TICK_MS, PROGRESS_TICK_MS);
	if (progress_ms)
		stream_send_progress(s);
	stream_run(s);
	return 0;
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	struct streams *all = state;

	(void)msg;
	list_init(&all->all);
	list_init(&all->ready);
	(void)uv_idle_init(h->opts.loop, &all->idle);
	(void)uv_timer_init(h->opts.loop, &all->tick);
	all->idle.data = all->tick.data = all;
	return 0;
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
    .open = on_open,
    .on = {[SERVICE_SECOND] = send_due_progress,
	[SERVICE_DETACHED] = on_detached},
};
