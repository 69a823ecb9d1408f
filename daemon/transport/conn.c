// SPDX-License-Identifier: Apache-2.0
/*
 * One peer connection: lifecycle, handshake and encrypted frames.
 */
#include <config.h>

#include "daemon/transport/transport_priv.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"

static const char *const conn_states[] = {
    [TRANSPORT_RESOLVE] = "resolve",
    [TRANSPORT_CONNECT] = "connect",
    [TRANSPORT_HANDSHAKE] = "handshake",
    [TRANSPORT_OPEN] = "open",
    [TRANSPORT_DRAIN] = "drain",
    [TRANSPORT_CLOSED] = "closed",
};

void transport_conn_move(struct transport_conn *c, enum transport_state to)
{
	static const bool allowed[TRANSPORT_CLOSED + 1][TRANSPORT_CLOSED + 1] =
	    {
		[TRANSPORT_RESOLVE] =
		    {[TRANSPORT_CONNECT] = true, [TRANSPORT_CLOSED] = true},
		[TRANSPORT_CONNECT] =
		    {[TRANSPORT_HANDSHAKE] = true, [TRANSPORT_CLOSED] = true},
		[TRANSPORT_HANDSHAKE] =
		    {[TRANSPORT_OPEN] = true, [TRANSPORT_CLOSED] = true},
		[TRANSPORT_OPEN] =
		    {[TRANSPORT_DRAIN] = true, [TRANSPORT_CLOSED] = true},
		[TRANSPORT_DRAIN] = {[TRANSPORT_CLOSED] = true},
	    };

	tally_assert(allowed[c->state][to]);
	tally_log(TALLY_LOG_DEBUG, "peer connection", F_STR("peer", c->from),
	    F_U64("peer_id", c->peer_id), F_STR("was", conn_states[c->state]),
	    F_STR("is", conn_states[to]), F_END);
	c->state = to;
}

struct transport_conn *transport_conn_new(
    struct transport *l, bool is_initiator)
{
	struct transport_conn *c = tally_new(struct transport_conn);

	c->transport = l;
	c->is_initiator = is_initiator;
	c->state = is_initiator ? TRANSPORT_RESOLVE : TRANSPORT_CONNECT;
	c->tcp.fd = -1;
	tally_buf_init(&c->in, 4 * (FRAME_MAX + FRAME_OVERHEAD));
	/* Up to half of the buffer may hold bytes already sent. */
	tally_buf_init(&c->out, 2 * TRANSPORT_QUEUE_MAX);
	list_init(&c->dirty);
	list_init(&c->handshake_node);
	list_add_tail(&l->conns, &c->node);
	return c;
}

void transport_conn_take(struct transport_conn *c, int fd)
{
	tally_assert(uv_poll_init(&c->transport->loop, &c->tcp.poll, fd) == 0);
	c->tcp.poll.data = c;
	c->tcp.fd = fd;
	c->tcp.events = 0;
	c->tcp.is_on = true;
	c->pending++;
}

static void on_sock_closed(uv_handle_t *h)
{
	struct transport_conn *c = h->data;
	struct transport *l = c->transport;

	transport_enter(l);
	c->pending--;
	if (c->state == TRANSPORT_CONNECT)
		transport_dial_next(c);
	else if (c->state == TRANSPORT_CLOSED && c->pending == 0)
		list_add_tail(&l->doomed, &c->dirty);
	transport_leave(l);
}

void transport_conn_drop_sock(struct transport_sock *s)
{
	if (!s->is_on)
		return;
	s->is_on = false;
	uv_close((uv_handle_t *)&s->poll, on_sock_closed);
	(void)close(s->fd);
	s->fd = -1;
}

void transport_conn_dirty(struct transport_conn *c)
{
	if (c->state != TRANSPORT_CLOSED && list_empty(&c->dirty))
		list_add_tail(&c->transport->dirty, &c->dirty);
}

/* --- closing */

static bool conn_is_unauthenticated(const struct transport_conn *c)
{
	return !list_empty(&c->handshake_node);
}

static void conn_end_handshake(struct transport_conn *c)
{
	if (!conn_is_unauthenticated(c))
		return;
	list_del(&c->handshake_node);
	c->transport->nhandshakes--;
}

/* Log why a connection closed. Failures are rate-limited because peers
 * redial. */
