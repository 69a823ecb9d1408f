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
 *
 * A host that floods the node always has the newest handshake. New ones are
 * therefore hashed by address into queues that take turns (McKenney,
 * "Stochastic Fairness Queueing", 1990). Each node has its own key, so a client
 * that shares that host's queue on one node can use another.
 */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <poll.h>

/* For begun and for new handshakes. At least one of each kind advances. */
enum { HANDSHAKE_TURN_NS = 2000000 };

void http_handshakes_init(struct http_server *s)
{
	struct http_handshakes *h = &s->handshakes;

	list_init(&h->begun);
	for (unsigned i = 0; i < HTTP_HANDSHAKE_QUEUES; i++)
		list_init(&h->by_address[i]);
	crypto_shorthash_keygen(h->hash_key);
}

static struct list *queue_of(const struct http_conn *c)
{
	struct http_handshakes *h = &c->server->handshakes;
	uint8_t hash[crypto_shorthash_BYTES];

	if (tls_has_presented(c->tls))
		return &h->begun;
	(void)crypto_shorthash(
	    hash, c->peer.address, sizeof(c->peer.address), h->hash_key);
	return &h->by_address[hash[0] % HTTP_HANDSHAKE_QUEUES];
}

/* Return the index of the queue of new handshakes whose turn is next, or -1 if
 * all are empty. */
static int next_queue(const struct http_handshakes *h)
{
	for (unsigned i = 1; i <= HTTP_HANDSHAKE_QUEUES; i++) {
		const unsigned at = (h->last + i) % HTTP_HANDSHAKE_QUEUES;

		if (!list_empty(&h->by_address[at]))
			return (int)at;
	}
	return -1;
}

void http_handshake_queue(struct http_conn *c)
{
	struct http_server *s = c->server;
	const uint64_t now_ms = uv_now(s->opts.loop);

	tally_assert(list_empty(&c->handshake));
	list_add_tail(queue_of(c), &c->handshake);
	/* The time in the queue is not the client's fault. */
	c->remaining_ms = c->due_ms > now_ms ? c->due_ms - now_ms : 0;
	c->due_ms = 0;
	http_server_wake(s);
}

bool http_handshakes_are_queued(const struct http_server *s)
{
	return !list_empty(&s->handshakes.begun) ||
	       next_queue(&s->handshakes) >= 0;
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
	struct http_handshakes *h = &s->handshakes;
	uint64_t end_ns;
	int next;

	if (!http_handshakes_are_queued(s))
		return;
	end_ns = uv_hrtime() + HANDSHAKE_TURN_NS;
	while (!list_empty(&h->begun)) {
		handshake_advance(
		    list_of(h->begun.next, struct http_conn, handshake));
		if (uv_hrtime() >= end_ns)
			break;
	}
	end_ns = uv_hrtime() + HANDSHAKE_TURN_NS;
	while ((next = next_queue(h)) >= 0) {
		h->last = (unsigned)next;
		handshake_begin(list_of(
		    h->by_address[next].prev, struct http_conn, handshake));
		if (uv_hrtime() >= end_ns)
			break;
	}
}
