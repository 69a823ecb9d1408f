// SPDX-License-Identifier: Apache-2.0
/*
 * Scheduling of TLS handshakes.
 *
 * A handshake takes milliseconds, or as long as hundreds of requests. If a
 * whole fleet connects at once, performing them as they arrive would stall the
 * established connections, whose clients would then reconnect too. They are
 * therefore queued, and get a short turn after each loop iteration's other
 * work. A queued connection is not read, so it buffers at most one read.
 *
 * The newest is served first. In a long queue, the oldest client is always
 * about to give up, and serving them in order would complete none (Maurer,
 * "Fail at Scale", ACM Queue 13(8)). A handshake that has begun continues in a
 * queue of its own, so that new ones cannot waste what it has cost.
 */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <poll.h>

/* Of each queue. At least one handshake advances, however long it takes. */
enum { HANDSHAKE_TURN_NS = 2000000 };

void http_handshake_queue(struct http_conn *c)
{
	struct http_server *s = c->server;
	const uint64_t now_ms = uv_now(s->opts.loop);

	tally_assert(list_empty(&c->handshake));
	list_add_tail(tls_has_presented(c->tls) ? &s->begun_handshakes
						: &s->new_handshakes,
	    &c->handshake);
	/* The time in the queue is not the client's fault. */
	c->remaining_ms = c->due_ms > now_ms ? c->due_ms - now_ms : 0;
	c->due_ms = 0;
	http_server_wake(s);
}

bool http_handshakes_are_queued(const struct http_server *s)
{
	return !list_empty(&s->new_handshakes) ||
	       !list_empty(&s->begun_handshakes);
}

static void handshake_advance(struct http_conn *c)
{
	list_del(&c->handshake);
	c->due_ms = uv_now(c->server->opts.loop) + c->remaining_ms;
	http_server_tick_by(c->server, c->due_ms);
	http_conn_decrypt(c);
	http_conn_settle(c);
}

static void handshake_begin(struct http_conn *c)
{
	/* A client that has stopped sending can never complete it. */
	if (http_conn_poll(c, POLLRDHUP)) {
		http_conn_close(c);
		return;
	}
	handshake_advance(c);
	if (tls_has_presented(c->tls))
		http_limits_refresh(c);
}

void http_handshakes_run(struct http_server *s)
{
	uint64_t end_ns;

	if (!http_handshakes_are_queued(s))
		return;
	end_ns = uv_hrtime() + HANDSHAKE_TURN_NS;
	while (!list_empty(&s->begun_handshakes)) {
		handshake_advance(list_of(
		    s->begun_handshakes.next, struct http_conn, handshake));
		if (uv_hrtime() >= end_ns)
			break;
	}
	end_ns = uv_hrtime() + HANDSHAKE_TURN_NS;
	while (!list_empty(&s->new_handshakes)) {
		handshake_begin(list_of(
		    s->new_handshakes.prev, struct http_conn, handshake));
		if (uv_hrtime() >= end_ns)
			break;
	}
}
