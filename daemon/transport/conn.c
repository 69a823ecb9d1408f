// SPDX-License-Identifier: Apache-2.0
//
// One connection: its life, the handshake, and sealed frames in and out.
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
    [LINK_RESOLVE] = "resolve",
    [LINK_CONNECT] = "connect",
    [LINK_SHAKE] = "shake",
    [LINK_OPEN] = "open",
    [LINK_DRAIN] = "drain",
    [LINK_CLOSED] = "closed",
};

void link_conn_move(struct link_conn *c, enum link_state to)
{
	static const bool allowed[LINK_CLOSED + 1][LINK_CLOSED + 1] = {
	    [LINK_RESOLVE] = {[LINK_CONNECT] = true, [LINK_CLOSED] = true},
	    [LINK_CONNECT] = {[LINK_SHAKE] = true, [LINK_CLOSED] = true},
	    [LINK_SHAKE] = {[LINK_OPEN] = true, [LINK_CLOSED] = true},
	    [LINK_OPEN] = {[LINK_DRAIN] = true, [LINK_CLOSED] = true},
	    [LINK_DRAIN] = {[LINK_CLOSED] = true},
	};

	tally_assert(allowed[c->state][to]);
	tally_log(TALLY_LOG_DEBUG, "peer connection", F_STR("peer", c->from),
	    F_U64("peer_id", c->peer_id), F_STR("was", conn_states[c->state]),
	    F_STR("is", conn_states[to]), F_END);
	c->state = to;
}

struct link_conn *link_conn_new(struct link *l, bool is_initiator)
{
	struct link_conn *c = tally_new(struct link_conn);

	c->link = l;
	c->is_initiator = is_initiator;
	c->state = is_initiator ? LINK_RESOLVE : LINK_CONNECT;
	c->tcp.fd = -1;
	/* whole frames, and the beginning of one */
	tally_buf_init(&c->in, 4 * (FRAME_MAX + FRAME_OVERHEAD));
	tally_buf_init(&c->out, LINK_QUEUE_MAX + LINK_PUMP_MAX);
	list_init(&c->dirty);
	list_init(&c->stranger);
	list_add_tail(&l->conns, &c->node);
	return c;
}

void link_conn_take(struct link_conn *c, int fd)
{
	tally_assert(uv_poll_init(&c->link->loop, &c->tcp.poll, fd) == 0);
	c->tcp.poll.data = c;
	c->tcp.fd = fd;
	c->tcp.events = 0;
	c->tcp.is_on = true;
	c->pending++;
}

static void on_sock_closed(uv_handle_t *h)
{
	struct link_conn *c = h->data;
	struct link *l = c->link;

	link_enter(l);
	c->pending--;
	if (c->state == LINK_CONNECT)
		link_dial_next(c);
	else if (c->state == LINK_CLOSED && c->pending == 0)
		list_add_tail(&l->doomed, &c->dirty);
	link_leave(l);
}

void link_conn_drop_sock(struct link_sock *s)
{
	if (!s->is_on)
		return;
	s->is_on = false;
	uv_close((uv_handle_t *)&s->poll, on_sock_closed);
	(void)close(s->fd);
	s->fd = -1;
}

void link_conn_dirty(struct link_conn *c)
{
	if (c->state != LINK_CLOSED && list_empty(&c->dirty))
		list_add_tail(&c->link->dirty, &c->dirty);
}

/* --- the end */

static bool conn_is_stranger(const struct link_conn *c)
{
	return !list_empty(&c->stranger);
}

static void conn_known(struct link_conn *c)
{
	if (!conn_is_stranger(c))
		return;
	list_del(&c->stranger);
	c->link->nstrangers--;
}

/* What a person should know; each thing once in a while only, for whoever is
 * refused tries again and again. */
