// SPDX-License-Identifier: Apache-2.0
/* Routing of membership changes to the leader, and admission of new nodes. */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/cluster/peer_priv.h"

enum { MEMBER_BODY_MAX = 512, JOINED_BODY_MAX = 32 << 10 };

/* A change requested locally (cb), by a peer (req) or by a joining node. */
struct peer_change {
	struct peer *peer;
	struct msg_member m;
	void (*cb)(int err, const char *text, void *arg);
	void *arg;
	struct transport_req *req;
	bool is_join;
	int err;
	char text[MSG_TEXT_MAX + 1];
};

static void join_admit(struct peer *p, struct transport_req *r, uint64_t id);

static void change_set(struct peer_change *c, int err, const char *text)
{
	c->err = err;
	(void)snprintf(c->text, sizeof(c->text), "%s", text ? text : "");
}

static void change_end(struct peer_change *c)
{
	if (!c->req)
		c->cb(c->err, c->text, c->arg);
	else if (c->is_join && !c->err)
		join_admit(c->peer, c->req, c->m.id);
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
	c->is_join = false; /* stopping: the member list is unavailable */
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

/* --- admission */

static void join_fill(struct peer *p, struct msg_joined *j)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);

	memcpy(j->cluster, p->cluster, sizeof(j->cluster));
	j->leader_id = p->opts.id;
	for (size_t i = 0; i < n; i++) {
		const struct peer_entry *e = peer_find(p, members[i].id);
		struct msg_peer *out = &j->peers[j->npeers++];
		const char *address = e ? e->address : "";

		if (members[i].id == p->opts.id)
			address = p->advertise;
		if (!*address)
			address = members[i].address;
		out->id = members[i].id;
		out->role = members[i].role;
		(void)snprintf(
		    out->address, sizeof(out->address), "%s", address);
	}
}

static void join_admit(struct peer *p, struct transport_req *r, uint64_t id)
{
	struct msg_joined *j = tally_new(struct msg_joined);
	struct tally_buf body;

	tally_log(TALLY_LOG_INFO, "admitted a new node", F_U64("node_id", id),
	    F_STR("from", r->from), F_END);
	join_fill(p, j);
	tally_buf_init(&body, JOINED_BODY_MAX);
	msg_joined_encode(j, &body);
	peer_reply(r, &body);
	free(j);
}

/* Return 0 to admit the node, or an error with the reason in text. */
static int join_check(struct peer *p, const struct msg_join *j,
    bool *out_is_member, char *text, size_t len)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);

	*out_is_member = false;
	if (j->format_max < p->format) {
		(void)snprintf(text, len,
		    "tallyd %s reads formats up to %" PRIu32
		    ", this cluster writes format %" PRIu32
		    ": install a newer version",
		    j->version, j->format_max, p->format);
		return TALLY_EVERSION;
	}
	for (size_t i = 0; i < n; i++) {
		if (members[i].id != j->id)
			continue;
		*out_is_member = true;
		if (members[i].role == MSG_ROLE_SPARE || !j->is_empty)
			continue;
		(void)snprintf(text, len,
		    "node %" PRIu64
		    " is a member already and its log is gone: remove it "
		    "(tally member remove %" PRIu64
		    "), clear the data directory and join under a new id",
		    j->id, j->id);
		return TALLY_EMEMBER;
	}
	return 0;
}

static void join_at_leader(
    struct peer *p, struct transport_req *r, const struct msg_join *j)
{
	struct peer_change *c;
	char text[MSG_TEXT_MAX + 1];
	bool is_member;
	int err = join_check(p, j, &is_member, text, sizeof(text));

	if (err) {
		tally_log(TALLY_LOG_WARN, "refused a join request",
		    F_U64("node_id", j->id), F_STR("from", r->from),
		    F_STR("reason", text), F_END);
		peer_reply_text(r, err, text);
		return;
	}
	if (is_member) {
		join_admit(p, r, j->id);
		return;
	}
	c = tally_new(struct peer_change);
	c->peer = p;
	c->req = r;
	c->is_join = true;
	c->m = (struct msg_member){
	    .verb = MSG_ADD, .role = MSG_ROLE_SPARE, .id = j->id};
	memcpy(c->m.address, j->address, sizeof(c->m.address));
	change_at_leader(c);
}

static void on_relayed(int err, struct tally_bytes body, void *arg)
{
	transport_reply(arg, err, body);
}

static void join_relay(
    struct peer *p, struct transport_req *r, const struct msg_join *j)
{
	struct peer_request request = {.id = peer_leader(p),
	    .type = MSG_JOIN,
	    .timeout_ms = PEER_JOIN_CALL_MS,
	    .cb = on_relayed,
	    .arg = r};
	struct tally_buf body;

	/* Relay only once: two nodes may each consider the other the leader. */
	if (request.id == 0 || request.id == p->opts.id ||
	    (!r->is_guest && r->peer_id != j->id)) {
		peer_reply_text(r, TALLY_ENOQUORUM,
		    "the cluster has no leader at the moment");
		return;
	}
	tally_buf_init(&body, MEMBER_BODY_MAX);
	msg_join_encode(j, &body);
	peer_call(p, &request, &body);
}

void peer_on_join(struct peer *p, struct transport_req *r)
{
	char address[MSG_ADDRESS_MAX + 1];
	struct msg_join j;
	int err = msg_join_decode(r->body, &j);

	if (err) {
		peer_reply_text(r, err, "malformed join request");
		return;
	}
	peer_full_address(r->from, j.address, address);
	memcpy(j.address, address, sizeof(j.address));
	if (member_is_leader(p))
		join_at_leader(p, r, &j);
	else
		join_relay(p, r, &j);
}
