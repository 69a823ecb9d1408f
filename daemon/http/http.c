// SPDX-License-Identifier: Apache-2.0
/* The server: event loop handles, deadline timer, busy polling and drain. */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <signal.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/mem.h"

/* --- Event loop phases */

/* While this handle is active the loop polls without sleeping. */
static void on_idle(uv_idle_t *h)
{
	struct http_server *s = h->data;
	uint64_t spin_ns = (uint64_t)s->opts.spin_us * NS_PER_US;

	if (!list_empty(&s->dirty) || http_handshakes_are_queued(s))
		return;
	if (spin_ns && uv_hrtime() - s->active_ns < spin_ns)
		return;
	s->is_idle_on = false;
	(void)uv_idle_stop(h);
}

void http_server_wake(struct http_server *s)
{
	if (s->is_idle_on || s->is_closing)
		return;
	s->is_idle_on = true;
	(void)uv_idle_start(&s->idle, on_idle);
}

void http_server_active(struct http_server *s)
{
	if (s->opts.spin_us == 0)
		return;
	s->active_ns = uv_hrtime();
	http_server_wake(s);
}

/* Process dirty connections after polling. Those that become dirty again wait
 * for the next iteration, so none can starve the loop. */
static void on_check(uv_check_t *h)
{
	struct http_server *s = h->data;
	struct list now, *node;

	list_init(&now);
	list_splice_tail(&now, &s->dirty);
	while ((node = list_pop(&now)))
		http_conn_settle(list_of(node, struct http_conn, dirty));
	http_handshakes_run(s);
}

static void on_tick(uv_timer_t *t)
{
	struct http_server *s = t->data;
	uint64_t now = uv_now(s->opts.loop), next = UINT64_MAX, least;

	s->tick_at_ms = UINT64_MAX;
	http_limits_trim(s);
	list_each_safe(pos, tmp, &s->conns)
	{
		struct http_conn *c = list_of(pos, struct http_conn, node);

		http_conn_on_deadline(c);
		if (c->due_ms && c->due_ms < next)
			next = c->due_ms;
		if (c->write_due_ms && c->write_due_ms < next)
			next = c->write_due_ms;
	}
	if (next == UINT64_MAX)
		return;
	least = now + HTTP_TICK_MIN_MS;
	http_server_tick_by(s, next < least ? least : next);
}

void http_server_tick_by(struct http_server *s, uint64_t due_ms)
{
	uint64_t now = uv_now(s->opts.loop);

	if (due_ms >= s->tick_at_ms || s->is_closing)
		return;
	s->tick_at_ms = due_ms;
	(void)uv_timer_start(
	    &s->tick, on_tick, due_ms > now ? due_ms - now : 0, 0);
}

const char *http_server_date(struct http_server *s)
{
	uint64_t now = uv_now(s->opts.loop);
	tally_nsec real_ns;
	char text[32];

	if (now < s->date_until_ms)
		return s->date;
	real_ns = tally_clock_real_ns();
	tally_clock_http_date(real_ns, text);
	(void)snprintf(s->date, sizeof(s->date), "Date: %s\r\n", text);
	s->date_until_ms =
	    now + MS_PER_S - (uint64_t)(real_ns / NS_PER_MS % MS_PER_S);
	return s->date;
}

/* --- Drain */

static void server_handle_closed(struct http_server *s)
{
	if (--s->n_handles == 0)
		s->on_drained(s->drained_arg);
}

static void on_handle_closed(uv_handle_t *h)
{
	server_handle_closed(h->data);
}

static void server_close_handle(uv_handle_t *h)
{
	uv_close(h, on_handle_closed);
}

/* Finish a drain once the last connection has closed. */
void http_server_conn_closed(struct http_server *s)
{
	if (!s->is_soft_done || s->is_closing || !list_empty(&s->conns))
		return;
	s->is_closing = true;
	server_close_handle((uv_handle_t *)&s->tick);
	server_close_handle((uv_handle_t *)&s->drain);
	server_close_handle((uv_handle_t *)&s->check);
	server_close_handle((uv_handle_t *)&s->idle);
}

/* The first call closes connections gracefully; the second, after hard_ms,
 * forcibly. */