static void conn_log_close(
    const struct transport_conn *c, enum transport_state was)
{
	bool is_refused = c->err == TALLY_EVERSION || c->err == TALLY_EAUTH;
	const char *peer_name = c->dial ? c->dial->address : c->from;

	if (c->transport->is_stopping || !c->why ||
	    (c->dial && c->dial->probes))
		return;
	if (was == TRANSPORT_OPEN || was == TRANSPORT_DRAIN) {
		if (c->channel == HANDSHAKE_CONTROL)
			tally_log(TALLY_LOG_INFO, "peer disconnected",
			    F_STR("peer", peer_name),
			    F_U64("peer_id", c->peer_id),
			    F_STR("reason", c->why), F_END);
		return;
	}
	/* All unauthenticated clients share one rate limit. */
	if (!transport_should_log(c->transport,
		c->handshake.peer_version || c->dial ? peer_name : "", c->why))
		return;
	tally_log_to(is_refused ? TALLY_LOG_SECURITY : TALLY_LOG_SERVER,
	    __FILE__, is_refused ? TALLY_LOG_WARN : TALLY_LOG_INFO,
	    is_refused ? "bad_peer" : NULL,
	    c->dial ? "cannot connect to a peer" : "refused a peer connection",
	    F_STR("peer", peer_name), F_U64("peer_id", c->peer_id),
	    F_STR("reason", c->why), F_END);
}

static void conn_count_end(
    const struct transport_conn *c, enum transport_state was)
{
	if (was == TRANSPORT_OPEN || was == TRANSPORT_DRAIN) {
		c->transport->nopen--;
		metrics_sub(METRIC_LINK_CONNECTIONS, 1);
	} else if (c->err == TALLY_EVERSION) {
		metrics_add(METRIC_LINK_SHAKES_VERSION, 1);
	} else if (c->err == TALLY_EBUSY) {
		metrics_add(METRIC_LINK_SHAKES_LIMIT, 1);
	} else if (c->err == TALLY_ETIMEDOUT) {
		metrics_add(METRIC_LINK_SHAKES_TIMEOUT, 1);
	} else if (was == TRANSPORT_HANDSHAKE && !c->transport->is_stopping) {
		metrics_add(METRIC_LINK_SHAKES_FAILED, 1);
	}
}

void transport_conn_kill(struct transport_conn *c, int err, const char *why)
{
	enum transport_state was = c->state;

	if (was == TRANSPORT_CLOSED)
		return;
	c->err = err;
	c->why = why;
	c->due_ms = 0;
	conn_log_close(c, was);
	conn_count_end(c, was);
	conn_end_handshake(c);
	transport_conn_move(c, TRANSPORT_CLOSED);
	list_del(&c->dirty);
	transport_conn_drop_sock(&c->tcp);
	if (c->raft)
		transport_raft_end(c);
	transport_call_detach(c);
	transport_req_detach(c);
	if (was == TRANSPORT_RESOLVE && c->pending)
		(void)uv_cancel((uv_req_t *)&c->dial->lookup);
	if (c->pending == 0)
		list_add_tail(&c->transport->doomed, &c->dirty);
}

/* Free a closed connection that the event loop no longer references. */
void transport_conn_free(struct transport_conn *c)
{
	tally_assert(c->state == TRANSPORT_CLOSED && c->pending == 0);
	list_del(&c->node);
	if (c->dial && c->dial->cb)
		c->dial->cb(c->err, c->dial->arg);
	handshake_fini(&c->handshake);
	tally_buf_fini(&c->in);
	tally_buf_fini(&c->out);
	if (c->raft)
		tally_buf_fini(&c->raft->back);
	if (c->rpc)
		free(c->rpc->body);
	free(c->raft);
	free(c->rpc);
	free(c->dial);
	free(c);
}

void transport_conn_on_due(struct transport_conn *c)
{
	switch (c->state) {
	case TRANSPORT_RESOLVE:
		transport_conn_kill(
		    c, TALLY_ECONN, "host name lookup timed out");
		break;
	case TRANSPORT_CONNECT:
		c->due_ms = 0;
		transport_dial_failed(c, ETIMEDOUT);
		break;
	case TRANSPORT_HANDSHAKE:
		transport_conn_kill(
		    c, TALLY_ETIMEDOUT, "the handshake timed out");
		break;
	case TRANSPORT_OPEN:
	case TRANSPORT_DRAIN:
		transport_conn_kill(
		    c, TALLY_ETIMEDOUT, "the peer stopped reading");
		break;
	case TRANSPORT_CLOSED:
		break;
	}
}

/* --- output */

size_t transport_conn_queued(const struct transport_conn *c)
{
	return c->out.len - c->out_at;
}

static void conn_flush(struct transport_conn *c)
{
	while (transport_conn_queued(c)) {
		ssize_t n = send(c->tcp.fd, c->out.p + c->out_at,
		    transport_conn_queued(c), MSG_NOSIGNAL | MSG_DONTWAIT);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0 && errno != EAGAIN) {
			transport_conn_kill(
			    c, TALLY_ECONN, "the connection is broken");
			return;
		}
		if (n < 0)
			return;
		c->out_at += (size_t)n;
		c->sent += (uint64_t)n;
		metrics_add(METRIC_LINK_BYTES_SENT, (uint64_t)n);
	}
	c->out_at = 0;
	if (c->out.cap > TRANSPORT_REST_CAP)
		tally_buf_fini(&c->out);
	else
		tally_buf_reset(&c->out);
}

