// SPDX-License-Identifier: Apache-2.0
/* libraft's network interface. Each stream is one end of a socket pair whose
 * other end the peer transport encrypts. Streams are one-way, from the
 * initiator to the acceptor. The peer thread queues new streams for the Raft
 * thread.
 *
 * The transport resolves node ids to addresses. The address in the Raft
 * configuration is only a hint, which is tried after every other failure. */
#include <config.h>

#include "daemon/consensus/adapter.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/transport/transport.h"

enum { ADAPTER_SILENT_MS = 10000 }; /* keep dialing a removed node this long */

/* A stream queued for the Raft thread. */
struct adapter_stream {
	struct list node;
	struct adapter *adapter;
	uint64_t id;
	int fd_or_err;
	struct raft_uv_connect *req; /* NULL: a peer opened it */
	raft_uv_connect_cb cb;
};

static void adapter_net_post(struct adapter *s, struct adapter_stream *x)
{
	pthread_mutex_lock(&s->lock);
	list_add_tail(&s->streams, &x->node);
	pthread_mutex_unlock(&s->lock);
	(void)uv_async_send(&s->wake);
}

/* Return id's address in the Raft configuration, or "". */
static const char *adapter_net_hint(const struct adapter *s, uint64_t id)
{
	const struct raft_configuration *c = &s->raft->configuration;

	for (unsigned i = 0; i < c->n; i++) {
		const char *at = strchr(c->servers[i].address, '@');

		if (c->servers[i].id == id && at && at[1] != ':')
			return at + 1;
	}
	return "";
}

/* Runs on the peer thread. */
static void on_opened(int fd_or_err, void *arg)
{
	struct adapter_stream *x = arg;

	x->fd_or_err = fd_or_err;
	adapter_net_post(x->adapter, x);
}

void adapter_net_accept(struct adapter *s, uint64_t id, int fd)
{
	struct adapter_stream *x = tally_new(struct adapter_stream);

	x->adapter = s;
	x->id = id;
	x->fd_or_err = fd;
	adapter_net_post(s, x);
}

/* Wrap fd in a handle that libraft frees. On failure, close fd and return
 * NULL. */
static uv_stream_t *adapter_net_stream(struct adapter *s, int fd)
{
	uv_pipe_t *pipe = raft_malloc(sizeof(*pipe));

	tally_assert(pipe && "out of memory");
	(void)uv_pipe_init(s->loop, pipe, 0);
	if (uv_pipe_open(pipe, fd) == 0)
		return (uv_stream_t *)pipe;
	(void)close(fd);
	uv_close((uv_handle_t *)pipe, (uv_close_cb)raft_free);
	return NULL;
}

static void adapter_net_accepted(
    struct adapter *s, uint64_t id, uv_stream_t *stream)
{
	char address[ADAPTER_ADDRESS_LEN];

	adapter_new_stream(s, id, address);
	s->accept(&s->network, id, address, stream);
}

static void adapter_net_give(struct adapter *s, const struct adapter_stream *x)
{
	uv_stream_t *stream =
	    x->fd_or_err < 0 ? NULL : adapter_net_stream(s, x->fd_or_err);
	struct adapter_peer *p;

	if (x->req && (p = adapter_peer(s, x->id)))
		p->try_hint = !stream && !p->try_hint;
	if (x->req)
		x->cb(x->req, stream, stream ? 0 : RAFT_NOCONNECTION);
	else if (stream)
		adapter_net_accepted(s, x->id, stream);
}

static void on_streams(uv_async_t *h)
{
	struct adapter *s = h->data;
	struct list streams;

	if (!s->accept)
		return; /* listen signals again once Raft has started */
	list_init(&streams);
	pthread_mutex_lock(&s->lock);
	list_splice_tail(&streams, &s->streams);
	pthread_mutex_unlock(&s->lock);
	for (struct list *i = list_pop(&streams); i; i = list_pop(&streams)) {
		struct adapter_stream *x =
		    list_of(i, struct adapter_stream, node);

		adapter_net_give(s, x);
		free(x);
	}
}

/* --- raft_uv_transport methods */

static int adapter_net_start(
    struct raft_uv_transport *t, raft_id id, const char *address)
{
	(void)t;
	(void)id;
	(void)address;
	return 0;
}

static int adapter_net_listen(struct raft_uv_transport *t, raft_uv_accept_cb cb)
{
	struct adapter *s = list_of(t, struct adapter, network);

	s->accept = cb;
	(void)uv_async_send(&s->wake);
	return 0;
}

/* libraft redials every former peer indefinitely. Skip silent non-members. */
static bool adapter_net_is_removed(struct adapter *s, uint64_t id)
{
	const struct raft_configuration *c = &s->raft->configuration;

	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].id == id)
			return false;
	return tally_clock_mono_ms() - adapter_last_recv_ms(s, id) >
	       ADAPTER_SILENT_MS;
}

static int adapter_net_connect(struct raft_uv_transport *t,
    struct raft_uv_connect *req, raft_id id, const char *address,
    raft_uv_connect_cb cb)
{
	struct adapter *s = list_of(t, struct adapter, network);
	const struct adapter_peer *p = adapter_peer(s, id);
	const char *hint = p && p->try_hint ? adapter_net_hint(s, id) : "";
	struct adapter_stream *x;

	(void)address;
	if (!s->transport || adapter_net_is_removed(s, id))
		return RAFT_NOCONNECTION;
	x = tally_new(struct adapter_stream);
	x->adapter = s;
	x->id = id;
	x->req = req;
	x->cb = cb;
	transport_open_raft(s->transport, id, hint, on_opened, x);
	return 0;
}

static void adapter_net_close(
    struct raft_uv_transport *t, raft_uv_transport_close_cb cb)
{
	if (cb)
		cb(t);
}

int adapter_net_init(
    struct adapter *s, struct uv_loop_s *loop, struct transport *transport)
{
	s->loop = loop;
	s->transport = transport;
	list_init(&s->streams);
	(void)pthread_mutex_init(&s->lock, NULL);
	s->network = (struct raft_uv_transport){
	    .version = 1,
	    .init = adapter_net_start,
	    .listen = adapter_net_listen,
	    .connect = adapter_net_connect,
	    .close = adapter_net_close,
	};
	if (uv_async_init(s->loop, &s->wake, on_streams))
		return TALLY_ENOMEM;
	s->wake.data = s;
	return 0;
}
