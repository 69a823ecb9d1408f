// SPDX-License-Identifier: Apache-2.0
/*
 * One peer connection: lifecycle, handshake, input and output.
 */
#include <config.h>

#include "daemon/transport/transport_priv.h"

#include <errno.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/test_hooks.h"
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
		[TRANSPORT_HANDSHAKE] = {[TRANSPORT_CONNECT] = true,
		    [TRANSPORT_OPEN] = true,
		    [TRANSPORT_CLOSED] = true},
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
	tally_buf_init(&c->batch, TRANSPORT_RECORD_LEN);
	/* The buffer also holds bytes already sent, and record headers. */
	tally_buf_init(&c->out, 3 * TRANSPORT_QUEUE_MAX);
	list_init(&c->dirty);
	list_init(&c->handshake_node);
	list_add_tail(&l->conns, &c->node);
	return c;
}

void transport_conn_take(struct transport_conn *c, int fd)
{
	tally_assert(uv_poll_init(c->transport->loop, &c->tcp.poll, fd) == 0);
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
		if (c->channel == CHANNEL_CONTROL)
			tally_log(TALLY_LOG_INFO, "peer disconnected",
			    F_STR("peer", peer_name),
			    F_U64("peer_id", c->peer_id),
			    F_STR("reason", c->why), F_END);
		return;
	}
	/* A node's join addresses may include itself under another name. */
	if (c->is_authenticated && c->peer_id == c->transport->self.id)
		is_refused = false;
	/* All unauthenticated clients share one rate limit. */
	if (!transport_should_log(c->transport,
		c->is_authenticated || c->dial ? peer_name : "", c->why))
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
	SSL_free(c->ssl);
	tally_buf_fini(&c->batch);
	tally_buf_fini(&c->out);
	if (c->raft)
		tally_buf_fini(&c->raft->back);
	if (c->rpc)
		free(c->rpc->response);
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
	return c->out.len - c->out_at + c->batch.len;
}

/* Close the connection after a failure of the functions in psk.c. */
static void conn_fail(struct transport_conn *c, int err)
{
	transport_conn_kill(c, err,
	    err == TALLY_ENOMEM ? "out of memory" : "protocol violation");
}

static int conn_seal_batch(struct transport_conn *c)
{
	int err = transport_tls_write(c, tally_buf_bytes(&c->batch));

	tally_buf_reset(&c->batch);
	return err;
}

/* Small pieces share a record, since each record costs more than copying them.
 * Whole records are encrypted straight from the caller's memory. */
bool transport_conn_send(struct transport_conn *c, struct tally_bytes plain)
{
	int err = 0;

	while (!err && plain.len) {
		size_t n = MIN(plain.len, TRANSPORT_RECORD_LEN - c->batch.len);

		if (n == TRANSPORT_RECORD_LEN) {
			n = plain.len;
			err = transport_tls_write(c, plain);
		} else {
			tally_buf_put(&c->batch, plain.p, n);
			err = c->batch.err;
		}
		if (!err && c->batch.len == TRANSPORT_RECORD_LEN)
			err = conn_seal_batch(c);
		plain = tally_bytes(plain.p + n, plain.len - n);
	}
	if (err)
		conn_fail(c, TALLY_ENOMEM);
	transport_conn_dirty(c);
	return !err;
}

bool transport_conn_send_message(
    struct transport_conn *c, const struct message_head *h, const uint8_t *body)
{
	uint8_t head[MESSAGE_HEAD_LEN];

	message_head_encode(h, head);
	return transport_conn_send(c, tally_bytes(head, sizeof(head))) &&
	       transport_conn_send(c, tally_bytes(body, h->len));
}