struct tally_buf *transport_conn_out(struct transport_conn *c)
{
	/* Compact only when half the buffer has been sent. */
	if (c->out_at && c->out_at >= c->out.len - c->out_at) {
		tally_buf_drop(&c->out, c->out_at);
		c->out_at = 0;
	}
	return &c->out;
}

void transport_conn_added(struct transport_conn *c, size_t len)
{
	c->queued += len;
	transport_conn_dirty(c);
}

/* --- input */

static int conn_deliver(struct transport_conn *c, struct tally_bytes plain)
{
	if (c->channel == HANDSHAKE_RAFT) {
		transport_raft_deliver(c, plain);
		return 0;
	}
	return c->is_initiator ? transport_call_deliver(c, plain)
			       : transport_req_deliver(c, plain);
}

static bool conn_may_use(struct transport_conn *c)
{
	if (c->state != TRANSPORT_OPEN)
		return false;
	if (c->raft)
		return c->raft->back.len == 0;
	return c->is_initiator || !transport_req_is_full(c);
}

/* Deliver complete buffered frames until the consumer is full. */
static void conn_use(struct transport_conn *c)
{
	size_t at = 0, used = 1, len;
	int rc = 0;

	while (rc == 0 && used && conn_may_use(c)) {
		rc = frame_open(&c->handshake.rx,
		    tally_bytes(c->in.p + at, c->in.len - at),
		    c->transport->plain, &len, &used);
		at += used;
		if (rc == 0 && used)
			rc = conn_deliver(
			    c, tally_bytes(c->transport->plain, len));
	}
	tally_buf_drop(&c->in, at);
	c->has_more = used != 0;
	if (rc)
		transport_conn_kill(c, rc,
		    rc == TALLY_ENOMEM ? "out of memory"
				       : "protocol violation");
}

static void conn_read(struct transport_conn *c)
{
	for (int i = 0; i < TRANSPORT_READS && conn_may_use(c); i++) {
		size_t space = FRAME_MAX + FRAME_OVERHEAD;
		uint8_t *q = tally_buf_room(&c->in, space);
		ssize_t n;

		if (!q) {
			transport_conn_kill(c, TALLY_ENOMEM, "out of memory");
			return;
		}
		n = recv(c->tcp.fd, q, space, MSG_DONTWAIT);
		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return;
		if (n <= 0) {
			transport_conn_kill(c, TALLY_ECONN,
			    n ? "the connection is broken"
			      : "closed by the peer");
			return;
		}
		c->in.len += (size_t)n;
		metrics_add(METRIC_LINK_BYTES_RECEIVED, (uint64_t)n);
		conn_use(c);
		if ((size_t)n < space)
			return;
	}
}

/* --- the handshake */

static void conn_opened(struct transport_conn *c)
{
	struct transport *l = c->transport;

	conn_end_handshake(c);
	c->peer_id = c->handshake.peer_id;
	c->channel = c->handshake.channel;
	if (!c->is_initiator)
		c->is_guest = c->handshake.is_guest;
	c->due_ms = 0;
	if (l->nopen >= TRANSPORT_CONNS_MAX) {
		transport_conn_kill(c, TALLY_EBUSY, "too many connections");
		return;
	}
	l->nopen++;
	transport_conn_move(c, TRANSPORT_OPEN);
	metrics_add(METRIC_LINK_SHAKES_OK, 1);
	metrics_add(METRIC_LINK_CONNECTIONS, 1);
	if (c->channel == HANDSHAKE_RAFT) {
		transport_raft_begin(c);
	} else {
		c->rpc = tally_new(struct transport_rpc);
		list_init(&c->rpc->calls);
		list_init(&c->rpc->reqs);
		list_init(&c->rpc->replies);
		if (c->is_initiator)
			transport_call_opened(c);
	}
	if (c->channel == HANDSHAKE_CONTROL && c->state == TRANSPORT_OPEN)
		tally_log(TALLY_LOG_INFO,
		    c->is_initiator ? "connected to a peer"
				    : "a peer has connected",
		    F_STR("peer", c->dial ? c->dial->address : c->from),
		    F_U64("peer_id", c->peer_id), F_END);
}

