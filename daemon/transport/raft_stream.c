// SPDX-License-Identifier: Apache-2.0
/*
 * Relay between libraft's socket pairs and the network, with backpressure.
 */
#include <config.h>

#include "daemon/transport/transport_priv.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/mem.h"

/* An exiting process may close its listener some time after its streams. */
enum { RAFT_PROBES = 5 };

static void on_raft_poll(uv_poll_t *poll, int status, int events);

/* Return true if the peer has opened a newer stream. Packet loss can make an
 * older handshake finish later, and Raft must use the newest stream. */
static bool raft_is_replaced(const struct transport_conn *c)
{
	const struct list *end = &c->transport->conns;

	for (struct list *n = c->node.next; n != end; n = n->next) {
		const struct transport_conn *x =
		    list_of(n, struct transport_conn, node);

		if (!x->is_initiator && x->channel == CHANNEL_RAFT &&
		    x->peer_id == c->peer_id && x->state == TRANSPORT_OPEN)
			return true;
	}
	return false;
}

/* Raft ignores a peer's older streams. Close them, so that a sender displaced
 * by a clone of itself notices and reconnects. */
static void raft_close_older(struct transport_conn *c)
{
	for (struct list *n = c->transport->conns.next; n != &c->node;
	     n = n->next) {
		struct transport_conn *x =
		    list_of(n, struct transport_conn, node);

		if (!x->is_initiator && x->raft && x->peer_id == c->peer_id)
			transport_conn_kill(
			    x, TALLY_ECONN, "superseded by a newer stream");
	}
}

void transport_raft_begin(struct transport_conn *c)
{
	struct transport *l = c->transport;
	struct transport_raft *r;
	int fds[2];

	if (!c->is_initiator && !l->opts.on_raft) {
		transport_conn_kill(
		    c, TALLY_ENOTSUP, "this node does not accept Raft streams");
		return;
	}
	if (!c->is_initiator && raft_is_replaced(c)) {
		transport_conn_kill(
		    c, TALLY_ECONN, "superseded by a newer stream");
		return;
	}
	if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0,
		fds) != 0) {
		transport_conn_kill(c, TALLY_EBUSY, "cannot create a socket");
		return;
	}
	r = c->raft = tally_new(struct transport_raft);
	tally_buf_init(&r->back, TRANSPORT_READ_LEN);
	r->sock.fd = fds[1];
	tally_assert(uv_poll_init(l->loop, &r->sock.poll, fds[1]) == 0);
	r->sock.poll.data = c;
	r->sock.is_on = true;
	c->pending++;
	transport_conn_dirty(c);
	if (c->is_initiator) {
		void (*cb)(int, void *) = c->dial->cb;

		c->dial->cb = NULL;
		cb(fds[0], c->dial->arg);
	} else {
		raft_close_older(c);
		l->opts.on_raft(c->peer_id, fds[0], l->opts.arg);
	}
}

/* --- detecting that a peer's process has ended */

static bool raft_has_stream_from(const struct transport *l, uint64_t id)
{
	list_each(n, &l->conns)
	{
		const struct transport_conn *c =
		    list_of(n, struct transport_conn, node);

		if (!c->is_initiator && c->raft && c->peer_id == id &&
		    c->state == TRANSPORT_OPEN)
			return true;
	}
	return false;
}

static void raft_probe(struct transport *l, uint64_t id, unsigned probes);

static void on_probed(int err, void *arg)
{
	const struct transport_conn *c = arg;
	struct transport *l = c->transport;

	(void)err;
	if (!c->dial->is_refused)
		raft_probe(l, c->peer_id, c->dial->probes - 1);
	else if (!raft_has_stream_from(l, c->peer_id))
		l->opts.on_gone(c->peer_id, l->opts.arg);
}

/* Connect to the peer up to probes times, until it refuses or reconnects. */
static void raft_probe(struct transport *l, uint64_t id, unsigned probes)
{
	const char *address = transport_address(l, id);
	struct transport_conn *c;

	if (!probes || !address || l->is_stopping ||
	    raft_has_stream_from(l, id))
		return;
	c = transport_dial_begin(l, CHANNEL_RAFT, id, address);
	c->dial->probes = probes;
	c->dial->cb = on_probed;
	c->dial->arg = c;
}

void transport_raft_end(struct transport_conn *c)
{
	transport_conn_drop_sock(&c->raft->sock);
	if (!c->is_initiator && c->transport->opts.on_gone)
		raft_probe(c->transport, c->peer_id, RAFT_PROBES);
}

/* --- from the network to raft */