static void conn_tell(const struct link_conn *c, enum link_state was)
{
	bool is_refused = c->err == TALLY_EVERSION || c->err == TALLY_EAUTH;
	const char *who = c->dial ? c->dial->address : c->from;

	if (c->link->is_stopping || !c->why)
		return;
	if (was == LINK_OPEN || was == LINK_DRAIN) {
		if (c->channel == SHAKE_CONTROL)
			tally_log(TALLY_LOG_INFO, "peer is disconnected",
			    F_STR("peer", who), F_U64("peer_id", c->peer_id),
			    F_STR("reason", c->why), F_END);
		return;
	}
	/* of strangers only the first: there may be many of them */
	if (!link_tell(
		c->link, c->shake.peer_version || c->dial ? who : "", c->why))
		return;
	tally_log(is_refused ? TALLY_LOG_WARN : TALLY_LOG_INFO,
	    c->dial ? "cannot connect to a peer" : "peer is refused",
	    F_STR("peer", who), F_U64("peer_id", c->peer_id),
	    F_STR("reason", c->why), F_END);
}

static void conn_count_end(const struct link_conn *c, enum link_state was)
{
	if (was == LINK_OPEN || was == LINK_DRAIN) {
		c->link->nopen--;
		metrics_sub(METRIC_LINK_CONNECTIONS, 1);
	} else if (c->err == TALLY_EVERSION) {
		metrics_add(METRIC_LINK_SHAKES_VERSION, 1);
	} else if (c->err == TALLY_EBUSY) {
		metrics_add(METRIC_LINK_SHAKES_LIMIT, 1);
	} else if (c->err == TALLY_ETIMEDOUT) {
		metrics_add(METRIC_LINK_SHAKES_TIMEOUT, 1);
	} else if (was == LINK_SHAKE && !c->link->is_stopping) {
		metrics_add(METRIC_LINK_SHAKES_FAILED, 1);
	}
}

void link_conn_kill(struct link_conn *c, int err, const char *why)
{
	enum link_state was = c->state;

	if (was == LINK_CLOSED)
		return;
	c->err = err;
	c->why = why;
	c->due_ms = 0;
	conn_tell(c, was);
	conn_count_end(c, was);
	conn_known(c);
	link_conn_move(c, LINK_CLOSED);
	list_del(&c->dirty);
	link_conn_drop_sock(&c->tcp);
	if (c->raft)
		link_raft_end(c);
	link_call_detach(c);
	link_req_detach(c);
	if (was == LINK_RESOLVE && c->pending)
		(void)uv_cancel((uv_req_t *)&c->dial->lookup);
	if (c->pending == 0)
		list_add_tail(&c->link->doomed, &c->dirty);
}