static void conn_flush(struct transport_conn *c)
{
	if (conn_seal_batch(c)) {
		conn_fail(c, TALLY_ENOMEM);
		return;
	}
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

/* --- input */

static bool conn_may_use(struct transport_conn *c)
{
	if (c->state != TRANSPORT_OPEN)
		return false;
	if (c->raft)
		return c->raft->back.len == 0;
	return c->is_initiator || !transport_req_is_full(c);
}

/* Pass as many records as possible to Raft with one system call. */
static int conn_read_raft(struct transport_conn *c)
{
	struct transport *l = c->transport;
	size_t len = 0;
	int err = transport_tls_read(c, l->plain, sizeof(l->plain), &len);

	if (len)
		transport_raft_deliver(c, tally_bytes(l->plain, len));
	tally_poison(l->plain, len);
	return err;
}

static int conn_read_head(struct transport_conn *c)
{
	int err = transport_tls_read(c, c->head, MESSAGE_HEAD_LEN, &c->got);

	if (!err)
		err = message_head_decode(
		    tally_bytes(c->head, MESSAGE_HEAD_LEN), &c->rpc->head);
	if (err)
		return err;
	c->got = 0;
	c->rpc->has_head = true;
	return c->is_initiator ? transport_call_on_head(c)
			       : transport_req_on_head(c);
}

static int conn_skip_body(struct transport_conn *c)
{
	struct transport *l = c->transport;
	int err = 0;

	while (!err && c->got < c->rpc->head.len) {
		size_t n = 0;

		err = transport_tls_read(c, l->plain,
		    MIN(sizeof(l->plain), c->rpc->head.len - c->got), &n);
		c->got += n;
	}
	return err;
}

/* Receive a message directly into its final buffer, and deliver it. */
static int conn_read_message(struct transport_conn *c)
{
	struct transport_rpc *rpc = c->rpc;
	int err = rpc->has_head ? 0 : conn_read_head(c);
	uint8_t *body = rpc->req ? rpc->req->body : rpc->response;

	if (!err)
		err = body ? transport_tls_read(c, body, rpc->head.len, &c->got)
			   : conn_skip_body(c);
	if (err)
		return err;
	c->got = 0;
	rpc->has_head = false;
	if (c->is_initiator)
		transport_call_on_body(c);
	else
		transport_req_on_body(c);
	return 0;
}

/* Deliver input until there is no more, or the consumer is full. */
static void conn_read(struct transport_conn *c)
{
	int err = 0;

	while (!err && conn_may_use(c))
		err = c->raft ? conn_read_raft(c) : conn_read_message(c);
	c->has_more = !conn_may_use(c);
	if (err && err != TALLY_EAGAIN)
		conn_fail(c, err);
	else if (c->ended && !c->has_more)
		transport_conn_kill(c, TALLY_ECONN, c->ended);
}

/* --- the handshake */

static void conn_opened(struct transport_conn *c)
{
	struct transport *l = c->transport;

	conn_end_handshake(c);
	c->got = 0;
	c->has_more = true;
	c->due_ms = 0;
	if (l->nopen >= TRANSPORT_CONNS_MAX) {
		transport_conn_kill(c, TALLY_EBUSY, "too many connections");
		return;
	}
	l->nopen++;
	transport_conn_move(c, TRANSPORT_OPEN);
	metrics_add(METRIC_LINK_SHAKES_OK, 1);
	metrics_add(METRIC_LINK_CONNECTIONS, 1);
	if (c->channel == CHANNEL_RAFT) {
		transport_raft_begin(c);
	} else {
		c->rpc = tally_new(struct transport_rpc);
		list_init(&c->rpc->calls);
		list_init(&c->rpc->reqs);
		list_init(&c->rpc->replies);
		if (c->is_initiator)
			transport_call_opened(c);
	}
	if (c->channel == CHANNEL_CONTROL && c->state == TRANSPORT_OPEN)
		tally_log(TALLY_LOG_INFO,
		    c->is_initiator ? "connected to a peer"
				    : "a peer has connected",
		    F_STR("peer", c->dial ? c->dial->address : c->from),
		    F_U64("peer_id", c->peer_id), F_END);
}

static void conn_send_hello(struct transport_conn *c)
{
	uint8_t bytes[HELLO_LEN];

	hello_encode(&c->hello, bytes);
	if (transport_conn_send(c, tally_bytes(bytes, sizeof(bytes))))
		conn_flush(c);
}

static void conn_on_hello(struct transport_conn *c)
{
	const char *why;
	struct hello peer;
	int err;

	hello_decode(c->head, &peer);
	c->peer_id = peer.id;
	if (c->is_initiator) {
		err = hello_check(&c->hello, &peer, &why);
	} else {
		c->hello = c->transport->self;
		err = hello_accept(&c->hello, &peer, &why);
		conn_send_hello(c);
	}
	if (err)
		transport_conn_kill(c, err, why);
	if (c->state != TRANSPORT_HANDSHAKE)
		return;
	if (!c->is_initiator) {
		c->channel = (enum channel)peer.channel;
		c->is_guest = hello_is_guest(&peer);
	}
	conn_opened(c);
}

/* The responder closes the connection if it lacks the key. During a rotation,
 * connect to the same address again with the next one. */
static void conn_on_handshake_end(struct transport_conn *c)
{
	if (!c->is_initiator || c->is_authenticated) {
		transport_conn_kill(
		    c, TALLY_ECONN, "closed during the handshake");
	} else if (++c->dial->psk < c->transport->psks.n) {
		c->dial->at--;
		c->ended = NULL;
		c->identity[0] = '\0';
		c->out_at = 0;
		tally_buf_reset(&c->out);
		transport_conn_move(c, TRANSPORT_CONNECT);
		transport_conn_drop_sock(&c->tcp);
	} else {
		transport_conn_kill(c, TALLY_ECONN,
		    "closed during the handshake; check that both nodes have the same secret");
	}
}

/* A failed handshake is not flushed, so a stranger does not even get
 * an alert. */
static void conn_handshake_step(struct transport_conn *c)
{
	int err = c->is_authenticated ? 0 : transport_tls_handshake(c);

	if (!err && !c->is_authenticated) {
		c->is_authenticated = true;
		if (c->is_initiator)
			conn_send_hello(c);
	}
	if (!err && c->state == TRANSPORT_HANDSHAKE)
		err = transport_tls_read(c, c->head, HELLO_LEN, &c->got);
	if (c->state != TRANSPORT_HANDSHAKE)
		return;
	if (!err)
		conn_on_hello(c);
	else if (err == TALLY_ECORRUPT && !c->is_authenticated)
		transport_conn_kill(c, TALLY_EAUTH, "has another secret");
	else if (err != TALLY_EAGAIN)
		conn_fail(c, err);
	else if (c->ended)
		conn_on_handshake_end(c);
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

	transport_conn_move(c, TRANSPORT_HANDSHAKE);
	c->due_ms = tally_clock_mono_ms() + TRANSPORT_HANDSHAKE_MS;
	transport_need_tick(l);
	if (transport_tls_begin(c)) {
		conn_fail(c, TALLY_ENOMEM);
	} else if (c->is_initiator) {
		c->hello = l->self;
		c->hello.channel = (uint8_t)c->channel;
		c->hello.peer_id = c->peer_id;
		if (c->dial->dest && c->dial->dest->is_anonymous) {
			memset(c->hello.cluster, 0, sizeof(c->hello.cluster));
			randombytes_buf(&c->hello.id, sizeof(c->hello.id));
			c->hello.id |= 1; /* never 0 */
		}
		c->is_guest = hello_is_guest(&c->hello);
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
	if (c->state >= TRANSPORT_HANDSHAKE && c->state <= TRANSPORT_DRAIN)
		conn_flush(c);
	if (c->state == TRANSPORT_OPEN && c->rpc)
		transport_req_resume(c);
	if (c->state == TRANSPORT_OPEN && c->has_more)
		conn_read(c);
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
	if (events & UV_READABLE)
		c->reads_left = TRANSPORT_READS;
	if (c->state == TRANSPORT_HANDSHAKE && (events & UV_READABLE))
		conn_handshake_step(c);
	else if (c->state == TRANSPORT_OPEN && (events & UV_READABLE))
		conn_read(c);
	transport_conn_dirty(c);
	transport_leave(l);
}
