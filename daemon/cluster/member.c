// SPDX-License-Identifier: Apache-2.0
/* Routing of membership changes to the leader. */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/cluster/peer_priv.h"

enum { MEMBER_BODY_MAX = 512 };

/* A change requested locally (cb) or by a peer (req). */
struct peer_change {
	struct peer *peer;
	struct msg_member m;
	void (*cb)(int err, const char *text, void *arg);
	void *arg;
	struct transport_req *req;
	int err;
	char text[MSG_TEXT_MAX + 1];
};

static void change_set(struct peer_change *c, int err, const char *text)
{
	c->err = err;
	(void)snprintf(c->text, sizeof(c->text), "%s", text ? text : "");
}

static void change_end(struct peer_change *c)
{
	if (!c->req)
		c->cb(c->err, c->text, c->arg);
	else
		peer_reply_text(c->req, c->err, c->text);
	free(c);
}

static void on_change_end(void *arg)
{
	change_end(arg);
}

/* Runs on the Raft thread. */
static void on_change(int err, const char *text, void *arg)
{
	struct peer_change *c = arg;

	change_set(c, err, text);
	if (peer_post(c->peer, on_change_end, c))
		return;
	change_end(c);
}

static void change_at_leader(struct peer_change *c)
{
	const struct node_change n = {c->m, on_change, c};

	node_change(c->peer->opts.node, &n);
}

/* --- local requests */

static void on_member_response(int err, struct tally_bytes body, void *arg)
{
	char text[MSG_TEXT_MAX + 1];
	struct peer_change *c = arg;

	msg_text(body, text); /* from the leader or the transport */
	change_set(c, err, text);
	if (err == TALLY_EAGAIN) {
		c->err = TALLY_ENOQUORUM;
		(void)snprintf(c->text, sizeof(c->text),
		    "no change was made: %.400s", text);
	} else if (err == TALLY_EUNKNOWN) {
		change_set(c, err,
		    "the leader did not respond and the change may or may not "
		    "be committed; check `tally member list`");
	}
	change_end(c);
}

static void on_member(void *arg)
{
	struct peer_change *c = arg;
	struct peer *p = c->peer;
	struct peer_request request = {.type = MSG_MEMBER,
	    .timeout_ms = PEER_MEMBER_MS,
	    .cb = on_member_response,
	    .arg = c};
	struct tally_buf body;

	request.id = p->is_stopped ? 0 : peer_leader(p);
	if (request.id == 0) {
		change_set(c, TALLY_ENOQUORUM,
		    "no leader is known, nothing was done: try again when "
		    "there is one (tally leader show)");
		change_end(c);
		return;
	}
	if (request.id == p->opts.id) {
		change_at_leader(c);
		return;
	}
	tally_buf_init(&body, MEMBER_BODY_MAX);
	msg_member_encode(&c->m, &body);
	peer_call(p, &request, &body);
}

void peer_member(struct peer *p, const struct msg_member *m,
    void (*cb)(int err, const char *text, void *arg), void *arg)
{
	struct peer_change *c = tally_new(struct peer_change);

	c->peer = p;
	c->m = *m;
	c->cb = cb;
	c->arg = arg;
	transport_post(p->opts.transport, on_member, c);
}

/* --- peer requests */

static bool member_is_leader(struct peer *p)
{
	struct node_view v;

	node_view(p->opts.node, &v);
	return v.is_leader;
}

void peer_on_member(struct peer *p, struct transport_req *r)
{
	struct peer_change *c;
	struct msg_member m;
	int err = msg_member_decode(r->body, &m);

	if (err) {
		peer_reply_text(r, err, "malformed membership request");
		return;
	}
	if (!member_is_leader(p)) {
		peer_reply_text(r, TALLY_ENOQUORUM,
		    "the leader has changed, nothing was done: try again");
		return;
	}
	c = tally_new(struct peer_change);
	c->peer = p;
	c->req = r;
	c->m = m;
	change_at_leader(c);
}
