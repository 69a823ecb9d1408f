// SPDX-License-Identifier: Apache-2.0
/*
 * Outbound requests. Connections are opened on demand and then reused.
 */
#include <config.h>

#include "daemon/transport/transport_priv.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/metrics/metrics.h"

static struct transport_call_full *call_of(struct list *n)
{
	return list_of(n, struct transport_call_full, node);
}

static struct transport_dest *dest_of(struct list *n)
{
	return list_of(n, struct transport_dest, node);
}

/* --- addresses */

static struct transport_addr *addr_find(const struct transport *l, uint64_t id)
{
	list_each(n, &l->addrs)
	{
		struct transport_addr *a =
		    list_of(n, struct transport_addr, node);

		if (a->id == id)
			return a;
	}
	return NULL;
}

const char *transport_address(const struct transport *l, uint64_t id)
{
	const struct transport_addr *a = addr_find(l, id);

	return a ? a->address : NULL;
}

struct transport_setting {
	struct transport_work work;
	uint64_t id;
	char *address; /* NULL: forget it */
	uint8_t cluster[HELLO_CLUSTER_LEN];
};

static void addr_close_old(struct transport *l, const struct transport_addr *a)
{
	list_each_safe(n, tmp, &l->conns)
	{
		struct transport_conn *c =
		    list_of(n, struct transport_conn, node);

		if (c->dial && c->dial->id == a->id &&
		    strcmp(c->dial->address, a->address) == 0)
			transport_conn_kill(
			    c, TALLY_ECONN, "its address has changed");
	}
}

static void do_set_address(struct transport *l, struct transport_work *w)
{
	struct transport_setting *s =
	    list_of(w, struct transport_setting, work);
	struct transport_addr *a = addr_find(l, s->id);

	if (a && (!s->address || strcmp(a->address, s->address) != 0)) {
		addr_close_old(l, a);
		list_del(&a->node);
		free(a);
		a = NULL;
	}
	if (!a && s->address) {
		a = tally_new(struct transport_addr);
		a->id = s->id;
		(void)snprintf(
		    a->address, sizeof(a->address), "%s", s->address);
		list_add_tail(&l->addrs, &a->node);
	}
	free(s->address);
	free(s);
}

void transport_set_address(
    struct transport *l, uint64_t id, const char *address)
{
	struct transport_setting *s = tally_new(struct transport_setting);

	if (l->branch)
		transport_set_address(l->branch, id, address);
	s->work.fn = do_set_address;
	s->id = id;
	s->address = address && *address ? tally_strdup(address) : NULL;
	if (transport_push(l, &s->work))
		return;
	free(s->address);
	free(s);
}

/* Guest connections did not verify the peer's cluster id, so close them. */
static void do_set_cluster(struct transport *l, struct transport_work *w)
{
	struct transport_setting *s =
	    list_of(w, struct transport_setting, work);

	l->self.id = s->id;
	memcpy(l->self.cluster, s->cluster, sizeof(l->self.cluster));
	list_each_safe(n, tmp, &l->conns)
	{
		struct transport_conn *c =
		    list_of(n, struct transport_conn, node);

		if (c->is_initiator && c->is_guest)
			transport_conn_kill(
			    c, TALLY_ECONN, "reconnecting as a cluster member");
	}
	free(s);
}

void transport_set_cluster(
    struct transport *l, const uint8_t *cluster, uint64_t id)
{
	struct transport_setting *s = tally_new(struct transport_setting);

	if (l->branch)
		transport_set_cluster(l->branch, cluster, id);
	s->work.fn = do_set_cluster;
	s->id = id;
	memcpy(s->cluster, cluster, sizeof(s->cluster));
	if (!transport_push(l, &s->work))
		free(s);
}

/* --- completion */

void transport_call_finish(struct transport_call_full *call)
{
	const char *why = call->why ? call->why : tally_err_text(call->err);

	call->cb(call->err, tally_bytes_str(why), call->arg);
	call->transport->ncalls--;
	free(call->copy);
	free(call->address);
	free(call);
}

/* Fail the call after the current event loop callback. */
static void call_fail(
    struct transport_call_full *call, int err, const char *why)
{
	call->err = err;
	call->why = why;
	list_add_tail(&call->transport->failed, &call->node);
}

static void call_succeed(
    struct transport_call_full *call, int err, struct tally_bytes body)
{
	list_del(&call->node);
	call->cb(err, body, call->arg);
	call->transport->ncalls--;
	free(call->address);
	free(call);
}

/* --- sending */

static void call_send(
    struct transport_conn *c, struct transport_call_full *call)
{
	struct transport_rpc *rpc = c->rpc;
	size_t len = MESSAGE_HEAD_LEN + call->body.len;
	struct message_head h = {.kind = MESSAGE_REQUEST,
	    .type = call->type,
	    .id = ++rpc->last_id,
	    .len = (uint32_t)call->body.len};