static void conn_handshake_step(struct transport_conn *c)
{
	uint8_t response[HANDSHAKE_MESSAGE_MAX];
	size_t len;
	int rc = handshake_step(&c->handshake,
	    tally_bytes(c->message, c->message_len), response, &len);

	c->message_len = 0;
	c->peer_id = c->handshake.peer_id;
	if (len) {
		tally_buf_put(&c->out, response, len);
		if (c->out.err) {
			transport_conn_kill(c, TALLY_ENOMEM, "out of memory");
			return;
		}
		c->queued += len;
		conn_flush(c);
	}
	if (rc)
		transport_conn_kill(c, rc, c->handshake.why);
	else if (c->state == TRANSPORT_HANDSHAKE &&
		 handshake_is_done(&c->handshake))
		conn_opened(c);
}

/* Read only the handshake's bytes; encrypted frames may follow. */
static void conn_handshake_read(struct transport_conn *c)
{
	while (c->state == TRANSPORT_HANDSHAKE) {
		size_t want = handshake_want(&c->handshake) - c->message_len;
		ssize_t n = recv(
		    c->tcp.fd, c->message + c->message_len, want, MSG_DONTWAIT);

		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return;
		if (n <= 0) {
			if (c->is_initiator && c->transport->self.old)
				c->transport->uses_old =
				    c->handshake.self.keys !=
				    c->transport->self.old;
			transport_conn_kill(c, TALLY_ECONN,
			    c->is_initiator
				? "closed during the handshake; check that "
				  "both nodes have the same secret"
				: "closed during the handshake");
			return;
		}
		c->message_len += (size_t)n;
		metrics_add(METRIC_LINK_BYTES_RECEIVED, (uint64_t)n);
		if ((size_t)n == want)
			conn_handshake_step(c);
	}
}

static void conn_limit_handshakes(struct transport *l)
{
	while (l->nhandshakes > l->opts.max_handshakes) {
		struct transport_conn *oldest = list_of(
		    l->handshakes.next, struct transport_conn, handshake_node);

		transport_conn_kill(oldest, TALLY_EBUSY,
		    "too many unauthenticated connections");
	}
}

void transport_conn_handshake(struct transport_conn *c)
{
	struct transport *l = c->transport;
	struct handshake_party self = l->self;

	/* During rotation, both updated and outdated peers accept the old
	 * secret. */
	if (c->is_initiator && l->uses_old)
		self.keys = self.old;
	if (c->dial && c->dial->dest && c->dial->dest->is_anonymous) {
		memset(self.cluster, 0, sizeof(self.cluster));
		randombytes_buf(&self.id, sizeof(self.id));
		self.id |= 1; /* never 0 */
	}
	transport_conn_move(c, TRANSPORT_HANDSHAKE);
	handshake_init(
	    &c->handshake, &self, c->is_initiator, c->channel, c->peer_id);
	c->due_ms = tally_clock_mono_ms() + TRANSPORT_HANDSHAKE_MS;
	transport_need_tick(l);
	if (c->is_initiator) {
		c->is_guest =
		    sodium_is_zero(self.cluster, sizeof(self.cluster));
		conn_handshake_step(c);
	} else {
		list_add_tail(&l->handshakes, &c->handshake_node);
		l->nhandshakes++;
		conn_limit_handshakes(l);
	}
	transport_conn_dirty(c);
}

/* --- events */

static int conn_events(struct transport_conn *c)
{
	int events = transport_conn_queued(c) ? UV_WRITABLE : 0;

	if (c->state == TRANSPORT_HANDSHAKE || conn_may_use(c))
		events |= UV_READABLE;
	return events;
}

/* Do a dirty connection's deferred work: send, deliver and update polling. */
void transport_conn_settle(struct transport_conn *c)
{
	if (c->state == TRANSPORT_OPEN || c->state == TRANSPORT_DRAIN)
		conn_flush(c);
	if (c->state == TRANSPORT_OPEN && c->rpc)
		transport_req_resume(c);
	if (c->state == TRANSPORT_OPEN && c->has_more)
		conn_use(c);
	if (c->raft && c->state != TRANSPORT_CLOSED)
		transport_raft_settle(c);
	if (c->state != TRANSPORT_CLOSED && c->state != TRANSPORT_CONNECT)
		transport_sock_watch(
		    &c->tcp, conn_events(c), transport_on_poll);
}

/* libuv reports any socket error as UV_EBADF and stops polling. The next read
 * or write returns the real error. */
void transport_on_poll(uv_poll_t *poll, int status, int events)
{
	struct transport_conn *c = poll->data;
	struct transport *l = c->transport;

	transport_enter(l);
	if (status < 0) {
		c->tcp.events = 0;
		events = UV_READABLE | UV_WRITABLE;
	}
	if (c->state == TRANSPORT_CONNECT && c->tcp.is_on)
		transport_dial_on_writable(c);
	if (c->state == TRANSPORT_HANDSHAKE && (events & UV_READABLE))
		conn_handshake_read(c);
	else if (c->state == TRANSPORT_OPEN && (events & UV_READABLE))
		conn_read(c);
	transport_conn_dirty(c);
	transport_leave(l);
}
