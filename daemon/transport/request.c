// SPDX-License-Identifier: Apache-2.0
/*
 * Inbound requests: reassembly, dispatch and replies.
 */
#include <config.h>

#include "daemon/transport/transport_priv.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/metrics/metrics.h"

bool transport_req_is_full(const struct transport_conn *c)
{
	const struct transport_rpc *rpc = c->rpc;

	if (rpc->req) /* finish reading the current request */
		return false;
	return rpc->nreqs >= TRANSPORT_REQUESTS_MAX ||
	       rpc->req_bytes >= TRANSPORT_QUEUE_MAX ||
	       transport_conn_queued(c) >= TRANSPORT_QUEUE_MAX / 2;
}

/* Detach r from its connection. */
static void req_leave(struct transport_req_full *r)
{
	struct transport_rpc *rpc;

	if (!r->conn)
		return;
	rpc = r->conn->rpc;
	list_del(&r->node);
	rpc->nreqs--;
	rpc->req_bytes -= r->r.body.len;
	transport_conn_dirty(r->conn);
	r->conn = NULL;
}

static void req_free(struct transport_req_full *r)
{
	struct transport *l = r->transport;

	free(r->response);
	free(r);
	transport_unref(l);
}

/* --- replying */

/* Return true if a reply of len bytes must wait for the peer to read. No new
 * requests are read meanwhile, and the kernel drops a peer that never reads. */
static bool req_must_wait(const struct transport_req_full *r, size_t len)
{
	return r->conn &&
	       transport_conn_queued(r->conn) + MESSAGE_HEAD_LEN + len >
		   TRANSPORT_QUEUE_MAX;
}

static void req_send(
    struct transport_req_full *r, int err, struct tally_bytes body)
{
	struct transport_conn *c = r->conn;
	struct message_head h = {.kind = MESSAGE_RESPONSE,
	    .id = r->id,
	    .err = err,
	    .len = (uint32_t)body.len};

	if (!c)
		return;
	req_leave(r);
	(void)transport_conn_send_message(c, &h, body.p);
}

void transport_req_resume(struct transport_conn *c)
{
	while (!list_empty(&c->rpc->replies)) {
		struct transport_req_full *r = list_of(
		    c->rpc->replies.next, struct transport_req_full, node);

		if (req_must_wait(r, r->response_len))
			return;
		req_send(r, r->err, tally_bytes(r->response, r->response_len));
		req_free(r);
	}
}

static void do_reply(struct transport *l, struct transport_work *w)
{
	struct transport_req_full *r =
	    list_of(w, struct transport_req_full, work);

	(void)l;
	if (req_must_wait(r, r->response_len)) {
		metrics_add(METRIC_LINK_QUEUE_FULL, 1);
		list_del(&r->node);
		list_add_tail(&r->conn->rpc->replies, &r->node);
		return;
	}
	req_send(r, r->err, tally_bytes(r->response, r->response_len));
	req_free(r);
}

void transport_reply(
    struct transport_req *req, int err, struct tally_bytes body)
{
	struct transport_req_full *r =
	    list_of(req, struct transport_req_full, r);

	if (body.len > TRANSPORT_MESSAGE_MAX) {
		err = TALLY_ETOOBIG;
		body = tally_bytes_str(tally_err_text(err));
	}
	if (transport_is_here(r->transport) && r->transport->depth &&
	    !req_must_wait(r, body.len)) {
		req_send(r, err, body);
		req_free(r);
		return;
	}
	r->err = err;
	r->response_len = body.len;
	r->response = (uint8_t *)tally_memdup(body.p, body.len);
	r->work.fn = do_reply;
	if (!transport_push(r->transport, &r->work))
		req_free(r);
}

/* --- receiving */

void transport_req_on_body(struct transport_conn *c)
{
	struct transport_req_full *r = c->rpc->req;
	struct transport *l = c->transport;

	c->rpc->req = NULL;
	if (l->opts.on_request)
		l->opts.on_request(&r->r, l->opts.arg);
	else
		transport_reply(
		    &r->r, TALLY_ENOTSUP, tally_bytes_str("not served here"));
}

int transport_req_on_head(struct transport_conn *c)
{
	struct transport_rpc *rpc = c->rpc;
	struct transport_req_full *r;

	if (rpc->head.kind != MESSAGE_REQUEST)
		return TALLY_ECORRUPT;
	r = tally_try_alloc(sizeof(*r) + rpc->head.len);
	if (!r)
		return TALLY_ENOMEM;
	memset(r, 0, sizeof(*r));
	r->r.peer_id = c->peer_id;
	r->r.is_guest = c->is_guest;
	r->r.type = rpc->head.type;
	r->r.body = tally_bytes(r->body, rpc->head.len);
	(void)snprintf(r->r.from, sizeof(r->r.from), "%s", c->from);
	r->transport = c->transport;
	r->conn = c;
	r->id = rpc->head.id;
	atomic_fetch_add(&c->transport->refs, 1);
	list_add_tail(&rpc->reqs, &r->node);
	rpc->nreqs++;
	rpc->req_bytes += rpc->head.len;
	rpc->req = r;
	return 0;
}

void transport_req_detach(struct transport_conn *c)
{
	struct transport_req_full *half = c->rpc ? c->rpc->req : NULL;

	if (!c->rpc)
		return;
	c->rpc->req = NULL;
	while (!list_empty(&c->rpc->reqs))
		req_leave(list_of(
		    c->rpc->reqs.next, struct transport_req_full, node));
	while (!list_empty(&c->rpc->replies)) {
		struct transport_req_full *r = list_of(
		    c->rpc->replies.next, struct transport_req_full, node);

		req_leave(r);
		req_free(r);
	}
	if (half)
		req_free(half);
}