	if (rpc->ncalls >= TRANSPORT_REQUESTS_MAX ||
	    transport_conn_queued(c) + len > TRANSPORT_QUEUE_MAX) {
		metrics_add(METRIC_LINK_QUEUE_FULL, 1);
		call_fail(
		    call, TALLY_EAGAIN, "the send queue to the peer is full");
		return;
	}
	if (!transport_conn_send_message(c, &h, call->body.p)) {
		call_fail(call, TALLY_EAGAIN, c->why);
		return;
	}
	free(call->copy);
	call->copy = NULL;
	call->id = h.id;
	call->end = c->queued + c->batch.len;
	list_add_tail(&rpc->calls, &call->node);
	rpc->ncalls++;
}

static void dest_forget(
    struct transport_dest *d, struct transport_call_full *call)
{
	list_del(&call->node);
	d->nwaiting--;
	d->waiting_bytes -= call->body.len;
}

void transport_call_opened(struct transport_conn *c)
{
	struct transport_dest *d = c->dial->dest;

	while (d && c->state == TRANSPORT_OPEN && !list_empty(&d->waiting)) {
		struct transport_call_full *call = call_of(d->waiting.next);

		dest_forget(d, call);
		call_send(c, call);
	}
}

/* --- destinations */

static void dest_dial(
    struct transport *l, struct transport_dest *d, tally_msec now)
{
	struct transport_conn *c = transport_dial_begin(
	    l, d->is_bulk ? CHANNEL_BULK : CHANNEL_CONTROL, d->id, d->address);

	d->tried_ms = now;
	d->conn = c;
	c->dial->dest = d;
	if (c->state == TRANSPORT_CLOSED)
		transport_call_detach(c);
}

/* Free idle destinations. */
static void dest_sweep(struct transport *l, tally_msec now)
{
	list_each_safe(n, tmp, &l->dests)
	{
		struct transport_dest *d = dest_of(n);

		if (d->conn || d->nwaiting ||
		    now < d->tried_ms + TRANSPORT_RETRY_MS)
			continue;
		list_del(&d->node);
		free(d);
	}
}

static struct transport_dest *dest_get(struct transport *l,
    const struct transport_call_full *call, const char *address)
{
	struct transport_dest *d;

	list_each(n, &l->dests)
	{
		d = dest_of(n);
		if (d->id == call->dest_id && d->is_bulk == call->is_bulk &&
		    d->is_anonymous == call->is_anonymous &&
		    strcmp(d->address, address) == 0)
			return d;
	}
	dest_sweep(l, tally_clock_mono_ms());
	d = tally_new(struct transport_dest);
	d->id = call->dest_id;
	d->is_bulk = call->is_bulk;
	d->is_anonymous = call->is_anonymous;
	d->tried_ms = -TRANSPORT_RETRY_MS;
	(void)snprintf(d->address, sizeof(d->address), "%s", address);
	list_init(&d->waiting);
	list_add_tail(&l->dests, &d->node);
	return d;
}

static bool call_copy_body(struct transport_call_full *call)
{
	if (call->copy || call->body.len == 0)
		return true;
	call->copy = tally_try_alloc(call->body.len);
	if (!call->copy)
		return false;
	memcpy(call->copy, call->body.p, call->body.len);
	call->body.p = call->copy;
	return true;
}

static void dest_wait(
    struct transport_dest *d, struct transport_call_full *call)
{
	struct transport *l = call->transport;
	tally_msec now = tally_clock_mono_ms();

	if (d->nwaiting >= TRANSPORT_REQUESTS_MAX ||
	    d->waiting_bytes + call->body.len > TRANSPORT_QUEUE_MAX) {
		metrics_add(METRIC_LINK_QUEUE_FULL, 1);
		call_fail(
		    call, TALLY_EAGAIN, "the send queue to the peer is full");
		return;
	}
	if (!call_copy_body(call)) {
		call_fail(call, TALLY_EAGAIN, "out of memory");
		return;
	}
	list_add_tail(&d->waiting, &call->node);
	d->nwaiting++;
	d->waiting_bytes += call->body.len;
	if (!d->conn && now >= d->tried_ms + TRANSPORT_RETRY_MS)
		dest_dial(l, d, now);
}

/* --- calls */

static void call_begin(struct transport *l, struct transport_call_full *call)
{
	const char *address = call->address;
	struct transport_dest *d;

	l->ncalls++;
	if (!address)
		address = transport_address(l, call->dest_id);
	if (call->err)
		call_fail(call, call->err, call->why);
	else if (l->is_stopping)
		call_fail(call, TALLY_EAGAIN, "this node is stopping");
	else if (!address)
		call_fail(call, TALLY_EAGAIN, "its address is not known");
	else if (call->body.len > TRANSPORT_MESSAGE_MAX)
		call_fail(call, TALLY_ETOOBIG, "the request is too large");
	else {
		d = dest_get(l, call, address);
		transport_need_tick(l);
		if (d->conn && d->conn->state == TRANSPORT_OPEN)
			call_send(d->conn, call);
		else
			dest_wait(d, call);
	}
}

static void do_call(struct transport *l, struct transport_work *w)
{
	call_begin(l, list_of(w, struct transport_call_full, work));
}