/* Raft closed its end: send pending data, then close. */
static void raft_closed(struct transport_conn *c)
{
	if (c->state != TRANSPORT_OPEN)
		return;
	transport_conn_move(c, TRANSPORT_DRAIN);
	c->due_ms = tally_clock_mono_ms() + TRANSPORT_HANDSHAKE_MS;
	transport_need_tick(c->transport);
	transport_conn_dirty(c);
}

/* Return the bytes written to the socket pair, or -1 if it is closed. */
static ssize_t raft_send(struct transport_conn *c, struct tally_bytes b)
{
	ssize_t n =
	    send(c->raft->sock.fd, b.p, b.len, MSG_NOSIGNAL | MSG_DONTWAIT);

	if (n >= 0)
		return n;
	if (errno == EAGAIN || errno == EINTR || errno == ENOBUFS)
		return 0;
	raft_closed(c);
	return -1;
}

void transport_raft_deliver(struct transport_conn *c, struct tally_bytes plain)
{
	ssize_t n = raft_send(c, plain);

	if (n < 0 || (size_t)n == plain.len)
		return;
	tally_buf_put(&c->raft->back, plain.p + n, plain.len - (size_t)n);
	if (c->raft->back.err)
		transport_conn_kill(c, TALLY_ENOMEM, "out of memory");
}

static void raft_flush_back(struct transport_conn *c)
{
	struct transport_raft *r = c->raft;
	ssize_t n = raft_send(c, tally_buf_bytes(&r->back));

	if (n > 0)
		tally_buf_drop(&r->back, (size_t)n);
	transport_conn_dirty(c);
}

/* --- from raft to the network */

static void raft_read(struct transport_conn *c)
{
	struct transport_raft *r = c->raft;
	struct transport *l = c->transport;

	while (transport_conn_queued(c) < TRANSPORT_PUMP_MAX) {
		ssize_t n =
		    recv(r->sock.fd, l->plain, sizeof(l->plain), MSG_DONTWAIT);

		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return;
		if (n <= 0) {
			raft_closed(c);
			return;
		}
		if (!transport_conn_send(c, tally_bytes(l->plain, (size_t)n)) ||
		    (size_t)n < sizeof(l->plain))
			return;
	}
}

void transport_raft_settle(struct transport_conn *c)
{
	struct transport_raft *r = c->raft;
	int events = 0;

	if (c->state == TRANSPORT_DRAIN && transport_conn_queued(c) == 0) {
		transport_conn_kill(c, TALLY_ECONN, "the stream has ended");
		return;
	}
	if (c->state == TRANSPORT_OPEN &&
	    transport_conn_queued(c) < TRANSPORT_PUMP_MAX)
		events |= UV_READABLE;
	if (c->state == TRANSPORT_OPEN && r->back.len)
		events |= UV_WRITABLE;
	transport_sock_watch(&r->sock, events, on_raft_poll);
}

static void on_raft_poll(uv_poll_t *poll, int status, int events)
{
	struct transport_conn *c = poll->data;
	struct transport *l = c->transport;

	transport_enter(l);
	if (status < 0) {
		c->raft->sock.events = 0;
		events = UV_READABLE | UV_WRITABLE;
	}
	if (c->state == TRANSPORT_OPEN && (events & UV_WRITABLE) &&
	    c->raft->back.len)
		raft_flush_back(c);
	if (c->state == TRANSPORT_OPEN && (events & UV_READABLE))
		raft_read(c);
	transport_conn_dirty(c);
	transport_leave(l);
}

/* --- opening */

struct transport_open {
	struct transport_work work;
	uint64_t id;
	char *address;
	void (*cb)(int fd_or_err, void *arg);
	void *arg;
};

static void open_fail(struct transport_open *o, int err)
{
	o->cb(err, o->arg);
	free(o->address);
	free(o);
}

static void do_open(struct transport *l, struct transport_work *w)
{
	struct transport_open *o = list_of(w, struct transport_open, work);
	const char *address = o->address;
	struct transport_conn *c;

	if (!address)
		address = transport_address(l, o->id);
	if (!address || l->is_stopping) {
		open_fail(o, TALLY_EAGAIN);
		return;
	}
	c = transport_dial_begin(l, CHANNEL_RAFT, o->id, address);
	c->dial->cb = o->cb;
	c->dial->arg = o->arg;
	free(o->address);
	free(o);
}

void transport_open_raft(struct transport *l, uint64_t id, const char *address,
    void (*cb)(int fd_or_err, void *arg), void *arg)
{
	struct transport_open *o = tally_new(struct transport_open);

	o->work.fn = do_open;
	o->id = id;
	o->address = address && *address ? tally_strdup(address) : NULL;
	o->cb = cb;
	o->arg = arg;
	if (!transport_push(l, &o->work))
		open_fail(o, TALLY_EAGAIN);
}