static void on_drain(uv_timer_t *t)
{
	struct http_server *s = t->data;
	bool is_hard = s->is_soft_done;

	s->is_soft_done = true;
	list_each_safe(pos, tmp, &s->conns)
	{
		struct http_conn *c = list_of(pos, struct http_conn, node);

		if (is_hard)
			http_conn_close(c);
		else
			http_conn_on_drain(c);
	}
	if (!is_hard)
		(void)uv_timer_start(t, on_drain, s->hard_ms, 0);
	http_server_conn_closed(s);
}

void http_server_drain(struct http_server *s, unsigned hard_ms,
    void (*on_drained)(void *arg), void *arg)
{
	struct list *node;

	tally_assert(!s->is_draining);
	s->is_draining = true;
	s->hard_ms = hard_ms;
	s->on_drained = on_drained;
	s->drained_arg = arg;
	while ((node = list_pop(&s->listeners)))
		http_listener_close(list_of(node, struct http_listener, node),
		    server_handle_closed);
	(void)uv_timer_start(&s->drain, on_drain, 0, 0);
}

bool http_server_draining(const struct http_server *s)
{
	return s->is_draining;
}

/* --- Lifecycle */

static unsigned server_or(unsigned value, unsigned otherwise)
{
	return value ? value : otherwise;
}

struct http_server *http_server_new(const struct http_opts *opts)
{
	struct http_server *s = tally_new(struct http_server);

	tally_assert(opts->loop && opts->on_head && opts->on_request);
	randombytes_buf(&s->last_number, sizeof(s->last_number));
	/* Writing to a closed socket must not kill the process. */
	(void)signal(SIGPIPE, SIG_IGN);
	s->opts = *opts;
	s->opts.header_ms = server_or(opts->header_ms, 10000);
	s->opts.idle_ms = server_or(opts->idle_ms, 3600000);
	s->opts.io_ms = server_or(opts->io_ms, 30000);
	s->opts.max_conns = server_or(opts->max_conns, 1024);
	s->opts.queued_max = server_or(opts->queued_max, 1 << 29);
	list_init(&s->listeners);
	list_init(&s->conns);
	list_init(&s->dirty);
	http_handshakes_init(s);
	list_init(&s->anonymous[0]);
	list_init(&s->anonymous[1]);
	http_parse_setup(&s->parser_settings);
	s->tick_at_ms = UINT64_MAX;
	(void)uv_timer_init(opts->loop, &s->tick);
	(void)uv_timer_init(opts->loop, &s->drain);
	(void)uv_check_init(opts->loop, &s->check);
	(void)uv_idle_init(opts->loop, &s->idle);
	s->n_handles = 4;
	s->tick.data = s->drain.data = s->check.data = s->idle.data = s;
	(void)uv_check_start(&s->check, on_check);
	/* only listeners, connections and a drain keep the loop alive */
	uv_unref((uv_handle_t *)&s->tick);
	uv_unref((uv_handle_t *)&s->check);
	uv_unref((uv_handle_t *)&s->idle);
	return s;
}

void http_server_free(struct http_server *s)
{
	tally_assert(!s || s->n_handles == 0);
	if (s)
		tls_keys_free(s->tls);
	free(s);
}

void http_server_set_limits(struct http_server *s, const struct http_opts *opts)
{
	s->opts.header_ms = opts->header_ms;
	s->opts.idle_ms = opts->idle_ms;
	s->opts.io_ms = opts->io_ms;
	s->opts.max_conns = opts->max_conns;
}

void http_server_set_tls(struct http_server *s, struct tls_keys *keys)
{
	tls_keys_free(s->tls);
	s->tls = keys;
}

void http_server_set_filter(struct http_server *s,
    bool (*filter)(struct http_req *req, void *arg), void *arg)
{
	s->filter = filter;
	s->filter_arg = arg;
}

void http_server_set_headers(struct http_server *s, const char *lines)
{
	(void)snprintf(s->headers, sizeof(s->headers), "%s", lines);
}

static bool may_evict(const struct http_req *req)
{
	if (!req->is_evictable)
		return false;
	if (req->response == HTTP_RESPONSE_STREAM)
		return req->is_chunked;
	return req->response == HTTP_RESPONSE_NONE;
}

void http_server_evict(struct http_server *s)
{
	list_each_safe(pos, tmp, &s->conns)
	{
		struct http_conn *c = list_of(pos, struct http_conn, node);

		if (c->state == HTTP_CONN_WAIT && c->req && may_evict(c->req))
			http_conn_close(c);
	}
}

const struct http_stats *http_server_stats(const struct http_server *s)
{
	return &s->stats;
}