/* Nothing of the loop's refers to it any more. */
void link_conn_bury(struct link_conn *c)
{
	tally_assert(c->state == LINK_CLOSED && c->pending == 0);
	list_del(&c->node);
	if (c->dial && c->dial->cb)
		c->dial->cb(c->err, c->dial->arg);
	shake_fini(&c->shake);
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

void link_conn_on_due(struct link_conn *c)
{
	switch (c->state) {
	case LINK_RESOLVE:
		link_conn_kill(c, TALLY_ECONN, "its name is not known in time");
		break;
	case LINK_CONNECT:
		c->due_ms = 0;
		link_dial_failed(c, ETIMEDOUT);
		break;
	case LINK_SHAKE:
		link_conn_kill(c, TALLY_ETIMEDOUT, "the handshake takes long");
		break;
	case LINK_OPEN:
	case LINK_DRAIN:
		link_conn_kill(c, TALLY_ETIMEDOUT, "it does not read");
		break;
	case LINK_CLOSED:
		break;
	}
}

/* --- out */

size_t link_conn_queued(const struct link_conn *c)
{
	return c->out.len - c->out_at;
}

static void conn_flush(struct link_conn *c)
{
	while (link_conn_queued(c)) {
		ssize_t n = send(c->tcp.fd, c->out.p + c->out_at,
		    link_conn_queued(c), MSG_NOSIGNAL | MSG_DONTWAIT);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0 && errno != EAGAIN) {
			link_conn_kill(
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
	if (c->out.cap > LINK_REST_CAP)
		tally_buf_fini(&c->out);
	else
		tally_buf_reset(&c->out);
}

struct tally_buf *link_conn_out(struct link_conn *c)
{
	/* moved once in a while, not with each frame */
	if (c->out_at && c->out_at >= c->out.len - c->out_at) {
		tally_buf_drop(&c->out, c->out_at);
		c->out_at = 0;
	}
	return &c->out;
}

void link_conn_added(struct link_conn *c, size_t len)
{
	c->queued += len;
	link_conn_dirty(c);
}

/* --- in */

static int conn_deliver(struct link_conn *c, struct tally_bytes plain)
{
	if (c->channel == SHAKE_RAFT) {
		link_raft_deliver(c, plain);
		return 0;
	}
	return c->is_initiator ? link_call_deliver(c, plain)
			       : link_req_deliver(c, plain);
}

static bool conn_may_use(struct link_conn *c)
{
	if (c->state != LINK_OPEN)
		return false;
	if (c->raft)
		return c->raft->back.len == 0;
	return c->is_initiator || !link_req_is_full(c);
}

/* Whole frames of what was read, as far as they can be used. */
static void conn_use(struct link_conn *c)
{
	size_t at = 0, used = 1, len;
	int rc = 0;

	while (rc == 0 && used && conn_may_use(c)) {
		rc = frame_open(&c->shake.rx,
		    tally_bytes(c->in.p + at, c->in.len - at), c->link->plain,
		    &len, &used);
		at += used;
		if (rc == 0 && used)
			rc = conn_deliver(c, tally_bytes(c->link->plain, len));
	}
	tally_buf_drop(&c->in, at);
	c->has_more = used != 0;
	if (rc)
		link_conn_kill(c, rc,
		    rc == TALLY_ENOMEM ? "out of memory"
				       : "sends what is not of the protocol");
}

static void conn_read(struct link_conn *c)
{
	for (int i = 0; i < LINK_READS && conn_may_use(c); i++) {
		size_t room = FRAME_MAX + FRAME_OVERHEAD;
		uint8_t *q = tally_buf_room(&c->in, room);
		ssize_t n;

		if (!q) {
			link_conn_kill(c, TALLY_ENOMEM, "out of memory");
			return;
		}
		n = recv(c->tcp.fd, q, room, MSG_DONTWAIT);
		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return;
		if (n <= 0) {
			link_conn_kill(c, TALLY_ECONN,
			    n ? "the connection is broken" : "it has closed");
			return;
		}
		c->in.len += (size_t)n;
		metrics_add(METRIC_LINK_BYTES_RECEIVED, (uint64_t)n);
		conn_use(c);
		if ((size_t)n < room)
			return;
	}
}

/* --- the handshake */

static void conn_opened(struct link_conn *c)
{
	struct link *l = c->link;

	conn_known(c);
	c->peer_id = c->shake.peer_id;
	c->channel = c->shake.channel;
	if (!c->is_initiator)
		c->is_guest = c->shake.is_guest;
	c->due_ms = 0;
	if (l->nopen >= LINK_CONNS_MAX) {
		link_conn_kill(c, TALLY_EBUSY, "too many connections");
		return;
	}
	l->nopen++;
	link_conn_move(c, LINK_OPEN);
	metrics_add(METRIC_LINK_SHAKES_OK, 1);
	metrics_add(METRIC_LINK_CONNECTIONS, 1);
	if (c->channel == SHAKE_RAFT) {
		link_raft_begin(c);
	} else {
		c->rpc = tally_new(struct link_rpc);
		list_init(&c->rpc->calls);
		list_init(&c->rpc->reqs);
		if (c->is_initiator)
			link_call_opened(c);
	}
	if (c->channel == SHAKE_CONTROL && c->state == LINK_OPEN)
		tally_log(TALLY_LOG_INFO,
		    c->is_initiator ? "connected to a peer"
				    : "a peer has connected",
		    F_STR("peer", c->dial ? c->dial->address : c->from),
		    F_U64("peer_id", c->peer_id), F_END);
}

static void conn_shake_step(struct link_conn *c)
{
	uint8_t answer[SHAKE_MESSAGE_MAX];
	size_t len;
	int rc = shake_step(
	    &c->shake, tally_bytes(c->message, c->message_len), answer, &len);

	c->message_len = 0;
	c->peer_id = c->shake.peer_id;
	if (len) {
		tally_buf_put(&c->out, answer, len);
		if (c->out.err) {
			link_conn_kill(c, TALLY_ENOMEM, "out of memory");
			return;
		}
		c->queued += len;
		conn_flush(c);
	}
	if (rc)
		link_conn_kill(c, rc, c->shake.why);
	else if (c->state == LINK_SHAKE && shake_is_done(&c->shake))
		conn_opened(c);
}

/* No byte more than the handshake wants: what follows is sealed. */
static void conn_shake_read(struct link_conn *c)
{
	while (c->state == LINK_SHAKE) {
		size_t want = shake_want(&c->shake) - c->message_len;
		ssize_t n = recv(
		    c->tcp.fd, c->message + c->message_len, want, MSG_DONTWAIT);

		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return;
		if (n <= 0) {
			if (c->is_initiator && c->link->self.old)
				c->link->uses_old =
				    c->shake.self.keys != c->link->self.old;
			link_conn_kill(c, TALLY_ECONN,
			    c->is_initiator
				? "it closes: has it the same secret?"
				: "it has closed during the handshake");
			return;
		}
		c->message_len += (size_t)n;
		metrics_add(METRIC_LINK_BYTES_RECEIVED, (uint64_t)n);
		if ((size_t)n == want)
			conn_shake_step(c);
	}
}

static void conn_shed_strangers(struct link *l)
{
	while (l->nstrangers > LINK_SHAKES_MAX) {
		struct link_conn *oldest =
		    list_of(l->strangers.next, struct link_conn, stranger);

		link_conn_kill(oldest, TALLY_EBUSY, "too many strangers");
	}
}

void link_conn_shake(struct link_conn *c)
{
	struct link *l = c->link;
	struct shake_party self = l->self;

	/* who has only the old one knows that, and so does who has both */
	if (c->is_initiator && l->uses_old)
		self.keys = self.old;
	link_conn_move(c, LINK_SHAKE);
	shake_init(&c->shake, &self, c->is_initiator, c->channel, c->peer_id);
	c->due_ms = tally_clock_mono_ms() + LINK_SHAKE_MS;
	link_need_tick(l);
	if (c->is_initiator) {
		c->is_guest =
		    sodium_is_zero(l->self.cluster, sizeof(l->self.cluster));
		conn_shake_step(c);
	} else {
		list_add_tail(&l->strangers, &c->stranger);
		l->nstrangers++;
		conn_shed_strangers(l);
	}
	link_conn_dirty(c);
}

/* --- events */

static int conn_events(struct link_conn *c)
{
	int events = link_conn_queued(c) ? UV_WRITABLE : 0;

	if (c->state == LINK_SHAKE || conn_may_use(c))
		events |= UV_READABLE;
	return events;
}

/* Everything that was noted: bytes to send, frames that were not used yet, what
 * to wait for. */
void link_conn_settle(struct link_conn *c)
{
	if (c->state == LINK_OPEN || c->state == LINK_DRAIN)
		conn_flush(c);
	if (c->state == LINK_OPEN && c->has_more)
		conn_use(c);
	if (c->raft && c->state != LINK_CLOSED)
		link_raft_settle(c);
	if (c->state != LINK_CLOSED && c->state != LINK_CONNECT)
		link_sock_watch(&c->tcp, conn_events(c), on_link_poll);
}

/* libuv reports an error as UV_EBADF and stops looking: the calls that follow
 * say what it was. */
void on_link_poll(uv_poll_t *poll, int status, int events)
{
	struct link_conn *c = poll->data;
	struct link *l = c->link;

	link_enter(l);
	if (status < 0) {
		c->tcp.events = 0;
		events = UV_READABLE | UV_WRITABLE;
	}
	if (c->state == LINK_CONNECT && c->tcp.is_on)
		link_dial_on_writable(c);
	if (c->state == LINK_SHAKE && (events & UV_READABLE))
		conn_shake_read(c);
	else if (c->state == LINK_OPEN && (events & UV_READABLE))
		conn_read(c);
	link_conn_dirty(c);
	link_leave(l);
}