void transport_call(struct transport *l, const struct transport_call *c)
{
	struct transport_call_full *call =
	    tally_new(struct transport_call_full);

	*call = (struct transport_call_full){
	    .work.fn = do_call,
	    .transport = l,
	    .dest_id = c->id,
	    .address = c->address ? tally_strdup(c->address) : NULL,
	    .is_bulk = c->is_bulk,
	    .is_anonymous = c->is_anonymous,
	    .type = c->type,
	    .body = c->body,
	    .due_ms = tally_clock_mono_ms() + c->timeout_ms,
	    .cb = c->cb,
	    .arg = c->arg,
	};
	list_init(&call->node);
	if (transport_is_here(l) && l->depth) {
		call_begin(l, call);
		return;
	}
	if (call->body.len <= TRANSPORT_MESSAGE_MAX && !call_copy_body(call)) {
		call->err = TALLY_EAGAIN;
		call->why = "out of memory";
	}
	if (transport_push(l, &call->work))
		return;
	c->cb(TALLY_EAGAIN, tally_bytes_str("this node is stopping"), c->arg);
	free(call->copy);
	free(call->address);
	free(call);
}

/* --- responses */

static struct transport_call_full *call_find(const struct transport_rpc *rpc)
{
	list_each(n, &rpc->calls)
	{
		if (call_of(n)->id == rpc->head.id)
			return call_of(n);
	}
	return NULL;
}

int transport_call_on_head(struct transport_conn *c)
{
	struct transport_rpc *rpc = c->rpc;

	if (rpc->head.kind != MESSAGE_RESPONSE)
		return TALLY_ECORRUPT;
	if (!rpc->head.len || !call_find(rpc))
		return 0;
	rpc->response = tally_try_alloc(rpc->head.len);
	return rpc->response ? 0 : TALLY_ENOMEM;
}

void transport_call_on_body(struct transport_conn *c)
{
	struct transport_rpc *rpc = c->rpc;
	struct transport_call_full *call = call_find(rpc);
	uint8_t *body = rpc->response;

	rpc->response = NULL;
	if (call && (body || !rpc->head.len)) { /* else it has timed out */
		rpc->ncalls--;
		call_succeed(
		    call, rpc->head.err, tally_bytes(body, rpc->head.len));
	}
	free(body);
}

/* --- disconnects and timeouts */

void transport_call_detach(struct transport_conn *c)
{
	struct transport_dest *d = c->dial ? c->dial->dest : NULL;
	struct list *n;

	if (!d)
		return;
	d->conn = NULL;
	c->dial->dest = NULL;
	if (!c->rpc) {
		for (n = list_pop(&d->waiting); n; n = list_pop(&d->waiting))
			call_fail(call_of(n), TALLY_EAGAIN, c->why);
		d->nwaiting = 0;
		d->waiting_bytes = 0;
		return;
	}
	for (n = list_pop(&c->rpc->calls); n; n = list_pop(&c->rpc->calls)) {
		struct transport_call_full *call = call_of(n);

		/* The peer cannot have executed a partly sent request. */
		if (c->sent < call->end)
			call_fail(call, TALLY_EAGAIN, c->why);
		else
			call_fail(call, TALLY_EUNKNOWN, c->why);
	}
	c->rpc->ncalls = 0;
}

static void call_tick_conn(struct transport_conn *c, tally_msec now)
{
	list_each_safe(n, tmp, &c->rpc->calls)
	{
		if (now < call_of(n)->due_ms)
			continue;
		list_del(n);
		c->rpc->ncalls--;
		call_fail(call_of(n), TALLY_EUNKNOWN, "the request timed out");
	}
}

static void call_tick_dest(
    struct transport *l, struct transport_dest *d, tally_msec now)
{
	list_each_safe(n, tmp, &d->waiting)
	{
		if (now < call_of(n)->due_ms)
			continue;
		dest_forget(d, call_of(n));
		call_fail(call_of(n), TALLY_EAGAIN,
		    "timed out waiting for a connection");
	}
	if (!d->conn && d->nwaiting && now >= d->tried_ms + TRANSPORT_RETRY_MS)
		dest_dial(l, d, now);
}

void transport_call_tick(struct transport *l, tally_msec now)
{
	list_each(n, &l->dests)
	{
		struct transport_dest *d = dest_of(n);

		if (d->conn && d->conn->rpc)
			call_tick_conn(d->conn, now);
		call_tick_dest(l, d, now);
	}
}

void transport_call_stop(struct transport *l)
{
	list_each(n, &l->dests)
	{
		struct transport_dest *d = dest_of(n);

		while (!list_empty(&d->waiting)) {
			struct transport_call_full *call =
			    call_of(d->waiting.next);

			dest_forget(d, call);
			call_fail(call, TALLY_EAGAIN, "this node is stopping");
		}
	}
}

void transport_call_free_all(struct transport *l)
{
	struct list *n;

	for (n = list_pop(&l->dests); n; n = list_pop(&l->dests))
		free(dest_of(n));
	for (n = list_pop(&l->addrs); n; n = list_pop(&l->addrs))
		free(list_of(n, struct transport_addr, node));
}
